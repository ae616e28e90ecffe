"""The contest as rows: what was promised of hadelect, and what its peers did under the same blows.

A planned move is judged by the time without a scheduler, every other blow by the time until the
next one starts.
"""

import statistics
from collections.abc import Iterator, Mapping, Sequence

from tests.bench.blows import PLANNED, REVERSIBLE, Blow, Trial
from tests.bench.contest import COMMIT, FLOOR, counterpart
from tests.bench.table import NOTHING, ZERO, Goal, Row, ratio, row
from tests.e2e.lab import Pool


def goal(system: str, blow: Blow) -> Goal:
    """Of the failover, or of the gap where the move is planned."""
    if not system.startswith("hadelect"):
        return NOTHING
    if blow is Blow.DAEMON:
        return Goal(median=12, p99=40)
    if blow in PLANNED:
        return Goal(median=10)
    if blow in {Blow.SUPERVISOR, Blow.INIT}:
        return Goal(median=100)
    return Goal(median=round(Pool(preset=system.partition(", ")[2]).lease * 1010 + 25))


def overlap_goal(system: str, blow: Blow) -> Goal:
    """Never two; in mode none within one partition only."""
    split = blow is Blow.CUT and "none" in system
    return ZERO if system.startswith("hadelect") and not split else NOTHING


def judged(trial: Trial) -> float:
    """What a trial is compared by."""
    return trial.gap if trial.blow in PLANNED else trial.failover


def rows(trials: Sequence[Trial]) -> Iterator[Row]:
    """Of every system, in the order in which they appear."""
    for system in dict.fromkeys(trial.system for trial in trials):
        if system == FLOOR:
            values = [trial.failover for trial in trials if trial.system == FLOOR]
            yield row("floor: SIGKILL -> TCP EOF -> posix_spawn", "ms", values)
            continue
        for blow in Blow:
            ours = [t for t in trials if t.system == system and t.blow is blow]
            yield from _rows(system, blow, ours) if ours else ()


def _rows(system: str, blow: Blow, ours: Sequence[Trial]) -> Iterator[Row]:
    name = f"{system}: {blow.value}"
    yield Row(
        f"{name}, time without a scheduler" if blow in PLANNED else f"{name} -> new exec",
        "ms",
        tuple(map(judged, ours)),
        goal(system, blow),
        blow=blow.name if system.startswith("hadelect") else "",
        floored=blow not in REVERSIBLE,
    )
    if blow not in PLANNED:
        yield row("  without a scheduler", "ms", [trial.gap for trial in ours])
    overlaps = [trial.overlap for trial in ours]
    yield row("  two at once", "ms", overlaps, overlap_goal(system, blow))


def bases(trials: Sequence[Trial], blow: str) -> Mapping[str, float]:
    """Medians of the floor and of every peer that took this blow."""
    found: dict[str, list[float]] = {}
    for trial in trials:
        if trial.system == FLOOR or (
            trial.blow.name == blow and not trial.system.startswith("hadelect")
        ):
            found.setdefault(trial.system, []).append(judged(trial))
    return {system: statistics.median(values) for system, values in found.items()}


def ratios(r: Row, trials: Sequence[Trial]) -> Mapping[str, float | None]:
    """How many times the floor, each peer and another commit in its mode a row's median is."""
    if not r.values or not (r.blow or r.floored):
        return {}
    middle = statistics.median(r.values)
    return {
        system: ratio(middle, base)
        for system, base in bases(trials, r.blow).items()
        if r.floored or system != FLOOR
        if not system.startswith(COMMIT) or r.what.startswith(f"{counterpart(system)}:")
    }
