"""In mode none, both sides of a split may change the members. Their terms must still differ."""

from hadelect.core.events import ChangePool
from hadelect.core.vocabulary import TERM_STRIDE, Arbitration, Name
from tests.simulator.days.faults import Faults
from tests.simulator.days.replica_faults import ReplicaFaults, replicated
from tests.simulator.days.swarm import wait_for_equal_copies
from tests.simulator.world.replication import replicate
from tests.simulator.world.world import World, pool_of

CM1, CM2, CM3 = Name("cm1"), Name("cm2"), Name("cm3")
STEP_MS = 8_000


def set_members(world: World, leader: Name, *members: Name) -> None:
    machine = world.machines[leader]
    seen = machine.daemon.state.record.config.id
    machine.command(ChangePool(1, members, (), "new machines", seen))
    world.run_for(STEP_MS)


def test_a_new_member_does_not_get_the_term_offset_of_a_leader_beyond_a_split() -> None:
    """cm1 is cut off and still leads. The others remove cm1 and add cm3, which then leads.

    With cm1's offset, cm3 would lead under cm1's next term. Two different versions would then have
    one number, and two schedulers would have one fencing token.
    """
    faults = ReplicaFaults(write_ms=(2_000, 2_000))
    world = World(replicated(pool_of(3, 0, Arbitration.NONE), faults), 4, Faults())
    pool = replicate(world, faults)
    for machine in world.machines.values():
        machine.power_on()
    world.run_for(STEP_MS)
    set_members(world, CM1, CM1, CM2)
    world.cut([link for other in (CM2, CM3) for link in ((CM1, other), (other, CM1))])
    world.run_for(STEP_MS)
    set_members(world, CM2, CM2)
    set_members(world, CM2, CM2, CM3)
    world.machines[CM2].power_off()
    world.machines[CM1].kill_daemon()
    world.run_for(2 * STEP_MS)
    term_offsets = [world.machines[name].tree.term % TERM_STRIDE for name in (CM1, CM3)]
    assert term_offsets[0] != term_offsets[1]

    beyond = pool.stores[CM1].live
    world.heal()
    world.machines[CM2].power_on()
    world.run_for(STEP_MS)
    (leader,) = world.leaders()
    set_members(world, leader, CM1, CM2, CM3)
    wait_for_equal_copies(world)
    assert any(
        pool.referees.contents.contains(it, beyond) for it in pool.stores[CM1].catalog.asides
    )
