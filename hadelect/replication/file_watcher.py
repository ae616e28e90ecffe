"""Notices writes to the live files (inotify): where they were, and when a snapshot is due."""

import asyncio
import contextlib
import ctypes
import errno
import os
import select
import stat
import struct
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from pathlib import Path

from hadelect.core.frozen import dataclass
from hadelect.core.replication.events import Changed, Checked, Warned
from hadelect.core.vocabulary import Millis
from hadelect.replication.disk import printable
from hadelect.replication.file_tree import EntryPath, Root, joined, parent_of, too_long
from hadelect.replication.manifest import MAX_PATH
from hadelect.replication.unseen_writes import NOT_THERE, LivePaths, Poll, SilentFiles, UnseenPaths
from hadelect.runtime.clock import boottime_ms

# --- Which paths were written since the last poll ---
#
# The thread that reads the files polls inotify itself.
#
# Law 1: the kernel queues an event before the writer's system call returns. So an empty result
#        proves that nothing was written between two polls. The exceptions are mapped memory and
#        hard links; unseen_writes.py finds those writes. Writes of another NFS client are found
#        only by the full comparison.
# Law 2: a directory is watched before it is listed.
# Law 3: if the paths are not known, the result is EVERYWHERE.

EVERYWHERE: None = None
FULL_SCAN_SECONDS = 300.0  # As REPLICATION_INTERVAL's default.
RETRY_SECONDS = 60.0  # After the watches ran out. An attempt takes all that others have left.
FEW = 1000  # Up to so many entries are always scanned, which covers mmap and hard links.

_MODIFY, _ATTRIB, _MOVED_FROM, _MOVED_TO, _CREATE, _DELETE = 0x2, 0x4, 0x40, 0x80, 0x100, 0x200
_OVERFLOW, _IGNORED, _ONLY_DIRECTORIES, _DIRECTORY = 0x4000, 0x8000, 0x0100_0000, 0x4000_0000
_CLOSE_WRITE = 0x8  # Also the end of the last mapping of a file that is closed.
_NO_FOLLOW = 0x0200_0000
_NAMES = _MOVED_FROM | _MOVED_TO | _CREATE | _DELETE
_MASK = _MODIFY | _ATTRIB | _CLOSE_WRITE | _NAMES | _ONLY_DIRECTORIES
_HEAD = struct.Struct("iIII")  # Watch, what happened, cookie, length of the name.
_AT_ONCE = 1 << 18  # Bytes.

_libc = ctypes.CDLL(None, use_errno=True)


def is_small(entries: int) -> bool:
    """Whether so many entries are all scanned for every version, whatever inotify reports."""
    return entries <= FEW


