"""This module defines what one member knows and what it has promised: the state of the core.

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
    ServiceReport,
)
from hadelect.core.replication.versions import Replica, Version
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

# LONG_AGO is before every real time. As a time of the past, it means "not since our start".
LONG_AGO = Millis(-(10**12))
NEVER = Millis(2**62)


@frozen_struct
class Twin:
    """A Twin is a second machine that calls us under the name of a peer, and that we refuse."""

    # `machine` and `life` are the ids of the machine and of the process, from the twin's Hello.
    machine: str
    life: str
    because: str
    # `since` is the time of the first call of that process, and `at` the time of its last call.
    since: Millis
    at: Millis
    # `is_sure` says that the caller cannot be the peer itself after a restart. Either both have run
    # at the same time, or the pool accepts only another machine under that name.
    is_sure: bool = False


@frozen_struct
class PeerView:
    """A PeerView holds what this member knows about one peer.

    The main contents are the peer's last report about itself, when the peer was last heard, and why
    it is refused, if it is incompatible.
    """

    name: Name
    # `heard_at` is when the peer's last message arrived. It is moved later by the time in which our
    # own process was not scheduled, so that our stall does not look like the peer's silence.
    heard_at: Millis = LONG_AGO
    # `gone` says that the peer has sent Goodbye, or that its supervisor has reported its death. The
    # peer's next message clears it.
    gone: bool = False
    # `peer_state` is the peer's last report about itself, however old. It is None if there has been
    # none since our start.
    peer_state: PeerState | None = None
    # `copy_reported_at` is when the peer last reported its copy of the state.
    copy_reported_at: Millis = LONG_AGO
    # `was_new` says that the peer has reported, since our start, that it is PASSIVE and has never
    # known a leader. It stays True.
    was_new: bool = False
    # `version`, `agrees`, `life` and `machine` are from the peer's last accepted Hello.
    version: str = ""
    agrees: bool = True
    life: str = ""
    # `refused_because` says why the peer is incompatible, or is "". An accepted message clears it.
    refused_because: str = ""
    # `refused_at` is the time of the last refusal, and `misfit` is the Hello that the incompatible
    # peer sent then. Both stay when `refused_because` is cleared.
    refused_at: Millis = LONG_AGO
    misfit: Hello | None = None
    # `lacks_state` is set only for the lock. It says why the scheduler's state is missing here.
    lacks_state: str = ""
    # `logged_refusal` is the last warning about this peer in the log, written at
    # `logged_refusal_at`. Both serve only to limit repeated warnings.
    logged_refusal: str = ""
    logged_refusal_at: Millis = LONG_AGO
    machine: str = ""
    # `twin` is the last other machine that has called under this peer's name.
    twin: Twin | None = None
    # `has_twin` says that two machines have run under this name at once, since our start.
    has_twin: bool = False
    # `unverified_because` says why the TLS handshake with the peer failed at `unverified_at`. It is
    # "" if the peer was heard since.
    unverified_because: str = ""
    unverified_at: Millis = LONG_AGO


@frozen_struct
class Promise:
    """A Promise binds this member to support no other leader than `leader` until the time `until`.

    The promise ends early if the leadership (`term`, `leader`) is proven over, or if that candidate
    withdraws.
    """

    term: Term
    leader: Name
    until: Millis
    # `life` is the id of the leader's process (`Hello.life`), or "" if it is unknown. Another
    # process under the same name gets no vote because of this promise.
    life: str = ""


@frozen_struct
class KnownLeadership:
    """A KnownLeadership is a leadership that we have heard of, with the hash of its secret.

    A proof that the leadership is over must contain the secret that matches this hash.
    """

    leadership: Leadership
    secret_hash: str


class Phase(Enum):
    """A Phase says how far a candidate has come. The member's role is ELECTION in every phase."""

    PREVOTE = "prevote"  # Ask all peers whether they would vote. The answers are no promises.
    FENCE = "fence"  # Run HAD_FENCE_COMMAND for the silent leader, then ask all peers again.
    VOTE = "vote"  # Ask for votes.


