"""The state directory of one machine: writes are in order, take their time, and may fail.

A record is found again after a crash exactly if its write had ended; a write under way when
its daemon is killed may or may not have ended.
"""

from collections import deque
from typing import TYPE_CHECKING

from hadelect.core.effects import Persist, Record

if TYPE_CHECKING:
    from tests.simulator.world.daemon import Daemon
    from tests.simulator.world.machine import SimulatedMachine

COPIES = 50  # The greatest age of a backup, in writes.


class Disk:
    def __init__(self, machine: SimulatedMachine) -> None:
        self._machine = machine
        self._record: Record | None = None
        self._written_in = 0  # The boot in which the record was written.
        self._newest = True  # The record is the last one that was written.
        self._copies: deque[tuple[Record, int]] = deque(maxlen=COPIES)  # Possible backups.
        self._free_at = 0
        self.begun = 0  # The number of the last write that has begun.
        self.last_written: dict[Daemon | None, int] = {}  # The number of each daemon's last write.
        self._replaced_after = 0  # A dead daemon's write up to this number cannot undo a restore.
        self.full = False
        self.has_refused = False  # Its last write has failed.
        self.lock = ""  # The identity of the lock that this member has stored.

    def copy_of(self, other: Disk) -> None:
        self._record, self._newest, self.lock = other.found()[0], False, other.lock

    def found(self) -> tuple[Record | None, bool]:
        """Return the record, and whether it is the newest one and was written in this boot."""
        return self._record, self._newest and self._written_in == self._machine.boot

    @property
    def is_ready(self) -> bool:
        """Return whether the disk has room, and no write is pending."""
        return not self.full and self._free_at <= self._machine.world.now

    def wipe(self) -> None:
        self._record, self.lock, self._replaced_after = None, "", self.begun
        self._machine.world.referees.forgot(self._machine.name, None)

    def restore(self, age: int) -> None:
        """Restore the record of `age` writes ago."""
        if self._copies:
            age = min(age, len(self._copies) - 1)
            self._record, self._written_in = self._copies[-1 - age]
            self._newest, self._replaced_after = self._newest and age == 0, self.begun
            self._machine.world.referees.forgot(self._machine.name, self._record)

    def recover(self) -> None:
        """Accept writes again. This may move the scheduler, because the member can now lead."""
        self.full = False
        self._machine.world.referees.causes.happened_to(self._machine.name, "can write again")

    def stall(self, until: int) -> None:
        """Delay all writes until that time."""
        self._free_at = max(self._free_at, until)

    def write(self, daemon: Daemon, effect: Persist) -> None:
        world = self._machine.world
        faults, dice = world.faults, world.dice
        length = dice.randint(*faults.disk_ms)
        if faults.disk_stall and dice.random() < faults.disk_stall:
            length += dice.randint(*faults.disk_stall_ms)
            world.counters["slow writes"] += 1
        self._free_at = max(self._free_at, world.now) + length
        self.begun += 1
        world.at(self._free_at, self._ends, self._machine.boot, daemon, effect, self.begun)

    def _ends(self, boot: int, daemon: Daemon, effect: Persist, number: int) -> None:
        machine = self._machine
        if boot != machine.boot or not machine.up:
            return
        if not daemon.alive and machine.world.dice.random() < 0.5:
            return
        if number <= self._replaced_after and not daemon.alive:
            return
        self.has_refused = self.full
        if self.full:
            daemon.run(daemon.written, effect, "No space left on device")
            return
        self._record = effect.record
        self.last_written[daemon] = number
        self._written_in = boot
        self._newest = True
        self._copies.append((effect.record, boot))
        machine.world.referees.persisted(machine.name, effect.record)
        daemon.run(daemon.written, effect, "")
