"""The faults of a bad day: one method for each event that has a weight in `Faults`.

A machine's init and daemon are never frozen together, because the manual excludes that case from
its promise. All other faults may coincide.
"""

from collections.abc import Callable, Iterable
from itertools import permutations
from random import Random
from typing import TYPE_CHECKING

from hadelect.core.events import ChangePool, Drain, Handover, HoldPool, Restart, Retry, Shutdown
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import ActionKind, Arbitration, Hold, Name
from tests.simulator.days.faults import EVENTS
from tests.simulator.days.random_settings import TIGHT_MS, TIMINGS, timed
from tests.simulator.world.machine import SimulatedMachine

if TYPE_CHECKING:
    from tests.simulator.world.world import World

NOBODY = 0  # The id of a command whose answer nobody waits for.
RETRY_MS = 100  # How often `systemctl restart` checks whether the service has stopped.


def change_members(world: World, dice: Random) -> None:
    """Ask each leader to add a member, to remove one, or to use a random list."""
    for leader in [world.machines[name] for name in world.leaders()]:
        daemon = leader.daemon
        config = daemon.state.record.config if daemon else None
        if daemon is None or config is None:
            continue
        names = list(config.now.voters)
        others = [name for name in world.names if name not in names]
        if dice.random() < 0.3:
            names = dice.sample(world.names, dice.randint(1, len(world.names)))
        elif others and dice.random() < 0.6:
            names.insert(dice.randint(0, len(names)), dice.choice(others))
        else:
            names.remove(dice.choice(names))
        if leader.name not in names:
            names.insert(dice.randint(0, len(names)), leader.name)
        kept = world.replicas.members if world.replicas else names
        witnesses = tuple([n for n in names if n in config.now.witnesses or n not in kept])
        members = tuple([name for name in names if name not in witnesses])
        majority = daemon.rules.identity.arbitration is Arbitration.MAJORITY
        if majority and members[-1] != leader.name and dice.random() < 0.2:
            members, witnesses = members[:-1], (members[-1], *witnesses)
        force = dice.random() < 0.2
        order = ChangePool(NOBODY, members, witnesses, "new machines", config.id, force=force)
        leader.command(order)


def change_hold(world: World, dice: Random) -> None:
    """Begin or end a pause or a disable. Use `--lost` if the paused leader's machine is off."""
    for machine in world.machines.values():
        daemon = machine.daemon
        hold = daemon.rules.hold if daemon else None
        if daemon is None or (hold is None and daemon.state.leading is None):
            continue
        if hold is None:
            pauses = dice.random() < 0.7
            seconds = dice.choice((0, 0, 2, 4, 20)) if pauses else 0
            new = Hold(machine.name, pauses, "an operator asks", since=0, until=seconds)
            world.referees.causes.note("a pause may run out", 2000 * seconds)
            machine.command(HoldPool(NOBODY, new, "an operator asks"))
        elif daemon.rules.holds:
            machine.command(HoldPool(NOBODY, None, "an operator asks"))
        elif not world.machines[hold.holder].up and hold.is_pause:
            machine.command(HoldPool(NOBODY, None, "it has burnt", lost=hold.holder))


