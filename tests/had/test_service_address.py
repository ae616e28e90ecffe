"""The rules for the service address; tests/e2e/test_service_address.py has the kernel's side."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.config.errors import InvalidValue
from hadelect.config.service_address import machines_own, parse
from hadelect.had import service_address
from hadelect.had.service_address import PATIENCE_MS, AddressKeeper, AddressKeeperDeps, lifetime
from tests.support.waiting import async_wait_until

KERNEL_IS_LATE_MS = 500


@given(st.integers(2000, 3_600_000), st.floats(-1, 1))
def test_the_address_expires_before_the_lease(lease_ms, share):
    left_ms = int(lease_ms * share)
    seconds = lifetime(left_ms, lease_ms)
    assert not seconds or 1000 * seconds + KERNEL_IS_LATE_MS < left_ms


@given(st.integers(100, 3_600_000))
def test_the_address_outlasts_the_longest_heartbeat_interval(lease_ms):
    """The test assumes that a renewal of the address takes a tenth of the lease.

    With a long lease, the address is also renewed between heartbeats.
    """
    assert 1000 * lifetime(lease_ms * 9 // 10, lease_ms) > min(lease_ms / 4, 10_000)


@pytest.mark.parametrize(
    ("text", "read"),
    [
        ("10.0.0.100/24", ("10.0.0.100/24", "")),
        ("10.0.0.100/32   DEV bond0.17", ("10.0.0.100/32", "bond0.17")),
        ("FD00:0::5/64", ("fd00::5/64", "")),
    ],
)
def test_the_usual_notations_are_accepted(text, read):
    address = parse(text)
    assert (str(address.interface), address.device) == read


@pytest.mark.parametrize(
    "text",
    ["10.0.0.100", "head/24", "10.0.0.255/24", "224.0.0.1/24", "10.0.0.1/24 eth0", "10.0.0.1/33"],
)
def test_an_invalid_address_is_refused(text):
    with pytest.raises(InvalidValue):
        parse(text)


@pytest.mark.parametrize(
    ("address", "found", "own"),
    [
        ("10.0.0.100/24", "10.0.0.100 10.0.0.2 10.0.0.1", "10.0.0.2 10.0.0.1"),
        ("fd00::100/64", "10.0.0.1 fd00::1 fd00:0::100", "10.0.0.1 fd00::1"),
        ("10.0.0.100/24", "10.0.0.100", "10.0.0.100"),
        ("10.0.0.100/24", "10.0.0.100 127.0.1.1 fd00::1", "10.0.0.100 127.0.1.1 fd00::1"),
        ("fd00::100/64", "fd00::100 fe80::1%eth0", "fd00::100 fe80::1%eth0"),
    ],
)
def test_the_service_address_is_a_machines_own_only_if_its_name_has_no_other(address, found, own):
    assert machines_own(found.split(), parse(address).interface.ip) == tuple(own.split())


@pytest.mark.parametrize(
    ("trouble_ms", "lease_ms", "ready", "hands_over"),
    [
        (PATIENCE_MS + 1, 3000, [[], ["cm2"], ["cm2"]], True),
        (PATIENCE_MS + 1, 3000, [["cm2"], [], ["cm2"], ["cm3"]], False),
        (PATIENCE_MS - 1, 3000, [["cm2"], ["cm2"]], False),
        (PATIENCE_MS + 1, PATIENCE_MS + 2, [["cm2"], ["cm2"]], False),
    ],
)
async def test_only_lasting_trouble_moves_the_scheduler_to_a_head_node_that_stays_ready(
    monkeypatch, trouble_ms, lease_ms, ready, hands_over
):
    """`ready` has the head nodes that are ready at each check."""

    def refuse(*_):
        raise OSError("eth0 is down")

    holder = SimpleNamespace(
        is_taken=True, place=None, trouble="eth0 is down", trouble_ms=trouble_ms, wake=lambda: None
    )
    left = [*ready, []]
    monkeypatch.setattr(service_address, "LOOK_SECONDS", 0)
    monkeypatch.setattr(service_address, "place_of", refuse)
    monkeypatch.setattr(service_address, "AddressHolder", lambda *_: holder)
    monkeypatch.setattr(service_address, "_ready_head_nodes", lambda *_: left and left.pop(0))
    rules = SimpleNamespace(me="10.0.0.1:1", voters=["10.0.0.1:1"], lease_ms=lease_ms)
    driver = SimpleNamespace(rules=rules, state=SimpleNamespace(leader=rules.me, leading=True))
    config = SimpleNamespace(service_address=parse("10.0.0.100/24"), replication=None, members=())
    deps = AddressKeeperDeps(driver, print, AsyncMock(), print)
    keeping = asyncio.create_task(AddressKeeper(config, deps).keep())
    await async_wait_until(lambda: not left)
    keeping.cancel()
    assert deps.hand_over.called is hands_over
