"""Names lost jobs that only the old leader knows.

When a leader returns after a power cut, its files are saved as a copy before they are replaced.
That copy has the jobs that had not reached the next leader.
"""

import itertools
from pathlib import Path

from hadelect.core.messages import JobIds
from hadelect.schedulers.service import LostJob, Service

MOST_NAMED = 500  # The history has room for this many lost jobs.


class SavedJobs:
    def __init__(self, service: Service, copies: Path) -> None:
        self._service = service
        self._copies = copies
        self._searched: set[tuple[str, int]] = set()  # A copy's name, and the first void id.

    def new_in(self, loss: JobIds) -> list[LostJob]:
        """Return the jobs of this loss in the copies that were not searched yet. This blocks."""
        found: dict[int, LostJob] = {}
        for why in self._copies.glob("*/why.json"):
            copy = why.parent
            if copy.suffix != ".partial" and (copy.name, loss.first_void) not in self._searched:
                self._searched.add((copy.name, loss.first_void))
                jobs = self._service.lost_in(copy, (loss.first_void, loss.last_void))
                found.update((job.id, job) for job in itertools.islice(jobs, MOST_NAMED))
        return list(found.values())
