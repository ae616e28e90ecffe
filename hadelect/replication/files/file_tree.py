"""The directory trees of STATE_FILE: safe access to files, and which of them have changed."""

import os
import stat
import struct
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

from hadelect.core.frozen import frozen_struct
from hadelect.replication.files import disk
from hadelect.replication.files.catalog import Row, Rows
from hadelect.replication.files.manifest import MAX_NAME, MAX_PATH, Kind

# --- Signatures: what stat() says of a file, in a form that is compared as a whole ---


# The kernel stamps files with a clock that may tick every 10 ms: a file that was changed this
# recently may change again without getting another time.
RECENT_NS = 20_000_000
# A change time that is farther in the future is from before the clock was set back.
AHEAD_NS = 2_000_000_000

_GROUP = 4  # ACL_GROUP_OBJ

_KINDS = {stat.S_IFREG: Kind.FILE, stat.S_IFDIR: Kind.DIRECTORY, stat.S_IFLNK: Kind.SYMLINK}
_LAYOUT = struct.Struct("<qQQQIII")
SIGNATURE = _LAYOUT.size  # Bytes.
_pack = _LAYOUT.pack
_64_BITS = (1 << 64) - 1  # File systems store times that need more.


def kind_of(found: os.stat_result) -> Kind | None:
    """None: a socket, a pipe, a device."""
    return _KINDS.get(stat.S_IFMT(found.st_mode))


def signature(found: os.stat_result) -> bytes:
    """For a directory only mode and owner count; its entries are compared one by one."""
    mode, uid, gid = found.st_mode, found.st_uid, found.st_gid
    if stat.S_ISDIR(mode):
        return _pack(0, 0, 0, 0, mode, uid, gid)
    mtime, ctime = found.st_mtime_ns & _64_BITS, found.st_ctime_ns & _64_BITS
    return _pack(found.st_size, mtime, ctime, found.st_ino, mode, uid, gid)


def inode_in(sign: bytes) -> int:
    """Return the inode number in a file's signature."""
    return int(_LAYOUT.unpack(sign)[3])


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
    return -AHEAD_NS < time.time_ns() - found.st_ctime_ns < RECENT_NS


# --- One tree of files: the live one of a root, or its shadow ---
#
# Paths are opened name by name; no symbolic link is followed.

EntryPath = tuple[int, bytes]  # Index of a root, and a path below it.
MAX_OPEN = 16  # Directories that one tree keeps open.


@frozen_struct
class Place:
    """A name in an open directory. Valid until the tree is asked for another one."""

    directory: int
    name: bytes


