"""Works out who led when, and when schedulers ran, from the histories of all members.

The input `ordered` has the milestones (milestones.py) of all members, sorted by time. A leader that
crashed or was frozen does not record its end in time. The other members' histories then give the
end, because a candidate records when it last heard from the leader.

For example, cm1 freezes at 5.0 s, and records at 11.0 s that it has lost the leadership. cm2
recorded at 7.6 s that it had received no heartbeat for 3 s. So cm1 led until 4.6 s.

The scheduler may have run for longer than that. The member's own evidence then corrects the end
(had/telemetry/run_evidence.py).

Where a leader's own lines are missing, it is presumed to have run a scheduler while the others
heard it. Such a run prevents a false report of a gap, but never proves a split.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from math import inf

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.vocabulary import Cause
from hadelect.reports.history.milestones import Mark, Milestone

# An election with one of these causes proves that the previous scheduler had stopped.
PROVEN = frozenset(c.value for c in (Cause.NOTICE, Cause.RESIGN, Cause.HANDOVER, Cause.PRIMARY))
GAVE_WAY = frozenset((Cause.RESIGN.value, Cause.HANDOVER.value))
DEPOSED = frozenset((Cause.LOST_AUTHORITY.value, Cause.SPLIT_BRAIN.value))
LATE = frozenset((Mark.KILLED_LATE, Mark.OUTLIVES_LEASE))
EVIDENCE = LATE | {Mark.KILLED_IN_TIME, Mark.STILL_RUNS}
# A member writes these marks only when its previous leadership is over.
AFTER_THE_END = frozenset((Mark.STARTED, Mark.FOLLOWS, Mark.LEADS))
ROUNDING = 0.1  # An old release rounds the length of a leader's silence to this many seconds.
CLOCK_SLACK = 2.0  # Even corrected clocks may differ by this many seconds.
SHORTEST_RUN = 1.0  # A scheduler that exits within this many seconds has failed to start.


@frozen_struct
class Answers:
    """What is known from the latest request for the members' histories."""

    now: float
    answered: frozenset[str]  # The histories of these members have been read up to now.
    # For each member that leads (or runs a scheduler) now, since when it does so.
    active: Mapping[str, float]
    # For each member that does not answer, when it was last known to be up.
    last_seen: Mapping[str, float] = {}
    unread: frozenset[str] = frozenset()  # The head nodes that are not in `answered`.
    # These members say that they run no scheduler now. A full disk may lack the line about its end.
    idle: frozenset[str] = frozenset()


@frozen_struct
class Span:
    """The time for which one member led, or for which one scheduler ran.

    `begin` is -inf if the span began before the oldest line of the histories.
    """

    member: str
    term: int
    begin: float
    end: float
    # True if the member itself recorded the end in time, or if the span still lasts.
    exact: bool = True
    # True if `end` is the last sign of life, usually a message to another member. If neither
    # `exact` nor `heard` is true, `end` is an estimate, usually the latest possible moment.
    heard: bool = False
    # Both times may be wrong by this many seconds, because the member's clock has changed.
    doubt: float = 0.0
    # The member whose scheduler was proven dead before this span, or "".
    after: str = ""
    cold: bool = False  # The member had seen no leader since its start when it was elected.
    # The milestones that the member recorded at the begin and at the end.
    first: Milestone | None = None
    last: Milestone | None = None
    evidence: tuple[Milestone, ...] = ()  # The member's milestones of the kinds in EVIDENCE.
    proven: bool = False  # True if another member had the proof of the end by the time `end`.
    proven_end: float = inf  # When the scheduler ended, if that proof says so.
    presumed: bool = False  # True if only the histories of other members show this span.
    elected_at: float = -inf
    resigning_at: float = inf  # The leader has begun to stop its scheduler, in order to resign.
    stopped_at: float = inf  # An operator has stopped the scheduler, and it has not started again.
    last_stop: float = -inf  # The latest such stop, even if the scheduler has started again.

    @property
    def lasts(self) -> bool:
        return self.exact and self.last is None and self.stopped_at == inf

    @property
    def dated(self) -> bool:
        return self.proven and not self.exact and self.proven_end < inf

    @property
    def ran_until(self) -> float:
        """Return `end`, without the time for which the member still led after its scheduler."""
        before = self.last.ended_before if self.last and self.exact else None
        return min(self.stopped_at, self.proven_end if self.dated else self.end - (before or 0.0))

    @property
    def last_own_sign(self) -> float:
        """Return the last moment before the end at which the member itself has shown this span."""
        return max(self.evidence[-1].at if self.evidence else self.begin, self.last_stop)

    @property
    def kill(self) -> Milestone | None:
        """Return the milestone that says when the scheduler was killed, if there is one."""
        kills = (Mark.KILLED_IN_TIME, Mark.KILLED_LATE)
        return next((one for one in self.evidence if one.kind in kills), None)

    @property
    def outlived_lease(self) -> bool:
        """The time of the kill overrules an earlier report that the kill has failed."""
        return any(one.kind in LATE for one in ((self.kill,) if self.kill else self.evidence))

    @property
    def planned_end(self) -> bool:
        """Return whether this span ended by a clean stop of HAD."""
        return self.exact and self.last is not None and self.last.cause == Cause.SHUTDOWN.value

    @property
    def failed_start(self) -> bool:
        ended = self.exact and self.last is not None and self.last.kind is Mark.ENDED
        return ended and self.end - self.begin < SHORTEST_RUN


