"""Histories in which cm1 leads from second 10, and cm2 starts its scheduler at second 100."""

from hadelect.reports.history.leaders import Answers, in_order, scheduler_runs
from hadelect.reports.history.milestones import Mark, Milestone
from hadelect.reports.history.moves import moves_in
from hadelect.reports.history.splits import splits

BOTH = frozenset({"cm1", "cm2"})


def leads(at: float, member: str, term: int, cause: str = "silence") -> list[Milestone]:
    return [
        Milestone(at, member, Mark.LEADS, term, cause=cause),
        Milestone(at, member, Mark.RUNS, term),
    ]


def loses_leader(at: float, term: int = 64, cause: str = "silence") -> Milestone:
    """Return the line in which cm2 notices that its leader cm1 is gone."""
    return Milestone(at, "cm2", Mark.LOST, term, other="cm1", cause=cause)


FIRST = leads(10, "cm1", 64, "cold_start")
SECOND = [loses_leader(97), *leads(100, "cm2", 65)]


def splits_in(events, answered=BOTH, active=None):
    """Return the remaining leader and the length in seconds of each split brain."""
    ordered = in_order(events)
    runs = scheduler_runs(ordered, Answers(1000, answered, active or {}))
    return [(one.remaining.member, one.seconds) for one in splits(runs, ordered, answered)]


def moves(events, active=None):
    return list(moves_in(in_order(events), Answers(1000, BOTH, active or {})))
