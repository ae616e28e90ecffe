"""A simulation of HAD's stream to its replication daemon (had/replication_client.py).

1. Either process may end alone. Each new stream begins with all that the other side must know, and
   repeats the unanswered requests.
2. The daemon sends a message every second. After OVERDUE_MS of silence, its copy is not ready.
   After SILENT_MS, HAD reports that the daemon does not answer.
3. Every action ends: as done, as failed, or as unknown because the daemon is silent.
4. A leader that leaves starts a stand-in if no daemon runs (had/stand_in.py). The stand-in ends
   with HAD or soon after the leadership, and the real daemon starts only then.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from hadelect.core.effects import Run
from hadelect.core.events import (
    ActionFinished,
    Event,
    ReadinessChanged,
    ReplicaChanged,
    ReplicationLogged,
)
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.replication.effects import ActionDone
from hadelect.core.replication.events import Event as ReplicationEvent
from hadelect.core.replication.events import Flush, HadGone, LeaderUpdate, Unwanted
from hadelect.core.replication.versions import Replica
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.scheduler import planned_stop
from hadelect.core.scheduler.start_gate import UNKNOWN_YET, leader_update, prepare
from hadelect.core.vocabulary import ActionKind, Name, Outcome
from tests.simulator.days.replica_faults import ReplicaFaults
from tests.simulator.world.process import Pipe

if TYPE_CHECKING:
    from tests.simulator.world.daemon import Daemon
    from tests.simulator.world.replication import ReplicationDaemon, ReplicationSide
    from tests.simulator.world.world import World

OVERDUE_MS = 1_200
SILENT_MS = 3_000
WORD_MS = 800  # The longest time between two messages of the daemon.
DIAL_MS = (1, 1_000)  # Until HAD tries again to reach a daemon that was not there.
AGAIN_MS = 50
COMPARE_MS = 20
LINGER_MS = 5_000
EOF_MS = (0, 2)
LINGERS = "only a temporary replication daemon runs here"
SILENT = "the replication daemon does not answer"


@frozen_struct
class Daemons:
    """The members that the pool has agreed on."""

    members: tuple[Name, ...]
    term_offsets: tuple[int, ...]


class ReplicaClient:
    """One machine's client, across restarts of both processes."""

    def __init__(
        self, world: World, faults: Callable[[], ReplicaFaults], side: ReplicationSide
    ) -> None:
        self._world = world
        self._faults = faults
        self._side = side
        self._stand_in_is_coming = False
        self._stand_in: ReplicationDaemon | None = None
        self._lingers = False  # Whether HAD's core was last told that only a stand-in runs.
        self._had: Daemon | None = None
        self._replication_daemon: ReplicationDaemon | None = None
        self._serial = 0  # Counts the streams.
        self._open = False
        self._answers = False
        self._told: LeaderUpdate | None = None
        self._daemons: Daemons | None = None
        self._replica = UNKNOWN_YET  # The last report that HAD has received.
        self._doubted: Replica | None = None  # The last report, while the next is overdue.
        self._asked: dict[int, Run] = {}
        self._to_had, self._from_had = Pipe(world), Pipe(world)

    # -- the stream ------------------------------------------------------------------------------

    def had_begins(self, daemon: Daemon) -> None:
        self._had, self._asked, self._replica = daemon, {}, UNKNOWN_YET
        self._lingers = False
        daemon.later(self._world.dice.randint(1, AGAIN_MS), self._dial, daemon)

    def replication_begins(self, daemon: ReplicationDaemon) -> None:
        self._replication_daemon = daemon
        self._stand_in = daemon if self._stand_in_is_coming else None
        self._stand_in_is_coming = False
        had = self._had
        if had is not None:
            had.later(self._world.dice.randint(*DIAL_MS), self._dial, had)

    def _dial(self, had: Daemon) -> None:
        beside = self._replication_daemon
        if self._open or had is not self._had or beside is None:
            return
        if beside.stopped:  # A frozen daemon's socket accepts, but nothing answers.
            had.later(SILENT_MS, self._dial, had)
            return
        self._open, self._answers, self._told, self._daemons = True, False, None, None
        self._serial, self._doubted = self._serial + 1, None
        beside.later(self._from_had.delay(), beside.greet, self._serial)
        self._tell(had)
        for run in self._asked.values():
            if run.action is not ActionKind.COMPARE_STATE:
                self._say(self._question(had, run))

    def had_gone(self, daemon: Daemon) -> None:
        if daemon is not self._had:
            return
        self._had, self._stand_in_is_coming = None, False
        if self._open and self._replication_daemon is not None:
            self._open = False
            delay = self._from_had.delay() + self._world.dice.randint(*EOF_MS)
            self._replication_daemon.later(
                delay, self._replication_daemon.hear_from_had, self._serial, HadGone()
            )
        self._end_stand_in(self._stand_in)

    def replication_gone(self, daemon: ReplicationDaemon) -> None:
        if daemon is not self._replication_daemon:
            return
        self._replication_daemon = None
        self._tell_lingering(lingers=False)
        if self._open and self._had is not None:
            self._open = False
            delay = self._to_had.delay() + self._world.dice.randint(*EOF_MS)
            self._had.later(delay, self._lost, self._had, self._serial)

    def replication_stopped(self, daemon: ReplicationDaemon) -> None:
        """Start HAD's timeouts for a daemon that got SIGSTOP."""
        had = self._had
        if had is not None and daemon is self._replication_daemon:
            quiet_ms = self._world.dice.randint(0, WORD_MS)
            had.later(OVERDUE_MS - quiet_ms, self._look_whether_overdue, had, daemon.stops)
            had.later(SILENT_MS - quiet_ms, self._look_whether_it_speaks, had, daemon.stops)

    def replication_goes_on(self) -> None:
        """Repeat the daemon's last report after SIGCONT."""
        if self._doubted is not None:
            self._send_to_had(ReplicaChanged(self._doubted))

    def _is_still_stopped(self, stops: int) -> bool:
        beside = self._replication_daemon
        return self._open and beside is not None and beside.stopped and beside.stops == stops

    def _look_whether_overdue(self, had: Daemon, stops: int) -> None:
        if self._is_still_stopped(stops) and had is self._had:
            self._doubted = self._doubted or self._replica
            self._changed(had, replace(self._replica, ready=False), silent=True)

    def _look_whether_it_speaks(self, had: Daemon, stops: int) -> None:
        beside = self._replication_daemon
        if beside is None or not self._is_still_stopped(stops):
            return
        self._open = False
        beside.later(0, beside.hear_from_had, self._serial, HadGone())
        self._lost(had, self._serial)

    def _lost(self, had: Daemon, serial: int) -> None:
        if serial != self._serial or had is not self._had:
            return
        for number in self._asked:
            had.later(SILENT_MS, self._look_again, had, number)
        self._answers = False
        had.later(AGAIN_MS, self._dial, had)
        problem = ReportedFault(self._replica.problem.name, SILENT)
        self._changed(had, replace(self._replica, ready=False, problem=problem), silent=True)

    # -- HAD's side ------------------------------------------------------------------------------

    def stepped(self, had: Daemon) -> None:
        if self._open and had is self._had:
            self._tell(had)
        if had is self._had and planned_stop.needs_daemon(had.state):
            self._tell_lingering(lingers=False)
            self._follow_leaving(had)
        elif self._stand_in is not None and had is self._had:
            self._tell_lingering(lingers=self._stand_in is self._replication_daemon)
            had.later(LINGER_MS, self._dismiss, had, self._stand_in)

    def _tell_lingering(self, *, lingers: bool) -> None:
        had = self._had
        if had is not None and lingers != self._lingers:
            self._lingers = lingers
            because, name = LINGERS if lingers else "", FaultName.REPLICATION_DOWN.value
            had.later(0, had.feed, ReadinessChanged(because, name=name))

    def _follow_leaving(self, had: Daemon) -> None:
        if self._replication_daemon is None and not self._stand_in_is_coming:
            self._stand_in_is_coming = True
            self._world.counters["replication: a stand-in is started"] += 1
            self._side.start_soon()
        if planned_stop.lacks_majority(had.rules, had.state):
            for run in self._asked.values():
                if run.action is ActionKind.COMPARE_STATE:
                    had.later(0, self._end, had, run.id, Outcome.UNKNOWN, "")

    def _dismiss(self, had: Daemon, stand_in: ReplicationDaemon) -> None:
        if not planned_stop.needs_daemon(had.state):
            self._end_stand_in(stand_in)

    def _end_stand_in(self, stand_in: ReplicationDaemon | None) -> None:
        if stand_in is not None and stand_in is self._replication_daemon:
            self._stand_in = None
            self._side.kill()

    def _tell(self, had: Daemon) -> None:
        members = had.rules.identity.members
        daemons = Daemons(members, tuple([had.rules.term_offset(name) for name in members]))
        if daemons != self._daemons:
            self._daemons = daemons
            self._say(daemons)
        told = leader_update(had.rules, had.state)
        if told != self._told:
            self._told = told
            self._say(told)

    def run(self, had: Daemon, run: Run) -> None:
        self._asked[run.id] = run
        # The comparison only saves time later, so the simulator does not pass it to the policy.
        if run.action is ActionKind.COMPARE_STATE:
            outcome = Outcome.DONE if self._answers else Outcome.UNKNOWN
            had.later(
                COMPARE_MS if self._answers else SILENT_MS, self._end, had, run.id, outcome, ""
            )
            return
        if self._open:
            self._tell(had)
            self._say(self._question(had, run))
        if run.action is ActionKind.FLUSH_STATE:
            had.later(self._faults().flush_ms, self._too_late, had, run.id)
        had.later(SILENT_MS, self._look_again, had, run.id)

    def asked(self, number: int) -> Run | None:
        """Return the request with this id, if it has no answer yet."""
        return self._asked.get(number)

    def cancel(self, number: int) -> None:
        if self._asked.pop(number, None) is not None:
            self._say(Unwanted(number))

    def _question(self, had: Daemon, run: Run) -> ReplicationEvent:
        if run.action is ActionKind.FLUSH_STATE:
            return Flush(run.id, run.term, run.new, planned_stop.patience_ms(had.rules, had.state))
        return prepare(had.rules, had.state, run)

    def _say(self, word: ReplicationEvent | Daemons) -> None:
        beside = self._replication_daemon
        if self._open and beside is not None:
            delay = self._from_had.delay(self._faults().busy_ms)
            beside.later(delay, beside.hear_from_had, self._serial, word)

    def _too_late(self, had: Daemon, number: int) -> None:
        if had is self._had and number in self._asked:
            self._say(Unwanted(number))
            self._end(had, number, Outcome.FAILED, "not done in time (REPLICATION_FLUSH_TIMEOUT)")

    def _look_again(self, had: Daemon, number: int) -> None:
        if had is not self._had or self._answers or number not in self._asked:
            return
        if self._stand_in_is_coming or (
            self._stand_in and self._stand_in is self._replication_daemon
        ):
            had.later(DIAL_MS[1], self._look_again, had, number)
        else:
            self._end(had, number, Outcome.UNKNOWN, SILENT)

    def _end(self, had: Daemon, number: int, outcome: Outcome, because: str) -> None:
        if self._asked.pop(number, None) is not None:
            self._world.counters[f"actions of the state: {outcome.value}"] += 1
            had.feed(ActionFinished(number, outcome, because))

    # -- the daemon's side -----------------------------------------------------------------------

    def report(self, replica: Replica) -> None:
        self._send_to_had(ReplicaChanged(replica))

    def action_done(self, done: ActionDone) -> None:
        outcome = Outcome.DONE if done.ok else Outcome.FAILED
        self._send_to_had(ActionFinished(done.id, outcome, done.because))

    def log_through_had(self, because: str, *, warning: bool) -> None:
        self._send_to_had(ReplicationLogged(because, warning))

    def _send_to_had(self, word: Event) -> None:
        had = self._had
        if self._open and had is not None:
            had.later(self._to_had.delay() + 1, self._hear, had, self._serial, word)

    def _hear(self, had: Daemon, serial: int, word: Event) -> None:
        if serial != self._serial or had is not self._had:
            return
        self._answers = self._open
        match word:
            case ReplicaChanged():
                self._doubted = None
                self._changed(had, word.replica)
            case ActionFinished():
                self._end(had, word.id, word.outcome, word.because)
            case _:
                had.feed(word)

    def _changed(self, had: Daemon, replica: Replica, *, silent: bool = False) -> None:
        if replica != self._replica:
            self._replica = replica
            had.feed(ReplicaChanged(replica, silent))
