"""Opens a member's TCP port, UDP port and Unix socket.

The TCP port and the UDP port are those of the member's entry in HAD_LIST.

1. If the entry is an IP address of this host, or a loopback name, the member listens only on that
   address. So several members can run on one machine.
2. If the entry is any other name, or an address that this host lacks (as behind address
   translation), the member listens on every address.
3. If a port cannot be used, the daemon refuses to start, with one line that names the remedy.
"""

import contextlib
import errno
import os
import socket
from pathlib import Path

import grpc.aio
from tenacity import Retrying, retry_if_exception, stop_after_delay, wait_fixed

from hadelect.config.model import Address
from hadelect.config.own_entry import is_loopback
from hadelect.config.values import is_literal
from hadelect.core.frozen import frozen_struct
from hadelect.net.tls import Credentials
from hadelect.net.transport import lookup
from hadelect.system.manual import manual
from hadelect.system.sockets import connect_error

ANY = "::"
# /proc/net shows these states for a TCP socket and for a UDP socket of a server.
LISTEN, UNCONNECTED = "0A", "07"
SOCKET_MODE = 0o117  # This umask gives the Unix socket the permissions 0660.
# A port that is in use is tried again for this long, because an outgoing connection of another
# program may occupy it for a moment.
TRY_SECONDS = 1.0
KINDS = {"TCP": socket.SOCK_STREAM, "UDP": socket.SOCK_DGRAM}
RESERVED = "net.ipv4.ip_local_reserved_ports"


class PortError(Exception):
    """A port or socket cannot be opened. The text names the remedy."""


@frozen_struct
class ListenAddress:
    ip: str
    port: int
    variable: str = "HAD_LIST"  # Error messages name this variable as the source of the port.

    @property
    def text(self) -> str:
        return f"[{self.ip}]:{self.port}" if ":" in self.ip else f"{self.ip}:{self.port}"


def place_of(me: Address) -> ListenAddress:
    """Return where this member must listen, given its entry `me` in HAD_LIST."""
    if is_literal(me.host):
        return ListenAddress(
            me.host if _is_local_address(me.host) else _wildcard_address(), me.port
        )
    if is_loopback(me.host):
        with contextlib.suppress(OSError):
            return ListenAddress(lookup(me.host)[0], me.port)
        return ListenAddress("127.0.0.1", me.port)
    return ListenAddress(_wildcard_address(), me.port)


def http_place(address: tuple[str, int], variable: str) -> ListenAddress:
    host, port = address
    return ListenAddress(host or _wildcard_address(), port, variable)


def udp_socket(place: ListenAddress) -> socket.socket:
    """Return a bound, non-blocking UDP socket, or raise PortError."""
    return _bind_or_refuse(place, "UDP")


def check_tcp(place: ListenAddress) -> None:
    """Raise PortError if the TCP port of `place` cannot be bound.

    Call this before gRPC opens the port, because gRPC's own error gives no reason.
    """
    _bind_or_refuse(place, "TCP").close()


def is_in_use(place: ListenAddress, protocol: str) -> bool:
    """Return whether another socket keeps a daemon from binding to `place` for TRY_SECONDS."""
    try:
        _bind_with_retries(place, KINDS[protocol]).close()
    except OSError as error:
        return error.errno == errno.EADDRINUSE
    return False


def add_port(server: grpc.aio.Server, place: ListenAddress, tls: Credentials | None) -> None:
    """Make the gRPC server listen at `place`, with TLS unless `tls` is None. Raises PortError."""
    try:
        if tls is None:
            server.add_insecure_port(place.text)
        else:
            server.add_secure_port(place.text, tls.for_port())
    except RuntimeError:
        raise refusal(place, "TCP") from None


