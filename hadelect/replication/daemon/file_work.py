"""Does the work on files that the policy asks for, one piece at a time, and answers each once."""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Iterator

from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import frozen_struct
from hadelect.core.replication import effects
from hadelect.core.replication.events import (
    Event,
    Failed,
    Fetched,
    Installed,
    Progressed,
    Restored,
    Saved,
    Scanned,
    Snapped,
    TermOpened,
    Warned,
    WorkFailure,
)
from hadelect.core.replication.records import Provenance
from hadelect.core.replication.versions import Lineage, Version, continued
from hadelect.core.vocabulary import Millis, public_name
from hadelect.replication.daemon.snapshot_command import CommandFailed, SnapshotCommand
from hadelect.replication.files.disk import (
    EmptyStateError,
    GoneError,
    LockedError,
    NoRoomToSaveError,
    ParentReplacedError,
    ReplacedError,
    StoreError,
    UnstableError,
    Worker,
    store_errors,
)
from hadelect.replication.files.manifest import InvalidFromPeer
from hadelect.replication.metrics import Metrics
from hadelect.replication.network.transfer import Downloads, PeerError
from hadelect.replication.store.snapshot import LineageOf
from hadelect.replication.store.version_store import Store
from hadelect.replication.watching.file_watcher import SnapshotTrigger

# 1. An error that FAILURES lists is answered with Failed. Any other error ends the process.
# 2. The policy cancels only a Fetch. Other work is finished once it has begun, so an answer always
#    matches the disk.

PROGRESS_SECONDS = 1.0

FAILURES: tuple[tuple[type[Exception], WorkFailure], ...] = (
    (UnstableError, WorkFailure.UNSTABLE),
    (EmptyStateError, WorkFailure.EMPTY),
    (LockedError, WorkFailure.LOCKED),
    (GoneError, WorkFailure.GONE),
    (NoRoomToSaveError, WorkFailure.NO_ROOM_TO_SAVE),
    (PeerError, WorkFailure.PEER),
    (InvalidFromPeer, WorkFailure.PEER),
    (CommandFailed, WorkFailure.UNSTABLE),
    (ParentReplacedError, WorkFailure.OTHER_DIRECTORY),
    (StoreError, WorkFailure.DISK),
)


@frozen_struct
class FileTools:
    store: Store
    worker: Worker
    trigger: SnapshotTrigger
    downloads: Downloads
    command: SnapshotCommand
    metrics: Metrics
    done: Callable[[], None]  # Called after each piece of work.
    warn: Callable[[str], None]
    leads: Callable[[], bool]
    restart: Callable[[], None]  # Only a new process recovers from ReplacedError.


