"""Finds the failures that `hadelect monitor` reports, such as a time without a scheduler.

The input is the milestones from the histories of all members (`events`), and what the members
answer now (`present`).

1. Each run of the monitor judges all stored milestones again. So a history that can only be read
   later needs no special rule: it simply changes the next result.
2. A history that cannot be read is no outage. A scheduler is presumed to run while its leader is
   heard.
3. An operator's command, a clean stop and a restart are not failures either.
"""

import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum
from itertools import pairwise
from math import inf

from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.texts.sentences import damage_advice
from hadelect.core.vocabulary import Cause
from hadelect.reports.faults.fault import Fault
from hadelect.reports.faults.health import HEADLINES
from hadelect.reports.history.gaps import Gap, gaps
from hadelect.reports.history.milestones import Mark, Milestone, in_order
from hadelect.reports.history.runs import CLOCK_SLACK, Answers, Leadership, Run, leaderships
from hadelect.reports.history.splits import Split, splits
from hadelect.system.clock import seconds_of

# --- All failures ---

HOUR = 3600.0
UNNAMED = "warning"  # In a stored subject, this stands where a fault's name is not known.
GRACE = 1.0  # A failover may exceed its promised time by this many seconds, because hosts are busy.
# Clocks that are this many seconds apart are a failure. It ends when they are half as far apart.
CLOCKS_APART = 2.0
MUTE = 15.0  # After the start of a whole pool, members may be unable to vote for this many seconds.
FLAPS = 3  # This many unplanned changes of the leader within an hour are a failure.
RELAPSE = 300.0  # If one of CONDITIONS returns within this many seconds, it is the same failure.
PAUSE_PATIENCE = 3600.0  # A pause of more seconds than this may have been forgotten.
# A problem with a member's copy is a failure only after this many seconds, so that a restart of the
# replication daemon is not reported.
STATE_PATIENCE = 60.0


class What(Enum):
    """The kind of a failure. Its value appears in the JSON output and in monitor.json."""

    NO_ANSWER = "no_answer"  # No member answers at all.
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
    JOBS_LOST = "jobs_lost"
    FAULT = "fault"


CRITICAL = (What.NO_ANSWER, What.NO_SCHEDULER, What.TWO_SCHEDULERS, What.STOP_FAILED)


@frozen_struct
class PoolFailure:
    what: What
    text: str
    begin: float
    end: float | None = None  # None while the failure lasts.
    # The member's name, sometimes followed by a hook, a fault or a checksum. It tells failures of
    # one kind apart, and is "" for a failure of the whole pool.
    subject: str = ""
    is_doubtful: bool = False  # The histories suggest this split or outage, but do not prove it.

    @property
    def critical(self) -> bool:
        return self.what in CRITICAL


@frozen_struct
class Present:
    """What the members have just reported to `hadelect monitor`."""

    now: float
    answered: frozenset[str]
    # For each member whose scheduler runs, since when it runs.
    running: Mapping[str, float]
    # For each member that does not answer, when it was last known to be up.
    last_seen: Mapping[str, float]
    # For each member whose history cannot be read, the reason.
    missing: Mapping[str, str]
    ahead: Mapping[str, float]  # Each member's clock is this many seconds ahead of ours.
    # When an operator ran `pause` or `disable`, or None if neither is in force.
    paused_since: float | None = None
    paused: str = ""  # Who paused the pool, and why.
    faults: tuple[Fault, ...] = ()  # All faults that `hadelect status` shows.
    idle: frozenset[str] = frozenset()  # These members say that they run no scheduler.
    witnesses: frozenset[str] = frozenset()
    shares_state: bool = False

    @property
    def answers(self) -> Answers:
        """A member may have sent its status, but not its whole history.

        A member that has just died still runs its scheduler according to the others.
        """
        read = self.answered.difference(self.missing)
        unread = frozenset(self.missing) - self.witnesses
        active = {name: at for name, at in self.running.items() if name in self.answered}
        return Answers(self.now, read, active, self.last_seen, unread, self.idle)


@frozen_struct
class Limits:
    """The thresholds, in seconds, above which `hadelect monitor` reports a failure."""

    bound: float  # For how long a failover may leave the pool without a scheduler.
    missing: float  # For how long a member may be missing.
    clocks: float = CLOCKS_APART


