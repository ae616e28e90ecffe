"""Parses and checks HAD_COLLECTOR_ADDRESSES, which gives each collector an address of its own."""

from collections.abc import Sequence
from ipaddress import IPv4Address, IPv4Interface

from hadelect.config import values
from hadelect.config.errors import InvalidValue
from hadelect.config.model import Address, CollectorAddress, Config, ServiceAddress
from hadelect.config.own_entry import short_name
from hadelect.config.values import Settings

NAME = "HAD_COLLECTOR_ADDRESSES"
EXAMPLE = "write cm1=10.0.0.101, cm2=10.0.0.102"


def parse(text: str) -> dict[str, IPv4Address]:
    """Return the address of each host in `cm1=10.0.0.101, cm2=10.0.0.102`. Raises InvalidValue."""
    found: dict[str, IPv4Address] = {}
    for entry in values.entries("=".join(map(str.strip, text.split("=")))):
        host, _, written = entry.lower().rpartition("=")
        try:
            ip = IPv4Address(written if host else "")
        except ValueError:
            allowed = f"must pair each head node with an IPv4 address, unlike {entry}"
            raise InvalidValue(allowed, values.usual_remedy(text) or EXAMPLE) from None
        if ip.is_multicast or ip.is_loopback or ip.is_unspecified or ip.is_reserved:
            remedy = "choose a free address in the head nodes' subnet"
            raise InvalidValue(f"has {ip}, which no machine can use", remedy)
        if host in found or ip in found.values():
            twice = host if host in found else ip
            raise InvalidValue(f"names {twice} twice", "give each head node an address of its own")
        found[host] = ip
    return found


def paired(
    listed: dict[str, IPv4Address], heads: Sequence[Address]
) -> tuple[CollectorAddress, ...]:
    """Return the addresses of these head nodes. A host may be listed without its domain."""
    shorts = [short_name(head.host) for head in heads]
    by_short = {short_name(host): ip for host, ip in listed.items()}
    pairs = (
        (head, listed.get(head.host.lower()) or (shorts.count(short) == 1 and by_short.get(short)))
        for head, short in zip(heads, shorts, strict=True)
    )
    return tuple(
        CollectorAddress(head, ServiceAddress(IPv4Interface(ip), "")) for head, ip in pairs if ip
    )


def collector_addresses_of(settings: Settings) -> tuple[CollectorAddress, ...]:
    """Return () for an invalid value, which `check` reports. A client can do without it."""
    try:
        return paired(parse(settings.text(NAME)), settings.members("HAD_LIST"))
    except InvalidValue:
        return ()


def check(settings: Settings, config: Config) -> None:
    """A host that is no head node is ignored, so that members can be changed in any order."""
    try:
        listed = parse(settings.text(NAME))
    except InvalidValue as refused:
        settings.error(NAME, refused.allowed, refused.remedy)
        return
    taken = {entry.host: f"the address of {entry.name}" for entry in config.voters}
    if service := config.service_address:
        taken[str(service.interface.ip)] = "HAD_SERVICE_ADDRESS"
    for one in config.collector_addresses:
        if what := taken.get(str(one.ip)):
            settings.error(NAME, f"has {one.ip}, which is {what}", "choose a free address")
    having = [one.head for one in config.collector_addresses]
    lacking = ", ".join(head.host for head in config.members if head not in having)
    if listed and lacking:
        text = f"has no address for {lacking}, so jobs would pause after a power cut there"
        settings.warn(NAME, text, "add a free address in the head nodes' subnet")
