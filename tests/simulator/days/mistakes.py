"""An operator's mistakes other than commands: a wrong file, a clone, a twin, a bad mount."""

from random import Random
from typing import TYPE_CHECKING

from hadelect.core.events import ActivationChanged, PeerRefused
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import Arbitration, Name
from tests.simulator.days.faults import Faults
from tests.simulator.world.file_server import Mount
from tests.simulator.world.machine import SimulatedMachine
from tests.simulator.world.twin import Twin
from tests.simulator.world.world import World

if TYPE_CHECKING:
    from collections.abc import Callable

LOOK_MS = 250
MISTAKES = ("wrong_mode", "clone", "bad_mount", "older_lock")
WITHOUT_LOCK = ("wrong_mode", "clone", "twin", "twin")
OTHER_AUTHORITIES = "members reinstalled under another authority"


def restart_in(machine: SimulatedMachine, mode: Arbitration) -> None:
    machine.world.say(machine.name, f"is restarted with HAD_ARBITRATION = {mode.value}")
    machine.rules = replace(
        machine.rules, identity=replace(machine.rules.identity, arbitration=mode)
    )
    machine.kill_daemon()


def reinstall(machine: SimulatedMachine, authority: str) -> None:
    """The machine comes back with an empty disk, and with a certificate of this authority."""
    machine.power_off()
    machine.wipe()
    machine.authority = authority
    machine.world.say(machine.name, f"has a certificate of this authority: {authority}")
    machine.power_on()


def found_second_pool(world: World, dice: Random) -> None:
    """Reinstall a standby with `init --members` by mistake, and later with `init --from`.

    The referees check that this machine does not lead beside the healthy pool.
    """
    standbys = [machine for machine in world.machines.values() if machine.tree is None]
    if standbys:
        machine = dice.choice(standbys)
        right = machine.authority
        world.counters[OTHER_AUTHORITIES] += 1
        reinstall(machine, "its own")
        world.run_for(10_000 + 5 * world.referees.slowest.lease_ms)
        reinstall(machine, right)


def boot_after_deactivate(world: World, dice: Random) -> None:
    """Switch on a head node that was off during `deactivate --lost`.

    In mode majority, this head node must start no scheduler. The day cannot go on afterwards,
    because the pool stays deactivated.
    """
    leader = world.machines[world.leaders()[0]]
    assert leader.daemon is not None
    rules = leader.daemon.rules
    heads = [name for name in rules.identity.members if name != leader.name]
    if rules.identity.arbitration is not Arbitration.MAJORITY or rules.hold or not heads:
        return
    world.referees.settled = False
    lost = world.machines[dice.choice(heads)]
    lost.power_off()
    for machine in world.machines.values():
        if machine.daemon is not None:
            machine.daemon.feed(ActivationChanged("it is deactivated", is_deactivated=True))
    leader.power_off()
    leader.is_destroyed = True  # An earlier fault may boot it, and it has not stored the news.
    started = world.counters["schedulers started"]
    lost.power_on()
    world.run_for(20_000 + 3 * world.referees.slowest.lease_ms)
    if world.counters["schedulers started"] != started:
        world.referees.broken(f"a scheduler has started although only {lost.name} is active")


class Clone:
    """A second machine that runs on a copy of a member's disk, and is refused by all members.

    It is switched off when no member hears the original, because nobody could then tell the two
    apart.
    """

    def __init__(self, original: SimulatedMachine) -> None:
        world = self.world = original.world
        self.original = original
        self._apart = World(tuple([one.rules for one in world.machines.values()]), 0, Faults())
        self._apart.core = world.core
        self.machine = self._apart.machines[original.name]
        self.machine.disk.copy_of(original.disk)
        self._apart.files.hangs_for(world.names, 1 << 40)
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
        names = MISTAKES if self.mode is Arbitration.LOCK else WITHOUT_LOCK
        mistake: Callable[[SimulatedMachine], bool] = getattr(self, name := self.dice.choice(names))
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
        if (twin := self.world.network.twin) is not None:
            twin.machine.power_off()

    def wrong_mode(self, machine: SimulatedMachine) -> bool:
        """Configure a wrong mode on a member that has stored the right mode in its record."""
        record, _ = machine.disk.found()
        if self.wrong_file or self.world.faults.restore or record is None or record.config is None:
            return False
        voters = len(record.config.now.voters)
        if voters < 2 or record.config.before:
            return False
        self.wrong_file = machine.name
        restart_in(machine, self.dice.choice([one for one in Arbitration if one is not self.mode]))
        return True

    def clone(self, machine: SimulatedMachine) -> bool:
        daemon = machine.daemon
        if daemon is None or len(daemon.rules.voters) < 2 or self._clones:
            return False
        self._clones.append(Clone(machine))
        return True

    def twin(self, _: SimulatedMachine) -> bool:
        """Give a witness a twin. If it has one, separate the two, or switch the original off."""
        world, twin = self.world, self.world.network.twin
        witnesses = [machine for machine in world.machines.values() if machine.rules.witness]
        if twin is None and witnesses:
            Twin(witnesses[0])
        elif twin is not None and self.dice.random() < 0.3:
            twin.original.power_off()
        elif twin is not None:
            others = [name for name in world.names if name != twin.name]
            twin.split(self.dice.sample(others, len(others) // 2))
        return bool(witnesses)

    def bad_mount(self, machine: SimulatedMachine) -> bool:
        self.world.files.mount(machine.name, self.dice.choice((Mount.MISSING, Mount.READ_ONLY)))
        return True

    def older_lock(self, _: SimulatedMachine) -> bool:
        return self.world.files.restore(self.dice.randint(1, 200))
