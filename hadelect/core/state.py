"""The knowledge and the promises of one member.

The state is frozen and hashable: it can be compared, replayed and searched exhaustively. Only
within one step there is a working copy, the Draft, which the handlers change.
"""

from collections.abc import Iterable
from enum import Enum
from typing import Self

from hadelect.core.effects import Answer, Effect, Emit, Persist, Record, Run, Send
from hadelect.core.events import Drain
from hadelect.core.frozen import Frozen, astuple, frozen_struct, replace
from hadelect.core.messages import Controllee, DeathProof, Hello, Message, PeerState, ServiceReport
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

LONG_AGO = Millis(-(10**12))
NEVER = Millis(2**62)


@frozen_struct
class Twin:
    """A second machine that calls under a peer's name, and is refused."""

    machine: str
    life: str
    because: str
    since: Millis  # Its first call.
    at: Millis  # Its last call.
    is_sure: bool = False  # It is not merely the peer itself after a restart.


@frozen_struct
class PeerView:
    """A peer, as last heard."""

    name: Name
    heard_at: Millis = LONG_AGO  # Our own clock; LONG_AGO = not since our start.
    gone: bool = False  # It said Goodbye, or its supervisor reported it dead.
    peer_state: PeerState | None = None
    copy_reported_at: Millis = LONG_AGO  # When it last reported its copy of the state.
    was_new: bool = False  # It said since our start that it stands by and never knew a leader.
    version: str = ""
    agrees: bool = True  # It can take an agreed configuration: see Hello.
    life: str = ""
    refused_because: str = ""  # Why it is incompatible; "" = it is not.
    refused_at: Millis = LONG_AGO  # When that was last seen.
    misfit: Hello | None = None  # The Hello that it sent then.
    lacks_state: str = ""  # See PeerRefused.
    logged_refusal: str = ""  # The last warning about it in the log.
    logged_refusal_at: Millis = LONG_AGO  # When that was logged.
    machine: str = ""  # From its Hello.
    twin: Twin | None = None  # The last one that called.
    has_twin: bool = False  # Since our start, two machines have run under its name at once.
    unverified_because: str = ""  # See HandshakeFailed; "" = the peer was heard since.
    unverified_at: Millis = LONG_AGO  # When that handshake failed last.


@frozen_struct
class Promise:
    """Until then, vote for nobody but `leader`. Term and leader identify what may void this."""

    term: Term
    leader: Name
    until: Millis
    life: str = ""  # The `life` in that leader's Hello; "" = not known.


@frozen_struct
class KnownLeadership:
    """A leadership that we heard of, and the hash that its secret must match."""

    leadership: Leadership
    secret_hash: str


class Phase(Enum):
    """The phase of a candidacy; the role is ELECTION in all of them."""

    PREVOTE = "prevote"  # Ask all; this binds nobody.
    FENCE = "fence"  # Have the silent leader fenced, then ask all again.
    VOTE = "vote"  # Ask for votes.


@frozen_struct
class Candidacy:
    """Why this member stands for leader, and how far it got; also kept until it is its turn."""

    phase: Phase
    cause: Cause
    reason: LogEvent
    silent: Leadership | None = None  # The leader that is not heard any more.
    proof: DeathProof | None = None  # Or the secret that freed its voters.
    named: bool = False  # That leader named us as its successor.
    since: Millis = Millis(0)  # When this phase began; identifies the round.
    trip_ms: Millis = Millis(0)  # The longest time that a late answer to an earlier question took.
    fence_id: int = 0  # FENCE only: the command that we wait for.
    fence_failures: int = 0
    term: Term = NO_TERM  # VOTE only.
    serial: int = 0  # VOTE only: the record with our own vote.
    claimed_at: Millis = Millis(0)  # VOTE only: when this term was first claimed.
    lease_ms: Millis = Millis(0)  # VOTE only: the lease in the present request.
    insisted: int = 0  # Repeats of the question: each waits twice as long as the last.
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
    """A change of the agreed configuration that this leader is to bring about."""

    settings: PoolSettings
    because: str
    command: int = 0  # The operator's command to answer at the end; 0 = none.
    force: bool = False  # Also if a new member does not answer.
    absent: tuple[Name, ...] = ()  # A hold begins without these.
    failure: str = ""  # Why it is being taken back: then `settings` are the old ones.


