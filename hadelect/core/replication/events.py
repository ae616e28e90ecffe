"""This file defines the events of a replication daemon, and the advert that it sends to peers.

Messages carry ages, never instants, so the clocks of two hosts are never compared. `sent_at`
is compared only with earlier values of the same sender, to see how late an advert is.
"""

from enum import Enum

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.records import LagRecord, Provenance
from hadelect.core.replication.versions import Lineage, StateMark, TermEnd, Version
from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term

UNKNOWN_MS = Millis(366 * 86_400_000)  # A year stands for "unknown".


@frozen_struct
class Advert:
    """An advert has all that the other daemons need to know of its sender.

    A newer advert replaces the older one completely.

    It is the heartbeat, announces a new version, and confirms that one is installed.
    """

    lineage: Lineage | None = None  # `lineage` is the version that the sender holds and serves.
    known: Version | None = None  # `known` is the newest version that the sender has ever heard of.
    # `leads` is the term that the sender's member leads, once it has started a scheduler in that
    # term.
    leads: Term = NO_TERM
    # `sure` means that the sender has compared its files, and nothing newer than `lineage` is in
    # them.
    sure: bool = False
    # `age_ms` says how long ago `lineage` contained all of the leader's state.
    age_ms: Millis = Millis(0)
    # `idle_ms` says for how long the sender has known of no leader. It is 0 while there is a
    # leader.
    idle_ms: Millis = UNKNOWN_MS
    # `highest_foreign` is the term of the last start that the sender knows of, unless the sender's
    # live files have what was written in that term.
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
    # `planned_end` is the sender's last planned stop, as its HAD remembers it. It is NO_TERM while
    # that HAD is not connected.
    planned_end: Term = NO_TERM

    @property
    def lag_ms(self) -> Millis:
        """Return the sender's lag, for `state list`. `status` shows `lag.lag_ms` instead."""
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
    """Time went by: it is `wake_at` or later."""


# --- The local HAD ---


@frozen_struct
class LeaderUpdate:
    """HAD names the leader. It does so on every change, and when it connects."""

    leader: Name | None
    term: Term = NO_TERM  # On a leader, `term` is the term that its versions carry.
    leads: bool = False  # `leads` means that this member leads `term`.
    started: bool = False  # `started` means that its scheduler was started on the live files.
    # `stopped` means that the scheduler has ended since, and does not start again at once.
    stopped: bool = False
    since: Millis | None = None  # `since` is when the leadership began, on this machine's clock.
    # `leaving` means that HAD stops the scheduler, or resigns. A Flush or a start may follow.
    leaving: bool = False
    # `mark` is that of the last start that HAD knows of. A HAD of an earlier release sends none.
    mark: StateMark | None = None
    # `is_certain` means that a majority of the voters says that nobody has started since `mark`.
    is_certain: bool = False
    # `planned_end` is our last term whose scheduler was stopped on purpose.
    planned_end: Term = NO_TERM
    # `unflushed` is another member's last term whose planned stop could not copy its last writes.
    # Only a leader is told.
    unflushed: Term = NO_TERM


@frozen_struct
class HadGone:
    """The stream of the local HAD ended. As far as we know, this member no longer leads."""


@frozen_struct
class Prepare:
    """Prepare the live files for a scheduler of this term. The answer is ActionDone."""

    id: int
    term: Term
    known: Version | None = None  # `known` is the newest version that HAD's peers have reported.
    after: Term = NO_TERM  # `after` is the last term in which a scheduler may have run.


@frozen_struct
class Flush:
    """Copy the last writes of the ended scheduler to the successor. The answer is ActionDone."""

    id: int
    term: Term
    successor: Name | None = None  # If `successor` is None, any reachable member will do.
    # `patience_ms` says how long to wait for a daemon that is away
    # (core/scheduler/planned_stop.py). It is
    # None if HAD does not say.
    patience_ms: Millis | None = None


@frozen_struct
class Unwanted:
    """HAD no longer wants that Prepare or Flush; it is not answered."""

    id: int


# --- The other replication daemons ---


@frozen_struct
class PeerUp:
    """The stream to that peer is open in both directions."""

    name: Name


@frozen_struct
class PeerDown:
    """There is no stream to that peer. This event is repeated when the reason changes."""

    name: Name
    because: str = ""


@frozen_struct
class Heard:
    sender: Name
    advert: Advert


# --- The files ---


@frozen_struct
class Changed:
    """The live files were written.

    `settled` is False at the first write after a Scan or a Snapshot began: from then on a crash
    loses something. `settled` True means that a snapshot is due: after REPLICATION_SETTLE without a
    write or 1 s of writes, but not too soon after a costly snapshot.
    """

    settled: bool


@frozen_struct
class Checked:
    """Every write to the live files before `at` has been reported by Changed.

    Silence proves nothing: a leader's lag counts from the last Checked. It comes twice a second
    while a scheduler may run, or as often as the files can be checked.
    """

    at: Millis  # `at` is a time on the clock of `step`.


@frozen_struct
class SharesFiles:
    """Our live files are also those of these members: STATE_FILE is on a disk that they share."""

    peers: tuple[Name, ...]


