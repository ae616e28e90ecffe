"""Who led when, and when schedulers ran: worked out from the milestones of all members.

A leader that crashed or was frozen does not write in time that it has ended. Then the word of the
others counts: a candidate writes until when it heard the leader.

Example: cm1 freezes at 5.0 and writes at 11.0 that it has lost its place. cm2 wrote at 7.6 that it
had heard nothing for 3 s. So cm1 led until 4.6.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from math import inf

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.vocabulary import Cause
from hadelect.runtime.telemetry.milestones import Mark, Milestone

# The causes of an election that prove the end of the scheduler before.
PROVEN = frozenset(c.value for c in (Cause.NOTICE, Cause.RESIGN, Cause.HANDOVER, Cause.PRIMARY))
GAVE_WAY = frozenset((Cause.RESIGN.value, Cause.HANDOVER.value))
ROUNDING = 0.1  # Seconds: an old history gives a silence with one decimal.
SHORTEST_RUN = 1.0  # Seconds: a scheduler that ends sooner has failed to start.


@frozen_struct
class Answers:
    """What is known of the present."""

    now: float
    answered: frozenset[str]  # The members whose histories are read up to now.
    active: Mapping[str, float]  # The members that lead (or run a scheduler), and since when.
    last_seen: Mapping[str, float] = {}  # Of members that do not answer.


@frozen_struct
class Span:
    """A leadership, or one run of a scheduler. `begin` is -inf if it began before all lines."""

    member: str
    term: int
    begin: float
    end: float
    exact: bool = True  # Its own member said when it ended, or it goes on.
    heard: bool = False  # `end` is when the others last heard it. Neither: the latest moment.
    doubt: float = 0.0
    after: str = ""  # The member whose scheduler was proven dead before.
    cold: bool = False  # It began without any leader before.
    first: Milestone | None = None  # What its member wrote at its begin, …
    last: Milestone | None = None  # … and at its end.

    @property
    def planned_end(self) -> bool:
        """By a clean stop of the member."""
        return self.exact and self.last is not None and self.last.cause == Cause.SHUTDOWN.value

    @property
    def failed_start(self) -> bool:
        ended = self.exact and self.last is not None and self.last.kind is Mark.ENDED
        return ended and self.end - self.begin < SHORTEST_RUN


def in_order(milestones: Iterable[Milestone]) -> list[Milestone]:
    """By time. A candidate that stands again repeats its reason: only the first one counts."""
    lost: dict[str, str] = {}  # Candidate -> the leader that it lost.
    found = []
    for one in sorted(milestones, key=lambda one: one.at):
        if one.kind is Mark.LOST:
            if lost.get(one.member) == one.other:
                continue
            lost[one.member] = one.other
        elif one.kind in {Mark.FOLLOWS, Mark.LEADS, Mark.STARTED}:
            lost.pop(one.member, None)
        found.append(one)
    return found


def scheduler_runs(ordered: Sequence[Milestone], answers: Answers) -> list[Span]:
    return _spans(ordered, answers, Mark.RUNS, {Mark.ENDED, Mark.LEFT, Mark.STARTED})


def leaderships(ordered: Sequence[Milestone], answers: Answers) -> list[Span]:
    spans = _spans(ordered, answers, Mark.LEADS, {Mark.LEFT, Mark.STARTED})
    lost = next((one for one in ordered if one.kind is Mark.LOST), None)
    if lost is None or (spans and spans[0].begin <= lost.at):
        return spans
    # The first leader began before all lines: only a candidate names it.
    later = [span for span in spans if (span.member, span.term) != (lost.other, lost.term)]
    first = Span(lost.other, lost.term, -inf, later[0].begin if later else answers.now, exact=False)
    heard = _heard_until(first, first.end, ordered)
    return [replace(first, end=heard or first.end, heard=heard is not None), *later]


def reason_for(span: Span, before: Span | None) -> Milestone | None:
    """The line that says why this leadership began: the last leader's, if that gave way."""
    left = before.last if before and before.last and before.last.kind is Mark.LEFT else None
    if span.first is None:  # Its own history is not read.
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
    last_ends = {span.member: span.end for span in spans}
    spans += _from_followers(ordered, by_member, answers)
    spans += [  # Its begin was not read, or is older than what is kept.
        Span(member, 0, since, answers.now)
        for member, since in answers.active.items()
        if since >= last_ends.get(member, -inf)
    ]
    return sorted(spans, key=lambda span: span.begin)


