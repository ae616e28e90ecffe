"""Resolves the names of members, and opens gRPC connections and servers.

HAD and the replication daemon both use this code. Each keeps its open connections in its own
network/peers.py.
"""

import asyncio
import contextlib
import encodings.idna  # noqa: F401 - Otherwise the first look-up of a name would load it from disk.
import inspect
import resource
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Any

import grpc
import grpc.aio
from google.protobuf.message import DecodeError

from hadelect.config import values
from hadelect.config.model import Address, ServiceAddress
from hadelect.config.service_address import machines_own
from hadelect.config.values import is_literal
from hadelect.core.frozen import frozen_struct
from hadelect.core.vocabulary import Name
from hadelect.net.expiry import EXPIRED_HERE, EXPIRED_THERE, GRPC_SAYS_EXPIRED
from hadelect.net.tls import Credentials, expecting, has_expired
from hadelect.net.wire import MAX_BYTES
from hadelect.system.threads import in_a_daemon_thread

# --- Name resolution, outside the event loop ---
#
# 1. A resolver that hangs delays nothing else. Each lookup has a thread of its own, there is at
#    most one lookup per host at a time, and callers wait only for a limited time.
# 2. While a name cannot be resolved, its last known address stays in use. A caller waits at most
#    KNOWN_SECONDS for a name that has such an address.
# 3. A name that was never resolved is treated like a peer that is down, not as an error.

# Takes a host name, and returns its IP addresses. Raises OSError.
type Lookup = Callable[[str], tuple[str, ...]]
KNOWN_SECONDS = 0.05  # A working name server usually answers within this time.
AGAIN_SECONDS = 30.0  # All names are looked up again at this interval.


class Unresolvable(Exception):
    """No IP address is known for a host name."""


@frozen_struct
class Endpoint:
    ip: str
    port: int

    @property
    def target(self) -> str:
        """Return the endpoint as a gRPC target, in a form that makes gRPC skip name resolution."""
        if ":" in self.ip:
            return f"ipv6:[{self.ip}]:{self.port}"
        return f"ipv4:{self.ip}:{self.port}"


def lookup(host: str) -> tuple[str, ...]:
    """Return the IP addresses of `host`. This may block for a long time. Raises OSError."""
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except UnicodeError as error:  # A part of the name is too long.
        raise OSError(str(error)) from None
    return tuple(dict.fromkeys(str(item[4][0]) for item in found))


def member_lookup(address: ServiceAddress | None, look: Lookup = lookup) -> Lookup:
    """Return a Lookup for members, which leaves out a service address that dynamic DNS has added.

    That address leads to whichever member is the leader, and a connection to it breaks at a move.
    """
    return lambda host: machines_own(look(host), address.interface.ip if address else None)


class Resolver:
    """Looks host names up in threads, and remembers the last addresses of each name."""

    def __init__(self, look: Lookup = lookup) -> None:
        self._look = look
        self._known: dict[str, tuple[str, ...]] = {}
        self._running: dict[str, asyncio.Future[tuple[str, ...]]] = {}

    async def resolve(self, host: str, timeout: float) -> tuple[str, ...]:
        """Return one or more IP addresses of `host`, within `timeout` seconds.

        If the lookup fails or is slow, return the addresses that were found last. Raises
        Unresolvable if there are none.
        """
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
    """The IP addresses of every peer, and which of them is in use.

    `changed` is called whenever a lookup finds other addresses than before.
    """

    def __init__(
        self, peers: Iterable[Address], resolver: Resolver, changed: Callable[[], None]
    ) -> None:
        self._peers = {Name(peer.name): peer for peer in peers}
        self._resolver = resolver
        self._changed = changed
        self._choices: dict[Name, tuple[str, ...]] = {}
        self._chosen: dict[Name, str] = {}

    def know(self, names: Iterable[Name]) -> None:
        """Add the members that are not in the address book yet. A name has the form HOST:PORT."""
        for name in names:
            if name not in self._peers:
                self._peers[name] = values.address(name)

    def move(self, peers: Iterable[Address]) -> None:
        """Add or update these peers. A peer whose host or port changes loses its IP addresses."""
        for peer in peers:
            name = Name(peer.name)
            if self._peers.get(name) != peer:
                self._peers[name] = peer
                self._choices.pop(name, None)
                self._chosen.pop(name, None)

    def host(self, name: Name) -> str:
        return self._peers[name].host

    def endpoint(self, name: Name) -> Endpoint | None:
        """Return the peer's endpoint in use, or None if no IP address is known yet."""
        ip = self._chosen.get(name)
        return Endpoint(ip, self._peers[name].port) if ip is not None else None

    def everywhere(self) -> list[Endpoint]:
        """Return every known endpoint of every peer, for messages that need no answer."""
        return [
            Endpoint(ip, self._peers[name].port)
            for name, choices in self._choices.items()
            for ip in choices
        ]

    def found(self, name: Name, ip: str) -> None:
        """Use `ip`, from which the peer has just called, if the peer's host name resolves to it."""
        if ip in self._choices.get(name, ()):
            self._chosen[name] = ip

    async def refresh(self, name: Name, timeout: float) -> Endpoint:
        """Resolve the peer's host name, and return the endpoint to dial. Raises Unresolvable."""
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
        """Switch to the peer's next IP address, because the address in use did not answer."""
        choices = self._choices.get(name, ())
        if len(choices) > 1:
            self._chosen[name] = choices[(choices.index(self._chosen[name]) + 1) % len(choices)]

    async def keep(self) -> None:
        """Resolve the host names of all peers now and every AGAIN_SECONDS, until cancelled."""
        # A dial resolves a name, too. But some peers always dial us, and are never dialled.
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

