"""The simulated network, with streams between daemons and datagrams between machines.

1. A stream keeps the order in each direction, unless the fault `reorder` is set. It ends with
   either process, so a restarted daemon never gets a message that was sent to the old one.
2. A lost packet only delays a stream, because TCP sends it again. A lost datagram never arrives.
3. A cut stream queues its messages until the cut heals. If the keepalive expires first, the
   messages are lost, and the pair connects again when it can.
4. A member closes a stream that packet loss has kept silent for a lease, and connects again. It
   does so as late as a real member may (`Link.look` in hadelect/had/network/peers.py).
"""

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from hadelect.core.events import DeathNotice, Received
from hadelect.core.messages import Alive, DeathProof, Message, Probe, ProbeReply
from hadelect.core.vocabulary import Name

if TYPE_CHECKING:
    from tests.simulator.world.daemon import Daemon
    from tests.simulator.world.twin import Twin
    from tests.simulator.world.world import World

RETRANSMIT_MS = 200  # TCP's shortest timeout, which doubles with each loss.
STALL_MS = 1500  # A stream delayed longer than this by losses has stalled.
# A member checks for silent streams once a second, and closes a stream at the second check.
TWO_LOOKS_MS = 2000
FRESH_MS = 500  # A probe does not reopen a stream that is younger than this.
HANDSHAKE = 3  # One-way trips before a stream carries messages.
REDIAL_MS = 50  # The smallest backoff; a heartbeat is the largest.

type Link = tuple[Name, Name]  # The sender and the receiver.
type CanTalk = Callable[[Name, Name], bool]


class Stream:
    """The stream of one pair; `serial` counts its connections."""

    def __init__(self, one: Name, other: Name) -> None:
        self.pair = (one, other)
        self.ends: dict[Name, Daemon] = {}  # Empty while the pair is not connected.
        self.serial = 0
        self.opened_at = 0
        self.lives: tuple[Daemon, Daemon] | None = None  # The daemons that it last connected.
        # After a daemon's restart, the pair could not connect because one daemon was frozen.
        self.missed = False
        self.dialling = False
        self.ready: dict[Name, int] = {}  # When the last message arrives, by receiver.
        self.blocks: list[tuple[Name, int, int]] = []  # Stalls: receiver, start and end.
        # The messages that wait for a cut to heal, with their senders and receivers.
        self.held: list[tuple[Name, Name, Message]] = []

    def give_up(self) -> None:
        """Close the connection; what is under way is lost."""
        self.serial += 1
        self.ends = {}
        self.held = []
        self.blocks = []


