"""A cluster of one pbs_server moves to hadelect by the steps that `init` prints. Then come faults.

The first pool shares server_priv in mode `lock`, and its clients have a list of the head nodes, as
with `pbs_server --ha`. The second one replicates server_priv, and has a service address.
"""

import re

import pytest

from tests.real.machines import on_all
from tests.real.torque import INSTALLATION, NOT_INSTALLED
from tests.real.torque_faults import (
    FAULTS,
    LOCK,
    REPLICATED,
    assert_no_loss_is_reported,
    judged_pool,
)

pytestmark = pytest.mark.skipif(not INSTALLATION, reason=NOT_INSTALLED)

TRIALS = {"power_loss": 3, "handover": 3}
NAMED = {fault.name: fault for fault in FAULTS}
# Without a service address, clients wait for a head node that is off.
LOCK_WITHIN = {"handover": 30, "crash_in_a_save": 30, "power_loss": 90}


class Stories:
    """The machines of one class are removed before those of the next one are made."""

    command: str

    @pytest.fixture(scope="class")
    @classmethod
    def judge(cls, root, package, tmp_path_factory):
        with judged_pool(tmp_path_factory.mktemp("torque"), root, package, cls.command) as judge:
            yield judge

    @pytest.fixture
    def cluster(self, judge):
        """A story takes this fixture so that its failure shows the machines' journals."""
        yield judge.cluster
        judge.cancel_old_jobs()

    def test_a_running_job_survives_a_drill(self, judge, cluster):
        with (
            judge.fault([], may_lose=False),
            cluster.assert_running_job_survives(),
            assert_no_loss_is_reported(judge),
        ):
            print(cluster.heads[0].sh("hadelect drill --yes"))


def strike(judge, fault, trials):
    controllers, outages = judge.cluster.controllers, []
    for _ in range(trials):
        with judge.fault(outages, may_lose=fault.may_lose):
            fault.strike(judge, controllers.leader(), *controllers.standbys())
        print(f"{fault.name}: {outages[-1]}")
    return outages


class TestLock(Stories):
    command = LOCK

    @pytest.mark.parametrize("name", LOCK_WITHIN)
    def test_no_job_is_lost(self, judge, cluster, name):
        for outage in strike(judge, NAMED[name], 1):
            assert (outage.unserved <= LOCK_WITHIN[name], outage.lost) == (True, [])

    def test_no_job_stays_running(self, cluster):
        cluster.wait_until_all_jobs_end()


class TestReplicated(Stories):
    command = REPLICATED

    @pytest.mark.parametrize("fault", FAULTS, ids=NAMED)
    def test_users_are_served_again_soon_after_the_fault(self, judge, cluster, fault):
        outages = strike(judge, fault, TRIALS.get(fault.name, 1))
        assert max(outage.unserved for outage in outages) <= fault.within

    def test_the_old_leader_names_a_job_whose_deletion_was_lost(self, judge, cluster):
        leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
        job = int(cluster.submit("true", "-h").partition(".")[0])
        judge.wait_for_jobs(20)
        with judge.fault([], may_lose=True):
            standby.sh("systemctl kill --signal=STOP hadelect-replication")
            assert cluster.order("cancel", job)
            leader.sh("sync")  # pbs_server does not sync its accounting log.
            leader.power_off()
            standby.sh("systemctl kill --signal=CONT hadelect-replication")
            standby.wait_for("pgrep -x pbs_server")
            leader.boot()
        standby.wait_for(f"hadelect lost | grep 'job {job}  state Deleted'", 60)

    def test_no_job_stays_running(self, cluster):
        cluster.wait_until_all_jobs_end()

    def test_a_running_job_survives_deactivate(self, judge, cluster):
        leader = cluster.controllers.leader()
        with cluster.assert_running_job_survives():
            leader.sh(re.findall(" {4}(echo .*)", leader.sh("hadelect deactivate", code=1))[0])
            printed = leader.sh("hadelect deactivate")
            print(printed)
            others = [machine for machine in cluster.machines if machine is not leader]
            on_all(others, "\n".join(re.findall("^ {7}(.*)", printed, re.MULTILINE)))
            judge.wait_until_served()
        leader.sh("systemctl is-active pbs_server")
        assert cluster.controllers.running() == [leader]
        cluster.controllers.assert_no_overlap()
