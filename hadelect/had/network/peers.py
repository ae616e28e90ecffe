"""Maintains one gRPC stream between this member's HAD and the HAD of each other member.

`Peers` has one `Link` for each other member. A Link dials its peer or takes over the peer's call,
passes the peer's messages to the core, and connects again if the stream ends or falls silent.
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
from hadelect.core.fault_names import FaultName
from hadelect.core.messages import Alive, AliveAck, Hello, Message
from hadelect.core.reported_fault import NO_FAULT
from hadelect.core.vocabulary import CALL_MS, Millis, Name, Rules, public_name
from hadelect.had.network.session import (
    Handshake,
    HandshakeRefused,
    LocalMember,
    Session,
    TwinRefused,
)
from hadelect.log import RateLimited, and_more
from hadelect.net import transport
from hadelect.net.expiry import EXPIRED_HERE, EXPIRED_THERE
from hadelect.net.fields import ProtocolError
from hadelect.net.knock import PortAnswer, knock
from hadelect.net.redial import backoff, failure_of, redial
from hadelect.net.tls import admits, has_expired
from hadelect.net.transport import Endpoint, HandshakeLimit, StreamEnded, Unresolvable
from hadelect.net.wire import Opened
from hadelect.pb.control_pb2 import Notice
from hadelect.schedulers.table import rival_at
from hadelect.system.threads import in_a_daemon_thread

# The methods of `Link` follow the life of a connection: dial (or accept, in `Peers.accept`),
# exchange Hello messages, serve the stream, notice silence, and begin again. Each piece of state
# has one owner:
#
#     Peers      knows which members have a link, and which of them are dialled.
#     Link       knows one peer: its present stream, when it last sent, why it is not connected.
#     Session    owns the queue of one stream, and ends that stream (session.py).
#
# A member has the higher priority if it comes earlier in the list of voters.
#
# 1. A peer that is down costs only retries. The member with the lower priority retries at least
#    once per heartbeat interval, and the other member once per half lease. Neither pause is longer
#    than LONGEST_PAUSE. A peer that was refused is retried more slowly.
# 2. The member with the lower priority dials, and both members accept calls. If no connection comes
#    about, the member with the higher priority dials too. For example, if cm2 cannot resolve the
#    name cm1, only cm1 can open the connection.
# 3. Of two streams to one peer, the newer stream is used, because it belongs to the newer process
#    or connection. But if both members dialled at the same time, they use the stream that the
#    member with the lower priority dialled.
# 4. Each connection begins with a new lookup of the peer's address. When the core sends a Probe to
#    a silent leader, the connection to that leader is replaced.
# 5. If the heartbeats on a stream stop, a second connection is tried beside the first one. A
#    firewall may have forgotten the first connection, and TCP waits for a long time after a network
#    outage. A stream that is silent for a lease is closed. Silence is always checked twice, because
#    this member itself may have been frozen.
# 6. If two processes use one name at the same time, they run on two machines. The process that is
#    already connected and sends messages stays connected. The other process is refused, and is told
#    so. Once the pool has agreed on one of the two machines, the other machine is always refused
#    (core/membership/twins.py).
# 7. No peer can fill the log. A connection that ends soon is retried after longer and longer
#    pauses, and log lines about peers are rate-limited.

CONNECT = "/hadelect.v1.Election/Connect"
HELLO_SECONDS = 5.0  # A caller must send its Hello within this time.
# The time limit of the check for a foreign failover daemon at a peer's port. `_attempt_timeout`
# also uses it for a connection that is tried beside a silent stream.
QUICK_SECONDS = 0.25
# The longest pause between two dials, unless the peer was refused or this member was removed. A
# member that knows no peers leads if nobody calls it for CALL_MS, so we must call sooner than that.
LONGEST_PAUSE = CALL_MS / 2000
FRESH_SECONDS = 0.5  # A Probe does not replace a connection younger than this.
STEADY_SECONDS = 1.0  # A stream that ends sooner than this is treated as a failed attempt.
# If a new process calls under a peer's name, the old process's stream has this long to end.
OLD_STREAM_SECONDS = 0.25
# A leader treats a stream as silent if its Alive has no answer for this many heartbeat intervals.
UNANSWERED_HEARTBEATS = 0.75
# A stream is treated as silent if the peer's next Alive or AliveAck is missing for this many
# heartbeat intervals. It is above UNANSWERED_HEARTBEATS, so that the leader notices silence first.
MISSED_HEARTBEATS = 3.5
RECHECK_HEARTBEATS = 0.1  # Silence is checked again after this many heartbeat intervals.
KNOCK_SECONDS = 1.0
KNOCK_AGAIN_SECONDS = 10.0
MAY_RUN_ONE = "it may run a scheduler of its own: compare HAD_TLS_CERT and HAD_TLS_CA on both sides"
WRONG_DATE = {
    PortAnswer.EXPIRED: EXPIRED_THERE,
    PortAnswer.NOT_YET_VALID: "its certificate is not valid yet: compare the clocks",
}
OTHER_TLS = {
    PortAnswer.WITHOUT_TLS: "a hadelect answers there without TLS",
    PortAnswer.OTHER_AUTHORITY: "TLS handshake failed: the hadelect there has a certificate from"
    " another authority",
    PortAnswer.OUR_AUTHORITY: (
        "TLS handshake failed: the hadelect there has a certificate for another name, or does"
        " not accept ours"
    ),
}


class Trouble(Enum):
    """Why a peer is not connected. A new reason is logged only if it is of another kind."""

    DOWN = auto()
    UNRESOLVABLE = auto()
    TLS = auto()
    RIVAL = auto()  # The scheduler's own failover daemon, such as condor_had, answers there.


class Unreachable(Exception):
    """A dial has failed before both sides have sent their Hello."""

    def __init__(self, because: str, trouble: Trouble = Trouble.DOWN) -> None:
        super().__init__(because)
        self.trouble = trouble


class ShortLived(Exception):
    """A new connection has ended or fallen silent within STEADY_SECONDS.

    The peer may have refused the connection, or another connection may have replaced it. The next
    attempt comes only after a pause.
    """


class Link:
    """Dials one peer, serves the stream to that peer, and replaces the stream when it fails.

    Other classes may read the attributes of a Link, but must not change them.
    """

    def __init__(self, name: Name, local: LocalMember, handshake: Handshake) -> None:
        self.name = name
        self._local = local
        self._handshake = handshake
        self.session: Session | None = None
        # Set while the peer has no stream, or only a silent one.
        self.wanted = asyncio.Event()
        self.wanted.set()
        self._hurry = asyncio.Event()  # Set to end the pause before the next dial.
        # The next fields describe the peer's process, as it was last connected.
        self.life = ""  # The random id of the process.
        self.machine = ""  # The id of its machine.
        self.address = ""  # An IP address, without the port.
        self.config_digest = ""  # Empty until the peer has sent a message.
        # The peer's own text on how its configuration file differs from the agreed lists and lease.
        self.file_differs = ""
        self.boot_warning = self.own_unit_warning = self.own_disk_warning = ""
        self.certificate_fault = NO_FAULT
        self.covered_addresses: tuple[str, ...] = ()
        # The next fields detect silence. Their times are on the event loop's clock.
        self._heard_at = 0.0  # When the peer's last message arrived.
        self._last_was_beat = False  # A beat is an Alive or an AliveAck from the peer.
        self._beat_at = 0.0
        # The time between the last two beats. The peer's heartbeat interval may differ from ours.
        self._pace = 0.0
        self._asked_at = 0.0  # When we sent the first Alive after the peer's last message.
        self._was_silent = False  # The last call of `look` found the stream silent for a lease.
        # The next fields serve the log and `status`.
        self.trouble: Trouble | None = None  # This kind of problem was logged last.
        # Until when `_knock_after_tls_failure` may reuse its last result, and that result.
        self._last_knock = (0.0, "")
        self.because = ""  # Why the last stream ended, or the last dial failed.
        self._note = RateLimited[tuple[str, bool]](
            lambda line, more: local.listener.note(and_more(line[0], more), warning=line[1])
        )

    @property
    def _heartbeat(self) -> float:
        """Return the interval between two heartbeats, in seconds."""
        return self._local.rules.heartbeat_ms / 1000

    @property
    def _has_higher_priority(self) -> bool:
        rules = self._local.rules
        return rules.position(rules.me) < rules.position(self.name)

    # --- 1. dial -------------------------------------------------------------------------------

    async def keep(self, tasks: asyncio.TaskGroup) -> None:
        """Dial the peer whenever it has no stream or only a silent one, until cancelled.

        Each stream is served by a task of its own in `tasks`.
        """
        failures = (Unreachable, Unresolvable, ShortLived, HandshakeRefused)
        while not self._local.is_closing:
            await self._wait_to_dial()
            await redial(partial(self._dial, tasks), failures, self._pause(), self.sleep)

    @property
    def _dial_delay(self) -> float:
        """Return how many seconds the member with the higher priority lets its peer dial first."""
        return min(self._local.rules.lease_ms / 2000, LONGEST_PAUSE)

    async def _wait_to_dial(self) -> None:
        """Wait until the stream is missing or silent, and it is this member's turn to dial."""
        await self.wanted.wait()
        while self._has_higher_priority and self.session is None:
            await self.sleep(self._dial_delay)
            if self.wanted.is_set():
                return
            await self.wanted.wait()

    def _pause(self) -> Callable[[RetryCallState], float]:
        """Return a function that gives the seconds to wait after a failed attempt to connect."""
        delay = self._dial_delay if self._has_higher_priority else 0.0
        growing = backoff(min(self._heartbeat, LONGEST_PAUSE))

        def pause(state: RetryCallState) -> float:
            rules = self._local.rules
            # A removed member dials slowly, too, because its peers close each stream at once.
            if isinstance(failure_of(state), HandshakeRefused) or not rules.is_voter:
                return rules.retry_refused_ms / 1000
            return max(delay if self.session is None else 0.0, growing(state))

        return pause

    async def sleep(self, seconds: float) -> None:
        """Wait for `seconds` between two attempts to connect, or until `refresh` is called."""
        try:
            async with asyncio.timeout(seconds):
                await self._hurry.wait()
        except TimeoutError:
            return
        self._hurry.clear()

    async def _dial(self, tasks: asyncio.TaskGroup) -> None:
        """Connect to the peer once, and return when the new stream has ended or fallen silent.

        Raises ShortLived if that happens within STEADY_SECONDS. Raises Unresolvable, Unreachable or
        HandshakeRefused if no stream comes about.
        """
        local = self._local
        # The peer may have dialled first, or its silent stream may work again.
        if local.is_closing or not self.wanted.is_set():
            return
        try:
            endpoint = await local.book.refresh(self.name, self._attempt_timeout())
            options = transport.channel_options(local.rules.heartbeat_ms, local.rules.lease_ms)
            channel = transport.dial(endpoint, local.book.host(self.name), options, local.tls)
            async with AsyncExitStack() as stack:
                await stack.enter_async_context(channel)
                call, hello = await self._exchange_hellos(channel, endpoint)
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
        tasks.create_task(serve())  # The stream is still served while a second connection is tried.
        await self.wanted.wait()
        if asyncio.get_running_loop().time() - began < STEADY_SECONDS:
            raise ShortLived

    def _attempt_timeout(self) -> float:
        """Return how many seconds one attempt to connect may take.

        The time is short, so that the next attempt comes soon after the network works again. It is
        even shorter while a silent stream exists. If the attempt's first packet is lost, TCP sends
        it again only after a second, which would be too late. A new attempt sends a packet sooner.
        """
        whole = min(self._local.connection_timeout, max(0.5, 2 * self._heartbeat))
        quick = max(QUICK_SECONDS, self._heartbeat / 2)
        return whole if self.session is None else min(whole, quick)

    # --- 2. exchange Hellos --------------------------------------------------------------------

    async def _exchange_hellos(
        self, channel: grpc.aio.Channel, endpoint: Endpoint
    ) -> tuple[Any, Opened]:
        """Open a call, send our Hello, and check the peer's Hello. Return the call and that Hello.

        Raises Unreachable if the expected peer does not answer. Raises HandshakeRefused if the peer
        must not take part in the pool.
        """
        where = f"{endpoint.ip}:{endpoint.port}"
        try:
            async with asyncio.timeout(self._attempt_timeout()):
                await transport.connect(channel)
                call: Any = channel.stream_stream(CONNECT)()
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
                because = await self._knock_after_tls_failure(endpoint) or ended.reason(
                    self._local.tls
                )
                raise Unreachable(because, Trouble.TLS) from None
            raise Unreachable(ended.reason(self._local.tls)) from None
        except ProtocolError as error:
            self._local.metrics.message("unknown", "in", "refused")
            raise Unreachable(f"{where} does not speak our protocol: {error}") from None
        if opened.sender != self.name:
            raise Unreachable(f"{opened.sender} answers at {where}; correct HAD_LIST or DNS")
        return call, opened

    async def _knock_after_tls_failure(self, endpoint: Endpoint) -> str:
        """Find out whether a hadelect with other TLS settings runs at `endpoint`.

        If so, tell the core, and return a sentence about that hadelect for the log. Otherwise
        return "". The result of an earlier call may be reused for KNOCK_AGAIN_SECONDS.
        """
        local, now = self._local, asyncio.get_running_loop().time()
        # A member without an agreed configuration checks after every failed handshake, because the
        # result may keep it from becoming a candidate. Other members only report the result.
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
        if found is PortAnswer.NOBODY or (found is PortAnswer.WITHOUT_TLS and local.tls is None):
            return ""
        is_ours_expired = found is PortAnswer.OUR_AUTHORITY and has_expired(local.tls)
        by_date = EXPIRED_HERE if is_ours_expired else WRONG_DATE.get(found)
        because = by_date or (
            OTHER_TLS[found]
            if local.tls
            else "a hadelect answers there with TLS, but this member does not use TLS"
        )
        local.listener.hear(HandshakeFailed(self.name, because))
        self._last_knock = (now + KNOCK_AGAIN_SECONDS, by_date or f"{because}; {MAY_RUN_ONE}")
        return self._last_knock[1]

    def check_certificate(self, context: Any) -> None:
        """Raise HandshakeRefused if we use TLS and the caller's certificate is for another host."""
        if self._local.tls is None:
            return
        names = transport.certified_names(context.auth_context())
        if not admits(names, self._local.book.host(self.name)):
            shown = ", ".join(sorted(names)) or "nobody"
            raise HandshakeRefused(self.name, f"its certificate is for {shown}")

    async def is_double(self, hello: Hello) -> bool:
        """Return whether `hello` comes from a second process under the connected peer's name.

        This waits up to OLD_STREAM_SECONDS for the first process's stream to end, because the peer
        may just have restarted.
        """
        if hello.life == self.life:
            return False
        try:
            async with asyncio.timeout(OLD_STREAM_SECONDS):
                await self.wanted.wait()
        except TimeoutError:
            # If both members dial at once, the stream that we dialled may have begun during the
            # wait. That stream then leads to the very process that sent `hello`.
            return hello.life != self.life
        return False

    def refuse_double(self, hello: Hello, address: str) -> NoReturn:
        where = f"at {self.address} (connected) and at {address} (refused)"
        why = f"two HADs run under the name {self.name}, {where}; stop the wrong one"
        raise TwinRefused(self.name, why, hello)

    def drop_if_uncounted(self) -> None:
        """Close the stream if the pool has agreed on another machine under this peer's name."""
        if self.session is not None and not self._local.rules.counts_machine(
            self.name, self.machine
        ):
            self.session.end("the pool accepts another machine under this name")

    # --- 3. serve the stream, dialled or accepted ----------------------------------------------

    async def serve(self, stream: Any, hello: Opened, address: str, *, is_dialled: bool) -> None:
        """Exchange messages between the peer and the core on `stream`, until the stream ends.

        `hello` must already be checked. `address` is the peer's IP address. The stream replaces an
        older stream, but this returns at once if the new stream loses a simultaneous dial.
        """
        local = self._local
        if self._loses_simultaneous_dial(is_dialled=is_dialled):
            return
        if self.session is not None:
            self.session.end("that member has opened a newer connection")
        session = self.session = Session(stream, local.wire, local.metrics, is_dialled=is_dialled)
        self.address, self.trouble, self._was_silent = address, None, False
        self._hurry.clear()
        # A removed member logs nothing here, because its peers close each of its streams at once.
        if local.rules.is_voter:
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
        """Return whether a new stream must be dropped, because both members dialled at once.

        The stream that the member with the higher priority dialled is dropped.
        """
        if self.session is None or self.session.is_dialled == is_dialled:
            return False
        return self.session.age < STEADY_SECONDS and is_dialled == self._has_higher_priority

    def hear(self, session: Session, opened: Opened) -> None:
        """Pass a message of the peer to the core, and store when it arrived.

        Raises ProtocolError if the message names another sender than this peer.
        """
        if opened.sender != self.name:
            raise ProtocolError(
                f"a message from {opened.sender} arrived on the connection to {self.name}"
            )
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
        self.boot_warning, self.own_unit_warning = opened.boot_warning, opened.own_unit_warning
        self.own_disk_warning = opened.own_disk_warning
        self.certificate_fault = opened.certificate_fault
        self.covered_addresses = opened.covered_addresses
        self.wanted.clear()
        self._local.listener.hear(Received(self.name, message))

    # --- 4. notice silence ---------------------------------------------------------------------

    def check_silence(self, sent: Message) -> None:
        """Arrange for a second connection if the peer's heartbeats or answers are overdue.

        The present stream stays open. Call this with each message that is queued for the peer.
        """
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
        """Close the stream if the peer has sent nothing for `patience` seconds.

        The stream is closed only if two calls in a row find that silence, because this member
        itself may have been frozen.
        """
        if self.session is None:
            return
        silence = asyncio.get_running_loop().time() - self._heard_at
        if silence >= patience and self._was_silent:
            self.session.end(f"no message has arrived for {silence:.1f} s")
        self._was_silent = silence >= patience

    def refresh(self) -> None:
        """Close the stream and dial again at once. A stream younger than FRESH_SECONDS stays."""
        if self.session is None:
            self._hurry.set()
        elif self.session.age > FRESH_SECONDS:
            self._hurry.set()
            self.session.end("it does not answer, so a new connection is tried")

    # --- 5. say why there is no stream ---------------------------------------------------------

    def _report_down(self, kind: Trouble, because: str) -> None:
        """Store why the peer is not connected, and log the reason only if its kind has changed."""
        self.because = because
        if kind != self.trouble and self.session is None and not self._local.is_closing:
            self.trouble = kind
            if self._local.rules.is_voter:
                self._note((f"{self.name} is not connected: {because}", kind is Trouble.RIVAL))

    def warnings(self) -> Iterator[Notice]:
        """Yield a warning for `status` if the peer is not connected. Any thread may call this."""
        if self.session is None and self.because:
            text = f"{self.name} is not connected: {self.because}"
            yield Notice(
                name=FaultName.NO_DIRECT_LINK, text=text, member=self.name, because=self.because
            )


