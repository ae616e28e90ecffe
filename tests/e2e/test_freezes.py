"""Processes that freeze and thaw: a frozen leader has lost its scheduler before another starts."""

import signal
import time

import pytest

from tests.e2e.faults import proves
from tests.e2e.host import Part
from tests.e2e.lab import Build, Lab, Pool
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
    pid = lab.host(lab.ran().member).pid(part)
    with frozen(pid):
        time.sleep(lab.lease / 2)
    lab.one()
    lab.never_two()


@proves("short_freeze")
@ANY_PART
def test_frozen_for_half_a_lease(build: Build, mode: str, part: Part) -> None:
    """A pause of half a lease: whoever runs afterwards, never two."""
    lab = build(Pool(mode))
    lab.start()
    lab.settled()
    freeze_shortly(lab, part)


@EACH_PART
@pytest.mark.both_modes
@pytest.mark.all_variants
def test_frozen_for_three_leases(build: Build, mode: str, part: Part) -> None:
    """A pause of three leases: others take over, and what thaws finds its scheduler gone."""
    lab = build(Pool(mode))
    lab.start()
    lab.settled()
    before = lab.ran()
    pid = lab.host(before.member).pid(part)
    with frozen(pid):
        after = lab.moved(before)
        if part is not Part.INIT:
            assert after.member != before.member
        time.sleep(3 * lab.pool.lease)
    lab.one()
    lab.never_two()


@proves("short_freeze")
def test_a_short_pause_of_the_daemon_moves_nobody(build: Build, mode: str) -> None:
    """With a lease of 15 s a daemon that is paused for half of it keeps its scheduler."""
    lab = build(Pool(mode))
    lab.start()
    lab.calm(lease=15)
    before = lab.ran()
    freeze_shortly(lab, Part.DAEMON)
    assert lab.ran().pid == before.pid


@proves("standby_frozen")
def test_a_frozen_standby_moves_nobody(build: Build, mode: str) -> None:
    """A standby frozen for three leases comes back to the same leader and the same scheduler."""
    lab = build(Pool(mode))
    lab.start()
    leader = lab.calm(lease=5)
    before = lab.ran()
    standby = lab.peers(leader)[0]
    with frozen(standby.pid(Part.DAEMON)):
        time.sleep(3 * lab.lease)
    assert lab.one() is leader
    assert lab.ran().pid == before.pid
    lab.never_two()


@pytest.mark.ci
@proves("daemon_and_supervisor_frozen")
@pytest.mark.both_modes
def test_daemon_and_supervisor_frozen(build: Build, mode: str) -> None:
    """Both stopped for two leases: the init alone keeps the deadline, and another leads."""
    lab = build(Pool(mode))
    lab.start()
    leader = lab.calm()
    before, doomed = lab.ran(), leader.controllees()
    leader.signal(signal.SIGSTOP, Part.DAEMON, Part.SUPERVISOR)
    assert lab.moved(before).member != leader.name
    assert not set(doomed) & set(leader.controllees())
    time.sleep(lab.lease)
    signal_each([leader.pid(Part.SUPERVISOR), *leader.daemons()], signal.SIGCONT)
    lab.one()
    lab.never_two()


@proves("machine_suspended")
@pytest.mark.both_modes
def test_the_leaders_machine_sleeps(build: Build, mode: str) -> None:
    """Every process of the leader's machine is stopped for three leases: another leads; when it
    wakes, its scheduler dies at once. For that moment there may be two, which is said in the page.
    """
    lab = build(Pool(mode))
    lab.start()
    leader = lab.settled()
    before = lab.ran()
    with leader.suspended():
        assert lab.moved(before).member != leader.name
        time.sleep(2 * lab.pool.lease)
        wakes = time.monotonic_ns()
    lab.one()
    old = next(run for run in lab.journal.runs() if run.pid == before.pid)
    beside = max(0, old.last - wakes) / 1e9  # It wrote nothing while it slept.
    print(f"two for {beside * 1000:.0f} ms after the machine woke")
    assert beside < AWAKE, lab.story()
