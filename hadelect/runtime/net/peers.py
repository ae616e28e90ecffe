"""Connections to all other members: one stream per pair."""

import asyncio
import random
from collections.abc import Callable, Iterable, Iterator
from contextlib import AsyncExitStack
from typing import Any, Protocol

import grpc
import grpc.aio
from tenacity import AsyncRetrying, RetryCallState, retry_if_exception_type, wait_random_exponential

from hadelect.core.events import Event, PeerRefused, Received
from hadelect.core.frozen import dataclass, replace
from hadelect.core.messages import Alive, AliveAck, Hello, Message
from hadelect.core.state import LONG_AGO
from hadelect.core.vocabulary import Millis, Name, Rules, public_name
from hadelect.runtime import foreign
from hadelect.runtime.clock import boottime_ms
from hadelect.runtime.net import transport
from hadelect.runtime.net.fields import ProtocolError
from hadelect.runtime.net.session import (
    Handshake,
    HandshakeLimit,
    HandshakeRefused,
    Session,
    StreamEnded,
    receive,
    say,
)
from hadelect.runtime.net.tls import Credentials, admits
from hadelect.runtime.net.transport import AddressBook, Endpoint, Unresolvable
from hadelect.runtime.net.wire import Opened, Wire
from hadelect.runtime.telemetry.log import RateLimited, and_more
from hadelect.runtime.telemetry.metrics import Metrics

# --- The connection to one peer ---
#
# Law 1: a stream counts as silent when our Alive stays unanswered for UNANSWERED heartbeats, or
#        when the leader's heartbeats stay away for MISSED of them. It is checked twice, because
#        this member itself may have been asleep.
# Law 2: two processes that use one name at the same time run on two machines. The one that is heard
#        stays connected; the other one is refused.

UNANSWERED = 0.75  # Heartbeats.
MISSED = 3.5  # Heartbeats. More than UNANSWERED, so that the leader notices first.
LAST_WORDS = 0.25  # Seconds to wait for the end of an earlier process with this name.
SECOND_LOOK = 0.1  # Heartbeats until the second check.


class StreamListener(Protocol):
    """Takes the events and log lines that the streams produce."""

    def hear(self, event: Event) -> None: ...
    def note(self, text: str, *, warning: bool = False) -> None: ...


class Link:
    """One peer: its stream, if there is one, and what was last reported about it."""

    def __init__(self, name: Name, listener: StreamListener) -> None:
        self.name = name
        self.note = RateLimited[str](
            lambda text, more: listener.note(
                and_more(text, more), warning=text.endswith(foreign.CONDOR_HAD_RUNS)
            )
        )
        self.session: Session | None = None
        self.wanted = asyncio.Event()  # Set while there is no stream, or a silent one.
        self.wanted.set()
        self._beats = False  # The last message heard was an Alive or AliveAck.
        self._beat_at = 0.0  # When the last Alive or AliveAck was heard.
        self._pace = 0.0  # Seconds between the last two: the peer's heartbeat may differ from ours.
        self._asked_at = 0.0  # When the first Alive since the last message heard was sent.
        self.call: Any = None  # The stream, if this member dialled it.
        self.life = ""  # Identifies the process at the other end.
        self.address = ""  # The address of that process, without its port.
        self._double = ""  # Why another process with this name was refused.
        self._double_at = LONG_AGO  # When it was last refused.
        self.config_digest = ""  # Of the peer; "" until it is heard.
        self.because = ""  # Why the last stream ended, or the last attempt failed.
        self.trouble: str | None = None  # The kind of problem that was logged last.
        self.hurry = asyncio.Event()

    async def sleep(self, seconds: float) -> None:
        """Wait for `seconds`, or until `hurry` is set."""
        try:
            async with asyncio.timeout(seconds):
                await self.hurry.wait()
        except TimeoutError:
            return
        self.hurry.clear()

    async def keep_out_others(self, message: Message, address: str) -> None:
        """Refuse a second process that uses this peer's name. Raises HandshakeRefused."""
        if not isinstance(message, Hello) or message.life == self.life:
            return
        try:
            async with asyncio.timeout(LAST_WORDS):
                await self.wanted.wait()
        except TimeoutError:
            where = f"at {self.address} (heard) and at {address} (refused)"
            why = f"two HADs run under the name {self.name}, {where}; stop the wrong one"
            self._double, self._double_at = why, boottime_ms()
            raise HandshakeRefused(self.name, why) from None

    def warnings(self, stands_ms: Millis) -> Iterator[str]:
        """Warnings for the status; any thread may call this.

        `stands_ms`: how long a warning about a second process stays. That process tries again
        sooner.
        """
        if self.session is None and self.because:
            yield f"{self.name} is not connected: {self.because}"
        if boottime_ms() - self._double_at < stands_ms:
            yield self._double

    def said(self, message: Message, heartbeat: float) -> None:
        """Check for silence, after `message` was queued. `heartbeat` is in seconds."""
        session = self.session
        assert session is not None
        now = asyncio.get_running_loop().time()
        if not isinstance(message, Alive):
            pace = max(self._pace, heartbeat)
            is_silent = self._beats and now - session.heard_at > MISSED * pace
        else:
            if self._asked_at <= session.heard_at:
                self._asked_at = now
            is_silent = now - self._asked_at > UNANSWERED * heartbeat
        if is_silent:
            later = SECOND_LOOK * heartbeat
            asyncio.get_running_loop().call_later(later, self._look, session, session.heard_at)

    def _look(self, session: Session, heard_at: float) -> None:
        if self.session is session and session.heard_at == heard_at:
            self.wanted.set()

    def heard(self, message: Message) -> None:
        if isinstance(message, Hello):
            self.life = message.life
        self._beats = isinstance(message, Alive | AliveAck)
        if self._beats:
            now = asyncio.get_running_loop().time()
            self._pace = now - self._beat_at if self._beat_at else 0.0
            self._beat_at = now
        self.wanted.clear()


