"""The time limits of the fault matrix, and the mark with which a story names its row."""

from enum import Enum

import pytest

from tests.e2e.lab import PATIENCE, PoolSpec

MARK = "fault"


class HowLong(Enum):
    """The time without a scheduler: its text in faults.md, and a limit in leases plus seconds."""

    NOTHING = "none", 0.0, 0.0
    AT_ONCE = "milliseconds", 1.0, 0.0
    RESTART = "a restart", 0.0, 1.0
    PROBES = "the failed probes, and a stop", 0.0, 4.0
    # This limit is below LONG_LEASE, so a move that meets it has not waited for the lease to end.
    STOP = "a stop", 0.0, 8.0
    LEASE = "a lease", 1.01, 1.0
    START = "less than two leases", 2.0, 1.0
    SILENCE = "15 s", 0.0, 15.0
    PAUSE = "the rest of the pause, plus a fifth of the whole pause", 1.0, 12.0
    REPAIR = "until repaired", 0.0, 0.0

    def __init__(self, words: str, leases: float, seconds: float) -> None:
        self.words, self.leases, self.seconds = words, leases, seconds

    def within(self, pool: PoolSpec) -> float:
        """Return the limit in seconds, with an allowance for a busy machine."""
        return self.leases * pool.lease + self.seconds + PATIENCE


def proves(*keys: str, mode: str = "") -> pytest.MarkDecorator:
    """Mark a test, or one of its parameters, as the proof of these rows of the fault matrix.

    `mode` names the HAD_ARBITRATION of a test that does not use the fixture `mode`.
    """
    mark: pytest.MarkDecorator = getattr(pytest.mark, MARK)(*keys, mode=mode)
    return mark
