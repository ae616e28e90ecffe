"""What the judge must know about a batch system. It uses only the commands of users."""

import itertools
from abc import ABC, abstractmethod
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from tests.real.machines import Site
from tests.real.watch import Schedulers


@dataclass(frozen=True)
class Queued:
    id: int
    name: str
    is_held: bool
    starts: int  # Its starts so far, plus one if it will start without a further command.


class Batch(ABC):
    """A site whose machines are, in order, the head nodes, the login node and any others."""

    hadelect = "hadelect"  # The command, with the option that selects this pool.
    pause = 0.2  # Seconds between two submissions.
    jobs_after_fault = 10  # This number of jobs after a fault shows that users are served.
    question: str  # This command succeeds if the scheduler answers a user within a few seconds.

    def __init__(self, site: Site, program: str, others: int = 0) -> None:
        """`others` is the number of machines that follow the login node."""
        self.machines = site.machines
        *self.heads, self.login = site.machines[: -others or None]
        self.controllers = Schedulers(self.heads, program)
        self.desk = self.login  # The administrator types here.
        self.numbers = itertools.count()  # For the names of jobs.
        self.given_ids: list[int] = []  # Every job id that the scheduler has given to a judge.

    @abstractmethod
    def submission(self, name: str, script: str, *, is_held: bool) -> str:
        """Return a command that submits a job. Its output's last word begins with the job's id."""

    @abstractmethod
    def known_jobs(self, held: Collection[str]) -> set[str]:
        """Return the names of the jobs in the queue, except those in `held` that have failed."""

    @abstractmethod
    def cancel(self, ids: Sequence[int]) -> None: ...

    @abstractmethod
    def wait_for_working_node(self) -> None:
        """Wait until no job of the judge is stuck, and the compute node takes jobs."""

    def decided(self, line: str) -> str:
        """Return what the administrator types for this line of `hadelect lost`."""
        return line


class BatchWithOrders(Batch):
    """A batch system whose users also cancel and hold jobs."""

    @abstractmethod
    def long_job(self, name: str, *, runs: bool) -> str:
        """Like `submission`. The job runs for ten minutes, or else waits without being held."""

    @abstractmethod
    def order(self, verb: str, job_id: int) -> bool:
        """Return whether the scheduler has acknowledged the owner's "cancel" or "hold"."""

    @abstractmethod
    def unfinished(self) -> dict[str, Queued]:
        """Return the jobs that are held, wait or run, by their full ids."""
