"""The content of files, in blocks: hashing, packs for older versions, reading, caching."""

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
from hadelect.core.replication.room import MOST_RESERVE
from hadelect.replication.files import disk
from hadelect.replication.files.catalog import Catalog, Row, Rows
from hadelect.replication.files.disk import GoneError
from hadelect.replication.files.file_tree import (
    RECENT_NS,
    EntryPath,
    Place,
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
    Kind,
    blocks_of,
    digest_of,
    length_of,
)

# --- Hash files block by block ---
#
# Each block has a digest and a cheaper checksum ("sum"), which shows that it has not changed.
#
# A sum is a 128-bit XXH3, keyed with a secret of this store. Sums are trusted only for blocks
# that this store has read. Blocks from another machine are checked by their BLAKE3 digest.

PIECE = 4 << 20  # Bytes read at once.
STEP = 4 * BLOCK  # Bytes that fit into the processor's cache.

# Takes the digest and the content of a block. The content is valid only during the call.
OnNewBlock = Callable[[bytes, memoryview], None]

_readers = ThreadPoolExecutor(2, thread_name_prefix="reader")
_thread_local = threading.local()


@frozen_struct
class Piece:
    length: int  # Bytes read; less than asked for: the file ends there.
    digests: bytes
    sums: bytes


@frozen_struct
class KnownBlocks:
    """The digests that a file had before, and the receivers of its content while it is hashed."""

    seed: int
    since: Callable[[int], tuple[bytes, bytes]]  # Digests and sums from this block on.
    fresh: OnNewBlock | None = None  # Called for each new block if up to PIECE bytes are read.
    copy: "Copy | None" = None  # Receives all that is read.


class Copy:
    """An open file that receives the content of another one while that is read."""

    def __init__(self, fd: int) -> None:
        self.fd = fd
        self.is_complete = True  # No write has failed so far.

    def write(self, data: memoryview, at: int) -> None:
        """Thread-safe. A write error only marks the copy as incomplete."""
        try:
            disk.fill(self.fd, data, at)
        except OSError:
            self.is_complete = False


NOTHING_KNOWN = KnownBlocks(0, lambda _: (b"", b""))


def pieces(fd: int, size: int, known: KnownBlocks, first: int = 0) -> Iterator[Piece]:
    """Hash an open file from block `first` up to `size`, or to its end."""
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
        wait(waiting)  # A caller that stops early closes the file next.


def next_data(fd: int, at: int) -> int:
    """Where the hole at this offset ends; `at` if there is none."""
    try:
        return os.lseek(fd, at, os.SEEK_DATA)
    except OSError as error:
        return os.fstat(fd).st_size if error.errno == errno.ENXIO else at


def _hole(seed: int) -> Piece:
    count = PIECE // BLOCK
    return Piece(PIECE, ZERO_DIGEST * count, xxh3_128_digest(ZERO_BLOCK, seed) * count)


@frozen_struct
class ExpectedBlocks:
    """The expected digests and sums of consecutive blocks of a file."""

    digests: bytes
    sums: bytes  # Zeros, or too few: not known.
    seed: int

    def matches(self, data: bytes | memoryview) -> bool:
        """Whether `data` is their content. Uses the cheaper sums where they are known."""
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
    """Read until the buffer is full or the file ends; return the number of bytes."""
    got = 0
    while got < len(buffer):
        more = os.preadv(fd, [buffer[got:]], at + got)
        if not more:
            break
        got += more
    return got


# --- Packs: blocks that only older versions need ---
#
# They are copied to a pack before the shadow that held them is written over.
#
# 1. The pack of version n holds what versions before n need; when none of them is kept any
#    more, the whole file is deleted.
# 2. A pack may hold up to MAX_WASTE bytes that no kept version needs; what is more is freed.

MAX_WASTE = 16 << 20  # Bytes.
DISK_PAGE = 4096  # Bytes that a block and its file take at least.

# Unneeded ranges (offset, length) by pack. An empty list means the whole pack.
Waste = dict[int, list[tuple[int, int]]]


