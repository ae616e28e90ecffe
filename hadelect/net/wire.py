"""Converts the core's messages to bytes and back, and checks all that a peer sends.

MESSAGES has a table of fields for each message (fields.py). A value whose fields are checked
together has the functions `put_x` and `take_x` instead. Each message travels in an envelope, which
names the pool and the sender.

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
from functools import lru_cache, partial
from typing import Any

from google.protobuf.message import DecodeError

from hadelect.config import values
from hadelect.config.errors import InvalidValue
from hadelect.core import messages as core
from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.events import LeaderUpdate
from hadelect.core.replication.versions import LeftBehind, Replica, StateMark, Version, is_state_id
from hadelect.core.reported_fault import NO_FAULT, ReportedFault, from_lists, labels_of, texts_of
from hadelect.core.vocabulary import (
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
    VoteDenial,
)
from hadelect.net.fields import (
    AS_IS,
    DIGITS,
    MAX_NUMBER,
    MAX_TEXT,
    MAX_WORDS,
    NUMBER,
    REASON,
    TEXT,
    TEXT_OR_EMPTY,
    TEXTS,
    WORDS,
    Codec,
    Field,
    ProtocolError,
    bounded,
    converted,
    digits,
    enum,
    millis,
    named,
    nested,
    none_if_empty,
    optional,
    put_words,
    reason,
    required,
    table,
    term,
    text,
    words,
)
from hadelect.pb import election_pb2 as pb
from hadelect.pb import replication_pb2
from hadelect.pb.control_pb2 import Hold as Held
from hadelect.system.old_output import without_output
from hadelect.system.text import printable

# The previous release refuses any other number. It ignores unknown fields and messages, and reads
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
    own_unit_warning: str = ""
    own_disk_warning: str = ""
    certificate_fault: ReportedFault = NO_FAULT
    covered_addresses: tuple[str, ...] = ()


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
        # them, because a peer compares each envelope with the Hello that began the stream.
        self.identity = identity
        self.digest = identity_digest(identity)
        self._me = me
        self._config_digest = config_digest
        self._file_differs = ""
        self._boot_warning = self._own_unit_warning = self._own_disk_warning = ""
        self._certificate_fault = NO_FAULT
        self._covered_addresses: tuple[str, ...] = ()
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

    def tell_of_own_unit(self, warning: str) -> None:
        """Send this warning about the scheduler's own unit with every message from now on."""
        self._own_unit_warning = warning[:MAX_WORDS]
        self._last = None

    def tell_of_own_disk(self, warning: str) -> None:
        """Send this warning about the place of the state with every message from now on."""
        self._own_disk_warning = warning[:MAX_WORDS]
        self._last = None

    def tell_of_certificate(self, fault: ReportedFault) -> None:
        """Send this fault of our certificate with every message from now on."""
        self._certificate_fault = fault
        self._last = None

    def tell_of_cover(self, addresses: tuple[str, ...]) -> None:
        """Send the collectors' addresses that we cover with every message from now on."""
        self._covered_addresses = addresses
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
            own_unit_warning=self._own_unit_warning,
            own_disk_warning=self._own_disk_warning,
            certificate_warning=self._certificate_fault.text,
            certificate_fault_name=self._certificate_fault.name,
            covered_addresses=self._covered_addresses,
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
            own_unit_warning=words(envelope.own_unit_warning, "own_unit_warning"),
            own_disk_warning=words(envelope.own_disk_warning, "own_disk_warning"),
            certificate_fault=ReportedFault(
                words(envelope.certificate_fault_name, "certificate_fault_name"),
                words(envelope.certificate_warning, "certificate_warning"),
            ),
            covered_addresses=tuple(
                text(one, "covered_addresses") for one in envelope.covered_addresses
            ),
        )
        if not isinstance(opened.message, core.Hello):
            self._check_membership(opened)
        return opened

    def _check_membership(self, opened: Opened) -> None:
        if not self.knows(opened.sender):
            raise ProtocolError(f"{opened.sender} is not a member of this pool")
        if opened.pool != self.identity.pool:
            raise ProtocolError("the message names another pool than the sender's first message")


# --- Faults, whose texts and names travel in separate fields ---

# Every heartbeat carries the warnings. Their texts take a tenth of MAX_BYTES at most.
MAX_WARNINGS = 8
MAX_WARNING_BYTES = 800


