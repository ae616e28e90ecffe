"""Converts the core's messages to bytes and back, and checks all that a peer sends.

A function `put_x` converts a value of the core into protobuf. A function `take_x` checks protobuf
and converts it into a value of the core. Each message travels in an envelope, which names the pool
and the sender.

1. Bytes that are not a valid message raise ProtocolError with the reason. They never crash this
   process.
2. Numbers, enums, lengths and names are checked here, so that the core can rely on them. A message
   may name an unknown member, because members learn of a new list one after the other. The core
   ignores such a name.
3. Members are upgraded one by one, so messages from a later release must do no harm. An unknown
   field is ignored. An unknown message raises UnknownMessage. An unknown enum value is read as the
   known value that allows the least. For example, an unknown state of a scheduler is read as
   STOPPING, not as STOPPED.
"""

import hashlib
import re
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import TypeVar, assert_never

from google.protobuf.message import DecodeError

from hadelect.config import values
from hadelect.config.errors import InvalidValue
from hadelect.core import messages as core
from hadelect.core.frozen import asdict, frozen_struct
from hadelect.core.replication.versions import Replica, StateMark, Version, is_state_id
from hadelect.core.reported_fault import ReportedFault, from_lists, labels_of, texts_of
from hadelect.core.vocabulary import (
    MAX_TERM,
    NO_CONFIG,
    TERM_STRIDE,
    Arbitration,
    ConfigId,
    ControlleeState,
    Hold,
    Identity,
    Leadership,
    Millis,
    Name,
    PoolConfig,
    PoolSettings,
    Role,
    Rules,
    Term,
    VoteDenial,
)
from hadelect.pb import election_pb2 as pb
from hadelect.pb import replication_pb2
from hadelect.pb.control_pb2 import Hold as Held
from hadelect.system.text import printable

# PROTOCOL stays 1 as long as members that run commit 438c4c2 must be upgraded one by one, because
# that release refuses any other number. That release ignores unknown fields and messages, and reads
# an unknown enum value as the value that allows the least. But a stream must still begin with a
# Hello, and the Hello must keep its fields. A feature that needs more from a peer is used only with
# peers that announce the feature in a new field of their Hello.
PROTOCOL = 1
# The limit for one envelope: four times the room for 64 names of 255 characters.
MAX_BYTES = 64 * 1024


@frozen_struct
class Opened:
    """A decoded, well-formed message from a peer, with the fields of its envelope.

    Whether the sender may take part in the pool is checked in had/network/session.py.
    """

    pool: str
    sender: Name
    protocol: int
    identity_digest: str
    config_digest: str
    message: core.Message
    file_differs: str = ""
    boot_warning: str = ""


def identity_digest(identity: Identity) -> str:
    """Return a hash of the settings that all members must share, as 16 hexadecimal digits."""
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
    """Encodes the messages to other members, and decodes and checks the messages from them."""

    def __init__(self, me: Name, identity: Identity, config_digest: str) -> None:
        # `identity` keeps the lists of members that it had at the start, even if the pool changes
        # them, because hadelect's first release requires the same lists on all members.
        self.identity = identity
        self.digest = identity_digest(identity)
        self._me = me
        self._config_digest = config_digest
        self._file_differs = ""
        self._boot_warning = ""
        self._peers = frozenset(identity.voters)
        self._last: tuple[core.Message, bytes] | None = None

    def knows(self, sender: Name) -> bool:
        """Return whether this member accepts messages from `sender`."""
        return sender in self._peers

    def follow(self, rules: Rules) -> None:
        """Accept messages from the peers in `rules`. Call this when the pool's members change."""
        self._peers = frozenset(rules.others)

    def reloaded(self, config_digest: str) -> None:
        """Send the hash of a reloaded configuration from now on, for the peers to compare."""
        self._config_digest = config_digest
        self._last = None

    def tell_of_file(self, differs: str) -> None:
        """Send the sentence `differs` with every message from now on.

        The sentence says how this member's configuration file differs from the members and the
        lease that the pool has agreed on. It is "" if nothing differs.
        """
        self._file_differs = differs[:MAX_WORDS]
        self._last = None

    def tell_of_boot(self, warning: str) -> None:
        """Send this warning about our systemd units with every message from now on."""
        self._boot_warning = warning
        self._last = None

    def encode(self, message: core.Message) -> bytes:
        """Return the message as bytes, in an envelope that names this member as its sender.

        The last result is cached, because one message often goes to several peers.
        """
        if self._last is not None and self._last[0] is message:
            return self._last[1]
        envelope = pb.Envelope(
            pool=self.identity.pool,
            sender=self._me,
            protocol=PROTOCOL,
            identity_digest=self.digest,
            config_digest=self._config_digest,
            file_differs=self._file_differs,
            boot_warning=self._boot_warning,
        )
        put(envelope, message)
        data = envelope.SerializeToString()
        self._last = (message, data)
        return data

    def decode(self, data: bytes) -> Opened:
        """Decode and check the bytes of one message from a peer.

        Raises ProtocolError if the bytes are invalid. It is also raised if the sender is not a
        member of this pool, unless the message is a Hello, which begins a stream.
        """
        if len(data) > MAX_BYTES:
            raise ProtocolError(f"{len(data)} bytes, at most {MAX_BYTES} are allowed")
        try:
            envelope = pb.Envelope.FromString(data)
        except DecodeError:
            raise ProtocolError("the data is not a message of hadelect") from None
        opened = Opened(
            pool=text(envelope.pool, "pool"),
            sender=Name(text(envelope.sender, "sender")),
            protocol=envelope.protocol,
            identity_digest=text(envelope.identity_digest, "identity_digest"),
            config_digest=text(envelope.config_digest, "config_digest", least=0),
            message=take(envelope),
            file_differs=words(envelope.file_differs, "file_differs"),
            boot_warning=words(envelope.boot_warning, "boot_warning"),
        )
        if not isinstance(opened.message, core.Hello):
            self._check_membership(opened)
        return opened

    def _check_membership(self, opened: Opened) -> None:
        if not self.knows(opened.sender):
            raise ProtocolError(f"{opened.sender} is not a member of this pool")
        if opened.pool != self.identity.pool:
            raise ProtocolError("the message names another pool than the sender's first message")