@frozen_struct
class Candidacy:
    """A Candidacy says why this member wants to lead, and how far its election has come.

    A candidacy that still waits for its turn has the same form (`State.wanted`).
    """

    phase: Phase
    cause: Cause
    reason: LogEvent
    # `silent` is the leadership that this member wants to replace without a proof of its end.
    silent: Leadership | None = None
    # `proof` shows that the last leadership is over. It frees the voters from their promises.
    proof: DeathProof | None = None
    # `named` says that the last leader has named this member as its successor.
    named: bool = False
    # `since` is when the present round of questions began. Only answers that repeat this time count
    # as grants, and a winner's first lease runs from it.
    since: Millis = Millis(0)
    # `trip_ms` is the longest time that a late answer to an earlier pre-vote took. No round is
    # shorter than that, or the answers from a distant peer would never count.
    trip_ms: Millis = Millis(0)
    # `fence_id` is the id of the fence command that runs. It is 0 outside the phase FENCE.
    fence_id: int = 0
    # `fence_failures` counts the failed fence commands. Each failure doubles the wait, up to a
    # limit.
    fence_failures: int = 0
    # The next four fields are valid only in the phase VOTE. `term` is the term that is asked for.
    term: Term = NO_TERM
    # `serial` is the write of the record with our own vote. That vote counts once it is on disk.
    serial: int = 0
    # `claimed_at` is when the first votes for `term` were asked for.
    claimed_at: Millis = Millis(0)
    # `lease_ms` is the lease in the present request. A reload may have changed the rules since.
    lease_ms: Millis = Millis(0)
    # `insisted` counts the quick repeats of a question. Each waits twice as long as the last.
    insisted: int = 0
    # `grants` and `refusals` are the answers of the present round. A name is in at most one of
    # them: its latest answer counts.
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
    """A ConfigChange is a change of the pool's agreed settings that this leader is making."""

    # `settings` are the settings that the pool shall have in the end.
    settings: PoolSettings
    because: str
    # `command` is the id of the operator's order to answer at the end, or 0 if nobody waits.
    command: int = 0
    # `force` lets the change go on even if a new member does not answer.
    force: bool = False
    # `absent` are the lost members without which a pause or disable begins.
    absent: tuple[Name, ...] = ()
    # `failure` says why the change is being taken back, or is "". If it is set, `settings` are the
    # old settings.
    failure: str = ""


@frozen_struct
class LeaderlessHold:
    """A LeaderlessHold is a `hadelect disable` that this member is beginning while nobody leads.

    The member writes the agreed configuration itself, as otherwise only a leader does
    (membership/hold.py).
    """

    # `command` is the id of the operator's order to answer at the end.
    command: int
    # `config` is the first step: the agreed configuration with both the old and the new settings.
    config: PoolConfig
    # `absent` are the members that the operator has called lost.
    absent: tuple[Name, ...]
    since: Millis
    # `holders` are the peers that have confirmed that `config` is on their disks.
    holders: tuple[Name, ...] = ()


@frozen_struct
class LeaseProposal:
    """A LeaseProposal is this member's pending request to change the length of the pool's lease.

    It is made when the administrator has changed HAD_LEASE_DURATION in this member's hadelect.conf.
    """

    lease_ms: Millis
    # `instead_of` is the pool's lease when the file changed. The proposal is dropped as soon as the
    # pool has any other lease.
    instead_of: Millis
    # `told_at` is when the proposal was last sent to the leader.
    told_at: Millis = LONG_AGO


@frozen_struct
class Offer:
    """An Offer is a new configuration of the pool that this leader has sent to its peers.

    The leader puts the configuration in force for itself only when enough peers have it on disk.
    """

    config: PoolConfig
    # `since` is when the offer was first sent, and `told_at` is when it was last sent.
    since: Millis
    told_at: Millis
    # `holders` are the peers that have confirmed that `config` is on their disks.
    holders: tuple[Name, ...] = ()


class Permit(Enum):
    """A Permit says whether the replication daemon has allowed this leader's scheduler to start."""

    NONE = "none"  # The next start waits for the daemon's answer.
    # The daemon has allowed a start, and only the scheduler has had time to change the files since.
    GIVEN = "given"
    # The scheduler is down for a backoff. The leader asks again, unless the daemon is away.
    LAPSED = "lapsed"


