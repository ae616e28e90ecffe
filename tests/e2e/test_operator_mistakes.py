"""An operator's mistakes, and maintenance while something is broken, with real processes."""

import shutil
import signal
import subprocess
import time
from pathlib import Path

import pytest

from tests.e2e.administrator import follow_advice, one_line, run_hadelect, wait_for_status_text
from tests.e2e.disks import Failure
from tests.e2e.host import Host, environment
from tests.e2e.judge import assert_no_overlap
from tests.e2e.lab import START_TIMEOUT, Build, PoolSpec
from tests.e2e.releases import LAST_RELEASE, ROOT, unpacked
from tests.e2e.share import Share, start_lock_pool
from tests.e2e.shared_steps import (
    SILENCE,
    WHY,
    restart_with,
    start_pool_with_spare_host,
    wait_for_holder,
)
from tests.support.waiting import wait_until

# -- the mode ------------------------------------------------------------------------------------


@pytest.mark.parametrize("wrong", ["lock", "none"])
def test_a_member_whose_file_has_another_mode_does_not_lead_even_if_cut_off(
    build: Build, tmp_path: Path, wrong: str
) -> None:
    lab = build(PoolSpec("majority"))
    lab.start()
    leader = lab.switch_to_long_lease(lease=3)
    before, standby = lab.newest_run(), lab.peers(leader)[0]
    restart_with(lab, standby, HAD_ARBITRATION=wrong, HAD_LOCK_FILE=tmp_path / "lock")
    lab.net.cut(standby.number)
    run_hadelect(standby, "lock", "create", "--exported", code=int(wrong != "lock"))
    wait_for_status_text(standby, f"HAD_ARBITRATION = {wrong} is new here")
    time.sleep(SILENCE + lab.lease)
    lab.net.mend(standby.number)
    restart_with(lab, standby)
    assert lab.wait_for_leader() is leader
    assert lab.newest_run().pid == before.pid
    lab.assert_no_overlap()


def test_a_standby_of_a_lock_pool_that_restarts_in_mode_none_does_not_lead(build: Build) -> None:
    lab, _, leader, standby = start_lock_pool(build)
    before = lab.newest_run()
    restart_with(lab, standby, HAD_ARBITRATION="none")
    wait_for_status_text(standby, "HAD_ARBITRATION = none is new here")
    lab.net.cut(standby.number)
    time.sleep(SILENCE + lab.lease)
    assert lab.wait_for_single_run().pid == before.pid
    wait_for_status_text(leader, f"{standby.name} is unreachable")
    lab.assert_no_overlap()


def test_half_of_the_files_do_not_change_the_mode(build: Build) -> None:
    """Two of four members restart in mode none. No member leads until their mode is corrected."""
    lab = build(PoolSpec("majority", hosts=4))
    lab.start()
    wrong = lab.peers(lab.switch_to_long_lease(lease=3))[:2]
    for host in wrong:
        restart_with(lab, host, HAD_ARBITRATION="none")
    wait_for_status_text(wrong[0], "HAD_ARBITRATION = none is new here")
    time.sleep(SILENCE + lab.lease)
    assert not lab.controllees()
    for host in wrong:
        restart_with(lab, host)
    lab.wait_for_leader()
    lab.assert_no_overlap()


def test_a_stopped_pool_can_change_from_majority_to_lock_and_back(build: Build) -> None:
    lab = build(PoolSpec("majority"))
    Share(lab)
    lab.start()
    for mode in ("lock", "majority"):
        leader = lab.wait_for_leader()
        for host in (*lab.peers(leader), leader):
            host.end()
            with host.config.open("a") as file:
                file.write(f"HAD_ARBITRATION = {mode}\n")
        lab.start()
    lab.wait_for_leader()
    assert_no_overlap(lab.journal)


# -- pause and disable ---------------------------------------------------------------------------


