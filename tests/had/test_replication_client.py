"""HAD's client of the replication daemon, with a scripted daemon on a real Unix socket."""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import grpc.aio
import pytest
from prometheus_client.parser import text_string_to_metric_families

from hadelect.core.effects import Cancel, Run
from hadelect.core.events import ActionFinished, Event, Received, ReplicaChanged, ReplicationLogged
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import replace
from hadelect.core.member import boot
from hadelect.core.messages import Hello
from hadelect.core.replication.versions import UNREPLICATED, Replica, Version
from hadelect.core.scheduler import planned_stop
from hadelect.core.scheduler.start_gate import leader_update
from hadelect.core.state import State
from hadelect.core.vocabulary import ActionKind, Cause, Millis, Name, Outcome, Role, Term
from hadelect.had import replication_client
from hadelect.had.replication_client import ClientDeps, ReplicationClient
from hadelect.had.telemetry.metrics import Metrics
from hadelect.net.wire import LEADER_UPDATE
from hadelect.pb import replication_pb2 as pb
from hadelect.replication.daemon.local_had import event_of
from hadelect.replication.daemon.turns import Turn
from hadelect.state_dir import replication_progress
from hadelect.state_dir.replication_progress import TURN, DaemonProgress, Signs
from tests.core.member import A, B, C, exit_event, leader_of, rules_of, with_peer

RULES = replace(rules_of(), replicates=True)
DIGEST = "ab" * 32
HELD = pb.Replica(version=pb.Version(term=64, sequence=5, digest=DIGEST), ready=True)
PREPARE = Run(7, ActionKind.PREPARE_STATE, Term(64), Cause.SILENCE, None, A)
FLUSH = Run(8, ActionKind.FLUSH_STATE, Term(64), Cause.HANDOVER, A, B)


def as_bytes(said: Any) -> bytes:
    data: bytes = said if isinstance(said, bytes) else said.SerializeToString()
    return data


class ScriptedDaemon:
    """A replication daemon that notes what it is told and says what a test wants."""

    def __init__(self, socket: Path) -> None:
        self._socket = socket
        self.heard: list[pb.FromHad] = []
        self.streams: list[Any] = []
        self._server: grpc.aio.Server | None = None
        self._news = asyncio.Condition()

    async def start(self) -> None:
        server = grpc.aio.server()
        follow = grpc.stream_stream_rpc_method_handler(
            self._follow,
            request_deserializer=pb.FromHad.FromString,
            response_serializer=as_bytes,
        )
        server.add_generic_rpc_handlers(
            (grpc.method_handlers_generic_handler("hadelect.v1.Local", {"Follow": follow}),)
        )
        server.add_insecure_port(f"unix:{self._socket}")
        await server.start()
        self._server = server

    async def stop(self) -> None:
        if self._server is not None:
            await self._server.stop(0)
        self.streams.clear()

    async def _follow(self, words: Any, context: Any) -> None:
        self.streams.append(context)
        async for word in words:
            async with self._news:
                self.heard.append(word)
                self._news.notify_all()

    async def say(self, said: Any) -> None:
        await self.streams[-1].write(said)

    async def wait_for_messages(self, holds: Callable[[list[pb.FromHad]], bool]) -> None:
        async with self._news, asyncio.timeout(10):
            await self._news.wait_for(lambda: holds(self.heard))

    async def wait_for_message(self, kind: str) -> pb.FromHad:
        await self.wait_for_messages(
            lambda words: any(w.WhichOneof("message") == kind for w in words)
        )
        return next(w for w in self.heard if w.WhichOneof("message") == kind)


