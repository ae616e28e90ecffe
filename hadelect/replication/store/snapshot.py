"""Takes a snapshot: a version of the scheduler's files as they all were at one instant.

The scheduler goes on writing to these live files meanwhile. A snapshot first collects the changed
entries into the pending version, which is the next version in the catalog. Then it collects the
entries that were written meanwhile (watching/watches.py), until a round finds no change. So if a
scheduler writes one file and then another, no version has the second write without the first. Files
that only grow need not stop growing. They are taken at the length that they had at that instant.
The files of single jobs may keep changing too, if the scheduler's module names their directories
(job_files.py).

Then the snapshot copies the changed blocks to the second copy (second_copy.py). Small files and
large new files come from the caches in files/blocks.py, and other blocks from the live files. Each
block is verified. If a block has changed since it was hashed, the snapshot begins again. It does
not begin again while a scheduler with directories of jobs runs, because that could go on for ever.

inotify does not report a write by io_submit. If such a write comes during a snapshot, the version
may lack it, and yet have a later write to another file. The check of the open files finds the write
for the next version.
"""

import contextlib
import errno
import itertools
import os
import stat
import time
from collections.abc import Callable, Iterable, Iterator

from xxhash import xxh3_128_digest

from hadelect.config.replication import never
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.replication.versions import Lineage
from hadelect.replication.files import disk
from hadelect.replication.files.blocks import (
    NOTHING_KNOWN,
    PIECE,
    EarlyCopies,
    ExpectedBlocks,
    KnownBlocks,
    OnNewBlock,
    Piece,
    pieces,
)
from hadelect.replication.files.catalog import (
    CHUNK,
    PendingFile,
    PendingVersion,
    Row,
    Sign,
    is_content_of,
)
from hadelect.replication.files.disk import EmptyStateError, StoreError, UnstableError
from hadelect.replication.files.file_tree import (
    NOT_PERMITTED,
    EntryPath,
    ScannedEntry,
    Tree,
    TreeScan,
    View,
    kind_of,
    mode_of,
    recent,
    signature,
    too_long,
)
from hadelect.replication.files.manifest import (
    BLOCK,
    DIGEST,
    MAX_SIZE,
    SUM,
    BlockRef,
    EntryChange,
    EntryKind,
    blocks_of,
    digest_of,
    digests_of,
    header_hash,
    length_of,
    nearest_time,
)
from hadelect.replication.files.small_files import SmallFile
from hadelect.replication.store.job_files import JobFiles
from hadelect.replication.store.room import NoRoomForSecondCopyError, Patch
from hadelect.replication.store.second_copy import Fill, SecondCopyUpdate
from hadelect.replication.store.store_parts import StoreParts
from hadelect.replication.watching.journals import Journal
from hadelect.replication.watching.watches import EVERYWHERE, Watches, is_small
from hadelect.schedulers.habits import NO_HABITS, Habits

# --- Collect: each live entry whose stat() signature has changed goes into the pending version ---
#
# 1. An entry's signature is taken before its content is read. If the signature is the same
#    afterwards, and is old enough to be trusted, then the content was the same all the while.
# 2. If two readings of a file give the same blocks, the file had this content at the instant
#    between the readings. For a file that only grows, the content at an instant is the beginning of
#    the later content, up to the size at that instant.
# 3. A journal is a file to which the scheduler only appends. Only its end is read, as long as
#    watching/journals.py allows that. Its entry then gets no signature, because a signature says
#    that all of the content was read.
#
# An entry that cannot be copied does not stop the snapshot. The version retains the entry's older
# content, and a warning names the entry until it has been copied.

# The most bytes of holes in one file. A version lists every block, even in a hole, so 1 TiB takes
# 768 MiB in the catalog.
MAX_HOLES = 1 << 40
LEAST_JOURNAL = 3 * BLOCK  # A journal of fewer bytes has no middle that could be skipped.


def why_too_large(file: os.stat_result) -> str:
    is_too_large = file.st_size > min(MAX_SIZE, file.st_blocks * 512 + MAX_HOLES)
    return f"its size of {file.st_size} bytes is too large" if is_too_large else ""


