"""Keeps TORQUE from giving a job id twice, and finds the jobs that a failover has lost.

For each `qsub`, pbs_server saves the next id in serverdb, then the script, and then the job. Only
then does it answer. So a crash of pbs_server loses nothing, but a power cut or a copy that lags may
lose jobs.

1. Before a start that may lack the last jobs, the next id is raised above all ids that may have
   been given. TORQUE has no limit on jobs from which to derive that distance, so it is a fixed
   MARGIN.
2. The ids that lost jobs may have had are reported as "void". A copy may have the serverdb that was
   saved for a job, and lack that job. So the void ids begin after the last job that the state has,
   or whose end is in the accounting log.
3. A job is reported as lost if its file is damaged, or if only its script has arrived.
"""

import contextlib
import os
import re
import sys
import time
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from xml.sax.saxutils import unescape

from hadelect.schedulers.lost_jobs import MOST_NAMED, NAMING_SECONDS, prepare_copies, until
from hadelect.schedulers.machine import MB, read_below
from hadelect.schedulers.service import Counter, Fate, LostJob, StartPlan
from hadelect.schedulers.torque import repair
from hadelect.schedulers.torque.repair import ARRAY, COPY, JOB, SCRIPT, SERVERDB
from hadelect.system.paths import exists

# After this many ids, the ids begin again at 0, unless TORQUE was built with maxint-jobids.
IDS = 100_000_000
# A start skips this many ids. The other members may not have learned the ids of the half minute
# before a failure. The margin is enough for 300 ids a second. That is a high rate for pbs_server,
# which saves serverdb for each id.
MARGIN = 10_000
# A file that is more than so many seconds older than serverdb was not being written at the failure.
RECENT_SECONDS = 60
LAST_BYTES = 16 * MB
NUMBER = re.compile(r"\d+")
# The accounting record of a job that has ended, or was deleted or aborted.
ENDED = re.compile(rb"^[^;\n]*;[EDA];(\d+)", re.MULTILINE)
QUEUED = re.compile(rb"^[^;\n]*;Q;(\d+)", re.MULTILINE)
DELETED = re.compile(rb"^([^;\n]*);D;((\d+)(?:\[\d*\])?)[^;\n]*;", re.MULTILINE)
OWNER = re.compile(r"<Job_Owner\b[^>]*>([^<@]+)")
DIRECTORY = re.compile(r"<init_work_dir\b[^>]*>([^<]+)|PBS_O_WORKDIR=([^<,\n]+)")


def later(one: int, other: int) -> int:
    """Return the one of two job ids that TORQUE gives later. 0 stands for no id.

    A very low id is later than a very high one, because the ids begin again after IDS.
    """
    low, high = sorted((one, other))
    has_begun_again = low > 0 and high < IDS and high - low > IDS - IDS // 10
    return low if has_begun_again else high


def plus(start: int, steps: int) -> int:
    """Return the job id that comes `steps` ids after `start`. `steps` may be negative."""
    return (start + steps) % IDS if start < IDS else start + steps


def is_between(number: int, first: int, last: int) -> bool:
    return (number - first) % IDS <= (last - first) % IDS


def undone_deletions(saved: Path, state: Path, void: tuple[int, int]) -> list[LostJob] | None:
    """Return the jobs whose `qdel` is in the accounting of a saved copy, but not of the `state`.

    Return None if the state is still from before the loss. Raises OSError.
    """
    if not is_between(repair.next_id_in(read_below(saved, saved / SERVERDB)) or 0, *void):
        return []  # This copy is left from another loss.
    # The lost seconds may include midnight.
    logs = sorted((saved / "accounting").glob("[0-9]" * 8))[-2:]
    deleted = {record for log in logs for record in DELETED.findall(_end_of(log))}
    if deleted and later(counter_in(state).next_id, void[1]) == void[1]:
        return None
    for log in logs:
        with contextlib.suppress(FileNotFoundError):
            ours = _end_of(state / "accounting" / log.name, log.stat().st_size)
            deleted -= set(DELETED.findall(ours))
    jobs = sorted({(int(number), name.decode()) for _, name, number in deleted})
    jobs = [job for job in jobs if not is_between(job[0], *void)][:MOST_NAMED]
    texts = {number: "" for number, _ in jobs}
    for entry in repair.job_files(state):
        found = NUMBER.match(entry.name)
        if found and entry.name.endswith((JOB, ARRAY)) and texts.get(int(found[0])) == "":
            with contextlib.suppress(OSError):
                texts[int(found[0])] = read_below(state, Path(entry)).decode(errors="replace")
    details = {one: (_first(OWNER, text), _first(DIRECTORY, text)) for one, text in texts.items()}
    return [LostJob(one, *details[one], "", name, Fate.UNDONE, "Deleted") for one, name in jobs]


