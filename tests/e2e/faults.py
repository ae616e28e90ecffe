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
    AT_ONCE = "at once: milliseconds, less than a lease", 1.0, 0.0
    RESTART = "at once; the next time the backoff of a local restart", 0.0, 1.0
    PROBES = "its failed probes, then its stop time and a local restart", 0.0, 4.0
    STOP = "its own stop time", 0.0, 8.0  # Less than the lease that the tests take: not by that.
    LEASE = "after the lease", 1.01, 1.0
    START = "less than two leases", 2.0, 1.0
    SILENCE = "15 s, the longest lease of any pool", 0.0, 15.0
    PAUSE = "the rest of the pause, and a fifth of its length", 1.0, 12.0
    REPAIR = "until it is repaired", 0.0, 0.0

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
BY_SEEDS = "simulated under seeds: `python -m tests.simulator --replicates`"
REMARKS = (NOT_SIMULATED, BY_SEEDS)  # In the place of a trace.


def proves(*keys: str, mode: str = "") -> pytest.MarkDecorator:
    """Marks a test, or one of its parameters, as the proof of rows.

    `mode` says HAD_ARBITRATION where the test does not take it as a fixture.
    """
    mark: pytest.MarkDecorator = getattr(pytest.mark, MARK)(*keys, mode=mode)
    return mark
