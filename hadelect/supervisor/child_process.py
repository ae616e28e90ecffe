"""Starts configured programs, kills them at their time limit, and collects their exit statuses."""

import gc
import os
import resource
import signal
import warnings  # noqa: F401 - Otherwise os.execvpe would load it from disk, even for a kill.

from hadelect.supervisor.fence import kill_each
from hadelect.supervisor.linux import boottime_ms, close_from, die_with_parent, memory_file
from hadelect.supervisor.memory import restore_oom_score
from hadelect.supervisor.pidfds import open_pidfd
from hadelect.supervisor.processes import children_of

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import ClassVar, NoReturn, Protocol

    from hadelect.supervisor.pidfds import Pidfd
    from hadelect.supervisor.user import User

    Environment = dict[str, str]

    Starter = Callable[[list[str], Environment, int], int]

    class Reaper(Protocol):
        """Collects the wait statuses of this process's children."""

        def expect(self, pid: int) -> None: ...
        def status(self, pid: int) -> int | None: ...
        def forget(self, pid: int) -> None: ...


# --- Between fork and exec ---
#
# The program gets a session of its own, /dev/null as stdin, its outputs and its user. No signal is
# blocked, and it inherits no other descriptor. Errors are raised as OSError.

NOT_RUN = 127  # A shell gives this exit code when a program is missing or cannot be run.
MAX_FD = 1 << 20  # The default of fs.nr_open, which bounds every limit of open files.
# A process that watches over a program ignores the signals that a terminal or a user may send.
SIGNALS_TO_IGNORE = (
    *(signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT),
    *(signal.SIGUSR1, signal.SIGUSR2, signal.SIGALRM, signal.SIGPIPE),
)


def detach(out: int, err: int, *kept: int) -> None:
    """Prepare a forked child for its exec. The descriptors in `kept` stay open."""
    os.setsid()
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    null = os.open(os.devnull, os.O_RDONLY)
    # Copy the three descriptors to numbers above 2 first, because `out` or `err` may itself have
    # one of the numbers 0 to 2.
    high = [os.dup(fd) for fd in (null, out, err)]
    for number, fd in enumerate(high):
        os.dup2(fd, number)
    close_other_fds(*kept)
    restore_oom_score()


def close_other_fds(*fds: int) -> None:
    """Close all file descriptors above 2, except those in `fds`."""
    low = 3
    for fd in sorted(fds):
        os.closerange(low, fd)
        low = fd + 1
    # os.closerange(low, MAX_FD) would take a second with conda's Python or an old kernel, because
    # it then calls close() for every number.
    try:
        close_from(low)
    except OSError:
        _close_listed_from(low)


def _close_listed_from(low: int) -> None:
    os.closerange(low, low + 1)  # The listing needs a free descriptor.
    try:
        listed = [int(name) for name in os.listdir("/proc/self/fd")]
    except OSError:
        # The present limit is no bound, because it may have been lowered after a file was opened.
        os.closerange(low, MAX_FD)
        return
    for fd in listed:
        if fd >= low:
            os.closerange(fd, fd + 1)  # Unlike os.close, it ignores errors.


def ignored_signals() -> list[int]:
    """Return the signals that this process ignores.

    A child must reset these before its exec, because exec resets only the signals that have a
    handler.
    """
    everything = signal.valid_signals()
    return [number for number in everything if signal.getsignal(number) is signal.SIG_IGN]


def reset_signals(numbers: Iterable[int]) -> None:
    for number in numbers:
        signal.signal(number, signal.SIG_DFL)


def change_user(user: User) -> None:
    """Switch to the uid, gid and groups of `user`. Raises OSError."""
    if (user.uid, user.gid) == (os.getuid(), os.getgid()) and os.getuid() != 0:
        return
    os.setgroups(user.groups)
    os.setgid(user.gid)
    os.setuid(user.uid)


def report_exec_error(pipe: int, error: OSError) -> None:
    """Tell the parent that the exec has failed, by writing the errno to `pipe`.

    After a successful exec, the pipe closes without any data.
    """
    os.write(pipe, str(error.errno or 0).encode())


# --- One command with a time limit ---
#
# 1. Nothing here blocks. The command runs in a session of its own. At the time limit, its process
#    group gets SIGKILL. The command is then treated as ended, even if it is stuck in the kernel.
# 2. The command's output goes to a small memory file that cannot grow. A process that the command
#    leaves in the background may go on writing to that file. With a pipe, such a process would
#    block or lose its reader.

