"""The store: turns files on this disk into versions, and back. No network, no asyncio, no policy.

1. At every instant, and after a crash at every instant, the live files are the old version or
   the new one, never a mixture; a version that was reported as held is held.
2. Nothing is installed while a scheduler holds the lock.
3. Nothing outside the roots, their shadows and the store is touched, whatever a peer says.

One thread at a time (`read_only` has its own); calls block on the disk. Anything may raise
StoreError (the disk is full, broken, read-only): then the live files are what they were, and the
call may be repeated.
"""

import contextlib
import fcntl
import os
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Self

from hadelect.config.replication import never
from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.effects import Save
from hadelect.core.replication.records import Provenance
from hadelect.core.replication.versions import BreakCause, Lineage, Version, as_break, newer
from hadelect.replication.files import disk
from hadelect.replication.files.blocks import BlockCache, EarlyCopies, Packs, Reader
from hadelect.replication.files.catalog import NOTHING, Catalog, PendingVersion, change_of
from hadelect.replication.files.disk import (
    EmptyStateError,
    GoneError,
    LockedError,
    ParentReplacedError,
    StoreError,
    printable,
    store_errors,
)
from hadelect.replication.files.file_tree import Root
from hadelect.replication.files.manifest import EntryChange, Refused
from hadelect.replication.store import damage, deleted_store, late_writes
from hadelect.replication.store.background_comparison import BackgroundComparison, Compared
from hadelect.replication.store.incoming import IncomingVersion
from hadelect.replication.store.last_writes import LastWrites
from hadelect.replication.store.provenance_file import ProvenanceFile
from hadelect.replication.store.read_only_store import ReadOnlyStore
from hadelect.replication.store.room import Room, RoomReport
from hadelect.replication.store.saved_copies import SavedCopies, SavedCopy, Source
from hadelect.replication.store.saver import Saver
from hadelect.replication.store.shadow import RotCheck
from hadelect.replication.store.snapshot import (
    LineageOf,
    Order,
    PathsToCheck,
    Snapshot,
    has_content,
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
    Switch,
    exclusive_lock,
    is_locked,
    repair_version,
    restore_files,
    restore_version,
)
from hadelect.replication.watching.watches import EVERYWHERE, Watches, is_slow_to_scan
from hadelect.supervisor import state_lock

# --- Options and answers of the store ---


@frozen_struct
class Options:
    lock: Path  # $(HAD_STATE_DIR)/state.lock: held shared while a scheduler runs.
    keep: int = 10  # REPLICATION_KEEP: how many versions can be restored, the newest included.
    append_only: tuple[str, ...] = ()  # These are the base names of the journals (journals.py).


@frozen_struct
class Comparison:
    """The live files compared with the held version."""

    dirty: bool  # They differ from it, or files exist although no version is held.
    missing: str = ""  # A message if a root of the held version is missing.
    empty: bool = False  # The held version has content, the live files have none.
    warnings: tuple[str, ...] = ()  # Sockets, devices, ... that are left out; one sentence each.
    other_directory: bool = False  # They differ, and are not where the held version was.


@frozen_struct
class KeptVersion:
    """A version that can be shown and restored."""

    lineage: Lineage
    taken_at: float  # When it came here; time.time(), for people.
    entries: int
    size: int  # Bytes of its files.
    live: bool  # It is the held version.


# --- Opening, with recovery from a crash ---


def open_parts(directory: Path, roots: Sequence[Path], options: Options) -> tuple[StoreParts, int]:
    """Return the parts and the descriptor of the store's own lock. Raises StoreError, OSError."""
    for root in roots:
        if why := _root_error(root):
            raise StoreError(f"STATE_FILE {root}: {why}")
        if not root.parent.is_dir():
            raise EmptyStateError(f"STATE_FILE: {root.parent} is not there: mount it, or make it")
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    lock = _lock_store(directory)
    with ExitStack() as held:
        held.callback(os.close, lock)
        catalog = Catalog(directory / "catalog.sqlite", [str(root) for root in roots])
        if options.append_only:
            catalog.expect_many_versions()
        trees = [Root(root) for root in roots]
        packs = Packs(directory / "packs", catalog)
        reader = Reader(catalog, trees, packs)
        caches = BlockCache(directory), EarlyCopies(trees)
        copies = SavedCopies(directory / "aside", trees)
        room = Room(catalog, trees, packs, copies)
        watches = Watches(trees, options.append_only)
        parts = StoreParts(
            catalog, trees, packs, reader, RotCheck(), watches, *caches, copies, room, set()
        )
        Switch(parts).recover(options.lock)
        recover_catch_up(parts)
        for number in catalog.unfinished():
            parts.abandon(number)
        held.pop_all()  # The store owns the lock from here on.
    return parts, lock


