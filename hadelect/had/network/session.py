"""Handles one stream between two members.

It checks the Hello message that begins the stream, queues outgoing messages, and reads and writes.
peers.py decides when a stream begins and ends.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Protocol

from hadelect.core.events import Event, PeerRefused
from hadelect.core.frozen import replace
from hadelect.core.membership import twins
from hadelect.core.messages import Alive, Hello, Message, Report
from hadelect.core.texts.sentences import misfit, stranger
from hadelect.core.vocabulary import Name, Rules, public_name
from hadelect.had.telemetry.metrics import Metrics
from hadelect.log import RateLimited, and_more
from hadelect.net import transport
from hadelect.net.fields import ProtocolError
from hadelect.net.tls import Credentials
from hadelect.net.transport import STREAM_ERRORS, AddressBook, StreamEnded
from hadelect.net.wire import PROTOCOL, Opened, UnknownMessage, Wire, identity_digest


class StreamListener(Protocol):
    """Receives events for the core, and lines for the log, from the connections to peers."""

    def hear(self, event: Event) -> None: ...
    def note(self, text: str, *, warning: bool = False) -> None: ...


@dataclass(slots=True)
class LocalMember:
    """What all connections of this member's HAD share. Only `Peers` changes the fields."""

    rules: Rules
    wire: Wire
    # Returns this member's Hello, with its present role and the agreed configuration.
    hello: Callable[[], Hello]
    connection_timeout: float
    tls: Credentials | None
    metrics: Metrics
    book: AddressBook
    listener: StreamListener
    is_closing: bool = False


# --- The handshake: may the sender of a Hello take part in the pool? ---
#
# 1. A Hello is refused only for the pool's safety, for example if it has another identity, our own
#    name or another protocol. If a setting differs, the refusal names both values.
# 2. A refused member still gets our Hello, so that it can show the reason to its own administrator.
# 3. If the refused peer is in HAD_LIST, the core is told of each refusal. Otherwise the core is
#    told once for each reason.

CALLERS_KEPT = 64
REFUSALS_KEPT = 256


class HandshakeRefused(Exception):
    """A peer that begins a stream must not take part in the pool.

    `sender` is the name that the peer gave. `hello` is None if the peer's Hello is not known.
    """

    def __init__(self, sender: Name, because: str, hello: Hello | None = None) -> None:
        super().__init__(because)
        self.sender = sender
        self.because = because
        self.hello = hello


class TwinRefused(HandshakeRefused):
    """A second machine calls under the name of a peer.

    Only the second machine is refused. The real peer may be connected and healthy.
    """


