"""The state of the core: what one member knows and what it has promised.

The state is frozen and hashable, so it can be compared, replayed and searched exhaustively. Only
within one step there is a working copy, the Draft, which the handlers change. Every time in the
state is on this member's own clock.
"""

from collections.abc import Iterable
from enum import Enum
from typing import Self

from hadelect.core.effects import Answer, Effect, Emit, Persist, Record, Run, Send
from hadelect.core.events import Drain
from hadelect.core.frozen import Frozen, astuple, frozen_struct, replace
from hadelect.core.messages import (
    Controllee,
    DeathProof,
    Hello,
    KilledStop,
    Message,
    PeerState,
    Resign,
    ServiceReport,
)
from hadelect.core.replication.versions import Replica, Version
from hadelect.core.reported_fault import NO_FAULT, ReportedFault
from hadelect.core.texts.log_events import Kind, LogEvent, logged
from hadelect.core.texts.sentences import not_known
from hadelect.core.vocabulary import (
    NO_TERM,
    ActionKind,
    Cause,
    Leadership,
    Millis,
    Name,
    PoolConfig,
    PoolSettings,
    Role,
    Term,
    VoteDenial,
)

# Before every real time. As a time of the past, it means "not since our start".
LONG_AGO = Millis(-(10**12))
NEVER = Millis(2**62)


@frozen_struct
class Twin:
    """A second machine that calls us under the name of a peer, and that we refuse."""

    # The ids of the machine and of the process, from the twin's Hello.
    machine: str
    life: str
    because: str
    since: Millis  # The first call of that process.
    at: Millis  # Its last call.
    # The caller cannot be the peer itself after a restart. Either both have run at the same time,
    # or the pool accepts only another machine under that name.
    is_sure: bool = False


@frozen_struct
class PeerView:
    """What this member knows about one peer."""

    name: Name
    # When the peer's last message arrived. We add the length of our own stalls, so that they do not
    # look like the peer's silence.
    heard_at: Millis = LONG_AGO
    # The peer has sent Goodbye, or its supervisor has reported its death. The peer's next message
    # clears the flag.
    gone: bool = False
    # The peer's last report, however old. None if there has been none since our start.
    peer_state: PeerState | None = None
    copy_reported_at: Millis = LONG_AGO
    # Since our start, the peer has reported that it is PASSIVE and has never known a leader. The
    # flag stays True.
    was_new: bool = False
    # These two fields and `machine` are from the peer's last accepted Hello.
    version: str = ""
    life: str = ""
    refused_because: str = ""  # Why the peer is incompatible. An accepted message clears it.
    # The time and the Hello of the last refusal. Both stay when `refused_because` is cleared.
    refused_at: Millis = LONG_AGO
    misfit: Hello | None = None
    lacks_state: str = ""  # Only for the lock: why the scheduler's state is missing here.
    # The last warning about this peer in the log, to limit repeated warnings.
    logged_refusal: str = ""
    logged_refusal_at: Millis = LONG_AGO
    machine: str = ""
    twin: Twin | None = None  # The last other machine that has called under this peer's name.
    has_twin: bool = False  # Since our start, two machines have run under this name at once.
    # Why the TLS handshake with the peer failed, or "" if the peer was heard since.
    unverified_because: str = ""
    unverified_at: Millis = LONG_AGO
    hangs: bool = False  # The peer cannot kill its scheduler (scheduler/hung_peers.py).
    is_waived: bool = False  # An operator has said that this scheduler can never write again.
    machine_answered_at: Millis = LONG_AGO


@frozen_struct
class Promise:
    """Binds this member to support no other leader than `leader` until the time `until`.

    The promise ends early if the leadership is proven over, or if that candidate withdraws.
    """

    term: Term
    leader: Name
    until: Millis
    # The leader's `Hello.life`, or "" if it is unknown. While the promise lasts, another process
    # under the same name gets no vote.
    life: str = ""


