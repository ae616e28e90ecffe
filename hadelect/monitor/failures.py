"""What the histories of all members show: failures of the high availability itself.

Law 1: pure functions. All events of the time that is judged are judged anew at each run, so a
       history that could only be read later changes the picture, not the rules.
Law 2: what is not known is no failure: a scheduler runs until something shows that it does not.
Law 3: an order of an operator, a clean stop and a restart are no failures.

To add something that lasts until a member says that it is over, such as a pause: two kinds with
their `PATTERNS`, a name in `What`, a row in `CONDITIONS`, one in docs/admin/monitor.md.
"""

import re
import zlib
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum
from itertools import islice
from typing import Any

from hadelect.core.frozen import dataclass, replace
from hadelect.core.queries import UNKNOWN_LAG_SECONDS
from hadelect.core.vocabulary import MAX_TERM, Cause, Role
from hadelect.runtime.clock import seconds_of

# --- What a line of a history means ---
#
# Law 1: roles and causes are read from the line's keys, which every release keeps. Only this file
#        knows the texts, those of release 0.1.0 included; tests compare them with recorded traces.
# Law 2: a line that says nothing about a failure gives no event.
# Law 3: times are seconds since 1970 by this machine's clock: a member's clock is corrected by what
#        it was ahead when its history was read.

Facts = Mapping[str, str | None]
LONGEST_TEXT = 4000  # Only against a faulty member: a reason with a program's output is shorter.
LONGEST_NAME = 255
RIVAL = re.compile(r"(?P<other>\S+) leads")


class Kind(Enum):
    # The member and its leadership.
    STARTED = "started"
    READY = "ready"  # Nothing of an earlier run is left.
    LEADS = "leads"
    LEFT = "left"  # It leads no more. `other`: the leader that it met.
    NAMED = "named"  # A leader begins to resign and names its successor (`other`).
    RIVAL = "rival"  # It met the leader `other`, and stays.
    FOLLOWS = "follows"  # It hears the leader `other`.
    LOST = "lost"  # It stands for election: the leader `other` was there until then.
    # What the pool agreed on.
    PAUSED = "paused"  # `other` keeps the scheduler.
    UNPAUSED = "unpaused"  # The pool is not paused, or not any more.
    GIVEN_UP = "given_up"  # An operator ended the wait for a dead holder, with --lost.
    # The scheduler.
    RUNS = "runs"
    ENDED = "ended"
    STUCK = "stuck"  # It cannot be killed.
    PROBE_FAILED = "probe_failed"
    PROBE_PASSED = "probe_passed"
    # What stands beside it.
    HOOK_FAILED = "hook_failed"  # `other` is the hook.
    DISK_FAILED = "disk_failed"
    DISK_WORKS = "disk_works"
    STATE_BEHIND = "state_behind"  # Its copy of the replicated state.
    STATE_WELL = "state_well"
    STATE_LOST = "state_lost"  # The last changes may be nowhere else.


@dataclass(frozen=True, slots=True)
class Event:
    at: float
    member: str
    kind: Kind
    term: int
    text: str = ""
    cause: str = ""
    other: str = ""
    doubt: float = 0.0  # Seconds by which `at` may be wrong: its clock was corrected meanwhile.


