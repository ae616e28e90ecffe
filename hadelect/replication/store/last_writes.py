"""Chooses the files that the snapshot after the scheduler's end must read.

No scheduler runs during that snapshot, so it must be quick, but it must miss no write. Reading the
files of 10,000 jobs would take seconds. So the snapshot reads only these files:

- Those that inotify has reported. When the scheduler exits, these include all files that it had
  open or mapped for writing.
- Those with several hard links, because they may have been written under another name.
- Append-only files, because earlier snapshots have read only their ends.
- Those whose stat() has changed. compare() finds them just before the scheduler is stopped.

If inotify events were lost, or if the state is small, all files are read.

If the scheduler's module names the directories of jobs, compare() does nothing. In those
directories, only the reported files are read, because nobody changes a job's files. All files
outside those directories are read.

If somebody makes a new hard link during the stop and writes through it, that write does not reach
the new leader. The old leader puts it into a saved copy.
"""

import math
import time

from hadelect.replication.files.file_tree import EntryPath, TreeScan
from hadelect.replication.store.store_parts import StoreParts
from hadelect.replication.watching.watches import is_small

VALID_SECONDS = 60.0  # An older comparison is repeated.


class LastWrites:
    """Finds files that may have changed without an inotify event. Its methods raise OSError."""

    def __init__(self, parts: StoreParts, job_directories: frozenset[bytes]) -> None:
        self._parts, self._job_directories = parts, job_directories
        # The value of Watches.gaps when the content of all files was last known.
        self._gaps = 0
        self._compared_at = -math.inf
        self._linked: set[EntryPath] = set()

    def gaps(self) -> int:
        """Return how often inotify has lost events of the live files, as in a queue overflow."""
        self._parts.watches.read()
        return self._parts.watches.gaps

    def mark_content_known(self, gaps: int) -> None:
        """Record that all live files were read or replaced, which makes up for lost events.

        `gaps` says how often inotify had lost events when that work began. Only a later loss forces
        the last snapshot of a planned move to read all files.
        """
        self._gaps = max(self._gaps, gaps)

    def compare(self) -> None:
        """Compare all live entries by stat(), and make the next snapshot read those that differ.

        Do nothing if the scheduler has directories of jobs, or if all files must be read anyway.
        """
        if self._job_directories or self._must_read_all():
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
        if self._job_directories:
            for scan in self._parts.scans():
                beside_jobs = TreeScan(scan.view, exact=True, left_out=self._job_directories)
                watches.unseen.add([(found.root, found.path) for found in beside_jobs.everything()])
        watches.unseen.add([*self._linked, *watches.journals.suspect_all()])
        self._compared_at = -math.inf
        return not self._must_read_all()

    def _must_read_all(self) -> bool:
        held = self._parts.catalog.version(self._parts.catalog.live_number)
        has_gap = not self._job_directories and self.gaps() != self._gaps
        return held is None or is_small(held.entries) or has_gap
