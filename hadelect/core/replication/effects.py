"""This file defines the effects: the orders that the replication daemon's deciding code (policy.py)
gives to the rest of the daemon, such as "fetch this version" or "send this report to HAD".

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

# A failover is expected to leave behind the writes of at most this time. It covers a lease, the
# usual lag, and the time between two notes.
LEFTOVER_MS = Millis(30_000)


class Concern(Enum):
    """A Concern says how much a saved copy should worry an operator. From low to high, the levels
    are LEFTOVER (the last seconds before a failover), KEPT (probably harmless) and ALARM.

    The values are stored on disk.
    """

    # The copy has the last seconds before a failover. Only the newest few such copies are kept.
    LEFTOVER = "leftover"
    # The files were replaced on purpose, or by a state that most likely continues them.
    KEPT = "kept"
    ALARM = "alarm"  # The copy may have changes that the state has lost. The pool is degraded.


@frozen_struct
class Save:
    """A Save says why files must become a saved copy before they are replaced, and whether that
    copy gets an alarm.
    """

    because: str
    concern: Concern
    # `parted_ms` says how long ago the replacing state last had everything that the saved files
    # had. If the live files were written more than LEFTOVER_MS after that, the concern becomes
    # ALARM. If `parted_ms` is None, the concern stays as given.
    parted_ms: Millis | None = None


# --- Work ---


@frozen_struct
class Scan:
    """A Scan tells the daemon to compare the scheduler's files with the last version that was taken
    or installed here.

    By default the comparison uses only stat(). The answer is Scanned.
    """

    id: int
    # `exact` asks to read all files, because mapped writes and a power cut do not show in stat().
    exact: bool = False
    dated: bool = False  # `dated` asks to find out when the files were last changed.


@frozen_struct
class OpenTerm:
    """OpenTerm tells the daemon to record the first version of `term`, without reading any file.
    That version has the same content as the held version, and `onto` as its parent.

    A new leader does this first, so that its lineage differs from those of all other head nodes.
    The daemon answers with the event TermOpened.
    """

    id: int
    onto: Lineage | None
    term: Term
    origin: Origin | None = None


@frozen_struct
class Snapshot:
    """A Snapshot tells the daemon to record the scheduler's files as a new version of `term`, with
    the version `onto` as its parent. The daemon answers with the event Snapped.

    `gap` is None if only the scheduler is known to have changed the files. Otherwise it says what
    else has happened to them, such as an edit or a power cut. The new version is then marked with
    that cause, and the previous version first becomes a saved copy.
    """

    id: int
    onto: Lineage | None
    term: Term
    full: bool  # `full` asks to read all files, not only those with reported writes.
    empty: bool = False  # `empty` means that an operator has accepted an empty state.
    # Even without a `gap`, the store marks the version if it finds that most files are gone, or
    # that files were replaced by older ones (accidents.py). If `gap` is POWER_CUT, files that the
    # power cut has emptied first get their content back. If there is no version here yet, the files
    # are accepted as they are.
    gap: BreakCause | None = None
    # `unsaved` means that an operator allows the work even without room to save.
    unsaved: bool = False
    # `last` means that the snapshot is full, has no gap, and the next scheduler waits for it.
    last: bool = False
    origin: Origin | None = None


@frozen_struct
class Fetch:
    """A Fetch tells the daemon to download the version `lineage` from the head node `source`, or to
    resume that download.

    Only the differences from the version that is installed here are transferred. The answer is
    Fetched.
    """

    id: int
    source: Name
    lineage: Lineage


@frozen_struct
class Install:
    """An Install tells the daemon to replace the scheduler's files by the version `lineage`.

    That is a fetched version, or the version that was installed before, to repair the files. The
    daemon locks the file state.lock, so that no scheduler starts meanwhile. The work fails with
    LOCKED if a scheduler runs. The daemon answers with the event Installed.
    """

    id: int
    lineage: Lineage
    # `save_live` says how to save the live files first. They are not saved if everything in them is
    # also in `lineage`, or in a saved copy of `held`.
    save_live: Save | None = None
    save_held: Save | None = None
    unsaved: bool = False  # `unsaved` has the same meaning as in Snapshot.


@frozen_struct
class Restore:
    """A Restore tells the daemon to make the content of `source` the scheduler's files, and to
    record it as a new version of `term`.

    `source` is a stored version, the name of a saved copy, or None to adopt the files as they are.
    The new version has the version `onto` as its parent, and is marked as restored or adopted. The
    daemon locks the file state.lock, so that no scheduler starts meanwhile, and makes a saved copy
    of what it replaces. The daemon answers with the event Restored.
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
    """Cancel tells the daemon to cancel the piece of work on files that has this id.

    The work is still answered, either with the failure CANCELLED or with its normal result.
    """

    id: int