class WrittenPaths:
    """The written paths of all roots. Watching starts with the first poll."""

    def __init__(self, roots: Sequence[Root], *, shadows: bool = False) -> None:
        """`shadows`: watch the shadows instead, by inode and not by name."""
        self.made_at = time.monotonic()
        self.unseen = UnseenPaths()  # Written too, but without an event.
        self._roots = roots
        self._shadows = shadows
        self._retry_at = 0.0
        self._fd = -1
        self._places: dict[int, EntryPath] = {}  # By watch: a directory in a root.
        self._above: dict[int, dict[bytes, int]] = {}  # By watch of a parent: its roots by name.
        self._locked: set[EntryPath] = set()  # Directories that we may not read, so far.
        self._since_version: set[EntryPath] | None = EVERYWHERE

    def close(self) -> None:
        """Stop watching, if it does. The next poll starts again."""
        if self._fd >= 0:
            os.close(self._fd)
        self._fd, self._since_version = -1, EVERYWHERE
        self._places, self._above, self._locked = {}, {}, set()

    def since_version(self) -> set[EntryPath] | None:
        """The paths written since the last reset(). The next poll() does not repeat them."""
        self.poll()
        return self._since_version

    def reset(self, still: Iterable[EntryPath]) -> None:
        """A version contains all writes reported so far, except those to the paths in `still`."""
        self._since_version = set(still)
        self.unseen.done()

    def poll(self) -> set[EntryPath] | None:
        """The paths written since the last call of this method or of since_version()."""
        try:
            found = self._read_events() if self._fd >= 0 else self._restart()
        except OSError:  # Too many watches or instances.
            self.close()
            self._retry_at = time.monotonic() + RETRY_SECONDS
            found = EVERYWHERE
        if found is EVERYWHERE or self._since_version is EVERYWHERE:
            self._since_version = EVERYWHERE
        else:
            self._since_version |= found
        return found

    def _restart(self) -> set[EntryPath] | None:
        self.close()
        if time.monotonic() < self._retry_at:
            return EVERYWHERE
        self._fd = _checked(_libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC))
        for index, root in enumerate(self._roots):
            if not self._shadows:
                above = self._above.setdefault(self._watch(root.parent), {})
                above[root.live.top.name] = index
            self._watch_all((index, b""))
        return EVERYWHERE

    # --- Watches ---

    def _watch(self, directory: int) -> int:
        """Watch an open directory, even if it was renamed."""
        name = b"/proc/self/fd/%d" % directory
        return _checked(_libc.inotify_add_watch(self._fd, name, _MASK))

    def _watch_all(self, top: EntryPath) -> set[EntryPath]:
        """Watch a directory tree and return its directories, whose entries may be new.

        A moved directory keeps its watch, under the new path.
        """
        root, _ = top
        tree = self._roots[root].shadow if self._shadows else self._roots[root].live
        tree.forget()
        waiting, found = [top[1]], set()
        while waiting:
            path = waiting.pop()
            try:
                directory = tree.directory(path)
                self._places[self._watch(directory)] = root, path
                waiting += _directories(directory, path)
            except (FileNotFoundError, NotADirectoryError):  # An event reports that.
                continue
            except PermissionError:
                self._locked.add((root, path))
                continue
            found.add((root, path))
        return found

    # --- Events ---

    def _read_events(self) -> set[EntryPath] | None:
        found: set[EntryPath] = set()
        for watch, mask, name in _events_of(self._fd):
            if mask & _OVERFLOW:
                return self._restart()
            if mask & _IGNORED and self._places.pop(watch, (0, b"-"))[1] == b"":
                return self._restart()  # A root is gone.
            spot = self._entry_path(watch, name)
            if spot is None:
                continue
            found.add(spot)
            if mask & _DIRECTORY and mask & (_CREATE | _MOVED_TO):
                found |= self._watch_all(spot)
        locked, self._locked = self._locked, set()
        return found.union(*map(self._watch_all, locked))

    def _entry_path(self, watch: int, name: bytes) -> EntryPath | None:
        """None for a foreign file, and for a directory itself: its parent reports that too."""
        if watch in self._above:
            index = self._above[watch].get(name)
            return (index, b"") if index is not None else None
        if watch not in self._places or not name:
            return None
        root, path = self._places[watch]
        return root, joined(path, name)


class TouchedShadowPaths:
    """The written paths of the shadows. A switch swaps the trees, so they are tracked by inode.

    inotify misses mapped memory and hard links. Therefore the watches are renewed every
    FULL_SCAN_SECONDS, which gives EVERYWHERE.
    """

    def __init__(self, roots: Sequence[Root]) -> None:
        self._roots = roots
        self._of: dict[tuple[int, ...], WrittenPaths] = {}  # The current shadows come last.

    def close(self) -> None:
        for written in self._of.values():
            written.close()
        self._of.clear()

    def since_survey(self) -> set[EntryPath] | None:
        """The paths written in the current shadows since their last surveyed()."""
        tops = [root.shadow.stat(b"") for root in self._roots]
        inodes = tuple(top.st_ino if top is not None else 0 for top in tops)
        written = self._of.pop(inodes, None)
        if written and time.monotonic() - written.made_at >= FULL_SCAN_SECONDS:
            written.close()
            written = None
        # A new one reports EVERYWHERE first.
        written = written or WrittenPaths(self._roots, shadows=True)
        while len(self._of) > 1:
            self._of.pop(next(iter(self._of))).close()
        self._of[inodes] = written
        found = written.since_version()
        if found is EVERYWHERE:
            return EVERYWHERE
        files = [index for index, top in enumerate(tops) if top and not stat.S_ISDIR(top.st_mode)]
        return found | {(index, b"") for index in files}

    def surveyed(self) -> None:
        """Forget the paths reported so far for the current shadows."""
        for written in [*self._of.values()][-1:]:
            written.reset(())


def _directories(directory: int, path: bytes) -> list[bytes]:
    with os.scandir(directory) as entries:
        names = [os.fsencode(one.name) for one in entries if one.is_dir(follow_symlinks=False)]
    return [below for name in names if not too_long(below := joined(path, name))]


def _events_of(inotify: int) -> Iterator[tuple[int, int, bytes]]:
    """All queued events: the watch, the mask, and the name in the watched directory."""
    while True:
        try:
            data = os.read(inotify, _AT_ONCE)
        except BlockingIOError:
            return
        at = 0
        while at < len(data):
            watch, mask, _, length = _HEAD.unpack_from(data, at)
            at += _HEAD.size + length
            yield watch, mask, data[at - length : at].rstrip(b"\0")


