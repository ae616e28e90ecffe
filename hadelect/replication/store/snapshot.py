"""A consistent snapshot of files that are being written: all of them at one instant.

First collect the changed entries. Then collect those that were written meanwhile (watches.py),
until a round finds no change. The result is the content at one instant: if a scheduler writes one
file and then another, no version has the second without the first. Files that only grow need not
stop; they are taken at the length that they had at that instant.

Then copy the changed blocks to the shadow. Small files and large new ones come from the caches in
blocks.py, others from the live files. Each block is verified; if one has changed meanwhile, the
attempt is repeated.
"""

import contextlib
import errno
import itertools
import os
import stat
import time
from collections.abc import Callable, Iterable, Iterator

from hadelect.config.replication import never
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.replication.versions import Lineage
from hadelect.replication.files import disk
from hadelect.replication.files.blocks import (
    NOTHING_KNOWN,
    EarlyCopies,
    ExpectedBlocks,
    KnownBlocks,
    OnNewBlock,
    Piece,
    pieces,
)
from hadelect.replication.files.catalog import CHUNK, PendingFile, PendingVersion, Row, Sign
from hadelect.replication.files.disk import EmptyStateError, StoreError, UnstableError
from hadelect.replication.files.file_tree import (
    NOT_PERMITTED,
    EntryPath,
    Found,
    Scan,
    Tree,
    View,
    kind_of,
    mode_of,
    recent,
    signature,
)
from hadelect.replication.files.manifest import (
    BLOCK,
    DIGEST,
    MAX_SIZE,
    SUM,
    BlockRef,
    EntryChange,
    Kind,
    blocks_of,
    digests_of,
    header_hash,
    nearest_time,
)
from hadelect.replication.store.room import Patch
from hadelect.replication.store.shadow import Fill, Shadow
from hadelect.replication.store.store_parts import StoreParts
from hadelect.replication.watching.journals import Journal
from hadelect.replication.watching.watches import EVERYWHERE, Watches, is_small

# --- Collect: every live entry whose signature has changed goes into the draft ---
#
# 1. An entry's signature is taken before its content is read. If it is the same afterwards (and
#    old enough to prove anything), the content was the same all the while.
# 2. A file whose content is read twice and is the same block by block had this content at the
#    instant between the two readings. Of a file that grows, the content of an instant is what
#    it begins with later, up to the size that it had then.
# 3. Of a journal only the end is read, as long as journals.py allows that. Its entry then gets no
#    signature, because a signature says that all of the content was read.
#
# An entry that cannot be copied stops nothing: the version keeps what it had there, and a warning
# names the entry until it has been copied.

# A version names every block, also of a hole: 1 TiB takes 768 MiB in the catalog.
MAX_HOLES = 1 << 40  # Bytes in one file.
LEAST_JOURNAL = 3 * BLOCK  # Bytes. A shorter journal has no middle that could be skipped.


