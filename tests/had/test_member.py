"""Members that really talk: real gRPC, UDP, Unix sockets, HTTP and files, and the real core."""

import asyncio
import json
import random
import socket
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from hadelect.config.model import Config, LogSpec
from hadelect.core.events import ReplicaChanged, ServiceChanged
from hadelect.core.frozen import replace
from hadelect.core.messages import ServiceReport
from hadelect.core.replication.versions import Replica
from hadelect.core.vocabulary import MAX_TERM, Name, Role
from hadelect.had.control import commands, watchers
from hadelect.pb.control_pb2 import (
    DrainRequest,
    ExplainRequest,
    HandoverRequest,
    HistoryReply,
    HistoryRequest,
    RestartRequest,
    StatusRequest,
)
from hadelect.pb.control_pb2_grpc import ControlStub
from tests.had.members import (
    DEADLINE,
    RunningMember,
    http_get,
    pool_of,
    tcp_channel,
    unix_channel,
    wait_for_leader,
    wait_for_stable_leader,
)
from tests.support.configs import replicating
from tests.support.faults import some_fault
from tests.support.waiting import async_wait_until

RANDOM = random.Random(51450)


@pytest.mark.ci
async def test_three_members_elect_one_leader(tmp_path: Path) -> None:
    async with pool_of(tmp_path) as pool:
        leader = await wait_for_stable_leader(pool)
        await async_wait_until(lambda: leader.supervisor.extends > 3)
        assert [r.supervisor.running is not None for r in pool] == [r is leader for r in pool]
        await async_wait_until(lambda: all(len(r.supervisor.peers) == 2 for r in pool))


@pytest.mark.ci
async def test_a_full_disk_under_the_history_is_a_warning(tmp_path: Path) -> None:
    def full(config: Config) -> Config:
        (config.state_dir / "history").symlink_to("/dev/full")
        return config

    async with pool_of(tmp_path, 1, full) as (running,):
        await wait_for_stable_leader([running])
        history, log = running.config.state_dir / "history", running.config.log.path
        warning = f"{history} cannot be written: No space left on device"
        await async_wait_until(
            lambda: any(warning in words for words in running.member.status().warnings)
        )
        assert log is not None
        history.unlink()
        await async_wait_until(
            lambda: f"warning: {history} can be written again; lines lost: 0" in log.read_text()
        )
        await async_wait_until(lambda: '"role":"LEADER"' in history.read_text())
        assert not running.member.status().warnings
        assert running.member.http_port


@pytest.mark.full
async def test_a_clean_stop_hands_over_at_once(tmp_path: Path) -> None:
    """The test's wait is shorter than LONG_LEASE, so the lease's end cannot cause the move."""
    async with pool_of(tmp_path) as pool:
        leader = await wait_for_stable_leader(pool)
        others = [r for r in pool if r is not leader]
        assert await leader.end() == 0
        await wait_for_one_leader(others)


async def wait_for_one_leader(pool: list[RunningMember]) -> None:
    await async_wait_until(lambda: sum(r.role is Role.LEADER for r in pool) == 1)


@pytest.mark.full
async def test_a_silent_leader_is_replaced(tmp_path: Path) -> None:
    async with pool_of(tmp_path) as pool:
        leader = await wait_for_leader(pool)
        await leader.vanish()
        await wait_for_one_leader([r for r in pool if r is not leader])


@pytest.mark.full
async def test_http_says_who_leads(tmp_path: Path) -> None:
    async with pool_of(tmp_path) as pool:
        leader = await wait_for_stable_leader(pool)
        for running in pool:
            assert (await http_get(running, "/leader"))[0] == (200 if running is leader else 503)
            assert (await http_get(running, "/health"))[0] == 200
            assert (await http_get(running, "/ready"))[0] == 200
            status = json.loads((await http_get(running, "/status.json"))[1])
            assert status["leader"] == leader.name
            assert status["answered_by"] == running.name
            assert len(status["members"]) == 3
            page = (await http_get(running, "/"))[1]
            assert f"leader {leader.name}" in page
            assert f"{leader.name} leads term" in page  # The page includes the text of `explain`.
            metrics = (await http_get(running, "/metrics"))[1]
            assert f"hadelect_is_leader {float(running is leader)}" in metrics
            assert 'hadelect_messages_total{direction="in",kind="Hello",result="ok"}' in metrics


