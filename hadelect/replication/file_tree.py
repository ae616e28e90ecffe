"""The directory trees of STATE_FILE: safe access to files, and which of them have changed."""

import os
import stat
import struct
import time
from collections.abc import Iterator
from pathlib import Path

from hadelect.core.frozen import dataclass
from hadelect.replication import disk
from hadelect.replication.catalog import Row, Rows
from hadelect.replication.manifest import MAX_NAME, MAX_PATH, Kind

# --- Signatures: what stat() says of a file, in a form that is compared as a whole ---


# The kernel stamps files with a clock that may tick every 10 ms: a file that was changed this
# recently may change again without getting another time.
RECENT_NS = 20_000_000

_GROUP = 4  # ACL_GROUP_OBJ

_pack = struct.Struct("<qqqQIII").pack


def kind_of(found: os.stat_result) -> Kind | None:
    """None: a socket, a pipe, a device."""
    match stat.S_IFMT(found.st_mode):
        case stat.S_IFREG:
            return Kind.FILE
        case stat.S_IFDIR:
            return Kind.DIRECTORY
        case stat.S_IFLNK:
            return Kind.SYMLINK
        case _:
            return None


def signature(found: os.stat_result) -> bytes:
    """For a directory only mode and owner count; its entries are compared one by one."""
    mode, uid, gid = found.st_mode, found.st_uid, found.st_gid
    if stat.S_ISDIR(mode):
        return _pack(0, 0, 0, 0, mode, uid, gid)
    return _pack(found.st_size, found.st_mtime_ns, found.st_ctime_ns, found.st_ino, mode, uid, gid)


def mode_of(found: os.stat_result, at: int | str) -> int:
    """The permission bits of an open file or a path, without its ACL, which is not replicated.

    With an ACL, the group bits of stat() are its mask, which may allow more than the group has.
    """
    mode = stat.S_IMODE(found.st_mode)
    if not mode & stat.S_IRWXG:
        return mode
    try:
        acl = os.getxattr(at, "system.posix_acl_access")
    except OSError:  # No ACL, or the file system has none.
        return mode
    entries: Iterator[tuple[int, int, int]] = struct.iter_unpack("<HHI", acl[4:])
    return mode & (~stat.S_IRWXG | {tag: bits for tag, bits, _ in entries}[_GROUP] << 3)


def recent(found: os.stat_result) -> bool:
    """Whether the file changed so recently that its signature cannot be trusted yet."""
    if stat.S_ISDIR(found.st_mode):
        return False
    return found.st_ctime_ns > time.time_ns() - RECENT_NS


# --- One tree of files: the live one of a root, or its shadow ---
#
# Paths are opened name by name; no symbolic link is followed.


@dataclass(frozen=True, slots=True)
class Place:
    """A name in an open directory. Valid until the tree is asked for another one."""

    directory: int
    name: bytes


class Tree:
    """The tree below one name of an open directory.

    Keeps the directories of the last path open: neighbours are found without walking again.
    """

    def __init__(self, directory: int, name: bytes, *, ours: bool = False) -> None:
        """`ours`: a shadow."""
        self._open = disk.open_own_directory if ours else disk.open_directory
        self.top = Place(directory, name)
        self._names: list[bytes] = []  # The top's own name, then its descendants'.
        self._fds: list[int] = []
        self._path: bytes | None = None  # The path of the last open directory.

    def forget(self) -> None:
        """Close cached descriptors: directories may have been renamed."""
        for fd in self._fds:
            os.close(fd)
        self._fds.clear()
        self._names.clear()
        self._path = None

    def place(self, path: bytes) -> Place:
        """The parent directory and the name of a path. Raises OSError: a part is no directory."""
        if not path:
            return self.top
        parent, _, name = path.rpartition(b"/")
        return Place(self.directory(parent), name)

    def directory(self, path: bytes) -> int:
        """The open directory of this path; closed by the tree."""
        if path == self._path:
            return self._fds[-1]
        self._path = None
        names = [self.top.name, *(path.split(b"/") if path else ())]
        same = 0
        while same < min(len(names), len(self._names)) and names[same] == self._names[same]:
            same += 1
        for fd in self._fds[same:]:
            os.close(fd)
        del self._fds[same:], self._names[same:]
        for name in names[same:]:
            above = self._fds[-1] if self._fds else self.top.directory
            self._fds.append(self._open(above, name))
            self._names.append(name)
        self._path = path
        return self._fds[-1]

    def stat(self, path: bytes) -> os.stat_result | None:
        """lstat() of an entry; None if it does not exist."""
        try:
            place = self.place(path)
            return os.stat(place.name, dir_fd=place.directory, follow_symlinks=False)
        except (FileNotFoundError, NotADirectoryError):
            return None

    def is_blank(self) -> bool:
        """Whether the tree is missing or an empty directory."""
        found = self.stat(b"")
        if found is None or not stat.S_ISDIR(found.st_mode):
            return found is None
        return not os.listdir(self.directory(b""))  # noqa: PTH208 - of a descriptor

    def open(self, path: bytes, flags: int) -> int:
        place = self.place(path)
        return os.open(place.name, flags, dir_fd=place.directory)

    def remove(self, path: bytes) -> None:
        place = self.place(path)
        disk.remove_tree(place.directory, place.name)
        if len(self._names) > len(path.split(b"/")):
            self.forget()


