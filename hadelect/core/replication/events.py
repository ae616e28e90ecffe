"""The events that the replication policy handles, and the advert.

Messages carry ages, never instants, so the clocks of two hosts are never compared. An advert's
`sent_at` is compared only with earlier values of the same sender, to see how late the advert is.
"""

from enum import Enum

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.records import LagRecord, Provenance
from hadelect.core.replication.versions import LeftBehind, Lineage, StateMark, TermEnd, Version
from hadelect.core.reported_fault import ReportedFault, texts_of
from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term

UNKNOWN_MS = Millis(366 * 86_400_000)  # A year stands for "unknown".


@frozen_struct
class Advert:
    """The status message that a replication daemon sends to its peers.

    It serves as the heartbeat, announces a new version, and confirms that a version is installed. A
    newer advert replaces the older one completely.
    """

    lineage: Lineage | None = None  # The version that the sender holds and serves.
    known: Version | None = None  # The newest version that the sender has ever heard of.
    # The term that the sender leads. It is NO_TERM until the scheduler is started in that term.
    leads: Term = NO_TERM
    # The sender has compared its live files, and has found no writes that it still has to make a
    # version of. A leader that has started its scheduler is never sure.
    sure: bool = False
    age_ms: Millis = Millis(0)  # How long ago `lineage` contained all of the leader's state.
    # For how long the sender has known of no leader. It is 0 while there is a leader.
    idle_ms: Millis = UNKNOWN_MS
    # The term of the last start of a scheduler that the sender knows of. It is NO_TERM if that
    # scheduler ran on the sender's own live files, unless its term has ended without a version.
    highest_foreign: Term = NO_TERM
    # The last term that the sender led, if `lineage` has all writes of that term.
    wrote: Term = NO_TERM
    clean: bool = False  # The sender leads, and its files were unchanged `age_ms` ago.
    sent_at: Millis | None = None  # On the sender's clock.
    # The sender raises this number to ask for a fresh advert, which the receiver sends at once.
    asks: int = 0
    echoes: int = 0  # The highest `asks` that the sender has had from the receiver on this stream.
    # The scheduler of `leads` or `wrote` is gone, and `lineage` has all its writes.
    is_final: bool = False
    # The last term in which the sender's scheduler was stopped on purpose, as its HAD remembers it.
    # It is NO_TERM while that HAD is not connected.
    planned_end: Term = NO_TERM
    files_digest: str = ""  # As in Scanned.
    leader_ms: Millis | None = None  # The result of `saving.leader_ms`.

    @property
    def lag_ms(self) -> Millis:
        """Return the lag of the sender's copy as this message gives it, or UNKNOWN_MS.

        `hadelect state list` shows this value. `hadelect status` shows the lag that the sender
        computes itself (`lag.lag_ms`).
        """
        if self.age_ms >= UNKNOWN_MS:
            return UNKNOWN_MS
        still = 0 if self.idle_ms >= UNKNOWN_MS else self.idle_ms
        return Millis(max(0, self.age_ms - still))


# --- Everything that can happen to a replication daemon ---


@frozen_struct
class Tick:
    """The time that `policy.wake_at` returned has come."""


# --- The local HAD ---


@frozen_struct
class LeaderUpdate:
    """HAD's message about who leads, and whether the scheduler runs on this head node.

    HAD sends it when it connects, and after every change.
    """

    leader: Name | None
    term: Term = NO_TERM  # On a leader, the term that its versions carry.
    leads: bool = False  # This head node leads `term`.
    started: bool = False  # Its scheduler was started on the live files.
    stopped: bool = False  # The scheduler has ended since, and does not start again at once.
    since: Millis | None = None  # When this head node became the leader, on this machine's clock.
    leaving: bool = False  # HAD stops the scheduler, or resigns. A Flush or a start may follow.
    # The state mark of the last start that HAD knows of.
    mark: StateMark | None = None
    is_certain: bool = False  # A majority of the voters says that nobody has started since `mark`.
    planned_end: Term = NO_TERM  # Our last term whose scheduler was stopped on purpose.
    # The last term of another head node whose planned stop could not copy its last writes. Only a
    # leader is told.
    unflushed: Term = NO_TERM
    has_only_tried: bool = False  # The start was ordered, but the program was not executed yet.
    # The term of the newest state mark if that mark is closed, and otherwise NO_TERM.
    stopped_on_purpose: Term = NO_TERM
    left_early: bool = False  # HAD may have missed the last mark (core/scheduler/marks.py).


