"""A schedd on a shared spool, in mode lock. No fault may lose a job, or make ids void."""

import pytest

from tests.real import get_htcondor, manual
from tests.real.faults import wait_for_takeover
from tests.real.get_htcondor import SCHEDD, Negotiator, Schedd
from tests.real.judge import Judge
from tests.real.machines import Site

SHARED = "--members cm1,cm2 --address 10.0.0.100/24 --state /shared/spool --state-is shared"


@pytest.fixture(scope="module")
def cluster(root, package, tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("schedd"), root, get_htcondor.NAMES)
    with site.running():
        get_htcondor.start(site.machines)
        manual.install(site.machines, package)
        Negotiator(site).add_central_manager()
        schedd = Schedd(site)
        schedd.set_up(SHARED)
        yield schedd


@pytest.mark.parametrize("fault", ["handover", "crash", "power loss"])
def test_no_job_is_lost_on_a_shared_spool(cluster, fault):
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    cluster.desk, outages = standby, []
    judge = Judge(cluster, runs_jobs=True)
    with judge.watching():
        judge.wait_for_jobs()
        with judge.fault(outages, may_lose=False):
            if fault == "power loss":
                leader.power_off()
                wait_for_takeover(judge, standby)
                leader.boot()
            else:
                leader.sh(f"{SCHEDD} handover" if fault == "handover" else "pkill -9 condor_schedd")
    print(f"{fault}: {outages[0]}")
    assert "no loss" in standby.sh(f"{SCHEDD} lost")