class HadSide:
    """HAD's side: the client, and what it told the core."""

    def __init__(self, socket: Path, flush_seconds: float = 30.0) -> None:
        self.events: asyncio.Queue[Event] = asyncio.Queue()
        self.state = boot(RULES, None, same_boot=True, now=Millis(0)).state
        self.metrics = Metrics()
        listed = {A: "a:41450", B: "b:41451"}
        beside = ClientDeps(
            lambda: RULES,
            socket,
            lambda: flush_seconds,
            lambda: self.state,
            listed,
            DaemonProgress(socket.parent),
        )
        self.client = ReplicationClient(beside, self.events.put_nowait, self.metrics)

    async def next(self) -> Event:
        async with asyncio.timeout(10):
            return await self.events.get()

    async def wait_for_action_end(self) -> ActionFinished:
        while not isinstance(event := await self.next(), ActionFinished):
            pass
        return event

    async def wait_for_replica(self, wanted: Callable[[Replica], bool]) -> Replica:
        while True:
            event = await self.next()
            if isinstance(event, ReplicaChanged) and wanted(event.replica):
                return event.replica

    def count(self, name: str, **labels: str) -> float | None:
        text = self.metrics.text(RULES, self.state, Millis(0)).decode()
        samples = (one for family in text_string_to_metric_families(text) for one in family.samples)
        return next(
            (one.value for one in samples if (one.name, one.labels) == (name, labels)), None
        )


@contextlib.asynccontextmanager
async def connected(tmp_path: Path, **kinds: Any) -> AsyncIterator[tuple[HadSide, ScriptedDaemon]]:
    daemon, side = ScriptedDaemon(tmp_path / "s"), HadSide(tmp_path / "s", **kinds)
    await daemon.start()
    client_task = asyncio.create_task(side.client.keep())
    try:
        await daemon.wait_for_message("told")
        yield side, daemon
    finally:
        client_task.cancel()
        await asyncio.gather(client_task, return_exceptions=True)
        await daemon.stop()


async def test_each_change_of_the_copy_and_each_log_line_becomes_one_event(tmp_path: Path) -> None:
    async with connected(tmp_path) as (side, daemon):
        await daemon.say(pb.ToHad(replica=HELD))
        await daemon.say(pb.ToHad(replica=HELD))
        await daemon.say(pb.ToHad(said=pb.Said(because="a line is aside", warning=True)))
        expected = Replica(Version(Term(64), 5, DIGEST), ready=True)
        assert await side.next() == ReplicaChanged(expected)
        assert await side.next() == ReplicationLogged("a line is aside", warning=True)


@pytest.mark.parametrize(
    "answer, outcome",
    [
        (pb.ToHad(done=pb.Done(id=7, because="12 s lost")), (Outcome.DONE, "12 s lost")),
        (pb.ToHad(failed=pb.Failed(id=7, because="no room")), (Outcome.FAILED, "no room")),
    ],
)
async def test_an_action_ends_as_the_daemon_says(
    tmp_path: Path, answer: pb.ToHad, outcome: tuple[Outcome, str]
) -> None:
    """The daemon must learn that this member leads before it gets the request."""
    async with connected(tmp_path) as (side, daemon):
        side.state = leader_of(rules_of(), B).state
        side.client.run(PREPARE)
        asked = (await daemon.wait_for_message("prepare")).prepare
        assert (asked.id, asked.term) == (7, 64)
        told = pb.Told(leader=A, term=64, leads=True, started=True, since=side.state.since)
        told.has_only_tried = told.is_certain = True
        told.mark.CopyFrom(pb.StateMark(term=64, state_id=UNREPLICATED))
        assert daemon.heard[-2].told == told
        assert (daemon.heard[-1].pool, daemon.heard[-1].member) == ("pool", A)
        await daemon.say(answer)
        assert await side.wait_for_action_end() == ActionFinished(7, *outcome)


@pytest.mark.parametrize("rival_at", [None, 5_000])
async def test_the_daemon_learns_when_a_second_leader_was_heard(tmp_path, rival_at) -> None:
    async with connected(tmp_path) as (side, daemon):
        state = leader_of(rules_of(), B).state
        leading = replace(state.leading, rival_since=rival_at, rival_at=5_000)
        side.state = replace(state, leading=leading)
        side.client.run(PREPARE)
        assert event_of(await daemon.wait_for_message("prepare")).rival_at == rival_at


async def test_a_change_of_leader_is_told_once(tmp_path: Path) -> None:
    async with connected(tmp_path) as (side, daemon):
        member = leader_of(rules_of(), B)
        side.client.stepped(side.state, member.state)
        side.client.stepped(member.state, member.state)
        await daemon.wait_for_messages(lambda words: len(words) == 3)
        assert daemon.heard[2].told.leads


