"""This file defines the versions of the scheduler's state, and the functions that compare them.

A Lineage is a version together with its ancestry: the last version of each earlier term that it was
made from. So two lineages can be compared without any other history. There are three comparisons:

1. `newer` compares only the term and the sequence number.
2. `contains` says whether one version is an ancestor of the other. A newer version need not contain
   an older one, because two leaders may have gone on from the same version.
3. `continues` also demands that only schedulers made the changes in between, and no restore, edit
   or deletion. Only then can one version replace the other without any loss.

Only the leader of a term writes the versions of that term. But in mode none, a head node that has
lost its store may lead a term again, and use the same numbers again. So a lineage also has the id
of each store that wrote it.
"""

import hashlib
from collections.abc import Iterable
from enum import Enum
from typing import NamedTuple

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term

# A lineage lists at most this many earlier terms. Older terms are treated as not contained in it.
ENDS_KEPT = 64


@frozen_struct
class Version:
    """A Version identifies one content of all of the scheduler's files, such as version 64.42.

    The leader of `term` has recorded it, and `sequence` numbers the versions of that term from 1.
    `digest` is a hash of the content. Versions are ordered only by term and sequence.
    """

    term: Term
    sequence: int
    digest: str  # `digest` is the digest of the whole set, in hexadecimal.

    @property
    def place(self) -> tuple[int, int]:
        """Return the pair (term, sequence), by which versions are ordered."""
        return self.term, self.sequence

    def __str__(self) -> str:
        return f"{self.term}.{self.sequence}"


class TermEnd(NamedTuple):
    """A TermEnd identifies the last version of one term in a version's ancestry, and the store (a
    head node's version directory) that wrote it.
    """

    term: Term
    sequence: int
    # `store` is 0 if an earlier release did not record the store. Then it matches every store.
    store: int = 0


class BreakCause(Enum):
    """A BreakCause says what has changed the state other than a scheduler's normal writes, such as
    a restore, an edit by hand, a deletion or a power cut.

    The values are stored on disk and sent to other head nodes, so they must not change.
    """

    RESTORED = "restored"  # An operator ran `hadelect state restore`.
    ADOPTED = "adopted"  # An operator ran `hadelect state adopt`.
    EMPTY_START = "empty-start"  # An operator ran `hadelect state accept --accept-empty-state`.
    # The files changed while no replication daemon watched them. The changes are probably the
    # scheduler's last writes.
    UNWATCHED = "unwatched"
    EDITED = "edited"  # The files changed while no scheduler ran.
    VANISHED = "vanished"  # All files or nearly all were deleted.
    ROLLED_BACK = "rolled-back"  # Files were replaced by older ones.
    OTHER_DIRECTORY = "other-directory"  # A disk was mounted or unmounted under the scheduler.
    POWER_CUT = "power-cut"  # The files may lack what the scheduler had not synced.
    UNKNOWN = "unknown"  # A later release has named a cause that this one does not know.


def break_cause(value: str) -> BreakCause:
    """Return the BreakCause with this value, or UNKNOWN if this release has no such cause."""
    return next((cause for cause in BreakCause if cause.value == value), BreakCause.UNKNOWN)


@frozen_struct
class Break:
    """A Break identifies a version that no scheduler made from the version before it, and says why.
    A restored backup is an example.
    """

    term: Term
    sequence: int
    cause: BreakCause

    @property
    def place(self) -> tuple[int, int]:
        return self.term, self.sequence


@frozen_struct
class Origin:
    """An Origin says which state a version belongs to, so that unrelated states can be told apart.

    A state gets a random id when it is created, adopted or restored. All its later versions inherit
    that id.
    """

    state_id: str  # `state_id` is empty only in a request for a new id (`continued`).
    # `replaces` is the last term that was known when an operator adopted or restored this state.
    # The operator has not chosen this state over what the leader of a later term wrote.
    replaces: Term = NO_TERM


@frozen_struct
class StateMark:
    """A StateMark records that a scheduler may have been started in `term`, on the state that has
    the id `state_id`.

    The leader writes the mark before it starts the scheduler, and the voters store the mark. So
    every later leader knows of that start (core/scheduler/marks.py).
    """

    term: Term
    number: int = 0  # `number` counts how often an operator has replaced the state in this term.
    # `state_id` is empty if the leader did not say. Then the mark matches every state.
    state_id: str = ""

    @property
    def place(self) -> tuple[int, int]:
        """Return the sort key of this mark: its term, and how often an operator has replaced the
        state in that term. A later mark has a higher key.
        """
        return self.term, self.number

    @property
    def names_state(self) -> bool:
        """Return whether the mark has the id of a replicated state. Return False if the id is
        empty, or if the leader ran without replication.
        """
        return self.state_id not in {"", UNREPLICATED}


NO_MARK = StateMark(NO_TERM)  # This mark says that no scheduler was ever started.
STATE_ID_DIGITS = 16
UNREPLICATED = "0" * STATE_ID_DIGITS  # A leader without replication puts this id into its mark.


@frozen_struct
class Lineage:
    """A Lineage is a version of the state together with its ancestry.

    `ends` lists the last version of each earlier term that this version was made from, oldest
    first.
    """

    version: Version
    ends: tuple[TermEnd, ...] = ()
    store: int = 0  # `store` is the store that wrote this version, as in TermEnd.
    last_break: Break | None = None  # Earlier releases neither send nor keep `last_break`.
    origin: Origin | None = None  # Earlier releases neither send nor keep `origin`.

    @property
    def end(self) -> TermEnd:
        """Return this version's term, sequence number and store id. In this short form, a version
        is listed in the ancestry of later versions.
        """
        return TermEnd(self.version.term, self.version.sequence, self.store)


