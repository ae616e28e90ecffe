"""Finds the writes to the live files that inotify does not report.

- A write through a shared mapping causes no event. After the first write to a page, it does not
  even change the file's times. So a mapped file is read.
- A file that is open for writing may be mapped between two checks. So it is compared by stat().
- A write through a hard link causes an event only in the directory of that link. So a file with
  several links is compared by stat().
- If no inotify watches are left, all entries are compared by stat().

Paths are absolute here. Nothing is written, locked or left open.

A check can miss a write through a new hard link outside STATE_FILE, until the search for links has
reached that file (SWEEP). It can also miss a write through a mapping, if we may not inspect the
writing process, or if that process sees the state under another path.
"""

import contextlib
import errno
import itertools
import os
import stat
import threading
import time
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path

from xxhash import xxh3_128

from hadelect.replication.files import disk
from hadelect.replication.files.blocks import next_data
from hadelect.replication.files.file_tree import (
    AHEAD_NS,
    RECENT_NS,
    EntryPath,
    joined,
    parent_of,
    recent,
    signature,
    too_long,
)
from hadelect.replication.watching.open_files import Inode, Processes

# --- What the next snapshot must read ---


class UnseenPaths:
    """The paths that the next snapshot must read, even if their stat() looks unchanged.

    One thread adds paths, and the store's thread takes them.
    """

    def __init__(self) -> None:
        # The memory-mapped files, which may change at any time.
        self.mapped: frozenset[EntryPath] = frozenset()
        self._added: set[EntryPath] = set()
        self._taken: set[EntryPath] = set()
        self._lock = threading.Lock()

    def add(self, entries: Iterable[EntryPath]) -> None:
        with self._lock:
            self._added.update(entries)

    def take(self) -> frozenset[EntryPath]:
        """Return the mapped files, and each added path until done() says that it was read."""
        with self._lock:
            self._taken |= self._added
            self._added = set()
        return self.mapped | self._taken

    def done(self) -> None:
        """Forget the paths that take() has returned, because a snapshot has read them."""
        self._taken = set()


# --- The live files by their absolute paths ---

# Entries that we may not read are skipped here, because a snapshot warns of them.
NOT_THERE = FileNotFoundError, NotADirectoryError, PermissionError


class LivePaths:
    """Converts between absolute paths and paths relative to an entry of STATE_FILE."""

    def __init__(self, roots: Sequence[Path]) -> None:
        self.roots = tuple(os.fsencode(root.parent.resolve() / root.name) for root in roots)
        self._prefixes = tuple(root + b"/" for root in self.roots)

    def absolute(self, entry: EntryPath) -> bytes:
        root, path = entry
        return self._prefixes[root] + path if path else self.roots[root]

    def contains(self, path: bytes) -> bool:
        return path.startswith(self._prefixes) or path in self.roots

    def entry(self, path: bytes) -> EntryPath | None:
        """Return None if the absolute `path` is outside the state, or is too long for a version."""
        for index, prefix in enumerate(self._prefixes):
            if (path + b"/").startswith(prefix):
                below = path[len(prefix) :]
                return None if too_long(below) else (index, below)
        return None

    def entries(self, paths: Iterable[bytes]) -> frozenset[EntryPath]:
        return frozenset(entry for entry in map(self.entry, paths) if entry is not None)


def _walk(
    tops: Iterable[bytes], left_out: Collection[bytes] = ()
) -> Iterator[tuple[bytes, os.stat_result]]:
    """Yield path and lstat() of `tops` and of all that we may see below them. Raises OSError.

    Directories with the names in `left_out` are not entered.
    """
    waiting = list(tops)
    while waiting:
        path = waiting.pop()
        found = _lstat(path)
        if found is None:
            continue
        yield path, found
        if stat.S_ISDIR(found.st_mode) and path.rpartition(b"/")[2] not in left_out:
            with contextlib.suppress(*NOT_THERE):
                waiting += [joined(path, name) for name in os.listdir(path)]  # noqa: PTH208 - of bytes


def _lstat(path: bytes) -> os.stat_result | None:
    """Return the lstat() of `path`, or None if the path does not exist or cannot be reached.

    Raises OSError for other errors, such as a failing disk.
    """
    try:
        return os.lstat(path)
    except OSError as error:
        if isinstance(error, NOT_THERE) or error.errno in {errno.ENAMETOOLONG, errno.ELOOP}:
            return None
        raise


def _fingerprint(found: os.stat_result | None) -> bytes:
    """Pack a stat() result into bytes, so that equal bytes prove that a file has not changed.

    A file that has changed within RECENT_NS gets a unique value, because another write might leave
    its times as they are. A missing file (None) gives b"".
    """
    if found is None:
        return b""
    return signature(found) + (b"%d" % time.monotonic_ns() if recent(found) else b"")


def _changed_since(found: os.stat_result | None, since_ns: int) -> bool:
    if found is None:
        return False
    return since_ns - RECENT_NS <= found.st_ctime_ns < time.time_ns() + AHEAD_NS


# --- Without watches: compare all entries with the last scan ---


class Poll:
    """Finds changes without inotify, by comparing the stat() of all entries in two scans.

    It stores only one hash for each directory. Its methods raise OSError.
    """

    def __init__(self, paths: LivePaths) -> None:
        self._paths = paths
        self._sums = self._scan()

    def changed(self) -> set[bytes]:
        """Return the directories in which a file has changed since the last call.

        A path that STATE_FILE lists is returned itself, instead of its directory.
        """
        before, self._sums = self._sums, self._scan()
        return {path for path, _ in before.items() ^ self._sums.items()}

    def _scan(self) -> dict[bytes, int]:
        sums: dict[bytes, int] = {}
        for path, found in _walk(self._paths.roots):
            key = path if path in self._paths.roots else parent_of(path)
            sums[key] = sums.get(key, 0) ^ hash((path, _fingerprint(found)))
        return sums


