"""The parts that a store works on; which versions it keeps; how its shadow catches up."""

import time
from collections.abc import Generator, Iterable, Iterator, Sequence
from itertools import pairwise

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.versions import BreakCause
from hadelect.replication.files.blocks import BlockCache, EarlyCopies, Packs, Reader
from hadelect.replication.files.catalog import Catalog, Row, Rows, VersionRow
from hadelect.replication.files.file_tree import Found, Root, Scan, View
from hadelect.replication.files.manifest import DIGEST, BlockRef, digests_of
from hadelect.replication.store.room import Patch, Room
from hadelect.replication.store.saved_copies import SavedCopies
from hadelect.replication.store.shadow import RotCheck, Shadow
from hadelect.replication.watching.watches import EVERYWHERE, Paths, Watches, is_small

# --- Retention: which versions are kept to be restored ---
#
# The newest, and older ones ever farther apart. Otherwise a scheduler that writes every second
# would leave a few seconds of history.
#
# If three or more are kept, one is between one and two days old (if there was such a version).
# So a file that was deleted by mistake within the last day can be restored.

SHORT = 60.0  # Seconds. Younger versions count as equally old.
LONG = 86400.0  # Seconds. One version older than this is enough.


def retained(taken: Sequence[tuple[int, float]], keep: int, now: float) -> set[int]:
    """Numbers of `keep` versions at most. `taken`: number and time of each, newest first."""
    if keep < 2:
        return {number for number, _ in taken[:keep]}
    kept = [(number, max(SHORT, now - at)) for number, at in taken]
    while len(kept) > keep:
        # Once the oldest is a day old, protect the next one: it will take its place.
        successor = kept[-1][1] >= LONG
        between = range(1, len(kept) - 1 - successor)
        if kept[-2][1] >= LONG or not between:
            kept.pop()
        elif kept[2][1] == SHORT:  # The search below would choose it, too, but takes longer.
            kept.pop(1)
        else:
            kept.pop(min(between, key=lambda i: kept[i + 1][1] / kept[i - 1][1]))
    return {number for number, _ in kept}