# The first that matches the whole text counts. `silence`: for how long nothing was heard before.
PATTERNS = tuple(
    (kind, re.compile(pattern, re.DOTALL))
    for kind, pattern in (
        (Kind.RUNS, r"\w+ runs(, pid \d+)?"),
        (Kind.ENDED, r"\w+ ended: .*"),
        (Kind.STUCK, r"stop_failed: .*"),
        (Kind.NAMED, r"stops its controllee, in favour of (?P<other>\S+): .*"),
        (Kind.FOLLOWS, r"(?P<other>\S+) leads (term |\(term )\d+.*"),
        (Kind.LOST, r"no Alive from (?P<other>\S+) for (?P<silence>\d+\.\d) s"),
        (Kind.LOST, r"no more word of (?P<other>\S+), which only others heard"),
        (Kind.LOST, r"(?P<other>\S+) resigned from term \d+: .*"),
        (Kind.LOST, r"death notice of (?P<other>\S+), term \d+"),
        (Kind.PAUSED, r"list \d+[^;]*; lease \S+ s; paused: (?P<other>\S+) keeps .*"),
        (Kind.UNPAUSED, r"list \d+[^;]*; lease .*"),
        (Kind.UNPAUSED, r"the pause is over and .*"),
        (Kind.GIVEN_UP, r"\S+ is gone, others may lead again: .*"),
        (Kind.PROBE_FAILED, r"the probe of \w+ (failed|tells nothing): .*"),
        (Kind.PROBE_FAILED, r"\w+ hangs: \d+ probes in a row failed .*"),
        (Kind.PROBE_PASSED, r"\w+ is well again"),
        (Kind.HOOK_FAILED, r"(?P<other>HAD_\w+) failed[: ].*"),
        (Kind.DISK_FAILED, r"the state directory does not take writes: .*"),
        (Kind.DISK_WORKS, r"the state directory takes writes again"),
        (Kind.STATE_WELL, r"its copy of the state is well: .*"),
        (Kind.STATE_BEHIND, r"its copy of the state cannot be kept up to date: .*"),
        (Kind.STATE_BEHIND, r"the replication daemon does not answer.*"),
        (Kind.STATE_BEHIND, r"the newest state cannot be had from .*"),
        (Kind.STATE_BEHIND, r"the state is missing: .*"),
        (Kind.STATE_BEHIND, r"its state, \S+, is of a later leadership than .*"),
        (Kind.STATE_BEHIND, r"somebody writes to STATE_FILE here .*"),
        (Kind.STATE_BEHIND, r"(state \S+ is out of reach, and )?\S+ here is too old.*"),
        (Kind.STATE_BEHIND, r"\w+ is not started, its state is not ready: .*"),
        (Kind.STATE_LOST, r"its last state may be nowhere else; .*"),
    )
)


@dataclass(frozen=True, slots=True)
class Source:
    """The member whose history was read, and its clock."""

    member: str
    now: float  # This machine's clock.
    ahead: float = 0.0  # Seconds.
    doubt: float = 0.0  # By how much `ahead` has changed since the last run.


def event_of(entry: Mapping[str, Any], source: Source) -> Event | None:
    """`entry` is a line that runtime.telemetry.history has checked."""
    at = seconds_of(entry["time"])
    if at is None:
        return None
    because, cause = entry["because"], entry.get("cause")
    found = _kind_of(entry, because)
    if found is None:
        return None
    kind, facts = found
    return Event(
        at=min(at - source.ahead, source.now) - float(facts.get("silence") or 0),
        member=source.member,  # What a line claims does not count.
        kind=kind,
        term=max(0, min(entry["term"], MAX_TERM)),
        text=because[:LONGEST_TEXT],
        cause=cause if isinstance(cause, str) else "",
        other=(facts.get("other") or "")[:LONGEST_NAME],
        doubt=source.doubt,
    )


def _kind_of(
    entry: Mapping[str, Any], because: str
) -> tuple[Kind, Mapping[str, str | None]] | None:
    role, was = entry["role"], entry.get("was")
    if role == Role.PRE.value and entry.get("cause") == Cause.BOOT.value:
        return Kind.STARTED, {}
    if was == Role.PRE.value:
        return Kind.READY, {}
    met = entry.get("cause") == Cause.SPLIT_BRAIN.value and RIVAL.match(because)
    if was == Role.LEADER.value != role:
        return Kind.LEFT, met.groupdict() if met else {}
    if role == Role.LEADER.value and met:
        return Kind.RIVAL, met.groupdict()
    if role == Role.LEADER.value and was not in (None, role):
        return Kind.LEADS, {}
    for kind, pattern in PATTERNS:
        if match := pattern.fullmatch(because):
            return kind, match.groupdict()
    return None


# --- All failures ---

