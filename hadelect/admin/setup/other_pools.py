"""Keeps a pool from using the ports, paths and addresses of the other pools on its machine.

Only the configurations of the other pools are read, so it does not matter whether they run.
"""

import itertools
import os
import socket
import zlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from hadelect.admin.setup.pool import HAD_PORT, HTTP_PORT, replication_port
from hadelect.config import own_entry, parser, places, replication
from hadelect.config.collector_addresses import collector_addresses_of
from hadelect.config.errors import ConfigError, InvalidValue, Unresolved
from hadelect.config.load import controllee_of
from hadelect.config.model import Address
from hadelect.config.schema import builtins
from hadelect.config.service_address import Ip, service_address_of
from hadelect.config.values import Settings
from hadelect.core.texts import pool_name
from hadelect.core.texts.pool_name import HADELECT
from hadelect.schedulers.recipe import SetupError
from hadelect.schedulers.table import program_of

OFFSETS = 39  # `ports_for` tries this many ports above HAD_PORT, and this many above HTTP_PORT.
HTTP = ("HAD_HTTP_ADDRESS", "REPLICATION_HTTP_ADDRESS")
PATHS = ("HAD_STATE_DIR", "HAD_CONTROL_SOCKET", "HAD_MONITOR_STATE", "HAD_LOG", "REPLICATION_LOG")
# These options of `init` change these variables. Any other variable needs `--set NAME=VALUE`.
OPTIONS = {
    "HAD_LIST": "--members HOST:PORT,…",
    "HAD_WITNESS_LIST": "--witness HOST:PORT",
    "REPLICATION_LIST": "--members HOST:PORT,…",
    "STATE_FILE": "--state",
    "HAD_LOCK_FILE": "--lock-file",
    "HAD_SERVICE_ADDRESS": "--address",
    "HAD_COLLECTOR_ADDRESSES": "--collector-addresses",
}


@dataclass(frozen=True, slots=True)
class UsedResource:
    """A port, a path or an address that a pool is configured to use here."""

    pool: str
    variable: str
    what: int | Path | Ip

    def __str__(self) -> str:
        return f"port {self.what}" if isinstance(self.what, int) else str(self.what)

    def overlaps(self, other: UsedResource) -> bool:
        """Return whether both are the same port or address, or one path contains the other."""
        ours, theirs = self.what, other.what
        if isinstance(ours, Path) and isinstance(theirs, Path):
            return ours.is_relative_to(theirs) or theirs.is_relative_to(ours)
        return ours == theirs


def require_apart(settings: Settings, root: Path) -> None:
    """Raise SetupError if these settings use a port, path or address of another pool here."""
    others = _resources_of_others(root)
    resources = list(_resources_in(pool_name.chosen(), settings)) if others else []
    met: dict[str, str] = {}
    for ours, theirs in itertools.product(resources, others):
        if ours.overlaps(theirs):
            option = OPTIONS.get(ours.variable, f"--set {ours.variable}=…")
            met.setdefault(
                ours.variable,
                f"{ours.variable}: {ours} is not free, because {pool_name.in_words(theirs.pool)}"
                f" has {theirs} as its {theirs.variable} ({places.conf_of(theirs.pool, root)});"
                f" choose another with {option}",
            )
    if met:
        again = f"give the new options to `{HADELECT} init` on this pool's first machine"
        raise SetupError("\n".join([*met.values(), again]))


def _resources_of_others(root: Path) -> list[UsedResource]:
    """Raise SetupError if the configuration of another pool cannot be read."""
    names = [name for name in ("", *places.pool_names(root)) if name != pool_name.chosen()]
    return [resource for name in names for resource in _resources_of(name, root)]


def _resources_of(name: str, root: Path) -> list[UsedResource]:
    """Return the ports, paths and addresses in the installed configuration of the pool `name`.

    A faulty value is replaced by its default. Raises SetupError if a file cannot be read.
    """
    host, conf = own_entry.this_host(), places.conf_of(name, root)
    known = builtins(host.name, host.addresses, name)
    try:
        settings = Settings(parser.read_installed(conf, known))
    except ConfigError as error:
        raise SetupError(
            f"it is not known what {pool_name.in_words(name)} uses: {error.lines[0]}"
        ) from error
    return list(_resources_in(name, settings)) if settings.is_set("HAD_LIST") else []