@frozen_struct
class KnownLeadership:
    leadership: Leadership
    secret_hash: str  # A proof that the leadership is over must contain the matching secret.


class Phase(Enum):
    """How far a candidate has come. The member's role is ELECTION in every phase."""

    PREVOTE = "prevote"  # Ask all peers whether they would vote. The answers are no promises.
    FENCE = "fence"  # Run HAD_FENCE_COMMAND for the silent leader, then ask all peers again.
    VOTE = "vote"  # Ask for votes.


@frozen_struct
class Candidacy:
    """Why this member wants to lead, and how far its election has come.

    A candidacy that still waits for its turn has the same form (`State.wanted`).
    """

    phase: Phase
    cause: Cause
    reason: LogEvent
    # The leadership that this member wants to replace without a proof of its end.
    silent: Leadership | None = None
    proof: DeathProof | None = None  # Frees the voters from their promises to the last leader.
    named: bool = False  # The last leader has named this member as its successor.
    # When the present round of questions began. Only answers that repeat this time count as grants,
    # and a winner's first lease runs from this time. Before the first round, when a proof arrived.
    since: Millis = Millis(0)
    # The longest delay of an answer to an earlier pre-vote, up to half a lease. No round is shorter
    # than this delay, or the answers from a distant peer would never count.
    trip_ms: Millis = Millis(0)
    fence_id: int = 0  # The id of the running fence command. It is 0 outside the phase FENCE.
    fence_failures: int = 0  # Each failure doubles the wait, up to a limit.
    # The next four fields are valid only in the phase VOTE.
    term: Term = NO_TERM
    serial: int = 0  # The write of the record with our own vote, which counts once it is on disk.
    claimed_at: Millis = Millis(0)  # When the first votes for `term` were asked for.
    lease_ms: Millis = Millis(0)  # As in our request. A reload may have changed the rules since.
    # How often the request was repeated. Each repeat doubles the short waits in `next_instant` and
    # `round_end` (election/candidate.py).
    insisted: int = 0
    # The answers of the present round. Only the latest answer of each voter is stored.
    grants: tuple[Name, ...] = ()
    refusals: tuple[tuple[Name, VoteDenial], ...] = ()

    def with_grant(self, name: Name) -> Self:
        refusals = tuple(pair for pair in self.refusals if pair[0] != name)
        others = tuple(n for n in self.grants if n != name)
        return replace(self, grants=(*others, name), refusals=refusals)

    def with_refusal(self, name: Name, refusal: VoteDenial) -> Self:
        refusals = tuple(pair for pair in self.refusals if pair[0] != name)
        grants = tuple(n for n in self.grants if n != name)
        return replace(self, grants=grants, refusals=(*refusals, (name, refusal)))


@frozen_struct
class ConfigChange:
    """A change of the pool's agreed settings that this leader is making."""

    settings: PoolSettings  # What the pool shall have in the end.
    because: str
    command: int = 0  # The id of the operator's order to answer at the end, or 0 if nobody waits.
    force: bool = False  # Go on even if a new member does not answer.
    absent: tuple[Name, ...] = ()  # Lost members, whose confirmation a new hold does not need.
    failure: str = ""  # Why the change is being taken back. If set, `settings` are the old ones.


@frozen_struct
class LeaderlessHold:
    """A `hadelect disable` that this member is beginning while nobody leads.

    The member writes the agreed configuration itself, as otherwise only a leader does
    (membership/hold.py).
    """

    command: int  # The id of the operator's order to answer at the end.
    config: PoolConfig  # The first of the two writes, with both the old and the new settings.
    absent: tuple[Name, ...]  # The members that the operator has called lost.
    since: Millis
    holders: tuple[Name, ...] = ()  # The peers that have confirmed that `config` is on their disks.