class Collector:
    """Puts what is found on the live side into a draft."""

    def __init__(
        self, pending: PendingVersion, side: int, trees: list[Tree], fresh: OnNewBlock
    ) -> None:
        """`fresh` is called for each new block of a small file."""
        self.pending = pending
        self.side = side
        self.trees = trees
        # Files that were only appended to since they were read.
        self.growing: set[EntryPath] = set()
        self.unproven: set[EntryPath] = set()  # Too recent for their signature to be trusted.
        self.unreadable: dict[EntryPath, str] = {}  # Not copied, and why.
        self.first_round_is_over = (
            False  # The first round is over; before, rows may be from earlier reads.
        )
        self._fresh = fresh
        self.early_copies: EarlyCopies | None = None  # None: only compare, do not copy.
        self.watches: Watches | None = None  # None: journals are read whole, like other files.
        self._seed: int = pending.catalog.get("seed")

    def collect(self, found: Found) -> bool:
        """Whether the draft changed. Raises OSError."""
        row = self.pending.at(found.root, found.path)
        if found.stat is None:
            if row is not None:
                self.pending.drop(row)
            return row is not None
        try:
            match kind_of(found.stat):
                case Kind.FILE:
                    return self._file(found, row)
                case Kind.SYMLINK:
                    return self._link(found)
                case _:
                    return self._directory(found)
        except (FileNotFoundError, NotADirectoryError):  # Removed while we looked.
            if row is not None:
                self.pending.drop(row)
            return True
        except PermissionError:
            return self._leave_out(found, NOT_PERMITTED)
        except OSError as error:
            error.filename = self.trees[found.root].full_path(found.path)
            raise

    def _leave_out(self, found: Found, why: str) -> bool:
        """Keep the last copy of a file that cannot be read now. Whether the draft changed."""
        self.unreadable[found.root, found.path] = why
        row = self.pending.at(found.root, found.path)
        if row is None or row.kind == Kind.FILE:
            return False
        self.pending.drop(row)
        return True

    def drop_orphans(self) -> bool:
        """Drop the entries that are in no directory; whether there were any.

        Peers refuse a version with one, and no scan reaches it. Earlier releases left them behind
        when a file took the place of a directory.
        """
        number = self.pending.number
        waiting = self.pending.db.execute(
            "SELECT DISTINCT root, parent FROM entries WHERE born <= ?1 AND died > ?1 "
            "AND parent NOTNULL EXCEPT "
            "SELECT root, path FROM entries WHERE born <= ?1 AND died > ?1 AND kind = ?2",
            (number, Kind.DIRECTORY),
        ).fetchall()
        found = bool(waiting)
        while waiting:
            for row in self.pending.rows.below(number, *waiting.pop()):
                self.pending.drop(row)
                waiting.append((row.root, row.path))
        return found

    def _header(self, found: Found, stat: os.stat_result, kind: Kind, mode: int = 0) -> EntryChange:
        return EntryChange(found.root, found.path, kind, mode, stat.st_uid, stat.st_gid, mtime_ns=0)

    def _directory(self, found: Found) -> bool:
        assert found.stat is not None
        place = self.trees[found.root].place(found.path)
        path = f"/proc/self/fd/{place.directory}/{os.fsdecode(place.name)}"
        mode = mode_of(found.stat, path)
        change = self._header(found, found.stat, Kind.DIRECTORY, mode)
        sign = self.side, signature(found.stat)
        return self.pending.put(change, header_hash(change).digest(), 0, sign)

    def _link(self, found: Found) -> bool:
        assert found.stat is not None
        place = self.trees[found.root].place(found.path)
        try:
            target = os.readlink(place.name, dir_fd=place.directory)
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
            return True  # It is no link any more.
        header = self._header(found, found.stat, Kind.SYMLINK)
        change = replace(header, target=os.fsencode(target))
        sign = self._sign(found, found.stat)
        return self.pending.put(change, header_hash(change).digest(), 0, sign)

    def _sign(self, found: Found, stat: os.stat_result) -> tuple[int, bytes | None]:
        if not recent(stat):
            return self.side, signature(stat)
        self.unproven.add((found.root, found.path))
        return self.side, None

    def read_growing(self, found: Found) -> None:
        """Read a growing file up to the size that it had when it was found."""
        # The next round notices that.
        with contextlib.suppress(FileNotFoundError, NotADirectoryError, PermissionError):
            self._file(found, None)

    def _file(self, found: Found, row: Row | None) -> bool:
        try:
            fd = self.trees[found.root].open(found.path, disk.READ)
        except OSError as error:
            if error.errno not in {errno.ELOOP, errno.ENXIO}:
                raise
            return True  # A symbolic link or a socket by now.
        try:
            stat = _stat_before_growth(found, os.fstat(fd))
            if kind_of(stat) is not Kind.FILE:
                return True
            if stat.st_size > min(MAX_SIZE, stat.st_blocks * 512 + MAX_HOLES):
                return self._leave_out(found, f"its size of {stat.st_size} bytes is too large")
            ours = self.first_round_is_over and row is not None and row.born == self.pending.number
            if ours and row and row.size < stat.st_size and self._was_only_appended(fd, stat, row):
                self.growing.add((found.root, found.path))
                self.pending.sign(row.id, self.side, None)
                return False
            if journal := self._journal(fd, (found.root, found.path)):
                return self._read_journal(fd, stat, found, journal)
            return self._read(fd, stat, found, self._sign(found, stat))
        finally:
            os.close(fd)

    def _was_only_appended(self, fd: int, stat: os.stat_result, row: Row) -> bool:
        """Whether the file begins with what was read of it before."""
        if self._may_skip_middle(fd, stat, row):
            return True
        found = pieces(fd, row.size, self._known(row.file))
        return b"".join(piece.digests for piece in found) == self._digests(row)

    def _digests(self, row: Row) -> bytes:
        chunks = self.pending.rows.digests(row.file, self.pending.number)
        return b"".join(digests for _, digests in chunks)

    def _known(self, file: int) -> KnownBlocks:
        """The digests and sums that the draft has of a file."""

        def known(first: int) -> tuple[bytes, bytes]:
            chunk, at = divmod(first, CHUNK)
            digests, sums = self.pending.rows.digests_and_sums(file, self.pending.number, chunk)
            return digests[at * DIGEST :], sums[at * SUM :]

        return KnownBlocks(self._seed, known, self._fresh)

    def _read(self, fd: int, stat: os.stat_result, found: Found, sign: Sign) -> bool:
        blocks = PendingFile(self.pending, found.root, found.path)
        known = KnownBlocks(self._seed, NOTHING_KNOWN.since, self._fresh)
        entry = found.root, found.path
        if not blocks.fresh:
            known = self._known(blocks.file)
        if self.early_copies is not None:
            self.early_copies.drop(entry)
            # Otherwise it will be read again.
            if blocks.fresh and sign is not None and sign[1] is not None:
                known = replace(known, copy=self.early_copies.begin(entry, fd))
        size = _put_pieces(blocks, 0, pieces(fd, stat.st_size, known))
        if known.copy is not None and self.early_copies is not None:
            changed = signature(os.fstat(fd)) != signature(stat)
            if changed or not known.copy.is_complete:
                self.early_copies.drop(entry)
        return blocks.end(self._file_header(fd, stat, found, size), sign)

    def _file_header(self, fd: int, stat: os.stat_result, found: Found, size: int) -> EntryChange:
        header = self._header(found, stat, Kind.FILE, mode_of(stat, fd))
        return replace(header, size=size, mtime_ns=nearest_time(stat.st_mtime_ns))

    # --- Journals ---

    def _journal(self, fd: int, entry: EntryPath) -> Journal | None:
        return self.watches.journals.find(entry, fd) if self.watches else None

    def _read_journal(self, fd: int, stat: os.stat_result, found: Found, journal: Journal) -> bool:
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
        """Return what follows the full blocks of `old`, or None if the whole file must be read.

        The checks come last, so that they also notice a change during this reading.
        """
        if old.size < LEAST_JOURNAL:
            return None
        end = list(pieces(fd, stat.st_size, self._known(old.file), old.size // BLOCK))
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
        """Return whether the file is as in `row`, from block `first` up to `size`."""
        data = os.pread(fd, size - first * BLOCK, first * BLOCK)
        count = blocks_of(size) - first
        wanted = self.pending.rows.expected(row.file, self.pending.number, first, count)
        return ExpectedBlocks(*wanted, self._seed).matches(data)


def _put_pieces(blocks: PendingFile, first: int, found: Iterable[Piece]) -> int:
    """Put the pieces that begin at block `first` into the draft, and return where they end."""
    size = first * BLOCK
    for piece in found:
        if piece.length and size % BLOCK == 0:
            blocks.blocks(size // BLOCK, piece.digests, piece.sums)
            size += piece.length
    return size


def _stat_before_growth(found: Found, now: os.stat_result) -> os.stat_result:
    """The earlier stat() if the file has grown since, so that the growth is ignored."""
    then = found.stat
    if then is not None and then.st_ino == now.st_ino and then.st_size < now.st_size:
        return then
    return now


# --- The snapshot ---

ROUNDS = 5  # Try at least so many rounds until the files stop changing …
SETTLE_CPU_SECONDS = 1.0  # … and so many seconds of CPU time, since the machine may be busy.
ATTEMPTS = 3  # Times that a block may change between the look and the copy.

MAX_WARNINGS = 20  # At most so many warnings about skipped entries.

LineageOf = Callable[[str], Lineage]


@frozen_struct
class PathsToCheck:
    """The paths to scan. `exact`: read all files, whatever their signatures say.

    Files in `notified` are always read: the kernel sets the time when a write begins, but inotify
    reports it when it has ended.
    """

    paths: tuple[EntryPath, ...] | None = EVERYWHERE
    exact: bool = False
    notified: frozenset[EntryPath] = frozenset()


def has_content(tree: Tree) -> bool:
    """Whether it has a file with a byte in it, or may have one that we cannot see."""
    try:
        return any(kind_of(found) is Kind.FILE and found.st_size for _, found in tree.walk())
    except PermissionError:
        return True


class Snapshot:
    """Collects the live files into a draft. The caller owns the transaction."""

    def __init__(
        self,
        parts: StoreParts,
        early_copies: EarlyCopies | None = None,
        trees: list[Tree] | None = None,
    ) -> None:
        """`early_copies`: receives large new files while they are read. `trees`: a saved copy's,
        in place of the live ones.
        """
        self.parts = parts
        for root in parts.roots:
            for why, remedy in never(root.path):
                raise StoreError(f"STATE_FILE: {root.path} {why}; {remedy}")
        self.side = parts.catalog.live
        self.pending = PendingVersion(parts.catalog)
        self.held = parts.catalog.version_of(self.side)
        if parts.catalog.version_of(1 - self.side) > self.held:  # Received, not installed.
            self.pending.rewind_to(self.held)
        self.trees = trees or [root.live for root in parts.roots]
        self.skipped: set[EntryPath] = set()
        self._collector = Collector(self.pending, self.side, self.trees, parts.block_cache.put)
        self._collector.early_copies = early_copies
        self._linked = False  # A hard-linked file was written; inotify reported only one name.
        self.growing: frozenset[EntryPath] = frozenset()  # Files that grew after the instant.

    def read_only_ends(self) -> None:
        """Skip the middle of journals, where that is allowed."""
        self._collector.watches = self.parts.watches

    def collect(self, to_check: PathsToCheck) -> bool:
        """Whether anything differs from before."""
        changed = False
        self._linked = False
        for found in self._found(to_check):
            changed |= self._collector.collect(found)
            self._linked |= found.stat is not None and _is_linked(found.stat)
        return changed

    def _found(self, to_check: PathsToCheck) -> Iterator[Found]:
        rows = self.pending.rows
        for index, tree in enumerate(self.trees):
            tree.forget()
            view = View(rows, self.pending.number, self.side, index, tree)
            notified = frozenset(path for root, path in to_check.notified if root == index)
            scan = Scan(view, exact=to_check.exact, notified=notified)
            yield from scan.among(to_check.paths)
            self.skipped |= {(index, path) for path in scan.skipped}
            for path, why in scan.unreadable.items():
                self._collector.unreadable[index, path] = why

    def settle(self, to_check: PathsToCheck) -> bool:
        """Collect until the files stop changing; False: no change at all. Raises UnstableError."""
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
                if self.pending.orphan() is not None:  # It was seen, and its directory was not.
                    self._collector.drop_orphans()
                return True
            if turn >= ROUNDS and time.thread_time() >= until:
                break
            self._read_growing_files()
        raise UnstableError("the files of STATE_FILE change faster than they can be read")

    def _next_paths(self) -> PathsToCheck:
        """The paths for the next round."""
        written = self.parts.watches.poll()
        again, self._collector.unproven = self._collector.unproven, set()
        notified = self.parts.watches.unseen.mapped.union(written or (), again)
        if written is EVERYWHERE or self._linked:
            return PathsToCheck(notified=notified)
        return PathsToCheck(tuple(sorted(notified)), notified=notified)

    def _read_growing_files(self) -> None:
        """Read all growing files at their sizes of one instant, after all other files."""
        found = self._growing()
        for _ in range(ROUNDS):
            before, found = found, self._growing()
            if _sizes(found) == _sizes(before):
                break
        else:
            self.growing = frozenset()
        for one in found:
            self._collector.read_growing(one)

    def _growing(self) -> list[Found]:
        every = [(root, path, self.trees[root].stat(path)) for root, path in sorted(self.growing)]
        return [Found(root, path, found, None) for root, path, found in every if found is not None]

    def dirty(self, to_check: PathsToCheck) -> bool:
        """As collect(), but the first difference is enough."""
        unseen = self.parts.watches.unseen.take()
        found = self._found(replace(to_check, notified=to_check.notified | unseen))
        return any(map(self._collector.collect, found)) or self._collector.drop_orphans()

    def missing_root(self) -> str:
        """A message if a root of the held version is missing, else ""."""
        for index, tree in enumerate(self.trees):
            if self.pending.rows.at(self.held, index, b"") and tree.stat(b"") is None:
                return f"{self.parts.roots[index].path} is not there any more"
        return ""

    def emptied(self) -> bool:
        """Whether the held version has content and the live files have none."""
        held = self.parts.catalog.version(self.held)
        if held is None or not held.size:
            return False
        return not any(map(has_content, self.trees))

    def refuse_empty(self) -> None:
        """Raises EmptyStateError."""
        why = self.missing_root()
        if not why and self.emptied():
            why = "the files of STATE_FILE are all empty, but had content before"
        if why:
            raise EmptyStateError(f"{why}: no version is taken")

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
        """A sentence for each entry that the copies lack, or have in an older state."""
        entries = sorted(self._collector.unreadable.items())[:MAX_WARNINGS]
        return tuple(f"{self._shown(entry)} is not replicated: {why}" for entry, why in entries)

    def _shown(self, entry: EntryPath) -> str:
        return disk.printable(self.trees[entry[0]].full_path(entry[1]))

    def result(self, lineage: Lineage | None, shadow: Shadow | None = None) -> "SnapshotResult":
        again = self.growing | frozenset(self._collector.unreadable)
        return SnapshotResult(lineage, self.warnings(), self.not_copied(), again, shadow)


def _sizes(found: list[Found]) -> list[int]:
    return [one.stat.st_size for one in found if one.stat is not None]


def _is_linked(found: os.stat_result) -> bool:
    return stat.S_ISREG(found.st_mode) and found.st_nlink > 1


class _BlockChanged(Exception):
    """A block changed between the look and the copy."""


@frozen_struct
class SnapshotResult:
    lineage: Lineage | None  # None: nothing has changed.
    warnings: tuple[str, ...]
    not_copied: tuple[str, ...]  # Those of the warnings that mean a loss at a failover.
    again: frozenset[EntryPath]  # For the next snapshot: they have grown since, or were not read.
    shadow: Shadow | None = None  # To be patched to this version.


@frozen_struct
class Order:
    """See Store.snapshot."""

    name: Callable[
        [PendingVersion], Lineage
    ]  # Called when the draft is stable, before the shadow changes.
    exact: bool
    accept_empty: bool
    always: bool = False  # Make a version even if nothing has changed.


def take_snapshot(parts: StoreParts, order: Order) -> SnapshotResult:
    """Raises as Store.snapshot, and OSError."""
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
    """None: a block changed between the look and the copy."""
    parts.reader.forget()
    held = parts.catalog.version(parts.catalog.live_number)
    parts.early_copies.reset(held.size if held is not None else 0)
    with parts.catalog.transaction():
        result = _make_pending_version(parts, order)
    shadow = result.shadow
    if shadow is None:
        return result
    parts.watches.surveyed()
    parts.room.for_patch(shadow, Patch.SNAPSHOT)
    try:
        with parts.catalog.reading():
            shadow.patch(_blocks(parts), parts.early_copies)
    except _BlockChanged:
        parts.abandon(shadow.number)
        return None
    with parts.catalog.transaction():
        shadow.finish()
        parts.catalog.finish(shadow.number, (0, 1))
    return result


def _make_pending_version(parts: StoreParts, order: Order) -> SnapshotResult:
    """Make a stable draft and prepare the shadow for it."""
    snapshot = Snapshot(parts, parts.early_copies)
    snapshot.read_only_ends()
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
    shadow = parts.survey(pending.number, everywhere=where.paths is EVERYWHERE)
    shadow.preserve(parts.packs, parts.room.for_pack)
    return snapshot.result(lineage, shadow)


def _blocks(parts: StoreParts) -> Fill:
    """Take blocks from the cache, else from the live files."""

    def fill(row: Row, first: int, wanted: bytes, into: int) -> Iterator[tuple[int, bytes]]:
        kept = parts.block_cache.find(wanted)
        if kept is not None:
            yield first, kept
            return
        ref = BlockRef(row.root, row.path, first, len(wanted) // DIGEST)
        data, is_there = parts.reader.read_and_clone(ref, row.size, into)
        if digests_of(data) != wanted:
            if not parts.reader.may_read_live(row):
                yield first, parts.reader.read(parts.catalog.live_number, ref)
                return
            raise _BlockChanged
        if not is_there:
            yield first, data

    return fill
