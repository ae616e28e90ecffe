"""The events: everything that can happen to a member, as input for the core.

An order, such as Handover or Drain, has an `id`. The core replies with an Answer that has the same
`id`.
"""

from hadelect.core.frozen import frozen_struct
from hadelect.core.messages import DeathProof, Hello, KilledStop, Message, ServiceReport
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
    """Wakes the core, so that it can act on its timeouts."""

    # When the core wanted to wake up. If it is much later now, this process was not scheduled.
    due: Millis


@frozen_struct
class Received:
    """A message from a peer has arrived.

    The daemon has already checked the pool, the sender and (except in a Hello) the sender's
    settings.
    """

    sender: Name
    message: Message


@frozen_struct
class PeerRefused:
    """The daemon has refused a connection with `sender`.

    For example, that HAD has another mode or list of members, uses our own name, or speaks another
    protocol. In mode lock, this event also reports that the lock file cannot be used. `sender` is
    then "lock".
    """

    # A peer in our list is reported at each refusal. Any other caller is reported once for each
    # reason. Such a caller is also reported with an empty reason whenever its Hello has an agreed
    # configuration, because we may belong to its pool.

    sender: Name
    because: str
    hello: Hello | None = None  # None if there is no Hello that can be believed.
    lacks_state: str = ""  # Only for the lock: why the scheduler's state is missing here, too.
    is_twin: bool = False  # A second machine calls under a peer's name (membership/twins.py).


@frozen_struct
class HandshakeFailed:
    """The hadelect at a peer's address has another certificate authority or TLS setting."""

    peer: Name
    because: str


@frozen_struct
class MachineAnswered:
    """The kernel of a silent peer has accepted or refused a connection, so its machine is on."""

    peer: Name


@frozen_struct
class DeathNotice:
    """A leader's supervisor has announced the death of its scheduler.

    The core believes the notice only if the secret in `proof` matches the hash in that leader's
    heartbeats.
    """

    proof: DeathProof


@frozen_struct
class SupervisorReady:
    """No process of an earlier scheduler is left on this machine."""

    secret_hash: str  # The SHA-256 of the secret for this member's next leadership.
    has_program: bool = True  # False if HAD was started as a witness.


@frozen_struct
class OrphanStillRunning:
    """A process of an earlier scheduler may still run here.

    The member is then unfit, until the supervisor reports that no such process is left.
    """

    because: str
    has_survived: bool = False  # False if the supervisor only cannot prepare the next start.


@frozen_struct
class ForeignControllee:
    """A scheduler runs on this machine that hadelect did not start."""

    because: str  # Empty if that scheduler has exited.


@frozen_struct
class ActivationChanged:
    """Says whether `hadelect activate` is in force here. If not, this member may not lead."""

    because: str  # Why the member is not activated, or "" if it is.
    is_deactivated: bool = False  # After `hadelect deactivate`, the member does not vote either.


@frozen_struct
class ReadinessChanged:
    """This head node has become "ready" or "not ready".

    A head node is not ready if a scheduler here would not serve users well, for example because its
    slurm.conf differs from the leader's.
    """

    because: str  # Empty if the member is ready.
    is_unable: bool = False  # See `Fitness.is_unable`.
    name: str = ""  # From fault_names.py.


@frozen_struct
class ServiceChanged:
    """New results of this member's checks whether the scheduler serves users."""

    report: ServiceReport


@frozen_struct
class ServiceLogged:
    """An event for the log and the history, from the daemon's checks of the scheduler."""

    event: LogEvent
    warning: bool = False


@frozen_struct
class SchedulerStuck:
    """The scheduler will never answer again, so the leader ends it without further probes."""

    term: Term
    because: str


@frozen_struct
class ControlleeChanged:
    """The supervisor has verified that the scheduler has started, has ended or cannot be killed."""

    term: Term
    state: ControlleeState
    pid: int = 0
    since: str = ""
    because: str = ""
    # The leadership has ended for good, so its scheduler can never start again. False after a
    # crash, and after a stop for a restart.
    asked: bool = False
    exec_failed: bool = False
    lacks_state: bool = False  # The scheduler was not started, because its state files are gone.
    # Proves the end of this leadership to the other members. It is set only with `asked`, and only
    # if the supervisor has answered.
    secret: str = ""
    next_secret_hash: str = ""  # With `asked`, the new hash for this member's next leadership.
    # Why the scheduler was killed, or "" if it has ended by itself or by its stop signal. If
    # `asked` is set, `because` does not tell of the kill, but only why the stop was ordered. If
    # `killed` is set, `since` is the time of the kill.
    killed: str = ""


