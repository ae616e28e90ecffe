"""Finds set-ups in which the scheduler's own configuration does not fit STATE_FILE.

Each message includes its remedy. `roots` always means the paths of STATE_FILE. The faults of these
paths themselves are found in config/state_faults.py.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from hadelect.config.model import ControlleeSpec
from hadelect.config.state_faults import is_same
from hadelect.core.texts.pool_name import HADELECT
from hadelect.schedulers.table import program_of
from hadelect.system.manual import manual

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


def scheduler_faults(scheduler: ControlleeSpec, roots: Sequence[Path]) -> Iterator[str]:
    """Yield a message for each setting that makes the scheduler ignore the replicated state."""
    if option := program_of(scheduler).discarding_option():
        yield (
            f"{scheduler.name}_ARGS has {option}, so {scheduler.name} discards its state at every"
            f" start; take that option out, and run `{HADELECT} reload`"
        )
    yield from state_outside_roots(scheduler, roots)


def state_outside_roots(scheduler: ControlleeSpec, roots: Sequence[Path]) -> Iterator[str]:
    place = program_of(scheduler).state_place()
    if place is None:
        return
    real = Path(os.path.realpath(place.path))
    if not any(is_same(path, root) for path in (real, *real.parents) for root in roots):
        yield (
            f"STATE_FILE does not contain {real}, where {scheduler.name} keeps its state"
            f" ({place.source}), so that is not replicated; set that back, or move the state by"
            f" the steps under {manual('admin/replication.md', 'Moving the state')}"
        )


def crowded_state(scheduler: ControlleeSpec, roots: Sequence[Path]) -> Iterator[str]:
    """Yield a warning for each path of STATE_FILE that also contains files of other programs.

    `check config` does not fail for this, because replication works. It only copies too much.
    """
    place = program_of(scheduler).state_place()
    for text in files_of_others(roots, place.neighbours if place else {}):
        yield (
            f"STATE_FILE: {text}; stop the pool, move the state to a directory of its own, and name"
            " that directory in STATE_FILE and in the scheduler's configuration"
        )


def files_of_others(roots: Sequence[Path], neighbours: Mapping[Path, str]) -> Iterator[str]:
    """Yield a sentence for each of `roots` that contains a system directory or one of `neighbours`.

    `neighbours` has paths that belong to one machine, each with its description for the sentence.
    """
    places = {Path(name): "files of other programs" for name in SYSTEM_DIRECTORIES}
    places |= {place: what for place, what in neighbours.items() if place not in places}
    for root in roots:
        if held := [what for place, what in places.items() if _contains(root, place)]:
            yield f"{root} also holds {held[0]}, which replication would replace on every standby"


def _contains(root: Path, place: Path) -> bool:
    """Return whether `place` is at or below `root`, as it is written or after following links."""
    real = Path(os.path.realpath(place))
    return place.is_relative_to(root) or real.is_relative_to(os.path.realpath(root))
