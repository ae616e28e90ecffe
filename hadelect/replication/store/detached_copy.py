"""Builds a saved copy with the writes that the scheduler made to replaced files.

Example: somebody runs `mv state state.old; cp -a state.old state`, and the scheduler goes on
writing to state.old. That directory is called detached (watching/detached_files.py).

The saved copy begins with the live files. A file of a detached directory replaces the live file
only if it is newer, because the scheduler may have written to both. A live file is left out only if
the scheduler has deleted it in the detached directory.
"""

import contextlib
import os
import stat
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from hadelect.core.frozen import replace
from hadelect.replication.files import disk
from hadelect.replication.files.file_tree import (
    RECENT_NS,
    EntryPath,
    NameInDirectory,
    Tree,
    joined,
    mode_of,
    parent_of,
)
from hadelect.replication.files.manifest import BLOCK, RUN, EntryChange, EntryKind
from hadelect.replication.store.saved_copies import CopySource, Fill, files_in
from hadelect.replication.watching.detached_files import Detached


@dataclass(frozen=True, slots=True)
class Entry:
    change: EntryChange
    fill: Fill
    found: os.stat_result


type Entries = dict[EntryPath, Entry]


@contextlib.contextmanager
def as_written(
    roots: Sequence[Path], detached: Sequence[Detached], name: str
) -> Iterator[CopySource | None]:
    """Give the `with` block the state as the scheduler wrote it, for a saved copy called `name`.

    Give None if the live files lack nothing that the scheduler wrote. Raises OSError.
    """
    with ExitStack() as stack:
        live: Entries = {}
        for index, root in enumerate(roots):
            parent = os.open(root.parent, os.O_PATH | os.O_CLOEXEC)
            stack.callback(os.close, parent)
            live |= _entries_in(stack, Tree(parent, root), (index, b""))
        entries = dict(live)
        for one in sorted(detached, key=lambda one: one.origin.path):
            _lay_over(entries, one, stack)
        whole = _with_directories(entries)
        size = sum(entry.found.st_blocks * 512 for entry in whole)
        pairs = [(entry.change, partial(_fill, entry)) for entry in whole]
        yield CopySource(name, size, pairs) if entries != live else None


def _entries_in(stack: ExitStack, tree: Tree, top: EntryPath) -> Entries:
    stack.callback(tree.forget)
    root, above = top
    stats = dict(tree.walk())
    entries: Entries = {}
    for change, fill in files_in([tree], "").entries:
        if found := stats.get(change.path):
            path = joined(above, change.path) if change.path else above
            entries[root, path] = Entry(replace(change, root=root, path=path), fill, found)
    return entries


def _lay_over(entries: Entries, detached: Detached, stack: ExitStack) -> None:
    top = detached.origin.root, os.fsencode(detached.origin.path)
    since_ns = round(detached.origin.seen_at * 1e9) - RECENT_NS
    found = os.fstat(detached.fd)
    if stat.S_ISDIR(found.st_mode):
        tree = Tree(detached.fd, Path(detached.path))
        tree.top = NameInDirectory(detached.fd, b".")  # The directory may have no name.
        _merge(entries, _entries_in(stack, tree, top), since_ns)
        return
    ours = entries.get(top)
    is_same = ours is not None and _size_and_time(ours.found) == _size_and_time(found)
    if found.st_mtime_ns >= since_ns and not is_same:
        link = f"/proc/self/fd/{detached.fd}"
        owner = found.st_uid, found.st_gid
        change = EntryChange(
            *top, EntryKind.FILE, mode_of(found, link), *owner, 0, found.st_mtime_ns
        )
        entries[top] = Entry(change, partial(_copy, link), found)


def _size_and_time(found: os.stat_result) -> tuple[int, int]:
    return found.st_size, found.st_mtime_ns


def _merge(entries: Entries, theirs: Entries, since_ns: int) -> None:
    """Add to `entries` what the scheduler wrote or deleted in a directory that was replaced.

    `theirs` lists the files of the replaced directory. `since_ns` is the time when that directory
    was last seen in STATE_FILE.
    """
    for (root, path), ours in list(entries.items()):
        above = theirs.get((root, parent_of(path)))
        is_gone = (root, path) not in theirs and above is not None and above.found.st_nlink > 0
        if is_gone and above and ours.found.st_mtime_ns < since_ns <= above.found.st_mtime_ns:
            del entries[root, path]
    for key, entry in theirs.items():
        other = entries.get(key)
        if other is None:  # Use the change time, because a rename does not alter the mtime.
            is_news = entry.found.st_ctime_ns >= since_ns
        else:
            is_newer = entry.found.st_mtime_ns > other.found.st_mtime_ns
            is_news = is_newer and entry.change.kind is not EntryKind.DIRECTORY
        if is_news:
            _add(entries, theirs, key)


def _add(entries: Entries, theirs: Entries, key: EntryPath) -> None:
    """Copy one entry from `theirs` to `entries`, with the parent directories that are missing."""
    entries[key] = theirs[key]
    while (key := (key[0], parent_of(key[1]))) in theirs and key not in entries:
        entries[key] = theirs[key]


def _with_directories(entries: Entries) -> list[Entry]:
    """Return the entries whose parent directories are all present, each after its parent."""
    whole: Entries = {}
    for (root, path), entry in sorted(entries.items()):
        above = whole.get((root, parent_of(path)))
        if not path or (above is not None and above.change.kind is EntryKind.DIRECTORY):
            whole[root, path] = entry
    return list(whole.values())


def _fill(entry: Entry, into: int) -> None:
    with contextlib.suppress(FileNotFoundError):  # A running scheduler has deleted the file since.
        entry.fill(into)


def _copy(link: str, into: int) -> None:
    at = 0
    with Path(link).open("rb") as file:
        while data := file.read(RUN * BLOCK):
            disk.fill(into, data, at)
            at += len(data)
    disk.truncate(into, at)  # The file may end with a hole.
