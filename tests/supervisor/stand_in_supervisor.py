"""Runs the real supervisor with the stand-in daemon.

The options are `--patient` (see be_patient) and `--stuck FILE` (see StuckFence), in this order.
Import nothing here that the real supervisor lacks, because that would blind `report_breaches`.
"""

import mmap
import os
import sys

from hadelect.supervisor import init, state_lock, supervisor
from hadelect.supervisor.fence import make_fence
from hadelect.supervisor.supervisor import Supervisor

DAEMON = [sys.executable, "-P", __file__.replace("_supervisor.py", "_daemon.py")]


class StuckFence:
    """Kills the scheduler, but reports it as alive until FILE exists, like a process in state D."""

    def __init__(self, fence, file: str) -> None:
        self._fence = fence
        self._file = file

    def kill(self) -> None:
        self._fence.kill()

    def is_gone(self) -> bool:
        return os.path.exists(self._file) and self._fence.is_gone()  # noqa: PTH110


def be_patient() -> None:
    """Raise the short time limits to a minute, so that a stall of the test does not exceed them."""
    limits = ("_TREE_LIMIT_MS", "_FINAL_TREE_LIMIT_MS", "_DAEMON_LIMIT_MS", "_BACKOFF_MS")
    for name in (*limits, "_BACKOFF_MAX_MS"):
        setattr(supervisor, name, 60_000)
    state_lock.LIMIT_MS = 60_000
    init._WAIT_FOR_KILL_S = 60


def report_breaches(fd: int) -> None:
    """Write into this file in memory if a process imports a module, or forks while it has threads.

    The init and all other forks inherit the hook and the mapping, which needs no descriptor.
    """
    report = mmap.mmap(fd, 0, trackfd=False)
    os.close(fd)

    def spy(event: str, arguments: tuple) -> None:
        if event == "import":
            report.write(f"a late import of {arguments[0]}\n".encode())
        elif event == "os.fork" and os.stat("/proc/self/task").st_nlink > 3:  # noqa: PTH116
            report.write(b"a fork beside a thread\n")  # Each thread adds one link to the two.

    sys.addaudithook(spy)


def main() -> int:
    if fd := os.environ.pop("BREACHES_FD", ""):
        report_breaches(int(fd))
    if sys.argv[1:2] == ["--patient"]:
        del sys.argv[1]
        be_patient()
    if sys.argv[1:2] == ["--stuck"]:
        file = sys.argv[2]
        return Supervisor(DAEMON, lambda *tree: StuckFence(make_fence(*tree), file)).run()
    return Supervisor(DAEMON).run()


if __name__ == "__main__":
    sys.exit(main())
