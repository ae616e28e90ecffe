"""An administrator's tasks on a Slurm cluster with JOBS waiting jobs and a submitting user."""

import time

import pytest

from tests.real import busy, manual
from tests.real.busy import type_command
from tests.real.full_queue import JOBS
from tests.real.members import bring_in, change_members
from tests.real.reinstall import allow_ssh
from tests.real.slurm import SAVE_SECONDS

pytestmark = pytest.mark.timeout(7200, method="signal")

LOST_SECONDS = 15


@pytest.fixture(scope="module")
def cluster(root, package, tmp_path_factory):
    with busy.slurm_without_hadelect(tmp_path_factory.mktemp("long"), root, JOBS, ["cm3"]) as it:
        it.prepare_cut_over(package)
        type_command(it.heads[0], "hadelect activate")
        it.tell_the_node()
        it.wait_until_settled()
        it.assert_no_job_is_lost()
        yield it


@pytest.fixture(autouse=True)
def _assert_jobs_stay(cluster):
    began = time.time()
    yield
    print(f"{time.time() - began:.0f} s; the user waited {cluster.user.longest_wait(began):.1f} s")
    cluster.assert_no_job_is_lost()


def test_a_drill(cluster):
    began = time.time()
    type_command(cluster.heads[0], "hadelect drill --yes")
    assert cluster.user.longest_wait(began) < 30, "a move began before its target had caught up"
    cluster.wait_until_settled()


def test_a_reboot_of_each_head_node(cluster):
    leader = cluster.controllers.leader()
    for head in sorted(cluster.heads, key=lambda head: head is leader):
        head.reboot()
        cluster.user.wait_for_jobs()
        cluster.wait_until_settled()


def seconds_unserved(cluster, strike) -> float:
    """Only the jobs of the last seconds before the fault may be lost."""
    began = time.time()
    strike()
    seconds = cluster.user.longest_wait(began)
    assert all(job.at > began - LOST_SECONDS for job in cluster.user.newly_lost())
    print(f"{strike}: the user waited {seconds:.1f} s")
    return seconds


def test_a_crash_of_slurmctld(cluster):
    leader, (standby,) = cluster.controllers.leader(), cluster.standby_heads()
    assert seconds_unserved(cluster, lambda: leader.sh("pkill -KILL -x slurmctld")) <= 10
    cluster.wait_for_catch_up(standby)
    cluster.wait_until_settled()


def test_a_second_power_cut_does_not_wait_for_the_saved_copy_of_the_first(cluster):
    one, (other,) = cluster.controllers.leader(), cluster.standby_heads()
    first = seconds_unserved(cluster, one.power_off)
    one.boot()
    cluster.wait_for_catch_up(one)
    print("unfinished saved copies:", one.sh("ls /var/lib/hadelect/replication/deferred"))
    second = seconds_unserved(cluster, other.power_off)
    other.boot()
    cluster.wait_for_catch_up(other)
    for head in cluster.heads:
        head.wait_for("! ls /var/lib/hadelect/replication/deferred | grep .", busy.PATIENCE_SECONDS)
        scripts = "find $(ls -dt /var/lib/hadelect/replication/aside/* | head -n 1) -name script"
        assert int(head.sh(f"{scripts} | wc -l")) >= JOBS
    assert second <= first + 10
    cluster.wait_until_settled()


def test_an_upgrade_of_hadelect(cluster, later_package):
    leader, earlier = cluster.controllers.leader(), cluster.login.sh("hadelect --version")
    manual.install(cluster.members, later_package)
    assert cluster.login.sh("hadelect --version") != earlier
    for member in sorted(cluster.members, key=lambda member: member is leader):
        member.sh(manual.restart())
        manual.wait_for_status_ok(member, busy.PATIENCE_SECONDS)
    cluster.wait_until_settled()


def test_a_restore_loses_only_the_jobs_after_the_backup(cluster):
    head, user, saved_at = cluster.heads[0], cluster.user, time.time() - 2 * SAVE_SECONDS
    head.sh("mkdir /backup")
    type_command(head, manual.documented("restore.md", "hadelect state backup /backup/state.tar"))
    user.wait_for_jobs()
    too_new = max(user.jobs, key=lambda job: job.asked_at)
    restore = "hadelect state restore /backup/state.tar --reason 'backup of Monday'"
    type_command(head, manual.documented("restore.md", restore) + " --yes")
    restored_at, lost = time.time(), user.newly_lost()
    assert too_new in lost
    assert all(saved_at < job.at and job.asked_at < restored_at for job in lost)
    cluster.wait_until_settled()


def test_a_new_head_node_takes_over(cluster, later_package):
    first, second, login, third = cluster.machines
    allow_ssh([first, third])
    manual.install([third], later_package)
    third.sh("systemctl enable --now munge")
    bring_in(first, third, others=[second, login])
    add = manual.documented("members.md", "hadelect member add cm3:51450")
    change_members(cluster, first, add)
    cluster.heads.append(third)
    cluster.members.append(third)
    cluster.wait_until_settled()
    type_command(first, "hadelect handover --to cm3")
    assert cluster.controllers.leader() is third


def test_the_scheduler_goes_back_to_its_own_unit(cluster):
    cluster.give_back()