@frozen_struct
class HadGone:
    """The connection to the local HAD has ended. The daemon then assumes that we do not lead."""


@frozen_struct
class Prepare:
    """HAD's request to make the files ready, so that the scheduler can start on the newest state.

    The answer is ActionDone, which permits or refuses the start.
    """

    id: int
    term: Term
    known: Version | None = None  # The newest version that HAD's peers have reported.
    after: Term = NO_TERM  # The last term in which a scheduler may have run.
    rival_at: Millis | None = None  # When this leader last heard a second one, in mode none.


@frozen_struct
class Flush:
    """HAD's request to copy the last writes of the ended scheduler to the next leader.

    The answer is ActionDone, which says whether the writes have arrived there.
    """

    id: int
    term: Term
    successor: Name | None = None  # With None, any head node will do.
    # How long to wait for a peer that is not connected (core/scheduler/planned_stop.py), or None if
    # HAD does not say.
    patience_ms: Millis | None = None


@frozen_struct
class Unwanted:
    """HAD has cancelled its Prepare or Flush, which then gets no answer."""

    id: int


# --- The other replication daemons ---


@frozen_struct
class PeerUp:
    """The stream to a peer is open."""

    name: Name


@frozen_struct
class PeerDown:
    """There is no stream to a peer. The event is repeated when the reason changes."""

    name: Name
    because: str = ""


@frozen_struct
class Heard:
    sender: Name
    advert: Advert


# --- The files ---


@frozen_struct
class Changed:
    """Somebody has written to the live files."""

    # False for the first write since the files were last read for a comparison or a version. True
    # when it is time for a new version (replication/watching/file_watcher.py has the rule).
    settled: bool


@frozen_struct
class Checked:
    """The file watcher has reported every write before the time `at` in a Changed event.

    The lag of an idle leader's standbys is measured from this time. The event comes regularly, but
    only while our scheduler may run.
    """

    at: Millis  # On the clock of `step`.


@frozen_struct
class SharesFiles:
    """The head nodes `peers` use the same live files as we do, on a shared disk."""

    peers: tuple[Name, ...]


@frozen_struct
class Warned:
    """The current warnings about one topic. They replace all earlier warnings about that topic."""

    topic: str  # From fault_names.py.
    faults: tuple[ReportedFault, ...]
    hinders: bool = False  # The first text is a `Replica.hindrance`: a planned move needs --force.
    shown: bool = True  # If False, the faults are left out of `Replica.warnings`.
    left_behind: tuple[LeftBehind, ...] = ()  # For `Replica.left_behind`.

    @staticmethod
    def about(
        topic: str, texts: tuple[str, ...], hinders: bool = False, shown: bool = True
    ) -> Warned:
        return Warned(topic, tuple([ReportedFault(topic, text) for text in texts]), hinders, shown)

    @property
    def texts(self) -> list[str]:
        return texts_of(self.faults)


@frozen_struct
class Saved:
    """A saved copy that a piece of work has made."""

    name: str  # The argument for `hadelect state restore`.
    because: str
    alarms: bool = False


@frozen_struct
class Scanned:
    """The answer to a Scan."""

    id: int
    dirty: bool = False  # The files differ from `held`. Without a held version, some files exist.
    # A message, if the state or one entry of STATE_FILE is missing or empty, although it has
    # content in `held`.
    missing: str = ""
    in_use: bool = False  # A scheduler was running, and so had state.lock.
    # The files differ, and are not in the directory where `held` was.
    other_directory: bool = False
    # How long ago the files that differ were last changed. Set only after `Scan.dated`.
    changed_ms: Millis = Millis(0)
    # No file shows the damage that a power cut does. Set only after `Scan.dated`.
    is_intact: bool = False
    files_digest: str = ""  # Of the live files, if no version is held (first_state.py).


