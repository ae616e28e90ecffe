"""A Slurm pool of the last release is upgraded, and its daemons are then stopped in every order.

Jobs are submitted all the while. Every job that `sbatch` has acknowledged must be in the queue
afterwards, and `status` must be OK.
"""

import contextlib
import os
import secrets
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

import pytest

from tests.real import manual, packages
from tests.real.judge import Judge, assert_jobs_survive
from tests.real.machines import Machine, Site, on_all
from tests.real.manual import DEPLOY, wait_for_status_ok
from tests.real.slurm import INIT, NAMES, STATE, SlurmCluster

HAD, REPLICATION = "hadelect-had", "hadelect-replication"
UPGRADE = f"systemctl stop {HAD}\nsystemctl try-restart {REPLICATION}\nsystemctl start {HAD}"
ORDERS = [f"{REPLICATION} {HAD}", f"{HAD} {REPLICATION}"]
STOP_HAD, START_HAD = f"systemctl stop {HAD}", f"systemctl start {HAD}"
ROUNDS = 4
# The seconds until a machine's turn. The longest wait is above REPLICATION_FLUSH_TIMEOUT.
STOP_PAUSES, BOOT_PAUSES = (0, 0, 0.3, 3, 10), (0, 5, 70)
SCHEDULER_ENDS = "while pgrep -x slurmctld >/dev/null; do sleep 0.01; done"


@pytest.fixture(scope="module")
def cluster(
    root: Path, stable_root: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[SlurmCluster]:
    """A pool that was set up with the package of the last release."""
    earlier = packages.released(stable_root)
    site = Site(tmp_path_factory.mktemp("orders"), root, NAMES)
    cluster = SlurmCluster(site)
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
        cluster.wait_for_answer()
        wait_for_status_ok(first)
        yield cluster


@contextlib.contextmanager
def assert_no_job_is_lost(cluster: SlurmCluster, name: str) -> Iterator[tuple[Machine, Judge]]:
    """Yield the leader, and the judge that submits jobs meanwhile."""
    with assert_jobs_survive(cluster, name) as judge:
        yield cluster.controllers.leader(), judge
    for head in cluster.heads:
        wait_for_status_ok(head)
        head.sh(f"systemctl is-active {REPLICATION}")


def test_the_upgrade_loses_no_job(cluster: SlurmCluster, package: Path) -> None:
    with assert_no_job_is_lost(cluster, "upgrade") as (leader, judge):
        manual.install(cluster.machines, package)
        for machine in (cluster.login, *cluster.controllers.standbys(), leader):
            assert cluster.controllers.leader() is leader
            machine.sh(manual.documented("upgrade.md", UPGRADE))
            wait_for_status_ok(machine)
            judge.wait_for_jobs()
    assert cluster.controllers.leader() is not leader


@pytest.mark.parametrize("units", ORDERS)
@pytest.mark.parametrize("verb", ["restart", "try-restart"])
def test_a_restart_of_both_units_loses_no_job(cluster: SlurmCluster, verb: str, units: str) -> None:
    with assert_no_job_is_lost(cluster, f"{verb} {units}") as (leader, _):
        leader.sh(f"systemctl {verb} {units}")


@pytest.mark.parametrize("units", ORDERS)
def test_a_restart_on_all_head_nodes_at_once_loses_no_job(
    cluster: SlurmCluster, units: str
) -> None:
    with assert_no_job_is_lost(cluster, f"on all heads: restart {units}"):
        on_all(cluster.heads, f"systemctl restart {units}")


def test_stopping_replication_long_before_had_loses_no_job(cluster: SlurmCluster) -> None:
    with assert_no_job_is_lost(cluster, "replication long before HAD") as (leader, judge):
        leader.sh(f"systemctl stop {REPLICATION}")
        judge.wait_for_jobs(30)
        leader.sh(f"systemctl stop {HAD}; ! pgrep -f 'hadelect[.]replication'")
        judge.wait_for_jobs()
        leader.sh(f"systemctl start {REPLICATION} {HAD}")


@pytest.mark.parametrize("blow", ["stop", "restart", "kill --signal KILL"])
def test_ending_replication_during_a_handover_loses_no_job(
    cluster: SlurmCluster, blow: str
) -> None:
    """After a kill, systemd restarts the replication daemon while HAD's temporary one runs."""
    with assert_no_job_is_lost(cluster, f"{blow} in a handover") as (leader, judge):
        leader.sh(
            f"hadelect handover --reason trial & {SCHEDULER_ENDS}\n"
            f"systemctl {blow} {REPLICATION}; wait $!"
        )
        judge.wait_for_jobs()
        if blow == "stop":
            leader.sh(f"systemctl start {REPLICATION}")


def test_a_restart_of_replication_alone_moves_nothing(cluster: SlurmCluster) -> None:
    with assert_no_job_is_lost(cluster, "replication alone") as (leader, _):
        pid = leader.sh("pgrep -ox slurmctld")
        leader.sh(f"systemctl restart {REPLICATION}")
    assert leader.sh("pgrep -ox slurmctld") == pid


def test_a_reboot_of_a_leader_without_replication_daemon_loses_no_job(
    cluster: SlurmCluster,
) -> None:
    with assert_no_job_is_lost(cluster, "reboot") as (leader, judge):
        leader.sh(f"systemctl stop {REPLICATION}")
        judge.wait_for_jobs()
        leader.reboot()


@pytest.mark.parametrize("order", ["leader first", "leader last", "all at once"])
def test_a_restart_of_the_whole_pool_loses_no_job(cluster: SlurmCluster, order: str) -> None:
    """In the order "leader last", the leader loses its majority before it is stopped."""
    with assert_no_job_is_lost(cluster, f"whole pool, {order}") as (leader, _):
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


def after_pauses(pauses: dict[Machine, float], action: Callable[[Machine], object]) -> None:
    def take_turn(machine: Machine) -> None:
        time.sleep(pauses[machine])
        action(machine)

    print({machine.name: pause for machine, pause in pauses.items()})
    with ThreadPoolExecutor(len(pauses)) as threads:
        list(threads.map(take_turn, pauses))


def test_shutdowns_and_boots_in_random_orders_lose_no_job(cluster: SlurmCluster) -> None:
    """The user works on the witness, so there only HAD is stopped."""
    seed = int(os.environ.get("HADELECT_SEED") or secrets.randbelow(10**6))
    print(f"repeat this with HADELECT_SEED={seed}")
    dice, machines = Random(seed), [*cluster.heads, cluster.login]

    def stop(machine: Machine) -> object:
        return machine.shut_down() if machine in cluster.heads else machine.sh(STOP_HAD)

    def start(machine: Machine) -> object:
        return machine.boot() if machine in cluster.heads else machine.sh(START_HAD)

    for turn in range(ROUNDS):
        with assert_no_job_is_lost(cluster, f"random order {turn} of seed {seed}") as (leader, _):
            standbys = cluster.controllers.standbys()
            stops = {machine: dice.choice(STOP_PAUSES) for machine in machines}
            boots = dict(zip(machines, dice.sample(BOOT_PAUSES, len(machines)), strict=True))
            if turn == 0:  # The worst order: only the head node that boots last has the last jobs.
                stops = dict.fromkeys(machines, max(STOP_PAUSES)) | dict.fromkeys(standbys, 0)
                boots = dict.fromkeys(machines, 0) | {leader: max(BOOT_PAUSES)}
            after_pauses(stops, stop)
            after_pauses(boots, start)
