"""The versions of the scheduler's state, and the functions that compare them.

A Lineage is a version together with its ancestry: the last version of each earlier term that it was
made from. So two lineages can be compared without any other history. There are three comparisons:

1. `newer` compares only the term and the sequence number.
2. `contains` says whether one version is an ancestor of the other. A newer version need not contain
   an older one, because two leaders may have gone on from the same version.
3. `continues` also demands that only schedulers made the changes in between, and no restore, edit
   or deletion. Only then can one version replace the other without any loss.

Only the leader of a term writes the versions of that term. But in mode none, a term may be used
twice, so a lineage also has the id of each store that wrote it (see `within`).
"""

import hashlib
from collections.abc import Iterable
from enum import Enum
from typing import NamedTuple

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.reported_fault import NO_FAULT, ReportedFault
from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term

# A lineage lists at most this many earlier terms. Older terms are treated as not contained in it.
ENDS_KEPT = 64


@frozen_struct
class Version:
    """One content of all of the scheduler's files, such as version 64.42."""

    term: Term
    sequence: int  # Numbers the versions of the term, from 1.
    digest: str  # A hash of the content of all files, in hexadecimal.

    @property
    def place(self) -> tuple[int, int]:
        """Return the key by which versions are ordered."""
        return self.term, self.sequence

    def __str__(self) -> str:
        return f"{self.term}.{self.sequence}"


class TermEnd(NamedTuple):
    """The last version of one term in a version's ancestry."""

    term: Term
    sequence: int
    # The id of the store (a head node's version directory) that wrote the version. It is 0 if an
    # earlier release did not record the store, and then matches every store.
    store: int = 0


class BreakCause(Enum):
    """What has changed the state, other than a scheduler's normal writes.

    The values are stored on disk and sent to other head nodes, so they must not change.
    """

    RESTORED = "restored"  # An operator ran `hadelect state restore`.
    ADOPTED = "adopted"  # Files became the state as they were, usually by `hadelect state adopt`.
    EMPTY_START = "empty-start"  # An operator ran `hadelect state accept --accept-empty-state`.
    # The files changed while no replication daemon watched them. The changes are probably the
    # scheduler's last writes.
    UNWATCHED = "unwatched"
    EDITED = "edited"  # The files changed while no scheduler ran.
    VANISHED = "vanished"  # Much of the state was deleted or emptied (accidents.py).
    ROLLED_BACK = "rolled-back"  # Files were replaced by older ones.
    # A disk was mounted under the scheduler. Only versions of earlier releases have this cause.
    OTHER_DIRECTORY = "other-directory"
    POWER_CUT = "power-cut"  # The files may lack what the scheduler had not synced.
    UNKNOWN = "unknown"  # A later release has named a cause that this one does not know.


def break_cause(value: str) -> BreakCause:
    return next((cause for cause in BreakCause if cause.value == value), BreakCause.UNKNOWN)


@frozen_struct
class Break:
    """A version that no scheduler made from the version before it, such as a restored backup."""

    term: Term
    sequence: int
    cause: BreakCause

    @property
    def place(self) -> tuple[int, int]:
        return self.term, self.sequence


@frozen_struct
class Origin:
    """Which state a version belongs to, so that unrelated states can be told apart.

    A state gets a random id when it is created, adopted or restored. All its later versions inherit
    that id.
    """

    state_id: str  # Empty only in a request for a new id (`continued`).
    # An operator has adopted or restored this state in place of all that was written up to this
    # term. NO_TERM if nobody has, or if a state mark records that choice (`work.restore`).
    replaces: Term = NO_TERM


# A digest of a new pool's files begins so if they are only directories, links and empty files.
ONLY_NAMES = "-"
TOO_LARGE = "+"  # In place of such a digest. These files are not known to equal any others.

# A mark is closed if its number has all of these bits. So it outranks the open marks before it, and
# whatever stores or passes on a mark needs no further field.
CLOSED = 0xFFFF


