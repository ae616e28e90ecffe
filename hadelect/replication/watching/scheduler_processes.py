"""Lists the processes of the scheduler that runs on this head node.

They are the descendants of hadelect's init process, whose pid the supervisor has recorded in
HAD_STATE_DIR. If systemd runs the scheduler as a unit (<X>_UNIT), they are the processes in that
unit's cgroup.
"""

import contextlib
import os
import time
from collections.abc import Sequence
from pathlib import Path

from hadelect.core.frozen import frozen_struct
from hadelect.schedulers.owners import real_uid, users_of_state
from hadelect.supervisor import previous_run
from hadelect.supervisor.double_slot_file import NewerSlotError
from hadelect.supervisor.linux import boot_id
from hadelect.supervisor.packets import number
from hadelect.supervisor.processes import start_time


@frozen_struct
class SchedulerRun:
    """One run of the scheduler, identified by the init process that exits with the scheduler."""

    pid: int
    start_ticks: int

    @property
    def is_over(self) -> bool:
        return start_time(self.pid) != self.start_ticks

    @property
    def began_at(self) -> float:
        """Return when the scheduler's init process started, on the clock of time.time().

        The scheduler itself did not start before this time.
        """
        booted_at = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)
        return booted_at + self.start_ticks / os.sysconf("SC_CLK_TCK")


def current_run(state_dir: Path) -> SchedulerRun | None:
    """Return the run that the supervisor has recorded, or None if it is over or cannot be read."""
    try:
        record = previous_run.read(str(state_dir / previous_run.FILE))
        run = SchedulerRun(number(record, "pid"), number(record, "start_time"))
    except OSError, ValueError, NewerSlotError:
        return None
    return run if record.get("boot_id") == boot_id() and not run.is_over else None


def processes_of(run: SchedulerRun, cgroup: str) -> list[int]:
    """Return the pids of the scheduler's processes. `cgroup` is its unit's cgroup, or ""."""
    if cgroup:
        lists = (Path(directory, "cgroup.procs") for directory, _, _ in os.walk(cgroup))
        return [pid for path in lists for pid in _pids_in(str(path))]
    found = _children(run.pid)
    for pid in found:  # The list grows while it is read.
        found += [child for child in _children(pid) if child not in found]
    return [] if len(found) == 1 and _waits_for_its_start(found[0]) else found


def without_jobs(pids: Sequence[int], roots: Sequence[Path]) -> list[int]:
    """Leave out the processes of ordinary users, such as the DAGMan jobs that a schedd runs.

    A process stays if it runs as the same user as the first process, or as one of `users_of_state`.
    """
    uids = [real_uid(Path(f"/proc/{pid}")) for pid in pids]
    users = {*users_of_state(roots), *uids[:1]}
    return [pid for pid, uid in zip(pids, uids, strict=True) if uid in users]


def _waits_for_its_start(pid: int) -> bool:
    """Return whether this process was forked in advance, and waits to become the scheduler.

    Such a process exists even on a standby.
    """
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/comm").read_bytes() == b"hadelect-warm\n"
    return False


def _children(pid: int) -> list[int]:
    tasks = f"/proc/{pid}/task"
    with contextlib.suppress(OSError):
        return [child for one in os.listdir(tasks) for child in _pids_in(f"{tasks}/{one}/children")]  # noqa: PTH208 - Path costs much more
    return []


def _pids_in(path: str) -> list[int]:
    with contextlib.suppress(OSError), open(path, "rb", buffering=0) as file:  # noqa: PTH123 - as above
        return list(map(int, file.read().split()))
    return []
