"""Finds the times in which two members ran a scheduler at once, in the members' histories.

Such a time is called a split. A run is the span in which one scheduler ran.

A split is certain only if both members have themselves said that their scheduler ran. What others
heard of a leader may be old. There are five ways to find a split:

1. One leader has met the other, that is, heard of it. This finds even a very short split.
2. The two runs overlap by more than the clocks can be wrong, and nothing else explains that. This
   finds a split in which one side was stopped before the network was mended.
3. A scheduler was alive when another member was free to start one, and that member did start one.
   The kill came after the end of the lease, or the leader was cut off in mode none. Such a split is
   also reported if the clocks cannot tell whether the runs overlap.
4. A member has recorded a split that only the wrong clock of a paused machine showed.
5. Both runs began before the oldest line that was read, and both members say that they still run.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import combinations
from math import inf

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.vocabulary import Cause
from hadelect.reports.history.leaders import AFTER_THE_END, CLOCK_SLACK, ROUNDING, Span
from hadelect.reports.history.milestones import Mark, Milestone

type RunsOf = Mapping[str, Sequence[Span]]  # The runs of each member.


@frozen_struct
class Split:
    stopped: Span  # The run that ended first.
    remaining: Span
    begin: float
    end: float
    is_timed: bool  # If false, the histories show only that both ran at the moment `end`.
    is_certain: bool = True  # If false, the first scheduler may have been dead or frozen.

    @property
    def runs(self) -> list[Span]:
        """Return both runs, the older first."""
        return sorted((self.remaining, self.stopped), key=lambda run: run.begin)

    @property
    def members(self) -> list[str]:
        return [run.member for run in self.runs]

    @property
    def lasts(self) -> bool:
        return all(run.lasts for run in self.runs)

    @property
    def seconds(self) -> float | None:
        return self.end - self.begin if self.is_timed else None


def splits(
    runs: Sequence[Span], ordered: Sequence[Milestone], answered: Collection[str]
) -> list[Split]:
    """Return the splits, the oldest first. `answered` are the members whose history was read."""
    runs = [run for run in runs if not run.presumed]
    found = list(_by_records(runs, ordered))
    for more in ([*_by_meetings(runs, ordered, answered), *_by_clocks(runs)], _by_evidence(runs)):
        pairs = {frozenset(split.runs) for split in found}
        found += [split for split in more if frozenset(split.runs) not in pairs]
    found = [
        one if all(_has_run(run, one.begin) for run in one.runs) else replace(one, is_certain=False)
        for one in found
    ]
    stuck = [one for one in ordered if one.kind is Mark.STUCK]
    found = [_with_known_begin(_with_doubt_of_end(one, stuck)) for one in found]
    pairs = {frozenset(split.runs) for split in found}
    old = [*_of_old_runs(runs), *_of_bare_ends(runs)]
    found += [split for split in old if frozenset(split.runs) not in pairs]
    found = list(_outside_restarts(found, ordered))
    return _joined(sorted(found, key=lambda split: (split.begin, split.end)))


def _with_known_begin(split: Split) -> Split:
    """If both runs began before the oldest line that was read, either may be the younger one."""
    older, younger = split.runs
    is_known = older.begin > -inf or younger.first or not younger.exact
    if not is_known:
        split = replace(split, begin=split.end, is_timed=False)
    if split.is_timed or not split.is_certain:
        return split
    return replace(split, begin=min(split.begin, max(map(_known_from, split.runs))))


def _known_from(run: Span) -> float:
    """Return the first moment at which this scheduler is known to have run."""
    if run.begin > -inf:
        return run.begin
    lines = [one.at for one in run.evidence[:1] if one.kind is Mark.STILL_RUNS]
    return min((at for at in (*lines, run.last_stop) if at > -inf), default=inf)


def _with_doubt_of_end(split: Split, stuck: Sequence[Milestone]) -> Split:
    """If the supervisor was silent, the scheduler may have been dead before its end was written."""
    run = split.stopped
    is_late = run.last is not None and any(
        one.member == run.member and abs(one.at - run.last.at) < ROUNDING for one in stuck
    )
    was_alive = run.evidence[-1].at if run.evidence else run.begin
    is_short = split.end - split.begin < CLOCK_SLACK and was_alive < split.begin
    return replace(split, is_certain=False) if is_late and is_short and split.is_timed else split


def _outside_restarts(found: Iterable[Split], ordered: Sequence[Milestone]) -> Iterator[Split]:
    """Let no split begin or end while one of its schedulers was down for a restart.

    A run goes on through a restart that an operator has ordered.
    """
    restarts = list(_restarts(ordered))
    for split in found:
        begin, end = split.begin, split.end
        for member, down, up in restarts:
            if any(
                run.member == member and run.begin <= down and up <= run.end for run in split.runs
            ):
                begin = up if down < begin < up else begin
                end = down if down < end < up else end
        if begin <= end:
            yield replace(split, begin=begin, end=end)
        elif not split.is_timed:  # The other scheduler may have run for longer than is known.
            yield replace(split, is_certain=False)


def _restarts(ordered: Sequence[Milestone]) -> Iterator[tuple[str, float, float]]:
    """Yield the member of each restart, when its scheduler ended, and when it ran again."""
    down: dict[str, float] = {}
    for one in ordered:
        if one.kind is Mark.STOPPED:
            down[one.member] = one.at
        elif one.kind is Mark.RUNS and one.member in down:
            yield one.member, down.pop(one.member), one.at


def _has_run(run: Span, at: float) -> bool:
    """Return False if only the lines at the end of this run show that it ran at this time.

    The program may never have been executed. Or a frozen HAD has thawed, and has written that its
    scheduler still runs just before it learned of the exit.
    """
    if run.last and run.last.kind is Mark.ENDED and not run.kill:
        before = [one.at for one in run.evidence if one.at < run.last.at - ROUNDING]
        if len(before) < len(run.evidence):
            return max([run.begin, *before]) >= at
    return run.begin > -inf or bool(run.evidence)


def _by_member(runs: Iterable[Span]) -> RunsOf:
    found = defaultdict(list)
    for run in runs:
        found[run.member].append(run)
    return found


def _joined(found: Iterable[Split]) -> list[Split]:
    """Join the splits of the same two members that are at most CLOCK_SLACK apart.

    One split is found several times if it has several proofs, or if a scheduler restarted in it.
    """
    joined: list[Split] = []
    places: dict[frozenset[str], int] = {}
    for split in found:
        pair = frozenset(split.members)
        known = joined[places[pair]] if pair in places else None
        if known is None or _are_apart(known, split):
            places[pair] = len(joined)
            joined.append(split)
        elif split.is_certain != known.is_certain:  # A certain split includes no time in doubt.
            joined[places[pair]] = split if split.is_certain else known
        elif split.end >= known.end + (0 if split.is_timed else CLOCK_SLACK):
            joined[places[pair]] = replace(split, begin=known.begin)
    return joined


def _are_apart(earlier: Split, later: Split) -> bool:
    """A certain split replaces a doubt only if that doubt covers no further time."""
    if later.is_certain and not earlier.is_certain and earlier.begin < later.begin - CLOCK_SLACK:
        return True
    if earlier.is_certain and not later.is_certain and later.end > earlier.end + CLOCK_SLACK:
        return True
    return later.begin > earlier.end + CLOCK_SLACK


# --- Two leaders have met ---


def _by_meetings(
    runs: Sequence[Span], ordered: Sequence[Milestone], answered: Collection[str]
) -> Iterator[Split]:
    runs_of = _by_member(runs)
    first_line = {one.member: one.at for one in reversed(ordered) if one.kind in AFTER_THE_END}
    last_line = defaultdict(float, {one.member: one.at for one in ordered})
    elections = [one for one in ordered if one.kind is Mark.LEADS]

    def is_over(run: Span, at: float, *, is_own: bool) -> bool:
        """After a restart of HAD, a meeting concerns the next leadership, if there is one."""
        if run.last is None or run.last.kind is not Mark.STARTED:
            return False
        own = (one.at for one in elections if one.member == run.member)
        return is_own or any(run.last.at <= elected_at <= at for elected_at in own)

    def run_at(member: str, at: float, *, is_own: bool = False) -> Span | None:
        run = None
        for limit in (at, at + CLOCK_SLACK):
            place = bisect_right(runs_of[member], limit, key=lambda run: run.begin)
            run = runs_of[member][place - 1] if place else None
            slack = 0 if run and is_over(run, at, is_own=is_own) else CLOCK_SLACK
            if run and (run.last is None or run.last.at >= at - slack):
                return run
        # A leader is presumed to run a scheduler, unless its history shows that it did not.
        has_begun = run or first_line.get(member, inf) <= at + CLOCK_SLACK
        is_known = has_begun and (member in answered or last_line[member] > at)
        return None if is_known else Span(member, 0, -inf, at, exact=False, presumed=True)

    for met in ordered:
        if met.cause == Cause.SPLIT_BRAIN.value and met.other not in ("", met.member):
            own, other = run_at(met.member, met.at, is_own=True), run_at(met.other, met.at)
            if own and other and not _were_in_turn(own, other):
                yield _met(own, other, met, answered)


def _were_in_turn(*runs: Span) -> bool:
    """Return whether one run had ended before the other began.

    The two leaders can then still seem to meet, because of a late message.
    """
    begin = max(run.begin for run in runs)
    return any(run.ran_until <= begin for run in runs if run.exact or run.proven)


def _met(own: Span, other: Span, met: Milestone, answered: Collection[str]) -> Split:
    """Return the split in which the member of the run `own` has recorded the meeting `met`."""
    stopped, remaining = (other, own) if met.kind is Mark.RIVAL else (own, other)
    # The rival's message may be old, so only its own lines prove that its scheduler ran.
    alive = {own: max(min(met.at, own.ran_until), _ran_until(own)), other: _ran_until(other)}
    begin, end = max(own.begin, other.begin), met.at
    is_certain = begin <= min(alive.values()) > -inf
    # The leader that went on leading at the meeting may still have been the first one to stop.
    if is_certain:
        stopped, remaining = sorted((stopped, remaining), key=alive.__getitem__)
        end = alive[stopped]
    elif other.last and not other.exact and other.end < own.begin and remaining is other:
        # The rival has crashed, and nobody has heard it since. So the news of it may have been old.
        stopped, remaining, end = other, own, begin
    # The split begins when the younger run begins, so we must know which run is the older one. A
    # run whose begin is unknown (-inf) is surely the older one only if its member's history was
    # read, and if the other run's begin is in the lines that were read, too.
    is_timed = (
        begin > -inf
        and stopped.exact
        and all(
            run.begin > -inf or (run.member in answered and (other.first or not other.exact))
            for run, other in ((stopped, remaining), (remaining, stopped))
        )
    )
    has_begin = is_timed or (is_certain and own.first and other.first)
    if own.begin == -inf and alive[other] < min(_known_from(own), met.at) - CLOCK_SLACK:
        is_certain = False  # Our run may have begun after the rival's end.
    return Split(
        stopped, remaining, min(begin, end) if has_begin else end, end, is_timed, is_certain
    )


# --- Two runs overlap ---


def _by_clocks(runs: Sequence[Span]) -> Iterator[Split]:
    by_term = _by_member(sorted(runs, key=lambda run: run.term))
    for pair in _overlapping(runs):
        earlier, later = sorted(pair, key=lambda run: run.term)
        # One clock would have to be wrong by this much if the two had run one after the other.
        error = min(_ran_until(earlier) - later.begin, _ran_until(later) - earlier.begin)
        is_clear = error > CLOCK_SLACK + earlier.doubt + later.doubt
        if not is_clear or _may_be_in_turn(earlier, later) or _is_proven(earlier, later, by_term):
            continue
        stopped, remaining = sorted(pair, key=_ran_until)
        begin = max(earlier.begin, later.begin)
        end = max(begin, _ran_until(stopped))
        is_certain = not (earlier.outlived_lease or _is_like_pool_restart(earlier, later))
        yield Split(stopped, remaining, begin, end, _has_known_end(stopped), is_certain)


def _overlapping(runs: Sequence[Span]) -> Iterator[tuple[Span, Span]]:
    for place, one in enumerate(runs):
        until = bisect_left(runs, one.end, place + 1, key=lambda run: run.begin)
        yield from ((one, other) for other in runs[place + 1 : until] if other.member != one.member)


def _has_known_end(run: Span) -> bool:
    """Return whether `run.end` can be trusted as the time at which the scheduler stopped.

    The line that a lease has run out does not say when the scheduler was killed.
    """
    lost_lease = run.last is not None and run.last.cause == Cause.LOST_AUTHORITY.value
    return run.kill is not None or (run.exact and not lost_lease)


def _ran_until(run: Span) -> float:
    """Return the last moment at which this scheduler is known to have run."""
    return run.ran_until if _has_known_end(run) else run.last_own_sign


def _may_be_in_turn(earlier: Span, later: Span) -> bool:
    """Return whether an ordinary change of the leader could look like this overlap.

    That happens if a clock was wrong and has been set since, or if the begin of `later` or the end
    of `earlier` is unknown.
    """
    if earlier.begin > later.begin > -inf and _has_missed(earlier, later.member):
        return False  # A member that is cut off may begin a lower term than the other side has.
    if later.begin == -inf or not _has_known_end(earlier):
        return True
    return _is_like_pool_restart(earlier, later) and not _has_missed(later, earlier.member)


def _has_missed(run: Span, member: str, before: float = inf) -> bool:
    """Return whether this scheduler ran in mode none while `member` was unreachable."""
    lines = (one for one in run.evidence if one.kind is Mark.STILL_RUNS)
    return any(one.other == member and one.at < before for one in lines)


def _is_like_pool_restart(earlier: Span, later: Span) -> bool:
    return earlier.planned_end and later.cold and later.end > earlier.end


def _is_proven(earlier: Span, later: Span, by_term: RunsOf) -> bool:
    """Return whether each leader from `earlier` to `later` had proof of its predecessor's end."""
    while later.after and earlier.term <= later.term:
        own = by_term[later.after]
        place = bisect_left(own, later.term, key=lambda run: run.term)
        if not place or own[place - 1].term <= earlier.term:
            return later.after == earlier.member
        later = own[place - 1]
    return False


