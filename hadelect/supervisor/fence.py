"""Three ways to kill a whole process tree and to verify that nothing of it is left.

1. `kill` never blocks and may be repeated. `is_gone` is the only proof that the tree has ended.
2. A tree includes its init. The supervisor, the daemon and a later run may each hold a fence of the
   same tree and use it: killing twice is harmless.

| fence | kills by | proof | escapes when |
|---|---|---|---|
| namespace | SIGKILL to the namespace's PID 1 | its pidfd ended: it ends last | never |
| cgroup | `cgroup.kill` | `populated 0` in cgroup.events | root leaves it for another cgroup |
| subreaper | SIGKILL to each descendant in /proc | none is left | supervisor and init die at once |
"""

from __future__ import annotations

import errno
import os

from hadelect.supervisor.linux import boottime_ms, children_of, descendants, has_ended, kill, write

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterable
    from typing import Protocol

    class Fence(Protocol):
        def kill(self) -> None: ...
        def is_gone(self) -> bool: ...

    class Cancellable(Protocol):
        def cancel(self) -> None: ...

    class Clock(Protocol):
        def after(self, length_ms: int, act: Callable[[], None]) -> Cancellable: ...


HOOK_MARK = b"HADELECT_HOOK="
KINDS = ("namespace", "cgroup", "subreaper")  # Best first: this is what `auto` tries.


class NamespaceFence:
    """The kernel kills the other processes only when PID 1 has released its own memory. So we also
    kill `first`, the scheduler's first process: both then end at the same time.
    """

    __slots__ = ("_pidfd", "first")

    def __init__(self, pidfd: int) -> None:
        self._pidfd = pidfd
        self.first = -1  # Its pidfd; -1 = not known.

    def kill(self) -> None:
        kill(self._pidfd)
        if self.first >= 0:
            kill(self.first)

    def is_gone(self) -> bool:
        return has_ended(self._pidfd)


class CgroupFence:
    __slots__ = ("_path",)

    def __init__(self, path: str) -> None:
        self._path = path

    def kill(self) -> None:
        try:
            write(f"{self._path}/cgroup.kill", "1")
        except FileNotFoundError:
            return  # The cgroup was removed: it was empty.

    def is_gone(self) -> bool:
        try:
            with open(f"{self._path}/cgroup.events", encoding="ascii") as file:
                return "populated 0" in file.read()
        except FileNotFoundError:
            return True
        except OSError as error:
            return error.errno == errno.ENODEV  # Removed while we read: it was empty.


class SubreaperFence:
    """The init is killed last: as long as it lives it adopts the orphans, so we can find them.

    `reaper`: the pid of the supervisor, which adopts the orphans of a killed init. All its living
    children then belong to the tree, except `spared` (children that it started, or had before) and
    processes that a hook left in the background. 0 if this process is not the supervisor.
    """

    __slots__ = ("_pid", "_pidfd", "_reaper", "spared")

    def __init__(self, pid: int, pidfd: int, reaper: int = 0) -> None:
        self._pid = pid
        self._pidfd = pidfd
        self._reaper = reaper
        self.spared: Container[int] = ()

    def kill(self) -> None:
        if below := self._below():
            kill_each(below)
        else:
            kill(self._pidfd)

    def is_gone(self) -> bool:
        return has_ended(self._pidfd) and not self._below()

    def _below(self) -> list[int]:
        below = [] if has_ended(self._pidfd) else descendants(self._pid)
        if not self._reaper:
            return below
        adopted = children_of(self._reaper)[self._reaper]
        others = (pid for pid in adopted if pid != self._pid and pid not in self.spared)
        strays = [pid for pid in others if not _comes_from_hook(pid)]
        return below + [pid for stray in strays for pid in (stray, *descendants(stray))]


def _comes_from_hook(pid: int) -> bool:
    """Looks at the environment of its exec. A scheduler never has this variable."""
    try:
        with open(f"/proc/{pid}/environ", "rb") as file:
            return any(entry.startswith(HOOK_MARK) for entry in file.read().split(b"\0"))
    except OSError:
        return False


def kill_each(pids: Iterable[int]) -> None:
    """SIGKILL. A negative number is a process group."""
    for pid in pids:
        try:
            os.kill(pid, 9)
        except (ProcessLookupError, PermissionError):
            # It ended, or it is sudo's and we are not root.
            continue


