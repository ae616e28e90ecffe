"""Receives a version from a peer into the second copy: first its manifest, then its blocks.

1. A manifest is used only if all of it matches the version's digest. A block is used only if it
   matches its digest in the manifest.
2. The live files are not changed. Their blocks are reused only if they match the catalog.
"""

import os
import sqlite3
from collections.abc import Callable, Iterable, Iterator

from hadelect.core.frozen import replace
from hadelect.core.replication.versions import Lineage
from hadelect.replication.files import disk
from hadelect.replication.files.catalog import (
    CHUNK,
    NOTHING,
    PendingFile,
    PendingVersion,
    Row,
    is_content_of,
    unknown_sums,
)
from hadelect.replication.files.disk import StoreError, quoted, store_error
from hadelect.replication.files.manifest import (
    BLOCK,
    DIGEST,
    ZERO_BLOCK,
    ZERO_DIGEST,
    BlockRef,
    EntryChange,
    EntryKind,
    InvalidFromPeer,
    check_entry,
    digest_of,
    digests_of,
    header_hash,
    length_of,
)
from hadelect.replication.store.room import Patch
from hadelect.replication.store.second_copy import WRITEBACK_BYTES, SecondCopyUpdate
from hadelect.replication.store.store_parts import StoreParts

# --- Blocks of the new version that the live files have already ---

# A new file with fewer bytes is fetched, because that is cheaper than a local search for blocks.
LARGE = 1 << 20

# The size of LocalBlocks._filter, which spares the query for most digests that no live file has.
# With fewer slots, more digests share a slot, and more queries are needless.
FILTER_SLOTS = 1 << 20


def _slot(digests: bytes, at: int) -> int:
    return int.from_bytes(digests[at : at + 4]) % FILTER_SLOTS


