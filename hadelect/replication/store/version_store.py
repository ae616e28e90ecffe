"""The store, which turns the files on this disk into versions, and versions back into files.

It uses no network and no asyncio, and leaves the decisions to the policy in core/replication. The
live files are the files that the scheduler uses. The held version is the last version that was
taken of them or installed in them. The second copy is the copy beside them, in which the next
version is built.

1. At every instant, and after a crash at any instant, the live files are the old version or the new
   one, never a mixture. A version that was reported as held is on disk.
2. Nothing is installed while a scheduler has locked state.lock.
3. Whatever a peer sends, nothing is touched outside the paths in STATE_FILE, their second copies
   and the store's directory.

Only one thread at a time may use a Store, except that `read_only` has its own thread. Calls block
on the disk. Any call may raise StoreError, for example if the disk is full, broken or read-only.
Then the live files are unchanged, and the call may be repeated.
"""

import contextlib
import fcntl
import math
import os
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Self

from hadelect.config.replication import never
from hadelect.core.frozen import frozen_struct
from hadelect.core.replication import saving
from hadelect.core.replication.effects import Save
from hadelect.core.replication.records import Provenance
from hadelect.core.replication.room import Series
from hadelect.core.replication.versions import BreakCause, Lineage, Version, as_break, newer
from hadelect.replication.files import disk
from hadelect.replication.files.blocks import BlockCache, EarlyCopies, Packs, Reader
from hadelect.replication.files.catalog import (
    NOTHING,
    Catalog,
    PendingVersion,
    VersionRow,
    change_of,
)
from hadelect.replication.files.disk import (
    EmptyStateError,
    GoneError,
    LockedError,
    ParentReplacedError,
    ReplacedError,
    StoreError,
    printable,
    store_errors,
)
from hadelect.replication.files.file_tree import Root
from hadelect.replication.files.manifest import EntryChange, InvalidFromPeer
from hadelect.replication.store import damage, deleted_store, late_writes, prepared_restore
from hadelect.replication.store.background_comparison import BackgroundComparison, Compared
from hadelect.replication.store.first_files import digest_of_content
from hadelect.replication.store.incoming import IncomingVersion
from hadelect.replication.store.job_files import JobFiles
from hadelect.replication.store.last_writes import LastWrites
from hadelect.replication.store.provenance_file import ProvenanceFile
from hadelect.replication.store.read_only_store import ReadOnlyStore
from hadelect.replication.store.restore_check import RestoreCheck
from hadelect.replication.store.room import Room, RoomReport
from hadelect.replication.store.saved_copies import INCOMING, CopySource, SavedCopies, SavedCopy
from hadelect.replication.store.saver import Saver
from hadelect.replication.store.second_copy import RotCheck
from hadelect.replication.store.snapshot import (
    LineageOf,
    Order,
    PathsToCheck,
    SnapshotTaker,
    has_content,
    refuse_unfit_roots,
    take_snapshot,
)
from hadelect.replication.store.store_parts import (
    CatchUp,
    StoreParts,
    is_behind,
    recover_catch_up,
    versions_to_keep,
)
from hadelect.replication.store.switch import (
    SettledJobs,
    Switch,
    exclusive_lock,
    is_locked,
    repair_version,
    restore,
    shared_lock,
)
from hadelect.replication.watching.watches import (
    EVERYWHERE,
    Paths,
    Watches,
    is_slow_to_scan,
    is_small,
)
from hadelect.schedulers.habits import NO_HABITS, Habits
from hadelect.supervisor import state_lock
from hadelect.system.paths import is_dir

# --- Options and answers of the store ---


@frozen_struct
class Options:
    lock: Path  # $(HAD_STATE_DIR)/state.lock, which is locked while a scheduler runs.
    keep: int = 10  # REPLICATION_KEEP: the versions that can be restored, including the newest.
    habits: Habits = NO_HABITS
    # A cut-over has begun, so a scheduler may run that hadelect has not started.
    has_old_scheduler: bool = False


@frozen_struct
class Comparison:
    """The result of comparing the live files with the held version."""

    dirty: bool  # The live files differ, or files exist although no version is held.
    missing: str = ""  # A message if the live files lack an expected path.
    empty: bool = False  # The held version has content, and the live files have none.
    warnings: tuple[str, ...] = ()  # One for each entry that is left out, such as a socket.
    # The live files differ, and are in another directory than the one that had the held version.
    other_directory: bool = False
    files_digest: str = ""  # Of the live files, if no version is held (first_files.py).


@frozen_struct
class KeptVersion:
    """A stored version that an operator can restore."""

    lineage: Lineage
    taken_at: float  # The time.time() at which the version was stored on this machine.
    entries: int
    size: int  # The sum of the sizes of its files, in bytes.
    live: bool  # Whether this is the held version.


# --- Opening, with recovery from a crash ---


def open_parts(directory: Path, roots: Sequence[Path], options: Options) -> tuple[StoreParts, int]:
    """Open the store in `directory`, and clean up the work that a crash has interrupted.

    Also return the descriptor of the lock that keeps a second replication daemon out. Raises
    StoreError and OSError.
    """
    for root in roots:
        if why := _root_error(root):
            raise StoreError(f"STATE_FILE {root}: {why}")
        if not is_dir(root.parent):
            raise EmptyStateError(f"STATE_FILE: {root.parent} is not there: mount it, or make it")
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    lock = _lock_store(directory)
    with ExitStack() as held:
        held.callback(os.close, lock)
        prepared_restore.remove_drafts(directory)  # The catalog may need their room.
        catalog = Catalog(directory / "catalog.sqlite", [str(root) for root in roots])
        held.callback(catalog.close)
        catalog.expect_writes()
        if options.habits.append_only or options.habits.job_directories:
            catalog.expect_many_versions()
        trees = [held.enter_context(closing(Root(root))) for root in roots]
        packs = held.enter_context(closing(Packs(directory / "packs", catalog)))
        reader = Reader(catalog, trees, packs)
        held.callback(reader.forget)
        caches = BlockCache(directory), EarlyCopies(trees)
        copies = held.enter_context(closing(SavedCopies(directory / "aside", trees, catalog.meter)))
        if is_dir(directory / INCOMING):  # Opening it removes a copy that had arrived in part.
            SavedCopies(directory / INCOMING, trees, catalog.meter).close()
        room = Room(catalog, trees, packs, copies)
        watches = held.enter_context(closing(Watches(trees, options.habits.append_only)))
        parts = StoreParts(
            catalog, trees, packs, reader, RotCheck(), watches, *caches, copies, room, set()
        )
        Switch(parts).recover(options.lock)
        recover_catch_up(parts)
        for number in catalog.unfinished():
            parts.abandon(number)
        held.pop_all()  # The store owns the lock and the parts from here on.
    return parts, lock


