"""Warns if hadelect's systemd units run now, but would not start at the next boot.

The result is only a sentence for `status` and the log. The core never sees it, so it cannot move
the scheduler. In doubt, there is no warning.
"""

import asyncio
import os
import subprocess
from collections.abc import Callable, Mapping, Sequence
from functools import cache

from hadelect.core.texts.pool_name import HAD_UNIT, REPLICATION_UNIT
from hadelect.system.commands import run_command
from hadelect.system.threads import in_a_daemon_thread

INTERVAL_SECONDS = 20.0
SYSTEMCTL_SECONDS = 10.0
# With one of these values of UnitFileState, a unit starts at boot only if another unit starts it.
NOT_ENABLED = ("disabled", "enabled-runtime", "linked", "linked-runtime")
STARTED_BY = ("WantedBy", "RequiredBy", "BoundBy", "UpheldBy", "TriggeredBy")

type Show = Callable[[str], Mapping[str, str]]  # Returns the properties of a unit.


class BootCheck:
    def __init__(self, changed: Callable[[str], None]) -> None:
        self._changed = changed
        self.warning = ""

    async def keep(self, *, replicates: bool) -> None:
        """Ask systemd at intervals. Return at once if systemd has not started this process."""
        units = [str(HAD_UNIT), *[str(REPLICATION_UNIT)] * replicates]
        invocation = os.environ.get("INVOCATION_ID", "")
        while invocation:
            await asyncio.sleep(INTERVAL_SECONDS)
            try:
                warning = await in_a_daemon_thread(
                    "boot check", lambda: boot_warning(units, invocation, cache(_show))
                )
            except OSError, subprocess.SubprocessError:
                continue
            if warning != self.warning:
                self.warning = warning
                self._changed(warning)


def boot_warning(units: Sequence[str], invocation: str, show: Show) -> str:
    """Return a warning about those `units` that run but would not start at boot, or "".

    There is no warning unless the first unit has started this process, whose id is `invocation`.
    """
    if show(units[0]).get("InvocationID") != invocation:
        return ""
    running = [unit for unit in units if show(unit).get("ActiveState") in {"active", "reloading"}]
    off = [unit for unit in running if not _starts_at_boot(unit, show, set())]
    if not off:
        return ""
    command = f"systemctl enable {' '.join(off)}"
    if masked := [unit for unit in off if show(unit).get("UnitFileState") == "masked"]:
        command = f"systemctl unmask {' '.join(masked)}; {command}"
    return f"{' and '.join(off)} would not start at boot; run `{command}` there"


def _starts_at_boot(unit: str, show: Show, seen: set[str]) -> bool:
    if unit in seen:
        return False
    seen.add(unit)
    properties = show(unit)
    state = properties.get("UnitFileState")
    if state not in NOT_ENABLED:
        return state != "masked"
    starters = [name for key in STARTED_BY for name in properties.get(key, "").split()]
    if state == "enabled-runtime":  # That link is in /run, which a boot empties.
        starters = [name for name in starters if name != "multi-user.target"]
    return any(_starts_at_boot(name, show, seen) for name in starters)


def _show(unit: str) -> dict[str, str]:
    keys = ",".join(("InvocationID", "ActiveState", "UnitFileState", *STARTED_BY))
    words = ("systemctl", "show", f"--property={keys}", "--", unit)
    ran = run_command(words, SYSTEMCTL_SECONDS)
    ran.check_returncode()
    return dict(line.partition("=")[::2] for line in ran.stdout.splitlines())
