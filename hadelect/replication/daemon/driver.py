"""The replication daemon's main loop, which feeds events to the policy and carries out effects."""

import asyncio
import contextlib
import os
import signal
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from tempfile import TemporaryFile
from typing import IO, Any, Protocol, TypeVar

from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.replication import effects, lag
from hadelect.core.replication.effects import Decided, carry_out
from hadelect.core.replication.events import (
    Accept,
    AskRestore,
    Event,
    Failed,
    Failure,
    Fetched,
    Fetching,
    Found,
    Installed,
    Restored,
    Saved,
    Scanned,
    Snapped,
    TermOpened,
    Tick,
    Warned,
)
from hadelect.core.replication.records import Provenance
from hadelect.core.replication.state import ReplicationRules
from hadelect.core.replication.versions import Lineage, Replica, Version, continued
from hadelect.core.vocabulary import Millis, Term, public_name
from hadelect.replication.daemon.comparison_task import ComparisonTask
from hadelect.replication.daemon.local_had import LocalHad
from hadelect.replication.files.disk import (
    EmptyStateError,
    GoneError,
    LockedError,
    NoRoomToSaveError,
    ParentReplacedError,
    StoreError,
    UnstableError,
    Worker,
    store_errors,
)
from hadelect.replication.files.manifest import Refused
from hadelect.replication.metrics import Metrics
from hadelect.replication.network.peers import Peers
from hadelect.replication.network.transfer import Downloads, PeerError
from hadelect.replication.store.json_files import NoteFile
from hadelect.replication.store.snapshot import LineageOf
from hadelect.replication.store.version_store import Store
from hadelect.replication.watching.file_watcher import SnapshotTrigger
from hadelect.system.clock import boottime_ms

# --- The loop: take an event, ask the policy, carry out its effects ---
#
# Nothing else touches the policy's state.
#
# Events are handled in the order in which they came. The effects of one event are carried out
# before the next event is handled.


class Core(Protocol):
    """The interface of the module core/replication/policy.py. Tests may use a simpler policy."""

    def boot(self, rules: ReplicationRules, found: Found, now: Millis, /) -> Decided: ...
    def step(
        self, rules: ReplicationRules, state: Any, event: Event, now: Millis, /
    ) -> Decided: ...
    def wake_at(self, rules: ReplicationRules, state: Any, /) -> Millis: ...
    def lag_at(self, rules: ReplicationRules, state: Any, now: Millis, /) -> Millis: ...


@frozen_struct
class World:
    """The parts of the daemon that carry out the effects."""

    files: "FileWork"
    peers: Peers
    local: LocalHad
    note_file: NoteFile
    emit: Callable[[effects.Emit], None]
    late: Callable[[float], None]
    comparison: ComparisonTask


