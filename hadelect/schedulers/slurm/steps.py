"""Writes the lines for a shell that `hadelect lost` prints.

An administrator may type a line twice, or hours later. So each line asks `squeue` first, and acts
only on the jobs that are still as we saw them. Slurm gives a requeued job a new time of submission,
so a test of that time spares both a requeued job and a new job with the same id.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from hadelect.schedulers.slurm.job_lists import FINAL, ListedJob, array_of

IDS_PER_LINE = 300  # A terminal may cut a line after 4,095 characters.


@dataclass(frozen=True, slots=True)
class Step:
    action: str  # It reads the jobs' names from its standard input.
    states: str
    remark: str = ""
    only_if: str = ""  # What a person must decide. The whole line is then a comment.
    otherwise: str = "Otherwise cancel them with scancel."
    pattern: str = ""  # For awk. It must match the job's reason or its dependency.


type Stuck = tuple[ListedJob, Step]


def commands_for(stuck: Sequence[Stuck], queue: Sequence[ListedJob]) -> Iterator[str]:
    """Yield the lines in the order of `stuck`. Jobs that need the same step share a line."""
    groups = defaultdict[tuple[Step, bool], list[ListedJob]](list)
    for job, step in stuck:
        groups[step, "+" in job.name].append(job)
    members = defaultdict[int, set[str]](set)
    for job in queue:
        if job.state not in FINAL:
            members[array_of(job.name)].add(job.name)
    for (step, has_parts), jobs in groups.items():
        names = {job.name for job in jobs}
        whole = {number for number in set(map(array_of, names)) if members[number] <= names}
        ids = sorted({_selector(job, whole) for job in jobs})
        tests = [f"$2 <= {max(job.submit for job in jobs)}"]
        tests += [f"/{step.pattern}/"] if step.pattern else []
        if has_parts:  # `squeue` lists all parts of a heterogeneous job.
            tests.append(f"/^({'|'.join(sorted(names)).replace('+', '[+]')}) /")
        for begin in range(0, len(ids), IDS_PER_LINE):
            yield _line(step, ids[begin : begin + IDS_PER_LINE], tests)


def _selector(job: ListedJob, whole: set[int]) -> str:
    """Return the id for `squeue`. A range of tasks, such as 19_[25-30], gets its array's id."""
    number = array_of(job.name)
    return str(number) if number in whole or "[" in job.name or "+" in job.name else job.name


def _line(step: Step, ids: Sequence[str], tests: Sequence[str]) -> str:
    columns = "%i %V %r %E" if step.pattern else "%i %V"
    command = (
        f"SLURM_TIME_FORMAT=%s squeue -hr -t {step.states} -j {','.join(ids)} -o '{columns}'"
        f" | awk '{' && '.join(tests)} {{print $1}}' | {step.action}"
    )
    if step.only_if:
        return f"# Only if {step.only_if}: {command}  # {step.otherwise}"
    return f"{command}  # {step.remark}"
