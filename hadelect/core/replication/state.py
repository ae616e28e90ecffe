"""This file defines the replication daemon's settings (`ReplicationRules`), and all that it knows
between two events (`State`), such as its held version, who leads, and what its peers report.

`State` is the daemon's memory, not the scheduler's files. policy.py explains the words that the
comments use.
"""

from enum import Enum
from functools import cached_property
from typing import Self

from hadelect.core.frozen import Frozen, astuple, frozen_struct
from hadelect.core.replication.effects import Effect, Emit, Matter, Work
from hadelect.core.replication.events import Advert, AskRestore, Failure, LeaderUpdate, Warned
from hadelect.core.replication.records import LONG_AGO, LagRecord, Provenance
from hadelect.core.replication.versions import Lineage, Replica, Version
from hadelect.core.vocabulary import NO_TERM, TERM_STRIDE, Millis, Name, Term

SILENT_MS = Millis(3_000)

# --- Rules: the head nodes, and the times ---


@frozen_struct
class ReplicationRules:
    """ReplicationRules holds the settings that the replication daemon's decisions depend on: this
    head node's name, the list of all head nodes, and times such as REPLICATION_MAX_LAG, in
    milliseconds.
    """

    # `me` is this machine's entry in HAD_LIST. Replication daemons know each other by these
    # entries.
    me: Name
    # `members` lists the head nodes in the order of HAD_LIST. Witnesses are left out, because they
    # have no copy.
    members: tuple[Name, ...]
    # `term_offsets` has the term offset of each head node, as in PoolSettings. If it is empty, each
    # head node's offset is its index in `members`.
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
    # `slow_beat_ms` is the time between two adverts of a standby, and between two reports of the
    # lag.
    slow_beat_ms: Millis = Millis(1_000)
    silent_ms: Millis = SILENT_MS  # A peer that is silent for `silent_ms` is out of reach.
    # `patience_ms` is how long a new leader waits for its peers' answers.
    patience_ms: Millis = Millis(2_000)
    note_ms: Millis = Millis(10_000)  # `note_ms` is the time between two notes for the next run.
    # `young_ms` is how long a daemon that has just started waits for its peers. The daemon also
    # waits this long for a HAD that is not connected, and for a new leader.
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
        """Return the remainder, modulo TERM_STRIDE, of all terms that this head node may lead."""
        return next(
            term_offset for term_offset, name in self._by_term_offset.items() if name == self.me
        )

    def leader_of(self, term: Term) -> Name | None:
        """Return the only head node that may lead `term`, or None if it is no longer in the pool.

        Each head node has its own remainder modulo TERM_STRIDE, so a term identifies its leader.
        """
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
    """An Activity says what the replication daemon is doing at the moment, such as keeping a
    standby's copy up to date, preparing a start, or taking versions on the leader.
    """

    STANDBY = "standby"  # The daemon keeps its copy up to date.
    ELECTED = "elected"  # The head node leads, and may start its scheduler at any moment.
    PREPARING = "preparing"  # HAD waits until the newest state is in the live files.
    WRITING = "writing"  # The scheduler runs, and its writes become versions.
    STOPPED = "stopped"  # The head node still leads, but its scheduler has ended.
    FLUSHING = "flushing"  # HAD waits until another head node has the last writes.


@frozen_struct
class Peer:
    """A Peer holds what this daemon knows of the replication daemon on another head node: whether
    it is connected, its last status message and when that came, and how often downloads from it
    have failed.
    """

    name: Name
    up: bool = False  # `up` means that the stream to the peer is open.
    trouble: str = "not reached yet"  # `trouble` says why the stream is not open.
    # `heard_at` is when the peer's last advert arrived. If none has arrived yet, it is when the
    # stream opened.
    heard_at: Millis = LONG_AGO
    # `usual` is the shortest time from an advert's `sent_at` to its arrival on this stream. It
    # includes the offset between the two clocks.
    usual: Millis | None = None
    advert: Advert | None = None  # `advert` is None until the first advert comes on this stream.
    asked: int = 0  # `asked` is the highest `asks` that the peer has sent on this stream.
    owed: bool = False  # `owed` means that the peer must get an advert at once.
    avoid_until: Millis = LONG_AGO  # Nothing is fetched from the peer before `avoid_until`.
    failures: int = 0  # `failures` counts the transfers from the peer that have failed in a row.
    # The message of the last failure. A repeat of the same kind does not replace it, because its
    # numbers differ, and each attempt would be a line of the log.
    because: str = ""
    failed_by: tuple[Failure, int | None] | None = None  # With the errno.


