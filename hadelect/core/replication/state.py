"""The replication daemon's settings, and all that the daemon knows between two events.

policy.py explains the words that the comments use.
"""

from enum import Enum
from functools import cached_property
from typing import Self

from hadelect.core.frozen import Frozen, astuple, frozen_struct
from hadelect.core.replication.effects import Effect, Emit, Matter, Work
from hadelect.core.replication.events import Advert, AskRestore, LeaderUpdate, Warned, WorkFailure
from hadelect.core.replication.records import LONG_AGO, LagRecord, Provenance
from hadelect.core.replication.versions import Lineage, Replica, Version
from hadelect.core.vocabulary import NO_TERM, TERM_STRIDE, Millis, Name, Term

SILENT_MS = Millis(3_000)

# --- Rules: the head nodes, and the times ---


@frozen_struct
class ReplicationRules:
    me: Name  # This machine's entry in HAD_LIST, by which the peers know it.
    # The head nodes in the order of HAD_LIST. Witnesses are left out, because they have no copy.
    members: tuple[Name, ...]
    # One for each head node, as in PoolSettings. If the tuple is empty, each head node's offset is
    # its index in `members`.
    term_offsets: tuple[int, ...] = ()
    # The time between two full comparisons. Set by REPLICATION_INTERVAL.
    interval_ms: Millis = Millis(300_000)
    # Set by REPLICATION_MAX_LAG. A start loses more than this only with consent.
    max_lag_ms: Millis = Millis(300_000)
    flush_ms: Millis = Millis(30_000)  # Set by REPLICATION_FLUSH_TIMEOUT.
    # If True, versions need not wait for the periodic comparison.
    compares_in_background: bool = False
    is_negotiator: bool = False  # The state has no jobs, so a start never waits long for it.

    # No setting changes the following times.
    #
    # The usual time between two adverts of a leader that has started its scheduler. An advert that
    # has changed is sent at once (`reports.announce`).
    beat_ms: Millis = Millis(500)
    # The usual time between two adverts of every other head node, including a leader that has not
    # started its scheduler. Also the usual time between two reports of a changing lag to HAD.
    slow_beat_ms: Millis = Millis(1_000)
    silent_ms: Millis = SILENT_MS  # A peer that is silent for this long is out of reach.
    # How long a Prepare normally waits for the peers' answers (`prepare.on_prepare`).
    patience_ms: Millis = Millis(2_000)
    note_ms: Millis = Millis(10_000)  # About the longest time between two notes (`reports.note`).
    # How long a daemon that has just started waits for its peers. The daemon also waits this long
    # for a HAD that is not connected, and for a new leader.
    young_ms: Millis = Millis(5_000)
    # A full comparison is due at most this long after the scheduler's first start in a term.
    soon_ms: Millis = Millis(10_000)
    retry_ms: Millis = Millis(500)  # The wait after the first failure in a row (`work.backoff`).
    retry_longest_ms: Millis = Millis(10_000)

    @cached_property
    def peers(self) -> tuple[Name, ...]:
        return tuple(name for name in self.members if name != self.me)

    @cached_property
    def _by_term_offset(self) -> dict[int, Name]:
        term_offsets = self.term_offsets or range(len(self.members))
        return dict(zip(term_offsets, self.members, strict=True))

    @property
    def term_offset(self) -> int:
        """Return the remainder, modulo TERM_STRIDE, of all terms that this head node may lead."""
        return next(
            term_offset for term_offset, name in self._by_term_offset.items() if name == self.me
        )

    def leader_of(self, term: Term) -> Name | None:
        """Return the only head node that may lead `term`, or None if it has left the pool."""
        return self._by_term_offset.get(term % TERM_STRIDE)

    def wrote(self, version: Version) -> bool:
        """Return whether `version` was taken in a term that belongs to this head node."""
        return self.leads(version.term)

    def leads(self, term: Term) -> bool:
        """Return whether `term` is one of the terms that only this head node may lead."""
        return self.leader_of(term) == self.me


