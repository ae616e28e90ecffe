"""Maintains one gRPC stream between this replication daemon and each other one.

A stream begins with a greeting from each daemon, in which the two compare their settings. Then the
daemons send adverts: status messages that say, for example, which version of the state the sender
has. Each message has a seal: a hash that is made with the pool's key, and proves where the message
comes from.
"""

import asyncio
import dataclasses
import itertools
import secrets
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Any, Protocol

import grpc
import grpc.aio
from blake3 import blake3
from tenacity import RetryCallState

from hadelect import __version__
from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.events import Advert
from hadelect.core.replication.versions import Lineage
from hadelect.core.texts.sentences import stranger
from hadelect.core.vocabulary import Name
from hadelect.log import RateLimited, and_more
from hadelect.net import transport
from hadelect.net.fields import ProtocolError
from hadelect.net.redial import backoff, failure_of, redial
from hadelect.net.tls import Credentials, admits
from hadelect.net.transport import AddressBook, HandshakeLimit, Options, StreamEnded, Unresolvable
from hadelect.pb import replication_pb2 as pb
from hadelect.replication.network import root_order, wire
from hadelect.replication.network.shared_files import Exchange
from hadelect.replication.network.wire import NONCE, PROTOCOL, Account, Envelope, Greeting
from hadelect.replication.store.restorations import Restoration
from hadelect.system.text import printable

# --- Seals: proof that a message or a request comes from a member of this pool (keyed BLAKE3) ---
#
# 1. The key never leaves the Seal object. Seals are compared in constant time.
# 2. Each kind of seal has its own prefix, and each part is hashed with its length. So two different
#    contents never give the same input to the hash.
#
# Without REPLICATION_KEY_FILE, the key comes from the pool's name. Seals then reveal damage and
# mix-ups, but not forgery.

CONTEXT = "hadelect 2026-11-25 replication seals"
SIZE = 32  # Bytes in a seal.


class Seal:
    def __init__(self, pool: str, secret: bytes = b"") -> None:
        material = secret.strip() or pool.encode()
        self._key = blake3(material, derive_key_context=CONTEXT).digest()
        self._pool = pool.encode()
        self.is_secret = bool(secret.strip())

    def of_lineage(self, lineage: Lineage) -> bytes:
        """Return the seal of a version's number, its digest, and the numbers of its ancestors."""
        version = lineage.version
        # The ids of the stores that wrote the versions are left out, because peers of earlier
        # releases do not have them.
        ends = " ".join(f"{end.term}.{end.sequence}" for end in lineage.ends)
        return self._of(b"line", f"{version} {version.digest}".encode(), ends.encode())

    def of_word(self, stream: bytes, sender: Name, number: int, message: bytes) -> bytes:
        """Return the seal of a message that `sender` sends at position `number` in a stream.

        `stream` is the `transcript` of the greetings. So the message cannot be replayed elsewhere.
        """
        return self._of(b"word", stream, sender.encode(), str(number).encode(), message)

    def of_asker(self, sender: Name, life: bytes) -> bytes:
        """Return the seal of a request to the daemon process with the random id `life`."""
        return self._of(b"asker", sender.encode(), life)

    def of_copy(self, name: str, facts: str) -> bytes:
        """Return the seal of `facts`, the description of the version or saved copy `name`."""
        return self._of(b"copy", name.encode(), facts.encode())

    def of_deletion(self, life: bytes, request: pb.ForgetCopyRequest) -> bytes:
        """Return the seal of a request to the daemon process with the random id `life`."""
        texts = (request.asker.sender, request.name, request.digest, request.because)
        return self._of(b"forget", life, *(text.encode() for text in texts))

    def _of(self, *parts: bytes) -> bytes:
        hasher = blake3(key=self._key)
        for part in (self._pool, *parts):
            hasher.update(len(part).to_bytes(8, "big"))
            hasher.update(part)
        return hasher.digest()


def read_key(path: Path | None) -> bytes:
    """Return the content of REPLICATION_KEY_FILE, or no bytes if it is not set. Raises OSError."""
    return path.read_bytes() if path is not None else b""


# --- Admission: which daemons may connect and send requests ---


class HandshakeRefused(Exception):
    """A peer's connection or request is not admitted."""


