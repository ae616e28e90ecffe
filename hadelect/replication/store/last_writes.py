"""What the snapshot after a scheduler's end must read. No scheduler runs while it does.

To read 10,000 jobs takes seconds. But a process that ends closes its files, and inotify reports
each one that was open for writing, also if it was mapped. That leaves:

    events were lost        read all files
    a hard link elsewhere   read the files that have several names
    a journal               read all of it, because the snapshots have skipped its middle
    any other change        compare all entries by stat()

The comparison also finds the links. It is made just before the scheduler is stopped.
"""

import math
import time

from hadelect.replication.files.file_tree import EntryPath
from hadelect.replication.store.store_parts import StoreParts
from hadelect.replication.watching.watches import is_small

VALID_SECONDS = 60.0  # An older comparison is repeated.


class LastWrites:
    """Its methods raise OSError."""

    def __init__(self, parts: StoreParts) -> None:
        self._parts = parts
        self._gaps = 0  # Watches.gaps when the content of all files was known last.
        self._compared_at = -math.inf
        self._linked: set[EntryPath] = set()

    def gaps(self) -> int:
        """Ask before all files are read or replaced, and pass it to all_known() afterwards."""
        self._parts.watches.read()
        return self._parts.watches.gaps

    def mark_content_known(self, gaps: int) -> None:
        self._gaps = max(self._gaps, gaps)

    def compare(self) -> None:
        """The next snapshot reads the entries that differ from the held version."""
        if self._must_read_all():
            return
        parts, began, linked = self._parts, time.monotonic(), set[EntryPath]()
        with parts.catalog.reading():
            for index, scan in enumerate(parts.scans()):
                parts.watches.unseen.add([(index, found.path) for found in scan.everything()])
                linked.update((index, path) for path in scan.linked)
        self._compared_at, self._linked = began, linked

    def note_suspects(self) -> bool:
        """The next snapshot reads all files that may have changed. False: they are not known."""
        if time.monotonic() - self._compared_at > VALID_SECONDS:
            self.compare()
        watches = self._parts.watches
        watches.unseen.add([*self._linked, *watches.journals.suspect_all()])
        self._compared_at = -math.inf
        return not self._must_read_all()

    def _must_read_all(self) -> bool:
        held = self._parts.catalog.version(self._parts.catalog.live_number)
        return held is None or is_small(held.entries) or self.gaps() != self._gaps