async def wait_for_mismatch_metric(member: RunningMember, peer: RunningMember, value: float):
    async def is_shown() -> bool:
        _, metrics = await http_get(member, "/metrics")
        return f'hadelect_config_mismatch{{peer="{peer.name}"}} {value}' in metrics

    await async_wait_until(is_shown)


@pytest.mark.full
async def test_the_metrics_show_which_connected_peer_has_another_configuration(
    tmp_path: Path,
) -> None:
    digests = iter(("c0ffee", "c0ffee", "f00d"))
    async with pool_of(tmp_path, 3, lambda c: replace(c, digest=next(digests))) as pool:
        first, second, other = pool
        await wait_for_mismatch_metric(first, second, 0.0)
        await wait_for_mismatch_metric(first, other, 1.0)
        await other.vanish()
        await wait_for_mismatch_metric(first, other, 0.0)  # An absent peer is no mismatch.


@pytest.mark.ci
async def test_the_debug_log_has_every_message_and_the_normal_log_has_none(tmp_path: Path) -> None:
    loud = iter((True, False))

    def change(config: Config) -> Config:
        return replace(config, log=replace(config.log, debug=next(loud)))

    async with pool_of(tmp_path, 2, change) as pool:
        await wait_for_stable_leader(pool)
        log, quiet = (running.config.state_dir / "log" for running in pool)
        await async_wait_until(lambda: f"hears {pool[1].name}: " in log.read_text())
        await async_wait_until(lambda: f"; tells {pool[1].name}: " in log.read_text())
        assert "hears" not in quiet.read_text()


async def test_a_member_that_is_refused_is_a_mismatch(tmp_path: Path) -> None:
    """The peer's pool has another name, so the digest of its configuration never arrives."""
    names = iter(("one", "another"))
    async with pool_of(tmp_path, 2, lambda c: replace(c, pool=next(names))) as (first, second):
        await wait_for_mismatch_metric(first, second, 1.0)


async def test_a_subreaper_as_the_fence_is_a_warning(tmp_path: Path) -> None:
    async with pool_of(tmp_path, 1) as (running,):
        assert not running.member.status().warnings
        running.supervisor.fence_kind = "subreaper"
        (warning,) = running.member.status().warnings
        assert "may survive a failover" in warning


async def test_a_cgroup_as_the_fence_is_a_note_and_weakens_the_promise(tmp_path: Path) -> None:
    async with pool_of(tmp_path, 1, lambda c: replace(c, allow_unfenced=False)) as (running,):
        assert not running.member.status().notes
        running.supervisor.fence_kind, running.supervisor.why_weak_fence = "cgroup", "no rights"
        status = running.member.status()
        assert not status.warnings
        assert "weaker fence `cgroup` (no rights)" in status.notes[0]


@pytest.mark.ci
async def test_status_works_over_tcp_and_the_socket_but_a_command_over_tcp_is_refused(
    tmp_path: Path,
) -> None:
    async with pool_of(tmp_path) as pool:
        leader = await wait_for_stable_leader(pool)
        for channel in (unix_channel(pool[0]), tcp_channel(pool[0])):
            async with channel:
                reply = await ControlStub(channel).Status(StatusRequest())
                assert reply.leader == leader.name
        async with tcp_channel(leader) as channel:
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await ControlStub(channel).Handover(HandoverRequest())
        assert refused.value.code() is grpc.StatusCode.PERMISSION_DENIED
        assert "HAD_CONTROL_SOCKET" in str(refused.value.details())
        assert (await wait_for_stable_leader(pool)) is leader


