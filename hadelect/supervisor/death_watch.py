"""Notices the death of the daemon some milliseconds before the daemon's socket closes.

The kernel releases the memory of a dying process before it closes the descriptors. For a process
with gRPC, this takes milliseconds. Even earlier, the kernel marks the robust mutexes that the dying
thread has locked, and wakes the threads that wait for them (see get_robust_list(2)). So the
daemon's main thread locks such a mutex for its whole life, in a page of memory that it shares with
the supervisor.

1. The mark means that the daemon will send nothing more. It proves nothing about the scheduler.
2. The mechanism may not work with another libc or architecture. The supervisor then notices the
   death a little later, when the socket closes.
3. The daemon can write to the page. The supervisor reads only one word of it, and no value of that
   word can harm the supervisor.
4. The event loop cannot wait for a mutex, so a child of the supervisor does that. A thread would
   not do, because the supervisor forks, and a fork inherits the locks of other threads.
"""

import _thread
import ctypes
import errno
import mmap
import os
import signal
import socket

from hadelect.supervisor import packets
from hadelect.supervisor.child_process import close_other_fds
from hadelect.supervisor.linux import (
    cannot_shrink,
    die_with_parent,
    memory_file,
    name_process,
    raise_priority,
)
from hadelect.supervisor.packets import JunkError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import NoReturn

    from hadelect.supervisor.child_process import ChildReaper
    from hadelect.supervisor.linux import EventLoop
    from hadelect.supervisor.packets import Packet

MORTAL = "mortal"  # The daemon sends the shared page in a packet with this command.
_SIZE = mmap.PAGESIZE
_FUTEX_WAIT = 0
# The bits of the futex word, see futex(2).
_WAITERS, _OWNER_DIED, _OWNER = 1 << 31, 1 << 30, (1 << 30) - 1
_SHARED = _ROBUST = 1
_ATTRIBUTES = 64  # This many bytes are enough for a pthread_mutexattr_t.
_libc = ctypes.CDLL(None, use_errno=True)


def _futex_number() -> int:
    """Return the number of the futex system call, or 0 on an architecture that we do not know."""
    if ctypes.sizeof(ctypes.c_void_p) != 8:
        return 0  # A 32-bit process on a 64-bit kernel has other numbers.
    return {"x86_64": 202, "aarch64": 98}.get(os.uname().machine, 0)


class LifeMutex:
    """The robust mutex that stays locked for the daemon's whole life.

    The daemon's main thread must create it.
    """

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
        """Lock the mutex. Return False if the supervisor cannot watch a mutex of this libc."""
        attributes = ctypes.create_string_buffer(_ATTRIBUTES)
        mutex = ctypes.byref(self._word)
        _libc.pthread_mutexattr_init(attributes)
        _libc.pthread_mutexattr_setpshared(attributes, _SHARED)
        _libc.pthread_mutexattr_setrobust(attributes, _ROBUST)
        _libc.pthread_mutex_init(mutex, attributes)
        _libc.pthread_mutex_lock(mutex)
        # The supervisor expects the futex word at the beginning of the mutex.
        if self._word.value & _OWNER != _thread.get_native_id():
            return False
        self._word.value |= _WAITERS  # Without this bit, the kernel would wake no waiter.
        return True


class DeathWatch:
    """Calls `on_dying` once, from the event loop, as soon as the daemon begins to die."""

    def __init__(
        self, loop: EventLoop, children: ChildReaper, packet: Packet, on_dying: Callable[[], None]
    ) -> None:
        """Fork a process that waits on the mutex in the page that `packet` carries.

        Raises JunkError if the page is missing or unusable, and OSError at a shortage.
        """
        self._loop, self._children, self._on_dying = loop, children, on_dying
        supervisor = os.getpid()
        with _page(packet) as page:
            self._read_end, write_end = os.pipe2(os.O_CLOEXEC)
            try:
                self._pid = os.fork()
                if self._pid == 0:
                    _wait(page, write_end, supervisor)
            except OSError:
                os.close(self._read_end)
                raise
            finally:
                os.close(write_end)
        children.expect(self._pid)
        loop.watch(self._read_end, self._on_wait_ended)

    def end(self) -> None:
        """Kill the waiting process, which the kernel does not wake if the mutex was unmapped."""
        if self._pid in self._children.expected:  # It is not reaped, so the pid is still its own.
            os.kill(self._pid, signal.SIGKILL)
        self._children.forget(self._pid)

    def _on_wait_ended(self, _: int) -> None:
        is_dying = bool(os.read(self._read_end, 1))
        self._loop.unwatch(self._read_end)
        os.close(self._read_end)
        if is_dying:
            self._on_dying()


def _wait(page: mmap.mmap, pipe: int, supervisor: int) -> NoReturn:
    """Write to `pipe` as soon as the mutex is marked as having a dead owner, and exit."""
    try:
        signal.set_wakeup_fd(-1)
        close_other_fds(pipe)
        die_with_parent()
        name_process("hadelect-watch")
        raise_priority()
        word, futex = ctypes.c_uint32.from_buffer(page), _futex_number()
        while not (found := word.value) & _OWNER_DIED:
            if os.getppid() != supervisor:
                break  # The supervisor has ended before `die_with_parent`.
            expected = ctypes.c_uint32(found)
            slept = _libc.syscall(futex, ctypes.byref(word), _FUTEX_WAIT, expected, None)
            if slept < 0 and ctypes.get_errno() not in (errno.EAGAIN, errno.EINTR):
                break  # Waiting for a futex does not work on this machine.
        else:
            os.write(pipe, b"x")
    finally:
        os._exit(0)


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