async def test_the_daemon_is_told_the_members(tmp_path: Path) -> None:
    """A peer's address comes from its Hello, or else from REPLICATION_LIST.

    A peer that has neither is assumed to use the same port as our own replication daemon.
    """
    async with connected(tmp_path) as (side, daemon):
        told = daemon.heard[0].daemons.daemons
        assert [(one.member, one.seat, one.address) for one in told] == [
            (A, 0, "a:41450"),
            (B, 1, "b:41451"),
            (C, 2, f"{C.rpartition(':')[0]}:41450"),
        ]
        hello = Hello(RULES.identity, "1", "life", replication="elsewhere:7")
        silent = Hello(RULES.identity, "1", "life")
        for sender, said in ((B, silent), (C, hello), (C, silent)):
            side.client.hears(RULES, side.state, Received(sender, said), Millis(0))
        side.client.stepped(side.state, side.state)
        await daemon.wait_for_messages(
            lambda words: words[-1].HasField("daemons") and len(words) > 2
        )
        told = daemon.heard[-1].daemons.daemons
        assert [one.address for one in told] == ["a:41450", "b:41451", "elsewhere:7"]


async def test_a_daemon_that_was_restarted_is_asked_again(tmp_path: Path) -> None:
    async with connected(tmp_path) as (side, daemon):
        await daemon.say(pb.ToHad(replica=HELD))
        await side.wait_for_replica(lambda copy: copy.ready)
        side.client.run(PREPARE)
        await daemon.wait_for_message("prepare")
        await daemon.stop()
        lost = await side.wait_for_replica(lambda copy: bool(copy.problem))
        assert lost.version == Version(Term(64), 5, DIGEST)
        assert not lost.ready
        assert lost.problem.name == FaultName.REPLICATION_DOWN
        daemon.heard.clear()
        await daemon.start()
        assert (await daemon.wait_for_message("prepare")).prepare.id == 7
        kinds = [word.WhichOneof("message") for word in daemon.heard]
        assert kinds == ["daemons", "told", "prepare"]
        await daemon.say(pb.ToHad(done=pb.Done(id=7)))
        assert (await side.wait_for_action_end()).outcome is Outcome.DONE


async def test_without_a_daemon_an_action_ends_unknown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replication_client, "SILENT_SECONDS", 0.2)
    side = HadSide(tmp_path / "s")
    client_task = asyncio.create_task(side.client.keep())
    side.client.run(PREPARE)
    assert (await side.wait_for_action_end()).outcome is Outcome.UNKNOWN
    client_task.cancel()
    await asyncio.gather(client_task, return_exceptions=True)


async def test_the_client_ends_even_if_grpc_swallows_its_cancellation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A cancellation is lost if it arrives while a gRPC call begins."""
    reads = asyncio.Event()

    async def swallow(*_: Any) -> None:
        reads.set()
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(3600)

    monkeypatch.setattr(replication_client, "connect", swallow)
    client_task = asyncio.create_task(HadSide(tmp_path / "s").client.keep())
    await reads.wait()
    client_task.cancel()
    done, _ = await asyncio.wait([client_task], timeout=60)
    assert done


async def test_a_connected_but_silent_daemon_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A frozen daemon keeps its connections open."""
    monkeypatch.setattr(replication_client, "OVERDUE_SECONDS", 60)
    monkeypatch.setattr(replication_client, "SILENT_SECONDS", 60)
    async with connected(tmp_path) as (side, daemon):
        await daemon.say(pb.ToHad(replica=HELD))
        await side.wait_for_replica(lambda copy: copy.ready)
        monkeypatch.setattr(replication_client, "SILENT_SECONDS", 0.2)
        await daemon.say(pb.ToHad(replica=HELD))
        lost = await side.wait_for_replica(lambda copy: not copy.ready)
        assert "does not answer" in lost.problem.text


