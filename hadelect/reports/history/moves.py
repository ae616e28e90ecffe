"""Makes one entry for each change of the leader, for `hadelect history --moves`.

A split brain has two entries: that of the second leader, and one for the end of the split.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import accumulate
from math import inf
from typing import Any

from hadelect.core.frozen import frozen_struct
from hadelect.core.texts.sentences import without_operator
from hadelect.core.vocabulary import Cause
from hadelect.reports.history.leaders import CLOCK_SLACK, Answers, Span, reason_for
from hadelect.reports.history.milestones import Mark, Milestone
from hadelect.reports.history.past import Past
from hadelect.reports.history.splits import Split
from hadelect.system.clock import stamp_at

type Move = dict[str, Any]


@frozen_struct
class Gap:
    """The seconds from the end of a scheduler to the start of the next one. None means unknown."""

    seconds: float | None = None
    unserved: float | None = None  # Until the next scheduler answered users.
    is_exact: bool = False  # If false, the old scheduler may have run for longer.


def moves_in(ordered: Sequence[Milestone], answers: Answers) -> Iterator[Move]:
    """Yield the entries, with the keys of the JSON output. An unknown value is None.

    `ordered` must be in the order of time.
    """
    past = Moves(Past(ordered, answers))
    before: Span | None = None  # The leadership that the last entry has led to.
    for at, span, remaining in past.steps():
        if remaining:
            move = _end_of_split(at, span, remaining, past.split_ended_by.get(span))
            # A late line can date an end before the oldest line, when the other may not have led.
            yield move | {"term": None} if at < ordered[0].at else move
        elif span.begin > -inf:
            yield _new_leader(span, past.predecessor(span, before), past)
        before = remaining or span


class Moves:
    """The leaderships, runs and splits of a pool, sorted so that each look-up is a bisection."""

    def __init__(self, past: Past) -> None:
        self._past, self._leaderships, self._splits = past, past.leaderships, past.splits
        self._longest = list(accumulate(past.leaderships, _ending_later))
        # A scheduler that has exited right after its start does not end a gap between schedulers.
        runs = [run for run in past.runs if run.first and not run.failed_start]
        self.split_ended_by = past.split_ended_by
        self._runs_of: dict[str, list[Span]] = defaultdict(list)
        self._led_by: dict[str, list[Span]] = defaultdict(list)
        self._served_by: dict[str, list[float]] = defaultdict(list)
        for run in runs:
            self._runs_of[run.member].append(run)
        for span in self._leaderships:
            self._led_by[span.member].append(span)
        for one in past.ordered:
            if one.kind is Mark.SERVES:
                self._served_by[one.member].append(one.at)
        certain_last = sorted(self._splits, key=lambda split: (split.is_certain, -split.begin))
        self.split_begun_by = {self._second_leader(one): one for one in certain_last}

    def predecessor(self, span: Span, shown: Span | None) -> Span | None:
        """Return the leadership before `span`. The last entry has led to the leadership `shown`.

        That one may have ended unnoticed, beside a leader that went on.
        """
        place = bisect_left(self._leaderships, span.begin, key=lambda one: one.begin)
        longest = self._longest[place - 1] if place else shown
        if place and shown and _last_seen(shown) < self._leaderships[place - 1].begin:
            shown = self._leaderships[place - 1]
        if shown and longest and (shown.end >= span.begin or not (longest.exact or longest.heard)):
            return shown
        return None if longest and self._may_be_outdated(longest, span) else longest

    def _may_be_outdated(self, old: Span, new: Span) -> bool:
        """Return whether a member has heard of a leader between these two, without a span."""
        if not old.presumed or old.begin > -inf:
            return False
        news = (one for one in self._past.ordered if one.kind in {Mark.LOST, Mark.FOLLOWS})
        return any(one.other != old.member and old.term < one.term < new.term for one in news)

    def steps(self) -> list[tuple[float, Span, Span | None]]:
        """Return the changes of the leader in the order of time.

        A new leader gives (time, leadership, None). The end of a split gives (time, the run or
        leadership that has stopped, the leadership that remains).
        """
        found: list[tuple[float, Span, Span | None]]
        # Of the leaders from before the oldest line, the one that was seen last comes last.
        found = [(span.begin, span, None) for span in sorted(self._leaderships, key=_last_seen)]
        for run, split in self.split_ended_by.items():
            found.append((split.end, run, self._leader_after(split)))
        told = {(run.member, run.last.at) for run in self.split_ended_by if run.last}
        # A split brain may end before both leaders run a scheduler. `splits` does not find such a
        # split brain, so its end is added here.
        for span in self._leaderships:
            left = span.last
            if left is None or (span.member, left.at) in told:
                continue
            if left.cause == Cause.SPLIT_BRAIN.value and left.other:
                rival = self._leadership(left.other, span.end)
                found += [(span.end, span, rival)] if rival.end >= span.end else []
        return sorted(found, key=lambda step: step[0])

    def _leader_after(self, split: Split) -> Span:
        """A scheduler that has outlived its lease may remain, but its member no longer leads."""
        own = self._leadership(split.remaining.member, split.end)
        if not split.remaining.outlived_lease:
            return own
        begun = (self._leadership(member, split.end) for member in self._led_by)
        leading = (one for one in begun if one.end > split.end and one.begin > own.begin)
        return max(leading, key=lambda one: one.begin, default=own)

    def _leadership(self, member: str, at: float) -> Span:
        """Return the last leadership that this member has begun by this time."""
        own = self._led_by[member]
        place = bisect_right(own, at, key=lambda span: span.begin)
        if not place or self._was_followed_again(own[place - 1]):
            return Span(member, 0, -inf, at, exact=False)
        return own[place - 1]

    def _was_followed_again(self, span: Span) -> bool:
        """Without its own history, several leaderships of one member can look like one."""
        ordered = self._past.ordered
        news = (one for one in ordered if one.kind is Mark.FOLLOWS and one.at < span.end)
        is_vague = span.presumed and span.begin == -inf
        return is_vague and any(one.other == span.member and one.term > span.term for one in news)

    def _second_leader(self, split: Split) -> Span:
        both = (self._leadership(member, split.begin) for member in split.members)
        return max(both, key=lambda span: span.begin)

    def gap(self, span: Span) -> Gap:
        """Return the time between the previous scheduler and the scheduler of `span`."""
        own = self._runs_of[span.member]
        place = bisect_left(own, span.begin, key=lambda run: run.begin)
        first = own[place] if place < len(own) and own[place].begin <= span.end else None
        if first is None or self._past.last_run(span.begin) is None:
            return Gap()
        last = self._past.last_run(first.begin)
        if last and last.failed_start and last.begin >= span.begin:
            last = self._past.last_run(span.begin)
        # A scheduler that began after this election belongs to a later entry.
        if last is None or last.begin > span.begin or not _has_lower_bound(last):
            return Gap()
        end = last.ran_until
        serves = self._served_by[span.member]
        place = bisect_left(serves, first.begin)
        is_served = place < len(serves) and serves[place] <= span.end
        unserved = round(max(0.0, serves[place] - end), 3) if is_served else None
        is_exact = self._past.is_gap_exact(last, first)
        return Gap(round(max(0.0, first.begin - end), 3), unserved, is_exact)


def _ending_later(one: Span, other: Span) -> Span:
    return one if one.end > other.end else other


def _last_seen(span: Span) -> float:
    return span.end if span.exact or span.heard else span.last_own_sign


def _has_lower_bound(run: Span) -> bool:
    """Return whether the scheduler ran at least until `run.ran_until`."""
    if run.exact:
        return run.last is None or run.last.ended_before is not None
    return run.heard and (run.dated or not run.proven)


def _new_leader(span: Span, before: Span | None, past: Moves) -> Move:
    split = past.split_begun_by.get(span)
    gap = Gap(0.0, is_exact=split.is_certain) if split else past.gap(span)
    former = before.member if before else None
    if split and former is None:  # A scheduler that hangs may be from a much earlier leadership.
        rival = next(run for run in split.runs if run.member != span.member)
        former = None if rival.outlived_lease else rival.member
    return {
        "time": stamp_at(span.begin),
        "from": former,
        "to": span.member,
        "term": span.term,
        "cause": span.first.cause if span.first else None,
        **_reason(reason_for(span, before)),
        "gap_seconds": gap.seconds,
        "gap_is_exact": gap.is_exact,
        "unserved_seconds": gap.unserved,
        "split": _split_dict(split),
    }


def _end_of_split(at: float, stopped: Span, remaining: Span, split: Split | None) -> Move:
    if split and stopped.member == remaining.member:
        stopped = split.remaining
    # Without a sign of life at that time, the other leader may have been dead already.
    has_line = any(one.at >= at for one in remaining.evidence)
    is_heard = remaining.heard and remaining.end >= at + CLOCK_SLACK  # Messages can be late.
    remains = is_heard or (remaining.end >= at and (remaining.exact or has_line))
    return {
        "time": stamp_at(at),
        "from": stopped.member,
        "to": remaining.member,
        "term": (remaining.term or None) if remains else None,
        "cause": Cause.SPLIT_BRAIN.value,
        **_reason(stopped.last if stopped.exact else None),
        "gap_seconds": 0.0 if split else None,
        "gap_is_exact": split is not None and split.is_certain,
        "unserved_seconds": None,
        "split": _split_dict(split),
    }


def _reason(why: Milestone | None) -> dict[str, str | None]:
    return {
        "because": without_operator(why.text, why.operator) if why else None,
        "operator": (why.operator or None) if why else None,
    }


def _split_dict(split: Split | None) -> dict[str, Any] | None:
    if split is None:
        return None
    seconds = None if split.seconds is None else round(split.seconds, 3)
    return {
        "members": split.members,
        "seconds": seconds,
        "lasts": split.lasts,
        "is_certain": split.is_certain,
    }
