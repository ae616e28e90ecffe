"""Judges a Slurm pool from outside, while a story runs. It asks as a user, all the time.

It keeps a ledger of the jobs that `sbatch` has acknowledged, and fails the story if:

1. two schedulers ran, or a job id was given twice;
2. an acknowledged job is gone, and `hadelect lost` does not say so, or only planned moves followed;
3. users were not served for 90 s, and `status` said OK;
4. `status` is not OK two minutes after the fault was removed, although its advice was typed;
5. a time in `history --moves` is clearly shorter than the time without a scheduler that we saw.
"""

import contextlib
import itertools
import json
import re
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime

from tests.real.machines import Machine
from tests.real.slurm import Cluster
from tests.real.watch import LOOK_SECONDS, repeated

SILENT_SECONDS, RECOVERY_SECONDS = 90, 120
JOB_SECONDS = 4  # Every fifth job runs this long. The others are held.
GHOST_SECONDS = 120
# An administrator types these at once. All other advice needs a decision.
SIMPLE_ADVICE = re.compile(r"`(hadelect (?:retry|undrain|resume|restart)[^`]*)`")
ALARM = re.compile(r"^degraded: ([^:]+):\d+: .*`(hadelect state forget [^`]*)`", re.MULTILINE)


@dataclass(frozen=True)
class Job:
    name: str
    id: int
    asked_at: float
    at: float  # When it was acknowledged.


@dataclass(frozen=True)
class Outage:
    """What one fault has cost the users."""

    unserved: float  # The longest time between two acknowledged jobs.
    lost: int
    failed: int  # Calls of sbatch.

    def __str__(self) -> str:
        return f"{self.unserved:.1f} s unserved, {self.lost} jobs lost, {self.failed} calls failed"


class Judge:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self._login = cluster, cluster.login
        self.jobs: list[Job] = []
        self._numbers = itertools.count()
        self._failed = 0
        self._crashes: list[float] = []  # Until these times a fault may have lost jobs.
        self._excused: set[str] = set()  # These jobs are lost, and hadelect has said so.
        self._false_calm: list[str] = []
        self._gaps: list[tuple[float, float]] = []  # No scheduler ran, and then one elsewhere.
        self._seen: Machine | None = None
        self._none: list[float] = []  # The first and the last look since then that found none.

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        with repeated(self._submit, 0.3), repeated(self._look, LOOK_SECONDS):
            self._serves()
            with repeated(self._read_status, 10):
                yield

    # --- All the time ---

    def _submit(self) -> None:
        number, asked_at = next(self._numbers), time.time()
        name, hold = f"judged{number}", "--hold" * bool(number % 5)
        script = f"sleep {JOB_SECONDS}; touch /shared/ran-{name}"
        done = self._login.tried(
            f"sbatch --parsable {hold} -o /dev/null -J {name} --wrap '{script}'"
        )
        if done.returncode:
            self._failed += 1
        else:
            self.jobs.append(Job(name, int(done.stdout.split()[-1]), asked_at, time.time()))

    def _look(self) -> None:
        controllers, now = self.cluster.controllers, time.time()
        controllers.look()
        running = controllers.running()
        if not running:
            self._none = [*self._none[:1], now] if self._none else [now, now]
            return
        if self._none and self._seen not in (None, running[0]):
            self._gaps.append((self._none[0], self._none[1]))
        self._seen, self._none = running[0], []

    def _read_status(self) -> None:
        last = self.jobs[-1]
        if (
            time.time() - last.at > SILENT_SECONDS
            and self._status().returncode == 0
            and self.jobs[-1] is last
        ):
            self._false_calm.append(time.strftime("%X"))

    def _status(self) -> subprocess.CompletedProcess[str]:
        return self._login.tried("hadelect status")

    def _serves(self, jobs: int = 10) -> None:
        wanted, deadline = len(self.jobs) + jobs, time.time() + 300
        while len(self.jobs) < wanted:
            assert time.time() < deadline, f"users are not served:\n{self._status().stdout}"
            time.sleep(0.2)

    # --- Around one fault ---

    @contextlib.contextmanager
    def fault(self, outages: list[Outage], *, may_lose: bool) -> Iterator[None]:
        """The block causes a fault and removes it. Then the verdict follows."""
        first, failed = len(self.jobs) - 1, self._failed
        yield
        if may_lose:
            self._crashes.append(time.time())
        self._recovers()
        self._serves()
        times = [job.at for job in self.jobs[first:]]
        unserved = max(after - before for before, after in itertools.pairwise(times))
        outages.append(Outage(unserved, self._check_jobs(), self._failed - failed))
        self.cluster.controllers.never_two()
        assert not self._false_calm, f"`status` was OK while nobody was served: {self._false_calm}"
        self._check_moves()

    def is_served_again(self) -> None:
        self._serves(3)

    def _recovers(self) -> None:
        deadline = time.time() + RECOVERY_SECONDS
        while (status := self._status()).returncode:
            assert time.time() < deadline, f"`status` stays:\n{status.stdout}"
            for command in set(SIMPLE_ADVICE.findall(status.stdout)):
                print(f"advised: {command}")
                self._login.tried(command)
            for host, command in ALARM.findall(status.stdout):
                print(f"advised on {host}: {command}")
                next(head for head in self.cluster.heads if head.name == host).tried(command)
            time.sleep(2)

    def _check_jobs(self) -> int:
        """Return how many more jobs are lost."""
        jobs = list(self.jobs)
        twice = [number for number, count in Counter(job.id for job in jobs).items() if count > 1]
        assert not twice, f"these ids were given twice: {twice}"
        known = set(self._login.sh("squeue -h -t all -o %j").split())
        known |= {path.name.removeprefix("ran-") for path in self._login.site.shared.glob("ran-*")}
        gone = [job for job in jobs if job.name not in known and job.name not in self._excused]
        losses = json.loads(self._login.sh("hadelect lost --format json 2>/dev/null"))["losses"]
        for job in gone:
            assert any(job.asked_at < at for at in self._crashes), f"a planned move has lost {job}"
            is_void = (one["first_void_id"] <= job.id <= one["last_void_id"] for one in losses)
            assert any(is_void), f"{job} is gone, and hadelect says only: {losses}"
        self._excused.update(job.name for job in gone)
        return len(gone)

    def _check_moves(self) -> None:
        lines = self._login.sh("hadelect history --moves --format json 2>/dev/null").splitlines()
        for move in map(json.loads, lines):
            at, told = datetime.fromisoformat(move["time"]).timestamp(), move["gap_seconds"]
            for begin, end in self._gaps if told is not None else ():
                is_this = begin - 1 <= at <= end + 1 and move["from"] != move["to"]
                assert not is_this or told >= 0.8 * (end - begin) - 0.5, (
                    f"{move}: we saw {end - begin} s"
                )

    def no_ghosts(self) -> None:
        """No job is RUNNING for much longer than it takes."""
        ghosts = "squeue -h -t running -o '%j %M' | grep '^judged' | grep -v ' 0:[0-2].$'"
        self._login.wait_for(f"! {ghosts}", GHOST_SECONDS)
