"""Encodes and decodes the three UDP datagrams between members, and sends death notices.

A death notice (kind "released") tells the other members that the leader's daemon has died and that
its scheduler is dead, so they need not wait for the end of the lease. The kind "probe" asks a
silent leader whether it is alive, and "probe_reply" is the answer. These two have nothing to do
with the probe that checks the scheduler.

1. A datagram is one JSON object of at most MAX_BYTES. Anything else is refused with the reason.
   The sender's address proves nothing. A death notice is proved by its secret, whose hash the
   leader has sent in every heartbeat.
2. The supervisor sends death notices. The daemon receives them. The daemon also sends and answers
   probes.

    {"v":1,"kind":"released","pool":P,"from":M,"term":T,"leader":M,"secret":HEX}
    {"v":1,"kind":"probe","pool":P,"from":M,"term":T,"sent_at":MS}
    {"v":1,"kind":"probe_reply","pool":P,"from":M,"sent_at":MS,"leads":T}
"""

import json
import socket

from hadelect.supervisor.packets import JunkError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from hadelect.supervisor.linux import EventLoop

# Every release drops datagrams of another version or of an unknown kind, but ignores unknown keys.
# So a new key needs no new version.
VERSION = 1
MAX_BYTES = 1024
MAX_TEXT = 255  # A name of a pool or a member has at most this many characters.
SECRET_DIGITS = 64
MAX_NUMBER = 2**63 - 1

_TEXTS = {"released": ("leader", "secret"), "probe": (), "probe_reply": ()}
_NUMBERS = {
    "released": ("term",),
    "probe": ("term", "sent_at"),
    "probe_reply": ("sent_at", "leads"),
}


class Datagram:
    """A decoded message from another member. The fields that its kind lacks are "" or 0."""

    __slots__ = ("kind", "leader", "leads", "pool", "secret", "sender", "sent_at", "term")

    def __init__(self, kind: str, pool: str, sender: str) -> None:
        self.kind = kind  # "released", "probe" or "probe_reply".
        self.pool = pool
        # As in HAD_LIST or HAD_WITNESS_LIST. Its key on the wire is "from".
        self.sender = sender
        self.term = 0
        self.leader = ""
        self.secret = ""
        # The time of a probe in milliseconds, on the clock of the member that asks. The reply
        # repeats this value.
        self.sent_at = 0
        self.leads = 0

    def __repr__(self) -> str:
        return f"<{self.kind} from {self.sender} of {self.pool}, term {self.term or self.leads}>"


def released(pool: str, sender: str, term: int, secret: str) -> bytes:
    """Encode a death notice: the scheduler that `sender` ran in `term` is verified to be dead."""
    return _encode("released", pool, sender, {"term": term, "leader": sender, "secret": secret})


def probe(pool: str, sender: str, term: int, sent_at: int) -> bytes:
    return _encode("probe", pool, sender, {"term": term, "sent_at": sent_at})


def probe_reply(pool: str, sender: str, sent_at: int, leads: int) -> bytes:
    """Encode the answer to a probe. `leads` is the term in which `sender` leads, or 0 for none."""
    return _encode("probe_reply", pool, sender, {"sent_at": sent_at, "leads": leads})


def decode(datagram: bytes) -> Datagram:
    """Raise ValueError with the reason if the datagram is invalid."""
    if len(datagram) > MAX_BYTES:
        raise ValueError(f"{len(datagram)} bytes, at most {MAX_BYTES} are allowed")
    try:
        body = json.loads(datagram.decode("utf-8"))
    except (ValueError, RecursionError) as error:  # Includes UnicodeDecodeError.
        raise ValueError(f"not JSON: {error}") from None
    if not isinstance(body, dict):
        raise ValueError("not a JSON object")  # noqa: TRY004 - one error for all junk
    if body.get("v") != VERSION or isinstance(body.get("v"), bool):
        raise ValueError(f"version {body.get('v')!r}, but this release uses {VERSION}")
    kind = body.get("kind")
    if not isinstance(kind, str) or kind not in _TEXTS:
        raise ValueError(f"unknown kind {kind!r}")
    decoded = Datagram(kind, _text(body, "pool"), _text(body, "from"))
    for name in _TEXTS[kind]:
        setattr(decoded, name, _text(body, name))
    for name in _NUMBERS[kind]:
        setattr(decoded, name, _number(body, name))
    if kind == "released":
        _check_secret(decoded.secret)
    return decoded


