"""Wherever the scheduler starts, it finds the newest state, undamaged."""

import os
import shutil
from functools import partial

import pytest

from tests.e2e.administrator import run_hadelect
from tests.e2e.host import Host, Part
from tests.e2e.lab import PATIENCE, START_TIMEOUT
from tests.e2e.replicas import PORT, Replicas, Replicated
from tests.support.waiting import wait_until

# The seconds of jobs that a crash may lose on a busy machine. test_growing_log.py checks the exact
# bound, which is the lag that was shown.
LAG = 4.0
ENOUGH = 50  # The scheduler needs more than LAG seconds for this many jobs.


def test_a_planned_move_loses_no_job(replicated: Replicated, mode: str) -> None:
    """Two handovers and a SIGTERM move the scheduler. Finally, an old version is restored."""
    pool = replicated(mode, REPLICATION_KEEP=1000)  # A slow run makes hundreds of versions.
    pool.start_all()
    pool.lab.switch_to_long_lease(lease=5)
    leader = pool.wait_for_current_copies()
    for target in (pool.lab.peers(leader)[1], leader):
        pool.wait_for_more_jobs()
        answer = leader.cli("handover", "--to", target.name, "--reason", "maintenance")
        assert answer.returncode == 0, answer.stderr
        leader = pool.wait_for_current_copies()
        assert leader is target
        pool.assert_lost_nothing()
    pool.wait_for_more_jobs()
    before = pool.lab.newest_run()
    assert leader.end() == 0, leader.tail()
    pool.lab.wait_for_run_after(before)
    pool.wait_for_current_copies(*pool.lab.peers(leader))
    pool.assert_lost_nothing()
    assert not pool.saved(*pool.lab.peers(leader))
    assert_old_version_can_be_restored(pool, *pool.lab.peers(leader))
    pool.lab.assert_no_overlap()


def assert_old_version_can_be_restored(pool: Replicas, *members: Host) -> None:
    """A restore needs --yes while a scheduler runs. In a stopped pool, it works on a standby."""
    leader = pool.wait_for_current_copies(*members)
    with pool.scheduler_frozen(*members) as (version, jobs):
        pass
    pool.wait_for_more_jobs()
    wanted = ("state", "restore", version, "--reason", "jobs were deleted by mistake")
    refused = leader.cli(*wanted)
    assert refused.returncode == 1
    assert "add --yes" in refused.stderr
    before = pool.lab.newest_run()
    standby = next(host for host in members if host is not leader)
    for host in (standby, leader):
        assert host.end() == 0
    assert leader.cli("state", "show", version).returncode == 0
    assert "brings those files back" in run_hadelect(standby, *wanted)
    pool.lab.start(*members)
    pool.lab.wait_for_run_after(before, pool.lab.spec.settle_timeout)
    # The scheduler may have been frozen after it appended a job, but before it updated `last`.
    assert pool.jobs_at_start() in {jobs, jobs + 1}, "not what the version held"
    why = "jobs were deleted by mistake"
    wait_until(
        lambda: why in standby.cli("history").stdout,
        PATIENCE,
        lambda: "the history lacks the reason",
    )
    pool.wait_for_current_copies(*members)
    assert [copy.concern for copy in pool.saved(*members)] == ["kept", "kept"]


def test_a_power_cut_of_the_leader_loses_only_the_last_seconds_of_jobs(
    replicated: Replicated, mode: str
) -> None:
    pool = replicated(mode)
    pool.start_all()
    pool.lab.switch_to_long_lease(lease=5)
    leader = pool.wait_for_current_copies()
    before, known = pool.lab.newest_run(), pool.wait_for_more_jobs(ENOUGH)
    pool.power_off(leader)
    pool.lab.wait_for_run_after(before)
    pool.assert_lost_at_most(LAG, known)
    pool.start_all(leader)
    pool.wait_for_current_copies()
    pool.wait_for_job_everywhere(pool.ledger.last_job())
    pool.lab.assert_no_overlap()