def find(events: Iterable[Milestone], present: Present, limits: Limits) -> list[PoolFailure]:
    """Return every failure in the pool, the oldest first."""
    ordered = in_order(events)
    answers = present.answers
    led = leaderships(ordered, answers)
    found = [
        *no_scheduler(led, ordered, present, limits),
        *split_brains(splits(led, answers), shares_state=present.shares_state),
        *flapping(ordered, present),
        *handovers(ordered),
        *incidents(ordered),
        *conditions(ordered, present),
        *missing_members(present, limits),
        *clocks(present, limits),
        *faults(present),
        *forgotten_pause(present),
    ]
    return merged(found, 0)


# --- The scheduler ---


def no_scheduler(
    led: Sequence[Leadership], events: Sequence[Milestone], present: Present, limits: Limits
) -> Iterator[PoolFailure]:
    """Yield a failure for each gap that may have been longer than a failover may take.

    Time in which the pool was paused, or was stopped by an operator, is no failure.
    """
    ordered = sorted([*_pauses(events, present), *_stops(led)])
    runs = sorted((run for one in led for run in one.runs), key=lambda run: run.begin)
    starts = [run for run in runs if run.is_presumed]
    for gap in gaps(led, present.now):
        doubt = sum(run.leadership.doubt for run in (gap.last, gap.next) if run)
        allowed, begin = limits.bound + GRACE + doubt, gap.begin
        if gap.end - begin <= allowed or (gap.next is None and not _is_out(gap, present)):
            continue
        first = next((run for run in starts if run.begin > begin), None)
        if first is None and _is_starting(gap.last, events, present, limits):
            continue
        if (
            first
            and _is_cold(first)
            and _was_stopped(gap.last, first.begin, events, present, limits)
        ):
            begin = first.begin
        if (seconds := _seconds_outside(ordered, begin, gap.end)) > allowed:
            yield _outage(gap, begin, seconds, present, limits)
    is_idle = present.answered and not present.running
    if is_idle and not starts and not _is_starting(None, events, present, limits):
        begin = events[0].at if events else present.now
        yield PoolFailure(What.NO_SCHEDULER, _none_runs(None, present), begin, is_doubtful=True)


def may_be_true(
    events: Iterable[Milestone],
    read_until: Mapping[str, float],
    present: Present,
    limits: Limits,
    failure: PoolFailure,
) -> bool:
    """Return whether the histories leave an outage or a split standing that `find` omits now.

    For example, the slow start of a stopped pool is a failure only while it lasts. And the proof of
    a split may be the answer of a head node that was switched off since. A mere doubt needs
    only the lines of its time. `read_until` says when each history was last read.
    """
    if failure.what is What.TWO_SCHEDULERS:
        end = (failure.end or inf) + CLOCK_SLACK
        known = {name for name, at in read_until.items() if failure.is_doubtful and at > end}
        return bool(present.answers.unread - known)
    begin, led = failure.begin + GRACE, leaderships(in_order(events), present.answers)
    runs = (run for one in led for run in one.runs if run.is_presumed and not run.failed_start)
    return not any(run.begin <= begin + limits.bound and begin < run.presumed_until for run in runs)


def _pauses(events: Sequence[Milestone], present: Present) -> Iterator[tuple[float, float]]:
    """Yield the begin and the end of each pause of the pool.

    A pause that still lasts ends now. A pause whose end is unknown is left out, so that it hides no
    failure.
    """
    pause: Milestone | None = None
    for event in events:
        if pause is None:
            pause = event if event.kind is Mark.PAUSED else None
        elif event.kind in {Mark.UNPAUSED, Mark.GIVEN_UP} or (
            event.kind is Mark.LEADS and event.member != pause.other
        ):
            yield pause.at, event.at
            pause = None
    if pause is not None and present.paused_since is not None:
        yield pause.at, present.now


def _stops(led: Iterable[Leadership]) -> Iterator[tuple[float, float]]:
    """Yield the times in which a leader resigned, or an operator had stopped its scheduler."""
    for one in led:
        if one.resigns_at < one.end:
            yield one.resigns_at, one.end
        for run, later in pairwise(one.runs):
            if run.last and run.last.kind is Mark.STOPPED:
                yield run.may_until, min(later.sure_from, later.may_until, one.end)


def _seconds_outside(ordered: Iterable[tuple[float, float]], begin: float, end: float) -> float:
    """Return how many seconds from `begin` to `end` lie in none of these sorted times."""
    seconds = 0.0
    for since, until in ordered:
        seconds, begin = seconds + max(0.0, min(since, end) - begin), max(begin, until)
    return seconds + max(0.0, end - begin)


