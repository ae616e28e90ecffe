"""Replication daemons with real sockets and stores, and with the policy of small_policy.py."""

import asyncio
import os
import queue
import socket
import threading
from contextlib import ExitStack
from pathlib import Path

import grpc
import pytest

from hadelect.core.replication.effects import Cancel, Scan
from hadelect.core.replication.events import LeaderUpdate, WorkFailure
from hadelect.core.replication.versions import Lineage
from hadelect.net.fields import ProtocolError
from hadelect.pb import replication_pb2 as pb
from hadelect.pb.replication_pb2_grpc import StateStub
from hadelect.replication.daemon.daemon import CALLS, WAITING_CALLS
from hadelect.replication.network.peers import SIZE, Seal
from hadelect.replication.network.wire import take_daemons
from tests.replication.daemons import (
    RunningDaemon,
    ScriptedHad,
    config,
    free_addresses,
    pool,
    running,
)
from tests.support.waiting import async_wait_until

MIB = 1 << 20


class Forged(Seal):
    def of_lineage(self, lineage: Lineage) -> bytes:
        return b"\0" * SIZE


@pytest.mark.full
async def test_the_leaders_writes_reach_the_standby(tmp_path: Path) -> None:
    async with pool(tmp_path) as (leader, standby), ScriptedHad(leader.daemon) as had:
        (leader.root / "spool").mkdir()
        (leader.root / "spool/job.1").write_bytes(os.urandom(3 * MIB + 17))
        await had.report_leading(7)
        await async_wait_until(lambda: standby.content() == leader.content() != {})
        (leader.root / "log").write_text("one\n")
        await async_wait_until(lambda: standby.content() == leader.content())
        await async_wait_until(
            lambda: str(standby.store.held and standby.store.held.version) == "7.2"
        )


@pytest.mark.full
async def test_zstd_sends_fewer_bytes_and_the_same_content(tmp_path: Path) -> None:
    async with (
        pool(tmp_path, compression="zstd") as (leader, standby),
        ScriptedHad(leader.daemon) as had,
    ):
        (leader.root / "text").write_bytes(b"the same line\n" * 300_000)
        (leader.root / "noise").write_bytes(os.urandom(MIB))
        await had.report_leading(7)
        await async_wait_until(lambda: standby.content() == leader.content() != {})
        assert standby.daemon.metrics.bytes_in < 2 * MIB
        now = b"hadelect_replica_lag_seconds 1.234\n"  # The value of small_policy.lag_at.
        await async_wait_until(lambda: now in standby.daemon._metrics_text())


async def test_an_altered_block_is_refused_and_counted(tmp_path: Path) -> None:
    async with pool(tmp_path) as (leader, standby), ScriptedHad(leader.daemon) as had:
        leader.store.altered = lambda piece: b"\0" + piece[1:]
        (leader.root / "job").write_bytes(b"\1" * MIB)
        await had.report_leading(7)
        await async_wait_until(lambda: standby.state.failures)
        assert standby.state.failures[0].failure is WorkFailure.PEER
        assert "wrong checksum" in standby.state.failures[0].because
        assert standby.content() == {}
        assert b'replica_refused_total{what="transfer"} 1.0' in standby.daemon._metrics_text()


async def test_cancelled_work_is_not_counted_as_ok(tmp_path: Path) -> None:
    async with pool(tmp_path, 1) as (one,):
        # Work that is cancelled while it waits for other work has not begun, and is not counted.
        await async_wait_until(lambda: not one.daemon.files._running)
        # The store's thread must not finish the scan before it is cancelled.
        is_cancelled = threading.Event()
        one.daemon.files._tools.worker.begin(is_cancelled.wait)
        one.daemon.files.begin(Scan(999))
        one.daemon.files.cancel(Cancel(999))
        asyncio.get_running_loop().call_soon(is_cancelled.set)
        counted = b'replica_work_total{result="cancelled",work="look"} 1.0'
        await async_wait_until(lambda: counted in one.daemon._metrics_text())


async def test_a_version_with_a_wrong_seal_is_refused(tmp_path: Path) -> None:
    async with pool(tmp_path) as (leader, standby), ScriptedHad(leader.daemon) as had:
        forged = Forged("test")
        leader.daemon.peers._local.seal = forged
        (leader.root / "job").write_bytes(b"\1" * MIB)
        await had.report_leading(7)
        await async_wait_until(lambda: standby.state.failures)
        assert "its signature is wrong" in standby.state.failures[0].because
        assert b'replica_refused_total{what="transfer"} 1.0' in standby.daemon._metrics_text()
        assert standby.content() == {}


