"""The UDP port passes valid datagrams to the core, and counts all others."""

import socket
from collections.abc import AsyncIterator

import pytest

from hadelect.config.model import Address
from hadelect.core.effects import SendDatagram
from hadelect.core.events import DeathNotice, Event, Received
from hadelect.core.messages import DeathProof, Probe, ProbeReply
from hadelect.core.vocabulary import Arbitration, Identity, Millis, Name, Rules, Term
from hadelect.had.network.datagrams import Datagrams
from hadelect.had.telemetry.metrics import Metrics
from hadelect.net.ports import ListenAddress, udp_socket
from hadelect.net.transport import AddressBook, Resolver
from hadelect.supervisor import death_notice
from tests.support.ports import free_ports
from tests.support.waiting import async_wait_until


class UdpMember:
    """The UDP port of one member. It records the events for the core."""

    def __init__(self, me: Name, identity: Identity, port: int, peer: Address) -> None:
        self.heard: list[Event] = []
        self.metrics = Metrics()
        self.book = AddressBook((peer,), Resolver(), lambda: None)
        self.port = port
        rules = Rules(me, identity)
        self.datagrams = Datagrams(rules, self.book, self, self.metrics)

    def hear(self, event: Event) -> None:
        self.heard.append(event)

    def note(self, text: str, *, warning: bool = False) -> None: ...

    def refused(self) -> float:
        return float(self.metrics.messages.labels("unknown", "in", "refused")._value.get())


@pytest.fixture(params=["127.0.0.1", "::"])
async def ends(request: pytest.FixtureRequest) -> AsyncIterator[tuple[UdpMember, UdpMember]]:
    """Two members that listen on one address, or on all addresses of IPv4 and IPv6."""
    ports = free_ports(2)
    names = tuple(Name(f"127.0.0.1:{port}") for port in ports)
    identity = Identity("pool", names, (), Arbitration.NONE, "N")
    both = []
    for mine, its in ((0, 1), (1, 0)):
        peer = Address(names[its], "127.0.0.1", ports[its])
        end = UdpMember(names[mine], identity, ports[mine], peer)
        await end.book.refresh(names[its], 30)
        await end.datagrams.listen(udp_socket(ListenAddress(request.param, ports[mine])))
        both.append(end)
    yield both[0], both[1]
    for end in both:
        end.datagrams.close()


async def test_a_probe_and_its_answer_arrive(ends: tuple[UdpMember, UdpMember]) -> None:
    one, two = ends
    a, b = (Name(f"127.0.0.1:{end.port}") for end in ends)
    one.datagrams.send(SendDatagram(b, Probe(Term(64), Millis(5))))
    await async_wait_until(lambda: two.heard)
    assert two.heard == [Received(a, Probe(Term(64), Millis(5)))]
    two.datagrams.send(SendDatagram(a, ProbeReply(Millis(5), Term(64))))
    await async_wait_until(lambda: one.heard)
    assert one.heard == [Received(b, ProbeReply(Millis(5), Term(64)))]


async def test_a_death_notice_from_another_socket_reaches_the_core(
    ends: tuple[UdpMember, UdpMember],
) -> None:
    """The supervisor sends the notice from a socket of its own."""
    one, two = ends
    leader = Name(f"127.0.0.1:{two.port}")
    send_raw(one, death_notice.released("pool", leader, 65, "ab" * 32))
    await async_wait_until(lambda: one.heard)
    assert one.heard == [DeathNotice(DeathProof(Term(65), leader, "ab" * 32))]


def send_raw(end: UdpMember, data: bytes) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as sock:
        sock.sendto(data, ("127.0.0.1", end.port))


async def test_junk_is_counted_and_does_not_reach_the_core(
    ends: tuple[UdpMember, UdpMember],
) -> None:
    one, two = ends
    peer = f"127.0.0.1:{two.port}"
    junk = [
        b"\xff" * 500,
        b"[" * 1024,
        b"{}",
        b"x" * 60_000,
        death_notice.probe("other", peer, 1, 1),
        death_notice.probe("pool", "cm9:1", 1, 1),
        death_notice.released("pool", "cm9:1", 65, "ab" * 32),
        # This probe names the receiver as its sender.
        death_notice.probe("pool", f"127.0.0.1:{one.port}", 1, 1),
    ]
    for data in junk:
        send_raw(one, data)
    await async_wait_until(lambda: one.refused() == len(junk))
    assert one.heard == []


async def test_a_datagram_to_an_unresolved_peer_is_dropped_and_counted() -> None:
    a, b = Name("a:1"), Name("b:1")
    identity = Identity("pool", (a, b), (), Arbitration.NONE, "N")
    end = UdpMember(a, identity, 1, Address("b:1", "b.invalid", 1))
    end.datagrams.send(SendDatagram(b, Probe(Term(1), Millis(1))))
    assert end.metrics.messages.labels("Probe", "out", "dropped")._value.get() == 1
