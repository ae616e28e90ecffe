"""Saves what a piece of work is about to replace, as core/replication/saving.py says."""

import contextlib
import dataclasses
import time
from collections.abc import Callable, Iterator

from hadelect.core.frozen import replace
from hadelect.core.replication.effects import LEFTOVER_MS, Concern, Save
from hadelect.replication.files.catalog import NOTHING, VersionRow
from hadelect.replication.files.disk import GoneError, NoRoomToSaveError, StoreError, store_error
from hadelect.replication.files.manifest import Kind
from hadelect.replication.store import damage, late_writes
from hadelect.replication.store.saved_copies import (
    SavedCopies,
    SavedCopy,
    Source,
    files_in,
    kept_version,
)
from hadelect.replication.store.snapshot import PathsToCheck, Snapshot
from hadelect.replication.store.store_parts import StoreParts

RANK = (Concern.LEFTOVER, Concern.KEPT, Concern.ALARM)
DRILL = "drill-"  # How the names of a drill's copies begin.
DRILLS_KEPT = 3  # The drill before may have damaged the state.


class Saver:
    """Its methods raise NoRoomToSaveError and OSError."""

    def __init__(self, parts: StoreParts, copies: SavedCopies) -> None:
        self._parts = parts
        self._copies = copies
        self._made: list[SavedCopy] = []  # By the piece of work that runs, or ran last.
        self._waived = False
        self._compared: frozenset[int] = frozenset()  # The changes that this work has dealt with.
        self.saved: list[SavedCopy] = []  # The same, and copies that were there already.
        self.lost = ""  # A warning from switched_out().

    @contextlib.contextmanager
    def piece_of_work(self, *, waived: bool) -> Iterator[None]:
        """Its copies are deleted again if it fails and has replaced nothing.

        `waived`: it goes on without a copy if there is no room for one.
        """
        catalog = self._parts.catalog
        before = catalog.live, catalog.live_number
        self._made, self.saved, self._waived = [], [], waived
        self._compared, self.lost = frozenset(), ""
        try:
            yield
        except Exception:
            if catalog.get("switching") is None and (catalog.live, catalog.live_number) == before:
                self._forget_made()
            raise
        if self._made:
            with contextlib.suppress(OSError):  # The next one tries again.
                self._copies.forget_old_leftovers(self.saved)

    def _forget_made(self) -> None:
        for copy in self._made:
            with contextlib.suppress(OSError, StoreError):  # The first error says more.
                self._copies.forget(copy.name)
        self._made, self.saved = [], []

    def version(self, version: VersionRow, how: Save) -> bool:
        """Whether it is saved: of a version that this disk has lost, only peers have a copy."""
        how, digest = self._judged(how), version.line.version.digest
        if not version.size or any(copy.digest == digest for copy in self.saved):
            return True
        alike = [copy for copy in self._copies.all() if copy.digest == digest]
        if self._is_among(alike, version.id, how):
            return True
        self._parts.reader.forget()
        try:
            return self._save(lambda: kept_version(self._parts.reader, version), how)
        except GoneError:
            return False

    def for_drill(self, version: VersionRow, because: str) -> SavedCopy:
        """Older copies of drills make way for it. Also raises GoneError."""
        self._parts.reader.forget()
        source = kept_version(self._parts.reader, version)
        named = dataclasses.replace(source, name=f"{DRILL}{source.name}")
        copy = self._copies.save(named, Save(because, Concern.KEPT))
        older = [one for one in self._copies.all() if one.name.startswith(DRILL) and one != copy]
        for one in older[: 1 - DRILLS_KEPT]:
            self._copies.forget(one.name)
        return copy

    def live(self, how: Save, *, others: tuple[int, ...]) -> None:
        """Save the live files, unless these versions or a saved copy have all that is in them."""
        how, catalog = self._judged(how), self._parts.catalog
        name = self._name_of_files(catalog.live_number)
        self._compared = late_writes.before_save(self._parts)
        alike = [copy for copy in self._copies.all() if copy.name.startswith(name)]
        with catalog.transaction():
            snapshot = Snapshot(self._parts)
            snapshot.collect(PathsToCheck(exact=True))
            draft = snapshot.draft.number
            is_safe = not _has_more_than(snapshot, others) or self._is_among(alike, draft, how)
            catalog.erase(draft)
        if not is_safe:
            self._save(lambda: files_in(snapshot.trees, name), how)

    def switched_out(self) -> None:
        """After a switch: save the former live files, if somebody wrote to them during this work.

        Sets `lost` if they cannot be saved; the switch is done all the same.
        """
        name = self._name_of_files(self._parts.catalog.shadow_number)
        how = Save("somebody changed these files while they were being replaced", Concern.ALARM)
        try:
            if late_writes.has_happened(self._parts, self._compared):
                self._save(lambda: files_in([it.shadow for it in self._parts.roots], name), how)
        except (NoRoomToSaveError, OSError) as error:
            self.lost = f"what was written to STATE_FILE during its replacement is lost: {error}"

    def _name_of_files(self, number: int) -> str:
        version = self._parts.catalog.version(number)
        return f"{version.line.version}-files" if version else "none"

    def _is_among(self, copies: list[SavedCopy], number: int, how: Save) -> bool:
        """Whether one of them holds that version, with no lower concern. It counts as saved."""
        for copy in copies:
            is_enough = RANK.index(copy.concern) >= RANK.index(how.concern)
            if is_enough and self._copies.holds(copy, self._parts.reader.rows, number):
                self.saved.insert(0, copy)
                return True
        return False

    def _judged(self, how: Save) -> Save:
        if how.parted_ms is None:
            return how
        parted_at = time.time() - how.parted_ms / 1000
        is_long = damage.last_written(self._parts.roots) - parted_at > LEFTOVER_MS / 1000
        return replace(how, concern=Concern.ALARM) if is_long else how

    def _save(self, source: Callable[[], Source], how: Save) -> bool:
        """A file that we may not read is like a lack of room: only an operator gives it up."""
        try:
            copy = self._copies.save(source(), how)
        except (NoRoomToSaveError, PermissionError) as error:
            if self._waived:
                return False
            if isinstance(error, NoRoomToSaveError):
                raise
            raise NoRoomToSaveError(
                f"no copy can be saved: {store_error('STATE_FILE', error)}"
            ) from error
        self._made.append(copy)
        self.saved.insert(0, copy)
        return True


def _has_more_than(snapshot: Snapshot, numbers: tuple[int, ...]) -> bool:
    """Directories do not count, nor empty files before the first copy: packages make those."""
    rows = snapshot.draft.rows
    return any(
        not any(
            (theirs := rows.at(number, row.root, row.path)) and theirs.digest == row.digest
            for number in numbers
            if number != NOTHING
        )
        for row in rows.of(snapshot.draft.number)
        if row.size or row.kind == Kind.SYMLINK or (row.kind == Kind.FILE and snapshot.held)
    )
