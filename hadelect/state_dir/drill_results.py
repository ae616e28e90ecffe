"""Stores when each head node last passed or failed `hadelect drill`.

Every member stores the results of all head nodes. The results only inform people. If the file
cannot be read, no head node is shown as drilled.
"""

import contextlib
import json
import threading
from collections.abc import Iterable, Mapping
from pathlib import Path

from hadelect.core.texts.pool_name import HADELECT
from hadelect.system.clock import stamp_of
from hadelect.system.files import write_whole
from hadelect.system.threads import in_a_daemon_thread

FILE = "drill.json"  # This file is in HAD_STATE_DIR.
FORMAT = 1
LATEST = 253_402_300_799  # The end of the year 9999, in seconds since 1970.


class DrillResults:
    def __init__(self, state_dir: Path) -> None:
        self._path = state_dir / FILE
        self._writing = threading.Lock()  # Each write has a thread of its own.
        # Both map a member's name to a time in seconds since 1970. A member that passes a drill is
        # removed from `failed`.
        self.passed, self.failed = _read(self._path)

    def warnings(self, members: Iterable[str]) -> list[str]:
        """Return a warning for each of `members` that has failed its last drill.

        Any thread may call this.
        """
        failed = self.failed
        return [
            f"{name} failed its last drill ({stamp_of(failed[name])}): repair it,"
            f" then run `{HADELECT} drill`"
            for name in members
            if name in failed
        ]

    async def add(self, passed: Mapping[str, int], failed: Mapping[str, int]) -> str:
        """Store new results. Return why the file could not be written, or "" after a success."""
        if not (passed or failed):
            return ""
        self.passed = self.passed | _valid(passed)
        earlier = {name: at for name, at in self.failed.items() if name not in passed}
        self.failed = earlier | _valid(failed)
        try:
            await in_a_daemon_thread("drill", self._write)
        except OSError as error:
            return f"{self._path} cannot be written: {error.strerror or error}"
        return ""

    def _write(self) -> None:
        with self._writing:
            text = json.dumps({"format": FORMAT, "passed": self.passed, "failed": self.failed})
            write_whole(self._path, text, new=self._path.with_suffix(".new"))


def _read(path: Path) -> tuple[dict[str, int], dict[str, int]]:
    with contextlib.suppress(OSError, ValueError, KeyError, TypeError, AttributeError):
        found = json.loads(path.read_bytes())
        if found["format"] == FORMAT:
            return _valid(found["passed"]), _valid(found["failed"])
    return {}, {}


def _valid(times: Mapping[str, int]) -> dict[str, int]:
    return {name: int(at) for name, at in times.items() if 0 < at <= LATEST}
