"""Says when a disk is full, how much of it hadelect may use, and what it may delete.

Each disk has a floor, which is the number of bytes that should stay free. The floor is a reserve
for other programs, plus room for the scheduler to write its largest file anew. HTCondor does that
with job_queue.log at every start and stop.

1. When the free room comes near the floor, the head node warns.
2. Old versions and saved copies never take room below the floor. To stay above the floor, old
   versions are deleted first, and then saved copies without an alarm.
3. On a standby, the second copy of the state may go below the floor, because nothing is received
   without it. But it does not fill the disk completely either.
4. A leader takes versions without its second copy if it must. A large second copy stops growing at
   the floor, and is deleted when the room falls below the floor.
5. No saved copy or backup is written that would make the disk full for the scheduler.
6. Nothing is deleted for a command that may still be refused or declined. So a copy that is loaded
   for a restore must fit as the disk is, and is deleted before anything else.

The same holds for inodes.

A leader without its second copy sends versions from the live files. If the scheduler rewrites a
large file faster than a standby can fetch it, that standby falls behind, and the scheduler does not
move until the leader has room again.
"""

from collections.abc import Sequence
from enum import Enum

from hadelect.core.frozen import frozen_struct, replace

MIB = 1 << 20
RESERVE_SHARE = 32  # The reserve is the disk's size divided by this number, up to MOST_RESERVE.
MOST_RESERVE = 128 * MIB
MOST_RESERVED_FILES = 10_000
# A disk is full unless it has room for one save of the scheduler, and a margin with which a planned
# move can finish. The margin is the size of another save, but within these bounds.
LEAST_MARGIN, MOST_MARGIN = 16 * MIB, 32 * MIB
FULL_INODES = 200
# A disk will soon be full if it has less room than this after AMPLE_SAVES saves.
AMPLE_BYTES, AMPLE_INODES = 2 * MOST_RESERVE, 1600
AMPLE_SAVES = 3
LEAST_INODES = 2000  # Enough for a scheduler's start and its first jobs.
# Deleting a second copy with fewer bytes or entries would free too little to help the scheduler.
LARGE_BYTES, LARGE_ENTRIES = 16 * MIB, 1000
GROWTH_SHARE = 4  # Inodes stay free so that the state's entries can grow by 1 / GROWTH_SHARE.


