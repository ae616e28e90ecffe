"""The rows and goals for the failover trials of hadelect and of the other systems.

A planned move is judged by the time without a scheduler. A fault is judged by the time until the
next scheduler starts.
"""

import statistics
from collections.abc import Iterator, Mapping, Sequence

from tests.bench.blows import PLANNED, REVERSIBLE, Blow, Trial
from tests.bench.contest import COMMIT, FLOOR, MODES, counterpart
from tests.bench.table import NOTHING, ZERO, Goal, Row, main_goal, ratio, row
from tests.e2e.lab import PoolSpec

QUICKEST_PEER = "keepalived 0.1 s"
FLOOR_GOALS = {Blow.DAEMON: Goal(median=5), Blow.HANDOVER: Goal(median=4)}


def goal(system: str, blow: Blow) -> Goal:
    """Return the goal in milliseconds. main_goals() has the goals that are ratios."""
    if not system.startswith("hadelect") or blow in {Blow.DAEMON, *PLANNED}:
        return NOTHING
    if blow in {Blow.SUPERVISOR, Blow.INIT}:
        return Goal(median=100)
    return Goal(median=round(PoolSpec(preset=system.partition(", ")[2]).lease * 1010 + 25))


def overlap_goal(system: str, blow: Blow) -> Goal:
    """Allow hadelect no overlap, except after a cut link in mode none."""
    split = blow is Blow.CUT and "none" in system
    return ZERO if system.startswith("hadelect") and not split else NOTHING


def compared_ms(trial: Trial) -> float:
    return trial.gap if trial.blow in PLANNED else trial.failover


def rows(trials: Sequence[Trial]) -> Iterator[Row]:
    for system in dict.fromkeys(trial.system for trial in trials):
        if system == FLOOR:
            values = [trial.failover for trial in trials if trial.system == FLOOR]
            yield row("floor: SIGKILL -> TCP EOF -> posix_spawn", "ms", values)
            continue
        for blow in Blow:
            ours = [t for t in trials if t.system == system and t.blow is blow]
            yield from _rows(system, blow, ours) if ours else ()


def main_goals(trials: Sequence[Trial]) -> Iterator[Row]:
    """Yield the goals that compare two systems, if both systems were measured."""

    def times(system: str, blow: Blow) -> list[float]:
        return [compared_ms(it) for it in trials if (it.system, it.blow) == (system, blow)]

    def against(what: str, ours: list[float], base: list[float], limit: Goal) -> Iterator[Row]:
        if ours and base:
            yield main_goal(what, "x", [it / statistics.median(base) for it in ours], limit)

    floor = times(FLOOR, Blow.DAEMON)
    for blow, limit in FLOOR_GOALS.items():
        ours = [it for mode in MODES for it in times(f"hadelect {mode}", blow)]
        yield from against(f"{blow.value}, against the floor", ours, floor, limit)
    ours, peer = times("hadelect majority, fastest", Blow.CUT), times(QUICKEST_PEER, Blow.CUT)
    yield from against(f"link cut, fastest, against {QUICKEST_PEER}", ours, peer, Goal(median=1))


def _rows(system: str, blow: Blow, ours: Sequence[Trial]) -> Iterator[Row]:
    name = f"{system}: {blow.value}"
    yield Row(
        f"{name}, time without a scheduler" if blow in PLANNED else name,
        "ms",
        tuple(map(compared_ms, ours)),
        goal(system, blow),
        blow=blow.name if system.startswith("hadelect") else "",
        floored=blow not in REVERSIBLE,
        is_main=blow is Blow.CUT and system.startswith("hadelect"),
    )
    if blow not in PLANNED:
        yield row("  without a scheduler", "ms", [trial.gap for trial in ours])
    overlaps = [trial.overlap for trial in ours]
    yield row("  two at once", "ms", overlaps, overlap_goal(system, blow))


def bases(trials: Sequence[Trial], blow: str) -> Mapping[str, float]:
    """Return medians of the floor and of every peer that took this blow."""
    found: dict[str, list[float]] = {}
    for trial in trials:
        if trial.system == FLOOR or (
            trial.blow.name == blow and not trial.system.startswith("hadelect")
        ):
            found.setdefault(trial.system, []).append(compared_ms(trial))
    return {system: statistics.median(values) for system, values in found.items()}


def ratios(r: Row, trials: Sequence[Trial]) -> Mapping[str, float | None]:
    """Return the ratios of the row's median to the floor, the other systems and another commit."""
    if not r.values or not (r.blow or r.floored):
        return {}
    middle = statistics.median(r.values)
    return {
        system: ratio(middle, base)
        for system, base in bases(trials, r.blow).items()
        if r.floored or system != FLOOR
        if not system.startswith(COMMIT) or r.what.startswith(f"{counterpart(system)}:")
    }
