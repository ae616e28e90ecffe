"""One member reports impossibly high terms, which must not affect the other members."""

from random import Random

import pytest

from hadelect.core.vocabulary import Arbitration, Name, Term
from tests.simulator.days.faults import Faults
from tests.simulator.days.swarm import bad_day, has_agreement
from tests.simulator.tests.false_terms import Liar, claims_random_terms, claims_term
from tests.simulator.world.world import World, pool_of
from tests.support.seeds import few_first

LIAR = Name("cm3")
NAMES = tuple(Name(f"cm{number}") for number in range(1, 6))
SETTLE_MS = 30_000  # New members that cannot decode a peer wait 15 s before they vote.


def settled(arbitration: Arbitration, term: int) -> World:
    """Return a settled pool of three in which LIAR always claims to know `term`."""
    core = Liar(LIAR, claims_term(term)).core()
    world = World(pool_of(3, 0, arbitration), 4, Faults(), core)
    for machine in world.machines.values():
        machine.power_on()
    world.run_for(SETTLE_MS)
    return world


def term_of(world: World) -> Term:
    assert has_agreement(world)
    daemon = world.machines[world.leaders()[0]].daemon
    assert daemon is not None
    return daemon.state.term


@pytest.mark.full
@pytest.mark.parametrize("arbitration", Arbitration)
@pytest.mark.parametrize("term", [2**32 + 64 + 64, 2**52, 2**53 - 1, 2**53])
def test_an_impossibly_high_term_does_not_raise_the_terms_of_others(
    arbitration: Arbitration, term: int
) -> None:
    """No decoder accepts a term above 2**53, so adopting it would prevent all later elections."""
    world = settled(arbitration, term)
    assert term_of(world) == 64
    world.machines[world.leaders()[0]].power_off()
    world.run_for(SETTLE_MS)
    assert (world.leaders(), term_of(world)) == ([Name("cm2")], 65)
    told = [line for line in world.log if f"impossibly high term {term}," in line]
    assert len(told) == 2  # Each of the two other members logs the false term once.


@pytest.mark.parametrize("arbitration", [Arbitration.NONE, Arbitration.MAJORITY])
@pytest.mark.parametrize("term", [2**53 + 1, 2**63 - 1, 2**64 - 1])
def test_a_member_with_undecodable_terms_does_not_disturb_the_election(
    arbitration: Arbitration, term: int
) -> None:
    assert term_of(settled(arbitration, term)) == 64


@pytest.mark.ci
@pytest.mark.parametrize("seed", few_first(range(10, 31), 1))
def test_no_day_with_a_liar_breaks_a_promise(seed: int) -> None:
    """The seeds avoid pools of two voters in mode majority.

    There, a member that has lost its record could learn the term only from the liar.
    """
    dice = Random(f"liar of {seed}")
    liar = dice.choice(NAMES[:3])
    others = tuple(name for name in NAMES if name != liar)
    always = claims_term(dice.choice((2**40, 2**52, 2**53)))
    bad_day(seed, Liar(liar, dice.choice((always, claims_random_terms(dice, others)))).core())
