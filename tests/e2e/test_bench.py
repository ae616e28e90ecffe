"""One trial of the failover bench on each of two systems, to test the bench itself."""

import math
from pathlib import Path

import pytest

from tests.bench.blows import Blow, Trial
from tests.bench.contest import play, systems
from tests.bench.pace import Pace


def played(room: Path, name: str, blow: Blow) -> Trial:
    Pace(room).line_up([name])
    score = play(name, systems()[name], {blow: 1}, room, deadline=float("inf"))
    assert score.failed == ()
    (trial,) = score.trials
    return trial


def test_a_trial_of_hadelect_measures_a_failover_without_overlap(tmp_path: Path) -> None:
    trial = played(tmp_path, "hadelect majority", Blow.DAEMON)
    assert 0 < trial.gap <= trial.failover < math.inf
    assert (trial.overlap, trial.outlived) == (0, False)


@pytest.mark.parametrize("blow, two", [(Blow.DAEMON, True), (Blow.NODE, False)])
def test_a_trial_of_a_lock_file_finds_an_overlap_if_only_the_daemon_is_killed(
    tmp_path: Path, blow: Blow, two: bool
) -> None:
    """The lock ends with its daemon, but the scheduler runs on."""
    trial = played(tmp_path, "lock file 0.1 s", blow)
    assert trial.failover < math.inf
    assert (trial.overlap > 0, trial.outlived) == (two, two)