def in_order(milestones: Iterable[Milestone]) -> list[Milestone]:
    """Sort the milestones by time, and drop repeated reports that a leader was lost.

    A member records such a report each time that it stands for election. Only the first report of
    each series is kept.
    """
    lost: dict[str, str] = {}  # For each candidate, the leader that it has lost.
    found = []
    given = list(milestones)
    for record in [one for one in given if one.kind is Mark.RIVAL_WAS_PAUSED]:
        given = list(_as_before_pause(given, record))
    for one in sorted(given, key=lambda one: one.at):
        if one.kind is Mark.LOST:
            if lost.get(one.member) == one.other:
                continue
            lost[one.member] = one.other
        elif one.kind in {Mark.FOLLOWS, Mark.LEADS, Mark.STARTED}:
            lost.pop(one.member, None)
        found.append(one)
    return found


def _as_before_pause(milestones: Sequence[Milestone], record: Milestone) -> Iterator[Milestone]:
    """Yield the milestones, with the true times of those that a machine wrote before its pause.

    Until then, its clock is taken to have agreed with that of the member that wrote `record`.
    """
    own = [one for one in milestones if one.member == record.member and one.at <= record.at]
    own.sort(key=lambda one: one.on_own_clock)
    lost = (one.on_own_clock for one in own if (one.kind, one.other) == (Mark.LOST, record.other))
    paused_at = max(lost, default=-inf)
    for one in milestones:
        if one.member == record.other and one.on_own_clock <= paused_at:
            # The monitor has read milestones at different times, and so with different corrections.
            place = bisect_right(own, one.on_own_clock, key=lambda one: one.on_own_clock)
            ahead = own[max(0, place - 1)].ahead
            yield replace(one, at=one.on_own_clock - ahead, ahead=ahead)
        else:
            yield one


def scheduler_runs(ordered: Sequence[Milestone], answers: Answers) -> list[Span]:
    """Return the spans in which a scheduler ran on some member, sorted by their begin."""
    runs = _spans(ordered, answers, Mark.RUNS, {Mark.ENDED, Mark.LEFT})
    return [_until_resigning(run) for run in runs]


def _until_resigning(run: Span) -> Span:
    """Return the run with the end that a resignation shows, if that was cut short.

    A deposed leader records when its scheduler had exited. After a crash, the run is known to have
    lasted only until the begin of the resignation.
    """
    last = run.last
    if run.kill or run.outlived_lease:
        return run
    if last is not None and last.cause in DEPOSED and last.ended_before:
        at_end = replace(last, ended_before=0.0)
        return replace(run, end=last.ended_at, exact=True, heard=False, last=at_end)
    if run.resigning_at < run.end and not run.exact:
        return replace(run, end=run.resigning_at, heard=True, proven=False)
    return run


def leaderships(ordered: Sequence[Milestone], answers: Answers) -> list[Span]:
    """Return the spans in which some member was the leader, sorted by their begin."""
    return _spans(ordered, answers, Mark.LEADS, {Mark.LEFT})


