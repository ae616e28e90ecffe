"""One stream between two members: the check of its Hello, its queue, reading and writing.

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
from hadelect.runtime.net import transport
from hadelect.runtime.net.tls import Credentials
from hadelect.runtime.net.transport import STREAM_ERRORS, AddressBook, StreamEnded
from hadelect.runtime.net.wire import (
    PROTOCOL,
    Opened,
    ProtocolError,
    UnknownMessage,
    Wire,
    identity_digest,
)
from hadelect.runtime.telemetry.log import RateLimited, and_more
from hadelect.runtime.telemetry.metrics import Metrics


class StreamListener(Protocol):
    """Takes the events and log lines that the streams produce."""

    def hear(self, event: Event) -> None: ...
    def note(self, text: str, *, warning: bool = False) -> None: ...


@dataclass(slots=True)
class LocalMember:
    """What every connection needs of this member. Only `Peers` changes it."""

    rules: Rules
    wire: Wire
    hello: Callable[[], Hello]  # With the present role and the agreed configuration.
    connection_timeout: float
    tls: Credentials | None
    metrics: Metrics
    book: AddressBook
    listener: StreamListener
    is_closing: bool = False


# --- Whether a member that sends a Hello may take part; a refusal names both values ---
#
# 1. A Hello is refused only for the pool's safety (another identity, our own name, another
#    protocol). The refused member still gets our Hello, so that it can tell its own operator
#    the same.
# 2. The core is told of each refusal if the peer is in HAD_LIST, otherwise once per reason.

CALLERS_KEPT = 64
REFUSALS_KEPT = 256


class HandshakeRefused(Exception):
    """This peer must not take part; `sender` is the name it gave, `hello` its Hello."""

    def __init__(self, sender: Name, because: str, hello: Hello | None = None) -> None:
        super().__init__(because)
        self.sender = sender
        self.because = because
        self.hello = hello


class TwinRefused(HandshakeRefused):
    """A second machine calls under the name of a peer. That says nothing about the peer itself."""


class Handshake:
    """Checks the Hello that begins every stream, and reports refusals."""

    def __init__(self, local: LocalMember) -> None:
        self._local = local
        self._callers: set[Name] = set()  # Refused, and not in HAD_LIST.
        self._reported: dict[Name, str] = {}  # The last reason for each name that HAD_LIST lacks.
        self._report_seldom = RateLimited(self._report_unlisted)

    async def send_hello(self, stream: Any, *, double: bool = False) -> None:
        """`double`: we hear another process of that peer's name. Raises StreamEnded."""
        hello = replace(self._local.hello(), double=double)
        await transport.write(stream, self._local.wire.encode(hello))

    def judge(self, opened: Opened, address: str) -> Hello:
        """Return the Hello of a peer that may take part. Raises HandshakeRefused, ProtocolError.

        `address`: where the stream comes from, or where we dialled.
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
        """Report the refusal of the peer that we dialled as `name`.

        It may give a name that HAD_LIST lacks: its own list may say localhost, ours 127.0.0.1. If
        it also calls us, it belongs to this pool, is up, and might lead: it is reported as `name`.
        """
        is_ours = error.sender in self._callers
        self._report(HandshakeRefused(name, error.because, error.hello) if is_ours else error)

    def refuse_caller(self, error: HandshakeRefused) -> None:
        """Report the refusal of a caller. Its own HAD_LIST names this member."""
        if len(self._callers) >= CALLERS_KEPT:
            self._callers.clear()
        if error.hello and not self._local.wire.knows(error.sender):
            self._callers.add(error.sender)
        self._report(error)

    def _objection(self, opened: Opened, hello: Hello, address: str) -> str:
        sender = opened.sender
        if opened.protocol != PROTOCOL:
            return (
                f"it speaks protocol {opened.protocol} (version {hello.version}), we speak"
                f" {PROTOCOL}; install the same release on both"
            )
        if sender == self._local.rules.me:
            if hello.life == self._local.hello().life:
                return f"{address} leads back to this very daemon; correct HAD_LIST or the resolver"
            return f"another HAD runs under my name at {address}; stop one of the two"
        if hello.double:
            return "it hears another HAD under my name; stop the one that is a copy"
        if differs := misfit(self._local.hello(), hello):
            return differs
        digest = identity_digest(hello.identity)
        if opened.identity_digest != digest or opened.pool != hello.identity.pool:
            return "its envelope does not fit the identity in its Hello"
        return "" if self._local.wire.knows(sender) else stranger(sender)

    def _report(self, error: HandshakeRefused) -> None:
        self._local.metrics.message("Hello", "in", "refused")
        if error.sender in self._local.rules.others:
            # Tell the core each time: mode none must know that a peer is reachable but refused.
            is_twin = isinstance(error, TwinRefused)
            refused = PeerRefused(error.sender, error.because, error.hello, is_twin=is_twin)
            self._local.listener.hear(refused)
            return
        if error.hello and error.hello.config:  # It may know that we belong to its pool.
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
# A newer Alive replaces an older one that still waits, a newer Report an older Report. No
# other message is ever dropped. If the queue is full, the peer does not read: its stream is
# closed.

LIMIT = 256


class Overflow(Exception):
    """The peer does not read our messages."""


class Outbox:
    def __init__(self) -> None:
        self._waiting: deque[Message] = deque()
        self._wanted: asyncio.Future[None] | None = None

    def __len__(self) -> int:
        return len(self._waiting)

    def put(self, message: Message) -> None:
        """Raises Overflow."""
        if isinstance(message, Alive | Report):
            self._drop_older(type(message))
        if len(self._waiting) >= LIMIT:
            raise Overflow(f"{LIMIT} messages wait")
        self._waiting.append(message)
        if self._wanted is not None and not self._wanted.done():
            self._wanted.set_result(None)

    async def get(self) -> Message:
        """Wait for the oldest message and take it. Only one reader is allowed."""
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
# 1. Either side or `end` can end the stream. In every case `converse` returns the reason.
# 2. An invalid message from the peer ends the stream and is counted; its error stays in this
#    file.

FLUSH_SECONDS = 0.3


class Session:
    """A stream in use. It knows nothing about the peer."""

    def __init__(self, stream: Any, wire: Wire, metrics: Metrics, *, is_dialled: bool) -> None:
        """`is_dialled`: by this member. Then `stream` is gRPC's call, otherwise its context."""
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
        """In seconds."""
        return asyncio.get_running_loop().time() - self._began

    def put(self, message: Message) -> None:
        """Queue a message. If the peer does not read, the stream ends."""
        try:
            self._outbox.put(message)
            self._idle.clear()
        except Overflow as overflow:
            self._metrics.message(public_name(type(message)), "out", "overflow")
            self.end(f"it does not read: {overflow}")

    def end(self, because: str) -> None:
        """End the stream at once."""
        if not self._ended.done():
            self._ended.set_result(because)

    async def finish(self) -> None:
        """Send what is queued, for at most FLUSH_SECONDS, then end the stream.

        The side that dialled waits for the peer to end it. If it just cancelled the call, messages
        that the peer has not read yet could be lost.
        """
        with contextlib.suppress(TimeoutError, *STREAM_ERRORS):
            async with asyncio.timeout(FLUSH_SECONDS):
                await self._idle.wait()
                if self.is_dialled:
                    await self._stream.done_writing()
                    await asyncio.shield(self._ended)
        self.end("finished")

    async def exchange_messages(self, hear: Callable[[Opened], None]) -> str:
        """Read and write until the stream ends; return the reason. `hear` gets every envelope."""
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
        """The first expected reason. Any other exception is our own bug and is raised."""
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
