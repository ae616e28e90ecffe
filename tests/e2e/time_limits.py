"""How long a story lets the pool be without a scheduler."""

from enum import Enum

from tests.e2e.lab import PATIENCE, PoolSpec


class HowLong(Enum):
    """A limit in leases plus seconds."""

    AT_ONCE = 1.0, 0.0
    # This limit is below LONG_LEASE, so a move that meets it has not waited for the lease to end.
    STOP = 0.0, 8.0
    LEASE = 1.01, 1.0
    SILENCE = 0.0, 15.0
    PAUSE = 1.0, 12.0  # The rest of the pause, plus a fifth of the whole pause.

    def __init__(self, leases: float, seconds: float) -> None:
        self.leases, self.seconds = leases, seconds

    def within(self, pool: PoolSpec) -> float:
        """Return the limit in seconds, with an allowance for a busy machine."""
        return self.leases * pool.lease + self.seconds + PATIENCE
