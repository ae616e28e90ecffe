"""Defines `Service`, the class with which HAD checks, stops and repairs one kind of scheduler.

HAD_SCHEDULER selects the subclass. Its methods answer these questions:

| question | methods |
|---|---|
| Are users served now? | `ask`, `patience`, `tend` |
| Could this member take over? | `obstacles`, `facts`, `difference`, `is_downgrade`, `conversion` |
| Would a move do harm? | `harm_of_move`, `last_saved` |
| Does this start convert the state? | `conversion_at_start` |
| How is the scheduler stopped? | `before_stop`, `shut_down`, `after_stop` |
| Which job ids were given? | `counter`, `confirms_counter`, `later_id` |
| What must be repaired after an unplanned end? | `fingerprint`, `plan_start`, `clean_up` |
| Which jobs were lost? | `plan_start`, `lost_in`, `note_loss`, `survey` |

The callers are in had/service/. These rules hold for all methods but the constructor,
`environment` and `later_id`:

1. Each call runs in a separate thread, so a method may block without delaying a heartbeat.
   Several calls may run at the same time, also of the same method.
2. Where a docstring gives a time limit, HAD stops waiting after that time, and treats the call as
   failed. HAD cannot stop the thread, so a method must give each tool a time limit, too.
3. An error that a method raises never stops HAD, and never prevents a start or a stop.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import IntEnum, StrEnum, auto
from pathlib import Path

from hadelect.config.model import Config
from hadelect.core.fault_names import FaultName
from hadelect.core.messages import Facts
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.vocabulary import Outcome


@dataclass(frozen=True, slots=True)
class QueryResult:
    """The result of one query to the scheduler, such as `squeue`."""

    # DONE means that the scheduler has answered. FAILED means that the scheduler does not answer.
    # UNKNOWN means that the question has failed for another reason, so a restart would not help.
    outcome: Outcome
    because: str = ""  # Tells the administrator why the outcome is not DONE.
    # The scheduler will never serve again, but does not exit by itself. If the leader's probe gets
    # such an answer, HAD calls `Service.shut_down`.
    is_ending: bool = False


class Severity(IntEnum):
    """What HAD does about a fault of this machine.

    On a witness, every severity above WARNING only degrades the pool.
    """

    # Users are served, but that may end soon. `hadelect status` only shows a head node's warning.
    WARNING = 1
    # The pool is degraded, but a move to this member does no harm. A standby is not ready, so other
    # head nodes are preferred. A leader stays.
    NOT_READY = 2
    # Users would not be served on this member. A standby comes last in an election, and a planned
    # move to that standby is refused. A leader hands over, if another head node is ready.
    # This takes effect when the fault has lasted for some seconds (`Findings.confirmed` has the
    # rule), but at once in the check before a planned move.
    UNABLE = 3
    # Like UNABLE, but a leader hands over although it cannot copy its last changes.
    CANNOT_SAVE = 4


@dataclass(frozen=True, slots=True)
class Obstacle:
    """A fault of this machine, such as a full disk, that may keep users from being served."""

    severity: Severity
    text: str  # The message for the administrator. It must include the remedy.
    name: FaultName
    # A standby's checks find this fault, too. So a leader that hands over needs no cooldown.
    shows_on_standby: bool = False

    @property
    def fault(self) -> ReportedFault:
        return ReportedFault(self.name, self.text)


@dataclass(frozen=True, slots=True)
class Counter:
    """The next job id that is stored in the state."""

    next_id: int  # It is 0 if the state has an unknown format.
    saved_at: float  # When the scheduler wrote `next_id` to disk, in seconds since 1970.
    # When the scheduler last saved all its files, as it does when it shuts down.
    all_saved_at: float = 0.0


class Fate(StrEnum):
    """What a `Loss` has done to a job. The history stores these values."""

    STUCK = auto()  # It is in the queue, and goes on only after a command.
    UNDONE = auto()  # It was cancelled or held, but the queue does not know that.
    LOST = auto()
    RAN_TWICE = auto()  # Two runs are known to have ended.
    MAY_RUN_TWICE = auto()  # It was started, and is queued or started again.
    FINISHED = auto()  # It had ended, but the queue does not know that.


@dataclass(frozen=True, slots=True)
class LostJob:
    """A job that a loss has harmed, as `hadelect lost` shows it.

    An unknown string is "". The strings come from the job's user, so they cannot be trusted.
    """

    id: int
    user: str
    directory: str
    script: str  # The path of our copy of the job's script, or of the user's program.
    name: str = ""  # The id as users see it, such as 19_24 for a task of an array.
    fate: Fate = Fate.LOST
    # In the scheduler's words: the job's state before the loss, or why the job is stuck.
    state: str = ""
    dag: str = ""  # The file of the HTCondor DAG to which the job belongs.


@dataclass(frozen=True, slots=True)
class Loss:
    """A start of the scheduler on a state that may lack the last changes.

    `first` and `last` are those of `StartPlan.void`, or 0 if no ids were skipped.
    """

    at: int  # Seconds since 1970.
    first: int
    last: int


@dataclass(frozen=True, slots=True)
class Survey:
    """What the running scheduler and its accounting say about a loss."""

    jobs: tuple[LostJob, ...]
    # Lines for a shell, which repair what is still wrong. They must do no harm in this order, also
    # if they are typed twice or hours later. A line that needs a decision is a comment.
    commands: tuple[str, ...]
    incomplete: str = ""  # Why some harmed jobs may be missing from `jobs`.
    is_provisional: bool = False  # A later survey may find more.


@dataclass(frozen=True, slots=True)
class Conversion:
    """What the next start would do to a state that an older release has written."""

    because: str = ""  # Why the older release could not read the result, or "" if it could.
    needs_copy: bool = False  # The start is refused while no copy of the state can be saved.
    state: tuple[Path, ...] = ()  # HAD copies these paths if STATE_FILE is not set.


@dataclass(frozen=True, slots=True)
class StartPlan:
    """How the state is repaired before the scheduler starts, and which jobs are lost."""

    next_id: int  # The id that the first new job gets, or 0 if that is unknown.
    # A command that the supervisor runs in the scheduler's process tree, just before the scheduler.
    # The command needs a full path, gets no environment, and is killed after 10 s. The scheduler
    # starts whatever the command's result is.
    repair: tuple[str, ...] = ()
    # The first and the last id that are skipped, because lost jobs may have had them. These ids are
    # called void. If there are any, `hadelect status` reports a loss for a day.
    void: tuple[int, int] | None = None
    lost: tuple[LostJob, ...] = ()  # HAD writes these jobs into the history.
    warning: str = ""  # HAD logs this text as a warning, unless it is "".
    # Jobs may be lost, but no ids can be skipped, as with an unknown format. The loss is recorded.
    is_lossy: bool = False
    # Variables for this start, in addition to those of `Service.environment`.
    environment: tuple[tuple[str, str], ...] = ()
    # When the queue in the state was saved, in seconds since 1970, or 0 if that is unknown. After a
    # loss, users must repeat their later commands. So in doubt, give an earlier time.
    saved_at: float = 0.0


class Service(ABC):
    """Checks, stops and repairs one kind of scheduler.

    The HAD of every member, also of a witness, has one Service for its whole life. The defaults of
    the optional methods suit a scheduler that gives no job ids, and needs no steps around its start
    and its stop.
    """

    advice_after_loss = ""  # Whole sentences, which `hadelect lost` prints for the last loss.
    # `hadelect state restore` shows this text when it asks for confirmation, and in its result.
    harm_of_restore = (
        "jobs that are newer than that copy are lost, even if they are running; jobs that have"
        " ended since that copy may run again"
    )

    def __init__(self, config: Callable[[], Config]) -> None:
        """Remember `config`, which returns the configuration in force. A reload may change that.

        This runs on HAD's event loop, so it must not block, and must not raise an error.
        """
        self._config = config
        # HAD sets `pid` to the scheduler's process on this member, or to 0 if none runs here.
        self.pid = 0
        # False in `hadelect check config`. That command must change nothing, and does not know
        # which member leads.
        self.is_in_daemon = False
        # True while the scheduler contradicts the id that `counter` reads (`confirms_counter`).
        self.is_misread = False

    def environment(self) -> dict[str, str]:
        """Return the variables that the scheduler gets unless the administrator has set them.

        HAD calls this on every member when it starts, and at a reload that changes the scheduler's
        command. The call goes to a new Service, and may run on the event loop. So this method must
        not block, and must not raise an error.
        """
        return {}

    def tend(self) -> None:  # noqa: B027 - Most schedulers need nothing.
        """Do the periodic work that this kind of scheduler needs from its leader.

        For example, the negotiator's module sends the users' priorities to the collectors.

        The leader calls this every 20 s while users are served, and waits without a time limit. An
        error is ignored and is not logged.
        """

    @abstractmethod
    def ask(self, *, leads: bool) -> QueryResult:
        """Query the scheduler as a user would, such as with `squeue`.

        A raised error is taken for UNKNOWN. Give up after `self._config().check.timeout`, which is
        40 s by default.

        HAD calls this on three occasions:

        1. While the pool runs a scheduler, every member calls it every 10 s, or 5 s after a
           failure. If a head node gets no DONE for 25 s, the pool is degraded. If only one standby
           gets no DONE, that standby is not ready. If only the leader gets DONE, and two other
           members do not, the leader hands over.
           FAILED on the leader is one of the signs of a hang (had/service/hangs.py). UNKNOWN
           never causes a restart.
        2. Unless <X>_CHECK is set, the leader calls it as its probe, by default every 40 s. FAILED
           probes cause a restart only if the administrator has set one of the probe's limits.
        3. Before a planned move, the standby that is to take over calls it. Only this occasion has
           a time limit, of 5 s.
        """

    def patience(self) -> float:
        """Return how many seconds the scheduler itself lets a request wait.

        The leader calls this while the scheduler is silent. The scheduler counts as hung only when
        the silence has lasted longer than both this time and `CheckTiming.hung`.
        """
        return 0.0

    @abstractmethod
    def obstacles(self, *, leads: bool, in_doubt: bool) -> list[Obstacle]:
        """Return the faults of this machine that would keep the scheduler from serving users.

        `in_doubt` is False if the scheduler has just answered this member. In that case, skip the
        costly checks that such an answer makes needless.

        - The HAD of every member, also of a witness, calls this every 5 s, even while no scheduler
          runs. An error, or a call of more than 25 s, makes the member not ready.
        - Before a planned move, the standby that is to take over calls this with `in_doubt`. An
          error, or a call of more than 5 s, makes that standby refuse the move.
        - Before `hadelect restart`, the leader calls this as such a standby would, and waits 10 s.
        - `hadelect check config` calls this in its main thread, and prints each fault as a warning.
        """

    @abstractmethod
    def facts(self, *, leads: bool) -> Facts:
        """Return (name, value) pairs that describe the scheduler's set-up on this machine.

        Examples are the scheduler's release and a checksum of its configuration. Leave out what
        cannot be read. Each standby compares its pairs with those of the leader. Only 32 pairs are
        sent, and each string is cut to 2000 characters. The leader should report the release that
        runs, even if a newer one is installed.

        Each head node calls this every 5 s, after `obstacles`. If that round of checks takes longer
        than 25 s, the head node is not ready. Before a planned move, the leader and the standby
        that is to take over call this, too, and wait 5 s.
        """

    @abstractmethod
    def difference(self, own: Facts, leaders: Facts, leader: str) -> str:
        """Return how a standby's set-up differs from the leader's, or "" if it may take over.

        `own` and `leaders` are results of `facts`, and either may be empty. `leader` is the
        leader's name, for the message. Compare only the arguments, because this machine is not
        always the standby.

        HAD calls this on three occasions:

        1. Each standby calls it every 5 s, in a round of checks that may take 25 s. After a
           difference has lasted 45 s, the standby is not ready, and comes last in an election. That
           happens at once if the standby has never matched the leader since its HAD started, or if
           `is_downgrade` is True.
        2. Before a planned move, the standby that is to take over calls it. A difference makes that
           standby refuse the move.
        3. The leader calls it before it hands over because of a fault of its own, and waits 5 s. A
           difference or an error makes the leader stay.
        """

    def is_downgrade(self, own: Facts, leaders: Facts) -> bool:
        """Return whether the `difference` is an older release, to which a move would do harm.

        HAD then does not wait for the difference to end by itself. A primary would take the
        scheduler back during that wait. Compare only the arguments.
        """
        return False

    def conversion(self, own: Facts, leaders: Facts) -> str:
        """Say why the leader could not read the state after a start on the standby, or return "".

        For example, the standby has a newer Slurm, which would convert the state to a format that
        the leader's Slurm does not know.

        `own` and `leaders` are as in `difference`. Compare only the arguments.

        A standby for which this is not "" is not ready, so that only an operator or a failure
        moves the scheduler there.
        """
        return ""

    def conversion_at_start(self, own: Facts, last: Facts) -> Conversion:
        """Return whether a start here would convert the state, so that HAD must first save a copy.

        `last` has the facts of the head node on which a scheduler ran last. It is empty if this HAD
        has seen no scheduler run, so read the state itself if its files name their release.

        The leader calls this before each start, after HAD_PRE_START, and waits 10 s.
        """
        return Conversion(self.conversion(own, last))

    def harm_of_move(self) -> str:
        """Say why a planned move to any head node would leave users unserved or lose jobs, or "".

        The leader calls this before a move or a restart that an operator has ordered, and waits
        10 s. An error is no reason to refuse.
        """
        return ""

    def last_saved(self) -> float | None:
        """Return when the scheduler has last saved a part of its queue, in seconds since 1970.

        The leader calls this before it hands over because of CANNOT_SAVE, and waits 5 s. A full
        disk may stop the replication, too, so that a standby's lag grows. But the scheduler has
        written nothing since its last save. So the part of the lag after that save does not prevent
        the move.
        """
        return None

    def before_stop(self) -> None:  # noqa: B027 - Most schedulers need nothing.
        """Prepare for a planned stop, while the scheduler still runs.

        For example, Slurm's module blocks new connections, so that `sbatch` tries again.

        The leader calls this after HAD_PRE_STOP and before `shut_down`, and waits 10 s. An error is
        logged, and the stop goes on. This method is not called if the scheduler must be killed at
        once, as at the end of the lease.
        """

    def shut_down(self) -> bool:
        """Stop the scheduler with its own command, such as `qterm`, if SIGTERM would not stop it.

        Return True if no further attempt is needed. Return False to be called again after 0.3 s, as
        for a scheduler that does not listen yet. The calls end when the scheduler has exited.

        The leader waits 10 s for each call, and logs an error. It calls this in a planned stop,
        after `before_stop`, and sends <X>_STOP_SIGNAL when the attempts are over, or after 10 s at
        the latest. It also calls this after a probe with `QueryResult.is_ending`.
        """
        return True

    def after_stop(self) -> None:  # noqa: B027 - Most schedulers need nothing.
        """Undo what `before_start` and `before_stop` did, such as adding a firewall rule.

        This must also work if neither was called.

        The head node on which the scheduler ran calls this when the process tree has ended, before
        HAD_POST_STOP. HAD also calls it when it starts, because an earlier HAD may have died, and
        before each `before_start`. HAD waits 10 s, and logs an error.
        """

    def before_start(self) -> None:  # noqa: B027 - Most schedulers need nothing.
        """Prepare this machine for the scheduler's start. `after_stop` must undo that.

        The leader calls this before each `plan_start`, and waits 10 s. An error is logged, and the
        start goes on.
        """

    def counter(self) -> Counter | None:
        """Return the next job id that is stored in the state, or None if it cannot be read.

        HAD calls this on two occasions:

        1. While its scheduler runs, the leader calls it every 5 s, in a round of checks that may
           take 25 s. All members store the id, so that no later scheduler gives a lower one. If the
           id goes backwards, the pool is degraded.
        2. After a planned stop or a clean exit, the head node on which the scheduler ran calls it,
           and waits 10 s. Unless the id was saved during that stop, the next start assumes that
           jobs may be lost.
        """
        return None

    def confirms_counter(self) -> bool | None:
        """Return whether the running scheduler agrees with the id that `counter` reads.

        Return None if that cannot be told now. The leader calls this before each `tend`. After
        False, HAD sets `is_misread` on all members, until the result is True.
        """
        return None

    def later_id(self, one: int, other: int) -> int:
        """Return the one of two job ids that the scheduler gives later. 0 stands for no id.

        Override this if the scheduler begins again at a low id after its highest id. HAD calls this
        on the event loop after `counter`, so it must not block, and must not raise an error.
        """
        return max(one, other)

    def fingerprint(self) -> str:
        """Return a short text that is equal for two copies only if they have the same queue.

        Return "" if killing the scheduler may lose or damage a change that it has confirmed.

        HAD calls this after an unplanned end, and before the next start on any head node, and waits
        10 s. If both results are equal, that start is planned as if it followed a planned stop.
        """
        return ""

    def plan_start(self, given: int, *, is_unplanned: bool) -> StartPlan:
        """Return how to repair the state before the scheduler starts, and which job ids to skip.

        Do not change the state here.

        `given` is the next job id that the members have recorded, so all ids before it were used.
        It is 0 if none is known. `is_unplanned` means that the state may lack the scheduler's last
        changes, as after a crash or a failover.

        The leader calls this before each start, after HAD_PRE_START, and waits at most 10 s. If the
        call fails, HAD logs a warning, and starts the scheduler without a repair.
        """
        return StartPlan(given)

    def lost_in(self, copy: Path, void: tuple[int, int]) -> Iterable[LostJob]:
        """Return the jobs in a saved copy whose ids a start has skipped (`StartPlan.void`).

        The directory `copy` has one entry for each path of STATE_FILE. The result may also have
        jobs with any id whose fate is UNDONE or MAY_RUN_TWICE.

        For a day after such a start, each head node calls this once for each of its saved copies,
        without a time limit. HAD writes the first 500 jobs into the history, for `hadelect lost`.
        After an error, it tries again.
        """
        return ()

    def note_loss(self, loss: Loss, earlier_at: int) -> None:  # noqa: B027 - Most need nothing.
        """Read the evidence about `loss` that the next scheduler would destroy.

        `earlier_at` is the time of the pool's previous loss, or 0.
        The leader calls this after `plan_start`. The start does not wait, and an error is ignored.
        """

    def survey(self, loss: Loss) -> Survey | None:
        """Find out what `loss` has done to the jobs. Return None if this module cannot tell.

        Change nothing. The leader calls this when it calls `clean_up`, for each recent loss that it
        has heard of, and writes the result into the history. After an error, it tries again.
        """
        return None

    def clean_up(self, lost_at: float) -> str:
        """Repair what the loss at `lost_at` has left wrong in the running scheduler.

        Touch only what that loss has affected. Return why the repair has failed, which `status`
        shows as a warning, or "". Commands for the administrator belong into the `survey`.

        The leader calls this without a time limit, every 20 s while users are served. It does so
        for ten minutes after the loss, and for up to a day while something is left.
        """
        return ""