@frozen_struct
class CompareInBackground:
    """CompareInBackground tells the daemon to compare all of the scheduler's files with the held
    version, without blocking other work.

    If the files differ, the daemon reports that with a Changed event.
    """

    # `is_written` means that our scheduler runs. Then the files are read, as in a full Snapshot.
    is_written: bool


Work = Scan | OpenTerm | Snapshot | Fetch | Install | Restore

# --- Messages ---


@frozen_struct
class Announce:
    """Announce tells the daemon to send its status message to the head node `to`, if that node is
    connected.

    A newer message replaces one that has not been sent yet.
    """

    to: Name
    advert: Advert


@frozen_struct
class Report:
    """A Report tells the daemon to send the local HAD this report about the copy of the state.

    The daemon repeats the last report whenever HAD connects.
    """

    replica: Replica


@frozen_struct
class ActionDone:
    """ActionDone tells the daemon to send HAD the answer to its request number `id`. The request
    was to make the files ready for a start (Prepare), or to copy the scheduler's last writes
    (Flush).

    If `ok` is False, `because` says why the request has failed. Otherwise `because` is empty, or is
    a remark for operators, for example about the changes that the start loses.
    """

    id: int
    ok: bool
    because: str = ""


@frozen_struct
class Waive:
    """Waive tells the daemon to allow the next start of the scheduler although the state files are
    missing. An operator has accepted that.
    """


@frozen_struct
class Answer:
    """An Answer tells the daemon to reply to the operator's command with this id."""

    id: int
    ok: bool
    text: str


@frozen_struct
class Persist:
    """Persist tells the daemon to write the provenance (who last wrote the scheduler's files) to
    disk, for the daemon's next run.

    The write must be done before any later work touches a file.
    """

    provenance: Provenance


@frozen_struct
class Note:
    """A Note tells the daemon to write to disk what it needs to compute its lag after a restart.

    The main values are how long ago the local copy had all writes (`age_ms`), and the newest
    version that is known to exist (`known`). The daemon also stores the present time, so that it
    can add the time that passes until the restart.
    """

    known: Version | None
    age_ms: Millis  # `age_ms` says how long ago the held version had all of the leader's state.
    # `highest_foreign` is the term in which a scheduler was last started, or NO_TERM if that
    # scheduler ran on the files here.
    highest_foreign: Term = NO_TERM
    lag: LagRecord | None = None  # `lag` has its times on a clock that shows 0 now.
    lag_of: TermEnd | None = None  # `lag_of` is the version that `lag` describes.
    planned_end: Term = NO_TERM  # `planned_end` has the same meaning as in LeaderUpdate.
    unflushed: Term = NO_TERM  # `unflushed` has the same meaning as in State.


class Matter(Enum):
    """A Matter is the category of a log message of the replication daemon, such as INSTALLED (a
    version was installed) or LOSS (a start loses changes).

    The category appears in the field `matter` of the log. It also decides whether the message is
    passed on to HAD.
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
    """Emit tells the daemon to write the message `because` to its log. Messages about saved copies,
    losses, refused starts and operators' commands also go to HAD, for its history.
    """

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
    """Decided is the type of what the replication daemon's `step` function returns for one event:
    the next state, and the effects to carry out.

    The caller does not look into that state. It only passes the state to the next call of `step`.
    """

    @property
    def state(self) -> Any: ...
    @property
    def effects(self) -> tuple[Effect, ...]: ...


class ReplicationEffectHandler(Protocol):
    """A ReplicationEffectHandler does what the replication daemon has decided, with one method for
    each kind of effect. For example, `begin` starts work on the files, and `report` sends a report
    to HAD.

    The real daemon (replication/daemon/driver.py) and the simulator
    (tests/simulator/replication.py) each implement one.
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
