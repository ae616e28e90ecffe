"""Aimed days, which test one promise at a time at its most dangerous moment.

On a random day, several faults must meet within one lease before a broken promise shows. Here they
are arranged. The leader reaches only the voters that it needs, while the other members are already
candidates. Then these voters lose their disks, restart or change sides. A vote that comes too
early, or a leader that stays too long, then gives two schedulers. The margins are tight, so that a
mistake in the arithmetic of leases shows.
"""

from collections.abc import Iterable
from random import Random
from typing import TYPE_CHECKING

from hadelect.core.events import Handover, Shutdown
from hadelect.core.vocabulary import Arbitration, Name
from tests.simulator.days.chaos import change_hold, change_members
from tests.simulator.world.machine import SimulatedMachine

if TYPE_CHECKING:
    from tests.simulator.world.world import World

ROUNDS = 6  # Attacks on one day.
LOOK_MS = 20  # How often `systemctl restart` checks whether the service has stopped.
BLOWS = ("isolate", "lure", "freeze", "unbacked", "freeze_both", "crash", "hang")
# From this pool size on, voters are wiped more often. In a smaller pool, a wiped voter is seldom
# dangerous.
FORGETFUL = 5
TURNS = ("moves", "crashes", "restarts", "reboots", "is restored", "is wiped")


class Aim:
    """One attack on the leader. The caller must first heal the pool, and let it settle."""

    def __init__(self, world: World, dice: Random) -> None:
        self.world = world
        self.dice = dice
        self.leader = world.machines[world.leaders()[0]]
        self.rules = self.leader.daemon.rules if self.leader.daemon else self.leader.rules
        self.others = [name for name in self.rules.voters if name != self.leader.name]
        dice.shuffle(self.others)
        often = 4 if len(world.names) >= FORGETFUL else 0
        self.turns: tuple[str, ...] = TURNS + TURNS[-1:] * often

    def strike(self) -> None:
        """Choose an attack, and run the world until its effects should be over."""
        majority = self.rules.identity.arbitration is Arbitration.MAJORITY
        blows = (
            (
                *[self.lure] * 5,
                *(self.isolate, self.freeze, self.unbacked, self.hang),
            )
            if majority
            else (self.freeze, self.crash, self.freeze_both, self.hang)
        )
        blow = self.dice.choice(blows)
        self.world.counters[f"aimed: {blow.__name__}"] += 1
        if self.world.faults.members and self.dice.random() < 0.5:
            self.world.counters["aimed: while the members change"] += 1
            change_members(self.world, self.dice)
            self.world.run_for(self.dice.randint(0, 40))
        elif self.world.faults.hold and self.dice.random() < 0.5:
            self.world.counters["aimed: while a hold begins"] += 1
            change_hold(self.world, self.dice)
            self.world.run_for(self.dice.randint(0, 100))
        blow()
        self.world.run_for(2 * self.rules.lease_ms + 2_000)

    # -- mode majority ---------------------------------------------------------------------------

    def isolate(self) -> None:
        """Cut the leader off. Its scheduler must end before the voters' promises do."""
        self._part(self.others)

    def lure(self) -> None:
        """Move the leader's last voters to the other side of a split."""
        backing = self._leave_bare_majority()
        how = self.dice.choice(self.turns)
        self.world.counters[f"aimed: a voter {how}"] += 1
        for name in backing:
            self._turn(self.world.machines[name], how)
        self._part(backing)

    def freeze(self) -> None:
        """Freeze the leader's daemon. Voters that restart meanwhile must keep their promises."""
        self._pause("daemon")
        if self.rules.identity.arbitration is Arbitration.MAJORITY:
            for name in self.others[: self.rules.majority - 1]:
                self._turn(self.world.machines[name], self.dice.choice(self.turns[1:]))

    def unbacked(self) -> None:
        """Let a voter with a stalled disk support a new leader, crash, and change sides."""
        rules, world = self.rules, self.world
        successor = next((n for n in self.others if n in rules.identity.members), None)
        if successor is None or len(self.others) < 2:
            return self.isolate()
        voter = world.machines[next(name for name in self.others if name != successor)]
        voter.disk.stall(world.now + 3 * rules.lease_ms)
        self.leader.command(Handover(0, successor, "an operator asks"))
        world.run_for(self.dice.randint(300, 1000))
        self._part([n for n in self.others if n not in (voter.name, successor)], successor)
        self._part([self.leader.name], successor)
        world.run_for(rules.lease_ms + self.dice.randint(0, rules.heartbeat_ms))
        voter.kill_daemon()
        return self._part([voter.name], successor)

    def hang(self) -> None:
        """Kill or freeze the daemon while its scheduler cannot be killed (state D)."""
        self.leader.stuck_until = self.world.now + 2 * self.rules.lease_ms
        if self.dice.random() < 0.5:
            self.leader.kill_daemon()
        else:
            self._pause("daemon")

    # -- mode none: faults of processes must never give two schedulers ---------------------------

    def freeze_both(self) -> None:
        """Freeze daemon and supervisor, so that only the init can enforce the deadline."""
        self._pause("daemon", "supervisor")

    def crash(self) -> None:
        """Kill daemon and supervisor, so that no death notice is sent."""
        self.leader.kill_daemon()
        self.leader.kill_supervisor()

    # -- steps of the attacks --------------------------------------------------------------------

    def _leave_bare_majority(self) -> list[Name]:
        """Cut the leader off from all but a bare majority, and return the peers that it reaches.

        The world then runs until the other members have become candidates.
        """
        backing = self.others[: self.rules.majority - 1]
        self._part(self.others[self.rules.majority - 1 :])
        length = self.rules.lease_ms + self.dice.randint(0, 2 * self.rules.round_ms)
        self.world.run_for(length + self.rules.heartbeat_ms)
        return backing

    def _turn(self, machine: SimulatedMachine, how: str) -> None:
        if how == "crashes":
            machine.kill_daemon()
        elif how == "restarts":
            machine.command(Shutdown("an operator restarts it"))
            self._start_again(machine)
        elif how != "moves":
            machine.power_off()
            if how == "is wiped":
                machine.wipe()
            elif how == "is restored":
                machine.restore(self.dice.randint(1, 10))
            machine.power_on()

    def _start_again(self, machine: SimulatedMachine) -> None:
        machine.start_service()
        if machine.daemon is None or machine.daemon.state.ending:
            self.world.at(self.world.now + LOOK_MS, self._start_again, machine)

    def _pause(self, *what: str) -> None:
        length = self.dice.randint(self.rules.lease_ms, 3 * self.rules.lease_ms)
        self.leader.pause(what, length)
        self.world.at(self.world.now + length, self.leader.resume)

    def _part(self, others: Iterable[Name], one: Name | None = None) -> None:
        end = one or self.leader.name
        self.world.cut(pair for name in others for pair in ((end, name), (name, end)))