@pytest.mark.both_modes
def test_jobs_of_the_losing_side_of_a_split_are_saved(replicated: Replicated, mode: str) -> None:
    """An operator can restore or delete that saved copy."""
    pool = replicated(mode)
    pool.start_all()
    pool.lab.switch_to_long_lease(lease=5)
    old = pool.wait_for_current_copies()
    before, known = pool.lab.newest_run(), pool.wait_for_more_jobs(ENOUGH)
    old.net.cut(old.number)
    pool.lab.wait_for_run_after(before)
    pool.assert_lost_at_most(LAG, known)
    pool.wait_for_more_jobs()
    # With equally many jobs, both sides would have equal files, and nothing would be saved.
    if mode == "majority":
        pool.wait_for_more_jobs(max(pool.jobs(old) - pool.ledger.last_job(), 0) + 20)
    old.net.mend(old.number)
    leader = pool.wait_for_current_copies()
    assert mode == "none" or leader is not old
    pool.wait_for_job_everywhere(pool.ledger.last_job())
    kept = [copy for copy in pool.saved(*pool.lab.peers(leader)) if (copy.files / "jobs").exists()]
    assert kept, f"no jobs were saved: {pool.saved()}"
    copy = kept[0]
    host, jobs = copy.host, len((copy.files / "jobs").read_text().split())
    for name in ("hadelect_replica_conflicts_total", "hadelect_replica_asides"):
        wait_until(partial(host.metric, name), PATIENCE, lambda: "it is not counted")
    assert copy.name in run_hadelect(host, "history")
    if mode == "none":
        before = pool.lab.newest_run()
        pool.stop_hads()
        run_hadelect(host, "state", "restore", copy.name, "--reason", "these jobs matter more")
        pool.lab.start()
        pool.lab.wait_for_run_after(before, pool.lab.spec.settle_timeout)
        assert pool.jobs_at_start() == jobs
    run_hadelect(host, "state", "forget", copy.name, "--reason", "looked at")
    assert copy not in pool.saved(host)
    if mode == "majority":
        pool.lab.assert_no_overlap()


def test_a_dead_replication_daemon_moves_nothing_and_copies_catch_up_afterwards(
    replicated: Replicated, mode: str
) -> None:
    pool = replicated(mode)
    pool.start_all()
    pool.lab.switch_to_long_lease()
    leader = pool.wait_for_current_copies()
    before, standby = pool.lab.newest_run(), pool.lab.peers(leader)[0]
    pool.kill(leader)
    wait_until(
        lambda: pool.problem(leader), PATIENCE + 3, lambda: "nobody says that it does not answer"
    )
    assert leader.metric("hadelect_replica_problem") == 1
    check = standby.cli("check", "pool")
    assert check.returncode == 1
    assert f"the replication daemon {leader.address}:{PORT} does not answer here" in check.stdout
    pool.start(leader)
    assert pool.wait_for_current_copies() is leader
    with pool.frozen(leader):
        wait_until(lambda: pool.problem(leader), PATIENCE + 3, lambda: "nobody says that it hangs")
    pool.kill(standby)
    pool.start(standby)
    standby.kill(Part.DAEMON)
    assert pool.wait_for_current_copies() is leader
    assert pool.lab.newest_run().pid == before.pid, "the scheduler was touched"
    pool.wait_for_more_jobs()
    answer = leader.cli("handover", "--to", standby.name, "--reason", "it all works")
    assert answer.returncode == 0, answer.stderr
    pool.wait_for_current_copies()
    pool.assert_lost_nothing()
    pool.lab.assert_no_overlap()


def test_a_scheduler_is_restarted_without_the_replication_daemon(replicated: Replicated) -> None:
    pool = replicated("majority")
    leader = pool.start_and_wait()
    pool.kill(leader)
    wait_until(lambda: pool.problem(leader), PATIENCE + 3, leader.tail)
    pool.wait_for_more_jobs()
    before = pool.lab.newest_run()
    leader.kill(Part.CONTROLLEE)
    assert pool.lab.wait_for_run_after(before).member == leader.name
    pool.assert_lost_nothing()


@pytest.mark.parametrize("ends", ["its HAD is killed", "a power cut"])
def test_a_standby_with_a_frozen_replication_daemon_does_not_take_over(
    replicated, mode, ends
) -> None:
    pool = replicated(mode)
    leader = pool.start_and_wait(scripts=10)
    winner = pool.lab.peers(leader)[0]
    before, known = pool.lab.newest_run(), pool.wait_for_more_jobs()
    pool.wait_for_job_everywhere(known)
    with pool.frozen(winner):
        wait_until(
            lambda: not pool.copies(winner)[winner.name]["ready"], START_TIMEOUT, winner.tail
        )
        if ends == "a power cut":
            pool.power_cut(leader)
        else:
            leader.kill(Part.DAEMON)
        assert (
            pool.lab.wait_for_run_after(before, pool.lab.spec.settle_timeout + START_TIMEOUT).member
            != winner.name
        )
    pool.assert_lost_at_most(2, known)
    pool.lab.assert_no_overlap()


@pytest.mark.both_modes
def test_the_scheduler_starts_on_a_copy_that_arrives_during_the_pre_start_hook(
    replicated: Replicated, mode: str
) -> None:
    """Two members have lost all their files, and the member with the state starts late."""
    pool = replicated(mode)
    has_state = pool.start_and_wait(scripts=10)
    others, before = pool.lab.peers(has_state), pool.lab.newest_run()
    pool.stop_all()
    began, may_end = has_state.home / "began", has_state.home / "may_end"
    hook = has_state.home / "hook"
    hook.write_text(f"#!/bin/sh\ntouch {began}\nuntil [ -e {may_end} ]; do sleep 0.05; done\n")
    hook.chmod(0o755)
    pool.lose_all(*others)
    for host in others:
        shutil.rmtree(host.home / "state")
        host.configure({**pool.lab.settings(host), **pool.settings(host), "HAD_PRE_START": hook})
    pool.start_without_the_others(*others)
    wait_until(began.exists, 60, others[0].tail)
    pool.start(has_state)

    def all_know() -> bool:
        return all(copy and copy["known"] for copy in pool.copies(others[0]).values())

    wait_until(all_know, pool.lab.spec.settle_timeout, others[0].tail)
    may_end.touch()
    pool.lab.wait_for_run_after(before, pool.lab.spec.settle_timeout)
    pool.assert_lost_nothing()
    pool.wait_for_scripts(10)


