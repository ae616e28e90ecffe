"""Finds what would keep pbs_server on this machine from serving users, or from starting jobs."""

import contextlib
import fnmatch
import functools
import ipaddress
import os
import re
import socket
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from hadelect.config.own_entry import own_addresses, resolve_within_limit
from hadelect.core.fault_names import FaultName
from hadelect.schedulers import machine
from hadelect.schedulers.owners import is_started_by
from hadelect.schedulers.recipe import host_in
from hadelect.schedulers.service import Obstacle, Severity
from hadelect.schedulers.unit_files import UnitFiles
from hadelect.system import proc

# Every client asks this daemon first, and so does the daemon that starts jobs.
AUTHORIZER = "trqauthd"
JOB_STARTERS = ("pbs_sched", "maui", "moab")
PROCESSES = Path("/proc")


def running_daemons(pids: Iterable[str] | None = None) -> dict[str, str]:
    """Return the pid of trqauthd and of each daemon that starts jobs, by the daemon's name.

    Only `pids` are searched, if they are given. A process is ignored if a signal has stopped it, or
    if an ordinary user has started it.
    """
    found = {}
    for pid in map(str, proc.pids(PROCESSES)) if pids is None else filter(str.isdecimal, pids):
        with contextlib.suppress(OSError):
            stat = proc.stat(PROCESSES / pid)
            name, runs = stat.name, stat.state not in "TZ"
            if name in (AUTHORIZER, *JOB_STARTERS) and runs and _is_genuine(name, PROCESSES / pid):
                found[name] = pid
    return found


def _is_genuine(name: str, process: Path) -> bool:
    """Return whether root, hadelect's user or the system's unit `name` has started the process.

    Maui and Moab may have a user of their own. Raises OSError.
    """
    if is_started_by(process, {0, os.geteuid()}):
        return True
    in_unit = rf"^\d+:(name=systemd)?:/system\.slice/{name}\.service(/|$)"
    cgroups = (process / "cgroup").read_text(errors="replace")
    return re.search(in_unit, cgroups, re.MULTILINE) is not None


class Daemons:
    """Watches the daemons that pbs_server needs: trqauthd, and one that starts jobs."""

    def __init__(self) -> None:
        self._running: Mapping[str, str] = {}
        # The last daemon that was seen to start jobs here since HAD started.
        self._last_starter = ""

    def running(self) -> Mapping[str, str]:
        """Return `running_daemons`, but search all of /proc only if a daemon is missing."""
        running = running_daemons(self._running.values())
        if AUTHORIZER not in running or len(running) < 2:
            running = running_daemons()
        self._running, self._last_starter = running, starter_among(running) or self._last_starter
        return running

    def obstacles(self, *, leads: bool) -> Iterator[Obstacle]:
        """Yield a fault if trqauthd, or the daemon that starts jobs, does not run on this machine.

        The daemon that starts jobs may be on another host. So it is expected only if it was seen
        here before, or if its unit is enabled here. A leader without such a daemon stays even if
        its trqauthd is down, because the other hosts have their own trqauthd.
        """
        running = self.running()
        units = UnitFiles(machine.ROOT).local
        enabled = (name for name in JOB_STARTERS if any(units.glob(f"*.wants/{name}.service")))
        expected = "" if starter_among(running) else self._last_starter or next(enabled, "")
        if AUTHORIZER not in running and leads and not (expected or starter_among(running)):
            yield Obstacle(
                Severity.NOT_READY,
                missing_daemon(AUTHORIZER, "no command works").text,
                FaultName.TORQUE_DAEMON_DOWN,
            )
        elif AUTHORIZER not in running:
            # pbs_sched exits if trqauthd is down, so the remedy restarts `expected`, too.
            yield missing_daemon(AUTHORIZER, "no command works and no job starts", expected)
        elif expected:
            yield missing_daemon(expected, "no job starts")


def starter_among(names: Iterable[str]) -> str:
    """Return the first of these daemons that starts jobs, such as pbs_sched, or "" if none does."""
    return next((name for name in names if name in JOB_STARTERS), "")


def missing_daemon(daemon: str, harm: str, other_daemon: str = "") -> Obstacle:
    """Return the fault that `daemon` does not run. Its remedy also restarts `other_daemon`."""
    units = f"{daemon} {other_daemon}".strip()
    text = f"{daemon} does not run, so {harm} there; run `systemctl restart {units}`"
    return Obstacle(Severity.UNABLE, text, FaultName.TORQUE_DAEMON_DOWN)


def name_of(ip: str) -> str:
    """Return the name by which pbs_server knows a client at this address, or "" if it has none."""
    try:
        return socket.getnameinfo((ip, 0), socket.NI_NAMEREQD)[0]
    except OSError:
        return ""


@dataclass(frozen=True, slots=True)
class Destination:
    """Where the hosts in the file server_name lead TORQUE's clients."""

    is_here: bool  # Clients would find a pbs_server on this machine. True in doubt.
    address_name: str = ""  # The name of the service address if clients go there, or else "".


@functools.lru_cache(maxsize=1)
def destination_of(servers: tuple[str, ...], service_ip: str, _period: int) -> Destination:
    """Return where `servers`, the entries of the file server_name, lead TORQUE's clients.

    The result is cached. Pass a new `_period` to have the names resolved again.
    """
    hosts = set(map(host_in, servers))
    found = resolve_within_limit(hosts)
    addresses = frozenset[str]().union(*found.values())
    if service_ip in addresses:
        return Destination(is_here=True, address_name=name_of(service_ip))
    is_loopback = any(ipaddress.ip_address(one).is_loopback for one in addresses)
    is_unknown = not hosts or hosts != found.keys()
    return Destination(is_unknown or is_loopback or bool(addresses & own_addresses()))


def may_start_jobs(host: str, settings: Mapping[str, str]) -> bool:
    """Return whether root at `host` is a manager or an operator of pbs_server.

    `settings` are the server's attributes, as `qstat -B -f` prints them.
    """
    entries = f"{settings.get('managers', '')},{settings.get('operators', '')}".split(",")
    allowed = (entry.strip().lower() for entry in entries)
    return any(fnmatch.fnmatchcase(f"root@{host.lower()}", entry) for entry in allowed)
