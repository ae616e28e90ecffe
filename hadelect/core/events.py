"""Everything that can happen to a member."""

from hadelect.core.frozen import frozen_struct
from hadelect.core.messages import DeathProof, Hello, Message, ServiceReport
from hadelect.core.replication.versions import Replica
from hadelect.core.texts.log_events import LogEvent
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


@frozen_struct
class Tick:
    """Time went by. `due`: when we wanted to wake up; if it is later now, we were not scheduled."""

    due: Millis


@frozen_struct
class Received:
    """A member's message. The runtime has checked pool, sender and (except in Hello) identity."""

    sender: Name
    message: Message


@frozen_struct
class PeerRefused:
    """A peer that must not take part: other identity, our own name, or too new a protocol.

    A stranger is reported once for each reason; each time with an empty reason if its Hello has an
    agreed configuration.
    """

    sender: Name
    because: str
    hello: Hello | None = None  # The peer's Hello, if that can be believed.
    lacks_state: str = ""  # Of the lock: why the scheduler's state is not here either.
    is_twin: bool = False  # It is a second machine under the name of a peer (twins.py).


@frozen_struct
class HandshakeFailed:
    """A hadelect with another authority or another TLS setting answers at this peer's address."""

    peer: Name
    because: str


@frozen_struct
class DeathNotice:
    """A leader's supervisor revealed this secret, so the leader's scheduler is dead."""

    proof: DeathProof


@frozen_struct
class SupervisorReady:
    """No process of an earlier run is left. The hash is that of the next leadership's secret."""

    secret_hash: str
    has_program: bool = True  # False: it was started as a witness, and cannot run the scheduler.


@frozen_struct
class OrphanStillRunning:
    """A process of an earlier run cannot be killed: stay PRE and unfit until it is gone."""

    because: str


@frozen_struct
class ForeignControllee:
    """The scheduler's program runs on this machine, but hadelect did not start it. Empty text: it
    has ended.
    """

    because: str


@frozen_struct
class ActivationChanged:
    """Why `activate` or `deactivate` keeps this member from leading. Empty text: neither does."""

    because: str
    is_deactivated: bool = False  # Then it gives no vote either.


@frozen_struct
class ReadinessChanged:
    """Why the scheduler would be of no use on this machine yet; empty text: it would be."""

    because: str
    is_unable: bool = False  # It cannot take the service address or the state.


@frozen_struct
class ServiceChanged:
    """This member's findings about the scheduler's service have changed."""

    report: ServiceReport


@frozen_struct
class ServiceLogged:
    """The scheduler's module has something for the log and the history."""

    event: LogEvent
    warning: bool = False


@frozen_struct
class SchedulerStuck:
    """The scheduler of this term will never answer again. No further probe is needed."""

    term: Term
    because: str


@frozen_struct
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


@frozen_struct
class ActionFinished:
    """How the command of that Run ended."""

    id: int
    outcome: Outcome
    because: str = ""


@frozen_struct
class ReplicaChanged:
    """Our replication daemon reports on our copy of the state, or has fallen silent."""

    replica: Replica
    silent: bool = False


@frozen_struct
class ReplicationLogged:
    """News for people: versions were kept aside, an operator accepted a loss …"""

    because: str
    warning: bool = False


@frozen_struct
class Persisted:
    """The record with this serial number, and all before it, are on disk."""

    serial: int


@frozen_struct
class PersistFailed:
    serial: int
    because: str


@frozen_struct
class Handover:
    """Operator: move the leadership. `force`: even if the stop failed or no member is fit."""

    id: int
    to: Name | None
    because: str
    force: bool = False
    dry_run: bool = False
    even_if_not_ready: bool = False  # Also if the successor cannot take the address or the state.


@frozen_struct
class MakeWay:
    """The leader has found that its scheduler is of no use here, and that `to` could do better."""

    id: int
    to: Name
    because: str
    cannot_save: bool = False  # Its disk is full, so it moves even without the last changes.


@frozen_struct
class Drain:
    """Operator: a drained member does not lead until it is undrained."""

    id: int
    drained: bool
    because: str
    force: bool = False


@frozen_struct
class Retry:
    """Operator: the cause is repaired, so forget the failures of this member and its cooldown."""

    id: int
    because: str


@frozen_struct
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


@frozen_struct
class ForcePool:
    """Operator: these members are gone for good, and without them no majority is left."""

    id: int
    lost: tuple[Name, ...]
    because: str


@frozen_struct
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


@frozen_struct
class Restart:
    """Operator: end the scheduler and start it again here. The leadership goes on."""

    id: int
    because: str
    stop_only: bool = False  # It stays stopped until the next Restart, or until a hold ends.


@frozen_struct
class Shutdown:
    """Clean stop of this daemon (SIGTERM)."""

    because: str


@frozen_struct
class Reloaded:
    """The configuration was read again: `rules` are valid from the next step on.

    Their identity is the old one. `warning`: the new one was refused, in whole or in part.
    """

    rules: Rules
    because: str
    warning: bool = False
    unchanged: bool = False  # No variable has another value.


Order = (
    Handover | MakeWay | Drain | Retry | ChangePool | ForcePool | HoldPool | Restart
)  # An operator waits for the Answer.
Command = Order | Shutdown

Event = (
    Tick
    | Received
    | PeerRefused
    | HandshakeFailed
    | DeathNotice
    | SupervisorReady
    | OrphanStillRunning
    | ForeignControllee
    | ActivationChanged
    | ReadinessChanged
    | ServiceChanged
    | ServiceLogged
    | SchedulerStuck
    | ControlleeChanged
    | ActionFinished
    | ReplicaChanged
    | ReplicationLogged
    | Persisted
    | PersistFailed
    | Handover
    | MakeWay
    | Drain
    | Retry
    | ChangePool
    | ForcePool
    | HoldPool
    | Restart
    | Shutdown
    | Reloaded
)
