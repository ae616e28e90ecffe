"""Writes, lists and deletes saved copies, which are directories of plain files.

They lie in the store's directory:

    aside/7.42/why.json      says why and when this copy was saved
    aside/7.42/0.job_queue   is the first path in STATE_FILE, as it was in version 7.42
    aside/7.42-files/…       has live files that differed from version 7.42

A copy gets its final name only when it is complete and on disk. Only an operator deletes a copy
with an alarm. core/replication/room.py says when the other copies are deleted.
"""

import contextlib
import errno
import json
import os
import time
import uuid
from collections.abc import Callable, Generator, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import cast

import msgspec

from hadelect.core.replication.effects import Concern, Save
from hadelect.core.replication.room import Series, count_kept
from hadelect.core.replication.versions import BreakCause, break_cause
from hadelect.core.texts.pool_name import HADELECT
from hadelect.replication.files import disk
from hadelect.replication.files.blocks import DISK_PAGE, OpenFile, Reader
from hadelect.replication.files.catalog import Row, Rows, VersionRow, change_of
from hadelect.replication.files.disk import NewerError, NoRoomToSaveError, StoreError, check_format
from hadelect.replication.files.file_tree import EntryPath, Root, Tree, kind_of, mode_of
from hadelect.replication.files.manifest import (
    BLOCK,
    DIGEST,
    RUN,
    ZERO_DIGEST,
    BlockRef,
    EntryChange,
    EntryKind,
    digests_of,
    length_of,
)
from hadelect.replication.files.meter import Meter
from hadelect.replication.store import json_files
from hadelect.replication.store.restorations import Position, position_of
from hadelect.system.paths import exists

WHY = "why.json"
# The format of why.json. Readers ignore unknown keys. A file without `format` has format 1.
FORMAT = 1
PARTIAL = ".partial"
DISCARDED = ".discarded-"  # The prefix of a copy that another thread is deleting.
PREFIXES = {Series.DRILL: "drill-", Series.PRECAUTION: "precaution-"}
LOADED, FETCHED = "backup-", "fetched-"  # The prefixes of temporary copies.
# A temporary copy is in this directory until it is verified. It lies beside the saved copies.
INCOMING = "incoming"


@dataclass(frozen=True, slots=True)
class SavedCopy:
    name: str  # The argument of `hadelect state restore` and `hadelect state forget`.
    path: Path
    because: str
    taken_at: float
    concern: Concern = Concern.KEPT  # Earlier releases did not record it.
    digest: str = ""  # The version's digest if the copy is of a version, or else empty.
    size: int = 0  # About the disk space in bytes. Earlier releases did not record it.
    # The cause of the break that replaced the saved state, if that is known.
    cause: BreakCause | None = None
    # Known only if the copy is of a version, and release 0.5.0 or later has saved the copy.
    position: Position = field(default_factory=Position)
    is_left_behind: bool = False  # As in Save. Up to 0.8.0, only the concern LEFTOVER says so.

    @property
    def alarms(self) -> bool:
        return self.concern is Concern.ALARM

    @property
    def is_reported(self) -> bool:
        """Return whether the pool's status names this copy, with an alarm or in a note."""
        return self.alarms or self.is_left_behind or self.concern is Concern.LEFTOVER

    @property
    def series(self) -> Series | None:
        if self.concern is not Concern.KEPT:
            return Series.LEFTOVER if self.concern is Concern.LEFTOVER else None
        return next((one for one, prefix in PREFIXES.items() if self.name.startswith(prefix)), None)

    @property
    def is_temporary(self) -> bool:
        """Return whether a restore has brought this copy here from a file or from a peer."""
        return not self.alarms and self.name.startswith((LOADED, FETCHED))

    def is_named(self, name: str) -> bool:
        return name.rstrip("/") in {self.name, str(self.path)}


# --- What is copied ---

type Fill = Callable[[int], None]  # Writes a file's content to an open descriptor.


@dataclass(frozen=True, slots=True)
class CopySource:
    name: str
    size: int  # About how many bytes the saved copy will take.
    entries: Iterable[tuple[EntryChange, Fill]]  # Each directory comes before its content.
    digest: str = ""
    count: int = 0  # The number of entries.
    position: Position = field(default_factory=Position)
    taken_at: float = 0.0  # In seconds since 1970. With 0, the copy gets the time of its saving.


def files_in(trees: list[Tree], name: str) -> CopySource:
    """Return the input for a saved copy of `trees`, one tree for each root. Raises OSError."""
    sizes = [found.st_blocks * 512 for tree in trees for _, found in tree.walk()]
    return CopySource(name, sum(sizes), entries_in(trees), count=len(sizes))


