"""Runs the scheduler-specific steps around each start and stop, and the built-in probe.

Examples of such steps are the repair of the state before a start, and TORQUE's `qterm` at a stop.
To the core, they are a part of the hooks HAD_PRE_START, HAD_PRE_STOP and HAD_POST_STOP. Before a
start or a stop, the administrator's own hook runs first. So that hook can mount the state before a
start, and can still query the scheduler before a stop. After a stop, the administrator's hook runs
last.

A step that fails or hangs causes a warning. It never prevents the start or the stop. The one
exception is the copy of the state before an upgrade (upgrade_copy.py).
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Collection, Coroutine, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Protocol

from hadelect.core.effects import Cancel, Run
from hadelect.core.events import ActionFinished, Event, ServiceLogged
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.messages import JobIds
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import ActionKind, Cause, Outcome, Term
from hadelect.had.driver import ActionPort
from hadelect.had.service.loss_events import job_harmed, job_lost, repeat_since
from hadelect.schedulers.service import (
    Counter,
    Fate,
    Loss,
    LostJob,
    QueryResult,
    Service,
    StartPlan,
)
from hadelect.state_dir.ledger import Ledger, term_of
from hadelect.system.files import sync_file
from hadelect.system.paths import exists
from hadelect.system.threads import in_a_daemon_thread

STEP_SECONDS = 10.0
SHUT_DOWN_SECONDS = 10.0  # SIGTERM follows after this time, if the scheduler has not obeyed.
RETRY_SECONDS = 0.3  # Two attempts to shut the scheduler down are this far apart.
CRASHES = (Cause.SILENCE, Cause.NOTICE)
FILE_TIME_SLACK = 0.05  # A file's time comes from a clock that may be one tick behind.
# If hadelect did not stop the scheduler, a save counts only within this time before the exit.
ENDING_SECONDS = 3.0
# A scheduler that exits within this time, and has never answered us, has failed to start. A
# scheduler that ran longer may have served users, although it never answered us.
FAILED_START_SECONDS = 5.0


class Supervisor(Protocol):
    prelude: tuple[str, ...]  # The next start runs this command first.
    environment: tuple[tuple[str, str], ...]  # See `StartPlan.environment`.
    has_exited_cleanly: bool  # The last scheduler has exited by itself, with exit code 0.

    @property
    def actions(self) -> ActionPort: ...


async def call[T](work: Callable[[], T], seconds: float | None = STEP_SECONDS) -> T | Exception:
    """Run `work` in a thread, and return its result or its exception.

    Return a TimeoutError if `work` takes longer than `seconds`. If `seconds` is None, there is no
    limit. Errors are returned because a fault in a scheduler's module must not crash the daemon.
    The text of a returned error is never empty, because callers use "" to mean "no problem".
    """
    limit = asyncio.timeout(seconds)
    try:
        async with limit:
            return await in_a_daemon_thread("scheduler", work)
    except Exception as error:  # noqa: BLE001 - A module's bug must not stop a healthy scheduler.
        if limit.expired():
            return TimeoutError(f"it did not end within {seconds:g} s")
        if not str(error):
            error.args = (type(error).__name__,)
        return error


def sync_files(paths: Sequence[Path]) -> None:
    for path in filter(exists, paths):
        sync_file(path)


@frozen_struct
class ActionDeps:
    service: Service
    ledger: Ledger
    hear: Callable[[Event], None]
    publish: Callable[[], None]  # Sends the ledger's newest entry to the other members.
    has_own_probe: Callable[[], bool]  # Whether the administrator has set <X>_CHECK.
    # Saves a copy of the state if this start would convert the state to a newer release of the
    # scheduler. Returns why the scheduler must not start, or "".
    before_conversion: Callable[[], Awaitable[str]]
    last_start: Callable[[], Term]  # The last term in which a scheduler may have run in the pool.
    final_states: Callable[[], Collection[str]]  # Each peer's `ServiceReport.final_state`.


class ServiceActions:
    """Runs the core's hooks and probes together with the steps of a `Service`.

    The administrator's own hooks are passed on to the supervisor. The probe is `Service.ask`,
    unless the administrator has configured a probe.
    """

    def __init__(self, deps: ActionDeps, supervisor: Supervisor) -> None:
        self._deps = deps
        self._supervisor = supervisor
        # The running hooks that a step of the module will follow, by their id.
        self._in_hook: dict[int, Run] = {}
        self._starting = 0  # The id of the last successful HAD_PRE_START, or 0 after a cancel.
        self._tasks: set[asyncio.Task[None]] = set()
        # When the present planned stop began, or None if no such stop is under way.
        self._stopped_at: float | None = None
        self._shutting_down: asyncio.Task[None] | None = None
        self._has_ended = asyncio.Event()  # Set when the scheduler that we started last is gone.
        self._started_at = 0.0  # The time of our last start, on the monotonic clock.
        # The serial of the ledger's entry for our last start, or 0 once the scheduler has answered.
        self.unanswered = 0
        # A warning if our last start followed a crash and its repair could not be planned, or "".
        self.unrepaired = ""
        self._term: Term | None = None  # The term of our last start, until that scheduler is gone.
        # See `ServiceReport.final_state`. It is not stored, so a new HAD presumes nothing.
        self.final_state = ""

    def run(self, effect: Run) -> None:
        if effect.action is ActionKind.CHECK and not self._deps.has_own_probe():
            self._spawn(self._probe(effect))
        elif effect.action is ActionKind.POST_STOP:
            self._spawn(self._after_stop(effect))
        else:
            if effect.action in (ActionKind.PRE_START, ActionKind.PRE_STOP):
                self._in_hook[effect.id] = effect
            self._supervisor.actions.run(effect)

    def cancel(self, effect: Cancel) -> None:
        self._in_hook.pop(effect.id, None)
        if effect.id == self._starting:
            self._starting = 0
        self._supervisor.actions.cancel(effect)

    def takes(self, ran: ActionFinished) -> bool:
        """Start the work that must follow the finished hook `ran`, and return whether there is any.

        If the result is True, the caller must not pass `ran` to the core, because this object does
        that when the work is over.
        """
        run = self._in_hook.pop(ran.id, None)
        if run is not None and run.action is ActionKind.PRE_STOP:
            self._spawn(self._before_stop(ran))
        elif run is not None and ran.outcome is Outcome.DONE:
            self._starting = run.id
            self._spawn(self._before_start(run, ran))
        else:
            return False
        return True

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _log(self, kind: Kind, **fields: int | str) -> None:
        self._deps.hear(ServiceLogged(logged(kind, **fields), warning=True))

    async def _step[T](self, what: str, work: Callable[[], T]) -> T | None:
        """Return the result of `work`. If it fails or takes too long, warn and return None."""
        done = await call(work)
        if isinstance(done, Exception):
            self._log(Kind.SERVICE_WARNING, because=f"{what} has failed: {done}")
            return None
        return done

    async def _probe(self, run: Run) -> None:
        has_ended = self._has_ended
        answer = await call(partial(self._deps.service.ask, leads=True), seconds=None)
        if isinstance(answer, Exception):
            answer = QueryResult(Outcome.UNKNOWN, f"the scheduler cannot be queried: {answer}")
        if answer.is_ending and not has_ended.is_set():
            self._shut_down()
        self._deps.hear(ActionFinished(run.id, answer.outcome, answer.because))

    # --- A stop ---

    async def _before_stop(self, ran: ActionFinished) -> None:
        await self._step("the step before a stop", self._deps.service.before_stop)
        await asyncio.wait([self._shut_down()], timeout=SHUT_DOWN_SECONDS)
        self._deps.hear(ran)

    def _shut_down(self) -> asyncio.Task[None]:
        """Start a task that shuts the scheduler down with its own command, and return that task.

        The task retries until the scheduler's module reports success or an error, or until the
        scheduler has exited. It goes on after SIGTERM was sent, because a scheduler that is still
        starting may take long to accept the command.
        """

        async def try_until_it_ends(has_ended: asyncio.Event) -> None:
            while not has_ended.is_set():
                if await self._step("the stop", self._deps.service.shut_down) is not False:
                    return
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(RETRY_SECONDS):
                        await has_ended.wait()

        self._stopped_at = time.time()
        if self._shutting_down is None or self._shutting_down.done():
            self._shutting_down = self._spawn(try_until_it_ends(self._has_ended))
        return self._shutting_down

    async def undo_preparations(self) -> None:
        await self._step("the step after a stop", self._deps.service.after_stop)

    async def _after_stop(self, run: Run) -> None:
        """Finish a stop when the scheduler is gone, and then start `run`, the hook HAD_POST_STOP.

        First undo the preparations for the stop, such as a firewall rule. Then, if no job can have
        been lost, record for all members that the next start need not skip job ids. No job is lost
        if the scheduler saved its state during the stop, or if it failed to start. After any other
        end, tell the members which state the scheduler has left.
        """
        service, ledger = self._deps.service, self._deps.ledger
        began, ended, self._stopped_at = self._stopped_at, time.time(), None
        was_short = time.monotonic() - self._started_at < FAILED_START_SECONDS
        self._has_ended.set()
        # Wait for the last shutdown command to end, so that it cannot hit the next scheduler.
        if self._shutting_down is not None:
            await asyncio.wait([self._shutting_down])
        await self.undo_preparations()
        saved = await self._last_save(began, ended)
        never_answered = 0 < self.unanswered == ledger.newest.serial and not self.unrepaired
        if saved or (never_answered and was_short):
            known = ledger.newest.next_id
            next_id = service.later_id(saved.next_id, known) if saved and saved.next_id else known
            ledger.add(replace(ledger.newest, next_id=next_id, is_closed=True))
        term, self._term = self._term, None
        if not saved and not self.unrepaired and term == term_of(ledger.newest):
            self.final_state = await self._present_state()
        self._deps.publish()
        self._supervisor.actions.run(run)

    async def _present_state(self) -> str:
        """Return a text that identifies our files together with the ledger's entry, or ""."""
        serial = self._deps.ledger.newest.serial
        fingerprint = await self._step("reading the state", self._deps.service.fingerprint)
        return f"{serial} {fingerprint}" if fingerprint else ""

    async def _last_save(self, began: float | None, ended: float) -> Counter | None:
        """Return the next job id if the scheduler saved it when it stopped, or else None.

        `began` is when the planned stop began, and `ended` is when the scheduler was gone. `began`
        is None if hadelect did not stop the scheduler. An administrator may have shut it down with
        its own command, which also saves everything.
        """
        if began is None and not self._supervisor.has_exited_cleanly:
            return None
        counter = await self._step("reading the job ids", self._deps.service.counter)
        if counter is None:
            return None
        if began is None:
            return counter if counter.all_saved_at >= ended - ENDING_SECONDS else None
        return counter if counter.saved_at >= began - FILE_TIME_SLACK else None

    # --- A start ---

    async def _before_start(self, run: Run, ran: ActionFinished) -> None:
        ledger, self._has_ended = self._deps.ledger, asyncio.Event()
        if refusal := await self._deps.before_conversion():
            # The core hands over, perhaps to the older release, or else tries again here.
            self._deps.hear(ActionFinished(run.id, Outcome.FAILED, refusal))
            return
        if run.id != self._starting:  # The start was cancelled while the copy was saved.
            self._deps.hear(ran)
            return
        known = ledger.newest
        is_open = known.serial != 0 and not known.is_closed
        follows_crash = is_open or run.cause in CRASHES or bool(self.unrepaired)
        may_lack = follows_crash and not await self._has_final_state()
        plan = await self._plan(known.next_id, follows_crash=may_lack)
        self._supervisor.prelude, self._supervisor.environment = plan.repair, plan.environment
        entry = replace(ledger.newest, next_id=plan.next_id, is_closed=False)
        has_lost = plan.void is not None or plan.is_lossy
        if has_lost:
            first, last = plan.void or (0, 0)
            entry = replace(
                entry,
                lost_at=int(time.time()),
                first_void=first,
                last_void=last,
                lost_jobs=len(plan.lost),
            )
            self._spawn(self._note(Loss(entry.lost_at, first, last), known.lost_at))
        ledger.add(entry, run.term)
        self._term, self.final_state = run.term, ""
        self.unanswered, self._started_at = ledger.newest.serial, time.monotonic()
        self._deps.publish()
        self._deps.hear(ran)
        self._log_plan(plan)
        if scripts := [Path(job.script) for job in plan.lost if job.script]:
            await call(partial(sync_files, scripts), None)

    async def _has_final_state(self) -> bool:
        """Return whether our files are known to be as the pool's last scheduler has left them."""
        deps = self._deps
        # The ledger may have missed a later start, because nothing waits for its entries.
        if deps.last_start() != term_of(deps.ledger.newest):
            return False
        reported = {self.final_state, *deps.final_states()} - {""}
        return bool(reported) and await self._present_state() in reported

    async def _note(self, loss: Loss, earlier_at: int) -> None:
        await call(partial(self._deps.service.note_loss, loss, earlier_at), seconds=None)

    async def _plan(self, given: int, *, follows_crash: bool) -> StartPlan:
        """Return how the state must be repaired before this start, and which job ids to skip.

        `given` is the next job id that the members have recorded. If the planning fails, return a
        plan with a warning and no repair, so that the scheduler starts all the same.
        """
        service = self._deps.service
        await self.undo_preparations()  # A cancelled start, or a late step, may have left some.
        await self._step("the step before a start", service.before_start)
        plan = await call(partial(service.plan_start, given, is_unplanned=follows_crash))
        if not isinstance(plan, Exception):
            self.unrepaired = ""
            return plan
        warning = (
            f"the repair before the last start has failed ({plan}); if the scheduler has job ids,"
            f" it may give some twice; repair the cause, then run `{HADELECT} restart`"
        )
        self.unrepaired = warning if follows_crash else ""
        return StartPlan(given, warning=warning, is_lossy=follows_crash and given > 0)

    def _log_plan(self, plan: StartPlan) -> None:
        if plan.warning:
            self._log(Kind.SERVICE_WARNING, because=plan.warning)
        steps = {"since": repeat_since(plan), "advice": self._deps.service.advice_after_loss}
        if plan.void is not None:
            first, last = plan.void
            self._log(Kind.IDS_VOID, first=first, last=last, jobs=len(plan.lost), **steps)
        elif plan.is_lossy:
            self._log(Kind.LOSS_UNKNOWN, **steps)
        self.log_lost_jobs(plan.lost, self._deps.ledger.newest)

    def log_lost_jobs(self, lost: Sequence[LostJob], ids: JobIds) -> None:
        loss = Loss(ids.lost_at, ids.first_void, ids.last_void)
        for job in lost:
            event = job_lost(job) if job.fate is Fate.LOST else job_harmed(loss, job)
            self._deps.hear(ServiceLogged(event, warning=True))
