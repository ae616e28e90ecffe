"""Wraps the inotify system calls of Linux.

A failure raises OSError, for example if the limit of watches is reached. Only unwatch() ignores
failures.
"""

import ctypes
import os
import struct
from collections.abc import Iterator

MODIFY, ATTRIB, MOVED_FROM, MOVED_TO, CREATE, DELETE = 0x2, 0x4, 0x40, 0x80, 0x100, 0x200
# CLOSE_WRITE is also sent when the last mapping of an already closed file is removed.
CLOSE_WRITE = 0x8
OVERFLOW, IGNORED, IS_DIRECTORY = 0x4000, 0x8000, 0x4000_0000
MOVED = MOVED_FROM | MOVED_TO

_ONLY_DIRECTORIES = 0x0100_0000
_MASK = MODIFY | ATTRIB | CLOSE_WRITE | MOVED | CREATE | DELETE | _ONLY_DIRECTORIES
# An event begins with the watch, the mask, the cookie and the length of the name.
_HEAD = struct.Struct("iIII")
_AT_ONCE = 1 << 16  # One read takes at most this many bytes.

_libc = ctypes.CDLL(None, use_errno=True)


def create() -> int:
    return _checked(_libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC))


def watch(instance: int, directory: int) -> int:
    """Watch an open directory for changes of its entries, and return the number of the watch.

    The watch stays with the directory when that is renamed.
    """
    return _checked(_libc.inotify_add_watch(instance, b"/proc/self/fd/%d" % directory, _MASK))


def watch_writers(instance: int, file: int) -> int:
    """Watch an open file for writers that close it, and return the number of the watch.

    A writer is reported whichever name it has used to open the file. The same file always gets the
    same number, and another file gets another number.
    """
    return _checked(_libc.inotify_add_watch(instance, b"/proc/self/fd/%d" % file, CLOSE_WRITE))


def unwatch(instance: int, number: int) -> None:
    _libc.inotify_rm_watch(instance, number)


def events(instance: int) -> Iterator[tuple[int, int, bytes]]:
    """Yield all queued events, each as the watch's number, the mask and the entry's name."""
    while True:
        try:
            data = os.read(instance, _AT_ONCE)
        except BlockingIOError:
            return
        at = 0
        while at < len(data):
            number, mask, _, length = _HEAD.unpack_from(data, at)
            at += _HEAD.size + length
            yield number, mask, data[at - length : at].rstrip(b"\0")


def _checked(answer: int) -> int:
    if answer < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return answer
