"""These rules say how much of a disk replication may use, and which saved copies it may delete.

Each disk has a floor: a reserve for everybody else, and room for the scheduler to write its largest
file anew, as HTCondor does with job_queue.log at every start and stop.

1. Somewhat above the floor, the member warns.
2. Old versions and saved copies never take room below the floor. To stay above it, old versions are
   dropped first, and then saved copies without an alarm.
3. The second copy of the state may go below the floor, because nothing is replicated without it.
   It does not take the last of the room either.
"""

from collections.abc import Sequence
from enum import Enum

from hadelect.core.frozen import frozen_struct

MIB = 1 << 20
RESERVE_SHARE = 32  # The reserve is the size of the disk divided by this number.
MOST_RESERVE = 128 * MIB  # The reserve is at most so many bytes.
MOST_RESERVED_FILES = 10_000  # The reserve is at most so many inodes.
LEAST_AFTER_COPY = 16 * MIB  # A saved copy leaves this much free even on a tiny disk.


@frozen_struct
class Disk:
    """This describes a file system that holds STATE_FILE or HAD_STATE_DIR. Sizes are in bytes."""

    size: int
    free: int
    largest_file: int = 0  # `largest_file` is 0 if no part of the state is on this disk.
    inodes: int = 0  # `inodes` is 0 if the file system has no limit.
    free_inodes: int = 0

    @property
    def reserve(self) -> int:
        return min(self.size // RESERVE_SHARE, MOST_RESERVE)

    @property
    def floor(self) -> int:
        return self.reserve + self.largest_file

    @property
    def ample(self) -> int:
        """Return the number of free bytes below which the member warns."""
        return self.floor + max(self.reserve, self.largest_file)


def bytes_lacking(disk: Disk, size: int) -> int:
    """Return how much must be freed so that `size` more bytes leave the floor untouched."""
    return max(0, size + disk.floor - disk.free)


def bytes_lacking_for_copy(disk: Disk, size: int) -> int:
    return max(bytes_lacking(disk, size), size + LEAST_AFTER_COPY - disk.free)


def inodes_lacking(disk: Disk, entries: int) -> int:
    reserve = min(disk.inodes // RESERVE_SHARE, MOST_RESERVED_FILES)
    return max(0, entries + reserve - disk.free_inodes) if disk.inodes else 0


def is_small_pack(disk: Disk, size: int) -> bool:
    """Return whether the version before the newest may keep so many bytes even below the floor.

    A peer may be fetching that version. Without it, a busy leader could never serve a whole one.
    """
    return size <= min(disk.reserve // 8, disk.free // 2)


def may_grow(disk: Disk, growth: int, *, is_own: bool) -> bool:
    """Return whether the second copy of the state may grow by so many bytes.

    Within the reserve, one version takes at most half of what is left. A standby stops before its
    disk is full. `is_own` means that the version is of this member's scheduler. Small ones of these
    go on to the end: they let the scheduler move to a member with more room.
    """
    stays_free = growth if is_own else max(growth, LEAST_AFTER_COPY)
    return growth <= 0 or disk.free - growth >= min(disk.reserve, stays_free)


# --- Saved copies that hadelect deletes although there is room ---

NEWEST_KEPT = 3  # So many leftovers stay, and so many copies of drills.
PRECAUTIONS_BYTES = 64 * MIB  # All precautions together take at most so many bytes.
LEAST_BYTES = MIB  # Each precaution counts as at least so many bytes.


class Series(Enum):
    """A series is a kind of saved copy that has no alarm and is made again and again."""

    LEFTOVER = "leftover"
    DRILL = "drill"
    PRECAUTION = "precaution"


def count_kept(series: Series, sizes: Sequence[int]) -> int:
    """Return how many copies stay. The newest is first in `sizes`, and always stays."""
    if series is not Series.PRECAUTION:
        return NEWEST_KEPT
    total = 0
    for count, size in enumerate(sizes):
        total += max(size, LEAST_BYTES)
        if total > PRECAUTIONS_BYTES:
            return max(count, 1)
    return len(sizes)
