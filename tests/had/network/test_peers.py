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
from tests.had.members import free_addresses
from tests.support.waiting import async_wait_until


class StreamMember:
    """The server and the streams of one member. It records their events and log lines."""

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
        hello = Hello(identity, "0.9.0", life, Role.LEADER)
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
async def two_members(
    change: Callable[[Identity], Identity] = lambda identity: identity,
) -> AsyncIterator[tuple[StreamMember, StreamMember]]:
    """Start two members. The junior dials, and `change` alters the junior's identity."""
    members = free_addresses(2)
    identity = identity_of(members)
    senior = StreamMember(members[0], identity, members[1:])
    junior = StreamMember(members[1], change(identity), members[:1])
    await senior.start()
    await junior.start()
    try:
        yield senior, junior
    finally:
        await junior.stop()
        await senior.stop()


async def test_messages_arrive_in_order_in_both_directions() -> None:
    async with two_members() as (senior, junior):
        await async_wait_until(lambda: senior.heard and junior.heard)
        said = [Withdraw(Term(number)) for number in range(1, 100)]
        for one, other in ((senior, junior), (junior, senior)):
            one.heard.clear()
            for message in said:
                other.peers.send(Name(one.address.name), message)
            await async_wait_until(lambda one=one: len(one.heard) == len(said))  # type: ignore[misc]
            assert one.heard == [Received(Name(other.address.name), m) for m in said]
            assert one.peers.link(Name(other.address.name)).address == "127.0.0.1"


async def test_a_message_without_a_connection_is_dropped_and_counted() -> None:
    members = free_addresses(2)
    lonely = StreamMember(members[0], identity_of(members), members[1:])
    lonely.peers.send(Name(members[1].name), Withdraw(Term(1)))
    assert b'kind="Withdraw",result="dropped"} 1.0' in metrics_text(lonely)


def metrics_text(end: StreamMember) -> bytes:
    from prometheus_client import generate_latest  # noqa: PLC0415 - here alone

    return generate_latest(end.metrics.registry)


async def test_both_sides_refuse_another_identity_and_name_the_setting() -> None:
    changes = (
        (lambda i: replace(i, pool="other"), "HAD_POOL is"),
        (lambda i: replace(i, arbitration=Arbitration.MAJORITY), "HAD_ARBITRATION is"),
        (lambda i: replace(i, controllee="SCHEDD"), "HAD_CONTROLLEE is"),
        (lambda i: replace(i, members=(*i.members, Name("x:1"))), "HAD_LIST is"),
    )
    for change, words in changes:
        async with two_members(change) as (senior, junior):
            await async_wait_until(lambda s=senior, j=junior: s.refusals() and j.refusals())  # type: ignore[misc]
            for end in (senior, junior):
                assert len(set(end.refusals())) == 1  # The same refusal may be repeated.
                assert end.refusals()[0].startswith(words)
                assert not end.hellos()
                refused = next(event for event in end.heard if isinstance(event, PeerRefused))
                assert refused.hello is not None
                assert refused.hello.role is Role.LEADER


async def test_a_link_that_is_woken_and_cancelled_at_once_stays_cancelled() -> None:
    """If the link went on dialling, the daemon's stop would wait for it for ever."""
    members = free_addresses(2)
    link = StreamMember(members[0], identity_of(members), members[1:]).peers.link(
        Name(members[1].name)
    )
    napping = asyncio.create_task(link.sleep(60))
    await asyncio.sleep(0)  # The task begins to sleep.
    link.refresh()
    napping.cancel()
    await asyncio.wait({napping}, timeout=5)
    assert napping.cancelled()


