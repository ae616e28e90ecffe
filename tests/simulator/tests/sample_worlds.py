"""Simulated pools without replication, and faults that several tests put into them."""

from hadelect.core import member
from hadelect.core.events import Event, Received
from hadelect.core.frozen import replace
from hadelect.core.messages import Message
from hadelect.core.state import Decision, State
from hadelect.core.vocabulary import Arbitration, Millis, Name, Role, Rules
from tests.simulator.days.faults import Faults
from tests.simulator.days.swarm import has_agreement
from tests.simulator.world.network import Stream
from tests.simulator.world.world import REAL_CORE, Core, World, pool_of

SETTLE_MS = 6000
LEASE_MS = 3000


def booted_world(
    size: int = 3,
    arbitration: Arbitration = Arbitration.MAJORITY,
    core: Core = REAL_CORE,
    faults: Faults | None = None,
) -> World:
    world = World(pool_of(size, 0, arbitration), 4, faults or Faults())
    world.core = core
    for machine in world.machines.values():
        machine.power_on()
    return world


def settled_world(arbitration: Arbitration = Arbitration.MAJORITY, core: Core = REAL_CORE) -> World:
    world = booted_world(arbitration=arbitration, core=core)
    world.run_for(SETTLE_MS)
    assert has_agreement(world)
    world.referees.causes.entries.clear()
    world.referees.settle()
    return world


def deaf_leader_step(rules: Rules, state: State, event: Event, now: Millis) -> Decision:
    """Step with a bug: a leader ignores all messages."""
    if state.role is Role.LEADER and isinstance(event, Received):
        return Decision(replace(state, now=now))
    return member.step(rules, state, event, now)


def lose_packet(world: World, source: str, to: str, length_ms: int) -> None:
    """Delay the next message from `source` to `to` by `length_ms`, as repeated losses would."""
    network = world.network
    carry = network._carry

    def carry_once_badly(stream: Stream, sender: Name, receiver: Name, message: Message) -> None:
        if (sender, receiver) == (source, to):
            network._carry, network.trip = carry, lambda: length_ms
        carry(stream, sender, receiver, message)
        vars(network).pop("trip", None)

    network._carry = carry_once_badly
