"""The rules of one replication daemon (configuration and constants), and all that it knows."""

from collections.abc import Callable
from functools import cached_property
from typing import Self

from hadelect.core.frozen import dataclass, replace
from hadelect.core.replication.effects import Effect, Work
from hadelect.core.replication.events import Advert, AskRestore, Told, Warned
from hadelect.core.versions import Line, Replica, Version
from hadelect.core.vocabulary import NO_TERM, TERM_STRIDE, Millis, Name, Term

# --- Rules: the members, and the times ---


@dataclass(frozen=True)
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
    soon_ms: Millis = Millis(10_000)  # From a controllee's start to one full comparison.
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

LONG_AGO = Millis(-(10**12))


@dataclass(frozen=True, slots=True)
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


@dataclass(frozen=True, slots=True)
class Live:
    """Our knowledge of the live files."""

    looked: bool = False  # Compared fully in this run, and after the last write on a standby.
    dirty: bool = False  # They differ from `held`, or may.
    due: bool = False  # It is time for a snapshot.
    touched: bool = False  # Written to since the work under way began.
    missing: str = ""  # A message if files that once existed are missing or empty.


@dataclass(frozen=True, slots=True)
class Preparing:
    """A running Prepare: the new leader waits for its state."""

    id: int
    ask: int  # The value of `asks` that the peers must echo.
    until: Millis  # The deadline for their answers.
    before: int = 0  # The id of the last earlier work; if that fails, it is retried.
    without: tuple[Name, ...] = ()  # The peers from which a fetch failed …
    because: str = ""  # … the last of them for this reason.
    broken: str = ""  # Why our own store could not restore the held version.
    snapped: bool = False  # The snapshot of the last controllee's writes is done, or failed.


@dataclass(frozen=True, slots=True)
class Flushing:
    """A running Flush: the leader waits until another member has its last writes."""

    id: int
    term: Term
    successor: Name | None
    since: Millis
    before: int  # The id of the last earlier work, which may lack the last write.
    snapped: bool = False  # The last write is in `held`.


@dataclass(frozen=True, slots=True)
class Consent:
    """An operator's reasons to accept a loss or an empty state at the next start; or empty."""

    loss: str = ""
    empty: str = ""


@dataclass(frozen=True, slots=True)
class Claim:
    """A peer's statement that `line` had all of the leader's state at `at` (on our clock)."""

    line: Line
    at: Millis
    knows: Term  # The highest term that the peer knew to have had a leader.
    leader: bool  # It led when it said so.


@dataclass(frozen=True, slots=True)
class Fork:
    """Our copy went on under a new leadership. Some peers may still have writes that it lacks."""

    at: Millis  # The copy had all writes of earlier leaders up to this instant.
    seen_at: Millis  # When we learned of the new leadership.
    peers: tuple[Name, ...]  # They have not been seen with a version of it, or of a later one.


