"""Everything a replication daemon can be told to do by its policy, as values.

Work on files (Look, Mark, Snapshot, Fetch, Install, Restore) is asked for one piece at a time and
answered exactly once: by the event that it names, or by Failed with its `id`. All else is done at
once and answers nothing.
"""

from collections.abc import Iterable
from enum import Enum
from typing import Any, Protocol, assert_never

from hadelect.core.frozen import dataclass
from hadelect.core.replication.events import Advert
from hadelect.core.versions import Line, Replica, Version
from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term

# --- Work ---


@dataclass(frozen=True, slots=True)
class Look:
    """Compare all live files with `held`, exactly. Looked answers."""

    id: int


@dataclass(frozen=True, slots=True)
class Mark:
    """Make a new version with the content of the one held; no file is read: `continued(onto, …)`.

    A leader does this first, so that its line differs from all others. Marked answers.
    """

    id: int
    onto: Line | None
    term: Term


@dataclass(frozen=True, slots=True)
class Snapshot:
    """Take the live files as the next version: `continued(onto, term, …)`. Snapped answers.

    `full`: compare all files, not only those with reported writes. `empty`: an operator has
    accepted an empty state. If no version is held, any state is accepted.
    """

    id: int
    onto: Line | None
    term: Term
    full: bool
    empty: bool = False


@dataclass(frozen=True, slots=True)
class Fetch:
    """Fetch that version from `source`, relative to `held`, or resume that. Fetched answers."""

    id: int
    source: Name
    line: Line


@dataclass(frozen=True, slots=True)
class Install:
    """Switch the live files to a fetched version, or to `held` as a repair. Installed answers.

    It takes the lock, so that no controllee starts meanwhile, and fails with LOCKED if one runs.
    With a reason in `aside`, the live files are first copied aside.
    """

    id: int
    line: Line
    aside: str = ""


@dataclass(frozen=True, slots=True)
class Restore:
    """Make an old version's content live as `continued(onto, term, …)`, under the lock."""

    id: int
    version: Version
    onto: Line | None
    term: Term


@dataclass(frozen=True, slots=True)
class Cancel:
    """Cancel that piece of work. It is still answered, with CANCELLED or with its result."""

    id: int


Work = Look | Mark | Snapshot | Fetch | Install | Restore

# --- Messages ---


@dataclass(frozen=True, slots=True)
class Announce:
    """Send an advert, if the peer is connected. A newer one replaces one that still waits."""

    to: Name
    advert: Advert


@dataclass(frozen=True, slots=True)
class Report:
    """Report to the local HAD. The last report is repeated when HAD connects."""

    replica: Replica


@dataclass(frozen=True, slots=True)
class ErrandDone:
    """Answers HAD's Prepare or Flush. `because`: why not, or what a human should know."""

    id: int
    ok: bool
    because: str = ""


@dataclass(frozen=True, slots=True)
class Waive:
    """Allow the next start without the state files: an operator has accepted that."""


@dataclass(frozen=True, slots=True)
class Answer:
    """Answers an operator's command."""

    id: int
    ok: bool
    text: str


@dataclass(frozen=True, slots=True)
class Note:
    """Store this for the next run (Found), with the time, so that the age keeps growing.

    `known`: the newest version heard of; `others`: the highest term that another member led.
    """

    known: Version | None
    age_ms: Millis  # How long ago all of the leader's state was in what we hold.
    others: Term = NO_TERM


class Matter(Enum):
    """What an Emit is about: the label of metrics and the field of the history."""

    ROLE = "role"
    VERSION = "version"  # A leader took one.
    INSTALLED = "installed"
    PREPARED = "prepared"
    FLUSHED = "flushed"
    CONFLICT = "conflict"  # A line lost, and was kept aside.
    LOSS = "loss"  # A controllee starts without a version that is known of.
    REFUSED = "refused"  # A start of the controllee was refused.
    FAILED = "failed"  # A piece of work.
    OPERATOR = "operator"


@dataclass(frozen=True, slots=True)
class Emit:
    """An event for log, history, metrics and traces. No decision depends on it."""

    matter: Matter
    because: str
    version: Version | None = None
    warning: bool = False


Effect = Work | Cancel | Announce | Report | ErrandDone | Waive | Answer | Note | Emit


# --- How the effects of the policy are carried out: one method per effect, one dispatch ---


class Decided(Protocol):
    """The policy's answer: its next state, which only it understands, and what is to be done."""

    @property
    def state(self) -> Any: ...
    @property
    def effects(self) -> tuple[Effect, ...]: ...


class ReplicationEffectHandler(Protocol):
    """Implemented by hadelect/replication and by tests/simulator/replication.py."""

    def look(self, effect: Look) -> None: ...
    def mark(self, effect: Mark) -> None: ...
    def snapshot(self, effect: Snapshot) -> None: ...
    def fetch(self, effect: Fetch) -> None: ...
    def install(self, effect: Install) -> None: ...
    def restore(self, effect: Restore) -> None: ...
    def cancel(self, effect: Cancel) -> None: ...
    def announce(self, effect: Announce) -> None: ...
    def report(self, effect: Report) -> None: ...
    def errand_done(self, effect: ErrandDone) -> None: ...
    def waive(self, effect: Waive) -> None: ...
    def answer(self, effect: Answer) -> None: ...
    def note(self, effect: Note) -> None: ...
    def emit(self, effect: Emit) -> None: ...


def carry_out(effects: Iterable[Effect], handler: ReplicationEffectHandler) -> None:
    for effect in effects:
        match effect:
            case Look():
                handler.look(effect)
            case Mark():
                handler.mark(effect)
            case Snapshot():
                handler.snapshot(effect)
            case Fetch():
                handler.fetch(effect)
            case Install():
                handler.install(effect)
            case Restore():
                handler.restore(effect)
            case Cancel():
                handler.cancel(effect)
            case Announce():
                handler.announce(effect)
            case Report():
                handler.report(effect)
            case ErrandDone():
                handler.errand_done(effect)
            case Waive():
                handler.waive(effect)
            case Answer():
                handler.answer(effect)
            case Note():
                handler.note(effect)
            case Emit():
                handler.emit(effect)
            case _:
                assert_never(effect)
