"""The one model of a pool's past, for `status`, `history --moves`, `monitor` and the timeline.

It is made anew from all milestones that a reader has, and remembers no verdict. So a history that
is read later simply changes the next result. tests/simulator/referees/reports_referee.py compares
the results with the truth.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Sequence
from functools import cached_property
from itertools import accumulate
from math import inf

from hadelect.core.frozen import replace
from hadelect.reports.history.leaders import (
    AFTER_THE_END,
    SHORTEST_RUN,
    Answers,
    Span,
    leaderships,
    scheduler_runs,
)
from hadelect.reports.history.milestones import Mark, Milestone
from hadelect.reports.history.splits import Split, splits


class Past:
    def __init__(self, ordered: Sequence[Milestone], answers: Answers) -> None:
        self.ordered = ordered
        self.answers = answers

    @cached_property
    def leaderships(self) -> list[Span]:
        return leaderships(self.ordered, replace(self.answers, active={}, idle=frozenset()))

    @cached_property
    def runs(self) -> list[Span]:
        return scheduler_runs(self.ordered, self.answers)

    @cached_property
    def splits(self) -> list[Split]:
        return splits(self.runs, self.ordered, self.answers.answered)

    @cached_property
    def split_ended_by(self) -> dict[Span, Split]:
        """Return one split for each run whose end has ended a split.

        A certain split is preferred, and among equals the one whose other run ended last.
        """
        ended = [split for split in self.splits if not split.lasts]
        ended.sort(key=lambda split: (split.is_certain, split.remaining.end))
        return {split.stopped: split for split in ended}

    def last_run(self, before: float) -> Span | None:
        """Return the run that ended last, among those that began before this time.

        A failed start is taken only if it was the first one after the pool's start.
        """
        place = bisect_left(self.runs, before, key=lambda run: run.begin)
        return self._last_runs[place - 1] if place else None

    @cached_property
    def _last_runs(self) -> list[Span]:
        def later(last: Span, run: Span) -> Span:
            return last if is_retry(last, run) or run.ran_until < last.ran_until else run

        return list(accumulate(map(_until_last_seen, self.runs), later))

    @cached_property
    def _unknown_ends(self) -> list[tuple[float, float]]:
        """Return the begin and the latest possible end of each run that may have gone on unseen.

        Such a run hung, or was cut off, or its leader began to resign and never finished, or no
        other member has noticed its end.
        """
        found = []
        for run in self.runs:
            if _has_hung(run):
                found.append((run.begin, run.end))
            elif _may_have_gone_on(run):
                found.append((run.begin, run.last.at if run.last else self.answers.now))
        return found

    @cached_property
    def _crashed(self) -> list[Span]:
        return [run for run in self.runs if run.heard and not (run.proven or run.presumed)]

    @cached_property
    def _missed(self) -> dict[tuple[str, int], set[str]]:
        """Return the head nodes that each leader has not reached, or has met as its rivals.

        The key is a leader and its term.
        """
        found: dict[tuple[str, int], set[str]] = defaultdict(set)
        for run in self.runs:
            lines = (one for one in run.evidence if one.kind is Mark.STILL_RUNS)
            found[run.member, run.term].update(one.other for one in lines)
        for one in self.ordered:
            if one.kind is Mark.RIVAL:
                found[one.member, one.term].add(one.other)
        return found

    @cached_property
    def _first_starts(self) -> list[Milestone]:
        """Return each start of a HAD before which no line says whether that member led."""
        telling = AFTER_THE_END | {Mark.RUNS, Mark.LEFT}
        firsts = {one.member: one for one in reversed(self.ordered) if one.kind in telling}
        return [one for one in firsts.values() if one.kind is Mark.STARTED]

    def is_gap_exact(self, last: Span, run: Span) -> bool:
        """Return whether it is certain that no scheduler ran between these two runs."""
        if last.presumed or run.presumed or not (last.exact or last.dated):
            return False
        if any(begin < run.begin and last.ran_until < end for begin, end in self._unknown_ends):
            return False
        if any(one.begin < run.begin and last.begin < one.end for one in self._crashed):
            return False  # It ran beside `last`, and may have outlived its last heartbeat.
        # In a split, another run may have begun before the oldest line, too, and left no end.
        missed = self._missed[last.member, last.term]
        if missed & self.answers.unread:
            return False
        missed = missed | self._missed[run.member, run.term]
        for one in self._first_starts:
            may_have_led = one.member in missed or (last.begin == -inf and one.at <= run.begin)
            if may_have_led and one.member != last.member and one.at > last.ran_until:
                return False
        if run.after == last.member and last.end > run.elected_at - SHORTEST_RUN:
            return True
        # Another head node may have been elected in an unread history, or before the oldest line.
        lacks_lines = self.answers.unread or last.ran_until < self.ordered[0].at - SHORTEST_RUN
        is_short = run.begin - last.end < SHORTEST_RUN
        return last.ran_until <= run.begin and (is_short or not lacks_lines)


def is_retry(last: Span, run: Span) -> bool:
    """Return whether `run` is a failed start, and may not be the first start of a stopped pool."""
    return run.failed_start and not (last.planned_end and run.cold)


def _has_hung(run: Span) -> bool:
    """Return whether the kill has failed, and nothing says when the scheduler ended."""
    return run.outlived_lease and not run.exact


def _may_have_gone_on(run: Span) -> bool:
    is_unnoticed = not (run.heard or run.presumed)
    is_in_doubt = bool(run.evidence) or run.resigning_at < inf or is_unnoticed
    return is_in_doubt and not (run.exact or run.proven)


def _until_last_seen(run: Span) -> Span:
    """A hung run has its latest possible end, which finds each split, but would hide a gap."""
    return replace(run, end=run.evidence[-1].at, proven=False) if _has_hung(run) else run
