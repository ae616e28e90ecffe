"""This module defines the effects: everything that the core can ask the runtime to do.

If an effect takes time, the runtime reports its end with an event.
"""

from collections.abc import Iterable
from typing import Protocol, assert_never

from hadelect.core.frozen import frozen_struct
from hadelect.core.messages import Message, Probe, ProbeReply
from hadelect.core.replication.versions import StateMark
from hadelect.core.texts.log_events import LogEvent
from hadelect.core.vocabulary import (
    ActionKind,
    Cause,
    Millis,
    Name,
    PoolConfig,
    Role,
    Term,
)


@frozen_struct
class Send:
    """A Send sends a message on the stream to a peer. The message is lost if there is no stream."""

    to: Name
    message: Message


@frozen_struct
class SendDatagram:
    """A SendDatagram sends a message to a peer by UDP.

    If the message is a Probe, the runtime also opens a new connection to that peer.
    """

    to: Name
    message: Probe | ProbeReply


@frozen_struct
class Record:
    """A Record is what a member stores on disk, so that it still knows it after a restart.

    The main contents are its last vote, the leader that it has promised to support, the list of
    members that the pool has agreed on, whether it is drained, and the state mark.
    """

    # The leader that gets a promise (`promised_to`) is on disk before the first vote or ack for
    # that leader is sent. So a record that is found after a crash names the only leader that may
    # still rely on a promise.

    # `serial` numbers the writes since this daemon started. The event Persisted repeats it.
    serial: int = 0
    # `term` is the highest term in which this member has voted, and `vote` names the candidate. The
    # member votes for no other candidate in this term or a lower one.
    term: Term = Term(0)
    vote: Name | None = None
    # `led` is the highest term that any member has led, as far as this member knows.
    led: Term = Term(0)
    drained: bool = False
    # `promised_term` and `promised_to` name the leadership that got the last promise. A candidate
    # names itself here.
    promised_term: Term = Term(0)
    promised_to: Name | None = None
    # `promised_life` is the id of that leader's process (`Hello.life`), or "" if it is unknown.
    promised_life: str = ""
    # `promised_hash` is the SHA-256 of the secret that ends the promise early.
    promised_hash: str = ""
    # `longest_lease_ms` is at least as long as every lease that is promised and not yet over. After
    # a crash, the member assumes that it has just promised this lease.
    longest_lease_ms: Millis = Millis(0)
    # `started_without_record` says that the member may have forgotten a promise, because its record
    # was missing or may be an old one. It becomes False with the member's next promise.
    started_without_record: bool = False
    # `clean` says that this record was written at a clean stop. Only then `promised_until` and
    # `embargo_until` are valid.
    clean: bool = False
    # `promised_until` is when the promise ends, on the CLOCK_BOOTTIME of the boot that wrote it.
    promised_until: Millis = Millis(0)
    # Until `embargo_until`, on the same clock, the member's votes and acks do not count.
    embargo_until: Millis = Millis(0)
    # `config` is the agreed configuration. While it is None, the member's own file is in force.
    config: PoolConfig | None = None
    # `file_lease_ms` is the lease in the member's file when the file was last read. It shows at the
    # next start whether the administrator has changed the lease.
    file_lease_ms: Millis = Millis(0)
    # `drained_because` is the operator's reason for the drain, with the operator's name.
    drained_because: str = ""
    # `held_until` is the end of a pause or disable with a time limit, on the clock of this boot, or
    # 0. The member that keeps the scheduler needs no acks until then. Any other member does not
    # become a candidate until then.
    held_until: Millis = Millis(0)
    # `hold_expired` says that this member has waited until `held_until`. The pause or disable in
    # `config` then does not bind this member.
    hold_expired: bool = False
    # `mode` is the HAD_ARBITRATION that the pool has confirmed (membership/mode.py). It is NO_MODE
    # during a change of the mode, and "" if the member knows of no confirmed mode.
    mode: str = ""
    # `mark` is the state mark of the last scheduler start that this member knows of
    # (scheduler/marks.py). It is None only in a record that an earlier release wrote.
    mark: StateMark | None = None
    # `planned_end` is our last term whose scheduler was stopped on purpose. Nothing that this
    # scheduler wrote may be lost without an alarm.
    planned_end: Term = Term(0)