@frozen_struct
class LeaseProposal:
    """Our pending request for a new lease, after HAD_LEASE_DURATION has changed in our own file."""

    lease_ms: Millis
    # The pool's lease when the file changed. The proposal is dropped once the pool has any other.
    instead_of: Millis
    told_at: Millis = LONG_AGO  # When the proposal was last sent to the leader.


@frozen_struct
class Offer:
    """A new configuration of the pool that this leader has sent to its peers.

    The leader puts the configuration in force for itself only when enough peers have it on disk.
    """

    config: PoolConfig
    since: Millis  # When the offer was first sent.
    told_at: Millis  # When the offer was last sent.
    holders: tuple[Name, ...] = ()  # The peers that have confirmed that `config` is on their disks.


class Permit(Enum):
    """Whether the replication daemon has allowed this leader's scheduler to start."""

    NONE = "none"  # The next start waits for the daemon's answer.
    # The daemon has allowed a start, and only the scheduler has had time to change the files since.
    GIVEN = "given"
    # The scheduler was down for a backoff, so the files may have changed. The next start needs a
    # new permit, unless the daemon is silent (`has_permit` in scheduler/start_gate.py).
    LAPSED = "lapsed"


@frozen_struct
class LeaderState:
    """What a member knows only while it leads."""

    # The end of the leader's lease. It never moves back. From this time on, the member leaves the
    # role LEADER before it handles any event.
    authority_until: Millis
    alive_due: Millis  # When the next heartbeat must be sent.
    secret_hash: str  # The SHA-256 of this leadership's secret.
    cause: Cause  # Why this member became a candidate.
    old: Name | None = None  # The previous leader, or None if it is unknown.
    after: Term = NO_TERM  # The highest term led before this one, as known at the election.
    # Until when each peer supports no other leader. No entry ever moves back.
    acked: tuple[tuple[Name, Millis], ...] = ()
    # The times of `acked`, each minus the margin of its own lease. They determine `deadline`.
    safe: tuple[tuple[Name, Millis], ...] = ()
    # The longest lease that our recent Alives have announced. No ack counts for more than that.
    longest_ms: Millis = Millis(0)
    # Until this time, a shorter lease does not replace `longest_ms`, because we may still rely on a
    # promise of the longer lease.
    longest_until: Millis = LONG_AGO
    # When the scheduler gets SIGKILL: a margin before `authority_until`. It never moves back.
    deadline: Millis = LONG_AGO
    started: bool = False  # The supervisor was told to start the scheduler in this leadership.
    # The scheduler's program was executed in this leadership, so it may have written its state.
    has_run: bool = False
    exec_failed: bool = False  # The last start has ended before the program was executed.
    # A start has found no state files, and no scheduler has run since. Only the first such start is
    # not counted as a failure.
    lacked: bool = False
    permit: Permit = Permit.NONE
    # The newest version that the replication daemon knew of when it gave the last permit.
    considered: Version | None = None
    considered_rival: Millis | None = None  # `rival_since` at the last request for a permit.
    restarting: bool = False  # An operator has ordered a restart or a stop, which is not complete.
    stays_stopped: bool = False  # An operator has stopped the scheduler, to replace its state.
    # The scheduler is dead, and the supervisor will never start one in this term again.
    closed: bool = False
    # A term that this leader is about to take, and the serial of the record with that term. The
    # leader uses the term only when that record is on disk.
    higher_term: tuple[Term, int] | None = None
    # In mode none, a second leader of lower priority has been heard from `rival_since` until
    # `rival_at`, with no gap longer than a lease.
    rival_since: Millis | None = None
    rival_at: Millis = LONG_AGO
    # In mode none, a second leader of higher priority that we know only from other members'
    # reports. The time is when that leader was last heard, according to the first such report.
    told_of: tuple[Name, Millis] | None = None
    change: ConfigChange | None = None  # At most one change is under way.
    offer: Offer | None = None  # The configuration that the peers are asked to store now.
    # How the scheduler's last run or start has failed, with its last output. Empty if it has not.
    failure: str = ""


