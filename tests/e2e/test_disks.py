"""A member's disk is full, read-only, hung or gone."""

import contextlib
import fcntl
import os
import signal
import time

import pytest

from hadelect.had.replication_client import SILENT_SECONDS
from tests.e2e.disks import Disk, Failure
from tests.e2e.host import ROOT, Host, Part
from tests.e2e.lab import Build, Lab, PoolSpec
from tests.net.reflection_client import methods_at
from tests.support.waiting import wait_until

EVERY_FAILURE = pytest.mark.parametrize(
    "failure",
    [
        Failure.FULL,
        Failure.READ_ONLY,
        Failure.HUNG,
        Failure.REMOVED,
    ],
    ids=lambda failure: failure.value,
)


def on_disks(lab: Lab) -> dict[Host, Disk]:
    """Put each host's HAD_STATE_DIR on a disk of its own."""
    disks = {host: lab.disk() for host in lab.hosts}
    for host, disk in disks.items():
        host.configure({**lab.settings(host), "HAD_STATE_DIR": disk.state})
    return disks


@EVERY_FAILURE
@pytest.mark.both_modes
def test_a_leader_goes_on_with_a_failed_state_directory_and_can_be_replaced(
    build: Build, mode: str, failure: Failure
) -> None:
    lab = build(PoolSpec(mode))
    disks = on_disks(lab)
    lab.start()
    leader = lab.switch_to_long_lease(lease=5)
    before = lab.newest_run()
    disks[leader].fail(failure)
    time.sleep(3 * lab.lease)
    assert lab.wait_for_single_run().pid == before.pid, "the scheduler has moved"
    leader.kill(Part.DAEMON)
    assert lab.wait_for_run_after(before).member != leader.name
    lab.wait_for_leader(*lab.peers(leader))
    disks[leader].repair()
    if failure is Failure.READ_ONLY:
        leader.power_off()
        disks[leader].replace()
        leader.start()
    lab.wait_for_one_scheduler()
    lab.assert_no_overlap()


@EVERY_FAILURE
def test_a_standbys_failed_state_directory_neither_causes_nor_blocks_a_failover(
    build: Build, mode: str, failure: Failure
) -> None:
    lab = build(PoolSpec(mode))
    disks = on_disks(lab)
    lab.start()
    leader = lab.switch_to_long_lease(lease=5)
    before = lab.newest_run()
    broken = lab.peers(leader)[0]
    disks[broken].fail(failure)
    time.sleep(2 * lab.lease)
    assert lab.wait_for_single_run().pid == before.pid
    leader.kill(Part.DAEMON)
    after = lab.wait_for_run_after(before)
    if failure in (Failure.READ_ONLY, Failure.HUNG):
        assert after.member != broken.name, "a member leads that cannot store its vote"
    lab.wait_for_single_run()
    lab.assert_no_overlap()


@pytest.mark.parametrize(
    "failure", [Failure.FULL, Failure.READ_ONLY], ids=lambda failure: failure.value
)
def test_a_dead_scheduler_restarts_on_a_full_disk_and_moves_from_a_read_only_one(
    build: Build, mode: str, failure: Failure
) -> None:
    lab = build(PoolSpec(mode))
    disks = on_disks(lab)
    lab.start()
    leader = lab.switch_to_long_lease()
    before = lab.newest_run()
    disks[leader].fail(failure)
    leader.kill(Part.CONTROLLEE)
    after = lab.wait_for_run_after(before)
    if failure is Failure.FULL:
        assert after.member == leader.name
    else:
        assert after.member != leader.name
        said = "cannot be started here again"
        wait_until(lambda: said in leader.log.read_text(), lab.spec.settle_timeout, leader.tail)
    lab.wait_for_single_run()
    lab.assert_no_overlap()


def test_a_blocked_stderr_neither_causes_nor_blocks_a_failover(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode))
    with contextlib.ExitStack() as pipes:
        for host in lab.hosts:
            read_end, host.stderr = pipe_of_one_page()
            pipes.callback(os.close, host.stderr)
            pipes.callback(os.close, read_end)
            fill(host.stderr)
        lab.start()
        leader = lab.switch_to_long_lease(lease=5)
        before = lab.newest_run()
        time.sleep(3 * lab.lease)
        assert lab.wait_for_leader() is leader
        assert lab.wait_for_single_run().pid == before.pid
        leader.kill(Part.DAEMON)
        assert lab.wait_for_run_after(before).member != leader.name
        lab.wait_for_one_scheduler()
        for host in lab.hosts:
            assert host.end() == 0
    lab.assert_no_overlap()


def pipe_of_one_page() -> tuple[int, int]:
    read_end, write_end = os.pipe2(os.O_CLOEXEC)
    fcntl.fcntl(write_end, fcntl.F_SETPIPE_SZ, 4096)
    return read_end, write_end


def fill(pipe: int) -> None:
    """Fill the pipe, so that the next write to it blocks."""
    os.set_blocking(pipe, False)
    with contextlib.suppress(BlockingIOError):
        while True:
            os.write(pipe, b"x")
    os.set_blocking(pipe, True)


def test_a_log_on_a_hung_disk_neither_causes_nor_blocks_a_failover(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode))
    disks = {host: lab.disk() for host in lab.hosts}
    for host, disk in disks.items():
        host.configure({**lab.settings(host), "HAD_LOG": disk.path / "had.log"})
    lab.start()
    leader = lab.switch_to_long_lease(lease=5)
    before = lab.newest_run()
    for disk in disks.values():
        disk.fail(Failure.HUNG)
    time.sleep(3 * lab.lease)
    assert lab.wait_for_leader() is leader
    assert lab.newest_run().pid == before.pid
    leader.kill(Part.DAEMON)
    assert lab.wait_for_run_after(before).member != leader.name
    for disk in disks.values():
        disk.repair()
    lab.wait_for_one_scheduler()
    lab.assert_no_overlap()


@pytest.mark.ci
def test_hads_event_loop_makes_no_file_access_or_name_lookup_that_could_block(replicated, tmp_path):
    """file_spy/sitecustomize.py writes each such call to the report."""
    pool = replicated(
        "majority",
        HAD_SERVICE_ADDRESS="10.77.0.100/24",
        NEGOTIATOR_USER="root",
        NEGOTIATOR_READY="/bin/true",
    )
    lab, report = pool.lab, tmp_path / "report"
    for host in lab.hosts:
        host.environment = {
            "PYTHONPATH": f"{ROOT}/tests/e2e/file_spy:{ROOT}",
            "FILE_SPY": str(report),
        }
    leader = pool.start_and_wait()
    for page in ("/", "/metrics", "/timeline.json"):
        assert leader.get(page)[0] == 200
    for command in ("explain", "history", "reload", "handover"):
        assert leader.cli(command).returncode == 0
    assert "hadelect.v1.Control.Status" in methods_at(f"unix:{leader.home}/state/control.sock")
    assert "hadelect.v1.State.List" in methods_at(f"unix:{leader.home}/state/replication.sock")
    leader = lab.wait_for_leader()
    leader.replication.send_signal(signal.SIGSTOP)  # As if it waited for a stalled disk.
    time.sleep(2 * SILENT_SECONDS)
    leader.replication.send_signal(signal.SIGCONT)
    lab.net.cut(leader.number)
    lab.wait_for_leader(*lab.peers(leader))
    lab.net.mend(leader.number)
    lab.wait_for_leader()
    assert report.read_text() == ""
