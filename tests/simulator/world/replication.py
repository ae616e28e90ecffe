"""The real policy of replication, in a simulated daemon on every head node.

1. The policy sees only its machine's clock, its streams and its files.
2. The daemon starts and ends independently of HAD. Only its store outlives it.
"""

from typing import TYPE_CHECKING, Any

from hadelect.core.effects import Run
from hadelect.core.frozen import replace
from hadelect.core.replication import effects
from hadelect.core.replication.effects import Matter, carry_out
from hadelect.core.replication.events import (
    Event,
    Found,
    HadGone,
    Heard,
    LeaderUpdate,
    Reloaded,
    Tick,
)
from hadelect.core.replication.records import shifted
from hadelect.core.replication.state import ReplicationRules
from hadelect.core.replication.versions import Replica
from hadelect.core.vocabulary import ActionKind, Millis, Name, Term
from tests.simulator.days.accidents import Damage
from tests.simulator.days.replica_chaos import ACCEPT_LOSS, ACCEPT_UNSAVED
from tests.simulator.days.replica_faults import ReplicaFaults, without_faults
from tests.simulator.referees.replication_referee import ReplicaReferees
from tests.simulator.world.process import Sleeper
from tests.simulator.world.replica_client import Daemons, ReplicaClient
from tests.simulator.world.replica_store import ReplicaStore
from tests.simulator.world.replica_streams import ReplicaStreams
from tests.simulator.world.replica_watcher import SimulatedWatcher
from tests.simulator.world.replica_work import Files
from tests.simulator.world.replica_writer import Writer
from tests.simulator.world.replication_interface import Replication

if TYPE_CHECKING:
    from tests.simulator.world.daemon import Daemon
    from tests.simulator.world.init import Init
    from tests.simulator.world.machine import SimulatedMachine
    from tests.simulator.world.world import World

FOR_HAD = (Matter.CONFLICT, Matter.LOSS, Matter.REFUSED, Matter.OPERATOR)


class ReplicatedPool:
    """All replication of one world."""

    def __init__(self, world: World, faults: ReplicaFaults) -> None:
        self.world = world
        self.policy = world.core.replication
        self.faults = faults
        self.kind = without_faults(faults)  # The settings after all faults have ended.
        self.quiet = False  # No scheduler writes.
        self.members = world.machines[world.names[0]].rules.identity.members
        self.referees = ReplicaReferees(self)
        self.streams = ReplicaStreams(world, self.members)
        self.sides = {name: ReplicationSide(self, world.machines[name]) for name in self.members}
        self.stores = {name: side.store for name, side in self.sides.items()}

    def daemon_of(self, name: Name) -> ReplicationDaemon | None:
        return self.sides[name].daemon


def replicate(world: World, faults: ReplicaFaults) -> ReplicatedPool:
    """Add replication to a world, before its first machine is switched on."""
    world.replicas = pool = ReplicatedPool(world, faults)
    return pool