@frozen_struct
class ResignState:
    """A resignation that this leader has begun.

    The leader goes on sending heartbeats until its scheduler is dead, HAD_POST_STOP has ended, and
    the copy of the last writes has succeeded or failed. Then it sends Resign to all members.
    """

    successor: Name | None  # None if the leader names no successor.
    cause: Cause
    because: str
    command: int = 0  # The id of the operator's order to answer at the end, or 0 if nobody waits.
    # The secret for the DeathProof. Empty until the scheduler is verified dead.
    secret: str = ""
    unflushed: Term = NO_TERM  # As in Resign.
    ended_at: Millis | None = None  # When the supervisor reported the scheduler's end.
    was_running: bool = False  # The scheduler ran when the resignation began.
    insists: bool = False  # The operator wants this successor, even if it cannot take over.
    # A drain without --force has caused the move. If the move is called off, the drain is undone.
    is_drain: bool = False
    # Why the move was called off, or "". If set, the leader tries to take the leadership again.
    called_off: str = ""
    is_forced: bool = False  # As in Resign.
    makes_way: bool = False  # The leader has begun the move by itself, because of its own trouble.


@frozen_struct
class PendingDrain:
    """An order to drain this standby, which waits for the reports of the other head nodes."""

    order: Drain
    since: Millis  # When the question was sent. Only an answer that repeats this time counts.
    waits_for: tuple[Name, ...]  # The head nodes that have not answered yet.


@frozen_struct
class Ending:
    """A clean stop of this daemon that has begun (queries/stopping_voters.py)."""

    since: Millis
    is_urgent: bool = False  # As in Shutdown.
    asked_at: Millis = LONG_AGO  # When the leader was last asked whether we may leave.
    known_to: Name | None = None  # The leader that has answered.


@frozen_struct
class PrimaryReturns:
    """How our handovers to the primary went (scheduler/cooldown.py).

    With it, the scheduler does not move back again and again to a primary that fails each time.
    """

    served_at: Millis = LONG_AGO  # When we last handed over to the primary.
    failures: int = 0  # How often in a row the primary has failed soon after a handover.
    waits_until: Millis = LONG_AGO  # Until then, we ignore the primary's requests for a handover.


@frozen_struct
class Fitness:
    """Why this member is unfit or not ready, and when its cooldown ends.

    Each reason is a sentence for people, and is empty if it does not apply.
    """

    store: str = ""  # The record cannot be written. The member is unfit, and gives no vote.
    store_retry_at: Millis = Millis(0)  # When that write is tried again.
    program: str = ""  # HAD was started as a witness, and has no scheduler to start.
    leftover: str = ""  # A process of an earlier scheduler may be left.
    has_survivor: bool = False  # Such a process is known to have survived SIGKILL.
    foreign: str = ""  # A scheduler runs on this machine that hadelect did not start.
    # A scheduler here would not serve users well. The member is still fit, but ready head nodes are
    # preferred.
    unready: ReportedFault = NO_FAULT
    # The reason in `unready` rules out a planned move to this member. For example, the member
    # cannot take the service address or the state.
    is_unable: bool = False
    # The trouble on this machine that made the member hand over. The member is not ready until the
    # cooldown ends.
    trouble: str = ""
    # Set together with `trouble`, but outlasts the cooldown. It is cleared by `hadelect retry`, or
    # when the member has led without trouble for half a cooldown.
    has_made_way: bool = False
    # When the member last led while it was not ready. Updated only while `has_made_way` is set.
    troubled_at: Millis = LONG_AGO
    # The scheduler exited too often, its exec failed, or HAD_PRE_START failed. The member is unfit
    # until the cooldown ends.
    controllee: str = ""
    # The member could not get the newest state when it led. The member is unfit until it has that
    # state, or until the cooldown ends.
    state: str = ""
    # The end of the cooldown, or None. At that time, `trouble`, `controllee` and `state` become "".
    until: Millis | None = None
    inactive: str = ""  # The member waits for the cut-over, or was deactivated.
    # A deactivated member gives no vote. So a member that has missed `hadelect deactivate` finds no
    # majority.
    is_deactivated: bool = False


