"""Works out who led when, and when schedulers ran, from the histories of all members.

The input `ordered` has the milestones (milestones.py) of all members, sorted by time. A leader that
crashed or was frozen does not record its end in time. The other members' histories then give the
end, because a candidate records when it last heard from the leader.

For example, cm1 freezes at 5.0 s, and records at 11.0 s that it has lost the leadership. cm2
recorded at 7.6 s that it had received no heartbeat for 3 s. So cm1 led until 4.6 s.

The scheduler may have run for longer than that. The member's own evidence then corrects the end
(had/telemetry/run_evidence.py).
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from math import inf

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.vocabulary import Cause
from hadelect.history.milestones import Mark, Milestone

# An election with one of these causes proves that the previous scheduler had stopped.
PROVEN = frozenset(c.value for c in (Cause.NOTICE, Cause.RESIGN, Cause.HANDOVER, Cause.PRIMARY))
GAVE_WAY = frozenset((Cause.RESIGN.value, Cause.HANDOVER.value))
LATE = frozenset((Mark.KILLED_LATE, Mark.OUTLIVES_LEASE))
EVIDENCE = LATE | {Mark.KILLED_IN_TIME, Mark.STILL_RUNS}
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
    # True if `end` is when the other members last heard from this member. If neither `exact` nor
    # `heard` is true, `end` is an estimate, usually the latest possible moment.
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
    return _spans(ordered, answers, Mark.RUNS, {Mark.ENDED, Mark.LEFT, Mark.STARTED})


def leaderships(ordered: Sequence[Milestone], answers: Answers) -> list[Span]:
    """Return the spans in which some member was the leader, sorted by their begin."""
    spans = _spans(ordered, answers, Mark.LEADS, {Mark.LEFT, Mark.STARTED})
    lost = next((one for one in ordered if one.kind is Mark.LOST), None)
    if lost is None or (spans and spans[0].begin <= lost.at):
        return spans
    # The first leadership began before the histories do, so only a candidate's milestone names it.
    later = [span for span in spans if (span.member, span.term) != (lost.other, lost.term)]
    back = _followed_again(lost, later, ordered, answers)
    end = next((span.begin for span in later if span.begin > back), answers.now)
    first = Span(lost.other, lost.term, -inf, end, exact=False)
    heard = _heard_until(first, end, ordered, in_any_term=back > -inf)
    return [replace(first, end=heard or end, heard=heard is not None), *later]


def _followed_again(
    lost: Milestone, later: Sequence[Span], ordered: Sequence[Milestone], answers: Answers
) -> float:
    """Return when a leader of `later` last followed the leader in `lost` again, or -inf if never.

    For example, cm2 loses contact with the leader cm1, becomes a second leader, and later follows
    cm1 again. This shows that cm1 has led during the whole split brain. It would not show that
    after a restart or a new election of cm1, so the milestones from then on are ignored.
    """
    leader = lost.other
    anew = (e.at for e in ordered if e.member == leader and e.kind in {Mark.STARTED, Mark.LEADS})
    limit = next(anew, inf) - CLOCK_SLACK
    rivals = {span.member: span.begin for span in reversed(later)}
    follows = (
        one.at
        for one in ordered
        if (one.kind, one.other) == (Mark.FOLLOWS, leader)
        and rivals.get(one.member, inf) < one.at < limit
        and (one.term <= lost.term or leader in answers.answered)
    )
    return max(follows, default=-inf)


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
        _with_corrected_end(span, ordered)
        if span.last
        else _with_estimated_end(span, ordered, answers)
        for own in by_member.values()
        for span in _from_own_history(own, begins, ends)
    ]
    spans = [_with_evidence(span, by_member[span.member], begins, answers) for span in spans]
    last_ends = {span.member: span.end for span in spans}
    spans += _from_followers(ordered, by_member, answers)
    # Add the present span of each active member, if the milestones do not show it. That span may
    # have begun in an unread history, or before the stored milestones.
    spans += [
        Span(member, 0, since, answers.now)
        for member, since in answers.active.items()
        if since >= last_ends.get(member, -inf)
    ]
    return sorted(spans, key=lambda span: span.begin)


def _from_own_history(own: Sequence[Milestone], begins: Mark, ends: set[Mark]) -> Iterator[Span]:
    """Yield the spans that one member's own milestones show.

    If the member has recorded no end, the span's `last` is None, and the caller must fill in `end`.
    """
    # A span may have begun before the oldest line. It is yielded only if its end is found. A start
    # of HAD is such an end only if evidence has shown the span, and so given it a term.
    span: Span | None = Span(own[0].member, 0, -inf, 0)
    proven, cold = "", False
    for one in own:
        if one.kind is Mark.LOST:
            proven = one.other if one.cause in PROVEN else ""
        elif one.kind is Mark.LEADS:
            span, cold = None, one.cause == Cause.COLD_START.value
        elif one.kind in EVIDENCE and span is not None:
            span = replace(span, term=span.term or one.term)
        if one.kind is begins and (span is None or span.first is None):
            span = Span(one.member, one.term, one.at, 0, doubt=one.doubt, first=one)
            span, proven, cold = replace(span, after=proven, cold=cold), "", False
        elif one.kind in ends and span is not None:
            if span.first or span.term or one.kind is not Mark.STARTED:
                doubt = max(span.doubt, one.doubt)
                yield replace(span, term=span.term or one.term, end=one.at, doubt=doubt, last=one)
            span = None
    if span is not None and span.first:
        yield span


def _from_followers(
    ordered: Sequence[Milestone], by_member: Mapping[str, Sequence[Milestone]], answers: Answers
) -> Iterator[Span]:
    """Yield the leaderships that only followers show, because the leader's history cannot be read.

    For example, cm2 leads for a minute and is then switched off. Only the other members' histories
    then show that minute.
    """
    last_terms = {name: max(one.term for one in own) for name, own in by_member.items()}
    for place, one in enumerate(ordered):
        is_unread = one.other not in answers.answered and one.term > last_terms.get(one.other, 0)
        if one.kind is not Mark.FOLLOWS or not is_unread:
            continue
        last_terms[one.other] = one.term
        span = Span(one.other, one.term, one.at, 0, exact=False, doubt=one.doubt)
        rest = map(ordered.__getitem__, range(place, len(ordered)))
        later = (e for e in rest if e.kind in {Mark.LEADS, Mark.FOLLOWS})
        replaced = next((e.at for e in later if e.term > span.term), None)
        heard = _heard_until(span, replaced or answers.now, ordered)
        seen = answers.last_seen.get(span.member, answers.now)
        yield replace(span, end=heard or replaced or max(one.at, seen), heard=heard is not None)


def _with_corrected_end(span: Span, ordered: Sequence[Milestone]) -> Span:
    """Return the span with an earlier end, if its member recorded the end too late.

    That happens after a crash, and if the member was frozen. The end is then the time at which the
    other members last heard from this member, if that time is known.
    """
    last = span.last
    assert last is not None
    # When a frozen leader runs again, it first records that its lease has run out.
    was_killed = last.cause == Cause.LOST_AUTHORITY.value
    if last.kind is not Mark.STARTED and not (was_killed and _was_overtaken(span, ordered)):
        return span
    heard = _heard_until(span, last.at, ordered, in_any_term=True)
    return replace(span, end=heard or last.at, exact=False, heard=heard is not None)


def _with_evidence(span: Span, own: Sequence[Milestone], begins: Mark, answers: Answers) -> Span:
    """Return the span with its member's evidence, and with the end that this evidence shows."""
    evidence, clear = _evidence_of(span, own, begins)
    if not evidence:
        return span
    span, newest = replace(span, evidence=evidence), evidence[-1]
    if span.kill:
        end = max(span.begin, span.kill.ended_at)
        is_recorded = span.last and span.last.kind is not Mark.STARTED and not span.outlived_lease
        last = replace(span.last if span.last and is_recorded else span.kill, ended_before=0.0)
        return replace(span, end=end, exact=True, heard=False, last=last)
    if span.outlived_lease and clear is None and span.member in answers.answered:
        return replace(span, end=answers.now, exact=True, heard=False, last=None)
    if span.outlived_lease:
        return replace(span, end=(clear or newest).at, exact=False, heard=False)
    return replace(span, end=newest.at, exact=False, heard=False) if newest.at > span.end else span


