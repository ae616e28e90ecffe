"""The daemon's main loop: it takes an event, lets the core decide, and carries out the effects.

Only this file replaces the core's state.

1. Events are handled in the order in which they arrive. All effects of one event are carried out
   before the next event, in the same turn of the event loop. The log, the history and the metrics
   get the core's reports in the next turn, so that messages to peers are sent first.
2. The core has one timer. A Tick carries the time at which it was due. If the timer fires late, the
   driver first reads the sockets once, for READ_FIRST seconds. A message from a peer that seems
   silent may be waiting there.
3. An exception in this file is a bug of hadelect, and makes the daemon exit. That is safe, because
   the supervisor then kills the scheduler.
"""

import asyncio
import contextlib
import dataclasses
from collections import deque
from collections.abc import Callable, Sequence
from typing import Protocol

from hadelect.core import effects
from hadelect.core.effects import Record, carry_out
from hadelect.core.events import Event, Order, Persisted, PersistFailed, Reloaded, Shutdown, Tick
from hadelect.core.frozen import frozen_struct
from hadelect.core.membership.pool_config import rules_in_force
from hadelect.core.messages import Message, Probe
from hadelect.core.state import Decision, State
from hadelect.core.vocabulary import OF_STATE, Millis, Name, Rules
from hadelect.system.clock import boottime_ms

READ_FIRST = 0.010  # Before a late Tick, the driver reads the sockets for this many seconds.


class Core(Protocol):
    """The maker of a member's decisions: `hadelect.core.member`, except in some tests."""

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
    """Writes the member's record to disk in the background.

    `persist` returns at once. After the write, its callback gets the record's serial number and an
    error text, which is "" after a success.
    """

    def persist(self, record: Record, written: Callable[[int, str], None]) -> None: ...


class SupervisorPort(Protocol):
    """Starts and stops the scheduler for the core, and answers with events."""

    def start(self, effect: effects.Start) -> None: ...
    def extend(self, effect: effects.Extend) -> None: ...
    def stop(self, effect: effects.EndLeadership) -> None: ...
    def change_term(self, effect: effects.ChangeTerm) -> None: ...
    def end(self, effect: effects.EndRun) -> None: ...
    @property
    def actions(self) -> ActionPort: ...


class ActionPort(Protocol):
    """Runs the core's actions, and reports the end of each as ActionFinished.

    An action is a hook, a probe, the fence command or a request to the replication daemon.
    """

    def run(self, effect: effects.Run) -> None: ...
    def cancel(self, effect: effects.Cancel) -> None: ...


class Observer:
    """Follows the core's events and decisions. A subclass overrides the methods that it needs."""

    def booted(
        self, rules: Rules, found: Record | None, decision: Decision, *, same_boot: bool
    ) -> None:
        """See the core's first decision, before its effects are carried out.

        `found` and `same_boot` are as in `Driver.boot`.
        """

    def hears(self, rules: Rules, state: State, event: Event, now: Millis) -> None:
        """See each event, and the core's state, before the core gets that event."""

    def decided(self, event: Event, decision: Decision) -> None:
        """Act on the core's decision about `event`, before its effects are carried out."""

    def emit(self, effect: effects.Emit, operator: str) -> None:
        """Take a report of the core. `operator` is the user whose command caused it, or ""."""

    def stepped(self, old: State, new: State) -> None:
        """See the core's states before and after each event, once its effects are carried out."""

    def late(self, seconds: float) -> None:
        """Act each time the core's timer fires, before the core gets its Tick.

        `seconds` is how long after its due time the timer has fired, and may be 0.
        """


@frozen_struct
class World:
    peers: PeerPort
    datagrams: DatagramPort
    store: StorePort
    supervisor: SupervisorPort
    observers: Sequence[Observer] = ()
    replication: ActionPort | None = None
    # If set, this port gets the hooks and probes instead of `supervisor.actions`.
    actions: ActionPort | None = None


@dataclasses.dataclass(slots=True)
class Waiting:
    """An operator's command that the core has not answered yet."""

    answer: asyncio.Future[effects.Answer]
    operator: str


