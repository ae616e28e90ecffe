"""A member gives up a stream that losses keep silent, as a real one does."""

from hadelect.core.messages import Message
from hadelect.core.vocabulary import Arbitration, Name
from tests.simulator.network import TWO_LOOKS_MS, Stream
from tests.simulator.swarm import has_agreement
from tests.simulator.test_referees import settled_world
from tests.simulator.world import World

GIVEN_UP = "silent streams given up"
LEASE_MS = 3000


def lose_packet(world: World, source: str, to: str, length_ms: int) -> None:
    """The next message in this direction is lost again and again, for so long."""
    network = world.network
    carry = network._carry

    def carry_once_badly(stream: Stream, sender: Name, receiver: Name, message: Message) -> None:
        if (sender, receiver) == (source, to):
            network._carry, network.trip = carry, lambda: length_ms
        carry(stream, sender, receiver, message)
        vars(network).pop("trip", None)

    network._carry = carry_once_badly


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
