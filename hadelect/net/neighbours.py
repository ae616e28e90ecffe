"""Announces an IP address on the local network, and asks which machines have an address.

It uses ARP for IPv4 (RFC 5227), and neighbour discovery for IPv6 (RFC 4861). Both need the
capability CAP_NET_RAW. Failures are raised as OSError.
"""

import select
import socket
import struct
import time
from collections.abc import Iterator

from hadelect.supervisor.linux import send_to
from hadelect.supervisor.netlink import Device, devices

ETH_P_IP, ETH_P_ARP = 0x0800, 0x0806
REQUEST, REPLY = 1, 2
SOLICITATION, ADVERTISEMENT = 135, 136
OVERRIDE = 0x20
SOURCE_HARDWARE, TARGET_HARDWARE = 1, 2  # Option types of neighbour discovery.
ALL_NODES = "ff02::1"
SOLICITED_NODES = socket.inet_pton(socket.AF_INET6, "ff02::1:ff00:0")[:13]
ANSWER_SECONDS = 0.5


def announce(ip: bytes, device: Device) -> None:
    """Tell the machines on the local network that `ip` is on `device`, to update their caches."""
    if len(ip) == 4:
        with _arp_socket(device) as link:
            for operation in (REQUEST, REPLY):  # Some switches react to only one of the two.
                _send_arp(link, device, operation, ip, ip)
        return
    with _icmp_socket(device) as link:
        option = _option(TARGET_HARDWARE, device.hardware) if device.hardware else b""
        message = struct.pack("!BxxxBxxx", ADVERTISEMENT, OVERRIDE) + ip + option
        link.sendto(message, (ALL_NODES, 0, 0, device.index))


def who_has(ip: bytes, device: Device) -> list[str]:
    """Return the hardware addresses of the other machines on the local network that have `ip`.

    Blocks for ANSWER_SECONDS. Answers from other network cards of this machine are left out.
    """
    own = {one.hardware for one in (device, *devices())}
    answers = _ask_by_arp(ip, device) if len(ip) == 4 else _ask_by_icmp(ip, device)
    return sorted({hardware.hex(":") for hardware in answers if hardware not in own})


def _arp_socket(device: Device) -> socket.socket:
    link = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM)
    try:
        link.bind((device.name, ETH_P_ARP))
    except OSError:
        link.close()
        raise
    return link


def _send_arp(
    link: socket.socket, device: Device, operation: int, sender: bytes, target: bytes
) -> None:
    size = len(device.hardware)
    head = struct.pack("!HHBBH", device.kind, ETH_P_IP, size, 4, operation)
    target_hardware = device.hardware if operation == REPLY else bytes(size)
    # A struct sockaddr_ll. Python's socket module allows only 8 bytes for a hardware address, but
    # InfiniBand's addresses have 20.
    to = struct.pack("HHiHBB", socket.AF_PACKET, socket.htons(ETH_P_ARP), device.index, 0, 0, size)
    packet = head + device.hardware + sender + target_hardware + target
    send_to(link.fileno(), packet, to + device.broadcast.ljust(8, b"\0"))


def _ask_by_arp(ip: bytes, device: Device) -> Iterator[bytes]:
    """Send an ARP request for the IPv4 address `ip`, and yield the hardware address in each answer.

    The request has the sender address 0.0.0.0, so it changes no machine's ARP table.
    """
    size = len(device.hardware)
    with _arp_socket(device) as link:
        _send_arp(link, device, REQUEST, bytes(4), ip)
        for packet in _received_packets(link):
            if packet[8 + size : 12 + size] == ip:
                yield packet[8 : 8 + size]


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
    """Yield the packets that arrive on the socket within ANSWER_SECONDS."""
    until, poll = time.monotonic() + ANSWER_SECONDS, select.poll()
    poll.register(link, select.POLLIN)
    while (left := until - time.monotonic()) > 0 and poll.poll(left * 1000):
        yield link.recv(1500)