class Collector:
    """Reads changed files into the pending version."""

    def __init__(
        self, pending: PendingVersion, side: int, trees: list[Tree], fresh: OnNewBlock
    ) -> None:
        """`side` is the live side. `fresh` gets changed blocks, as in KnownBlocks."""
        self.pending = pending
        self.side = side
        self.trees = trees
        # The files that were only appended to since they were read.
        self.growing: set[EntryPath] = set()
        # The entries that changed too recently for their signature to be trusted.
        self.unproven: set[EntryPath] = set()
        # The entries that were not copied, each with the reason.
        self.unreadable: dict[EntryPath, str] = {}
        self.has_too_large_file = False
        # While this is false, a file that has grown is read again, and is not added to `growing`.
        self.first_round_is_over = False
        self.is_live = True  # The signatures of a saved copy's files are not recorded.
        self._fresh = fresh
        # With None, files are only compared, and not copied.
        self.early_copies: EarlyCopies | None = None
        self.keep_open: Callable[[EntryPath, int], None] = lambda *_: None
        # With None, journals are read whole, like other files.
        self.watches: Watches | None = None
        self._seed: int = pending.catalog.get("seed")

    def collect(self, found: ScannedEntry) -> bool:
        """Update one entry of the pending version from the disk. Raises OSError.

        `found` must come from a scan of that version. Return True if the entry has changed, or if
        it was removed or replaced while it was read.
        """
        row = found.row
        self.pending.remember(found.root, found.path, row)
        if found.stat is None:
            if row is not None:
                self.pending.drop(row)
            return row is not None
        size = found.stat.st_size if stat.S_ISREG(found.stat.st_mode) else 0
        self.pending.catalog.meter.add(entries=1, size=size)
        try:
            match kind_of(found.stat):
                case EntryKind.FILE:
                    return self._file(found, row)
                case EntryKind.SYMLINK:
                    return self._link(found)
                case _:
                    return self._directory(found)
        except FileNotFoundError, NotADirectoryError:  # The entry was removed meanwhile.
            if row is not None:
                self.pending.drop(row)
            return True
        except PermissionError:
            return self._leave_out(found, NOT_PERMITTED)
        except OSError as error:
            error.filename = self.trees[found.root].full_path(found.path)
            raise

    def _leave_out(self, found: ScannedEntry, why: str) -> bool:
        """Record `why` this file cannot be copied, for a warning, and leave its new content out.

        If the pending version already has a file at this path, that older content stays. An entry
        of another kind is removed. Return whether an entry was removed.
        """
        self.unreadable[found.root, found.path] = why
        row = self.pending.at(found.root, found.path)
        if row is None or row.kind == EntryKind.FILE:
            return False
        self.pending.drop(row)
        return True

    def drop_orphans(self) -> bool:
        """Remove the entries whose parent directory is missing, and return whether there were any.

        Peers refuse a version with such an entry, and no scan reaches it. Earlier releases left
        such entries behind when a file took the place of a directory.
        """
        number = self.pending.number
        waiting = self.pending.db.execute(
            "SELECT DISTINCT root, parent FROM entries WHERE born <= ?1 AND died > ?1 "
            "AND parent NOTNULL EXCEPT "
            "SELECT root, path FROM entries WHERE born <= ?1 AND died > ?1 AND kind = ?2",
            (number, EntryKind.DIRECTORY),
        ).fetchall()
        found = bool(waiting)
        while waiting:
            for row in self.pending.rows.below(number, *waiting.pop()):
                self.pending.drop(row)
                waiting.append((row.root, row.path))
        return found

    def _header(
        self, found: ScannedEntry, stat: os.stat_result, kind: EntryKind, mode: int = 0
    ) -> EntryChange:
        return EntryChange(found.root, found.path, kind, mode, stat.st_uid, stat.st_gid, mtime_ns=0)

    def _directory(self, found: ScannedEntry) -> bool:
        assert found.stat is not None
        mode = mode_of(found.stat, self.trees[found.root].directory(found.path))
        change = self._header(found, found.stat, EntryKind.DIRECTORY, mode)
        sign = self._sign(found, found.stat)
        return self.pending.put(change, header_hash(change).digest(), 0, sign)

    def _link(self, found: ScannedEntry) -> bool:
        assert found.stat is not None
        place = self.trees[found.root].place(found.path)
        try:
            target = os.readlink(place.name, dir_fd=place.directory)
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
            return True  # The entry is no longer a link.
        header = self._header(found, found.stat, EntryKind.SYMLINK)
        change = replace(header, target=os.fsencode(target))
        sign = self._sign(found, found.stat)
        return self.pending.put(change, header_hash(change).digest(), 0, sign)

    def _sign(self, found: ScannedEntry, stat: os.stat_result) -> Sign:
        if not self.is_live:
            return None
        if not recent(stat):
            return self.side, signature(stat)
        self.unproven.add((found.root, found.path))
        return self.side, None

    def read_growing(self, found: ScannedEntry) -> None:
        """Read a file that is still growing, but only up to the size in `found.stat`."""
        # If the file has gone or cannot be read, the next round notices that.
        with contextlib.suppress(FileNotFoundError, NotADirectoryError, PermissionError):
            self._file(found, None)

    def _file(self, found: ScannedEntry, row: Row | None) -> bool:
        try:
            fd = self.trees[found.root].open(found.path, disk.READ)
        except OSError as error:
            if error.errno not in {errno.ELOOP, errno.ENXIO}:
                raise
            return True  # The entry has become a symbolic link or a socket.
        try:
            stat = _stat_before_growth(found, os.fstat(fd))
            if kind_of(stat) is not EntryKind.FILE:
                return True
            if why := why_too_large(stat):
                self.has_too_large_file = True
                return self._leave_out(found, why)
            ours = self.first_round_is_over and row is not None and row.born == self.pending.number
            if ours and row and row.size < stat.st_size and self._was_only_appended(fd, stat, row):
                self.growing.add((found.root, found.path))
                self.pending.sign(row.id, self.side, None)
                return False
            if journal := self._journal(fd, (found.root, found.path)):
                return self._read_journal(fd, stat, found, journal)
            read = self._read_new_block if row is None and 0 < stat.st_size <= BLOCK else self._read
            return read(fd, stat, found, self._sign(found, stat))
        finally:
            os.close(fd)

    def _was_only_appended(self, fd: int, stat: os.stat_result, row: Row) -> bool:
        """Return whether the open file still begins with the content that `row` has recorded."""
        if self._may_skip_middle(fd, stat, row):
            return True
        found = pieces(fd, row.size, self._known(row.file))
        return b"".join(piece.digests for piece in found) == self._digests(row)

    def _digests(self, row: Row) -> bytes:
        chunks = self.pending.rows.digests(row.file, self.pending.number)
        return b"".join(digests for _, digests in chunks)

    def _known(self, file: int) -> KnownBlocks:
        """Return the hashes that the pending version already has for the Row.file `file`."""

        def known(first: int) -> tuple[bytes, bytes]:
            chunk, at = divmod(first, CHUNK)
            digests, sums = self.pending.rows.digests_and_sums(file, self.pending.number, chunk)
            return digests[at * DIGEST :], sums[at * SUM :]

        return KnownBlocks(self._seed, known, self._fresh)

    def _read(self, fd: int, stat: os.stat_result, found: ScannedEntry, sign: Sign) -> bool:
        blocks = PendingFile(self.pending, found.root, found.path)
        known = KnownBlocks(self._seed, NOTHING_KNOWN.since, self._fresh)
        entry = found.root, found.path
        if not blocks.fresh:
            known = self._known(blocks.file)
        if stat.st_size > PIECE:
            self.keep_open(entry, fd)
        if self.early_copies is not None:
            self.early_copies.drop(entry)
            # A file without a trusted signature will be read again, so an early copy is useless.
            if blocks.fresh and sign is not None and sign[1] is not None:
                known = replace(known, copy=self.early_copies.begin(entry, fd, stat.st_size))
        size = _put_pieces(blocks, 0, pieces(fd, stat.st_size, known))
        if known.copy is not None and self.early_copies is not None:
            changed = signature(os.fstat(fd)) != signature(stat)
            if changed or not known.copy.is_complete:
                self.early_copies.drop(entry)
        is_changed = blocks.end(self._file_header(fd, stat, found, size), sign)
        if is_changed and 0 < size <= BLOCK:
            self._remember(entry, os.pread(fd, size, 0))
        return is_changed

    def _remember(self, entry: EntryPath, content: bytes) -> None:
        """Keep a small file for the peers, because the second copy may have no room for it."""
        row = self.pending.at(*entry)
        if row is not None and is_content_of(row, content):
            self.pending.catalog.small_files.put(row.digest, SmallFile(digest_of(content), content))

    def _read_new_block(
        self, fd: int, stat: os.stat_result, found: ScannedEntry, sign: Sign
    ) -> bool:
        """Read a new file of one block, such as a job's script, with less work than _read()."""
        data = os.pread(fd, stat.st_size, 0)
        if len(data) < stat.st_size or self.pending.at(found.root, found.path) is not None:
            return self._read(fd, stat, found, sign)
        if self.early_copies is not None:  # A large file may have had this name a moment ago.
            self.early_copies.drop((found.root, found.path))
        digest, checksum = digest_of(data), xxh3_128_digest(data, self._seed)
        self._fresh(digest, memoryview(data))
        change = self._file_header(fd, stat, found, len(data))
        entry_digest = self.pending.put_new_block(change, digest, checksum, sign)
        self.pending.catalog.small_files.put(entry_digest, SmallFile(digest, data))
        return True

    def _file_header(
        self, fd: int, stat: os.stat_result, found: ScannedEntry, size: int
    ) -> EntryChange:
        access = mode_of(stat, fd), stat.st_uid, stat.st_gid
        mtime_ns = nearest_time(stat.st_mtime_ns)
        return EntryChange(found.root, found.path, EntryKind.FILE, *access, size, mtime_ns)

    # --- Journals ---

    def _journal(self, fd: int, entry: EntryPath) -> Journal | None:
        return self.watches.journals.find(entry, fd) if self.watches else None

    def _read_journal(
        self, fd: int, stat: os.stat_result, found: ScannedEntry, journal: Journal
    ) -> bool:
        old, sign = self.pending.at(found.root, found.path), self._sign(found, stat)
        if old is not None and old.born < self.pending.number and old.digest == journal.digest:
            journal.is_held = True
        end = self._read_end(fd, stat, old) if old and journal.has_only_grown(old, stat) else None
        if old is not None and end is not None:
            blocks = PendingFile(self.pending, found.root, found.path)
            size = _put_pieces(blocks, old.size // BLOCK, end)
            changed = blocks.end(self._file_header(fd, stat, found, size), (self.side, None))
        else:
            before = self._digests(old)[: old.size // BLOCK * DIGEST] if old else b""
            journal.begin_whole_reading()
            changed = self._read(fd, stat, found, sign)
            if journal.is_held and (row := self.pending.at(found.root, found.path)):
                journal.is_rewritten |= not self._digests(row).startswith(before)
        new = self.pending.at(found.root, found.path)
        assert new is not None
        journal.digest, journal.ctime_ns = new.digest, stat.st_ctime_ns
        return changed

    def _read_end(self, fd: int, stat: os.stat_result, old: Row) -> list[Piece] | None:
        """Hash what was appended to a journal since `old`, including the last incomplete block.

        Return None if the whole file must be read instead, because it is small or may have changed
        in the middle.
        """
        if old.size < LEAST_JOURNAL:
            return None
        end = list(pieces(fd, stat.st_size, self._known(old.file), old.size // BLOCK))
        # This check comes last, so that it also notices a change during the reading.
        return end if self._may_skip_middle(fd, stat, old) else None

    def _may_skip_middle(self, fd: int, stat: os.stat_result, row: Row) -> bool:
        entry = row.root, row.path
        if self.watches is None or entry in self.watches.unseen.mapped or row.size < LEAST_JOURNAL:
            return False
        journal = self._journal(fd, entry)
        if journal is None or not journal.has_only_grown(row, stat):
            return False
        # The last block alone would prove little: it may hold a single newline.
        last_full = row.size // BLOCK - 1
        return self._is_unchanged(fd, row, 0, BLOCK) and self._is_unchanged(
            fd, row, last_full, row.size
        )

    def _is_unchanged(self, fd: int, row: Row, first: int, size: int) -> bool:
        """Return whether the open file matches `row`, from block `first` up to byte `size`."""
        data = os.pread(fd, size - first * BLOCK, first * BLOCK)
        count = blocks_of(size) - first
        wanted = self.pending.rows.expected(row.file, self.pending.number, first, count)
        return ExpectedBlocks(*wanted, self._seed).matches(data)


def _put_pieces(blocks: PendingFile, first: int, found: Iterable[Piece]) -> int:
    """Store the hashes from block `first` on. Return the offset at which the last block ends."""
    size = first * BLOCK
    for piece in found:
        if piece.length and size % BLOCK == 0:
            blocks.blocks(size // BLOCK, piece.digests, piece.sums)
            size += piece.length
    return size


def _stat_before_growth(found: ScannedEntry, now: os.stat_result) -> os.stat_result:
    """Return the scan's stat() if the file has grown since the scan, and otherwise `now`."""
    then = found.stat
    if then is not None and then.st_ino == now.st_ino and then.st_size < now.st_size:
        return then
    return now


# --- The snapshot ---

# A snapshot waits for the files to stop changing for at least ROUNDS rounds and at least
# SETTLE_CPU_SECONDS of CPU time. It counts CPU time because the machine may be busy.
ROUNDS = 5
SETTLE_CPU_SECONDS = 1.0
ATTEMPTS = 3  # The most attempts of a snapshot whose blocks change between hashing and copying.

MAX_WARNINGS = 20  # For each kind of warning about entries.

type LineageOf = Callable[[str], Lineage]  # Makes the lineage of a new version from its digest.


@frozen_struct
class PathsToCheck:
    """Where a snapshot looks for changed files.

    The snapshot calls stat() on `paths`, or on all paths if that is None, and reads the files whose
    stat() has changed. It also reads the files in `notified`, which were reported as written
    although their stat() may look unchanged. If `exact` is true, it reads all files at `paths`.
    """

    paths: tuple[EntryPath, ...] | None = EVERYWHERE
    exact: bool = False
    # stat() may miss a write, because the kernel sets the time when the write begins, while inotify
    # reports the write when it has ended.
    notified: frozenset[EntryPath] = frozenset()
    left_out: frozenset[bytes] = frozenset()  # Directories with these names are not entered.


def has_content(tree: Tree) -> bool:
    """Return whether the file tree has a file that is not empty, or a part we may not search."""
    try:
        return any(kind_of(found) is EntryKind.FILE and found.st_size for _, found in tree.walk())
    except PermissionError:
        return True


def refuse_unfit_roots(parts: StoreParts) -> None:
    for root in parts.roots:
        for why, remedy in never(root.path):
            raise StoreError(f"STATE_FILE: {root.path} {why}; {remedy}")


class SnapshotTaker:
    """Reads the scheduler's changed files, and lists a new version in the catalog.

    It does not copy the files to the second copy. Use it within a transaction of the catalog.
    """

    def __init__(
        self,
        parts: StoreParts,
        early_copies: EarlyCopies | None = None,
        trees: list[Tree] | None = None,
    ) -> None:
        """Begin a new version in the catalog, at first with the files of the held version.

        If `trees` is given, the snapshot reads these files of a saved copy instead of the live
        files. Raises StoreError if a root cannot be replicated, such as a mount point.
        """
        self.parts = parts
        refuse_unfit_roots(parts)
        self.side = parts.catalog.live
        self.pending = PendingVersion(parts.catalog)
        self.held = parts.catalog.version_of(self.side)
        # The pending version begins as the newest version. If that version was received but not
        # installed, go back to the held version.
        if parts.catalog.version_of(1 - self.side) > self.held:
            self.pending.rewind_to(self.held)
        self.trees = trees or [root.live for root in parts.roots]
        self.skipped: set[EntryPath] = set()
        fresh: OnNewBlock = parts.block_cache.put if trees is None else lambda *_: None
        self._collector = Collector(self.pending, self.side, self.trees, fresh)
        self._collector.early_copies = early_copies
        self._collector.is_live = trees is None
        # The last round has read a file with several hard links. inotify reports only one of its
        # names, so the next round checks all paths.
        self._linked = False
        # The files that have grown since the instant of the snapshot.
        self.growing: frozenset[EntryPath] = frozenset()
        self._jobs = JobFiles(NO_HABITS)
        # The jobs' files that _add_jobs() found deleted. The next snapshot removes them.
        self._vanished: set[EntryPath] = set()

    def prepare_copy(self, habits: Habits) -> None:
        """Prepare for a snapshot whose files will be copied, and not only compared.

        Such a snapshot may skip the middle of a journal. watching/journals.py lists the conditions.
        """
        self._collector.watches = self.parts.watches
        self._collector.keep_open = self.parts.block_cache.keep_open
        self._jobs = JobFiles(habits)

    def collect(self, to_check: PathsToCheck) -> bool:
        """Read the changed entries into the pending version. Return whether there were any."""
        changed = False
        self._linked = False
        for seen in self._found(to_check):
            found = self._jobs.without_draft(seen, self.trees[seen.root])
            changed |= self._collector.collect(found)
            self._linked |= found.stat is not None and _is_linked(found.stat)
        return changed

    def _found(self, to_check: PathsToCheck) -> Iterator[ScannedEntry]:
        rows = self.pending.rows
        for index, tree in enumerate(self.trees):
            tree.forget()
            view = View(rows, self.pending.number, self.side, index, tree)
            notified = frozenset(path for root, path in to_check.notified if root == index)
            scan = TreeScan(
                view, exact=to_check.exact, notified=notified, left_out=to_check.left_out
            )
            yield from scan.among(to_check.paths)
            self.skipped |= {(index, path) for path in scan.skipped}
            for path, why in scan.unreadable.items():
                self._collector.unreadable[index, path] = why

    def settle(self, to_check: PathsToCheck) -> bool:
        """Read the changed files again and again, until none has changed during the last round.

        The pending version then shows the files as they all were at one instant, apart from the
        jobs' files. The first round checks `to_check`, and each later round checks what was written
        meanwhile.

        Return False if the first round found no change, not even of a modification time. Raises
        UnstableError if the files do not stop changing.
        """
        healed = to_check.paths is EVERYWHERE and self._collector.drop_orphans()
        if not self.collect(to_check) and not self.pending.retimed and not healed:
            return False
        self._collector.first_round_is_over = True
        until = time.thread_time() + SETTLE_CPU_SECONDS
        for turn in itertools.count(1):
            taken, self._collector.growing = self.growing, set()
            moved = self.collect(self._next_paths())
            self.growing = frozenset(self._collector.growing)
            if not moved and self.growing <= taken:
                self._add_jobs()
                # A scan may have added an entry without its directory. Peers refuse such a version.
                if self.pending.orphan() is not None:
                    self._collector.drop_orphans()
                return True
            if turn >= ROUNDS and time.thread_time() >= until:
                break
            self._read_growing_files()
        raise UnstableError("the files of STATE_FILE change faster than they can be read")

    def _next_paths(self) -> PathsToCheck:
        """Return the paths that the snapshot must check again, because they may have just changed.

        These are the paths that inotify has reported since the last round of reading, the
        memory-mapped files, and the files that were too new for their stat() to be trusted. If
        inotify may have missed a write, all paths are checked.
        """
        written = self.parts.watches.poll()
        again, self._collector.unproven = self._collector.unproven, set()
        suspects = self.parts.watches.unseen.mapped.union(written or (), again, self._jobs.drafts)
        notified = self._jobs.postpone(suspects, everywhere=written is EVERYWHERE)
        if written is EVERYWHERE or self._linked:
            return PathsToCheck(notified=notified, left_out=self._jobs.directories)
        return PathsToCheck(tuple(sorted(notified)), notified=notified)

    def _add_jobs(self) -> None:
        """Read the jobs' files that were postponed, once a round has found no other change."""
        postponed = self._jobs.postponed
        paths = EVERYWHERE if postponed is EVERYWHERE else tuple(postponed)
        self._collector.first_round_is_over = False  # A file that has grown is read to its end.
        for found in self._found(PathsToCheck(paths, notified=frozenset(postponed or ()))):
            if found.stat is None:
                self._vanished.add((found.root, found.path))
            elif self._jobs.has(found.path):
                self._collector.collect(found)

    def _read_growing_files(self) -> None:
        """Read all files that are still growing, up to the sizes that they had at one instant.

        This is done after all other files have been read.
        """
        found = self._growing()
        for _ in range(ROUNDS):
            before, found = found, self._growing()
            if _sizes(found) == _sizes(before):
                break
        else:
            self.growing = frozenset()
        for one in found:
            self._collector.read_growing(one)

    def _growing(self) -> list[ScannedEntry]:
        every = [(root, path, self.trees[root].stat(path)) for root, path in sorted(self.growing)]
        return [
            ScannedEntry(root, path, found, None)
            for root, path, found in every
            if found is not None
        ]

    def dirty(self, to_check: PathsToCheck) -> bool:
        """Return whether the files at these paths differ from the held version."""
        unseen = self.parts.watches.unseen.take()
        found = self._found(replace(to_check, notified=to_check.notified | unseen))
        return any(map(self._collector.collect, found))

    def drop_orphans(self) -> bool:
        return self._collector.drop_orphans()

    def unproven(self) -> set[EntryPath]:
        """Return the entries of which dirty() could not prove that they match the held version."""
        return self._collector.unproven.union(self._collector.unreadable, self.skipped)

    def missing_root(self) -> str:
        """Return a message if a root has vanished since the held version, and otherwise ""."""
        for index, tree in enumerate(self.trees):
            if self.pending.rows.at(self.held, index, b"") and tree.stat(b"") is None:
                return f"{self.parts.roots[index].path} is not there any more"
        return ""

    def emptied(self) -> bool:
        """Return whether the held version has content, but all live files are empty or gone."""
        held = self.parts.catalog.version(self.held)
        if held is None or not held.size:
            return False
        return not any(map(has_content, self.trees))

    def refuse_empty(self) -> None:
        """Raise EmptyStateError if the state seems to have been deleted since the held version."""
        why = self.missing_root()
        if not why and self.emptied():
            why = "the files of STATE_FILE are all empty, but had content before"
        if why:
            raise EmptyStateError(f"{why}: no new version is recorded")

    def warnings(self) -> tuple[str, ...]:
        special = tuple(
            f"{self._shown(entry)} is neither a file, a directory nor a link: not replicated"
            for entry in sorted(self.skipped)[:MAX_WARNINGS]
        )
        rewritten = tuple(
            f"{self._shown(entry)} was changed in place, although the scheduler should only append"
            " to it. Earlier versions may lack that change; new ones have it. Until this file is"
            " replaced, all of it is read for each version, so the lag is longer"
            for entry in self.parts.watches.journals.rewritten()[:MAX_WARNINGS]
        )
        return special + rewritten + self.not_copied()

    def not_copied(self) -> tuple[str, ...]:
        """Return a warning for each entry that this snapshot could not read, up to a limit.

        The standbys lack these entries, or have older content for them.
        """
        entries = sorted(self._collector.unreadable.items())[:MAX_WARNINGS]
        return tuple(f"{self._shown(entry)} is not replicated: {why}" for entry, why in entries)

    def exceeds_limits(self) -> bool:
        """Return whether a readable entry was left out because no version can contain it."""
        paths = (path for _, path in self._collector.unreadable)
        return self._collector.has_too_large_file or any(map(too_long, paths))

    def _shown(self, entry: EntryPath) -> str:
        return disk.printable(self.trees[entry[0]].full_path(entry[1]))

    def result(
        self, lineage: Lineage | None, update: SecondCopyUpdate | None = None
    ) -> SnapshotResult:
        again = self.growing.union(self._collector.unreadable, self._jobs.drafts, self._vanished)
        return SnapshotResult(
            lineage, self.warnings(), self.not_copied(), self.exceeds_limits(), again, update
        )


def _sizes(found: list[ScannedEntry]) -> list[int]:
    return [one.stat.st_size for one in found if one.stat is not None]


def _is_linked(found: os.stat_result) -> bool:
    return stat.S_ISREG(found.st_mode) and found.st_nlink > 1


class _BlockChanged(Exception):
    """A block changed after it was hashed and before it was copied."""


@frozen_struct
class SnapshotResult:
    lineage: Lineage | None  # None if nothing has changed.
    warnings: tuple[str, ...]
    not_copied: tuple[str, ...]  # The warnings about entries that could not be read.
    exceeds_limits: bool
    # The entries that the next snapshot must read, because they have grown since, could not be
    # read, or were left out.
    again: frozenset[EntryPath]
    update: SecondCopyUpdate | None = None  # Updates the second copy to the new version.


@frozen_struct
class Order:
    # Returns the lineage of the new version. It is called when the pending version is stable, and
    # before the second copy changes.
    name: Callable[[PendingVersion], Lineage]
    exact: bool  # Read all files, even those that look unchanged.
    accept_empty: bool  # Allow a missing or empty state.
    always: bool = False  # Make a version even if nothing has changed.
    habits: Habits = NO_HABITS  # Set only while a scheduler with job directories runs.


def take_snapshot(parts: StoreParts, order: Order) -> SnapshotResult:
    """Make the live files a new version if they have changed, and copy it to the second copy.

    Raises UnstableError if the files keep changing, and EmptyStateError if they are missing or
    empty. Also raises OSError, and any error of the callback `order.name`.
    """
    try:
        for _ in range(ATTEMPTS):
            taken = _attempt(parts, order)
            if taken is not None:
                parts.watches.reset(taken.again)
                return taken
    finally:
        parts.block_cache.close()
        parts.early_copies.close()
    raise UnstableError(
        f"the files of STATE_FILE changed during each of {ATTEMPTS} attempts to copy them"
    )


def _attempt(parts: StoreParts, order: Order) -> SnapshotResult | None:
    """Try once to take a snapshot. Return None if a block changed before it was copied."""
    parts.reader.forget()
    held = parts.catalog.version(parts.catalog.live_number)
    parts.early_copies.reset(held.size if held is not None else 0)
    with parts.catalog.transaction():
        result = _make_pending_version(parts, order)
    update = result.update
    if update is None:
        if result.lineage is not None:
            _finish_without_second_copy(parts)
        return result
    parts.watches.surveyed()
    # A busy scheduler deletes some job's files during every long copy, so a retry would not help.
    missed: set[EntryPath] | None = set() if order.habits.job_directories else None
    try:
        parts.room.for_patch(update, Patch.SNAPSHOT)
        with parts.catalog.reading():
            update.patch(_blocks(parts, missed), parts.early_copies)
    except NoRoomForSecondCopyError:
        parts.room.is_second_copy_stopped = True
        _finish_without_second_copy(parts)
        return result
    except _BlockChanged:
        parts.abandon(update.number)
        return None
    parts.block_cache.close()  # With many files, the next step needs its memory.
    with parts.catalog.transaction():
        parts.finish(update, (0, 1), JobFiles(order.habits).has)
        update.doubt(missed or ())
    return result


def _finish_without_second_copy(parts: StoreParts) -> None:
    """Complete the pending version, whose content is only in the live files until they change."""
    for root in parts.roots:
        disk.sync_all(root.parent)
    with parts.catalog.transaction():
        parts.catalog.mark_complete(parts.catalog.head(), (parts.catalog.live,))


def _make_pending_version(parts: StoreParts, order: Order) -> SnapshotResult:
    """List the live files in the catalog as a new version, but do not copy them yet.

    The result has no `update` if there is no new version, or if Room.is_second_copy_stopped is
    true. The blocks that the copying will overwrite are stored in a pack, because older versions
    need them.
    """
    snapshot = SnapshotTaker(parts, parts.early_copies)
    snapshot.prepare_copy(order.habits)
    if order.exact:
        parts.watches.journals.suspect_all()
    pending = snapshot.pending
    held = parts.catalog.version(snapshot.held)
    written = parts.watches.since_version()
    notified = parts.watches.unseen.take().union(written or ())
    where = PathsToCheck(exact=order.exact, notified=notified)
    if (
        written is not EVERYWHERE
        and not order.exact
        and held is not None
        and not is_small(held.entries)
    ):
        where = PathsToCheck(tuple(sorted(notified)), notified=notified)
    changed = snapshot.settle(where)
    digest = pending.digest()
    same = held is not None and digest == held.lineage.version.digest and not pending.retimed
    if held is not None and (not changed or same) and not order.always:
        parts.catalog.erase(pending.number)
        return snapshot.result(None)
    if not order.accept_empty:
        snapshot.refuse_empty()
    lineage = order.name(pending)
    pending.set_lineage(lineage)
    if parts.room.is_second_copy_stopped:
        return snapshot.result(lineage)
    update = parts.survey(pending.number, everywhere=where.paths is EVERYWHERE, may_go_live=False)
    update.preserve(parts.packs, parts.room.for_pack)
    return snapshot.result(lineage, update)


def _blocks(parts: StoreParts, missed: set[EntryPath] | None) -> Fill:
    """Return a function that supplies the content which a snapshot writes to the second copy.

    The function takes each block from the snapshot's cache, from the live file, or from the file
    that was kept open. If the live file may not be read, it takes the held version's block. If the
    live file has changed since it was hashed, the function supplies zeros and adds the file to
    `missed`. If `missed` is None, it raises _BlockChanged instead.
    """

    def fill(row: Row, first: int, wanted: bytes, into: int) -> Iterator[tuple[int, bytes]]:
        kept = parts.block_cache.find(wanted)
        if kept is not None:
            yield first, kept
            return
        ref = BlockRef(row.root, row.path, first, len(wanted) // DIGEST)
        data, is_there = parts.reader.read_and_clone(ref, row.size, into)
        if digests_of(data) == wanted:
            if not is_there:
                yield first, data
        elif digests_of(data := parts.block_cache.read_open(ref, row.size)) == wanted:
            yield first, data
        elif not parts.reader.may_read_live(row):
            yield first, parts.reader.read(parts.catalog.live_number, ref)
        elif missed is None:
            raise _BlockChanged
        else:
            missed.add((row.root, row.path))
            yield first, bytes(length_of(ref, row.size))

    return fill