_OUTPUT_BYTES = 64 * 1024
_MAX_LINE = 200  # At most this many characters of the last line are reported.


class Command:
    """One child process with a time limit.

    The owner must call `has_ended` regularly, and `close` at the end.
    """

    __slots__ = ("_code", "_due", "_limit_ms", "_output", "_reaper", "is_late", "pid", "pidfd")

    def __init__(
        self,
        argv: list[str],
        environment: Environment,
        limit_ms: int,
        reaper: Reaper,
        start: Starter | None = None,
    ) -> None:
        """Start the program `argv` with the function `start`, which is `start_by_fork` by default.

        If the start fails, no error is raised: the command ends at once with the code NOT_RUN.
        """
        self._limit_ms = limit_ms
        self._due = boottime_ms() + limit_ms
        self._reaper = reaper
        self._code: int | None = None
        self.is_late = False
        self.pid, self._output = 0, -1
        self.pidfd: Pidfd | None = None
        try:
            self._output = memory_file("hadelect-output", _OUTPUT_BYTES)
            self.pid = (start or start_by_fork)(argv, environment, self._output)
            reaper.expect(self.pid)
            self.pidfd = open_pidfd(self.pid)
        except OSError as error:
            if self._output >= 0:
                os.write(self._output, f"cannot run {argv[0]}: {error.strerror}".encode())
            self._code = NOT_RUN

    @property
    def code(self) -> int | None:
        """Return the command's exit code, or 128 + n if signal n has killed the command.

        Return None while the command runs, and also if it has exceeded its time limit.
        """
        return self._code

    def has_ended(self) -> bool:
        """Return whether the command has ended. After its time limit, kill it and return True."""
        if self.is_late or self._code is not None:
            return True
        if self.pidfd and self.pidfd.has_ended():
            status = self._reaper.status(self.pid)
            code = 1 if status is None else os.waitstatus_to_exitcode(status)
            self._code = code if code >= 0 else 128 - code
        elif boottime_ms() >= self._due:
            self.kill()
            self.is_late = True
        return self.is_late or self._code is not None

    def kill(self) -> None:
        """Send SIGKILL to the command's process group.

        A process that has daemonised has left that group, and is not killed.
        """
        if self.pidfd and self._code is None:
            kill_each((-self.pid,))
            if not self.pidfd.has_ended():  # The child may not have called setsid yet.
                kill_each((self.pid,))

    def close(self) -> None:
        """Close the command's descriptors. This does not kill any process."""
        if self.pid and self._code is None:
            self._reaper.forget(self.pid)  # The killed child must not remain as a zombie.
        if self.pidfd:
            self.pidfd.close()
        if self._output >= 0:
            os.close(self._output)
        self.pidfd, self._output = None, -1

    def describe_end(self) -> str:
        """Say how the command has ended, in words that anybody may read."""
        if self.is_late:
            return f"did not end within {self._limit_ms / 1000:g} s"
        if self._code is not None and self._code > 128:
            return f"ended by signal {self._code - 128}"
        return f"ended with exit code {self._code}"

    def describe_for_log(self) -> str:
        """Like `describe_end`, but add the last line of the output, which may have a password.

        Send the result only as `warned`, because the daemon writes that only to its log.
        """
        output = self._last_line()
        return self.describe_end() + (f" ({output})" if output else "")

    def _last_line(self) -> str:
        if self._output < 0:
            return "its output was not captured"
        end = os.lseek(self._output, 0, os.SEEK_CUR)  # We share the file offset with the child.
        read = os.pread(self._output, 4 * _MAX_LINE, max(0, end - 4 * _MAX_LINE))
        lines = read[:end].decode("utf-8", "replace").strip("\0 \r\n\t").splitlines()
        return "".join(c for c in lines[-1] if c.isprintable())[-_MAX_LINE:] if lines else ""


class SimpleReaper:
    """Reaps only the children that it is asked about.

    The daemon uses it, because a ChildReaper would also reap the daemon's other children.
    """

    # The children that were killed, but were not dead yet when we tried to reap them.
    _left: ClassVar[set[int]] = set()

    def expect(self, pid: int) -> None:
        """Try again to reap the children in `_left`. The new child `pid` needs no registration."""
        for left in tuple(self._left):
            self.status(left)

    def status(self, pid: int) -> int | None:
        self._left.discard(pid)
        try:
            ended, status = os.waitpid(pid, os.WNOHANG)
        except ChildProcessError:
            return None
        if not ended:
            self._left.add(pid)
        return status if ended else None

    def forget(self, pid: int) -> None:
        self.status(pid)