class Packs:
    def __init__(self, directory: Path, catalog: Catalog) -> None:
        directory.mkdir(exist_ok=True, mode=0o700)
        self.directory = os.open(directory, disk.DIRECTORY)
        self.db = catalog.db
        self._cleaned_bytes = 0  # Bytes in all packs after the last cleanup.
        self._added_bytes = self._total_bytes()  # Bytes added since then.
        self._first = 0
        # Versions before this one have lost blocks, because room was short or a pack was deleted.
        self.restorable_from = self._last_missing()
        self._writing: tuple[int, int, int] | None = None  # Number, descriptor, where it ends.

    def close(self) -> None:
        self._close_pack()
        os.close(self.directory)

    def _last_missing(self) -> int:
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
        """Whether a pack of a version after `since` has it."""
        query = "SELECT 1 FROM packed WHERE digest = ? AND pack > ?"
        return self.db.execute(query, (digest, since)).fetchone() is not None

    def add(self, number: int, digest: bytes, data: bytes) -> None:
        """Call within a transaction. The block is durable after sync()."""
        if self._writing is None or self._writing[0] != number:
            self._close_pack()
            self._writing = self._open_pack(number)
        _, fd, at = self._writing
        disk.write(fd, data, at)
        self.db.execute("INSERT INTO packed VALUES (?, ?, ?, ?)", (digest, number, at, len(data)))
        self._writing = number, fd, at + len(data)
        self._added_bytes += len(data) + DISK_PAGE

    def _open_pack(self, number: int) -> tuple[int, int, int]:
        """Append if the pack exists: a version may be written to one side, then to the other."""
        query = "SELECT max(at + length) FROM packed WHERE pack = ?"
        end = self.db.execute(query, (number,)).fetchone()[0]
        if end is not None and number in self._numbers():  # Short room may have cost the file.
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
        """Whether the packs have grown enough for a cleanup."""
        return self._added_bytes > max(MAX_WASTE, self._cleaned_bytes)

    def drop_unneeded(self, needed: Iterable[bytes]) -> Waste:
        """Forget all other blocks, within a transaction. Pass the result to free()."""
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
        for pack, holes in waste.items():
            if not holes:
                self.drop(pack)
                continue
            if pack <= self.restorable_from:  # It may have been deleted for lack of room.
                continue
            fd = os.open(b"%d" % pack, disk.WRITE, dir_fd=self.directory)
            try:
                for at, length in holes:
                    disk.punch(fd, at, length)
            finally:
                os.close(fd)

    def drop_before(self, number: int) -> None:
        """Delete the packs that only versions before `number` need."""
        if number == self._first:
            return
        self._first = number
        for pack in self._numbers():
            if pack <= number:
                self.drop(pack)

    def bytes_before(self, number: int) -> int:
        """Return the room that drop_before() would free."""
        packs = [b"%d" % pack for pack in self._numbers() if pack <= number]
        return sum(os.stat(pack, dir_fd=self.directory).st_blocks * 512 for pack in packs)

    def give_up_before(self, number: int) -> None:
        """Record that the versions before `number` cannot be restored any more."""
        self.restorable_from = max(self.restorable_from, number)

    def drop(self, number: int) -> None:
        disk.remove_tree(self.directory, b"%d" % number)


def _add_hole(holes: list[tuple[int, int]], at: int, length: int) -> None:
    """Merge adjacent holes, because the file system frees only whole pages."""
    if holes and sum(holes[-1]) == at:
        before = holes.pop()
        at, length = before[0], before[1] + length
    holes.append((at, length))


# --- Read the blocks of a version, wherever this disk has them ---
#
# A block is returned only if it has the digest that the version names.


