"""Works out from the members' histories when each scheduler ran. All reports use the result.

Each run of a scheduler has two intervals. It *surely* ran from its first to its last sign of life,
and only its member's own lines are such signs. It *may* have run from the election until the first
proof of its end. For example:

    10 s  cm1  is elected
    11 s  cm1  its scheduler runs
    50 s  cm1  its scheduler still runs
    63 s  cm2  has had no heartbeat from cm1 for 3 s, is elected, and starts its scheduler
    90 s  cm1  has booted, and finds no scheduler

The scheduler of cm1 surely ran from 11 to 50 s, and may have run from 10 to 90 s. No sure intervals
overlap, so there is no split (splits.py). The gap before 63 s may have had no length at all. It had
at most 3 s, because a scheduler is presumed to run while its leader's heartbeats arrive (gaps.py).
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from math import inf

from hadelect.core.frozen import frozen_struct
from hadelect.core.vocabulary import Cause
from hadelect.reports.history.milestones import Mark, Milestone

# The reports read this many seconds more than they show, so that they know an event's begin.
LOOK_BACK = 86_400.0
CLOCK_SLACK = 2.0  # Even corrected clocks may differ by this many seconds.
ROUNDING = 0.1  # A time that is calculated from a silence may be wrong by this many seconds.
SHORTEST_RUN = 1.0  # A scheduler that exits within this many seconds has failed to start.
# A candidacy with one of these causes proves that the previous scheduler had ended.
PROVEN = frozenset(c.value for c in (Cause.NOTICE, Cause.RESIGN, Cause.HANDOVER, Cause.PRIMARY))
RESIGNING = frozenset((Mark.RESIGNS, Mark.NAMED))
LEADING = RESIGNING | {Mark.RUNS, Mark.STILL_RUNS, Mark.RIVAL, Mark.ENDED, Mark.STOPPED, Mark.LEFT}
# A member writes these marks only when its previous leadership is over.
AFTER_THE_END = frozenset((Mark.STARTED, Mark.FOLLOWS, Mark.LOST, Mark.LEADS))


@frozen_struct
class Answers:
    """What is known from the latest request for the members' histories."""

    now: float
    answered: frozenset[str]  # The histories of these members have been read up to now.
    active: Mapping[str, float]  # Since when each member runs a scheduler, by its own answer.
    # For each member that does not answer, when it was last known to be up.
    last_seen: Mapping[str, float] = {}
    unread: frozenset[str] = frozenset()  # The head nodes that are not in `answered`.
    # These members say that they run no scheduler now. A full disk may lack the line about its end.
    idle: frozenset[str] = frozenset()


@dataclass(slots=True, eq=False)
class Run:
    """A time in which a leader could run one scheduler. An unknown past begins at -inf."""

    leadership: Leadership = field(repr=False)
    may_from: float
    may_until: float = inf
    sure_from: float = inf
    last_sign: float = -inf
    started_at: float | None = None
    last: Milestone | None = None  # The line that dates the end.
    heard_until: float = -inf  # It is presumed to have run until then.
    is_end_noticed: bool = False  # If false, it may have been heard for much longer.
    is_late: bool = False  # It was not dead when its lease ended.
    lasts: bool = False
    missed: dict[str, float] = field(default_factory=dict)  # When it ran without each head node.
    served_at: float | None = None

    @property
    def has_run(self) -> bool:
        return self.sure_from < inf

    @property
    def sure_until(self) -> float:
        is_dated = self.has_run and self.last is not None and not self.is_late
        return self.may_until if is_dated else self.last_sign

    @property
    def begin(self) -> float:
        return self.may_from if self.started_at is None else self.started_at

    @property
    def is_presumed(self) -> bool:
        """Return whether it has run, or may have started where its member's lines are missing."""
        led = self.leadership
        return self.has_run or (led.is_known and led.elected is None and self is led.runs[0])

    @property
    def presumed_until(self) -> float:
        return max(self.begin, self.last_sign, self.heard_until)

    @property
    def failed_start(self) -> bool:
        is_short = self.may_until - self.begin < SHORTEST_RUN or not self.is_presumed
        return is_short and self.last is not None and self.last.kind is Mark.ENDED

    def alive(self, at: float) -> None:
        self.sure_from, self.last_sign = min(self.sure_from, at), max(self.last_sign, at)

    def dead(self, at: float) -> None:
        self.may_until = min(self.may_until, at)

    def let_go(self, at: float) -> None:
        """Note that it was dead by this time, unless a line has dated its end or a late kill."""
        if not (self.last or self.is_late):
            self.dead(at)

    def ended(self, line: Milestone) -> None:
        self.last, self.may_until, self.heard_until = line, line.ended_at, line.ended_at
        self.is_end_noticed = True
        if self.has_run:  # A member that was frozen has written its signs of life too late.
            self.sure_from = min(self.sure_from, line.ended_at)
            self.last_sign = min(self.last_sign, line.ended_at)


