"""Processes that freeze and thaw: a frozen leader has lost its scheduler before another starts."""

import signal
import time

import pytest

from tests.e2e.host import Part
from tests.e2e.lab import Build, Lab, PoolSpec
from tests.support.processes import frozen, signal_each

ANY_PART = pytest.mark.parametrize(
    "part", [Part.DAEMON, Part.SUPERVISOR, Part.INIT], ids=lambda part: part.value
)
AWAKE = 0.5  # The seconds for which the old scheduler may run after its machine wakes.
EACH_PART = pytest.mark.parametrize(
    "part",
    [
        Part.DAEMON,
        Part.SUPERVISOR,
        Part.INIT,
    ],
    ids=lambda part: part.value,
)


def freeze_shortly(lab: Lab, part: Part) -> None:
    """SIGSTOP one part of the leader for half a lease, then SIGCONT."""
    pid = lab.host(lab.newest_run().member).pid(part)
    with frozen(pid):
        time.sleep(lab.lease / 2)
    lab.wait_for_one_scheduler()
    lab.assert_no_overlap()


@ANY_PART
def test_a_freeze_of_half_a_lease_causes_no_overlap(build: Build, mode: str, part: Part) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    lab.wait_for_leader()
    freeze_shortly(lab, part)


@EACH_PART
@pytest.mark.both_modes
@pytest.mark.all_variants
def test_a_freeze_of_three_leases_starts_a_new_scheduler_without_overlap(
    build: Build, mode: str, part: Part
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    lab.wait_for_leader()
    before = lab.newest_run()
    pid = lab.host(before.member).pid(part)
    with frozen(pid):
        after = lab.wait_for_run_after(before)
        if part is not Part.INIT:
            assert after.member != before.member
        time.sleep(3 * lab.spec.lease)
    lab.wait_for_one_scheduler()
    lab.assert_no_overlap()


def test_a_daemon_that_is_frozen_for_half_a_lease_keeps_its_scheduler(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    lab.switch_to_long_lease(lease=15)
    before = lab.newest_run()
    freeze_shortly(lab, Part.DAEMON)
    assert lab.newest_run().pid == before.pid


def test_a_frozen_standby_does_not_move_the_scheduler(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease(lease=5)
    before = lab.newest_run()
    standby = lab.peers(leader)[0]
    with frozen(standby.pid(Part.DAEMON)):
        time.sleep(3 * lab.lease)
    assert lab.wait_for_one_scheduler() is leader
    assert lab.newest_run().pid == before.pid
    lab.assert_no_overlap()


@pytest.mark.ci
@pytest.mark.both_modes
def test_the_init_kills_the_scheduler_in_time_if_daemon_and_supervisor_are_frozen(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease()
    before, doomed = lab.newest_run(), leader.controllees()
    leader.signal(signal.SIGSTOP, Part.DAEMON, Part.SUPERVISOR)
    assert lab.wait_for_run_after(before).member != leader.name
    assert not set(doomed) & set(leader.controllees())
    time.sleep(lab.lease)
    signal_each([leader.pid(Part.SUPERVISOR), *leader.daemons()], signal.SIGCONT)
    lab.wait_for_one_scheduler()
    lab.assert_no_overlap()


@pytest.mark.both_modes
def test_a_suspended_leader_is_replaced_and_kills_its_scheduler_on_waking(
    build: Build, mode: str
) -> None:
    """Two schedulers may run for a moment, which is a documented limit."""
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.wait_for_leader()
    before = lab.newest_run()
    with leader.suspended():
        assert lab.wait_for_run_after(before).member != leader.name
        time.sleep(2 * lab.spec.lease)
        wakes = time.monotonic_ns()
    lab.wait_for_one_scheduler()
    old = next(run for run in lab.journal.runs() if run.pid == before.pid)
    # The old scheduler wrote nothing while it was suspended.
    beside = max(0, old.last - wakes) / 1e9
    print(f"two for {beside * 1000:.0f} ms after the machine woke")
    assert beside < AWAKE, lab.failure_report()