class Tree:
    """The tree below one name of an open directory.

    Keeps the directories of the last path open: neighbours are found without walking again.
    """

    def __init__(self, directory: int, location: Path, *, is_shadow: bool = False) -> None:
        """`directory`: the open parent of `location`. `ours`: a shadow."""
        self.top = Place(directory, os.fsencode(location.name))
        # Directories of a shadow whose mode locked us out. Shadow.finish() sets it again.
        self.unlocked: set[bytes] = set()
        self._location = os.fsencode(location)
        self._is_shadow = is_shadow
        self._names: list[bytes] = []  # The top's own name, then its descendants'.
        self._fds: list[int] = []  # Of the last of these names.
        self._path: bytes | None = None  # The path of the last open directory.

    def forget(self) -> None:
        """Close cached descriptors: directories may have been renamed."""
        self._close_deeper_than(0)

    def _close_deeper_than(self, count: int) -> None:
        """Go up to the first `count` names; to none, if that directory is not open any more."""
        self._path = None
        while self._fds and len(self._names) > count:
            os.close(self._fds.pop())
            self._names.pop()
        if not self._fds:
            self._names.clear()

    def full_path(self, path: bytes) -> bytes:
        return joined(self._location, path) if path else self._location

    def path_in_errors(self, path: bytes) -> "PathInErrors":
        """A context that puts the full path of this entry into an OSError."""
        return PathInErrors(self, path)

    def place(self, path: bytes) -> Place:
        """The parent directory and the name of a path. Raises OSError: a part is no directory."""
        if not path:
            return self.top
        parent, _, name = path.rpartition(b"/")
        return Place(self.directory(parent), name)

    def place_to_change(self, path: bytes) -> Place:
        """As place(), to make or remove that name in a shadow: even in a read-only directory."""
        place = self.place(path)
        if path and not disk.has_access(place.directory, b".", os.W_OK):
            self.unlocked.add(parent_of(path))
            disk.add_permissions(place.directory, b".", stat.S_IRWXU)
        return place

    def directory(self, path: bytes) -> int:
        """The open directory of this path; closed by the tree."""
        if path == self._path:
            return self._fds[-1]
        names = [self.top.name, *(path.split(b"/") if path else ())]
        same = min(len(names), len(self._names))
        while names[:same] != self._names[:same]:
            same -= 1
        self._close_deeper_than(same)
        for name in names[len(self._names) :]:
            self._enter(name)
        self._path = path
        return self._fds[-1]

    def _enter(self, name: bytes) -> None:
        above = self._fds[-1] if self._fds else self.top.directory
        if self._is_shadow and _is_locked_directory(above, name):
            self.unlocked.add(b"/".join([*self._names, name][1:]))
            disk.add_permissions(above, name, stat.S_IRWXU)
        self._fds.append(disk.open_directory(above, name))
        self._names.append(name)
        if len(self._fds) > MAX_OPEN:
            os.close(self._fds.pop(0))

    def names(self, path: bytes) -> list[bytes]:
        """The names in a directory, in order; none if it is no directory."""
        try:
            return sorted(map(os.fsencode, os.listdir(self.directory(path))))  # noqa: PTH208 - of a descriptor
        except (FileNotFoundError, NotADirectoryError):
            return []

    def walk(self) -> Iterator[tuple[bytes, os.stat_result]]:
        """All entries, each directory before its content. Uses no recursion. Raises OSError."""
        waiting = [b""]
        while waiting:
            path = waiting.pop()
            with self.path_in_errors(path):
                found = self.stat(path)
                if found is not None and stat.S_ISDIR(found.st_mode):
                    waiting += [joined(path, name) for name in self.names(path)]
            if found is not None:
                yield path, found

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
        place = self.place_to_change(path)
        if not path:
            self.forget()
        disk.remove_tree(place.directory, place.name)


@frozen_struct
class PathInErrors:
    """Not a generator: it is entered several times for each file of a copy."""

    tree: Tree
    path: bytes

    def __enter__(self) -> None:
        pass

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        if isinstance(error, OSError):
            error.filename = self.tree.full_path(self.path)


def _is_locked_directory(directory: int, name: bytes) -> bool:
    if disk.has_access(directory, name, os.R_OK | os.X_OK):
        return False
    return stat.S_ISDIR(os.stat(name, dir_fd=directory, follow_symlinks=False).st_mode)


def joined(directory: bytes, name: bytes) -> bytes:
    return b"%b/%b" % (directory, name) if directory else name


def parent_of(path: bytes) -> bytes:
    return path.rpartition(b"/")[0]


class Root:
    """An entry of STATE_FILE: its live tree, and the shadow beside it."""

    def __init__(self, path: Path) -> None:
        """Raises OSError: the directory above it cannot be opened."""
        self.path = path
        self.parent = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        self.live = Tree(self.parent, path)
        self.shadow_path = path.with_name(f".{path.name}.hadelect")
        self.shadow = Tree(self.parent, self.shadow_path, is_shadow=True)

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
# Names are listed and compared directory by directory; memory holds the names of one directory,
# and the rows of the directories that are still to be entered.

NOT_PERMITTED = "the replication daemon may not read it; change its mode or owner"


@frozen_struct
class Found:
    """An entry on disk and the row that it should be; one of them may be missing."""

    root: int
    path: bytes
    stat: os.stat_result | None
    row: Row | None


