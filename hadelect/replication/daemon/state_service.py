"""The gRPC service State, which serves the `hadelect state` commands, on the Unix socket only."""

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import grpc

from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.events import Accept, Advert, AskRestore, Warned
from hadelect.core.replication.room import Series
from hadelect.core.replication.versions import BreakCause, LeftBehind, Replica, Version
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT
from hadelect.core.vocabulary import Name
from hadelect.net.wire import REPLICA, put_version
from hadelect.pb import replication_pb2 as pb
from hadelect.pb.replication_pb2_grpc import StateServicer
from hadelect.replication.daemon.answered_alarms import AnsweredAlarms
from hadelect.replication.daemon.backups import Backups
from hadelect.replication.daemon.copy_finder import CopyFinder
from hadelect.replication.daemon.cut_over import CutOver
from hadelect.replication.daemon.driver import Driver
from hadelect.replication.daemon.file_work import FileWork
from hadelect.replication.daemon.forget_in_pool import forget_in_pool
from hadelect.replication.daemon.local_had import LocalHad
from hadelect.replication.files.disk import StoreError, Worker, store_errors
from hadelect.replication.files.manifest import EntryChange
from hadelect.replication.network.transfer import Downloads, next_batch
from hadelect.replication.network.wire import weight
from hadelect.replication.store.saved_copies import SavedCopy
from hadelect.replication.store.version_store import KeptVersion, Store
from hadelect.state_dir import unfinished_restore
from hadelect.state_dir.unfinished_restore import restore_command
from hadelect.system.clock import stamp_of
from hadelect.system.text import printable
from hadelect.system.threads import in_a_daemon_thread

# --- A cached view for operators, refreshed on every change ---
#
# A query never waits for the store's thread, which may be busy with a long piece of work.


@frozen_struct
class PeerView:
    name: Name
    trouble: str  # Why the peer is not connected, or "" if it is connected.
    advert: Advert | None


@frozen_struct
class StateSources:
    pool: str
    me: Name
    roots: Sequence[Path]
    store: Store
    worker: Worker
    local: LocalHad
    downloads: Downloads
    replica: Callable[[], Replica]
    peers: Callable[[], Sequence[PeerView]]
    alarm: Callable[[Warned], None]  # Gets each warning that `StateView.raise_alarms` has changed.
    finder: CopyFinder
    answered: AnsweredAlarms
    backups: Backups
    files: FileWork
    is_second_copy_in_use: Callable[[], bool]  # By the scheduler, through a bind mount.
    work_done: Callable[[], None]
    state_dir: Path
    reload: Callable[[str], Awaitable[pb.ReloadDaemonReply]]


