"""With HAD_SCHEDULER, `status` is OK only while users are served. The judge watches each fault."""

import pytest

from tests.real.slurm_faults import FAULTS, judged_pool

TRIALS = {"power_loss": 5, "handover": 5}


@pytest.fixture(scope="module")
def judge(root, package, tmp_path_factory):
    with judged_pool(tmp_path_factory.mktemp("service"), root, package) as judge:
        yield judge


@pytest.fixture
def cluster(judge):
    """A story that fails shows the journals of these machines."""
    return judge.cluster


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.name)
def test_users_are_served_again(judge, cluster, fault):
    outages = []
    for _ in range(TRIALS.get(fault.name, 1)):
        with judge.fault(outages, may_lose=fault.may_lose):
            fault.strike(judge, cluster.controllers.leader(), *cluster.controllers.standbys())
        print(f"{fault.name}: {outages[-1]}")
    assert max(outage.unserved for outage in outages) <= fault.within


def test_no_job_stays_running_and_no_node_drained(judge, cluster):
    judge.node_works()
