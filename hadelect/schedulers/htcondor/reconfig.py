"""Passes a plain `condor_reconfig` on to the daemon that hadelect runs.

That command reaches condor_master, which sends SIGHUP only to its own children. condor_master
writes its address file whenever it reads the configuration, so the file shows the command.
"""

import contextlib
import os
import signal
from pathlib import Path

from hadelect.schedulers.machine import find_tool
from hadelect.supervisor.pidfds import open_pidfd
from hadelect.system import proc

ADDRESS_FILE = "MASTER_ADDRESS_FILE"


class Reconfig:
    """Sends the daemon one SIGHUP each time condor_master has read the configuration."""

    def __init__(self) -> None:
        # The address file's inode and time that need no signal. None before the first look.
        self._handled: tuple[int, ...] | None = None

    def follow(self, address_file: str, pid: int, program: str) -> None:
        """Signal the daemon `pid` if the file has changed. `pid` is 0 if no daemon runs here.

        Call this only if HTCondor's tools can read the configuration, because a daemon exits if it
        cannot.
        """
        written = _written(address_file)
        is_due = pid and written and self._handled not in (None, written)
        if not is_due or _send_sighup(pid, program):
            self._handled = written


def _written(file: str) -> tuple[int, ...]:
    with contextlib.suppress(OSError):
        found = os.lstat(file)
        return found.st_ino, found.st_mtime_ns
    return ()


def _send_sighup(pid: int, program: str) -> bool:
    """Send SIGHUP unless that could end the process, and return whether it was sent.

    The signal would kill a wrapper script, or a daemon that is only starting. After an upgrade, the
    old daemon may exit on the new configuration, and the new release would then start unasked.
    """
    with contextlib.suppress(OSError, IndexError), contextlib.closing(open_pidfd(pid)) as process:
        has_handler = int(proc.status(pid, "SigCgt")[0], 16) >> (signal.SIGHUP - 1) & 1
        if has_handler and Path(f"/proc/{pid}/exe").samefile(find_tool(program) or program):
            process.kill(signal.SIGHUP)
            return True
    return False