@frozen_struct
class OneFault:
    text_key: str
    name_key: str

    def write(self, value: ReportedFault, name: str) -> dict[str, Any]:
        return {self.text_key: put_words(value.text), self.name_key: fit_name(value.name)}

    def read(self, message: Any, name: str) -> ReportedFault:
        because = reason(getattr(message, self.text_key), self.text_key)
        return ReportedFault(fit_name(getattr(message, self.name_key)), because)


@frozen_struct
class Faults:
    names_key: str

    def write(self, value: Sequence[ReportedFault], name: str) -> dict[str, Any]:
        return {name: fit_warnings(texts_of(value)), self.names_key: fit_names(labels_of(value))}

    def read(self, message: Any, name: str) -> tuple[ReportedFault, ...]:
        texts, labels = getattr(message, name), getattr(message, self.names_key)
        return from_lists(tuple(map(without_output, fit_warnings(texts))), fit_names(labels))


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
    return tuple([fit_warning(warning) for warning in warnings])


def fit_warning(warning: str) -> str:
    """Return the warning as printable text, without its middle if it exceeds MAX_WARNING_BYTES.

    The beginning and the end stay, because they hold the cause and the remedy.
    """
    warning = printable(warning)
    data, gap = warning.encode(), " … ".encode()
    if len(data) <= MAX_WARNING_BYTES:
        return warning
    half = (MAX_WARNING_BYTES - len(gap)) // 2
    return (data[:half] + gap + data[-half:]).decode(errors="ignore")


# --- The state. HAD and its replication daemon send each other these values, too ---

MAX_PEERS = 255
LATEST_TIME = 2**33  # In seconds since 1970.


def put_version(version: Version | None) -> replication_pb2.Version | None:
    if version is None:
        return None
    return replication_pb2.Version(
        term=version.term, sequence=version.sequence, digest=version.digest
    )


def take_version(message: replication_pb2.Version) -> Version:
    if not message.digest or not message.sequence:
        raise ProtocolError("version: sequence and digest are needed")
    return Version(
        term(message.term, "term of a version"),
        bounded(message.sequence, "sequence of a version", MAX_NUMBER),
        digits(message.digest, "digest of a version"),
    )


def take_state_id(state_id: str) -> str:
    # The check is needed because the id becomes part of a file name in mode lock.
    if not is_state_id(state_id):
        raise ProtocolError("the id of a state is not 16 hexadecimal digits")
    return state_id


def put_unreachable(peers: Iterable[tuple[Name, str]]) -> list[replication_pb2.Unreachable]:
    return [
        replication_pb2.Unreachable(member=name, because=because[:MAX_WORDS])
        for name, because in peers
    ]


def take_unreachable(
    peers: Sequence[replication_pb2.Unreachable], what: str
) -> tuple[tuple[Name, str], ...]:
    bounded(len(peers), what, MAX_PEERS)
    return tuple((named(one.member, what), words(one.because, "because")) for one in peers)


VERSION = converted(take_version, put_version)
STATE_ID = converted(take_state_id)
WARNING = converted(fit_warning, fit_warning)
MARK = table(StateMark, replication_pb2.StateMark, number=NUMBER, term=NUMBER, state_id=STATE_ID)
LEFT_BEHIND = table(
    LeftBehind,
    replication_pb2.LeftBehind,
    name=converted(fit_name, fit_name),
    path=WARNING,
    saved_at=converted(partial(min, LATEST_TIME), partial(min, LATEST_TIME)),
)
REPLICA = table(
    Replica,
    replication_pb2.Replica,
    version=optional(VERSION),
    known=optional(VERSION),
    ready=AS_IS,
    lag_ms=Field(millis, partial(min, MAX_NUMBER)),
    problem=OneFault("problem", "problem_name"),
    led=NUMBER,
    unreachable=Field(take_unreachable, put_unreachable),
    warnings=Faults("warning_names"),
    fetched_percent=optional(converted(partial(min, 100))),
    prepared_files=NUMBER,
    forgotten_term=NUMBER,
    hindrance=WARNING,
    state_id=STATE_ID,
    needs_consent=optional(AS_IS),
    left_behind=converted(
        lambda copies: tuple(map(LEFT_BEHIND.take, copies[-MAX_WARNINGS:])),
        lambda copies: list(map(LEFT_BEHIND.put, copies[-MAX_WARNINGS:])),
    ),
)
LEADER_UPDATE = table(
    LeaderUpdate,
    replication_pb2.Told,
    leader=none_if_empty(TEXT),
    term=NUMBER,
    leads=AS_IS,
    started=AS_IS,
    stopped=AS_IS,
    since=none_if_empty(NUMBER),
    leaving=AS_IS,
    mark=optional(nested(MARK)),
    is_certain=AS_IS,
    planned_end=NUMBER,
    unflushed=NUMBER,
    has_only_tried=AS_IS,
    stopped_on_purpose=NUMBER,
    left_early=AS_IS,
)