class LocalBlocks:
    """Finds blocks of a new version in the live files, so that they need not be fetched.

    It looks at the same offset of the live file with the same path. For a large new file, it
    searches all live files that have a whole block.
    """

    def __init__(self, parts: StoreParts) -> None:
        self._parts = parts
        self._rows = parts.reader.rows
        self._number = parts.catalog.live_number
        # Has a 1 in the slot of each digest in the temporary table `local`.
        self._filter = bytearray()
        self._of: tuple[int, bytes] | None = None
        self._row: Row | None = None
        self._chunk = (-1, b"")

    def close(self) -> None:
        self._parts.catalog.db.execute("DROP TABLE IF EXISTS temp.local")

    def find(self, row: Row, index: int, digest: bytes) -> bytes | None:
        if digest == ZERO_DIGEST:
            return ZERO_BLOCK
        if self._number == NOTHING:
            return None
        if self._of != (row.root, row.path):
            self._of = row.root, row.path
            self._row = self._rows.at(self._number, row.root, row.path)
            self._chunk = -1, b""
        same = self._row
        if same is not None and same.kind == EntryKind.FILE:
            if self._chunk[0] != index // CHUNK:
                chunk = index // CHUNK
                self._chunk = chunk, self._rows.chunk(same.file, self._number, chunk)
            at = index % CHUNK * DIGEST
            if self._chunk[1][at : at + DIGEST] != digest:
                return None
            return self._read(same.root, same.path, index, digest)
        return self._anywhere(digest) if row.size >= LARGE else None

    def _read(self, root: int, path: bytes, index: int, digest: bytes) -> bytes | None:
        data = self._parts.reader.live(BlockRef(root, path, index), (index + 1) * BLOCK)
        for length in {len(data), *self._lengths(root, path, index)}:
            if digest_of(data[:length]) == digest:
                return data[:length]
        return None

    def _lengths(self, root: int, path: bytes, index: int) -> list[int]:
        row = self._rows.at(self._number, root, path)
        return [length_of(BlockRef(root, path, index), row.size)] if row is not None else []

    def _anywhere(self, digest: bytes) -> bytes | None:
        db = self._parts.catalog.db
        if not self._filter:
            self._filter = bytearray(FILTER_SLOTS)
            db.execute("CREATE TEMP TABLE local(digest PRIMARY KEY, root, path, number)")
            for row in self._rows.large_files(self._number, BLOCK):
                for start, digests in self._rows.digests(row.file, self._number):
                    for at in range(0, len(digests), DIGEST):
                        self._filter[_slot(digests, at)] = 1
                    db.executemany(
                        "INSERT OR IGNORE INTO local VALUES (?, ?, ?, ?)",
                        (
                            (digests[at : at + DIGEST], row.root, row.path, start + at // DIGEST)
                            for at in range(0, len(digests), DIGEST)
                        ),
                    )
        if not self._filter[_slot(digest, 0)]:  # The filter saves a query for most blocks.
            return None
        query = "SELECT root, path, number FROM local WHERE digest = ?"
        found = db.execute(query, (digest,)).fetchone()
        if found is None:
            return None
        root, path, index = found
        return self._read(root, path, index, digest)


# --- The version ---


class IncomingVersion:
    """A version that is being received from a peer.

    Call entry() for each entry, then block() for each item of missing(), and then complete().
    Received blocks stay on disk. If the same version is received again, even after a crash, these
    blocks are not requested again.
    """

    def __init__(
        self, parts: StoreParts, lineage: Lineage, base: int | None, on_complete: Callable[[], None]
    ) -> None:
        """Begin to receive the version `lineage`, as changes relative to version number `base`.

        If `base` is None, the peer lists all entries. `on_complete` is called when all files of the
        version are written to the second copy and synced.
        """
        self.lineage = lineage
        self._on_complete = on_complete
        self.bytes_missing = 0  # Valid only once the iteration of missing() has begun.
        self._parts = parts
        self._relative = base is not None
        self._db = parts.catalog.db
        self._db.execute("DROP TABLE IF EXISTS temp.named")
        self._db.execute("DROP TABLE IF EXISTS temp.wanted")
        self._db.execute(
            "CREATE TEMP TABLE named(root INTEGER, path BLOB, PRIMARY KEY (root, path))"
        )
        self._db.execute(
            "CREATE TEMP TABLE wanted("
            "root, path, first, count, here, PRIMARY KEY(root, path, first))"
        )
        parts.catalog.begin()
        self._pending = PendingVersion(parts.catalog)
        if base is not None:
            self._pending.rewind_to(base)
        self._file: tuple[PendingFile, EntryChange] | None = None
        self._update: SecondCopyUpdate | None = None  # Set when the manifest is complete.
        self._local: LocalBlocks | None = None
        # The root, the path and the descriptor of the file that is being written.
        self._open: tuple[int, bytes, int] | None = None
        self._unwritten = 0
        self._closed = False

    @property
    def totals(self) -> tuple[int, int]:
        """Return how many entries and bytes the version has, as far as it is listed."""
        return self._pending.entries, self._pending.size

    # --- The manifest ---

    def entry(self, change: EntryChange) -> None:
        """Add the next item of the manifest. Raises InvalidFromPeer if the item is invalid.

        Pass the items of one file one after the other, in the order in which they were sent.
        """
        assert self._update is None, "entries come before blocks"
        check_entry(change, len(self._parts.roots))
        if self._file is not None:
            self._continue_file(change)
            return
        try:
            query = "INSERT INTO named VALUES (?, ?)"
            self._db.execute(query, (change.root, change.path))
        except sqlite3.IntegrityError:
            raise InvalidFromPeer(f"entry {quoted(change.path)} is there twice") from None
        self._parts.catalog.meter.add(entries=1)
        match change.kind:
            case EntryKind.GONE:
                self._gone(change)
            case EntryKind.FILE if self._is_new_block(change):
                self._pending.put_new_block(change, change.blocks, unknown_sums(1), None)
            case EntryKind.FILE:
                file = PendingFile(self._pending, change.root, change.path)
                file.blocks(change.first, change.blocks)
                self._file = file, change
                if not change.more:
                    self._end_file()
            case _:
                self._pending.put(change, header_hash(change).digest(), 0, None)

    def _is_new_block(self, change: EntryChange) -> bool:
        is_whole = change.size <= BLOCK and len(change.blocks) == DIGEST and not change.more
        return is_whole and self._pending.at(change.root, change.path) is None

    def _gone(self, change: EntryChange) -> None:
        row = self._pending.at(change.root, change.path)
        if row is None or not self._relative:
            raise InvalidFromPeer(
                f"entry {quoted(change.path)} is listed as deleted, but does not exist here"
            )
        self._pending.drop(row)

    def _continue_file(self, change: EntryChange) -> None:
        assert self._file is not None
        file, last = self._file
        header = replace(change, first=last.first, blocks=last.blocks, more=True)
        if header != last or change.first < last.first + len(last.blocks) // DIGEST:
            raise InvalidFromPeer(f"entry {quoted(last.path)} has parts that do not fit together")
        file.blocks(change.first, change.blocks)
        self._file = file, replace(change, more=True)
        if not change.more:
            self._end_file()

    def _end_file(self) -> None:
        assert self._file is not None
        file, change = self._file
        self._file = None
        file.end(replace(change, first=0, blocks=b"", more=False), None)

    # --- Find the missing blocks ---

    def missing(self) -> Iterator[BlockRef]:
        """Yield the ranges of blocks to request from the peer.

        Call this after the last entry. The first call also copies the blocks that this disk has
        already. It raises InvalidFromPeer if the entries do not match the version's digest, and
        StoreError if there is no room. Later calls yield the blocks that are still missing.
        """
        if self._update is None:
            try:
                self._plan()
            except OSError as error:
                raise store_error("the second copy of STATE_FILE", error) from error
        after: tuple[int, bytes, int] = (-1, b"", 0)
        while True:
            page = self._db.execute(
                "SELECT root, path, first, count FROM wanted WHERE NOT here "
                "AND (root, path, first) > (?, ?, ?) ORDER BY root, path, first LIMIT 500",
                after,
            ).fetchall()
            if not page:
                return
            after = page[-1][:3]
            yield from (BlockRef(*found) for found in page)

    def _plan(self) -> None:
        self._check()
        update = self._parts.survey(self._pending.number)
        if self._only_journals_grow(update):
            self._parts.extended.add(update.have)
        else:
            self._parts.extended.discard(update.have)
            self._parts.rot_check.walk(update)
        update.preserve(self._parts.packs, self._parts.room.for_pack)
        self._pending.set_lineage(self.lineage)
        self._parts.catalog.commit()
        self._parts.watches.surveyed()
        self._parts.room.for_patch(update, Patch.FETCH)
        self._update = update
        self._local = LocalBlocks(self._parts)
        try:
            with self._parts.catalog.reading():
                update.patch(self._fill)
        finally:
            self._local.close()

    def _only_journals_grow(self, update: SecondCopyUpdate) -> bool:
        journals = self._parts.watches.journals

        def grows(row: Row) -> bool:
            old = update.rows.at(update.have, row.root, row.path)
            is_longer = old is not None and old.size < row.size
            return is_longer and journals.is_declared((row.root, row.path))

        if not journals.names or any(update.unwanted()):
            return False
        changes = map(grows, update.wanted())
        return next(changes, False) and all(changes)

    def _check(self) -> None:
        if self._file is not None:
            raise InvalidFromPeer(f"entry {quoted(self._file[1].path)} is incomplete")
        if not self._relative:
            for row in self._parts.reader.rows.unlisted(self._pending.number):
                self._pending.drop(row)
        orphan = self._pending.orphan()
        if orphan is not None:
            raise InvalidFromPeer(f"entry {orphan[:200]!r} is not in a directory")
        digest = self._pending.digest()
        wanted = self.lineage.version
        if digest != wanted.digest:
            raise InvalidFromPeer(
                f"the files of version {wanted} have the checksum {digest[:16]}..., not"
                f" {wanted.digest[:16]}..., so the version is fetched again"
            )

    def _fill(self, row: Row, first: int, digests: bytes, _: int) -> Iterator[tuple[int, bytes]]:
        """Supply the blocks that the live files have, and note the others to request them."""
        assert self._local is not None
        count = len(digests) // DIGEST
        start = None
        for at in range(count):
            data = self._local.find(row, first + at, digests[at * DIGEST : (at + 1) * DIGEST])
            if data is not None:
                yield first + at, data
            if data is None and start is None:
                start = at
            if data is not None and start is not None:
                self._want(row, first + start, at - start)
                start = None
        if start is not None:
            self._want(row, first + start, count - start)

    def _want(self, row: Row, first: int, count: int) -> None:
        query = "INSERT INTO wanted VALUES (?, ?, ?, ?, 0)"
        self._db.execute(query, (row.root, row.path, first, count))
        self.bytes_missing += length_of(BlockRef(row.root, row.path, first, count), row.size)

    # --- Blocks ---

    def blocks(self, runs: Iterable[tuple[BlockRef, bytes | memoryview]]) -> None:
        with self._parts.catalog.reading():
            for ref, data in runs:
                self.block(ref, data)

    def block(self, ref: BlockRef, data: bytes | memoryview) -> None:
        """Verify and write one range of blocks that missing() has listed and the peer has sent.

        Ranges may come in any order, and a duplicate is ignored. Raises InvalidFromPeer, and writes
        nothing, if the range was not requested or has the wrong length or digest.
        """
        query = "SELECT count, here FROM wanted WHERE root = ? AND path = ? AND first = ?"
        found = self._db.execute(query, (ref.root, ref.path, ref.index)).fetchone()
        if self._update is None or found is None or found[0] != ref.count:
            raise InvalidFromPeer(f"it has blocks of {quoted(ref.path)} that were not requested")
        if found[1]:
            return
        row = self._parts.reader.rows.at(self._pending.number, ref.root, ref.path)
        assert row is not None
        length = length_of(ref, row.size)
        if len(data) != length:
            raise InvalidFromPeer(
                f"{len(data)} bytes of {quoted(ref.path)} have arrived, but {length} were requested"
            )
        if not self._is_intact(row, ref, data):
            raise InvalidFromPeer(f"a block of {quoted(ref.path)} has the wrong checksum")
        try:
            if not self._update.create_small(row, data):
                self._write(ref, data)
        except OSError as error:
            error.filename = self._parts.roots[ref.root].second_copy.full_path(ref.path)
            raise store_error("the second copy of STATE_FILE", error) from error
        query = "UPDATE wanted SET here = 1 WHERE root = ? AND path = ? AND first = ?"
        self._db.execute(query, (ref.root, ref.path, ref.index))
        self.bytes_missing -= length

    def _is_intact(self, row: Row, ref: BlockRef, data: bytes | memoryview) -> bool:
        if row.size <= BLOCK:
            return is_content_of(row, data)
        wanted = self._parts.reader.wanted(row, self._pending.number, ref)
        return wanted is not None and digests_of(data) == wanted.digests

    def _write(self, ref: BlockRef, data: bytes | memoryview) -> None:
        if self._open is None or self._open[:2] != (ref.root, ref.path):
            self._close_file()
            fd = self._parts.roots[ref.root].second_copy.open(ref.path, disk.WRITE)
            self._open = ref.root, ref.path, fd
        disk.fill(self._open[2], data, ref.index * BLOCK)
        self._parts.catalog.meter.add(size=len(data))
        self._unwritten += len(data)
        if self._unwritten >= WRITEBACK_BYTES:
            disk.start_writeback(self._open[2])
            self._unwritten = 0

    def _close_file(self) -> None:
        if self._open is not None:
            os.close(self._open[2])
            self._open = None

    def complete(self) -> None:
        """Sync the received version to disk, and record in the catalog that the second copy has it.

        The version can then be installed. Raises StoreError if blocks are still missing.
        """
        if self._update is None:
            for _ in self.missing():
                break
        assert self._update is not None
        self._close_file()
        if self.bytes_missing:
            raise StoreError(f"{self.bytes_missing} bytes of {self.lineage.version} are missing")
        try:
            with self._parts.catalog.transaction():
                self._parts.finish(self._update, (self._update.side,))
        except OSError as error:
            raise store_error("the second copy of STATE_FILE", error) from error
        self._closed = True
        self._on_complete()

    def close(self) -> None:
        """Abandon the version that is being received. Do nothing if complete() has succeeded."""
        self._close_file()
        if self._closed:
            return
        self._closed = True
        self._parts.reader.forget()
        if self._db.in_transaction:
            self._parts.catalog.rollback()
        else:
            self._parts.abandon(self._pending.number)
