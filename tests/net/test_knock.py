"""Who answers at a member's port: real members, other servers, and nobody."""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import grpc.aio
import pytest

from hadelect.config.model import TlsSpec
from hadelect.core.frozen import replace
from hadelect.net.knock import InForce, PortAnswer, ask_at, ask_with_tls, knock
from hadelect.net.tls import read
from hadelect.net.transport import Endpoint
from tests.had.members import DEADLINE, pool_of
from tests.support.certificates import authority, certify


async def found_at(
    endpoint: Endpoint, trusted: bytes | None, seconds: float = DEADLINE
) -> PortAnswer:
    return await asyncio.to_thread(knock, endpoint, trusted, seconds)


@asynccontextmanager
async def member(home: Path, tls: TlsSpec | None) -> AsyncIterator[Endpoint]:
    async with pool_of(home, 1, lambda config: replace(config, tls=tls)) as pool:
        yield Endpoint("127.0.0.1", pool[0].config.me.port)


async def test_a_member_with_tls_is_recognised_by_its_authority(tmp_path: Path) -> None:
    """HAD_TLS_CA may hold several authorities, a key, and comments."""
    tls = certify(tmp_path, "IP:127.0.0.1")
    ours, other = tls.ca.read_bytes(), authority(tmp_path, "other").read_bytes()
    bundle = "# Zürich\n".encode() + other + (tmp_path / "other.key").read_bytes() + ours
    async with member(tmp_path, tls) as endpoint:
        assert await found_at(endpoint, ours) is PortAnswer.OUR_AUTHORITY
        assert await found_at(endpoint, bundle) is PortAnswer.OUR_AUTHORITY
        assert await found_at(endpoint, other) is PortAnswer.OTHER_AUTHORITY
        assert await found_at(endpoint, None) is PortAnswer.OTHER_AUTHORITY


async def test_a_member_without_tls_is_recognised_and_tells_its_settings(tmp_path: Path) -> None:
    async with member(tmp_path, None) as endpoint:
        assert await found_at(endpoint, None) is PortAnswer.WITHOUT_TLS
        assert (
            await found_at(endpoint, authority(tmp_path, "ca").read_bytes())
            is PortAnswer.WITHOUT_TLS
        )
        says = await asyncio.to_thread(ask_at, endpoint.target, DEADLINE)
    name = f"127.0.0.1:{endpoint.port}"
    assert says == InForce(name, "test", "majority", "NEGOTIATOR", replicates=False)


async def test_only_a_certificate_that_it_accepts_gets_an_answer(tmp_path: Path) -> None:
    (tmp_path / "other").mkdir()
    tls, other = (certify(home, "IP:127.0.0.1") for home in (tmp_path, tmp_path / "other"))
    async with member(tmp_path, tls) as endpoint:
        for ours, is_answered in ((tls, True), (replace(other, ca=tls.ca), False)):
            says = await asyncio.to_thread(
                ask_with_tls, endpoint, endpoint.ip, read(ours), DEADLINE
            )
            assert (says is not None) == is_answered


@pytest.mark.parametrize("listens", [False, True])
async def test_no_member_is_found_at_a_closed_or_silent_port(listens: bool) -> None:
    with socket.socket() as port:
        port.bind(("127.0.0.1", 0))
        if listens:
            port.listen()
        assert await found_at(Endpoint(*port.getsockname()), None, 0.05) is PortAnswer.NOBODY


async def test_another_grpc_server_is_not_taken_for_a_member() -> None:
    server = grpc.aio.server()
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        assert await found_at(Endpoint("127.0.0.1", port), None) is PortAnswer.NOBODY
    finally:
        await server.stop(0)


@pytest.mark.parametrize("protocol", ["http/1.1", "h2"])
async def test_a_server_that_ends_after_one_handshake_is_not_taken_for_a_member(
    tmp_path: Path, protocol: str
) -> None:
    """Such a server is another program, or a member of our own pool that is shutting down."""
    tls = certify(tmp_path, "IP:127.0.0.1")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tls.cert, tls.key)
    context.set_alpn_protocols([protocol])
    context.num_tickets = 0  # Otherwise the server would write to a caller that has gone.

    def serve(port: socket.socket) -> None:
        with port:
            context.wrap_socket(port.accept()[0], server_side=True).close()
            with port.accept()[0] as second:
                second.recv(1)

    port = socket.create_server(("127.0.0.1", 0))
    port.settimeout(DEADLINE)
    knocking = found_at(Endpoint(*port.getsockname()), tls.ca.read_bytes())
    found, _ = await asyncio.gather(knocking, asyncio.to_thread(serve, port))
    assert found is PortAnswer.NOBODY
