"""Debian's Slurm under hadelect, on head nodes that share no disk.

The pool has no HAD_SCHEDULER, and uses the scripts in deploy/slurm instead.
"""

import os
import re
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e import slurm
from tests.e2e.administrator import (
    command_in,
    forget_alarms,
    run_hadelect,
    wait_for_degraded,
    wait_for_status_ok,
)
from tests.e2e.lab import FAILURE_REPORT, PATIENCE
from tests.e2e.replicas import delete_content
from tests.e2e.slurm import SlurmLab
from tests.support.waiting import wait_until

HELD = ("--hold", "--wrap=true")


@pytest.fixture
def pool(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[SlurmLab]:
    slurm.INSTALLED.require()
    pool = SlurmLab(tmp_path)
    request.node.stash[FAILURE_REPORT] = pool.failure_report
    yield pool
    pool.close()


def test_a_failover_a_handover_and_a_cold_start_lose_no_job_and_reuse_no_id(pool: SlurmLab) -> None:
    """After the cold start, the head node with the oldest state leads."""
    cm1, cm2, cm3 = pool.heads
    pool.boot()
    pool.make_leader(cm1)
    go = pool.node.home / "run" / "go"
    (running,) = pool.submit(
        1, "--output=/run/said", "--wrap=until [ -e /run/go ]; do sleep 0.1; done; echo done"
    )
    jobs = {running, *pool.submit(20, *HELD)}
    pool.wait_for_job_on(max(jobs), *pool.heads)
    assert [head.metric("hadelect_replica_asides") for head in pool.heads] == [0, 0, 0]

    pool.cut(cm1)
    pool.make_leader(cm2)
    assert set(pool.jobs()) == jobs
    assert pool.jobs()[running] == "RUNNING"
    after_the_cut = pool.submit(5, *HELD)
    assert min(after_the_cut) == max(jobs) + 1
    jobs |= {*after_the_cut}

    # Submit until a job is not saved yet. The handover must make slurmctld save that job.
    while cm2.next_job() > max(jobs):
        jobs |= {*pool.submit(1, *HELD)}
    moved = cm2.cli(
        "handover", "--to", cm3.name, "--wait", "30", "--reason", "kernel upgrade", within=60
    )
    assert moved.returncode == 0, moved.stdout + moved.stderr
    assert pool.wait_for_leader() is cm3
    assert set(pool.jobs()) == jobs
    after_the_handover = pool.submit(5, *HELD)
    assert min(after_the_handover) == max(jobs) + 1
    jobs |= {*after_the_handover}
    pool.wait_for_job_on(max(jobs), cm2, cm3)
    assert cm1.next_job() <= min(after_the_cut), "the oldest state should be on cm1"

    for head in (cm2, cm3):
        head.power_off()
    pool.net.mend(cm1.number)
    for head in pool.heads:
        head.boot()
    pool.make_leader(cm1)
    assert set(pool.jobs()) == jobs
    assert pool.jobs()[running] == "RUNNING"
    (last,) = pool.submit(1, *HELD)
    assert last == max(jobs) + 1
    go.touch()
    hooks = [re.findall(r"HAD_\w+ failed.*", head.log.read_text()) for head in pool.heads]
    assert not any(hooks), hooks


def test_slurmctld_survives_a_bad_reconfigure_and_restarts_with_all_jobs_after_a_crash(
    pool: SlurmLab,
) -> None:
    pool.boot()
    leader = pool.wait_for_leader()
    before = leader.controllees()
    conf = leader.home / "slurm" / "pool.conf"
    right = conf.read_text()
    conf.write_text(f"{right}NoSuchOption=1\n")
    refused = leader.attempt("scontrol", "reconfigure")
    assert refused.returncode != 0
    assert "unrecognized key: NoSuchOption" in refused.stderr
    conf.write_text(right)
    leader.run("scontrol", "reconfigure")
    jobs = {*pool.submit(3, *HELD)}
    assert leader.controllees() == before

    pool.wait_for_job_on(max(jobs), leader)
    os.kill(before[0], signal.SIGKILL)
    wait_until(
        lambda: (
            leader.controllees() != before and not leader.attempt("scontrol", "ping").returncode
        ),
        20 + PATIENCE,
        lambda: f"no other slurmctld on {leader}",
    )
    assert set(pool.jobs()) == jobs
    assert pool.wait_for_leader() is leader


def wait_for_scripts(pool: SlurmLab, count: int) -> None:
    def found() -> list[int]:
        return [head.scripts() for head in pool.heads]

    wait_until(lambda: set(found()) == {count}, 60 + PATIENCE, lambda: f"not {count}: {found()}")


def test_the_advised_restore_brings_back_a_deleted_queue_with_its_scripts(pool: SlurmLab) -> None:
    pool.boot()
    leader = pool.wait_for_leader()
    standbys = [head for head in pool.heads if head is not leader]
    jobs = pool.submit(30, "--hold", "--wrap=echo precious")
    pool.wait_for_job_on(max(jobs), *pool.heads)
    delete_content(leader.state)
    pool.submit(1, *HELD)
    text = wait_for_degraded(leader, leader.name, "state restore", "state forget")
    for head in (*standbys, leader):
        assert head.end(60) == 0
    run_hadelect(leader, *command_in(text, "state restore"))
    for head in pool.heads:
        head.start()
    pool.wait_for_leader()
    assert set(pool.jobs()) == set(jobs)
    assert all("echo precious" in pool.script(job) for job in jobs)
    wait_for_scripts(pool, len(jobs))
    forget_alarms(pool.heads)  # A deletion that spans two versions leaves two copies.
    wait_for_status_ok(pool.heads)


def test_a_purge_a_handover_and_a_shutdown_in_a_pause_raise_no_alarm(pool: SlurmLab) -> None:
    for machine in (*pool.heads, pool.node):
        with (machine.home / "slurm" / "pool.conf").open("a") as conf:
            conf.write("MinJobAge=2\n")
    pool.boot()
    leader = pool.wait_for_leader()
    jobs = pool.submit(100, *HELD)
    wait_for_scripts(pool, 100)
    pool.node.run("scancel", *map(str, jobs))
    wait_until(lambda: not leader.scripts(), 120 + PATIENCE, lambda: "slurmctld purges nothing")
    wait_for_scripts(pool, 0)
    jobs = pool.submit(3, *HELD)
    run_hadelect(leader, "handover", "--wait", "30", "--reason", "kernel upgrade")
    leader = pool.wait_for_leader()
    jobs += pool.submit(3, *HELD)
    run_hadelect(leader, "pause", "--reason", "a new slurmctld")
    leader.run("scontrol", "shutdown", "slurmctld")
    wait_until(lambda: not leader.controllees(), 20 + PATIENCE, lambda: "slurmctld does not end")
    run_hadelect(leader, "resume")
    pool.wait_for_leader()
    assert set(pool.jobs()) == set(jobs)
    wait_for_scripts(pool, len(jobs))
    wait_for_status_ok(pool.heads)
    for name in ("hadelect_replica_asides_alarming", "hadelect_replica_conflicts_total"):
        assert [head.metric(name) for head in pool.heads] == [0, 0, 0]


def test_a_standby_with_a_cold_start_gets_no_handover(pool: SlurmLab) -> None:
    """Only the standby gets `slurmctld -c`. A forced move shows that this discards every job."""
    pool.boot()
    leader = pool.wait_for_leader()
    standby = next(head for head in pool.heads if head is not leader)
    pool.submit(3, *HELD)
    (standby.home / "config.d" / "z.conf").write_text("SLURMCTLD_ARGS = $(SLURMCTLD_ARGS) -c\n")
    run_hadelect(standby, "reload")
    wait_for_degraded(leader, standby.name, "SLURMCTLD_ARGS has -c")
    assert "discards its state" in run_hadelect(leader, "handover", "--to", standby.name, code=1)
    run_hadelect(leader, "handover", "--to", standby.name, "--force", "--reason", "a trial")
    assert pool.wait_for_leader() is standby
    assert not pool.jobs()
