"""Does the long work of a restore while the scheduler still runs.

The restored version is built in the second copy, and two drafts of saved copies are made of the
held version. After the stop, the second draft gets the scheduler's last writes, and so becomes the
copy of the live files. The time without a scheduler then depends on these writes, and hardly on
the size of the state.

1. The live files, the versions and the saved copies do not change before the stop. The restored
   version is incomplete in the catalog, so a crash or any other work on the store abandons it.
2. The preparation only saves time. Without it, Store.restore() does all the work after the stop.
"""

import contextlib
import dataclasses
import os
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.replication import saving
from hadelect.core.replication.room import Amount
from hadelect.core.replication.versions import BreakCause, Lineage
from hadelect.replication.files import disk
from hadelect.replication.files.blocks import NOTHING_KNOWN, OpenFile, pieces
from hadelect.replication.files.catalog import PendingVersion, Row, VersionRow
from hadelect.replication.files.disk import StoreError
from hadelect.replication.files.file_tree import EntryPath, ScannedEntry, Tree, TreeScan, kind_of
from hadelect.replication.files.manifest import BLOCK, DIGEST, EntryKind, digest_of, header_hash
from hadelect.replication.store import late_writes
from hadelect.replication.store.last_writes import LastWrites
from hadelect.replication.store.restorations import Position
from hadelect.replication.store.saved_copies import SavedCopy, entry_of, kept_version
from hadelect.replication.store.saver import Saver
from hadelect.replication.store.snapshot import LineageOf, PathsToCheck, SnapshotTaker
from hadelect.replication.store.store_parts import StoreParts
from hadelect.replication.store.switch import build_restored, switch_to
from hadelect.replication.watching.watches import EVERYWHERE, FEW, Paths
from hadelect.system.paths import exists

DRAFTS = "drafts"  # This directory lies beside the saved copies.
HOW = saving.before_break(BreakCause.RESTORED)


class UnusableError(Exception):
    """The prepared work cannot be used. Nothing was saved or replaced."""


@dataclass(slots=True)
class Changes:
    """How the live files differ from the held version."""

    paths: Paths = field(default_factory=set)  # EVERYWHERE if a new copy is less work.
    has_new_content: bool = False
    fingerprints: set[int] = field(default_factory=set)  # See late_writes.py.


