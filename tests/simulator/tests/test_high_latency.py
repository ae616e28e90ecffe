"""Members far from each other: an answer may take longer than a candidate's round."""

from itertools import permutations

import pytest

from hadelect.core.vocabulary import Arbitration
from tests.simulator.days.faults import Faults
from tests.simulator.world.world import World, pool_of

ELECTED_MS = 8_000  # Two leases and some rounds.


def elected(world: World) -> bool:
    for machine in world.machines.values():
        machine.power_on()
    world.run_for(ELECTED_MS)
    return bool(world.leaders())


@pytest.mark.parametrize("way_ms", [100, 300])
def test_a_far_witness_is_waited_for(way_ms: int) -> None:
    """The standby refuses at once. The candidate must not retry before the witness can answer."""
    world = World(pool_of(2, 1, Arbitration.MAJORITY), 0, Faults())
    for pair in permutations(world.names, 2):
        if world.names[-1] in pair:
            world.network.longer[pair] = way_ms
    world.machines[world.names[1]].disk.full = True
    assert elected(world), world.log[-20:]


@pytest.mark.parametrize("way_ms", [260, 600])
@pytest.mark.parametrize("mode", list(Arbitration))
def test_a_leader_is_elected_when_all_links_are_slow(mode: Arbitration, way_ms: int) -> None:
    """A late answer to an earlier request tells the candidate how long to wait."""
    assert elected(World(pool_of(3, 0, mode), 0, Faults(delay_ms=(way_ms, way_ms + 5))))