@frozen_struct
class Hooks:
    """The queue of the administrator's hooks. They run in order, one at a time."""

    running: Run | None = None
    # The running hook was cancelled, so its result is ignored. The next hook still waits for it.
    unwanted: bool = False
    # HAD_ON_LEADER_CHANGE always waits behind the other hooks.
    waiting: tuple[Run, ...] = ()
    # The kind and the id of the last hook or fence command that failed. Only the metrics read it.
    failed: tuple[ActionKind, int] | None = None
    undo: bool = False  # A start has begun, and HAD_POST_STOP must still run for it.
    # The last leader that HAD_ON_LEADER_CHANGE was told of. Set to None to run the hook again.
    announced: Name | None = None
    farewell: Name | None = None  # The last leader that has resigned, if that was a planned move.


@frozen_struct
class Check:
    """The progress of the scheduler's health probe."""

    due: Millis | None = None  # When the next probe begins. None while the scheduler is not probed.
    id: int = 0  # The id of the running probe, or 0. At most one probe runs.
    passed: bool = False  # A probe of this scheduler has succeeded.
    grace_until: Millis = LONG_AGO  # Until then, failures are ignored, unless `passed` is set.
    failures: int = 0  # The failed probes since the last success.
    because: str = ""  # The last logged result of a probe, or "" after a success.
    hung: str = ""  # Why the scheduler is being ended as hung, or "".


@frozen_struct
class Gate:
    """What the leader waits for before it starts its scheduler, or before it resigns.

    Before a start, it waits for the replication daemon's permit, and then for the voters to store
    the state mark. Before it resigns, it waits until the scheduler's last writes are copied to a
    standby.
    """

    run: Run | None = None  # The open request to the replication daemon.
    since: Millis = Millis(0)  # When the wait began. Repeated requests do not change this time.
    retry_at: Millis | None = None  # If set, the request has failed, and is repeated at that time.
    because: str = ""  # Why the last request for a permit failed. The same reason is logged once.
    outdone_at: Millis | None = None  # Since then, a head node with a newer copy could start.
    flushed: bool = False  # The leader has asked for its scheduler's last writes to be copied.
    awaits_mark: bool = False  # The start waits only for the voters to store its state mark.
    # The cause and the previous leader of a start that waits for a peer's hung scheduler to end.
    held_back: tuple[Cause, Name | None] | None = None