HOUR = 3600.0
GRACE = 1.0  # Seconds without a scheduler beyond the promised bound: hosts are busy.
CLOCK_SLACK = 2.0  # Seconds that schedulers may overlap by their members' corrected clocks.
CLOCKS_APART = 2.0  # Seconds between two members' clocks. Half of it ends the failure.
MUTE = 15.0  # Seconds for which votes may not count after the start of a whole pool.
SHORTEST_RUN = 1.0  # Seconds: a scheduler that ends sooner has failed to start.
FLAPS = 3  # So many changes of the leader within an hour that nobody ordered.
RELAPSE = 300.0  # Seconds: what fails again so soon has not been well.
PAUSE_PATIENCE = 3600.0  # Seconds: a longer pause may have been forgotten.
STATE_PATIENCE = 60.0  # Seconds: a replication daemon that restarts is no failure.


class What(Enum):
    """The key of a failure in JSON and in the state file."""

    NO_ANSWER = "no_answer"  # Of any member.
    NO_SCHEDULER = "no_scheduler"
    TWO_SCHEDULERS = "two_schedulers"
    STOP_FAILED = "stop_failed"
    FLAPPING = "flapping"
    MEMBER_MISSING = "member_missing"
    HANDOVER = "handover"
    UNFIT = "unfit"
    HOOK = "hook"
    PROBE = "probe"
    DISK = "disk"
    REPLICATION = "replication"
    CLOCKS = "clocks"
    PAUSED = "paused"


CRITICAL = (What.NO_ANSWER, What.NO_SCHEDULER, What.TWO_SCHEDULERS, What.STOP_FAILED)


@dataclass(frozen=True, slots=True)
class Failure:
    what: What
    text: str
    begin: float
    end: float | None = None  # None = it lasts.
    subject: str = ""  # A member, or a hook or warning of one; "" = the pool.

    @property
    def critical(self) -> bool:
        return self.what in CRITICAL


@dataclass(frozen=True, slots=True)
class Present:
    """What the members answered just now."""

    now: float
    answered: frozenset[str]  # The members that answered.
    running: Mapping[str, float]  # Members whose scheduler runs, since when.
    last_seen: Mapping[str, float]  # When members that do not answer were last known to be there.
    missing: Mapping[str, str]  # The others, and why they do not answer.
    ahead: Mapping[str, float]  # Their clocks, in seconds.
    lag: Mapping[str, float] = {}
    paused_since: float | None = None  # Nobody takes over since then: an operator asked for that.
    paused: str = ""  # Who it was, and why.
    warnings: tuple[tuple[str, str], ...] = ()  # About the replicated state: member and text.


@dataclass(frozen=True, slots=True)
class Limits:
    bound: float  # Seconds without a scheduler that a failover may take.
    missing: float  # Seconds after which a missing member is a failure.
    clocks: float = CLOCKS_APART
    lag: float = 300.0  # Seconds that a copy of the state may be behind.


def find(events: Iterable[Event], present: Present, limits: Limits) -> list[Failure]:
    """Every failure, the oldest first."""
    ordered = without_repeats(sorted(events, key=lambda event: event.at))
    runs = runs_of(ordered, present)
    found = [
        *no_scheduler(runs, ordered, present, limits),
        *two_schedulers(runs, ordered),
        *flapping(ordered, present),
        *handovers(ordered),
        *incidents(ordered),
        *conditions(ordered, present),
        *missing_members(present, limits),
        *clocks(present, limits),
        *old_copies(present, limits),
        *warned_copies(present),
        *forgotten_pause(present),
    ]
    return merged(found, 0)


def without_repeats(events: Sequence[Event]) -> list[Event]:
    """A candidate that stands again gives the old reason with the old length of silence."""
    lost: dict[str, str] = {}  # Candidate -> the leader that it lost.
    found = []
    for event in events:
        if event.kind is Kind.LOST:
            if lost.get(event.member) == event.other:
                continue
            lost[event.member] = event.other
        elif event.kind in {Kind.FOLLOWS, Kind.LEADS, Kind.STARTED}:
            lost.pop(event.member, None)
        found.append(event)
    return found