class Handshake:
    """Checks the Hello that begins every stream, and reports refused peers."""

    def __init__(self, local: LocalMember) -> None:
        self._local = local
        self._callers: set[Name] = set()  # The names of refused callers that HAD_LIST lacks.
        # The reason that was reported last for each name that HAD_LIST lacks.
        self._reported: dict[Name, str] = {}
        self._report_seldom = RateLimited(self._report_unlisted)

    async def send_hello(self, stream: Any, *, double: bool = False) -> None:
        """Write this member's Hello message to `stream`. Raises StreamEnded.

        `double` tells the receiver that we refuse it, because another process with its name is
        already connected.
        """
        hello = replace(self._local.hello(), double=double)
        await transport.write(stream, self._local.wire.encode(hello))

    def judge(self, opened: Opened, address: str) -> Hello:
        """Return the first message of a stream, if its sender may take part in the pool.

        Raises ProtocolError if the message is not a Hello, and HandshakeRefused if the sender must
        not take part.
        """
        hello = opened.message
        if not isinstance(hello, Hello):
            raise ProtocolError("the first message is not a Hello")
        because = self._objection(opened, hello, address)
        if because:
            raise HandshakeRefused(opened.sender, because, hello)
        rules = self._local.rules
        if because := twins.objection(rules, opened.sender, hello):
            raise TwinRefused(opened.sender, because, hello)
        if because := twins.objection(rules, rules.me, self._local.hello()):
            raise HandshakeRefused(opened.sender, because, hello)
        return hello

    def refuse_dialled(self, name: Name, error: HandshakeRefused) -> None:
        """Report to the core that we have refused the peer that we dialled as `name`.

        The peer may give itself a name that our HAD_LIST lacks, such as localhost for 127.0.0.1.
        The report uses `name` if that peer has also called us, and otherwise the name that the peer
        gave.
        """
        # A peer that also calls us belongs to this pool, is running, and might lead. The core takes
        # it into account only under the name in our HAD_LIST.
        is_ours = error.sender in self._callers
        self._report(HandshakeRefused(name, error.because, error.hello) if is_ours else error)

    def refuse_caller(self, error: HandshakeRefused) -> None:
        """Report to the core that we have refused a peer that called us.

        If our HAD_LIST lacks the caller's name, remember that name, because the caller may be a
        member that we list under another name.
        """
        if len(self._callers) >= CALLERS_KEPT:
            self._callers.clear()
        if error.hello and not self._local.wire.knows(error.sender):
            self._callers.add(error.sender)
        self._report(error)

    def _objection(self, opened: Opened, hello: Hello, address: str) -> str:
        """Return why the sender of `hello` must be refused, or "" if the sender may connect."""
        sender = opened.sender
        if opened.protocol != PROTOCOL:
            return (
                f"it speaks protocol {opened.protocol} (version {hello.version}), but this member"
                f" speaks {PROTOCOL}; install the same release on both"
            )
        if sender == self._local.rules.me:
            if hello.life == self._local.hello().life:
                return f"{address} leads back to this very daemon; correct HAD_LIST or the resolver"
            return f"another HAD runs under this member's name at {address}; stop one of the two"
        if hello.double:
            return (
                "it is connected to another HAD with this member's name; stop HAD on the wrong"
                " machine"
            )
        if differs := misfit(self._local.hello(), hello):
            return differs
        digest = identity_digest(hello.identity)
        if opened.identity_digest != digest or opened.pool != hello.identity.pool:
            return "its first message (Hello) contradicts itself about its pool"
        return "" if self._local.wire.knows(sender) else stranger(sender)

    def _report(self, error: HandshakeRefused) -> None:
        self._local.metrics.message("Hello", "in", "refused")
        if error.sender in self._local.rules.others:
            # Tell the core each time: in mode none, it must know that a refused peer is still up.
            is_twin = isinstance(error, TwinRefused)
            refused = PeerRefused(error.sender, error.because, error.hello, is_twin=is_twin)
            self._local.listener.hear(refused)
            return
        # The core still gets the Hello, because the agreed configuration in it may show that we
        # belong to the sender's pool. With an empty reason, the core logs no refusal.
        if error.hello and error.hello.config:
            self._local.listener.hear(PeerRefused(error.sender, "", error.hello))
            if self._local.wire.knows(error.sender):
                return
        if self._reported.get(error.sender) == error.because:
            return
        if len(self._reported) >= REFUSALS_KEPT:
            self._reported.clear()
        self._reported[error.sender] = error.because
        self._report_seldom(error)

    def _report_unlisted(self, error: HandshakeRefused, left_out: int) -> None:
        self._local.listener.hear(PeerRefused(error.sender, and_more(error.because, left_out)))


# --- The queue of messages to one peer ---
#
# A newer Alive replaces an older Alive that still waits, and a newer Report replaces an older
# Report. No other message is dropped while the stream is open. A full queue means that the peer
# does not read, so its stream is closed.

LIMIT = 256


class Overflow(Exception):
    """The queue for a peer is full, because the peer does not read."""


class Outbox:
    """The queue of messages that wait to be sent to one peer."""

    def __init__(self) -> None:
        self._waiting: deque[Message] = deque()
        self._wanted: asyncio.Future[None] | None = None

    def __len__(self) -> int:
        return len(self._waiting)

    def put(self, message: Message) -> None:
        """Append a message to the queue. Raises Overflow if the queue is full."""
        if isinstance(message, Alive | Report):
            self._drop_older(type(message))
        if len(self._waiting) >= LIMIT:
            raise Overflow(f"{LIMIT} messages wait")
        self._waiting.append(message)
        if self._wanted is not None and not self._wanted.done():
            self._wanted.set_result(None)

    async def get(self) -> Message:
        """Wait for a message, and return the oldest one. Only one task may wait."""
        while not self._waiting:
            self._wanted = asyncio.get_running_loop().create_future()
            await self._wanted
        return self._waiting.popleft()

    def _drop_older(self, kind: type[Message]) -> None:
        older = next((waiting for waiting in self._waiting if type(waiting) is kind), None)
        if older is not None:
            self._waiting.remove(older)