def start_clone(original: Host, clone: Host) -> None:
    (clone.home / "state").mkdir(mode=0o700)
    shutil.copy(original.home / "state/election.record", clone.home / "state")
    clone.start("--member", original.name)
    wait_until(
        lambda: "another HAD with this member's name" in clone.log.read_text(),
        START_TIMEOUT,
        clone.tail,
    )


@pytest.mark.parametrize("hold", ["pause", "disable"])
def test_a_clone_of_a_paused_or_disabled_leader_starts_no_scheduler(
    build: Build, hold: str
) -> None:
    lab, members, clone = start_pool_with_spare_host(build, "majority", lease=3)
    run_hadelect(members[0], hold, *WHY)
    before = lab.newest_run()
    start_clone(members[0], clone)
    time.sleep(SILENCE + lab.lease)
    assert lab.newest_run().pid == before.pid
    lab.assert_no_overlap()


@pytest.mark.parametrize("how", ["disable", "disable and cut", "remove"])
def test_a_clone_starts_no_scheduler_when_its_original_no_longer_needs_votes(
    build: Build, how: str
) -> None:
    lab, (original, *others), clone = start_pool_with_spare_host(build, "majority", lease=3)
    before = lab.newest_run()
    start_clone(original, clone)
    if how == "remove":
        for host in others:
            run_hadelect(original, "member", "remove", host.name)
    else:
        run_hadelect(original, "disable", *WHY)
    if how == "disable and cut":
        lab.net.cut(original.number)
    time.sleep(SILENCE + lab.lease)
    assert lab.newest_run().pid == before.pid
    lab.assert_no_overlap()


def test_a_disable_that_has_ended_does_not_come_back(build: Build) -> None:
    """The former holder is restored from a backup, and its network comes up late."""
    lab = build(PoolSpec("majority"))
    lab.start()
    holder = lab.switch_to_long_lease(lease=3)
    run_hadelect(holder, "disable", *WHY)
    record = holder.home / "state/election.record"
    backup = record.read_bytes()
    run_hadelect(holder, "enable")
    run_hadelect(holder, "handover", *WHY)
    before = lab.newest_run()
    holder.power_off()
    record.write_bytes(backup)
    lab.net.cut(holder.number)
    holder.start()
    wait_until(holder.status, START_TIMEOUT, holder.tail)
    time.sleep(5)
    lab.net.mend(holder.number)
    assert lab.wait_for_leader().name == before.member
    assert lab.newest_run().pid == before.pid
    lab.assert_no_overlap()


def test_commands_that_need_a_dead_member_are_refused_unless_it_is_declared_lost(
    build: Build,
) -> None:
    lab = build(PoolSpec("majority", hosts=3))
    lab.start()
    leader = lab.switch_to_long_lease(lease=3)
    before, (other, dead) = lab.newest_run(), lab.peers(leader)
    dead.power_off()
    wait_for_status_text(leader, f"{dead.name} is unreachable")
    wait_for_status_text(other, f"{dead.name} is unreachable")
    for words in (
        ("pause", *WHY),
        ("disable", "--on", other.name, *WHY),
        ("member", "remove", leader.name),
        ("member", "replace", leader.name, "127.0.0.1:1", "--force"),
    ):
        for dry_run in (("--dry-run",), ()):
            assert "refused" in run_hadelect(other, *words, *dry_run, code=1)
    disable = ("disable", "--on", other.name, "--lost", dead.name, *WHY)
    run_hadelect(leader, *disable, "--dry-run")
    assert lab.newest_run().pid == before.pid
    run_hadelect(leader, *disable)
    leader.power_off()
    dead.start()
    wait_for_holder(lab, other)
    run_hadelect(dead, "enable")
    lab.assert_no_overlap()