def reason_for(span: Span, before: Span | None) -> Milestone | None:
    """Return the milestone that says why the leadership `span` began, or None if that is unknown.

    `before` is the previous leadership. If its leader resigned or handed over, the result is the
    milestone in which that leader stopped leading. Otherwise it is the milestone in which the new
    leader was elected.
    """
    left = before.last if before and before.last and before.last.kind is Mark.LEFT else None
    if span.first is None:  # The new leader's own history has not been read.
        return left if left and left.cause != Cause.LOST_AUTHORITY.value else None
    return left if left and span.first.cause in GAVE_WAY else span.first


def _spans(
    ordered: Sequence[Milestone], answers: Answers, begins: Mark, ends: set[Mark]
) -> list[Span]:
    by_member: dict[str, list[Milestone]] = defaultdict(list)
    for one in ordered:
        by_member[one.member].append(one)
    spans = [
        _with_evidence(_with_end(span, ordered, answers), own, begins, answers)
        for own in by_member.values()
        for span in _from_own_history(own, begins, ends, answers)
    ]
    # Add the present span of each active member, if the milestones do not show it. That span may
    # have begun in an unread history, or before the stored milestones.
    last_ends = {span.member: span.end for span in spans if span.exact}
    spans += [
        Span(member, 0, since, answers.now)
        for member, since in answers.active.items()
        if since >= last_ends.get(member, -inf)
    ]
    spans += list(_from_followers(ordered, spans, answers, begins))
    return sorted(spans, key=lambda span: span.begin)


def _from_own_history(
    own: Sequence[Milestone], begins: Mark, ends: set[Mark], answers: Answers
) -> Iterator[Span]:
    """Yield the spans that one member's own milestones show.

    If the member has recorded no end, the span's `last` is None, and the caller must fill in `end`.
    """
    # A span may have begun before the oldest line. It is yielded only if its end is found, or if
    # evidence has shown the span, and so given it a term.
    span: Span | None = Span(own[0].member, 0, -inf, 0)
    coming = blank = Span(own[0].member, 0, 0, 0)  # What the election says about the next span.
    for one in own:
        if span is not None and (one.kind in ends or one.kind in AFTER_THE_END):
            if span.first or span.term or one.kind in ends:
                doubt = max(span.doubt, one.doubt)
                yield replace(span, term=span.term or one.term, end=one.at, doubt=doubt, last=one)
            span = None
        coming = _before_begin(coming, one)
        if one.kind is begins and (span is None or not (span.first or span.stopped_at < inf)):
            span = replace(coming, term=one.term, begin=one.at, doubt=one.doubt, first=one)
            coming = blank
        elif span is not None and not (begins is Mark.LEADS and one.kind in LATE):
            span = _continued(span, one)  # A late kill shows a run, but no leadership.
    if span is not None and (span.first or span.term):
        since = answers.active.get(span.member, inf)
        yield replace(span, begin=since) if not span.first and since < own[0].at else span


def _before_begin(span: Span, one: Milestone) -> Span:
    if one.kind is Mark.LEADS:
        return replace(span, cold=one.cause == Cause.COLD_START.value, elected_at=one.at)
    if one.kind in {Mark.LOST, Mark.FOLLOWS, Mark.LEFT, Mark.STARTED}:
        return replace(span, after=one.other if one.cause in PROVEN else "")
    return replace(span, after=one.other) if one.kind is Mark.READY and one.other else span


def _continued(span: Span, one: Milestone) -> Span:
    """Return the span with what a milestone of its own member adds, short of its end."""
    if one.kind in EVIDENCE or one.kind is Mark.RIVAL:
        return replace(span, term=span.term or one.term)
    if one.kind in {Mark.NAMED, Mark.RESIGNS}:
        return replace(span, resigning_at=min(span.resigning_at, one.at))
    if one.kind is Mark.STOPPED:
        return replace(span, term=span.term or one.term, stopped_at=one.at, last_stop=one.at)
    return replace(span, stopped_at=inf) if one.kind is Mark.RUNS else span


