"""Finds out before a cut-over whether the replication daemon would get enough inotify watches."""

import contextlib
import math
import os
import socket
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path

from hadelect.config.model import Config
from hadelect.system.paths import is_dir, matching, text_or_empty

PER_DIRECTORY = 2  # One watch for the live directory, and one for its second copy.
ROOM_TO_GROW = 2  # The advised limit suffices for a state that is this many times as large.
ROUNDED_TO = 10_000
PEER = struct.Struct("iII")  # The pid, uid and gid that SO_PEERCRED returns.


def too_few_watches(config: Config, proc: Path = Path("/proc")) -> Iterator[str]:
    """Yield a warning if the state's directories need more watches than this user has left."""
    limit = text_or_empty(proc / "sys/fs/inotify/max_user_watches").strip()
    if config.replication is None or not limit.isdecimal():
        return
    directories = count_directories(config.replication.roots)
    needed = PER_DIRECTORY * directories
    used = _watches_in_use(proc, except_by=_listener_of(config.replication_socket))
    if needed + used > int(limit):
        enough = math.ceil((ROOM_TO_GROW * needed + used) / ROUNDED_TO) * ROUNDED_TO
        yield (
            f"the {directories} directories of the state need {needed} inotify watches, but the"
            f" limit is {limit}, and other programs use {used}; the lag would be longer, so run"
            f" this on every head node: `echo fs.inotify.max_user_watches={enough}"
            " >/etc/sysctl.d/hadelect-watches.conf; sysctl --system`"
        )


def count_directories(roots: Iterable[Path]) -> int:
    """Return the number of directories at and below `roots`. No link below a root is followed."""
    unread = [str(root) for root in roots if is_dir(root)]
    count = len(unread)
    while unread:
        with contextlib.suppress(OSError), os.scandir(unread.pop()) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    count += 1
                    if not _is_leaf(entry):
                        unread.append(entry.path)
    return count


def _is_leaf(directory: os.DirEntry[str]) -> bool:
    """Return whether the directory is known to have no subdirectory, without reading it.

    Each subdirectory adds one to its two links. A file system that does not count them shows 1.
    """
    try:
        return directory.stat(follow_symlinks=False).st_nlink == 2
    except OSError:  # The running scheduler has removed it.
        return True


def _watches_in_use(proc: Path, except_by: int) -> int:
    """Return how many watches this user's processes have, without those of the pid `except_by`."""
    count = 0
    for process in matching(proc, "[0-9]*"):
        with contextlib.suppress(OSError):
            if process.name != str(except_by) and process.stat().st_uid == os.geteuid():
                count += sum(_watches_of(process, fd.name) for fd in (process / "fd").iterdir())
    return count


def _watches_of(process: Path, fd: str) -> int:
    with contextlib.suppress(OSError):
        if (process / "fd" / fd).readlink().name == "anon_inode:inotify":
            return (process / "fdinfo" / fd).read_bytes().count(b"\ninotify wd:")
    return 0


def _listener_of(path: Path) -> int:
    """Return the pid of the process that listens on this Unix socket, or 0."""
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as call:
        call.setblocking(False)
        call.connect(str(path))
        peer = call.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, PEER.size)
        return int(PEER.unpack(peer)[0])
    return 0
