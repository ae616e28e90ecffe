"""Checks for `hadelect check pool` that each HTCondor machine is configured for all head nodes.

1. The answers come from condor_status and condor_config_val. Without these tools, nothing is
   checked.
2. No machine is waited for longer than the given time. A machine that does not answer is reported
   only if it is a head node, because execute nodes come and go.
"""

import asyncio
import contextlib
import re
import shutil
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from fnmatch import fnmatch
from ipaddress import ip_address, ip_network

from hadelect.config.model import PoolView
from hadelect.config.own_entry import resolve_within_limit
from hadelect.config.values import is_literal
from hadelect.schedulers.interface import ClusterFindings
from hadelect.system.text import printable

AT_ONCE = 8  # At most this many condor_config_val processes run at the same time.
SHOWN = 3  # One finding lists at most this many machines.
ALLOW = ("ALLOW_NEGOTIATOR", "HOSTALLOW_NEGOTIATOR")
FOR_NEGOTIATOR = "COLLECTOR_HOST_FOR_NEGOTIATOR"
NAMES = ("DAEMON_LIST", "COLLECTOR_HOST", *ALLOW, FOR_NEGOTIATOR)
# hadelect replaces these daemons, or runs them itself. Each value says what harm the daemon does if
# condor_master starts it, too.
REPLACED_DAEMONS = {
    "HAD": "it may start a second negotiator",
    "NEGOTIATOR": "it runs a second negotiator",
    "REPLICATION": "it overwrites the state that hadelect replicates",
}

type Addresses = Mapping[str, frozenset[str]]  # The IP addresses of each host name that resolves.


@dataclass(frozen=True, slots=True)
class Machine:
    """A host of the HTCondor pool."""

    name: str
    ip: str
    # Those settings of NAMES that are defined, or None if the machine has not answered.
    values: Mapping[str, str] | None = None
    pool: tuple[str, ...] = ()  # The options that choose a collector which knows this machine.

    def words(self, name: str) -> list[str]:
        """Return the entries of the setting `name`, or [""] if it is unset."""
        return re.split(r"[,\s]+", (self.values or {}).get(name, "").strip())


class ToolError(Exception):
    """A failure of one of HTCondor's tools."""


async def check_htcondor(pool: PoolView, seconds: float) -> ClusterFindings:
    """Ask all HTCondor machines for their settings within `seconds`, and return what is wrong.

    The result is empty if the pool runs no negotiator, or if HTCondor's tools are missing.
    """
    if not pool.runs_negotiator or not all(
        map(shutil.which, ("condor_status", "condor_config_val"))
    ):
        return ClusterFindings()
    end = asyncio.get_running_loop().time() + seconds
    hosts = {entry.host for entry in pool.members}
    own = {address.head.host: str(address.ip) for address in pool.collector_addresses}
    try:
        listed = await list_machines({own.get(host, host) for host in hosts}, end - seconds / 2)
    except ToolError as error:
        return ClusterFindings(warnings=(f"condor_status: {error}",))
    turns = asyncio.Semaphore(AT_ONCE)
    machines = await asyncio.gather(*(ask_machine(one, turns, end) for one in listed))
    lists = (one.words(name) for one in machines for name in ("COLLECTOR_HOST", FOR_NEGOTIATOR))
    named = hosts.union(*(map(host_of, entries) for entries in lists))
    known = await asyncio.to_thread(resolve_within_limit, named - {""})
    return judge_machines(sorted(hosts), machines, known, own)


# --- Asking the machines ---


