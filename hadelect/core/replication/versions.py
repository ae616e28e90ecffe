"""This file defines versions of the scheduler's state, and whether one contains another.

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

ENDS_KEPT = 64  # A line names so many earlier terms. Older ones count as not contained.


@frozen_struct
class Version:
    """A version is the whole set of files, as the leader of `term` saved it.

    `sequence` counts from 1.

    Versions are ordered only by `place`. Two of them with one place and two digests are a conflict.
    """

    term: Term
    sequence: int
    digest: str  # `digest` is the digest of the whole set, in hexadecimal.

    @property
    def place(self) -> tuple[int, int]:
        """Return the key by which versions are ordered."""
        return self.term, self.sequence

    def __str__(self) -> str:
        return f"{self.term}.{self.sequence}"


class TermEnd(NamedTuple):
    """This names the last version of an earlier term in a line, and the store that wrote it."""

    term: Term
    sequence: int
    store: int = 0  # `store` is 0 if an earlier release did not say. Then it matches any store.


class BreakCause(Enum):
    """A cause says why a version does not continue the one before it.

    The values are stored and sent.
    """

    RESTORED = "restored"  # An operator ran `hadelect state restore`.
    ADOPTED = "adopted"  # An operator ran `hadelect state adopt`.
    EMPTY_START = "empty-start"  # An operator ran `hadelect state accept --accept-empty-state`.
    # The changes are probably the scheduler's last writes, but nobody saw them made.
    UNWATCHED = "unwatched"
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
    """An origin says which state a line of versions belongs to.

    A state gets a random id when it is created, adopted or restored, and its versions inherit it.
    """

    state_id: str  # `state_id` is empty only in a request for a new id (`continued`).
    # `replaces` is the last leadership that was known when an operator adopted or restored this
    # state. He has not chosen it over what a later leader wrote.
    replaces: Term = NO_TERM


@frozen_struct
class StateMark:
    """A mark records that a scheduler of `term` may run on the state with this id (marks.py)."""

    term: Term
    number: int = 0  # `number` counts how often an operator has replaced the state in this term.
    # `state_id` is empty if the leader did not say. Then the mark matches every state.
    state_id: str = ""

    @property
    def place(self) -> tuple[int, int]:
        """Return the key by which marks are ordered."""
        return self.term, self.number

    @property
    def names_state(self) -> bool:
        """Return whether the mark has the id of a replicated state."""
        return self.state_id not in {"", UNREPLICATED}


NO_MARK = StateMark(NO_TERM)  # No scheduler was ever started.
STATE_ID_DIGITS = 16
UNREPLICATED = "0" * STATE_ID_DIGITS  # A leader that replicates nothing marks its state so.


@frozen_struct
class Lineage:
    """A lineage is a version with its ancestry.

    `ends` has the last version of every earlier term, oldest first.
    """

    version: Version
    ends: tuple[TermEnd, ...] = ()
    store: int = 0  # `store` is the store that wrote this version, as in TermEnd.
    last_break: Break | None = None  # Earlier releases neither send nor keep `last_break`.
    origin: Origin | None = None  # Earlier releases neither send nor keep `origin`.

    @property
    def end(self) -> TermEnd:
        """Return the entry that stands for this version in a later line."""
        return TermEnd(self.version.term, self.version.sequence, self.store)


@frozen_struct
class Replica:
    """This is a member's report about its copy of the state. Peers and `status` get it."""

    # `version` is the installed version, or on a leader the last one taken. It is None if the
    # member never had one.
    version: Version | None = None
    # `known` is the newest version that the member ever heard of. It is kept on disk.
    known: Version | None = None
    # `ready` means that a scheduler could start on the live files now, as far as the member knows.
    ready: bool = False
    # `lag_ms` is the age of the copy: a take-over now could lose so much.
    lag_ms: Millis = Millis(0)
    # `problem` says why no scheduler should start here. It is "" if one may start.
    problem: str = ""
    led: Term = NO_TERM  # `led` is the last leadership that HAD had reported to the daemon by then.
    # `unreachable` names the members whose replication daemons this one cannot talk to, and why.
    # Earlier releases do not report this.
    unreachable: tuple[tuple[Name, str], ...] = ()
    # `warnings` say what an operator must look at, each with its remedy. The pool is not OK while
    # there is a warning. Unlike a problem, a warning keeps no scheduler from starting.
    warnings: tuple[str, ...] = ()
    # `fetched_percent` says how much of a slow transfer is done. It is only shown to people.
    fetched_percent: int | None = None
    # `forgotten_term` is a leadership above all that HAD knows, because of which the copy counts as
    # too old. The members may have lost their records. Then the next versions must get a higher
    # term.
    forgotten_term: Term = NO_TERM
    # `hindrance` is the warning that makes a planned move from or to this member unsafe. Such a
    # move needs --force. The member stands last in an election, but leads if nobody else can.
    hindrance: str = ""
    # `state_id` is the id of the installed version's state. Only our own HAD needs it.
    state_id: str = ""