class Peers:
    """Passes each outgoing message and each incoming call to the Link of the member concerned."""

    def __init__(self, local: LocalMember) -> None:
        self._local = local
        self._handshake = Handshake(local)
        self._handshake_limit = HandshakeLimit()
        self._links = {name: Link(name, local, self._handshake) for name in local.rules.others}
        self._dialling: dict[Name, asyncio.Task[None]] = {}
        self._tasks = asyncio.TaskGroup()  # `run` enters this group.
        self._runs = False

    async def run(self) -> None:
        """Dial every peer, and dial again whenever a stream ends, until cancelled."""
        async with self._tasks:
            self._runs = True
            self.follow(self._local.rules)
            # Wait even if there are no peers, because members may be added later.
            await asyncio.Event().wait()

    def follow(self, rules: Rules, former: Iterable[Name] = ()) -> None:
        """Dial the new members in `rules`, and disconnect the removed members.

        The removed members in `former` are still dialled. Mode `none` needs that, so that two
        leaders that have removed each other during a network split find each other again.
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
            # The Link itself stays in `_links`, because any thread may ask for it.
            if session := self._links[name].session:
                self._tasks.create_task(session.finish())

    async def close(self) -> None:
        """Send the queued messages, close every stream, and accept no further calls."""
        self._local.is_closing = True
        ends = [link.session.finish() for link in self._links.values() if link.session]
        await asyncio.gather(*ends)

    def send(self, to: Name, message: Message) -> None:
        """Queue a message for the peer, or drop the message if the peer is not connected."""
        link = self._links.get(to)
        if link is None or link.session is None:
            self._local.metrics.message(public_name(type(message)), "out", "dropped")
            return
        link.session.put(message)
        link.check_silence(message)

    def refresh(self, name: Name) -> None:
        """Replace the connection to the peer `name`, which has fallen silent, by a new one."""
        if link := self._links.get(name):
            link.refresh()

    def look(self, lease_ms: Millis) -> None:
        """Close every stream on which nothing has arrived for `lease_ms`. Call this regularly."""
        for link in self._links.values():
            link.look(lease_ms / 1000)

    def reloaded(self, connection_timeout: float) -> None:
        """Use the timeout of a reloaded configuration for new connections."""
        self._local.connection_timeout = connection_timeout

    def link(self, name: Name) -> Link:
        return self._links[name]

    def own_disk_warning(self, name: Name) -> str:
        link = self._links.get(name)
        return link.own_disk_warning if link else ""

    def rivals(self) -> dict[Name, str]:
        """Return a warning for each peer at whose port a foreign failover daemon answers."""
        links = self._links.values()
        return {link.name: link.because for link in links if link.trouble is Trouble.RIVAL}

    async def accept(self, _requests: Any, context: Any) -> None:
        """Accept or refuse a peer's call, and serve its stream until the stream ends.

        This implements the method Connect of the Election service, with undecoded messages.
        """
        address = transport.caller(context)
        if not address or self._local.is_closing:
            await context.abort(
                grpc.StatusCode.UNAVAILABLE,
                "this HAD is stopping, or the call did not come over TCP",
            )
            return
        try:
            async with self._handshake_limit.within(HELLO_SECONDS, address):
                hello = await self._answer_hello(context, address)
        except (StreamEnded, ProtocolError, TimeoutError) as error:
            self._local.metrics.message("unknown", "in", "refused")
            await context.abort(
                grpc.StatusCode.INVALID_ARGUMENT,
                str(error) or "the caller sent no first message (Hello) in time",
            )
            return
        except HandshakeRefused as error:
            self._handshake.refuse_caller(error)
            return
        self._local.book.found(hello.sender, address)
        await self._links[hello.sender].serve(context, hello, address, is_dialled=False)

    async def _answer_hello(self, context: Any, address: str) -> Opened:
        """Read a caller's Hello, answer with ours, and then check and return the caller's Hello.

        Raises StreamEnded, ProtocolError or HandshakeRefused.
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
