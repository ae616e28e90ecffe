"""Runs the periodic comparison of the live files with the held version in the background.

The comparison is done in short pieces, so that other work on the store waits for at most one piece.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from hadelect.replication.files.disk import StoreError, Worker
from hadelect.replication.metrics import Metrics
from hadelect.replication.store.version_store import Store

PIECE_SECONDS = 0.01  # A piece takes about this long, and so does the pause after it.


@dataclass(eq=False)
class ComparisonTask:
    store: Store
    worker: Worker
    metrics: Metrics
    found: Callable[[], None]  # Called when the live files may differ from their version.
    warn: Callable[[str], None]
    _wanted: asyncio.Event = field(default_factory=asyncio.Event)
    _is_written: bool = False

    def ask(self, *, is_written: bool) -> None:
        """Request a comparison. If one is running, another one follows it.

        `is_written` means that the scheduler runs here, so that stat() is not enough.
        """
        self._is_written = is_written
        self._wanted.set()

    async def run(self) -> None:
        now = asyncio.get_running_loop().time
        while True:
            await self._wanted.wait()
            self._wanted.clear()
            began, result = now(), "ok"
            try:
                await self._compare()
            except StoreError as error:
                self.warn(f"the periodic comparison of STATE_FILE did not succeed: {error}")
                result = "disk"
            self.metrics.worked("comparison", result, now() - began)

    async def _compare(self) -> None:
        store, worker = self.store, self.worker
        await worker.do(partial(store.begin_comparison, is_written=self._is_written))
        while True:
            piece = await worker.do(partial(store.continue_comparison, PIECE_SECONDS))
            if piece.has_found:
                self.found()
            if piece.is_done:
                return
            await asyncio.sleep(PIECE_SECONDS)