class StateView:
    """Caches the versions and saved copies, and builds the reply to `hadelect state list`.

    Create it inside a running event loop.
    """

    def __init__(self, sources: StateSources) -> None:
        self._sources = sources
        self._versions: Sequence[KeptVersion] = ()
        self.asides: Sequence[SavedCopy] = ()
        self.warnings: tuple[str, ...] = ()
        self._alarms: dict[str, Warned] = {}
        self._reading: asyncio.Task[None] | None = None
        self._again = False
        self._closed = False
        self._changed = asyncio.Event()

    def refresh(self) -> None:
        """Begin to read the versions and saved copies from the store again, in the background."""
        if self._closed:
            return
        self._again = True
        if self._reading is None or self._reading.done():
            self._reading = asyncio.get_running_loop().create_task(self._read_store())

    def close(self) -> None:
        self._closed = True
        if self._reading is not None:
            self._reading.cancel()

    async def refreshed(self) -> None:
        """Read the versions and saved copies from the store again, and wait until that is done."""
        self.refresh()
        assert self._reading is not None
        await asyncio.shield(self._reading)

    async def _read_store(self) -> None:
        store = self._sources.store
        while self._again:
            self._again = False
            try:
                with store_errors("the stored versions and saved copies"):
                    found = await self._sources.worker.do(
                        lambda: (store.versions(), store.saved_copies())
                    )
            except StoreError as error:
                self.warnings = (str(error),)
                continue
            versions, self.asides = found
            # After a repair, the store has the same version twice. It is listed only once.
            self._versions = list({kept.lineage.version: kept for kept in versions}.values())
            self.warnings = store.warnings
            self.raise_alarms()
        self.touch()

    def raise_alarms(self) -> None:
        """Update the alarms and notes about saved copies, and the warning of an unexpected disk.

        Call this every second, because their advice depends on who leads and on which head nodes
        are reachable.
        """
        sources = self._sources
        alarms = [
            ReportedFault(FaultName.SAVED_COPY_ALARM, self._warning_of(copy), copy.name)
            for copy in self.asides
            if copy.alarms
        ]
        left_behind = [
            LeftBehind(copy.name, str(copy.path), max(0, int(copy.taken_at)))
            for copy in self.asides
            if copy.is_reported and not copy.alarms
        ]
        is_away = sources.store.provenance_file.is_away_from_home
        elsewhere = (directory_warning(sources.roots),) if is_away else ()
        # A later mount would hide the scheduler's files. A leader must be free to hand over.
        hinders = is_away and not sources.local.update.leads
        warned = (
            Warned.about(FaultName.OTHER_DISK, elsewhere, hinders),
            Warned(FaultName.SAVED_COPY_ALARM, tuple(alarms), left_behind=tuple(left_behind)),
        )
        for one in warned:
            if one != self._alarms.get(one.topic, Warned(one.topic, ())):
                self._alarms[one.topic] = one
                sources.alarm(one)

    def _warning_of(self, copy: SavedCopy) -> str:
        """Return the warning about a saved copy that has an alarm, with advice.

        A saved copy of a version is the same on all head nodes. Other saved copies are not, so for
        them the advised restore command says which head node has the copy.
        """
        me, alone = self._sources.me, not self._sources.peers()
        restore = restore_command(copy.name, "" if copy.digest or alone else me)
        everywhere = " --pool" if copy.digest and not alone else ""
        forget = f"`{HADELECT} state forget {copy.name}{everywhere}` on {me} deletes it"
        forget += " on all head nodes" if everywhere else ""
        what = f"saved copy {copy.name} may hold what the state has lost ({copy.because})"
        if newer_state := self.newer_state_out_of_reach():
            return f"{what}. Restore nothing until a scheduler runs again, because {newer_state}"
        if self._was_restored_after(copy):
            return (
                f"saved copy {copy.name} is from before the last restore. If the state is right"
                f" now, {forget}. Only if it is not, look at {copy.path}; `{restore}` restores it"
            )
        return (
            f"{what}. Look at its files in {copy.path} first. Either command ends this alarm:"
            f" `{restore}` makes it the state again; {forget}"
        )

    def _was_restored_after(self, copy: SavedCopy) -> bool:
        last = self._versions[0].lineage.last_break if self._versions else None
        if last is None or last.cause is not BreakCause.RESTORED:
            return False
        since = [kept.taken_at for kept in self._versions if kept.lineage.last_break == last]
        return copy.taken_at <= min(since)

    def newer_state_out_of_reach(self) -> str:
        """Return a sentence about unreachable head nodes that may have a newer state, or "".

        A restore on this head node would override that newer state.
        """
        sources = self._sources
        replica, update = sources.replica(), sources.local.update
        follows = update.leader is not None and not update.leads
        if follows or not replica.lag_ms or not replica.unreachable:
            return ""
        away = " or ".join(name for name, _ in replica.unreachable)
        here = replica.version or "the one here"
        return f"{away} is unreachable, and may have a newer state than {here}"

    def touch(self) -> None:
        """Wake all callers that wait in `change`."""
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    async def change(self, seconds: float) -> None:
        """Wait until what `hadelect state list` would show changes, but at most for `seconds`."""
        try:
            async with asyncio.timeout(seconds):
                await self._changed.wait()
        except TimeoutError:
            return

    # --- The reply ---

    def reply(self) -> pb.StateReply:
        sources = self._sources
        update = sources.local.update
        reply = pb.StateReply(
            pool=sources.pool,
            member=sources.me,
            leader=update.leader or "",
            term=update.term,
            leads=update.leads,
            roots=[str(root) for root in sources.roots],
            replica=REPLICA.put(sources.replica()),
            versions=[put_kept(version) for version in self._versions],
            asides=[put_aside(one) for one in self.asides],
            peers=[put_peer(view) for view in sources.peers()],
            warnings=self._warnings(),
            work_done=sources.store.meter.done,
        )
        running = sources.downloads.progress
        if running is not None:
            seconds = asyncio.get_running_loop().time() - running.began
            version = put_version(running.version)
            shown = pb.Progress(
                version=version, bytes=running.got, of_bytes=running.of, seconds=seconds
            )
            setattr(shown, "from", running.source)
            reply.progress.CopyFrom(shown)
        return reply

    def _warnings(self) -> list[str]:
        absent = f"the HAD of this member is not connected: is {HAD_UNIT} running?"
        return [*self.warnings, *([] if self._sources.local.connected else [absent])]


