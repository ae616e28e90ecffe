"""The replication daemon's main loop, which feeds events to the policy and carries out effects."""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, Protocol

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.replication import effects, lag
from hadelect.core.replication.effects import Decided, carry_out
from hadelect.core.replication.events import Accept, AskRestore, Event, Found, Tick
from hadelect.core.replication.orders import Outlook
from hadelect.core.replication.state import ReplicationRules
from hadelect.core.replication.versions import Replica
from hadelect.core.vocabulary import Millis
from hadelect.replication.daemon.comparison_task import ComparisonTask
from hadelect.replication.daemon.file_work import FileWork
from hadelect.replication.daemon.local_had import LocalHad
from hadelect.replication.network.peers import Peers
from hadelect.replication.store.json_files import NoteFile
from hadelect.system.clock import boottime_ms

# Events are handled in the order in which they came. The effects of one event are carried out
# before the next event is handled.


class Core(Protocol):
    """The interface of the module core/replication/policy.py. Tests may use a simpler policy."""

    def boot(self, rules: ReplicationRules, found: Found, now: Millis, /) -> Decided: ...
    def step(
        self, rules: ReplicationRules, state: Any, event: Event, now: Millis, /
    ) -> Decided: ...
    def wake_at(self, rules: ReplicationRules, state: Any, /) -> Millis: ...
    def outlook(self, state: Any, /) -> Outlook: ...
    def lag_at(self, rules: ReplicationRules, state: Any, now: Millis, /) -> Millis: ...


@frozen_struct
class World:
    """The parts of the daemon that carry out the effects."""

    files: FileWork
    peers: Peers
    local: LocalHad
    note_file: NoteFile
    emit: Callable[[effects.Emit], None]
    late: Callable[[float], None]
    comparison: ComparisonTask


class Driver:
    """The main loop. Create it inside a running event loop."""

    def __init__(
        self,
        rules: ReplicationRules,
        core: Core,
        crashed: Callable[[], None],
    ) -> None:
        """`crashed` must end the process. It is called if the policy or an effect raises."""
        self.rules = rules
        self._core = core
        self._crashed = crashed
        self._loop = asyncio.get_running_loop()
        self._inbox: deque[Event] = deque()
        self._busy = False
        self._state: Any = None
        self._world: World | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._commands: dict[int, asyncio.Future[effects.Answer]] = {}
        self._next_command = 1
        self._reported = Replica()
        self._booted_at = 0

    @property
    def replica(self) -> Replica:
        """Return the last report to HAD, with the present lag. Any thread may call this."""
        if self._state is None:
            return self._reported
        return replace(
            self._reported, lag_ms=self._core.lag_at(self.rules, self._state, boottime_ms())
        )

    @property
    def age_ms(self) -> Millis:
        """Return how long ago the local copy was last known to have all writes of the pool."""
        return lag.age_ms(replace(self._state, now=boottime_ms()))

    @property
    def outlook(self) -> Outlook:
        return Outlook(saves_files=True) if self._state is None else self._core.outlook(self._state)

    @property
    def awaits_first_version(self) -> bool:
        """Return whether this leader has yet to record the writes from before `boot`."""
        return self.outlook.awaits_version and self.age_ms > boottime_ms() - self._booted_at

    # --- Events ---

    def boot(self, world: World, found: Found) -> None:
        """Build the policy's first state, and then handle the events that were submitted so far."""
        self._world, self._booted_at = world, boottime_ms()
        with self._guard():
            self._busy = True
            decided = self._core.boot(self.rules, found, boottime_ms())
            self._state = decided.state
            carry_out(decided.effects, self)
            self._busy = False
        self._drain()

    def submit(self, event: Event) -> None:
        """Handle the event now, or queue it before `boot` and while another event is handled."""
        self._inbox.append(event)
        if not self._busy and self._world is not None:
            self._drain()

    async def ask(self, command: Callable[[int], Accept | AskRestore]) -> effects.Answer:
        """Submit the event that `command` builds from a new id, and wait for the answer."""
        number = self._next_command
        self._next_command += 1
        answer: asyncio.Future[effects.Answer] = self._loop.create_future()
        self._commands[number] = answer
        self.submit(command(number))
        try:
            return await answer
        finally:
            self._commands.pop(number, None)

    def _drain(self) -> None:
        with self._guard():
            self._busy = True
            while self._inbox:
                event = self._inbox.popleft()
                decided = self._core.step(self.rules, self._state, event, boottime_ms())
                self._state = decided.state
                carry_out(decided.effects, self)
            self._busy = False
            self._arm()

    @contextlib.contextmanager
    def _guard(self) -> Iterator[None]:
        sound = False
        try:
            yield
            sound = True
        finally:
            if not sound:
                self._crashed()

    # --- The timer ---

    def _arm(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        wait = self._core.wake_at(self.rules, self._state) - boottime_ms()
        due = self._loop.time() + max(0, wait) / 1000
        self._timer = self._loop.call_at(due, self._wake, due)

    def _wake(self, due: float) -> None:
        self._timer = None
        self._booted_world.late(self._loop.time() - due)
        self.submit(Tick())

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    # --- Effects ---

    @property
    def _booted_world(self) -> World:
        assert self._world is not None
        return self._world

    def begin(self, effect: effects.Work) -> None:
        self._booted_world.files.begin(effect)

    def cancel(self, effect: effects.Cancel) -> None:
        self._booted_world.files.cancel(effect)

    def compare(self, effect: effects.CompareInBackground) -> None:
        self._booted_world.comparison.ask(is_written=effect.is_written)

    def announce(self, effect: effects.Announce) -> None:
        self._booted_world.peers.announce(effect.to, effect.advert)

    def report(self, effect: effects.ReportToHad) -> None:
        self._reported = effect.replica
        self._booted_world.local.report(effect.replica)

    def action_done(self, effect: effects.ActionDone) -> None:
        self._booted_world.local.action_done(effect)

    def waive(self, _: effects.Waive) -> None:
        self._booted_world.files.waive()

    def answer(self, effect: effects.Answer) -> None:
        waiting = self._commands.get(effect.id)
        if waiting is not None and not waiting.done():
            waiting.set_result(effect)

    def persist(self, effect: effects.Persist) -> None:
        self._booted_world.files.persist(effect.provenance)

    def note(self, effect: effects.Note) -> None:
        self._booted_world.note_file.keep(effect)

    def emit(self, effect: effects.Emit) -> None:
        self._booted_world.emit(effect)
