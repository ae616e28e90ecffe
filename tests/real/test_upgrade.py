"""A Slurm pool with HAD_SCHEDULER is upgraded, and has power cuts while its releases differ.

The last release runs on Debian's own Python, and each member gets Python 3.15 just before its
upgrade. Members of both releases must agree on the scheduler's service and on the job ids.
The judge submits jobs all the while.
"""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.releases import LAST_RELEASE
from tests.real import manual, packages
from tests.real.faults import wait_for_takeover
from tests.real.judge import assert_jobs_survive
from tests.real.machines import Machine, Site, on_all
from tests.real.manual import wait_for_status_ok
from tests.real.slurm import INIT, NAMES, ONE_CONTROLLER, SlurmCluster, edit_slurm_conf

MAY_LOSE_SECONDS = 30
EARLIER = LAST_RELEASE[:7]  # As in its version.
RUNS_ON = "readlink /proc/$(systemctl show -P MainPID hadelect-had)/exe"


@pytest.fixture(scope="module")
def earlier(stable_root: Path) -> Path:
    return packages.released(stable_root)


@pytest.fixture(scope="module")
def cluster(
    root: Path, earlier: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[SlurmCluster]:
    site = Site(tmp_path_factory.mktemp("upgrade"), root, NAMES)
    cluster = SlurmCluster(site)
    (first, second), login = cluster.heads, cluster.login
    with site.running():
        on_all(site.machines, f"rm {manual.PYTHON}")
        cluster.start(ONE_CONTROLLER, 1)
        cluster.fill()
        manual.install(site.machines, earlier)
        printed = manual.init(first, {"cm2": second, "login": login}, INIT)
        edit_slurm_conf(site.machines, printed[first])
        first.sh("grep '^HAD_SCHEDULER *= slurm' /etc/hadelect/hadelect.conf")
        manual.activate(site.machines)
        login.sh("systemctl restart slurmd")
        cluster.wait_for_answer()
        wait_for_status_ok(first)
        yield cluster


def restart(machine: Machine, cluster: SlurmCluster) -> None:
    machine.sh(f"sync\n{manual.restart()}")
    for member in cluster.machines:
        wait_for_status_ok(member)


def upgrade(machine: Machine, cluster: SlurmCluster, package: Path) -> None:
    assert machine.sh(RUNS_ON) == machine.sh("realpath /usr/bin/python3")
    machine.sh(manual.link_python())
    manual.install([machine], package)
    restart(machine, cluster)
    assert machine.sh(RUNS_ON) == machine.sh(f"realpath {manual.PYTHON}")


def cut_the_leaders_power(cluster: SlurmCluster, name: str) -> None:
    """The judge checks that no id is given twice, and that the lost jobs are named."""
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    with assert_jobs_survive(cluster, name, may_lose_seconds=MAY_LOSE_SECONDS) as judge:
        leader.power_off()
        wait_for_takeover(judge, standby)
        leader.boot()


def test_an_upgrade_of_the_standby_leaves_the_scheduler_running(
    cluster: SlurmCluster, package: Path
) -> None:
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    pid = leader.sh("pgrep -ox slurmctld")
    with assert_jobs_survive(cluster, "upgrade of the standby"):
        upgrade(standby, cluster, package)
    assert leader.sh("pgrep -ox slurmctld") == pid


@pytest.mark.parametrize("lost", ["the earlier release", "this release"])
def test_the_other_release_takes_over_after_a_power_cut(cluster: SlurmCluster, lost: str) -> None:
    version = cluster.controllers.leader().sh("hadelect --version")
    assert (EARLIER in version) == (lost != "this release")
    cut_the_leaders_power(cluster, f"{lost} loses power")


def test_an_upgrade_of_the_witness_and_the_leader_loses_no_job(
    cluster: SlurmCluster, package: Path
) -> None:
    with assert_jobs_survive(cluster, "upgrade of the witness and the leader"):
        for machine in (cluster.login, cluster.controllers.leader()):
            upgrade(machine, cluster, package)
    assert EARLIER not in cluster.login.sh("hadelect status --format json")


def test_the_upgraded_pool_survives_a_power_cut(cluster: SlurmCluster) -> None:
    cut_the_leaders_power(cluster, "the upgraded leader loses power")
    cluster.assert_filled_jobs_wait()


def test_a_downgrade_of_all_members_loses_no_job(cluster: SlurmCluster, earlier: Path) -> None:
    controllers = cluster.controllers
    shutil.copy(earlier, cluster.login.site.shared / "earlier.deb")
    with assert_jobs_survive(cluster, "the way back"):
        on_all(cluster.machines, "apt-get install -y --allow-downgrades /shared/earlier.deb")
        for machine in (*controllers.standbys(), cluster.login, controllers.leader()):
            restart(machine, cluster)
