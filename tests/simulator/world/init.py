"""The scheduler's init: PID 1 of a namespace of its own, which holds the deadline.

1. The scheduler's process tree runs from `started` to `gone`. SIGKILL of the init or of its parent
   ends the whole tree within `kill_ms`, even if the init is stopped by SIGSTOP.
2. When its machine's clock passes the deadline, an init that is not stopped kills its tree.
3. A tree in state D outlives its SIGKILL until `stuck_until`.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term
from tests.simulator.referees.chronicle import Period
from tests.simulator.world.process import Pipe, Process

if TYPE_CHECKING:
    from tests.simulator.world.daemon import Daemon
    from tests.simulator.world.supervisor import Supervisor

STOP_FAILED_MS = 500  # From SIGKILL until the supervisor reports STOP_FAILED.


class Init(Process):
    """An init has no term before its start. The `when_gone` callbacks run after its end."""

    def __init__(self, supervisor: Supervisor) -> None:
        super().__init__(supervisor.world)
        machine = supervisor.machine
        self._supervisor = supervisor  # Its parent.
        self.machine = machine
        self.pipe = Pipe(self.world)
        self.answers = Pipe(self.world)
        self.pid = machine.next_pid()
        self.term: Term = NO_TERM
        self.owner: Daemon | None = None  # The daemon that asked for the start.
        self.deadline = Millis(0)
        self.latest_asked = Millis(0)  # The latest deadline its daemon ever asked for.
        self.started = False
        self.since = 0  # When the tree started.
        self.period = Period(machine.name, 0)
        self.hung = False  # Its scheduler lives and does nothing.
        self.killed = False
        self.killed_at = 0
        self._dies_at = 0
        self.gone = False
        self.ended_by = ""
        self.exec_failed = self.lacks_state = False  # Why its start failed.
        self.when_gone: list[Callable[[], None]] = []
        self._timer = 0  # The true time of the next check of the deadline, or 0.

    @property
    def name(self) -> Name:
        return self.machine.name

    @property
    def running(self) -> bool:
        """Whether the scheduler's process tree exists."""
        return self.started and not self.gone

    @property
    def hangs(self) -> bool:
        """Whether the tree has survived SIGKILL."""
        return self.running and self.killed and self._dies_at > self.killed_at + STOP_FAILED_MS

    def start(self, term: Term, deadline: Millis) -> None:
        self.term = term
        self.started = True
        self.since = self.period.begin = self.world.now
        self.world.chronicle.runs.append(self.period)
        self.world.say(self.name, f"starts NEGOTIATOR, term {term}")
        self.hold(deadline)
        self.world.referees.tree_started(self)
        self.machine.replication.tree_started(self)

    def hold(self, deadline: Millis) -> None:
        """Set the deadline at which this init kills the scheduler."""
        self.deadline = deadline
        due = self.machine.clock.when(deadline)
        if self._timer == 0 or due < self._timer:
            self._timer = due
            self.world.at(max(due, self.world.now), self._ring, due)

    def _ring(self, due: int) -> None:
        if due == self._timer:
            self._timer = 0
            self.run(self._look_at_clock)

    def _look_at_clock(self) -> None:
        if self.machine.clock.read(self.world.now) >= self.deadline:
            self.world.counters["schedulers killed at their deadline"] += self.started
            self.kill("its deadline passed")
        else:
            self.hold(self.deadline)

    def kill(self, because: str) -> None:
        """Send SIGKILL to the whole process tree."""
        if self.killed or self.gone:
            return
        self.killed = True
        self.killed_at = self.period.end = self.world.now
        self.ended_by = because
        self.alive = False
        self.waiting.clear()
        world = self.world
        stuck = self.machine.stuck_until if self.started else 0
        at = self._dies_at = max(world.now + world.dice.randint(*world.faults.kill_ms), stuck)
        if self.started:
            world.referees.tree_killed(self)
            if stuck > world.now:
                world.say(self.name, f"NEGOTIATOR of term {self.term} hangs in the kernel")
                self._supervisor.tree_hangs(self)
        world.at(at, self.vanish)

    def exits(self, because: str) -> None:
        """The scheduler ended by itself and left nothing behind."""
        if not self.killed:
            self.ended_by = because
            self.vanish()

    def power_lost(self) -> None:
        self.ended_by = "power lost"
        self.when_gone.clear()
        self.vanish()

    def vanish(self) -> None:
        """Note that the last process of the tree has ended."""
        if self.gone:
            return
        self.gone = True
        self.period.end, self.period.gone = min(self.period.end, self.world.now), self.world.now
        self.end()
        if self.started:
            self.world.say(self.name, f"NEGOTIATOR of term {self.term} is gone: {self.ended_by}")
            self.world.referees.tree_gone(self)
            self.machine.replication.tree_gone(self)
        self.machine.trees.remove(self)
        for told in self.when_gone:
            told()
