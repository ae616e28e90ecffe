"""Makes sure that the replication daemon and its stand-in do not run at the same time.

The stand-in is a temporary replication daemon that HAD starts to copy the scheduler's last writes
(had/stand_in.py). Both need the same port, socket and store. Whichever came second would find
them in use, and the real daemon would then exit with code 78 and stay down. So both first take one
lock:

1. The real daemon has the lock only while it starts. If a stand-in runs, the daemon waits for it.
2. The stand-in has the lock until it exits. It waits some seconds for a daemon that is stopping.

A second real daemon does not wait for a running one, which has released the lock. The second daemon
finds the port in use, and is refused.
"""

import contextlib
import fcntl
import os
from collections.abc import Callable
from pathlib import Path

from hadelect.state_dir.replication_progress import TURN
from hadelect.supervisor.linux import die_with_parent
from hadelect.system.waiting import wait_until

LOOK_SECONDS = 0.05


class Turn:
    """The lock. If its file cannot be created, no lock is taken and no error is raised."""

    def __init__(self, state_dir: Path, waits: Callable[[], None]) -> None:
        """Take the lock. If another process has it, call `waits`, and block until it is free."""
        self._fd: int | None = None
        with contextlib.suppress(OSError):
            self._fd = os.open(state_dir / TURN, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            if not _try_lock(self._fd):
                waits()
                fcntl.flock(self._fd, fcntl.LOCK_EX)

    def show_progress(self) -> None:
        if self._fd is not None:
            with contextlib.suppress(OSError):
                os.utime(self._fd)

    def give_back(self) -> None:
        if self._fd is not None:
            os.close(self._fd)
            self._fd = None


def tie_to(had_pid: str) -> bool:
    """Make the kernel kill us when our parent HAD exits. Return False if it has already exited."""
    die_with_parent()
    return str(os.getppid()) == had_pid


def is_released(store_lock: Path, within_seconds: float) -> bool:
    """Wait until no replication daemon has the store open. Return False if the time runs out."""
    with contextlib.suppress(OSError), store_lock.open("rb") as file:
        return wait_until(lambda: _try_lock(file.fileno()), within_seconds, LOOK_SECONDS)
    return True


def _try_lock(fd: int) -> bool:
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