async def run_tool(*command: str) -> tuple[str, str]:
    """Run one of HTCondor's tools, and return its stdout and its stderr.

    Raises ToolError if the tool fails without output, unless it only reports an undefined setting.
    """
    process = await asyncio.create_subprocess_exec(
        *command,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        out, err = await process.communicate()
    except asyncio.CancelledError:  # The caller's time limit has passed.
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()
        raise
    output, complaint = out.decode(errors="replace"), err.decode(errors="replace")
    if process.returncode and not output.strip() and "Not defined" not in complaint:
        first = printable(complaint.strip().partition("\n")[0])
        raise ToolError(first or f"exit code {process.returncode}")
    return output, complaint


async def list_machines(hosts: Iterable[str], end: float) -> list[Machine]:
    """Return all machines that any collector lists before `end`, a time of the event loop.

    The collectors of all `hosts` are asked, because a collector that has just started knows few
    machines. Raises ToolError if a collector fails and no machine is found.
    """
    errors: list[str] = []

    async def ask(*pool: str) -> list[Machine]:
        try:
            async with asyncio.timeout_at(end):
                words = (*pool, "-master", "-af", "Name", "MyAddress")
                listed, _ = await run_tool("condor_status", *words)
        except (ToolError, TimeoutError) as error:
            errors.append(str(error) or "no answer in time")
            return []
        return [replace(one, pool=pool) for one in parse_machines(listed)]

    # Without -pool, condor_status asks any collector of COLLECTOR_HOST, which need not be on a
    # member. `ask_machine` later uses the options with which a machine was found, and without -pool
    # it may get a collector that hangs. So the answers with -pool come later in this list, and
    # replace the answer without -pool.
    lists = await asyncio.gather(ask(), *(ask("-pool", host) for host in sorted(hosts)))
    found = {one.name: one for listed in lists for one in listed}
    if errors and not found:
        raise ToolError(errors[0])
    return list(found.values())


def parse_machines(listed: str) -> list[Machine]:
    """Return a Machine for each line such as `cm1.example.org <10.0.0.1:9618?addrs=…>`."""
    found = re.findall(r"^(\S+) <\[?([\da-fA-F.:]+?)\]?:\d+[?>]", listed, re.MULTILINE)
    return [Machine(name, ip) for name, ip in dict(found).items()]


async def ask_machine(machine: Machine, turns: asyncio.Semaphore, end: float) -> Machine:
    """Return `machine` with the settings that its condor_master reports.

    Return `machine` unchanged if there is no answer before `end`, a time of the event loop.
    """
    try:
        async with asyncio.timeout_at(end), turns:
            words = (*machine.pool, "-name", machine.name, "-master", *NAMES)
            output, complaint = await run_tool("condor_config_val", *words)
    except ToolError, TimeoutError:
        return machine
    undefined = re.findall(r"^Not defined: (\w+)$", complaint, re.MULTILINE)
    # The tool prints one line for each defined name, in the order of NAMES.
    defined = [name for name in NAMES if name not in undefined]
    return replace(machine, values=dict(zip(defined, output.splitlines(), strict=False)))


# --- Judging their answers ---


def judge_machines(
    hosts: list[str], machines: Iterable[Machine], known: Addresses, own: Mapping[str, str]
) -> ClusterFindings:
    """Return what is wrong in the machines' settings.

    `hosts` are the head nodes, and `own` has the addresses of their collectors, if they have any.
    """
    machines = sorted(machines, key=lambda machine: machine.name)
    answered = [machine for machine in machines if machine.values is not None]
    managers = {
        host: next(
            (
                one
                for one in machines
                if one.ip == own.get(host) or is_same_machine(host, one.name, one.ip, known)
            ),
            None,
        )
        for host in hosts
    }
    critical, warnings = list[str](), list[str]()
    for daemon, harm in REPLACED_DAEMONS.items():
        ran = [one for one in answered if daemon in map(str.upper, one.words("DAEMON_LIST"))]
        if ran:
            critical.append(
                f"DAEMON_LIST on {names_of(ran)} contains {daemon}: {harm}; take it out and run"
                " condor_reconfig there"
            )
    for host, manager in managers.items():
        warnings += _of_manager(host, manager, own.get(host), known)
    for host in hosts:
        lacking = [one for one in answered if not is_collector(own.get(host, host), one, known)]
        if lacking and host in own:
            warnings.append(
                f"COLLECTOR_HOST on {names_of(lacking)} lacks the name of {own[host]}, the address"
                f" of the collector on {host}: no job starts there for a while if {host} fails"
            )
        elif lacking:
            warnings.append(
                f"COLLECTOR_HOST on {names_of(lacking)} lacks {host}: HTCondor there cannot find"
                " the negotiator if only that head node's collector is left"
            )
        refusing = [one for one in answered if refuses(one, host, known)]
        if refusing:
            warnings.append(
                f"ALLOW_NEGOTIATOR on {names_of(refusing)} lacks {host}: no job there is matched"
                " while that head node leads"
            )
    asked = f"HTCondor: {len(answered)} of {len(machines)} machines answered condor_config_val"
    if critical or warnings:
        asked += "; on a machine, `condor_config_val -verbose NAME` names the file that sets NAME"
    return ClusterFindings(tuple(critical), tuple(warnings), (asked,))


def _of_manager(
    host: str, manager: Machine | None, own: str | None, known: Addresses
) -> Iterator[str]:
    """Yield the warnings about one head node. `own` is the address of its collector."""
    if manager is None:
        yield f"no condor_master of {host} is in any collector (condor_status -master)"
    elif manager.values is None:
        yield f"{host} does not answer condor_config_val"
    elif "COLLECTOR" not in map(str.upper, manager.words("DAEMON_LIST")):
        yield f"DAEMON_LIST on {host} lacks COLLECTOR, which each central manager runs"
    elif own and manager.ip != own:
        yield (
            f"HTCondor on {host} uses {manager.ip}, and not its collector's address: it needs"
            f" NETWORK_INTERFACE = {own} there, and then a restart"
        )
    elif own and not is_collector(own, manager, known, FOR_NEGOTIATOR):
        yield (
            f"{FOR_NEGOTIATOR} on {host} is not the name of {own}: a negotiator there may ask"
            " another collector first, which may be empty"
        )


def is_same_machine(host: str, name: str, ip: str, known: Addresses) -> bool:
    """Return whether `host` is the machine that a collector lists with this name and address."""
    return host.lower() == name.lower() or ip in known.get(host, {host})


def is_collector(
    host: str, machine: Machine, known: Addresses, setting: str = "COLLECTOR_HOST"
) -> bool:
    """Return whether the machine's `setting` lists `host`, under any of that host's names."""
    for entry in machine.words(setting):
        other = host_of(entry)
        same = known.get(host, frozenset({host})) & known.get(other, frozenset({other}))
        if same or other.lower() == host.lower():
            return True
    return False


def host_of(entry: str) -> str:
    """Return the host in `cm1.example.org:9618?sock=collector` or in `<[2001:db8::1]:9618>`."""
    entry = entry.strip("<>").partition("?")[0]
    if entry.startswith("["):
        return entry[1:].partition("]")[0]
    return entry.partition(":")[0] if entry.count(":") == 1 else entry


def refuses(machine: Machine, host: str, known: Addresses) -> bool:
    """Return whether the machine has a schedd that would refuse a negotiator on `host`.

    The answer is False if ALLOW_NEGOTIATOR is not set, because HTCondor's defaults work.
    """
    patterns = [word for name in ALLOW for word in machine.words(name) if word]
    if not patterns or "SCHEDD" not in map(str.upper, machine.words("DAEMON_LIST")):
        return False
    places = {host.lower(), *known.get(host, ())}
    return not any(admits(pattern, place) for pattern in patterns for place in places)


def admits(pattern: str, place: str) -> bool:
    """Return whether this entry of an ALLOW_ list matches the host name or address `place`.

    The entry may begin with a user, which is ignored.
    """
    user, slash, where = pattern.partition("/")
    if "@" in user:
        return not slash or admits(where, place)
    if slash:
        with contextlib.suppress(ValueError):
            return is_literal(place) and ip_address(place) in ip_network(pattern, strict=False)
    return fnmatch(place.lower(), host_of(pattern).lower())


def names_of(machines: list[Machine]) -> str:
    shown = [machine.name for machine in machines[:SHOWN]]
    more = len(machines) - len(shown)
    return ", ".join(shown) + (f" and {more} more" if more else "")
