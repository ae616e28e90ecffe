"""Sends and receives the messages between the daemon, the supervisor and the init.

Each message is one JSON object in one packet of a Unix socket (SOCK_SEQPACKET).

1. Every object has the key `do`, which names the command or event, such as "start". The daemon's
   commands about a run of the scheduler also have the key `term`.
2. Nothing here blocks. An invalid packet raises JunkError with the reason.
3. File descriptors may be sent with the object. The receiver must close them.

The daemon sends these commands. The answer to an invalid one is `refused`.

| command | purpose | answer |
|---|---|---|
| configure | Set up the supervisor. | ready, leftover or error |
| adjust | Apply a reload. | none |
| mortal | Pass the mutex of death_watch.py. | none |
| peers | Say where death notices go. | none |
| start | Start the scheduler. | started, later perhaps daemonised; or stopped |
| extend | Move the deadline. | extended |
| stop | Stop the scheduler, and release the term. | stopped, perhaps after stop_failed |
| end | Stop the scheduler, but allow a restart in the same term. | stopped |
| run, cancel | Run or kill a hook, a probe or the fence command. | ran |
| retitle | Let the scheduler and its secret go on in a higher term. | retitled |

`ready` says that a scheduler could start, `leftover` that none can start yet, and `error` that the
administrator must repair something. While a scheduler runs, `extended` comes from the init through
the supervisor, and so proves that both are awake.

Without being asked, the supervisor sends `stopped` when the scheduler has ended by itself, `init`
when a new init is ready, and `warned` with a line for the daemon's log.
"""

import array
import json
import os
import socket
import struct

MAX_BYTES = 128 * 1024  # The limit is high, because an environment may be long.
MAX_FDS = 4
MAX_NUMBER = 2**63 - 1
_CREDENTIALS = struct.Struct("3i")  # pid, uid, gid
_ANCILLARY = socket.CMSG_SPACE(MAX_FDS * 4) + socket.CMSG_SPACE(_CREDENTIALS.size)
_CUT = int(socket.MSG_TRUNC | socket.MSG_CTRUNC)

# Only one thread receives packets, so all calls can share this buffer. That is nine times as fast
# as a new buffer for each call.
_BUFFER = bytearray(MAX_BYTES)
# Faster than json.loads, which first checks for other encodings.
_decode = json.JSONDecoder().decode

type Body = dict[str, object]

NO_FAULTS = {"exec_failed": False, "lacks_state": False}  # The flags that say why a start failed.


class JunkError(ValueError):
    """Another process has sent an invalid packet."""


class Packet:
    __slots__ = ("body", "do", "fds", "pid")

    def __init__(self, body: Body, fds: list[int], pid: int) -> None:
        self.body = body
        self.do = str(body["do"])
        self.fds = fds
        # The pid from `send_about`, or else the sender's pid, in the receiver's PID namespace. It
        # is 0 unless the receiving socket has SO_PASSCRED.
        self.pid = pid


def pair() -> tuple[socket.socket, socket.socket]:
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    ours.setblocking(False)
    theirs.setblocking(False)
    return ours, theirs


