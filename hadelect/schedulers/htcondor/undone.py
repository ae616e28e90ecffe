"""Finds the removals, holds and ends of jobs that are in a saved copy, but were lost to the pool.

A schedd begins job_queue.log with its whole queue, and then appends each change. So a log also
knows the jobs that have left the queue since then.
"""

import os
import re
from collections.abc import Callable, Iterator
from pathlib import Path

from hadelect.schedulers.htcondor import job_log
from hadelect.schedulers.service import Fate, LostJob

REMOVED, COMPLETED, HELD = "3", "4", "5"  # Values of JobStatus.
BY_A_USER = "1"  # The HoldReasonCode of condor_hold.
FATES = {
    REMOVED: (Fate.UNDONE, "Removed"),
    HELD: (Fate.UNDONE, "Held"),
    COMPLETED: (Fate.MAY_RUN_TWICE, "Completed"),
}
RECORD = re.compile(
    r"^103 0?(\d+)\.(-1|\d+) (JobStatus|HoldReasonCode|NextClusterNum|Owner|Iwd) (.*)$",
    re.MULTILINE,
)

JobId = tuple[int, int]


def stopped_in(log: str) -> dict[JobId, str]:
    """Return the JobStatus of each job that is removed, completed, or held by a user at the end."""
    # `findall` would keep the interpreter's lock from the event loop for the whole log.
    last = {(int(one[1]), int(one[2]), one[3]): one[4] for one in RECORD.finditer(log)}
    return {
        (cluster, proc): value
        for (cluster, proc, name), value in last.items()
        if name == "JobStatus" and value in FATES and proc >= 0
        if value != HELD or last.get((cluster, proc, "HoldReasonCode")) == BY_A_USER
    }


def revived(
    stopped: dict[JobId, str], log: Path, is_after_loss: Callable[[int], bool]
) -> list[LostJob] | None:
    """Return the jobs of `stopped` that the pool's `log` shows otherwise right after the loss.

    `is_after_loss` gets each next cluster id. Return None if the whole log is from before the loss.
    Raises OSError.
    """
    clusters, is_after = {cluster for cluster, _ in stopped}, False
    then: dict[tuple[int, int, str], str] = {}
    for number, process, name, value in _records(log):
        key = (int(number), int(process), name)
        if key == (0, 0, "NextClusterNum"):
            is_after = is_after or (value.isdecimal() and is_after_loss(int(value)))
        elif key[0] in clusters and not (is_after and key in then):
            then[key] = value.strip('"')
    jobs = []
    for (cluster, proc), status in sorted(stopped.items()):
        if then.get((cluster, proc, "JobStatus"), status) not in {status, REMOVED, COMPLETED}:
            user, directory = (then.get((cluster, -1, name), "") for name in ("Owner", "Iwd"))
            jobs.append(LostJob(cluster, user, directory, "", f"{cluster}.{proc}", *FATES[status]))
    return jobs if is_after else None


def _records(log: Path) -> Iterator[tuple[str, str, str, str]]:
    with os.fdopen(os.open(log, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        while chunk := file.read(job_log.CHUNK) + file.readline(job_log.CHUNK):
            yield from RECORD.findall(chunk.decode(errors="replace"))