# --- The agreed configuration ---

MAX_LEASE_MS = 24 * 3_600_000
MACHINE = re.compile(r"[0-9a-f]{0,16}")

HOLD = table(
    Hold,
    Held,
    since=NUMBER.called("time of the pause"),
    until=NUMBER.called("time of the pause"),
    asked_at=NUMBER.called("time of the pause"),
    because=Field(words).called("reason of the pause"),
    holder=TEXT,
    is_pause=AS_IS.sent_as("untouched"),
)


def put_pool_config(config: PoolConfig) -> pb.PoolConfig:
    return pb.PoolConfig(
        id=put_config_id(config.id),
        now=put_pool_settings(config.now),
        before=put_pool_settings(config.before) if config.before else None,
    )


def take_pool_config(message: pb.PoolConfig) -> PoolConfig:
    before = take_pool_settings(message.before) if message.HasField("before") else None
    written, number = take_config_id(message.id)
    if not written or not number:
        raise ProtocolError("config: without a term or a number")
    return PoolConfig(written, number, take_pool_settings(message.now), before)


def put_config_id(known: ConfigId) -> pb.ConfigId:
    return pb.ConfigId(term=known[0], number=known[1])


def take_config_id(message: pb.ConfigId) -> ConfigId:
    """Return NO_CONFIG if the peer has sent no id."""
    return term(message.term), bounded(message.number, "number of the config", MAX_NUMBER)


def put_pool_settings(settings: PoolSettings) -> pb.PoolSettings:
    return pb.PoolSettings(
        members=settings.members,
        witnesses=settings.witnesses,
        seats=settings.term_offsets,
        lease_ms=settings.lease_ms,
        hold=HOLD.put(settings.hold) if settings.hold else None,
        machines=[pb.CountedMachine(member=name, machine=one) for name, one in settings.machines],
    )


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
    held = HOLD.take(message.hold) if message.HasField("hold") else None
    if held and held.holder not in members:
        raise ProtocolError(f"config: paused or disabled on {held.holder}, which is not a member")
    machines = {Name(one.member): take_machine(one.machine) for one in message.machines}
    if not machines.keys() <= set(voters):
        raise ProtocolError("config: a machine is listed for a name that is not a member")
    lease_ms = lease(message.lease_ms)
    return PoolSettings(members, witnesses, term_offsets, lease_ms, held, tuple(machines.items()))


def take_machine(machine: str) -> str:
    """Check a peer's machine id, which must be short because it may be stored in our record."""
    if not MACHINE.fullmatch(machine):
        raise ProtocolError("machine: at most 16 hexadecimal digits are allowed")
    return machine


def lease(number: int) -> Millis:
    if number == 0:
        raise ProtocolError("lease_ms: missing")
    return Millis(bounded(number, "lease_ms", MAX_LEASE_MS))


# --- A member's report about itself ---

MAX_NAMES = 2 * TERM_STRIDE  # During a change, a peer may name the members of two lists.
MAX_FACTS = 32


def put_facts(facts: core.Facts) -> list[pb.ServiceFact]:
    return [pb.ServiceFact(name=put_words(name), value=put_words(value)) for name, value in facts]


def take_facts(facts: Sequence[pb.ServiceFact]) -> core.Facts:
    return tuple([(words(one.name, "fact"), words(one.value, "fact")) for one in facts[:MAX_FACTS]])


def take_hears(names: Sequence[str]) -> tuple[Name, ...]:
    if len(names) > MAX_NAMES:
        raise ProtocolError(f"hears: {len(names)} names, at most {MAX_NAMES} are allowed")
    return tuple(named(name, "hears") for name in names)


def take_twins(names: Sequence[str]) -> tuple[Name, ...]:
    return tuple(named(name, "twins") for name in names[:MAX_NAMES])