@pytest.mark.full
async def test_after_an_altered_transfer_the_version_is_fetched_from_another_member(
    tmp_path: Path,
) -> None:
    async with pool(tmp_path, 3) as (leader, one, other), ScriptedHad(leader.daemon) as had:
        nonsense = iter([b"nonsense"])
        leader.store.altered = lambda piece: next(nonsense, piece)
        (leader.root / "job").write_bytes(b"\1" * MIB)
        await had.report_leading(7)
        await async_wait_until(lambda: one.content() == other.content() == leader.content() != {})
        assert len(one.state.failures + other.state.failures) == 1


async def test_nothing_is_installed_while_a_scheduler_runs(tmp_path: Path) -> None:
    async with pool(tmp_path) as (leader, standby), ScriptedHad(leader.daemon) as had:
        (leader.root / "job").write_bytes(b"x")
        with standby.scheduler_lock():
            await had.report_leading(7)
            await async_wait_until(lambda: standby.state.failures)
        assert standby.state.failures[0].failure is WorkFailure.LOCKED
        assert standby.content() == {}


async def test_daemons_with_different_keys_do_not_connect_and_both_say_why(tmp_path: Path) -> None:
    key = tmp_path / "key"
    key.write_bytes(b"0123456789abcdef")
    async with pool(tmp_path, 2) as (one, other):
        other.daemon.peers._links[one.daemon.driver.rules.me].peer_stream.end("test")  # type: ignore[union-attr]
        other.daemon.peers._sealer = type(other.daemon.peers._sealer)(
            "test", other.daemon.driver.rules.me, type(other.daemon._prepared.seal)("x", b"y" * 16)
        )
        refused = b'replica_refused_total{what="unwelcome"}'
        await async_wait_until(lambda: refused + b" 0.0" not in one.daemon._metrics_text())
        assert not one.daemon.peers.connected(other.daemon.driver.rules.me)
        for each in (one, other):
            daemon = each.daemon
            peer = daemon.driver.rules.peers[0]
            await async_wait_until(lambda d=daemon, p=peer: "another key" in d.peers.trouble(p))  # type: ignore[misc]
            # The policy must learn the reason, too, because no handover can work between these two.
            await async_wait_until(lambda r=each: "another key" in r.state.no_stream)  # type: ignore[misc]