# --- State ---
#
# The state is frozen and hashable, like the election's: it can be diffed, replayed and searched.


class Activity(Enum):
    STANDBY = "standby"  # The daemon keeps its copy up to date.
    ELECTED = "elected"  # The head node leads, and may start its scheduler at any moment.
    PREPARING = "preparing"  # HAD waits until the newest state is in the live files.
    WRITING = "writing"  # The scheduler runs, and its writes become versions.
    STOPPED = "stopped"  # The head node still leads, but its scheduler has ended.
    FLUSHING = "flushing"  # HAD waits until another head node has the last writes.


@frozen_struct
class Peer:
    """What we know of the replication daemon on another head node."""

    name: Name
    up: bool = False  # The stream to the peer is open.
    trouble: str = "not reached yet"  # Why the stream is not open.
    # When the peer's last advert arrived, or when the stream opened if none has arrived yet.
    heard_at: Millis = LONG_AGO
    # The shortest time from an advert's `sent_at` to its arrival on this stream. It includes the
    # offset between the two clocks.
    usual: Millis | None = None
    advert: Advert | None = None  # None until the first advert comes on this stream.
    asked: int = 0  # The highest `asks` that the peer has sent on this stream.
    owed: bool = False  # The peer must get an advert at once.
    avoid_until: Millis = LONG_AGO  # Nothing is fetched from the peer before this time.
    failures: int = 0  # How many fetches from the peer have failed in a row.
    # Why the last fetch failed. A further failure of the same kind does not replace this message,
    # because the numbers in it may differ each time, and every new text would be logged.
    because: str = ""
    failed_by: tuple[WorkFailure, int | None] | None = None  # The last failure's kind and errno.


@frozen_struct
class Live:
    """What the daemon knows of the live files."""

    # The daemon has compared all files with `held` since it started. While no scheduler runs here,
    # that comparison must be later than the last write.
    scanned: bool = False
    dirty: bool = False  # The files differ from `held`, or may differ.
    due: bool = False  # It is time for a snapshot.
    touched: bool = False  # The files were written since the running work began.
    missing: str = ""  # A message, if files that once existed are missing or empty.
    # The files are not in the directory that had `held`, usually because a disk was mounted or
    # unmounted.
    other_directory: bool = False
    checked_at: Millis = LONG_AGO  # Every write before this time has been noticed.
    idle: bool = False  # A check after the last new version has found no write.
    scan_due: Millis = LONG_AGO  # When the next full comparison is due.
    # Changes before this time are treated as damage from a power cut. The field is set only from a
    # reboot until the first Scan.
    cut_before: Millis | None = None
    files_digest: str = ""  # From the last Scan.


@frozen_struct
class Preparing:
    """The progress of a Prepare that is not answered yet."""

    id: int
    ask: int  # The value of our `Advert.asks` that the peers must echo.
    until: Millis  # The deadline for the peers' answers.
    # The id of the last work that began before the Prepare. A failure of that work does not fail
    # the Prepare, because the work is tried again.
    before: int = 0
    without: tuple[Name, ...] = ()  # The peers from which a fetch has failed.
    because: str = ""  # Why the last of those fetches failed.
    broken: str = ""  # Why work on our own files has failed. The Prepare is then refused.
    snapped: bool = False  # The snapshot of the last scheduler's writes is done, or has failed.
    # HAD knew of a newer version than this daemon did, or has heard a second leader.
    has_news: bool = False


@frozen_struct
class Flushing:
    """The progress of a Flush that is not answered yet."""

    id: int
    term: Term
    successor: Name | None
    since: Millis
    # The id of the last work that began before the Flush. That work may have missed the last write.
    before: int
    snapped: bool = False  # The last write is in `held`.
    patience_ms: Millis | None = None  # As in Flush.


