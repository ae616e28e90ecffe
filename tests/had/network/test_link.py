"""When a link regards its peer as silent, and when it finds a twin (a second HAD of that name)."""

import asyncio
from types import SimpleNamespace
from typing import cast

import pytest
from tenacity import RetryCallState, Retrying

from hadelect.core.frozen import replace
from hadelect.core.messages import Alive, AliveAck, Hello, Message, Withdraw
from hadelect.core.vocabulary import CALL_MS, Arbitration, Identity, Millis, Name, Term
from hadelect.had.network.peers import Link
from hadelect.had.network.session import Handshake, Session, TwinRefused
from hadelect.net.wire import PROTOCOL, Opened
from tests.core.member import peer_state
from tests.had.network.local_member import first_member

ALIVE = Alive(Term(64), Millis(0), Millis(3000), "", peer_state(hears=()))
ACK = AliveAck(Term(64), Millis(0), Millis(3000), peer_state(hears=()))
IDENTITY = Identity("pool", (Name("cm1:1"), Name("cm2:1")), (), Arbitration.NONE, "NEGOTIATOR")
REPORT = Withdraw(Term(1))  # A message that gets no reply.


def new_link() -> Link:
    local = first_member(IDENTITY, [])
    return Link(Name("cm2:1"), local, Handshake(local))


class Stream:
    """A connected link, with a clock that the test advances."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now = 100.0
        loop = SimpleNamespace(
            time=lambda: self.now, call_later=lambda _, look, *given: look(*given)
        )
        monkeypatch.setattr("hadelect.had.network.peers.asyncio.get_running_loop", lambda: loop)
        self.link = new_link()
        self.link.session = self.session = cast("Session", object())

    def hears(self, message: Message, *, after: float) -> None:
        self.now += after
        self.link.hear(self.session, Opened("pool", self.link.name, PROTOCOL, "", "", message))

    def is_silent(self, message: Message, *, after: float) -> bool:
        """Return whether the link wants a new connection when it is about to send `message`."""
        self.now += after
        self.link.check_silence(message)
        return self.link.wanted.is_set()


def test_a_standby_measures_silence_by_the_heartbeat_interval_of_its_leader(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """During a rolling reload, the leader's interval may be longer than the standby's."""
    stream = Stream(monkeypatch)
    stream.hears(ALIVE, after=0)
    stream.hears(ALIVE, after=5)
    assert not stream.is_silent(REPORT, after=5)
    assert stream.is_silent(REPORT, after=15)


def test_a_leader_measures_silence_from_its_first_unanswered_heartbeat(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Otherwise a stall of the leader would look like the peer's silence."""
    stream = Stream(monkeypatch)
    stream.hears(ACK, after=0)
    assert not stream.is_silent(ALIVE, after=5)
    stream.hears(ACK, after=0.01)
    assert not stream.is_silent(ALIVE, after=0.5)
    assert stream.is_silent(ALIVE, after=0.5)


def test_a_quiet_stream_between_standbys_is_not_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    stream = Stream(monkeypatch)
    stream.hears(REPORT, after=0)
    assert not stream.is_silent(REPORT, after=50)


async def test_the_refusal_of_a_twin_names_both_addresses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only their administrator knows which of the two machines is wrong."""
    monkeypatch.setattr("hadelect.had.network.peers.OLD_STREAM_SECONDS", 0.0)
    link, hello = new_link(), Hello(IDENTITY, "0.9.0", "theirs")
    link.life, link.address = "ours", "10.0.0.2"
    link.wanted.clear()
    assert await link.is_double(hello)
    with pytest.raises(TwinRefused, match=r"at 10.0.0.2 \(connected\) and at 10.0.0.9 \(refused\)"):
        link.refuse_double(hello, "10.0.0.9")


async def test_a_machine_is_not_its_own_twin(monkeypatch: pytest.MonkeyPatch) -> None:
    """Both members dial at once. Our call reaches the restarted peer while its call still waits."""
    monkeypatch.setattr("hadelect.had.network.peers.OLD_STREAM_SECONDS", 0.01)
    link, hello = new_link(), Hello(IDENTITY, "0.9.0", "new life")
    link.life = "old life"
    link.wanted.clear()
    asyncio.get_running_loop().call_soon(setattr, link, "life", hello.life)
    assert not await link.is_double(hello)


def test_a_peer_is_dialled_before_it_would_lead_alone() -> None:
    """A peer whose HAD_LIST names only itself waits CALL_MS for a call, whatever our timing is."""
    local = first_member(IDENTITY, [])
    local.rules = replace(local.rules, heartbeat_ms=Millis(3750), lease_ms=Millis(15_000))
    pause = Link(Name("cm2:1"), local, Handshake(local))._pause()
    failed = RetryCallState(Retrying(), None, (), {})
    failed.attempt_number = 20
    assert max(pause(failed) for _ in range(100)) <= CALL_MS / 2000
