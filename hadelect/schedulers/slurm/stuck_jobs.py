"""Finds the jobs that a loss has left stuck in Slurm's queue, and the commands that free them.

A ghost is a job that ended in the lost seconds, so that the queue still shows it as running.
"""

import re
from collections import defaultdict
from collections.abc import Container, Iterator, Mapping, Sequence

from hadelect.schedulers.slurm.job_lists import Job, array_of

NEAR_LOSS_SECONDS = 600
HELD = re.compile(r"launch.failed.requeued.held")
CUT_OFF = ("NODE_FAIL", "CANCELLED")
# One condition of a dependency, such as afterok:19_24(failed). 19_* stands for the whole array.
CONDITION = re.compile(r"(\w+)(?::([^(,?]+))?\((\w+)\)")
ON_THE_RESULT = ("afterok", "afternotok", "aftercorr")

CANCEL = "scancel JOBS  # They have ended, but Slurm shows them as running."
REQUEUE = (
    "# Only if they may run again, because other jobs need their result: scontrol requeue JOBS"
)
RELEASE = "scontrol release JOBS  # Their second start has failed."

Stuck = tuple[Job, str]  # A job in the queue, and the command that frees it, with JOBS for its id.


def stuck_jobs(
    queue: Sequence[Job], records: Sequence[Job], harmed: set[str], lost_at: int
) -> Iterator[Stuck]:
    """The ghosts come last, because their end would fail the dependencies on them."""
    ended = {job.name: job for job in records if job.has_ended}
    ghosts = {
        job.name: job
        for job in queue
        if job.state == "RUNNING" and job.name in ended and ended[job.name].start == job.start
    }
    cut = [
        job for job in (*queue, *records) if job.state in CUT_OFF and job.start < lost_at <= job.end
    ]
    causes = {array_of(name) for name in (*harmed, *(job.name for job in cut))}
    pending = [job for job in queue if job.state == "PENDING"]
    for job in pending:
        # A requeued job gets a new time of submission.
        if HELD.search(job.reason) and 0 <= job.submit - lost_at < NEAR_LOSS_SECONDS:
            yield job, RELEASE
        elif command := _for_dependent(job, ended, ghosts, causes):
            yield job, command
    needed = set(_needed_results(pending))
    for job in ghosts.values():
        is_needed = needed & {job.name, f"{array_of(job.name)}_*"}
        yield job, REQUEUE if is_needed else CANCEL


def _needed_results(pending: Sequence[Job]) -> Iterator[str]:
    """Yield the jobs whose cancellation would decide a condition that we cannot just remove."""
    for job in pending:
        for kind, name, result in CONDITION.findall(job.dependency):
            is_plain = kind == "afterok" and not name.endswith("*")
            if kind in ON_THE_RESULT and result != "failed" and not is_plain:
                yield name


def _for_dependent(
    job: Job, ended: Mapping[str, Job], ghosts: Container[str], causes: set[int]
) -> str:
    """Return the command for a job whose dependency the loss has broken, or ""."""
    broken, rest = [], []
    for kind, name, result in CONDITION.findall(job.dependency):
        if result == "failed" or (kind == "afterok" and name in ghosts):
            broken.append((kind, name))
        elif "?" not in job.dependency:  # With "?", one condition is enough.
            rest.append(f"{kind}:{name.removesuffix('_*')}".rstrip(":"))
    is_blocked = job.reason == "DependencyNeverSatisfied" or any(n in ghosts for _, n in broken)
    if not (is_blocked and any(array_of(name) in causes for _, name in broken)):
        return ""
    if _has_completed(ended, job.name):
        return "scancel JOBS  # They have completed, but wait for a dependency again."
    command = f"scontrol update JobId=JOBS Dependency={','.join(rest)}"
    if all(kind == "afterok" and _has_completed(ended, name) for kind, name in broken):
        return f"{command}  # The jobs that they wait for have completed."
    return f"# Only if their users say that the jobs before them have succeeded: {command}"


def _has_completed(ended: Mapping[str, Job], name: str) -> bool:
    return name in ended and ended[name].state == "COMPLETED"


def commands_for(stuck: Sequence[Stuck]) -> Iterator[str]:
    """Yield one line for all jobs that need the same command."""
    groups = defaultdict[str, list[str]](list)
    for job, command in stuck:
        # A range of tasks would need quotes. The array's own id stands for all that wait.
        groups[command].append(str(job.id) if "[" in job.name else job.name)
    for command, names in groups.items():
        yield command.replace("JOBS", ",".join(names))
