"""Journals are files to which the scheduler only appends. A snapshot reads only their end.

The scheduler's module declares the journals by name. A declaration is no proof, so the middle of a
journal is skipped only while all of this is true:

1. This process has read the whole file before, and the catalog has what was read last. Nothing
   about journals is stored on disk, so after a restart or a power cut the whole file is read.
2. It is still the same file. The number of its inotify watch shows that. The inode number would
   not, because a new file may get the inode number of a deleted one.
3. No process has closed the file after opening it for writing, as `cp`, `dd` and editors do.
4. The file has grown, or it has not changed at all.
5. Its first block and its last two blocks are unchanged. store/snapshot.py checks this.

One change remains unseen at first: a process overwrites the middle, appends, and leaves the file
open. The next reading of the whole file finds that change. The file is then named in a warning, and
is read whole until it is replaced. If the leader dies before that reading, the next leader starts
without the change, and nobody warns.
"""

import contextlib
import os
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from hadelect.replication.files.catalog import Row
from hadelect.replication.files.file_tree import EntryPath, Root
from hadelect.replication.watching import inotify


@dataclass(slots=True)
class Journal:
    """What decides whether the next snapshot may read only the end of one journal."""

    watch: int
    digest: bytes = b""  # The digest of the entry that was made when the file was read last.
    ctime_ns: int = 0  # The file's change time at that reading.
    is_held: bool = False  # The held version's entry was read from this file.
    is_suspect: bool = False  # The whole file must be read next time.
    is_rewritten: bool = False  # Somebody has changed the file in place.

    def has_only_grown(self, row: Row, now: os.stat_result) -> bool:
        """Return whether this journal seems to be unchanged, except for appended bytes.

        `row` is the catalog's record from the last reading of the file. The content is not read.
        """
        if self.is_suspect or self.is_rewritten or row.digest != self.digest:
            return False
        is_untouched = now.st_size == row.size and now.st_ctime_ns == self.ctime_ns
        return is_untouched or now.st_size > row.size

    def begin_whole_reading(self) -> None:
        """Forget the last reading of this file, because the whole file is about to be read again.

        If that reading fails, the next snapshot therefore reads the whole file too.
        """
        self.digest, self.is_suspect = b"", False


class Journals:
    """Any thread may call is_declared(). Only the store's thread may call the other methods."""

    def __init__(self, roots: Sequence[Root], names: Collection[str]) -> None:
        self.names = frozenset(map(os.fsencode, names))
        self._root_names = [root.live.top.name for root in roots]
        self._known: dict[EntryPath, Journal] = {}
        self._inotify = -1

    def is_declared(self, entry: EntryPath) -> bool:
        root, path = entry
        return (path.rpartition(b"/")[2] or self._root_names[root]) in self.names

    def forget(self) -> None:
        if self._inotify >= 0:
            os.close(self._inotify)
        self._known, self._inotify = {}, -1

    def find(self, entry: EntryPath, fd: int) -> Journal | None:
        """Return what is known about this open journal, and watch it from now on.

        Return None if the file is not declared as a journal, or if it cannot be watched.
        """
        if not self.is_declared(entry):
            return None
        try:
            if self._inotify < 0:
                self._inotify = inotify.create()
            watch = inotify.watch_writers(self._inotify, fd)
            self._read_events()
        except OSError:
            self.suspect_all()
            return None
        old = self._known.get(entry)
        if old is None or old.watch != watch:
            self._known[entry] = Journal(watch)
            if old is not None and all(one.watch != old.watch for one in self._known.values()):
                inotify.unwatch(self._inotify, old.watch)
        return self._known[entry]

    def _read_events(self) -> None:
        for watch, mask, _ in inotify.events(self._inotify):
            for entry, journal in list(self._known.items()):
                if journal.watch == watch or mask & inotify.OVERFLOW:
                    journal.is_suspect = True
                if journal.watch == watch and mask & inotify.IGNORED:  # The file is deleted.
                    del self._known[entry]

    def suspect(self, entry: EntryPath) -> None:
        """Make the next snapshot read this journal whole."""
        with contextlib.suppress(KeyError):
            self._known[entry].is_suspect = True

    def suspect_all(self) -> list[EntryPath]:
        """Make the next snapshot read each journal whole, and return their paths."""
        for journal in self._known.values():
            journal.is_suspect = True
        return list(self._known)

    def rewritten(self) -> list[EntryPath]:
        return sorted(entry for entry, journal in self._known.items() if journal.is_rewritten)
