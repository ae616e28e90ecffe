"""The streams: who dials, who is refused and why, how soon they are back, what closes them."""

import asyncio
import threading
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import grpc
import grpc.aio
import pytest

from hadelect.config.model import Address
from hadelect.core.events import Event, PeerRefused, Received
from hadelect.core.frozen import replace
from hadelect.core.messages import Alive, Hello, Withdraw
from hadelect.core.vocabulary import Arbitration, Identity, Millis, Name, Role, Rules, Term
from hadelect.had.network import peers
from hadelect.had.network.peers import CONNECT, Peers
from hadelect.had.network.session import LIMIT, LocalMember
from hadelect.had.telemetry.metrics import Metrics
from hadelect.log import RateLimited
from hadelect.net import transport
from hadelect.net.transport import AddressBook, Lookup, Resolver, lookup
from hadelect.net.wire import Wire
from tests.core.member import peer_state
from tests.had.members import addresses
from tests.waiting import async_wait_until


class End:
    """One member's streams with a server, and everything they brought."""

    def __init__(
        self,
        me: Address,
        identity: Identity,
        others: tuple[Address, ...],
        life: str = "one",
        look: Lookup = lookup,
    ) -> None:
        self.heard: list[Event] = []
        self.noted: list[str] = []
        self.metrics = Metrics()
        self.address = me
        rules = Rules(Name(me.name), identity, Millis(100), Millis(600))
        self.wire = Wire(rules.me, identity, "c0ffee")
        self.book = AddressBook(others, Resolver(look), lambda: None)
        hello = Hello(identity, "0.1.0", life, Role.LEADER)
        ours = LocalMember(
            rules, self.wire, lambda: hello, 5.0, None, self.metrics, self.book, self
        )
        self.peers = Peers(ours)
        self._task: asyncio.Task[None] | None = None
        self.server: grpc.aio.Server | None = None

    def hear(self, event: Event) -> None:
        self.heard.append(event)

    def note(self, text: str, *, warning: bool = False) -> None:
        self.noted.append(text)

    def refusals(self) -> list[str]:
        return [event.because for event in self.heard if isinstance(event, PeerRefused)]

    def refused(self) -> list[str]:
        return [event.sender for event in self.heard if isinstance(event, PeerRefused)]

    def hellos(self) -> int:
        return sum(
            isinstance(event, Received) and isinstance(event.message, Hello) for event in self.heard
        )

    async def start(self) -> None:
        self.server = grpc.aio.server(options=transport.server_options())
        handler: Any = grpc.stream_stream_rpc_method_handler(self.peers.accept)
        handlers = {"Connect": handler}
        self.server.add_generic_rpc_handlers(
            (grpc.method_handlers_generic_handler("hadelect.v1.Election", handlers),)
        )
        self.server.add_insecure_port(self.address.name)
        await self.server.start()
        self.dial()

    def dial(self) -> None:
        self._task = asyncio.create_task(self.peers.run())

    async def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        if self.server is not None:
            await self.server.stop(0)


def identity_of(members: tuple[Address, ...]) -> Identity:
    names = tuple(Name(member.name) for member in members)
    return Identity("pool", names, (), Arbitration.NONE, "NEGOTIATOR")


@asynccontextmanager
async def two(
    change: Callable[[Identity], Identity] = lambda identity: identity,
) -> AsyncIterator[tuple[End, End]]:
    """The senior one accepts, the junior one dials; `change` alters what the junior believes."""
    members = addresses(2)
    identity = identity_of(members)
    senior = End(members[0], identity, members[1:])
    junior = End(members[1], change(identity), members[:1])
    await senior.start()
    await junior.start()
    try:
        yield senior, junior
    finally:
        await junior.stop()
        await senior.stop()


