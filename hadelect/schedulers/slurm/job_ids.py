"""Keeps Slurm from giving a job id twice, and finds the jobs that an unplanned end has lost.

slurmctld answers `sbatch` up to 5 s before it saves job_state, whose header has the next job id.

1. Before a start that may lack the last jobs, the next id is raised above all ids that may have
   been given.
2. At most MaxJobCount jobs exist at one time, and each exists for at least MinJobAge. Each task of
   an array counts as one job. These two settings and slurmctld's speed limit how many ids it can
   give before any other member learns of them.
3. slurmctld writes a job's directory before it answers, and deletes unknown directories when it
   starts. So a new directory with an id that job_state has not reached belongs to a lost job.
"""

import contextlib
import math
import os
import sys
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from hadelect.schedulers.id_range import IdRange
from hadelect.schedulers.lost_jobs import MOST_NAMED, NAMING_SECONDS, prepare_copies, until
from hadelect.schedulers.machine import read_below
from hadelect.schedulers.service import Counter, LostJob, StartPlan
from hadelect.schedulers.slurm import repair
from hadelect.schedulers.slurm.conf import number_in
from hadelect.system.paths import exists, matching

# The pool may not know the ids that slurmctld gave in this many seconds before a crash. These are
# Slurm's 5 s, and the time until the other members learn of a save.
UNKNOWN_SECONDS = 30
IDS_PER_SECOND = 5_000  # An upper bound. Slurm's guide to high throughput names a tenth of this.
DAY = 86_400
CLOCKS_APART = 300  # The clocks of two machines differ by at most so many seconds, or munge fails.