@frozen_struct
class LeaderlessHold:
    """A `disable` that this member begins without a leader (hold.py)."""

    command: int
    config: PoolConfig  # Its first step.
    absent: tuple[Name, ...]
    since: Millis
    holders: tuple[Name, ...] = ()  # They have that step on disk.


@frozen_struct
class LeaseProposal:
    """The lease that the file of this member has since its last change, until the pool agrees."""

    lease_ms: Millis
    instead_of: Millis
    told_at: Millis = LONG_AGO  # When the leader was last told.


@frozen_struct
class Offer:
    """An agreed configuration that this leader offers, until enough others have it on disk."""

    config: PoolConfig
    since: Millis
    told_at: Millis
    holders: tuple[Name, ...] = ()


class Permit(Enum):
    """Whether the replication daemon has allowed this leader's scheduler to start."""

    NONE = "none"  # The next start waits for the daemon's answer.
    GIVEN = "given"  # It has, and nobody but the scheduler has had time to change the files since.
    LAPSED = "lapsed"  # The scheduler stays down for a backoff. Ask again, if the daemon is there.


@frozen_struct
class LeaderState:
    """State that only a leader has."""

    authority_until: Millis
    alive_due: Millis
    secret_hash: str  # Of this leadership; sent in every Alive.
    cause: Cause  # Why it became a candidate.
    old: Name | None = None  # The leader whose place it took, if known.
    after: Term = NO_TERM  # The highest term led before this one, as far as it knows.
    acked: tuple[tuple[Name, Millis], ...] = ()  # Peer -> until when it votes for nobody else.
    safe: tuple[tuple[Name, Millis], ...] = ()  # The same, minus the margin of that lease.
    longest_ms: Millis = Millis(0)  # The longest lease that our Alives announced.
    longest_until: Millis = LONG_AGO  # Until when we may count on `longest_ms`.
    deadline: Millis = LONG_AGO  # When SIGKILL for the process tree is due.
    started: bool = False  # The supervisor was told to start the scheduler.
    has_run: bool = False  # One of its starts got past the exec.
    lacked: bool = False  # The last start found no state, and none has run since.
    permit: Permit = Permit.NONE
    # `considered` is the newest version that the daemon knew of when it gave the last permit.
    considered: Version | None = None
    restarting: bool = False  # An operator asked for a restart, and none has run since.
    stays_stopped: bool = False  # An operator has stopped the scheduler, to replace its state.
    closed: bool = False  # The supervisor has ended this leadership for good.
    higher_term: tuple[Term, int] | None = None  # A higher term, and the serial of its record.
    rival_since: Millis | None = None  # Since when another leader is heard.
    rival_at: Millis = LONG_AGO
    told_of: tuple[Name, Millis] | None = None  # A senior leader that others heard, and when.
    change: ConfigChange | None = None
    offer: Offer | None = None


@frozen_struct
class ResignState:
    """A leader that resigns: it sends Alive until its tree is dead, then Resign to all."""

    successor: Name | None
    cause: Cause
    because: str
    command: int = 0  # The operator's command to answer at the end; 0 = none.
    secret: str = ""  # Known already; Resign waits for HAD_POST_STOP.
    unflushed: Term = NO_TERM  # `unflushed` has the same meaning as in Resign.
    ended_at: Millis | None = None  # When the scheduler was verified dead.
    insists: bool = False  # The operator wants this successor, even if it cannot take over.
    is_drain: bool = False  # A drain without --force. It is taken back if it is called off.
    called_off: str = ""  # Why the successor cannot take over, if no other member could either.


@frozen_struct
class PendingDrain:
    """The drain of a standby, while it waits for the answers of the other head nodes."""

    order: Drain
    since: Millis
    waits_for: tuple[Name, ...]


@frozen_struct
class PrimaryReturns:
    """What became of our handovers to the primary (cooldown.py)."""

    served_at: Millis = LONG_AGO  # When we last handed over to it.
    failures: int = 0  # So often in a row it failed soon afterwards.
    waits_until: Millis = LONG_AGO  # Until then we do not hand over to it again.


