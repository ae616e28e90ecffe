"""Replaces the live files by a received, restored or repaired version, and keeps copies aside."""

import contextlib
import fcntl
import json
import os
import stat
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from hadelect.core.versions import Line
from hadelect.replication import disk
from hadelect.replication.catalog import Catalog, Draft, Row, Rows, VersionRow
from hadelect.replication.disk import GoneError, LockedError, NewerError, StoreError, check_format
from hadelect.replication.file_tree import Root, Tree, kind_of, signature
from hadelect.replication.manifest import DIGEST, BlockRef, Kind
from hadelect.replication.shadow import Fill, Shadow
from hadelect.replication.snapshot import LineOf
from hadelect.replication.store_parts import StoreParts
from hadelect.supervisor import state_lock

# --- The switch: live files and shadow change places, under the lock ---
#
# Law 1: what will be exchanged is in the catalog before the first exchange; the next use of the
#        store ends a switch that was interrupted. Each root is old or new at every instant.
# Law 2: nothing is exchanged while a controllee holds the lock.
# Law 3: if a part of the new version was lost meanwhile, all roots are the old one again.


# For each root, the inode that will be live; None if the version has no such root.
Plan = list[int | None]


@contextmanager
def exclusive_lock(path: Path) -> Iterator[None]:
    """Holds the lock exclusively. Raises LockedError."""
    fd = state_lock.open_lock(str(path))
    try:
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise LockedError(
                f"a controllee runs ({path} is held): nothing is installed under it; "
                "stop it or hand over first"
            ) from None
        yield
    finally:
        os.close(fd)


def _inode(tree: Tree) -> int | None:
    found = tree.stat(b"")
    return found.st_ino if found is not None else None


def _is_in_place(root: Root, inode: int | None) -> bool:
    return _inode(root.live) == inode


def _is_lost(root: Root, inode: int | None) -> bool:
    """Whether the planned inode is on neither side, and another one is live."""
    live = _inode(root.live)
    return live is not None and inode is not None and inode not in {live, _inode(root.shadow)}


def _exchange(root: Root) -> None:
    """Swap live tree and shadow; one of them may be missing."""
    live, shadow = _inode(root.live), _inode(root.shadow)
    one, other = root.live.top.name, root.shadow.top.name
    if live is not None and shadow is not None:
        disk.exchange(root.parent, one, other)
    elif live is not None:
        disk.move(root.parent, one, other)
    elif shadow is not None:
        disk.move(root.parent, other, one)


def _gone(root: Root) -> GoneError:
    return GoneError(f"the shadow of {root.path} is gone: fetched again")


class Switch:
    def __init__(self, catalog: Catalog, roots: list[Root]) -> None:
        self.catalog = catalog
        self.rows = Rows(catalog)
        self.roots = roots

    def plan(self) -> Plan:
        """Record that the shadow will become live; within a transaction. Raises GoneError."""
        number = self.catalog.shadow_number
        plan = [self._planned(number, index) for index in range(len(self.roots))]
        self.catalog.put("switching", json.dumps(plan))
        return plan

    def recover(self, lock: Path) -> None:
        """Finish an interrupted switch. Raises LockedError if a controllee prevents that."""
        noted = self.catalog.get("switching")
        if noted is None:
            return
        plan = json.loads(noted)
        if all(map(_is_in_place, self.roots, plan)):
            self.carry_out(plan)
            return
        with exclusive_lock(lock), contextlib.suppress(GoneError):
            self.carry_out(plan)

    def _planned(self, number: int, index: int) -> int | None:
        """The inode that will be live; None: the version has no such root."""
        if self.rows.at(number, index, b"") is None:
            return None
        found = self.roots[index].shadow.stat(b"")
        if found is None:
            raise _gone(self.roots[index])
        return found.st_ino

    def carry_out(self, plan: Plan) -> None:
        """Raises GoneError after a rollback, if a root is lost. After OSError, call recover()."""
        for root, inode in zip(self.roots, plan, strict=True):
            root.forget()
            if not _is_in_place(root, inode) and _inode(root.shadow) == inode:
                _exchange(root)
            disk.sync(root.parent)
        pairs = zip(self.roots, plan, strict=True)
        if lost := [root for root, inode in pairs if _is_lost(root, inode)]:
            self._roll_back(plan)
            raise _gone(lost[0])
        with self.catalog.transaction():
            side = 1 - self.catalog.live
            self._doubt_our_own()
            self.catalog.put("live", side)
            self.catalog.put("switching", None)
            for index, root in enumerate(self.roots):
                self._update_signatures(index, root, side)

    def _doubt_our_own(self) -> None:
        """Mark the files as doubtful that our own controllee wrote, as they become the shadow.

        They may differ from our last version without a new signature, for example by mapped memory.
        """
        number = self.catalog.live_number
        taken = self.catalog.version(number)
        if taken is not None and taken.line.store == self.catalog.number:
            self.catalog.db.execute(
                "INSERT OR IGNORE INTO doubtful SELECT root, path FROM entries "
                "WHERE kind = ? AND born <= ? AND died > ?",
                (Kind.FILE, number, number),
            )

    def _roll_back(self, plan: Plan) -> None:
        for root, inode in zip(self.roots, plan, strict=True):
            root.forget()
            if _is_in_place(root, inode) and _inode(root.shadow) is not None:
                _exchange(root)
            disk.sync(root.parent)
        with self.catalog.transaction():
            self.catalog.lose_shadow()
            self.catalog.put("switching", None)

    def _update_signatures(self, index: int, root: Root, side: int) -> None:
        """Update the signatures of a root that is a file: the exchange changed its ctime."""
        for tree, its_side in ((root.live, side), (root.shadow, 1 - side)):
            row = self.rows.at(self.catalog.version_of(its_side), index, b"")
            found = tree.stat(b"")
            was = row.sign(its_side) if row is not None else None
            if row is None or found is None or was is None or not stat.S_ISREG(found.st_mode):
                continue
            now = signature(found)
            if now[:16] + now[24:] == was[:16] + was[24:]:  # All but the ctime.
                query = f"UPDATE entries SET sign{its_side} = ? WHERE id = ?"
                self.catalog.db.execute(query, (now, row.id))


