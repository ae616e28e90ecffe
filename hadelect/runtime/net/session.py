"""One stream between two members: the Hellos, its queue, and its life after the Hellos."""

import asyncio
import contextlib
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from typing import Protocol

import grpc
import grpc.aio

from hadelect.core.messages import Alive, Hello, Message, Report
from hadelect.core.text import misfit, stranger
from hadelect.core.vocabulary import Name, public_name
from hadelect.runtime.net.decoding import Unheard
from hadelect.runtime.net.fields import ProtocolError
from hadelect.runtime.net.wire import PROTOCOL, Opened, Wire, identity_digest
from hadelect.runtime.telemetry.metrics import Metrics

# --- Whether a member that sends a Hello may take part; a refusal names both values ---
#
# Law: a Hello is refused only for the pool's safety (another identity, our own name, another
#      protocol). The refused member still gets our Hello, so that it can tell its own operator the
#      same.

CALLERS_KEPT = 64


class HandshakeRefused(Exception):
    """This peer must not take part; `sender` is the name it gave, `hello` its Hello."""

    def __init__(self, sender: Name, because: str, hello: Hello | None = None) -> None:
        super().__init__(because)
        self.sender = sender
        self.because = because
        self.hello = hello


class Handshake:
    """Checks the Hello that begins every stream."""

    def __init__(self, me: Name, wire: Wire, ours: Callable[[], Hello]) -> None:
        """`ours`: the Hello that this member sends now."""
        self._me = me
        self._wire = wire
        self._ours = ours
        self._callers: set[Name] = set()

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
        return hello

    def as_listed(self, name: Name, refused: HandshakeRefused) -> HandshakeRefused:
        """Return the refusal under the name that HAD_LIST has for the peer.

        We dialled `name`, but the peer gave a name that HAD_LIST lacks: its own list may say
        localhost, ours 127.0.0.1. If the peer also calls us, it belongs to this pool, is up, and
        might lead.
        """
        if refused.sender not in self._callers:
            return refused  # It may belong to another pool.
        return HandshakeRefused(name, refused.because, refused.hello)

    def called(self, refused: HandshakeRefused) -> None:
        """Remember a refused caller that HAD_LIST lacks: its own HAD_LIST names this member."""
        if len(self._callers) >= CALLERS_KEPT:
            self._callers.clear()
        if refused.hello and not self._wire.knows(refused.sender):
            self._callers.add(refused.sender)

    def _objection(self, opened: Opened, hello: Hello, address: str) -> str:
        sender = opened.sender
        if opened.protocol != PROTOCOL:
            return (
                f"it speaks protocol {opened.protocol} (version {hello.version}), we speak"
                f" {PROTOCOL}; install the same release on both"
            )
        if sender == self._me:
            if hello.life == self._ours().life:
                return f"{address} leads back to this very daemon; correct HAD_LIST or the resolver"
            return f"another HAD runs under my name at {address}; stop one of the two"
        if differs := misfit(self._ours(), hello):
            return differs
        digest = identity_digest(hello.identity)
        if opened.identity_digest != digest or opened.pool != hello.identity.pool:
            return "its envelope does not fit the identity in its Hello"
        return "" if self._wire.knows(sender) else stranger(sender)


# --- Callers that have not sent a Hello yet: silent ones must not block others ---

AT_ONCE = 64
OF_ONE_ADDRESS = 16  # Enough for a whole pool on one host, twice.


class HandshakeLimit:
    """Limits the number of callers that wait, in all and per address.

    One too many replaces the caller that has waited longest, of that address or of all.
    """

    def __init__(self) -> None:
        self._waiting: dict[asyncio.Timeout, str] = {}  # The oldest first.

    @asynccontextmanager
    async def within(self, seconds: float, address: str) -> AsyncIterator[None]:
        """Limit one exchange of Hellos. Raises TimeoutError: too slow, or its place was needed."""
        async with asyncio.timeout(seconds) as limit:
            same = [other for other, its in self._waiting.items() if its == address]
            if len(same) >= OF_ONE_ADDRESS:
                self._drop(same[0])
            elif len(self._waiting) >= AT_ONCE:
                self._drop(next(iter(self._waiting)))
            self._waiting[limit] = address
            try:
                yield
            finally:
                self._waiting.pop(limit, None)

    def _drop(self, waiting: asyncio.Timeout) -> None:
        del self._waiting[waiting]
        if not waiting.expired():
            waiting.reschedule(0)


# --- The queue of messages to one peer ---
#
# Law: a newer Alive replaces an older one that still waits, a newer Report an older Report. No
#      other message is ever dropped. If the queue is full, the peer does not read: its stream is
#      closed.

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
# Law 1: either side or `end` can end the stream. In every case `converse` returns the reason.
# Law 2: a stream on which nothing was heard for a lease is ended at the second check, so that a
#        pause of this process does not count as silence of the peer.
# Law 3: an invalid message from the peer ends the stream and is counted; its error stays in this
#        file.

