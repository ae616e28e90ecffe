"""Makes saved copies of the state before a snapshot, install or restore replaces it.

It saves the held version, the live files, or both. It also saves an older version if a new one has
lost many files. The rules for what is saved, and for which copy gets an alarm, are in
core/replication/saving.py and core/replication/accidents.py.
"""

import contextlib
import dataclasses
import stat
import time
from collections.abc import Callable, Iterable, Iterator

from hadelect.core.frozen import replace
from hadelect.core.replication import accidents, saving
from hadelect.core.replication.effects import Concern, Save
from hadelect.core.replication.room import Series
from hadelect.core.replication.versions import (
    BreakCause,
    Lineage,
    Version,
    as_break,
    break_after,
    continues,
)
from hadelect.replication.files.catalog import NOTHING, PendingVersion, Row, VersionRow
from hadelect.replication.files.disk import GoneError, NoRoomToSaveError, StoreError, store_error
from hadelect.replication.files.file_tree import Tree
from hadelect.replication.files.manifest import EntryKind
from hadelect.replication.store import damage, late_writes
from hadelect.replication.store.deferred_copies import DeferredCopies
from hadelect.replication.store.losses import Inodes, LossFinder, before_deletion, fullest_recent
from hadelect.replication.store.restorations import position_of
from hadelect.replication.store.saved_copies import (
    PREFIXES,
    CopySource,
    SavedCopy,
    files_in,
    has_entry,
    kept_version,
    some_files_in,
)
from hadelect.replication.store.snapshot import LineageOf, PathsToCheck, SnapshotTaker
from hadelect.replication.store.store_parts import StoreParts
from hadelect.replication.watching.watches import EVERYWHERE, Paths