class OpenFile:
    """Keeps the last file open, because the next read is likely in the same file."""

    def __init__(self) -> None:
        self._of: tuple[Tree, bytes] | None = None
        self._fd = -1

    def close(self) -> None:
        if self._of is not None:
            os.close(self._fd)
            self._of = None

    def open(self, tree: Tree, path: bytes) -> int | None:
        """None: it is not there, or is no file."""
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
        """Less than asked, or nothing, if it is not there, or is no file."""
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
    def __init__(self, catalog: Catalog, roots: list[Root], packs: Packs) -> None:
        self.catalog = catalog
        self.rows = Rows(catalog)
        self.roots = roots
        self.packs = packs
        self._files = (OpenFile(), OpenFile())
        self._seed: int = catalog.get("seed")

    def forget(self) -> None:
        """Close cached descriptors: files may have been renamed."""
        self.forget_files()
        for root in self.roots:
            root.forget()

    def forget_files(self) -> None:
        for file in self._files:
            file.close()

    def trees(self, root: int) -> tuple[Tree, Tree]:
        """The shadow comes first, because no other process writes to it."""
        return self.roots[root].shadow, self.roots[root].live

    def live(self, ref: BlockRef, size: int) -> bytes:
        """Read blocks of the live file, unverified."""
        tree = self.roots[ref.root].live
        return self._files[1].read(tree, ref.path, ref.index * BLOCK, length_of(ref, size))

    def may_read_live(self, row: Row) -> bool:
        """False if the mode of the live file, or of a directory above it, forbids it."""
        try:
            os.close(self.roots[row.root].live.open(row.path, disk.READ))
        except OSError as error:
            return not isinstance(error, PermissionError)
        return True

    def read_and_clone(self, ref: BlockRef, size: int, into: int) -> tuple[bytes, bool]:
        """Read blocks of the live file, unverified, and try to clone them into the file `into`.

        Returns the data and whether it was cloned. That needs a full run of 1 MiB, a file system
        with reflinks, and no write meanwhile.
        """
        fd = self._files[1].open(self.roots[ref.root].live, ref.path)
        if fd is None or ref.count < RUN or (ref.index + RUN) * BLOCK > size:
            return self.live(ref, size), False
        if ref.index == 0 and recent(os.fstat(fd)):
            time.sleep(RECENT_NS / 1e9)  # It was just installed; a clone is worth the wait.
        before = os.fstat(fd)
        if recent(before):
            return self.live(ref, size), False
        cloned = disk.clone(fd, into, ref.index * BLOCK, RUN * BLOCK)
        data = self.live(ref, size)
        return data, cloned and signature(os.fstat(fd)) == signature(before)

    def read(self, number: int, ref: BlockRef) -> bytes:
        """Return verified blocks of version `number`. Raises GoneError."""
        if not 0 <= ref.root < len(self.roots):
            raise GoneError(f"there is no root {ref.root} here")
        row = self.rows.at(number, ref.root, ref.path)
        wanted = self.wanted(row, number, ref)
        if row is None or wanted is None:
            raise GoneError(f"{ref.path[:200]!r} has no such blocks in this version")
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
            raise GoneError(f"a block of {ref.path[:200]!r} is not kept any more")
        return b"".join(block for block in found if block is not None)

    def wanted(self, row: Row | None, number: int, ref: BlockRef) -> ExpectedBlocks | None:
        """None: there are no such blocks."""
        if row is None or row.kind != Kind.FILE or not 0 < ref.count <= RUN:
            return None
        if ref.index < 0 or ref.index + ref.count > blocks_of(row.size):
            return None
        digests, sums = self.rows.expected(row.file, number, ref.index, ref.count)
        return ExpectedBlocks(digests, sums, self._seed)


def _split(digests: bytes) -> Iterator[bytes]:
    for at in range(0, len(digests), DIGEST):
        yield digests[at : at + DIGEST]


def _keep_matching(found: list[bytes | None], data: bytes, wanted: bytes) -> None:
    """Put those blocks of `data` into `found` that have the wanted digest."""
    for at, digest in enumerate(_split(wanted)):
        block = data[at * BLOCK : (at + 1) * BLOCK]
        if found[at] is None and block and digest_of(block) == digest:
            found[at] = block


