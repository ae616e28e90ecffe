"""This file defines the events that the replication policy handles, and the advert, which is the
status message between replication daemons.

Messages carry ages, never instants, so the clocks of two hosts are never compared. An advert's
`sent_at` is compared only with earlier values of the same sender, to see how late the advert is.
"""

from enum import Enum

from hadelect.core.fault_names import with_subject
from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.records import LagRecord, Provenance
from hadelect.core.replication.versions import Lineage, StateMark, TermEnd, Version
from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term

UNKNOWN_MS = Millis(366 * 86_400_000)  # A year stands for "unknown".


@frozen_struct
class Advert:
    """An Advert is the status message that a replication daemon sends to the daemons on the other
    head nodes.

    It serves as the heartbeat, announces a new version, and confirms that a version is installed. A
    newer advert replaces the older one completely.
    """

    lineage: Lineage | None = None  # `lineage` is the version that the sender holds and serves.
    known: Version | None = None  # `known` is the newest version that the sender has ever heard of.
    # `leads` is the term that the sender's head node leads. It is NO_TERM until the scheduler has
    # been started in that term.
    leads: Term = NO_TERM
    # `sure` means that the sender has compared its live files, and has found no writes that it
    # still has to make a version of. A leader that has started its scheduler is never sure.
    sure: bool = False
    # `age_ms` says how long ago `lineage` contained all of the leader's state.
    age_ms: Millis = Millis(0)
    # `idle_ms` says for how long the sender has known of no leader. It is 0 while there is a
    # leader.
    idle_ms: Millis = UNKNOWN_MS
    # `highest_foreign` is the term of the last start of a scheduler that the sender knows of. It is
    # NO_TERM if that scheduler ran on the sender's own live files.
    highest_foreign: Term = NO_TERM
    # `wrote` is the last term that the sender led, if `lineage` has all writes of that term.
    wrote: Term = NO_TERM
    # `clean` means that the sender leads, and its files were unchanged `age_ms` ago.
    clean: bool = False
    # `sent_at` is a time on the sender's clock, or None if no time was sent.
    sent_at: Millis | None = None
    # If `asks` is higher than before, the receiver answers at once with an Advert that `echoes` it.
    asks: int = 0
    # `echoes` is the highest `asks` that the sender has had from the receiver on this stream.
    echoes: int = 0
    # `is_final` means that the scheduler of `leads` or `wrote` is gone, and `lineage` has all its
    # writes.
    is_final: bool = False
    # `planned_end` is the last term in which the sender's scheduler was stopped on purpose, as its
    # HAD remembers it. It is NO_TERM while that HAD is not connected.
    planned_end: Term = NO_TERM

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
#
# Events have three sources: the local HAD (LeaderUpdate, HadGone, Prepare, Flush, Unwanted), the
# other replication daemons (PeerUp, PeerDown, Heard), and the work on files that the effects ask
# for. Work is done one piece at a time. Each piece is answered exactly once, with the `id` of its
# effect: by the event that its effect names, or by Failed.


@frozen_struct
class Tick:
    """A Tick says that the replication daemon's timer has expired, so that deadlines and regular
    work are checked. `policy.wake_at` says when the next Tick is due.
    """


# --- The local HAD ---


@frozen_struct
class LeaderUpdate:
    """A LeaderUpdate is HAD's message about who leads, and whether the scheduler runs on this head
    node.

    HAD sends it to the local replication daemon when it connects, and after every change.
    """

    leader: Name | None
    term: Term = NO_TERM  # On a leader, `term` is the term that its versions carry.
    leads: bool = False  # `leads` means that this head node leads `term`.
    started: bool = False  # `started` means that its scheduler was started on the live files.
    # `stopped` means that the scheduler has ended since, and does not start again at once.
    stopped: bool = False
    # `since` is when this head node became the leader, on this machine's clock.
    since: Millis | None = None
    # `leaving` means that HAD stops the scheduler, or resigns. A Flush or a start may follow.
    leaving: bool = False
    # `mark` is the state mark of the last start that HAD knows of. A HAD of an earlier release
    # sends no mark.
    mark: StateMark | None = None
    # `is_certain` means that a majority of the voters says that nobody has started since `mark`.
    is_certain: bool = False
    # `planned_end` is our last term whose scheduler was stopped on purpose.
    planned_end: Term = NO_TERM
    # `unflushed` is the last term of another head node whose planned stop could not copy its last
    # writes. Only a leader is told.
    unflushed: Term = NO_TERM


@frozen_struct
class HadGone:
    """HadGone says that the connection to the local HAD has ended. The replication daemon then
    assumes that this head node does not lead.
    """


