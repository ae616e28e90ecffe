"""This file measures what a new version lacks. core/replication/accidents.py judges the result.

The pending version is the new version that a snapshot is making. The held version is the version
before it.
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
from hadelect.replication.files.manifest import BlockRef, Kind
from hadelect.replication.store.store_parts import MIN_KEPT_SECONDS, StoreParts

SECOND_NS = 1_000_000_000
COMPRESSED = (b".gz", b".bz2", b".xz", b".zst", b".lz4")
SAME_DELETION_SECONDS = 5.0  # A deletion that goes on is seen again within this time.
MOST_COMPARED = 20  # So many files with a longer name are compared with one that has shrunk.


def recent_versions(parts: StoreParts) -> list[VersionRow]:
    """Return the held version, followed by the versions that were current in the 10 s before it.

    The list does not reach back across a restore, an accident or another break in the lineage. A
    loss is measured against all of these versions, because one `rm -rf` may last for many versions.
    """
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
    """Return the last version before a deletion of files began. A version must be held.

    The candidates are the held version and those of the 10 s before it. The result is the one with
    the most entries, where files that were emptied do not count.
    """
    recent = recent_versions(parts)

    def intact(version: VersionRow) -> int:
        return version.entries - len(_emptied(parts, recent[-1].id, version.id))

    return max(recent, key=intact)


def before_deletion(parts: StoreParts) -> VersionRow | None:
    """Return the last version before the deletion that has just emptied the state.

    Return None if that is the held version. A version is taken to be from the middle of the
    deletion if it has fewer entries than the version before it, and the deletion went on within 5 s
    after it.
    """
    recent, went_on_at, whole = recent_versions(parts), time.time(), None
    for later, earlier in itertools.pairwise(recent):
        if later.entries >= earlier.entries or went_on_at - later.taken_at > SAME_DELETION_SECONDS:
            break
        whole, went_on_at = earlier, later.taken_at
    return whole


def _emptied(parts: StoreParts, since: int, number: int) -> list[tuple[int, bytes, int]]:
    """Return the empty files of version `number` that had content in version `since` or later.

    Each item has the root, the path, and the number of a version with the file's last content.
    """
    return parts.catalog.db.execute(
        "SELECT new.root, new.path, max(old.born) FROM entries new INDEXED BY entries_born "
        "CROSS JOIN entries old ON old.root = new.root AND old.path = new.path "
        "WHERE new.born > ?1 AND new.born <= ?2 AND new.died > ?2 AND new.kind = ?3 "
        "AND new.size = 0 AND old.died > ?1 AND old.died <= new.born AND old.kind = ?3 "
        "AND old.size > 0 GROUP BY new.id",
        (since, number, Kind.FILE),
    ).fetchall()


class Inodes:
    """Inodes remembers the inodes of large files, to tell a truncated file from a replaced one.

    The catalog does not know the inode of a file that was being written when it was read.
    """

    def __init__(self, parts: StoreParts) -> None:
        self._parts = parts
        self._known: deque[tuple[tuple[int, int, bytes], int]] = deque(maxlen=16)

    def note(self, pending: PendingVersion) -> None:
        """Remember the inode of each changed file that has over a quarter of the state's bytes.

        is_replaced() can then tell whether such a file was truncated or replaced.
        """
        least = int(NOTABLE_SHARE * pending.size)
        query = "SELECT root, path FROM entries WHERE born = ? AND size > ? LIMIT 4"
        for root, path in pending.db.execute(query, (pending.number, least)).fetchall():
            self._known.append(((pending.number, root, path), self._now(root, path)))

    def is_replaced(self, row: Row) -> bool:
        """Return whether another inode has taken the path of this file.

        Also return True if the file's old inode is not known.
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
    """A LossFinder finds the files that a new version has lost, compared with recent versions.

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
        """Yield the files that the new version lacks, or has with less than half of their size.

        The rows are those of the held version and of the versions of the 10 s before it. Files that
        were empty are left out.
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
                if is_gone and row.kind == Kind.DIRECTORY:
                    return True
                top, gone = top + 1, gone + is_gone
        return 2 * gone > top

    def _is_rolled_back(self) -> bool:
        """Return whether a file was replaced by an older one, as `rsync -a`, `cp -a` or `tar x` do.

        Such a file has other content and an older modification time, and its change time is at
        least a second after that modification time.

        A write after the clock was set back is not reported, because it sets both times alike. A
        rename after such a write is not reported either, because the change time is then still
        before the file's former modification time.
        """
        older = self._changed("new.digest != old.digest AND new.mtime_ns < old.mtime_ns")
        for old in older:
            found = self._parts.roots[old.root].live.stat(old.path)
            if found and found.st_ctime_ns >= max(old.mtime_ns, found.st_mtime_ns + SECOND_NS):
                return True
        return False

    def _changed(self, condition: str) -> Iterator[Row]:
        """Yield the held version's row of each changed file that meets `condition`.

        `condition` is SQL. In it, `old` is the file's row in the held version, and `new` is its row
        in the new version.
        """
        found = self._pending.db.execute(
            "SELECT new.root, new.path FROM entries new CROSS JOIN entries old "
            "ON new.root = old.root AND new.path = old.path "
            "WHERE new.born = ?1 AND old.born <= ?2 AND old.died > ?2 AND new.kind = ?3 "
            f"AND old.kind = ?3 AND {condition}",
            (self._pending.number, self._held.id, Kind.FILE),
        )
        for root, path in found.fetchall():
            if row := self._rows.at(self._held.id, root, path):
                yield row

    # --- Files that have shrunk ---

    def _shrunk(self) -> Iterator[Row]:
        """Yield the old row of each file that was emptied or has lost most of its length.

        A file that is not empty must have had a quarter of the state's bytes. It must have lost
        more than nine tenths of its length, or more than half if it was last appended to. The
        reason is that a busy scheduler appends to an emptied log before a snapshot sees it empty.
        """
        for root, path, number in _emptied(self._parts, self._recent[-1].id, self._pending.number):
            if row := self._rows.at(number, root, path):
                yield row
        halved = f"new.size > 0 AND 2 * new.size < old.size AND old.size >= {self._notable}"
        yield from filter(self._is_cut, self._changed(halved))

    def _is_cut(self, old: Row) -> bool:
        now = self._pending.at(old.root, old.path)
        query = "SELECT 1 FROM entries WHERE born <= ?1 AND died > ?1 AND kind = ?2 LIMIT 2"
        is_only = len(self._pending.db.execute(query, (self._held.id, Kind.FILE)).fetchall()) == 1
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
        """Return the files that are new or changed since about 10 s before the held version.

        They are the new version's rows, sorted by base name. Empty files are left out.
        """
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
