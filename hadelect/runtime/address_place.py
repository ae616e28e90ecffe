"""Finds the network device on which HAD_SERVICE_ADDRESS belongs on this machine.

The kernel may make these functions wait, so do not call them on the event loop.
"""

import contextlib
import ipaddress
from pathlib import Path

from hadelect.config.model import ServiceAddress
from hadelect.core.frozen import frozen_struct
from hadelect.supervisor import netlink

NET_ADMIN_AND_RAW = 1 << 12 | 1 << 13
FIXED = (
    "this machine has it as a fixed address, which hadelect cannot move: choose a free one. Only if"
    " it is not this machine's own address, remove it with `ip address delete` and from whatever"
    " adds it (the network's configuration, or Slurm's SlurmctldPrimaryOnProg)"
)


class PlaceError(OSError):
    """This machine cannot take the address. The text has the remedy."""


@frozen_struct
class Place:
    device: netlink.Device
    # /32 or /128 if the device has the subnet already. Else the kernel could make it the source of
    # the machine's connections, or the primary address, whose removal takes the others along.
    prefix: int
    is_fixed: bool = False  # Somebody else has added the address, without one of our lifetimes.

    @property
    def identity(self) -> tuple[int, bytes, bool]:
        """If this changes, the address must be added and announced anew."""
        return self.device.index, self.device.hardware, self.is_fixed


def place_of(address: ServiceAddress, held: Place | None = None, owner: str = "") -> Place:
    """Return where the address belongs on this machine. Raises OSError.

    `held` is where the leader has it now. `owner` is the other member whose own address it is.
    """
    devices = {device.index: device for device in netlink.devices()}
    assigned = [one for one in netlink.addresses() if one.ip and one.device in devices]
    for one in assigned:
        if one.ip == address.packed and one.is_fixed:
            return Place(_if_up(devices[one.device]), one.prefix, is_fixed=True)
    if owner:
        raise PlaceError(f"it is the address of {owner}, so it is not taken: choose a free one")
    near = [(devices[one.device], one.prefix) for one in assigned if _is_in_subnet(address, one)]
    named = [device for device in devices.values() if device.name == address.device]
    if address.device and not named:
        raise PlaceError(f"there is no device {address.device}: correct the name")
    device = _if_up(named[0] if named else _best_of(near, held))
    if _capabilities() & NET_ADMIN_AND_RAW != NET_ADMIN_AND_RAW:
        raise PlaceError("run hadelect as root, or with CAP_NET_ADMIN and CAP_NET_RAW")
    if held is not None and held.device.name == device.name and not held.is_fixed:
        return Place(device, held.prefix)
    # Another pool's service address does not count: it may leave, and take the route along.
    fixed = [one for one in assigned if one.is_fixed and one.device == device.index]
    has_subnet = any(_is_in_subnet(address, one) for one in fixed)
    return Place(device, address.interface.max_prefixlen if has_subnet else address.prefix)


def _best_of(near: list[tuple[netlink.Device, int]], held: Place | None) -> netlink.Device:
    """Choose among the devices that are in the subnet, each with the length of its prefix.

    The address stays on its device while that device works. Otherwise the narrowest subnet wins,
    as in routing, and then the first device that has a link.
    """
    if not near:
        raise PlaceError("no device is in its subnet: correct the address, or add `dev NAME` to it")
    for device, _ in near:
        if held is not None and device.index == held.device.index and device.is_up:
            return device
    return min(near, key=lambda one: (-one[1], not one[0].is_up, one[0].index))[0]


def _if_up(device: netlink.Device) -> netlink.Device:
    if not device.is_up:
        raise PlaceError(f"{device.name} is down: check its link")
    return device


def _is_in_subnet(address: ServiceAddress, other: netlink.Assigned) -> bool:
    subnet = ipaddress.ip_network((ipaddress.ip_address(other.ip), other.prefix), strict=False)
    return other.ip != address.packed and address.interface.ip in subnet


def _capabilities() -> int:
    return int(Path("/proc/self/status").read_text().partition("CapEff:")[2].split()[0], 16)


def protect_later_addresses(address: ServiceAddress, place: Place) -> None:
    """Let the addresses that the device gets later in the same subnet outlive ours."""
    if place.prefix < 32 and address.interface.version == 4 and not place.is_fixed:
        settings = Path("/proc/sys/net/ipv4/conf", place.device.name)
        with contextlib.suppress(OSError):
            (settings / "promote_secondaries").write_text("1")


def trouble_with(address: ServiceAddress) -> str:
    """Return why this machine cannot take the address and give it back; "" = it can."""
    try:
        return in_words(address, PlaceError(FIXED)) if place_of(address).is_fixed else ""
    except OSError as error:
        return in_words(address, error)


def in_words(address: ServiceAddress, error: OSError) -> str:
    return f"HAD_SERVICE_ADDRESS {address.interface}: {error.strerror or error}"
