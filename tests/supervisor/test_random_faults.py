"""The init, the daemon and the supervisor are killed or frozen in an order that a seed chooses."""

import contextlib
import os
import random
import signal
from pathlib import Path

import pytest

from tests.supervisor.harness import FAR_MS, SupervisorProcess, is_alive
from tests.support import needs
from tests.support.seeds import few_first
from tests.support.waiting import wait_until

ROUNDS = 6
KINDS = ("runs", "forks", "daemonises", "stops-itself")


class RandomFaults:
    def __init__(self, had: SupervisorProcess, seed: int) -> None:
        self.had = had
        self.dice = random.Random(seed)
        self.term = 0

    def round(self) -> None:
        had = self.had
        if not is_alive(had.daemon):
            had.wait_for("born")
            had.configure(self.dice.choice(KINDS))
            had.wait_for("SupervisorReady")
        self.term += 1
        had.order("patience", ms=30_000)
        had.order("start", term=self.term, for_ms=FAR_MS)
        had.wait_for("ControlleeChanged", state="running", term=self.term)
        had.extend_and_wait(self.term, for_ms=1500)
        had.order("patience", ms=300)
        victims = self.dice.sample([had.init, had.daemon, had.process.pid], self.dice.randint(1, 2))
        killed = []
        for pid in victims:
            frozen = pid == had.process.pid or self.dice.random() < 0.4
            killed += [] if frozen else [pid]
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGSTOP if frozen else signal.SIGKILL)
        if self.dice.random() < 0.5:
            had.order("extend", term=self.term, for_ms=500)
        wait_until(lambda: not had.scheduler_pids())
        for pid in victims:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)
        wait_until(lambda: not any(map(is_alive, killed)))  # Dying takes milliseconds.
        had.order("ping")
        self.end_of_term()

    def end_of_term(self) -> None:
        """Wait until the term's secret is revealed, and assert that the scheduler is dead then."""
        had = self.had
        if is_alive(had.daemon):
            had.order("stop", term=self.term, kill=True)

        def is_over() -> bool:
            had.read_reports()
            told = any(said.get("term") == self.term and said.get("secret") for said in had.reports)
            return told or any(notice.term == self.term for notice in had.notices())

        wait_until(is_over)
        assert not had.scheduler_pids()


@pytest.mark.ci
@needs.NAMESPACE_FENCE.mark  # A subreaper loses the scheduler if the init dies unseen.
@pytest.mark.parametrize("seed", few_first(range(8), 1))
def test_after_random_faults_the_scheduler_dies_and_the_next_term_starts(
    tmp_path: Path, seed: int
) -> None:
    with SupervisorProcess(tmp_path) as had:
        had.configure_and_wait("forks")
        day = RandomFaults(had, seed)
        for _ in range(ROUNDS):
            day.round()
