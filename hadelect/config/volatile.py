"""Warns of a HAD_STATE_DIR that does not outlast a reboot.

The members then forget their votes, and which head node had the newest state.
"""

import os
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path

from hadelect.config.model import Config
from hadelect.config.shared_place import are_all_here
from hadelect.system.mounts import Mount, mount_above

IN_MEMORY = ("tmpfs", "ramfs", "rootfs", "devtmpfs")
RAM_DISK = re.compile(r"/dev/z?ram\d")
# systemd-tmpfiles deletes files here at a boot or after some days, even on a disk.
TEMPORARY = (Path("/tmp"), Path("/var/tmp"))  # noqa: S108 - Nothing is written there.


def volatile_warnings(config: Config, file: Path | None) -> Iterator[str]:
    """Yield the warning, unless the pool is a trial. `file` is the configuration file, if known."""
    if not _is_trial(config, file) and (why := why_volatile(config.state_dir)):
        yield (
            f"HAD_STATE_DIR = {config.state_dir}: {why}. This member then forgets its vote and its"
            " saved copies, and a scheduler may start on an old state; name a directory that"
            " stays on a local disk"
        )


def _is_trial(config: Config, file: Path | None) -> bool:
    """Return whether the pool seems to be only a trial.

    A pool is a trial if all its members are on this machine. It is also a trial if both `file` and
    HAD_STATE_DIR are in temporary directories.
    """
    places = (*TEMPORARY, Path(tempfile.gettempdir()))
    return are_all_here(config.voters) or (
        file is not None
        and all(any(map(one.absolute().is_relative_to, places)) for one in (file, config.state_dir))
    )


def why_volatile(directory: Path) -> str:
    """Return why this directory would lose its files, or ""."""
    directory, mount = Path(os.path.realpath(directory)), mount_above(directory)
    if mount and _is_in_memory(mount):
        return f"this directory is in memory ({mount.file_system}), so a reboot empties it"
    for place in filter(directory.is_relative_to, TEMPORARY):
        return f"the system deletes the files in {place}, at a reboot or when they are old"
    return ""


def _is_in_memory(mount: Mount) -> bool:
    # An overlay stores its changes in its upper directory, so the mount of that directory decides.
    # In a container, the upper directory is a path of the host, which we cannot see.
    if mount.upper and os.path.isdir(mount.upper):  # noqa: PTH112 - It never raises.
        mount = mount_above(mount.upper) or mount
    return mount.file_system in IN_MEMORY or bool(RAM_DISK.match(mount.origin))
