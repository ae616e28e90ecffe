"""Measures what the state has lost since the last versions, to notice accidents.

It finds files that were deleted, emptied, cut short, or replaced by older ones.
core/replication/accidents.py then decides whether that was an accident, such as an `rm -rf`, or the
scheduler's own work.
"""

import contextlib
import itertools
import time
from bisect import bisect_right
from collections import deque
from collections.abc import Iterator
from functools import cached_property
from itertools import islice

from hadelect.core.replication.accidents import (
    NOTABLE_SHARE,
    Losses,
    Shrunk,
    has_collapsed,
    is_mass_deletion,
)
from hadelect.replication.files.catalog import PendingVersion, Row, VersionRow
from hadelect.replication.files.disk import GoneError
from hadelect.replication.files.file_tree import inode_in
from hadelect.replication.files.manifest import BlockRef, EntryKind
from hadelect.replication.store.store_parts import MIN_KEPT_SECONDS, StoreParts

SECOND_NS = 1_000_000_000
COMPRESSED = (b".gz", b".bz2", b".xz", b".zst", b".lz4")
SAME_DELETION_SECONDS = 5.0  # Two losses of files within this time belong to the same deletion.
MOST_COMPARED = 20  # The most files that _is_rotated() examines for one file that has shrunk.


def recent_versions(parts: StoreParts) -> list[VersionRow]:
    """Return the held version and the versions of about MIN_KEPT_SECONDS before it, newest first.

    The list ends early at a version that no scheduler made, such as a restored one.
    """
    # One `rm -rf` may span many versions, so a loss is measured against several of them.
    held = parts.catalog.live_number
    recent: list[VersionRow] = []
    for version in parts.catalog.versions():
        # The age is counted from the held version and not from now, because snapshots may fail for
        # a long time for lack of room.
        if recent and (
            recent[-1].taken_at < recent[0].taken_at - MIN_KEPT_SECONDS
            or version.lineage.last_break != recent[0].lineage.last_break
        ):
            break
        recent += [version] if version.id <= held else []
    return recent


def fullest_recent(parts: StoreParts) -> VersionRow:
    """Return the version with the most files among recent_versions().

    After a mass deletion, this is the last version that was still whole. Directories and links
    count as files, but files that were emptied do not. There must be a held version.
    """
    recent = recent_versions(parts)

    def intact(version: VersionRow) -> int:
        return version.entries - len(_emptied(parts, recent[-1].id, version.id))

    return max(recent, key=intact)


def before_deletion(parts: StoreParts) -> VersionRow | None:
    """Return the last whole version, after somebody has just deleted the live files.

    An `rm -rf` takes time, so the newest versions may already lack files. The search goes back from
    the held version, as long as each version has fewer files than the one before it. The search
    also stops at a version that was taken more than SAME_DELETION_SECONDS before the next version
    (for the held version: before now). Return None if the held version is whole.
    """
    recent, went_on_at, whole = recent_versions(parts), time.time(), None
    for later, earlier in itertools.pairwise(recent):
        if later.entries >= earlier.entries or went_on_at - later.taken_at > SAME_DELETION_SECONDS:
            break
        whole, went_on_at = earlier, later.taken_at
    return whole


def _emptied(parts: StoreParts, since: int, number: int) -> list[tuple[int, bytes, int]]:
    """Return the files that are empty in version `number`, but had content in or after `since`.

    Each item has the file's root and path, and the number of a version with its last content.
    """
    if parts.catalog.last_with_empty_file <= since:
        return []
    return parts.catalog.db.execute(
        "SELECT new.root, new.path, max(old.born) FROM entries new INDEXED BY entries_born "
        "CROSS JOIN entries old ON old.root = new.root AND old.path = new.path "
        "WHERE new.born > ?1 AND new.born <= ?2 AND new.died > ?2 AND new.kind = ?3 "
        "AND new.size = 0 AND old.died > ?1 AND old.died <= new.born AND old.kind = ?3 "
        "AND old.size > 0 GROUP BY new.id",
        (since, number, EntryKind.FILE),
    ).fetchall()


