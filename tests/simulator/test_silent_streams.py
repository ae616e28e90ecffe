"""A member gives up a stream that losses keep silent, as a real one does."""

from hadelect.core.vocabulary import Arbitration, Name
from tests.simulator.network import TWO_LOOKS_MS
from tests.simulator.sample_worlds import LEASE_MS, lose_packet, settled_world
from tests.simulator.swarm import has_agreement

GIVEN_UP = "silent streams given up"


def test_a_silent_stream_is_given_up() -> None:
    """Two standbys send no probes. Their stream works again after a lease and two looks."""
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
    """A shorter stall loses no message."""
    world = settled_world(Arbitration.MAJORITY)
    lose_packet(world, "cm2", "cm3", LEASE_MS + TWO_LOOKS_MS - 100)
    world.run_for(4 * LEASE_MS)
    assert world.counters[GIVEN_UP] == 0
