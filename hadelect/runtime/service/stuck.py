"""Tells a scheduler that will never answer again from one that is only slow, by its threads.

A scheduler is stuck if it is stopped by a signal, or if its threads wait for each other. For the
second case, all of this must hold in several looks:

1. It uses almost no processor time.
2. Each thread waits for a lock, sleeps, or waits where it also waited while the scheduler answered.
   So a thread that waits for a disk or for the network excuses the whole scheduler.
3. One thread waits for a lock without a time limit, at a place where it did not wait before.

In any doubt, such as without the right to look, the scheduler is not stuck.
"""

import contextlib
import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

LOOKS = 3
BUSY_TICKS = os.sysconf("SC_CLK_TCK") // 4  # Timers alone use less between the first and last look.
MOST_PLACES = 10_000  # Slurm 22.05 starts a thread for each request.
TIMEOUT_ARGUMENT = 4  # Of the system call futex.


@dataclass(frozen=True, slots=True)
class Thread:
    state: str  # The letter of `ps`.
    waits_in: str  # The function of the kernel.
    place: tuple[str, ...]  # Its id, its system call, its lock, and where in the program it is.
    has_timeout: bool


@dataclass(frozen=True, slots=True)
class Look:
    ticks: int  # The processor time of the whole process.
    threads: tuple[Thread, ...]


def look_at(pid: int) -> Look:
    """Raises OSError if the process is gone."""
    threads = []
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            threads.append(_thread(task))
    fields = _stat(Path(f"/proc/{pid}"))
    return Look(int(fields[11]) + int(fields[12]), tuple(threads))


def _stat(directory: Path) -> list[str]:
    return (directory / "stat").read_text(errors="replace").rpartition(")")[2].split()


def _thread(task: Path) -> Thread:
    state = _stat(task)[0]
    try:
        waits_in, call = (task / "wchan").read_text(), (task / "syscall").read_text().split()
    except PermissionError:
        waits_in, call = "", []
    has_timeout = call[TIMEOUT_ARGUMENT : TIMEOUT_ARGUMENT + 1] != ["0x0"]
    # A condition variable waits on either half of one word.
    lock = [hex(int(word, 16) // 8) for word in call[1:2] if "futex" in waits_in]
    return Thread(state, waits_in, (task.name, *call[:1], *lock, *call[-2:]), has_timeout)


class ThreadWatch:
    """The looks at one process."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self._usual: set[tuple[str, ...]] = set()  # Its threads waited there while it answered.
        self._looks: list[Look] = []  # These were taken since it last answered.

    def answers(self) -> None:
        """Note where the threads wait while all is well. Raises OSError."""
        self._looks.clear()
        if len(self._usual) > MOST_PLACES:
            self._usual.clear()
        self._usual.update(thread.place for thread in look_at(self.pid).threads)

    def why_stuck(self) -> str:
        """Look once more. Return why it will never answer, or "" if it may. Raises OSError."""
        looks = self._looks = [*self._looks[1 - LOOKS :], look_at(self.pid)]
        if len(looks) < LOOKS or not all(look.threads for look in looks):
            return ""
        if all(thread.state == "T" for look in looks for thread in look.threads):
            return "it is stopped by a signal"
        return "all its threads wait for each other" if self._is_deadlocked(looks) else ""

    def _is_deadlocked(self, looks: Sequence[Look]) -> bool:
        if not self._usual or looks[-1].ticks - looks[0].ticks > BUSY_TICKS:
            return False
        if not all(self._is_idle(thread) for look in looks for thread in look.threads):
            return False
        return bool(set.intersection(*map(self._blocked, looks)))

    def _is_idle(self, thread: Thread) -> bool:
        is_inside = "futex" in thread.waits_in or "sleep" in thread.waits_in
        return thread.state == "S" and (is_inside or thread.place in self._usual)

    def _blocked(self, look: Look) -> set[tuple[str, ...]]:
        waiting = (one for one in look.threads if "futex" in one.waits_in and not one.has_timeout)
        return {thread.place for thread in waiting} - self._usual
