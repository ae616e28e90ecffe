"""What hadelect asks of a scheduler's module if HAD_SCHEDULER names it.

| question | methods |
|---|---|
| Could this member serve users if it led now? | `obstacles`, `facts`, `difference` |
| Are users served now? | `ask` |
| How is the scheduler stopped? | `before_stop`, `shut_down`, `after_stop` |
| What must be repaired after an unplanned end? | `plan_start`, `clean_up` |
| What was lost? | `plan_start`, `lost_in` |

Every method may block. The daemon calls it in a thread, and an error in it is only a warning.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import IntEnum
from pathlib import Path

from hadelect.config.model import Config
from hadelect.core.messages import Facts
from hadelect.core.vocabulary import Outcome


@dataclass(frozen=True, slots=True)
class Answer:
    """FAILED means that the scheduler does not answer. UNKNOWN means that the question failed for
    another reason, so that a restart of the scheduler would not help.
    """

    outcome: Outcome
    because: str = ""
    is_ending: bool = False  # It will never serve again, but it waits for `Service.shut_down`.
    # This number changes if the scheduler may have refused requests between two of our questions.
    generation: int = 0


class Severity(IntEnum):
    WARNING = 1  # Users are served, but that may end soon.
    NOT_READY = 2  # The pool is degraded, but a move to this member does no harm.
    UNABLE = 3  # Users would not be served here.
    CANNOT_SAVE = 4  # The same, and a leader cannot even hand over its last changes.


@dataclass(frozen=True, slots=True)
class Obstacle:
    severity: Severity
    text: str  # It names the remedy.


@dataclass(frozen=True, slots=True)
class Counter:
    """The id that the saved state gives to the next job."""

    next_id: int
    saved_at: float  # Seconds since 1970, by the file system.
    all_saved_at: float = 0.0  # When it last saved all its files, as it does when it shuts down.


@dataclass(frozen=True, slots=True)
class LostJob:
    """The texts come from the user's own environment, and are "" if they are unknown."""

    id: int
    user: str
    directory: str
    script: str  # This is the path of our copy, or of the user's own program.


@dataclass(frozen=True, slots=True)
class StartPlan:
    """What must happen before the scheduler starts. To make a plan changes nothing in the state."""

    next_id: int  # The first job gets this id. 0 means that it is unknown.
    # The supervisor runs this command in the scheduler's process tree, just before the scheduler.
    repair: tuple[str, ...] = ()
    void: tuple[int, int] | None = None  # The first and the last id that are skipped.
    lost: tuple[LostJob, ...] = ()
    warning: str = ""


class Service(ABC):
    """A scheduler as its users see it, from one member.

    The methods that are not abstract answer for a scheduler that gives no job ids, and needs no
    steps around its start and its stop.
    """

    def __init__(self, config: Callable[[], Config]) -> None:
        """`config` returns the configuration in force, which a reload may change."""
        self._config = config
        self.pid = 0  # The daemon sets this to the scheduler's process on this member, or to 0.
        # This is False in `check config`, which changes nothing, and does not know who leads.
        self.is_in_daemon = False

    def environment(self) -> dict[str, str]:
        """Return the variables that the scheduler gets unless the administrator has set them."""
        return {}

    def tend(self) -> None:  # noqa: B027 - Most schedulers need nothing.
        """Do regular work for the users. The leader calls this while they are served."""

    @abstractmethod
    def ask(self, *, leads: bool) -> Answer:
        """Ask the scheduler as a user would."""

    @abstractmethod
    def obstacles(self, *, leads: bool, in_doubt: bool) -> list[Obstacle]:
        """Look at this machine. Costly checks run only `in_doubt`: no recent answer proves them."""

    @abstractmethod
    def facts(self, *, leads: bool) -> Facts:
        """Return what must fit between a standby and the leader. Leave out what cannot be read."""

    @abstractmethod
    def difference(self, own: Facts, leaders: Facts, leader: str) -> str:
        """Return why a member with the facts `own` would harm the leader's jobs, or ""."""

    def before_stop(self) -> None:  # noqa: B027 - Most schedulers need nothing.
        """Prepare a planned stop."""

    def shut_down(self) -> bool:
        """End the scheduler by its own command, if SIGTERM alone would not end it.

        Return False to be called again, as for a scheduler that does not listen yet.
        """
        return True

    def after_stop(self) -> None:  # noqa: B027 - Most schedulers need nothing.
        """Take back what `before_stop` did. This is also called if that was not called."""

    def counter(self) -> Counter | None:
        """Return None if there is no state, or if its format is unknown."""
        return None

    def later_id(self, one: int, other: int) -> int:
        """Return the id that is given later. Only this method must not block.

        Some schedulers begin again after their highest id.
        """
        return max(one, other)

    def plan_start(self, given: int, *, is_unplanned: bool) -> StartPlan:
        """Plan a start. The pool knows that all ids before `given` were used; 0 means none."""
        return StartPlan(given)

    def lost_in(self, copy: Path, void: tuple[int, int]) -> Iterable[LostJob]:
        """Return the jobs with void ids in a saved copy. Each path of STATE_FILE is in it."""
        return ()

    def clean_up(self, lost_at: float, *, is_first: bool) -> str:
        """Clean up when the scheduler serves again after trouble. Return what failed, or "".

        This is called twice a minute for ten minutes, with `is_first` until it has succeeded.
        `lost_at` is the time of the last start that lacked changes, in seconds since 1970, or 0.
        """
        return ""
