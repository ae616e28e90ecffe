"""Hashes, stores, reads and caches the content of files, block by block."""

import errno
import os
import stat
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from pathlib import Path
from tempfile import TemporaryFile

from xxhash import xxh3_128_digest

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.replication.room import may_cache
from hadelect.replication.files import disk
from hadelect.replication.files.catalog import Catalog, Row, Rows, is_content_of
from hadelect.replication.files.disk import GoneError, quoted
from hadelect.replication.files.file_tree import (
    RECENT_NS,
    EntryPath,
    NameInDirectory,
    Root,
    Tree,
    recent,
    signature,
)
from hadelect.replication.files.manifest import (
    BLOCK,
    DIGEST,
    RUN,
    SUM,
    ZERO_BLOCK,
    ZERO_DIGEST,
    BlockRef,
    EntryKind,
    blocks_of,
    digest_of,
    length_of,
)
from hadelect.system.disks import disk_of

# --- Hash files block by block ---
#
# Each block has a BLAKE3 digest and a cheaper checksum, which the code calls its sum. If the
# checksum of a block has not changed, its digest need not be computed again.
#
# A checksum is a 128-bit XXH3, keyed with a secret of this store. Checksums are trusted only for
# blocks that this store has read itself. Blocks from another machine are checked by their digests.

PIECE = 4 << 20  # The bytes of a file that one thread hashes at a time.
STEP = 4 * BLOCK  # The bytes of one read. They fit into the processor's cache.

# Gets the digest and the content of a block. The content is valid only during the call.
type OnNewBlock = Callable[[bytes, memoryview], None]

_readers = ThreadPoolExecutor(2, thread_name_prefix="reader")
_thread_local = threading.local()


@frozen_struct
class Piece:
    """The hashes of consecutive blocks of a file, for up to PIECE bytes."""

    length: int  # The bytes that were read: fewer than requested if the file ends there.
    digests: bytes
    sums: bytes


@frozen_struct
class KnownBlocks:
    """The hashes from an earlier reading of a file, which pieces() reuses for unchanged blocks.

    `fresh` and `copy` receive content while it is read, so that the file need not be read twice.
    """

    seed: int
    # Returns the known digests and checksums from the given block on.
    since: Callable[[int], tuple[bytes, bytes]]
    # Called for each changed block, but only if at most PIECE bytes are read.
    fresh: OnNewBlock | None = None
    copy: Copy | None = None  # Receives all bytes that are read.


class Copy:
    """An open file that receives the content of another file while that file is hashed."""

    def __init__(self, fd: int) -> None:
        self.fd = fd
        self.is_complete = True  # No write has failed so far.

    def write(self, data: memoryview, at: int) -> None:
        """Write `data`, and record an error instead of raising it. Any thread may call this."""
        try:
            disk.fill(self.fd, data, at)
        except OSError:
            self.is_complete = False


NOTHING_KNOWN = KnownBlocks(0, lambda _: (b"", b""))


