"""Finds the jobs that a loss has left stuck in Slurm's queue, and the commands that free them.

A ghost is a job that ended just before the loss, so that the queue still shows it as running.
"""

import re
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Sequence

from hadelect.schedulers.slurm.job_lists import ListedJob, array_of

NEAR_LOSS_SECONDS = 600
HELD = re.compile(r"launch.failed.requeued.held")
CUT_OFF = ("NODE_FAIL", "CANCELLED")
# One condition of a dependency, such as afterok:19_24(failed). 19_* stands for the whole array.
CONDITION = re.compile(r"(\w+)(?::([^(,?]+))?\((\w+)\)")
ON_THE_RESULT = ("afterok", "afternotok", "aftercorr")

CANCEL = "scancel JOBS  # They have ended, but Slurm shows them as running."
CANCEL_WAITING = "scancel JOBS  # They have completed, but wait for a dependency again."
IF_AGAIN = "# Only if they may run again, because other jobs need their result"
OTHERWISE = "# Otherwise cancel them with scancel."
# Slurm requeues a heterogeneous job only by the id of the whole job.
REQUEUE = f"{IF_AGAIN}: scontrol update JobId=WHOLE Requeue=1; scontrol requeue WHOLE  {OTHERWISE}"
RELEASE = "scontrol release JOBS  # Their second start has failed."

# A job in the queue, and the command that frees it, with JOBS for its id.
Stuck = tuple[ListedJob, str]


def cut_off(jobs: Iterable[ListedJob], lost_at: int) -> Iterator[str]:
    """Yield the jobs that ran at the time of the loss, and did not end by themselves."""
    return (job.name for job in jobs if job.state in CUT_OFF and job.start < lost_at <= job.end)


def stuck_jobs(
    queue: Sequence[ListedJob], records: Sequence[ListedJob], causes: Container[int], lost_at: int
) -> Iterator[Stuck]:
    """Yield the stuck jobs, in the order in which their commands must run.

    For example, job 8 waits for the ghost 7 with afterok. Job 8 then comes first, because
    cancelling job 7 would make that dependency fail.

    A broken dependency counts only if it is on one of the job ids in `causes`.
    """
    ended = {name: job for job in records if job.has_ended for name in _names(job)}
    completed = {name for name, job in ended.items() if job.state == "COMPLETED"}
    ghosts = [
        job
        for job in queue
        if job.state == "RUNNING" and job.name in ended and ended[job.name].start == job.start
    ]
    pending = [job for job in queue if job.state == "PENDING"]
    needed = set(_needed_results(job for job in pending if job.name not in completed))
    needless = [job for job in pending if job.name in completed and not _is_needed(job, needed)]
    ending = {name for job in ghosts for name in _names(job)}
    while more := [
        job
        for job in needless
        if job.name not in ending and (_waits_for(job, ending) or _broken(job, (), causes))
    ]:
        ending.update(name for job in more for name in _names(job))
    # To a dependency, a cancelled job is the same as a failed one. So `scancel` changes the result
    # only for the jobs that have completed.
    belied = ending & completed
    for job in pending:
        # A requeued job gets a new time of submission.
        is_near = 0 <= job.submit - lost_at < NEAR_LOSS_SECONDS
        if HELD.search(job.reason) and (is_near or array_of(job.name) in causes):
            yield job, RELEASE
        elif job.name not in ending and (broken := _broken(job, belied, causes)):
            yield job, _update(job, broken, completed)
    yield from ((job, CANCEL_WAITING) for job in needless if job.name in ending)
    for job in ghosts:
        yield job, REQUEUE if job.name in belied and _is_needed(job, needed) else CANCEL


def _names(job: ListedJob) -> set[str]:
    """Return the job's names. A dependency names the heterogeneous part 11+0 by its plain id."""
    return {job.name, str(job.id)} if "+" in job.name else {job.name}


def _waits_for(job: ListedJob, names: Iterable[str]) -> bool:
    awaited = {array_of(name) for _, name, _ in CONDITION.findall(job.dependency)}
    return not awaited.isdisjoint(map(array_of, names))


def _needed_results(pending: Iterable[ListedJob]) -> Iterator[str]:
    """Yield the jobs whose cancellation would decide a condition that we cannot just remove.

    These conditions are afternotok, aftercorr, and afterok on a whole array. An afterok on a single
    job is not among them, because `_update` removes it.
    """
    for job in pending:
        for kind, name, result in CONDITION.findall(job.dependency):
            is_plain = kind == "afterok" and not name.endswith("*")
            if kind in ON_THE_RESULT and result != "failed" and not is_plain:
                yield name


def _is_needed(job: ListedJob, needed: set[str]) -> bool:
    """Return whether `needed` names the job, its array, or the heterogeneous job of this part.

    `scancel` ends all parts of a heterogeneous job.
    """
    whole = array_of(job.name)
    return bool(needed & {*_names(job), str(whole) if "+" in job.name else f"{whole}_*"})


def _broken(
    job: ListedJob, ending: Container[str], causes: Container[int]
) -> list[tuple[str, str]]:
    """Return the conditions that have failed, or will fail once the jobs in `ending` are cancelled.

    The list is empty unless the loss is why `job` waits for ever.
    """
    broken = [
        (kind, name)
        for kind, name, result in CONDITION.findall(job.dependency)
        if result == "failed" or (kind == "afterok" and name in ending)
    ]
    is_blocked = job.reason == "DependencyNeverSatisfied" or any(n in ending for _, n in broken)
    return broken if is_blocked and any(array_of(name) in causes for _, name in broken) else []


def _update(job: ListedJob, broken: Sequence[tuple[str, str]], completed: Container[str]) -> str:
    """Return the command that removes the `broken` conditions."""
    rest = [
        f"{kind}:{name.removesuffix('_*')}".rstrip(":")
        for kind, name, _ in CONDITION.findall(job.dependency)
        # With "?", any one condition is enough, so the whole dependency is removed.
        if (kind, name) not in broken and "?" not in job.dependency
    ]
    command = f"scontrol update JobId=JOBS Dependency={','.join(rest)}"
    if job.name in completed:
        return f"{IF_AGAIN}: {command}  {OTHERWISE}"
    if all(kind == "afterok" and name in completed for kind, name in broken):
        return f"{command}  # The jobs that they wait for have completed."
    question = "# Only if their users say that the jobs before them have succeeded"
    return f"{question}: {command}  {OTHERWISE}"


def commands_for(stuck: Sequence[Stuck]) -> Iterator[str]:
    """Yield one line for all jobs that need the same command."""
    groups = defaultdict[str, list[str]](list)
    for job, command in stuck:
        # A range of tasks, such as 19_[25-30], would need quotes in a shell. So use the array's own
        # id, which stands for all its tasks that wait.
        groups[command].append(str(job.id) if "[" in job.name else job.name)
    for command, names in groups.items():
        wholes = ",".join(sorted({name.partition("+")[0] for name in names}))
        yield command.replace("JOBS", ",".join(sorted(names))).replace("WHOLE", wholes)
