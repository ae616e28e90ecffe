"""Replaces the live files by a received, restored or repaired version.

The new version is first built in the second copy beside each root (second_copy.py). In a switch,
the live files and the second copy then exchange their names.
"""

import contextlib
import fcntl
import json
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.versions import Lineage
from hadelect.replication.files import disk
from hadelect.replication.files.blocks import OpenFile
from hadelect.replication.files.catalog import PendingVersion, Row, Rows, VersionRow
from hadelect.replication.files.disk import EmptyStateError, GoneError, LockedError, StoreError
from hadelect.replication.files.file_tree import EntryPath, Root, Tree, signature
from hadelect.replication.files.manifest import (
    BLOCK,
    DIGEST,
    BlockRef,
    EntryKind,
    digests_of,
    length_of,
)
from hadelect.replication.store import unreadable
from hadelect.replication.store.room import Patch
from hadelect.replication.store.saved_copies import SavedCopy
from hadelect.replication.store.second_copy import Fill, SecondCopyUpdate
from hadelect.replication.store.snapshot import LineageOf, PathsToCheck, SnapshotTaker
from hadelect.replication.store.store_parts import StoreParts
from hadelect.supervisor import state_lock
from hadelect.system.mounts import mounts_within

# --- The switch: the live files and the second copy change places, under state.lock ---
#
# 1. The plan is in the catalog before the first exchange. So the next use of the store can finish a
#    switch that was interrupted. At every instant, each root is either old or new.
# 2. Nothing is exchanged while a scheduler has locked state.lock.
# 3. If a part of the new version was lost meanwhile, all roots get the old version back.


# For each root, the inode that will be live, or None if the version has no such root.
type Plan = list[int | None]


@contextmanager
def exclusive_lock(path: Path) -> Iterator[None]:
    """Lock state.lock, so that no scheduler can start. Raises LockedError if a scheduler runs."""
    fd = state_lock.open_lock(str(path))
    try:
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise LockedError(
                f"a scheduler runs ({path} is locked), so its files are not replaced; stop the"
                " scheduler or hand over first"
            ) from None
        yield
    finally:
        os.close(fd)


@contextmanager
def shared_lock(path: Path) -> Iterator[None]:
    """Lock state.lock as the supervisor does for a scheduler, so that no files are replaced."""
    fd = state_lock.open_lock(str(path))
    try:
        fcntl.flock(fd, fcntl.LOCK_SH)
        yield
    finally:
        os.close(fd)


def is_locked(path: Path) -> bool:
    """Return whether a scheduler runs, which shows in a lock on the file state.lock at `path`."""
    try:
        with exclusive_lock(path):
            return False
    except LockedError:
        return True


def _inode(tree: Tree) -> int | None:
    found = tree.stat(b"")
    return found.st_ino if found is not None else None


def _is_in_place(root: Root, inode: int | None) -> bool:
    return _inode(root.live) == inode


def _is_lost(root: Root, inode: int | None) -> bool:
    """Return whether the version that is being installed at `root` has vanished from the disk.

    `inode` is that version's top file or directory, or None if it has nothing at this path. Return
    True if something else is live, and the second copy does not have `inode` either.
    """
    live = _inode(root.live)
    return live is not None and inode is not None and inode not in {live, _inode(root.second_copy)}


def _exchange(root: Root) -> None:
    """Swap the names of the live files and their second copy. Either of them may be missing."""
    live, second_copy = _inode(root.live), _inode(root.second_copy)
    one, other = root.live.top.name, root.second_copy.top.name
    if live is not None and second_copy is not None:
        disk.exchange(root.parent, one, other)
    elif live is not None:
        disk.move(root.parent, one, other)
    elif second_copy is not None:
        disk.move(root.parent, other, one)


def _gone(root: Root) -> GoneError:
    return GoneError(f"the second copy of {root.path} is gone, so the version is fetched again")


@frozen_struct
class SettledJobs:
    """The jobs' files that need not be hashed again, because they are known to be on disk.

    Nobody changes such a file, and the checks for rot still read it from time to time.
    """

    directories: frozenset[bytes]
    before_ns: int  # A file that was written later may have been damaged by a power cut.


