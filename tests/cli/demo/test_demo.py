"""The demo and the commands against real members on loopback."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from hadelect.admin.client.failure import Exit
from hadelect.cli.demo import toy_scheduler
from hadelect.cli.demo.journal import judge
from hadelect.cli.demo.pool import Blow, DemoPool
from hadelect.supervisor import previous_run
from tests.support.processes import command_line, our_environment, processes, run_hadelect
from tests.support.waiting import wait_until

pytestmark = pytest.mark.full

SETTLED_SECONDS = 60.0


STORY = (
    r"It lasts 3 s here\. Real pools use 3 s by default, or 12 s",
    r"cm\d has won the election",
    r'`hadelect leader` answers "127\.0\.0\.1:\d+", which is cm1',
    r"hadelect_is_leader is 1 on cm1, 0 on cm2 and 0 on cm3",
    r"kills the supervisor of the leader cm1",
    r"(cm[23]) took over",
    r"which is \1",
    r"hadelect_is_leader is unavailable on cm1, [^.]*1 on \1",
    r"starts cm1 again",
    r"\1 handed over, because HAD_USE_PRIMARY",
    r"cm1 took over",
    r"freezes the daemon of the leader cm1",
    r"cm[23] took over",
    r"wakes cm1 up",
    r"cm1 took over",
    r"after 2 of 2 faults",
    r"two never ran at once",
)


def directory_in(told: str) -> Path:
    return Path(re.findall(r"(\S+)/cm1\.conf", told)[0])


def assert_nothing_is_left(told: str) -> None:
    directory = directory_in(told)
    assert not directory.exists()
    assert not [words for _, words in processes("cmdline") if bytes(directory) in b"".join(words)]


def test_the_demo_tells_its_story_as_plain_text() -> None:
    answer = run_hadelect("demo", within=110, FORCE_COLOR="1")
    assert (answer.returncode, answer.stderr) == (0, ""), answer.stdout
    assert re.search(".*".join(STORY), " ".join(answer.stdout.split())), answer.stdout
    assert all(line.isprintable() for line in answer.stdout.split("\n"))
    assert_nothing_is_left(answer.stdout)


@pytest.mark.parametrize(
    "arbitration",
    ["majority", *(pytest.param(one, marks=pytest.mark.release) for one in ("none", "lock"))],
)
def test_a_failover_follows_each_fault_of_a_series(arbitration: str) -> None:
    words = ("--for", "20", "--kill-every", "1", "--arbitration", arbitration)
    answer = run_hadelect("demo", *words, "--format", "json", within=110)
    assert answer.returncode == 0, answer.stdout + answer.stderr
    told = json.loads(answer.stdout)
    assert told["overlaps"] == 0
    assert all(one["leader"] not in (None, one["struck"]) for one in told["failovers"])
    assert [one["blow"] for one in told["failovers"][:2]] == list(map(str, Blow))[:2]
    assert "It lasts 1 s here." in " ".join(answer.stderr.split())
    assert_nothing_is_left(answer.stderr)


def test_a_short_demo_shows_one_failover(tmp_path: Path) -> None:
    """The demo takes only the timing from --config, and ignores the members and the hooks."""
    pool = tmp_path / "hadelect.conf"
    pool.write_text("HAD_LIST = far:1\nHAD_HEARTBEAT_INTERVAL = 0.3\nHAD_PRE_START = /bin/false\n")
    words = ("--for", "1", "--kill-every", "2", "--config", str(pool), "--format", "json")
    answer = run_hadelect("demo", *words, within=110)
    assert answer.returncode == 0, answer.stdout + answer.stderr
    told = json.loads(answer.stdout)
    (failover,) = told["failovers"]
    assert (failover["blow"], told["overlaps"]) == ("SIGKILL to the daemon", 0)
    assert failover["gap_ms"] > 0


@contextmanager
def demo_that_has_said(text: str, *words: str) -> Iterator[tuple[subprocess.Popen[str], str]]:
    command = command_line("demo", *words)
    with subprocess.Popen(
        command, env=our_environment(), stdout=subprocess.PIPE, text=True
    ) as demo:
        try:
            told = ""
            while text not in told:
                line = demo.stdout.readline()
                assert line, told
                told += line
            yield demo, told
        finally:
            demo.terminate()


@pytest.mark.parametrize("moment", ["cm1.conf", "SIGKILL", "SIGSTOP"])
def test_ctrl_c_leaves_nothing_behind_however_often_it_is_pressed(moment: str) -> None:
    with demo_that_has_said(moment) as (demo, told):
        wait_until(lambda: not directory_in(told).exists() or demo.send_signal(signal.SIGINT))
        assert demo.wait(60) == Exit.INTERRUPTED
    assert_nothing_is_left(told)


def test_a_closed_pipe_leaves_nothing_behind() -> None:
    with demo_that_has_said("cm1.conf") as (demo, told):
        demo.stdout.close()
        assert demo.wait(60) == Exit.BROKEN_PIPE
    assert_nothing_is_left(told)


def test_a_second_scheduler_makes_the_demo_fail() -> None:
    with demo_that_has_said("won the election", "--for", "1") as (demo, told):
        journal = directory_in(told) / "journal"
        member = judge(journal.read_text()).runs[0].member
        command = [sys.executable, "-IS", toy_scheduler.__file__, journal]
        with subprocess.Popen(command, env={"HADELECT_MEMBER": member}) as second:
            rest = demo.stdout.read()
            second.kill()
        assert demo.wait(60) == Exit.REFUSED
    shutil.rmtree(journal.parent)  # The demo keeps its logs after a failure.
    assert "TWO RAN AT ONCE" in rest


def test_a_wrong_setting_is_named_before_any_member_starts() -> None:
    answer = run_hadelect("demo", "--set", "HAD_LEASE_DURATION=0.01")
    assert (answer.returncode, answer.stdout) == (Exit.REFUSED, "")
    assert "HAD_LEASE_DURATION = 0.01" in answer.stderr


@pytest.fixture
def demo_pool() -> Iterator[DemoPool]:
    """Three members that have settled on a leader."""
    # The lease is long, so that the leader does not change on a busy machine.
    with DemoPool(3, "majority", ("HAD_LEASE_DURATION=6",)) as made:
        made.start()
        wait_for_healthy_leader(made)
        yield made


def wait_for_healthy_leader(demo_pool: DemoPool) -> str:
    """Wait until `status` exits with 0, and return the leader."""
    asked = ("status", "--format", "json", "--config", demo_pool.members[0].config)

    def leader() -> str | None:
        answer = run_hadelect(*asked)
        return json.loads(answer.stdout)["leader"] if answer.returncode == Exit.OK else None

    return str(wait_until(leader, SETTLED_SECONDS))


def test_status_leader_handover_and_drain_work_through_any_real_member(demo_pool: DemoPool) -> None:
    configs = [str(member.config) for member in demo_pool.members]
    before = wait_for_healthy_leader(demo_pool)
    assert {run_hadelect("leader", "--config", config).stdout for config in configs} == {
        f"{before}\n"
    }
    after = next(member.name for member in demo_pool.members if member.name != before)
    words = ("--to", after, "--reason", "test", "--config", configs[0])
    assert run_hadelect("handover", "--dry-run", *words).returncode == Exit.OK
    moved = run_hadelect("handover", *words)
    assert moved.returncode == Exit.OK, moved.stderr
    wait_for_healthy_leader(demo_pool)
    assert run_hadelect("leader", "--config", configs[2]).stdout == f"{after}\n"
    drained = run_hadelect("drain", after, "--reason", "test", "--config", configs[1])
    assert drained.returncode == Exit.OK, drained.stderr
    wait_until(
        lambda: run_hadelect("leader", "--config", configs[0]).stdout.strip() not in ("", after),
        SETTLED_SECONDS,
    )

    def is_drained() -> bool:
        status = run_hadelect("status", "--config", configs[0])
        return status.returncode == Exit.DEGRADED and f"{after} is drained" in status.stdout

    wait_until(is_drained, SETTLED_SECONDS)
    refused = run_hadelect("handover", "--to", after, "--config", configs[0])
    assert refused.returncode == Exit.REFUSED
    assert refused.stderr.startswith("hadelect: refused: ")
    assert run_hadelect("undrain", after, "--config", configs[0]).returncode == Exit.OK
    wait_for_healthy_leader(demo_pool)
    demo_pool.end()
    assert judge(demo_pool.journal.read_text()).overlaps == ()


DEAD = ["UNREACHABLE"] * 2


def roles_of_others(answer: subprocess.CompletedProcess[str], last: str) -> list[str]:
    """The roles of the two dead members, as the last one sees them."""
    rows = json.loads(answer.stdout)["members"]
    return [row["role"] for row in rows if row["member"] != last]


def test_status_on_a_dead_member_gets_the_answer_of_the_last_living_one(
    demo_pool: DemoPool,
) -> None:
    leader = wait_for_healthy_leader(demo_pool)
    standbys = [member for member in demo_pool.members if member.name != leader]
    last = standbys[0]
    for member in demo_pool.members:
        if member is not last:
            daemon = member.daemon()
            os.kill(member.supervisor, signal.SIGKILL)
            if daemon is not None:
                # The daemon may have exited with its supervisor.
                with suppress(ProcessLookupError):
                    os.kill(daemon, signal.SIGKILL)
    dead = next(member for member in demo_pool.members if member is not last)
    start = time.monotonic()
    asked = ("status", "--format", "json", "--config", dead.config)
    run_hadelect(*asked)
    assert time.monotonic() - start < 20

    def told() -> str | None:
        answer = run_hadelect(*asked)
        known = roles_of_others(answer, last.name) == DEAD
        return answer.stdout if answer.returncode == Exit.NO_LEADER and known else None

    assert json.loads(wait_until(told, SETTLED_SECONDS))["answered_by"] == last.name


def test_the_cgroup_of_a_killed_member_is_removed(demo_pool: DemoPool) -> None:
    leader = demo_pool.member(wait_for_healthy_leader(demo_pool))
    cgroup = previous_run.read(str(leader.directory / previous_run.FILE))["cgroup"]
    leader.hit(Blow.KILL_SUPERVISOR)
    demo_pool.end()
    assert not (cgroup and Path(cgroup).exists())


def test_had_exits_78_without_a_traceback_for_a_wrong_setting(demo_pool: DemoPool) -> None:
    config = str(demo_pool.members[0].config)
    answer = run_hadelect("had", "--config", config, "--set", "HAD_LEASE_DURATION=0.01")
    assert answer.returncode == Exit.CONFIG
    assert "HAD_LEASE_DURATION" in answer.stderr
    assert "Traceback" not in answer.stderr