ROLE = enum(Role, "ROLE", pb.Role.items(), later=Role.ELECTION)
CONTROLLEE_STATE = enum(
    ControlleeState, "CONTROLLEE_STATE", pb.ControlleeState.items(), later=ControlleeState.STOPPING
)
CONTROLLEE = table(
    core.Controllee,
    pb.Controllee,
    name=TEXT_OR_EMPTY.called("controllee"),
    state=CONTROLLEE_STATE.called("scheduler's state"),
    pid=AS_IS,
    since=TEXT_OR_EMPTY,
    restarts=AS_IS,
)
JOB_IDS = table(
    core.JobIds,
    pb.JobIds,
    serial=NUMBER,
    next_id=NUMBER,
    is_closed=AS_IS,
    lost_at=converted(partial(min, LATEST_TIME)),
    first_void=AS_IS,
    last_void=AS_IS,
    lost_jobs=AS_IS,
    is_misread=AS_IS,
)
# The field `faults` is left out. The peer state carries these faults with its other faults.
SERVICE_REPORT = table(
    core.ServiceReport,
    pb.ServiceReport,
    unserved=REASON,
    term=NUMBER,
    facts=converted(take_facts, put_facts),
    ids=nested(JOB_IDS),
    warnings=Faults("warning_names"),
    is_served=AS_IS,
    remedies=AS_IS,
    final_state=REASON,
)
KILLED_STOP = table(
    core.KilledStop,
    pb.KilledStop,
    member=TEXT.called("killed_stop.member"),
    term=NUMBER.called("killed_stop.term"),
    at=WORDS.called("killed_stop.at"),
    because=REASON.called("killed_stop.because"),
    resigns=AS_IS,
)
PEER_STATE = table(
    core.PeerState,
    pb.Standing,
    role=ROLE,
    term=NUMBER,
    leader=none_if_empty(TEXT),
    leader_heard_ms=NUMBER,
    known_term=NUMBER,
    never_saw_leader=AS_IS.sent_as("blank"),
    vote_embargoed=AS_IS.sent_as("mute"),
    fit=AS_IS,
    unfit=OneFault("unfit_because", "unfit_name"),
    drained=AS_IS,
    hears=converted(take_hears),
    controllee=nested(CONTROLLEE),
    replica=optional(nested(REPLICA)),
    led=NUMBER,
    longest_lease_ms=Field(partial(bounded, most=MAX_LEASE_MS)),
    config=converted(take_config_id, lambda one: None if one == NO_CONFIG else put_config_id(one)),
    drained_because=WORDS,
    unready=OneFault("unready_because", "unready_name"),
    other_mode=AS_IS,
    lock=TEXT_OR_EMPTY,
    mark=nested(MARK),
    mark_is_stored=AS_IS,
    is_unable=AS_IS,
    declines=AS_IS,
    has_made_way=AS_IS,
    twins=converted(take_twins),
    faults=Faults("fault_names"),
    service=optional(nested(SERVICE_REPORT)),
    killed_stop=optional(nested(KILLED_STOP)),
    primary_wait_ms=NUMBER,
    is_ending=AS_IS,
    retains_voters=AS_IS,
    left_early=AS_IS,
)


def take_peer_state(message: pb.Standing) -> core.PeerState:
    return peer_state_in(message.SerializeToString())


@lru_cache(maxsize=TERM_STRIDE)
def peer_state_in(data: bytes) -> core.PeerState:
    """Decode a peer state. The result is cached, because a peer mostly repeats its last state."""
    return PEER_STATE.take(pb.Standing.FromString(data))


# --- The messages ---


def take_identity(message: pb.Identity) -> Identity:
    count = len(message.members) + len(message.witnesses)
    if count > TERM_STRIDE:
        raise ProtocolError(f"identity: {count} members, at most {TERM_STRIDE} are allowed")
    return IDENTITY.take(message)


def take_daemon(address: str) -> str:
    """Return the address of a peer's replication daemon, or "" unless it has the form HOST:PORT.

    A later release may send another form. That is no error, because an election works without
    replication.
    """
    try:
        return values.address(text(address, "replication", least=0)).name
    except InvalidValue:
        return ""


IDENTITY = table(
    Identity,
    pb.Identity,
    pool=TEXT,
    members=TEXTS,
    witnesses=TEXTS,
    arbitration=enum(Arbitration, "ARBITRATION", pb.Arbitration.items()),
    controllee=TEXT_OR_EMPTY,
)
LEADERSHIP = table(Leadership, pb.Leadership, term=NUMBER, leader=TEXT)
PROOF = table(core.DeathProof, pb.Proof, secret=DIGITS, term=NUMBER, leader=TEXT)
LEASE = converted(lease)
REFUSAL = enum(VoteDenial, "REFUSAL", pb.Refusal.items(), later=VoteDenial.PROMISED)
STANDING = required(converted(take_peer_state, PEER_STATE.put)).sent_as("standing")

