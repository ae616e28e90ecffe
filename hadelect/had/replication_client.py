"""HAD's connection to the replication daemon on the same host: one stream over a Unix socket.

1. Either side may restart alone. Unanswered requests are sent again. Each stream begins with what
   the replication daemon must know about the leadership.
2. The replication daemon sends a message every second. After OVERDUE_SECONDS without a message,
   this member's copy is reported as not ready, and with a lag above 0. The copy keeps its version.
   After SILENT_SECONDS, the daemon is reported as not answering.
3. Every request gets an outcome: done, failed, or unknown because the daemon is silent.
4. The daemon's messages are checked like those from the network. An invalid message ends the
   stream, but not this process.
5. The daemon copies to the head nodes that the pool has agreed on. Each head node announces the
   address of its own replication daemon. Until then, its address in REPLICATION_LIST is used.
6. If no replication daemon answers when the leader resigns, a temporary one is started
   (stand_in.py).
7. Until the daemon has reported its copy, it is either starting or down. A restart is advised only
   if the daemon is not starting, and has had the time to come back by itself.
8. A planned stop begins with the request to compare the files. That request is held back while a
   standby is still catching up, and the scheduler serves users meanwhile.
"""

import asyncio
import contextlib
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any, Protocol

import grpc
import grpc.aio
from google.protobuf.message import DecodeError

from hadelect.config.daemon_advice import how_to
from hadelect.config.model import Config
from hadelect.core.effects import Cancel, Run
from hadelect.core.events import (
    ActionFinished,
    ControlleeChanged,
    Event,
    Received,
    ReplicaChanged,
    ReplicationLogged,
)
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.messages import Hello
from hadelect.core.queries.copies import reported_copy
from hadelect.core.replication.versions import Replica
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.scheduler import planned_stop
from hadelect.core.scheduler.start_gate import UNKNOWN_YET, leader_update, prepare
from hadelect.core.state import State
from hadelect.core.texts.pool_name import REPLICATION_UNIT
from hadelect.core.vocabulary import ActionKind, ControlleeState, Millis, Name, Outcome, Rules
from hadelect.had.driver import Driver, Observer
from hadelect.had.stand_in import StandIn
from hadelect.net.fields import ProtocolError, words
from hadelect.net.redial import backoff, redial
from hadelect.net.transport import STREAM_ERRORS, StreamEnded, connect, reason
from hadelect.net.wire import LEADER_UPDATE, REPLICA, put_version
from hadelect.pb import replication_pb2 as pb
from hadelect.state_dir.replication_progress import DaemonProgress

FOLLOW = "/hadelect.v1.Local/Follow"
PROTOCOL = 1
OVERDUE_SECONDS = 1.2
SILENT_SECONDS = 3.0
# A planned stop waits for the replication daemon to compare the files, until that daemon has made
# no progress for this long. The scheduler serves users meanwhile.
COMPARE_SECONDS = 5.0
# The same limit for a daemon that is starting, such as a temporary one.
STAND_IN_SECONDS = 15.0
# The scheduler serves on for at most this long after a standby's daemon has started. A standby that
# is still behind by then catches up only once the scheduler has stopped writing.
CATCH_UP_SECONDS = 300.0
LONGEST_BACKOFF = 1.0  # At most this many seconds pass between two attempts to connect.
LOOK_SECONDS = 0.5  # While the daemon does not report, we look this often whether it is starting.
RESTART_SECONDS = planned_stop.RESTART_MS / 1000
STARTING = ReportedFault(
    FaultName.MEMBER_STARTING,
    "the replication daemon is still starting, which takes a while if the state has many files,"
    " or if its disk is still being mounted",
)


class Unanswered(Exception):
    """A stream to the replication daemon has failed before the daemon sent any message."""


class Counting(Protocol):
    """Shows the replication daemon's counters in HAD's metrics."""

    def count(self, counts: pb.Counts) -> None: ...


@frozen_struct
class ClientDeps:
    rules: Callable[[], Rules]
    socket: Path
    flush_seconds: Callable[[], float]
    state: Callable[[], State]
    # The address in REPLICATION_LIST of each head node, including this one.
    listed: Mapping[Name, str]
    progress: DaemonProgress
    stand_in: StandIn | None = None


