"""The one event loop: take an event, let the core decide, carry out its effects. Only this file
changes the state.

1. Events are handled in the order in which they arrive. All effects of one event are carried
   out before the next event, in the same turn of the loop. Log, history and metrics are told in
   the next turn, so that messages to peers leave first.
2. There is one timer. A Tick carries the time at which it was due. If the timer fires late, the
   driver first reads what waits in the sockets (once, for READ_FIRST seconds): a message from a
   peer that seems silent may wait there.
3. An error in this file is our own bug. It ends the daemon; the supervisor makes that safe.
"""

import asyncio
import contextlib
import dataclasses
from collections import deque
from collections.abc import Callable, Sequence
from typing import Protocol

from hadelect.core import effects
from hadelect.core.effects import Record, carry_out
from hadelect.core.events import (
    Event,
    Order,
    Persisted,
    PersistFailed,
    Reloaded,
    Shutdown,
    Tick,
)
from hadelect.core.frozen import frozen_struct
from hadelect.core.membership.pool_config import rules_in_force
from hadelect.core.messages import Message, Probe
from hadelect.core.state import Decision, State
from hadelect.core.vocabulary import OF_STATE, Millis, Name, Rules
from hadelect.runtime.clock import boottime_ms

READ_FIRST = 0.010  # Seconds to read what waits in the sockets, before a late Tick.


class Core(Protocol):
    """`hadelect.core.member`, or a smaller core in a test."""

    def boot(
        self, rules: Rules, found: Record | None, same_boot: bool, now: Millis, /
    ) -> Decision: ...
    def step(self, rules: Rules, state: State, event: Event, now: Millis, /) -> Decision: ...
    def wake_at(self, rules: Rules, state: State, /) -> Millis: ...


class PeerPort(Protocol):
    def send(self, to: Name, message: Message) -> None: ...
    def refresh(self, name: Name) -> None: ...


class DatagramPort(Protocol):
    def send(self, effect: effects.SendDatagram) -> None: ...


class StorePort(Protocol):
    def persist(self, record: Record, written: Callable[[int, str], None]) -> None: ...


class SupervisorPort(Protocol):
    """Carries out the core's effects on the scheduler; answers with events."""

    def start(self, effect: effects.Start) -> None: ...
    def extend(self, effect: effects.Extend) -> None: ...
    def stop(self, effect: effects.EndLeadership) -> None: ...
    def change_term(self, effect: effects.ChangeTerm) -> None: ...
    def end(self, effect: effects.EndRun) -> None: ...
    @property
    def actions(self) -> "ActionPort": ...


class ActionPort(Protocol):
    """Runs commands, or asks the replication daemon; answers with ActionFinished."""

    def run(self, effect: effects.Run) -> None: ...
    def cancel(self, effect: effects.Cancel) -> None: ...


class Observer:
    """Is told what the core hears and decides. A subclass overrides the methods it needs."""

    def booted(
        self, rules: Rules, found: Record | None, decision: Decision, *, same_boot: bool
    ) -> None:
        """Called at the start. `found` is the record that was on disk."""

    def hears(self, rules: Rules, state: State, event: Event, now: Millis) -> None:
        """Called before the core decides."""

    def decided(self, event: Event, decision: Decision) -> None:
        """Called before the decision is carried out."""

    def emit(self, effect: effects.Emit, operator: str) -> None:
        """Called with each report for people. `operator`: whose command caused it, or empty."""

    def stepped(self, old: State, new: State) -> None:
        """Called after every step."""

    def late(self, seconds: float) -> None:
        """Called at every wake-up of the core: `seconds` after it was due."""


@frozen_struct
class World:
    """Everything that the effects act on."""

    peers: PeerPort
    datagrams: DatagramPort
    store: StorePort
    supervisor: SupervisorPort
    observers: Sequence[Observer] = ()
    replication: ActionPort | None = None
    actions: ActionPort | None = None  # If it is there, it stands in front of the supervisor's.


@dataclasses.dataclass(slots=True)
class Waiting:
    """An operator's command that has not been answered yet."""

    answer: "asyncio.Future[effects.Answer]"
    operator: str