class State(Frozen):
    """Everything that the core of one member knows between two events.

    This is not the "state" of the manual, which is the scheduler's files.
    """

    now: Millis  # The time of the last step.
    # When this daemon started, plus the time in which it was not scheduled. So a wait that begins
    # here covers only time in which we could hear our peers.
    started_at: Millis
    role: Role  # After `boot`, only `change_role` sets the role.
    since: Millis  # When the present role began.
    record: Record  # The newest record, which may not be on disk yet.
    durable: int  # The serial of the newest record that is known to be on disk. It only grows.
    # The member found no record with a term, and has promised nothing since. It must learn the
    # terms of the others before it votes.
    started_without_record: bool
    # The end of the vote embargo. Until then, the member's votes and acks do not count, because the
    # member may have forgotten a promise.
    embargo_until: Millis
    report_due: Millis  # A handler sets this to `now` to tell the peers of a change at once.
    # When the member stops waiting for a leader. This time is no promise: reports of other members
    # and our own stalls may move it.
    patience_until: Millis
    peers: tuple[PeerView, ...]  # One for each of `Rules.peers`, in the same order.
    term: Term = NO_TERM  # The term that the member leads or follows, or last led or followed.
    # A leader that has fallen silent stays here, so use `leader_lives` before relying on it.
    leader: Name | None = None
    heard_at: Millis = LONG_AGO  # When we last had an Alive or a ProbeReply from `leader`.
    told_at: Millis = LONG_AGO  # When another member last heard `leader`, by that member's report.
    probed_at: Millis = LONG_AGO  # When we last sent a Probe to a silent leader.
    # When a peer last came back while we reached no majority without `leader`.
    cut_off_until: Millis = LONG_AGO
    lease_ms: Millis = Millis(0)  # From the last Alive that we followed, or 0 before the first one.
    # The time that our own stalls have added to `patience_until` since the leader was last heard.
    # Stalls add one lease at most.
    stalled_ms: Millis = Millis(0)
    # Our last promise to another member. It may be over, so use `active_promise`.
    promise: Promise | None = None
    # Each of the next four serials names the write of the record with our promise, configuration,
    # mode or state mark. The write is on disk when `durable` has reached its serial. No vote or ack
    # for a leader is sent before the write with the promise to that leader is on disk.
    promise_serial: int = 0
    config_serial: int = 0
    mode_serial: int = 0
    mark_serial: int = 0
    # Since this time, the lock has shown no current holder although we hear a leader.
    lock_idle_since: Millis | None = None
    # The lock has shown no current holder for two leases, although we hear a leader. So our lock
    # file is only a copy of the one that the leader renews, and this member is unfit.
    lock_is_copy: bool = False
    # A peer has refused this process, because it heard another one under our name. It stays True.
    was_double: bool = False
    # After `was_double` was set, a peer sent us a configuration by which we could lead without
    # votes. We may be a clone, so we have not taken that configuration, and must run no scheduler.
    may_be_clone: bool = False
    lease_proposal: LeaseProposal | None = None
    leaderless: LeaderlessHold | None = None
    # The last leaderships that we have heard of, with the newest one last.
    known: tuple[KnownLeadership, ...] = ()
    # The last leaderships that are proven over. Promises to them are void, and their late messages
    # are ignored.
    released: tuple[Leadership, ...] = ()
    # Our last Resign with a secret. It is repeated while a voter's promise to us may last.
    resigned: Resign | None = None
    resigned_until: Millis = LONG_AGO
    # We have lost the leadership against our will, our scheduler is verified dead, and we have not
    # heard a majority since.
    awaits_voters: bool = False
    fenced: Leadership | None = None  # The last leadership for which HAD_FENCE_COMMAND succeeded.
    # When we become a candidate, or check again whether we may. If set, `wanted` is set, too.
    stand_at: Millis | None = None
    wanted: Candidacy | None = None  # The candidacy that waits for `stand_at`.
    candidacy: Candidacy | None = None  # Set exactly while the role is ELECTION.
    # If True, we refuse no candidate with HIGHER_PRIORITY until there has been a leader again.
    # Repeated objections could block the election.
    objected: bool = False
    leading: LeaderState | None = None  # Set exactly while the role is LEADER.
    leaving: ResignState | None = None  # Set while we resign, and never without `leading`.
    # The SHA-256 of the secret for our present or next leadership. It is "" while the supervisor
    # has given none, and the member cannot become a candidate then.
    secret_hash: str = ""
    # The scheduler on this machine. The member gives no vote unless the scheduler is STOPPED.
    controllee: Controllee = Controllee()
    # The newest killed stop that we know of, on any member (election/killed_stop.py).
    killed_stop: KilledStop | None = None
    # True from the loss of the leadership during a planned stop until the scheduler has ended.
    is_stop_cut_short: bool = False
    hooks: Hooks = Hooks()
    check: Check = Check()
    action_serial: int = 0  # The id of the last Run. Ids begin at 1, so 0 can mean "none".
    restart_at: Millis | None = None  # When the leader plans to start its scheduler again.
    # The scheduler's recent failures in this leadership. Their number decides the backoff, and
    # whether the leader hands over.
    exits: tuple[Millis, ...] = ()
    replica: Replica | None = None  # Our own copy of the state, or None if we replicate nothing.
    replica_at: Millis = Millis(0)  # When the lag in `replica` was valid.
    # False while the replication daemon is silent, so that `replica` is not its own report.
    hears_replication: bool = False
    # The replication daemon is silent, and its last report called our copy ready. The leader may
    # then restart its scheduler without a new permit.
    silent_when_ready: bool = False
    unflushed: Term = NO_TERM  # The highest `Resign.unflushed` that we have received.
    gate: Gate = Gate()
    fitness: Fitness = Fitness()
    relapses: int = 0  # This member's cooldowns in a row, including the present one.
    # Since when this member, as the primary, could have taken over without a break.
    ready_since: Millis | None = None
    ask_at: Millis = LONG_AGO  # The primary does not ask for a handover before this time.
    service: ServiceReport | None = None  # Our own report, if HAD_SCHEDULER is set.
    primary: PrimaryReturns = PrimaryReturns()
    draining: PendingDrain | None = None  # While set, we already report that we are drained.
    # The daemon shall stop. It first ends its leadership, or asks its leader. Then it sends
    # Goodbye, writes a clean record and exits.
    ending: Ending | None = None
    # The write of the clean record, or 0 before that write. Once it is set, the member sends no
    # vote or ack. The daemon exits when the write has ended.
    quit_serial: int = 0

    def peer(self, name: Name) -> PeerView:
        """Raise StopIteration if `name` is not a peer. `step` drops messages from non-peers."""
        return next(peer for peer in self.peers if peer.name == name)