def _from_followers(
    ordered: Sequence[Milestone], known: Sequence[Span], answers: Answers, begins: Mark
) -> Iterator[Span]:
    """Yield the spans that only other members show, because the leader's own lines are missing.

    For example, cm2 leads for a minute and is then switched off. Or cm1 was elected before the
    oldest line of the histories, and only a candidate's milestone names it.
    """
    telling = AFTER_THE_END | {begins, Mark.LEFT}
    firsts = {one.member: one for one in reversed(ordered) if one.kind in telling}
    # A member's own lines say what it did from this time on, and up to this term.
    known_from = {name: one.at for name, one in firsts.items()}
    for span in known:
        known_from[span.member] = min(span.begin, known_from.get(span.member, inf))
    terms = {one.member: one.term for one in ordered if one.kind in telling and one.term}
    elected = {(one.member, one.term) for one in ordered if one.kind is Mark.LEADS}
    restarted = {name for name, one in firsts.items() if one.kind is Mark.STARTED}
    changes = {begins, Mark.LEADS, Mark.LEFT}
    begun = min((one.at for one in ordered if one.kind in changes), default=inf)
    for one in (one for one in ordered if one.kind in {Mark.FOLLOWS, Mark.LOST} and one.other):
        leader = one.other
        span = Span(leader, one.term, one.at, 0, doubt=one.doubt, presumed=True)
        is_unread = leader not in answers.answered and one.term > terms.get(leader, 0)
        is_early = one.kind is Mark.LOST and one.at < known_from.get(leader, inf)
        # A frozen member may read the last heartbeat only after that leader's HAD has restarted.
        is_stale = leader in restarted and one.at < begun and not _is_hearsay(one)
        is_early = is_early or (one.kind is Mark.LOST and is_stale)
        # The time of a last heartbeat is calculated, so it may fall just before the election.
        is_early = is_early and (leader, one.term) not in elected
        if is_early and one.at < begun and not (begins is Mark.LEADS and _is_hearsay(one)):
            last = firsts.get(leader)
            span = replace(span, begin=-inf, end=last.at if last else 0, last=last)
        elif not (is_unread or is_early) or _is_hearsay(one):
            continue  # A member that is known only by hearsay may hold the lock without leading.
        elif one.kind is Mark.LOST:  # Nothing says since when that member has led.
            if begins is Mark.RUNS:
                yield replace(span, end=one.at, exact=False)
            continue
        terms[leader] = max(one.term, terms.get(leader, 0))
        known_from[leader], begun = -inf, min(begun, one.at)
        yield replace(_with_end(span, ordered, answers), exact=False, last=None)


def _is_hearsay(one: Milestone) -> bool:
    return one.ended_before is None and one.cause not in PROVEN


def _with_end(span: Span, ordered: Sequence[Milestone], answers: Answers) -> Span:
    """Return the span with its end. If its own line is missing, the other members give the end.

    That happens after a crash, if the member was frozen, and if its history cannot be read.
    """
    last, now = span.last, answers.now
    if last is None:
        is_read = span.member in answers.answered
        # The scheduler that an unread member runs now may be a later one.
        is_active = answers.active.get(span.member, inf) <= span.begin + ROUNDING
        if is_active or (is_read and span.member not in answers.idle and not span.presumed):
            return replace(span, end=now)
        seen = max(span.begin, answers.last_seen.get(span.member, now))
        span = replace(span, end=seen if answers.answered else now)
        return _as_others_saw(span, now, ordered, in_any_term=is_read)
    # When a frozen leader runs again, it first records that its lease has run out.
    is_late = last.cause == Cause.LOST_AUTHORITY.value and _was_overtaken(span, ordered)
    if span.presumed or last.kind in AFTER_THE_END or is_late:
        return _as_others_saw(span, last.at, ordered, in_any_term=True)
    return span


