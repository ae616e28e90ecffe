"""Keeps HAD's own processes in memory, and away from the OOM killer.

A shortage of memory pushes out the pages that are rarely used, such as the code that kills the
scheduler. Weeks later, the kill or a heartbeat would then wait for a stalled disk.

Each protection is left out in silence if this process lacks the right to it.
"""

import os
import resource
from contextlib import suppress

from hadelect.supervisor.linux import lock_pages, lock_pages_when_used, write

# In thousandths of the machine's memory. A HAD that takes nearly all memory can still be killed.
_OOM_BONUS = 900
_LOWEST_OOM_SCORE = -1000

_given_oom_score: list[int] = []  # The oom_score_adj from before it was lowered.


def may_lock_memory() -> bool:
    """Return whether this process may lock any amount of memory.

    A limited amount is of no use, because allocations would fail at that limit.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_MEMLOCK)
    try:
        if soft != resource.RLIM_INFINITY:
            # At a limit of 0, the call needs CAP_IPC_LOCK outside of any user namespace.
            resource.setrlimit(resource.RLIMIT_MEMLOCK, (0, hard))
        lock_pages(0, 0)
    except OSError:
        return False
    finally:
        resource.setrlimit(resource.RLIMIT_MEMLOCK, (soft, hard))
    return True


def lock_memory() -> None:
    """Lock all loaded code, and every other page from its first use on. No child inherits this.

    A plain mlockall would also fill each thread's stack, and load the archive of all locales.
    """
    if may_lock_memory():
        with suppress(OSError):
            lock_pages_when_used()
            for start, end in _mappings_of_code():
                with suppress(OSError):
                    lock_pages(start, end - start)


def _mappings_of_code() -> list[tuple[int, int]]:
    """Return the address ranges of the program and its libraries, including their constants."""
    with open("/proc/self/maps", "rb") as file:
        mappings = [line.split()[:5] for line in file]
    programs = {(device, inode) for _, rights, _, device, inode in mappings if b"x" in rights}
    spans = (
        span.split(b"-")
        for span, rights, _, device, inode in mappings
        if (device, inode) in programs and inode != b"0" and b"r" in rights
    )
    return [(int(start, 16), int(end, 16)) for start, end in spans]


def lower_oom_score() -> None:
    """Make the OOM killer prefer other processes. Each child needs `restore_oom_score`."""
    with suppress(OSError):
        with open("/proc/self/oom_score_adj", "rb") as file:
            given = _given_oom_score[0] if _given_oom_score else int(file.read())
        write("/proc/self/oom_score_adj", str(max(given - _OOM_BONUS, _LOWEST_OOM_SCORE)))
        _given_oom_score[:] = [given]


def restore_oom_score(child: int | None = None) -> None:
    """Give the score with which HAD was started to a new child, or else to this process."""
    with suppress(OSError):
        # In the /proc of another PID namespace, the child's pid would name a stranger.
        if _given_oom_score and (child is None or os.readlink("/proc/self") == str(os.getpid())):
            write(f"/proc/{child or 'self'}/oom_score_adj", str(_given_oom_score[0]))
