"""The messages between members. `net/wire.py` encodes them.

Every `sent_at` is a time on the clock of the member that asked. A receiver only sends it back, and
does not calculate with it. Every message travels in an envelope (pool, sender, protocol version,
identity digest, config digest) that the daemon checks. From an incompatible peer, only the Hello
is read.
"""

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.versions import NO_MARK, Replica, StateMark
from hadelect.core.reported_fault import NO_FAULT, ReportedFault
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
    """Proves that the scheduler of one leadership is dead.

    The proof is a secret that the leader's supervisor reveals only after all processes of the
    scheduler have ended.
    """

    term: Term
    leader: Name
    # In hex. Its SHA-256 was in every Alive of that leadership. It is "" if the sender does not
    # know the secret. Then only the leader itself is believed.
    secret: str


@frozen_struct
class Controllee:
    """Whether the scheduler runs on a member, and as which process."""

    name: str = ""
    state: ControlleeState = ControlleeState.STOPPED
    pid: int = 0  # As the host sees it, or 0 if there is no process.
    since: str = ""  # The time of the start, in ISO 8601 and UTC. It is only shown to people.
    restarts: int = 0  # The restarts after failures in this leadership.


# Pairs of a key and a value. Only the module of the scheduler knows what they mean.
Facts = tuple[tuple[str, str], ...]


@frozen_struct
class JobIds:
    """Which job ids the scheduler has given out, and which ones were skipped.

    The leader sends them to all members. So after a failover, no new job gets the id of a lost job.
    """

    serial: int = 0  # Grows with each new entry. 0 means that there is no entry yet.
    next_id: int = 0  # All lower job ids are used. 0 means unknown.
    is_closed: bool = False  # The scheduler has ended and used no further id, as in a planned stop.
    # The last start that had to skip job ids, in seconds since 1970, or 0 if there was none.
    lost_at: int = 0
    # That start skipped the ids from `first_void` to `last_void`.
    first_void: int = 0
    last_void: int = 0
    lost_jobs: int = 0  # How many jobs are known to have been lost before that start.
    # The running scheduler has contradicted the next job id that we read from its state files. So
    # no member edits these files.
    is_misread: bool = False


@frozen_struct
class ServiceReport:
    """The results of a member's checks whether the scheduler serves users (HAD_SCHEDULER).

    The election only carries the report to the other members.
    """

    unserved: str = ""  # Why the sender gets no answer from the scheduler of `term`, or "".
    term: Term = Term(0)
    facts: Facts = ()
    ids: JobIds = JobIds()
    # The findings that make the pool degraded. Peers get them only in `PeerState.faults`.
    faults: tuple[ReportedFault, ...] = ()
    warnings: tuple[ReportedFault, ...] = ()
    # The scheduler has answered the sender lately. A witness that lacks the scheduler's commands
    # sets neither this flag nor `unserved`.
    is_served: bool = False
    remedies: int = 0  # How many restarts and moves have been tried against the present hang.
    # Identifies the state that the sender's scheduler has left at an unplanned end, or is "".
    final_state: str = ""


@frozen_struct
class KilledStop:
    """A planned stop in which the scheduler was killed, and so may not have saved everything."""

    member: Name
    term: Term
    at: str  # In ISO 8601 and UTC, by the clock of `member`.
    because: str
    resigns: bool  # False for a restart.