# --- A scheduler was alive when another member was free to start one ---


def _by_evidence(runs: Sequence[Span]) -> Iterator[Split]:
    by_term = _by_member(sorted(runs, key=lambda run: run.term))
    for place, old in enumerate(runs):
        until = bisect_left(runs, old.end + CLOCK_SLACK, key=lambda run: run.begin)
        for new in runs[place + 1 : until] if old.evidence else ():
            is_successor = new.member != old.member and (old.begin > -inf or new.first)
            if is_successor and _may_overlap(old, new) and not _is_proven(old, new, by_term):
                stopped, remaining = sorted((old, new), key=_ran_until)
                end = max(new.begin, _ran_until(stopped))
                is_timed = _has_known_end(stopped) and end > new.begin
                is_clear = _ran_until(old) - new.begin > CLOCK_SLACK + old.doubt + new.doubt
                is_certain = is_clear and not old.outlived_lease
                yield Split(stopped, remaining, new.begin, end, is_timed, is_certain)


def _may_overlap(old: Span, new: Span) -> bool:
    """Return whether the evidence of `old` shows it alive at about the begin of `new`, or later."""
    if new.begin == -inf:
        return False
    if old.outlived_lease:
        return True
    if old.exact and _ran_until(old) <= new.begin:
        return False
    if _ran_until(old) > new.begin and any(one.kind is Mark.STILL_RUNS for one in old.evidence):
        return True
    return any(one.other == new.member and one.at + CLOCK_SLACK > new.begin for one in old.evidence)


