"""Reads and changes the network devices and addresses of this machine, through rtnetlink(7).

An address that hadelect adds has a short lifetime, so the kernel removes it unless hadelect renews
it. An address with a longer or unlimited lifetime is called fixed. Somebody else has added it, so
`remove` leaves it alone. Errors are raised as OSError.
"""

import errno
import os
import socket
import struct

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator

# No address that hadelect adds has a longer lifetime than this. An address from DHCP counts as
# fixed, because the DHCP client renews it while its remaining lifetime is still much longer.
LONGEST_SECONDS = 30

_ERROR, _DONE, _GET_LINK, _NEW_ADDRESS, _DELETE_ADDRESS, _GET_ADDRESS = 2, 3, 18, 20, 21, 22
_DELETE_RULE, _FRA_TABLE = 33, 15
_REQUEST, _ACK, _DUMP, _CREATE_OR_REPLACE = 0x1, 0x4, 0x300, 0x500
_IFLA_ADDRESS, _IFLA_BROADCAST, _IFLA_NAME, _IFLA_PERM_ADDRESS = 1, 2, 3, 54
_IFA_ADDRESS, _IFA_LOCAL, _IFA_CACHEINFO, _IFA_FLAGS = 1, 2, 6, 8
_NO_DAD, _NO_PREFIX_ROUTE = 0x2, 0x200
_UP_WITH_CARRIER = 0x10001
_HEADER, _LINK, _ADDRESS = struct.Struct("IHHII"), struct.Struct("BxHiII"), struct.Struct("BBBBI")


class Device:
    __slots__ = ("broadcast", "hardware", "index", "is_up", "kind", "name", "permanent")

    def __init__(self, message: bytes) -> None:
        _, kind, index, flags, _ = _LINK.unpack_from(message)
        found = _attributes(message[_LINK.size :])
        self.index: int = index
        self.kind: int = kind  # ARP's hardware type: 1 for Ethernet, 32 for InfiniBand.
        self.name = os.fsdecode(found[_IFLA_NAME].rstrip(b"\0"))
        self.is_up: bool = flags & _UP_WITH_CARRIER == _UP_WITH_CARRIER
        self.hardware = found.get(_IFLA_ADDRESS, b"")
        # Only a physical network card has a permanent address.
        self.permanent = found.get(_IFLA_PERM_ADDRESS, b"")
        self.broadcast = found.get(_IFLA_BROADCAST, b"")


class Assigned:
    """An IP address that is configured on a network device of this machine."""

    __slots__ = ("device", "ip", "is_fixed", "prefix")

    def __init__(self, message: bytes) -> None:
        _, prefix, _, _, device = _ADDRESS.unpack_from(message)
        found = _attributes(message[_ADDRESS.size :])
        self.ip = found.get(_IFA_LOCAL) or found.get(_IFA_ADDRESS, b"")  # 4 or 16 bytes.
        self.prefix: int = prefix
        self.device: int = device
        # The attribute begins with the preferred and the valid lifetime. All bits set means that
        # the address never expires.
        lifetimes = found.get(_IFA_CACHEINFO, b"\xff" * 8)
        self.is_fixed: bool = struct.unpack_from("II", lifetimes)[1] > LONGEST_SECONDS


def devices() -> list[Device]:
    return [Device(message) for message in _request(_GET_LINK, _DUMP, bytes(_LINK.size))]


def addresses() -> list[Assigned]:
    return [Assigned(message) for message in _request(_GET_ADDRESS, _DUMP, bytes(_ADDRESS.size))]


def add(ip: bytes, prefix: int, device: int, seconds: int) -> None:
    """Add the IP address to the device with a lifetime of `seconds`, or renew that lifetime.

    An IPv6 address is added as deprecated. Otherwise the kernel would use it as the source of the
    connections to other members.
    """
    is_v6 = len(ip) == 16
    lifetimes = struct.pack("IIII", 0 if is_v6 else seconds, seconds, 0, 0)
    flags = struct.pack("I", _NO_DAD * is_v6 | _NO_PREFIX_ROUTE * (prefix == 8 * len(ip)))
    more = _attribute(_IFA_CACHEINFO, lifetimes) + _attribute(_IFA_FLAGS, flags)
    _request(_NEW_ADDRESS, _ACK | _CREATE_OR_REPLACE, _address_message(ip, prefix, device) + more)


def remove(ip: bytes) -> None:
    """Remove the IP address wherever it is not fixed, and the routing rule for its table."""
    for one in [one for one in addresses() if one.ip == ip and not one.is_fixed]:
        try:
            _request(_DELETE_ADDRESS, _ACK, _address_message(ip, one.prefix, one.device))
        except OSError as error:
            # EADDRNOTAVAIL means that the address has just expired.
            if error.errno != errno.EADDRNOTAVAIL:
                raise
    _remove_rule(ip)


def table_of(ip: bytes) -> int:
    """Return the number of the routing table for our routes that have `ip` as their source."""
    return int.from_bytes(ip) % 2**30 + 2**30


def _remove_rule(ip: bytes) -> None:
    """The kernel keeps the routes of that table, and their connections would fail."""
    table = _attribute(_FRA_TABLE, struct.pack("I", table_of(ip)))
    try:
        _request(_DELETE_RULE, _ACK, struct.pack("B11x", _family(ip)) + table)
    except OSError:
        return  # Usually there is no such rule.


def _family(ip: bytes) -> int:
    return socket.AF_INET6 if len(ip) == 16 else socket.AF_INET


def _address_message(ip: bytes, prefix: int, device: int) -> bytes:
    head = _ADDRESS.pack(_family(ip), prefix, 0, 0, device)
    return head + _attribute(_IFA_LOCAL, ip) + _attribute(_IFA_ADDRESS, ip)


def _attribute(kind: int, value: bytes) -> bytes:
    """Encode without padding, so the length of `value` must be a multiple of four."""
    return struct.pack("HH", 4 + len(value), kind) + value


def _attributes(data: bytes) -> dict[int, bytes]:
    return {struct.unpack_from("H", one, 2)[0]: one[4:] for one in _records(data, "H")}


def _records(data: bytes, length_format: str) -> Iterator[bytes]:
    """Split `data` into netlink messages or attributes.

    Each record begins with its length in the struct format `length_format`, and is padded to a
    multiple of four bytes.
    """
    at = 0
    while at < len(data):
        (length,) = struct.unpack_from(length_format, data, at)
        yield data[at : at + length]
        at += max(4, (length + 3) & ~3)


def _request(kind: int, flags: int, body: bytes) -> list[bytes]:
    answers: list[bytes] = []
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        kernel.send(_HEADER.pack(_HEADER.size + len(body), kind, _REQUEST | flags, 1, 0) + body)
        while True:
            for message in _records(kernel.recv(1 << 16), "I"):
                if _HEADER.unpack_from(message)[1] not in (_ERROR, _DONE):
                    answers.append(message[_HEADER.size :])
                elif number := -struct.unpack_from("i", message, _HEADER.size)[0]:
                    raise OSError(number, os.strerror(number))
                else:
                    return answers