def _is_out(gap: Gap, present: Present) -> bool:
    """If the scheduler has stopped during a pause, somebody is working on it."""
    paused = inf if present.paused_since is None else present.paused_since
    is_ordered = gap.begin >= paused - gap.last.leadership.doubt
    return bool(present.answered) and not (present.running or is_ordered)


def _is_starting(
    last: Run | None, events: Sequence[Milestone], present: Present, limits: Limits
) -> bool:
    """Return whether the pool has started so recently that it is normal to have no scheduler yet.

    This applies to the first start of a pool, and to a start after an operator stopped the whole
    pool. `last` is the last run of a scheduler, or None if none is known.
    """
    started = max((e.at for e in events if e.kind is Mark.STARTED), default=0.0)
    planned = last is None or _was_stopped(last, present.now, events, present, limits)
    return planned and present.now - started <= limits.bound + GRACE + MUTE


def _is_cold(run: Run) -> bool:
    """Return whether the member of this run had seen no leader since its HAD started."""
    elected = run.leadership.elected
    return elected is not None and elected.cause == Cause.COLD_START.value


def _was_stopped(
    last: Run, until: float, events: Sequence[Milestone], present: Present, limits: Limits
) -> bool:
    """Return whether an operator had stopped the whole pool between `last` and the time `until`.

    That is so if all of these are true:

    1. `last` ended with a clean stop of HAD.
    2. Every member that has a milestone in that time also started its HAD in that time. So did
       every member that has noticed the end of `last`, and every head node that goes on afterwards
       without a start.
    3. No scheduler has failed in that time.
    """
    left = last.leadership.left
    if left is None or left.cause != Cause.SHUTDOWN.value or last is not last.leadership.runs[-1]:
        return False
    # The loss of a leader has the time of its last heartbeat, which lies before its end.
    between = [
        event
        for event in events
        if left.at - max(event.silence, limits.bound * (event.kind is Mark.LOST)) < event.at
        and event.at <= until
    ]
    started = {event.member for event in between if event.kind is Mark.STARTED}
    has_failed = any(event.kind is Mark.ENDED for event in between)
    telling = {Mark.STARTED, Mark.FOLLOWS, Mark.LEADS}
    later = [event for event in events if event.at > until and event.kind in telling]
    next_marks = {event.member: event.kind for event in reversed(later)}
    up = {name for name, mark in next_marks.items() if mark is not Mark.STARTED} - present.witnesses
    return up | {event.member for event in between} == started and not has_failed


def _outage(
    gap: Gap, begin: float, seconds: float, present: Present, limits: Limits
) -> PoolFailure:
    """If nobody has noticed the last run's end, only the time after its latest end is shown."""
    last, is_doubtful = gap.last.leadership.member, not gap.is_exact
    paused = " outside a pause or a stop" if seconds < gap.end - begin - 1 else ""
    begin = begin if gap.most is not None else gap.end - gap.least
    if gap.next is None:
        text = _none_runs(last, present)
        return PoolFailure(What.NO_SCHEDULER, text, begin, is_doubtful=is_doubtful)
    text = (
        f"no scheduler {'is known to have run' if is_doubtful else 'ran'} for {seconds:.0f} s"
        f"{paused} (a failover may take {limits.bound:.1f} s); the last one ran on {last}, and"
        f" the next one on {gap.next.leadership.member}"
    )
    if gap.most is None:
        text = (
            f"no member has recorded when the scheduler on {last} ended, so the pool may have been"
            " without one for much longer than shown; the next one ran on"
            f" {gap.next.leadership.member}"
        )
    return PoolFailure(What.NO_SCHEDULER, text, begin, gap.end, is_doubtful=is_doubtful)


def _none_runs(last: str | None, present: Present) -> str:
    text = "no scheduler is known to run" + (f"; the last one ran on {last}" if last else "")
    return text + (f". No answer from {', '.join(present.missing)}" if present.missing else "")


def split_brains(every: Sequence[Split], *, shares_state: bool) -> Iterator[PoolFailure]:
    """Join the splits that are at most a minute apart. A doubtful one never hides a certain one."""
    found = [(two_schedulers(split), split) for split in every]
    for failure in merged((one for one, _ in found), 60):
        parts = [(one, split) for one, split in found if _includes(failure, one)]
        shown = max(
            (one for one, _ in parts), key=lambda one: (not one.is_doubtful, one.end or inf)
        )
        members = ", ".join(sorted({name for _, split in parts for name in split.members}))
        times = f"; {len(parts)} split brains of {members} lie in this time" * (len(parts) > 1)
        advice = f"; {damage_advice()}" if shares_state else ""
        yield replace(failure, text=shown.text + times + advice, is_doubtful=shown.is_doubtful)


