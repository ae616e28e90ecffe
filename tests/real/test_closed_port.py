"""The standby's firewall has hadelect's ports, but has lost the rule for the scheduler's port."""

import json
import time

import pytest

from tests.real import firewall, get_htcondor, manual
from tests.real.get_htcondor import Negotiator, Schedd
from tests.real.machines import Site
from tests.real.slurm import NAMES, SlurmCluster

PORTS = {"slurmctld": 6817, "condor_schedd": 9615}
NOTICE_SECONDS = 60  # Within this time, a member reports that the scheduler does not answer.


@pytest.fixture(scope="module", params=["slurm", "schedd"])
def cluster(request, root, package, tmp_path_factory):
    site = Site(tmp_path_factory.mktemp(request.param), root, NAMES)
    with site.running():
        if request.param == "slurm":
            cluster = SlurmCluster(site)
            firewall.allow(cluster.heads, firewall.documented_ports("slurm.md", "which is 6817"))
            firewall.allow_hadelect(cluster.heads, [])
            cluster.install(package)
            cluster.set_up()
        else:
            get_htcondor.start(site.machines)
            manual.install(site.machines, package)
            Negotiator(site).add_central_manager()
            cluster = Schedd(site)
            cluster.set_up("--members cm1,cm2 --witness login --address 10.0.0.100/24")
        yield cluster


@pytest.fixture
def heads(cluster):
    """The leader and the standby of a healthy pool."""
    cluster.login.wait_for(f"{cluster.hadelect} status", 180)
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    yield leader, standby
    reopen(standby)


def close(cluster, machine, how="drop", chain="input"):
    port = PORTS[cluster.controllers.program]
    machine.sh(f"""
        nft 'add table inet f; add chain inet f c {{ type filter hook {chain} priority 0; }}'
        nft 'add rule inet f c iifname lo accept; add rule inet f c tcp dport {port} {how}'""")


def reopen(machine):
    machine.sh("nft destroy table inet f")


def drill(cluster, code):
    ran = cluster.login.try_sh(f"{cluster.hadelect} drill --yes --format json 2>/dev/null")
    print(ran.stdout)
    assert ran.returncode == code
    return json.loads(ran.stdout)


def test_a_drill_warns_if_only_the_head_nodes_are_let_in(cluster, heads):
    drill(cluster, 0)
    close(cluster, heads[1], "ip saddr login reject with icmpx admin-prohibited")
    (warning,) = drill(cluster, 1)["warnings"]
    assert "does not answer login" in warning


def test_a_drill_finds_the_closed_port(cluster, heads):
    leader, standby = heads
    close(cluster, standby)
    trial, _ = drill(cluster, 2)["members"]
    assert trial["verdict"] == "failed"
    assert f"the firewall of {standby}" in trial["because"]
    assert cluster.controllers.leader() is leader


def test_the_outage_after_a_failover_is_named(cluster, heads):
    (leader, standby), status = heads, f"{cluster.hadelect} status"
    close(cluster, standby)
    leader.power_off()
    assert cluster.controllers.leader() is standby
    process = f"pgrep -ox {cluster.controllers.program}"
    pid = standby.sh(process)
    for machine in (standby, cluster.login):
        machine.wait_for(f"{status} | grep 'firewall of {standby}.*users_not_served'", 90)
    time.sleep(30)  # The diagnosis must stay after a query has ended with its own error.
    print(told := standby.sh(status, code=1))
    assert "[users_not_served]" in told
    reopen(standby)
    standby.wait_for(f"! {status} | grep firewall", 90)
    assert standby.sh(process) == pid
    leader.boot()


def test_a_witness_whose_queries_failed_before_is_not_asked(cluster, heads):
    leader, standby = heads
    close(cluster, cluster.login, chain="output")
    time.sleep(NOTICE_SECONDS)
    drill(cluster, 0)
    close(cluster, standby)
    assert "login" not in drill(cluster, 2)["members"][0]["because"]
    assert cluster.controllers.leader() is leader
    reopen(standby)
    standby.wait_for(f"{cluster.hadelect} status")
    leader.power_off()
    assert cluster.controllers.leader() is standby
    time.sleep(NOTICE_SECONDS)
    assert "firewall" not in standby.sh(f"{cluster.hadelect} status", code=1)