@pytest.mark.both_modes
def test_a_cold_start_finds_the_newest_copy(replicated: Replicated, mode: str) -> None:
    """All machines lose power while only the last one in HAD_LIST has the newest jobs."""
    pool = replicated(mode)
    pool.start_all()
    first, second, last = pool.lab.hosts
    pool.lab.switch_to_long_lease(lease=5)
    pool.wait_for_current_copies()
    pool.lab.make_leader(last)
    assert pool.wait_for_current_copies() is last
    for behind in (first, second):
        pool.kill(behind)
    pool.wait_for_more_jobs(4)
    before = pool.lab.newest_run()
    pool.power_off()
    pool.lose_live(second)
    pool.start_all()
    pool.lab.wait_for_run_after(before, pool.lab.spec.settle_timeout)
    pool.assert_lost_nothing()
    pool.wait_for_current_copies()
    pool.wait_for_job_everywhere(pool.ledger.last_job())
    pool.lab.assert_no_overlap()


def test_state_that_is_deleted_under_its_scheduler_comes_back(
    replicated: Replicated, mode: str
) -> None:
    """A restart brings the state back.

    --accept-empty-state is refused, because it would empty the state on all members.
    """
    pool = replicated(mode)
    pool.start_all()
    pool.lab.switch_to_long_lease(lease=5)
    leader = pool.wait_for_current_copies()
    before, known = pool.lab.newest_run(), pool.wait_for_more_jobs()
    pool.wait_for_job_everywhere(known)
    pool.lose_live(leader)
    way = "`hadelect state restore "

    def named() -> bool:
        return all(way in str((host.status() or {}).get("warnings")) for host in pool.lab.hosts)

    wait_until(
        named,
        pool.lab.spec.settle_timeout,
        lambda: f"not every member names the way: {leader.status()}",
    )
    refused = leader.cli("state", "accept", "--accept-empty-state", "--reason", "is it this?")
    assert refused.returncode == 1
    assert way in refused.stderr
    answer = leader.cli("restart")
    assert answer.returncode == 0, answer.stderr
    pool.lab.wait_for_run_after(before)
    pool.assert_lost_at_most(0, known)
    pool.wait_for_current_copies()
    pool.wait_for_job_everywhere(pool.wait_for_more_jobs())
    pool.lab.assert_no_overlap()


def test_if_every_copy_is_gone_no_scheduler_starts_without_consent(
    replicated: Replicated, mode: str
) -> None:
    pool = replicated(mode)
    pool.start_all()
    pool.lab.switch_to_long_lease(lease=5)
    pool.wait_for_current_copies()
    pool.wait_for_job_everywhere(pool.wait_for_more_jobs())
    before = pool.lab.newest_run()
    with pool.scheduler_frozen():
        pool.power_off()
    pool.lose_all(*pool.lab.hosts)
    pool.start_all()
    host = pool.lab.hosts[1]
    wants = "--accept-empty-state"
    wait_until(
        lambda: wants in pool.problem(host),
        pool.lab.spec.settle_timeout,
        lambda: f"{pool.copies(host)}",
    )
    assert pool.lab.newest_run().pid == before.pid, "it was started on nothing"
    assert wants in host.cli("explain").stdout
    assert host.cli("status").returncode == 2
    answer = host.cli("state", "accept", wants, "--reason", "the array burnt")
    assert answer.returncode == 0, answer.stderr
    pool.lab.wait_for_run_after(before)
    pool.wait_for_current_copies()
    assert pool.ledger.starts()[-1].number == 0
    wait_until(lambda: "the array burnt" in host.log.read_text(), PATIENCE, host.tail)
    pool.wait_for_job_everywhere(pool.wait_for_more_jobs())
    pool.lab.assert_no_overlap()


def test_status_on_the_leader_shows_the_progress_of_a_long_copy(
    replicated: Replicated, mode: str
) -> None:
    pool = replicated(mode, REPLICATION_RATE_LIMIT="1 MB")
    leader = pool.start_and_wait()
    (pool.state(leader) / "large").write_bytes(os.urandom(64 << 20))

    def percent() -> int | None:
        return pool.copies(leader)[pool.lab.peers(leader)[0].name]["fetched_percent"]

    assert wait_until(percent, pool.lab.spec.settle_timeout, leader.tail) < 100
    assert ", copying " in leader.cli("status").stdout
