"""Finds the files that other processes can write to right now, according to /proc.

It only reads /proc, and takes no file lock or file lease (fcntl). No files are found for a process
that we may not inspect. If we are not root, that applies to the processes of other users.
"""

import contextlib
import os
import re
import stat
import time
from pathlib import Path

from hadelect.core.frozen import frozen_struct
from hadelect.schedulers.owners import real_uid, users_of_state
from hadelect.system import proc

# The device, inode and path of a shared, writable mapping in /proc/PID/maps. The match begins at
# the start of a line, because any user can map a file whose name looks like these fields.
_SHARED = re.compile(rb"^\S+ .w.s \w+ (\w+):(\w+) (\d+) +(/.*)", re.MULTILINE)

type Inode = tuple[int, int]  # A device number and an inode number.


@frozen_struct
class OpenFiles:
    """The absolute paths of the files that processes can write to."""

    # The files with a shared, writable mapping.
    mapped: frozenset[tuple[bytes, Inode]] = frozenset()
    # The files that are open for writing, but only those with a wanted prefix.
    opened: frozenset[bytes] = frozenset()


class Processes:
    """Finds the files that other processes have mapped or open for writing.

    A process is inspected again only if it has used CPU time since its last inspection. A process
    that has not run cannot have opened, mapped or written a file.
    """

    def __init__(self, prefixes: tuple[bytes, ...]) -> None:
        self._prefixes = prefixes
        self._namespace = _user_namespace("self")
        self._cpu_ns: dict[int, int] = {}
        self._files: dict[int, OpenFiles] = {}  # Only for the processes that have such files.

    def open_files(self) -> OpenFiles:
        before, self._cpu_ns = self._cpu_ns, _cpu_times()
        self._files = {pid: files for pid, files in self._files.items() if pid in self._cpu_ns}
        for pid, cpu_ns in self._cpu_ns.items():
            if before.get(pid) != cpu_ns:
                self._inspect(pid)
        return OpenFiles(
            frozenset().union(*(files.mapped for files in self._files.values())),
            frozenset().union(*(files.opened for files in self._files.values())),
        )

    def _inspect(self, pid: int) -> None:
        """Record which files this process has open for writing or has mapped for writing.

        The descriptors are read before the mappings. So a file that is mapped and then closed
        meanwhile appears in at least one of the two lists.
        """
        self._files.pop(pid, None)
        with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):
            if self._is_in_a_users_container(pid):
                return
            opened = _opened(pid, self._prefixes)
            mapped = _mapped(pid)
            if opened or mapped:
                self._files[pid] = OpenFiles(mapped, opened)

    def _is_in_a_users_container(self, pid: int) -> bool:
        """Return whether an ordinary user may have mounted other files at the paths of the state.

        Such a process is ignored. Otherwise a file that it has mapped would be mistaken for the
        live file with the same path, and each check would read that live file.
        """
        if _user_namespace(pid) == self._namespace:
            return False
        return real_uid(Path(f"/proc/{pid}")) not in users_of_state(self._prefixes)


def _user_namespace(pid: int | str) -> str:
    try:
        return os.readlink(f"/proc/{pid}/ns/user")  # noqa: PTH115 - Path costs much more
    except OSError:  # The kernel has no user namespaces, or we may not inspect the process.
        return ""


def _cpu_times() -> dict[int, int]:
    """Return the CPU time in nanoseconds of each process except ours, by pid."""
    times = {}
    for pid in proc.pids():
        try:
            # The id of the process's CPU clock, as clock_getcpuclockid() makes it.
            times[pid] = time.clock_gettime_ns(~pid << 3 | 2)
        except OSError:  # The process has exited, or /proc is that of another namespace.
            times[pid] = time.monotonic_ns()
    times.pop(os.getpid(), None)
    return times


def _opened(pid: int, prefixes: tuple[bytes, ...]) -> frozenset[bytes]:
    found = set()
    directory = b"/proc/%d/fd/" % pid
    for name in os.listdir(directory):  # noqa: PTH208 - of bytes
        try:
            path = os.readlink(directory + name)  # noqa: PTH115 - of bytes
            if path.startswith(prefixes) and os.lstat(directory + name).st_mode & stat.S_IWUSR:
                found.add(path)
        except OSError:  # The descriptor was closed meanwhile, or its path is too long.
            continue
    return frozenset(found)


def _mapped(pid: int) -> frozenset[tuple[bytes, Inode]]:
    with open(b"/proc/%d/maps" % pid, "rb", buffering=0) as maps:  # noqa: PTH123 - of bytes
        text = maps.read()
    if b"w-s " not in text and b"wxs " not in text:
        return frozenset()
    return frozenset(
        (path.replace(b"\\012", b"\n"), (os.makedev(int(major, 16), int(minor, 16)), int(inode)))
        for major, minor, inode, path in _SHARED.findall(text)
    )
