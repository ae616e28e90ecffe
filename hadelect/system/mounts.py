"""Reads the mounts that a process sees, from /proc/PID/mountinfo.

This table also shows a bind mount within one file system, which a comparison of device numbers
would miss.
"""

import contextlib
import os
import re
from functools import lru_cache
from pathlib import Path

from hadelect.core.frozen import frozen_struct

MOUNTINFO = Path("/proc/self/mountinfo")


@frozen_struct
class Mount:
    id: int
    parent: int  # The id of the mount on which this one is mounted.
    point: Path
    file_system: str
    device: str
    source: Path  # The directory or file within the device that is mounted.
    is_writable: bool
    origin: str  # What `mount` was given, such as /dev/sda1.
    upper: Path | None  # The directory that gets the changes of an overlay.


def mounts(pid: int | None = None) -> tuple[Mount, ...]:
    """Return the mounts that the process `pid` sees, the oldest first. None means this process.

    The result is empty if /proc cannot be read.
    """
    table = Path(f"/proc/{pid}/mountinfo") if pid else MOUNTINFO
    try:
        return _parsed_table(table.read_bytes())
    except OSError:
        return ()


# The replication daemon reads the mounts for each version of the state, and they rarely change.
@lru_cache(maxsize=32)
def _parsed_table(table: bytes) -> tuple[Mount, ...]:
    return tuple(_parsed(line.split(b" ")) for line in table.split(b"\n") if line)


def _parsed(words: list[bytes]) -> Mount:
    file_system, origin, options = words[words.index(b"-") + 1 :][:3]
    upper = re.search(rb"(?:^|,)upperdir=([^,]+)", options)
    device, source = words[2].decode(), _path(words[3].removesuffix(b"//deleted"))
    is_writable = words[5].startswith(b"rw")
    ids = int(words[0]), int(words[1])
    return Mount(
        *ids,
        _path(words[4]),
        os.fsdecode(file_system),
        device,
        source,
        is_writable,
        os.fsdecode(origin),
        _path(upper[1]) if upper else None,
    )


def _path(word: bytes) -> Path:
    return Path(
        os.fsdecode(re.sub(rb"\\([0-7]{3})", lambda octal: bytes([int(octal[1], 8)]), word))
    )


def is_mounted(point: Path) -> bool:
    """Return whether a file system is mounted at `point`, if need be by an automounter."""

    def is_listed(path: Path) -> bool:
        return any(one.point == path and one.file_system != "autofs" for one in mounts())

    if is_listed(point):  # This does not wait for a file server.
        return True
    with contextlib.suppress(OSError):
        os.close(os.open(point, os.O_RDONLY | os.O_DIRECTORY))
    return is_listed(Path(os.path.realpath(point)))


def mount_holding(directory: Path) -> Mount | None:
    """Return the mount in which this directory lies, or None if that is unknown."""
    holder = _mount_id(directory)
    return next((mount for mount in mounts() if mount.id == holder), None)


def mounts_within(path: Path) -> list[Path]:
    """Return the mount points at or below `path`, except those that a later mount hides."""
    path = Path(os.path.realpath(path.parent), path.name)
    prefix = f"{path}/"
    found = [mount for mount in mounts() if f"{mount.point}/".startswith(prefix)]
    holder = _mount_id(path.parent) if found else None
    return [mount.point for mount in found if holder in {None, mount.parent}]


def _mount_id(directory: Path) -> int | None:
    try:
        fd = os.open(directory, os.O_PATH | os.O_CLOEXEC)
        try:
            found = re.search(r"mnt_id:\s*(\d+)", Path(f"/proc/self/fdinfo/{fd}").read_text())
        finally:
            os.close(fd)
    except OSError:
        return None
    return int(found[1]) if found else None


def file_system_of(path: Path) -> str:
    """Return the type of the file system of `path`, such as "ext4", or "" if it is unknown."""
    mount = mount_above(path)
    return mount.file_system if mount else ""


def mount_above(path: Path) -> Mount | None:
    """Return the mount that would contain `path`, which need not exist."""
    path = Path(os.path.realpath(path))
    above = [mount for mount in reversed(mounts()) if path.is_relative_to(mount.point)]
    return max(above, key=lambda mount: len(mount.point.parts), default=None)