# --- The connections to all peers ---
#
# There is one stream per pair. Each stream begins with a Hello from both sides. The member with the
# lower priority dials, both accept. If no connection comes about, the one with the higher priority
# dials too: the other one may find no address for it.
#
# Law 1: a peer that is down costs only retries. They are at most a heartbeat apart, for the member
#        with the higher priority half a lease.
# Law 2: a peer that must not take part still gets our Hello, and is retried slowly. The core is
#        told each time if the peer is in HAD_LIST, otherwise once per reason.
# Law 3: of two streams to one peer the newer one counts: it has the newer process or connection. If
#        both members dialled at the same time, the stream of the one with the lower priority
#        counts.
# Law 4: each connection begins with a new address lookup. A Probe replaces the connection to a
#        silent peer.
# Law 5: if heartbeats stay away on a stream, a second connection is tried beside it. A firewall may
#        have forgotten the first one, and after a cut link TCP waits for a long time.
# Law 6: no peer can fill the log. A connection that soon ends is retried later and later, and log
#        lines about peers are rate-limited.

CONNECT = "/hadelect.v1.Election/Connect"
HELLO_SECONDS = 5.0  # How long a caller may take to send its Hello.
QUICK_SECONDS = 0.25
FIRST_BACKOFF = 0.05  # Seconds; doubles after every failure, up to a heartbeat.
FRESH_SECONDS = 0.5  # A Probe does not replace a connection younger than this.
STEADY_SECONDS = 1.0  # A stream that ended sooner counts as a failure.
REFUSALS_KEPT = 256


class Unreachable(Exception):
    """No exchange of Hellos came about; the text says why."""


class ShortLived(Exception):
    """The connection ended at once: the peer refused it, or another one replaced it."""


@dataclass(frozen=True, slots=True)
class LocalMember:
    """Properties of this member that every connection needs."""

    rules: Rules
    wire: Wire
    hello: Callable[[], Hello]  # With the present role and the agreed configuration.
    connection_timeout: float
    tls: Credentials | None
    metrics: Metrics

    @property
    def hello_timeout(self) -> float:
        """Seconds for one attempt: short, so that the next one comes soon after a link heals."""
        return min(self.connection_timeout, max(0.5, 2 * self.rules.heartbeat_ms / 1000))


