"""An operator's mistakes, and maintenance while something is broken, with real processes."""

import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.e2e.administrator import command_in, one_line, typed
from tests.e2e.host import Host, environment
from tests.e2e.judge import never_two
from tests.e2e.lab import STARTS, Lab, Pool, until
from tests.e2e.releases import ROOT, WITHOUT_PROVENANCE, unpacked
from tests.e2e.share import Share
from tests.e2e.test_hold import kept_by
from tests.e2e.test_misfits import beside_three, comes_back_with

Build = Callable[[Pool], Lab]
SILENCE = 17  # Seconds after which a member has stopped waiting for the others.
WHY = ("--reason", "a trial")


def says(host: Host, *parts: str) -> str:
    """Wait until `hadelect status` says all of this there."""
    printed = [""]

    def found() -> str | None:
        printed[0] = one_line(host.cli("status").stdout)
        return printed[0] if all(part in printed[0] for part in parts) else None

    return until(found, STARTS, lambda: f"{host} does not say {parts}: {printed[0]}")


def follow(host: Host, text: str, beginning: str) -> None:
    """Type the command that this text names, again while it is too early for it."""
    words = [word.replace("…", "a trial") for word in command_in(text, beginning)]
    until(lambda: not host.cli(*words).returncode, STARTS, lambda: host.cli(*words).stderr)


def two_heads(build: Build, **more: object) -> tuple[Lab, Share, Host, Host]:
    lab = build(Pool("lock", hosts=2))
    share = Share(lab, **more)
    lab.start()
    leader = lab.calm(lease=3)
    return lab, share, leader, lab.peers(leader)[0]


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


# -- the lock ------------------------------------------------------------------------------------


def test_a_head_alone_makes_no_lock(build: Build) -> None:
    """Not in a bare mount point, and at a first start only by the command that `status` names."""
    lab = build(Pool("lock", hosts=2))
    share, (first, second) = Share(lab), lab.hosts
    share.unmount(second)
    lab.start()
    advice = says(first, "it is made when", "lock create")
    assert "mount the shared file system" in typed(second, "lock", "create", code=1)
    assert not lab.controllees()
    follow(first, advice, "lock create")
    until(first.controllees, STARTS, first.tail)
    says(first, f"{second.name} is not fit", "is not there")
    assert "leads" in typed(second, "lock", "create", "--exported", code=1)
    share.mount(second)
    assert lab.settled() is first
    lab.never_two()


def test_a_lock_that_is_gone_for_good(build: Build) -> None:
    """One command on one head; the other one learns of the new lock from the leader."""
    lab, share, _, standby = two_heads(build)
    shutil.rmtree(share.lock.rename(share.path / "gone"))
    follow(standby, says(standby, "NO LEADER", "lock create"), "lock create")
    assert lab.settled() is standby
    lab.never_two()


def test_a_read_only_mount(build: Build) -> None:
    lab, share, leader, standby = two_heads(build)
    before = lab.ran()
    with share.read_only(standby):
        says(leader, f"{standby.name} is not fit", "Read-only file system")
        assert "refused" in typed(leader, "handover", code=1)
    assert lab.settled() is leader
    assert lab.ran().pid == before.pid


def test_an_older_lock_comes_back(build: Build) -> None:
    lab, share, leader, standby = two_heads(build)
    backup = share.path / "backup"
    with leader.suspended():
        shutil.copytree(share.lock, backup)
    typed(leader, "handover", *WHY)
    share.lock.rename(share.path / "newer")
    backup.rename(share.lock)
    lab.one()
    typed(standby, "handover", *WHY)
    lab.never_two()


# -- pause and disable ---------------------------------------------------------------------------


def test_a_clone_of_the_holder(build: Build) -> None:
    lab, members, clone = beside_three(build, "majority", lease=3)
    typed(members[0], "disable", *WHY)
    before = lab.ran()
    (clone.home / "state").mkdir(mode=0o700)
    shutil.copy(members[0].home / "state/election.record", clone.home / "state")
    clone.start("--member", members[0].name)
    until(lambda: "another HAD under my name" in clone.log.read_text(), STARTS, clone.tail)
    time.sleep(SILENCE + lab.lease)
    assert [run.pid for run in lab.journal.runs()][-1] == before.pid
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
    until(holder.status, STARTS, holder.tail)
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
        until(lambda: "keeps the scheduler" in leader.log.read_text(), STARTS, leader.tail)
        waits.send_signal(signal.SIGINT)
        _, printed = waits.communicate(timeout=STARTS)
    assert (waits.returncode, printed.count("\n")) == (130, 1)
    assert "may still carry it out" in printed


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
    until(lambda: not standby.cli("enable").returncode, STARTS, lab.story)
    lab.settled()
    assert lab.ran().pid == before.pid
    lab.never_two()


def test_a_new_file_server_during_a_disable(build: Build) -> None:
    """The holder makes the new lock, and its scheduler runs on."""
    lab, share, leader, standby = two_heads(build)
    typed(leader, "disable", *WHY)
    before = lab.ran()
    shutil.rmtree(share.lock.rename(share.path / "gone"))
    until(lambda: standby.cli("enable", "--dry-run").returncode, STARTS, lab.story)
    assert "leads" in typed(standby, "lock", "create", "--exported", code=1)
    follow(leader, one_line(typed(standby, "enable", code=1)), "lock create")
    until(lambda: not standby.cli("enable").returncode, STARTS, lab.story)
    assert lab.settled() is leader
    assert lab.ran().pid == before.pid
    lab.never_two()


def test_no_scheduler_starts_where_its_state_is_not_mounted(build: Build) -> None:
    lab, share, leader, _ = two_heads(build, STATE_FILE="{home}/shared/jobs")
    (share.path / "jobs").touch()
    for host in lab.hosts:
        share.unmount(host)
    says(leader, "NO LEADER", "disable --on")
    until(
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
    until(survivor.controllees, STARTS, survivor.tail)
    survivor.power_off()
    survivor.new_boot()
    survivor.start()
    says(survivor, "refused to start", f"HAD_LIST = {survivor.name}", "systemctl start")


def test_a_head_that_was_removed_goes_on_alone(build: Build) -> None:
    lab, _, leader, standby = two_heads(build)
    typed(leader, "member", "remove", standby.name)
    leader.power_off()
    follow(standby, says(standby, "NO LEADER", "member force"), "member force")
    until(standby.controllees, STARTS, standby.tail)
    lab.never_two()
