"""Journals are files to which the scheduler only appends. A snapshot reads only their end.

The scheduler's module declares them by name. A declaration is no proof, so the middle of a journal
is skipped only while all of this holds:

1. This process has read the whole file before, and the catalog has what was read last. Nothing is
   stored on disk, so after a restart or a power cut the whole file is read.
2. It is still the same file. An inotify watch tells, because inode numbers are used again.
3. No process has closed the file after opening it for writing, as `cp`, `dd` and editors do.
4. The file has grown, or it has not changed at all.
5. Its first block and its last two blocks are what they were. snapshot.py checks this.

That leaves one case: a process overwrites the middle, appends, and keeps the file open. The next
reading of the whole file finds that. The file is then named in a warning, and is always read whole.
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
    """What this process knows about one file."""

    watch: int
    digest: bytes = b""  # `digest` is that of the entry that was made when the file was read last.
    ctime_ns: int = 0  # `ctime_ns` is the file's change time at that reading.
    is_held: bool = False  # `is_held` means that the held version's entry was read from this file.
    is_suspect: bool = False  # `is_suspect` means that the next reading must be a whole one.
    is_rewritten: bool = False  # `is_rewritten` means that somebody has changed it in place.

    def has_only_grown(self, row: Row, now: os.stat_result) -> bool:
        """Return whether nothing says that the file has changed within the length of `row`."""
        if self.is_suspect or self.is_rewritten or row.digest != self.digest:
            return False
        is_untouched = now.st_size == row.size and now.st_ctime_ns == self.ctime_ns
        return is_untouched or now.st_size > row.size

    def begin_whole_reading(self) -> None:
        """If the reading fails, the next one is a whole one, too."""
        self.digest, self.is_suspect = b"", False


class Journals:
    """Any thread may call is_declared(). The other methods are for the store's thread."""

    def __init__(self, roots: Sequence[Root], names: Collection[str]) -> None:
        self.names = frozenset(map(os.fsencode, names))
        self._root_names = [root.live.top.name for root in roots]
        self._known: dict[EntryPath, Journal] = {}
        self._inotify = -1

    def is_declared(self, entry: EntryPath) -> bool:
        root, path = entry
        return (path.rpartition(b"/")[2] or self._root_names[root]) in self.names

    def forget(self) -> None:
        """Forget all files, and release their watches."""
        if self._inotify >= 0:
            os.close(self._inotify)
        self._known, self._inotify = {}, -1

    def find(self, entry: EntryPath, fd: int) -> Journal | None:
        """Return what is known about this open file, and watch it from now on.

        Return None if the file is no journal, or if it cannot be watched.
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
        """The next reading of this file is a whole one."""
        with contextlib.suppress(KeyError):
            self._known[entry].is_suspect = True

    def suspect_all(self) -> list[EntryPath]:
        """The next reading of each journal is a whole one. Return their paths."""
        for journal in self._known.values():
            journal.is_suspect = True
        return list(self._known)

    def rewritten(self) -> list[EntryPath]:
        return sorted(entry for entry, journal in self._known.items() if journal.is_rewritten)