@frozen_struct
class Persist:
    """A Persist writes the member's record to disk.

    When the record is on disk, the runtime sends the messages in `then`, and reports the event
    Persisted.
    """

    record: Record
    then: tuple[Send, ...] = ()


@frozen_struct
class Start:
    """A Start has the supervisor start the scheduler for this term.

    All processes of the scheduler get SIGKILL at `deadline`, on our own CLOCK_BOOTTIME, unless an
    Extend moves the deadline.
    """

    term: Term
    deadline: Millis


@frozen_struct
class Extend:
    """An Extend tells the supervisor to kill the scheduler of `term` later: at the new `deadline`.

    A leader asks for this whenever its lease has been renewed.
    """

    term: Term
    deadline: Millis


@frozen_struct
class EndLeadership:
    """An EndLeadership stops the scheduler, and forbids any further start in this term.

    The supervisor then reveals the secret that proves the end of the leadership. A
    ControlleeChanged with the state STOPPED reports the end.
    """

    term: Term
    # With `kill`, the scheduler gets SIGKILL at once. Otherwise it first gets time to stop.
    kill: bool
    because: str


@frozen_struct
class ChangeTerm:
    """A ChangeTerm tells the supervisor that the scheduler of `term` now belongs to term `to`.

    The leader has taken a higher term, and the scheduler goes on running.
    """

    term: Term
    to: Term


@frozen_struct
class EndRun:
    """An EndRun stops the scheduler gracefully, while this member stays the leader.

    The scheduler may be started again in the same term. The event ControlleeChanged reports the
    end, with the state STOPPED. Its field `asked` is False, because the leadership is not over.
    """

    term: Term
    because: str


@frozen_struct
class Run:
    """A Run starts a hook, a probe, the fence command, or a request to the replication daemon.

    An ActionFinished with the same `id` reports the result. If a reload has removed the hook
    meanwhile, the runtime reports the hook as done, so that it cannot prevent a start.
    """

    id: int
    action: ActionKind
    term: Term
    cause: Cause
    # `old` and `new` are the leaders before and after the change that the action belongs to. They
    # are None if they are unknown, or if the action does not need them.
    old: Name | None = None
    new: Name | None = None


@frozen_struct
class Cancel:
    """A Cancel stops the action that the Run with this `id` has begun.

    For a command, an ActionFinished still reports the end. A request to the replication daemon gets
    no answer.
    """

    id: int


@frozen_struct
class Emit:
    """An Emit writes an event to the log, the history, the metrics and the traces.

    It is only for people: no decision in the pool depends on it.
    """

    role: Role
    term: Term
    event: LogEvent
    # `cause` is set only at the daemon's start, at a change of the role, and when two leaders meet.
    # `was` is the role before that.
    cause: Cause | None = None
    was: Role | None = None
    warning: bool = False

    @property
    def because(self) -> str:
        return str(self.event)


@frozen_struct
class Answer:
    """An Answer is the reply to the operator's order that had this `id`."""

    id: int
    ok: bool
    text: str
    # `unknown` says that the order has neither succeeded nor been refused: it has begun, and may
    # still take effect. `ok` is then False.
    unknown: bool = False


@frozen_struct
class Quit:
    """A Quit makes this daemon exit with `code`, after all has been stopped, sent and written."""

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
    """An EffectHandler carries out the core's effects, with one method for each kind of effect.

    runtime/driver.py implements it, and so do daemon.py and small.py in tests/simulator.
    """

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
    """Call the handler's method for each of the effects, in order."""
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
