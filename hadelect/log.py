"""Writes a member's log, as text or as JSON.

The log is the only place for the output of the scheduler and of the site's commands, which may
contain passwords. So ordinary users cannot read a log file.
"""

import asyncio
import contextlib
import io
import json
import logging
import logging.handlers
import os
import queue
import sys
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from stat import S_IMODE, S_IRGRP, S_IROTH, S_ISREG
from typing import TextIO

from hadelect.config.model import LogSpec
from hadelect.system.clock import stamp_at
from hadelect.system.exits import STDERR_SECONDS, allow_background_writes
from hadelect.system.paths import is_file
from hadelect.system.text import printable

# --- Lines that a remote peer can trigger are rate-limited ---

BURST = 8
EACH_SECONDS = 10.0


class RateLimited[T]:
    """A callable that passes its items on to `say`, but limits how often.

    The first `burst` items pass at once. After that, one item passes every `each` seconds, and the
    newest waiting item is chosen. The call is `say(item, left_out)`, where `left_out` is the number
    of skipped items. A RateLimited must be used inside a running event loop.
    """

    def __init__(
        self, say: Callable[[T, int], None], burst: int = BURST, each: float = EACH_SECONDS
    ) -> None:
        self._say = say
        self._each = each
        self._burst = self._room = float(burst)
        self._filled_at = 0.0
        self._waiting: list[T] = []
        self._left_out = 0

    def __call__(self, item: T) -> None:
        loop = asyncio.get_running_loop()
        if self._waiting:
            self._waiting[0] = item
            self._left_out += 1
            return
        now = loop.time()
        filled = self._room + (now - self._filled_at) / self._each
        self._room, self._filled_at = min(self._burst, filled), now
        if self._room >= 1:
            self._room -= 1
            self._say(item, 0)
            return
        self._waiting.append(item)
        loop.call_later((1 - self._room) * self._each, self._later)

    def _later(self) -> None:
        left_out, self._left_out = self._left_out, 0
        self._room, self._filled_at = 0.0, asyncio.get_running_loop().time()
        self._say(self._waiting.pop(), left_out)


def and_more(text: str, left_out: int) -> str:
    return f"{text} (such lines left out: {left_out})" if left_out else text


# --- The log: one line per change, text or JSON, to stderr or to a file with rotation ---
#
# No caller ever waits. Lines go through a queue of limited length to a thread of their own. So a
# full disk, a hung file system or a slow reader of stderr never delays the daemon. Such a fault can
# only lose lines, and the lost lines are counted.

QUEUED = 2_000  # At most this many lines wait for a slow or full disk.
SYSLOG_PRIORITIES = {logging.WARNING: 4, logging.INFO: 6, logging.DEBUG: 7}
# The delay between writing a line and syncing it. An immediate sync could occupy the disk while an
# election is writing its record.
SYNC_SECONDS = 1.0
AGAIN_SECONDS = 1.0  # A line that could not be written is tried again after this time.


class DroppingHandler(logging.handlers.QueueHandler):
    """Queues log lines without waiting, and drops and counts the lines that find no room."""

    def __init__(self, waiting: queue.Queue[logging.LogRecord | None]) -> None:
        super().__init__(waiting)
        self.dropped = 0

    def enqueue(self, record: logging.LogRecord) -> None:
        try:
            self.queue.put_nowait(record)
        except queue.Full:
            self.dropped += 1


class Sink(logging.Handler):
    """A destination for log lines, such as a file."""

    place = "standard error"
    is_out_of_sight = False  # True if the lines go neither to stderr nor to a terminal.
    trouble = ""  # Why the last write failed, or "" if that write worked.

    def sync(self) -> None:
        """Sync the written lines to disk. By default, do nothing."""


