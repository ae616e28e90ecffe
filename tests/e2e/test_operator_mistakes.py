"""An operator's mistakes, and maintenance while something is broken, with real processes."""

import shutil
import signal
import subprocess
import time
from pathlib import Path

import pytest

from tests.e2e.administrator import follow, one_line, says, typed
from tests.e2e.disks import Failure
from tests.e2e.host import Host, environment
from tests.e2e.judge import never_two
from tests.e2e.lab import STARTS, Build, Pool
from tests.e2e.releases import ROOT, WITHOUT_PROVENANCE, unpacked
from tests.e2e.share import Share, two_heads
from tests.e2e.shared_steps import SILENCE, WHY, beside_three, comes_back_with, kept_by
from tests.waiting import wait_until

# -- the mode ------------------------------------------------------------------------------------


@pytest.mark.parametrize("wrong", ["lock", "none"])
def test_one_file_with_another_mode(build: Build, tmp_path: Path, wrong: str) -> None:
    """That member never leads, even alone; with its file corrected it takes part at once."""
    lab = build(Pool("majority"))
    lab.start()
    leader = lab.calm(lease=3)
    before, standby = lab.ran(), lab.peers(leader)[0]
    comes_back_with(lab, standby, HAD_ARBITRATION=wrong, HAD_LOCK_FILE=tmp_path / "lock")
    lab.net.cut(standby.number)
    typed(standby, "lock", "create", "--exported", code=int(wrong != "lock"))
    says(standby, f"HAD_ARBITRATION = {wrong} is new here")
    time.sleep(SILENCE + lab.lease)
    lab.net.mend(standby.number)
    comes_back_with(lab, standby)
    assert lab.settled() is leader
    assert lab.ran().pid == before.pid
    lab.never_two()


def test_one_head_of_a_lock_pool_in_mode_none(build: Build) -> None:
    lab, _, leader, standby = two_heads(build)
    before = lab.ran()
    comes_back_with(lab, standby, HAD_ARBITRATION="none")
    says(standby, "HAD_ARBITRATION = none is new here")
    lab.net.cut(standby.number)
    time.sleep(SILENCE + lab.lease)
    assert lab.alone().pid == before.pid
    says(leader, f"{standby.name} is unreachable")
    lab.never_two()


def test_half_of_the_files_do_not_change_the_mode(build: Build) -> None:
    """Two of four say none. Nobody leads until the files agree."""
    lab = build(Pool("majority", hosts=4))
    lab.start()
    wrong = lab.peers(lab.calm(lease=3))[:2]
    for host in wrong:
        comes_back_with(lab, host, HAD_ARBITRATION="none")
    says(wrong[0], "HAD_ARBITRATION = none is new here")
    time.sleep(SILENCE + lab.lease)
    assert not lab.controllees()
    for host in wrong:
        comes_back_with(lab, host)
    lab.settled()
    lab.never_two()


def test_from_majority_to_lock_and_back(build: Build) -> None:
    """As the manual says: stop all, change all files, start all."""
    lab = build(Pool("majority"))
    Share(lab)
    lab.start()
    for mode in ("lock", "majority"):
        leader = lab.settled()
        for host in (*lab.peers(leader), leader):
            host.end()
            with host.config.open("a") as file:
                file.write(f"HAD_ARBITRATION = {mode}\n")
        lab.start()
    lab.settled()
    never_two(lab.journal)


# -- pause and disable ---------------------------------------------------------------------------


def start_clone(original: Host, clone: Host) -> None:
    (clone.home / "state").mkdir(mode=0o700)
    shutil.copy(original.home / "state/election.record", clone.home / "state")
    clone.start("--member", original.name)
    wait_until(
        lambda: "another HAD with this member's name" in clone.log.read_text(), STARTS, clone.tail
    )


@pytest.mark.parametrize("hold", ["pause", "disable"])
def test_a_clone_of_the_holder(build: Build, hold: str) -> None:
    lab, members, clone = beside_three(build, "majority", lease=3)
    typed(members[0], hold, *WHY)
    before = lab.ran()
    start_clone(members[0], clone)
    time.sleep(SILENCE + lab.lease)
    assert lab.ran().pid == before.pid
    lab.never_two()


@pytest.mark.parametrize("how", ["disable", "disable and cut", "remove"])
def test_a_clone_does_not_learn_that_it_needs_no_votes(build: Build, how: str) -> None:
    """While it runs, its original begins a `disable`, or becomes the only member."""
    lab, (original, *others), clone = beside_three(build, "majority", lease=3)
    before = lab.ran()
    start_clone(original, clone)
    if how == "remove":
        for host in others:
            typed(original, "member", "remove", host.name)
    else:
        typed(original, "disable", *WHY)
    if how == "disable and cut":
        lab.net.cut(original.number)
    time.sleep(SILENCE + lab.lease)
    assert lab.ran().pid == before.pid
    lab.never_two()


