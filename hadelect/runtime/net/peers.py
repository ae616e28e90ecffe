"""Connections to all other members: one stream per pair.

The life of a connection is in `Link`, from top to bottom: dial (or `Peers.accept`), exchange
Hellos, serve the stream, notice silence, begin again. Each piece of state has one owner:

    Peers      which members have a link, and which are dialled
    Link       all about one peer: its present stream, when it was heard, why it is not connected
    Session    one stream's queue and its end (session.py)

1. A peer that is down costs only retries. They are at most a heartbeat apart, for the member
   with the higher priority half a lease; never more than LONGEST_PAUSE. A refused peer is
   retried slowly.
2. The member with the lower priority dials, both accept. If no connection comes about, the
   other one dials too: the first may find no address for it.
3. Of two streams to one peer the newer one counts: it has the newer process or connection. If
   both members dialled at the same time, the stream of the one with the lower priority counts.
4. Each connection begins with a new address lookup. A Probe replaces the connection to a
   silent peer.
5. If heartbeats stay away on a stream, a second connection is tried beside it. A firewall may
   have forgotten the first one, and after a cut link TCP waits for a long time. A stream that
   is silent for a lease is ended. Silence is checked twice: this member may have been asleep.
6. Two processes that use one name at the same time run on two machines. The one that is heard
   stays connected; the other one is refused, and is told so. Once the pool has agreed which of the
   two machines counts, the other one is always refused (core/membership/twins.py).
7. No peer can fill the log. A connection that soon ends is retried later and later, and log
   lines about peers are rate-limited.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from contextlib import AsyncExitStack
from enum import Enum, auto
from functools import partial
from typing import Any, NoReturn

import grpc
import grpc.aio
from tenacity import RetryCallState

from hadelect.core.events import HandshakeFailed, Received
from hadelect.core.messages import Alive, AliveAck, Hello, Message
from hadelect.core.vocabulary import CALL_MS, Millis, Name, Rules, public_name
from hadelect.pb.control_pb2 import TaggedWarning
from hadelect.runtime.net import transport
from hadelect.runtime.net.knock import Found, knock
from hadelect.runtime.net.redial import backoff, failure_of, redial
from hadelect.runtime.net.session import (
    Handshake,
    HandshakeRefused,
    LocalMember,
    Session,
    TwinRefused,
)
from hadelect.runtime.net.tls import admits
from hadelect.runtime.net.transport import Endpoint, HandshakeLimit, StreamEnded, Unresolvable
from hadelect.runtime.net.wire import Opened, ProtocolError
from hadelect.runtime.telemetry.log import RateLimited, and_more
from hadelect.runtime.threads import in_a_daemon_thread
from hadelect.schedulers.table import rival_at

CONNECT = "/hadelect.v1.Election/Connect"
HELLO_SECONDS = 5.0  # How long a caller may take to send its Hello.
QUICK_SECONDS = 0.25
# Seconds between two attempts. A member that knows no peers leads if nobody calls it for CALL_MS.
LONGEST_PAUSE = CALL_MS / 2000
FRESH_SECONDS = 0.5  # A Probe does not replace a connection younger than this.
STEADY_SECONDS = 1.0  # A stream that ended sooner counts as a failure.
OLD_STREAM_SECONDS = 0.25  # Seconds to wait for the end of an earlier process with this name.
UNANSWERED_HEARTBEATS = 0.75  # Heartbeats without an answer to our Alive: the stream is silent.
MISSED_HEARTBEATS = 3.5  # The same for the leader's Alives. More, so that the leader notices first.
RECHECK_HEARTBEATS = 0.1  # Heartbeats until the second check.
KNOCK_SECONDS = 1.0
KNOCK_AGAIN_SECONDS = 10.0
MAY_RUN_ONE = "it may run a scheduler of its own: compare HAD_TLS_CERT and HAD_TLS_CA on both sides"
OTHER_TLS = {
    Found.WITHOUT_TLS: "a hadelect answers there without TLS",
    Found.OTHER_AUTHORITY: "TLS handshake failed: a hadelect of another authority answers",
    Found.OUR_AUTHORITY: (
        "TLS handshake failed: the hadelect there has a certificate for another name, or does"
        " not accept ours"
    ),
}


class Trouble(Enum):
    """Why there is no stream. The log gets a line when this changes."""

    DOWN = auto()
    UNRESOLVABLE = auto()
    TLS = auto()
    RIVAL = auto()  # The scheduler's own failover answers there, such as condor_had.


class Unreachable(Exception):
    """No exchange of Hellos came about; the text says why."""

    def __init__(self, because: str, trouble: Trouble = Trouble.DOWN) -> None:
        super().__init__(because)
        self.trouble = trouble


class ShortLived(Exception):
    """The connection ended at once: the peer refused it, or another one replaced it."""


class Link:
    """The connection to one peer, across all its streams. Others only read its attributes."""

    def __init__(self, name: Name, local: LocalMember, handshake: Handshake) -> None:
        self.name = name
        self._local = local
        self._handshake = handshake
        self.session: Session | None = None
        self.wanted = asyncio.Event()  # Set while there is no stream, or a silent one.
        self.wanted.set()
        self._hurry = asyncio.Event()  # Ends the pause before the next attempt.
        # The process at the other end.
        self.life = ""
        self.machine = ""
        self.address = ""  # Without the port.
        self.config_digest = ""  # "" until it is heard.
        self.file_differs = ""  # From the agreed lists and lease, in its own words.
        # Silence, by the loop's clock.
        self._heard_at = 0.0
        self._last_was_beat = False  # The last message heard was an Alive or AliveAck.
        self._beat_at = 0.0  # When the last Alive or AliveAck was heard.
        self._pace = 0.0  # Seconds between the last two: the peer's heartbeat may differ from ours.
        self._asked_at = 0.0  # When the first Alive since the last message heard was sent.
        self._was_silent = False  # For a lease, at the last `look`.
        # For log and status.
        self.trouble: Trouble | None = None  # The kind of problem that was logged last.
        self._last_knock = (0.0, "")  # Until when the result of the last knock is used, and that.
        self.because = ""  # Why the last stream ended, or the last attempt failed.
        self._note = RateLimited[tuple[str, bool]](
            lambda line, more: local.listener.note(and_more(line[0], more), warning=line[1])
        )

    @property
    def _heartbeat(self) -> float:
        """In seconds."""
        return self._local.rules.heartbeat_ms / 1000

    @property
    def _has_higher_priority(self) -> bool:
        rules = self._local.rules
        return rules.position(rules.me) < rules.position(self.name)

    # --- 1. dial -------------------------------------------------------------------------------

    async def keep(self, tasks: asyncio.TaskGroup) -> None:
        """Dial whenever a stream is wanted, until cancelled. The streams run in `tasks`."""
        failures = (Unreachable, Unresolvable, ShortLived, HandshakeRefused)
        while not self._local.is_closing:
            await self._wait_to_dial()
            await redial(partial(self._dial, tasks), failures, self._pause(), self.sleep)

    @property
    def _dial_delay(self) -> float:
        """Seconds for which the member with the higher priority lets the other one dial."""
        return min(self._local.rules.lease_ms / 2000, LONGEST_PAUSE)

    async def _wait_to_dial(self) -> None:
        """Without a stream the member with the lower priority dials at once, the other one after
        its turn. If there is a stream that is silent, both dial at once.
        """
        await self.wanted.wait()
        while self._has_higher_priority and self.session is None:
            await self.sleep(self._dial_delay)
            if self.wanted.is_set():
                return
            await self.wanted.wait()

    def _pause(self) -> Callable[[RetryCallState], float]:
        """Seconds to wait after a failure."""
        delay = self._dial_delay if self._has_higher_priority else 0.0
        growing = backoff(min(self._heartbeat, LONGEST_PAUSE))

        def pause(state: RetryCallState) -> float:
            rules = self._local.rules
            # The peers end each stream of a member that was removed at once.
            if isinstance(failure_of(state), HandshakeRefused) or not rules.is_voter:
                return rules.retry_refused_ms / 1000
            return max(delay if self.session is None else 0.0, growing(state))

        return pause

    async def sleep(self, seconds: float) -> None:
        """Wait for `seconds`, or until `refresh` is called."""
        try:
            async with asyncio.timeout(seconds):
                await self._hurry.wait()
        except TimeoutError:
            return
        self._hurry.clear()

    async def _dial(self, tasks: asyncio.TaskGroup) -> None:
        """Connect once; return when another connection is wanted. Raises what `keep` retries."""
        local = self._local
        if local.is_closing or not self.wanted.is_set():  # It dialled first, or is heard again.
            return
        try:
            endpoint = await local.book.refresh(self.name, self._attempt_timeout())
            options = transport.channel_options(local.rules.heartbeat_ms, local.rules.lease_ms)
            channel = transport.dial(endpoint, local.book.host(self.name), options, local.tls)
            async with AsyncExitStack() as stack:
                await stack.enter_async_context(channel)
                call: Any = channel.stream_stream(CONNECT)()
                hello = await self._exchange_hellos(call, endpoint)
                connection = stack.pop_all()
        except Unreachable as error:
            self._report_down(error.trouble, str(error))
            raise
        except Unresolvable as error:
            self._report_down(Trouble.UNRESOLVABLE, str(error))
            raise
        except HandshakeRefused as error:
            self._handshake.refuse_dialled(self.name, error)
            raise

        async def serve() -> None:
            async with connection:
                await self.serve(call, hello, endpoint.ip, is_dialled=True)

        self.wanted.clear()
        began = asyncio.get_running_loop().time()
        tasks.create_task(serve())  # It goes on while a second connection is tried.
        await self.wanted.wait()
        if asyncio.get_running_loop().time() - began < STEADY_SECONDS:
            raise ShortLived

    def _attempt_timeout(self) -> float:
        """Seconds for one attempt: short, so that the next one comes soon after a link heals.

        TCP resends what a cut link lost only after a second. That is too late when the present
        stream is silent.
        """
        whole = min(self._local.connection_timeout, max(0.5, 2 * self._heartbeat))
        quick = max(QUICK_SECONDS, self._heartbeat / 2)
        return whole if self.session is None else min(whole, quick)

    # --- 2. exchange Hellos --------------------------------------------------------------------

    async def _exchange_hellos(self, call: Any, endpoint: Endpoint) -> Opened:
        """Return the Hello of the peer that we dialled. Raises Unreachable, HandshakeRefused."""
        where = f"{endpoint.ip}:{endpoint.port}"
        try:
            async with asyncio.timeout(self._attempt_timeout()):
                await self._handshake.send_hello(call)
                opened = self._local.wire.decode(await transport.read(call))
            self._handshake.judge(opened, where)
        except TimeoutError:
            self._local.book.unanswered(self.name)
            raise Unreachable(f"no answer from {where}") from None
        except StreamEnded as ended:
            self._local.book.unanswered(self.name)
            is_open = not ended.refused and self.session is None
            if is_open and (rival := await rival_at(endpoint.ip, endpoint.port, QUICK_SECONDS)):
                raise Unreachable(rival, Trouble.RIVAL) from None
            if ended.by_tls:
                because = await self._knock_after_tls_failure(endpoint) or str(ended)
                raise Unreachable(because, Trouble.TLS) from None
            raise Unreachable(str(ended)) from None
        except ProtocolError as error:
            self._local.metrics.message("unknown", "in", "refused")
            raise Unreachable(f"{where} does not speak our protocol: {error}") from None
        if opened.sender != self.name:
            raise Unreachable(f"{opened.sender} answers at {where}; correct HAD_LIST or DNS")
        return opened

    async def _knock_after_tls_failure(self, endpoint: Endpoint) -> str:
        """After a failed handshake, tell the core if a hadelect runs there. Return that in words.

        A member that has never been part of the pool must know at once. The others only say it.
        """
        local, now = self._local, asyncio.get_running_loop().time()
        if local.hello().config is not None and now < self._last_knock[0]:
            return self._last_knock[1]
        self._last_knock = (now + KNOCK_AGAIN_SECONDS, "")
        authority = local.tls.authority if local.tls else None
        try:
            found = await in_a_daemon_thread(
                "knock", partial(knock, endpoint, authority, KNOCK_SECONDS)
            )
        except OSError:
            return ""
        if found is Found.NOBODY or (found is Found.WITHOUT_TLS and local.tls is None):
            return ""
        because = (
            OTHER_TLS[found] if local.tls else "a hadelect answers there with TLS, we have none"
        )
        local.listener.hear(HandshakeFailed(self.name, because))
        self._last_knock = (now + KNOCK_AGAIN_SECONDS, f"{because}; {MAY_RUN_ONE}")
        return self._last_knock[1]

    def check_certificate(self, context: Any) -> None:
        """With TLS, refuse a caller with another host's certificate. Raises HandshakeRefused."""
        if self._local.tls is None:
            return
        names = transport.certified_names(context.auth_context())
        if not admits(names, self._local.book.host(self.name)):
            shown = ", ".join(sorted(names)) or "nobody"
            raise HandshakeRefused(self.name, f"its certificate is for {shown}")

    async def is_double(self, hello: Hello) -> bool:
        """Whether a second process calls under this peer's name, while the first one is heard.

        If both members dial at once, the stream that we dialled may begin while we wait here. Then
        it leads to the very process that calls.
        """
        if hello.life == self.life:
            return False
        try:
            async with asyncio.timeout(OLD_STREAM_SECONDS):
                await self.wanted.wait()
        except TimeoutError:
            return hello.life != self.life
        return False

    def refuse_double(self, hello: Hello, address: str) -> NoReturn:
        """Raises TwinRefused."""
        where = f"at {self.address} (heard) and at {address} (refused)"
        why = f"two HADs run under the name {self.name}, {where}; stop the wrong one"
        raise TwinRefused(self.name, why, hello)

    def drop_if_uncounted(self) -> None:
        """End the stream if the pool counts another machine under this name."""
        if self.session is not None and not self._local.rules.counts_machine(
            self.name, self.machine
        ):
            self.session.end("the pool counts another machine under this name")

    # --- 3. serve the stream, dialled or accepted ----------------------------------------------

    async def serve(self, stream: Any, hello: Opened, address: str, *, is_dialled: bool) -> None:
        """Make `stream` the present one, and return when it has ended."""
        local = self._local
        if self._loses_simultaneous_dial(is_dialled=is_dialled):
            return
        if self.session is not None:
            self.session.end("a newer stream of the same member")
        session = self.session = Session(stream, local.wire, local.metrics, is_dialled=is_dialled)
        self.address, self.trouble, self._was_silent = address, None, False
        self._hurry.clear()
        if local.rules.is_voter:  # Each stream of another one ends at once.
            self._note((f"{self.name} is connected", False))
        for direction in ("in", "out"):
            local.metrics.message("Hello", direction, "ok")
        why = "the connection closed"
        try:
            self.hear(session, hello)
            why = await session.exchange_messages(lambda opened: self.hear(session, opened))
        finally:  # gRPC cancels this handler when the caller is gone.
            if self.session is session:
                self.session = None
                self.wanted.set()
                self._report_down(Trouble.DOWN, why)

    def _loses_simultaneous_dial(self, *, is_dialled: bool) -> bool:
        """Whether both members dialled at the same time and the new stream has to go."""
        if self.session is None or self.session.is_dialled == is_dialled:
            return False
        return self.session.age < STEADY_SECONDS and is_dialled == self._has_higher_priority

    def hear(self, session: Session, opened: Opened) -> None:
        """Pass a message to the core. Raises ProtocolError."""
        if opened.sender != self.name:
            raise ProtocolError(f"{opened.sender} speaks on the stream of {self.name}")
        if self.session is not session:
            return  # A newer stream has replaced this one.
        message = opened.message
        now = self._heard_at = asyncio.get_running_loop().time()
        if isinstance(message, Hello):
            self.life, self.machine = message.life, message.machine
        self._last_was_beat = isinstance(message, Alive | AliveAck)
        if self._last_was_beat:
            self._pace = now - self._beat_at if self._beat_at else 0.0
            self._beat_at = now
        self.config_digest, self.file_differs = opened.config_digest, opened.file_differs
        self.wanted.clear()
        self._local.listener.hear(Received(self.name, message))

    # --- 4. notice silence ---------------------------------------------------------------------

    def check_silence(self, sent: Message) -> None:
        """Called after each message that is queued: want a second connection if beats stay away."""
        loop = asyncio.get_running_loop()
        now, heartbeat = loop.time(), self._heartbeat
        if not isinstance(sent, Alive):
            pace = max(self._pace, heartbeat)
            is_silent = self._last_was_beat and now - self._heard_at > MISSED_HEARTBEATS * pace
        else:
            if self._asked_at <= self._heard_at:
                self._asked_at = now
            is_silent = now - self._asked_at > UNANSWERED_HEARTBEATS * heartbeat
        if is_silent:
            loop.call_later(RECHECK_HEARTBEATS * heartbeat, self._check_again, self._heard_at)

    def _check_again(self, heard_at: float) -> None:
        if self.session is not None and self._heard_at == heard_at:
            self.wanted.set()

    def look(self, patience: float) -> None:
        """End the stream if nothing was heard for `patience` seconds, at two looks in a row."""
        if self.session is None:
            return
        silence = asyncio.get_running_loop().time() - self._heard_at
        if silence >= patience and self._was_silent:
            self.session.end(f"nothing heard on it for {silence:.1f} s")
        self._was_silent = silence >= patience

    def refresh(self) -> None:
        """Dial at once. End the present stream, unless it is younger than FRESH_SECONDS."""
        if self.session is None:
            self._hurry.set()
        elif self.session.age > FRESH_SECONDS:
            self._hurry.set()
            self.session.end("silent: a new connection is tried")

    # --- 5. say why there is no stream ---------------------------------------------------------

    def _report_down(self, kind: Trouble, because: str) -> None:
        """Log a problem when its kind changes, not at every attempt."""
        self.because = because
        if kind != self.trouble and self.session is None and not self._local.is_closing:
            self.trouble = kind
            if self._local.rules.is_voter:
                self._note((f"{self.name} is not connected: {because}", kind is Trouble.RIVAL))

    def warnings(self) -> Iterator[TaggedWarning]:
        """Warnings for the status; any thread may call this."""
        if self.session is None and self.because:
            text, kind = (
                f"{self.name} is not connected: {self.because}",
                TaggedWarning.KIND_UNREACHABLE,
            )
            yield TaggedWarning(kind=kind, text=text, member=self.name, because=self.because)


