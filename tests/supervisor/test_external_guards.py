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
from tests.supervisor.external_harness import ExternalSetup
from tests.supervisor.harness import FAR_MS, PATIENCE_S, SupervisorProcess
from tests.waiting import wait_until

pytestmark = pytest.mark.full

PARTS = ("daemon", "supervisor", "init")
SOME = [chosen for size in (1, 2) for chosen in combinations(PARTS, size)]
some_of_us = pytest.mark.parametrize("parts", SOME, ids="+".join)


def hit(had: SupervisorProcess, parts: tuple[str, ...], number: int) -> None:
    pids = {"daemon": had.daemon, "supervisor": had.process.pid, "init": had.init}
    for part in parts:
        with contextlib.suppress(ProcessLookupError):  # A frozen init that was killed meanwhile.
            os.kill(pids[part], number)


@some_of_us
def test_killed(managed: ExternalSetup, parts: tuple[str, ...]) -> None:
    """Any one or two of daemon, supervisor and init are killed: the one that is left kills the
    unit, long before its deadline; a notice goes out only when it is dead.
    """
    managed.configure_and_start()
    hit(managed.had, parts, signal.SIGKILL)
    if "daemon" in parts and "supervisor" not in parts:
        assert managed.had.wait_for_notice().term == 1
        assert not managed.manager.scheduler_pids()
    elif parts in {("supervisor",), ("supervisor", "init")}:
        managed.had.wait_for("ControlleeChanged", state="stopped", asked=True)
        assert not managed.manager.scheduler_pids()
        managed.had.wait_for("lost")
    elif parts == ("init",):
        managed.had.wait_for("ControlleeChanged", state="stopped", asked=False)
        assert not managed.manager.scheduler_pids()
        managed.start_scheduler()
    wait_until(lambda: not managed.manager.scheduler_pids() or parts == ("init",))


@some_of_us
def test_frozen(managed: ExternalSetup, parts: tuple[str, ...]) -> None:
    """Any one or two of them are frozen and nobody extends: it is dead soon after its deadline."""
    managed.configure_and_start()
    managed.had.extend_and_wait(1, for_ms=3_000)
    hit(managed.had, parts, signal.SIGSTOP)
    wait_until(lambda: not managed.manager.scheduler_pids())
    hit(managed.had, parts, signal.SIGCONT)
    managed.had.wait_for("ControlleeChanged", state="stopped")


def test_deadline(managed: ExternalSetup) -> None:
    """Nobody extends: it is killed at its deadline and not before, in the sure way, not by STOP."""
    managed.configure_and_start()
    asked = boottime_ms()
    managed.had.order("extend", term=1, for_ms=2_000)
    said = managed.had.wait_for("ControlleeChanged", state="stopped")
    assert "the lease was not renewed" in said["because"]
    assert said["at"] >= asked + 2_000
    assert not managed.manager.scheduler_pids()
    assert not [line for line in managed.manager.commands_run() if line.startswith("stop")]


def test_unacknowledged_extend(managed: ExternalSetup) -> None:
    """A frozen init acknowledges nothing: the daemon kills what the other manager runs by its own
    fence; the supervisor, which is awake, adds the proof.
    """
    managed.configure_and_start()
    hit(managed.had, ("init",), signal.SIGSTOP)
    managed.had.order("extend", term=1, for_ms=FAR_MS)
    managed.had.order("patience", ms=300)
    managed.had.wait_for("ControlleeChanged", state="stopped", asked=True)
    assert not managed.manager.scheduler_pids()


def test_an_earlier_life(managed: ExternalSetup, tmp_path: Path) -> None:
    """All three killed at once: it runs on (see docs/admin/external.md), and the next life kills it
    before it takes part.
    """
    managed.configure_and_start()
    hit(managed.had, PARTS, signal.SIGSTOP)
    hit(managed.had, PARTS, signal.SIGKILL)
    managed.had.process.wait(PATIENCE_S)  # With it ends its lock.
    assert managed.manager.scheduler_pids()
    with SupervisorProcess(tmp_path / "state") as had:
        later = ExternalSetup(had, managed.manager, kill=not managed.manager.cgroup)
        later.configure_and_wait()
        assert not managed.manager.scheduler_pids()


def test_an_earlier_life_with_another_unit(managed: ExternalSetup, tmp_path: Path) -> None:
    """What the record of an earlier life names is killed, too, though the configuration says
    something else by now.
    """
    managed.configure_and_start()
    hit(managed.had, PARTS, signal.SIGSTOP)
    hit(managed.had, PARTS, signal.SIGKILL)
    managed.had.process.wait(PATIENCE_S)  # With it ends its lock.
    assert managed.manager.scheduler_pids()
    with SupervisorProcess(tmp_path / "state") as had:
        had.configure_and_wait()  # A program of ours.
        assert not managed.manager.scheduler_pids()


def test_the_daemon_runs_while_the_exec_of_its_kill_command_waits(with_kill, tmp_path):
    had, manager = with_kill.had, with_kill.manager
    external = manager.spec(kill=True)
    kill = script(tmp_path / "kill", shlex.join(external["kill"]))
    had.configure_and_wait(controllee={"argv": [], "external": external | {"kill": [str(kill)]}})
    with_kill.start_scheduler()
    with frozen(had.process.pid, had.init):
        with stalled(kill) as exec_waits:
            had.order("extend", term=1, for_ms=1)
            had.wait_for("ControlleeChanged", state="stop_failed")
            wait_until(exec_waits)
        wait_until(lambda: not manager.scheduler_pids())
