"""What the files themselves show of an accident, and the repair of what a power cut has emptied."""

import contextlib
import os
import stat
import time

from hadelect.core.versions import BreakCause
from hadelect.replication import disk
from hadelect.replication.catalog import DEAD, Draft, VersionRow
from hadelect.replication.disk import GoneError
from hadelect.replication.file_tree import Root
from hadelect.replication.manifest import Kind
from hadelect.replication.saved_copies import write_file
from hadelect.replication.store_parts import MIN_KEPT_SECONDS, StoreParts

# --- Changes that a scheduler does not make ---

MOST_GONE = 3 / 4  # Of the entries, …
FEW = 20  # … and at least so many: a short queue may well run empty.
SECOND_NS = 1_000_000_000


def suspect(parts: StoreParts, draft: Draft) -> tuple[BreakCause, VersionRow] | None:
    """Why the draft looks like an accident, and the last version before that."""
    recent = _recent_versions(parts)
    if not recent:
        return None
    largest = max(recent, key=lambda version: version.entries)
    if _has_vanished(parts, draft, largest):
        return BreakCause.VANISHED, largest
    return (BreakCause.ROLLED_BACK, recent[0]) if _is_rolled_back(parts, draft) else None


def _recent_versions(parts: StoreParts) -> list[VersionRow]:
    """The held one first, then those that were held in the last seconds: `rm -rf` takes a while."""
    held, since = parts.catalog.live_number, time.time() - MIN_KEPT_SECONDS
    recent: list[VersionRow] = []
    for version in parts.catalog.versions():
        if recent and (
            recent[-1].taken_at < since or version.line.last_break != recent[0].line.last_break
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
    rows = draft.rows
    top = [row for root in range(len(parts.roots)) for row in rows.below(before.id, root, b"")]
    gone = [row for row in top if draft.at(row.root, row.path) is None]
    return 2 * len(gone) > len(top) or any(row.kind == Kind.DIRECTORY for row in gone)


def _is_rolled_back(parts: StoreParts, draft: Draft) -> bool:
    """A file has other content and an older time, which is not the time of its last change.

    So `rsync -a`, `cp -a` and `tar x` leave it. A write after the clock was set back does not.
    """
    older = draft.db.execute(
        "SELECT new.root, new.path FROM entries old JOIN entries new "
        "ON new.root = old.root AND new.path = old.path "
        f"WHERE old.died = ?1 AND old.{DEAD} AND new.born = ?1 AND new.kind = ?2 AND old.kind = ?2 "
        "AND new.digest != old.digest AND new.mtime_ns < old.mtime_ns",
        (draft.number, Kind.FILE),
    )
    found = (parts.roots[root].live.stat(path) for root, path in older.fetchall())
    return any(one and one.st_ctime_ns - one.st_mtime_ns > SECOND_NS for one in found)


# --- When the live files were changed, on this machine's wall clock ---


def last_changed(roots: list[Root]) -> float:
    """By anybody, in any way; a deletion changes its directory. Raises OSError."""
    return max((found.st_ctime for root in roots for _, found in root.live.walk()), default=0.0)


def last_written(roots: list[Root]) -> float:
    """The content of a file; an installation does not count. Raises OSError."""
    every = (found for root in roots for _, found in root.live.walk())
    files = (found for found in every if stat.S_ISREG(found.st_mode))
    return max((min(found.st_mtime, found.st_ctime) for found in files), default=0.0)


# --- After a power cut ---


def refill_emptied(parts: StoreParts) -> None:
    """Give each empty live file the content that it has in the held version, if that is still here.

    ext4 and XFS keep the name of a file that was not synced, and lose its content. The caller holds
    the lock. Raises OSError.
    """
    number = parts.catalog.live_number
    parts.reader.forget()
    for row in parts.reader.rows.of(number):
        tree = parts.roots[row.root].live
        found = tree.stat(row.path) if row.size else None
        if found is None or found.st_size or not stat.S_ISREG(found.st_mode):
            continue
        place = tree.place(row.path)
        if not disk.may(place.directory, place.name, os.W_OK):
            disk.unlock(place.directory, place.name, stat.S_IWUSR)
        with tree.naming(row.path):
            fd = tree.open(row.path, disk.WRITE)
        size = 0
        try:
            with contextlib.suppress(GoneError):
                write_file(parts.reader, number, row, fd)
                size = row.size
        finally:
            try:
                disk.truncate(fd, size)  # All of it, or nothing as before.
                disk.set_mode(fd, stat.S_IMODE(found.st_mode), found.st_uid, found.st_gid)
                disk.set_time(fd, row.mtime_ns)
            finally:
                os.close(fd)
