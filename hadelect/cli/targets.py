"""Which members a command talks to: from its options to the pool, an entry, a local socket."""

import errno
import json
import socket
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ParamSpec, TypeVar

from hadelect.cli.options import ConfigSource
from hadelect.cli.output import Exit, Failure, print_line
from hadelect.config.errors import ConfigError, Refused, printable
from hadelect.config.load import load_in_spite_of_errors, load_pool
from hadelect.config.model import Address, PoolView
from hadelect.config.own_entry import find, this_host
from hadelect.core.texts.pool_name import HADELECT

P = ParamSpec("P")
T = TypeVar("T")
MOST_BYTES = 10_000_000  # Of an answer by HTTP.

# --- From the configuration ---


def loaded(load: Callable[P, T], *what: P.args, **options: P.kwargs) -> T:
    """Raises Failure (78) with every error of the configuration on a line."""
    try:
        return load(*what, **options)
    except ConfigError as error:
        raise Failure("\n".join(error.lines), Exit.CONFIG) from error


def pool_of(source: ConfigSource) -> PoolView:
    """The members, and how to reach them. Raises Failure (78)."""
    return loaded(load_pool, source.path, source.settings)


def pool_to_change(source: ConfigSource) -> PoolView:
    """As `pool_of`, for a command that changes the pool. Raises Failure (78)."""
    try:
        return pool_of(source)
    except Failure as failure:
        advice = (
            "nothing was done: correct the configuration, or type the command on another member"
        )
        raise Failure(f"{failure.message}\n{advice}", Exit.CONFIG) from failure


def pool_to_ask(source: ConfigSource) -> PoolView:
    """As `pool_of`, also if the configuration is broken but a member runs here: then one line
    on stderr says what is broken.

    Raises Failure (78).
    """
    try:
        return pool_of(source)
    except Failure as failure:
        try:
            pool = load_in_spite_of_errors(source.path, source.settings)
        except ConfigError:
            raise failure from None
        if check_socket(pool.control_socket) and not _listens(pool.http_address):
            raise
        first, *others = failure.message.splitlines()
        more = f" (and {len(others)} more: `{HADELECT} check config`)" if others else ""
        print_line(f"hadelect: {first}{more}; the member that runs here answers", err=True)
        return pool


def _listens(address: tuple[str, int] | None) -> bool:
    """Whether a process listens on HAD_HTTP_ADDRESS of this machine."""
    if address is None:
        return False
    try:
        socket.create_connection(on_this_machine(address), timeout=0.5).close()
    except OSError:
        return False
    return True


def on_this_machine(address: tuple[str, int]) -> tuple[str, int]:
    """Where to reach a server that listens on `address`, which may be all addresses."""
    host, port = address
    return ("127.0.0.1" if host in {"", "0.0.0.0", "::"} else host), port


def status_json(where: tuple[str, int], seconds: float) -> Any:
    """What a member's /status.json says. Raises OSError, ValueError.

    `hadelect leader` is called often, and to import http.client takes longer than its whole call.
    """
    with socket.create_connection(where, seconds) as link:
        link.sendall(b"GET /status.json HTTP/1.0\r\nHost: localhost\r\n\r\n")
        answer = b""
        while (more := link.recv(1 << 16)) and len(answer) < MOST_BYTES:
            answer += more
    head, _, body = answer.partition(b"\r\n\r\n")
    if b" 200 " not in head.partition(b"\r\n")[0]:
        raise ValueError("something else answers there")
    return json.loads(body)


def own_entry_of(pool: PoolView) -> str:
    """The entry that has an address of this machine; "" if none has, or several."""
    try:
        return find(pool.members + pool.witnesses, None, this_host()).name
    except Refused:
        return ""