def test_a_disable_that_has_ended_does_not_come_back(build: Build) -> None:
    """Its holder is restored, and its network is late."""
    lab = build(Pool("majority"))
    lab.start()
    holder = lab.calm(lease=3)
    typed(holder, "disable", *WHY)
    record = holder.home / "state/election.record"
    backup = record.read_bytes()
    typed(holder, "enable")
    typed(holder, "handover", *WHY)
    before = lab.ran()
    holder.power_off()
    record.write_bytes(backup)
    lab.net.cut(holder.number)
    holder.start()
    wait_until(holder.status, STARTS, holder.tail)
    time.sleep(5)
    lab.net.mend(holder.number)
    assert lab.settled().name == before.member
    assert lab.ran().pid == before.pid
    lab.never_two()


def test_orders_while_a_member_is_dead(build: Build) -> None:
    """Those that need it are refused, like their dry runs, and move nothing. --lost goes on."""
    lab = build(Pool("majority", hosts=3))
    lab.start()
    leader = lab.calm(lease=3)
    before, (other, dead) = lab.ran(), lab.peers(leader)
    dead.power_off()
    says(leader, f"{dead.name} is unreachable")
    says(other, f"{dead.name} is unreachable")
    for words in (
        ("pause", *WHY),
        ("disable", "--on", other.name, *WHY),
        ("member", "remove", leader.name),
        ("member", "replace", leader.name, "127.0.0.1:1", "--force"),
    ):
        for dry_run in (("--dry-run",), ()):
            assert "refused" in typed(other, *words, *dry_run, code=1)
    disable = ("disable", "--on", other.name, "--lost", dead.name, *WHY)
    typed(leader, *disable, "--dry-run")
    assert lab.ran().pid == before.pid
    typed(leader, *disable)
    leader.power_off()
    dead.start()
    kept_by(lab, other)
    typed(dead, "enable")
    lab.never_two()


def test_ctrl_c_says_what_goes_on(build: Build) -> None:
    lab = build(Pool("majority"))
    lab.start()
    leader = lab.calm()
    with lab.peers(leader)[0].suspended():
        command = leader.command("pause", *WHY)
        waits = subprocess.Popen(command, stderr=subprocess.PIPE, text=True, env=environment())
        wait_until(lambda: "keeps the scheduler" in leader.log.read_text(), STARTS, leader.tail)
        waits.send_signal(signal.SIGINT)
        _, printed = waits.communicate(timeout=STARTS)
    assert (waits.returncode, printed.count("\n")) == (130, 1)
    assert "may still carry it out" in printed


def test_a_pause_whose_leader_dies_meanwhile_is_not_called_refused(build: Build) -> None:
    lab = build(Pool("majority"))
    lab.start()
    leader = lab.calm()
    asker, slow = lab.peers(leader)
    with slow.suspended():
        command = asker.command("pause", *WHY)
        waits = subprocess.Popen(command, stderr=subprocess.PIPE, text=True, env=environment())
        wait_until(lambda: (asker.status() or {}).get("paused"), STARTS, asker.tail)
        leader.power_off()
        _, printed = waits.communicate(timeout=STARTS)
    assert "not known" in printed
    assert "refused" not in printed
    follow(asker, says(asker, "NO LEADER", "resume --lost"), "resume --lost")
    lab.settled()
    lab.never_two()


def test_disable_while_the_file_server_is_gone(build: Build) -> None:
    lab, share, leader, standby = two_heads(build)
    for host in lab.hosts:
        share.unmount(host)
    advice = says(standby, "NO LEADER", "disable --on")
    refusal = typed(standby, "disable", "--on", standby.name, "--lost", leader.name, *WHY, code=1)
    assert "--lost is not possible" in refusal
    follow(standby, advice, "disable")
    kept_by(lab, lab[0])
    before = lab.ran()
    assert "HAD_LOCK_FILE must answer" in typed(standby, "enable", code=1)
    for host in lab.hosts:
        share.mount(host)
    wait_until(lambda: not standby.cli("enable").returncode, STARTS, lab.story)
    lab.settled()
    assert lab.ran().pid == before.pid
    lab.never_two()


