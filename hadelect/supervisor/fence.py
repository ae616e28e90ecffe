"""Three ways to kill a whole process tree, and to verify that all its processes are dead.

Each way is called a fence. The process tree consists of hadelect's init process and all processes
below it.

1. `kill` never blocks, and may be repeated. Only `is_gone` proves that the process tree is dead.
2. The supervisor, the daemon and a later supervisor may each use a fence of their own for the same
   process tree. Killing twice does no harm.

| fence | how it kills | proof of death |
|---|---|---|
| namespace | SIGKILL to PID 1 of the PID namespace | PID 1 has ended, which it always does last. |
| cgroup | `cgroup.kill`, and like a subreaper | The cgroup is empty, and no descendant is left. |
| subreaper | SIGKILL to each descendant in /proc | No descendant is left. |

No process can escape from a namespace. Processes can escape from a subreaper in several ways, even
if the supervisor is PID 1 of a container (docs/developer/supervision.md). `su` and HTCondor move
processes out of a cgroup, and these have only the subreaper's protection.
"""

import errno
import os

from hadelect.supervisor.linux import boottime_ms, write
from hadelect.supervisor.processes import children_of, descendants

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterable
    from typing import Protocol

    from hadelect.supervisor.pidfds import Pidfd

    class Fence(Protocol):
        """Kills a process tree, and verifies that all its processes are dead."""

        def kill(self) -> None: ...
        def is_gone(self) -> bool: ...

    class Cancellable(Protocol):
        def cancel(self) -> None: ...

    class Clock(Protocol):
        def after(self, length_ms: int, act: Callable[[], None]) -> Cancellable: ...


HOOK_MARK = b"HADELECT_HOOK="
SAFE_KIND = "namespace"  # The others need HAD_ALLOW_UNFENCED.
# With HAD_FENCE_TREE = auto, these fences are tried in this order, the best one first.
KINDS = (SAFE_KIND, "cgroup", "subreaper")
ACCEPT_WEAK = "accept the risk of two schedulers with the line `HAD_ALLOW_UNFENCED = true`"


class NamespaceFence:
    """Kills all processes of a PID namespace by killing its PID 1.

    The kernel kills the other processes only after PID 1 has released its own memory. To save that
    time, the fence also sends SIGKILL directly to the scheduler's first process.
    """

    __slots__ = ("_pidfd", "first")

    def __init__(self, pidfd: Pidfd) -> None:
        self._pidfd = pidfd
        self.first: Pidfd | None = None  # The scheduler's first process, if it is known.

    def kill(self) -> None:
        self._pidfd.kill()
        if self.first:
            self.first.kill()

    def is_gone(self) -> bool:
        return self._pidfd.has_ended()


class CgroupFence:
    """Kills all processes of a cgroup v2."""

    __slots__ = ("_path",)

    def __init__(self, path: str) -> None:
        self._path = path

    def kill(self) -> None:
        try:
            write(f"{self._path}/cgroup.kill", "1")
        except FileNotFoundError:  # The cgroup was removed, or Linux is older than 5.14.
            for cgroup, _, _ in os.walk(self._path):
                kill_each(_processes_in(cgroup))

    def is_gone(self) -> bool:
        try:
            with open(f"{self._path}/cgroup.events", encoding="ascii") as file:
                return "populated 0" in file.read()
        except FileNotFoundError:
            return True
        except OSError as error:
            # ENODEV means that the cgroup was removed while we read the file, so it was empty.
            return error.errno == errno.ENODEV


def _processes_in(cgroup: str) -> list[int]:
    try:
        with open(f"{cgroup}/cgroup.procs", "rb") as file:
            # A process outside our PID namespace is listed as 0.
            return [pid for pid in map(int, file) if pid]
    except OSError:  # The cgroup was removed, or contains only threads.
        return []


class SubreaperFence:
    """Finds the descendants of the init process in /proc, and sends SIGKILL to each.

    The init is killed last. It is a subreaper, so orphans remain its descendants as long as it
    lives.

    If the init dies too early, the supervisor adopts the orphans. To kill those as well, pass the
    supervisor's pid as `reaper`. The supervisor's children are then killed, too, except the pids in
    `spared` and the processes that hooks have started.
    """

    __slots__ = ("_pidfd", "_reaper", "spared")

    def __init__(self, pidfd: Pidfd, reaper: int = 0) -> None:
        self._pidfd = pidfd
        self._reaper = reaper
        self.spared: Container[int] = ()

    def kill(self) -> None:
        if below := self._below():
            kill_each(below)
        else:
            self._pidfd.kill()

    def is_gone(self) -> bool:
        return self._pidfd.has_ended() and not self._below()

    def _below(self) -> list[int]:
        below = [] if self._pidfd.has_ended() else descendants(self._pidfd.pid)
        if not self._reaper:
            return below
        adopted = children_of(self._reaper)[self._reaper]
        others = (pid for pid in adopted if pid != self._pidfd.pid and pid not in self.spared)
        strays = [pid for pid in others if not _comes_from_hook(pid)]
        return below + [pid for stray in strays for pid in (stray, *descendants(stray))]