def add_socket(server: grpc.aio.Server, path: Path, variable: str = "HAD_CONTROL_SOCKET") -> None:
    """Make the gRPC server listen on the Unix socket `path`.

    Raises PortError if another daemon listens there, or if the socket cannot be created. The error
    names `variable` as the setting to change.
    """
    remedy = f"name another path with {variable}"
    error = connect_error(path)
    if error is None or error.errno == errno.EAGAIN:
        raise PortError(f"{variable}: {path} is in use by another daemon; {remedy}")
    before = os.umask(SOCKET_MODE)
    try:
        server.add_insecure_port(f"unix:{path}")
    except RuntimeError:
        raise PortError(f"{variable}: {path} cannot be made; {remedy}") from None
    finally:
        os.umask(before)


def _bind_or_refuse(place: ListenAddress, protocol: str) -> socket.socket:
    """Return a socket that is bound to `place`, or raise PortError.

    The OSError is its `__cause__` only if no server listens on the port. From that cause,
    `is_passing` decides whether a later start may succeed.
    """
    try:
        return _bind_with_retries(place, KINDS[protocol])
    except OSError as error:
        cause = None if has_listener(place.port, protocol) else error
        raise refusal(place, protocol, error) from cause


def _bind_with_retries(place: ListenAddress, kind: socket.SocketKind) -> socket.socket:
    """Return a socket that is bound to `place`. Retry for TRY_SECONDS while the port is in use."""
    in_use = retry_if_exception(lambda error: getattr(error, "errno", 0) == errno.EADDRINUSE)
    stop = stop_after_delay(TRY_SECONDS)
    return Retrying(retry=in_use, stop=stop, wait=wait_fixed(0.05), reraise=True)(
        _bind, place, kind
    )


def has_listener(port: int, protocol: str) -> bool:
    """Return whether some server on this machine listens on the port, according to /proc/net.

    If a port is in use without a listener, an outgoing connection occupies it for a while.
    """
    rows = []
    for version in ("", "6"):
        with contextlib.suppress(OSError):
            rows += Path(f"/proc/net/{protocol.lower()}{version}").read_text().splitlines()[1:]
    found = [row.split() for row in rows]
    return any(row[1].endswith(f":{port:04X}") and row[3] in {LISTEN, UNCONNECTED} for row in found)


def _bind(place: ListenAddress, kind: socket.SocketKind) -> socket.socket:
    family = socket.AF_INET6 if ":" in place.ip else socket.AF_INET
    sock = socket.socket(family, kind | socket.SOCK_CLOEXEC)
    try:
        if family is socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, int(place.ip != ANY))
        if kind is socket.SOCK_STREAM:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.setblocking(False)
        sock.bind((place.ip, place.port))
    except OSError:
        sock.close()
        raise
    return sock


def refusal(place: ListenAddress, protocol: str, error: OSError | None = None) -> PortError:
    """Return the error about a port that is in use or fails with `error`, with the remedy."""
    port = place.port
    in_use = error is None or error.errno == errno.EADDRINUSE
    why = "address already in use" if error is None or in_use else error.strerror or str(error)
    problem = f"{place.variable}: {protocol} port {port} ({place.text}): {why.lower()}"
    if in_use and not has_listener(port, protocol):
        return PortError(
            f"{problem} by an outgoing connection (ss -anp | grep {port}); run `sysctl"
            f" {RESERVED}={port},$(sysctl -n {RESERVED})`, and try again a minute after that"
            f" connection has ended; {manual('admin/install.md')} says how to reserve the port"
            " permanently"
        )
    return PortError(
        f"{problem}; stop what uses it (ss -lnp | grep {port}), or give this member another port in"
        f" {place.variable} everywhere"
    )


def _is_local_address(ip: str) -> bool:
    try:
        _bind(ListenAddress(ip, 0), socket.SOCK_DGRAM).close()
    except OSError:
        return False
    return True


def _wildcard_address() -> str:
    """Return the IP address that makes a socket listen on every address of this host."""
    try:
        _bind(ListenAddress(ANY, 0), socket.SOCK_DGRAM).close()
    except OSError:  # The kernel has no IPv6.
        return "0.0.0.0"
    return ANY
