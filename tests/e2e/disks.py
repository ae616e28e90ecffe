"""A small disk on a loop device that fails on demand.

A hung disk is really frozen, with FIFREEZE. A process that writes to it waits in state D until
`repair`, and not even SIGKILL ends it.

The disk is thawed and unmounted by `close`, at exit, or by the next run's `sweep`.
"""

import atexit
import contextlib
import fcntl
import itertools
import os
import re
import shutil
import subprocess
from collections.abc import Callable
from enum import Enum
from pathlib import Path

from tests.e2e.lan import PREFIX, owner, run, started

RUN = Path("/run")
KINDS = {  # The size in megabytes, the options of mkfs, and the options of mount.
    "ext4": (8, ("-q", "-m", "0"), "loop,errors=remount-ro"),
    "xfs": (320, ("-q", "-m", "reflink=1"), "loop"),
    "btrfs": (320, ("-q",), "loop"),
}
FIFREEZE, FITHAW = 0xC0045877, 0xC0045878
_count = itertools.count(1)


class Failure(Enum):
    FULL = "full"
    READ_ONLY = "read-only"
    HUNG = "hung"
    REMOVED = "removed"


class Disk:
    def __init__(self, kind: str = "ext4", megabytes: int = 0) -> None:
        """Make an empty disk, and mount it at `path`."""
        self._kind, self._megabytes = kind, megabytes or KINDS[kind][0]
        self.path = RUN / f"{PREFIX}-{owner()}-disk{next(_count)}"
        self._image = image_of(self.path)
        self.path.mkdir()
        atexit.register(self.close)
        self._make()

    @property
    def state(self) -> Path:
        """The path of a directory on the disk, which the user of the disk creates."""
        return self.path / "state"

    def fail(self, failure: Failure) -> None:
        failures: dict[Failure, Callable[[], None]] = {
            Failure.FULL: self._fill,
            Failure.READ_ONLY: self._go_read_only,
            Failure.HUNG: lambda: _ioctl(self.path, FIFREEZE),
            Failure.REMOVED: lambda: shutil.rmtree(self.state),
        }
        failures[failure]()

    def repair(self) -> None:
        """Thaw a hung disk, or make room on a full one. A read-only disk stays read-only."""
        with contextlib.suppress(OSError):
            _ioctl(self.path, FITHAW)
        with contextlib.suppress(OSError):
            (self.path / "filler").unlink()

    def leave_free(self, size: int) -> None:
        """Fill the disk until only `size` bytes are free. `repair` frees the space again."""
        with (self.path / "filler").open("ab") as filler, contextlib.suppress(OSError):
            wanted = max(1, filler.tell() + shutil.disk_usage(self.path).free - size)
            filler.truncate(wanted)
            os.posix_fallocate(filler.fileno(), 0, wanted)

    def unmount(self) -> None:
        """Leave an empty directory at `path`. No process may have a file of the disk open."""
        run("umount", str(self.path))

    def mount(self) -> None:
        run("mount", "-o", KINDS[self._kind][2], str(self._image), str(self.path))

    def replace(self) -> None:
        """Put an empty disk in its place. No process may have a file of the old disk open."""
        self.unmount()
        self._image.unlink()
        self._make()

    def close(self) -> None:
        """Remove the disk. A second call does nothing."""
        atexit.unregister(self.close)
        _discard(self.path)

    def _make(self) -> None:
        _, made, _ = KINDS[self._kind]
        with self._image.open("wb") as image:
            image.truncate(self._megabytes << 20)
        run(f"mkfs.{self._kind}", *made, str(self._image))
        self.mount()

    def _fill(self) -> None:
        with (self.path / "filler").open("wb", buffering=0) as filler, contextlib.suppress(OSError):
            for size in (1 << 16, 1 << 10, 1):
                with contextlib.suppress(OSError):
                    while True:
                        filler.write(bytes(size))

    def _go_read_only(self) -> None:
        """Trigger an ext4 error, after which the kernel refuses all writes, even to open files."""
        device = self.path.stat().st_dev
        name = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}").resolve().name
        Path(f"/sys/fs/ext4/{name}/trigger_fs_error").write_text("asked for by a test\n")


def image_of(path: Path) -> Path:
    return path.with_name(f"{path.name}.img")


def sweep() -> None:
    """Thaw and remove what crashed runs left."""
    for path in RUN.glob(f"{PREFIX}-*-disk*"):
        match = re.match(rf"{PREFIX}-(\d+)\.(\d+)-", path.name)
        if path.suffix != ".img" and match and started(int(match[1])) != int(match[2]):
            _discard(path)


def _discard(path: Path) -> None:
    if path.is_mount():
        with contextlib.suppress(OSError):
            _ioctl(path, FITHAW)
        subprocess.run(["umount", "--lazy", path], capture_output=True, check=False)
    with contextlib.suppress(FileNotFoundError):
        shutil.rmtree(path)  # Files may have been written there while the disk was not mounted.
    image_of(path).unlink(missing_ok=True)


def _ioctl(path: Path, request: int) -> None:
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.ioctl(fd, request, 0)
    finally:
        os.close(fd)
