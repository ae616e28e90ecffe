"""Finds out what a loss has done to each job. It changes nothing.

The lost seconds are the time between the save from which the next slurmctld starts, and the loss. A
job is void if that start has skipped its id. A runaway record shows a job as active in slurmdbd,
although slurmctld no longer has the job.

slurmdbd gets each record at once, so it knows the lost seconds. But the next slurmctld overwrites
the record of a job that it starts again, and `sacctmgr show runawayjobs` marks lost jobs as
completed. So the records are read while the next slurmctld starts. Later surveys compare them with
the queue.
"""

import threading
import time
from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import replace

from hadelect.schedulers.id_range import IdRange
from hadelect.schedulers.service import Fate, Loss, LostJob, Survey
from hadelect.schedulers.slurm.job_ids import CLOCKS_APART, DAY
from hadelect.schedulers.slurm.job_lists import ACTIVE, REQUEUED, JobLists, ListedJob, array_of
from hadelect.schedulers.slurm.lost_ends import Pair, contradicts, last_ends, split, unwanted
from hadelect.schedulers.slurm.steps import commands_for
from hadelect.schedulers.slurm.stuck_jobs import CANCEL_AGAIN, Past, cut_off, stuck_jobs

IDS_AT_ONCE = 10_000  # One argument of a command may have 128 kB.
MOST_IDS = 100 * IDS_AT_ONCE
MOST_RECORDS = 5_000
HOUR = 3_600
SAVE_SECONDS = 10  # The content of job_state may be this much older than the file's time.
SAVE_PERIOD = 330  # Even an idle slurmctld saves within this time, so an older state is a backup.
LAUNCH_SECONDS = 300  # If the start of a job fails, it does so within this time.
LOCAL_IDS = 2**26  # In a federation, the higher bits of an id name the cluster.
UNKNOWN = "UNKNOWN"
RUNAWAY = (
    "sacctmgr show runawayjobs  # Answer y, so that sacct stops showing lost jobs as active."
    " Slurm then recomputes all usage since the oldest listed job."
)
LONGEST_JOB = 7 * DAY  # An older runaway record has probably another cause than the loss.

NO_ACCOUNTING = "this cluster has no slurmdbd, so only the job directories in the state are known"
READ_LATE = "slurmdbd was asked only after the start, and may lack the last records"
UNSENT = "slurmdbd took no records at the time of the loss, so it lacks the last ones"
TOO_MANY = "the state is much older than the loss, so only a part of the records was read"
NO_RANGE = "the ids of the lost jobs are unknown, so slurmdbd cannot be asked for them"
FEDERATED = "in a federation, lost jobs are found only if they have started"


