"""Wraps the system calls with which the store changes files, such as write and rename.

It also has the thread for disk work (Worker), and StoreError with its subclasses.

1. The store changes the live files and the second copy only through these functions. The functions
   call the hook `before` ahead of a change. Tests replace the hook, to kill the process at every
   step.
2. No symbolic link within the state is followed. The functions take an open directory and one name,
   and file_tree.py opens the components of a path one by one.
"""

import asyncio
import contextlib
import ctypes
import errno
import fcntl
import os
import sqlite3
import stat
import struct
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from hadelect.system.formats import NewerFormatError, format_of

_RENAME_NOREPLACE = 1
_RENAME_EXCHANGE = 2
_CLONE_RANGE = 0x4020940D  # The ioctl FICLONERANGE.
_NO_CLONES = {errno.EOPNOTSUPP, errno.ENOTTY, errno.EXDEV, errno.EINVAL, errno.ENOSYS, errno.EPERM}
_NOT_OUR_OWNER = {errno.EPERM, errno.EINVAL}  # EINVAL means that our user namespace has no such id.
_LABEL = "security.selinux"
_PUNCH_HOLE = 3  # FALLOC_FL_PUNCH_HOLE and FALLOC_FL_KEEP_SIZE.
ZEROS = bytes(1 << 20)  # At least as long as any data that fill() gets.
_WRITE_OUT = 2  # SYNC_FILE_RANGE_WRITE, which begins to write and does not wait.

_libc = ctypes.CDLL(None, use_errno=True)

READ = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
WRITE = os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


def _nothing(step: str) -> None:
    pass


before: Callable[[str], None] = _nothing  # Only tests replace this.


def step(name: str) -> None:
    before(name)


def _call(name: str, *arguments: object) -> None:
    if getattr(_libc, name)(*arguments) != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


def _renameat2(directory: int, one: bytes, other: bytes, flags: int) -> None:
    _call("renameat2", directory, one, directory, other, ctypes.c_uint(flags))


def exchange(directory: int, one: bytes, other: bytes) -> None:
    """Swap two entries of one directory atomically."""
    step("exchange")
    _renameat2(directory, one, other, _RENAME_EXCHANGE)


def move(directory: int, old: bytes, new: bytes) -> None:
    """Rename an entry within one directory. Raises FileExistsError if the new name exists."""
    step("move")
    _renameat2(directory, old, new, _RENAME_NOREPLACE)


def create(directory: int, name: bytes) -> int:
    """Create an empty file that only its owner can access, and open it for writing."""
    step("create")
    return os.open(name, WRITE | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=directory)


def create_nameless(directory: int) -> int:
    """Create and open a file without a name, on the file system of this directory.

    The file vanishes when it is closed, unless link() has given it a name.
    """
    return os.open(".", os.O_RDWR | os.O_TMPFILE | os.O_CLOEXEC, 0o600, dir_fd=directory)


def link(fd: int, directory: int, name: bytes) -> None:
    """Give a name to an open file that has none. Raises FileExistsError if the name exists."""
    step("link")
    os.link(f"/proc/self/fd/{fd}", name, dst_dir_fd=directory)


def make_directory(directory: int, name: bytes) -> None:
    step("mkdir")
    os.mkdir(name, 0o700, dir_fd=directory)


def make_link(directory: int, name: bytes, target: bytes) -> None:
    step("symlink")
    os.symlink(target, name, dir_fd=directory)


def write(fd: int, data: bytes | memoryview, at: int) -> None:
    step("write")
    view = memoryview(data)
    while view:
        written = os.pwrite(fd, view, at)
        view = view[written:]
        at += written


def fill(fd: int, data: bytes | memoryview, at: int) -> None:
    """Write `data` at the offset `at`, or make a hole there if `data` has only zeros.

    Such zeros were usually a hole in the source file, too.
    """
    empty = data[0] == 0 and data == ZEROS[: len(data)]
    if not empty or not punch(fd, at, len(data)):
        write(fd, data, at)


def clone(source: int, target: int, at: int, length: int) -> bool:
    """Let a range of `target` share its disk blocks with the same range of `source` (a reflink).

    A `length` of 0 means up to the end of the file. Return False if the file system cannot share
    blocks, or if the range does not exist.
    """
    step("clone")
    asked = struct.pack("=qQQQ", source, at, length, at)
    try:
        fcntl.ioctl(target, _CLONE_RANGE, asked)
    except OSError as error:
        if error.errno in _NO_CLONES:
            return False
        raise
    return True