def silent_head_nodes(present: Present, limits: Limits) -> list[str]:
    """Return the head nodes that may run a scheduler unseen, until they are reported as missing."""
    harmless = present.witnesses | present.idle
    return [
        name
        for name, seen in present.last_seen.items()
        if name not in harmless and present.now - seen < limits.missing
    ]


def two_schedulers(split: Split) -> PoolFailure:
    places = (f"{one.member} (term {one.term or 'unknown'})" for one in split.leaderships)
    if split.lasts:
        ran, length, end = "run", "", None
    elif split.seconds is None:
        ran, length, end = "ran", ", perhaps for longer than shown", split.end
    else:
        ran, length, end = "ran", f" for {split.seconds:.1f} s", split.end
    ran = ran if split.is_certain else "may have run"
    name = "split brain" if split.is_certain else "possible split brain"
    text = f"{name}: two schedulers {ran} at once{length}, on {' and '.join(places)}"
    return PoolFailure(
        What.TWO_SCHEDULERS, text, split.begin, end, is_doubtful=not split.is_certain
    )


UNPLANNED = frozenset(cause.value for cause in (Cause.SILENCE, Cause.NOTICE, Cause.RESIGN))


def flapping(events: Sequence[Milestone], present: Present) -> Iterator[PoolFailure]:
    """Yield a failure for each period with FLAPS or more unplanned changes of the leader per hour.

    The failure is reported as still going on until an hour after the last change.
    """
    changes = list(_unordered_changes(events))
    spans = [
        PoolFailure(What.FLAPPING, "", first.at, last.at)
        for first, last in zip(changes, changes[FLAPS - 1 :], strict=False)
        if last.at - first.at <= HOUR
    ]
    for span in merged(spans, 0):
        counted = [e for e in changes if span.begin <= e.at <= (span.end or present.now)]
        text = (
            f"the leader changed {len(counted)} times because of failures; the last time,"
            f" {counted[-1].member} took over: {counted[-1].text}"
        )
        yield lasting(replace(span, text=text), present.now, HOUR)


def _unordered_changes(events: Sequence[Milestone]) -> Iterator[Milestone]:
    """Yield the milestone of each new leader that took over without an operator's command.

    The first leader after `resume --lost` or `enable --lost` is left out, because an operator asked
    for that change.
    """
    ordered = False
    for event in events:
        if event.kind is Mark.GIVEN_UP:
            ordered = True
        elif event.kind is Mark.LEADS:
            if event.cause in UNPLANNED and not ordered:
                yield event
            ordered = False


def handovers(events: Sequence[Milestone]) -> Iterator[PoolFailure]:
    """Yield a failure for each planned move that was cut short, or ended on another head node."""
    for place, named in enumerate(events):
        if named.kind is not Mark.NAMED:
            continue
        later = [event for event in events[place + 1 :] if event.member == named.member]
        left = next((e for e in later if e.kind in {Mark.LEFT, Mark.STARTED}), None)
        if left is None or left.cause in {Cause.SHUTDOWN.value, Cause.UNFIT.value}:
            continue
        what = f"{named.member} began to hand over to {named.other}"
        if left.cause not in {Cause.HANDOVER.value, Cause.PRIMARY.value}:
            why = "its HAD exited" if left.kind is Mark.STARTED else left.text
            text = f"{what}, but lost the leadership too early: {why}"
            yield PoolFailure(What.HANDOVER, text, named.at, left.at, named.member)
            continue
        follows = (e for e in later if e.at >= left.at and e.kind in {Mark.FOLLOWS, Mark.LEADS})
        heir = next((e.other if e.kind is Mark.FOLLOWS else e.member for e in follows), named.other)
        if heir != named.other:
            text = f"{what}, but {heir} took over ({left.text})"
            yield PoolFailure(What.HANDOVER, text, named.at, left.at, named.member)


# --- One member ---


