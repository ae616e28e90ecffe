"""Makes one entry for each change of the leader, for `hadelect history --moves`.

A split brain has two entries: that of the second leader, and one for the end of the split.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from math import inf
from typing import Any

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.texts.sentences import without_operator
from hadelect.core.vocabulary import Cause
from hadelect.history.leaders import PROVEN, Answers, Span, leaderships, reason_for, scheduler_runs
from hadelect.history.milestones import Mark, Milestone
from hadelect.history.splits import Split, splits
from hadelect.system.clock import stamp_at

Move = dict[str, Any]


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
    past = Past(ordered, answers)
    before: Span | None = None  # The leadership that the last entry has led to.
    for at, span, remaining in past.steps():
        if remaining:
            yield _end_of_split(at, span, remaining, past.split_ended_by.get(span))
        elif span.begin > -inf:
            yield _new_leader(span, before, past)
        before = remaining or span


class Past:
    """The leaderships, runs and splits of a pool, sorted so that each look-up is a bisection."""

    def __init__(self, ordered: Sequence[Milestone], answers: Answers) -> None:
        self._leaderships = leaderships(ordered, replace(answers, active={}))
        runs = scheduler_runs(ordered, answers)
        self._splits = splits(runs, ordered, answers.answered)
        # A scheduler that has exited right after its start does not end a gap between schedulers.
        runs = [run for run in runs if not run.failed_start]
        ended = [split for split in self._splits if not split.lasts]
        # If a run is in several splits, the dictionary keeps the one whose other run ended last.
        ended.sort(key=lambda split: split.remaining.end)
        self.split_ended_by = {split.stopped: split for split in ended}
        # A turn is (time, run): from that time on, this run is the pool's current scheduler. There
        # is a turn when a run begins, and when a split ends.
        turns = [(run.begin, run) for run in runs] + [(one.end, one.remaining) for one in ended]
        self._returns = list(self._elder_remains())
        turns += self._returns
        self._turns = sorted(turns, key=lambda turn: turn[0])
        self._runs_of: dict[str, list[Span]] = defaultdict(list)
        self._led_by: dict[str, list[Span]] = defaultdict(list)
        self._served_by: dict[str, list[float]] = defaultdict(list)
        for run in runs:
            self._runs_of[run.member].append(run)
        for span in self._leaderships:
            self._led_by[span.member].append(span)
        for one in ordered:
            if one.kind is Mark.SERVES:
                self._served_by[one.member].append(one.at)
        self.split_begun_by = {self._second_leader(one): one for one in reversed(self._splits)}

    def _elder_remains(self) -> Iterator[tuple[float, Span]]:
        """Yield (time, leadership) if the first leader outlasts a rival, and leads alone again.

        This applies only to a leadership that began before the oldest line of the histories.
        """
        for elder in self._leaderships[:1]:
            ends = [one.end for one in self._leaderships] + [one.end for one in self._splits]
            ends = [end for end in ends if end < elder.end]
            if elder.begin == -inf and ends:
                yield max(ends), elder

    def steps(self) -> list[tuple[float, Span, Span | None]]:
        """Return the changes of the leader in the order of time.

        A new leader gives (time, leadership, None). The end of a split gives (time, the run or
        leadership that has stopped, the leadership that remains).
        """
        found: list[tuple[float, Span, Span | None]]
        found = [(span.begin, span, None) for span in self._leaderships]
        for run, split in self.split_ended_by.items():
            found.append((split.end, run, self._leadership(split.remaining.member, split.end)))
        told = {run.last for run in self.split_ended_by}
        # A split brain may end before both leaders run a scheduler. `splits` does not find such a
        # split brain, so its end is added here.
        for span in self._leaderships:
            left = span.last
            if left and left.cause == Cause.SPLIT_BRAIN.value and left.other and left not in told:
                rival = self._leadership(left.other, span.end)
                found += [(span.end, span, rival)] if rival.end >= span.end else []
        found += [(at, elder, None) for at, elder in self._returns]
        return sorted(found, key=lambda step: step[0])

    def _leadership(self, member: str, at: float) -> Span:
        """Return the last leadership that this member has begun by this time."""
        own = self._led_by[member]
        place = bisect_right(own, at, key=lambda span: span.begin)
        return own[place - 1] if place else Span(member, 0, -inf, at, exact=False)

    def _second_leader(self, split: Split) -> Span:
        both = (self._leadership(member, split.begin) for member in split.members)
        return max(both, key=lambda span: span.begin)

    def gap(self, before: Span | None, span: Span) -> Gap:
        """Return the time between the previous scheduler and the scheduler of `span`."""
        own = self._runs_of[span.member]
        place = bisect_left(own, span.begin, key=lambda run: run.begin)
        first = own[place] if place < len(own) and own[place].begin <= span.end else None
        if before is None or first is None or first.first is None:
            return Gap()
        place = bisect_left(self._turns, span.begin, key=lambda turn: turn[0])
        last = self._turns[place - 1][1] if place else before
        ended_before = last.last.ended_before if last.last else 0.0
        if not (last.exact or last.heard) or ended_before is None:
            return Gap()
        end = last.end - ended_before
        serves = self._served_by[span.member]
        place = bisect_left(serves, first.begin)
        is_served = place < len(serves) and serves[place] <= span.end
        unserved = round(max(0.0, serves[place] - end), 3) if is_served else None
        is_proven = span.first is not None and span.first.cause in PROVEN
        is_exact = is_proven or (last.exact and end <= first.begin)
        return Gap(round(max(0.0, first.begin - end), 3), unserved, is_exact)


def _new_leader(span: Span, before: Span | None, past: Past) -> Move:
    split = past.split_begun_by.get(span)
    gap = Gap(0.0, is_exact=split.is_certain) if split else past.gap(before, span)
    former = before.member if before else None
    if split and former is None:
        former = next(member for member in split.members if member != span.member)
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
    return {
        "time": stamp_at(at),
        "from": stopped.member,
        "to": remaining.member,
        "term": remaining.term or None,
        "cause": Cause.SPLIT_BRAIN.value,
        **_reason(stopped.last if stopped.exact else None),
        "gap_seconds": 0.0 if split else None,
        "gap_is_exact": split is not None,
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
