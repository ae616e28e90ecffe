"""Gives the init a mount namespace of its own, and keeps it like the host's until the start.

The namespace is a copy of the host's mounts, with a /proc that shows the inner pids. The kernel
repeats a later mount or unmount in the copy only if the mount above it is shared. systemd makes all
mounts shared, but a container's mounts are usually private. There the scheduler would miss the disk
that HAD_PRE_START has mounted, and a standby would keep the disk that HAD_POST_STOP has unmounted.
So the waiting init makes a new copy after such a change.

The new copy needs root with CAP_SYS_CHROOT. A scheduler that already runs gets no new copy.
"""

import os

from hadelect.supervisor.linux import isolate_mounts


class Mounts:
    """The init's way back to the host's mounts. The constructor makes the first copy."""

    __slots__ = ("_copied", "_cwd", "_host", "_root", "table")

    def __init__(self) -> None:
        # The host's mount table. After each change, this descriptor reports EPOLLPRI.
        self.table = os.open("/proc/self/mountinfo", os.O_RDONLY)
        self._host = os.open("/proc/self/ns/mnt", os.O_RDONLY)
        self._root = os.open("/proc/self/root", os.O_PATH)
        self._cwd = os.open("/proc/self/cwd", os.O_PATH)
        self._copy()

    def is_outdated(self) -> bool:
        return self._read() != self._copied

    def copy_again(self) -> bool:
        """Enter a new copy of the host's mounts. Return False if we lack the right to do so.

        After an OSError, this process may have the wrong /proc, and must exit.
        """
        try:
            os.setns(self._host, os.CLONE_NEWNS)  # This resets the root and the working directory.
        except PermissionError:
            return False
        os.fchdir(self._root)
        os.chroot(".")
        os.fchdir(self._cwd)
        self._copy()
        return True

    def close(self) -> None:
        for fd in (self.table, self._host, self._root, self._cwd):
            os.close(fd)

    def _copy(self) -> None:
        self._copied = self._read()  # This comes first, so that no change is missed.
        isolate_mounts()

    def _read(self) -> list[bytes]:
        os.lseek(self.table, 0, os.SEEK_SET)
        return unshared(b"".join(iter(lambda: os.read(self.table, 65536), b"")))


def unshared(table: bytes) -> list[bytes]:
    """Return the lines of a mountinfo file whose changes the kernel does not repeat in a copy."""
    lines = [(line, line.partition(b" - ")[0].split(b" ")) for line in table.split(b"\n") if line]
    # The fields are the mount's id, its parent's id, four others, and then the optional tags.
    shared = {
        fields[0] for _, fields in lines if any(tag.startswith(b"shared:") for tag in fields[6:])
    }
    return [line for line, fields in lines if fields[1] not in shared]