def test_ctrl_c_says_that_the_pool_may_still_carry_out_the_command(build: Build) -> None:
    lab = build(PoolSpec("majority"))
    lab.start()
    leader = lab.switch_to_long_lease()
    with lab.peers(leader)[0].suspended():
        command = leader.command("pause", *WHY)
        waits = subprocess.Popen(command, stderr=subprocess.PIPE, text=True, env=environment())
        wait_until(
            lambda: "keeps the scheduler" in leader.log.read_text(), START_TIMEOUT, leader.tail
        )
        waits.send_signal(signal.SIGINT)
        _, printed = waits.communicate(timeout=START_TIMEOUT)
    assert (waits.returncode, printed.count("\n")) == (130, 1)
    assert "may still carry it out" in printed


def test_a_pause_whose_leader_dies_meanwhile_is_not_called_refused(build: Build) -> None:
    lab = build(PoolSpec("majority"))
    lab.start()
    leader = lab.switch_to_long_lease()
    asker, slow = lab.peers(leader)
    with slow.suspended():
        command = asker.command("pause", *WHY)
        waits = subprocess.Popen(command, stderr=subprocess.PIPE, text=True, env=environment())
        wait_until(lambda: (asker.status() or {}).get("paused"), START_TIMEOUT, asker.tail)
        leader.power_off()
        _, printed = waits.communicate(timeout=START_TIMEOUT)
    assert "not known" in printed
    assert "refused" not in printed
    follow_advice(asker, wait_for_status_text(asker, "NO LEADER", "resume --lost"), "resume --lost")
    lab.wait_for_leader()
    lab.assert_no_overlap()


def test_disable_starts_a_scheduler_while_the_file_server_is_gone(build: Build) -> None:
    lab, share, leader, standby = start_lock_pool(build)
    for host in lab.hosts:
        share.unmount(host)
    advice = wait_for_status_text(standby, "NO LEADER", "disable --on")
    refusal = run_hadelect(
        standby, "disable", "--on", standby.name, "--lost", leader.name, *WHY, code=1
    )
    assert "--lost is not possible" in refusal
    follow_advice(standby, advice, "disable")
    wait_for_holder(lab, lab[0])
    before = lab.newest_run()
    assert "HAD_LOCK_FILE must answer" in run_hadelect(standby, "enable", code=1)
    for host in lab.hosts:
        share.mount(host)
    wait_until(lambda: not standby.cli("enable").returncode, START_TIMEOUT, lab.failure_report)
    lab.wait_for_leader()
    assert lab.newest_run().pid == before.pid
    lab.assert_no_overlap()


def test_the_holder_of_a_disable_creates_a_new_lock_while_its_scheduler_runs(build: Build) -> None:
    lab, share, leader, standby = start_lock_pool(build)
    run_hadelect(leader, "disable", *WHY)
    before = lab.newest_run()
    shutil.rmtree(share.lock.rename(share.path / "gone"))
    wait_until(
        lambda: standby.cli("enable", "--dry-run").returncode, START_TIMEOUT, lab.failure_report
    )
    assert "leads" in run_hadelect(standby, "lock", "create", "--exported", code=1)
    follow_advice(leader, one_line(run_hadelect(standby, "enable", code=1)), "lock create")
    wait_until(lambda: not standby.cli("enable").returncode, START_TIMEOUT, lab.failure_report)
    assert lab.wait_for_leader() is leader
    assert lab.newest_run().pid == before.pid
    lab.assert_no_overlap()


def test_no_scheduler_starts_where_its_state_is_not_mounted(build: Build) -> None:
    lab, share, leader, _ = start_lock_pool(build, STATE_FILE="{home}/shared/jobs")
    (share.path / "jobs").touch()
    for host in lab.hosts:
        share.unmount(host)
    wait_for_status_text(leader, "NO LEADER", "disable --on")
    wait_until(
        lambda: "jobs is not there" in leader.cli("disable", "--on", leader.name, *WHY).stderr,
        START_TIMEOUT,
        leader.tail,
    )
    assert not lab.controllees()


