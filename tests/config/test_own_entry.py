"""How a member finds its entry in the list."""

import socket
import threading
import time
from collections.abc import Iterable

import pytest

from hadelect.config import own_entry
from hadelect.config.errors import InvalidValue, Unresolved
from hadelect.config.own_entry import Host, find, is_loopback, own_addresses
from hadelect.config.values import address

DNS = {
    "cm1.wisc.edu": frozenset({"10.0.0.1"}),
    "cm2.wisc.edu": frozenset({"10.0.0.2", "fd00::2"}),
    "alias": frozenset({"10.0.0.2"}),
    # Dynamic DNS has added a service address, which this host has now.
    "old-leader": frozenset({"10.0.0.1", "192.168.0.2"}),
    "odd": frozenset({"127.0.1.1"}),
    "cm2.elsewhere.org": frozenset({"10.9.0.2"}),
}


def resolve(names: Iterable[str]) -> dict[str, frozenset[str]]:
    return {name: DNS[name] for name in names if name in DNS}


HOST = Host("cm2", frozenset({"127.0.0.1", "10.0.0.2", "192.168.0.2", "fd00::2"}), resolve)


@pytest.mark.parametrize(
    ("entries", "port", "ours"),
    [
        ("10.0.0.1:1 10.0.0.2:1 10.0.0.3:1", 1, "10.0.0.2:1"),
        ("10.0.0.1:1 10.0.0.2:1 10.0.0.3:1", None, "10.0.0.2:1"),
        ("10.0.0.1:1 192.168.0.2:1", 1, "192.168.0.2:1"),
        ("[fd00::1]:1 [fd00:0::2]:1", 1, "[fd00:0::2]:1"),
        ("127.0.0.1:1 127.0.0.1:2 127.0.0.1:3", 2, "127.0.0.1:2"),
        ("127.0.0.2:1 10.0.0.9:1", 1, "127.0.0.2:1"),
        ("cm1.wisc.edu:1 cm2.wisc.edu:1 unknown:1", 1, "cm2.wisc.edu:1"),
        ("CM1.wisc.edu:1 CM2.wisc.edu:1", 1, "CM2.wisc.edu:1"),
        ("cm1:1 cm2:1", 1, "cm2:1"),
        ("old-leader:1 cm2.wisc.edu:1", 1, "cm2.wisc.edu:1"),
        ("cm1.wisc.edu:1 odd:1", 1, "odd:1"),
        ("cm1.unknown.org:1 cm2.unknown.org:1", 1, "cm2.unknown.org:1"),
        ("localhost:1 localhost:2", 2, "localhost:2"),
    ],
)
def test_the_entry_with_our_address_and_port_is_ours(
    entries: str, port: int | None, ours: str
) -> None:
    assert find(tuple(map(address, entries.split())), port, HOST).name == ours


@pytest.mark.parametrize(
    ("entries", "port", "said"),
    [
        ("10.0.0.1:1 10.0.0.3:1", 1, "no entry with port 1 has an address of this host"),
        ("10.0.0.2:1", 2, "no entry with port 2"),
        ("unknown:1", None, "no entry has an address"),
        ("cm1.wisc.edu:1 cm2.elsewhere.org:1", 1, "no entry with port 1 has an address"),
        ("10.0.0.2:1 192.168.0.2:1", 1, "10.0.0.2:1 and 192.168.0.2:1 could both be"),
        ("10.0.0.2:1 10.0.0.2:2", None, "HAD_ARGS = -p PORT"),
        ("cm2.wisc.edu:1 alias:1", 1, "could both be"),
    ],
)
def test_no_matching_entry_or_two_are_an_error_with_a_remedy(
    entries: str, port: int | None, said: str
) -> None:
    with pytest.raises(InvalidValue) as refusal:
        find(tuple(map(address, entries.split())), port, HOST)
    assert said in f"{refusal.value.allowed}; {refusal.value.remedy}"
    assert "--member ENTRY" in refusal.value.remedy


@pytest.mark.parametrize(
    ("entries", "double"),
    [
        ("cm1.wisc.edu:1 cm2:1 cm2.wisc.edu:1", "cm2:1 cm2.wisc.edu:1"),
        ("cm2:1 cm2.wisc.edu:2", ""),
        ("cm2.wisc.edu:1 cm2.elsewhere.org:1", ""),
        ("unknown:1 unknown.org:1", ""),
        ("[fd00::2]:1 [fd00:0::2]:1", "[fd00::2]:1 [fd00:0::2]:1"),
    ],
)
def test_one_member_under_two_names_is_found(entries: str, double: str) -> None:
    """Otherwise a pool of two members would count three votes."""
    known = DNS | {"cm2": frozenset({"10.0.0.2"})}

    def ask(names: Iterable[str]) -> dict[str, frozenset[str]]:
        return {name: known[name] for name in names if name in known}

    host = Host("x", frozenset(), ask)
    pair = own_entry.find_double(tuple(map(address, entries.split())), host)
    assert " ".join(entry.name for entry in pair or ()) == double


def test_a_name_that_does_not_resolve_is_a_temporary_error() -> None:
    """The name server may boot later than this machine."""
    with pytest.raises(Unresolved, match="unknown cannot be resolved at the moment"):
        find((address("cm1.wisc.edu:1"), address("unknown:1")), 1, HOST)


def test_no_name_is_resolved_if_a_literal_address_is_ours() -> None:
    def refuse(names: Iterable[str]) -> dict[str, frozenset[str]]:
        raise AssertionError(f"asked for {names}")

    host = Host("x", frozenset({"10.0.0.2"}), refuse)
    assert find((address("cm1:1"), address("10.0.0.2:1")), 1, host).name == "10.0.0.2:1"


def test_a_hanging_resolver_delays_for_a_bounded_time(monkeypatch: pytest.MonkeyPatch) -> None:
    release = threading.Event()
    monkeypatch.setattr(own_entry, "RESOLVE_SECONDS", 0.2)
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: (release.wait(60), [])[1])
    begin = time.monotonic()
    try:
        assert own_entry.resolve_within_limit(["a", "b", "c"]) == {}
    finally:
        release.set()
    assert time.monotonic() - begin < 50  # The resolver hangs for 60 s.


def test_our_addresses_include_loopback() -> None:
    assert "127.0.0.1" in own_addresses()


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        ("127.0.0.1", True),
        ("127.1.2.3", True),
        ("::1", True),
        ("localhost", True),
        ("LOCALHOST.", True),
        ("10.0.0.1", False),
        ("cm1", False),
        ("fe80::1%eth0", False),
    ],
)
def test_loopback_is_recognised_by_the_text_of_the_host(host: str, expected: bool) -> None:
    assert is_loopback(host) is expected