def _lock_store(directory: Path) -> int:
    fd = os.open(directory / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(fd)
        raise StoreError(f"{directory} is in use by another replication daemon: end it") from None
    return fd


def _root_error(root: Path) -> str:
    if not root.is_absolute():
        return "not an absolute path"
    for why, remedy in never(root):
        return f"it {why}; {remedy}"
    return ""


# --- For the supervisor: which files must exist when a scheduler starts ---


class ExpectedFiles:
    """The list of the held version's roots, which the supervisor checks before a start."""

    def __init__(self, parts: StoreParts, lock: Path) -> None:
        self._parts = parts
        self._path = state_lock.precheck_path(str(lock))

    def write(self, *, seen: bool = True) -> None:
        """Write the list if it changed. On a full disk the old one stays until the next version."""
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
        """Why a start would be refused now; "" = it would not."""
        return state_lock.precheck(self._path)

    def waive(self) -> None:
        """Expect no files until the next version or installation. Thread-safe. Raises OSError."""
        state_lock.write_precheck(self._path, [], [], content=False)


# --- The store ---

CATCH_UP_SECONDS = 0.05  # Seconds of work that others have to wait for.
LEADER_CATCH_UP_SECONDS = 0.2  # Seconds that a new leader may have to wait for the shadow.


class Store:
    """Create it with open(), and close() it after use."""

    held: Lineage | None  # The last version installed (standby) or taken (leader), if any.
    received: Lineage | None  # Complete on this disk and not installed yet (the lock was held).
    warnings: tuple[str, ...]  # Of the last look or snapshot.
    not_copied: tuple[str, ...] = ()  # Of the last snapshot: the entries that it could not read.
    was_deleted: bool = False  # Somebody has deleted a part of the store: open it anew.
    watches: Watches  # Any thread may use them.
    read_only: ReadOnlyStore  # Serves the peers, in another thread.
    keep: int  # As in Options; may be set at any time, counts from the next version on.
    # Why nothing may be written now, with path and remedy; "" = it may. The argument: whether the
    # work serves to replace the live files. Otherwise it takes a version of them.
    obstacle: Callable[[bool], str]

    @classmethod
    def open(cls, directory: Path, roots: Sequence[Path], options: Options) -> Self:
        """`directory`: $(HAD_STATE_DIR)/replication, made if needed, for one process at a time.

        Ends an installation that was interrupted. Raises StoreError: a root is a mount point, a
        symbolic link or not absolute; the catalog is damaged; no space; it is open elsewhere.
        """
        with store_errors(directory), ExitStack() as held:
            parts, lock = open_parts(directory, roots, options)
            held.callback(os.close, lock)
            held.callback(parts.close)
            store = cls(parts, lock, directory, options)
            held.pop_all()
        return store

    def __init__(self, parts: StoreParts, lock: int, directory: Path, options: Options) -> None:
        """Takes ownership of the results of open_parts()."""
        self.warnings = ()
        self._parts, self._lock, self._options = parts, lock, options
        self.keep = options.keep
        self.obstacle = lambda _: ""
        self.provenance_file = ProvenanceFile(directory, parts.roots)
        self._copies = parts.copies
        self._saver = Saver(parts)
        self.watches = parts.watches
        self._last_writes = LastWrites(parts)
        self.read_only = ReadOnlyStore(directory, [root.path for root in parts.roots])
        parts.room.pins = self.read_only.pins
        self._directory = directory
        self._incoming: IncomingVersion | None = None
        self._catch_up: CatchUp | None = None
        self._comparison: BackgroundComparison | None = None
        self._gaps_before_comparison = 0
        self._lost = NOTHING  # The version that the shadow cannot catch up with.
        self.expected_files = ExpectedFiles(parts, options.lock)
        self._read_held()
        self.expected_files.write(seen=False)
        if not self.provenance_file.stored.directory:  # An earlier release has not said.
            self._note_directory()

    def close(self) -> None:
        with contextlib.suppress(StoreError):  # The next open() recovers.
            self._end_unfinished_work()
        self.read_only.close()
        self._parts.close()
        os.close(self._lock)

    @property
    def number(self) -> int:
        """See Catalog.number."""
        return self._parts.catalog.number

    def _end_unfinished_work(self, *, shadow: bool = True) -> None:
        """Finish or abandon interrupted work. `shadow`: stop a running catch-up too.

        Raises ParentReplacedError if our open directories are no longer in their places.
        """
        with store_errors("STATE_FILE"):
            if hidden := [
                root.path.parent for root in self._parts.roots if root.parent_was_replaced()
            ]:
                raise ParentReplacedError(f"{hidden[0]} was replaced: was something mounted there?")
        self._refuse_deleted_store()
        if shadow and self._catch_up is not None:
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

    def _refuse_deleted_store(self) -> None:
        """Raises ParentReplacedError. A new process makes anew what is missing."""
        with store_errors(self._directory):
            if not self.was_deleted and deleted_store.is_deleted(self._parts):
                self.was_deleted = True
                deleted_store.write_catalog_back(self._parts.catalog)
        if self.was_deleted:
            raise ParentReplacedError(
                f"{self._directory} or a part of it was deleted: the replication daemon restarts"
            )

    def check_room(self) -> RoomReport:
        """Free room if it is short. Call it every few seconds. Raises ParentReplacedError, too."""
        self._refuse_deleted_store()
        with store_errors(self._directory):
            return self._parts.room.check()

    def _refuse_obstacle(self, *, replaces: bool) -> None:
        if because := self.obstacle(replaces):
            raise StoreError(because)

    def _read_held(self) -> None:
        catalog = self._parts.catalog
        live, shadow = catalog.live_number, catalog.shadow_number
        held, received = catalog.version(live), catalog.version(shadow)
        self.held = held.lineage if held is not None else None
        whole = received is not None and shadow > live and not catalog.has_doubtful()
        self.received = received.lineage if received is not None and whole else None

    def _after_new_version(self, *, seen: bool = True) -> None:
        """Drop the versions that are no longer kept. `seen`: the live files match the new one."""
        self._read_held()
        self.expected_files.write(seen=seen)
        if seen:
            self._note_directory()
        self._parts.prune(self.keep, tuple(self.read_only.pins))

    def _note_directory(self, *, for_good: bool = False) -> None:
        """If that fails, the next run takes the files for another directory's, and saves them."""
        if self.held is not None:
            with contextlib.suppress(OSError):
                self.provenance_file.note_held_version_here(for_good=for_good)

    def persist(self, record: Provenance) -> None:
        with store_errors("the provenance of STATE_FILE"):
            self.provenance_file.keep(record, self.held)

    def is_in_use(self) -> bool:
        """Whether a scheduler runs on the live files."""
        with store_errors(self._options.lock):
            return is_locked(self._options.lock)

    def last_changed(self) -> float:
        """When anybody changed the live files last; time.time()."""
        with store_errors("STATE_FILE"):
            return damage.last_changed(self._parts.roots)

    def look(self, *, exact: bool = False) -> Comparison:
        """Compare the live files with the held version. An unchanged entry costs one stat().

        `exact`: read all files, whatever their times say (memory-mapped writers).
        """
        self._end_unfinished_work(shadow=False)
        catalog = self._parts.catalog
        with store_errors("STATE_FILE"), catalog.transaction():
            snapshot = Snapshot(self._parts)
            if snapshot.held == NOTHING:
                dirty = any(root.live.stat(b"") is not None for root in self._parts.roots)
            else:
                dirty = snapshot.dirty(PathsToCheck(exact=exact))
            self.warnings = snapshot.warnings()
            missing, empty = snapshot.missing_root(), dirty and snapshot.emptied()
            if dirty and not missing and not empty:
                missing = self.expected_files.missing()
            catalog.erase(snapshot.pending.number)
        if not dirty and not missing:
            self.expected_files.write()
            self._note_directory()
        elsewhere = dirty and self.provenance_file.is_other_directory
        return Comparison(dirty, missing, empty, self.warnings, elsewhere)

    def snapshot(
        self,
        lineage_of: LineageOf,
        *,
        exact: bool = False,
        accept_empty: bool = False,
        gap: BreakCause | None = None,
        unsaved: bool = False,
    ) -> Lineage | None:
        """Take a consistent snapshot of the live files, as the version that `lineage_of` names.

        Reads only the files that inotify reported; with `exact`, all. Returns None, without calling
        `lineage_of`, if nothing has changed; mark() makes a version in that case. `gap` and
        `unsaved`
        are as in the policy's Snapshot. Raises UnstableError, NoRoomToSaveError, and
        EmptyStateError unless `accept_empty`.
        """
        self._refuse_obstacle(replaces=False)
        self._end_unfinished_work()
        with store_errors("STATE_FILE or its shadow"), self._saver.piece_of_work(waived=unsaved):
            if gap is BreakCause.POWER_CUT:
                with contextlib.suppress(LockedError), exclusive_lock(self._options.lock):
                    damage.refill_emptied(self._parts)
            if gap is BreakCause.OTHER_DIRECTORY:
                self._refuse_unused_directory()
            name = partial(self._saver.before_version, lineage_of=lineage_of, gap=gap)
            return self._take(Order(name, exact, accept_empty))

    def after_deletion(self) -> Version | None:
        """Call it after EmptyStateError. See Saver.after_deletion()."""
        with store_errors("the last version before the deletion"):
            return self._saver.after_deletion()

    def _refuse_unused_directory(self) -> None:
        """A disk that is mounted under the scheduler is not the state until that writes to it."""
        held = self._parts.catalog.version(self._parts.catalog.live_number)
        if held is None or not self.provenance_file.is_other_directory:
            return
        if damage.last_written(self._parts.roots) <= held.taken_at:
            raise EmptyStateError("STATE_FILE is another directory, not written by the scheduler")

    def compare_early(self) -> None:
        """The scheduler is about to stop: do now what last_snapshot() need not wait for."""
        with contextlib.suppress(OSError, StoreError):  # That one tries again, and reports it.
            self._last_writes.compare()

    def last_snapshot(self, lineage_of: LineageOf, *, unsaved: bool = False) -> Lineage | None:
        """As an exact snapshot(), after the scheduler has ended. It reads less."""
        self._end_unfinished_work(shadow=False)
        self._comparison = None  # What it reports would only delay the move.
        with store_errors("STATE_FILE"):
            exact = not self._last_writes.note_suspects()
        lineage = self.snapshot(lineage_of, exact=exact, unsaved=unsaved)
        self.watches.narrow(EVERYWHERE)  # All are compared once more before they are replaced.
        return lineage

    def _take(self, order: Order) -> Lineage | None:
        gaps = self._last_writes.gaps()
        taken = take_snapshot(self._parts, order)
        if order.exact:
            self._last_writes.mark_content_known(gaps)
        self.warnings, self.not_copied = taken.warnings, taken.not_copied
        self._after_new_version()
        return taken.lineage

    def mark(self, lineage_of: LineageOf) -> Lineage:
        """Make a new version with the held content (the first of a term); costs one commit.

        The shadow catches up first, if that is quick. Raises GoneError, and EmptyStateError if the
        live files are missing.
        """
        self.catch_up(LEADER_CATCH_UP_SECONDS)
        self._end_unfinished_work(shadow=False)
        catalog = self._parts.catalog
        side, held = catalog.live, catalog.version(catalog.live_number)
        if held is None:
            raise GoneError("there is no version here that could be marked: take a snapshot")
        if because := self.expected_files.missing():
            raise EmptyStateError(because)
        shadow = catalog.version_of(1 - side)
        with store_errors("the catalog"), catalog.transaction():
            pending = PendingVersion(catalog)
            if shadow > held.id:
                pending.rewind_to(held.id)
            lineage = lineage_of(pending.digest())
            pending.set_lineage(lineage)
            catalog.mark_complete(pending.number, (0, 1) if shadow == held.id else (side,))
        self._after_new_version()
        return lineage

    def catch_up(self, seconds: float = CATCH_UP_SECONDS) -> bool:
        """Patch the shadow towards the held version; return whether more is to be done.

        Call it when idle: until it is done, only the live files have all of the last installed
        version. Raises StoreError.
        """
        behind = is_behind(self._parts) and self._incoming is None
        if not behind or self._lost == self._parts.catalog.live_number:
            return False
        if self.obstacle(True):  # No error: a new leader's mark() must go on.
            return False
        more = False
        try:
            with store_errors("the shadow of STATE_FILE"):
                self._catch_up = self._catch_up or CatchUp(self._parts)
                more = self._catch_up.advance(seconds)
        except GoneError:  # A scheduler overwrote a block; the next snapshot fills the shadow.
            self._lost = self._parts.catalog.live_number
        finally:
            if not more:
                self._end_unfinished_work()
        if not more:
            self._after_new_version(seen=False)
        return more

    def scan_ahead(self, *, again: bool = False) -> None:
        """Call it when idle, so that the next version need not wait for a long scan.

        `again`: scan all of the shadow, for the writes that cause no event. Raises OSError.
        """
        parts = self._parts
        number = parts.catalog.shadow_number
        if self._incoming or self._catch_up or self.received or number == NOTHING:
            return
        if again or parts.watches.needs_long_survey():
            with parts.catalog.transaction():
                parts.survey(number, everywhere=again)
            parts.watches.surveyed()
        written = parts.watches.since_version()
        if is_slow_to_scan(written) and parts.watches.error is None and not self.is_in_use():
            parts.watches.narrow({(it.root, it.path) for it in parts.differences(written)})

    # --- The periodic comparison, in pieces ---

    def begin_comparison(self, *, is_written: bool) -> None:
        """See BackgroundComparison. Raises StoreError."""
        with store_errors("STATE_FILE"):
            self._gaps_before_comparison = self._last_writes.gaps()
            self._comparison = BackgroundComparison(self._parts, is_written=is_written)

    def continue_comparison(self, seconds: float) -> Compared:
        """Work for about so long. What it finds is read by the next look or snapshot."""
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
        """Begin to receive a version, as changes relative to `base` (None: all entries).

        Closes an earlier one. The held version may be received again, to repair it. Raises
        GoneError if the base is unknown, and Refused if the version is older than the held one or
        has no digest.
        """
        self._refuse_obstacle(replaces=True)
        self._end_unfinished_work()
        held = self.held.version if self.held is not None else None
        # Not the whole line: an earlier release has stored ours without its last break.
        if lineage.version != held and not newer(lineage.version, held):
            raise Refused(f"version {lineage.version} is not newer than {held}, which is held")
        if len(lineage.version.digest) != 64 or set(lineage.version.digest) - set(
            "0123456789abcdef"
        ):
            raise Refused(f"version {lineage.version} has no digest")
        number = self._parts.catalog.need(base).id if base is not None else None
        with store_errors("the catalog"):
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
        """Switch the live files to the received version. After LockedError it stays received.

        What it replaces is saved first, under the same lock, as in the policy's Install.
        """
        self._refuse_obstacle(replaces=True)
        self._end_unfinished_work()
        self._doubt_received()
        if lineage not in {self.received, self.held}:
            raise GoneError(f"version {lineage.version} was not received: nothing is installed")
        with self._replacing("STATE_FILE", unsaved=unsaved):
            self._saver.before_install(lineage, save_live, save_held)
            if lineage == self.received:
                switch = Switch(self._parts)
                with self._parts.catalog.transaction():
                    plan = switch.plan()
                switch.carry_out(plan)
            elif self.look(exact=save_live is not None).dirty:
                held = self._parts.catalog.need(lineage.version)
                repair_version(self._parts, held)
            else:  # Our scheduler may have written these files, and never synced them.
                for root in self._parts.roots:
                    disk.sync_all(root.parent)

    def _doubt_received(self) -> None:
        """A version in which the comparison has found damage must be received again."""
        parts = self._parts
        if self.received is not None and parts.rot_check.has_added(1 - parts.catalog.live):
            with store_errors("the shadow of STATE_FILE"), parts.catalog.transaction():
                parts.survey(parts.catalog.shadow_number)
            parts.watches.surveyed()
            self._read_held()

    @contextlib.contextmanager
    def _replacing(self, what: str, *, unsaved: bool) -> Iterator[None]:
        """For work that may switch the live files. `what`: the subject of its errors."""
        side = self._parts.catalog.live
        with (
            store_errors(what),
            exclusive_lock(self._options.lock),
            self._saver.piece_of_work(waived=unsaved),
        ):
            yield
            if self._parts.catalog.live != side:
                self._last_writes.mark_content_known(self._last_writes.gaps())
                self.watches.journals.forget()
                self._saver.save_late_writes()
            self.expected_files.write()  # Before the lock allows a start.
        self._parts.reader.forget()
        self._after_new_version()

    # --- Old versions and saved copies ---

    def versions(self) -> list[KeptVersion]:
        """Newest first, without those that are about to be dropped."""
        live = self._parts.catalog.live_number
        taken = self._parts.whole_versions()
        kept = versions_to_keep(taken, self.keep, time.time())
        return [
            KeptVersion(one.lineage, one.taken_at, one.entries, one.size, one.id == live)
            for one in taken
            if one.id in kept or one.id == live
        ]

    def entries(self, version: Version) -> Iterator[EntryChange]:
        """For people: each entry once, without blocks. Raises GoneError."""
        number = self._parts.catalog.need(version).id
        return (change_of(row) for row in self._parts.reader.rows.of(number))

    def restore(
        self, source: Version | str, lineage_of: LineageOf, *, unsaved: bool = False
    ) -> Lineage:
        """Make an old version or a saved copy live again, as a break. What it replaces is saved.

        Raises GoneError, LockedError, NoRoomToSaveError.
        """
        self._refuse_obstacle(replaces=True)
        self._end_unfinished_work()
        parts = self._parts
        wanted = self.saved_copy(source) if isinstance(source, str) else parts.catalog.need(source)

        def name(digest: str) -> Lineage:
            return as_break(lineage_of(digest), BreakCause.RESTORED)

        with self._replacing("STATE_FILE or its shadow", unsaved=unsaved):
            self._saver.before_restore(wanted, dirty=self.look(exact=True).dirty)
            if isinstance(wanted, SavedCopy):
                with self._copies.trees_of(wanted.path) as trees:
                    lineage = restore_files(parts, trees, name)
            else:
                lineage = restore_version(parts, wanted, name)
        return lineage

    def adopt(self, lineage_of: LineageOf, *, unsaved: bool = False) -> Lineage:
        """Make the live files a version, as a break. The held version is saved.

        Raises EmptyStateError, LockedError, NoRoomToSaveError, UnstableError.
        """
        self._refuse_obstacle(replaces=False)
        self._end_unfinished_work()
        with (
            store_errors("STATE_FILE or its shadow"),
            exclusive_lock(self._options.lock),
            self._saver.piece_of_work(waived=unsaved),
        ):
            if not any(has_content(root.live) for root in self._parts.roots):
                raise EmptyStateError(
                    "there is nothing to adopt: no file of STATE_FILE has content"
                )
            name = partial(
                self._saver.before_version, lineage_of=lineage_of, gap=BreakCause.ADOPTED
            )
            lineage = self._take(Order(name, exact=True, accept_empty=True, always=True))
        assert lineage is not None
        self._note_directory(for_good=True)
        return lineage

    def save_for_drill(self, because: str) -> SavedCopy | None:
        """Save the held version, if there is one. Raises GoneError, NoRoomToSaveError."""
        held = self._parts.catalog.version(self._parts.catalog.live_number)
        if held is None or not held.size:
            return None
        with store_errors("the saved copy"):
            return self._saver.for_drill(held, because)

    def second_copy_was_written(self) -> bool:
        """Whether somebody else has written to the shadow. Raises StoreError."""
        with store_errors("the shadow of STATE_FILE"):
            return late_writes.has_late_write(self._parts, frozenset())

    def save_other_files(self, source: Source, how: Save) -> SavedCopy:
        """Save files that are neither live nor a version. Raises NoRoomToSaveError, OSError."""
        return self._copies.save(source, how)

    @property
    def just_saved(self) -> list[SavedCopy]:
        """What the last piece of work has saved; the live files first."""
        return self._saver.saved

    @property
    def just_lost(self) -> str:
        """A warning if the last piece of work has replaced writes that it could not save."""
        return self._saver.lost

    def saved_copies(self) -> list[SavedCopy]:
        """Oldest first."""
        return self._copies.all()

    @property
    def copies(self) -> SavedCopies:
        """For named_copy.py, which reads saved copies in another thread."""
        return self._copies

    def saved_copy(self, name: str) -> SavedCopy:
        """By its name or path. Raises StoreError if there is none."""
        with store_errors(name):
            return self._copies.named(name)

    def source_named(self, name: str) -> Version | str:
        """What `state restore NAME` means: a kept version, or a saved copy. Raises StoreError.

        A warning names the copy, so that wins if both have this name. Not a copy of an earlier
        release, which held other files than its version, nor one that has lost a file.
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
            f"{printable(name[:100])} is not kept here; there is: {versions or 'none'};"
            f" saved copies: {saved or 'none'}"
        )

    def _is_preferred_to_version(self, copy: SavedCopy, version: Version) -> bool:
        if copy.digest != version.digest:
            return bool(copy.digest)
        number = self._parts.catalog.need(version).id
        return self._copies.holds(copy, self._parts.reader.rows, number)

    def forget(self, name: str) -> None:
        """Delete a saved copy. Raises StoreError if there is none of this name."""
        with store_errors(name):
            self._copies.forget(name)

    def rotten(self) -> list[Path]:
        """The damaged files that were found and repaired since the last call."""
        found = self._parts.rot_check.rotten()
        return [self._parts.roots[root].path / os.fsdecode(path) for root, path in found]
