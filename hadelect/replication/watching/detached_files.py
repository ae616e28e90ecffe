"""Finds detached files, which the scheduler still uses although they were replaced.

Example: the scheduler has `state/journal` open, and somebody runs `sed -i` on that file. The
scheduler goes on writing to the old file, which has no name any more. These writes are not
replicated.

A file or a directory is detached if all of this is true:

1. The scheduler can still write to it, for example through an open descriptor (handles.py).
2. It was at or below a path of STATE_FILE, or it lies in the second copy.
3. Another file is at that path now. So a deleted temporary file is not detached, and neither is a
   log that was renamed within STATE_FILE.
4. The scheduler has not opened that other file for writing, as it does after rotating a log.
"""

import contextlib
import json
import os
import stat
import time
import weakref
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from hadelect.config.bind_mounts import StatePaths, second_copy_of
from hadelect.replication.watching.handles import Handle, Way, handles_of
from hadelect.replication.watching.open_files import Inode
from hadelect.replication.watching.scheduler_processes import SchedulerRun
from hadelect.supervisor.linux import boot_id


@dataclass(frozen=True, slots=True)
class FormerPath:
    """The path that an open file of the scheduler had within the state."""

    root: int  # The index of an entry of STATE_FILE.
    path: str  # Relative to that entry, and empty for the entry itself.
    seen_at: float  # Every write before this time.time() has reached STATE_FILE.


class Detached:
    """Keeps a detached file open until the object is garbage-collected.

    So the file stays readable, even after the scheduler has exited.
    """

    # The file is, or lies in, the second copy.
    is_second_copy = False

    def __init__(self, handle: Handle, inode: Inode, origin: FormerPath, path: str) -> None:
        """Open the file through `handle`. `path` is `origin` as a full path. Raises OSError."""
        self.way, self.inode, self.origin, self.path = handle.way, inode, origin, path
        # A path in our own namespace is preferred, because a descriptor that was opened through the
        # scheduler's mount would keep that mount busy.
        ours = (name for name in handle.paths if (at := _lstat(name)) and _inode(at) == inode)
        # O_PATH causes no inotify event, and does not affect the scheduler's locks.
        self.fd = os.open(next(ours, handle.link), os.O_PATH | os.O_CLOEXEC)
        weakref.finalize(self, os.close, self.fd)
        if _inode(os.fstat(self.fd)) != inode:
            raise FileNotFoundError(handle.link)


def _inode(found: os.stat_result) -> Inode:
    return found.st_dev, found.st_ino


def _lstat(path: str) -> os.stat_result | None:
    with contextlib.suppress(OSError):
        return os.lstat(path)
    return None


# --- Where the scheduler's files were ---
#
# After `mv state state.old`, nothing in /proc says that an open file was once part of the state. So
# the paths of the open files are recorded. The record is a file, because the replication daemon may
# be restarted while the scheduler runs.

# The file is in HAD_STATE_DIR, and is valid for one run of the scheduler.
FILE = "replication.open"
FORMAT = 1
ROOT = "root"  # This label stands for a directory that was an entry of STATE_FILE itself.

# The key is the label of a handle, and the file's inode.
type Origins = dict[tuple[str, Inode], FormerPath]


class OriginsFile:
    """Stores the former paths on disk. Errors are ignored, so a detached file may be missed."""

    def __init__(self, state_dir: Path, run: SchedulerRun, roots: Sequence[Path]) -> None:
        self._path = state_dir / FILE
        self._head = {"format": FORMAT, "boot": boot_id(), "run": [run.pid, run.start_ticks]}
        self._head["roots"] = list(map(str, roots))
        self._written: set[tuple[str, Inode, str]] = set()

    def read(self) -> Origins:
        with contextlib.suppress(OSError, ValueError, TypeError, LookupError):
            stored = json.loads(self._path.read_bytes())
            if all(stored[key] == value for key, value in self._head.items()):
                return {
                    (label, (device, inode)): FormerPath(root, path, seen_at)
                    for label, device, inode, root, path, seen_at in stored["files"]
                }
        return {}

    def keep(self, origins: Origins) -> None:
        """Write the former paths to disk, unless only their `seen_at` times have changed."""
        # An outdated time is safe: it only makes more writes look as if they went to a detached
        # file.
        places = {(*key, origin.path) for key, origin in origins.items()}
        if places == self._written:
            return
        files = [
            [label, *inode, origin.root, origin.path, origin.seen_at]
            for (label, inode), origin in origins.items()
        ]
        new = self._path.with_name(f"{FILE}.new")
        with contextlib.suppress(OSError):
            new.write_text(json.dumps({**self._head, "files": files}))
            new.replace(self._path)
            self._written = places


# --- The search ---


