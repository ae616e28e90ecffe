"""Datagrams: what we encode decodes to the same; everything else is refused with a reason."""

import contextlib
import errno
import json
import socket
import time
from collections.abc import Callable
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.supervisor import death_notice
from hadelect.supervisor.death_notice import NoticeSender
from tests.supervisor.harness import is_readable

SECRET = "0123456789abcdef" * 4
NAMES = st.text(min_size=1, max_size=40).filter(str.isprintable)
NUMBERS = st.integers(min_value=0, max_value=death_notice.MAX_NUMBER)


@pytest.mark.full
@given(pool=NAMES, sender=NAMES, term=NUMBERS)
def test_a_death_notice_is_decoded_as_it_was_encoded(pool: str, sender: str, term: int) -> None:
    notice = death_notice.decode(death_notice.released(pool, sender, term, SECRET))
    assert (notice.kind, notice.pool, notice.sender) == ("released", pool, sender)
    assert (notice.term, notice.leader, notice.secret) == (term, sender, SECRET)


@pytest.mark.ci
@given(pool=NAMES, sender=NAMES, term=NUMBERS, sent_at=NUMBERS)
def test_a_probe_and_its_reply_are_decoded_as_they_were_encoded(
    pool: str, sender: str, term: int, sent_at: int
) -> None:
    asked = death_notice.decode(death_notice.probe(pool, sender, term, sent_at))
    assert (asked.kind, asked.term, asked.sent_at) == ("probe", term, sent_at)
    answered = death_notice.decode(death_notice.probe_reply(pool, sender, sent_at, term))
    assert (answered.kind, answered.sent_at, answered.leads) == ("probe_reply", sent_at, term)


@given(st.binary(max_size=2000))
def test_random_bytes_raise_only_value_error(junk: bytes) -> None:
    with contextlib.suppress(ValueError):
        assert death_notice.decode(junk).pool


GOOD: dict[str, object] = {
    "v": 1,
    "kind": "released",
    "pool": "p",
    "from": "a:1",
    "term": 7,
    "leader": "a:1",
    "secret": SECRET,
}


@pytest.mark.parametrize(
    "wrong, reason",
    [
        ({"v": 2}, "version 2"),
        ({"v": True}, "version True"),
        ({"kind": "reloaded"}, "unknown kind"),
        ({"kind": ["released"]}, "unknown kind"),
        ({"pool": ""}, "pool: "),
        ({"pool": "x" * 256}, "pool: "),
        ({"pool": "a\nb"}, "pool: "),
        ({"from": 7}, "from: "),
        ({"leader": None}, "leader: "),
        ({"term": -1}, "term: "),
        ({"term": 1.0}, "term: "),
        ({"term": True}, "term: "),
        ({"term": 2**63}, "term: "),
        ({"secret": SECRET[1:]}, "secret: "),
        ({"secret": SECRET.upper()}, "secret: "),
    ],
)
def test_an_invalid_field_is_refused_by_name(wrong: dict[str, object], reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        death_notice.decode(json.dumps(GOOD | wrong).encode())


@pytest.mark.parametrize(
    "junk, reason",
    [
        (b"", "not JSON"),
        (b"\xff", "not JSON"),
        (b"[" * 1000, "not JSON"),
        (b"[]", "not a JSON object"),
        (b" " * 1025, "1025 bytes"),
    ],
)
def test_a_datagram_that_is_not_a_short_json_object_is_refused(junk: bytes, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        death_notice.decode(junk)


def test_unknown_fields_are_ignored() -> None:
    """A later release may add fields."""
    assert death_notice.decode(json.dumps(GOOD | {"more": [1]}).encode()).term == 7


def test_all_three_notices_are_sent_before_the_exit_even_on_a_slow_machine() -> None:
    waiting: list[Callable[[], None]] = []

    def turn() -> None:
        time.sleep(0.15)
        waiting.pop(0)()

    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as peer:
        peer.bind(("127.0.0.1", 0))
        notices = NoticeSender(Mock(after=lambda _, act: waiting.append(act), run_once=turn))
        notices.set_peers([list(peer.getsockname())])
        notices.send(b"told")
        notices.finish()
        heard = [peer.recv(9) for _ in range(3) if is_readable(peer, 0)]
        for sock in notices._sockets.values():
            sock.close()
    assert heard == [b"told"] * 3


def test_a_host_without_ipv6_skips_only_the_ipv6_peers(monkeypatch: pytest.MonkeyPatch) -> None:
    real = socket.socket

    def without_ipv6(family: int, kind: int) -> socket.socket:
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
        return made.enter_context(real(family, kind))

    with contextlib.ExitStack() as made:
        monkeypatch.setattr(socket, "socket", without_ipv6)
        assert NoticeSender(None).set_peers([["::1", 1], ["127.0.0.1", 2]]) == 1  # type: ignore[arg-type]
