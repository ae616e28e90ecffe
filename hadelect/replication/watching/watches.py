"""Which paths were written, in the live files and in the shadow. The only reader of inotify.

A watch belongs to a directory, not to its name. So the watches of both sides stay when a switch
swaps them, and a new version costs what it changes, however many directories there are.

1. The kernel queues an event before the writer's system call returns. So an empty result proves
   that nothing was written between two polls. The exceptions are mapped memory and hard links
   (unseen_writes.py), and writes of another NFS client, which only a full comparison finds.
2. A directory is watched before it is listed.
3. If the paths are not known, the result is EVERYWHERE.
"""

import contextlib
import os
import select
import sqlite3
import stat
import threading
import time
import weakref
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from hadelect.replication.files.file_tree import EntryPath, Root, Tree, joined, too_long
from hadelect.replication.watching import inotify
from hadelect.replication.watching.journals import Journals
from hadelect.replication.watching.open_files import Inode
from hadelect.replication.watching.unseen_writes import UnseenPaths

Paths = set[EntryPath] | None
EVERYWHERE: None = None
RETRY_SECONDS = 60.0  # After the watches ran out. An attempt takes all that others have left.
FEW = 1000  # Up to so many entries are always scanned, which covers mmap and hard links.
MANY_PATHS = 200  # To scan so many takes some 10 ms.


def is_small(entries: int) -> bool:
    """Whether so many entries are all scanned for every version, whatever inotify reports."""
    return entries <= FEW


def is_slow_to_scan(paths: Paths) -> bool:
    return paths is EVERYWHERE or len(paths) > MANY_PATHS


def union(one: Paths, other: Paths) -> Paths:
    """May change `one`."""
    if one is EVERYWHERE or other is EVERYWHERE:
        return EVERYWHERE
    one |= other
    return one


@dataclass(slots=True)
class Events:
    """What one reading has found."""

    written: set[EntryPath] = field(default_factory=set)
    closed: set[EntryPath] = field(default_factory=set)  # They were open for writing.
    directories: set[EntryPath] = field(default_factory=set)  # Newly watched: all in them is new.
    lost: bool = False  # Anything may have been written.

    def __bool__(self) -> bool:
        return bool(self.lost or self.written or self.closed or self.directories)

    def paths(self) -> Paths:
        return EVERYWHERE if self.lost else self.written | self.closed | self.directories


class Places:
    """The directory of each watch. With one for each job, a dict would take too much memory."""

    def __init__(self) -> None:
        self._db = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
        weakref.finalize(self, self._db.close)
        self._db.execute("CREATE TABLE places (watch INTEGER PRIMARY KEY, root, path)")
        self._db.execute("CREATE INDEX by_path ON places (root, path)")

    def get(self, watch: int) -> EntryPath | None:
        found = self._db.execute("SELECT root, path FROM places WHERE watch = ?", (watch,))
        return next(found, None)

    def put(self, watch: int, entry: EntryPath) -> None:
        self._db.execute("INSERT OR REPLACE INTO places VALUES (?, ?, ?)", (watch, *entry))

    def remove(self, watch: int) -> None:
        self._db.execute("DELETE FROM places WHERE watch = ?", (watch,))

    def watches_within(self, top: EntryPath) -> list[int]:
        """Of that directory and all below it. In ASCII, "0" follows "/"."""
        root, path = top
        query = "SELECT watch, path FROM places WHERE root = ? AND path >= ? AND path < ?"
        found = self._db.execute(query, (root, path, path + b"0"))
        return [watch for watch, other in found if (other + b"/").startswith(path + b"/")]

    def clear(self) -> None:
        self._db.execute("DELETE FROM places")


