"""What an earlier life left behind: found by the record, killed, and never mistaken for another."""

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

from hadelect.supervisor import double_slot_file, linux
from hadelect.supervisor.child_process import SimpleReaper
from hadelect.supervisor.linux import boot_id, start_time
from hadelect.supervisor.previous_run import FILE, lock_state_dir, read, recorded_leftover
from hadelect.supervisor.spec import ConfigurationError
from tests.supervisor.harness import PATIENCE_S, SupervisorProcess, is_alive
from tests.waiting import wait_until


@pytest.fixture
def bystander() -> Iterator[int]:
    """A process that is none of ours."""
    with subprocess.Popen(["/bin/sleep", "60"]) as process:
        wait_until(lambda: start_time(process.pid))
        yield process.pid
        process.kill()


@pytest.fixture
def thread() -> Iterator[int]:
    """A thread of this process, as the kernel numbers it."""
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
def test_recorded_before_it_may_start(had: SupervisorProcess) -> None:
    """The init is on record as soon as it is ready to start something."""
    ready = had.configure_and_wait()
    written = read(str(had.state_dir / FILE))
    assert written["pid"] == ready["init"]
    assert written["start_time"] == start_time(ready["init"])
    assert written["boot_id"] == boot_id()


@pytest.mark.ci
def test_killed(tmp_path: Path, bystander: int) -> None:
    """What the record names is killed before this life is ready."""
    record(tmp_path, pid=bystander, start_time=start_time(bystander))
    with SupervisorProcess(tmp_path) as had:
        had.configure_and_wait()
        assert not is_alive(bystander)


@pytest.mark.ci
def test_torn(tmp_path: Path, bystander: int) -> None:
    """The newest record is torn: its init may have started nothing; the one before it counts."""
    record(tmp_path, pid=bystander, start_time=start_time(bystander))
    with (tmp_path / FILE).open("r+b") as file:
        double_slot_file.put(file.fileno(), double_slot_file.Slot(1, b"{}"))
        os.pwrite(file.fileno(), b"torn", double_slot_file.SLOT_BYTES + 10)
    with SupervisorProcess(tmp_path) as had:
        had.configure_and_wait()
        assert not is_alive(bystander)


@pytest.mark.ci
def test_of_the_first_release(tmp_path: Path, bystander: int) -> None:
    """One line of JSON, as the record was before it had slots, is understood."""
    whole = {"boot_id": boot_id(), "pid": bystander, "start_time": start_time(bystander)}
    line = json.dumps({**whole, "fence": "namespace", "cgroup": ""})
    (tmp_path / FILE).write_text(f"{line}\n")
    with SupervisorProcess(tmp_path) as had:
        had.configure_and_wait()
        assert not is_alive(bystander)


@pytest.mark.ci
def test_removed(had: SupervisorProcess) -> None:
    """A record that was removed is made again for the next init."""
    had.configure_and_start(term=1)
    (had.state_dir / FILE).unlink()
    had.order("stop", term=1, because="asked", kill=True)
    had.wait_for("ControlleeChanged", state="stopped")
    wait_until((had.state_dir / FILE).exists)


@pytest.mark.ci
def test_cannot_be_made(had: SupervisorProcess) -> None:
    """An init that cannot be recorded starts nothing, and the daemon hears why; once it can be,
    the daemon hears that, too.
    """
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
def test_frozen_one_killed(tmp_path: Path, bystander: int) -> None:
    """Though it is frozen."""
    os.kill(bystander, signal.SIGSTOP)
    record(tmp_path, pid=bystander, start_time=start_time(bystander))
    with SupervisorProcess(tmp_path) as had:
        had.configure_and_wait()
        assert not is_alive(bystander)


@pytest.mark.parametrize("wrong", [{"start_time": 1}, {"boot_id": "another"}, {"start_time": 0}])
def test_pid_in_use_again(tmp_path: Path, bystander: int, wrong: dict[str, object]) -> None:
    """A process that only has the recorded pid, or had it in another boot, is not touched."""
    named = {"pid": bystander, "start_time": start_time(bystander)}
    record(tmp_path, **named)
    assert recorded_leftover(str(tmp_path), SimpleReaper())
    record(tmp_path, **(named | wrong))
    assert recorded_leftover(str(tmp_path), SimpleReaper()) is None


@pytest.mark.ci
def test_pid_is_a_threads_now(tmp_path: Path, thread: int) -> None:
    """The recorded number belongs to a thread of another process: what had it has ended."""
    record(tmp_path, pid=thread, start_time=start_time(thread))
    with SupervisorProcess(tmp_path) as had:
        had.configure_and_wait()


@pytest.mark.parametrize("number", [errno.ENOENT, errno.EINVAL, errno.ESRCH])
def test_a_number_that_no_process_has(monkeypatch: pytest.MonkeyPatch, number: int) -> None:
    """Kernels differ in how they say that a number is a thread's."""
    monkeypatch.setattr(linux, "pidfd_open", Mock(side_effect=OSError(number, "no process")))
    assert linux.pidfd_of(7) is None


def test_a_child_whose_number_is_a_threads(monkeypatch: pytest.MonkeyPatch, thread: int) -> None:
    """The kernel's list of children was read, the child ended, and a thread got its number."""
    monkeypatch.setattr(linux, "_listed_children", lambda _: [thread])
    assert thread not in linux.children_of(os.getpid())[os.getpid()]


@pytest.mark.ci
def test_real_one(tmp_path: Path) -> None:
    """A second life on the same state directory begins when nothing of the first is left."""
    with SupervisorProcess(tmp_path) as first:
        first.configure_and_start("forks")
        first.kill(first.daemon, signal.SIGSTOP)  # It would kill the tree by itself.
        first.kill(first.process.pid)
        first.process.wait(PATIENCE_S)  # With it ends its lock.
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
def test_locked(tmp_path: Path) -> None:
    """A second HAD on the same state directory says who holds it, and ends with 78."""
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
def test_record_that_is_none(tmp_path: Path) -> None:
    """A record that cannot be understood is not ignored: something may run. The remedy is named."""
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
def test_state_dir_that_cannot_be(tmp_path: Path) -> None:
    """A state directory that cannot be made is the operator's to put right."""
    (tmp_path / "file").write_text("")
    with SupervisorProcess(tmp_path / "file" / "state") as had:
        had.wait_for("born")
        had.configure()
        assert "HAD_STATE_DIR" in had.wait_for("error")["text"]
        assert had.process.wait(PATIENCE_S) == 78


@pytest.mark.ci
def test_witness(had: SupervisorProcess) -> None:
    """A witness runs nothing: it is ready without an init."""
    ready = had.configure_and_wait(witness=True)
    assert (ready["fence"], ready["init"]) == ("none", 0)
    had.order("start", term=1, for_ms=30_000)
    assert "no child process" in had.wait_for("ControlleeChanged", state="stopped")["because"]
