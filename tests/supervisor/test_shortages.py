"""A moment without descriptors or room costs time, never the tree's fence or the truth about it."""

import errno
import os
import resource
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from unittest.mock import Mock

import pytest

from hadelect.startup.supervisor_settings import adjust_body, configure_body
from hadelect.supervisor import (
    controllee_manager,
    double_slot_file,
    packets,
    previous_run,
    supervisor,
)
from hadelect.supervisor.child_process import ChildReaper, Command, SimpleReaper, start_tied
from hadelect.supervisor.fence import KillLoop, kill_each
from tests import needs
from tests.processes import children, name_of
from tests.supervisor.harness import PATIENCE_S, SupervisorProcess, is_alive
from tests.supervisor.stand_in_daemon import config_of
from tests.waiting import wait_until


@contextmanager
def no_descriptors(pid: int) -> Iterator[None]:
    """The process keeps those that it has, and gets no other."""
    soft, hard = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (3, hard))
    yield
    with suppress(ProcessLookupError):
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (soft, hard))


def end_controllee(had: SupervisorProcess) -> None:
    for pid in had.scheduler_pids():
        had.kill(pid)
    had.wait_for("ControlleeChanged", state="stopped")


@pytest.mark.ci
@needs.NAMESPACE_FENCE.mark  # The other fences need a descriptor to verify the end.
def test_no_tree_can_be_raised_for_a_moment(had: SupervisorProcess) -> None:
    """The leader hears why, the supervisor lives on; afterwards the same fence as before is there,
    not a lesser one.
    """
    fence = had.configure_and_start(arbitration="none")["fence"]
    with no_descriptors(had.process.pid):
        end_controllee(had)
        assert "Too many open files" in had.wait_for("OrphanStillRunning")["because"]
    had.wait_for("SupervisorReady")
    had.order("start", term=1, for_ms=30_000)
    assert had.wait_for_scheduler(1)["fence"] == fence


@pytest.mark.full
def test_a_daemon_that_does_not_know_its_tree(had: SupervisorProcess) -> None:
    """It had no descriptor for the new init. It ends, and so does what it leads: never does it say
    that one is dead which it cannot see.
    """
    had.configure_and_start()
    with no_descriptors(had.daemon):
        end_controllee(had)
        wait_until(lambda: not is_alive(had.daemon))
    had.read_reports()
    assert not [said for said in had.reports if said["event"] == "ControlleeChanged"]
    had.wait_for("born")
    assert had.wait_for_three_notices() == [1] * 3
    assert not had.scheduler_pids()


@pytest.mark.ci
def test_no_descriptor_at_the_start(had: SupervisorProcess) -> None:
    """Nothing is wrong with the configuration: the member waits until there is one."""
    had.wait_for("born")
    with no_descriptors(had.process.pid):
        had.configure()
        assert "Too many open files" in had.wait_for("OrphanStillRunning")["because"]
    had.wait_for("SupervisorReady")


