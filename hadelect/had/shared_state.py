"""Checks that a shared state is mounted, and forgets its old names, before the scheduler starts.

An NFS client trusts the names that it knows for up to a minute. If another head node has saved a
file by renaming since then, the name still leads to the previous file. When a directory is opened,
the client asks its server whether that directory has changed.
"""

import contextlib
import os
from collections.abc import Sequence
from itertools import islice
from pathlib import Path

from hadelect.config.shared_place import mount_point_of
from hadelect.system.mounts import is_mounted
from hadelect.system.paths import has_files, level_by_level

# Each directory costs a request to the file server, and a state may have one for each job.
MOST_DIRECTORIES = 200
MOST_NAMES = 5000


def missing_mount(state: Sequence[Path], points: Sequence[Path]) -> Path | None:
    """Return a mount point of the state at which nothing is mounted. Call this in a thread.

    Without `points`, /etc/fstab names them. Such a line may be out of date, so it counts only for
    a path without any file.
    """
    if points:
        return next((point for point in points if not is_mounted(point)), None)
    for path in state:
        point = mount_point_of(path)
        if point.name and not is_mounted(point) and not has_files(path):
            return point
    return None


def refresh(state: Sequence[Path]) -> None:
    """Open the directories on the way to each path of the state, and the first ones within it.

    This waits for the file server, so call it in a thread.
    """
    for path in state:
        _open_the_way_to(path)
        if (target := path.resolve()) != path:
            _open_the_way_to(target)
        directories = filter(None, islice(level_by_level(target), MOST_NAMES))
        for directory in islice(directories, MOST_DIRECTORIES):
            _open(directory)


def _open_the_way_to(path: Path) -> None:
    for directory in (*reversed(path.parents), path):
        _open(directory)


def _open(directory: Path) -> None:
    with contextlib.suppress(OSError):  # It may be a file, or be missing before the first start.
        os.close(os.open(directory, os.O_RDONLY | os.O_DIRECTORY))