@frozen_struct
class PeerState:
    """A member's report about itself. Most messages carry one."""

    role: Role
    term: Term  # The term that the sender leads or follows, or last led or followed.
    # The leader that the sender follows, or the sender itself. None if it waits for no leader.
    leader: Name | None
    # How long ago `leader` was last heard, by the sender or by a peer that told the sender. It is 0
    # if the sender leads or has no leader.
    leader_heard_ms: Millis
    # The highest term that the sender has voted for, followed, led or learned from a leader or from
    # its copy. It does not repeat the `known_term` of others, so that a wrong number does not
    # spread.
    known_term: Term
    never_saw_leader: bool
    # Neither the sender's votes nor its acks count yet. The sender may have forgotten a promise, or
    # its mode is not confirmed.
    vote_embargoed: bool
    fit: bool  # True exactly if `unfit` is NO_FAULT.
    unfit: ReportedFault
    drained: bool  # Already True while a drain of the sender waits for its decision.
    hears: tuple[Name, ...]  # The peers from which the sender has had a message within one lease.
    controllee: Controllee = Controllee()
    replica: Replica | None = None  # The sender's copy, or None if the sender replicates nothing.
    led: Term = NO_TERM  # The highest term that any member has led, as far as the sender knows.
    # The longest lease that the sender relies on or may have promised. A member that has lost its
    # record waits that long before it votes.
    longest_lease_ms: Millis = Millis(0)
    config: ConfigId = NO_CONFIG
    drained_because: str = ""
    # Why the sender is not ready. A leader sets it only while its scheduler is stopped.
    unready: ReportedFault = NO_FAULT
    # The sender's record on disk may name another mode than its configuration (membership/mode.py).
    other_mode: bool = False
    lock: str = ""  # In mode lock, the id of the lock that the leader uses, or "" if it is unknown.
    mark: StateMark = NO_MARK  # The state mark in the sender's record (scheduler/marks.py).
    mark_is_stored: bool = False  # The mark has reached the sender's disk.
    is_unable: bool = False  # The reason in `unready` would make a planned move harmful.
    # A planned move to the sender cannot succeed, so a leader should not wait for the sender.
    declines: bool = False
    # The sender has handed over because of trouble on its own machine (scheduler/cooldown.py).
    has_made_way: bool = False
    twins: tuple[Name, ...] = ()  # The names under each of which the sender has seen two machines.
    faults: tuple[ReportedFault, ...] = ()  # What degrades the pool. The sender may still be fit.
    service: ServiceReport | None = None  # None without HAD_SCHEDULER.
    # The newest killed stop that the sender knows of, on any member (election/killed_stop.py).
    killed_stop: KilledStop | None = None
    primary_wait_ms: Millis = Millis(0)  # As in `own_wait_ms` (queries/primary.py).
    is_ending: bool = False  # The sender's HAD is being stopped.
    retains_voters: bool = False  # The sender leads, and a stopping voter must not leave yet.
    left_early: bool = False  # As in the sender's record.


@frozen_struct
class Hello:
    """The first message on every stream between two members.

    It carries in full the settings that must be equal on both members, so that a refusal can name
    the difference.
    """

    identity: Identity
    version: str  # The sender's release of hadelect.
    # A random id of the sender's process. Two such ids at the same time under one name mean that
    # two daemons use that name.
    life: str
    # Tells an incompatible peer, which reads no other message, whether the sender leads.
    role: Role = Role.PRE
    config: PoolConfig | None = None  # None if the sender knows of no agreed configuration.
    # HOST:PORT of the sender's replication daemon, or "" if the sender has none or does not say.
    replication: str = ""
    # The sender refuses the receiver, because it already hears another process under that name.
    double: bool = False
    machine: str = ""  # The id of the sender's machine (membership/twins.py).


@frozen_struct
class Report:
    """Shows that a member that does not lead is alive.

    It is sent at regular intervals, and at once when the peers need to know of a change.
    """

    peer_state: PeerState


@frozen_struct
class Alive:
    """The leader's heartbeat. The members' answers to it renew the lease."""

    term: Term
    sent_at: Millis
    lease_ms: Millis  # Voters promise this lease, whatever their own files say.
    secret_hash: str  # The SHA-256 of the secret that will prove the end of this leadership.
    peer_state: PeerState


@frozen_struct
class AliveAck:
    """Answers an Alive. It renews the lease only if `peer_state` names that leader."""

    term: Term
    sent_at: Millis
    # The lease that the sender promises, and would honour even after a crash. 0 means no promise.
    lease_ms: Millis
    peer_state: PeerState


