"""The referees of replication: they know what every content contains, and judge by the promises.

1. Nothing is installed under a running tree.
2. Nothing is overwritten: what a member held, and what was live, is in what replaces it or is
   saved on that machine. More than a few seconds of it alarm, unless an operator replaced them.
   No crash image becomes a version unrepaired.
3. What a flush confirmed is there, and in what the next leader starts on if it is that member.
4. A winner starts on the newest line that was within its reach for a while; without a version that
   it knows of only within REPLICATION_MAX_LAG, and tells so, or with an operator's consent.
5. The lag is honest, in every mode: what a start lacks was written within the lag that was said
   before it.
6. One place, one digest.
After healing all copies are the leader's (`astray`, asked by the swarm).
"""

from typing import TYPE_CHECKING

from hadelect.core.frozen import replace
from hadelect.core.replication.effects import LEFTOVER_MS, Concern, Emit, ErrandDone, Matter
from hadelect.core.versions import BreakCause, Version, newer
from hadelect.core.vocabulary import TERM_STRIDE, Arbitration, CommandKind, Name, Role, Term
from tests.simulator.contents import FAILED_MS, NOTHING, UNSEEN_MS, Content, Contents, Legacy, Seen

if TYPE_CHECKING:
    from tests.simulator.init import Init
    from tests.simulator.machine import Machine
    from tests.simulator.replica_store import Kept, ReplicaStore
    from tests.simulator.replication import Pool, ReplicationDaemon

LAG_SLACK_MS = 1_300  # Noticing a write, a report each second.
SILENT_MS = 3_500  # A peer whose machine was lost is believed for so long.
NOTICED_MS = 5_000  # A daemon that works has seen by then that its scheduler has ended.
ON_PURPOSE = (BreakCause.RESTORED, BreakCause.ADOPTED, BreakCause.EMPTY_START, BreakCause.EDITED)
LATE_MS = 1_000  # HAD's word of a start reaches a daemon that lives.


