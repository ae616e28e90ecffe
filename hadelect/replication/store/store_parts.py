"""The objects of an open store, the retention of versions, and the catch-up of the second copy."""

import time
from collections.abc import Generator, Iterable, Iterator, Sequence
from itertools import pairwise
from pathlib import Path

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.versions import BreakCause
from hadelect.replication.files.blocks import BlockCache, EarlyCopies, Packs, Reader
from hadelect.replication.files.catalog import Catalog, Row, Rows, VersionRow
from hadelect.replication.files.file_tree import Root, ScannedEntry, TreeScan, View
from hadelect.replication.files.manifest import DIGEST, BlockRef, digests_of
from hadelect.replication.store.room import Patch, Room
from hadelect.replication.store.saved_copies import SavedCopies
from hadelect.replication.store.second_copy import RotCheck, SecondCopyUpdate
from hadelect.replication.watching.watches import EVERYWHERE, LeftOut, Paths, Watches, is_small

# --- Retention: which versions are kept to be restored ---
#
# The store keeps the newest version, and older versions that are ever farther apart. Otherwise a
# scheduler that writes every second would leave only a few seconds of history.
#
# If three or more versions are kept, one of them is between one and two days old, provided that
# there was such a version. So a file that was deleted by mistake within the last day can be
# restored.

SHORT = 60.0  # Versions that are younger than this many seconds are taken as equally old.
LONG = 86400.0  # One version that is older than this many seconds is enough.


def retained(taken: Sequence[tuple[int, float]], keep: int, now: float) -> set[int]:
    """Choose at most `keep` versions to stay available for a restore, and return their numbers.

    `taken` has the number of each version and the time when it was stored, newest first.
    """
    if keep < 2:
        return {number for number, _ in taken[:keep]}
    # Versions from a time when the clock was far ahead go first, or they would stay for years. If
    # even the oldest version lies in the future, it may be the present time that is wrong.
    surplus = len(taken) - keep if len(taken) > keep and taken[-1][1] <= now else 0
    future = [one for one in taken[1:] if one[1] > now + LONG][:surplus]
    kept = [(number, max(SHORT, now - at)) for number, at in taken if (number, at) not in future]
    while len(kept) > keep:
        # Once the oldest version is a day old, keep the second oldest too, which will replace it.
        successor = kept[-1][1] >= LONG
        between = range(1, len(kept) - 1 - successor)
        if kept[-2][1] >= LONG or not between:
            kept.pop()
        # A shortcut: the search below would also choose kept[1].
        elif kept[2][1] == SHORT:
            kept.pop(1)
        else:
            kept.pop(min(between, key=lambda i: kept[i + 1][1] / kept[i - 1][1]))
    return {number for number, _ in kept}


def versions_to_keep(versions: Sequence[VersionRow], keep: int, now: float) -> set[int]:
    """Return the numbers of the versions that should stay available for a restore.

    For a day after a restore, all versions from before the restore stay in addition to `keep`, so
    that an operator can try one after the other.
    """
    restores = [one.id for one in versions if _is_restore(one) and abs(now - one.taken_at) < LONG]
    last = max(restores, default=0)
    later = [(one.id, one.taken_at) for one in versions if one.id >= last]
    return retained(later, keep, now) | {one.id for one in versions if one.id <= last}


def _is_restore(version: VersionRow) -> bool:
    last = version.lineage.last_break
    is_break = last is not None and last.place == version.lineage.version.place
    return is_break and last is not None and last.cause is BreakCause.RESTORED


# --- The parts ---

# Unless room is short, a version is kept for at least this long after the next one was made.
MIN_KEPT_SECONDS = 10.0
# Replaces MIN_KEPT_SECONDS if the next version was received and has only appended to journals. Each
# such version takes up to 48 KiB in the catalog. If it is deleted soon, SQLite can reuse its pages
# instead of copying them.
EXTENDED_KEPT_SECONDS = 1.0


