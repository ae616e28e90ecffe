"""The messages between members; `runtime/net/wire.py` puts them on the wire.

`sent_at` is on the sender's clock. Receivers only send it back; they do not calculate with it.
Every message travels in an envelope (pool, sender, protocol version, identity digest, config
digest) that the runtime checks. From a peer of another identity, only its Hello is read.
"""

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.versions import Replica, StateMark
from hadelect.core.vocabulary import (
    NO_CONFIG,
    NO_TERM,
    ConfigId,
    ControlleeState,
    Identity,
    Leadership,
    Millis,
    Name,
    PoolConfig,
    Role,
    Term,
    VoteDenial,
)


@frozen_struct
class DeathProof:
    """The secret of one leadership. It proves that the old scheduler is dead."""

    term: Term
    leader: Name
    secret: str  # Hex; its SHA-256 (hex) was in every Alive of that leadership. "" = not known.


@frozen_struct
class Controllee:
    """The state of the sender's scheduler, for status and for peers' decisions."""

    name: str = ""
    state: ControlleeState = ControlleeState.STOPPED
    pid: int = 0  # On the host, of the tree's first process; 0 = none.
    since: str = ""  # Wall clock, ISO 8601 UTC, only for people.
    restarts: int = 0


Facts = tuple[tuple[str, str], ...]  # Only a scheduler's module knows what these pairs mean.


@frozen_struct
class JobIds:
    """What the pool remembers of the job ids that were given (runtime/service/ledger.py)."""

    serial: int = 0  # The higher one is the newer entry. 0 means that there is none.
    next_id: int = 0  # All ids before this one are used. 0 means that it is unknown.
    is_closed: bool = False  # The scheduler was stopped as planned, and has saved `next_id`.
    # The last start that skipped ids: its time in seconds since 1970, the ids, and the known jobs.
    lost_at: int = 0
    first_void: int = 0
    last_void: int = 0
    lost_jobs: int = 0


@frozen_struct
class ServiceReport:
    """What a member with HAD_SCHEDULER has found. The election only carries it to the others."""

    unserved: str = ""  # Why it gets no answer from the scheduler of `term`.
    term: Term = Term(0)
    facts: Facts = ()
    ids: JobIds = JobIds()
    faults: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


@frozen_struct
class PeerState:
    """A member's report about itself, sent to every peer."""

    role: Role
    term: Term  # Of the leadership that it leads or follows.
    leader: Name | None  # The leader that it follows; itself if it leads.
    leader_heard_ms: Millis  # How long ago it heard that leader; 0 if it leads.
    known_term: Term  # The highest that it voted for, followed, led or heard of.
    never_saw_leader: bool  # The member never knew a leadership: it is new.
    vote_embargoed: bool  # Votes for nobody yet: it may have forgotten a promise.
    fit: bool
    unfit_because: str
    drained: bool
    hears: tuple[Name, ...]  # The peers that it heard within one lease.
    controllee: Controllee = Controllee()
    replica: Replica | None = None  # None = it replicates nothing.
    led: Term = NO_TERM  # The highest that anybody led, as far as it knows.
    longest_lease_ms: Millis = Millis(0)  # The longest that it counts on, or may have promised.
    config: ConfigId = NO_CONFIG  # Of the agreed configuration that it knows.
    drained_because: str = ""
    unready_because: str = ""  # Why its scheduler would be of no use yet.
    other_mode: bool = False  # Its disk still has another mode than its file (mode.py).
    lock: str = ""  # Mode lock: names the lock that its leader uses; "" = not known.
    mark: StateMark | None = None  # It is that of its record; an earlier release has none.
    mark_is_stored: bool = False  # That mark has reached its disk.
    is_unable: bool = False  # `unready_because` is so grave that a planned move would do harm.
    declines: bool = False  # A planned move that is under way should not wait for this member.
    has_made_way: bool = False  # It has left a leadership because of its trouble (cooldown.py).
    twins: tuple[Name, ...] = ()  # It has seen two machines under each of these names.
    faults: tuple[str, ...] = ()  # What degrades the pool, although this member may be fit.
    service: ServiceReport | None = None  # None means that it runs without HAD_SCHEDULER.


@frozen_struct
class Hello:
    """First on every stream: all that must be equal, in full, so that a refusal can name it."""

    identity: Identity
    version: str  # Software version.
    life: str  # Random name of this process: two at once mean two daemons with one name.
    role: Role = Role.PRE  # For peers that refuse us: see queries.py.
    config: PoolConfig | None = None  # The agreed configuration; None = it knows of none.
    agrees: bool = True  # It can take an agreed configuration; the first release cannot.
    replication: str = ""  # HOST:PORT of its replication daemon; "" = none, or not told.
    double: bool = False  # It refuses the receiver: it hears another process of that name.
    machine: str = ""  # The id of its machine (twins.py); an earlier release has none.