# --- A member has recorded the split ---


def _by_records(runs: Sequence[Span], ordered: Sequence[Milestone]) -> Iterator[Split]:
    runs_of = _by_member(runs)
    for record in (
        one for one in ordered if one.kind is Mark.RIVAL_WAS_PAUSED and one.other != one.member
    ):
        end = record.ended_at
        for new in [run for run in runs_of[record.member] if -inf < run.begin <= end][-1:]:
            older = [run for run in runs_of[record.other] if 0 < run.term < new.term]
            old = older[-1] if older else Span(record.other, 0, -inf, end, exact=False)
            yield Split(old, new, new.begin, end, is_timed=True, is_certain=False)


# --- Both runs began before the oldest line ---


def _of_old_runs(runs: Sequence[Span]) -> Iterator[Split]:
    """Such a run is known only from its first line of evidence on, unless it lasts."""
    known_from = {run: at for run in runs if not run.first and (at := _known_from(run)) < inf}
    for pair in combinations(known_from, 2):
        first, second = sorted(pair, key=known_from.__getitem__)
        begin, (stopped, remaining) = known_from[second], sorted(pair, key=_ran_until)
        if first.member == second.member or second.begin > -inf:
            continue
        if -inf < first.last_stop < _ran_until(first) <= begin:
            # The other history shows no start since this restart, but it may begin later.
            end = _ran_until(first)
            yield Split(first, second, end, end, is_timed=False, is_certain=False)
        elif (margin := _ran_until(first) - begin) > 0:
            is_clear = margin > CLOCK_SLACK + first.doubt + second.doubt
            is_certain = is_clear and not first.outlived_lease
            end = max(begin, _ran_until(stopped))
            yield Split(stopped, remaining, begin, end, is_timed=False, is_certain=is_certain)


def _of_bare_ends(runs: Sequence[Span]) -> Iterator[Split]:
    """If only the end of a run has a line, its program may never have been executed."""
    for bare in (run for run in runs if run.begin == -inf and run.exact and not run.evidence):
        for other in runs:
            if _has_missed(other, bare.member, before=_ran_until(bare)):
                stopped, remaining = sorted((bare, other), key=_ran_until)
                begin = min(_known_from(other), _ran_until(bare))
                end = max(begin, _ran_until(stopped))
                yield Split(stopped, remaining, begin, end, is_timed=False, is_certain=False)
