"""Random faults on real members never cause two schedulers at once.

`HADELECT_BAD_DAY=SECONDS` sets the length of a story, and `HADELECT_SEED=N` sets its seed.
"""

import contextlib
import random
import shutil
import signal
import subprocess
import threading
import time

import pytest

from tests.e2e.host import Host, Part
from tests.e2e.judge import assert_no_overlap
from tests.e2e.lab import Build, PoolSpec
from tests.e2e.random_faults import (
    LENGTH,
    SEED,
    Day,
    Fault,
    cut,
    freeze_part,
    kill_part,
    one_fault,
    one_way,
    power_off,
    stop,
)
from tests.support.waiting import wait_until


def lose_disk(day: Day, host: Host) -> None:
    day.note(f"{host} loses its disk")
    host.power_off()
    shutil.rmtree(host.home / "state", ignore_errors=True)  # The directory may not exist yet.


def restore_backup(day: Day, host: Host) -> None:
    """Restore HAD_STATE_DIR from its backup. Half of the calls then make a new backup."""
    state, backup = host.home / "state", host.home / "backup"
    host.power_off()
    state.mkdir(exist_ok=True)
    if backup.exists():
        day.note(f"{host} gets an older copy of its disk")
        shutil.rmtree(state)
        subprocess.run(["cp", "-a", backup, state], check=True)
    if not backup.exists() or day.dice.random() < 0.5:
        shutil.rmtree(backup, ignore_errors=True)
        subprocess.run(["cp", "-a", state, backup], check=True)


def new_lease(day: Day, host: Host) -> None:
    """Reload another lease, on this member or on all members."""
    lease = day.dice.choice([1, 1, 2, 3, 5, 14])
    among = day.dice.choice([[host], day.lab.hosts])
    day.note(f"HAD_LEASE_DURATION = {lease} for {among}")
    for one in among:
        one.configure({**day.lab.settings(one), "HAD_LEASE_DURATION": lease})
        if one.up:
            one.signal(signal.SIGHUP, Part.SUPERVISOR)


def forget_while_cut(day: Day, host: Host) -> None:
    """Cut the host off, and make one of its voters forget its promise meanwhile."""
    voter = day.dice.choice(day.lab.peers(host))
    day.note(f"cut {host}")
    day.lab.net.cut(host.number)
    day.dice.choice([lose_disk, restore_backup])(day, voter)
    voter.start()
    time.sleep(day.some_leases(4))
    day.note(f"mend {host}")
    day.lab.net.mend(host.number)


def change_members(day: Day, host: Host) -> None:
    """Add or remove a member during a fault."""
    one = day.dice.choice(day.lab.hosts)
    words = ["member", day.dice.choice(["add", "remove"]), one.name]
    words += ["--force"] if words[1] == "add" and day.dice.random() < 0.3 else []
    run_during_a_fault(day, host, words)


def run_during_a_fault(day: Day, host: Host, words: list[str]) -> None:
    """Start the command, and cause a fault on its host before the answer."""
    day.note(f"{host}: hadelect {' '.join(words)}")
    asked = threading.Thread(target=try_command, args=(host, *words))
    asked.start()
    time.sleep(day.some_leases(0.5))
    with contextlib.suppress(AssertionError, ProcessLookupError):
        day.dice.choice([kill_part, freeze_part, power_off, cut, one_way])(day, host)
    asked.join()


def try_command(host: Host, *words: str) -> None:
    """Ignore the command's result, because its member may have died."""
    with contextlib.suppress(subprocess.TimeoutExpired):
        host.cli(*words, within=60)


@pytest.mark.timeout(LENGTH + 120)
def test_random_faults_of_processes_and_links_cause_no_overlap(build: Build, mode: str) -> None:
    # The faults kill the scheduler more often than the default restart limit allows.
    lab = build(PoolSpec(mode, more=(("HAD_RESTART_LIMIT", 1000),)))
    day = Day(lab, random.Random(SEED))
    processes: tuple[Fault, ...] = (kill_part, freeze_part, power_off, stop)
    links: tuple[Fault, ...] = (cut, one_way)
    lab.start()
    lab.wait_for_leader()
    end = time.monotonic() + LENGTH
    while time.monotonic() < end:
        one_fault(day, processes if mode == "none" else (*processes, *links))
    print("\n".join(day.told))
    lab.wait_for_one_scheduler()
    lab.assert_no_overlap()


