"""Remembers which job ids the pool has given, on every member and witness.

The leader makes a new entry before each start, when the scheduler has saved further jobs, and after
a planned stop. The entry travels in its heartbeats, and each member stores the newest that it
hears. Nobody waits for these writes.
"""

import asyncio
import json
from collections.abc import Callable
from functools import partial
from pathlib import Path

from hadelect.core.frozen import asdict, replace
from hadelect.core.messages import JobIds
from hadelect.core.texts.pool_name import HADELECT
from hadelect.runtime.clock import stamp_at
from hadelect.runtime.lock_file import write_whole
from hadelect.runtime.threads import in_a_daemon_thread

FILE = "job-ids.json"
FORMAT = 1
MENTIONED_SECONDS = 86_400
RETRY_SECONDS = 10.0


class Ledger:
    def __init__(self, state_dir: Path, warn: Callable[[str], None]) -> None:
        self._path = state_dir / FILE
        self._warn = warn
        self._changed = asyncio.Event()
        self.newest = JobIds()
        try:
            self.newest = read(self._path)
        except (OSError, ValueError, KeyError, TypeError) as error:
            warn(f"{self._path} cannot be read ({error}); the other members know its content")

    def hear(self, entry: JobIds) -> bool:
        """Take another member's entry if it is newer. Return whether it was."""
        is_newer = _rank(entry) > _rank(self.newest)
        if is_newer:
            self.newest = entry
            self._changed.set()
        return is_newer

    def add(self, entry: JobIds) -> None:
        self.hear(replace(entry, serial=self.newest.serial + 1))

    async def keep(self) -> None:
        """Write each new entry, until cancelled."""
        has_warned = False
        while True:
            await self._changed.wait()
            self._changed.clear()
            text = json.dumps({"format": FORMAT, **asdict(self.newest)})
            try:
                await in_a_daemon_thread("job ids", partial(write_whole, self._path, text))
                has_warned = False
            except OSError as error:
                if not has_warned:
                    self._warn(f"{self._path} cannot be written: {error}")
                has_warned = True
                await asyncio.sleep(RETRY_SECONDS)
                self._changed.set()

    def notes(self, now: float) -> list[str]:
        """Return what `status` says about a loss of the last day. `now` is the wall clock."""
        entry = self.newest
        if not entry.lost_at or now - entry.lost_at > MENTIONED_SECONDS:
            return []
        note = (
            f"at {stamp_at(entry.lost_at)} the scheduler started without its last changes: job ids"
            f" {entry.first_void} to {entry.last_void} are void; `{HADELECT} lost` names the jobs"
            f" that are known{f' (at least {entry.lost_jobs})' if entry.lost_jobs else ''}"
        )
        return [note]


def read(path: Path) -> JobIds:
    """Raises OSError, ValueError, KeyError, TypeError."""
    if not path.exists():
        return JobIds()
    body = json.loads(path.read_text())
    if body["format"] != FORMAT:
        raise ValueError("a newer release has written it")
    defaults = asdict(JobIds())
    return JobIds(**{name: type(usual)(body[name]) for name, usual in defaults.items()})


def _rank(entry: JobIds) -> tuple[int, bool, int]:
    """Two sides of a split may use one serial. Then the entry that skips more ids wins."""
    return (entry.serial, not entry.is_closed, entry.next_id)