class Side:
    """The watches on the directories of one side. Its methods raise OSError."""

    def __init__(self) -> None:
        self.fd = -1
        self.retry_at = 0.0
        self.tops: list[Inode | None] = []  # Its roots, as _directories_of() has them.
        self.fresh: Paths = EVERYWHERE  # Written since the store asked last.
        self.taken: Paths = EVERYWHERE  # The store knows them, and has not dealt with them yet.
        self._places = Places()
        self._locked: set[EntryPath] = set()  # Directories that we may not read, so far.

    def close(self) -> None:
        if self.fd >= 0:
            os.close(self.fd)
        self.fd, self.fresh, self._locked = -1, EVERYWHERE, set()
        self._places.clear()

    def give_up(self) -> None:
        self.close()
        self.retry_at = time.monotonic() + RETRY_SECONDS

    def take(self) -> Paths:
        found, self.fresh = self.fresh, set()
        self.taken = union(self.taken, found)
        return found

    def read(self, trees: Sequence[Tree]) -> Events:
        """Starts to watch if it does not, or if a root is another directory now."""
        events = Events(lost=self.fd < 0 or self.tops != _directories_of(trees))
        try:
            if not events.lost:
                self._read(trees, events)
            if events.lost:
                self._restart(trees)
        finally:
            for tree in trees:
                tree.forget()
        return events

    def _restart(self, trees: Sequence[Tree]) -> None:
        self.close()
        if time.monotonic() >= self.retry_at:
            self.fd, self.tops = inotify.create(), _directories_of(trees)
            for root in range(len(trees)):
                self._watch_all(trees, (root, b""))

    def _read(self, trees: Sequence[Tree], events: Events) -> None:
        for watch, mask, name in inotify.events(self.fd):
            directory = self._places.get(watch)
            if mask & inotify.IGNORED:
                self._places.remove(watch)
            root_is_gone = mask & inotify.IGNORED and directory is not None and not directory[1]
            if mask & inotify.OVERFLOW or root_is_gone:  # A new root may have the same inode.
                events.lost = True
                return
            if directory is None or not name:  # Of a directory itself: its parent reports that too.
                continue
            entry = directory[0], joined(directory[1], name)
            (events.closed if mask & inotify.CLOSE_WRITE else events.written).add(entry)
            if mask & inotify.IS_DIRECTORY and mask & inotify.MOVED_FROM:
                self._unwatch_all(entry)
            # After an exchange, another directory has the name that one was moved from.
            if mask & inotify.IS_DIRECTORY and mask & (inotify.CREATE | inotify.MOVED):
                events.directories |= self._watch_all(trees, entry)
        locked, self._locked = self._locked, set()
        for entry in locked:
            events.directories |= self._watch_all(trees, entry)

    def _watch_all(self, trees: Sequence[Tree], top: EntryPath) -> set[EntryPath]:
        """Watch a directory and all below it, and return them."""
        root, tree = top[0], trees[top[0]]
        tree.forget()
        waiting, found = [] if too_long(top[1]) else [top[1]], set()
        while waiting:
            path = waiting.pop()
            try:
                directory = tree.directory(path)
                self._places.put(inotify.watch(self.fd, directory), (root, path))
                waiting += _subdirectories(directory, path)
            except (FileNotFoundError, NotADirectoryError):  # An event reports that.
                continue
            except PermissionError:
                self._locked.add((root, path))
                continue
            found.add((root, path))
        return found

    def _unwatch_all(self, top: EntryPath) -> None:
        """A directory that was moved out of the state may still be written to."""
        for watch in self._places.watches_within(top):
            self._places.remove(watch)
            inotify.unwatch(self.fd, watch)


def _subdirectories(directory: int, path: bytes) -> list[bytes]:
    with os.scandir(directory) as entries:
        names = [os.fsencode(one.name) for one in entries if one.is_dir(follow_symlinks=False)]
    return [below for name in names if not too_long(below := joined(path, name))]


def _directories_of(trees: Sequence[Tree]) -> list[Inode | None]:
    """Device and inode of each root that is a directory, else None."""
    tops = (tree.stat(b"") for tree in trees)
    return [(it.st_dev, it.st_ino) if it and stat.S_ISDIR(it.st_mode) else None for it in tops]


def _inodes_of(trees: Sequence[Tree]) -> tuple[int, ...]:
    return tuple(top.st_ino if (top := tree.stat(b"")) else 0 for tree in trees)


