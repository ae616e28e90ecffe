"""The flight recorder, which records each event of the core, and what the core decided.

The record is a ring of files of limited size, which `hadelect replay` reads.

1. The event loop only appends to a list. A thread encodes, compresses and writes.
2. Events are written only in whole blocks. A block covers some seconds, or less after a change of
   role. Each block is a gzip stream with JSON lines. So `zcat` can read a file, and a damaged end
   of the file loses only the last block.
3. If a block cannot be written, because the disk is full or hangs, the block is dropped and nothing
   waits.
4. Each file begins with the member's start or with its whole state, so that each file can be
   replayed alone. A new file begins after a dropped block.
"""

import errno
import queue
import threading
import time
import zlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path
from typing import BinaryIO

from hadelect import __version__
from hadelect.config.model import Config
from hadelect.core.effects import Effect, Record
from hadelect.core.events import Event
from hadelect.core.record import (
    FORMAT,
    Beginning,
    Foreign,
    Head,
    NewerFormat,
    NewRules,
    RecordLine,
    Snapshot,
    decode_line,
    digest,
    encode_line,
    stepped,
)
from hadelect.core.state import Decision, State
from hadelect.core.texts import pool_name
from hadelect.core.vocabulary import Millis, Role, Rules
from hadelect.had.driver import Observer
from hadelect.system.clock import boottime_ms, wall_clock

DIRECTORY = "flight"  # In HAD_STATE_DIR.
ENDING = ".jsonl.gz"
BLOCK_EVENTS = 256
BLOCK_MS = 10_000
# After a change of role, the block is finished after about this time. It is not finished at once,
# because the CPU is busy then.
AFTER_A_CHANGE_MS = 500
# At most this many blocks wait for a slow disk. They usually cover about a minute. In a flood of
# events, they take some megabytes.
WAITING = 8
FILES = 8  # The ring has this many files when each of them is full.
# The number of files is limited, too, because many short runs of the daemon make many small files.
MOST_FILES = 64
LINES_AT_A_TIME = 4  # After this many lines the thread sleeps, so that the event loop can run.
NAP_SECONDS = 0.001
LAST_SECONDS = 1.0


@dataclass(slots=True)
class Entry:
    now: Millis
    event: Event
    effects: tuple[Effect, ...] | None = None  # None until the core's step has returned.


@dataclass(slots=True)
class Block:
    """Consecutive events of the core, and the core's state before the first event."""

    rules: Rules
    state: State
    begun: Millis
    beginning: Beginning | None = None
    continues: bool = True  # False if the previous block was dropped.
    entries: list[Entry] = field(default_factory=list)

    def lines(self) -> Iterator[RecordLine]:
        if self.beginning is not None:
            yield self.beginning
        for entry in self.entries:
            yield stepped(entry.now, entry.event, entry.effects)


class FlightRecorder(Observer):
    """Collects the core's events and decisions in blocks, which a Ring writes.

    Each event is recorded before the core handles it, so that the record includes an event that
    crashes the core.
    """

    def __init__(self, ring: Ring) -> None:
        self._ring = ring
        self._block: Block | None = None
        # The first event at or after this time finishes the present block.
        self._until = Millis(0)
        self._role = Role.PRE  # The member had this role before the present event.

    def booted(
        self, rules: Rules, found: Record | None, decision: Decision, *, same_boot: bool
    ) -> None:
        now = decision.state.now
        effects = digest(decision.effects)
        beginning = Beginning(rules, found, same_boot, now, effects, pool_name.chosen())
        self._begin(Block(rules, decision.state, now, beginning))

    def hears(self, rules: Rules, state: State, event: Event, now: Millis) -> None:
        block = self._block
        if block is None or block.rules is not rules:
            self.hand_over()
            block = self._begin(Block(rules, state, now))
        block.entries.append(Entry(now, event))
        self._role = state.role

    def decided(self, event: Event, decision: Decision) -> None:
        assert self._block is not None
        entries = self._block.entries
        entries[-1].effects = decision.effects
        now = entries[-1].now
        if decision.state.role is not self._role:
            self._until = min(self._until, Millis(now + AFTER_A_CHANGE_MS))
        if now >= self._until or len(entries) >= BLOCK_EVENTS:
            self.hand_over()

    @property
    def dropped(self) -> int:
        """Return how many blocks are missing, because the disk was slow or full."""
        return self._ring.dropped

    def hand_over(self) -> None:
        """Finish the present block, and pass it to the thread that writes the files."""
        if self._block is not None:
            self._ring.put(self._block)
            self._block = None

    def close(self) -> None:
        """Write the remaining events and stop the thread. Wait at most LAST_SECONDS."""
        self.hand_over()
        self._ring.close()

    def _begin(self, block: Block) -> Block:
        self._block = block
        self._until = Millis(block.begun + BLOCK_MS)
        return block


