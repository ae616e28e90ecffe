"""Makes slurmctld connect to slurmdbd from the service address, with a routing rule.

slurmdbd sends each change of a limit to the address from which slurmctld has connected. If a dead
machine has that address, slurmdbd waits for a quarter of an hour, and registers no new slurmctld.
The service address moves to the next leader, which resets that connection.

The rule selects only SlurmUser's connections to slurmdbd's port. Without the service address, these
connections would fail. So whoever removes that address also removes the rule, and a new HAD removes
a rule that is left.
"""

import json
import socket
import threading
from dataclasses import dataclass
from ipaddress import ip_address

from hadelect.config import own_entry
from hadelect.config.service_address import Ip
from hadelect.schedulers.machine import ToolResult, find_tool, run_tool
from hadelect.supervisor import netlink

IP_SECONDS = 2.0
CONNECT_SECONDS = 0.3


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
        self._admitted: set[Ip] = set()  # These have accepted a connection from the address.
        self._may_exist = True  # An earlier HAD may have left the rule behind.

    def keep(self, slurmdbd: Slurmdbd) -> None:
        """Add the rule and the routes, or repair them."""
        found = own_entry.resolve_within_limit(slurmdbd.hosts).values()
        ips = {ip for some in found for ip in map(ip_address, some)}
        with self._lock:
            self._may_exist = True
            for ip in (ip for ip in ips if ip.version == self._address.version):
                self._route(ip, slurmdbd.port)
            if not self._listed("rule", "show", *self._table):
                port, users = str(slurmdbd.port), f"{slurmdbd.uid}-{slurmdbd.uid}"
                selector = ("ipproto", "tcp", "dport", port, "uidrange", users)
                self._ip("rule", "add", *selector, *self._table)

    def remove(self) -> None:
        with self._lock:
            self._admitted.clear()
            if self._may_exist:
                self._ip("route", "flush", *self._table)
                self._may_exist = self._ip("rule", "delete", *self._table).code is None

    def _route(self, ip: Ip, port: int) -> None:
        """Leave the route out if it would cut slurmctld off.

        That is so if slurmdbd is reached through another device, or if its firewall admits only
        this machine's own address.
        """
        usual = next(iter(self._listed("route", "get", str(ip))), {})
        if usual.get("dev") not in self._devices():
            return
        if ip in self._admitted or _connects(str(self._address), ip, port):
            self._admitted.add(ip)
        elif _connects(usual.get("prefsrc", ""), ip, port):
            self._ip("route", "delete", str(ip), *self._table)
            return
        via = ("via", usual["gateway"], "onlink") if "gateway" in usual else ()
        way = ("dev", usual["dev"], *via, "src", str(self._address))
        self._ip("route", "replace", str(ip), *way, *self._table)

    def _devices(self) -> set[str]:
        """Return the names of the network devices that have the service address."""
        ours = {one.device for one in netlink.addresses() if one.ip == self._address.packed}
        return {one.name for one in netlink.devices() if one.index in ours}

    def _listed(self, *words: str) -> list[dict[str, str]]:
        ran = self._ip("-json", *words)
        return json.loads(ran.output) if ran.code == 0 else []

    def _ip(self, *words: str) -> ToolResult:
        return run_tool((find_tool("ip") or "ip", f"-{self._address.version}", *words), IP_SECONDS)


def _connects(source: str, ip: Ip, port: int) -> bool:
    try:
        socket.create_connection((str(ip), port), CONNECT_SECONDS, (source, 0)).close()
    except OSError:
        return False
    return True