def kill_below() -> bool:
    """SIGKILL to all living descendants of this process. Returns whether there were any."""
    try:
        below = descendants(os.getpid())
    except OSError:  # No descriptor is left to read /proc: assume that there are some.
        return True
    kill_each(below)
    return bool(below)


def make_fence(kind: str, pid: int, pidfd: int, cgroup: str) -> Fence:
    """The fence for a process that is not the supervisor."""
    if cgroup:
        return CgroupFence(cgroup)
    return SubreaperFence(pid, pidfd) if kind == "subreaper" else NamespaceFence(pidfd)


# --- The cgroup of a tree ---


def cgroup_path(name: str) -> str:
    """The path of a cgroup v2 below our own. OSError with the reason if there is no cgroup v2."""
    return f"{_own_cgroup()}/{name}"


def make_cgroup(path: str) -> None:
    """OSError with the reason if it cannot be made, or if it has no cgroup.kill."""
    os.mkdir(path)
    if not os.path.exists(f"{path}/cgroup.kill"):
        remove_cgroup(path)
        raise OSError(errno.EOPNOTSUPP, "cgroup.kill is missing; it needs Linux 5.14")


def try_make_cgroup(name: str) -> str:
    """The path of a new cgroup; "" if none can be made."""
    try:
        path = cgroup_path(name)
        make_cgroup(path)
    except OSError:
        return ""
    return path


def enter_cgroup(path: str, pid: int) -> None:
    write(f"{path}/cgroup.procs", str(pid))


def remove_cgroup(path: str) -> None:
    try:
        os.rmdir(path)
    except OSError:
        return  # It was removed already, or it is not empty: then the tree is not gone either.


def _own_cgroup() -> str:
    with open("/proc/self/cgroup", encoding="utf-8") as file:
        ours = [line[3:].strip() for line in file if line.startswith("0::")]
    with open("/proc/self/mountinfo", encoding="utf-8") as file:
        mounts = [line.split() for line in file if " - cgroup2 " in line]
    if not ours or not mounts:
        raise OSError(errno.EOPNOTSUPP, "no cgroup v2 is mounted here")
    root, point = mounts[0][3], mounts[0][4]
    below = ours[0] if root == "/" else ours[0].removeprefix(root)
    return f"{point}{below}".rstrip("/")


# --- Killing until nothing is left ---

STUCK_MS = 1000  # A tree that is not gone so long after SIGKILL is reported: stop_failed.
_MIN_GAP_MS, _MAX_GAP_MS = 2, 1000


def retry_gap_ms(since: int) -> int:
    """The wait until the next check of a tree that is being killed since `since`. It grows: a dead
    disk may hold a process in the kernel for days, and each search of /proc costs milliseconds.
    """
    return min(max(_MIN_GAP_MS, (boottime_ms() - since) // 10), _MAX_GAP_MS)


class KillLoop:
    """Repeats SIGKILL until the fence says that nothing is left, then calls `on_gone`.

    Calls `on_stuck` once if that takes longer than STUCK_MS. The first `check` starts it.
    """

    def __init__(
        self,
        clock: Clock,
        fence: Fence,
        on_gone: Callable[[], None],
        on_stuck: Callable[[], None],
    ) -> None:
        self._clock = clock
        self.fence = fence
        self._on_gone = on_gone
        self._on_stuck = on_stuck
        self._since = boottime_ms()
        self._timer: Cancellable | None = None
        self._over = False
        self.is_stuck = False

    def cancel(self) -> None:
        """Stop killing and call nothing any more: the end was verified elsewhere."""
        self._over = True

    def check(self) -> None:
        """Check now. It repeats itself."""
        if self._over:
            return
        if self._timer:
            self._timer.cancel()
        if self._is_gone():
            self._over = True
            self._on_gone()
            return
        self.kill()
        self._timer = self._clock.after(retry_gap_ms(self._since), self.check)
        if boottime_ms() - self._since >= STUCK_MS and not self.is_stuck:
            self.is_stuck = True
            self._on_stuck()

    def _is_gone(self) -> bool:
        try:
            return self.fence.is_gone()
        except OSError:  # No descriptor is left to check with: it may live.
            return False

    def kill(self) -> None:
        """Kill once. check() does it, too."""
        try:
            self.fence.kill()
        except OSError:
            return  # Then is_gone() stays false, and the next check tries again.
