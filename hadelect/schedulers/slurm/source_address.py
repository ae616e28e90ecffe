"""Makes slurmctld connect to slurmdbd from the service address, with a routing rule.

slurmdbd sends each change of a limit to the address from which slurmctld has connected. If a dead
machine has that address, slurmdbd waits for a quarter of an hour, and registers no new slurmctld.
The service address moves to the next leader, which resets that connection.

The rule selects only SlurmUser's connections to slurmdbd's port. Without the service address, these
connections would fail. So whoever removes that address also removes the rule, and a new HAD removes
a rule that is left.
"""

import json
import re
import socket
import threading
from dataclasses import dataclass
from ipaddress import ip_address

from hadelect.config import own_entry
from hadelect.config.service_address import Ip
from hadelect.core.texts.pool_name import HADELECT
from hadelect.schedulers.machine import ToolResult, find_tool, run_tool
from hadelect.supervisor import netlink

IP_SECONDS = 2.0
CONNECT_SECONDS = 0.3
CONNECTION = re.compile(r' \[?([\w.:]+)]?:\d+ +\[?([\w.:]+)]?:\d+ +users:\(\("slurmctld"')
OTHER_SOURCE = "slurmctld is not connected to slurmdbd from the service address"


@dataclass(frozen=True, slots=True)
class Slurmdbd:
    hosts: tuple[str, ...]  # The primary and its backup.
    port: int
    uid: int  # Of SlurmUser on this machine.


class SourceAddress:
    """The rule and the routes for one service address. The methods block."""

    def __init__(self, address: Ip) -> None:
        self._address = address
        self._table = ("table", str(netlink.table_of(address.packed)))
        self._lock = threading.Lock()
        self._ruled: Slurmdbd | None = None  # Whose port and user the rule selects.
        self._may_exist = True  # An earlier HAD may have left the rule behind.
        self.trouble = ""  # Why slurmctld is connected from another address, with the remedy.

    def keep(self, slurmdbd: Slurmdbd) -> None:
        """Add the rule and the routes, or repair them."""
        found = own_entry.resolve_within_limit(slurmdbd.hosts).values()
        ips = {ip for some in found for ip in map(ip_address, some)}
        sources = _sources_of_slurmctld(slurmdbd.port)
        with self._lock:
            self._may_exist, works = True, self._address in sources.values()
            fitting = (ip for ip in ips if ip.version == self._address.version)
            remedies = {ip: self._route(ip, slurmdbd.port, works=works) for ip in fitting}
            if slurmdbd != self._ruled or not self._listed("rule", "show", *self._table):
                port, users = str(slurmdbd.port), f"{slurmdbd.uid}-{slurmdbd.uid}"
                selector = ("ipproto", "tcp", "dport", port, "uidrange", users)
                self._ip("rule", "delete", *self._table)
                self._ip("rule", "add", *selector, *self._table)
                self._ruled = slurmdbd
            remedy = next(filter(None, map(remedies.get, sources)), "")
            self.trouble = "" if works or not remedy else f"{OTHER_SOURCE}; {remedy}"

    def remove(self) -> None:
        with self._lock:
            self.trouble = ""
            if self._may_exist:
                self._ip("route", "flush", *self._table)
                self._may_exist = self._ip("rule", "delete", *self._table).code is None

    def _route(self, ip: Ip, port: int, *, works: bool) -> str:
        """Add the route, and return what would make slurmctld use it, or "" if nothing would.

        The route is left out if it would cut slurmctld off. That is so if slurmdbd is reached
        through another device, or if its firewall admits only this machine's own address. While
        slurmctld's connection `works`, the firewall is not tried, because slurmdbd logs each trial.
        """
        usual = next(iter(self._listed("route", "get", str(ip))), {})
        if usual.get("dev") not in self._devices():
            return ""
        restart = f"run `{HADELECT} restart`"
        is_admitted = works or _connects(str(self._address), ip, port)
        if not is_admitted and _connects(usual.get("prefsrc", ""), ip, port):
            self._ip("route", "delete", str(ip), *self._table)
            return f"let the firewall of {ip} admit {self._address}, and then {restart}"
        via = ("via", usual["gateway"], "onlink") if "gateway" in usual else ()
        way = ("dev", usual["dev"], *via, "src", str(self._address))
        is_added = self._ip("route", "replace", str(ip), *way, *self._table).code == 0
        return restart if is_added else ""

    def _devices(self) -> set[str]:
        """Return the names of the network devices that have the service address."""
        ours = {one.device for one in netlink.addresses() if one.ip == self._address.packed}
        return {one.name for one in netlink.devices() if one.index in ours}

    def _listed(self, *words: str) -> list[dict[str, str]]:
        ran = self._ip("-json", *words)
        return json.loads(ran.output) if ran.code == 0 else []

    def _ip(self, *words: str) -> ToolResult:
        return run_tool((find_tool("ip") or "ip", f"-{self._address.version}", *words), IP_SECONDS)


def _sources_of_slurmctld(port: int) -> dict[Ip, Ip]:
    """Return the address from which slurmctld is connected, for each slurmdbd."""
    wanted = ("state", "established", "dport", "=", f":{port}")
    listed = run_tool((find_tool("ss") or "ss", "-Htnp", *wanted), IP_SECONDS).output
    return {ip_address(to): ip_address(source) for source, to in CONNECTION.findall(listed)}


def _connects(source: str, ip: Ip, port: int) -> bool:
    try:
        socket.create_connection((str(ip), port), CONNECT_SECONDS, (source, 0)).close()
    except OSError:
        return False
    return True