# --- When schedulers ran ---
#
# A leader that crashed or was frozen does not write in time when its scheduler ended. Then the
# others' word counts: a candidate writes until when it heard the leader.


@dataclass(frozen=True, slots=True)
class Run:
    """One scheduler. `begin` is -inf if it ran before the first event of its member."""

    member: str
    term: int
    begin: float
    end: float
    exact: bool = True  # Its own member said when it ended, or it runs.
    doubt: float = 0.0
    after: str = ""  # The member whose scheduler was proven dead before.
    planned_end: bool = False  # By a clean stop of the member.
    cold: bool = False  # It began without any leader before.
    failed_start: bool = False  # It ended at once.


PROVEN = frozenset(c.value for c in (Cause.NOTICE, Cause.RESIGN, Cause.HANDOVER, Cause.PRIMARY))
ROUNDING = 0.1  # Seconds: a history gives a silence with one decimal.
ENDS = (Kind.ENDED, Kind.LEFT, Kind.STARTED)


def runs_of(events: Sequence[Event], present: Present) -> list[Run]:
    by_member: dict[str, list[Event]] = defaultdict(list)
    for event in events:
        by_member[event.member].append(event)
    runs = [run for name, own in by_member.items() for run in _runs(own, events, present)]
    ends = {run.member: run.end for run in runs}
    runs += _heard_of(events, by_member, present)
    runs += [  # Its start was not read, or is older than what is kept.
        Run(member, 0, since, present.now)
        for member, since in present.running.items()
        if since >= ends.get(member, 0)
    ]
    return sorted(runs, key=lambda run: run.begin)


def _heard_of(
    events: Sequence[Event], by_member: Mapping[str, Sequence[Event]], present: Present
) -> Iterator[Run]:
    """Leaderships that only the followers' histories show. Their schedulers may have run.

    Example: cm2 leads for a minute and is switched off. That minute is no outage.
    """
    last_terms = {name: max(event.term for event in own) for name, own in by_member.items()}
    for place, event in enumerate(events):
        is_unread = event.other in present.missing and event.term > last_terms.get(event.other, 0)
        if event.kind is not Kind.FOLLOWS or not is_unread:
            continue
        last_terms[event.other] = event.term
        run = Run(event.other, event.term, event.at - ROUNDING, 0, exact=False, doubt=event.doubt)
        later = (e for e in islice(events, place, None) if e.kind in {Kind.LEADS, Kind.FOLLOWS})
        replaced = next((e.at for e in later if e.term > run.term), None)
        heard = _heard_until(run, replaced or present.now, events)
        seen = present.last_seen.get(run.member, present.now)
        yield replace(run, end=heard or replaced or max(event.at, seen))


def _runs(own: Sequence[Event], events: Sequence[Event], present: Present) -> Iterator[Run]:
    """Those of one member. `own` are its events."""
    run: Run | None = Run(own[0].member, 0, float("-inf"), 0)  # Perhaps: only an end shows it.
    proven, cold = "", False
    for event in own:
        if event.kind is Kind.LOST:
            proven = event.other if event.cause in PROVEN else ""
        elif event.kind is Kind.LEADS:
            cold = event.cause == Cause.COLD_START.value
            run = None
        elif event.kind is Kind.RUNS and (run is None or run.begin == float("-inf")):
            run = Run(event.member, event.term, event.at, 0, doubt=event.doubt)
            run = replace(run, after=proven, cold=cold)
            proven, cold = "", False
        elif event.kind in ENDS and run is not None:
            if event.kind is not Kind.STARTED or run.begin > float("-inf"):
                yield _ended(run, event, events)
            run = None
    if run is not None and run.begin > float("-inf"):
        yield _open(run, events, present)