def directory_warning(roots: Sequence[Path]) -> str:
    above = ", ".join(dict.fromkeys(str(root.parent) for root in roots))
    return (
        f"{above} is not the same directory as before: stop both daemons of this member, and only"
        " then mount the disk of the state; or confirm the new directory there with"
        f" `{HADELECT} state accept --accept-directory --reason WHY`"
    )


def put_kept(version: KeptVersion) -> pb.KeptVersion:
    return pb.KeptVersion(
        version=put_version(version.lineage.version),
        taken_at=stamp_of(version.taken_at),
        entries=version.entries,
        bytes=version.size,
        installed=version.live,
    )


def put_aside(one: SavedCopy) -> pb.KeptAside:
    return pb.KeptAside(
        name=one.name,
        path=str(one.path),
        because=one.because,
        taken_at=stamp_of(one.taken_at),
        concern=one.concern.value,
    )


def put_peer(view: PeerView) -> pb.PeerState:
    advert = view.advert
    replica = Replica()
    if advert is not None:
        version = advert.lineage.version if advert.lineage else None
        replica = Replica(version, advert.known, lag_ms=advert.lag_ms)
    return pb.PeerState(
        member=view.name,
        reachable=not view.trouble,
        replica=REPLICA.put(replica),
        trouble=view.trouble,
    )


# --- Queries and commands ---
#
# Anyone who may write to the socket may give commands. Each is logged with author and reason.

FOLLOW_SECONDS = 1.0  # Follow waits at most this long for a change before it replies again.
REST_SECONDS = 0.2  # The shortest time between two replies of Follow.
# A restore waits this long for HAD's news that the scheduler has ended, and checks this often.
TOLD_SECONDS, TOLD_POLL_SECONDS = 5.0, 0.01
LAST_VERSION_SECONDS = 300.0
PAGE_BYTES = 256 * 1024
VERSION_NAME = re.compile(r"(\d{1,16})\.(\d{1,16})")


