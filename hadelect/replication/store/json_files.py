"""Reads and writes two small JSON files in HAD_STATE_DIR that outlive the daemon.

`replication.note` has the newest version that the replication daemon knows of, and the lag of its
own copy. `replication.unsaid` has messages for HAD's log and history, from a time when no HAD was
connected.
"""

import asyncio
import contextlib
import json
import time
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from hadelect.core.frozen import replace
from hadelect.core.replication.effects import Note
from hadelect.core.replication.events import UNKNOWN_MS
from hadelect.core.replication.records import LagRecord, shifted
from hadelect.core.replication.versions import TermEnd, Version
from hadelect.core.vocabulary import Millis, Term
from hadelect.replication.files.disk import NewerError, Worker, check_format
from hadelect.supervisor.linux import boot_id
from hadelect.system.clock import boottime_ms, wall_clock
from hadelect.system.files import write_whole

# --- One file ---
#
# 1. The event loop never waits for a write. Newer content replaces content that still waits.
# 2. The file has either the whole old content or the whole new content. A file that cannot be read
#    is treated as missing, with a warning.
# 3. A file that a newer release wrote is never overwritten.


# The format of both files. A file without the key `format` has format 1. A file of a later format
# must be a JSON object with that key. New keys need no new number, as readers ignore unknown keys.
FORMAT = 1
FLUSH_SECONDS = 2.0


class JsonFile:
    """A small file that is replaced atomically, by a background thread."""

    def __init__(self, path: Path, warn: Callable[[str], None]) -> None:
        self._path = path
        self._warn = warn
        self._worker = Worker(path.name)
        self._waiting: list[Any] = []  # At most one item.
        self._writing: asyncio.Task[None] | None = None
        self._failure = ""

    def read[T](self, parse: Callable[[Any], T], *, quietly: bool = False) -> T | None:
        """Pass the file's JSON to `parse`. Return None if the file is missing or unreadable.

        An unreadable file causes a warning, unless `quietly` is true. Raises NewerError if a newer
        release wrote the file.
        """
        try:
            content = json.loads(self._path.read_bytes())
            check_format(self._path, content, FORMAT)
            return parse(content)
        except FileNotFoundError:
            return None
        except (OSError, ValueError, KeyError, TypeError, IndexError) as error:
            if not quietly:
                self._warn(f"{self._path} cannot be read ({error}); it is written anew")
            return None

    def write(self, content: Any) -> None:
        self._waiting = [content]
        if self._writing is None or self._writing.done():
            self._writing = asyncio.get_running_loop().create_task(self._write_all())

    async def _write_all(self) -> None:
        while self._waiting:
            content, failure = self._waiting.pop(), ""
            try:
                await self._worker.do(lambda content=content: write(self._path, content))  # type: ignore[misc]
            except OSError as error:
                failure = f"{self._path} cannot be written: {error.strerror}; make room there"
            if failure not in {"", self._failure}:
                self._warn(failure)
            self._failure = failure

    async def flush(self) -> None:
        """Wait until all content is written, but not for a disk that hangs."""
        if self._writing is not None:
            await asyncio.wait([self._writing], timeout=FLUSH_SECONDS)

    def close(self) -> None:
        """Drop a write that has not begun, as a crash would."""
        self._waiting = []
        self._worker.close()


def write(path: Path, content: Any) -> None:
    """Replace the file atomically and durably by `content` as JSON. Raises OSError."""
    write_whole(path, json.dumps(content))


# --- replication.note: what the policy must know after a restart ---
#
# The copy gets older even while no daemon runs. Across a reboot, the wall clock measures that time.
# If the wall clock went backwards, the age is unknown.

NOTE_FILE = "replication.note"
NOTHING = Note(None, UNKNOWN_MS)


