"""With HAD_SCHEDULER, `status` is OK only while users are served. The judge watches each fault."""

import pytest

from tests.real.faults import is_degraded
from tests.real.slurm_faults import FAULTS, judged_pool
from tests.real.slurm_site import as_user

TRIALS = {"power_loss": 5, "handover": 5}
GET = "import sys, urllib.request; print(urllib.request.urlopen(sys.argv[1]).read().decode())"
FETCH = f"python3 -c '{GET}' http://127.0.0.1:9460"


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


def test_page_metrics_and_check_pool_agree_with_status(judge, cluster):
    (standby,), login = cluster.controllers.standbys(), cluster.login
    with judge.fault([], may_lose=False):
        standby.sh("systemctl stop munge")
        is_degraded(judge, "munge does not work")
        assert "munge does not work" in login.sh("hadelect check pool", code=1)
        assert "munge does not work" in login.sh(f"{FETCH}/status.json")
        login.wait_for(f"{FETCH}/metrics | grep '^hadelect_pool_status.* 1'", 10)
        standby.sh("systemctl start munge")
    login.wait_for(f"{FETCH}/metrics | grep '^hadelect_pool_status.* 0'", 10)


@pytest.mark.parametrize("blow", ["power_loss", "handover"])
def test_a_job_in_a_long_prolog_survives(judge, cluster, blow):
    """The job has been starting for longer than BatchStartTimeout when the fault comes."""
    (fault,), name = [one for one in FAULTS if one.name == blow], f"slow-{blow}"
    submit = cluster.plain(name, f"touch /shared/{name}", "--comment=100 --no-requeue")
    job = cluster.login.sh(as_user("bob", submit)).strip()
    cluster.login.wait_for(f"squeue -h -j {job} -o %M | grep -v '^0:[01]'")
    with judge.fault([], may_lose=fault.may_lose):
        fault.strike(judge, cluster.controllers.leader(), *cluster.controllers.standbys())
    cluster.login.wait_for(f"squeue -h -t all -j {job} -o %T | grep -x COMPLETED")
    cluster.login.sh(f"test -e /shared/{name}")


def test_no_job_stays_running_and_no_node_drained(judge, cluster):
    cluster.node_works()
