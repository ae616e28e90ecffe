"""The streams between replication daemons: one for each pair, over the same links as HAD's.

1. Messages arrive in order, or the stream ends and both sides get PeerDown.
2. During a cut, the newest advert waits until the cut heals or the keepalive ends the stream.
3. Two running daemons that can reach each other keep trying to connect.
"""

from typing import TYPE_CHECKING

from hadelect.core.replication.events import Advert, Event, Heard, PeerDown, PeerUp
from hadelect.core.vocabulary import Name
from tests.simulator.world.network import HANDSHAKE

if TYPE_CHECKING:
    from tests.simulator.world.replication import ReplicationDaemon
    from tests.simulator.world.world import World

REDIAL_MS = (50, 1_000)
LATE_MS = 1_000  # The referees treat a stream as down while a message is later than this.


class Stream:
    def __init__(self, one: Name, other: Name) -> None:
        self.pair = (one, other)
        self.ends: dict[Name, ReplicationDaemon] = {}  # Empty while the pair is not connected.
        self.serial = 0
        self.since = 0
        self.late_until = 0  # When the last late message arrives.
        self.dialling = False
        self.ready: dict[Name, int] = {}  # When the last message arrives, by receiver.
        self.held: dict[Name, Advert] = {}  # The advert that waits during a cut, by receiver.


def knows_all(daemon: ReplicationDaemon, stream: Stream) -> bool:
    """Whether both ends are members, as far as this daemon knows."""
    return all(name in daemon.rules.members for name in stream.pair)


class ReplicaStreams:
    def __init__(self, world: World, members: tuple[Name, ...]) -> None:
        self._world = world
        self._members = members
        self._daemons: dict[Name, ReplicationDaemon] = {}
        self._streams: dict[tuple[Name, Name], Stream] = {}
        for place, one in enumerate(members):
            for other in members[place + 1 :]:
                stream = Stream(one, other)
                self._streams[one, other] = self._streams[other, one] = stream
        world.network.watchers.append(self._links_changed)

    def up_since(self, one: Name, other: Name) -> int | None:
        """Return since when the pair's messages arrive in time, or None without a stream."""
        stream = self._streams[one, other]
        return max(stream.since, stream.late_until) if stream.ends else None

    # -- messages --------------------------------------------------------------------------------

    def send(self, source: ReplicationDaemon, to: Name, advert: Advert) -> None:
        """Send an advert, which is lost if the pair is not connected."""
        stream = self._streams[source.name, to]
        if stream.ends.get(source.name) is not source:
            return
        if self._world.network.is_cut(source.name, to):
            stream.held[to] = advert
        else:
            self._carry(stream, to, Heard(source.name, advert))

    def _carry(self, stream: Stream, to: Name, event: Event) -> None:
        world = self._world
        arrives = max(world.now + world.network.trip(), stream.ready.get(to, 0))
        stream.ready[to] = arrives
        if arrives - world.now > LATE_MS:
            stream.late_until = max(stream.late_until, arrives)
        daemon = stream.ends[to]
        world.at(arrives, self._deliver, stream, stream.serial, daemon, event)

    def _deliver(
        self, stream: Stream, serial: int, daemon: ReplicationDaemon, event: Event
    ) -> None:
        if stream.serial == serial:
            daemon.run(daemon.feed, event)

    # -- connections -----------------------------------------------------------------------------

    def begins(self, daemon: ReplicationDaemon) -> None:
        self._daemons[daemon.name] = daemon
        for stream in self._of(daemon.name):
            if stream.ends:  # The peer has not noticed the end of the previous process yet.
                self._close(stream, "it was started anew")
            self._dial(stream, 1)

    def ended(self, daemon: ReplicationDaemon, *, silently: bool) -> None:
        """Close a dead daemon's streams. After a power cut, only the keepalive does that."""
        if self._daemons.get(daemon.name) is daemon:
            del self._daemons[daemon.name]
        for stream in self._of(daemon.name):
            if stream.ends.get(daemon.name) is daemon:
                late = self._world.faults.keepalive_ms if silently else 0
                self._world.at(self._world.now + late, self._hung_up, stream, stream.serial)

    def follow(self, daemon: ReplicationDaemon) -> None:
        """Close the streams to members that were removed."""
        for stream in self._of(daemon.name):
            if stream.ends and not knows_all(daemon, stream):
                self._close(stream, "it is no member any more")

    def _hung_up(self, stream: Stream, serial: int) -> None:
        if stream.serial == serial and stream.ends:
            if self._world.network.is_cut(*stream.pair):
                since = self._world.now + self._world.faults.keepalive_ms
                self._world.at(since, self._give_up, stream, serial)
            else:
                self._close(stream, "its process ended")

    def _give_up(self, stream: Stream, serial: int) -> None:
        if stream.serial == serial and stream.ends:
            self._close(stream, "it does not answer")

    def _close(self, stream: Stream, because: str) -> None:
        """Tell both ends, drop the messages under way, and dial again."""
        world = self._world
        ends, stream.ends, stream.held = stream.ends, {}, {}
        stream.serial += 1
        one, other = stream.pair
        for name, peer in ((one, other), (other, one)):
            ends[name].run(ends[name].feed, PeerDown(peer, because))
        self._dial(stream, world.dice.randint(*REDIAL_MS))

    def _dial(self, stream: Stream, gap_ms: int) -> None:
        if not (stream.ends or stream.dialling):
            stream.dialling = True
            trip = self._world.dice.randint(*self._world.faults.delay_ms)
            self._world.at(self._world.now + gap_ms + HANDSHAKE * trip, self._answered, stream)

    def _answered(self, stream: Stream) -> None:
        stream.dialling = False
        world = self._world
        one, other = stream.pair
        first, second = self._daemons.get(one), self._daemons.get(other)
        if first is None or second is None or world.network.is_cut(one, other):
            return  # They dial again after a boot, or when the cut heals.
        if any(end.stopped or not knows_all(end, stream) for end in (first, second)):
            self._dial(stream, world.dice.randint(*REDIAL_MS))
            return
        stream.ends = {one: first, other: second}
        stream.serial += 1
        stream.since = world.now
        stream.ready = {}
        self._carry(stream, one, PeerUp(other))
        self._carry(stream, other, PeerUp(one))

    # -- cuts ------------------------------------------------------------------------------------

    def _links_changed(self) -> None:
        world = self._world
        for place, one in enumerate(self._members):
            for other in self._members[place + 1 :]:
                stream = self._streams[one, other]
                if world.network.is_cut(one, other):
                    at = world.now + world.faults.keepalive_ms
                    if stream.ends:
                        world.at(at, self._still_cut, stream, stream.serial)
                    continue
                self._dial(stream, world.dice.randint(*REDIAL_MS))
                held, stream.held = stream.held, {}
                for to, advert in held.items():
                    source = other if to == one else one
                    self._carry(stream, to, Heard(source, advert))

    def _still_cut(self, stream: Stream, serial: int) -> None:
        if self._world.network.is_cut(*stream.pair):
            self._give_up(stream, serial)

    def _of(self, name: Name) -> list[Stream]:
        return [self._streams[name, other] for other in self._members if other != name]
