"""Notices writes to the live files (inotify): where they were, and when a snapshot is due."""

import asyncio
import contextlib
import ctypes
import os
import select
import stat
import struct
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from pathlib import Path

from hadelect.core.replication.events import Changed
from hadelect.replication.file_tree import EntryPath, Root, joined, too_long

# --- Which paths were written since the last poll ---
#
# The thread that reads the files polls inotify itself.
#
# Law 1: the kernel queues an event before the writer's system call returns. So an empty result
#        proves that nothing was written between two polls. The exceptions are mapped memory and
#        hard links; the next exact snapshot finds those writes.
# Law 2: a directory is watched before it is listed.
# Law 3: if the paths are not known, the result is EVERYWHERE.

EVERYWHERE: None = None
FULL_SCAN_SECONDS = 300.0  # As REPLICATION_INTERVAL's default.
FEW = 1000  # Up to so many entries are always scanned, which covers mmap and hard links.

_MODIFY, _ATTRIB, _MOVED_FROM, _MOVED_TO, _CREATE, _DELETE = 0x2, 0x4, 0x40, 0x80, 0x100, 0x200
_OVERFLOW, _IGNORED, _ONLY_DIRECTORIES, _DIRECTORY = 0x4000, 0x8000, 0x0100_0000, 0x4000_0000
_MASK = _MODIFY | _ATTRIB | _MOVED_FROM | _MOVED_TO | _CREATE | _DELETE | _ONLY_DIRECTORIES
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
        self._roots = roots
        self._shadows = shadows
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

    def poll(self) -> set[EntryPath] | None:
        """The paths written since the last call of this method or of since_version()."""
        try:
            found = self._read_events() if self._fd >= 0 else self._restart()
        except OSError:  # Too many watches or instances.
            self.close()
            found = EVERYWHERE
        if found is EVERYWHERE or self._since_version is EVERYWHERE:
            self._since_version = EVERYWHERE
        else:
            self._since_version |= found
        return found

    def _restart(self) -> set[EntryPath] | None:
        self.close()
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
# Law 1: inotify only triggers a scan. The next full comparison finds the writes that it misses (a
#        full queue, a mapped file).
# Law 2: a snapshot is due after REPLICATION_SETTLE without a write, or MAX_DELAY after the first
#        write, but not during the pause after the last snapshot (PAUSE_FACTOR).
# Law 3: our own switch of the files does not count as a write (`paused`).
# Law 4: the first write after a look or a snapshot began is reported at once, even if no snapshot
#        is due yet: from then on a crash loses something.

POLL_MS = 1000  # How often a watcher checks whether it was closed.
GROUP_SECONDS = 0.02  # Writes within this time are reported as one.
MAX_DELAY = 1.0  # Seconds from the first write to a snapshot, at the latest.
PAUSE_FACTOR = 4  # The pause after a snapshot, as a multiple of its duration.
MAX_PAUSE = 5.0  # Seconds. Limited, because small snapshots usually follow a large one.
RECHECK_SECONDS = 1.0  # How often to check whether a root was replaced.