@frozen_struct
class Fitness:
    """Why this member should not lead; all texts empty = it is fit."""

    store: str = ""  # The state directory refuses our writes.
    store_retry_at: Millis = Millis(0)
    program: str = ""  # This run has no scheduler to start.
    leftover: str = ""  # A process of an earlier run is left.
    foreign: str = ""  # The scheduler's program runs here, and hadelect did not start it.
    unready: str = ""  # It would be of no use here yet. It may lead all the same, after others.
    is_unable: bool = False  # `unready` says that it cannot take the address or the state.
    trouble: str = ""  # Why it has made way as leader. It is not ready until the cooldown ends.
    has_made_way: bool = False  # It has done so, and has not led without trouble since.
    troubled_at: Millis = LONG_AGO  # When it last led while it was not ready.
    controllee: str = ""  # Restart limit, failed exec, veto of HAD_PRE_START.
    state: str = ""  # It led, but could not get the newest state from another member.
    until: Millis | None = None  # End of the cooldown; None = until the reason is gone.
    inactive: str = ""  # It waits for the cut-over, or it is deactivated.
    # Then it gives no vote, so a member that has missed `deactivate` finds no majority.
    is_deactivated: bool = False


@frozen_struct
class Hooks:
    """The hooks that run or wait: in order, one at a time."""

    running: Run | None = None
    unwanted: bool = False  # The running hook was cancelled: ignore its result.
    waiting: tuple[Run, ...] = ()
    failed: tuple[ActionKind, int] | None = None  # The last one that failed; for metrics.
    undo: bool = False  # A start began, so HAD_POST_STOP is due.
    announced: Name | None = None  # The last leader that HAD_ON_LEADER_CHANGE was told of.
    farewell: Name | None = None  # The last leader that resigned, if that was planned.


@frozen_struct
class Check:
    """The health probe of the running scheduler."""

    due: Millis | None = None  # None = there is nothing to probe.
    id: int = 0  # The probe that runs; 0 = none.
    passed: bool = False  # One probe has succeeded.
    grace_until: Millis = LONG_AGO
    failures: int = 0  # In a row.
    because: str = ""  # The last result, unless it was a success.
    hung: str = ""  # Why the scheduler is being ended; "" = it is not.


@frozen_struct
class Gate:
    """What a leader waits for before a start, or after the end of its scheduler."""

    run: Run | None = None  # The present request; with `retry_at`, the one to repeat.
    since: Millis = Millis(0)  # When this start began to wait.
    retry_at: Millis | None = None
    because: str = ""  # Why the last preparation failed.
    flushed: bool = False  # The last copy of this leadership was requested.
    awaits_mark: bool = False  # The start waits only for the voters to store its mark.


