"""The real policies of a few replication daemons, with simulated files, streams, HADs and time.

Each write is a number, and the content of a state is the set of its writes. The pool asserts that
an installation loses no write without a saved copy, and that a version number has one content.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count

from hadelect.core.replication import effects, events, saving
from hadelect.core.replication.effects import Concern, Save, carry_out
from hadelect.core.replication.events import UNKNOWN_MS, Advert
from hadelect.core.replication.policy import boot, step, wake_at
from hadelect.core.replication.records import Provenance, shifted
from hadelect.core.replication.state import ReplicationRules, State
from hadelect.core.replication.versions import (
    BreakCause,
    Lineage,
    Replica,
    Version,
    as_break,
    continued,
    continues,
    newest,
)
from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term

type Content = frozenset[int]
A, B, C = (Name(f"cm{number}") for number in (1, 2, 3))
EMPTY: Content = frozenset()

# A wait is written in these times. A length that is only an example has a name in its own test.
DEFAULTS = ReplicationRules(A, (A, B, C))
CHECK_MS = 500  # The time between two checks of a leader's files.
HALF_CHECK_MS = CHECK_MS // 2  # The leader may have written since its last check.
INTERVAL_MS = Millis(20_000)  # The time between two full comparisons in this pool.
ADVERT_MS = 1_000  # Within this time, each daemon sends an advert, and reports to its HAD.
PATIENCE_MS = 2_000  # How long a winner waits for the answers of its peers.
YOUNG_MS = 5_000  # How long a daemon waits for its peers after its start, for HAD, or for a leader.
FLUSH_MS = 30_000  # The longest wait for the last writes of the last leader.
RETRY_MS = 500  # The wait after the first failure. It doubles up to LONGEST_RETRY_MS.
LONGEST_RETRY_MS = 10_000
REBOOT_MS = 1_000  # No rule has this length. It only keeps two boots apart.

# After each of these times, what its comment says is true.
STARTUP_MS = YOUNG_MS + ADVERT_MS  # A new daemon has stopped waiting, and has told its peers.
ABANDONED_MS = YOUNG_MS + ADVERT_MS  # The daemons have stopped waiting for the next leader.
ANSWER_MS = max(PATIENCE_MS, YOUNG_MS) + ADVERT_MS  # A winner has stopped waiting for its peers.
WARM_UP_MS = DEFAULTS.soon_ms  # No daemon is new, and the leader has compared its files once.
NOTED_MS = DEFAULTS.note_ms + 2 * ADVERT_MS  # Each daemon has stored what it knew before.
COMPARED_MS = INTERVAL_MS + YOUNG_MS  # Each daemon has compared its files, and acted on the result.
FEW_RETRIES_MS = 10 * RETRY_MS  # Work has failed often enough to be reported.
MANY_RETRIES_MS = 6 * LONGEST_RETRY_MS  # The backoff has long been at its limit.
RETRIED_MS = LONGEST_RETRY_MS + ADVERT_MS  # Failed work was tried again, whatever its backoff.
TOO_LONG_MS = DEFAULTS.max_lag_ms * 4 // 3  # A growing lag is well above REPLICATION_MAX_LAG.


def digest_of(content: Content) -> str:
    return ",".join(map(str, sorted(content))) or "-"


def logged(daemon: Daemon, matter: effects.Matter) -> list[str]:
    return [emit.because for emit in daemon.log if emit.matter is matter]


def logged_warnings(daemon: Daemon) -> list[str]:
    return [emit.because for emit in daemon.log if emit.warning]


def term(number: int, name: Name = A) -> Term:
    """Return the `number`-th term that this member may lead."""
    return Term(number * 64 + (A, B, C).index(name))


@dataclass
class Disk:
    """What outlives a restart of the daemon."""

    live: Content | None = EMPTY  # None if the files are missing.
    held: Lineage | None = None
    kept: dict[Version, Content] = field(default_factory=dict)
    torn: bool = False  # The held version cannot be rebuilt from this disk.
    received: Lineage | None = None
    saved_copies: list[Content] = field(default_factory=list)
    saves: list[Save] = field(default_factory=list)  # The reason for each of `saved_copies`.
    no_room_to_save: bool = False
    other_directory: bool = False
    is_intact: bool = False  # A power cut has left no sign of damage.
    changed_at: Millis = Millis(0)  # When the live files last changed.
    boot: int = 0
    # The provenance, with the time and the boot in which it was stored.
    provenance: tuple[Provenance, Millis, int] | None = None
    note: effects.Note = field(default_factory=lambda: effects.Note(None, UNKNOWN_MS))
    noted_at: Millis = Millis(0)
    number: int = field(default_factory=count(1).__next__)  # The number of the store.

    def put(self, content: Content | None, now: Millis) -> None:
        """Replace the live files, without an event for the daemon."""
        self.live, self.changed_at = content, now


class NoRoomToSave(Exception):
    pass


class Daemon:
    """One policy with its ReplicationEffectHandler. Its work waits until `do_work` is called."""

    def __init__(self, pool: PolicyPool, name: Name, disk: Disk) -> None:
        self.pool, self.name, self.disk = pool, name, disk
        self.rules = ReplicationRules(
            name,
            pool.names,
            interval_ms=INTERVAL_MS,
            compares_in_background=pool.compares_in_background,
        )
        self.comparisons: list[effects.CompareInBackground] = []
        self.work: list[effects.Work] = []
        self.cancelled: set[int] = set()
        self.fails: dict[type[effects.Work], events.WorkFailure] = {}
        self.done: list[effects.ActionDone] = []
        self.answers: list[effects.Answer] = []
        self.log: list[effects.Emit] = []
        self.announced: list[effects.Announce] = []
        self.replica = Replica()
        self.unsettled = False
        self.waived = False
        self.after_switch: Callable[[], None] = lambda: None
        self.blind = False  # If true, the periodic check of a leader's files does not run.
        decided = boot(self.rules, self.found(), pool.now)
        self.state: State = decided.state
        carry_out(decided.effects, self)

    def found(self) -> events.Found:
        disk, now = self.disk, self.pool.now
        note, since = disk.note, now - disk.noted_at
        record, written_at, boot = disk.provenance or (None, disk.noted_at, disk.boot)
        return events.Found(
            disk.held,
            note.known,
            Millis(note.age_ms + since),
            note.highest_foreign,
            disk.received,
            disk.number,
            lag=note.lag and shifted(note.lag, -since),
            lag_of=note.lag_of,
            provenance=record,
            provenance_ms=Millis(now - written_at),
            rebooted=boot != disk.boot,
            in_use=self.writing,
            planned_end=note.planned_end,
            unflushed=note.unflushed,
        )

    def feed(self, event: events.Event) -> None:
        decided = step(self.rules, self.state, event, self.pool.now)
        self.state = decided.state
        hash(self.state)
        carry_out(decided.effects, self)

    # --- the effect handler ---

    def begin(self, effect: effects.Work) -> None:
        assert not self.work, "the policy began work while other work was pending"
        self.pool.begun.append((self.name, effect))
        self.work.append(effect)

    def cancel(self, effect: effects.Cancel) -> None:
        self.cancelled.add(effect.id)

    def compare(self, effect: effects.CompareInBackground) -> None:
        self.comparisons.append(effect)

    def announce(self, effect: effects.Announce) -> None:
        self.announced.append(effect)
        pool = self.pool
        if frozenset({self.name, effect.to}) in pool.streams and self.name not in pool.silenced:
            self.pool.adverts.append((self.name, effect.to, effect.advert))

    def report(self, effect: effects.ReportToHad) -> None:
        self.replica = effect.replica

    def action_done(self, effect: effects.ActionDone) -> None:
        self.done.append(effect)

    def waive(self, _: effects.Waive) -> None:
        self.waived = True

    def answer(self, effect: effects.Answer) -> None:
        self.answers.append(effect)

    def persist(self, effect: effects.Persist) -> None:
        self.disk.provenance = (effect.provenance, self.pool.now, self.disk.boot)

    def note(self, effect: effects.Note) -> None:
        self.disk.note, self.disk.noted_at = effect, self.pool.now

    def emit(self, effect: effects.Emit) -> None:
        self.log.append(effect)

    # --- the files ---

    @property
    def writing(self) -> bool:
        return self.name in self.pool.running

    def write(self, number: int, *, seen: bool = True, settled: bool = True) -> None:
        """Write to the live files. With `seen=False`, the daemon does not notice the write."""
        self.disk.live = (self.disk.live or EMPTY) | {number}
        self.disk.changed_at = self.pool.now
        if seen:
            self.feed(events.Changed(settled=False))
            self.unsettled = True
        if seen and settled:
            self.settle()

    def delete_files(self) -> None:
        self.disk.put(None, self.pool.now)
        self.feed(events.Changed(settled=True))

    def replace_files(self, *numbers: int) -> None:
        self.disk.put(frozenset(numbers), self.pool.now)
        self.feed(events.Changed(settled=False))
        self.feed(events.Changed(settled=True))

    def settle(self) -> None:
        """Report that the writes have paused."""
        if self.unsettled:
            self.unsettled = False
            self.feed(events.Changed(settled=True))

    def do_work(self) -> None:
        """Do the pending work, or let it fail as `fails` says."""
        effect = self.work.pop(0)
        failure = self.fails.get(type(effect))
        if effect.id in self.cancelled:
            failure = events.WorkFailure.CANCELLED
        if failure is not None:
            self.feed(events.Failed(effect.id, failure, f"it is {failure.value}"))
            return
        try:
            answer = self.outcome(effect)
        except NoRoomToSave:
            answer = events.Failed(
                effect.id, events.WorkFailure.NO_ROOM_TO_SAVE, "there is no room"
            )
        self.feed(answer)

    def outcome(self, effect: effects.Work) -> events.Event:
        disk = self.disk
        held = disk.kept[disk.held.version] if disk.held else EMPTY
        match effect:
            case effects.Scan():
                missing = "gone" if not disk.live and held else ""
                dirty = (disk.live or EMPTY) != held
                disk.other_directory &= dirty
                changed = (
                    UNKNOWN_MS if disk.live is None else Millis(self.pool.now - disk.changed_at)
                )
                other = disk.other_directory
                digest = digest_of(disk.live) if disk.live and disk.held is None else ""
                return events.Scanned(
                    effect.id, dirty, missing, self.writing, other, changed, disk.is_intact, digest
                )
            case effects.OpenTerm():
                return events.TermOpened(effect.id, self.hold(self.next(effect, held), held))
            case effects.Snapshot():
                return self.snapped(effect, held)
            case effects.Fetch():
                return self.fetched(effect)
            case effects.Install():
                return self.installed(effect)
            case effects.Restore():
                return self.restored(effect)

    def hold(self, lineage: Lineage, content: Content) -> Lineage:
        assert lineage.version.digest == digest_of(content)
        self.pool.assert_one_content(lineage.version)
        self.disk.held, self.disk.kept[lineage.version] = lineage, content
        return lineage

    def next(
        self,
        effect: effects.OpenTerm | effects.Snapshot | effects.Restore,
        content: Content,
        gap: BreakCause | None = None,
    ) -> Lineage:
        return as_break(
            continued(
                effect.onto, effect.term, digest_of(content), self.disk.number, effect.origin
            ),
            gap,
        )

    def save(
        self, content: Content | None, how: Save | None, *, unsaved: bool
    ) -> tuple[events.Saved, ...]:
        disk = self.disk
        if how is None or not content or (disk.no_room_to_save and unsaved):
            return ()
        if disk.no_room_to_save:
            raise NoRoomToSave
        how = saving.after_last_write(how, self.pool.now - disk.changed_at)
        disk.saved_copies.append(content)
        disk.saves.append(how)
        name = f"copy-{len(disk.saved_copies)}"
        return (events.Saved(name, how.because, how.concern is Concern.ALARM),)

    def snapped(self, effect: effects.Snapshot, held: Content) -> events.Event:
        live, gap = self.disk.live or EMPTY, effect.gap
        if not live and held and not effect.empty:
            return events.Failed(effect.id, events.WorkFailure.EMPTY, "gone")
        if self.disk.held and live == held:
            return events.Snapped(effect.id, None, self.writing)
        saved = self.save(held, gap and saving.before_break(gap), unsaved=effect.unsaved)
        self.disk.received = None  # The new version overwrites the received one.
        self.disk.other_directory = False
        lineage = self.hold(self.next(effect, live, gap), live)
        return events.Snapped(effect.id, lineage, self.writing, saved)

    def fetched(self, effect: effects.Fetch) -> events.Event:
        up = frozenset({self.name, effect.source}) in self.pool.streams
        source = self.pool.daemons.get(effect.source)
        if not up or source is None:
            return events.Failed(effect.id, events.WorkFailure.PEER, "no answer")
        content = source.disk.kept.get(effect.lineage.version)
        if content is None:
            return events.Failed(effect.id, events.WorkFailure.GONE, "not kept any more")
        self.disk.received, self.disk.torn = effect.lineage, False
        self.disk.kept[effect.lineage.version] = content
        return events.Fetched(effect.id)

    def installed(self, effect: effects.Install) -> events.Event:
        disk = self.disk
        if effect.lineage not in {disk.received, disk.held}:
            return events.Failed(effect.id, events.WorkFailure.GONE, "it was not received")
        if self.writing:
            return events.Failed(effect.id, events.WorkFailure.LOCKED, "a scheduler runs")
        if disk.torn:
            return events.Failed(effect.id, events.WorkFailure.GONE, "not kept any more")
        new = disk.kept[effect.lineage.version]
        held, live = disk.kept[disk.held.version] if disk.held else EMPTY, disk.live or EMPTY
        saved = self.save(held, effect.save_held, unsaved=effect.unsaved)
        held_stays = effect.save_held or continues(effect.lineage, disk.held)
        if not live <= new | (held if held_stays else EMPTY):
            saved = self.save(live, effect.save_live, unsaved=effect.unsaved) + saved
        if not (disk.no_room_to_save and effect.unsaved):
            self.pool.assert_nothing_lost(disk, new)
        disk.live, disk.held, disk.received = new, effect.lineage, None
        disk.changed_at, disk.other_directory = self.pool.now, False
        self.after_switch()  # The policy has not got the result yet.
        self.after_switch = lambda: None
        return events.Installed(effect.id, saved)

    def restored(self, effect: effects.Restore) -> events.Event:
        disk = self.disk
        if self.writing:
            return events.Failed(effect.id, events.WorkFailure.LOCKED, "a scheduler runs")
        held, live = disk.kept[disk.held.version] if disk.held else EMPTY, disk.live or EMPTY
        match effect.source:
            case None:
                new = live
            case str():
                new = disk.saved_copies[int(effect.source.removeprefix("copy-")) - 1]
            case version:
                new = disk.kept[version]
        how = saving.before_break(effect.cause)
        replaced = [content for content in dict.fromkeys((live, held)) if content != new]
        saved = [one for it in replaced for one in self.save(it, how, unsaved=effect.unsaved)]
        disk.live, disk.received, disk.other_directory = new, None, False
        lineage = self.hold(self.next(effect, new, effect.cause), new)
        return events.Restored(effect.id, lineage, tuple(saved))


class PolicyPool:
    def __init__(self, *names: Name, compares_in_background: bool = False) -> None:
        self.compares_in_background = compares_in_background
        self.names = names or (A, B, C)
        self.now = Millis(1_000_000)
        self.streams: set[frozenset[Name]] = set()
        self.adverts: list[tuple[Name, Name, Advert]] = []
        self.running: set[Name] = set()
        self.silenced: set[Name] = set()  # Their adverts are lost, but their streams stay up.
        self.places: dict[tuple[int, int], str] = {}
        self.disks = {name: Disk() for name in self.names}
        self.daemons: dict[Name, Daemon] = {}
        self.given_up: set[int] = set()  # Writes that an operator has destroyed.
        self.serial = 0
        self.elected: dict[Term, Millis] = {}
        self.begun: list[tuple[Name, effects.Work]] = []

    # --- referees ---

    def assert_one_content(self, version: Version) -> None:
        assert self.places.setdefault(version.place, version.digest) == version.digest

    def assert_nothing_lost(self, disk: Disk, new: Content) -> None:
        for old in (disk.live or EMPTY, disk.kept[disk.held.version] if disk.held else EMPTY):
            lost = old - new - self.given_up
            assert not lost or any(lost <= aside for aside in disk.saved_copies), f"lost {lost}"

    # --- machines, network and time ---

    def start(self, *names: Name, connect: bool = True, work: bool = True) -> None:
        for name in names or self.names:
            self.daemons[name] = Daemon(self, name, self.disks[name])
        for name in names or self.names:
            for other in self.daemons:
                if connect and other != name:
                    self.connect(name, other)
        self.run(work=work)

    def stop(self, name: Name) -> None:
        for other in [other for other in self.daemons if other != name]:
            self.cut(name, other)
        self.daemons.pop(name, None)

    def reboot(self, name: Name, *, off_ms: int = 0) -> None:
        """Cut the machine's power. The daemon is not started again."""
        self.stop(name)
        self.disks[name].boot += 1
        if name in self.running:
            self.running.discard(name)
            self.tell_leader(None)
        self.wait(off_ms)

    def mount(self, name: Name, *numbers: int) -> None:
        """Hide the live files under another directory, and stop the daemon."""
        self.stop(name)
        self.disks[name].put(frozenset(numbers), self.now)
        self.disks[name].other_directory = True

    def connect(self, one: Name, other: Name) -> None:
        both = frozenset({one, other})
        if both in self.streams:
            return
        self.streams.add(both)
        self.daemons[one].feed(events.PeerUp(other))
        self.daemons[other].feed(events.PeerUp(one))

    def cut(self, one: Name, other: Name) -> None:
        both = frozenset({one, other})
        if both not in self.streams:
            return
        self.streams.discard(both)
        self.adverts = [word for word in self.adverts if frozenset(word[:2]) != both]
        self.daemons[one].feed(events.PeerDown(other))
        self.daemons[other].feed(events.PeerDown(one))

    def deliver(self) -> bool:
        if not self.adverts:
            return False
        sender, to, advert = self.adverts.pop(0)
        if to in self.daemons and sender in self.daemons:
            self.daemons[to].feed(events.Heard(sender, advert))
        return True

    def run(self, *, work: bool = True, most: int = 2_000) -> None:
        """Deliver the adverts and do the work, until nothing is left at this instant."""
        for _ in range(most):
            busy = self.deliver()
            for daemon in list(self.daemons.values()):
                if work and daemon.work:
                    daemon.do_work()
                    busy = True
            if not busy:
                return
        raise AssertionError("the daemons never become idle")

    def wait(self, milliseconds: int, *, settled: bool = True, work: bool = True) -> None:
        """Advance the simulated time, with a Tick whenever a daemon asks for one."""
        end = self.now + milliseconds
        for one in self.daemons.values() if settled else ():
            one.settle()
        self.run(work=work)
        while True:
            daemons = self.daemons.values()
            check_at = (self.now // CHECK_MS + 1) * CHECK_MS
            due = min([check_at, *(wake_at(one.rules, one.state) for one in daemons)])
            if due > end:
                break
            self.now = Millis(max(due, self.now))
            for one in list(self.daemons.values()):
                if due == check_at and one.state.writes and not one.blind:
                    one.feed(events.Checked(self.now))
                if wake_at(one.rules, one.state) <= self.now:
                    one.feed(events.Tick())
            self.run(work=work)
        self.now = Millis(end)

    def wait_until(self, condition: Callable[[], object], *, within_ms: int) -> None:
        """Advance the time until the condition holds, and fail if that takes too long."""
        end = self.now + within_ms
        while not condition():
            assert self.now < end, f"still waiting after {within_ms} ms"
            self.wait(min(CHECK_MS, end - self.now))

    # --- HAD ---

    def tell_leader(
        self,
        leader: Name | None,
        number: Term = NO_TERM,
        *,
        started: bool = True,
        stopped: bool = False,
    ) -> None:
        """Let every HAD tell its daemon who leads."""
        since = self.elected.setdefault(number, self.now)
        for name, one in self.daemons.items():
            update = events.LeaderUpdate(leader, number)
            if name == leader:
                update = events.LeaderUpdate(leader, number, True, started, stopped, since)
            one.feed(update)

    def prepare(
        self, name: Name, number: Term, known: Version | None = None
    ) -> effects.ActionDone | None:
        """Let a winner ask for a permit, and return the answer if there is one yet."""
        self.tell_leader(name, number, started=False)
        self.serial += 1
        self.daemons[name].feed(events.Prepare(self.serial, number, known))
        self.run()
        return self.answer(name, self.serial)

    def is_current(self, name: Name) -> bool:
        """Return whether the copy is ready, and no reachable daemon knows a newer version."""
        mine = self.daemons[name].replica
        heard = [self.daemons[one].replica for one in self.reached(name)]
        versions = [said for one in (mine, *heard) for said in (one.version, one.known)]
        return mine.ready and newest(versions) == mine.version

    def reached(self, name: Name) -> list[Name]:
        return [one for one in self.daemons if frozenset({one, name}) in self.streams]

    def answer(self, name: Name, serial: int = 0) -> effects.ActionDone | None:
        done = [one for one in self.daemons[name].done if one.id == (serial or self.serial)]
        return done[-1] if done else None

    def lead(self, name: Name, number: Term) -> None:
        """Elect this member, assert that it gets a permit, and start its scheduler."""
        if not self.prepare(name, number):
            self.wait(ANSWER_MS)
        answer = self.answer(name)
        assert answer
        assert answer.ok, answer.because
        self.start_scheduler(name, number)

    def lead_alone(self, name: Name, number: Term) -> None:
        """Like `lead`, but an operator lets a new pool begin with the files of `name`."""
        self.daemons[name].feed(events.Accept(7, "the others are off", loss=True))
        self.lead(name, number)

    def start_scheduler(self, name: Name, number: Term) -> None:
        self.running.add(name)
        self.tell_leader(name, number)
        self.run()

    def end(self) -> None:
        """End the scheduler and the leadership."""
        self.running.clear()
        self.tell_leader(None)
        self.run()

    def pause(self, name: Name, number: Term) -> None:
        """End the scheduler, while its member stays the leader."""
        self.running.discard(name)
        self.tell_leader(name, number, stopped=True)
        self.run()

    def ask_again(self, name: Name, number: Term) -> effects.ActionDone | None:
        """Ask for a permit for a restart, and return the answer if there is one yet."""
        self.serial += 1
        self.daemons[name].feed(events.Prepare(self.serial, number))
        self.run()
        return self.answer(name)

    def resume(self, name: Name, number: Term) -> None:
        """Start the scheduler again. A copy that is not ready must get a permit first."""
        if not self.daemons[name].replica.ready:
            answer = self.ask_again(name, number)
            assert answer
            assert answer.ok, answer.because
        self.start_scheduler(name, number)

    def flush(self, name: Name, number: Term, successor: Name | None) -> effects.ActionDone | None:
        """End the scheduler, ask for the last copy, and return the answer if there is one yet."""
        self.running.discard(name)
        self.serial += 1
        self.daemons[name].feed(events.Flush(self.serial, number, successor))
        self.run()
        return self.answer(name, self.serial)

    def write(self, name: Name, number: int) -> None:
        self.daemons[name].write(number)
        self.run()

    def restore(self, name: Name, source: Version | str | None) -> effects.Answer:
        """Do what `hadelect state restore` does, or `hadelect state adopt` if `source` is None."""
        self.daemons[name].feed(events.AskRestore(8, source, "it is better"))
        self.run()
        return self.daemons[name].answers[-1]

    def saved(self, name: Name) -> list[tuple[list[int], Concern]]:
        disk = self.disks[name]
        return [
            (sorted(copy), how.concern)
            for copy, how in zip(disk.saved_copies, disk.saves, strict=True)
        ]

    def live(self, name: Name) -> list[int]:
        return sorted(self.disks[name].live or EMPTY)

    def version(self, name: Name) -> str:
        held = self.disks[name].held
        return str(held.version) if held else ""
