"""A Slurm pool with HAD_SCHEDULER is upgraded, and has power cuts while its releases differ.

Members of both releases must agree on the scheduler's service and on the job ids. The judge submits
jobs all the while.
"""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.releases import ON_REAL_MACHINES
from tests.real import manual, packages
from tests.real.faults import wait_for_takeover
from tests.real.judge import assert_jobs_survive
from tests.real.machines import Machine, Site, on_all
from tests.real.manual import DEPLOY, wait_for_status_ok
from tests.real.slurm import INIT, NAMES, SlurmCluster

MAY_LOSE_SECONDS = 30


@pytest.fixture(scope="module", params=ON_REAL_MACHINES)
def release(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture(scope="module")
def earlier(stable_root: Path, release: str) -> Path:
    return packages.released(stable_root, release)


@pytest.fixture(scope="module")
def cluster(
    root: Path, earlier: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[SlurmCluster]:
    site = Site(tmp_path_factory.mktemp("upgrade"), root, NAMES)
    cluster = SlurmCluster(site)
    (first, second), login = cluster.heads, cluster.login
    with site.running():
        cluster.start()
        manual.install(site.machines, earlier)
        on_all(cluster.heads, "systemctl stop slurmctld")
        on_all(site.machines, f"sed 's/,cm3(/(/' {DEPLOY}/slurm/slurm.conf > /etc/slurm/slurm.conf")
        manual.init(first, {"cm2": second, "login": login}, INIT)
        first.sh("grep '^HAD_SCHEDULER *= slurm' /etc/hadelect/hadelect.conf")
        manual.activate(site.machines, "--here")
        login.sh("systemctl restart slurmd")
        cluster.wait_for_answer()
        wait_for_status_ok(first)
        yield cluster


def restart(machine: Machine, cluster: SlurmCluster) -> None:
    machine.sh(f"sync\n{manual.restart()}")
    for member in cluster.machines:
        wait_for_status_ok(member)


def test_an_upgrade_of_the_standby_leaves_the_scheduler_running(
    cluster: SlurmCluster, package: Path
) -> None:
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    pid = leader.sh("pgrep -ox slurmctld")
    with assert_jobs_survive(cluster, "upgrade of the standby"):
        manual.install([standby], package)
        restart(standby, cluster)
    assert leader.sh("pgrep -ox slurmctld") == pid


@pytest.mark.parametrize("lost", ["the earlier release", "this release"])
def test_the_other_release_takes_over_after_a_power_cut(
    cluster: SlurmCluster, release: str, lost: str
) -> None:
    """The judge checks that no id is given twice, and that the lost jobs are named."""
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    assert (release[:7] in leader.sh("hadelect --version")) == (lost != "this release")
    with assert_jobs_survive(
        cluster, f"{lost} loses power", may_lose_seconds=MAY_LOSE_SECONDS
    ) as judge:
        leader.power_off()
        wait_for_takeover(judge, standby)
        leader.boot()


def test_an_upgrade_of_the_witness_and_the_leader_loses_no_job(
    cluster: SlurmCluster, release: str, package: Path
) -> None:
    others = (cluster.login, cluster.controllers.leader())
    with assert_jobs_survive(cluster, "upgrade of the witness and the leader"):
        manual.install(others, package)
        for machine in others:
            restart(machine, cluster)
    assert release[:7] not in cluster.login.sh("hadelect status --format json")


def test_a_downgrade_of_all_members_loses_no_job(cluster: SlurmCluster, earlier: Path) -> None:
    controllers = cluster.controllers
    shutil.copy(earlier, cluster.login.site.shared / "earlier.deb")
    with assert_jobs_survive(cluster, "the way back"):
        on_all(cluster.machines, "apt-get install -y --allow-downgrades /shared/earlier.deb")
        for machine in (*controllers.standbys(), cluster.login, controllers.leader()):
            restart(machine, cluster)