@frozen_struct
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
        self.linked: list[bytes] = []  # Files that have several names.
        # Paths that cannot be compared, and why. Nothing is found at or below them.
        self.unreadable: dict[bytes, str] = {}

    def everything(self) -> Iterator[Found]:
        return self._scan(b"", deep=True)

    def among(self, paths: Iterable[EntryPath] | None) -> Iterator[Found]:
        """at() for those of the paths that are in this root; None: everything()."""
        if paths is None:
            yield from self.everything()
        for root, path in sorted(paths or ()):
            if root == self.view.root:
                yield from self.at(path)

    def at(self, path: bytes) -> Iterator[Found]:
        """Compare one entry; for a directory also its children.

        Where a directory has come or gone, or has taken the place of a file, all below it too.
        """
        return self._scan(path, deep=False)

    def _scan(self, top: bytes, *, deep: bool) -> Iterator[Found]:
        view = self.view
        first = self._found(top, view.rows.at(view.number, view.root, top))
        waiting = [(first, deep)] if first is not None else []
        while waiting:
            entry, deep = waiting.pop()
            try:
                names = view.tree.names(entry.path) if _is_directory(entry.stat) else []
            except OSError as error:
                self._cannot_read(entry.path, error)
                continue
            if self._differs(entry):
                yield entry
            deep = deep or _is_directory(entry.stat) != _was_directory(entry.row)
            for child in self._children(entry, names):
                if self._must_enter(child, deep=deep):
                    waiting.append((child, deep))
                elif self._differs(child):
                    yield child

    def _must_enter(self, entry: Found, *, deep: bool) -> bool:
        now, before = _is_directory(entry.stat), _was_directory(entry.row)
        return now != before or (now and (deep or self._differs(entry)))

    def _children(self, entry: Found, names: list[bytes]) -> Iterator[Found]:
        if not names and not _was_directory(entry.row):
            return
        for path, is_listed, row in self._merged(entry.path, names):
            child = self._found(path, row) if is_listed else Found(entry.root, path, None, row)
            if child is not None:
                yield child

    def _merged(
        self, directory: bytes, names: list[bytes]
    ) -> Iterator[tuple[bytes, bool, Row | None]]:
        """The paths on disk or in the rows, in order; whether each is on disk; its row."""
        rows = self.view.rows.below(self.view.number, self.view.root, directory)
        row = next(rows, None)
        for name in names:
            path = joined(directory, name)
            while row is not None and row.path < path:
                yield row.path, False, row
                row = next(rows, None)
            mine = row if row is not None and row.path == path else None
            if mine is not None:
                row = next(rows, None)
            yield path, True, mine
        while row is not None:
            yield row.path, False, row
            row = next(rows, None)

    def _found(self, path: bytes, row: Row | None) -> Found | None:
        """None: we may not look. An entry that a version cannot hold is found as missing."""
        try:
            found = self.view.tree.stat(path)
        except OSError as error:
            self._cannot_read(path, error)
            return None
        if found is None:
            return Found(self.view.root, path, None, row)
        if (kind := kind_of(found)) is None:
            self.skipped.append(path)
            found = None
        elif too_long(path):
            self.unreadable[path] = f"its path has more than {MAX_PATH} bytes; shorten it"
            found = None
        elif kind is Kind.FILE and found.st_nlink > 1:
            self.linked.append(path)
        return Found(self.view.root, path, found, row)

    def _cannot_read(self, path: bytes, error: OSError) -> None:
        """Note an entry that we may not read; raise any other error."""
        if not isinstance(error, PermissionError):
            error.filename = self.view.tree.full_path(path)
            raise error
        self.unreadable[path] = NOT_PERMITTED

    def _differs(self, entry: Found) -> bool:
        path, found, row = entry.path, entry.stat, entry.row
        if found is None or row is None:
            return found is not None or row is not None
        exact = (self.exact or path in self._notified) and kind_of(found) is Kind.FILE
        return exact or row.sign(self.view.side) != signature(found)


def _is_directory(found: os.stat_result | None) -> bool:
    return found is not None and stat.S_ISDIR(found.st_mode)


def _was_directory(row: Row | None) -> bool:
    return row is not None and row.kind == Kind.DIRECTORY


def too_long(path: bytes) -> bool:
    return len(path) > MAX_PATH or len(path.rpartition(b"/")[2]) > MAX_NAME