async def test_what_is_said_arrives_in_order_both_ways() -> None:
    """The junior dials; Hello comes first, then every message in the order said."""
    async with two() as (senior, junior):
        await async_wait_until(lambda: senior.heard and junior.heard)
        said = [Withdraw(Term(number)) for number in range(1, 100)]
        for one, other in ((senior, junior), (junior, senior)):
            one.heard.clear()
            for message in said:
                other.peers.send(Name(one.address.name), message)
            await async_wait_until(lambda one=one: len(one.heard) == len(said))  # type: ignore[misc]
            assert one.heard == [Received(Name(other.address.name), m) for m in said]
            assert one.peers.link(Name(other.address.name)).address == "127.0.0.1"


async def test_what_is_said_without_a_stream_is_lost_and_counted() -> None:
    """Nobody is there: the message is dropped, nothing waits."""
    members = addresses(2)
    lonely = End(members[0], identity_of(members), members[1:])
    lonely.peers.send(Name(members[1].name), Withdraw(Term(1)))
    assert b'kind="Withdraw",result="dropped"} 1.0' in text_of(lonely)


def text_of(end: End) -> bytes:
    from prometheus_client import generate_latest  # noqa: PLC0415 - here alone

    return generate_latest(end.metrics.registry)


async def test_another_identity_is_refused_with_both_values() -> None:
    """Each side hears which setting differs, and the stream is closed."""
    changes = (
        (lambda i: replace(i, pool="other"), "HAD_POOL is"),
        (lambda i: replace(i, arbitration=Arbitration.MAJORITY), "HAD_ARBITRATION is"),
        (lambda i: replace(i, controllee="SCHEDD"), "HAD_CONTROLLEE is"),
        (lambda i: replace(i, members=(*i.members, Name("x:1"))), "HAD_LIST is"),
    )
    for change, words in changes:
        async with two(change) as (senior, junior):
            await async_wait_until(lambda s=senior, j=junior: s.refusals() and j.refusals())  # type: ignore[misc]
            for end in (senior, junior):
                assert len(set(end.refusals())) == 1  # Said again if the other was too late for it.
                assert end.refusals()[0].startswith(words)
                assert not end.hellos()
                refused = next(event for event in end.heard if isinstance(event, PeerRefused))
                assert refused.hello is not None
                assert refused.hello.role is Role.LEADER


async def test_an_end_that_comes_with_a_hurry_is_an_end() -> None:
    """A dialler that is ended in the very moment in which it is hurried ends; it dialled on, and
    the daemon that waited for it never came to its end.
    """
    members = addresses(2)
    link = End(members[0], identity_of(members), members[1:]).peers.link(Name(members[1].name))
    napping = asyncio.create_task(link.sleep(60))
    await asyncio.sleep(0)  # It naps.
    link.refresh()
    napping.cancel()
    await asyncio.wait({napping}, timeout=5)
    assert napping.cancelled()


async def test_another_daemon_of_our_own_name_is_told() -> None:
    """A HAD elsewhere that uses our name is refused, with its address."""
    members = addresses(2)
    identity = identity_of(members)
    ours = End(members[0], identity, members[1:], life="ours")
    await ours.start()
    double = End(members[1], identity, members[:1], life="theirs")
    double.wire = Wire(Name(members[0].name), identity, "")
    hello = double.wire.encode(Hello(identity, "0.1.0", "theirs"))
    async with grpc.aio.insecure_channel(members[0].name) as channel:
        call: Any = channel.stream_stream(CONNECT)()
        await call.write(hello)
        assert isinstance(await call.read(), bytes)  # Our Hello, so that it can say the same.
        assert await call.read() is grpc.aio.EOF
    assert ours.refusals() == [
        "another HAD runs under this member's name at 127.0.0.1; stop one of the two"
    ]
    await ours.stop()


async def test_a_peer_by_another_name() -> None:
    """Its list says localhost where ours has an address: each knows that the other is there."""
    members = addresses(2)
    named = tuple(Address(f"localhost:{m.port}", "localhost", m.port) for m in members)
    ours = End(members[0], identity_of(members), members[1:])
    theirs = End(named[1], identity_of(named), named[:1])
    for end in (ours, theirs):
        await end.start()
    for end, other in ((ours, members[1]), (theirs, named[0])):
        await async_wait_until(lambda end=end, other=other: other.name in end.refused())  # type: ignore[misc]
        assert "HAD_LIST is" in end.refusals()[0]
    for end in (ours, theirs):
        await end.stop()