def can_clone(directory: int) -> bool:
    """Return whether files in this directory can share their disk blocks (reflinks)."""
    with contextlib.suppress(OSError), contextlib.ExitStack() as files:
        fds = []
        for _ in range(2):
            fds.append(create_nameless(directory))
            files.callback(os.close, fds[-1])
        return clone(fds[0], fds[1], 0, 0)
    return False


def start_writeback(fd: int) -> None:
    """Let the kernel begin to write this file to disk, so that a later fsync waits less."""
    _libc.sync_file_range(fd, ctypes.c_int64(0), ctypes.c_int64(0), _WRITE_OUT)


def truncate(fd: int, size: int) -> None:
    step("truncate")
    os.ftruncate(fd, size)


def extend(fd: int, size: int) -> None:
    """Give a file that ends with a hole its full size. A needless truncate() would be costly."""
    if os.lseek(fd, 0, os.SEEK_END) != size:
        truncate(fd, size)


def punch(fd: int, at: int, length: int) -> bool:
    """Turn a range of the file into a hole. Return False if the file system cannot do that."""
    step("punch")
    where = ctypes.c_int64(at), ctypes.c_int64(length)
    return bool(_libc.fallocate(fd, _PUNCH_HOLE, *where) == 0)


def set_mode(fd: int, mode: int, uid: int, gid: int) -> None:
    """Set the owner and the mode of an open file.

    If this process may not change the owner, only the mode is set, without setuid and setgid.
    """
    step("chmod")
    found = os.fstat(fd)
    if (found.st_uid, found.st_gid) != (uid, gid):
        try:
            os.fchown(fd, uid, gid)
        except OSError as error:
            if error.errno not in _NOT_OUR_OWNER:
                raise
            mode &= 0o1777
        if found.st_mode & (stat.S_ISUID | stat.S_ISGID):  # chown clears these bits.
            found = os.fstat(fd)
    if stat.S_IMODE(found.st_mode) != mode:
        os.fchmod(fd, mode)


def may_set_mode_early(mode: int) -> bool:
    """Return whether a new directory can get this mode before its entries are made.

    The owner needs all permissions. With setgid, new files would inherit the directory's group.
    """
    return mode & (stat.S_ISGID | stat.S_IRWXU) == stat.S_IRWXU


def set_link_owner(directory: int, name: bytes, uid: int, gid: int) -> None:
    step("chown")
    found = os.stat(name, dir_fd=directory, follow_symlinks=False)
    if (found.st_uid, found.st_gid) == (uid, gid):
        return
    try:
        os.chown(name, uid, gid, dir_fd=directory, follow_symlinks=False)
    except OSError as error:
        if error.errno not in _NOT_OUR_OWNER:
            raise


def add_permissions(directory: int, name: bytes, bits: int) -> None:
    """Add bits to an entry's mode, unless it is a symbolic link or we may not change its mode."""
    step("chmod")
    fd = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=directory)
    try:
        mode = os.fstat(fd).st_mode
        if not stat.S_ISLNK(mode):
            # If chmod is denied, the caller's next access fails and reports the error.
            with contextlib.suppress(PermissionError):
                Path(f"/proc/self/fd/{fd}").chmod(stat.S_IMODE(mode) | bits)
    finally:
        os.close(fd)


def copy_label(source: int | bytes, target: int) -> None:
    """Copy the SELinux label of an open file or a path, if it has one and we may set it."""
    with contextlib.suppress(OSError):
        label = os.getxattr(source, _LABEL, follow_symlinks=isinstance(source, int))
        os.setxattr(target, _LABEL, label)


def set_time(fd: int, mtime_ns: int) -> None:
    step("utime")
    os.utime(fd, ns=(mtime_ns, mtime_ns))


def unlink(directory: int, name: bytes) -> None:
    step("unlink")
    os.unlink(name, dir_fd=directory)


def remove_directory(directory: int, name: bytes) -> None:
    step("rmdir")
    os.rmdir(name, dir_fd=directory)


def sync(fd: int) -> None:
    step("fsync")
    os.fsync(fd)


def sync_all(fd: int) -> None:
    """Sync the whole file system of this file, which is cheaper than thousands of fsyncs."""
    step("syncfs")
    _call("syncfs", fd)


def remove_tree(directory: int, name: bytes) -> None:
    """Remove a file, or a directory with all that is in it. A missing name is no error."""
    for _ in removal_steps(directory, name):
        pass


