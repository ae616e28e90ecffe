"""A machine keeps its id through what happens to its devices in ordinary life."""

from types import SimpleNamespace

import pytest

from hadelect.net.wire import take_machine
from hadelect.state_dir.machine_id import lasting_address, machine_id

FIRST, SECOND, RANDOM = (
    bytes.fromhex(text) for text in ("3cec00000001", "3cec00000002", "02a1b2c3d4e5")
)


def devices(*addresses):
    """Each device is given by its present address and its permanent one. The first is `lo`."""
    pairs = enumerate(((bytes(6), b""), *addresses), 1)
    return [SimpleNamespace(index=n, hardware=now, permanent=fixed) for n, (now, fixed) in pairs]


@pytest.mark.parametrize(
    "found",
    [
        devices((FIRST, FIRST), (SECOND, SECOND)),
        devices((SECOND, b""), (SECOND, FIRST), (SECOND, SECOND)),
        devices((RANDOM, b""), (SECOND, SECOND), (FIRST, FIRST)),
        devices((RANDOM, RANDOM), (FIRST, FIRST)),
        devices((FIRST, b""), (RANDOM, b"")),
    ],
    ids=["two cards", "a bond", "a bridge comes first", "the card of a BMC", "a container"],
)
def test_the_same_address_is_chosen_however_the_devices_are_arranged(found):
    assert lasting_address(found) == FIRST


def test_the_queue_pair_of_an_infiniband_address_is_left_out():
    port = bytes(10) + FIRST
    before, after = (devices((pair + port, pair + port)) for pair in (b"\0\0\0\1", b"\0\0\0\2"))
    assert lasting_address(before) == lasting_address(after) == bytes(2) + FIRST


def test_the_id_of_this_machine_may_be_sent():
    assert take_machine(machine_id()) != ""