class LogWriter(threading.Thread):
    """A thread that writes the queued log lines to a sink, and closes the sink at the end.

    It is a daemon thread, so the process can exit even if the disk hangs. If a line cannot be
    written, the thread tries again and again, while new lines wait in the queue.
    """

    def __init__(self, sink: Sink, recovered: Callable[[str], None]) -> None:
        """When writing works again after a failure, the thread calls `recovered` with a message."""
        super().__init__(name="log", daemon=True)
        self._waiting: queue.Queue[logging.LogRecord | None] = queue.Queue(QUEUED)
        self.entrance = DroppingHandler(self._waiting)
        self.sink = sink
        self.recovered = recovered
        self._stuck = ""  # Why no line can be written at present, or "".
        self._dropped_before = 0
        self._sync_at = 0.0
        self._ending = threading.Event()

    def run(self) -> None:
        allow_background_writes()
        while (record := self._next()) is not None:
            if why := self._write(record):
                self._retry_write(record, why)
            self._sync_at = self._sync_at or time.monotonic() + SYNC_SECONDS
        if self._sync_at:
            self.sink.sync()
        self.sink.close()

    def _next(self) -> logging.LogRecord | None:
        """Wait for a line, and sync the earlier ones when that is due."""
        if self._sync_at:
            with contextlib.suppress(queue.Empty):
                return self._waiting.get(timeout=max(0, self._sync_at - time.monotonic()))
            self.sink.sync()
            self._sync_at = 0.0
        return self._waiting.get()

    def _write(self, record: logging.LogRecord) -> str:
        """Write one log line to the sink. Return why that failed, or "" if the line was written."""
        sink = self.sink  # A reload may replace the sink at any time.
        sink.handle(record)
        return sink.trouble

    def _retry_write(self, record: logging.LogRecord, why: str) -> None:
        """Retry a write that failed with `why`, until it works or the writer must stop."""
        self._dropped_before = self.entrance.dropped
        while why:
            self._stuck = why
            if self._ending.wait(AGAIN_SECONDS):
                return
            why = self._write(record)
        was, self._stuck = self._stuck, ""
        self.recovered(
            f"{self.sink.place} can be written again; lines lost: {self._lost}; the error was:"
            f" {was}"
        )

    @property
    def _lost(self) -> int:
        return self.entrance.dropped - self._dropped_before

    @property
    def trouble(self) -> str:
        """Return a warning with the remedy if lines cannot be written at present, or else ""."""
        if not self._stuck:
            return ""
        return (
            f"{self.sink.place} cannot be written: {self._stuck}; lines lost: {self._lost}; make"
            " room"
        )

    def stop_within(self, seconds: float) -> None:
        """Let the thread write the queued lines and exit, and wait for that.

        If the disk hangs, stop waiting after `seconds`. If the queue is full as well, the wait may
        be twice as long.
        """
        self._ending.set()
        with contextlib.suppress(queue.Full):
            self._waiting.put(None, timeout=seconds)
            self.join(seconds)


def fields_of(record: logging.LogRecord) -> Mapping[str, object]:
    fields: Mapping[str, object] = getattr(record, "fields", {})
    return fields


class TextFormat(logging.Formatter):
    """One line of text, with the time and the member's name.

    Unprintable characters are escaped, so text from the scheduler, a hook or a peer cannot break
    the line.
    """

    def format(self, record: logging.LogRecord) -> str:
        mark = "" if record.levelno < logging.WARNING else "warning: "
        return printable(f"{stamp_at(record.created)} {record.name} {mark}{record.getMessage()}")


class JournalFormat(logging.Formatter):
    """A line for systemd's journal, which adds the time and the host itself."""

    def __init__(self, *, as_json: bool) -> None:
        super().__init__()
        self._json = JsonFormat() if as_json else None

    def format(self, record: logging.LogRecord) -> str:
        line = self._json.format(record) if self._json else printable(record.getMessage())
        return f"<{SYSLOG_PRIORITIES[record.levelno]}>{line}"


def goes_to_journal(stream: TextIO | None) -> bool:
    """Return whether `stream` is connected to systemd's journal.

    The stream's device and inode must match JOURNAL_STREAM, because a process whose output goes
    elsewhere may have inherited that variable.
    """
    try:
        found = os.fstat(stream.fileno()) if stream else None
    except OSError, ValueError:
        return False
    return (
        found is not None and os.environ.get("JOURNAL_STREAM") == f"{found.st_dev}:{found.st_ino}"
    )


def is_terminal(stream: TextIO | None) -> bool:
    return stream is not None and stream.isatty()


