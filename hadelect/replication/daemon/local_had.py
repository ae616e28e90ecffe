"""The connection with the local HAD: one stream over the Unix socket, which HAD opens.

1. HAD gets a message at least every HEARTBEAT_SECONDS. After `replication_client.SILENT_SECONDS`
   without a message, HAD treats this daemon as dead.
2. A new stream replaces the old one, because it means that HAD was restarted.
3. The last report about the copy is repeated on every new stream. An answer goes only to the stream
   that asked.
4. Messages for operators are stored until a HAD is connected.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

import grpc

from hadelect.core.replication import effects
from hadelect.core.replication.events import Event, Flush, HadGone, LeaderUpdate, Prepare, Unwanted
from hadelect.core.replication.versions import Replica
from hadelect.core.vocabulary import Millis, Name, Term
from hadelect.net.fields import MAX_NUMBER, MAX_WORDS, ProtocolError, bounded, text
from hadelect.net.transport import STREAM_ERRORS
from hadelect.net.wire import LEADER_UPDATE, REPLICA, take_version
from hadelect.pb import replication_pb2 as pb
from hadelect.replication.network.wire import PROTOCOL, Members, parsed, take_daemons
from hadelect.replication.store.json_files import UnsentMessages

HEARTBEAT_SECONDS = 0.8
LAST_WRITE_SECONDS = 0.3
MAX_WAITING = 200  # If more messages than this wait to be sent, the stream is ended.


class LocalHad:
    """Turns HAD's messages into events, and sends reports and answers back.

    Create it inside a running event loop.
    """

    def __init__(
        self,
        pool: str,
        me: Name,
        submit: Callable[[Event], None],
        counts: Callable[[], pb.Counts],
        unsent: UnsentMessages,
    ) -> None:
        self._pool = pool
        self._me = me
        self._submit = submit
        self._counts = counts
        self._unsent = unsent
        self._current: HadStream | None = None
        self._replica: Replica | None = None
        self.update = LeaderUpdate(None)
        self._flushing = False
        self.note: Callable[[str], None] = lambda _: None
        self.compare: Callable[[Callable[[], None]], None] = lambda answer: answer()
        self.follow_members: Callable[[Members], None] = lambda _: None

    @property
    def connected(self) -> bool:
        return self._current is not None

    @property
    def controllee_may_run(self) -> bool:
        return self.update.leads and self.update.started and not self._flushing

    # --- Messages to HAD ---

    def report(self, replica: Replica) -> None:
        self._replica = replica
        if self._current is not None:
            self._current.report(replica)

    def action_done(self, effect: effects.ActionDone) -> None:
        because = effect.because[:MAX_WORDS]
        if effect.ok:
            self._send(pb.ToHad(done=pb.Done(id=effect.id, because=because)))
        else:
            self._send(pb.ToHad(failed=pb.Failed(id=effect.id, because=because)))

    def tell(self, because: str, *, warning: bool) -> None:
        """Send HAD a text for its log and history, or store the text until HAD connects."""
        if self._current is None:
            self._unsent.keep(because, warning=warning)
        self._send(pb.ToHad(said=pb.Said(because=because[:MAX_WORDS], warning=warning)))

    def _send(self, message: pb.ToHad) -> None:
        if self._current is not None:
            self._current.send(message)

    def close(self) -> None:
        if self._current is not None:
            self._current.end()

    # --- The stream ---

    async def follow(self, _requests: Any, context: Any) -> None:
        """Serve HAD's gRPC call Follow until the stream ends."""
        if not str(context.peer()).startswith("unix:"):
            await context.abort(
                grpc.StatusCode.PERMISSION_DENIED, "this call is accepted on the Unix socket only"
            )
        stream = HadStream(context, self._counts)
        before, self._current = self._current, stream
        if before is not None:
            before.end()
            self._on_disconnect()
        self.note("the HAD of this member is connected")
        if self._replica is not None:
            stream.report(self._replica)
        why = "it closed the connection"
        try:
            await stream.run(partial(self._on_message, stream))
        except ProtocolError as error:
            why = str(error)
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, why)
        finally:
            if self._current is stream:
                self._current = None
                self.note(f"the HAD of this member is not connected: {why}")
                self._on_disconnect()

    def _on_disconnect(self) -> None:
        """Forget what HAD has said, and drop its unanswered requests.

        The next connection may come from a restarted HAD, which numbers its requests from 1 again.
        """
        self.update, self._flushing = LeaderUpdate(None), False
        self._submit(HadGone())

    def _on_message(self, stream: HadStream, data: bytes) -> None:
        """Parse one message of HAD, and pass it on to the rest of the daemon.

        Raise ProtocolError if the message is malformed, or is meant for another pool, member or
        protocol version.
        """
        message = parsed(pb.FromHad, data)
        if message.protocol != PROTOCOL:
            raise ProtocolError(
                f"HAD speaks protocol {message.protocol}, but the replication daemon speaks"
                f" {PROTOCOL}: restart both"
            )
        if message.pool != self._pool or message.member != self._me:
            raise ProtocolError(
                f"this is the replication daemon of {self._me} in pool {self._pool}, not of"
                f" {message.member[:255]!r} in {message.pool[:255]!r}"
            )
        for because, warning in self._unsent.take():
            self.tell(because, warning=warning)
        if message.HasField("daemons"):
            self.follow_members(take_daemons(message.daemons))
        if message.HasField("compare"):
            done = pb.ToHad(done=pb.Done(id=message.compare.id))
            self.compare(partial(stream.send, done))
        event = event_of(message)
        if event is None:
            return  # The message is not for the policy, or comes from a later release.
        if isinstance(event, LeaderUpdate):
            self.update = event
            self._flushing = self._flushing and event.leads
        if isinstance(event, Flush):
            self._flushing = True
        self._submit(event)