@frozen_struct
class LeaderState:
    """A LeaderState holds what a member knows only while it leads, such as the end of its lease."""

    # `authority_until` is the end of the leader's lease. It never moves back. From this time on,
    # the member leaves the role LEADER before it handles any event.
    authority_until: Millis
    # `alive_due` is when the next heartbeat must be sent.
    alive_due: Millis
    # `secret_hash` is the SHA-256 of this leadership's secret. Every Alive carries it.
    secret_hash: str
    # `cause` says why this member became a candidate.
    cause: Cause
    # `old` is the previous leader, or None if it is unknown.
    old: Name | None = None
    # `after` is the highest term that was led before this one, as known at the election.
    after: Term = NO_TERM
    # `acked` says for each peer until when that peer supports no other leader. No entry ever moves
    # back.
    acked: tuple[tuple[Name, Millis], ...] = ()
    # `safe` has the times of `acked`, each minus the margin of its own lease. `deadline` is
    # computed from these times.
    safe: tuple[tuple[Name, Millis], ...] = ()
    # `longest_ms` is the longest lease that our recent Alives have announced. No ack counts for
    # more than that.
    longest_ms: Millis = Millis(0)
    # Until `longest_until`, a shorter lease does not replace `longest_ms`, because we may still
    # rely on a promise of the longer lease.
    longest_until: Millis = LONG_AGO
    # `deadline` is when the scheduler's process tree gets SIGKILL. It lies a margin before
    # `authority_until`, and never moves back.
    deadline: Millis = LONG_AGO
    # `started` says that the supervisor was told to start the scheduler in this leadership.
    started: bool = False
    # `has_run` says that a start in this leadership has not failed at the exec, so the scheduler
    # may have written its state.
    has_run: bool = False
    # `lacked` says that a start has found no state files, and no scheduler has run since. Only the
    # first such start is not counted as a failure.
    lacked: bool = False
    permit: Permit = Permit.NONE
    # `considered` is the newest version that the replication daemon knew of when it gave the last
    # permit.
    considered: Version | None = None
    # `restarting` says that an operator has ordered a restart or a stop, which is not complete.
    restarting: bool = False
    # `stays_stopped` says that an operator has stopped the scheduler, to replace its state.
    stays_stopped: bool = False
    # `closed` says that the scheduler is dead, and that the supervisor will never start one in this
    # term again.
    closed: bool = False
    # `higher_term` is a term that this leader is about to take, and the serial of the record with
    # that term. The leader uses the term only when that record is on disk.
    higher_term: tuple[Term, int] | None = None
    # In mode none, a second leader of lower priority has been heard from `rival_since` until
    # `rival_at`, with no gap longer than a lease.
    rival_since: Millis | None = None
    rival_at: Millis = LONG_AGO
    # In mode none, `told_of` names a leader of higher priority that only other members have
    # reported, and when it had been heard by their first report.
    told_of: tuple[Name, Millis] | None = None
    # `change` is the change of the agreed configuration that is under way. There is at most one.
    change: ConfigChange | None = None
    # `offer` is the configuration that the peers are asked to store now.
    offer: Offer | None = None
    # How the scheduler's last run or start has failed, with its last words. Empty if it has not.
    failure: str = ""


@frozen_struct
class ResignState:
    """A ResignState describes a resignation that this leader has begun.

    The leader goes on sending heartbeats until its scheduler is dead. Then it sends Resign to all
    members.
    """

    # `successor` is the head node that shall take over, or None if the leader names none.
    successor: Name | None
    cause: Cause
    because: str
    # `command` is the id of the operator's order to answer at the end, or 0 if nobody waits.
    command: int = 0
    # `secret` is "" until the scheduler is verified dead. Resign then still waits for HAD_POST_STOP
    # and for the last copy of the state.
    secret: str = ""
    # `unflushed` has the same meaning as in Resign.
    unflushed: Term = NO_TERM
    # `ended_at` is when the scheduler was verified dead. It is None until then.
    ended_at: Millis | None = None
    # `insists` says that the operator wants this successor, even if it cannot take over.
    insists: bool = False
    # `is_drain` says that a drain without --force has caused the move. If the move is called off,
    # the member is undrained again.
    is_drain: bool = False
    # `called_off` says why the successor cannot take over, if no other head node can either. It is
    # "" while the move goes on.
    called_off: str = ""


