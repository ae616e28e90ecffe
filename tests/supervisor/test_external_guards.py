"""Who guards whom when another manager runs the scheduler: whoever of us is killed or frozen."""

import contextlib
import os
import shlex
import signal
from itertools import combinations
from pathlib import Path

import pytest

from hadelect.supervisor.linux import boottime_ms
from tests.processes import frozen, script
from tests.stalled_files import stalled
from tests.supervisor.external_harness import Pair
from tests.supervisor.harness import FAR_MS, PATIENCE_S, Had
from tests.waiting import wait_until

pytestmark = pytest.mark.full

PARTS = ("daemon", "supervisor", "init")
SOME = [chosen for size in (1, 2) for chosen in combinations(PARTS, size)]
some_of_us = pytest.mark.parametrize("parts", SOME, ids="+".join)


def hit(had: Had, parts: tuple[str, ...], number: int) -> None:
    pids = {"daemon": had.daemon, "supervisor": had.process.pid, "init": had.init}
    for part in parts:
        with contextlib.suppress(ProcessLookupError):  # A frozen init that was killed meanwhile.
            os.kill(pids[part], number)


@some_of_us
def test_killed(two: Pair, parts: tuple[str, ...]) -> None:
    """Any one or two of daemon, supervisor and init are killed: the one that is left kills the
    unit, long before its deadline; a notice goes out only when it is dead.
    """
    two.raised()
    hit(two.had, parts, signal.SIGKILL)
    if "daemon" in parts and "supervisor" not in parts:
        assert two.had.expect_notice().term == 1
        assert not two.outside.services()
    elif parts in {("supervisor",), ("supervisor", "init")}:
        two.had.expect("ControlleeChanged", state="stopped", asked=True)
        assert not two.outside.services()
        two.had.expect("lost")
    elif parts == ("init",):
        two.had.expect("ControlleeChanged", state="stopped", asked=False)
        assert not two.outside.services()
        two.running()
    wait_until(lambda: not two.outside.services() or parts == ("init",))


@some_of_us
def test_frozen(two: Pair, parts: tuple[str, ...]) -> None:
    """Any one or two of them are frozen and nobody extends: it is dead soon after its deadline."""
    two.raised()
    two.had.extended(1, for_ms=3_000)
    hit(two.had, parts, signal.SIGSTOP)
    wait_until(lambda: not two.outside.services())
    hit(two.had, parts, signal.SIGCONT)
    two.had.expect("ControlleeChanged", state="stopped")


def test_deadline(two: Pair) -> None:
    """Nobody extends: it is killed at its deadline and not before, in the sure way, not by STOP."""
    two.raised()
    asked = boottime_ms()
    two.had.order("extend", term=1, for_ms=2_000)
    said = two.had.expect("ControlleeChanged", state="stopped")
    assert "the lease was not renewed" in said["because"]
    assert said["at"] >= asked + 2_000
    assert not two.outside.services()
    assert not [line for line in two.outside.asked() if line.startswith("stop")]


def test_unacknowledged_extend(two: Pair) -> None:
    """A frozen init acknowledges nothing: the daemon kills what the other manager runs by its own
    fence; the supervisor, which is awake, adds the proof.
    """
    two.raised()
    hit(two.had, ("init",), signal.SIGSTOP)
    two.had.order("extend", term=1, for_ms=FAR_MS)
    two.had.order("patience", ms=300)
    two.had.expect("ControlleeChanged", state="stopped", asked=True)
    assert not two.outside.services()


def test_an_earlier_life(two: Pair, tmp_path: Path) -> None:
    """All three killed at once: it runs on (see docs/admin/external.md), and the next life kills it
    before it takes part.
    """
    two.raised()
    hit(two.had, PARTS, signal.SIGSTOP)
    hit(two.had, PARTS, signal.SIGKILL)
    two.had.process.wait(PATIENCE_S)  # With it ends its lock.
    assert two.outside.services()
    with Had(tmp_path / "state") as had:
        later = Pair(had, two.outside, kill=not two.outside.cgroup)
        later.ready()
        assert not two.outside.services()


def test_an_earlier_life_with_another_unit(two: Pair, tmp_path: Path) -> None:
    """What the record of an earlier life names is killed, too, though the configuration says
    something else by now.
    """
    two.raised()
    hit(two.had, PARTS, signal.SIGSTOP)
    hit(two.had, PARTS, signal.SIGKILL)
    two.had.process.wait(PATIENCE_S)  # With it ends its lock.
    assert two.outside.services()
    with Had(tmp_path / "state") as had:
        had.ready()  # A program of ours.
        assert not two.outside.services()


def test_the_daemon_runs_while_the_exec_of_its_kill_command_waits(with_kill, tmp_path):
    had, outside = with_kill.had, with_kill.outside
    external = outside.spec(kill=True)
    kill = script(tmp_path / "kill", shlex.join(external["kill"]))
    had.ready(controllee={"argv": [], "external": external | {"kill": [str(kill)]}})
    with_kill.running()
    with frozen(had.process.pid, had.init):
        with stalled(kill) as exec_waits:
            had.order("extend", term=1, for_ms=1)
            had.expect("ControlleeChanged", state="stop_failed")
            wait_until(exec_waits)
        wait_until(lambda: not outside.services())