@frozen_struct
class Had:
    """What the replication daemon knows from the HAD on this machine."""

    update: LeaderUpdate = LeaderUpdate(None)
    # The last term that HAD has reported on this connection. A term of this head node is recorded
    # only after its scheduler was started. We trust HAD's word that a term has ended only up to
    # this term.
    named: Term = NO_TERM
    # Set while HAD is not connected. Until this time HAD may come back, and we may still lead.
    away_until: Millis = LONG_AGO
    preparing: Preparing | None = None
    # Why the last Prepare of this term was refused, so that the reason is logged only once.
    refused: str = ""
    given_up: Version | None = None  # The version that the last Prepare reported as lost.
    flushing: Flushing | None = None
    flushed: bool = False  # The scheduler is dead, and its last write is in `held`.


@frozen_struct
class Job:
    """The work on files that is running now, and the recent failures of such work."""

    work: Work | None = None
    since: Millis = LONG_AGO
    covers: Millis = LONG_AGO  # The work includes all writes before this time.
    unwanted: bool = False  # The work was cancelled.
    percent: int | None = None  # Set only during a long Fetch.
    files: int = 0  # How many files a long piece of work has handled so far.
    serial: int = 0  # The id of the last work of this run.
    # The end of the wait after a failure. Fetches, restores and the work for a Prepare do not wait.
    again_at: Millis = LONG_AGO
    failures: int = 0  # How many pieces of work other than fetches have failed in a row.
    trouble: str = ""  # The message of the last of these failures.
    lacks_room: bool = False  # The last failed work had no room to save what it replaces.
    saved_at: tuple[Millis, ...] = ()  # When the last few installations made a saved copy.
    # The last version from before a deletion of the state. It is set only if the held version was
    # taken in the middle of that deletion.
    whole: Version | None = None


@frozen_struct
class Consent:
    """The risks that an operator has accepted with `hadelect state accept`.

    Each field is the reason that the operator gave, or "" if that risk is not accepted.
    """

    loss: str = ""  # The next start may lose changes.
    empty: str = ""  # The next start may go on without a state.
    unsaved: str = ""  # Files may be replaced once although there is no room for a saved copy.


@frozen_struct
class Terms:
    # The highest term in which a scheduler may have written. It falls only in first_state.py.
    last_start: Term = NO_TERM
    # The last term that this head node led without starting a scheduler. The voters may have a mark
    # for that term. But HAD has been connected all the time, so we know that nothing was started.
    unstarted: Term = NO_TERM
    planned_end: Term = NO_TERM  # Our last term whose scheduler was stopped on purpose.
    # Our last term in which another head node led at the same time, and then stayed the leader.
    yielded: Term = NO_TERM
    # HAD has seen a mark with a state's id. It may forget that mark when its voter is removed.
    was_marked: bool = False


@frozen_struct
class Writer:
    """Whether the pool has a leader whose scheduler may be writing, and if not, since when.

    The lag of a copy does not grow while no scheduler writes.
    """

    exists: bool = False
    lost_at: Millis = LONG_AGO
    # If True, the last term is known to have ended at `lost_at`. If False, `lost_at` may be just
    # the time at which this daemon started.
    end_seen: bool = False
    # When our last scheduler ended, or LONG_AGO if this run has not seen that.
    own_end: Millis = LONG_AGO


class Source(Enum):
    """Who has stated that a version had all writes at a certain time."""

    LEADER = "leader"  # The leader said it while its scheduler could write.
    LAST_LEADER = "last leader"  # The last leader said it after its term.
    FINAL = "final"  # The leader said it after it had seen its scheduler end for good.
    HEARSAY = "hearsay"  # Another head node passed it on second-hand.


@frozen_struct
class LagProof:
    """A peer's statement that the version `lineage` had all writes until a certain time.

    The proof shortens the lag of this head node as soon as that version is installed here. All
    times are on the local clock.
    """

    peer: Name
    lineage: Lineage
    complete_at: Millis  # At this time, `lineage` had all that the peer had.
    # At this time, `lineage` had all of the pool's state, unless somebody led after `knows`.
    current_at: Millis
    knows: Term  # The last term that `current_at` takes into account.
    source: Source


