"""Warns of a systemd unit with which somebody could start a second scheduler.

The result is only a sentence for `status` and the log. The core never sees it, so it cannot move
the scheduler.
"""

import asyncio
import os
from collections.abc import Callable, Iterator
from pathlib import Path

from hadelect.config.model import Config
from hadelect.had.foreign import ProcessMatcher, scheduler_of
from hadelect.schedulers.instance import PoolScheduler, SchedulerProcess
from hadelect.schedulers.own_unit import OwnUnit
from hadelect.schedulers.table import usual_unit
from hadelect.schedulers.unit_files import UnitFiles, values_of
from hadelect.system.threads import in_a_daemon_thread

INTERVAL_SECONDS = 20.0


class OwnUnitCheck:
    def __init__(self, config: Callable[[], Config], changed: Callable[[str], None]) -> None:
        self._config, self._changed = config, changed
        self.warning = ""

    async def keep(self) -> None:
        """Read the unit files at intervals. Return at once if systemd has not started HAD."""
        while os.environ.get("INVOCATION_ID"):
            await asyncio.sleep(INTERVAL_SECONDS)
            look = in_a_daemon_thread("own unit", lambda: warning_for(self._config()))
            await asyncio.wait([look])
            # A unit file may contain anything, and no error about it may end HAD.
            if not look.exception() and look.result() != self.warning:
                self.warning = look.result()
                self._changed(self.warning)


def warning_for(config: Config, files: UnitFiles | None = None) -> str:
    """Return a warning about the first of the `startable_units`, or ""."""
    for unit in startable_units(config, files or UnitFiles()):
        return f"{unit.name} can still be started, and would be a second scheduler; {unit.advice}"
    return ""


def startable_units(config: Config, files: UnitFiles) -> list[OwnUnit]:
    """Return the units that would start this pool's scheduler, and that nothing keeps from it."""
    spec = scheduler_of(config)
    # With <X>_START there is no command, and hadelect itself may use the unit.
    if not spec.argv or not spec.argv[0].startswith("/"):
        return []
    scheduler = PoolScheduler(spec, config.state_paths)
    # A unit with the scheduler's usual name may start a script, whose effect is not known.
    names = filter(None, (usual_unit(spec), *_serving(scheduler, files)))
    units = (OwnUnit(name, files) for name in dict.fromkeys(map(files.own_name, names)))
    return [
        one for one in units if one.can_start and scheduler.is_run_by(_process_of(one.name, files))
    ]


def _serving(scheduler: PoolScheduler, files: UnitFiles) -> Iterator[str]:
    """Yield the services that keep the scheduler's program running.

    With other arguments, the program may only do a chore for a timer. Such a unit is left out
    unless it is made to start at boot.
    """
    matcher = ProcessMatcher(scheduler)
    for name in files.services_that_name(scheduler.name):
        argv, types = files.command_of(name), values_of(files.settings_of(name), "Type")
        is_service = tuple(argv[1:]) == scheduler.argv[1:] or files.install_links(name)
        if matcher.is_command(argv) and is_service and "oneshot" not in types:
            yield name


def _process_of(unit: str, files: UnitFiles) -> SchedulerProcess:
    argv = tuple(files.command_of(unit))
    return SchedulerProcess(argv, files.variables_of(unit), (Path("/"),), ())