def _ended(run: Run, by: Event, events: Sequence[Event]) -> Run:
    run = replace(run, term=run.term or by.term, doubt=max(run.doubt, by.doubt), end=by.at)
    killed = by.cause == Cause.LOST_AUTHORITY.value or "deadline" in by.text
    late = killed and _was_overtaken(run, by, events)
    if by.kind is not Kind.STARTED and not late:
        failed = by.kind is Kind.ENDED and run.end - run.begin < SHORTEST_RUN
        return replace(run, planned_end=by.cause == Cause.SHUTDOWN.value, failed_start=failed)
    heard = _heard_until(run, by.at, events)
    return replace(run, end=by.at if heard is None else heard, exact=False)


def _was_overtaken(run: Run, by: Event, events: Sequence[Event]) -> bool:
    """Another led already: the member was frozen, and wrote this only when it went on."""
    return any(
        event.kind is Kind.LEADS and event.term > run.term and run.begin < event.at < by.at
        for event in events
    )


def _open(run: Run, events: Sequence[Event], present: Present) -> Run:
    """It has not ended, as far as its member has said."""
    if run.member in present.answered or run.member in present.running:
        return replace(run, end=present.now)
    heard = _heard_until(run, present.now, events)
    if heard is not None:
        return replace(run, end=heard, exact=False)
    seen = present.last_seen.get(run.member, present.now)
    gone = present.answered and not present.running
    return replace(run, end=max(run.begin, seen) if gone else present.now, exact=False)


def _heard_until(run: Run, limit: float, events: Sequence[Event]) -> float | None:
    """When the other members last heard this leader. A candidate that hears it again was wrong."""
    heard: dict[str, float] = {}
    for event in events:
        if event.other == run.member and run.begin < event.at <= limit:
            if event.kind is Kind.LOST:
                heard[event.member] = event.at
            is_later = event.at > heard.get(event.member, 0) + ROUNDING
            if event.kind is Kind.FOLLOWS and event.term <= run.term and is_later:
                heard.pop(event.member, None)
    return max(heard.values(), default=None)


# --- The scheduler ---


def no_scheduler(
    runs: Sequence[Run], events: Sequence[Event], present: Present, limits: Limits
) -> Iterator[Failure]:
    """Longer than the promised bound. A failed start ends no gap; time in a pause is left out."""
    lost = [e for e in events if e.kind is Kind.LOST and e.cause not in PROVEN]
    lost = [event for event in lost if not _led_without_scheduler(event, runs)]
    pauses = list(_pauses(events, present))
    last: Run | None = None
    for run in runs:
        last = _last_heard(last, lost, run.begin)
        if last is not None and not _pool_was_stopped(last, run, events):
            if run.failed_start:
                continue
            seconds = _outside(pauses, last.end, run.begin)
            if seconds > limits.bound + GRACE + run.doubt + last.doubt:
                yield _gap(last, run, seconds, limits)
        if last is None or run.end > last.end:
            last = run
    yield from _none_now(_last_heard(last, lost, present.now), events, present, limits)


def _led_without_scheduler(lost: Event, runs: Sequence[Run]) -> bool:
    """Whether the last start of this lost leader had failed: its Alives prove no scheduler."""
    place = bisect_right(runs, lost.at, key=lambda run: run.begin)
    last = runs[place - 1] if place else None
    return last is not None and last.failed_start and last.member == lost.other


def _pauses(events: Sequence[Event], present: Present) -> Iterator[tuple[float, float]]:
    """The begin and the end of each pause. One whose end is not known hides no failure."""
    pause: Event | None = None
    for event in events:
        if pause is None:
            pause = event if event.kind is Kind.PAUSED else None
        elif event.kind in {Kind.UNPAUSED, Kind.GIVEN_UP} or (
            event.kind is Kind.LEADS and event.member != pause.other
        ):
            yield pause.at, event.at
            pause = None
    if pause is not None and present.paused_since is not None:
        yield pause.at, present.now


def _outside(pauses: Iterable[tuple[float, float]], begin: float, end: float) -> float:
    """The seconds from `begin` to `end` in which the pool was not paused."""
    return end - begin - sum(max(0, min(end, until) - max(begin, since)) for since, until in pauses)


