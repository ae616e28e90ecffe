"""A day with a tired operator, and the referees that judge his commands.

1. A refused command has touched no scheduler, and its dry run gave the same verdict.
2. Once the faults have ended, typing what `status` says brings a scheduler back, also if some
   machines are gone for good.
3. Two commands at the same moment do not leave a healthy pool without a scheduler.
4. If only one machine runs under a name, it takes part again without a command.
"""

from random import Random

from hadelect.core.frozen import replace
from hadelect.core.membership.pool_config import id_of
from hadelect.core.vocabulary import Name
from tests.simulator.days.chaos import Chaos
from tests.simulator.days.faults import Faults
from tests.simulator.days.mistakes import Mistakes
from tests.simulator.referees.bounds import bound_ms
from tests.simulator.world.init import Init
from tests.simulator.world.terminal import Operator, Verdict
from tests.simulator.world.world import World

TYPED, DONE = "commands typed", "commands done"
JUDGED = "refusals that touched nothing"
WAYS_OUT = "commands from status that worked"
PAIRS = "pairs of commands at the same moment"
REST_MS = 40_000  # After this time, a rebooted member is back and may vote again.
WAY_OUT_MS = 120_000


class OperatorDay:
    def __init__(self, world: World, dice: Random) -> None:
        self.world = world
        self.dice = dice
        self.operator = Operator(world, dice)
        self.mistakes = Mistakes(world, dice)

    def _living(self) -> list[Name]:
        return [name for name, one in self.world.machines.items() if one.daemon is not None]

    def _terminal(self) -> Name | None:
        """Choose a running machine for the next command, usually one that is still a member."""
        daemons = [self.world.machines[name].daemon for name in self._living()]
        members = [one.name for one in daemons if one and one.rules.is_voter]
        names = members if members and self.dice.random() < 0.95 else self._living()
        return self.dice.choice(names) if names else None

    def _type(self, at: Name, words: list[str]) -> Verdict:
        verdict = self.operator.types(at, words)
        self.world.counters[TYPED] += 1
        self.world.counters[DONE] += verdict is Verdict.DONE
        return verdict

    def _idea(self, at: Name) -> list[str]:
        return self.operator.idea(at, changes_members=self.mistakes.wrong_file is None)

    def work_in_pairs(self) -> None:
        """Check that two commands at the same moment leave a healthy pool with a scheduler."""
        world, dice = self.world, self.dice
        one, other = (dice.choice(world.names) for _ in range(2))
        first, second = self._idea_for_a_pair(one), self._idea_for_a_pair(other)
        self.operator.begins(one, first)
        world.run_for(dice.choice((0, 0, 2, 10, 50, 500)))
        self.operator.types(other, second)
        world.counters[PAIRS] += 1
        world.run_for(2 * world.referees.slowest.lease_ms)
        until = world.now + bound_ms(world.referees.slowest, world.faults)
        while not self._trees():
            if world.now > until:
                both = f"`{' '.join(first)}` and `{' '.join(second)}`"
                world.referees.broken(f"{both} at the same moment leave no scheduler")
            world.run_for(500)

    def _idea_for_a_pair(self, at: Name) -> list[str]:
        chance = self.dice.random()
        if chance < 0.4:
            return ["drain", self.dice.choice(self.world.names)]
        return ["restart"] if chance < 0.45 else self._idea(at)

    def check_twin_is_replaced(self) -> None:
        """Check that a member takes part again after its twin has been off for a while."""
        world = self.world
        for name in world.leaders():
            daemon = world.machines[name].daemon
            assert daemon is not None
            for member, counted in daemon.rules.machines:
                is_stuck = counted != world.machines[member].rules.machine
                if is_stuck and daemon.rules.hold is None:
                    world.referees.broken(f"{member} runs alone under its name, and does not count")

    def work_in_trouble(self) -> None:
        """Type commands and make mistakes while random faults happen."""
        world, dice = self.world, self.dice
        until = world.now + dice.randint(10_000, 40_000)
        Chaos(world, until)
        while world.now < until:
            if dice.random() < 0.2:
                self.mistakes.make_one()
            elif at := self._terminal():
                self._type(at, self._idea(at))
            world.run_for(dice.choice((10, 1000, 3000, 6000)))

    def rest(self) -> None:
        """End the faults and wait. Machines that are off and broken mounts stay as they are."""
        world = self.world
        world.faults = Faults()
        world.heal()
        for machine in world.machines.values():
            machine.mend()
        world.run_for(REST_MS)

    def type_at_rest(self) -> None:
        """Check refusals and dry runs, while nothing but the commands can affect a scheduler."""
        world = self.world
        for _ in range(4):
            before = self._trees()
            world.run_for(2 * world.referees.slowest.lease_ms)
            at = self._terminal()
            if at is not None and self._trees() == before and not self._is_timed():
                self._judge(at, self._idea(at), before)

    def _trees(self) -> list[Init]:
        return [tree for tree in self.world.referees.running if not tree.killed]

    def _is_timed(self) -> bool:
        """Whether a pause may run out at any moment."""
        daemons = [machine.daemon for machine in self.world.machines.values()]
        return any(one and one.rules.hold and one.rules.hold.until for one in daemons)

    def _judge(self, at: Name, words: list[str], before: list[Init]) -> None:
        promised = self.operator.types(at, words, dry_run=True)
        verdict, command = self._type(at, words), " ".join(words)
        if verdict is not promised:
            said = f"its dry run was {promised.value}"
            self.world.referees.broken(f"`{command}` is {verdict.value}, but {said}")
        if verdict is Verdict.REFUSED:
            self.world.run_for(1000)
            if self._trees() != before:
                self.world.referees.broken(f"`{command}` was refused, and touched a scheduler")
            self.world.counters[JUDGED] += 1

    def destroy_some(self) -> list[Name]:
        """Switch random machines off, and return their names. At least one head node remains."""
        world = self.world
        configs = [one.daemon.state.record.config for one in world.machines.values() if one.daemon]
        newest = max(configs, key=id_of)
        assert newest is not None
        survivor = self.dice.choice([n for n in world.names if not world.machines[n].rules.witness])
        is_member = survivor in newest.now.members
        burnt = [
            name
            for name in world.names
            if name != survivor and (not is_member or self.dice.random() < 0.5)
        ]
        for name in burnt:
            world.machines[name].power_off()
        return burnt

    def follow_status(self, burnt: list[Name]) -> None:
        """Check that the advice of `status` on one machine brings a scheduler back."""
        world, began = self.world, self.world.now
        world.run_for(5000)
        at = self._where_it_can_run()
        while not self._trees():
            if world.now > began + WAY_OUT_MS:
                told = "\n".join(self.operator.status(at))
                world.referees.broken(f"no way out on {at}:\n{told}")
            for words in self.operator.advice(at):
                if self._is_safe_remedy(words, burnt) and not self._trees():
                    world.counters[WAYS_OUT] += self.operator.types(at, words) is Verdict.DONE
            world.run_for(3000)

    def _where_it_can_run(self) -> Name:
        daemons = [one.daemon for one in self.world.machines.values() if one.daemon]
        members = [one.name for one in daemons if one.name in one.rules.identity.members]
        return self.dice.choice(members or self._living())

    def _is_safe_remedy(self, words: list[str], burnt: list[Name]) -> bool:
        """Return whether the command is a remedy, and names only destroyed machines as lost."""
        lost = [words[n + 1] for n, word in enumerate(words) if word == "--lost"]
        helps = words[0] in {"resume", "enable", "undrain", "retry"} or words[1:2] == ["force"]
        return helps and all(name in burnt for name in lost)


def milder(faults: Faults) -> Faults:
    """Make faults rare enough for most commands to work. Only the operator gives commands."""
    own = replace(faults, hold=0, members=0, handover=0, reload=0, drain=0)
    return replace(own, gap_ms=(500, 12_000), wipe=0, files_late=False)