@frozen_struct
class KilledStopFound:
    """At its start, HAD has found a KilledStop in this member's history."""

    stop: KilledStop


@frozen_struct
class ActionFinished:
    """The result of the Run effect with this `id`."""

    id: int
    outcome: Outcome
    because: str = ""


@frozen_struct
class ReplicaChanged:
    """The local replication daemon's report about our copy of the state."""

    replica: Replica
    silent: bool = False  # The daemon does not answer, so `replica` is not its own report.


@frozen_struct
class ReplicationLogged:
    """A line for the log and the history, from the replication daemon."""

    because: str
    warning: bool = False


@frozen_struct
class Persisted:
    """The write `serial` of the record, and all earlier writes, have reached the disk."""

    serial: int


@frozen_struct
class PersistFailed:
    """The write `serial` of the record has failed."""

    serial: int
    because: str


@frozen_struct
class Handover:
    """An operator's order to move the leadership to another head node."""

    id: int
    to: Name | None  # None if the leader shall choose the successor.
    because: str
    # Move the leadership even if the scheduler cannot be killed, if no other head node is fit, or
    # if changes would be lost.
    force: bool = False
    dry_run: bool = False
    # Move the leadership even if the successor cannot take the service address or the state.
    even_if_not_ready: bool = False


@frozen_struct
class MakeWay:
    """An automatic order to hand over, because the scheduler cannot serve users on this leader."""

    id: int
    to: Name
    because: str
    # The leader's disk is full, so the leader hands over even if its last changes cannot be copied.
    cannot_save: bool = False
    unsaved_ms: Millis = Millis(0)  # For how long the full disk has prevented saving the state.
    # The member will report this trouble as a standby, too, so it needs no cooldown.
    shows_on_standby: bool = False


@frozen_struct
class Drain:
    """An operator's order to drain or undrain. A drained member does not lead, but still votes."""

    id: int
    drained: bool
    because: str
    force: bool = False  # Drain the member even if no other head node could lead.


@frozen_struct
class Retry:
    """An operator's order to forget this member's failures and its cooldown, after a repair."""

    id: int
    because: str


@frozen_struct
class ChangePool:
    """An operator's order to give the pool these head nodes and witnesses."""

    id: int
    members: tuple[Name, ...]
    witnesses: tuple[Name, ...]
    because: str
    # The agreed configuration that the operator wants to change. The order is refused if the pool
    # has another configuration by now.
    seen: ConfigId
    lease_ms: Millis = Millis(0)  # 0 if the lease stays as it is.
    force: bool = False  # Make the change even if a new member does not answer.
    dry_run: bool = False


@frozen_struct
class ForcePool:
    """An operator's order to go on without the `lost` members (`member force`).

    The operator vouches that these members are gone for ever. The order is for a pool that cannot
    elect a leader without them.
    """

    id: int
    lost: tuple[Name, ...]
    because: str


@frozen_struct
class HoldPool:
    """An operator's order to begin or to end a pause or disable."""

    id: int
    hold: Hold | None  # None if the present hold shall end.
    because: str
    lost: Name | None = None  # The holder, if it is gone and so cannot end the hold itself.
    # The members that the operator has called lost. The hold begins without their confirmation.
    absent: tuple[Name, ...] = ()
    dry_run: bool = False


@frozen_struct
class Restart:
    """An operator's order to restart the scheduler on the same leader."""

    id: int
    because: str
    # The scheduler stays stopped until the next Restart, or until a hold ends.
    stop_only: bool = False


@frozen_struct
class Shutdown:
    """Asks this daemon to stop cleanly, for example after SIGTERM."""

    because: str
    # HAD cannot go on. So it does not wait for the leader, and its scheduler's end is a failure.
    is_urgent: bool = False


@frozen_struct
class Reloaded:
    """The configuration file was read again."""

    rules: Rules  # Used from the next step on. A reload never changes `rules.identity`.
    because: str
    warning: bool = False  # The reload was refused, or some of the new values are not in force.
    unchanged: bool = False  # Every variable has the same value as before.


# The sender of an Order waits for an Answer.
Order = Handover | MakeWay | Drain | Retry | ChangePool | ForcePool | HoldPool | Restart
Command = Order | Shutdown

Event = (
    Tick
    | Received
    | PeerRefused
    | HandshakeFailed
    | MachineAnswered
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
    | KilledStopFound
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