def removal_steps(directory: int, name: bytes) -> Iterator[None]:
    """Work like remove_tree(), but yield after each directory, so that other work can run."""
    try:
        found = os.stat(name, dir_fd=directory, follow_symlinks=False)
    except FileNotFoundError:
        return
    if not stat.S_ISDIR(found.st_mode):
        unlink(directory, name)
        return
    yield from _empty_directory(directory, name)
    remove_directory(directory, name)


def _empty_directory(directory: int, name: bytes) -> Iterator[None]:
    """Remove all that is in the directory `name`.

    This uses no recursion and only two descriptors, because directories may be nested to any depth.
    """
    fd = _open_to_empty(directory, name)
    # Each directory above the open one, with its subdirectories that are not removed yet.
    above: list[tuple[os.stat_result, list[bytes]]] = []
    try:
        left = _unlink_files(fd)
        while left or above:
            if left:
                above.append((os.fstat(fd), left))
                fd = _close_old_and_return_new(fd, _open_to_empty(fd, left[-1]))
                left = _unlink_files(fd)
                continue
            parent, left = above.pop()
            fd = _close_old_and_return_new(fd, open_directory(fd, b".."))
            if not os.path.samestat(parent, os.fstat(fd)):
                raise OSError(errno.ESTALE, "a directory was moved while it was being removed")
            remove_directory(fd, left.pop())
            yield
    finally:
        os.close(fd)


def _close_old_and_return_new(old: int, new: int) -> int:
    os.close(old)
    return new


def _open_to_empty(directory: int, name: bytes) -> int:
    if not has_access(directory, name, os.R_OK | os.W_OK | os.X_OK):
        add_permissions(directory, name, stat.S_IRWXU)
    return open_directory(directory, name)


def _unlink_files(directory: int) -> list[bytes]:
    """Remove all entries except subdirectories, and return the names of the subdirectories."""
    with os.scandir(directory) as entries:
        found = [(os.fsencode(one.name), one.is_dir(follow_symlinks=False)) for one in entries]
    for name, is_directory in found:
        if not is_directory:
            unlink(directory, name)
    return [name for name, is_directory in found if is_directory]


def has_access(directory: int, name: bytes, wanted: int) -> bool:
    return os.access(name, wanted, dir_fd=directory, effective_ids=True)


def is_replaced(fd: int, path: Path) -> bool:
    """Return whether `path` no longer exists, or leads to another file than the open file `fd`."""
    try:
        return not os.path.samestat(os.fstat(fd), path.stat())
    except FileNotFoundError:
        return True


def open_directory(directory: int, name: bytes) -> int:
    return os.open(name, DIRECTORY, dir_fd=directory)


# --- The disk thread: one piece of work after the other ---
#
# The event loop never waits for the disk. Long work, such as sending or receiving a version, is
# split into short pieces, so that other work need not wait for all of it.


class Worker:
    """Runs blocking functions in a thread of its own, in the order in which they were queued."""

    def __init__(self, name: str = "store") -> None:
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix=name)

    def begin(self, work: Callable[[], None]) -> None:
        """Queue `work`, and return without waiting. `work` must not raise."""
        self._thread.submit(work)

    async def do[T](self, work: Callable[[], T]) -> T:
        """Run `work` in the thread, and return its result or raise its error.

        If the caller is cancelled while `work` runs, this method still waits until `work` has
        ended, because nobody else may use the store until then.
        """
        asked = self._thread.submit(work)
        running = asyncio.wrap_future(asked)
        try:
            return await asyncio.shield(running)
        except asyncio.CancelledError:
            if not asked.cancel():
                await asyncio.wait((running,))
            raise

    def close(self) -> None:
        """Cancel the queued work. Do not wait for the work that runs, because the disk may hang."""
        self._thread.shutdown(wait=False, cancel_futures=True)


# --- The errors of the store: one class for each way in which a caller reacts ---


class StoreError(Exception):
    """The state's files or the store of versions cannot be used.

    Its message is one line with the path and the remedy.
    """


class UnstableError(StoreError):
    """The files kept changing, so no snapshot was taken. Try again later."""


class EmptyStateError(StoreError):
    """The state's files are missing or empty, although they should exist."""


class LockedError(StoreError):
    """The state's files cannot be replaced, because a running scheduler has locked state.lock."""


class GoneError(StoreError):
    """The store does not have the requested version, or no longer has it."""


