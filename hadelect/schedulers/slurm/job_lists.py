"""Reads jobs from slurmdbd with `sacct`, and from slurmctld with `squeue`."""

import re
import secrets
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from hadelect.schedulers.machine import ToolResult

TOOL_SECONDS = 60.0
SACCT = ("sacct", "--local", "--allusers", "--allocations", "--duplicates", "--noheader")
SQUEUE = ("squeue", "--local", "--all", "--noheader", "--states=all")
ACTIVE = ("PENDING", "RUNNING", "SUSPENDED")
# `squeue` has many passing states, such as CONFIGURING. Only these say that a job is over.
FINAL = ("BOOT_FAIL", "CANCELLED", "COMPLETED", "DEADLINE", "FAILED", "OUT_OF_MEMORY", "TIMEOUT")
# A record in one of these states is about a run that Slurm itself has ended. The job may go on.
REQUEUED = ("REQUEUED", "PREEMPTED", "NODE_FAIL", "RESIZING")


@dataclass(frozen=True, slots=True)
class ListedJob:
    """One line of `sacct` or `squeue`. A time is in seconds since 1970, or 0 if there is none."""

    id: int  # Each task of an array gets an id of its own when it starts.
    name: str  # The id as users know it, such as 19, 19_24 or 19_[25-30].
    user: str
    state: str
    submit: int
    start: int
    end: int
    directory: str = ""  # Only from `sacct`.
    reason: str = ""  # Only from `squeue`, as is `dependency`.
    dependency: str = ""

    @property
    def has_ended(self) -> bool:
        return self.state not in (*ACTIVE, *REQUEUED)


def array_of(name: str) -> int:
    """Return the id that the user got from `sbatch`, such as 19 for 19_24. 0 stands for none."""
    found = re.match(r"\d+", name)
    return int(found[0]) if found else 0


def tasks_of(name: str) -> list[str]:
    """Return the names in a range of tasks, such as 19_[1,4-8:2%3]. Any other name stays whole."""
    found = re.fullmatch(r"(\d+)_\[([\d,:-]+)(%\d+)?\]", name)
    if found is None:
        return [name]
    return [
        f"{found[1]}_{task}"
        for first, last, step in re.findall(r"(\d+)(?:-(\d+))?(?::(\d+))?", found[2])
        for task in range(int(first), int(last or first) + 1, int(step or 1))
    ]


class JobLists:
    """Each method raises OSError if its tool fails."""

    def __init__(self, run: Callable[..., ToolResult]) -> None:
        self._run = run

    def queue(self) -> list[ListedJob]:
        lines = self._output(*SQUEUE, "--format=%A|%i|%u|%T|%V|%S|%e||%r|%E")
        return list(_jobs(lines, "|", 10))

    def ran_between(self, earliest_ago: int, latest_ago: int) -> list[ListedJob]:
        """Return the records of the jobs that ran or were cancelled between so many seconds ago."""
        times = (f"--starttime=now-{earliest_ago}", f"--endtime=now-{latest_ago}")
        return self._records("--state=RUNNING,CANCELLED", *times)

    def active_records(self) -> list[ListedJob]:
        """Return the records of the jobs that wait or run now, but not of held ones."""
        return self._records(f"--state={','.join(ACTIVE)}", "--starttime=now", "--endtime=now")

    def records_of(self, ids: Sequence[int]) -> list[ListedJob]:
        """Ask by id, because a search by time omits held jobs."""
        return self._records(f"--jobs={','.join(map(str, ids))}") if ids else []

    def _records(self, *options: str) -> list[ListedJob]:
        # The delimiter is random, because a user chooses the name of a job's directory, and must
        # not be able to forge a line with that name.
        delimiter = secrets.token_hex(4)
        fields = "--format=JobIDRaw,JobID,User,State,Submit,Start,End,WorkDir"
        lines = self._output(*SACCT, "--parsable2", f"--delimiter=<{delimiter}>", fields, *options)
        return list(_jobs(lines, f"<{delimiter}>", 8))

    def _output(self, *words: str) -> list[str]:
        ran = self._run(*words, seconds=TOOL_SECONDS)
        if ran.code != 0:
            raise OSError(f"`{words[0]}`: {ran.complaint or f'exit code {ran.code}'}")
        return ran.output.split("\n")


def _jobs(lines: Sequence[str], delimiter: str, count: int) -> Iterator[ListedJob]:
    for line in lines:
        fields = line.split(delimiter)
        if len(fields) == count and fields[0].isdecimal():
            number, name, user, state = fields[:4]
            submit, start, end = (int(text) if text.isdecimal() else 0 for text in fields[4:7])
            state = state.partition(" ")[0]  # As in "CANCELLED by 1000".
            yield ListedJob(int(number), name, user, state, submit, start, end, *fields[7:])