class Watches:
    """Thread-safe. Watching starts with the first question.

    The listener hears of all events of the live files, in the thread that happens to read them.
    """

    def __init__(self, roots: Sequence[Root], append_only: Collection[str] = ()) -> None:
        self.journals = Journals(roots, append_only)
        self.unseen = UnseenPaths()  # Written too, but without an event.
        self.listener: Callable[[Events], None] = lambda _: None
        self.error: OSError | None = None  # Why the live files are not watched.
        self.switches = 0
        self.gaps = 0  # How often events of the live files were lost.
        self.ready = select.epoll()  # Is readable while read() has something to report.
        self._lock = threading.RLock()
        # Not those of the roots: they cache descriptors for the store's thread.
        self._live_trees = [Tree(root.parent, root.path) for root in roots]
        self._shadow_trees = [Tree(root.parent, root.shadow_path) for root in roots]
        self._live, self._shadow = Side(), Side()
        self._parents_fd = -1  # Reports the roots themselves, by their names.
        self._names: dict[tuple[int, bytes], int] = {}  # The roots, by watch and name.

    def close(self) -> None:
        with self._lock:
            self.restart()
            self._shadow.close()
            self.journals.forget()
            self.ready.close()

    def restart(self) -> None:
        """Drop the watches of the live files. The next reading makes new ones."""
        with self._lock:
            self._live.close()
            if self._parents_fd >= 0:
                os.close(self._parents_fd)
            self._parents_fd, self._names = -1, {}

    # --- The live files ---

    def read(self) -> None:
        """Give all queued events to the listener."""
        with self._lock:
            if not self.ready.closed:
                self._report(self._read_live())

    def poll(self) -> Paths:
        """The paths written since the last call of this method or of since_version()."""
        with self._lock:
            self.read()
            return self._live.take()

    def since_version(self) -> Paths:
        """The paths written since the last reset(). The next poll() does not repeat them."""
        self.poll()
        return self._live.taken

    def reset(self, still: Iterable[EntryPath]) -> None:
        """A version contains all writes that were polled, except those to the paths in `still`."""
        self.narrow(set(still))
        self.unseen.done()

    def narrow(self, paths: Paths) -> None:
        """Only at these paths may the live files have differed from the held version at the last
        poll.
        """
        self._live.taken = paths

    def _report(self, events: Events) -> None:
        self._live.fresh = union(self._live.fresh, events.paths())
        self.gaps += events.lost
        self.unseen.add(events.closed)  # They may have been mapped: EVERYWHERE would not read them.
        if events and self.error is None:  # Without watches the listener scans.
            self.listener(events)

    def _read_live(self, *, own_moves: bool = False) -> Events:
        if time.monotonic() < self._live.retry_at:
            return Events(lost=True)
        try:
            of_roots = self._read_roots(own_moves=own_moves)
            events = self._live.read(self._live_trees)
            with contextlib.suppress(FileExistsError):
                self.ready.register(self._live.fd, select.EPOLLIN)
        except OSError as error:  # Too many watches or instances.
            self.restart()
            if self._shadow.fd >= 0:  # Those go first: they only save time.
                self._shadow.give_up()
                return self._read_live()
            self.error = error
            self._live.give_up()
            return Events(lost=True)
        self.error = None
        events.written |= of_roots.written
        events.closed |= of_roots.closed
        events.lost |= of_roots.lost
        return events

    def _read_roots(self, *, own_moves: bool) -> Events:
        if self._parents_fd < 0:
            self._parents_fd = inotify.create()
            self.ready.register(self._parents_fd, select.EPOLLIN)
            for root, tree in enumerate(self._live_trees):
                watch = inotify.watch(self._parents_fd, tree.top.directory)
                self._names[watch, tree.top.name] = root
        events = Events()
        for watch, mask, name in inotify.events(self._parents_fd):
            events.lost |= bool(mask & inotify.OVERFLOW)
            index = self._names.get((watch, name))
            if index is not None and not (own_moves and mask & inotify.MOVED):
                (events.closed if mask & inotify.CLOSE_WRITE else events.written).add((index, b""))
        return events

    # --- The shadow ---

    def since_survey(self) -> Paths:
        """The paths written there since the last surveyed(), and the roots that are files."""
        with self._lock:
            self._read_shadow()
            self._shadow.take()
            files = {(root, b"") for root, top in enumerate(self._shadow.tops) if not top}
            return union(files, self._shadow.taken)

    def suspect_in_shadow(self, entry: EntryPath) -> None:
        """The next survey compares this entry, although no event has named it."""
        with self._lock:
            self._shadow.fresh = union(self._shadow.fresh, {entry})

    def surveyed(self) -> None:
        """The catalog knows of all paths that since_survey() has returned."""
        self._shadow.taken = set()

    def needs_long_survey(self) -> bool:
        """Whether the next survey must scan much, and the one after it need not."""
        return is_slow_to_scan(self.since_survey()) and self._shadow.fd >= 0

    def _read_shadow(self) -> None:
        side = self._shadow
        if self.error is not None:
            side.give_up()
        try:
            side.fresh = union(side.fresh, side.read(self._shadow_trees).paths())
        except OSError:
            side.give_up()

    # --- A switch ---

    @contextlib.contextmanager
    def switching(self) -> Iterator[None]:
        """For our own exchange of the roots, which is no write. Raises OSError."""
        with self._lock:
            self.read()
            self._read_shadow()
            wanted = _inodes_of(self._shadow_trees)
            try:
                yield
            finally:
                if _inodes_of(self._live_trees) == wanted:  # Otherwise the roots' events tell.
                    self._swap_sides()
                    events = self._read_live(own_moves=True)
                    events.lost |= _inodes_of(self._live_trees) != wanted
                    self._report(events)

    def _swap_sides(self) -> None:
        with contextlib.suppress(FileNotFoundError, ValueError):  # It is not watched.
            self.ready.unregister(self._live.fd)
        self._live, self._shadow = self._shadow, self._live
        self._live.retry_at, self._shadow.retry_at = self._shadow.retry_at, self._live.retry_at
        self.switches += 1
