"""The mounts that a process sees, from /proc/PID/mountinfo.

Device numbers do not show a bind mount of the same file system; this table does.
"""

import os
import re
from functools import lru_cache
from pathlib import Path

from hadelect.core.frozen import frozen_struct

MOUNTINFO = Path("/proc/self/mountinfo")


@frozen_struct
class Mount:
    id: int
    parent: int  # The id of the mount that it is mounted on.
    point: Path
    file_system: str
    device: str
    source: Path  # The directory or file of that device which is mounted.
    is_writable: bool


def mounts(pid: int | None = None) -> tuple[Mount, ...]:
    """Those of that process, or our own. The oldest is first; there are none without /proc."""
    table = Path(f"/proc/{pid}/mountinfo") if pid else MOUNTINFO
    try:
        return _parsed_table(table.read_bytes())
    except OSError:
        return ()


@lru_cache(maxsize=32)  # The store asks before every version, and the table rarely changes.
def _parsed_table(table: bytes) -> tuple[Mount, ...]:
    return tuple(_parsed(line.split(b" ")) for line in table.split(b"\n") if line)


def _parsed(words: list[bytes]) -> Mount:
    file_system = os.fsdecode(words[words.index(b"-") + 1])
    device, source = words[2].decode(), _path(words[3].removesuffix(b"//deleted"))
    is_writable = words[5].startswith(b"rw")
    ids = int(words[0]), int(words[1])
    return Mount(*ids, _path(words[4]), file_system, device, source, is_writable)


def _path(word: bytes) -> Path:
    return Path(
        os.fsdecode(re.sub(rb"\\([0-7]{3})", lambda octal: bytes([int(octal[1], 8)]), word))
    )


def mount_holding(directory: Path) -> Mount | None:
    """Return the mount in which this directory lies, or None if that is unknown."""
    holder = _mount_id(directory)
    return next((mount for mount in mounts() if mount.id == holder), None)


def mounts_within(path: Path) -> list[Path]:
    """The mount points at or below `path`, without those that a later mount above it hides."""
    path = Path(os.path.realpath(path.parent), path.name)
    prefix = f"{path}/"
    found = [mount for mount in mounts() if f"{mount.point}/".startswith(prefix)]
    holder = _mount_id(path.parent) if found else None
    return [mount.point for mount in found if holder in {None, mount.parent}]


def _mount_id(directory: Path) -> int | None:
    """The id of the mount that holds this directory; None = unknown."""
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
    """The type of the file system that holds `path`; "" = unknown."""
    path = Path(os.path.realpath(path))
    above = [mount for mount in reversed(mounts()) if path.is_relative_to(mount.point)]
    return max(above, key=lambda mount: len(mount.point.parts)).file_system if above else ""