class ReplicaReferees:
    def __init__(self, pool: "Pool") -> None:
        self.pool = pool
        self.world = pool.world
        self.contents = Contents()
        self.seen = {name: Seen() for name in pool.members}
        self._places: dict[tuple[int, int], str] = {}
        self._wiped = False
        self._confirmed: tuple[tuple[Name, ...], Content] | None = None
        self._lost: dict[Name, tuple[int, Content]] = {}  # When wiped, and what was held.
        self._final = Legacy()  # Of the pool's last leadership …
        self._begun = Legacy()  # … or of one whose tree may never run.
        self._last_held = NOTHING  # By the member whose version was replaced last.
        self._given_up_at: dict[Term, int] = {}
        self._trees: list[Init] = []  # That are not gone.
        self._one_line = True  # No memory of a leadership was lost.

    def broken(self, what: str) -> None:
        self.world.referees.broken(what)

    @property
    def grace_ms(self) -> int:
        """For how long a version must have been there to be known of."""
        faults = self.world.faults
        late = 4 * faults.delay_ms[1] + 2 * faults.tick_late_ms[1] + 4 * faults.pipe_ms[1]
        return 1_500 + late + (3_000 if faults.loss else 0)

    # -- versions --------------------------------------------------------------------------------

    def taken(self, name: Name, kept: "Kept") -> None:
        """A version that was never there before."""
        version = kept.line.version
        first = self._places.setdefault(version.place, version.digest)
        if first != version.digest and not self._wiped:
            self.broken(f"{name} takes {version} with another content than the one before")
        self.world.counters["versions taken"] += 1

    def restored(self, name: Name, kept: "Kept") -> None:
        """An operator gives up what came after it, be it in a version or not."""
        self.taken(name, kept)
        self._begins_anew(name, kept)

    def _begins_anew(self, name: Name, kept: "Kept") -> None:
        """That content is the state now, whatever the last scheduler left."""
        seen = self.seen[name]
        seen.last = replace(seen.last, content=kept.content)
        term = max(kept.line.version.term, seen.led)
        self._look_back(Term(term + 1))
        if term >= self._final.term:
            self.contents.brought_back(kept.content, self._final.content, self.world.now)
            self._final, self._confirmed = Legacy(term, kept.content, self._final.at), None

    def held_replaced(self, name: Name, new: "Kept") -> None:
        """The member is about to hold that instead."""
        store, seen = self.pool.stores[name], self.seen[name]
        last, old = new.line.last_break, store.content
        self._last_held = old
        is_ours = new.line.store == store.catalog.number
        taken_here = is_ours and new != store.catalog.received
        if store.held is not None and store.is_whole(old):
            self._check_saved(name, old, new)
            meant = last is not None and last.cause in ON_PURPOSE
            is_image = new.content in self.contents.crash_images and new.content != old
            if taken_here and is_image and not (meant or seen.consent):
                self.broken(f"{name} takes a crash image as {new.line.version}")
        is_break = last is not None and last.place == new.line.version.place
        # The last leader has saved its files and follows another line: they are not at stake now.
        yields = seen.led >= max(self._final.term, self._begun.term, new.line.version.term + 1)
        if yields or (taken_here and is_break) or (is_ours and new.line == store.held):
            seen.edited = is_break
            self._begins_anew(name, new)

    def _check_saved(self, name: Name, old: Content, new: "Kept") -> None:
        catalog, contains = self.pool.stores[name].catalog, self.contents.contains
        if contains(new.content, old) or self.contents.is_empty(old):
            return
        copies = zip(catalog.asides, catalog.concerns, strict=True)
        concerns = {concern for content, concern in copies if contains(content, old)}
        if not concerns and not self.seen[name].may_drop:
            self.broken(f"{name}: content {old} is overwritten, and kept nowhere")
        missing = self.contents.first_missing(new.content, old)
        length_ms = self.contents.written_at(old) - self.contents.written_at(missing)
        is_short = length_ms <= LEFTOVER_MS + LAG_SLACK_MS
        if concerns == {Concern.LEFTOVER} and not is_short:
            self.broken(f"{name} saves {length_ms} ms of writes as the leftover of a failover")

    def holds(self, name: Name, version: Version | None) -> None:
        seen = self.seen[name]
        if seen.held != version:
            seen.held, seen.held_since = version, self.world.now

    def replaced(self, machine: "Machine", old: Content) -> None:
        """The live files of that machine were switched."""
        store = self.pool.stores[machine.name]
        self.world.counters["switches"] += 1
        if machine.tree is not None:
            self.broken(f"{machine.name}: {store.held} is installed under a running scheduler")
        unseen = self.world.now - self.seen[machine.name].stranger_at < UNSEEN_MS
        if not unseen and store.catalog.held is not None and old != self._last_held:
            self._check_saved(machine.name, old, store.catalog.held)

    def wiped(self, name: Name) -> None:
        self._wiped = True
        if self.pool.stores[name].wiped != NOTHING:  # Else it was lost before.
            self._lost[name] = (self.world.now, self.pool.stores[name].wiped)
        self._final, self._begun = map(self._if_known, (self._final, self._begun))
        if self._confirmed is not None:
            holders = tuple(one for one in self._confirmed[0] if one != name)
            self._confirmed = (holders, self._confirmed[1])
        self.seen[name] = Seen(stranger_at=self.world.now)

    def _if_known(self, legacy: Legacy) -> Legacy:
        """Of a leadership of which nobody has heard who is left, nobody can know what it left."""
        known = any(self._knows(name, legacy.term) for name in self.pool.members)
        return legacy if known else Legacy()

    def _knows(self, name: Name, term: Term) -> bool:
        """Whether a member has heard of that leadership, in its memory or on its disk."""
        daemon, store = self.pool.daemon_of(name), self.pool.stores[name]
        heard = [store.held and store.held.version, store.catalog.note.known]
        others = store.catalog.note.highest_foreign
        if daemon is not None:
            heard.append(daemon.state.known)
            others = max(others, daemon.state.terms.last_start)
        return others >= term or any(version and version.term >= term for version in heard)

    def stranger_wrote(self, name: Name) -> None:
        self.seen[name].stranger_at = self.world.now

    def accident(self, name: Name) -> None:
        """Its files are about to be damaged. The lag does not answer for what only they have."""
        self.stranger_wrote(name)
        store, seen = self.pool.stores[name], self.seen[name]
        if seen.last.content == store.live and not self._is_kept(store.live):
            seen.last = replace(seen.last, content=store.content)
            if self._final.term == seen.last.term:
                self._final = replace(self._final, content=store.content)
        if self._begun.content == store.live and not self._is_kept(store.live):
            self._begun = replace(self._begun, content=store.content)

    def can_tell_writers_apart(self, name: Name) -> bool:
        """Whether a change that comes now is surely not its scheduler's, and the first such."""
        daemon, seen, now = self.pool.daemon_of(name), self.seen[name], self.world.now
        machine = self.world.machines[name]
        if (machine.trees and self.pool.stores[name].locked) or seen.edited:
            return False
        if daemon is None or daemon.stopped:
            return not seen.last.term
        told = daemon.state.had.update
        if (told.started and not told.stopped) or machine.is_frozen:
            return False
        return now - max(seen.last.at, daemon.went_on_at, daemon.booted_at) > NOTICED_MS

    def scribbled(self, name: Name) -> None:
        """Onto what was deleted while no daemon looked: nobody can tell that its last leader had
        left more.
        """
        self.stranger_wrote(name)
        seen = self.seen[name]
        if self.pool.stores[name].live == NOTHING and self.pool.daemon_of(name) is None:
            led_last = self._final.term == seen.last.term
            seen.last = replace(seen.last, content=NOTHING)
            self._final = seen.last if led_last else self._final

    def emptied(self, name: Name) -> None:
        """What a leader wrote last, if no version has it yet, is nowhere any more.

        Where the last version is of nothing, nobody sees that there was more.
        """
        self.stranger_wrote(name)
        store, seen = self.pool.stores[name], self.seen[name]
        leads = self.world.machines[name].role is Role.LEADER
        unseen = leads or self.contents.is_empty(store.content) or not self._is_kept(store.live)
        if leads and self.contents.contains(
            store.live, self._final.content
        ):  # It is to start on it.
            self._final, self._confirmed = replace(self._final, content=NOTHING), None
        if unseen and seen.last.content == store.live:
            seen.last = replace(seen.last, content=store.content)
            self._final = seen.last if self._final.term == seen.last.term else self._final

    def _is_kept(self, content: Content) -> bool:
        """Whether a version has it."""
        stores = self.pool.stores.values()
        return any(self.contents.contains(store.content, content) for store in stores)

    # -- words -----------------------------------------------------------------------------------

    def emitted(self, daemon: "ReplicationDaemon", told: Emit) -> None:
        if told.matter is Matter.LOSS:
            self.seen[daemon.name].told_loss, self.seen[daemon.name].owes = True, ""

    def failed(self, name: Name) -> None:
        """A piece of its work."""
        self.seen[name].failed_at = self.world.now

    def accepted(self, name: Name) -> None:
        seen = self.seen[name]
        seen.consent, seen.accepted_at = True, self.world.now

    def lost_nothing(self) -> bool:
        """All is here. No promise: who was elected just before a power cut may have written."""
        held = [store.content for store in self.pool.stores.values()]
        return not self._wiped and any(self._has_all(content) for content in held)

    def _has_all(self, content: Content) -> bool:
        return self.contents.contains(content, self._final.content)

    def errand_done(self, daemon: "ReplicationDaemon", done: ErrandDone) -> None:
        """What a flush says is true."""
        run = daemon.side.client.asked(done.id)
        store = daemon.side.store
        if run is None or run.errand is not CommandKind.FLUSH_STATE or not done.ok:
            return
        others = [name for name in self.pool.members if name != daemon.name]
        if not others or store.held is None:
            return
        wanted = [run.new] if run.new in others else others
        seen = self.seen[daemon.name]
        last = seen.last if seen.last.term == run.term else self._begun  # That start failed.
        strangers = last.term == run.term and seen.stranger_at > last.at  # Nobody's last state.
        content = last.content if strangers else store.live
        holders = tuple(name for name in others if self._has_kept(name, content))
        gone = [
            name for name, (at, held) in self._lost.items() if self._just_had(at, held, content)
        ]
        if not any(name in holders or name in gone for name in wanted):
            who = run.new or "anybody"
            self.broken(f"{daemon.name} says that its last state is at {who}, it is at {holders}")
        self.world.counters["flushes confirmed"] += 1
        self._confirmed = (holders, content)

    def _has_kept(self, name: Name, content: Content) -> bool:
        """Another line may have replaced it while the member's word was on its way."""
        store = self.pool.stores[name]
        kept = (store.content, *store.catalog.asides)
        return any(self.contents.contains(one, content) for one in kept)

    def _just_had(self, at: int, held: Content, content: Content) -> bool:
        """Its machine is lost, with its disk, and nobody has noticed yet."""
        return self.world.now - at < SILENT_MS and self.contents.contains(held, content)

    # -- trees -----------------------------------------------------------------------------------

    def begins(self, name: Name, term: Term) -> None:
        """Its daemon hears of a start, be it one that fails: what that lacks is given up."""
        self.seen[name].led = max(self.seen[name].led, term)
        known = max(self._begun.term, self.seen[name].started)  # It may be over by now.
        if term <= known or self.world.machines[name].tree is not None:
            return
        live = self.pool.stores[name].starts_on
        self._look_back(term)
        self._starts_on_a_break(name, self.pool.stores[name])
        if not self.seen[name].consent:
            self._check_lag(name, live)
        self._begun = Legacy(term, live, self.world.now)

    def goes_on_as(self, name: Name, term: Term) -> None:
        """A leadership gets a higher term, perhaps while no tree of it runs.

        It has won against the other side of a split, whose writes are for referee 2.
        """
        self.seen[name].led = max(self.seen[name].led, term)
        if term > self._begun.term and self.world.machines[name].tree is None:
            self._look_back(term)
            self._begun = Legacy(term, self.pool.stores[name].starts_on, self.world.now)
            self._final = max(self._final, self._begun, key=lambda legacy: legacy.term)

    def tree_started(self, init: "Init", store: "ReplicaStore") -> None:
        name, live = init.name, store.live
        seen = self.seen[name]
        # A start that failed was judged when it began. The next one must have all that it had.
        self._look_back(Term(init.term + (seen.exec_failed == init.term)))
        self._starts_on_a_break(name, store)
        if seen.last.term == init.term:  # A restart on its own files.
            self._check_own(name, live)
        elif not seen.consent:
            self._check_confirmed(name, live)
            self._check_newest(name, store)
            self._check_lag(name, live)
        elif self.contents.first_missing(live, self._final.content):
            self.world.counters["starts with a loss that was accepted"] += 1
        self._confirmed = None
        self.contents.adopt(live, self.world.now)
        self._trees.append(init)
        seen.consent, seen.told_loss, seen.started = False, False, init.term
        seen.edited = False
        if self.world.now - seen.stranger_at < UNSEEN_MS:  # As if the scheduler had done it.
            store.obvious = store.obvious or seen.looks_like

    def _starts_on_a_break(self, name: Name, store: "ReplicaStore") -> None:
        """The last leader's changed files are the state, even if no version of them could be taken.

        It has stored that they are a break, so referee 2 sees to the rest.
        """
        held, record = store.catalog.held, store.catalog.provenance
        self.seen[name].on_a_break = record is not None and record.gap is not None
        if held is not None and self.seen[name].on_a_break:
            self._begins_anew(name, replace(held, content=store.starts_on))

    def tree_gone(self, init: "Init") -> None:
        self._trees.remove(init)
        self.seen[init.name].last = self._leaves(init)

    def _look_back(self, term: Term) -> None:
        """What was there before that leadership."""
        for tree in self._trees:  # One that hangs in the kernel, or beyond a partition.
            self._leaves(tree)
        if self._final.term < self._begun.term < term:
            self._final = self._begun

    def _leaves(self, tree: "Init") -> Legacy:
        """One that is killed writes no more, though it may hang in the kernel for long."""
        at = tree.killed_at if tree.killed else self.world.now
        legacy = Legacy(tree.term, self.pool.stores[tree.name].live, at)
        if legacy.term >= self._final.term:
            self._final = legacy
        return legacy

    def _check_own(self, name: Name, live: Content) -> None:
        seen = self.seen[name]
        stranger = self.world.now - seen.stranger_at < UNSEEN_MS
        if not self.contents.contains(live, seen.last.content) and not (seen.consent or stranger):
            self.broken(f"{name} starts again on {live}, it left {seen.last.content}")

    def _check_confirmed(self, name: Name, live: Content) -> None:
        if self._confirmed is None or name not in self._confirmed[0]:
            return
        asides = self.pool.stores[name].catalog.asides  # Another line has won since.
        kept = any(self.contents.contains(one, self._confirmed[1]) for one in (live, *asides))
        if not kept:
            self.broken(f"{name} starts on {live} without {self._confirmed[1]}, which was flushed")
        self.world.counters["starts on what was flushed"] += 1

    def _check_newest(self, name: Name, store: "ReplicaStore") -> None:
        mine, seen = store.held, self.seen[name]
        stranger = self.world.now - seen.stranger_at < UNSEEN_MS
        if not self.contents.contains(store.live, store.content) and not (
            stranger or seen.on_a_break
        ):
            self.broken(f"{name} starts on {store.live}, it holds {mine} with {store.content}")
        if self.world.now - seen.failed_at < FAILED_MS:
            return  # It tried to have a newer one.
        for other in self.pool.members:
            theirs = self.pool.stores[other].held
            if other == name or theirs is None or not self._within_reach(name, other):
                continue
            if newer(theirs.version, mine.version if mine else None):
                self.broken(f"{name} starts on {mine}, {other} within its reach has {theirs}")
            self.world.counters["starts beside a copy within reach"] += 1

    def _within_reach(self, one: Name, other: Name) -> bool:
        now, grace = self.world.now, self.grace_ms
        since = self.pool.streams.up_since(one, other)
        since = since and max(since, self.world.network.healed_at)  # A stream may outlive a cut.
        if since is None or now - max(since, self.seen[other].held_since) < grace:
            return False
        if self.world.network.is_cut(one, other):
            return False
        daemons = [self.pool.daemon_of(name) for name in (one, other)]
        return all(
            daemon is not None and not daemon.stopped and now - daemon.went_on_at > grace
            for daemon in daemons
        )

    def _check_lag(self, name: Name, live: Content) -> None:
        """What the last tree of the pool wrote and this one lacks."""
        daemon, seen = self.pool.daemon_of(name), self.seen[name]
        if daemon is None:
            return  # It said nothing.
        said = daemon.before_start
        if newer(said.known, said.version) and not seen.told_loss:
            seen.owes = f"{name} starts on {said.version}, knows {said.known}, and tells nobody"
            self.world.at(self.world.now + LATE_MS, self._has_told, seen, daemon)
        others_hold = any(store.held for store in self.pool.stores.values())
        if self._wiped and not said.known and others_hold:
            self._one_line = False  # A second history begins. Referee 2 judges when they meet.
        if not self._one_line:
            return
        missing = self.contents.first_missing(live, self._final.content)
        if missing == NOTHING:
            return
        unheard = self._wiped and not self._knows(name, self._final.term)
        if unheard or not said.known:  # Memory was lost, and whoever knows more is out of reach.
            self._one_line = False
            return
        if self._is_unheard(daemon):
            self.world.counters["starts beside a leadership that nobody there heard of"] += 1
            return
        lost_ms = self._judged_until(daemon) - self.contents.written_at(missing)
        self.world.counters["starts with a loss"] += 1
        worst = self.world.counters["loss at a start, worst ms"]
        self.world.counters["loss at a start, worst ms"] = max(worst, lost_ms)
        if lost_ms > said.lag_ms + LAG_SLACK_MS:
            self.broken(f"{name} loses {lost_ms} ms of writes, it said lag {said.lag_ms} ms")
        if lost_ms > self.pool.faults.max_lag_ms + LAG_SLACK_MS:
            self.broken(f"{name} loses {lost_ms} ms of writes without consent")

    def gave_up(self, term: Term) -> None:
        """A member's HAD has stopped following the leader of that term."""
        self._given_up_at.setdefault(term, self.world.now)

    def _judged_until(self, daemon: "ReplicationDaemon") -> int:
        """In mode none each side of a split is a pool of its own. What a leader wrote after the
        others had given it up is a conflict: referee 2 judges that.
        """
        final = self._final
        if daemon.machine.rules.identity.arbitration is not Arbitration.NONE:
            return final.at
        return min(final.at, self._given_up_at.get(final.term, final.at))

    def _is_unheard(self, daemon: "ReplicationDaemon") -> bool:
        """Mode none: nobody within its reach knows of the last leadership.

        A higher term of another member tells nothing of it.
        """
        if daemon.machine.rules.identity.arbitration is not Arbitration.NONE:
            return False
        known, state, last = daemon.before_start.known, daemon.state, self._final.term
        heard = [state.terms.last_start, *[match.led for match in state.lag.matches]]
        heard += [known.term] if known else []
        return not any(term >= last and (term - last) % TERM_STRIDE == 0 for term in heard)

    def _has_told(self, seen: Seen, daemon: "ReplicationDaemon") -> None:
        if seen.owes and daemon.alive and not daemon.stopped:
            self.broken(seen.owes)

    # -- at the end ------------------------------------------------------------------------------

    def astray(self) -> str:
        """Who has not got what the leader has; empty = nobody."""
        trees = [name for name in self.pool.members if self.world.machines[name].tree is not None]
        if len(trees) != 1:
            return f"schedulers run on {trees}"
        leader = self.pool.stores[trees[0]]
        daemon = self.world.machines[trees[0]].daemon
        members = daemon.rules.identity.members if daemon else ()
        for name, store in self.pool.stores.items():
            if not self.world.machines[name].up or name not in members:
                continue
            if store.live != leader.live or store.held != leader.held:
                return (
                    f"{name} holds {store.held and store.held.version} with {store.live},"
                    f" {trees[0]} has {leader.held and leader.held.version} with {leader.live}"
                )
        return ""