@frozen_struct
class PendingDrain:
    """A PendingDrain is an order to drain this standby that waits for the others' reports."""

    order: Drain
    # `since` is when the question was sent. Only an answer that repeats this time counts.
    since: Millis
    # `waits_for` are the head nodes that have not answered yet.
    waits_for: tuple[Name, ...]


@frozen_struct
class PrimaryReturns:
    """PrimaryReturns records how our handovers to the primary went (scheduler/cooldown.py).

    With it, the scheduler does not move back again and again to a primary that fails each time.
    """

    # `served_at` is when we last handed over to the primary.
    served_at: Millis = LONG_AGO
    # `failures` counts how often in a row the primary has failed soon after a handover.
    failures: int = 0
    # Until `waits_until`, we ignore the primary's requests for a handover.
    waits_until: Millis = LONG_AGO


@frozen_struct
class Fitness:
    """A Fitness holds why this member is unfit or not ready, and when its cooldown ends.

    For example, the member cannot write its record, or its scheduler has exited too often. Each
    reason is a sentence for people, and is "" if it does not apply.
    """

    # `store` says why the record cannot be written. The member is then unfit, and gives no vote.
    store: str = ""
    # While `store` is set, the record is written again at `store_retry_at`.
    store_retry_at: Millis = Millis(0)
    # `program` says that HAD was started as a witness, and has no scheduler to start.
    program: str = ""
    # `leftover` says that a process of an earlier scheduler may be left.
    leftover: str = ""
    # `foreign` says that a scheduler runs on this machine that hadelect did not start.
    foreign: str = ""
    # `unready` says why a scheduler here would not serve users well. The member is still fit, but
    # ready head nodes are preferred.
    unready: str = ""
    # `is_unable` says that `unready` is grave, such as a service address or a state that the member
    # cannot take.
    is_unable: bool = False
    # `trouble` says which trouble on this machine made the member hand over. The member is not
    # ready until the cooldown ends.
    trouble: str = ""
    # `has_made_way` is set together with `trouble`, but outlasts the cooldown. It is cleared by
    # `hadelect retry`, or when the member has led without trouble for half a cooldown.
    has_made_way: bool = False
    # `troubled_at` is when the member last led while it was not ready. It is updated only while
    # `has_made_way` is set.
    troubled_at: Millis = LONG_AGO
    # `controllee` says how the scheduler has failed here: it exited too often, its exec failed, or
    # HAD_PRE_START failed. The member is unfit until the cooldown ends.
    controllee: str = ""
    # `state` says why the member could not get the newest state when it led. The member is unfit
    # until it has that state, or until the cooldown ends.
    state: str = ""
    # `until` is the end of the cooldown, which clears `trouble`, `controllee` and `state`. It is
    # None if the member is in no cooldown.
    until: Millis | None = None
    # `inactive` says that the member waits for the cut-over, or was deactivated.
    inactive: str = ""
    # With `is_deactivated`, the member gives no vote. So a member that has missed the order to
    # deactivate finds no majority.
    is_deactivated: bool = False
    unready_name: str = ""  # From fault_names.py.


@frozen_struct
class Hooks:
    """Hooks is the queue of the administrator's hooks. They run in order, one at a time."""

    running: Run | None = None
    # `unwanted` says that `running` was cancelled, so its result is ignored. The next hook still
    # waits for its end.
    unwanted: bool = False
    # In `waiting`, HAD_ON_LEADER_CHANGE comes after the hooks that a start or a stop waits for.
    waiting: tuple[Run, ...] = ()
    # `failed` is the kind and the id of the last hook or fence command that failed. Only the
    # metrics read it.
    failed: tuple[ActionKind, int] | None = None
    # `undo` says that a start has begun, and that HAD_POST_STOP is still owed for it.
    undo: bool = False
    # `announced` is the last leader that HAD_ON_LEADER_CHANGE was told of. It is set to None to run
    # the hook again.
    announced: Name | None = None
    # `farewell` is the last leader that has resigned, if that was a planned move, or else None.
    farewell: Name | None = None


