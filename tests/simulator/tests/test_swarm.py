"""Random days break no promise, and a seed always gives the same day.

A day that fails prints its seed. `python -m tests.simulator --seed N --verbose` repeats it.
"""

import json
import os
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from tests.simulator.__main__ import run_day
from tests.simulator.days import coverage
from tests.simulator.days.swarm import bad_day
from tests.support.seeds import few_first

SEEDS = int(os.environ.get("SWARM_SEEDS", "1000"))
PART = 10  # Days for one test, so that the processes of pytest-xdist share them evenly.
ROOT = Path(__file__).parents[3]


@pytest.mark.ci
@pytest.mark.timeout(600)
@pytest.mark.parametrize("first", few_first(range(0, SEEDS, PART), 1))
def test_no_day_breaks_a_promise(first: int, tmp_path_factory: pytest.TempPathFactory) -> None:
    """The case that ends last also checks that all days together covered every required event."""
    totals: Counter[str] = Counter()
    for seed in range(first, min(first + PART, SEEDS)):
        day = run_day(seed)
        assert not day.violation, f"seed {seed}"
        coverage.add_day(totals, day.counters)
    parts = shared_directory(tmp_path_factory) / "covered"
    parts.mkdir(exist_ok=True)
    draft = parts / f"{first}.new"
    draft.write_text(json.dumps(totals))
    draft.rename(parts / f"{first}.json")
    done = list(parts.glob("*.json"))
    if SEEDS >= coverage.ENOUGH and len(done) == len(range(0, SEEDS, PART)):
        for part in done:
            if part.stem != str(first):
                coverage.add_day(totals, Counter(json.loads(part.read_text())))
        assert not coverage.missing(totals)


@pytest.mark.ci
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(941011299, id="files vanish after a start that never ran"),
        pytest.param(941010947, id="the advised restart needs consent"),
        pytest.param(941011923, id="a new primary has waited for a full disk"),
        pytest.param(941004997, id="both sides of a split disable"),
    ],
)
def test_a_rare_day_breaks_no_promise(seed: int) -> None:
    assert not run_day(seed).violation


def shared_directory(factory: pytest.TempPathFactory) -> Path:
    """A directory that the processes of pytest-xdist share."""
    own = factory.getbasetemp()
    return own.parent if "PYTEST_XDIST_WORKER" in os.environ else own


@pytest.mark.full
@pytest.mark.parametrize("hash_seed", ["1", "4711"])
def test_a_seed_gives_the_same_day_in_another_process_with_any_hash_seed(hash_seed: str) -> None:
    program = "from tests.simulator.days.swarm import bad_day; print(bad_day(8).digest())"
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": str(ROOT)}
    done = subprocess.run(
        [sys.executable, "-c", program], env=environment, capture_output=True, text=True, check=True
    )
    assert done.stdout.strip() == bad_day(8).digest()
