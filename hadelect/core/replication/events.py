"""The events of a replication daemon, and the advert that these daemons send each other.

Messages carry ages, never instants, so the clocks of two hosts are never compared. `sent_at`
is compared only with earlier values of the same sender, to see how late an advert is.
"""

from enum import Enum

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.records import LagRecord, Provenance
from hadelect.core.versions import Lineage, StateMark, TermEnd, Version
from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term

UNKNOWN_MS = Millis(366 * 86_400_000)  # A year stands for "unknown".


@frozen_struct
class Advert:
    """All that the others need to know of one daemon. A newer one replaces an older one whole.

    It is the heartbeat, announces a new version, and confirms that one is installed.
    """

    line: Lineage | None = None  # The version that it holds and serves.
    known: Version | None = None  # The newest it ever heard of.
    leads: Term = NO_TERM  # The term that its member leads, if it does.
    sure: bool = False  # It has looked at its files, and nothing newer than `line` is in them.
    age_ms: Millis = Millis(0)  # So long ago, `line` contained all of the leader's state.
    idle_ms: Millis = UNKNOWN_MS  # How long it has known of no leader; 0: there is one.
    highest_foreign: Term = NO_TERM  # The highest term that it heard others lead, now or once.
    wrote: Term = NO_TERM  # The last term that it led, if `line` has all its writes.
    clean: bool = False  # It leads, and its files were unchanged `age_ms` ago.
    sent_at: Millis | None = None  # On the sender's clock; None if not sent.
    asks: int = 0  # Higher than before: answer at once, with an Advert that `echoes` it.
    echoes: int = 0  # The highest `asks` that it had from the receiver on this stream.
    is_final: bool = False  # The scheduler of `leads` or `wrote` is gone, and `line` has all of it.

    @property
    def lag_ms(self) -> Millis:
        """The sender's lag, for `state list`. `status` shows `lag.lag_ms` instead."""
        if self.age_ms >= UNKNOWN_MS:
            return UNKNOWN_MS
        still = 0 if self.idle_ms >= UNKNOWN_MS else self.idle_ms
        return Millis(max(0, self.age_ms - still))


# --- Everything that can happen to a replication daemon ---
#
# Three sources: the local HAD (LeaderUpdate, HadGone, Prepare, Flush, Unwanted), the other
# replication daemons (PeerUp, PeerDown, Heard), and the work on files that the effects ask for.
# Work is done
# one piece at a time; each piece is answered exactly once, with the `id` of its effect: by the
# event that its effect names, or by Failed.


@frozen_struct
class Tick:
    """Time went by: it is `wake_at` or later."""


# --- The local HAD ---


@frozen_struct
class LeaderUpdate:
    """HAD names the leader: on every change, and when it connects."""

    leader: Name | None
    term: Term = NO_TERM  # On a leader: the term that its versions carry.
    leads: bool = False  # This member leads `term` …
    started: bool = False  # … and its scheduler was started on the live files.
    stopped: bool = False  # It has ended since, and does not start again at once.
    since: Millis | None = None  # When the leadership began, on this machine's clock.
    leaving: bool = False  # HAD stops the scheduler, or resigns. A Flush or a start may follow.
    # `mark` is that of the last start that HAD knows of. A HAD of an earlier release sends none.
    mark: StateMark | None = None
    is_certain: bool = False  # A majority of the voters says that nobody has started since.
    planned_end: Term = NO_TERM  # This is our last term whose scheduler was stopped on purpose.


@frozen_struct
class HadGone:
    """The stream of the local HAD ended. As far as we know, this member no longer leads."""


@frozen_struct
class Prepare:
    """Prepare the live files for a scheduler of this term. ErrandDone answers."""

    id: int
    term: Term
    known: Version | None = None  # The newest version that HAD's peers have reported.
    after: Term = NO_TERM  # This is the last term in which a scheduler may have run.


@frozen_struct
class Flush:
    """The scheduler has ended; copy its last writes to the successor. ErrandDone answers."""

    id: int
    term: Term
    successor: Name | None = None  # None: any reachable member.
    # How long to wait for a daemon that is away (core/planned_stop.py); None: HAD does not say.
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
    """There is no stream to that peer. Repeated when the reason changes."""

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

    `settled` False comes at the first write after a Look or a Snapshot began: from then on a crash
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

    at: Millis  # On the clock of `step`.


