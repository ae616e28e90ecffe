"""Ordinary failovers must not need `--accept-loss` more often than in release 0.2.0."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.releases import ROOT, WITHOUT_PROVENANCE, unpacked
from tests.simulator import failovers

DAYS = 60


def consents(checkout: Path) -> int:
    command = [sys.executable, "-m", failovers.__name__, str(DAYS)]
    printed = subprocess.check_output(command, cwd=checkout, text=True)
    return int(printed.splitlines()[-1].split()[0])


@pytest.mark.full
@pytest.mark.timeout(900)
@pytest.mark.release
def test_ordinary_failovers_ask_for_consent_no_more_often_than_before(tmp_path: Path) -> None:
    old = unpacked(WITHOUT_PROVENANCE, tmp_path / "old", "tests")
    source = Path(failovers.__file__).read_text()
    without_folders = re.sub(r"simulator\.(days|world)\.", "simulator.", source)
    (old / "tests/simulator/failovers.py").write_text(without_folders)
    before = consents(old)
    assert before, "these days are too kind to show a difference"
    assert consents(ROOT) <= before
