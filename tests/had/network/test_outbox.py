"""The outbox: what may be replaced, what is never dropped, and when the stream is closed."""

import asyncio

import pytest

from hadelect.core.messages import Alive, Message, PeerState, Report, Withdraw
from hadelect.core.reported_fault import NO_FAULT
from hadelect.core.vocabulary import Millis, Role, Term
from hadelect.had.network.session import LIMIT, Outbox, Overflow

PEER_STATE = PeerState(
    role=Role.PASSIVE,
    term=Term(0),
    leader=None,
    leader_heard_ms=Millis(0),
    known_term=Term(0),
    never_saw_leader=False,
    vote_embargoed=False,
    fit=True,
    unfit=NO_FAULT,
    drained=False,
    hears=(),
)


def alive(sent_at: int) -> Alive:
    return Alive(Term(1), Millis(sent_at), Millis(3000), "", PEER_STATE)


async def drained(outbox: Outbox) -> list[Message]:
    return [await outbox.get() for _ in range(len(outbox))]


async def test_a_newer_alive_replaces_an_older_one() -> None:
    outbox = Outbox()
    for message in (alive(1), Withdraw(Term(1)), alive(2), Withdraw(Term(2)), alive(3)):
        outbox.put(message)
    assert await drained(outbox) == [Withdraw(Term(1)), Withdraw(Term(2)), alive(3)]


async def test_a_newer_report_replaces_an_older_report_only() -> None:
    outbox = Outbox()
    for message in (Report(PEER_STATE), alive(1), Report(PEER_STATE)):
        outbox.put(message)
    assert await drained(outbox) == [alive(1), Report(PEER_STATE)]


async def test_a_full_outbox_raises_overflow_and_loses_no_earlier_message() -> None:
    outbox = Outbox()
    for term in range(LIMIT):
        outbox.put(Withdraw(Term(term)))
    with pytest.raises(Overflow):
        outbox.put(Withdraw(Term(LIMIT)))
    assert await drained(outbox) == [Withdraw(Term(term)) for term in range(LIMIT)]


async def test_a_waiting_reader_is_woken() -> None:
    outbox = Outbox()
    reader = asyncio.create_task(outbox.get())
    await asyncio.sleep(0)
    outbox.put(Withdraw(Term(1)))
    assert await asyncio.wait_for(reader, 1) == Withdraw(Term(1))