def _none_now(
    last: Run | None, events: Sequence[Event], present: Present, limits: Limits
) -> Iterator[Failure]:
    if present.running or not present.answered or _is_starting(last, events, present, limits):
        return
    text = "no scheduler is known to run"
    begin = events[0].at if events else present.now
    if last is not None:
        text += f"; the last one was that of {last.member}"
        begin = last.end
        seconds = _outside(_pauses(events, present), begin, present.now)
        if seconds <= limits.bound + GRACE + last.doubt:
            return
        if present.paused_since is not None and begin >= present.paused_since - last.doubt:
            return  # Somebody works on it.
    if present.missing:
        text += f". No answer from {', '.join(present.missing)}"
    yield Failure(What.NO_SCHEDULER, text, begin)


def _is_starting(
    last: Run | None, events: Sequence[Event], present: Present, limits: Limits
) -> bool:
    """The first start of a pool, or the next one after an operator stopped it."""
    started = max((e.at for e in events if e.kind is Kind.STARTED), default=0.0)
    soon = Run("", 0, present.now, present.now, cold=True)
    planned = last is None or _pool_was_stopped(last, soon, events)
    return planned and present.now - started <= limits.bound + GRACE + MUTE


def _last_heard(last: Run | None, lost: Sequence[Event], until: float) -> Run | None:
    """The leader that a candidate had heard before, if that is later: by the candidate's clock, as
    the start of its own scheduler.
    """
    place = bisect_right(lost, until, key=lambda event: event.at)
    if place == 0 or (last is not None and lost[place - 1].at <= last.end):
        return last
    event = lost[place - 1]
    return Run(event.other, 0, event.at, event.at, doubt=event.doubt)


def _pool_was_stopped(last: Run, run: Run, events: Sequence[Event]) -> bool:
    """Whether an operator stopped the whole pool: who says anything before the next scheduler has
    started again.
    """
    if not (last.planned_end and run.cold):
        return False
    between = [event for event in events if last.end < event.at <= run.begin]
    started = {event.member for event in between if event.kind is Kind.STARTED}
    return {event.member for event in between} == started


def _gap(last: Run, run: Run, seconds: float, limits: Limits) -> Failure:
    paused = " outside a pause" if seconds < run.begin - last.end else ""
    text = (
        f"no scheduler ran for {seconds:.0f} s{paused} (a failover may take"
        f" {limits.bound:.1f} s); the last one was that of {last.member}, the next that of"
        f" {run.member}"
    )
    return Failure(What.NO_SCHEDULER, text, last.end, run.begin)


def two_schedulers(runs: Sequence[Run], events: Sequence[Event]) -> list[Failure]:
    """Clocks may be wrong by seconds. So a short overlap counts only if the two leaders met."""
    met = {
        frozenset((event.member, event.other))
        for event in events
        if event.cause == Cause.SPLIT_BRAIN.value and event.other
    }
    found = []
    for one, other in _overlapping(runs):
        begin, end = other.begin, min(one.end, other.end)
        slack = CLOCK_SLACK + one.doubt + other.doubt
        slack = 0 if frozenset((one.member, other.member)) in met else slack
        earlier, later = sorted((one, other), key=lambda run: run.term)
        sure = one.exact and other.exact and not _follows(later, earlier, runs)
        if sure and slack < end - begin < float("inf"):
            places = (f"{run.member} (term {run.term or 'unknown'})" for run in (one, other))
            text = f"two schedulers ran at once for {end - begin:.1f} s: on {' and '.join(places)}"
            found.append(Failure(What.TWO_SCHEDULERS, text, begin, end))
    return merged(found, 60)


def _follows(later: Run, earlier: Run, runs: Sequence[Run]) -> bool:
    """Whether each leader between them was proven dead before the next one began."""
    while later.after:
        before = (run for run in runs if run.member == later.after and run.term < later.term)
        last = max(before, key=lambda run: run.term, default=None)
        if last is None or last == earlier:
            return later.after == earlier.member
        later = last
    return False


