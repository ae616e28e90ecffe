"""Saves a copy of the state before a start converts it to a newer release of the scheduler.

The older release cannot read the converted state, so that copy is the only way back. If the module
demands the copy, the start is refused until the copy exists.
"""

import shlex
from collections.abc import Callable

from hadelect.config.model import Config
from hadelect.core.events import ServiceLogged
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import Term
from hadelect.had.driver import Driver
from hadelect.had.state_copy import save_before_upgrade
from hadelect.schedulers.service import Conversion


class UpgradeCopy:
    def __init__(self, driver: Driver, config: Callable[[], Config]) -> None:
        self._driver, self._config = driver, config
        # The term and the conversion of the last start, if that start has its copy. A new release
        # may exit again and again before it has written anything, and then one copy is enough.
        self._saved_for: tuple[Term, Conversion] | None = None

    async def before_start(self, conversion: Conversion) -> str:
        """Save a copy if this start needs one. Return why the start is refused, or ""."""
        state, config = self._driver.state, self._config()
        start = (state.term, conversion)
        if start == self._saved_for:
            return ""
        self._saved_for = None
        if not conversion.because:
            return ""
        has_version = state.replica is not None and state.replica.version is not None
        saved = await save_before_upgrade(
            config, conversion.because, conversion.state, has_version=has_version
        )
        if conversion.needs_copy and not saved.ok:
            return self._refusal(conversion, saved.text)
        self._saved_for = start
        event = logged(Kind.SERVICE_WARNING, because=f"{conversion.because}; {saved.text}")
        self._driver.hear(ServiceLogged(event, warning=True))
        return ""

    def _refusal(self, conversion: Conversion, failure: str) -> str:
        look = shlex.join(("df", "-h", str(self._config().state_dir)))
        return (
            f"{conversion.because}, so it starts only after hadelect has saved a copy ({failure});"
            f" on {self._driver.rules.me}, see `{look}`, and make room or repair that cause"
        )
