"""Gives this machine an id, so that the pool can tell apart two machines that use one name.

Nothing on a disk could serve as the id. Two machines may boot the same image, and a reinstalled
machine must keep its id. So the id comes from a network card. If the id changes, the pool sees a
new machine and accepts it. core/membership/twins.py uses the id.
"""

import hashlib
from collections.abc import Sequence
from functools import cache

from hadelect.supervisor import netlink

DIGITS = 12
LOCALLY_ASSIGNED = 0x02  # A bit in the first byte of a hardware address.
PORT_BYTES = 8  # Only this many bytes at the end of an InfiniBand address survive a reboot.


@cache
def machine_id() -> str:
    try:
        address = lasting_address(netlink.devices())
    except OSError:
        address = b""
    return hashlib.sha256(address).hexdigest()[:DIGITS]


def lasting_address(devices: Sequence[netlink.Device]) -> bytes:
    """Return the hardware address, among those of `devices`, that is least likely to change.

    A network card has a permanent address, even while it is part of a bond. Bridges, bonds and
    VLANs have none. An address from the card's maker is preferred to one that a hypervisor or a BMC
    has chosen. A container has no card at all, so the address of its first device is used.
    """
    cards = [one.permanent[-PORT_BYTES:] for one in devices if any(one.permanent)]
    if cards:
        return min(cards, key=lambda address: (address[0] & LOCALLY_ASSIGNED, address))
    in_order = sorted(devices, key=lambda one: one.index)
    return next((one.hardware for one in in_order if any(one.hardware)), b"")