@pytest.mark.timeout(LENGTH + 300)
@pytest.mark.release
def test_random_faults_during_changes_of_the_members_cause_no_overlap(build: Build) -> None:
    lab = build(PoolSpec(hosts=4, more=(("HAD_RESTART_LIMIT", 1000),)))
    day = Day(lab, random.Random(SEED))
    lab.start()
    lab.wait_for_leader()
    end = time.monotonic() + LENGTH
    while time.monotonic() < end:
        wait_until(
            lab.journal.running, lab.spec.settle_timeout + 2 * 15, lambda: "nobody runs a scheduler"
        )
        one_fault(day, (change_members, change_members, kill_part, power_off, cut))
    print("\n".join(day.told), f"\n{len(lab.journal.runs())} schedulers ran")

    def all_are_members() -> bool:
        """Return whether all hosts are members, and try to add the missing ones."""
        leader = lab.host(lab.newest_run().member)
        agreed = (leader.status() or {}).get("agreed") or {"now": {"members": ()}}
        missing = {host.name for host in lab.hosts} - set(agreed["now"]["members"])
        for name in missing:
            try_command(leader, "member", "add", name)
        return not missing

    wait_until(all_are_members, 120, lab.failure_report)
    lab.wait_for_leader(within=lab.spec.settle_timeout + 2 * 15)
    lab.assert_no_overlap()


@pytest.mark.timeout(LENGTH + 240)
@pytest.mark.release
def test_lost_and_restored_disks_with_changing_leases_cause_no_overlap(build: Build) -> None:
    lab = build(PoolSpec(more=(("HAD_RESTART_LIMIT", 1000),)))
    day = Day(lab, random.Random(SEED))
    faults = (forget_while_cut, forget_while_cut, lose_disk, restore_backup, new_lease, kill_part)
    lab.start()
    lab.wait_for_leader()
    end = time.monotonic() + LENGTH
    while time.monotonic() < end:
        # Wait for a scheduler before each fault. Its start may take twice the longest lease.
        wait_until(
            lab.journal.running, lab.spec.settle_timeout + 2 * 15, lambda: "nobody runs a scheduler"
        )
        one_fault(day, faults)
    print("\n".join(day.told), f"\n{len(lab.journal.runs())} schedulers ran")
    lab.wait_for_leader(within=lab.spec.settle_timeout + 2 * 15)
    # Terms may fall, because all members that knew the last term may have lost their disks.
    assert_no_overlap(lab.journal)


def change_hold(day: Day, host: Host) -> None:
    """Pause, disable or resume the pool during a fault."""
    one = day.dice.choice(day.lab.hosts)
    words = day.dice.choice(
        [
            ["pause", "--reason", "maintenance"],
            ["disable", "--on", one.name, "--reason", "a quiet weekend"],
            ["resume"],
        ]
    )
    run_during_a_fault(day, host, words)


@pytest.mark.timeout(LENGTH + 300)
@pytest.mark.release
def test_random_faults_during_pause_and_disable_cause_no_overlap(build: Build) -> None:
    lab = build(PoolSpec(more=(("HAD_RESTART_LIMIT", 1000),)))
    day = Day(lab, random.Random(SEED))
    lab.start()
    lab.wait_for_leader()
    end = time.monotonic() + LENGTH
    while time.monotonic() < end:
        one_fault(day, (change_hold, change_hold, kill_part, freeze_part, power_off, cut))
    print("\n".join(day.told), f"\n{len(lab.journal.runs())} schedulers ran")

    def is_free() -> bool:
        """Repeat `resume`, because the holder may have to reach a majority first."""
        views = [host.status() or {} for host in lab.hosts]
        if any(view.get("paused") for view in views):
            try_command(lab.hosts[0], "resume")
        return all(view.get("leader") and not view["paused"] for view in views)

    wait_until(is_free, 120, lab.failure_report)
    lab.wait_for_leader(within=lab.spec.settle_timeout + 2 * 15)
    lab.assert_no_overlap()
