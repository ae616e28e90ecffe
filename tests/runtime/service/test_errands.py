"""Which ends of slurmctld make its next start skip job ids. Its tools are stand-ins."""

import math
import os
from types import SimpleNamespace

import pytest

from hadelect.core.effects import Run
from hadelect.core.events import CommandFinished
from hadelect.core.vocabulary import Cause, CommandKind, Outcome, Term
from hadelect.runtime.service import errands
from hadelect.runtime.service.errands import ErrandDeps, ServiceErrands
from hadelect.runtime.service.ledger import Ledger
from tests.runtime.members import until
from tests.schedulers.test_job_ids import State
from tests.schedulers.test_slurm_service import CONF, Head


class Leader:
    def __init__(self, home, service=None):
        if service is None:
            self.state, head = State(home), Head(home / "head")
            head.write("slurm.conf", CONF.replace("=/", f"={self.state.path}"))
            service = head.service
        self.heard, self._ran = [], []
        self.ledger = Ledger(home, self.heard.append)
        (home / "history").touch()
        deps = ErrandDeps(
            service,
            self.ledger,
            self.heard.append,
            publish=lambda: None,
            history=home / "history",
            has_own_probe=lambda: False,
        )
        self.supervisor = SimpleNamespace(
            prelude=(), has_exited_cleanly=False, errands=SimpleNamespace(run=self._ran.append)
        )
        self.errands = ServiceErrands(deps, self.supervisor)

    async def hook(self, kind):
        """The administrator has no such hook, so the supervisor reports it as done at once."""
        run = Run(len(self._ran) + 1, kind, Term(64), Cause.HANDOVER)
        self.errands.run(run)
        await until(lambda: run in self._ran)
        done = CommandFinished(run.id, Outcome.DONE)
        if self.errands.takes(done):
            await until(lambda: done in self.heard)

    async def serves(self):
        await self.hook(CommandKind.PRE_START)
        self.errands.unanswered = 0

    async def has_skipped(self):
        await self.hook(CommandKind.POST_STOP)
        await self.serves()
        return bool(self.supervisor.prelude)

    def saves(self, *names):
        """The files are dated ahead, so that a pause of this process cannot make them old."""
        for name in names:
            self.state.save(100, name)
            os.utime(self.state.path / name, (2**32, 2**32))


@pytest.fixture
async def leader(tmp_path):
    leader = Leader(tmp_path)
    leader.state.save(100)
    os.utime(leader.state.path / "job_state", (1, 1))
    await leader.serves()
    yield leader
    leader.errands.close()


@pytest.mark.parametrize("saved", [(), ("job_state",)])
async def test_a_planned_stop_counts_only_if_the_jobs_were_saved(leader, saved):
    await leader.hook(CommandKind.PRE_STOP)
    leader.saves(*saved)
    assert await leader.has_skipped() == (not saved)


@pytest.mark.parametrize(
    ("is_clean", "saved", "skips"),
    [
        (True, ("job_state", "part_state"), False),
        (True, ("job_state",), True),
        (False, ("job_state", "part_state"), True),
    ],
    ids=["a shutdown", "a shutdown that could not save", "a crash just after a save"],
)
async def test_an_end_without_hadelect(leader, is_clean, saved, skips):
    leader.supervisor.has_exited_cleanly = is_clean
    leader.saves(*saved)
    assert await leader.has_skipped() == skips


async def test_a_repair_that_fails_is_no_veto_and_is_tried_again(leader):
    jobs = leader.state.path / "job_state"
    jobs.unlink()
    jobs.mkdir()
    assert not await leader.has_skipped()
    assert "job ids may be given twice" in leader.errands.unrepaired
    jobs.rmdir()
    await leader.hook(CommandKind.PRE_STOP)
    leader.saves("job_state")
    assert await leader.has_skipped()
    assert not leader.errands.unrepaired


async def test_a_failed_start_tells_the_next_leader_that_nothing_is_lost(leader, monkeypatch):
    monkeypatch.setattr(errands, "FAILED_START_SECONDS", math.inf)
    await leader.hook(CommandKind.PRE_STOP)
    leader.saves("job_state")
    await leader.hook(CommandKind.POST_STOP)
    await leader.hook(CommandKind.PRE_START)
    assert not leader.ledger.newest.is_closed
    await leader.hook(CommandKind.POST_STOP)
    assert leader.ledger.newest.is_closed
    assert not await leader.has_skipped()


async def test_a_long_run_may_have_served_others_although_it_never_answered_us(leader, monkeypatch):
    monkeypatch.setattr(errands, "FAILED_START_SECONDS", 0)
    await leader.hook(CommandKind.PRE_START)
    assert await leader.has_skipped()
