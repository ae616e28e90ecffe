"""Serves the UDP port: death notices, Probes and their replies.

1. Every datagram is decoded strictly. An invalid datagram is counted in the metrics, and has no
   other effect.
2. No function here waits. A datagram that cannot be sent at once is dropped, as UDP allows.
"""

import asyncio
import contextlib
import socket
from typing import Any

from hadelect.core.effects import SendDatagram
from hadelect.core.events import DeathNotice, Received
from hadelect.core.messages import DeathProof, Probe, ProbeReply
from hadelect.core.vocabulary import Millis, Name, Rules, Term, public_name
from hadelect.had.network.session import StreamListener
from hadelect.had.telemetry.metrics import Metrics
from hadelect.net.transport import AddressBook
from hadelect.supervisor import death_notice

# The metrics use these names for the kinds of datagrams, in both directions.
KINDS = {"probe": "Probe", "probe_reply": "ProbeReply", "released": "Released"}


class Datagrams(asyncio.DatagramProtocol):
    """Sends and receives the Probes that ask a silent leader whether it lives, and their replies.

    It also receives the death notices that prove the end of a leader's scheduler.
    """

    def __init__(
        self, rules: Rules, book: AddressBook, listener: StreamListener, metrics: Metrics
    ) -> None:
        self._rules = rules
        self._book = book
        self._listener = listener
        self._metrics = metrics
        self._pool = rules.identity.pool
        self._sock: socket.socket | None = None
        self._transport: asyncio.DatagramTransport | None = None

    async def listen(self, sock: socket.socket) -> None:
        """Begin to receive and send datagrams on `sock`, which must be bound and non-blocking."""
        loop = asyncio.get_running_loop()
        self._sock = sock
        self._transport, _ = await loop.create_datagram_endpoint(lambda: self, sock=sock)

    def follow(self, rules: Rules) -> None:
        """Accept datagrams from the members in `rules`. Call this when the members change."""
        self._rules = rules

    def close(self) -> None:
        self._sock = None
        if self._transport is not None:
            self._transport.close()

    def send(self, effect: SendDatagram) -> None:
        me, message = self._rules.me, effect.message
        if isinstance(message, Probe):
            data = death_notice.probe(self._pool, me, message.term, message.sent_at)
        else:
            data = death_notice.probe_reply(self._pool, me, message.sent_at, message.leads)
        self._send(effect.to, data, public_name(type(message)))

    def _send(self, to: Name, data: bytes, kind: str) -> None:
        endpoint = self._book.endpoint(to)
        if endpoint is None or self._sock is None:
            self._metrics.message(kind, "out", "dropped")
            return
        address: tuple[Any, ...] = (endpoint.ip, endpoint.port)
        if self._sock.family == socket.AF_INET6 and ":" not in endpoint.ip:
            address = (f"::ffff:{endpoint.ip}", endpoint.port)
        result = "dropped"
        with contextlib.suppress(OSError):
            self._sock.sendto(data, address)
            result = "ok"
        self._metrics.message(kind, "out", result)

    # --- asyncio.DatagramProtocol --------------------------------------------------------------

    def datagram_received(self, data: bytes, addr: tuple[Any, ...]) -> None:
        try:
            heard = death_notice.decode(data)
        except ValueError:
            self._metrics.message("unknown", "in", "refused")
            return
        rules = self._rules
        sender = Name(heard.sender)
        known = heard.pool == self._pool and sender in rules.others
        if not known or (heard.kind == "released" and heard.leader not in rules.voters):
            self._metrics.message("unknown", "in", "refused")
            return
        self._metrics.message(KINDS[heard.kind], "in", "ok")
        self._listener.hear(event_of(heard))

    def error_received(self, exc: Exception) -> None:
        """Ignore that a peer's port is closed. The core learns this from the peer's silence."""


def event_of(heard: death_notice.Datagram) -> DeathNotice | Received:
    if heard.kind == "released":
        return DeathNotice(DeathProof(Term(heard.term), Name(heard.leader), heard.secret))
    sender, sent_at = Name(heard.sender), Millis(heard.sent_at)
    if heard.kind == "probe":
        return Received(sender, Probe(Term(heard.term), sent_at))
    return Received(sender, ProbeReply(sent_at, Term(heard.leads)))
