"""Parses and checks HAD_SERVICE_ADDRESS, the extra IP address that only the leader has."""

import ipaddress
import re
from collections.abc import Iterable, Mapping

from hadelect.config import own_entry
from hadelect.config.errors import InvalidValue
from hadelect.config.model import Config, ServiceAddress
from hadelect.config.values import Settings, is_literal, usual_remedy

NAME = "HAD_SERVICE_ADDRESS"
# With a lease of fewer seconds than this, the kernel may remove an old leader's address too late.
SHORTEST_LEASE = 2.0

type Ip = ipaddress.IPv4Address | ipaddress.IPv6Address


def parse(text: str) -> ServiceAddress:
    """Parse keepalived's form, such as `10.0.0.100/24 dev eth0`, or raise InvalidValue."""
    found = re.fullmatch(r"([0-9a-f:.]+/[0-9]+)(?:\s+dev\s+([\w.-]{1,15}))?", text, re.IGNORECASE)
    try:
        interface = ipaddress.ip_interface(found[1] if found else "")
    except ValueError:
        remedy = usual_remedy(text) or "write 10.0.0.100/24, or 10.0.0.100/24 dev eth0"
        raise InvalidValue("must be one address with the length of its prefix", remedy) from None
    ip, network = interface.ip, interface.network
    ends = (network.network_address, network.broadcast_address) if network.num_addresses > 2 else ()
    if ip.is_multicast or ip.is_loopback or ip.is_unspecified or ip in ends:
        raise InvalidValue(
            "is not an address that a machine can use",
            "choose a free address in the head nodes' subnet",
        )
    return ServiceAddress(interface, (found and found[2]) or "")


def service_address_of(settings: Settings) -> ServiceAddress | None:
    text = settings.text(NAME)
    try:
        return parse(text) if text else None
    except InvalidValue as refused:
        settings.error(NAME, refused.allowed, refused.remedy)
        return None


def ips_of(texts: Iterable[str]) -> frozenset[Ip]:
    """Parse IP addresses from the resolver, and drop an IPv6 zone such as %eth0."""
    return frozenset(map(_ip_of, texts))


def _ip_of(text: str) -> Ip:
    return ipaddress.ip_address(text.partition("%")[0])


def machines_own(found: Iterable[str], service_ip: Ip | None) -> tuple[str, ...]:
    """Return those addresses of a host name that belong to the machine itself, in the same order.

    Dynamic DNS may register the service address under the leader's name, and a dead leader cannot
    correct its record. So the service address counts as a machine's own only if the name has no
    other address of that IP version at which the machine could be reached.
    """
    parsed = {text: _ip_of(text) for text in found}
    usable = [ip for ip in parsed.values() if not (ip.is_loopback or ip.is_link_local)]
    has_other = service_ip is not None and any(
        ip.version == service_ip.version and ip != service_ip for ip in usable
    )
    return tuple(text for text, ip in parsed.items() if not (has_other and ip == service_ip))


def resolve_members(
    hosts: Iterable[str], address: ServiceAddress | None
) -> dict[str, frozenset[str]]:
    """Like `resolve_within_limit`, but return only each machine's own addresses."""
    ip, found = address.interface.ip if address else None, own_entry.resolve_within_limit(hosts)
    return {host: frozenset(machines_own(ips, ip)) for host, ips in found.items()}


def owned_by(address: ServiceAddress, machines: Mapping[str, frozenset[Ip]]) -> str:
    """Return the first machine that has the service address as its own address, or else ""."""
    return next((name for name, ips in machines.items() if address.interface.ip in ips), "")


def replication_hosts(config: Config) -> dict[str, str]:
    """Map each head node to its host in REPLICATION_LIST, which may be in another network."""
    daemons = config.replication.daemons if config.replication else ()
    return {member.name: one.host for member, one in zip(config.members, daemons, strict=False)}


def check(settings: Settings, config: Config) -> None:
    if config.service_address is None:
        return
    ip = config.service_address.interface.ip
    for entry in config.voters:
        if is_literal(entry.host) and ipaddress.ip_address(entry.host) == ip:
            settings.error(NAME, f"is the address of {entry.name}", "choose a free one")
    if config.lease < SHORTEST_LEASE and config.arbitration != "none":
        settings.warn(
            NAME,
            "if all of hadelect is killed or frozen, the old leader may still have the address a"
            f" second after its lease of {config.lease:g} s has ended",
            f"set HAD_LEASE_DURATION to {SHORTEST_LEASE:g} or more",
        )