def _resources_in(name: str, settings: Settings) -> Iterator[UsedResource]:
    """Yield the ports, paths and addresses that the pool `name` uses here with these settings.

    A witness uses none of the scheduler's files. A machine that is no member uses no ports.
    """
    members = _local_entries(settings, settings.members("HAD_LIST"))
    witnesses = _local_entries(settings, settings.members("HAD_WITNESS_LIST"))
    daemons = replication.daemons_of(settings)
    pairs = zip(settings.members("HAD_LIST"), daemons, strict=False)
    ports = [("HAD_LIST", entry.port) for entry in members]
    ports += [("HAD_WITNESS_LIST", entry.port) for entry in witnesses]
    ports += [("REPLICATION_LIST", daemon.port) for member, daemon in pairs if member in members]
    if members:
        scheduler = controllee_of(settings, leads=True)
        ports += [(f"{scheduler.name}_ARGS", port) for port in program_of(scheduler).ports()]
    if members or witnesses:
        ports += [(one, address[1]) for one in HTTP if (address := settings.http(one))]
    yield from (UsedResource(name, variable, port) for variable, port in ports if port)
    paths = [(variable, settings.path(variable)) for variable in (*PATHS, "HAD_LOCK_FILE")]
    if members and (daemons or settings.is_set("STATE_FILE")):
        paths += [("STATE_FILE", path) for path in settings.paths("STATE_FILE")]
    for variable, path in paths:
        if path and not path.is_relative_to("/dev"):  # Every pool may log to /dev/null.
            yield UsedResource(name, variable, Path(os.path.realpath(path)))
    if service := service_address_of(settings):
        yield UsedResource(name, "HAD_SERVICE_ADDRESS", service.interface.ip)
    for one in collector_addresses_of(settings):
        yield UsedResource(name, "HAD_COLLECTOR_ADDRESSES", one.ip)


def _local_entries(settings: Settings, entries: Sequence[Address]) -> list[Address]:
    """Return those of `entries`, such as cm1:51450, that stand for this machine.

    If `settings` has HAD_MEMBER, only that entry is returned. Otherwise an entry whose host does
    not resolve is included, because it may be this machine.
    """
    if named := settings.text("HAD_MEMBER").strip("<>").lower():
        return [entry for entry in entries if entry.name.lower() == named]
    host, found = own_entry.this_host(), []
    for entry in entries:
        try:
            found.append(own_entry.find((entry,), None, host))
        except Unresolved:
            found.append(entry)
        except InvalidValue:
            continue
    return found


# --- The ports of a named pool ---


@dataclass(frozen=True, slots=True)
class Ports:
    """The ports that `init --pool-name` has chosen for a pool."""

    had: int  # The port of the replication daemon is derived from this one.
    http: int


def ports_for(root: Path, asked: int | None) -> Ports:
    """Choose ports for `init --pool-name` that this machine's other pools do not use.

    `root` is the directory of `init --root`. `asked` is HAD's port, if the administrator has typed
    one. Raises SetupError if no port is free.

    An existing pool keeps its ports. A new pool first tries ports that are derived from its name.
    So `init` on a reinstalled head node chooses the same port again. It finds the running pool at
    that port, and does not make a second pool.
    """
    name = pool_name.chosen()
    taken = {resource.what for resource in _resources_of_others(root)}
    kept = {
        one.variable: one.what for one in _resources_of(name, root) if isinstance(one.what, int)
    }

    def is_free(port: int) -> bool:
        return port not in taken and (port in kept.values() or _is_unused(port))

    first = zlib.crc32(name.encode())
    offsets = [1 + (first + step) % OFFSETS for step in range(OFFSETS)]
    ports = [*filter(None, [kept.get("HAD_LIST")]), *(HAD_PORT + one for one in offsets)]
    had = asked or next(
        (one for one in ports if is_free(one) and is_free(replication_port(one))), 0
    )
    offsets.sort(key=lambda offset: HAD_PORT + offset != had)
    ports = [HTTP_PORT + offset for offset in offsets]
    if had == kept.get("HAD_LIST") and "HAD_HTTP_ADDRESS" in kept:
        ports.insert(0, kept["HAD_HTTP_ADDRESS"])
    http = next(filter(is_free, ports), 0)
    if not had or not http:
        raise SetupError(
            f"the {OFFSETS} ports above {HTTP_PORT if had else HAD_PORT} are all in use; free one"
        )
    return Ports(had, http)


def _is_unused(port: int) -> bool:
    """Return whether no program of this machine has this port, for TCP or for UDP."""
    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
        with socket.socket(socket.AF_INET, kind) as trial:
            # A TCP connection that has just been closed must not make the port look used.
            trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)
            try:
                trial.bind(("", port))
            except OSError:
                return False
    return True