def some_files_in(trees: list[Tree], name: str, paths: Iterable[EntryPath]) -> CopySource:
    """Like files_in(), but with only these entries, and the directories above them."""
    wanted = set[EntryPath]()
    for root, path in paths:
        names = path.split(b"/")
        wanted.update((root, b"/".join(names[:count])) for count in range(len(names) + 1))
    every = ((root, path, trees[root].stat(path)) for root, path in sorted(wanted))
    there = [(root, path, found) for root, path, found in every if found and kind_of(found)]
    entries = (
        (entry_of(root, trees[root], path, found), partial(_copy_file, trees[root], path))
        for root, path, found in there
    )
    size = sum(found.st_blocks * 512 for _, _, found in there)
    return CopySource(name, size, entries, count=len(there))


def entries_in(trees: list[Tree]) -> Iterator[tuple[EntryChange, Fill]]:
    return (one for index, tree in enumerate(trees) for one in _entries_of(index, tree))


def bytes_on_disk(tree: Tree, path: bytes) -> int:
    """Return the disk space that the entry at `path` takes, or 0 if stat() fails."""
    with contextlib.suppress(OSError):
        if found := tree.stat(path):
            return found.st_blocks * 512
    return 0


def _entries_of(root: int, tree: Tree) -> Iterator[tuple[EntryChange, Fill]]:
    for path, found in tree.walk():
        if kind_of(found) is not None:
            yield entry_of(root, tree, path, found), partial(_copy_file, tree, path)


def entry_of(root: int, tree: Tree, path: bytes, found: os.stat_result) -> EntryChange:
    """Describe the file, directory or link whose lstat() is `found`, without its size."""
    kind, place = kind_of(found), tree.place(path)
    assert kind is not None
    target, mode = b"", 0
    if kind is EntryKind.SYMLINK:
        target = os.readlink(place.name, dir_fd=place.directory)
    else:
        mode = mode_of(found, f"/proc/self/fd/{place.directory}/{os.fsdecode(place.name)}")
    owner = found.st_uid, found.st_gid
    return EntryChange(root, path, kind, mode, *owner, 0, found.st_mtime_ns, target)


def _copy_file(tree: Tree, path: bytes, into: int) -> None:
    with tree.path_in_errors(path):
        source = tree.open(path, disk.READ)
    try:
        if disk.clone(source, into, 0, 0):
            return
        size = os.fstat(source).st_size
        for at, length in _pieces_with_data(source, size):
            if data := os.pread(source, length, at):
                disk.fill(into, data, at)
        disk.extend(into, size)
    finally:
        os.close(source)


def _pieces_with_data(fd: int, size: int) -> Iterator[tuple[int, int]]:
    """Yield offset and length of the file's data in pieces of up to RUN blocks, skipping holes."""
    end = 0
    while end < size:
        try:
            start = os.lseek(fd, end, os.SEEK_DATA)
            end = min(size, os.lseek(fd, start, os.SEEK_HOLE))
        except OSError as error:
            if error.errno != errno.ENXIO:  # ENXIO means that only a hole follows.
                raise
            return
        yield from ((at, min(RUN * BLOCK, end - at)) for at in range(start, end, RUN * BLOCK))


def kept_version(reader: Reader, version: VersionRow) -> CopySource:
    """Return the input for a saved copy of this stored version.

    The content is read and verified only when the copy is written. That raises GoneError if this
    disk has lost a part of the content.
    """
    rows, number = reader.rows, version.id
    size = sum(room_for(rows, number, row) for row in rows.of(number))
    entries = (
        (change_of(row), partial(write_file, reader, number, row)) for row in rows.of(number)
    )
    taken, position = version.lineage.version, position_of(version.lineage, version.entries)
    return CopySource(str(taken), size, entries, taken.digest, version.entries, position)


