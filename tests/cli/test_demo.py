"""The demo and the commands against real members on loopback."""

import json
import os
import re
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from hadelect.cli.output import Exit
from hadelect.demo.journal import judge
from hadelect.demo.pool import DemoPool
from tests.processes import command_line, our_environment, typed, until

pytestmark = pytest.mark.full

SETTLED_SECONDS = 60.0


@pytest.mark.parametrize(
    "arbitration",
    ["majority", *(pytest.param(one, marks=pytest.mark.release) for one in ("none", "lock"))],
)
def test_the_demo(arbitration: str) -> None:
    """A failover follows each kind of blow, schedulers never overlap, and nothing is left."""
    words = ("--for", "20", "--kill-every", "1", "--arbitration", arbitration)
    answer = typed("demo", *words, within=110)
    assert answer.returncode == 0, answer.stdout + answer.stderr
    assert "overlaps of two schedulers: 0" in answer.stdout
    found = re.search(r"(\d+) faults, (\d+) failovers", answer.stdout)
    assert found is not None
    assert found[1] == found[2]
    for blow in ("SIGKILL to the daemon", "SIGKILL to the supervisor"):
        assert f"  {blow} (" in answer.stdout
    told = re.search(r"hadelect status --config (\S+)/cm1.conf", answer.stdout)
    assert told is not None
    assert not Path(told[1]).exists()


def test_a_short_demo_shows_one_failover(tmp_path: Path) -> None:
    """Even on a slow machine; with the timing of another pool's file, and as JSON."""
    pool = tmp_path / "hadelect.conf"
    pool.write_text("HAD_LIST = far:1\nHAD_HEARTBEAT_INTERVAL = 0.3\nHAD_PRE_START = /bin/false\n")
    words = ("--for", "1", "--kill-every", "2", "--config", str(pool), "--format", "json")
    answer = typed("demo", *words, within=110)
    assert answer.returncode == 0, answer.stdout + answer.stderr
    told = json.loads(answer.stdout)
    (failover,) = told["failovers"]
    assert (failover["blow"], told["overlaps"]) == ("SIGKILL to the daemon", 0)
    assert failover["gap_ms"] > 0


def test_the_demo_interrupted() -> None:
    """Ctrl-C ends the demo and all its members, and leaves no directory."""
    demo = subprocess.Popen(
        command_line("demo"),
        env=our_environment(PYTHONUNBUFFERED="1"),
        stdout=subprocess.PIPE,
        text=True,
    )
    assert demo.stdout is not None
    with demo.stdout as lines:
        told = "".join(_until_leads(lines))
        demo.send_signal(signal.SIGINT)
        assert demo.wait(30) == Exit.INTERRUPTED
    config = re.search(r"--config (\S+)", told)
    assert config is not None
    assert not Path(config[1]).parent.exists()


def _until_leads(lines: Iterator[str]) -> Iterator[str]:
    for line in lines:
        yield line
        if " leads: " in line:
            return


@pytest.fixture
def demo_pool() -> Iterator[DemoPool]:
    """Three members that have settled on a leader."""
    with DemoPool(3, "majority", ("HAD_LEASE_DURATION=6",)) as made:  # A busy leader stays.
        made.start()
        settled(made)
        yield made


def settled(demo_pool: DemoPool) -> str:
    """Wait until all is well; return the leader."""
    asked = ("status", "--format", "json", "--config", demo_pool.members[0].config)

    def leader() -> str | None:
        answer = typed(*asked)
        return json.loads(answer.stdout)["leader"] if answer.returncode == Exit.OK else None

    return str(until(leader, SETTLED_SECONDS))


def test_the_commands_against_real_members(demo_pool: DemoPool) -> None:
    """Status, leader, handover and drain work through any member."""
    configs = [str(member.config) for member in demo_pool.members]
    before = settled(demo_pool)
    assert {typed("leader", "--config", config).stdout for config in configs} == {f"{before}\n"}
    after = next(member.name for member in demo_pool.members if member.name != before)
    words = ("--to", after, "--reason", "test", "--config", configs[0])
    assert typed("handover", "--dry-run", *words).returncode == Exit.OK
    moved = typed("handover", *words)
    assert moved.returncode == Exit.OK, moved.stderr
    settled(demo_pool)
    assert typed("leader", "--config", configs[2]).stdout == f"{after}\n"
    drained = typed("drain", after, "--reason", "test", "--config", configs[1])
    assert drained.returncode == Exit.OK, drained.stderr
    until(
        lambda: typed("leader", "--config", configs[0]).stdout.strip() not in ("", after),
        SETTLED_SECONDS,
    )

    def is_drained() -> bool:
        status = typed("status", "--config", configs[0])
        return status.returncode == Exit.DEGRADED and f"{after} is drained" in status.stdout

    until(is_drained, SETTLED_SECONDS)
    refused = typed("handover", "--to", after, "--config", configs[0])
    assert refused.returncode == Exit.REFUSED
    assert refused.stderr.startswith("hadelect: refused: ")
    assert typed("undrain", after, "--config", configs[0]).returncode == Exit.OK
    settled(demo_pool)
    demo_pool.end()
    assert judge(demo_pool.journal.read_text()).overlaps == ()


DEAD = ["UNREACHABLE"] * 2


def roles_of_others(answer: subprocess.CompletedProcess[str], last: str) -> list[str]:
    """The roles of the two dead members, as the last one sees them."""
    rows = json.loads(answer.stdout)["members"]
    return [row["role"] for row in rows if row["member"] != last]


def test_two_of_three_down_for_real(demo_pool: DemoPool) -> None:
    """With two of three members dead, the third reports it, also on a dead member's host."""
    leader = settled(demo_pool)
    standbys = [member for member in demo_pool.members if member.name != leader]
    last = standbys[0]
    for member in demo_pool.members:
        if member is not last:
            daemon = member.daemon()
            os.kill(member.supervisor, signal.SIGKILL)
            if daemon is not None:
                with suppress(ProcessLookupError):  # It has seen its supervisor's end.
                    os.kill(daemon, signal.SIGKILL)
    dead = next(member for member in demo_pool.members if member is not last)
    start = time.monotonic()
    asked = ("status", "--format", "json", "--config", dead.config)
    typed(*asked)
    assert time.monotonic() - start < 20

    def told() -> str | None:
        answer = typed(*asked)
        known = roles_of_others(answer, last.name) == DEAD
        return answer.stdout if answer.returncode == Exit.NO_LEADER and known else None

    assert json.loads(until(told, SETTLED_SECONDS))["answered_by"] == last.name


def test_a_configuration_that_had_refuses(demo_pool: DemoPool) -> None:
    """`hadelect had` passes 78 on, with the error on one line."""
    config = str(demo_pool.members[0].config)
    answer = typed("had", "--config", config, "--set", "HAD_LEASE_DURATION=0.01")
    assert answer.returncode == Exit.CONFIG
    assert "HAD_LEASE_DURATION" in answer.stderr
    assert "Traceback" not in answer.stderr