class SnapshotTrigger:
    """Create it inside a running event loop."""

    def __init__(
        self,
        roots: Sequence[Path],
        settle: Callable[[], float],
        submit: Callable[[Changed], None],
        warn: Callable[[str], None],
    ) -> None:
        self._roots = tuple(roots)
        self._settle = settle
        self._submit = submit
        self._warn = warn
        self._loop = asyncio.get_running_loop()
        self._watchers: list[DirectoryWatcher] = []
        self._watched: dict[Path, object] = {}
        self._paused = False
        self._reported = False  # A write was reported since the last look or snapshot began.
        self._first_at: float | None = None  # The first write that no snapshot was asked for.
        self._last_at = 0.0
        self._not_before = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._last_warning = ""

    # --- Writes ---

    def begin(self) -> None:
        """A look or a snapshot begins: what is written from here on may not be in it."""
        self._reported = False

    def cost(self, seconds: float) -> None:
        """Delay the next snapshot according to the duration of the one that just ended."""
        self._not_before = self._loop.time() + min(PAUSE_FACTOR * seconds, MAX_PAUSE)

    def touch(self) -> None:
        """Record a write, or a possible one."""
        if self._paused:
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

    async def run(self) -> None:
        """Renew the watchers whenever one has failed or a root was replaced. Never returns."""
        while True:
            failed = any(watcher.failed for watcher in self._watchers)
            if not self._paused and (
                failed or await asyncio.to_thread(self._identities) != self._watched
            ):
                await self._renew()
                self.touch()
            await asyncio.sleep(RECHECK_SECONDS)

    @contextlib.asynccontextmanager
    async def paused(self) -> AsyncIterator[None]:
        """Ignore writes while we switch the live files; then watch the new ones."""
        self._paused = True
        self._close_watchers()
        try:
            yield
        finally:
            if self._timer is not None:
                self._timer.cancel()
            self._timer = self._first_at = None
            self._reported = False
            await self._renew()
            self._paused = False

    def close(self) -> None:
        self._paused = True
        self._close_watchers()

    def _close_watchers(self) -> None:
        for watcher in self._watchers:
            watcher.close()
        self._watchers = []

    async def _renew(self) -> None:
        self._close_watchers()
        found, watchers, why = await asyncio.to_thread(self._open_watchers)
        self._close_watchers()  # A concurrent renewal may have opened some.
        self._watched, self._watchers = found, watchers
        if why != self._last_warning:
            self._last_warning = why
            self._warn(why or "changes of STATE_FILE are seen at once again")

    def _open_watchers(self) -> "tuple[dict[Path, object], list[DirectoryWatcher], str]":
        found = self._identities()
        trees = [root for root, inode in found.items() if inode is not None and root.is_dir()]
        files = [root for root in self._roots if root not in trees and root.parent.is_dir()]
        watchers: list[DirectoryWatcher] = []
        try:
            if trees:
                watchers.append(DirectoryWatcher(trees, None, self._seen))
            if files:
                parents = sorted({root.parent for root in files})
                watchers.append(DirectoryWatcher(parents, frozenset(files), self._seen))
        except OSError as error:
            return found, watchers, self._no_watches_warning(str(error))
        return found, watchers, ""

    @staticmethod
    def _no_watches_warning(error: str) -> str:
        return (
            f"changes of STATE_FILE are not seen at once ({error}), only every"
            " REPLICATION_INTERVAL; raise fs.inotify.max_user_watches"
        )

    def _identities(self) -> dict[Path, object]:
        """Which directory each root is; a file is watched by its name in its parent."""
        return {root: identity(root) for root in self._roots}

    def _seen(self) -> None:
        """Called in a watcher's thread."""
        with contextlib.suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(self.touch)


def identity(root: Path) -> object:
    """Device and inode of a root that is a directory, else of its parent; None if missing."""
    try:
        found = root.stat() if root.is_dir() else root.parent.stat()
    except OSError:
        return None
    return found.st_dev, found.st_ino


class DirectoryWatcher:
    """Watches some directories in a thread of its own."""

    def __init__(
        self,
        paths: Sequence[Path],
        only: frozenset[Path] | None,
        seen: Callable[[], None],
    ) -> None:
        """Watch the files `only`, or with None the whole trees. Raises OSError: no watch left."""
        self._only = only
        self._seen = seen
        self._stopped = threading.Event()
        self.failed = False  # It may miss writes and must be renewed.
        self._directories: dict[int, bytes] = {}
        self._fd = _checked(_libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC))
        try:
            for path in paths:
                self._watch_all(os.fsencode(path))
        except OSError:
            os.close(self._fd)
            raise
        threading.Thread(target=self._watch, name="inotify", daemon=True).start()

    def close(self) -> None:
        self._stopped.set()

    def _watch_all(self, top: bytes) -> None:
        """Watch a directory; without `only`, all readable directories below it too."""
        waiting = [top]
        while waiting:
            path = waiting.pop()
            try:
                watch = _checked(_libc.inotify_add_watch(self._fd, path, _MASK))
                self._directories[watch] = path
                if self._only is None:
                    waiting += [entry.path for entry in os.scandir(path) if _is_directory(entry)]
            except (FileNotFoundError, NotADirectoryError, PermissionError):
                continue

    def _watch(self) -> None:
        waiting = select.poll()
        waiting.register(self._fd, select.POLLIN)
        while not self._stopped.is_set():
            if waiting.poll(POLL_MS):
                time.sleep(GROUP_SECONDS)
                if self._was_written() and not self._stopped.is_set():
                    self._seen()
        os.close(self._fd)

    def _was_written(self) -> bool:
        written = False
        for watch, mask, name in _events_of(self._fd):
            directory = self._directories.get(watch)
            if mask & _OVERFLOW:
                written = self.failed = True
            elif mask & _IGNORED:
                self._directories.pop(watch, None)
            elif directory is not None:
                path = b"%b/%b" % (directory, name)
                written |= self._only is None or Path(os.fsdecode(path)) in self._only
                if mask & _DIRECTORY and mask & (_CREATE | _MOVED_TO) and self._only is None:
                    self._watch_new(path)
        return written

    def _watch_new(self, directory: bytes) -> None:
        try:
            self._watch_all(directory)
        except OSError:  # Too many watches. The renewal logs that.
            self.failed = True


def _is_directory(entry: os.DirEntry[bytes]) -> bool:
    return entry.is_dir(follow_symlinks=False)
