"""Which machines have a record of a leadership, and which of these records a member can reach.

Nothing here looks into a daemon or into what a daemon has stored. A machine has a record because
of what happened to it:

1. It was the leader, or its HAD received a heartbeat of the leader. The record is on the disk once
   HAD has had time to write it. The record is lost if HAD ends before that, or with the disk.
   In mode none, a start needs nobody's answer, so a heartbeat from before the start is no record.
   Nor is it one after a majority of the disks was lost, which may be all that had answered.
2. It holds a version with a write of that leader, or its running replication daemon has received
   an advert that names such a version. A member's own version of that leader's term is a record
   even without a write.
3. The lock has a record of every leader that started a scheduler while it held the lock. It loses
   these records when an older copy of the lock comes back.
"""

from typing import TYPE_CHECKING

from hadelect.core.messages import Alive, Leader, Message, Report, Vote
from hadelect.core.replication.events import Advert
from hadelect.core.vocabulary import Arbitration, Name
from tests.simulator.referees.history import History, Leadership
from tests.simulator.world.contents import NOTHING, Content, Contents, content_of
from tests.simulator.world.process import NEVER

if TYPE_CHECKING:
    from tests.simulator.world.daemon import Daemon
    from tests.simulator.world.replication import ReplicatedPool, ReplicationDaemon

WRITE_MS = 500  # A record is taken as stored if the disk works at two checks this far apart.
NO_RECORD = -1


class Memory:
    """One machine knows of one leadership."""

    def __init__(self, had: Daemon, now: int) -> None:
        self.had = had  # This process received the last heartbeat.
        self.since = now
        self.until = now  # The machine knows that the leader was alive until this time.
        self.arrived_at = NEVER  # Of the last heartbeat, which may have waited in a frozen HAD.
        self.is_stored = False


class Contact:
    """One HAD process has received messages from another machine."""

    def __init__(self, had: Daemon, now: int) -> None:
        self.had = had
        self.first_at = now
        self.last_at = now
        self.voted_at = NO_RECORD


