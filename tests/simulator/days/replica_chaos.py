"""The faults of replication on a bad day. They come on top of the faults in chaos.py."""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from hadelect.core.events import HoldPool, Restart, Shutdown
from hadelect.core.frozen import replace
from hadelect.core.replication.events import Accept, AskRestore
from hadelect.core.replication.versions import Version
from hadelect.core.vocabulary import Hold
from tests.simulator.days import accidents
from tests.simulator.days.replica_faults import REPLICA_EVENTS

if TYPE_CHECKING:
    from tests.simulator.world.replication import ReplicatedPool, ReplicationSide
    from tests.simulator.world.world import World

CONSENT_AGAIN_MS = 5_000  # The time after which an operator gives consent again.
ACCEPT_LOSS, ACCEPT_UNSAVED = 1, 2  # The answers to these commands carry these numbers.


def blackout_far_ahead(pool: ReplicatedPool) -> None:
    """Fill all disks so that no versions are made for a long time, and then cut all power.

    Random faults rarely produce this combination.
    """
    world = pool.world
    world.referees.settled = False
    pool.faults = replace(pool.faults, unsynced=1.0)
    for store in pool.stores.values():
        store.full = True
    world.run_for(world.dice.randint(20_000, 60_000))
    for machine in world.machines.values():
        machine.power_off()


class ReplicaChaos:
    def __init__(self, pool: ReplicatedPool, until: int) -> None:
        self.pool = pool
        self.world = pool.world
        self.until = until
        self.dice = pool.world.dice
        weights = [(name, getattr(pool.faults, name)) for name in REPLICA_EVENTS]
        self._names = [name for name, weight in weights if weight]
        self._weights = [weight for _, weight in weights if weight]
        if self._names:
            self._wait()

    def _wait(self) -> None:
        at = self.world.now + self.dice.randint(*self.pool.faults.gap_ms)
        if at < self.until:
            self.world.at(at, self._strike)

    def _strike(self) -> None:
        name = self.dice.choices(self._names, self._weights)[0]
        self.world.counters[name] += 1
        event: Callable[[], None] = getattr(self, name)
        event()
        self._wait()

    def _any(self) -> ReplicationSide:
        """Return a leader half of the time, and otherwise any head node."""
        leaders = [name for name in self.world.leaders() if name in self.pool.sides]
        if leaders and self.dice.random() < 0.5:
            return self.pool.sides[self.dice.choice(leaders)]
        return self.pool.sides[self.dice.choice(self.pool.members)]

    # -- processes -------------------------------------------------------------------------------

    def kill_replication(self) -> None:
        self._any().kill()

    def pause_replication(self) -> None:
        side = self._any()
        daemon = side.daemon
        if daemon is not None and not daemon.stopped:
            self.world.say(side.machine.name, "its replication daemon is stopped by SIGSTOP")
            daemon.sigstop()
            length = self.dice.randint(*self.pool.faults.pause_ms)
            self.world.at(self.world.now + length, daemon.sigcont)

    def pause_machine(self) -> None:
        """Freeze HAD, its supervisor and the replication daemon, but not the init."""
        side = self._any()
        machine, daemon = side.machine, side.daemon
        if machine.paused or daemon is None or daemon.stopped:
            return
        length = self.dice.randint(*self.pool.faults.pause_ms)
        machine.pause(("daemon", "supervisor"), length)
        daemon.sigstop()
        self.world.at(self.world.now + length, machine.resume)
        self.world.at(self.world.now + length, daemon.sigcont)

    # -- files -----------------------------------------------------------------------------------

    def replica_disk_full(self) -> None:
        store = self._any().store
        store.full = not store.full

    def no_room_to_save(self) -> None:
        store = self._any().store
        store.no_room_to_save = not store.no_room_to_save

    def emptied(self) -> None:
        accidents.strike(self._any(), accidents.emptied)

    def scribbled(self) -> None:
        accidents.strike(self._any(), accidents.scribbled)

    def gutted(self) -> None:
        accidents.strike(self._any(), accidents.gutted)

    def rolled_back(self) -> None:
        accidents.strike(self._any(), accidents.rolled_back)

    def swapped(self) -> None:
        accidents.strike(self._any(), accidents.swapped)

    def _soon(self, lengths_ms: tuple[int, int], work: Callable[[], None]) -> None:
        """Schedule `work`, unless the time of faults is over by then."""
        at = self.world.now + self.dice.randint(*lengths_ms)
        if at < self.until:
            self.world.at(at, work)

    def accident_in_a_pause(self) -> None:
        """An administrator pauses the pool, ends the scheduler, and works on its files."""
        side = self._any()
        machine = side.machine
        if machine.tree is not None:
            pause = Hold(machine.name, is_pause=True, because="work on the state", since=0)
            machine.command(HoldPool(0, pause, pause.because))
            self._soon((500, 1_000), machine.controllee_exits)
            self._soon((1_000, 9_000), lambda: self._work_on(side))
            self._soon((9_000, 12_000), lambda: machine.command(HoldPool(0, None, "done")))

    def accident_in_a_stop(self) -> None:
        """Stop all HADs, the leader's last, and cause an accident while they are stopped."""
        side = self._any()
        for machine in self.world.machines.values():
            stop = partial(machine.command, Shutdown("the pool is stopped"))
            self._soon((500, 600) if machine.tree is not None else (0, 100), stop)
            for after_ms in (self.dice.randint(12_000, 15_000), 45_000):  # A stop may take long.
                self.world.at(self.world.now + after_ms, machine.start_service)
        if self.dice.random() < 0.5:
            self._soon((4_000, 6_000), side.kill)
        self._soon((1_000, 10_000), lambda: self._work_on(side))

    def _work_on(self, side: ReplicationSide) -> None:
        accidents.strike(side, self.dice.choice(accidents.ALL))
        if self.dice.random() < 0.3:
            self._soon((100, 2_000), lambda: self._restore(side, adopt=self.dice.random() < 0.5))

    def blackout(self) -> None:
        for machine in self.world.machines.values():
            machine.power_off()
            self._soon((1, 10_000), machine.power_on)

    def store_wiped(self) -> None:
        """The machine comes back with an empty state directory."""
        machine = self._any().machine
        machine.power_off()
        machine.wipe()
        self.world.at(self.world.now + self.dice.randint(1, 10_000), machine.power_on)

    # -- operators -------------------------------------------------------------------------------

    def accepted(self) -> None:
        accept(self._any())

    def restored(self) -> None:
        self._restore(self._any(), adopt=False)

    def adopted(self) -> None:
        self._restore(self._any(), adopt=True)

    def _restore(self, side: ReplicationSide, *, adopt: bool) -> None:
        catalog = side.store.catalog
        sources: list[Version | str | None] = [kept.lineage.version for kept in catalog.versions]
        sources += [str(number) for number in range(len(catalog.asides))]
        if side.daemon is not None and (adopt or sources):
            source = None if adopt else self.dice.choice(sources)
            side.daemon.run(side.daemon.feed, AskRestore(0, source, "an operator asks"))


