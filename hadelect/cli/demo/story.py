"""Makes the leader of the demo's pool fail, and tells what happens.

The demo only starts members, sends them signals, and reads. Who runs the scheduler, and all times,
come from the journal that the toy schedulers write. Reasons come from the members' histories.
"""

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import cycle

from hadelect.admin.client.calls import ask_all
from hadelect.admin.client.failure import Exit, Failure
from hadelect.cli.demo.journal import Gap, Run, gap_after, recent
from hadelect.cli.demo.pool import Blow, DemoPool
from hadelect.cli.demo.result import Failover, duration
from hadelect.config.model import Config, failover_bound
from hadelect.config.schema import DEFAULT_LEASE, LONG_LEASE
from hadelect.reports.faults.health import Health, HealthCode, judge_pool
from hadelect.reports.status.merge import merge_answers
from hadelect.system.waiting import wait_until

PATIENCE_SECONDS = 30.0  # What a busy machine may add to the configured length of a failover.
HISTORY_SECONDS = 2.0  # A leader writes its history a moment after the election.
POLL_SECONDS = 0.1
METRIC = "hadelect_is_leader"

_VERBS = {"SIGKILL": "kills", "SIGSTOP": "freezes", "SIGTERM": "stops"}
# The sentence for each cause in a history.
_REASONS = {
    "notice": "The supervisor of {old} reported that the scheduler had ended.",
    "resign": "The daemon of {old} reported that its scheduler had ended, and resigned.",
    **dict.fromkeys(("handover", "shutdown"), "{old} stopped its scheduler, and handed over."),
    "primary": "{old} handed over, because HAD_USE_PRIMARY makes cm1 the preferred leader.",
    "silence": "{old} was silent until its lease had ended.",
}