# --- The files that can change without an event ---

# A new hard link from outside the state causes no event either. So each check searches the next
# SWEEP entries of the state for files with several links.
SWEEP = 64
READ_BYTES = 1 << 18


class SilentFiles:
    """Finds changes of the live files that cause no inotify event.

    Call changed() in one thread at a time. The thread that reads the inotify events calls the other
    methods.
    """

    def __init__(
        self, paths: LivePaths, unseen: UnseenPaths, job_directories: Collection[bytes] = ()
    ) -> None:
        self._paths = paths
        # Nobody changes a job's files, so their hard links are not searched.
        self._all_entries = partial(_walk, paths.roots, job_directories)
        self._unseen = unseen
        self._processes = Processes(paths.roots)
        self._made_ns = time.time_ns()
        # The times at which the last checks began.
        self._checks_ns = deque([self._made_ns], maxlen=3)
        self._sweep: Iterator[tuple[bytes, os.stat_result]] | None = None
        self._linked: dict[bytes, Inode] = {}
        # The last fingerprint of each hard-linked or open file.
        self._fingerprints: dict[bytes, bytes] = {}
        self._contents: dict[bytes, bytes] = {}  # The checksums of the mapped files.

    def search_again(self) -> None:
        """Make the next check search all files for hard links, because inotify events were lost."""
        self._sweep = None

    def were_reported(self, paths: set[bytes], new_directories: Iterable[bytes]) -> None:
        """Note that inotify has reported writes to `paths`, so that changed() does not repeat them.

        Also find the files with several hard links among `paths` and in `new_directories`, because
        changed() must check those files from now on.
        """
        if self._sweep is None:
            return
        stats = ((path, found) for path in paths if (found := _lstat(path)) is not None)
        for path, found in itertools.chain(stats, _walk(new_directories)):
            if self._note_links(path, found) or path in self._fingerprints:
                self._unseen.add(self._paths.entries([path]))
                self._fingerprints[path] = _fingerprint(found)

    def was_written_while_open(self, path: bytes) -> bool:
        """Return whether a file that was just closed has a recent change that may be unreported.

        Only a change since the start of the last three calls of changed() is recent. These three
        calls have already found any older change.
        """
        return _changed_since(_lstat(path), self._checks_ns[0])

    def changed(self) -> set[bytes]:
        """Return the mapped, open or hard-linked files that have changed since the last call.

        Raises OSError.
        """
        self._checks_ns.append(time.time_ns())
        self._search_links()
        files = self._processes.open_files()
        inodes = {inode for _, inode in files.mapped}
        mapped = {path for path, _ in files.mapped if self._paths.contains(path)}
        mapped |= {path for path, inode in self._linked.copy().items() if inode in inodes}
        opened = set(filter(self._paths.contains, files.opened))
        changed = self._with_new_times(opened) | self._with_new_content(mapped)
        self._unseen.add(self._paths.entries(changed))
        self._unseen.mapped = self._paths.entries(self._contents)
        return changed

    def _search_links(self) -> None:
        if self._sweep is None:
            self._sweep = iter(())
            entries: Iterable[tuple[bytes, os.stat_result]] = self._all_entries()
        else:
            entries = list(itertools.islice(self._sweep, SWEEP))
            if len(entries) < SWEEP:
                self._sweep = self._all_entries()
        for path, found in entries:
            self._note_links(path, found)

    def _note_links(self, path: bytes, found: os.stat_result | None) -> bool:
        if found is None or not stat.S_ISREG(found.st_mode) or found.st_nlink == 1:
            self._linked.pop(path, None)
            return False
        self._linked[path] = found.st_dev, found.st_ino
        return True

    def _with_new_times(self, opened: set[bytes]) -> set[bytes]:
        """Return the open or hard-linked files whose stat() has changed since the last call.

        A file that was closed since the last call is compared one last time.
        """
        changed = set()
        for path in opened.union(self._linked.copy(), self._fingerprints.copy()):
            before, found = self._fingerprints.pop(path, None), _lstat(path)
            is_linked, now = self._note_links(path, found), _fingerprint(found)
            since_ns = self._made_ns if is_linked else self._checks_ns[0]
            if _changed_since(found, since_ns) if before is None else before != now:
                changed.add(path)
            if is_linked or path in opened:
                self._fingerprints[path] = now
        return changed

    def _with_new_content(self, mapped: set[bytes]) -> set[bytes]:
        """Return the memory-mapped files whose content has changed since the last check.

        A newly mapped file is always returned, because nothing shows whether it was written to.
        """
        before = self._contents
        now = {path: _checksum(path) for path in mapped.union(before)}
        self._contents = {path: now[path] for path in mapped if now[path]}
        return {path for path, checksum in now.items() if checksum != before.get(path, b"")}


def _checksum(path: bytes) -> bytes:
    """Return a checksum of the file's content. Raises OSError.

    Return no bytes if the path is not a regular file, or if we may not read it.
    """
    found = _lstat(path)
    if found is None or not stat.S_ISREG(found.st_mode):
        return b""
    try:
        fd = os.open(path, disk.READ)
    except NOT_THERE:
        return b""
    total, at = xxh3_128(), 0
    try:
        while (at := next_data(fd, at)) < found.st_size and (data := os.pread(fd, READ_BYTES, at)):
            total.update(b"%d:" % at)
            total.update(data)
            at += len(data)
    finally:
        os.close(fd)
    return total.digest()
