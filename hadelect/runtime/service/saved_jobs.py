"""This module finds the lost jobs that only the old leader knew.

When a leader returns after a power cut, its files are put aside as a saved copy before they are
replaced. That saved copy has the jobs that had not reached the next leader.
"""

import itertools
from pathlib import Path

from hadelect.core.messages import JobIds
from hadelect.schedulers.service import LostJob, Service

MOST_NAMED = 500  # The history has room for this many lost jobs.


class SavedJobs:
    """SavedJobs searches the saved copies for lost jobs.
    Each copy is searched once for each loss.
    """

    def __init__(self, service: Service, copies: Path) -> None:
        self._service = service
        self._copies = copies
        # `_searched` has the name of each searched copy, with the first job id of the loss.
        self._searched: set[tuple[str, int]] = set()

    def new_in(self, loss: JobIds) -> list[LostJob]:
        """Return the lost jobs from those saved copies that were not yet searched for this loss.

        `loss` gives the range of job ids that were lost. This method blocks while it reads the
        disk.
        """
        found: dict[int, LostJob] = {}
        for why in self._copies.glob("*/why.json"):
            copy = why.parent
            if copy.suffix != ".partial" and (copy.name, loss.first_void) not in self._searched:
                self._searched.add((copy.name, loss.first_void))
                jobs = self._service.lost_in(copy, (loss.first_void, loss.last_void))
                found.update((job.id, job) for job in itertools.islice(jobs, MOST_NAMED))
        return list(found.values())