class DetachedFiles:
    """Make a new object for each start of the scheduler. Use it in one thread at a time."""

    def __init__(self, state_dir: Path, run: SchedulerRun, roots: Sequence[Path]) -> None:
        self.run = run
        self._state = StatePaths(roots)
        self._roots = [str(root) for root in self._state.roots]
        self._second_copies = [str(second_copy_of(root)) for root in self._state.roots]
        self._file = OriginsFile(state_dir, run, roots)
        self._origins = self._file.read()

    def find(self, pids: Sequence[int]) -> list[Detached]:
        """Return the detached files of these processes.

        A file may also be returned for a moment while the scheduler itself replaces it, as when it
        rotates a log.
        """
        now = time.time()
        origins, former = self._note_roots(now)
        labels = {label for label, _ in self._origins}
        opened: set[Inode] = set()
        suspects: dict[Inode, tuple[Handle, FormerPath, Inode | None]] = {}
        for handle in handles_of(pids, self._state):
            named = _place_among(self._roots, handle)
            hidden = _place_among(self._second_copies, handle)
            found = handle.stat() if named or hidden or former or handle.label in labels else None
            if found is None:
                continue
            inode = _inode(found)
            if named and self._inode_at(*named) == inode:
                origins[handle.label, inode] = FormerPath(*named, now)
                opened.update([inode] if handle.way is Way.DESCRIPTOR else [])
            elif origin := self._origin(handle, inode, named or hidden, former):
                origins[handle.label, inode] = origin
                other = self._inode_at(origin.root, origin.path)
                if (hidden or other) and other != inode and not _is_unused(handle):
                    suspects.setdefault(inode, (handle, origin, other))
        self._origins = origins
        self._file.keep(origins)
        held = (
            self._open_detached(handle, inode, origin)
            for inode, (handle, origin, other) in suspects.items()
            if other not in opened
        )
        return [file for file in held if file is not None]

    def _note_roots(self, now: float) -> tuple[Origins, dict[Inode, FormerPath]]:
        """Return all directories that were at a path of STATE_FILE since the scheduler started.

        Return also, by inode, those among them that have been moved away or replaced. The
        directories that are still in place get `now` as the time when they were last seen.
        """
        origins = {key: origin for key, origin in self._origins.items() if key[0] == ROOT}
        for index, found in enumerate(map(_lstat, self._roots)):
            if found is not None and stat.S_ISDIR(found.st_mode):
                origins[ROOT, _inode(found)] = FormerPath(index, "", now)
        return origins, {inode: one for (_, inode), one in origins.items() if one.seen_at != now}

    def _origin(
        self,
        handle: Handle,
        inode: Inode,
        place: tuple[int, str] | None,
        former: dict[Inode, FormerPath],
    ) -> FormerPath | None:
        """Return which path in the state a moved or replaced file had, or None if that is unknown.

        `place` is the file's last path according to /proc, or None if that path is outside the
        state. `former` has the directories that were moved away from the paths of STATE_FILE.
        """
        known = self._origins.get((handle.label, inode))
        if place is not None:
            return FormerPath(*place, known.seen_at if known else self.run.began_at)
        return known or next(_below(former, handle), None)

    def _path_of(self, root: int, path: str) -> str:
        return f"{self._roots[root]}/{path}" if path else self._roots[root]

    def _inode_at(self, root: int, path: str) -> Inode | None:
        found = _lstat(self._path_of(root, path))
        return _inode(found) if found else None

    def _open_detached(self, handle: Handle, inode: Inode, origin: FormerPath) -> Detached | None:
        with contextlib.suppress(OSError):  # The scheduler has closed the file meanwhile.
            file = Detached(handle, inode, origin, self._path_of(origin.root, origin.path))
            file.is_second_copy = _place_among(self._second_copies, handle) is not None
            return file
        return None


def _place_among(tops: Sequence[str], handle: Handle) -> tuple[int, str] | None:
    """Return the index of the directory in `tops` that has the file, and the path below it.

    Only the paths from /proc are compared, so a deleted file is found too.
    """
    for path in handle.paths:
        for index, top in enumerate(tops):
            if f"{path}/".startswith(f"{top}/"):
                return index, path[len(top) + 1 :]
    return None


def _below(former: dict[Inode, FormerPath], handle: Handle) -> Iterator[FormerPath]:
    """Yield the path that a file had in the state, if it lies in one of the `former` roots."""
    for path in map(Path, handle.paths if former else ()):
        for above in (path, *path.parents):
            found = _lstat(str(above)) if above.is_absolute() else None
            if found and (top := former.get(_inode(found))):
                yield FormerPath(top.root, "/".join(path.relative_to(above).parts), top.seen_at)


def _is_unused(handle: Handle) -> bool:
    """Return whether `handle` is a path of STATE_FILE at which a process sees an empty directory.

    A sandbox with its own mounts hides the state from a helper of the scheduler in this way. That
    does not mean that the state was replaced.
    """
    with contextlib.suppress(OSError):
        return handle.way is Way.PATH and not any(Path(handle.link).iterdir())
    return False
