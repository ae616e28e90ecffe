"""Everything that a member can ask for. An effect that takes time answers with an event."""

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
    """Send on the stream to a peer; the message is lost if there is no stream."""

    to: Name
    message: Message


@frozen_struct
class SendDatagram:
    """Send by UDP. A Probe also makes the runtime open a new connection to the peer."""

    to: Name
    message: Probe | ProbeReply


@frozen_struct
class Record:
    """The data that a member must remember over a restart. The list of voters is stored with it.

    The holder of the promise (`promised_*`) is on disk before the first vote or ack for it leaves.
    So a record found after a crash names the only leader that may still count on a promise. Only a
    record written at a clean stop says until when.
    """

    serial: int = 0  # Counts the writes of this run; named by Persisted.
    term: Term = Term(0)  # The highest term voted for.
    vote: Name | None = None
    led: Term = Term(0)  # The highest term known to have been led by anybody.
    drained: bool = False
    promised_term: Term = Term(0)
    promised_to: Name | None = None
    promised_life: str = ""  # The `life` in that leader's Hello.
    promised_hash: str = ""  # SHA-256 of the secret that voids the promise.
    longest_lease_ms: Millis = Millis(0)  # The longest lease ever promised.
    started_without_record: bool = False  # And it has promised nothing since.
    clean: bool = False  # Written at a clean stop: only then the two below are valid.
    promised_until: Millis = Millis(0)  # On CLOCK_BOOTTIME of this boot.
    embargo_until: Millis = Millis(0)
    config: PoolConfig | None = None  # The agreed configuration; None = that of the file.
    file_lease_ms: Millis = Millis(0)  # In this member's file when it was last read.
    drained_because: str = ""  # The operator's reason, and who it was.
    # A hold with a time limit, on the clock of this boot. The holder needs no acks until then; any
    # other member does not stand until then.
    held_until: Millis = Millis(0)
    hold_expired: bool = False  # This member has waited that long: the hold binds it no more.
    mode: str = ""  # The confirmed HAD_ARBITRATION, or NO_MODE (mode.py); "" = it knows of none.
    # `mark` is that of the last start that this member knows of (marks.py). It is None only in a
    # record that an earlier release wrote.
    mark: StateMark | None = None
    # `planned_end` is our last term whose scheduler was stopped on purpose. Nothing that this
    # scheduler wrote may be lost without an alarm.
    planned_end: Term = Term(0)


@frozen_struct
class Persist:
    """Write the record to disk; then send `then` and report Persisted."""

    record: Record
    then: tuple[Send, ...] = ()


@frozen_struct
class Start:
    """Start the scheduler; its tree gets SIGKILL at `deadline` (our own CLOCK_BOOTTIME)."""

    term: Term
    deadline: Millis


@frozen_struct
class Extend:
    """Move the deadline; the supervisor client checks that this is acknowledged."""

    term: Term
    deadline: Millis


@frozen_struct
class EndLeadership:
    """End the scheduler for good, and reveal the term's secret. STOPPED reports the end.

    `kill`: SIGKILL at once; else gracefully first.
    """

    term: Term
    kill: bool
    because: str


@frozen_struct
class ChangeTerm:
    """The running tree of `term` goes on as `to`: its leader took a higher term."""

    term: Term
    to: Term


@frozen_struct
class EndRun:
    """End the scheduler, gracefully first, and keep leading. STOPPED (not `asked`) reports it."""

    term: Term
    because: str


@frozen_struct
class Run:
    """Run an administrator's command, or ask the replication daemon. ActionFinished answers.

    If a reload has removed the hook meanwhile, report it as done: it must not veto.
    """

    id: int
    action: ActionKind
    term: Term
    cause: Cause
    old: Name | None = None  # The leader before.
    new: Name | None = None  # The leader after.


@frozen_struct
class Cancel:
    """Kill this command, it is not needed any more. ActionFinished still reports its end."""

    id: int


@frozen_struct
class Emit:
    """Tell people: log, history, metrics, traces. Nothing in the pool depends on this."""

    role: Role
    term: Term
    event: LogEvent
    cause: Cause | None = None  # Only if the role changed.
    was: Role | None = None
    warning: bool = False

    @property
    def because(self) -> str:
        return str(self.event)


@frozen_struct
class Answer:
    """The reply to an operator's command."""

    id: int
    ok: bool
    text: str
    unknown: bool = False  # Not ok, but not refused either: it has begun, and may go on.


@frozen_struct
class Quit:
    """End this daemon cleanly: all is stopped, sent and written."""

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
    """Implemented by runtime/driver.py and, in tests/simulator, by daemon.py and small.py."""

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