@frozen_struct
class Decision:
    """The result of one step: the new state, and the effects in their order."""

    state: State
    effects: tuple[Effect, ...] = ()


class Draft(State, frozen=False):
    """A mutable copy of the State, which also collects the effects of one step.

    A Draft never outlives its step. A function that takes a Draft may change it. A function that
    takes a State only reads.
    """

    # Draft must add no other field, because `decision` cuts off exactly one field.
    effects: tuple[Effect, ...] = ()

    @classmethod
    def of(cls, state: State) -> Self:
        return cls(*astuple(state))

    def decision(self) -> Decision:
        return Decision(State(*astuple(self)[:-1]), self.effects)

    def do(self, *effects: Effect) -> None:
        """Add effects, which the daemon carries out in this order after the step."""
        self.effects += effects

    def send(self, peers: Iterable[Name], message: Message) -> None:
        self.do(*[Send(peer, message) for peer in peers])

    def emit(self, event: LogEvent, *, warning: bool = False) -> None:
        self.do(Emit(self.role, self.term, event, warning=warning))

    def log(self, kind: Kind, **fields: int | str) -> None:
        self.emit(logged(kind, **fields))

    def warn(self, kind: Kind, **fields: int | str) -> None:
        self.emit(logged(kind, **fields), warning=True)

    def answer(self, command: int, text: str, *, ok: bool) -> None:
        self.do(Answer(command, ok, text))

    def answer_unknown(self, command: int, why: str) -> None:
        """Answer that the order with the id `command` has begun, but its outcome is unknown."""
        self.do(Answer(command, ok=False, text=not_known(why), unknown=True))

    def persist(self, record: Record, *then: Send) -> int:
        """Make `record` the member's record, write it to disk, and return the write's serial.

        The messages in `then` are sent only when the record is on disk.
        """
        self.record = replace(record, serial=self.record.serial + 1)
        self.do(Persist(self.record, then))
        return self.record.serial

    def update_peer(self, view: PeerView) -> None:
        self.peers = tuple([view if peer.name == view.name else peer for peer in self.peers])

    def next_run_id(self) -> int:
        self.action_serial += 1
        return self.action_serial
