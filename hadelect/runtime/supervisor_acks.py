"""Answers that supervisor and init owe the daemon.

They must acknowledge every start and extend in time, and end the tree at its deadline.
"""

from collections import deque

from hadelect.config.model import Config
from hadelect.supervisor.linux import boottime_ms

SLACK_MS = 50  # The init kills at the deadline, the supervisor 20 ms later.


def patience_ms(config: Config) -> int:
    """How long supervisor and init may take to acknowledge a command."""
    before_deadline = config.lease - config.margin - config.heartbeat
    return int(1000 * max(config.margin / 2, config.lease / 4, min(0.25, before_deadline)))


def slack_ms(config: Config) -> int:
    """When we kill after the deadline. With a short lease that is still within the margin."""
    return min(SLACK_MS, round(config.lease * 100))


class AckTracker:
    def __init__(self) -> None:
        self.patience_ms, self.slack_ms = 1000, SLACK_MS
        self.deadline = 0
        self._unacknowledged: deque[tuple[int, int]] = deque()  # (deadline, sent at)

    def expect(self, deadline: int) -> None:
        self.deadline = deadline
        self._unacknowledged.append((deadline, boottime_ms()))

    def acknowledge(self, deadline: int) -> None:
        while self._unacknowledged and self._unacknowledged[0][0] <= deadline:
            self._unacknowledged.popleft()

    def clear(self) -> None:
        """Expect no acknowledgement any more."""
        self._unacknowledged.clear()

    @property
    def due(self) -> int:
        """When the next acknowledgement, or the end of the tree, is due."""
        if self._unacknowledged:
            return min(self.end_due, self._unacknowledged[0][1] + self.patience_ms)
        return self.end_due

    @property
    def end_due(self) -> int:
        return self.deadline + self.slack_ms
