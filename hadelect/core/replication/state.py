"""This file defines the rules of one replication daemon, and all that the daemon knows.

The rules are its configuration and its constants.
"""

from enum import Enum
from functools import cached_property
from typing import Self

from hadelect.core.frozen import Frozen, astuple, frozen_struct
from hadelect.core.replication.effects import Effect, Emit, Matter, Work
from hadelect.core.replication.events import Advert, AskRestore, LeaderUpdate, Warned
from hadelect.core.replication.records import LONG_AGO, LagRecord, Provenance
from hadelect.core.replication.versions import Lineage, Replica, Version
from hadelect.core.vocabulary import NO_TERM, TERM_STRIDE, Millis, Name, Term

# --- Rules: the members, and the times ---


@frozen_struct
class ReplicationRules:
    """The rules name the members and set the times. Durations are in milliseconds."""

    # `me` is this machine's entry in HAD_LIST. Daemons know each other by their members' names.
    me: Name
    # `members` lists the pool's members in their order, without witnesses, which have no state.
    members: tuple[Name, ...]
    # `term_offsets` has the seat of each member, as in PoolSettings. If it is empty, the seats
    # follow the
    # order of `members`.
    term_offsets: tuple[int, ...] = ()
    # `interval_ms` is REPLICATION_INTERVAL, the time between two full comparisons.
    interval_ms: Millis = Millis(300_000)
    # `max_lag_ms` is REPLICATION_MAX_LAG. A start loses more than this only with consent.
    max_lag_ms: Millis = Millis(300_000)
    flush_ms: Millis = Millis(30_000)  # `flush_ms` is REPLICATION_FLUSH_TIMEOUT.
    # `compares_in_background` means that versions need not wait for the periodic comparison.
    compares_in_background: bool = False

    # The protocol fixes the following times.
    beat_ms: Millis = Millis(500)  # `beat_ms` is the time between two adverts of a leader.
    # `slow_beat_ms` is the time between two adverts of other members, and between two reports of
    # the lag.
    slow_beat_ms: Millis = Millis(1_000)
    silent_ms: Millis = Millis(3_000)  # A peer that is not heard for `silent_ms` is out of reach.
    # `patience_ms` is how long a new leader waits for its peers' answers.
    patience_ms: Millis = Millis(2_000)
    note_ms: Millis = Millis(10_000)  # `note_ms` is the time between two notes for the next run.
    # `young_ms` is how long a new daemon waits to hear all its peers.
    young_ms: Millis = Millis(5_000)
    # `soon_ms` is the time from a scheduler's start to one full comparison.
    soon_ms: Millis = Millis(10_000)
    # `retry_ms` is the wait after a failure. It doubles with each further failure.
    retry_ms: Millis = Millis(500)
    retry_longest_ms: Millis = Millis(10_000)  # `retry_longest_ms` is the limit of that wait.

    @cached_property
    def peers(self) -> tuple[Name, ...]:
        return tuple(name for name in self.members if name != self.me)

    @cached_property
    def _by_term_offset(self) -> dict[int, Name]:
        term_offsets = self.term_offsets or range(len(self.members))
        return dict(zip(term_offsets, self.members, strict=True))

    @property
    def term_offset(self) -> int:
        """Return the seat of this member."""
        return next(
            term_offset for term_offset, name in self._by_term_offset.items() if name == self.me
        )

    def leader_of(self, term: Term) -> Name | None:
        """Return the only member that may lead this term. The term's remainder is its seat."""
        return self._by_term_offset.get(term % TERM_STRIDE)

    def wrote(self, version: Version) -> bool:
        """Return whether that version was taken on this member."""
        return self.leads(version.term)

    def leads(self, term: Term) -> bool:
        """Return whether that term is one of this member's."""
        return self.leader_of(term) == self.me


# --- State ---
#
# The state is frozen and hashable, like the election's: it can be diffed, replayed and searched.


class Activity(Enum):
    """The role says what the daemon is doing for its member."""

    STANDBY = "standby"  # The daemon keeps its copy up to date.
    ELECTED = "elected"  # The member leads, and may start its scheduler at any moment.
    PREPARING = "preparing"  # HAD waits until the newest state is in the live files.
    WRITING = "writing"  # The scheduler runs, and its writes become versions.
    STOPPED = "stopped"  # The member still leads, but its scheduler has ended.
    FLUSHING = "flushing"  # HAD waits until another member has the last writes.


