"""This module inspects a scheduler's threads, to tell a stuck scheduler from a slow one.

A scheduler is stuck if it is stopped by a signal, or if its threads wait for each other. A "place"
is the point in the code at which a thread waits. A place is usual if a thread was mostly found
there while the scheduler still answered, as when it waits for the next request. The threads wait
for each other if all of the following is true in several samples:

1. The scheduler uses almost no processor time.
2. Each thread waits for a lock, sleeps, or waits at a usual place. So the scheduler is not stuck if
   one thread waits at an unusual place for a disk or for the network.
3. One thread waits for a lock without a time limit, at a place that is not usual.

In any doubt, for example without the permission to inspect the threads, the scheduler is not
treated as stuck.
"""

import contextlib
import os
from collections import Counter, deque
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

SAMPLES = 3
# A scheduler that uses more processor time than this between the first and the last sample is busy.
# Timers alone use less.
BUSY_TICKS = os.sysconf("SC_CLK_TCK") // 4
# The usual places are learned from the samples after this many recent answers.
HEALTHY_SAMPLES = 12
PAGE = os.sysconf("SC_PAGE_SIZE")
TIMEOUT_ARGUMENT = 4  # The timeout is this argument of the system call futex.

# A Place says where a thread waits: the kernel's function, the system call's first argument, the
# stack pointer and the instruction pointer. Slurm's worker threads take turns at one task, so a
# Place must not tell two such threads apart. Therefore only the offset within its memory page is
# used of the argument and of the stack pointer.
Place = tuple[str | int, ...]


@dataclass(frozen=True, slots=True)
class Thread:
    """A Thread describes one thread of the scheduler, as /proc shows it.

    It says whether the thread sleeps, at which point in the code it waits, and whether that wait
    has a time limit.
    """

    state: str  # `state` is the letter that `ps` shows, such as S for a sleeping thread.
    waits_in: str  # The thread waits in this function of the kernel.
    place: Place
    has_timeout: bool


@dataclass(frozen=True, slots=True)
class Sample:
    """A Sample holds the processor time and the threads of a process at one moment."""

    ticks: int  # This is the processor time of the whole process, in clock ticks.
    threads: tuple[Thread, ...]


def take_sample(pid: int) -> Sample:
    """Read a process's processor time and threads from /proc. Raises OSError if it is gone."""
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
    """A ThreadWatch samples the threads of one scheduler process,
    to find out whether it is stuck.
    """

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self._healthy: deque[set[Place]] = deque(maxlen=HEALTHY_SAMPLES)
        self._usual: set[Place] = set()
        self._samples: list[Sample] = []  # These were taken since the scheduler last answered.

    def note_answer(self) -> None:
        """Record where the scheduler's threads wait while it is healthy.
        Call this just after an answer.

        Raises OSError if the process is gone.
        """
        self._samples = []
        self._healthy.append({thread.place for thread in take_sample(self.pid).threads})
        counts = Counter(place for places in self._healthy for place in places)
        self._usual = {place for place, count in counts.items() if 2 * count >= len(self._healthy)}

    def why_stuck(self) -> str:
        """Take another sample of the scheduler's threads, and return why the scheduler is stuck.

        Return "" if the scheduler may still answer, or if there are too few samples to tell. Raises
        OSError if the process is gone.
        """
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
        """Return the points in the code at which threads in `sample` wait for a lock without a time
        limit.

        A point is left out if threads usually waited there while the scheduler still answered.
        """
        waiting = (one for one in sample.threads if "futex" in one.waits_in and not one.has_timeout)
        return {thread.place for thread in waiting} - self._usual
