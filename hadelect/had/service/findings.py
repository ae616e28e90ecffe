"""Remembers which problems one member has found, and how long each has lasted.

Such a problem is a finding: the scheduler does not answer, this machine could not serve users, or
this member's set-up differs from the leader's. The time is always an argument, in seconds.

1. A finding that could move the scheduler is confirmed only when it has lasted for some time. So a
   restart of munge, or a slurm.conf that is being distributed, alarms nobody.
2. On a member that has just started, a difference from the leader is confirmed at once. That
   machine may have been off while the files were distributed.
3. A finding that no scheduler could start here is confirmed at once: it does not end by itself.
   Neither does an older release than the leader's.
"""

from collections.abc import Mapping, Sequence
from enum import Enum, auto

from hadelect.core.fault_names import NO_START
from hadelect.core.frozen import frozen_struct
from hadelect.core.vocabulary import Outcome
from hadelect.had.service.verdict import Answered, ConfirmedFindings
from hadelect.schedulers.service import Obstacle, QueryResult, Severity

DIFFERENCE, DISAGREEMENT = "difference", "disagreement"


@frozen_struct
class CheckTiming:
    """The intervals and delays of HAD's checks of the scheduler, in seconds."""

    ask: float = 10.0  # The scheduler is queried at this interval.
    # This machine is checked at this interval. A failed query is repeated after this time, too.
    local_check: float = 5.0
    unserved: float = 25.0  # After this long without an answer, users are taken to be unserved.
    obstacle: float = 9.0  # An obstacle that would move the scheduler must last this long.
    # A difference from the leader's set-up must last this long.
    difference: float = 45.0
    # The leader blames itself only after it has had answers for this long while two other members
    # had none. After a stall of the scheduler, all members get their answers within this time.
    disagreement: float = 14.0
    # The shortest silence after which a scheduler counts as hung. `Service.patience` may raise it.
    hung: float = 180.0
    # If the scheduler still answers this long after its start, hadelect forgets the restarts and
    # moves that it has tried against an earlier hang.
    relapse: float = 600.0
    tend: float = 20.0  # The regular work of the scheduler's module runs at this interval.
    clean_up: float = 20.0  # The shortest pause between two clean-ups after a loss.


class SetupMatch(Enum):
    """Whether the scheduler's set-up on this member equals the set-up on the leader.

    The set-up is, for example, the scheduler's release and its configuration files.
    """

    NOT_COMPARED = auto()
    SAME = auto()
    DIFFERENT = auto()


@frozen_struct
class Comparison:
    match: SetupMatch = SetupMatch.NOT_COMPARED
    difference: str = ""  # Empty unless `match` is DIFFERENT.
    conversion: str = ""  # The result of `Service.conversion`.
    is_downgrade: bool = False  # The result of `Service.is_downgrade`.


class Findings:
    """What this member's checks have found, and since when."""

    def __init__(self, timing: CheckTiming) -> None:
        self._timing = timing
        # When the present scheduler last answered, or else when it started. None while no scheduler
        # runs.
        self._served_at: float | None = None
        self._since: dict[str, float] = {}  # When each present finding was first made.
        self._was_served = False  # Some scheduler has answered since this daemon's start.
        # True once a comparison has found no difference from the leader, after `_was_served`
        # became true.
        self._has_fitted = False
        # Since our last answer, a third member has had answers while we had none.
        self._is_at_fault = False
        self.answer: QueryResult | None = None  # The present scheduler's last answer.

    def begin_run(self, now: float, *, runs: bool) -> None:
        """Forget the scheduler's last answer, because a scheduler has started or stopped.

        If one has started (`runs` is true), the time without an answer is measured from `now`.
        """
        self._served_at, self.answer = now if runs else None, None

    def note(self, now: float, answer: QueryResult) -> None:
        self.answer = answer
        if answer.outcome is Outcome.DONE:
            self._served_at, self._was_served, self._is_at_fault = now, True, False

    def is_served(self, now: float) -> bool:
        """Return whether the last query was answered, and the next answer is not overdue."""
        if self._served_at is None or self.answer is None:
            return False
        is_recent = now - self._served_at < self._timing.ask + self._timing.local_check / 2
        return is_recent and self.answer.outcome is Outcome.DONE

    def unserved(self, now: float) -> str:
        """Return why the scheduler does not answer, once that has lasted `CheckTiming.unserved`.

        Return "" before that, and also while no scheduler runs.
        """
        if self._served_at is None or now - self._served_at < self._timing.unserved:
            return ""
        return (self.answer and self.answer.because) or "the scheduler does not answer"

    def confirmed(
        self,
        now: float,
        obstacles: Sequence[Obstacle],
        comparison: Comparison,
        *,
        others: bool,
        answered: Answered = Answered.UNCLEAR,
    ) -> ConfirmedFindings:
        """Record the problems found at `now`, and return the problems that have lasted long enough.

        `others` is true if at least two other members get no answer, and no other member gets one.
        """
        timing = self._timing
        self._has_fitted |= self._was_served and comparison.match is SetupMatch.SAME
        needed = {
            one.severity.name: timing.obstacle if one.severity >= Severity.UNABLE else 0.0
            for one in obstacles
        }
        if comparison.match is SetupMatch.DIFFERENT:
            may_pass = self._has_fitted and not comparison.is_downgrade
            needed[DIFFERENCE] = timing.difference if may_pass else 0.0
        if others and self.is_served(now):
            needed[DISAGREEMENT] = timing.disagreement
        if self._was_served and self.unserved(now):
            needed[answered.name] = timing.disagreement
        lasting = self._lasting(now, needed)
        self._is_at_fault |= Answered.THIRD_MEMBER.name in lasting
        return ConfirmedFindings(
            self.unserved(now),
            tuple(
                [one for one in obstacles if one.severity.name in lasting or one.name in NO_START]
            ),
            comparison.difference if DIFFERENCE in lasting else "",
            conversion=comparison.conversion,
            serves_only_here=DISAGREEMENT in lasting,
            was_served=self._was_served,
            has_fitted=self._has_fitted,
            contradicts_leader=Answered.ONLY_LEADER.name in lasting and not self._is_at_fault,
            may_be_own_fault=self.answer is not None and self.answer.outcome is Outcome.UNKNOWN,
        )

    def _lasting(self, now: float, needed: Mapping[str, float]) -> set[str]:
        self._since = {key: self._since.get(key, now) for key in needed}
        return {key for key, since in self._since.items() if now - since >= needed[key]}
