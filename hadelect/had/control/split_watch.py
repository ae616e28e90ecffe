"""Finds the last split brain of the past 24 hours, for the note in `status`.

A split is found in the members' histories, so the note survives a restart. The histories are read
only after the leader, its term or its rivals have changed, after a peer has returned or restarted,
and after a member's fitness has changed. A member is unfit until its supervisor confirms a kill.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Mapping

from hadelect.core.effects import Emit
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.queries.fitness import unfit_because
from hadelect.core.queries.peers import reaches
from hadelect.core.texts.log_events import Kind, LogEvent, logged
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.texts.sentences import damage_advice
from hadelect.core.vocabulary import ControlleeState, Name
from hadelect.had.control.timeline import (
    DAY,
    MOST_LINES,
    PoolHistory,
    ReadHistory,
    milestones_of_the_day,
)
from hadelect.had.driver import Driver
from hadelect.reports.history.history_file import entry_of
from hadelect.reports.history.milestones import Mark
from hadelect.reports.history.runs import CLOCK_SLACK, Answers, leaderships
from hadelect.reports.history.splits import Split, splits
from hadelect.reports.status.reply import leads_or_follows
from hadelect.system.clock import seconds_of, stamp_of
from hadelect.system.threads import NoThreadError, in_a_daemon_thread

# The wait before the histories are read, so that a failover can end and be written into them.
SETTLE_SECONDS = CLOCK_SLACK + 1
# The pauses before further reads, while a reachable member has not sent its history.
RETRY_SECONDS = (10.0, 60.0, 600.0)


@frozen_struct
class CurrentLeader:
    name: Name
    runs_since: float | None  # When its scheduler started, on its own clock. None if none runs.
    # The same time for each other member that says that its scheduler runs.
    rivals: Mapping[Name, float | None] = {}


@frozen_struct
class ClockReading:
    """What a member's clock showed when we read its history, and how far it was ahead of ours."""

    shown: float
    ahead: float = 0.0


def last_split(
    known: Mapping[Name, ReadHistory], leader: CurrentLeader, now: float, noted: Split | None = None
) -> Split | None:
    """Return the newest split that has ended, according to these histories of the last day.

    The earlier result `noted` is withdrawn, unless the lines that have shown it are gone.
    """
    answered = frozenset(name for name, one in known.items() if not one.trouble)
    starts = {leader.name: leader.runs_since, **leader.rivals}
    active = {
        str(name): since - known[name].ahead
        for name, since in starts.items()
        if name in answered and since is not None
    }
    answers = Answers(now, answered, active)
    found = splits(leaderships(milestones_of_the_day(known, now), answers), answers)
    ended = [split for split in found if not split.lasts]
    if noted and any(_has_lost_lines(known.get(Name(one)), noted) for one in noted.members):
        ended.append(noted)
    return max(ended, key=lambda split: split.end, default=None)


def _has_lost_lines(history: ReadHistory | None, split: Split) -> bool:
    """Return whether the member was removed, or newer lines have displaced those of the split."""
    if history is None:
        return True
    oldest = entry_of(history.lines[0]) if len(history.lines) >= MOST_LINES else None
    return oldest is not None and (seconds_of(oldest["time"]) or 0) - history.ahead > split.begin


def notes(split: Split | None, now: float, *, shares_state: bool = False) -> list[str]:
    if split is None or now - split.end > DAY:
        return []
    end = stamp_of(int(split.end))
    when = f"at {end}" if split.seconds is None else f"for {split.seconds:.1f} s, until {end}"
    both = " and ".join(split.members)
    ran = "both ran" if split.is_certain else "may both have run"
    advice = damage_advice() if shares_state else f"see `{HADELECT} history --moves`"
    return [f"split brain: {both} {ran} a scheduler {when}; {advice}"]