@frozen_struct
class SharesFiles:
    """Our live files are also those of these members: STATE_FILE is on a disk that they share."""

    peers: tuple[Name, ...]


@frozen_struct
class Warned:
    """What an operator must look at. It replaces the earlier warnings about the same topic."""

    topic: str
    texts: tuple[str, ...]
    hinders: bool = False  # The first text is a `Replica.hindrance`, too.
    shown: bool = True  # If False, the texts are no warnings yet: the cause may pass by itself.


@frozen_struct
class Saved:
    """A copy that a piece of work has saved before it replaced something."""

    name: str  # As `hadelect state restore` takes it.
    because: str
    alarms: bool = False


@frozen_struct
class Scanned:
    """Answers Look: the live files against `held`, exactly."""

    id: int
    dirty: bool = False  # They differ from `held` (with nothing held: something is there).
    missing: str = ""  # A message if the state or a root is missing or empty, unlike `held`.
    in_use: bool = False  # A scheduler held the lock.
    other_directory: bool = False  # They differ, and are not in the directory where `held` was.
    # After Look.dated: how long ago the last change was made, if they differ.
    changed_ms: Millis = Millis(0)


@frozen_struct
class TermOpened:
    """Answers Mark: durable."""

    id: int
    line: Lineage


@frozen_struct
class Snapped:
    """Answers Snapshot: durable, and served from now on. None: nothing had changed."""

    id: int
    line: Lineage | None
    in_use: bool = False  # A scheduler held the lock when the snapshot began.
    saved: tuple[Saved, ...] = ()


@frozen_struct
class Fetching:
    """Every second while a Fetch runs: how much of the missing content is here."""

    percent: int


@frozen_struct
class Fetched:
    """Answers Fetch: it is here whole, verified and durable; the live files are untouched."""

    id: int


@frozen_struct
class Installed:
    """Answers Install: the live files are that version."""

    id: int
    saved: tuple[Saved, ...] = ()


@frozen_struct
class Restored:
    """Answers Restore: the live files have the wanted content, and it is a new version."""

    id: int
    line: Lineage
    saved: tuple[Saved, ...] = ()


class Failure(Enum):
    """Why a piece of work was not done; in every case live files and `held` are as they were."""

    UNSTABLE = "unstable"  # The files change faster than they can be read.
    EMPTY = "empty"  # Nothing is there, or a root is missing, where something was held.
    LOCKED = "locked"  # A scheduler runs on the live files.
    GONE = "gone"  # The source does not keep that version any more.
    PEER = "peer"  # The source does not answer, or sent invalid data.
    DISK = "disk"  # This machine: no space, read-only, an I/O error.
    NO_ROOM_TO_SAVE = "no-room-to-save"  # What it would replace cannot be saved first.
    CANCELLED = "cancelled"


@frozen_struct
class Failed:
    id: int
    failure: Failure
    because: str
    whole: Version | None = None  # With EMPTY, this is as in `Job.whole`.


# --- Operators ---


@frozen_struct
class Accept:
    """An operator's consent: for the next start here, to lose unreachable changes or to start
    without state; or, once, to replace files that there is no room to save.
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
    source: Version | str | None  # A kept version, a saved copy's name, or the live files (adopt).
    because: str


@frozen_struct
class Reloaded:
    """REPLICATION_INTERVAL, REPLICATION_MAX_LAG, REPLICATION_FLUSH_TIMEOUT or the members may have
    changed.

    The new rules are the argument of this step and of every later one.
    """


@frozen_struct
class Found:
    """For `boot`: what the store had when it was opened (an interrupted install was ended)."""

    held: Lineage | None = None
    known: Version | None = None
    age_ms: Millis = UNKNOWN_MS  # As last noted (Note), and the time since then.
    highest_foreign: Term = NO_TERM  # As last noted.
    received: Lineage | None = None  # Whole on this disk, and not installed.
    store: int = 0  # The number of this store, as lines name it.
    lag: LagRecord | None = None  # As last noted, on a clock that shows 0 now, …
    lag_of: TermEnd | None = None  # … about this version.
    provenance: Provenance | None = None  # None: an earlier release has used the store last.
    provenance_ms: Millis = UNKNOWN_MS  # How long ago it was written.
    rebooted: bool = False  # It was written in another boot.
    in_use: bool = False  # A scheduler holds the lock.
    planned_end: Term = NO_TERM  # As last noted.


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