@dataclasses.dataclass
class LocalMember:
    """What this replication daemon needs to identify itself and to check its peers."""

    pool: str
    me: Name
    members: tuple[Name, ...]  # From REPLICATION_LIST, until HAD sends its own list.
    roots: int  # The number of paths in STATE_FILE.
    life: bytes  # The random id of this process.
    seal: Seal
    tls: Credentials | None
    connection_timeout: float
    paths: tuple[Path, ...] = ()  # The entries of STATE_FILE.

    @property
    def peers(self) -> tuple[Name, ...]:
        return tuple(name for name in self.members if name != self.me)

    def admit(self, sender: Name, context: Any, host: str) -> None:
        """Raise HandshakeRefused if TLS is on and the caller's certificate is not for `host`."""
        if self.tls is None:
            return
        names = transport.certified_names(context.auth_context())
        if not admits(names, host):
            shown = ", ".join(sorted(names)) or "nobody"
            raise HandshakeRefused(f"the certificate of {sender} is for {shown}")

    def asker(self, life: bytes) -> pb.Asker:
        """Return our credentials for a request to the daemon process whose random id is `life`."""
        seal = self.seal.of_asker(self.me, life)
        return pb.Asker(pool=self.pool, sender=self.me, protocol=PROTOCOL, seal=seal)

    def answerable(self, asker: pb.Asker) -> Name:
        """Return the name of a peer if its credentials are valid, or raise HandshakeRefused."""
        name = Name(asker.sender)
        if asker.pool != self.pool or name not in self.peers:
            raise HandshakeRefused(
                f"{asker.sender[:255]!r} of pool {asker.pool[:255]!r} is not one of this pool's"
                " other head nodes"
            )
        if asker.protocol != PROTOCOL:
            raise HandshakeRefused(
                f"{name} speaks protocol {asker.protocol}, but {self.me} speaks {PROTOCOL};"
                " install the same release on both"
            )
        if not secrets.compare_digest(asker.seal, self.seal.of_asker(name, self.life)):
            raise HandshakeRefused(
                f"{name} has another key (REPLICATION_KEY_FILE), or has not noticed that this"
                " replication daemon has restarted"
            )
        return name


def check_protocol(opened: Envelope, where: str) -> None:
    """Raise HandshakeRefused if the peer's message has another protocol version than ours.

    Call this before parsing the message's content, whose format depends on the protocol.
    """
    if opened.protocol != PROTOCOL:
        age = "a newer" if opened.protocol > PROTOCOL else "an older"
        raise HandshakeRefused(
            f"{opened.sender} at {where} speaks protocol {opened.protocol} of {age} hadelect, we"
            f" speak {PROTOCOL}; install the same release on both"
        )


def check_greeting(ours: LocalMember, opened: Envelope, greeting: Greeting, where: str) -> None:
    """Raise HandshakeRefused if the peer's greeting does not fit this member's configuration."""
    because = _greeting_error(ours, opened, greeting, where)
    if because:
        raise HandshakeRefused(because)


def _greeting_error(ours: LocalMember, opened: Envelope, greeting: Greeting, where: str) -> str:
    sender = f"{opened.sender} at {where}"
    if opened.pool != ours.pool:
        return (
            f"{sender} belongs to pool {opened.pool}, but {ours.me} belongs to pool {ours.pool};"
            " correct HAD_POOL"
        )
    if opened.sender == ours.me:
        if greeting.life == ours.life:
            return f"{where} is this replication daemon's own address; correct REPLICATION_LIST"
        return (
            f"another replication daemon runs under the same name at {where}; stop one of the two"
        )
    if opened.sender not in ours.members:
        return stranger(opened.sender)
    if ours.me not in greeting.members:
        return f"{sender} says: {stranger(ours.me)}"
    # Members learn of a new list at different times, so their lists may differ. But these two
    # members must agree on which of them dials.
    pair = (ours.me, opened.sender)
    mine, theirs = (
        [name for name in names if name in pair] for names in (ours.members, greeting.members)
    )
    if mine != theirs:
        listed = ", ".join(greeting.members)
        return (
            f"{sender} has another order in HAD_LIST ({listed}); make it the same on all head nodes"
        )
    if greeting.roots != ours.roots:
        return (
            f"{sender} has {greeting.roots} entries in STATE_FILE, but {ours.me} has {ours.roots};"
            " it must name the same files in the same order on all head nodes"
        )
    if root := root_order.misplaced(ours.paths, greeting):
        return (
            f"{opened.sender} lists STATE_FILE in another order than {ours.me}, where entry"
            f" {ours.paths.index(root) + 1} is {printable(str(root))}; use the leader's order on"
            " all head nodes"
        )
    return ""