class Driver:
    """Feeds events to the core, holds its state, and implements its `EffectHandler`."""

    def __init__(
        self,
        rules: Rules,
        core: Core,
        crashed: Callable[[], None],
        clock: Callable[[], Millis] = boottime_ms,
    ) -> None:
        """Create a driver inside a running event loop.

        `crashed` is called when a step or an effect has raised an exception.
        It must exit the process.
        """
        # `own` has the rules from this member's hadelect.conf. `rules` is `own` with the lists of
        # members and the lease that the pool has agreed on.
        self.own = self.rules = rules
        # Called when `rules` change.
        self.follow: Callable[[Rules], None] | None = None
        self._core = core
        self._crashed = crashed
        self._clock = clock
        self._loop = asyncio.get_running_loop()
        self._inbox: deque[Event] = deque()
        self._busy = False
        self._state: State | None = None
        self._world: World  # Set by `boot`.
        self._timer: asyncio.TimerHandle | None = None
        # The time that `wake_at` last returned, and when the timer is due. They differ only if
        # that time had already passed when the timer was set.
        self._asked = self._due = Millis(0)
        self._reading_first = False
        self._sends_after_write: dict[int, tuple[effects.Send, ...]] = {}
        self._commands: dict[int, Waiting] = {}
        # The user whose reload the core is handling, if any.
        self._reload_operator = ""
        self._unreported: list[tuple[effects.Emit, str]] = []
        self._next_command = 1
        self._waiters: list[tuple[Callable[[State], bool], asyncio.Future[State]]] = []
        self.ended: asyncio.Future[int] = self._loop.create_future()

    @property
    def state(self) -> State:
        """Return the core's present state. The state is immutable, so any thread may read it."""
        assert self._state is not None
        return self._state

    @property
    def now(self) -> Millis:
        return self._clock()

    # --- Events for the core ---

    def boot(self, world: World, found: Record | None, *, same_boot: bool) -> None:
        """Start the core, and then handle the events that have arrived before.

        `found` is the record from the disk. `same_boot` says that it is the newest record that was
        written since this machine booted.
        """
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
        """Let the core handle an event: at once, or right after the step that is running."""
        self._inbox.append(event)
        if not self._busy and self._state is not None:
            self._drain()

    def reloaded(self, event: Reloaded, operator: str) -> None:
        """Pass a reloaded configuration to the core. The history will name the user `operator`."""
        self._reload_operator = operator
        self.hear(event)
        self._reload_operator = ""

    async def ask(self, command: Callable[[int], Order], operator: str) -> effects.Answer:
        """Pass an operator's command to the core, and return the core's answer.

        `command` is called with a new id, and must return the command's event with that id, as in
        `lambda number: Retry(number, because)`. `operator` is the user's name, for the history.
        """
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
        """Return the core's state as soon as it meets `condition`, which may be at once."""
        if condition(self.state):
            return self.state
        found: asyncio.Future[State] = self._loop.create_future()
        waiter = (condition, found)
        self._waiters.append(waiter)
        try:
            return await found
        finally:
            self._waiters.remove(waiter)

    def shut_down(self, because: str, *, is_urgent: bool = False) -> None:
        self.hear(Shutdown(because, is_urgent))

    def disk_hangs(self, because: str) -> None:
        """Tell the core that the write of its record has failed, because the disk does not answer.

        The messages that were to be sent after that write are dropped.
        """
        if self._sends_after_write:
            newest = max(self._sends_after_write)
            self._sends_after_write.clear()
            self.hear(PersistFailed(newest, because))

    def _drain(self) -> None:
        """Let the core handle all queued events, and then set the timer for its next wake-up."""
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
        """Update `self.rules` with the members and the lease that the pool has agreed on.

        Call this before the core's effects are carried out, because these may name new members.
        """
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
        """Make the daemon exit if an exception has interrupted the handling of an event.

        Call this in a `finally` block: `_busy` is then still set only after an exception.
        """
        if self._busy:
            self._report()
            self._crashed()

    # --- The timer ---

    def _arm(self) -> None:
        """Set the timer to the time at which the core next wants to be woken.

        If that time has not changed, leave the timer and its due time as they are.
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
        if late < 0:  # The event loop's clock rounds differently from the core's clock.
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

    # --- The core's effects (EffectHandler) ---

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
        actions.cancel(effect)  # Only the port that runs this action reacts.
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

    # --- The disk's answers ---

    def _written_elsewhere(self, serial: int, failed: str) -> None:
        """Tell the event loop, from the thread that writes the record, that a write has ended."""
        with contextlib.suppress(RuntimeError):  # The loop is closed: nobody waits for the answer.
            self._loop.call_soon_threadsafe(self._written, serial, failed)

    def _written(self, serial: int, failed: str) -> None:
        """Send the messages that waited for the write, and tell the core that the write has ended.

        If `failed` gives a reason, the write has failed, and these messages are dropped.
        """
        then = self._sends_after_write.pop(serial, ())
        if failed:
            self.hear(PersistFailed(serial, failed))
            return
        carry_out(then, self)
        self.hear(Persisted(serial))


# --- The pulse: regular checks, which also prove that the event loop runs ---
#
# The checks run when the core's timer fires, because waking an idle machine costs more than the
# checks do. The pulse's own timer fires only if the core sleeps for too long.

SECONDS = 1.0
DEAD_AFTER = 3.0  # After this many seconds without a pulse, the event loop is taken to be stuck.
# The pulse's own timer fires this many intervals after the last checks.
PATIENCE = 1.25


class Pulse(Observer):
    """Calls the function `look` at regular intervals on the event loop.

    Create it inside a running event loop.
    """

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
        """Return whether the last pulse was within DEAD_AFTER seconds. Any thread may call this."""
        return self._loop.time() - self._at < DEAD_AFTER

    def beat(self) -> None:
        """Have the event loop run the regular checks now, and set the timer for their next run."""
        self.stop()
        now = self._loop.time()
        if self._timer is not None and now - self._at >= DEAD_AFTER:
            self._warn(
                f"this daemon did not run for {now - self._at:.1f} s: it was frozen, or its"
                " machine is too busy"
            )
        self._at = now
        self._timer = self._loop.call_later(PATIENCE * self._seconds, self.beat)
        self._loop.call_soon(self._look)  # So the checks run after the core has handled its Tick.

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def late(self, seconds: float) -> None:
        """Start the regular checks if they are due, while the process is awake anyway."""
        if self._loop.time() - self._at >= self._seconds:
            self.beat()
