"""Cleans up after a loss, on the leader, and records what became of the jobs.

A loss is a start of the scheduler on a state that may lack the last changes. The work goes on for
RECENT_SECONDS, and for up to MENTIONED_SECONDS while something is left to do or to find out. After
each start of a scheduler, the losses are examined again, because an earlier leader may not have
finished.
"""

import asyncio
import time
from collections.abc import Callable
from functools import partial

from hadelect.core.events import Event, ServiceLogged
from hadelect.core.messages import JobIds
from hadelect.core.texts.log_events import Kind, LogEvent
from hadelect.core.texts.pool_name import HADELECT
from hadelect.had.service.actions import call
from hadelect.had.service.findings import CheckTiming
from hadelect.had.service.loss_events import events_of
from hadelect.schedulers.service import Loss, Service
from hadelect.state_dir.ledger import MENTIONED_SECONDS

RECENT_SECONDS = 600  # The harm of a loss may show this late.
REST = 10  # A pause lasts this many times as long as the work before it, to spare the scheduler.
# The pause has this limit in seconds, because until the next survey, `hadelect lost` still prints
# commands that the operator has typed already.
LONGEST_REST = 90.0
NEEDS_COMMANDS = (
    "a loss has left jobs, nodes or records that need a repair; `{} lost` has the steps"
)


class AfterLoss:
    def __init__(
        self, service: Service, hear: Callable[[Event], None], timing: CheckTiming
    ) -> None:
        self._service, self._hear, self._timing = service, hear, timing
        # The losses within MENTIONED_SECONDS, oldest first, with the lines written about each loss.
        self._logged: dict[Loss, set[LogEvent]] = {}
        self._summaries: dict[Loss, LogEvent] = {}
        self._done: set[Loss] = set()
        self._needing_commands: set[Loss] = set()
        self._not_cleaned = ""

    @property
    def left_over(self) -> tuple[str, str]:
        """Return warnings for a failed clean-up, and for commands to type. Each may be ""."""
        return self._not_cleaned, NEEDS_COMMANDS.format(HADELECT) * bool(self._needing_commands)

    def hear(self, ids: JobIds) -> None:
        """Remember the loss in `ids`, because the ledger has only the newest loss."""
        if ids.lost_at:
            self._logged.setdefault(Loss(ids.lost_at, ids.first_void, ids.last_void), set())

    def begin_run(self) -> None:
        self._done, self._needing_commands, self._not_cleaned = set(), set(), ""
        # Write each summary again, because another leader may have written one after ours.
        self._summaries.clear()

    async def keep(self, is_served: Callable[[], bool]) -> None:
        """Survey and clean up whenever this member's scheduler answers, until cancelled."""
        while True:
            began = time.monotonic()
            if was_served := is_served():
                await self._look()
            pause = self._timing.clean_up if was_served else self._timing.local_check / 5
            await asyncio.sleep(max(pause, min(REST * (time.monotonic() - began), LONGEST_REST)))

    async def _look(self) -> None:
        now = time.time()
        self._logged = {
            loss: lines for loss, lines in self._logged.items() if now - loss.at < MENTIONED_SECONDS
        }
        self._needing_commands &= self._logged.keys()
        # The newest loss comes first, because its cancelled jobs may start while we look at others.
        losses = list(reversed(self._logged))
        if not losses or losses[0] in self._done:
            self._not_cleaned = ""
        for loss in [one for one in losses if one not in self._done]:
            is_clear = await self._survey(loss)
            if loss == losses[0]:
                self._not_cleaned = str(await call(partial(self._service.clean_up, loss.at), None))
                is_clear = is_clear and not self._not_cleaned
            if is_clear and now - loss.at > RECENT_SECONDS:
                self._done.add(loss)

    async def _survey(self, loss: Loss) -> bool:
        """Log new facts about the jobs of `loss`. Return whether nothing is left to do or learn."""
        survey = await call(partial(self._service.survey, loss), seconds=None)
        if survey is None or isinstance(survey, Exception):
            return survey is None
        for event in events_of(loss, survey):
            if event.kind is Kind.LOSS_SURVEYED:
                is_new, self._summaries[loss] = event != self._summaries.get(loss), event
            else:
                is_new = event not in self._logged[loss]
                self._logged[loss].add(event)
            if is_new:
                self._hear(ServiceLogged(event))
        if survey.commands:
            self._needing_commands.add(loss)
        else:
            self._needing_commands.discard(loss)
        return not survey.commands and not survey.is_provisional