# --- Limits for texts and numbers. The replication daemon uses them, too. ---

MAX_TEXT = 255  # Characters in a name, a pool's name or a version.
MAX_WORDS = 2000  # Characters in a free text, such as a reason.
MAX_NUMBER = int(MAX_TERM)  # The highest term, and the highest count of milliseconds.
MAX_FACTS = 32
LATEST_TIME = 2**33  # In seconds since 1970.

HEX_256 = re.compile(r"[0-9a-f]{64}")
MACHINE = re.compile(r"[0-9a-f]{0,16}")


class ProtocolError(Exception):
    """A peer has sent invalid data."""


def bounded(number: int, what: str, most: int) -> int:
    """Return `number`, or raise ProtocolError about the field `what` if it exceeds `most`."""
    if number > most:
        raise ProtocolError(f"{what}: {number} is more than {most}")
    return number


def digits(secret: str, what: str) -> str:
    """Return a secret or hash. Raises ProtocolError unless it is empty or matches HEX_256."""
    if secret and not HEX_256.fullmatch(secret):
        raise ProtocolError(f"{what}: 64 hexadecimal digits are needed")
    return secret


def text(value: str, what: str, least: int = 1) -> str:
    """Return a short string. Raises ProtocolError if it is too short, too long or unprintable."""
    if not least <= len(value) <= MAX_TEXT:
        raise ProtocolError(f"{what}: {len(value)} characters, {least} to {MAX_TEXT} are allowed")
    if not value.isprintable():
        raise ProtocolError(f"{what}: {value!r} has characters that cannot be printed")
    return value


def words(value: str, what: str) -> str:
    """Return a free text from a peer, such as a reason, with unprintable characters escaped.

    The escapes keep a peer from forging log lines. Raises ProtocolError if the text is too long.
    """
    if len(value) > MAX_WORDS:
        raise ProtocolError(f"{what}: {len(value)} characters, at most {MAX_WORDS} are allowed")
    return printable(value)[:MAX_WORDS]


# --- A member's report on its copy of the state (`Replica`), to protobuf and back ---
#
# Members send this report in their peer state and in their votes. A replication daemon sends it to
# its HAD.

MAX_PEERS = 255
# Every heartbeat carries the warnings. Together they take a tenth of MAX_BYTES at most.
MAX_WARNINGS = 8
MAX_WARNING_BYTES = 800


def put_replica(replica: Replica) -> replication_pb2.Replica:
    return replication_pb2.Replica(
        version=put_version(replica.version),
        known=put_version(replica.known),
        ready=replica.ready,
        lag_ms=min(replica.lag_ms, MAX_NUMBER),
        problem=put_words(replica.problem.text),
        led=replica.led,
        unreachable=[
            replication_pb2.Unreachable(member=name, because=because[:MAX_WORDS])
            for name, because in replica.unreachable
        ],
        warnings=fit_warnings(texts_of(replica.warnings)),
        fetched_percent=replica.fetched_percent,
        forgotten_term=replica.forgotten_term,
        hindrance=fit_warnings([replica.hindrance])[0],
        state_id=replica.state_id,
        problem_name=replica.problem.name,
        warning_names=fit_names(labels_of(replica.warnings)),
        needs_consent=replica.needs_consent,
        link_warning=fit_warnings([replica.link_warning])[0],
    )


def take_faults(texts: Sequence[str], labels: Sequence[str]) -> tuple[ReportedFault, ...]:
    return from_lists(fit_warnings(texts), fit_names(labels))


def fit_names(names: Sequence[str]) -> tuple[str, ...]:
    """Shorten the fault names of warnings, which are sent in a list beside the warnings."""
    return tuple([fit_name(name) for name in names[:MAX_WARNINGS]])


