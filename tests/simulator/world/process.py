"""What every simulated process has in common: it can be stopped (SIGSTOP), continued and killed.

1. A dead process does nothing; work that was meant for it is lost.
2. A stopped process does nothing; work that was meant for it waits, in order, until SIGCONT.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from hadelect.core.vocabulary import Millis
from tests.simulator.days.faults import Range

if TYPE_CHECKING:
    from tests.simulator.world.machine import SimulatedMachine
    from tests.simulator.world.world import World


class Pipe:
    """A local connection that keeps the order of its messages."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._free_at = 0

    def delay(self, busy_ms: Range = (0, 0)) -> int:
        """Draw the delay of a message that is sent now, to a reader that is busy for `busy_ms`."""
        world = self._world
        arrives = world.now
        for low, high in (world.faults.pipe_ms, busy_ms):
            arrives += world.dice.randint(low, high) if high else low
        self._free_at = max(arrives, self._free_at)
        return self._free_at - world.now


class Process:
    """A simulated process. All of its work must go through `later` or `run`."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.alive = True
        self.stopped = False
        self.went_on_at = -1  # The time of its last SIGCONT.
        self.waiting: list[tuple[Callable[..., None], tuple[Any, ...]]] = []

    def later(self, delay_ms: int, work: Callable[..., None], *args: Any) -> None:
        """Do `work` in `delay_ms`, if the process still lives then."""
        world = self.world
        world.at(world.now + delay_ms, self.run, work, *args)

    def run(self, work: Callable[..., None], *args: Any) -> None:
        if self.stopped:
            if self.alive:
                self.waiting.append((work, args))
        elif self.alive:
            work(*args)

    def sigstop(self) -> None:
        self.stopped = True

    def sigcont(self) -> None:
        """Continue the process, and do the queued work in order."""
        if not self.stopped:
            return
        self.stopped = False
        self.went_on_at = self.world.now
        waiting, self.waiting = self.waiting, []
        for place, (work, args) in enumerate(waiting):
            if self.stopped:  # The last piece of work has stopped the process again.
                self.waiting = waiting[place:] + self.waiting
                return
            self.run(work, *args)

    def end(self) -> None:
        self.alive = False
        self.waiting.clear()


NEVER = 1 << 62
MAX_WAKES = 1000  # More wake-ups in one instant mean an endless loop.


class Sleeper(Process, ABC):
    """A process with one timer, which fires late on a busy machine."""

    def __init__(self, machine: SimulatedMachine) -> None:
        super().__init__(machine.world)
        self.machine = machine
        self._due = Millis(0)  # On its machine's clock.
        self._rings_at = NEVER  # The true time at which the timer fires.
        # The true time of the last wake-up, and the number of wake-ups at that time.
        self._rung = (0, 0)

    @abstractmethod
    def next_wake_time(self) -> Millis:
        """Return when the process wants to be woken."""

    @abstractmethod
    def woken(self, due: Millis) -> None: ...

    def now(self) -> Millis:
        return self.machine.clock.read(self.world.now)

    def arm(self) -> None:
        due = self.next_wake_time()
        if self._rings_at != NEVER and due >= self._due:
            self._due = due  # The pending timer sets itself again when it fires.
            return
        self._due = due
        world = self.world
        low, high = world.faults.tick_late_ms
        late = world.dice.randint(low, high) if high else 0
        self._rings_at = max(self.machine.clock.when(due), world.now) + late
        world.at(self._rings_at, self.run, self._ring, self._rings_at)

    def _ring(self, at: int) -> None:
        if at != self._rings_at:
            return
        self._rings_at = NEVER
        if self.now() < self._due:
            self.arm()
            return
        instant, count = self._rung
        self._rung = (self.world.now, count + 1 if instant == self.world.now else 1)
        if count > MAX_WAKES:
            who = f"{self.machine.name}: {type(self).__name__}"
            self.world.referees.broken(f"{who} asks to be woken for ever at {self._due}")
        self.woken(self._due)