def _checked(answer: int) -> int:
    if answer < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return answer


# --- When a snapshot is due ---
#
# A snapshot is due after REPLICATION_SETTLE without a write, or MAX_DELAY after the first write,
# but not during the pause after the last snapshot (PAUSE_FACTOR). The first write after a look or a
# snapshot began is reported at once: from then on a crash loses something. Our own switch of the
# files does not count as a write (`paused`).
#
# The silence of inotify proves nothing by itself. While a scheduler may run, LiveWatch.check()
# looks for all other writes, and only then the policy hears Checked.

GROUP_SECONDS = 0.02  # Writes within this time are reported as one.
MAX_DELAY = 1.0  # Seconds from the first write to a snapshot, at the latest.
PAUSE_FACTOR = 4  # The pause after a snapshot, as a multiple of its duration.
MAX_PAUSE = 5.0  # Seconds. Limited, because small snapshots usually follow a large one.
CHECK_SECONDS = 0.5  # Between two checks while a scheduler may run.
STANDBY_CHECK_SECONDS = 1.0
CHECK_SHARE = 0.05  # Of one processor. Costly checks come more rarely, and the lag shows it.
TICK_MS = 10  # The CPU time of a running process may be so old (open_files.py).


@dataclass(frozen=True, slots=True)
class CheckDeps:
    may_run: Callable[[], bool]  # Whether a scheduler may run here.
    unseen: UnseenPaths  # The store's: its next snapshot reads what a check has found.


