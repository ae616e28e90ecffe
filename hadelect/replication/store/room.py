"""Frees disk space for the store, and warns when a disk is nearly full.

It deletes temporary copies first, then old versions, and then saved copies without an alarm. Last
of all, a leader gives up its second copy. core/replication/room.py says how much must stay free.

To delete an old version, only the files with its old content are removed (files/blocks.py). That
needs neither room nor a transaction, so it works on a full disk and in the middle of other work.
StoreParts.prune() removes the version from the catalog later.
"""

import contextlib
import os
from collections.abc import Callable, Collection, Iterator
from enum import Enum, auto
from functools import partial
from operator import attrgetter
from pathlib import Path

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.replication import room
from hadelect.core.replication.room import MIB, Amount, Disk
from hadelect.replication.files import disk
from hadelect.replication.files.blocks import DISK_PAGE, Packs
from hadelect.replication.files.catalog import NOTHING, Catalog, Rows
from hadelect.replication.files.disk import NoRoomToSaveError, StoreError
from hadelect.replication.files.file_tree import Root
from hadelect.replication.files.manifest import BLOCK, RUN
from hadelect.replication.store.saved_copies import (
    CopySource,
    SavedCopies,
    SavedCopy,
    bytes_on_disk,
    room_for,
)
from hadelect.replication.store.second_copy import PACK_STEP, SecondCopyUpdate
from hadelect.system.disks import disk_of

NO_SECOND_COPY = (
    "the second copy of {} was deleted to make room for the scheduler, because its disk is short"
    " of bytes or inodes. So this head node cannot restore recent versions. Make room until that"
    " copy fits without a warning"
)


class NoRoomForSecondCopyError(StoreError):
    """The second copy may not grow as an update requires."""


class Patch(Enum):
    """The reason for an update of the second copy. It decides how full the disk may get."""

    SNAPSHOT = auto()  # Copies the scheduler's changes.
    FETCH = auto()  # Copies a peer's version.
    CATCH_UP = auto()  # Copies the version that was just installed.
    RESTORE = auto()  # A restore or a repair, which reads from the packs.


@frozen_struct
class RoomReport:
    warnings: tuple[str, ...]  # One for each disk on which room is short.
    dropped_versions: int  # Since the last report.
    deleted_copies: tuple[str, ...]  # Since the last report.


@frozen_struct
class Claim:
    """What a restore needs from its last check until its end."""

    copy: str = ""
    version: int = NOTHING
    growth: Amount = Amount()  # Of the catalog and the second copy, on the disk of HAD_STATE_DIR.
    unsaved: bool = False  # The operator lets it go on without a saved copy.
    is_tight: bool = False  # There may be no room for one more saved copy than was planned.