class Saver:
    """Makes the saved copies of one store. Its methods raise NoRoomToSaveError and OSError."""

    def __init__(self, parts: StoreParts, job_directories: frozenset[bytes]) -> None:
        self._parts, self._job_directories = parts, job_directories
        self.deferred = DeferredCopies(parts)
        self._postponed: list[SavedCopy] = []  # The differences that the operation has saved.
        self._changed: Paths = EVERYWHERE  # Only these live paths may differ from their version.
        self._copies, self._room = parts.copies, parts.room
        self._made: list[SavedCopy] = []  # By the current or last operation.
        self._waived = False
        self._inodes = Inodes(parts)
        self._written_ms: float | None = None  # The age of the last write when the operation began.
        # The fingerprints of the changed live files at the time when live() examined them.
        self.compared: frozenset[int] = frozenset()
        # The copies of what the operation replaces, including copies that existed before.
        self.saved: list[SavedCopy] = []
        self.lost = ""  # The warning if save_late_writes() could not save the writes.

    @contextlib.contextmanager
    def piece_of_work(self, *, waived: bool) -> Iterator[None]:
        """Wrap one snapshot, install or restore in a `with` block, and track its saved copies.

        If the block fails before it has replaced anything, the copies that it made are deleted
        again. If `waived` is true, a saved copy for which there is no room is skipped, and raises
        no error.
        """
        catalog = self._parts.catalog
        before = catalog.live, catalog.live_number
        self._made, self.saved, self._waived = [], [], waived
        self._postponed, self._changed = [], EVERYWHERE
        self.compared, self.lost, self._written_ms = frozenset(), "", None
        self._room.spared_versions = set()
        try:
            yield
        except Exception:
            if catalog.get("switching") is None and (catalog.live, catalog.live_number) == before:
                self._forget_made()
            raise
        finally:
            self._room.spared_copies = set()
        # A failure skips this line, so that the next attempt still finds the spared versions.
        self._room.spared_versions = set()
        if self._made:
            with contextlib.suppress(OSError):  # The next operation tries again.
                self._copies.forget_surplus([*self.saved, *self._made])

    def _forget_made(self) -> None:
        for copy in self._made:
            with contextlib.suppress(OSError, StoreError):  # Do not hide the original error.
                self._copies.forget(copy.name)
        for difference in self._postponed:
            with contextlib.suppress(OSError, StoreError):
                self.deferred.forget(difference)
        self._made, self.saved, self._postponed = [], [], []

    # --- Before each kind of work ---

    def before_version(
        self, pending: PendingVersion, lineage_of: LineageOf, gap: BreakCause | None
    ) -> Lineage:
        """Return the lineage for the version that a snapshot has just read into `pending`.

        The held version becomes a saved copy first if the changes look like an accident, such as an
        `rm -rf`. It is also saved if its content differs and `gap` is given. `gap` names an event
        other than the scheduler's writes that has changed the files, such as an edit or a power
        cut.
        """
        lineage, held = lineage_of(pending.digest()), self._held()
        self._inodes.note(pending)
        if held is None or held.lineage.version.digest == lineage.version.digest:
            return as_break(lineage, gap if gap is BreakCause.ADOPTED else None)
        if gap in {None, BreakCause.UNWATCHED}:
            gap = self._accident_in(pending, held) or gap
        if gap is not None:
            self._held_version(held, saving.before_break(gap), gap)
        return as_break(lineage, gap)

    def before_install(
        self, lineage: Lineage, live: Save | None, how: Save | None, changed: Paths
    ) -> None:
        """Make the wanted saved copies before the version `lineage` replaces the live files.

        `live` asks for a copy of the live files, and `how` for a copy of the held version.
        `changed` has the live paths that may differ from that version.
        """
        catalog, self._changed = self._parts.catalog, changed
        held, new = self._held(), catalog.need(lineage.version)
        held_stays = continues(lineage, held.lineage if held else None)
        if held is not None and how is not None:
            held_stays = self._held_version(held, how, break_after(lineage, held.lineage))
        others = (new.id, catalog.live_number if held_stays else NOTHING)
        if live is not None and not (held and held_stays and self._defer_live(held, live, others)):
            self.live(live, others=others)

    def before_restore(self, source: VersionRow | SavedCopy, *, dirty: bool) -> None:
        """Make a saved copy of the held version, before the restore of `source` replaces it.

        `dirty` means that the live files differ from the held version. Then they are saved too.
        `source` is protected from being deleted to make room for these copies.
        """
        if isinstance(source, SavedCopy):
            self._room.spared_copies.add(source.name)
        else:
            self._room.spared_versions.add(source.id)
        held, how = self._held(), saving.before_break(BreakCause.RESTORED)
        is_saved = held is not None and self.version(held, how)
        if dirty:
            others = (self._parts.catalog.live_number if is_saved else NOTHING,)
            self.live(how, others=others, insists=True)

    def on_request(self, version: VersionRow, because: str, series: Series | None) -> SavedCopy:
        """Make a saved copy of this version. Of a `series`, only the newest copies are kept.

        Raises GoneError if this disk has lost content of the version.
        """
        copy = self._copies.save(self._source(version, series), Save(because, Concern.KEPT))
        self._copies.forget_surplus([copy])
        return copy

    def _held(self) -> VersionRow | None:
        return self._parts.catalog.version(self._parts.catalog.live_number)

    # --- Changes under a running scheduler ---

    def _accident_in(self, pending: PendingVersion, held: VersionRow) -> BreakCause | None:
        """Return the kind of accident that the changes from `held` to `pending` look like.

        Return VANISHED if many files were deleted or emptied, and ROLLED_BACK if a file was
        replaced by an older one. Return None if the changes look like the scheduler's work. If that
        work has removed much, also make a saved copy without an alarm, if there is room.
        """
        finder = LossFinder(self._parts, pending, self._inodes)
        losses = finder.losses()
        cause = accidents.accident_in(losses)
        if cause is BreakCause.VANISHED and self._is_same_deletion(finder, held):
            return BreakCause.ROLLED_BACK if losses.is_rolled_back else None
        if cause is None and accidents.has_shrunk_much(losses):
            self._precaution(held, saving.SHRUNK)
        if cause is None and accidents.is_mass_deletion(losses.entries, losses.gone):
            self._precaution(fullest_recent(self._parts), saving.DRAINED)
        return cause

    def suspects_accident(self, pending: PendingVersion) -> bool:
        losses = LossFinder(self._parts, pending, self._inodes).losses()
        return accidents.accident_in(losses) is not None

    def after_deletion(self) -> Version | None:
        """Make a saved copy of the last whole version, after somebody has deleted the live files.

        An `rm -rf` takes time, so the held version may already lack files. In that case, save the
        last version from before the deletion, with an alarm, and return it even if saving fails.
        Otherwise save nothing, and return None.
        """
        whole = before_deletion(self._parts)
        if whole is None:
            return None
        # Normally the next version raises the alarm, in before_version(). But no version is taken
        # of a missing or empty state, so the alarm must be raised here.
        with contextlib.suppress(NoRoomToSaveError, OSError), self.piece_of_work(waived=False):
            self.version(whole, saving.before_break(BreakCause.VANISHED), BreakCause.VANISHED)
        return whole.lineage.version

    def _is_same_deletion(self, finder: LossFinder, held: VersionRow) -> bool:
        """Return whether the lost files that `finder` lists belong to a known mass deletion.

        One `rm -rf` may span many versions, and should raise only one alarm. The deletion is known
        if the last break of the version `held` is a deletion, and the newest saved copy with an
        alarm has all the lost files.
        """
        last, rows = held.lineage.last_break, self._parts.reader.rows
        # Ignore a saved copy that is younger than `held`. It comes from a snapshot that failed, so
        # no version has told the other members of that deletion.
        alarms = [one for one in self._copies.all() if one.alarms and one.taken_at <= held.taken_at]
        if last is None or last.cause is not BreakCause.VANISHED or not alarms:
            return False
        with contextlib.suppress(OSError), self._copies.trees_of(alarms[-1].path) as trees:
            lost = {row.id: row for row in finder.lost_rows()}.values()
            return all(has_entry(trees[row.root], rows, row.born, row) for row in lost)
        return False

    def _precaution(self, version: VersionRow, how: Save, cause: BreakCause | None = None) -> bool:
        """Make a saved copy of this version if the disk has plenty of room, and otherwise skip it.

        Return whether a saved copy with the version's content exists now.
        """
        if any(copy.digest == version.lineage.version.digest for copy in self._copies.all()):
            return True
        with contextlib.suppress(GoneError, NoRoomToSaveError, OSError):
            source = self._source(version, Series.PRECAUTION)
            if self._room.has_plenty_for(source):
                self._made.append(self._copies.save(source, how, cause))
                return True
        return False

    # --- Copies of a queue with many jobs, which are written later ---

    def _may_defer(self, held: VersionRow, how: Save) -> bool:
        return bool(self._job_directories) and self.deferred.is_allowed(held, how)

    def _defer_version(self, held: VersionRow, how: Save, cause: BreakCause | None) -> bool:
        """Return False if the copy must be made at once, as when an operator waits for its name."""
        how, version = self._with_final_concern(how), held.lineage.version
        is_saved = any(copy.digest == version.digest for copy in self._copies.all())
        if is_saved or cause not in {None, BreakCause.UNWATCHED} or not self._may_defer(held, how):
            return False
        position = position_of(held.lineage, held.entries)
        nothing = CopySource(str(version), 0, (), version.digest, position=position)
        self._postponed.append(self.deferred.add(held, nothing, (), (how, cause)))
        return True

    def _defer_live(self, held: VersionRow, how: Save, others: tuple[int, ...]) -> bool:
        """Save only the live entries that differ from `held`. Return False if that will not do."""
        parts, how, changed = self._parts, self._with_final_concern(how), self._changed
        if changed is EVERYWHERE or not self._may_defer(held, how):
            return False
        self.compared = late_writes.fingerprints_of_changes(parts, changed)
        with parts.catalog.transaction():
            snapshot = SnapshotTaker(parts)
            snapshot.collect(PathsToCheck(tuple(changed), notified=frozenset(changed)))
            snapshot.collect(PathsToCheck(exact=True, left_out=self._job_directories))
            pending, rows = snapshot.pending.number, snapshot.pending.rows
            new = list(rows.only_in(pending, held.id))
            is_needed = _has_more_than(snapshot, new, others)
            missing = [(row.root, row.path) for row in rows.only_in(held.id, pending)]
            parts.catalog.erase(pending)
        if snapshot.not_copied():
            return False
        if is_needed:
            trees, paths = [root.live for root in parts.roots], [(it.root, it.path) for it in new]
            difference = some_files_in(trees, self.name_of_files(held.id), paths)
            self._postponed.append(self.deferred.add(held, difference, missing, (how, None)))
        return True

    # --- One copy ---

    def _held_version(self, held: VersionRow, how: Save, cause: BreakCause | None) -> bool:
        """Make a saved copy of the version `held`. Return False if a needed copy could not be made.

        After a mass deletion, `held` may already lack files. Then the recent version with the most
        files is saved too.
        """
        if self._defer_version(held, how, cause):
            return True
        whole = fullest_recent(self._parts) if cause is BreakCause.VANISHED else held
        self._room.spared_versions.add(whole.id)
        if whole.id != held.id and self.version(whole, how, cause):
            how = replace(how, because=f"{how.because}; {whole.lineage.version} has more files")
        return self.version(held, how, cause)

    def version(self, version: VersionRow, how: Save, cause: BreakCause | None = None) -> bool:
        """Make a saved copy of this version, unless the version is empty or is saved already.

        Return False if a copy is needed but was not made. That happens if this disk has lost
        content of the version, or if there is no room and the operator has allowed to go on without
        a copy.
        """
        how, digest = self._with_final_concern(how), version.lineage.version.digest
        if not version.size or any(copy.digest == digest for copy in self.saved):
            return True
        copies = self._copies.all()
        if self._reuse_copy([copy for copy in copies if copy.digest == digest], version.id, how):
            return True
        is_habit = accidents.is_habit(cause, (copy.cause for copy in copies if copy.alarms))
        if is_habit and self._precaution(version, replace(how, concern=Concern.KEPT), cause):
            return True
        try:
            return self._save(lambda: self._source(version), how, cause)
        except GoneError:
            return False

    def _source(self, version: VersionRow, series: Series | None = None) -> CopySource:
        self._parts.reader.forget()
        source = kept_version(self._parts.reader, version)
        prefix = PREFIXES[series] if series else ""
        return dataclasses.replace(source, name=f"{prefix}{source.name}")

    def live(self, how: Save, *, others: tuple[int, ...], insists: bool = False) -> None:
        """Make a saved copy of the live files, unless their content is already stored elsewhere.

        `others` has the numbers of the versions that will stay available. No copy is made if these
        versions have all of the content, or if an equivalent saved copy exists. With `insists`, an
        unreadable file needs a copy too, so that only an operator can decide to lose it.
        """
        catalog = self._parts.catalog
        if catalog.live_number == NOTHING and all(_is_blank(it.live) for it in self._parts.roots):
            return
        how = self._with_final_concern(how)
        name = self.name_of_files(catalog.live_number)
        self.compared = late_writes.fingerprints_of_changes(self._parts, EVERYWHERE)
        alike = [copy for copy in self._copies.all() if copy.name.startswith(name)]
        with catalog.transaction():
            snapshot = SnapshotTaker(self._parts)
            snapshot.collect(PathsToCheck())
            pending, rows, is_safe = snapshot.pending.number, snapshot.pending.rows, False
            # All files must be read to prove that no copy is needed, but not for the opposite.
            if alike or not _has_more_than(snapshot, rows.only_in(pending, snapshot.held), others):
                snapshot.collect(PathsToCheck(exact=True))
                is_safe = not _has_more_than(snapshot, rows.of(pending), others)
                is_safe = is_safe or self._reuse_copy(alike, pending, how)
            catalog.erase(pending)
        if snapshot.exceeds_limits():  # A leftover would soon be deleted.
            kept = replace(saving.NOT_REPLICATED, parted_ms=how.parted_ms)
            self.copy_live(kept if how.concern is Concern.LEFTOVER else how)
        elif not is_safe or (insists and snapshot.not_copied()):
            self.copy_live(how)

    def copy_live(self, how: Save) -> None:
        name = self.name_of_files(self._parts.catalog.live_number)
        self._save(lambda: files_in([root.live for root in self._parts.roots], name), how)

    def keep(self, copy: SavedCopy) -> None:
        """Count a prepared copy as saved by this operation. A draft becomes a saved copy."""
        if copy.path.parent != self._copies.path:
            copy = self._copies.take_draft(copy)
            self._made.append(copy)
        self._count_as_saved(copy)

    def copy_of(self, version: VersionRow, how: Save) -> SavedCopy | None:
        """Return a saved copy that makes a new copy of this version unnecessary, if any."""
        alike = [one for one in self._copies.all() if one.digest == version.lineage.version.digest]
        return self._equal_copy(alike, version.id, how)

    def save_late_writes(self) -> None:
        """Save the files that were just replaced, if somebody wrote to them during the replacement.

        If they cannot be saved, set `lost` to a warning. The replacement is not undone.
        """
        name = self.name_of_files(self._parts.catalog.second_copy_number)
        how = saving.WRITTEN_LATE
        try:
            if late_writes.has_late_write(self._parts, self.compared):
                self._save(
                    lambda: files_in([it.second_copy for it in self._parts.roots], name), how
                )
        except (NoRoomToSaveError, OSError) as error:
            self.lost = f"what was written to STATE_FILE during its replacement is lost: {error}"

    def name_of_files(self, number: int) -> str:
        version = self._parts.catalog.version(number)
        return f"{version.lineage.version}-files" if version else "earlier-files"

    def _reuse_copy(self, copies: list[SavedCopy], number: int, how: Save) -> bool:
        """Return whether one of `copies` makes a new saved copy of version `number` unnecessary.

        Such a copy must have the version's content, and must be rated at least as serious as the
        new copy that `how` describes. For example, a copy without an alarm cannot stand in for one
        with an alarm. The copy that is found is added to the list `self.saved`.
        """
        if copy := self._equal_copy(copies, number, how):
            self._count_as_saved(copy)
        return copy is not None

    def _equal_copy(self, copies: list[SavedCopy], number: int, how: Save) -> SavedCopy | None:
        for copy in copies:
            is_pruned_soon = copy.series in {Series.PRECAUTION, Series.DRILL}
            is_enough = saving.is_enough(copy.concern, how) and not is_pruned_soon
            hides_loss = how.is_left_behind and not copy.is_reported
            if (
                is_enough
                and not hides_loss
                and self._copies.holds(copy, self._parts.reader.rows, number)
            ):
                return copy
        return None

    def _with_final_concern(self, how: Save) -> Save:
        if how.parted_ms is None:
            return how
        if self._written_ms is None:
            written_at = damage.last_written(
                self._parts.roots, self._changed, self._job_directories
            )
            self._written_ms = (time.time() - written_at) * 1000
        return saving.after_last_write(how, self._written_ms)

    def _save(
        self, source: Callable[[], CopySource], how: Save, cause: BreakCause | None = None
    ) -> bool:
        """Make a saved copy of the files that `source` returns, and return True.

        Raises NoRoomToSaveError if there is no room, or if a file may not be read. If the operator
        has allowed to go on without a saved copy, return False instead.
        """
        try:
            copy = self._copies.save(source(), how, cause)
        # Treat an unreadable file like lack of room, because only an operator may decide to lose
        # that file.
        except (NoRoomToSaveError, PermissionError) as error:
            if self._waived:
                return False
            if isinstance(error, NoRoomToSaveError):
                raise
            raise NoRoomToSaveError(
                f"no copy can be saved: {store_error('STATE_FILE', error)}"
            ) from error
        self._made.append(copy)
        self._count_as_saved(copy)
        return True

    def _count_as_saved(self, copy: SavedCopy) -> None:
        self.saved.insert(0, copy)
        self._room.spared_copies.add(copy.name)


def _is_blank(tree: Tree) -> bool:
    """Return whether the file tree has only directories and empty files, as a package leaves it."""
    tree.forget()
    try:
        return all(stat.S_ISDIR(found.st_mode) or not found.st_size for _, found in tree.walk())
    except PermissionError:
        return False


def _has_more_than(snapshot: SnapshotTaker, among: Iterable[Row], numbers: tuple[int, ...]) -> bool:
    """Return whether one of these entries of the snapshot would be lost without a saved copy.

    A file is safe if one of the versions with these `numbers` has it unchanged. Empty files are
    ignored as long as there is no held version, because installing a package creates such files.
    """
    rows = snapshot.pending.rows
    return any(
        not any(
            (theirs := rows.at(number, row.root, row.path)) and theirs.digest == row.digest
            for number in numbers
            if number != NOTHING
        )
        for row in among
        if row.size
        or row.kind == EntryKind.SYMLINK
        or (row.kind == EntryKind.FILE and snapshot.held)
    )
