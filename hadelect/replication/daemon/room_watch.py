"""Checks the free room on the disks regularly, even while the state does not change.

Any program may fill a disk at any time, and an administrator may delete the store's directory to
make room.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from hadelect.core.fault_names import FaultName
from hadelect.core.replication.events import Event, Warned
from hadelect.replication.files.disk import ReplacedError, StoreError, Worker
from hadelect.replication.store.room import RoomReport
from hadelect.replication.store.version_store import Store

CHECK_SECONDS = 3.0


@dataclass(eq=False)
class RoomWatch:
    store: Store
    worker: Worker
    submit: Callable[[Event], None]
    warn: Callable[[str], None]
    changed: Callable[[], None]  # Called after a deletion, and when the warnings have changed.
    restart: Callable[[], None]
    _warnings: tuple[str, ...] = ()
    # The log mentions dropped versions only once for each shortage of room.
    _has_told_of_versions: bool = False

    async def run(self) -> None:
        """Check the free room, free some if it is short, and report warnings.

        Return only if the daemon must restart, because somebody has deleted a part of the store.
        """
        while True:
            await asyncio.sleep(CHECK_SECONDS)
            try:
                self._tell(await self.worker.do(self.store.check_room))
            except ReplacedError as error:
                self.warn(str(error))
                self.restart()
                return
            except StoreError:  # The next piece of work reports a disk that fails.
                continue

    def _tell(self, report: RoomReport) -> None:
        has_news = report.warnings != self._warnings
        if has_news:
            self.submit(Warned.about(FaultName.ROOM_SHORT, report.warnings))
            for text in report.warnings[len(self._warnings) :]:
                self.warn(text)
            self._warnings = report.warnings
        if report.dropped_versions and not self._has_told_of_versions:
            self.warn("old versions of the state are deleted, because the disk is nearly full")
        is_told = self._has_told_of_versions and bool(report.warnings)
        self._has_told_of_versions = is_told or bool(report.dropped_versions)
        for name in report.deleted_copies:
            self.warn(
                f"the saved copy {name} is deleted, because the disk is nearly full;"
                " it had no alarm"
            )
        if has_news or report.dropped_versions or report.deleted_copies:
            self.changed()
