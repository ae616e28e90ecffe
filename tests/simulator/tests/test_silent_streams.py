"""A simulated member reconnects a stream that lost packets have stalled, as a real one does."""

from hadelect.core.vocabulary import Arbitration, Name
from tests.simulator.days.swarm import has_agreement
from tests.simulator.tests.sample_worlds import LEASE_MS, lose_packet, settled_world
from tests.simulator.world.network import TWO_LOOKS_MS

GIVEN_UP = "silent streams given up"


def test_a_silent_stream_is_given_up() -> None:
    """Standbys do not probe each other, so only this timeout can repair their stream."""
    world = settled_world(Arbitration.MAJORITY)
    lose_packet(world, "cm2", "cm3", 60_000)
    world.run_for(LEASE_MS + TWO_LOOKS_MS - 100)
    assert world.counters[GIVEN_UP] == 0
    world.run_for(1200)
    assert world.counters[GIVEN_UP] == 1
    world.machines[Name("cm1")].power_off()
    world.run_for(2 * LEASE_MS)
    assert has_agreement(world)


def test_a_stream_that_recovers_in_time_stays() -> None:
    world = settled_world(Arbitration.MAJORITY)
    lose_packet(world, "cm2", "cm3", LEASE_MS + TWO_LOOKS_MS - 100)
    world.run_for(4 * LEASE_MS)
    assert world.counters[GIVEN_UP] == 0
