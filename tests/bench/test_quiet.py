"""The lock with which a story keeps others away from its measurement."""

import fcntl
from pathlib import Path

import pytest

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
