"""Stores what `hadelect monitor` has read, found and announced, for its next run.

1. The file is replaced atomically, and only after the announcement. So if a run is killed, a
   failure may be announced twice, but it is never missed.
2. The file stays small, because old milestones and failures are removed, usually after a day.
3. A damaged file is renamed, and the user is told its new name. A file that a newer release wrote
   is never overwritten.
"""

import fcntl
import json
import os
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import chain
from math import inf
from pathlib import Path
from typing import Any

import msgspec

from hadelect.admin.monitor.failures import GRACE, PoolFailure, What, is_renamed
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.texts.pool_name import HADELECT
from hadelect.reports.history.milestones import Milestone
from hadelect.system.files import write_whole
from hadelect.system.formats import NewerFormatError, format_of
from hadelect.system.old_output import without_any_output

# The version of the file's format. It rises when an existing key changes its meaning.
FORMAT = 1
DAY = 86_400.0
LONGEST_DAYS = 14
MOST_EVENTS = 2000
MOST_FAILURES = 500
SAME = 30.0  # A failure's times may shift by this many seconds when more histories have been read.
# These failures rest on the histories of several members, so a further history can disprove them.
INFERRED = (What.TWO_SCHEDULERS, What.NO_SCHEDULER)


@frozen_struct
class Reading:
    """How far one member's history has been read, and when the member was last seen."""

    cursor: str = ""
    # When the member last answered us, or when another member last heard from it.
    last_seen: float = 0.0
    read_until: float = 0.0  # When the member's history was last read.
    # How many seconds the member's clock was then ahead of this machine's, if known.
    ahead: float | None = None


@frozen_struct
class Known:
    """A remembered failure, and whether the administrator has been told of it."""

    failure: PoolFailure
    told: bool = False
    told_end: bool = False  # The end was announced, so nothing more is to be said.
    withdrawn: bool = False

    @property
    def news(self) -> bool:
        """Return whether the begin or the end of this failure has yet to be announced."""
        return not self.told or (self.failure.end is not None and not self.told_end)


@frozen_struct
class Memory:
    """What `hadelect monitor` stores between two runs."""

    since: float  # Failures that ended before this time are not reported.
    looked_at: float = 0.0  # The time of the last run.
    format: int = FORMAT
    members: dict[str, Reading] = {}  # noqa: RUF012 - msgspec copies it.
    events: tuple[Milestone, ...] = ()
    known: tuple[Known, ...] = ()


class Damaged(Exception):
    """The monitor's file could not be parsed, and has been renamed."""


class Busy(Exception):
    """Another `hadelect monitor` is using the same file."""


@contextmanager
def locked(path: Path) -> Iterator[None]:
    """Lock the monitor's file `path` for the `with` block, so that only one run uses it at a time.

    Raises Busy if another run has the lock, and OSError if the lock file cannot be opened.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    lock = os.open(f"{path}.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Busy(f"another `{HADELECT} monitor` is using {path}") from None
        yield
    finally:
        os.close(lock)


def load(path: Path) -> Memory | None:
    """Return what the last run has stored in `path`, or None if the file does not exist.

    Raises Damaged after renaming a file that cannot be parsed. Raises NewerFormatError if a newer
    release wrote the file, and OSError if it cannot be read.
    """
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        return None
    try:
        document = msgspec.json.decode(data)
        if (found := format_of(document)) > FORMAT:
            raise NewerFormatError(path, found)
        if isinstance(document, dict):
            document["events"] = _understood(document.get("events"), Milestone)
            document["known"] = _understood(document.get("known"), Known)
        return msgspec.convert(document, Memory)
    except (msgspec.DecodeError, RecursionError) as error:
        aside = path.with_name(f"{path.name}.damaged")
        path.replace(aside)
        raise Damaged(
            f"{path} is damaged ({error}): it is kept as {aside}, and what failed within the last"
            " day may be announced again"
        ) from error


def in_order(memory: Memory, now: float) -> Memory:
    """Return `memory`, or a reset memory if this machine's clock was set back since the last run.

    The stored times are useless in that case. A reset memory has only the positions up to which the
    members' histories were read, so that they are not read again.
    """
    if memory.looked_at <= now + SAME:
        return memory
    readings = {name: Reading(cursor=one.cursor) for name, one in memory.members.items()}
    return Memory(now - DAY, members=readings)


def _understood(items: Any, kind: type) -> list[Any]:
    """Convert the stored items to the class `kind`, and leave out those that cannot be converted.

    Such items are kinds of milestones or failures that only a newer release knows.
    """
    found: list[Any] = []
    for item in items or ():
        with suppress(msgspec.ValidationError):
            found.append(msgspec.convert(item, kind))
    return found


def save(path: Path, memory: Memory) -> None:
    """Replace the file's content atomically. Raises OSError."""
    write_whole(path, json.dumps(without_any_output(msgspec.to_builtins(memory))))


# --- What is new, and what is over ---


