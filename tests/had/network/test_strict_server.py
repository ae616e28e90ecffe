"""No invalid call or idle connection keeps the gRPC server from serving its other callers."""

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import Any

import grpc
import grpc.aio
import pytest
import pytest_asyncio

from hadelect.net import transport
from hadelect.net.transport import strict_server
from hadelect.pb.control_pb2 import StatusReply, StatusRequest
from hadelect.pb.control_pb2_grpc import ControlServicer, ControlStub, add_ControlServicer_to_server
from tests.e2e import junk_bytes as junk
from tests.support.waiting import async_wait_until

REPLY = StatusReply(answered_by="me")


class Control(ControlServicer):
    async def Status(self, request: StatusRequest, context: Any) -> StatusReply:  # noqa: N802
        return REPLY

    async def Watch(  # noqa: N802
        self, request: StatusRequest, context: Any
    ) -> AsyncIterator[StatusReply]:
        yield REPLY
        yield REPLY


@dataclass
class Served:
    port: int = 0
    refused: list[None] = field(default_factory=list)


@pytest_asyncio.fixture
async def served() -> AsyncIterator[Served]:
    """A server with one service, on a port of the loopback."""
    served = Served()
    server = strict_server(transport.server_options(), lambda: served.refused.append(None))
    served.port = server.add_insecure_port("127.0.0.1:0")
    add_ControlServicer_to_server(Control(), server)
    await server.start()
    yield served
    await server.stop(0)


async def code_of(served: Served, path: str, request: bytes) -> grpc.StatusCode:
    async with grpc.aio.insecure_channel(f"127.0.0.1:{served.port}") as channel:
        ask: Any = channel.unary_unary(path)
        code: grpc.StatusCode = await ask(request, timeout=30).code()
        return code


async def replies_to_valid_calls(served: Served) -> list[StatusReply]:
    async with grpc.aio.insecure_channel(f"127.0.0.1:{served.port}") as channel:
        stub = ControlStub(channel)
        watched = [reply async for reply in stub.Watch(StatusRequest(), timeout=30)]
        return [await stub.Status(StatusRequest(), timeout=30), *watched]


async def test_a_method_name_that_is_not_utf8_does_not_end_the_server(served: Served) -> None:
    """One such call ends a plain grpc.aio server."""
    call = junk.call(1, "/wrong", b"").replace(b"/wrong", b"/\xff\xfe\xfd\xfc\xfb")
    reader, writer = await asyncio.open_connection("127.0.0.1", served.port)
    writer.write(junk.BEGIN + call)
    received = b""
    while not junk.ended_streams(received):
        received += await asyncio.wait_for(reader.read(4096), 30)
    writer.close()
    assert await replies_to_valid_calls(served) == [REPLY] * 3
    assert len(served.refused) == 1


async def test_an_unknown_method_is_refused_at_once(served: Served) -> None:
    assert await code_of(served, "/hadelect.v1.Control/New", b"") is grpc.StatusCode.UNIMPLEMENTED
    assert len(served.refused) == 1


@pytest.mark.parametrize("method", ["Status", "Watch"])
async def test_an_undecodable_request_is_refused_and_nothing_is_printed(
    served: Served, method: str, capfd: pytest.CaptureFixture[str]
) -> None:
    path, nonsense = f"/hadelect.v1.Control/{method}", b"\xff" * 9
    assert await code_of(served, path, nonsense) is grpc.StatusCode.INVALID_ARGUMENT
    for _ in range(50):
        with socket.create_connection(("127.0.0.1", served.port)) as gone:
            gone.sendall(junk.BEGIN + junk.call(1, path, nonsense))
            await asyncio.sleep(0)
    assert await replies_to_valid_calls(served) == [REPLY] * 3
    assert served.refused
    assert capfd.readouterr().err == ""


@contextlib.asynccontextmanager
async def idle_connections(
    served: Served, count: int, says: bytes = b""
) -> AsyncIterator[list[asyncio.Task[bytes]]]:
    """Yield a task for each connection, which ends when the server has closed that connection."""
    links = [await asyncio.open_connection("127.0.0.1", served.port) for _ in range(count)]
    for _, writer in links:
        writer.write(says)
    ends = [asyncio.create_task(reader.read()) for reader, _ in links]
    try:
        yield ends
    finally:
        for _, writer in links:
            writer.close()
        await asyncio.gather(*ends, return_exceptions=True)


@pytest.fixture
def limits(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Lower the limit that the test names. By default, a handshake does not time out."""
    monkeypatch.setattr(transport, "HANDSHAKE_MS", 600_000)
    monkeypatch.setattr(transport, *request.param)


@pytest.mark.parametrize("limits", [("MOST_CONNECTIONS", 4)], indirect=True)
async def test_connections_above_the_limit_are_closed_and_an_earlier_caller_is_still_served(
    limits: None, served: Served
) -> None:
    async with grpc.aio.insecure_channel(f"127.0.0.1:{served.port}") as channel:
        await ControlStub(channel).Status(StatusRequest(), timeout=30)
        async with idle_connections(served, 10) as ends:
            await async_wait_until(lambda: sum(end.done() for end in ends) >= 7, 30)
            assert await ControlStub(channel).Status(StatusRequest(), timeout=30) == REPLY


SETTINGS = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0])


@pytest.mark.parametrize(
    ("limits", "says"),
    [(("HANDSHAKE_MS", 50), b""), pytest.param(("IDLE_MS", 50), SETTINGS, marks=pytest.mark.full)],
    indirect=["limits"],
)
async def test_an_idle_connection_is_closed(limits: None, served: Served, says: bytes) -> None:
    async with idle_connections(served, 1, says) as (end,):
        await async_wait_until(end.done, 50)