@frozen_struct
class StateMark:
    """The record that a scheduler may have been started in `term`, on the state `state_id`.

    The leader writes the mark before it starts the scheduler, and the voters store the mark. So
    every later leader knows of that start (core/scheduler/marks.py).
    """

    term: Term
    number: int = 0  # Rises with each new mark of this term, as after a restore of the state.
    state_id: str = ""  # Empty if the leader did not say. Then the mark matches every state.

    @property
    def place(self) -> tuple[int, int]:
        """Return the key by which marks are ordered."""
        return self.term, self.number

    @property
    def is_closed(self) -> bool:
        """Return whether the scheduler of `term` was stopped on purpose, and has ended."""
        return self.number & CLOSED == CLOSED

    @property
    def names_state(self) -> bool:
        """Return whether the mark has the id of a replicated state."""
        return self.state_id not in {"", UNREPLICATED}


NO_MARK = StateMark(NO_TERM)  # No scheduler was ever started.
STATE_ID_DIGITS = 16
UNREPLICATED = "0" * STATE_ID_DIGITS  # A leader without replication puts this id into its mark.


@frozen_struct
class Lineage:
    """A version of the state together with its ancestry."""

    version: Version
    # The last version of each earlier term that this version was made from, oldest first.
    ends: tuple[TermEnd, ...] = ()
    store: int = 0  # As in TermEnd.
    last_break: Break | None = None  # Earlier releases neither send nor keep this field.
    origin: Origin | None = None  # Earlier releases neither send nor keep this field.

    @property
    def end(self) -> TermEnd:
        """Return the short form in which the ancestry of later versions lists this version."""
        return TermEnd(self.version.term, self.version.sequence, self.store)


@frozen_struct
class LeftBehind:
    """A saved copy without an alarm that has writes which the pool's state lacks."""

    name: str
    path: str
    saved_at: int  # In seconds since 1970, on the clock of the head node that has the copy.


@frozen_struct
class Replica:
    """A head node's report about its copy of the state.

    The replication daemon sends the report to its own HAD, which passes it on to the other members
    and to `hadelect status`.
    """

    version: Version | None = None  # The held version, or None if the head node never had one.
    known: Version | None = None  # The newest version ever heard of, also in earlier runs.
    ready: bool = False  # A scheduler could start on the files now, as far as the head node knows.
    lag_ms: Millis = Millis(0)  # How many milliseconds of writes a failover to here could lose.
    problem: ReportedFault = NO_FAULT  # Why no scheduler should start here.
    # The last term that HAD had reported to the daemon when the daemon made this report.
    led: Term = NO_TERM
    # The peers that the daemon cannot talk to, each with the reason. Earlier releases do not report
    # them.
    unreachable: tuple[tuple[Name, str], ...] = ()
    # What an operator must look at, each with its remedy. The pool is degraded while there is a
    # warning. Unlike a problem, a warning does not prevent the start of a scheduler.
    warnings: tuple[ReportedFault, ...] = ()
    fetched_percent: int | None = None  # The progress of a slow fetch. It is only shown to people.
    # A term that the daemon knows of, and that is higher than HAD's. This happens if the members
    # have lost their records. The next versions must then get a higher term.
    forgotten_term: Term = NO_TERM
    # The warning that makes a planned move from or to this head node unsafe. Such a move needs
    # --force. The head node is the last choice in an election, but leads if no other can.
    hindrance: str = ""
    state_id: str = ""  # The id of the held version's state. Only our own HAD needs it.
    # A start on this copy would be refused if the leader failed now. None until the replication
    # daemon has reported.
    needs_consent: bool | None = None
    left_behind: tuple[LeftBehind, ...] = ()  # Oldest first. These copies do not degrade the pool.
    prepared_files: int = 0  # The progress of the work for which a start waits.


def newer(one: Version | None, other: Version | None) -> bool:
    """Return whether `one` comes after `other`. None is older than every version."""
    if one is None:
        return False
    return other is None or one.place > other.place


def newest(versions: Iterable[Version | None]) -> Version | None:
    found: Version | None = None
    for version in versions:
        if newer(version, found):
            found = version
    return found


