"""The rules of one replication daemon (configuration and constants), and all that it knows."""

from enum import Enum
from functools import cached_property
from typing import Self

from hadelect.core.frozen import Frozen, astuple, frozen_struct
from hadelect.core.replication.effects import Effect, Emit, Matter, Work
from hadelect.core.replication.events import Advert, AskRestore, LeaderUpdate, Warned
from hadelect.core.replication.records import LONG_AGO, LagRecord, Provenance
from hadelect.core.versions import Lineage, Replica, Version
from hadelect.core.vocabulary import NO_TERM, TERM_STRIDE, Millis, Name, Term

# --- Rules: the members, and the times ---


@frozen_struct
class ReplicationRules:
    """Durations are in milliseconds."""

    me: Name  # The HAD_LIST entry of this machine: daemons know each other by their members' names.
    members: tuple[Name, ...]  # Of the pool, in their order; witnesses have no state.
    seats: tuple[int, ...] = ()  # Of each member, as in PoolSettings; empty = as in `members`.
    interval_ms: Millis = Millis(300_000)  # REPLICATION_INTERVAL: between full comparisons.
    max_lag_ms: Millis = Millis(300_000)  # REPLICATION_MAX_LAG: more is lost only with consent.
    flush_ms: Millis = Millis(30_000)  # REPLICATION_FLUSH_TIMEOUT.

    # Fixed by the protocol.
    beat_ms: Millis = Millis(500)  # Between two adverts of a leader.
    slow_beat_ms: Millis = Millis(1_000)  # Between two adverts of others, or two lag reports.
    silent_ms: Millis = Millis(3_000)  # A peer not heard for so long is out of reach.
    patience_ms: Millis = Millis(2_000)  # How long a new leader waits for its peers' answers.
    note_ms: Millis = Millis(10_000)  # Between two notes for the next run.
    young_ms: Millis = Millis(5_000)  # A new daemon waits so long for all its peers to be heard.
    soon_ms: Millis = Millis(10_000)  # From a scheduler's start to one full comparison.
    retry_ms: Millis = Millis(500)  # After a failure; doubles …
    retry_longest_ms: Millis = Millis(10_000)  # … up to this.

    @cached_property
    def peers(self) -> tuple[Name, ...]:
        return tuple(name for name in self.members if name != self.me)

    @cached_property
    def _by_seat(self) -> dict[int, Name]:
        seats = self.seats or range(len(self.members))
        return dict(zip(seats, self.members, strict=True))

    @property
    def seat(self) -> int:
        """Of this member."""
        return next(seat for seat, name in self._by_seat.items() if name == self.me)

    def leader_of(self, term: Term) -> Name | None:
        """The only member that may lead this term, given by the term's remainder."""
        return self._by_seat.get(term % TERM_STRIDE)

    def wrote(self, version: Version) -> bool:
        """Whether it was taken here."""
        return self.leads(version.term)

    def leads(self, term: Term) -> bool:
        """Whether that term is one of this member's."""
        return self.leader_of(term) == self.me


# --- State ---
#
# Frozen and hashable, like the election's: it can be diffed, replayed and searched.


class Role(Enum):
    """What the daemon is doing for its member."""

    STANDBY = "standby"  # It keeps its copy up to date.
    ELECTED = "elected"  # The member leads, and may start its scheduler at any moment.
    PREPARING = "preparing"  # HAD waits until the newest state is in the live files.
    WRITING = "writing"  # The scheduler runs, and its writes become versions.
    STOPPED = "stopped"  # The member still leads, but its scheduler has ended.
    FLUSHING = "flushing"  # HAD waits until another member has the last writes.


@frozen_struct
class Peer:
    """Another replication daemon, as last heard."""

    name: Name
    up: bool = False  # Its stream is open.
    trouble: str = "not reached yet"  # Why it is not.
    heard_at: Millis = LONG_AGO  # Or since when its stream is open, if it has said nothing yet.
    usual: Millis | None = None  # The shortest time from `sent_at` to arrival on this stream.
    advert: Advert | None = None  # None: nothing yet on this stream.
    asked: int = 0  # The highest `asks` that we had from it on this stream.
    owed: bool = False  # It must get an advert at once.
    avoid_until: Millis = LONG_AGO  # Nothing is fetched from it before then …
    failures: int = 0  # … because so many transfers in a row failed …
    because: str = ""  # … the first of them with this message.


