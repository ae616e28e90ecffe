"""Limits of texts and numbers from other processes, and a copy of the state as a message.

Law: what exceeds a limit raises ProtocolError, which says what is wrong.
"""

import re

from hadelect.config.errors import printable
from hadelect.core.versions import Replica, Version
from hadelect.core.vocabulary import MAX_TERM, Millis, Name, Term
from hadelect.pb import replication_pb2 as pb

MAX_TEXT = 255  # Characters of a name, a pool, a version.
MAX_WORDS = 2000  # Characters of a reason.
MAX_NUMBER = int(MAX_TERM)  # Of a term, or of milliseconds.

HEX_256 = re.compile(r"[0-9a-f]{64}")


class ProtocolError(Exception):
    """A peer sent something invalid: refuse it, count it, say why."""


def bounded(number: int, what: str, most: int) -> int:
    if number > most:
        raise ProtocolError(f"{what}: {number} is more than {most}")
    return number


def digits(secret: str, what: str) -> str:
    if secret and not HEX_256.fullmatch(secret):
        raise ProtocolError(f"{what}: 64 hexadecimal digits are needed")
    return secret


def text(value: str, what: str, least: int = 1) -> str:
    if not least <= len(value) <= MAX_TEXT:
        raise ProtocolError(f"{what}: {len(value)} characters, {least} to {MAX_TEXT} are allowed")
    if not value.isprintable():
        raise ProtocolError(f"{what}: {value!r} has characters that cannot be printed")
    return value


def words(value: str, what: str) -> str:
    """Check a reason. Unprintable characters become escapes, so that nobody can forge log lines."""
    if len(value) > MAX_WORDS:
        raise ProtocolError(f"{what}: {len(value)} characters, at most {MAX_WORDS} are allowed")
    return printable(value)[:MAX_WORDS]


# --- Turns a member's copy of the state (`Replica`) into protobuf and back ---
#
# Members send it to each other in standings and votes, and a replication daemon sends it to its
# HAD.
# Law: every number is within its limits, every digest is valid, every text is printable. Anything
#      else raises ProtocolError.

MAX_PEERS = 255


def put_replica(replica: Replica) -> pb.Replica:
    return pb.Replica(
        version=put_version(replica.version),
        known=put_version(replica.known),
        ready=replica.ready,
        lag_ms=min(replica.lag_ms, MAX_NUMBER),
        problem=replica.problem[:MAX_WORDS],
        led=replica.led,
        unreachable=[
            pb.Unreachable(member=name, because=because[:MAX_WORDS])
            for name, because in replica.unreachable
        ],
    )


def put_version(version: Version | None) -> pb.Version | None:
    if version is None:
        return None
    return pb.Version(term=version.term, sequence=version.sequence, digest=version.digest)


def take_replica(said: pb.Replica) -> Replica:
    """Raises ProtocolError."""
    bounded(len(said.unreachable), "unreachable", MAX_PEERS)
    return Replica(
        version=take_version(said.version) if said.HasField("version") else None,
        known=take_version(said.known) if said.HasField("known") else None,
        ready=said.ready,
        lag_ms=Millis(bounded(said.lag_ms, "lag_ms", MAX_NUMBER)),
        problem=words(said.problem, "problem"),
        led=Term(bounded(said.led, "led", MAX_NUMBER)),
        unreachable=tuple(
            (Name(text(one.member, "unreachable")), words(one.because, "because"))
            for one in said.unreachable
        ),
    )


def take_version(said: pb.Version) -> Version:
    """Raises ProtocolError."""
    if not said.digest or not said.sequence:
        raise ProtocolError("version: sequence and digest are needed")
    return Version(
        Term(bounded(said.term, "term of a version", MAX_NUMBER)),
        bounded(said.sequence, "sequence of a version", MAX_NUMBER),
        digits(said.digest, "digest of a version"),
    )
