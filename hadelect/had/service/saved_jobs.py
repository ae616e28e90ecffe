"""Finds the lost jobs that only the old leader knew.

When a leader returns after a power cut, its files are put aside as a saved copy before they are
replaced. That saved copy has the jobs that had not reached the next leader.
"""

import contextlib
import itertools
from pathlib import Path

from hadelect.core.messages import JobIds
from hadelect.schedulers.service import LostJob, Service

MOST_NAMED = 500  # At most this many lost jobs of one saved copy are written into the history.


class SavedJobs:
    """Searches each saved copy for lost jobs, once for each loss."""

    def __init__(self, service: Service, copies: Path) -> None:
        self._service = service
        self._copies = copies
        # The name of each searched copy, with the first job id that the loss has skipped.
        self._searched: set[tuple[str, int]] = set()

    def new_in(self, loss: JobIds) -> list[LostJob]:
        """Return the lost jobs in the saved copies that were not yet searched for this loss.

        `loss` has the range of job ids that a start has skipped, because lost jobs may have had
        them. This method blocks while it reads the disk.
        """
        found: dict[tuple[int, str], LostJob] = {}
        for why in self._copies.glob("*/why.json"):
            copy = why.parent
            if copy.suffix != ".partial" and (copy.name, loss.first_void) not in self._searched:
                with contextlib.suppress(OSError):  # The next call tries this copy again.
                    jobs = self._service.lost_in(copy, (loss.first_void, loss.last_void))
                    named = itertools.islice(jobs, MOST_NAMED)
                    found.update(((job.id, job.name), job) for job in named)
                    self._searched.add((copy.name, loss.first_void))
        return list(found.values())
