"""`make bench`: the numbers that real processes can show, with their goals.

python -m tests.bench [--quick] [--trials N] [--against COMMIT] [--only PART]... [--json FILE]
"""

import argparse
import math
import os
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.bench import (
    bench_burst,
    bench_busy,
    bench_config,
    bench_failover,
    bench_growth,
    bench_idle,
    bench_jobs,
    bench_journal,
    bench_queue,
    bench_replication,
    bench_sim,
    bench_slurmctld,
    bench_supervisor,
    bench_watchers,
    proc_events,
    results,
    system_keepalived,
)
from tests.bench.blows import Trial
from tests.bench.contest import FLOOR, MODES, Commit, contest, failure, play_floor
from tests.bench.pace import Pace
from tests.bench.results import Load, Results
from tests.bench.table import HEAD, Row, aligned, cells, times, verdict
from tests.e2e import releases
from tests.support import needs


@dataclass(frozen=True, slots=True)
class Effort:
    """How many trials each part makes, and how long it measures."""

    trials: int = 30
    long: int = 30  # Trials that take a lease or more.
    minutes: float = math.inf  # The time limit of the part `failover`.
    against: Commit | None = None
    idle: float = 45.0  # Seconds, in each mode.
    busy: float = 60.0  # Seconds.
    calm: float = 1800.0  # Seconds with the preset fastest.
    growth: float = 20.0  # Idle seconds at each size.
    rounds: int = 30  # Failovers at each size, and under watchers.
    days: tuple[int, int] = (3, 80)  # Runs of the simulator, days in each.
    jobs: Sequence[int] = (10_000, 100_000)  # For the parts `jobs` and `slurmctld`.
    state: bench_replication.Amount = bench_replication.Amount()
    queue: bench_queue.Amount = bench_queue.Amount()
    burst: bench_burst.Amount = bench_burst.Amount()
    journal: bench_journal.Amount = bench_journal.Amount()


QUICK = Effort(
    trials=3,
    long=2,
    idle=10.0,
    busy=10.0,
    calm=30.0,
    growth=5.0,
    rounds=2,
    days=(2, 40),
    jobs=(2000,),
    state=bench_replication.Amount(
        size=128, appends=3, files=5000, jobs=2000, busy=6, full_speed=6.0
    ),
    queue=bench_queue.Amount(jobs=(10_000,), changes=10, stream_seconds=10, moves=2),
    burst=bench_burst.Amount(jobs=4000),
    journal=bench_journal.Amount(lines=100, files=10_000, interval=5),
)


@dataclass(slots=True)
class Found:
    rows: list[Row] = field(default_factory=list)
    trials: list[Trial] = field(default_factory=list)
    sizes: list[bench_growth.Size] = field(default_factory=list)
    failed: list[str] = field(default_factory=list)


def supervisor(effort: Effort, found: Found) -> None:
    found.rows += bench_supervisor.measure(effort.trials)


def start(effort: Effort, found: Found) -> None:
    found.rows += bench_idle.start(effort.trials)


def idle(effort: Effort, found: Found) -> None:
    for mode in MODES:
        found.rows += bench_idle.idle(mode, effort.idle)


def busy(effort: Effort, found: Found) -> None:
    found.rows += bench_busy.measure(effort.busy)


def calm(effort: Effort, found: Found) -> None:
    found.rows += bench_busy.measure_fastest(effort.calm)


def floor(effort: Effort, found: Found) -> None:
    with TemporaryDirectory(prefix="hadelect-quiet-") as room:
        Pace(Path(room)).line_up([FLOOR])
        found.trials += play_floor(effort.trials, Path(room)).trials
    found.rows += bench_failover.rows(found.trials)


def failover(effort: Effort, found: Found) -> None:
    scores = list(contest(effort.trials, effort.long, effort.against, effort.minutes))
    found.trials += [trial for score in scores for trial in score.trials]
    found.failed += [line for score in scores for line in score.failed]
    found.rows += [*bench_failover.main_goals(found.trials), *bench_failover.rows(found.trials)]


def growth(effort: Effort, found: Found) -> None:
    found.sizes += bench_growth.measure(effort.growth, effort.rounds)
    found.rows += bench_growth.rows(found.sizes)


def watchers(effort: Effort, found: Found) -> None:
    found.rows += bench_watchers.measure(effort.rounds)


def replication(effort: Effort, found: Found) -> None:
    found.rows += bench_replication.measure(effort.state)


def queue(effort: Effort, found: Found) -> None:
    found.rows += bench_queue.measure(effort.queue)


def burst(effort: Effort, found: Found) -> None:
    found.rows += bench_burst.measure(effort.burst)


def jobs(effort: Effort, found: Found) -> None:
    for count in effort.jobs:
        found.rows += bench_jobs.measure(count)


def slurmctld(effort: Effort, found: Found) -> None:
    for count in effort.jobs:
        found.rows += bench_slurmctld.measure(count)


def journal(effort: Effort, found: Found) -> None:
    found.rows += bench_journal.measure(effort.journal)


def configuration(effort: Effort, found: Found) -> None:
    found.rows += bench_config.measure(effort.trials)


def simulator(effort: Effort, found: Found) -> None:
    found.rows += bench_sim.measure(*effort.days)