def versions_to_keep(versions: Sequence[VersionRow], keep: int, now: float) -> set[int]:
    """As retained(); but for a day after a restore, all versions stay that were there before it.

    So an operator can try one after the other.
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

MIN_KEPT_SECONDS = 10.0  # Seconds.
# A standby keeps a version only so long if the next one has just added lines to it. Each of these
# versions takes up to 48 KiB in the catalog, which SQLite must copy unless it can use them again.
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
    extended: set[int]  # In the version that we received after each of these, only journals grew.

    def survey(self, number: int, *, everywhere: bool = False) -> Shadow:
        """The shadow, to be patched to that version; what was written in it is doubtful.

        Call it within a transaction, and watches.surveyed() after that is committed.
        """
        self.reader.forget()
        shadow, written = Shadow(self.catalog, self.roots, number), self.watches.since_survey()
        has = self.catalog.version(shadow.have)
        is_large = has is not None and not is_small(has.entries)
        shadow.survey(written if is_large and not everywhere else EVERYWHERE)
        self.rot_check.doubt_added(shadow)
        return shadow

    def differences(self, paths: Paths, *, shadow: bool = False) -> Iterator[Found]:
        """Where the live files, or the shadow, have another signature than their version."""
        for scan in self.scans(shadow=shadow):
            yield from scan.among(paths)

    def scans(self, *, shadow: bool = False) -> Iterator[Scan]:
        """One for each root of the live files, or of the shadow."""
        side = self.catalog.live ^ shadow
        number = self.catalog.version_of(side)
        for index, root in enumerate(self.roots):
            tree = root.shadow if shadow else root.live
            tree.forget()
            yield Scan(View(self.reader.rows, number, side, index, tree))

    def abandon(self, number: int) -> None:
        """Give up an unfinished version, and mark its changes to the shadow as doubtful."""
        with self.catalog.transaction():
            Shadow(self.catalog, self.roots, number).doubt_patched_entries()
            self.catalog.erase(number)

    def whole_versions(self) -> list[VersionRow]:
        """Return the versions that were not given up for lack of room, newest first."""
        first = min(self.packs.restorable_from, self.catalog.live_number)
        return [version for version in self.catalog.versions() if version.id >= first]

    def prune(self, keep: int, pinned: Iterable[int]) -> None:
        """Drop the versions that chosen() does not keep.

        A version stays if it is pinned, on one of the two sides, or was held a moment ago: a peer
        may be about to request it, or it may be the last one before an accident (losses.py).
        A version that was given up for lack of room stays only while it is on a side.
        """
        now = time.time()
        taken = [(version.id, version.taken_at) for version in self.catalog.versions()]
        replaced = ((number, at) for (_, at), (number, _) in pairwise(taken))
        young = {number for number, at in replaced if abs(now - at) < self._least_seconds(number)}
        sides = self.catalog.version_of(0), self.catalog.version_of(1)
        wanted = {*versions_to_keep(self.whole_versions(), keep, now), *young, *pinned}
        wanted = {number for number in wanted if number >= self.packs.restorable_from} | {*sides}
        kept = sorted(number for number, _ in taken if number in wanted)
        if len(kept) == len(taken):
            return
        with self.catalog.transaction():
            self.catalog.drop_others(kept)
        self.extended.intersection_update(kept)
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


# --- Catch-up: the shadow is patched to the held version, a piece at a time ---
#
# After an installation the shadow is one version behind, and only the live files have the new
# blocks. Once a scheduler overwrites them, that version can be neither served nor restored. Also,
# the next installation would have to copy the whole difference first.
#
# 1. A catch-up is recorded in the catalog before it changes the shadow. After an interruption,
#    all entries that it may have changed are doubtful.
# 2. The live files are only read, and each block is verified.


def is_behind(parts: StoreParts) -> bool:
    """Whether the shadow holds an older version than the live files do (or none)."""
    catalog = parts.catalog
    return catalog.shadow_number < catalog.live_number


def recover_catch_up(parts: StoreParts) -> None:
    """Mark the entries as doubtful that an interrupted catch-up may have changed."""
    number = parts.catalog.get("catching_up")
    if number is None:
        return
    with parts.catalog.transaction():
        Shadow(parts.catalog, parts.roots, number).doubt_patched_entries()
        parts.catalog.put("catching_up", None)


class CatchUp:
    """One catch-up. Close it before any other change of the shadow or the live side."""

    def __init__(self, parts: StoreParts) -> None:
        """Raises OSError."""
        catalog = parts.catalog
        self._parts = parts
        self.number = catalog.live_number
        with catalog.transaction():
            # Our scheduler may have changed it after its last version.
            self._shadow = parts.survey(self.number, everywhere=catalog.has_doubtful())
            self._shadow.preserve(parts.packs, parts.room.for_pack)
            catalog.put("catching_up", self.number)
        parts.watches.surveyed()
        self._steps = self._all_steps()

    def _all_steps(self) -> Generator[None, None, None]:
        self._parts.room.for_patch(self._shadow, Patch.CATCH_UP)
        yield from self._shadow.steps(self._fill)

    def advance(self, seconds: float) -> bool:
        """Work for about so long; False when done. Close it after any error."""
        until, catalog = time.monotonic() + seconds, self._parts.catalog
        with catalog.reading():
            if any(time.monotonic() >= until for _ in self._steps):
                return True
        with catalog.transaction():
            self._shadow.finish()
            catalog.finish(self.number, (self._shadow.side,))
            catalog.put("catching_up", None)
        self._parts.reader.forget()
        return False

    def close(self) -> None:
        """Has no effect on a finished catch-up."""
        self._steps.close()
        recover_catch_up(self._parts)

    def _fill(self, row: Row, first: int, wanted: bytes, into: int) -> Iterator[tuple[int, bytes]]:
        ref = BlockRef(row.root, row.path, first, len(wanted) // DIGEST)
        data, is_there = self._parts.reader.read_and_clone(ref, row.size, into)
        if digests_of(data) != wanted:
            yield first, self._parts.reader.read(self.number, ref)
        elif not is_there:
            yield first, data
