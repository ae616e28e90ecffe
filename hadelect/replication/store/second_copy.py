"""Updates the second copy from one version to another, and checks it for damage.

The second copy is a complete copy beside each path in STATE_FILE. An update, which the
code calls a patch, writes only the files and blocks that differ between the two versions.

1. A block that an older version needs is put aside (files/blocks.py) before it is overwritten. If
   there is no room for that, the older versions can no longer be restored.
2. A file whose stat() differs from the catalog's record is read and hashed, and is not trusted. The
   code calls it doubtful. So an interrupted update can simply be repeated.
"""

import contextlib
import errno
import heapq
import os
import stat
from array import array
from bisect import bisect_left
from collections.abc import Callable, Generator, Iterable, Iterator
from itertools import chain, islice

from hadelect.replication.files import disk
from hadelect.replication.files.blocks import NOTHING_KNOWN, EarlyCopies, OpenFile, Packs, pieces
from hadelect.replication.files.catalog import (
    CHUNK,
    NOTHING,
    Catalog,
    Row,
    Rows,
    is_content_of,
    runs,
)
from hadelect.replication.files.file_tree import (
    SIGNATURE,
    EntryPath,
    Root,
    TreeScan,
    View,
    parent_of,
    signature,
)
from hadelect.replication.files.manifest import (
    BLOCK,
    DIGEST,
    RUN,
    ZERO_DIGEST,
    EntryKind,
    blocks_of,
    digest_of,
    digests_of,
)
from hadelect.replication.watching.watches import Paths

WRITEBACK_BYTES = 8 << 20  # Start the writeback of a file after this many bytes.
PACK_STEP = 4 * BLOCK  # The room is measured again after a pack has grown by this many bytes.
FEW = 64  # Up to this many files are synced one by one. With more, the whole file system is synced.
REMEMBERED = 5000  # An update with fewer entries to write keeps their rows in memory.
_NO_FILE = {errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENXIO}
_READ_AND_ENTER = stat.S_IRUSR | stat.S_IXUSR

# Supplies the blocks for a patch. It takes a file's row, the first block, the wanted digests and
# the open file of the second copy, into which it may reflink. It yields (first block, data) for the
# blocks that it has.
type Fill = Callable[[Row, int, bytes, int], Iterable[tuple[int, bytes]]]


# The root and the path of an entry to remove, and its row if the catalog knows the entry.
type Gone = tuple[int, bytes, Row | None]