@dataclass
class Story:
    pool: DemoPool
    config: Config
    say: Callable[[str], None]
    is_interrupted: Callable[[], bool]
    pause: float  # Seconds before each fault.
    failovers: list[Failover] = field(default_factory=list)
    running: Run = field(init=False)  # The last scheduler that the reader was told of.

    def tell(self) -> None:
        """Show the election, a killed leader and a frozen leader."""
        self._elect()
        self._settle()
        self._ask()
        self._fail(Blow.KILL_SUPERVISOR)
        self._ask()
        self.say("")
        self._recover()
        self._settle()
        self._fail(Blow.FREEZE_DAEMON)
        self._recover()
        self._settle()

    def repeat(self, seconds: float) -> None:
        """Cause all kinds of faults in turn for this long after the election, but at least one."""
        self._elect()
        end = time.monotonic() + seconds
        for blow in cycle(Blow):
            self._settle()
            if self.failovers and time.monotonic() > end:
                return
            self._fail(blow)
            self._recover()

    def _elect(self) -> None:
        first, *_, last = self.pool.members
        self.say(
            f"The demo starts the members {first.label} to {last.label} on this machine. They elect"
            " a leader, and only the leader runs the scheduler, here a toy. Each member's HAD has"
            " two processes: the daemon votes, and the supervisor starts and kills the scheduler."
        )
        self.say(
            "A leader must keep renewing its right to lead, the lease. It lasts"
            f" {self.config.lease:g} s here. Real pools use {DEFAULT_LEASE} s by default, or"
            f" {LONG_LEASE} s for a scheduler that stores jobs."
        )
        if not self.pool.fenced:
            self.say(
                "The kernel does not let the demo isolate the scheduler's processes, so the demo"
                " sets HAD_ALLOW_UNFENCED. Do not copy that to a real pool."
            )
        self.say(f"To look closer: hadelect status --config {first.config}")
        self.pool.start()
        self._wait(lambda: self._newest() or not all(one.is_up() for one in self.pool.members))
        self.pool.require_all_up()
        if (run := self._newest()) is None:
            self.pool.keep = True
            raise Failure(f"no scheduler has started; see {self.pool.directory}", Exit.REFUSED)
        self.running = run
        self.say("")
        self.say(f"{self._label(run)} has won the election, and runs the scheduler.")

    def _ask(self) -> None:
        """Say what `hadelect leader` and the metrics answer."""
        answer = self.pool.member(self.running.member).ask_for_leader()
        named = "".join(f", which is {it.label}" for it in self.pool.members if it.name == answer)
        self.say(f'  `hadelect leader` answers "{answer}"{named}.')
        *values, last = (
            f"{member.metric(METRIC) or 'unavailable'} on {member.label}"
            for member in self.pool.members
        )
        self.say(f"  The metric {METRIC} is {', '.join(values)} and {last}.")

    def _fail(self, blow: Blow) -> None:
        old = self._newest() or self.running
        member = self.pool.member(old.member)
        if old.term != self.running.term:
            self.say(f"  Meanwhile, {member.label} has won an election that was not planned.")
        number, process = blow.value
        verb = _VERBS[number.name]
        self.say("")
        self.say(f"The demo {verb} the {process} of the leader {member.label} ({number.name}).")
        hit_at = time.monotonic_ns()
        member.hit(blow)
        gap = self._wait_for_next(old)
        failover = Failover(blow, member.name, gap, self._cause(gap.after) if gap else "")
        self.failovers.append(failover)
        if gap is None:
            return
        if blow is Blow.FREEZE_DAEMON:
            ran = duration(max(0, gap.start - hit_at))
            self.say(f"  The scheduler must end before the lease does. It ended after {ran}.")
        self._tell_move(gap, failover.cause)

    def _recover(self) -> None:
        last = self.failovers[-1]
        member = self.pool.member(last.struck)
        member.recover(last.blow)
        if last.blow is Blow.FREEZE_DAEMON:
            self.say(f"The demo wakes {member.label} up (SIGCONT).")
        elif last.blow is not Blow.KILL_DAEMON:  # The supervisor replaces a killed daemon.
            self.say(f"The demo starts {member.label} again.")

    def _settle(self) -> None:
        """Wait for the return of the primary, for a healthy pool, and for the end of the pause."""
        end = time.monotonic() + self.pause
        moves_back = self.config.use_primary and self.running.member != self.pool.members[0].name
        if moves_back and (gap := self._wait_for_next(self.running)):
            self._tell_move(gap, self._cause(gap.before, "PASSIVE"))
        if not self._wait(lambda: self._health().code == HealthCode.OK):
            health = self._health()
            self.say(f"  The pool is not healthy: {'; '.join(health.faults) or health.line}")
        self._wait(lambda: False, end - time.monotonic())

    def _tell_move(self, gap: Gap, cause: str) -> None:
        old, new = self._label(gap.before), self._label(gap.after)
        if cause in _REASONS:
            self.say("  " + _REASONS[cause].format(old=old))
        did = "took over" if gap.moved else "started the scheduler again"
        self.say(f"  {new} {did}. No scheduler ran for {duration(gap.length)}.")
        self.running = gap.after

    def _wait_for_next(self, old: Run) -> Gap | None:
        """Return the gap between `old` and the next scheduler, or say why there is none."""

        def look() -> Gap | bool:
            verdict = recent(self.pool.journal)
            return gap_after(verdict, old) or bool(verdict.overlaps)

        found = self._wait(look)
        if isinstance(found, Gap):
            return found
        self.say("  Two schedulers ran at once." if found else "  No other member took over.")
        return None

    def _wait[T](self, ask: Callable[[], T], seconds: float | None = None) -> T:
        """Return the first true answer, or the last one. Raises KeyboardInterrupt after Ctrl-C."""
        if seconds is None:
            seconds = failover_bound(self.config) + self.config.preempt_delay + PATIENCE_SECONDS
        answer = wait_until(ask, seconds, POLL_SECONDS, lambda it: it or self.is_interrupted())
        if self.is_interrupted():
            raise KeyboardInterrupt
        return answer

    def _newest(self) -> Run | None:
        return max(recent(self.pool.journal).runs, key=lambda run: run.last, default=None)

    def _label(self, run: Run) -> str:
        return self.pool.member(run.member).label

    def _cause(self, run: Run, role: str = "LEADER") -> str:
        member = self.pool.member(run.member)
        return self._wait(lambda: member.cause(run.term, role), HISTORY_SECONDS)

    def _health(self) -> Health:
        return judge_pool(merge_answers(asyncio.run(ask_all(self.pool.members[0].view))))
