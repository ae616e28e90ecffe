"""Finds out what a loss has done to each job. It changes nothing.

slurmdbd gets each record at once, so it knows the lost seconds. But the next slurmctld overwrites
the record of a job that it starts again, and `sacctmgr show runawayjobs` marks lost jobs as
completed. So the records are read once, while the next slurmctld starts. Later surveys compare
them with the queue.
"""

import re
import threading
import time
from collections import defaultdict
from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import replace

from hadelect.schedulers.id_range import IdRange
from hadelect.schedulers.service import Fate, Loss, LostJob, Survey
from hadelect.schedulers.slurm.job_ids import CLOCKS_APART, DAY
from hadelect.schedulers.slurm.job_lists import Job, JobLists

IDS_AT_ONCE = 10_000  # One argument of a command may have 128 kB.
MOST_IDS = 100 * IDS_AT_ONCE
MOST_RECORDS = 5_000
HOUR = 3_600
SAVE_SECONDS = 10  # slurmctld may need this long to write what it has packed.
NEAR_LOSS_SECONDS = 600
LOCAL_IDS = 2**26  # In a federation, the higher bits of an id name the cluster.
HELD = re.compile(r"launch.failed.requeued.held")
REQUEUED = ("REQUEUED", "PREEMPTED", "NODE_FAIL", "RESIZING")  # Slurm had ended that run itself.
UNKNOWN = "UNKNOWN"
CUT_OFF = ("NODE_FAIL", "CANCELLED")
# One condition of a dependency, such as afterok:19_24(failed).
CONDITION = re.compile(r"(\w+)(?::([^(,?]+))?\((\w+)\)")
RUNAWAY = "sacctmgr show runawayjobs  # Answer y, so that sacct stops showing lost jobs as active."

NO_ACCOUNTING = "this cluster has no slurmdbd, so only the job directories in the state are known"
READ_LATE = "slurmdbd was asked only after the start, and may lack the last records"
UNSENT = "slurmdbd took no records at the time of the loss, so it lacks the last ones"
TOO_MANY = "the state is much older than the loss, so only a part of the records was read"
FEDERATED = "in a federation, lost jobs are found only if they have started"

Stuck = tuple[Job, str]  # A job in the queue, and the command that frees it, with JOBS for its id.


