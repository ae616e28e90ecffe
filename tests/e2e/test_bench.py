"""One trial of the failover bench on each system, to test the bench itself."""

from contextlib import closing

from tests.bench.bench_failover import SYSTEMS, trial
from tests.bench.system import Blow
from tests.support import needs


def after_a_killed_daemon(name, home):
    with closing(SYSTEMS[name](name, home / "lab")) as system:
        return trial(system, Blow.DAEMON)


def test_a_trial_of_hadelect_measures_a_failover_without_overlap(tmp_path):
    found = after_a_killed_daemon("hadelect majority", tmp_path)
    assert found.wait_ms > 0
    assert found.overlap_ms == 0


@needs.program("keepalived").mark
def test_a_trial_of_keepalived_finds_that_the_old_scheduler_runs_on(tmp_path):
    assert after_a_killed_daemon("keepalived 1 s", tmp_path).overlap_ms > 0
