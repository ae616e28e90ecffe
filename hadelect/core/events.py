"""This module defines the events: everything that can happen to a member, as input for the core.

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
    """A Tick wakes the core, so that it can act on its timeouts."""

    # `due` is when the core wanted to wake up. If the present time is much later, the kernel has
    # not scheduled this process.
    due: Millis


@frozen_struct
class Received:
    """A Received says that a message from a peer has arrived.

    The runtime has already checked the pool, the sender and (except in a Hello) the sender's
    settings.
    """

    sender: Name
    message: Message


@frozen_struct
class PeerRefused:
    """A PeerRefused tells the core that the runtime has refused a connection with `sender`.

    For example, that HAD has another mode or list of members, uses our own name, or speaks another
    protocol. In mode lock, this event also reports that the lock file cannot be used. `sender` is
    then "lock".
    """

    # A peer in our list is reported at each refusal. Any other caller is reported once for each
    # reason. Such a caller is also reported with an empty reason whenever its Hello has an agreed
    # configuration, because we may belong to its pool.

    sender: Name
    because: str
    # `hello` is the peer's Hello, or None if there is no Hello that can be believed.
    hello: Hello | None = None
    # `lacks_state` is set only if `sender` is the lock. It says why the scheduler's state is
    # missing on this machine, too.
    lacks_state: str = ""
    # `is_twin` says that the caller is a second machine under a peer's name (membership/twins.py).
    is_twin: bool = False


@frozen_struct
class HandshakeFailed:
    """A HandshakeFailed says that the hadelect at a peer's address cannot be verified.

    That hadelect has another certificate authority or another TLS setting than ours.
    """

    peer: Name
    because: str


@frozen_struct
class DeathNotice:
    """A DeathNotice says that a leader's supervisor has announced the death of its scheduler.

    The core believes the notice only if the secret in `proof` matches the hash in that leader's
    heartbeats.
    """

    proof: DeathProof


@frozen_struct
class SupervisorReady:
    """A SupervisorReady says that no process of an earlier scheduler is left on this machine."""

    # `secret_hash` is the SHA-256 of the secret for this member's next leadership.
    secret_hash: str
    # `has_program` is False if HAD was started as a witness, and so cannot run the scheduler.
    has_program: bool = True


@frozen_struct
class OrphanStillRunning:
    """An OrphanStillRunning says that a process of an earlier scheduler may still run here.

    The member is then unfit, until the supervisor reports that no such process is left.
    """

    because: str


@frozen_struct
class ForeignControllee:
    """A ForeignControllee says that a scheduler runs on this machine that hadelect did not start.

    If `because` is empty, that scheduler has exited.
    """

    because: str


@frozen_struct
class ActivationChanged:
    """An ActivationChanged says whether the cut-over (`hadelect activate`) is in force here.

    Before the cut-over, and after `hadelect deactivate`, this member may not lead.
    """

    # `because` says that the member waits for `hadelect activate`, or was deactivated. It is "" if
    # the member is activated.
    because: str
    # `is_deactivated` says that the member was deactivated. Then it does not vote either.
    is_deactivated: bool = False


@frozen_struct
class ReadinessChanged:
    """A ReadinessChanged says that this head node has become "ready" or "not ready".

    A head node is not ready if a scheduler here would not serve users well, for example because its
    slurm.conf differs from the leader's.
    """

    # `because` says why the member is not ready. It is "" if the member is ready.
    because: str
    # `is_unable` says that the reason is grave, such as a service address or a state that the
    # member cannot take.
    is_unable: bool = False
    name: str = ""  # From fault_names.py.


@frozen_struct
class ServiceChanged:
    """A ServiceChanged brings new results of this member's checks whether the scheduler works.

    For example, the runtime queries the scheduler as a user would, and reports that it gets no
    answer.
    """

    report: ServiceReport


@frozen_struct
class ServiceLogged:
    """A ServiceLogged asks the core to write `event` to the log and the history.

    It comes from the runtime's checks of the scheduler, for example when the scheduler has begun to
    answer queries.
    """

    event: LogEvent
    warning: bool = False


@frozen_struct
class SchedulerStuck:
    """A SchedulerStuck says that the scheduler of this term will never answer again.

    So the leader ends the scheduler without waiting for further health probes.
    """

    term: Term
    because: str


@frozen_struct
class ControlleeChanged:
    """A ControlleeChanged says that the scheduler of `term` has started, ended or cannot be killed.

    The supervisor has verified this. The state STOPPED means that no process of the scheduler is
    left.
    """

    term: Term
    state: ControlleeState
    pid: int = 0
    since: str = ""
    because: str = ""
    # `asked` says that the leadership has ended for good, so its scheduler can never start again.
    # It is False after a crash, and after a stop for a restart.
    asked: bool = False
    # `exec_failed` says that the scheduler's program could not be executed.
    exec_failed: bool = False
    # `lacks_state` says that the scheduler was not started, because its state files are gone.
    lacks_state: bool = False
    # `secret` proves the end of this leadership to the other members. It is set only with `asked`,
    # and only if the supervisor has answered.
    secret: str = ""
    # With `asked`, `next_secret_hash` replaces the hash for this member's next leadership.
    next_secret_hash: str = ""
    # Why the scheduler was killed, or "" if it has ended by itself or by its stop signal. With
    # `asked`, `because` only says why the stop was ordered. After a kill, `since` is its time.
    killed: str = ""


@frozen_struct
class KilledStopFound:
    """The member's history has a killed stop from before HAD's start."""

    stop: KilledStop


@frozen_struct
class ActionFinished:
    """An ActionFinished says how a hook, a probe or another action has ended.

    `id` is the id of the Run effect that asked for the action.
    """

    id: int
    outcome: Outcome
    because: str = ""


@frozen_struct
class ReplicaChanged:
    """A ReplicaChanged brings the local replication daemon's report about our copy of the state."""

    replica: Replica
    # `silent` says that the daemon does not answer. Then `replica` is not its own report.
    silent: bool = False