async def test_who_is_heard_keeps_its_name() -> None:
    """A second daemon under a peer's name is refused while the first is heard; a restart is not."""
    members = addresses(2)
    identity = identity_of(members)
    end = End(members[0], identity, members[1:])
    await end.start()
    theirs = Wire(Name(members[1].name), identity, "")

    async def greet(channel: grpc.aio.Channel, life: str) -> Any:
        call: Any = channel.stream_stream(CONNECT)()
        await call.write(theirs.encode(Hello(identity, "0.1.0", life)))
        assert isinstance(await call.read(), bytes)
        return call

    async with grpc.aio.insecure_channel(members[0].name) as channel:
        first = await greet(channel, "a")
        await async_wait_until(lambda: end.hellos() == 1)
        assert await (await greet(channel, "b")).read() is grpc.aio.EOF
        assert "at 127.0.0.1 (connected) and at 127.0.0.1 (refused)" in end.refusals()[0]
        assert end.hellos() == 1
        first.cancel()
        await async_wait_until(lambda: not end.peers.link(Name(members[1].name)).session)
        restarted = await greet(channel, "b")
        await async_wait_until(lambda: end.hellos() == 2)
        assert len(end.refusals()) == 1
        restarted.cancel()
    await end.stop()


@pytest.mark.full  # It measures time.
async def test_two_daemons_of_one_name_back_off_and_are_told_seldom() -> None:
    """One is heard, the other tries again later and later: few lines on every side."""
    members = addresses(2)
    identity = identity_of(members)
    senior = End(members[0], identity, members[1:])
    twins = [End(members[1], identity, members[:1], life=life) for life in ("a", "b")]
    await senior.start()
    for twin in twins:
        rules = Rules(Name(twin.address.name), identity, Millis(1000), Millis(6000))
        twin.peers.follow(rules)
        twin.dial()
    loop = asyncio.get_running_loop()
    began = loop.time()
    await asyncio.sleep(2.0)
    await async_wait_until(
        lambda: any(len(twin.refusals()) >= 3 for twin in twins)
    )  # It goes on trying.
    await async_wait_until(lambda: senior.noted)
    seconds = loop.time() - began
    streams = sum(twin.hellos() + len(twin.refusals()) for twin in twins)
    assert streams <= 14 * seconds, "without a pause some forty a second"
    for end in (senior, *twins):
        assert len(end.noted) <= 4.5 * seconds, end.noted
    for end in (*twins, senior):
        await end.stop()


