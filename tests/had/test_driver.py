"""The driver's order of events, its timers and its writes to disk, with a scripted core."""

import asyncio
import socket
import time
from collections.abc import Callable
from dataclasses import dataclass, field

import pytest

from hadelect.core import effects
from hadelect.core.effects import Record
from hadelect.core.events import Event, Handover, Persisted, PersistFailed, Received, Tick
from hadelect.core.frozen import replace
from hadelect.core.messages import Probe, Withdraw
from hadelect.core.state import Decision, State
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import Arbitration, Identity, Millis, Name, Role, Rules, Term
from hadelect.had.driver import Driver, Observer, World
from hadelect.system.clock import boottime_ms
from tests.support.waiting import async_wait_until

A, B = Name("a:1"), Name("b:1")
RULES = Rules(A, Identity("p", (A, B), (), Arbitration.NONE, "N"))
FAR = Millis(10**12)
MESSAGE = Received(B, Withdraw(Term(1)))


def state(now: Millis) -> State:
    return State(
        now=now,
        role=Role.PRE,
        since=now,
        record=Record(),
        durable=0,
        started_without_record=False,
        embargo_until=Millis(0),
        report_due=now,
        patience_until=now,
        started_at=now,
        peers=(),
    )


@dataclass
class ScriptedCore:
    """A core that does what the test says, and remembers what it was asked."""

    answers: Callable[[Event], tuple[effects.Effect, ...]] = lambda _: ()
    wake: Millis = FAR
    events: list[Event] = field(default_factory=list)

    def boot(self, rules: Rules, found: Record | None, same_boot: bool, now: Millis, /) -> Decision:
        return Decision(state(now))

    def step(self, rules: Rules, before: State, event: Event, now: Millis, /) -> Decision:
        self.events.append(event)
        if isinstance(event, Tick):
            self.wake = FAR
        return Decision(replace(before, now=now), self.answers(event))

    def wake_at(self, rules: Rules, now: State, /) -> Millis:
        return self.wake


@dataclass
class RecordingWorld(Observer):
    """Records all effects. A write ends only when the test calls its callback in `written`."""

    done: list[object] = field(default_factory=list)
    written: list[tuple[int, Callable[[int, str], None]]] = field(default_factory=list)

    def send(self, *told: object) -> None:
        self.done.append(told if len(told) > 1 else told[0])

    def refresh(self, name: Name) -> None:
        self.done.append(("refresh", name))

    def persist(self, record: Record, written: Callable[[int, str], None]) -> None:
        self.written.append((record.serial, written))

    def start(self, effect: effects.Start) -> None:
        self.done.append(effect)

    extend = stop = change_term = start

    def emit(self, effect: effects.Emit, operator: str) -> None:
        self.done.append((effect.because, operator))


class Clock:
    """Stands still until the test sets `now` to None, and then follows the real clock."""

    def __init__(self) -> None:
        self.now: Millis | None = boottime_ms()

    def __call__(self) -> Millis:
        return boottime_ms() if self.now is None else self.now


def booted(
    core: ScriptedCore,
    crashed: Callable[[], None] = lambda: None,
    clock: Callable[[], Millis] = boottime_ms,
) -> tuple[Driver, RecordingWorld]:
    world = RecordingWorld()
    driver = Driver(RULES, core, crashed, clock)
    # RecordingWorld stands in for every part of World.
    driver.boot(World(world, world, world, world, (world,)), None, same_boot=False)  # type: ignore[arg-type]
    return driver, world


async def test_effects_are_carried_out_before_hear_returns() -> None:
    core = ScriptedCore(
        lambda _: (effects.Send(B, Withdraw(Term(7))), effects.EndLeadership(Term(1), True, "why"))
    )
    driver, world = booted(core)
    driver.hear(MESSAGE)
    assert world.done == [(B, Withdraw(Term(7))), effects.EndLeadership(Term(1), True, "why")]


async def test_an_event_is_logged_right_after_the_messages_are_sent() -> None:
    told = effects.Emit(Role.LEADER, Term(1), logged(Kind.RESIGNED, because="leads"))
    driver, world = booted(ScriptedCore(lambda _: (told, effects.Send(B, Withdraw(Term(7))))))
    driver.hear(MESSAGE)
    asyncio.get_running_loop().call_soon(world.done.append, "a later callback")
    await asyncio.sleep(0)
    assert world.done == [(B, Withdraw(Term(7))), ("leads", ""), "a later callback"]


async def test_an_event_is_logged_before_a_crash_in_another_effect_ends_the_process() -> None:
    told = effects.Emit(Role.LEADER, Term(1), logged(Kind.RESIGNED, because="leads"))
    driver, world = booted(
        ScriptedCore(lambda _: (told, effects.Start(Term(1), FAR))),
        lambda: world.done.append("crashed"),
    )
    world.start = lambda _: 1 / 0  # type: ignore[method-assign, assignment]
    with pytest.raises(ZeroDivisionError):
        driver.hear(MESSAGE)
    assert world.done == [("leads", ""), "crashed"]


