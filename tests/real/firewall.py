"""Firewalls that open only the ports that the manual names.

A port is written as nftables writes it, such as `tcp dport 51450`.
"""

import re
from collections.abc import Iterable, Sequence

from tests.real import manual
from tests.real.machines import Machine
from tests.real.packages import CHECKOUT

OPEN = "/etc/nftables.open"
# Like Debian's own nftables.conf, these rules flush the rules of other programs.
RULES = f"""
flush ruleset
table inet firewall {{
    chain input {{
        type filter hook input priority filter; policy drop;
        ct state established,related accept
        ct state invalid drop
        iifname lo accept
        meta l4proto {{ icmp, ipv6-icmp }} accept
        include "{OPEN}"
        counter comment "dropped"
    }}
}}
"""


def allow(machines: Sequence[Machine], ports: Iterable[str]) -> None:
    """Open these ports, also after a reboot. The first call closes all other ports."""
    lines = "".join(f"{port} accept\n" for port in ports)
    for machine in machines:
        machine.write("/etc/nftables.conf", RULES)
        machine.sh(f"""
            printf %s '{lines}' >> {OPEN}
            systemctl --quiet enable nftables; systemctl reload-or-restart nftables; sync""")


def documented_ports(page: str, words: str) -> list[str]:
    """Return the TCP ports and ranges in these words, which must stand on this page."""
    found = re.findall(r"\b(\d{4,5})(?:(?:-| to )(\d{4,5}))?\b", manual.documented(page, words))
    assert found, f"no port is named in: {words}"
    return [f"tcp dport {low}-{high}" if high else f"tcp dport {low}" for low, high in found]


def allow_hadelect(heads: Sequence[Machine], witnesses: Sequence[Machine]) -> None:
    """Open the ports of a pool without a name, by the manual's table."""
    allow(heads, _ports_to("every member") + _ports_to("every head node"))
    allow(witnesses, _ports_to("every member"))


def _ports_to(whom: str) -> list[str]:
    table = (CHECKOUT / "docs/admin/install.md").read_text()
    rows = re.findall(rf"^\| (\d+) \|([^|]*)\|[^|]*\| {whom} \|", table, re.MULTILINE)
    assert rows, f"install.md names no port for {whom}"
    return [
        f"{protocol.lower()} dport {port}"
        for port, protocols in rows
        for protocol in re.findall("TCP|UDP", protocols)
    ]
