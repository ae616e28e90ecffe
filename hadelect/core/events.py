"""Everything that can happen to a member."""

from hadelect.core.frozen import dataclass
from hadelect.core.messages import DeathProof, Hello, Message
from hadelect.core.versions import Replica
from hadelect.core.vocabulary import (
    ConfigId,
    ControlleeState,
    Hold,
    Millis,
    Name,
    Outcome,
    Rules,
    Term,
)


@dataclass(frozen=True, slots=True)
class Tick:
    """Time went by. `due`: when we wanted to wake up; if it is later now, we were not scheduled."""

    due: Millis


@dataclass(frozen=True, slots=True)
class Received:
    """A member's message. The runtime has checked pool, sender and (except in Hello) identity."""

    sender: Name
    message: Message


@dataclass(frozen=True, slots=True)
class PeerRefused:
    """A peer that must not take part: other identity, our own name, or too new a protocol.

    A stranger is reported once for each reason; each time with an empty reason if its Hello has an
    agreed configuration.
    """

    sender: Name
    because: str
    hello: Hello | None = None  # The peer's Hello, if that can be believed.
    lacks_state: str = ""  # Of the lock: why the scheduler's state is not here either.


@dataclass(frozen=True, slots=True)
class DeathNotice:
    """A leader's supervisor revealed this secret, so the leader's scheduler is dead."""

    proof: DeathProof


@dataclass(frozen=True, slots=True)
class SupervisorReady:
    """No process of an earlier run is left. The hash is that of the next leadership's secret."""

    secret_hash: str
    has_program: bool = True  # False: it was started as a witness, and cannot run the scheduler.


@dataclass(frozen=True, slots=True)
class OrphanStillRunning:
    """A process of an earlier run cannot be killed: stay PRE and unfit until it is gone."""

    because: str


@dataclass(frozen=True, slots=True)
class ForeignControllee:
    """The scheduler's program runs on this machine, but hadelect did not start it. Empty text: it
    has ended.
    """

    because: str


@dataclass(frozen=True, slots=True)
class ReadinessChanged:
    """Why the scheduler would be of no use on this machine yet; empty text: it would be."""

    because: str


@dataclass(frozen=True, slots=True)
class ControlleeChanged:
    """The state of the process tree of `term`, verified by the supervisor.

    STOPPED: nothing of the tree is left. `asked`: we asked for this stop. Only then `secret` is
    set, because that leadership can never start again, and `next_secret_hash` replaces our hash.
    """

    term: Term
    state: ControlleeState
    pid: int = 0
    since: str = ""
    because: str = ""
    asked: bool = False
    exec_failed: bool = False
    lacks_state: bool = False  # The scheduler was not started, because its state is gone.
    secret: str = ""
    next_secret_hash: str = ""


@dataclass(frozen=True, slots=True)
class CommandFinished:
    """How the command of that Run ended."""

    id: int
    outcome: Outcome
    because: str = ""


@dataclass(frozen=True, slots=True)
class ReplicaChanged:
    """Our replication daemon reports on our copy of the state, or has fallen silent."""

    replica: Replica
    silent: bool = False


@dataclass(frozen=True, slots=True)
class ReplicationLogged:
    """News for people: versions were kept aside, an operator accepted a loss …"""

    because: str
    warning: bool = False


@dataclass(frozen=True, slots=True)
class Persisted:
    """The record with this serial number, and all before it, are on disk."""

    serial: int


@dataclass(frozen=True, slots=True)
class PersistFailed:
    serial: int
    because: str


@dataclass(frozen=True, slots=True)
class Handover:
    """Operator: move the leadership. `force`: even if the stop failed or no member is fit."""

    id: int
    to: Name | None
    because: str
    force: bool = False
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class Drain:
    """Operator: a drained member does not lead until it is undrained."""

    id: int
    drained: bool
    because: str
    force: bool = False


@dataclass(frozen=True, slots=True)
class Retry:
    """Operator: the cause is repaired, so forget the failures of this member and its cooldown."""

    id: int
    because: str


@dataclass(frozen=True, slots=True)
class ChangePool:
    """Operator: the pool shall have these members. `seen`: the configuration that this changes.

    `force`: also if a new member does not answer.
    """

    id: int
    members: tuple[Name, ...]
    witnesses: tuple[Name, ...]
    because: str
    seen: ConfigId
    lease_ms: Millis = Millis(0)  # 0 = as it is.
    force: bool = False
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class ForcePool:
    """Operator: these members are gone for good, and without them no majority is left."""

    id: int
    lost: tuple[Name, ...]
    because: str


@dataclass(frozen=True, slots=True)
class HoldPool:
    """Operator: the leader keeps the scheduler, nobody else may lead. `hold` None: that is over.

    `lost`: the member that holds the pool is gone, and cannot end it itself.
    `absent`: it begins without these members.
    """

    id: int
    hold: Hold | None
    because: str
    lost: Name | None = None
    absent: tuple[Name, ...] = ()
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class Restart:
    """Operator: end the scheduler and start it again here. The leadership goes on."""

    id: int
    because: str


@dataclass(frozen=True, slots=True)
class Shutdown:
    """Clean stop of this daemon (SIGTERM)."""

    because: str


@dataclass(frozen=True, slots=True)
class Reloaded:
    """The configuration was read again: `rules` are valid from the next step on.

    Their identity is the old one. `warning`: the new one was refused, in whole or in part.
    """

    rules: Rules
    because: str
    warning: bool = False
    unchanged: bool = False  # No variable has another value.


Order = (
    Handover | Drain | Retry | ChangePool | ForcePool | HoldPool | Restart
)  # An operator waits for the Answer.
Command = Order | Shutdown

Event = (
    Tick
    | Received
    | PeerRefused
    | DeathNotice
    | SupervisorReady
    | OrphanStillRunning
    | ForeignControllee
    | ReadinessChanged
    | ControlleeChanged
    | CommandFinished
    | ReplicaChanged
    | ReplicationLogged
    | Persisted
    | PersistFailed
    | Handover
    | Drain
    | Retry
    | ChangePool
    | ForcePool
    | HoldPool
    | Restart
    | Shutdown
    | Reloaded
)