# --- One stream between two daemons, after the greetings ---
#
# 1. Every message is sealed for this stream and for its position in the stream. A wrong seal closes
#    the stream.
# 2. A newer advert replaces one that still waits, so a slow peer costs memory for only one advert.
# 3. `run` returns why the stream closed. Nothing that a peer sends makes it raise.

# The stream is closed if nothing arrives for this long, even if the TCP connection is still open.
SILENT_SECONDS = 10.0


@frozen_struct
class MessageSealer:
    """Seals outgoing messages, and checks the seals of incoming messages."""

    pool: str
    me: Name
    seal: Seal

    def word(self, message: bytes, stream: bytes, number: int) -> bytes:
        """Return `message` in a sealed Word. See `Seal.of_word` for `stream` and `number`."""
        seal = self.seal.of_word(stream, self.me, number, message)
        word = pb.Word(pool=self.pool, sender=self.me, protocol=PROTOCOL, seal=seal, said=message)
        return word.SerializeToString()

    def sealed(self, opened: Envelope, stream: bytes, number: int) -> bool:
        """Return whether `opened` has the right seal for position `number` in `stream`."""
        expected = self.seal.of_word(stream, opened.sender, number, opened.payload)
        return secrets.compare_digest(opened.seal, expected)


def transcript(greetings: tuple[bytes, bytes]) -> bytes:
    """Join the two greetings, the caller's first, into the bytes that identify their stream."""
    return b"".join(len(greeting).to_bytes(4, "big") + greeting for greeting in greetings)


async def read_word(stream: Any) -> Envelope:
    """Read the next message from a peer's stream. The caller must still check its seal.

    Raises StreamEnded if the stream has ended, and ProtocolError if the message is malformed.
    """
    return wire.open_word(await transport.read(stream))


class SetupCheck(Protocol):
    """Finds faults of the set-up: a peer with other uids or gids, or with a shared STATE_FILE.

    daemon/setup_watch.py implements it.
    """

    accounts: tuple[Account, ...]  # This member's accounts.

    def heard_accounts(self, peer: Name, accounts: tuple[Account, ...]) -> None: ...

    async def compare_files(self, peer: Name, connection: bytes, exchange: Exchange | None) -> None:
        """Test whether `peer` shares our STATE_FILE, and remember the result.

        A member that shares its files keeps no copy of the state. `connection` is an id of the
        stream that both daemons know. `exchange` is None if the peer's release lacks this test.
        """


class KnownRestores:
    """The newest restores in the pool. Each daemon passes them on, and has them only in memory."""

    def __init__(self) -> None:
        self.newest: tuple[Restoration, ...] = ()
        self.changed = asyncio.Event()

    def add(self, restorations: Iterable[Restoration]) -> None:
        known = sorted({*self.newest, *restorations}, key=lambda one: (one.result.place, repr(one)))
        if (newest := tuple(known[-wire.MAX_RESTORATIONS :])) != self.newest:
            self.newest = newest
            self.changed.set()


