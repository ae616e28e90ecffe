"""Finds out whether a restore can succeed, before the scheduler is stopped for it.

A restore writes a saved copy of the present state, adds a version to the catalog, and builds that
version in the second copy. The checks delete nothing but the temporary copies of other commands.
"""

import contextlib
import os
import stat
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import partial

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.replication import room
from hadelect.core.replication.orders import Outlook
from hadelect.core.replication.room import Amount, Disk
from hadelect.core.replication.versions import Version
from hadelect.replication.files import disk
from hadelect.replication.files.blocks import DISK_PAGE
from hadelect.replication.files.disk import NoRoomToSaveError, StoreError, store_errors
from hadelect.replication.files.file_tree import Tree
from hadelect.replication.files.manifest import BLOCK, DIGEST, RUN
from hadelect.replication.store.room import NO_SECOND_COPY, Claim
from hadelect.replication.store.saved_copies import SavedCopy, files_in, room_for
from hadelect.replication.store.store_parts import StoreParts
from hadelect.replication.store.switch import require_files

ROW_BYTES = 1024  # An entry takes at most about so much in the catalog and its log.
DELETES = (
    "warning: room is short, so the restore may cost the leader its old versions, and its saved"
    " copies without an alarm"
)
UNSAVED = "warning: room is short, so the leader may keep no saved copy of the replaced state"
OR_UNSAVED = ", or add --accept-unsaved to lose the present state without a saved copy"

type Source = Version | SavedCopy


@frozen_struct
class Need:
    """What a restore writes to one disk."""

    growth: Amount = Amount()  # Of the second copy and the catalog.
    saved: Amount = Amount()
    # The replaced files become the second copy, and grow by so much after the restore. Without room
    # for that, the new saved copy would be deleted at once.
    catch_up: Amount = Amount()
    keeps_versions: bool = False  # The source is a version, and the scheduler makes newer ones.

    def lacking(self, found: Disk) -> Amount:
        if self.saved:
            return room.lacking_for_command(found, self.growth + self.saved + self.catch_up)
        if self.keeps_versions:
            return found.lacks(self.growth + found.slack + Amount(found.floor))
        return room.lacking_for_growth(found, self.growth)


