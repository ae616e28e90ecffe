"""What happens when the daemon ends, and when the daemon, the supervisor or the init is frozen."""

import os
import signal
import socket
from pathlib import Path
from subprocess import TimeoutExpired

import pytest

from tests.supervisor.harness import FAR_MS, PATIENCE_S, SupervisorProcess
from tests.support.waiting import wait_until

pytestmark = pytest.mark.ci


@pytest.mark.full
@pytest.mark.parametrize("code", [0, 1, 78])
def test_a_daemon_that_exits_before_configure_ends_the_supervisor_with_its_code(
    had: SupervisorProcess, code: int
) -> None:
    had.wait_for("born")
    had.order("exit", code=code)
    assert had.process.wait(PATIENCE_S) == code


@pytest.mark.full
def test_exit_code_0_of_the_daemon_kills_the_scheduler_and_ends_the_supervisor(
    had: SupervisorProcess,
) -> None:
    had.configure_and_start()
    had.order("exit", code=0)
    assert had.process.wait(PATIENCE_S) == 0
    assert not had.scheduler_pids()
    assert len(had.notices()) == 3


@pytest.mark.full
def test_a_daemon_is_restarted_after_exit_code_78_if_its_configuration_has_worked_before(
    tmp_path: Path,
) -> None:
    """The cause may be temporary, such as a name server that is down.

    The supervisor keeps notifying systemd's watchdog between the attempts.
    """
    path = str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(path)
        systemd.setblocking(False)
        with SupervisorProcess(tmp_path / "state", environment={"NOTIFY_SOCKET": path}) as had:
            had.configure_and_wait()
            for _ in range(3):
                had.order("exit", code=78)
                had.wait_for("born")
                assert systemd.recv(100) == b"WATCHDOG=1"
            had.configure()
            had.wait_for("SupervisorReady")


def test_a_crashed_daemon_is_replaced_and_its_death_notice_is_sent_three_times(
    had: SupervisorProcess,
) -> None:
    had.wait_for("born")
    crashed = ""
    for term in (1, 65):
        had.configure()
        had.wait_for("SupervisorReady")
        had.order("start", term=term, for_ms=30_000)
        had.wait_for_scheduler(term)
        had.order("exit", code=1)
        crashed = f"the daemon (pid {had.daemon}) crashed: exit code 1"
        had.wait_for("born")
        assert had.wait_for_three_notices() == [term] * 3
    had.configure()
    had.wait_for("output", stream="supervisor", line=crashed)


def test_signals_are_passed_on_once_and_only_to_the_daemon(had: SupervisorProcess) -> None:
    had.configure_and_start()

    def answered() -> bool:
        had.read_reports()
        return any(report["event"] == "pong" for report in had.reports)

    for number in (signal.SIGHUP, signal.SIGQUIT, signal.SIGINT, signal.SIGTERM):
        had.kill(had.process.pid, number)
        had.wait_for(number.name)
        had.order("ping")
        wait_until(answered)
        assert [report["event"] for report in had.reports] == ["pong"]
        had.reports.clear()
    assert had.scheduler_pids()


def test_sigterm_reaches_a_frozen_daemon(had: SupervisorProcess) -> None:
    had.configure_and_wait()
    had.kill(had.daemon, signal.SIGSTOP)
    had.kill(had.process.pid, signal.SIGTERM)
    had.wait_for("SIGTERM")


@pytest.mark.full
def test_a_daemon_that_is_killed_after_sigterm_is_not_replaced(had: SupervisorProcess) -> None:
    had.configure_and_start()
    had.kill(had.process.pid, signal.SIGTERM)
    had.wait_for("SIGTERM")
    had.kill(had.daemon)
    assert had.process.wait(PATIENCE_S) == 137
    assert not had.scheduler_pids()


@pytest.mark.full
def test_sigterm_while_no_daemon_runs_ends_the_supervisor_with_0(tmp_path: Path) -> None:
    # With --patient, the supervisor delays the restart of the daemon.
    with SupervisorProcess(tmp_path / "state", "--patient") as had:
        had.configure_and_wait()
        had.kill(had.daemon)
        assert had.process.stderr
        assert b"crashed" in had.process.stderr.readline()
        had.kill(had.process.pid, signal.SIGTERM)
        assert had.process.wait(PATIENCE_S) == 0