def _from_own_history(own: Sequence[Milestone], begins: Mark, ends: set[Mark]) -> Iterator[Span]:
    span: Span | None = Span(own[0].member, 0, -inf, 0)  # Perhaps: only an end shows it.
    proven, cold = "", False
    for one in own:
        if one.kind is Mark.LOST:
            proven = one.other if one.cause in PROVEN else ""
        elif one.kind is Mark.LEADS:
            span, cold = None, one.cause == Cause.COLD_START.value
        if one.kind is begins and (span is None or span.first is None):
            span = Span(one.member, one.term, one.at, 0, doubt=one.doubt, first=one)
            span, proven, cold = replace(span, after=proven, cold=cold), "", False
        elif one.kind in ends and span is not None:
            if span.first or one.kind is not Mark.STARTED:
                doubt = max(span.doubt, one.doubt)
                yield replace(span, term=span.term or one.term, end=one.at, doubt=doubt, last=one)
            span = None
    if span is not None and span.first:
        yield span


def _from_followers(
    ordered: Sequence[Milestone], by_member: Mapping[str, Sequence[Milestone]], answers: Answers
) -> Iterator[Span]:
    """Leaderships that only the followers' histories show. Their schedulers may have run.

    Example: cm2 leads for a minute and is switched off. That minute is no outage.
    """
    last_terms = {name: max(one.term for one in own) for name, own in by_member.items()}
    for place, one in enumerate(ordered):
        is_unread = one.other not in answers.answered and one.term > last_terms.get(one.other, 0)
        if one.kind is not Mark.FOLLOWS or not is_unread:
            continue
        last_terms[one.other] = one.term
        span = Span(one.other, one.term, one.at, 0, exact=False, doubt=one.doubt)
        later = (e for e in islice(ordered, place, None) if e.kind in {Mark.LEADS, Mark.FOLLOWS})
        replaced = next((e.at for e in later if e.term > span.term), None)
        heard = _heard_until(span, replaced or answers.now, ordered)
        seen = answers.last_seen.get(span.member, answers.now)
        yield replace(span, end=heard or replaced or max(one.at, seen), heard=heard is not None)


def _with_corrected_end(span: Span, ordered: Sequence[Milestone]) -> Span:
    """Correct an end that its member wrote too late: after a crash, or when it was frozen."""
    last = span.last
    assert last is not None
    was_killed = last.kind is Mark.ENDED or last.cause == Cause.LOST_AUTHORITY.value
    if last.kind is not Mark.STARTED and not (was_killed and _was_overtaken(span, ordered)):
        return span
    heard = _heard_until(span, last.at, ordered)
    return replace(span, end=heard or last.at, exact=False, heard=heard is not None)


def _was_overtaken(span: Span, ordered: Sequence[Milestone]) -> bool:
    return any(
        one.kind is Mark.LEADS and one.term > span.term and span.begin < one.at < span.end
        for one in ordered
    )


def _with_estimated_end(span: Span, ordered: Sequence[Milestone], answers: Answers) -> Span:
    """It has not ended, as far as its member has said."""
    if span.member in answers.answered or span.member in answers.active:
        return replace(span, end=answers.now)
    if heard := _heard_until(span, answers.now, ordered):
        return replace(span, end=heard, exact=False, heard=True)
    seen = answers.last_seen.get(span.member, answers.now)
    gone = answers.answered and not answers.active
    return replace(span, end=max(span.begin, seen) if gone else answers.now, exact=False)


def _heard_until(span: Span, limit: float, ordered: Sequence[Milestone]) -> float | None:
    """When the other members last heard this leader. A candidate that hears it again was wrong."""
    heard: dict[str, float] = {}
    for one in ordered:
        if one.other == span.member and span.begin - ROUNDING < one.at <= limit:
            if one.kind is Mark.LOST:
                heard[one.member] = one.at
            is_later = one.at > heard.get(one.member, 0) + ROUNDING
            if one.kind is Mark.FOLLOWS and one.term <= span.term and is_later:
                heard.pop(one.member, None)
    return max(span.begin, *heard.values()) if heard else None
