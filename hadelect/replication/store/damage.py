"""What the files themselves show of an accident, and the repair of what a power cut has emptied."""

import contextlib
import os
import stat
from collections.abc import Iterator

from hadelect.core.versions import BreakCause
from hadelect.replication.files import disk
from hadelect.replication.files.catalog import Draft, Row, VersionRow
from hadelect.replication.files.disk import GoneError
from hadelect.replication.files.file_tree import Root, Tree, joined
from hadelect.replication.files.manifest import Kind
from hadelect.replication.store.saved_copies import write_file
from hadelect.replication.store.store_parts import MIN_KEPT_SECONDS, StoreParts

# --- Changes that a scheduler does not make ---

MOST_GONE = 3 / 4  # Of the entries, …
FEW = 20  # … and at least so many: a short queue may well run empty.
MANY_EMPTIED = 5  # Files. A scheduler may empty one or two, in order to write them anew.
SECOND_NS = 1_000_000_000


def suspect(parts: StoreParts, draft: Draft) -> BreakCause | None:
    """Why the draft looks like an accident, if it does."""
    recent = _recent_versions(parts)
    if not recent:
        return None
    largest = max(recent, key=lambda version: version.entries)
    emptied = _count_emptied(parts, recent[-1].id, draft.number)
    if emptied >= MANY_EMPTIED or _has_vanished(parts, draft, largest):
        return BreakCause.VANISHED
    return BreakCause.ROLLED_BACK if _is_rolled_back(parts, draft) else None


def largest_recent(parts: StoreParts) -> VersionRow | None:
    """The last version before an accident began: the held one may be from the middle of it."""
    recent = _recent_versions(parts)

    def intact(version: VersionRow) -> int:
        return version.entries - _count_emptied(parts, recent[-1].id, version.id)

    return max(recent, key=intact, default=None)


def _recent_versions(parts: StoreParts) -> list[VersionRow]:
    """The held one first, then those that were held in the last seconds: `rm -rf` takes a while."""
    held = parts.catalog.live_number
    recent: list[VersionRow] = []
    for version in parts.catalog.versions():
        # Counted from the held one, not from now: a snapshot may fail for long for lack of room.
        if recent and (
            recent[-1].taken_at < recent[0].taken_at - MIN_KEPT_SECONDS
            or version.line.last_break != recent[0].line.last_break
        ):
            break
        recent += [version] if version.id <= held else []
    return recent


def _has_vanished(parts: StoreParts, draft: Draft, before: VersionRow) -> bool:
    """Most entries are gone, and the top of the tree with them.

    Example: `scancel` of 10,000 jobs empties Slurm's hash.0 to hash.9. `rm -rf *` removes them.
    """
    if before.entries - draft.entries < max(FEW, MOST_GONE * before.entries):
        return False
    top = gone = 0
    for root in range(len(parts.roots)):
        for row in draft.rows.below(before.id, root, b""):
            now = draft.at(row.root, row.path)
            is_gone = now is None or now.kind != row.kind
            if is_gone and row.kind == Kind.DIRECTORY:
                return True
            top, gone = top + 1, gone + is_gone
    return 2 * gone > top


def _count_emptied(parts: StoreParts, since: int, number: int) -> int:
    """The empty files of version `number` that had content in version `since` or a later one."""
    found = parts.catalog.db.execute(
        "SELECT count(*) FROM entries new INDEXED BY entries_born "
        "WHERE born > ?1 AND born <= ?2 AND died > ?2 AND kind = ?3 AND size = 0 AND EXISTS ("
        "SELECT 1 FROM entries old WHERE old.root = new.root AND old.path = new.path "
        "AND old.died > ?1 AND old.died <= new.born AND old.kind = ?3 AND old.size > 0)",
        (since, number, Kind.FILE),
    )
    return int(found.fetchone()[0])


def _is_rolled_back(parts: StoreParts, draft: Draft) -> bool:
    """A file has other content and an older time, which is not the time of its last change.

    So `rsync -a`, `cp -a` and `tar x` leave it. A write after the clock was set back does not. If
    the scheduler then renames that file, the time before lies after the change.
    """
    older = draft.db.execute(
        "SELECT new.root, new.path, old.mtime_ns FROM entries new CROSS JOIN entries old "
        "ON new.root = old.root AND new.path = old.path "
        "WHERE new.born = ?1 AND old.born <= ?2 AND old.died > ?2 AND new.kind = ?3 "
        "AND old.kind = ?3 AND new.digest != old.digest AND new.mtime_ns < old.mtime_ns",
        (draft.number, parts.catalog.live_number, Kind.FILE),
    )
    for root, path, before_ns in older.fetchall():
        found = parts.roots[root].live.stat(path)
        if found and found.st_ctime_ns >= max(before_ns, found.st_mtime_ns + SECOND_NS):
            return True
    return False


# --- When the live files were changed, on this machine's wall clock ---


def last_changed(roots: list[Root]) -> float:
    """By anybody, in any way; a deletion changes its directory. Raises OSError."""
    return max((found.st_ctime for root in roots for found in _visible(root.live)), default=0.0)


def last_written(roots: list[Root]) -> float:
    """The content of a file; an installation does not count. Raises OSError."""
    every = (found for root in roots for found in _visible(root.live))
    files = (found for found in every if stat.S_ISREG(found.st_mode))
    return max((min(found.st_mtime, found.st_ctime) for found in files), default=0.0)


def _visible(tree: Tree) -> Iterator[os.stat_result]:
    """All entries, but for those in a directory that we may not enter."""
    tree.forget()
    waiting = [b""]
    while waiting:
        path = waiting.pop()
        with contextlib.suppress(PermissionError):
            if found := tree.stat(path):
                yield found
            if found and stat.S_ISDIR(found.st_mode):
                waiting += [joined(path, name) for name in tree.names(path)]


# --- After a power cut ---

# A file has this mode bit until its content is whole and on disk. Otherwise a daemon that is killed
# meanwhile would leave half a file, and the next one would take that for the scheduler's.
UNFINISHED = stat.S_ISVTX


def refill_emptied(parts: StoreParts) -> None:
    """Give each empty live file the content that it has in the held version, if that is still here.

    ext4 and XFS keep the name of a file that was not synced, and lose its content. The caller holds
    the lock. Raises OSError.
    """
    parts.reader.forget()
    filled = []
    for row in parts.reader.rows.of(parts.catalog.live_number):
        tree = parts.roots[row.root].live
        with contextlib.suppress(PermissionError), tree.naming(row.path):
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
    """All of the content, or none."""
    tree = parts.roots[row.root].live
    place = tree.place(row.path)
    disk.unlock(place.directory, place.name, UNFINISHED | stat.S_IRUSR | stat.S_IWUSR)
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
        with contextlib.suppress(PermissionError):  # It is another user's.
            disk.set_time(fd, row.mtime_ns)
            disk.set_mode(fd, mode, found.st_uid, found.st_gid)
    finally:
        os.close(fd)


def _sync(roots: list[Root]) -> None:
    for root in roots:
        disk.sync_all(root.parent)