# The keys are the fields of the envelope.
MESSAGES: dict[str, Codec[Any, Any]] = {
    "hello": table(
        core.Hello,
        # Without this flag, 0.8.0 would vote for us although our list of members is outdated.
        partial(pb.Hello, agrees=True),
        identity=converted(take_identity, IDENTITY.put),
        version=TEXT,
        life=TEXT,
        # If the role is missing, assume that the peer is a candidate.
        role=Field(lambda number, what: ROLE.take(number or pb.ROLE_ELECTION, what), ROLE.put),
        config=optional(converted(take_pool_config, put_pool_config)),
        replication=converted(take_daemon),
        double=AS_IS,
        machine=converted(take_machine),
    ),
    "report": table(core.Report, pb.Report, peer_state=STANDING),
    "alive": table(
        core.Alive,
        pb.Alive,
        term=NUMBER,
        sent_at=NUMBER,
        lease_ms=LEASE,
        secret_hash=DIGITS,
        peer_state=STANDING,
    ),
    "alive_ack": table(
        core.AliveAck,
        pb.AliveAck,
        term=NUMBER,
        sent_at=NUMBER,
        lease_ms=NUMBER,
        peer_state=STANDING,
    ),
    "leader": table(core.Leader, pb.Leader, term=NUMBER, lease_ms=LEASE, secret_hash=DIGITS),
    "pre_vote": table(
        core.PreVote,
        pb.PreVote,
        round=NUMBER,
        silent=optional(nested(LEADERSHIP)),
        proof=optional(nested(PROOF)),
        peer_state=STANDING,
    ),
    "pre_vote_reply": table(
        core.PreVoteReply,
        pb.PreVoteReply,
        round=NUMBER,
        refusal=none_if_empty(REFUSAL),
        peer_state=STANDING,
    ),
    "send_id": table(
        core.VoteRequest,
        pb.SendId,
        term=NUMBER,
        sent_at=NUMBER,
        lease_ms=LEASE,
        secret_hash=DIGITS,
        proof=optional(nested(PROOF)),
        config=converted(take_config_id, put_config_id),
    ),
    "vote": table(
        core.Vote,
        pb.Vote,
        term=NUMBER,
        sent_at=NUMBER,
        replica=optional(nested(REPLICA)),
        mark=optional(nested(MARK)),
    ),
    "refused": table(core.Refused, pb.Refused, refusal=REFUSAL, term=NUMBER, peer_state=STANDING),
    "withdraw": table(core.Withdraw, pb.Withdraw, term=NUMBER),
    "resign": table(
        core.Resign,
        pb.Resign,
        proof=required(nested(PROOF)),
        successor=none_if_empty(TEXT),
        because=REASON,
        planned=AS_IS,
        unflushed=NUMBER,
        ended_ms=optional(NUMBER),
        is_forced=AS_IS,
    ),
    "ask_handover": table(core.AskHandover, pb.AskHandover, term=NUMBER, because=REASON),
    "ask_state": table(core.AskState, pb.StateRound, round=NUMBER, peer_state=STANDING),
    "state_reply": table(core.StateReply, pb.StateRound, round=NUMBER, peer_state=STANDING),
    "offers_config": Codec(
        core.OffersConfig,
        lambda offer: put_pool_config(offer.config),
        lambda message: core.OffersConfig(take_pool_config(message)),
    ),
    "holds_config": Codec(
        core.HoldsConfig,
        lambda held: put_config_id(held.id),
        lambda message: core.HoldsConfig(take_config_id(message)),
    ),
    "proposes_lease": table(core.ProposesLease, pb.ProposesLease, lease_ms=LEASE, because=REASON),
    "goodbye": table(core.Goodbye, pb.Goodbye, because=REASON),
    "probe": table(core.Probe, pb.Probe, term=NUMBER, sent_at=NUMBER),
    "probe_reply": table(core.ProbeReply, pb.ProbeReply, sent_at=NUMBER, leads=NUMBER),
}
KEYS = {codec.kind: key for key, codec in MESSAGES.items()}


class UnknownMessage(ProtocolError):
    """A type of message that only a later release knows. The receiver ignores such a message."""


def put(envelope: pb.Envelope, message: core.Message) -> None:
    key = KEYS[type(message)]
    getattr(envelope, key).CopyFrom(MESSAGES[key].put(message))


def take(envelope: pb.Envelope) -> core.Message:
    key = envelope.WhichOneof("message")
    if key is None:
        raise UnknownMessage("this release does not know this kind of message")
    message: core.Message = MESSAGES[key].take(getattr(envelope, key))
    return message
