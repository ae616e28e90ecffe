"""Defines what HAD asks of a scheduler's module if HAD_SCHEDULER names that module.

| question | methods |
|---|---|
| Are users served now? | `ask`, `tend` |
| Could this member serve users if it led now? | `obstacles`, `facts`, `difference` |
| How is the scheduler stopped? | `before_stop`, `shut_down`, `after_stop` |
| Which job ids were given? | `counter`, `later_id` |
| What must be repaired after an unplanned end? | `plan_start`, `clean_up` |
| Which jobs were lost? | `plan_start`, `lost_in` |

The callers are in runtime/service/. These rules hold for all methods but the constructor,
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
from enum import IntEnum
from pathlib import Path

from hadelect.config.model import Config
from hadelect.core.messages import Facts
from hadelect.core.vocabulary import Outcome


@dataclass(frozen=True, slots=True)
class Answer:
    """An Answer is the result of `Service.ask`: it says whether the scheduler serves users."""

    # DONE means that the scheduler has answered. FAILED means that the scheduler does not answer.
    # UNKNOWN means that the question has failed for another reason, so a restart would not help.
    outcome: Outcome
    because: str = ""  # `because` tells the administrator why the outcome is not DONE.
    # `is_ending` means that the scheduler will never serve again, but does not exit by itself. If
    # the leader's probe gets such an answer, HAD calls `Service.shut_down`.
    is_ending: bool = False
    # `generation` must change if the scheduler may have refused requests between two of our
    # questions, as while its authentication daemon restarts. The leader then calls `clean_up`.
    generation: int = 0


class Severity(IntEnum):
    """A Severity says how grave an `Obstacle` is, and so what HAD does about it.

    UNABLE and CANNOT_SAVE take effect after they have lasted 9 s. The check before a planned move
    does not wait for that. On a witness, every severity above WARNING only degrades the pool.
    """

    # Users are served, but that may end soon. `hadelect status` shows a head node's warning.
    WARNING = 1
    # The pool is degraded, but a move to this member does no harm. A standby is not ready, so other
    # head nodes are preferred. A leader stays.
    NOT_READY = 2
    # Users would not be served on this member. A standby comes last in an election, and a planned
    # move to that standby is refused. A leader hands over, if another head node is ready.
    UNABLE = 3
    # This is like UNABLE, but a leader hands over although it cannot copy its last changes.
    CANNOT_SAVE = 4


@dataclass(frozen=True, slots=True)
class Obstacle:
    """An Obstacle is a fault of this machine that keeps, or may keep, users from being served."""

    severity: Severity
    text: str  # `text` is shown to the administrator, and must include the remedy.


@dataclass(frozen=True, slots=True)
class Counter:
    """A Counter holds the id of the next new job as the scheduler has written it to disk, and when
    it did so.
    """

    next_id: int
    # `saved_at` is when the scheduler wrote `next_id` to disk, in seconds since 1970.
    saved_at: float
    # `all_saved_at` is when the scheduler last saved all its files, as it does when it shuts down.
    all_saved_at: float = 0.0


@dataclass(frozen=True, slots=True)
class LostJob:
    """A LostJob describes a job that the scheduler had accepted, but that the state lacks.

    `hadelect lost` shows these fields. A text is "" if it is unknown. The texts come from the
    user's own environment, so they cannot be trusted.
    """

    id: int
    user: str
    directory: str
    script: str  # `script` is the path of our copy of the job's script, or of the user's program.


@dataclass(frozen=True, slots=True)
class StartPlan:
    """A StartPlan says how the state is repaired before the scheduler starts.

    It also says which job ids are skipped, and which jobs a crash or a failover has lost.
    """

    next_id: int  # `next_id` is the id that the first new job gets, or 0 if that is unknown.
    # `repair` is a command that the supervisor runs in the scheduler's process tree, just before
    # the scheduler. The command needs a full path, gets no environment, and is killed after 10 s.
    # The scheduler starts whatever the command's result is.
    repair: tuple[str, ...] = ()
    # `void` is the first and the last id that are skipped, because lost jobs may have had them. If
    # `void` is set, `hadelect status` reports a loss for a day.
    void: tuple[int, int] | None = None
    lost: tuple[LostJob, ...] = ()  # HAD writes these jobs into the history.
    warning: str = ""  # HAD logs this text as a warning, unless it is "".


class Service(ABC):
    """A Service checks, stops and repairs one kind of scheduler for the HAD of one member.

    The HAD of every member, also of a witness, has one Service for its whole life. A subclass must
    implement `ask`, `obstacles`, `facts` and `difference`. The defaults of the other methods suit a
    scheduler that gives no job ids, and needs no steps around its start and its stop.
    """

    def __init__(self, config: Callable[[], Config]) -> None:
        """Remember `config`, which returns the configuration in force. A reload may change that.

        This runs on HAD's event loop, so it must not block, and must not raise an error.
        """
        self._config = config
        # HAD sets `pid` to the scheduler's process on this member, or to 0 if none runs here.
        self.pid = 0
        # `is_in_daemon` is False in `hadelect check config`. That command must change nothing, and
        # does not know which member leads.
        self.is_in_daemon = False

    def environment(self) -> dict[str, str]:
        """Return the environment variables that the scheduler gets unless the administrator has set
        them.

        The default returns {}.

        HAD calls this on every member when it starts, and at a reload that changes the scheduler's
        command. The call goes to a new Service, and may run on the event loop. So this method must
        not block, and must not raise an error.
        """
        return {}

    def tend(self) -> None:  # noqa: B027 - Most schedulers need nothing.
        """Do the periodic work that this kind of scheduler needs from its leader. The default does
        nothing.

        For example, the negotiator's module sends the users' priorities to the collectors.

        The leader calls this every 20 s while users are served, and waits without a time limit. An
        error is ignored and is not logged.
        """

    @abstractmethod
    def ask(self, *, leads: bool) -> Answer:
        """Query the scheduler as a user would, and return an Answer with the outcome.

        The outcome is DONE if the scheduler has answered, FAILED if it does not answer, and UNKNOWN
        if the query has failed for another reason.

        While the pool runs a scheduler, every member calls this every 10 s, or 5 s after a failure.
        `leads` is True on the leader. HAD sets no time limit for these calls, so give up after
        `self._config().check.timeout`, which is 40 s by default. Before a planned move, HAD also
        asks on the successor, and waits 5 s. An error is taken for UNKNOWN.

        - If a head node gets no DONE for 25 s, the pool is degraded.
        - If only one standby gets no DONE, that standby is not ready.
        - If the leader gets DONE, but two other members do not, the leader hands over.

        Unless <X>_CHECK is set, this method is also the leader's probe, by default every 40 s.
        After three FAILED probes (<X>_CHECK_FAILURES) without a DONE between them, HAD restarts the
        scheduler. UNKNOWN never causes a restart.
        """

    @abstractmethod
    def obstacles(self, *, leads: bool, in_doubt: bool) -> list[Obstacle]:
        """Return the faults of this machine that would keep the scheduler from serving users.

        Every member calls this every 5 s, also a witness, and also while no scheduler runs. `leads`
        is True on the leader. `in_doubt` is False if the scheduler has just answered this member.
        Skip costly checks then, if such an answer proves them. `Severity` says what each obstacle
        causes. If the call raises an error or takes longer than 25 s, the member is not ready.

        Before a planned move, the successor calls this with `in_doubt`, and the move is refused if
        the call fails or takes longer than 5 s. `hadelect check config` calls this in its main
        thread, and prints each obstacle as a warning.
        """

    @abstractmethod
    def facts(self, *, leads: bool) -> Facts:
        """Return the names and values that a standby must compare with those of the leader.

        Examples are the scheduler's release and a digest of its configuration. Leave out what
        cannot be read. The leader's facts are sent to the standbys, which pass them to
        `difference`. Only 32 pairs arrive, and each text is cut to 2000 characters.

        Each head node calls this every 5 s, after `obstacles` and within the same 25 s. Before a
        planned move, the leader and the successor call this, and wait 5 s.
        """

    @abstractmethod
    def difference(self, own: Facts, leaders: Facts, leader: str) -> str:
        """Compare a head node's set-up with the leader's, and return why it must not take over, or
        "".

        `own` has that head node's result of `facts`, such as its release of the scheduler.

        `leaders` are the facts of the leader, and `leader` is its name. Either set may be empty.
        Each standby calls this every 5 s, after `facts` and within the same 25 s. A text that has
        lasted 45 s acts like an obstacle with the severity UNABLE. A text acts at once before a
        planned move, and on a standby that has not yet matched the leader since its HAD started.

        Before the leader hands over because of an obstacle, it calls this with the successor's
        facts as `own`, and waits 5 s. A text or an error makes the leader stay. So compare only the
        arguments, and do not look at this machine.
        """

    def before_stop(self) -> None:  # noqa: B027 - Most schedulers need nothing.
        """Prepare for a planned stop, while the scheduler still runs. The default does nothing.

        For example, Slurm's module blocks new connections, so that `sbatch` tries again.

        The leader calls this after HAD_PRE_STOP and before `shut_down`, and waits 10 s. An error is
        logged, and the stop goes on. This method is not called if the scheduler must be killed at
        once, as at the end of the lease.
        """

    def shut_down(self) -> bool:
        """Stop the scheduler with its own command, if SIGTERM alone would not stop it.

        Return False to be called again after 0.3 s, as for a scheduler that does not listen yet.
        Otherwise return True. The calls end when the scheduler has exited.

        The leader calls this after `before_stop`, and when a probe's answer has `is_ending`. HAD
        waits 10 s for each call, and logs an error. In a planned stop, the scheduler gets
        <X>_STOP_SIGNAL when this method has returned True or has failed, and after 10 s at the
        latest. The default does nothing, and returns True.
        """
        return True

    def after_stop(self) -> None:  # noqa: B027 - Most schedulers need nothing.
        """Undo what `before_stop` did to prepare the scheduler's stop, such as adding a firewall
        rule.

        This must also work if `before_stop` was not called. The default does nothing.

        The head node on which the scheduler ran calls this when the process tree has ended, before
        HAD_POST_STOP. The leader also calls it before each `plan_start`, because an earlier HAD may
        have died during a stop. HAD waits 10 s, and logs an error.
        """

    def counter(self) -> Counter | None:
        """Return the id of the next new job, as the scheduler has written it into its state.

        Return None if that id cannot be read, as the default does.

        While its scheduler runs, the leader calls this every 5 s, after `obstacles` and within the
        same 25 s. All members store the id, and the next `plan_start` gets it as `given`. If the id
        goes backwards, the pool is degraded.

        HAD also calls this after a planned stop or a clean exit, and waits 10 s. Only a Counter
        that was saved during that stop proves that nothing is lost. Without this proof, the next
        `plan_start` gets `is_unplanned`.
        """
        return None

    def later_id(self, one: int, other: int) -> int:
        """Return the one of two job ids that the scheduler gives later. 0 stands for no id.

        Override this if the scheduler begins again at a low id after its highest id. HAD calls this
        on the event loop after `counter`, so it must not block, and must not raise an error. The
        default returns the higher id.
        """
        return max(one, other)

    def plan_start(self, given: int, *, is_unplanned: bool) -> StartPlan:
        """Return how the state must be repaired before the scheduler starts, and which job ids to
        skip.

        Do not change the state here. The default plans no repair, and skips no ids.

        The pool knows that all job ids before `given` were used. `given` is 0 if none is known.
        `is_unplanned` means that the state may lack the last changes of the previous run.

        The leader calls this before each start, after HAD_PRE_START. The start waits for at most 10
        s. If the call fails, HAD logs a warning, and starts the scheduler without a repair.
        """
        return StartPlan(given)

    def lost_in(self, copy: Path, void: tuple[int, int]) -> Iterable[LostJob]:
        """Return the jobs in a saved copy whose ids are in the range `void`, including both ends.

        The directory `copy` has one entry for each path of STATE_FILE. For a day after a start that
        has skipped ids, each head node calls this once for each of its saved copies, and waits
        without a time limit. HAD writes the first 500 jobs into the history, for `hadelect lost`.
        An error is ignored. The default finds no jobs.
        """
        return ()

    def clean_up(self, lost_at: float, *, is_first: bool) -> str:
        """Repair the running scheduler after trouble, such as a job that has ended but is shown as
        running.

        Return what has failed, or "". The default does nothing.

        Trouble is a start after an unplanned end, an answer of `ask` that is not DONE, or a new
        `Answer.generation`. For ten minutes after trouble, the leader calls this twice a minute
        while users are served, and waits without a time limit. HAD logs a returned text or an error
        as a warning.

        `is_first` is True until a call has succeeded for this trouble and this process of the
        scheduler. `lost_at` is the time of the last start that skipped job ids, in seconds since
        1970, or 0.
        """
        return ""