@frozen_struct
class Peer:
    """This is what we last heard of another replication daemon."""

    name: Name
    up: bool = False  # `up` means that the stream to the peer is open.
    trouble: str = "not reached yet"  # `trouble` says why the stream is not open.
    # `heard_at` is when the peer was last heard. If it has said nothing yet, this is when its
    # stream opened.
    heard_at: Millis = LONG_AGO
    # `usual` is the shortest time from `sent_at` to arrival on this stream.
    usual: Millis | None = None
    advert: Advert | None = None  # `advert` is None until the first advert comes on this stream.
    asked: int = 0  # `asked` is the highest `asks` that the peer has sent on this stream.
    owed: bool = False  # `owed` means that the peer must get an advert at once.
    avoid_until: Millis = LONG_AGO  # Nothing is fetched from the peer before `avoid_until`.
    failures: int = 0  # `failures` counts the transfers from the peer that have failed in a row.
    # `because` is the message of the last failure. A repeat that differs only in digits does not
    # replace it.
    because: str = ""


@frozen_struct
class Live:
    """This is what we know of the live files."""

    # `looked` means that the files were compared fully in this run. On a standby, that comparison
    # must be later than the last write.
    scanned: bool = False
    dirty: bool = False  # `dirty` means that the files differ from `held`, or may differ.
    due: bool = False  # `due` means that it is time for a snapshot.
    # `touched` means that the files were written since the running work began.
    touched: bool = False
    missing: str = ""  # `missing` is a message if files that once existed are missing or empty.
    # `other_directory` means that the files are not where `held` was, because another disk is
    # mounted.
    other_directory: bool = False
    checked_at: Millis = LONG_AGO  # Every write before `checked_at` has been noticed.
    idle: bool = False  # `idle` means that a check after the last new version has found no write.
    scan_due: Millis = LONG_AGO  # `scan_due` is when the next full comparison is due.
    # Changes before `cut_before` count as those of a power cut. The field is set only until the
    # first Scan after a reboot.
    cut_before: Millis | None = None


@frozen_struct
class Preparing:
    """This describes a running Prepare, in which the new leader waits for its state."""

    id: int
    ask: int  # `ask` is the value of `asks` that the peers must echo.
    until: Millis  # `until` is the deadline for the peers' answers.
    # `before` is the id of the last work that began before the Prepare. If that work fails, it is
    # retried.
    before: int = 0
    without: tuple[Name, ...] = ()  # `without` names the peers from which a fetch has failed.
    because: str = ""  # `because` says why the last of those fetches failed.
    broken: str = ""  # `broken` says why our own store could not restore the held version.
    # `snapped` means that the snapshot of the last scheduler's writes is done, or has failed.
    snapped: bool = False


@frozen_struct
class Flushing:
    """This describes a running Flush. The leader waits until another member has its last writes."""

    id: int
    term: Term
    successor: Name | None
    since: Millis
    # `before` is the id of the last work that began before the Flush. That work may lack the last
    # write.
    before: int
    snapped: bool = False  # `snapped` means that the last write is in `held`.
    patience_ms: Millis | None = None  # `patience_ms` has the same meaning as in Flush.


@frozen_struct
class Had:
    """This is what our own HAD said last, and what it waits for."""

    update: LeaderUpdate = LeaderUpdate(None)
    # `named` is the last term that HAD reported on this connection. Our own term counts only after
    # a start. We trust HAD's word that a leadership has ended only up to this term.
    named: Term = NO_TERM
    # `away_until` is set while HAD is not connected. Until that instant HAD may come back, and this
    # member may still lead.
    away_until: Millis = LONG_AGO
    preparing: Preparing | None = None
    # `refused` says why the last Prepare of this leadership failed, so that the reason is logged
    # only once.
    refused: str = ""
    # `given_up` is the version that the last Prepare reported as lost.
    given_up: Version | None = None
    flushing: Flushing | None = None
    # `flushed` means that the scheduler is dead, and its last write is in `held`.
    flushed: bool = False


@frozen_struct
class Job:
    """This describes the work on files: the piece that runs, and how the last pieces went."""

    work: Work | None = None
    since: Millis = LONG_AGO  # `since` is when the work began.
    covers: Millis = LONG_AGO  # The work includes all writes before `covers`.
    unwanted: bool = False  # `unwanted` means that the work was cancelled.
    percent: int | None = None  # `percent` says how far the work is, if it is a long Fetch.
    serial: int = 0  # `serial` is the id of the last work of this run.
    again_at: Millis = LONG_AGO  # No work on our own files begins before `again_at`.
    failures: int = 0  # `failures` counts the pieces of work that have failed in a row.
    trouble: str = ""  # `trouble` says why the last piece failed.
    # `lacks_room` means that the last failed piece had no room to save what it replaces.
    lacks_room: bool = False
    # `saved_at` says when the last few installations saved something.
    saved_at: tuple[Millis, ...] = ()
    # `whole` is the last version before a deletion, if the held one was taken in the middle of it.
    whole: Version | None = None


@frozen_struct
class Consent:
    """Each field is the reason that an operator gave for a consent, or "" without that consent."""

    loss: str = ""  # `loss` lets the next start lack changes.
    empty: str = ""  # `empty` lets the next start go on without a state.
    unsaved: str = ""  # `unsaved` lets the next replacement go on if there is no room to save.


