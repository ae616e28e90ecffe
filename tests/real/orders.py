"""A user who cancels and holds jobs. Each such command is called an order."""

import contextlib
import itertools
import subprocess
import time
from collections import Counter, deque
from dataclasses import dataclass

from tests.real.batch import BatchWithOrders

PAUSE_SECONDS = 1.5
# A job gets its order only after this many further jobs, so that the scheduler has saved the job.
LATER_JOBS = 6
# The order for a job, and whether that job runs.
TURNS = (("cancel", False), ("hold", False), ("cancel", True))


@dataclass(frozen=True)
class Order:
    verb: str
    id: int
    asked_at: float
    at: float  # When it was acknowledged.


class Orders:
    def __init__(self, cluster: BatchWithOrders) -> None:
        self._cluster, self._turns = cluster, itertools.cycle(TURNS)
        self._planned = deque[tuple[str, int]]()
        self._standing: dict[int, Order] = {}  # The last acknowledged order for each job.
        self._unsure: set[int] = set()  # The last order for these jobs has failed.
        self._undone: set[Order] = set()
        self.cancelled: set[int] = set()
        self.counts = Counter[str]()  # The keys are "cancel", "hold" and "undone".

    def take_turn(self) -> None:
        cluster, (verb, runs) = self._cluster, next(self._turns)
        with contextlib.suppress(subprocess.TimeoutExpired):
            done = cluster.login.try_sh(cluster.long_job(f"long{time.time_ns()}", runs=runs))
            if done.returncode == 0:
                self._planned.append((verb, int(done.stdout.split()[-1].partition(".")[0])))
            if len(self._planned) > LATER_JOBS:
                self._give(*self._planned.popleft())

    def _give(self, verb: str, job: int) -> None:
        asked_at = time.time()
        if not self._cluster.order(verb, job):
            self._unsure.add(job)
            return
        self._standing[job] = Order(verb, job, asked_at, time.time())
        self.counts[verb] += 1
        if verb == "cancel":
            self.cancelled.add(job)

    def look(self) -> set[int]:
        """Note the orders that the queue contradicts. Return the queued jobs that had an order."""
        standing = self._standing.copy()
        queued = [job for job in self._cluster.unfinished().values() if job.id in standing]
        for job in queued:
            if standing[job.id].verb == "cancel" or not job.is_held:
                self._undone.add(standing[job.id])
        return {job.id for job in queued}

    def settle(self) -> set[Order]:
        """Return the orders undone since the last call, and cancel the jobs that had an order."""
        unsure, self._unsure = self._unsure, set()
        if left := sorted(self.look() | unsure):
            self._cluster.cancel(left)
        for job in left:
            self._standing.pop(job, None)
        undone, self._undone = self._undone, set()
        self.counts["undone"] += len(undone)
        return undone