@dataclass(frozen=True, slots=True)
class State:
    now: Millis  # Of the last step.
    began: Millis  # When this run began.
    peers: tuple[Peer, ...]
    held: Line | None = None  # The last version installed in the live files or taken of them.
    torn: bool = False  # The held version can no longer be rebuilt from this disk.
    known: Version | None = None  # The newest version ever heard of.
    # Our term in which the live files were last written. They are then authoritative, and their
    # changes are our next version. NO_TERM: they are a copy.
    author: Term = NO_TERM
    wrote: Term = NO_TERM  # Our last leadership, if all that we wrote in it is still here.
    told: Told = Told(None)  # HAD's last message.
    named: bool = False  # HAD has named a leader since it connected, so it will see its end.
    flushed: bool = False  # The controllee is dead, and its last write is in `held`.
    live: Live = Live()
    received: Line | None = None  # Fetched, not installed yet.
    work: Work | None = None  # The running work.
    since: Millis = LONG_AGO  # When it began.
    unwanted: bool = False  # It was cancelled.
    serial: int = 0  # The id of the last work of this run.
    again_at: Millis = LONG_AGO  # No work on our own files before then …
    failures: int = 0  # … because so many pieces in a row failed, …
    trouble: str = ""  # … for this reason.
    look_due: Millis = Millis(0)  # REPLICATION_INTERVAL.
    kept: tuple[Millis, ...] = ()  # When lines were set aside here lately.
    preparing: Preparing | None = None
    flushing: Flushing | None = None
    consent: Consent = Consent()
    emptied: str = ""  # The reason of the consent, if the controllee was started without state.
    # The live files began empty, so they do not continue `held`. Unlike the consent, this lasts
    # until they are a version or are replaced.
    began_empty: bool = False
    given_up: Version | None = None  # The last Prepare reported this version as lost.
    restoring: AskRestore | None = None  # Is answered when it is done.
    asks: int = 0  # Counts our questions to the peers.
    verified_at: Millis = LONG_AGO  # The leader's live state was in our `held` then.
    verified_in: Term = NO_TERM  # The term whose leader said so; a later one may correct it.
    # A leader after `verified_in` may have writes from this instant on that our copy lacks: no peer
    # is known to have a version that we took since, or a peer named in `forks` has led.
    forked_at: Millis | None = None
    forks: tuple[Fork, ...] = ()  # Of the last leaderships, oldest first.
    saved_at: Millis = LONG_AGO  # All that our own controllees wrote by then is in `held`.
    # HAD is not connected. This member may still lead, and HAD may come back until this instant.
    orphaned_until: Millis = LONG_AGO
    left_at: Millis = LONG_AGO  # Our last controllee was gone then, and nobody led after it.
    slept_at: Millis = LONG_AGO  # We were frozen after that, …
    woke_at: Millis = LONG_AGO  # … until then.
    led: bool = False  # The pool has a leader that may write.
    lost_at: Millis = LONG_AGO  # Otherwise: since when it has none. The lag stands still.
    ended: bool = False  # `lost_at` is a known end of a leadership, not just this run's start.
    # The highest term that another member leads or has led, or that we led before our store was
    # lost.
    others: Term = NO_TERM
    rumour: tuple[Term, Millis] = (NO_TERM, LONG_AGO)  # A term of ours that peers know, since when.
    ours: Term = NO_TERM  # The highest that we were told to lead in this run.
    unused: Term = NO_TERM  # Our last leadership that HAD ended without starting a controllee.
    synced: bool = False  # This run has followed a leader, or led, so it has missed nothing.
    claims: tuple[Claim, ...] = ()  # About versions that we may yet install.
    vouched: Claim | None = None  # The best claim of a non-leader about a version in `held`.
    beat_due: Millis = LONG_AGO
    report_due: Millis = LONG_AGO
    note_due: Millis = LONG_AGO
    announced: Advert | None = None  # The last advert, without ages and `echoes`.
    reported: Replica | None = None
    warned: tuple[Warned, ...] = ()
    # The last note: the version that we lack, `others`, and whether the copy's age is known.
    noted: tuple[Version | None, Term, bool] = (None, NO_TERM, False)
    refused: str = ""  # Why the last Prepare of this leadership failed: said once.

    @property
    def leads(self) -> bool:
        return self.told.leads

    @property
    def writes(self) -> bool:
        """A controllee was started on the live files in the current leadership."""
        return self.told.leads and self.told.started

    @property
    def runs(self) -> bool:
        """That controllee still runs, as far as we know: HAD is not preparing a restart."""
        return self.writes and self.preparing is None and not self.refused

    @property
    def orphaned(self) -> bool:
        """HAD is away, but a controllee may still write to the live files."""
        return self.now < self.orphaned_until

    @property
    def accepts_empty(self) -> str:
        """The operator's reason why the controllee may run without state; empty if it may not."""
        return self.emptied or self.consent.empty

    @property
    def version(self) -> Version | None:
        return self.held.version if self.held else None

    def peer(self, name: Name) -> Peer | None:
        return next((peer for peer in self.peers if peer.name == name), None)

    def with_peer(self, peer: Peer) -> Self:
        peers = tuple([peer if one.name == peer.name else one for one in self.peers])
        return replace(self, peers=peers)


@dataclass(frozen=True, slots=True)
class Decision:
    state: State
    effects: tuple[Effect, ...] = ()

    def then(self, go_on: Callable[[State], "Decision"]) -> "Decision":
        """Chain the next decision to this one."""
        after = go_on(self.state)
        return Decision(after.state, self.effects + after.effects) if self.effects else after