class SnapshotTrigger:
    """Create it inside a running event loop."""

    def __init__(
        self,
        roots: Sequence[Path],
        settle: Callable[[], float],
        submit: Callable[[Changed | Checked | Warned], None],
        warn: Callable[[str], None],
        checks: CheckDeps | None = None,
    ) -> None:
        """Without `checks` it never submits Checked."""
        self._roots = tuple(roots)
        self._settle = settle
        self._submit = submit
        self._warn = warn
        self._checks = checks or CheckDeps(lambda: False, UnseenPaths())
        self._loop = asyncio.get_running_loop()
        self._watch: LiveWatch | None = None
        self._paused = False
        self._closed = False
        self._reported = False  # A write was reported since the last look or snapshot began.
        self._first_at: float | None = None  # The first write that no snapshot was asked for.
        self._last_at = 0.0
        self._not_before = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._problem = ""

    # --- Writes ---

    def begin(self) -> None:
        """A look or a snapshot begins: what is written from here on may not be in it."""
        self._reported = False

    def cost(self, seconds: float) -> None:
        """Delay the next snapshot according to the duration of the one that just ended."""
        self._not_before = self._loop.time() + min(PAUSE_FACTOR * seconds, MAX_PAUSE)

    def touch(self) -> None:
        """Record a write, or a possible one."""
        if self._paused or self._closed:
            return
        self._last_at = self._loop.time()
        if self._first_at is None:
            self._first_at = self._last_at
        if not self._reported:
            self._reported = True
            self._submit(Changed(settled=False))
        if self._timer is None:
            self._arm()

    def _arm(self) -> None:
        assert self._first_at is not None
        due = min(self._last_at + self._settle(), self._first_at + MAX_DELAY)
        self._timer = self._loop.call_at(max(due, self._not_before), self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        assert self._first_at is not None
        now = self._loop.time()
        quiet = now >= self._last_at + self._settle()
        if now < self._not_before or not (quiet or now >= self._first_at + MAX_DELAY):
            self._arm()
            return
        self._first_at = None
        self._submit(Changed(settled=True))

    # --- Watching ---

    async def start(self) -> None:
        """Watch the live files. Call it before the first look at them."""
        old = self._watch
        watch = await asyncio.to_thread(self._open_watch, old)
        if self._closed:
            watch.close()
            return
        self._watch = watch
        self._show(watch.problem)

    def _open_watch(self, old: "LiveWatch | None") -> "LiveWatch":
        if old is not None:
            old.wait_closed()  # Its watches count against the limit until then.
        return LiveWatch(self._roots, self._checks.unseen, self._seen)

    async def run(self) -> None:
        """Check the files again and again. Never returns."""
        if self._watch is None and not self._paused:
            await self.start()
            self.touch()  # The files may have changed since the first look.
        while True:
            cpu_seconds = await self.check()
            pause = CHECK_SECONDS if self._checks.may_run() else STANDBY_CHECK_SECONDS
            await asyncio.sleep(max(pause, cpu_seconds / CHECK_SHARE - cpu_seconds))

    async def check(self) -> float:
        """Report all writes up to now, then Checked. Returns what the next check may cost."""
        watch, may_run = self._watch, self._checks.may_run()
        if watch is None or self._paused or self._closed:
            return 0.0
        at = Millis(boottime_ms() - TICK_MS)
        result = await asyncio.to_thread(watch.check, may_run=may_run)
        if watch.is_closed:
            return 0.0
        self._show(watch.problem)
        if result.is_written:
            self.touch()
        if result.is_complete:
            self._submit(Checked(at))
        return result.cpu_seconds

    @contextlib.asynccontextmanager
    async def paused(self) -> AsyncIterator[None]:
        """Ignore writes while we switch the live files; then watch the new ones."""
        self._paused = True
        if self._watch is not None:
            self._watch.close()
        try:
            yield
        finally:
            if self._timer is not None:
                self._timer.cancel()
            self._timer = self._first_at = None
            self._reported = False
            await self.start()
            self._paused = False
            if self._checks.may_run():  # The switch was refused, and we have missed its writes.
                self.touch()

    def close(self) -> None:
        self._closed = True
        if self._watch is not None:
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


# --- All writes to the live files, from one switch to the next ---


@dataclass(frozen=True, slots=True)
class CheckResult:
    is_written: bool
    is_complete: bool  # No write before the check is left unreported.
    cpu_seconds: float


class LiveWatch:
    """Watches the roots, or polls them if it cannot. Only close() does not block on the disk."""

    def __init__(
        self, roots: Sequence[Path], unseen: UnseenPaths, seen: Callable[[], None]
    ) -> None:
        """`seen` is called in another thread, after each write that inotify reports."""
        self.is_closed = False
        self._roots = roots
        self._unseen = unseen
        self._seen = seen
        self._paths = LivePaths(roots)
        self._silent = SilentFiles(self._paths, unseen)
        self._watcher: DirectoryWatcher | None = None
        self._poll: Poll | None = None
        self._identities: list[object] = []
        self._retry_at = 0.0
        self._no_watches = self._check_error = ""
        self._was_complete = False
        is_watched = self._renew()
        with contextlib.suppress(OSError):  # The next check reports it.
            self._poll = None if is_watched else Poll(self._paths)

    @property
    def problem(self) -> str:
        """A warning with its remedy, or ""."""
        return self._check_error or self._no_watches

    def close(self) -> None:
        self.is_closed = True
        if (watcher := self._watcher) is not None:
            watcher.close()

    def wait_closed(self) -> None:
        self.close()
        if (watcher := self._watcher) is not None:
            watcher.join()

    def check(self, *, may_run: bool) -> CheckResult:
        """`may_run`: also look for the writes that cause no event."""
        began = time.thread_time()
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
        if self._watcher is None:
            is_written = self._check_by_poll()
            return (time.monotonic() >= self._retry_at and self._renew()) or is_written
        if self._watcher.drain() and self._identities == list(map(identity, self._roots)):
            return False
        if not self._renew():
            self._check_by_poll()
        return True

    def _check_by_poll(self) -> bool:
        if self._poll is None:
            self._poll = Poll(self._paths)
            return True
        changed = self._poll.changed()
        self._unseen.add(self._paths.entries(changed))
        if changed:
            self._silent.search_again()
        return bool(changed)

    def _renew(self) -> bool:
        """Whether all directories are watched now."""
        if (old := self._watcher) is not None:
            old.close()
            old.join()
        self._watcher = None
        self._identities = list(map(identity, self._roots))
        try:
            self._watcher = DirectoryWatcher(self._paths, self._silent, self._seen)
        except OSError as error:
            self._no_watches = _no_watches_warning(error)
            self._retry_at = time.monotonic() + RETRY_SECONDS
            return False
        if self.is_closed:  # Meanwhile, by another thread.
            self._watcher.close()
        self._silent.search_again()
        self._poll, self._no_watches = None, ""
        return True


def _no_watches_warning(error: OSError) -> str:
    remedy = {
        errno.ENOSPC: "no inotify watches are left; raise fs.inotify.max_user_watches",
        errno.EMFILE: "raise fs.inotify.max_user_instances or the limit of open files",
    }.get(error.errno or 0, error.strerror)
    return f"changes of STATE_FILE are found only by scans, so the lag is longer: {remedy}"


def identity(root: Path) -> object:
    """Device and inode of a root that is a directory, else of its parent; None if missing."""
    try:
        found = root.stat() if root.is_dir() else root.parent.stat()
    except OSError:
        return None
    return found.st_dev, found.st_ino


class DirectoryWatcher:
    """Watches the roots, by their names and all below them, in a thread of its own."""

    def __init__(self, paths: LivePaths, silent: SilentFiles, seen: Callable[[], None]) -> None:
        """Raises OSError: no watch is left."""
        self._paths = paths
        self._silent = silent
        self._seen = seen
        self._stopped = False
        self._failed = False  # It may miss writes and must be renewed.
        self._directories: dict[int, bytes] = {}  # By watch.
        self._locked: set[bytes] = set()  # Directories that we may not read, so far.
        self._reading = threading.Lock()  # Held from reading an event until it is reported.
        self._thread = threading.Thread(target=self._run, name="inotify", daemon=True)
        with contextlib.ExitStack() as opened:
            self._fd = _checked(_libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC))
            opened.callback(os.close, self._fd)
            self._stop_read, self._stop_write = os.pipe()
            opened.callback(os.close, self._stop_read)
            opened.callback(os.close, self._stop_write)
            for root in paths.roots:
                with contextlib.suppress(*NOT_THERE):
                    self._watch(parent_of(root) or b"/")
                self._watch_all(root)
            self._thread.start()
            opened.pop_all()
        self._closing = [self._stop_write]  # Whoever pops it closes it.

    def close(self) -> None:
        """Any thread may call it, more than once."""
        self._stopped = True
        with contextlib.suppress(IndexError):
            os.close(self._closing.pop())

    def join(self) -> None:
        self._thread.join()

    def drain(self) -> bool:
        """Report all queued events. False: some may be missing."""
        with self._reading:
            try:
                if not self._stopped and self._was_written() and not self._stopped:
                    self._seen()
            except OSError:  # Too many watches. The renewal reports that.
                self._failed = True
                self._seen()
            return not self._failed

    def _run(self) -> None:
        waiting = select.poll()
        waiting.register(self._fd, select.POLLIN)
        waiting.register(self._stop_read, select.POLLIN)
        while waiting.poll() and not self._stopped:
            time.sleep(GROUP_SECONDS)
            self.drain()
        with self._reading:
            os.close(self._fd)
            os.close(self._stop_read)

    # --- Watches ---

    def _watch(self, directory: bytes, flags: int = 0) -> None:
        watch = _checked(_libc.inotify_add_watch(self._fd, directory, _MASK | flags))
        self._directories[watch] = directory.rstrip(b"/")

    def _watch_all(self, top: bytes) -> None:
        """Watch a directory and all directories below it that a version can hold."""
        waiting = [top]
        while waiting:
            path = waiting.pop()
            if len(path) > MAX_PATH and self._paths.entry(path) is None:
                continue
            try:
                self._watch(path, _NO_FOLLOW)
                with os.scandir(path) as entries:
                    waiting += [one.path for one in entries if one.is_dir(follow_symlinks=False)]
            except PermissionError:
                self._locked.add(path)
            except (FileNotFoundError, NotADirectoryError):
                continue

    def _unwatch_all(self, top: bytes) -> None:
        """A directory that was moved out of the state may still be written to."""
        below = top + b"/"
        for watch, path in list(self._directories.items()):
            if path == top or path.startswith(below):
                del self._directories[watch]
                _libc.inotify_rm_watch(self._fd, watch)

    # --- Events ---

    def _was_written(self) -> bool:
        written, closed, directories = set[bytes](), set[bytes](), set[bytes]()
        is_overflow = False
        for watch, mask, name in _events_of(self._fd):
            is_overflow |= bool(mask & _OVERFLOW)
            if mask & _IGNORED:
                self._directories.pop(watch, None)
            if not name or watch not in self._directories:
                continue
            path = b"%b/%b" % (self._directories[watch], name)
            if not self._paths.contains(path):
                continue
            (closed if mask & _CLOSE_WRITE else written).add(path)
            if mask & _DIRECTORY:
                directories |= self._follow(path, mask)
        self._failed |= is_overflow
        written.update(filter(self._silent.was_written_while_open, closed - written))
        self._silent.were_reported(written, directories)
        return bool(written) or is_overflow

    def _follow(self, directory: bytes, mask: int) -> set[bytes]:
        """Update the watches after an event of a directory. Returns the newly watched trees."""
        if mask & _MOVED_FROM:  # After an exchange another directory has its name.
            self._unwatch_all(directory)
        new = {directory} if mask & (_CREATE | _MOVED_FROM | _MOVED_TO) else set()
        if mask & _ATTRIB:
            new, self._locked = self._locked, set()
        for path in new:
            self._watch_all(path)
        return new
