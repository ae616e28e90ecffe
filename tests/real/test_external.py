"""Slurm's own unit runs slurmctld, and hadelect tells systemd when: the recipe of external.md.

The judge watches every story. Such a pool has no HAD_SCHEDULER, so it promises less after a crash.
"""

import contextlib
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.real import manual
from tests.real.faults import takes_over
from tests.real.judge import Job, Judge, Outage, judged
from tests.real.machines import Machine, Site, on_all
from tests.real.manual import DEPLOY, all_ok
from tests.real.slurm import INIT, NAMES, ONE_CONTROLLER, STATE, Cluster

PAGE = "external.md"
LOST_SECONDS = 11  # Between two saves of a busy slurmctld, and the lag on a busy machine.


def typed(command: str) -> str:
    return manual.typed(PAGE, command)


@pytest.fixture(scope="module")
def cluster(
    root: Path, package: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    site = Site(tmp_path_factory.mktemp("external"), root, NAMES)
    cluster = Cluster(site)
    with site.running():
        set_up(cluster, package)
        yield cluster


def set_up(cluster: Cluster, package: Path) -> None:
    """The steps of the recipe, in their order. The jobs of the site's slurmctld survive them."""
    heads, login = cluster.heads, cluster.login
    cluster.start(ONE_CONTROLLER, controllers=1)
    cluster.submit(5)
    before = cluster.queue()
    manual.install(cluster.machines, package)
    manual.init(heads[0], {"cm2": heads[1], "login": login}, typed(INIT))
    on_all(heads, typed("systemctl disable --now slurmctld"))
    heads[1].sh(typed(f"install -d -o slurm -g slurm -m 700 {STATE}"))
    on_all(cluster.machines, f"sed 's/,cm3(/(/' {DEPLOY}/slurm/slurm.conf > /etc/slurm/slurm.conf")
    login.sh("systemctl restart slurmd")
    for name, text in manual.files(PAGE).items():
        for head in heads:
            head.write(name, text)
    on_all(heads, typed("systemctl daemon-reload"))
    print(on_all(heads, "hadelect check config")[0])
    on_all(heads, typed("systemctl enable --now hadelect-replication"))
    print(heads[0].sh(typed("hadelect state adopt --reason migration")))
    on_all(cluster.machines, f"{typed('systemctl enable --now hadelect-had')}; sync")
    cluster.answers()
    all_ok(login)
    assert cluster.queue() == before


class JudgeOfCrashes(Judge):
    """A lost job need not be named, and its id may be given again. All other rules hold."""

    def _check_jobs(self) -> list[Job]:
        jobs = list(self.jobs)
        known = self.cluster.known_jobs({job.name for job in jobs})
        lost = [job for job in jobs if job.name not in known]
        for job in lost:
            self.cluster.given_ids.remove(job.id)
            self._excused.add(job.name)
        return lost + super()._check_jobs()


@contextlib.contextmanager
def harmless(cluster: Cluster, name: str) -> Iterator[tuple[Judge, Machine, Machine]]:
    """Give the judge, the leader and the standby. No job may be lost, and no `sbatch` may fail."""
    with judged(cluster, name) as judge:
        yield judge, cluster.controllers.leader(), *cluster.controllers.standbys()
    assert not judge.errors


@contextlib.contextmanager
def unplanned(
    cluster: Cluster, name: str, blow: Callable[[Machine], object]
) -> Iterator[tuple[Judge, Machine, Machine]]:
    """Strike the leader. Only the jobs of the last seconds before that may be lost."""
    before, judge, outages = cluster.queue(), JudgeOfCrashes(cluster), list[Outage]()
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    with judge.watching():
        judge.serves(40)
        with judge.fault(outages, may_lose=True):
            began = time.time()
            blow(leader)
            struck = time.time()
            yield judge, leader, standby
    twice = len(judge.jobs) - len({job.id for job in judge.jobs})
    print(f"{name}: {outages[0]}, {twice} ids given twice")
    for job in outages[0].lost:
        assert began - LOST_SECONDS <= job.at, f"{job} was too old to be lost"
        assert job.asked_at < struck, f"{job} was lost after the fault"
    after = cluster.queue()
    assert before.items() <= after.items()
    cluster.runs([job.name for job in judge.jobs if job.name in after and job.at < began][-1])


def test_a_drill_a_restart_and_a_handover(cluster: Cluster) -> None:
    with harmless(cluster, "drill, restart and handover") as (judge, leader, standby):
        print(cluster.login.sh("hadelect drill --yes"))
        assert cluster.controllers.leader() is leader
        leader.sh(typed("hadelect restart"))
        judge.serves()
        leader.sh(typed("hadelect handover"))
        takes_over(judge, standby)
    standby.sh("systemctl is-active slurmctld")


def test_a_reconfigure_is_no_crash(cluster: Cluster) -> None:
    """The unit gets another main process."""
    with harmless(cluster, "reconfigure") as (judge, leader, _):
        run = leader.sh("systemctl show -P InvocationID slurmctld")
        pids = leader.pids_of("slurmctld")
        leader.sh(typed("scontrol reconfigure"))
        judge.serves()
        assert leader.pids_of("slurmctld") != pids
    assert leader.sh("systemctl show -P InvocationID slurmctld") == run


def test_nothing_starts_slurmctld_on_a_standby(cluster: Cluster) -> None:
    with harmless(cluster, "start and reboot on the standby") as (_, leader, standby):
        pids = leader.pids_of("slurmctld")
        log = standby.sh("cat /var/log/slurm/slurmctld.log")
        standby.sh(typed("systemctl start slurmctld"), code=1)
        standby.reboot()
        all_ok(standby)
    assert standby.sh("cat /var/log/slurm/slurmctld.log") == log
    assert leader.pids_of("slurmctld") == pids


def test_the_leader_reboots(cluster: Cluster) -> None:
    """Without the handover that the page advises, an `sbatch` may fail. No job may be lost."""
    with judged(cluster, "reboot of the leader") as judge:
        leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
        leader.reboot()
        takes_over(judge, standby)


def test_somebody_stops_the_unit_on_the_leader(cluster: Cluster) -> None:
    """It stays stopped only in a pause."""
    stop = typed("systemctl stop slurmctld")
    with judged(cluster, "stops of the unit") as judge:
        leader = cluster.controllers.leader()
        leader.sh(stop)
        judge.serves()
        leader.sh(f"hadelect pause --reason trial; {stop}")
        leader.wait_for("hadelect status | grep 'SLURMCTLD stopped'")
        leader.sh(typed("hadelect resume"))
    assert cluster.controllers.leader() is leader


def test_slurmctld_crashes(cluster: Cluster) -> None:
    with unplanned(cluster, "crash", lambda head: head.sh("pkill -KILL -x slurmctld")) as story:
        judge, leader, _ = story
        judge.is_served_again()
    assert cluster.controllers.leader() is leader


def test_the_leader_loses_power(cluster: Cluster) -> None:
    with unplanned(cluster, "power off", Machine.power_off) as (judge, leader, standby):
        takes_over(judge, standby)
        leader.boot()


def test_the_leader_is_cut_off(cluster: Cluster) -> None:
    with unplanned(cluster, "cut", Machine.cut) as (judge, leader, standby):
        takes_over(judge, standby)
        leader.mend()


def test_all_processes_of_hadelect_are_killed(cluster: Cluster) -> None:
    """They are frozen first. So only the drop-in can end slurmctld before hadelect is restarted."""

    def blow(leader: Machine) -> None:
        leader.sh("for one in STOP KILL; do systemctl kill --signal=$one hadelect-had; done")
        leader.wait_for("systemctl show -P NRestarts hadelect-had | grep -x 1")

    with unplanned(cluster, "hadelect killed", blow) as (judge, _, _):
        judge.serves(20)


def test_a_backup_is_restored_with_firstjobid(cluster: Cluster) -> None:
    """Without HAD_SCHEDULER, the administrator must raise the next job id."""
    leader = cluster.controllers.leader()
    leader.sh("hadelect state backup /root/state.tar")
    cluster.submit(3)
    first = max(cluster.queue().values()) + 1000
    leader.sh("hadelect pause --reason restore")
    assert "skips no job ids" in leader.sh("hadelect state restore /root/state.tar --reason trial")
    on_all(cluster.machines, f"echo FirstJobId={first} >> /etc/slurm/slurm.conf")
    leader.sh("hadelect resume")
    cluster.answers()
    cluster.submit(1)
    assert max(cluster.queue().values()) >= first
    all_ok(cluster.login)


def test_changing_over(cluster: Cluster) -> None:
    """Afterwards hadelect runs slurmctld itself."""
    start = ("daemon-reload", "try-restart hadelect-replication", "start hadelect-had")
    with harmless(cluster, "changing over") as (judge, leader, standby):
        for head in (standby, leader):
            head.sh(typed("systemctl stop hadelect-had"))
            head.sh(f"rm {' '.join(manual.files(PAGE))}; {typed('systemctl mask slurmctld')}")
            head.sh(typed("hadelect check config"))
            head.sh(typed("\n".join(f"systemctl {words}" for words in start)))
            all_ok(head)
            judge.serves()
    assert "hadelect-had.service" in standby.sh("cat /proc/$(pgrep -ox slurmctld)/cgroup")
