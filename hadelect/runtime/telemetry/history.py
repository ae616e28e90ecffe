"""The history: one JSON line per change, with term, cause and reason; `hadelect history` reads it.

Like the log, it is written by a thread of its own and never delays anything else.
"""

import asyncio
import contextlib
import json
import logging
import os
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from json import dumps
from pathlib import Path
from typing import Any, BinaryIO

from hadelect.core.effects import Emit
from hadelect.core.frozen import frozen_struct
from hadelect.core.vocabulary import Role
from hadelect.runtime.telemetry.log import RotatingFile, Writer, ends_a_line, old_name

FILE = "history"  # In the state directory.
# The format of a line; a line without `format` has this one. The number rises when an existing key
# changes its meaning. New keys need no new number.
FORMAT = 1


def entry_for(effect: Emit, time: str, member: str, operator: str = "") -> dict[str, object]:
    """A line of the history. Programs read `event`; `because` is its sentence, for people."""
    return {
        "time": time,
        "member": member,
        "term": effect.term,
        "role": effect.role.value,
        "was": effect.was.value if effect.was else None,
        "cause": effect.cause.value if effect.cause else None,
        "because": effect.because,
        "operator": operator or None,
        "event": effect.event.as_dict(),
    }


class History:
    """Appends to the file `path`, which becomes history.old at `max_bytes` (0 = never).

    Raises OSError if the file cannot be opened.
    """

    def __init__(self, path: Path, max_bytes: int) -> None:
        sink = RotatingFile(path, max_bytes)
        if not ends_a_line(path):  # An earlier process died while it wrote: only that line is lost.
            with contextlib.suppress(OSError), path.open("ab") as file:  # The disk may be full.
                file.write(b"\n")
        self._writer = Writer(sink, lambda _: None)
        self._writer.start()

    def tell(self, recovered: Callable[[str], None]) -> None:
        """Call `recovered`, in the writer's thread, when a full disk takes lines again."""
        self._writer.recovered = recovered

    @property
    def dropped(self) -> int:
        return self._writer.entrance.dropped

    @property
    def trouble(self) -> str:
        """Why no line can be written now; "" = lines are written."""
        return self._writer.trouble

    def append(self, entry: Mapping[str, object]) -> None:
        """Add one change. Its values must be valid in JSON."""
        line = dumps(entry, separators=(",", ":"))
        self._writer.entrance.handle(logging.makeLogRecord({"msg": line}))

    def close(self) -> None:
        self._writer.stop_within(1.0)


# --- Reading the history, from a given place on, even after the file was rotated ---
#
# 1. A damaged line is skipped and counted. A line without an end is left for the next read.
# 2. A place is (inode, offset). It stays valid after a rotation and a restart of the daemon.
# 3. The daemon reads in a thread of its own, for one reader at a time. So a disk that hangs
#    delays only readers.

LIMIT = 1_000_000  # Bytes per read; far less than a gRPC message may hold.
LINE_START = b'{"time":"'
WAITING = 8  # Readers that may wait for the thread.
ROLES = frozenset(role.value for role in Role)


class Busy(Exception):
    """Too many clients are reading the history now."""


@frozen_struct
class Excerpt:
    """Some lines, the oldest first, and the place to continue."""

    lines: tuple[str, ...] = ()
    cursor: str = ""
    more: bool = False
    damaged: int = 0
    half_written: bool = False


def excerpt(path: Path, cursor: str = "", since: str = "", limit: int = LIMIT) -> Excerpt:
    """Return what `path` and its rotated predecessor hold from `cursor` on.

    `since`: only lines of that time or later (ISO 8601, as in the file). Raises OSError if the file
    exists but cannot be read. A history that does not exist is empty.
    """
    files = _opened(path)
    try:
        at = _Place.parse(cursor)
        known = [number for number, file in enumerate(files) if _inode(file) == at.inode]
        first = known[0] if known else 0
        for number, file in enumerate(files[first:], start=first):
            newest = number == len(files) - 1
            offset = at.offset if known and number == first else 0
            found = _read(file, offset, since, limit)
            if newest or found.more or found.lines or found.damaged:
                more = found.more or not newest
                half = found.half_written and newest and not found.more
                return Excerpt(found.lines, found.cursor, more, found.damaged, half)
        return Excerpt(cursor=cursor)
    finally:
        for file in files:
            file.close()


