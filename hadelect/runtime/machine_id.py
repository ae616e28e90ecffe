"""Names this machine, so that the pool can tell two machines under one name apart (core/twins.py).

Nothing on a disk would do: twins boot one image, and a reinstalled machine must stay the same one.
So the id comes from the hardware. If it changes, the pool sees a new machine and accepts it.
"""

import contextlib
import hashlib
import os
from functools import cache
from pathlib import Path

from hadelect.supervisor import netlink

DIGITS = 12
BOARD = Path("/sys/class/dmi/id/product_uuid")  # Only root can read it.
LOCALLY_ASSIGNED = 0x02  # In the first byte of a hardware address.
ETHERNET = 1


@cache
def machine_id(state_dir: Path) -> str:
    """Return the id. `state_dir` tells apart two members that share one machine."""
    parts = [os.fsencode(state_dir)]
    with contextlib.suppress(OSError):
        parts.append(BOARD.read_bytes())
    with contextlib.suppress(OSError):
        parts += lasting_addresses(netlink.devices())
    return hashlib.sha256(b"\0".join(parts)).hexdigest()[:DIGITS]


def lasting_addresses(devices: list[netlink.Device]) -> list[bytes]:
    """Return the hardware addresses that a reboot does not change.

    Bridges and containers get random addresses, which are marked as locally assigned. So are those
    of many virtual machines. There the first device is the virtual card.
    """
    cards = sorted((one for one in devices if any(one.hardware)), key=lambda one: one.index)
    burned_in = {
        one.hardware
        for one in cards
        if one.kind == ETHERNET and not one.hardware[0] & LOCALLY_ASSIGNED
    }
    return sorted(burned_in) or [one.hardware for one in cards[:1]]
