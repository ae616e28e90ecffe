"""Shows this member in the scheduler's own tools, as in `condor_status -subsystem had`.

The scheduler's module sends the ad in a thread, so nothing waits for it.
"""

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial

from hadelect.config.model import Config
from hadelect.core.state import State
from hadelect.core.vocabulary import Rules
from hadelect.runtime.driver import Observer
from hadelect.runtime.threads import in_a_daemon_thread
from hadelect.schedulers.interface import Advertiser
from hadelect.schedulers.table import advertisers

WITHDRAW_SECONDS = 2.0  # The end of this process waits this long for the withdrawal.


class Advertising(Observer):
    """Observes whether this member leads. `keep` sends the ads."""

    def __init__(
        self, in_force: Callable[[], tuple[Config, Rules]], warn: Callable[[str], None]
    ) -> None:
        self._in_force = in_force
        self._warn = warn
        self._leads = False
        self._changed = asyncio.Event()
        self._troubles = dict.fromkeys(advertisers(), "")  # Why the last ad of each was not sent.

    def stepped(self, old: State, new: State) -> None:
        leads = new.leading is not None
        if leads is not self._leads:
            self._leads = leads
            self._changed.set()

    async def keep(self) -> None:
        """Send an ad now, after every change and every HAD_UPDATE_INTERVAL."""
        while True:
            self._changed.clear()
            config, rules = self._in_force()
            for one in self._troubles:
                await self._try(one, partial(one.send, config, rules, leads=self._leads))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(config.log.update_interval):
                    await self._changed.wait()

    async def withdraw(self) -> None:
        """Call this at a clean stop, after `keep` was cancelled."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(WITHDRAW_SECONDS):
                for one in self._troubles:
                    one.interrupt()
                    await self._try(one, partial(one.withdraw, self._in_force()[0]))

    async def _try(self, advertiser: Advertiser, work: Callable[[], None]) -> None:
        trouble = ""
        try:
            await in_a_daemon_thread("advertise", work)
        except (OSError, ValueError) as error:
            trouble = str(error)
        if trouble and trouble != self._troubles[advertiser]:
            self._warn(trouble)
        self._troubles[advertiser] = trouble
