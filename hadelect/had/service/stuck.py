"""Inspects a scheduler's threads, for a sign of a hang that does not depend on any query.

A "place" is the point in the code at which a thread waits. A place is usual if a thread was mostly
found there while the scheduler still answered, as when it waits for the next request. In any doubt,
as without the permission to inspect the threads, there is no sign.

Places suit compiled programs, as all schedulers with a module are. In an interpreter such as
Python, one line of code can have several places, and several lines can share one.
"""

import contextlib
import os
from collections import Counter, deque
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from hadelect.system import proc

# How many samples in a row are needed for Sign.STOPPED, and for each other sign.
STOPPED_SAMPLES, SAMPLES = 3, 12
# A scheduler that uses more processor time or reads more than this in SAMPLES samples is at work.
# Timers and unanswered requests alone need less.
BUSY_TICKS, BUSY_BYTES = os.sysconf("SC_CLK_TCK"), 2**20
# A sample is taken after each answer. The usual places are learned from this many recent samples.
HEALTHY_SAMPLES = 12
PAGE = os.sysconf("SC_PAGE_SIZE")
TIMEOUT_ARGUMENT = 4  # The timeout is this argument of the system call futex.
# The system calls that wait for a lock or for a time, by their numbers.
WAITING_CALLS = {
    "x86_64": {"202": "futex", "35": "nanosleep", "230": "nanosleep"},
    "aarch64": {"98": "futex", "101": "nanosleep", "115": "nanosleep"},
}.get(os.uname().machine, {})

# The kernel's function, the system call's first argument, the stack pointer and the instruction
# pointer. Of the argument and the stack pointer, only the offset within the memory page is used.
# So Slurm's worker threads, which take turns at one task, all have the same place.
type Place = tuple[str | int, ...]


class Sign(Enum):
    STOPPED = "it is stopped by a signal"
    # Several threads wait for locks without a time limit, at places that are not usual. The others
    # sleep or are at usual places, so none waits for a disk or a server. A single thread that waits
    # for a lock is no sign: it may wait for the scheduler's event loop, which waits for a slow
    # client.
    DEADLOCKED = "its threads wait for each other"
    # Its only thread has not been at a usual place since the last answer, as in an endless loop.
    NEVER_BACK = "it has not been ready for a request since its last answer"
    # It has never answered, and does no work. It may also just be waiting for a server.
    NOT_LOADING = "it has not answered since its start, and does not load its queue"


@dataclass(frozen=True, slots=True)
class Thread:
    state: str  # The letter that `ps` shows, such as S for a sleeping thread.
    waits_in: str  # A function of the kernel.
    place: Place
    has_timeout: bool


@dataclass(frozen=True, slots=True)
class Sample:
    ticks: int  # The processor time of the whole process.
    bytes_read: int
    threads: tuple[Thread, ...]


def take_sample(pid: int) -> Sample:
    """Raises OSError if the process is gone, or may not be inspected."""
    home, threads, bytes_read = Path(f"/proc/{pid}"), [], 0
    for task in (home / "task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            threads.append(_thread(task))
    with contextlib.suppress(OSError):
        counts = dict(line.split(": ") for line in (home / "io").read_text().splitlines())
        bytes_read = int(counts["rchar"]) + int(counts["read_bytes"])
    return Sample(proc.stat(home).ticks, bytes_read, tuple(threads))


def _thread(task: Path) -> Thread:
    state = proc.stat(task).state
    try:
        waits_in, call = (task / "wchan").read_text(), (task / "syscall").read_text().split()
    except PermissionError:
        waits_in, call = "", []
    if waits_in == "0" and call:  # Before Linux 5.16, many kernels cannot name the function.
        waits_in = WAITING_CALLS.get(call[0], waits_in)
    has_timeout = call[TIMEOUT_ARGUMENT : TIMEOUT_ARGUMENT + 1] != ["0x0"]
    # A condition variable waits on either half of an 8-byte word. Both halves must give one place.
    word = 8 if "futex" in waits_in else 1
    offsets = [int(address, 16) % PAGE // word for address in (*call[1:2], *call[-2:-1])]
    return Thread(state, waits_in, (waits_in, *offsets, *call[-1:]), has_timeout)


class ThreadWatch:
    """The samples of one scheduler process."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self._healthy: deque[set[Place]] = deque(maxlen=HEALTHY_SAMPLES)
        self._usual: set[Place] = set()
        self._has_one_thread = False
        # The samples since the scheduler's last answer, and whether any had a usual place.
        self._samples: deque[Sample] = deque(maxlen=SAMPLES)
        self._was_back = False

    def note_answer(self) -> None:
        """Learn where the threads usually wait. Raises OSError if the process is gone."""
        self._samples, self._was_back = deque(maxlen=SAMPLES), False
        threads = take_sample(self.pid).threads
        self._has_one_thread = len(threads) == 1
        self._healthy.append({thread.place for thread in threads})
        counts = Counter(place for places in self._healthy for place in places)
        self._usual = {place for place, count in counts.items() if 2 * count >= len(self._healthy)}

    def look(self) -> Sign | None:
        """Take a sample, and return what the samples show. Raises OSError like `take_sample`."""
        self._samples.append(take_sample(self.pid))
        samples = list(self._samples)
        self._was_back |= any(thread.place in self._usual for thread in samples[-1].threads)
        if len(samples) >= STOPPED_SAMPLES and _states(samples[-STOPPED_SAMPLES:]) == {"T"}:
            return Sign.STOPPED
        # A state other than S (sleeping) and R (running) is no sign. It means a wait for a disk, a
        # debugger, or a process that is ending.
        if len(samples) < SAMPLES or not _states(samples) <= {"S", "R"}:
            return None
        if not self._healthy:
            return Sign.NOT_LOADING if _rests(samples) else None
        if self._usual and self._has_one_thread and not self._was_back:
            return Sign.NEVER_BACK
        is_locked = self._usual and all(map(self._is_locked, samples))
        return Sign.DEADLOCKED if is_locked and _rests(samples) else None

    def _is_locked(self, sample: Sample) -> bool:
        unusual = [thread for thread in sample.threads if thread.place not in self._usual]
        blocked = [one for one in unusual if "futex" in one.waits_in and not one.has_timeout]
        is_inside = ("futex" in one.waits_in or "sleep" in one.waits_in for one in unusual)
        return len(blocked) > 1 and all(is_inside)


def _states(samples: list[Sample]) -> set[str]:
    return {thread.state for sample in samples for thread in sample.threads}


def _rests(samples: list[Sample]) -> bool:
    first, last = samples[0], samples[-1]
    return (
        last.ticks - first.ticks <= BUSY_TICKS and last.bytes_read - first.bytes_read <= BUSY_BYTES
    )
