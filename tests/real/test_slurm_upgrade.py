"""Slurm is upgraded by three releases under a stream of jobs, by the manual and carelessly.

The head nodes have Slurm under a prefix, and upgrade it by a link. The others have packages.
"""

import os
import re
import shutil
from pathlib import Path

import pytest

from tests.real import manual, packages, slurm_prefix, slurm_site
from tests.real.faults import wait_for_degraded
from tests.real.judge import Judge
from tests.real.machines import on_all
from tests.real.slurm import STATE

pytestmark = pytest.mark.skipif(not os.environ.get("HADELECT_NEWEST"), reason="it needs NEWEST=1")
NAMES = ("slurmctld", "slurmd", "slurm-client")
INSTALL = "DEBIAN_FRONTEND=noninteractive apt-get install -qq -o Dpkg::Options::=--force-unsafe-io"
UPGRADE = f"cd /shared/newer; {INSTALL} $(ls ./*.deb | grep -v -e slurmdbd -e mysql-plugin); sync"
LIBRARIES = f"cd /shared/newer; {INSTALL} $(ls ./*.deb | grep -v slurm)"
SWITCH = slurm_prefix.switch_to("$(ls -d /opt/slurm/[0-9]* | tail -n 1)")
SWITCH_BACK = slurm_prefix.switch_to("$(ls -d /opt/slurm/[0-9]* | head -n 1)")


@pytest.fixture
def cluster(stable_root, package, tmp_path):
    with slurm_site.running(tmp_path, stable_root, package, under_prefix=True) as cluster:
        newest = Path(f"{stable_root}-newest")
        debs = packages.downloaded(stable_root, *NAMES, "slurmdbd", sources_of=newest)
        shutil.copytree(debs, cluster.db.site.shared / "newer")
        on_all(cluster.heads, LIBRARIES)
        slurm_prefix.add_release(cluster.heads, newest)
        # Newer commands cannot talk to an older slurmctld, so users avoid the witness.
        cluster.login = cluster.node
        yield cluster


@pytest.fixture
def judge(cluster):
    """Slurmdbd is upgraded first. In the end, no job is lost, and slurmdbd knows each one."""
    judge, outages = Judge(cluster, runs_jobs=True), []
    with judge.watching():
        judge.wait_for_jobs(20)
        with judge.fault(outages, may_lose=False):
            upgrade_slurmdbd(cluster)
            yield judge
    print(f"{outages[0]}, of {len(judge.jobs)} jobs")
    assert "no loss" in cluster.desk.sh("hadelect lost")
    leader = cluster.controllers.leader()
    old, new = (one.sh("squeue --version").split()[-1] for one in (cluster.node, leader))
    assert old != new
    assert new in leader.sh("readlink /proc/$(pgrep -ox slurmctld)/exe")
    cluster.wait_for_working_node()
    ids = ",".join(str(job.id) for job in judge.jobs)
    known = f"sacct -a -X -nP -o JobID -j {ids} | cut -d_ -f1 | sort -u | wc -l"
    cluster.db.wait_for(f"[ $({known}) = {len(judge.jobs)} ]")


def upgrade_slurmdbd(cluster):
    cluster.db.sh(f"cd /shared/newer; {INSTALL} ./*.deb; systemctl restart slurmdbd")
    cluster.db.wait_for("sacctmgr show cluster")


def assert_moves_forward_only(judge, old, new):
    wait_for_degraded(judge, f"{new}.*cannot be undone.*hadelect handover")
    assert judge.cluster.controllers.leader() is old
    assert "cannot be undone" in old.sh(f"hadelect drain {old}", code=1)
    old.sh(manual.documented("slurm.md", "hadelect handover"))
    judge.wait_until_served()
    assert judge.cluster.controllers.leader() is new
    assert_cannot_move_back(judge, old, new)


def assert_cannot_move_back(judge, old, new):
    wait_for_degraded(judge, f"{old}.*cannot read the state")
    assert "cannot read the state" in new.sh("hadelect handover", code=1)


def upgrade_by_the_manual(standby):
    standby.sh(f"{manual.documented('slurm.md', 'hadelect drain cm2')[:-3]}{standby}")
    standby.sh(SWITCH)
    standby.sh(f"{manual.documented('slurm.md', 'hadelect undrain cm2')[:-3]}{standby}")


