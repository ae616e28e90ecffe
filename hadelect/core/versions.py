"""Versions of the scheduler's state, and whether one contains another.

1. Only the leader of a term writes its versions, one after the other: they form one line.
2. The first version of a term names the versions that it was made from (`ends`). So a line
   shows, without any history, whether it contains the last version of another line.
3. "Newer" does not mean "contains". If two lines have forked, the one with the higher term is
   newer; the other one must be kept aside before it is replaced.
4. In mode none, a member that lost its store may lead a term again, and reuse its places. So a
   line also names the stores that wrote it. If two stores wrote in one term, neither contains
   what the other wrote.

A version that no scheduler made from the one before it is a break: a restored backup, a deleted
state. It has its place in the line, but each member saves what it replaces (`continues`).
"""

import hashlib
from collections.abc import Iterable
from enum import Enum
from typing import NamedTuple

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term

ENDS_KEPT = 64  # Earlier terms that a line names; older ones count as not contained.


@frozen_struct
class Version:
    """The whole set of files, as the leader of `term` saved it; `sequence` counts from 1.

    Versions are ordered only by `place`. Two of them with one place and two digests are a conflict.
    """

    term: Term
    sequence: int
    digest: str  # Of the whole set; hex.

    @property
    def place(self) -> tuple[int, int]:
        """The order of versions."""
        return self.term, self.sequence

    def __str__(self) -> str:
        return f"{self.term}.{self.sequence}"


class TermEnd(NamedTuple):
    """The last version of an earlier term that a line contains, and the store that wrote it."""

    term: Term
    sequence: int
    store: int = 0  # 0 = an earlier release did not say; it matches any store.


class BreakCause(Enum):
    """Why a version does not continue the one before it. The values are stored and sent."""

    RESTORED = "restored"  # By `hadelect state restore`.
    ADOPTED = "adopted"  # By `hadelect state adopt`.
    EMPTY_START = "empty-start"  # By `hadelect state accept --accept-empty-state`.
    UNWATCHED = "unwatched"  # Probably the scheduler's last writes, but nobody saw them made.
    EDITED = "edited"  # The files changed while no scheduler ran.
    VANISHED = "vanished"  # All files or nearly all were deleted.
    ROLLED_BACK = "rolled-back"  # Files were replaced by older ones.
    OTHER_DIRECTORY = "other-directory"  # A disk was mounted or unmounted under the scheduler.
    POWER_CUT = "power-cut"  # The files may lack what the scheduler had not synced.
    UNKNOWN = "unknown"  # A later release has named a cause that this one does not know.


def break_cause(value: str) -> BreakCause:
    return next((cause for cause in BreakCause if cause.value == value), BreakCause.UNKNOWN)


@frozen_struct
class Break:
    """The version at this place does not continue the one before it."""

    term: Term
    sequence: int
    cause: BreakCause

    @property
    def place(self) -> tuple[int, int]:
        return self.term, self.sequence


@frozen_struct
class Origin:
    """Which state a line of versions belongs to.

    A state gets a random id when it is created, adopted or restored, and its versions inherit it.
    """

    state_id: str  # It is empty only in a request for a new id (`continued`).
    # `replaces` is the last leadership that was known when an operator adopted or restored this
    # state. He has not chosen it over what a later leader wrote.
    replaces: Term = NO_TERM


@frozen_struct
class StateMark:
    """The record of a start: a scheduler of `term` may run on the state with this id (marks.py)."""

    term: Term
    number: int = 0  # It counts how often an operator has replaced the state in this term.
    state_id: str = ""  # It is empty if the leader did not say; then it matches every state.

    @property
    def place(self) -> tuple[int, int]:
        """Return the key by which marks are ordered."""
        return self.term, self.number


NO_MARK = StateMark(NO_TERM)  # No scheduler was ever started.
STATE_ID_DIGITS = 16


@frozen_struct
class Lineage:
    """A version and its origin: the last version of every earlier term, oldest first."""

    version: Version
    ends: tuple[TermEnd, ...] = ()
    store: int = 0  # The store that wrote this version; as in End.
    last_break: Break | None = None  # Earlier releases neither send nor keep it.
    origin: Origin | None = None  # Earlier releases neither send nor keep it.

    @property
    def end(self) -> TermEnd:
        """The entry for this version in a later line."""
        return TermEnd(self.version.term, self.version.sequence, self.store)


