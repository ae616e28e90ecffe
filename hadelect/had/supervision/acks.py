"""Tracks the answers that the daemon expects from the supervisor, and when they are overdue.

The daemon gives the supervisor a deadline at which the scheduler must be killed, and postpones it
with each renewal of the lease. The supervisor must acknowledge each new deadline in time. If a
deadline passes, it must report that the scheduler is dead.
"""

from collections import deque

from hadelect.config.model import Config
from hadelect.supervisor.linux import boottime_ms

# How long after the deadline the daemon waits at most before it kills the scheduler itself. The
# init kills at the deadline, and the supervisor shortly afterwards.
SLACK_MS = 50


def patience_ms(config: Config) -> int:
    """Return how long the supervisor may take to acknowledge a new deadline.

    After that time, the daemon kills the scheduler itself.
    """
    before_deadline = config.lease - config.margin - config.heartbeat
    return int(1000 * max(config.margin / 2, config.lease / 4, min(0.25, before_deadline)))


def slack_ms(config: Config) -> int:
    """Return how late the supervisor may be in killing the scheduler at the deadline.

    After that time, the daemon kills the scheduler itself. The time is shorter with a short lease,
    so that this kill still happens within the margin.
    """
    return min(SLACK_MS, round(config.lease * 100))


class AckTracker:
    """Tells when an answer is overdue. All times are milliseconds of CLOCK_BOOTTIME."""

    def __init__(self) -> None:
        self.patience_ms, self.slack_ms = 1000, SLACK_MS
        self.deadline = 0
        # Pairs of a deadline and the time at which it was sent, the oldest first.
        self._unacknowledged: deque[tuple[int, int]] = deque()

    def expect(self, deadline: int) -> None:
        """Wait for the acknowledgement of `deadline`. Call this when the deadline is sent."""
        self.deadline = deadline
        self._unacknowledged.append((deadline, boottime_ms()))

    def acknowledge(self, deadline: int) -> None:
        """Stop waiting for the supervisor to acknowledge `deadline`, or any earlier deadline."""
        while self._unacknowledged and self._unacknowledged[0][0] <= deadline:
            self._unacknowledged.popleft()

    def clear(self) -> None:
        self._unacknowledged.clear()

    @property
    def due(self) -> int:
        """Return the time by which the supervisor must next answer."""
        if self._unacknowledged:
            return min(self.end_due, self._unacknowledged[0][1] + self.patience_ms)
        return self.end_due

    @property
    def end_due(self) -> int:
        """Return when the supervisor must have killed the scheduler, unless the deadline moves."""
        return self.deadline + self.slack_ms