def _overlapping(runs: Sequence[Run]) -> Iterator[tuple[Run, Run]]:
    """Runs of two members; the first began first."""
    for place, one in enumerate(runs):
        for other in islice(runs, place + 1, None):
            if other.begin >= one.end:
                break
            if other.member != one.member:
                yield one, other


UNPLANNED = frozenset(cause.value for cause in (Cause.SILENCE, Cause.NOTICE, Cause.RESIGN))


def flapping(events: Sequence[Event], present: Present) -> Iterator[Failure]:
    """The leader changes again and again, and nobody ordered it."""
    changes = list(_unordered_changes(events))
    spans = [
        Failure(What.FLAPPING, "", first.at, last.at)
        for first, last in zip(changes, changes[FLAPS - 1 :], strict=False)
        if last.at - first.at <= HOUR
    ]
    for span in merged(spans, 0):
        counted = [e for e in changes if span.begin <= e.at <= (span.end or present.now)]
        text = (
            f"the leader changed {len(counted)} times, and nobody ordered it;"
            f" last {counted[-1].member} took over: {counted[-1].text}"
        )
        yield lasting(replace(span, text=text), present.now, HOUR)


def _unordered_changes(events: Sequence[Event]) -> Iterator[Event]:
    """The first leader after `resume --lost` or `enable --lost` was ordered."""
    ordered = False
    for event in events:
        if event.kind is Kind.GIVEN_UP:
            ordered = True
        elif event.kind is Kind.LEADS:
            if event.cause in UNPLANNED and not ordered:
                yield event
            ordered = False


def handovers(events: Sequence[Event]) -> Iterator[Failure]:
    """Ordered moves that ended elsewhere, or not as planned."""
    for place, named in enumerate(events):
        if named.kind is not Kind.NAMED:
            continue
        later = [event for event in events[place + 1 :] if event.member == named.member]
        left = next((e for e in later if e.kind in {Kind.LEFT, Kind.STARTED}), None)
        if left is None or left.cause in {Cause.SHUTDOWN.value, Cause.UNFIT.value}:
            continue
        what = f"{named.member} was to hand over to {named.other}"
        if left.cause not in {Cause.HANDOVER.value, Cause.PRIMARY.value}:
            why = "its daemon ended" if left.kind is Kind.STARTED else left.text
            text = f"{what} and lost its place before: {why}"
            yield Failure(What.HANDOVER, text, named.at, left.at, named.member)
            continue
        follows = (e for e in later if e.at >= left.at and e.kind in {Kind.FOLLOWS, Kind.LEADS})
        heir = next((e.other if e.kind is Kind.FOLLOWS else e.member for e in follows), named.other)
        if heir != named.other:
            text = f"{what}, but {heir} took over ({left.text})"
            yield Failure(What.HANDOVER, text, named.at, left.at, named.member)


# --- One member ---


def incidents(events: Sequence[Event]) -> list[Failure]:
    """What happens at one moment. Within an hour, the same again is one failure."""
    found = []
    for event in events:
        text, subject = f"{event.member}: {event.text}", event.member
        if event.kind is Kind.HOOK_FAILED:
            what, subject = What.HOOK, f"{event.member} {event.other}"
        elif event.kind is Kind.STATE_LOST:
            what = What.REPLICATION
        elif event.kind is Kind.LEFT and event.cause == Cause.UNFIT.value:
            what, text = What.UNFIT, f"{event.member} gave up its place as leader: {event.text}"
        else:
            continue
        found.append(Failure(what, text, event.at, event.at, subject))
    return merged(found, HOUR)


# What begins and ends with an event of the same member; how long it must last.
CONDITIONS = (
    (What.STOP_FAILED, Kind.STUCK, (Kind.READY, Kind.RUNS, Kind.ENDED, Kind.LEFT), 0.0),
    (What.PROBE, Kind.PROBE_FAILED, (Kind.PROBE_PASSED, Kind.RUNS, Kind.LEFT, Kind.STARTED), 0.0),
    (What.DISK, Kind.DISK_FAILED, (Kind.DISK_WORKS, Kind.STARTED), 0.0),
    (What.REPLICATION, Kind.STATE_BEHIND, (Kind.STATE_WELL, Kind.STARTED), STATE_PATIENCE),
)


