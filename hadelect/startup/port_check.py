"""Finds out before a cut-over whether this member's daemons could open their ports."""

import contextlib
import errno
from collections.abc import Iterator
from pathlib import Path

from hadelect.config.model import Config
from hadelect.core.frozen import replace
from hadelect.net import ports
from hadelect.net.ports import ListenAddress
from hadelect.schedulers.recipe import SetupError
from hadelect.schedulers.table import recipe_for
from hadelect.system import proc
from hadelect.system.sockets import connect_error

NAME_LENGTH = 15  # Linux cuts the name of a process to this length.


def ports_in_use(config: Config) -> list[str]:
    """Return a line with the cause and a remedy for each port that another program occupies.

    A daemon of this member that runs already is no reason, and neither are the scheduler's own
    failover daemons, which the cut-over stops. Each occupied port delays the call by TRY_SECONDS.
    """
    found = []
    for place, protocols in _needed_ports(config):
        occupied = next((one for one in protocols if ports.is_in_use(place, one)), None)
        if occupied and not (ports.has_listener(place.port, occupied) and _has_rival(config)):
            found.append(str(ports.refusal(place, occupied)))
    return found


def default_http_port_in_use(config: Config) -> list[str]:
    """HAD would start all the same, but Prometheus would scrape the other program."""
    if not config.http_address or config.http_is_asked or _may_run(config.control_socket):
        return []
    place = ports.http_place(config.http_address, "HAD_HTTP_ADDRESS")
    if not ports.is_in_use(place, "TCP"):
        return []
    problem = f"TCP port {place.port} is in use, so the metrics would get a random port"
    return [f"{problem}; stop what uses it (ss -anp | grep {place.port}), or set HAD_HTTP_ADDRESS"]


def _needed_ports(config: Config) -> Iterator[tuple[ListenAddress, tuple[str, ...]]]:
    """Yield the places and protocols without which a daemon that does not run yet cannot start."""
    if not _may_run(config.control_socket):
        yield ports.place_of(config.me), ("TCP", "UDP")
        if config.http_address and config.http_is_asked:
            yield ports.http_place(config.http_address, "HAD_HTTP_ADDRESS"), ("TCP",)
    if (spec := config.replication) and not _may_run(config.replication_socket):
        yield replace(ports.place_of(spec.me), variable="REPLICATION_LIST"), ("TCP",)
        if spec.http_address:
            yield ports.http_place(spec.http_address, "REPLICATION_HTTP_ADDRESS"), ("TCP",)


def _may_run(socket: Path) -> bool:
    error = connect_error(socket)
    return error is None or error.errno not in {errno.ENOENT, errno.ECONNREFUSED}


def _has_rival(config: Config) -> bool:
    """Return whether one of the scheduler's own failover daemons runs, such as condor_had."""
    spec = replace(config.controllee, argv=config.witnessed_argv or config.controllee.argv)
    try:
        names = {one[:NAME_LENGTH].encode() for one in recipe_for(spec).failover_daemons}
    except SetupError:
        return False
    for process in proc.pids() if names else ():
        with contextlib.suppress(OSError):
            if proc.read(process, "comm").strip() in names:
                return True
    return False