class Ring:
    """Writes blocks to numbered files, in a thread of its own.

    It deletes the oldest files, so that all files together take about `max_bytes` at most.
    """

    def __init__(self, directory: Path, max_bytes: int) -> None:
        self._directory = directory
        self._max_bytes = max_bytes
        self._waiting: queue.Queue[Block | None] = queue.Queue(WAITING)
        self._closing = False
        self._lost = False  # The queue had no room for the last block.
        self.dropped = 0
        self._file: BinaryIO | None = None
        self._rules: Rules | None = None  # The rules of the last block in the present file.
        self._kept = True  # The last block was written.
        self._thread = threading.Thread(target=self._write_all, name="flight", daemon=True)
        self._thread.start()

    def put(self, block: Block) -> None:
        block.continues = not self._lost
        try:
            self._waiting.put_nowait(block)
            self._lost = False
        except queue.Full:
            self._lost = True
            self.dropped += 1

    def close(self) -> None:
        """Let the thread write the queued blocks and exit, and wait at most LAST_SECONDS for that.

        The method waits even if the queue is full, because the disk may only be slow.
        """
        self._closing = True
        last = time.monotonic() + LAST_SECONDS
        try:
            self._waiting.put(None, timeout=LAST_SECONDS)
        except queue.Full:
            return
        self._thread.join(max(0.0, last - time.monotonic()))

    # --- the thread ----------------------------------------------------------------------------

    def _write_all(self) -> None:
        while (block := self._waiting.get()) is not None:
            try:
                self._write(block)
                self._kept = True
            except OSError:
                self._close_file()
                self._kept = False
                self.dropped += 1
        self._close_file()

    # Files have no buffer: after write() the data is in the kernel, even if this process is killed.

    def _write(self, block: Block) -> None:
        """Append a block to the present file, or to a new file if needed. Raises OSError."""
        file = self._file
        opening: list[RecordLine] = []
        if file is None or not block.continues or self._is_full(file):
            self._close_file()
            file = self._file = self._next_file()
            opening.append(Head(FORMAT, __version__, wall_clock(), boottime_ms()))
            if block.beginning is None:
                continues = block.continues and self._kept
                opening.append(Snapshot(block.rules, block.state, continues, pool_name.chosen()))
        elif block.rules is not self._rules:
            opening.append(NewRules(block.rules))
        self._rules = block.rules
        packed = self._compressed([*opening, *block.lines()])
        if file.write(packed) != len(packed):
            raise OSError(errno.ENOSPC, "the disk is full")

    def _compressed(self, lines: list[RecordLine]) -> bytes:
        packer = zlib.compressobj(wbits=31)
        parts = []
        for number, line in enumerate(lines):
            parts.append(packer.compress(encode_line(line).encode() + b"\n"))
            if number % LINES_AT_A_TIME == 0 and not self._closing:
                time.sleep(NAP_SECONDS)
        return b"".join((*parts, packer.flush()))

    def _is_full(self, file: BinaryIO) -> bool:
        return file.tell() >= self._max_bytes // FILES

    def _close_file(self) -> None:
        file, self._file = self._file, None
        if file is not None:
            file.close()

    def _next_file(self) -> BinaryIO:
        """Create the next numbered file of the flight record, and return it open.

        The oldest files are deleted first, so that the size limit still holds when the new file is
        full.
        """
        self._directory.mkdir(mode=0o750, exist_ok=True)
        names = files_in(self._directory)
        room = self._max_bytes - self._max_bytes // FILES
        sizes = [path.stat().st_size for path in names]
        while names and (sum(sizes) > room or len(names) >= MOST_FILES):
            names.pop(0).unlink(missing_ok=True)
            sizes.pop(0)
        number = int(names[-1].name.removesuffix(ENDING)) + 1 if names else 1
        return (self._directory / f"{number:08}{ENDING}").open("xb", buffering=0)


