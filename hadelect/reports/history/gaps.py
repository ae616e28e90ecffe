"""Finds the gaps, which are the times in which no scheduler is known to have run.

A gap has two bounds. It lasted at least for the time outside all possible intervals (runs.py). It
lasted at most for the time outside the sure intervals, which a leader's heartbeats extend.
"""

from collections.abc import Iterator, Sequence
from math import inf

from hadelect.core.frozen import frozen_struct
from hadelect.reports.history.runs import ROUNDING, Leadership, Run


@frozen_struct
class Gap:
    last: Run  # The run before it.
    next: Run | None  # None while the gap lasts.
    end: float
    least: float  # In seconds.

    @property
    def begin(self) -> float:
        return self.last.presumed_until

    @property
    def most(self) -> float | None:
        """Return the upper bound in seconds, or None if nobody has noticed the last run's end."""
        return self.end - self.begin if self.last.is_end_noticed else None

    @property
    def is_exact(self) -> bool:
        return self.last.may_until < inf and self.end - self.begin - self.least < ROUNDING


def gaps(led: Sequence[Leadership], now: float) -> Iterator[Gap]:
    """Yield the gaps, the oldest first. A failed start ends none, but may begin the first one."""
    last: Run | None = None
    possible = -inf  # Until when any of the runs so far may have lasted.
    for run in sorted((run for one in led for run in one.runs), key=lambda run: run.begin):
        if run.failed_start and (last or not run.has_run):
            continue
        if run.is_presumed:
            if last and last.presumed_until <= run.begin > -inf:
                yield _gap(last, run, run.begin, possible)
            last = last if last and last.presumed_until > run.presumed_until else run
        if run.may_until > run.may_from:
            possible = max(possible, run.may_until)
    if last and last.presumed_until < now:
        yield _gap(last, None, now, possible)


def _gap(last: Run, run: Run | None, end: float, possible: float) -> Gap:
    return Gap(last, run, end, max(0.0, end - max(possible, last.presumed_until)))