def test_a_new_file_server_during_a_disable(build: Build) -> None:
    """The holder makes the new lock, and its scheduler runs on."""
    lab, share, leader, standby = two_heads(build)
    typed(leader, "disable", *WHY)
    before = lab.ran()
    shutil.rmtree(share.lock.rename(share.path / "gone"))
    wait_until(lambda: standby.cli("enable", "--dry-run").returncode, STARTS, lab.story)
    assert "leads" in typed(standby, "lock", "create", "--exported", code=1)
    follow(leader, one_line(typed(standby, "enable", code=1)), "lock create")
    wait_until(lambda: not standby.cli("enable").returncode, STARTS, lab.story)
    assert lab.settled() is leader
    assert lab.ran().pid == before.pid
    lab.never_two()


def test_no_scheduler_starts_where_its_state_is_not_mounted(build: Build) -> None:
    lab, share, leader, _ = two_heads(build, STATE_FILE="{home}/shared/jobs")
    (share.path / "jobs").touch()
    for host in lab.hosts:
        share.unmount(host)
    says(leader, "NO LEADER", "disable --on")
    wait_until(
        lambda: "jobs is not there" in leader.cli("disable", "--on", leader.name, *WHY).stderr,
        STARTS,
        leader.tail,
    )
    assert not lab.controllees()


@pytest.mark.parametrize("mode", ["majority", "lock"])
@pytest.mark.parametrize("hold", ["pause", "disable"])
def test_a_held_pool_of_the_last_release_is_upgraded(
    build: Build, tmp_path: Path, mode: str, hold: str
) -> None:
    """The scheduler never runs elsewhere, and no dry run is taken for the command itself."""
    lab, old = build(Pool(mode)), unpacked(WITHOUT_PROVENANCE, tmp_path / "released")
    Share(lab)
    for host in lab.hosts:
        host.environment["PYTHONPATH"] = str(old)
    lab.start()
    holder = lab.calm(lease=5)
    typed(holder, hold, *WHY)
    since = lab.ran().pid
    for host in (*lab.peers(holder), holder):
        assert "upgrade it first" in typed(lab.peers(holder)[0], "resume", "--dry-run", code=1)
        assert lab.ran().pid == since
        host.end()
        host.environment["PYTHONPATH"] = str(ROOT)
        host.start()
        kept_by(lab, holder)
    typed(holder, "resume")
    assert lab.settled() is holder
    lab.never_two()


# -- a way out -----------------------------------------------------------------------------------


def test_status_says_why_had_has_refused_to_start(build: Build) -> None:
    """The survivor of `member force` reboots with its old file."""
    lab = build(Pool("majority"))
    lab.start()
    survivor = lab.settled()
    for host in lab.peers(survivor):
        host.power_off()
    follow(survivor, says(survivor, "NO LEADER", "member force"), "member force")
    wait_until(survivor.controllees, STARTS, survivor.tail)
    survivor.power_off()
    survivor.new_boot()
    survivor.start()
    says(survivor, "refused to start", f"HAD_LIST = {survivor.name}", "systemctl start")


def test_a_head_that_was_removed_goes_on_alone(build: Build) -> None:
    lab, _, leader, standby = two_heads(build)
    typed(leader, "member", "remove", standby.name)
    leader.power_off()
    follow(standby, says(standby, "NO LEADER", "member force"), "member force")
    wait_until(standby.controllees, STARTS, standby.tail)
    lab.never_two()


def test_a_holder_that_cannot_write(build: Build) -> None:
    """`enable` and `status` name its disk; the others go on once it is switched off."""
    lab = build(Pool("majority"))
    disk, holder = lab.disk(), lab[0]
    holder.configure({**lab.settings(holder), "HAD_STATE_DIR": disk.state})
    lab.start()
    lab.calm(lease=3)
    lab.led_by(holder)
    typed(holder, "disable", *WHY)
    disk.fail(Failure.READ_ONLY)
    assert "Read-only file system" in typed(holder, "enable", code=1)
    says(lab[1], f"{holder.name} is not fit", "Read-only file system")
    holder.power_off()
    follow(lab[1], says(lab[1], "NO LEADER", "enable --lost"), "enable --lost")
    lab.settled()
    lab.never_two()


def test_the_token_rises_after_member_force(build: Build) -> None:
    """The survivor has missed three leaderships."""
    lab = build(Pool("majority"))
    lab.start()
    leader = lab.calm(lease=3)
    other, survivor = lab.peers(leader)
    survivor.end()
    for host in (other, leader, other):
        typed(host, "handover", "--to", host.name, *WHY)
    leader.power_off()
    other.power_off()
    before = lab.ran()
    survivor.start()
    follow(survivor, says(survivor, "NO LEADER", "member force"), "member force")
    assert lab.moved(before, lab.pool.bound).term > before.term
    lab.never_two()
