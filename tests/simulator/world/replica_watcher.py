"""A simulation of file_watcher.py, which notices writes and says when a snapshot is due."""

from typing import TYPE_CHECKING

from hadelect.core.replication.events import Changed, Checked
from hadelect.core.vocabulary import Millis

if TYPE_CHECKING:
    from tests.simulator.world.replication import ReplicationDaemon

SEEN_MS = (20, 60)  # From the write until it is noticed.
SETTLE_MS = 50
LONGEST_MS = 1_000
COST = 4


class SimulatedWatcher:
    """The watcher of one replication daemon process."""

    def __init__(self, daemon: ReplicationDaemon) -> None:
        self._daemon = daemon
        self._told = False
        self._first_at: int | None = None
        self._last_at = 0
        self._not_before = 0
        self._timer = 0  # When the timer fires, or 0 if it is not set.
        self._checking = False
        self.unseen = 0  # The number of writes that the daemon has yet to notice.

    def written(self) -> None:
        self.unseen += 1
        self._daemon.later(self._daemon.world.dice.randint(*SEEN_MS), self._arrived)

    def _arrived(self) -> None:
        self.unseen -= 1
        self.seen()

    def seen(self) -> None:
        self._last_at = self._daemon.world.now
        if self._first_at is None:
            self._first_at = self._last_at
        if not self._told:
            self._told = True
            self._daemon.feed(Changed(settled=False))
        if not self._timer:
            self._arm()

    def begin_checks(self) -> None:
        """Start the periodic checks, because a scheduler may run from now on."""
        if not self._checking:
            self._checking = True
            self._daemon.later(1, self._check)

    def _check(self) -> None:
        """Schedule a Checked event after the reports of all earlier writes."""
        daemon = self._daemon
        self._checking = daemon.controllee_may_run
        if self._checking:
            daemon.later(SEEN_MS[1] + 1, self._checked, daemon.now())

    def _checked(self, at: Millis) -> None:
        daemon = self._daemon
        daemon.feed(Checked(at))
        daemon.later(
            daemon.world.dice.randint(*daemon.side.faults.check_ms) - SEEN_MS[1], self._check
        )

    def take(self) -> None:
        """Report the next write at once, because a scan, a snapshot or a switch begins."""
        self._told = False

    def cost(self, length_ms: int) -> None:
        self._not_before = self._daemon.world.now + COST * length_ms

    def _arm(self) -> None:
        assert self._first_at is not None
        due = min(self._last_at + SETTLE_MS, self._first_at + LONGEST_MS)
        now = self._daemon.world.now
        self._timer = max(due, self._not_before, now + 1)
        self._daemon.later(self._timer - now, self._look, self._timer)

    def _look(self, timer: int) -> None:
        if timer != self._timer or self._first_at is None:
            return
        self._timer = 0
        now = self._daemon.world.now
        quiet = now >= self._last_at + SETTLE_MS
        if now < self._not_before or not (quiet or now >= self._first_at + LONGEST_MS):
            self._arm()
            return
        self._first_at = None
        self._daemon.feed(Changed(settled=True))