def contains(lineage: Lineage | None, older: Lineage | None) -> bool:
    """Return whether `older` is the same version as `lineage`, or is one of its ancestors.

    None stands for "no state", which every lineage contains.
    """
    if older is None:
        return True
    if lineage is None:
        return False
    if older.version.place == lineage.version.place:
        return older.version.digest == lineage.version.digest
    return any(within(older.end, end) for end in (*lineage.ends, lineage.end))


def break_after(lineage: Lineage, older: Lineage) -> BreakCause | None:
    """Return the cause of the last break in `lineage`, unless `older` includes that break, too."""
    last = lineage.last_break
    if last is None or last == older.last_break:
        return None
    is_behind = any(
        within(TermEnd(last.term, last.sequence), end) for end in (*older.ends, older.end)
    )
    return None if is_behind else last.cause


def continues(lineage: Lineage, older: Lineage | None) -> bool:
    """Return whether `lineage` was made from `older` only by the writes of schedulers."""
    return older is None or (contains(lineage, older) and break_after(lineage, older) is None)


def within(one: TermEnd, end: TermEnd) -> bool:
    """Return whether `one` is `end`, or an earlier version of the same store and term.

    The numbers alone do not show that. Example in mode none: cm1 writes 64.1 to 64.9, and cm2 goes
    on from there with 65.1. cm1 loses its HAD_STATE_DIR, leads term 64 again while it is alone, and
    writes a new 64.1 to 64.3. By the numbers, 65.1 contains 64.3. So without the store's id, 65.1
    would replace cm1's new writes, and no saved copy would be made of them.
    """
    alike = one.store == end.store or 0 in {one.store, end.store}
    return alike and one.term == end.term and one.sequence <= end.sequence


def conflicting(one: Version | None, other: Version | None) -> bool:
    """Return whether two versions have the same term and sequence, but different contents.

    This happens only if a head node's stored versions were lost or manipulated.
    """
    if one is None or other is None:
        return False
    return one.place == other.place and one.digest != other.digest


def is_state_id(text: str) -> bool:
    return len(text) in {0, STATE_ID_DIGITS} and not text.strip("0123456789abcdef")


def is_marked_state(lineage: Lineage, mark: StateMark) -> bool:
    """Return whether `lineage` belongs to the state on which `mark` says that a scheduler started.

    Also return True if either has no state id, or if an operator has restored or adopted the state
    of `lineage` after that start.
    """
    origin = lineage.origin
    if origin is None or not mark.names_state:
        return True
    return origin.state_id == mark.state_id or origin.replaces >= mark.term


def continued(
    lineage: Lineage | None, term: Term, digest: str, store: int, origin: Origin | None = None
) -> Lineage:
    """Return the next version in `term`, whose parent is `lineage` (None for a first version).

    If `origin` is None, the version inherits the parent's state id. An origin with an empty id asks
    for a new id. Raise ValueError if `lineage` has a higher term than `term`.
    """
    if lineage is not None and term < lineage.version.term:
        raise ValueError(
            f"version {lineage.version} cannot be continued under the lower term {term}"
        )
    sequence = lineage.version.sequence + 1 if lineage and term == lineage.version.term else 1
    version = Version(term, sequence, digest)
    if origin is not None and not origin.state_id:
        drawn = hashlib.sha256(f"{store} {version} {digest}".encode()).hexdigest()
        origin = Origin(drawn[:STATE_ID_DIGITS], origin.replaces)
    if lineage is None:
        return Lineage(version, store=store, origin=origin)
    same_writer = (lineage.version.term, lineage.store) == (term, store)
    ends = lineage.ends if same_writer else (*lineage.ends, lineage.end)[-ENDS_KEPT:]
    return Lineage(version, ends, store, lineage.last_break, origin or lineage.origin)


def as_break(lineage: Lineage, cause: BreakCause | None) -> Lineage:
    if cause is None:
        return lineage
    return replace(lineage, last_break=Break(lineage.version.term, lineage.version.sequence, cause))