def accept(side: ReplicationSide) -> None:
    """Accept any loss at this member's next start, as an operator would."""
    daemon = side.daemon
    if daemon is not None:
        side.accepted_at, why = side.pool.world.now, "an operator says so"
        daemon.run(daemon.feed, Accept(ACCEPT_LOSS, why, loss=True, empty=True))
        if side.store.no_room_to_save:
            daemon.run(daemon.feed, Accept(ACCEPT_UNSAVED, why, unsaved=True))


def heal(pool: ReplicatedPool) -> None:
    """End all faults of replication."""
    pool.faults = pool.kind
    for side in pool.sides.values():
        side.store.full = side.store.no_room_to_save = False
        if side.daemon is not None:
            side.daemon.sigcont()


def restart_if_deleted(pool: ReplicatedPool) -> bool:
    """Restart an idle scheduler whose files are gone, as `status` advises. Return True if so."""
    for side in pool.sides.values():
        daemon = side.daemon
        if daemon and daemon.replica.problem and side.machine.tree and side.store.lacks_state:
            pool.world.referees.causes.note("an operator restarts the scheduler")
            side.machine.command(Restart(0, "its state is missing"))
            return True
    return False


def consent(world: World) -> None:
    """Accept the loss on each member whose replication daemon prevents a start."""
    pool = world.replicas
    if pool is None:
        return
    leaders = world.leaders()
    for name, side in pool.sides.items():
        daemon, last = side.daemon, side.accepted_at
        if daemon is None or (last is not None and world.now - last < CONSENT_AGAIN_MS):
            continue
        if (side.is_refused and name in leaders) or (daemon.replica.problem and not leaders):
            world.counters["operators asked for consent"] += 1
            world.counters["operators asked, nothing was lost"] += has_all_writes(pool)
            accept(side)


def has_all_writes(pool: ReplicatedPool) -> bool:
    """Return whether some member holds all that the last scheduler wrote."""
    last, contents = pool.referees.history.last_content(), pool.referees.contents
    return any(contents.contains(store.content, last) for store in pool.stores.values())
