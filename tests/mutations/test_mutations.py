"""Does the proof work? Each single fault of the list is caught by the one that should catch it."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.mutations.core_mutants import CORE
from tests.mutations.lifecycle_mutants import LIFECYCLE
from tests.mutations.mutant import ROOT, Catcher, Mutant, StaleMutantError, mutated, plant
from tests.mutations.replication_mutants import REPLICATION
from tests.mutations.supervisor_mutants import SUPERVISOR

MUTANTS = (*CORE, *LIFECYCLE, *SUPERVISOR, *REPLICATION)
CATCH = Path(__file__).parent / "catch.py"
PATIENCE_S = 280  # On a busy machine; a catcher takes seconds.


def run(catcher: Catcher, place: Path) -> subprocess.CompletedProcess[str]:
    """The catcher against the project at `place`."""
    environment = {
        **{
            key: value
            for key, value in os.environ.items()
            if not key.startswith(("PYTEST_", "COV"))
        },
        "PYTHONDONTWRITEBYTECODE": "1",
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",  # Faster by a second.
        "PYTEST_PLUGINS": "pytest_asyncio.plugin,pytest_timeout",
        "HADELECT_TEST_PATIENCE": "10",
    }
    return subprocess.run(
        [sys.executable, str(CATCH), catcher.kind, *catcher.names],
        cwd=place,
        env=environment,
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
        check=False,
    )


@pytest.mark.full
@pytest.mark.timeout(300)
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
@pytest.mark.release
def test_a_fault_is_caught(mutant: Mutant, tmp_path: Path) -> None:
    """The mutant does not survive the catcher that is named for it."""
    plant(mutant, tmp_path)
    done = run(mutant.caught_by, tmp_path)
    assert done.returncode == 3, (
        f"survived {mutant.caught_by}: {mutant.danger}\n"
        f"{done.stdout[-2000:]}\n{done.stderr[-2000:]}"
    )


@pytest.mark.full
@pytest.mark.release
def test_without_a_fault_the_aimed_days_are_good() -> None:
    """All other catchers are among the tests; these days are lived for the mutants alone."""
    catchers = (mutant.caught_by for mutant in MUTANTS)
    days = {name for catcher in catchers if catcher.kind == "aimed" for name in catcher.names}
    done = run(Catcher("aimed", tuple(days)), ROOT)
    assert done.returncode == 0, f"{done.stdout[-3000:]}\n{done.stderr[-2000:]}"


@pytest.mark.full
def test_every_fault_can_be_planted(tmp_path: Path) -> None:
    """Its text stands exactly once in the code, and the result is a program: any catcher would fail
    by a syntax error or an unknown name, and prove nothing.
    """
    for mutant in MUTANTS:
        (tmp_path / f"{mutant.name.replace('/', ' ')}.py").write_text(mutated(mutant))
    lint = [sys.executable, "-m", "ruff", "check", "--isolated", "--no-cache", "--select=F821"]
    lint += ["--target-version=py311", str(tmp_path)]
    done = subprocess.run(lint, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_list_is_long_enough() -> None:
    """At least 40 faults, at least 12 of them in the supervisor and its client; no name twice."""
    assert len(MUTANTS) >= 40
    assert len(SUPERVISOR) >= 12
    assert len({mutant.name for mutant in MUTANTS}) == len(MUTANTS)


def test_a_list_that_does_not_follow_the_code_is_no_list() -> None:
    """A text that is not there exactly once is an error, with the place to mend."""
    stale = Mutant("stale", "core/election/lease.py", "no such text", "", "", Catcher("test", ()))
    with pytest.raises(StaleMutantError, match="stands 0 times in hadelect/core/election/lease.py"):
        mutated(stale)
