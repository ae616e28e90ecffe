"""Writes docs/developer/performance.md: python -m tests.bench.report FILE [DIRECTORY]

The page is for users. The goals and the comparison with another commit are only in the output of
the bench. The words are in report_texts.py.
"""

import math
import re
import statistics
import sys
from collections.abc import Iterator, Sequence
from itertools import product
from pathlib import Path

from tests.bench import bench_failover, results
from tests.bench import report_texts as texts
from tests.bench.blows import Blow, Trial
from tests.bench.contest import COMMIT, FLOOR
from tests.bench.results import Results
from tests.bench.table import Row, number, percentile

ROOT = Path(__file__).parents[2]
FAILOVERS, GROWTH = "performance-failover.svg", "performance-growth.svg"
COLUMNS = (Blow.DAEMON, Blow.NODE, Blow.CUT, Blow.DAEMON_FROZEN, Blow.TERM, Blow.HANDOVER)


def page(found: Results) -> str:
    parts = (
        _peers(_without_other_commit(found.trials)),
        _figures(found.rows, texts.RSYNC, ("new data", "time"), texts.RSYNC_FIGURES),
        _figures(found.rows, texts.QUEUE, ("what", "measured"), texts.QUEUE_FIGURES),
        _growth(found),
        _method(found),
    )
    sections = ("\n".join(part) for part in parts)
    return "\n\n".join([texts.OPENING, *filter(None, sections)]) + "\n"


def _without_other_commit(trials: Sequence[Trial]) -> list[Trial]:
    return [trial for trial in trials if not trial.system.startswith(COMMIT)]


def _of(trials: Sequence[Trial], system: str, blow: Blow) -> list[Trial]:
    return [trial for trial in trials if (trial.system, trial.blow) == (system, blow)]


def _median(trials: Sequence[Trial]) -> float:
    return statistics.median(map(bench_failover.compared_ms, trials))


def _peers(trials: Sequence[Trial]) -> Iterator[str]:
    if not trials:
        return
    yield texts.PEERS
    yield f"![From the fault to the next scheduler, by system and fault]({FAILOVERS})\n"
    yield from _head("median, ms", *(blow.value for blow in COLUMNS))
    for system in dict.fromkeys(trial.system for trial in trials):
        yield _line(system, *(_cell(_of(trials, system, blow)) for blow in COLUMNS))
    yield f"\n{texts.PEERS_EXPLAINED}"


def _cell(trials: Sequence[Trial]) -> str:
    if not trials:
        return ""
    two = " **two**" if any(trial.overlap for trial in trials) else ""
    return number(_median(trials)) + two


def _figures(
    rows: Sequence[Row], opening: str, head: tuple[str, str], figures: Sequence[texts.Figure]
) -> list[str]:
    """Return a section with a table of these figures, or no line if none was measured."""
    lines = []
    for figure, r in product(figures, rows):
        if r.values and (match := re.fullmatch(figure.row, r.what)):
            value = percentile(r.values, 0.99) if figure.is_p99 else statistics.median(r.values)
            lines.append(_line(match.expand(figure.label), f"{number(value)} {r.unit}"))
    return [opening, *_head(*head), *lines] if lines else []


def _growth(found: Results) -> Iterator[str]:
    if not found.sizes:
        return
    yield texts.GROWTH
    yield f"![CPU, packets and failover over the number of members]({GROWTH})\n"
    idle = ("idle leader, % of a core", "idle standby, % of a core")
    yield from _head("members", *idle, "failover, against the fastest pool")
    times = [statistics.median(size.failover) for size in found.sizes]
    for size, time in zip(found.sizes, times, strict=True):
        costs = map(statistics.mean, (size.leader_cpu, size.standby_cpu))
        ratio = f"{number(time / min(times))} x" if math.isfinite(time) else number(time)
        yield _line(str(size.members), *map(number, costs), ratio)


def _method(found: Results) -> Iterator[str]:
    here = found.machine
    command = " ".join(("python -m tests.bench", *found.arguments))
    yield "## Method\n"
    yield f"The figures of the bench come from one run of {found.seconds / 60:.0f} minutes:\n"
    yield f"    {command}\n"
    yield f"The machine had {here.cores} cores and {here.memory_gb:.0f} GB of memory."
    keepalived = f"keepalived {here.keepalived}" if here.keepalived else "no keepalived"
    yield f"It ran Linux {here.kernel}, Python {here.python} and {keepalived}.\n"
    if found.failed:
        yield texts.FAILED
        yield "".join(f"    {line}\n" for line in found.failed)
        yield "The other figures were measured as follows:\n"
    yield texts.METHOD


def _head(*columns: str) -> Iterator[str]:
    yield _line(*columns)
    yield _line("---", *["--:"] * (len(columns) - 1))


def _line(*columns: str) -> str:
    return f"| {' | '.join(columns)} |"


def write(found: Results, directory: Path) -> None:
    from tests.bench import picture  # noqa: PLC0415 - every process of pytest reads this file

    (directory / "performance.md").write_text(page(found))
    if any(trial.system != FLOOR for trial in found.trials):
        picture.failovers(_without_other_commit(found.trials), directory / FAILOVERS)
    if found.sizes:
        picture.growth(found.sizes, directory / GROWTH)


def main() -> int:
    if not 2 <= len(sys.argv) <= 3:
        print(__doc__, file=sys.stderr)
        return 2
    directory = Path(sys.argv[2]) if len(sys.argv) == 3 else ROOT / "docs/developer"
    write(results.read(Path(sys.argv[1])), directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