class ReplicationSide(Replication):
    """One head node's store, writer and replication daemon, across restarts."""

    follows_steps = True

    def __init__(self, pool: ReplicatedPool, machine: SimulatedMachine) -> None:
        self.pool = pool
        self.machine = machine
        self.store = ReplicaStore(machine, pool.referees)
        self.client = ReplicaClient(machine.world, lambda: pool.faults, self)
        self.writer = Writer(self)
        self.daemon: ReplicationDaemon | None = None
        self.lives = 0
        self.damage = Damage(self)
        self.work: effects.Work | None = None  # Its daemon began this piece of work last.
        self.is_refused = False  # Its daemon has refused the start that HAD asked for last.
        self.accepted_at: int | None = None  # An operator last consented to a loss at this time.
        machine.replication = self

    @property
    def faults(self) -> ReplicaFaults:
        return self.pool.faults

    # -- the daemon's start and end --------------------------------------------------------------

    def power_on(self) -> None:
        self.start_soon()

    def start_soon(self) -> None:
        self._start_in(self.pool.world.dice.randint(*self.faults.start_ms))

    def _start_in(self, length_ms: int) -> None:
        world = self.pool.world
        world.at(world.now + length_ms, self._starts, self.lives)

    def _starts(self, lives: int) -> None:
        if self.machine.up and self.daemon is None and lives == self.lives:
            self.lives += 1
            self.daemon = ReplicationDaemon(self)
            self.daemon.boot()

    def power_off(self) -> None:
        self._end(silently=True)
        self.writer.power_lost()

    def kill(self) -> None:
        """Kill the replication daemon, which the service manager then starts again."""
        if self.daemon is not None:
            self.pool.world.say(self.machine.name, "its replication daemon is killed")
            self._end(silently=False)
            dice = self.pool.world.dice
            unit, start = self.pool.world.faults.unit_ms, self.faults.start_ms
            self._start_in(dice.randint(*unit) + dice.randint(*start))

    def stop(self) -> None:
        """Stop the replication daemon's unit, which then stays down."""
        self.pool.world.say(self.machine.name, "its replication daemon is stopped")
        self._end(silently=False)

    def _end(self, *, silently: bool) -> None:
        daemon, self.daemon = self.daemon, None
        self.lives += 1
        if daemon is not None:
            daemon.end()
            daemon.files.died()
            self.client.replication_gone(daemon)
            self.pool.streams.ended(daemon, silently=silently)

    def wipe(self) -> None:
        files = self.pool.world.dice.random() < 0.5
        self.store.wipe(files=files)
        self.pool.referees.store_wiped(self.machine.name)

    # -- the scheduler --------------------------------------------------------------------------

    def lacks_state(self) -> bool:
        return self.store.lacks_state

    def term_raised(self, term: Term, to: Term) -> None:
        self.pool.referees.history.term_raised(self.machine.name, term, to)

    def start_asked(self, daemon: Daemon, term: Term) -> None:
        self.pool.referees.start_asked(daemon, term)

    def left_as_planned(self, term: Term) -> None:
        self.pool.referees.left_as_planned(self.machine.name, term)

    def tree_started(self, init: Init) -> None:
        self.pool.referees.tree_started(init)
        self.damage.tree_started()
        self.is_refused = False
        self.writer.tree_started(init)

    def tree_gone(self, init: Init) -> None:
        self.pool.referees.tree_gone(init)
        self.damage.tree_gone()

    # -- HAD -------------------------------------------------------------------------------------

    def connect(self, daemon: Daemon) -> None:
        self.client.had_begins(daemon)

    def stepped(self, daemon: Daemon) -> None:
        self.client.stepped(daemon)

    def had_gone(self, daemon: Daemon) -> None:
        self.client.had_gone(daemon)

    def run(self, daemon: Daemon, run: Run) -> None:
        self.pool.referees.asked(self.machine.name, run)
        self.client.run(daemon, run)

    def cancel(self, number: int) -> None:
        self.client.cancel(number)


