"""Links that stay cut: whoever hears enough of the others leads, in mode none nobody beside it."""

from itertools import combinations, permutations
from random import Random

import pytest

from hadelect.core.vocabulary import LONGEST_LEASE_MS, Arbitration, Name
from tests.seeds import few_first
from tests.simulator.faults import Faults
from tests.simulator.world import World, pool_of

SETTLE_MS, LOOK_MS = 8_000, 50
LONGEST_MS = 12_000  # Three leases and some rounds; a pool with all links takes one lease.


def cut_some(world: World, dice: Random, among: list[Name]) -> None:
    """Some of the links among these, some of them in one direction only."""
    cuts = []
    for one, other in combinations(among, 2):
        both = [(one, other), (other, one)]
        cuts += dice.choice([[], [], [], both, both[:1], both[1:]])
    world.cut(cuts)


def could_lead(world: World, among: list[Name]) -> bool:
    """Whether one of them has links both ways to a majority."""
    cuts = world.network.cuts

    def reached(one: Name) -> int:
        return sum((one, other) not in cuts and (other, one) not in cuts for other in among)

    return max(map(reached, among)) > len(world.machines) // 2


REGRESSION_SEEDS = (17, 111, 175, 245)  # Once.


@pytest.mark.parametrize("seed", few_first([*REGRESSION_SEEDS, *range(16)], 4))
def test_a_dead_leader_is_replaced(seed: int) -> None:
    """Its links fail one after the other, then its power. No member keeps it alive by hearsay."""
    dice = Random(seed)
    world = World(pool_of(dice.choice((3, 4, 5, 7)), 0, Arbitration.MAJORITY), seed, Faults())
    for machine in world.machines.values():
        machine.power_on()
    world.run_for(SETTLE_MS)
    (leader,) = world.leaders()
    others = [name for name in world.machines if name != leader]
    cut_some(world, dice, others)
    for other in others:
        world.run_for(dice.randint(0, 700))
        world.cut([(leader, other), (other, leader)])
    world.machines[leader].power_off()
    began = world.now
    while could_lead(world, others) and not world.leaders():
        world.run_for(LOOK_MS)
        assert world.now - began < LONGEST_MS, world.log[-20:]


@pytest.mark.parametrize("seed", few_first(range(16), 4))
def test_who_hangs_together_has_one_leader(seed: int) -> None:
    """Mode none: all come back while only so many links are whole that they still hang together, at
    worst a chain of five. They tell each other of the senior leader; no other one stays.
    """
    dice = Random(seed)
    world = World(pool_of(dice.choice((4, 5)), 0, Arbitration.NONE), seed, Faults())
    joined = [dice.choice(world.names)]
    links = []
    for name in dice.sample(world.names, len(world.names)):
        if name not in joined:
            links.append({name, dice.choice(joined[-2:])})
            joined.append(name)
    world.cut(pair for pair in permutations(world.names, 2) if set(pair) not in links)
    for machine in world.machines.values():
        machine.power_on()
    world.run_for(LONGEST_MS)
    (tree,) = world.referees.running
    world.run_for(LONGEST_MS)
    assert world.referees.running == [tree], world.log[-20:]


@pytest.mark.parametrize("seed", range(4))
def test_two_that_hear_only_the_voters_do_not_split_them_for_ever(seed: int) -> None:
    """Two sites, a member and a witness in each; the members have no link. Each witness hears its
    own member first: whoever asks again must not do so in step with the other.
    """
    world = World(pool_of(2, 2, Arbitration.MAJORITY), seed, Faults())
    one, other, near_one, near_other = world.names
    world.cut([(one, other), (other, one)])
    for pair in permutations(world.names, 2):
        if set(pair) not in ({one, near_one}, {other, near_other}):
            world.network.longer[pair] = 20
    for machine in world.machines.values():
        machine.power_on()
    world.run_for(SETTLE_MS + LONGEST_LEASE_MS)  # Nobody hears all others: silent for so long.
    assert world.leaders(), world.log[-20:]