def room_for(rows: Rows, number: int, row: Row) -> int:
    """Return about how many bytes an entry of version `number` takes on disk, without its holes."""
    size = row.size
    if size > RUN * BLOCK:
        size = sum(length_of(ref, row.size) for ref, _ in _runs_with_data(rows, number, row))
    return DISK_PAGE if row.kind == EntryKind.DIRECTORY else -(-size // DISK_PAGE) * DISK_PAGE


def _runs_with_data(rows: Rows, number: int, row: Row) -> Iterator[tuple[BlockRef, bytes]]:
    """Yield a file's ranges of blocks with their digests, except ranges that have only zeros."""
    for start, digests in rows.digests(row.file, number):
        for at in range(0, len(digests), RUN * DIGEST):
            wanted = digests[at : at + RUN * DIGEST]
            count = len(wanted) // DIGEST
            if wanted != ZERO_DIGEST * count:
                yield BlockRef(row.root, row.path, start + at // DIGEST, count), wanted


def write_file(reader: Reader, number: int, row: Row, into: int) -> None:
    """Write the content that the file `row` has in version `number` to the empty file `into`.

    Blocks that the live file still has are reflinked, if the file system supports that. Raises
    GoneError and OSError.
    """
    if small := reader.small_file(row, reader.roots[row.root].live):
        disk.write(into, small, 0)
        return
    for ref, wanted in _runs_with_data(reader.rows, number, row):
        data, is_there = reader.read_and_clone(ref, row.size, into)
        if digests_of(data) != wanted:
            data, is_there = reader.read(number, ref), False
        if not is_there:
            disk.fill(into, data, ref.index * BLOCK)
    disk.extend(into, row.size)


def has_entry(tree: Tree, rows: Rows, number: int, row: Row) -> bool:
    """Return whether the file tree has the entry `row` with its content of version `number`.

    Mode, owner and time are not compared. Raises OSError.
    """
    found = tree.stat(row.path)
    if found is None or kind_of(found) != row.kind:
        return False
    if row.kind == EntryKind.SYMLINK:
        place = tree.place(row.path)
        return os.readlink(place.name, dir_fd=place.directory) == row.target
    if row.kind == EntryKind.DIRECTORY:
        return True
    with contextlib.closing(OpenFile()) as file:
        return found.st_size == row.size and all(
            digests_of(file.read(tree, row.path, ref.index * BLOCK, ref.count * BLOCK)) == wanted
            for ref, wanted in _runs_with_data(rows, number, row)
        )


# --- The directory of saved copies ---


class SavedCopies:
    def __init__(self, directory: Path, roots: list[Root], meter: Meter) -> None:
        """Open or create the directory, and remove what was left half written or half deleted."""
        directory.mkdir(mode=0o700, exist_ok=True)
        self.path = directory
        # Room (room.py) replaces this by a function that frees disk space for a new copy.
        self.make_room: Callable[[CopySource], None] = lambda _: None
        self._meter = meter
        self._names = [f"{index}.{root.path.name}" for index, root in enumerate(roots)]
        self._fd = os.open(directory, disk.DIRECTORY)
        self._remove_partial()
        for path in directory.glob(f"{DISCARDED}*"):
            _remove(path)

    def close(self) -> None:
        os.close(self._fd)

    def is_replaced(self) -> bool:
        return disk.is_replaced(self._fd, self.path)

    def all(self) -> list[SavedCopy]:
        """Return all saved copies, oldest first."""
        paths = (
            one for one in self.path.iterdir() if not one.name.startswith((PARTIAL, DISCARDED))
        )
        found = map(_read_saved_copy, paths)
        return sorted(found, key=lambda copy: (copy.taken_at, copy.name))

    def named(self, name: str) -> SavedCopy:
        """Return the saved copy with this name or path. Raises StoreError if there is none."""
        for copy in self.all():
            if copy.is_named(name):
                return copy
        shown = disk.printable(name[:200])
        raise StoreError(f"there is no saved copy {shown} here: see `{HADELECT} state list`")

    @contextlib.contextmanager
    def trees_of(self, path: Path) -> Iterator[list[Tree]]:
        """Open the saved copy at `path`, and give one file tree for each path in STATE_FILE."""
        fd = os.open(path, disk.DIRECTORY)
        trees = [Tree(fd, path / name) for name in self._names]
        try:
            yield trees
        finally:
            for tree in trees:
                tree.forget()
            os.close(fd)

    def holds(self, copy: SavedCopy, rows: Rows, number: int) -> bool:
        """Return whether the saved copy has exactly the names and contents of version `number`.

        The whole copy is read for this. The digest in its why.json is no proof, because an
        administrator may have moved a file out of the copy.
        """
        try:
            with self.trees_of(copy.path) as trees:
                entries = sum(1 for tree in trees for _ in tree.walk())
                return entries == sum(1 for _ in rows.of(number)) and all(
                    has_entry(trees[row.root], rows, number, row) for row in rows.of(number)
                )
        except OSError:
            return False

    def room_taken(self, copy: SavedCopy) -> tuple[int, int]:
        """Return how many bytes and inodes a saved copy takes.

        If the copy cannot be read, return the size that was recorded when it was made.
        """
        with contextlib.suppress(OSError), self.trees_of(copy.path) as trees:
            files = files_in(trees, copy.name)
            return files.size, files.count
        return copy.size, 0

    def save(self, source: CopySource, how: Save, cause: BreakCause | None = None) -> SavedCopy:
        """Write a new saved copy of `source`, sync it to disk, and return its description.

        Raises NoRoomToSaveError, GoneError or OSError, and then leaves no partial copy behind.
        """
        return _result_of(self.steps(source, how, cause))

    def steps(
        self, source: CopySource, how: Save, cause: BreakCause | None
    ) -> Generator[None, None, SavedCopy]:
        """Work like save(), but yield after each entry, so that other work can run.

        If the steps are not taken to their end, the partial copy stays.
        """
        self.make_room(source)
        self._remove_partial()
        try:
            yield from self._write_partial(source, how, cause)
            name = self._free_name(source.name)
            disk.move(self._fd, PARTIAL.encode(), os.fsencode(name))
        except Exception as error:
            self._remove_partial()
            if isinstance(error, OSError) and error.errno in {errno.ENOSPC, errno.EDQUOT}:
                raise self._no_room(source, str(error.strerror)) from error
            raise
        disk.sync(self._fd)
        return _read_saved_copy(self.path / name)

    def _no_room(self, source: CopySource, why: str) -> NoRoomToSaveError:
        return NoRoomToSaveError(f"{source.name} cannot be saved in {self.path} ({why})")

    def _write_partial(
        self, source: CopySource, how: Save, cause: BreakCause | None
    ) -> Iterator[None]:
        disk.make_directory(self._fd, PARTIAL.encode())
        with self.trees_of(self.path / PARTIAL) as trees:
            directories = []
            for entry, fill in source.entries:
                _make(trees[entry.root], entry, fill)
                self._meter.files += 1
                yield
                if entry.kind is not EntryKind.DIRECTORY:
                    continue
                if disk.may_set_mode_early(entry.mode):
                    fd = trees[entry.root].directory(entry.path)
                    disk.set_mode(fd, entry.mode, entry.uid, entry.gid)
                else:
                    directories.append(entry)
            for entry in reversed(directories):
                fd = trees[entry.root].directory(entry.path)
                disk.set_mode(fd, entry.mode, entry.uid, entry.gid)
            taken_at = source.taken_at or time.time()
            why = {"format": FORMAT, "because": how.because, "taken_at": taken_at}
            why |= {"concern": how.concern.value, "digest": source.digest}
            why |= {"bytes": source.size, "cause": cause.value if cause else ""}
            why |= {"position": msgspec.to_builtins(source.position)}
            why |= {"left_behind": True} if how.is_left_behind else {}
            fd = disk.create(trees[0].top.directory, WHY.encode())
            try:
                disk.write(fd, json.dumps(why).encode(), 0)
                disk.sync_all(fd)
            finally:
                os.close(fd)

    def update_draft(self, draft: SavedCopy, live: list[Tree], paths: set[EntryPath]) -> None:
        """Make the draft equal to the `live` files at these paths, and sync it. Raises OSError."""
        with self.trees_of(draft.path) as trees:
            for root, path in sorted(paths):
                _update(trees[root], live[root], root, path)
            disk.sync_all(trees[0].top.directory)

    def take_draft(self, draft: SavedCopy) -> SavedCopy:
        """Move a complete copy here from another directory of the store. Raises OSError."""
        disk.step("move")
        path = draft.path.rename(self.path / self._free_name(draft.name))
        disk.sync(self._fd)
        return _read_saved_copy(path)

    def _free_name(self, wanted: str) -> str:
        name, again = wanted, 1
        while exists(self.path / name):
            again += 1
            name = f"{wanted}-{again}"
        return name

    def forget(self, name: str) -> None:
        """Delete the saved copy with this name. Raises StoreError if there is none, and OSError."""
        self.discard(name)()

    def discard(self, name: str) -> Callable[[], None]:
        """Begin like forget(), and return the slow rest of the work, which any thread may do."""
        path = self.path / f"{DISCARDED}{uuid.uuid4().hex}"
        disk.move(self._fd, os.fsencode(self.named(name).name), os.fsencode(path.name))
        disk.sync(self._fd)
        return partial(_remove, path)

    def end_alarm(self, copy: SavedCopy, because: str) -> bool:
        """Keep the copy without its alarm or note, and return whether that worked. Raises OSError.

        Nothing is done if the copy is gone or has changed, or if a newer release has saved it.
        """
        if copy not in self.all():
            return False
        why = {"format": FORMAT, "taken_at": copy.taken_at}
        try:
            stored = json.loads((copy.path / WHY).read_text())
            check_format(copy.path / WHY, stored, FORMAT)
            why |= stored
        except NewerError:
            return False
        except FileNotFoundError, ValueError, TypeError:
            pass  # An unreadable why.json has caused the alarm, so the file is replaced.
        why.pop("left_behind", None)
        ended = {"concern": Concern.KEPT.value, "because": f"{copy.because}; {because}"}
        json_files.write(copy.path / WHY, why | ended)
        return True

    def forget_surplus(self, latest: list[SavedCopy]) -> None:
        for copy in self.surplus(latest):
            self.forget(copy.name)

    def surplus(self, latest: list[SavedCopy], coming: Iterable[SavedCopy] = ()) -> list[SavedCopy]:
        """Return the older routine saved copies, such as those of drills and normal failovers.

        The newest copies of each kind stay, and so do all copies with an alarm. The copies in
        `latest` count as the newest, even if the clock was set back before they were made. The
        copies in `coming` are still in another directory, and are newer than all others.
        """
        copies = [*coming, *sorted(self.all(), key=lambda copy: copy in latest)[::-1]]
        found = []
        for series in Series:
            alike = [copy for copy in copies if copy.series is series]
            found += alike[count_kept(series, [copy.size for copy in alike]) :]
        return found

    def _remove_partial(self) -> None:
        disk.remove_tree(self._fd, PARTIAL.encode())


def _remove(path: Path) -> None:
    fd = os.open(path.parent, disk.DIRECTORY)
    try:
        disk.remove_tree(fd, os.fsencode(path.name))
    finally:
        os.close(fd)


def _result_of[T](steps: Generator[None, None, T]) -> T:
    try:
        while True:
            next(steps)
    except StopIteration as end:
        return cast("T", end.value)


def _make(tree: Tree, entry: EntryChange, fill: Fill) -> None:
    place = tree.place(entry.path)
    if entry.kind is EntryKind.DIRECTORY:
        disk.make_directory(place.directory, place.name)
    elif entry.kind is EntryKind.SYMLINK:
        disk.make_link(place.directory, place.name, entry.target)
        disk.set_link_owner(place.directory, place.name, entry.uid, entry.gid)
    else:
        fd = disk.create(place.directory, place.name)
        try:
            fill(fd)
            disk.set_mode(fd, entry.mode, entry.uid, entry.gid)
            disk.set_time(fd, entry.mtime_ns)
        finally:
            os.close(fd)


def _update(tree: Tree, live: Tree, root: int, path: bytes) -> None:
    old, found = tree.stat(path), live.stat(path)
    kind = kind_of(found) if found is not None else None
    stays = old is not None and kind_of(old) is kind is EntryKind.DIRECTORY
    if old is not None and not stays:
        place = tree.place(path)
        disk.remove_tree(place.directory, place.name)
    if found is None or kind is None:
        return
    entry = entry_of(root, live, path, found)
    if not stays:
        _make(tree, entry, partial(_copy_file, live, path))
    if kind is EntryKind.DIRECTORY:
        disk.set_mode(tree.directory(path), entry.mode, entry.uid, entry.gid)


def _read_saved_copy(path: Path) -> SavedCopy:
    """Return the description of the saved copy at `path`, from its why.json.

    If that file cannot be read, the copy gets an alarm, because nobody knows what it contains.
    """
    try:
        why = json.loads((path / WHY).read_text())
        check_format(path / WHY, why, FORMAT)
        concern, digest = Concern(why.get("concern", "kept")), str(why.get("digest", ""))
        because, at, size = str(why["because"]), float(why["taken_at"]), int(why.get("bytes", 0))
        cause = break_cause(why["cause"]) if why.get("cause") else None
        position = msgspec.convert(why.get("position", {}), Position)
        is_left = bool(why.get("left_behind"))
        return SavedCopy(
            path.name, path, because, at, concern, digest, size, cause, position, is_left
        )
    except NewerError as error:
        because = str(error)
    except OSError, ValueError, KeyError, TypeError, AttributeError, msgspec.ValidationError:
        because = f"{WHY} cannot be read"
    return SavedCopy(path.name, path, because, path.lstat().st_mtime, Concern.ALARM)