class Network:
    def __init__(self, world: World) -> None:
        self.world = world
        self.cuts: dict[Link, int] = {}  # When each link was cut.
        self.healed_at = 0
        self.longer: dict[Link, int] = {}  # Extra delay in milliseconds, for distant sites.
        self.deaf: dict[Name, bool] = {}  # Members that death notices do not reach.
        self.watchers: list[Callable[[], None]] = []  # Called when links were cut or have healed.
        self.twin: Twin | None = None
        self._streams: dict[Link, Stream] = {}
        for place, one in enumerate(world.names):
            for other in world.names[place + 1 :]:
                stream = Stream(one, other)
                self._streams[one, other] = self._streams[other, one] = stream

    # -- streams ---------------------------------------------------------------------------------

    def send(self, source: Name, to: Name, message: Message) -> None:
        """Send on the pair's stream. The message is lost if they are not connected."""
        stream = self._streams.get((source, to))
        if stream is None or not stream.ends:
            return
        if self.cuts and (source, to) in self.cuts:
            if not (self.world.faults.one_way_streams and (to, source) not in self.cuts):
                _hold(stream, source, to, message)
            return
        self._carry(stream, source, to, message)

    def _carry(self, stream: Stream, source: Name, to: Name, message: Message) -> None:
        world = self.world
        faults, dice = world.faults, world.dice
        low, high = faults.delay_ms
        trip = self.trip()
        arrives = world.now + trip + self.longer.get((source, to), 0)
        if not faults.reorder:
            if trip > high:
                self._blocked(stream, to, arrives)
            arrives = max(arrives, stream.ready.get(to, 0))
            stream.ready[to] = arrives
        elif dice.random() < faults.duplication:
            again = arrives + dice.randint(low, 3 * high)
            world.at(again, self._deliver, stream, stream.serial, stream.ends[to], source, message)
        world.at(arrives, self._deliver, stream, stream.serial, stream.ends[to], source, message)

    def _blocked(self, stream: Stream, to: Name, until: int) -> None:
        """Note that a lost packet blocks the stream, and close the stream if that lasts long."""
        world, receiver = self.world, stream.ends[to]
        last_heard = max(world.now, stream.ready.get(to, 0))
        gives_up = last_heard + max(receiver.rules.lease_ms, receiver.state.lease_ms) + TWO_LOOKS_MS
        stream.blocks = [block for block in stream.blocks if block[2] > world.now]
        stream.blocks.append((to, last_heard, min(until, gives_up)))
        if gives_up < until:
            world.at(gives_up, receiver.run, self._silent, stream, stream.serial, until)

    def _silent(self, stream: Stream, serial: int, until: int) -> None:
        if stream.serial == serial and self.world.now < until:
            self.world.counters["silent streams given up"] += 1
            stream.give_up()
            self.dial(*stream.pair)

    def trip(self) -> int:
        """Draw the travel time of one message, including retransmissions."""
        faults = self.world.faults
        low, high = faults.delay_ms
        length = low + int(self.world.dice.random() * (high - low + 1))
        return length + self._retransmissions() if faults.loss else length

    def _retransmissions(self) -> int:
        world = self.world
        lost, wait = 0, RETRANSMIT_MS
        while world.dice.random() < world.faults.loss:
            lost += wait
            wait *= 2
        if lost > STALL_MS:
            world.counters["streams stalled by losses"] += 1
            world.referees.causes.note("stream stalled", lasts_ms=lost)
        return lost

    def _deliver(
        self, stream: Stream, serial: int, target: Daemon, source: Name, message: Message
    ) -> None:
        if stream.serial == serial:
            target.run(target.feed, Received(source, message), self.world.now)

    # -- connections -----------------------------------------------------------------------------

    def dial(self, one: Name, other: Name) -> None:
        """Try to connect the pair until that succeeds, or until one daemon is gone."""
        stream = self._streams[one, other]
        if not (stream.ends or stream.dialling):
            trip = self.world.dice.randint(*self.world.faults.delay_ms)
            self._dial_later(stream, HANDSHAKE * trip)

    def dial_at_once(self, one: Name, other: Name) -> None:
        """Connect to a new peer without the backoff from earlier refusals."""
        trip = self.world.dice.randint(*self.world.faults.delay_ms)
        self._dial_later(self._streams[one, other], HANDSHAKE * trip)

    def _answered(self, stream: Stream) -> None:
        world = self.world
        one, other = stream.pair
        first, second = self._answering(one, other), self._answering(other, one)
        stream.dialling = False
        if first is None or second is None or self.is_cut(one, other):
            return  # They dial again after a boot, or when the cut heals.
        if first.stopped or second.stopped:
            if not stream.missed and stream.lives != (first, second):
                stream.missed = True
                self.world.referees.partitions.note()
            longest = max(REDIAL_MS, first.rules.heartbeat_ms)
            self._dial_later(stream, world.dice.randint(REDIAL_MS, longest))
            return
        if stream.ends:
            return
        if first.machine.authority != second.machine.authority:
            first.cannot_verify(other)
            second.cannot_verify(one)
            self._dial_later(stream, first.rules.heartbeat_ms)
            return
        ours, theirs = first.hello(), second.hello()
        objections = first.objection(other, theirs), second.objection(one, ours)
        if any(objections):  # Both have the other's Hello.
            first.meet(other, theirs, objections[0])
            second.meet(one, ours, objections[1])
            self._dial_later(stream, first.rules.retry_refused_ms)
            return
        stream.ends = {one: first, other: second}
        stream.serial += 1
        stream.opened_at = world.now
        stream.lives, missed, stream.missed = (first, second), stream.missed, False
        if missed:
            world.referees.partitions.note()
        stream.ready, stream.blocks = {}, []
        self._carry(stream, one, other, ours)
        self._carry(stream, other, one, theirs)

    def _answering(self, name: Name, peer: Name) -> Daemon | None:
        if self.twin is not None and self.twin.name == name:
            return self.twin.answering(peer)
        return self.world.machines[name].daemon

    def is_end(self, daemon: Daemon, peer: Name) -> bool:
        """Return whether the stream from `peer` leads to this daemon, and not to its twin."""
        stream = self._streams.get((daemon.name, peer))
        return stream is not None and stream.ends.get(daemon.name) is daemon

    def drop_if_uncounted(self, daemon: Daemon, peer: Name) -> None:
        """Close the stream to `peer` if the pool has given the peer's vote to another machine."""
        other = (
            self._streams[daemon.name, peer].ends.get(peer) if self.is_end(daemon, peer) else None
        )
        if other is not None and not daemon.rules.counts_machine(peer, other.own.machine):
            self.leave(daemon.name, peer)

    def _dial_later(self, stream: Stream, gap_ms: int) -> None:
        stream.dialling = True
        self.world.at(self.world.now + gap_ms, self._answered, stream)

    def hang_up(self, daemon: Daemon) -> None:
        """Close a dead daemon's streams. The messages that it has sent still arrive."""
        for stream in self._streams_of(daemon.name):
            if stream.ends.get(daemon.name) is daemon:
                stream.ends = {}
                stream.held = []

    def leave(self, one: Name, other: Name) -> None:
        """Close the pair's stream, and dial again. Messages that are under way still arrive."""
        stream = self._streams[one, other]
        stream.ends, stream.held = {}, []
        self.dial(one, other)

    def dial_all(self, name: Name) -> None:
        for stream in self._streams_of(name):
            self.dial(*stream.pair)

    def _streams_of(self, name: Name) -> Iterable[Stream]:
        return [self._streams[name, other] for other in self.world.names if other != name]

    # -- datagrams -------------------------------------------------------------------------------

    def send_datagram(self, source: Name, to: Name, message: Probe | ProbeReply) -> None:
        stream = self._streams.get((source, to))
        if stream is None:
            return  # The receiver is no machine of this world.
        if isinstance(message, Probe) and self.world.now - stream.opened_at > FRESH_MS:
            stream.give_up()  # A probe also opens a new connection.
            self.dial(source, to)
        self._transmit(source, to, lambda daemon: daemon.feed(Received(source, message)))

    def notify(self, source: Name, to: Name, proof: DeathProof) -> None:
        """Send a death notice."""
        if (source, to) not in self._streams:
            return
        if self.deaf.get(to, False):
            self.world.counters["notices lost"] += 1
            return
        self._transmit(source, to, lambda daemon: daemon.feed(DeathNotice(proof)))

    def _transmit(self, source: Name, to: Name, work: Callable[[Daemon], None]) -> None:
        """A datagram reaches the process that owns the port when it arrives, if any."""
        world = self.world
        faults, dice = world.faults, world.dice
        copies = 2 if faults.duplication and dice.random() < faults.duplication else 1
        for _ in range(copies):
            if (source, to) in self.cuts or dice.random() < faults.datagram_loss:
                world.counters["datagrams lost"] += 1
                continue
            world.at(world.now + dice.randint(*faults.delay_ms), self._deliver_datagram, to, work)

    def _deliver_datagram(self, to: Name, work: Callable[..., Any]) -> None:
        daemon = self.world.machines[to].daemon
        if daemon is not None:
            daemon.run(work, daemon)

    # -- cuts ------------------------------------------------------------------------------------

    def cut(self, links: Iterable[Link]) -> None:
        """Cut these links, each in one direction, until `heal` is called."""
        now = self.world.now
        for source, to in links:
            if (source, to) not in self.cuts:
                self.cuts[source, to] = now
                given_up = now + self.world.faults.keepalive_ms
                self.world.at(given_up, self._keepalive, source, to, now)
        self._tell_watchers()
        self.world.referees.topology_changed()

    def _keepalive(self, source: Name, to: Name, since: int) -> None:
        if self.cuts.get((source, to)) != since:
            return
        if (to, source) not in self.cuts and self.world.faults.one_way_streams:
            return
        self._streams[source, to].give_up()

    def heal(self) -> None:
        """End all cuts. Queued messages arrive after a retransmission."""
        world = self.world
        self.healed_at = world.now
        healed = list(self.cuts)
        self.cuts.clear()
        if self.twin is not None:
            self.twin.heal()
        for source, to in healed:
            stream = self._streams[source, to]
            held, stream.held = stream.held, []
            late = world.now + world.dice.randint(0, 2 * RETRANSMIT_MS)
            for sender, receiver, message in held:
                stream.ready[receiver] = max(late, stream.ready.get(receiver, 0))
                self._carry(stream, sender, receiver, message)
            self.dial(source, to)
        self._tell_watchers()
        world.referees.topology_changed()

    def _tell_watchers(self) -> None:
        for told in self.watchers:
            told()

    def is_cut(self, one: Name, other: Name) -> bool:
        return (one, other) in self.cuts or (other, one) in self.cuts

    def is_cut_since(self, one: Name, other: Name, since: int) -> bool:
        links = ((one, other), (other, one))
        return any(self.cuts[link] <= since for link in links if link in self.cuts)

    def blocked_for(self, length_ms: int) -> dict[Link, int]:
        """Return the links that a lost packet has blocked for at least `length_ms`.

        The value for each link is the time at which the block ends.
        """
        now = self.world.now
        return {
            link: until
            for link, stream in self._streams.items()
            for to, since, until in stream.blocks
            if to == link[1] and since + length_ms <= now < until
        }

    def is_open(self, one: Name, other: Name) -> bool:
        """Whether these two have a stream that carries messages."""
        stream = self._streams.get((one, other))
        return stream is not None and bool(stream.ends) and not self.is_cut(one, other)

    def flows_since(self, one: Name, other: Name) -> int | None:
        """Return since when the stream of these two has carried all messages, or None."""
        if not self.is_open(one, other):
            return None
        stream = self._streams[one, other]
        return max(stream.opened_at, self.healed_at, *[until for _, _, until in stream.blocks])

    def is_whole(self, one: Name, other: Name) -> bool:
        return not self.is_cut(one, other)

    def has_joined(self, one: Name, other: Name) -> bool:
        """Return whether the link works, and no frozen daemon has kept the two from connecting."""
        return not self._streams[one, other].missed and not self.is_cut(one, other)

    def reach(self, first: Name, relays: list[Name], can_talk: CanTalk) -> list[Name]:
        """Return `first` and all members that it reaches, directly or through `relays`."""
        reached = [first]
        for one in reached:
            if one == first or one in relays:
                others = (name for name in self.world.names if name not in reached)
                reached += [name for name in others if can_talk(one, name)]
        return reached


def _hold(stream: Stream, source: Name, to: Name, message: Message) -> None:
    """Queue a message until the cut heals. A new Alive replaces a queued Alive."""
    if isinstance(message, Alive):
        stream.held = [
            each
            for each in stream.held
            if each[:2] != (source, to) or not isinstance(each[2], Alive)
        ]
    stream.held.append((source, to, message))
