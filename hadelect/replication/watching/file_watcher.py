"""Notices writes to the live files, and says when a snapshot is due."""

import asyncio
import contextlib
import errno
import os
import select
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.events import Changed, Checked, Warned
from hadelect.core.vocabulary import Millis
from hadelect.replication.files.disk import printable
from hadelect.replication.watching.unseen_writes import LivePaths, Poll, SilentFiles
from hadelect.replication.watching.watches import Events, Watches
from hadelect.runtime.clock import boottime_ms

# --- When a snapshot is due ---
#
# A snapshot is due after REPLICATION_SETTLE without a write, or a while after the first write,
# but not during the pause after the last snapshot (PAUSE_FACTOR). The first write after a look or a
# snapshot began is reported at once: from then on a crash loses something. Our own switch of the
# files does not count as a write.
#
# A line in a journal (journals.py) does not wait for REPLICATION_SETTLE, and its pause is shorter:
# the scheduler has told a user that this line is safe.
#
# The silence of inotify proves nothing by itself. While a scheduler may run, LiveWatch.check()
# looks for all other writes, and only then the policy hears Checked.

GROUP_SECONDS = 0.02  # Writes within this time are reported as one.
MAX_SETTLES = 5  # Under steady writes a snapshot waits for so many times REPLICATION_SETTLE, …
MAX_DELAY = 1.0  # … and so many seconds at most.
PAUSE_FACTOR = 4  # The pause after a snapshot, as a multiple of its duration.
MAX_PAUSE = 5.0  # Seconds. Limited, because small snapshots usually follow a large one.
JOURNAL_PAUSE = (
    0.05  # Seconds. A journal's line waits so long, or as long as the last snapshot took.
)
CHECK_SECONDS = 0.5  # Between two checks while a scheduler may run.
STANDBY_CHECK_SECONDS = 1.0
CHECK_SHARE = 0.05  # Of one processor. Costly checks come more rarely, and the lag shows it.
TICK_MS = 10  # The CPU time of a running process may be so old (open_files.py).


@frozen_struct
class Watched:
    roots: Sequence[Path]
    watches: Watches  # The store's: its next snapshot reads what they and a check have found.
    may_run: Callable[[], bool]  # Whether a scheduler may run on the roots.


