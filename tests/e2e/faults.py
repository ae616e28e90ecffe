"""What a row of the fault matrix says, and how a test names the row that it proves.

A row says nothing that its test does not assert. `how_long` is asserted to the letter where
no lease is waited for (`never_none_for`: killed parts, planned moves); every other wait for the
next scheduler is bounded by the lease (`Pool.takeover`), and patience for a busy machine.
"""

from dataclasses import dataclass
from enum import Enum

import pytest

from tests.e2e.lab import PATIENCE, Pool

MARK = "fault"


class HowLong(Enum):
    """Until one scheduler runs again: in words, in leases, and seconds besides."""

    NOTHING = "nothing stops", 0.0, 0.0
    AT_ONCE = "milliseconds, and always less than a lease", 1.0, 0.0
    RESTART = "no wait at the first restart, and a growing wait at later ones", 0.0, 1.0
    PROBES = "until the probes have failed, and the scheduler has stopped", 0.0, 4.0
    # The seconds are less than the lease in these tests, so the lease cannot have ended the wait.
    STOP = "as long as the scheduler needs to stop", 0.0, 8.0
    LEASE = "until the lease has ended", 1.01, 1.0
    START = "less than two leases", 2.0, 1.0
    SILENCE = "15 s, which is the longest lease that is allowed", 0.0, 15.0
    PAUSE = "the rest of the pause, plus a fifth of the whole pause", 1.0, 12.0
    REPAIR = "until you have repaired the fault", 0.0, 0.0

    def __init__(self, words: str, leases: float, seconds: float) -> None:
        self.words, self.leases, self.seconds = words, leases, seconds

    def within(self, pool: Pool) -> float:
        """Seconds that a test on this noisy machine waits for it."""
        return self.leases * pool.lease + self.seconds + PATIENCE


@dataclass(frozen=True, slots=True)
class Fault:
    """One row: what dies, what happens, how long, what you do; and the trace that replays it."""

    key: str
    what: str
    happens: str
    how_long: HowLong
    do: str
    trace: str  # tests/traces/NAME.trace: the same story in the simulator; or a remark.


NOT_SIMULATED = "not simulated: "
BY_SEEDS = "no trace, but among the random faults of `python -m tests.simulator --replicates`"
REMARKS = (NOT_SIMULATED, BY_SEEDS)  # In the place of a trace.


def proves(*keys: str, mode: str = "") -> pytest.MarkDecorator:
    """Marks a test, or one of its parameters, as the proof of rows.

    `mode` says HAD_ARBITRATION where the test does not take it as a fixture.
    """
    mark: pytest.MarkDecorator = getattr(pytest.mark, MARK)(*keys, mode=mode)
    return mark