@frozen_struct
class StoreParts:
    catalog: Catalog
    roots: list[Root]
    packs: Packs
    reader: Reader
    rot_check: RotCheck
    watches: Watches
    block_cache: BlockCache
    early_copies: EarlyCopies
    copies: SavedCopies
    room: Room
    # The numbers of the versions whose received successor has only appended to journals.
    extended: set[int]

    def copies_in(self, directory: Path) -> SavedCopies:
        """Open another directory of saved copies, which the caller must close."""
        return SavedCopies(directory, self.roots, self.catalog.meter)

    def survey(
        self, number: int, *, everywhere: bool = False, may_go_live: bool = True
    ) -> SecondCopyUpdate:
        """Return an object that updates the second copy to version `number`.

        First, find the files of the second copy that differ from the catalog, so that the update
        repairs them. In a large state, only the paths that inotify has reported are checked, unless
        `everywhere` is true. Call this within a transaction, and call watches.surveyed() after the
        commit. `may_go_live` means that the second copy may replace the live files next.
        """
        self.reader.forget()
        if may_go_live:
            self.watches.watch_whole_second_copy()
        update = SecondCopyUpdate(self.catalog, self.roots, number)
        written = self.watches.since_survey()
        has = self.catalog.version(update.have)
        is_large = has is not None and not is_small(has.entries)
        update.survey(written if is_large and not everywhere else EVERYWHERE)
        self.rot_check.doubt_added(update)
        return update

    def finish(
        self, update: SecondCopyUpdate, sides: tuple[int, ...], unwatched: LeftOut = None
    ) -> None:
        """End an update of the second copy, and record that `sides` have its version.

        The next survey skips the entries that a large update has written, because checking them
        would cost nearly as much as the update. So only the periodic comparison finds a write of
        another process to these entries during the update. The same holds for later writes in a
        new directory if `unwatched` returns True for its parent, because such a directory gets no
        inotify watch. Call this within a transaction.
        """
        update.finish()
        if update.is_many:
            self.watches.forget_in_second_copy(
                ((row.root, row.path) for row in update.written()), unwatched
            )
        self.catalog.finish(update.number, sides)

    def differences(self, paths: Paths, *, second_copy: bool = False) -> Iterator[ScannedEntry]:
        """Yield the entries at `paths` whose stat() differs from their version's record."""
        for scan in self.scans(second_copy=second_copy):
            yield from scan.among(paths)

    def scans(self, *, second_copy: bool = False) -> Iterator[TreeScan]:
        """Yield a TreeScan of each root's live files, or with `second_copy` of its second copy."""
        side = self.catalog.live ^ second_copy
        number = self.catalog.version_of(side)
        for index, root in enumerate(self.roots):
            tree = root.second_copy if second_copy else root.live
            tree.forget()
            yield TreeScan(View(self.reader.rows, number, side, index, tree))

    def abandon(self, number: int) -> None:
        """Remove an unfinished version, and mark what it may have written as doubtful."""
        with self.catalog.transaction():
            SecondCopyUpdate(self.catalog, self.roots, number).doubt_patched_entries()
            self.catalog.erase(number)

    def whole_versions(self) -> list[VersionRow]:
        """Return the versions whose blocks were not deleted for lack of room, newest first."""
        held = self.catalog.live_number
        first, lost = min(self.packs.restorable_from, held), self.room.live_only - {held}
        return [one for one in self.catalog.versions() if one.id >= first and one.id not in lost]

    def prune(self, keep: int, pinned: Iterable[int]) -> None:
        """Delete old versions and free their disk space, so that about `keep` versions remain.

        These versions stay in addition:

        - Those whose numbers are in `pinned`, because peers are reading them.
        - Those from which a deferred saved copy is still to be written.
        - Those that are in the live files or in the second copy.
        - Those that were the newest version until a few seconds ago.
        - For a day after a restore, those from before the restore.
        """
        now = time.time()
        taken = [(version.id, version.taken_at) for version in self.catalog.versions()]
        replaced = ((number, at) for (_, at), (number, _) in pairwise(taken))
        # Keep a version that was just replaced, because a peer may be about to request it. Such a
        # version may also be the last one before an accident (losses.py).
        young = {number for number, at in replaced if abs(now - at) < self._least_seconds(number)}
        sides = self.catalog.version_of(0), self.catalog.version_of(1)
        # A version whose blocks are gone is still useful as a base: a peer that has this version
        # needs only the changed entries.
        wanted = {*versions_to_keep(self.whole_versions(), keep, now), *young, *pinned, *sides}
        kept = sorted(number for number, _ in taken if number in wanted | self.room.deferred)
        if len(kept) == len(taken):
            return
        with self.catalog.transaction():
            self.catalog.drop_others(kept)
        self.extended.intersection_update(kept)
        self.room.live_only.intersection_update(kept)
        self.packs.drop_before(kept[0])
        same = self.catalog.version_of(0) == self.catalog.version_of(1)
        if same and not self.catalog.has_doubtful() and self.packs.needs_cleanup():
            with self.catalog.transaction():
                waste = self.packs.drop_unneeded(Rows(self.catalog).replaced())
            self.packs.free(waste)

    def _least_seconds(self, number: int) -> float:
        return EXTENDED_KEPT_SECONDS if number in self.extended else MIN_KEPT_SECONDS

    def close(self) -> None:
        self.reader.forget()
        self.watches.close()
        self.block_cache.close()
        self.early_copies.close()
        self.copies.close()
        self.packs.close()
        for root in self.roots:
            root.close()
        self.catalog.close()


