"""These values are everything that the policy can tell a replication daemon to do.

Work on files (Scan, OpenTerm, Snapshot, Fetch, Install, Restore) is asked for one piece at a time.
Each piece is answered exactly once: by the event that it names, or by Failed with its `id`. All
other effects are carried out at once, and get no answer.
"""

from collections.abc import Iterable
from enum import Enum
from typing import Any, Protocol, assert_never

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.events import Advert
from hadelect.core.replication.records import LagRecord, Provenance
from hadelect.core.replication.versions import (
    BreakCause,
    Lineage,
    Origin,
    Replica,
    TermEnd,
    Version,
)
from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term

# --- What is saved before it is replaced ---

LEFTOVER_MS = Millis(30_000)  # This covers a lease, the usual lag, and the time between two notes.


class Concern(Enum):
    """A concern says how much a saved copy should worry an operator. The values are stored."""

    # The copy has the last seconds before a failover. Only the newest few such copies are kept.
    LEFTOVER = "leftover"
    # The files were replaced on purpose, or by a state that most likely continues them.
    KEPT = "kept"
    ALARM = "alarm"  # The copy may hold changes that the state has lost, so the pool is not OK.


@frozen_struct
class Save:
    because: str
    concern: Concern
    # `parted_ms` says how long ago the replacing state last had everything that the saved files
    # had. If the live files were written more than LEFTOVER_MS after that, the concern becomes
    # ALARM. If `parted_ms` is None, the concern stays as given.
    parted_ms: Millis | None = None


# --- Work ---


@frozen_struct
class Scan:
    """Compare the live files with `held`, by stat(). The answer is Scanned."""

    id: int
    # `exact` asks to read all files, because mapped writes and a power cut do not show in stat().
    exact: bool = False
    dated: bool = False  # `dated` asks to find out when the files were last changed.


@frozen_struct
class OpenTerm:
    """Make a new version with the content of the held one, as `continued(onto, …)`.

    No file is read.

    A leader does this first, so that its line differs from all others. The answer is TermOpened.
    """

    id: int
    onto: Lineage | None
    term: Term
    origin: Origin | None = None


@frozen_struct
class Snapshot:
    """Take the live files as the next version, `continued(onto, term, …)`. The answer is Snapped.

    If the version is a break, by `gap` or because the store finds most files gone or older, the
    held version is saved first (saving.py). Before a break by POWER_CUT, files that the cut has
    emptied get their content back. If no version is held, any state is accepted.
    """

    id: int
    onto: Lineage | None
    term: Term
    full: bool  # `full` asks to read all files, not only those with reported writes.
    empty: bool = False  # `empty` means that an operator has accepted an empty state.
    gap: BreakCause | None = None
    # `unsaved` means that an operator allows the work even without room to save.
    unsaved: bool = False
    # `last` means that the snapshot is full, has no gap, and the next scheduler waits for it.
    last: bool = False
    origin: Origin | None = None


@frozen_struct
class Fetch:
    """Fetch that version from `source`, relative to `held`, or resume such a fetch.

    The answer is Fetched.
    """

    id: int
    source: Name
    lineage: Lineage


@frozen_struct
class Install:
    """Switch the live files to a fetched version, or to `held` as a repair.

    The answer is Installed.

    It takes the lock, so that no scheduler starts meanwhile, and fails with LOCKED if one runs.
    """

    id: int
    lineage: Lineage
    # `save_live` says how to save the live files. They are not saved if they have nothing that
    # `lineage` or a saved `held` lacks.
    save_live: Save | None = None
    save_held: Save | None = None
    unsaved: bool = False  # `unsaved` has the same meaning as in Snapshot.


@frozen_struct
class Restore:
    """Make the content of `source` live as a break, `continued(onto, term, …)`.

    This happens under the lock, and the replaced files are saved. The answer is Restored.
    """

    id: int
    source: Version | str | None  # `source` has the same meaning as in AskRestore.
    onto: Lineage | None
    term: Term
    unsaved: bool = False  # `unsaved` has the same meaning as in Snapshot.
    origin: Origin | None = None

    @property
    def cause(self) -> BreakCause:
        return BreakCause.ADOPTED if self.source is None else BreakCause.RESTORED


@frozen_struct
class Cancel:
    """Cancel that piece of work. It is still answered, with CANCELLED or with its result."""

    id: int


@frozen_struct
class CompareInBackground:
    """Compare all files with `held`, between the pieces of work. A difference comes as Changed."""

    # `is_written` means that our scheduler runs. Then the files are read, as in a full Snapshot.
    is_written: bool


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
class ActionDone:
    """Answer HAD's Prepare or Flush.

    `because` says why the request failed, or what a human should know about its success.
    """

    id: int
    ok: bool
    because: str = ""


@frozen_struct
class Waive:
    """Allow the next start without the state files: an operator has accepted that."""


@frozen_struct
class Answer:
    """Answer an operator's command."""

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

    `known` is the newest version that we have heard of. `highest_foreign` is the term of the last
    start, unless our live files have what was written in that term.
    """

    known: Version | None
    age_ms: Millis  # `age_ms` says how long ago the held version had all of the leader's state.
    highest_foreign: Term = NO_TERM
    lag: LagRecord | None = None  # `lag` has its times on a clock that shows 0 now.
    lag_of: TermEnd | None = None  # `lag_of` is the version that `lag` describes.
    planned_end: Term = NO_TERM  # `planned_end` has the same meaning as in LeaderUpdate.
    unflushed: Term = NO_TERM  # `unflushed` has the same meaning as in State.


class Matter(Enum):
    """A matter says what an Emit is about.

    It is the label in metrics and the field in the history.
    """

    ROLE = "role"
    VERSION = "version"  # A leader took a version.
    INSTALLED = "installed"
    PREPARED = "prepared"
    FLUSHED = "flushed"
    CONFLICT = "conflict"  # Something was saved before it was replaced.
    LOSS = "loss"  # A scheduler starts without a version that is known to exist.
    REFUSED = "refused"  # A start of the scheduler was refused.
    FAILED = "failed"  # A piece of work has failed.
    OPERATOR = "operator"


@frozen_struct
class Emit:
    """Record an event for the log, the history, metrics and traces. No decision depends on it."""

    matter: Matter
    because: str
    version: Version | None = None
    warning: bool = False


Effect = (
    Work
    | Cancel
    | CompareInBackground
    | Announce
    | Report
    | ActionDone
    | Waive
    | Answer
    | Persist
    | Note
    | Emit
)


# --- How the effects of the policy are carried out: one method per effect, one dispatch ---


class Decided(Protocol):
    """This is the policy's answer: its next state and the effects to carry out.

    Only the policy understands that state.
    """

    @property
    def state(self) -> Any: ...
    @property
    def effects(self) -> tuple[Effect, ...]: ...


class ReplicationEffectHandler(Protocol):
    """A handler carries out the effects of the policy.

    hadelect/replication and tests/simulator/replication.py each implement one.
    """

    def begin(self, effect: Work) -> None: ...
    def cancel(self, effect: Cancel) -> None: ...
    def compare(self, effect: CompareInBackground) -> None: ...
    def announce(self, effect: Announce) -> None: ...
    def report(self, effect: Report) -> None: ...
    def action_done(self, effect: ActionDone) -> None: ...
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
            case CompareInBackground():
                handler.compare(effect)
            case Announce():
                handler.announce(effect)
            case Report():
                handler.report(effect)
            case ActionDone():
                handler.action_done(effect)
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