@frozen_struct
class Prepare:
    """A Prepare is HAD's request to make the files ready, so that the scheduler of `term` can start
    on the newest state.

    The replication daemon answers with ActionDone, which permits or refuses the start.
    """

    id: int
    term: Term
    known: Version | None = None  # `known` is the newest version that HAD's peers have reported.
    after: Term = NO_TERM  # `after` is the last term in which a scheduler may have run.


@frozen_struct
class Flush:
    """A Flush is HAD's request to copy the last writes of the ended scheduler to the next leader.

    The replication daemon answers with ActionDone, which says whether the writes have arrived
    there.
    """

    id: int
    term: Term
    successor: Name | None = None  # If `successor` is None, any head node will do.
    # `patience_ms` says how long to wait for a replication daemon that is not connected
    # (core/scheduler/planned_stop.py). It is None if HAD does not say.
    patience_ms: Millis | None = None


@frozen_struct
class Unwanted:
    """Unwanted says that HAD has cancelled its request with this id, which was to make the files
    ready for a start (Prepare) or to copy the last writes (Flush). The request gets no answer.
    """

    id: int


# --- The other replication daemons ---


@frozen_struct
class PeerUp:
    """PeerUp says that the stream to the replication daemon on the head node `name` is open."""

    name: Name


@frozen_struct
class PeerDown:
    """PeerDown says that there is no stream to the replication daemon on the head node `name`.

    The event is repeated when the reason changes.
    """

    name: Name
    because: str = ""


@frozen_struct
class Heard:
    """Heard says that a status message (an advert) has arrived from the replication daemon on the
    head node `sender`.
    """

    sender: Name
    advert: Advert


# --- The files ---


@frozen_struct
class Changed:
    """Changed says that somebody has written to the scheduler's files.

    With `settled` False, this is the first write since the files were last read for a comparison or
    a version. With `settled` True, it is time to record a new version. That is normally so after
    REPLICATION_SETTLE without a write, or after 1 s of continuous writes.
    """

    # After a version that took long, `settled` True comes later than usual.
    settled: bool


@frozen_struct
class Checked:
    """Checked says that the daemon's file watcher has noticed every write to the scheduler's files
    before the time `at`, and has reported it in a Changed event.

    The lag of an idle leader's standbys is measured from this time. The event comes up to twice a
    second while a scheduler may run.
    """

    at: Millis  # `at` is a time on the clock of `step`.


@frozen_struct
class SharesFiles:
    """SharesFiles says that the head nodes `peers` use the very same files as this one, because
    STATE_FILE is on a shared disk.
    """

    peers: tuple[Name, ...]


@frozen_struct
class Warned:
    """Warned brings the current warnings about one topic, which the daemon then shows to operators.

    `texts` replaces all earlier warnings about that topic. An empty `texts` ends them.
    """

    topic: str  # From fault_names.py.
    texts: tuple[str, ...]
    hinders: bool = False  # `hinders` means that the first text is also a `Replica.hindrance`.
    # If `shown` is False, the texts are no warnings yet, because the cause may pass by itself.
    shown: bool = True
    subjects: tuple[str, ...] = ()  # If given, what each text is about, such as a saved copy.

    @property
    def labels(self) -> list[str]:
        return [with_subject(self.topic, one) for one in self.subjects or [""] * len(self.texts)]


@frozen_struct
class Saved:
    """Saved reports that the daemon has made a saved copy. It has the copy's name, the reason why
    the copy was made, and whether the copy has an alarm.
    """

    name: str  # `name` is what `hadelect state restore` takes as its argument.
    because: str
    alarms: bool = False


@frozen_struct
class Scanned:
    """Scanned is the result of comparing the scheduler's files with the held version. It says
    whether the files differ (`dirty`), whether they are missing, and whether a scheduler was
    running on them.
    """

    id: int
    # `dirty` means that the files differ from `held`. If no version is held, it means that some
    # files are there.
    dirty: bool = False
    # `missing` is a message if the state or one entry of STATE_FILE is missing or empty, although
    # it has content in `held`.
    missing: str = ""
    in_use: bool = False  # `in_use` means that a scheduler was running, and so had state.lock.
    # `other_directory` means that the files differ, and are not in the directory where `held` was.
    other_directory: bool = False
    # After `Scan.dated`, `changed_ms` says how long ago files that differ were last changed.
    changed_ms: Millis = Millis(0)


@frozen_struct
class TermOpened:
    """TermOpened is the answer to OpenTerm. `lineage` is the first version of the new term, and is
    safely on disk.
    """

    id: int
    lineage: Lineage


@frozen_struct
class Snapped:
    """Snapped reports that the daemon has recorded the scheduler's files as a version, as a
    Snapshot has asked. `lineage` is the new version, or None if no file had changed.

    The new version is safely on disk, and other head nodes can fetch it from now on.
    """

    id: int
    lineage: Lineage | None
    in_use: bool = False  # `in_use` means that a scheduler had state.lock when the snapshot began.
    saved: tuple[Saved, ...] = ()