class State(Frozen):
    now: Millis  # The time of the last step.
    started_at: Millis  # When this run began, plus the time when it was not scheduled.
    role: Role
    since: Millis  # When this role began.
    record: Record  # As last sent to the disk.
    durable: int  # The newest record known to be on disk.
    started_without_record: (
        bool  # Started without a record: must learn the others' terms before it votes.
    )
    embargo_until: Millis
    report_due: Millis
    patience_until: Millis  # A leader that is silent until then is suspected dead.
    peers: tuple[PeerView, ...]
    term: Term = NO_TERM  # Of the leadership that it leads or follows.
    leader: Name | None = None
    heard_at: Millis = LONG_AGO  # When we heard the leader's last Alive.
    told_at: Millis = LONG_AGO  # When others last heard the leader, as they report.
    probed_at: Millis = LONG_AGO  # When we last asked a silent leader.
    lease_ms: Millis = Millis(0)  # The lease of the leader that it follows.
    stalled_ms: Millis = Millis(0)  # The time added to `patience_until` in this silence.
    promise: Promise | None = None
    # The record that names the promise's holder. No ack leaves before this record is on disk.
    promise_serial: int = 0
    config_serial: int = 0  # The record that has our agreed configuration.
    mode_serial: int = 0  # The record that has our mode.
    mark_serial: int = 0  # The record that has our state mark.
    lock_idle_since: Millis | None = None  # It shows no holder, although a leader is heard.
    lock_is_copy: bool = False  # That has lasted for too long.
    was_double: bool = False  # A peer has refused this process for another one of its name.
    may_be_clone: bool = False  # So it has declined a configuration by which it needs no votes.
    lease_proposal: LeaseProposal | None = None
    leaderless: LeaderlessHold | None = None
    known: tuple[KnownLeadership, ...] = ()  # The newest leaderships that we heard of, newest last.
    released: tuple[Leadership, ...] = ()  # Proven over: their messages do not count any more.
    fenced: Leadership | None = None  # HAD_FENCE_COMMAND has said that it is over.
    stand_at: Millis | None = None  # When it is our turn to stand, or when to check again.
    wanted: Candidacy | None = None  # The candidacy that waits for our turn.
    candidacy: Candidacy | None = None  # ELECTION only.
    objected: bool = False  # We have used our one objection of this silence.
    leading: LeaderState | None = None  # LEADER only.
    leaving: ResignState | None = None  # LEADER only.
    secret_hash: str = ""  # Of the next leadership; "" = the supervisor is not ready.
    controllee: Controllee = Controllee()
    hooks: Hooks = Hooks()
    check: Check = Check()
    action_serial: int = 0  # Numbers the commands of this run.
    restart_at: Millis | None = None
    exits: tuple[Millis, ...] = ()  # When the scheduler ended by itself within the window.
    replica: Replica | None = None  # Our own copy of the state; None = nothing is replicated.
    replica_at: Millis = Millis(0)  # When the replication daemon reported `replica`.
    hears_replication: bool = False  # `replica` is that daemon's own word: it is not silent.
    silent_when_ready: bool = False  # That daemon is silent, and its last word was "ready".
    unflushed: Term = NO_TERM  # This is the highest `unflushed` that a Resign has brought.
    gate: Gate = Gate()
    fitness: Fitness = Fitness()
    relapses: int = 0  # Cooldowns in a row, the present one included.
    ask_at: Millis | None = None  # When the primary asks for its place.
    spares: Name | None = None  # The leader that a new primary does not ask, because of a reload.
    service: ServiceReport | None = None  # This is our own report, if HAD_SCHEDULER is set.
    primary: PrimaryReturns = PrimaryReturns()
    draining: PendingDrain | None = None  # Meanwhile it reports that it is drained.
    ending: bool = False  # Shutdown: after the leadership, write the record, say Goodbye, quit.
    quit_serial: int = 0  # The clean record: quit once it is on disk. No vote or ack after it.

    def peer(self, name: Name) -> PeerView:
        """The view of `name`. Raises StopIteration if unknown; `step` drops such senders first."""
        return next(peer for peer in self.peers if peer.name == name)


@frozen_struct
class Decision:
    state: State
    effects: tuple[Effect, ...] = ()


class Draft(State, frozen=False):
    """The state while one step changes it, and the effects so far. It never leaves that step.

    A function that takes a Draft may change it; one that takes a State only reads.
    """

    effects: tuple[Effect, ...] = ()  # Its only own field: `decision` cuts off the last one.

    @classmethod
    def of(cls, state: State) -> Self:
        return cls(*astuple(state))

    def decision(self) -> Decision:
        return Decision(State(*astuple(self)[:-1]), self.effects)

    def do(self, *effects: Effect) -> None:
        self.effects += effects

    def send(self, peers: Iterable[Name], message: Message) -> None:
        self.do(*[Send(peer, message) for peer in peers])

    def emit(self, event: LogEvent, *, warning: bool = False) -> None:
        """Write to log and history."""
        self.do(Emit(self.role, self.term, event, warning=warning))

    def log(self, kind: Kind, **fields: int | str) -> None:
        self.emit(logged(kind, **fields))

    def warn(self, kind: Kind, **fields: int | str) -> None:
        self.emit(logged(kind, **fields), warning=True)

    def answer(self, command: int, text: str, *, ok: bool) -> None:
        self.do(Answer(command, ok, text))

    def answer_unknown(self, command: int, why: str) -> None:
        self.do(Answer(command, ok=False, text=not_known(why), unknown=True))

    def persist(self, record: Record, *then: Send) -> int:
        """Write the record; `then` leaves once it is on disk. Returns the serial of this write."""
        self.record = replace(record, serial=self.record.serial + 1)
        self.do(Persist(self.record, then))
        return self.record.serial

    def update_peer(self, view: PeerView) -> None:
        self.peers = tuple([view if peer.name == view.name else peer for peer in self.peers])

    def next_run_id(self) -> int:
        self.action_serial += 1
        return self.action_serial
