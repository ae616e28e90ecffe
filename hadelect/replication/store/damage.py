"""Finds out when the live files were changed, and what a power cut has done to them."""

import contextlib
import os
import stat
from collections.abc import Iterator

from hadelect.replication.files import disk
from hadelect.replication.files.catalog import Row
from hadelect.replication.files.disk import GoneError
from hadelect.replication.files.file_tree import Root, ScannedEntry, Tree, inode_in, joined
from hadelect.replication.store.saved_copies import write_file
from hadelect.replication.store.store_parts import StoreParts
from hadelect.replication.watching.watches import EVERYWHERE, Paths

# --- When the live files were changed, on this machine's wall clock ---
#
# `changed` has the paths that may differ from the held version. Unless it is EVERYWHERE, the other
# files in `job_directories` are skipped, because they are older than the file that lists the jobs.


def last_changed(roots: list[Root], changed: Paths, job_directories: frozenset[bytes]) -> float:
    """Return the wall-clock time of the last change of any kind to the live files, or 0.

    A deletion is included, because it changes the time of its directory. Raises OSError.
    """
    return max((one.st_ctime for one in _visible(roots, changed, job_directories)), default=0.0)


def last_written(roots: list[Root], changed: Paths, job_directories: frozenset[bytes]) -> float:
    """Return the wall-clock time of the last write to the content of a live file, or 0.

    Installing a version is no such write, because it sets the original modification times. Raises
    OSError.
    """
    every = _visible(roots, changed, job_directories)
    files = (found for found in every if stat.S_ISREG(found.st_mode))
    return max((min(found.st_mtime, found.st_ctime) for found in files), default=0.0)


def _visible(
    roots: list[Root], changed: Paths, job_directories: frozenset[bytes]
) -> Iterator[os.stat_result]:
    """Yield the lstat() of each entry, except those in directories that we may not enter."""
    left_out = frozenset() if changed is EVERYWHERE else job_directories
    for root in roots:
        root.live.forget()
    waiting = [(index, b"", True) for index in range(len(roots))]
    waiting += [(index, path, False) for index, path in changed or ()]
    while waiting:
        index, path, may_enter = waiting.pop()
        with contextlib.suppress(PermissionError):
            if found := roots[index].live.stat(path):
                yield found
            is_left_out = path.rpartition(b"/")[2] in left_out
            if found and stat.S_ISDIR(found.st_mode) and may_enter and not is_left_out:
                names = roots[index].live.names(path)
                waiting += [(index, joined(path, name), True) for name in names]


# --- After a power cut ---

SECTOR = 512


def are_intact(parts: StoreParts, changed: Paths) -> bool:
    """Return whether the live files have changed only in ways that no power cut causes.

    A power cut leaves files that are empty, shorter, older or missing, or that end in zero bytes. A
    scheduler may also do that by itself, so False is no proof of damage. Raises OSError.
    """
    parts.reader.forget()
    return not any(
        _may_be_damaged(parts.roots[one.root].live, one, parts.catalog.live)
        for one in parts.differences(changed)
    )


def _may_be_damaged(tree: Tree, entry: ScannedEntry, side: int) -> bool:
    found, row = entry.stat, entry.row
    if found is None:
        # A deletion sets the time of the directory. A creation that is lost has not set it.
        above = tree.stat(entry.path.rpartition(b"/")[0])
        return row is not None and above is not None and above.st_mtime_ns <= row.mtime_ns
    if not stat.S_ISREG(found.st_mode):
        return False
    # A new file in place of the old one may be shorter. A power cut would cut it off at a sector.
    sign = row.sign(side) if row else None
    is_new = sign is not None and inode_in(sign) != found.st_ino and found.st_size % SECTOR != 0
    old_size = 0 if row is None or is_new else row.size
    if found.st_size < old_size or (row and found.st_mtime_ns < row.mtime_ns):
        return True
    if found.st_size == 0:
        return row is None
    length = min(SECTOR, found.st_size - old_size or found.st_size)
    fd = tree.open(entry.path, disk.READ)
    try:
        return not any(os.pread(fd, length, found.st_size - length))
    finally:
        os.close(fd)


# A file that is being refilled has this mode bit until its content is whole and on disk. If the
# daemon is killed meanwhile, the bit shows the next daemon that the scheduler did not write the
# partial content.
UNFINISHED = stat.S_ISVTX


def refill_emptied(parts: StoreParts) -> None:
    """Give each empty live file its content from the held version, if this disk still has it.

    After a power cut, ext4 and XFS have the name of a file that was not synced, but not its
    content. The caller must hold the lock that keeps a scheduler from starting (state.lock). Raises
    OSError.
    """
    parts.reader.forget()
    filled = []
    for row in parts.reader.rows.of(parts.catalog.live_number):
        tree = parts.roots[row.root].live
        with contextlib.suppress(PermissionError), tree.path_in_errors(row.path):
            if found := _emptied(tree, row):
                _refill(parts, row, found)
                filled.append((row, found))
    if filled:
        _sync(parts.roots)
        for row, found in filled:
            _finish(parts.roots[row.root].live, row, found)
        _sync(parts.roots)


def _emptied(tree: Tree, row: Row) -> os.stat_result | None:
    found = tree.stat(row.path) if row.size else None
    if found is None or not stat.S_ISREG(found.st_mode):
        return None
    return found if not found.st_size or _is_unfinished(row, found) else None


def _is_unfinished(row: Row, found: os.stat_result) -> bool:
    return bool(found.st_mode & ~row.mode & UNFINISHED)


def _refill(parts: StoreParts, row: Row, found: os.stat_result) -> None:
    """Write the held version's content into an emptied file. If that fails, leave it empty."""
    tree = parts.roots[row.root].live
    place = tree.place(row.path)
    disk.add_permissions(place.directory, place.name, UNFINISHED | stat.S_IRUSR | stat.S_IWUSR)
    fd = tree.open(row.path, disk.WRITE)
    try:
        disk.truncate(fd, 0)
        write_file(parts.reader, parts.catalog.live_number, row, fd)
    except (GoneError, OSError) as error:
        disk.truncate(fd, 0)
        if isinstance(error, OSError):
            _finish(tree, row, found)
            raise
    finally:
        os.close(fd)


def _finish(tree: Tree, row: Row, found: os.stat_result) -> None:
    mode = row.mode if _is_unfinished(row, found) else stat.S_IMODE(found.st_mode)
    fd = tree.open(row.path, disk.READ)
    try:
        with contextlib.suppress(PermissionError):  # The file is another user's.
            disk.set_time(fd, row.mtime_ns)
            disk.set_mode(fd, mode, found.st_uid, found.st_gid)
    finally:
        os.close(fd)


def _sync(roots: list[Root]) -> None:
    for root in roots:
        disk.sync_all(root.parent)
