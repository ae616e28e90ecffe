"""Carries out `hadelect state restore` on the leader, wherever the command was typed.

1. The replication daemon fetches and verifies the copy, and checks that it can restore the copy. A
   failure up to here changes nothing.
2. The restore is noted on disk (unfinished_restore.py), so no scheduler starts on this member.
3. The pool is paused, so no scheduler starts on another member.
4. The replication daemon prepares the new files and the saved copies, while the scheduler runs.
5. The scheduler is stopped, and the replication daemon replaces its files.
6. The pause ends, which starts the scheduler. If an operator had paused the pool, that pause stays.

After a failure, the note and the pause stay, and the same command goes through all steps again. The
steps go on even if the operator's command is interrupted. The replication daemon's work has no time
limit. If that daemon hangs, its restart ends the step.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import grpc
import grpc.aio

from hadelect.config.daemon_advice import how_to
from hadelect.config.model import Config
from hadelect.core.events import Restart
from hadelect.core.frozen import frozen_struct
from hadelect.core.queries.leases import leader_lives
from hadelect.core.queries.own_scheduler import is_idle
from hadelect.core.queries.peers import reached
from hadelect.core.scheduler.actions import is_pending
from hadelect.core.scheduler.restart_orders import may_stop
from hadelect.core.state import State
from hadelect.core.texts.pool_name import HADELECT, REPLICATION_UNIT
from hadelect.core.vocabulary import ActionKind, ControlleeState, Name
from hadelect.had.control.restored_ids import RestoredIds
from hadelect.had.driver import Driver
from hadelect.net.transport import reason
from hadelect.pb.control_pb2 import CommandReply, HoldRequest, RestoreStateRequest
from hadelect.pb.replication_pb2 import FetchCopyReply, FetchCopyRequest, RestoreRequest
from hadelect.pb.replication_pb2_grpc import StateStub
from hadelect.schedulers.table import service_of
from hadelect.state_dir import unfinished_restore
from hadelect.state_dir.ledger import Ledger
from hadelect.state_dir.replication_progress import DaemonProgress
from hadelect.state_dir.unfinished_restore import LONGEST_NAME, UnfinishedRestore
from hadelect.system.threads import in_a_daemon_thread

RELEASE_SECONDS = 10.0
CALL_HAS_ENDED = grpc.aio.AioRpcError, asyncio.InvalidStateError
WATCH_SECONDS = 1.0
PAUSE_REASON = "for a restore of the state, which must be finished first"

type ChangeHold = Callable[[HoldRequest], Awaitable[CommandReply]]


@frozen_struct
class RestoreResult:
    ok: bool
    text: str
    late: bool = False  # The command has failed, but some of its steps have taken effect.
    needs_consent: bool = False
    consent_is_optional: bool = False


@frozen_struct
class Order:
    """One `hadelect state restore` command that is being carried out."""

    request: RestoreStateRequest
    because: str  # The reason and the operator's name, for the history.
    change_hold: ChangeHold
    ids: RestoredIds

    @property
    def operator(self) -> str:
        return self.request.operator[:100]


class StepFailed(Exception):
    """A step of a restore has failed. The message tells the operator why."""


def _has_left(state: State) -> bool:
    return state.leading is None or state.leaving is not None


def _joined(*sentences: str) -> str:
    return "; ".join(filter(None, sentences))


class Restorer:
    """Runs the steps of a restore, and tracks an unfinished restore."""

    def __init__(
        self,
        driver: Driver,
        config: Config,
        unready: Callable[[str], None],
        patience: Callable[[], float],
    ) -> None:
        """Read from the disk whether an earlier restore is unfinished.

        `unready` is called with `self.unfinished`, to report this member as not ready. `patience`
        returns how many seconds a stop or a start of the scheduler may take.
        """
        self._driver = driver
        self._config = config
        self._unready = unready
        self._patience = patience
        self._progress = DaemonProgress(config.state_dir)
        service = service_of(lambda: config)
        self._harm = service.harm_of_restore if service else ""
        self._noted = unfinished_restore.read(config.state_dir) if config.replication else None
        self._running: asyncio.Task[RestoreResult] | None = None

    @property
    def unfinished(self) -> str:
        """Return why an unfinished restore forbids starting or moving the scheduler, or else ""."""
        if self._noted is None:
            return ""
        return "a restore of the state is under way" if self._is_busy else self._noted.advice

    @property
    def _is_busy(self) -> bool:
        return self._running is not None and not self._running.done()

    @property
    def _scheduler(self) -> str:
        return self._driver.rules.identity.controllee

    async def obey(
        self, request: RestoreStateRequest, because: str, hold: ChangeHold, ledger: Ledger | None
    ) -> RestoreResult:
        """Restore the state, or give up an unfinished restore.

        The work goes on even if this call is cancelled.
        """
        if self._config.replication is None:
            return RestoreResult(
                False, "this pool does not replicate its state, so it has no copies"
            )
        if self._driver.state.leading is None:
            return RestoreResult(
                False, f"{self._driver.rules.me} does not lead any more: try again"
            )
        if self._is_busy:
            return RestoreResult(False, f"another restore is under way; see `{HADELECT} status`")
        if len(request.name) > LONGEST_NAME or not request.reason.strip():
            return RestoreResult(
                False, f"name a copy of `{HADELECT} state list`, and say --reason why"
            )
        ids = RestoredIds(request, self._config, ledger)
        if why := ids.refusal():
            return RestoreResult(False, why)
        self._running = asyncio.create_task(self._carry_out(Order(request, because, hold, ids)))
        self._running.add_done_callback(lambda _: self._unready(self.unfinished))
        return await asyncio.shield(self._running)

    async def _carry_out(self, order: Order) -> RestoreResult:
        try:
            return await (self._cancel(order) if order.request.cancel else self._restore(order))
        except StepFailed as failed:
            if self._noted is None:
                return RestoreResult(False, str(failed))
            return RestoreResult(False, f"{failed}; {self._noted.advice}", late=True)

    async def _restore(self, order: Order) -> RestoreResult:
        request, rules = order.request, self._driver.rules
        asks_first = not request.may_stop and self._serves()
        copy = await self._fetch(request, dry_run=asks_first)
        if asks_first:
            stays_paused = rules.paused and not (self._noted and self._noted.has_paused)
            then = (
                f"leaves it stopped until `{HADELECT} resume`"
                if stays_paused
                else "starts it again"
            )
            text = (
                f"this stops {self._scheduler} on {rules.me}, replaces its state by {copy.text},"
                f" and {then}"
            )
            text = _joined(text, self._harm, copy.warning, order.ids.before_start())
            return RestoreResult(False, text, needs_consent=True, consent_is_optional=rules.paused)
        async with contextlib.AsyncExitStack() as until_started:
            try:
                # The note comes first, so that a start under way cannot reach the damaged files.
                noted = await self._keep_others_out(order)
                await self._wait(may_stop, f"{self._scheduler} has not finished its start or stop")
                if self._serves():
                    await until_started.enter_async_context(self._prepared(copy.name))
                await self._stop(order)
            except StepFailed:
                await self._release()
                raise
            return await self._replace(order, noted, copy)

    async def _replace(
        self, order: Order, noted: UnfinishedRestore, copy: FetchCopyReply
    ) -> RestoreResult:
        request = order.request
        order.ids.record()
        wanted = RestoreRequest(
            version=copy.name, reason=request.reason, operator=request.operator, after_stop=True
        )
        restored = await self._ask_daemon(lambda daemon: daemon.Restore, wanted)
        if not restored.ok:
            raise StepFailed(f"{request.name} is not restored: {restored.text}")
        return await self._go_on(order, noted, _joined(restored.text, copy.warning, self._harm))

    async def _cancel(self, order: Order) -> RestoreResult:
        if self._noted is None:
            raise StepFailed("no restore is unfinished")
        await self._release()
        return await self._go_on(order, self._noted, "the restore is cancelled")

    def _serves(self) -> bool:
        state = self._driver.state
        return state.controllee.state is not ControlleeState.STOPPED and state.gate.run is None

    # --- The steps, each of which may raise StepFailed ---

    async def _fetch(self, request: RestoreStateRequest, *, dry_run: bool) -> FetchCopyReply:
        wanted = FetchCopyRequest(
            name=request.name, member=request.member, dry_run=dry_run, unsaved=request.unsaved
        )
        copy: FetchCopyReply = await self._ask_daemon(lambda daemon: daemon.FetchCopy, wanted)
        if not copy.ok:
            raise StepFailed(copy.text)
        return copy

    async def _release(self) -> None:
        """Let the replication daemon free what it has fetched, if that daemon answers."""
        with contextlib.suppress(StepFailed, TimeoutError):
            async with asyncio.timeout(RELEASE_SECONDS):
                request = FetchCopyRequest(release=True)
                await self._ask_daemon(lambda daemon: daemon.FetchCopy, request)

    async def _keep_others_out(self, order: Order) -> UnfinishedRestore:
        """Note the restore on disk and pause the pool, so that no member starts a scheduler."""
        self._require_leading(self._driver.state)
        rules, before = self._driver.rules, self._noted
        there = reached(rules, self._driver.state, self._driver.now)
        absent: list[Name] = [name for name in rules.others if name not in there]
        # The pause does not wait for members that do not answer, because they are too few to elect
        # a leader. But in mode none, one such member could elect itself in spite of a pause. So in
        # that mode, the pool is paused only if all members answer.
        pauses = rules.hold is None and (rules.counts_votes or not absent)
        has_paused = pauses or (before is not None and before.has_paused)
        noted = UnfinishedRestore(order.request.name, order.request.member, has_paused)
        await self._note(noted)
        if pauses:
            pause = HoldRequest(
                begin=True,
                untouched=True,
                absent=absent,
                reason=PAUSE_REASON,
                operator=order.operator,
            )
            paused = await order.change_hold(pause)
            if not paused.ok:
                if not paused.late:
                    await self._note(before)
                raise StepFailed(f"the pool could not be paused for the restore: {paused.text}")
        return noted

    @contextlib.asynccontextmanager
    async def _prepared(self, name: str) -> AsyncIterator[None]:
        """Let the replication daemon prepare the restore, and clean up after the block."""
        async with self._channel() as channel:
            call = StateStub(channel).PrepareRestore()
            with contextlib.suppress(*CALL_HAS_ENDED):  # The read gives the reason.
                await call.write(RestoreRequest(version=name))
            try:
                await call.read()
            except grpc.aio.AioRpcError as error:
                raise self._unanswered(error) from None
            yield  # After an error, the daemon cleans up because the channel is closed.
            with contextlib.suppress(*CALL_HAS_ENDED):
                await call.done_writing()
                await call.read()

    async def _stop(self, order: Order) -> None:
        """Stop the scheduler, and wait until its processes are gone and HAD_POST_STOP has run."""
        late = f"{self._scheduler} has not ended"
        await self._wait(may_stop, late)
        await self._order_restart(order, stop_only=True)
        await self._wait(
            lambda state: is_idle(state) and not is_pending(state, ActionKind.POST_STOP), late
        )

    async def _go_on(self, order: Order, noted: UnfinishedRestore, done: str) -> RestoreResult:
        """Delete the note of the restore, and start the scheduler unless an operator has paused.

        The result's text begins with `done`, which says what has happened to the state.
        """
        await self._note(None)
        rules = self._driver.rules
        if rules.paused and not noted.has_paused:
            resume = f"`{HADELECT} resume` starts {self._scheduler}"
            return RestoreResult(True, _joined(done, order.ids.before_start(), resume))
        try:
            await self._start(order)
        except StepFailed as failed:
            return RestoreResult(False, f"{done}, but {failed}; see `{HADELECT} status`", late=True)
        runs = f"{self._scheduler} runs again on {rules.me}"
        return RestoreResult(True, _joined(done, runs, order.ids.after_start()))

    async def _start(self, order: Order) -> None:
        if self._driver.rules.paused:
            resume = HoldRequest(reason=order.request.reason, operator=order.operator)
            resumed = await order.change_hold(resume)
            if not resumed.ok:
                raise StepFailed(f"the pool is still paused ({resumed.text})")
        elif is_idle(self._driver.state):
            await self._order_restart(order, stop_only=False)
        await self._wait(
            lambda state: state.controllee.state is ControlleeState.RUNNING,
            f"{self._scheduler} has not started",
        )

    async def _order_restart(self, order: Order, *, stop_only: bool) -> None:
        because = f"for a restore of the state: {order.because}"
        answer = await self._driver.ask(
            lambda number: Restart(number, because, stop_only), order.operator
        )
        if not answer.ok:
            raise StepFailed(answer.text)

    async def _wait(self, condition: Callable[[State], bool], late: str) -> None:
        """Wait for `condition`. Raises StepFailed if this member stops leading, or on a timeout.

        `late` is the beginning of the message for a timeout.
        """
        seconds = self._patience()
        try:
            async with self._progress.timeout(seconds):
                state = await self._driver.until(lambda state: _has_left(state) or condition(state))
        except TimeoutError:
            raise StepFailed(f"{late} within {seconds:g} s") from None
        self._require_leading(state)

    def _require_leading(self, state: State) -> None:
        if _has_left(state):
            raise StepFailed(f"{self._driver.rules.me} has given up the leadership meanwhile")

    async def _ask_daemon(self, method: Callable[[StateStub], Any], request: Any) -> Any:
        while (await self._progress.signs()).is_starting:  # noqa: ASYNC110 - It is another process.
            await asyncio.sleep(WATCH_SECONDS)
        try:
            async with self._channel() as channel:
                return await method(StateStub(channel))(request)
        except grpc.aio.AioRpcError as error:
            raise self._unanswered(error) from None

    def _channel(self) -> grpc.aio.Channel:
        socket, options = self._config.replication_socket, [("grpc.use_local_subchannel_pool", 1)]
        return grpc.aio.insecure_channel(f"unix:{socket}", options)

    def _unanswered(self, error: grpc.aio.AioRpcError) -> StepFailed:
        why = "it is stopping" if error.code() is grpc.StatusCode.CANCELLED else reason(error)
        return StepFailed(
            f"the replication daemon of {self._driver.rules.me} has not answered ({why}):"
            f" {how_to('restart', REPLICATION_UNIT)} there, and repeat this command"
        )

    # --- The note on disk ---

    async def _note(self, restore: UnfinishedRestore | None) -> None:
        """Write the note of an unfinished restore, or delete the note if `restore` is None."""
        home = self._config.state_dir

        def store() -> None:
            if restore is None:
                unfinished_restore.remove(home)
            else:
                unfinished_restore.write(home, restore)

        try:
            await in_a_daemon_thread("restore", store)
        except OSError as error:
            raise StepFailed(f"{home} cannot be written ({error}): repair that") from None
        self._noted = restore
        self._unready(self.unfinished)

    async def watch(self) -> None:
        """Report an unfinished restore in `status` while it lasts, until the task is cancelled."""
        while True:
            self._unready(self.unfinished)
            await asyncio.sleep(WATCH_SECONDS)
            if self._noted is not None and not self._is_busy:
                with contextlib.suppress(OSError, StepFailed):  # The next round tries again.
                    await self._drop_outdated_note()

    async def _drop_outdated_note(self) -> None:
        """Stop treating a restore as unfinished if it cannot matter any more.

        If another head node leads, its state will replace the files here. If the note is gone, the
        replication daemon has finished the restore.
        """
        home, state, before = self._config.state_dir, self._driver.state, self._running
        if state.leading is None and leader_lives(state, self._driver.now):
            await self._note(None)
            return
        stored = await in_a_daemon_thread("restore", lambda: unfinished_restore.read(home))
        if stored is None and self._running is before:
            self._noted = None