@frozen_struct
class Report:
    """A sign of life from members that do not lead, or an answer that needs no other message."""

    peer_state: PeerState


@frozen_struct
class Alive:
    """The leader's heartbeat. An ack of it extends the leader's authority."""

    term: Term
    sent_at: Millis
    lease_ms: Millis  # The leader's own lease: voters promise this one.
    secret_hash: str
    peer_state: PeerState


@frozen_struct
class AliveAck:
    """Answers the Alive sent at `sent_at`. Counts only if `peer_state` names (term, leader).

    `lease_ms`: the promised lease since then, as far as our disk knows; 0 = no promise.
    """

    term: Term
    sent_at: Millis
    lease_ms: Millis
    peer_state: PeerState


@frozen_struct
class Leader:
    """A new leader announces itself, once to all."""

    term: Term
    lease_ms: Millis
    secret_hash: str


@frozen_struct
class PreVote:
    """Would you vote for me? Binds nobody. `silent`: the leader that the sender no longer hears."""

    round: Millis  # Identifies the question; sent back in the answer.
    silent: Leadership | None
    proof: DeathProof | None
    peer_state: PeerState


@frozen_struct
class PreVoteReply:
    round: Millis
    refusal: VoteDenial | None  # None = granted.
    peer_state: PeerState


@frozen_struct
class VoteRequest:
    """A candidate asks for a vote in this term (HTCondor's SEND_ID)."""

    term: Term
    sent_at: Millis
    lease_ms: Millis
    secret_hash: str
    proof: DeathProof | None  # Voids the promise to the leadership that it names.
    config: ConfigId = NO_CONFIG  # The votes are counted by this agreed configuration.


@frozen_struct
class Vote:
    """The sender has promised this lease, and its vote is on disk.

    A winner must know its voters' copies of the state and their marks. A PeerState has both, but
    may be a second old.
    """

    term: Term
    sent_at: Millis
    replica: Replica | None = None
    mark: StateMark | None = None


@frozen_struct
class Refused:
    """The sender does not vote for the candidate in this term."""

    term: Term
    refusal: VoteDenial
    peer_state: PeerState


@frozen_struct
class Withdraw:
    """The candidate gave up and counts no vote of this term any more: its voters are free."""

    term: Term


@frozen_struct
class Resign:
    """The leader's scheduler is verified dead: voters are free, `successor` may stand at once."""

    proof: DeathProof  # With the secret "" (not known), only the leader itself is believed.
    successor: Name | None
    because: str
    planned: bool = False  # Nothing is wrong with the leader.
    # `unflushed` is the term of the leader's versions, if a planned stop could not copy them all.
    unflushed: Term = NO_TERM


@frozen_struct
class AskHandover:
    """The primary asks the leader to hand over to it."""

    term: Term
    because: str


@frozen_struct
class AskState:
    """The sender needs the receiver's state as it is after this message (drain.py)."""

    round: Millis  # Identifies the question; sent back in the answer.
    peer_state: PeerState


@frozen_struct
class StateReply:
    round: Millis
    peer_state: PeerState


@frozen_struct
class OffersConfig:
    """The agreed configuration that the sender has, or offers as leader (pool_config.py)."""

    config: PoolConfig


@frozen_struct
class HoldsConfig:
    """The sender has this agreed configuration on its disk."""

    id: ConfigId


@frozen_struct
class ProposesLease:
    """The file of the sender has another lease than before: the leader may agree on it."""

    lease_ms: Millis
    because: str


@frozen_struct
class Goodbye:
    """The sender leaves on purpose."""

    because: str


@frozen_struct
class Probe:
    """A datagram that asks a silent leader whether it is alive."""

    term: Term
    sent_at: Millis


@frozen_struct
class ProbeReply:
    """The answer to a Probe, also a datagram."""

    sent_at: Millis
    leads: Term  # The term that the sender leads, or 0.


Message = (
    Hello
    | Report
    | Alive
    | AliveAck
    | Leader
    | PreVote
    | PreVoteReply
    | VoteRequest
    | Vote
    | Refused
    | Withdraw
    | Resign
    | AskHandover
    | AskState
    | StateReply
    | OffersConfig
    | HoldsConfig
    | ProposesLease
    | Goodbye
    | Probe
    | ProbeReply
)