Part = Callable[[Effort, Found], None]
PARTS: tuple[Part, ...] = (
    failover,
    idle,
    start,
    supervisor,
    growth,
    watchers,
    busy,
    replication,
    queue,
    burst,
    jobs,
    slurmctld,
    journal,
    configuration,
    simulator,
    floor,
    calm,
)
# `floor` is already included in `failover`. The other parts here take up to half an hour each.
ONLY_IF_ASKED = (floor, calm, jobs, slurmctld)


def main(arguments: Sequence[str] | None = None) -> int:
    """Exit 0 when every goal was met, 1 when one was missed, 77 when nothing can be measured."""
    given = list(sys.argv[1:] if arguments is None else arguments)
    asked = _parsed(given)
    for need in (needs.NETWORKS, needs.Need("process events (CN_PROC)", proc_events.available)):
        if not need.is_met:
            print(f"cannot measure here: the bench needs {need.what}", file=sys.stderr)
            return 77
    if missing := system_keepalived.missing():
        print(f"without a comparison: {missing}", file=sys.stderr)
    with TemporaryDirectory(prefix="hadelect-commit-") as home:
        try:
            effort = _effort(asked, Path(home))
        except pytest.skip.Exception as no_commit:
            print(f"cannot measure here: {no_commit}", file=sys.stderr)
            return 77
        return _measure(given, asked, effort)


def _measure(given: Sequence[str], asked: argparse.Namespace, effort: Effort) -> int:
    start_line, found = (os.getloadavg(), time.monotonic()), Found()
    for part in PARTS:
        if part.__name__ in asked.only if asked.only else part not in ONLY_IF_ASKED:
            timed(part, effort, found)
            if asked.json is not None:  # Write after every part, because a run is long.
                results.write(_results(given, start_line, found), asked.json)
    print(terminal_report(_results(given, start_line, found)))
    return 1 if found.failed or any(r.met is False for r in found.rows) else 0


def _results(given: Sequence[str], since: tuple[Load, float], found: Found) -> Results:
    """`since` holds the load average and the time at the start of the run."""
    return Results(
        machine=results.this_machine(),
        arguments=without_json_option(given),
        load_before=since[0],
        load_after=os.getloadavg(),
        seconds=time.monotonic() - since[1],
        rows=tuple(found.rows),
        trials=tuple(found.trials),
        sizes=tuple(found.sizes),
        failed=tuple(found.failed),
    )


def _parsed(given: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.bench", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="few trials: five minutes in all")
    parser.add_argument("--trials", type=int, help="of what is short")
    parser.add_argument("--long", type=int, help="trials of what takes a lease or more")
    parser.add_argument("--rounds", type=int, help="trials of the parts growth and watchers")
    parser.add_argument("--minutes", type=float, help="end the part failover after this time")
    parser.add_argument("--against", metavar="COMMIT", help="compare failovers with that commit")
    parser.add_argument("--idle", type=float, metavar="SECONDS", help="of the part idle")
    parser.add_argument("--jobs", type=int, action="append", help="of the parts jobs and slurmctld")
    parser.add_argument("--only", action="append", choices=[part.__name__ for part in PARTS])
    parser.add_argument("--json", type=Path, metavar="FILE", help="write everything there, too")
    return parser.parse_args(given)


def without_json_option(given: Sequence[str]) -> tuple[str, ...]:
    asked = [word for word in given if not word.startswith("--json=")]
    where = asked.index("--json") if "--json" in asked else len(asked)
    return (*asked[:where], *asked[where + 2 :])


def _effort(asked: argparse.Namespace, home: Path) -> Effort:
    names = "trials", "long", "rounds", "minutes", "idle", "jobs"
    named = {name: getattr(asked, name) for name in names}
    chosen = {name: value for name, value in named.items() if value is not None}
    if asked.against:
        name = asked.against.replace("/", "-")  # It becomes part of a file name.
        chosen["against"] = Commit(name, releases.unpacked(asked.against, home / "code"))
    return replace(QUICK if asked.quick else Effort(), **chosen)


def timed(part: Part, effort: Effort, found: Found) -> None:
    began = time.monotonic()
    print(f"{part.__name__} …", file=sys.stderr, flush=True)
    try:
        part(effort, found)
    except Exception as error:  # noqa: BLE001 - It is reported, and the other parts still run.
        found.failed.append(failure(part.__name__, error))
    print(f"{part.__name__}: {time.monotonic() - began:.0f} s", file=sys.stderr, flush=True)


def terminal_report(result: Results) -> str:
    names = dict.fromkeys(t.system for t in result.trials if _compares(t))
    peers = sorted(names, key=lambda name: name != FLOOR)
    head = (*HEAD, *(f"x {peer}" for peer in peers), "")
    lines = [head]
    for r in result.rows:
        ratios = bench_failover.ratios(r, result.trials)
        said = (times(ratios.get(peer)) for peer in peers)
        lines.append((*cells(r), *said, verdict(r)))
    before, after = (
        ", ".join(f"{average:.1f}" for average in load)
        for load in (result.load_before, result.load_after)
    )
    return "\n".join(
        [
            aligned(lines),
            *(f"FAILED: {line}" for line in result.failed),
            f"load (1, 5, 15 min) on {result.machine.cores} cores: {before}; after: {after}",
            f"{result.seconds / 60:.1f} minutes in all",
        ]
    )


def _compares(trial: Trial) -> bool:
    return trial.system == FLOOR or not trial.system.startswith("hadelect")


if __name__ == "__main__":
    sys.exit(main())
