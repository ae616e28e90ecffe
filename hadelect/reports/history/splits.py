"""Finds the splits, which are the times in which two members ran a scheduler at once.

Two schedulers *ran* if their sure intervals (runs.py) overlap by more than the clocks can be wrong.
They *may have run* if the overlap is shorter, if their leaders have met, or if one of them started
while the other one was suspect. An overlap of possible intervals alone is no split, because every
crash of a leader has one.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from math import inf

from hadelect.core.frozen import frozen_struct, replace
from hadelect.reports.history.milestones import Mark, Milestone
from hadelect.reports.history.runs import CLOCK_SLACK, ROUNDING, Answers, Leadership, Run

type ByMember = Mapping[str, Sequence[Leadership]]


@frozen_struct
class Split:
    stopped: Leadership  # Its scheduler ended first.
    remaining: Leadership
    begin: float
    end: float
    ended_by: Milestone | None = None
    is_timed: bool = False  # If false, the split may have been longer.
    is_certain: bool = False
    lasts: bool = False

    @property
    def leaderships(self) -> list[Leadership]:
        """Return both leaderships, the older first."""
        return sorted(
            (self.remaining, self.stopped), key=lambda one: (one.begin, one.runs[0].begin)
        )

    @property
    def members(self) -> list[str]:
        return [one.member for one in self.leaderships]

    @property
    def seconds(self) -> float | None:
        return self.end - self.begin if self.is_timed else None


def splits(led: Sequence[Leadership], answers: Answers) -> list[Split]:
    """Return at most one split for each two leaderships, the oldest first."""
    parts: dict[frozenset[Leadership], list[Split]] = defaultdict(list)
    led_by: dict[str, list[Leadership]] = defaultdict(list)
    for one in led:
        led_by[one.member].append(one)
    runs = sorted((run for one in led for run in one.runs), key=lambda run: run.begin)
    for place, old in enumerate(runs):
        reach = max(old.sure_until, _suspect_until(old, answers))
        for new in runs[place + 1 : bisect_right(runs, reach, key=lambda run: run.begin)]:
            pair = old.leadership, new.leadership
            found = _overlap(old, new) or _doubt(old, new, answers) or _doubt(new, old, answers)
            if found and pair[0].member != pair[1].member and not _were_in_turn(led_by, *pair):
                parts[frozenset(pair)].append(found)
    for met in _meetings(led, led_by):
        known = parts[frozenset(met.leaderships)]
        if not known or _may_last_until(_joined(known), met.end):
            known.append(met)
    return sorted(map(_joined, parts.values()), key=lambda split: split.begin)


def _joined(parts: Sequence[Split]) -> Split:
    """Two leaders have several overlaps if a scheduler has restarted during their split."""
    last = max(parts, key=lambda one: (one.lasts, one.end))
    first = min(parts, key=lambda one: (not one.is_certain, one.begin))
    is_timed = last.is_timed and all(first.begin <= one.begin for one in parts)
    return replace(last, begin=first.begin, is_timed=is_timed, is_certain=first.is_certain)


def _may_last_until(split: Split, at: float) -> bool:
    """A scheduler that has ended may have restarted in lines that were not read."""
    is_read = all(one.left or one.meetings or one.last_run.lasts for one in split.leaderships)
    both_run = all(
        any(run.is_presumed and run.begin <= at <= run.may_until + CLOCK_SLACK for run in one.runs)
        for one in split.leaderships
    )
    return not split.is_timed or (at > split.end + CLOCK_SLACK and (both_run or not is_read))


def _were_in_turn(led_by: ByMember, *pair: Leadership) -> bool:
    """Return whether one leader had the proof of the other's end, which overrules the clocks."""
    return any(
        old in _ended_by(proof, led_by[proof.other])
        for old, new in (pair, pair[::-1])
        for proof in new.proofs
        if proof.kind is not Mark.READY or all(proof.at <= run.sure_from for run in new.runs)
    )


def _ended_by(proof: Milestone, own: Sequence[Leadership]) -> list[Leadership]:
    """A later leadership can fit, too: it hangs again, or its member has forgotten the term."""
    is_kill = proof.kind is Mark.READY
    fit = [one for one in own if (one.last_run.is_late if is_kill else proof.term in one.terms)]
    earlier = [one for one in fit if one.begin <= proof.at]
    return earlier if any(one.elected for one in earlier) else fit


def _overlap(one: Run, other: Run) -> Split | None:
    # One clock would have to be wrong by this much if the two had run one after the other.
    error = min(one.sure_until - other.sure_from, other.sure_until - one.sure_from)
    error -= one.leadership.doubt + other.leadership.doubt
    if error <= 0:
        return None
    first, second = sorted((one, other), key=lambda run: run.sure_until)
    older, younger = sorted((one, other), key=lambda run: run.begin)
    # A start from before the oldest line is surely the older one only beside a recorded election.
    has_begin, lasts = (
        older.begin > -inf or bool(younger.leadership.elected),
        one.lasts and other.lasts,
    )
    is_timed = has_begin and (lasts or first.may_until - first.sure_until < ROUNDING)
    begin = younger.begin if has_begin else max(one.sure_from, other.sure_from)
    pair, end = (first.leadership, second.leadership), max(begin, first.sure_until)
    return Split(*pair, begin, end, first.last, is_timed, error > CLOCK_SLACK, lasts)


def _suspect_until(run: Run, answers: Answers, rival: str | None = None) -> float:
    """Return until when a line suggests, without a proof, that this scheduler ran beside others."""
    if run.is_late:
        seen = answers.last_seen.get(run.leadership.member, answers.now)
        return min(run.may_until, seen) + CLOCK_SLACK
    if run.last and run.is_presumed and not run.has_run:  # Only its end is in the lines.
        return run.may_until - CLOCK_SLACK
    cut_off = (at for name, at in run.missed.items() if rival in {None, name})
    return min(run.may_until, max(cut_off, default=-inf) + CLOCK_SLACK)


def _doubt(old: Run, new: Run, answers: Answers) -> Split | None:
    until = _suspect_until(old, answers, new.leadership.member)
    # A run whose only sign is its own end has no known start.
    if not max(old.may_from, old.sure_until) <= new.sure_from < min(until, new.may_until):
        return None
    first, second = sorted((old, new), key=lambda run: run.may_until)
    begin, lasts = new.sure_from, old.lasts and new.lasts
    end = answers.now if lasts else first.may_until if first.last else begin
    pair = first.leadership, second.leadership
    return Split(*pair, begin, max(begin, end), first.last, end > begin, lasts=lasts)


def _meetings(led: Sequence[Leadership], led_by: ByMember) -> Iterator[Split]:
    """Yield a split for each meeting, even if the rival's lines do not show that it led then."""
    for own in led:
        for line in (line for line in own.meetings if line.other not in {"", own.member}):
            near = [
                one
                for one in led_by[line.other]
                if one.begin - CLOCK_SLACK <= line.at <= one.limit + CLOCK_SLACK
            ] or [Leadership(line.other, -inf)]
            near.sort(key=lambda one: (one.begin < line.at, one.is_known, one.begin))
            # A late message can tell of a leader that had ended before our election. But a rival
            # whose lines are missing may have led again.
            near = [
                one
                for one in near
                if one.limit > own.begin and not (one.left and _were_in_turn(led_by, own, one))
            ]
            for rival in near[-1:]:
                stopped, remaining = (own, rival) if line is own.left else (rival, own)
                yield Split(stopped, remaining, line.at, line.at, stopped.left)
