"""What `hadelect monitor` remembers between two runs: what it has read, found and announced.

1. The file has the old content or the new one, whole. It is written after the announcement: a
   run that is killed announces again rather than never.
2. It stays small. Events are kept for a day, longer only for a member whose history cannot be
   read: its part may still come. Besides, the newest of each kind is kept, so that what lasts
   is known.
3. A damaged file is set aside and named; what a newer release wrote is never written over.
"""

import fcntl
import os
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import chain
from pathlib import Path
from typing import Any

import msgspec

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.texts.pool_name import HADELECT
from hadelect.monitor.failures import Failure, What
from hadelect.replication.files.disk import check_format
from hadelect.replication.store.json_files import write
from hadelect.runtime.telemetry.milestones import Milestone

# The format of the file. The number rises when an existing key changes its meaning.
FORMAT = 1
DAY = 86_400.0
LONGEST_DAYS = 14
MOST_EVENTS = 2000
MOST_FAILURES = 500
SAME = 30.0  # Seconds by which a failure may be placed otherwise once more is known.


@frozen_struct
class Reading:
    """How far a member's history has been read."""

    cursor: str = ""
    last_seen: float = 0.0  # When it last answered, or was heard by another member.
    read_until: float = 0.0  # When its history was last read.
    ahead: float | None = None  # Its clock against this machine's then, in seconds.


@frozen_struct
class Known:
    """A failure, and what was said of it."""

    failure: Failure
    told: bool = False
    told_end: bool = False  # Nothing more is to be said.

    @property
    def news(self) -> bool:
        return not self.told or (self.failure.end is not None and not self.told_end)


@frozen_struct
class Memory:
    since: float  # What ended before is not judged.
    looked_at: float = 0.0  # The time of the last run.
    format: int = FORMAT
    members: dict[str, Reading] = {}  # noqa: RUF012 - msgspec copies it.
    events: tuple[Milestone, ...] = ()
    known: tuple[Known, ...] = ()


class Damaged(Exception):
    """The file cannot be understood. It has been set aside."""


class Busy(Exception):
    """Another run uses the file."""


@contextmanager
def locked(path: Path) -> Iterator[None]:
    """Only one run at a time. Raises Busy, OSError."""
    path.parent.mkdir(parents=True, exist_ok=True)
    lock = os.open(f"{path}.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Busy(f"another `{HADELECT} monitor` is at work on {path}") from None
        yield
    finally:
        os.close(lock)


def load(path: Path) -> Memory | None:
    """None: there is none yet. Raises Damaged, NewerError, OSError."""
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        return None
    try:
        document = msgspec.json.decode(data)
        check_format(path, document, FORMAT)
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
    """If this machine's clock was ahead at the last run, its times say nothing. What was read then
    is not read again.
    """
    if memory.looked_at <= now + SAME:
        return memory
    readings = {name: Reading(cursor=one.cursor) for name, one in memory.members.items()}
    return Memory(now - DAY, members=readings)


def _understood(items: Any, kind: type) -> list[Any]:
    """Without the kinds of events and failures that only a newer release knows."""
    found: list[Any] = []
    for item in items or ():
        with suppress(msgspec.ValidationError):
            found.append(msgspec.convert(item, kind))
    return found


def save(path: Path, memory: Memory) -> None:
    """Raises OSError."""
    write(path, msgspec.to_builtins(memory))


# --- What is new, and what is over ---


def compare(known: Sequence[Known], found: Iterable[Failure], now: float) -> tuple[Known, ...]:
    """What is known from now on. A failure that lasted and is not found any more is over."""
    left: dict[tuple[What, str], list[Known]] = defaultdict(list)
    for old in known:
        left[old.failure.what, old.failure.subject].append(old)
    joined = []
    for failure in found:
        candidates = left[failure.what, failure.subject]
        same = [old for old in candidates if _nearly_overlap(old.failure, failure, now)]
        if not same:
            joined.append(Known(failure))
            continue
        old = min(same, key=lambda old: abs(old.failure.begin - failure.begin))
        candidates.remove(old)
        joined.append(_updated(old, failure))
    for old in chain.from_iterable(left.values()):
        lasted = old.failure.end is None
        joined.append(replace(old, failure=replace(old.failure, end=now)) if lasted else old)
    return tuple(joined)


def _nearly_overlap(old: Failure, new: Failure, now: float) -> bool:
    """Whether they are at the same time, nearly."""
    old_end = now if old.end is None else old.end
    new_end = now if new.end is None else new.end
    return old.begin - SAME <= new_end and new.begin - SAME <= old_end


def _updated(old: Known, failure: Failure) -> Known:
    if old.told_end and failure.end is None:
        return Known(failure)  # It was told to be over, and is back.
    begin = min(old.failure.begin, failure.begin)
    return replace(old, failure=replace(failure, begin=begin))


def mark_announced(known: Iterable[Known], announced: Sequence[Known]) -> tuple[Known, ...]:
    """After `announced` were announced."""
    return tuple(
        replace(one, told=True, told_end=one.failure.end is not None) if one in announced else one
        for one in known
    )


# --- What is forgotten ---


def pruned(memory: Memory, listed: Iterable[str], now: float) -> Memory:
    """`listed`: the members in HAD_LIST. Only they keep old events from being forgotten."""
    readings = {name: memory.members[name] for name in listed if name in memory.members}
    oldest = min((one.read_until for one in readings.values()), default=now)
    since = max(memory.since, min(now, oldest) - DAY, now - LONGEST_DAYS * DAY)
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


def is_recent(failure: Failure, since: float) -> bool:
    """Whether it lasts, or ended after that."""
    return failure.end is None or failure.end >= since