def newer(one: Version | None, other: Version | None) -> bool:
    """Return whether `one` is later in the pool's order, even after a fork. None is the oldest."""
    if one is None:
        return False
    return other is None or one.place > other.place


def newest(versions: Iterable[Version | None]) -> Version | None:
    """Return the last of these versions in the pool's order, or None if there is none."""
    found: Version | None = None
    for version in versions:
        if newer(version, found):
            found = version
    return found


def contains(lineage: Lineage | None, older: Lineage | None) -> bool:
    """Return whether `older` is the same version as `lineage`, or one of its ancestors.

    Then everything in `older` is in this line.

    None (no state) is contained in every line. Two versions at one place need equal digests.
    """
    if older is None:
        return True
    if lineage is None:
        return False
    if older.version.place == lineage.version.place:
        return older.version.digest == lineage.version.digest
    return any(within(older.end, end) for end in (*lineage.ends, lineage.end))


def break_after(lineage: Lineage, older: Lineage) -> BreakCause | None:
    """Return the cause of the line's last break, unless `older` has that break behind it, too."""
    last = lineage.last_break
    if last is None or last == older.last_break:
        return None
    is_behind = any(
        within(TermEnd(last.term, last.sequence), end) for end in (*older.ends, older.end)
    )
    return None if is_behind else last.cause


def continues(lineage: Lineage, older: Lineage | None) -> bool:
    """Return whether only schedulers have made `lineage` out of `older`.

    Then replacing `older` loses nothing.
    """
    return older is None or (contains(lineage, older) and break_after(lineage, older) is None)


def within(one: TermEnd, end: TermEnd) -> bool:
    """Return whether `one` is `end`, or an earlier version of the same term and store."""
    alike = one.store == end.store or 0 in {one.store, end.store}
    return alike and one.term == end.term and one.sequence <= end.sequence


def conflicting(one: Version | None, other: Version | None) -> bool:
    """Return whether two different contents have the same place.

    This happens only if a store was lost or manipulated.
    """
    if one is None or other is None:
        return False
    return one.place == other.place and one.digest != other.digest


def is_state_id(text: str) -> bool:
    """Return whether the text is the id of a state, or is empty."""
    return len(text) in {0, STATE_ID_DIGITS} and not text.strip("0123456789abcdef")


def is_marked_state(lineage: Lineage, mark: StateMark) -> bool:
    """Return whether the line is of the marked state, or of one that an operator put in its place.

    If the line or the mark has no id, nothing speaks against it.
    """
    origin = lineage.origin
    if origin is None or not mark.names_state:
        return True
    return origin.state_id == mark.state_id or origin.replaces >= mark.term


def continued(
    lineage: Lineage | None, term: Term, digest: str, store: int, origin: Origin | None = None
) -> Lineage:
    """Return the next version of `lineage`, or the first one for None, as this store writes it.

    An origin without an id gets a new one, which is as random as the store's number.
    Raises ValueError if the line was written under a higher term: terms never go back.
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
    """Return the same version, marked as one that does not continue the one before.

    If `cause` is None, return the line unchanged.
    """
    if cause is None:
        return lineage
    return replace(lineage, last_break=Break(lineage.version.term, lineage.version.sequence, cause))
