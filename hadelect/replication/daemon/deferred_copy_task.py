"""Writes the deferred saved copies between other pieces of work."""

import asyncio
from collections.abc import Callable

from hadelect.replication.files.disk import StoreError, Worker
from hadelect.replication.store.saved_copies import SavedCopy
from hadelect.replication.store.version_store import Store

PAUSE_SECONDS = 0.02
RETRY_SECONDS = 60.0


class DeferredCopyTask:
    def __init__(
        self,
        store: Store,
        worker: Worker,
        warn: Callable[[str], None],
        saved: Callable[[SavedCopy], None],
    ) -> None:
        self._store, self._worker, self._warn, self._saved = store, worker, warn, saved
        self._wanted = asyncio.Event()

    def wake(self) -> None:
        """Call this after any work on the files."""
        self._wanted.set()

    async def run(self) -> None:
        while True:
            self._wanted.clear()
            if self._store.has_deferred_copies:
                await asyncio.sleep(await self._write_piece())
            else:
                await self._wanted.wait()

    async def _write_piece(self) -> float:
        """Return how many seconds to wait before the next piece."""
        try:
            if copy := await self._worker.do(self._store.write_deferred_copy):
                self._saved(copy)
        except StoreError as error:
            self._warn(f"a saved copy is not complete yet, and is tried again: {error}")
            return RETRY_SECONDS
        return PAUSE_SECONDS