@frozen_struct
class Replica:
    """A member's report about its copy of the state: to peers and in status."""

    version: Version | None = None  # Installed; on a leader the last saved. None = never any.
    known: Version | None = None  # The newest that it ever heard of (on disk).
    ready: bool = False  # As far as it knows, a scheduler could start on the live files now.
    lag_ms: Millis = Millis(0)  # The age of its state: what a take-over now could lose.
    problem: str = ""  # Why no scheduler should start here; "" = it may.
    led: Term = NO_TERM  # The last leadership that HAD had reported to the daemon by then.
    # Members whose replication daemons this one cannot talk to, and why. Earlier releases do not
    # report this.
    unreachable: tuple[tuple[Name, str], ...] = ()
    # What an operator must look at, each with its remedy. The pool is not OK while there is one,
    # but unlike a problem it keeps no scheduler from starting.
    warnings: tuple[str, ...] = ()
    fetched_percent: int | None = None  # Of a version that takes long to come; only to be shown.
    # A leadership above all that HAD knows, because of which the copy counts as too old. The
    # members may have lost their records: then the next versions must get a higher term.
    forgotten_term: Term = NO_TERM
    # `hindrance` is the warning that makes a planned move from or to this member unsafe. Such a
    # move needs --force. The member stands last in an election, but leads if nobody else can.
    hindrance: str = ""
    state_id: str = ""  # It is the id of the installed version's state. Only our own HAD needs it.


def newer(one: Version | None, other: Version | None) -> bool:
    """Whether `one` is later in the pool's order, even after a fork; None is the oldest."""
    if one is None:
        return False
    return other is None or one.place > other.place


def newest(versions: Iterable[Version | None]) -> Version | None:
    """The last of these in the pool's order; None if there is none."""
    found: Version | None = None
    for version in versions:
        if newer(version, found):
            found = version
    return found


def contains(line: Lineage | None, older: Lineage | None) -> bool:
    """Whether everything in `older` is in this line: it is the same version or an ancestor.

    None (no state) is contained in every line. Two versions at one place need equal digests.
    """
    if older is None:
        return True
    if line is None:
        return False
    if older.version.place == line.version.place:
        return older.version.digest == line.version.digest
    return any(within(older.end, end) for end in (*line.ends, line.end))


def break_after(line: Lineage, older: Lineage) -> BreakCause | None:
    """The cause of the line's last break, unless `older` has that break behind it, too."""
    last = line.last_break
    if last is None or last == older.last_break:
        return None
    is_behind = any(
        within(TermEnd(last.term, last.sequence), end) for end in (*older.ends, older.end)
    )
    return None if is_behind else last.cause


def continues(line: Lineage, older: Lineage | None) -> bool:
    """Whether schedulers alone have made `line` of `older`, so that replacing it loses nothing."""
    return older is None or (contains(line, older) and break_after(line, older) is None)


def within(one: TermEnd, end: TermEnd) -> bool:
    """Whether `one` lies on the way to `end`."""
    alike = one.store == end.store or 0 in {one.store, end.store}
    return alike and one.term == end.term and one.sequence <= end.sequence


def conflicting(one: Version | None, other: Version | None) -> bool:
    """Whether two contents have one place. This happens only if a store was lost or manipulated."""
    if one is None or other is None:
        return False
    return one.place == other.place and one.digest != other.digest


def is_state_id(text: str) -> bool:
    """Return whether the text is the id of a state, or is empty."""
    return len(text) in {0, STATE_ID_DIGITS} and not text.strip("0123456789abcdef")


def is_marked_state(line: Lineage, mark: StateMark) -> bool:
    """Return whether the line is of the marked state, or of one that an operator put in its place.

    If the line or the mark has no id, nothing speaks against it.
    """
    origin = line.origin
    if origin is None or not mark.state_id:
        return True
    return origin.state_id == mark.state_id or origin.replaces >= mark.term


def continued(
    line: Lineage | None, term: Term, digest: str, store: int, origin: Origin | None = None
) -> Lineage:
    """Return the next version of `line`, or the first one for None, as this store writes it.

    An origin without an id gets a new one, which is as random as the store's number.
    Raises ValueError if the line was written under a higher term: terms never go back.
    """
    if line is not None and term < line.version.term:
        raise ValueError(f"version {line.version} cannot be continued under the lower term {term}")
    sequence = line.version.sequence + 1 if line and term == line.version.term else 1
    version = Version(term, sequence, digest)
    if origin is not None and not origin.state_id:
        drawn = hashlib.sha256(f"{store} {version} {digest}".encode()).hexdigest()
        origin = Origin(drawn[:STATE_ID_DIGITS], origin.replaces)
    if line is None:
        return Lineage(version, store=store, origin=origin)
    same_writer = (line.version.term, line.store) == (term, store)
    ends = line.ends if same_writer else (*line.ends, line.end)[-ENDS_KEPT:]
    return Lineage(version, ends, store, line.last_break, origin or line.origin)


def as_break(line: Lineage, cause: BreakCause | None) -> Lineage:
    """The same version, marked as one that does not continue the one before; unchanged for None."""
    if cause is None:
        return line
    return replace(line, last_break=Break(line.version.term, line.version.sequence, cause))