class Peers:
    def __init__(self, ours: LocalMember, book: AddressBook, listener: StreamListener) -> None:
        self._local = ours
        self._book = book
        self._listener = listener
        self._greeter = Handshake(ours.rules.me, ours.wire, ours.hello)
        self._links = {name: Link(name, listener) for name in ours.rules.others}
        self._dialling: dict[Name, asyncio.Task[None]] = {}
        self._runs = False
        self._refused: dict[Name, str] = {}
        self._tell_strange = RateLimited(self._report_unlisted)
        self._handshake_limit = HandshakeLimit()
        self._tasks = asyncio.TaskGroup()  # Started by run().
        self._closing = False

    # --- for the driver ------------------------------------------------------------------------

    def send(self, to: Name, message: Message) -> None:
        """Queue a message; it is lost if there is no stream."""
        link = self._links.get(to)
        if link is None or link.session is None:
            self._local.metrics.message(public_name(type(message)), "out", "dropped")
            return
        link.session.put(message)
        link.said(message, self._local.rules.heartbeat_ms / 1000)

    def refresh(self, name: Name) -> None:
        """Replace the connection to a silent peer, unless it is younger than FRESH_SECONDS."""
        link = self._links.get(name)
        if link is None:
            return
        if link.session is None:
            link.hurry.set()
        elif link.session.age > FRESH_SECONDS:
            link.hurry.set()
            link.session.end("silent: a new connection is tried")

    def reloaded(self, connection_timeout: float) -> None:
        """Use it for new connections; existing streams stay."""
        self._local = replace(self._local, connection_timeout=connection_timeout)

    def follow(self, rules: Rules, former: Iterable[Name] = ()) -> None:
        """The pool has other members: dial new ones, leave those that were removed.

        `former`: removed ones that are dialled all the same.
        """
        self._local = replace(self._local, rules=rules)
        wanted = dict.fromkeys((*rules.others, *former))
        for name in wanted:
            self._links.setdefault(name, Link(name, self._listener))
            if self._runs and name not in self._dialling:
                self._dial(name)
        for name in [name for name in self._dialling if name not in wanted]:
            self._dialling.pop(name).cancel()
            link = self._links[name]  # It stays: any thread may ask for it.
            if link.session is not None:
                self._tasks.create_task(link.session.finish(link.call))

    def look(self, lease_ms: Millis) -> None:
        """Called regularly: end streams on which nothing was heard for `lease_ms`."""
        for link in self._links.values():
            if link.session is not None:
                link.session.look(lease_ms / 1000)

    def session(self, name: Name) -> Session | None:
        return self._links[name].session

    def link(self, name: Name) -> Link:
        return self._links[name]

    def with_condor_had(self) -> list[Name]:
        """The members at whose address HTCondor's own HAD answers."""
        return [link.name for link in self._links.values() if link.trouble == "condor_had"]

    async def close(self) -> None:
        """Send what is queued, end every stream, accept no new ones."""
        self._closing = True
        sessions = [(link.session, link.call) for link in self._links.values()]
        ends = [session.finish(call) for session, call in sessions if session is not None]
        await asyncio.gather(*ends)

    # --- dialling ------------------------------------------------------------------------------

    async def run(self) -> None:
        """Keep a stream to every peer, until cancelled."""
        async with self._tasks:
            self._runs = True
            for name in self._local.rules.others:
                self._dial(name)
            await asyncio.Event().wait()  # Members may be added to a pool of one.

    def _dial(self, name: Name) -> None:
        keeping = self._keep(self._links[name])
        self._dialling[name] = self._tasks.create_task(keeping, name=f"dial {name}")

    async def _keep(self, link: Link) -> None:
        failures = (Unreachable, Unresolvable, ShortLived, HandshakeRefused)
        while not self._closing:
            await self._wait_to_dial(link)
            retrying = AsyncRetrying(
                retry=retry_if_exception_type(failures), wait=self._pause(link), sleep=link.sleep
            )
            async for attempt in retrying:
                with attempt:
                    await self._connect_once(link)
            await link.sleep(random.uniform(0.01, 0.05))  # noqa: S311 - so that a quick end is no busy loop.

    async def _wait_to_dial(self, link: Link) -> None:
        """Wait until this member has to dial.

        Without a stream the member with the lower priority dials at once, the other one after half
        a lease. If there is a stream that is silent, both dial at once.
        """
        await link.wanted.wait()
        while self._is_senior(link) and link.session is None:
            await link.sleep(self._local.rules.lease_ms / 2000)
            if link.wanted.is_set():
                return
            await link.wanted.wait()

    def _is_senior(self, link: Link) -> bool:
        rules = self._local.rules
        return rules.position(rules.me) < rules.position(link.name)

    def _pause(self, link: Link) -> Callable[[RetryCallState], float]:
        """Seconds to wait after a failure: random and growing, so that not all dial at once."""
        heartbeat = self._local.rules.heartbeat_ms / 1000
        turn = self._local.rules.lease_ms / 2000 if self._is_senior(link) else 0.0
        backoff = wait_random_exponential(multiplier=FIRST_BACKOFF, max=heartbeat)

        def pause(state: RetryCallState) -> float:
            rules = self._local.rules
            error = state.outcome.exception() if state.outcome is not None else None
            # The peers end each stream of a member that was removed at once.
            if isinstance(error, HandshakeRefused) or not rules.is_voter:
                return rules.retry_refused_ms / 1000
            return max(turn if link.session is None else 0.0, backoff(state))

        return pause

    async def _connect_once(self, link: Link) -> None:
        """Connect once, until another connection is wanted. Raises what `_keep` retries."""
        if self._closing or not link.wanted.is_set():  # The peer dialled first, or is heard again.
            return
        try:
            endpoint = await self._book.refresh(link.name, self._patience(link))
            rules = self._local.rules
            options = transport.channel_options(rules.heartbeat_ms, rules.lease_ms)
            host = self._book.host(link.name)
            async with AsyncExitStack() as stack:
                dialled = transport.dial(endpoint, host, options, self._local.tls)
                channel = await stack.enter_async_context(dialled)
                call, opened = await self._exchange_hellos(link, channel, endpoint)
                connection = stack.pop_all()
        except (Unreachable, Unresolvable) as error:
            kind = "unresolvable" if isinstance(error, Unresolvable) else "down"
            # TLS problems are a kind of their own, so that they are logged even after "refused".
            kind = "TLS" if "TLS" in str(error) else kind
            kind = "condor_had" if str(error) == foreign.CONDOR_HAD_RUNS else kind
            self._trouble(link, kind, str(error))
            raise
        except HandshakeRefused as error:
            self._refuse(self._greeter.as_listed(link.name, error))
            raise
        link.wanted.clear()
        began = asyncio.get_running_loop().time()
        self._tasks.create_task(self._run_dialled(link, connection, call, opened))
        await link.wanted.wait()
        if asyncio.get_running_loop().time() - began < STEADY_SECONDS:
            raise ShortLived

    def _patience(self, link: Link) -> float:
        """Seconds for one attempt. TCP resends what a cut link lost only after a second. That is
        too late when the present stream is silent.
        """
        heartbeat = self._local.rules.heartbeat_ms / 1000
        whole = self._local.hello_timeout
        return whole if link.session is None else min(whole, max(QUICK_SECONDS, heartbeat / 2))

    async def _run_dialled(
        self, link: Link, channel: AsyncExitStack, call: Any, opened: Opened
    ) -> None:
        async with channel:
            await self._run_session(link, call, opened, call)

    async def _exchange_hellos(
        self, link: Link, channel: grpc.aio.Channel, endpoint: Endpoint
    ) -> tuple[Any, Opened]:
        """Open a stream and exchange Hellos. Raises Unreachable, HandshakeRefused."""
        where = f"{endpoint.ip}:{endpoint.port}"
        call: Any = channel.stream_stream(CONNECT)()
        try:
            async with asyncio.timeout(self._patience(link)):
                await say(call, self._hello())
                opened = await receive(call, self._local.wire)
            self._greeter.judge(opened, where)
            if opened.sender != link.name:
                raise Unreachable(f"{opened.sender} answers at {where}; correct HAD_LIST or DNS")
        except TimeoutError:
            self._book.unanswered(link.name)
            raise Unreachable(f"no answer from {where}") from None
        except StreamEnded as ended:
            self._book.unanswered(link.name)
            because = str(ended)
            if "refused" not in because and link.session is None:
                place = (endpoint.ip, endpoint.port)
                if await foreign.is_condor_daemon_at(*place, QUICK_SECONDS):
                    because = foreign.CONDOR_HAD_RUNS
            raise Unreachable(because) from None
        except ProtocolError as error:
            self._local.metrics.message("unknown", "in", "refused")
            raise Unreachable(f"{where} does not speak our protocol: {error}") from None
        return call, opened

    # --- accepting -----------------------------------------------------------------------------

    async def accept(self, _requests: Any, context: Any) -> None:
        """Serve the Connect call of the Election service; messages are bytes."""
        address = transport.caller(context)
        if not address or self._closing:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "not here, not now")
            return
        try:
            async with self._handshake_limit.within(HELLO_SECONDS, address):
                opened = await self._answer_hello(context, address)
        except (StreamEnded, ProtocolError, TimeoutError) as error:
            self._local.metrics.message("unknown", "in", "refused")
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, str(error) or "no Hello in time")
            return
        except HandshakeRefused as error:
            self._greeter.called(error)
            self._refuse(error)
            return
        self._book.found(opened.sender, address)
        await self._run_session(self._links[opened.sender], context, opened, None)

    async def _answer_hello(self, context: Any, address: str) -> Opened:
        """Check a caller's Hello and answer with ours.

        Raises StreamEnded, ProtocolError, HandshakeRefused.
        """
        opened = await receive(context, self._local.wire)
        if isinstance(opened.message, Hello):
            await say(context, self._hello())
        if self._local.tls is not None and opened.sender in self._links:
            names = transport.certified_names(context.auth_context())
            if not admits(names, self._book.host(opened.sender)):  # Another host's certificate.
                shown = ", ".join(sorted(names)) or "nobody"
                raise HandshakeRefused(opened.sender, f"its certificate is for {shown}")
        if opened.sender in self._links:
            await self._links[opened.sender].keep_out_others(opened.message, address)
        self._greeter.judge(opened, address)
        return opened

    # --- dialled or accepted -------------------------------------------------------------------

    def _hello(self) -> bytes:
        return self._local.wire.encode(self._local.hello())

    async def _run_session(self, link: Link, stream: Any, opened: Opened, call: Any) -> None:
        if self._is_crossed(link, ours=call is not None):
            return
        session = Session(stream, self._local.wire, self._local.metrics)
        if link.session is not None:
            link.session.end("a newer stream of the same member")
        link.session, link.call = session, call
        link.address = self._book.ip(link.name) if call is not None else transport.caller(stream)
        link.wanted.clear()
        link.trouble = None
        link.hurry.clear()
        if self._local.rules.is_voter:  # Each stream of another one ends at once.
            link.note(f"{link.name} is connected")
        for direction in ("in", "out"):
            self._local.metrics.message("Hello", direction, "ok")
        why = "the connection closed"
        try:
            self._hear(link, session, opened)
            why = await session.converse(lambda heard: self._hear(link, session, heard))
        finally:  # gRPC cancels this handler when the caller is gone.
            if link.session is session:
                link.session = link.call = None
                link.wanted.set()
                self._trouble(link, "down", why)

    def _is_crossed(self, link: Link, *, ours: bool) -> bool:
        """Whether both members dialled at the same time and this stream has to go.

        Both sides keep the stream that the member with the lower priority dialled.
        """
        if link.session is None or ours == (link.call is not None):
            return False
        return link.session.age < STEADY_SECONDS and ours == self._is_senior(link)

    def _hear(self, link: Link, session: Session, opened: Opened) -> None:
        """Raises ProtocolError."""
        if opened.sender != link.name:
            raise ProtocolError(f"{opened.sender} speaks on the stream of {link.name}")
        if link.session is not session:
            return  # A newer stream has replaced this one.
        link.heard(opened.message)
        link.config_digest = opened.config_digest
        self._listener.hear(Received(link.name, opened.message))

    def _trouble(self, link: Link, kind: str, because: str) -> None:
        """Log a problem when its kind changes, not at every attempt."""
        link.because = because
        if kind != link.trouble and link.session is None and not self._closing:
            link.trouble = kind
            if self._local.rules.is_voter:
                link.note(f"{link.name} is not connected: {because}")

    def _refuse(self, error: HandshakeRefused) -> None:
        self._local.metrics.message("Hello", "in", "refused")
        if error.sender in self._local.rules.others:
            # Tell the core each time: mode none must know that a peer is reachable but refused.
            self._listener.hear(PeerRefused(error.sender, error.because, error.hello))
            return
        if error.hello and error.hello.config:  # It may know that we belong to its pool.
            self._listener.hear(PeerRefused(error.sender, "", error.hello))
            if self._local.wire.knows(error.sender):
                return
        if self._refused.get(error.sender) == error.because:
            return
        if len(self._refused) >= REFUSALS_KEPT:
            self._refused.clear()
        self._refused[error.sender] = error.because
        self._tell_strange(error)

    def _report_unlisted(self, error: HandshakeRefused, left_out: int) -> None:
        self._listener.hear(PeerRefused(error.sender, and_more(error.because, left_out)))
