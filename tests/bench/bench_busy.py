"""False failovers on a busy machine, and on a network that loses packets."""

import time

from tests.bench.system_hadelect import AS_SHIPPED, running
from tests.bench.table import ZERO, Row, row
from tests.e2e.lab import PoolSpec
from tests.e2e.weather import BAD, all_cores_busy


def measure(seconds: float) -> list[Row]:
    """Return how often the scheduler moved in `seconds` with all cores saturated."""
    with running(PoolSpec("majority", preset="", more=AS_SHIPPED, weather=BAD)) as lab:
        before = lab.newest_run()
        with all_cores_busy():
            time.sleep(seconds)
        moved = {run.pid for run in lab.journal.runs()} - {before.pid}
    weather = f"{BAD.loss:.0%} loss, {BAD.jitter * 1e3:.0f} ms of jitter"
    title = f"false failovers in {seconds:.0f} s, cores saturated, {weather}"
    return [row(title, "", [len(moved)], ZERO)]


def measure_fastest(seconds: float) -> list[Row]:
    """Count the moves with the preset fastest, on a network that loses nothing."""
    with running(PoolSpec("majority", preset="fastest", more=AS_SHIPPED)) as lab:
        before = lab.newest_run()
        with all_cores_busy():
            time.sleep(seconds)
        moved = {run.pid for run in lab.journal.runs()} - {before.pid}
        lab.assert_no_overlap()
    title = f"preset fastest: false failovers in {seconds:.0f} s, cores saturated"
    return [row(title, "", [len(moved)], ZERO)]
