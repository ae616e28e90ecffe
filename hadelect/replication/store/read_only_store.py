"""A read-only view of the store, which serves other members from its own thread.

The view writes nothing. So a peer never waits for a snapshot, and a snapshot never waits for a
peer. The files may change at any instant, so only blocks that match their digests are sent
(files/blocks.py).
"""

import contextlib
import os
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import islice
from pathlib import Path

from hadelect.core.frozen import replace
from hadelect.core.replication.versions import Lineage, Version
from hadelect.replication.files import disk
from hadelect.replication.files.blocks import MAX_OPEN_FILES, Packs, Reader
from hadelect.replication.files.catalog import CHUNK, NOTHING, Catalog, Row, Rows, change_of, runs
from hadelect.replication.files.disk import GoneError, store_errors
from hadelect.replication.files.file_tree import EntryPath, Root
from hadelect.replication.files.manifest import (
    BLOCK,
    DIGEST,
    PART,
    RUN,
    BlockRef,
    EntryChange,
    EntryKind,
    blocks_of,
    length_of,
)
from hadelect.replication.files.small_files import SmallFiles


class ServedRows(Rows):
    """Caches the block digests that were read last.

    The digests of one version are needed again when the next version is compared with it. Use this
    class only for complete versions, which never change.
    """

    def __init__(self, catalog: Catalog) -> None:
        super().__init__(catalog)
        self._recent = lru_cache(maxsize=8)(super().digests_and_sums)

    def digests_and_sums(self, file: int, number: int, chunk: int) -> tuple[bytes, bytes]:
        return self._recent(file, number, chunk)


def _with_old_rows(rows: Rows, number: int, base: int) -> Iterator[tuple[Row, Row | None]]:
    """Yield each entry that is new or changed in version `number`, and its row in `base`."""
    replaced = rows.only_in(base, number)
    old = next(replaced, None)
    for row in rows.only_in(number, base):
        while old is not None and (old.root, old.path) < (row.root, row.path):
            old = next(replaced, None)
        yield row, old if old and (old.root, old.path) == (row.root, row.path) else None


def _file_changes(row: Row, blocks: Iterable[tuple[int, bytes]]) -> Iterator[EntryChange]:
    header = change_of(row)
    last: EntryChange | None = None
    for first, digests in blocks:
        if last is not None:
            yield replace(last, more=True)
        last = replace(header, first=first, blocks=digests)
    yield last or header


def _changed_blocks(
    rows: Rows, row: Row, number: int, old: Row | None, base: int
) -> Iterator[tuple[int, bytes]]:
    if old is None or old.kind != EntryKind.FILE:
        yield from rows.digests(row.file, number)
        return
    for chunk in rows.changed_chunks(old, base, row, number):
        digests = rows.chunk(row.file, number, chunk)
        for first, count in runs(digests, rows.chunk(old.file, base, chunk), PART):
            yield chunk * CHUNK + first, digests[first * DIGEST : (first + count) * DIGEST]


