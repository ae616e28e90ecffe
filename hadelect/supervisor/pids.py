"""Chooses the pids in the scheduler's PID namespace, so that its pid file misleads nobody.

A process in the namespace has an inner pid, which it writes into its pid file, and a pid on the
host. Tools on the host take the number in the file for a pid of the host. If the inner pids began
at 2, `nginx -s reload` would signal a stranger, and a restarted Squid would find its own pid in the
old file and refuse to start.

1. The scheduler's first process gets the same number inside and on the host.
2. The kernel gives two different numbers to every process that the scheduler forks. So the inner
   pids are taken from a range that the host does not use, and a signal to them reaches nobody.
3. The range is chosen at random for each start, so an old pid file names no process of the new run.

Each rule is left out in silence if the kernel or our rights do not allow it. The fence needs none
of them.

Nothing reserves the range on the host, and a scheduler that forks often leaves it. A kernel without
CONFIG_CHECKPOINT_RESTORE has no ns_last_pid, so the inner pids begin at 2 there.
"""

import os
from contextlib import suppress

from hadelect.supervisor.linux import fork_with_pid, write

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

# Both files describe the PID namespace of the process that uses them. Before Linux 6.14, all
# namespaces have the same limit.
_LAST_PID = "/proc/sys/kernel/ns_last_pid"
_PID_LIMIT = "/proc/sys/kernel/pid_max"
_DEFAULT_LIMIT = 32_768
_LOWEST = 300  # At the limit, the kernel's counter goes back to this pid.
ROOM = 100  # This many unused pids in a row are enough for a start script. Each delays a restart.
_TRIES = 20


class Pids:
    """The pids for one run of the scheduler. Construct this outside of the new namespace."""

    __slots__ = ("_first", "_host_limit", "_used")

    def __init__(self) -> None:
        self._host_limit = _read(_PID_LIMIT, _DEFAULT_LIMIT)
        self._first = unused_range(_read(_LAST_PID, os.getpid()), self._host_limit, _is_used)
        self._used = 0

    def move_counter(self) -> None:
        """Let the inner pids go on where the host has none. Call this inside the namespace."""
        spare = _read(_PID_LIMIT, 0) - self._host_limit
        # No process of the host can ever have a pid above the host's limit.
        last = self._host_limit + _random(spare // 2) if spare > 2 * ROOM else self._first
        with suppress(OSError):
            write(_LAST_PID, str(last))

    def fork(self) -> int:
        """Like os.fork, but give the child the same pid here and on the host, if possible."""
        for _ in range(_TRIES):
            # The process of an earlier call may still have its pid.
            pid, self._used = self._first + self._used, (self._used + 1) % ROOM
            try:
                return fork_with_pid(pid)
            except FileExistsError:
                continue
            except OSError:
                break
        return os.fork()


def unused_range(last: int, limit: int, is_used: Callable[[int], bool]) -> int:
    """Return the first of ROOM unused pids, or else the start of the longest range that was found.

    The host hands out the pids after `last`, in a circle below `limit`. The range is at least half
    of this circle away, so the host reaches it late.
    """
    circle = max(limit - _LOWEST - ROOM, 1)
    best = (-1, 0)
    for _ in range(_TRIES):
        first = _LOWEST + (last - _LOWEST + circle // 2 + _random(circle * 3 // 8)) % circle
        length = next((n for n in range(ROOM) if is_used(first + n)), ROOM)
        best = max(best, (length, first))
        if length == ROOM:
            break
    return best[1]


def _is_used(pid: int) -> bool:
    """Unlike a listing of /proc, this also finds threads, through which a signal hits a process."""
    try:
        os.getpgid(pid)
    except OSError as error:
        return not isinstance(error, ProcessLookupError)
    return True


def _random(below: int) -> int:
    return int.from_bytes(os.urandom(4)) % max(below, 1)


def _read(path: str, default: int) -> int:
    try:
        with open(path, "rb") as file:
            return int(file.read())
    except OSError, ValueError:
        return default
