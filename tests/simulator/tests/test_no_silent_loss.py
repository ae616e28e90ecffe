"""Stories in which hadelect once lost writes without a warning."""

import pytest

from hadelect.core.events import Shutdown
from hadelect.core.replication.effects import Concern
from hadelect.core.vocabulary import Arbitration
from tests.simulator.days.faults import Faults
from tests.simulator.days.replica_faults import ReplicaFaults, replicated
from tests.simulator.tests.sample_replicas import CM1, CM2, SETTLE_MS, settled_pool
from tests.simulator.world.replication import replicate
from tests.simulator.world.world import World, pool_of

MODES = (Arbitration.NONE, Arbitration.MAJORITY, Arbitration.LOCK)


@pytest.mark.parametrize("mode", MODES)
def test_a_member_that_never_had_a_copy_does_not_start_on_nothing(mode: Arbitration) -> None:
    """cm2's replication daemon hangs from the beginning. Then both head nodes lose power."""
    faults, witnesses = ReplicaFaults(is_negotiator=True), int(mode is Arbitration.MAJORITY)
    world = World(replicated(pool_of(2, witnesses, mode), faults), 4, Faults())
    pool = replicate(world, faults)
    for machine in world.machines.values():
        machine.power_on()
    while pool.daemon_of(CM2) is None:
        world.run_for(1)
    pool.daemon_of(CM2).sigstop()
    world.run_for(SETTLE_MS)
    for name in (CM1, CM2):
        world.machines[name].power_off()
    world.machines[CM2].power_on()
    world.run_for(2 * SETTLE_MS)
    assert world.machines[CM2].tree is None


@pytest.mark.full
@pytest.mark.parametrize("mode", MODES)
def test_a_negotiators_stop_that_cannot_hand_over_one_write_raises_an_alarm(mode) -> None:
    pool = settled_pool(mode=mode, faults=ReplicaFaults(is_negotiator=True))
    world, side = pool.world, pool.sides[CM1]
    side.daemon.sigstop()
    side.writer.write()
    side.machine.command(Shutdown("an upgrade"))
    world.run_for(SETTLE_MS)
    side.kill()
    side.machine.start_service()
    world.run_for(SETTLE_MS)
    assert side.store.catalog.concerns == [Concern.ALARM]


def test_files_that_look_damaged_are_saved_as_a_leftover_after_a_power_cut() -> None:
    pool = settled_pool(size=2, witnesses=1, faults=ReplicaFaults(shortens_files=True))
    world = pool.world
    pool.daemon_of(CM1).sigstop()
    world.run_for(2_500)
    for machine in world.machines.values():
        machine.power_off()
    for machine in world.machines.values():
        machine.power_on()
    world.run_for(SETTLE_MS)
    assert world.machines[CM1].tree is not None
    assert pool.stores[CM1].catalog.concerns == [Concern.LEFTOVER]