@frozen_struct
class Amount:
    """Room on a disk. It is false if it has neither bytes nor inodes."""

    size: int = 0  # In bytes.
    entries: int = 0

    def __add__(self, other: Amount) -> Amount:
        return Amount(self.size + other.size, self.entries + other.entries)

    def __bool__(self) -> bool:
        return bool(self.size or self.entries)

    def __str__(self) -> str:
        parts = (-(-self.size // MIB), "MiB"), (self.entries, "inodes")
        return " and ".join(f"{count} {unit}" for count, unit in parts if count)

    def beyond(self, other: Amount) -> Amount:
        return Amount(max(0, self.size - other.size), max(0, self.entries - other.entries))


def full_below(save: int) -> Amount:
    """Return the least free room for a scheduler that writes `save` bytes at once."""
    return Amount(save + min(max(save, LEAST_MARGIN), MOST_MARGIN), FULL_INODES)


def filling_below(save: int) -> Amount:
    return Amount(AMPLE_BYTES + AMPLE_SAVES * save, AMPLE_INODES)


@frozen_struct
class Disk:
    """A file system that has STATE_FILE or HAD_STATE_DIR. Sizes are in bytes."""

    size: int
    free: int
    largest_file: int = 0  # It is 0 if no part of the state is on this disk.
    inodes: int = 0  # It is 0 if the file system has no limit.
    free_inodes: int = 0
    # The size of the part of the state that is on this disk.
    state_bytes: int = 0
    state_entries: int = 0

    @property
    def reserve(self) -> int:
        """Return how many bytes replication should leave free for other programs."""
        return min(self.size // RESERVE_SHARE, MOST_RESERVE)

    @property
    def floor(self) -> int:
        return self.reserve + self.largest_file

    @property
    def ample(self) -> int:
        """Return the number of free bytes below which the head node warns that room is short."""
        return self.floor + max(self.reserve, self.largest_file)

    @property
    def inode_reserve(self) -> int:
        return min(self.inodes // RESERVE_SHARE, MOST_RESERVED_FILES)

    @property
    def inode_floor(self) -> int:
        return max(self.inode_reserve, self.state_entries // GROWTH_SHARE) if self.inodes else 0

    @property
    def ample_inodes(self) -> int:
        return 2 * self.inode_floor

    @property
    def after_copy(self) -> Amount:
        """Return the room that a copy of the state must leave free."""
        full = full_below(self.largest_file)
        return Amount(max(self.floor, full.size), max(self.inode_floor, full.entries))

    @property
    def slack(self) -> Amount:
        """Return the room that the scheduler may take between a command's check and its end."""
        size = min(self.reserve, LEAST_MARGIN) + self.largest_file
        return Amount(size, min(self.inode_reserve, LEAST_INODES))

    def lacks(self, wanted: Amount) -> Amount:
        return wanted.beyond(Amount(self.free, self.free_inodes if self.inodes else wanted.entries))

    def with_more(self, size: int, entries: int) -> Disk:
        return replace(self, free=self.free + size, free_inodes=self.free_inodes + entries)


def bytes_lacking(disk: Disk, size: int) -> int:
    """Return how many bytes must be freed so that `size` more bytes fit above the floor."""
    return max(0, size + disk.floor - disk.free)


def lacking_for_copy(disk: Disk, copy: Amount) -> Amount:
    """Return how much must be freed before this copy of the state may be written."""
    return disk.lacks(copy + disk.after_copy)


def lacking_for_command(disk: Disk, written: Amount) -> Amount:
    """Return how much must be freed before a command may begin that will write so much."""
    return lacking_for_copy(disk, written + disk.slack)


def lacking_for_growth(disk: Disk, growth: Amount) -> Amount:
    """Return how much must be freed before a restore that saves no copy on this disk may begin."""
    size = min(disk.reserve, max(growth.size, LEAST_MARGIN))
    entries = min(disk.inode_reserve, max(growth.entries, FULL_INODES))
    return disk.lacks(growth + Amount(size, entries))


def may_cache(disk: Disk, size: int) -> bool:
    """Return whether there is room for `size` bytes that only make a snapshot faster."""
    return disk.free >= size + MOST_RESERVE


def inodes_lacking(disk: Disk, entries: int) -> int:
    return max(0, entries + disk.inode_floor - disk.free_inodes) if disk.inodes else 0


def is_ample(disk: Disk, size: int = 0, entries: int = 0) -> bool:
    """Return whether this many more bytes and entries would fit without a warning."""
    has_inodes = not disk.inodes or disk.free_inodes - entries >= disk.ample_inodes
    return has_inodes and disk.free - size >= disk.ample


def crowds_scheduler(disk: Disk, size: int = 0, entries: int = 0) -> bool:
    """Return whether a second copy that grows by so much takes room that a scheduler here needs."""
    return (disk.state_bytes >= LARGE_BYTES and disk.free - size < disk.after_copy.size) or (
        disk.state_entries >= LARGE_ENTRIES and inodes_lacking(disk, entries) > 0
    )


def is_small_pack(disk: Disk, size: int) -> bool:
    """Return whether `size` bytes of an older version may be kept even if room is short.

    A standby may still be downloading that older version. If its data were always dropped at once,
    a busy leader could never deliver a whole version.
    """
    return size <= min(disk.reserve // 8, disk.free // 2)


def may_grow(disk: Disk, growth: int, entries: int = 0, *, is_own: bool) -> bool:
    """Return whether the second copy of the state may grow by this many bytes and entries.

    It may if the disk's reserve stays free, or else if as much stays free as is added. In the
    second case, LEAST_MARGIN and LEAST_INODES must stay free, too, unless the new data comes
    from this head node's own scheduler (`is_own`).
    """
    free_bytes = min(disk.reserve, growth if is_own else max(growth, LEAST_MARGIN))
    free_inodes = min(disk.inode_reserve, entries if is_own else max(entries, LEAST_INODES))
    has_inodes = not disk.inodes or entries <= 0 or disk.free_inodes - entries >= free_inodes
    return has_inodes and (growth <= 0 or disk.free - growth >= free_bytes)


# --- Saved copies that hadelect deletes although there is room ---

NEWEST_KEPT = 3  # This many copies are kept of the series LEFTOVER, and of the series DRILL.
PRECAUTIONS_BYTES = 64 * MIB  # The limit for all precautions together. The newest is always kept.
LEAST_BYTES = MIB  # Each precaution counts as at least this many bytes.


class Series(Enum):
    """A kind of routine saved copy. Only the newest copies of each series are kept."""

    LEFTOVER = "leftover"  # The copy has the last writes that a failover left behind.
    DRILL = "drill"  # The copy was made before `hadelect drill`.
    PRECAUTION = "precaution"  # The state shrank much, probably by the scheduler (accidents.py).


def count_kept(series: Series, sizes: Sequence[int]) -> int:
    """Return how many of the newest copies to keep. `sizes` is in bytes, newest first."""
    if series is not Series.PRECAUTION:
        return NEWEST_KEPT
    total = 0
    for count, size in enumerate(sizes):
        total += max(size, LEAST_BYTES)
        if total > PRECAUTIONS_BYTES:
            return max(count, 1)
    return len(sizes)