@frozen_struct
class Replica:
    """A Replica is a head node's report about its copy of the state: the version, the lag, whether
    a scheduler could start on it, and any problem or warnings.

    The replication daemon sends the report to its own HAD, which passes it on to the other members
    and to `hadelect status`.
    """

    # `version` is the installed version, or on a leader the last version that was taken. It is None
    # if the head node never had a version.
    version: Version | None = None
    # `known` is the newest version that the head node has ever learned of. It is stored on disk.
    known: Version | None = None
    # `ready` means that a scheduler could start on this head node's files now, as far as the head
    # node knows.
    ready: bool = False
    # `lag_ms` is the lag of the copy. A failover to this head node could lose the writes of this
    # much time.
    lag_ms: Millis = Millis(0)
    # `problem` says why no scheduler should start here. It is "" if one may start.
    problem: str = ""
    # `led` is the last term that HAD had reported to the daemon when the daemon made this report.
    led: Term = NO_TERM
    # `unreachable` lists the head nodes whose replication daemons this daemon cannot talk to, each
    # with the reason. Earlier releases do not report this.
    unreachable: tuple[tuple[Name, str], ...] = ()
    # `warnings` say what an operator must look at, each with its remedy. The pool is degraded while
    # there is a warning. Unlike a problem, a warning does not prevent the start of a scheduler.
    warnings: tuple[str, ...] = ()
    # `fetched_percent` says how much of a slow transfer is done. It is only shown to people.
    fetched_percent: int | None = None
    # `forgotten_term` is a term that the daemon knows of, that is higher than HAD's, and that makes
    # the copy look too old. This happens if the members have lost their records. The next versions
    # must then get a higher term.
    forgotten_term: Term = NO_TERM
    # `hindrance` is the warning that makes a planned move from or to this head node unsafe. Such a
    # move needs --force. The head node is the last choice in an election, but leads if no other
    # can.
    hindrance: str = ""
    # `state_id` is the id of the installed version's state. Only our own HAD needs it.
    state_id: str = ""
    # The names (fault_names.py) for `problem` and each of `warnings`, but none before 0.5.0.
    problem_name: str = ""
    warning_names: tuple[str, ...] = ()
    # A start on this copy would be refused if the leader failed now. None before 0.5.0.
    needs_consent: bool | None = None
    # About links that lead out of the leader's state. Unlike `warnings`, it degrades no pool.
    link_warning: str = ""


def newer(one: Version | None, other: Version | None) -> bool:
    """Return whether `one` comes after `other` in the order of term and sequence.

    None is older than every version. A newer version need not contain the older one, because the
    two may have forked.
    """
    if one is None:
        return False
    return other is None or one.place > other.place


def newest(versions: Iterable[Version | None]) -> Version | None:
    """Return the version with the highest term and sequence, or None if there is no version."""
    found: Version | None = None
    for version in versions:
        if newer(version, found):
            found = version
    return found


def contains(lineage: Lineage | None, older: Lineage | None) -> bool:
    """Return whether `older` is the same version as `lineage`, or is one of its ancestors.

    None stands for "no state", which every lineage contains. Two versions with the same term and
    sequence number are the same only if their content is equal, too.
    """
    if older is None:
        return True
    if lineage is None:
        return False
    if older.version.place == lineage.version.place:
        return older.version.digest == lineage.version.digest
    return any(within(older.end, end) for end in (*lineage.ends, lineage.end))


def break_after(lineage: Lineage, older: Lineage) -> BreakCause | None:
    """Return the cause of the last break in the ancestry of `lineage`, or None if there is no break
    or the ancestry of `older` includes that break, too.

    A break is a version that no scheduler made from the version before it, such as a restored
    backup.
    """
    last = lineage.last_break
    if last is None or last == older.last_break:
        return None
    is_behind = any(
        within(TermEnd(last.term, last.sequence), end) for end in (*older.ends, older.end)
    )
    return None if is_behind else last.cause


def continues(lineage: Lineage, older: Lineage | None) -> bool:
    """Return whether `lineage` was made from `older` only by the writes of schedulers.

    Then `lineage` can replace `older`, and nothing is lost. Return True if `older` is None.
    """
    return older is None or (contains(lineage, older) and break_after(lineage, older) is None)


def within(one: TermEnd, end: TermEnd) -> bool:
    """Return whether `one` is the same version as `end`, or an earlier version that the same store
    wrote in the same term.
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
    """Return whether the text is a valid id of a state: 16 hexadecimal digits, or empty."""
    return len(text) in {0, STATE_ID_DIGITS} and not text.strip("0123456789abcdef")


def is_marked_state(lineage: Lineage, mark: StateMark) -> bool:
    """Return whether the version `lineage` belongs to the state on which a scheduler was started
    according to `mark`, rather than to an unrelated state. This compares their state ids.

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
    """Return a new version with its ancestry, whose parent is `lineage`. If `lineage` is None,
    return the first version of a state.

    The new version gets the next sequence number in `term`. `digest` is the hash of its content,
    and `store` is the id of the store that writes it. `origin` has the id of the state that it
    belongs to: None keeps the parent's id, and an empty id asks for a new one.

    Raise ValueError if `lineage` has a higher term than `term`.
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
    """Return `lineage` with a mark that says that its version comes from `cause`, such as a restore
    or a deletion, and not from a scheduler's normal writes.

    If `cause` is None, return `lineage` unchanged.
    """
    if cause is None:
        return lineage
    return replace(lineage, last_break=Break(lineage.version.term, lineage.version.sequence, cause))
