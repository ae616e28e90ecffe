"""How the daemon watches its supervisor, with a clock that the test sets."""

import asyncio

import pytest

from hadelect.core.effects import Start
from hadelect.core.events import Event
from hadelect.core.vocabulary import Millis, Term
from hadelect.had.supervision import acks as supervisor_acks
from hadelect.had.supervision import client as supervisor_client
from hadelect.had.supervision.client import SupervisorClient
from hadelect.supervisor import packets


class DaemonSide:
    """A client that has started something, and the supervisor's end of its socket."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now = 1000
        for module in (supervisor_acks, supervisor_client):
            monkeypatch.setattr(module, "boottime_ms", lambda: self.now)
        self.supervisor, theirs = packets.pair()
        self.events: list[Event] = []
        self.lost: list[bool] = []
        self.client = SupervisorClient(
            theirs.detach(),
            self.events.append,
            lambda *_: None,
            lambda: self.lost.append(True),
            lambda _: None,
        )
        self.client.start(Start(Term(64), Millis(self.now + 3000)))

    def read(self) -> list[str]:
        """Return the kinds of the packets that have reached the supervisor."""
        told: list[str] = []
        while True:
            try:
                packet = packets.receive(self.supervisor)
            except BlockingIOError:
                return told
            assert packet
            told.append(packet.do)


@pytest.mark.parametrize("answers", [True, False])
async def test_after_a_suspend_the_supervisor_gets_time_to_answer(
    monkeypatch: pytest.MonkeyPatch, answers: bool
) -> None:
    """The daemon may wake first, and must not take the supervisor's silence for a failure."""
    side = DaemonSide(monkeypatch)
    side.now += 2000  # The machine sleeps until after the acknowledgement was due.
    side.client._on_due()
    assert side.read() == ["start"]
    if answers:
        packets.send(side.supervisor, {"do": "extended", "term": 64, "deadline": 4000})
    side.client._on_due()
    assert side.read() == ([] if answers else ["stop"])
    assert side.lost == ([] if answers else [True])
    side.client.close()
    side.supervisor.close()
    await asyncio.sleep(0)