# --- One stream between two members, from the first message after the Hellos to its end ---
#
# 1. Either member can close the stream. In every case, `exchange_messages` returns the reason.
# 2. An invalid message from the peer closes the stream, and is counted in the metrics. Its
#    ProtocolError is not raised to the caller.

FLUSH_SECONDS = 0.3


class Session:
    """Sends and receives the messages of one open stream."""

    def __init__(self, stream: Any, wire: Wire, metrics: Metrics, *, is_dialled: bool) -> None:
        """Wrap a stream on which both sides have sent their Hello message.

        If this member dialled, `is_dialled` is true and `stream` is gRPC's call object. Otherwise
        `stream` is the context of gRPC's server.
        """
        self.is_dialled = is_dialled
        self._stream = stream
        self._wire = wire
        self._metrics = metrics
        self._outbox = Outbox()
        self._idle = asyncio.Event()
        self._idle.set()
        self._ended = asyncio.get_running_loop().create_future()
        self._began = asyncio.get_running_loop().time()

    @property
    def age(self) -> float:
        """Return how many seconds ago this session began."""
        return asyncio.get_running_loop().time() - self._began

    def put(self, message: Message) -> None:
        """Queue a message. If the queue is full, drop the message and close the stream."""
        try:
            self._outbox.put(message)
            self._idle.clear()
        except Overflow as overflow:
            self._metrics.message(public_name(type(message)), "out", "overflow")
            self.end(f"it does not read its messages: {overflow}")

    def end(self, because: str) -> None:
        """Close the stream at once, without sending the queued messages."""
        if not self._ended.done():
            self._ended.set_result(because)

    async def finish(self) -> None:
        """Send the queued messages, for at most FLUSH_SECONDS, and then close the stream."""
        with contextlib.suppress(TimeoutError, *STREAM_ERRORS):
            async with asyncio.timeout(FLUSH_SECONDS):
                await self._idle.wait()
                # Wait for the peer to close the stream. If we just cancelled the call, messages
                # that the peer has not read yet could be lost.
                if self.is_dialled:
                    await self._stream.done_writing()
                    await asyncio.shield(self._ended)
        self.end("finished")

    async def exchange_messages(self, hear: Callable[[Opened], None]) -> str:
        """Receive and send messages until the stream ends, and return why it ended."""
        reader = asyncio.create_task(self._read_all(hear))
        writer = asyncio.create_task(self._write_all())
        try:
            await asyncio.wait((reader, writer, self._ended), return_when=asyncio.FIRST_COMPLETED)
        finally:
            reader.cancel()
            writer.cancel()
            outcomes = await asyncio.gather(reader, writer, return_exceptions=True)
        if self._ended.done():
            return str(self._ended.result())
        self._ended.set_result("over")
        return self._reason_for_end(outcomes)

    def _reason_for_end(self, outcomes: Iterable[BaseException]) -> str:
        """Return why the stream ended, given the exceptions of its reading and writing tasks.

        An unexpected exception is a bug in hadelect, and is raised again.
        """
        words = ""
        for outcome in outcomes:
            if isinstance(outcome, ProtocolError):
                self._metrics.message("unknown", "in", "refused")
                words = words or f"protocol error: {outcome}"
            elif isinstance(outcome, StreamEnded):
                words = words or str(outcome)
            elif not isinstance(outcome, asyncio.CancelledError):
                raise outcome
        return words or "cancelled"

    async def _read_all(self, hear: Callable[[Opened], None]) -> BaseException:
        while True:
            try:
                opened = self._wire.decode(await transport.read(self._stream))
            except UnknownMessage:
                self._metrics.message("unknown", "in", "ignored")
                continue
            self._metrics.message(public_name(type(opened.message)), "in", "ok")
            hear(opened)

    async def _write_all(self) -> BaseException:
        while True:
            message = await self._outbox.get()
            await transport.write(self._stream, self._wire.encode(message))
            self._metrics.message(public_name(type(message)), "out", "ok")
            if not len(self._outbox):
                self._idle.set()