class Aftermath:
    """The survey of one loss. `saved_at` is when the state was saved, or 0 if that is unknown."""

    def __init__(self, lists: JobLists, loss: Loss, ids: IdRange, saved_at: float = 0) -> None:
        self._lists, self._loss, self._ids = lists, loss, ids
        # When the lost seconds begin, or 0. `saved_at` may be later than the loss, because the
        # clock of the member that saved the state may have been ahead.
        self._since = int(saved_at and min(saved_at, loss.at) - SAVE_SECONDS)
        # The ids of all jobs that any survey has found harmed. They are remembered, because Slurm
        # purges an ended job after MinJobAge.
        self._causes: set[int] = set()
        self._reading = threading.Lock()
        self._records: list[ListedJob] | None = None
        self._is_late = True
        self._was_read_after_start = False
        self._gap = ""
        self.follows_crash = False  # Known only to the leader that has planned the start.

    def read_early(self, has_answered: Callable[[], bool], mended_until: int = 0) -> None:
        """Read the records before the next slurmctld has changed them. Raises OSError.

        `sacctmgr show runawayjobs` may have changed the records of jobs from before `mended_until`.
        """
        with self._reading:
            ran = self._ran()
            if has_answered():
                self._gap = self._gap or READ_LATE
            self._records, self._is_late = self._with_void(ran, mended_until), False

    def note_hang(self) -> None:
        """Note that slurmdbd answers questions, but takes no records."""
        self._gap = UNSENT

    def survey(self, *, has_accounting: bool) -> Survey:
        """Raises OSError if slurmctld does not answer."""
        records, gap = self._known_records() if has_accounting else ([], NO_ACCOUNTING)
        queue = self._lists.queue()
        by_id = {job.id: job for job in queue}
        # A restore of a saved copy may have put void jobs back into the queue. They are not lost.
        back = {array_of(job.name) for job in queue if self._is_void(array_of(job.name))}
        records = [job for job in records if array_of(job.name) not in back]
        # Until a heterogeneous job starts, slurmdbd names its parts by their plain ids.
        parts = {job.id: job.name for job in queue if "+" in job.name}
        records = [replace(job, name=parts[job.id]) if job.id in parts else job for job in records]
        ended = last_ends(records)
        queue = list(split(queue, list(ended)))
        pairs, is_sure = self._lost_ends(ended, queue)
        fates = {record: self._fate(record, by_id.get(record.id)) for record in records}
        fates |= {record: _fate_of_ended(record, job) for record, job in pairs}
        harmed = [_named(record, fate) for record, fate in fates.items() if fate]
        names = (*(job.name for job in harmed), *cut_off((*queue, *records), self._loss.at))
        self._causes.update(map(array_of, names))
        ends = {job.name: record for record, job in pairs if is_sure}
        is_recent = all(one.end < self._since + SAVE_PERIOD for one in ends.values())
        past = Past(ends, records, is_accident=self.follows_crash and is_recent)
        stuck = list(stuck_jobs(queue, past, self._causes, self._loss.at))
        jobs = [_named(job, Fate.STUCK) for job, step in stuck if step is not CANCEL_AGAIN] + harmed
        was_read = self._records is not None
        lacks_records = has_accounting and not self._was_read_after_start
        is_provisional = lacks_records or not is_sure or _second_start_may_fail(harmed, queue)
        runaway = [RUNAWAY] if was_read and self._has_runaways(records, by_id) else []
        return Survey(tuple(jobs), (*commands_for(stuck, queue), *runaway), gap, is_provisional)

    def _lost_ends(
        self, ended: Mapping[str, ListedJob], queue: Sequence[ListedJob]
    ) -> tuple[list[Pair], bool]:
        """Return the ends that the queue lacks, and whether slurmdbd has ruled out a requeue."""
        pairs = [(ended[job.name], job) for job in queue if job.name in ended]
        pairs = [pair for pair in pairs if contradicts(*pair)]
        ids, history = sorted({job.id for pair in pairs for job in pair}), list[ListedJob]()
        try:
            for begin in range(0, len(ids), IDS_AT_ONCE):
                history += self._lists.records_of(ids[begin : begin + IDS_AT_ONCE])
        except OSError:
            return list(unwanted(pairs, (), self._loss.at)), False
        return list(unwanted(pairs, history, self._loss.at)), True

    # --- The records of the lost seconds ---

    def _known_records(self) -> tuple[list[ListedJob], str]:
        """Return the records, and why they may be incomplete."""
        with self._reading:
            try:
                if self._records is None:
                    self._records = self._with_void(self._ran(), self._loss.at)
                elif not self._was_read_after_start:
                    self._records = self._with_delayed(self._records)
            except OSError as error:
                return self._records or [], f"slurmdbd has not answered yet ({error})"
            self._was_read_after_start = True
            return self._records, self._gap or READ_LATE * self._is_late

    def _with_delayed(self, early: Sequence[ListedJob]) -> list[ListedJob]:
        """Return the `early` records, updated with the void and cancelled jobs stored since.

        If the database was locked or slow, the old slurmctld's last records were still waiting.
        """
        known = {job.id for job in early}
        void = self._with_void((), self._loss.at)
        new = {job.id: job for job in void if job.id not in known or job.state != UNKNOWN}
        cancelled = (job for job in self._ran() if job.state == "CANCELLED")
        read = set(early)
        new |= {job.id: job for job in cancelled if job.end < self._loss.at and job not in read}
        return [*(job for job in early if job.id not in new), *new.values()]

    @property
    def _window(self) -> tuple[int, int]:
        since = self._since or self._loss.at - HOUR
        return since, min(self._loss.at, since + DAY)

    def _ran(self) -> list[ListedJob]:
        now, (since, until) = int(time.time()), self._window
        ran = self._lists.ran_between(now - since, max(0, now - until))
        if any(job.id >= LOCAL_IDS for job in ran):
            self._gap = FEDERATED
        return ran

    def _with_void(self, ran: Sequence[ListedJob], mended_until: int) -> list[ListedJob]:
        """Return the runs from before the loss, and the last record of each void id."""
        void = [*self._void_records(), *(job for job in ran if self._is_void(job.id))]
        if any(job.submit > self._window[1] for job in void):
            self._gap = TOO_MANY
        if not self._loss.last:
            self._gap = NO_RANGE
        last = {job.id: job for job in sorted(void, key=lambda job: (job.submit, job.start))}
        earlier = (job for job in ran if job.id not in last and job.start < self._loss.at)
        return [*earlier, *(_doubted(job, mended_until) for job in last.values())]

    def _void_records(self) -> list[ListedJob]:
        loss, ids, found = self._loss, self._ids, list[ListedJob]()
        count = ids.steps(loss.first, loss.last) + 1 if loss.last else 0
        oldest = (self._since or loss.at - DAY) - CLOCKS_APART
        for begin in range(0, count, IDS_AT_ONCE):
            if begin >= MOST_IDS or len(found) >= MOST_RECORDS:
                self._gap = TOO_MANY
                break
            steps = range(begin, min(count, begin + IDS_AT_ONCE))
            records = self._lists.records_of([ids.plus(loss.first, step) for step in steps])
            # Leave out old jobs that had these ids before the ids wrapped around. A recent start
            # makes a job new, too, because a task has the time of submission of its array, and that
            # array may be old.
            found += [job for job in records if max(job.submit, job.start) >= oldest]
        return found

    def _is_void(self, number: int) -> bool:
        loss, steps = self._loss, self._ids.steps
        is_inside = steps(loss.first, number % LOCAL_IDS) <= steps(loss.first, loss.last)
        return bool(loss.last) and is_inside

    def _fate(self, record: ListedJob, queued: ListedJob | None) -> Fate | None:
        """Return what the loss did to a job, or None if nothing. `queued` is the job as of now."""
        if self._is_void(array_of(record.name)):
            return Fate.FINISHED if record.has_ended and record.state != UNKNOWN else Fate.LOST
        if record.state == "CANCELLED":
            return None
        if self._is_void(record.id):  # The array has survived, but this task's own id is void.
            return Fate.MAY_RUN_TWICE if record.start else None
        if queued is None or record.state in REQUEUED:
            return None
        if queued.state != "PENDING" and queued.start == record.start:
            return None
        # Slurm also changes the start of a job whose node has powered up.
        if queued.state == "CANCELLED" or not (record.has_ended or record.start >= self._since):
            return None
        # A requeued job gets a new time of submission.
        is_requeued_for_it = not self._is_late and queued.submit >= self._loss.at
        return Fate.MAY_RUN_TWICE if queued.submit == record.submit or is_requeued_for_it else None

    def _has_runaways(self, records: Sequence[ListedJob], queued: Container[int]) -> bool:
        """Return whether slurmdbd has a runaway record of a job from before the loss."""
        ids = [job.id for job in records if self._is_void(job.id) and job.state in ACTIVE]
        try:
            now = [*self._lists.records_of(ids[:IDS_AT_ONCE]), *self._lists.active_records()]
        except OSError:
            return bool(ids)
        at = self._loss.at
        return any(
            job.state in ACTIVE
            and job.id not in queued
            and (self._is_void(job.id) or at - LONGEST_JOB < max(job.submit, job.start) < at)
            for job in now
        )