def _encode(kind: str, pool: str, sender: str, fields: dict[str, object]) -> bytes:
    body = {"v": VERSION, "kind": kind, "pool": pool, "from": sender, **fields}
    return json.dumps(body, separators=(",", ":"), ensure_ascii=False).encode("utf-8")


def _text(body: dict[str, object], name: str) -> str:
    value = body.get(name)
    if not isinstance(value, str) or not 0 < len(value) <= MAX_TEXT or not value.isprintable():
        raise ValueError(f"{name}: a printable text of 1 to {MAX_TEXT} characters is needed")
    return value


def _number(body: dict[str, object], name: str) -> int:
    value = body.get(name)
    if type(value) is not int or not 0 <= value <= MAX_NUMBER:
        raise ValueError(f"{name}: a whole number of at least 0 is needed")
    return value


def _check_secret(secret: str) -> None:
    if len(secret) != SECRET_DIGITS or not set(secret) <= set("0123456789abcdef"):
        raise ValueError(f"secret: {SECRET_DIGITS} lower-case hexadecimal digits are needed")


# --- Sending the death notice ---
#
# Each notice is sent several times, because datagrams can get lost. A lost notice delays the
# failover, but never makes it unsafe. Nothing here blocks, and errors are ignored.

SEND_AFTER_MS = (0, 5, 20)


class NoticeSender:
    """Sends death notices to all other members."""

    def __init__(self, loop: EventLoop) -> None:
        self._loop = loop
        self._peers: list[tuple[socket.socket, tuple[str, int]]] = []
        self._sockets: dict[int, socket.socket] = {}
        self._due = 0  # This many repetitions of notices are still to be sent.
        self._is_held = False
        self._held: list[bytes] = []

    def set_peers(self, peers: list[object]) -> int:
        """Store the addresses for death notices, and return how many of them are usable.

        `peers` is a list of [ip, port] pairs. Raises JunkError if it has another form.
        """
        found = []
        for peer in peers:
            if not isinstance(peer, list) or len(peer) != 2:
                raise JunkError(f"peers: {peer!r} is no [ip, port]")
            ip, port = peer
            if not isinstance(ip, str) or type(port) is not int or not 0 < port < 65536:
                raise JunkError(f"peers: {peer!r} is no [ip, port]")
            family = socket.AF_INET6 if ":" in ip else socket.AF_INET
            try:
                found.append((self._socket(family), (ip, port)))
            except OSError:
                continue  # For example, this host has no IPv6. That peer then gets no notice.
        self._peers = found
        return len(found)

    def hold(self, *, held: bool) -> None:
        """Queue death notices while `held` is true, and send them when it becomes false.

        Notices must wait while a hook or probe of the dead daemon is still being killed.
        """
        self._is_held = held
        if not held:
            waiting, self._held = self._held, []
            for notice in waiting:
                self.send(notice)

    def send(self, notice: bytes) -> None:
        if self._is_held:
            self._held.append(notice)
            return
        self._due += len(SEND_AFTER_MS)
        self._send(notice)
        for after in SEND_AFTER_MS[1:]:
            self._loop.after(after, lambda: self._send(notice))

    def finish(self) -> None:
        """Wait until all repetitions of the notices have been sent. Call this before an exit."""
        while self._due > 0:
            self._loop.run_once()

    def _send(self, notice: bytes) -> None:
        self._due -= 1
        for sock, address in self._peers:
            try:
                sock.sendto(notice, address)
            except OSError:
                # For example, there is no route. That peer then waits for the end of the lease.
                continue

    def _socket(self, family: int) -> socket.socket:
        if family not in self._sockets:
            self._sockets[family] = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        return self._sockets[family]
