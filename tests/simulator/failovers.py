"""`python -m tests.simulator.failovers DAYS [double]` counts the failovers that need an operator.

It prints a line for each failover that waited for `--accept-loss`, and then a summary. A question
was needless if the start then lost no more than REPLICATION_MAX_LAG. With `double`, another fault
comes before the leader is lost.

The faults depend only on the seed, and this file also runs in the simulators of earlier releases.
So two releases can be compared.
"""

import sys
from random import Random
from typing import TYPE_CHECKING

from hadelect.core.events import Handover, Shutdown
from hadelect.core.vocabulary import Arbitration, Millis, Name
from tests.simulator.days.faults import Faults
from tests.simulator.days.replica_chaos import accept
from tests.simulator.days.replica_faults import ReplicaFaults, replicated
from tests.simulator.world.replication import replicate
from tests.simulator.world.world import REAL_CORE, World, pool_of

if TYPE_CHECKING:  # The simulators of earlier releases have another name for this class.
    from tests.simulator.world.replication import ReplicatedPool

FAILOVERS = 5  # The number of failovers on one day.
FAULTS = ("power", "power and replication", "cut", "crash", "shutdown", "handover", "blackout")
FIRST_FAULTS = (
    *("standby off", "standby cut", "standby's replication frozen", "leader's replication frozen"),
    *("power", "cut", "crash", "shutdown", "handover"),
)
PATIENCE_MS = 25_000  # The operator consents after this time.
LOOK_MS = 100
NEEDLESS = "needless"


def strike(pool: ReplicatedPool, leader: Name, fault: str) -> None:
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


def strike_first(pool: ReplicatedPool, leader: Name, standby: Name, fault: str) -> None:
    """Cause the first one of two faults."""
    world = pool.world
    if fault == "standby off":
        world.machines[standby].power_off()
    elif fault == "standby cut":
        others = [name for name in world.names if name != standby]
        world.cut([link for other in others for link in ((standby, other), (other, standby))])
    elif fault in ("standby's replication frozen", "leader's replication frozen"):
        daemon = pool.daemon_of(standby if fault.startswith("standby") else leader)
        assert daemon is not None
        daemon.sigstop()
    else:
        strike(pool, leader, fault)


def mend(pool: ReplicatedPool, but: Name | None = None) -> None:
    pool.world.heal()
    for name, machine in pool.world.machines.items():
        if name != but:
            machine.power_on()
            machine.start_service()
    for side in pool.sides.values():
        if side.daemon is not None:
            side.daemon.sigcont()


class Day:
    """One pool lives through some failovers, and an operator consents if nothing starts."""

    def __init__(self, seed: int, modes: tuple[Arbitration, ...]) -> None:
        self.dice = dice = Random(seed)
        faults = ReplicaFaults(
            max_lag_ms=Millis(dice.choice((10_000, 30_000, 300_000))),
            write_ms=(200, dice.choice((1_500, 15_000, 100_000))),
            transfer_ms=(2, dice.choice((10, 500))),
        )
        self.mode = dice.choice(modes)
        size, witnesses = dice.choice(((3, 0), (2, 1)))
        rules = replicated(pool_of(size, witnesses, self.mode), faults)
        self.world = World(rules, seed, Faults(), REAL_CORE)
        self.pool = replicate(self.world, faults)
        self.questions: list[str] = []
        self._left = (0, 0)  # The newest scheduler was last seen with this content, at this time.

    def ordinary(self) -> None:
        leader, fault = self._settled(), self.dice.choice(FAULTS)
        strike(self.pool, leader, fault)
        self._await_start(fault)

    def double(self) -> None:
        """Cause a fault, and then lose the leader. Only the leader's machine stays off."""
        dice, world = self.dice, self.world
        leader, first = self._settled(), dice.choice(FIRST_FAULTS)
        standby = dice.choice([name for name in self.pool.members if name != leader])
        strike_first(self.pool, leader, standby, first)
        self._run_for(dice.randint(0, dice.choice((2_000, 8_000, 40_000))))
        newest, second = self._newest_scheduler(), dice.choice(("power", "blackout"))
        lost = newest or leader
        for name in world.names if second == "blackout" else (lost,):
            world.machines[name].power_off()
        self._run_for(dice.randint(1, 12_000))
        mend(self.pool, but=lost)
        self._await_start(f"{first}, then {second}")

    def _settled(self) -> Name:
        mend(self.pool)
        self._run_for(self.dice.randint(12_000, 20_000))
        (leader,) = self.world.leaders()
        return leader

    def _newest_scheduler(self) -> Name | None:
        trees = [machine.tree for machine in self.world.machines.values() if machine.tree]
        return max(trees, key=lambda tree: tree.since).name if trees else None

    def _run_for(self, length_ms: int) -> None:
        until = self.world.now + length_ms
        while self.world.now < until:
            self.world.run_until(min(until, self.world.now + LOOK_MS))
            if name := self._newest_scheduler():
                self._left = (self.pool.stores[name].live, self.world.now)

    def _await_start(self, fault: str) -> None:
        """Wait for a start. If none comes, accept the loss, and add a line to `questions`."""
        self._run_for(PATIENCE_MS + self.dice.randint(0, 15_000))
        if self._newest_scheduler():
            return
        (left, ended_at), contents = self._left, self.pool.referees.contents
        for side in self.pool.sides.values():
            accept(side)
        self._run_for(PATIENCE_MS)
        assert self._newest_scheduler(), "\n".join(self.world.log[-30:])
        missing = contents.first_missing(self._left[0], left)
        lost_ms = ended_at - contents.written_at(missing) if missing else 0
        verdict = NEEDLESS if lost_ms <= self.pool.faults.max_lag_ms else "needed"
        self.questions.append(f"mode {self.mode.value}, {fault}: {lost_ms} ms lost, {verdict}")


def questions(seed: int, *, double: bool) -> list[str]:
    modes = (Arbitration.NONE, Arbitration.MAJORITY)
    day = Day(seed, (*modes, Arbitration.LOCK) if double else modes)
    for _ in range(FAILOVERS):
        if double:
            day.double()
        else:
            day.ordinary()
    return [f"seed {seed}: {question}" for question in day.questions]


if __name__ == "__main__":
    days = range(int(sys.argv[1]))
    asked = [line for seed in days for line in questions(seed, double="double" in sys.argv)]
    needless = sum(line.endswith(NEEDLESS) for line in asked)
    summary = f"{len(asked)} of {FAILOVERS * len(days)} failovers asked, {needless} needlessly"
    print(*asked, summary, sep="\n")
