"""The other tests can fail: each mutant is found by its catcher."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.mutations.core_mutants import CORE
from tests.mutations.lifecycle_mutants import LIFECYCLE
from tests.mutations.mutant import ROOT, Catcher, Mutant, StaleMutantError, mutated, plant
from tests.mutations.replication_mutants import REPLICATION
from tests.mutations.report_mutants import REPORTS
from tests.mutations.supervisor_mutants import ONLY_ON_NEW_KERNELS, SUPERVISOR
from tests.support import old_kernel

MUTANTS = (*CORE, *LIFECYCLE, *SUPERVISOR, *REPLICATION, *REPORTS)
RUNS = (
    *(pytest.param(mutant, (), id=mutant.name) for mutant in MUTANTS),
    *(
        pytest.param(mutant, old_kernel.WRAPPER, id=f"old kernel: {mutant.name}")
        for mutant in SUPERVISOR
        if mutant.name not in ONLY_ON_NEW_KERNELS
    ),
)
CATCH = Path(__file__).parent / "catch.py"
PATIENCE_S = 280  # A catcher takes seconds, but much longer on a busy machine.


def run_catcher(catcher: Catcher, place: Path, wrapper=()) -> subprocess.CompletedProcess[str]:
    environment = {
        **{
            key: value
            for key, value in os.environ.items()
            if not key.startswith(("PYTEST_", "COV"))
        },
        "PYTHONDONTWRITEBYTECODE": "1",
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",  # This saves a second at pytest's start.
        "PYTEST_PLUGINS": "pytest_asyncio.plugin,pytest_timeout",
        "HADELECT_TEST_PATIENCE": "10",
    }
    return subprocess.run(
        [*wrapper, sys.executable, str(CATCH), catcher.kind, *catcher.names],
        cwd=place,
        env=environment,
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
        check=False,
    )


@pytest.mark.full
@pytest.mark.timeout(300)
@pytest.mark.parametrize(("mutant", "wrapper"), RUNS)
@pytest.mark.release
def test_a_mutant_is_found_by_its_catcher(mutant: Mutant, wrapper, tmp_path: Path) -> None:
    plant(mutant, tmp_path)
    done = run_catcher(mutant.caught_by, tmp_path, wrapper)
    assert done.returncode == 3, (
        f"survived {mutant.caught_by}: {mutant.danger}\n"
        f"{done.stdout[-2000:]}\n{done.stderr[-2000:]}"
    )


@pytest.mark.full
@pytest.mark.release
def test_the_aimed_days_pass_without_a_mutant() -> None:
    """The other catchers are ordinary tests, but these days run only for the mutants."""
    catchers = (mutant.caught_by for mutant in MUTANTS)
    days = {name for catcher in catchers if catcher.kind == "aimed" for name in catcher.names}
    done = run_catcher(Catcher("aimed", tuple(days)), ROOT)
    assert done.returncode == 0, f"{done.stdout[-3000:]}\n{done.stderr[-2000:]}"


@pytest.mark.full
def test_every_mutant_can_be_planted_and_is_valid_python(tmp_path: Path) -> None:
    """A syntax error or an unknown name would fail any catcher, and so prove nothing."""
    for mutant in MUTANTS:
        (tmp_path / f"{mutant.name.replace('/', ' ')}.py").write_text(mutated(mutant))
    lint = [sys.executable, "-m", "ruff", "check", "--isolated", "--no-cache", "--select=F821"]
    lint += ["--target-version=py315", str(tmp_path)]
    done = subprocess.run(lint, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_there_are_enough_mutants_and_their_names_are_unique() -> None:
    assert len(MUTANTS) >= 40
    assert len(SUPERVISOR) >= 12
    assert len({mutant.name for mutant in MUTANTS}) == len(MUTANTS)


def test_a_mutant_whose_text_is_missing_names_the_file() -> None:
    stale = Mutant("stale", "core/election/lease.py", "no such text", "", "", Catcher("test", ()))
    with pytest.raises(StaleMutantError, match="stands 0 times in hadelect/core/election/lease.py"):
        mutated(stale)