class Inodes:
    """Remembers the inode numbers of the state's largest files.

    If such a file shrinks, its inode shows whether it was truncated, which may be an accident, or
    replaced by a new file, as a scheduler does when it compacts a log.
    """

    def __init__(self, parts: StoreParts) -> None:
        self._parts = parts
        # Pairs of (version, root, path) and inode. They are needed because the catalog does not
        # know the inode of a file that was being written when a snapshot read it.
        self._known: deque[tuple[tuple[int, int, bytes], int]] = deque(maxlen=16)

    def note(self, pending: PendingVersion) -> None:
        """Remember the inodes of the changed files that have over NOTABLE_SHARE of the bytes."""
        least = int(NOTABLE_SHARE * pending.size)
        query = "SELECT root, path FROM entries WHERE born = ? AND size > ? LIMIT 4"
        for root, path in pending.db.execute(query, (pending.number, least)).fetchall():
            self._known.append(((pending.number, root, path), self._now(root, path)))

    def is_replaced(self, row: Row) -> bool:
        """Return whether the live file has got another inode since the catalog recorded `row`.

        Also return True if the old inode is not known.
        """
        sign = row.sign(self._parts.catalog.live)
        was = inode_in(sign) if sign else dict(self._known).get((row.born, row.root, row.path))
        return was != self._now(row.root, row.path)

    def _now(self, root: int, path: bytes) -> int:
        with contextlib.suppress(OSError):
            if found := self._parts.roots[root].live.stat(path):
                return found.st_ino
        return 0


