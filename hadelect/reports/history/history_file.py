"""Writes and reads a member's history, which `hadelect history` shows.

The history is a file with one JSON line for each change, with its term, cause and reason. Like the
log, it is written by a thread of its own, and never delays anything else.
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
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.vocabulary import Role
from hadelect.log import LogWriter, RotatingFile, ends_a_line, old_name
from hadelect.reports.history import private_lines
from hadelect.system.files import sync_file

FILE = "history"  # In HAD_STATE_DIR.
# The version of a line's format. A line without the key `format` has this version. The number
# rises when an existing key changes its meaning. New keys need no new number.
FORMAT = 1


def entry_for(effect: Emit, time: str, member: str, operator: str = "") -> dict[str, object]:
    """Return the entry of the history for an event that the core has reported.

    `operator` names who ordered the event, or is "". In the result, the key `event` describes the
    event for programs, and the key `because` is a sentence for people.
    """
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


class HistoryFile(RotatingFile):
    """The file of the history. A line's private fields go to another file (private_lines.py)."""

    def emit(self, record: logging.LogRecord) -> None:
        line = record.getMessage()
        if (public := private_lines.public_line(line)) != line:
            # An error can be ignored here. On a full disk, the write of the public line fails too,
            # and the LogWriter then repeats this whole call.
            with contextlib.suppress(OSError):
                private_lines.store(Path(self.baseFilename), [line], self.maxBytes)
        super().emit(logging.makeLogRecord({"msg": public}))

    def sync(self) -> None:
        """Sync the history and its private file.

        If a power cut lost the line about a scheduler's end, the history would show a split brain
        that never happened.
        """
        history = Path(self.baseFilename)
        for path in (history, private_lines.private_name(history)):
            with contextlib.suppress(OSError):
                sync_file(path)


class History:
    """Appends entries to the history file, in a thread of its own.

    When the file reaches `max_bytes`, it is renamed to history.old. If `max_bytes` is 0, that never
    happens. The constructor raises OSError if the file cannot be opened.
    """

    def __init__(self, path: Path, max_bytes: int) -> None:
        sink = HistoryFile(path, max_bytes)
        with contextlib.suppress(OSError):  # The disk may be full. The next start tries again.
            private_lines.move_out_of(path)
        # An earlier process may have died in the middle of a line. End that line, so that it does
        # not damage the next one.
        if not ends_a_line(path):
            with contextlib.suppress(OSError), path.open("ab") as file:  # The disk may be full.
                file.write(b"\n")
        self._writer = LogWriter(sink, lambda _: None)
        self._writer.start()

    def tell(self, recovered: Callable[[str], None]) -> None:
        """Register `recovered` to be called when the history can be written again after a failure.

        It is called in the writer's thread, with a message that says how many lines were lost.
        """
        self._writer.recovered = recovered

    @property
    def dropped(self) -> int:
        return self._writer.entrance.dropped

    @property
    def trouble(self) -> str:
        """Return a warning if the history file cannot be written at present, or else ""."""
        return self._writer.trouble

    def append(self, entry: Mapping[str, object]) -> None:
        """Queue one entry. It must be possible to encode its values as JSON."""
        line = dumps(entry, separators=(",", ":"))
        self._writer.entrance.handle(logging.makeLogRecord({"msg": line}))

    def close(self) -> None:
        self._writer.stop_within(1.0)


# --- Reading the history from a cursor on, even after the file was rotated ---
#
# 1. A damaged line is skipped and counted. A line without a newline is left for the next read.
# 2. A cursor consists of an inode and an offset. So it stays valid after a rotation of the file,
#    and after a restart of the daemon.
# 3. The daemon reads in a thread of its own, for one reader at a time. So a disk that hangs delays
#    only the readers.

# One read returns at most this many bytes, far less than a gRPC message may hold.
LIMIT = 1_000_000
LONGEST_REPLY = 2 * LIMIT
# A read skips the lines that are older than `since`. It returns after this many skipped bytes,
# because its client has a time limit.
LONGEST_SKIP = 5 * LIMIT
LINE_START = b'{"time":"'
WAITING = 8  # At most this many readers may wait for the thread.
ROLES = frozenset(role.value for role in Role)


class HistoryBusy(Exception):
    """Too many clients are reading the history at the same time."""


@frozen_struct
class Excerpt:
    """Consecutive lines of the history, and the position from which to read on."""

    lines: tuple[str, ...] = ()  # The oldest line comes first.
    cursor: str = ""
    more: bool = False  # Another read from `cursor` may return more lines at once.
    damaged: int = 0  # This many damaged lines were skipped.
    half_written: bool = False  # The history ends with an incomplete line.
    withheld: bool = False  # The lines name lost jobs, but not their owners and directories.


