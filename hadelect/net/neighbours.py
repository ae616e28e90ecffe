"""Announces an IP address on the local network, and asks which machines have an address.

It uses ARP for IPv4 (RFC 5227), and neighbour discovery for IPv6 (RFC 4861). Both need the
capability CAP_NET_RAW. Failures are raised as OSError.
"""

import select
import socket
import struct
import time
from collections.abc import Collection, Iterator, Mapping
from ipaddress import IPv4Address, IPv4Network

from hadelect.supervisor.linux import send_to
from hadelect.supervisor.netlink import Device, addresses, devices

ETH_P_IP, ETH_P_ARP = 0x0800, 0x0806
REQUEST, REPLY = 1, 2
SOLICITATION, ADVERTISEMENT = 135, 136
OVERRIDE = 0x20
SOURCE_HARDWARE, TARGET_HARDWARE = 1, 2  # Option types of neighbour discovery.
ALL_NODES = "ff02::1"
SOLICITED_NODES = socket.inet_pton(socket.AF_INET6, "ff02::1:ff00:0")[:13]
ANSWER_SECONDS = 0.5
MOST_PACKETS = 10_000  # Ends the reading during a flood.


def announce(ip: bytes, device: Device) -> None:
    """Tell the machines on the local network that `ip` is on `device`, to update their caches."""
    if len(ip) == 4:
        announce_for(ip, device.hardware, device)
        return
    with _icmp_socket(device) as link:
        option = _option(TARGET_HARDWARE, device.hardware) if device.hardware else b""
        message = struct.pack("!BxxxBxxx", ADVERTISEMENT, OVERRIDE) + ip + option
        link.sendto(message, (ALL_NODES, 0, 0, device.index))


def announce_for(ip: bytes, card: bytes, device: Device) -> None:
    """Announce on `device` that the IPv4 address is on `card`, which may be another machine's."""
    with _arp_socket(device) as link:
        for operation in (REQUEST, REPLY):  # Some switches react to only one of the two.
            _send_arp(link, device, operation, (card, ip), ip)


def who_has(ip: bytes, device: Device) -> list[str]:
    """Return the hardware addresses of the other machines on the local network that have `ip`.

    Blocks for ANSWER_SECONDS. Answers from other network cards of this machine are left out.
    """
    if len(ip) == 4:
        return who_has_each([ip], device)[ip]
    return _of_others([(ip, card) for card in _ask_by_icmp(ip, device)], [ip], device)[ip]


def who_has_each(
    ips: Collection[bytes], device: Device, machines: Collection[bytes] = ()
) -> dict[bytes, list[str]]:
    """Like `who_has`, for several IPv4 addresses at once.

    `ips` are asked for with the sender 0.0.0.0, which changes no ARP table. A booting machine takes
    such a probe for a rival's claim, and gives its address up (RFC 5227). So the addresses in
    `machines`, which a network manager may check, are asked for with our own address as the sender.
    """
    senders = dict.fromkeys(ips, bytes(4)) | {ip: _own_beside(ip, device) for ip in machines}
    return _of_others(list(_ask_by_arp(senders, device)), senders, device)


def _own_beside(ip: bytes, device: Device) -> bytes:
    """Return the device's fixed address in the subnet of `ip`, or 0.0.0.0 if it has none."""
    fixed = (one for one in addresses() if one.device == device.index and one.is_fixed)
    near = (
        one.ip
        for one in fixed
        if len(one.ip) == 4 and IPv4Address(ip) in IPv4Network((one.ip, one.prefix), strict=False)
    )
    return next(near, bytes(4))


def _of_others(
    answers: list[tuple[bytes, bytes]], ips: Collection[bytes], device: Device
) -> dict[bytes, list[str]]:
    own = {one.hardware for one in (device, *devices())}
    return {
        ip: sorted({card.hex(":") for asked, card in answers if asked == ip and card not in own})
        for ip in ips
    }


def _arp_socket(device: Device) -> socket.socket:
    link = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM)
    try:
        link.bind((device.name, ETH_P_ARP))
    except OSError:
        link.close()
        raise
    return link


def _send_arp(
    link: socket.socket, device: Device, operation: int, sender: tuple[bytes, bytes], target: bytes
) -> None:
    """`sender` has a hardware address and an IP address."""
    (card, ip), size = sender, len(device.hardware)
    head = struct.pack("!HHBBH", device.kind, ETH_P_IP, size, 4, operation)
    target_hardware = card if operation == REPLY else bytes(size)
    # A struct sockaddr_ll. Python's socket module allows only 8 bytes for a hardware address, but
    # InfiniBand's addresses have 20.
    to = struct.pack("HHiHBB", socket.AF_PACKET, socket.htons(ETH_P_ARP), device.index, 0, 0, size)
    packet = head + card + ip + target_hardware + target
    send_to(link.fileno(), packet, to + device.broadcast.ljust(8, b"\0"))


def _ask_by_arp(senders: Mapping[bytes, bytes], device: Device) -> Iterator[tuple[bytes, bytes]]:
    """Send an ARP request for each key, and yield each answer's IP and hardware address."""
    size = len(device.hardware)
    with _arp_socket(device) as link:
        for ip, sender in senders.items():
            _send_arp(link, device, REQUEST, (device.hardware, sender), ip)
        for packet in _received_packets(link):
            if (ip := packet[8 + size : 12 + size]) in senders:
                yield ip, packet[8 : 8 + size]


def _icmp_socket(device: Device) -> socket.socket:
    link = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
    try:
        link.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, device.name.encode())
        link.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
        link.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
    except OSError:
        link.close()
        raise
    return link


def _ask_by_icmp(ip: bytes, device: Device) -> Iterator[bytes]:
    group = socket.inet_ntop(socket.AF_INET6, SOLICITED_NODES + ip[13:])
    option = _option(SOURCE_HARDWARE, device.hardware)
    size, end = len(device.hardware), 24 + len(option)
    with _icmp_socket(device) as link:
        link.sendto(struct.pack("!B7x", SOLICITATION) + ip + option, (group, 0, 0, device.index))
        for packet in _received_packets(link):
            if packet[0] == ADVERTISEMENT and packet[8:25] == ip + bytes([TARGET_HARDWARE]):
                yield packet[end - size : end]


def _option(kind: int, hardware: bytes) -> bytes:
    """Return an option of a neighbour discovery message that carries a hardware address.

    The length is in units of 8 bytes. An InfiniBand address is padded in front (RFC 4391).
    """
    units = (len(hardware) + 2 + 7) // 8
    return bytes([kind, units]) + hardware.rjust(8 * units - 2, b"\0")


def _received_packets(link: socket.socket) -> Iterator[bytes]:
    """Yield the packets that arrive on the socket within ANSWER_SECONDS.

    What has arrived is read even after that time, so that our own stall does not look like silence.
    """
    until, poll = time.monotonic() + ANSWER_SECONDS, select.poll()
    poll.register(link, select.POLLIN)
    for _ in range(MOST_PACKETS):
        if not poll.poll(max(0, until - time.monotonic()) * 1000):
            return
        yield link.recv(1500)
