"""`hadelect history --moves` shows one entry for each change of the leader."""

from collections.abc import Iterator, Sequence
from itertools import pairwise
from math import inf
from typing import Any

from hadelect.cli.output import age
from hadelect.core.texts.sentences import without_operator
from hadelect.runtime.clock import stamp_at
from hadelect.runtime.telemetry.leaders import (
    Answers,
    Span,
    leaderships,
    reason_for,
    scheduler_runs,
)
from hadelect.runtime.telemetry.milestones import Mark, Milestone

Move = dict[str, Any]


def moves_in(ordered: Sequence[Milestone], answers: Answers) -> Iterator[Move]:
    """Yield one dict for each change of the leader: its time, the old and the new leader, the term,
    the cause, and the seconds without a scheduler. An unknown value is None.

    `ordered` has the milestones of the members' histories in the order of time, and `answers` says
    whose histories were read. The keys are those of the JSON output of `history --moves`.
    """
    # A start after which the scheduler has exited at once does not end the time without one.
    runs = [run for run in scheduler_runs(ordered, answers) if not run.failed_start]
    for before, span in pairwise([None, *leaderships(ordered, answers)]):
        if span is None or span.begin == -inf:
            continue
        why = reason_for(span, before)
        gap, unserved = _gaps(before, span, runs, ordered)
        yield {
            "time": stamp_at(span.begin),
            "from": before.member if before else None,
            "to": span.member,
            "term": span.term,
            "cause": span.first.cause if span.first else None,
            "because": without_operator(why.text, why.operator) if why else None,
            "operator": (why.operator or None) if why else None,
            "gap_seconds": gap,
            "unserved_seconds": unserved,
        }


def _gaps(
    before: Span | None, span: Span, runs: Sequence[Span], ordered: Sequence[Milestone]
) -> tuple[float | None, float | None]:
    """Return how long one change of the leader has interrupted the service: the seconds from the
    end of the last scheduler until the new one started, and until the new one answered users.

    Each value is None if the histories do not show it. `before` and `span` are the periods in which
    the old and the new leader led. `runs` are all periods in which a scheduler ran, and `ordered`
    has all milestones in the order of time.
    """
    own = (run for run in runs if run.member == span.member and span.begin <= run.begin <= span.end)
    first = next(own, None)
    if before is None or first is None or first.first is None:
        return None, None
    earlier = [run for run in runs if run.begin < span.begin]
    last = earlier[-1] if earlier else before
    ended_before = last.last.ended_before if last.last else 0.0
    if not (last.exact or last.heard) or ended_before is None:
        return None, None
    end = last.end - ended_before
    serves = (one.at for one in ordered if one.kind is Mark.SERVES and one.member == span.member)
    served = next((at for at in serves if first.begin <= at <= span.end), None)
    return round(max(0.0, first.begin - end), 3), served and round(max(0.0, served - end), 3)


def _length(seconds: float) -> str:
    return f"{seconds * 1000:.0f} ms" if seconds < 1 else age(seconds)


def move_line(move: Move) -> str:
    gap, unserved = move["gap_seconds"], move["unserved_seconds"]
    without = "gap not known" if gap is None else f"{_length(gap)} without a scheduler"
    if unserved is not None:
        without += f", users served after {_length(unserved)}"
    by = f", by {move['operator']}" if move["operator"] else ""
    why = move["because"] or "the reason is in its own history"
    return f"{move['time']}  {move['from'] or '-'} -> {move['to']}  {without}  {why}{by}"