class SnapshotTrigger:
    """Create it inside a running event loop."""

    def __init__(
        self,
        watched: Watched,
        settle: Callable[[], float],
        submit: Callable[[Changed | Checked | Warned], None],
        warn: Callable[[str], None],
    ) -> None:
        self._may_run = watched.may_run
        self._settle = settle
        self._submit = submit
        self._warn = warn
        self._loop = asyncio.get_running_loop()
        self._watch = LiveWatch(watched.roots, watched.watches, self._seen)
        self._watch.appended = self._appended
        self._closed = False
        self._reported = False  # A write was reported since the last look or snapshot began.
        self._first_at: float | None = None  # The first write that no snapshot was asked for.
        self._last_at = 0.0
        self._not_before = 0.0
        self._has_line = False  # A journal was written, and no snapshot was asked for since.
        self._line_not_before = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._problem = ""

    # --- Writes ---

    def begin(self) -> None:
        """Work on the live files begins: what is written from here on may not be in it."""
        self._reported = False

    def cost(self, seconds: float) -> None:
        """Delay the next snapshot according to the duration of the one that just ended."""
        now, pause = self._loop.time(), min(PAUSE_FACTOR * seconds, MAX_PAUSE)
        self._not_before = now + pause
        self._line_not_before = now + min(pause, max(seconds, JOURNAL_PAUSE))
        if self._has_line:
            self._arm()

    def touch(self) -> None:
        """Record a write, or a possible one."""
        if self._closed:
            return
        self._last_at = self._loop.time()
        if self._first_at is None:
            self._first_at = self._last_at
        if not self._reported:
            self._reported = True
            self._submit(Changed(settled=False))
        if self._timer is None:
            self._arm()

    def _touch_journal(self) -> None:
        self.touch()
        if not self._closed:
            self._has_line = True
            self._arm()

    def _due(self) -> float:
        assert self._first_at is not None
        if self._has_line:
            return self._line_not_before
        settle = self._settle()
        latest = self._first_at + min(MAX_SETTLES * settle, MAX_DELAY)
        return max(min(self._last_at + settle, latest), self._not_before)

    def _arm(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_at(self._due(), self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        if self._loop.time() < self._due():
            self._arm()
            return
        self._first_at, self._has_line = None, False
        self._submit(Changed(settled=True))

    # --- Watching ---

    async def start(self) -> None:
        """Watch the live files. Call it before the first look at them."""
        await asyncio.to_thread(self._watch.start)
        self._show(self._watch.problem)

    async def run(self) -> None:
        """Check the files again and again, after start(). Never returns."""
        while True:
            cpu_seconds = await self.check()
            pause = CHECK_SECONDS if self._may_run() else STANDBY_CHECK_SECONDS
            await asyncio.sleep(max(pause, cpu_seconds / CHECK_SHARE - cpu_seconds))

    async def check(self) -> float:
        """Report all writes up to now, then Checked. Returns what the next check may cost."""
        at = Millis(boottime_ms() - TICK_MS)
        result = await asyncio.to_thread(self._watch.check, may_run=self._may_run())
        if self._closed:
            return 0.0
        self._show(self._watch.problem)
        if result.is_written:
            self.touch()
        if result.is_complete:
            self._submit(Checked(at))
        return result.cpu_seconds

    def close(self) -> None:
        self._closed = True
        self._watch.close()

    def _show(self, problem: str) -> None:
        if problem != self._problem:
            self._problem = problem
            self._warn(problem or "changes of STATE_FILE are seen at once again")
            self._submit(Warned("watches", (problem,) if problem else ()))

    def _seen(self) -> None:
        """Called in a watcher's thread."""
        with contextlib.suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(self.touch)

    def _appended(self) -> None:
        """Called in a watcher's thread."""
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._touch_journal)


# --- All writes to the live files ---


@frozen_struct
class CheckResult:
    is_written: bool
    is_complete: bool  # No write before the check is left unreported.
    cpu_seconds: float


class LiveWatch:
    """Listens to the watches, or scans without them. Only close() does not block on the disk."""

    def __init__(self, roots: Sequence[Path], watches: Watches, seen: Callable[[], None]) -> None:
        """`seen` is called in another thread, after each write that inotify reports."""
        self._roots = roots
        self._watches = watches
        self._seen = seen
        self.appended = seen  # It is called in the place of `seen` if a journal was written.
        self._paths = LivePaths(roots)
        self._silent = SilentFiles(self._paths, watches.unseen)
        self._switches = watches.switches
        self._poll: Poll | None = None
        self._identities = list(map(_identity_of_parent, roots))
        self._check_error = ""
        self._was_complete = False
        self._closing: list[int] = []  # Whoever pops this end of a pipe closes it.

    @property
    def problem(self) -> str:
        """A warning with its remedy, or ""."""
        error = self._watches.error
        return self._check_error or (_no_watches_warning(error) if error else "")

    def start(self) -> None:
        self._watches.read()
        self._watches.listener = self._on_events
        with contextlib.suppress(OSError):  # The next check reports it.
            self._poll = Poll(self._paths) if self._watches.error else None
        stop, closing = os.pipe()
        self._closing.append(closing)
        threading.Thread(target=self._listen, args=(stop,), name="inotify", daemon=True).start()

    def close(self) -> None:
        with contextlib.suppress(IndexError):
            os.close(self._closing.pop())

    def _listen(self, stop: int) -> None:
        waiting = select.poll()
        waiting.register(stop, select.POLLIN)
        with contextlib.suppress(ValueError):  # The store is closed already.
            waiting.register(self._watches.ready.fileno(), select.POLLIN)
        while stop not in dict(waiting.poll()):
            if self._watches.journals.names:  # The first line does not wait for further ones.
                self._watches.read()
            time.sleep(GROUP_SECONDS)
            self._watches.read()
            if self._watches.error:
                self._seen()
        os.close(stop)

    def _on_events(self, events: Events) -> None:
        silent, absolute = self._silent, self._paths.absolute
        written = set(map(absolute, events.written))
        try:
            closed = map(absolute, events.closed - events.written)
            written.update(filter(silent.was_written_while_open, closed))
            silent.were_reported(written, map(absolute, events.directories & events.written))
        except OSError:  # The next check reports it.
            events.lost = True
        if events.lost:
            silent.search_again()
        if any(map(self._watches.journals.is_declared, events.written | events.closed)):
            self.appended()
        elif written or events.directories or events.lost:
            self._seen()

    def check(self, *, may_run: bool) -> CheckResult:
        """`may_run`: also look for the writes that cause no event."""
        began = time.thread_time()
        if self._switches != self._watches.switches:  # These are other files.
            self._switches, self._was_complete = self._watches.switches, False
            self._silent = SilentFiles(self._paths, self._watches.unseen)
        try:
            is_written = may_run and bool(self._silent.changed())
            if not self._was_complete:  # The first check costs much more than the next ones.
                began = time.thread_time()
            is_written |= self._check_watches()
        except OSError as error:
            self._silent.search_again()
            where = printable(error.filename) if error.filename else "STATE_FILE"
            self._check_error = (
                f"{where} cannot be checked for changes ({error.strerror}), so the lag grows;"
                " look at the kernel's log and the limit of open files"
            )
            return CheckResult(
                is_written=True, is_complete=False, cpu_seconds=time.thread_time() - began
            )
        self._check_error, self._was_complete = "", may_run
        return CheckResult(is_written, may_run, time.thread_time() - began)

    def _check_watches(self) -> bool:
        """Whether there may be writes for which `seen` was not called."""
        self._watches.read()
        before, self._identities = self._identities, list(map(_identity_of_parent, self._roots))
        if self._watches.error is None:
            self._poll = None
            return before != self._identities
        return self._check_by_poll()

    def _check_by_poll(self) -> bool:
        if self._poll is None:
            self._poll = Poll(self._paths)
            return True
        changed = self._poll.changed()
        self._watches.unseen.add(self._paths.entries(changed))
        if changed:
            self._silent.search_again()
        return bool(changed)


def _no_watches_warning(error: OSError) -> str:
    remedy = {
        errno.ENOSPC: "no inotify watches are left; raise fs.inotify.max_user_watches",
        errno.EMFILE: "raise fs.inotify.max_user_instances or the limit of open files",
    }.get(error.errno or 0, error.strerror)
    return f"changes of STATE_FILE are found only by scans, so the lag is longer: {remedy}"


def _identity_of_parent(root: Path) -> object:
    """It changes when something is mounted there, which causes no event."""
    try:
        found = root.parent.stat()
    except OSError:
        return None
    return found.st_dev, found.st_ino
