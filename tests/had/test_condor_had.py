"""HTCondor's own HAD at a member's address, through a stand-in that answers as its daemons do."""

import asyncio
import socket
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from hadelect.core.frozen import replace
from hadelect.schedulers.htcondor.condor_had import RUNS, is_condor_daemon_at
from tests.had.members import RunningMember, config_of, free_addresses, occupied_port
from tests.support.certificates import certify
from tests.support.ports import free_ports
from tests.support.waiting import async_wait_until

QUERY_INSTANCE = 60045


async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Answer QUERY_INSTANCE, and close the connection on any other input."""
    try:
        last, length = struct.unpack(">BI", await reader.readexactly(5))
        if last <= 10 and length == 8:
            (command,) = struct.unpack(">q", await reader.readexactly(length))
            if command == QUERY_INSTANCE:
                writer.write(struct.pack(">BI", 1, 16) + b"0123456789abcdef")
                await writer.drain()
    except EOFError, ConnectionError:
        pass
    finally:
        writer.close()


@asynccontextmanager
async def condor_had(port: int) -> AsyncIterator[None]:
    server = await asyncio.start_server(serve, "127.0.0.1", port)
    try:
        yield
    finally:
        server.close()


async def test_a_condor_daemon_is_told_apart_from_a_closed_or_silent_port() -> None:
    (port,) = free_ports(1)
    assert not await is_condor_daemon_at("127.0.0.1", port, 30)
    async with condor_had(port):
        assert await is_condor_daemon_at("127.0.0.1", port, 30)
    with occupied_port(socket.SOCK_STREAM) as silent:
        assert not await is_condor_daemon_at("127.0.0.1", silent, 0.05)


@pytest.mark.ci
@pytest.mark.parametrize("with_tls", [False, True])
async def test_a_member_that_leads_beside_condor_had_warns_until_that_daemon_is_gone(
    tmp_path: Path, with_tls: bool
) -> None:
    members = free_addresses(2)
    tls = certify(tmp_path, "IP:127.0.0.1", 99) if with_tls else None

    config = config_of(members[0], members, tmp_path)
    running = RunningMember(replace(config, arbitration="none", tls=tls))
    other, log = members[1], config.log.path
    assert log is not None

    def told() -> list[str]:
        return [text for text in running.member.status().warnings if other.name in text]

    async with condor_had(members[1].port):
        await running.start()
        await async_wait_until(lambda: told() == [f"{other.name} is not connected: {RUNS}"])
        await async_wait_until(lambda: running.member.driver.state.leading)
        beside = f"this member leads beside {other.name}: {RUNS}"
        await async_wait_until(lambda: f"warning: {beside}" in log.read_text())
        assert f"warning: {other.name} is not connected: {RUNS}" in log.read_text()
        assert "HAD_TLS_CERT" not in log.read_text()
    await async_wait_until(lambda: RUNS not in "".join(told()))
    await running.vanish()
