"""Finds out for the set-up whether a collector has its own address, and which name that has."""

import contextlib
import socket
from collections.abc import Sequence

from hadelect.config import own_entry
from hadelect.config.model import CollectorAddress
from hadelect.schedulers.htcondor.machines import host_of
from hadelect.schedulers.htcondor.tools import entries_of
from hadelect.schedulers.recipe import SetupError, is_added_at_boot
from hadelect.supervisor import netlink


def is_added(address: CollectorAddress) -> bool:
    """Return whether this machine has the address now, and gets it at each boot."""
    with contextlib.suppress(OSError):
        fixed = (one.ip for one in netlink.addresses() if one.is_fixed)
        return address.ip.packed in fixed and is_added_at_boot(address)
    return False


def name_of(address: CollectorAddress, entries: Sequence[str]) -> str:
    """Return the collector's name, which one of COLLECTOR_HOST's `entries` may have already.

    Raises SetupError if there is none, because only by a name can the negotiator tell its own
    collector from the others.
    """
    if _is_name_of(name := host_of(entries_of([address], entries).get(address, "")), address):
        return name
    with contextlib.suppress(OSError):
        if _is_name_of(name := socket.gethostbyaddr(str(address.ip))[0], address):
            return name
    raise SetupError(
        f"{address.ip}, the address of the collector on {address.head.host}, has no name of its own"
        " here. Give it one in DNS or /etc/hosts, such as collector1.example.org. The name must"
        " resolve to only this address, and the address back to the name"
    )


def _is_name_of(name: str, address: CollectorAddress) -> bool:
    ip = str(address.ip)
    return name not in {"", ip} and own_entry.resolve_within_limit([name]).get(name) == frozenset(
        [ip]
    )