@frozen_struct
class Warned:
    """An operator must look at these texts. They replace earlier warnings about the same topic."""

    topic: str
    texts: tuple[str, ...]
    hinders: bool = False  # `hinders` means that the first text is also a `Replica.hindrance`.
    # If `shown` is False, the texts are no warnings yet, because the cause may pass by itself.
    shown: bool = True


@frozen_struct
class Saved:
    """This describes a copy that a piece of work has saved before it replaced something."""

    name: str  # `name` is what `hadelect state restore` takes as its argument.
    because: str
    alarms: bool = False


@frozen_struct
class Scanned:
    """This answers Scan. It says exactly how the live files compare with `held`."""

    id: int
    # `dirty` means that the files differ from `held`. If no version is held, it means that some
    # files are there.
    dirty: bool = False
    # `missing` is a message if the state or a root is missing or empty, unlike in `held`.
    missing: str = ""
    in_use: bool = False  # `in_use` means that a scheduler held the lock.
    # `other_directory` means that the files differ, and are not in the directory where `held` was.
    other_directory: bool = False
    # After `Scan.dated`, `changed_ms` says how long ago files that differ were last changed.
    changed_ms: Millis = Millis(0)


@frozen_struct
class TermOpened:
    """This answers OpenTerm. The new version is durable."""

    id: int
    lineage: Lineage


@frozen_struct
class Snapped:
    """This answers Snapshot.

    The new version is durable, and is served from now on. `lineage` is None if nothing had changed.
    """

    id: int
    lineage: Lineage | None
    in_use: bool = False  # `in_use` means that a scheduler held the lock when the snapshot began.
    saved: tuple[Saved, ...] = ()


@frozen_struct
class Fetching:
    """This comes every second during a Fetch, and says how much of the missing content is here."""

    percent: int


@frozen_struct
class Fetched:
    """This answers Fetch.

    The whole version is here, verified and durable. The live files are untouched.
    """

    id: int


@frozen_struct
class Installed:
    """This answers Install. The live files are now that version."""

    id: int
    saved: tuple[Saved, ...] = ()


@frozen_struct
class Restored:
    """This answers Restore. The live files have the wanted content, which is a new version."""

    id: int
    lineage: Lineage
    saved: tuple[Saved, ...] = ()


class Failure(Enum):
    """A failure says why a piece of work was not done.

    In every case the live files and `held` are as they were.
    """

    UNSTABLE = "unstable"  # The files change faster than they can be read.
    EMPTY = "empty"  # Nothing is there, or a root is missing, where something was held.
    LOCKED = "locked"  # A scheduler runs on the live files.
    GONE = "gone"  # The source does not keep that version any more.
    PEER = "peer"  # The source does not answer, or sent invalid data.
    DISK = "disk"  # This machine's disk is full, is read-only, or had an I/O error.
    NO_ROOM_TO_SAVE = "no-room-to-save"  # What the work would replace cannot be saved first.
    CANCELLED = "cancelled"


@frozen_struct
class Failed:
    id: int
    failure: Failure
    because: str
    whole: Version | None = None  # With EMPTY, `whole` has the same meaning as `Job.whole`.


# --- Operators ---


@frozen_struct
class Accept:
    """An operator gives consent.

    `loss` lets the next start here lose changes that are out of reach. `empty` lets that start go
    on without a state. `unsaved` allows once to replace files that there is no room to save.
    """

    id: int
    because: str
    loss: bool = False
    empty: bool = False
    unsaved: bool = False


@frozen_struct
class AskRestore:
    """Make other content the newest version."""

    id: int
    # `source` is a kept version or the name of a saved copy. None stands for the live files
    # (adopt).
    source: Version | str | None
    because: str


@frozen_struct
class Reloaded:
    """REPLICATION_INTERVAL, REPLICATION_MAX_LAG, REPLICATION_FLUSH_TIMEOUT or the members may have
    changed.

    The new rules are the argument of this step and of every later one.
    """


@frozen_struct
class Found:
    """This tells `boot` what the store had when it was opened.

    An interrupted installation has been brought to an end before.
    """

    held: Lineage | None = None
    known: Version | None = None
    # `age_ms` is the age in the last Note, plus the time since that note.
    age_ms: Millis = UNKNOWN_MS
    highest_foreign: Term = NO_TERM  # `highest_foreign` comes from the last Note.
    # `received` is a version that is whole on this disk, but not installed.
    received: Lineage | None = None
    store: int = 0  # `store` is the number by which lines name this store.
    # `lag` comes from the last Note. Its times are on a clock that shows 0 now.
    lag: LagRecord | None = None
    lag_of: TermEnd | None = None  # `lag_of` is the version that `lag` describes.
    # `provenance` is None if an earlier release has used the store last.
    provenance: Provenance | None = None
    # `provenance_ms` says how long ago `provenance` was written.
    provenance_ms: Millis = UNKNOWN_MS
    rebooted: bool = False  # `rebooted` means that `provenance` was written in another boot.
    in_use: bool = False  # `in_use` means that a scheduler holds the lock.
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