class Peers:
    """The links to all peers. It passes each message and each caller to its link."""

    def __init__(self, local: LocalMember) -> None:
        self._local = local
        self._handshake = Handshake(local)
        self._handshake_limit = HandshakeLimit()
        self._links = {name: Link(name, local, self._handshake) for name in local.rules.others}
        self._dialling: dict[Name, asyncio.Task[None]] = {}
        self._tasks = asyncio.TaskGroup()  # Started by run().
        self._runs = False

    async def run(self) -> None:
        """Keep a stream to every peer, until cancelled."""
        async with self._tasks:
            self._runs = True
            self.follow(self._local.rules)
            await asyncio.Event().wait()  # Members may be added to a pool of one.

    def follow(self, rules: Rules, former: Iterable[Name] = ()) -> None:
        """The pool has other members: dial new ones, leave those that were removed.

        `former`: removed ones that are dialled all the same.
        """
        self._local.rules = rules
        wanted = dict.fromkeys((*rules.others, *former))
        for name in wanted:
            link = self._links.setdefault(name, Link(name, self._local, self._handshake))
            link.drop_if_uncounted()
            if self._runs and name not in self._dialling:
                keeping = link.keep(self._tasks)
                self._dialling[name] = self._tasks.create_task(keeping, name=f"dial {name}")
        for name in [name for name in self._dialling if name not in wanted]:
            self._dialling.pop(name).cancel()
            if session := self._links[name].session:  # The link stays: any thread may ask for it.
                self._tasks.create_task(session.finish())

    async def close(self) -> None:
        """Send what is queued, end every stream, accept no new ones."""
        self._local.is_closing = True
        ends = [link.session.finish() for link in self._links.values() if link.session]
        await asyncio.gather(*ends)

    def send(self, to: Name, message: Message) -> None:
        """Queue a message; it is lost if there is no stream."""
        link = self._links.get(to)
        if link is None or link.session is None:
            self._local.metrics.message(public_name(type(message)), "out", "dropped")
            return
        link.session.put(message)
        link.check_silence(message)

    def refresh(self, name: Name) -> None:
        """Replace the connection to a silent peer."""
        if link := self._links.get(name):
            link.refresh()

    def look(self, lease_ms: Millis) -> None:
        """Called regularly: end streams on which nothing was heard for `lease_ms`."""
        for link in self._links.values():
            link.look(lease_ms / 1000)

    def reloaded(self, connection_timeout: float) -> None:
        """Use it for new connections; existing streams stay."""
        self._local.connection_timeout = connection_timeout

    def link(self, name: Name) -> Link:
        return self._links[name]

    def rivals(self) -> dict[Name, str]:
        """Return the warning for each member at whose port the scheduler's own failover answers."""
        links = self._links.values()
        return {link.name: link.because for link in links if link.trouble is Trouble.RIVAL}

    async def accept(self, _requests: Any, context: Any) -> None:
        """Serve the Connect call of the Election service; messages are bytes."""
        address = transport.caller(context)
        if not address or self._local.is_closing:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "not here, not now")
            return
        try:
            async with self._handshake_limit.within(HELLO_SECONDS, address):
                hello = await self._answer_hello(context, address)
        except (StreamEnded, ProtocolError, TimeoutError) as error:
            self._local.metrics.message("unknown", "in", "refused")
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, str(error) or "no Hello in time")
            return
        except HandshakeRefused as error:
            self._handshake.refuse_caller(error)
            return
        self._local.book.found(hello.sender, address)
        await self._links[hello.sender].serve(context, hello, address, is_dialled=False)

    async def _answer_hello(self, context: Any, address: str) -> Opened:
        """Check a caller's Hello and answer with ours.

        Raises StreamEnded, ProtocolError, HandshakeRefused.
        """
        opened = self._local.wire.decode(await transport.read(context))
        link, hello, is_double = self._links.get(opened.sender), opened.message, False
        if isinstance(hello, Hello):
            is_double = link is not None and await link.is_double(hello)
            await self._handshake.send_hello(context, double=is_double)
        if link is not None:
            link.check_certificate(context)
            if is_double and isinstance(hello, Hello):
                link.refuse_double(hello, address)
        self._handshake.judge(opened, address)
        return opened
