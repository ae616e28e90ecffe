"""Networks that lose one direction, or one protocol."""

import time
from collections.abc import Callable

import pytest

from tests.e2e.host import Host, Part
from tests.e2e.lab import Build, Lab, PoolSpec
from tests.e2e.time_limits import HowLong
from tests.support.waiting import wait_until


@pytest.mark.parametrize("outwards", [True, False], ids=["from the leader", "to the leader"])
@pytest.mark.both_modes
def test_one_scheduler_is_left_after_the_leader_loses_one_direction(
    build: Build, mode: str, outwards: bool
) -> None:
    """In mode none, each side may run a scheduler until the network is repaired."""
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.wait_for_leader()
    before = lab.newest_run()
    ways = [(leader.number, peer.number) for peer in lab.peers(leader)]
    ways = ways if outwards else [(target, source) for source, target in ways]
    for source, target in ways:
        lab.net.block(source, target)
    if mode == "majority":
        assert lab.wait_for_run_after(before).member != leader.name
    time.sleep(3 * lab.spec.lease)
    if mode == "majority":
        assert lab.wait_for_single_run().member != leader.name
    else:
        wait_until(lab.journal.running, lab.spec.settle_timeout, lambda: "nobody runs")
    for source, target in ways:
        lab.net.unblock(source, target)
    lab.wait_for_one_scheduler()
    if mode == "majority":
        lab.assert_no_overlap()


def test_the_scheduler_stays_when_a_firewall_drops_established_connections(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease(lease=5)
    before = lab.newest_run()
    lab.net.drop_connections(leader.number)
    time.sleep(2 * lab.lease)
    assert lab.wait_for_one_scheduler() is leader
    assert lab.newest_run().pid == before.pid
    lab.assert_no_overlap()


def crash(lab: Lab, leader: Host, deaf: Callable[[list[Host]], list[Host]]) -> None:
    """Kill the leader's daemon, and drop its death notice to the peers that `deaf` selects."""
    before = lab.newest_run()
    for peer in deaf(lab.peers(leader)):
        lab.net.lose_udp(leader.number, peer.number)
    leader.kill(Part.DAEMON)
    lab.wait_for_run_after(before, within=HowLong.LEASE.within(lab.spec))


@pytest.mark.both_modes
def test_a_failover_waits_for_no_lease_if_one_standby_gets_the_death_notice(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    crash(lab, lab.switch_to_long_lease(), lambda peers: peers[:1])
    lab.assert_gaps_below(HowLong.AT_ONCE.leases * lab.lease)
    lab.wait_for_one_scheduler()
    lab.assert_no_overlap()


@pytest.mark.both_modes
def test_a_failover_happens_even_if_no_standby_gets_the_death_notice(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    crash(lab, lab.wait_for_leader(), lambda peers: peers)
    lab.wait_for_one_scheduler()
    lab.assert_no_overlap()
