"""Keeps checking whether users are served, and whether this member could serve them.

1. Every member queries the scheduler as a user would, and checks its own machine. Both are methods
   of the scheduler's module (a `Service`). They run in threads, so they never delay a heartbeat.
2. A problem must last for some time before the member acts on it (findings.py). Only the check
   before a planned move acts on a new problem at once.
3. The members tell each other what they find. verdict.py decides what follows from these reports.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any

from hadelect.config.model import Config
from hadelect.core.events import MakeWay, ReadinessChanged, ServiceChanged, ServiceLogged
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.messages import Facts, JobIds, ServiceReport
from hadelect.core.queries.peers import reaches
from hadelect.core.queries.ranking import candidates, turn_of
from hadelect.core.scheduler.marks import last_start
from hadelect.core.state import State
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import ActionKind, ControlleeState, Millis, Name, Outcome
from hadelect.had.driver import Driver, Observer
from hadelect.had.service.actions import ActionDeps, ServiceActions, Supervisor, call
from hadelect.had.service.after_loss import AfterLoss
from hadelect.had.service.findings import CheckTiming, Comparison, Findings, SetupMatch
from hadelect.had.service.hangs import HangWatch
from hadelect.had.service.saved_jobs import SavedJobs
from hadelect.had.service.upgrade_copy import UpgradeCopy
from hadelect.had.service.verdict import (
    AGREEING,
    UNCOMPARED,
    UNPROVED,
    blames_leader,
    cannot_reach,
    report_of,
    served_peers,
    unserved_peers,
    verdict_on,
    who_is_answered,
)
from hadelect.schedulers.service import Conversion, Obstacle, QueryResult, Service, Severity
from hadelect.state_dir.ledger import MENTIONED_SECONDS, Ledger
from hadelect.system.waiting import await_until

CHECK_SECONDS = 5.0  # The limit for a query or a check before a planned move or a start.


@frozen_struct
class LocalCheck:
    """The result of one check whether this machine could run the scheduler."""

    obstacles: tuple[Obstacle, ...]
    facts: Facts = ()  # The values of the set-up that members compare, such as the release.
    comparison: Comparison = Comparison()
    # The scheduler's next job id, or 0 if it is unknown, as on every standby.
    next_id: int = 0


@frozen_struct
class WatchDeps:
    driver: Driver
    config: Callable[[], Config]
    readiness: Callable[[ReadinessChanged], None]
    warn: Callable[[str], None]
    awaits_return: Callable[[], bool]  # A drill is to bring the scheduler back to this member.
    timing: CheckTiming = CheckTiming()


def _readiness(obstacle: Obstacle) -> ReadinessChanged:
    is_unable = obstacle.severity >= Severity.UNABLE
    return ReadinessChanged(obstacle.text, is_unable, obstacle.name.value)


class ServiceWatch(Observer):
    """Queries the scheduler and checks this machine, and tells the core what it finds.

    On the leader, it also hands over if this machine cannot serve users, watches for a hang,
    and cleans up after a loss. It must be created inside a running event loop.
    """

    def __init__(self, service: Service, deps: WatchDeps) -> None:
        self._service = service
        service.is_in_daemon = True
        self._deps = deps
        self._driver, self._timing = deps.driver, deps.timing
        self.ledger = Ledger(deps.config().state_dir, deps.warn)
        self.actions: ServiceActions | None = None
        self._runs_on: Name | None = None  # Where the scheduler runs, as far as we know.
        self._of_run: list[asyncio.Task[None]] = []  # These tasks end when that scheduler stops.
        self._hangs = HangWatch(service, deps.driver, deps.config, deps.timing)
        self._after_loss = AfterLoss(service, deps.driver.hear, deps.timing)
        self._findings = Findings(deps.timing)
        # The last known leader and its facts. They stay while no leader is reachable.
        self._leaders: tuple[Name, Facts] | None = None
        self._judged_under: Name | None = None  # The leader when the last judged check began.
        self._gravest: Obstacle | None = UNPROVED  # From the last verdict.
        self._ran_with: Facts = ()  # The facts of the member on which a scheduler ran last.
        self._upgrade_copy = UpgradeCopy(deps.driver, deps.config)
        self._has_news = asyncio.Event()  # Setting this starts the next local check at once.
        self._report = ServiceReport()
        self._published: ServiceReport | None = None

    def attach(self, supervisor: Supervisor) -> ServiceActions:
        """Create the object that runs the hooks and probes for this kind of scheduler.

        A head node is also reported as not ready, because the scheduler has not answered it yet.
        """
        deps = ActionDeps(
            self._service,
            self.ledger,
            self._driver.hear,
            self._publish,
            self._has_own_probe,
            self._before_conversion,
            lambda: last_start(self._driver.rules, self._driver.state).term,
            self._final_states,
        )
        self.actions = ServiceActions(deps, supervisor)
        self._publish()
        if not self._driver.rules.never_leads:
            self._deps.readiness(_readiness(UNPROVED))
        return self.actions

    async def keep(self) -> None:
        # An earlier HAD may have died while its scheduler ran.
        left = [self.actions.undo_preparations()] if self.actions else []
        try:
            await asyncio.gather(
                *left, self._check_again_and_again(), self._name_lost_jobs(), self.ledger.keep()
            )
        finally:
            for task in self._of_run:
                task.cancel()
            self._hangs.close()
            if self.actions is not None:
                self.actions.close()

    def _has_own_probe(self) -> bool:
        return ActionKind.CHECK.value in dict(self._deps.config().actions)

    def _final_states(self) -> list[str]:
        heard = (peer.peer_state for peer in self._driver.state.peers)
        return [one.service.final_state for one in heard if one and one.service]

    @property
    def _leads(self) -> bool:
        return self._driver.state.leading is not None

    def _publish(self) -> None:
        """If our ServiceReport has changed, give it to the core, which sends it to the peers."""
        self._service.is_misread = self.ledger.newest.is_misread
        self._after_loss.hear(self.ledger.newest)
        self._report = replace(
            self._report,
            ids=self.ledger.newest,
            remedies=self._hangs.remedies,
            final_state=self.actions.final_state if self.actions else "",
        )
        if self._report != self._published:
            self._published = self._report
            self._driver.hear(ServiceChanged(self._report))

    def stepped(self, old: State, new: State) -> None:
        for peer in new.peers if new.peers is not old.peers else ():
            report = peer.peer_state.service if peer.peer_state else None
            if report is not None and peer.name == new.leader:
                self._hangs.remedies = report.remedies
            if report is not None and self._hear_ids(report.ids, new):
                self._publish()
        self._service.pid = new.controllee.pid
        if (runs_on := self._where_it_runs(new)) != self._runs_on:
            self._begin_run(runs_on)
        if new.leader != old.leader and self._is_uncompared(new):
            self._tell_readiness(new)
            self._has_news.set()

    def _is_uncompared(self, state: State) -> bool:
        """Return whether this member is the primary, and has made no check under its leader."""
        rules = self._driver.rules
        return rules.primary == rules.me and state.leader not in {
            None,
            rules.me,
            self._judged_under,
        }

    def _tell_readiness(self, state: State) -> None:
        gravest = self._gravest or (UNCOMPARED if self._is_uncompared(state) else None)
        self._deps.readiness(_readiness(gravest) if gravest else ReadinessChanged(""))

    def _hear_ids(self, ids: JobIds, state: State) -> bool:
        """Give a peer's entry to the ledger, and return whether the ledger may have changed."""
        runs_here = state.leading is not None and state.controllee.state is ControlleeState.RUNNING
        is_contested = runs_here and self.ledger.contest(ids, state.term)
        return is_contested or self.ledger.hear(ids, self._service.later_id)

    def _where_it_runs(self, state: State) -> Name | None:
        rules, controllee = self._driver.rules, state.controllee
        if state.leading is None and state.leader is not None and state.leader in rules.others:
            peer = state.peer(state.leader)
            if peer.peer_state and reaches(rules, peer, state.now):
                controllee = peer.peer_state.controllee
        return state.leader if controllee.state is ControlleeState.RUNNING else None

    def _begin_run(self, runs_on: Name | None) -> None:
        """Restart the tasks that query and watch the scheduler, because it has started or stopped.

        `runs_on` is the member where the scheduler runs, or None if it has stopped. The answers of
        the previous scheduler are forgotten. Its tasks are cancelled, because a query to that
        scheduler may hang for half a minute.
        """
        for task in self._of_run:
            task.cancel()
        self._runs_on = runs_on
        self._after_loss.begin_run()
        self._findings.begin_run(time.monotonic(), runs=runs_on is not None)
        self._hangs.begin_run()
        self._has_news.set()
        parts: list[Coroutine[Any, Any, None]] = [self._ask_again_and_again()] if runs_on else []
        if runs_on == self._driver.rules.me:
            watches = (self._hangs, self._after_loss)
            parts += [*(one.keep(self._is_served) for one in watches), self._tend()]
        self._of_run = [asyncio.get_running_loop().create_task(part) for part in parts]

    # --- Are users served? ---

    async def _ask(self, seconds: float | None = None) -> QueryResult:
        answer = await call(partial(self._service.ask, leads=self._leads), seconds)
        if isinstance(answer, Exception):
            is_late = isinstance(answer, TimeoutError)
            return QueryResult(
                Outcome.FAILED if is_late else Outcome.UNKNOWN,
                f"the scheduler cannot be queried: {answer}",
            )
        return answer

    async def _ask_again_and_again(self) -> None:
        has_served = False
        while True:
            answer, now = await self._ask(), time.monotonic()
            was_unserved = self._findings.unserved(now)
            self._findings.note(now, answer)
            if answer.outcome is Outcome.DONE:
                if was_unserved or not has_served:
                    self._has_news.set()
                if self._leads and not has_served and self.actions is not None:
                    self.actions.unanswered = 0
                    name = self._driver.rules.identity.controllee
                    self._driver.hear(ServiceLogged(logged(Kind.SERVES, scheduler=name)))
                has_served = True
            if self._leads:
                await self._hangs.note(answer)
            await asyncio.sleep(self._timing.ask if self._is_served() else self._timing.local_check)

    def can_query(self) -> bool:
        """Return whether queries should work here. On a witness, only an answer shows that."""
        answer = self._findings.answer
        return not self._driver.rules.never_leads or bool(answer and answer.outcome is Outcome.DONE)

    async def wait_for_answer(self, seconds: float) -> str:
        """Query the scheduler until it answers, and return "". After `seconds`, return why not."""
        because = f"no answer within {seconds:g} s"

        async def is_answered() -> bool:
            nonlocal because
            answer = await self._ask()
            because = answer.because or because
            return answer.outcome is Outcome.DONE

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):  # It also ends a query that hangs.
                if await await_until(is_answered, seconds, self._timing.local_check / 5):
                    return ""
        return because

    def _is_served(self) -> bool:
        return self._findings.is_served(time.monotonic())

    # --- Could this member serve? ---

    async def _check_again_and_again(self) -> None:
        while True:
            self._has_news.clear()
            runs_on, state = self._runs_on, self._driver.state
            if state.leader and (report := report_of(self._driver.rules, state, state.leader)):
                self._leaders = (state.leader, report.facts)
            self._leaders = None if self._leads else self._leaders
            if runs_on and self._leaders and self._leaders[0] == runs_on:
                self._ran_with = self._leaders[1]
            checking = asyncio.ensure_future(call(self._check_locally, seconds=None))
            while not (await asyncio.wait([checking], timeout=self._timing.unserved))[0]:
                hangs = "its checks of the scheduler's files hang; does that disk answer?"
                await self._judge(self._failed_check(hangs))
            checked = checking.result()
            if isinstance(checked, Exception):
                checked = self._failed_check(f"its checks have failed: {checked}")
            if self._runs_on == runs_on == self._driver.rules.me:
                self._ran_with = checked.facts
            self._judged_under = state.leader
            await self._judge(self._with_ids(checked) if self._runs_on == runs_on else checked)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._timing.local_check):
                    await self._has_news.wait()

    def _check_locally(self) -> LocalCheck:
        """Check this machine, and compare its set-up with the leader's. This blocks."""
        service, runs_on, leaders = self._service, self._runs_on, self._leaders
        obstacles = tuple(service.obstacles(leads=self._leads, in_doubt=not self._is_served()))
        if self._driver.rules.never_leads:
            return LocalCheck(obstacles)
        facts = service.facts(leads=self._leads)
        counter = service.counter() if runs_on == self._driver.rules.me else None
        difference = service.difference(facts, leaders[1], leaders[0]) if leaders else ""
        conversion = service.conversion(facts, leaders[1]) if leaders else ""
        # While a scheduler runs, the set-up also matches if there are no facts to compare with:
        # this member leads, or the leader reports no facts.
        match_if_equal = SetupMatch.SAME if runs_on else SetupMatch.NOT_COMPARED
        comparison = Comparison(
            SetupMatch.DIFFERENT if difference else match_if_equal,
            difference,
            conversion,
            is_downgrade=leaders is not None and service.is_downgrade(facts, leaders[1]),
        )
        next_id = counter.next_id if counter else 0
        return LocalCheck(obstacles, facts, comparison, next_id)

    def _failed_check(self, because: str) -> LocalCheck:
        return LocalCheck(
            (Obstacle(Severity.NOT_READY, because, FaultName.CHECKS_FAIL),), self._report.facts
        )

    def _with_ids(self, checked: LocalCheck) -> LocalCheck:
        """Record the next job id for all members, and return `checked`, perhaps with more faults.

        If that id has gone backwards, it is not recorded, and a fault that degrades the pool is
        added. On the leader, warnings are added about repairs that could not be made.
        """
        known, actions = self.ledger.newest, self.actions
        if actions is not None and self._leads:
            texts = filter(None, (actions.unrepaired, *self._after_loss.left_over))
            warnings = (Obstacle(Severity.WARNING, text, FaultName.NOT_REPAIRED) for text in texts)
            checked = replace(checked, obstacles=(*checked.obstacles, *warnings))
        if not checked.next_id or checked.next_id == known.next_id:
            return checked
        if self._service.later_id(checked.next_id, known.next_id) == checked.next_id:
            self.ledger.add(replace(known, next_id=checked.next_id, is_closed=False))
            return checked
        text = (
            f"the scheduler gives job ids below {known.next_id}, which may have been given before;"
            f" read the log of its start, then run `{HADELECT} restart`"
        )
        return replace(
            checked,
            obstacles=(
                *checked.obstacles,
                Obstacle(Severity.NOT_READY, text, FaultName.JOB_IDS_GO_BACK),
            ),
        )

    async def _judge(self, checked: LocalCheck) -> None:
        """Decide whether this member is ready, and tell the core and the other members.

        If a lasting fault keeps the leader from serving users, the leader tries to hand over.
        """
        rules, state = self._driver.rules, self._driver.state
        obstacles = (*checked.obstacles, *filter(None, [self._hangs.obstacle]))
        confirmed = self._findings.confirmed(
            time.monotonic(),
            obstacles,
            checked.comparison,
            others=blames_leader(rules, state),
            answered=who_is_answered(rules, state),
        )
        confirmed = replace(confirmed, awaits_return=self._deps.awaits_return())
        verdict = verdict_on(rules, state, confirmed)
        self._report = replace(
            self._report,
            facts=checked.facts,
            unserved=verdict.unserved,
            term=state.term if verdict.unserved else ServiceReport().term,
            faults=tuple([one.fault for one in verdict.faults]),
            warnings=tuple([one.fault for one in verdict.warnings]),
            is_served=confirmed.was_served and not confirmed.unserved,
        )
        self._publish()
        gravest = self._gravest = verdict.gravest
        self._tell_readiness(state)
        if gravest and self._leads and not state.leaving and gravest.severity >= Severity.UNABLE:
            for peer in sorted(candidates(rules, state, state.now), key=partial(turn_of, rules)):
                if await self._make_way(gravest, peer.name):
                    break

    async def _make_way(self, obstacle: Obstacle, to: Name) -> bool:
        """Ask the core to hand over to the standby `to`, and return whether it has agreed.

        Do nothing if the standby's set-up differs from the leader's. While any member gets answers,
        also do nothing if a start on the standby would convert the state to a newer release.
        """
        rules, state = self._driver.rules, self._driver.state
        # The set-ups are compared here, too, because the standby may not have reported a new
        # difference yet.
        if theirs := report_of(rules, state, to):
            compare = partial(self._service.difference, theirs.facts, self._report.facts, rules.me)
            if await call(compare, CHECK_SECONDS):
                return False
        # The leader checks for a conversion itself, because a standby with hadelect 0.4.0 does not
        # report that its scheduler is newer.
        if (self._is_served() or served_peers(rules, state)) and await self.converts_at(to):
            return False
        cannot_save = obstacle.severity is Severity.CANNOT_SAVE
        unsaved_ms = await self._unsaved_ms() if cannot_save else Millis(0)
        because, shows = obstacle.text, obstacle.shows_on_standby
        answer = await self._driver.ask(
            lambda number: MakeWay(number, to, because, cannot_save, unsaved_ms, shows), "hadelect"
        )
        return answer.ok

    async def _unsaved_ms(self) -> Millis:
        """Return how long ago the scheduler has last saved anything, or 0 if that is unknown."""
        saved_at = await call(self._service.last_saved, CHECK_SECONDS)
        seconds = time.time() - saved_at if isinstance(saved_at, float) else 0
        return Millis(max(0, round(seconds * 1000)))

    async def converts_at(self, to: Name) -> bool:
        """Return whether a start on `to` would make the state unreadable for our scheduler."""
        theirs = report_of(self._driver.rules, self._driver.state, to)
        facts = theirs.facts if theirs else ()
        because = await call(partial(self._service.conversion, facts, self._report.facts))
        return isinstance(because, str) and bool(because)

    async def _name_lost_jobs(self) -> None:
        saved = SavedJobs(self._service, self._deps.config().saved_copies)
        while True:
            await asyncio.sleep(self._timing.local_check)
            loss = self.ledger.newest
            is_recent = time.time() - loss.lost_at < MENTIONED_SECONDS
            if self.actions is not None and is_recent and loss.last_void:
                jobs = await call(partial(saved.new_in, loss), seconds=None)
                self.actions.log_lost_jobs(() if isinstance(jobs, Exception) else jobs, loss)

    async def _before_conversion(self) -> str:
        """Save a copy if our start would convert the state. Return why it must not start, or ""."""
        own = await call(partial(self._service.facts, leads=False), CHECK_SECONDS)
        if isinstance(own, Exception):
            own = self._report.facts
        conversion = await call(partial(self._service.conversion_at_start, own, self._ran_with))
        if isinstance(conversion, Exception):
            conversion = Conversion()
        refusal = await self._upgrade_copy.before_start(conversion)
        if conversion.because and not refusal:
            self._ran_with = own
        return refusal

    # --- Before a planned move or a restart ---

    async def own_facts(self) -> Facts:
        """Read this member's facts. If that fails or hangs, return the facts last reported."""
        facts = await call(partial(self._service.facts, leads=self._leads), CHECK_SECONDS)
        return self._report.facts if isinstance(facts, Exception) else facts

    async def examine(self, leader: str, leaders: Facts) -> tuple[str, str]:
        """Check at once whether this standby could take over from `leader` in a planned move.

        `leaders` has the leader's facts. The first returned text says why this standby could not
        serve users. The second says why the scheduler does not answer this standby. Each text is ""
        if there is no such problem.
        """
        lacks, facts, answer = await asyncio.gather(
            call(self._lacks_for_start, CHECK_SECONDS), self.own_facts(), self._ask(CHECK_SECONDS)
        )
        if isinstance(lacks, Exception):
            return f"its checks of the scheduler's files have failed: {lacks}", answer.because
        difference = await call(partial(self._service.difference, facts, leaders, leader))
        return lacks or str(difference), "" if self._deps.awaits_return() else answer.because

    def _lacks_for_start(self) -> str:
        """Return why a new scheduler would not serve users on this machine, or "". This blocks."""
        obstacles = self._service.obstacles(leads=False, in_doubt=True)
        return next((one.text for one in obstacles if one.severity >= Severity.UNABLE), "")

    async def harm_of_restart(self) -> str:
        """Return why this leader's scheduler would not serve users well after a restart, or "".

        A check that ends with an error is no reason to refuse the restart. If the scheduler is
        silent already, this machine's faults are ignored too, because a restart may be what helps.
        """
        answer, checks = self._findings.answer, [self._service.harm_of_move]
        if answer is None or answer.outcome is not Outcome.FAILED:
            checks.append(self._lacks_for_start)
        found = await asyncio.gather(*map(call, checks))
        return next((text for text in found if text and isinstance(text, str)), "")

    async def harm_at(
        self, to: Name, examine: Callable[[Facts], Awaitable[tuple[str, str]]]
    ) -> str:
        """Return why a planned move to `to` would harm the jobs, or "" if no harm is known.

        `examine` runs `ServiceWatch.examine` on that standby.
        """
        rules, state = self._driver.rules, self._driver.state
        if report_of(rules, state, to) is None:
            return ""
        (lacks, unserved), harm = await asyncio.gather(
            examine(await self.own_facts()), call(self._service.harm_of_move)
        )
        if harm and isinstance(harm, str):
            return harm
        if lacks or not unserved or len(unserved_peers(rules, state)) >= AGREEING:
            return lacks
        if await self.converts_at(to):  # Its newer commands may not work with our scheduler.
            return ""
        serves_here = (await self._ask(CHECK_SECONDS)).outcome is Outcome.DONE
        return cannot_reach(rules.me, unserved) if serves_here else ""

    # --- On the leader ---

    async def _tend(self) -> None:
        """Call `Service.tend` at intervals while the scheduler answers, until cancelled.

        An error is not logged, because the other checks find its cause.
        """
        while True:
            is_served = self._is_served()
            if is_served:
                agrees, known = await call(self._service.confirms_counter), self.ledger.newest
                if isinstance(agrees, bool) and agrees is known.is_misread:
                    # `is_misread` changes, so the id that was recorded so far cannot be trusted.
                    self.ledger.add(replace(known, next_id=0, is_misread=not agrees))
                    self._publish()
                await call(self._service.tend, seconds=None)
            await asyncio.sleep(self._timing.tend if is_served else self._timing.local_check / 5)