def meant(entries: tuple[Address, ...], given: str, unknown: str = "not in HAD_LIST") -> str:
    """The entry itself, or its host if only one entry has it. Raises Failure (1)."""
    wanted = given.strip().removeprefix("<").removesuffix(">").lower()
    found = [entry for entry in entries if entry.name.lower() == wanted]
    found = found or [entry for entry in entries if entry.host.lower() == wanted]
    found = found or [entry for entry in entries if wanted in _short_names(entry)]
    if len(found) != 1:
        names = ", ".join(entry.name for entry in entries)
        what = "names more than one member" if found else f"is {unknown}"
        raise Failure(f"{printable(given)} {what}; name one of {names}", Exit.REFUSED)
    return found[0].name


def _short_names(entry: Address) -> tuple[str, str]:
    """`cm2` and `cm2:51450` for cm2.example.org:51450."""
    host = entry.host.lower().split(".")[0]
    return host, f"{host}:{entry.port}"


# --- Is the daemon on this machine of the pool that the configuration describes? ---
#
# Two configurations with the default HAD_STATE_DIR name the same sockets.


def other_members(pool: PoolView, name: str, members: Iterable[str]) -> str:
    """Return why the daemon of pool `name` is not ours, if it has no member of our lists; else "".

    One common member is enough, because a file may be older or newer than the agreed list.
    """
    ours = {entry.name.lower() for entry in pool.members + pool.witnesses}
    theirs = list(dict.fromkeys(member for member in members if member))
    if not ours or not theirs or not ours.isdisjoint(map(str.lower, theirs)):
        return ""
    return printable(
        f"the daemon on this machine is of another pool, {name}: this configuration lists none of"
        f" its members ({', '.join(theirs)})"
    )


def require_same_pool(pool: PoolView, name: str, members: Iterable[str]) -> None:
    """Raise Failure (1) unless a daemon of pool `name` with these members may take our orders."""
    why = other_members(pool, name, members)
    if not why and pool.is_named and name != pool.pool:
        why = printable(
            f"the daemon on this machine is of another pool, {name}: this configuration has"
            f" HAD_POOL = {pool.pool}"
        )
    if why:
        raise Failure(
            f"{why}; nothing was done: name the right file with --config, and give each pool its"
            " own HAD_STATE_DIR and HAD_CONTROL_SOCKET",
            Exit.REFUSED,
        )


# --- Does a process listen on the local socket? ---
#
# The kernel says why not in plain terms, which gRPC would hide.


@dataclass(frozen=True, slots=True)
class SocketProblem:
    """Why a socket cannot be used, and what to do."""

    text: str
    remedy: str
    exit_code: Exit


def check_socket(path: Path) -> SocketProblem | None:
    """Connect and hang up. None: a process listens."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as attempt:
        attempt.settimeout(0.5)
        try:
            attempt.connect(str(path))
        except OSError as error:
            return _problem(path, error)
    return None


def require_member(path: Path) -> None:
    """Raises Failure, with the remedy, if no member takes commands on this socket."""
    if problem := check_socket(path):
        raise Failure(f"{problem.text}; {problem.remedy}", problem.exit_code)


def _problem(path: Path, error: OSError) -> SocketProblem:
    if "too long" in str(error):  # Python's own check: it has no errno.
        return SocketProblem(
            f"{path} is too long for a Unix socket",
            "set HAD_CONTROL_SOCKET to a path below 108 bytes",
            Exit.CONFIG,
        )
    if error.errno in {errno.EACCES, errno.EPERM}:
        remedy = "run this as root or as a member of the socket's group"
        return SocketProblem(f"you may not use {path}", remedy, Exit.REFUSED)
    if error.errno in {errno.EAGAIN, errno.ETIMEDOUT, None}:
        text = f"the member behind {path} does not take calls: it hangs or is stopped"
        return SocketProblem(text, f"see `{HADELECT} status` and its log", Exit.NO_ANSWER)
    reasons = {
        errno.ENOENT: f"{path} does not exist",
        errno.ENOTDIR: f"{path} does not exist",
        errno.ECONNREFUSED: f"nobody listens on {path}",
    }
    return SocketProblem(
        f"no member runs here: {reasons.get(error.errno, f'{path}: {error.strerror}')}",
        f"commands are given on a member: start `{HADELECT} had` there, or name its"
        " configuration with --config or --set HAD_STATE_DIR=…",
        Exit.NO_ANSWER,
    )