@dataclass(slots=True, eq=False)
class Leadership:
    """The time for which one member led. Without a term, it stands for lines that are missing."""

    member: str
    begin: float
    terms: list[int] = field(default_factory=list)  # A leader raises its term after a split brain.
    elected: Milestone | None = None
    left: Milestone | None = None
    limit: float = inf  # It was over by then.
    end: float = -inf  # Its last sign, by the lines of any member.
    is_end_known: bool = False
    resigns_at: float = inf
    doubt: float = 0.0  # Its times may be wrong by this many seconds, as the clock has changed.
    proofs: list[Milestone] = field(default_factory=list)  # Of other schedulers' ends.
    meetings: list[Milestone] = field(default_factory=list)  # With other leaders.
    news: Milestone | None = None  # The last line in which another member follows or loses it.
    runs: list[Run] = field(init=False)

    def __post_init__(self) -> None:
        self.runs = [Run(self, self.begin)]

    @property
    def is_known(self) -> bool:
        return bool(self.terms)

    @property
    def term(self) -> int:
        return self.terms[0] if self.terms else 0

    @property
    def last_run(self) -> Run:
        return next((run for run in reversed(self.runs) if run.has_run), self.runs[0])


def leaderships(ordered: Sequence[Milestone], answers: Answers) -> list[Leadership]:
    """Return the leaderships with their runs, sorted by their begin.

    `ordered` has the milestones of all members, sorted by time. No result is remembered, so a
    history that is read later simply changes the next one.
    """
    lines_of: dict[str, list[Milestone]] = defaultdict(list)
    for line in ordered:
        lines_of[line.member].append(line)
    named = {line.other for line in ordered if line.kind in {*AFTER_THE_END, Mark.RIVAL, Mark.LEFT}}
    members = sorted(
        {*lines_of, *named, *answers.answered, *answers.unread, *answers.active} - {""}
    )
    found = {member: _of_member(member, lines_of[member], answers) for member in members}
    first_election = min((line.at for line in ordered if line.kind is Mark.LEADS), default=inf)
    for line in ordered:
        if line.other in found and line.other != line.member:
            _add_news(found[line.other], line, first_election)
    every = sorted((one for own in found.values() for one in own), key=lambda one: one.begin)
    begins = [one.begin for one in every if one.is_known]
    for one in every:
        later = bisect_right(begins, max(one.begin, one.news.at if one.news else -inf))
        _find_end(one, answers, begins[later] if later < len(begins) else inf)
    return every


# --- What a member's own lines prove ---


def _of_member(member: str, lines: Sequence[Milestone], answers: Answers) -> list[Leadership]:
    found, proofs = [Leadership(member, -inf)], list[Milestone]()
    for line in lines:
        led = found[-1]
        if line.kind in AFTER_THE_END:
            _close(led, line)
        if line.kind is Mark.LEADS or (line.kind in LEADING and led.limit < inf):
            led.runs[-1].dead(line.at)
            found.append(led := Leadership(member, line.at, proofs=proofs))
            led.elected = line if line.kind is Mark.LEADS else None
        if line.kind in LEADING or line is led.elected:
            led.doubt = max(led.doubt, line.doubt)
            led.terms += [line.term] * (line.term not in led.terms)
        if line.kind in AFTER_THE_END:
            proofs = [line] if line.kind is Mark.LOST and line.cause in PROVEN else []
        _add_own_line(led, line)
    _add_answer(found, answers)
    if member not in answers.answered and lines:
        found.append(Leadership(member, lines[-1].written_at))
    return found


