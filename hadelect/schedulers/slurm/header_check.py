"""Compares the id in the header of job_state with the next job id that slurmctld itself names."""

import re
import time
from collections.abc import Callable
from pathlib import Path

from hadelect.schedulers.id_range import IdRange
from hadelect.schedulers.machine import ToolResult
from hadelect.schedulers.slurm import repair

NEXT_JOB_ID = re.compile(r"^NEXT_JOB_ID\s*= (\d+)$", re.MULTILINE)


class HeaderCheck:
    """Remembers the next job ids that one run of slurmctld has named.

    The header may lag behind these ids, but only until the next save.
    """

    def __init__(self, run: Callable[..., ToolResult]) -> None:
        self._run = run
        self._told = 0
        # An id that slurmctld has given, and when we learned that. The next save must reach this
        # id. It need not reach NEXT_JOB_ID, which skips the ids that old jobs still have.
        self._given: tuple[int, float] | None = None

    def agrees(self, path: Path, ids: IdRange) -> bool | None:
        """Return whether the id in the job_state at `path` fits the ids that slurmctld names.

        Return None if that cannot be told yet. Raises OSError.
        """
        with path.open("rb") as file:
            header = file.read(repair.HEADER.size)
        saved = repair.next_id_in(header)
        named = NEXT_JOB_ID.search(self._run("scontrol", "--local", "show", "config").output)
        if saved is None or named is None:
            return None
        saved, told = max(saved, ids.first), int(named[1]) % repair.ID_LIMIT
        has_advanced = told != self._told and ids.later(self._told, told) == told
        if self._told and has_advanced and self._given is None:
            self._given = (self._told, time.time())
        self._told = told
        if ids.steps(saved, told) > ids.size // 2:
            return False
        # The header has the time at which the save began. An earlier save need not reach `_given`.
        if self._given is None or repair.HEADER.unpack(header)[2] <= self._given[1]:
            return None
        (given, _), self._given = self._given, None
        return ids.steps(given, saved) <= ids.size // 2
