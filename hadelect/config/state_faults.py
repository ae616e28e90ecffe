"""Set-ups of STATE_FILE that cannot work, as far as one machine can tell.

`check config` fails for them. The daemons still start, because earlier releases ran with them: the
replication daemon warns, and refuses only the work that would do harm. Each text has its remedy.
"""

import os
from collections.abc import Iterator, Sequence
from pathlib import Path

from hadelect.config.bind_mounts import second_copy_of
from hadelect.config.mounts import mounts_within

WILDCARDS = frozenset("*?[")


def path_faults(roots: Sequence[Path]) -> Iterator[str]:
    """Yield the faults of the paths themselves. They are cheap to find."""
    yield from wildcards(roots)
    yield from mounts_in_state(roots)
    yield from mounts_in_shadows(roots)


def wildcards(roots: Sequence[Path]) -> Iterator[str]:
    """A file that really has such a character in its name is fine."""
    for root in roots:
        patterns = (path for path in (root, *root.parents) if WILDCARDS & set(path.name))
        if not all(map(os.path.lexists, patterns)):
            yield (
                f"STATE_FILE: {root} has a wildcard, which is not expanded, so these files are not"
                " replicated; name their directory or each file, and restart the replication daemon"
            )


def mounts_in_state(roots: Sequence[Path]) -> Iterator[str]:
    """An installation would carry such a mount away, and delete the files in it."""
    for root in roots:
        for point in mounts_within(root):
            remedy = "mount it outside STATE_FILE, and put a symbolic link in its place"
            if is_same(point, root):
                remedy = "mount the directory above it instead"
            yield f"STATE_FILE: {point} is a mount point, so no version is installed; {remedy}"


def mounts_in_shadows(roots: Sequence[Path]) -> Iterator[str]:
    """Every version writes to the second copy, on the leader too."""
    for root in roots:
        for point in mounts_within(second_copy_of(root)):
            yield (
                f"STATE_FILE: {point} is a mount point in the second copy of {root}, so no version"
                " is taken or installed; unmount it"
            )


def is_same(one: Path, other: Path) -> bool:
    """Whether both name one entry, also through links and bind mounts. It need not exist yet."""
    try:
        return one.name == other.name and one.parent.samefile(other.parent)
    except OSError:
        return os.path.realpath(one) == os.path.realpath(other)
