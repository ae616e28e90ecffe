"""Finds the jobs that had finished or were cancelled, although the queue does not know that.

A job's owner may have requeued the job since then, and wants that run. Each requeue makes a new
record with a new time of submission.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from hadelect.schedulers.slurm.job_lists import ListedJob, array_of, tasks_of
from hadelect.schedulers.slurm.stuck_jobs import HELD

type Pair = tuple[ListedJob, ListedJob]  # A record, and the same job in the queue.


def last_ends(records: Iterable[ListedJob]) -> dict[str, ListedJob]:
    """Return the last record of each job or task by its name, if that record has ended."""
    ordered = sorted(records, key=lambda job: (job.submit, "[" not in job.name))
    last = {name: job for job in ordered for name in tasks_of(job.name)}
    return {name: job for name, job in last.items() if job.has_ended and "[" not in name}


def split(queue: Iterable[ListedJob], names: Sequence[str]) -> Iterator[ListedJob]:
    """Yield the queue, with a line of its own for each task in `names`."""
    arrays, wanted = set(map(array_of, names)), set(names)
    for job in queue:
        tasks = tasks_of(job.name) if array_of(job.name) in arrays else [job.name]
        yield from (replace(job, name=task) for task in tasks if task in wanted)
        if not wanted.issuperset(tasks):
            yield job


def contradicts(record: ListedJob, job: ListedJob) -> bool:
    if job.state in {"CANCELLED", "COMPLETING"}:
        return False
    return (job.state, job.start) != (record.state, record.start)


def unwanted(pairs: Iterable[Pair], history: Iterable[ListedJob], lost_at: int) -> Iterator[Pair]:
    """Yield the pairs whose job nobody but Slurm has requeued. `history` has their records now."""
    runs = defaultdict[int, list[ListedJob]](list)
    for run in history:
        runs[run.id].append(run)
    for record, job in pairs:
        if any(record.submit < run.submit != job.submit for run in runs[record.id]):
            continue
        ends = [run.state for run in runs[job.id] if record.submit <= run.submit < job.submit]
        is_by_slurm = ends == ["NODE_FAIL"] or (len(ends) == 1 and HELD.search(job.reason))
        if job.submit == record.submit or (is_by_slurm and job.submit >= lost_at):
            yield record, job
