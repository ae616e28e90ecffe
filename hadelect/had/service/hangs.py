"""Decides what the leader does about a scheduler that does not answer.

1. A query can also time out because the scheduler waits for something else. So a remedy needs a
   sign of a hang in the process's threads (stuck.py). Also, no member may have had an answer for
   `CheckTiming.hung` seconds, or for `Service.patience` or <X>_CHECK_TIMEOUT if that is longer.
2. The first remedy is a restart. If the scheduler hangs again soon, it moves to one other head
   node. After that, hadelect only reports.
3. A scheduler that has not answered since its start may be loading its queue, so it is left alone.
   The exception is a scheduler that hadelect has just restarted as hung. That scheduler is moved if
   its process does no work.
4. A scheduler that is stopped by a signal, such as SIGSTOP, cannot answer. It is always restarted.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable
from enum import Enum, auto

from hadelect.config.model import Config
from hadelect.core.events import SchedulerStuck
from hadelect.core.fault_names import FaultName
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import Outcome
from hadelect.had.driver import Driver
from hadelect.had.service.actions import call
from hadelect.had.service.findings import CheckTiming
from hadelect.had.service.stuck import Sign, ThreadWatch
from hadelect.had.service.verdict import served_peers
from hadelect.schedulers.service import Obstacle, QueryResult, Service, Severity
from hadelect.supervisor.pidfds import open_pidfd


class Remedy(Enum):
    WAIT = auto()
    RESTART = auto()
    MOVE = auto()
    REPORT = auto()


def remedy_for(sign: Sign | None, *, is_overdue: bool, tried: int) -> Remedy:
    """`tried` counts the earlier remedies against this hang, on any head node."""
    if sign is Sign.STOPPED:
        return Remedy.RESTART
    if not is_overdue:
        return Remedy.WAIT
    if sign is None or tried > 1 or (sign is Sign.NOT_LOADING and not tried):
        return Remedy.REPORT
    return Remedy.MOVE if tried else Remedy.RESTART


def obstacle_for(remedy: Remedy, sign: Sign | None, tried: int) -> Obstacle | None:
    """Return the leader's fault that makes it hand over, or that asks for an administrator."""
    by_hand = f"read its log; `{HADELECT} restart` restarts it"
    if remedy is Remedy.MOVE and sign is not None:
        text = f"a restart has not helped the scheduler: {sign.value}; {by_hand}"
        return Obstacle(Severity.UNABLE, text, FaultName.SCHEDULER_SILENT)
    if remedy is not Remedy.REPORT:
        return None
    because = (
        "a restart and a move have not helped"
        if tried > 1
        else "it may be busy, or wait for something else"
    )
    text = f"the scheduler answers nobody, and is not restarted, because {because}; {by_hand}"
    return Obstacle(Severity.NOT_READY, text, FaultName.SCHEDULER_SILENT)


class HangWatch:
    """Applies the rules at the top of this file to the scheduler that this member runs."""

    def __init__(
        self, service: Service, driver: Driver, config: Callable[[], Config], timing: CheckTiming
    ) -> None:
        self._service, self._driver, self._config, self._timing = service, driver, config, timing
        # How many restarts and moves were tried against this hang. A standby copies the leader's
        # count.
        self.remedies = 0
        self.obstacle: Obstacle | None = None
        self._threads = ThreadWatch(0)
        self._killing: asyncio.Task[None] | None = None
        # When the scheduler started, and when its present silence began, on the monotonic clock.
        self._began_at = self._silent_since = 0.0

    def begin_run(self) -> None:
        self._threads, self.obstacle = ThreadWatch(0), None
        self._began_at = self._silent_since = time.monotonic()

    def close(self) -> None:
        if self._killing is not None:
            self._killing.cancel()

    async def note(self, answer: QueryResult) -> None:
        """Record the result of the leader's own query. Each outcome but FAILED ends the silence."""
        if answer.outcome is not Outcome.FAILED:
            self._end_silence()
        if answer.outcome is Outcome.DONE:
            if time.monotonic() - self._began_at > self._timing.relapse:
                self.remedies = 0
            await call(self._thread_watch().note_answer)

    async def keep(self, is_served: Callable[[], bool]) -> None:
        """Watch until cancelled, except during a pause or if the administrator has set a probe."""
        while True:
            await asyncio.sleep(self._timing.local_check)
            rules, check = self._driver.rules, self._config().check
            if is_served() or rules.paused or not check.is_built_in:
                self._end_silence()
                continue
            sign, patience = (
                await call(self._thread_watch().look),
                await call(self._service.patience),
            )
            # Read the peers' reports after the two calls above, because the calls may take long.
            if served_peers(rules, self._driver.state):
                self._end_silence()
            chosen = check.timeout if check.is_timeout_chosen else 0
            is_overdue = not isinstance(patience, Exception) and (
                time.monotonic() - self._silent_since > max(patience, chosen, self._timing.hung)
            )
            self._apply(None if isinstance(sign, Exception) else sign, is_overdue=is_overdue)

    def _apply(self, sign: Sign | None, *, is_overdue: bool) -> None:
        # The move is counted when it is asked for, so that the successor learns of it in time.
        # A move that is still pending has not been tried, so it is subtracted here.
        is_moving = self.obstacle is not None and self.obstacle.severity is Severity.UNABLE
        tried = self.remedies - is_moving
        remedy = remedy_for(sign, is_overdue=is_overdue, tried=tried)
        self.obstacle = obstacle_for(remedy, sign, tried)
        is_counted = remedy in (Remedy.RESTART, Remedy.MOVE) and sign is not Sign.STOPPED
        self.remedies = tried + is_counted
        if remedy is Remedy.RESTART and sign is not None:
            if sign is Sign.STOPPED:
                self._killing = asyncio.create_task(self._kill_if_stopped(self._threads))
            self._driver.hear(SchedulerStuck(self._driver.state.term, sign.value))

    def _end_silence(self) -> None:
        self._silent_since = time.monotonic()
        self._apply(None, is_overdue=False)

    def _thread_watch(self) -> ThreadWatch:
        # A scheduler that reads its configuration again may go on in a new process.
        if self._threads.pid != (pid := self._driver.state.controllee.pid):
            self._threads, self._silent_since = ThreadWatch(pid), time.monotonic()
        return self._threads

    async def _kill_if_stopped(self, watch: ThreadWatch) -> None:
        """Send SIGKILL before <X>_STOP_TIMEOUT, because a stopped process cannot obey SIGTERM."""
        with contextlib.suppress(OSError), contextlib.closing(open_pidfd(watch.pid)) as process:
            await asyncio.sleep(self._timing.local_check)
            while self._driver.state.check.hung:
                await asyncio.sleep(self._timing.local_check)
                if await call(watch.look) is Sign.STOPPED:
                    process.kill()