def _lock_store(directory: Path) -> int:
    fd = os.open(directory / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(fd)
        raise StoreError(
            f"{directory} is in use by another replication daemon: stop that daemon"
        ) from None
    return fd


def _root_error(root: Path) -> str:
    if not root.is_absolute():
        return "not an absolute path"
    for why, remedy in never(root):
        return f"it {why}; {remedy}"
    return ""


# --- For the supervisor: which files must exist when a scheduler starts ---


class ExpectedFiles:
    """Writes the file state.expected, which lists the paths that must exist.

    The supervisor starts no scheduler while one of these paths is missing. So a scheduler does not
    begin with an empty queue after somebody has deleted the state.
    """

    def __init__(self, parts: StoreParts, lock: Path) -> None:
        self._parts = parts
        self._path = state_lock.precheck_path(str(lock))

    def write(self, *, seen: bool = True) -> None:
        """List the roots that the held version has. After a write error, the old list stays.

        After a reboot, the supervisor also refuses a start if a root that is a single file has
        become empty, as after a power cut. This call ends that extra check, unless `seen` is false.
        So pass `seen` as false if the live files were not just checked.
        """
        parts = self._parts
        held = parts.catalog.live_number
        taken = parts.catalog.version(held) if held != NOTHING else None
        rows = parts.reader.rows
        tops = [
            (str(root.path), rows.at(held, index, b"")) for index, root in enumerate(parts.roots)
        ]
        roots = [path for path, top in tops if taken is not None and top is not None]
        filled = [path for path, top in tops if path in roots and top is not None and top.size]
        with contextlib.suppress(OSError):
            content = taken is not None and taken.size > 0
            state_lock.write_precheck(self._path, roots, filled, content=content, seen=seen)

    def missing(self) -> str:
        """Return why no scheduler may start if a root has vanished or was emptied, or else ""."""
        return state_lock.precheck(self._path)

    def waive(self) -> None:
        """Allow the scheduler to start although the state is missing or empty.

        This removes state.expected until the next write(). Any thread may call this method. Raises
        OSError.
        """
        state_lock.write_precheck(self._path, [], [], content=False)


# --- The store ---

CATCH_UP_SECONDS = 0.05  # Other work waits at most about so long for an update of the second copy.
LEADER_CATCH_UP_SECONDS = 0.2  # A new leader waits at most about this long for the second copy.
WRITEBACK_SECONDS = 300.0  # Linux writes a file to disk within a tenth of this time, by default.


class Store:
    """Takes, receives, installs and restores the versions of the state on this head node.

    Create it with open(), and call close() after use.
    """

    # The last version that a standby has installed or a leader has taken.
    held: Lineage | None
    # A version that is complete in the second copy, but is not installed yet.
    received: Lineage | None
    warnings: tuple[str, ...]  # From the last look() or snapshot().
    # The warnings about the entries that the last snapshot or clean look() could not read.
    not_copied: tuple[str, ...] = ()
    _exceeds_limits: bool = False  # The live files have an entry that no version can contain.
    was_deleted: bool = False  # Somebody has deleted a part of the store. Open the store again.
    watches: Watches  # Any thread may use this object.
    read_only: ReadOnlyStore  # Serves the peers, in another thread.
    keep: int  # Set by REPLICATION_KEEP. A change applies from the next version on.
    # Returns why nothing may be written now, with the path and the remedy, or "" if nothing is in
    # the way. Its argument is True for work that serves to replace the live files, and False for
    # work that takes a version of them.
    why_unsafe: Callable[[bool], str]

    @classmethod
    def open(cls, directory: Path, roots: Sequence[Path], options: Options) -> Self:
        """Open or create the store in `directory`, and finish any interrupted installation.

        `directory` is $(HAD_STATE_DIR)/replication. Raises StoreError in these cases:

        - A path in `roots` is a mount point, is a symbolic link, or is not absolute.
        - The catalog is damaged, or the disk is full.
        - Another process has the store open.
        """
        with store_errors(directory), ExitStack() as held:
            old_scheduler = held.enter_context(ExitStack())
            if options.has_old_scheduler:  # Even the recovery must not replace its files.
                old_scheduler.enter_context(shared_lock(options.lock))
            parts, lock = open_parts(directory, roots, options)
            held.callback(os.close, lock)
            held.callback(parts.close)
            store = cls(parts, lock, directory, options)
            store._old_scheduler = old_scheduler.pop_all()
            held.pop_all()
        return store

    def __init__(self, parts: StoreParts, lock: int, directory: Path, options: Options) -> None:
        """Use open() instead. close() closes `parts` and the descriptor `lock`."""
        self.warnings = ()
        self._parts, self._lock, self._options = parts, lock, options
        self.keep, self.meter = options.keep, parts.catalog.meter
        self.is_locked_for_old_scheduler = options.has_old_scheduler
        self._old_scheduler = ExitStack()  # Closing it releases that lock.
        # The versions that a cut-over has adopted before and after the old scheduler's stop.
        self._adopted_early: int | None = None
        self._adopted_last: int | None = None
        self.why_unsafe = lambda _: ""
        self.provenance_file = ProvenanceFile(directory, parts.roots)
        self._copies = parts.copies
        self._job_directories = JobFiles(options.habits).directories
        self.restore_check = RestoreCheck(
            parts, lambda: self.why_unsafe(True), lambda: self.not_copied
        )
        self.watches = parts.watches
        self._last_writes = LastWrites(parts, self._job_directories)
        # This daemon has taken the scheduler's last writes without a look at all files.
        self._has_trusted_inotify = False
        # All live files were compared by stat(), and no scheduler has run on them since.
        self._has_compared_all = False
        self.read_only = ReadOnlyStore(
            directory, [root.path for root in parts.roots], parts.catalog.small_files
        )
        parts.room.pins = self.read_only.pins
        if options.habits.job_directories:
            self.read_only.keeps_files_open = lambda: parts.room.is_second_copy_stopped
        self._directory = directory
        self._incoming: IncomingVersion | None = None
        self._catch_up: CatchUp | None = None
        self._comparison: BackgroundComparison | None = None
        self._gaps_before_comparison = 0
        self._prepared: prepared_restore.PreparedRestore | None = None
        # A prepared restore has just installed many files, and the scheduler is about to start.
        self._is_start_near = False
        # A version to which the second copy cannot be updated, because a scheduler has overwritten
        # one of its blocks.
        self._lost = NOTHING
        self.expected_files = ExpectedFiles(parts, options.lock)
        with ExitStack() as held:
            held.callback(self.read_only.close)
            self._saver = Saver(parts, self._job_directories)
            held.callback(self._saver.deferred.close)
            self._read_held()
            self.expected_files.write(seen=False)
            # Earlier releases did not record the directory.
            if not self.provenance_file.stored.directory:
                self._note_directory()
            held.pop_all()

    def close(self) -> None:
        with contextlib.suppress(StoreError):  # The next open() recovers.
            self._end_unfinished_work()
        with contextlib.suppress(OSError):  # The next open() removes a partial copy.
            self._saver.deferred.close()
        self.read_only.close()
        self._parts.close()
        self._old_scheduler.close()
        os.close(self._lock)

    @property
    def number(self) -> int:
        """Return a random number that identifies this store. A recreated store has another one."""
        return self._parts.catalog.number

    def _end_unfinished_work(self, *, second_copy: bool = True) -> None:
        """Clean up after interrupted work, so that the next work begins in a clean state.

        A half-done exchange of the live files is finished, and versions that are half received or
        half built are abandoned. If `second_copy` is true, a background update of the second copy
        is stopped too. Raises ReplacedError if a directory that the store has open was
        deleted or replaced.
        """
        self._refuse_replaced_directories()
        if second_copy and self._catch_up is not None:
            self._catch_up.close()
            self._catch_up = None
        if self._incoming is not None:
            self._incoming.close()
            self._incoming = None
        self._parts.reader.forget()
        with store_errors("STATE_FILE"):
            Switch(self._parts).recover(self._options.lock)
        for number in self._parts.catalog.unfinished():
            self._parts.abandon(number)
        self._read_held()

    def _refuse_replaced_directories(self) -> None:
        with store_errors("STATE_FILE"):
            if hidden := [
                root.path.parent for root in self._parts.roots if root.parent_was_replaced()
            ]:
                raise ParentReplacedError(f"{hidden[0]} was replaced: was something mounted there?")
        self._refuse_deleted_store()

    def _refuse_deleted_store(self) -> None:
        """Raise ReplacedError if the store's directory, or a part of it, was deleted.

        The replication daemon then restarts, and creates the missing parts again.
        """
        with store_errors(self._directory):
            if not self.was_deleted and deleted_store.is_deleted(self._parts):
                self.was_deleted = True
                deleted_store.write_catalog_back(self._parts.catalog)
        if self.was_deleted:
            raise ReplacedError(
                f"{self._directory} or a part of it was deleted: the replication daemon restarts"
            )

    def check_room(self) -> RoomReport:
        """Free disk space if it is short, and return the warnings and what was deleted.

        Call this every few seconds. Raises ReplacedError if the store was deleted.
        """
        self._refuse_deleted_store()
        with store_errors(self._directory):
            report = self._parts.room.check()
            if self._is_second_copy_in_the_way() and self._is_held_version_expendable():
                self._give_up_second_copy()
            return report

    def _is_second_copy_in_the_way(self) -> bool:
        is_in_the_way = self._incoming is None and self._parts.room.is_second_copy_in_the_way()
        return is_in_the_way and self.is_in_use() and not self.why_unsafe(True)

    def _is_held_version_expendable(self) -> bool:
        """Return whether a snapshot would replace the held version without saving a copy of it.

        After an `rm -rf`, only the second copy has that version. This works on a full disk, because
        it commits nothing.
        """
        catalog = self._parts.catalog
        is_pending = catalog.unfinished() or catalog.second_copy_number > catalog.live_number
        if self.held is None or is_pending or self.provenance_file.stored.gap:
            return False
        try:
            catalog.begin()
            snapshot = SnapshotTaker(self._parts)
            snapshot.collect(PathsToCheck())
            is_gone = snapshot.missing_root() or snapshot.emptied() or snapshot.not_copied()
            return not is_gone and not self._saver.suspects_accident(snapshot.pending)
        finally:
            catalog.rollback()
            self._parts.block_cache.close()

    def _give_up_second_copy(self) -> None:
        self._end_unfinished_work()
        self._parts.room.give_up_second_copy()
        self._read_held()

    def _refuse_if_unsafe(self, *, replaces: bool) -> None:
        if because := self.why_unsafe(replaces):
            raise StoreError(because)

    def _read_held(self) -> None:
        catalog = self._parts.catalog
        live, second_copy = catalog.live_number, catalog.second_copy_number
        held, received = catalog.version(live), catalog.version(second_copy)
        self.held = held.lineage if held is not None else None
        whole = received is not None and second_copy > live and not catalog.has_doubtful()
        self.received = received.lineage if received is not None and whole else None

    def _after_new_version(self, *, seen: bool = True) -> None:
        """Do the bookkeeping after a version was taken, installed or copied to the second copy.

        `seen` means that the live files were just checked. Only then is their directory recorded as
        the one that has the held version.
        """
        self._read_held()
        self.expected_files.write(seen=seen)
        if seen:
            self._note_directory()
        if self._parts.room.is_second_copy_stopped:
            self._parts.room.live_only.add(self._parts.catalog.live_number)
        self._parts.prune(self.keep, tuple(self.read_only.pins))

    def _note_directory(self, *, for_good: bool = False) -> None:
        if self.held is not None:
            # An error can be ignored. At worst, the next run of the daemon believes that the live
            # files are in another directory, and makes a saved copy of them.
            with contextlib.suppress(OSError):
                self.provenance_file.note_held_version_here(for_good=for_good)

    def persist(self, record: Provenance) -> None:
        with store_errors("hadelect's record of where the state comes from"):
            self.provenance_file.keep(record, self.held)

    def is_in_use(self) -> bool:
        """Return whether a scheduler runs on the live files."""
        with store_errors(self._options.lock):
            return is_locked(self._options.lock)

    def last_changed(self) -> float:
        """Return the wall-clock time of the last change of any kind to the live files."""
        with store_errors("STATE_FILE"):
            return damage.last_changed(
                self._parts.roots, self._changed_paths(), self._job_directories
            )

    def are_files_intact(self) -> bool:
        with store_errors("STATE_FILE"):
            return self.held is not None and damage.are_intact(self._parts, self._changed_paths())

    def _changed_paths(self) -> Paths:
        """Return the live paths that may differ from the held version, if they are known."""
        written = self.watches.since_version() if self._has_compared_all else EVERYWHERE
        return EVERYWHERE if written is EVERYWHERE else written | self.watches.unseen.take()

    def _has_many_jobs(self) -> bool:
        held = self._parts.catalog.version(self._parts.catalog.live_number)
        return bool(self._job_directories) and held is not None and not is_small(held.entries)

    def look(self, *, exact: bool = False, last: bool = False) -> Comparison:
        """Compare the live files with the held version, and return whether and how they differ.

        No version is made. A file whose stat() is unchanged is normally not read. If `exact` is
        true, all files are read, because a write through mapped memory may not change a file's
        times. `last` means that this daemon has seen the scheduler end. Then only those files are
        looked at that last_snapshot() would read.
        """
        self._end_unfinished_work(second_copy=False)
        catalog, watches = self._parts.catalog, self.watches
        if self.held is None:
            return self._look_without_version()
        with store_errors("STATE_FILE"), catalog.transaction():
            searches = self._searches(exact=exact, last=last)
            is_unknown = searches[0].paths is EVERYWHERE and watches.since_version() is EVERYWHERE
            snapshot = SnapshotTaker(self._parts)
            dirty = any(map(snapshot.dirty, searches))
            dirty = dirty or (not last and snapshot.drop_orphans())
            if is_unknown and not dirty and self._may_narrow():
                watches.narrow(snapshot.unproven())
            self.warnings, self._exceeds_limits = snapshot.warnings(), snapshot.exceeds_limits()
            missing, empty = snapshot.missing_root(), dirty and snapshot.emptied()
            if dirty and not missing and not empty:
                missing = self.expected_files.missing()
            catalog.erase(snapshot.pending.number)
        if not dirty and not missing:
            self.not_copied = snapshot.not_copied()
            self.expected_files.write()
            self._note_directory()
        elsewhere = dirty and self.provenance_file.is_other_directory
        return Comparison(dirty, missing, empty, self.warnings, elsewhere)

    def _searches(self, *, exact: bool, last: bool) -> list[PathsToCheck]:
        """Return where look() searches for a difference, with the quickest search first."""
        if self._is_just_verified():
            return [PathsToCheck(())]
        if last and self._note_suspects():
            written = self.watches.since_version()
            if written is EVERYWHERE:
                return [PathsToCheck()]
            suspects = frozenset(written | self.watches.unseen.take())
            return [PathsToCheck(tuple(suspects), notified=suspects)]
        if self._has_many_jobs() and self._may_narrow():
            # One pass finds all differences, so that the later steps need no pass of their own.
            self.watches.narrow(EVERYWHERE)
            self._narrow_written_paths()
            if (changed := self._changed_paths()) is not EVERYWHERE:
                return [PathsToCheck(tuple(changed)), *[PathsToCheck(exact=True)] * exact]
        return [PathsToCheck(exact=exact)]

    def _look_without_version(self) -> Comparison:
        with store_errors("STATE_FILE"):
            refuse_unfit_roots(self._parts)
            dirty = any(root.live.stat(b"") is not None for root in self._parts.roots)
            missing = self.expected_files.missing() if dirty else ""
            digest = digest_of_content([root.live for root in self._parts.roots])
        self.warnings, self._exceeds_limits = (), False
        if not dirty:
            self.not_copied = ()
            self.expected_files.write()
        elsewhere = dirty and self.provenance_file.is_other_directory
        return Comparison(dirty, missing, other_directory=elsewhere, files_digest=digest)

    def _is_just_verified(self) -> bool:
        """Return whether a restore or cut-over has just verified all files, and none was written.

        HAD's request to start the scheduler then needs no further comparison of all files.
        """
        is_near = self._is_start_near or self._adopted_last == self._parts.catalog.live_number
        if not is_near or (written := self.watches.since_version()) is EVERYWHERE:
            return False
        # A root that is a single file always counts as written, so its stat() must decide.
        is_written = any(path for _, path in written) or any(self._parts.differences(written))
        return not is_written and not self.is_in_use()

    def snapshot(
        self,
        lineage_of: LineageOf,
        *,
        exact: bool = False,
        accept_empty: bool = False,
        gap: BreakCause | None = None,
        unsaved: bool = False,
    ) -> Lineage | None:
        """Record the live files as a new version, and return its lineage.

        Return None if nothing has changed.

        - `exact` asks to read all files, even those that look unchanged.
        - `gap` names an event other than the scheduler's writes that has changed the files, such as
          an edit or a power cut. A held version with other content then becomes a saved copy first.
        - `unsaved` allows the new version even if there is no room for that saved copy. Otherwise
          NoRoomToSaveError is raised.
        - `accept_empty` allows a missing or empty state. Otherwise EmptyStateError is raised.

        Raises UnstableError if the files change faster than they can be read.
        """
        self._refuse_if_unsafe(replaces=False)
        self._end_unfinished_work()
        with (
            store_errors("STATE_FILE or its second copy"),
            self._saver.piece_of_work(waived=unsaved),
        ):
            if gap is BreakCause.POWER_CUT:
                with contextlib.suppress(LockedError), exclusive_lock(self._options.lock):
                    damage.refill_emptied(self._parts)
            name = partial(self._saver.before_version, lineage_of=lineage_of, gap=gap)
            exact = exact and not self._is_just_verified()
            habits = self._options.habits
            is_busy = bool(habits.job_directories) and self.is_in_use()
            return self._take(
                Order(name, exact, accept_empty, habits=habits if is_busy else NO_HABITS)
            )

    def after_deletion(self) -> Version | None:
        """Save the last whole version after an `rm -rf`. See Saver.after_deletion()."""
        with store_errors("the last version before the deletion"):
            return self._saver.after_deletion()

    def compare_early(self) -> None:
        """Find the live entries whose stat() changed, before a planned move stops the scheduler.

        The snapshot after the scheduler's exit then reads them without this search. So the next
        scheduler can start sooner. Errors are ignored.
        """
        if self._is_restore_waiting():  # Its preparation has ended with this search.
            return
        # After an error, last_snapshot() tries again and reports the error.
        with contextlib.suppress(OSError, StoreError):
            self._last_writes.compare()

    def last_snapshot(self, lineage_of: LineageOf, *, unsaved: bool = False) -> Lineage | None:
        """Record the live files as a new version after the scheduler has exited.

        Return None if nothing has changed. If the changes look like an accident, the held version
        becomes a saved copy first. `unsaved` is as in snapshot().

        Unlike snapshot(), this also reads the files that may have changed without an inotify event,
        such as those with several hard links.
        """
        self._end_unfinished_work(second_copy=False)
        self._comparison = None  # The reports of the periodic comparison would only delay the move.
        with store_errors("STATE_FILE"):
            exact = not self._note_suspects()
        return self.snapshot(lineage_of, exact=exact, unsaved=unsaved)

    def _note_suspects(self) -> bool:
        """Like LastWrites.note_suspects(). A process that is left may still write to any file."""
        self._has_trusted_inotify, self._has_compared_all = True, False
        is_left = not self._job_directories and self.is_in_use()
        return not is_left and self._last_writes.note_suspects()

    def _take(self, order: Order) -> Lineage | None:
        self._has_compared_all = False
        gaps = self._last_writes.gaps()
        taken = take_snapshot(self._parts, order)
        if order.exact:
            self._last_writes.mark_content_known(gaps)
        self.warnings, self.not_copied = taken.warnings, taken.not_copied
        self._exceeds_limits = taken.exceeds_limits
        self._after_new_version()
        # Skip this check in adopt(), which alone sets `always`. adopt() has locked state.lock, so
        # the check would believe that a scheduler runs.
        if not order.always and self._is_second_copy_in_the_way():
            self._give_up_second_copy()
        return taken.lineage

    def mark(self, lineage_of: LineageOf) -> Lineage:
        """Make a new version with the same content as the held version, and return its lineage.

        A new leader begins its term with such a version. Raises GoneError if there is no held
        version, and EmptyStateError if the live files are missing.

        The scheduler's start waits only briefly for the second copy. If that copy is still behind,
        the scheduler may overwrite blocks that only the live files have. This head node then cannot
        restore the version with which it took over.
        """
        self._has_compared_all = False
        self.catch_up(LEADER_CATCH_UP_SECONDS)
        self._end_unfinished_work(second_copy=False)
        catalog = self._parts.catalog
        side, held = catalog.live, catalog.version(catalog.live_number)
        if held is None:
            raise GoneError("this head node has no version yet with which the new term could begin")
        if because := self.expected_files.missing():
            raise EmptyStateError(because)
        second_copy = catalog.version_of(1 - side)
        with store_errors("the catalog of versions"), catalog.transaction():
            pending = PendingVersion(catalog)
            if second_copy > held.id:
                pending.rewind_to(held.id)
            lineage = lineage_of(pending.digest())
            pending.set_lineage(lineage)
            catalog.mark_complete(pending.number, (0, 1) if second_copy == held.id else (side,))
        self._after_new_version()
        return lineage

    def catch_up(self, seconds: float = CATCH_UP_SECONDS) -> bool:
        """Copy the held version into the second copy for about `seconds`.

        Return whether work is left. After a version was installed, the second copy still has the
        version before it. Call this method repeatedly in idle time, until it returns False. Raises
        StoreError.
        """
        if self._is_start_near or self._is_restore_waiting():
            return False
        behind = is_behind(self._parts) and self._incoming is None
        is_lost = self._lost == self._parts.catalog.live_number
        if not behind or is_lost or self._parts.room.is_second_copy_stopped:
            return False
        if self.why_unsafe(True):  # Raise no error here, because a new leader's mark() must go on.
            return False
        more = False
        try:
            with store_errors("the second copy of STATE_FILE"):
                self._catch_up = self._catch_up or CatchUp(self._parts)
                more = self._catch_up.advance(seconds)
        # A scheduler overwrote a block. The next snapshot updates the second copy.
        except GoneError:
            self._lost = self._parts.catalog.live_number
        finally:
            if not more:
                self._end_unfinished_work()
        if not more:
            self._after_new_version(seen=False)
        return more

    @property
    def has_deferred_copies(self) -> bool:
        return self._saver.deferred.has_work

    def write_deferred_copy(self, seconds: float = CATCH_UP_SECONDS) -> SavedCopy | None:
        """Go on with a deferred saved copy for about `seconds`, and return it once it is complete.

        Call this in idle time, while `has_deferred_copies`. Raises StoreError.
        """
        with store_errors("a saved copy"):
            is_busy = self._catch_up is not None or self._parts.catalog.unfinished()
            is_due = self.has_deferred_copies and not is_busy
            return self._saver.deferred.advance(seconds) if is_due else None

    def scan_ahead(self, *, again: bool = False) -> None:
        """Find out in idle time which files have really changed, to speed up the next version.

        This calls stat() on the paths that inotify has reported in the live files and in the second
        copy, if there are more than MANY_PATHS. If `again` is true, all paths of the second copy
        are checked, because inotify misses some writes. Raises OSError.
        """
        parts = self._parts
        number = parts.catalog.second_copy_number
        if self._incoming or self._catch_up or self.received or number == NOTHING:
            return
        if self._is_start_near or self._is_restore_waiting():
            return
        if again or parts.watches.needs_long_survey():
            with parts.catalog.transaction():
                parts.survey(number, everywhere=again, may_go_live=False)
            parts.watches.surveyed()
        self._narrow_written_paths()

    def _may_narrow(self) -> bool:
        """Return whether inotify will report each write that follows a comparison by stat()."""
        return self.watches.error is None and not self.is_in_use()

    def _narrow_written_paths(self) -> None:
        """If many live paths count as written, compare them once, and keep those that differ."""
        parts = self._parts
        written = parts.watches.since_version()
        if is_slow_to_scan(written) and self._may_narrow():
            scans = list(parts.scans())
            changed = {(it.root, it.path) for scan in scans for it in scan.among(written)}
            unknown = {(scan.view.root, path) for scan in scans for path in scan.unreadable}
            unknown |= {(scan.view.root, path) for scan in scans for path in scan.skipped}
            parts.watches.narrow(changed | unknown)
            self._has_compared_all |= written is EVERYWHERE

    # --- The periodic comparison, in pieces ---

    def begin_comparison(self, *, is_written: bool) -> None:
        """Prepare to compare all live files and the whole second copy with the catalog.

        This finds changes that inotify has missed. continue_comparison() does the work in short
        steps. `is_written` means that the scheduler runs on this head node. Then the content of the
        live files is compared too, and not only their stat(). Raises StoreError.
        """
        with store_errors("STATE_FILE"):
            self._gaps_before_comparison = self._last_writes.gaps()
            self._comparison = BackgroundComparison(self._parts, is_written=is_written)

    def continue_comparison(self, seconds: float) -> Compared:
        """Go on with the work of begin_comparison(), for about `seconds`.

        The next look() or snapshot() reads each live file that may have changed.
        """
        comparison = self._comparison
        if comparison is None:
            return Compared(is_done=True)
        with store_errors("STATE_FILE"):
            if self._catch_up is not None or self._parts.catalog.unfinished():
                return Compared(is_done=False)
            piece = comparison.advance(seconds)
        if piece.is_done:
            self._comparison = None
            if comparison.is_written:
                self._last_writes.mark_content_known(self._gaps_before_comparison)
        return piece

    # --- Receiving ---

    def receive(self, lineage: Lineage, base: Version | None) -> IncomingVersion:
        """Begin to receive a version from a peer, as changes relative to the version `base`.

        If `base` is None, the peer sends all entries. An earlier, unfinished reception is
        abandoned. The held version may be received again, to repair it.

        Raises GoneError if `base` is not stored here. Raises InvalidFromPeer if the version is
        older than the held version or has no digest.
        """
        self._refuse_if_unsafe(replaces=True)
        self._end_unfinished_work()
        held = self.held.version if self.held is not None else None
        # Compare versions and not lineages, because an earlier release may have stored the held
        # lineage without `last_break`.
        if lineage.version != held and not newer(lineage.version, held):
            raise InvalidFromPeer(
                f"version {lineage.version} is not newer than {held}, which this head node has"
            )
        if len(lineage.version.digest) != 64 or set(lineage.version.digest) - set(
            "0123456789abcdef"
        ):
            raise InvalidFromPeer(f"version {lineage.version} has no digest")
        number = self._parts.catalog.need(base).id if base is not None else None
        with store_errors("the catalog of versions"):
            self._incoming = IncomingVersion(self._parts, lineage, number, self._read_held)
        return self._incoming

    def install(
        self,
        lineage: Lineage,
        save_live: Save | None = None,
        save_held: Save | None = None,
        *,
        unsaved: bool = False,
    ) -> None:
        """Replace the live files by the version `lineage`, which was received from a peer.

        `lineage` may also be the held version. Then local changes of the live files are undone.

        `save_live` asks for a saved copy of the live files first, and `save_held` for one of the
        held version. `unsaved` allows the replacement even without room for these copies.

        Raises LockedError if a scheduler runs. The call can then be repeated later.
        """
        self._refuse_if_unsafe(replaces=True)
        self._end_unfinished_work()
        self._doubt_received()
        if lineage not in {self.received, self.held}:
            raise GoneError(f"version {lineage.version} was not received: nothing is installed")
        if self._exceeds_limits and lineage == self.received:
            save_live = save_live or saving.NOT_REPLICATED
        # After the exchange, two searches would each compare these paths.
        with store_errors("STATE_FILE"):
            if self._has_trusted_inotify and not self._has_compared_all:
                self.watches.narrow(EVERYWHERE)
            self._narrow_written_paths()
            changed = self._changed_paths() if self._has_many_jobs() else EVERYWHERE
        with self._replacing("STATE_FILE", unsaved=unsaved):
            self._saver.before_install(lineage, save_live, save_held, changed)
            if lineage == self.received:
                switch = Switch(self._parts, self._settled_jobs())
                with self._parts.catalog.transaction():
                    plan = switch.plan()
                switch.carry_out(plan)
            elif self.look(exact=save_live is not None).dirty:
                held = self._parts.catalog.need(lineage.version)
                repair_version(self._parts, held)
            else:  # Our scheduler may have written these files, and never synced them.
                for root in self._parts.roots:
                    disk.sync_all(root.parent)

    def _settled_jobs(self) -> SettledJobs | None:
        held = self._parts.catalog.version(self._parts.catalog.live_number)
        if held is None or not self._has_many_jobs():
            return None
        # If this daemon has seen the scheduler end, no power cut has come in between.
        before = time.time() if self._has_trusted_inotify else held.taken_at - WRITEBACK_SECONDS
        return SettledJobs(self._job_directories, int(before * 1e9))

    def _doubt_received(self) -> None:
        """Check the received version in the second copy again, if it may have been damaged.

        If a file really differs from the catalog, set `received` to None. The version must then be
        fetched from a peer again before it can be installed.
        """
        parts = self._parts
        if self.received is not None and parts.rot_check.has_added(1 - parts.catalog.live):
            with store_errors("the second copy of STATE_FILE"), parts.catalog.transaction():
                parts.survey(parts.catalog.second_copy_number)
            parts.watches.surveyed()
            self._read_held()

    @contextlib.contextmanager
    def _replacing(self, what: str, *, unsaved: bool) -> Iterator[None]:
        """Run a `with` block that may replace the live files, while no scheduler can start.

        Afterwards, writes that reached the replaced files meanwhile are saved. `unsaved` lets the
        block go on if there is no room for a saved copy. Error messages begin with `what`.
        """
        side = self._parts.catalog.live
        with (
            store_errors(what),
            exclusive_lock(self._options.lock),
            self._saver.piece_of_work(waived=unsaved),
        ):
            yield
            if self._parts.catalog.live != side:
                self._exceeds_limits = self._has_trusted_inotify = self._has_compared_all = False
                self._last_writes.mark_content_known(self._last_writes.gaps())
                self.watches.journals.forget()
                self._saver.save_late_writes()
            self.expected_files.write()  # Before state.lock is released and a scheduler can start.
        self._parts.reader.forget()
        self._after_new_version()

    # --- Old versions and saved copies ---

    def versions(self) -> list[KeptVersion]:
        """Return the versions that an operator can restore, newest first.

        Versions beyond the limit REPLICATION_KEEP that are merely not deleted yet are left out.
        """
        live = self._parts.catalog.live_number
        taken = self._parts.whole_versions()
        kept = versions_to_keep(taken, self.keep, time.time())
        return [
            KeptVersion(one.lineage, one.taken_at, one.entries, one.size, one.id == live)
            for one in taken
            if one.id in kept or one.id in {live, self._parts.room.claim.version}
        ]

    def entries(self, version: Version) -> Iterator[EntryChange]:
        """Return the entries of a version without their block digests, to show them to people.

        Raises GoneError if the version is not stored here.
        """
        number = self._parts.catalog.need(version).id
        return (change_of(row) for row in self._parts.reader.rows.of(number))

    def prepare_restore(self, source: Version | str) -> None:
        """Do most of the work of restore() while the scheduler still runs (prepared_restore.py).

        Call end_restore() once the scheduler runs again or the restore is given up, also if this
        method raises StoreError.
        """
        self._refuse_if_unsafe(replaces=True)
        self._refuse_if_unsafe(replaces=False)  # The scheduler may be writing to the second copy.
        self.catch_up(math.inf)
        self._end_unfinished_work()
        with store_errors("STATE_FILE or its second copy"):
            prepared_restore.remove_drafts(self._directory)
            self._prepared = prepared_restore.prepare(
                self._parts, self._saver, self._last_writes, self._stored(source)
            )

    def end_restore(self) -> None:
        """Remove what is left of prepare_restore(). An unused preparation is undone."""
        parts, self._prepared, self._is_start_near = self._parts, None, False
        with store_errors("the second copy of STATE_FILE"):
            prepared_restore.remove_drafts(self._directory)
            if self._incoming is None and parts.catalog.unfinished():
                self._end_unfinished_work()
                if parts.catalog.second_copy_number == parts.catalog.live_number:
                    self._refuse_if_unsafe(replaces=True)
                    with closing(CatchUp(parts)) as repair:
                        repair.advance(math.inf)

    def _is_restore_waiting(self) -> bool:
        return self._prepared is not None and self._prepared.is_waiting

    def _stored(self, source: Version | str) -> VersionRow | SavedCopy:
        if isinstance(source, str):
            return self.saved_copy(source)
        return self._parts.catalog.need(source)

    def restore(
        self, source: Version | str, lineage_of: LineageOf, *, unsaved: bool = False
    ) -> Lineage:
        """Replace the live files by an old version, or by the saved copy with the name `source`.

        The restored state becomes a new version, whose lineage is returned.

        The replaced state becomes a saved copy first. Without room for that copy, NoRoomToSaveError
        is raised, unless `unsaved` is true. Raises GoneError if content of `source` is lost, and
        LockedError if a scheduler runs.
        """
        self._refuse_if_unsafe(replaces=True)

        def name(digest: str) -> Lineage:
            return as_break(lineage_of(digest), BreakCause.RESTORED)

        unsaved = unsaved or self._parts.room.claim.unsaved
        if lineage := self._restore_as_prepared(source, name, unsaved=unsaved):
            return lineage
        self._end_unfinished_work()
        wanted = self._stored(source)
        with (
            self._replacing("STATE_FILE or its second copy", unsaved=unsaved),
            self._parts.room.for_restore(),
        ):
            prepared_restore.remove_drafts(self._directory)
            dirty = self.look(exact=True).dirty or bool(self.not_copied)
            self._saver.before_restore(wanted, dirty=dirty)
            return restore(self._parts, wanted, name)

    def _restore_as_prepared(
        self, source: Version | str, name: LineageOf, *, unsaved: bool
    ) -> Lineage | None:
        """Return None if this restore was not prepared, or if the preparation cannot be used."""
        prepared, self._prepared = self._prepared, None
        self._refuse_replaced_directories()
        if prepared is None or not prepared.is_waiting or prepared.source != self._stored(source):
            return None
        with (
            contextlib.suppress(prepared_restore.UnusableError),
            self._replacing("STATE_FILE or its second copy", unsaved=unsaved),
        ):
            lineage = prepared.finish(self._saver, self._last_writes, name)
            self._is_start_near = not is_small(max(prepared.held.entries, prepared.pending.entries))
            return lineage
        return None

    def adopt(self, lineage_of: LineageOf, *, unsaved: bool = False) -> Lineage:
        """Make the live files a new version as they are, for `hadelect state adopt`.

        A held version with other content becomes a saved copy first. Without room for that copy,
        NoRoomToSaveError is raised, unless `unsaved` is true.

        Raises EmptyStateError if all files are empty, LockedError if a scheduler runs, and
        UnstableError if the files keep changing. In a cut-over, the old scheduler may run during a
        first call. The call after unlock_for_old_scheduler() then only adds its last writes.
        """
        self._refuse_if_unsafe(replaces=False)
        self._end_unfinished_work()
        catalog, is_early = self._parts.catalog, self.is_locked_for_old_scheduler
        is_last = not is_early and self._adopted_early == catalog.live_number
        with (
            store_errors("STATE_FILE or its second copy"),
            contextlib.nullcontext() if is_early else exclusive_lock(self._options.lock),
            self._saver.piece_of_work(waived=unsaved),
        ):
            if not any(has_content(root.live) for root in self._parts.roots):
                raise EmptyStateError(
                    "there is nothing to adopt: no file of STATE_FILE has content"
                )
            gap = None if is_last else BreakCause.ADOPTED
            name = partial(self._saver.before_version, lineage_of=lineage_of, gap=gap)
            exact = not (is_last and self._last_writes.note_suspects())
            habits = self._options.habits if is_early else NO_HABITS
            lineage = self._take(Order(name, exact, accept_empty=True, always=True, habits=habits))
        assert lineage is not None
        self._note_directory(for_good=True)
        self._adopted_early = catalog.live_number if is_early else None
        self._adopted_last = None if exact else catalog.live_number
        return lineage

    def unlock_for_old_scheduler(self) -> None:
        """Call this when the scheduler from before a cut-over has ended."""
        self._old_scheduler.close()
        self.is_locked_for_old_scheduler = False

    def save_held(self, because: str, series: Series | None) -> SavedCopy | None:
        """Make a saved copy of the held version, as before a drill, and return that copy.

        `because` is the reason that operators see with the copy. Return None if there is no held
        version, or if it is empty. Raises GoneError if this disk has lost content of the version,
        and NoRoomToSaveError.
        """
        held = self._parts.catalog.version(self._parts.catalog.live_number)
        if held is None or not held.size:
            return None
        with store_errors("the saved copy"):
            return self._saver.on_request(held, because, series)

    def second_copy_was_written(self) -> bool:
        """Return whether another process has written new content into the second copy.

        A scheduler can do that through a bind mount. A changed file is ignored if it is empty, or
        if it matches the version of the second copy or of the live files. Raises StoreError.
        """
        with store_errors("the second copy of STATE_FILE"):
            return late_writes.has_late_write(self._parts, frozenset())

    def save_other_files(self, source: CopySource, how: Save) -> SavedCopy:
        """Raises NoRoomToSaveError and OSError."""
        return self._copies.save(source, how)

    @property
    def just_saved(self) -> list[SavedCopy]:
        """Return the saved copies of the state that the last snapshot, install or restore replaced.

        The list is empty if nothing had to be saved. If both the live files and the held version
        were saved, the copy of the live files comes first.
        """
        return self._saver.saved

    @property
    def just_lost(self) -> str:
        """Return a warning if writes were lost when the live files were last replaced, or else "".

        Such writes arrived during the replacement, and no saved copy of them could be made. The
        next snapshot, installation or restore clears the warning.
        """
        return self._saver.lost

    def saved_copies(self) -> list[SavedCopy]:
        """Return all saved copies, oldest first."""
        return self._copies.all()

    @property
    def copies(self) -> SavedCopies:
        # named_copy.py uses this object in another thread.
        return self._copies

    def saved_copy(self, name: str) -> SavedCopy:
        """Return the saved copy with this name or path. Raises StoreError if there is none."""
        with store_errors(name):
            return self._copies.named(name)

    def source_named(self, name: str) -> Version | str:
        """Return the version or the saved copy that `hadelect state restore NAME` means.

        A saved copy is returned as its name. If a version and a saved copy both have this name, the
        saved copy is preferred, because that is what a warning tells the operator to restore.
        Raises StoreError if nothing has this name.
        """
        kept = {str(one.lineage.version): one.lineage.version for one in reversed(self.versions())}
        with store_errors(name):
            copies = self.saved_copies()
            copy = next((one for one in copies if one.is_named(name)), None)
            if (version := kept.get(name)) and not (
                copy and self._is_preferred_to_version(copy, version)
            ):
                return version
        if copy is not None:
            return copy.name
        versions, saved = ", ".join(reversed(kept)), ", ".join(one.name for one in copies)
        raise GoneError(
            f"{printable(name[:100])} is not stored here; stored versions: {versions or 'none'};"
            f" saved copies: {saved or 'none'}"
        )

    def _is_preferred_to_version(self, copy: SavedCopy, version: Version) -> bool:
        """Return whether a restore should use the saved copy, and not the version of the same name.

        The saved copy is preferred, with two exceptions:

        - The copy does not record the hash of a version. It may have other files, because an
          earlier release saved them under such a name.
        - The copy was made of `version`, but somebody has changed its files since.
        """
        if copy.digest != version.digest:
            return bool(copy.digest)
        number = self._parts.catalog.need(version).id
        return self._copies.holds(copy, self._parts.reader.rows, number)

    def discard(self, name: str) -> Callable[[], None]:
        """Remove a saved copy from the list, and return a function that deletes its files.

        Call that function in another thread, because it takes minutes for a long queue. Both steps
        raise StoreError.
        """
        with store_errors(name):
            return store_errors(name)(self._copies.discard(name))

    def rotten(self) -> list[Path]:
        """Return the files that were found damaged on disk since the last call.

        Their content differed from the catalog. The store repairs them when it updates the second
        copy.
        """
        found = self._parts.rot_check.rotten()
        return [self._parts.roots[root].path / os.fsdecode(path) for root, path in found]
