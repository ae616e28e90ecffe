"""`python -m tests.simulator.outages [STEP_MS]` sweeps network outages of 0.5 to 1.5 leases.

For each kind of pool and of outage, it prints the longest time without a scheduler after the
network's return, and how many outages have lost a write. The pools have the lease of `init`.
"""

import sys
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import permutations, product

from hadelect.core.events import Drain
from hadelect.core.vocabulary import Arbitration, Name
from tests.simulator.days.faults import Faults
from tests.simulator.days.replica_faults import ReplicaFaults, replicated
from tests.simulator.world.replication import replicate
from tests.simulator.world.world import World, pool_of

LEASE_MS = 12_000
LOOK_MS = 50
# In a flickering outage, one late heartbeat gets through, but no answer does.
FLICKER_BEFORE_END_MS, FLICKER_MS = 1500, 600


@dataclass(frozen=True)
class Outage:
    mode: Arbitration
    replicates: bool
    has_standby: bool  # If False, the standby is drained, so only the old leader can lead.
    hits_all: bool  # If False, only the leader's links fail.
    flickers: bool

    def __str__(self) -> str:
        return " ".join([self.mode.value, *(name for name, it in vars(self).items() if it is True)])


def outages() -> Iterator[Outage]:
    for mode in (Arbitration.MAJORITY, Arbitration.LOCK):
        for choices in product((False, True), repeat=4):
            yield Outage(mode, *choices)


def settled_pool(outage: Outage, seed: int) -> World:
    witnesses = int(outage.mode is Arbitration.MAJORITY)
    rules = pool_of(2, witnesses, outage.mode, lease_ms=LEASE_MS, margin_ms=LEASE_MS // 6)
    copies = ReplicaFaults(write_ms=(1000, 2000))
    # A member closes a stream that has been silent for a lease.
    faults = Faults(keepalive_ms=LEASE_MS)
    world = World(replicated(rules, copies) if outage.replicates else rules, seed, faults)
    if outage.replicates:
        replicate(world, copies)
    for machine in world.machines.values():
        machine.power_on()
    while not runs_scheduler(world):
        world.run_for(LOOK_MS)
    if not outage.has_standby:
        (standby,) = {*world.names[:2]} - {*world.leaders()}
        world.machines[standby].command(Drain(1, drained=True, because="maintenance"))
    world.run_for(world.dice.randint(3000, 7000))
    return world


def runs_scheduler(world: World) -> bool:
    return any(machine.tree for machine in world.machines.values())


def interrupt(world: World, leader: Name, outage: Outage, length_ms: int) -> None:
    links = [pair for pair in permutations(world.names, 2) if outage.hits_all or leader in pair]
    end = world.now + length_ms
    world.cut(links)
    world.files.hangs_for(world.names if outage.hits_all else (leader,), end)
    if outage.flickers:
        world.run_until(end - FLICKER_BEFORE_END_MS)
        world.heal()
        world.cut([pair for pair in links if pair[0] != leader])
        world.run_for(FLICKER_MS)
        world.cut(links)
        for one, other in links:
            world.network.leave(one, other)
    world.run_until(end)
    world.heal()


def harm_of(outage: Outage, length_ms: int) -> tuple[int, bool]:
    """Return the ms without a scheduler after the network's return, and whether writes are lost."""
    world = settled_pool(outage, seed=length_ms)
    (old,) = world.leaders()
    interrupt(world, old, outage, length_ms)
    pool, back, without_ms = world.replicas, world.now, 0
    written = pool.stores[old].live if pool else 0
    while world.now < back + LEASE_MS // 6 or not runs_scheduler(world):
        assert without_ms < 5 * LEASE_MS, "\n".join(world.log[-30:])
        without_ms += 0 if runs_scheduler(world) else LOOK_MS
        world.run_for(LOOK_MS)
    (leader,) = world.leaders()
    is_lost = pool and pool.referees.contents.first_missing(pool.stores[leader].live, written)
    return without_ms, bool(is_lost)


if __name__ == "__main__":
    lengths = range(LEASE_MS // 2, LEASE_MS * 3 // 2 + 1, int(sys.argv[1]) if sys.argv[1:] else 250)
    for kind in outages():
        harms = {length: harm_of(kind, length) for length in lengths}
        worst = max(harms, key=harms.__getitem__)
        losses = sum(is_lost for _, is_lost in harms.values())
        print(f"{kind}: {harms[worst][0]} ms after an outage of {worst} ms; {losses} lost writes")
