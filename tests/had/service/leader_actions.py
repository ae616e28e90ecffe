"""A leader's ServiceActions, with stand-ins for the supervisor and the scheduler's tools."""

import asyncio
import os
from types import SimpleNamespace

from hadelect.core.effects import Run
from hadelect.core.events import ActionFinished
from hadelect.core.vocabulary import ActionKind, Cause, Outcome, Term
from hadelect.had.service.actions import ActionDeps, ServiceActions
from hadelect.state_dir.ledger import Ledger
from tests.schedulers.slurm_head_node import CONF, SlurmHeadNode
from tests.schedulers.slurm_state import SlurmState
from tests.support.waiting import async_wait_until


class LeaderActions:
    def __init__(self, home, service=None):
        if service is None:
            self.state, head = SlurmState(home), SlurmHeadNode(home / "head")
            head.write("slurm.conf", CONF.replace("=/", f"={self.state.path}"))
            service = head.service
        self.heard, self._ran, self.term = [], [], Term(64)
        self.last_start, self.final_states = Term(64), []
        self.ledger = Ledger(home, self.heard.append)
        (home / "history").touch()
        deps = ActionDeps(
            service,
            self.ledger,
            self.heard.append,
            publish=lambda: None,
            has_own_probe=lambda: False,
            before_conversion=lambda: asyncio.sleep(0, ""),
            last_start=lambda: self.last_start,
            final_states=lambda: self.final_states,
        )
        self.supervisor = SimpleNamespace(
            prelude=(),
            has_exited_cleanly=False,
            actions=SimpleNamespace(run=self._ran.append, cancel=lambda _: None),
        )
        self.actions = ServiceActions(deps, self.supervisor)

    async def run_hook(self, kind):
        """The administrator has no such hook, so the supervisor reports it as done at once."""
        run = Run(len(self._ran) + 1, kind, self.term, Cause.HANDOVER)
        self.actions.run(run)
        await async_wait_until(lambda: run in self._ran)
        done = ActionFinished(run.id, Outcome.DONE)
        if self.actions.takes(done):
            await async_wait_until(lambda: done in self.heard)

    async def start_scheduler(self):
        await self.run_hook(ActionKind.PRE_START)
        self.actions.unanswered = 0

    async def next_start_skips_ids(self):
        """Stop and start the scheduler, and return whether the new start skips job ids."""
        await self.run_hook(ActionKind.POST_STOP)
        await self.start_scheduler()
        return bool(self.supervisor.prelude)

    def save_files(self, *names):
        """The files are dated ahead, so that a pause of this process cannot make them old."""
        for name in names:
            self.state.save(100, name)
            os.utime(self.state.path / name, (2**32, 2**32))