@frozen_struct
class Fetching:
    """Fetching reports every second how much of a version has arrived from another head node."""

    percent: int


@frozen_struct
class Fetched:
    """Fetched is the answer to a Fetch. The whole version has arrived, is verified, and is safely
    on disk.

    The version is not installed yet, so the scheduler's files are unchanged.
    """

    id: int


@frozen_struct
class Installed:
    """Installed is the answer to an Install. The scheduler's files have the content of the
    requested version.
    """

    id: int
    saved: tuple[Saved, ...] = ()


@frozen_struct
class Restored:
    """Restored is the answer to a Restore. The scheduler's files have the content that the operator
    chose, and `lineage` is the new version with that content.
    """

    id: int
    lineage: Lineage
    saved: tuple[Saved, ...] = ()


class Failure(Enum):
    """A Failure is the reason why work on the scheduler's files was not done. Examples are a full
    disk (DISK), and a head node that does not answer a download (PEER).

    In every case the scheduler's files and the held version are as they were before.
    """

    UNSTABLE = "unstable"  # The files change faster than they can be read.
    EMPTY = "empty"  # The state or an entry of STATE_FILE has vanished.
    LOCKED = "locked"  # A scheduler runs on the live files.
    GONE = "gone"  # The source does not keep that version any more.
    PEER = "peer"  # The source does not answer, or sent invalid data.
    DISK = "disk"  # This machine's disk is full, is read-only, or had an I/O error.
    NO_ROOM_TO_SAVE = "no-room-to-save"  # What the work would replace cannot be saved first.
    CANCELLED = "cancelled"


@frozen_struct
class Failed:
    """Failed is the answer to a piece of work on the files that was not done, or was cancelled."""

    id: int
    failure: Failure
    because: str
    whole: Version | None = None  # With EMPTY, `whole` has the same meaning as `Job.whole`.
    errno: int | None = None  # The system's error behind the failure, if there was one.


# --- Operators ---


@frozen_struct
class Accept:
    """Accept says that an operator has accepted a risk with `hadelect state accept`.

    `loss` lets the next start on this head node lose changes that cannot be fetched. `empty` lets
    that start go on without any state. `unsaved` allows once to replace files although there is no
    room for a saved copy.
    """

    id: int
    because: str
    loss: bool = False
    empty: bool = False
    unsaved: bool = False


@frozen_struct
class AskRestore:
    """AskRestore is an operator's request to replace the pool's state.

    For `hadelect state restore`, `source` is the version or the name of the saved copy to go back
    to. For `hadelect state adopt`, `source` is None, and the present files become the state.
    """

    id: int
    # `source` is a kept version or the name of a saved copy. None stands for the live files
    # (adopt).
    source: Version | str | None
    because: str


@frozen_struct
class Reloaded:
    """Reloaded says that the configuration or the list of head nodes may have changed.

    The event carries no data, because `policy.step` gets the new configuration in its argument
    `rules`.
    """


@frozen_struct
class Found:
    """Found holds what a starting replication daemon has read from its disk. The main values are
    the held version, how long ago that version was current, who last wrote the scheduler's files,
    and whether the machine was rebooted since.
    """

    # The store has dealt with any interrupted installation before these values are read.
    held: Lineage | None = None
    known: Version | None = None
    # `age_ms` is the age in the last Note, plus the time since that note.
    age_ms: Millis = UNKNOWN_MS
    highest_foreign: Term = NO_TERM  # `highest_foreign` comes from the last Note.
    # `received` is a version that is whole on this disk, but not installed.
    received: Lineage | None = None
    store: int = 0  # `store` is the number by which lineages refer to this store.
    # `lag` comes from the last Note. Its times are on a clock that shows 0 now.
    lag: LagRecord | None = None
    lag_of: TermEnd | None = None  # `lag_of` is the version that `lag` describes.
    # `provenance` is None if an earlier release has used the store last.
    provenance: Provenance | None = None
    # `provenance_ms` says how long ago `provenance` was written.
    provenance_ms: Millis = UNKNOWN_MS
    rebooted: bool = False  # `rebooted` means that `provenance` was written in another boot.
    in_use: bool = False  # `in_use` means that a scheduler is running, and so has state.lock.
    planned_end: Term = NO_TERM  # `planned_end` comes from the last Note.
    unflushed: Term = NO_TERM  # `unflushed` comes from the last Note.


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
    | Fetching
    | Fetched
    | Installed
    | Restored
    | Failed
    | Accept
    | AskRestore
    | Reloaded
)