class LossFinder:
    """Compares the pending version with recent_versions(), to find what was lost.

    The store must have a held version. The methods raise OSError.
    """

    def __init__(self, parts: StoreParts, pending: PendingVersion, inodes: Inodes) -> None:
        self._parts, self._pending, self._rows = parts, pending, pending.rows
        self._inodes = inodes
        self._recent = recent_versions(parts)
        self._held = self._recent[0]
        self._notable = int(NOTABLE_SHARE * self._held.size)

    def losses(self) -> Losses:
        largest = max(self._recent, key=lambda version: version.entries)
        gone = largest.entries - self._pending.entries
        return Losses(
            entries=largest.entries,
            gone=gone,
            is_top_gone=is_mass_deletion(largest.entries, gone) and self._is_top_gone(largest),
            shrunk=tuple(map(self._described, self._shrunk())),
            is_rolled_back=self._is_rolled_back(),
        )

    def lost_rows(self) -> Iterator[Row]:
        """Yield the old row of each file that is now gone or less than half as large.

        A file may be yielded once for each recent version. Files that were empty are left out.
        """
        for version in self._recent:
            for row in self._rows.only_in(version.id, self._pending.number):
                now = self._pending.at(row.root, row.path)
                if row.size and (now is None or 2 * now.size < row.size):
                    yield row

    def _is_top_gone(self, before: VersionRow) -> bool:
        top = gone = 0
        for root in range(len(self._parts.roots)):
            for row in self._rows.below(before.id, root, b""):
                now = self._pending.at(row.root, row.path)
                is_gone = now is None or now.kind != row.kind
                if is_gone and row.kind == EntryKind.DIRECTORY:
                    return True
                top, gone = top + 1, gone + is_gone
        return 2 * gone > top

    def _is_rolled_back(self) -> bool:
        """Return whether a file was replaced by an older one, as `rsync -a`, `cp -a` or `tar x` do.

        Such a file has other content and an older modification time than in the held version. A
        normal write after the clock was set back does not count.
        """
        older = self._changed("new.digest != old.digest AND new.mtime_ns < old.mtime_ns")
        for old in older:
            found = self._parts.roots[old.root].live.stat(old.path)
            # This test excludes a normal write after the clock was set back. Such a write gives
            # the file equal modification and change times. A later rename makes these two times
            # differ, but the change time is still before `old.mtime_ns`.
            if found and found.st_ctime_ns >= max(old.mtime_ns, found.st_mtime_ns + SECOND_NS):
                return True
        return False

    def _changed(self, condition: str) -> Iterator[Row]:
        """Yield the old row of each changed file that meets the SQL `condition`.

        In the condition, `old` is the file in the held version, and `new` in the pending version.
        """
        found = self._pending.db.execute(
            "SELECT new.root, new.path FROM entries new CROSS JOIN entries old "
            "ON new.root = old.root AND new.path = old.path "
            "WHERE new.born = ?1 AND old.born <= ?2 AND old.died > ?2 AND new.kind = ?3 "
            f"AND old.kind = ?3 AND {condition}",
            (self._pending.number, self._held.id, EntryKind.FILE),
        )
        for root, path in found.fetchall():
            if row := self._rows.at(self._held.id, root, path):
                yield row

    # --- Files that have shrunk ---

    def _shrunk(self) -> Iterator[Row]:
        """Yield the old row of each file that was recently emptied or cut short.

        A file that is not empty now must have had NOTABLE_SHARE of the state's bytes. It must also
        have collapsed (has_collapsed()), or have lost over half if it is a log that was growing.
        """
        for root, path, number in _emptied(self._parts, self._recent[-1].id, self._pending.number):
            if row := self._rows.at(number, root, path):
                yield row
        # Also check files that are not empty, because a busy scheduler appends to an emptied log
        # before a snapshot sees the log empty.
        halved = f"new.size > 0 AND 2 * new.size < old.size AND old.size >= {self._notable}"
        yield from filter(self._is_cut, self._changed(halved))

    def _is_cut(self, old: Row) -> bool:
        now = self._pending.at(old.root, old.path)
        query = "SELECT 1 FROM entries WHERE born <= ?1 AND died > ?1 AND kind = ?2 LIMIT 2"
        is_only = (
            len(self._pending.db.execute(query, (self._held.id, EntryKind.FILE)).fetchall()) == 1
        )
        size = now.size if now else 0
        return has_collapsed(old.size, size, is_only=is_only) or self._is_journal(old)

    def _is_journal(self, row: Row) -> bool:
        """Return whether the last known change of this file's size was an append."""
        number = self._pending.db.execute(
            "SELECT max(born) FROM entries WHERE root = ? AND path = ? AND died <= ? AND size != ?",
            (row.root, row.path, row.born, row.size),
        ).fetchone()[0]
        before = self._rows.at(number, row.root, row.path) if number else None
        return before is not None and before.size < row.size and self._begin_alike(before, row)

    def _described(self, old: Row) -> Shrunk:
        now = self._pending.at(old.root, old.path)
        return Shrunk(
            share=old.size / max(self._held.size, old.size),
            is_new=old.died > self._held.id,
            is_empty=now is None or not now.size,
            is_replaced=self._inodes.is_replaced(old),
            is_rotated=self._is_rotated(old),
        )

    def _is_rotated(self, old: Row) -> bool:
        """Return whether the file seems to have been rotated to a longer name, as a log is.

        For example, `a.log` has become `a.log.1`, `old/a.log-20300101` or `a.log.1.gz`.
        """
        name = _name_of(old)
        first = bisect_right(self._written, name, key=_name_of)
        for new in islice(self._written, first, first + MOST_COMPARED):
            if _name_of(new).startswith(name) and (
                new.path.endswith(COMPRESSED) or self._begin_alike(old, new)
            ):
                return True
        return False

    @cached_property
    def _written(self) -> list[Row]:
        """Return the pending version's recently written, non-empty files, sorted by base name."""
        rows = self._rows.only_in(self._pending.number, self._recent[-1].id)
        return sorted((row for row in rows if row.size), key=_name_of)

    def _begin_alike(self, one: Row, other: Row) -> bool:
        try:
            short, long = sorted(map(self._first_block, (one, other)), key=len)
        except GoneError:
            return False
        return bool(short) and long.startswith(short)

    def _first_block(self, row: Row) -> bytes:
        return self._parts.reader.read(row.born, BlockRef(row.root, row.path, 0))


def _name_of(row: Row) -> bytes:
    return row.path.rpartition(b"/")[2]
