"""A system that keeps one scheduler running on one of its nodes: hadelect, or a peer of it."""

import contextlib
import random
import select
import signal
from collections.abc import Callable, Iterable
from typing import Protocol

from hadelect.supervisor.pidfds import Pidfd, open_pidfd
from tests.bench.blows import Blow
from tests.bench.lives import Schedulers
from tests.e2e.judge import Journal

Strike = Callable[[], None]
DICE = random.Random(1)
SETTLING = 60.0  # The seconds that a system may take to settle between trials.


class System(Protocol):
    """Each trial calls `settle`, `aim`, the strike, `relieve` and `repair`, in this order."""

    name: str
    journal: Journal
    schedulers: Schedulers
    patience: float  # After this many seconds, a takeover counts as missing.

    def settle(self) -> None:
        """Wait until one scheduler runs and every node is ready to take over."""

    def phase(self) -> float:
        """Return a random wait in seconds, so that the blow comes anywhere between heartbeats."""

    def aim(self, blow: Blow) -> Strike:
        """Find the blow's target before the timing begins, and return the function that strikes."""

    def relieve(self) -> None:
        """Thaw the frozen processes, and restore the cut link."""

    def repair(self) -> None:
        """Clean up after the blow, and start the nodes that are down."""

    def swift(self, blow: Blow) -> bool:
        """Return whether the takeover is so short that other systems' trials would disturb it."""

    def close(self) -> None: ...


class Frozen:
    """Processes under SIGSTOP, held by descriptors, so that no reused pid is ever continued."""

    def __init__(self) -> None:
        self._held: list[Pidfd] = []

    def hold(self, pids: Iterable[int]) -> Strike:
        self._held = [open_pidfd(pid) for pid in pids]
        return lambda: self._send(signal.SIGSTOP)

    def thaw(self) -> None:
        self._send(signal.SIGCONT)
        for descriptor in self._held:
            descriptor.close()
        self._held = []

    def _send(self, number: signal.Signals) -> None:
        for descriptor in self._held:
            descriptor.kill(number)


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
