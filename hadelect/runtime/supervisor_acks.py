"""Tracks the answers that the daemon expects from the supervisor, and when they are overdue.

The supervisor and its init process must acknowledge each `start` and each `extend` in time. They
must also kill the scheduler's process tree at its deadline.
"""

from collections import deque

from hadelect.config.model import Config
from hadelect.supervisor.linux import boottime_ms

# The init kills the scheduler at the deadline, and the supervisor does so 20 ms later. The daemon
# waits for both.
SLACK_MS = 50


def patience_ms(config: Config) -> int:
    """Return how many milliseconds the supervisor may take to acknowledge
    a scheduler's deadline.
    """
    before_deadline = config.lease - config.margin - config.heartbeat
    return int(1000 * max(config.margin / 2, config.lease / 4, min(0.25, before_deadline)))


def slack_ms(config: Config) -> int:
    """Return how long after the scheduler's deadline the daemon itself kills the scheduler.

    This time is shorter with a short lease, so that the kill still happens within the margin.
    """
    return min(SLACK_MS, round(config.lease * 100))


class AckTracker:
    """An AckTracker holds the scheduler's deadlines that the supervisor has not acknowledged yet.

    All times are milliseconds of CLOCK_BOOTTIME.
    """

    def __init__(self) -> None:
        self.patience_ms, self.slack_ms = 1000, SLACK_MS
        self.deadline = 0
        # _unacknowledged holds pairs of a deadline and the time at which it was sent, the oldest
        # first.
        self._unacknowledged: deque[tuple[int, int]] = deque()

    def expect(self, deadline: int) -> None:
        """Set the scheduler's deadline, and begin to wait for the supervisor to acknowledge it.

        Call this when `deadline` is sent to the supervisor. The answer is due within `patience_ms`.
        """
        self.deadline = deadline
        self._unacknowledged.append((deadline, boottime_ms()))

    def acknowledge(self, deadline: int) -> None:
        """Stop waiting for the supervisor to acknowledge `deadline`, or any earlier deadline."""
        while self._unacknowledged and self._unacknowledged[0][0] <= deadline:
            self._unacknowledged.popleft()

    def clear(self) -> None:
        """Stop waiting for all acknowledgements that are still missing."""
        self._unacknowledged.clear()

    @property
    def due(self) -> int:
        """Return when the supervisor's next answer is due at the latest.

        That answer is an acknowledgement, or the report that the scheduler was killed
        at its deadline.
        """
        if self._unacknowledged:
            return min(self.end_due, self._unacknowledged[0][1] + self.patience_ms)
        return self.end_due

    @property
    def end_due(self) -> int:
        """Return when the supervisor must have killed the scheduler,
        unless its deadline is moved.
        """
        return self.deadline + self.slack_ms
