"""Parallel trials do not disturb each other, and advance at the same pace."""

import fcntl
import threading
from pathlib import Path

import pytest

from tests.bench.pace import Pace
from tests.bench.quiet import Quiet


def free(directory: Path, kind: int) -> bool:
    """Return whether another process could take the lock in this mode now."""
    with (directory / "room").open("a") as room:
        try:
            fcntl.flock(room, kind | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
    return True


def descriptors() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))


def test_busy_shares_the_lock_and_alone_holds_it_exclusively(tmp_path: Path) -> None:
    quiet = Quiet(tmp_path)
    with quiet.busy(), quiet.busy():
        assert free(tmp_path, fcntl.LOCK_SH)
        assert not free(tmp_path, fcntl.LOCK_EX)
    with quiet.alone():
        assert not free(tmp_path, fcntl.LOCK_SH)
    assert free(tmp_path, fcntl.LOCK_EX)


def test_an_error_releases_the_lock_and_its_descriptors(tmp_path: Path) -> None:
    before = descriptors()
    with pytest.raises(RuntimeError), Quiet(tmp_path).alone():
        raise RuntimeError
    assert free(tmp_path, fcntl.LOCK_EX)
    assert descriptors() <= before  # The garbage collector may close other descriptors.


def test_a_fast_system_waits_for_the_slowest_one(tmp_path: Path) -> None:
    pace = Pace(tmp_path)
    pace.line_up(["hare", "tortoise"])
    pace.reached("hare", 0.5)
    pace.wait("tortoise")
    hare = threading.Thread(target=pace.wait, args=("hare",))
    hare.start()
    hare.join(0.05)
    assert hare.is_alive()
    pace.reached("tortoise", 0.49)
    hare.join(10)
    assert not hare.is_alive()
