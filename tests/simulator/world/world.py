"""The simulated world: its time, random numbers, log, machines, network and referees.

1. A seed always gives the same log, whatever PYTHONHASHSEED is. So the order of events must never
   depend on the order of a set.
2. The true time is in whole milliseconds, and moves only in `run_until`. A member sees only its own
   machine's clock.
"""

import hashlib
import heapq
from collections import Counter
from collections.abc import Callable, Iterable
from random import Random
from typing import TYPE_CHECKING, Any

from hadelect.core import member
from hadelect.core.effects import Answer, Record
from hadelect.core.events import Event
from hadelect.core.frozen import frozen_struct
from hadelect.core.state import Decision, State
from hadelect.core.vocabulary import Arbitration, Identity, Millis, Name, Role, Rules
from tests.simulator.days.faults import Faults
from tests.simulator.referees.chronicle import Chronicle
from tests.simulator.referees.election_referee import Referees
from tests.simulator.world.file_server import FileServer
from tests.simulator.world.machine import SimulatedMachine
from tests.simulator.world.network import Link, Network
from tests.simulator.world.replica_policy import REAL_POLICY, Policy

if TYPE_CHECKING:
    from tests.simulator.world.replication import ReplicatedPool


@frozen_struct
class Core:
    """The code that decides: the real core, unless a test breaks it on purpose."""

    boot: Callable[[Rules, Record | None, bool, Millis], Decision] = member.boot
    step: Callable[[Rules, State, Event, Millis], Decision] = member.step
    wake_at: Callable[[Rules, State], Millis] = member.wake_at
    replication: Policy = REAL_POLICY
    replicates: float = 3 / 7  # The share of the days with a small pool that have replication.


REAL_CORE = Core()
REPLICATING = Core(replicates=1)


def pool_of(
    size: int, witnesses: int = 0, arbitration: Arbitration = Arbitration.MAJORITY, **timing: Any
) -> tuple[Rules, ...]:
    """The rules of members cm1 … and witnesses w1 …; `timing` are further fields of Rules."""
    members = tuple(Name(f"cm{number}") for number in range(1, size + 1))
    others = tuple(Name(f"w{number}") for number in range(1, witnesses + 1))
    identity = Identity("sim", members, others, arbitration, "NEGOTIATOR")
    named = enumerate(members + others, 1)
    return tuple(Rules(me, identity, machine=f"{number}", **timing) for number, me in named)


class World:
    """A world has one machine for each of `rules`. A machine is off until its `power_on`."""

    def __init__(
        self, rules: tuple[Rules, ...], seed: int, faults: Faults, core: Core = REAL_CORE
    ) -> None:
        self.dice = Random(seed)
        self.seed = seed
        self.faults = faults
        self.core = core
        self.now = 0
        self.verbose = False  # `tell` also gets every message.
        self.tell: Callable[[str], None] | None = None  # Called with each new line of the log.
        self.steps = 0
        self.log: list[str] = []
        self.answers: dict[int, Answer] = {}  # The answers to operators' commands, by their ids.
        self.counters: Counter[str] = Counter()
        self._queue: list[tuple[int, int, Callable[..., None], tuple[Any, ...]]] = []
        self._count = 0
        self.names = tuple(each.me for each in rules)
        self.chronicle = Chronicle()
        self.referees = Referees(self, rules)
        self.machines = {each.me: SimulatedMachine(self, each) for each in rules}
        self.network = Network(self)
        self.files = FileServer(self)
        self.replicas: ReplicatedPool | None = None  # Set by `replication.replicate`.

    def at(self, when: int, work: Callable[..., None], *args: Any) -> None:
        self._count += 1
        heapq.heappush(self._queue, (when, self._count, work, args))

    def run_until(self, when: int) -> None:
        """Let everything happen that is due until then. Raises BrokenPromise."""
        queue, pop = self._queue, heapq.heappop
        while queue and queue[0][0] <= when:
            self.now, _, work, args = pop(queue)
            work(*args)
        self.now = when
        self.referees.look()

    def run_for(self, length_ms: int) -> None:
        self.run_until(self.now + length_ms)

    def say(self, who: str, what: str) -> None:
        """Add a line to the log."""
        self.log.append(self._line(who, what))
        if self.tell is not None:
            self.tell(self.log[-1])

    def say_verbose(self, who: str, what: str) -> None:
        """Pass a line to `tell` without adding it to the log."""
        if self.tell is not None:
            self.tell(self._line(who, what))

    def _line(self, who: str, what: str) -> str:
        return f"{self.now / 1000:8.3f}s  {who:<4} {what}"

    def cut(self, links: Iterable[Link]) -> None:
        """Cut these links, each in one direction."""
        new = list(links)
        self.say("", "cut: " + ", ".join(f"{source}->{to}" for source, to in new))
        self.network.cut(new)

    def heal(self) -> None:
        self.say("", "all links are whole")
        self.network.heal()

    def digest(self) -> str:
        """Return a hash of the log, the step counts and the state of the dice."""
        said = hashlib.sha256("\n".join(self.log).encode())
        said.update(repr((self.now, self.steps, self._count, self.dice.getstate())).encode())
        return said.hexdigest()

    def leaders(self) -> list[Name]:
        """The members whose daemon says that it leads."""
        return [name for name in self.names if self.machines[name].role is Role.LEADER]
