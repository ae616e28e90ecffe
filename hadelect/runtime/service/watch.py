"""Asks all the time whether users are served, and whether this member could serve them.

1. Every member asks the scheduler as a user would, and looks at its own machine. The module's
   methods run in threads, so they never delay a heartbeat.
2. A finding must last before it counts. A restart of munge, or a slurm.conf that is being
   distributed, alarms nobody. Only before a planned move does a fresh finding count at once.
3. The members tell each other what they find. verdict.py says what follows from that.
"""

import asyncio
import contextlib
import os
import time
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any

from hadelect.config.model import Config
from hadelect.core.events import (
    MakeWay,
    ReadinessChanged,
    SchedulerStuck,
    ServiceChanged,
    ServiceLogged,
)
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.log_events import Kind, logged
from hadelect.core.messages import Facts, ServiceReport
from hadelect.core.queries import best_successor, reaches
from hadelect.core.state import State
from hadelect.core.vocabulary import CommandKind, ControlleeState, Name, Outcome
from hadelect.runtime.driver import Driver, Observer
from hadelect.runtime.service.errands import ErrandDeps, ServiceErrands, Supervisor, call
from hadelect.runtime.service.ledger import Ledger
from hadelect.runtime.service.stuck import ThreadWatch
from hadelect.runtime.service.verdict import (
    AGREEING,
    Sight,
    cannot_reach,
    report_of,
    unserved_peers,
    verdict_on,
)
from hadelect.runtime.telemetry import history
from hadelect.schedulers.service import Answer, Obstacle, Service, Severity
from hadelect.supervisor import linux

CHECK_SECONDS = 5.0  # A question before a planned move may take this long.
RECENT_LOSS_SECONDS = 600  # A leader that follows within this time cleans up once more.


@frozen_struct
class Timing:
    """All times are seconds."""

    ask: float = 10.0  # Between two questions.
    look: float = 5.0  # Between two looks at this machine, and after a question that failed.
    unserved: float = 25.0  # Without an answer for this long, users count as not served.
    obstacle: float = 9.0  # An obstacle that would move the scheduler must last this long.
    difference: float = 45.0
    clean_up: float = 25.0  # Slurm ignores a missing job for 20 s after its start.


@frozen_struct
class WatchDeps:
    driver: Driver
    config: Callable[[], Config]
    readiness: Callable[[ReadinessChanged], None]
    warn: Callable[[str], None]
    timing: Timing = Timing()


