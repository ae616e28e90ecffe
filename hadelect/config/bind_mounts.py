"""Bind mounts through which a process reaches STATE_FILE under another path.

An installation exchanges each entry of STATE_FILE with its hidden second copy. A bind mount of the
entry, or of anything in it, stays with the files. So it shows the second copy after every second
installation. A bind mount of the directory above the entry is safe.
"""

import contextlib
import os
from collections.abc import Iterator, Sequence
from pathlib import Path

from hadelect.config.mounts import Mount, mount_holding, mounts, mounts_within
from hadelect.core.frozen import frozen_struct


def second_copy_of(root: Path) -> Path:
    return root.with_name(f".{root.name}.hadelect")


@frozen_struct
class Alias:
    """A process finds at `theirs` the file or directory that we find at `ours`."""

    theirs: Path
    ours: Path


class StatePaths:
    """Knows where the entries of STATE_FILE lie within their file systems at this moment."""

    def __init__(self, roots: Sequence[Path]) -> None:
        self.roots = tuple(Path(os.path.realpath(root.parent), root.name) for root in roots)
        self._parents: list[tuple[Path, str, Path]] = []  # Our path, the device, the path on it.
        for parent in dict.fromkeys(root.parent for root in self.roots):
            holder = mount_holding(parent)
            if holder is not None and parent.is_relative_to(holder.point):
                inner = holder.source / parent.relative_to(holder.point)
                self._parents.append((parent, holder.device, inner))

    def aliases(self, mount: Mount) -> Iterator[Alias]:
        """Yield the paths at which this mount shows a directory above an entry, or a part of it."""
        for parent, device, inner in self._parents:
            if mount.device != device:
                continue
            if inner.is_relative_to(mount.source):
                yield Alias(mount.point / inner.relative_to(mount.source), parent)
            elif mount.source.is_relative_to(inner):
                yield Alias(mount.point, parent / mount.source.relative_to(inner))


@frozen_struct
class BindMount:
    """A writable mount of an entry of STATE_FILE, of its second copy, or of a part of either."""

    point: Path
    root: Path
    shows_second_copy: bool
    pid: int | None  # A process that has this mount. None means that we have it ourselves.

    @property
    def fault(self) -> str:
        where = f" in the mount namespace of process {self.pid}" if self.pid else ""
        undo = "End that process or its container" if self.pid else "Unmount it"
        return (
            f"STATE_FILE: {self.point} is a bind mount of {self.root}{where}. After every second"
            " update it shows a hidden copy, and what a scheduler writes there is not replicated."
            f" {undo}, and mount the directory {self.root.parent} instead"
        )


def bind_mounts(roots: Sequence[Path], pids: Sequence[int] = ()) -> list[BindMount]:
    """Return our own bind mounts of the state, and those that only these processes have.

    A scheduler cannot keep its state on a read-only mount, so such a mount is left out.
    """
    paths = StatePaths(roots)
    sides = [(root, side) for root in paths.roots for side in (root, second_copy_of(root))]
    names = {side.name for _, side in sides}
    found: dict[Path, BindMount] = {}
    for pid in (None, *pids):
        for mount in mounts(pid):
            if not mount.is_writable or names.isdisjoint(mount.source.parts):
                continue
            for alias in paths.aliases(mount):
                for root, side in sides:
                    if alias.ours.is_relative_to(side):
                        one = BindMount(mount.point, root, side != root, pid)
                        found.setdefault(mount.point, one)
    # A mount inside the state has a message of its own in state_faults.py.
    inside = {point for _, side in sides for point in mounts_within(side)} if found else set()
    return [one for one in found.values() if one.point not in inside]


def other_namespaces() -> list[int]:
    """Return one process of each other mount namespace that we may inspect."""
    first: dict[str, str] = {}
    with contextlib.suppress(OSError):
        for name in ("self", *filter(str.isdecimal, os.listdir("/proc"))):  # noqa: PTH208 - Path costs much more
            with contextlib.suppress(OSError):
                first.setdefault(os.readlink(f"/proc/{name}/ns/mnt"), name)  # noqa: PTH115 - as above
    return [int(name) for name in first.values() if name != "self"]