class CgroupTreeFence(SubreaperFence):
    """Kills the init's cgroup, and the descendants that have moved to another cgroup."""

    __slots__ = ("_cgroup", "_path")

    def __init__(self, pidfd: Pidfd, path: str, reaper: int = 0) -> None:
        super().__init__(pidfd, reaper)
        self._cgroup, self._path = CgroupFence(path), path

    def kill(self) -> None:
        # The cgroup's kill hits the init, too, whose descendants then cannot be found any more.
        try:
            below = self._below()
        except OSError:  # We have no free descriptor to read /proc.
            below = []
        inside = {pid for cgroup, _, _ in os.walk(self._path) for pid in _processes_in(cgroup)}
        kill_each(below)
        if inside.issuperset(below):
            self._cgroup.kill()
        if not below:
            self._pidfd.kill()

    def is_gone(self) -> bool:
        return self._cgroup.is_gone() and super().is_gone()


def _comes_from_hook(pid: int) -> bool:
    """Return whether this process was started with HADELECT_HOOK in its environment.

    Hooks and their children have this variable. A scheduler never has it.
    """
    try:
        with open(f"/proc/{pid}/environ", "rb") as file:
            return any(entry.startswith(HOOK_MARK) for entry in file.read().split(b"\0"))
    except OSError:
        return False


def kill_each(pids: Iterable[int]) -> None:
    """Send SIGKILL to each of these pids. A negative number stands for a process group.

    Processes that have ended, or that we may not kill, are skipped.
    """
    for pid in pids:
        try:
            os.kill(pid, 9)
        except ProcessLookupError, PermissionError:
            # The process has ended, or it runs under sudo and we are not root.
            continue


def kill_below() -> bool:
    """Send SIGKILL to all living descendants of this process. Return whether there were any."""
    try:
        below = descendants(os.getpid())
    # We have no free descriptor to read /proc, so we must assume that there are descendants.
    except OSError:
        return True
    kill_each(below)
    return bool(below)


def make_fence(kind: str, pidfd: Pidfd, cgroup: str) -> Fence:
    """Return a fence for the process tree below this init.

    The fence does not kill orphans that the caller has adopted.
    """
    if cgroup:
        return CgroupTreeFence(pidfd, cgroup) if kind == "cgroup" else CgroupFence(cgroup)
    return SubreaperFence(pidfd) if kind == "subreaper" else NamespaceFence(pidfd)


# --- The cgroup of a process tree ---


def cgroup_path(name: str) -> str:
    """Return the path that a cgroup with this name has below this process's own cgroup.

    Raises OSError with the reason if no cgroup v2 is mounted.
    """
    return f"{_own_cgroup()}/{name}"


def make_cgroup(path: str) -> None:
    """Create the cgroup. Raises OSError if that fails, or if the kernel lacks cgroup.kill."""
    os.mkdir(path)
    if not os.path.exists(f"{path}/cgroup.kill"):
        remove_cgroup(path)
        raise OSError(errno.EOPNOTSUPP, "cgroup.kill is missing; it needs Linux 5.14")


def try_make_cgroup(name: str) -> str:
    """Create a cgroup below this process's own cgroup. Return its path, or "" on failure."""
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
        return  # The cgroup was removed already, or it still contains processes.


def _own_cgroup() -> str:
    with open("/proc/self/cgroup", encoding="utf-8") as file:
        ours = [line[3:].strip() for line in file if line.startswith("0::")]
    # Invalid UTF-8 is tolerated, because any user may have a FUSE mount with any bytes in its name.
    with open("/proc/self/mountinfo", encoding="utf-8", errors="replace", newline="\n") as file:
        mounts = [line.split(" ") for line in file if " - cgroup2 " in line]
    if not ours or not mounts:
        raise OSError(errno.EOPNOTSUPP, "no cgroup v2 is mounted here")
    root, point = map(_unescaped, mounts[0][3:5])
    below = ours[0] if root == "/" else ours[0].removeprefix(root)
    return f"{point}{below}".rstrip("/")


def _unescaped(path: str) -> str:
    """Undo the octal escapes in a path of the mount table.

    The backslash is restored last, so that it cannot be taken for the start of another escape.
    """
    for char in " \t\n\\":
        path = path.replace(f"\\{ord(char):03o}", char)
    return path


# --- Killing until nothing is left ---

# A process tree that is still alive this long after the first SIGKILL counts as stuck.
STUCK_MS = 1000
_MIN_GAP_MS, _MAX_GAP_MS = 2, 1000


def retry_gap_ms(since: int) -> int:
    """Return the pause before the next check of processes whose killing began at `since`.

    The pause grows, because a dead disk may block a process in the kernel for days, and each search
    of /proc costs milliseconds.
    """
    return min(max(_MIN_GAP_MS, (boottime_ms() - since) // 10), _MAX_GAP_MS)


class KillLoop:
    """Repeats SIGKILL until a process tree is verified to be dead, and then calls `on_gone`.

    It calls `on_stuck` once if that takes longer than STUCK_MS. The first call of `check` starts
    the loop.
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
        """Stop without any callback. Use this when the death was verified in another way."""
        self._over = True

    def check(self) -> None:
        """Call `on_gone` if all processes are dead. Otherwise, kill them and check again later."""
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
        except OSError:  # We have no free descriptor for the check, so the processes may be alive.
            return False

    def kill(self) -> None:
        """Send one round of SIGKILL to the process tree, without checking the result."""
        try:
            self.fence.kill()
        except OSError:
            return  # Then is_gone() stays false, and the next check tries again.