def entry_of(line: str | bytes) -> dict[str, Any] | None:
    """Parse one change. None if the line is damaged or has the format of a newer release."""
    try:
        entry = json.loads(line if isinstance(line, str) else line.decode())
    except (ValueError, RecursionError):
        return None
    if not isinstance(entry, dict) or entry.get("format", FORMAT) != FORMAT:
        return None
    texts = all(_is_text(entry.get(key)) for key in ("time", "member", "because", "role"))
    sound = texts and isinstance(entry.get("term"), int) and entry.get("role") in ROLES
    return entry if sound and entry.get("was") in (None, *ROLES) else None


def _is_text(value: object) -> bool:
    """Whether it is text that can be shown and sent. Half of a character cannot."""
    return isinstance(value, str) and not any("\ud800" <= letter <= "\udfff" for letter in value)


@frozen_struct
class _Place:
    inode: int = 0
    offset: int = 0

    @classmethod
    def parse(cls, cursor: str) -> "_Place":
        """An invalid cursor means the beginning."""
        inode, _, offset = cursor.partition(":")
        known = inode.isdecimal() and offset.isdecimal() and len(cursor) < 50
        return cls(int(inode), int(offset)) if known else cls()


def _inode(file: BinaryIO) -> int:
    return os.fstat(file.fileno()).st_ino


def _opened(path: Path) -> list[BinaryIO]:
    """Open both files, and return the oldest first.

    The newest is opened first: if a rotation comes in between, the same file is found twice, and
    none is missed.
    """
    files: list[BinaryIO] = []
    for name in (path, old_name(path)):
        try:
            file = name.open("rb")
        except FileNotFoundError:
            continue
        if files and _inode(file) == _inode(files[0]):
            file.close()
        else:
            files.insert(0, file)
    return files


def _first_since(file: BinaryIO, offset: int, since: str) -> int:
    """Skip the lines that begin with an earlier time, without parsing them.

    No bisection: a clock may have been set back.
    """
    file.seek(offset)
    earliest = LINE_START + since.encode()
    while (line := file.readline(LIMIT)).endswith(b"\n") and LINE_START <= line < earliest:
        offset += len(line)
    return offset


def _read(file: BinaryIO, offset: int, since: str, limit: int) -> Excerpt:
    size = os.fstat(file.fileno()).st_size
    offset = offset if offset <= size else 0  # The file was emptied.
    offset = _first_since(file, offset, since)
    file.seek(offset)
    chunk = file.read(limit)
    end = chunk.rfind(b"\n") + 1
    if not end and len(chunk) == limit:  # No valid line is so long.
        return Excerpt(cursor=f"{_inode(file)}:{offset + limit}", more=True, damaged=1)
    lines, damaged = [], 0
    for line in chunk[:end].splitlines():
        entry = entry_of(line)
        if entry is None:
            damaged += 1
        elif entry["time"] >= since:
            lines.append(line.decode())
    cursor = f"{_inode(file)}:{offset + end}"
    more = len(chunk) == limit
    return Excerpt(tuple(lines), cursor, more, damaged, half_written=end < len(chunk))


class HistoryReader:
    """Reads the history for clients of this daemon."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="archive")
        self._waiting = 0

    async def read(self, cursor: str, since: str) -> Excerpt:
        """Raises Busy, OSError."""
        if self._waiting >= WAITING:
            raise Busy("too many are reading the history; try again")
        self._waiting += 1
        loop = asyncio.get_running_loop()
        try:
            return await loop.run_in_executor(self._thread, excerpt, self._path, cursor, since)
        finally:
            self._waiting -= 1

    def close(self) -> None:
        self._thread.shutdown(wait=False, cancel_futures=True)
