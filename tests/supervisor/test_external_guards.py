"""An external manager's scheduler dies, whichever of HAD's processes are killed or frozen."""

import contextlib
import os
import shlex
import signal
from itertools import combinations
from pathlib import Path

import pytest

from hadelect.supervisor.linux import boottime_ms
from tests.supervisor.external_harness import ExternalSetup
from tests.supervisor.harness import FAR_MS, PATIENCE_S, SupervisorProcess
from tests.support.processes import frozen, write_script
from tests.support.stalled_files import stalled
from tests.support.waiting import wait_until

pytestmark = pytest.mark.full

PARTS = ("daemon", "supervisor", "init")
SOME = [chosen for size in (1, 2) for chosen in combinations(PARTS, size)]
one_or_two_parts = pytest.mark.parametrize("parts", SOME, ids="+".join)


def signal_parts(had: SupervisorProcess, parts: tuple[str, ...], number: int) -> None:
    pids = {"daemon": had.daemon, "supervisor": had.process.pid, "init": had.init}
    for part in parts:
        # A frozen init may have been killed meanwhile.
        with contextlib.suppress(ProcessLookupError):
            os.kill(pids[part], number)


@one_or_two_parts
def test_the_scheduler_dies_if_one_or_two_processes_of_had_are_killed(
    managed: ExternalSetup, parts: tuple[str, ...]
) -> None:
    managed.configure_and_start()
    signal_parts(managed.had, parts, signal.SIGKILL)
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


@one_or_two_parts
def test_the_scheduler_dies_if_one_or_two_processes_of_had_are_frozen(
    managed: ExternalSetup, parts: tuple[str, ...]
) -> None:
    managed.configure_and_start()
    managed.had.extend_and_wait(1, for_ms=3_000)
    signal_parts(managed.had, parts, signal.SIGSTOP)
    wait_until(lambda: not managed.manager.scheduler_pids())
    signal_parts(managed.had, parts, signal.SIGCONT)
    managed.had.wait_for("ControlleeChanged", state="stopped")


def test_the_scheduler_is_killed_at_its_deadline_without_the_stop_command(
    managed: ExternalSetup,
) -> None:
    managed.configure_and_start()
    asked = boottime_ms()
    managed.had.order("extend", term=1, for_ms=2_000)
    report = managed.had.wait_for("ControlleeChanged", state="stopped")
    assert "the lease was not renewed" in report["because"]
    assert report["at"] >= asked + 2_000
    assert not managed.manager.scheduler_pids()
    assert not [line for line in managed.manager.commands_run() if line.startswith("stop")]


def test_the_scheduler_is_killed_if_the_init_does_not_acknowledge_an_extend(
    managed: ExternalSetup,
) -> None:
    managed.configure_and_start()
    signal_parts(managed.had, ("init",), signal.SIGSTOP)
    managed.had.order("extend", term=1, for_ms=FAR_MS)
    managed.had.order("patience", ms=300)
    managed.had.wait_for("ControlleeChanged", state="stopped", asked=True)
    assert not managed.manager.scheduler_pids()


def test_the_next_had_kills_a_scheduler_that_has_survived_all_three_processes(
    managed: ExternalSetup, tmp_path: Path
) -> None:
    """docs/admin/external.md explains why the scheduler survives."""
    managed.configure_and_start()
    signal_parts(managed.had, PARTS, signal.SIGSTOP)
    signal_parts(managed.had, PARTS, signal.SIGKILL)
    managed.had.process.wait(PATIENCE_S)  # The supervisor's exit releases the lock.
    assert managed.manager.scheduler_pids()
    with SupervisorProcess(tmp_path / "state") as had:
        later = ExternalSetup(had, managed.manager, kill=not managed.manager.cgroup)
        later.configure_and_wait()
        assert not managed.manager.scheduler_pids()


def test_the_next_had_kills_the_recorded_scheduler_even_with_another_configuration(
    managed: ExternalSetup, tmp_path: Path
) -> None:
    managed.configure_and_start()
    signal_parts(managed.had, PARTS, signal.SIGSTOP)
    signal_parts(managed.had, PARTS, signal.SIGKILL)
    managed.had.process.wait(PATIENCE_S)  # The supervisor's exit releases the lock.
    assert managed.manager.scheduler_pids()
    with SupervisorProcess(tmp_path / "state") as had:
        had.configure_and_wait()  # Without an external manager.
        assert not managed.manager.scheduler_pids()


def test_the_output_of_status_after_a_failed_kill_goes_only_to_the_log(with_kill, tmp_path):
    lies = tmp_path / "lies"
    honest = shlex.join(with_kill.manager.spec(kill=True)["status"])
    script = f"[ -e {lies} ] || exec {honest}; echo hunter2"
    lies.touch()
    with_kill.had.wait_for("born")
    with_kill.configure(status=[str(write_script(tmp_path / "status", script))])
    with_kill.had.wait_for("output", line="STATUS ended with exit code 0 (hunter2)")
    failed = with_kill.had.wait_for("OrphanStillRunning")
    assert "hunter2" not in failed["because"]
    lies.unlink()
    with_kill.had.wait_for("SupervisorReady")


def test_the_daemon_runs_while_the_exec_of_its_kill_command_waits(with_kill, tmp_path):
    had, manager = with_kill.had, with_kill.manager
    external = manager.spec(kill=True)
    kill = write_script(tmp_path / "kill", shlex.join(external["kill"]))
    had.configure_and_wait(controllee={"argv": [], "external": external | {"kill": [str(kill)]}})
    with_kill.start_scheduler()
    with frozen(had.process.pid, had.init):
        with stalled(kill) as exec_waits:
            had.order("extend", term=1, for_ms=1)
            had.wait_for("ControlleeChanged", state="stop_failed")
            wait_until(exec_waits)
        wait_until(lambda: not manager.scheduler_pids())
