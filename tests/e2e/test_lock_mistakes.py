"""Mode lock with a mount that is missing, read-only, old or a copy, with real processes."""

import shutil
import time

import pytest

from tests.e2e.administrator import follow_advice, run_hadelect, wait_for_status_text
from tests.e2e.lab import START_TIMEOUT, Build, PoolSpec
from tests.e2e.share import Share, start_lock_pool
from tests.e2e.shared_steps import SILENCE, WHY
from tests.support.waiting import wait_until


def test_one_head_node_alone_creates_the_lock_only_by_command(build: Build) -> None:
    """The command refuses a mount point on which nothing is mounted."""
    lab = build(PoolSpec("lock", hosts=2))
    share, (first, second) = Share(lab), lab.hosts
    share.unmount(second)
    lab.start()
    advice = wait_for_status_text(first, "it is made when", "lock create")
    assert "mount the shared file system" in run_hadelect(second, "lock", "create", code=1)
    assert not lab.controllees()
    follow_advice(first, advice, "lock create")
    wait_until(first.controllees, START_TIMEOUT, first.tail)
    wait_for_status_text(first, f"{second.name} is not fit", "is not there")
    assert "leads" in run_hadelect(second, "lock", "create", "--exported", code=1)
    share.mount(second)
    assert lab.wait_for_leader() is first
    lab.assert_no_overlap()


def test_lock_create_on_one_head_node_replaces_a_deleted_lock(build: Build) -> None:
    lab, share, _, standby = start_lock_pool(build)
    shutil.rmtree(share.lock.rename(share.path / "gone"))
    follow_advice(standby, wait_for_status_text(standby, "NO LEADER", "lock create"), "lock create")
    assert lab.wait_for_leader() is standby
    lab.assert_no_overlap()


def test_a_standby_with_a_read_only_mount_is_unfit_and_gets_no_handover(build: Build) -> None:
    lab, share, leader, standby = start_lock_pool(build)
    before = lab.newest_run()
    with share.read_only(standby):
        wait_for_status_text(leader, f"{standby.name} is not fit", "Read-only file system")
        assert "refused" in run_hadelect(leader, "handover", code=1)
    assert lab.wait_for_leader() is leader
    assert lab.newest_run().pid == before.pid


def test_a_lock_that_is_restored_from_a_backup_causes_no_overlap(build: Build) -> None:
    lab, share, leader, standby = start_lock_pool(build)
    backup = share.path / "backup"
    with leader.suspended():
        shutil.copytree(share.lock, backup)
    run_hadelect(leader, "handover", *WHY)
    share.lock.rename(share.path / "newer")
    backup.rename(share.lock)
    lab.wait_for_one_scheduler()
    run_hadelect(standby, "handover", *WHY)
    lab.assert_no_overlap()


def test_the_standby_takes_over_from_a_dead_leader_with_a_restored_lock(build: Build) -> None:
    lab, share, first, second = start_lock_pool(build)
    backup = share.path / "backup"
    with first.suspended():
        shutil.copytree(share.lock, backup)
    run_hadelect(first, "handover", *WHY)
    second.power_off()
    share.lock.rename(share.path / "newer")
    backup.rename(share.lock)
    assert lab.wait_for_leader() is first
    lab.assert_no_overlap()


@pytest.mark.parametrize("mounted", ["nothing", "another lock"])
def test_a_standby_that_reboots_cut_off_with_a_wrong_mount_does_not_lead(
    build: Build, mounted: str
) -> None:
    lab, share, leader, standby = start_lock_pool(build)
    before = lab.newest_run()
    standby.power_off()
    share.unmount(standby)
    lab.net.cut(standby.number)
    if mounted == "nothing":
        shutil.rmtree(standby.home / "state")
    else:
        run_hadelect(standby, "lock", "create", "--exported")
        lab.net.mend(standby.number)
        standby.start()
        wait_for_status_text(leader, f"{standby.name} is not fit", "HAD_LOCK_FILE")
        standby.power_off()
        lab.net.cut(standby.number)
    standby.new_boot()
    standby.start()
    wait_for_status_text(standby, "NO LEADER", "had.lock.d", "mount")
    time.sleep(SILENCE + lab.lease)
    share.mount(standby)
    lab.net.mend(standby.number)
    assert lab.wait_for_leader() is leader
    assert lab.newest_run().pid == before.pid
    lab.assert_no_overlap()