class StateService(StateServicer):
    def __init__(
        self, driver: Driver, view: StateView, sources: StateSources, log: Callable[[str], None]
    ) -> None:
        self._driver = driver
        self._view = view
        self._store = sources.store
        self._worker = sources.worker
        self._roots = sources.roots
        self._local = sources.local
        self._state_dir = sources.state_dir
        self._log = log
        self._reload = sources.reload
        self.finder = sources.finder
        self._answered = sources.answered
        self._backups = sources.backups
        self._files, self._work_done = sources.files, sources.work_done
        self._is_second_copy_in_use = sources.is_second_copy_in_use
        self._preparation = asyncio.Lock()  # Locked while a call of PrepareRestore lasts.
        self._is_release_due = False
        self.finder.exchange.forgotten = self._on_forgotten
        self.cut_over = CutOver(
            self._store, self._worker, self._files, self._state_dir, partial(self._restore, None)
        )

    # --- Queries ---

    async def List(self, request: pb.StateRequest, context: Any) -> pb.StateReply:  # noqa: N802
        await _require_socket(context)
        return self._view.reply()

    async def Follow(  # noqa: N802
        self, request: pb.StateRequest, context: Any
    ) -> AsyncIterator[pb.StateReply]:
        await _require_socket(context)
        while True:
            yield self._view.reply()
            await asyncio.sleep(REST_SECONDS)
            await self._view.change(FOLLOW_SECONDS)

    async def Show(  # noqa: N802
        self, request: pb.ShowRequest, context: Any
    ) -> AsyncIterator[pb.ShowReply]:
        await _require_socket(context)
        try:
            version = await self._version(request.version)
            entries = await self._worker.do(lambda: self._store.entries(version))
            while batch := await self._worker.do(lambda: next_batch(entries, PAGE_BYTES, weight)):
                yield pb.ShowReply(entries=[self._entry(change) for change in batch])
        except StoreError as error:
            await context.abort(grpc.StatusCode.NOT_FOUND, str(error))

    def _entry(self, change: EntryChange) -> pb.ShownEntry:
        return pb.ShownEntry(
            root=str(self._roots[change.root]),
            path=change.path,
            kind=change.kind.name.lower(),
            mode=change.mode,
            uid=change.uid,
            gid=change.gid,
            size=change.size,
            target=change.target,
        )

    async def Backup(self, request: pb.BackupRequest, context: Any) -> None:  # noqa: N802
        await _require_socket(context)
        await self._backups.send(request, context)

    # --- Commands ---

    async def LoadBackup(self, request_iterator: Any, context: Any) -> None:  # noqa: N802
        await _require_socket(context)
        result = await self._backups.load(context)
        self._view.refresh()
        await context.write(pb.LoadBackupReply(result=result))

    async def FetchCopy(  # noqa: N802
        self, request: pb.FetchCopyRequest, context: Any
    ) -> pb.FetchCopyReply:
        await _require_socket(context)
        reply = await self.finder.fetch(request)
        self._view.refresh()
        return reply

    async def PrepareRestore(self, request_iterator: Any, context: Any) -> None:  # noqa: N802
        await _require_socket(context)
        request = await context.read()
        if not isinstance(request, pb.RestoreRequest):
            return
        async with self._preparation:
            try:
                await context.write(await self._prepare(request.version))
                await context.read()
            finally:
                await asyncio.shield(self._end_preparation())

    async def _prepare(self, name: str) -> pb.OrderReply:
        def prepare() -> None:
            if self._is_second_copy_in_use():
                raise StoreError("the scheduler uses the second copy of STATE_FILE")
            self._store.prepare_restore(self._store.source_named(name))

        await self._files.suspend()
        try:
            await self._worker.do(prepare)
        except StoreError as error:
            self._log(f"the restore is not prepared, so the scheduler stops for longer: {error}")
            await self._end_preparation()
            return pb.OrderReply(ok=False, text=str(error))
        return pb.OrderReply(ok=True)

    async def _end_preparation(self) -> None:
        self._files.resume()
        try:
            await self._worker.do(self._store.end_restore)
        except StoreError as error:
            self._log(f"the clean-up after a restore has failed: {error}")
        if self._is_release_due:
            self._is_release_due = False
            await self.finder.release()
        await self._view.refreshed()
        self._work_done()

    async def Restore(self, request: pb.RestoreRequest, context: Any) -> pb.OrderReply:  # noqa: N802
        await _require_socket(context)
        if refusal := self._refusal(request.reason):
            return pb.OrderReply(ok=False, text=refusal)
        if request.after_stop:
            await self._hear_of_stop()
            await self._await_last_version()
        try:
            source = await self._worker.do(lambda: self._store.source_named(request.version))
            digest, position = await self._answered.before_restore(source)
        except StoreError as error:
            await self.finder.release()
            return pb.OrderReply(ok=False, text=str(error))
        name = self.finder.name_in_pool(source)
        reply = await self._restore(source, reason(request.reason, request.operator))
        if reply.ok:
            await self._answered.after_restore(name, digest, position)
            await self._view.refreshed()
            if any(copy.alarms for copy in self._view.asides):
                reply.text += f"; another saved copy keeps its alarm (`{HADELECT} status`)"
        return reply

    async def _hear_of_stop(self) -> None:
        """Wait up to TOLD_SECONDS until HAD has reported that the scheduler has ended.

        That report comes over another connection than HAD's request to restore, so it may arrive
        later than the request.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(TOLD_SECONDS):
                while self._local.controllee_may_run and not self._local.update.stopped:  # noqa: ASYNC110 - LocalHad has no event for it.
                    await asyncio.sleep(TOLD_POLL_SECONDS)

    async def _await_last_version(self) -> None:
        """If room is short, wait until the scheduler's last writes are a version.

        Otherwise the restore would need room to save both the held version and the live files.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LAST_VERSION_SECONDS):
                while self._store.restore_check.is_tight and self._driver.outlook.awaits_version:
                    await self._view.change(REST_SECONDS)

    async def Adopt(self, request: pb.AdoptRequest, context: Any) -> pb.OrderReply:  # noqa: N802
        await _require_socket(context)
        if request.at_start:
            return await (self.cut_over.early_result() if request.early else self.cut_over.finish())
        if refusal := self._refusal(request.reason):
            return pb.OrderReply(ok=False, text=refusal)
        return await self._restore(None, reason(request.reason, request.operator))

    def _refusal(self, given_reason: str) -> str:
        """Return why an operator may not restore or adopt a state now, or ""."""
        if self.cut_over.is_unfinished:
            return f"a cut-over has begun here: let `{HADELECT} activate` finish, or repeat it"
        return "" if given_reason.strip() else "give a reason with --reason"

    async def _restore(self, source: Version | str | None, because: str) -> pb.OrderReply:
        newer_state = self._view.newer_state_out_of_reach()
        # No await may come between this and the order to the policy.
        if self.cut_over.is_unfinished:
            self._files.allow_only_adoption()
        else:
            self._files.resume()
        answer = await self._driver.ask(lambda number: AskRestore(number, source, because))
        if answer.ok:
            # If this fails, `status` goes on reporting an unfinished restore.
            with contextlib.suppress(OSError):
                await self._worker.do(lambda: unfinished_restore.remove(self._state_dir))
        if answer.ok and self._preparation.locked():
            self._is_release_due = True  # Deleting a fetched copy would delay the start.
        elif answer.ok or source is not None:
            await self.finder.release()
        await self._view.refreshed()
        text = answer.text
        if answer.ok and newer_state and self._driver.replica.unreachable:
            loss = (
                f"{newer_state}. The pool goes on without that state, as with --accept-loss, and"
                " that state becomes a saved copy when its head node returns"
            )
            self._log(loss)
            text += f"; warning: {loss}"
        return pb.OrderReply(ok=answer.ok, text=text)

    async def Accept(self, request: pb.AcceptRequest, context: Any) -> pb.OrderReply:  # noqa: N802
        await _require_socket(context)
        what = request.what
        loss, empty = what == pb.ACCEPTANCE_LOSS, what == pb.ACCEPTANCE_EMPTY_STATE
        unsaved, directory = what == pb.ACCEPTANCE_UNSAVED, what == pb.ACCEPTANCE_DIRECTORY
        if not request.reason.strip() or not (loss or empty or unsaved or directory):
            return pb.OrderReply(
                ok=False, text="give one of the --accept options, and a reason with --reason"
            )
        because = reason(request.reason, request.operator)
        if directory:
            return await self._accept_directory(because)
        answer = await self._driver.ask(
            lambda number: Accept(number, because, loss, empty, unsaved)
        )
        return pb.OrderReply(ok=answer.ok, text=answer.text)

    async def _accept_directory(self, because: str) -> pb.OrderReply:
        try:
            with store_errors("hadelect's record of where the state comes from"):
                await self._worker.do(self._store.provenance_file.accept_directory)
        except StoreError as error:
            return pb.OrderReply(ok=False, text=str(error))
        text = f"the present directory of the state is accepted: {because}"
        self._log(text)
        await self._view.refreshed()
        return pb.OrderReply(ok=True, text=text)

    async def Reload(  # noqa: N802
        self, request: pb.ReloadDaemonRequest, context: Any
    ) -> pb.ReloadDaemonReply:
        await _require_socket(context)
        return await self._reload(request.operator)

    async def Save(self, request: pb.SaveRequest, context: Any) -> pb.OrderReply:  # noqa: N802
        await _require_socket(context)
        because = reason(request.reason or "saved before a drill", request.operator)
        series = None if request.reason else Series.DRILL
        try:
            copy = await self._worker.do(lambda: self._store.save_held(because, series))
        except StoreError as error:
            return pb.OrderReply(ok=False, text=str(error))
        await self._view.refreshed()
        text = f"the state is saved as {copy.name}" if copy else "there is no state to save yet"
        return pb.OrderReply(ok=True, text=text)

    async def Forget(self, request: pb.ForgetRequest, context: Any) -> pb.OrderReply:  # noqa: N802
        await _require_socket(context)
        try:
            delete = await self._worker.do(lambda: self._store.discard(request.aside))
            await in_a_daemon_thread("forget", delete)
        except StoreError as error:
            return pb.OrderReply(ok=False, text=str(error))
        self._on_forgotten(request.aside, reason(request.reason, request.operator))
        await self._view.refreshed()
        return pb.OrderReply(ok=True, text=f"{request.aside} is deleted")

    async def ForgetInPool(  # noqa: N802
        self, request: pb.ForgetInPoolRequest, context: Any
    ) -> pb.OrderReply:
        await _require_socket(context)
        rules, because = self._driver.rules, reason(request.reason, request.operator)
        exchange = self.finder.exchange
        reply = await forget_in_pool(exchange, rules.me, rules.peers, request.aside, because)
        await self._view.refreshed()
        return reply

    def _on_forgotten(self, name: str, because: str) -> None:
        self._log(f"the saved copy {printable(name)} is deleted: {because}")
        self._view.refresh()

    async def _version(self, text: str) -> Version:
        """Return the stored version that `text` names as TERM.SEQUENCE, or raise StoreError."""
        place = VERSION_NAME.fullmatch(text)
        versions = await self._worker.do(self._store.versions)
        for kept in versions:
            version = kept.lineage.version
            if place and version.place == (int(place[1]), int(place[2])):
                return version
        names = ", ".join(str(kept.lineage.version) for kept in versions) or "none"
        raise StoreError(f"{printable(text[:100])} is not stored here; stored versions: {names}")


def reason(text: str, operator: str) -> str:
    """Return a command's reason and the operator's name, shortened and safe to print."""
    why = printable(text[:1000].strip()) or "no reason given"
    return f"{why} ({printable(operator[:100]) or 'somebody'})"


async def _require_socket(context: Any) -> None:
    if not str(context.peer()).startswith("unix:"):
        why = "commands are accepted on the Unix socket only (HAD_STATE_DIR/replication.sock)"
        await context.abort(grpc.StatusCode.PERMISSION_DENIED, why)