def fit_name(name: str) -> str:
    return printable(name[:MAX_TEXT])[:MAX_TEXT]


def fit_warnings(warnings: Sequence[str]) -> tuple[str, ...]:
    """Return at most MAX_WARNINGS warnings, each made printable and cut to MAX_WARNING_BYTES.

    If there are too many, the last entry says how many were left out. This function raises no
    error, because a warning must never close a stream.
    """
    if len(warnings) > MAX_WARNINGS:
        shown = warnings[: MAX_WARNINGS - 1]
        more = f"{len(warnings) - len(shown)} more warnings are shown when these are repaired"
        warnings = [*shown, more]
    return tuple([_shortened(printable(warning)) for warning in warnings])


def _shortened(warning: str) -> str:
    """Return the warning, without its middle if it is longer than MAX_WARNING_BYTES.

    The beginning and the end stay, because they hold the cause and the remedy.
    """
    data, gap = warning.encode(), " … ".encode()
    if len(data) <= MAX_WARNING_BYTES:
        return warning
    half = (MAX_WARNING_BYTES - len(gap)) // 2
    return (data[:half] + gap + data[-half:]).decode(errors="ignore")


def put_version(version: Version | None) -> replication_pb2.Version | None:
    if version is None:
        return None
    return replication_pb2.Version(
        term=version.term, sequence=version.sequence, digest=version.digest
    )


def take_replica(message: replication_pb2.Replica) -> Replica:
    bounded(len(message.unreachable), "unreachable", MAX_PEERS)
    is_fetching = message.HasField("fetched_percent")
    return Replica(
        version=take_version(message.version) if message.HasField("version") else None,
        known=take_version(message.known) if message.HasField("known") else None,
        ready=message.ready,
        lag_ms=Millis(bounded(message.lag_ms, "lag_ms", MAX_NUMBER)),
        problem=ReportedFault(fit_name(message.problem_name), words(message.problem, "problem")),
        led=Term(bounded(message.led, "led", MAX_NUMBER)),
        unreachable=tuple(
            (Name(text(one.member, "unreachable")), words(one.because, "because"))
            for one in message.unreachable
        ),
        warnings=take_faults(message.warnings, message.warning_names),
        fetched_percent=min(message.fetched_percent, 100) if is_fetching else None,
        forgotten_term=Term(bounded(message.forgotten_term, "forgotten_term", MAX_NUMBER)),
        hindrance=fit_warnings([message.hindrance])[0],
        state_id=take_state_id(message.state_id),
        needs_consent=message.needs_consent if message.HasField("needs_consent") else None,
        link_warning=fit_warnings([message.link_warning])[0],
    )


def put_mark(mark: StateMark | None) -> replication_pb2.StateMark | None:
    if mark is None:
        return None
    return replication_pb2.StateMark(term=mark.term, number=mark.number, state_id=mark.state_id)


def mark_within(within: pb.Standing | pb.Vote | replication_pb2.Told) -> StateMark | None:
    """Return the state mark in a message, or None if it has none, as from an earlier release."""
    if not within.HasField("mark"):
        return None
    mark = within.mark
    number = bounded(mark.number, "number", MAX_NUMBER)
    return StateMark(term(mark.term), number, take_state_id(mark.state_id))


def take_state_id(state_id: str) -> str:
    # The check is needed because the id becomes part of a file name in mode lock.
    if not is_state_id(state_id):
        raise ProtocolError("the id of a state is not 16 hexadecimal digits")
    return state_id


def take_version(message: replication_pb2.Version) -> Version:
    if not message.digest or not message.sequence:
        raise ProtocolError("version: sequence and digest are needed")
    return Version(
        Term(bounded(message.term, "term of a version", MAX_NUMBER)),
        bounded(message.sequence, "sequence of a version", MAX_NUMBER),
        digits(message.digest, "digest of a version"),
    )


# --- To protobuf: free text is cut to the length that receivers allow ---

ROLE_NAMES = {role: f"ROLE_{role.name}" for role in Role}
ARBITRATION_NAMES = {mode: f"ARBITRATION_{mode.name}" for mode in Arbitration}
STATE_NAMES = {state: f"CONTROLLEE_STATE_{state.name}" for state in ControlleeState}
REFUSAL_NAMES = {refusal: f"REFUSAL_{refusal.name}" for refusal in VoteDenial}