def incidents(events: Sequence[Milestone]) -> list[PoolFailure]:
    """Return the failures that happen at one moment, such as a failed hook or lost jobs.

    If the same failure happens again within an hour, both are joined into one.
    """
    found = []
    for event in events:
        text, subject = f"{event.member}: {event.text}", event.member
        if event.kind is Mark.HOOK_FAILED:
            what, subject = What.HOOK, f"{event.member} {event.other}"
        elif event.kind is Mark.STATE_LOST:
            what = What.REPLICATION
        elif event.kind is Mark.JOBS_LOST:  # The checksum keeps two losses from being joined.
            what, subject = What.JOBS_LOST, f"{event.member} {zlib.crc32(event.text.encode()):08x}"
            text += f"; `{HADELECT} lost` names them"
        elif event.kind is Mark.LEFT and event.cause == Cause.UNFIT.value:
            what, text = (
                What.UNFIT,
                f"{event.member} stopped leading, because it is unfit: {event.text}",
            )
        else:
            continue
        found.append(PoolFailure(what, text, event.at, event.at, subject))
    return [_counted(one, found) for one in merged(found, HOUR)]


def _counted(joined: PoolFailure, found: Sequence[PoolFailure]) -> PoolFailure:
    times = sum(one.what is joined.what and _includes(joined, one) for one in found)
    return replace(joined, text=f"{joined.text} ({times} times)") if times > 1 else joined


# Each row has a kind of failure, the mark that begins it, the marks of the same member that end it,
# and the seconds for which it must last to be reported. To add such a failure, add two marks in
# milestones.py, a name in `What`, a row here, and a row in the manual.
CONDITIONS = (
    (What.STOP_FAILED, Mark.STUCK, (Mark.READY, Mark.RUNS, Mark.ENDED, Mark.LEFT), 0.0),
    (What.PROBE, Mark.PROBE_FAILED, (Mark.PROBE_PASSED, Mark.RUNS, Mark.LEFT, Mark.STARTED), 0.0),
    (What.DISK, Mark.DISK_FAILED, (Mark.DISK_WORKS, Mark.STARTED), 0.0),
    (What.REPLICATION, Mark.STATE_BEHIND, (Mark.STATE_WELL, Mark.STARTED), STATE_PATIENCE),
)


def conditions(events: Sequence[Milestone], present: Present) -> Iterator[PoolFailure]:
    """Yield the failures whose begin and end a member records in its own history (CONDITIONS)."""
    for what, begins, ends, patience in CONDITIONS:
        since: dict[str, PoolFailure] = {}
        found = []
        for event in events:
            if event.kind is begins:
                text = f"{event.member}: {event.text}"
                begin = since[event.member].begin if event.member in since else event.at
                since[event.member] = PoolFailure(what, text, begin, None, event.member)
            elif event.kind in ends and event.member in since:
                found.append(replace(since.pop(event.member), end=event.at))
        # No line says that a silent supervisor has answered at last.
        well = present.idle - {fault.member for fault in present.faults if fault.alerts}
        over = well if what is What.STOP_FAILED else ()
        found += [
            replace(one, end=one.begin) if name in over else one for name, one in since.items()
        ]
        for failure in merged(found, RELAPSE):
            lengths = [
                (one.end or present.now) - one.begin for one in found if _includes(failure, one)
            ]
            if sum(lengths) >= patience:
                times = f" ({len(lengths)} times, for {sum(lengths):.0f} s in all)"
                yield replace(failure, text=failure.text + times) if len(lengths) > 1 else failure


def _includes(joined: PoolFailure, part: PoolFailure) -> bool:
    return part.subject == joined.subject and 0 <= part.begin - joined.begin <= length(joined)


# --- What the members answer now ---


def missing_members(present: Present, limits: Limits) -> Iterator[PoolFailure]:
    for member, why in present.missing.items():
        since = present.last_seen.get(member, present.now)
        if present.now - since >= limits.missing:
            text = f"{member} is missing: {why}"
            yield PoolFailure(What.MEMBER_MISSING, text, since, None, member)


def clocks(present: Present, limits: Limits) -> Iterator[PoolFailure]:
    if len(present.ahead) < 2:
        return
    slow, fast = (choose(present.ahead, key=present.ahead.__getitem__) for choose in (min, max))
    apart = present.ahead[fast] - present.ahead[slow]
    if apart >= limits.clocks:
        text = (
            f"the clocks of {slow} and {fast} are {apart:.1f} s apart: correct them (chrony, ntpd)."
            " No election depends on them, but histories and logs do"
        )
        yield PoolFailure(What.CLOCKS, text, present.now)


def forgotten_pause(present: Present) -> Iterator[PoolFailure]:
    since = present.paused_since
    if since is not None and present.now - since >= PAUSE_PATIENCE:
        yield PoolFailure(What.PAUSED, f"nobody takes over: {present.paused}", since)


