"""Some members have trouble that shows only while they lead. This referee judges what follows.

Within one cooldown, no member begins to lead twice. If all head nodes have the trouble, the last
one may give the scheduler back once, because a member that seemed healthy has failed, too.
"""

from collections import Counter
from random import Random

from hadelect.core.events import MakeWay, ReadinessChanged, Retry
from hadelect.core.vocabulary import Name, Term
from tests.simulator.world.machine import SimulatedMachine
from tests.simulator.world.world import World

LOOK_MS = 200
NO_ADDRESS = "it cannot hold the service address"
TROUBLED = "rounds with trouble on leaders"


def loses_address(machine: SimulatedMachine) -> None:
    """Ask the leader to make way for another member, as HAD does without the service address."""
    daemon = machine.daemon
    assert daemon is not None
    daemon.run(daemon.feed, ReadinessChanged(NO_ADDRESS, is_unable=True))
    for name in daemon.rules.identity.members:
        if name != machine.name and daemon.state.leading and not daemon.state.leaving:
            daemon.run(daemon.feed, MakeWay(0, name, NO_ADDRESS))


def seems_well(machine: SimulatedMachine) -> None:
    if machine.daemon is not None and machine.daemon.state.fitness.unready:
        machine.daemon.run(machine.daemon.feed, ReadinessChanged(""))


TROUBLES = (loses_address, SimulatedMachine.controllee_exits)


def trouble_on_leaders(world: World, dice: Random) -> None:
    heads = [name for name, one in world.machines.items() if not one.rules.witness]
    troubled = dice.sample(heads, dice.randint(1, len(heads)))
    trouble = dice.choice(TROUBLES)
    cooldown_ms = world.referees.slowest.unfit_cooldown_ms
    world.say("", f"{trouble.__name__} whenever one of these leads: {' '.join(troubled)}")
    world.counters[TROUBLED] += 1
    terms: dict[Term, Name] = {}
    until = world.now + cooldown_ms
    while world.now < until:
        for machine in world.machines.values():
            if machine.tree is not None and machine.daemon is not None:
                terms[machine.tree.term] = machine.name
                if machine.name in troubled:
                    trouble(machine)
            else:
                seems_well(machine)
        world.run_for(LOOK_MS)
    if len(terms) > len(set(terms.values())) + (len(troubled) == len(heads)):
        world.referees.broken(f"the scheduler moves in circles: {Counter(terms.values())}")
    for machine in world.machines.values():
        seems_well(machine)
        machine.command(Retry(0, "the trouble is repaired"))
