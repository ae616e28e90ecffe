"""Keeps the replication daemon and HAD's stand-in for it (runtime/stand_in.py) apart.

Both need the same port, socket and store. Whichever comes second would find them in use, and the
real daemon would then end with exit code 78 and stay down. So both take one lock first:

1. The real daemon has the lock only while it starts. If a stand-in runs, the daemon waits for it.
2. The stand-in has the lock until it ends. It waits some seconds for a daemon that is stopping.

A second real daemon is still refused, because the first one has given the lock back.
"""

import contextlib
import fcntl
import os
import time
from collections.abc import Callable
from pathlib import Path

from hadelect.supervisor.linux import die_with_parent

TURN = "replication.turn"  # In HAD_STATE_DIR.
LOOK_SECONDS = 0.05


class Turn:
    """The lock. If its file cannot be made, the checks of the start say what is wrong."""

    def __init__(self, state_dir: Path, waits: Callable[[], None]) -> None:
        """Take the lock. `waits` is called first if another process has it."""
        self._fd: int | None = None
        with contextlib.suppress(OSError):
            self._fd = os.open(state_dir / TURN, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            if not _try_lock(self._fd):
                waits()
                fcntl.flock(self._fd, fcntl.LOCK_EX)

    def give_back(self) -> None:
        if self._fd is not None:
            os.close(self._fd)
            self._fd = None


def tie_to(had_pid: str) -> bool:
    """Let the kernel kill this stand-in when its HAD ends. Return False if HAD is gone already."""
    die_with_parent()
    return str(os.getppid()) == had_pid


def is_released(store_lock: Path, within_seconds: float) -> bool:
    """Wait until no replication daemon has the store open. Return False if one still has."""
    deadline = time.monotonic() + within_seconds
    with contextlib.suppress(OSError), store_lock.open("rb") as file:
        while not _try_lock(file.fileno()):
            if time.monotonic() >= deadline:
                return False
            time.sleep(LOOK_SECONDS)
    return True


def _try_lock(fd: int) -> bool:
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