# --- Catch-up: the second copy is updated to the held version, a piece at a time ---
#
# After an installation the second copy is one version behind, and only the live files have the new
# blocks. Without a catch-up, the held version could be neither served nor restored once a scheduler
# overwrites these blocks. Also, the next installation would have to copy the whole difference.
#
# 1. A catch-up is recorded in the catalog before it changes the second copy. After an interruption,
#    all entries that it may have changed are hashed again.
# 2. The live files are only read, and each block is verified.


def is_behind(parts: StoreParts) -> bool:
    """Return whether the second copy has an older version than the live files, or no version."""
    catalog = parts.catalog
    return catalog.second_copy_number < catalog.live_number


def recover_catch_up(parts: StoreParts) -> None:
    """Mark the entries that an interrupted catch-up may have changed as doubtful."""
    number = parts.catalog.get("catching_up")
    if number is None:
        return
    with parts.catalog.transaction():
        SecondCopyUpdate(parts.catalog, parts.roots, number).doubt_patched_entries()
        parts.catalog.put("catching_up", None)


class CatchUp:
    """Updates the second copy to the version of the live files, in short steps.

    Close it before anything else changes the second copy or replaces the live files.
    """

    def __init__(self, parts: StoreParts) -> None:
        """Record in the catalog that the catch-up has begun. Raises OSError."""
        catalog = parts.catalog
        self._parts = parts
        self.number = catalog.live_number
        with catalog.transaction():
            self._update = parts.survey(self.number)
            self._update.preserve(parts.packs, parts.room.for_pack)
            catalog.put("catching_up", self.number)
        parts.watches.surveyed()
        self._steps = self._all_steps()

    def _all_steps(self) -> Generator[None]:
        self._parts.room.for_patch(self._update, Patch.CATCH_UP)
        yield from self._update.steps(self._fill)

    def advance(self, seconds: float) -> bool:
        """Update the second copy for about `seconds`, and return whether more is to be done.

        After any error, call close().
        """
        until, catalog = time.monotonic() + seconds, self._parts.catalog
        with catalog.reading():
            if any(time.monotonic() >= until for _ in self._steps):
                return True
        with catalog.transaction():
            self._parts.finish(self._update, (self._update.side,))
            catalog.put("catching_up", None)
        self._parts.room.live_only.discard(self.number)
        self._parts.reader.forget()
        return False

    def close(self) -> None:
        """Abandon the update of the second copy. This has no effect if the update is finished."""
        self._steps.close()
        recover_catch_up(self._parts)

    def _fill(self, row: Row, first: int, wanted: bytes, into: int) -> Iterator[tuple[int, bytes]]:
        ref = BlockRef(row.root, row.path, first, len(wanted) // DIGEST)
        data, is_there = self._parts.reader.read_and_clone(ref, row.size, into)
        if digests_of(data) != wanted:
            yield first, self._parts.reader.read(self.number, ref)
        elif not is_there:
            yield first, data