async def test_another_daemon_with_our_own_name_is_refused_with_its_address() -> None:
    members = free_addresses(2)
    identity = identity_of(members)
    ours = StreamMember(members[0], identity, members[1:], life="ours")
    await ours.start()
    double = StreamMember(members[1], identity, members[:1], life="theirs")
    double.wire = Wire(Name(members[0].name), identity, "")
    hello = double.wire.encode(Hello(identity, "0.9.0", "theirs"))
    async with grpc.aio.insecure_channel(members[0].name) as channel:
        call: Any = channel.stream_stream(CONNECT)()
        await call.write(hello)
        assert isinstance(await call.read(), bytes)  # We still answer with a Hello.
        assert await call.read() is grpc.aio.EOF
    assert ours.refusals() == [
        "another HAD runs under this member's name at 127.0.0.1; stop one of the two"
    ]
    await ours.stop()


async def test_a_peer_that_spells_the_names_differently_is_recognised_and_refused() -> None:
    members = free_addresses(2)
    named = tuple(Address(f"localhost:{m.port}", "localhost", m.port) for m in members)
    ours = StreamMember(members[0], identity_of(members), members[1:])
    theirs = StreamMember(named[1], identity_of(named), named[:1])
    for end in (ours, theirs):
        await end.start()
    for end, other in ((ours, members[1]), (theirs, named[0])):
        await async_wait_until(lambda end=end, other=other: other.name in end.refused())  # type: ignore[misc]
        assert "HAD_LIST is" in end.refusals()[0]
    for end in (ours, theirs):
        await end.stop()


async def test_a_second_daemon_of_one_name_is_refused_while_the_first_is_connected() -> None:
    members = free_addresses(2)
    identity = identity_of(members)
    end = StreamMember(members[0], identity, members[1:])
    await end.start()
    theirs = Wire(Name(members[1].name), identity, "")

    async def greet(channel: grpc.aio.Channel, life: str) -> Any:
        call: Any = channel.stream_stream(CONNECT)()
        await call.write(theirs.encode(Hello(identity, "0.9.0", life)))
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


@pytest.mark.full  # The test measures time.
async def test_a_refused_twin_backs_off_and_causes_few_log_lines() -> None:
    members = free_addresses(2)
    identity = identity_of(members)
    senior = StreamMember(members[0], identity, members[1:])
    twins = [StreamMember(members[1], identity, members[:1], life=life) for life in ("a", "b")]
    await senior.start()
    for twin in twins:
        rules = Rules(Name(twin.address.name), identity, Millis(1000), Millis(6000))
        twin.peers.follow(rules)
        twin.dial()
    loop = asyncio.get_running_loop()
    began = loop.time()
    await asyncio.sleep(2.0)
    await async_wait_until(lambda: any(len(twin.refusals()) >= 3 for twin in twins))
    await async_wait_until(lambda: senior.noted)
    seconds = loop.time() - began
    streams = sum(twin.hellos() + len(twin.refusals()) for twin in twins)
    assert streams <= 14 * seconds, "without a pause, there are about 40 a second"
    for end in (senior, *twins):
        assert len(end.noted) <= 4.5 * seconds, end.noted
    for end in (*twins, senior):
        await end.stop()


