"""Notices writes to the live files, and says when it is time for a new version.

LiveWatch detects the writes, by inotify and by periodic checks. SnapshotTrigger waits until the
writes pause, and then tells the replication daemon.
"""

import asyncio
import contextlib
import errno
import os
import select
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.events import Changed, Checked, Warned
from hadelect.core.vocabulary import Millis
from hadelect.replication.files.disk import printable
from hadelect.replication.watching.unseen_writes import LivePaths, Poll, SilentFiles
from hadelect.replication.watching.watches import Events, Watches
from hadelect.system.clock import boottime_ms

# --- When a snapshot is due ---
#
# A snapshot is due after REPLICATION_SETTLE without a write. Under steady writes, MAX_SETTLES and
# MAX_DELAY limit the wait. No snapshot is due during the pause after the last one (PAUSE_FACTOR).
#
# Once a comparison or a snapshot has begun, the next write is reported at once, because the held
# version may lack that write. The store's own installation of a version is not reported as a write.
#
# A new line in a journal is urgent, because the scheduler has told a user that this line is safe.
# So its snapshot does not wait for REPLICATION_SETTLE, and follows a shorter pause (JOURNAL_PAUSE).
#
# The silence of inotify proves nothing by itself. While a scheduler may run, LiveWatch.check()
# looks for all other writes. Only after that does the policy get the event Checked.

GROUP_SECONDS = 0.02  # Writes within this time are reported as one.
GROUP_SECONDS_WITH_JOBS = 0.2
# Under steady writes, a snapshot waits at most MAX_SETTLES times REPLICATION_SETTLE, and at most
# MAX_DELAY seconds, unless the pause after the last snapshot lasts longer.
MAX_SETTLES = 5
MAX_DELAY = 1.0
PAUSE_FACTOR = 4  # The pause after a snapshot is this many times as long as the snapshot took.
# The pause is limited to this many seconds, because small snapshots usually follow a large one.
MAX_PAUSE = 5.0
# Replaces MAX_PAUSE if the scheduler has directories of jobs, and inotify watches both copies. A
# snapshot's work then grows with the number of new jobs, so a longer pause would save no work.
MAX_PAUSE_WITH_JOBS = 0.9
# After a snapshot, a journal's line waits at most so many seconds. If the snapshot took longer, the
# line waits as long as the snapshot took.
JOURNAL_PAUSE = 0.05
CHECK_SECONDS = 0.5  # The time between two checks while a scheduler may run.
STANDBY_CHECK_SECONDS = 1.0
# Checks take at most this share of one processor. Costly checks are made more rarely. The lag then
# grows, because it is measured from the last check.
CHECK_SHARE = 0.05
# The CPU time that the kernel reports for a running process may be out of date by this much. A
# check does not inspect a process whose CPU time is unchanged (open_files.py). So the check may
# miss what that process wrote in the last TICK_MS.
TICK_MS = 10


@frozen_struct
class Watched:
    roots: Sequence[Path]
    # Shared with the store, so that its next snapshot reads the paths that were found written.
    watches: Watches
    # Returns whether a scheduler may be running on the roots.
    may_run: Callable[[], bool]
    job_directories: frozenset[bytes] = frozenset()


class SnapshotTrigger:
    """Reports writes to the state, and says when the next snapshot is due.

    Create it inside a running event loop.
    """

    def __init__(
        self,
        watched: Watched,
        settle: Callable[[], float],
        submit: Callable[[Changed | Checked | Warned], None],
        warn: Callable[[str], None],
    ) -> None:
        self._watched, self._may_run = watched, watched.may_run
        self._settle = settle
        self._submit = submit
        self._warn = warn
        self._loop = asyncio.get_running_loop()
        self._watch = LiveWatch(watched.roots, watched.watches, self._seen, watched.job_directories)
        self._watch.appended = self._appended
        self._closed = False
        # A write was reported since the last comparison or snapshot began.
        self._reported = False
        # The time of the first write for which no snapshot was requested yet.
        self._first_at: float | None = None
        self._last_at = 0.0
        self._not_before = 0.0
        self._has_line = False  # A journal was written, and no snapshot was requested since.
        self._line_not_before = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._problem = ""

    # --- Writes ---

    def begin(self) -> None:
        """Make sure that the next write to the live files is reported to the daemon at once.

        Normally only the first of many writes is reported at once. Call this before the live files
        are compared, recorded as a version or replaced, because that work may miss the writes from
        now on.
        """
        self._reported = False

    def cost(self, seconds: float) -> None:
        """Delay the next snapshot after one that took `seconds`, to leave time for other work."""
        reads_only_jobs = self._watched.job_directories and self._watched.watches.are_complete
        longest = MAX_PAUSE_WITH_JOBS if reads_only_jobs else MAX_PAUSE
        now, pause = self._loop.time(), min(PAUSE_FACTOR * seconds, longest)
        self._not_before = now + pause
        self._line_not_before = now + min(pause, max(seconds, JOURNAL_PAUSE))
        if self._has_line:
            self._arm()

    def touch(self) -> None:
        """Record that the live files were or may have been written, and schedule a snapshot."""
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
        """Begin to watch the live files. Call this before the first comparison of these files."""
        await asyncio.to_thread(self._watch.start)
        self._show(self._watch.problem)

    async def run(self) -> None:
        """Check at intervals for writes that inotify has not reported.

        Call start() first. This method never returns.
        """
        while True:
            cpu_seconds = await self.check()
            pause = CHECK_SECONDS if self._may_run() else STANDBY_CHECK_SECONDS
            await asyncio.sleep(max(pause, cpu_seconds / CHECK_SHARE - cpu_seconds))

    async def check(self) -> float:
        """Look for writes that inotify has not reported, and schedule a snapshot if there are any.

        Return how many CPU seconds the search took, without the extra work of the first search.
        After a complete search, also tell the daemon that all earlier writes are known. The lag is
        measured from that time.
        """
        at = Millis(boottime_ms() - TICK_MS)
        result = await asyncio.to_thread(self._watch.check, may_run=self._may_run())
        # The writes that the thread has reported must arrive before Checked. `to_thread` does not
        # return to the event loop above if the thread has finished already.
        await asyncio.sleep(0)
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
            self._warn(
                problem
                or (
                    "the kernel reports changes of STATE_FILE again,"
                    " so they are noticed without delay"
                )
            )
            self._submit(Warned.about(FaultName.TOO_FEW_WATCHES, (problem,) if problem else ()))

    def _seen(self) -> None:
        """Tell the event loop that a file was written. A watcher's thread calls this."""
        with contextlib.suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(self.touch)

    def _appended(self) -> None:
        """Tell the event loop that a journal was written. A watcher's thread calls this."""
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._touch_journal)


