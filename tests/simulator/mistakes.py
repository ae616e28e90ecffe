"""An operator's mistakes beside his commands: a wrong file, a clone, a mount, an old lock."""

from random import Random
from typing import TYPE_CHECKING

from hadelect.core.events import PeerRefused
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import Arbitration, Name
from tests.simulator.faults import Faults
from tests.simulator.file_server import Mount
from tests.simulator.machine import Machine
from tests.simulator.world import World

if TYPE_CHECKING:
    from collections.abc import Callable

LOOK_MS = 250
MISTAKES = ("wrong_mode", "clone", "bad_mount", "older_lock")


def restart_in(machine: Machine, mode: Arbitration) -> None:
    machine.world.say(machine.name, f"is restarted with HAD_ARBITRATION = {mode.value}")
    machine.rules = replace(
        machine.rules, identity=replace(machine.rules.identity, arbitration=mode)
    )
    machine.kill_daemon()


class Clone:
    """A copy of a member's disk runs on another machine, in a world of its own: it hears nothing
    but refusals. It is switched off when the others do not hear the original, for then they could
    not tell.
    """

    def __init__(self, original: Machine) -> None:
        world = self.world = original.world
        self.original = original
        self._apart = World(tuple([one.rules for one in world.machines.values()]), 0, Faults())
        self._apart.core = world.core
        self.machine = self._apart.machines[original.name]
        self.machine.disk.copy_of(original.disk)
        self._apart.files.leaves(world.names, 1 << 40)
        self.machine.power_on()
        world.say(original.name, "is cloned")
        self._look()

    def _look(self) -> None:
        world, name = self.world, self.original.name
        hearing = [
            machine.daemon
            for machine in world.machines.values()
            if machine.daemon
            and not machine.is_frozen
            and world.network.is_open(machine.name, name)
        ]
        if not hearing or not self.machine.up:
            world.say(name, "its clone is switched off")
            return
        for daemon in hearing if self.machine.daemon else ():
            refusal = replace(daemon.hello(), double=True)
            assert self.machine.daemon is not None
            self.machine.daemon.feed(PeerRefused(daemon.name, "it hears the original", refusal))
        self._apart.run_for(LOOK_MS)
        if self.machine.tree is not None:
            world.referees.broken(f"a clone of {name} runs a scheduler")
        world.at(world.now + LOOK_MS, self._look)


class Mistakes:
    def __init__(self, world: World, dice: Random) -> None:
        self.world = world
        self.dice = dice
        self.mode = world.referees.slowest.identity.arbitration
        self.wrong_file: Name | None = None
        self._clones: list[Clone] = []

    def make_one(self) -> None:
        names = MISTAKES if self.mode is Arbitration.LOCK else MISTAKES[:2]
        mistake: Callable[[Machine], bool] = getattr(self, name := self.dice.choice(names))
        holders = [m for m in self.world.machines.values() if m.daemon and m.daemon.rules.holds]
        machine = self.world.machines[self.dice.choice(self.world.names)]
        self.world.counters[name] += mistake(holders[0] if holders and name == "clone" else machine)

    def undo_all(self) -> None:
        if self.wrong_file is not None:
            restart_in(self.world.machines[self.wrong_file], self.mode)
        self.wrong_file = None
        for clone in self._clones:
            clone.machine.power_off()
        self._clones.clear()

    def wrong_mode(self, machine: Machine) -> bool:
        """In one file of several. Its disk stays: an empty one knows of no other mode."""
        record, _ = machine.disk.found()
        if self.wrong_file or self.world.faults.restore or record is None or record.config is None:
            return False
        voters = len(record.config.now.voters)
        if voters < 2 or record.config.before:
            return False
        self.wrong_file = machine.name
        restart_in(machine, self.dice.choice([one for one in Arbitration if one is not self.mode]))
        return True

    def clone(self, machine: Machine) -> bool:
        daemon = machine.daemon
        if daemon is None or len(daemon.rules.voters) < 2 or self._clones:
            return False
        self._clones.append(Clone(machine))
        return True

    def bad_mount(self, machine: Machine) -> bool:
        self.world.files.mount(machine.name, self.dice.choice((Mount.MISSING, Mount.READ_ONLY)))
        return True

    def older_lock(self, _: Machine) -> bool:
        return self.world.files.restore(self.dice.randint(1, 200))