@pytest.mark.full
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_the_supervisor_exits_only_after_it_has_verified_and_announced_the_death(
    tmp_path: Path, number: int
) -> None:
    gone = tmp_path / "gone"
    with SupervisorProcess(tmp_path / "state", "--patient", "--stuck", str(gone)) as had:
        had.configure_and_start()
        had.kill(had.daemon)
        wait_until(lambda: not os.path.exists(f"/proc/{had.daemon}"))  # noqa: PTH110 - It is reaped.
        had.kill(had.process.pid, number)
        with pytest.raises(TimeoutExpired):
            had.process.wait(0.3)
        gone.touch()
        assert had.process.wait(PATIENCE_S) == 0
        assert len(had.notices()) == 3


def test_the_daemon_kills_for_a_frozen_supervisor_which_adds_the_proof_when_it_wakes(
    had: SupervisorProcess,
) -> None:
    had.configure_and_start()
    had.kill(had.process.pid, signal.SIGSTOP)
    had.order("extend", term=1, for_ms=FAR_MS)
    had.order("patience", ms=300)
    stopped = had.wait_for("ControlleeChanged", state="stopped")
    assert not had.scheduler_pids()
    assert (stopped["asked"], stopped["secret"]) == (True, "")
    had.wait_for("OrphanStillRunning")
    had.kill(had.process.pid, signal.SIGCONT)
    late = had.wait_for("ControlleeChanged", state="stopped")
    assert late["secret"]
    ready = had.wait_for("SupervisorReady")
    assert ready["secret_hash"] == late["next_secret_hash"]
    assert not had.scheduler_pids()
    had.order("patience", ms=30_000)
    had.order("start", term=1, for_ms=30_000)
    assert "has already ended" in had.wait_for("ControlleeChanged")["because"]
    had.order("start", term=2, for_ms=30_000)
    had.wait_for_scheduler(2)


def test_a_start_that_timed_out_at_a_frozen_supervisor_is_never_carried_out(
    had: SupervisorProcess,
) -> None:
    had.configure_and_wait()
    had.kill(had.process.pid, signal.SIGSTOP)
    had.order("start", term=1, for_ms=FAR_MS)
    had.order("patience", ms=300)
    stopped = had.wait_for("ControlleeChanged", state="stopped")
    assert stopped["asked"]
    had.kill(had.process.pid, signal.SIGCONT)
    late = had.wait_for("ControlleeChanged")
    assert (late["state"], bool(late["secret"])) == ("stopped", True)
    had.wait_for("SupervisorReady")
    assert not had.scheduler_pids()


def test_the_daemon_kills_if_supervisor_and_init_are_frozen(had: SupervisorProcess) -> None:
    had.configure_and_start("forks")
    had.kill(had.process.pid, signal.SIGSTOP)
    had.kill(had.init, signal.SIGSTOP)
    had.order("extend", term=1, for_ms=FAR_MS)
    had.order("patience", ms=300)
    had.wait_for("ControlleeChanged", state="stopped")
    assert not had.scheduler_pids()
    had.kill(had.process.pid, signal.SIGCONT)
    had.wait_for("SupervisorReady")


@pytest.mark.full
def test_the_scheduler_of_a_frozen_daemon_dies_at_its_deadline(had: SupervisorProcess) -> None:
    had.configure_and_start()
    had.extend_and_wait(1, for_ms=3_000)
    had.kill(had.daemon, signal.SIGSTOP)
    wait_until(lambda: not had.scheduler_pids())
    had.kill(had.daemon, signal.SIGCONT)
    assert "the lease " in had.wait_for("ControlleeChanged", state="stopped")["because"]


@pytest.mark.full
def test_the_init_kills_if_daemon_and_supervisor_are_frozen(had: SupervisorProcess) -> None:
    had.configure_and_start()
    had.extend_and_wait(1, for_ms=3_000)
    had.kill(had.daemon, signal.SIGSTOP)
    had.kill(had.process.pid, signal.SIGSTOP)
    wait_until(lambda: not had.scheduler_pids())
    had.kill(had.process.pid, signal.SIGCONT)
    had.kill(had.daemon, signal.SIGCONT)
    had.wait_for("ControlleeChanged", state="stopped")


@pytest.mark.full
def test_the_supervisor_kills_if_daemon_and_init_are_frozen(had: SupervisorProcess) -> None:
    had.configure_and_start()
    had.extend_and_wait(1, for_ms=3_000)
    had.kill(had.daemon, signal.SIGSTOP)
    had.kill(had.init, signal.SIGSTOP)
    wait_until(lambda: not had.scheduler_pids())
    had.kill(had.daemon, signal.SIGCONT)
    had.wait_for("ControlleeChanged", state="stopped")
