"""Starts the programs that an administrator named, ends them in time, collects their status."""

from __future__ import annotations

import os
import resource
import signal
from contextlib import contextmanager

from hadelect.supervisor.fence import kill_each
from hadelect.supervisor.linux import (
    boottime_ms,
    children_of,
    die_with_parent,
    has_ended,
    memory_file,
    pidfd_open,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from typing import ClassVar, NoReturn, Protocol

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
# blocked or ignored, and no other descriptor of ours is open. Errors are raised as OSError.

NOT_RUN = 127  # The exit code that a shell gives when a program is missing or cannot be run.
MAX_FD = 1 << 20
# A process that watches over a program ignores what a terminal or a user may send.
SIGNALS_TO_IGNORE = (
    *(signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT),
    *(signal.SIGUSR1, signal.SIGUSR2, signal.SIGALRM, signal.SIGPIPE),
)


def detach(out: int, err: int, *kept: int) -> None:
    """Begin a session, unblock all signals, set up descriptors 0 to 2, and close all but `kept`."""
    os.setsid()
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    null = os.open(os.devnull, os.O_RDONLY)
    # First copy them to numbers above 2: the outputs may be among the numbers to be replaced.
    high = [os.dup(fd) for fd in (null, out, err)]
    for number, fd in enumerate(high):
        os.dup2(fd, number)
    close_other_fds(*kept)


def close_other_fds(*fds: int) -> None:
    """Close all descriptors above 2 but these."""
    low = 3
    for fd in sorted(fds):
        os.closerange(low, fd)
        low = fd + 1
    os.closerange(low, MAX_FD)


def ignored_signals() -> list[int]:
    """Exec keeps ignored signals ignored, so they must be reset; it resets handlers by itself."""
    everything = signal.valid_signals()
    return [number for number in everything if signal.getsignal(number) is signal.SIG_IGN]


def reset_signals(numbers: Iterable[int]) -> None:
    for number in numbers:
        signal.signal(number, signal.SIG_DFL)


def change_user(user: User) -> None:
    if (user.uid, user.gid) == (os.getuid(), os.getgid()) and os.getuid() != 0:
        return
    os.setgroups(user.groups)
    os.setgid(user.gid)
    os.setuid(user.uid)


def report_exec_error(pipe: int, error: OSError) -> None:
    """Write the errno to `pipe`. The pipe closes without a byte when the exec succeeds."""
    os.write(pipe, str(error.errno or 0).encode())


# --- One command with a time limit ---
#
# 1. Nothing here blocks. The command runs in a session of its own. At the time limit its process
#    group gets SIGKILL, and the command counts as ended, even if it is stuck in the kernel.
# 2. Its output goes to a small memory file that cannot grow. What the command leaves in the
#    background may keep the file open: it neither fills a pipe nor loses its reader.
# 3. A process that has loaded gRPC must not fork: it uses `start_by_spawn`. A process that must
#    never wait for a slow exec uses `start_by_fork`.

_OUTPUT_BYTES = 64 * 1024
_MAX_LINE = 200  # Characters of the last line of output that are reported.
_PYTHON_IGNORES = (signal.SIGPIPE, signal.SIGXFSZ)


class Command:
    """Starts at once. Ask `has_ended` regularly, then `close` it."""

    __slots__ = ("_code", "_due", "_limit_ms", "_output", "_reaper", "is_late", "pid", "pidfd")

    def __init__(
        self,
        argv: list[str],
        environment: Environment,
        limit_ms: int,
        reaper: Reaper,
        start: Starter | None = None,
    ) -> None:
        """`start`: `start_by_fork` by default."""
        self._limit_ms = limit_ms
        self._due = boottime_ms() + limit_ms
        self._reaper = reaper
        self._code: int | None = None
        self.is_late = False
        self.pid, self.pidfd, self._output = 0, -1, -1
        try:
            self._output = memory_file("hadelect-output", _OUTPUT_BYTES)
            self.pid = (start or start_by_fork)(argv, environment, self._output)
            reaper.expect(self.pid)
            self.pidfd = pidfd_open(self.pid)
        except OSError as error:
            if self._output >= 0:
                os.write(self._output, f"cannot run {argv[0]}: {error.strerror}".encode())
            self._code = NOT_RUN

    @property
    def code(self) -> int | None:
        """The exit code, 128 + n for signal n. None while it runs, and if it exceeded its limit."""
        return self._code

    def has_ended(self) -> bool:
        """Whether it has ended. Kills it when its time limit has passed."""
        if self.is_late or self._code is not None:
            return True
        if has_ended(self.pidfd):
            status = self._reaper.status(self.pid)
            code = 1 if status is None else os.waitstatus_to_exitcode(status)
            self._code = code if code >= 0 else 128 - code
        elif boottime_ms() >= self._due:
            self.kill()
            self.is_late = True
        return self.is_late or self._code is not None

    def kill(self) -> None:
        """Send SIGKILL to its process group. A process that has daemonised is not in the group."""
        if self.pid and self._code is None:
            kill_each((-self.pid,))
            if not has_ended(self.pidfd):  # It had not begun its own session yet.
                kill_each((self.pid,))

    def close(self) -> None:
        """Close its descriptors. Processes that still run are not touched."""
        if self.pid and self._code is None:
            self._reaper.forget(self.pid)  # It was sent SIGKILL: it must not stay as a zombie.
        for fd in (self.pidfd, self._output):
            if fd >= 0:
                os.close(fd)
        self.pidfd = self._output = -1

    def describe_end(self) -> str:
        """How it ended, and the last line of its output."""
        if self.is_late:
            how = f"did not end within {self._limit_ms / 1000:g} s"
        elif self._code is not None and self._code > 128:
            how = f"ended by signal {self._code - 128}"
        else:
            how = f"ended with exit code {self._code}"
        output = self._last_line()
        return f"{how} ({output})" if output else how

    def _last_line(self) -> str:
        if self._output < 0:
            return "it had no descriptor"
        end = os.lseek(self._output, 0, os.SEEK_CUR)  # We share its file offset.
        read = os.pread(self._output, 4 * _MAX_LINE, max(0, end - 4 * _MAX_LINE))
        lines = read[:end].decode("utf-8", "replace").strip("\0 \r\n\t").splitlines()
        return "".join(c for c in lines[-1] if c.isprintable())[-_MAX_LINE:] if lines else ""


class SimpleReaper:
    """The Reaper of a process that has no ChildReaper."""

    _left: ClassVar[set[int]] = set()  # Killed, but not dead yet when their status was asked for.

    def expect(self, pid: int) -> None:
        """Collect earlier children that were not dead when they were asked for."""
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


# --- Three ways to start a command. Each returns its pid ---


def start_by_spawn(argv: list[str], environment: Environment, output: int) -> int:
    """Start it without a fork of this process. Waits for the exec. Raises OSError."""
    null = (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0)
    outs = [(os.POSIX_SPAWN_DUP2, output, number) for number in (1, 2)]
    with original_fd_limit():
        return os.posix_spawnp(
            argv[0],
            argv,
            environment,
            file_actions=[null, *outs],
            setsid=True,
            setsigmask=(),
            setsigdef=_PYTHON_IGNORES,
        )


def start_by_fork(argv: list[str], environment: Environment, output: int) -> int:
    """Start it without waiting for the exec, which may hang on a file server."""
    pid = os.fork()
    if pid == 0:
        _exec(argv, environment, output)
    return pid


def start_tied(argv: list[str], environment: Environment, output: int) -> int:
    """As `start_by_fork`; the kernel kills it when this process ends."""
    pid = os.fork()
    if pid == 0:
        die_with_parent()
        _exec(argv, environment, output)
    return pid


def _exec(argv: list[str], environment: Environment, output: int) -> NoReturn:
    try:
        reset_signals(ignored_signals())
        detach(output, output)
        os.execvpe(argv[0], argv, environment)  # noqa: S606
    except OSError as error:
        os.write(2, f"cannot run {argv[0]}: {error.strerror}".encode())
    finally:
        os._exit(NOT_RUN)


# --- Exit statuses of the supervisor's and the init's children ---


class ChildReaper:
    """Reaps every child, adopted orphans too. Keeps the wait status of expected ones."""

    def __init__(self) -> None:
        self.expected: set[int] = set()  # Living children that are not part of a tree.
        self._statuses: dict[int, int] = {}

    def exclude_existing(self) -> None:
        """Children that we had before we started any are not part of a tree. There are some if a
        container's start script became this process.
        """
        self.expected.update(children_of(os.getpid())[os.getpid()])

    def exclude_foreign_orphans(self, init: int) -> None:
        """While a subreaper lives, it adopts the orphans below it. An orphan that came to us in
        that time is not part of its tree: if we are PID 1, `docker exec` may have left it behind.
        """
        try:
            here = children_of(os.getpid())[os.getpid()]
        except OSError:  # No descriptor is left for /proc: we cannot tell them apart.
            return
        if not has_ended(init):  # Checked last: the init still lived when we listed the children.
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
        """The wait status of an expected child, once. None if it runs or is not known."""
        self.reap()
        return self._statuses.pop(pid, None)

    def forget(self, pid: int) -> None:
        """Its status will not be asked for."""
        self.reap()
        self.expected.discard(pid)
        self._statuses.pop(pid, None)


# --- The daemon's limit of open files ---
#
# systemd's soft limit of 1024 is for programs that use select(). A thousand status watchers need
# more. Programs that the daemon starts get the original limit. The scheduler is not among them:
# the supervisor starts it.

MAX_OPEN_FILES = 65_536  # Some hard limits are a billion; closing so many one by one takes minutes.

_given: list[int] = []  # The soft limit before it was raised.


def raise_fd_limit() -> None:
    """Raise the soft limit to the hard limit, at most to MAX_OPEN_FILES. Never lower it."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = MAX_OPEN_FILES if hard == resource.RLIM_INFINITY else min(hard, MAX_OPEN_FILES)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
        _given.append(soft)


@contextmanager
def original_fd_limit() -> Iterator[None]:
    """Programs started in this context get the soft limit that we were started with."""
    if not _given:
        yield
        return
    raised, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (_given[0], hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (raised, hard))