# --- A snapshot's cache of the blocks of small files ---
#
# They are kept until they are in the shadow. So they are read only once, and the snapshot survives
# if the file is overwritten or deleted meanwhile.

MAX_CACHED_BLOCKS = 100_000
MAX_CACHED_BYTES = 256 << 20  # Only the last IN_MEMORY bytes are in memory.
IN_MEMORY = 1 << 20


class BlockCache:
    def __init__(self, directory: Path) -> None:
        """`directory`: for a temporary file."""
        self._directory = directory
        self._at: dict[bytes, tuple[int, int]] = {}  # By digest: from, to.
        self._tail = bytearray()
        self._written = 0
        self._fd = -1

    def close(self) -> None:
        """Empty the cache."""
        if self._fd >= 0:
            os.close(self._fd)
        self._at, self._tail, self._written, self._fd = {}, bytearray(), 0, -1

    def put(self, digest: bytes, block: memoryview) -> None:
        end = self._written + len(self._tail)
        if digest in self._at or len(self._at) >= MAX_CACHED_BLOCKS or end >= MAX_CACHED_BYTES:
            return
        if len(self._tail) >= IN_MEMORY and not self._write():
            return
        self._tail += block
        self._at[digest] = end, end + len(block)

    def _write(self) -> bool:
        """False: there is no room. Then the blocks are read once more when they are needed."""
        try:
            if self._fd < 0:
                with TemporaryFile(dir=self._directory) as file:
                    self._fd = os.dup(file.fileno())
            room = os.fstatvfs(self._fd)
            if room.f_bavail * room.f_frsize < self._written + MOST_RESERVE:
                return False
            written = os.pwrite(self._fd, self._tail, self._written)
        except OSError:
            return False
        self._written += written
        del self._tail[:written]
        return True

    def find(self, digests: bytes) -> bytes | None:
        """The content of these blocks, one after the other; None: one of them is not here."""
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
# 1. The copy has no name until the version is made, so a crash leaves nothing behind. A file
#    that changed meanwhile, or is read again, is copied as usual.
# 2. A copy is begun only if there is space for it and for all kept versions. If a write fails
#    anyway, the file is copied as usual.

EARLY_COPY_BYTES = PIECE  # Bytes. BlockCache keeps smaller files.
MAX_EARLY_COPIES = 32  # Copies: each is an open file.


class EarlyCopies:
    def __init__(self, roots: list[Root]) -> None:
        self._roots = roots
        self._copies: dict[EntryPath, Copy] = {}
        self._needed = 0

    def reset(self, needed: int) -> None:
        """Start another attempt. `needed`: bytes that must stay free for older versions."""
        self.close()
        self._needed = needed

    def begin(self, entry: EntryPath, source: int) -> Copy | None:
        """Start a copy of this new file; None if it is cheaper to copy it later."""
        size = os.fstat(source).st_size
        root, path = self._roots[entry[0]], entry[1]
        if (
            size <= EARLY_COPY_BYTES
            or len(self._copies) >= MAX_EARLY_COPIES
            or root.shadow.stat(path) is not None
        ):
            return None
        room = os.fstatvfs(root.parent)
        if room.f_bavail * room.f_frsize < 2 * size + self._needed + MOST_RESERVE:
            return None
        try:
            copy = self._copies[entry] = Copy(disk.create_nameless(root.parent))
            disk.copy_label(source, copy.fd)
            if not disk.clone(source, copy.fd, 0, BLOCK):
                return copy
        except OSError:  # The file system does not support it.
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

    def put(self, row: Row, place: Place) -> bool:
        """Link the copy of `row` at `place`. False if there is no copy or the name is taken."""
        copy = self._copies.get((row.root, row.path))
        if copy is None:
            return False
        try:
            disk.truncate(copy.fd, row.size)
            disk.link(copy.fd, place.directory, place.name)
        except OSError:  # Another file system below the root, or the name exists.
            return False
        finally:
            self.drop((row.root, row.path))
        return True