@frozen_struct
class Sent:
    """What the daemon last sent or wrote to disk, and when it must do so again."""

    advert: Advert | None = None  # Stored without its ages and `echoes`.
    advert_due: Millis = LONG_AGO
    asks: int = 0  # How often we have asked the peers for a fresh advert.
    report: Replica | None = None
    report_due: Millis = LONG_AGO
    # What the last note said: the version that we lack, the last term whose writes we may lack, and
    # whether the age of our copy is known.
    note: tuple[Version | None, Term, bool] = (None, NO_TERM, False)
    note_due: Millis = LONG_AGO
    provenance: Provenance | None = None


class State(Frozen):
    """The daemon's memory between two events, not the scheduler's files."""

    now: Millis  # The time of the last step.
    began: Millis  # When this run began.
    peers: tuple[Peer, ...]

    # These fields are on disk, too.
    held: Lineage | None  # The last version that was installed in the live files or taken of them.
    received: Lineage | None  # A version that is fetched, but not installed yet.
    known: Version | None  # The newest version that we have ever heard of.
    provenance: Provenance
    lag: LagRecord
    terms: Terms
    # The term of a planned stop whose last writes may be missing in the state on which our
    # scheduler started (unflushed.py).
    unflushed: Term

    # These fields last only for this run.
    live: Live
    had: Had
    writer: Writer
    sent: Sent
    job: Job = Job()
    # This disk has lost a part of the held version. Only a peer can supply that version again.
    held_is_damaged: bool = False
    proofs: tuple[LagProof, ...] = ()  # About versions that are not installed here yet.
    consent: Consent = Consent()
    # An operator's `state restore` or `state adopt` that is not answered yet.
    restoring: AskRestore | None = None
    # The head nodes that use the same live files as we do, on a shared disk.
    shares_with: tuple[Name, ...] = ()
    warned: tuple[Warned, ...] = ()

    @property
    def activity(self) -> Activity:
        had = self.had
        if had.preparing is not None:
            return Activity.PREPARING
        if had.flushing is not None:
            return Activity.FLUSHING
        if not self.writes:
            return Activity.ELECTED if self.leads else Activity.STANDBY
        return (
            Activity.STOPPED
            if had.update.stopped or had.flushed or had.refused
            else Activity.WRITING
        )

    @property
    def leads(self) -> bool:
        return self.had.update.leads

    @property
    def writes(self) -> bool:
        """Return whether we lead and have started our scheduler, which may have ended again."""
        return self.had.update.leads and self.had.update.started

    @property
    def awaits_had(self) -> bool:
        """Return whether the local HAD is not connected, but is expected at any moment.

        Meanwhile a scheduler may be writing to the live files, although the daemon knows of none.
        """
        return self.now < self.had.away_until

    @property
    def clean(self) -> bool:
        """Return whether the live files are known to equal the held version."""
        return self.live.scanned and not self.live.dirty

    @property
    def version(self) -> Version | None:
        return self.held.version if self.held else None

    def peer(self, name: Name) -> Peer | None:
        return next((peer for peer in self.peers if peer.name == name), None)


@frozen_struct
class Decision:
    state: State
    effects: tuple[Effect, ...] = ()


class Draft(State, frozen=False):
    """A mutable copy of the State, on which the handlers of one event work.

    `step` freezes the Draft again before it returns. A function that takes a Draft may change it,
    and a function that takes a State only reads.
    """

    # Draft must add no other field, because `decision` cuts off only the last field.
    effects: tuple[Effect, ...] = ()

    @classmethod
    def of(cls, state: State) -> Self:
        return cls(*astuple(state))

    def decision(self) -> Decision:
        return Decision(State(*astuple(self)[:-1]), self.effects)

    def do(self, *effects: Effect) -> None:
        self.effects += effects

    def tell(self, matter: Matter, words: str, version: Version | None = None) -> None:
        """Add an effect that writes `words` to the log."""
        self.do(Emit(matter, words, version))

    def warn(self, matter: Matter, words: str, version: Version | None = None) -> None:
        self.do(Emit(matter, words, version, warning=True))

    def update_peer(self, peer: Peer) -> None:
        self.peers = tuple([peer if one.name == peer.name else one for one in self.peers])