class Room:
    """Frees disk space. Its methods raise OSError."""

    def __init__(
        self, catalog: Catalog, roots: list[Root], packs: Packs, copies: SavedCopies
    ) -> None:
        self._catalog, self._roots, self._packs, self._copies = catalog, roots, packs, copies
        copies.make_room = self._for_copy
        self._store = packs.directory  # This descriptor stands for the disk of HAD_STATE_DIR.
        # The state's size at the last search for the largest files, and their sizes.
        self._largest: tuple[int, list[int]] = (-1, [])
        # For each root, the version that was searched last, and its largest file's path and size.
        self._searched: dict[int, tuple[int, bytes, int]] = {}
        self._dropped_versions = 0
        self._deleted_copies: list[str] = []
        self.pins: Collection[int] = ()  # Peers are reading these versions.
        self.spared_versions: set[int] = set()  # The running work needs these versions.
        self.deferred: set[int] = set()  # Unfinished saved copies need these versions.
        self.spared_copies: set[str] = set()  # The running work needs these saved copies.
        self.claim = Claim()
        self._set_aside = Amount()  # This room on the disk of HAD_STATE_DIR is treated as used.
        self.is_second_copy_stopped = False  # For lack of room, snapshots do not update it.
        # The versions whose content is only in the live files, because the second copy was stopped.
        # Each is whole only until the scheduler writes again.
        self.live_only: set[int] = set()

    # --- Making room before a write ---

    @contextlib.contextmanager
    def for_restore(self) -> Iterator[None]:
        """Free the room that the restore has claimed, and keep saved copies and packs out of it."""
        if self.claim.growth:
            self._free(partial(room.lacking_for_growth, growth=self.claim.growth))
        self._set_aside = self.claim.growth
        try:
            yield
        finally:
            self._set_aside = Amount()

    def for_pack(self, size: int) -> bool:
        """Return whether `size` bytes of overwritten content may be stored for the older versions.

        If room is short, the oldest versions are deleted first. A small amount may be stored even
        if room stays short.
        """
        if self._drop_versions(partial(room.bytes_lacking, size=min(size, PACK_STEP))):
            return True
        return room.is_small_pack(self._measure(self._store), size)

    def has_plenty_for(self, source: CopySource) -> bool:
        """Return whether a saved copy of `source` fits on the disk without making room short."""
        found = self._measure(self._store)
        lacking = room.lacking_for_copy(found, Amount(source.size, source.count))
        return found.free - source.size >= found.ample and not lacking

    def has_plenty_to_prepare(self, held: CopySource, size: int, entries: int) -> bool:
        """Return whether a restore of so many bytes and entries can be prepared with room to spare.

        The store gets the `held` version twice as a draft, and at most once more in a pack.
        """
        restored = Amount(size + entries * DISK_PAGE // 4, entries)  # The catalog grows, too.
        needs = [(self._measure(root.parent), restored) for root in self._roots]
        needs.append((self._measure(self._store), restored + Amount(3 * held.size, 2 * held.count)))
        return all(
            room.is_ample(found, need.size, need.entries)
            and not room.lacking_for_command(found, need)
            for found, need in needs
        )

    def _for_copy(self, source: CopySource) -> None:
        """Make room for a saved copy of `source`, or raise NoRoomToSaveError.

        Nothing is deleted if deleting cannot free enough, because the old versions may be the only
        means to restore the state.
        """
        lacking = partial(room.lacking_for_copy, copy=Amount(source.size, source.count))
        if lacking(self._measure(self._store)) and not lacking(self.at_best(self.claim)):
            self._free(lacking)
        if missing := lacking(self._measure(self._store)):
            why = f"{missing} more must be free"
            raise NoRoomToSaveError(f"{source.name} cannot be saved in {self._copies.path} ({why})")

    def for_patch(self, update: SecondCopyUpdate, patch: Patch) -> None:
        """Make room for the bytes that `update` adds to the second copy.

        Old versions and saved copies without an alarm are deleted for that, but only if this can
        free enough. A snapshot or a restore may fill the disk further than other updates. Raises
        NoRoomForSecondCopyError if the update does not fit.
        """
        self._set_aside = Amount()
        _, entries, size = self._newest()
        most = size + entries * DISK_PAGE + room.LEAST_MARGIN
        for device, root in {_device(root.parent): root for root in self._roots}.items():
            at_worst = replace(disk_of(root.parent), largest_file=size, state_entries=entries)
            if not room.bytes_lacking(at_worst, most) and not room.inodes_lacking(
                at_worst, entries
            ):
                continue
            shares = patch in {Patch.SNAPSHOT, Patch.CATCH_UP} and disk.can_clone(root.parent)
            growth, added = self._growth(update, device, shares=shares)
            fits = partial(_fits, growth=growth, entries=added, patch=patch)
            if device == _device(self._store):
                needed = self._first_needed() if patch is Patch.RESTORE else update.number
                self._free_for_second_copy(growth, added, fits, needed)
            if not fits(found := self._measure(root.parent)):
                wanted, free = _megabytes(growth), _megabytes(found.free)
                if fits(replace(found, inodes=0)):
                    wanted, free = f"{added} inodes", str(found.free_inodes)
                raise NoRoomForSecondCopyError(
                    f"this head node's second copy of {root.path} needs {wanted} more, and its disk"
                    f" has only {free} free: make room on that disk"
                )
        self.is_second_copy_stopped = False

    def _free_for_second_copy(
        self, growth: int, entries: int, fits: Callable[[Disk], bool], needed: int
    ) -> None:
        """Delete old versions and saved copies, if the second copy's growth `fits` afterwards.

        Versions from number `needed` on stay, and so do saved copies with an alarm.
        """
        lacking, found = partial(room.bytes_lacking, size=growth), self._measure(self._store)
        if not fits(found) and not fits(self._after_all_deletions(found, needed)):
            return
        if not self._drop_versions(lacking):
            found, packed = self._measure(self._store), self._packs.bytes_before(needed)
            if packed and not room.is_small_pack(found, packed):
                self._drop_before(needed)
        self._free(partial(_below_floor, size=growth, entries=max(0, entries)))

    def _growth(self, update: SecondCopyUpdate, device: int, *, shares: bool) -> tuple[int, int]:
        """Return by about how many bytes and entries this update makes the second copy grow.

        `shares` means that large files will share their disk blocks with the live files, and need
        no room.
        """
        here = [_device(root.parent) == device for root in self._roots]
        growth = entries = 0
        for root, path, _ in update.unwanted():
            if here[root]:
                growth, entries = growth - bytes_on_disk(update.trees[root], path), entries - 1
        for row in filter(lambda row: here[row.root], update.wanted()):
            entries += update.trees[row.root].stat(row.path) is None
            if not (shares and row.size >= RUN * BLOCK):
                needed = room_for(update.rows, update.number, row)
                growth += max(0, needed - bytes_on_disk(update.trees[row.root], row.path))
        return growth, entries

    # --- A leader's second copy ---

    def is_second_copy_in_the_way(self) -> bool:
        """Return whether the second copy takes room that a scheduler on this head node needs."""
        is_crowded = any(
            root.second_copy.stat(b"") and room.crowds_scheduler(self._measure(root.parent))
            for root in self._roots
        )
        return is_crowded and not self.drop_temporary()

    def give_up_second_copy(self) -> None:
        """Delete the second copy. Call this only if no accident has damaged the live files."""
        self.is_second_copy_stopped = True
        self.live_only.add(held := self._catalog.live_number)
        self._drop_before(held)
        # Delete the files first, because a transaction would fail on a full disk.
        for root in self._roots:
            root.second_copy.remove(b"")
        with self._catalog.transaction():
            self._catalog.lose_second_copy()
            self._catalog.db.execute("DELETE FROM doubtful")

    def _may_resume_second_copy(self) -> bool:
        catalog, (_, entries, size) = self._catalog, self._newest()
        if catalog.second_copy_number >= catalog.live_number:
            return True
        if has := catalog.version(catalog.second_copy_number):
            entries, size = max(0, entries - has.entries), max(0, size - has.size)
        size += entries * DISK_PAGE
        # `size` counts the holes of sparse files, so limit it to the bytes in use on the disk.
        return all(
            room.is_ample(found, min(size, found.size - found.free) + room.LEAST_MARGIN, entries)
            for found in (self._measure(root.parent) for root in self._roots)
        )

    # --- The periodic check, because other programs fill the disk too ---

    def check(self) -> RoomReport:
        """Free space if the disk of HAD_STATE_DIR has too little, and return a report."""
        if room.lacking_for_copy(self._measure(self._store), Amount()):
            self.drop_temporary()
        self._free(_below_floor)
        warnings = [_warning(*one) for one in self.disks().values() if not room.is_ample(one[0])]
        self.is_second_copy_stopped = (
            self.is_second_copy_stopped and not self._may_resume_second_copy()
        )
        if self.is_second_copy_stopped:
            warnings.append(NO_SECOND_COPY.format(self._roots[0].path))
        report = RoomReport(tuple(warnings), self._dropped_versions, tuple(self._deleted_copies))
        self._dropped_versions, self._deleted_copies = 0, []
        return report

    # --- Freeing ---

    def _free(self, lacking: Callable[[Disk], Amount]) -> None:
        """Delete old versions, and then saved copies without an alarm, until nothing is lacking."""
        self._drop_versions(lambda found: lacking(found).size)
        for copy in self._deletable() if lacking(self._measure(self._store)) else ():
            self._delete(copy)
            if not lacking(self._measure(self._store)):
                return

    def temporary(self) -> list[SavedCopy]:
        """Return the temporary copies that no restore has claimed."""
        return [copy for copy in self._deletable() if copy.is_temporary]

    def drop_temporary(self) -> bool:
        """Delete the unclaimed temporary copies, and return whether there were any."""
        for copy in (copies := self.temporary()):
            self._delete(copy)
        return bool(copies)

    def _delete(self, copy: SavedCopy) -> None:
        self._copies.forget(copy.name)
        self.report_deleted(copy)

    def report_deleted(self, copy: SavedCopy) -> None:
        self._deleted_copies.append(copy.name)

    def _drop_versions(self, lacking: Callable[[Disk], int]) -> bool:
        """Delete the oldest unused versions until `lacking` returns 0. Return whether it does."""
        if not lacking(self._measure(self._store)):
            return True
        if self.drop_temporary() and not lacking(self._measure(self._store)):
            return True
        first = self._first_needed()
        numbers = [one.id for one in reversed(self._catalog.versions()) if one.id <= first]
        for following in [number for number in numbers if number >= self._packs.restorable_from][
            1:
        ]:
            self._drop_before(following)
            if not lacking(self._measure(self._store)):
                return True
        return False

    def _drop_before(self, number: int) -> None:
        self._packs.give_up_before(number)
        self._packs.drop_before(number)
        self._dropped_versions += 1

    def _first_needed(self) -> int:
        """Return the number of the oldest version that must not be deleted, or 0 if there is none.

        A version must stay if it is in the live files or the second copy, or if a peer, a restore
        or the making of a saved copy needs it.
        """
        sides = self._catalog.version_of(0), self._catalog.version_of(1)
        needed = (
            *sides,
            *tuple(self.pins),
            *self.spared_versions,
            *self.deferred,
            self.claim.version,
        )
        return min(filter(None, needed), default=0)

    def _deletable(self) -> list[SavedCopy]:
        """Return the saved copies that may be deleted to make room, in the order of deletion.

        These are the copies without an alarm that the running work does not need. Temporary copies
        come first, and then those of a Series. Within each group, the oldest comes first.
        """
        spared = {*self.spared_copies, self.claim.copy}
        copies = [one for one in self._copies.all() if not one.alarms and one.name not in spared]
        return sorted(copies, key=lambda copy: (not copy.is_temporary, copy.series is None))

    def at_best(self, claim: Claim) -> Disk:
        """Return the disk of HAD_STATE_DIR after all deletions that `claim` allows."""
        needed = min(filter(None, (self._first_needed(), claim.version)), default=NOTHING)
        return self._after_all_deletions(self._measure(self._store), needed, claim.copy)

    def _after_all_deletions(self, found: Disk, needed: int, spared: str = "") -> Disk:
        """Return `found` as if the deletable copies and the versions before `needed` were gone."""
        copies = [copy for copy in self._deletable() if copy.name != spared]
        return self.without(found, copies).with_more(self._packs.bytes_before(needed), 0)

    def without(self, found: Disk, copies: list[SavedCopy]) -> Disk:
        for copy in copies:
            found = found.with_more(*self._copies.room_taken(copy))
        return found

    # --- Measuring ---

    def disks(self) -> dict[int, tuple[Disk, Path]]:
        """Return each disk of the state or the store, and a path on it, by its device number."""
        places = [(root.parent, root.path.parent) for root in self._roots]
        places.append((self._store, self._copies.path.parent))
        return {_device(fd): (self._measure(fd), path) for fd, path in places}

    def _measure(self, fd: int) -> Disk:
        device = _device(fd)
        sizes = zip(self._roots, self._largest_files(), strict=True)
        largest = max((size for root, size in sizes if _device(root.parent) == device), default=0)
        # If the roots are on several disks, assume that each of these disks has the whole state.
        has_state = any(_device(root.parent) == device for root in self._roots)
        _, entries, size = self._newest() if has_state else (NOTHING, 0, 0)
        return replace(
            disk_of(fd).with_more(-self._set_aside.size, -self._set_aside.entries),
            largest_file=largest,
            state_bytes=size + entries * DISK_PAGE,
            state_entries=entries,
        )

    def _largest_files(self) -> list[int]:
        """Return the disk space of the largest file below each path in STATE_FILE, without holes.

        The search may read the whole catalog, so it is repeated only when the state's size has
        changed by more than one percent.
        """
        (number, _, size), (measured, largest) = self._newest(), self._largest
        if not largest or abs(size - measured) * 100 > measured:
            largest = [self._largest_file(number, index) for index in range(len(self._roots))]
            self._largest = size, largest
        return largest

    def _newest(self) -> tuple[int, int, int]:
        """Return the number of the newest version, its count of entries, and its size.

        A version whose entries are still being collected is skipped.
        """
        query = "SELECT id, entries, size FROM versions WHERE size NOTNULL ORDER BY id DESC LIMIT 1"
        number, entries, size = self._catalog.db.execute(query).fetchone() or (NOTHING, 0, 0)
        return number, entries, size

    def _largest_file(self, number: int, root: int) -> int:
        """Return the disk space of the largest file below `root` in version `number`."""
        rows, (since, path, size) = Rows(self._catalog), self._searched.get(root, (NOTHING, b"", 0))
        known = rows.at(number, root, path), rows.largest(number, root, since)
        row = max(filter(None, known), key=attrgetter("size"), default=None)
        # Search all rows if the last largest file has shrunk or gone, and no new file is as large.
        # Also do so if the last search was in a version that is gone. That version may have been
        # abandoned, and then an older, larger file that it had removed is in the state again.
        if row is None or row.size < size or self._catalog.version(since) is None:
            row = rows.largest(number, root, NOTHING)
        if row is None:
            return 0
        self._searched[root] = number, row.path, row.size
        return room_for(rows, number, row)


def _fits(found: Disk, growth: int, entries: int, patch: Patch) -> bool:
    if patch is Patch.SNAPSHOT and room.crowds_scheduler(found, growth, entries):
        return False
    return room.may_grow(found, growth, entries, is_own=patch in {Patch.SNAPSHOT, Patch.RESTORE})


def _below_floor(found: Disk, size: int = 0, entries: int = 0) -> Amount:
    return Amount(room.bytes_lacking(found, size), room.inodes_lacking(found, entries))


def _device(fd: int) -> int:
    return os.fstat(fd).st_dev


def _megabytes(size: int) -> str:
    return f"{-(-size // MIB)} MiB"


def _warning(found: Disk, path: Path) -> str:
    """Return the warning that room is short on the disk of `path`.

    The text leaves out how much is free, because it would then change all the time.
    """
    if found.free >= found.ample:
        return (
            f"inodes are short on the disk of {path}; see `df -i`, and delete files there or use"
            " a larger disk. Otherwise hadelect drops saved copies without an alarm"
        )
    wanted = float(f"{found.ample / MIB:.2g}")
    return (
        f"room is short on the disk of {path}: less than about {wanted:.10g} MiB are free. Make"
        " room there or lower REPLICATION_KEEP. Otherwise hadelect drops old versions, and then"
        " saved copies without an alarm"
    )