FLUSH_SECONDS = 0.3

# gRPC raises these when a stream has ended, for whatever reason.
STREAM_ERRORS = (
    grpc.RpcError,
    grpc.aio.BaseError,
    grpc.aio.UsageError,
    asyncio.InvalidStateError,
)


class Stream(Protocol):
    """Either side of a gRPC stream of bytes."""

    async def read(self) -> object: ...
    async def write(self, message: bytes, /) -> None: ...


class HalfClosable(Protocol):
    """The side that dialled can announce that it will send nothing more."""

    async def done_writing(self) -> None: ...


class StreamEnded(Exception):
    """The other side ended the stream, or the connection is gone."""


def reason(error: BaseException) -> str:
    """Why a stream or a call failed, in few words for an administrator."""
    if isinstance(error, grpc.aio.AioRpcError):
        details = error.details() or ""
        if "Internal error from Core" in details:  # gRPC's own text.
            return "the connection broke"
        if error.code() is grpc.StatusCode.UNAVAILABLE and details:
            return _last_words(details)
        return f"{error.code().name}: {details}" if details else error.code().name
    return str(error) or type(error).__name__


def _last_words(details: str) -> str:
    """The cause at the end of gRPC's long text, such as "…: Connection refused". Only this text
    shows a TLS failure: status and metadata are the same for all. tests/test_tls.py checks
    real texts.
    """
    cause = details.removesuffix(": OK").rpartition(": ")[2].lower()
    if "handshake failed" in details:
        return f"TLS handshake failed ({cause}): do HAD_TLS_CERT and HAD_TLS_CA fit on both sides?"
    if details.startswith("failed to connect") and cause == "socket closed":
        return "it hung up: no hadelect, or TLS on one side only"
    return cause


async def receive(stream: Stream, wire: Wire) -> Opened:
    """Read the next envelope. Raises StreamEnded, ProtocolError."""
    try:
        data = await stream.read()
    except STREAM_ERRORS as error:
        raise StreamEnded(reason(error)) from None
    if not isinstance(data, bytes):
        raise StreamEnded("the peer ended the stream")
    return wire.decode(data)


async def say(stream: Stream, data: bytes) -> None:
    """Raises StreamEnded."""
    try:
        await stream.write(data)
    except STREAM_ERRORS as error:
        raise StreamEnded(reason(error)) from None


class Session:
    """A stream in use."""

    def __init__(self, stream: Stream, wire: Wire, metrics: Metrics) -> None:
        self._stream = stream
        self._wire = wire
        self._metrics = metrics
        self._outbox = Outbox()
        self._idle = asyncio.Event()
        self._idle.set()
        self._ended = asyncio.get_running_loop().create_future()
        self._now = asyncio.get_running_loop().time
        self.began = self.heard_at = self._now()
        self._suspect = False

    @property
    def age(self) -> float:
        """In seconds."""
        return self._now() - self.began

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

    def look(self, patience: float) -> None:
        """End the stream if nothing was heard for `patience` seconds, at two checks in a row."""
        silence = self._now() - self.heard_at
        if silence < patience:
            self._suspect = False
        elif self._suspect:
            self.end(f"nothing heard on it for {silence:.1f} s")
        else:
            self._suspect = True

    async def finish(self, call: HalfClosable | None = None) -> None:
        """Send what is queued, for at most FLUSH_SECONDS, then end the stream.

        `call`: the stream, if we dialled it. If we just cancelled it, messages that the peer has
        not read yet could be lost.
        """
        with contextlib.suppress(TimeoutError, *STREAM_ERRORS):
            async with asyncio.timeout(FLUSH_SECONDS):
                await self._idle.wait()
                if call is not None:
                    await call.done_writing()
                    await asyncio.shield(self._ended)
        self.end("finished")

    async def converse(self, hear: Callable[[Opened], None]) -> str:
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
        return self._why(outcomes)

    def _why(self, outcomes: Iterable[BaseException]) -> str:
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
                opened = await receive(self._stream, self._wire)
            except Unheard:
                self._metrics.message("unknown", "in", "ignored")
                continue
            self.heard_at = self._now()
            self._metrics.message(public_name(type(opened.message)), "in", "ok")
            hear(opened)

    async def _write_all(self) -> BaseException:
        while True:
            message = await self._outbox.get()
            await say(self._stream, self._wire.encode(message))
            self._metrics.message(public_name(type(message)), "out", "ok")
            if not len(self._outbox):
                self._idle.set()