@frozen_struct
class Live:
    """Our knowledge of the live files."""

    looked: bool = False  # Compared fully in this run, and after the last write on a standby.
    dirty: bool = False  # They differ from `held`, or may.
    due: bool = False  # It is time for a snapshot.
    touched: bool = False  # Written to since the work under way began.
    missing: str = ""  # A message if files that once existed are missing or empty.
    other_directory: bool = False  # They are not where `held` was: another disk is mounted.
    checked_at: Millis = LONG_AGO  # Every write before this instant has been noticed.
    idle: bool = False  # A check after the last new version has found no write.
    look_due: Millis = LONG_AGO  # The next full comparison.
    # Only until the first look of a boot. Changes before this instant are a power cut's.
    cut_before: Millis | None = None


@frozen_struct
class Preparing:
    """A running Prepare: the new leader waits for its state."""

    id: int
    ask: int  # The value of `asks` that the peers must echo.
    until: Millis  # The deadline for their answers.
    before: int = 0  # The id of the last earlier work; if that fails, it is retried.
    without: tuple[Name, ...] = ()  # The peers from which a fetch failed …
    because: str = ""  # … the last of them for this reason.
    broken: str = ""  # Why our own store could not restore the held version.
    snapped: bool = False  # The snapshot of the last scheduler's writes is done, or failed.


@frozen_struct
class Flushing:
    """A running Flush: the leader waits until another member has its last writes."""

    id: int
    term: Term
    successor: Name | None
    since: Millis
    before: int  # The id of the last earlier work, which may lack the last write.
    snapped: bool = False  # The last write is in `held`.
    patience_ms: Millis | None = None  # As in Flush.


@frozen_struct
class Had:
    """Our own HAD: what it said last, and what it waits for."""

    update: LeaderUpdate = LeaderUpdate(None)
    named: Term = NO_TERM  # The last leadership that it named since it connected: it sees its end.
    # It is not connected. This member may still lead, and HAD may come back until this instant.
    away_until: Millis = LONG_AGO
    preparing: Preparing | None = None
    refused: str = ""  # Why the last Prepare of this leadership failed: said once.
    given_up: Version | None = None  # The last Prepare reported this version as lost.
    flushing: Flushing | None = None
    flushed: bool = False  # The scheduler is dead, and its last write is in `held`.


@frozen_struct
class Job:
    """The work on files: the piece that runs, and how the last ones went."""

    work: Work | None = None
    since: Millis = LONG_AGO  # When it began.
    covers: Millis = LONG_AGO  # It includes all writes before this instant.
    unwanted: bool = False  # It was cancelled.
    percent: int | None = None  # How far it is, if it is a long Fetch.
    serial: int = 0  # The id of the last work of this run.
    again_at: Millis = LONG_AGO  # No work on our own files before then …
    failures: int = 0  # … because so many pieces in a row failed, …
    trouble: str = ""  # … for this reason.
    lacks_room: bool = False  # The last of them had no room to save what it replaces.
    saved_at: tuple[Millis, ...] = ()  # When the last few installations saved something.
    # `whole` is the last version before a deletion, if the held one was taken in the middle of it.
    whole: Version | None = None


@frozen_struct
class Consent:
    """An operator's reasons for what he has accepted; or empty."""

    loss: str = ""  # The next start may lack changes.
    empty: str = ""  # The next start may be without state.
    unsaved: str = ""  # The next replacement need not be saved if there is no room.


@frozen_struct
class Terms:
    """The leaderships in which a scheduler ran, as far as this daemon knows (terms.py)."""

    # `last_start` is the highest term in which a scheduler may have written. It never falls.
    last_start: Term = NO_TERM
    # `unstarted` is our own last term in which HAD has started nothing. Its mark may be stored
    # already, but we know better, because HAD has been connected all the time.
    unstarted: Term = NO_TERM
    # `planned_end` is our own last term whose scheduler was stopped on purpose.
    planned_end: Term = NO_TERM