def test_a_configuration_is_tried_again(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Nobody would send it again, nor what a reload changes meanwhile; and what an earlier life
    left is looked for until it is known.
    """
    look = Mock(side_effect=[OSError(errno.EMFILE, "Too many open files"), None])
    monkeypatch.setattr(controllee_manager, "find_leftover", look)
    monkeypatch.setattr(supervisor, "_RECONFIGURE_MS", 1)
    given = {
        "member": "a:1",
        "state_dir": str(tmp_path),
        "witness": True,
        "controllee": {"argv": []},
    }
    heard = signal.set_wakeup_fd(-1)
    had = supervisor.Supervisor([])
    answers: list[packets.Body] = []
    had._manager.on_daemon_started(lambda body, _: answers.append(body))
    daemon = Mock(gone_at=0, failed_configure=None)
    had._handle(daemon, packets.Packet(configure_body(config_of(given)), [], 0))
    given["controllee"] = {"argv": [], "stop_timeout": 7.0}
    had._handle(daemon, packets.Packet(adjust_body(config_of(given), None), [], 0))
    while len(answers) < 2:
        had._loop.run_once()
    signal.set_wakeup_fd(heard)
    os.close(had._manager._lock)
    assert [answer["do"] for answer in answers] == ["leftover", "ready"]
    assert look.call_count == 2
    assert had._manager.spec
    assert had._manager.spec.stop_timeout_ms == 7_000


def test_no_descriptor_to_tidy_up_with(monkeypatch: pytest.MonkeyPatch) -> None:
    """What an earlier life left has ended: the supervisor goes on, whatever is short just then."""
    short = OSError(errno.EMFILE, "Too many open files")
    monkeypatch.setattr(previous_run, "read", Mock(side_effect=short))
    had = controllee_manager.ControlleeManager(Mock(), Mock(), Mock())
    had.spec, had._leftover = Mock(runs_something=False), Mock()
    had.on_daemon_started(answer := Mock())
    had._on_leftover_gone()
    assert answer.call_args[0][0]["do"] == "ready"


def test_a_full_disk_takes_no_name_of_who_holds_the_lock(tmp_path: Path) -> None:
    """The lock is what counts."""
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, limits[1]))
    heard = signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    try:
        os.close(previous_run.lock_state_dir(str(tmp_path)))
    finally:
        signal.signal(signal.SIGXFSZ, heard)
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert (tmp_path / "lock").read_text() == ""


@pytest.mark.full
def test_a_program_that_is_never_executed(had: SupervisorProcess) -> None:
    """Its file server does not answer, say: the leader hears of it, as of one that is not there."""
    had.configure_and_wait()
    (warm,) = wait_until(lambda: [p for p in children(had.init) if name_of(p) == "hadelect-warm"])
    had.kill(warm, signal.SIGSTOP)
    had.order("start", term=1, for_ms=30_000)
    stopped = had.wait_for("ControlleeChanged", PATIENCE_S + 10, state="stopped")
    assert stopped["exec_failed"]
    assert "was not executed within 10 s" in stopped["because"]
    assert not is_alive(warm)


@pytest.mark.ci
@needs.PRIORITY.mark
def test_a_nice_value_of_the_administrators_is_kept(tmp_path: Path) -> None:
    """By all that runs, the scheduler too (systemd's Nice=)."""
    os.setpriority(os.PRIO_PROCESS, 0, 1)  # More would starve it on a busy machine.
    try:
        had = SupervisorProcess(tmp_path / "state")
    finally:
        os.setpriority(os.PRIO_PROCESS, 0, 0)
    with had:
        everybody = (had.configure_and_start()["pid"], had.process.pid, had.daemon, had.init)
        assert [os.getpriority(os.PRIO_PROCESS, pid) for pid in everybody] == [1] * 4


def test_who_may_not_be_killed_spares_nobody_else() -> None:
    """A hook's sudo, if we are not root: those after it in the list get their SIGKILL."""
    with subprocess.Popen(["/bin/sleep", "60"]) as other:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(os, "kill", refused(1, os.kill))
            kill_each([1, other.pid])
        assert other.wait(PATIENCE_S) == -signal.SIGKILL


def refused(spared: int, kill: Callable[[int, int], None]) -> Callable[[int, int], None]:
    def kill_others(pid: int, number: int) -> None:
        if pid == spared:
            raise PermissionError(errno.EPERM, "not permitted")
        kill(pid, number)

    return kill_others


def test_a_command_is_killed_before_it_has_a_group() -> None:
    """It has only just been forked."""
    command = Command(["/bin/sleep", "60"], dict(os.environ), 60_000, SimpleReaper(), start_tied)
    command.kill()
    wait_until(command.has_ended)
    assert command.code == 128 + signal.SIGKILL
    command.close()


def test_who_was_too_late_is_forgotten() -> None:
    """A STATUS that hangs, again and again for weeks, leaves nothing behind."""
    children = ChildReaper()
    command = Command(["/bin/sleep", "60"], dict(os.environ), 0, children)
    assert command.has_ended()
    assert command.is_late
    command.close()
    wait_until(lambda: not is_alive(command.pid))
    children.reap()
    assert not children._statuses
    assert not children.expected


def test_a_look_that_fails_proves_nothing() -> None:
    """No descriptor to look with: it is looked again."""
    looks: list[bool | OSError] = [OSError(errno.EMFILE, "too many"), False, True]
    waiting: list[Callable[[], None]] = []
    fence = Mock(is_gone=Mock(side_effect=looks))

    def after(_: int, act: Callable[[], None]) -> Mock:
        waiting.append(act)
        return Mock()

    gone = Mock()
    KillLoop(Mock(after=after), fence, gone, Mock()).check()
    for _ in range(2):
        gone.assert_not_called()
        waiting.pop()()
    gone.assert_called_once_with()
    assert fence.kill.call_count == 2


def test_room_for_one_slot_only(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A disk that is all but full takes a part of a write and says so, once: no record is made."""
    write = os.write
    monkeypatch.setattr(
        os, "write", lambda fd, data: write(fd, data[: double_slot_file.SLOT_BYTES])
    )
    with pytest.raises(OSError, match="No space left"):
        double_slot_file.create(str(tmp_path / "record"), b"{}")
    assert not (tmp_path / "record").exists()
