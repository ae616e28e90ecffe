"""A lack of descriptors or disk space delays the supervisor, but never weakens its fence."""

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
from tests.supervisor.harness import PATIENCE_S, SupervisorProcess, is_alive
from tests.supervisor.stand_in_daemon import config_of
from tests.support import needs
from tests.support.own_process import in_own_process
from tests.support.processes import children, name_of
from tests.support.waiting import wait_until


@contextmanager
def no_descriptors(pid: int) -> Iterator[None]:
    """Keep the process from opening any new descriptor."""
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
def test_a_lack_of_descriptors_is_reported_and_the_same_fence_is_used_afterwards(
    had: SupervisorProcess,
) -> None:
    fence = had.configure_and_start(arbitration="none")["fence"]
    with no_descriptors(had.process.pid):
        end_controllee(had)
        assert "Too many open files" in had.wait_for("OrphanStillRunning")["because"]
    had.wait_for("SupervisorReady")
    had.order("start", term=1, for_ms=30_000)
    assert had.wait_for_scheduler(1)["fence"] == fence


@pytest.mark.full
def test_a_daemon_without_a_descriptor_for_the_new_init_exits(had: SupervisorProcess) -> None:
    """The daemon must not report the death of a scheduler that it cannot observe."""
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
def test_the_start_waits_until_descriptors_are_available(had: SupervisorProcess) -> None:
    had.wait_for("born")
    with no_descriptors(had.process.pid):
        had.configure()
        assert "Too many open files" in had.wait_for("OrphanStillRunning")["because"]
    had.wait_for("SupervisorReady")


def test_a_configuration_is_tried_again(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """The supervisor must retry, because the daemon sends a configuration or a reload only once."""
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


def test_a_lack_of_descriptors_after_the_death_of_a_leftover_does_not_block_the_supervisor(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    short = OSError(errno.EMFILE, "Too many open files")
    monkeypatch.setattr(previous_run, "read", Mock(side_effect=short))
    had = controllee_manager.ControlleeManager(Mock(), Mock(), Mock())
    had.spec, had._leftover = Mock(runs_something=False), Mock()
    had.on_daemon_started(answer := Mock())
    had._on_leftover_gone()
    assert answer.call_args[0][0]["do"] == "ready"


def test_the_lock_is_taken_even_if_the_pid_cannot_be_written_into_it(tmp_path: Path) -> None:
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
def test_an_exec_that_hangs_is_reported_as_failed(had: SupervisorProcess) -> None:
    """An exec hangs if the program's file server does not answer."""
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
def test_all_processes_keep_the_nice_value_of_the_administrator(tmp_path: Path) -> None:
    # The nice value is only 1, because more would starve the processes on a busy machine.
    os.setpriority(os.PRIO_PROCESS, 0, 1)
    try:
        had = SupervisorProcess(tmp_path / "state")
    finally:
        os.setpriority(os.PRIO_PROCESS, 0, 0)
    with had:
        everybody = (had.configure_and_start()["pid"], had.process.pid, had.daemon, had.init)
        assert [os.getpriority(os.PRIO_PROCESS, pid) for pid in everybody] == [1] * 4


def test_a_denied_kill_does_not_spare_the_other_processes() -> None:
    """A HAD without root may not kill a hook that uses sudo."""
    with subprocess.Popen(["/bin/sleep", "60"]) as other:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(os, "kill", kill_that_is_denied_for(1, os.kill))
            kill_each([1, other.pid])
        assert other.wait(PATIENCE_S) == -signal.SIGKILL


def kill_that_is_denied_for(
    spared: int, kill: Callable[[int, int], None]
) -> Callable[[int, int], None]:
    def kill_others(pid: int, number: int) -> None:
        if pid == spared:
            raise PermissionError(errno.EPERM, "not permitted")
        kill(pid, number)

    return kill_others


@in_own_process
def test_a_command_is_killed_before_it_has_a_group() -> None:
    command = Command(["/bin/sleep", "60"], dict(os.environ), 60_000, SimpleReaper(), start_tied)
    command.kill()
    wait_until(command.has_ended)
    assert command.code == 128 + signal.SIGKILL
    command.close()


@in_own_process
def test_a_command_that_timed_out_leaves_no_entry_in_the_reaper() -> None:
    """A STATUS command may hang again and again for weeks."""
    children = ChildReaper()
    command = Command(["/bin/sleep", "60"], dict(os.environ), 0, children)
    assert command.has_ended()
    assert command.is_late
    command.close()
    wait_until(lambda: not is_alive(command.pid))
    children.reap()
    assert not children._statuses
    assert not children.expected


def test_a_failed_check_is_repeated_and_not_taken_as_proof_of_death() -> None:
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


def test_a_short_write_creates_no_record(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write = os.write
    monkeypatch.setattr(
        os, "write", lambda fd, data: write(fd, data[: double_slot_file.SLOT_BYTES])
    )
    with pytest.raises(OSError, match="No space left"):
        double_slot_file.create(str(tmp_path / "record"), b"{}")
    assert not (tmp_path / "record").exists()