@pytest.mark.full
async def test_a_standby_forwards_a_handover_to_the_leader(tmp_path: Path) -> None:
    async with pool_of(tmp_path) as pool:
        leader = await wait_for_stable_leader(pool)
        asked, to = (r for r in pool if r is not leader)
        async with unix_channel(asked) as channel:
            stub = ControlStub(channel)
            dry = await stub.Handover(HandoverRequest(to=to.name, dry_run=True))
            assert (dry.ok, to.name in dry.text) == (True, True)
            assert leader.role is Role.LEADER
            request = HandoverRequest(to=to.name, reason="kernel update", operator="ann")
            reply = await stub.Handover(request)
        assert reply.ok, reply.text
        assert (await wait_for_stable_leader(pool)) is to
        history = leader.config.state_dir / "history"
        await async_wait_until(lambda: "kernel update (ann)" in history.read_text())
        assert '"operator":"ann"' in history.read_text()


@pytest.mark.full
async def test_a_standby_forwards_a_restart_and_the_leader_keeps_its_term(tmp_path: Path) -> None:
    async with pool_of(tmp_path) as pool:
        leader = await wait_for_stable_leader(pool)
        asked, standby = (r for r in pool if r is not leader)
        term = leader.member.driver.state.term
        async with unix_channel(asked) as channel:
            stub = ControlStub(channel)
            request = RestartRequest(reason="new arguments", operator="ann")
            reply = await stub.Restart(request)
            assert reply.ok, reply.text
            assert reply.text == f"NEGOTIATOR runs again on {leader.name}"
            refused = await stub.Restart(RestartRequest(member=standby.name))
            assert not refused.ok
            assert f"does not run on {standby.name}: {leader.name} leads" in refused.text
        state = leader.member.driver.state
        assert (state.role, state.term, state.exits) == (Role.LEADER, term, ())
        history = leader.config.state_dir / "history"
        await async_wait_until(
            lambda: "restarts NEGOTIATOR: new arguments (ann)" in history.read_text()
        )


def replicates(config: Config) -> Config:
    """Turn replication on. No replication daemon runs, so the test sends its reports."""
    return replicating(config, log=LogSpec(path=config.state_dir / "replication.log"))