def put(envelope: pb.Envelope, message: core.Message) -> None:
    """Convert `message` to protobuf, and store it in the envelope's field for its type."""
    match message:
        case core.Hello():
            envelope.hello.CopyFrom(put_hello(message))
        case core.Report(peer_state):
            envelope.report.CopyFrom(pb.Report(standing=put_peer_state(peer_state)))
        case core.Alive():
            envelope.alive.CopyFrom(put_alive(message))
        case core.AliveAck(term, sent_at, lease, peer_state):
            ack = pb.AliveAck(
                term=term, sent_at=sent_at, lease_ms=lease, standing=put_peer_state(peer_state)
            )
            envelope.alive_ack.CopyFrom(ack)
        case core.Leader(term, lease, secret_hash):
            leader = pb.Leader(term=term, lease_ms=lease, secret_hash=secret_hash)
            envelope.leader.CopyFrom(leader)
        case core.PreVote():
            envelope.pre_vote.CopyFrom(put_pre_vote(message))
        case core.PreVoteReply():
            envelope.pre_vote_reply.CopyFrom(put_pre_vote_reply(message))
        case core.VoteRequest():
            envelope.send_id.CopyFrom(put_vote_request(message))
        case core.Vote(term, sent_at, replica, mark):
            held = put_replica(replica) if replica else None
            vote = pb.Vote(term=term, sent_at=sent_at, replica=held, mark=put_mark(mark))
            envelope.vote.CopyFrom(vote)
        case core.Refused(term, refusal, peer_state):
            refused = pb.Refused(
                term=term, refusal=REFUSAL_NAMES[refusal], standing=put_peer_state(peer_state)
            )
            envelope.refused.CopyFrom(refused)
        case core.Withdraw(term):
            envelope.withdraw.CopyFrom(pb.Withdraw(term=term))
        case core.Resign():
            envelope.resign.CopyFrom(put_resign(message))
        case core.AskState(asked_at, peer_state) | core.StateReply(asked_at, peer_state):
            into = envelope.ask_state if type(message) is core.AskState else envelope.state_reply
            into.CopyFrom(pb.StateRound(round=asked_at, standing=put_peer_state(peer_state)))
        case core.OffersConfig(config):
            envelope.offers_config.CopyFrom(put_pool_config(config))
        case core.HoldsConfig(held):
            envelope.holds_config.CopyFrom(put_config_id(held))
        case core.ProposesLease(lease, because):
            proposal = pb.ProposesLease(lease_ms=lease, because=put_words(because))
            envelope.proposes_lease.CopyFrom(proposal)
        case core.AskHandover() | core.Goodbye() | core.Probe() | core.ProbeReply():
            put_short(envelope, message)
        case _:
            assert_never(message)


def put_short(
    envelope: pb.Envelope, message: core.AskHandover | core.Goodbye | core.Probe | core.ProbeReply
) -> None:
    match message:
        case core.AskHandover(term, because):
            envelope.ask_handover.CopyFrom(pb.AskHandover(term=term, because=put_words(because)))
        case core.Goodbye(because):
            envelope.goodbye.CopyFrom(pb.Goodbye(because=put_words(because)))
        case core.Probe(term, sent_at):
            envelope.probe.CopyFrom(pb.Probe(term=term, sent_at=sent_at))
        case core.ProbeReply(sent_at, leads):
            envelope.probe_reply.CopyFrom(pb.ProbeReply(sent_at=sent_at, leads=leads))
        case _:
            assert_never(message)


def put_hello(message: core.Hello) -> pb.Hello:
    identity = message.identity
    return pb.Hello(
        identity=pb.Identity(
            pool=identity.pool,
            members=identity.members,
            witnesses=identity.witnesses,
            arbitration=ARBITRATION_NAMES[identity.arbitration],
            controllee=identity.controllee,
        ),
        version=message.version,
        life=message.life,
        role=ROLE_NAMES[message.role],
        config=put_pool_config(message.config) if message.config else None,
        agrees=message.agrees,
        replication=message.replication,
        double=message.double,
        machine=message.machine,
    )


def put_pool_config(config: PoolConfig) -> pb.PoolConfig:
    return pb.PoolConfig(
        id=put_config_id(config.id),
        now=put_pool_settings(config.now),
        before=put_pool_settings(config.before) if config.before else None,
    )


def put_config_id(known: ConfigId) -> pb.ConfigId:
    return pb.ConfigId(term=known[0], number=known[1])


def put_pool_settings(settings: PoolSettings) -> pb.PoolSettings:
    return pb.PoolSettings(
        members=settings.members,
        witnesses=settings.witnesses,
        seats=settings.term_offsets,
        lease_ms=settings.lease_ms,
        hold=put_hold(settings.hold) if settings.hold else None,
        machines=[pb.CountedMachine(member=name, machine=one) for name, one in settings.machines],
    )


def put_hold(known: Hold) -> Held:
    return Held(
        holder=known.holder,
        untouched=known.is_pause,
        because=known.because,
        since=known.since,
        until=known.until,
        asked_at=known.asked_at,
    )


def put_alive(message: core.Alive) -> pb.Alive:
    return pb.Alive(
        term=message.term,
        sent_at=message.sent_at,
        lease_ms=message.lease_ms,
        secret_hash=message.secret_hash,
        standing=put_peer_state(message.peer_state),
    )


def put_pre_vote(message: core.PreVote) -> pb.PreVote:
    return pb.PreVote(
        round=message.round,
        silent=put_leadership(message.silent) if message.silent else None,
        proof=put_proof(message.proof) if message.proof else None,
        standing=put_peer_state(message.peer_state),
    )


