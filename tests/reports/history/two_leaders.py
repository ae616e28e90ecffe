"""Histories in which cm1 leads from second 10, and cm2 starts its scheduler at second 100."""

from hadelect.reports.history.milestones import Mark, Milestone, in_order
from hadelect.reports.history.moves import moves_in
from hadelect.reports.history.runs import Answers, leaderships
from hadelect.reports.history.splits import splits

BOTH = frozenset({"cm1", "cm2"})
NOW = 1000


def leads(at: float, member: str, term: int, cause: str = "silence") -> list[Milestone]:
    return [
        Milestone(at, member, Mark.LEADS, term, cause=cause),
        Milestone(at, member, Mark.RUNS, term),
    ]


def loses_leader(at: float, term: int = 64, cause: str = "silence") -> Milestone:
    """Return the line in which cm2 notices that its leader cm1 is gone."""
    return Milestone(at, "cm2", Mark.LOST, term, other="cm1", cause=cause)


def boots(at: float, member: str = "cm1") -> list[Milestone]:
    return [Milestone(at, member, Mark.STARTED, 0), Milestone(at, member, Mark.READY, 0)]


def still_runs(at: float, member: str = "cm1", term: int = 64) -> Milestone:
    return Milestone(at, member, Mark.STILL_RUNS, term, other=min(BOTH - {member}))


def mended(at: float) -> list[Milestone]:
    """Return the lines in which both leaders meet, and cm2 steps down."""
    return [
        Milestone(at, "cm1", Mark.RIVAL, 64, cause="split_brain", other="cm2"),
        Milestone(at, "cm2", Mark.LEFT, 65, "yields", "split_brain", "cm1"),
        Milestone(at, "cm2", Mark.FOLLOWS, 64, other="cm1"),
    ]


FIRST = leads(10, "cm1", 64, "cold_start")
SECOND = [loses_leader(97), *leads(100, "cm2", 65)]


def answers(answered=BOTH, **active):
    """The keywords say since when each member's scheduler runs at NOW."""
    return Answers(NOW, frozenset(answered), active, unread=BOTH - set(answered))


def splits_in(events, answered=BOTH, **active):
    told = answers(answered, **active)
    return splits(leaderships(in_order(events), told), told)


def moves(events, answered=BOTH, **active):
    return list(moves_in(in_order(events), answers(answered, **active)))
