"""A pool gets exactly one leader although some of its links stay cut."""

from itertools import combinations, permutations
from random import Random

import pytest

from hadelect.core.vocabulary import LONGEST_LEASE_MS, Arbitration, Name
from tests.simulator.days.faults import Faults
from tests.simulator.world.world import World, pool_of
from tests.support.seeds import few_first

SETTLE_MS, LOOK_MS = 8_000, 50
LONGEST_MS = 12_000  # Three leases and some rounds; a pool with all links takes one lease.


def cut_some(world: World, dice: Random, among: list[Name]) -> None:
    """Cut random links among these members, some in only one direction."""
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


REGRESSION_SEEDS = (17, 111, 175, 245)  # These seeds once gave no new leader.


@pytest.mark.parametrize("seed", few_first([*REGRESSION_SEEDS, *range(16)], 4))
def test_a_dead_leader_is_replaced(seed: int) -> None:
    """Members with partial links must not keep telling each other that the leader is alive."""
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
def test_members_connected_only_through_others_have_one_scheduler_in_mode_none(seed: int) -> None:
    """The working links form a random tree, at worst a chain of five members."""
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
def test_two_candidates_without_a_link_do_not_split_the_votes_for_ever(seed: int) -> None:
    """Each witness hears its own site's candidate first, so the retries must not stay in step."""
    world = World(pool_of(2, 2, Arbitration.MAJORITY), seed, Faults())
    one, other, near_one, near_other = world.names
    world.cut([(one, other), (other, one)])
    for pair in permutations(world.names, 2):
        if set(pair) not in ({one, near_one}, {other, near_other}):
            world.network.longer[pair] = 20
    for machine in world.machines.values():
        machine.power_on()
    # A new member that misses a peer waits for the longest lease before it votes.
    world.run_for(SETTLE_MS + LONGEST_LEASE_MS)
    assert world.leaders(), world.log[-20:]