class PeerStream:
    """The stream to one peer, after the greetings.

    The daemons first test whether they share a disk, and then send each other adverts.
    """

    def __init__(
        self, stream: Any, sealer: MessageSealer, peer: Name, transcript: bytes, setup: SetupCheck
    ) -> None:
        self._stream = stream
        self._setup = setup
        self._sent, self._received = itertools.count(1), itertools.count(1)
        self._sealer = sealer
        self._peer = peer
        self._transcript = transcript
        self._waiting: Advert | None = None
        self._wanted = asyncio.Event()
        self._ended: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    def put(self, advert: Advert) -> None:
        self._waiting = advert
        self._wanted.set()

    def end(self, because: str) -> None:
        if not self._ended.done():
            self._ended.set_result(because)

    async def run(self, heard: Callable[[Advert], None], restores: KnownRestores) -> str:
        """Send and receive adverts until the stream closes, and return why it closed."""
        loop = asyncio.get_running_loop()
        reader = loop.create_task(self._read_all(heard, restores))
        writer = loop.create_task(self._write_all(restores))
        try:
            await asyncio.wait((reader, writer, self._ended), return_when=asyncio.FIRST_COMPLETED)
        finally:
            reader.cancel()
            writer.cancel()
            outcomes = await asyncio.gather(reader, writer, return_exceptions=True)
        if self._ended.done():
            return self._ended.result()
        self._ended.set_result("over")
        for outcome in outcomes:
            if isinstance(outcome, StreamEnded | ProtocolError):
                return str(outcome)
            if not isinstance(outcome, asyncio.CancelledError):
                assert isinstance(outcome, BaseException)
                raise outcome
        return "cancelled"

    async def compare_files(self, greeting: Greeting) -> None:
        """Test together with the peer whether both have their STATE_FILE on one shared disk.

        Call this before run(). Raises StreamEnded and ProtocolError.
        """

        async def exchange(answer: bool) -> bool:
            await self._write(wire.put_markers(answer=answer))
            return wire.take_markers(await self._read())

        try:
            async with asyncio.timeout(SILENT_SECONDS):
                asked = exchange if greeting.compares_files else None
                await self._setup.compare_files(self._peer, self._transcript, asked)
        except TimeoutError:
            raise StreamEnded(
                "the disk with STATE_FILE does not answer on one of the two head nodes"
            ) from None

    async def _read_all(self, heard: Callable[[Advert], None], restores: KnownRestores) -> None:
        while True:
            message = await self._read()
            if (accounts := wire.take_accounts(message)) is not None:
                self._setup.heard_accounts(self._peer, accounts)
            if restorations := wire.take_restorations(message):
                restores.add(restorations)
            heard(wire.take_advert(message))

    async def _read(self) -> bytes:
        try:
            async with asyncio.timeout(SILENT_SECONDS):
                opened = await read_word(self._stream)
        except TimeoutError:
            raise StreamEnded(f"no message has arrived for {SILENT_SECONDS:g} s") from None
        if opened.sender != self._peer:
            raise ProtocolError(
                f"a message from {opened.sender} has arrived on the connection with {self._peer}"
            )
        if not self._sealer.sealed(opened, self._transcript, next(self._received)):
            raise ProtocolError(
                f"a message of {self._peer} has a wrong signature, so it may have been altered or"
                " replayed; if the two head nodes run different releases,"
                " install the same release on both"
            )
        return opened.payload

    async def _write_all(self, restores: KnownRestores) -> None:
        restores_sent: tuple[Restoration, ...] = ()
        accounts_sent: tuple[Account, ...] | None = None
        while True:
            await self._wanted.wait()
            self._wanted.clear()
            advert, self._waiting = self._waiting, None
            assert advert is not None
            message = wire.put_advert(advert)
            if accounts_sent != self._setup.accounts:
                accounts_sent = self._setup.accounts
                message += wire.put_accounts(accounts_sent)
            if restores_sent != restores.newest:
                restores_sent = restores.newest
                message += wire.put_restorations(restores_sent)
            await self._write(message)

    async def _write(self, message: bytes) -> None:
        data = self._sealer.word(message, self._transcript, next(self._sent))
        await transport.write(self._stream, data)


# --- The streams to all peers ---
#
# Each pair of daemons has one stream. The member that is later in the list of members dials.
#
# 1. A peer that is down costs nothing but the attempts to reach it.
# 2. A refused peer is told why, and is tried again slowly.
# 3. If a peer has two streams, the older one is closed.
# 4. Whatever a peer does, it causes only a few lines in the log.
# 5. Nothing more is sent to a member that was removed.
# 6. A caller is accepted once it has sealed our greeting together with its own. So a caller that
#    only repeats recorded messages is refused.

WATCH = "/hadelect.v1.Replication/Watch"
GREETING_SECONDS = 5.0
# These times are for gRPC's own keepalive, which only cleans up dead connections.
BEAT_MS, SILENT_MS = 500, 3000
LONGEST_BACKOFF, REFUSED_SECONDS = 1.0, 5.0
# A stream that lasts less than this counts as a failed attempt, so the next attempt waits longer.
STEADY_SECONDS = 1.0
MAX_MESSAGE = 8 << 20  # This limit in bytes fits the longest message, a BlocksPart.
# gRPC's flow-control window, in bytes. If gRPC sizes the window itself, it grows without bound.
LOOKAHEAD = 4 << 20
REFUSALS_REMEMBERED = 64


class Unreachable(Exception):
    """The stream to a peer could not be opened, or has closed right after it was opened."""