@frozen_struct
class Live:
    """Live holds what the daemon knows of the scheduler's files in STATE_FILE: whether they differ
    from the held version, whether they are missing, and when they must next be compared with that
    version.
    """

    # `scanned` means that the daemon has compared all files with `held` since it started. While no
    # scheduler runs here, that comparison must be later than the last write.
    scanned: bool = False
    dirty: bool = False  # `dirty` means that the files differ from `held`, or may differ.
    due: bool = False  # `due` means that it is time for a snapshot.
    # `touched` means that the files were written since the running work began.
    touched: bool = False
    missing: str = ""  # `missing` is a message if files that once existed are missing or empty.
    # `other_directory` means that the files are in another directory than the one that had `held`,
    # usually because a disk was mounted or unmounted.
    other_directory: bool = False
    checked_at: Millis = LONG_AGO  # Every write before `checked_at` has been noticed.
    idle: bool = False  # `idle` means that a check after the last new version has found no write.
    scan_due: Millis = LONG_AGO  # `scan_due` is when the next full comparison is due.
    # Changes before `cut_before` are treated as damage from a power cut. The field is set only from
    # a reboot until the first Scan.
    cut_before: Millis | None = None


@frozen_struct
class Preparing:
    """Preparing holds the progress of HAD's request to make the files ready for a start of the
    scheduler. It has the deadline for the peers to report their versions, the peers from which a
    download has failed, and any failure that forbids the start.
    """

    id: int
    ask: int  # `ask` is the value of `asks` that the peers must echo.
    until: Millis  # `until` is the deadline for the peers' answers.
    # `before` is the id of the last work that began before the Prepare. A failure of that work does
    # not fail the Prepare, because the work is tried again.
    before: int = 0
    without: tuple[Name, ...] = ()  # `without` names the peers from which a fetch has failed.
    because: str = ""  # `because` says why the last of those fetches failed.
    # `broken` says why work on our own files has failed. The Prepare is then refused.
    broken: str = ""
    # `snapped` means that the snapshot of the last scheduler's writes is done, or has failed.
    snapped: bool = False


@frozen_struct
class Flushing:
    """Flushing holds the progress of HAD's request to copy the ended scheduler's last writes to
    another head node. It says who must get them (`successor`), when the request came, and whether
    they are recorded as a version yet (`snapped`).
    """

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
    """Had holds what the replication daemon knows from the HAD on this machine: who leads, whether
    the scheduler runs here, and any unanswered request to prepare a start or to copy the last
    writes.
    """

    update: LeaderUpdate = LeaderUpdate(None)
    # `named` is the last term that HAD has reported on this connection. A term of this head node is
    # recorded only after its scheduler was started. We trust HAD's word that a term has ended only
    # up to this term.
    named: Term = NO_TERM
    # `away_until` is set while HAD is not connected. Until that instant HAD may come back, and this
    # head node may still lead.
    away_until: Millis = LONG_AGO
    preparing: Preparing | None = None
    # `refused` says why the last Prepare of this term was refused, so that the reason is logged
    # only once.
    refused: str = ""
    # `given_up` is the version that the last Prepare reported as lost.
    given_up: Version | None = None
    flushing: Flushing | None = None
    # `flushed` means that the scheduler is dead, and its last write is in `held`.
    flushed: bool = False


@frozen_struct
class Job:
    """A Job holds the work on files that is running now, such as a comparison or a download. It
    also says how often such work has failed in a row, why, and when to try again.
    """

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
    # `saved_at` has the times of the last few installations that made a saved copy.
    saved_at: tuple[Millis, ...] = ()
    # `whole` is the last version from before a deletion of the state. It is set only if the held
    # version was taken in the middle of that deletion.
    whole: Version | None = None


@frozen_struct
class Consent:
    """Consent holds the risks that an operator has accepted with `hadelect state accept`.

    Each field is the reason that the operator gave, or "" if that risk is not accepted.
    """

    loss: str = ""  # `loss` lets the next start go on although changes are lost.
    empty: str = ""  # `empty` lets the next start go on without a state.
    # `unsaved` allows once to replace files although there is no room for a saved copy.
    unsaved: str = ""


@frozen_struct
class Terms:
    """The terms that the replication daemon remembers."""

    # `last_start` is the highest term in which a scheduler may have written. It never falls.
    last_start: Term = NO_TERM
    # `unstarted` is the last term that this head node led without starting a scheduler. The voters
    # may have a mark for that term. But HAD has been connected all the time, so we know that
    # nothing was started.
    unstarted: Term = NO_TERM
    # `planned_end` is our own last term whose scheduler was stopped on purpose.
    planned_end: Term = NO_TERM
    yielded: Term = NO_TERM  # Our last term that has ended because it met an older leader.


