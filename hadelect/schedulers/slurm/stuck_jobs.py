"""Finds the jobs that a loss has left stuck in Slurm's queue, and the steps that free them.

A ghost is a job that ended just before the loss, so that the queue still shows it as running.
"""

import re
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from hadelect.schedulers.slurm.job_lists import ACTIVE, ListedJob, array_of
from hadelect.schedulers.slurm.steps import Step, Stuck

NEAR_LOSS_SECONDS = 600
HELD = re.compile(r"launch.failed.requeued.held")
CUT_OFF = ("NODE_FAIL", "CANCELLED")
# One condition of a dependency, such as afterok:19_24(failed). 19_* stands for the whole array.
CONDITION = re.compile(r"(\w+)(?::([^(,?]+))?\((\w+)\)")
ON_THE_RESULT = ("afterok", "afternotok", "aftercorr")
MOST_CANCELLED = 3_000  # Further cancellations wait for the next survey, to keep the history small.

SCANCEL = "xargs -r scancel"
IN_SACCT = "sacct will show them as CANCELLED."
CANCEL = Step(SCANCEL, "R", f"They have ended, but Slurm shows them as running. {IN_SACCT}")
CANCEL_WAITING = Step(SCANCEL, "PD", f"They have ended, but are queued again. {IN_SACCT}")
CANCEL_AGAIN = Step(SCANCEL, "PD,R,S,CF", "They were cancelled before the loss.")
# Slurm requeues a heterogeneous job only by the id of the whole job.
REQUEUE = Step(
    "cut -d+ -f1 | sort -u"
    " | xargs -r -I@ sh -c 'scontrol update JobId=@ Requeue=1; scontrol requeue @'",
    "R",
    only_if="they may run again, because other jobs need their result",
)
IF_AGAIN = "they may run again, although they may have finished or been cancelled"
IF_WAITING = "the jobs that wait for them may run, although those had finished or were cancelled"
FIRST_THOSE = "Otherwise cancel the waiting jobs first."
RELEASE = Step("xargs -r -n1 scontrol release", "PD", only_if=IF_AGAIN, pattern=HELD.pattern)


@dataclass(frozen=True, slots=True)
class Past:
    """What the accounting knows about the jobs in the queue."""

    # By a job's name, the record of an end that the queue lacks. Nobody has asked for a new run.
    ends: Mapping[str, ListedJob]
    records: Sequence[ListedJob]
    # False if an administrator may have restored the state in order to get jobs back.
    is_accident: bool


def cut_off(jobs: Iterable[ListedJob], lost_at: int) -> Iterator[str]:
    """Yield the jobs that ran at the time of the loss, and did not end by themselves."""
    return (job.name for job in jobs if job.state in CUT_OFF and job.start < lost_at <= job.end)


def stuck_jobs(
    queue: Sequence[ListedJob], past: Past, causes: Container[int], lost_at: int
) -> Iterator[Stuck]:
    """Yield the stuck jobs, in the order in which their commands must run.

    For example, job 8 waits for the ghost 7 with afterok. Job 8 then comes first, because
    cancelling job 7 would make that dependency fail.

    A broken dependency counts only if it is on one of the job ids in `causes`.
    """
    completed = {name for job in past.records if job.state == "COMPLETED" for name in _names(job)}
    # The result of a job that its owner has requeued is open again.
    active = [job for job in queue if job.state in {*ACTIVE, "CONFIGURING"}]
    completed -= {name for job in active if job.name not in past.ends for name in _names(job)}
    pending = [job for job in queue if job.state == "PENDING"]
    needed = set(_needed_results(job for job in pending if job.name not in past.ends))
    last = [(job, step) for job in active if (step := _ending_step(job, past, needed))]
    ending = {name for job, _ in last for name in _names(job)}
    # To a dependency, a cancelled job is the same as a failed one. So `scancel` changes the result
    # only for the jobs that have completed.
    belied = ending & completed
    begun = {array_of(job.name) for job in past.records if job.start or job.has_ended}
    for job in (one for one in pending if one.name not in ending):
        # A requeued job gets a new time of submission.
        is_near = 0 <= job.submit - lost_at < NEAR_LOSS_SECONDS
        if HELD.search(job.reason) and (is_near or array_of(job.name) in causes):
            yield job, RELEASE
        elif broken := _broken(job, belied, causes):
            step = _update(job, broken, completed)
            yield job, replace(step, only_if=IF_AGAIN) if array_of(job.name) in begun else step
    revived = (job for job in pending if job.name in past.ends and job.name not in ending)
    triggers = set(_started_by_cancelling(revived))
    for step in (CANCEL_WAITING, CANCEL_AGAIN, REQUEUE, CANCEL):
        alike = [job for job, one in last if one is step]
        asking = step if step.only_if else replace(step, only_if=IF_WAITING, otherwise=FIRST_THOSE)
        for job in alike[:MOST_CANCELLED] if step is CANCEL_AGAIN else alike:
            yield job, asking if _is_needed(job, triggers) else step


def _started_by_cancelling(pending: Iterable[ListedJob]) -> Iterator[str]:
    """Yield the jobs whose cancellation could start one of the `pending` jobs."""
    conditions = (one for job in pending for one in CONDITION.findall(job.dependency))
    return (name for kind, name, _ in conditions if kind not in {"afterok", "aftercorr"})


def _ending_step(job: ListedJob, past: Past, needed: set[str]) -> Step | None:
    """Return the step for a job that had ended, or None if the job shall stay as it is."""
    record = past.ends.get(job.name)
    if record is None:
        return None
    if record.state == "CANCELLED" and past.is_accident:
        # A job with a dependency goes first, because another cancellation could start it.
        waits = job.state == "PENDING" and CONDITION.search(job.dependency)
        return CANCEL_WAITING if waits else CANCEL_AGAIN
    is_needed = record.state == "COMPLETED" and _is_needed(job, needed)
    if job.state == "RUNNING" and job.start == record.start:
        return REQUEUE if is_needed else CANCEL
    # A runaway record that was fixed says COMPLETED, too, but has no duration.
    has_succeeded = record.state == "COMPLETED" and 0 < record.start < record.end
    # A second run goes on, because it may have overwritten the results of the first.
    is_needless = job.state == "PENDING" and (past.is_accident or has_succeeded) and not is_needed
    return CANCEL_WAITING if is_needless else None


def _names(job: ListedJob) -> set[str]:
    """Return the job's names. A dependency names the heterogeneous part 11+0 by its plain id."""
    return {job.name, str(job.id)} if "+" in job.name else {job.name}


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


def _update(job: ListedJob, broken: Sequence[tuple[str, str]], completed: Container[str]) -> Step:
    """Return the step that removes the `broken` conditions."""
    rest = [
        f"{kind}:{name.removesuffix('_*')}".rstrip(":")
        for kind, name, _ in CONDITION.findall(job.dependency)
        # With "?", any one condition is enough, so the whole dependency is removed.
        if (kind, name) not in broken and "?" not in job.dependency
    ]
    action = f"xargs -r -I@ scontrol update JobId=@ Dependency={','.join(rest)}"
    step = Step(
        action, "PD", pattern=":".join(broken[0]).translate(str.maketrans("*+", "..")) + "[(]"
    )
    if all(kind == "afterok" and name in completed for kind, name in broken):
        return replace(step, remark="The jobs that they wait for have completed.")
    return replace(step, only_if="their users say that the jobs before them have succeeded")