def counter_in(state: Path) -> Counter:
    """Return the next job id in the serverdb of this directory, and when that file was saved.

    The id is 0 if the format is unknown. Raises OSError.
    """
    with (state / SERVERDB).open("rb") as file:
        next_id, saved_at = repair.next_id_in(file.read()), os.fstat(file.fileno()).st_mtime
    return Counter(next_id or 0, saved_at, saved_at)


def unknown_format(state: Path) -> str:
    """Return a warning if the next job id cannot be read in serverdb, or "". Raises OSError."""
    path = state / SERVERDB
    if repair.next_id_in(path.read_bytes()) is not None:
        return ""
    return (
        f"the format of {path} is unknown, so the job ids that a crash loses are given again; after"
        f" a crash, raise next_job_number by {MARGIN} with `qmgr`"
    )


@dataclass(slots=True)
class IdsInState:
    """The job ids in the state, by the files that each job has. An array has only one id."""

    whole: set[int] = field(default_factory=set)  # The job file is intact.
    damaged: dict[int, Path] = field(default_factory=dict)  # The job file is cut off.
    scripts: dict[int, Path] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class TorqueIdPlanner:
    """Decides which job ids the next start of pbs_server skips, and finds the lost jobs."""

    state: Path  # The directory server_priv.
    copies: Path  # The scripts of lost jobs are copied to this directory.

    def plan(self, given: int, *, is_unplanned: bool) -> StartPlan:
        """Do the work of `Service.plan_start`. Raises OSError."""
        deadline, files = time.monotonic() + NAMING_SECONDS, list(repair.job_files(self.state))
        finish = self._command(0, 0) if any(one.name.endswith(COPY) for one in files) else ()
        if not exists(self.state / SERVERDB):
            return StartPlan(given, finish, warning=self._missing(given), is_lossy=given > 0)
        if unknown := unknown_format(self.state):
            warning = unknown if is_unplanned else ""
            return StartPlan(given, finish, warning=warning, is_lossy=is_unplanned)
        counter = counter_in(self.state)
        saved = counter.next_id
        numbered = [(int(found[0]), one) for one in files if (found := NUMBER.match(one.name))]
        used = later(saved, given)
        # A job with an id beyond `limit` is from before the ids began again.
        limit = plus(used, MARGIN)
        for number in {number for number, _ in numbered if later(number, limit) != number}:
            used = later(used, plus(number, 1))
        if used == saved and not is_unplanned:
            return StartPlan(saved, finish)
        new, by_id = plus(used, MARGIN), self._classify(numbered, counter, deadline)
        ended = self._ended(by_id.whole, deadline)
        void = (_first_void(saved, used, by_id.whole, ended), plus(new, -1))
        lost = {*by_id.damaged, *by_id.scripts.keys() - by_id.whole} - (ended or set())
        return StartPlan(
            new, self._command(saved, new), void, self._lost_jobs(lost, by_id, deadline)
        )

    def _missing(self, given: int) -> str:
        remedy = f"run `qmgr -c 'set server next_job_number = {plus(given, MARGIN)}'`"
        text = f"{self.state / SERVERDB} is missing, so job ids are given again; {remedy}"
        return text if given else ""

    def _command(self, old_id: int, new_id: int) -> tuple[str, ...]:
        python = (sys.executable, "-I", "-S", repair.__file__)
        return (*python, str(self.state), str(old_id), str(new_id))

    def _classify(
        self, files: Iterable[tuple[int, os.DirEntry[str]]], counter: Counter, deadline: float
    ) -> IdsInState:
        """Sort the jobs into those with an intact job file, a damaged one, or a recent script.

        Only a recent job file (RECENT_SECONDS) is read to see whether it is damaged. After
        `deadline`, the remaining job files are taken for intact.
        """
        by_id, mended = IdsInState(), set[Path | None]()
        for number, entry in sorted(files, key=lambda file: -file[0]):
            path, has_time = Path(entry), time.monotonic() < deadline
            with contextlib.suppress(OSError):
                is_recent = has_time and entry.stat().st_mtime > counter.saved_at - RECENT_SECONDS
                if path.suffix == COPY and (place := repair.file_replaced_by(path)):
                    mended.add(place)
                    by_id.whole.add(number)
                elif path.suffix == SCRIPT and is_recent:
                    by_id.scripts[number] = path
                elif path.suffix in (JOB, ARRAY):
                    is_cut = is_recent and repair.is_cut(read_below(self.state, path))
                    if is_cut or (has_time and entry.stat().st_size == 0):
                        by_id.damaged[number] = path
                    else:
                        by_id.whole.add(number)
        by_id.damaged = {key: path for key, path in by_id.damaged.items() if path not in mended}
        return by_id

    def _ended(self, whole: set[int], deadline: float) -> set[int] | None:
        """Return the ids of the jobs whose end is in the accounting logs, or None without logs.

        Each day has its own log, and the newest is read first. The search stops at `deadline`. It
        also stops after a log that shows the submission of a known job. A job is known if it has
        ended, or if it is in `whole`. A log that cannot be read gives None, too.
        """
        logs = sorted((self.state / "accounting").glob("[0-9]" * 8), reverse=True)
        ended = set[int]()
        try:
            for text in map(_end_of, logs):
                ended.update(map(int, ENDED.findall(text)))
                queued = set(map(int, QUEUED.findall(text)))
                if queued & (whole | ended) or time.monotonic() > deadline:
                    break
        except OSError:
            return None
        return ended if logs else None

    def jobs_between(self, first: int, last: int) -> tuple[LostJob, ...]:
        """Return the jobs in `state` with ids from `first` to `last`, and copy their scripts.

        This is for a saved copy, which may still have the jobs that the pool has lost.
        """
        by_id, deadline = IdsInState(), time.monotonic() + NAMING_SECONDS
        for entry in repair.job_files(self.state):
            found = NUMBER.match(entry.name)
            if found and is_between(int(found[0]), first, last) and entry.name.endswith(SCRIPT):
                by_id.scripts[int(found[0])] = Path(entry)
        return self._lost_jobs(set(by_id.scripts), by_id, deadline)

    def _lost_jobs(self, lost: set[int], by_id: IdsInState, deadline: float) -> tuple[LostJob, ...]:
        """Copy the scripts of these lost jobs to `self.copies`, and describe each job.

        If the disk is full, the jobs are returned without scripts.
        """
        prepare_copies(self.copies)
        named = until(deadline + 1, sorted(lost)[:MOST_NAMED])
        return tuple([self._lost_job(number, by_id) for number in named])

    def _lost_job(self, number: int, by_id: IdsInState) -> LostJob:
        path, text, script = by_id.damaged.get(number) or by_id.scripts[number], "", ""
        for suffix in (JOB, ARRAY, COPY):
            with contextlib.suppress(OSError):
                text += read_below(self.state, path.with_suffix(suffix)).decode(errors="replace")
        with contextlib.suppress(OSError):
            if content := read_below(self.state, path.with_suffix(SCRIPT)):
                (self.copies / f"{number}.sh").write_bytes(content)
                script = str(self.copies / f"{number}.sh")
        return LostJob(number, _first(OWNER, text), _first(DIRECTORY, text), script)


def _first_void(saved: int, used: int, whole: set[int], ended: set[int] | None) -> int:
    """Return the first job id that may belong to a lost job: the id after the newest known job.

    A job is known if its file is intact (`whole`), or if the accounting log shows its end
    (`ended`). Ids from `used` on are ignored, because they were not given yet. If no job is known,
    return `saved`, the next id in serverdb. Without an accounting log, `ended` is None, and the
    result is at least `saved`.
    """
    known = [number for number in whole | (ended or set()) if later(number, used) != number]
    after_last = plus(min(known, key=lambda number: (used - number) % IDS), 1) if known else saved
    # Without the log, an id before `saved` may belong to a job that has ended normally.
    return later(after_last, saved) if ended is None else after_last


def _end_of(log: Path, size: int = 0) -> bytes:
    """Return the last LAST_BYTES of the log, or of its first `size` bytes."""
    with os.fdopen(os.open(log, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        file.seek(max(0, (size or os.fstat(file.fileno()).st_size) - LAST_BYTES))
        return file.read(LAST_BYTES)


def _first(pattern: re.Pattern[str], text: str) -> str:
    found = pattern.search(text)
    return unescape(found[found.lastindex or 0]) if found else ""