class Aftermath:
    """The survey of one loss. `saved_at` is when the state was saved, or 0 if that is unknown."""

    def __init__(self, lists: JobLists, loss: Loss, ids: IdRange, saved_at: float = 0) -> None:
        self._lists, self._loss, self._ids = lists, loss, ids
        self._since = int(saved_at and saved_at - SAVE_SECONDS)  # The loss begins here, or 0.
        self._reading = threading.Lock()
        self._records: list[Job] | None = None
        self._is_late = True
        self._gap = ""

    def read_early(self) -> None:
        """Read the records before the next slurmctld has changed them. Raises OSError."""
        with self._reading:
            self._records, self._is_late = self._read(), False

    def note_hang(self) -> None:
        """Note that slurmdbd answers questions, but takes no records."""
        self._gap = UNSENT

    def survey(self, *, has_accounting: bool) -> Survey:
        """Raises OSError if slurmctld does not answer."""
        records, gap = self._known_records() if has_accounting else ([], NO_ACCOUNTING)
        queue = self._lists.queue()
        by_id = {job.id: job for job in queue}
        # A restore may have brought void jobs back.
        back = {_array_of(job.name) for job in queue if self._is_void(_array_of(job.name))}
        records = [job for job in records if _array_of(job.name) not in back]
        harmed = [
            _named(record, fate)
            for record in records
            if (fate := self._fate(record, by_id.get(record.id)))
        ]
        stuck = list(self._stuck(queue, records, {job.name for job in harmed}))
        jobs = [*(_named(job, Fate.STUCK) for job, _ in stuck), *harmed]
        runaway = [RUNAWAY] if self._has_runaways(records) else []
        is_provisional = has_accounting and self._records is None
        return Survey(tuple(jobs), (*_commands(stuck), *runaway), gap, is_provisional)

    # --- The records of the lost seconds ---

    def _known_records(self) -> tuple[list[Job], str]:
        """Return the records, and why they may be incomplete."""
        with self._reading:
            try:
                if self._records is None:
                    self._records = [self._doubted(job) for job in self._read()]
            except OSError as error:
                return [], f"slurmdbd has not answered yet ({error})"
            return self._records, self._gap or READ_LATE * self._is_late

    def _doubted(self, job: Job) -> Job:
        """A mended runaway record looks like a job that has completed within a second."""
        is_short = job.state == "COMPLETED" and not 0 < job.start < job.end
        return replace(job, state=UNKNOWN) if is_short and self._is_void(job.id) else job

    def _read(self) -> list[Job]:
        now, at = int(time.time()), self._loss.at
        since = self._since or at - HOUR
        until = min(at, since + DAY)
        ran = self._lists.ran_between(now - since, max(0, now - until))
        void = self._void_records()
        if any(job.id >= LOCAL_IDS for job in ran):
            self._gap = FEDERATED
        if any(job.submit > until for job in void):
            self._gap = TOO_MANY
        found = {(job.id, job.start): job for job in (*ran, *void)}
        return [job for job in found.values() if self._is_void(job.id) or job.start < at]

    def _void_records(self) -> list[Job]:
        loss, ids, found = self._loss, self._ids, list[Job]()
        count = ids.steps(loss.first, loss.last) + 1 if loss.last else 0
        oldest = (self._since or loss.at - DAY) - CLOCKS_APART
        for begin in range(0, count, IDS_AT_ONCE):
            if begin >= MOST_IDS or len(found) >= MOST_RECORDS:
                self._gap = TOO_MANY
                break
            steps = range(begin, min(count, begin + IDS_AT_ONCE))
            records = self._lists.records_of([ids.plus(loss.first, step) for step in steps])
            # An older job had this id before the ids began again. A task has its array's time.
            found += [job for job in records if max(job.submit, job.start) >= oldest]
        return found

    def _is_void(self, number: int) -> bool:
        loss, steps = self._loss, self._ids.steps
        is_inside = steps(loss.first, number % LOCAL_IDS) <= steps(loss.first, loss.last)
        return bool(loss.last) and is_inside

    def _fate(self, record: Job, queued: Job | None) -> Fate | None:
        """Compare a record with what the queue has under its id now."""
        if self._is_void(_array_of(record.name)):
            return Fate.FINISHED if record.has_ended and record.state != UNKNOWN else Fate.LOST
        if self._is_void(record.id):  # A task of an array that has survived.
            return Fate.RAN_TWICE if record.start else None
        if queued is None or record.state in REQUEUED:
            return None
        if queued.state != "PENDING" and queued.start == record.start:
            is_denied = record.has_ended and queued.state not in {record.state, "COMPLETING"}
            return Fate.FINISHED if is_denied else None
        if queued.state == "CANCELLED":
            return None
        # A requeued job gets a new time of submission.
        was_in_loss = not self._is_late and (record.has_ended or record.start >= self._since)
        is_requeued_for_it = was_in_loss and queued.submit >= self._loss.at
        return Fate.RAN_TWICE if queued.submit == record.submit or is_requeued_for_it else None

    def _has_runaways(self, records: Sequence[Job]) -> bool:
        ids = [job.id for job in records if self._is_void(job.id) and not job.has_ended]
        try:
            now = self._lists.records_of(ids[:IDS_AT_ONCE])
        except OSError:
            return True
        return any(self._is_void(job.id) and not job.has_ended for job in now)

    # --- Jobs that wait for ever ---

    def _stuck(
        self, queue: Sequence[Job], records: Sequence[Job], harmed: set[str]
    ) -> Iterator[Stuck]:
        """The ghosts come last, because their end would fail the dependencies on them."""
        at = self._loss.at
        ended = {job.name: job for job in records if job.has_ended}
        ghosts = {
            job.name: job
            for job in queue
            if job.state == "RUNNING" and job.name in ended and ended[job.name].start == job.start
        }
        cut = [
            job for job in (*queue, *records) if job.state in CUT_OFF and job.start < at <= job.end
        ]
        causes = {_array_of(name) for name in (*harmed, *(job.name for job in cut))}
        for job in (one for one in queue if one.state == "PENDING"):
            if HELD.search(job.reason) and 0 <= job.submit - at < NEAR_LOSS_SECONDS:
                yield job, "scontrol release JOBS  # Their second start has failed."
            elif command := _for_dependent(job, ended, ghosts, causes):
                yield job, command
        for job in ghosts.values():
            yield job, "scancel JOBS  # They have ended, but Slurm shows them as running."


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
    if not (is_blocked and any(_array_of(name) in causes for _, name in broken)):
        return ""
    if _has_completed(ended, job.name):
        return "scancel JOBS  # They have completed, but wait for a dependency again."
    command = f"scontrol update JobId=JOBS Dependency={','.join(rest)}"
    if all(kind == "afterok" and _has_completed(ended, name) for kind, name in broken):
        return f"{command}  # The jobs that they wait for have completed."
    return f"# Only if their users say that the jobs before them have succeeded: {command}"


def _has_completed(ended: Mapping[str, Job], name: str) -> bool:
    return name in ended and ended[name].state == "COMPLETED"


def _commands(stuck: Sequence[Stuck]) -> Iterator[str]:
    """Yield one line for all jobs that need the same command."""
    groups = defaultdict[str, list[str]](list)
    for job, command in stuck:
        # A range of tasks would need quotes. The array's own id stands for all that wait.
        groups[command].append(str(job.id) if "[" in job.name else job.name)
    for command, names in groups.items():
        yield command.replace("JOBS", ",".join(names))


def _array_of(name: str) -> int:
    """Return the id that the user got from `sbatch`, such as 19 for 19_24. 0 stands for none."""
    found = re.match(r"\d+", name)
    return int(found[0]) if found else 0


def _named(job: Job, fate: Fate) -> LostJob:
    state = job.reason if fate is Fate.STUCK and job.state == "PENDING" else job.state
    return LostJob(_array_of(job.name), job.user, job.directory, "", job.name, fate, state)
