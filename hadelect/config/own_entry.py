"""Finds out which entry of HAD_LIST, HAD_WITNESS_LIST or REPLICATION_LIST belongs to this host.

1. Only names that may be this host's entry are resolved, and only for a short time. A resolver that
   hangs delays each lookup by at most RESOLVE_SECONDS.
2. If two entries could belong to this host, that is an error. HTCondor would take the last one, but
   hadelect does not guess.
"""

import ipaddress
import itertools
import re
import socket
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from hadelect.config.errors import InvalidValue, Unresolved
from hadelect.config.model import Address
from hadelect.config.values import is_literal
from hadelect.core.frozen import frozen_struct
from hadelect.system.paths import exists, text_or_empty

RESOLVE_SECONDS = 2.0


@frozen_struct
class Host:
    name: str
    addresses: frozenset[str]
    resolve: Callable[[Iterable[str]], dict[str, frozenset[str]]]
    waits: bool = False  # The host has a network card, but only loopback addresses so far.


def this_host() -> Host:
    addresses = own_addresses()
    apart = any(not ipaddress.ip_address(a).is_loopback for a in addresses)
    cards = [path for path in Path("/sys/class/net").glob("*/device") if exists(path)]
    waits = bool(cards) and not apart
    return Host(socket.gethostname().lower(), addresses, resolve_within_limit, waits)


def find(entries: tuple[Address, ...], port: int | None, host: Host) -> Address:
    """Return the entry that has an address of this host and, if `port` is given, that port.

    Raises InvalidValue if no entry or several entries match, and Unresolved if a later attempt may
    find the entry.
    """
    silent: set[str] = set()
    asked = [entry for entry in entries if port is None or entry.port == port]
    ours = [entry for entry in asked if is_local(entry.host, host)]
    if not ours:
        names = {entry.host.lower() for entry in asked if not is_literal(entry.host)}
        found = host.resolve(names) if names else {}
        silent = names - found.keys()
        ours = _resolving_to(host, asked, found)
    # While the host boots, the resolver may be down. A name that gets no answer is therefore
    # accepted if its first part equals that of this host's name. A name that resolves to another
    # address is never accepted.
    if not ours:
        unknown = [entry for entry in asked if entry.host.lower() in silent]
        ours = [entry for entry in unknown if short_name(entry.host) == short_name(host.name)]
    if len(ours) == 1:
        return ours[0]
    if not ours:
        raise _no_entry_error(asked, port, host, silent)
    raise InvalidValue(
        f"{' and '.join(entry.name for entry in ours)} could both be this member",
        "say which: HAD_ARGS = -p PORT, --member ENTRY or HAD_MEMBER = ENTRY",
    )


def _resolving_to(
    host: Host, entries: list[Address], found: Mapping[str, frozenset[str]]
) -> list[Address]:
    """Return the entries that have only addresses of this host, or else those that have any.

    Dynamic DNS may have registered a service address under the name of an earlier leader. That name
    then has one address of the present leader, too.
    """
    are_own = {
        entry: [_is_own(address, host) for address in found.get(entry.host.lower(), ())]
        for entry in entries
    }
    partly = [entry for entry in entries if any(are_own[entry])]
    return [entry for entry in partly if all(are_own[entry])] or partly


def find_double(entries: tuple[Address, ...], host: Host) -> tuple[Address, Address] | None:
    """Return two entries that are the same member under different names, or None.

    Only likely pairs are compared: literal addresses, and names with the same first part, such as
    cm1 and cm1.example.org. No other names are resolved.
    """
    names = [entry for entry in entries if not is_literal(entry.host)]
    alike = {
        name.host.lower()
        for one, other in itertools.combinations(names, 2)
        if one.port == other.port and short_name(one.host) == short_name(other.host)
        if one.host.lower() != other.host.lower()
        for name in (one, other)
    }
    return same_member(entries, host.resolve(alike) if alike else {})


def same_member(
    entries: tuple[Address, ...], found: Mapping[str, frozenset[str]]
) -> tuple[Address, Address] | None:
    """Return two entries that have the same port and a common IP address, or None.

    `found` maps each resolved host name to its addresses.
    """

    def addresses(entry: Address) -> frozenset[str]:
        if is_literal(entry.host):
            return frozenset({str(ipaddress.ip_address(entry.host))})
        return found.get(entry.host.lower(), frozenset())

    for one, other in itertools.combinations(entries, 2):
        # An entry that is listed twice with the same text gets an error of its own.
        differ = one.host.lower() != other.host.lower()
        if one.port == other.port and differ and addresses(one) & addresses(other):
            return one, other
    return None


def _no_entry_error(
    asked: list[Address], port: int | None, host: Host, silent: set[str]
) -> InvalidValue:
    """Return the error that no entry is this host's: Unresolved if a later attempt may succeed.

    `silent` has the host names that could not be resolved.
    """
    with_port = f" with port {port}" if port is not None else ""
    own = ", ".join(sorted(host.addresses)) or host.name
    words = f"no entry{with_port} has an address of this host ({own})"
    name_it = "name it: --member ENTRY or HAD_MEMBER = ENTRY"
    if silent:
        return Unresolved(
            f"{words}, and {', '.join(sorted(silent))} cannot be resolved at the moment",
            f"correct the name, check the name server, or {name_it}",
        )
    namesake = any(short_name(entry.host) == short_name(host.name) for entry in asked)
    kind = Unresolved if host.waits or namesake else InvalidValue
    return kind(words, f"add this host's entry, or {name_it}")


def is_loopback(host: str) -> bool:
    """Return whether `host` is a loopback address or a name like localhost, without a lookup."""
    if host.lower().rstrip(".") in {"localhost", "localhost.localdomain", "ip6-localhost"}:
        return True
    return is_literal(host) and ipaddress.ip_address(host).is_loopback


def own_addresses() -> frozenset[str]:
    routes = text_or_empty(Path("/proc/net/fib_trie"))
    found = set(re.findall(r"\|-- ([0-9.]+)\s+/32 host LOCAL", routes))
    for line in text_or_empty(Path("/proc/net/if_inet6")).splitlines():
        found.add(str(ipaddress.IPv6Address(bytes.fromhex(line.split()[0]))))
    return frozenset(found)


def resolve_within_limit(names: Iterable[str]) -> dict[str, frozenset[str]]:
    """Resolve all names in parallel. A name without an answer in RESOLVE_SECONDS is left out."""
    answers: dict[str, frozenset[str]] = {}

    def ask(name: str) -> None:
        try:
            found = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
        except OSError, UnicodeError:
            return
        answers[name] = frozenset(str(item[4][0]) for item in found)

    threads = [threading.Thread(target=ask, args=(name,), daemon=True) for name in names]
    deadline = time.monotonic() + RESOLVE_SECONDS
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(0.0, deadline - time.monotonic()))
    return dict(answers)


def is_local(entry_host: str, host: Host) -> bool:
    if is_literal(entry_host):
        return _is_own(entry_host, host)
    return is_loopback(entry_host) or entry_host.lower() == host.name


def _is_own(address: str, host: Host) -> bool:
    parsed = ipaddress.ip_address(address)
    return parsed.is_loopback or str(parsed).partition("%")[0] in host.addresses


def short_name(name: str) -> str:
    """Return a host name in lower case and without its domain. An IP address stays as it is."""
    return name if is_literal(name) else name.lower().partition(".")[0]