def _close(led: Leadership, line: Milestone) -> None:
    """A leader would have recorded its end, unless HAD has crashed or the disk was full."""
    if led.limit == inf:
        led.limit = line.at if led.is_known or line.kind is Mark.STARTED else -inf
        if line.kind is not Mark.STARTED:
            led.runs[-1].let_go(led.limit)


def _add_own_line(led: Leadership, line: Milestone) -> None:
    run = led.runs[-1]
    if line.cause == Cause.SPLIT_BRAIN.value and line.kind in LEADING:
        led.meetings.append(line)
    match line.kind:
        case Mark.RUNS:
            run.started_at = line.at if line.at < run.sure_from + ROUNDING else run.started_at
            run.alive(line.at)
        case Mark.STILL_RUNS:
            run.alive(line.at)
            run.missed[line.other] = line.at
        case Mark.SERVES if run.has_run and run.served_at is None:
            run.served_at = line.at
        case Mark.RIVAL | Mark.RESIGNS | Mark.NAMED if led.resigns_at == inf:
            led.resigns_at = line.at if line.kind in RESIGNING else inf
            if run.has_run:
                run.alive(line.at)
        case Mark.ENDED | Mark.STOPPED:
            if not (run.last or run.is_late):
                run.ended(line)
            led.runs.append(Run(led, line.at))
        case Mark.LEFT:
            _add_leaving(led, line)
        case Mark.KILLED_IN_TIME | Mark.KILLED_LATE | Mark.OUTLIVES_LEASE:
            _add_kill(led.last_run, line)
        case Mark.READY if line.other:
            led.proofs.append(line)
        case Mark.READY:
            for one in (run, led.last_run):
                one.dead(line.at)
        case _:
            pass


def _add_leaving(led: Leadership, line: Milestone) -> None:
    """A leader that was frozen notices only much later that its lease has run out."""
    led.left, led.limit, run = line, line.at, led.runs[-1]
    is_deposed = line.cause == Cause.LOST_AUTHORITY.value and not line.ended_before
    if is_deposed or line.ended_before is None or run.last or run.is_late:
        run.let_go(line.at)
    else:
        run.ended(line)


def _add_kill(run: Run, line: Milestone) -> None:
    """These lines overrule the others about the same end, which may have been written late."""
    run.is_late = line.kind is not Mark.KILLED_IN_TIME
    if not (run.is_late or run.has_run):
        run.alive(line.ended_at)
    run.ended(line)
    if line.kind is Mark.OUTLIVES_LEASE:
        run.last, run.may_until = None, inf


def _add_answer(found: list[Leadership], answers: Answers) -> None:
    """The start of a scheduler that runs now may be in lines that were not read."""
    led, since = found[-1], answers.active.get(found[-1].member, -inf)
    run, is_read = led.runs[-1], led.member in answers.answered
    started_by = min(since + 1, answers.now)  # An answer has only whole seconds.
    if started_by <= run.may_from:
        led.last_run.lasts = is_read and led.last_run.is_late and led.last_run.may_until == inf
        return
    is_another = not is_read and run.has_run and since > run.last_sign + CLOCK_SLACK
    if led.limit < started_by or is_another:
        run.dead(started_by)
        led.limit = min(led.limit, started_by)
        found.append(led := Leadership(led.member, since))
        run = led.runs[0]
    if led.limit == inf:
        led.terms, run.lasts = led.terms or [0], True
        if run.started_at is None:
            run.started_at = max(since, run.may_from)
            run.alive(started_by)
        run.alive(answers.now)


# --- What the other members' lines suggest ---