class RestoreCheck:
    """Its methods raise StoreError with the remedy. Call them in the store's thread."""

    def __init__(
        self,
        parts: StoreParts,
        why_unsafe: Callable[[], str],
        not_copied: Callable[[], tuple[str, ...]],
    ) -> None:
        self._parts, self._room = parts, parts.room
        self._why_unsafe, self._not_copied = why_unsafe, not_copied
        self._home = os.fstat(parts.packs.directory).st_dev
        self._devices = [os.fstat(root.parent).st_dev for root in parts.roots]

    @property
    def is_tight(self) -> bool:
        return self._room.claim.is_tight

    def release(self) -> None:
        self._room.claim = Claim()

    def admit_backup(self, size: int, device: int) -> None:
        """Refuse a backup of `size` bytes that would fill a disk of the state or the store."""
        with store_errors("STATE_FILE"):
            ours = self._room.disks().get(device)
        if ours and (lacking := room.lacking_for_command(ours[0], Amount(size, 1))):
            raise NoRoomToSaveError(
                f"{lacking} more must be free on the disk of {ours[1]}: make room there, or name a"
                " file on another disk"
            )

    def admit(self, copy: Amount) -> None:
        """Refuse a temporary copy unless it fits beside all versions and saved copies."""
        lacking = partial(room.lacking_for_command, written=copy)
        with store_errors(self._parts.copies.path):
            found, path = self._room.disks()[self._home]
            if not lacking(found):
                return
            if missing := lacking(self._room.without(found, self._room.temporary())):
                held = self._held()
                also = f". The leader also needs {held} to save the present state" if held else ""
                raise NoRoomToSaveError(
                    f"{missing} more must be free on the disk of {path} to load the copy: make"
                    f" room there{also}"
                )
            self._room.drop_temporary()

    def run(self, source: Source | None, most: Amount, outlook: Outlook, *, claims: bool) -> str:
        """Check the restore of `source`, which takes at most `most`. Return a warning, or "".

        `source` is None if a peer has yet to send it. With `claims`, what the restore needs is
        protected until release().
        """
        with store_errors("STATE_FILE or its second copy"):
            self._require_writable()
            if outlook.is_written and not outlook.unsaved:
                self._require_readable()
            claim, warning = self._claim_for(source, outlook), ""
            if source is None:
                self.admit(most)
            if outlook.saves_files or not self._has_plenty(most + self._held_at_most()):
                needs = self._needs(source, most, outlook)
                warning = self._require_room(needs, claim)
                claim = replace(claim, growth=needs[self._home].growth, is_tight=True)
        if claims:
            self._room.claim = claim
        return warning

    # --- Refusals ---

    def _require_writable(self) -> None:
        if why := self._why_unsafe():
            raise StoreError(why)
        parts = self._parts
        for path in (*(root.path.parent for root in parts.roots), parts.copies.path):
            if not os.access(path, os.W_OK, effective_ids=True):
                raise StoreError(
                    f"{disk.printable(path)} cannot be written: mount its disk read-write, and let"
                    " the replication daemon write there"
                )

    def _require_readable(self) -> None:
        if warnings := self._not_copied():
            raise StoreError(
                f"{warnings[0]}. So the restore may be unable to save the present state: repair"
                f" that{OR_UNSAVED}"
            )

    def _claim_for(self, source: Source | None, outlook: Outlook) -> Claim:
        claim = Claim(unsaved=outlook.unsaved)
        if source is None:
            return claim
        if isinstance(source, SavedCopy):
            with self._parts.copies.trees_of(source.path) as trees:
                require_files(trees)
            return replace(claim, copy=source.name)
        number = self._parts.catalog.need(source).id
        if outlook.is_written and number in self._room.live_only:
            raise StoreError(NO_SECOND_COPY.format(self._parts.roots[0].path))
        return replace(claim, version=number)

    def _require_room(self, needs: dict[int, Need], claim: Claim) -> str:
        warning = ""
        for device, (found, path) in self._room.disks().items():
            need = needs[device]
            if not need.lacking(found):
                continue
            at_best = self._room.at_best(claim) if device == self._home else found
            lacking, least = need.lacking(at_best), replace(need, saved=Amount()).lacking(at_best)
            if least if claim.unsaved else lacking:
                # The amount is enough without deletions, so that the advice costs no version.
                need = replace(need, saved=Amount()) if claim.unsaved else need
                raise NoRoomToSaveError(
                    f"{need.lacking(found)} more must be free on the disk of {path} for this"
                    f" restore: make room there{'' if least else OR_UNSAVED}"
                )
            warning = UNSAVED if lacking else DELETES
        return warning

    # --- Measuring ---

    def _has_plenty(self, both: Amount) -> bool:
        """Return whether the worst case fits, so that no file needs to be looked at."""
        most = both + both + both
        return not any(room.lacking_for_command(it, most) for it, _ in self._room.disks().values())

    def _needs(self, source: Source | None, most: Amount, outlook: Outlook) -> dict[int, Need]:
        held = self._held()
        live = self._live(held) if outlook.saves_files else held
        saved = Amount() if self._is_held_saved(outlook) else held
        saved += live if outlook.saves_files else Amount()
        growth, restored = self._growth(source) if source else ({self._home: most}, Amount())
        catalog = Amount(most.entries * ROW_BYTES + most.size // BLOCK * 4 * DIGEST)
        needs = defaultdict(Need, {device: Need(more) for device, more in growth.items()})
        needs[self._home] = Need(
            needs[self._home].growth + catalog,
            saved,
            restored.beyond(live) if self._home in self._devices else Amount(),
            keeps_versions=isinstance(source, Version) and outlook.is_written,
        )
        return needs

    def _held_at_most(self) -> Amount:
        held = self._parts.catalog.version(self._parts.catalog.live_number)
        return Amount(held.size + held.entries * DISK_PAGE, held.entries) if held else Amount()

    def _held(self) -> Amount:
        sizes = [size for _, _, size in self._rows(self._parts.catalog.live_number)]
        return Amount(sum(sizes), len(sizes))

    def _is_held_saved(self, outlook: Outlook) -> bool:
        """Return whether the held version will stay, and has a saved copy that will stay."""
        held = self._parts.catalog.version(self._parts.catalog.live_number)
        if held is None or (outlook.is_written and not outlook.saves_files):
            return False
        digest = held.lineage.version.digest
        return any(copy.alarms and copy.digest == digest for copy in self._parts.copies.all())

    def _live(self, guess: Amount) -> Amount:
        for root in self._parts.roots:
            root.forget()
        with contextlib.suppress(OSError):  # The scheduler may delete a directory meanwhile.
            files = files_in([root.live for root in self._parts.roots], "")
            return Amount(files.size, files.count)
        return guess

    def _growth(self, source: Source) -> tuple[dict[int, Amount], Amount]:
        """Return by how much the second copy grows on each device, and the room of `source`.

        An update removes entries first. A file that shrinks frees its room too late to count.
        """
        added: dict[int, Amount] = defaultdict(Amount)
        removed: dict[int, Amount] = defaultdict(Amount)
        total, second_copies = Amount(), [root.second_copy for root in self._parts.roots]
        for device, second_copy in zip(self._devices, second_copies, strict=True):
            second_copy.forget()
            files = files_in([second_copy], "")
            removed[device] += Amount(files.size, files.count)
        for root, path, size in self._entries(source):
            found = _stat(second_copies[root], path)
            later = found.st_blocks * 512 + max(0, size - _room_of(found)) if found else size
            added[self._devices[root]] += Amount(later, 1)
            total += Amount(size, 1)
        return {device: more.beyond(removed[device]) for device, more in added.items()}, total

    def _entries(self, source: Source) -> Iterator[tuple[int, bytes, int]]:
        """Yield the root, the path and the room of each entry."""
        if isinstance(source, Version):
            yield from self._rows(self._parts.catalog.need(source).id)
            return
        with self._parts.copies.trees_of(source.path) as trees:
            for root, tree in enumerate(trees):
                yield from ((root, path, _room_of(found)) for path, found in tree.walk())

    def _rows(self, number: int) -> Iterator[tuple[int, bytes, int]]:
        rows = self._parts.reader.rows
        return ((row.root, row.path, room_for(rows, number, row)) for row in rows.of(number))


def _stat(tree: Tree, path: bytes) -> os.stat_result | None:
    with contextlib.suppress(OSError):  # A link may be in the place of a directory.
        return tree.stat(path)
    return None


def _room_of(found: os.stat_result) -> int:
    """Return what room_for() will say about this entry once it is in the catalog."""
    if stat.S_ISDIR(found.st_mode):
        return DISK_PAGE
    size = found.st_blocks * 512 if found.st_size > RUN * BLOCK else found.st_size
    return -(-size // DISK_PAGE) * DISK_PAGE
