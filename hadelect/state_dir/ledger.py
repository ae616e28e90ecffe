"""Remembers which job ids the pool has given out, so that no id is given twice.

That knowledge is one small entry (`JobIds`), with the next job id and the ids that were last
skipped after a loss of jobs. The leader makes a new entry before each start of the scheduler, when
the scheduler has saved further jobs, and after a planned stop. The entry travels in the leader's
heartbeats. Every member, also a witness, stores the newest entry that it receives. Nothing waits
for these writes.

A leader that is cut off goes on making entries. So each term has its own range of serial numbers,
and the entries of the next leader are newer than all of these.
"""

import asyncio
import json
from collections.abc import Callable
from functools import partial
from pathlib import Path

from hadelect.core.frozen import asdict, replace
from hadelect.core.messages import JobIds
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import MAX_TERM, NO_TERM, Term
from hadelect.system.clock import stamp_at
from hadelect.system.files import write_whole
from hadelect.system.paths import exists
from hadelect.system.threads import in_a_daemon_thread

FILE = "job-ids.json"
FORMAT = 2
MENTIONED_SECONDS = 86_400
RETRY_SECONDS = 10.0
SERIALS_PER_TERM = 2**26  # Enough for ten years of a busy scheduler.
# Higher terms share one range, because the members refuse a serial above MAX_TERM.
LAST_RANGE = MAX_TERM // SERIALS_PER_TERM // 2


class Ledger:
    """The newest entry on the used job ids, which is stored in FILE."""

    def __init__(self, state_dir: Path, warn: Callable[[str], None]) -> None:
        self._path = state_dir / FILE
        self._warn = warn
        self._changed = asyncio.Event()
        self.newest = JobIds()
        self._is_own = False  # Whether this process has made the newest entry.
        try:
            self.newest = read(self._path)
        except (OSError, ValueError, KeyError, TypeError) as error:
            warn(f"{self._path} cannot be read ({error}); the other members know its content")

    def hear(self, entry: JobIds, later_id: Callable[[int, int], int] = max) -> bool:
        """Store an entry if it is newer than this member's, and return whether it was newer.

        If our scheduler has given ids that the next leader has not skipped, add an entry with them.
        Only their author does that, because an old id may look new once the ids have begun again.
        """
        old, was_own = self.newest, self._is_own
        if _rank(entry) <= _rank(old):
            return False
        self.newest, self._is_own = entry, False
        self._changed.set()
        is_deposed = was_own and term_of(entry) > term_of(old) and not _voids(old, entry)
        if is_deposed and entry.next_id and later_id(entry.next_id, old.next_id) != entry.next_id:
            self.add(replace(entry, next_id=old.next_id, is_closed=False))
        return True

    def contest(self, entry: JobIds, term: Term) -> bool:
        """Return whether a leader must not hear `entry`, which calls its living jobs void.

        Such an entry is from the other side of a split brain. The leader that stays takes a higher
        `term`, and then makes its own entry the newest again.
        """
        is_rival = term_of(entry) > term_of(self.newest) and _voids(entry, self.newest)
        if is_rival and term > term_of(entry):
            self.add(self.newest, term)
        return is_rival

    def add(self, entry: JobIds, term: Term = NO_TERM) -> None:
        """Make `entry` the newest entry. The entry for a start needs the leader's `term`."""
        serial = max(self.newest.serial + 1, min(term, LAST_RANGE) * SERIALS_PER_TERM)
        self.newest, self._is_own = replace(entry, serial=serial), True
        self._changed.set()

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
        """Return a note for `status` if the scheduler may have lost its last changes.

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
            f"at {stamp_at(entry.lost_at)} the scheduler may have lost its last changes: {ids};"
            f" `{HADELECT} lost` names the jobs"
            f" that are known{f' (at least {entry.lost_jobs})' if entry.lost_jobs else ''}"
        )
        return [note]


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


def term_of(entry: JobIds) -> Term:
    """Return the term in whose range the entry's serial number lies."""
    return Term(entry.serial // SERIALS_PER_TERM)


def _voids(entry: JobIds, other: JobIds) -> bool:
    """Return whether the loss in `entry` has skipped the next job id of `other`."""
    return other.next_id > 0 and entry.first_void <= other.next_id <= entry.last_void


def _rank(entry: JobIds) -> tuple[int, bool, int]:
    """Return a sort key that is greater for the newer entry.

    Two sides of a split network may use the same serial number. Then an entry wins if its scheduler
    still runs or has crashed. If that does not decide, the higher next job id wins.
    """
    return (entry.serial, not entry.is_closed, entry.next_id)