# --- Two ways to start a command. Each returns its pid ---


def start_by_fork(argv: list[str], environment: Environment, out: int, err: int = -1) -> int:
    """Start a program without waiting for the exec, which may hang on a disk. Raises OSError.

    Without `err`, the program's stderr goes to `out`, too.
    """
    pid = _fork()
    if pid == 0:
        _exec(argv, environment, out, out if err < 0 else err)
    return pid


def start_tied(argv: list[str], environment: Environment, output: int) -> int:
    """Like `start_by_fork`, but the kernel kills the child when this process ends."""
    pid = _fork()
    if pid == 0:
        die_with_parent()
        _exec(argv, environment, output, output)
    return pid


def _fork() -> int:
    """Fork a child that collects no garbage, because a child of the daemon must not enter gRPC."""
    parent, collects = os.getpid(), gc.isenabled()
    gc.disable()
    try:
        return os.fork()
    finally:
        if collects and os.getpid() == parent:
            gc.enable()


def _exec(argv: list[str], environment: Environment, out: int, err: int) -> NoReturn:
    try:
        reset_signals(ignored_signals())
        detach(out, err)
        _restore_fd_limit()
        os.execvpe(argv[0], argv, environment)  # noqa: S606
    except OSError as error:
        os.write(2, f"cannot run {argv[0]}: {error.strerror}\n".encode())
    finally:
        os._exit(NOT_RUN)


# --- Exit statuses of the supervisor's and the init's children ---


class ChildReaper:
    """Reaps every child of this process, including adopted orphans.

    It stores a wait status only for the children that were registered with `expect`.
    """

    def __init__(self) -> None:
        # The living children that are not processes of the scheduler. The subreaper fence spares
        # them.
        self.expected: set[int] = set()
        self._statuses: dict[int, int] = {}

    def exclude_existing(self) -> None:
        """Record that the present children of this process do not belong to the scheduler.

        Such children exist if a container's start script has started them and then execs hadelect.
        """
        self.expected.update(children_of(os.getpid())[os.getpid()])

    def exclude_foreign_orphans(self, init: Pidfd) -> None:
        """Record that the present children do not belong to the scheduler, if the init is alive.

        After the init has ended, the scheduler's orphans may be among our children.
        """
        # While the init lives, it adopts all orphans of the scheduler. So an orphan that we have
        # adopted has another origin, for example `docker exec` if we are PID 1.
        try:
            here = children_of(os.getpid())[os.getpid()]
        except OSError:  # Without a free descriptor, we cannot read /proc.
            return
        # This check comes last, so it proves that the init was alive when we listed the children.
        if not init.has_ended():
            self.expected.update(here)

    def expect(self, pid: int) -> None:
        self.expected.add(pid)

    def reap(self) -> None:
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            if pid in self.expected:
                self.expected.discard(pid)
                self._statuses[pid] = status

    def status(self, pid: int) -> int | None:
        """Return and forget a child's wait status. None means that it still runs or is unknown."""
        self.reap()
        return self._statuses.pop(pid, None)

    def forget(self, pid: int) -> None:
        """Stop tracking a child whose wait status nobody will ask for."""
        self.reap()
        self.expected.discard(pid)
        self._statuses.pop(pid, None)


# --- The daemon's limit of open files ---
#
# systemd sets a soft limit of 1024 to protect programs that use select(). The daemon needs more
# descriptors to serve a thousand clients that watch its status. Programs that the daemon starts get
# the original limit. The scheduler is not affected, because the supervisor starts it.

# Some hard limits are a billion. Closing a billion descriptors one by one would take minutes.
MAX_OPEN_FILES = 65_536

_given: list[int] = []  # The soft limit from before it was raised.


def raise_fd_limit() -> None:
    """Raise the soft limit of open files to the hard limit, but at most to MAX_OPEN_FILES."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = MAX_OPEN_FILES if hard == resource.RLIM_INFINITY else min(hard, MAX_OPEN_FILES)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
        _given.append(soft)


def _restore_fd_limit() -> None:
    if _given:
        _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(_given[0], hard), hard))
