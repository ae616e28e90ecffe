"""Turns the core's messages into bytes and back. Everything that a peer sends is checked here.

Law 1: bytes that are not a valid message raise ProtocolError with the reason, and never end this
       process.
Law 2: numbers, enums, lengths and names are checked here, so that the core can rely on them.
Law 3: unknown fields are ignored, so that a later version can send more.
"""

import hashlib

from google.protobuf.message import DecodeError

from hadelect.core.frozen import dataclass
from hadelect.core.messages import Hello, Message
from hadelect.core.vocabulary import Identity, Name, Rules
from hadelect.pb import election_pb2 as pb
from hadelect.runtime.net import decoding, encoding
from hadelect.runtime.net.fields import ProtocolError, text

# This number stays 1 as long as members of release 438c4c2 must be upgraded one by one: that
# release refuses any other number. It ignores unknown fields and messages, and takes an unknown
# value for the one that allows least (decoding.py). Only Hello is different: it comes first and
# keeps its fields. A feature that needs more is used only with peers that announce it in a new
# field of their Hello.
PROTOCOL = 1
MAX_BYTES = 64 * 1024  # Of one envelope; enough for 64 names of 255 characters, four times.


@dataclass(frozen=True, slots=True)
class Opened:
    """A well-formed envelope. Whether its sender may take part is checked elsewhere."""

    pool: str
    sender: Name
    protocol: int
    identity_digest: str
    config_digest: str
    message: Message


def identity_digest(identity: Identity) -> str:
    """Sixteen hexadecimal digits, which are equal if the members' identities are equal."""
    parts = (
        identity.pool,
        *identity.members,
        "|",
        *identity.witnesses,
        "|",
        identity.arbitration.value,
        identity.controllee,
    )
    return hashlib.sha256("\0".join(parts).encode()).hexdigest()[:16]


class Wire:
    """Writes and reads the envelopes of one member.

    `identity` stays as it was at the start: the first release wants equal lists in it.
    """

    def __init__(self, me: Name, identity: Identity, config_digest: str) -> None:
        self.identity = identity
        self.digest = identity_digest(identity)
        self._me = me
        self._config_digest = config_digest
        self._peers = frozenset(identity.voters)
        self._last: tuple[Message, bytes] | None = None

    def knows(self, sender: Name) -> bool:
        """Whether this member belongs to the pool."""
        return sender in self._peers

    def follow(self, rules: Rules) -> None:
        """The pool has other members."""
        self._peers = frozenset(rules.others)

    def reloaded(self, config_digest: str) -> None:
        """Put the digest of the new configuration into every envelope from now on."""
        self._config_digest = config_digest
        self._last = None

    def encode(self, message: Message) -> bytes:
        """Encode a message. The last result is kept, as one message often goes to several peers."""
        if self._last is not None and self._last[0] is message:
            return self._last[1]
        envelope = pb.Envelope(
            pool=self.identity.pool,
            sender=self._me,
            protocol=PROTOCOL,
            identity_digest=self.digest,
            config_digest=self._config_digest,
        )
        encoding.put(envelope, message)
        data = envelope.SerializeToString()
        self._last = (message, data)
        return data

    def decode(self, data: bytes) -> Opened:
        """Decode and check an envelope. Raises ProtocolError.

        Only a Hello may come from somebody who is no member.
        """
        if len(data) > MAX_BYTES:
            raise ProtocolError(f"{len(data)} bytes, at most {MAX_BYTES} are allowed")
        try:
            envelope = pb.Envelope.FromString(data)
        except DecodeError:
            raise ProtocolError("not an envelope of hadelect") from None
        opened = Opened(
            pool=text(envelope.pool, "pool"),
            sender=Name(text(envelope.sender, "sender")),
            protocol=envelope.protocol,
            identity_digest=text(envelope.identity_digest, "identity_digest"),
            config_digest=text(envelope.config_digest, "config_digest", least=0),
            message=decoding.take(envelope),
        )
        if not isinstance(opened.message, Hello):
            self._check_membership(opened)
        return opened

    def _check_membership(self, opened: Opened) -> None:
        if not self.knows(opened.sender):
            raise ProtocolError(f"{opened.sender} is no member of this pool")
        if opened.pool != self.identity.pool:
            raise ProtocolError("another pool than in its Hello")