def test_the_rate_limit_passes_a_burst_and_then_the_last_item_with_the_number_skipped(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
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
    for gone, left in ((0, 1), (1, 0)):
        async with two_members() as ends:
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


@pytest.mark.full  # The test measures time.
async def test_a_restarted_peer_is_connected_again_within_seconds() -> None:
    async with two_members() as (senior, junior):
        await async_wait_until(lambda: junior.hellos() == 1)
        assert senior.server is not None
        await senior.server.stop(0)
        await async_wait_until(lambda: not junior.peers.link(Name(senior.address.name)).session)
        await asyncio.sleep(0.5)  # So that the retries have reached their longest pause.
        again = StreamMember(senior.address, senior.wire.identity, (junior.address,), life="two")
        await again.start()
        began = asyncio.get_running_loop().time()
        await async_wait_until(lambda: junior.hellos() == 2)
        assert asyncio.get_running_loop().time() - began < 5
        await again.stop()


async def test_a_refresh_from_either_side_replaces_a_connection_unless_it_is_new(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with two_members() as (senior, junior):
        await async_wait_until(lambda: junior.hellos() == 1)
        monkeypatch.setattr(peers, "FRESH_SECONDS", 60)
        junior.peers.refresh(Name(senior.address.name))
        await asyncio.sleep(0.1)
        assert junior.hellos() == 1
        monkeypatch.setattr(peers, "FRESH_SECONDS", 0)
        for end, peer in ((junior, senior), (senior, junior)):
            name = Name(peer.address.name)
            await async_wait_until(lambda end=end, name=name: end.peers.link(name).session)  # type: ignore[misc]
            before = junior.hellos()  # If both members dial, this count grows by two.
            end.peers.refresh(name)
            await async_wait_until(lambda before=before: junior.hellos() > before)  # type: ignore[misc]


@pytest.mark.ci
async def test_a_stream_that_is_silent_for_a_lease_is_replaced_at_the_second_check() -> None:
    async with two_members() as (senior, junior):
        await async_wait_until(lambda: junior.hellos() == 1)
        name = Name(senior.address.name)
        await asyncio.sleep(0.7)
        junior.peers.look(Millis(600))
        assert junior.peers.link(name).session
        junior.peers.look(Millis(600))
        await async_wait_until(lambda: junior.hellos() == 2)


class Firewall:
    """A TCP proxy that can silently stop forwarding on its existing connections."""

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


async def test_a_connection_that_a_firewall_has_forgotten_is_replaced_without_a_gap() -> None:
    """The old connection stays in use until the new one has exchanged Hellos."""
    members = free_addresses(2)
    identity = identity_of(members)
    senior = StreamMember(members[0], identity, members[1:])
    firewall = Firewall(members[0].port)
    async with firewall as port:
        junior = StreamMember(members[1], identity, (replace(members[0], port=port),))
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
            """Keep sending, because a link checks for silence only when it sends."""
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
    async with two_members() as (senior, junior):
        await async_wait_until(lambda: senior.hellos() == 1)
        name = Name(junior.address.name)
        # This loop does not await, so the peer cannot read meanwhile.
        for term in range(LIMIT + 2):
            senior.peers.send(name, Withdraw(Term(term)))
        await async_wait_until(lambda: any("does not read" in note for note in senior.noted))
        await async_wait_until(lambda: senior.hellos() == 2)


@pytest.mark.full  # The test measures time.
async def test_a_hung_resolver_delays_no_other_peer() -> None:
    members = free_addresses(2)
    hung = Address("nowhere.example:1", "nowhere.example", 1)
    names = (hung, *members)
    identity = identity_of(names)
    released = threading.Event()

    def look(host: str) -> tuple[str, ...]:
        released.wait()
        return ("127.0.0.1",)

    senior = StreamMember(members[0], identity, (hung, members[1]), look=look)
    junior = StreamMember(members[1], identity, (hung, members[0]), look=look)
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


async def test_an_unresolvable_peer_is_logged_once() -> None:
    members = free_addresses(1)
    gone = Address("cm9.invalid:1", "cm9.invalid", 1)

    def look(host: str) -> tuple[str, ...]:
        raise OSError("Name or service not known")

    identity = identity_of((gone, *members))
    end = StreamMember(members[0], identity, (gone,), look=look)
    await end.start()
    await async_wait_until(lambda: end.noted)
    await asyncio.sleep(0.5)
    assert end.noted == [
        "cm9.invalid:1 is not connected: cm9.invalid does not resolve: Name or service not known"
    ]
    await end.stop()


async def test_a_member_that_cannot_resolve_its_peer_is_dialled_by_that_peer() -> None:
    """In mode none, a restart while the name server is down would otherwise give two leaders."""
    members = free_addresses(2)
    identity = identity_of(members)

    def look(host: str) -> tuple[str, ...]:
        raise OSError("Name or service not known")

    nameless = Address(members[0].name, "cm1.invalid", members[0].port)
    senior = StreamMember(members[0], identity, members[1:])
    junior = StreamMember(members[1], identity, (nameless,), look=look)
    await senior.start()
    await junior.start()
    await async_wait_until(lambda: senior.hellos() == 1 and junior.hellos() == 1)
    await junior.stop()
    await senior.stop()