class ServiceWatch(Observer):
    """Must be created inside a running loop."""

    def __init__(self, service: Service, deps: WatchDeps) -> None:
        self._service = service
        self._deps = deps
        self._driver, self._timing = deps.driver, deps.timing
        self.ledger = Ledger(deps.config().state_dir, deps.warn)
        self.errands: ServiceErrands | None = None
        self._runs_on: Name | None = None  # The member whose scheduler runs, as far as we know.
        self._of_run: list[asyncio.Task[None]] = []  # These tasks end with that run.
        self._killing: asyncio.Task[None] | None = None
        self._served_at = 0.0  # The last answer of that run, or its start.
        self._answer: Answer | None = None  # The last one of that run.
        self._since: dict[str, float] = {}  # When each present finding was made first.
        self._report = ServiceReport()
        self._published: ServiceReport | None = None

    def attach(self, supervisor: Supervisor) -> ServiceErrands:
        deps = ErrandDeps(
            self._service,
            self.ledger,
            self._driver.hear,
            self._publish,
            self._deps.config().state_dir / history.FILE,
            self._has_own_probe,
        )
        self.errands = ServiceErrands(deps, supervisor)
        self._publish()
        return self.errands

    async def keep(self) -> None:
        """Run until cancelled."""
        try:
            await asyncio.gather(self._look_again_and_again(), self.ledger.keep())
        finally:
            for task in (*self._of_run, *filter(None, [self._killing])):
                task.cancel()
            if self.errands is not None:
                self.errands.close()

    def _has_own_probe(self) -> bool:
        return CommandKind.CHECK.value in dict(self._deps.config().errands)

    @property
    def _leads(self) -> bool:
        return self._driver.state.leading is not None

    def _publish(self) -> None:
        self._report = replace(self._report, ids=self.ledger.newest)
        if self._report != self._published:
            self._published = self._report
            self._driver.hear(ServiceChanged(self._report))

    def stepped(self, old: State, new: State) -> None:
        for peer in new.peers if new.peers is not old.peers else ():
            report = peer.standing.service if peer.standing else None
            if report is not None and self.ledger.hear(report.ids):
                self._publish()
        if (runs_on := self._where_it_runs(new)) != self._runs_on:
            self._begin_run(runs_on)

    def _where_it_runs(self, state: State) -> Name | None:
        rules, controllee = self._driver.rules, state.controllee
        if state.leading is None and state.leader is not None and state.leader in rules.others:
            peer = state.peer(state.leader)
            if peer.standing and reaches(rules, peer, state.now):
                controllee = peer.standing.controllee
        return state.leader if controllee.state is ControlleeState.RUNNING else None

    def _begin_run(self, runs_on: Name | None) -> None:
        """Forget the answers of the last run. A question to it may hang for half a minute."""
        for task in self._of_run:
            task.cancel()
        self._runs_on, self._served_at, self._answer = runs_on, time.monotonic(), None
        parts: list[Coroutine[Any, Any, None]] = [self._ask_again_and_again()] if runs_on else []
        if runs_on == self._driver.rules.me:
            parts += [self._end_if_stuck(), self._clean_up()]
        self._of_run = [asyncio.get_running_loop().create_task(part) for part in parts]

    # --- Are users served? ---

    async def _ask(self, seconds: float | None = None) -> Answer:
        answer = await call(partial(self._service.ask, leads=self._leads), seconds)
        if isinstance(answer, Exception):
            is_late = isinstance(answer, TimeoutError)
            return Answer(
                Outcome.FAILED if is_late else Outcome.UNKNOWN, f"it cannot be asked: {answer}"
            )
        return answer

    async def _ask_again_and_again(self) -> None:
        has_served = False
        while True:
            answer = self._answer = await self._ask()
            if answer.outcome is Outcome.DONE:
                self._served_at = time.monotonic()
                if self._leads and not has_served and self.errands is not None:
                    self.errands.unanswered = 0
                    name = self._driver.rules.identity.controllee
                    self._driver.hear(ServiceLogged(logged(Kind.SERVES, scheduler=name)))
                has_served = True
            await asyncio.sleep(self._timing.ask if self._is_served() else self._timing.look)

    def _is_served(self) -> bool:
        """Return whether the last question was answered, and the next answer is not overdue."""
        is_recent = time.monotonic() - self._served_at < self._timing.ask + self._timing.look / 2
        return is_recent and self._answer is not None and self._answer.outcome is Outcome.DONE

    def _unserved(self) -> str:
        if self._runs_on is None or time.monotonic() - self._served_at < self._timing.unserved:
            return ""
        return (self._answer and self._answer.because) or "the scheduler does not answer"

    # --- Could this member serve? ---

    async def _look_again_and_again(self) -> None:
        while True:
            looking = asyncio.ensure_future(call(self._look, seconds=None))
            while not (await asyncio.wait([looking], timeout=self._timing.unserved))[0]:
                hangs = "its checks of the scheduler's files hang; does that disk answer?"
                await self._judge([Obstacle(Severity.NOT_READY, hangs)])
            found = looking.result()
            if isinstance(found, Exception):
                found = (
                    [Obstacle(Severity.NOT_READY, f"its checks have failed: {found}")],
                    self._report.facts,
                    0,
                )
            obstacles, facts, next_id = found
            self._report = replace(self._report, facts=facts)
            self._note_ids(next_id)
            await self._judge(obstacles)
            await asyncio.sleep(self._timing.look)

    def _look(self) -> tuple[list[Obstacle], Facts, int]:
        """This runs in a thread."""
        service, is_head = self._service, not self._driver.rules.never_leads
        counter = service.counter() if self._runs_on == self._driver.rules.me else None
        facts = service.facts(leads=self._leads) if is_head else ()
        return (
            service.obstacles(in_doubt=not self._is_served()),
            facts,
            counter.next_id if counter else 0,
        )

    def _note_ids(self, next_id: int) -> None:
        known = self.ledger.newest
        is_ours = next_id and self._runs_on == self._driver.rules.me
        if is_ours and self._service.later_id(next_id, known.next_id) != known.next_id:
            self.ledger.add(replace(known, next_id=next_id, is_closed=False))

    def _difference(self) -> str:
        state = self._driver.state
        leaders = report_of(self._driver.rules, state, state.leader)
        if leaders is None or state.leader is None or self._driver.rules.never_leads:
            return ""
        return self._service.difference(self._report.facts, leaders.facts, state.leader)

    def _sight(self, obstacles: list[Obstacle]) -> Sight:
        """Leave out the findings that have not lasted yet."""
        now, difference = time.monotonic(), self._difference()
        keys = [one.severity.name for one in obstacles] + ["difference"] * bool(difference)
        since = self._since = {key: self._since.get(key, now) for key in keys}
        lasting = [
            one
            for one in obstacles
            if one.severity < Severity.UNABLE
            or now - since[one.severity.name] >= self._timing.obstacle
        ]
        is_lasting = difference and now - since["difference"] >= self._timing.difference
        return Sight(self._unserved(), tuple(lasting), difference if is_lasting else "")

    async def _judge(self, obstacles: list[Obstacle]) -> None:
        rules, state = self._driver.rules, self._driver.state
        sight = self._sight(obstacles)
        verdict = verdict_on(rules, state, sight)
        term = state.term if sight.unserved else ServiceReport().term
        self._report = replace(
            self._report,
            unserved=sight.unserved,
            term=term,
            faults=verdict.faults,
            warnings=verdict.warnings,
        )
        self._publish()
        gravest = verdict.gravest or Obstacle(Severity.WARNING, "")
        self._deps.readiness(ReadinessChanged(gravest.text, gravest.severity >= Severity.UNABLE))
        to = best_successor(rules, state, state.now) if self._leads and not state.leaving else None
        if to is not None and gravest.severity >= Severity.UNABLE:
            cannot_save = gravest.severity is Severity.CANNOT_SAVE
            await self._driver.ask(
                lambda number: MakeWay(number, to, gravest.text, cannot_save), "hadelect"
            )

    # --- Before a planned move ---

    async def own_facts(self) -> Facts:
        facts = await call(partial(self._service.facts, leads=self._leads), CHECK_SECONDS)
        return self._report.facts if isinstance(facts, Exception) else facts

    async def examine(self, leader: str, leaders: Facts) -> tuple[str, str]:
        """Return what this standby lacks now, and why it gets no answer from the scheduler."""
        looking = call(partial(self._service.obstacles, in_doubt=True), CHECK_SECONDS)
        obstacles, facts, answer = await asyncio.gather(
            looking, self.own_facts(), self._ask(CHECK_SECONDS)
        )
        found = [] if isinstance(obstacles, Exception) else obstacles
        grave = [one.text for one in found if one.severity >= Severity.UNABLE]
        return next(iter(grave), "") or self._service.difference(
            facts, leaders, leader
        ), answer.because

    async def harm_at(
        self, to: Name, examine: Callable[[Facts], Awaitable[tuple[str, str]]]
    ) -> str:
        """Return why the jobs would be harmed on that member, or "" if nothing says so."""
        rules, state = self._driver.rules, self._driver.state
        if report_of(rules, state, to) is None:
            return ""
        lacks, unserved = await examine(await self.own_facts())
        if lacks or not unserved or len(unserved_peers(rules, state)) >= AGREEING:
            return lacks
        serves_here = (await self._ask(CHECK_SECONDS)).outcome is Outcome.DONE
        return cannot_reach(rules.me, unserved) if serves_here else ""

    # --- On the leader ---

    async def _clean_up(self) -> None:
        if time.time() - self.ledger.newest.lost_at > RECENT_LOSS_SECONDS:
            return
        while not self._is_served():  # noqa: ASYNC110 - The last answer is no event.
            await asyncio.sleep(self._timing.look / 5)
        await asyncio.sleep(self._timing.clean_up)
        if failure := str(await call(self._service.after_repair, seconds=None)):
            self._driver.hear(
                ServiceLogged(logged(Kind.SERVICE_WARNING, because=failure), warning=True)
            )

    async def _end_if_stuck(self) -> None:
        """The limits that the administrator has set for a probe win."""
        watch = ThreadWatch(0)
        while True:
            await asyncio.sleep(self._timing.look)
            state = self._driver.state
            if self._has_own_probe() or self._deps.config().check.is_tuned:
                continue
            if watch.pid != state.controllee.pid:
                watch = ThreadWatch(state.controllee.pid)
            because = await call(watch.answers if self._is_served() else watch.why_stuck)
            is_silent = self._answer is None or self._answer.outcome is not Outcome.UNKNOWN
            if isinstance(because, str) and because and is_silent and not self._driver.rules.paused:
                self._killing = asyncio.get_running_loop().create_task(self._kill_if_stuck(watch))
                self._driver.hear(SchedulerStuck(state.term, because))

    async def _kill_if_stuck(self, watch: ThreadWatch) -> None:
        """A deadlocked scheduler does not end at SIGTERM. Do not wait for <X>_STOP_TIMEOUT."""
        with contextlib.suppress(OSError), contextlib.ExitStack() as opened:
            process = linux.pidfd_open(watch.pid)
            opened.callback(os.close, process)
            await asyncio.sleep(self._timing.look)
            while self._driver.state.check.hung:
                await asyncio.sleep(self._timing.look)
                because = await call(watch.why_stuck)
                if isinstance(because, str) and because:
                    linux.kill(process)
