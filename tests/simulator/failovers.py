"""`python -m tests.simulator.failovers DAYS`: how many ordinary failovers need an operator.

Prints a line for each one that waited for `--accept-loss`, then a summary. The faults depend only
on the seed, and this file also runs in the simulator of 0.2.0: so two releases can be compared.
"""

import sys
from random import Random

from hadelect.core.events import Handover, Shutdown
from hadelect.core.vocabulary import Arbitration, Millis, Name
from tests.simulator.faults import Faults
from tests.simulator.replica_chaos import accept
from tests.simulator.replica_faults import ReplicaFaults, replicated
from tests.simulator.replication import Pool, replicate
from tests.simulator.world import REAL_CORE, World, pool_of

FAILOVERS = 5  # On one day.
FAULTS = ("power", "power and replication", "cut", "crash", "shutdown", "handover", "blackout")
PATIENCE_MS = 25_000  # Then the operator consents.


def strike(pool: Pool, leader: Name, fault: str) -> None:
    world, machine = pool.world, pool.world.machines[leader]
    others = [name for name in world.names if name != leader]
    if fault == "power":
        machine.power_off()
    elif fault == "power and replication":  # A standby's daemon restarts at the worst moment.
        pool.sides[others[0]].kill()
        machine.power_off()
    elif fault == "cut":
        world.cut([link for other in others for link in ((leader, other), (other, leader))])
    elif fault == "crash":
        machine.kill_daemon()
    elif fault == "shutdown":
        machine.command(Shutdown("maintenance"))
    elif fault == "handover":
        machine.command(Handover(1, None, "an operator asks"))
    else:
        for name in world.names:
            world.machines[name].power_off()
            world.at(world.now + 12_000, world.machines[name].power_on)


def runs_scheduler(world: World) -> bool:
    return any(machine.tree is not None for machine in world.machines.values())


def waits_for_consent(pool: Pool) -> bool:
    """Fails if something else keeps the scheduler from starting."""
    world = pool.world
    if runs_scheduler(world):
        return False
    for side in pool.sides.values():
        accept(side)
    world.run_for(PATIENCE_MS)
    assert runs_scheduler(world), "\n".join(world.log[-30:])
    return True


def day(seed: int) -> list[str]:
    """The faults after which an operator had to consent."""
    dice = Random(seed)
    faults = ReplicaFaults(
        max_lag_ms=Millis(dice.choice((10_000, 30_000, 300_000))),
        write_ms=(200, dice.choice((1_500, 15_000, 100_000))),
        transfer_ms=(2, dice.choice((10, 500))),
    )
    mode = dice.choice((Arbitration.NONE, Arbitration.MAJORITY))
    size, witnesses = dice.choice(((3, 0), (2, 1)))
    world = World(replicated(pool_of(size, witnesses, mode), faults), seed, Faults(), REAL_CORE)
    pool, asked = replicate(world, faults), []
    for _ in range(FAILOVERS):
        world.heal()
        for machine in world.machines.values():
            machine.power_on()
            machine.start_service()
        world.run_for(dice.randint(12_000, 20_000))
        (leader,), fault = world.leaders(), dice.choice(FAULTS)
        strike(pool, leader, fault)
        world.run_for(PATIENCE_MS + dice.randint(0, 15_000))
        asked += [fault] if waits_for_consent(pool) else []
    return asked


if __name__ == "__main__":
    days = range(int(sys.argv[1]))
    needed = [f"seed {seed}: {fault}" for seed in days for fault in day(seed)]
    print(*needed, f"{len(needed)} of {FAILOVERS * len(days)} failovers", sep="\n")