class Driver:
    """The main loop. Create it inside a running event loop."""

    def __init__(
        self,
        rules: ReplicationRules,
        core: Core,
        crashed: Callable[[], None],
    ) -> None:
        """`crashed` must end the process. It is called if the policy or an effect raises."""
        self.rules = rules
        self._core = core
        self._crashed = crashed
        self._loop = asyncio.get_running_loop()
        self._inbox: deque[Event] = deque()
        self._busy = False
        self._state: Any = None
        self._world: World | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._commands: dict[int, asyncio.Future[effects.Answer]] = {}
        self._next_command = 1
        self._reported = Replica()

    @property
    def replica(self) -> Replica:
        """Return the last report to HAD, with the present lag. Any thread may call this."""
        if self._state is None:
            return self._reported
        return replace(
            self._reported, lag_ms=self._core.lag_at(self.rules, self._state, boottime_ms())
        )

    @property
    def age_ms(self) -> Millis:
        """Return how long ago the local copy was last known to have all writes of the pool."""
        return lag.age_ms(replace(self._state, now=boottime_ms()))

    # --- Events ---

    def boot(self, world: World, found: Found) -> None:
        """Build the policy's first state, and then handle the events that were submitted so far."""
        self._world = world
        with self._guard():
            self._busy = True
            decided = self._core.boot(self.rules, found, boottime_ms())
            self._state = decided.state
            carry_out(decided.effects, self)
            self._busy = False
        self._drain()

    def submit(self, event: Event) -> None:
        """Handle the event now, or queue it before `boot` and while another event is handled."""
        self._inbox.append(event)
        if not self._busy and self._world is not None:
            self._drain()

    async def ask(self, command: Callable[[int], Accept | AskRestore]) -> effects.Answer:
        """Submit the event that `command` builds from a new id, and wait for the answer."""
        number = self._next_command
        self._next_command += 1
        answer: asyncio.Future[effects.Answer] = self._loop.create_future()
        self._commands[number] = answer
        self.submit(command(number))
        try:
            return await answer
        finally:
            self._commands.pop(number, None)

    def _drain(self) -> None:
        with self._guard():
            self._busy = True
            while self._inbox:
                event = self._inbox.popleft()
                decided = self._core.step(self.rules, self._state, event, boottime_ms())
                self._state = decided.state
                carry_out(decided.effects, self)
            self._busy = False
            self._arm()

    @contextlib.contextmanager
    def _guard(self) -> Iterator[None]:
        sound = False
        try:
            yield
            sound = True
        finally:
            if not sound:
                self._crashed()

    # --- The timer ---

    def _arm(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        wait = self._core.wake_at(self.rules, self._state) - boottime_ms()
        due = self._loop.time() + max(0, wait) / 1000
        self._timer = self._loop.call_at(due, self._wake, due)

    def _wake(self, due: float) -> None:
        self._timer = None
        self._booted_world.late(self._loop.time() - due)
        self.submit(Tick())

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    # --- Effects ---

    @property
    def _booted_world(self) -> World:
        assert self._world is not None
        return self._world

    def begin(self, effect: effects.Work) -> None:
        self._booted_world.files.begin(effect)

    def cancel(self, effect: effects.Cancel) -> None:
        self._booted_world.files.cancel(effect)

    def compare(self, effect: effects.CompareInBackground) -> None:
        self._booted_world.comparison.ask(is_written=effect.is_written)

    def announce(self, effect: effects.Announce) -> None:
        self._booted_world.peers.announce(effect.to, effect.advert)

    def report(self, effect: effects.Report) -> None:
        self._reported = effect.replica
        self._booted_world.local.report(effect.replica)

    def action_done(self, effect: effects.ActionDone) -> None:
        self._booted_world.local.action_done(effect)

    def waive(self, _: effects.Waive) -> None:
        self._booted_world.files.waive()

    def answer(self, effect: effects.Answer) -> None:
        waiting = self._commands.get(effect.id)
        if waiting is not None and not waiting.done():
            waiting.set_result(effect)

    def persist(self, effect: effects.Persist) -> None:
        self._booted_world.files.persist(effect.provenance)

    def note(self, effect: effects.Note) -> None:
        self._booted_world.note_file.keep(effect)

    def emit(self, effect: effects.Emit) -> None:
        self._booted_world.emit(effect)


# --- REPLICATION_SNAPSHOT_COMMAND: the scheduler writes out its state before a snapshot ---
#
# The command runs only while the scheduler may run, and for at most COMMAND_TIMEOUT. Then its
# process group is killed. While the scheduler may run, any exit code but 0 postpones the snapshot.

COMMAND_TIMEOUT = 60.0  # In seconds.
POLL_SECONDS = 0.1  # How often we check whether the scheduler may still run.
KILL_LIMIT = 5.0  # We wait this many seconds for a killed command.
MAX_OUTPUT = 300  # At most this many characters of the command's output are reported.


class CommandFailed(Exception):
    """The command cannot be run, takes too long, or exits with another code than 0."""


class SnapshotCommand:
    def __init__(self, argv: Callable[[], Sequence[str]], wanted: Callable[[], bool]) -> None:
        """`wanted` returns whether the scheduler may be running."""
        self._argv = argv
        self._wanted = wanted

    async def run(self, term: Term) -> None:
        """Run the command if it is set and wanted. Raise CommandFailed if it fails."""
        argv = self._argv()
        if not argv or not self._wanted():
            return
        # A pipe would not do, because a leftover process could keep it open.
        with TemporaryFile() as output:
            await self._run(argv, term, output)

    async def _run(self, argv: Sequence[str], term: Term, output: IO[bytes]) -> None:
        name = f"REPLICATION_SNAPSHOT_COMMAND ({argv[0]})"
        environ = {**os.environ, "HADELECT_TERM": str(term)}
        environ.pop("NOTIFY_SOCKET", None)
        try:
            process = await asyncio.create_subprocess_exec(
                *argv,
                stdin=asyncio.subprocess.DEVNULL,
                stdout=output,
                stderr=asyncio.subprocess.STDOUT,
                env=environ,
                start_new_session=True,
            )
        except OSError as error:
            raise CommandFailed(f"{name} cannot be run: {error.strerror}") from None
        try:
            async with asyncio.timeout(COMMAND_TIMEOUT):
                await self._wait_for(process)
        except TimeoutError:
            raise CommandFailed(f"{name} did not end within {COMMAND_TIMEOUT:g} s") from None
        finally:
            # We may lack the permission to kill a process, for example one that sudo has started.
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.killpg(process.pid, signal.SIGKILL)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(KILL_LIMIT):
                    await process.wait()
        if process.returncode and self._wanted():
            output.seek(max(0, output.seek(0, os.SEEK_END) - 4 * MAX_OUTPUT))
            tail = output.read().decode(errors="replace").strip().replace("\n", " | ")[-MAX_OUTPUT:]
            raise CommandFailed(f"{name} ended with {process.returncode}: {tail or 'no output'}")

    async def _wait_for(self, process: asyncio.subprocess.Process) -> None:
        """Wait until the command or the scheduler ends. A planned stop must not wait any longer."""
        while self._wanted():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(POLL_SECONDS):
                    await process.wait()
                    return


# --- Between two pieces of work: the shadow catches up with the live files ---
#
# The shadow is updated in short pieces, so that other work waits for at most one piece.

SURVEY_SECONDS = 300.0  # The time between two scans of the whole shadow.
IDLE_SECONDS = 0.5  # After this long without work, a long scan is unlikely to delay other work.


class CatchUpTask:
    def __init__(self, store: Store, worker: Worker, warn: Callable[[str], None]) -> None:
        self._store = store
        self._worker = worker
        self._warn = warn
        self._wanted = asyncio.Event()

    def wake(self) -> None:
        """Call this after any work on the files."""
        self._wanted.set()

    async def run(self, *, scans_all: bool) -> None:
        """Keep the shadow up to date with the live files, until this task is cancelled.

        With `scans_all`, also search all of the shadow for changes every SURVEY_SECONDS. That is
        not needed if the periodic comparison of all files runs in the background, because it covers
        the shadow.
        """
        survey_at = time.monotonic() + SURVEY_SECONDS
        while True:
            self._wanted.clear()
            await self._try(self._store.catch_up)
            is_due = time.monotonic() >= survey_at
            if is_due or not await self._is_woken(IDLE_SECONDS):
                await self._try(partial(self._store.scan_ahead, again=is_due and scans_all))
                survey_at = time.monotonic() + SURVEY_SECONDS if is_due else survey_at
                await self._is_woken(survey_at - time.monotonic())

    async def _is_woken(self, seconds: float) -> bool:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._wanted.wait()
        return self._wanted.is_set()

    async def _try(self, piece: Callable[[], bool | None]) -> None:
        """Repeat `piece` in the store's thread while it returns True. Log a failure."""
        try:
            with store_errors("the second copy of STATE_FILE"):
                while await self._worker.do(piece):
                    pass
        except StoreError as error:
            self._warn(f"the last version is in the live files only: {error}")


# --- The work that the policy asks for: one piece at a time, each answered exactly once ---
#
# 1. Every error is answered as a Failure, with its cause as text.
# 2. Only a transfer can be cancelled. Other work is finished once it has begun, so an answer
#    always matches the disk.

Result = TypeVar("Result")
PROGRESS_SECONDS = 1.0

FAILURES: tuple[tuple[type[Exception], Failure], ...] = (
    (UnstableError, Failure.UNSTABLE),
    (EmptyStateError, Failure.EMPTY),
    (LockedError, Failure.LOCKED),
    (GoneError, Failure.GONE),
    (NoRoomToSaveError, Failure.NO_ROOM_TO_SAVE),
    (PeerError, Failure.PEER),
    (Refused, Failure.PEER),
    (CommandFailed, Failure.UNSTABLE),
    (StoreError, Failure.DISK),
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
    restart: Callable[[], None]  # Only a new process recovers from ParentReplacedError.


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

    # --- Called by the driver ---

    def begin(self, effect: effects.Work) -> None:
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
        try:
            event = await self._answer(effect)
        except asyncio.CancelledError:
            event = Failed(effect.id, Failure.CANCELLED, "cancelled")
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
            with store_errors("STATE_FILE"):
                return await self._work(effect)
        except tuple(kind for kind, _ in FAILURES) as error:
            failure = next(found for kind, found in FAILURES if isinstance(error, kind))
            if isinstance(error, ParentReplacedError):
                self._tools.restart()
            result = failure.value
            whole = await self._whole_version() if failure is Failure.EMPTY else None
            errno = error.__cause__.errno if isinstance(error.__cause__, OSError) else None
            return Failed(effect.id, failure, str(error), whole, errno)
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
            in_use, found = store.is_in_use(), store.look(exact=effect.exact)
            in_use = in_use or store.is_in_use()  # The scheduler may have started meanwhile.
            missing = found.missing or ("all that the state held is gone" if found.empty else "")
            changed = time.time() - store.last_changed() if effect.dated and found.dirty else 0
            changed_ms = Millis(round(changed * 1000))
            return Scanned(
                effect.id, found.dirty, missing, in_use, found.other_directory, changed_ms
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
            if effect.last and not in_use:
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
            if not effect.full:  # Full snapshots are rare and need no pause.
                tools.trigger.cost(asyncio.get_running_loop().time() - began)
        self._warn(tools.store.warnings)
        self._show_not_copied(tools.store.not_copied)
        self._report_rot()
        return Snapped(effect.id, lineage, in_use, self._saved())

    async def _fetch(self, effect: effects.Fetch) -> Event:
        ticker = asyncio.create_task(self._report_progress())
        try:
            await self._tools.downloads.fetch(effect.source, effect.lineage)
        except asyncio.CancelledError:
            if self._tools.store.received != effect.lineage:
                raise  # A fetch that was already complete is answered as a success.
        finally:
            ticker.cancel()
            self._report_rot()
        return Fetched(effect.id)

    async def _report_progress(self) -> None:
        while True:
            await asyncio.sleep(PROGRESS_SECONDS)
            if progress := self._tools.downloads.progress:
                self._submit(Fetching(progress.percent))

    async def _install(self, effect: effects.Install) -> Event:
        store = self._tools.store

        def install() -> None:
            store.install(
                effect.lineage, effect.save_live, effect.save_held, unsaved=effect.unsaved
            )

        await self._switch(install)
        self._show_not_copied(())
        return Installed(effect.id, self._saved())

    async def _restore(self, effect: effects.Restore) -> Event:
        store, source = self._tools.store, effect.source

        def restore() -> Lineage:
            if source is None:
                return store.adopt(self._next(effect), unsaved=effect.unsaved)
            return store.restore(source, self._next(effect), unsaved=effect.unsaved)

        lineage = await self._switch(restore)
        return Restored(effect.id, lineage, self._saved())

    async def _switch(self, work: Callable[[], Result]) -> Result:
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
            self._submit(Warned(FaultName.FILES_UNREADABLE, texts))

    def _warn(self, warnings: tuple[str, ...]) -> None:
        """Log those of the store's warnings that are new."""
        for text in warnings:
            if text not in self._warnings:
                self._tools.warn(text)
        self._warnings = warnings