def send(sock: socket.socket, body: Body, fds: tuple[int, ...] = ()) -> bool:
    """Send one packet. Return False if the other end is closed, or if its buffer is full."""
    if not fds:
        return _send(sock, body, [])
    rights = (socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", fds).tobytes())
    return _send(sock, body, [rights])


def send_about(sock: socket.socket, body: Body, pid: int) -> bool:
    """Like `send`, but add a pid that the kernel translates into the receiver's PID namespace.

    The sender must be root in its own namespace. The pid is left out if its process has just ended.
    """
    about = _CREDENTIALS.pack(pid, os.geteuid(), os.getegid())
    try:
        return _send(sock, body, [(socket.SOL_SOCKET, socket.SCM_CREDENTIALS, about)])
    except ProcessLookupError, PermissionError:
        return _send(sock, body, [])


def _send(sock: socket.socket, body: Body, ancillary: list[tuple[int, int, bytes]]) -> bool:
    packet = json.dumps(body).encode()
    if len(packet) > MAX_BYTES:
        raise ValueError(f"{len(packet)} bytes, at most {MAX_BYTES} fit; shorten the environment")
    try:
        sock.sendmsg([packet], ancillary)
    except ProcessLookupError, PermissionError:
        raise  # send_about handles these errors.
    except OSError:
        return False
    return True


def receive(sock: socket.socket) -> Packet | None:
    """Return the next packet, or None if the other end is closed.

    Raises BlockingIOError if no packet is waiting, and JunkError if the packet is invalid.
    """
    try:
        size, ancillary, flags, _ = sock.recvmsg_into(
            [_BUFFER], _ANCILLARY, socket.MSG_CMSG_CLOEXEC
        )
    # The kernel reports this error once, before the packets that are still waiting.
    except ConnectionResetError:
        return receive(sock)
    read = _BUFFER[:size]
    fds, pid = _ancillary_data(ancillary)
    if not read and not ancillary:
        return None
    try:
        return Packet(_parse(read, is_cut=bool(flags & _CUT)), fds, pid)
    except JunkError:
        for fd in fds:
            os.close(fd)
        raise


def _ancillary_data(ancillary: list[tuple[int, int, bytes]]) -> tuple[list[int], int]:
    """Return the file descriptors and the pid that came with a packet. The pid 0 means none."""
    if not ancillary:
        return [], 0
    fds = array.array("i")
    pid = 0
    for _, kind, content in ancillary:
        if kind == socket.SCM_RIGHTS:
            fds.frombytes(content[: len(content) - len(content) % fds.itemsize])
        elif kind == socket.SCM_CREDENTIALS:
            pid = _CREDENTIALS.unpack(content[: _CREDENTIALS.size])[0]
    return list(fds), pid


def _parse(read: bytearray, *, is_cut: bool) -> Body:
    if is_cut:
        raise JunkError("the packet is too long")
    try:
        body = _decode(read.decode())
    except (ValueError, RecursionError) as error:
        raise JunkError(f"not JSON: {error}") from None
    if not isinstance(body, dict) or not isinstance(body.get("do"), str):
        raise JunkError("not a JSON object with a text `do`")
    return body


# --- Reading one field of a packet. Each reader raises JunkError if the field is invalid ---


def is_text(value: object) -> bool:
    """Return whether the kernel accepts `value` as a path, an argument or in an environment."""
    try:
        return isinstance(value, str) and b"\0" not in os.fsencode(value)
    except UnicodeEncodeError:  # The string contains a surrogate.
        return False


def text(body: Body, name: str) -> str:
    value = body.get(name)
    if not isinstance(value, str) or not is_text(value):
        raise JunkError(f"{name}: a text is needed")
    return value


def prose(body: Body, name: str) -> str:
    """Like `text`, but replace NUL and characters that UTF-8 cannot encode.

    Use this for texts that only people read, such as the output of a hook.
    """
    value = body.get(name)
    if not isinstance(value, str):
        raise JunkError(f"{name}: a text is needed")
    return value.replace("\0", "\ufffd").encode("utf-8", "replace").decode()


def number(body: Body, name: str) -> int:
    value = body.get(name)
    if type(value) is not int or not 0 <= value <= MAX_NUMBER:
        raise JunkError(f"{name}: a whole number of at least 0 is needed")
    return value


def truth(body: Body, name: str) -> bool:
    value = body.get(name)
    if not isinstance(value, bool):
        raise JunkError(f"{name}: true or false is needed")
    return value


def entries(body: Body, name: str) -> list[object]:
    value = body.get(name)
    if not isinstance(value, list):
        raise JunkError(f"{name}: a list is needed")
    return value


def texts(body: Body, name: str) -> list[str]:
    found = [entry for entry in entries(body, name) if isinstance(entry, str) and is_text(entry)]
    if len(found) != len(entries(body, name)):
        raise JunkError(f"{name}: a list of texts is needed")
    return found