def id_range_of(settings: Mapping[str, str]) -> IdRange:
    """Return the range of job ids, which runs from FirstJobId to below MaxJobId."""
    first = number_in(settings, "firstjobid", 1)
    size = max(1, number_in(settings, "maxjobid", 0x03FF0000) - first)
    age = number_in(settings, "minjobage", 300)  # 0 means that jobs are kept for ever.
    turnovers = math.ceil(UNKNOWN_SECONDS / age) if age else 1
    margin = number_in(settings, "maxjobcount", 10_000) * turnovers
    return IdRange(first, size, min(margin, IDS_PER_SECOND * UNKNOWN_SECONDS, size // 4))


def counter_in(path: Path) -> Counter | None:
    """Return the next job id in this job_state, or None if the format is unknown. Raises OSError.

    The id is 0 until the cluster has had its first job.
    """
    with path.open("rb") as file:
        next_id = repair.next_id_in(file.read(repair.HEADER.size))
        return None if next_id is None else Counter(next_id, os.fstat(file.fileno()).st_mtime)


def unknown_format(path: Path) -> str:
    return f"the format of {path} is unknown, so a crash may give job ids twice; upgrade hadelect"


@dataclass(frozen=True, slots=True)
class SlurmIdPlanner:
    """Decides which job ids the next start of slurmctld skips, and finds the lost jobs."""

    state: Path  # StateSaveLocation.
    ids: IdRange
    copies: Path  # The scripts of lost jobs are copied to this directory.
    # If set, the repair must give the directories of the jobs back to this uid.
    owner: int | None = None
    is_misread: bool = False  # slurmctld has contradicted the header, so the format is unknown.

    def plan(self, given: int, *, is_unplanned: bool) -> StartPlan:
        """Do the work of `Service.plan_start`. Raises OSError."""
        unfinished = repair.unfinished_saves(self.state)
        path = unfinished.get(self.state / repair.JOB_STATE, self.state / repair.JOB_STATE)
        finish = self._command(0, 0) if unfinished or self.owner is not None else ()
        if not exists(path):
            warning = (
                f"{path} is missing, so job ids are given again; set FirstJobId={given} or higher"
            )
            return StartPlan(given, finish, warning=warning * bool(given), is_lossy=bool(given))
        counter = counter_in(path)
        if counter is None or self.is_misread:
            warning = unknown_format(path) if is_unplanned else ""
            return StartPlan(given, finish, warning=warning, is_lossy=is_unplanned)
        saved = max(counter.next_id, self.ids.first)
        used = self.ids.later(saved, given)
        has_given = exists(self.state / f"hash.{saved % 10}/job.{saved}")
        if used == saved and not (is_unplanned or has_given):
            return StartPlan(saved, finish)
        deadline, jobs = time.monotonic() + NAMING_SECONDS, dict[int, Path]()
        # An error is ignored, because the skipped ids also cover the jobs that are not found.
        with contextlib.suppress(OSError):
            found = self._jobs_after(counter, self.ids.steps(saved, used) + self.ids.margin)
            jobs.update(until(deadline, found))
        for number in jobs:
            used = self.ids.later(used, self.ids.plus(number, 1))
        new = self.ids.plus(used, self.ids.margin)
        void = (saved, self.ids.plus(new, -1))
        return StartPlan(new, self._command(counter.next_id, new), void, self._save(jobs, deadline))

    def jobs_among(self, void: tuple[int, int]) -> tuple[LostJob, ...]:
        """Return the jobs with these ids in a saved copy. Raises OSError."""
        saved_at = (self.state / repair.JOB_STATE).stat().st_mtime
        found = self._jobs_after(Counter(void[0], saved_at - DAY), self.ids.steps(*void) + 1)
        return self._save(dict(found), math.inf)

    def unsaved_seconds(self, counter: Counter) -> int:
        """Return in how many different seconds jobs were accepted since job_state was saved."""
        seconds = set()
        for _, directory in self._jobs_after(counter, self.ids.margin):
            with contextlib.suppress(OSError):
                if (script := (directory / "script").lstat()).st_size:
                    seconds.add(int(script.st_mtime))
        return len(seconds)

    def _command(self, old_id: int, new_id: int) -> tuple[str, ...]:
        python = (sys.executable, "-I", "-S", repair.__file__)
        owner = () if self.owner is None else (str(self.owner),)
        return (*python, str(self.state), str(old_id), str(new_id), *owner)

    def _jobs_after(self, counter: Counter, count: int) -> Iterator[tuple[int, Path]]:
        """Yield the id and the directory of each job that is newer than the last save.

        Only the `count` ids from `counter.next_id` on are searched. After the ids have wrapped
        around, an old job may have such an id. It is left out, because its directory is older than
        the last save.
        """
        for bucket in matching(self.state, "hash.?"):
            for name in os.listdir(bucket):  # noqa: PTH208 - There may be 100,000 of them.
                digits = name.removeprefix("job.")
                is_ahead = (
                    digits.isdecimal() and self.ids.steps(counter.next_id, int(digits)) < count
                )
                if is_ahead and _changed_at(bucket / name) > counter.saved_at - CLOCKS_APART:
                    yield int(digits), bucket / name

    def _save(self, jobs: Mapping[int, Path], deadline: float) -> tuple[LostJob, ...]:
        """Copy the scripts of these lost jobs to `self.copies`, and describe each job.

        If the disk is full, the jobs are returned without scripts.
        """
        prepare_copies(self.copies)
        named = until(deadline, sorted(jobs)[:MOST_NAMED])
        return tuple([self._lost_job(number, jobs[number]) for number in named])

    def _lost_job(self, number: int, directory: Path) -> LostJob:
        environ, script = _environment_in(self.state, directory), ""
        with contextlib.suppress(OSError):
            copy = self.copies / f"{number}.sh"
            copy.write_bytes(read_below(self.state, directory / "script"))
            script = str(copy)
        user = environ.get("USER") or environ.get("LOGNAME", "")
        return LostJob(number, user, environ.get("SLURM_SUBMIT_DIR", ""), script)


def _changed_at(path: Path) -> float:
    try:
        return path.lstat().st_mtime
    except FileNotFoundError:  # A running slurmctld has purged the job.
        return -math.inf


def _environment_in(state: Path, directory: Path) -> dict[str, str]:
    """Return the environment that is stored in a job's directory, or {} if it cannot be read.

    The file has the number of variables in four bytes. Each variable follows, and ends with a zero
    byte.
    """
    try:
        entries = read_below(state, directory / "environment")[4:].split(b"\0")
    except OSError:
        return {}
    pairs = (entry.decode(errors="replace").partition("=") for entry in entries)
    return {name: value for name, _, value in pairs}
