"""Which files other processes can write to right now, according to /proc.

It only reads /proc and takes no lock or lease on a file. A process that we may not inspect (one of
another user, if we are not root) shows no files.
"""

import contextlib
import os
import re
import stat
import time

from hadelect.core.frozen import frozen_struct

# A line of /proc/PID/maps for a shared, writable mapping: device, inode and path.
_SHARED = re.compile(rb" .w.s \w+ (\w+):(\w+) (\d+) +(/.*)")

Inode = tuple[int, int]  # Device and inode number.


@frozen_struct
class OpenFiles:
    """Absolute paths, as the kernel has them."""

    mapped: frozenset[tuple[bytes, Inode]] = frozenset()  # Shared and writable.
    opened: frozenset[bytes] = frozenset()  # For writing; only those with a wanted prefix.


class Processes:
    """Inspects a process again only if it has run since: otherwise it has written nothing."""

    def __init__(self, prefixes: tuple[bytes, ...]) -> None:
        self._prefixes = prefixes
        self._cpu_ns: dict[int, int] = {}
        self._files: dict[int, OpenFiles] = {}  # Only of the processes that have some.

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
        """Descriptors first: a file that is mapped and closed meanwhile is in one of the lists."""
        self._files.pop(pid, None)
        with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):
            opened = _opened(pid, self._prefixes)
            mapped = _mapped(pid)
            if opened or mapped:
                self._files[pid] = OpenFiles(mapped, opened)


def _cpu_times() -> dict[int, int]:
    """By pid, of all processes but ours."""
    times = {}
    for name in filter(str.isdigit, os.listdir("/proc")):  # noqa: PTH208 - Path costs much more
        pid = int(name)
        try:
            times[pid] = time.clock_gettime_ns(~pid << 3 | 2)  # As clock_getcpuclockid() makes it.
        except OSError:  # It has ended, or /proc is that of another namespace.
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
        except OSError:  # It was closed meanwhile, or its path is too long.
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