def put_pre_vote_reply(message: core.PreVoteReply) -> pb.PreVoteReply:
    refusal = REFUSAL_NAMES[message.refusal] if message.refusal else None
    peer_state = put_peer_state(message.peer_state)
    return pb.PreVoteReply(round=message.round, refusal=refusal, standing=peer_state)


def put_vote_request(message: core.VoteRequest) -> pb.SendId:
    return pb.SendId(
        term=message.term,
        sent_at=message.sent_at,
        lease_ms=message.lease_ms,
        secret_hash=message.secret_hash,
        proof=put_proof(message.proof) if message.proof else None,
        config=put_config_id(message.config),
    )


def put_resign(message: core.Resign) -> pb.Resign:
    return pb.Resign(
        proof=put_proof(message.proof),
        successor=message.successor or "",
        because=put_words(message.because),
        planned=message.planned,
        unflushed=message.unflushed,
    )


def put_leadership(pair: Leadership) -> pb.Leadership:
    return pb.Leadership(term=pair.term, leader=pair.leader)


def put_proof(shown: core.DeathProof) -> pb.Proof:
    return pb.Proof(term=shown.term, leader=shown.leader, secret=shown.secret)


def put_peer_state(peer_state: core.PeerState) -> pb.Standing:
    return pb.Standing(
        role=ROLE_NAMES[peer_state.role],
        term=peer_state.term,
        leader=peer_state.leader or "",
        leader_heard_ms=peer_state.leader_heard_ms,
        known_term=peer_state.known_term,
        blank=peer_state.never_saw_leader,
        mute=peer_state.vote_embargoed,
        fit=peer_state.fit,
        unfit_because=put_words(peer_state.unfit.text),
        drained=peer_state.drained,
        hears=peer_state.hears,
        controllee=pb.Controllee(
            name=peer_state.controllee.name,
            state=STATE_NAMES[peer_state.controllee.state],
            pid=peer_state.controllee.pid,
            since=peer_state.controllee.since,
            restarts=peer_state.controllee.restarts,
        ),
        replica=put_replica(peer_state.replica) if peer_state.replica else None,
        led=peer_state.led,
        longest_lease_ms=peer_state.longest_lease_ms,
        config=put_config_id(peer_state.config) if peer_state.config != NO_CONFIG else None,
        drained_because=put_words(peer_state.drained_because),
        unready_because=put_words(peer_state.unready.text),
        other_mode=peer_state.other_mode,
        lock=peer_state.lock,
        mark=put_mark(peer_state.mark),
        mark_is_stored=peer_state.mark_is_stored,
        is_unable=peer_state.is_unable,
        declines=peer_state.declines,
        has_made_way=peer_state.has_made_way,
        twins=peer_state.twins,
        faults=fit_warnings(texts_of(peer_state.faults)),
        unfit_name=fit_name(peer_state.unfit.name),
        unready_name=fit_name(peer_state.unready.name),
        fault_names=fit_names(labels_of(peer_state.faults)),
        service=put_service(peer_state.service) if peer_state.service else None,
        killed_stop=put_killed_stop(peer_state.killed_stop) if peer_state.killed_stop else None,
    )


def put_killed_stop(stop: core.KilledStop) -> pb.KilledStop:
    return pb.KilledStop(
        member=stop.member,
        term=stop.term,
        at=put_words(stop.at),
        because=put_words(stop.because),
        resigns=stop.resigns,
    )


def put_service(report: core.ServiceReport) -> pb.ServiceReport:
    """Convert the report without its faults. The peer state carries them with its other faults."""
    return pb.ServiceReport(
        unserved=put_words(report.unserved),
        term=report.term,
        facts=put_facts(report.facts),
        ids=pb.JobIds(**asdict(report.ids)),
        warnings=fit_warnings(texts_of(report.warnings)),
        warning_names=fit_names(labels_of(report.warnings)),
        is_served=report.is_served,
        remedies=report.remedies,
        final_state=put_words(report.final_state),
    )


def put_facts(facts: core.Facts) -> list[pb.ServiceFact]:
    return [pb.ServiceFact(name=put_words(name), value=put_words(value)) for name, value in facts]


def put_words(text: str) -> str:
    """Return free text in a form that protobuf and the receiver accept.

    Bytes of a file name that are not UTF-8 become escapes, because protobuf would refuse them.
    """
    return text.encode("utf-8", "backslashreplace").decode()[:MAX_WORDS]


# --- From protobuf ---

MAX_LEASE_MS = 24 * 3_600_000

EnumValue = TypeVar("EnumValue", Role, Arbitration, ControlleeState, VoteDenial)


class UnknownMessage(ProtocolError):
    """A type of message that only a later release knows. The receiver ignores such a message."""


def enum_by_number(
    prefix: str, numbers: Iterable[tuple[str, int]], kind: type[EnumValue]
) -> dict[int, EnumValue]:
    """Map the numbers of a protobuf enum to the values of the core's enum `kind`.

    The protobuf name `<prefix>_X` stands for `kind.X`. Names that `kind` lacks are left out.
    """
    known = {f"{prefix}_{member.name}": member for member in kind}
    return {number: known[name] for name, number in numbers if name in known}