class Root:
    """An entry of STATE_FILE: its live tree, and the shadow beside it."""

    def __init__(self, path: Path) -> None:
        """Raises OSError: the directory above it cannot be opened."""
        self.path = path
        self.parent = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        name = os.fsencode(path.name)
        self.live = Tree(self.parent, name)
        self.shadow = Tree(self.parent, b".%b.hadelect" % name, ours=True)

    def close(self) -> None:
        self.forget()
        os.close(self.parent)

    def forget(self) -> None:
        self.live.forget()
        self.shadow.forget()

    def parent_was_replaced(self) -> bool:
        """Whether the path of the parent now leads to another directory than the open one."""
        try:
            return not os.path.samestat(os.fstat(self.parent), self.path.parent.stat())
        except FileNotFoundError:
            return True


# --- Scan: where a tree differs from the rows of a version, by one stat() of each entry ---
#
# Names are listed and compared directory by directory; memory is bounded by the names of one.


@dataclass(frozen=True, slots=True)
class Found:
    """An entry on disk and the row that it should be; one of them may be missing."""

    root: int
    path: bytes
    stat: os.stat_result | None
    row: Row | None


@dataclass(frozen=True, slots=True)
class View:
    """One side of one root, and the version that its rows are of."""

    rows: Rows
    number: int
    side: int
    root: int
    tree: Tree


class Scan:
    def __init__(
        self, view: View, *, exact: bool = False, notified: frozenset[bytes] = frozenset()
    ) -> None:
        """A file differs if its signature does, if it is in `notified`, or always if `exact`."""
        self.view = view
        self.exact = exact
        self._notified = notified
        self.skipped: list[bytes] = []  # Paths that are neither files, directories nor links.

    def everything(self) -> Iterator[Found]:
        yield from self._entry(b"")

    def at(self, path: bytes) -> Iterator[Found]:
        """Compare one entry; for a directory also its children, and new subtrees completely."""
        found, row = self.view.tree.stat(path), self._row(path)
        if found is not None and row is not None and kind_of(found) is Kind.DIRECTORY:
            yield from self._compared(path, found, row)
            yield from self._names(path, deep=False)
        else:
            yield from self._entry(path)

    def _row(self, path: bytes) -> Row | None:
        return self.view.rows.at(self.view.number, self.view.root, path)

    def _entry(self, top: bytes) -> Iterator[Found]:
        found = self.view.tree.stat(top)
        row = self._row(top)
        yield from self._compared(top, found, row)
        was = row is not None and row.kind == Kind.DIRECTORY
        if was or (found is not None and kind_of(found) is Kind.DIRECTORY):
            yield from self._names(top, deep=True)

    def _names(self, top: bytes, *, deep: bool) -> Iterator[Found]:
        waiting = [top]
        while waiting:
            for path, found, row in self._directory(waiting.pop()):
                kind = kind_of(found) if found is not None else None
                was = row.kind if row is not None else None
                if Kind.DIRECTORY in (kind, was) and (deep or None in (kind, was)):
                    waiting.append(path)
                yield from self._compared(path, found, row)

    def _directory(self, path: bytes) -> Iterator[tuple[bytes, os.stat_result | None, Row | None]]:
        """All names, on disk or in the rows, in order."""
        rows = self.view.rows.below(self.view.number, self.view.root, path)
        row = next(rows, None)
        prefix = path + b"/" if path else b""
        for name in self._listed(path):
            full = prefix + name
            while row is not None and row.path < full:
                yield row.path, None, row
                row = next(rows, None)
            mine = row if row is not None and row.path == full else None
            if mine is not None:
                row = next(rows, None)
            yield full, self.view.tree.stat(full), mine
        while row is not None:
            yield row.path, None, row
            row = next(rows, None)

    def _listed(self, path: bytes) -> list[bytes]:
        try:
            fd = self.view.tree.directory(path)
        except (FileNotFoundError, NotADirectoryError):
            return []
        return sorted(map(os.fsencode, os.listdir(fd)))  # noqa: PTH208 - of a descriptor

    def _compared(
        self, path: bytes, found: os.stat_result | None, row: Row | None
    ) -> Iterator[Found]:
        if found is not None and (kind_of(found) is None or _too_long(path)):
            self.skipped.append(path)
            found = None
        if found is None:
            if row is not None:
                yield Found(self.view.root, path, None, row)
            return
        exact = (self.exact or path in self._notified) and kind_of(found) is Kind.FILE
        if row is None or exact or row.sign(self.view.side) != signature(found):
            yield Found(self.view.root, path, found, row)


def _too_long(path: bytes) -> bool:
    return len(path) > MAX_PATH or len(path.rpartition(b"/")[2]) > MAX_NAME
