"""Tells a scheduler that will never answer again from one that is only slow, by its threads.

A scheduler is stuck if it is stopped by a signal, or if its threads wait for each other. For the
second case, all of this must hold in several looks:

1. It uses almost no processor time.
2. Each thread waits for a lock, sleeps, or waits at a usual place. A place is usual if a thread was
   mostly found there while the scheduler answered, as where it waits for the next request. So a
   thread that waits for a disk or for the network excuses the whole scheduler.
3. One thread waits for a lock without a time limit, at a place that is not usual.

In any doubt, such as without the right to look, the scheduler is not stuck.
"""

import contextlib
import os
from collections import Counter, deque
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

SAMPLES = 3
BUSY_TICKS = os.sysconf("SC_CLK_TCK") // 4  # Timers alone use less between the first and last look.
HEALTHY_SAMPLES = 12  # The usual places are taken from the looks after so many answers.
PAGE = os.sysconf("SC_PAGE_SIZE")
TIMEOUT_ARGUMENT = 4  # Of the system call futex.

# A place is the kernel's function, the call's first argument, the stack pointer and the instruction
# pointer. Slurm's workers take turns at one job, so nothing in a place tells two threads apart:
# an address counts only by its offset in its page.
Place = tuple[str | int, ...]


@dataclass(frozen=True, slots=True)
class Thread:
    state: str  # The letter of `ps`.
    waits_in: str  # The function of the kernel.
    place: Place
    has_timeout: bool


@dataclass(frozen=True, slots=True)
class Sample:
    ticks: int  # The processor time of the whole process.
    threads: tuple[Thread, ...]


def take_sample(pid: int) -> Sample:
    """Raises OSError if the process is gone."""
    threads = []
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            threads.append(_thread(task))
    fields = _stat(Path(f"/proc/{pid}"))
    return Sample(int(fields[11]) + int(fields[12]), tuple(threads))


def _stat(directory: Path) -> list[str]:
    return (directory / "stat").read_text(errors="replace").rpartition(")")[2].split()


def _thread(task: Path) -> Thread:
    state = _stat(task)[0]
    try:
        waits_in, call = (task / "wchan").read_text(), (task / "syscall").read_text().split()
    except PermissionError:
        waits_in, call = "", []
    has_timeout = call[TIMEOUT_ARGUMENT : TIMEOUT_ARGUMENT + 1] != ["0x0"]
    word = 8 if "futex" in waits_in else 1  # A condition variable waits on either half of a word.
    offsets = [int(address, 16) % PAGE // word for address in (*call[1:2], *call[-2:-1])]
    return Thread(state, waits_in, (waits_in, *offsets, *call[-1:]), has_timeout)


class ThreadWatch:
    """The looks at one process."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self._healthy: deque[set[Place]] = deque(maxlen=HEALTHY_SAMPLES)
        self._usual: set[Place] = set()
        self._samples: list[Sample] = []  # These were taken since it last answered.

    def note_answer(self) -> None:
        """Note where the threads wait just after an answer. Raises OSError."""
        self._samples = []
        self._healthy.append({thread.place for thread in take_sample(self.pid).threads})
        counts = Counter(place for places in self._healthy for place in places)
        self._usual = {place for place, count in counts.items() if 2 * count >= len(self._healthy)}

    def why_stuck(self) -> str:
        """Look once more. Return why it will never answer, or "" if it may. Raises OSError."""
        samples = self._samples = [*self._samples[1 - SAMPLES :], take_sample(self.pid)]
        if len(samples) < SAMPLES or not all(sample.threads for sample in samples):
            return ""
        if all(thread.state == "T" for sample in samples for thread in sample.threads):
            return "it is stopped by a signal"
        return "all its threads wait for each other" if self._is_deadlocked(samples) else ""

    def _is_deadlocked(self, samples: Sequence[Sample]) -> bool:
        if not self._usual or samples[-1].ticks - samples[0].ticks > BUSY_TICKS:
            return False
        if not all(self._is_idle(thread) for sample in samples for thread in sample.threads):
            return False
        return bool(set.intersection(*map(self._blocked, samples)))

    def _is_idle(self, thread: Thread) -> bool:
        is_inside = "futex" in thread.waits_in or "sleep" in thread.waits_in
        return thread.state == "S" and (is_inside or thread.place in self._usual)

    def _blocked(self, sample: Sample) -> set[Place]:
        waiting = (one for one in sample.threads if "futex" in one.waits_in and not one.has_timeout)
        return {thread.place for thread in waiting} - self._usual