ROLES = enum_by_number("ROLE", pb.Role.items(), Role)
ARBITRATIONS = enum_by_number("ARBITRATION", pb.Arbitration.items(), Arbitration)
STATES = enum_by_number("CONTROLLEE_STATE", pb.ControlleeState.items(), ControlleeState)
REFUSALS = enum_by_number("REFUSAL", pb.Refusal.items(), VoteDenial)


def take(envelope: pb.Envelope) -> core.Message:
    match envelope.WhichOneof("message"):
        case "hello":
            return take_hello(envelope.hello)
        case "report":
            return core.Report(take_peer_state(envelope.report))
        case "alive":
            return take_alive(envelope.alive)
        case "alive_ack":
            return take_alive_ack(envelope.alive_ack)
        case "leader":
            return take_leader(envelope.leader)
        case "pre_vote":
            return take_pre_vote(envelope.pre_vote)
        case "pre_vote_reply":
            return take_pre_vote_reply(envelope.pre_vote_reply)
        case "send_id":
            return take_vote_request(envelope.send_id)
        case "vote":
            message = envelope.vote
            sent_at = millis(message.sent_at, "sent_at")
            return core.Vote(
                term(message.term), sent_at, replica_within(message), mark_within(message)
            )
        case "refused":
            return take_refused(envelope.refused)
        case "withdraw":
            return core.Withdraw(term(envelope.withdraw.term))
        case "resign":
            return take_resign(envelope.resign)
        case "offers_config":
            return core.OffersConfig(take_pool_config(envelope.offers_config))
        case "holds_config":
            return core.HoldsConfig(take_config_id(envelope.holds_config))
        case _:
            return take_short(envelope)


def take_short(envelope: pb.Envelope) -> core.Message:
    """Convert the types of message that `take` leaves out, or raise UnknownMessage."""
    match envelope.WhichOneof("message"):
        case "ask_handover":
            asked = envelope.ask_handover
            return core.AskHandover(term(asked.term), words(asked.because, "because"))
        case "proposes_lease":
            proposed = envelope.proposes_lease
            because = words(proposed.because, "because")
            return core.ProposesLease(lease(proposed.lease_ms), because)
        case "ask_state":
            question = envelope.ask_state
            return core.AskState(millis(question.round, "round"), take_peer_state(question))
        case "state_reply":
            answer = envelope.state_reply
            return core.StateReply(millis(answer.round, "round"), take_peer_state(answer))
        case "goodbye":
            return core.Goodbye(words(envelope.goodbye.because, "because"))
        case "probe":
            probe = envelope.probe
            return core.Probe(term(probe.term), millis(probe.sent_at, "sent_at"))
        case "probe_reply":
            reply = envelope.probe_reply
            return core.ProbeReply(millis(reply.sent_at, "sent_at"), term(reply.leads, "leads"))
        case _:
            raise UnknownMessage("this release does not know this kind of message")


# --- From protobuf: messages ---


def take_hello(message: pb.Hello) -> core.Hello:
    count = len(message.identity.members) + len(message.identity.witnesses)
    if count > TERM_STRIDE:
        raise ProtocolError(f"identity: {count} members, at most {TERM_STRIDE} are allowed")
    identity = Identity(
        pool=text(message.identity.pool, "pool"),
        members=tuple(Name(text(name, "members")) for name in message.identity.members),
        witnesses=tuple(Name(text(name, "witnesses")) for name in message.identity.witnesses),
        arbitration=take_enum(ARBITRATIONS, message.identity.arbitration, "arbitration"),
        controllee=text(message.identity.controllee, "controllee", least=0),
    )
    # If the role is missing or unknown, assume that the peer is a candidate.
    role = ROLES.get(message.role, Role.ELECTION)
    return core.Hello(
        identity,
        text(message.version, "version"),
        text(message.life, "life"),
        role,
        take_pool_config(message.config) if message.HasField("config") else None,
        message.agrees,
        take_daemon(message.replication),
        message.double,
        take_machine(message.machine),
    )


def take_machine(machine: str) -> str:
    """Check a peer's machine id, which must be short because it may be stored in our record."""
    if not MACHINE.fullmatch(machine):
        raise ProtocolError("machine: at most 16 hexadecimal digits are allowed")
    return machine


def take_daemon(address: str) -> str:
    """Return the address of a peer's replication daemon, or "" unless it has the form HOST:PORT.

    A later release may send another form. That is no error, because an election works without
    replication.
    """
    try:
        return values.address(text(address, "replication", least=0)).name
    except InvalidValue:
        return ""


def take_pool_config(message: pb.PoolConfig) -> PoolConfig:
    before = take_pool_settings(message.before) if message.HasField("before") else None
    written, number = take_config_id(message.id)
    if not written or not number:
        raise ProtocolError("config: without a term or a number")
    return PoolConfig(written, number, take_pool_settings(message.now), before)


