"""Tells HAD and the commands whether the replication daemon is starting, and whether it progresses.

Both are read from the file TURN in HAD_STATE_DIR, so they are known before the daemon listens:

1. The daemon has locked the file while it starts (replication/daemon/turns.py).
2. The daemon touches the file while long work makes progress (replication/daemon/progress.py).

A time limit for the daemon's work counts from the last progress. So it ends the wait for a daemon
that hangs, but not for a large state. Releases before 0.8.0 never touch the file.
"""

import asyncio
import contextlib
import fcntl
import math
import time
from collections.abc import AsyncIterator
from pathlib import Path

from hadelect.core.frozen import frozen_struct
from hadelect.system.threads import in_a_daemon_thread

TURN = "replication.turn"
# A start hangs if it makes no progress for this long. One flush of a busy disk may take a while.
HUNG_SECONDS = 60.0
LOOK_SECONDS = 2.0  # A disk that does not answer within this time shows no progress.


@frozen_struct
class Signs:
    is_locked: bool = False
    idle_seconds: float = math.inf  # Since the last progress.

    @property
    def is_starting(self) -> bool:
        return self.is_locked and self.idle_seconds < HUNG_SECONDS


def read(state_dir: Path) -> Signs:
    """Read the signs. This blocks if the disk hangs."""
    path = state_dir / TURN
    try:
        with path.open("rb") as file:
            idle_seconds = abs(time.time() - path.stat().st_mtime)  # The clock may be set back.
            try:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                return Signs(True, idle_seconds)
    except OSError:
        return Signs()
    return Signs(False, idle_seconds)


class DaemonProgress:
    """Reads the signs for HAD, whose event loop must not wait for a disk."""

    def __init__(self, state_dir: Path) -> None:
        self._state_dir = state_dir
        self._reading: asyncio.Future[Signs] | None = None

    async def signs(self) -> Signs:
        if self._reading is None or self._reading.done():
            self._reading = in_a_daemon_thread("progress", lambda: read(self._state_dir))
        reading = self._reading
        await asyncio.wait([reading], timeout=LOOK_SECONDS)
        return reading.result() if reading.done() and not reading.exception() else Signs()

    async def until_idle_for(self, seconds: float) -> None:
        """Wait for `seconds`, and then until the last progress is that long ago."""
        left = seconds
        while left > 0:
            await asyncio.sleep(left)
            left = seconds - (await self.signs()).idle_seconds

    @contextlib.asynccontextmanager
    async def timeout(self, seconds: float) -> AsyncIterator[None]:
        """Like `asyncio.timeout`, but count the `seconds` from the daemon's last progress."""

        async def expire() -> None:
            await self.until_idle_for(seconds)
            limit.reschedule(0)

        async with asyncio.timeout(None) as limit:
            expiry = asyncio.create_task(expire())
            try:
                yield
            finally:
                expiry.cancel()