class NoteFile:
    """Stores how current this head node's copy is, across restarts of the daemon."""

    def __init__(self, directory: Path, warn: Callable[[str], None]) -> None:
        self._file = JsonFile(directory / NOTE_FILE, warn)

    def read(self) -> Note:
        """Return the note of the daemon's last run, with the time since then added to the lag.

        Without a readable file, return NOTHING. Raises NewerError if a newer release wrote it.
        """
        return self._file.read(take_note) or NOTHING

    def boot(self) -> str:
        """Return the kernel's boot id from the time when the file was written, or "" if unknown.

        Another id than the current one shows a reboot. Raises NewerError if a newer release wrote
        the file.
        """
        return self._file.read(lambda content: str(content["boot"]), quietly=True) or ""

    def keep(self, note: Note) -> None:
        self._file.write(put_note(note))

    async def flush(self) -> None:
        await self._file.flush()

    def close(self) -> None:
        self._file.close()


def wall_ms() -> int:
    return time.time_ns() // 1_000_000


def put_note(note: Note) -> dict[str, Any]:
    known = note.known
    return {
        "format": FORMAT,
        "known": [known.term, known.sequence, known.digest] if known else None,
        "age_ms": note.age_ms,
        "others": note.highest_foreign,
        "lag": msgspec.to_builtins(note.lag),
        "lag_of": note.lag_of,
        "planned_end": note.planned_end,
        "unflushed": note.unflushed,
        "at_ms": wall_ms(),
        "boot": boot_id(),
        "uptime_ms": boottime_ms(),
    }


def take_note(content: Any) -> Note:
    known = content["known"]
    version = Version(Term(known[0]), known[1], known[2]) if known else None
    since_ms = wall_ms() - int(content["at_ms"])
    if content.get("boot") == boot_id():
        since_ms = boottime_ms() - int(content["uptime_ms"])
    age = content["age_ms"] + since_ms if since_ms >= 0 else UNKNOWN_MS
    note = Note(version, Millis(min(age, UNKNOWN_MS)), Term(content["others"]))
    planned_end, unflushed = (
        Term(int(content.get(key, 0))) for key in ("planned_end", "unflushed")
    )
    note = replace(note, planned_end=planned_end, unflushed=unflushed)
    if content.get("lag") is None or since_ms < 0:  # Earlier releases noted only the age.
        return note
    lag = shifted(msgspec.convert(content["lag"], LagRecord), -since_ms)
    return replace(note, lag=lag, lag_of=msgspec.convert(content["lag_of"], TermEnd | None))


# --- replication.unsaid: messages for people that no HAD was there to receive ---
#
# The messages are stored for the log and the history of the next HAD.
#
# 1. They outlive this process, because an operator may stop the HADs for a restore, and perhaps the
#    machines too.
# 2. If there are too many messages, the oldest are dropped. This daemon's own log has all of them.
# 3. They never prevent a start. If a newer release wrote the file, it is renamed.

UNSENT_FILE = "replication.unsaid"
MAX_UNSENT = 50


class UnsentMessages:
    def __init__(self, directory: Path, warn: Callable[[str], None]) -> None:
        path = directory / UNSENT_FILE
        self._file = JsonFile(path, warn)
        try:
            found = self._file.read(take_messages)
        except NewerError as error:
            found, aside = None, path.with_name(f"{UNSENT_FILE}.newer")
            warn(f"{error}; until then it is kept as {aside}")
            # A file that cannot be renamed cannot be replaced either, so it stays safe.
            with contextlib.suppress(OSError):
                path.replace(aside)
        self._messages = deque(found or (), MAX_UNSENT)

    def keep(self, because: str, *, warning: bool) -> None:
        self._messages.append((f"at {wall_clock()}: {because}", warning))
        self._file.write(list(self._messages))

    def take(self) -> list[tuple[str, bool]]:
        """Remove and return all messages as pairs of (text, is a warning), oldest first."""
        messages = list(self._messages)
        if messages:
            self._messages.clear()
            self._file.write([])
        return messages

    async def flush(self) -> None:
        await self._file.flush()

    def close(self) -> None:
        self._file.close()


def take_messages(content: Any) -> list[tuple[str, bool]]:
    return [(str(because), bool(warning)) for because, warning in content]
