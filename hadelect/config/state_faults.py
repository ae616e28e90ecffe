"""Finds values of STATE_FILE that cannot work, as far as one machine can tell.

`check config` fails for these faults. The daemons still start, because earlier releases ran with
such values. The replication daemon warns, and refuses only the work that would do harm. Each
message includes its remedy.
"""

import os
from collections.abc import Iterator, Sequence
from pathlib import Path

from hadelect.config.bind_mounts import second_copy_of
from hadelect.system.mounts import mounts_within

WILDCARDS = frozenset("*?[")


def path_faults(roots: Sequence[Path]) -> Iterator[str]:
    """Yield a message for each wildcard or mount point in the state. These checks are cheap."""
    yield from wildcards(roots)
    yield from mounts_in_state(roots)
    yield from mounts_in_second_copies(roots)


def wildcards(roots: Sequence[Path]) -> Iterator[str]:
    """Yield a message for each entry with a wildcard, unless a file really has that name."""
    for root in roots:
        patterns = (path for path in (root, *root.parents) if WILDCARDS & set(path.name))
        if not all(map(os.path.lexists, patterns)):
            yield (
                f"STATE_FILE: {root} has a wildcard, which is not expanded, so these files are not"
                " replicated; name their directory or each file, and restart the replication daemon"
            )


def mounts_in_state(roots: Sequence[Path]) -> Iterator[str]:
    """Yield a message for each mount point at or below an entry of STATE_FILE.

    An update of the copy would move such a mount away, and delete the files in it.
    """
    for root in roots:
        for point in mounts_within(root):
            remedy = "mount it outside STATE_FILE, and put a symbolic link in its place"
            if is_same(point, root):
                remedy = "mount the directory above it instead"
            yield f"STATE_FILE: {point} is a mount point, so no version is installed; {remedy}"


def mounts_in_second_copies(roots: Sequence[Path]) -> Iterator[str]:
    """Yield a message for each mount point in the second copy (bind_mounts.py) of an entry.

    The replication daemon writes to the second copy for every version, even on the leader.
    """
    for root in roots:
        for point in mounts_within(second_copy_of(root)):
            yield (
                f"STATE_FILE: {point} is a mount point in the second copy of {root}, so no version"
                " is recorded or installed; unmount it"
            )


def is_same(one: Path, other: Path) -> bool:
    """Return whether both paths lead to the same directory entry, which need not exist yet."""
    try:
        return one.name == other.name and one.parent.samefile(other.parent)
    except OSError:
        return os.path.realpath(one) == os.path.realpath(other)
