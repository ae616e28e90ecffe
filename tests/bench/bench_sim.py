"""The speed of the simulator, when it runs as in `make sim`."""

import re
import subprocess
import sys

from tests.bench.table import ZERO, Row, row

SUMMARY = re.compile(r"(\d+) x real time, \d+ steps, (\d+) violations")


def measure(runs: int, seeds: int) -> list[Row]:
    """Measure the simulated time per real time. Each run has its own seeds."""
    speeds, violations = zip(*(_run(run * seeds, seeds) for run in range(runs)), strict=True)
    return [
        row(f"simulator, {seeds} days a run", "x real time", speeds),
        row("  broken promises", "", violations, ZERO),
    ]


def _run(first: int, seeds: int) -> tuple[float, float]:
    words = ("-m", "tests.simulator", "--from", str(first), "--seeds", str(seeds))
    done = subprocess.run([sys.executable, *words], capture_output=True, text=True, check=False)
    found = SUMMARY.search(done.stdout)
    assert found, f"{done.stdout}\n{done.stderr}"
    return float(found[1]), float(found[2])
