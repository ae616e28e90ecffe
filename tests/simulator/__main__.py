"""Runs simulated days, and prints a summary and the first violation.

A violation does not end the run. Its seed is printed at once, and again at the end. The exit code
is 1 after a violation, or if the days covered too little.
`--seed S --verbose` runs one day, and prints every message.
"""

import argparse
import sys
import time
import traceback
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from multiprocessing import get_context

from hadelect.core.frozen import frozen_struct
from tests.simulator.days import coverage
from tests.simulator.days.operator_day import DONE, TYPED
from tests.simulator.days.swarm import KINDS, bad_day
from tests.simulator.days.verdict_day import too_few_trials
from tests.simulator.referees.election_referee import BrokenPromise
from tests.simulator.referees.limits import LIMITS
from tests.simulator.referees.reports_referee import judge_reports
from tests.simulator.world.world import REAL_CORE, REPLICATING, Core

ON_DEMAND = ("brief", "operator", "orderly", "verdict")
CHUNK = 20  # Seeds for one worker at a time.
PROGRESS = 1000  # The number of days between two progress lines.


@frozen_struct
class Outcome:
    seed: int
    virtual_ms: int
    steps: int
    counters: Counter[str]
    violation: str = ""


def run_day(seed: int, core: Core = REAL_CORE, kind: str = "") -> Outcome:
    try:
        world = bad_day(seed, core, kind=kind)
        judge_reports(world)
    except BrokenPromise as broken:
        return Outcome(seed, 0, 0, Counter(), "\n".join((str(broken), *broken.__notes__)))
    except Exception:  # noqa: BLE001 - composition root: an error in the core is a finding, too
        return Outcome(
            seed, 0, 0, Counter(), f"an exception, seed {seed}\n{traceback.format_exc()}"
        )
    return Outcome(seed, world.now, world.steps, world.counters)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulator", description=__doc__)
    parser.add_argument("--seeds", type=int, default=1000, help="how many days")
    parser.add_argument("--from", type=int, default=0, dest="first", help="the first seed")
    parser.add_argument("--seed", type=int, help="only this one, with its log")
    parser.add_argument("--verbose", action="store_true", help="with --seed: every message, too")
    parser.add_argument("--jobs", type=int, default=2, help="processes")
    parser.add_argument(
        "--replicates", action="store_true", help="all small pools replicate, not some of them"
    )
    parser.add_argument("--kind", choices=[*KINDS, *ON_DEMAND], default="", help="only such days")
    options = parser.parse_args()
    core = REPLICATING if options.replicates else REAL_CORE
    if options.seed is not None:
        return one_day(options.seed, core, options.kind, verbose=options.verbose)
    seeds = range(options.first, options.first + options.seeds)
    return many_days(seeds, options.jobs, core, options.kind)


def one_day(seed: int, core: Core, kind: str, *, verbose: bool) -> int:
    try:
        world = bad_day(seed, core, kind=kind, verbose=verbose, tell=print)
        judge_reports(world)
    except BrokenPromise as broken:
        print(f"\n{broken}", *broken.__notes__[:2], sep="\n")
        return 1
    print(f"log hash {world.digest()}")
    return 0


def many_days(seeds: range, jobs: int, core: Core, kind: str) -> int:
    began = time.monotonic()
    outcomes: list[Outcome] = []
    violations: list[Outcome] = []
    totals: Counter[str] = Counter()
    for outcome in run_days(seeds, jobs, core, kind):
        # Printed at once, so that nobody has to wait for the end of a long run.
        if outcome.violation:
            print(f"seed {outcome.seed}: {outcome.violation.splitlines()[0]}", flush=True)
        for limit in LIMITS:
            if outcome.counters[limit]:
                print(f"seed {outcome.seed} reaches a stated {limit}", flush=True)
        (violations if outcome.violation else outcomes).append(outcome)
        coverage.add_day(totals, outcome.counters)
        done = len(outcomes) + len(violations)
        if done % PROGRESS == 0 and done < len(seeds):
            so_far = f"seeds {seeds[0]} to {outcome.seed} in {time.monotonic() - began:.0f} s"
            print(f"{so_far}: {len(violations)} violations", flush=True)
    report(outcomes, violations, totals, time.monotonic() - began)
    never = coverage.missing(totals) if len(seeds) >= coverage.ENOUGH and not kind else []
    if never:
        print(f"never happened in {len(seeds)} days: {', '.join(never)}")
    proves_little = 2 * totals[DONE] < totals[TYPED]
    if proves_little:
        print(f"only {totals[DONE]} of {totals[TYPED]} commands were done")
    complaints = list(too_few_trials(totals))
    for sentence in complaints:
        print(sentence)
    return 1 if violations or never or proves_little or complaints else 0


def run_days(seeds: range, jobs: int, core: Core = REAL_CORE, kind: str = "") -> Iterator[Outcome]:
    """Yield the outcomes in the order of the seeds, whatever the number of processes."""
    if jobs == 1:
        yield from map(partial(run_day, core=core, kind=kind), seeds)
        return
    # Only a forked process finds the functions of a package's __main__.
    with ProcessPoolExecutor(jobs, get_context("fork")) as pool:
        yield from pool.map(partial(run_day, core=core, kind=kind), seeds, chunksize=CHUNK)


def report(
    outcomes: list[Outcome], violations: list[Outcome], totals: Counter[str], seconds: float
) -> None:
    virtual = sum(outcome.virtual_ms for outcome in outcomes) / 1000
    steps = sum(outcome.steps for outcome in outcomes)
    print(*coverage.table(totals), sep="\n")
    print(
        f"{len(outcomes) + len(violations)} seeds, {virtual / 3600:.1f} h of virtual time in"
        f" {seconds:.1f} s: {virtual / seconds:.0f} x real time, {steps} steps,"
        f" {len(violations)} violations"
    )
    if violations:
        print("seeds with violations:", *(outcome.seed for outcome in violations))
        print(f"\nthe first, seed {violations[0].seed}:\n{violations[0].violation}")


if __name__ == "__main__":
    sys.exit(main())