def for_anybody(path: Path, cursor: str, since: str) -> Excerpt:
    """Return an `excerpt` without private fields, even if the file still has some."""
    found = excerpt(path, cursor, since)
    lines = tuple(map(private_lines.public_line, found.lines))
    return replace(found, lines=lines, withheld=any(map(private_lines.lost_job_in, lines)))


def for_operator(path: Path, cursor: str, since: str, limit: int = LIMIT) -> Excerpt:
    """Return an `excerpt` with the private fields, which still has at most LIMIT bytes."""
    found = excerpt(path, cursor, since, limit)
    lines = private_lines.whole_lines(path, found.lines)
    if sum(map(len, lines)) > LIMIT:
        return for_operator(path, cursor, since, limit // 2)
    return replace(found, lines=lines)


def excerpt(path: Path, cursor: str = "", since: str = "", limit: int = LIMIT) -> Excerpt:
    """Return the next lines of the history in `path` and in its rotated file, from `cursor` on.

    An empty cursor means the beginning. At most `limit` bytes are returned. Lines with a time
    before `since` are left out; that time is in ISO 8601, as in the file. A history that does not
    exist is empty. Raises OSError if a file exists but cannot be read.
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
    """Parse a line. Return None if it is damaged, or has the format of a newer release."""
    try:
        entry = json.loads(line if isinstance(line, str) else line.decode())
    except ValueError, RecursionError:
        return None
    if not isinstance(entry, dict) or entry.get("format", FORMAT) != FORMAT:
        return None
    texts = all(_is_text(entry.get(key)) for key in ("time", "member", "because", "role"))
    sound = texts and isinstance(entry.get("term"), int) and entry.get("role") in ROLES
    return entry if sound and entry.get("was") in (None, *ROLES) else None


def _is_text(value: object) -> bool:
    """Return whether `value` is a string that UTF-8 can encode, which excludes lone surrogates."""
    return isinstance(value, str) and not any("\ud800" <= letter <= "\udfff" for letter in value)


@frozen_struct
class _Place:
    inode: int = 0
    offset: int = 0

    @classmethod
    def parse(cls, cursor: str) -> _Place:
        """Parse "INODE:OFFSET". Any other form gives the beginning of the history."""
        inode, _, offset = cursor.partition(":")
        known = inode.isdecimal() and offset.isdecimal() and len(cursor) < 50
        return cls(int(inode), int(offset)) if known else cls()


def _inode(file: BinaryIO) -> int:
    return os.fstat(file.fileno()).st_ino


def _opened(path: Path) -> list[BinaryIO]:
    """Open the history file and its rotated file, if they exist, and return the older file first.

    The newer file is opened first. If a rotation happens between the two calls, the same file is
    then found twice, and no file is missed.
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


def _old_bytes(file: BinaryIO, offset: int, since: str) -> int:
    """Return the length of the lines at `offset` that are older than `since`, up to LONGEST_SKIP.

    The lines are compared as bytes, without parsing them. A binary search would be wrong, because
    the clock may have been set back.
    """
    file.seek(offset)
    earliest, length = LINE_START + since.encode(), 0
    while (line := file.readline(LIMIT)).endswith(b"\n") and LINE_START <= line < earliest:
        length += len(line)
        if length >= LONGEST_SKIP:
            break
    return length


def _read(file: BinaryIO, offset: int, since: str, limit: int) -> Excerpt:
    size = os.fstat(file.fileno()).st_size
    offset = offset if offset <= size else 0  # The file was emptied.
    skipped = _old_bytes(file, offset, since)
    offset += skipped
    if skipped >= LONGEST_SKIP:
        return Excerpt(cursor=f"{_inode(file)}:{offset}", more=True)
    file.seek(offset)
    chunk = file.read(limit)
    end = chunk.rfind(b"\n") + 1
    if not end and len(chunk) == limit:  # No valid line is that long.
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
    """Reads the history for the daemon's clients, in one thread of its own."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="archive")
        self._waiting = 0

    async def read(self, cursor: str, since: str, *, whole: bool = False) -> Excerpt:
        """Return the next `excerpt` of the history, with its private fields if `whole` is true.

        Raises HistoryBusy if too many readers wait already, and OSError if the file cannot be read.
        """
        if self._waiting >= WAITING:
            raise HistoryBusy("too many clients are reading the history; try again")
        read = for_operator if whole else for_anybody
        self._waiting += 1
        loop = asyncio.get_running_loop()
        try:
            return await loop.run_in_executor(self._thread, read, self._path, cursor, since)
        finally:
            self._waiting -= 1

    def close(self) -> None:
        self._thread.shutdown(wait=False, cancel_futures=True)