def event_of(message: pb.FromHad) -> Event | None:
    """Return the message as an event, or None if the message is not for the policy.

    Raise ProtocolError if a field is invalid.
    """

    def number(value: int, what: str) -> int:
        return bounded(value, what, MAX_NUMBER)

    match message.WhichOneof("message"):
        case "told":
            return LEADER_UPDATE.take(message.told)
        case "prepare":
            ask = message.prepare
            known = take_version(ask.known) if ask.HasField("known") else None
            term, after = Term(number(ask.term, "term")), Term(number(ask.after, "after"))
            rival_at = Millis(number(ask.rival_at, "rival_at")) or None
            return Prepare(number(ask.id, "id"), term, known, after, rival_at)
        case "flush":
            flush = message.flush
            successor = Name(text(flush.successor, "successor")) if flush.successor else None
            term, has_patience = Term(number(flush.term, "term")), flush.HasField("patience_ms")
            patience = Millis(number(flush.patience_ms, "patience")) if has_patience else None
            return Flush(number(flush.id, "id"), term, successor, patience)
        case "cancel":
            return Unwanted(number(message.cancel.id, "id"))
    return None


class HadStream:
    """One open stream to HAD. It queues messages, and sends the counters as a heartbeat."""

    def __init__(self, stream: Any, counts: Callable[[], pb.Counts]) -> None:
        self._stream = stream
        self._counts = counts
        self._waiting: deque[pb.ToHad] = deque()
        self._replica: Replica | None = None
        self._wanted = asyncio.Event()
        self._ended = asyncio.Event()

    def report(self, replica: Replica) -> None:
        """Queue a report. It replaces an earlier report that has not been sent yet."""
        self._replica = replica
        self._wanted.set()

    def send(self, message: pb.ToHad) -> None:
        self._waiting.append(message)
        self._wanted.set()
        if len(self._waiting) > MAX_WAITING:
            self.end()

    def end(self) -> None:
        self._ended.set()

    async def run(self, take: Callable[[bytes], None]) -> None:
        """Pass incoming messages to `take`, and send queued ones, until the stream ends.

        A ProtocolError of `take` is passed on.
        """
        loop = asyncio.get_running_loop()
        ended = loop.create_task(self._ended.wait())
        reader = loop.create_task(self._read_all(take))
        writer = loop.create_task(self._write_all())
        tasks = (ended, reader, writer)
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            # Let a running write finish. After a cancelled write, gRPC cannot send the status of
            # the call.
            self._ended.set()
            self._wanted.set()
            await asyncio.wait((writer,), timeout=LAST_WRITE_SECONDS)
            for task in tasks:
                task.cancel()
            outcomes = await asyncio.gather(*tasks, return_exceptions=True)
        for outcome in outcomes:
            if isinstance(outcome, Exception) and not isinstance(outcome, STREAM_ERRORS):
                raise outcome

    async def _read_all(self, take: Callable[[bytes], None]) -> None:
        while True:
            data = await self._stream.read()
            if not isinstance(data, bytes) or self._ended.is_set():
                return
            take(data)

    async def _write_all(self) -> None:
        loop = asyncio.get_running_loop()
        counts_at = loop.time() + HEARTBEAT_SECONDS
        while not self._ended.is_set():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(HEARTBEAT_SECONDS):
                    await self._wanted.wait()
            # The counters are sent even if other messages keep the stream busy.
            if loop.time() >= counts_at:
                counts_at = loop.time() + HEARTBEAT_SECONDS
                await self._write(pb.ToHad(counts=self._counts()))
            self._wanted.clear()
            # A report must arrive before the answer that depends on it.
            replica, self._replica = self._replica, None
            if replica is not None:
                await self._write(pb.ToHad(replica=REPLICA.put(replica)))
            while self._waiting:
                await self._write(self._waiting.popleft())

    async def _write(self, message: pb.ToHad) -> None:
        await self._stream.write(message.SerializeToString())