@frozen_struct
class Leader:
    """Announces a new leader once to all members."""

    term: Term
    lease_ms: Millis
    secret_hash: str


@frozen_struct
class PreVote:
    """Asks whether the receiver would vote for the sender. The answer is no promise."""

    round: Millis  # Identifies the question. The answer repeats it.
    silent: Leadership | None  # The leadership that the sender has stopped hearing.
    proof: DeathProof | None
    peer_state: PeerState


@frozen_struct
class PreVoteReply:
    round: Millis
    refusal: VoteDenial | None  # None if the sender would vote for the candidate.
    peer_state: PeerState


@frozen_struct
class VoteRequest:
    """Asks for a vote in `term`. HTCondor calls this message SEND_ID."""

    term: Term
    # If the candidate wins, its first lease runs from `sent_at` for `lease_ms`.
    sent_at: Millis
    lease_ms: Millis
    secret_hash: str
    proof: DeathProof | None  # Frees the voter from its promise to the proof's leadership.
    # The candidate counts the votes by this configuration. A voter with a newer one refuses.
    config: ConfigId = NO_CONFIG


@frozen_struct
class Vote:
    """The sender votes for the candidate, and has stored that vote on disk.

    The sender promises to support no other leader for the lease that the candidate asked for.
    """

    term: Term
    sent_at: Millis
    # A winner must know the voter's copy and state mark. A PeerState has both, too, but may be a
    # second old.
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
    """The candidate counts no more votes of this term, so its voters may vote again at once."""

    term: Term


@frozen_struct
class Resign:
    """Tells all members that a leadership is over, and that its scheduler is dead.

    The members may then vote for a new leader at once, without waiting for the end of the lease.
    """

    proof: DeathProof  # Without a secret, the message is believed only from the leader itself.
    successor: Name | None  # Becomes a candidate at once, and the other head nodes wait for it.
    because: str
    planned: bool = False  # False if the leader resigns because of a failure.
    # If a planned stop could not copy the scheduler's last writes to a standby, the term of these
    # writes. Otherwise NO_TERM.
    unflushed: Term = NO_TERM
    # How long ago the scheduler ended, or None if that is unknown. It dates the gap in the
    # receiver's history, because the old leader is often switched off after a planned move.
    ended_ms: Millis | None = None
    is_forced: bool = False  # By `handover --force` (scheduler/hung_peers.py).


@frozen_struct
class AskHandover:
    """The primary asks the leader of `term` to hand over to the primary."""

    term: Term
    because: str


@frozen_struct
class AskState:
    """Asks for a fresh report before a standby accepts a drain (membership/drain.py)."""

    round: Millis  # Identifies the question. The answer repeats it.
    peer_state: PeerState


@frozen_struct
class StateReply:
    """Answers an AskState with a report that was made after the question arrived."""

    round: Millis
    peer_state: PeerState


@frozen_struct
class OffersConfig:
    """Carries the pool's agreed settings to a peer that may not have them.

    The sender has this configuration already, or is the leader and proposes it
    (membership/pool_config.py).
    """

    config: PoolConfig


@frozen_struct
class HoldsConfig:
    """Confirms that the sender has the agreed configuration with this id on disk."""

    id: ConfigId


@frozen_struct
class ProposesLease:
    """Asks the leader for a new lease, after HAD_LEASE_DURATION changed in the sender's file."""

    lease_ms: Millis
    because: str


@frozen_struct
class Goodbye:
    """The sender's HAD is being stopped on purpose."""

    because: str


@frozen_struct
class Probe:
    """A datagram that asks a silent leader whether it is alive."""

    term: Term
    sent_at: Millis


@frozen_struct
class ProbeReply:
    """The datagram with which a member answers whether it still leads."""

    sent_at: Millis
    # NO_TERM if the sender does not lead, or if the deadline of its scheduler has passed.
    leads: Term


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
