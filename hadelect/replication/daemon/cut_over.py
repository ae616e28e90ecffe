"""The daemon's part in `hadelect activate`, which adopts the old scheduler's files in two steps.

The early step reads all files and builds the second copy, while the old scheduler still serves its
users. After its stop, the last step adds its last writes, as in a planned move.

1. From the daemon's start until the last step has succeeded, no other work on the files begins, and
   the store keeps state.lock locked for the old scheduler. So nothing replaces its files.
2. The order stays on disk until then. So a restarted daemon obeys the first rule, too.
3. The early step only saves time. Without it, the last step reads all files.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from pathlib import Path

from hadelect.core.replication.events import WorkFailure
from hadelect.pb import replication_pb2 as pb
from hadelect.replication.daemon.file_work import FileWork
from hadelect.replication.files.disk import Worker
from hadelect.replication.store.version_store import Store
from hadelect.state_dir import activation

NOT_ORDERED = "the replication daemon was not started for a cut-over"


class CutOver:
    def __init__(
        self,
        store: Store,
        worker: Worker,
        files: FileWork,
        state_dir: Path,
        adopt: Callable[[str], Awaitable[pb.OrderReply]],
    ) -> None:
        """`adopt` gives the policy the order to adopt the live files, for this reason."""
        self._store, self._worker, self._files = store, worker, files
        self._state_dir, self._adopt = state_dir, adopt
        self.is_unfinished = store.is_locked_for_old_scheduler
        self._early: asyncio.Task[pb.OrderReply] | None = None
        self._last: asyncio.Task[pb.OrderReply] | None = None
        self._has_started = asyncio.Event()

    def start(self) -> None:
        """Call this when the daemon has just begun to handle events, before any await."""
        if self.is_unfinished:
            self._files.allow_only_adoption()
            self._early = asyncio.create_task(self._early_step())
        self._has_started.set()

    async def early_result(self) -> pb.OrderReply:
        """Wait for the early step. If the reply is ok, its text is a warning or empty."""
        await self._has_started.wait()  # The socket opens before the daemon has started.
        if self._early is None:
            return pb.OrderReply(ok=False, text=NOT_ORDERED)
        return await asyncio.shield(self._early)

    async def finish(self) -> pb.OrderReply:
        """Do the last step. The old scheduler must have ended."""
        early = await self.early_result()
        if not early.ok:
            return early
        self._last = self._last or asyncio.create_task(self._last_step())
        return await asyncio.shield(self._last)

    async def _early_step(self) -> pb.OrderReply:
        reply = await self._adopt("a first copy for the cut-over")
        if not reply.ok:
            # Only this failure ends with the old scheduler. Any other would follow its stop, too.
            reply.ok = self._files.last_failure is WorkFailure.UNSTABLE
            return reply
        with contextlib.suppress(OSError):  # The last step repeats the search, and reports errors.
            await self._worker.do(self._store.scan_ahead)
        return pb.OrderReply(ok=True)

    async def _last_step(self) -> pb.OrderReply:
        await self._worker.do(self._store.unlock_for_old_scheduler)
        reply = await self._adopt("cut-over")
        if reply.ok:
            activation.cancel_adoption(self._state_dir)
            self.is_unfinished = False
            self._files.resume()
        return reply
