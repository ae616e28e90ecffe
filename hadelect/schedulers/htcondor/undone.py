"""Finds the starts, removals, holds and ends of jobs that only a saved copy knows.

A schedd begins job_queue.log with its whole queue, and then appends each change. So a log also
knows the jobs that have left the queue since then.
"""

import os
import re
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from hadelect.schedulers.htcondor import job_log
from hadelect.schedulers.service import Fate, LostJob

REMOVED, COMPLETED, HELD = "3", "4", "5"  # Values of JobStatus.
RUNNING = ("2", "6", "7")  # A job that transfers its output, or is suspended, has started, too.
# The JobUniverse of DAGMan, which goes on from its own log at each start of the schedd.
SCHEDULER_UNIVERSE = "7"
BY_A_USER = "1"  # The HoldReasonCode of condor_hold.
FATES = {
    REMOVED: (Fate.UNDONE, "Removed"),
    HELD: (Fate.UNDONE, "Held"),
    COMPLETED: (Fate.MAY_RUN_TWICE, "Completed"),
    **dict.fromkeys(RUNNING, (Fate.MAY_RUN_TWICE, "Running")),
}
STARTED_AT = "JobCurrentStartDate"
ATTRIBUTES = f"JobStatus|HoldReasonCode|NextClusterNum|Owner|Iwd|JobUniverse|{STARTED_AT}"
RECORD = re.compile(rf"^103 0?(\d+)\.(-1|\d+) ({ATTRIBUTES}) (.*)$", re.MULTILINE)

type JobId = tuple[int, int]
type Values = Mapping[tuple[int, int, str], str]  # By cluster id, process id and attribute.
type Progress = tuple[str, str]  # A job's JobStatus, and its STARTED_AT or "".


def progress_in(log: str) -> dict[JobId, Progress]:
    """Return the jobs that are running, removed, completed, or held by a user at the end."""
    # `findall` would keep the interpreter's lock from the event loop for the whole log.
    last = {(int(one[1]), int(one[2]), one[3]): one[4] for one in RECORD.finditer(log)}
    return {
        (cluster, proc): (value, last.get((cluster, proc, STARTED_AT), ""))
        for (cluster, proc, name), value in last.items()
        if name == "JobStatus" and value in FATES and proc >= 0
        if value != HELD or last.get((cluster, proc, "HoldReasonCode")) == BY_A_USER
    }


def revived(
    saved: Mapping[JobId, Progress], log: Path, is_after_loss: Callable[[int], bool]
) -> list[LostJob] | None:
    """Return the jobs of `saved` that the pool's `log` shows otherwise right after the loss.

    `is_after_loss` gets each next cluster id. Return None if the whole log is from before the loss.
    Raises OSError.
    """
    clusters, is_after = {cluster for cluster, _ in saved}, False
    then: dict[tuple[int, int, str], str] = {}
    for number, process, name, value in _records(log):
        key = (int(number), int(process), name)
        if key == (0, 0, "NextClusterNum"):
            is_after = is_after or (value.isdecimal() and is_after_loss(int(value)))
        elif key[0] in clusters and not (is_after and key in then):
            then[key] = value.strip('"')
    jobs = []
    for (cluster, proc), (status, started_at) in sorted(saved.items()):
        if _is_undone((cluster, proc), status, started_at, then):
            user, directory = (then.get((cluster, -1, name), "") for name in ("Owner", "Iwd"))
            jobs.append(LostJob(cluster, user, directory, "", f"{cluster}.{proc}", *FATES[status]))
    # The history has no room for all jobs, and a lost removal or hold needs its owner most.
    return sorted(jobs, key=lambda job: job.fate is not Fate.UNDONE) if is_after else None


def _is_undone(job: JobId, status: str, started_at: str, then: Values) -> bool:
    in_pool = then.get((*job, "JobStatus"), REMOVED)
    if in_pool in {REMOVED, COMPLETED}:
        return False
    if status not in RUNNING:
        return in_pool != status
    # A log that was compacted after the loss may already show the job's second run.
    is_same_run = in_pool in RUNNING and started_at in {"", then.get((*job, STARTED_AT))}
    return not is_same_run and then.get((job[0], -1, "JobUniverse")) != SCHEDULER_UNIVERSE


def _records(log: Path) -> Iterator[tuple[str, str, str, str]]:
    with os.fdopen(os.open(log, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        while chunk := file.read(job_log.CHUNK) + file.readline(job_log.CHUNK):
            yield from RECORD.findall(chunk.decode(errors="replace"))