def test_words_that_come_fast_are_said_seldom(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first ones at once, then one in a while, with how many were left out; the last one is
    always said in the end.
    """
    now = 100.0
    said: list[tuple[int, int]] = []
    later: list[Callable[[], None]] = []
    loop = SimpleNamespace(time=lambda: now, call_later=lambda _, act: later.append(act))
    monkeypatch.setattr("hadelect.log.asyncio.get_running_loop", lambda: loop)
    seldom = RateLimited[int](
        lambda item, left_out: said.append((item, left_out)), burst=2, each=10
    )
    for item in range(10):
        seldom(item)
    assert said == [(0, 0), (1, 0)]
    now += 10
    later.pop()()
    assert said[2] == (9, 7)
    now += 10
    seldom(10)
    assert said[3:] == [(10, 0)]


async def test_both_sides_notice_a_peer_that_is_gone() -> None:
    """The process ends without a word: whoever dialled, the other side knows at once."""
    for gone, left in ((0, 1), (1, 0)):
        async with two() as ends:
            await async_wait_until(lambda e=ends: all(end.hellos() for end in e))  # type: ignore[misc]
            name = Name(ends[gone].address.name)
            await ends[gone].stop()
            await async_wait_until(
                lambda e=ends, left=left, n=name: not e[left].peers.link(n).session
            )  # type: ignore[misc]
            noted = ends[left].noted
            await async_wait_until(
                lambda noted=noted: any("is not connected" in note for note in noted)
            )  # type: ignore[misc]


@pytest.mark.full  # It measures time.
async def test_a_restarted_peer_is_back_within_a_heartbeat_or_so() -> None:
    """The server of the senior goes and comes: the junior is connected again soon after."""
    async with two() as (senior, junior):
        await async_wait_until(lambda: junior.hellos() == 1)
        assert senior.server is not None
        await senior.server.stop(0)
        await async_wait_until(lambda: not junior.peers.link(Name(senior.address.name)).session)
        await asyncio.sleep(0.5)  # So that the retries have reached their longest pause.
        again = End(senior.address, senior.wire.identity, (junior.address,), life="two")
        await again.start()
        began = asyncio.get_running_loop().time()
        await async_wait_until(lambda: junior.hellos() == 2)
        assert asyncio.get_running_loop().time() - began < 5
        await again.stop()


async def test_a_probe_makes_the_connection_anew(monkeypatch: pytest.MonkeyPatch) -> None:
    """A silent peer gets a new connection, from whichever side; a fresh one is left alone."""
    async with two() as (senior, junior):
        await async_wait_until(lambda: junior.hellos() == 1)
        monkeypatch.setattr(peers, "FRESH_SECONDS", 60)
        junior.peers.refresh(Name(senior.address.name))
        await asyncio.sleep(0.1)
        assert junior.hellos() == 1
        monkeypatch.setattr(peers, "FRESH_SECONDS", 0)
        for end, peer in ((junior, senior), (senior, junior)):
            name = Name(peer.address.name)
            await async_wait_until(lambda end=end, name=name: end.peers.link(name).session)  # type: ignore[misc]
            before = junior.hellos()  # Both may dial: then there are two more.
            end.peers.refresh(name)
            await async_wait_until(lambda before=before: junior.hellos() > before)  # type: ignore[misc]


@pytest.mark.ci
async def test_a_stream_without_a_word_for_a_lease_is_given_up() -> None:
    """At the second look in silence, not at the first."""
    async with two() as (senior, junior):
        await async_wait_until(lambda: junior.hellos() == 1)
        name = Name(senior.address.name)
        await asyncio.sleep(0.7)
        junior.peers.look(Millis(600))
        assert junior.peers.link(name).session
        junior.peers.look(Millis(600))
        await async_wait_until(lambda: junior.hellos() == 2)


class Firewall:
    """Between two members; it can forget the connections that there are, without a word."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._pipes: list[asyncio.Task[None]] = []
        self._ends: list[asyncio.StreamWriter] = []

    async def __aenter__(self) -> int:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        return int(self._server.sockets[0].getsockname()[1])

    async def __aexit__(self, *_: object) -> None:
        self.forget()
        self._server.close()
        for end in self._ends:
            end.close()
        await asyncio.gather(*(end.wait_closed() for end in self._ends), return_exceptions=True)

    def forget(self) -> None:
        for pipe in self._pipes:
            pipe.cancel()

    async def _serve(self, *caller: Any) -> None:
        there = await asyncio.open_connection("127.0.0.1", self._port)
        self._ends += [caller[1], there[1]]
        for reader, writer in ((caller[0], there[1]), (there[0], caller[1])):
            self._pipes.append(asyncio.create_task(self._pass(reader, writer)))

    async def _pass(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(65536):
            writer.write(data)


async def test_a_firewall_that_forgets_connections_is_got_around() -> None:
    """Heartbeats that do not come any more: a second connection is tried beside the first, which
    counts until the new one has greeted.
    """
    members = addresses(2)
    identity = identity_of(members)
    senior = End(members[0], identity, members[1:])
    firewall = Firewall(members[0].port)
    async with firewall as port:
        junior = End(members[1], identity, (replace(members[0], port=port),))
        for end in (senior, junior):
            await end.start()
        await async_wait_until(lambda: junior.hellos() == 1)
        name = Name(members[0].name)
        alive = Alive(Term(64), Millis(0), Millis(600), "", peer_state(hears=()))
        senior.peers.send(Name(members[1].name), alive)
        await async_wait_until(lambda: junior.heard[-1] == Received(name, alive))
        first = junior.peers.link(name).session
        junior.noted.clear()  # On busy cores, the first connection may have needed two attempts.
        firewall.forget()

        async def report() -> None:
            """It looks whether the other is silent when it has something to say."""
            while True:
                assert junior.peers.link(name).session
                junior.peers.send(name, Withdraw(Term(1)))
                await asyncio.sleep(0.1)

        reporting = asyncio.create_task(report())
        await async_wait_until(lambda: junior.hellos() == 2 or reporting.done())
        assert not reporting.done()
        reporting.cancel()
        assert junior.peers.link(name).session is not first
        assert not any("not connected" in note for note in junior.noted)
        for end in (junior, senior):
            await end.stop()


async def test_a_peer_that_does_not_read_loses_its_stream() -> None:
    """Overflow closes the stream; nothing is dropped in silence."""
    async with two() as (senior, junior):
        await async_wait_until(lambda: senior.hellos() == 1)
        name = Name(junior.address.name)
        for term in range(LIMIT + 2):  # In one turn of the loop: nobody can read meanwhile.
            senior.peers.send(name, Withdraw(Term(term)))
        await async_wait_until(lambda: any("does not read" in note for note in senior.noted))
        await async_wait_until(lambda: senior.hellos() == 2)


@pytest.mark.full  # It measures time.
async def test_a_hung_resolver_delays_no_other_peer() -> None:
    """One name never answers: the other peer is connected, and hears within milliseconds."""
    members = addresses(2)
    hung = Address("nowhere.example:1", "nowhere.example", 1)
    names = (hung, *members)
    identity = identity_of(names)
    released = threading.Event()

    def look(host: str) -> tuple[str, ...]:
        released.wait()
        return ("127.0.0.1",)

    senior = End(members[0], identity, (hung, members[1]), look=look)
    junior = End(members[1], identity, (hung, members[0]), look=look)
    await senior.start()
    await junior.start()
    await async_wait_until(lambda: senior.hellos() == 1)
    loop = asyncio.get_running_loop()
    for number in range(1, 20):
        began = loop.time()
        senior.peers.send(Name(members[1].name), Withdraw(Term(number)))
        await async_wait_until(lambda number=number: len(junior.heard) == 1 + number)  # type: ignore[misc]
        assert loop.time() - began < 4.5  # A resolver that hangs costs 5 s.
    await async_wait_until(lambda: any("no answer" in note for note in junior.noted))
    await junior.stop()
    await senior.stop()
    released.set()


async def test_an_unresolvable_peer_is_told_once() -> None:
    """Many failed attempts, one line."""
    members = addresses(1)
    gone = Address("cm9.invalid:1", "cm9.invalid", 1)

    def look(host: str) -> tuple[str, ...]:
        raise OSError("Name or service not known")

    identity = identity_of((gone, *members))
    end = End(members[0], identity, (gone,), look=look)
    await end.start()
    await async_wait_until(lambda: end.noted)
    await asyncio.sleep(0.5)
    assert end.noted == [
        "cm9.invalid:1 is not connected: cm9.invalid does not resolve: Name or service not known"
    ]
    await end.stop()


async def test_who_finds_no_address_is_dialled() -> None:
    """The junior restarts while the name server is down: in mode none it would lead, too."""
    members = addresses(2)
    identity = identity_of(members)

    def look(host: str) -> tuple[str, ...]:
        raise OSError("Name or service not known")

    nameless = Address(members[0].name, "cm1.invalid", members[0].port)
    senior = End(members[0], identity, members[1:])
    junior = End(members[1], identity, (nameless,), look=look)
    await senior.start()
    await junior.start()
    await async_wait_until(lambda: senior.hellos() == 1 and junior.hellos() == 1)
    await junior.stop()
    await senior.stop()