async def test_a_copy_is_not_ready_while_its_daemon_is_overdue(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(replication_client, "OVERDUE_SECONDS", 0.2)
    monkeypatch.setattr(replication_client, "SILENT_SECONDS", 60)
    async with connected(tmp_path) as (side, daemon):
        await daemon.say(pb.ToHad(replica=HELD))
        reported = await side.wait_for_replica(lambda copy: copy.ready)
        doubted = Replica(reported.version, lag_ms=Millis(200))
        assert await side.next() == ReplicaChanged(doubted, silent=True)
        await daemon.say(pb.ToHad(counts=pb.Counts()))
        assert await side.next() == ReplicaChanged(reported)


async def test_a_flush_fails_and_is_cancelled_after_its_timeout(tmp_path: Path) -> None:
    async with connected(tmp_path, flush_seconds=0.1) as (side, daemon):
        side.client.run(FLUSH)
        assert (await daemon.wait_for_message("flush")).flush == pb.Flush(
            id=8, term=64, successor=B, patience_ms=0
        )
        assert (await daemon.wait_for_message("cancel")).cancel.id == 8
        ran = await side.wait_for_action_end()
        assert (ran.outcome, ran.because) == (
            Outcome.FAILED,
            "no progress in 0.1 s (REPLICATION_FLUSH_TIMEOUT)",
        )


async def test_a_comparison_without_an_answer_ends_as_unknown(tmp_path: Path, monkeypatch) -> None:
    """A daemon that does not answer must not block a stop."""
    monkeypatch.setattr("hadelect.had.replication_client.COMPARE_SECONDS", 0.1)
    async with connected(tmp_path) as (side, _):
        side.client.run(Run(9, ActionKind.COMPARE_STATE, FLUSH.term, FLUSH.cause))
        ran = await side.wait_for_action_end()
        assert (ran.id, ran.outcome) == (9, Outcome.UNKNOWN)


async def test_the_answer_to_a_cancelled_action_is_ignored(tmp_path: Path) -> None:
    async with connected(tmp_path) as (side, daemon):
        side.client.run(PREPARE)
        side.client.cancel(Cancel(7))
        side.client.cancel(Cancel(99))
        assert (await daemon.wait_for_message("cancel")).cancel.id == 7
        await daemon.say(pb.ToHad(done=pb.Done(id=7)))
        await daemon.say(pb.ToHad(replica=HELD))
        assert isinstance(await side.next(), ReplicaChanged)


@pytest.mark.parametrize(
    "junk",
    [
        b"\xff\xff",
        pb.ToHad(replica=pb.Replica(version=pb.Version(term=1, sequence=1, digest="x"))),
        pb.ToHad(failed=pb.Failed(id=7, because="x" * 9999)),
    ],
)
async def test_junk_ends_the_stream_and_the_next_stream_works(tmp_path: Path, junk: Any) -> None:
    async with connected(tmp_path) as (side, daemon):
        await daemon.say(pb.ToHad(replica=HELD))
        await side.wait_for_replica(lambda copy: copy.ready)
        daemon.heard.clear()
        await daemon.say(junk)
        await side.wait_for_replica(lambda copy: not copy.ready)
        await daemon.wait_for_message("told")
        await daemon.say(pb.ToHad())  # A message of a later release looks like this.
        await daemon.say(pb.ToHad(replica=HELD))
        await side.wait_for_replica(lambda copy: copy.ready)


async def test_the_counters_continue_over_restarts_of_the_daemon(tmp_path: Path) -> None:
    """A smaller count means that the daemon was restarted."""
    async with connected(tmp_path) as (side, daemon):
        for counts in (
            pb.Counts(bytes_in=10, bytes_out=3, conflicts=1, asides=1, refused={"rot": 2}),
            pb.Counts(bytes_in=15, bytes_out=3, conflicts=1, asides=1),
            pb.Counts(bytes_in=4, conflicts=1, asides=1, alarming_asides=1, refused={"rot": 1}),
        ):
            await daemon.say(pb.ToHad(counts=counts))
        await daemon.say(pb.ToHad(replica=HELD))
        await side.next()
        assert side.count("hadelect_replica_bytes_total", direction="in") == 19
        assert side.count("hadelect_replica_bytes_total", direction="out") == 3
        assert side.count("hadelect_replica_conflicts_total") == 1
        assert side.count("hadelect_replica_refused_total", what="rot") == 3
        assert side.count("hadelect_replica_asides") == 1
        assert side.count("hadelect_replica_asides_alarming") == 1


def test_a_silent_leader_is_still_reported_unless_we_reach_a_majority_without_it() -> None:
    state: State = boot(RULES, None, same_boot=True, now=Millis(0)).state
    followed = replace(state, role=Role.PASSIVE, leader=Name(B), term=Term(65))
    heard = replace(followed, patience_until=Millis(state.now + 1))
    assert LEADER_UPDATE.put(leader_update(RULES, heard)) == pb.Told(
        leader=B, term=65, mark=pb.StateMark()
    )
    # A member that reaches no peer may be cut off itself.
    silent = replace(followed, patience_until=Millis(state.now))
    assert LEADER_UPDATE.put(leader_update(RULES, silent)) == pb.Told(
        leader=B, term=65, mark=pb.StateMark()
    )
    among_us = with_peer(silent, replace(silent.peer(Name(C)), heard_at=silent.now))
    assert LEADER_UPDATE.put(leader_update(RULES, among_us)) == pb.Told(
        term=65, mark=pb.StateMark()
    )


async def test_a_starting_daemon_is_called_so_until_it_reports_or_hangs(tmp_path, monkeypatch):
    monkeypatch.setattr(replication_client, "LOOK_SECONDS", 0.01)
    monkeypatch.setattr(replication_client, "RESTART_SECONDS", 0)
    turn = Turn(tmp_path, pytest.fail)
    async with connected(tmp_path) as (side, daemon):
        await daemon.say(pb.ToHad(counts=pb.Counts()))
        await side.wait_for_replica(lambda copy: copy.problem == replication_client.STARTING)
        os.utime(tmp_path / TURN, (0, 0))
        hung = await side.wait_for_replica(lambda copy: copy.problem != replication_client.STARTING)
        assert "`systemctl restart hadelect-replication`" in hung.problem.text
        await daemon.say(pb.ToHad(replica=HELD))
        await side.wait_for_replica(lambda copy: copy.ready and not copy.problem)
    turn.give_back()


async def test_a_daemon_that_has_just_ended_gets_the_time_to_come_back(tmp_path, monkeypatch):
    monkeypatch.setattr(replication_client, "RESTART_SECONDS", 3600)
    async with connected(tmp_path) as (side, daemon):
        await daemon.stop()
        lost = await side.wait_for_replica(lambda copy: bool(copy.problem))
        assert lost.problem.text == f"the replication daemon does not answer on {tmp_path / 's'}"


async def test_a_comparison_is_awaited_while_the_daemon_makes_progress(tmp_path, monkeypatch):
    signs = [Signs(idle_seconds=0)] * 3
    monkeypatch.setattr(replication_progress, "read", lambda _: signs.pop() if signs else Signs())
    monkeypatch.setattr(replication_client, "COMPARE_SECONDS", 0.001)
    side = HadSide(tmp_path / "s")
    side.client.run(Run(9, ActionKind.COMPARE_STATE, FLUSH.term, FLUSH.cause))
    assert side.client.seconds_since_copying() == 0
    await side.wait_for_action_end()
    assert not signs


@pytest.mark.parametrize("sign", ["_stand_in_ns", "_fetched_percent"])
async def test_the_last_copy_is_awaited_while_a_start_or_a_fetch_goes_on(
    tmp_path, monkeypatch, sign
):
    rising = [50, 40, 30, 20, 10]
    async with connected(tmp_path, flush_seconds=0.001) as (side, _):
        monkeypatch.setattr(side.client, sign, lambda: rising.pop() if rising else 50)
        side.client.run(FLUSH)
        assert (await side.wait_for_action_end()).outcome is Outcome.FAILED
        assert not rising


@pytest.mark.parametrize("end", ["catch-up", "exit", "time limit"])
async def test_a_planned_stop_waits_for_a_standby_that_catches_up(tmp_path, monkeypatch, end):
    behind = [B] * (3 if end == "catch-up" else 10**6)
    monkeypatch.setattr(planned_stop, "standby_to_await", lambda *_: behind and behind.pop())
    monkeypatch.setattr(replication_client, "LOOK_SECONDS", 0.001)
    if end == "time limit":
        monkeypatch.setattr(replication_client, "CATCH_UP_SECONDS", 0.01)
    async with connected(tmp_path) as (side, daemon):
        side.client.run(Run(9, ActionKind.COMPARE_STATE, FLUSH.term, FLUSH.cause))
        if end == "exit":
            side.client.hears(RULES, side.state, exit_event(64), Millis(0))
        await daemon.wait_for_message("compare")
        assert bool(behind) is (end != "catch-up")