def test_an_upgrade_by_the_manual_loses_no_job(judge, cluster):
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    upgrade_by_the_manual(standby)
    assert_moves_forward_only(judge, leader, standby)
    upgrade_by_the_manual(leader)
    manual.wait_for_status_ok(leader)
    leader.sh("hadelect handover")
    cluster.desk.sh(UPGRADE)


def test_an_upgrade_of_standby_and_witness_moves_nothing_until_a_handover(judge, cluster):
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    standby.sh(SWITCH)
    cluster.desk.sh(UPGRADE)
    judge.wait_for_jobs(200)  # These jobs take longer than hadelect would wait before a move.
    assert_moves_forward_only(judge, leader, standby)
    leader.sh(SWITCH)


def test_an_upgraded_leader_refuses_a_handover_to_the_older_slurm(judge, cluster):
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    leader.sh(SWITCH)
    leader.wait_for("hadelect status | grep 'was replaced.*restart_pending'")
    judge.wait_for_jobs(20)
    cluster.node.sh("scontrol reconfigure")
    judge.wait_until_served()
    assert_cannot_move_back(judge, standby, leader)
    standby.sh(SWITCH)


def test_the_advice_after_a_failed_upgrade_loses_no_job(cluster):
    """The new release lacks a plugin that slurmctld loads after it has rewritten a file."""
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    lines = "JobCompType=jobcomp/filetxt JobCompLoc=/var/log/slurm/jobcomp.txt"
    on_all(cluster.members, f"printf '%s\\n' {lines} >> /etc/slurm/slurm.conf")
    leader.sh("hadelect restart")
    cluster.submit(3)
    before = cluster.queue()
    upgrade_slurmdbd(cluster)
    upgrade_by_the_manual(standby)
    standby.sh(f"rm {slurm_prefix.CURRENT}/lib/slurm/jobcomp_filetxt.so")
    leader.wait_for("hadelect status | grep scheduler_newer")
    leader.sh("hadelect handover", code=None)
    leader.wait_for("hadelect status | grep 'saved before the upgrade.*scheduler_older'")

    (advice,) = re.findall("hadelect state restore .*", leader.sh("hadelect help scheduler_older"))
    standby.sh(SWITCH_BACK)
    (copy,) = re.findall(r"(\d+\.\d+) .*saved before an upgrade", standby.sh("hadelect state list"))
    print(standby.sh(advice.replace("64.42", copy).replace("cm2", standby.name)))
    cluster.wait_for_answer()
    assert cluster.queue() == before
    cluster.assert_job_can_run("job0")


def test_a_pool_that_was_upgraded_while_it_was_stopped_saves_a_copy(cluster):
    """No HAD has seen the old release run, so only the state's files show the upgrade."""
    cluster.submit(3)
    before = cluster.queue()
    upgrade_slurmdbd(cluster)
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    leader.sh(f"hadelect drain {standby}")
    for head in (leader, standby):
        head.sh(f"systemctl stop hadelect-had; {SWITCH}")
    on_all(cluster.heads, "systemctl start hadelect-had")
    cluster.wait_for_answer()
    assert cluster.queue() == before
    assert "saved before an upgrade" in leader.sh("hadelect state list")


def test_the_old_release_runs_on_a_restored_backup_and_gives_no_id_twice(cluster):
    """Only the head nodes go back; slurmdbd keeps its new release."""
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    cluster.submit(3)
    before = cluster.queue()
    leader.wait_for(f"grep job2 {STATE}/job_state")
    leader.sh("hadelect state backup /root/state.tar")
    upgrade_slurmdbd(cluster)
    upgrade_by_the_manual(standby)
    leader.wait_for("hadelect status | grep scheduler_newer")
    leader.sh("hadelect handover")
    upgrade_by_the_manual(leader)
    cluster.submit(1)
    last_id = cluster.queue()["job3"]

    on_all(cluster.heads, SWITCH_BACK)
    print(leader.sh("hadelect state restore /root/state.tar --reason 'going back' --yes"))
    cluster.wait_for_answer()
    assert cluster.queue() == before
    release = cluster.node.sh("squeue --version").split()[-1]
    assert release in cluster.node.sh("scontrol show config | grep SLURM_VERSION")
    cluster.assert_job_can_run("job0")
    cluster.submit(1)
    assert cluster.queue()["job4"] > last_id
    manual.wait_for_status_ok(leader)
    leader.sh("hadelect drill --yes")