def take_pool_settings(message: pb.PoolSettings) -> PoolSettings:
    members = tuple(Name(text(name, "members")) for name in message.members)
    witnesses = tuple(Name(text(name, "witnesses")) for name in message.witnesses)
    voters, term_offsets = members + witnesses, tuple(message.seats)
    if not members or len(set(voters)) < len(voters) or len(set(term_offsets)) != len(voters):
        raise ProtocolError("config: no list of members, each with its own term offset")
    if len(term_offsets) > len(voters) or max(term_offsets) >= TERM_STRIDE:
        raise ProtocolError(
            f"config: term offsets {term_offsets}, at most {TERM_STRIDE - 1} is allowed"
        )
    held = take_hold(message.hold) if message.HasField("hold") else None
    if held and held.holder not in members:
        raise ProtocolError(f"config: paused or disabled on {held.holder}, which is not a member")
    machines = {Name(one.member): take_machine(one.machine) for one in message.machines}
    if not machines.keys() <= set(voters):
        raise ProtocolError("config: a machine is listed for a name that is not a member")
    lease_ms = lease(message.lease_ms)
    return PoolSettings(members, witnesses, term_offsets, lease_ms, held, tuple(machines.items()))


def take_hold(message: Held) -> Hold:
    times = (message.since, message.until, message.asked_at)
    since, until, asked_at = (bounded(at, "time of the pause", MAX_NUMBER) for at in times)
    because = words(message.because, "reason of the pause")
    return Hold(
        Name(text(message.holder, "holder")),
        message.untouched,
        because,
        since,
        until,
        Millis(asked_at),
    )


def take_config_id(message: pb.ConfigId) -> ConfigId:
    """Return NO_CONFIG if the peer has sent no id."""
    return term(message.term), bounded(message.number, "number of the config", MAX_NUMBER)


def take_alive(message: pb.Alive) -> core.Alive:
    return core.Alive(
        term(message.term),
        millis(message.sent_at, "sent_at"),
        lease(message.lease_ms),
        digits(message.secret_hash, "secret_hash"),
        take_peer_state(message),
    )


def take_alive_ack(message: pb.AliveAck) -> core.AliveAck:
    return core.AliveAck(
        term(message.term),
        millis(message.sent_at, "sent_at"),
        millis(message.lease_ms, "lease_ms"),
        take_peer_state(message),
    )


def take_leader(message: pb.Leader) -> core.Leader:
    return core.Leader(
        term(message.term), lease(message.lease_ms), digits(message.secret_hash, "secret_hash")
    )


def take_pre_vote(message: pb.PreVote) -> core.PreVote:
    return core.PreVote(
        millis(message.round, "round"),
        take_leadership(message.silent) if message.HasField("silent") else None,
        take_proof(message.proof) if message.HasField("proof") else None,
        take_peer_state(message),
    )


def take_pre_vote_reply(message: pb.PreVoteReply) -> core.PreVoteReply:
    refusal = refusal_of(message.refusal) if message.refusal else None
    return core.PreVoteReply(millis(message.round, "round"), refusal, take_peer_state(message))


def take_vote_request(message: pb.SendId) -> core.VoteRequest:
    return core.VoteRequest(
        term(message.term),
        millis(message.sent_at, "sent_at"),
        lease(message.lease_ms),
        digits(message.secret_hash, "secret_hash"),
        take_proof(message.proof) if message.HasField("proof") else None,
        take_config_id(message.config),
    )


def take_refused(message: pb.Refused) -> core.Refused:
    refusal = refusal_of(message.refusal)
    return core.Refused(term(message.term), refusal, take_peer_state(message))


def take_resign(message: pb.Resign) -> core.Resign:
    if not message.HasField("proof"):
        raise ProtocolError("proof: missing")
    successor = named(message.successor, "successor") if message.successor else None
    because = words(message.because, "because")
    unflushed = term(message.unflushed, "unflushed")
    return core.Resign(take_proof(message.proof), successor, because, message.planned, unflushed)


# --- From protobuf: parts of messages ---

WithPeerState = (
    pb.Report | pb.Alive | pb.AliveAck | pb.PreVote | pb.PreVoteReply | pb.Refused | pb.StateRound
)


def take_peer_state(within: WithPeerState) -> core.PeerState:
    if not within.HasField("standing"):
        raise ProtocolError("standing: missing")
    return peer_state_in(within.standing.SerializeToString())