@frozen_struct
class Check:
    """A Check holds the progress of the health probe that tests the running scheduler.

    For example, it says when the next probe is due, and how many probes in a row have failed.
    """

    # `due` is when the next probe begins. It is None while the scheduler is not probed.
    due: Millis | None = None
    # `id` is the id of the probe that runs, or 0. At most one probe runs.
    id: int = 0
    # `passed` says that a probe of this scheduler has succeeded.
    passed: bool = False
    # Until `grace_until`, failed probes are ignored, unless `passed` is set.
    grace_until: Millis = LONG_AGO
    # `failures` counts the failed probes since the last success.
    failures: int = 0
    # `because` is the last logged result of a probe, or "" after a success.
    because: str = ""
    # `hung` says why the scheduler is being ended as hung. It is "" at all other times.
    hung: str = ""


@frozen_struct
class Gate:
    """A Gate says what the leader waits for before it starts its scheduler, or before it resigns.

    Before a start, it waits for the replication daemon's permit, and then for the voters to store
    the state mark. Before it resigns, it waits until the scheduler's last writes are copied to a
    standby.
    """

    # `run` is the open request to the replication daemon, or None. If `retry_at` is set, the
    # request has failed, and is repeated at that time.
    run: Run | None = None
    # `since` is when the leader began to wait. Repeated requests do not change it.
    since: Millis = Millis(0)
    retry_at: Millis | None = None
    # `because` says why the last request for a permit failed. The same reason is logged once.
    because: str = ""
    # `flushed` says that the last copy of this leadership was requested.
    flushed: bool = False
    # `awaits_mark` says that the start waits only for the voters to store its state mark.
    awaits_mark: bool = False