@frozen_struct
class Leadership:
    """Whether somebody may be writing. The lag stands still while nobody is."""

    exists: bool = False  # The pool has a leader that may write.
    lost_at: Millis = LONG_AGO  # Otherwise: since when it has none.
    end_seen: bool = False  # `lost_at` is a known end of a leadership, not just this run's start.
    own_end: Millis = LONG_AGO  # When our last scheduler was gone, if this run saw that.


class Source(Enum):
    """Who has said how current a version is."""

    LEADER = "leader"  # The leader said it while its scheduler could write.
    LAST_LEADER = "last leader"  # The leader said it after its leadership.
    FINAL = "final"  # The leader said it after it had seen its scheduler end for good.
    HEARSAY = "hearsay"  # Another member passed it on.


@frozen_struct
class Claim:
    """What a peer's advert proves once we hold `line`. Times are on our clock."""

    peer: Name
    line: Lineage
    complete_at: Millis  # `line` had all that the peer had then.
    current_at: Millis  # `line` had all of the pool's state then, …
    knows: Term  # … if nobody led after this term.
    source: Source


@frozen_struct
class Sent:
    """What the peers, HAD and the disk were told last, and when they are told again."""

    advert: Advert | None = None  # Without ages and `echoes`.
    advert_due: Millis = LONG_AGO
    asks: int = 0  # Counts our questions to the peers.
    report: Replica | None = None
    report_due: Millis = LONG_AGO
    # `note` has what the last note said: the version that we lack, the last term whose writes we
    # may lack, and whether the age of our copy is known.
    note: tuple[Version | None, Term, bool] = (None, NO_TERM, False)
    note_due: Millis = LONG_AGO
    provenance: Provenance | None = None


class State(Frozen):
    now: Millis  # Of the last step.
    began: Millis  # When this run began.
    peers: tuple[Peer, ...]

    # On disk.
    held: Lineage | None  # The last version installed in the live files or taken of them.
    received: Lineage | None  # Fetched, not installed yet.
    known: Version | None  # The newest version ever heard of.
    provenance: Provenance
    lag: LagRecord
    terms: Terms

    # Of this run.
    live: Live
    had: Had
    leadership: Leadership
    sent: Sent
    job: Job = Job()
    torn: bool = False  # The held version can no longer be rebuilt from this disk.
    claims: tuple[Claim, ...] = ()  # About versions that we may yet install.
    consent: Consent = Consent()
    restoring: AskRestore | None = None  # Is answered when it is done.
    shares_with: tuple[Name, ...] = ()  # Members whose live files are ours, too.
    warned: tuple[Warned, ...] = ()

    @property
    def role(self) -> Role:
        had = self.had
        if had.preparing is not None:
            return Role.PREPARING
        if had.flushing is not None:
            return Role.FLUSHING
        if not self.writes:
            return Role.ELECTED if self.leads else Role.STANDBY
        return Role.STOPPED if had.update.stopped or had.flushed or had.refused else Role.WRITING

    @property
    def leads(self) -> bool:
        return self.had.update.leads

    @property
    def writes(self) -> bool:
        """A scheduler was started on the live files in the current leadership."""
        return self.had.update.leads and self.had.update.started

    @property
    def orphaned(self) -> bool:
        """HAD is away, but a scheduler may still write to the live files."""
        return self.now < self.had.away_until

    @property
    def clean(self) -> bool:
        """The live files are known to equal the held version."""
        return self.live.looked and not self.live.dirty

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
    """The state while one step changes it, and the effects so far. It never leaves that step.

    A function that takes a Draft may change it; one that takes a State only reads.
    """

    effects: tuple[Effect, ...] = ()  # Its only own field: `decision` cuts off the last one.

    @classmethod
    def of(cls, state: State) -> Self:
        return cls(*astuple(state))

    def decision(self) -> Decision:
        return Decision(State(*astuple(self)[:-1]), self.effects)

    def do(self, *effects: Effect) -> None:
        self.effects += effects

    def tell(self, matter: Matter, words: str, version: Version | None = None) -> None:
        """A line for the log."""
        self.do(Emit(matter, words, version))

    def warn(self, matter: Matter, words: str, version: Version | None = None) -> None:
        self.do(Emit(matter, words, version, warning=True))

    def update_peer(self, peer: Peer) -> None:
        self.peers = tuple([peer if one.name == peer.name else one for one in self.peers])