class JsonFormat(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        level = record.levelname.lower()
        line = {"time": stamp_at(record.created), "level": level, "member": record.name}
        return json.dumps({**line, "message": record.getMessage(), **fields_of(record)})


class StandardError(Sink, logging.StreamHandler[TextIO]):
    def handleError(self, record: logging.LogRecord) -> None:  # noqa: N802 - inherited name
        """Ignore a failed write to stderr, which means that nobody reads stderr any more."""


def old_name(path: Path) -> Path:
    """Return the path that a log or history file gets when it is rotated."""
    return path.with_name(f"{path.name}.old")


def is_at(path: str, fd: int) -> bool:
    """Return whether `path` is still the name of the open file `fd`."""
    try:
        return os.path.samestat(os.fstat(fd), Path(path).stat())
    except FileNotFoundError:
        return False


def ends_a_line(path: Path) -> bool:
    """Return whether the file is empty or ends with a newline. Raises OSError."""
    with path.open("rb") as file:
        if not file.seek(0, os.SEEK_END):
            return True
        file.seek(-1, os.SEEK_END)
        return file.read() == b"\n"


class RotatingFile(Sink, logging.handlers.RotatingFileHandler):
    """A log file that is renamed to NAME.old when it is full, as in HTCondor."""

    def __init__(self, path: Path, max_bytes: int) -> None:
        """Open the file, which is full at `max_bytes` (0 means never). Raises OSError."""
        self.place = str(path)
        self._failed = ""
        super().__init__(path, maxBytes=max_bytes, backupCount=1, encoding="utf-8")
        self.is_out_of_sight = not is_terminal(self.stream)

    def emit(self, record: logging.LogRecord) -> None:
        self._failed = ""
        try:
            if self.trouble:
                self._end_half_line()
        except OSError:
            self.handleError(record)
        else:
            super().emit(record)
        self.trouble = self._failed

    def handleError(self, record: logging.LogRecord) -> None:  # noqa: N802 - inherited name
        """Remember why a log line could not be written, and close the file.

        A full disk may have taken half of the line, and closing the file discards the rest. A pipe
        stays open, because opening it again would wait for a reader.
        """
        error = sys.exc_info()[1]
        if isinstance(error, OSError):
            self._failed = error.strerror or str(error)
        old = self.stream
        if old is not None and (old.closed or S_ISREG(os.fstat(old.fileno()).st_mode)):
            self.stream = None
            with contextlib.suppress(OSError):
                old.close()

    def _end_half_line(self) -> None:
        """Add a newline if a failed write has left half a line. Raises OSError."""
        path = Path(self.baseFilename)
        if is_file(path) and not ends_a_line(path):
            with path.open("ab") as file:
                file.write(b"\n")

    def shouldRollover(self, record: logging.LogRecord) -> int:  # noqa: N802 - inherited name
        """Return whether the log file must be rotated before `record` is written.

        Several daemons may write to one file. If another daemon has already rotated the file,
        switch to the new file instead of rotating again.
        """
        if self.stream is not None and not is_at(self.baseFilename, self.stream.fileno()):
            # Writing this log line opens the new file. If that fails, the next line tries again.
            old, self.stream = self.stream, None
            old.close()
        # The inherited method asks for the position of our stream. That position leaves out the
        # lines of the other daemons, and the question fails for a pipe.
        try:
            found = Path(self.baseFilename).stat()
        except FileNotFoundError:
            return False
        if not (self.maxBytes and S_ISREG(found.st_mode) and found.st_size):
            return False
        return found.st_size + len(self.format(record) + self.terminator) >= self.maxBytes

    def close(self) -> None:
        """Close the file and ignore errors, because a full disk may refuse the buffered lines."""
        with contextlib.suppress(OSError):
            super().close()

    def rotation_filename(self, default_name: str) -> str:
        return str(old_name(Path(default_name.removesuffix(".1"))))


class LogFile(RotatingFile):
    """A log file that only its owner may read, and its group if the administrator says so."""

    def _open(self) -> io.TextIOWrapper:
        with contextlib.suppress(OSError):
            flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
            os.close(_open_privately(str(old_name(Path(self.baseFilename))), flags))
        return open(self.baseFilename, "a", encoding="utf-8", opener=_open_privately)


def _open_privately(path: str, flags: int) -> int:
    """Open a file, and make it private if everybody may read it. Raises OSError."""
    fd = os.open(path, flags, 0o600)
    with contextlib.suppress(OSError):  # The file may belong to another user.
        mode = os.fstat(fd).st_mode
        if S_ISREG(mode) and mode & S_IROTH:
            os.fchmod(fd, S_IMODE(mode) & ~(S_IRGRP | S_IROTH))
    return fd


def opened(spec: LogSpec) -> Sink:
    """Open the log file or stderr. A missing directory is created. Raises OSError."""
    sink: Sink = StandardError(sys.stderr)
    if path := spec.path:
        path.parent.mkdir(parents=True, exist_ok=True)
        sink = LogFile(path, spec.max_bytes)
    if not spec.path and goes_to_journal(sys.stderr):
        sink.setFormatter(JournalFormat(as_json=spec.json))
    else:
        sink.setFormatter(JsonFormat() if spec.json else TextFormat())
    return sink


class Log:
    """A daemon's messages for administrators. Logging a line never blocks.

    If stderr is a terminal, it shows the lines of a log file, too. The constructor raises OSError
    if the log file cannot be opened.
    """

    def __init__(self, spec: LogSpec, member: str) -> None:
        self._writer = LogWriter(opened(spec), self._recovered)
        self._logger = logging.Logger(member, logging.DEBUG)  # noqa: LOG001 - not shared
        # `setLevel` would not work at a reload: a logger that is not from `getLogger` never clears
        # its cache of enabled levels.
        self._debug = spec.debug
        self._logger.addHandler(self._writer.entrance)
        self._writer.start()
        # A thread of its own, so that a terminal that Ctrl-S has stopped does not delay the file.
        self._terminal: LogWriter | None = None
        if is_terminal(sys.stderr):
            self._terminal = LogWriter(opened(LogSpec()), lambda _: None)
            self._terminal.entrance.addFilter(lambda _: self._writer.sink.is_out_of_sight)
            self._logger.addHandler(self._terminal.entrance)
            self._terminal.start()

    def leave_terminal(self) -> None:
        """Stop showing the file's lines in the terminal, because the caller prints there itself."""
        if self._terminal:
            self._logger.removeHandler(self._terminal.entrance)

    def reopen(self, sink: Sink, *, debug: bool) -> None:
        """Send all further log lines to `sink`, and turn debug lines on or off.

        The old destination is closed in a thread, because its disk may hang.
        """
        self._debug = debug
        old, self._writer.sink = self._writer.sink, sink
        # If no thread can be started, the old file stays open.
        with contextlib.suppress(RuntimeError):
            threading.Thread(target=old.close, daemon=True).start()

    @property
    def dropped(self) -> int:
        """Return the number of log lines that were lost because the disk was slow or full."""
        return self._writer.entrance.dropped

    @property
    def trouble(self) -> str:
        """Return a warning if the log cannot be written at present, or else ""."""
        return self._writer.trouble

    def _recovered(self, text: str) -> None:
        """Write the warning that the log works again, ahead of the lines that wait in the queue.

        This runs in the writer's thread.
        """
        attributes = {"name": self._logger.name, "msg": text, "levelno": logging.WARNING}
        record = logging.makeLogRecord({**attributes, "levelname": "WARNING"})
        self._writer.sink.handle(record)

    @property
    def debugs(self) -> bool:
        return self._debug

    def debug(self, text: str, **fields: object) -> None:
        if self._debug:
            self._logger.debug("%s", text, extra={"fields": fields})

    def info(self, text: str, **fields: object) -> None:
        self._logger.info("%s", text, extra={"fields": fields})

    def warning(self, text: str, **fields: object) -> None:
        self._logger.warning("%s", text, extra={"fields": fields})

    def output(self, source: str, line: str) -> None:
        """Log one line that `source`, such as "SLURMCTLD stderr" or "supervisor", has printed."""
        self._logger.info("%s: %s", source, line, extra={"fields": {"source": source}})

    def changed_output(self, source: str) -> Callable[[str], None]:
        """Return a function that logs the output of a repeated command when that has changed."""
        last = ""

        def hear(line: str) -> None:
            nonlocal last
            if line and line != last:
                self.output(source, line)
            last = line

        return hear

    def close(self) -> None:
        if self.dropped:
            self.warning(f"log lines dropped: {self.dropped}; its disk was slow or full")
        self._writer.stop_within(1.0)
        if self._terminal:
            self._terminal.stop_within(STDERR_SECONDS)
