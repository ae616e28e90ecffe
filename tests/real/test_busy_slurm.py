"""A busy cluster with accounting is served again as fast as an idle one.

Beside its long queue, the cluster runs arrays and chains of jobs, and an administrator changes a
limit every few seconds. The judge checks the jobs and `lost`, and types what `lost` prints.
"""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from hadelect.config.schema import LONG_LEASE
from tests.real import slurm_site
from tests.real.burst import script_on
from tests.real.busy import FRESH_SECONDS, PAUSE_SECONDS, longest_gap
from tests.real.slurm_faults import SlurmJudge
from tests.real.watch import repeated
from tests.support.waiting import wait_until

pytestmark = pytest.mark.timeout(3600, method="signal")
WAITING_JOBS = 20_000
GOAL = 10  # Seconds after the lease, or after any other fault.


@pytest.fixture(scope="module")
def judge(root, package, tmp_path_factory):
    """A second user does not wait for earlier commands, so one that hangs hides no later answer."""
    home = tmp_path_factory.mktemp("busy")
    with slurm_site.running(home, root, package, waiting=WAITING_JOBS) as cluster:
        judge, cluster.pause = SlurmJudge(cluster), 2
        with (
            judge.watching(),
            cluster.changing_limits(),
            ThreadPoolExecutor(200) as user,
            repeated(lambda: user.submit(judge.submit), PAUSE_SECONDS),
        ):
            judge.wait_for_jobs(40)
            yield judge


@pytest.fixture
def cluster(judge):
    cluster = judge.cluster
    slurmdbd = cluster.db.pids_of("slurmdbd")
    yield cluster
    cluster.assert_filled_jobs_wait()
    assert cluster.db.pids_of("slurmdbd") == slurmdbd


def seconds_unserved(judge, strike) -> float:
    began = time.time()
    strike()
    ended = time.time()
    wait_until(
        lambda: sum(job.asked_at > ended for job in judge.jobs) >= 10,
        300,
        lambda: judge.cluster.login.try_sh("hadelect status").stdout,
    )
    seconds = longest_gap([began, *(job.at for job in judge.jobs if job.at > began)])
    print(f"{time.strftime('%X')} users waited {seconds:.1f} s")
    return seconds


def test_a_handover_and_back(judge, cluster):
    first, outages = cluster.controllers.leader(), []
    with judge.fault(outages, may_lose=False):
        seconds = seconds_unserved(judge, lambda: first.sh("hadelect handover; hadelect handover"))
    assert cluster.controllers.leader() is first
    assert not outages[0].failed, judge.errors
    assert seconds <= GOAL


@pytest.mark.parametrize("victim", ["-x slurmctld", "-f '[h]adelect.daemon'"], ids=["slurm", "HAD"])
def test_a_crash(judge, cluster, victim):
    leader, outages = cluster.controllers.leader(), []
    with judge.fault(outages, may_lose=True):
        seconds = seconds_unserved(judge, lambda: leader.sh(f"pkill -KILL {victim}"))
    print(outages[0])
    assert seconds <= GOAL


def test_two_power_cuts_in_a_row(judge, cluster):
    """The second cut comes as soon as the first machine has a fresh job again."""
    one, (other,), outages = cluster.controllers.leader(), cluster.controllers.standbys(), []

    def has_fresh_job() -> bool:
        fresh = (job for job in judge.jobs if job.asked_at > time.time() - FRESH_SECONDS)
        return any(script_on(one, job.id).exists() for job in fresh)

    with judge.fault(outages, may_lose=True):
        first = seconds_unserved(judge, one.power_off)
        one.boot()
        wait_until(has_fresh_job, 600, lambda: f"{one} does not catch up")
        second = seconds_unserved(judge, other.power_off)
        other.boot()
    print(outages[0])
    assert max(first, second) <= LONG_LEASE + GOAL


def test_limits_still_arrive_and_no_job_is_stuck(cluster):
    cluster.wait_for_limit(cluster.change_limit())
    cluster.wait_for_working_node()
