"""The daemon's lives: who is restarted, who is passed on, and what a frozen one of us does."""

import os
import signal
import socket
from pathlib import Path
from subprocess import TimeoutExpired

import pytest

from tests.supervisor.harness import FAR_MS, PATIENCE_S, SupervisorProcess
from tests.waiting import wait_until

pytestmark = pytest.mark.ci


@pytest.mark.full
@pytest.mark.parametrize("code", [0, 1, 78])
def test_exit_before_configure(had: SupervisorProcess, code: int) -> None:
    """A daemon that ends before it ever configured never took part: its code is passed on."""
    had.wait_for("born")
    had.order("exit", code=code)
    assert had.process.wait(PATIENCE_S) == code


@pytest.mark.full
def test_exit_on_purpose(had: SupervisorProcess) -> None:
    """0 is passed on; a tree that still ran is killed, and announced, first."""
    had.configure_and_start()
    had.order("exit", code=0)
    assert had.process.wait(PATIENCE_S) == 0
    assert not had.scheduler_pids()
    assert len(had.notices()) == 3


@pytest.mark.full
def test_a_configuration_that_worked(tmp_path: Path) -> None:
    """Whatever is in its way now may pass (a name server, a disk, an address, somebody's edit): the
    next daemon is tried again and again, and systemd's watchdog does not end that.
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


def test_crash(had: SupervisorProcess) -> None:
    """A crashed daemon is replaced, again and again; each time one notice goes out, three times.
    The next one can log what became of it.
    """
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


def test_signals_are_passed_on(had: SupervisorProcess) -> None:
    """They reach the daemon, once, and nobody else."""
    had.configure_and_start()

    def answered() -> bool:
        had.read_reports()
        return any(said["event"] == "pong" for said in had.reports)

    for number in (signal.SIGHUP, signal.SIGQUIT, signal.SIGINT, signal.SIGTERM):
        had.kill(had.process.pid, number)
        had.wait_for(number.name)
        had.order("ping")
        wait_until(answered)
        assert [said["event"] for said in had.reports] == ["pong"]
        had.reports.clear()
    assert had.scheduler_pids()


def test_a_stopped_daemon_is_asked_to_end(had: SupervisorProcess) -> None:
    """It wakes up for that: `kill` ends the supervisor, whoever has stopped its daemon."""
    had.configure_and_wait()
    had.kill(had.daemon, signal.SIGSTOP)
    had.kill(had.process.pid, signal.SIGTERM)
    had.wait_for("SIGTERM")


@pytest.mark.full
def test_killed_after_sigterm(had: SupervisorProcess) -> None:
    """Asked to end, a daemon that is killed is not replaced: 137, as a shell says it."""
    had.configure_and_start()
    had.kill(had.process.pid, signal.SIGTERM)
    had.wait_for("SIGTERM")
    had.kill(had.daemon)
    assert had.process.wait(PATIENCE_S) == 137
    assert not had.scheduler_pids()


@pytest.mark.full
def test_sigterm_between_two_lives(tmp_path: Path) -> None:
    """While no daemon lives, SIGTERM ends the supervisor with 0."""
    with SupervisorProcess(
        tmp_path / "state", "--patient"
    ) as had:  # The next one is born in a minute.
        had.configure_and_wait()
        had.kill(had.daemon)
        assert had.process.stderr
        assert b"crashed" in had.process.stderr.readline()
        had.kill(had.process.pid, signal.SIGTERM)
        assert had.process.wait(PATIENCE_S) == 0


@pytest.mark.full
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_asked_to_end_while_a_tree_is_dying(tmp_path: Path, number: int) -> None:
    """Its daemon is dead; its end is still verified and announced before ours."""
    gone = tmp_path / "gone"
    with SupervisorProcess(tmp_path / "state", "--patient", "--stuck", str(gone)) as had:
        had.configure_and_start()
        had.kill(had.daemon)
        wait_until(lambda: not os.path.exists(f"/proc/{had.daemon}"))  # noqa: PTH110 - it has seen it.
        had.kill(had.process.pid, number)
        with pytest.raises(TimeoutExpired):
            had.process.wait(0.3)
        gone.touch()
        assert had.process.wait(PATIENCE_S) == 0
        assert len(had.notices()) == 3


def test_frozen_supervisor(had: SupervisorProcess) -> None:
    """A frozen supervisor acknowledges nothing: the daemon kills the tree and says so, without a
    proof; the supervisor adds it when it wakes up, and is ready for the next term only.
    """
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


def test_start_at_a_frozen_supervisor(had: SupervisorProcess) -> None:
    """A start that waits at a frozen supervisor, and that the daemon has taken back since, is never
    carried out, though its deadline is far away.
    """
    had.configure_and_wait()
    had.kill(had.process.pid, signal.SIGSTOP)
    had.order("start", term=1, for_ms=FAR_MS)
    had.order("patience", ms=300)
    stopped = had.wait_for("ControlleeChanged", state="stopped")
    assert stopped["asked"]
    had.kill(had.process.pid, signal.SIGCONT)
    late = had.wait_for("ControlleeChanged")  # Not `running`.
    assert (late["state"], bool(late["secret"])) == ("stopped", True)
    had.wait_for("SupervisorReady")
    assert not had.scheduler_pids()


def test_frozen_supervisor_and_init(had: SupervisorProcess) -> None:
    """Both frozen: the daemon kills all the same."""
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
def test_frozen_daemon(had: SupervisorProcess) -> None:
    """A frozen daemon extends nothing: its tree dies at the deadline; it hears so when it wakes."""
    had.configure_and_start()
    had.extend_and_wait(1, for_ms=3_000)
    had.kill(had.daemon, signal.SIGSTOP)
    wait_until(lambda: not had.scheduler_pids())
    had.kill(had.daemon, signal.SIGCONT)
    assert "the lease " in had.wait_for("ControlleeChanged", state="stopped")["because"]


@pytest.mark.full
def test_frozen_daemon_and_supervisor(had: SupervisorProcess) -> None:
    """The init alone holds its deadline."""
    had.configure_and_start()
    had.extend_and_wait(1, for_ms=3_000)
    had.kill(had.daemon, signal.SIGSTOP)
    had.kill(had.process.pid, signal.SIGSTOP)
    wait_until(lambda: not had.scheduler_pids())
    had.kill(had.process.pid, signal.SIGCONT)
    had.kill(had.daemon, signal.SIGCONT)
    had.wait_for("ControlleeChanged", state="stopped")


@pytest.mark.full
def test_frozen_daemon_and_init(had: SupervisorProcess) -> None:
    """The supervisor, too, holds the deadline: for an init that is frozen."""
    had.configure_and_start()
    had.extend_and_wait(1, for_ms=3_000)
    had.kill(had.daemon, signal.SIGSTOP)
    had.kill(had.init, signal.SIGSTOP)
    wait_until(lambda: not had.scheduler_pids())
    had.kill(had.daemon, signal.SIGCONT)
    had.wait_for("ControlleeChanged", state="stopped")
