"""The orders that the replication policy gives to the rest of the daemon.

Six effects are work on files: Scan, OpenTerm, Snapshot, Fetch, Install and Restore. Only one of
them runs at a time. Each is answered exactly once, by an event with the same `id`: its result, or
Failed. All other effects are carried out at once, and get no answer.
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

# A normal failover loses at most this many milliseconds of writes. The value allows for a lease,
# the usual lag, and the time between two notes.
LEFTOVER_MS = Millis(30_000)


class Concern(Enum):
    """How much a saved copy should worry an operator, from low to high.

    The values are stored on disk.
    """

    # The copy has the last seconds before a failover. Only the newest few such copies are kept.
    LEFTOVER = "leftover"
    # The files were replaced on purpose, or by a state that most likely continues them.
    KEPT = "kept"
    ALARM = "alarm"  # The copy may have changes that the state has lost. The pool is degraded.


@frozen_struct
class Save:
    """Why files must become a saved copy before they are replaced, and with which concern."""

    because: str
    concern: Concern
    # How long ago the replacing state last had everything that the saved files had. If the live
    # files were written more than LEFTOVER_MS after that, the concern becomes ALARM. With None, the
    # concern stays as given.
    parted_ms: Millis | None = None
    # For how long another head node has surely been the leader. A later write to the saved files
    # proves a split, and the concern becomes ALARM.
    rival_ms: Millis | None = None

    @property
    def is_left_behind(self) -> bool:
        """Return whether the files have a scheduler's writes that the replacing state never got."""
        return self.concern is Concern.LEFTOVER or self.parted_ms is not None


# --- Work ---


@frozen_struct
class Scan:
    """Compare the live files with the held version, by default only with stat()."""

    id: int
    exact: bool = False  # Read all files, because stat() misses mapped writes and a power cut.
    dated: bool = False  # Find out when the files were last changed.
    last: bool = False  # As in Snapshot.


@frozen_struct
class OpenTerm:
    """Record the first version of `term`, with the held version's content and the parent `onto`.

    No file is read. A new leader does this first, so that its lineage differs from those of all
    other head nodes.
    """

    id: int
    onto: Lineage | None
    term: Term
    origin: Origin | None = None


@frozen_struct
class Snapshot:
    """Record the live files as a new version of `term`, with the parent `onto`."""

    id: int
    onto: Lineage | None
    term: Term
    full: bool  # Read all files, not only those with reported writes.
    empty: bool = False  # An operator has accepted an empty state.
    # What other than the scheduler has changed the files, such as an edit or a power cut. The new
    # version is then a break with this cause, and the previous version first becomes a saved copy.
    # Even with None, the store marks a break if it finds an accident (accidents.py). With
    # POWER_CUT, files that the power cut has emptied first get their content back. If there is no
    # version here yet, the files are accepted as they are.
    gap: BreakCause | None = None
    unsaved: bool = False  # An operator allows the work even without room for a saved copy.
    # Users wait, because our scheduler has just ended. Only the files that it may have written are
    # read, even with `full`. Never set with `gap`.
    last: bool = False
    origin: Origin | None = None


@frozen_struct
class Fetch:
    """Download the differences from the held version to `lineage`, or resume that download."""

    id: int
    source: Name
    lineage: Lineage


@frozen_struct
class Install:
    """Replace the live files by a fetched version, or repair them from the held version.

    The daemon locks state.lock, so that no scheduler starts meanwhile. The work fails with LOCKED
    if a scheduler runs.
    """

    id: int
    lineage: Lineage
    # None if everything in the live files is also in `lineage`, or in a saved copy of `held`.
    save_live: Save | None = None
    save_held: Save | None = None
    unsaved: bool = False  # As in Snapshot.


@frozen_struct
class Restore:
    """Put `source` into the live files, and record it as a break in `term`, with the parent `onto`.

    The daemon locks state.lock, so that no scheduler starts meanwhile, and makes a saved copy of
    what it replaces.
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
    """Cancel a piece of work. It is still answered, with CANCELLED or with its normal result."""

    id: int


@frozen_struct
class CompareInBackground:
    """Compare all live files with the held version, without blocking other work.

    If the files differ, the daemon reports that with a Changed event.
    """

    is_written: bool  # Our scheduler runs, so the files are read as in a full Snapshot.


Work = Scan | OpenTerm | Snapshot | Fetch | Install | Restore

# --- Messages ---


@frozen_struct
class Announce:
    """Send an advert to a peer if it is connected. The advert replaces one that is not sent yet."""

    to: Name
    advert: Advert


@frozen_struct
class ReportToHad:
    """Send a report to the local HAD, and repeat the last report whenever HAD connects."""

    replica: Replica


@frozen_struct
class ActionDone:
    """Answer HAD's Prepare or Flush."""

    id: int
    ok: bool
    # Why the request has failed. With `ok`, it is empty or a remark for operators, for example
    # about the changes that the start loses.
    because: str = ""


@frozen_struct
class Waive:
    """Allow the scheduler's next start without its state files, as an operator has accepted."""


@frozen_struct
class Answer:
    """Reply to an operator's command."""

    id: int
    ok: bool
    text: str


@frozen_struct
class Persist:
    """Write the provenance to disk. That must be done before any later work touches a file."""

    provenance: Provenance


@frozen_struct
class Note:
    """Write to disk what the daemon needs to compute its lag after a restart.

    The daemon also stores the present time, so that it can add the time until the restart.
    """

    known: Version | None
    age_ms: Millis  # How long ago the held version had all of the leader's state.
    highest_foreign: Term = NO_TERM  # The result of `terms.foreign_term`.
    lag: LagRecord | None = None  # Its times are on a clock that shows 0 now.
    lag_of: TermEnd | None = None  # The version that `lag` describes.
    planned_end: Term = NO_TERM  # As in LeaderUpdate.
    unflushed: Term = NO_TERM  # As in State.


class Matter(Enum):
    """The category of a log message, which also decides whether HAD gets the message."""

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
    """Write a message to the log. Messages of some categories also go to HAD, for its history."""

    matter: Matter
    because: str
    version: Version | None = None
    warning: bool = False


Effect = (
    Work
    | Cancel
    | CompareInBackground
    | Announce
    | ReportToHad
    | ActionDone
    | Waive
    | Answer
    | Persist
    | Note
    | Emit
)


# --- How the effects of the policy are carried out: one method per effect, one dispatch ---


class Decided(Protocol):
    """The result of `step`. The caller only passes `state` on to the next call."""

    @property
    def state(self) -> Any: ...
    @property
    def effects(self) -> tuple[Effect, ...]: ...


class ReplicationEffectHandler(Protocol):
    """Carries out the effects.

    The real daemon (replication/daemon/driver.py) and the simulator
    (tests/simulator/world/replication.py) each implement one.
    """

    def begin(self, effect: Work) -> None: ...
    def cancel(self, effect: Cancel) -> None: ...
    def compare(self, effect: CompareInBackground) -> None: ...
    def announce(self, effect: Announce) -> None: ...
    def report(self, effect: ReportToHad) -> None: ...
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
            case ReportToHad():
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
