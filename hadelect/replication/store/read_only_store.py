"""A read-only view of the store, which serves other members from its own thread.

It writes nothing, so a peer never waits for a snapshot, nor a snapshot for a peer. The files may
change at any instant: only verified blocks are sent (blocks.py).
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from pathlib import Path

from hadelect.core.frozen import replace
from hadelect.core.replication.versions import Lineage, Version
from hadelect.replication.files.blocks import Packs, Reader
from hadelect.replication.files.catalog import CHUNK, NOTHING, Catalog, Row, Rows, change_of, runs
from hadelect.replication.files.disk import GoneError, store_errors
from hadelect.replication.files.file_tree import Root
from hadelect.replication.files.manifest import DIGEST, PART, BlockRef, EntryChange, Kind


class ServedRows(Rows):
    """Remembers the last digests: those of one version are asked for again as the next one's base.

    Use it only for complete versions, which never change.
    """

    def __init__(self, catalog: Catalog) -> None:
        super().__init__(catalog)
        self._recent = lru_cache(maxsize=8)(super().digests_and_sums)

    def digests_and_sums(self, file: int, number: int, chunk: int) -> tuple[bytes, bytes]:
        return self._recent(file, number, chunk)


def changes(rows: Rows, number: int, base: int) -> Iterator[EntryChange]:
    """From the version `base` (NOTHING: from none) to the version `number`."""
    if base != NOTHING:
        for row in rows.only_in(base, number):
            if rows.at(number, row.root, row.path) is None:
                yield EntryChange(row.root, row.path, Kind.GONE)
    for row in rows.only_in(number, base):
        if row.kind == Kind.FILE:
            yield from _file_changes(rows, row, number, base)
        else:
            yield change_of(row)


def _file_changes(rows: Rows, row: Row, number: int, base: int) -> Iterator[EntryChange]:
    header = change_of(row)
    last: EntryChange | None = None
    for first, digests in _changed_blocks(rows, row, number, base):
        if last is not None:
            yield replace(last, more=True)
        last = replace(header, first=first, blocks=digests)
    yield last or header


def _changed_blocks(rows: Rows, row: Row, number: int, base: int) -> Iterator[tuple[int, bytes]]:
    old = rows.at(base, row.root, row.path) if base != NOTHING else None
    if old is None or old.kind != Kind.FILE:
        yield from rows.digests(row.file, number)
        return
    for chunk in rows.changed_chunks(old, base, row, number):
        digests = rows.chunk(row.file, number, chunk)
        for first, count in runs(digests, rows.chunk(old.file, base, chunk), PART):
            yield chunk * CHUNK + first, digests[first * DIGEST : (first + count) * DIGEST]


class ReadOnlyStore:
    def __init__(self, directory: Path, roots: Sequence[Path]) -> None:
        """The store in `directory` must be open. Raises StoreError, OSError."""
        self.pins: Counter[int] = Counter()  # Versions that the store must not drop.
        self._catalog = Catalog(directory / "catalog.sqlite", [str(root) for root in roots])
        self._roots = [Root(root) for root in roots]
        self._packs = Packs(directory / "packs", self._catalog)
        self._reader = Reader(self._catalog, self._roots, self._packs)
        self._reader.rows = ServedRows(self._catalog)

    def close(self) -> None:
        self._reader.forget()
        self._packs.close()
        for root in self._roots:
            root.close()
        self._catalog.close()

    def knows(self, version: Version) -> Lineage | None:
        """The line of a version whose entries are known here (same term, sequence and digest)."""
        taken = self._catalog.find(version)
        return taken.lineage if taken is not None else None

    def pin(self, version: Version) -> int:
        """Keep a version until unpin() is called with the result. Raises GoneError."""
        number = self._catalog.need(version).id
        self.pins[number] += 1
        return number

    def unpin(self, number: int) -> None:
        self.pins[number] -= 1
        if not self.pins[number]:
            del self.pins[number]
        self._reader.forget()  # A deleted file takes space while it is open.

    def changes(self, version: Version, base: Version | None) -> Iterator[EntryChange]:
        """The entries that differ from `base`; all entries if that is None or not known here.

        They come in any order, but the parts of one file are consecutive. Raises GoneError.
        """
        number = self._catalog.need(version).id
        known = self._catalog.find(base)
        return changes(self._reader.rows, number, known.id if known else NOTHING)

    def read(self, version: Version, wanted: Iterable[BlockRef]) -> Iterator[bytes]:
        """One piece (at most 1 MiB) for each ref, verified. Raises GoneError."""
        number = self._catalog.need(version).id
        self._reader.forget()
        for ref in wanted:
            with store_errors(version):
                piece = self._read(number, ref)
            yield piece

    def _read(self, number: int, ref: BlockRef) -> bytes:
        try:
            return self._reader.read(number, ref)
        except GoneError:  # Perhaps a switch came between the reads of shadow and live file.
            self._reader.forget()
            return self._reader.read(number, ref)
