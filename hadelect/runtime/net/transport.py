"""How a member is reached: from its name to an address, then by gRPC with measured settings.

Both daemons use this file. It keeps nothing about a connection that is open: see peers.py.
"""

import asyncio
import contextlib
import inspect
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Any

import grpc
import grpc.aio
from google.protobuf.message import DecodeError

from hadelect.config import values
from hadelect.config.model import Address
from hadelect.config.values import is_literal
from hadelect.core.frozen import frozen_struct
from hadelect.core.vocabulary import Name
from hadelect.runtime.net.tls import Credentials, expecting
from hadelect.runtime.net.wire import MAX_BYTES
from hadelect.runtime.threads import in_a_daemon_thread

# --- The addresses of the voters' names, found outside the event loop ---
#
# 1. A resolver that hangs delays nobody. Each look-up has a thread of its own, at most one per
#    host at a time, and callers wait only for a limited time.
# 2. While a name cannot be resolved, its last known address stays in use. If there is one, the
#    caller hardly waits.
# 3. A name that was never resolved counts as a peer that is down, not as an error.

# Takes a host name, returns its addresses; raises OSError.
Lookup = Callable[[str], tuple[str, ...]]
KNOWN_SECONDS = 0.05  # Seconds within which a working name server usually answers.
AGAIN_SECONDS = 30.0  # How often all names are looked up again.


class Unresolvable(Exception):
    """No address is known for this name."""


@frozen_struct
class Endpoint:
    ip: str
    port: int

    @property
    def target(self) -> str:
        """The form for gRPC, with which it asks no resolver itself."""
        if ":" in self.ip:
            return f"ipv6:[{self.ip}]:{self.port}"
        return f"ipv4:{self.ip}:{self.port}"


def lookup(host: str) -> tuple[str, ...]:
    """Ask the system's resolver. This may block for a long time. Raises OSError."""
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except UnicodeError as error:  # A part of the name is too long.
        raise OSError(str(error)) from None
    return tuple(dict.fromkeys(str(item[4][0]) for item in found))


class Resolver:
    def __init__(self, look: Lookup = lookup) -> None:
        self._look = look
        self._known: dict[str, tuple[str, ...]] = {}
        self._running: dict[str, asyncio.Future[tuple[str, ...]]] = {}

    async def resolve(self, host: str, timeout: float) -> tuple[str, ...]:
        """Return at least one address, within `timeout` seconds. Raises Unresolvable."""
        if is_literal(host):
            return (host,)
        running = self._running.get(host) or self._begin(host)
        if host in self._known:
            timeout = min(timeout, KNOWN_SECONDS)
        try:
            async with asyncio.timeout(timeout):
                return await asyncio.shield(running)
        except TimeoutError:
            why = f"no answer within {timeout:g} s"
        except OSError as error:
            why = error.strerror or str(error)
        if host in self._known:
            return self._known[host]
        raise Unresolvable(f"{host} does not resolve: {why}")

    def _begin(self, host: str) -> asyncio.Future[tuple[str, ...]]:
        def look() -> tuple[str, ...]:
            addresses = self._look(host)
            if not addresses:
                raise OSError("no address")
            return addresses

        self._running[host] = answer = in_a_daemon_thread(f"resolve {host}", look)
        answer.add_done_callback(lambda future: self._end(host, future))
        return answer

    def _end(self, host: str, answer: asyncio.Future[tuple[str, ...]]) -> None:
        self._running.pop(host, None)
        if not answer.cancelled() and answer.exception() is None:
            self._known[host] = answer.result()