def test_a_standby_does_not_take_a_copy_of_the_lock(build: Build) -> None:
    lab, share, leader, standby = start_lock_pool(build)
    before, copy = lab.newest_run(), standby.home / "copy"
    with leader.suspended():
        shutil.copytree(share.path, copy)
    share.mount(standby, copy)
    wait_for_status_text(standby, "is a copy")
    lab.net.cut(standby.number)
    time.sleep(3 * lab.lease)
    assert lab.newest_run().pid == before.pid
    share.mount(standby)
    leader.power_off()
    assert lab.wait_for_run_after(before, lab.spec.settle_timeout).member == standby.name
    lab.assert_no_overlap()


def test_a_leader_whose_mount_becomes_read_only_is_replaced(build: Build) -> None:
    lab, share, leader, standby = start_lock_pool(build)
    before = lab.newest_run()
    with share.read_only(leader):
        assert lab.wait_for_run_after(before, lab.spec.settle_timeout).member == standby.name
        wait_for_status_text(standby, f"{leader.name} is not fit", "Read-only file system")
    assert lab.wait_for_leader() is standby
    lab.assert_no_overlap()


def test_no_command_moves_the_scheduler_to_a_standby_without_its_mount(build: Build) -> None:
    lab, share, leader, standby = start_lock_pool(build)
    before = lab.newest_run()
    share.unmount(standby)
    wait_for_status_text(leader, f"{standby.name} is not fit", "is not there")
    for words in (("handover",), ("drain", leader.name), ("member", "remove", leader.name)):
        assert "refused" in run_hadelect(leader, *words, *WHY, code=1)
    share.mount(standby)
    assert lab.wait_for_leader() is leader
    assert lab.newest_run().pid == before.pid


@pytest.mark.parametrize("hold", ["pause", "disable"])
def test_a_cut_off_standby_does_not_take_over_during_a_pause_or_disable(
    build: Build, hold: str
) -> None:
    lab, _, leader, standby = start_lock_pool(build)
    run_hadelect(leader, hold, *WHY)
    before = lab.newest_run()
    lab.net.cut(standby.number)
    wait_for_status_text(standby, f"{leader.name} is unreachable")
    time.sleep(2 * lab.lease)
    wait_for_status_text(standby, f"{leader.name} leads", "not reachable from here")
    run_hadelect(standby, "resume", "--lost", leader.name, code=1)
    assert lab.wait_for_single_run().pid == before.pid
    lab.assert_no_overlap()


def test_a_rolling_restart_with_a_copied_lock_gives_no_second_leader(build: Build) -> None:
    """Every message names the manual's steps, and these steps work."""
    lab, share, leader, standby = start_lock_pool(build)
    before, new = lab.newest_run(), share.path / "new.lock.d"
    with leader.suspended():
        shutil.copytree(share.lock, new)
    for host in lab.hosts:
        host.config.write_text(host.config.read_text().replace("had.lock", "new.lock"))
    assert "Moving the lock" in run_hadelect(standby, "check", "config", code=1)
    assert "Moving the lock" in run_hadelect(standby, "reload", code=1)
    standby.end()
    lab.net.cut(standby.number)
    standby.start()
    wait_for_status_text(standby, "the lock is still there", "Moving the lock")
    time.sleep(SILENCE + lab.lease)
    assert lab.newest_run().pid == before.pid

    lab.net.mend(standby.number)
    shutil.rmtree(new)
    wait_for_status_text(standby, "is not there", "Moving the lock")
    for host in (standby, leader):
        host.end()
    share.lock.rename(new)
    lab.start()
    lab.wait_for_leader()
    assert "Moving the lock" not in standby.cli("check", "config").stdout
    lab.assert_no_overlap()


def test_another_path_to_the_same_lock_is_no_copy(build: Build) -> None:
    lab, share, leader, standby = start_lock_pool(build)
    standby.end()
    with standby.config.open("a") as file:
        file.write(f"HAD_LOCK_FILE = {share.path}/had.lock\n")
    standby.start()
    assert lab.wait_for_leader() is leader
    lab.make_leader(standby)
    lab.assert_no_overlap()
