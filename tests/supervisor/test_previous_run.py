"""The supervisor kills the processes that its previous run has recorded, and no others."""

import errno
import json
import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from hadelect.supervisor import double_slot_file, pidfds, processes
from hadelect.supervisor.child_process import SimpleReaper
from hadelect.supervisor.linux import boot_id
from hadelect.supervisor.previous_run import FILE, lock_state_dir, read, recorded_leftover
from hadelect.supervisor.processes import start_time
from hadelect.supervisor.spec import ConfigurationError
from tests.supervisor.harness import PATIENCE_S, SupervisorProcess, is_alive
from tests.support.waiting import wait_until


@pytest.fixture
def bystander() -> Iterator[int]:
    """The pid of a process that no supervisor has started."""
    with subprocess.Popen(["/bin/sleep", "60"]) as process:
        wait_until(lambda: start_time(process.pid))
        yield process.pid
        process.kill()


@pytest.fixture
def thread() -> Iterator[int]:
    """The kernel's id of a thread of this process."""
    told = threading.Event()
    waiting = threading.Thread(target=told.wait)
    waiting.start()
    assert waiting.native_id
    yield waiting.native_id
    told.set()
    waiting.join()


def record(state_dir: Path, **fields: object) -> None:
    state_dir.mkdir(exist_ok=True)
    whole = {"boot_id": boot_id(), "pid": 1, "start_time": 1, "fence": "namespace", "cgroup": ""}
    double_slot_file.create(
        str(state_dir / FILE), json.dumps({"external": None} | whole | fields).encode()
    )


@pytest.mark.ci
def test_the_init_is_recorded_before_the_supervisor_is_ready(had: SupervisorProcess) -> None:
    ready = had.configure_and_wait()
    written = read(str(had.state_dir / FILE))
    assert written["pid"] == ready["init"]
    assert written["start_time"] == start_time(ready["init"])
    assert written["boot_id"] == boot_id()


@pytest.mark.ci
def test_a_recorded_process_is_killed_before_the_supervisor_is_ready(
    tmp_path: Path, bystander: int
) -> None:
    record(tmp_path, pid=bystander, start_time=start_time(bystander))
    with SupervisorProcess(tmp_path) as had:
        had.configure_and_wait()
        assert not is_alive(bystander)


@pytest.mark.ci
def test_the_older_record_is_used_if_the_newest_is_torn(tmp_path: Path, bystander: int) -> None:
    """An init whose record is incomplete cannot have started anything."""
    record(tmp_path, pid=bystander, start_time=start_time(bystander))
    with (tmp_path / FILE).open("r+b") as file:
        double_slot_file.put(file.fileno(), double_slot_file.Slot(1, b"{}"))
        os.pwrite(file.fileno(), b"torn", double_slot_file.SLOT_BYTES + 10)
    with SupervisorProcess(tmp_path) as had:
        had.configure_and_wait()
        assert not is_alive(bystander)


@pytest.mark.ci
def test_a_record_of_one_json_line_from_the_first_release_is_understood(
    tmp_path: Path, bystander: int
) -> None:
    whole = {"boot_id": boot_id(), "pid": bystander, "start_time": start_time(bystander)}
    line = json.dumps({**whole, "fence": "namespace", "cgroup": ""})
    (tmp_path / FILE).write_text(f"{line}\n")
    with SupervisorProcess(tmp_path) as had:
        had.configure_and_wait()
        assert not is_alive(bystander)


@pytest.mark.ci
def test_a_removed_record_is_written_again_for_the_next_init(had: SupervisorProcess) -> None:
    had.configure_and_start(term=1)
    (had.state_dir / FILE).unlink()
    had.order("stop", term=1, because="asked", kill=True)
    had.wait_for("ControlleeChanged", state="stopped")
    wait_until((had.state_dir / FILE).exists)


@pytest.mark.ci
def test_nothing_starts_while_the_init_cannot_be_recorded(had: SupervisorProcess) -> None:
    had.configure_and_start(term=1)
    (had.state_dir / FILE).unlink()
    (had.state_dir / FILE).mkdir()
    had.kill(had.init)
    assert FILE in had.wait_for("OrphanStillRunning")["because"]
    had.order("start", term=1, for_ms=30_000)
    assert "no child process" in had.wait_for("ControlleeChanged", state="stopped")["because"]
    (had.state_dir / FILE).rmdir()
    had.wait_for("SupervisorReady")
    had.order("start", term=1, for_ms=30_000)
    had.wait_for_scheduler(1)


@pytest.mark.ci
def test_a_recorded_process_is_killed_even_if_it_is_frozen(tmp_path: Path, bystander: int) -> None:
    os.kill(bystander, signal.SIGSTOP)
    record(tmp_path, pid=bystander, start_time=start_time(bystander))
    with SupervisorProcess(tmp_path) as had:
        had.configure_and_wait()
        assert not is_alive(bystander)