class SecondCopyUpdate:
    """One update of the second copy to version `number`.

    The catalog must already list the files of that version. Call preserve(), patch() and finish(),
    in this order.
    """

    def __init__(self, catalog: Catalog, roots: list[Root], number: int) -> None:
        self.catalog = catalog
        self.rows = Rows(catalog)
        self.number = number
        self.side = 1 - catalog.live
        self._sign_query = f"UPDATE entries SET sign{self.side} = ? WHERE id = ?"
        self.have = catalog.version_of(self.side)  # The second copy's version before the patch.
        self.trees = [root.second_copy for root in roots]
        self._live = [root.live for root in roots]
        self.parents = [root.parent for root in roots]
        self._intact = array("q")  # The ids of doubtful rows that proved intact.
        # The update writes more than FEW entries, so finish() syncs the whole file system.
        self.is_many = False
        # The ids of the rows whose metadata is set already, and their signatures in the same order.
        self._made = array("q")
        self._signatures = bytearray()
        self._new_directory: EntryPath | None = None  # The last directory that this update made.
        # The result of wanted() once the patch has begun, if it has fewer than REMEMBERED rows.
        self._wanted: list[Row] = []

    def survey(self, paths: Paths) -> None:
        """Mark the entries at `paths` as doubtful if their stat() differs from the catalog.

        If `paths` is None, compare all entries. Call this within a transaction.
        """
        for root, tree in enumerate(self.trees):
            tree.forget()
            scan = TreeScan(View(self.rows, self.have, self.side, root, tree))
            self.doubt((root, found.path) for found in scan.among(paths))
            self.doubt((root, path) for path in (*scan.skipped, *scan.unreadable))

    def doubt(self, entries: Iterable[tuple[int, bytes]]) -> None:
        """Record that these entries of the second copy must be hashed before they are trusted."""
        query = "INSERT OR IGNORE INTO doubtful VALUES (?, ?)"
        for entry in entries:
            self.catalog.db.execute(query, entry)

    def doubt_patched_entries(self) -> None:
        """Mark the entries that an interrupted update may have changed as doubtful."""
        for one, other in ((self.number, self.have), (self.have, self.number)):
            self.doubt((row.root, row.path) for row in self.rows.only_in(one, other))

    # --- What differs ---

    def wanted(self) -> Iterator[Row]:
        """Yield the new, changed and doubtful entries, each directory before its content."""
        return iter(self._wanted) if self._wanted else self.rows.to_make(self.number, self.have)

    def written(self) -> Iterator[Row]:
        """Yield the entries of wanted() that the update has not found intact."""
        return self._wanted_without(self._intact)

    def unwanted(self) -> Iterator[Gone]:
        """Yield the entries to remove from the second copy, each directory after its content.

        The new version does not have these entries, or has entries of another kind at their paths.
        """
        both = self._gone(), self._strays()
        return heapq.merge(*both, key=lambda entry: entry[:2], reverse=True)

    def _gone(self) -> Iterator[Gone]:
        for row in self.rows.only_in(self.have, self.number, last_first=True):
            now = self.rows.at(self.number, row.root, row.path)
            if now is None or now.kind != row.kind:
                yield row.root, row.path, row

    def _strays(self) -> Iterator[Gone]:
        for root, path in self.rows.doubtful_outside(self.number):
            yield root, path, None

    def doubted(self, root: int, path: bytes) -> bool:
        query = "SELECT 1 FROM doubtful WHERE root = ? AND path = ?"
        return self.catalog.db.execute(query, (root, path)).fetchone() is not None

    # --- Preserve the blocks that older versions need ---

    def preserve(self, packs: Packs, has_room: Callable[[int], bool]) -> None:
        """Copy the blocks that this update will overwrite to `packs`, to keep older versions whole.

        `has_room` gets the number of bytes to store so far, and returns whether they fit on the
        disk. If they do not, the copying stops, and the older versions can no longer be restored.
        Call this within a transaction, and commit it before calling patch().
        """
        if self.have == NOTHING:
            return
        size, ask_at = 0, 0
        with contextlib.closing(OpenFile()) as file:
            pairs = self._replaced()
            blocks = (one for pair in pairs for one in self._to_preserve(packs, file, *pair))
            for digest, data in blocks:
                size += len(data)
                if size > ask_at:
                    ask_at = size + PACK_STEP
                    if not has_room(size):
                        packs.give_up_before(self.number)
                        break
                packs.add(self.number, digest, data)
        packs.sync()

    def _replaced(self) -> Iterator[tuple[Row, Row | None]]:
        """Yield the old row of each entry that the update changes or removes, and its new row."""
        for old in self.rows.only_in(self.have, self.number):
            yield old, self.rows.at(self.number, old.root, old.path)

    def _to_preserve(
        self, packs: Packs, file: OpenFile, old: Row, new: Row | None
    ) -> Iterator[tuple[bytes, bytes]]:
        if old.kind != EntryKind.FILE:
            return
        tree = self.trees[old.root]
        packed = b""  # Remembering the last packed digest saves a query for each block of a hole.
        for start, had in self.rows.digests(old.file, self.have):
            now = b""
            if new is not None and new.kind == EntryKind.FILE:
                now = self.rows.chunk(new.file, self.number, start // CHUNK)
            for first, _ in runs(had, now, 1):
                digest = had[first * DIGEST : (first + 1) * DIGEST]
                if digest == packed or packs.has(digest, self.have):
                    packed = digest
                    continue
                data = file.read(tree, old.path, (start + first) * BLOCK, BLOCK)
                data = data[: min(BLOCK, old.size - (start + first) * BLOCK)]
                if digest_of(data) != digest:  # An interrupted patch overwrote the block.
                    data = packs.read(digest) or b""
                if data:
                    yield digest, data

    # --- Patch ---

    def patch(self, fill: Fill, copies: EarlyCopies | None = None) -> None:
        """Update the files of the second copy. Call finish() afterwards. Raises OSError."""
        for _ in self.steps(fill, copies):
            pass

    def steps(self, fill: Fill, copies: EarlyCopies | None = None) -> Generator[None]:
        """Work like patch(), but yield after each MiB and each file, so that other work can run."""
        for root, path, _ in self.unwanted():
            tree = self.trees[root]
            with (
                contextlib.suppress(FileNotFoundError, NotADirectoryError),
                tree.path_in_errors(path),
            ):
                tree.remove(path)
            yield
        wanted = self.wanted()
        first = list(islice(wanted, REMEMBERED))
        self.is_many, self._wanted = len(first) > FEW, first if len(first) < REMEMBERED else []
        for row in chain(first, wanted):
            with self.trees[row.root].path_in_errors(row.path):
                yield from self._make(row, fill, copies)
            yield

    def _make(self, row: Row, fill: Fill, copies: EarlyCopies | None) -> Iterator[None]:
        match row.kind:
            case EntryKind.DIRECTORY:
                self._directory(row)
            case EntryKind.SYMLINK:
                self._link(row)
            case _ if self._is_small(row) and row.born <= self.have and self._is_unchanged(row):
                self._intact.append(row.id)
            case _ if self._is_small(row) and self._is_missing(row):
                for _, data in self._only_block(row, fill):
                    self.create_small(row, data)
            case _ if copies is None or not copies.put(row, self.trees[row.root].place(row.path)):
                yield from self._file(row, fill)

    def _is_unchanged(self, row: Row) -> bool:
        """Return whether a doubtful file of one block has the stat() and the content of its row.

        Unlike _file(), this does not open the file for writing, which would cause an inotify event.
        """
        try:
            fd = self.trees[row.root].open(row.path, disk.READ)
        except OSError:
            return False
        try:
            found = os.fstat(fd)
            if found.st_nlink != 1 or row.sign(self.side) != signature(found):
                return False
            return not row.size or is_content_of(row, os.pread(fd, row.size, 0))
        finally:
            os.close(fd)

    def _only_block(self, row: Row, fill: Fill) -> Iterable[tuple[int, bytes]]:
        if (known := self.catalog.small_files.get(row.digest)) or not row.size:
            return [(0, known.content if known else b"")]
        return fill(row, 0, self.rows.chunk(row.file, self.number, 0), -1)

    def _is_small(self, row: Row) -> bool:
        return self.is_many and row.size <= BLOCK and bool(row.path)

    def _is_missing(self, row: Row) -> bool:
        return self._is_in_new(row) or self.trees[row.root].stat(row.path) is None

    def _is_in_new(self, row: Row) -> bool:
        return (row.root, parent_of(row.path)) == self._new_directory

    def create_small(self, row: Row, content: bytes | memoryview) -> bool:
        """Create a file of at most one block in the second copy, with content and metadata at once.

        This shortcut applies only if the update writes more than FEW entries. Return False, and
        write nothing, if the shortcut does not apply or the file exists. Raises OSError.
        """
        if not self._is_small(row):
            return False
        tree = self.trees[row.root]
        place = tree.place(row.path) if self._is_in_new(row) else tree.place_to_change(row.path)
        try:
            fd = disk.create(place.directory, place.name)
        except FileExistsError:
            return False
        try:
            disk.write(fd, content, 0)
            self._complete(row, fd)
        finally:
            os.close(fd)
        self.catalog.meter.add(entries=1, size=len(content))
        return True

    def _complete(self, row: Row, fd: int) -> None:
        self._signatures += _set_header(row, fd)
        self._made.append(row.id)

    def _directory(self, row: Row) -> None:
        tree = self.trees[row.root]
        found = tree.stat(row.path)
        if found is not None and stat.S_ISDIR(found.st_mode):
            return
        if found is not None:
            tree.remove(row.path)
        place = tree.place_to_change(row.path)
        disk.make_directory(place.directory, place.name)
        self.catalog.meter.add(entries=1)
        self._new_directory = row.root, row.path
        if not row.path:
            self._label(row.root, tree.directory(b""))
        elif self.is_many and disk.may_set_mode_early(row.mode):
            self._complete(row, tree.directory(row.path))

    def _label(self, root: int, fd: int) -> None:
        """Copy the live files' SELinux label to a new second copy, whose entries inherit it."""
        disk.copy_label(self._live[root].full_path(b""), fd)

    def _link(self, row: Row) -> None:
        tree = self.trees[row.root]
        tree.remove(row.path)
        place = tree.place(row.path)
        disk.make_link(place.directory, place.name, row.target)
        disk.set_link_owner(place.directory, place.name, row.uid, row.gid)

    def _file(self, row: Row, fill: Fill) -> Generator[None]:
        fd, known = self._open(row)
        unwritten = 0
        is_same = known is not None and known.id == row.id
        try:
            had = yield from self._current_digests(row, fd, known)
            found = os.fstat(fd)
            if found.st_size > row.size:
                disk.truncate(fd, row.size)
            for start, digests in self.rows.digests(row.file, self.number):
                have = had(start // CHUNK)
                for first, count in runs(digests, have, RUN):
                    is_same = False
                    wanted = digests[first * DIGEST : (first + count) * DIGEST]
                    if _make_hole(fd, start + first, wanted, found.st_size):
                        yield
                        continue
                    for index, data in fill(row, start + first, wanted, fd):
                        disk.fill(fd, data, index * BLOCK)
                        self.catalog.meter.add(size=len(data))
                        unwritten += len(data)
                    if unwritten >= WRITEBACK_BYTES:
                        disk.start_writeback(fd)
                        unwritten = 0
                    yield
            if os.fstat(fd).st_size < row.size:
                disk.truncate(fd, row.size)
            if is_same:
                self._intact.append(row.id)
        finally:
            os.close(fd)

    def _open(self, row: Row) -> tuple[int, Row | None]:
        """Open this file of the second copy for writing, and create it if needed.

        Return the descriptor and the file's old row. The old row is None unless stat() shows that
        the file still has the content which that row describes.
        """
        tree = self.trees[row.root]
        found = tree.stat(row.path)
        if found is None or not stat.S_ISREG(found.st_mode) or found.st_nlink != 1:
            return self._create(row, exists=found is not None), None
        old = self.rows.at(self.have, row.root, row.path)
        known = old is not None and old.sign(self.side) == signature(found)
        place = tree.place(row.path)
        if not disk.has_access(place.directory, place.name, os.R_OK | os.W_OK):
            disk.add_permissions(place.directory, place.name, stat.S_IRUSR | stat.S_IWUSR)
            known = False
        try:
            return tree.open(row.path, disk.WRITE), old if known else None
        except OSError as error:  # The file is another user's, or is a program that runs.
            if error.errno not in {errno.EACCES, errno.EPERM, errno.ETXTBSY}:
                raise
            return self._create(row, exists=True), None

    def _create(self, row: Row, *, exists: bool) -> int:
        tree = self.trees[row.root]
        if exists:
            tree.remove(row.path)
        place = tree.place_to_change(row.path)
        fd = disk.create(place.directory, place.name)
        self.catalog.meter.add(entries=1)
        if not row.path:
            self._label(row.root, fd)
        return fd

    def _current_digests(
        self, row: Row, fd: int, known: Row | None
    ) -> Generator[None, None, Callable[[int], bytes]]:
        """Return a function that tells which blocks the open file `fd` has before it is updated.

        That function takes the index of a chunk, and returns its digests. They come from the old
        row `known`. If that row is None or the file is doubtful, the file is hashed instead. Call
        this with `yield from`, because it yields after each PIECE.
        """
        if known is not None and not self.doubted(row.root, row.path):
            return lambda chunk: self.rows.chunk(known.file, self.have, chunk)
        found = bytearray()
        for piece in pieces(fd, min(os.fstat(fd).st_size, row.size), NOTHING_KNOWN):
            found += piece.digests
            yield
        return lambda chunk: bytes(found[chunk * CHUNK * DIGEST : (chunk + 1) * CHUNK * DIGEST])

    # --- Finish ---

    def finish(self) -> None:
        """Set the modes, owners and times of the written entries, and sync them to disk.

        Call this within a transaction. Raises OSError.
        """
        fds: list[int] = []
        names = 0
        places = range(0, len(self._signatures), SIGNATURE)
        signs = (self._signatures[at : at + SIGNATURE] for at in places)
        self.catalog.db.executemany(self._sign_query, zip(signs, self._made, strict=True))
        with contextlib.ExitStack() as last:
            for names, row in enumerate(self._to_finish(), start=1):
                with contextlib.ExitStack() as now, self.trees[row.root].path_in_errors(row.path):
                    fd = self._open_to_finish(row)
                    if fd is not None:
                        (last if names <= FEW else now).callback(os.close, fd)
                        fds.append(fd)
                    self._set(row, fd)
            is_locked = self._lock_directories()
            # The files in `_intact` need a sync too, although this update has not written them. Our
            # scheduler may have written them while they were live, and never synced them.
            is_many = self.is_many or names + sum(1 for _ in self.unwanted()) > FEW
            if is_locked or self._intact or is_many:
                for parent in {os.fstat(fd).st_dev: fd for fd in self.parents}.values():
                    disk.sync_all(parent)
                return
            # The first fsync commits the file system's journal, also for the other files. So the
            # later calls cost less.
            for fd in fds:
                disk.sync(fd)
            self._sync_directories()

    def _to_finish(self) -> Iterator[Row]:
        """Yield the entries that the update has written, to set their mode, owner and time.

        A directory whose mode would forbid this process to read or enter it is not yielded.
        _lock_directories() sets that mode at the end.
        """
        for row in self._touched():
            if row.kind == EntryKind.DIRECTORY and row.mode & _READ_AND_ENTER != _READ_AND_ENTER:
                self.trees[row.root].unlocked.add(row.path)
            else:
                yield row

    def _lock_directories(self) -> bool:
        """Take back the extra permissions that the update gave to directories of the second copy.

        Return whether any directory got its own mode back.
        """
        is_locked = False
        for root, tree in enumerate(self.trees):
            # Opening one directory may add permissions to the directories above it.
            while tree.unlocked:
                path = max(tree.unlocked)
                row = self.rows.at(self.number, root, path)
                if row is not None and row.kind == EntryKind.DIRECTORY:
                    with tree.path_in_errors(path):
                        self._set(row, tree.directory(path))
                    is_locked = True
                tree.unlocked.discard(path)
            if is_locked:
                tree.forget()
        return is_locked

    def _touched(self) -> Iterator[Row]:
        """Yield the entries that the update has written and that still need their metadata set."""
        return self._wanted_without(self._intact + self._made)

    def _wanted_without(self, ids: array[int]) -> Iterator[Row]:
        done = array("q", sorted(ids))

        def is_left(number: int) -> bool:
            at = bisect_left(done, number)
            return at == len(done) or done[at] != number

        if self._wanted:
            return (row for row in self._wanted if is_left(row.id))
        return self.rows.to_make(self.number, self.have, is_left)

    def _open_to_finish(self, row: Row) -> int | None:
        """Return a descriptor, or None for a symbolic link, which cannot be opened."""
        if row.kind == EntryKind.SYMLINK:
            return None
        flags = disk.READ if row.kind == EntryKind.FILE else disk.DIRECTORY
        return self.trees[row.root].open(row.path, flags)

    def _set(self, row: Row, fd: int | None) -> None:
        if fd is None:
            found = self.trees[row.root].stat(row.path)
            sign = signature(found) if found is not None else None
        else:
            sign = _set_header(row, fd)
        self.catalog.db.execute(self._sign_query, (sign, row.id))

    def _sync_directories(self) -> None:
        changed = {(row.root, parent_of(row.path)) for row in self._touched() if row.path}
        changed |= {(root, parent_of(path)) for root, path, _ in self.unwanted() if path}
        for root, path in sorted(changed):
            found = self.trees[root].stat(path)
            if found is not None and stat.S_ISDIR(found.st_mode):
                disk.sync(self.trees[root].directory(path))
        for parent in self.parents:
            disk.sync(parent)


def _set_header(row: Row, fd: int) -> bytes:
    """Set the mode, the owner and a file's time from `row`, and return the new signature."""
    disk.set_mode(fd, row.mode, row.uid, row.gid)
    if row.kind == EntryKind.FILE:
        disk.set_time(fd, row.mtime_ns)
    return signature(os.fstat(fd))


def _make_hole(fd: int, first: int, digests: bytes, old_size: int) -> bool:
    """If the blocks with these digests are all zeros, make them a hole in the open file.

    The blocks begin at block `first`, and `old_size` is the file's size before the update. Return
    whether they are a hole now, so that their content need not be read from anywhere.
    """
    count = len(digests) // DIGEST
    if digests != ZERO_DIGEST * count:
        return False
    return first * BLOCK >= old_size or disk.punch(fd, first * BLOCK, count * BLOCK)


# --- Rot: a failing disk altered a file of the second copy, and stat() shows no change ---
#
# Before a received version is written to the second copy, the next AT_ONCE bytes of the second copy
# are verified, in at most FILES files. A smaller state is verified completely. If a state needs n
# such checks, a damaged file can be installed as a live file in at most n versions before a check
# finds it. Rot is never sent to a peer, because files/blocks.py checks each block.
#
# A version in which only journals grow verifies nothing. The periodic comparison reads both copies
# instead (background_comparison.py).

AT_ONCE = 32 << 20
# One check opens at most this many files, because small files take longer to open than to read.
FILES = 1000


class RotCheck:
    def __init__(self) -> None:
        self._next = (-1, b"", 0)  # The next check begins at this root, path and block.
        self._rotten: list[tuple[int, bytes]] = []
        # The entries from add(), for each of the two sides. True means rot.
        self._added: tuple[dict[EntryPath, bool], ...] = {}, {}

    def add(self, side: int, entry: EntryPath, *, is_rot: bool) -> None:
        """Note a file that differs from the catalog, for repair once `side` is the second copy."""
        self._added[side][entry] = is_rot

    def has_added(self, side: int) -> bool:
        return bool(self._added[side])

    def doubt_added(self, update: SecondCopyUpdate) -> None:
        """Make `update` repair the files that add() has recorded for its side.

        A file without rot is skipped if its stat() matches the catalog again. Call this within a
        transaction.
        """
        added = self._added[update.side]
        rotten = sorted(entry for entry, is_rot in added.items() if is_rot)
        if added:
            update.survey(set(added))
        update.doubt(rotten)
        self._rotten += rotten
        added.clear()

    def rotten(self) -> list[tuple[int, bytes]]:
        """Return the root and the path of each damaged file that was found since the last call."""
        found, self._rotten = self._rotten, []
        return found

    def walk(self, update: SecondCopyUpdate) -> None:
        """Compare up to AT_ONCE bytes of the second copy with the catalog's hashes, to find rot.

        Each call continues where the last one stopped. The update then repairs the damaged
        files. Call this after update.survey(), in the same transaction.
        """
        left = AT_ONCE // BLOCK
        root, path, first = self._next
        self._next = (-1, b"", 0)
        for count, row in enumerate(update.rows.files_from(update.have, root, path)):
            first = first if (row.root, row.path) == (root, path) else 0
            if count == FILES or not left:
                self._next = row.root, row.path, first
                return
            last = min(blocks_of(row.size), first + left)
            if not _is_intact(update, row, first, last) and not update.doubted(row.root, row.path):
                self._rotten.append((row.root, row.path))
                update.doubt([(row.root, row.path)])
            left -= max(0, last - first)
            if last < blocks_of(row.size):
                self._next = row.root, row.path, last
                return


def _is_intact(update: SecondCopyUpdate, row: Row, first: int, last: int) -> bool:
    """Return whether blocks `first` up to `last` of a file of the second copy match their digests.

    A file that we may not read is taken as intact.
    """
    try:
        fd = update.trees[row.root].open(row.path, disk.READ)
    except PermissionError:  # The file's mode forbids reading, and we are not root.
        return True
    except OSError as error:
        if error.errno not in _NO_FILE:
            raise
        return False
    try:
        if not stat.S_ISREG(os.fstat(fd).st_mode):
            return False
        for start in range(first - first % RUN, last, RUN):
            at = start % CHUNK * DIGEST
            wanted = update.rows.chunk(row.file, update.have, start // CHUNK)[at:][: RUN * DIGEST]
            length = min(RUN * BLOCK, row.size - start * BLOCK)
            if digests_of(os.pread(fd, length, start * BLOCK)) != wanted:
                return False
    finally:
        os.close(fd)
    return True