def pieces(fd: int, size: int, known: KnownBlocks, first: int = 0) -> Iterator[Piece]:
    """Hash an open file from block `first` up to byte `size`, or up to the file's end."""
    start = first * BLOCK
    if size - start <= PIECE:
        if size > start:
            yield _hash_piece(fd, start, size - start, known, known.since(first))
        return
    waiting: list[Future[Piece]] = []
    known = replace(known, fresh=None)
    data_at = 0
    try:
        for at in range(start, size, PIECE):
            data_at = next_data(fd, at) if data_at <= at else data_at
            if at + PIECE <= min(data_at, size):
                while waiting:
                    yield waiting.pop(0).result()
                yield _hole(known.seed)
                continue
            length = min(PIECE, size - at)
            since = known.since(at // BLOCK)
            waiting.append(_readers.submit(_hash_piece, fd, at, length, known, since))
            if len(waiting) > 2:
                yield waiting.pop(0).result()
        while waiting:
            yield waiting.pop(0).result()
    finally:
        # A caller that stops early closes the file next, so no thread may still read it.
        wait(waiting)


def next_data(fd: int, at: int) -> int:
    """Return the offset where the file's hole at `at` ends, or `at` if there is no hole there."""
    try:
        return os.lseek(fd, at, os.SEEK_DATA)
    except OSError as error:
        return os.fstat(fd).st_size if error.errno == errno.ENXIO else at


def _hole(seed: int) -> Piece:
    count = PIECE // BLOCK
    return Piece(PIECE, ZERO_DIGEST * count, xxh3_128_digest(ZERO_BLOCK, seed) * count)


@frozen_struct
class ExpectedBlocks:
    """The hashes that consecutive blocks of a file must have."""

    digests: bytes
    sums: bytes  # Has zeros, or is too short, where the checksums are not known.
    seed: int

    def matches(self, data: bytes | memoryview) -> bool:
        """Return whether each block of `data` has the expected checksum or the expected digest."""
        view, count = memoryview(data), blocks_of(len(data))
        if len(self.digests) != count * DIGEST:
            return False
        for index in range(count):
            block = view[index * BLOCK : (index + 1) * BLOCK]
            if self.sums[index * SUM : (index + 1) * SUM] == xxh3_128_digest(block, self.seed):
                continue
            if self.digests[index * DIGEST : (index + 1) * DIGEST] != digest_of(block):
                return False
        return True


def _buffer() -> memoryview:
    if not hasattr(_thread_local, "buffer"):
        _thread_local.buffer = memoryview(bytearray(STEP))
    view: memoryview = _thread_local.buffer
    return view


def _hash_piece(
    fd: int, at: int, length: int, known: KnownBlocks, had: tuple[bytes, bytes]
) -> Piece:
    buffer = _buffer()
    digests, sums = had
    read = 0
    found: list[bytes] = []
    summed: list[bytes] = []
    while read < length:
        got = _read_fully(fd, buffer[: min(STEP, length - read)], at + read)
        for start in range(0, got, BLOCK):
            block = buffer[start : min(start + BLOCK, got)]
            own, index = xxh3_128_digest(block, known.seed), len(found)
            same = sums[index * SUM : (index + 1) * SUM] == own
            found.append(digests[index * DIGEST :][:DIGEST] if same else digest_of(block))
            if known.fresh is not None and not same:
                known.fresh(found[-1], block)
            summed.append(own)
        if known.copy is not None and known.copy.is_complete and got:
            known.copy.write(buffer[:got], at + read)
        read += got
        if got < len(buffer):
            break
    if known.copy is not None:
        disk.start_writeback(known.copy.fd)
    return Piece(read, b"".join(found), b"".join(summed))


def _read_fully(fd: int, buffer: memoryview, at: int) -> int:
    """Read from the offset `at` until the buffer is full or the file ends. Return the length."""
    got = 0
    while got < len(buffer):
        more = os.preadv(fd, [buffer[got:]], at + got)
        if not more:
            break
        got += more
    return got


# --- Packs: blocks that only older versions need ---
#
# Such blocks are copied to a pack before they are overwritten in the second copy.
#
# 1. The pack of version n has the blocks that versions before n need. When none of these versions
#    is stored any more, the whole pack is deleted.
# 2. Blocks that no stored version needs are freed by a cleanup. A cleanup is due when the packs
#    have grown by more than MAX_WASTE bytes, and by more than their size after the last cleanup.

MAX_WASTE = 16 << 20
DISK_PAGE = 4096  # The assumed unit in which a file system allocates space.

# The unneeded ranges (offset, length) of each pack. An empty list means the whole pack.
type Waste = dict[int, list[tuple[int, int]]]


class Packs:
    """The pack files. Each is named by the number of the version that replaced its blocks."""

    def __init__(self, directory: Path, catalog: Catalog) -> None:
        directory.mkdir(exist_ok=True, mode=0o700)
        self.directory = os.open(directory, disk.DIRECTORY)
        self.db = catalog.db
        self._cleaned_bytes = 0  # The size of the packs after the last cleanup.
        self._added_bytes = self._total_bytes()  # Since the last cleanup.
        self._first = 0
        # The versions before this number have lost blocks, because room was short or somebody
        # deleted a pack.
        self.restorable_from = self._last_missing()
        # The number, the descriptor and the length of the open pack.
        self._writing: tuple[int, int, int] | None = None

    def close(self) -> None:
        self._close_pack()
        os.close(self.directory)

    def _last_missing(self) -> int:
        """Return the highest number of a pack that is in the catalog but not on disk, or 0."""
        there = set(self._numbers())
        named = self.db.execute("SELECT DISTINCT pack FROM packed")
        return max((pack for (pack,) in named if pack not in there), default=0)

    def _numbers(self) -> list[int]:
        names = os.listdir(self.directory)  # noqa: PTH208 - of a descriptor
        return [int(name) for name in names if name.isdigit()]

    def _close_pack(self) -> None:
        if self._writing is not None:
            os.close(self._writing[1])
            self._writing = None

    def has(self, digest: bytes, since: int) -> bool:
        """Return whether a pack with a higher number than `since` has this block.

        A pack with the number `since` or lower is not enough for version `since`, because such a
        pack is deleted together with the versions before `since`.
        """
        query = "SELECT 1 FROM packed WHERE digest = ? AND pack > ?"
        return self.db.execute(query, (digest, since)).fetchone() is not None

    def add(self, number: int, digest: bytes, data: bytes) -> None:
        """Append an old block to the pack `number`, and record the block in the catalog.

        Call this within a transaction. The block is durable only after sync().
        """
        if self._writing is None or self._writing[0] != number:
            self._close_pack()
            self._writing = self._open_pack(number)
        _, fd, at = self._writing
        disk.write(fd, data, at)
        self.db.execute("INSERT INTO packed VALUES (?, ?, ?, ?)", (digest, number, at, len(data)))
        self._writing = number, fd, at + len(data)
        self._added_bytes += len(data) + DISK_PAGE

    def _open_pack(self, number: int) -> tuple[int, int, int]:
        """Open or create a pack. Return its number, its descriptor, and the offset to append at."""
        # The pack may exist already. A version is written to the second copy when it is received,
        # and again after it was installed.
        query = "SELECT max(at + length) FROM packed WHERE pack = ?"
        end = self.db.execute(query, (number,)).fetchone()[0]
        # The catalog may list a pack whose file was deleted for lack of room.
        if end is not None and number in self._numbers():
            return number, os.open(b"%d" % number, disk.WRITE, dir_fd=self.directory), end
        self.drop(number)
        self._first = min(self._first, number - 1)
        self.db.execute("DELETE FROM packed WHERE pack = ?", (number,))
        return number, disk.create(self.directory, b"%d" % number), 0

    def sync(self) -> None:
        if self._writing is not None:
            disk.sync(self._writing[1])
            disk.sync(self.directory)
            self._close_pack()

    def read(self, digest: bytes) -> bytes | None:
        """Return the block with this digest, or None if no pack has an intact copy."""
        query = "SELECT pack, at, length FROM packed WHERE digest = ?"
        for number, at, length in self.db.execute(query, (digest,)).fetchall():
            try:
                fd = os.open(b"%d" % number, disk.READ, dir_fd=self.directory)
            except FileNotFoundError:
                continue
            try:
                data = os.pread(fd, length, at)
            finally:
                os.close(fd)
            if digest_of(data) == digest:
                return data
        return None

    # --- Cleanup ---

    def _total_bytes(self) -> int:
        query = f"SELECT total(length + {DISK_PAGE}) FROM packed"
        return int(self.db.execute(query).fetchone()[0])

    def needs_cleanup(self) -> bool:
        return self._added_bytes > max(MAX_WASTE, self._cleaned_bytes)

    def drop_unneeded(self, needed: Iterable[bytes]) -> Waste:
        """Drop the packed blocks from the catalog, unless their digests are `needed`.

        Call this within a transaction, and then pass the result to free().
        """
        self.db.execute("CREATE TEMP TABLE needed(digest PRIMARY KEY) WITHOUT ROWID")
        self.db.executemany("INSERT OR IGNORE INTO needed VALUES (?)", ((one,) for one in needed))
        waste: Waste = {}
        row = 0
        while page := self.db.execute(
            "SELECT rowid, pack, at, length FROM packed WHERE rowid > ? AND digest NOT IN needed "
            "ORDER BY rowid LIMIT 1000",
            (row,),
        ).fetchall():
            row = page[-1][0]
            for _, pack, at, length in page:
                _add_hole(waste.setdefault(pack, []), at, length)
        self.db.execute("DELETE FROM packed WHERE digest NOT IN needed")
        self.db.execute("DROP TABLE needed")
        left = {pack for (pack,) in self.db.execute("SELECT DISTINCT pack FROM packed")}
        self._cleaned_bytes, self._added_bytes = self._total_bytes(), 0
        return {pack: holes if pack in left else [] for pack, holes in waste.items()}

    def free(self, waste: Waste) -> None:
        """Free the disk space of the unneeded ranges that drop_unneeded() has returned."""
        for pack, holes in waste.items():
            if not holes:
                self.drop(pack)
                continue
            if pack <= self.restorable_from:  # The pack may have been deleted for lack of room.
                continue
            fd = os.open(b"%d" % pack, disk.WRITE, dir_fd=self.directory)
            try:
                for at, length in holes:
                    disk.punch(fd, at, length)
            finally:
                os.close(fd)

    def drop_before(self, number: int) -> None:
        """Delete the packs that only the versions before `number` need."""
        if number == self._first:
            return
        self._first = number
        for pack in self._numbers():
            if pack <= number:
                self.drop(pack)

    def bytes_before(self, number: int) -> int:
        """Return the disk space of the packs that only the versions before `number` need."""
        packs = [b"%d" % pack for pack in self._numbers() if pack <= number]
        return sum(os.stat(pack, dir_fd=self.directory).st_blocks * 512 for pack in packs)

    def give_up_before(self, number: int) -> None:
        """Record that the versions before `number` cannot be restored any more."""
        self.restorable_from = max(self.restorable_from, number)

    def drop(self, number: int) -> None:
        disk.remove_tree(self.directory, b"%d" % number)


def _add_hole(holes: list[tuple[int, int]], at: int, length: int) -> None:
    """Append a range to `holes`, or extend the last range if the new one follows it directly.

    The ranges are merged because the file system frees only whole pages.
    """
    if holes and sum(holes[-1]) == at:
        before = holes.pop()
        at, length = before[0], before[1] + length
    holes.append((at, length))


# --- Read the blocks of a version, wherever this disk has them ---
#
# A block is returned only if it has the digest that the version names.


class OpenFile:
    """Reads files and leaves the last one open, because the next read is likely in that file."""

    def __init__(self) -> None:
        self._of: tuple[Tree, bytes] | None = None
        self._fd = -1

    def close(self) -> None:
        if self._of is not None:
            os.close(self._fd)
            self._of = None

    def open(self, tree: Tree, path: bytes) -> int | None:
        """Return a descriptor that this object owns, or None if no regular file can be opened."""
        if self._of != (tree, path):
            self.close()
            try:
                self._fd = tree.open(path, disk.READ)
            except OSError:
                return None
            self._of = tree, path
            if not stat.S_ISREG(os.fstat(self._fd).st_mode):
                self.close()
                return None
        return self._fd

    def read(self, tree: Tree, path: bytes, at: int, length: int) -> bytes:
        """Return up to `length` bytes, or no bytes if no regular file can be opened at `path`."""
        if self.open(tree, path) is None:
            return b""
        data = b""
        while len(data) < length:
            more = os.pread(self._fd, length - len(data), at + len(data))
            if not more:
                break
            data += more
        return data


class Reader:
    """Reads the blocks of a stored version from the second copy, the live files or the packs."""

    def __init__(self, catalog: Catalog, roots: list[Root], packs: Packs) -> None:
        self.catalog = catalog
        self.rows = Rows(catalog)
        self.roots = roots
        self.packs = packs
        self._files = (OpenFile(), OpenFile())
        self._seed: int = catalog.get("seed")

    def forget(self) -> None:
        """Close all cached descriptors, because files and directories may have been renamed."""
        self.forget_files()
        for root in self.roots:
            root.forget()

    def forget_files(self) -> None:
        for file in self._files:
            file.close()

    def trees(self, root: int) -> tuple[Tree, Tree]:
        """Return the second copy first, because no other process writes to it."""
        return self.roots[root].second_copy, self.roots[root].live

    def live(self, ref: BlockRef, size: int) -> bytes:
        """Return unverified blocks of the live file, which should have `size` bytes.

        The result is short or empty if the file has shrunk or cannot be opened.
        """
        tree = self.roots[ref.root].live
        return self._files[1].read(tree, ref.path, ref.index * BLOCK, length_of(ref, size))

    def may_read_live(self, row: Row) -> bool:
        """Return whether the permissions of the live file and its directories let us read it."""
        try:
            os.close(self.roots[row.root].live.open(row.path, disk.READ))
        except OSError as error:
            return not isinstance(error, PermissionError)
        return True

    def read_and_clone(self, ref: BlockRef, size: int, into: int) -> tuple[bytes, bool]:
        """Read blocks like live(), and try to reflink them into the open file `into`.

        Return the unverified data, and whether the reflink was made. A reflink needs RUN full
        blocks, a file system that supports it, and a file that nobody writes to meanwhile.
        """
        fd = self._files[1].open(self.roots[ref.root].live, ref.path)
        if fd is None or ref.count < RUN or (ref.index + RUN) * BLOCK > size:
            return self.live(ref, size), False
        if ref.index == 0 and recent(os.fstat(fd)):
            time.sleep(RECENT_NS / 1e9)  # The file was just installed. A reflink is worth the wait.
        before = os.fstat(fd)
        if recent(before):
            return self.live(ref, size), False
        cloned = disk.clone(fd, into, ref.index * BLOCK, RUN * BLOCK)
        data = self.live(ref, size)
        return data, cloned and signature(os.fstat(fd)) == signature(before)

    def small_file(self, row: Row, tree: Tree) -> bytes | None:
        """Return the verified content of a file of one block if `tree` has it, or else None."""
        if not 0 < row.size <= BLOCK:
            return None
        file = self._files[tree is self.roots[row.root].live]
        data = file.read(tree, row.path, 0, row.size)
        return data if is_content_of(row, data) else None

    def read(self, number: int, ref: BlockRef) -> bytes:
        """Return the blocks that `ref` names as they are in version `number`, verified by digest.

        Raises GoneError if the version has no such blocks, or if this disk has lost one of them.
        """
        if not 0 <= ref.root < len(self.roots):
            raise GoneError(f"STATE_FILE has no path with the index {ref.root} here")
        row = self.rows.at(number, ref.root, ref.path)
        is_first = (ref.index, ref.count) == (0, 1)
        if row and is_first and (small := self.small_file(row, self.roots[ref.root].second_copy)):
            return small
        wanted = self.wanted(row, number, ref)
        if row is None or wanted is None:
            raise GoneError(f"{quoted(ref.path)} has no such blocks in this version")
        length = length_of(ref, row.size)
        found: list[bytes | None] = [None] * ref.count
        for tree, file in zip(self.trees(ref.root), self._files, strict=True):
            data = file.read(tree, ref.path, ref.index * BLOCK, length)
            if len(data) == length and wanted.matches(data):
                return data
            _keep_matching(found, data, wanted.digests)
        for at, digest in enumerate(_split(wanted.digests)):
            if found[at] is None:
                found[at] = self.packs.read(digest)
        if any(block is None for block in found):
            raise GoneError(f"this version of {quoted(ref.path)} is no longer stored completely")
        return b"".join(block for block in found if block is not None)

    def wanted(self, row: Row | None, number: int, ref: BlockRef) -> ExpectedBlocks | None:
        """Return the hashes of these blocks in version `number`, or None if `row` lacks them."""
        if row is None or row.kind != EntryKind.FILE or not 0 < ref.count <= RUN:
            return None
        if ref.index < 0 or ref.index + ref.count > blocks_of(row.size):
            return None
        digests, sums = self.rows.expected(row.file, number, ref.index, ref.count)
        return ExpectedBlocks(digests, sums, self._seed)


def _split(digests: bytes) -> Iterator[bytes]:
    for at in range(0, len(digests), DIGEST):
        yield digests[at : at + DIGEST]


def _keep_matching(found: list[bytes | None], data: bytes, wanted: bytes) -> None:
    """Fill each gap in `found` for which `data` has a block with the `wanted` digest."""
    for at, digest in enumerate(_split(wanted)):
        block = data[at * BLOCK : (at + 1) * BLOCK]
        if found[at] is None and block and digest_of(block) == digest:
            found[at] = block


# --- A snapshot's cache of the blocks of small files ---
#
# The blocks stay in the cache until they are in the second copy. So they are read only once, and
# the snapshot succeeds even if the file is overwritten or deleted meanwhile. A large file is only
# kept open, which is enough if the scheduler replaces it by another file.

MAX_CACHED_BLOCKS = 100_000
MAX_CACHED_BYTES = 256 << 20  # Beyond IN_MEMORY bytes, the blocks go to a temporary file.
IN_MEMORY = 1 << 20
MAX_OPEN_FILES = 64


class BlockCache:
    """The changed blocks that a snapshot has read, by their digests."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory  # For the temporary file.
        # The start and the end of each block in the cache.
        self._at: dict[bytes, tuple[int, int]] = {}
        self._tail = bytearray()
        self._written = 0
        self._fd = -1
        self._open: dict[EntryPath, int] = {}

    def close(self) -> None:
        """Empty the cache and delete its temporary file. The cache can be used again afterwards."""
        if self._fd >= 0:
            os.close(self._fd)
        while self._open:
            os.close(self._open.popitem()[1])
        self._at, self._tail, self._written, self._fd = {}, bytearray(), 0, -1

    def keep_open(self, entry: EntryPath, fd: int) -> None:
        if entry in self._open:
            os.close(self._open.pop(entry))
        if len(self._open) < MAX_OPEN_FILES:
            self._open[entry] = os.dup(fd)

    def read_open(self, ref: BlockRef, size: int) -> bytes:
        """Return unverified blocks of a file of `size` bytes that was kept open, or no bytes."""
        fd = self._open.get((ref.root, ref.path))
        return b"" if fd is None else os.pread(fd, length_of(ref, size), ref.index * BLOCK)

    def put(self, digest: bytes, block: memoryview) -> None:
        end = self._written + len(self._tail)
        if digest in self._at or len(self._at) >= MAX_CACHED_BLOCKS or end >= MAX_CACHED_BYTES:
            return
        if len(self._tail) >= IN_MEMORY and not self._write():
            return
        self._tail += block
        self._at[digest] = end, end + len(block)

    def _write(self) -> bool:
        """Move the blocks from memory to the temporary file. Return False if they had to stay."""
        try:
            if self._fd < 0:
                with TemporaryFile(dir=self._directory) as file:
                    self._fd = os.dup(file.fileno())
            if not may_cache(disk_of(self._fd), self._written):
                return False
            written = os.pwrite(self._fd, self._tail, self._written)
        except OSError:
            return False
        self._written += written
        del self._tail[:written]
        return True

    def find(self, digests: bytes) -> bytes | None:
        """Return the concatenated blocks with these digests, or None if one is not in the cache."""
        found = [self._at.get(digests[at : at + DIGEST]) for at in range(0, len(digests), DIGEST)]
        if None in found:
            return None
        return b"".join(self._read(*place) for place in found if place is not None)

    def _read(self, start: int, end: int) -> bytes:
        if start >= self._written:
            return bytes(self._tail[start - self._written : end - self._written])
        on_disk = os.pread(self._fd, min(end, self._written) - start, start)
        return on_disk + bytes(self._tail[: max(0, end - self._written)])


# --- Large new files: a snapshot copies them while it reads them for the first time ---
#
# 1. The copy has no name until the version is made, so a crash leaves nothing behind. If the file
#    changes meanwhile or is read again, the early copy is discarded, and the file is copied later.
# 2. A copy is begun only if it leaves room for the file once more, for the held version and for
#    MOST_RESERVE. If a write fails anyway, the file is copied later.

EARLY_COPY_BYTES = PIECE  # Files up to this size go into the BlockCache instead.
MAX_EARLY_COPIES = 32  # Each copy is an open file.


class EarlyCopies:
    def __init__(self, roots: list[Root]) -> None:
        self._roots = roots
        self._copies: dict[EntryPath, Copy] = {}
        self._needed = 0

    def reset(self, needed: int) -> None:
        """Discard all copies. Further copies must leave `needed` bytes of the disk free."""
        self.close()
        self._needed = needed

    def begin(self, entry: EntryPath, source: int, size: int) -> Copy | None:
        """Return an empty, nameless file for the copy of `entry`, which is open as `source`.

        Return None if the file should be copied later instead, for example because it is small,
        because room is short, or because the file system has reflinks.
        """
        root, path = self._roots[entry[0]], entry[1]
        if (
            size <= EARLY_COPY_BYTES
            or len(self._copies) >= MAX_EARLY_COPIES
            or root.second_copy.stat(path) is not None
        ):
            return None
        if not may_cache(disk_of(root.parent), 2 * size + self._needed):
            return None
        try:
            copy = self._copies[entry] = Copy(disk.create_nameless(root.parent))
            disk.copy_label(source, copy.fd)
            if not disk.clone(source, copy.fd, 0, BLOCK):
                return copy
        except OSError:  # The file system does not support nameless files.
            pass
        self.drop(entry)
        return None

    def drop(self, entry: EntryPath) -> None:
        copy = self._copies.pop(entry, None)
        if copy is not None:
            os.close(copy.fd)

    def close(self) -> None:
        for entry in [*self._copies]:
            self.drop(entry)

    def put(self, row: Row, place: NameInDirectory) -> bool:
        """Link the copy of `row` at `place`. Return False if there is none, or the link fails."""
        copy = self._copies.get((row.root, row.path))
        if copy is None:
            return False
        try:
            disk.truncate(copy.fd, row.size)
            disk.link(copy.fd, place.directory, place.name)
        except OSError:  # The place is on another file system, or the name exists.
            return False
        finally:
            self.drop((row.root, row.path))
        return True