@pytest.mark.parametrize("wrong", [{"start_time": 1}, {"boot_id": "another"}, {"start_time": 0}])
def test_another_process_with_the_recorded_pid_is_left_alone(
    tmp_path: Path, bystander: int, wrong: dict[str, object]
) -> None:
    named = {"pid": bystander, "start_time": start_time(bystander)}
    record(tmp_path, **named)
    assert recorded_leftover(str(tmp_path), SimpleReaper())
    record(tmp_path, **(named | wrong))
    assert recorded_leftover(str(tmp_path), SimpleReaper()) is None


@pytest.mark.ci
def test_a_thread_with_the_recorded_pid_does_not_prevent_the_start(
    tmp_path: Path, thread: int
) -> None:
    record(tmp_path, pid=thread, start_time=start_time(thread))
    with SupervisorProcess(tmp_path) as had:
        had.configure_and_wait()


@pytest.mark.parametrize("number", [errno.ENOENT, errno.EINVAL, errno.ESRCH])
def test_the_id_of_a_thread_gives_no_pidfd(monkeypatch: pytest.MonkeyPatch, number: int) -> None:
    """Kernels differ in the error that pidfd_open returns for a thread's id."""
    monkeypatch.setattr(pidfds, "pidfd_open", Mock(side_effect=OSError(number, "no process")))
    assert pidfds.find_pidfd(7) is None


def test_a_thread_that_has_got_the_pid_of_an_ended_child_is_no_child(
    monkeypatch: pytest.MonkeyPatch, thread: int
) -> None:
    monkeypatch.setattr(processes, "_listed_children", lambda _: [thread])
    assert thread not in processes.children_of(os.getpid())[os.getpid()]


@pytest.mark.ci
def test_a_second_supervisor_is_ready_only_when_the_scheduler_of_the_first_is_dead(
    tmp_path: Path,
) -> None:
    with SupervisorProcess(tmp_path) as first:
        first.configure_and_start("forks")
        first.kill(first.daemon, signal.SIGSTOP)  # Otherwise the daemon would kill the tree.
        first.kill(first.process.pid)
        first.process.wait(PATIENCE_S)  # The supervisor's exit releases the lock.
        with SupervisorProcess(tmp_path) as second:
            second.configure_and_wait()
            assert not first.scheduler_pids()


@pytest.mark.parametrize("is_old", [False, True])
def test_no_other_user_can_take_the_lock(tmp_path: Path, is_old: bool) -> None:
    if is_old:
        (tmp_path / "lock").touch(0o644)
    os.close(lock_state_dir(str(tmp_path)))
    assert (tmp_path / "lock").stat().st_mode & 0o777 == 0o600


@pytest.mark.full
def test_a_second_had_on_the_same_state_directory_names_the_first_and_exits(tmp_path: Path) -> None:
    with SupervisorProcess(tmp_path) as first:
        first.configure_and_start()
        with SupervisorProcess(tmp_path) as second:
            second.wait_for("born")
            second.configure()
            error = second.wait_for("error")
            assert f"pid {first.process.pid}" in error["text"]
            assert str(tmp_path) in error["text"]
            assert second.process.wait(PATIENCE_S) == 78
        assert first.scheduler_pids()


@pytest.mark.full
def test_a_damaged_record_stops_the_start_with_the_remedy(tmp_path: Path) -> None:
    """The record cannot be ignored, because an old scheduler may still run."""
    for content in ("", "{", "[]", '{"boot_id": "x"}', '{"boot_id": 7}'):
        (tmp_path / FILE).write_text(content)
        with pytest.raises(ConfigurationError, match="then remove the file"):
            recorded_leftover(str(tmp_path), SimpleReaper())
    with SupervisorProcess(tmp_path) as had:
        had.wait_for("born")
        had.configure()
        assert "then remove the file" in had.wait_for("error")["text"]
        assert had.process.wait(PATIENCE_S) == 78


@pytest.mark.full
def test_a_state_directory_that_cannot_be_created_stops_the_start(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with SupervisorProcess(tmp_path / "file" / "state") as had:
        had.wait_for("born")
        had.configure()
        assert "HAD_STATE_DIR" in had.wait_for("error")["text"]
        assert had.process.wait(PATIENCE_S) == 78


@pytest.mark.ci
def test_a_witness_is_ready_without_an_init_and_starts_nothing(had: SupervisorProcess) -> None:
    ready = had.configure_and_wait(witness=True)
    assert (ready["fence"], ready["init"]) == ("none", 0)
    had.order("start", term=1, for_ms=30_000)
    assert "no child process" in had.wait_for("ControlleeChanged", state="stopped")["because"]