def _fate_of_ended(record: ListedJob, queued: ListedJob) -> Fate:
    if record.state == "CANCELLED":
        return Fate.UNDONE
    if queued.state != "PENDING" and queued.start == record.start:
        return Fate.FINISHED
    # A job is also RUNNING or FAILED if its script has never begun.
    return Fate.RAN_TWICE if record.state == queued.state == "COMPLETED" else Fate.MAY_RUN_TWICE


def _second_start_may_fail(harmed: Sequence[LostJob], queue: Sequence[ListedJob]) -> bool:
    """Return whether a job that runs twice still waits for its second start, or has just had it.

    That start may fail and drain the node, however late it comes.
    """
    again = {job.id for job in harmed if job.fate in {Fate.MAY_RUN_TWICE, Fate.UNDONE}}
    recent = time.time() - LAUNCH_SECONDS
    return any(
        job.state == "PENDING" or job.start > recent for job in queue if array_of(job.name) in again
    )


def _doubted(job: ListedJob, mended_until: int) -> ListedJob:
    """Change the state COMPLETED to UNKNOWN if `sacctmgr show runawayjobs` may have set it.

    That command makes a runaway record look like a job that has completed within a second.
    """
    is_short = not job.start or (job.start >= job.end and job.submit <= mended_until)
    return replace(job, state=UNKNOWN) if job.state == "COMPLETED" and is_short else job


def _named(job: ListedJob, fate: Fate) -> LostJob:
    state = job.reason if fate is Fate.STUCK and job.state == "PENDING" else job.state
    return LostJob(array_of(job.name), job.user, job.directory, "", job.name, fate, state)
