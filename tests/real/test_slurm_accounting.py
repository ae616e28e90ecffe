"""slurmdbd's connections to a dead slurmctld do not hold up the next one."""

import re
import time

import pytest

from hadelect.config.schema import LONG_LEASE
from tests.real import firewall, slurm_site
from tests.real.manual import wait_for_status_ok
from tests.real.slurm_site import as_user

GOAL = 10  # Seconds after the lease, or after a crash.
SERVICE_ADDRESS = "10.0.0.100"
REGISTERED = "sacctmgr -nP show cluster format=ControlHost"
# Each registration of a slurmctld then takes three seconds.
SLOW_REGISTRATION = """
create trigger slow before update on cluster_table for each row
set @x = sleep(if(new.control_host = '', 0, 3))"""


@pytest.fixture(scope="module")
def cluster(root, package, tmp_path_factory):
    with slurm_site.running(tmp_path_factory.mktemp("accounting"), root, package) as cluster:
        yield cluster


def leader_with_open_connection(cluster):
    """After any change, slurmdbd leaves its connection to slurmctld open."""
    wait_for_status_ok(cluster.login, 180)
    cluster.wait_for_limit(cluster.change_limit())
    cluster.db.sh("ss -Htn dport 6817 | grep ESTAB")
    return cluster.controllers.leader()


def seconds_until_served(cluster, began: float) -> float:
    submit = as_user("alice", "timeout 2 " + cluster.plain("served", "true", "--hold"))
    cluster.login.wait_for(submit, 120)
    print(f"users were served after {(seconds := time.monotonic() - began):.1f} s")
    return seconds


def sql(cluster, statement: str) -> None:
    cluster.db.sh(f'mariadb slurm_acct_db -e "{statement}"')


@pytest.mark.parametrize("delay", [0, 6])
def test_a_limit_is_changed_during_a_failover(cluster, delay):
    leader, slurmdbd = leader_with_open_connection(cluster), cluster.db.pids_of("slurmdbd")
    began = time.monotonic()
    leader.power_off()
    time.sleep(delay)  # TCP's next attempt then comes at another time after the takeover.
    limit = cluster.change_limit()
    seconds = seconds_until_served(cluster, began)
    leader.boot()
    assert seconds <= LONG_LEASE + GOAL
    cluster.wait_for_limit(limit)
    assert cluster.db.pids_of("slurmdbd") == slurmdbd


def test_a_limit_is_changed_while_a_slow_database_registers_a_restarted_slurmctld(cluster):
    """Slurmdbd still stores the old slurmctld's records, so it sends the change to the old one."""
    leader = leader_with_open_connection(cluster)
    sql(cluster, SLOW_REGISTRATION)
    # slurmdbd does not learn that its old connection has ended.
    (port,) = re.findall(r":(\d+) +\S+:6819", leader.sh("ss -Htnp dport 6819 | grep slurmctld"))
    cluster.db.sh(f"nft insert rule inet firewall input tcp sport {port} drop")
    began = time.monotonic()
    leader.sh("pkill -KILL -x slurmctld")
    cluster.db.wait_for("mariadb -Ne 'show processlist' | grep 'User sleep'", 30)
    limit = cluster.change_limit()
    seconds = seconds_until_served(cluster, began)
    sql(cluster, "drop trigger slow")
    cluster.db.sh("systemctl reload nftables")
    assert seconds <= GOAL
    cluster.wait_for_limit(limit)


def test_a_slurmdbd_that_is_down_delays_no_start_and_finds_the_service_address_later(cluster):
    leader = leader_with_open_connection(cluster)
    cluster.db.sh("systemctl stop slurmdbd")
    began = time.monotonic()
    leader.sh("pkill -KILL -x slurmctld")
    seconds = seconds_until_served(cluster, began)
    cluster.db.sh("systemctl start slurmdbd")
    assert seconds <= GOAL
    cluster.db.wait_for(f"{REGISTERED} | grep -Fx {SERVICE_ADDRESS}")


def test_status_warns_of_a_connection_that_was_made_without_the_routing_rule(cluster):
    """The rule is deleted again and again, because HAD repairs it."""
    leader = leader_with_open_connection(cluster)
    cluster.db.sh("systemctl restart slurmdbd")
    delete = "ip rule delete ipproto tcp dport 6819"
    leader.wait_for(f"{delete} || true; {REGISTERED} | grep -Fx {leader.address}")
    leader.wait_for("hadelect status | grep '^warning.*`hadelect restart`.*accounting_may_block'")
    leader.sh("hadelect restart")
    cluster.db.wait_for(f"{REGISTERED} | grep -Fx {SERVICE_ADDRESS}")
    leader.wait_for("! hadelect status | grep accounting_may_block")


@pytest.mark.parametrize("whom", ["main", "all"])
def test_a_head_node_whose_had_was_killed_still_reaches_slurmdbd(cluster, whom):
    leader = leader_with_open_connection(cluster)
    leader.sh(f"systemctl kill --signal=KILL --kill-whom={whom} hadelect-had")
    leader.wait_for(f"! ip address | grep -F {SERVICE_ADDRESS}/")
    leader.wait_for(as_user("slurm", "sacctmgr show cluster"), 30)


def test_the_advice_helps_if_slurmdbd_does_not_admit_the_service_address(cluster):
    leader_with_open_connection(cluster)
    closed = f"sed -i '1i ip saddr {SERVICE_ADDRESS} tcp dport 6819 ct state new drop' "
    cluster.db.sh(f"{closed}{firewall.OPEN}; systemctl reload nftables; systemctl restart slurmdbd")
    cluster.login.wait_for("hadelect status | grep '^warning.*let the firewall of'")
    cluster.login.wait_for("hadelect handover")
    leader, (standby,) = leader_with_open_connection(cluster), cluster.controllers.standbys()
    assert cluster.db.sh(REGISTERED).strip() == leader.address
    leader.power_off()
    cluster.change_limit()
    cluster.login.wait_for("hadelect status | grep -F 'slurmdbd does not register'", 150)
    status = cluster.login.sh("hadelect status", code=1)
    assert "hadelect restart" not in status
    assert "do not restart slurmctld" in standby.sh("hadelect restart", code=1)
    (advice,) = set(re.findall(r"`(systemctl kill [^`]*)` on db", status))
    cluster.db.sh(advice)
    assert seconds_until_served(cluster, time.monotonic()) <= 30
    leader.boot()
    leader_with_open_connection(cluster)
