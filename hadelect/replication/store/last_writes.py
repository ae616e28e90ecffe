"""This file finds the files that the last snapshot of a planned move must read.

No scheduler runs during that snapshot, and to read 10,000 jobs takes seconds. But a process that
exits closes its files, and inotify reports each file that was open for writing, even if it was
mapped. So only these cases need more work:

- If inotify events were lost, all files are read.
- A file with several hard links is read, because it may have been written under another name.
- An append-only file is read whole, because the snapshots have skipped its middle.
- Any other change is found by comparing all entries by stat().

That comparison also finds the hard links. It is made just before the scheduler is stopped.
"""

import math
import time

from hadelect.replication.files.file_tree import EntryPath
from hadelect.replication.store.store_parts import StoreParts
from hadelect.replication.watching.watches import is_small

VALID_SECONDS = 60.0  # An older comparison is repeated.


class LastWrites:
    """LastWrites finds the files that the snapshot after the scheduler's exit must read.

    Its methods raise OSError.
    """

    def __init__(self, parts: StoreParts) -> None:
        self._parts = parts
        # `_gaps` is the value that Watches.gaps had when the content of all files was last known.
        self._gaps = 0
        self._compared_at = -math.inf
        self._linked: set[EntryPath] = set()

    def gaps(self) -> int:
        """Return how often inotify events of the live files have been lost so far.

        Call this before all files are read or replaced. Afterwards, pass the result to
        mark_content_known().
        """
        self._parts.watches.read()
        return self._parts.watches.gaps

    def mark_content_known(self, gaps: int) -> None:
        """Record that all live files were read or replaced after `gaps` losses of inotify events.

        `gaps` is what gaps() returned before that work. Unless events are lost again, the snapshot
        after the scheduler's exit then need not read all files because of these losses.
        """
        self._gaps = max(self._gaps, gaps)

    def compare(self) -> None:
        """Compare all live entries by stat(), and make the next snapshot read those that differ.

        Do nothing if the next snapshot must read all files anyway.
        """
        if self._must_read_all():
            return
        parts, began, linked = self._parts, time.monotonic(), set[EntryPath]()
        with parts.catalog.reading():
            for index, scan in enumerate(parts.scans()):
                parts.watches.unseen.add([(index, found.path) for found in scan.everything()])
                linked.update((index, path) for path in scan.linked)
        self._compared_at, self._linked = began, linked

    def note_suspects(self) -> bool:
        """Make the next snapshot read each file that may have changed without an inotify event.

        Return False if that is not enough, so that the snapshot must read all files.
        """
        if time.monotonic() - self._compared_at > VALID_SECONDS:
            self.compare()
        watches = self._parts.watches
        watches.unseen.add([*self._linked, *watches.journals.suspect_all()])
        self._compared_at = -math.inf
        return not self._must_read_all()

    def _must_read_all(self) -> bool:
        held = self._parts.catalog.version(self._parts.catalog.live_number)
        return held is None or is_small(held.entries) or self.gaps() != self._gaps