type Options = list[tuple[str, Any]]

# The interval of gRPC's keepalive pings. The pings only clean up dead connections, and heartbeats
# detect a silent peer. The interval is long, because every ping wakes several of gRPC's threads.
CLEAN_UP_MS = 20_000
# This option controls the pings with which gRPC sizes its flow-control windows.
PROBES = "grpc.http2.bdp_probe"
# Anybody may connect to a port, and each connection takes a file descriptor. So the number of
# connections is limited, and a connection is closed if it is idle or its handshake takes too long.
MOST_CONNECTIONS = 8192
HANDSHAKE_MS = 5_000  # With TLS, a caller without a certificate never completes the handshake.
IDLE_MS = 60_000


def server_options() -> Options:
    open_files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return [
        ("grpc.max_allowed_incoming_connections", min(MOST_CONNECTIONS, open_files // 2)),
        ("grpc.server_handshake_timeout_ms", HANDSHAKE_MS),
        ("grpc.max_connection_idle_ms", IDLE_MS),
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
        # This also limits one attempt to connect. A floor would delay the next attempt after a lost
        # packet, for which a short lease has no time.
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
    """Open a new gRPC channel to a member. With TLS, the member's certificate must name `host`."""
    if tls is None:
        return grpc.aio.insecure_channel(endpoint.target, options=options)
    return grpc.aio.secure_channel(
        endpoint.target, tls.client, options=[*expecting(host), *options]
    )


def certified_names(auth_context: Any) -> frozenset[str]:
    """Return the lower-case host names in the caller's TLS certificate, if the caller has one."""
    found = auth_context.get("x509_subject_alternative_name") or auth_context.get(
        "x509_common_name", ()
    )
    return frozenset(name.decode("utf-8", "replace").lower() for name in found)


def caller(context: Any) -> str:
    """Return the IP address from which a gRPC call comes, or "" if it uses the Unix socket."""
    kind, _, address = str(context.peer()).partition(":")
    if kind not in {"ipv4", "ipv6"}:
        return ""
    found = address.rpartition(":")[0].replace("%5B", "[").replace("%5D", "]").strip("[]")
    return found.removeprefix("::ffff:")


# --- Reading and writing a gRPC stream of bytes, as its client or as its server ---

# gRPC raises these when a stream has ended, for whatever reason.
STREAM_ERRORS = (
    grpc.RpcError,
    grpc.aio.BaseError,
    grpc.aio.UsageError,
    asyncio.InvalidStateError,
)
# Parts of gRPC's texts for a connection that has failed before the peer saw our certificate.
_NOT_OUR_FAULT = (
    "refused",
    "no route",
    "unreachable",
    "timed out",
    "handshaker shutdown",
    "verify",
)


class StreamEnded(Exception):
    """The peer has closed a gRPC stream, or the connection has failed."""

    def __init__(self, cause: BaseException | str) -> None:
        super().__init__(cause if isinstance(cause, str) else reason(cause))
        details = (cause.details() or "") if isinstance(cause, grpc.aio.AioRpcError) else ""
        self.refused = "refused" in details.lower()  # Nothing listens at the peer's port.
        # True if the failure may come from TLS settings that differ.
        self.by_tls = "handshake failed" in details or _hung_up(details)
        self._cause = cause

    def reason(self, tls: Credentials | None) -> str:
        """Return why a new connection with the certificate `tls` has failed."""
        return self._cause if isinstance(self._cause, str) else reason(self._cause, tls)


def reason(error: BaseException, tls: Credentials | None = None) -> str:
    """Return why a gRPC stream or call failed, in a few words for an administrator.

    Give `tls` for a new connection to a peer. A peer that finds our certificate expired only closes
    the connection.
    """
    if isinstance(error, grpc.aio.AioRpcError):
        details = error.details() or ""
        if "Internal error from Core" in details:  # This text comes from gRPC.
            return "the connection broke"
        if error.code() is grpc.StatusCode.UNAVAILABLE and details:
            if has_expired(tls) and not any(sign in details.lower() for sign in _NOT_OUR_FAULT):
                return EXPIRED_HERE
            return _short_cause(details)
        return f"{error.code().name}: {details}" if details else error.code().name
    return str(error) or type(error).__name__


def _short_cause(details: str) -> str:
    """Return a short reason for a failed connection, given gRPC's long error text.

    gRPC puts the cause at the end, as in "…: Connection refused". Only this text reveals a TLS
    failure, because the status and the metadata are the same for all failures. test_tls.py checks
    this function against gRPC's real texts.
    """
    cause = _cause_in(details)
    if GRPC_SAYS_EXPIRED in details:
        return EXPIRED_THERE
    if "handshake failed" in details:
        return f"TLS handshake failed ({cause}): do HAD_TLS_CERT and HAD_TLS_CA fit on both sides?"
    if _hung_up(details):
        return "the other side closed the connection: it is not hadelect, or only one side uses TLS"
    return "the connection broke" if cause == "stream removed (socket closed)" else cause


def _cause_in(details: str) -> str:
    return details.removesuffix(": OK").rpartition(": ")[2].lower()


def _hung_up(details: str) -> bool:
    return details.startswith("failed to connect") and _cause_in(details) == "socket closed"


async def connect(channel: grpc.aio.Channel) -> None:
    """Wait until a new channel has its connection. Raises StreamEnded with the reason.

    Call this before opening a stream that is tried again and again. grpc.aio leaks memory for each
    stream that finds no connection.
    """
    for waiting in (grpc.ChannelConnectivity.IDLE, grpc.ChannelConnectivity.CONNECTING):
        if channel.get_state(try_to_connect=True) is waiting:
            await channel.wait_for_state_change(waiting)
    if channel.get_state() is grpc.ChannelConnectivity.TRANSIENT_FAILURE:
        try:  # Only a call learns the reason. A unary call leaks nothing.
            check: Any = channel.unary_unary("/grpc.health.v1.Health/Check")
            await check(b"")
        except STREAM_ERRORS as error:
            raise StreamEnded(error) from None


async def read(stream: Any) -> bytes:
    """Return the next message on a gRPC stream. Raises StreamEnded."""
    try:
        data = await stream.read()
    except STREAM_ERRORS as error:
        raise StreamEnded(error) from None
    if not isinstance(data, bytes):
        raise StreamEnded("the other side closed the connection")
    return data


async def write(stream: Any, data: bytes) -> None:
    """Send one message on a gRPC stream. Raises StreamEnded."""
    try:
        await stream.write(data)
    except STREAM_ERRORS as error:
        raise StreamEnded(error) from None


# --- A limit for callers that have not sent their Hello yet ---

AT_ONCE = 64
OF_ONE_ADDRESS = 16  # Callers from one IP address: twice what a whole pool on one host needs.


class HandshakeLimit:
    """Limits how many callers may be in their handshake at the same time.

    There is one limit for each IP address, and one for all callers together. When a new caller
    exceeds a limit, the caller that has waited longest under that limit is dropped. So callers that
    send nothing cannot block the others.
    """

    def __init__(self) -> None:
        self._waiting: dict[asyncio.Timeout, str] = {}  # The oldest caller comes first.

    @contextlib.asynccontextmanager
    async def within(self, seconds: float, address: str) -> AsyncIterator[None]:
        """Give the caller from `address` at most `seconds` for its handshake.

        Raises TimeoutError if the time is over, or if the caller is dropped to make room for a
        newer one.
        """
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

type Refused = Callable[[], None]


def strict_server(options: Options, refused: Refused) -> grpc.aio.Server:
    """Return a gRPC server that rejects invalid requests without printing a traceback.

    `refused` is called for each call of an unknown method, and for each request that cannot be
    decoded.
    """
    return grpc.aio.server(options=options, interceptors=(Strict(refused),))


class Strict(grpc.aio.ServerInterceptor):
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
        await context.abort(
            grpc.StatusCode.INVALID_ARGUMENT, "the request is not valid for this method"
        )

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