class NoRoomToSaveError(StoreError):
    """No saved copy of the files can be made, so they are not replaced."""


class ReplacedError(StoreError):
    """A directory that the store has open was deleted or replaced."""


class ParentReplacedError(ReplacedError):
    """That directory is the one above the state, which a mount may have hidden."""


class NewerError(StoreError, NewerFormatError):
    """A newer release wrote a file of the replication daemon."""


def check_format(path: Path, content: Any, known: int) -> None:
    """Raise NewerError if the parsed JSON file `content` has a `format` number above `known`."""
    if (found := format_of(content)) > known:
        raise NewerError(path, found)


REMEDIES = {
    errno.ENOSPC: "make room on this file system, or keep fewer versions (REPLICATION_KEEP)",
    errno.EDQUOT: "raise the quota of this user",
    errno.EROFS: "mount it read-write",
    errno.EACCES: "run the replication daemon as a user that may write there",
    errno.EPERM: "run the replication daemon as a user that may write there",
    errno.EIO: "the disk is failing: look at the kernel's log and replace it",
    errno.EBUSY: "a mount point cannot be replaced: name a directory below it in STATE_FILE",
    errno.EXDEV: "a mount point cannot be replaced: name a directory below it in STATE_FILE",
    errno.EINVAL: "its file system cannot swap two files atomically: use ext4, XFS, btrfs or tmpfs",
    errno.EMFILE: "raise the limit of open files",
}
IF_DAMAGED = (
    "if the file is damaged, remove {store}:"
    " this member then starts without stored versions or saved copies"
)
_IF_UNEXPECTED = f"please report this error, and that you have SQLite {sqlite3.sqlite_version}"
_SQLITE_REMEDIES = {
    sqlite3.SQLITE_FULL: "check that the disk of HAD_STATE_DIR is not full",
    sqlite3.SQLITE_IOERR: "check that the disk of HAD_STATE_DIR is not full or failing",
    sqlite3.SQLITE_CANTOPEN: "check that the replication daemon can create files in {store}",
    sqlite3.SQLITE_READONLY: "check that the replication daemon may write the files in {store}",
    sqlite3.SQLITE_BUSY: "stop the other program that has this file open",
    sqlite3.SQLITE_CORRUPT: IF_DAMAGED,
    sqlite3.SQLITE_NOTADB: IF_DAMAGED,
}


def printable(path: str | bytes | Path) -> str:
    """Return the path as one line of valid UTF-8 for a message, whatever bytes its names have."""
    text = os.fsencode(path).decode(errors="backslashreplace")
    return "".join(one if one.isprintable() else repr(one)[1:-1] for one in text)


def quoted(entry: bytes) -> str:
    """Return the beginning of an entry's path for a message, because a peer may send any length."""
    return f"'{printable(entry[:200])}'"


def store_error(what: str | Path, error: OSError) -> StoreError:
    """Return a StoreError that describes the OSError and gives the remedy.

    Unless the OSError names an absolute path, the message begins with `what`, such as "STATE_FILE".
    """
    remedy = REMEDIES.get(
        error.errno or 0, "make sure that no other program writes there; hadelect tries again"
    )
    has_path = isinstance(error.filename, str | bytes | Path)
    path = printable(error.filename) if has_path else ""
    if not path.startswith("/"):
        path = f"{printable(what)}: {path}" if path else printable(what)
    return StoreError(f"{path}: {error.strerror or error}; {remedy}")


def sqlite_code(error: BaseException | None) -> int:
    """Return SQLite's primary result code, or 0 if the error is not from SQLite."""
    return getattr(error, "sqlite_errorcode", 0) & 0xFF


def catalog_error(
    error: Exception,
    path: Path = Path("$(HAD_STATE_DIR)/replication/catalog.sqlite"),
    otherwise: str = _IF_UNEXPECTED,
) -> StoreError:
    """Return a StoreError with the remedy for SQLite's result code, or else with `otherwise`."""
    remedy = _SQLITE_REMEDIES.get(sqlite_code(error), otherwise)
    return StoreError(f"{path} cannot be used ({error}): {remedy.format(store=path.parent)}")


@contextmanager
def store_errors(what: object) -> Iterator[None]:
    """Turn each OSError and SQLite error in the `with` block into a StoreError with a remedy."""
    try:
        yield
    except OSError as error:
        raise store_error(str(what), error) from error
    except sqlite3.Error as error:
        raise catalog_error(error) from error