def files_in(directory: Path) -> list[Path]:
    """Return the flight recorder's files in `directory`, the oldest first."""
    found = (path for path in directory.iterdir() if path.name.endswith(ENDING))
    return sorted(path for path in found if path.name.removesuffix(ENDING).isdecimal())


def recorder_of(config: Config) -> FlightRecorder | None:
    """Return None if the flight recorder is turned off."""
    if not config.max_flight:
        return None
    return FlightRecorder(Ring(config.state_dir / DIRECTORY, config.max_flight))


# --- Reading the flight recorder's files: numbered lines, up to a damaged end ---

GZIP = b"\x1f\x8b"
CHUNK = 65_536


class Unreadable(Exception):
    """A file is no flight record, or a newer release has written it."""


class Flight:
    """One file of the flight recorder, with JSON lines that are plain or gzipped.

    After the lines have been read, `torn` says why the end of the file is missing or damaged. It is
    "" if the file is complete.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.torn = ""

    def lines(self) -> Iterator[tuple[int, RecordLine | Foreign]]:
        """Yield each decoded line of the flight record, with its line number.

        A line with a value that this release does not know is yielded as a Foreign. Raises
        Unreadable if a line is malformed or has a newer format, and OSError if the file cannot be
        read.
        """
        rest, number = b"", 0
        for piece in self._pieces():
            *whole, rest = (rest + piece).split(b"\n")
            for text in whole:
                number += 1
                yield number, self._line(number, text)
        if rest and not self.torn:
            self.torn = f"line {number + 1} has no end"

    def _line(self, number: int, text: bytes) -> RecordLine | Foreign:
        try:
            return decode_line(text.decode())
        except NewerFormat as error:
            raise Unreadable(f"{self.path} {error}") from error
        except (ValueError, RecursionError) as error:
            raise Unreadable(f"{self.path}, line {number}: {error}") from error

    def _pieces(self) -> Iterator[bytes]:
        with self.path.open("rb") as file:
            chunks = iter(lambda: file.read(CHUNK), b"")
            first = next(chunks, b"")  # Read only once: the file may grow, or be a pipe.
            every = chain((first,), chunks)
            yield from self._unpacked(every) if first.startswith(GZIP) else every

    def _unpacked(self, chunks: Iterator[bytes]) -> Iterator[bytes]:
        """Decompress concatenated gzip streams.

        If a stream is damaged or incomplete, yield what could be read, store the reason in
        `self.torn`, and stop.
        """
        unpacker, inside = zlib.decompressobj(wbits=31), False
        for chunk in chunks:
            data = chunk
            while data:
                try:
                    yield unpacker.decompress(data)
                except zlib.error as error:
                    self.torn = f"damaged: {error}"
                    return
                data, inside = unpacker.unused_data, not unpacker.eof
                if unpacker.eof:
                    unpacker = zlib.decompressobj(wbits=31)
        if inside:
            self.torn = "its last block is cut short"