@frozen_struct
class Writer:
    """Writer records whether the pool has a leader whose scheduler may be writing, and if not,
    since when.

    The lag of a copy does not grow while no scheduler writes.
    """

    exists: bool = False  # `exists` means that the pool has a leader that may write.
    lost_at: Millis = LONG_AGO  # If there is no such leader, `lost_at` says since when.
    # `end_seen` means that the last term is known to have ended at `lost_at`. Otherwise `lost_at`
    # may be just the time at which this daemon started.
    end_seen: bool = False
    # `own_end` is when our last scheduler ended. It is LONG_AGO if this run has not seen that.
    own_end: Millis = LONG_AGO


class Source(Enum):
    """A Source says who has stated that a version had all writes at a certain time: the present
    leader, a leader whose term or scheduler has ended, or a standby that only repeats what it has
    heard.
    """

    LEADER = "leader"  # The leader said it while its scheduler could write.
    LAST_LEADER = "last leader"  # The last leader said it after its term.
    FINAL = "final"  # The leader said it after it had seen its scheduler end for good.
    HEARSAY = "hearsay"  # Another head node passed it on second-hand.


@frozen_struct
class LagProof:
    """A LagProof records until when the version `lineage` had all writes, according to a message of
    `peer`.

    The proof shortens the lag of this head node as soon as that version is installed here. All
    times are on the local clock.
    """

    peer: Name
    lineage: Lineage
    complete_at: Millis  # At `complete_at`, `lineage` had all that the peer had.
    # At `current_at`, `lineage` had all of the pool's state, unless somebody led after `knows`.
    current_at: Millis
    knows: Term  # `knows` is the last term that `current_at` takes into account.
    source: Source


@frozen_struct
class Sent:
    """Sent holds the replication daemon's last status message to its peers, its last report to HAD,
    and the last records that it wrote to disk. With these, and the times at which the next ones are
    due, the daemon knows when to send or write again.
    """

    advert: Advert | None = None  # `advert` is stored without its ages and `echoes`.
    advert_due: Millis = LONG_AGO
    asks: int = 0  # `asks` counts how often we have asked the peers for a fresh advert.
    report: Replica | None = None
    report_due: Millis = LONG_AGO
    # `note` has what the last note said: the version that we lack, the last term whose writes we
    # may lack, and whether the age of our copy is known.
    note: tuple[Version | None, Term, bool] = (None, NO_TERM, False)
    note_due: Millis = LONG_AGO
    provenance: Provenance | None = None


class State(Frozen):
    """State holds all that the replication daemon knows between two events, such as the held
    version, whether the files have changed, who leads, what the peers report, and the running work.

    It is the daemon's memory, not the scheduler's files.
    """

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
    # `held_is_damaged` means that this disk has lost a part of the held version. Only a peer can
    # supply that version again.
    held_is_damaged: bool = False
    # `proofs` are about versions that are not installed here yet.
    proofs: tuple[LagProof, ...] = ()
    consent: Consent = Consent()
    # `restoring` is an operator's `state restore` or `state adopt` that is not answered yet.
    restoring: AskRestore | None = None
    # `shares_with` lists the head nodes that use the same live files as we do, on a shared disk.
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
        """Return whether this head node leads, and has started its scheduler since it was elected.
        The scheduler may have ended again.
        """
        return self.had.update.leads and self.had.update.started

    @property
    def awaits_had(self) -> bool:
        """Return whether the local HAD is not connected, but is still expected to connect at any
        moment.

        During this time a scheduler may still be writing to the files here, although the daemon
        knows of none.
        """
        return self.now < self.had.away_until

    @property
    def clean(self) -> bool:
        """Return whether the scheduler's files are known to equal the last version that was taken
        or installed here.
        """
        return self.live.scanned and not self.live.dirty

    @property
    def version(self) -> Version | None:
        """Return the last version that was taken or installed on this head node, or None if there
        is none.
        """
        return self.held.version if self.held else None

    def peer(self, name: Name) -> Peer | None:
        return next((peer for peer in self.peers if peer.name == name), None)


@frozen_struct
class Decision:
    """A Decision is what the replication daemon's `step` function returns for one event: the next
    state, and the effects to carry out.
    """

    state: State
    effects: tuple[Effect, ...] = ()


class Draft(State, frozen=False):
    """A Draft is a mutable copy of the replication daemon's State, on which the handlers of one
    event work. It also collects their effects.

    `step` freezes the Draft again before it returns. A function that takes a Draft may change it,
    and a function that takes a State only reads.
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
        """Add these effects to the result of the step."""
        self.effects += effects

    def tell(self, matter: Matter, words: str, version: Version | None = None) -> None:
        """Add an effect that writes `words` to the log. `matter` is the message's category, and
        `version` is the version that it is about.
        """
        self.do(Emit(matter, words, version))

    def warn(self, matter: Matter, words: str, version: Version | None = None) -> None:
        self.do(Emit(matter, words, version, warning=True))

    def update_peer(self, peer: Peer) -> None:
        self.peers = tuple([peer if one.name == peer.name else one for one in self.peers])
