"""Every parser of network input returns a valid value or raises its own error.

The inputs are random bytes and damaged valid messages. The damaged messages reach more code.
"""

import contextlib
import json
import os
import socket
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.core.frozen import asdict
from hadelect.net.fields import MAX_NUMBER, MAX_TEXT, MAX_WORDS, ProtocolError
from hadelect.net.web.server import HttpServer, HttpView
from hadelect.net.wire import Wire
from hadelect.supervisor import death_notice, packets
from hadelect.system.text import printable
from tests.had.damage import FUZZ_SETTINGS, any_bytes, damaged
from tests.net.message_strategies import IDENTITY, KINDS, NAMES, OURS, THEIRS, any_of

# --- the wire ------------------------------------------------------------------------------------

MESSAGES = st.sampled_from(KINDS).flatmap(any_of)


def numbers_of(value: object) -> Iterator[int]:
    """Yield every number in a message, and assert that every text is printable and short."""
    if isinstance(value, msgspec.Struct):
        yield from numbers_of(tuple(asdict(value).values()))
    elif isinstance(value, list | tuple):
        for each in value:
            yield from numbers_of(each)
    elif isinstance(value, str):
        assert printable(value) == value
        assert len(value) <= MAX_WORDS
    elif isinstance(value, int):
        yield value


@pytest.mark.full
@FUZZ_SETTINGS
@given(damaged(MESSAGES.map(OURS.encode)) | st.binary(max_size=300))
def test_a_damaged_envelope_is_refused_or_has_only_valid_values(data: bytes) -> None:
    try:
        opened = THEIRS.decode(data)
    except ProtocolError:
        return
    assert isinstance(opened.message, KINDS)
    assert all(0 <= number <= MAX_NUMBER for number in numbers_of(opened.message))
    assert len(opened.sender) <= MAX_TEXT
    assert opened.sender in NAMES or type(opened.message).__name__ == "Hello"
    again = Wire(opened.sender, IDENTITY, opened.config_digest).encode(opened.message)
    assert THEIRS.decode(again).message == opened.message


# --- datagrams and packets -----------------------------------------------------------------------

NOTICES = (
    death_notice.released("pool", NAMES[0], 64, "ab" * 32),
    death_notice.probe("pool", NAMES[1], 64, 123_456),
    death_notice.probe_reply("pool", NAMES[2], 123_456, 64),
)


def probe_with_pool(pool: str) -> bytes:
    return json.dumps(json.loads(NOTICES[1]) | {"pool": pool}).encode()


@pytest.mark.ci
@FUZZ_SETTINGS
@given(any_bytes(*NOTICES) | st.text(max_size=9).map(probe_with_pool))
def test_a_damaged_datagram_is_refused_or_has_only_valid_values(data: bytes) -> None:
    try:
        told = death_notice.decode(data)
    except ValueError:
        return
    assert told.kind in {"released", "probe", "probe_reply"}
    assert all(
        0 < len(name) <= MAX_TEXT and name.isprintable() for name in (told.pool, told.sender)
    )
    assert all(0 <= n < 2**63 for n in (told.term, told.sent_at, told.leads))
    assert told.kind != "released" or (len(bytes.fromhex(told.secret)) == 32 and told.leader)


def open_descriptors() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))


CONFIGURE = json.dumps({"do": "ran", "id": 3, "end": "exit", "number": 0, "argv": ["a"]}).encode()


@pytest.mark.full
@FUZZ_SETTINGS
@given(any_bytes(CONFIGURE).filter(bool))
def test_a_damaged_packet_raises_only_junk_error_and_leaks_no_descriptor(data: bytes) -> None:
    ours, theirs = packets.pair()
    before = open_descriptors()
    with ours, theirs:
        read, write = os.pipe()
        socket.send_fds(ours, [data], [read])
        os.close(read)
        os.close(write)
        try:
            packet = packets.receive(theirs)
        except packets.JunkError:
            # The garbage collector may close other descriptors meanwhile.
            assert open_descriptors() <= before
            return
        assert packet is not None
        os.close(packet.fds[0])
        for read_field in (packets.text, packets.number, packets.truth, packets.texts):
            for name in ("id", "end", "argv", "missing"):
                with contextlib.suppress(packets.JunkError):
                    read_field(packet.body, name)


# --- HTTP ----------------------------------------------------------------------------------------

VIEW = HttpView(
    leads=lambda: True,
    alive=lambda: True,
    ready=lambda: True,
    status=dict,
    page=lambda: "page",
    metrics=lambda: b"metrics",
)
REQUESTS = (
    b"GET /leader HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
    b"HEAD /metrics?a=b HTTP/1.0\r\n\r\n",
    b"PUT / HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 3\r\n\r\nabc",
)


@pytest.fixture(scope="module")
def pages() -> Iterator[int]:
    server = HttpServer(("127.0.0.1", 0), VIEW)
    yield server.port
    server.close()


@pytest.mark.full
@FUZZ_SETTINGS
@given(request=any_bytes(*REQUESTS))
def test_no_http_request_causes_an_internal_error(pages: int, request: bytes) -> None:
    """An answer without a status line is allowed, because HTTP/0.9 has none."""
    with socket.create_connection(("127.0.0.1", pages), timeout=20) as link:
        answer = b""
        with contextlib.suppress(ConnectionError):
            link.sendall(request)
            link.shutdown(socket.SHUT_WR)
            while piece := link.recv(65536):
                answer += piece
    status = answer.split(b" ", 2)[1] if answer.startswith(b"HTTP/") else b"400"
    assert status.isdigit()
    assert 100 <= int(status) < 600
    assert status != b"500"


def test_the_http_server_still_answers_after_damaged_requests(pages: int) -> None:
    """The previous test has used the same server."""
    with socket.create_connection(("127.0.0.1", pages), timeout=20) as link:
        link.sendall(REQUESTS[0])
        assert link.recv(100).startswith(b"HTTP/1.1 200")
