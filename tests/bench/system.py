"""A system that keeps one scheduler running on one of its nodes: hadelect, or a peer of it."""

import contextlib
import random
import select
import signal
from collections.abc import Callable
from enum import Enum
from typing import Protocol

from hadelect.supervisor.pidfds import Pidfd, open_pidfd
from tests.bench.lives import Schedulers
from tests.e2e.judge import Journal

type Strike = Callable[[], None]
DICE = random.Random(1)
SETTLING = 60.0  # The seconds that a system may take to settle between trials.


class Blow(Enum):
    """A fault or a planned stop of the leader. The value is its name in the table."""

    DAEMON = "daemon killed"
    CUT = "link cut"
    TERM = "SIGTERM"


class System(Protocol):
    """Each trial calls `settle`, `aim`, the strike and `repair`, in this order."""

    name: str
    journal: Journal
    schedulers: Schedulers

    def settle(self) -> None:
        """Wait until one scheduler runs and every node is ready to take over."""

    def phase(self) -> float:
        """Return a random wait in seconds, so that the blow comes anywhere between heartbeats."""

    def aim(self, blow: Blow) -> Strike:
        """Find the blow's target before the timing begins, and return the function that strikes."""

    def repair(self) -> None:
        """Restore the cut link, and start the nodes that are down."""

    def close(self) -> None: ...


def killed(pids: list[int]) -> Strike:
    """Return a strike that kills these processes, so that none reacts to the end of another.

    They die one by one, from the last to the first. So a lock is not released while a process that
    relies on it still runs.
    """
    held: list[Pidfd] = []
    for pid in reversed(pids):
        with contextlib.suppress(ProcessLookupError):  # It has ended already.
            held.append(open_pidfd(pid))

    def strike() -> None:
        for number in (signal.SIGSTOP, signal.SIGKILL)[len(held) == 1 :]:
            for process in held:
                process.kill(number)
                if number is signal.SIGKILL:
                    select.select([process.fd], [], [])
        for process in held:
            process.close()

    return strike
