"""Uses inotify to find the paths that were written, in both copies of the state.

The two copies are called sides. One side is the live files, which the scheduler uses. The other is
the second copy, in which the next version is built. In a switch, the two sides exchange their
names. A root is one of the paths in STATE_FILE.

A watch belongs to a directory, not to its name. So the watches of both sides stay valid after a
switch, and the cost of a new version depends only on what it changes, not on the number of
directories.

1. The kernel queues an event before the writer's system call returns. So an empty result proves
   that nothing was written between two polls. The exceptions are mapped memory and hard links
   (unseen_writes.py), and writes of another NFS client, which only a full comparison finds.
2. A directory is watched before it is listed.
3. If the written paths are not known, the result is EVERYWHERE.
4. A leader's second copy may lack the watches on the directories of jobs. It gets them before it
   can become the live files.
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
from functools import cache
from itertools import islice

from hadelect.replication.files.file_tree import EntryPath, Root, Tree, joined, too_long
from hadelect.replication.watching import inotify
from hadelect.replication.watching.journals import Journals
from hadelect.replication.watching.open_files import Inode
from hadelect.replication.watching.unseen_writes import UnseenPaths

type Paths = set[EntryPath] | None  # A set of entries, or EVERYWHERE if any entry may be meant.
EVERYWHERE: None = None
# Takes the path of a directory, and returns whether its new subdirectories get no watch.
type LeftOut = Callable[[bytes], bool] | None
# After the inotify watches have run out, the next attempt to set them waits this long, because each
# failing attempt briefly uses up all watches that other programs could get.
RETRY_SECONDS = 60.0
# A state of up to this many entries is always scanned whole, whatever inotify reports.
FEW = 1000
MANY_PATHS = 200  # To scan this many paths takes about 10 ms.
# So many new directories at once are treated like lost events, because a scan of all files needs
# less memory than their paths. The kernel's queue has room for as many events by default.
MANY_DIRECTORIES = 16_384


def is_small(entries: int) -> bool:
    """Return whether a state with this many entries is scanned whole for each version."""
    return entries <= FEW


def is_slow_to_scan(paths: Paths) -> bool:
    return paths is EVERYWHERE or len(paths) > MANY_PATHS


def union(one: Paths, other: Paths) -> Paths:
    """Return the union of both sets. The set `one` may be changed in place."""
    if one is EVERYWHERE or other is EVERYWHERE:
        return EVERYWHERE
    one |= other
    return one


@dataclass(slots=True)
class Events:
    """The paths that inotify has reported since its queue was last read."""

    written: set[EntryPath] = field(default_factory=set)
    # The files that were closed after they had been open for writing.
    closed: set[EntryPath] = field(default_factory=set)
    # The newly watched directories. All that is in them is new.
    directories: set[EntryPath] = field(default_factory=set)
    lost: bool = False  # Events were lost, so any path may have been written.

    def __bool__(self) -> bool:
        return bool(self.lost or self.written or self.closed or self.directories)

    def paths(self) -> Paths:
        return EVERYWHERE if self.lost else self.written | self.closed | self.directories


class Places:
    """Maps the number of each inotify watch to the path of its directory.

    It uses an SQLite table in memory. With one directory for each job, a dict would take too much
    memory.
    """

    def __init__(self) -> None:
        self._db = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
        weakref.finalize(self, self._db.close)
        self._db.execute("CREATE TABLE places (watch INTEGER PRIMARY KEY, root, path)")
        self._db.execute("CREATE INDEX by_path ON places (root, path)")
        self._db.execute("PRAGMA journal_mode=OFF")
        self._db.execute("BEGIN")  # A commit of each change would cost more than the change.

    def get(self, watch: int) -> EntryPath | None:
        found = self._db.execute("SELECT root, path FROM places WHERE watch = ?", (watch,))
        return next(found, None)

    def put(self, watch: int, entry: EntryPath) -> None:
        self._db.execute("INSERT OR REPLACE INTO places VALUES (?, ?, ?)", (watch, *entry))

    def remove(self, watch: int) -> None:
        self._db.execute("DELETE FROM places WHERE watch = ?", (watch,))

    def watches_within(self, top: EntryPath) -> list[int]:
        """Return the numbers of the watches on the directory `top` and on those below it."""
        root, path = top
        # The range covers all paths below `top`, because "0" follows "/" in ASCII.
        query = "SELECT watch, path FROM places WHERE root = ? AND path >= ? AND path < ?"
        found = self._db.execute(query, (root, path, path + b"0"))
        return [watch for watch, other in found if (other + b"/").startswith(path + b"/")]

    def clear(self) -> None:
        self._db.execute("DELETE FROM places")


class Side:
    """The inotify watches on all directories of one side. Its methods raise OSError."""

    def __init__(self) -> None:
        self.fd = -1
        self.retry_at = 0.0
        # The watched roots, as _directories_of() returns them.
        self.tops: list[Inode | None] = []
        # The paths that were written since the store asked last.
        self.fresh: Paths = EVERYWHERE
        # The paths that the store was told of, but has not dealt with yet.
        self.taken: Paths = EVERYWHERE
        self._places = Places()
        # The next read() tries to watch these directories, such as those that we may not read.
        self._unwatched: set[EntryPath] = set()
        self._left_out: Paths = set()  # The directories that have no watch on purpose.

    def close(self) -> None:
        if self.fd >= 0:
            os.close(self.fd)
        self.fd, self.fresh, self._unwatched = -1, EVERYWHERE, set()
        self._left_out = set()
        self._places.clear()

    def give_up(self) -> None:
        """Remove all watches, and do not set new ones for RETRY_SECONDS."""
        self.close()
        self.retry_at = time.monotonic() + RETRY_SECONDS

    def watch_left_out(self) -> None:
        """Make the next read() watch the directories that were left out, and report them."""
        if self._left_out is EVERYWHERE:
            self.close()
        else:
            self._unwatched |= self._left_out
            self._left_out = set()

    def take(self) -> Paths:
        found, self.fresh = self.fresh, set()
        self.taken = union(self.taken, found)
        return found

    def read(self, trees: Sequence[Tree], left_out: LeftOut = None) -> Events:
        """Return the inotify events that were queued for these file trees since the last call.

        If there are no watches yet, or events were lost, or the top of a file tree is another
        directory now, set new watches. The result then has `lost` set.
        """
        events = Events(lost=self.fd < 0 or self.tops != _directories_of(trees))
        try:
            if not events.lost:
                self._read(trees, events, left_out)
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
            for _ in self._watch_all(trees, {(root, b"") for root in range(len(trees))}):
                pass

    def _read(self, trees: Sequence[Tree], events: Events, left_out: LeftOut) -> None:
        new, self._unwatched = self._unwatched, set()
        place_of = cache(self._places.get)
        for watch, mask, name in inotify.events(self.fd):
            directory = place_of(watch)
            if mask & inotify.IGNORED:
                self._places.remove(watch)
            root_is_gone = mask & inotify.IGNORED and directory is not None and not directory[1]
            # Treat a deleted root like lost events, so that read() sets new watches. Comparing
            # `tops` is not enough, because a new root may get the inode of the deleted one.
            if mask & inotify.OVERFLOW or root_is_gone:
                events.lost = True
                return
            # An event without a name is about a directory itself. Its parent reports that too.
            if directory is None or not name:
                continue
            entry = directory[0], joined(directory[1], name)
            (events.closed if mask & inotify.CLOSE_WRITE else events.written).add(entry)
            if mask & inotify.IS_DIRECTORY and mask & inotify.MOVED_FROM:
                self._unwatch_all(entry)
                place_of.cache_clear()
            # Watch the path after MOVED_FROM too. If two directories have exchanged their names,
            # the other directory is at this path.
            if mask & inotify.IS_DIRECTORY and mask & (inotify.CREATE | inotify.MOVED):
                if left_out and left_out(directory[1]):
                    self._leave_out(entry)
                else:
                    new.add(entry)
        events.directories = set(islice(self._watch_all(trees, new), MANY_DIRECTORIES))
        events.lost |= len(events.directories) == MANY_DIRECTORIES

    def _leave_out(self, directory: EntryPath) -> None:
        self._left_out = union(self._left_out, {directory})
        if self._left_out is not EVERYWHERE and len(self._left_out) >= MANY_DIRECTORIES:
            self._left_out = EVERYWHERE

    def _watch_all(self, trees: Sequence[Tree], tops: set[EntryPath]) -> Iterator[EntryPath]:
        """Watch the directories `tops` and all directories below them, and yield their paths."""
        for tree in trees:
            tree.forget()
        waiting = sorted(top for top in tops if not too_long(top[1]))
        while waiting:
            root, path = waiting.pop()
            try:
                directory = trees[root].directory(path)
                self._places.put(inotify.watch(self.fd, directory), (root, path))
                waiting += [(root, below) for below in _subdirectories(directory, path)]
            # The directory is gone, which an inotify event will report.
            except FileNotFoundError, NotADirectoryError:
                continue
            except PermissionError:
                self._unwatched.add((root, path))
                continue
            yield root, path

    def _unwatch_all(self, top: EntryPath) -> None:
        """Remove the watches on the directory `top` and on all directories below it.

        A directory that was moved out of the state may still be written to, and must cause no
        events.
        """
        for watch in self._places.watches_within(top):
            self._places.remove(watch)
            inotify.unwatch(self.fd, watch)


def _subdirectories(directory: int, path: bytes) -> list[bytes]:
    """Return their paths, the highest inode first, because the caller begins with the last.

    After a reboot, the disk is then read in the order in which it was written, which is faster.
    """
    with os.scandir(directory) as entries:
        found = [(one.inode(), one.name) for one in entries if one.is_dir(follow_symlinks=False)]
    paths = (joined(path, os.fsencode(name)) for _, name in sorted(found, reverse=True))
    return [below for below in paths if not too_long(below)]


def _directories_of(trees: Sequence[Tree]) -> list[Inode | None]:
    """Return the device and inode of the top of each file tree, or None if it is no directory."""
    tops = (tree.stat(b"") for tree in trees)
    return [(it.st_dev, it.st_ino) if it and stat.S_ISDIR(it.st_mode) else None for it in tops]


def _inodes_of(trees: Sequence[Tree]) -> tuple[int, ...]:
    return tuple(top.st_ino if (top := tree.stat(b"")) else 0 for tree in trees)


class Watches:
    """Tracks which paths were written in the live files and in the second copy.

    Any thread may use it. The inotify watches are set when the first result is requested.
    `listener` is called with all events of the live files, in the thread that happens to read them.
    """

    def __init__(self, roots: Sequence[Root], append_only: Collection[str] = ()) -> None:
        self.journals = Journals(roots, append_only)
        self.unseen = UnseenPaths()
        self.listener: Callable[[Events], None] = lambda _: None
        self.error: OSError | None = None  # Why the live files are not watched.
        self.switches = 0
        self.gaps = 0  # How often events of the live files were lost.
        self.ready = select.epoll()  # Readable while read() has something to report.
        self._lock = threading.RLock()
        # The roots' own Tree objects cannot be used here, because they cache descriptors for the
        # store's thread.
        self._live_trees = [Tree(root.parent, root.path) for root in roots]
        self._second_copy_trees = [Tree(root.parent, root.second_copy_path) for root in roots]
        self._live, self._second_copy = Side(), Side()
        self._parents_fd = -1  # This inotify instance reports the roots themselves, by their names.
        # The index of each root, by the watch on its parent and its name.
        self._names: dict[tuple[int, bytes], int] = {}

    def close(self) -> None:
        with self._lock:
            self.restart()
            self._second_copy.close()
            self.journals.forget()
            self.ready.close()

    def restart(self) -> None:
        """Remove the inotify watches of the live files. The next read() sets new ones."""
        with self._lock:
            self._live.close()
            if self._parents_fd >= 0:
                os.close(self._parents_fd)
            self._parents_fd, self._names = -1, {}

    @property
    def are_complete(self) -> bool:
        """Return whether both sides are watched, so that no version needs a scan of all files."""
        return self._live.fd >= 0 and self._second_copy.fd >= 0

    # --- The live files ---

    def read(self) -> None:
        """Read the queued events of the live files, remember their paths, and tell `listener`."""
        with self._lock:
            if not self.ready.closed:
                self._report(self._read_live())

    def poll(self) -> Paths:
        """Return the live paths written since this method or since_version() was last called."""
        with self._lock:
            self.read()
            return self._live.take()

    def since_version(self) -> Paths:
        """Return the paths of the live files that were written since the last version was taken.

        The next poll() does not repeat these paths.
        """
        self.poll()
        return self._live.taken

    def reset(self, still: Iterable[EntryPath]) -> None:
        """Forget the writes that were reported so far, because a new version contains them.

        The paths in `still` stay marked as written, because the version lacks their last writes.
        """
        self.narrow(set(still))
        self.unseen.done()

    def narrow(self, paths: Paths) -> None:
        """Make `paths` the only live paths that count as written since the last version.

        Use this after comparing the reported paths with that version, and pass those that really
        differ. Writes since the last poll() are not forgotten.
        """
        self._live.taken = paths

    def _report(self, events: Events) -> None:
        self._live.fresh = union(self._live.fresh, events.paths())
        self.gaps += events.lost
        # A closed file may have been written through a mapping, which stat() may not show. So the
        # next snapshot must read that file.
        self.unseen.add(events.closed)
        if events and self.error is None:  # Without watches, LiveWatch finds the writes by scans.
            self.listener(events)

    def _read_live(self, *, own_moves: bool = False) -> Events:
        if time.monotonic() < self._live.retry_at:
            return Events(lost=True)
        try:
            of_roots = self._read_roots(own_moves=own_moves)
            events = self._live.read(self._live_trees)
            with contextlib.suppress(FileExistsError):
                self.ready.register(self._live.fd, select.EPOLLIN)
        except OSError as error:  # There are too many watches or inotify instances.
            self.restart()
            if self._second_copy.fd >= 0:  # Give up its watches first. They only save time.
                self._second_copy.give_up()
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

    # --- The second copy ---

    def since_survey(self) -> Paths:
        """Return the paths of the second copy that were written since the store last checked it.

        The store reports such a check with surveyed(). A root that is a file is always included,
        because only the directories of the second copy are watched.
        """
        with self._lock:
            self._read_second_copy()
            self._second_copy.take()
            files = {(root, b"") for root, top in enumerate(self._second_copy.tops) if not top}
            return union(files, self._second_copy.taken)

    def suspect_in_second_copy(self, entry: EntryPath) -> None:
        """Make the next update of the second copy check whether this path was changed."""
        with self._lock:
            self._second_copy.fresh = union(self._second_copy.fresh, {entry})

    def forget_in_second_copy(self, entries: Iterable[EntryPath], left_out: LeftOut) -> None:
        """Make since_survey() omit the past writes to these paths of the second copy."""
        with self._lock:
            self._read_second_copy(left_out)
            if self._second_copy.fresh is not EVERYWHERE:
                self._second_copy.fresh.difference_update(entries)

    def watch_whole_second_copy(self) -> None:
        """Give the second copy the watches that it lacks. since_survey() reports their paths."""
        with self._lock:
            self._second_copy.watch_left_out()

    def surveyed(self) -> None:
        """Forget the paths that since_survey() has returned, because the store has checked them."""
        self._second_copy.taken = set()

    def needs_long_survey(self) -> bool:
        """Return whether it is worth checking the second copy for changes now, in idle time.

        Without inotify watches it is not, because the next update must check all paths anyway.
        """
        return is_slow_to_scan(self.since_survey()) and self._second_copy.fd >= 0

    def _read_second_copy(self, left_out: LeftOut = None) -> None:
        side = self._second_copy
        if self.error is not None:
            side.give_up()
        try:
            side.fresh = union(side.fresh, side.read(self._second_copy_trees, left_out).paths())
        except OSError:
            side.give_up()

    # --- A switch ---

    @contextlib.contextmanager
    def switching(self) -> Iterator[None]:
        """Wrap the store's exchange of the live files and the second copy in a `with` block.

        The watches follow the exchange, and its renames are not reported as writes. Raises OSError.
        """
        with self._lock:
            self.read()
            self.watch_whole_second_copy()
            self._read_second_copy()
            wanted = _inodes_of(self._second_copy_trees)
            try:
                yield
            finally:
                # If the exchange is incomplete, the next read() reports its renames as writes.
                if _inodes_of(self._live_trees) == wanted:
                    self._swap_sides()
                    events = self._read_live(own_moves=True)
                    events.lost |= _inodes_of(self._live_trees) != wanted
                    self._report(events)

    def _swap_sides(self) -> None:
        with contextlib.suppress(FileNotFoundError, ValueError):  # The side may have no watches.
            self.ready.unregister(self._live.fd)
        self._live, self._second_copy = self._second_copy, self._live
        self._live.retry_at, self._second_copy.retry_at = (
            self._second_copy.retry_at,
            self._live.retry_at,
        )
        self.switches += 1
