"""hadelect starts and stops slurmctld through Slurm's own unit, as external.md describes.

The judge watches every story. Such a pool has no HAD_SCHEDULER, so it promises less after a crash.
"""

import contextlib
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.real import manual
from tests.real.faults import wait_for_takeover
from tests.real.judge import Job, Judge, Outage, assert_jobs_survive
from tests.real.machines import Machine, Site, on_all
from tests.real.manual import DEPLOY, wait_for_status_ok
from tests.real.slurm import INIT, NAMES, ONE_CONTROLLER, STATE, SlurmCluster

PAGE = "external.md"
LOST_SECONDS = 11  # The time between two saves of a busy slurmctld, plus the lag on a busy machine.


def documented(command: str) -> str:
    return manual.documented(PAGE, command)


@pytest.fixture(scope="module")
def cluster(
    root: Path, package: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[SlurmCluster]:
    site = Site(tmp_path_factory.mktemp("external"), root, NAMES)
    cluster = SlurmCluster(site)
    with site.running():
        set_up(cluster, package)
        yield cluster


def set_up(cluster: SlurmCluster, package: Path) -> None:
    """Follow the recipe, and assert that the jobs of the site's slurmctld survive it."""
    heads, login = cluster.heads, cluster.login
    cluster.start(ONE_CONTROLLER, controllers=1)
    cluster.fill()
    cluster.submit(5)
    before = cluster.queue()
    manual.install(cluster.machines, package)
    manual.init(heads[0], {"cm2": heads[1], "login": login}, documented(INIT))
    on_all(heads, documented("systemctl disable --now slurmctld"))
    heads[1].sh(documented(f"install -d -o slurm -g slurm -m 700 {STATE}"))
    on_all(cluster.machines, f"sed 's/,cm3(/(/' {DEPLOY}/slurm/slurm.conf > /etc/slurm/slurm.conf")
    login.sh("systemctl restart slurmd")
    for name, text in manual.files(PAGE).items():
        for head in heads:
            head.write(name, text)
    on_all(heads, documented("systemctl daemon-reload"))
    print(on_all(heads, "hadelect check config")[0])
    on_all(heads, documented("systemctl enable --now hadelect-replication"))
    print(heads[0].sh(documented("hadelect state adopt --reason migration")))
    on_all(cluster.machines, f"{documented('systemctl enable --now hadelect-had')}; sync")
    cluster.wait_for_answer()
    wait_for_status_ok(login)
    assert cluster.queue() == before


class JudgeOfCrashes(Judge):
    """A judge that accepts unreported lost jobs, and the reuse of their ids."""

    def _check_jobs(self) -> list[Job]:
        jobs = list(self.jobs)
        known = self.cluster.known_jobs({job.name for job in jobs})
        lost = [job for job in jobs if job.name not in known]
        for job in lost:
            self.cluster.given_ids.remove(job.id)
            self._excused.add(job.name)
        return lost + super()._check_jobs()


@contextlib.contextmanager
def assert_harmless(cluster: SlurmCluster, name: str) -> Iterator[tuple[Judge, Machine, Machine]]:
    """Yield the judge, the leader and the standby. Fail on a lost job or a failed `sbatch`."""
    with assert_jobs_survive(cluster, name) as judge:
        yield judge, cluster.controllers.leader(), *cluster.controllers.standbys()
    assert not judge.errors


@contextlib.contextmanager
def assert_only_last_jobs_are_lost(
    cluster: SlurmCluster, name: str, blow: Callable[[Machine], object]
) -> Iterator[tuple[Judge, Machine, Machine]]:
    """Call `blow` on the leader. Only the jobs of the preceding LOST_SECONDS may be lost."""
    before, judge, outages = cluster.queue(), JudgeOfCrashes(cluster), list[Outage]()
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    with judge.watching():
        judge.wait_for_jobs(40)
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
    cluster.assert_job_can_run(
        [job.name for job in judge.jobs if job.name in after and job.at < began][-1]
    )


def test_a_drill_a_restart_and_a_handover_fail_no_sbatch(cluster: SlurmCluster) -> None:
    with assert_harmless(cluster, "drill, restart and handover") as (judge, leader, standby):
        print(cluster.login.sh("hadelect drill --yes"))
        assert cluster.controllers.leader() is leader
        leader.sh(documented("hadelect restart"))
        judge.wait_for_jobs()
        leader.sh(documented("hadelect handover"))
        wait_for_takeover(judge, standby)
    standby.sh("systemctl is-active slurmctld")


def test_a_reconfigure_is_no_crash(cluster: SlurmCluster) -> None:
    """`scontrol reconfigure` replaces the unit's main process."""
    with assert_harmless(cluster, "reconfigure") as (judge, leader, _):
        run = leader.sh("systemctl show -P InvocationID slurmctld")
        pids = leader.pids_of("slurmctld")
        leader.sh(documented("scontrol reconfigure"))
        judge.wait_for_jobs()
        assert leader.pids_of("slurmctld") != pids
    assert leader.sh("systemctl show -P InvocationID slurmctld") == run


def test_nothing_starts_slurmctld_on_a_standby(cluster: SlurmCluster) -> None:
    with assert_harmless(cluster, "start and reboot on the standby") as (_, leader, standby):
        pids = leader.pids_of("slurmctld")
        log = standby.sh("cat /var/log/slurm/slurmctld.log")
        standby.sh(documented("systemctl start slurmctld"), code=1)
        standby.reboot()
        wait_for_status_ok(standby)
    assert standby.sh("cat /var/log/slurm/slurmctld.log") == log
    assert leader.pids_of("slurmctld") == pids


def test_a_reboot_of_the_leader_loses_no_job(cluster: SlurmCluster) -> None:
    """Without the handover that external.md advises, an `sbatch` may fail."""
    with assert_jobs_survive(cluster, "reboot of the leader") as judge:
        leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
        leader.reboot()
        wait_for_takeover(judge, standby)


def test_a_stopped_unit_is_started_again_except_in_a_pause(cluster: SlurmCluster) -> None:
    stop = documented("systemctl stop slurmctld")
    with assert_jobs_survive(cluster, "stops of the unit") as judge:
        leader = cluster.controllers.leader()
        leader.sh(stop)
        judge.wait_for_jobs()
        leader.sh(f"hadelect pause --reason trial; {stop}")
        leader.wait_for("hadelect status | grep 'SLURMCTLD stopped'")
        leader.sh(documented("hadelect resume"))
    assert cluster.controllers.leader() is leader


def test_a_crashed_slurmctld_restarts_on_the_same_head_node(cluster: SlurmCluster) -> None:
    with assert_only_last_jobs_are_lost(
        cluster, "crash", lambda head: head.sh("pkill -KILL -x slurmctld")
    ) as story:
        judge, leader, _ = story
        judge.wait_until_served()
    assert cluster.controllers.leader() is leader


def test_the_standby_takes_over_when_the_leader_loses_power(cluster: SlurmCluster) -> None:
    with assert_only_last_jobs_are_lost(cluster, "power off", Machine.power_off) as (
        judge,
        leader,
        standby,
    ):
        wait_for_takeover(judge, standby)
        leader.boot()


def test_the_standby_takes_over_when_the_leader_is_cut_off(cluster: SlurmCluster) -> None:
    with assert_only_last_jobs_are_lost(cluster, "cut", Machine.cut) as (judge, leader, standby):
        wait_for_takeover(judge, standby)
        leader.mend()


def test_one_slurmctld_serves_after_all_processes_of_had_are_killed(cluster: SlurmCluster) -> None:
    """The processes are frozen first, so only the unit's drop-in can end the old slurmctld."""

    def blow(leader: Machine) -> None:
        leader.sh("for one in STOP KILL; do systemctl kill --signal=$one hadelect-had; done")
        leader.wait_for("systemctl show -P NRestarts hadelect-had | grep -x 1")

    with assert_only_last_jobs_are_lost(cluster, "hadelect killed", blow) as (judge, _, _):
        judge.wait_for_jobs(20)


def test_a_backup_is_restored_with_firstjobid(cluster: SlurmCluster) -> None:
    """Without HAD_SCHEDULER, the administrator must raise the next job id."""
    leader = cluster.controllers.leader()
    leader.sh("hadelect state backup /root/state.tar")
    cluster.submit(3)
    first = max(cluster.queue().values()) + 1000
    leader.sh("hadelect pause --reason restore")
    assert "skips no job ids" in leader.sh("hadelect state restore /root/state.tar --reason trial")
    on_all(cluster.machines, f"echo FirstJobId={first} >> /etc/slurm/slurm.conf")
    leader.sh("hadelect resume")
    cluster.wait_for_answer()
    cluster.submit(1)
    assert max(cluster.queue().values()) >= first
    wait_for_status_ok(cluster.login)


def test_hadelect_takes_slurmctld_over_from_its_unit_without_harm(cluster: SlurmCluster) -> None:
    start = ("daemon-reload", "try-restart hadelect-replication", "start hadelect-had")
    with assert_harmless(cluster, "changing over") as (judge, leader, standby):
        for head in (standby, leader):
            head.sh(documented("systemctl stop hadelect-had"))
            head.sh(f"rm {' '.join(manual.files(PAGE))}")
            head.sh(documented("hadelect check config"))
            head.sh(documented("\n".join(f"systemctl {words}" for words in start)))
            head.sh(documented("hadelect activate"))
            wait_for_status_ok(head)
            judge.wait_for_jobs()
    assert "hadelect-had.service" in standby.sh("cat /proc/$(pgrep -ox slurmctld)/cgroup")