async def test_an_event_during_a_step_comes_after_it() -> None:
    core = ScriptedCore()
    driver, world = booted(core)
    second = Received(B, Withdraw(Term(2)))
    sent_before_step = []

    def answers(_: Event) -> tuple[effects.Effect, ...]:
        sent_before_step.append(len(world.done))
        return effects.Start(Term(1), FAR), effects.Send(B, Withdraw(Term(9)))

    core.answers = answers
    world.start = lambda _: driver.hear(second) if len(core.events) == 1 else None  # type: ignore[method-assign, assignment]
    driver.hear(MESSAGE)
    assert core.events == [MESSAGE, second]
    assert sent_before_step == [0, 1]
    assert len(world.done) == 2


async def test_a_message_that_depends_on_a_write_is_sent_only_after_it_succeeds() -> None:
    said = effects.Send(B, Withdraw(Term(3)))
    core = ScriptedCore(lambda _: ())
    driver, world = booted(core)
    for serial in (1, 2):
        core.answers = lambda _, serial=serial: (effects.Persist(Record(serial=serial), (said,)),)  # type: ignore[misc]
        driver.hear(MESSAGE)
    core.answers = lambda _: ()
    assert world.done == []
    (first, written), (second, _) = world.written
    written(first, "")
    await async_wait_until(lambda: core.events[-1] == Persisted(1))
    assert world.done == [(B, Withdraw(Term(3)))]
    written(second, "no space left")
    await async_wait_until(lambda: core.events[-1] == PersistFailed(2, "no space left"))
    assert len(world.done) == 1


async def test_a_disk_that_hangs_is_a_failed_write_until_it_returns() -> None:
    core = ScriptedCore(lambda _: ())
    driver, world = booted(core)
    core.answers = lambda _: (
        effects.Persist(Record(serial=5), (effects.Send(B, Withdraw(Term(3))),)),
    )
    driver.hear(MESSAGE)
    core.answers = lambda _: ()
    driver.disk_hangs("4 s")
    driver.disk_hangs("5 s")
    assert core.events[1:] == [PersistFailed(5, "4 s")]
    world.written[0][1](5, "")
    await async_wait_until(lambda: core.events[-1] == Persisted(5))
    assert world.done == []


async def test_a_tick_carries_when_it_was_due() -> None:
    core, clock = ScriptedCore(), Clock()
    driver, _ = booted(core, clock=clock)
    due = core.wake = Millis(clock() + 30)
    driver.hear(MESSAGE)
    clock.now = None
    await async_wait_until(lambda: len(core.events) == 2)
    assert core.events[1] == Tick(due)


async def test_a_wake_time_in_the_past_gives_a_tick_that_is_due_now() -> None:
    """A tick with the old time would look like a stall of the process."""
    core = ScriptedCore()
    driver, _ = booted(core)
    core.wake = Millis(5)
    before = boottime_ms()
    driver.hear(MESSAGE)
    await async_wait_until(lambda: len(core.events) == 2)
    tick = core.events[1]
    assert isinstance(tick, Tick)
    assert before <= tick.due <= boottime_ms()


async def test_after_a_stall_waiting_input_is_read_before_the_tick() -> None:
    core, clock = ScriptedCore(), Clock()
    driver, _ = booted(core, clock=clock)
    due = core.wake = Millis(clock() + 10)
    driver.hear(MESSAGE)
    clock.now = None
    loop = asyncio.get_running_loop()
    ours, theirs = socket.socketpair()

    def read() -> None:
        ours.recv(1)
        driver.hear(MESSAGE)

    loop.add_reader(ours, read)
    theirs.send(b"x")
    time.sleep(0.2)  # The event loop stalls.
    await async_wait_until(lambda: any(isinstance(event, Tick) for event in core.events))
    loop.remove_reader(ours)
    ours.close()
    theirs.close()
    assert core.events == [MESSAGE, MESSAGE, Tick(due)]


async def test_a_probe_also_refreshes_the_connection() -> None:
    core = ScriptedCore(lambda _: (effects.SendDatagram(B, Probe(Term(1), Millis(2))),))
    driver, world = booted(core)
    driver.hear(MESSAGE)
    assert world.done == [effects.SendDatagram(B, Probe(Term(1), Millis(2))), ("refresh", B)]


async def test_a_command_is_answered_and_its_operator_named() -> None:
    core = ScriptedCore()
    driver, world = booted(core)

    def answers(event: Event) -> tuple[effects.Effect, ...]:
        assert isinstance(event, Handover)
        told = effects.Emit(Role.LEADER, Term(1), logged(Kind.RESIGNED, because="moves"))
        return (told, effects.Answer(event.id, ok=True, text="moved"))

    core.answers = answers
    answer = await driver.ask(lambda number: Handover(number, B, "upgrade"), "ann")
    assert (answer.ok, answer.text) == (True, "moved")
    await asyncio.sleep(0)  # The event is logged in the next turn of the loop.
    assert world.done == [("moves", "ann")]


async def test_an_exception_in_the_core_is_raised_and_reported_as_a_crash() -> None:
    crashes: list[str] = []

    def answers(event: Event) -> tuple[effects.Effect, ...]:
        raise ZeroDivisionError

    driver, _ = booted(ScriptedCore(answers), lambda: crashes.append("crashed"))
    with pytest.raises(ZeroDivisionError):
        driver.hear(MESSAGE)
    assert crashes == ["crashed"]


async def test_quit_ends_the_driver() -> None:
    core = ScriptedCore(lambda _: (effects.Quit(0),))
    driver, _ = booted(core)
    driver.hear(MESSAGE)
    assert driver.ended.result() == 0