@pytest.mark.ci
async def test_a_refusal_is_logged_once_until_a_peer_connects(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("hadelect.replication.network.peers.REFUSED_SECONDS", 0.01)
    async with pool(tmp_path, 2) as (one, other):
        peers, name = other.daemon.peers, one.daemon.driver.rules.me
        ours, refusals = peers._local.pool, other.daemon.metrics.refusals
        for _ in range(2):
            peers._local.pool, enough = "another", refusals["unwelcome"] + 3
            peers._links[name].peer_stream.end("test")
            await async_wait_until(lambda enough=enough: refusals["unwelcome"] >= enough)
            peers._local.pool = ours
            await async_wait_until(lambda: peers.connected(name))
    lines = other.daemon.config.log.path.read_text().splitlines()
    assert sum("refused: " in line and "correct HAD_POOL" in line for line in lines) == 2


async def test_random_bytes_on_the_port_change_nothing(tmp_path: Path) -> None:
    async with pool(tmp_path) as (leader, standby), ScriptedHad(leader.daemon) as had:
        place = leader.daemon.spec.me
        for _ in range(20):
            with socket.create_connection((place.host, place.port)) as stranger:
                stranger.sendall(os.urandom(4096))
        (leader.root / "job").write_bytes(b"x")
        await had.report_leading(7)
        await async_wait_until(lambda: standby.content() == leader.content() != {})


@pytest.mark.ci
async def test_an_idle_daemon_keeps_sending_messages_to_had(tmp_path: Path) -> None:
    """HAD regards a daemon as dead after three seconds of silence."""
    async with pool(tmp_path) as (one, _), ScriptedHad(one.daemon) as had:
        await async_wait_until(lambda: sum(word.HasField("counts") for word in had.heard) >= 2)


@pytest.mark.full
async def test_a_busy_daemon_still_sends_its_counters_to_had(tmp_path: Path) -> None:
    async with pool(tmp_path) as (one, _), ScriptedHad(one.daemon) as had:

        def while_busy() -> bool:
            one.daemon.local.report(one.daemon.driver.replica)
            return sum(word.HasField("counts") for word in had.heard) >= 2

        await async_wait_until(while_busy)


async def test_the_stream_of_a_restarted_had_replaces_the_old_stream(tmp_path: Path) -> None:
    async with pool(tmp_path) as (leader, standby):
        async with ScriptedHad(leader.daemon) as first:
            await first.report_leading(7)
            await async_wait_until(lambda: leader.daemon.local.update.leads)
            async with ScriptedHad(leader.daemon) as second:
                await async_wait_until(lambda: leader.daemon.local.update == LeaderUpdate(None))
                await second.report_leading(71)
                # Wait, so that a slow snapshot of term 7 cannot include the file `job`.
                await async_wait_until(
                    lambda: leader.state.leads == 71 and not leader.state.working
                )
                (leader.root / "job").write_bytes(b"x")
                await async_wait_until(lambda: standby.content() == leader.content() != {})
                await second.wait_for_message(lambda word: word.replica.version.term == 71)
        await async_wait_until(lambda: not leader.daemon.local.connected)


async def test_the_had_of_another_member_is_refused(tmp_path: Path) -> None:
    async with pool(tmp_path) as (one, other), ScriptedHad(one.daemon) as had:
        had._daemon = other.daemon
        await had.report_leading(7)
        await async_wait_until(had._reader.done)
        assert "is the replication daemon of" in str(had._reader.exception())


@pytest.mark.ci
async def test_the_second_copy_catches_up_when_nothing_else_is_to_be_done(tmp_path: Path) -> None:
    async with pool(tmp_path) as (leader, standby), ScriptedHad(leader.daemon) as had:
        (leader.root / "job").write_bytes(os.urandom(3 * MIB))
        await had.report_leading(7)
        second_copy = standby.root.parent / f".{standby.root.name}.hadelect"
        await async_wait_until(
            lambda: (second_copy / "job").exists() and standby.content() == leader.content()
        )
        await async_wait_until(
            lambda: (second_copy / "job").read_bytes() == leader.content()["job"]
        )


@pytest.mark.ci
async def test_rot_is_counted_in_the_metrics(tmp_path: Path) -> None:
    async with pool(tmp_path) as (leader, standby), ScriptedHad(leader.daemon) as had:
        standby.store._parts.rot_check._rotten.append((0, b"job"))
        await had.report_leading(7)
        rot = b'replica_refused_total{what="rot"} 1.0'
        await async_wait_until(lambda: rot in standby.daemon._metrics_text())


@pytest.mark.ci
async def test_a_message_for_the_history_is_delivered_once_even_after_a_restart(
    tmp_path: Path,
) -> None:
    """A restore may happen while HAD is stopped, and its reason must still reach the history."""
    alone = config(free_addresses(1), 0, free_addresses(1), tmp_path)
    kept = alone.state_dir / "replication.unsaid"
    async with running(alone) as one:
        one.daemon.local.tell("7.2 is restored: a mistake (ann)", warning=True)
        await async_wait_until(lambda: kept.exists() and "ann" in kept.read_text())
    async with running(alone) as one:
        async with ScriptedHad(one.daemon) as had:
            await had._call.write(pb.FromHad(protocol=99).SerializeToString())
            await async_wait_until(had._reader.done)  # This HAD is refused, so it gets no message.
        async with ScriptedHad(one.daemon) as had:
            await had.report_leading(7)
            word = await had.wait_for_message(lambda word: word.HasField("said"))
            assert word.said.because.endswith("Z: 7.2 is restored: a mistake (ann)")
            assert word.said.warning
        await async_wait_until(lambda: not one.daemon.local.connected)
        async with ScriptedHad(one.daemon) as had:
            await had.report_leading(7)
            await had.wait_for_message(lambda word: word.HasField("counts"))
            assert not any(word.HasField("said") for word in had.heard)


async def test_the_daemon_stops_cleanly_when_it_cannot_start_a_thread(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This happens when the service has reached systemd's TasksMax."""

    def start(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    async with pool(tmp_path, 1, http_address=("127.0.0.1", 0)):
        monkeypatch.setattr(threading.Thread, "start", start)
    monkeypatch.undo()


# --- The members change ---


def member_list(*daemons: RunningDaemon) -> pb.Daemons:
    """Return the message with which HAD names the members."""
    return pb.Daemons(
        daemons=[
            pb.Daemon(
                member=one.daemon.driver.rules.me, seat=term_offset, address=one.daemon.spec.me.name
            )
            for term_offset, one in enumerate(daemons)
        ]
    )


@pytest.mark.full
async def test_a_daemon_follows_the_member_list_from_had(tmp_path: Path) -> None:
    """A new member that no configuration file lists gets the state; a removed one does not."""
    members, daemons = free_addresses(3), free_addresses(3)
    old = [config(members[:2], place, daemons[:2], tmp_path) for place in range(2)]
    async with (
        running(old[0]) as leader,
        running(old[1]) as standby,
        running(config(members, 2, daemons, tmp_path)) as new,
        ScriptedHad(leader.daemon) as had,
        ScriptedHad(standby.daemon) as beside,
    ):
        (leader.root / "job").write_bytes(b"1")
        await had.report_leading(7)
        await async_wait_until(lambda: standby.content() == leader.content() != {})
        assert new.content() == {}
        for one in (had, beside):
            await one.say(daemons=member_list(leader, standby, new))
        await async_wait_until(lambda: new.content() == leader.content())
        assert standby.daemon.peers.connected(new.daemon.driver.rules.me)
        await had.say(daemons=member_list(leader, new))
        gone = standby.daemon.driver.rules.me
        await async_wait_until(lambda: not leader.daemon.peers.connected(gone))
        assert gone.encode() not in leader.daemon._metrics_text()
        (leader.root / "job").write_bytes(b"2")
        await async_wait_until(lambda: new.content() == leader.content())
        lead = leader.daemon.driver.rules.me
        await async_wait_until(lambda: "is not a member" in standby.daemon.peers.trouble(lead))
        assert standby.content() == {"job": b"1"}
        await beside.say(daemons=member_list(leader, new))
        await async_wait_until(lambda: not standby.daemon.driver.rules.peers)
        await beside.say(daemons=member_list(leader, new, standby))
        await had.say(daemons=member_list(leader, new, standby))
        await async_wait_until(lambda: standby.content() == leader.content())


@pytest.mark.parametrize(
    "one, other",
    [
        (pb.Daemon(member="a:1", address="a"), pb.Daemon()),
        (pb.Daemon(member="a:1", address="a:2"), pb.Daemon(member="b:1", address="b:2")),
        (pb.Daemon(member="a:1", address="a:2"), pb.Daemon(member="a:1", address="b:2", seat=1)),
        (pb.Daemon(member="a:1", address="a:2", seat=64), pb.Daemon()),
    ],
)
def test_an_invalid_member_list_is_refused(one: pb.Daemon, other: pb.Daemon) -> None:
    with pytest.raises(ProtocolError):
        take_daemons(pb.Daemons(daemons=[one, other]))


@pytest.mark.ci
async def test_a_flood_at_the_port_does_not_close_the_socket(tmp_path: Path) -> None:
    """Calls beyond the limit are cancelled; an operator's call waits in a queue of its own."""
    async with pool(tmp_path, count=1) as (one,):
        port, path = one.daemon.spec.me.port, one.daemon.config.replication_socket
        with ExitStack() as stack:

            def connect(target: str) -> StateStub:
                channel = grpc.insecure_channel(target, [("grpc.use_local_subchannel_pool", 1)])
                grpc.channel_ready_future(stack.enter_context(channel)).result()
                return StateStub(channel)

            # Nothing is awaited until the operator has called: the daemon takes no call meanwhile.
            operator, ended = connect(f"unix:{path}"), queue.SimpleQueue()
            host = one.daemon.spec.me.host
            strangers = [connect(f"{host}:{port}") for _ in range(WAITING_CALLS // CALLS + 2)]
            flood = [stub.List.future(pb.StateRequest()) for stub in strangers * CALLS]
            for call in flood:
                call.add_done_callback(ended.put)
            assert ended.get().code() is grpc.StatusCode.CANCELLED
            asked = operator.List.future(pb.StateRequest())
            await asyncio.to_thread(asked.result)
