"""The packets between daemon, supervisor and init, with their descriptors and credentials."""

import contextlib
import os
import socket
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.supervisor import packets
from hadelect.supervisor.packets import JunkError
from hadelect.supervisor.spec import Spec

type Pair = tuple[socket.socket, socket.socket]

CONFIGURE: packets.Body = {
    "do": "configure",
    "state_dir": "/x",
    "pool": "p",
    "member": "a:1",
    "controllee": "X",
    "argv": ["/bin/true"],
    "environment": [["A", "b"]],
    "user": None,
    "stop_signal": 15,
    "stop_timeout_ms": 1,
    "start_grace_ms": 1,
    "fence": "auto",
    "state_lock": "",
    "may_be_unfenced": False,
}


@pytest.fixture
def pair() -> Iterator[Pair]:
    ours, theirs = packets.pair()
    with ours, theirs:
        yield ours, theirs


def test_descriptors_arrive_with_their_packet_and_are_closed_at_exec(pair: Pair) -> None:
    ours, theirs = pair
    out, back = os.pipe()
    assert packets.send(ours, {"do": "x", "n": 1}, (out, back))
    packet = packets.receive(theirs)
    assert packet
    assert (packet.do, packet.body["n"], len(packet.fds)) == ("x", 1, 2)
    assert not any(os.get_inheritable(fd) for fd in packet.fds)
    for fd in (*packet.fds, out, back):
        os.close(fd)


def test_a_pid_arrives_as_a_credential_of_the_packet(pair: Pair) -> None:
    ours, theirs = pair
    theirs.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
    assert packets.send_about(ours, {"do": "x"}, os.getpid())
    packet = packets.receive(theirs)
    assert packet
    assert packet.pid == os.getpid()


def test_an_empty_socket_is_told_apart_from_a_closed_one(pair: Pair) -> None:
    ours, theirs = pair
    with pytest.raises(BlockingIOError):
        packets.receive(theirs)
    theirs.close()
    assert packets.receive(ours) is None
    assert not packets.send(ours, {"do": "x"})


def test_the_last_packet_is_read_even_after_a_reset(pair: Pair) -> None:
    """The kernel resets the socket if its other end is closed with unread packets."""
    ours, theirs = pair
    packets.send(ours, {"do": "unread"})
    packets.send(theirs, {"do": "last"})
    theirs.close()
    last = packets.receive(ours)
    assert last
    assert last.do == "last"
    assert packets.receive(ours) is None


def test_send_returns_false_instead_of_blocking_on_a_full_buffer(pair: Pair) -> None:
    ours, _ = pair
    for _ in range(10_000):
        if not packets.send(ours, {"do": "x", "pad": "y" * 1000}):
            return
    raise AssertionError("never full")


def test_an_oversized_packet_is_refused_by_sender_and_receiver(pair: Pair) -> None:
    with pytest.raises(ValueError, match="shorten the environment"):
        packets.send(pair[0], {"do": "x", "pad": "y" * packets.MAX_BYTES})
    pair[0].send(b"y" * (packets.MAX_BYTES + 1))
    with pytest.raises(JunkError, match="too long"):
        packets.receive(pair[1])


@given(st.binary(min_size=1, max_size=200))
def test_random_bytes_raise_only_junk_error(junk: bytes) -> None:
    ours, theirs = packets.pair()
    with ours, theirs:
        ours.send(junk)
        with contextlib.suppress(JunkError):
            assert packets.receive(theirs)


@pytest.mark.parametrize(
    "wrong",
    [
        {"state_dir": 7},
        {"pool": None},
        {"argv": "x"},
        {"argv": ["a\0b"]},
        {"argv": ["\ud800"]},
        {"environment": [["A"]]},
        {"environment": [["A=B", "x"]]},
        {"environment": [["", "x"]]},
        {"environment": [["A", 7]]},
        {"environment": ["A"]},
        {"user": "nobody"},
        {"user": {"name": "x"}},
        {"user": {"name": "x", "home": "/", "uid": 2**32, "gid": 1, "groups": []}},
        {"stop_signal": 0},
        {"stop_signal": 65},
        {"stop_timeout_ms": -1},
        {"fence": "wall"},
        {"may_be_unfenced": 1},
    ],
)
def test_one_invalid_field_of_configure_is_refused(wrong: packets.Body) -> None:
    Spec(CONFIGURE)
    with pytest.raises(JunkError):
        Spec({**CONFIGURE, **wrong})