# --- Restore an old version; repair the one that is held ---


def restore_version(parts: StoreParts, old: VersionRow, line_of: LineOf) -> Line:
    """Make `old` live as a new version. The caller holds the lock. Raises GoneError, OSError."""
    with parts.catalog.transaction():
        draft = Draft(parts.catalog)
        draft.back_to(old.id)
        line = line_of(draft.digest())
        draft.set_line(line)
        shadow = _prepare_shadow(parts, draft.number)
    _patch_and_switch(parts, shadow, old.id)
    return line


def repair_version(parts: StoreParts, held: VersionRow) -> None:
    """Rebuild the held version from the shadow, the packs and the live files.

    A newer received version is given up, because it occupies the shadow.
    """
    if parts.catalog.shadow_number > held.id:
        with parts.catalog.transaction():
            parts.catalog.lose_shadow()
        for number in parts.catalog.unfinished():
            parts.abandon(number)
    with parts.catalog.transaction():
        shadow = _prepare_shadow(parts, held.id)
    _patch_and_switch(parts, shadow, held.id)


def _prepare_shadow(parts: StoreParts, number: int) -> Shadow:
    parts.reader.forget()
    shadow = Shadow(parts.catalog, parts.roots, number)
    shadow.survey()
    shadow.preserve(parts.packs)
    return shadow


def _patch_and_switch(parts: StoreParts, shadow: Shadow, source: int) -> None:
    shadow.patch(_blocks_of(parts, source))
    switch = Switch(parts.catalog, parts.roots)
    with parts.catalog.transaction():  # After a crash it is either switched in or abandoned.
        shadow.finish()
        parts.catalog.finish(shadow.number, (shadow.side,))
        plan = switch.plan()
    parts.reader.forget()
    switch.carry_out(plan)