class Driver:
    """Carries out the core's effects: implements `EffectHandler` of hadelect.core.effects."""

    def __init__(
        self,
        rules: Rules,
        core: Core,
        crashed: Callable[[], None],
        clock: Callable[[], Millis] = boottime_ms,
    ) -> None:
        """`crashed` is called when a step or an effect has raised; it must end this process."""
        self.own = self.rules = rules  # Of the file; with what the pool agreed on.
        self.follow: Callable[[Rules], None] | None = None  # Is told when `rules` change.
        self._core = core
        self._crashed = crashed
        self._clock = clock
        self._loop = asyncio.get_running_loop()
        self._inbox: deque[Event] = deque()
        self._busy = False
        self._state: State | None = None
        self._world: World  # Set by `boot`.
        self._timer: asyncio.TimerHandle | None = None
        self._asked = self._due = Millis(0)  # wake_at's last answer; when the timer is due.
        self._reading_first = False
        self._sends_after_write: dict[int, tuple[effects.Send, ...]] = {}
        self._commands: dict[int, Waiting] = {}
        self._reload_operator = ""  # The operator who asked for the reload that is being reported.
        self._unreported: list[tuple[effects.Emit, str]] = []
        self._next_command = 1
        self._waiters: list[tuple[Callable[[State], bool], asyncio.Future[State]]] = []
        self.ended: asyncio.Future[int] = self._loop.create_future()

    @property
    def state(self) -> State:
        """A frozen snapshot; any thread may read it."""
        assert self._state is not None
        return self._state

    @property
    def now(self) -> Millis:
        return self._clock()

    # --- in ------------------------------------------------------------------------------------

    def boot(self, world: World, found: Record | None, *, same_boot: bool) -> None:
        """Start the core. Events that came earlier are handled now."""
        self._world = world
        self._busy = True
        try:
            decision = self._core.boot(self.own, found, same_boot, self._clock())
            self._state = decision.state
            self._follow_rules()
            for observer in world.observers:
                observer.booted(self.own, found, decision, same_boot=same_boot)
            carry_out(decision.effects, self)
            self._busy = False
        finally:
            self._end_if_busy()
        self._drain()

    def hear(self, event: Event) -> None:
        """Handle an event at once, or right after the step that is running."""
        self._inbox.append(event)
        if not self._busy and self._state is not None:
            self._drain()

    def reloaded(self, event: Reloaded, operator: str) -> None:
        self._reload_operator = operator
        self.hear(event)
        self._reload_operator = ""

    async def ask(self, command: Callable[[int], Order], operator: str) -> effects.Answer:
        """Pass an operator's command to the core, and return its answer."""
        number = self._next_command
        self._next_command += 1
        answer: asyncio.Future[effects.Answer] = self._loop.create_future()
        self._commands[number] = Waiting(answer, operator)
        self.hear(command(number))
        try:
            return await answer
        finally:
            self._commands.pop(number, None)

    async def until(self, condition: Callable[[State], bool]) -> State:
        """Return the first state for which `holds` is true; the present state counts too."""
        if condition(self.state):
            return self.state
        found: asyncio.Future[State] = self._loop.create_future()
        waiter = (condition, found)
        self._waiters.append(waiter)
        try:
            return await found
        finally:
            self._waiters.remove(waiter)

    def shut_down(self, because: str) -> None:
        self.hear(Shutdown(because))

    def disk_hangs(self, because: str) -> None:
        """The running write does not return: drop what waits for it, and tell the core."""
        if self._sends_after_write:
            newest = max(self._sends_after_write)
            self._sends_after_write.clear()
            self.hear(PersistFailed(newest, because))

    def _drain(self) -> None:
        self._busy = True
        try:
            while self._inbox:
                self._step(self._inbox.popleft())
            self._arm()
            self._busy = False
        finally:
            self._end_if_busy()
        if self._unreported:
            self._loop.call_soon(self._report)

    def _step(self, event: Event) -> None:
        before, now, observers = self.state, self._clock(), self._world.observers
        for observer in observers:
            observer.hears(self.own, before, event, now)
        decision = self._core.step(self.own, before, event, now)
        if isinstance(event, Reloaded):
            self.own = event.rules
        self._state = decision.state
        self._follow_rules()
        for observer in observers:
            observer.decided(event, decision)
        carry_out(decision.effects, self)
        for observer in observers:
            observer.stepped(before, decision.state)
        for condition, found in self._waiters:
            if not found.done() and condition(decision.state):
                found.set_result(decision.state)

    def _follow_rules(self) -> None:
        """Before the effects: they may name members that are new."""
        rules = rules_in_force(self.own, self.state)
        if rules is not self.rules:
            changed, self.rules = rules != self.rules, rules
            if changed and self.follow is not None:
                self.follow(rules)

    def _report(self) -> None:
        pending, self._unreported = self._unreported, []
        for effect, operator in pending:
            for observer in self._world.observers:
                observer.emit(effect, operator)

    def _end_if_busy(self) -> None:
        """If our own bug has stopped a step halfway: pass on the earlier reports, then crash."""
        if self._busy:
            self._report()
            self._crashed()

    # --- the timer -----------------------------------------------------------------------------

    def _arm(self) -> None:
        """Set the timer to the core's next wake-up.

        If that time has not changed, the timer stays, and so does the time at which it was due.
        """
        if self._reading_first or self.ended.done():
            return
        asked = self._core.wake_at(self.own, self.state)
        if self._timer is not None:
            if asked == self._asked:
                return
            self._timer.cancel()
        now = self._clock()
        self._asked, self._due = asked, Millis(max(asked, now))
        self._timer = self._loop.call_later((self._due - now) / 1000, self._wake)

    def _wake(self) -> None:
        self._timer = None
        late = self._clock() - self._due
        if late < 0:  # The loop's clock rounds differently from ours.
            self._timer = self._loop.call_later(0.001, self._wake)
            return
        if late > self.rules.stall_ms and not self._reading_first:
            self._reading_first = True
            self._timer = self._loop.call_later(READ_FIRST, self._wake)
            return
        self._reading_first = False
        for observer in self._world.observers:
            observer.late(late / 1000)
        self.hear(Tick(self._due))

    # --- out: hadelect.core.effects.EffectHandler -----------------------------------------------

    def send(self, effect: effects.Send) -> None:
        self._world.peers.send(effect.to, effect.message)

    def send_datagram(self, effect: effects.SendDatagram) -> None:
        self._world.datagrams.send(effect)
        if isinstance(effect.message, Probe):
            self._world.peers.refresh(effect.to)

    def persist(self, effect: effects.Persist) -> None:
        self._sends_after_write[effect.record.serial] = effect.then
        self._world.store.persist(effect.record, self._written_elsewhere)

    def start(self, effect: effects.Start) -> None:
        self._world.supervisor.start(effect)

    def extend(self, effect: effects.Extend) -> None:
        self._world.supervisor.extend(effect)

    def stop(self, effect: effects.EndLeadership) -> None:
        self._world.supervisor.stop(effect)

    def change_term(self, effect: effects.ChangeTerm) -> None:
        self._world.supervisor.change_term(effect)

    def end_tree(self, effect: effects.EndRun) -> None:
        self._world.supervisor.end(effect)

    def run_action(self, effect: effects.Run) -> None:
        world = self._world
        replication = world.replication if effect.action in OF_STATE else None
        (replication or world.actions or world.supervisor.actions).run(effect)

    def cancel(self, effect: effects.Cancel) -> None:
        actions = self._world.actions or self._world.supervisor.actions
        actions.cancel(effect)  # Only the one that runs this command reacts.
        if self._world.replication is not None:
            self._world.replication.cancel(effect)

    def emit(self, effect: effects.Emit) -> None:
        asked = (waiting.operator for waiting in self._commands.values() if waiting.operator)
        self._unreported.append((effect, self._reload_operator or next(asked, "")))

    def answer(self, effect: effects.Answer) -> None:
        waiting = self._commands.get(effect.id)
        if waiting is not None and not waiting.answer.done():
            waiting.answer.set_result(effect)

    def quit(self, effect: effects.Quit) -> None:
        if not self.ended.done():
            self.ended.set_result(effect.code)

    # --- the disk's answers --------------------------------------------------------------------

    def _written_elsewhere(self, serial: int, failed: str) -> None:
        """Called in the writer's thread."""
        with contextlib.suppress(RuntimeError):  # The loop is closed: nobody waits for the answer.
            self._loop.call_soon_threadsafe(self._written, serial, failed)

    def _written(self, serial: int, failed: str) -> None:
        then = self._sends_after_write.pop(serial, ())
        if failed:
            self.hear(PersistFailed(serial, failed))
            return
        carry_out(then, self)
        self.hear(Persisted(serial))