async def test_a_planned_move_waits_for_a_replication_daemon_that_returns(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A daemon that is restarted is away only briefly. If it stays away, the move is refused."""
    copy = Replica(ready=True, led=MAX_TERM)
    async with pool_of(tmp_path, 2, replicates) as pool:
        for running in pool:
            driver = running.member.driver
            await async_wait_until(lambda d=driver: "does not answer" in str(d.state.replica))  # type: ignore[misc]
            driver.hear(ReplicaChanged(copy))
        leader = await wait_for_stable_leader(pool)
        other = next(r for r in pool if r is not leader)
        driver = leader.member.driver
        apart = replace(copy, unreachable=((Name(other.name), "no answer"),))
        driver.hear(ReplicaChanged(apart))
        async with unix_channel(leader) as channel:
            stub = ControlStub(channel)
            monkeypatch.setattr(commands, "RESTART_SECONDS", 0.01)
            request = HandoverRequest(dry_run=True, wait_seconds=4 * DEADLINE)
            for refused in (await stub.Handover(request), await stub.Drain(DrainRequest())):
                assert not refused.ok
                assert "cannot connect: no answer" in refused.text
            monkeypatch.setattr(commands, "RESTART_SECONDS", DEADLINE)
            answer = asyncio.ensure_future(stub.Handover(request))
            await async_wait_until(lambda: driver._waiters)
            driver.hear(ReplicaChanged(copy))
            assert (await answer).ok


@pytest.mark.full
async def test_a_command_that_names_an_unknown_member_is_refused_with_the_reason(
    tmp_path: Path,
) -> None:
    async with pool_of(tmp_path) as pool:
        await wait_for_stable_leader(pool)
        async with unix_channel(pool[0]) as channel:
            stub = ControlStub(channel)
            handover = await stub.Handover(HandoverRequest(to="cm9:1"))
            drain = await stub.Drain(DrainRequest(member="cm9:1"))
        for reply in (handover, drain):
            assert not reply.ok
            assert "cm9:1 is not a member of this pool" in reply.text


@pytest.mark.full
async def test_a_leader_that_is_drained_through_a_standby_hands_over(tmp_path: Path) -> None:
    async with pool_of(tmp_path) as pool:
        leader = await wait_for_stable_leader(pool)
        asked = next(r for r in pool if r is not leader)
        async with unix_channel(asked) as channel:
            reply = await ControlStub(channel).Drain(DrainRequest(member=leader.name))
        assert reply.ok, reply.text
        await async_wait_until(lambda: leader.role is not Role.LEADER)
        others = [r for r in pool if r is not leader]
        await wait_for_one_leader(others)
        await async_wait_until(lambda: any(row.drained for row in asked.member.status().members))


async def test_a_deleted_control_socket_is_made_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hadelect.had.network.grpc_server.SOCKET_CHECK_SECONDS", 0.01)
    async with pool_of(tmp_path, 1) as (alone,):
        socket = alone.member.config.control_socket
        for _ in range(2):
            socket.unlink()
            await async_wait_until(socket.is_socket)
            async with unix_channel(alone) as channel:
                stub = ControlStub(channel)
                reply = await stub.Drain(DrainRequest(undrain=True), wait_for_ready=True)
            assert reply.ok, reply.text
            assert socket.stat().st_mode & 0o777 == 0o660


@pytest.mark.ci
async def test_watchers_hear_of_a_change_and_are_bounded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watchers, "MOST_WATCHERS", 2)
    async with pool_of(tmp_path) as pool:
        leader = await wait_for_stable_leader(pool)
        watched = next(r for r in pool if r is not leader)
        async with unix_channel(watched) as channel:
            stub = ControlStub(channel)
            calls = [stub.Watch(StatusRequest()) for _ in range(2)]
            assert [(await call.read()).leader for call in calls] == [leader.name] * 2
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await stub.Watch(StatusRequest()).read()
            assert refused.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
            await leader.end()
            for call in calls:
                while (await asyncio.wait_for(call.read(), DEADLINE)).leader in ("", leader.name):
                    pass
                call.cancel()
        await async_wait_until(lambda: len(watched.member.watchers) == 0)


@pytest.mark.ci
async def test_watchers_hear_of_a_fault_of_the_member_that_they_watch(tmp_path: Path) -> None:
    async with pool_of(tmp_path, 1) as (running,):
        await wait_for_stable_leader([running])
        await async_wait_until(lambda: running.member.driver.state.controllee.pid)
        _, watcher = running.member.watchers.take()
        await watcher.next()
        running.member.hear(ServiceChanged(ServiceReport(faults=(some_fault("no job starts"),))))
        news = await asyncio.wait_for(watcher.next(), DEADLINE)
        assert news.members[0].faults == ["no job starts"]


@pytest.mark.ci
async def test_the_standard_grpc_health_check_says_serving(tmp_path: Path) -> None:
    async with pool_of(tmp_path, 1) as pool:
        await wait_for_stable_leader(pool)
        async with tcp_channel(pool[0]) as channel:
            stub = health_pb2_grpc.HealthStub(channel)
            reply = await stub.Check(health_pb2.HealthCheckRequest(service=""))
        assert reply.status == health_pb2.HealthCheckResponse.SERVING


PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
JUNK = [
    RANDOM.randbytes(1),
    RANDOM.randbytes(1200),
    b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
    PREFACE + b"\xff\xff\xff\x00" + RANDOM.randbytes(64),
    PREFACE + RANDOM.randbytes(4000),
    b"",
    b'{"v":1}',
    b"[" * 1000,
]


def send_raw(address: tuple[str, int] | str, data: bytes) -> None:
    family = socket.AF_UNIX if isinstance(address, str) else socket.AF_INET
    with socket.socket(family) as link:
        link.settimeout(0.1)
        try:
            link.connect(address)
            link.sendall(data)
            link.recv(4096)
        except OSError:
            return


@pytest.mark.full
async def test_junk_on_every_port_does_not_move_the_leader(tmp_path: Path) -> None:
    async with pool_of(tmp_path) as pool:
        leader = await wait_for_stable_leader(pool)
        term = leader.member.driver.state.term
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            for data in JUNK:
                udp.sendto(data, ("127.0.0.1", leader.config.me.port))
                await asyncio.to_thread(send_raw, ("127.0.0.1", leader.config.me.port), data)
                await asyncio.to_thread(send_raw, str(leader.config.control_socket), data)
                assert leader.member.http_port
                await asyncio.to_thread(send_raw, ("127.0.0.1", leader.member.http_port), data)
        await async_wait_until(lambda: leader.message_count("refused") >= len(JUNK))
        assert (await wait_for_stable_leader(pool)) is leader
        assert leader.member.driver.state.term == term


async def reply_on_election_stream(channel: grpc.aio.Channel, data: bytes) -> object:
    call: Any = channel.stream_stream("/hadelect.v1.Election/Connect")()
    await call.write(data)
    return await call.read()


@pytest.mark.ci
async def test_junk_on_the_election_stream_is_refused_and_counted(tmp_path: Path) -> None:
    async with pool_of(tmp_path) as pool:
        leader = await wait_for_stable_leader(pool)
        before = leader.message_count("refused")
        async with tcp_channel(leader) as channel:
            for data in (RANDOM.randbytes(500), b"", b"\0" * 200_000):
                with pytest.raises(grpc.aio.AioRpcError) as refused:
                    await reply_on_election_stream(channel, data)
                assert refused.value.code() in (
                    grpc.StatusCode.INVALID_ARGUMENT,
                    grpc.StatusCode.RESOURCE_EXHAUSTED,
                )
        await async_wait_until(lambda: leader.message_count("refused") >= before + 2)
        assert (await wait_for_stable_leader(pool)) is leader


@pytest.mark.ci
async def test_every_member_explains_itself_and_its_peers(tmp_path: Path) -> None:
    async with pool_of(tmp_path) as pool:
        leader = await wait_for_stable_leader(pool)
        standby = next(r for r in pool if r is not leader)
        async with tcp_channel(standby) as channel:
            stub = ControlStub(channel)
            own = await stub.Explain(ExplainRequest())
            assert (own.role, own.leader) == ("PASSIVE", leader.name)
            assert f"{leader.name} leads term" in own.lines[0].text
            other = await stub.Explain(ExplainRequest(member=leader.name))
            assert (other.member, other.answered_by) == (leader.name, standby.name)
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await stub.Explain(ExplainRequest(member="stranger:1"))
        assert "stranger:1 is not a member of this pool" in str(refused.value.details())
        async with unix_channel(leader) as channel:
            told = await ControlStub(channel).Explain(ExplainRequest())
            assert told.lines[0].topic == "leads"


@pytest.mark.full
async def test_a_member_serves_its_history_from_a_cursor_and_survives_many_callers(
    tmp_path: Path,
) -> None:
    async with pool_of(tmp_path) as pool:
        leader = await wait_for_stable_leader(pool)
        async with tcp_channel(leader) as channel:
            stub = ControlStub(channel)

            async def became_leader() -> bool:
                return '"role":"LEADER"' in "".join((await stub.History(HistoryRequest())).lines)

            await async_wait_until(became_leader)
            reply = await stub.History(HistoryRequest())
            assert reply.member == leader.name
            again = await stub.History(HistoryRequest(cursor=reply.cursor))
            assert not set(again.lines) & set(reply.lines)
            since = await stub.History(HistoryRequest(since="9"))
            assert list(since.lines) == []
            crowd = (stub.History(HistoryRequest()) for _ in range(100))
            answers = await asyncio.gather(*crowd, return_exceptions=True)
        assert any(isinstance(answer, HistoryReply) for answer in answers)
        failed = [a for a in answers if isinstance(a, grpc.aio.AioRpcError)]
        assert all("too many" in str(error.details()) for error in failed)
