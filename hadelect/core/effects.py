"""The effects: everything that the core can ask the daemon to do.

If an effect takes time, the daemon reports its end with an event.
"""

from collections.abc import Iterable
from typing import Protocol, assert_never

from hadelect.core.frozen import frozen_struct
from hadelect.core.messages import Message, Probe, ProbeReply
from hadelect.core.replication.versions import StateMark
from hadelect.core.texts.log_events import LogEvent
from hadelect.core.vocabulary import ActionKind, Cause, Millis, Name, PoolConfig, Role, Term


@frozen_struct
class Send:
    """Sends a message on the stream to a peer. The message is lost if there is no stream."""

    to: Name
    message: Message


@frozen_struct
class SendDatagram:
    """Sends a message by UDP. For a Probe, the daemon also opens a new connection to the peer."""

    to: Name
    message: Probe | ProbeReply


@frozen_struct
class Record:
    """What a member stores on disk, so that it still knows it after a restart.

    `promised_to` is on disk before the first vote or ack for that leader is sent. So a record that
    is found after a crash names the only leader that may still rely on a promise.
    """

    serial: int = 0  # Numbers the writes since this daemon started.
    # The highest term in which this member has voted, and the candidate. The member votes for no
    # other candidate in this term or a lower one.
    term: Term = Term(0)
    vote: Name | None = None
    led: Term = Term(0)  # The highest term that any member has led, as far as we know.
    drained: bool = False
    # The leadership that got the last promise. A candidate names itself here.
    promised_term: Term = Term(0)
    promised_to: Name | None = None
    promised_life: str = ""  # That leader's `Hello.life`, or "" if it is unknown.
    promised_hash: str = ""  # The SHA-256 of the secret that ends the promise early.
    # At least as long as every lease that is promised and not yet over. After a crash, the member
    # assumes that it has just promised this lease.
    longest_lease_ms: Millis = Millis(0)
    # The member may have forgotten a promise, because its record was missing or may be an old one.
    # Cleared by the member's next promise.
    started_without_record: bool = False
    # Written at a clean stop. Only then are `promised_until` and `embargo_until` valid.
    clean: bool = False
    # The ends of the promise and of the vote embargo, on the clock of the boot that wrote them.
    promised_until: Millis = Millis(0)
    embargo_until: Millis = Millis(0)
    # The agreed configuration. While it is None, the member's own file is in force.
    config: PoolConfig | None = None
    # The lease in the member's file when the file was last read. It shows at the next start whether
    # the administrator has changed the lease.
    file_lease_ms: Millis = Millis(0)
    drained_because: str = ""  # The operator's reason, with the operator's name.
    # The end of a hold with a time limit, on the clock of this boot, or 0. Until then, the holder
    # needs no acks, and no other member becomes a candidate.
    held_until: Millis = Millis(0)
    # This member has waited until `held_until`, so the hold in `config` no longer binds it.
    hold_expired: bool = False
    # The HAD_ARBITRATION that the pool has confirmed (membership/mode.py). It is NO_MODE during a
    # change of the mode, and "" if the member knows of no confirmed mode.
    mode: str = ""
    # The state mark of the last scheduler start that this member knows of (scheduler/marks.py). It
    # is None only in a record that an earlier release wrote.
    mark: StateMark | None = None
    # Our last term whose scheduler was stopped on purpose. Nothing that this scheduler wrote may be
    # lost without an alarm.
    planned_end: Term = Term(0)
    # This head node was stopped while another one ran, and no voter can say what happened then
    # (scheduler/marks.py).
    left_early: bool = False


@frozen_struct
class Persist:
    """Writes the record to disk, then sends the messages in `then`, and reports Persisted."""

    record: Record
    then: tuple[Send, ...] = ()


@frozen_struct
class Start:
    """Has the supervisor start the scheduler for this term.

    All processes of the scheduler get SIGKILL at `deadline`, on our own CLOCK_BOOTTIME, unless an
    Extend moves the deadline.
    """

    term: Term
    deadline: Millis


@frozen_struct
class Extend:
    """Moves the scheduler's deadline later, whenever the lease has been renewed."""

    term: Term
    deadline: Millis