class ReadOnlyStore:
    def __init__(self, directory: Path, roots: Sequence[Path], small_files: SmallFiles) -> None:
        """Open a second connection to the store in `directory`, which must be open already.

        Raises StoreError and OSError.
        """
        # The number of readers of each version. The store must not drop these versions.
        self.pins: Counter[int] = Counter()
        with contextlib.ExitStack() as held:
            self._catalog = Catalog(directory / "catalog.sqlite", [str(root) for root in roots])
            held.callback(self._catalog.close)
            self._roots = [held.enter_context(contextlib.closing(Root(root))) for root in roots]
            self._packs = Packs(directory / "packs", self._catalog)
            held.pop_all()
        self._reader = Reader(self._catalog, self._roots, self._packs)
        self._reader.rows = ServedRows(self._catalog)
        self.keeps_files_open: Callable[[], bool] = lambda: False
        self._open: dict[int, dict[EntryPath, int]] = {}  # The open files of pinned versions.
        self._small_files = small_files
        # The key in `_small_files` of each small file that the last changes() has listed, by the
        # version's number and the file's only block.
        self._listed: dict[tuple[int, BlockRef], bytes] = {}

    def close(self) -> None:
        for number in list(self._open):
            self._close_files(number)
        self._reader.forget()
        self._packs.close()
        for root in self._roots:
            root.close()
        self._catalog.close()

    def knows(self, version: Version) -> Lineage | None:
        """Return the lineage of this version, or None if the catalog does not have the version."""
        taken = self._catalog.find(version)
        return taken.lineage if taken is not None else None

    def totals(self, version: Version) -> tuple[int, int]:
        """Return how many entries and bytes the version has. Raises GoneError."""
        taken = self._catalog.need(version)
        return taken.entries, taken.size

    def pin(self, version: Version) -> int:
        """Protect a version from deletion until unpin() is called with the returned number.

        Raises GoneError if the version is not stored here.
        """
        number = self._catalog.need(version).id
        if self.keeps_files_open() and number not in self._open:
            self._open[number] = dict(self._open_top_files(number))
        self.pins[number] += 1
        return number

    def _open_top_files(self, number: int) -> Iterator[tuple[EntryPath, int]]:
        """Open the live files that are roots or lie directly in a root, such as job_state.

        This is for a version that the second copy lacks. The scheduler replaces these files every
        few seconds. If they were not kept open, a long transfer could never be completed.
        """
        for index, root in enumerate(self._roots):
            root.forget()
            rows = (
                row for top in (None, b"") for row in self._reader.rows.below(number, index, top)
            )
            for row in islice((row for row in rows if row.kind == EntryKind.FILE), MAX_OPEN_FILES):
                with contextlib.suppress(OSError):
                    yield (index, row.path), root.live.open(row.path, disk.READ)

    def _close_files(self, number: int) -> None:
        for fd in self._open.pop(number, {}).values():
            os.close(fd)

    def unpin(self, number: int) -> None:
        self.pins[number] -= 1
        if not self.pins[number]:
            del self.pins[number]
            self._close_files(number)
        self._reader.forget()  # A deleted file takes space while it is open.

    def changes(self, version: Version, base: Version | None) -> Iterator[EntryChange]:
        """Return the entries of `version` that differ from those of the version `base`.

        If `base` is None or is not stored here, return all entries. They come in any order, but the
        parts of one file are consecutive. Raises GoneError if `version` is not stored here.
        """
        number = self._catalog.need(version).id
        known = self._catalog.find(base)
        return self._changes(number, known.id if known else NOTHING)

    def _changes(self, number: int, base: int) -> Iterator[EntryChange]:
        rows, self._listed = self._reader.rows, {}
        # The peer hears nothing during this search, so SQLite must skip the changed entries.
        for row in rows.only_in(base, number, only_missing=True):
            yield EntryChange(row.root, row.path, EntryKind.GONE)
        for row, old in _with_old_rows(rows, number, base):
            if row.kind != EntryKind.FILE:
                yield change_of(row)
            elif small := self._small_files.get(row.digest):
                self._listed[number, BlockRef(row.root, row.path, 0)] = row.digest
                blocks = _changed_blocks(rows, row, number, old, base)
                yield from _file_changes(row, blocks if old else [(0, small.block_digest)])
            else:
                yield from _file_changes(row, _changed_blocks(rows, row, number, old, base))

    def items(self, version: Version) -> Iterator[EntryChange | bytes]:
        """Yield all entries, each directory before its entries, and each file before its content.

        The content is verified, and comes in pieces of RUN blocks. Raises GoneError and OSError.
        """
        number = self._catalog.need(version).id
        self._reader.forget()
        for row in self._reader.rows.of(number):
            yield change_of(row)
            if small := self._reader.small_file(row, self._roots[row.root].second_copy):
                yield small
            elif count := blocks_of(row.size):
                for at in range(0, count, RUN):
                    yield self._read(number, BlockRef(row.root, row.path, at, min(RUN, count - at)))

    def read(self, version: Version, wanted: Iterable[BlockRef]) -> Iterator[bytes]:
        """Yield the verified content of each wanted range of blocks.

        Raises GoneError if this disk does not have the version or one of the blocks.
        """
        number = self._catalog.need(version).id
        self._reader.forget()
        with store_errors(version):
            for ref in wanted:
                yield self._read(number, ref)

    def _read(self, number: int, ref: BlockRef) -> bytes:
        if small := self._small_files.get(self._listed.get((number, ref), b"")):
            return small.content
        if (fd := self._open.get(number, {}).get((ref.root, ref.path))) is not None:
            row = self._reader.rows.at(number, ref.root, ref.path)
            if row and (wanted := self._reader.wanted(row, number, ref)):
                data = os.pread(fd, length_of(ref, row.size), ref.index * BLOCK)
                if wanted.matches(data):
                    return data
        try:
            return self._reader.read(number, ref)
        # Reader.read() tries the second copy, and then the live files. If the two were exchanged in
        # between, it has read the same side twice. So try once more.
        except GoneError:
            self._reader.forget()
            return self._reader.read(number, ref)
