"""Compares all files with the catalog in short steps, between other work.

That finds the changes which inotify has missed, and damage on the disk. The comparison changes no
file. It only reports what differs, and the next snapshot or update of the second copy reads these
files. So a needless report costs time, but does no harm.

The live files and the second copy may be exchanged between two steps. Each file is compared with
the version that its side has at that moment.
"""

import os
import stat
import time
from collections.abc import Iterator

from hadelect.core.frozen import frozen_struct
from hadelect.replication.files import disk
from hadelect.replication.files.blocks import next_data
from hadelect.replication.files.catalog import NOTHING, Row
from hadelect.replication.files.file_tree import EntryPath, Tree, joined, signature
from hadelect.replication.files.manifest import (
    BLOCK,
    RUN,
    ZERO_DIGEST,
    BlockRef,
    EntryKind,
    blocks_of,
    length_of,
)
from hadelect.replication.store.store_parts import StoreParts


@frozen_struct
class Compared:
    """The result of one step of the comparison."""

    is_done: bool  # All files have been compared.
    has_found: bool = False  # This step has found a live entry that may differ from its version.


class BackgroundComparison:
    """One comparison. Call advance() repeatedly, but not while the second copy is being updated."""

    def __init__(self, parts: StoreParts, *, is_written: bool) -> None:
        """Prepare to compare all live files and the whole second copy with the catalog, by stat().

        `is_written` means that the scheduler runs on this head node. Then the content of the live
        files is compared too. If the scheduler has append-only files, the content of all files is
        always compared.
        """
        self._parts = parts
        self._journals = parts.watches.journals
        self.is_written = is_written
        self._live = parts.catalog.live
        self._numbers = [NOTHING, NOTHING]  # The versions of the two sides.
        self._has_found = False
        roots = range(len(parts.roots))
        sides = self._live, 1 - self._live
        self._steps = (None for side in sides for root in roots for _ in self._walk(side, root))

    def advance(self, seconds: float) -> Compared:
        catalog, until = self._parts.catalog, time.monotonic() + seconds
        self._parts.reader.forget()
        with catalog.reading():
            self._live, self._has_found = catalog.live, False
            self._numbers = [catalog.version_of(0), catalog.version_of(1)]
            is_done = not any(time.monotonic() >= until for _ in self._steps)
        self._parts.reader.forget()
        return Compared(is_done, self._has_found)

    # --- Entries. During each yield, the sides may be exchanged, or get other versions. ---

    def _tree(self, side: int, root: int) -> Tree:
        both = self._parts.roots[root]
        return both.live if side == self._live else both.second_copy

    def _row(self, side: int, entry: EntryPath) -> Row | None:
        return self._parts.reader.rows.at(self._numbers[side], *entry)

    def _walk(self, side: int, root: int) -> Iterator[None]:
        waiting = [b""]
        while waiting and self._numbers[side] != NOTHING:
            entry = root, waiting.pop()
            try:
                yield from self._compare(side, entry, waiting)
            except OSError:  # The work that reads this entry reports the error.
                self._report(side, entry)
            yield

    def _compare(self, side: int, entry: EntryPath, waiting: list[bytes]) -> Iterator[None]:
        row, found = self._row(side, entry), self._tree(side, entry[0]).stat(entry[1])
        if row is None or found is None:
            if row is not None or found is not None:
                self._report(side, entry)
            return
        is_same = row.sign(side) == signature(found)
        if not is_same:
            self._report(side, entry)
        if row.kind == EntryKind.DIRECTORY and stat.S_ISDIR(found.st_mode):
            yield from self._list(side, entry, waiting)
        elif stat.S_ISREG(found.st_mode) and self._must_read(side, entry, is_same=is_same):
            yield from self._read(side, row)

    def _list(self, side: int, entry: EntryPath, waiting: list[bytes]) -> Iterator[None]:
        """Append the directory's children, on disk or in the catalog, to `waiting`."""
        root, path = entry
        on_disk = [joined(path, name) for name in self._tree(side, root).names(path)]
        waiting += on_disk
        listed = set(on_disk)
        for row in self._parts.reader.rows.below(self._numbers[side], root, path):
            if row.path not in listed:
                waiting.append(row.path)
            yield

    def _report(self, side: int, entry: EntryPath, *, is_rot: bool = False) -> None:
        """Report that a file differs from the catalog, so that it is read again or repaired later.

        `is_rot` means that the content differs although stat() shows no change.
        """
        # The sides may be exchanged before the report is used. RotCheck remembers the entry by its
        # side, and repairs it once that side is the second copy.
        if not self._is_used_by_scheduler(side):
            self._parts.rot_check.add(side, entry, is_rot=is_rot)
        if side == self._live:
            self._parts.watches.unseen.add([entry])
            self._has_found = True
        else:
            self._parts.watches.suspect_in_second_copy(entry)

    # --- Content ---

    def _is_used_by_scheduler(self, side: int) -> bool:
        return self.is_written and side == self._live

    def _must_read(self, side: int, entry: EntryPath, *, is_same: bool) -> bool:
        """Return whether this file's content must be compared too, and not only its stat().

        `is_same` means that its stat() matches the catalog.
        """
        # The next snapshot reads a changed file anyway, but only the end of an append-only file.
        if self._is_used_by_scheduler(side):
            return is_same or self._journals.is_declared(entry)
        # With journals, read the content here, because receiving a version in which only journals
        # grow skips the check for rot (second_copy.py).
        return is_same and bool(self._journals.names)

    def _read(self, side: int, first_row: Row) -> Iterator[None]:
        entry = first_row.root, first_row.path
        for first in range(0, blocks_of(first_row.size), RUN):
            row = self._row(side, entry) if first else first_row
            if row is None or first >= blocks_of(row.size):
                return
            if not self._is_intact(side, row, first):
                self._report_content(side, row)
                return
            yield

    def _is_intact(self, side: int, row: Row, first: int) -> bool:
        ref = BlockRef(row.root, row.path, first, min(RUN, blocks_of(row.size) - first))
        wanted = self._parts.reader.wanted(row, self._numbers[side], ref)
        assert wanted is not None
        at, length = first * BLOCK, length_of(ref, row.size)
        fd = self._tree(side, row.root).open(row.path, disk.READ)
        try:
            if wanted.digests == ZERO_DIGEST * RUN and next_data(fd, at) >= at + length:
                return True
            return wanted.matches(os.pread(fd, length, at))
        finally:
            os.close(fd)

    def _report_content(self, side: int, row: Row) -> None:
        entry, found = (row.root, row.path), self._tree(side, row.root).stat(row.path)
        self._report(side, entry, is_rot=found is not None and row.sign(side) == signature(found))
        if side == self._live:
            self._journals.suspect(entry)
