"""Ends the alarm of a saved copy once a restore on any head node has answered that alarm.

A restore answers the alarm if it brings back that copy, or a version that the scheduler made from
that copy (store/restorations.py). The saved copy itself stays.

The daemons remember a restore only in memory. So a head node that was off keeps its alarm if all
other daemons have been stopped together since.
"""

import asyncio
from collections.abc import Callable

from hadelect.core.replication.versions import Version
from hadelect.net.fields import MAX_TEXT
from hadelect.replication.files.disk import StoreError, store_errors
from hadelect.replication.network.copy_exchange import CopyExchange
from hadelect.replication.network.peers import KnownRestores
from hadelect.replication.network.transfer import TransferDeps
from hadelect.replication.store.restorations import Position, Restoration, position_of
from hadelect.replication.store.saved_copies import SavedCopy
from hadelect.system.text import printable


class AnsweredAlarms:
    def __init__(
        self,
        restores: KnownRestores,
        exchange: CopyExchange,
        deps: TransferDeps,
        changed: Callable[[str], None],
    ) -> None:
        """`changed` gets a sentence for the history whenever an alarm has ended."""
        self._restores = restores
        self._exchange = exchange
        self._store, self._worker = deps.store, deps.worker
        self._changed = changed
        self._one_at_a_time = asyncio.Lock()

    async def before_restore(self, source: Version | str) -> tuple[str, Position]:
        """Return the digest and the position of what is about to be restored. Raises StoreError."""

        def look() -> tuple[str, Position]:
            if isinstance(source, str):
                copy = self._store.saved_copy(source)
                return copy.digest, copy.position
            kept = (one for one in self._store.versions() if one.lineage.version == source)
            positions = (position_of(one.lineage, one.entries) for one in kept)
            return source.digest, next(positions, Position())

        return await self._worker.do(look)

    async def after_restore(self, name: str, digest: str, position: Position) -> None:
        """Tell the peers that `name` is the state again, and end the alarms here."""
        held = self._store.held
        if held is None or not name.isprintable() or not 0 < len(name) <= MAX_TEXT:
            return
        is_edited = digest != held.version.digest
        self._restores.add([Restoration(held.version, name, Position() if is_edited else position)])
        await self._end_answered(chosen=name if is_edited and digest else "")

    async def run(self) -> None:
        """Follow the restores that the peers report, until this task is cancelled."""
        while True:
            await self._restores.changed.wait()
            self._restores.changed.clear()
            await self._end_answered()

    async def _end_answered(self, chosen: str = "") -> None:
        """End the answered alarms, and the alarm of the saved copy that an operator has chosen."""
        async with self._one_at_a_time:
            try:
                with store_errors("the saved copies"):
                    for copy in await self._worker.do(self._store.saved_copies):
                        if not copy.is_reported:
                            continue
                        if copy.name == chosen or await self._is_answered(copy):
                            await self._end(copy)
            except StoreError as error:
                self._changed(
                    f"the alarms of the saved copies could not be updated after a restore: {error}"
                )

    async def _is_answered(self, copy: SavedCopy) -> bool:
        known = self._restores.newest
        if any(copy.position.is_part_of(one.position) for one in known):
            return True
        digests = {one.result.digest for one in known if one.name == copy.name}
        if not digests:
            return False
        return (copy.digest or (await self._exchange.read_through(copy)).digest) in digests

    async def _end(self, copy: SavedCopy) -> None:
        because = f"a restore has ended its {'alarm' if copy.alarms else 'note'}"
        if await self._worker.do(lambda: self._store.copies.end_alarm(copy, because)):
            self._changed(f"the saved copy {printable(copy.name)} stays, but {because}")