def _add_news(own: list[Leadership], line: Milestone, first_election: float) -> None:
    """Add a line of another member to the leadership that it is about, which may be a new one."""
    if line.kind is Mark.RIVAL_WAS_PAUSED:
        older = [one for one in own if one.term < line.term and one.is_known] or own[:1]
        run = older[-1].last_run
        run.ended(line)
        run.is_late, run.last_sign = True, run.sure_from if run.has_run else -inf
    if line.kind is Mark.LEFT:  # The rival to which a leader yields was not lost after all.
        for rival in [one for one in own if one.news and one.news.cause not in PROVEN][-1:]:
            rival.news = None if rival.limit == inf else rival.news
    is_hearsay = line.ended_before is None and line.cause not in PROVEN
    if line.kind not in {Mark.FOLLOWS, Mark.LOST} or is_hearsay:
        return
    begun = own[: bisect_right(own, line.at + ROUNDING, key=lambda one: one.begin)]
    led = next((one for one in reversed(begun) if one.is_known and one.term <= line.term), None)
    unknown = next((one for one in begun if not one.is_known and line.at <= one.limit), None)
    is_lost = led is None or led.limit < inf or (led.news and led.news.kind is Mark.LOST)
    if unknown and is_lost and (led is None or line.term not in led.terms):
        is_old = line.kind is Mark.LOST and line.at < first_election and led is None
        led = Leadership(unknown.member, -inf if is_old else line.at, [line.term])
        led.limit, led.runs[0].may_until = unknown.limit, unknown.runs[0].may_until
        own.insert(bisect_right(own, led.begin, key=lambda one: one.begin), led)
    if led is None:
        return
    led.terms += [line.term] * (line.term not in led.terms)
    if line.kind is Mark.LOST and line.cause in PROVEN:
        led.runs[-1].let_go(max(led.runs[-1].last_sign, line.ended_at))
    if led.news is None or _is_newer(line, led.news):
        led.news = line


def _is_newer(line: Milestone, news: Milestone) -> bool:
    """A loss is dated by the last heartbeat. A proof that comes after it is no sign of life."""
    if line.kind is Mark.FOLLOWS:
        return news.cause not in PROVEN and line.at >= news.written_at
    return news.cause not in PROVEN and (news.kind, news.member) != (Mark.LOST, line.member)


def _find_end(led: Leadership, answers: Answers, next_begin: float) -> None:
    """Set until when the leadership was last seen, and its scheduler is presumed to have run."""
    run, news, is_read = led.runs[-1], led.news, led.member in answers.answered
    last_sign = max(led.begin, led.last_run.sure_until, news.at if news else -inf)
    is_open = led.limit == inf and bool(led.elected or led.last_run.has_run)
    is_there = run.lasts or (is_open and is_read and led.member not in answers.idle)
    is_lost = news is not None and news.kind is Mark.LOST and news.at >= last_sign - ROUNDING
    seen = answers.last_seen.get(led.member, answers.now)
    if led.left and led.left.cause != Cause.LOST_AUTHORITY.value:
        heard, led.is_end_known = led.limit, True
    elif news and is_lost and not is_there:
        heard, led.is_end_known = min(news.at, led.limit), True
    elif led.limit == inf and (is_read or run.lasts or seen <= next_begin):
        heard = seen
    else:
        heard, led.is_end_known = -inf, bool(led.left and led.last_run.last)
        last_sign = next_begin if led.limit == inf else last_sign
    led.end = max(heard, min(last_sign, led.limit))
    if led.resigns_at < inf:
        heard = led.resigns_at
    elif news and news.ended_before is None and run.has_run:
        heard = -inf  # This proof of the end may have come long after it.
    if run.is_presumed and not run.is_end_noticed:
        followed = news.at if news and news.kind is Mark.FOLLOWS else -inf
        run.is_end_noticed = heard > -inf
        run.heard_until = min(run.may_until, heard if run.is_end_noticed else followed)


def reason_for(led: Leadership, before: Leadership | None) -> Milestone | None:
    """Return the line that says why a leadership began, or None if that is unknown.

    If the previous leader has resigned or handed over, its own line says more than the election.
    """
    left = before.left if before else None
    if led.elected is None:
        return left if left and left.cause != Cause.LOST_AUTHORITY.value else None
    has_given_way = led.elected.cause in {Cause.RESIGN.value, Cause.HANDOVER.value}
    return left if left and has_given_way else led.elected