class Switch:
    """Makes the second copy the live files, and the live files the second copy."""

    def __init__(self, parts: StoreParts, settled: SettledJobs | None = None) -> None:
        self._settled = settled
        self.catalog = parts.catalog
        self.rows = Rows(parts.catalog)
        self.roots = parts.roots
        self._parts = parts

    def plan(self) -> Plan:
        """Record in the catalog that the second copy is about to become the live files.

        Call this within a transaction, and then pass the result to carry_out(). Raises GoneError if
        the second copy of a root is missing.
        """
        number = self.catalog.second_copy_number
        plan = [self._planned(number, index) for index in range(len(self.roots))]
        self.catalog.put("switching", json.dumps(plan))
        return plan

    def recover(self, lock: Path) -> None:
        """Finish an interrupted switch, if there is one, or undo it if it would move a mount.

        Raises LockedError if files must still be exchanged and a scheduler runs.
        """
        noted = self.catalog.get("switching")
        if noted is None:
            return
        plan = json.loads(noted)
        pairs = zip(self.roots, plan, strict=True)
        old = [root for root, inode in pairs if not _is_in_place(root, inode)]
        if not old:
            self.carry_out(plan)
            return
        with exclusive_lock(lock), contextlib.suppress(GoneError):
            if any(mounts_within(root.path) for root in old):
                self._roll_back(plan)
            else:
                self.carry_out(plan)

    def _planned(self, number: int, index: int) -> int | None:
        if self.rows.at(number, index, b"") is None:
            return None
        found = self.roots[index].second_copy.stat(b"")
        if found is None:
            raise _gone(self.roots[index])
        return found.st_ino

    def carry_out(self, plan: Plan) -> None:
        """Exchange the live files with the second copy as planned, and record that in the catalog.

        If a part of the new version has vanished, put the old files back and raise GoneError. After
        an OSError, call recover().
        """
        with self._parts.watches.switching():
            for root, inode in zip(self.roots, plan, strict=True):
                root.forget()
                if not _is_in_place(root, inode) and _inode(root.second_copy) == inode:
                    _exchange(root)
                disk.sync(root.parent)
        pairs = zip(self.roots, plan, strict=True)
        if lost := [root for root, inode in pairs if _is_lost(root, inode)]:
            self._roll_back(plan)
            raise _gone(lost[0])
        unreadable.set_aside(self._parts)
        with self.catalog.transaction():
            side = 1 - self.catalog.live
            self._doubt_files_of_own_scheduler()
            self.catalog.put("live", side)
            self.catalog.put("switching", None)
            for index, root in enumerate(self.roots):
                self._update_signatures(index, root, side)

    def _doubt_files_of_own_scheduler(self) -> None:
        """If this head node made the held version, mark the live files to be hashed again.

        These files are about to become the second copy. The scheduler may have changed them
        although stat() shows no change, for example through mapped memory. So the next update of
        the second copy must not trust the catalog for them.
        """
        number = self.catalog.live_number
        taken = self.catalog.version(number)
        if taken is None or taken.lineage.store != self.catalog.number:
            return
        settled = self._settled
        self.catalog.db.execute(
            "INSERT OR IGNORE INTO doubtful SELECT root, path FROM entries "
            "WHERE kind = ?1 AND born <= ?2 AND died > ?2 AND (?3 ISNULL OR mtime_ns >= ?3)",
            (EntryKind.FILE, number, settled and settled.before_ns),
        )
        if settled:
            suspects = self._parts.watches.unseen.take()
            self.catalog.db.executemany(
                "INSERT OR IGNORE INTO doubtful VALUES (?, ?)",
                [*self._files_outside(number, settled.directories), *suspects],
            )

    def _files_outside(self, number: int, directories: frozenset[bytes]) -> list[EntryPath]:
        files: list[EntryPath] = []
        waiting: list[tuple[int, bytes | None]] = [(root, None) for root in range(len(self.roots))]
        while waiting:
            for row in self.rows.below(number, *waiting.pop()):
                if row.kind == EntryKind.FILE:
                    files.append((row.root, row.path))
                elif row.path.rpartition(b"/")[2] not in directories:
                    waiting.append((row.root, row.path))
        return files

    def _roll_back(self, plan: Plan) -> None:
        for root, inode in zip(self.roots, plan, strict=True):
            root.forget()
            if _is_in_place(root, inode) and _inode(root.second_copy) is not None:
                _exchange(root)
            disk.sync(root.parent)
        with self.catalog.transaction():
            self.catalog.lose_second_copy()
            self.catalog.put("switching", None)

    def _update_signatures(self, index: int, root: Root, side: int) -> None:
        """Store the new signatures of a root that is a single file, and of its second copy.

        The exchange has altered their change times, so they would look modified. `side` is the side
        that is live after the exchange.
        """
        for tree, its_side in ((root.live, side), (root.second_copy, 1 - side)):
            row = self.rows.at(self.catalog.version_of(its_side), index, b"")
            found = tree.stat(b"")
            was = row.sign(its_side) if row is not None else None
            if row is None or found is None or was is None or not stat.S_ISREG(found.st_mode):
                continue
            now = signature(found)
            # This compares all fields except the ctime.
            if now[:16] + now[24:] == was[:16] + was[24:]:
                query = f"UPDATE entries SET sign{its_side} = ? WHERE id = ?"
                self.catalog.db.execute(query, (now, row.id))


# --- Restore an old version, or repair the held version ---


type Built = tuple[PendingVersion, SecondCopyUpdate]


