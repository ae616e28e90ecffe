"""`hadelect history --moves`: one line for each change of the leader."""

from collections.abc import Iterator, Sequence
from itertools import pairwise
from math import inf
from typing import Any

from hadelect.cli.output import age
from hadelect.core.text import without_operator
from hadelect.runtime.clock import stamp_at
from hadelect.runtime.telemetry.leaders import (
    Answers,
    Span,
    leaderships,
    reason_for,
    scheduler_runs,
)
from hadelect.runtime.telemetry.milestones import Milestone

Move = dict[str, Any]


def moves_in(ordered: Sequence[Milestone], answers: Answers) -> Iterator[Move]:
    """As in JSON: a value that is not known is None."""
    runs = scheduler_runs(ordered, answers)
    for before, span in pairwise([None, *leaderships(ordered, answers)]):
        if span is None or span.begin == -inf:
            continue
        why = reason_for(span, before)
        yield {
            "time": stamp_at(span.begin),
            "from": before.member if before else None,
            "to": span.member,
            "term": span.term,
            "cause": span.first.cause if span.first else None,
            "because": without_operator(why.text, why.operator) if why else None,
            "operator": (why.operator or None) if why else None,
            "gap_seconds": _gap(before, span, runs),
        }


def _gap(before: Span | None, span: Span, runs: Sequence[Span]) -> float | None:
    """From the end of the last scheduler to the first one of this leadership."""
    own = (run for run in runs if run.member == span.member and span.begin <= run.begin <= span.end)
    first = next(own, None)
    if before is None or first is None or first.first is None:
        return None
    earlier = [run for run in runs if run.begin < span.begin]
    last = earlier[-1] if earlier else before
    return round(max(0.0, first.begin - last.end), 3) if last.exact or last.heard else None


def move_line(move: Move) -> str:
    gap = move["gap_seconds"]
    if gap is None:
        without = "gap not known"
    else:
        without = f"{f'{gap * 1000:.0f} ms' if gap < 1 else age(gap)} without a scheduler"
    by = f", by {move['operator']}" if move["operator"] else ""
    why = move["because"] or "the reason is in its own history"
    return f"{move['time']}  {move['from'] or '-'} -> {move['to']}  {without}  {why}{by}"