def _blocks_of(parts: StoreParts, source: int) -> Fill:
    def fill(row: Row, first: int, wanted: bytes, _: int) -> Iterator[tuple[int, bytes]]:
        parts.reader.forget_files()
        ref = BlockRef(row.root, row.path, first, len(wanted) // DIGEST)
        yield first, parts.reader.read(source, ref)

    return fill


# --- Copies kept aside ---
#
# Copies of state that was replaced and has writes of its own: plain files below aside/.
#
# They are for operators, and only an operator deletes them.
#
#     aside/7.42/why.json      what it is
#     aside/7.42/0.job_queue   the first of STATE_FILE, as it was
#
# Law 1: a copy that has its final name is whole and on disk.

WHY = "why.json"
ASIDE_FORMAT = 1  # Of why.json. A file without `format` has format 1.
PARTIAL = ".partial"
COPY_BYTES = 1 << 20


@dataclass(frozen=True, slots=True)
class AsideCopy:
    """A copy of live files that were replaced by a version without their changes."""

    name: str  # "7.42", "7.42-2", "none"; what `hadelect state forget` takes.
    path: Path
    because: str
    taken_at: float


class AsideCopies:
    def __init__(self, directory: Path) -> None:
        """Removes a copy that was interrupted."""
        directory.mkdir(mode=0o700, exist_ok=True)
        self.path = directory
        self._fd = os.open(directory, disk.DIRECTORY)
        disk.remove_tree(self._fd, PARTIAL.encode())

    def close(self) -> None:
        os.close(self._fd)

    def keep(self, version: str, roots: list[Root], because: str) -> Path:
        """Copy the live files aside and return the directory. Raises OSError."""
        disk.remove_tree(self._fd, PARTIAL.encode())
        disk.make_directory(self._fd, PARTIAL.encode())
        fd = disk.open_directory(self._fd, PARTIAL.encode())
        try:
            for index, root in enumerate(roots):
                _copy_entry(root.live.top.directory, root.live.top.name, fd, b"%d." % index)
            why = {"format": ASIDE_FORMAT, "because": because, "taken_at": time.time()}
            written = disk.create(fd, WHY.encode())
            try:
                disk.write(written, json.dumps(why).encode(), 0)
            finally:
                os.close(written)
            disk.sync_all(fd)
        finally:
            os.close(fd)
        name = self._free_name(version)
        disk.move(self._fd, PARTIAL.encode(), os.fsencode(name))
        disk.sync(self._fd)
        return self.path / name

    def _free_name(self, version: str) -> str:
        name, again = version, 1
        while (self.path / name).exists():
            again += 1
            name = f"{version}-{again}"
        return name

    def all(self) -> list[AsideCopy]:
        """Oldest first."""
        found = []
        for path in self.path.iterdir():
            if path.name == PARTIAL:
                continue
            try:
                why = json.loads((path / WHY).read_text())
                check_format(path / WHY, why, ASIDE_FORMAT)
                because, taken_at = str(why["because"]), float(why["taken_at"])
            except NewerError as error:
                because, taken_at = str(error), path.lstat().st_mtime
            except (OSError, ValueError, KeyError, TypeError):
                because, taken_at = f"{WHY} cannot be read", path.lstat().st_mtime
            found.append(AsideCopy(path.name, path, because, taken_at))
        return sorted(found, key=lambda aside: (aside.taken_at, aside.name))

    def forget(self, name: str) -> None:
        if name not in {aside.name for aside in self.all()}:
            raise StoreError(f"there is no copy {name!r} aside: see `hadelect state list`")
        disk.remove_tree(self._fd, PARTIAL.encode())
        disk.move(self._fd, os.fsencode(name), PARTIAL.encode())
        disk.sync(self._fd)
        disk.remove_tree(self._fd, PARTIAL.encode())


def _copy_entry(source: int, name: bytes, target: int, prefix: bytes = b"") -> None:
    """Copy a file, link or directory tree. Missing entries and other kinds are skipped."""
    try:
        found = os.stat(name, dir_fd=source, follow_symlinks=False)
    except FileNotFoundError:
        return
    new = prefix + name
    if kind_of(found) is None:
        return
    if stat.S_ISLNK(found.st_mode):
        disk.make_link(target, new, os.fsencode(os.readlink(name, dir_fd=source)))
        disk.set_link_owner(target, new, found.st_uid, found.st_gid)
        return
    if stat.S_ISDIR(found.st_mode):
        disk.make_directory(target, new)
        made, read = disk.open_directory(target, new), disk.open_directory(source, name)
    else:
        made, read = disk.create(target, new), os.open(name, disk.READ, dir_fd=source)
    try:
        if stat.S_ISDIR(found.st_mode):
            for child in os.listdir(read):  # noqa: PTH208 - of a descriptor
                _copy_entry(read, os.fsencode(child), made)
        else:
            _copy_content(read, made)
        disk.set_mode(made, stat.S_IMODE(found.st_mode), found.st_uid, found.st_gid)
        disk.set_time(made, found.st_mtime_ns)
    finally:
        os.close(made)
        os.close(read)


def _copy_content(read: int, made: int) -> None:
    at = 0
    if disk.clone(read, made, 0, 0):
        return
    while data := os.pread(read, COPY_BYTES, at):
        disk.write(made, data, at)
        at += len(data)
