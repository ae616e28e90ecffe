"""A Slurm pool of release 0.3.0 is upgraded, and its daemons are then stopped in every order.

Jobs are submitted all the while. Every job that `sbatch` has acknowledged must be in the queue
afterwards, and `status` must be OK.
"""

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.releases import WITHOUT_STAND_IN
from tests.real import manual, packages
from tests.real.judge import Judge, judged
from tests.real.machines import Machine, Site, on_all
from tests.real.manual import DEPLOY, all_ok
from tests.real.slurm import INIT, NAMES, STATE, Cluster

HAD, REPLICATION = "hadelect-had", "hadelect-replication"
UPGRADE = f"systemctl stop {HAD}\nsystemctl try-restart {REPLICATION}\nsystemctl start {HAD}"
ORDERS = [f"{REPLICATION} {HAD}", f"{HAD} {REPLICATION}"]
SCHEDULER_ENDS = "while pgrep -x slurmctld >/dev/null; do sleep 0.01; done"


@pytest.fixture(scope="module")
def cluster(root: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A pool that was set up with the package of the earlier release."""
    earlier = packages.released(root, WITHOUT_STAND_IN)
    site = Site(tmp_path_factory.mktemp("orders"), root, NAMES)
    cluster = Cluster(site)
    (first, second), login = cluster.heads, cluster.login
    with site.running():
        cluster.start()
        manual.install(site.machines, earlier)
        on_all(cluster.heads, "systemctl disable --now slurmctld; systemctl mask slurmctld")
        on_all(cluster.heads, f"install -d -o slurm -g slurm -m 700 {STATE}")
        on_all(site.machines, f"sed 's/,cm3(/(/' {DEPLOY}/slurm/slurm.conf > /etc/slurm/slurm.conf")
        manual.init(first, {"cm2": second, "login": login}, INIT)
        on_all(cluster.heads, f"systemctl enable --now {REPLICATION} {HAD}")
        login.sh(f"systemctl enable --now {HAD}; systemctl restart slurmd")
        cluster.answers()
        all_ok(first)
        yield cluster


@contextlib.contextmanager
def no_job_is_lost(cluster: Cluster, name: str) -> Iterator[tuple[Machine, Judge]]:
    """Gives the leader, and the judge that submits jobs meanwhile."""
    with judged(cluster, name) as judge:
        yield cluster.controllers.leader(), judge
    for head in cluster.heads:
        all_ok(head)
        head.sh(f"systemctl is-active {REPLICATION}")


def test_the_upgrade(cluster: Cluster, package: Path) -> None:
    with no_job_is_lost(cluster, "upgrade") as (leader, judge):
        manual.install(cluster.machines, package)
        for machine in (cluster.login, *cluster.controllers.standbys(), leader):
            assert cluster.controllers.leader() is leader
            machine.sh(manual.typed("upgrade.md", UPGRADE))
            all_ok(machine)
            judge.serves()
    assert cluster.controllers.leader() is not leader


@pytest.mark.parametrize("units", ORDERS)
@pytest.mark.parametrize("verb", ["restart", "try-restart"])
def test_both_units_are_restarted(cluster: Cluster, verb: str, units: str) -> None:
    with no_job_is_lost(cluster, f"{verb} {units}") as (leader, _):
        leader.sh(f"systemctl {verb} {units}")


@pytest.mark.parametrize("units", ORDERS)
def test_both_units_are_restarted_on_all_heads_at_once(cluster: Cluster, units: str) -> None:
    with no_job_is_lost(cluster, f"on all heads: restart {units}"):
        on_all(cluster.heads, f"systemctl restart {units}")


def test_replication_is_stopped_long_before_had(cluster: Cluster) -> None:
    with no_job_is_lost(cluster, "replication long before HAD") as (leader, judge):
        leader.sh(f"systemctl stop {REPLICATION}")
        judge.serves(30)
        leader.sh(f"systemctl stop {HAD}; ! pgrep -f 'hadelect[.]replication'")
        judge.serves()
        leader.sh(f"systemctl start {REPLICATION} {HAD}")


@pytest.mark.parametrize("blow", ["stop", "restart", "kill --signal KILL"])
def test_replication_ends_during_a_handover(cluster: Cluster, blow: str) -> None:
    """After a kill, systemd starts the real daemon again while the stand-in runs."""
    with no_job_is_lost(cluster, f"{blow} in a handover") as (leader, judge):
        leader.sh(
            f"hadelect handover --reason trial & {SCHEDULER_ENDS}\n"
            f"systemctl {blow} {REPLICATION}; wait $!"
        )
        judge.serves()
        if blow == "stop":
            leader.sh(f"systemctl start {REPLICATION}")


def test_a_restart_of_replication_alone_moves_nothing(cluster: Cluster) -> None:
    with no_job_is_lost(cluster, "replication alone") as (leader, _):
        pid = leader.sh("pgrep -ox slurmctld")
        leader.sh(f"systemctl restart {REPLICATION}")
    assert leader.sh("pgrep -ox slurmctld") == pid


def test_the_leader_is_rebooted_without_its_replication_daemon(cluster: Cluster) -> None:
    with no_job_is_lost(cluster, "reboot") as (leader, judge):
        leader.sh(f"systemctl stop {REPLICATION}")
        judge.serves()
        leader.reboot()


@pytest.mark.parametrize("order", ["leader first", "leader last", "all at once"])
def test_the_whole_pool_is_stopped_and_started_again(cluster: Cluster, order: str) -> None:
    """In the order "leader last", the leader's lease ends before the administrator gets there."""
    with no_job_is_lost(cluster, f"whole pool, {order}") as (leader, _):
        others = [*cluster.controllers.standbys(), cluster.login]
        both = f"systemctl stop {REPLICATION} {HAD}"
        if order == "all at once":
            on_all([leader, *others], both)
        elif order == "leader first":
            for machine in (leader, *others):
                machine.sh(both)
        else:
            for machine in others:
                machine.sh(both)
            leader.sh(f"{SCHEDULER_ENDS}; {both}")
        cluster.login.sh(f"systemctl start {HAD}")
        on_all(cluster.heads, f"systemctl start {REPLICATION} {HAD}")
