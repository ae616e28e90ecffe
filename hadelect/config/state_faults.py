"""Set-ups of STATE_FILE that cannot work, as far as one machine can tell.

`check config` fails for them. The daemons still start, because earlier releases ran with them: the
replication daemon warns, and refuses only the work that would do harm. Each text has its remedy.
"""

import os
from collections.abc import Iterator, Sequence
from pathlib import Path

from hadelect.config.bind_mounts import second_copy_of
from hadelect.config.model import ControlleeSpec
from hadelect.config.mounts import mounts_within
from hadelect.config.scheduler_state import discarding_option, state_place

WILDCARDS = frozenset("*?[")
# Many programs keep files in these directories, and each machine needs its own.
SYSTEM_DIRECTORIES = (
    "/etc",
    "/home",
    "/run",
    "/tmp",  # noqa: S108 - No file is made there.
    "/usr/local",
    "/var/cache",
    "/var/lib",
    "/var/log",
    "/var/spool",
    "/var/tmp",  # noqa: S108 - No file is made there.
)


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
            if _is_same(point, root):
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


def scheduler_faults(scheduler: ControlleeSpec, roots: Sequence[Path]) -> Iterator[str]:
    """Yield the settings with which the scheduler would start on something else than the state."""
    if option := discarding_option(scheduler):
        yield (
            f"{scheduler.name}_ARGS has {option}, so {scheduler.name} discards its state at every"
            " start; take that option out, and run `hadelect reload`"
        )
    yield from other_place(scheduler, roots)


def other_place(scheduler: ControlleeSpec, roots: Sequence[Path]) -> Iterator[str]:
    """The scheduler keeps its state outside STATE_FILE."""
    place = state_place(scheduler)
    if place is None:
        return
    real = Path(os.path.realpath(place.path))
    if not any(_is_same(path, root) for path in (real, *real.parents) for root in roots):
        yield (
            f"STATE_FILE does not contain {real}, where {scheduler.name} keeps its state"
            f" ({place.source}), so that is not replicated; put it into STATE_FILE on all members,"
            " and restart the replication daemons"
        )


def crowded_state(scheduler: ControlleeSpec, roots: Sequence[Path]) -> Iterator[str]:
    """Yield a warning for each root that is not the scheduler's alone.

    `check config` does not fail for this, because replication works. It copies too much.
    """
    place = state_place(scheduler)
    for text in files_of_others(roots, place.slurmd_spool if place else None):
        yield (
            f"STATE_FILE: {text}; stop the pool, move the state to a directory of its own, and name"
            " that directory in STATE_FILE and in the scheduler's configuration"
        )


def files_of_others(roots: Sequence[Path], slurmd_spool: Path | None) -> Iterator[str]:
    """Yield one sentence for each root that also holds the files of other programs."""
    places = {Path(name): "files of other programs" for name in SYSTEM_DIRECTORIES}
    if slurmd_spool is not None:
        places.setdefault(slurmd_spool, f"SlurmdSpoolDir ({slurmd_spool})")
    for root in roots:
        if held := [what for place, what in places.items() if _contains(root, place)]:
            yield f"{root} also holds {held[0]}, which replication would replace on every standby"


def _contains(root: Path, place: Path) -> bool:
    """Return whether `place` is at or below `root`, as it is written or after following links."""
    real = Path(os.path.realpath(place))
    return place.is_relative_to(root) or real.is_relative_to(os.path.realpath(root))


def _is_same(one: Path, other: Path) -> bool:
    """Whether both name one entry, also through links and bind mounts. It need not exist yet."""
    try:
        return one.name == other.name and one.parent.samefile(other.parent)
    except OSError:
        return os.path.realpath(one) == os.path.realpath(other)
