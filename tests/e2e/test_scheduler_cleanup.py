"""Schedulers that are hard to kill, and pids that have been reused."""

import json
import mmap
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from hadelect.config.schema import LONG_LEASE
from hadelect.supervisor import double_slot_file, previous_run
from tests.e2e.disks import Disk, Failure
from tests.e2e.host import Host, Part
from tests.e2e.lab import Build, Lab, PoolSpec
from tests.e2e.scheduler import HUGE
from tests.e2e.time_limits import HowLong
from tests.support.waiting import wait_until


def resident(host: Host) -> int:
    """Return the resident memory of the host's scheduler, in bytes."""
    statm = [Path(f"/proc/{pid}/statm").read_text().split() for pid in host.controllees()]
    return sum(int(pages) for _, pages, *_ in statm) * mmap.PAGESIZE


@pytest.mark.parametrize("manner", ["fork_bomb", "huge"])
def test_a_fork_bomb_or_a_huge_scheduler_is_gone_before_the_next_one_starts(
    build: Build, mode: str, manner: str
) -> None:
    lab = build(PoolSpec(mode, manner=manner))
    lab.start()
    leader = lab.switch_to_long_lease()
    if manner == "huge":
        wait_until(
            lambda: resident(leader) > HUGE, 90, lambda: f"it has only {resident(leader)} bytes"
        )
    before, doomed = lab.newest_run(), set(leader.controllees())
    leader.kill(Part.DAEMON)
    assert lab.wait_for_run_after(before, HowLong.LEASE.within(lab.spec)).member != leader.name
    assert not doomed & set(leader.controllees())
    lab.wait_for_single_run()
    lab.assert_no_overlap()


@pytest.fixture
def stuck(build: Build, mode: str) -> tuple[Lab, Disk]:
    """A lab whose schedulers write to a disk that is about to hang."""
    lab = build(PoolSpec(mode, manner="writes_to_a_disk"))
    disk = lab.disk()
    for host in lab.hosts:
        file = disk.path / str(host.number)
        host.configure({**lab.settings(host), "NEGOTIATOR_ENVIRONMENT": f"DISK={file}"})
    lab.start()
    return lab, disk


def says_stop_failed(host: Host) -> bool:
    """Search the log, too, because the status lacks stop_failed while the member's role is PRE."""
    return "stop_failed" in json.dumps(host.status()) or "stop_failed" in host.log.read_text()


def test_a_crashed_leader_with_an_unkillable_scheduler_is_replaced_and_reports_it(
    stuck: tuple[Lab, Disk],
) -> None:
    lab, disk = stuck
    leader = lab.wait_for_leader()
    before, doomed = lab.newest_run(), set(leader.controllees())
    disk.fail(Failure.HUNG)
    leader.kill(Part.DAEMON)
    # The new scheduler starts, although it soon hangs on the same disk.
    assert lab.wait_for_run_after(before, HowLong.LEASE.within(lab.spec)).member != leader.name
    assert doomed & set(leader.controllees()), "it should be in state D"
    wait_until(
        lambda: says_stop_failed(leader), lab.spec.settle_timeout, lambda: f"{leader} says nothing"
    )
    disk.repair()
    lab.wait_for_one_scheduler()
    lab.assert_no_overlap()


def test_a_handover_waits_while_the_old_scheduler_cannot_be_killed(stuck: tuple[Lab, Disk]) -> None:
    lab, disk = stuck
    leader = lab.switch_to_long_lease(lease=5)
    before, target = lab.newest_run(), lab.peers(leader)[0]
    disk.fail(Failure.HUNG)
    order = subprocess.Popen(
        leader.command("handover", "--to", target.name, "--wait", "30"),
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    wait_until(
        lambda: says_stop_failed(leader),
        15 + lab.spec.settle_timeout,
        lambda: f"{leader} says nothing",
    )
    time.sleep(2 * lab.lease)
    assert lab.newest_run().pid == before.pid, "a second scheduler has started"
    disk.repair()
    assert lab.wait_for_run_after(before).member == target.name
    order.wait(40)
    lab.wait_for_one_scheduler()
    lab.assert_no_overlap()


def test_a_hung_scheduler_on_a_shared_state_is_awaited_until_its_machine_is_silent(
    build: Build, tmp_path: Path
) -> None:
    lab = build(PoolSpec("majority", manner="writes_to_a_disk", more=(("STATE_FILE", tmp_path),)))
    disk = lab.disk()
    for host in lab.hosts:
        host.environment["DISK"] = str(disk.path / str(host.number))
    lab.start()
    # The restarted HAD must report the hang before the lease ends. This is the lease for a queue.
    old = lab.switch_to_long_lease(lease=LONG_LEASE)
    before, other = lab.newest_run(), lab.peers(old)[0]
    disk.fail(Failure.HUNG)
    time.sleep(1)  # The scheduler begins its next write.
    old.kill(Part.DAEMON)
    wait_until(lambda: "[start_refused]" in other.cli("status").stdout, 60, other.tail)
    old.signal(signal.SIGTERM, Part.SUPERVISOR)
    wait_until(lambda: "[unreachable]" in other.cli("status").stdout, 60, other.tail)
    time.sleep(2 * lab.lease)
    assert lab.newest_run().pid == before.pid, "a second scheduler has started"
    lab.net.cut(old.number)
    assert lab.wait_for_run_after(before, 60).member != old.name
    disk.repair()


@pytest.fixture
def bystander() -> Iterator[subprocess.Popen[bytes]]:
    process = subprocess.Popen(["sleep", "600"])
    yield process
    process.kill()
    process.wait()


def test_a_reused_pid_is_not_touched(
    build: Build, mode: str, bystander: subprocess.Popen[bytes]
) -> None:
    """The record of the previous run names a pid that now belongs to another process."""
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.wait_for_leader()
    before = lab.newest_run()
    leader.power_off()
    record = leader.home / "state" / previous_run.FILE
    named = previous_run.read(str(record))
    assert named["boot_id"] == Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    double_slot_file.create(str(record), json.dumps({**named, "pid": bystander.pid}).encode())
    lab.wait_for_run_after(before)
    leader.start()
    lab.wait_for_one_scheduler()
    assert bystander.poll() is None
    lab.assert_no_overlap()