def conditions(events: Sequence[Event], present: Present) -> Iterator[Failure]:
    """What lasts until the member says that it is over."""
    for what, begins, ends, patience in CONDITIONS:
        since: dict[str, Failure] = {}
        found = []
        for event in events:
            if event.kind is begins:
                text = f"{event.member}: {event.text}"
                begin = since[event.member].begin if event.member in since else event.at
                since[event.member] = Failure(what, text, begin, None, event.member)
            elif event.kind in ends and event.member in since:
                found.append(replace(since.pop(event.member), end=event.at))
        for failure in merged([*found, *since.values()], RELAPSE):
            if (failure.end or present.now) - failure.begin >= patience:
                yield failure


# --- What the members answer now ---


def missing_members(present: Present, limits: Limits) -> Iterator[Failure]:
    for member, why in present.missing.items():
        since = present.last_seen.get(member, present.now)
        if present.now - since >= limits.missing:
            text = f"{member} is missing: {why}"
            yield Failure(What.MEMBER_MISSING, text, since, None, member)


def clocks(present: Present, limits: Limits) -> Iterator[Failure]:
    if len(present.ahead) < 2:
        return
    slow, fast = (choose(present.ahead, key=present.ahead.__getitem__) for choose in (min, max))
    apart = present.ahead[fast] - present.ahead[slow]
    if apart >= limits.clocks:
        text = (
            f"the clocks of {slow} and {fast} are {apart:.1f} s apart: correct them (chrony, ntpd)."
            " No election depends on them, but histories and logs do"
        )
        yield Failure(What.CLOCKS, text, present.now)


def forgotten_pause(present: Present) -> Iterator[Failure]:
    since = present.paused_since
    if since is not None and present.now - since >= PAUSE_PATIENCE:
        yield Failure(What.PAUSED, f"nobody takes over: {present.paused}", since)


def old_copies(present: Present, limits: Limits) -> Iterator[Failure]:
    """A copy that is still being fetched is no problem to its member, however late it comes."""
    for member, lag in present.lag.items():
        allowed = max(limits.lag, STATE_PATIENCE)
        if allowed < lag < UNKNOWN_LAG_SECONDS:
            text = f"{member}: its copy of the state is {lag / 60:.0f} min behind"
            yield Failure(What.REPLICATION, text, present.now - lag + allowed, None, member)


def warned_copies(present: Present) -> Iterator[Failure]:
    """Each warning is a subject of its own, so that a member's second one is announced, too."""
    for member, warning in present.warnings:
        subject = f"{member} warning {zlib.crc32(warning.encode()):08x}"
        yield Failure(What.REPLICATION, f"{member}: {warning}", present.now, None, subject)


# --- Several failures that are one ---


def merged(failures: Iterable[Failure], within: float) -> list[Failure]:
    """Join failures of one kind and subject with less than `within` seconds between them."""
    found: list[Failure] = []
    last: dict[tuple[What, str], int] = {}  # Where the last one of a kind stands.
    for failure in sorted(failures, key=lambda failure: failure.begin):
        key = (failure.what, failure.subject)
        earlier = found[last[key]] if key in last else None
        if earlier and (earlier.end is None or failure.begin - earlier.end <= within):
            found[last[key]] = _joined(earlier, failure)
        else:
            last[key] = len(found)
            found.append(failure)
    return found


def _joined(one: Failure, other: Failure) -> Failure:
    """With the text of the longer one."""
    lasts = one.end is None or other.end is None
    end = None if lasts else max(one.end or 0, other.end or 0)
    longer = other if length(other) >= length(one) else one
    return replace(one, end=end, text=longer.text)


def length(failure: Failure) -> float:
    return float("inf") if failure.end is None else failure.end - failure.begin


def lasting(failure: Failure, now: float, quiet: float) -> Failure:
    """It is over only after `quiet` seconds without it."""
    over = failure.end is not None and now - failure.end > quiet
    return failure if over else replace(failure, end=None)