class State(Frozen):
    """A State is everything that the core of one member knows between two events.

    The main contents are the member's role, the term and its leader, the record, the peers' last
    reports, whether the scheduler runs here, and the times of all timeouts. It is not the "state"
    of the manual, which is the scheduler's files.
    """

    # `now` is the time of the last step.
    now: Millis
    # `started_at` is when this daemon started, plus the time in which it was not scheduled. So a
    # wait that begins at `started_at` covers only time in which we could hear our peers.
    started_at: Millis
    # After `boot`, only `change_role` sets `role`.
    role: Role
    # `since` is when the present role began.
    since: Millis
    # `record` is the newest record in memory. `durable` says which of its writes is on disk.
    record: Record
    # `durable` is the serial of the newest record that is known to be on disk. It only grows.
    durable: int
    # `started_without_record` says that the member found no record with a term, and has promised
    # nothing since. It must learn the terms of the others before it votes.
    started_without_record: bool
    # Until `embargo_until`, the member's votes and acks do not count, because it may have forgotten
    # a promise. This time is called the vote embargo.
    embargo_until: Millis
    # `report_due` is when the next Report is sent. A handler sets it to `now` to tell the peers of
    # a change at once.
    report_due: Millis
    # `patience_until` is when the member stops waiting for a leader. This time is no promise:
    # reports of other members and our own stalls may move it.
    patience_until: Millis
    # `peers` has one view for each of `Rules.peers`, in the same order.
    peers: tuple[PeerView, ...]
    # `term` is the term that the member leads or follows, or last led or followed.
    term: Term = NO_TERM
    # `leader` is the leader of `term`, or None. A leader that has fallen silent stays here, so use
    # `leader_lives` to ask whether we still wait for it.
    leader: Name | None = None
    # `heard_at` is when we last heard from `leader` itself, by an Alive or a ProbeReply.
    heard_at: Millis = LONG_AGO
    # `told_at` is when another member last heard `leader`, according to that member's report.
    told_at: Millis = LONG_AGO
    # `probed_at` is when we last sent a Probe to a silent leader.
    probed_at: Millis = LONG_AGO
    # `lease_ms` is the lease in the last Alive that we followed, or 0 before the first one.
    lease_ms: Millis = Millis(0)
    # `stalled_ms` is the time that our own stalls have added to `patience_until` since the leader
    # was last heard. Stalls add one lease at most.
    stalled_ms: Millis = Millis(0)
    # `promise` is our last promise to another member. It may be over, so use `active_promise`.
    promise: Promise | None = None
    # Each of the next four serials names a write of the record. The write is on disk when `durable`
    # has reached its serial.
    #
    # `promise_serial` is the write that names the leader that has our promise. No vote or ack for
    # that leader is sent before this write is on disk.
    promise_serial: int = 0
    # `config_serial` is the write with our agreed configuration.
    config_serial: int = 0
    # `mode_serial` is the write with our mode.
    mode_serial: int = 0
    # `mark_serial` is the write with our state mark.
    mark_serial: int = 0
    # Since `lock_idle_since`, the lock has shown no current holder although we hear a leader.
    lock_idle_since: Millis | None = None
    # `lock_is_copy` says that this has lasted for two leases. So our lock is not the one that the
    # leader renews, and this member is unfit.
    lock_is_copy: bool = False
    # `was_double` says that a peer has refused this process, because the peer heard another process
    # under our name. It stays True.
    was_double: bool = False
    # `may_be_clone` says that, after such a refusal, we were offered a configuration by which we
    # would need no votes. We have not taken it, and must run no scheduler.
    may_be_clone: bool = False
    # `lease_proposal` is set while the pool has not reacted to a new lease in our own file.
    lease_proposal: LeaseProposal | None = None
    # `leaderless` is set while this member begins a `disable` without a leader.
    leaderless: LeaderlessHold | None = None
    # `known` has the last leaderships that we have heard of, with the newest one last.
    known: tuple[KnownLeadership, ...] = ()
    # `released` has the last leaderships that are proven over. Promises to them are void, and their
    # late messages are ignored.
    released: tuple[Leadership, ...] = ()
    # `fenced` is the last leadership for which HAD_FENCE_COMMAND has succeeded.
    fenced: Leadership | None = None
    # `stand_at` is when we become a candidate, or check again whether we may. If it is set,
    # `wanted` is set, too.
    stand_at: Millis | None = None
    # `wanted` is the candidacy that waits for `stand_at`.
    wanted: Candidacy | None = None
    # `candidacy` is set exactly while the role is ELECTION.
    candidacy: Candidacy | None = None
    # `objected` says that we may not object to a candidate of lower priority until there has been a
    # leader again. One objection is enough, and more could block the election.
    objected: bool = False
    # `leading` is set exactly while the role is LEADER.
    leading: LeaderState | None = None
    # `leaving` is set while this leader resigns. It is never set without `leading`.
    leaving: ResignState | None = None
    # `secret_hash` is the hash of the secret for our present or next leadership. It is "" while the
    # supervisor has given none, and the member cannot become a candidate then.
    secret_hash: str = ""
    # `controllee` is the scheduler on this machine. The member gives no vote unless it is STOPPED.
    controllee: Controllee = Controllee()
    # The newest one that we know of, on any member (election/killed_stop.py).
    killed_stop: KilledStop | None = None
    # True from the loss of the leadership during a planned stop until the scheduler has ended.
    is_stop_cut_short: bool = False
    hooks: Hooks = Hooks()
    check: Check = Check()
    # `action_serial` is the id of the last Run. Ids begin at 1, so 0 can mean "none".
    action_serial: int = 0
    # `restart_at` is when the leader starts its scheduler again, or None if no start is planned.
    restart_at: Millis | None = None
    # `exits` are the times of the scheduler's recent failures in this leadership. Their number
    # decides the backoff, and whether the leader hands over.
    exits: tuple[Millis, ...] = ()
    # `replica` describes our own copy of the state. It is None if this member replicates nothing.
    replica: Replica | None = None
    # `replica_at` is the time at which the lag in `replica` was valid.
    replica_at: Millis = Millis(0)
    # `hears_replication` says that `replica` is the replication daemon's own report. It is False
    # while that daemon is silent.
    hears_replication: bool = False
    # `silent_when_ready` says that the replication daemon is silent, and that its last report
    # called our copy ready. The leader may then restart its scheduler without asking.
    silent_when_ready: bool = False
    # `unflushed` is the highest `unflushed` that any Resign has brought.
    unflushed: Term = NO_TERM
    gate: Gate = Gate()
    fitness: Fitness = Fitness()
    # `relapses` counts this member's cooldowns in a row, including the present one.
    relapses: int = 0
    # `ask_at` is when this member, as the primary, next asks the leader for a handover.
    ask_at: Millis | None = None
    # `spares` is the member that led when a reload or a change of the members made us the primary.
    # We do not ask that leader for a handover.
    spares: Name | None = None
    # `service` is our own report about the scheduler's service, if HAD_SCHEDULER is set.
    service: ServiceReport | None = None
    primary: PrimaryReturns = PrimaryReturns()
    # While `draining` is set, the member already reports that it is drained.
    draining: PendingDrain | None = None
    # `ending` says that the daemon shall stop. It first ends its leadership, then sends Goodbye,
    # writes a clean record and exits.
    ending: bool = False
    # `quit_serial` is the write of the clean record, or 0 before that write. Once it is set, the
    # member sends no vote or ack. The daemon exits when the write has ended.
    quit_serial: int = 0

    def peer(self, name: Name) -> PeerView:
        """Return what we know about the peer `name`.

        Raise StopIteration if `name` is not a peer. `step` drops messages from such senders first.
        """
        return next(peer for peer in self.peers if peer.name == name)


