"""Works out when one run of the scheduler was killed: by the init, the supervisor or the daemon.

All times are milliseconds of CLOCK_BOOTTIME, and 0 means unknown.
"""

from dataclasses import dataclass


@dataclass(slots=True)
class KillTime:
    has_run: bool = False
    by_daemon: int = 0
    # If the daemon's kill has found no living process, the scheduler may have been dead for long.
    was_alive: bool = False
    at: int = 0  # The result, which never changes once it is known.

    def settle(self, reported: int = 0) -> None:
        """Take the earliest kill. `reported` is the time that the supervisor has named."""
        if self.has_run and not self.at and (reported or self.was_alive):
            self.at = min(filter(None, (reported, self.by_daemon)), default=0)