@lru_cache(maxsize=TERM_STRIDE)
def peer_state_in(data: bytes) -> core.PeerState:
    """Decode a peer state. The result is cached, because a peer mostly repeats its last state."""
    peer_state = pb.Standing.FromString(data)
    # During a change of the members, a peer may name the members of two lists.
    if len(peer_state.hears) > 2 * TERM_STRIDE:
        raise ProtocolError(
            f"hears: {len(peer_state.hears)} names, at most {2 * TERM_STRIDE} are allowed"
        )
    return core.PeerState(
        role=take_enum(ROLES, peer_state.role, "role", Role.ELECTION),
        term=term(peer_state.term),
        leader=named(peer_state.leader, "leader") if peer_state.leader else None,
        leader_heard_ms=millis(peer_state.leader_heard_ms, "leader_heard_ms"),
        known_term=term(peer_state.known_term, "known_term"),
        never_saw_leader=peer_state.blank,
        vote_embargoed=peer_state.mute,
        fit=peer_state.fit,
        unfit=ReportedFault(
            fit_name(peer_state.unfit_name), words(peer_state.unfit_because, "unfit_because")
        ),
        drained=peer_state.drained,
        hears=tuple(named(name, "hears") for name in peer_state.hears),
        controllee=take_controllee(peer_state.controllee),
        replica=replica_within(peer_state),
        led=term(peer_state.led, "led"),
        longest_lease_ms=Millis(
            bounded(peer_state.longest_lease_ms, "longest_lease_ms", MAX_LEASE_MS)
        ),
        config=take_config_id(peer_state.config),
        drained_because=words(peer_state.drained_because, "drained_because"),
        unready=ReportedFault(
            fit_name(peer_state.unready_name), words(peer_state.unready_because, "unready_because")
        ),
        other_mode=peer_state.other_mode,
        lock=text(peer_state.lock, "lock", least=0),
        mark=mark_within(peer_state),
        mark_is_stored=peer_state.mark_is_stored,
        is_unable=peer_state.is_unable,
        declines=peer_state.declines,
        has_made_way=peer_state.has_made_way,
        twins=tuple(named(name, "twins") for name in peer_state.twins[: 2 * TERM_STRIDE]),
        faults=take_faults(peer_state.faults, peer_state.fault_names),
        service=take_service(peer_state.service) if peer_state.HasField("service") else None,
        killed_stop=killed_stop_within(peer_state),
    )


def killed_stop_within(peer_state: pb.Standing) -> core.KilledStop | None:
    if not peer_state.HasField("killed_stop"):
        return None
    stop = peer_state.killed_stop
    return core.KilledStop(
        member=named(stop.member, "killed_stop.member"),
        term=term(stop.term, "killed_stop.term"),
        at=words(stop.at, "killed_stop.at"),
        because=words(stop.because, "killed_stop.because"),
        resigns=stop.resigns,
    )


def take_service(report: pb.ServiceReport) -> core.ServiceReport:
    ids = report.ids
    return core.ServiceReport(
        unserved=words(report.unserved, "unserved"),
        term=term(report.term),
        facts=take_facts(report.facts),
        ids=core.JobIds(
            millis(ids.serial, "serial"),
            millis(ids.next_id, "next_id"),
            ids.is_closed,
            min(ids.lost_at, LATEST_TIME),
            ids.first_void,
            ids.last_void,
            ids.lost_jobs,
            ids.is_misread,
        ),
        warnings=take_faults(report.warnings, report.warning_names),
        is_served=report.is_served,
        remedies=report.remedies,
        final_state=words(report.final_state, "final_state"),
    )


def take_facts(facts: Sequence[pb.ServiceFact]) -> core.Facts:
    return tuple([(words(one.name, "fact"), words(one.value, "fact")) for one in facts[:MAX_FACTS]])


def replica_within(within: pb.Standing | pb.Vote) -> Replica | None:
    """Return None if the sender replicates nothing or runs an earlier release."""
    return take_replica(within.replica) if within.HasField("replica") else None


def take_controllee(message: pb.Controllee) -> core.Controllee:
    return core.Controllee(
        name=text(message.name, "controllee", least=0),
        state=take_enum(STATES, message.state, "scheduler's state", ControlleeState.STOPPING),
        pid=message.pid,
        since=text(message.since, "since", least=0),
        restarts=message.restarts,
    )


def take_leadership(message: pb.Leadership) -> Leadership:
    return Leadership(term(message.term), named(message.leader, "leader"))


def take_proof(message: pb.Proof) -> core.DeathProof:
    secret = digits(message.secret, "secret")
    return core.DeathProof(term(message.term), named(message.leader, "leader"), secret)


def term(number: int, what: str = "term") -> Term:
    return Term(bounded(number, what, MAX_NUMBER))


def millis(number: int, what: str) -> Millis:
    return Millis(bounded(number, what, MAX_NUMBER))


def lease(number: int) -> Millis:
    if number == 0:
        raise ProtocolError("lease_ms: missing")
    return Millis(bounded(number, "lease_ms", MAX_LEASE_MS))


def refusal_of(number: int) -> VoteDenial:
    return take_enum(REFUSALS, number, "refusal", VoteDenial.PROMISED)


def take_enum(
    known: dict[int, EnumValue], number: int, what: str, later: EnumValue | None = None
) -> EnumValue:
    """Return the enum value that `known` has for a number from protobuf.

    A number that only a later release knows gives `later`. Raises ProtocolError about the field
    `what` if `later` is None in that case, or if the field is not set.
    """
    member = known.get(number, later if number else None)
    if member is None:
        raise ProtocolError(f"{what}: {number} is not a value that this release knows")
    return member


def named(name: str, what: str) -> Name:
    return Name(text(name, what))