def pause_in(
    split: Split, history: ReadHistory, before: ClockReading, now: float
) -> LogEvent | None:
    """Return the event that records `split`, if the clock of the stopped member has stood still.

    The histories no longer show such a split once that clock is corrected. `history` is that of the
    stopped member, and `before` is from our previous read of that history.
    """
    old, end = split.stopped, split.end
    behind = before.ahead - history.ahead
    if behind < CLOCK_SLACK or not split.ended_by or old.term > split.remaining.term:
        return None
    # The clock may have become wrong only after the kill: since our last read, or by a reboot.
    own = milestones_of_the_day({Name(old.member): history}, now)
    has_restarted = any(one.kind is Mark.STARTED and one.at > end for one in own)
    if has_restarted or end + history.ahead <= before.shown:
        return None
    ago, behind_ms = round(1000 * (now - end)), round(1000 * behind)
    return logged(Kind.RIVAL_WAS_PAUSED, rival=old.member, ended_ms=ago, behind_ms=behind_ms)


class SplitWatch:
    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._changed = asyncio.Event()
        self._term: tuple[Name, int, set[Name]] | None = None  # With the leader's rivals.
        self._peers: dict[Name, str] = {}  # The id of each reachable peer's present run of HAD.
        self._unfit: set[Name] = set()
        self._last: Split | None = None
        self._started_at = time.time()
        self._clocks: dict[Name, ClockReading] = {}

    def notes(self, now: float) -> list[str]:
        """Return the note about the last split, if any. Any thread may call this."""
        return notes(self._last, now, shares_state=self._driver.rules.shares_state)

    def look(self) -> None:
        """Notice a new leader or a peer that has returned. Call this about once a second."""
        rules, state, now = self._driver.rules, self._driver.state, self._driver.now
        leader = self._leader()
        term = (leader.name, state.term, set(leader.rivals)) if leader else None
        peers = {peer.name: peer.life for peer in state.peers if reaches(rules, peer, now)}
        unfit = {peer.name for peer in state.peers if peer.peer_state and not peer.peer_state.fit}
        unfit |= {rules.me} if unfit_because(rules, state) else set()
        has_returned = not peers.items() <= self._peers.items()
        if term and (term != self._term or unfit != self._unfit or has_returned):
            self._changed.set()
        self._term, self._peers, self._unfit = term, peers, unfit

    async def keep(self, history: PoolHistory, write: Callable[[Emit], None]) -> None:
        """Read the histories after each change, until the task is cancelled."""
        retries: list[float] = []
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(retries.pop(0) if retries else None):
                    await self._changed.wait()
                retries = list(RETRY_SECONDS)
            self._changed.clear()
            await asyncio.sleep(SETTLE_SECONDS)
            with contextlib.suppress(NoThreadError):
                if await self._read(history, write):
                    retries = []

    async def _read(self, history: PoolHistory, write: Callable[[Emit], None]) -> bool:
        """Look for a split, and return whether each reachable member has sent its history."""
        leader, now = self._leader(), time.time()
        if leader is None:
            return False
        known = await history.read()
        if self._leader() != leader:
            return False
        found = await in_a_daemon_thread(
            "splits", lambda: last_split(known, leader, now, self._last)
        )
        self._last = found
        if found and (
            event := await in_a_daemon_thread("splits", lambda: self._pause(found, known))
        ):
            write(Emit(self._driver.state.role, self._driver.state.term, event, warning=True))
            self._last = replace(found, is_certain=False)
        self._clocks |= {
            name: ClockReading(now + one.ahead, one.ahead)
            for name, one in known.items()
            if not one.trouble
        }
        reachable = {self._driver.rules.me, *self._peers}
        return not any(one.trouble for name, one in known.items() if name in reachable)

    def _pause(self, split: Split, known: Mapping[Name, ReadHistory]) -> LogEvent | None:
        rival = Name(split.stopped.member)
        if split.remaining.member != self._driver.rules.me or rival not in known:
            return None
        before = self._clocks.get(rival, ClockReading(self._started_at))
        return pause_in(split, known[rival], before, time.time())

    def _leader(self) -> CurrentLeader | None:
        rules, state, now = self._driver.rules, self._driver.state, self._driver.now
        if state.leader is None or not leads_or_follows(state, now):
            return None
        reports = {rules.me: state.controllee} | {
            peer.name: peer.peer_state.controllee
            for peer in state.peers
            if peer.peer_state and reaches(rules, peer, now)
        }
        starts = {
            name: seconds_of(report.since)
            for name, report in reports.items()
            if report.state is ControlleeState.RUNNING
        }
        runs_since = starts.pop(state.leader, None)
        return CurrentLeader(state.leader, runs_since, starts)