@frozen_struct
class EndLeadership:
    """Stops the scheduler, and forbids any further start in this term.

    The supervisor then reveals the secret that proves the end of the leadership. A
    ControlleeChanged with the state STOPPED reports the end.
    """

    term: Term
    kill: bool  # Send SIGKILL at once. Otherwise the scheduler first gets time to stop.
    because: str


@frozen_struct
class ChangeTerm:
    """Tells the supervisor that the running scheduler now belongs to the higher term `to`."""

    term: Term
    to: Term


@frozen_struct
class EndRun:
    """Stops the scheduler gracefully. It may be started again in the same term.

    A ControlleeChanged with the state STOPPED reports the end. Its field `asked` is False, because
    the leadership is not over.
    """

    term: Term
    because: str


@frozen_struct
class Run:
    """Starts a hook, a probe, the fence command, or a request to the replication daemon.

    An ActionFinished with the same `id` reports the result. If a reload has removed the hook
    meanwhile, the daemon reports the hook as done, so that it cannot prevent a start.
    """

    id: int
    action: ActionKind
    term: Term
    cause: Cause
    # The leaders before and after the change. None if unknown, or if the action does not need them.
    old: Name | None = None
    new: Name | None = None


@frozen_struct
class Cancel:
    """Stops the action that the Run with this `id` has begun.

    For a command, an ActionFinished still reports the end. A request to the replication daemon gets
    no answer.
    """

    id: int


@frozen_struct
class Emit:
    """Writes to the log, the history, the metrics and the traces. No decision depends on it."""

    role: Role
    term: Term
    event: LogEvent
    # Set only at the daemon's start, at a change of the role, and when two leaders meet.
    cause: Cause | None = None
    was: Role | None = None  # The role before that event.
    warning: bool = False

    @property
    def because(self) -> str:
        return str(self.event)


@frozen_struct
class Answer:
    """The reply to the operator's order that had this `id`."""

    id: int
    ok: bool
    text: str
    unknown: bool = False  # The order has begun, and may still take effect. `ok` is then False.


@frozen_struct
class Quit:
    """Makes this daemon exit, after everything has been stopped, sent and written."""

    code: int


Effect = (
    Send
    | SendDatagram
    | Persist
    | Start
    | Extend
    | EndLeadership
    | ChangeTerm
    | EndRun
    | Run
    | Cancel
    | Emit
    | Answer
    | Quit
)


# --- How effects are carried out: one method for each, called by `carry_out` ---


class EffectHandler(Protocol):
    """Implemented by had/driver.py, and daemon.py and small_pool.py in tests/simulator/world."""

    def send(self, effect: Send) -> None: ...
    def send_datagram(self, effect: SendDatagram) -> None: ...
    def persist(self, effect: Persist) -> None: ...
    def start(self, effect: Start) -> None: ...
    def extend(self, effect: Extend) -> None: ...
    def stop(self, effect: EndLeadership) -> None: ...
    def change_term(self, effect: ChangeTerm) -> None: ...
    def end_tree(self, effect: EndRun) -> None: ...
    def run_action(self, effect: Run) -> None: ...
    def cancel(self, effect: Cancel) -> None: ...
    def emit(self, effect: Emit) -> None: ...
    def answer(self, effect: Answer) -> None: ...
    def quit(self, effect: Quit) -> None: ...


def carry_out(effects: Iterable[Effect], handler: EffectHandler) -> None:
    for effect in effects:
        match effect:
            case Send():
                handler.send(effect)
            case SendDatagram():
                handler.send_datagram(effect)
            case Persist():
                handler.persist(effect)
            case Start():
                handler.start(effect)
            case Extend():
                handler.extend(effect)
            case EndLeadership():
                handler.stop(effect)
            case ChangeTerm():
                handler.change_term(effect)
            case EndRun():
                handler.end_tree(effect)
            case Run():
                handler.run_action(effect)
            case Cancel():
                handler.cancel(effect)
            case Emit():
                handler.emit(effect)
            case Answer():
                handler.answer(effect)
            case Quit():
                handler.quit(effect)
            case _:
                assert_never(effect)
