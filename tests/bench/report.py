"""Writes docs/developer/performance.md: python -m tests.bench.report FILE [DIRECTORY]

All figures come from the results. The words are in report_texts.py.
"""

import statistics
import sys
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import product
from pathlib import Path

from tests.bench import bench_failover, results
from tests.bench import report_texts as texts
from tests.bench.blows import Blow, Trial
from tests.bench.contest import COMMIT, FLOOR, counterpart
from tests.bench.results import Results
from tests.bench.table import INFINITY, Row, number, percentile, ratio

ROOT = Path(__file__).parents[2]
FAILOVERS, GROWTH = "performance-failover.svg", "performance-growth.svg"
COLUMNS = (Blow.DAEMON, Blow.NODE, Blow.CUT, Blow.DAEMON_FROZEN, Blow.TERM)


def page(found: Results) -> str:
    parts = (
        _peers(_without_other_commit(found.trials)),
        _goals(found),
        _growth(found),
        _against(found.trials),
        _method(found),
    )
    sections = ("\n".join(part) for part in parts)
    return "\n\n".join([texts.OPENING, *filter(None, sections)]) + "\n"


def _without_other_commit(trials: Sequence[Trial]) -> list[Trial]:
    return [trial for trial in trials if not trial.system.startswith(COMMIT)]


def _of(trials: Sequence[Trial], system: str, blow: Blow) -> list[Trial]:
    return [trial for trial in trials if (trial.system, trial.blow) == (system, blow)]


def _median(trials: Sequence[Trial]) -> float:
    return statistics.median(map(bench_failover.judged, trials))


def _peers(trials: Sequence[Trial]) -> Iterator[str]:
    if not trials:
        return
    yield f"![From the fault to the next scheduler, by system and fault]({FAILOVERS})\n"
    yield from _head("median, ms", *(blow.value for blow in COLUMNS))
    for system in dict.fromkeys(trial.system for trial in trials):
        yield _line(system, *(_cell(_of(trials, system, blow)) for blow in COLUMNS))
    yield f"\n{texts.PEERS}"


def _cell(trials: Sequence[Trial]) -> str:
    if not trials:
        return ""
    two = " **two**" if any(trial.overlap for trial in trials) else ""
    return number(_median(trials)) + two


def _goals(found: Results) -> Iterator[str]:
    """The main goals, and any other one that was missed."""
    yield "## Goals\n"
    yield _line("what", "goal", "measured", "")
    yield _line("---", "--:", "--:", "---")
    for r in _full(found.rows):
        if r.is_main or r.met is False:
            reason = texts.REASONS.get(r.what, "The cause is not known.")
            verdict = "met" if r.met else f"**Missed.** {reason}"
            yield _line(r.what, *_goal_and_result(r), verdict)
    for line in found.failed:
        yield _line(line.replace("|", "/"), "", "", "**Not measured.**")


def _goal_and_result(r: Row) -> tuple[str, str]:
    """The p99 if the goal has one, else the median."""
    values = r.values or (INFINITY,)
    if r.goal.p99 == INFINITY:
        bound, value = r.goal.median, statistics.median(values)
    else:
        bound, value = r.goal.p99, percentile(values, 0.99)
    return f"{bound:g} {r.unit}".strip(), f"{number(value)} {r.unit}".strip()


def _full(rows: Sequence[Row]) -> Iterator[Row]:
    """Rows whose names stand alone: an indented one gets the name of the row that it continues."""
    head = ""
    for r in rows:
        if r.what.startswith(" "):
            yield replace(r, what=f"{head}: {r.what.strip()}")
        else:
            head = r.what
            yield r


def _growth(found: Results) -> Iterator[str]:
    if not found.sizes:
        return
    yield "## Growth\n"
    yield f"![CPU, packets and failover over the number of members]({GROWTH})\n"
    yield from _head(
        "members", "idle leader, % of a core", "idle standby, % of a core", "daemon killed, ms"
    )
    for size in found.sizes:
        costs = map(statistics.mean, (size.leader_cpu, size.standby_cpu))
        yield _line(str(size.members), *map(number, (*costs, statistics.median(size.failover))))


def _against(trials: Sequence[Trial]) -> Iterator[str]:
    """This checkout beside another commit, by mode and fault."""
    systems = list(dict.fromkeys(t.system for t in trials if t.system.startswith(COMMIT)))
    if not systems:
        return
    commit = systems[0].rpartition(" ")[0]
    yield f"## Beside {commit}\n"
    yield from _head("median, ms", "now", commit, "ratio")
    for system, blow in product(systems, Blow):
        ours, theirs = _of(trials, counterpart(system), blow), _of(trials, system, blow)
        if ours and theirs:
            now, then = _median(ours), _median(theirs)
            factor = ratio(now, then)
            what = f"{counterpart(system)}: {blow.value}"
            yield _line(what, number(now), number(then), "" if factor is None else number(factor))


def _method(found: Results) -> Iterator[str]:
    here = found.machine
    command = " ".join(("python -m tests.bench", *found.arguments))
    yield "## Method\n"
    yield f"One run of {found.seconds / 60:.0f} minutes: `{command}`."
    yield f"It had {here.cores} cores, {here.memory_gb:.0f} GB, Linux {here.kernel},"
    yield f"Python {here.python} and keepalived {here.keepalived or '(none)'}."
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