@frozen_struct
class Terms:
    """This records the leaderships in which a scheduler ran, as far as we know (terms.py)."""

    # `last_start` is the highest term in which a scheduler may have written. It never falls.
    last_start: Term = NO_TERM
    # `unstarted` is our own last term in which HAD has started nothing. Its mark may be stored
    # already, but we know better, because HAD has been connected all the time.
    unstarted: Term = NO_TERM
    # `planned_end` is our own last term whose scheduler was stopped on purpose.
    planned_end: Term = NO_TERM


@frozen_struct
class Writer:
    """This records whether somebody may be writing. The lag stands still while nobody is."""

    exists: bool = False  # `exists` means that the pool has a leader that may write.
    lost_at: Millis = LONG_AGO  # If there is no such leader, `lost_at` says since when.
    # `end_seen` means that `lost_at` is a known end of a leadership, not just the start of this
    # run.
    end_seen: bool = False
    # `own_end` is when our last scheduler was gone, if this run saw that.
    own_end: Millis = LONG_AGO


class Source(Enum):
    """A source tells who has said how current a version is."""

    LEADER = "leader"  # The leader said it while its scheduler could write.
    LAST_LEADER = "last leader"  # The leader said it after its leadership.
    FINAL = "final"  # The leader said it after it had seen its scheduler end for good.
    HEARSAY = "hearsay"  # Another member passed it on.


@frozen_struct
class LagProof:
    """A claim is what a peer's advert proves once we hold `lineage`. Times are on our clock."""

    peer: Name
    lineage: Lineage
    complete_at: Millis  # At `complete_at`, `lineage` had all that the peer had.
    # At `current_at`, `lineage` had all of the pool's state, unless somebody led after `knows`.
    current_at: Millis
    knows: Term  # `knows` is the last leadership that `current_at` takes into account.
    source: Source


@frozen_struct
class Sent:
    """This is what the peers, HAD and the disk were told last, and when they are told again."""

    advert: Advert | None = None  # `advert` is stored without its ages and `echoes`.
    advert_due: Millis = LONG_AGO
    asks: int = 0  # `asks` counts our questions to the peers.
    report: Replica | None = None
    report_due: Millis = LONG_AGO
    # `note` has what the last note said: the version that we lack, the last term whose writes we
    # may lack, and whether the age of our copy is known.
    note: tuple[Version | None, Term, bool] = (None, NO_TERM, False)
    note_due: Millis = LONG_AGO
    provenance: Provenance | None = None


class State(Frozen):
    now: Millis  # `now` is the time of the last step.
    began: Millis  # `began` is when this run began.
    peers: tuple[Peer, ...]

    # These fields are on disk, too.
    # `held` is the last version that was installed in the live files or taken of them.
    held: Lineage | None
    received: Lineage | None  # `received` is a version that is fetched, but not installed yet.
    known: Version | None  # `known` is the newest version that we have ever heard of.
    provenance: Provenance
    lag: LagRecord
    terms: Terms
    # `unflushed` is the term of a planned stop whose last writes may be missing in the state on
    # which our scheduler started (unflushed.py).
    unflushed: Term

    # These fields last only for this run.
    live: Live
    had: Had
    writer: Writer
    sent: Sent
    job: Job = Job()
    # `torn` means that the held version can no longer be rebuilt from this disk.
    held_is_damaged: bool = False
    proofs: tuple[LagProof, ...] = ()  # `proofs` are about versions that we may still install.
    consent: Consent = Consent()
    # `restoring` is an operator's request, which is answered when it is done.
    restoring: AskRestore | None = None
    # `shares_with` names the members whose live files are also ours.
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
        """Return whether a scheduler was started on the live files in the current leadership."""
        return self.had.update.leads and self.had.update.started

    @property
    def awaits_had(self) -> bool:
        """Return whether HAD is away, but a scheduler may still write to the live files."""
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
    """A draft is the state while one step changes it, together with the effects so far.

    It never leaves that step.

    A function that takes a Draft may change it; one that takes a State only reads.
    """

    # `effects` must stay the only field that Draft adds, because `decision` cuts off the last
    # field.
    effects: tuple[Effect, ...] = ()

    @classmethod
    def of(cls, state: State) -> Self:
        return cls(*astuple(state))

    def decision(self) -> Decision:
        return Decision(State(*astuple(self)[:-1]), self.effects)

    def do(self, *effects: Effect) -> None:
        self.effects += effects

    def tell(self, matter: Matter, words: str, version: Version | None = None) -> None:
        """Add a line to the log."""
        self.do(Emit(matter, words, version))

    def warn(self, matter: Matter, words: str, version: Version | None = None) -> None:
        self.do(Emit(matter, words, version, warning=True))

    def update_peer(self, peer: Peer) -> None:
        self.peers = tuple([peer if one.name == peer.name else one for one in self.peers])
