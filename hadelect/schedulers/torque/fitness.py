"""Finds what would keep pbs_server on this machine from serving users, or from starting jobs."""

import contextlib
import fnmatch
import functools
import ipaddress
import os
import socket
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from hadelect.config.own_entry import own_addresses, resolve_within_limit
from hadelect.schedulers import machine
from hadelect.schedulers.recipe import host_in
from hadelect.schedulers.service import Obstacle, Severity

AUTHORIZER = (
    "trqauthd"  # Every client asks this daemon first, and so does the one that starts jobs.
)
JOB_STARTERS = ("pbs_sched", "maui", "moab")
PROCESSES = Path("/proc")


def running_daemons(pids: Iterable[str] | None = None) -> dict[str, str]:
    """Return the pid of each of TORQUE's other daemons, by its name.

    A process that is stopped by a signal does not count, and neither does one of another user.
    """
    found = {}
    for pid in filter(str.isdecimal, os.listdir(PROCESSES) if pids is None else pids):  # noqa: PTH208 - There may be thousands.
        with contextlib.suppress(OSError):
            before, _, after = (
                (PROCESSES / pid / "stat").read_text(errors="replace").rpartition(")")
            )
            name, runs = before.partition("(")[2], after[1:2] not in "TZ"
            if name in (AUTHORIZER, *JOB_STARTERS) and runs and _is_of_root(name, pid):
                found[name] = pid
    return found


def _is_of_root(name: str, pid: str) -> bool:
    """Maui and Moab may have a user of their own."""
    return name in JOB_STARTERS[1:] or (PROCESSES / pid).stat().st_uid in (0, os.geteuid())


class Daemons:
    """The daemons that pbs_server needs. All processes are read only if one is missing."""

    def __init__(self) -> None:
        self._running: Mapping[str, str] = {}
        self._last_starter = ""  # This one has started jobs here since hadelect's start.

    def running(self) -> Mapping[str, str]:
        running = running_daemons(self._running.values())
        if AUTHORIZER not in running or len(running) < 2:
            running = running_daemons()
        self._running, self._last_starter = running, starter_among(running) or self._last_starter
        return running

    def obstacles(self) -> Iterator[Obstacle]:
        """The daemon that starts jobs may be on another host, so it must have been seen here."""
        running = self.running()
        enabled = (
            name for name in JOB_STARTERS if any(machine.UNITS.glob(f"*.wants/{name}.service"))
        )
        expected = "" if starter_among(running) else self._last_starter or next(enabled, "")
        if AUTHORIZER not in running:  # pbs_sched exits without it.
            yield missing_daemon(AUTHORIZER, "no command works and no job starts", expected)
        elif expected:
            yield missing_daemon(expected, "no job starts")


def starter_among(names: Iterable[str]) -> str:
    return next((name for name in names if name in JOB_STARTERS), "")


def missing_daemon(daemon: str, harm: str, other_daemon: str = "") -> Obstacle:
    units = f"{daemon} {other_daemon}".strip()
    text = f"{daemon} does not run, so {harm} there; run `systemctl restart {units}`"
    return Obstacle(Severity.UNABLE, text)


def name_of(ip: str) -> str:
    """Return the name by which pbs_server knows a client at this address, or "" if it has none."""
    try:
        return socket.getnameinfo((ip, 0), socket.NI_NAMEREQD)[0]
    except OSError:
        return ""


@dataclass(frozen=True, slots=True)
class Destination:
    """Where server_name leads the clients."""

    is_here: bool  # They would find a pbs_server on this machine. In doubt this is true.
    address_name: str = ""  # They go to the service address, which has this name.


@functools.lru_cache(maxsize=1)
def destination_of(servers: tuple[str, ...], service_ip: str, _period: int) -> Destination:
    """The name server is asked again only in a new period."""
    hosts = set(map(host_in, servers))
    found = resolve_within_limit(hosts)
    addresses = frozenset[str]().union(*found.values())
    if service_ip in addresses:
        return Destination(is_here=True, address_name=name_of(service_ip))
    is_loopback = any(ipaddress.ip_address(one).is_loopback for one in addresses)
    is_unknown = not hosts or hosts != found.keys()
    return Destination(is_unknown or is_loopback or bool(addresses & own_addresses()))


def may_start_jobs(host: str, settings: Mapping[str, str]) -> bool:
    """Return whether root at this host is a manager or an operator, by `qstat -B -f`."""
    entries = f"{settings.get('managers', '')},{settings.get('operators', '')}".split(",")
    allowed = (entry.strip().lower() for entry in entries)
    return any(fnmatch.fnmatchcase(f"root@{host.lower()}", entry) for entry in allowed)