def compare(
    known: Sequence[Known],
    found: Sequence[PoolFailure],
    now: float,
    settled: float = inf,
    may_be_true: Callable[[PoolFailure], bool] = lambda _: False,
) -> tuple[Known, ...]:
    """Return the failures `known` from earlier runs, updated with those that this run has `found`.

    A found failure updates the known failure of the same kind and subject at about the same time. A
    known failure that had no end, and is not found again, gets `now` as its end.

    The earlier runs had read all histories up to the time `settled`. An INFERRED failure that ended
    later is withdrawn if it is not found again, unless it `may_be_true`. An older one stays,
    because its milestones may just have been pruned.
    """
    left: dict[tuple[What, str], list[Known]] = defaultdict(list)
    joined: list[Known] = []
    for old in known:
        (joined if old.withdrawn else left[old.failure.what, old.failure.subject]).append(old)
    fresh = []
    for failure in found:
        candidates = left[failure.what, failure.subject]
        same = [old for old in candidates if _nearly_overlap(old.failure, failure, now)]
        if not same:
            fresh.append(failure)
            continue
        old = min(same, key=lambda old: abs(old.failure.begin - failure.begin))
        candidates.remove(old)
        joined.append(_updated(old, failure))
    gone = list(chain.from_iterable(left.values()))
    for failure in fresh:
        if before := next((old for old in gone if is_renamed(old.failure, failure)), None):
            gone.remove(before)
        joined.append(_updated(before, failure) if before else Known(failure))
    for old in gone:
        joined += _not_found_again(old, found, now, settled, may_be_true)
    return tuple(joined)


def _not_found_again(
    old: Known,
    found: Sequence[PoolFailure],
    now: float,
    settled: float,
    may_be_true: Callable[[PoolFailure], bool],
) -> list[Known]:
    end = now if old.failure.end is None else old.failure.end
    was = replace(old.failure, end=end)
    if was.what not in INFERRED or (old.failure.end is not None and end < settled - SAME):
        return [replace(old, failure=was)]
    same = (one for one in found if one.what is was.what)
    if any(one.begin <= end and was.begin <= (one.end or inf) for one in same):
        return []  # It has become a part of another failure.
    if may_be_true(was):
        return [replace(old, failure=was)]
    if not old.told:
        return []
    text = f"withdrawn, because the histories no longer show it: {was.text}"
    return [Known(replace(was, text=text), told=True, withdrawn=True)]


def _nearly_overlap(old: PoolFailure, new: PoolFailure, now: float) -> bool:
    """Return whether two failures overlap in time, or are at most SAME apart."""
    old_end = now if old.end is None else old.end
    new_end = now if new.end is None else new.end
    return old.begin - SAME <= new_end and new.begin - SAME <= old_end


def _updated(old: Known, failure: PoolFailure) -> Known:
    if old.told_end and _is_back(old.failure, failure):
        return Known(failure)
    if failure.what is What.TWO_SCHEDULERS and old.failure.is_doubtful > failure.is_doubtful:
        return Known(failure)
    is_corrected = failure.what in INFERRED and failure.end is not None
    begin = failure.begin if is_corrected else min(old.failure.begin, failure.begin)
    return replace(old, failure=replace(failure, begin=begin))


def _is_back(ended: PoolFailure, found: PoolFailure) -> bool:
    """A critical failure is back even if it has ended again before this run could see it."""
    return found.end is None or (found.critical and found.end > (ended.end or inf) + GRACE)


def mark_announced(known: Iterable[Known], announced: Sequence[Known]) -> tuple[Known, ...]:
    return tuple(
        replace(one, told=True, told_end=one.failure.end is not None) if one in announced else one
        for one in known
    )


# --- What is forgotten ---


def pruned(memory: Memory, listed: Iterable[str], now: float) -> Memory:
    """Return `memory` without the milestones and failures that are too old to be needed.

    A failure stays until the administrator has been told of it, unless there are more than
    MOST_FAILURES. `listed` names the present members of the pool.
    """
    readings = {name: memory.members[name] for name in listed if name in memory.members}
    oldest = min((one.read_until for one in readings.values()), default=now)
    # Milestones stay longer while some member's history cannot be read. When that history is read
    # at last, its milestones must be judged together with the others of the same time.
    since = max(memory.since, min(now, oldest) - DAY, now - LONGEST_DAYS * DAY)
    # The newest milestone of each member and kind stays regardless of its age, so that lasting
    # failures stay known.
    newest = {(event.member, event.kind): event for event in memory.events}
    events = [event for event in memory.events if event.at >= since]
    if len(events) > MOST_EVENTS:
        events = events[-MOST_EVENTS:]
        since = events[0].at
    older = [e for e in newest.values() if e.at < since and e.member in readings]
    events = sorted([*older, *events], key=lambda event: event.at)
    known = [one for one in memory.known if one.news or is_recent(one.failure, since)]
    return replace(
        memory,
        since=since,
        members=readings,
        events=tuple(events),
        known=tuple(known[-MOST_FAILURES:]),
    )


def is_recent(failure: PoolFailure, since: float) -> bool:
    return failure.end is None or failure.end >= since