class Chaos:
    def __init__(self, world: World, until: int) -> None:
        self.world = world
        self.until = until
        self.dice = world.dice
        faults = world.faults
        weights = [(name, getattr(faults, name)) for name in EVENTS]
        self._names = [name for name, weight in weights if weight]
        self._weights = [weight for _, weight in weights if weight]
        self._commands = 0
        if self._names:
            self._wait()

    def _wait(self) -> None:
        at = self.world.now + self.dice.randint(*self.world.faults.gap_ms)
        if at < self.until:
            self.world.at(at, self._strike)

    def _strike(self) -> None:
        name = self.dice.choices(self._names, self._weights)[0]
        self.world.counters[name] += 1
        event: Callable[[], None] = getattr(self, name)
        event()
        self._wait()

    def _any(self) -> SimulatedMachine:
        return self.world.machines[self.dice.choice(self.world.names)]

    def _leader_or_any(self) -> SimulatedMachine:
        """Return a leader half of the time, and otherwise any machine."""
        leaders = self.world.leaders()
        if leaders and self.dice.random() < 0.5:
            return self.world.machines[self.dice.choice(leaders)]
        return self._any()

    def _standby(self) -> SimulatedMachine | None:
        others = [n for n in self.world.names if self.world.machines[n].tree is None]
        return self.world.machines[self.dice.choice(others)] if others else None

    # -- power, processes ------------------------------------------------------------------------

    def power(self) -> None:
        machine = self._leader_or_any()
        if machine.up:
            machine.power_off()
        else:
            machine.power_on()

    def reboot(self) -> None:
        machine = self._leader_or_any()
        machine.power_off()
        self.world.at(self.world.now + self.dice.randint(1, 20_000), machine.power_on)

    def kill_daemon(self) -> None:
        self._leader_or_any().kill_daemon()

    def kill_supervisor(self) -> None:
        self._leader_or_any().kill_supervisor()

    def kill_init(self) -> None:
        self._leader_or_any().kill_init()

    def kill_daemon_and_supervisor(self) -> None:
        machine = self._leader_or_any()
        machine.kill_daemon()
        machine.kill_supervisor()

    def pause_daemon(self) -> None:
        self._pause("daemon")

    def pause_supervisor(self) -> None:
        self._pause("supervisor")

    def pause_init(self) -> None:
        self._pause("init")

    def pause_daemon_and_supervisor(self) -> None:
        self._pause("daemon", "supervisor")

    def _pause(self, *what: str) -> None:
        machine = self._leader_or_any()
        if not machine.paused:
            length = self.dice.randint(*self.world.faults.pause_ms)
            machine.pause(what, length)
            self.world.at(self.world.now + length, machine.resume)

    def controllee_exit(self) -> None:
        for name in self.world.names:
            self.world.machines[name].controllee_exits()

    def controllee_hang(self) -> None:
        for name in self.world.names:
            self.world.machines[name].controllee_hangs()

    def exec_failure(self) -> None:
        self._any().exec_failures += 1

    def slow_quit(self) -> None:
        self._leader_or_any().slow_quits += 1

    def unkillable(self) -> None:
        self._leader_or_any().stuck_until = self.world.now + self.dice.randint(500, 15_000)

    def leftover(self) -> None:
        machine = self._leader_or_any()
        machine.stuck_until = self.world.now + self.dice.randint(500, 15_000)
        machine.kill_supervisor()

    def standby_restart(self) -> None:
        machine = self._standby()
        if machine:
            self._restart(machine)

    def standby_crash(self) -> None:
        machine = self._standby()
        if machine:
            machine.power_off()
            self.world.at(self.world.now + self.dice.randint(500, 5000), machine.power_on)

    def drift(self) -> None:
        limit = self.world.faults.drift_ppm
        self._any().drift(self.dice.randint(-limit, limit))

    # -- network ---------------------------------------------------------------------------------

    def cut(self) -> None:
        """Cut a random group of machines off from the rest."""
        names = self.world.names
        self._separate(self.dice.sample(names, self.dice.randint(1, max(1, len(names) - 1))))

    def one_way(self) -> None:
        if len(self.world.names) > 1:
            one, other = self.dice.sample(self.world.names, 2)
            self.world.cut([(one, other)])

    def chain(self) -> None:
        if len(self.world.names) > 1:
            one, other = self.dice.sample(self.world.names, 2)
            self.world.cut([(one, other), (other, one)])

    def partition(self) -> None:
        """Make two random cuts, so that the pool may fall into more than two parts."""
        for _ in range(2):
            self.cut()

    def lure(self) -> None:
        """Leave the leader a bare majority, then restart its voters and cut them off from it.

        This is the hardest case for a voter's promise.
        """
        leaders = self.world.leaders()
        if len(leaders) != 1:
            return
        leader, rules = leaders[0], self.world.machines[leaders[0]].rules
        others = [name for name in self.world.names if name != leader]
        self.dice.shuffle(others)
        backing, rest = others[: rules.majority - 1], others[rules.majority - 1 :]
        self._separate_from(leader, rest)
        delay = self.dice.randint(1, rules.lease_ms)
        for name in backing:
            self.world.at(self.world.now + delay, self._turn, name, leader)

    def _turn(self, name: Name, leader: Name) -> None:
        machine = self.world.machines[name]
        if self.world.now >= self.until:
            return  # The time of faults is over.
        if self.dice.random() < 0.5:
            self._restart(machine)
        else:
            machine.kill_daemon()
        self._separate_from(leader, [name])

    def _separate_from(self, one: Name, others: Iterable[Name]) -> None:
        self.world.cut(pair for name in others for pair in ((one, name), (name, one)))

    def heal(self) -> None:
        self.world.heal()

    def drop_notices(self) -> None:
        name = self._any().name
        self.world.network.deaf[name] = not self.world.network.deaf.get(name, False)

    def _separate(self, side: Iterable[Name]) -> None:
        inside = dict.fromkeys(side, True)
        self.world.cut(
            (one, other)
            for one, other in permutations(self.world.names, 2)
            if (one in inside) != (other in inside)
        )

    # -- disks and operators ---------------------------------------------------------------------

    def disk_full(self) -> None:
        disk = self._any().disk
        if disk.full:
            disk.recover()
        else:
            disk.full = True

    def disk_stalls(self) -> None:
        self._any().disk.stall(self.world.now + self.dice.randint(100, 5000))

    def wipe(self) -> None:
        """The machine comes back with an empty state directory."""
        machine = self._any()
        machine.power_off()
        machine.wipe()
        self.world.at(self.world.now + self.dice.randint(1, 10_000), machine.power_on)

    def restore(self) -> None:
        """An operator puts a backup of the state directory in place, with or without a reboot."""
        machine = self._any()
        reboots = self.dice.random() < 0.5
        if reboots:
            machine.power_off()
        else:
            machine.kill_daemon()
            machine.kill_supervisor()
        machine.restore(self.dice.randint(0, 10))
        if reboots:
            self.world.at(self.world.now + self.dice.randint(1, 10_000), machine.power_on)

    def files_hang(self) -> None:
        world = self.world
        world.files.hangs_for(world.names, world.now + self.dice.randint(100, 20_000))

    def files_cut(self) -> None:
        name = self._leader_or_any().name
        self.world.files.hangs_for((name,), self.world.now + self.dice.randint(100, 20_000))

    def restart(self) -> None:
        self._restart(self._leader_or_any())

    def _restart(self, machine: SimulatedMachine) -> None:
        machine.command(Shutdown("an operator restarts it"))
        self.world.at(self.world.now + RETRY_MS, self._start_again, machine, self.world.now)

    def _start_again(self, machine: SimulatedMachine, since: int) -> None:
        """Wait up to 90 s for the service to stop, and then start it, like `systemctl restart`."""
        if machine.supervisor is None:
            machine.start_service()
        elif self.world.now - since < 90_000:
            self.world.at(self.world.now + RETRY_MS, self._start_again, machine, since)

    def handover(self) -> None:
        self._commands += 1
        to = self.dice.choice((None, self._any().name))
        self._leader_or_any().command(Handover(self._commands, to, "an operator asks"))

    def restart_controllee(self) -> None:
        self._commands += 1
        self._leader_or_any().command(Restart(self._commands, "an operator asks"))

    def drain(self) -> None:
        self._commands += 1
        drained = self.dice.random() < 0.5
        machine = self._leader_or_any()
        machine.command(Drain(self._commands, drained, "an operator asks"))
        if not drained:
            machine.command(Retry(self._commands, "it may lead again"))

    def members(self) -> None:
        change_members(self.world, self.dice)

    def hold(self) -> None:
        change_hold(self.world, self.dice)

    def reload(self) -> None:
        """Reload the timing or the hooks of one member, or of all members in turn."""
        roomy = [timing for timing in TIMINGS if timing[2] != TIGHT_MS]
        timing = self.dice.choice(roomy if self.world.faults.pause_init else TIMINGS)
        names = self.world.names if self.dice.random() < 0.3 else (self._leader_or_any().name,)
        because = "heartbeat {}, lease {}, margin {} ms".format(*timing)
        at = self.world.now
        for name in names:
            machine = self.world.machines[name]
            if machine.rules.actions and self.dice.random() < 0.5:
                self.world.at(at, self._other_commands, machine)
            else:
                self.world.at(at, lambda m: m.reload(timed(m.rules, timing), because), machine)
            at += self.dice.choice((0, 100, 1000))

    def _other_commands(self, machine: SimulatedMachine) -> None:
        """Change the hooks and the probe. The fence command stays, because bounds.py uses it."""
        kept = machine.rules.actions
        fixed = (ActionKind.FENCE, ActionKind.COMPARE_STATE)
        drawn = [e for e in ActionKind if e not in fixed and self.dice.random() < 0.5]
        actions = tuple(
            e for e in ActionKind if e in drawn or (e is ActionKind.FENCE and e in kept)
        )
        names = ", ".join(action.value for action in actions)
        machine.reload(replace(machine.rules, actions=actions), f"commands {names or 'none'}")
