"""Accidents with Slurm's state. Each story types what `status` advises, and counts the jobs."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real import manual
from tests.real.judge import Judge, judged
from tests.real.machines import Machine, Site, on_all
from tests.real.manual import DEPLOY, all_ok
from tests.real.slurm import NAMES, POOL_CONF, STATE, Cluster

INIT = "hadelect init --scheduler slurm --members cm1,cm2 --witness login --address 10.0.0.100/24"
DELETE = f"rm -rf {STATE}/*"
EMPTY = f"truncate -s 0 {STATE}/hash.*/job.*/script"
# Without the advised --pool, so that the other head node keeps its copy.
FORGET = "hadelect status | grep -o 'hadelect state forget [^` ]*' | sh || true"


@pytest.fixture(scope="module")
def cluster(
    root: Path, package: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    site = Site(tmp_path_factory.mktemp("restore"), root, NAMES)
    cluster = Cluster(site)
    heads, login = cluster.heads, cluster.login
    with site.running():
        manual.install(site.machines, package)
        for machine in site.machines:
            machine.write("/etc/slurm/pool.conf", POOL_CONF)
            machine.write("/etc/slurm/cgroup.conf", "CgroupPlugin=disabled\n")
            machine.sh(f"sed 's/,cm3(/(/' {DEPLOY}/slurm/slurm.conf > /etc/slurm/slurm.conf")
        on_all(site.machines, "systemctl enable --now munge; systemctl mask slurmctld")
        on_all(heads, f"install -d -o slurm -g slurm -m 700 {STATE}")
        manual.init(heads[0], {"cm2": heads[1], "login": login}, INIT)
        on_all(heads, "systemctl enable --now hadelect-replication hadelect-had")
        login.sh("systemctl enable --now hadelect-had")
        login.sh("chmod 755 /shared; systemctl enable --now slurmd")
        cluster.answers()
        cluster.submit(30)
        yield cluster


@pytest.fixture
def judge(cluster: Cluster) -> Iterator[Judge]:
    """After the story all jobs from before the accident wait again, and one runs.

    The judge submits only when the story says so, because a new job changes the damaged state.
    """
    all_ok(cluster.login)
    cluster.login.sh("hadelect restart")  # slurmctld saves all jobs when it ends.
    cluster.answers()
    before = cluster.queue()
    last = f"{STATE}/hash.*/job.{max(before.values())}/script"
    for head in cluster.heads:
        head.wait_for(f"test -s {last}")
    judge = Judge(cluster)
    with judge.watching(submits=False):
        yield judge
        cluster.answers()
        judge.recovers(may_lose=True)
    assert judge.submit(), judge.errors
    judge.verdict()
    after = cluster.queue()
    print(f"pending jobs: {len(before)} before the accident, {len(after)} after the repair")
    assert before.items() <= after.items()
    cluster.runs(next(iter(before)))


def advice(machine: Machine, about: str) -> str:
    """The first restore that `status` names there in a line with these words."""
    lines = f"hadelect status | grep '{about}.*state restore'"
    machine.wait_for(lines)
    command: str = re.findall("`(hadelect state restore [^`]*)`", machine.sh(lines))[0]
    print(f"{machine}: status advises {command}")
    return command


@pytest.mark.usefixtures("judge")
@pytest.mark.parametrize("accident", [DELETE, f"rm -rf {STATE}"], ids=["content", "directory"])
def test_a_deleted_state_comes_back_from_the_witness(cluster: Cluster, accident: str) -> None:
    cluster.controllers.leader().sh(accident)
    print(cluster.login.sh(f"{advice(cluster.login, '')} --yes"))


@pytest.mark.usefixtures("judge")
@pytest.mark.parametrize("command", ["hadelect restart", "systemctl restart hadelect-had"])
def test_what_slurmctld_saves_at_its_end_is_not_the_state(cluster: Cluster, command: str) -> None:
    """Nobody restores: the next slurmctld starts on the last version."""
    leader = cluster.controllers.leader()
    leader.sh(DELETE)
    advice(leader, "the state is missing")
    leader.sh(command)


@pytest.mark.usefixtures("judge")
def test_emptied_scripts_come_back_while_the_witness_is_down(cluster: Cluster) -> None:
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    cluster.login.sh("systemctl stop hadelect-had")
    leader.sh(EMPTY)
    print(standby.sh(f"{advice(standby, 'saved copy')} --yes"))
    cluster.login.sh("systemctl start hadelect-had")


def test_the_leader_fetches_a_copy_that_only_the_standby_has(
    cluster: Cluster, judge: Judge
) -> None:
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    leader.sh(DELETE)
    judge.submit()  # slurmctld saves its jobs into the damaged directory.
    restore = advice(cluster.login, f"{standby}.*saved copy")
    leader.sh(FORGET)
    assert "fetched-" in cluster.login.sh(f"{restore} --yes --from {standby}")


def test_a_script_that_pauses_and_shuts_down_by_itself(cluster: Cluster, judge: Judge) -> None:
    """`scontrol shutdown` returns before slurmctld has ended."""
    leader = cluster.controllers.leader()
    leader.sh(DELETE)
    judge.submit()  # slurmctld saves its jobs into the damaged directory.
    restore = advice(leader, "saved copy")
    leader.sh(f"hadelect pause --reason x; scontrol shutdown slurmctld; {restore}; hadelect resume")


def test_a_restore_that_is_interrupted_starts_no_slurmctld(cluster: Cluster, judge: Judge) -> None:
    """The replication daemon is stopped while slurmctld ends, and then HAD is restarted."""
    leader, login = cluster.controllers.leader(), cluster.login
    leader.sh(DELETE)
    judge.submit()  # slurmctld saves its jobs into the damaged directory.
    restore = advice(login, "saved copy")
    hook = "HAD_PRE_STOP = /usr/bin/systemctl stop hadelect-replication\n"
    leader.write("/etc/hadelect/config.d/interrupt.conf", hook)
    leader.sh("hadelect reload")
    print(login.sh(f"{restore} --yes", code=1))
    leader.sh("rm /etc/hadelect/config.d/interrupt.conf; systemctl start hadelect-replication")
    leader.sh("systemctl restart hadelect-had")
    login.wait_for("hadelect status | grep 'SLURMCTLD stopped'")
    login.tried("hadelect resume")
    print(login.sh("hadelect status", code=1))
    assert not cluster.controllers.running()
    print(login.sh(advice(login, "not finished")))


def test_moving_the_state_to_another_directory(cluster: Cluster) -> None:
    all_ok(cluster.login)
    leader, heads, before = cluster.controllers.leader(), cluster.heads, cluster.queue()
    for head in (*cluster.controllers.standbys(), leader):
        head.sh("systemctl stop hadelect-had")
    on_all(heads, moving("systemctl stop hadelect-replication"))
    on_all(heads, f"mv {STATE} {STATE}-moved")
    files = "/etc/slurm/slurm.conf /etc/hadelect/hadelect.conf"
    on_all(cluster.machines, f"sed -i 's,{STATE}$,&-moved,' {files}")
    on_all(
        heads,
        moving("cd /var/lib/hadelect; mv replication replication.old; rm -f replication.note"),
    )
    leader.sh(moving("systemctl start hadelect-replication\nhadelect state adopt --reason moved"))
    on_all(heads, "systemctl start hadelect-replication hadelect-had")
    leader.sh(moving("hadelect state accept --accept-loss --reason moved"))
    cluster.answers()
    all_ok(cluster.login)
    with judged(cluster, "a handover after the state was moved"):
        cluster.login.sh("hadelect handover")
    assert before.items() <= cluster.queue().items()


def moving(command: str) -> str:
    return manual.typed("other-files.md", command)
