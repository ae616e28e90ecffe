"""Runs the real supervisor with the stand-in daemon.

The options are `--patient` (see be_patient) and `--stuck FILE` (see StuckFence), in this order.
"""

import os
import sys
from pathlib import Path

from hadelect.supervisor import init, state_lock, supervisor
from hadelect.supervisor.fence import make_fence
from hadelect.supervisor.supervisor import Supervisor

DAEMON = [sys.executable, "-P", str(Path(__file__).with_name("stand_in_daemon.py"))]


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


def main() -> int:
    if sys.argv[1:2] == ["--patient"]:
        del sys.argv[1]
        be_patient()
    if sys.argv[1:2] == ["--stuck"]:
        file = sys.argv[2]
        return Supervisor(DAEMON, lambda *tree: StuckFence(make_fence(*tree), file)).run()
    return Supervisor(DAEMON).run()


if __name__ == "__main__":
    sys.exit(main())
