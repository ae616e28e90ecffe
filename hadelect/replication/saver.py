"""Saves what a piece of work is about to replace, as core/replication/saving.py says."""

import contextlib
import time
from collections.abc import Iterator

from hadelect.core.frozen import replace
from hadelect.core.replication.effects import LEFTOVER_MS, Concern, Save
from hadelect.replication import damage
from hadelect.replication.catalog import NOTHING, VersionRow
from hadelect.replication.disk import GoneError, NoRoomToSaveError
from hadelect.replication.manifest import Kind
from hadelect.replication.saved_copies import (
    SavedCopies,
    SavedCopy,
    Source,
    kept_version,
    live_files,
)
from hadelect.replication.snapshot import PathsToCheck, Snapshot
from hadelect.replication.store_parts import StoreParts

RANK = (Concern.LEFTOVER, Concern.KEPT, Concern.ALARM)


class Saver:
    """Its methods raise NoRoomToSaveError and OSError."""

    def __init__(self, parts: StoreParts, copies: SavedCopies) -> None:
        self._parts = parts
        self._copies = copies
        self._made: list[SavedCopy] = []  # By the piece of work that runs, or ran last.
        self._waived = False
        self.saved: list[SavedCopy] = []  # The same, and copies that were there already.

    @contextlib.contextmanager
    def piece_of_work(self, *, waived: bool) -> Iterator[None]:
        """Its copies are deleted again if it fails and has replaced nothing.

        `waived`: it goes on without a copy if there is no room for one.
        """
        catalog = self._parts.catalog
        before = catalog.live, catalog.live_number
        self._made, self.saved, self._waived = [], [], waived
        try:
            yield
        except Exception:
            if catalog.get("switching") is None and (catalog.live, catalog.live_number) == before:
                for copy in self._made:
                    self._copies.forget(copy.name)
            raise
        if self._made:
            with contextlib.suppress(OSError):  # The next one tries again.
                self._copies.forget_old_leftovers()

    def version(self, version: VersionRow, how: Save, *, is_live: bool = False) -> bool:
        """Whether it is saved: of a version that this disk has lost, only peers have a copy.

        `is_live`: the live files equal it, and may share their blocks with the copy.
        """
        how, name = self._judged(how), version.line.version
        for copy in self._copies.all():
            if copy.digest == name.digest and RANK.index(copy.concern) >= RANK.index(how.concern):
                self.saved += [copy] if copy not in self.saved else []
                return True
        if not version.size:
            return True
        self._parts.reader.forget()
        source = kept_version(self._parts.reader, version)
        if is_live:
            source = live_files(self._parts.roots, str(name), name.digest)
        try:
            return self._save(source, how)
        except GoneError:
            return False

    def live(self, how: Save, *, others: tuple[int, ...]) -> None:
        """Save the live files, unless these versions have everything that is in them."""
        if not self._have_more_than(others):
            return
        held = self._parts.catalog.version(self._parts.catalog.live_number)
        name = f"{held.line.version}-files" if held else "none"
        self._save(live_files(self._parts.roots, name), self._judged(how))

    def _have_more_than(self, numbers: tuple[int, ...]) -> bool:
        """Directories do not count, nor empty files before the first copy: packages make those."""
        catalog = self._parts.catalog
        with catalog.transaction():
            snapshot = Snapshot(self._parts)
            snapshot.collect(PathsToCheck(exact=True))
            rows, draft = snapshot.draft.rows, snapshot.draft.number
            more = any(
                not any(
                    (theirs := rows.at(number, row.root, row.path)) and theirs.digest == row.digest
                    for number in numbers
                    if number != NOTHING
                )
                for row in rows.of(draft)
                if row.size or row.kind == Kind.SYMLINK or (row.kind == Kind.FILE and snapshot.held)
            )
            catalog.erase(draft)
        return more

    def _judged(self, how: Save) -> Save:
        if how.parted_ms is None:
            return how
        parted_at = time.time() - how.parted_ms / 1000
        is_long = damage.last_written(self._parts.roots) - parted_at > LEFTOVER_MS / 1000
        return replace(how, concern=Concern.ALARM) if is_long else how

    def _save(self, source: Source, how: Save) -> bool:
        try:
            copy = self._copies.save(source, how)
        except NoRoomToSaveError:
            if self._waived:
                return False
            raise
        self._made.append(copy)
        self.saved.insert(0, copy)
        return True
