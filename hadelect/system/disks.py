"""Measures the room on a disk. core/replication/room.py says how much is enough."""

import os
from pathlib import Path

from hadelect.core.replication.room import Disk


def disk_of(place: Path | int) -> Disk:
    """Return the disk of this path or descriptor. Raises OSError."""
    found = os.statvfs(place)
    # The blocks that are reserved for root are not counted, because a scheduler has its own user.
    size, free = found.f_blocks * found.f_frsize, found.f_bavail * found.f_frsize
    if not size:  # The file system has no limit, or does not tell it.
        size = free = 1 << 62
    has_limit = 0 <= found.f_favail <= found.f_files  # CephFS has no limit of inodes.
    return Disk(size, free, inodes=found.f_files * has_limit, free_inodes=found.f_favail)