def _as_others_saw(
    span: Span, limit: float, ordered: Sequence[Milestone], *, in_any_term: bool
) -> Span:
    """Return the span with the end that the other members have recorded, up to the time `limit`.

    A leader raises its term after a split brain, but a higher term may also be a new leadership.
    So pass `in_any_term` only if the leader's own history shows no new election before `limit`.
    """
    lost: dict[str, Milestone] = {}
    rivals: dict[str, float] = {}
    for one in _between(ordered, span.begin - ROUNDING, limit):
        if (one.kind, one.member) == (Mark.RIVAL, span.member):  # It has outlived the silence.
            lost.pop(one.other, None)
            rivals.pop(one.other, None)
        if one.kind not in {Mark.LEADS, Mark.FOLLOWS, Mark.LOST}:
            continue
        if one.other != span.member:
            if one.kind is not Mark.LOST and one.term > span.term and one.at > span.begin:
                rivals.setdefault(one.other or one.member, one.at)
        elif one.term > span.term and not in_any_term:
            rivals[span.member] = one.at
            break
        elif (one.term < span.term and span.begin > -inf) or _is_hearsay(one):
            continue
        elif one.kind is Mark.LOST:
            lost[one.member] = one
        elif one.member not in lost or one.at > lost[one.member].written_at + ROUNDING:
            lost.pop(one.member, None)
            rivals.pop(one.member, None)
    # A frozen member reads old messages late. So what it heard after a new election proves nothing.
    replaced = min(rivals.values(), default=inf)
    timely = [one for one in lost.values() if one.at <= replaced]
    proofs = [one.at for one in timely if one.cause in PROVEN]
    heard = [one.at for one in timely]
    dates = (max(span.begin, one.ended_at) for one in timely if _dates_the_end(one, span))
    span = replace(span, proven_end=min(dates, default=inf))
    end = min(proofs, default=max(heard, default=min(replaced, span.end)))
    end = max(span.begin, span.last_stop, end)
    return replace(span, end=end, exact=False, heard=bool(heard), proven=bool(proofs))


def _dates_the_end(one: Milestone, span: Span) -> bool:
    """A death notice also comes from a leader whose scheduler had ended long before."""
    is_vague = span.presumed and one.cause == Cause.NOTICE.value
    return one.cause in PROVEN and one.ended_before is not None and not is_vague


def _with_evidence(span: Span, own: Sequence[Milestone], begins: Mark, answers: Answers) -> Span:
    """Return the span with its member's evidence, and with the end that this evidence shows."""
    evidence, clear = _evidence_of(span, own, begins)
    if not evidence:
        return span
    span, newest = replace(span, evidence=evidence), evidence[-1]
    killed_at = span.kill.ended_at if span.kill else inf
    if begins is Mark.LEADS and span.outlived_lease and span.last and span.last.at < killed_at:
        return span  # A member whose scheduler hangs is no longer the leader.
    if span.kill:
        end = max(span.begin, span.kill.ended_at)
        is_recorded = span.last and span.last.kind not in AFTER_THE_END and not span.outlived_lease
        last = replace(span.last if span.last and is_recorded else span.kill, ended_before=0.0)
        return replace(span, end=end, exact=True, heard=False, last=last)
    if span.outlived_lease and clear is None and span.member in answers.answered:
        return replace(span, end=answers.now, exact=True, heard=False, last=None)
    if span.outlived_lease:
        return replace(span, end=(clear or newest).at, exact=False, heard=False)
    if newest.at > span.end:
        return replace(span, end=newest.at, exact=False, heard=False, proven=False)
    return span


def _evidence_of(
    span: Span, own: Sequence[Milestone], begins: Mark
) -> tuple[tuple[Milestone, ...], Milestone | None]:
    """Return the evidence about `span`, and the next milestone at which its scheduler was gone."""
    found = []
    for place in range(bisect_left(own, span.begin, key=lambda one: one.at), len(own)):
        one = own[place]
        if one.at == span.begin and (one.kind, one.term) != (Mark.STILL_RUNS, span.term):
            continue  # This may be about the previous span.
        if one.kind in EVIDENCE:
            found.append(one)
        elif one.kind in {begins, Mark.LEADS, Mark.READY} and span.last and one.at >= span.last.at:
            return tuple(found), one
    return tuple(found), None


def _was_overtaken(span: Span, ordered: Sequence[Milestone]) -> bool:
    """Return whether a leader with a higher term replaced the leader of `span` before its end.

    If cm2 leads beside cm1 in a split brain and then follows cm1 again, cm2 has not replaced cm1.
    """
    rivals = set()
    for one in _between(ordered, span.begin, span.end):
        if one.kind is Mark.LEADS and one.term > span.term and one.at < span.end:
            rivals.add(one.member)
        elif one.kind is Mark.FOLLOWS and one.other == span.member:
            rivals.discard(one.member)
    return bool(rivals)


def _between(ordered: Sequence[Milestone], after: float, until: float) -> Sequence[Milestone]:
    first, last = (bisect_right(ordered, at, key=lambda one: one.at) for at in (after, until))
    return ordered[first:last]