class ReplicationClient(Observer):
    """Connects the core to the replication daemon on this host. Run `keep` as a task."""

    def __init__(self, deps: ClientDeps, hear: Callable[[Event], None], counting: Counting) -> None:
        self._deps = deps
        self._hear = hear
        self._counting = counting
        # The daemon's last report about this member's copy.
        self._reported = UNKNOWN_YET
        # What the core was last told about this member's copy.
        self._replica = UNKNOWN_YET
        # The messages for the present stream, or None if there is no stream.
        self._outbox: asyncio.Queue[pb.FromHad] | None = None
        # The last messages of these kinds on this stream. They are sent again only if they change.
        self._update: pb.Told | None = None
        self._daemons: pb.Daemons | None = None
        self._addresses = dict(deps.listed)
        self._answers = False  # Whether the daemon has answered on this stream.
        self._asked: dict[int, Run] = {}
        self._held_back: set[int] = set()  # The ids of the requests that are not sent yet.
        self._limits: dict[int, asyncio.Task[None]] = {}
        self._has_reported = False  # Whether the daemon has reported its copy on this stream.
        self._is_starting = False
        # When the daemon was last known to run or to start. At first, when this member started.
        self._alive_at = asyncio.get_running_loop().time()
        self._copied_at = -math.inf

    def seconds_since_copying(self) -> float:
        """Return 0 while a planned stop waits for the comparison or the copy of the files."""
        return 0 if self._limits else asyncio.get_running_loop().time() - self._copied_at

    # --- For the driver ---

    def run(self, effect: Run) -> None:
        """Send a request of the core, now or once there is a stream. ActionFinished answers it."""
        self._asked[effect.id] = effect
        loop = asyncio.get_running_loop()
        if effect.action is ActionKind.COMPARE_STATE and (name := self._standby_to_await()):
            self._held_back.add(effect.id)
            text = f"the scheduler serves on until the copy on {name} has caught up"
            loop.call_soon(self._hear, ReplicationLogged(text, warning=False))
        elif self._outbox is not None:
            self._tell(self._deps.state())
            self._send(self._request_for(effect))
        if effect.action is ActionKind.FLUSH_STATE:
            self._limits[effect.id] = loop.create_task(self._limit_last_copy(effect.id))
        if effect.action is ActionKind.COMPARE_STATE:
            limit = self._limit_comparison(effect.id, is_held_back=effect.id in self._held_back)
            self._limits[effect.id] = loop.create_task(limit)
        loop.call_later(SILENT_SECONDS, self._look_again, effect.id)

    def cancel(self, effect: Cancel) -> None:
        if self._pop_request(effect.id) is not None:
            self._send(self._envelope(cancel=pb.Cancel(id=effect.id)))

    def hears(self, rules: Rules, state: State, event: Event, now: Millis) -> None:
        match event:
            case Received(sender, Hello() as hello) if hello.replication:
                self._addresses[sender] = hello.replication
            case ControlleeChanged(state=ControlleeState.STOPPED):
                self._held_back.clear()  # Nobody is served any more.

    def stepped(self, old: State, new: State) -> None:
        if self._outbox is not None:
            self._tell(new)
        self._follow_leaving(new)

    def _follow_leaving(self, state: State) -> None:
        """Start a stand-in if this leader resigns and no replication daemon answers.

        If the leader has also lost its majority, stop waiting for the comparison of the files, so
        that the core stops the scheduler before the lease ends.
        """
        needed = planned_stop.needs_daemon(state)
        if self._deps.stand_in is not None:
            self._deps.stand_in.follow(needed=needed, answers=self._answers)
        if needed and planned_stop.lacks_majority(self._deps.rules(), state):
            for run in [*self._asked.values()]:
                if run.action is ActionKind.COMPARE_STATE:
                    self._end(run.id, Outcome.UNKNOWN, "the lease is running out")

    def _tell(self, state: State) -> None:
        """Tell the replication daemon of changes in the list of head nodes or in the leadership."""
        daemons = self._all_daemons()
        if daemons != self._daemons:
            self._daemons = daemons
            self._send(self._envelope(daemons=daemons))
        update = LEADER_UPDATE.put(leader_update(self._deps.rules(), state))
        if update != self._update:
            self._update = update
            self._send(self._envelope(told=update))

    def _all_daemons(self) -> pb.Daemons:
        rules = self._deps.rules()
        daemons = [
            pb.Daemon(member=name, seat=rules.term_offset(name), address=self._address(name))
            for name in rules.identity.members
        ]
        return pb.Daemons(daemons=daemons)

    def _address(self, name: Name) -> str:
        """Return the address of the replication daemon of the head node `name`.

        If that head node has announced no address and is not in REPLICATION_LIST, assume this
        member's own port. Most pools use the same port on all hosts.
        """
        host, port = name.rpartition(":")[0], self._deps.listed[self._deps.rules().me]
        return self._addresses.get(name) or f"{host}:{port.rpartition(':')[2]}"

    # --- Requests ---

    def _request_for(self, run: Run) -> pb.FromHad:
        if run.action is ActionKind.FLUSH_STATE:
            patience = planned_stop.patience_ms(self._deps.rules(), self._deps.state())
            to = run.new or ""
            flush = pb.Flush(id=run.id, term=run.term, successor=to, patience_ms=patience)
            return self._envelope(flush=flush)
        if run.action is ActionKind.COMPARE_STATE:
            return self._envelope(compare=pb.Compare(id=run.id))
        asked = prepare(self._deps.rules(), self._deps.state(), run)
        known = put_version(asked.known)
        message = pb.Prepare(
            id=run.id, term=run.term, known=known, after=asked.after, rival_at=asked.rival_at
        )
        return self._envelope(prepare=message)

    def stop_waiting(self, because: str) -> None:
        """End all open requests with an unknown outcome. The daemon may still carry them out."""
        for number in tuple(self._asked):
            self._end(number, Outcome.UNKNOWN, because)

    async def _limit_last_copy(self, number: int) -> None:
        """Cancel and fail the request to copy the scheduler's last writes, once that is stuck."""
        seconds = self._deps.flush_seconds()
        await self._until_stuck_for(seconds)
        self._send(self._envelope(cancel=pb.Cancel(id=number)))
        limit = f"no progress in {seconds:g} s (REPLICATION_FLUSH_TIMEOUT)"
        self._end(number, Outcome.FAILED, limit)

    async def _until_stuck_for(self, seconds: float) -> None:
        """Wait until the daemon's work, a stand-in's start and a peer's fetch all stand still."""
        used_ns, percent = self._stand_in_ns(), self._fetched_percent()
        while True:
            await self._deps.progress.until_idle_for(seconds)
            before = used_ns, percent
            # A fetch that fails and begins again is no progress.
            used_ns, percent = self._stand_in_ns(), max(percent, self._fetched_percent())
            if (used_ns, percent) == before:
                return

    def _stand_in_ns(self) -> int:
        """Return the processor time of a stand-in that does not answer yet, or else 0."""
        stand_in = self._deps.stand_in
        return stand_in.used_ns if stand_in is not None and not self._answers else 0

    def _fetched_percent(self) -> int:
        copies = map(reported_copy, self._deps.state().peers)
        return max((copy.fetched_percent or 0 for copy in copies if copy), default=0)

    async def _limit_comparison(self, number: int, *, is_held_back: bool) -> None:
        """Stop waiting for the comparison of the files if the replication daemon hangs.

        The comparison only makes the later copy quicker, so the stop goes on without it.
        """
        if is_held_back:
            await self._send_after_catch_up(number)
        stand_in = self._deps.stand_in
        await self._deps.progress.until_idle_for(COMPARE_SECONDS)
        # Wait longer for a daemon that starts. If it missed the scheduler's exit, it could not tell
        # that the last writes are the scheduler's, and would have to make a saved copy.
        if self._is_starting or (stand_in is not None and stand_in.is_coming):
            await self._until_stuck_for(STAND_IN_SECONDS)
        self._end(number, Outcome.UNKNOWN, "the state files were not compared in time")

    def _standby_to_await(self) -> Name | None:
        return planned_stop.standby_to_await(self._deps.rules(), self._deps.state())

    async def _send_after_catch_up(self, number: int) -> None:
        loop = asyncio.get_running_loop()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CATCH_UP_SECONDS) as limit:
                while number in self._held_back and (name := self._standby_to_await()):
                    copy = reported_copy(self._deps.state().peer(name))
                    if copy is not None and copy.problem.name == FaultName.MEMBER_STARTING:
                        limit.reschedule(loop.time() + CATCH_UP_SECONDS)
                    await asyncio.sleep(LOOK_SECONDS)
        self._held_back.discard(number)
        self._send(self._request_for(self._asked[number]))

    def _look_again(self, number: int) -> None:
        """End the request with an unknown outcome if the replication daemon does not answer.

        A daemon that answers may take as long as it needs. If a temporary daemon is starting, check
        again later.
        """
        if self._answers or number not in self._asked:
            return
        stand_in = self._deps.stand_in
        if stand_in is not None and stand_in.is_coming:
            asyncio.get_running_loop().call_later(LONGEST_BACKOFF, self._look_again, number)
        else:
            self._end(number, Outcome.UNKNOWN, self._why_no_report().text)

    def _end(self, number: int, outcome: Outcome, because: str) -> None:
        if self._pop_request(number) is not None:
            self._hear(ActionFinished(number, outcome, because))

    def _pop_request(self, number: int) -> Run | None:
        limit = self._limits.pop(number, None)
        if limit is not None:
            limit.cancel()
            self._copied_at = asyncio.get_running_loop().time()
        self._held_back.discard(number)
        return self._asked.pop(number, None)

    # --- The stream ---

    async def keep(self) -> None:
        """Connect to the replication daemon again and again, until the task is cancelled."""
        watching = asyncio.create_task(self._watch_start())
        try:
            while True:
                await redial(self._connect_once, (Unanswered,), backoff(LONGEST_BACKOFF))
        finally:
            watching.cancel()

    async def _watch_start(self) -> None:
        """Keep telling the core why the daemon does not report: it is starting, or it is down."""
        while True:
            await asyncio.sleep(LOOK_SECONDS)
            if self._has_reported:
                continue
            signs = await self._deps.progress.signs()
            self._is_starting = signs.is_starting and not self._has_reported
            if self._is_starting:
                self._alive_at = asyncio.get_running_loop().time()
            if not self._has_reported:
                self._tell_of_no_report()

    async def _connect_once(self) -> None:
        """Open one stream to the replication daemon, and use it until it ends.

        Raises Unanswered if the stream fails before the daemon has sent a message.
        """
        task = asyncio.current_task()
        # gRPC swallows the task's cancellation if it comes during a call, so raise it here.
        if task is not None and task.cancelling():
            raise asyncio.CancelledError
        options = [("grpc.use_local_subchannel_pool", 1)]
        async with grpc.aio.insecure_channel(f"unix:{self._deps.socket}", options) as channel:
            # Responses stay bytes, so that this member can check them.
            serialize = pb.FromHad.SerializeToString
            follow: Any = channel.stream_stream(FOLLOW, request_serializer=serialize)
            self._begin()
            try:
                await self._in_time(connect(channel))
                await self._listen(follow(self._outgoing()))
            except (*STREAM_ERRORS, StreamEnded, TimeoutError, ProtocolError) as error:
                if not self._answers:
                    raise Unanswered(reason(error)) from None
            finally:
                self._lost()

    async def _listen(self, call: Any) -> None:
        """Handle the replication daemon's messages until it ends the stream."""
        try:
            while isinstance(message := await self._in_time(call.read()), bytes):
                self._take(parsed(message))
                self._answers = True
        finally:
            call.cancel()

    async def _in_time(self, answer: Awaitable[object]) -> object:
        """Wait for the daemon. Raises TimeoutError if it is silent for SILENT_SECONDS."""
        overdue = asyncio.get_running_loop().call_later(OVERDUE_SECONDS, self._overdue)
        try:
            async with asyncio.timeout(SILENT_SECONDS):
                return await answer
        finally:
            overdue.cancel()

    def _begin(self) -> None:
        """Queue a new stream's first messages: head nodes, leadership, and unanswered requests."""
        self._outbox, self._update, self._daemons = asyncio.Queue(), None, None
        self._tell(self._deps.state())
        for run in self._asked.values():
            if run.id not in self._held_back:
                self._send(self._request_for(run))

    async def _outgoing(self) -> AsyncIterator[pb.FromHad]:
        outbox = self._outbox
        while outbox is not None:
            yield await outbox.get()

    def _send(self, message: pb.FromHad) -> None:
        if self._outbox is not None:
            self._outbox.put_nowait(message)

    def _envelope(self, **message: Any) -> pb.FromHad:
        rules = self._deps.rules()
        pool = rules.identity.pool
        return pb.FromHad(pool=pool, member=rules.me, protocol=PROTOCOL, **message)

    def _take(self, message: pb.ToHad) -> None:
        """Pass a message to the core or the metrics. Raises ProtocolError if it is invalid."""
        if message.HasField("replica"):
            self._reported = REPLICA.take(message.replica)
            self._has_reported, self._is_starting = True, False
        if self._has_reported:
            self._alive_at = asyncio.get_running_loop().time()
            self._changed(self._reported)  # After any message, the last report is trusted again.
        match message.WhichOneof("message"):
            case "done":
                because = words(message.done.because, "because")
                self._end(message.done.id, Outcome.DONE, because)
            case "failed":
                because = words(message.failed.because, "because")
                self._end(message.failed.id, Outcome.FAILED, because)
            case "counts":
                self._counting.count(message.counts)
            case "said":
                self._hear(
                    ReplicationLogged(words(message.said.because, "said"), message.said.warning)
                )
            case _:
                pass  # "replica" was handled above. Other kinds come from a later release.

    def _changed(self, replica: Replica, *, silent: bool = False) -> None:
        if replica != self._replica:
            self._replica = replica
            self._hear(ReplicaChanged(replica, silent))

    def _lost(self) -> None:
        """Tell the core that the replication daemon does not answer, because the stream has ended.

        Unanswered requests are sent again on the next connection. If no daemon answers in time,
        they end with an unknown outcome.
        """
        loop = asyncio.get_running_loop()
        if self._answers:
            for number in self._asked:
                loop.call_later(SILENT_SECONDS, self._look_again, number)
        self._outbox, self._answers, self._has_reported = None, False, False
        self._tell_of_no_report()

    def _tell_of_no_report(self) -> None:
        self._reported = replace(self._doubted(SILENT_SECONDS), problem=self._why_no_report())
        self._changed(self._reported, silent=True)

    def _overdue(self) -> None:
        self._changed(self._doubted(OVERDUE_SECONDS), silent=True)

    def _doubted(self, silent_seconds: float) -> Replica:
        """Return what to assume about this member's copy while the replication daemon is silent."""
        last = self._reported
        # The copy may have fallen behind during the silence.
        if last.version is not None and not last.lag_ms:
            last = replace(last, lag_ms=Millis(round(silent_seconds * 1000)))
        return replace(last, ready=False, fetched_percent=None, prepared_files=0)

    def _why_no_report(self) -> ReportedFault:
        if self._is_starting:
            return STARTING
        text = f"the replication daemon does not answer on {self._deps.socket}"
        if asyncio.get_running_loop().time() - self._alive_at >= RESTART_SECONDS:
            text += f": {how_to('restart', REPLICATION_UNIT)}, or look at its log"
        return ReportedFault(FaultName.REPLICATION_DOWN, text)


def parsed(data: bytes) -> pb.ToHad:
    try:
        return pb.ToHad.FromString(data)
    except DecodeError:
        raise ProtocolError("the message is not from a replication daemon") from None


def client_of(
    in_force: Callable[[], Config], driver: Driver, counting: Counting, stand_in: StandIn | None
) -> ReplicationClient | None:
    """Return the client, or None if this member has no replication daemon."""
    config = in_force()
    spec = config.replication
    if spec is None:
        return None

    def state() -> State:
        return driver.state

    both = zip(config.members, spec.daemons, strict=True)
    deps = ClientDeps(
        rules=lambda: driver.rules,
        socket=config.replication_socket,
        flush_seconds=lambda: (in_force().replication or spec).flush_timeout,
        state=state,
        listed={Name(member.name): daemon.name for member, daemon in both},
        progress=DaemonProgress(config.state_dir),
        stand_in=stand_in,
    )
    return ReplicationClient(deps, driver.hear, counting)
