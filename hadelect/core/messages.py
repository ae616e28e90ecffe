"""This module defines the messages between members. `runtime/net/wire.py` encodes them.

Every `sent_at` is a time on the clock of the member that asked. A receiver only sends it back, and
does not calculate with it. Every message travels in an envelope (pool, sender, protocol version,
identity digest, config digest) that the runtime checks. From an incompatible peer, only the Hello
is read.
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
    """A DeathProof proves that the scheduler of one leadership is dead.

    The proof is a secret that the leader's supervisor reveals only after all processes of the
    scheduler have ended.
    """

    term: Term
    leader: Name
    # `secret` is in hex, and its SHA-256 was in every Alive of that leadership. It is "" if the
    # sender does not know the secret. Then only the leader itself is believed.
    secret: str


@frozen_struct
class Controllee:
    """A Controllee says whether the scheduler runs on a member, and as which process.

    `hadelect status` shows it, and peers use it for their decisions.
    """

    name: str = ""
    state: ControlleeState = ControlleeState.STOPPED
    # `pid` is the scheduler's process id as the host sees it, or 0 if there is none.
    pid: int = 0
    # `since` is when the scheduler started, in ISO 8601 and UTC. It is only shown to people.
    since: str = ""
    # `restarts` counts the restarts after failures. It begins at 0 in each leadership.
    restarts: int = 0


# Facts are pairs of a key and a value. Only the module of the scheduler knows what they mean.
Facts = tuple[tuple[str, str], ...]


@frozen_struct
class JobIds:
    """JobIds say which job ids the scheduler has given out, and which ones were skipped.

    The leader sends them to all members. So after a failover, no new job gets the id of a lost job.
    """

    # `serial` grows with each new entry. It is 0 if there is no entry yet.
    serial: int = 0
    # All job ids before `next_id` are used. It is 0 if that is unknown.
    next_id: int = 0
    # `is_closed` says that the scheduler was stopped as planned, and has saved `next_id`.
    is_closed: bool = False
    # `lost_at` is the time of the last start that had to skip job ids, in seconds since 1970. It is
    # 0 if there was no such start.
    lost_at: int = 0
    # That start skipped the ids from `first_void` to `last_void`.
    first_void: int = 0
    last_void: int = 0
    # `lost_jobs` is how many jobs are known to have been lost before that start.
    lost_jobs: int = 0
    # The running scheduler has contradicted the id that we read in its state, so nobody edits it.
    is_misread: bool = False


@frozen_struct
class ServiceReport:
    """A ServiceReport holds the results of a member's checks whether the scheduler serves users.

    For example, it says why the member's own queries get no answer. Only a member with
    HAD_SCHEDULER makes such a report. The election only carries it to the other members.
    """

    # `unserved` says why the sender gets no answer from the scheduler of `term`, or is "".
    unserved: str = ""
    term: Term = Term(0)
    facts: Facts = ()
    ids: JobIds = JobIds()
    # `faults` are the findings that make the pool degraded.
    faults: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    # The sender has had an answer lately. A witness without the scheduler's commands has neither
    # this nor `unserved`.
    is_served: bool = False
    remedies: int = 0  # How many restarts and moves have been tried against the present hang.
    fault_names: tuple[str, ...] = ()  # One for each of `faults`.
    warning_names: tuple[str, ...] = ()  # One for each of `warnings`, but none before 0.5.0.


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
    """A PeerState is a member's report about itself. Most messages carry one."""

    role: Role
    # `term` is the term that the sender leads or follows, or last led or followed.
    term: Term
    # `leader` is the leader that the sender follows, or the sender if it leads. It is None if the
    # sender waits for no leader.
    leader: Name | None
    # `leader_heard_ms` is how long ago `leader` was last heard, by the sender or by a peer that
    # told the sender. It is 0 if the sender leads or has no leader.
    leader_heard_ms: Millis
    # `known_term` is the highest term that the sender has voted for, followed, led or learned from
    # a leader or from its copy. It does not repeat the `known_term` of others, so that a wrong
    # number does not spread.
    known_term: Term
    # `never_saw_leader` says that the sender knows of no leadership at all: it is new.
    never_saw_leader: bool
    # `vote_embargoed` says that neither the sender's votes nor its acks count yet. It may have
    # forgotten a promise, or its mode is not confirmed.
    vote_embargoed: bool
    # `fit` is True exactly if `unfit_because` is "".
    fit: bool
    unfit_because: str
    # `drained` is already True while a drain of the sender waits for its decision.
    drained: bool
    # `hears` names the peers from which the sender has had a message within one lease.
    hears: tuple[Name, ...]
    controllee: Controllee = Controllee()
    # `replica` describes the sender's copy of the state. It is None if the sender replicates
    # nothing.
    replica: Replica | None = None
    # `led` is the highest term that any member has led, as far as the sender knows.
    led: Term = NO_TERM
    # `longest_lease_ms` is the longest lease that the sender relies on or may have promised. A
    # member that has lost its record waits that long before it votes.
    longest_lease_ms: Millis = Millis(0)
    # `config` is the id of the sender's agreed configuration.
    config: ConfigId = NO_CONFIG
    drained_because: str = ""
    # `unready_because` says why the sender is not ready, or is "". A leader sets it only while its
    # scheduler is stopped.
    unready_because: str = ""
    # `other_mode` says that the sender's disk may still have another mode than its file
    # (membership/mode.py).
    other_mode: bool = False
    # In mode lock, `lock` is the id of the lock that the sender's leader uses. It is "" if the
    # sender does not know that id.
    lock: str = ""
    # `mark` is the state mark in the sender's record (scheduler/marks.py). An earlier release sends
    # None.
    mark: StateMark | None = None
    # `mark_is_stored` says that `mark` has reached the sender's disk.
    mark_is_stored: bool = False
    # `is_unable` says that `unready_because` is so grave that a planned move to the sender would do
    # harm.
    is_unable: bool = False
    # `declines` says that a planned move to the sender cannot succeed, so a leader should not wait
    # for the sender.
    declines: bool = False
    # `has_made_way` says that the sender has handed over because of trouble on its own machine
    # (scheduler/cooldown.py).
    has_made_way: bool = False
    # `twins` are the names under each of which the sender has seen two machines.
    twins: tuple[Name, ...] = ()
    # `faults` say what makes the pool degraded. The sender may be fit all the same.
    faults: tuple[str, ...] = ()
    # `service` is None if the sender runs without HAD_SCHEDULER.
    service: ServiceReport | None = None
    # The newest one that the sender knows of, on any member (election/killed_stop.py).
    killed_stop: KilledStop | None = None
    # The names (fault_names.py) for `unfit_because`, `unready_because` and each of `faults`.
    # Releases before 0.5.0 send none.
    unfit_name: str = ""
    unready_name: str = ""
    fault_names: tuple[str, ...] = ()