class AddressBook:
    """Knows the endpoint in use of every peer. Calls `changed` when addresses change."""

    def __init__(
        self, peers: Iterable[Address], resolver: Resolver, changed: Callable[[], None]
    ) -> None:
        self._peers = {Name(peer.name): peer for peer in peers}
        self._resolver = resolver
        self._changed = changed
        self._choices: dict[Name, tuple[str, ...]] = {}
        self._chosen: dict[Name, str] = {}

    def know(self, names: Iterable[Name]) -> None:
        """The pool has these members: learn the addresses of new ones."""
        for name in names:
            if name not in self._peers:
                self._peers[name] = values.address(name)

    def move(self, peers: Iterable[Address]) -> None:
        """These peers are new, or listen elsewhere."""
        for peer in peers:
            name = Name(peer.name)
            if self._peers.get(name) != peer:
                self._peers[name] = peer
                self._choices.pop(name, None)
                self._chosen.pop(name, None)

    def host(self, name: Name) -> str:
        return self._peers[name].host

    def endpoint(self, name: Name) -> Endpoint | None:
        """None = no address is known yet."""
        ip = self._chosen.get(name)
        return Endpoint(ip, self._peers[name].port) if ip is not None else None

    def everywhere(self) -> list[Endpoint]:
        """All known addresses of all peers, for messages that may be lost and need no answer."""
        return [
            Endpoint(ip, self._peers[name].port)
            for name, choices in self._choices.items()
            for ip in choices
        ]

    def found(self, name: Name, ip: str) -> None:
        """A peer has called from `ip`: use that address if it is one of the peer's."""
        if ip in self._choices.get(name, ()):
            self._chosen[name] = ip

    async def refresh(self, name: Name, timeout: float) -> Endpoint:
        """Look the name up again. Raises Unresolvable."""
        choices = await self._resolver.resolve(self._peers[name].host, timeout)
        known = self._choices.get(name, ())
        self._choices[name] = choices
        if self._chosen.get(name) not in choices:
            self._chosen[name] = choices[0]
        if set(choices) != set(known):  # Name servers change the order each time.
            self._changed()
        endpoint = self.endpoint(name)
        assert endpoint is not None
        return endpoint

    def unanswered(self, name: Name) -> None:
        """The endpoint in use did not answer: use the peer's next address."""
        choices = self._choices.get(name, ())
        if len(choices) > 1:
            self._chosen[name] = choices[(choices.index(self._chosen[name]) + 1) % len(choices)]

    async def keep(self) -> None:
        """Look all peers up at the start, even those that dial us; then every AGAIN_SECONDS."""
        await self._refresh_all(list(self._peers))
        while True:
            await asyncio.sleep(AGAIN_SECONDS)
            peers = list(self._peers.items())
            await self._refresh_all([name for name, peer in peers if not is_literal(peer.host)])

    async def _refresh_all(self, names: Iterable[Name]) -> None:
        asked = (self.refresh(name, AGAIN_SECONDS) for name in names)
        for outcome in await asyncio.gather(*asked, return_exceptions=True):
            if isinstance(outcome, BaseException) and not isinstance(outcome, Unresolvable):
                raise outcome


# --- Connections ---

Options = list[tuple[str, Any]]

# Every ping wakes an idle machine and several of its gRPC threads.
CLEAN_UP_MS = 20_000  # Heartbeats detect silence; keepalive only ends forgotten connections.
PROBES = "grpc.http2.bdp_probe"  # Pings that measure the size of the windows.


def server_options() -> Options:
    return [
        ("grpc.so_reuseport", 0),  # A second daemon on this port must fail to start.
        ("grpc.http2.min_ping_interval_without_data_ms", 50),
        ("grpc.http2.max_ping_strikes", 0),
        ("grpc.max_receive_message_length", MAX_BYTES),
        ("grpc.max_concurrent_streams", 2048),
        (PROBES, 0),
    ]


def channel_options(heartbeat_ms: int, lease_ms: int, longest: int = MAX_BYTES) -> Options:
    return [
        ("grpc.initial_reconnect_backoff_ms", 100),
        ("grpc.min_reconnect_backoff_ms", 2 * heartbeat_ms),
        ("grpc.max_reconnect_backoff_ms", 2 * heartbeat_ms),
        ("grpc.keepalive_time_ms", CLEAN_UP_MS),
        ("grpc.keepalive_timeout_ms", lease_ms),
        ("grpc.keepalive_permit_without_calls", 1),
        ("grpc.http2.max_pings_without_data", 0),
        ("grpc.dns_min_time_between_resolutions_ms", 500),
        ("grpc.use_local_subchannel_pool", 1),  # A new channel is a new connection.
        ("grpc.enable_http_proxy", 0),
        ("grpc.max_receive_message_length", longest),
        (PROBES, 0),
    ]


def dial(
    endpoint: Endpoint, host: str, options: Options, tls: Credentials | None
) -> grpc.aio.Channel:
    """Open a new connection to one member. With TLS its certificate must name `host`."""
    if tls is None:
        return grpc.aio.insecure_channel(endpoint.target, options=options)
    return grpc.aio.secure_channel(
        endpoint.target, tls.client, options=[*expecting(host), *options]
    )


def certified_names(auth_context: Any) -> frozenset[str]:
    """The names in a caller's certificate, in lower case; empty = the caller showed none."""
    found = auth_context.get("x509_subject_alternative_name") or auth_context.get(
        "x509_common_name", ()
    )
    return frozenset(name.decode("utf-8", "replace").lower() for name in found)


def caller(context: Any) -> str:
    """The address that a call comes from, without its port; "" = the Unix socket."""
    kind, _, address = str(context.peer()).partition(":")
    if kind not in {"ipv4", "ipv6"}:
        return ""
    found = address.rpartition(":")[0].replace("%5B", "[").replace("%5D", "]").strip("[]")
    return found.removeprefix("::ffff:")


# --- Either side of a stream of bytes ---

# gRPC raises these when a stream has ended, for whatever reason.
STREAM_ERRORS = (
    grpc.RpcError,
    grpc.aio.BaseError,
    grpc.aio.UsageError,
    asyncio.InvalidStateError,
)


