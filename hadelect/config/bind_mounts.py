"""Finds bind mounts of STATE_FILE, or of anything in it, which do not work with replication.

To update a standby, the replication daemon swaps each entry of STATE_FILE with its second copy,
which is hidden beside it. A bind mount stays attached to the files that were swapped away. So after
every other update, it shows the second copy instead of the live files. A bind mount of the
directory above the entry is safe.
"""

import contextlib
import os
from collections.abc import Iterator, Sequence
from pathlib import Path

from hadelect.core.frozen import frozen_struct
from hadelect.system import proc
from hadelect.system.mounts import Mount, mount_holding, mounts, mounts_within


def second_copy_of(root: Path) -> Path:
    """Return the path of the second copy of this entry of STATE_FILE."""
    return root.with_name(f".{root.name}.hadelect")


@frozen_struct
class Alias:
    """Two paths to the same file or directory."""

    theirs: Path  # The path through another mount, such as a bind mount in a container.
    ours: Path


class StatePaths:
    """Where each entry of STATE_FILE lies on its device, to recognise other mounts of the entry."""

    def __init__(self, roots: Sequence[Path]) -> None:
        self.roots = tuple(Path(os.path.realpath(root.parent), root.name) for root in roots)
        # For the parent directory of each entry: our path, the device, and the path on that device.
        self._parents: list[tuple[Path, str, Path]] = []
        for parent in dict.fromkeys(root.parent for root in self.roots):
            holder = mount_holding(parent)
            if holder is not None and parent.is_relative_to(holder.point):
                inner = holder.source / parent.relative_to(holder.point)
                self._parents.append((parent, holder.device, inner))

    def aliases(self, mount: Mount) -> Iterator[Alias]:
        """Yield each place where `mount` shows an entry's parent directory, or a part of it."""
        for parent, device, inner in self._parents:
            if mount.device != device:
                continue
            if inner.is_relative_to(mount.source):
                yield Alias(mount.point / inner.relative_to(mount.source), parent)
            elif mount.source.is_relative_to(inner):
                yield Alias(mount.point, parent / mount.source.relative_to(inner))


@frozen_struct
class BindMount:
    """A writable bind mount of an entry of STATE_FILE, its second copy, or a part of either."""

    point: Path
    root: Path
    shows_second_copy: bool
    pid: int | None  # A process that has this mount, or None if our own process has it.

    @property
    def fault(self) -> str:
        where = f" in the mount namespace of process {self.pid}" if self.pid else ""
        in_unit = "Correct ReadWritePaths= in its unit, or end that process or its container"
        undo = in_unit if self.pid else "Unmount it"
        return (
            f"STATE_FILE: {self.point} is a bind mount of {self.root}{where}. After every second"
            " update it shows the second copy, and what a scheduler writes there is not replicated."
            f" {undo}, and mount the directory {self.root.parent} instead"
        )


def bind_mounts(roots: Sequence[Path], pids: Sequence[int] = ()) -> list[BindMount]:
    """Return the bind mounts of `roots` or their second copies, in this process and in `pids`.

    Read-only mounts are left out, because a scheduler cannot store its state on them.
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
    """Return the pid of one process in each other mount namespace that we may inspect."""
    first: dict[str, str] = {}
    with contextlib.suppress(OSError):
        for name in ("self", *map(str, proc.pids())):
            with contextlib.suppress(OSError):
                first.setdefault(os.readlink(f"/proc/{name}/ns/mnt"), name)  # noqa: PTH115 - Path costs much more
    return [int(name) for name in first.values() if name != "self"]
