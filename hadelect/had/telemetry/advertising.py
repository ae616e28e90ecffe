"""Shows this member in the scheduler's own tools, such as `condor_status -subsystem had`.

An ad is the description of this member that those tools show. The scheduler's module sends the ad
in a thread, so nothing else waits for it.
"""

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial

from hadelect.config.model import Config
from hadelect.core.state import State
from hadelect.core.vocabulary import Rules
from hadelect.had.driver import Observer
from hadelect.schedulers.interface import Advertiser
from hadelect.schedulers.table import advertisers
from hadelect.system.threads import in_a_daemon_thread

WITHDRAW_SECONDS = 2.0  # A daemon that stops waits this long for its ad to be withdrawn.
# The leader repeats its ad at least this often, because a machine that returns has forgotten it.
LEADER_SECONDS = 30.0


class Advertising(Observer):
    """Advertises that this member runs, and whether it leads."""

    def __init__(
        self, in_force: Callable[[], tuple[Config, Rules]], warn: Callable[[str], None]
    ) -> None:
        self._in_force = in_force
        self._warn = warn
        self._leads = False
        self._changed = asyncio.Event()
        # For each advertiser, why its last ad was not sent, or "".
        self._troubles = dict.fromkeys(advertisers(), "")

    def stepped(self, old: State, new: State) -> None:
        leads = new.leading is not None
        if leads is not self._leads:
            self._leads = leads
            self._changed.set()

    def send_soon(self) -> None:
        """Send the ad without waiting for the end of the interval, and begin a new interval."""
        self._changed.set()

    async def keep(self) -> None:
        """Send the ad now, every HAD_UPDATE_INTERVAL, and when this member starts or stops leading.

        The leader also sends it every LEADER_SECONDS. This runs until cancelled.
        """
        while True:
            self._changed.clear()
            config, rules = self._in_force()
            for one in self._troubles:
                await self._try(one, partial(one.send, config, rules, leads=self._leads))
            pause = config.log.update_interval
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(pause, LEADER_SECONDS) if self._leads else pause):
                    await self._changed.wait()

    async def withdraw(self) -> None:
        """Withdraw the ad. Call this at a clean stop of the daemon, after `keep` was cancelled."""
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
