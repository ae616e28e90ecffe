"""Descriptors that stand for one process, even after its pid has been reused.

RHEL 8's kernel can send a signal through a descriptor of /proc/PID, but has no pidfd_open. Such a
descriptor cannot be polled, so `ProcDirectory` needs other proofs of the process's end.

1. Only the error ENOSYS chooses a `ProcDirectory`.
2. A process is alive until the kernel says that it is a zombie or was reaped. A missing or
   unreadable file proves nothing. Neither does a closed pipe, because the init closes its
   descriptors before the kernel kills the other processes of its namespace.
3. A read of /proc may block. So the status of a child is never read, and that of another process
   only after it has been sent SIGKILL.
"""

import errno
import fcntl
import os
import select
import signal

from hadelect.supervisor.linux import SHORTAGE_ERRNOS, memory_file, pidfd_open, pidfd_send_signal

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from hadelect.supervisor.linux import EventLoop


class Pidfd:
    __slots__ = ("fd", "pid")

    def __init__(self, pid: int, fd: int) -> None:
        self.pid = pid
        self.fd = fd

    def kill(self, number: int = signal.SIGKILL) -> None:
        """Send a signal. Do nothing if the process has ended."""
        try:
            pidfd_send_signal(self.fd, number)
        except ProcessLookupError:
            return

    def has_ended(self) -> bool:
        """Return whether the process is known to have ended, with all its threads.

        PID 1 of a PID namespace ends only after all other processes in that namespace.
        """
        poll = select.poll()
        poll.register(self.fd, select.POLLIN)
        return bool(poll.poll(0))

    def watch(self, loop: EventLoop, on_ended: Callable[[], None]) -> None:
        """Call `on_ended` when this child of ours has ended, until `loop.unwatch(fd)`."""
        loop.watch(self.fd, lambda _: on_ended())

    def close(self) -> None:
        os.close(self.fd)


class ProcDirectory(Pidfd):
    """A descriptor of /proc/PID, in place of a pidfd."""

    __slots__ = ("may_read",)

    def __init__(self, pid: int, fd: int) -> None:
        super().__init__(pid, fd)
        self.may_read = False

    def kill(self, number: int = signal.SIGKILL) -> None:
        super().kill(number)
        self.may_read |= number == signal.SIGKILL

    def has_ended(self) -> bool:
        if self._was_reaped():  # This comes first, because another child may have the pid by now.
            return True
        try:
            return os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None
        except ChildProcessError:
            # The daemon has killed the init, for example, and the frozen supervisor cannot reap it.
            return self.may_read and self._is_zombie()

    def had_exited(self) -> bool:
        """Return whether our SIGKILL has hit a zombie, which `has_ended` could not see before."""
        try:
            # The 52nd field is the wait status.
            return self.has_ended() and self._read("stat").rpartition(b")")[2].split()[49] != b"9"
        except OSError:
            return False

    def watch(self, loop: EventLoop, on_ended: Callable[[], None]) -> None:
        loop.watch_children(self.fd, lambda _: on_ended() if self.has_ended() else None)

    def is_thread(self) -> bool:
        """Unlike pidfd_open, /proc also accepts the id of a thread. Raises OSError."""
        return b"\nTgid:\t%d\n" % self.pid not in self._read("status")

    def _was_reaped(self) -> bool:
        try:
            pidfd_send_signal(self.fd, 0)
        except OSError as error:
            return error.errno == errno.ESRCH
        return False

    def _is_zombie(self) -> bool:
        try:
            status = self._read("status")
        except OSError:
            return False
        # The state is that of the first thread, which may exit long before the others.
        return b"\nState:\tZ" in status and b"\nThreads:\t1\n" in status

    def _read(self, name: str) -> bytes:
        with open(os.open(name, os.O_RDONLY, dir_fd=self.fd), "rb") as file:
            return file.read()


def open_pidfd(pid: int) -> Pidfd:
    """Raises ProcessLookupError if no process has this pid, and another OSError in doubt."""
    try:
        return Pidfd(pid, pidfd_open(pid))
    except OSError as error:
        if error.errno != errno.ENOSYS:
            raise
    return ProcDirectory(pid, _open_directory(pid))


def _open_directory(pid: int) -> int:
    try:
        # In the /proc of another PID namespace, this pid would name a stranger.
        if os.readlink("/proc/self") == str(os.getpid()):
            return os.open(f"/proc/{pid}", os.O_RDONLY | os.O_DIRECTORY)
    except FileNotFoundError, PermissionError:
        os.getpgid(pid)  # The mount option hidepid hides nothing from this call.
    raise PermissionError(errno.EACCES, f"/proc does not show the process {pid}")


def received_pidfd(pid: int, fd: int) -> Pidfd:
    """Take over the descriptor of a Pidfd that another process has sent."""
    # fstat fails for the directory of a reaped process, but the flags stay.
    is_directory = fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_DIRECTORY
    return ProcDirectory(pid, fd) if is_directory else Pidfd(pid, fd)


def find_pidfd(pid: int) -> Pidfd | None:
    """Return None if no process has this pid, or if the number belongs to a thread.

    This is only for callers that search /proc anyway, because the result may read it at once.
    """
    try:
        pidfd = open_pidfd(pid)
    except OSError as error:
        # For a thread, the kernel answers EINVAL, or ENOENT (seen with Linux 6.18).
        if error.errno in (errno.ESRCH, errno.EINVAL, errno.ENOENT):
            return None
        raise
    return _unless_thread(pidfd) if isinstance(pidfd, ProcDirectory) else pidfd


def _unless_thread(directory: ProcDirectory) -> Pidfd | None:
    directory.may_read = True
    try:
        if not directory.is_thread():
            return directory
    except OSError:
        if not directory.has_ended():
            directory.close()
            raise
    directory.close()
    return None


def lacks() -> str:
    """Return a message about a feature that the kernel or the C library lacks, or ""."""
    linux = f"Linux {os.uname().release}"
    try:
        os.close(memory_file("hadelect-trial"))
        if _is_proc_unusable():
            return (
                f"{linux} has no pidfd_open, so hadelect must see all processes of its own PID"
                " namespace in /proc; run hadelect as root, or mount /proc without hidepid"
            )
        own = open_pidfd(os.getpid())
        try:
            own.kill(0)
            # Some kernels of RHEL 8 make pidfds that are always readable.
            if own.has_ended():
                return f"{linux} reports that a living process has ended; install another kernel"
        finally:
            own.close()
    except AttributeError:
        return "the C library has no memfd_create; hadelect needs glibc 2.27 or later"
    except OSError as error:
        if error.errno not in SHORTAGE_ERRNOS:
            return (
                f"{linux} refuses {error.strerror}; hadelect needs Linux 5.3 or later, or the"
                " kernel of RHEL 8.9 or later, and no seccomp filter against this call"
            )
    return ""


def _is_proc_unusable() -> bool:
    """Hidepid hides PID 1 from ordinary users, and even their own children during an exec."""
    try:
        open_pidfd(1).close()
    except OSError as error:
        return error.errno == errno.EACCES
    return False
