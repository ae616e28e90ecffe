"""Measured numbers beside their goals, as one table for a terminal or a note."""

import math
import statistics
from collections.abc import Sequence
from dataclasses import dataclass

INFINITY = math.inf

_VOTE = "a vote on disk comes first, and all systems share the cores"
_DRIFT = "the allowance for clock drift takes 20 of the 25 ms beyond the lease, and a vote follows"
_IDLE_CPU = "it also runs the election and two supervising processes"
_IDLE_MEMORY = "Python holds hadelect's code, and two supervising processes run"
# The known reasons for missed goals, by the name of the row.
REASONS = {
    "daemon killed, against the floor": _VOTE,
    "handover, against the floor": _VOTE,
    "hadelect none, fastest: link cut": _DRIFT,
    "hadelect majority, fastest: link cut": _DRIFT,
    "idle leader's CPU, none, against bare gRPC": _IDLE_CPU,
    "idle leader's CPU, majority, against bare gRPC": _IDLE_CPU,
    "idle leader's memory, none, against bare gRPC": _IDLE_MEMORY,
    "idle leader's memory, majority, against bare gRPC": _IDLE_MEMORY,
    "first copy of 1024 MiB, against rsync": "the leader takes a whole snapshot before it sends",
}


@dataclass(frozen=True, slots=True)
class Goal:
    """Upper limits for the median and the 99th percentile, or a lower limit for the median."""

    median: float = INFINITY
    p99: float = INFINITY
    least: float = -INFINITY

    @property
    def words(self) -> str:
        if self == ZERO:
            return "0"
        said = [
            f"{name} {sign} {bound:g}"
            for name, sign, bound in (
                ("median", "≤", self.median),
                ("p99", "≤", self.p99),
                ("median", "≥", self.least),
            )
            if abs(bound) != INFINITY
        ]
        return ", ".join(said) or "-"

    def met(self, values: Sequence[float]) -> bool | None:
        """Return whether the values meet the goal, or None if there is no goal."""
        if self == Goal():
            return None
        middle = statistics.median(values) if values else INFINITY
        worst = percentile(values, 0.99) if values else INFINITY
        return self.least <= middle <= self.median and worst <= self.p99 and bool(values)


NOTHING = Goal()
ZERO = Goal(median=0, p99=0)


@dataclass(frozen=True, slots=True)
class Row:
    what: str
    unit: str
    values: tuple[float, ...]  # One per trial.
    goal: Goal = NOTHING
    blow: str = ""  # The name of a Blow. The row is compared with the peers' trials of that blow.
    floored: bool = False  # Whether the row is also compared with the floor.
    is_main: bool = False  # Whether the table marks this row as a main goal.

    @property
    def met(self) -> bool | None:
        return self.goal.met(self.values)


def percentile(values: Sequence[float], share: float) -> float:
    """Return the nearest-rank percentile. `share` is between 0 and 1."""
    ordered = sorted(values)
    return ordered[max(0, min(len(ordered) - 1, -int(-share * len(ordered) // 1) - 1))]


def row(
    what: str, unit: str, values: Sequence[float], goal: Goal = NOTHING, *, floored: bool = False
) -> Row:
    return Row(what, unit, tuple(values), goal, floored=floored)


def main_goal(what: str, unit: str, values: Sequence[float], goal: Goal) -> Row:
    return Row(what, unit, tuple(values), goal, is_main=True)


def ratio(value: float, base: float) -> float | None:
    """Return value / base, or None if that has no meaning."""
    if not base or math.isinf(value) or math.isinf(base):
        return None
    return value / base


def number(value: float) -> str:
    """Format with about three significant digits, or as `never` for infinity."""
    if math.isinf(value):
        return "never"
    if value == 0:
        return "0"
    if value >= 100:
        return f"{value:.0f}"
    return f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def times(value: float | None) -> str:
    """Format a ratio with two significant digits."""
    if value is None:
        return ""
    if value >= 10:
        return f"{value:.0f}"
    return f"{value:.1f}" if value >= 1 else f"{value:.2g}"


HEAD = ("what", "goal", "unit", "median", "p99", "min", "n")


def cells(r: Row) -> tuple[str, ...]:
    """Return the columns of HEAD."""
    if not r.values:
        return (r.what, r.goal.words, r.unit, "-", "-", "-", "0")
    numbers = (statistics.median(r.values), percentile(r.values, 0.99), min(r.values))
    return (r.what, r.goal.words, r.unit, *map(number, numbers), str(len(r.values)))


def verdict(r: Row) -> str:
    """Say whether the goal was met. A missed goal has its reason, if that is known."""
    if r.met is None:
        return ""
    main = " (main goal)" if r.is_main else ""
    if r.met:
        return f"met{main}"
    return f"MISSED{main}: {REASONS[r.what]}" if r.what in REASONS else f"MISSED{main}"


def render(rows: Sequence[Row]) -> str:
    return aligned([(*HEAD, ""), *((*cells(r), verdict(r)) for r in rows)])


def aligned(lines: Sequence[Sequence[str]]) -> str:
    widths = [max(len(line[column]) for line in lines) for column in range(len(lines[0]))]
    return "\n".join(
        "  ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)).rstrip()
        for line in lines
    )
