"""Finds the network device on which a service address or a collector's address belongs here.

The kernel may make these functions wait, so do not call them on the event loop.
"""

import contextlib
import ipaddress
from pathlib import Path

from hadelect.config.model import ServiceAddress
from hadelect.core.frozen import frozen_struct
from hadelect.supervisor import netlink
from hadelect.system import proc

NET_ADMIN_AND_RAW = 1 << 12 | 1 << 13
FIXED = (
    "this machine has it as a fixed address, which hadelect cannot move: choose a free one. Only if"
    " it is not this machine's own address, remove it with `ip address delete` and from whatever"
    " adds it (the network's configuration, or Slurm's SlurmctldPrimaryOnProg)"
)


class PlaceError(OSError):
    """This machine cannot take the service address. The message includes the remedy."""


class NoSubnetError(PlaceError):
    """No network device of this machine is in the address's subnet."""


@frozen_struct
class AddressPlace:
    device: netlink.Device
    # 32 or 128 if the device has a fixed address in the subnet already. With the subnet's own
    # prefix, the kernel could make the service address the source of the machine's connections. The
    # kernel could also make it the primary address, whose removal removes the other addresses too.
    prefix: int
    # Somebody else has added the address: its lifetime exceeds netlink.LONGEST_SECONDS.
    is_fixed: bool = False

    @property
    def identity(self) -> tuple[int, bytes, bool]:
        """Return a key of this place. If the key changes, add and announce the address again."""
        return self.device.index, self.device.hardware, self.is_fixed


def place_of(
    address: ServiceAddress, held: AddressPlace | None = None, owner: str = ""
) -> AddressPlace:
    """Find the place for the service address on this machine.

    `held` is the earlier result, if this machine has the address at present. Its device is
    preferred. Raises OSError if this machine cannot take the address. One such case is a non-empty
    `owner`, which names another member whose host has the same IP address.
    """
    devices = {device.index: device for device in netlink.devices()}
    assigned = [one for one in netlink.addresses() if one.ip and one.device in devices]
    for one in assigned:
        if one.ip == address.packed and one.is_fixed:
            return AddressPlace(_if_up(devices[one.device]), one.prefix, is_fixed=True)
    if owner:
        raise PlaceError(
            f"it is the address of {owner}, so hadelect does not use it: choose a free one"
        )
    near = [(devices[one.device], one.prefix) for one in assigned if _is_in_subnet(address, one)]
    named = [device for device in devices.values() if device.name == address.device]
    if address.device and not named:
        raise PlaceError(f"there is no device {address.device}: correct the name")
    device = _if_up(named[0] if named else _best_of(near, held))
    if _capabilities() & NET_ADMIN_AND_RAW != NET_ADMIN_AND_RAW:
        raise PlaceError("run hadelect as root, or with CAP_NET_ADMIN and CAP_NET_RAW")
    if held is not None and held.device.name == device.name and not held.is_fixed:
        return AddressPlace(device, held.prefix)
    # Only fixed addresses count. Another pool's service address may move away at any time, and the
    # route to the subnet would then disappear with it.
    fixed = [one for one in assigned if one.is_fixed and one.device == device.index]
    has_subnet = any(_is_in_subnet(address, one) for one in fixed)
    return AddressPlace(device, address.interface.max_prefixlen if has_subnet else address.prefix)


def _best_of(near: list[tuple[netlink.Device, int]], held: AddressPlace | None) -> netlink.Device:
    """Choose among the devices in the address's subnet, each given with its prefix length.

    The address stays on its present device (`held`) while that device is up. Otherwise the
    narrowest subnet wins, as in routing. Raises PlaceError if `near` is empty.
    """
    if not near:
        raise NoSubnetError(
            "no device is in its subnet: correct the address, or add `dev NAME` to it"
        )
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
    return int(proc.status("self", "CapEff")[0], 16)


def protect_later_addresses(address: ServiceAddress, place: AddressPlace) -> None:
    """Make sure that removing the service address removes no other address from the device.

    Linux removes the later IPv4 addresses of a subnet together with the first one, unless the
    device has the setting promote_secondaries.
    """
    if place.prefix < 32 and address.interface.version == 4 and not place.is_fixed:
        settings = Path("/proc/sys/net/ipv4/conf", place.device.name)
        with contextlib.suppress(OSError):
            (settings / "promote_secondaries").write_text("1")


def trouble_with(address: ServiceAddress) -> str:
    """Return why this machine cannot add and remove the service address, or "" if it can."""
    try:
        return in_words(address, PlaceError(FIXED)) if place_of(address).is_fixed else ""
    except OSError as error:
        return in_words(address, error)


def in_words(address: ServiceAddress, error: OSError) -> str:
    return f"HAD_SERVICE_ADDRESS {address.interface}: {error.strerror or error}"
