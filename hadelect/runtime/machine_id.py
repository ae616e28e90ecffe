"""Names this machine, so that the pool can tell two machines under one name apart
(core/membership/twins.py).

Nothing on a disk would do: twins boot one image, and a reinstalled machine must stay the same one.
So the id comes from a network card. If it changes, the pool sees a new machine and accepts it.
"""

import hashlib
from collections.abc import Sequence
from functools import cache

from hadelect.supervisor import netlink

DIGITS = 12
LOCALLY_ASSIGNED = 0x02  # In the first byte of a hardware address.
PORT_BYTES = 8  # Only the end of an InfiniBand address stays the same after a reboot.


@cache
def machine_id() -> str:
    try:
        address = lasting_address(netlink.devices())
    except OSError:
        address = b""
    return hashlib.sha256(address).hexdigest()[:DIGITS]


def lasting_address(devices: Sequence[netlink.Device]) -> bytes:
    """Return the hardware address that is least likely to change.

    A card has a permanent address, also while it is part of a bond. Bridges, bonds and VLANs have
    none. An address from the card's maker comes before one that a hypervisor or a BMC has chosen.
    A container has no card at all, so there the first device must do.
    """
    cards = [one.permanent[-PORT_BYTES:] for one in devices if any(one.permanent)]
    if cards:
        return min(cards, key=lambda address: (address[0] & LOCALLY_ASSIGNED, address))
    in_order = sorted(devices, key=lambda one: one.index)
    return next((one.hardware for one in in_order if any(one.hardware)), b"")