class StreamListener(Protocol):
    """Learns what happens on the streams to the peers, and gets the lines for the log."""

    def peer_up(self, name: Name) -> None: ...
    def peer_down(self, name: Name, because: str) -> None: ...
    def heard(self, name: Name, advert: Advert) -> None: ...
    def refused(self, because: str) -> None: ...
    def note(self, text: str, *, warning: bool = False) -> None: ...


@dataclasses.dataclass
class Link:
    name: Name
    log: RateLimited[str]
    peer_stream: PeerStream | None = None
    life: bytes = b""  # The random id of the peer's process.
    trouble: str = "not reached yet"  # Why there is no stream.
    advert: Advert | None = None  # The last advert on the peer's latest stream.


def options() -> Options:
    own = {
        "grpc.max_receive_message_length": MAX_MESSAGE,
        "grpc.http2.lookahead_bytes": LOOKAHEAD,
    }
    return [*(dict(transport.channel_options(BEAT_MS, SILENT_MS)) | own).items()]


class Peers:
    """Dials and accepts the streams to the other replication daemons."""

    def __init__(
        self, ours: LocalMember, book: AddressBook, listener: StreamListener, setup: SetupCheck
    ) -> None:
        self._setup = setup
        self.restores = KnownRestores()
        self._local = ours
        self._sealer = MessageSealer(ours.pool, ours.me, ours.seal)
        self._book = book
        self._listener = listener
        self._links = {name: self._new_link(name) for name in ours.peers}
        self._dialling: set[Name] = set()
        self._tasks = asyncio.TaskGroup()  # run() enters this group.
        self._runs = False
        self._limited_refusals = RateLimited[str](self._warn_of_refusal)
        # What was logged since a peer last connected. A refused daemon tries again for ever.
        self._logged_refusals = deque[str](maxlen=REFUSALS_REMEMBERED)
        self._handshake_limit = HandshakeLimit()
        self._closing = False

    def _new_link(self, name: Name) -> Link:
        note = self._listener.note
        return Link(name, RateLimited[str](lambda text, more: note(and_more(text, more))))

    # --- Used by the rest of the daemon ---

    def announce(self, to: Name, advert: Advert) -> None:
        """Send our advert to the peer, or drop the advert if the peer is not connected."""
        peer_stream = self._links[to].peer_stream
        if peer_stream is not None:
            peer_stream.put(advert)

    def connected(self, name: Name) -> bool:
        return self._links[name].peer_stream is not None

    def trouble(self, name: Name) -> str:
        """Return why this peer is not connected, or "" if it is connected."""
        return "" if self.connected(name) else self._links[name].trouble

    def advert(self, name: Name) -> Advert | None:
        """Return the peer's last advert, even if the peer has disconnected since."""
        return self._links[name].advert

    def life(self, name: Name) -> bytes:
        """Return the random id of the peer's process, or no bytes if the peer is not connected."""
        return self._links[name].life if self.connected(name) else b""

    async def channel(self, name: Name) -> grpc.aio.Channel:
        """Return a new gRPC channel to the address at which this peer was found last.

        Raises Unresolvable if no address is known and the peer's host name cannot be resolved.
        """
        endpoint = self._book.endpoint(name)
        if endpoint is None:
            endpoint = await self._book.refresh(name, self._local.connection_timeout)
        return transport.dial(endpoint, self._book.host(name), options(), self._local.tls)

    def unanswered(self, name: Name) -> None:
        """Record that the peer did not answer, so that another of its addresses is tried next."""
        self._book.unanswered(name)

    def follow(self, members: tuple[Name, ...]) -> None:
        """Use a new list of members: dial the added members, and disconnect the removed ones."""
        self._local.members = members
        for name in self._local.peers:
            if name not in self._links:
                self._links[name] = self._new_link(name)
        # The Link of a removed member stays, because a running transfer may still look it up.
        for link in self._links.values():
            if link.peer_stream is not None and link.name not in members:
                link.peer_stream.end("it is not a member of the pool any more")
        self._dial()

    def close(self) -> None:
        self._closing = True
        for link in self._links.values():
            if link.peer_stream is not None:
                link.peer_stream.end("this daemon is stopping")

    # --- Dialling ---

    async def run(self) -> None:
        """Stay connected to each senior member (earlier in the list than we), until cancelled."""
        async with self._tasks:
            self._runs = True
            self._dial()
            await asyncio.Event().wait()  # Wait for ever, because members may be added.

    def _dial(self) -> None:
        for name in self._seniors() if self._runs else ():
            if name not in self._dialling:
                self._dialling.add(name)
                self._tasks.create_task(
                    self._keep_connected(self._links[name]), name=f"dial {name}"
                )

    def _seniors(self) -> tuple[Name, ...]:
        members = self._local.members
        return members[: members.index(self._local.me)]

    async def _keep_connected(self, link: Link) -> None:
        def pause(state: RetryCallState) -> float:
            refused = isinstance(failure_of(state), HandshakeRefused)
            return REFUSED_SECONDS if refused else backoff(LONGEST_BACKOFF)(state)

        failures = (Unreachable, Unresolvable, HandshakeRefused)
        while not self._closing and link.name in self._seniors():
            await redial(partial(self._connect, link), failures, pause)
        self._dialling.discard(link.name)

    async def _connect(self, link: Link) -> None:
        """Connect to the peer once, and run the stream until it closes.

        Raises Unresolvable, Unreachable or HandshakeRefused if the attempt fails.
        """
        if link.name not in self._seniors():
            return
        try:
            await self._book.refresh(link.name, self._local.connection_timeout)
            async with await self.channel(link.name) as channel:
                await self._greet(link, channel)
        except (Unreachable, Unresolvable) as error:
            self._report_down(link, str(error))
            raise
        except HandshakeRefused as error:
            self._refuse(error, link)
            raise

    async def _greet(self, link: Link, channel: grpc.aio.Channel) -> None:
        endpoint = self._book.endpoint(link.name)
        where = f"{endpoint.ip}:{endpoint.port}" if endpoint else link.name
        mine = self._greeting()
        try:
            async with asyncio.timeout(min(GREETING_SECONDS, self._local.connection_timeout)):
                await transport.connect(channel)
                call: Any = channel.stream_stream(WATCH)()
                await transport.write(call, self._sealer.word(mine, b"", 0))
                opened = await read_word(call)
            greeting = self._verify_greeting(opened, where)
            if opened.sender != link.name:
                why = f"{opened.sender} answers at {where}; correct REPLICATION_LIST or DNS"
                raise Unreachable(why)
            stream = transcript((mine, opened.payload))
            await transport.write(call, self._sealer.word(b"", stream, 0))
        except TimeoutError:
            self._book.unanswered(link.name)
            raise Unreachable(f"no answer from {where}") from None
        except StreamEnded as ended:
            self._book.unanswered(link.name)
            raise Unreachable(ended.reason(self._local.tls)) from None
        except ProtocolError as error:
            self._listener.refused("junk")
            raise Unreachable(f"{where} does not speak our protocol: {error}") from None
        lived = await self._run_stream(link, call, greeting, stream)
        if lived < STEADY_SECONDS:
            raise Unreachable(link.trouble)

    # --- Accepting ---

    async def accept(self, _requests: Any, context: Any) -> None:
        """Accept or refuse a call of Watch, whose messages are raw bytes, and run its stream."""
        address = transport.caller(context)
        if not address or self._closing:
            await context.abort(
                grpc.StatusCode.UNAVAILABLE,
                "this replication daemon does not accept the connection",
            )
            return
        link: Link | None = None
        try:
            async with self._handshake_limit.within(GREETING_SECONDS, address):
                mine, opened = await self._exchange_greetings(context)
                link = self._links.get(opened.sender)
                greeting = self._verify_greeting(opened, address)
                self._local.admit(opened.sender, context, self._book.host(opened.sender))
                stream = transcript((opened.payload, mine))
                await self._check_proof(context, opened.sender, greeting, stream)
        except (StreamEnded, ProtocolError, TimeoutError) as error:
            self._listener.refused("junk")
            why = str(error) or "it did not identify itself in time"
            self._log_refusal(f"{address} is refused: {why}")
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, why)
            return
        except HandshakeRefused as error:
            self._refuse(error, link)
            return
        self._book.found(opened.sender, address)
        await self._run_stream(self._links[opened.sender], context, greeting, stream)

    async def _exchange_greetings(self, context: Any) -> tuple[bytes, Envelope]:
        """Read a caller's greeting, and send ours. Return both greetings, ours first.

        The caller's greeting is not authenticated yet. Raises ProtocolError if it is malformed, and
        StreamEnded if the stream ends.
        """
        mine = self._greeting()
        opened = await read_word(context)
        if opened.protocol == PROTOCOL:
            wire.take_greeting(opened.payload)
        await transport.write(context, self._sealer.word(mine, b"", 0))
        return mine, opened

    async def _check_proof(
        self, context: Any, sender: Name, greeting: Greeting, stream: bytes
    ) -> None:
        """Read the caller's second message, which must prove that the caller has the pool's key.

        The proof is a seal of both greetings, so it cannot be copied from an earlier connection.
        Raises ProtocolError if the proof is wrong, and StreamEnded if the stream ends.
        """
        proof = await read_word(context)
        if proof.sender != sender or not self._sealer.sealed(proof, stream, 0):
            raise ProtocolError(
                f"the caller cannot prove that it is {sender}, so it may be replaying old"
                f" messages; if the releases differ ({greeting.version} and {__version__}),"
                " install the same release on both"
            )

    # --- Dialling and accepting ---

    def _greeting(self) -> bytes:
        ours = self._local
        nonce = secrets.token_bytes(NONCE)
        greeting = Greeting(
            __version__,
            ours.members,
            ours.roots,
            ours.life,
            nonce,
            compares_files=True,
            root_paths=root_order.path_digests(ours.paths),
            root_names=root_order.name_digests(ours.paths),
        )
        return wire.put_greeting(greeting)

    def _verify_greeting(self, opened: Envelope, where: str) -> Greeting:
        """Check the first message of a peer, and return its content.

        Raises HandshakeRefused if the peer's protocol, key or configuration does not fit ours, and
        ProtocolError if the message is malformed.
        """
        check_protocol(opened, where)
        greeting = wire.take_greeting(opened.payload)
        check_greeting(self._local, opened, greeting, where)
        if not self._sealer.sealed(opened, b"", 0):
            raise HandshakeRefused(
                f"{opened.sender} at {where} has another key; make REPLICATION_KEY_FILE the same on"
                " all head nodes"
            )
        return greeting

    async def _run_stream(self, link: Link, call: Any, greeting: Greeting, stream: bytes) -> float:
        """Test for a shared disk, and then exchange adverts until the call ends.

        Return for how many seconds adverts were exchanged, or 0 if that never began. `greeting`
        must already be checked.
        """
        peer_stream = PeerStream(call, self._sealer, link.name, stream, self._setup)
        try:
            await peer_stream.compare_files(greeting)
        except (StreamEnded, ProtocolError) as error:
            if link.peer_stream is None:
                self._report_down(link, str(error))
            return 0.0
        # The daemon may have begun to close, or the peer may have been removed, during the test.
        if self._closing or link.name not in self._local.members:
            return 0.0
        if link.peer_stream is not None:
            link.peer_stream.end("the same daemon has opened a new connection")
        link.peer_stream, link.life = peer_stream, greeting.life
        link.trouble, link.advert = "", None
        self._logged_refusals.clear()
        link.log(f"the replication daemon of {link.name} is connected")
        began = asyncio.get_running_loop().time()
        self._listener.peer_up(link.name)
        why = "the connection closed"
        try:
            why = await peer_stream.run(lambda advert: self._heard(link, advert), self.restores)
        finally:  # gRPC cancels the handler of a caller that is gone.
            if link.peer_stream is peer_stream:
                link.peer_stream = None
                self._report_down(link, why or "the connection closed")
        return asyncio.get_running_loop().time() - began

    def _heard(self, link: Link, advert: Advert) -> None:
        link.advert = advert
        self._listener.heard(link.name, advert)

    def _report_down(self, link: Link, because: str) -> None:
        """Report that the peer is not connected, if the reason is new and we are not closing."""
        if because != link.trouble and not self._closing:
            link.trouble = because
            link.log(f"the replication daemon of {link.name} is not connected: {because}")
            self._listener.peer_down(link.name, because)

    def _refuse(self, error: HandshakeRefused, link: Link | None) -> None:
        """Log and count a refused connection.

        `link` belongs to the member that the peer claims to be, or is None if there is no such
        member. If that member has an open stream, the stream stays open.
        """
        self._listener.refused("unwelcome")
        if link is not None and link.peer_stream is None:
            link.trouble = str(error)
            self._listener.peer_down(link.name, link.trouble)
        self._log_refusal(f"refused: {error}")

    def _log_refusal(self, text: str) -> None:
        if text not in self._logged_refusals:
            self._limited_refusals(text)

    def _warn_of_refusal(self, text: str, left_out: int) -> None:
        self._logged_refusals.append(text)
        self._listener.note(and_more(text, left_out), warning=True)