def _evidence_of(
    span: Span, own: Sequence[Milestone], begins: Mark
) -> tuple[tuple[Milestone, ...], Milestone | None]:
    """Return the evidence about `span`, and the next milestone at which its scheduler was gone."""
    found = []
    for place in range(bisect_right(own, span.begin, key=lambda one: one.at), len(own)):
        one = own[place]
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


def _with_estimated_end(span: Span, ordered: Sequence[Milestone], answers: Answers) -> Span:
    """Fill in the end of a span whose member has recorded no end."""
    if span.member in answers.answered or span.member in answers.active:
        return replace(span, end=answers.now)
    if heard := _heard_until(span, answers.now, ordered):
        return replace(span, end=heard, exact=False, heard=True)
    seen = answers.last_seen.get(span.member, answers.now)
    gone = answers.answered and not answers.active
    return replace(span, end=max(span.begin, seen) if gone else answers.now, exact=False)


def _heard_until(
    span: Span, limit: float, ordered: Sequence[Milestone], *, in_any_term: bool = False
) -> float | None:
    """Return when the other members last heard from the leader of `span`, up to the time `limit`.

    The time comes from the members that have recorded a loss of contact with this leader. A member
    is ignored if it followed this leader again afterwards. Return None if no member remains.

    With `in_any_term`, a member is also ignored if it followed this leader again in a higher term,
    because a leader raises its term after a split brain. Pass `in_any_term` only if no new election
    of this leader is known before `limit`.
    """
    heard: dict[str, float] = {}
    for one in _between(ordered, span.begin - ROUNDING, limit):
        if one.other == span.member:
            if one.kind is Mark.LOST:
                heard[one.member] = one.at
            is_later = one.at > heard.get(one.member, 0) + ROUNDING
            if one.kind is Mark.FOLLOWS and (in_any_term or one.term <= span.term) and is_later:
                heard.pop(one.member, None)
    return max(span.begin, *heard.values()) if heard else None