@frozen_struct
class Hello:
    """A Hello is the first message on every stream between two members.

    It carries in full the settings that must be equal on both members, so that a refusal can name
    the difference.
    """

    identity: Identity
    # `version` is the sender's release of hadelect.
    version: str
    # `life` is a random id of the sender's process. Two such ids at the same time under one name
    # mean that two daemons use that name.
    life: str
    # `role` tells an incompatible peer, which reads no other message, whether the sender leads
    # (queries.py).
    role: Role = Role.PRE
    # `config` is the sender's agreed configuration, or None if the sender knows of none.
    config: PoolConfig | None = None
    # `agrees` says that the sender can store an agreed configuration. The first release cannot.
    agrees: bool = True
    # `replication` is HOST:PORT of the sender's replication daemon. It is "" if the sender has no
    # such daemon, or does not say.
    replication: str = ""
    # `double` says that the sender refuses the receiver, because the sender already hears another
    # process under the receiver's name.
    double: bool = False
    # `machine` is the id of the sender's machine (membership/twins.py). An earlier release sends
    # "".
    machine: str = ""


@frozen_struct
class Report:
    """A Report shows that a member that does not lead is alive, and carries that member's state.

    It is sent at regular intervals, and at once when the peers need to know of a change.
    """

    peer_state: PeerState


@frozen_struct
class Alive:
    """An Alive is the leader's heartbeat. The members' answers to it renew the lease."""

    term: Term
    sent_at: Millis
    # `lease_ms` is the leader's lease. Voters promise this lease, whatever their own files say.
    lease_ms: Millis
    # `secret_hash` is the SHA-256 of the secret that will prove the end of this leadership.
    secret_hash: str
    peer_state: PeerState


@frozen_struct
class AliveAck:
    """An AliveAck answers the heartbeat (Alive) that the leader sent at `sent_at`.

    The answer renews the leader's lease only if `peer_state` names that leader.
    """

    term: Term
    sent_at: Millis
    # `lease_ms` is the lease that the sender promises, and that its disk knows of. It is 0 if the
    # sender promises nothing.
    lease_ms: Millis
    peer_state: PeerState


