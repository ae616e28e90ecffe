"""Lets the second copy catch up with the live files between two pieces of work."""

import asyncio
import contextlib
import time
from collections.abc import Callable
from functools import partial

from hadelect.replication.files.disk import StoreError, Worker, store_errors
from hadelect.replication.store.version_store import Store

# The second copy is updated in short pieces, so that other work waits for at most one piece.

SURVEY_SECONDS = 300.0  # The time between two scans of the whole second copy.
IDLE_SECONDS = 0.5  # After this long without work, a long scan is unlikely to delay other work.


class CatchUpTask:
    def __init__(self, store: Store, worker: Worker, warn: Callable[[str], None]) -> None:
        self._store = store
        self._worker = worker
        self._warn = warn
        self._wanted = asyncio.Event()

    def wake(self) -> None:
        """Call this after any work on the files."""
        self._wanted.set()

    async def run(self, *, scans_all: bool) -> None:
        """Keep the second copy up to date with the live files, until this task is cancelled.

        With `scans_all`, also search all of the second copy for changes every SURVEY_SECONDS. This
        search is not needed if the periodic comparison of all files runs in the background, because
        that comparison covers the second copy.
        """
        survey_at = time.monotonic() + SURVEY_SECONDS
        while True:
            self._wanted.clear()
            await self._try(self._store.catch_up)
            is_due = time.monotonic() >= survey_at
            if is_due or not await self._is_woken(IDLE_SECONDS):
                await self._try(partial(self._store.scan_ahead, again=is_due and scans_all))
                survey_at = time.monotonic() + SURVEY_SECONDS if is_due else survey_at
                await self._is_woken(survey_at - time.monotonic())

    async def _is_woken(self, seconds: float) -> bool:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._wanted.wait()
        return self._wanted.is_set()

    async def _try(self, piece: Callable[[], bool | None]) -> None:
        """Repeat `piece` in the store's thread while it returns True. Log a failure."""
        try:
            with store_errors("the second copy of STATE_FILE"):
                while await self._worker.do(piece):
                    pass
        except StoreError as error:
            self._warn(f"the newest version could not be written to the second copy: {error}")
