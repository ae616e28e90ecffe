"""Finds bind mounts of STATE_FILE, or of anything in it, because such mounts do not work with
replication.

To update a standby, the replication daemon swaps each entry of STATE_FILE with its shadow, a hidden
second copy beside it. A bind mount stays attached to the files that were swapped away. So after
every second update, it shows the shadow instead of the live files. A bind mount of the directory
above the entry is safe.
"""

import contextlib
import os
from collections.abc import Iterator, Sequence
from pathlib import Path

from hadelect.config.mounts import Mount, mount_holding, mounts, mounts_within
from hadelect.core.frozen import frozen_struct


def second_copy_of(root: Path) -> Path:
    """Return the path of the hidden copy in which the replication daemon prepares the next version
    of this entry of STATE_FILE.
    """
    return root.with_name(f".{root.name}.hadelect")


@frozen_struct
class Alias:
    """An Alias is a pair of paths to the same file or directory.

    `ours` is the path by which this process knows it. `theirs` is its path through another mount,
    such as a bind mount in a container.
    """

    theirs: Path
    ours: Path


class StatePaths:
    """A StatePaths records on which device, and where on that device, each entry of STATE_FILE
    lies.

    With this, it can recognise other mounts that show the same files.
    """

    def __init__(self, roots: Sequence[Path]) -> None:
        self.roots = tuple(Path(os.path.realpath(root.parent), root.name) for root in roots)
        # Each tuple describes the parent directory of an entry: our path to it, its device, and its
        # path within that device.
        self._parents: list[tuple[Path, str, Path]] = []
        for parent in dict.fromkeys(root.parent for root in self.roots):
            holder = mount_holding(parent)
            if holder is not None and parent.is_relative_to(holder.point):
                inner = holder.source / parent.relative_to(holder.point)
                self._parents.append((parent, holder.device, inner))

    def aliases(self, mount: Mount) -> Iterator[Alias]:
        """Yield an Alias, a pair of the path through `mount` and our own path, for each place where
        `mount` shows the directory that contains an entry of STATE_FILE, or something below that
        directory.

        Yield nothing if `mount` shows only other files.
        """
        for parent, device, inner in self._parents:
            if mount.device != device:
                continue
            if inner.is_relative_to(mount.source):
                yield Alias(mount.point / inner.relative_to(mount.source), parent)
            elif mount.source.is_relative_to(inner):
                yield Alias(mount.point, parent / mount.source.relative_to(inner))


@frozen_struct
class BindMount:
    """A BindMount is a writable bind mount of an entry of STATE_FILE, of the entry's shadow, or of
    a part of either.

    The shadow is the hidden copy beside the entry, in which the replication daemon builds the next
    version.
    """

    point: Path
    root: Path
    shows_second_copy: bool
    pid: int | None  # `pid` is a process that has this mount, or None if our own process has it.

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
    """Return the bind mounts that show files of the STATE_FILE entries `roots`, or of their
    shadows, under another path.

    The mounts of this process and of the processes `pids` are searched. Read-only mounts are left
    out, because a scheduler cannot store its state on them.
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
    """Return the pid of one process in each mount namespace that is not our own, as far as we may
    inspect the processes.
    """
    first: dict[str, str] = {}
    with contextlib.suppress(OSError):
        for name in ("self", *filter(str.isdecimal, os.listdir("/proc"))):  # noqa: PTH208 - Path costs much more
            with contextlib.suppress(OSError):
                first.setdefault(os.readlink(f"/proc/{name}/ns/mnt"), name)  # noqa: PTH115 - as above
    return [int(name) for name in first.values() if name != "self"]