class FileWork:
    """Does the work on files in the background, and reports each result or failure as an event.

    Create it inside a running event loop.
    """

    def __init__(
        self, tools: FileTools, submit: Callable[[Event], None], crashed: Callable[[], None]
    ) -> None:
        self._tools = tools
        self._submit = submit
        self._crashed = crashed
        self._running: dict[int, asyncio.Task[None]] = {}
        self._warnings: tuple[str, ...] = ()
        self._not_copied: tuple[str, ...] = ()
        self._working, self._may_work = asyncio.Lock(), asyncio.Event()
        self._may_work.set()
        self._is_closed = False
        self._may_adopt = False  # An adoption may begin although other work may not.
        self.last_failure: WorkFailure | None = None  # Of the last work that has begun.

    # --- Around a prepared restore or a cut-over, which any other work would undo ---

    async def suspend(self) -> None:
        """Let the running work end, and begin no new work until resume()."""
        self._may_work.clear()
        async with self._working:
            pass

    def resume(self) -> None:
        """Answer the waiting work as cancelled, so that the policy chooses its next work anew."""
        self._may_work.set()
        self._may_adopt = False

    def allow_only_adoption(self) -> None:
        """Answer the waiting work as cancelled, and let all later work wait, except an adoption."""
        self._may_work.set()
        self._may_work.clear()
        self._may_adopt = True

    def close(self) -> None:
        """Drop the work that waits for resume(), and begin no further work."""
        self._is_closed = True
        self._may_work.set()

    # --- Called by the driver ---

    def begin(self, effect: effects.Work) -> None:
        if self._is_closed:
            return
        task = asyncio.get_running_loop().create_task(self._guarded(effect))
        self._running[effect.id] = task

    def cancel(self, effect: effects.Cancel) -> None:
        if task := self._running.get(effect.id):
            # A task that is cancelled before it has begun would never answer the policy.
            asyncio.get_running_loop().call_soon(task.cancel)

    def persist(self, record: Provenance) -> None:
        """Begin to write the provenance to disk.

        The store's thread works in order, so no later work on the files overtakes this write.
        """
        tools, loop = self._tools, asyncio.get_running_loop()

        def write() -> None:
            try:
                tools.store.persist(record)
            except StoreError as error:
                loop.call_soon_threadsafe(tools.warn, str(error))

        tools.worker.begin(write)

    def waive(self) -> None:
        """Allow the next start of the scheduler although the state files are missing.

        This blocks until the permission is written, because HAD is allowed to start right
        afterwards.
        """
        try:
            self._tools.store.expected_files.waive()
        except OSError as error:
            self._tools.warn(f"a start without state cannot be allowed: {error}; make it writable")

    async def _guarded(self, effect: effects.Work) -> None:
        is_adoption = isinstance(effect, effects.Restore) and effect.source is None
        try:
            if self._may_work.is_set() or (is_adoption and self._may_adopt):
                async with self._working:
                    event = await self._answer(effect)
                self.last_failure = event.failure if isinstance(event, Failed) else None
            else:
                await self._may_work.wait()
                event = Failed(effect.id, WorkFailure.CANCELLED, "cancelled")
        except asyncio.CancelledError:
            event = Failed(effect.id, WorkFailure.CANCELLED, "cancelled")
        except BaseException:
            self._crashed()
            raise
        finally:
            self._running.pop(effect.id, None)
        self._submit(event)
        self._tools.done()

    async def _answer(self, effect: effects.Work) -> Event:
        began = asyncio.get_running_loop().time()
        work, result = public_name(type(effect)).lower(), "ok"
        try:
            with store_errors("STATE_FILE"), self._progress_reported(effect):
                return await self._work(effect)
        except tuple(kind for kind, _ in FAILURES) as error:
            failure = next(found for kind, found in FAILURES if isinstance(error, kind))
            if isinstance(error, ReplacedError):
                self._tools.restart()
            result = failure.value
            whole = await self._whole_version() if failure is WorkFailure.EMPTY else None
            errno = error.__cause__.errno if isinstance(error.__cause__, OSError) else None
            return Failed(effect.id, failure, str(error), whole, errno)
        except asyncio.CancelledError:
            result = WorkFailure.CANCELLED.value
            raise
        finally:
            seconds = asyncio.get_running_loop().time() - began
            self._tools.metrics.worked(work, result, seconds)

    async def _whole_version(self) -> Version | None:
        """After the state was deleted, save and return the last complete version.

        Return None if the held version is complete itself, because it was not recorded in the
        middle of the deletion. Also return None if the store fails.
        """
        try:
            return await self._tools.worker.do(self._tools.store.after_deletion)
        except StoreError as error:
            self._tools.warn(str(error))
            return None

    def _work(self, effect: effects.Work) -> Awaitable[Event]:
        match effect:
            case effects.Scan():
                return self._scan(effect)
            case effects.OpenTerm():
                return self._open_term(effect)
            case effects.Snapshot():
                return self._snapshot(effect)
            case effects.Fetch():
                return self._fetch(effect)
            case effects.Install():
                return self._install(effect)
            case effects.Restore():
                return self._restore(effect)

    # --- Pieces of work ---

    async def _scan(self, effect: effects.Scan) -> Event:
        store = self._tools.store
        self._tools.trigger.begin()

        def scan() -> Scanned:
            in_use = store.is_in_use()
            found = store.look(exact=effect.exact, last=effect.last)
            in_use = in_use or store.is_in_use()  # The scheduler may have started meanwhile.
            missing = found.missing or ("the state has lost all its content" if found.empty else "")
            is_dated = effect.dated and found.dirty
            changed = time.time() - store.last_changed() if is_dated else 0
            return Scanned(
                effect.id,
                found.dirty,
                missing,
                in_use,
                found.other_directory,
                changed_ms=Millis(round(changed * 1000)),
                is_intact=is_dated and store.are_files_intact(),
                files_digest=found.files_digest,
            )

        scanned = await self._tools.worker.do(scan)
        self._warn(store.warnings)
        return scanned

    async def _open_term(self, effect: effects.OpenTerm) -> Event:
        lineage_of = self._next(effect)
        marked = await self._tools.worker.do(lambda: self._tools.store.mark(lineage_of))
        return TermOpened(effect.id, marked)

    async def _snapshot(self, effect: effects.Snapshot) -> Event:
        tools = self._tools
        await tools.command.run(effect.term)
        tools.trigger.begin()
        began = asyncio.get_running_loop().time()

        def snapshot() -> tuple[bool, Lineage | None]:
            in_use = tools.store.is_in_use()
            if effect.last:
                return in_use, tools.store.last_snapshot(self._next(effect), unsaved=effect.unsaved)
            return in_use, tools.store.snapshot(
                self._next(effect),
                exact=effect.full,
                accept_empty=effect.empty,
                gap=effect.gap,
                unsaved=effect.unsaved,
            )

        try:
            in_use, lineage = await tools.worker.do(snapshot)
        finally:
            # `cost` delays the next snapshot. A full snapshot is rare, so no pause follows it.
            if not effect.full:
                tools.trigger.cost(asyncio.get_running_loop().time() - began)
        self._warn(tools.store.warnings)
        self._show_not_copied(tools.store.not_copied)
        self._report_rot()
        return Snapped(effect.id, lineage, in_use, self._saved())

    async def _fetch(self, effect: effects.Fetch) -> Event:
        try:
            await self._tools.downloads.fetch(effect.source, effect.lineage)
        except asyncio.CancelledError:
            # A fetch that was already complete is answered as a success.
            if self._tools.store.received != effect.lineage:
                raise
        finally:
            self._report_rot()
        return Fetched(effect.id)

    @contextlib.contextmanager
    def _progress_reported(self, effect: effects.Work) -> Iterator[None]:
        downloads, store = self._tools.downloads, self._tools.store
        is_install, before = isinstance(effect, effects.Install), store.meter.files
        is_first = store.held is None and (is_install or isinstance(effect, effects.Fetch))

        async def report() -> None:
            percent = None
            await asyncio.sleep(0 if is_first and is_install else PROGRESS_SECONDS)
            while True:
                if is_first:
                    percent = downloads.percent_of_first_copy
                elif progress := downloads.progress:
                    percent = progress.percent
                self._submit(Progressed(percent, store.meter.files - before))
                await asyncio.sleep(PROGRESS_SECONDS)

        ticker = asyncio.create_task(report())
        try:
            yield
        finally:
            ticker.cancel()

    async def _install(self, effect: effects.Install) -> Event:
        store, is_first = self._tools.store, self._tools.store.held is None

        def install() -> None:
            store.install(
                effect.lineage, effect.save_live, effect.save_held, unsaved=effect.unsaved
            )

        await self._switch(install)
        if is_first:
            await self._finish_first_copy()
        self._show_not_copied(())
        return Installed(effect.id, self._saved())

    async def _finish_first_copy(self) -> None:
        """Build the second copy as a part of the first installation, unless a start waits.

        No further version can be received before that is done. So an earlier answer would let this
        standby look ready, while its lag goes on growing for as long as the first copy has taken.
        """
        tools = self._tools
        # CatchUpTask repeats the work, and reports its errors.
        with contextlib.suppress(StoreError, OSError):
            while not tools.leads() and await tools.worker.do(tools.store.catch_up):
                pass
            if not tools.leads():
                await tools.worker.do(tools.store.scan_ahead)

    async def _restore(self, effect: effects.Restore) -> Event:
        store, source = self._tools.store, effect.source

        def restore() -> Lineage:
            if source is None:
                return store.adopt(self._next(effect), unsaved=effect.unsaved)
            return store.restore(source, self._next(effect), unsaved=effect.unsaved)

        lineage = await self._switch(restore)
        return Restored(effect.id, lineage, self._saved())

    async def _switch[Result](self, work: Callable[[], Result]) -> Result:
        self._tools.trigger.begin()
        result = await self._tools.worker.do(work)
        if lost := self._tools.store.just_lost:
            self._tools.warn(lost)
        return result

    def _saved(self) -> tuple[Saved, ...]:
        copies = self._tools.store.just_saved
        for _ in copies:
            self._tools.metrics.kept_aside()
        return tuple([Saved(copy.name, copy.because, copy.alarms) for copy in copies])

    def _next(self, effect: effects.OpenTerm | effects.Snapshot | effects.Restore) -> LineageOf:
        number = self._tools.store.number
        return lambda digest: continued(effect.onto, effect.term, digest, number, effect.origin)

    def _report_rot(self) -> None:
        for path in self._tools.store.rotten():
            self._tools.metrics.refused("rot")
            self._tools.warn(
                f"the copy of {path} was damaged and is repaired; check the kernel's log and disks"
            )

    def _show_not_copied(self, texts: tuple[str, ...]) -> None:
        """Warn in `hadelect status` of the files that the last snapshot could not read.

        A failover would lose these files, whatever the lag says. Empty `texts` end the warnings.
        """
        if texts != self._not_copied:
            self._not_copied = texts
            self._submit(Warned.about(FaultName.FILES_UNREADABLE, texts))

    def _warn(self, warnings: tuple[str, ...]) -> None:
        """Log those of the store's warnings that are new."""
        for text in warnings:
            if text not in self._warnings:
                self._tools.warn(text)
        self._warnings = warnings
