"""Watches from outside on which machines a scheduler runs."""

import contextlib
import struct
import threading
import time
from collections.abc import Callable, Iterator, Sequence

from tests.real.machines import Machine
from tests.support.waiting import wait_until

LOOK_SECONDS = 0.02
RECORD = struct.Struct("48x16s")  # A struct acct_v3, of which we need only the command's name.


@contextlib.contextmanager
def repeated(work: Callable[[], object], seconds: float) -> Iterator[None]:
    """Call `work` in a thread during the block, with pauses. An exception fails the story."""
    over = threading.Event()

    def loop() -> None:
        while not over.wait(seconds):
            work()

    thread = threading.Thread(target=loop)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()


class Exits:
    """Reads the kernel's process accounting, which shows even a run that polling would miss."""

    def __init__(self, machines: Sequence[Machine], program: str) -> None:
        self._name = program[:15].encode()
        self._read = {one: one.exits.stat().st_size // RECORD.size for one in machines}

    def since_last_call(self) -> list[Machine]:
        """Return the machines on which a process of the program has ended."""
        return [machine for machine in self._read if self._name in self._new_names(machine)]

    def _new_names(self, machine: Machine) -> set[bytes]:
        with machine.exits.open("rb") as file:
            file.seek(self._read[machine] * RECORD.size)
            new = file.read()
        count = len(new) // RECORD.size
        self._read[machine] += count
        return {name.split(b"\0")[0] for (name,) in RECORD.iter_unpack(new[: count * RECORD.size])}


class Schedulers:
    def __init__(self, machines: Sequence[Machine], program: str) -> None:
        self.machines, self.program = machines, program
        self.overlaps: list[str] = []

    def pids_on(self, machine: Machine) -> list[int]:
        return machine.pids_of(self.program)

    def running(self) -> list[Machine]:
        return [machine for machine in self.machines if self.pids_on(machine)]

    def look(self) -> None:
        """Note an overlap. The first machine is checked again, because a move may be under way."""
        found = self.running()
        if len(found) > 1 and self.pids_on(found[0]):
            self.overlaps.append(f"{time.strftime('%X')}: {' and '.join(map(str, found))}")

    def leader(self, seconds: float = 120) -> Machine:
        """Wait until the scheduler runs, and return its machine."""
        return wait_until(self.running, seconds, lambda: f"no {self.program} runs")[0]

    def standbys(self) -> list[Machine]:
        leader = self.leader()
        return [machine for machine in self.machines if machine is not leader]

    @contextlib.contextmanager
    def gap_of_move(self, gaps: list[float]) -> Iterator[None]:
        """Append to `gaps` for how many seconds no scheduler ran during the block's move."""
        old = self.leader()
        seen: list[tuple[float, bool]] = []

        def look() -> None:
            seen.extend((time.monotonic(), machine is old) for machine in self.running())

        with repeated(look, LOOK_SECONDS / 2):
            yield
            wait_until(lambda: not seen[-1][1], 120, lambda: f"{self.program} has not moved")
        began = min(at for at, is_old in seen if not is_old)
        gaps.append(began - max(at for at, is_old in seen if is_old))

    def assert_no_overlap(self) -> None:
        assert not self.overlaps, f"two {self.program}: {self.overlaps}"