class ReplicationDaemon(Sleeper):
    """One process. Implements `core.replication.effects.ReplicationEffectHandler`."""

    def __init__(self, side: ReplicationSide) -> None:
        super().__init__(side.machine)
        self.side = side
        self.name = side.machine.name
        self.rules = rules_of(side)
        self.notice = SimulatedWatcher(self)
        self.files = Files(self)
        self.replica = Replica()  # As last reported.
        self.told = LeaderUpdate(None)  # The last update from HAD.
        self.told_end_at = 0  # When HAD last withdrew its word that a scheduler may run.
        self.told_loss_at = -1  # When this daemon last logged a loss.
        self.booted_at = side.pool.world.now
        self.stops = 0  # How often this daemon got SIGSTOP.
        self.state: Any = None
        self._policy = side.pool.policy
        self._serial = 0  # The number of the stream to HAD, or 0 without one.

    @property
    def controllee_may_run(self) -> bool:
        return self.told.started and bool(self._serial)

    # -- events in -------------------------------------------------------------------------------

    def boot(self) -> None:
        decided = self._policy.boot(self.rules, self._found(), self.now())
        self.state = decided.state
        carry_out(decided.effects, self)
        self.side.pool.streams.begins(self)
        self.side.client.replication_begins(self)
        self.arm()

    def _found(self) -> Found:
        store, catalog, now = self.side.store, self.side.store.catalog, self.world.now
        note, since = catalog.note, now - catalog.noted_at
        return Found(
            store.held,
            note.known,
            Millis(note.age_ms + since),
            note.highest_foreign,
            catalog.received.lineage if catalog.received else None,
            catalog.number,
            lag=shifted(note.lag, -since) if note.lag else None,
            lag_of=note.lag_of,
            provenance=catalog.provenance,
            provenance_ms=Millis(now - catalog.persisted_at),
            rebooted=catalog.boot != self.machine.boot,
            in_use=store.locked,
            planned_end=note.planned_end,
            unflushed=note.unflushed,
        )

    def feed(self, event: Event) -> None:
        """One step of the policy."""
        if type(event) is Heard:
            self.side.pool.referees.evidence.advertised(self, event.advert)
        decided = self._policy.step(self.rules, self.state, event, self.now())
        self.state = decided.state
        self.world.steps += 1
        if decided.effects:
            carry_out(decided.effects, self)
        self.arm()

    def hear_from_had(self, serial: int, word: Event | Daemons) -> None:
        if serial != self._serial:
            return
        if isinstance(word, Daemons):
            self.follow(word)
            return
        if isinstance(word, HadGone):
            self._serial = 0
        if isinstance(word, LeaderUpdate):
            if self.told.started and not self.told.stopped:
                self.told_end_at = self.world.now
            self.told = word
            if word.started:
                self.side.pool.referees.start_announced(self.name)
                self.notice.begin_checks()
        self.feed(word)

    def follow(self, told: Daemons) -> None:
        """Use HAD's list of members. As in the real daemon, a removed member has no peers."""
        members, term_offsets = told.members, told.term_offsets
        if self.name not in members:
            members, term_offsets = (self.name,), (self.rules.term_offset,)
        if (members, term_offsets) != (self.rules.members, self.rules.term_offsets):
            self.rules = replace(self.rules, members=members, term_offsets=term_offsets)
            self.feed(Reloaded())
            self.side.pool.streams.follow(self)

    def greet(self, serial: int) -> None:
        """Accept a new stream from HAD, which replaces the old one."""
        if self._serial:
            self.feed(HadGone())
        self._serial = serial
        self.side.client.report(self.replica)

    def sigstop(self) -> None:
        super().sigstop()
        self.stops += 1
        self.side.client.replication_stopped(self)

    def sigcont(self) -> None:
        self.side.client.replication_goes_on()
        super().sigcont()

    def next_wake_time(self) -> Millis:
        return self._policy.wake_at(self.rules, self.state)

    def woken(self, _: Millis) -> None:
        self.feed(Tick())

    # -- effects out -----------------------------------------------------------------------------

    def begin(self, effect: effects.Work) -> None:
        self.side.work = effect
        self.files.begin(effect)

    def cancel(self, effect: effects.Cancel) -> None:
        self.files.cancel(effect)

    def compare(self, _: effects.CompareInBackground) -> None:
        assert self.side.faults.comparison_ms is not None
        self.world.counters["comparisons in the background"] += 1
        self.later(self.world.dice.randint(*self.side.faults.comparison_ms), self._compared)

    def _compared(self) -> None:
        """End a comparison, which sometimes reports a change although there is none."""
        dirty, _ = self.side.store.look()
        if dirty or self.world.dice.random() < 0.2:
            self.notice.seen()

    def announce(self, effect: effects.Announce) -> None:
        self.side.pool.streams.send(self, effect.to, effect.advert)

    def report(self, effect: effects.ReportToHad) -> None:
        self.replica = effect.replica
        self.side.pool.referees.reported(self.name, effect.replica)
        if self._serial:
            self.side.client.report(effect.replica)

    def action_done(self, effect: effects.ActionDone) -> None:
        self.side.pool.referees.action_done(self, effect)
        run = self.side.client.asked(effect.id)
        if run is not None and run.action is ActionKind.PREPARE_STATE:
            self.side.is_refused = not effect.ok
        if self._serial:
            self.side.client.action_done(effect)

    def waive(self, _: effects.Waive) -> None:
        self.side.store.waived = True

    def answer(self, effect: effects.Answer) -> None:
        verdict = "yes" if effect.ok else "refused"
        self.world.say(self.name, f"answers about the state: {verdict}: {effect.text}")
        if effect.ok and effect.id == ACCEPT_LOSS:
            self.side.pool.referees.starts.next[self.name].has_consent = True
        elif effect.ok and effect.id == ACCEPT_UNSAVED:
            self.side.pool.referees.copies.may_drop[self.name] = True

    def persist(self, effect: effects.Persist) -> None:
        """Store the provenance at once, even on a full disk."""
        catalog = self.side.store.catalog
        catalog.provenance, catalog.persisted_at = effect.provenance, self.world.now
        catalog.boot = self.machine.boot

    def note(self, effect: effects.Note) -> None:
        """Write the note after a delay. It is lost if the daemon dies or the disk is full."""
        length = self.world.dice.randint(*self.world.faults.disk_ms)
        self.later(length, self._noted, effect, self.world.now)

    def _noted(self, effect: effects.Note, noted_at: int) -> None:
        if not self.side.store.full:
            catalog = self.side.store.catalog
            catalog.note, catalog.noted_at = effect, noted_at

    def emit(self, effect: effects.Emit) -> None:
        self.world.counters[f"replication: {effect.matter.value}"] += 1
        self.world.say(self.name, f"state: {effect.because}")
        self.side.pool.referees.emitted(self, effect)
        if self._serial and effect.matter in FOR_HAD:
            self.side.client.log_through_had(effect.because, warning=effect.warning)


def rules_of(side: ReplicationSide) -> ReplicationRules:
    faults = side.faults
    return ReplicationRules(
        me=side.machine.name,
        members=side.pool.members,
        interval_ms=faults.interval_ms,
        max_lag_ms=faults.max_lag_ms,
        flush_ms=faults.flush_ms,
        compares_in_background=faults.comparison_ms is not None,
        is_negotiator=faults.is_negotiator,
    )
