"""Everything a replication daemon can be told to do by its policy, as values.

Work on files (Look, Mark, Snapshot, Fetch, Install, Restore) is asked for one piece at a time and
answered exactly once: by the event that it names, or by Failed with its `id`. All else is done at
once and answers nothing.
"""

from collections.abc import Iterable
from enum import Enum
from typing import Any, Protocol, assert_never

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.events import Advert
from hadelect.core.replication.records import LagRecord, Provenance
from hadelect.core.versions import BreakCause, Lineage, Origin, Replica, TermEnd, Version
from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term

# --- What is saved before it is replaced ---

LEFTOVER_MS = Millis(30_000)  # A lease, the usual lag, and the time between two notes.


class Concern(Enum):
    """How much a saved copy should worry an operator. The values are stored."""

    LEFTOVER = "leftover"  # The last seconds before a failover. Only the newest few are kept.
    KEPT = "kept"  # Replaced on purpose, or by what most likely continues it.
    ALARM = "alarm"  # It may hold changes that the state has lost: the pool is not OK.


@frozen_struct
class Save:
    because: str
    concern: Concern
    # How long ago the state that replaces it had all that it had. If the live files were written
    # more than LEFTOVER_MS after that, the concern is ALARM. None: it stays as given.
    parted_ms: Millis | None = None


# --- Work ---


@frozen_struct
class Scan:
    """Compare the live files with `held`, by stat(). Looked answers."""

    id: int
    exact: bool = False  # Read all files: mapped writes and a power cut do not show in stat().
    dated: bool = False  # Find out when they were changed last.


@frozen_struct
class OpenTerm:
    """Make a new version with the content of the one held; no file is read: `continued(onto, …)`.

    A leader does this first, so that its line differs from all others. Marked answers.
    """

    id: int
    onto: Lineage | None
    term: Term
    origin: Origin | None = None


@frozen_struct
class Snapshot:
    """Take the live files as the next version: `continued(onto, term, …)`. Snapped answers.

    If the version is a break, by `gap` or because the store finds most files gone or older, the
    held version is saved first (saving.py). Before a break by POWER_CUT, files that the cut has
    emptied get their content back. If no version is held, any state is accepted.
    """

    id: int
    onto: Lineage | None
    term: Term
    full: bool  # Read all files, not only those with reported writes.
    empty: bool = False  # An operator has accepted an empty state.
    gap: BreakCause | None = None
    unsaved: bool = False  # An operator allows it to go on if there is no room to save.
    last: bool = False  # Full and without a gap, and the next scheduler waits for it.
    origin: Origin | None = None


@frozen_struct
class Fetch:
    """Fetch that version from `source`, relative to `held`, or resume that. Fetched answers."""

    id: int
    source: Name
    line: Lineage


@frozen_struct
class Install:
    """Switch the live files to a fetched version, or to `held` as a repair. Installed answers.

    It takes the lock, so that no scheduler starts meanwhile, and fails with LOCKED if one runs.
    """

    id: int
    line: Lineage
    save_live: Save | None = None  # Unless they have nothing that `line` or a saved `held` lacks.
    save_held: Save | None = None
    unsaved: bool = False  # As in Snapshot.


@frozen_struct
class Restore:
    """Make that content live as a break, `continued(onto, term, …)`, under the lock. What it
    replaces is saved. Restored answers.
    """

    id: int
    source: Version | str | None  # As in AskRestore.
    onto: Lineage | None
    term: Term
    unsaved: bool = False  # As in Snapshot.
    origin: Origin | None = None

    @property
    def cause(self) -> BreakCause:
        return BreakCause.ADOPTED if self.source is None else BreakCause.RESTORED


@frozen_struct
class Cancel:
    """Cancel that piece of work. It is still answered, with CANCELLED or with its result."""

    id: int


Work = Scan | OpenTerm | Snapshot | Fetch | Install | Restore

# --- Messages ---


@frozen_struct
class Announce:
    """Send an advert, if the peer is connected. A newer one replaces one that still waits."""

    to: Name
    advert: Advert


@frozen_struct
class Report:
    """Report to the local HAD. The last report is repeated when HAD connects."""

    replica: Replica


@frozen_struct
class ErrandDone:
    """Answers HAD's Prepare or Flush. `because`: why not, or what a human should know."""

    id: int
    ok: bool
    because: str = ""


@frozen_struct
class Waive:
    """Allow the next start without the state files: an operator has accepted that."""


@frozen_struct
class Answer:
    """Answers an operator's command."""

    id: int
    ok: bool
    text: str


@frozen_struct
class Persist:
    """Store this for the next run (Found), before any later work touches a file."""

    provenance: Provenance


@frozen_struct
class Note:
    """Store this for the next run (Found), with the time, so that the age keeps growing.

    `known`: the newest version heard of; `others`: the highest term that another member led.
    """

    known: Version | None
    age_ms: Millis  # How long ago all of the leader's state was in what we hold.
    highest_foreign: Term = NO_TERM
    lag: LagRecord | None = None  # On a clock that shows 0 now, …
    lag_of: TermEnd | None = None  # … about this version.
    planned_end: Term = NO_TERM  # As in LeaderUpdate.


class Matter(Enum):
    """What an Emit is about: the label of metrics and the field of the history."""

    ROLE = "role"
    VERSION = "version"  # A leader took one.
    INSTALLED = "installed"
    PREPARED = "prepared"
    FLUSHED = "flushed"
    CONFLICT = "conflict"  # Something was saved before it was replaced.
    LOSS = "loss"  # A scheduler starts without a version that is known of.
    REFUSED = "refused"  # A start of the scheduler was refused.
    FAILED = "failed"  # A piece of work.
    OPERATOR = "operator"


@frozen_struct
class Emit:
    """An event for log, history, metrics and traces. No decision depends on it."""

    matter: Matter
    because: str
    version: Version | None = None
    warning: bool = False


Effect = Work | Cancel | Announce | Report | ErrandDone | Waive | Answer | Persist | Note | Emit


# --- How the effects of the policy are carried out: one method per effect, one dispatch ---


class Decided(Protocol):
    """The policy's answer: its next state, which only it understands, and what is to be done."""

    @property
    def state(self) -> Any: ...
    @property
    def effects(self) -> tuple[Effect, ...]: ...


class ReplicationEffectHandler(Protocol):
    """Implemented by hadelect/replication and by tests/simulator/replication.py."""

    def begin(self, effect: Work) -> None: ...
    def cancel(self, effect: Cancel) -> None: ...
    def announce(self, effect: Announce) -> None: ...
    def report(self, effect: Report) -> None: ...
    def errand_done(self, effect: ErrandDone) -> None: ...
    def waive(self, effect: Waive) -> None: ...
    def answer(self, effect: Answer) -> None: ...
    def persist(self, effect: Persist) -> None: ...
    def note(self, effect: Note) -> None: ...
    def emit(self, effect: Emit) -> None: ...


def carry_out(effects: Iterable[Effect], handler: ReplicationEffectHandler) -> None:
    for effect in effects:
        match effect:
            case Scan() | OpenTerm() | Snapshot() | Fetch() | Install() | Restore():
                handler.begin(effect)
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
            case Persist():
                handler.persist(effect)
            case Note():
                handler.note(effect)
            case Emit():
                handler.emit(effect)
            case _:
                assert_never(effect)