# --- All writes to the live files ---


@frozen_struct
class CheckResult:
    is_written: bool
    is_complete: bool  # All writes before the check are reported.
    cpu_seconds: float


class LiveWatch:
    """Detects all writes to the live files, by inotify or otherwise by scans.

    All methods except close() may block on the disk.
    """

    def __init__(
        self,
        roots: Sequence[Path],
        watches: Watches,
        seen: Callable[[], None],
        job_directories: frozenset[bytes] = frozenset(),
    ) -> None:
        """`seen` is called when inotify reports a write. It may run in any thread."""
        self._roots = roots
        self._watches = watches
        self._seen = seen
        self.appended = seen  # Called instead of `seen` if a journal was written.
        self._job_directories = job_directories
        self._paths = LivePaths(roots)
        self._silent = SilentFiles(self._paths, watches.unseen, self._job_directories)
        self._switches = watches.switches
        self._poll: Poll | None = None
        self._identities = list(map(_identity_of_parent, roots))
        self._check_error = ""
        self._was_complete = False
        # The write end of a pipe whose closing stops the inotify thread. Whoever pops the
        # descriptor closes it.
        self._closing: list[int] = []

    @property
    def problem(self) -> str:
        """Return a warning with its remedy if the files cannot be watched or checked, or ""."""
        error = self._watches.error
        return self._check_error or (_no_watches_warning(error) if error else "")

    def start(self) -> None:
        self._watches.read()
        self._watches.listener = self._on_events
        with contextlib.suppress(OSError):  # The next check reports the error.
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
            # A journal's first new line is reported at once, not grouped with later writes.
            if self._watches.journals.names:
                self._watches.read()
            time.sleep(GROUP_SECONDS_WITH_JOBS if self._job_directories else GROUP_SECONDS)
            self._watches.read()
            if self._watches.error:
                self._seen()
        os.close(stop)

    def _on_events(self, events: Events) -> None:
        silent, absolute = self._silent, self._paths.absolute
        jobs = events.directories if self._job_directories else set()
        written = set(map(absolute, events.written - jobs))
        try:
            closed = map(absolute, events.closed - events.written)
            written.update(filter(silent.was_written_while_open, closed))
            silent.were_reported(written, map(absolute, events.directories & events.written - jobs))
        except OSError:  # The next check reports the error.
            events.lost = True
        if events.lost:
            silent.search_again()
        if any(map(self._watches.journals.is_declared, events.written | events.closed)):
            self.appended()
        elif written or events.directories or events.lost:
            self._seen()

    def check(self, *, may_run: bool) -> CheckResult:
        """Look for writes to the live files that inotify has not reported.

        Writes through mapped memory and hard links are searched only if a scheduler `may_run`.
        After an error, `is_written` is true, and the property `problem` has a warning.
        """
        began = time.thread_time()
        if self._switches != self._watches.switches:  # The store has replaced the live files.
            self._switches, self._was_complete = self._watches.switches, False
            self._silent = SilentFiles(self._paths, self._watches.unseen, self._job_directories)
        try:
            is_written = may_run and bool(self._silent.changed())
            # Leave the first search out of `cpu_seconds`, because it costs much more than the next
            # ones, and would cause a long pause.
            if not self._was_complete:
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
        """Return whether the inotify watches may have missed a write since the last check.

        That is the case if a disk was mounted over the state's directory, or if there are no
        watches and a scan finds a change.
        """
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
    """Return the device and inode of the parent directory of `root`, or None if stat() fails.

    They change when something is mounted there, which causes no inotify event.
    """
    try:
        found = root.parent.stat()
    except OSError:
        return None
    return found.st_dev, found.st_ino