def restore(parts: StoreParts, source: VersionRow | SavedCopy, lineage_of: LineageOf) -> Lineage:
    """Replace the live files by `source`, as a new version. Call this within exclusive_lock()."""
    pending, update = build_restored(parts, source, lineage_of)
    switch_to(parts, pending.number, update.finish)
    restored = parts.catalog.version(pending.number)
    assert restored is not None
    return restored.lineage


def build_restored(
    parts: StoreParts, source: VersionRow | SavedCopy, lineage_of: LineageOf
) -> Built:
    """List `source` as a new version, and write it to the second copy, up to the update's finish().

    Raises EmptyStateError if a saved copy has only directories, GoneError if content of `source`
    is lost or changes meanwhile, and OSError.
    """
    if isinstance(source, VersionRow):
        return _build_version(parts, source, lineage_of)
    with parts.copies.trees_of(source.path) as trees:
        return _build_files(parts, trees, lineage_of)


def _build_version(parts: StoreParts, old: VersionRow, lineage_of: LineageOf) -> Built:
    with parts.catalog.transaction():
        pending = PendingVersion(parts.catalog)
        pending.rewind_to(old.id)
        lineage = lineage_of(pending.digest())
        pending.set_lineage(lineage)
        update = _prepare_update(parts, pending.number)
    _patch(parts, update, _blocks_of(parts, old.id))
    return pending, update


def _build_files(parts: StoreParts, trees: list[Tree], lineage_of: LineageOf) -> Built:
    require_files(trees)
    try:
        with parts.catalog.transaction():
            snapshot = SnapshotTaker(parts, trees=trees)
            snapshot.collect(PathsToCheck(exact=True))
            # If a file cannot be read, the result would be a mixture with the held version.
            for why in snapshot.not_copied():
                raise StoreError(why)
            lineage = lineage_of(snapshot.pending.digest())
            snapshot.pending.set_lineage(lineage)
            update = _prepare_update(parts, snapshot.pending.number)
    finally:
        parts.block_cache.close()
    with contextlib.closing(OpenFile()) as file:
        _patch(parts, update, _blocks_in(trees, file))
    return snapshot.pending, update


def require_files(trees: list[Tree]) -> None:
    """Raise EmptyStateError if the file `trees` of a saved copy have only directories."""
    if all(stat.S_ISDIR(found.st_mode) for tree in trees for _, found in tree.walk()):
        raise EmptyStateError(f"{disk.printable(trees[0].full_path(b''))} has nothing to restore")


def repair_version(parts: StoreParts, held: VersionRow) -> None:
    """Undo all changes of the live files, so that they match the version `held` again.

    The version is built in the second copy without help from a peer, and then replaces the live
    files. If a newer version waits in the second copy to be installed, it is discarded.
    """
    if parts.catalog.second_copy_number > held.id:
        with parts.catalog.transaction():
            parts.catalog.lose_second_copy()
        for number in parts.catalog.unfinished():
            parts.abandon(number)
    with parts.catalog.transaction():
        update = _prepare_update(parts, held.id)
    _patch(parts, update, _blocks_of(parts, held.id))
    switch_to(parts, held.id, update.finish)


def _prepare_update(parts: StoreParts, number: int) -> SecondCopyUpdate:
    update = parts.survey(number, everywhere=True)
    update.preserve(parts.packs, parts.room.for_pack)
    return update


def _patch(parts: StoreParts, update: SecondCopyUpdate, fill: Fill) -> None:
    parts.room.for_patch(update, Patch.RESTORE)
    with parts.catalog.reading():
        update.patch(fill)


def switch_to(parts: StoreParts, number: int, complete: Callable[[], None]) -> None:
    """Make version `number` in the second copy live. `complete` does the last work on it."""
    switch = Switch(parts)
    # Use one transaction, so that no crash leaves a complete version without a planned switch.
    with parts.catalog.transaction():
        complete()
        parts.catalog.finish(number, (1 - parts.catalog.live,))
        plan = switch.plan()
    parts.reader.forget()
    switch.carry_out(plan)


def _blocks_of(parts: StoreParts, source: int) -> Fill:
    def fill(row: Row, first: int, wanted: bytes, _: int) -> Iterator[tuple[int, bytes]]:
        parts.reader.forget_files()
        ref = BlockRef(row.root, row.path, first, len(wanted) // DIGEST)
        yield first, parts.reader.read(source, ref)

    return fill


def _blocks_in(trees: list[Tree], file: OpenFile) -> Fill:
    def fill(row: Row, first: int, wanted: bytes, _: int) -> Iterator[tuple[int, bytes]]:
        tree, ref = trees[row.root], BlockRef(row.root, row.path, first, len(wanted) // DIGEST)
        data = file.read(tree, row.path, first * BLOCK, length_of(ref, row.size))
        if digests_of(data) != wanted:
            raise GoneError(f"{disk.printable(tree.full_path(row.path))} changed while it was read")
        yield first, data

    return fill