class StreamEnded(Exception):
    """The other side ended the stream, or the connection is gone."""

    def __init__(self, cause: BaseException | str) -> None:
        super().__init__(cause if isinstance(cause, str) else reason(cause))
        details = (cause.details() or "") if isinstance(cause, grpc.aio.AioRpcError) else ""
        self.refused = "refused" in details.lower()  # Nobody listens there.
        self.by_tls = "handshake failed" in details or _hung_up(details)


def reason(error: BaseException) -> str:
    """Why a stream or a call failed, in few words for an administrator."""
    if isinstance(error, grpc.aio.AioRpcError):
        details = error.details() or ""
        if "Internal error from Core" in details:  # gRPC's own text.
            return "the connection broke"
        if error.code() is grpc.StatusCode.UNAVAILABLE and details:
            return _short_cause(details)
        return f"{error.code().name}: {details}" if details else error.code().name
    return str(error) or type(error).__name__


def _short_cause(details: str) -> str:
    """The cause at the end of gRPC's long text, such as "…: Connection refused". Only this text
    shows a TLS failure: status and metadata are the same for all. test_tls.py checks real texts.
    """
    cause = _cause_in(details)
    if "handshake failed" in details:
        return f"TLS handshake failed ({cause}): do HAD_TLS_CERT and HAD_TLS_CA fit on both sides?"
    if _hung_up(details):
        return "it hung up: no hadelect, or TLS on one side only"
    return cause


def _cause_in(details: str) -> str:
    return details.removesuffix(": OK").rpartition(": ")[2].lower()


def _hung_up(details: str) -> bool:
    return details.startswith("failed to connect") and _cause_in(details) == "socket closed"


async def read(stream: Any) -> bytes:
    """Raises StreamEnded."""
    try:
        data = await stream.read()
    except STREAM_ERRORS as error:
        raise StreamEnded(error) from None
    if not isinstance(data, bytes):
        raise StreamEnded("the peer ended the stream")
    return data


async def write(stream: Any, data: bytes) -> None:
    """Raises StreamEnded."""
    try:
        await stream.write(data)
    except STREAM_ERRORS as error:
        raise StreamEnded(error) from None


# --- Callers that have not sent a Hello yet: silent ones must not block others ---

AT_ONCE = 64
OF_ONE_ADDRESS = 16  # Enough for a whole pool on one host, twice.


class HandshakeLimit:
    """Limits the number of callers that wait, in all and per address.

    One too many replaces the caller that has waited longest, of that address or of all.
    """

    def __init__(self) -> None:
        self._waiting: dict[asyncio.Timeout, str] = {}  # The oldest first.

    @contextlib.asynccontextmanager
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


# --- Invalid requests are refused without a line on stderr ---
#
# grpc.aio prints a traceback if a request cannot be decoded, or if its caller is gone.

Refused = Callable[[], None]


def strict_server(options: Options, refused: Refused) -> grpc.aio.Server:
    """`refused` is called for each unknown method and each invalid request."""
    return grpc.aio.server(options=options, interceptors=(Strict(refused),))


class Strict(grpc.aio.ServerInterceptor):
    """Sees every call before its method does."""

    def __init__(self, refused: Refused) -> None:
        self._refused = refused

    async def intercept_service(
        self, continuation: Callable[[Any], Awaitable[Any]], handler_call_details: Any
    ) -> Any:
        handler = await continuation(handler_call_details)
        if handler is None:
            return grpc.unary_unary_rpc_method_handler(self._unknown)
        read = handler.request_deserializer
        if read is None:
            return handler

        def request_or_none(data: bytes) -> Any:
            try:
                return read(data)
            except DecodeError:
                return None

        if handler.unary_unary:
            answer = self._answering(handler.unary_unary)
            return handler._replace(request_deserializer=request_or_none, unary_unary=answer)
        stream = handler.unary_stream
        is_generator = inspect.isasyncgenfunction(stream)
        answer = self._streaming(stream) if is_generator else self._answering(stream)
        return handler._replace(request_deserializer=request_or_none, unary_stream=answer)

    async def _unknown(self, _: bytes, context: Any) -> None:
        self._refused()
        await context.abort(grpc.StatusCode.UNIMPLEMENTED, "there is no such method here")

    async def _refuse(self, context: Any) -> None:
        self._refused()
        await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "not a request of this method")

    def _answering(self, method: Any) -> Any:
        async def answer(request: Any, context: Any) -> Any:
            if request is None:
                await self._refuse(context)
            return await method(request, context)

        return answer

    def _streaming(self, method: Any) -> Any:
        async def answers(request: Any, context: Any) -> AsyncIterator[Any]:
            if request is None:
                await self._refuse(context)
            async with contextlib.aclosing(method(request, context)) as replies:
                async for reply in replies:
                    yield reply

        return answers