@frozen_struct
class Leader:
    """With a Leader message, a new leader announces itself once to all members."""

    term: Term
    lease_ms: Millis
    secret_hash: str


@frozen_struct
class PreVote:
    """A PreVote asks whether the receiver would vote for the sender. The answer is no promise."""

    # `round` identifies the question. The answer repeats it.
    round: Millis
    # `silent` is the leadership that the sender has stopped hearing, if there is one.
    silent: Leadership | None
    proof: DeathProof | None
    peer_state: PeerState


@frozen_struct
class PreVoteReply:
    """A PreVoteReply says whether the sender would vote for the candidate that has asked."""

    round: Millis
    # `refusal` is None if the sender would vote for the candidate.
    refusal: VoteDenial | None
    peer_state: PeerState


@frozen_struct
class VoteRequest:
    """With a VoteRequest, a candidate asks for a vote in `term`. HTCondor calls it SEND_ID."""

    term: Term
    # If the candidate wins, its first lease runs from `sent_at` for `lease_ms`.
    sent_at: Millis
    lease_ms: Millis
    secret_hash: str
    # `proof` frees the voter from its promise to the leadership that the proof names.
    proof: DeathProof | None
    # `config` is the id of the agreed configuration by which the candidate counts the votes. A
    # voter with a newer configuration refuses.
    config: ConfigId = NO_CONFIG


@frozen_struct
class Vote:
    """A Vote says that the sender votes for the candidate, and has stored that vote on disk.

    The sender promises to support no other leader for the lease that the candidate asked for.
    """

    term: Term
    sent_at: Millis
    # `replica` and `mark` are the voter's copy of the state and its state mark, which a winner must
    # know. A PeerState has both, too, but may be a second old.
    replica: Replica | None = None
    mark: StateMark | None = None


@frozen_struct
class Refused:
    """A Refused says that the sender does not vote for the candidate in this term, and why."""

    term: Term
    refusal: VoteDenial
    peer_state: PeerState


@frozen_struct
class Withdraw:
    """A Withdraw says that the candidate will count no more votes of this term.

    So the members that have voted for the candidate may vote for another one at once.
    """

    term: Term


@frozen_struct
class Resign:
    """A Resign tells all members that a leadership is over, and that its scheduler is dead.

    The members may then vote for a new leader at once, without waiting for the end of the lease.
    """

    # If `proof` has no secret, the message is believed only from the leader itself.
    proof: DeathProof
    # `successor` becomes a candidate at once, and the other head nodes wait for it.
    successor: Name | None
    because: str
    # `planned` says that the leader resigns in a planned move, and not because of a failure.
    planned: bool = False
    # `unflushed` is the term of the leader's versions, if a planned stop could not copy them all.
    # Otherwise it is NO_TERM.
    unflushed: Term = NO_TERM


@frozen_struct
class AskHandover:
    """With an AskHandover, the primary asks the leader of `term` to hand over to the primary."""

    term: Term
    because: str


@frozen_struct
class AskState:
    """An AskState asks the receiver for a fresh report about itself.

    A standby sends it before it accepts a drain (membership/drain.py).
    """

    # `round` identifies the question. The answer repeats it.
    round: Millis
    peer_state: PeerState


@frozen_struct
class StateReply:
    """A StateReply answers an AskState with a report that was made after the question arrived."""

    round: Millis
    peer_state: PeerState


@frozen_struct
class OffersConfig:
    """An OffersConfig carries the pool's agreed settings to a peer that may not have them.

    The sender has this configuration already, or is the leader and proposes it
    (membership/pool_config.py).
    """

    config: PoolConfig


@frozen_struct
class HoldsConfig:
    """A HoldsConfig confirms that the sender has the agreed configuration with this id on disk."""

    id: ConfigId


@frozen_struct
class ProposesLease:
    """A ProposesLease asks the leader to change the pool's lease.

    A member sends it after HAD_LEASE_DURATION has changed in the member's own file.
    """

    lease_ms: Millis
    because: str


@frozen_struct
class Goodbye:
    """A Goodbye says that the sender's HAD is being stopped on purpose."""

    because: str


@frozen_struct
class Probe:
    """A Probe is a datagram that asks a silent leader whether it is alive."""

    term: Term
    sent_at: Millis


@frozen_struct
class ProbeReply:
    """A ProbeReply is the datagram with which a member answers whether it still leads."""

    sent_at: Millis
    # `leads` is the term that the sender leads. It is NO_TERM if the sender does not lead, or if
    # the deadline of its scheduler has passed.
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