@frozen_struct
class PreparedRestore:
    parts: StoreParts
    source: VersionRow | SavedCopy
    held: VersionRow
    pending: PendingVersion
    copy_of_held: SavedCopy  # A draft, unless the held version was saved already.
    copy_of_files: SavedCopy

    @property
    def is_waiting(self) -> bool:
        """Return whether the restored version is neither installed nor abandoned."""
        return self.pending.number in self.parts.catalog.unfinished()

    def finish(self, saver: Saver, writes: LastWrites, lineage_of: LineageOf) -> Lineage:
        """Save and replace the live files, within exclusive_lock(). May raise UnusableError."""
        try:
            is_changed = _is_second_copy_changed(self.parts, self.pending)
            if is_changed or not exists(self.copy_of_held.path):
                raise UnusableError
            changes = self._changes(exact=not writes.note_suspects())
        except OSError as error:
            raise UnusableError from error
        saver.keep(self.copy_of_held)
        if changes.has_new_content and self._update_copy_of_files(changes.paths):
            saver.keep(self.copy_of_files)
        elif changes.has_new_content:
            saver.copy_live(HOW)
        saver.compared = frozenset(changes.fingerprints)
        lineage = lineage_of(self.pending.digest())
        switch_to(self.parts, self.pending.number, lambda: self.pending.set_lineage(lineage))
        return lineage

    def _changes(self, *, exact: bool) -> Changes:
        changes, most = Changes(), max(FEW, self.held.entries // 2)
        with self.parts.catalog.transaction():
            for entry in _suspects(self.parts, exact=exact):
                found, row = entry.stat, entry.row
                if found is not None and kind_of(found) is not EntryKind.DIRECTORY:
                    changes.fingerprints.add(late_writes.fingerprint(entry))
                    tree = self.parts.roots[entry.root].live
                    if row is None or row.digest != _digest_of(tree, entry, found):
                        changes.has_new_content = True
                    elif row.mtime_ns == found.st_mtime_ns:
                        continue
                if row is not None and row.kind == EntryKind.FILE:
                    self._preserve(row)
                if changes.paths is not EVERYWHERE and len(changes.paths) < most:
                    changes.paths.add((entry.root, entry.path))
                else:
                    changes.paths = EVERYWHERE
            self.parts.packs.sync()
        return changes

    def _preserve(self, row: Row) -> None:
        """Pack the blocks of a held file that only the restored version still has.

        Older versions need them, and the scheduler may overwrite them as soon as it starts.
        """
        root, packs = self.parts.roots[row.root], self.parts.packs
        with contextlib.closing(OpenFile()) as live, contextlib.closing(OpenFile()) as restored:
            for start, digests in self.parts.reader.rows.digests(row.file, self.held.id):
                for index, offset in enumerate(range(0, len(digests), DIGEST), start):
                    digest = digests[offset : offset + DIGEST]
                    if packs.has(digest, self.held.id):
                        continue
                    block = row.path, index * BLOCK, min(BLOCK, row.size - index * BLOCK)
                    data = restored.read(root.second_copy, *block)
                    if data != live.read(root.live, *block) and digest_of(data) == digest:
                        packs.add(self.pending.number, digest, data)

    def _update_copy_of_files(self, paths: Paths) -> bool:
        if paths is EVERYWHERE:
            return False
        try:
            live = [root.live for root in self.parts.roots]
            self.parts.copies.update_draft(self.copy_of_files, live, paths)
        except OSError:  # For example, the mode of a directory forbids us to write there.
            return False
        return True


def prepare(
    parts: StoreParts, saver: Saver, writes: LastWrites, source: VersionRow | SavedCopy
) -> PreparedRestore:
    """Prepare the restore of `source`. Raises StoreError and OSError."""
    held = parts.catalog.version(parts.catalog.live_number)
    if held is None or not held.size:
        raise StoreError("the state is empty")
    of_held = kept_version(parts.reader, held)
    if isinstance(source, SavedCopy):
        size, count = parts.copies.room_taken(source)
    else:
        size, count = kept_version(parts.reader, source).size, source.entries
    if not parts.room.has_plenty_to_prepare(of_held, size, count):
        raise StoreError("there is too little room to spare")
    _find_unreported_writes(parts, writes)
    of_files = dataclasses.replace(
        kept_version(parts.reader, held),
        name=saver.name_of_files(held.id),
        digest="",
        position=Position(),
    )
    # Only an unprepared restore finds out whether such a copy makes another one unnecessary.
    if any(copy.name.startswith(of_files.name) for copy in parts.copies.all()):
        raise StoreError(f"an earlier attempt has saved {of_files.name}")
    home = parts.copies.path.with_name(DRAFTS)
    with contextlib.closing(parts.copies_in(home)) as drafts, parts.catalog.reading():
        copies = saver.copy_of(held, HOW) or drafts.save(of_held, HOW), drafts.save(of_files, HOW)
    # The version gets its own lineage after the stop.
    pending, update = build_restored(parts, source, lambda _: held.lineage)
    with parts.catalog.transaction():
        update.finish()
    if _is_second_copy_changed(parts, pending):
        raise StoreError("another program writes to the second copy of STATE_FILE")
    writes.compare()
    # All that the restore has claimed room for is written.
    parts.room.claim = replace(parts.room.claim, growth=Amount(), is_tight=False)
    return PreparedRestore(parts, source, held, pending, *copies)


def remove_drafts(store: Path) -> None:
    fd = os.open(store, os.O_RDONLY | os.O_DIRECTORY)
    try:
        disk.remove_tree(fd, DRAFTS.encode())
    finally:
        os.close(fd)


def _find_unreported_writes(parts: StoreParts, writes: LastWrites) -> None:
    """Read all live files now, so that only the changed ones must be read after the stop."""
    gaps = writes.gaps()
    with parts.catalog.transaction(), contextlib.closing(parts.block_cache):
        snapshot = SnapshotTaker(parts)
        snapshot.collect(PathsToCheck(exact=True))
        for why in snapshot.not_copied():
            raise StoreError(why)
        number = snapshot.pending.number
        changed = parts.reader.rows.only_in(number, snapshot.held)
        parts.watches.unseen.add([(row.root, row.path) for row in changed])
        parts.catalog.erase(number)
    writes.mark_content_known(gaps)


def _is_second_copy_changed(parts: StoreParts, pending: PendingVersion) -> bool:
    """Return whether the stat() of a written entry of the second copy differs from `pending`."""
    written = parts.watches.since_survey()
    with parts.catalog.reading():
        for scan in parts.scans(second_copy=True):
            if any(TreeScan(replace(scan.view, number=pending.number)).among(written)):
                return True
    parts.watches.surveyed()
    return False


def _suspects(parts: StoreParts, *, exact: bool) -> Iterator[ScannedEntry]:
    """Yield the live entries that the last snapshot of a planned move would read."""
    written = parts.watches.since_version()
    notified: frozenset[EntryPath] = parts.watches.unseen.take().union(written or ())
    for index, whole in enumerate(parts.scans()):
        here = frozenset(path for root, path in notified if root == index)
        scan = TreeScan(whole.view, exact=exact, notified=here)
        yield from scan.among(EVERYWHERE if exact or written is EVERYWHERE else notified)
        if scan.unreadable:
            raise UnusableError


def _digest_of(tree: Tree, entry: ScannedEntry, found: os.stat_result) -> bytes:
    header = entry_of(entry.root, tree, entry.path, found)
    if header.kind is not EntryKind.FILE:
        return header_hash(header).digest()
    hasher, fd = header_hash(replace(header, size=found.st_size)), tree.open(entry.path, disk.READ)
    try:
        for piece in pieces(fd, found.st_size, NOTHING_KNOWN):
            hasher.update(piece.digests)
    finally:
        os.close(fd)
    return hasher.digest()