class Evidence:
    def __init__(self, pool: ReplicatedPool, history: History, contents: Contents) -> None:
        self._pool = pool
        self._world = pool.world
        self._history = history
        self._contents = contents
        self._memories: dict[Name, dict[Leadership, Memory]] = {n: {} for n in pool.world.names}
        self._contacts: dict[tuple[Name, Name], Contact] = {}  # The key is (receiver, sender).
        # Each machine's replication daemon, with the digest in the last advert that it received.
        self._advertised: dict[Name, tuple[ReplicationDaemon, str]] = {}
        self._in_lock: list[Leadership] = []
        self._replaced_at: dict[Name, int] = {}
        self._lock_replaced_at = NO_RECORD

    # -- what happens to the machines ------------------------------------------------------------

    def delivered(self, had: Daemon, sender: Name, message: Message, arrived_at: int) -> None:
        if isinstance(message, (Alive, Leader)):
            leadership = self._history.leadership(sender, message.term)
            memory = self._remember(had, leadership)
            memory.until = leadership.heard_at = self._world.now
            memory.arrived_at = arrived_at
        elif isinstance(message, Report):
            # A report that has waited in a frozen HAD says nothing about the time of that wait.
            self._contact(had, sender).last_at = arrived_at
        elif isinstance(message, Vote):
            self._contact(had, sender).voted_at = self._world.now

    def advertised(self, daemon: ReplicationDaemon, advert: Advert) -> None:
        if advert.lineage is not None:
            self._advertised[daemon.name] = (daemon, advert.lineage.version.digest)

    def leads(self, had: Daemon, leadership: Leadership) -> None:
        """Note that this HAD asks for the start of a scheduler."""
        memory = self._remember(had, leadership)
        memory.until, memory.is_stored = NEVER, True
        if self._holds_lock(had.name) and leadership not in self._in_lock:
            self._in_lock.append(leadership)

    def disk_replaced(self, name: Name) -> None:
        self._memories[name].clear()
        self._replaced_at[name] = self._world.now

    def lock_replaced(self) -> None:
        self._in_lock.clear()
        self._lock_replaced_at = self._world.now

    def _contact(self, had: Daemon, sender: Name) -> Contact:
        contact = self._contacts.get((had.name, sender))
        if contact is None or contact.had is not had:
            contact = self._contacts[had.name, sender] = Contact(had, self._world.now)
        return contact

    def _remember(self, had: Daemon, leadership: Leadership) -> Memory:
        memories = self._memories[had.name]
        memory = memories.get(leadership)
        if memory is None or not (memory.is_stored or memory.had is had):
            memory = memories[leadership] = Memory(had, self._world.now)
            had.later(WRITE_MS, self._look_at_disk, memory, 0)
        return memory

    def _look_at_disk(self, memory: Memory, good_looks: int) -> None:
        good_looks = good_looks + 1 if memory.had.machine.disk.is_ready else 0
        if good_looks > 1:
            memory.is_stored = True
        else:
            memory.had.later(WRITE_MS, self._look_at_disk, memory, good_looks)

    # -- what a member can know ------------------------------------------------------------------

    def known_until(self, name: Name, leadership: Leadership, but: Name | None = None) -> int:
        """Return the last time at which the leader was alive, by the records that `name` can reach.

        The result is NO_RECORD if no record of the leadership is in reach. The HAD of the member
        `but` is not asked.
        """
        if leadership in self._in_lock and self._holds_lock(name):
            return NEVER
        asked = [other for other in self._world.names if other != but]
        times = [self._remembered(name, other, leadership) for other in asked]
        times += [self._last_write(one, leadership) for one in self._contents_in_reach(name)]
        store = self._pool.stores[name]
        is_of_term = store.held is not None and store.held.version.term == leadership.term
        if is_of_term and store.content == leadership.first:
            times.append(leadership.began_at)
        return max(times)

    def may_be_forgotten(self, leadership: Leadership) -> bool:
        """Return whether a disk or the lock has lost its records since this leadership's start."""
        since = min(leadership.asked_at, leadership.began_at)
        return max([self._lock_replaced_at, *self._replaced_at.values()]) >= since

    def _holds_lock(self, name: Name) -> bool:
        return self._world.files.claim.holder == name

    def _remembered(self, name: Name, other: Name, leadership: Leadership) -> int:
        """Return when `other` last knew that the leader was alive, if it could tell `name`."""
        memory = self._memories[other].get(leadership)
        if memory is None or not (memory.is_stored or memory.had.alive):
            return NO_RECORD
        if memory.arrived_at < leadership.began_at and self._may_lack_answers(name, leadership):
            return NO_RECORD
        if other == name:
            return memory.until
        contact, grace = self._contacts.get((name, other)), self.grace_ms
        if contact is None or not contact.had.alive:
            return NO_RECORD
        has_told = contact.last_at - memory.since > grace
        if contact.voted_at > memory.since or (has_told and self._has_lasted(contact.first_at)):
            return min(memory.until, max(contact.last_at, contact.voted_at))
        return NO_RECORD

    def _may_lack_answers(self, name: Name, leadership: Leadership) -> bool:
        """Return whether no member may be left that has answered the announcement of this start."""
        machine = self._world.machines[name]
        rules = machine.daemon.rules if machine.daemon else machine.rules  # With the agreed list.
        lost = [one for one, at in self._replaced_at.items() if at > leadership.began_at]
        return rules.identity.arbitration is Arbitration.NONE or rules.has_majority(lost)

    def _contents_in_reach(self, name: Name) -> list[Content]:
        stores = self._pool.stores
        found = [stores[one].content for one in stores if one == name or self.can_fetch(name, one)]
        if name in self._advertised and self._advertised[name][0].alive:
            found.append(content_of(self._advertised[name][1]))
        return found

    def _last_write(self, content: Content, leadership: Leadership) -> int:
        """Return the time of this leadership's last write in `content`, or NO_RECORD."""
        contents = self._contents
        missing = contents.first_missing(content, leadership.content)
        shared = leadership.content if missing == NOTHING else contents.before(missing)
        is_older = contents.contains(leadership.first, shared)
        return NO_RECORD if is_older else contents.written_at(shared)

    def can_fetch(self, name: Name, other: Name) -> bool:
        """Return whether `name` has been connected long enough to learn of the copy on `other`."""
        since, network = self._pool.streams.up_since(name, other), self._world.network
        if since is None or network.is_cut(name, other):
            return False
        # A stream may outlive a cut.
        times = [since, network.healed_at, self._pool.stores[other].catalog.held_at]
        for daemon in (self._pool.daemon_of(name), self._pool.daemon_of(other)):
            if daemon is None or daemon.stopped:
                return False
            times.append(daemon.went_on_at)
        return self._has_lasted(max(times))

    def _has_lasted(self, since: int) -> bool:
        return self._world.now - since > self.grace_ms

    @property
    def grace_ms(self) -> int:
        """Return how long news may take from one machine to another on this day."""
        faults = self._world.faults
        late = 4 * faults.delay_ms[1] + 2 * faults.tick_late_ms[1] + 4 * faults.pipe_ms[1]
        return 1_500 + late + (3_000 if faults.loss else 0)