# `faults` skips these faults. The functions above decide when such trouble began, and whether it
# has lasted long enough to be a failure.
TIMED = (
    *HEADLINES,
    FaultName.UNREACHABLE,
    FaultName.SCHEDULER_STARTING,
    FaultName.SCHEDULER_STOPPED,
    FaultName.STOP_FAILED,
    FaultName.REPLICATION_DOWN,
    FaultName.REPLICATION_CUT,
    FaultName.COPY_NOT_UPDATED,
    FaultName.COPY_TOO_OLD,
    FaultName.LEADER_VERSION_OLD,
    FaultName.STATE_MISSING,
    FaultName.PAUSED,
    FaultName.DISABLED,
)
# An operator has ordered these faults, or they end by themselves within seconds.
EXPECTED = (
    FaultName.DRAINED,
    FaultName.DRILL_RUNS,
    FaultName.MEMBER_STARTING,
    FaultName.NOT_CHECKED_YET,
    FaultName.FOLLOWS_ANOTHER,
)


def faults(present: Present) -> Iterator[PoolFailure]:
    """Yield a failure for each fault that needs an alert, and is neither TIMED nor EXPECTED."""
    for fault in present.faults:
        # `conditions` finds this fault in the history only after a write has failed. So it is
        # reported here too, with the same kind and subject, and `find` joins the two failures.
        if fault.name == FaultName.STATE_DIR_FAILS:
            yield PoolFailure(What.DISK, str(fault), present.now, None, fault.member)
        elif fault.name == FaultName.WRITES_LEFT_BEHIND:  # A past event is announced only once.
            saved_at = seconds_of(fault.fact("at")) or present.now
            at = min(saved_at - present.ahead.get(fault.member, 0.0), present.now)
            yield PoolFailure(What.REPLICATION, str(fault), at, at, _subject(fault))
        elif fault.alerts and fault.name not in (*TIMED, *EXPECTED):
            what = What.REPLICATION if _is_about_copy(fault) else What.FAULT
            yield PoolFailure(what, str(fault), present.now, None, _subject(fault))


def _is_about_copy(fault: Fault) -> bool:
    return fault.fact("of") == "copy"


def _subject(fault: Fault) -> str:
    """Return a subject by which the next run recognises this fault, even if its text changes."""
    if fault.name == FaultName.COPY_UNUSABLE:
        return fault.member
    return f"{fault.member} {fault.name} {fault.fact('subject')}".strip()


def is_renamed(old: PoolFailure, new: PoolFailure) -> bool:
    """Return whether `new` may be the same failure as `old`, although their subjects differ.

    That happens if `old` still lasts, and was stored without the name of its fault.
    """
    if old.end is not None or old.what is not new.what:
        return False
    if old.what is What.FAULT and not old.subject:
        return True
    member, *rest = old.subject.split(" ")
    return rest[:1] == [UNNAMED] and new.subject.startswith(f"{member} ")


# --- Joining failures that belong together ---


def merged(failures: Iterable[PoolFailure], within: float) -> list[PoolFailure]:
    """Return the failures sorted by their begin, with repetitions joined into one failure.

    Two failures are joined if they have the same kind and subject, and are at most `within` seconds
    apart.
    """
    found: list[PoolFailure] = []
    # The index in `found` of the last failure of each kind and subject.
    last: dict[tuple[What, str], int] = {}
    for failure in sorted(failures, key=lambda failure: failure.begin):
        key = (failure.what, failure.subject)
        earlier = found[last[key]] if key in last else None
        if earlier and (earlier.end is None or failure.begin - earlier.end <= within):
            found[last[key]] = _joined(earlier, failure)
        else:
            last[key] = len(found)
            found.append(failure)
    return found


def _joined(one: PoolFailure, other: PoolFailure) -> PoolFailure:
    """Return one failure that covers both failures, with the text of the one that lasted longer."""
    lasts = one.end is None or other.end is None
    end = None if lasts else max(one.end or 0, other.end or 0)
    longer = other if length(other) >= length(one) else one
    return replace(one, end=end, text=longer.text, is_doubtful=one.is_doubtful or other.is_doubtful)


def length(failure: PoolFailure) -> float:
    return float("inf") if failure.end is None else failure.end - failure.begin


def lasting(failure: PoolFailure, now: float, quiet: float) -> PoolFailure:
    """Return `failure` as still going on, unless it ended more than `quiet` seconds ago."""
    over = failure.end is not None and now - failure.end > quiet
    return failure if over else replace(failure, end=None)