@frozen_struct
class ReplicationLogged:
    """A ReplicationLogged brings a line for log and history from the replication daemon.

    For example, the daemon has made a saved copy, or an operator has accepted a loss.
    """

    because: str
    warning: bool = False


@frozen_struct
class Persisted:
    """A Persisted says that a write of the member's record has reached the disk.

    The writes are numbered. This event confirms the write with the number `serial`, and all earlier
    ones.
    """

    serial: int


@frozen_struct
class PersistFailed:
    """A PersistFailed says that the member's record could not be written to disk, and why.

    `serial` is the number of the write that has failed.
    """

    serial: int
    because: str


@frozen_struct
class Handover:
    """A Handover is an operator's order to move the leadership to another head node."""

    id: int
    # `to` is the successor, or None if the leader shall choose one.
    to: Name | None
    because: str
    # `force` moves the leadership even if the scheduler cannot be killed, if no other head node is
    # fit, or if changes would be lost.
    force: bool = False
    dry_run: bool = False
    # `even_if_not_ready` moves the leadership even if the successor cannot take the service address
    # or the state.
    even_if_not_ready: bool = False


@frozen_struct
class MakeWay:
    """A MakeWay is hadelect's own order to hand over to `to` because of trouble on the leader.

    The leader has found that its scheduler cannot serve users here, and that `to` could do better.
    """

    id: int
    to: Name
    because: str
    # `cannot_save` says that the leader's disk is full. The leader then hands over even if its last
    # changes cannot be copied.
    cannot_save: bool = False
    unsaved_ms: Millis = Millis(0)  # For so long, the full disk has taken no save.


@frozen_struct
class Drain:
    """A Drain is an operator's order to drain or undrain this member.

    A drained member does not lead, but still votes.
    """

    id: int
    drained: bool
    because: str
    # `force` drains the member even if no other head node could lead.
    force: bool = False


@frozen_struct
class Retry:
    """A Retry is an operator's order to forget this member's failures and its cooldown.

    The operator gives this order after repairing the cause of the failures.
    """

    id: int
    because: str


@frozen_struct
class ChangePool:
    """A ChangePool is an operator's order to give the pool these head nodes and witnesses."""

    id: int
    members: tuple[Name, ...]
    witnesses: tuple[Name, ...]
    because: str
    # `seen` is the id of the agreed configuration that the operator wants to change. The order is
    # refused if the pool has another configuration by now.
    seen: ConfigId
    # `lease_ms` is the new lease, or 0 if the lease stays as it is.
    lease_ms: Millis = Millis(0)
    # `force` makes the change even if a new member does not answer.
    force: bool = False
    dry_run: bool = False


@frozen_struct
class ForcePool:
    """A ForcePool is an operator's order to go on without the `lost` members (`member force`).

    The operator vouches that these members are gone for good. The order is for a pool that cannot
    elect a leader without them.
    """

    id: int
    lost: tuple[Name, ...]
    because: str


@frozen_struct
class HoldPool:
    """A HoldPool is an operator's order to begin or to end a pause or disable.

    During a pause or disable, the scheduler stays on one member, and no other member may lead.
    """

    id: int
    # `hold` is the pause or disable to begin. It is None if the present one shall end.
    hold: Hold | None
    because: str
    # `lost` names the member that keeps the scheduler, if that member is gone and so cannot end the
    # pause or disable itself.
    lost: Name | None = None
    # `absent` names the lost members without which the pause or disable begins.
    absent: tuple[Name, ...] = ()
    dry_run: bool = False


@frozen_struct
class Restart:
    """A Restart is an operator's order to restart the scheduler on the same leader."""

    id: int
    because: str
    # With `stop_only`, the scheduler stays stopped until the next Restart, or until a pause or
    # disable ends.
    stop_only: bool = False


@frozen_struct
class Shutdown:
    """A Shutdown asks this daemon to stop cleanly, for example after SIGTERM."""

    because: str


@frozen_struct
class Reloaded:
    """A Reloaded says that the configuration file was read again."""

    # `rules` are valid from the next step on. Their identity is always the old one.
    rules: Rules
    because: str
    # `warning` says that the new configuration was refused, in whole or in part.
    warning: bool = False
    # `unchanged` says that every variable has the same value as before.
    unchanged: bool = False


# The sender of an Order waits for an Answer.
Order = Handover | MakeWay | Drain | Retry | ChangePool | ForcePool | HoldPool | Restart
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
