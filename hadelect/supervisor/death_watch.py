"""Notices the death of the daemon some milliseconds before its socket closes.

The kernel releases the memory of a dying process before it closes its descriptors. For a process
with gRPC this takes milliseconds. Before both it marks the robust mutexes that a dying thread
holds, and wakes the threads that wait for them (get_robust_list(2)). So the daemon's main thread
holds such a mutex as long as it lives.

1. The mark means that the daemon will send nothing more. It proves nothing about its tree.
2. If this does not work (another libc or machine), the closing socket tells us the same, later.
3. The daemon owns the page. We read one word of it, and no content of it can harm us.
4. The supervisor waits in a second thread, which a fork of the first one does not have.
"""

from __future__ import annotations

import _thread
import ctypes
import errno
import mmap
import os
import socket

from hadelect.supervisor import packets
from hadelect.supervisor.linux import cannot_shrink, memory_file, raise_priority
from hadelect.supervisor.packets import JunkError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from hadelect.supervisor.linux import EventLoop
    from hadelect.supervisor.packets import Packet

MORTAL = "mortal"  # The command that brings the page.
_SIZE = mmap.PAGESIZE
_FUTEX_WAIT, _FUTEX_WAKE = 0, 1
_WAITERS, _OWNER_DIED, _OWNER = 1 << 31, 1 << 30, (1 << 30) - 1  # Bits of the word, see futex(2).
_SHARED = _ROBUST = 1
_ATTRIBUTES = 64  # Room for a pthread_mutexattr_t.
_libc = ctypes.CDLL(None, use_errno=True)


def _futex_number() -> int:
    """The number of the system call; 0 if we do not know it."""
    if ctypes.sizeof(ctypes.c_void_p) != 8:
        return 0  # A 32-bit process on a 64-bit kernel has other numbers.
    return {"x86_64": 202, "aarch64": 98}.get(os.uname().machine, 0)


class LifeMutex:
    """The daemon's main thread makes it and keeps it as long as it lives."""

    def __init__(self, supervisor_fd: int) -> None:
        fd = memory_file("hadelect-life", _SIZE)
        self._page = mmap.mmap(fd, _SIZE)
        self._word = ctypes.c_uint32.from_buffer(self._page)
        self.is_held = _futex_number() > 0 and self._hold()
        if self.is_held:
            with socket.socket(fileno=os.dup(supervisor_fd)) as sock:
                packets.send(sock, {"do": MORTAL}, (fd,))
        os.close(fd)

    def _hold(self) -> bool:
        """Lock it. Returns False if this libc's mutex does not begin with the futex word."""
        attributes = ctypes.create_string_buffer(_ATTRIBUTES)
        mutex = ctypes.byref(self._word)
        _libc.pthread_mutexattr_init(attributes)
        _libc.pthread_mutexattr_setpshared(attributes, _SHARED)
        _libc.pthread_mutexattr_setrobust(attributes, _ROBUST)
        _libc.pthread_mutex_init(mutex, attributes)
        _libc.pthread_mutex_lock(mutex)
        if self._word.value & _OWNER != _thread.get_native_id():
            return False
        self._word.value |= _WAITERS  # Else the kernel wakes no waiter.
        return True


class DeathWatch:
    """Calls `on_dying` once, from the loop, when the daemon that sent `packet` is dying."""

    def __init__(self, loop: EventLoop, packet: Packet, on_dying: Callable[[], None]) -> None:
        """Raises JunkError if the packet brings no page, if the page may shrink, or if no thread
        can be started.
        """
        self._number = _futex_number()
        self._page = _page(packet)
        self._word = ctypes.c_uint32.from_buffer(self._page)
        self._loop = loop
        self._on_dying = on_dying
        try:
            self._read_end, self._write_end = os.pipe2(os.O_CLOEXEC)
        except OSError as error:
            raise JunkError(f"{MORTAL}: {error}") from None
        try:
            _thread.start_new_thread(self._wait, ())
        except RuntimeError as error:
            os.close(self._read_end)
            os.close(self._write_end)
            raise JunkError(f"{MORTAL}: {error}") from None
        loop.watch(self._read_end, self._on_wait_ended)

    def end(self) -> None:
        """Its process has ended. End our thread, too: there is no mark if the page was unmapped."""
        self._word.value |= _OWNER_DIED
        _libc.syscall(self._number, ctypes.byref(self._word), _FUTEX_WAKE, 1)

    def _wait(self) -> None:
        """Runs in a thread of its own: the event loop cannot wait for a futex."""
        raise_priority()  # A thread does not inherit it.
        while not (found := self._word.value) & _OWNER_DIED:
            word, expected = ctypes.byref(self._word), ctypes.c_uint32(found)
            slept = _libc.syscall(self._number, word, _FUTEX_WAIT, expected, None)
            if slept < 0 and ctypes.get_errno() not in (errno.EAGAIN, errno.EINTR):
                break  # It does not work on this machine.
        else:
            os.write(self._write_end, b"x")
        os.close(self._write_end)

    def _on_wait_ended(self, _: int) -> None:
        is_dying = bool(os.read(self._read_end, 1))
        self._loop.unwatch(self._read_end)
        os.close(self._read_end)
        if is_dying:
            self._on_dying()


def _page(packet: Packet) -> mmap.mmap:
    if len(packet.fds) != 1:
        raise JunkError(f"{MORTAL}: one descriptor is needed")
    try:
        is_lasting = cannot_shrink(packet.fds[0])
        if not is_lasting or os.fstat(packet.fds[0]).st_size < _SIZE:
            raise JunkError(f"{MORTAL}: the page may shrink")
        return mmap.mmap(packet.fds[0], _SIZE)
    except OSError as error:
        raise JunkError(f"{MORTAL}: {error}") from None
