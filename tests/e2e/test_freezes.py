"""Processes that freeze and thaw: a frozen leader has lost its scheduler before another starts."""

import signal
import time

import pytest

from tests.e2e.faults import proves
from tests.e2e.host import Part
from tests.e2e.lab import Build, Lab, PoolSpec
from tests.processes import frozen, signal_each

ANY_PART = pytest.mark.parametrize(
    "part", [Part.DAEMON, Part.SUPERVISOR, Part.INIT], ids=lambda part: part.value
)
AWAKE = 0.5  # What a machine that wakes may take until its old scheduler is dead.
EACH_PART = pytest.mark.parametrize(
    "part",
    [
        pytest.param(Part.DAEMON, marks=proves("daemon_frozen")),
        pytest.param(Part.SUPERVISOR, marks=proves("supervisor_frozen")),
        pytest.param(Part.INIT, marks=proves("init_frozen")),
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


@proves("short_freeze")
@ANY_PART
def test_frozen_for_half_a_lease(build: Build, mode: str, part: Part) -> None:
    """A pause of half a lease: whoever runs afterwards, never two."""
    lab = build(PoolSpec(mode))
    lab.start()
    lab.wait_for_leader()
    freeze_shortly(lab, part)


@EACH_PART
@pytest.mark.both_modes
@pytest.mark.all_variants
def test_frozen_for_three_leases(build: Build, mode: str, part: Part) -> None:
    """A pause of three leases: others take over, and what thaws finds its scheduler gone."""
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


@proves("short_freeze")
def test_a_short_pause_of_the_daemon_moves_nobody(build: Build, mode: str) -> None:
    """With a lease of 15 s a daemon that is paused for half of it keeps its scheduler."""
    lab = build(PoolSpec(mode))
    lab.start()
    lab.switch_to_long_lease(lease=15)
    before = lab.newest_run()
    freeze_shortly(lab, Part.DAEMON)
    assert lab.newest_run().pid == before.pid


@proves("standby_frozen")
def test_a_frozen_standby_moves_nobody(build: Build, mode: str) -> None:
    """A standby frozen for three leases comes back to the same leader and the same scheduler."""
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
@proves("daemon_and_supervisor_frozen")
@pytest.mark.both_modes
def test_daemon_and_supervisor_frozen(build: Build, mode: str) -> None:
    """Both stopped for two leases: the init alone keeps the deadline, and another leads."""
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


@proves("machine_suspended")
@pytest.mark.both_modes
def test_the_leaders_machine_sleeps(build: Build, mode: str) -> None:
    """Every process of the leader's machine is stopped for three leases: another leads; when it
    wakes, its scheduler dies at once. For that moment there may be two, which is said in the page.
    """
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
    beside = max(0, old.last - wakes) / 1e9  # It wrote nothing while it slept.
    print(f"two for {beside * 1000:.0f} ms after the machine woke")
    assert beside < AWAKE, lab.failure_report()