@pytest.mark.parametrize("mode", ["majority", "lock"])
@pytest.mark.parametrize("hold", ["pause", "disable"])
def test_a_pause_or_disable_survives_a_rolling_upgrade(
    build: Build, tmp_path: Path, mode: str, hold: str
) -> None:
    """A dry run of `resume` changes nothing, whichever release the members run."""
    lab, old = build(PoolSpec(mode)), unpacked(LAST_RELEASE, tmp_path / "released")
    Share(lab)
    for host in lab.hosts:
        host.environment["PYTHONPATH"] = str(old)
    lab.start()
    holder = lab.switch_to_long_lease(lease=5)
    run_hadelect(holder, hold, *WHY)
    since = lab.newest_run().pid
    for host in (*lab.peers(holder), holder):
        run_hadelect(lab.peers(holder)[0], "resume", "--dry-run")
        assert lab.newest_run().pid == since
        host.end()
        host.environment["PYTHONPATH"] = str(ROOT)
        host.start()
        wait_for_holder(lab, holder)
    run_hadelect(holder, "resume")
    assert lab.wait_for_leader() is holder
    lab.assert_no_overlap()


# -- a way out -----------------------------------------------------------------------------------


def test_status_says_why_had_has_refused_to_start(build: Build) -> None:
    """After `member force`, the survivor reboots with the lost members still in its HAD_LIST."""
    lab = build(PoolSpec("majority"))
    lab.start()
    survivor = lab.wait_for_leader()
    for host in lab.peers(survivor):
        host.power_off()
    follow_advice(
        survivor, wait_for_status_text(survivor, "NO LEADER", "member force"), "member force"
    )
    wait_until(survivor.controllees, START_TIMEOUT, survivor.tail)
    survivor.power_off()
    survivor.new_boot()
    survivor.start()
    wait_for_status_text(
        survivor, "refused to start", f"HAD_LIST = {survivor.name}", "`hadelect had`"
    )


def test_a_removed_head_node_can_lead_again_with_member_force(build: Build) -> None:
    lab, _, leader, standby = start_lock_pool(build)
    run_hadelect(leader, "member", "remove", standby.name)
    leader.power_off()
    follow_advice(
        standby, wait_for_status_text(standby, "NO LEADER", "member force"), "member force"
    )
    wait_until(standby.controllees, START_TIMEOUT, standby.tail)
    lab.assert_no_overlap()


def test_a_disable_whose_holder_cannot_write_ends_with_enable_lost(build: Build) -> None:
    lab = build(PoolSpec("majority"))
    disk, holder = lab.disk(), lab[0]
    holder.configure({**lab.settings(holder), "HAD_STATE_DIR": disk.state})
    lab.start()
    lab.switch_to_long_lease(lease=3)
    lab.make_leader(holder)
    run_hadelect(holder, "disable", *WHY)
    disk.fail(Failure.READ_ONLY)
    assert "Read-only file system" in run_hadelect(holder, "enable", code=1)
    wait_for_status_text(lab[1], f"{holder.name} is not fit", "Read-only file system")
    holder.power_off()
    follow_advice(
        lab[1], wait_for_status_text(lab[1], "NO LEADER", "enable --lost"), "enable --lost"
    )
    lab.wait_for_leader()
    lab.assert_no_overlap()


def test_the_term_rises_after_member_force(build: Build) -> None:
    """The survivor has missed three terms."""
    lab = build(PoolSpec("majority"))
    lab.start()
    leader = lab.switch_to_long_lease(lease=3)
    other, survivor = lab.peers(leader)
    survivor.end()
    for host in (other, leader, other):
        run_hadelect(host, "handover", "--to", host.name, *WHY)
    leader.power_off()
    other.power_off()
    before = lab.newest_run()
    survivor.start()
    follow_advice(
        survivor, wait_for_status_text(survivor, "NO LEADER", "member force"), "member force"
    )
    assert lab.wait_for_run_after(before, lab.spec.settle_timeout).term > before.term
    lab.assert_no_overlap()
