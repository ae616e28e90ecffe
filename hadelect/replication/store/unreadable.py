"""Keeps the replaced files that a daemon without root may not read.

No version and no saved copy can contain such a file. After a switch it lies in the second copy,
whose next update would destroy it. A rename needs no right to read, so the file is moved to a
directory beside its root. The saved copies are no place for it: they may be on another disk.
"""

import contextlib
import os
import stat
from collections.abc import Iterable, Iterator
from itertools import count
from pathlib import Path

from hadelect.replication.files import disk
from hadelect.replication.files.catalog import Row
from hadelect.replication.files.file_tree import (
    Root,
    Tree,
    TreeScan,
    View,
    parent_of,
    too_long,
)
from hadelect.replication.store.store_parts import StoreParts
from hadelect.replication.watching.watches import Paths
from hadelect.system import proc

_READS_ALL = 0b110  # CAP_DAC_OVERRIDE and CAP_DAC_READ_SEARCH
_READ_AND_ENTER = stat.S_IRUSR | stat.S_IXUSR


def set_aside(parts: StoreParts) -> None:
    """Move the changed, unreadable entries out of the files that were just replaced.

    Call this after the exchange, and before the catalog records the exchange, so that it is
    repeated after a crash. Raises OSError.
    """
    if int(proc.status("thread-self", "CapEff")[0], 16) & _READS_ALL:
        return
    catalog, written = parts.catalog, parts.watches.since_survey()
    for index, root in enumerate(parts.roots):
        # Unlike `root.second_copy`, this tree changes no modes.
        tree = Tree(root.parent, root.second_copy_path)
        try:
            view = View(parts.reader.rows, catalog.live_number, catalog.live, index, tree)
            if paths := sorted(set(_unreadable(view, written))):
                _move_all(root, paths)
        finally:
            tree.forget()
            root.forget()


def warning(roots: Iterable[Path]) -> str:
    """Return a warning that names what is set aside beside these roots, or ""."""
    found: list[Path] = []
    for root in roots:
        with contextlib.suppress(OSError):
            found += (one for one in root.parent.iterdir() if one.name.startswith(_prefix(root)))
    places = ", ".join(disk.printable(str(place)) for place in sorted(found))
    return places and (
        f"files that the replication daemon may not read were replaced, and are kept in {places};"
        " delete them when you no longer need them"
    )


def _unreadable(view: View, written: Paths) -> Iterator[bytes]:
    scan = TreeScan(view)
    for entry in scan.among(written):
        if entry.stat is not None and _is_changed_file(entry.stat, entry.row):
            place = view.tree.place(entry.path)
            if not disk.has_access(place.directory, place.name, os.R_OK):
                yield entry.path
    for denied in (path for path in scan.unreadable if not too_long(path)):
        path = _locked_directory(view.tree, denied)
        row = view.rows.at(view.number, view.root, path)
        # A leader with root can send a directory that even its owner may not read.
        if row is None or row.mode & _READ_AND_ENTER == _READ_AND_ENTER:
            yield path


def _is_changed_file(found: os.stat_result, row: Row | None) -> bool:
    is_same = row is not None and (row.size, row.mtime_ns) == (found.st_size, found.st_mtime_ns)
    return stat.S_ISREG(found.st_mode) and not is_same


def _locked_directory(tree: Tree, path: bytes) -> bytes:
    """Return `path`, or the directory above it that keeps this process from reaching `path`."""
    while path:
        with contextlib.suppress(PermissionError):
            tree.stat(path)
            break
        path = parent_of(path)
    return path


def _move_all(root: Root, paths: list[bytes]) -> None:
    # The whole second copy can always be renamed, as the exchange has shown. But it must then be
    # built anew, so that is the last resort.
    if b"" in paths or not _move_each(root, paths):
        place = _free_place(root)
        disk.move(root.parent, root.second_copy.top.name, os.fsencode(place.name))
    disk.sync_all(root.parent)


def _move_each(root: Root, paths: list[bytes]) -> bool:
    """Return False if an entry cannot be moved, such as a directory that we may not write."""
    place, moved = _free_place(root), 0
    with contextlib.suppress(OSError):
        disk.make_directory(root.parent, os.fsencode(place.name))
        for path in map(os.fsdecode, paths):
            (place / path).parent.mkdir(parents=True, exist_ok=True)
            disk.step("move")
            (root.second_copy_path / path).rename(place / path)
            moved += 1
    if not moved:
        disk.remove_tree(root.parent, os.fsencode(place.name))
    return moved == len(paths)


def _prefix(root: Path) -> str:
    return f".{root.name}.hadelect-unreadable-"


def _free_place(root: Root) -> Path:
    places = (root.path.with_name(f"{_prefix(root.path)}{number}") for number in count(1))
    return next(place for place in places if not os.path.lexists(place))