@frozen_struct
class TermOpened:
    """The answer to OpenTerm. The new version is safely on disk."""

    id: int
    lineage: Lineage


@frozen_struct
class Snapped:
    """The answer to a Snapshot. The new version is safely on disk, and peers can fetch it."""

    id: int
    lineage: Lineage | None  # None if no file had changed.
    in_use: bool = False  # A scheduler had state.lock when the snapshot began.
    saved: tuple[Saved, ...] = ()


@frozen_struct
class Progressed:
    """How far the running work has come."""

    percent: int | None  # Only a copy from a peer has a known size.
    files: int


@frozen_struct
class Fetched:
    """The answer to a Fetch. The version is verified and safely on disk, but not installed yet."""

    id: int


@frozen_struct
class Installed:
    id: int
    saved: tuple[Saved, ...] = ()


@frozen_struct
class Restored:
    id: int
    lineage: Lineage
    saved: tuple[Saved, ...] = ()


class WorkFailure(Enum):
    """The reason why work on the files was not done.

    In every case the scheduler's files and the held version are as they were before.
    """

    UNSTABLE = "unstable"  # The files change faster than they can be read.
    EMPTY = "empty"  # The state or an entry of STATE_FILE has vanished.
    LOCKED = "locked"  # A scheduler runs on the live files.
    GONE = "gone"  # The source does not keep that version any more.
    PEER = "peer"  # The source does not answer, or sent invalid data.
    DISK = "disk"  # This machine's disk is full, is read-only, or had an I/O error.
    NO_ROOM_TO_SAVE = "no-room-to-save"  # What the work would replace cannot be saved first.
    OTHER_DIRECTORY = "other-directory"  # A disk was mounted or unmounted above the state.
    CANCELLED = "cancelled"


@frozen_struct
class Failed:
    """The answer to a piece of work on the files that was not done, or was cancelled."""

    id: int
    failure: WorkFailure
    because: str
    whole: Version | None = None  # Becomes `Job.whole` (state.py). Set only with EMPTY.
    errno: int | None = None  # The system's error behind the failure, if there was one.


# --- Operators ---


@frozen_struct
class Accept:
    """An operator's `hadelect state accept`. The class Consent explains the three risks."""

    id: int
    because: str
    loss: bool = False
    empty: bool = False
    unsaved: bool = False


@frozen_struct
class AskRestore:
    """An operator's `hadelect state restore` or `hadelect state adopt`."""

    id: int
    # A kept version or the name of a saved copy. None means to adopt the live files as they are.
    source: Version | str | None
    because: str


@frozen_struct
class Reloaded:
    """The configuration or the list of head nodes may have changed. `step` gets the new rules."""


@frozen_struct
class Found:
    """What a starting replication daemon has read from its disk.

    The store has dealt with any interrupted installation before these values are read.
    """

    held: Lineage | None = None
    known: Version | None = None
    age_ms: Millis = UNKNOWN_MS  # The age in the last Note, plus the time since that note.
    highest_foreign: Term = NO_TERM  # From the last Note.
    received: Lineage | None = None  # A version that is whole on this disk, but not installed.
    store: int = 0  # The number by which lineages refer to this store.
    lag: LagRecord | None = None  # From the last Note. Its times are on a clock that shows 0 now.
    lag_of: TermEnd | None = None  # The version that `lag` describes.
    provenance: Provenance | None = None  # None if an earlier release has used the store last.
    provenance_ms: Millis = UNKNOWN_MS  # How long ago `provenance` was written.
    rebooted: bool = False  # The provenance was written in another boot.
    in_use: bool = False  # A scheduler is running, and so has state.lock.
    planned_end: Term = NO_TERM  # From the last Note.
    unflushed: Term = NO_TERM  # From the last Note.


Event = (
    Tick
    | LeaderUpdate
    | HadGone
    | Prepare
    | Flush
    | Unwanted
    | PeerUp
    | PeerDown
    | Heard
    | Changed
    | Checked
    | SharesFiles
    | Warned
    | Scanned
    | TermOpened
    | Snapped
    | Progressed
    | Fetched
    | Installed
    | Restored
    | Failed
    | Accept
    | AskRestore
    | Reloaded
)