# --- The pulse: regular checks, which also prove that the loop runs ---
#
# The checks run when the core is woken anyway, as waking an idle machine costs more than the
# checks. The pulse has a timer of its own only for a core that sleeps longer.

SECONDS = 1.0
DEAD_AFTER = 3.0  # Seconds without a pulse after which the loop counts as stuck.
PATIENCE = 1.25  # Pulses without a wake-up of the core; then the pulse's own timer fires.


class Pulse(Observer):
    """Must be created inside a running loop."""

    def __init__(
        self,
        look: Callable[[], None],
        seconds: float = SECONDS,
        warn: Callable[[str], None] = lambda _: None,
    ) -> None:
        self._look = look
        self._seconds = seconds
        self._warn = warn
        self._loop = asyncio.get_running_loop()
        self._at = self._loop.time()
        self._timer: asyncio.TimerHandle | None = None

    @property
    def beats(self) -> bool:
        """Whether the loop runs. Any thread may ask."""
        return self._loop.time() - self._at < DEAD_AFTER

    def beat(self) -> None:
        """Check now, and regularly from now on. Warn if the loop did not run meanwhile."""
        self.stop()
        now = self._loop.time()
        if self._timer is not None and now - self._at >= DEAD_AFTER:
            self._warn(
                f"this daemon did not run for {now - self._at:.1f} s: it was frozen, or its"
                " machine is too busy"
            )
        self._at = now
        self._timer = self._loop.call_later(PATIENCE * self._seconds, self.beat)
        self._loop.call_soon(self._look)  # After the core has handled its Tick.

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def late(self, seconds: float) -> None:
        """The core was woken: check if a pulse is due."""
        if self._loop.time() - self._at >= self._seconds:
            self.beat()
