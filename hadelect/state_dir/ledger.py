"""Remembers which job ids the pool has given out, so that no id is given twice.

That knowledge is one small entry (`JobIds`), with the next job id and the ids that were last
skipped after a loss of jobs. The leader makes a new entry before each start of the scheduler, when
the scheduler has saved further jobs, and after a planned stop. The entry travels in the leader's
heartbeats. Every member, also a witness, stores the newest entry that it receives. Nothing waits
for these writes.
"""

import asyncio
import json
from collections.abc import Callable
from functools import partial
from pathlib import Path

from hadelect.core.frozen import asdict, replace
from hadelect.core.messages import JobIds
from hadelect.core.texts.pool_name import HADELECT
from hadelect.system.clock import stamp_at
from hadelect.system.files import write_whole
from hadelect.system.paths import exists
from hadelect.system.threads import in_a_daemon_thread

FILE = "job-ids.json"
FORMAT = 2
MENTIONED_SECONDS = 86_400
RETRY_SECONDS = 10.0


class Ledger:
    """The newest entry on the used job ids, which is stored in FILE."""

    def __init__(self, state_dir: Path, warn: Callable[[str], None], advice: str = "") -> None:
        """`advice` is appended to the note that `status` shows after a loss of jobs."""
        self._advice = advice
        self._path = state_dir / FILE
        self._warn = warn
        self._changed = asyncio.Event()
        self.newest = JobIds()
        try:
            self.newest = read(self._path)
        except (OSError, ValueError, KeyError, TypeError) as error:
            warn(f"{self._path} cannot be read ({error}); the other members know its content")

    def hear(self, entry: JobIds) -> bool:
        """Store an entry if it is newer than this member's, and return whether it was newer."""
        is_newer = _rank(entry) > _rank(self.newest)
        if is_newer:
            self.newest = entry
            self._changed.set()
        return is_newer

    def add(self, entry: JobIds) -> None:
        """Make `entry` the newest entry, with the next serial number."""
        self.hear(replace(entry, serial=self.newest.serial + 1))

    async def keep(self) -> None:
        """Write the newest entry to the disk whenever it changes, until cancelled."""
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
        """Return a note for `status` if the scheduler has started without its last changes.

        The note is shown for MENTIONED_SECONDS after that start.
        """
        entry = self.newest
        if not entry.lost_at or now - entry.lost_at > MENTIONED_SECONDS:
            return []
        ids = (
            f"job ids {entry.first_void} to {entry.last_void} are void"
            if entry.last_void
            else "their job ids may be given again"
        )
        note = (
            f"at {stamp_at(entry.lost_at)} the scheduler started without its last changes: {ids};"
            f" `{HADELECT} lost` names the jobs"
            f" that are known{f' (at least {entry.lost_jobs})' if entry.lost_jobs else ''}"
        )
        return [f"{note}; {self._advice}" if self._advice else note]


def read(path: Path) -> JobIds:
    """Return the entry in the file, or an empty entry if there is no file.

    Raises OSError if the file cannot be read. Raises ValueError, KeyError or TypeError if it is
    damaged, or if a newer release wrote it.
    """
    if not exists(path):
        return JobIds()
    body = json.loads(path.read_text())
    if body["format"] == 1:
        body["is_misread"] = False
    elif body["format"] != FORMAT:
        raise ValueError("a newer release has written it")
    defaults = asdict(JobIds())
    return JobIds(**{name: type(usual)(body[name]) for name, usual in defaults.items()})


def _rank(entry: JobIds) -> tuple[int, bool, int]:
    """Return a sort key that is greater for the newer entry.

    Two sides of a split network may use the same serial number. Then an entry wins if its scheduler
    still runs or has crashed. If that does not decide, the higher next job id wins.
    """
    return (entry.serial, not entry.is_closed, entry.next_id)
