"""Remembers what one member has found, and for how long. The time is an argument, in seconds.

1. A finding must last before it counts. So a restart of munge, or a slurm.conf that is being
   distributed, alarms nobody.
2. A member that has just started has proved nothing. A difference counts at once there, because
   that machine may have been off while the files were distributed.
"""

from collections.abc import Mapping, Sequence
from enum import Enum, auto

from hadelect.core.frozen import frozen_struct
from hadelect.core.vocabulary import Outcome
from hadelect.runtime.service.verdict import ConfirmedFindings
from hadelect.schedulers.service import Answer, Obstacle, Severity

DIFFERENCE, DISAGREEMENT = "difference", "disagreement"


@frozen_struct
class Timing:
    """All times are seconds."""

    ask: float = 10.0  # Between two questions.
    local_check: float = 5.0  # Between two looks at this machine, and after a question that failed.
    unserved: float = 25.0  # Without an answer for this long, users count as not served.
    obstacle: float = 9.0  # An obstacle that would move the scheduler must last this long.
    difference: float = 45.0
    # The leader must get answers for this long while two others get none. After a stall, all
    # members get their answers within this time.
    disagreement: float = 14.0
    tend: float = 20.0  # Between two rounds of a module's regular work.
    clean_up: float = 25.0  # Slurm ignores a missing job for 20 s after its start.


class Match(Enum):
    NOT_COMPARED = auto()
    SAME = auto()
    DIFFERENT = auto()


@frozen_struct
class Comparison:
    match: Match = Match.NOT_COMPARED
    difference: str = ""


class Findings:
    def __init__(self, timing: Timing) -> None:
        self._timing = timing
        self._served_at: float | None = None  # The run's last answer or start; None if none runs.
        self._since: dict[str, float] = {}  # When each present finding was made first.
        self._was_served = False  # Some scheduler has answered since this daemon's start.
        self._has_fitted = False  # At such a time there was no difference, either.
        self.answer: Answer | None = None  # This is the last one of the present run.

    def begin_run(self, now: float, *, runs: bool) -> None:
        self._served_at, self.answer = now if runs else None, None

    def note(self, now: float, answer: Answer) -> None:
        self.answer = answer
        if answer.outcome is Outcome.DONE:
            self._served_at, self._was_served = now, True

    def is_served(self, now: float) -> bool:
        """Return whether the last question was answered, and the next answer is not overdue."""
        if self._served_at is None or self.answer is None:
            return False
        is_recent = now - self._served_at < self._timing.ask + self._timing.local_check / 2
        return is_recent and self.answer.outcome is Outcome.DONE

    def unserved(self, now: float) -> str:
        if self._served_at is None or now - self._served_at < self._timing.unserved:
            return ""
        return (self.answer and self.answer.because) or "the scheduler does not answer"

    def confirmed(
        self, now: float, obstacles: Sequence[Obstacle], comparison: Comparison, *, others: bool
    ) -> ConfirmedFindings:
        """Return the findings that have lasted.

        `difference` is None if nothing was compared. `others` is true if enough other members agree
        that they get no answer.
        """
        timing = self._timing
        self._has_fitted |= self._was_served and comparison.match is Match.SAME
        needed = {
            one.severity.name: timing.obstacle if one.severity >= Severity.UNABLE else 0.0
            for one in obstacles
        }
        if comparison.match is Match.DIFFERENT:
            needed[DIFFERENCE] = timing.difference if self._has_fitted else 0.0
        if others and self.is_served(now):
            needed[DISAGREEMENT] = timing.disagreement
        lasting = self._lasting(now, needed)
        return ConfirmedFindings(
            self.unserved(now),
            tuple([one for one in obstacles if one.severity.name in lasting]),
            comparison.difference if DIFFERENCE in lasting else "",
            serves_only_here=DISAGREEMENT in lasting,
            was_served=self._was_served,
            has_fitted=self._has_fitted,
        )

    def _lasting(self, now: float, needed: Mapping[str, float]) -> set[str]:
        self._since = {key: self._since.get(key, now) for key in needed}
        return {key for key, since in self._since.items() if now - since >= needed[key]}