@frozen_struct
class Decision:
    """A Decision is the result of one step: the new state, and the effects in their order."""

    state: State
    effects: tuple[Effect, ...] = ()


class Draft(State, frozen=False):
    """A Draft is a mutable copy of the State, which also collects the effects of one step.

    A Draft never outlives its step. A function that takes a Draft may change it. A function that
    takes a State only reads.
    """

    # `effects` must stay the only field that Draft adds, because `decision` cuts off one field.
    effects: tuple[Effect, ...] = ()

    @classmethod
    def of(cls, state: State) -> Self:
        return cls(*astuple(state))

    def decision(self) -> Decision:
        """Return the result of the step: the state, frozen again, and the collected effects."""
        return Decision(State(*astuple(self)[:-1]), self.effects)

    def do(self, *effects: Effect) -> None:
        """Add effects, which the runtime carries out in this order after the step."""
        self.effects += effects

    def send(self, peers: Iterable[Name], message: Message) -> None:
        self.do(*[Send(peer, message) for peer in peers])

    def emit(self, event: LogEvent, *, warning: bool = False) -> None:
        """Add an effect that writes `event` to the log and the history."""
        self.do(Emit(self.role, self.term, event, warning=warning))

    def log(self, kind: Kind, **fields: int | str) -> None:
        self.emit(logged(kind, **fields))

    def warn(self, kind: Kind, **fields: int | str) -> None:
        self.emit(logged(kind, **fields), warning=True)

    def answer(self, command: int, text: str, *, ok: bool) -> None:
        self.do(Answer(command, ok, text))

    def answer_unknown(self, command: int, why: str) -> None:
        """Tell the operator that an order has begun, but that its outcome is unknown.

        `command` is the id of the order. `why` is the explanation, such as "a leader was elected
        meanwhile".
        """
        self.do(Answer(command, ok=False, text=not_known(why), unknown=True))

    def persist(self, record: Record, *then: Send) -> int:
        """Make `record` the member's record, and add an effect that writes it to disk.

        Return the serial number of this write, which the event Persisted will repeat. The messages
        in `then` are sent only when the record is on disk.
        """
        self.record = replace(record, serial=self.record.serial + 1)
        self.do(Persist(self.record, then))
        return self.record.serial

    def update_peer(self, view: PeerView) -> None:
        self.peers = tuple([view if peer.name == view.name else peer for peer in self.peers])

    def next_run_id(self) -> int:
        self.action_serial += 1
        return self.action_serial
