"""The lifetime of the service address; tests/e2e/test_service_address.py has the kernel's side."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.config.errors import InvalidValue
from hadelect.config.service_address import parse
from hadelect.had.service_address import lifetime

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
