"""Finds out which members a command talks to, and whether the local socket can be used."""

import errno
import json
import socket
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Exit, Failure, Say
from hadelect.config.daemon_advice import has_units, start_command
from hadelect.config.errors import ConfigError, InvalidValue
from hadelect.config.load import load_in_spite_of_errors, load_pool
from hadelect.config.model import Address, PoolView
from hadelect.config.own_entry import find, this_host
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT
from hadelect.system.sockets import connect_error
from hadelect.system.text import printable

MOST_BYTES = 10_000_000  # Reading an HTTP answer stops after this many bytes.

# --- From the configuration ---


def loaded[**P, T](load: Callable[P, T], *what: P.args, **options: P.kwargs) -> T:
    """Call `load`, and turn a ConfigError into a Failure."""
    try:
        return load(*what, **options)
    except ConfigError as error:
        raise Failure("\n".join(error.lines), Exit.CONFIG) from error


def pool_of(source: ConfigSource) -> PoolView:
    """Read the members from the configuration. Raises Failure if the configuration has errors."""
    return loaded(load_pool, source.path, source.settings)


def pool_to_change(source: ConfigSource) -> PoolView:
    """Read the members from the configuration. After an error, say that nothing was done."""
    try:
        return pool_of(source)
    except Failure as failure:
        advice = (
            "nothing was done: correct the configuration, or type the command on another member"
        )
        raise Failure(f"{failure.message}\n{advice}", Exit.CONFIG) from failure


def pool_to_ask(source: ConfigSource, warn: Say) -> PoolView:
    """Read the members from the configuration, for a command that changes nothing.

    If a member runs on this machine, errors in the configuration only give a warning, because that
    member can still answer.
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
        warn(f"{first}{more}; this command asks the running member on this machine instead")
        return pool


def _listens(address: tuple[str, int] | None) -> bool:
    """Return whether a local process listens at this HTTP address. None means that HTTP is off."""
    if address is None:
        return False
    try:
        socket.create_connection(on_this_machine(address), timeout=0.5).close()
    except OSError:
        return False
    return True


def on_this_machine(address: tuple[str, int]) -> tuple[str, int]:
    """Return where to connect to a local server that listens at `address`, such as 0.0.0.0."""
    host, port = address
    return ("127.0.0.1" if host in {"", "0.0.0.0", "::"} else host), port


def status_json(where: tuple[str, int], seconds: float) -> Any:
    """Fetch /status.json from a member, and return the parsed document.

    Raises OSError or ValueError. This uses a plain socket, because importing http.client would take
    longer than all of `hadelect leader`.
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
    """Return the name of the only member that has an address of this machine, or else ""."""
    try:
        return find(pool.voters, None, this_host()).name
    except InvalidValue:
        return ""


def entry_named(entries: tuple[Address, ...], given: str, unknown: str = "not in HAD_LIST") -> str:
    """Return the full name of the entry that the user means with `given`.

    `given` is an entry, its host, or the first part of its host. Raises Failure unless exactly one
    entry matches. `unknown` is the end of the message "GIVEN is …" if no entry matches.
    """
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
    """Return the two short forms of an entry: "cm2" and "cm2:51450" for cm2.example.org:51450."""
    host = entry.host.lower().split(".")[0]
    return host, f"{host}:{entry.port}"


# --- Is the daemon on this machine of the pool that the configuration describes? ---
#
# Two configurations with the default HAD_STATE_DIR name the same sockets. So a command for one pool
# could reach the daemon of another pool.


def other_members(pool: PoolView, name: str, members: Iterable[str]) -> str:
    """Return an error message if the local daemon belongs to another pool, and otherwise "".

    `name` and `members` are the pool name and the members that the daemon reports. One member in
    common with `pool` makes it the same pool, because hadelect.conf may be older or newer than the
    list that the members have agreed on.
    """
    ours = {entry.name.lower() for entry in pool.voters}
    theirs = list(dict.fromkeys(member for member in members if member))
    if not ours or not theirs or not ours.isdisjoint(map(str.lower, theirs)):
        return ""
    return printable(
        f"the daemon on this machine belongs to another pool, {name}: this configuration lists"
        f" none of its members ({', '.join(theirs)})"
    )


def require_same_pool(pool: PoolView, name: str, members: Iterable[str]) -> None:
    """Raise Failure unless a daemon with this pool name and these members belongs to `pool`."""
    why = other_members(pool, name, members)
    if not why and pool.is_named and name != pool.pool:
        why = printable(
            f"the daemon on this machine belongs to another pool, {name}:"
            f" this configuration has HAD_POOL = {pool.pool}"
        )
    if why:
        raise Failure(
            f"{why}; nothing was done: name the right file with --config, and give each pool its"
            " own HAD_STATE_DIR and HAD_CONTROL_SOCKET",
            Exit.REFUSED,
        )


# --- Does a process listen on the local socket? ---
#
# A plain connect gives the exact error of the kernel, which gRPC would hide.


@dataclass(frozen=True, slots=True)
class SocketProblem:
    """Why a command cannot connect to the Unix socket of a daemon on this machine."""

    text: str
    remedy: str
    exit_code: Exit


def check_socket(path: Path) -> SocketProblem | None:
    """Try to connect to this Unix socket. Return the problem, or None if a process listens."""
    error = connect_error(path)
    return _problem(path, error) if error else None


def _problem(path: Path, error: OSError) -> SocketProblem:
    if "too long" in str(error):  # Python itself raises this error, without an errno.
        return SocketProblem(
            f"{path} is too long for a Unix socket",
            "set HAD_CONTROL_SOCKET to a path below 108 bytes",
            Exit.CONFIG,
        )
    if error.errno in {errno.EACCES, errno.EPERM}:
        remedy = "run this as root or as a member of the socket's group"
        return SocketProblem(f"you may not use {path}", remedy, Exit.REFUSED)
    if error.errno in {errno.EAGAIN, errno.ETIMEDOUT, None}:
        text = f"the member at {path} does not accept connections: it hangs or is stopped"
        return SocketProblem(text, f"see `{HADELECT} status` and its log", Exit.NO_ANSWER)
    reasons = {
        errno.ENOENT: f"{path} does not exist",
        errno.ENOTDIR: f"{path} does not exist",
        errno.ECONNREFUSED: f"nobody listens on {path}",
    }
    if_new = f" (in a new pool, run `{HADELECT} activate` instead)" if has_units() else ""
    return SocketProblem(
        f"no member runs here: {reasons.get(error.errno, f'{path}: {error.strerror}')}",
        f"this command works only on a running member: run `{start_command(HAD_UNIT)}`"
        f" there{if_new}, or name its configuration with --config or --set HAD_STATE_DIR=…",
        Exit.NO_ANSWER,
    )
