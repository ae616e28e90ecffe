"""The kinds of imprecise reports that are counted, and do not stop a day.

docs/reference/limits.md states each kind. A run fails if one of them is no longer rare.
"""

from collections import Counter
from enum import Enum

DAYS_FOR_EACH = 1000


class Imprecision(Enum):
    """The value is the name of a counter, which counts days."""

    LATE_LEADER = "imprecise: a leader's begin or end is shown too late"
    DOUBT_FROM_HEARSAY = "imprecise: a doubt about a dead leader"
    MISSED_GAP = "imprecise: `monitor` misses a gap"


def too_frequent(totals: Counter[str], days: int) -> list[str]:
    """Return a sentence for each kind that was seen on too many days."""
    allowed = 1 + days // DAYS_FOR_EACH
    return [
        f"{kind.value} on {totals[kind.value]} of {days} days, but only {allowed} are allowed"
        for kind in Imprecision
        if totals[kind.value] > allowed
    ]
