"""The core of one member with a flight recorder, for tests that need a flight record."""

from pathlib import Path
from typing import Any

from hadelect.core import member
from hadelect.core.effects import Record
from hadelect.core.events import Event, Persisted, SupervisorReady, Tick
from hadelect.core.record import RecordLine
from hadelect.core.vocabulary import Arbitration, Identity, Millis, Name, Rules
from hadelect.had.telemetry.recorder import Flight, FlightRecorder, Ring, files_in
from tests.support.waiting import wait_until

RULES = Rules(Name("a:1"), Identity("p", (Name("a:1"),), (), Arbitration.MAJORITY, "X"))


class RecordedCore:
    def __init__(self, directory: Path, max_bytes: int = 1_000_000, core: object = member) -> None:
        self.directory = directory
        self.rules = RULES
        self.core: Any = core
        self.recorder = FlightRecorder(Ring(directory, max_bytes))
        self.now = 0
        found = Record(clean=True)
        decision = member.boot(RULES, found, True, Millis(0))
        self.recorder.booted(RULES, found, decision, same_boot=True)
        self.state = decision.state
        for event in (Persisted(1), SupervisorReady("0" * 64)):
            self.feed(event)

    def feed(self, event: Event, after: int = 0) -> None:
        self.now += after
        now = Millis(self.now)
        self.recorder.hears(self.rules, self.state, event, now)
        decision = self.core.step(self.rules, self.state, event, now)
        self.recorder.decided(event, decision)
        self.state = decision.state

    def run(self, ticks: int, every: int = 500) -> None:
        for _ in range(ticks):
            self.feed(Tick(Millis(self.now + every)), every)
            self.feed(Persisted(self.state.record.serial))

    def lines(self) -> list[RecordLine]:
        return [line for path in files_in(self.directory) for _, line in Flight(path).lines()]

    def wait_for_lines(self, count: int) -> None:
        wait_until(lambda: self.directory.exists() and len(self.lines()) >= count)
