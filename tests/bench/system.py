"""A system that keeps one scheduler running on one of its nodes: hadelect, or a peer of it."""

import contextlib
import os
import random
import select
import signal
from collections.abc import Callable, Iterable
from typing import Protocol

from hadelect.supervisor.linux import kill, pidfd_open
from tests.bench.blows import Blow
from tests.bench.lives import Schedulers
from tests.e2e.judge import Journal

Strike = Callable[[], None]
DICE = random.Random(1)
SETTLING = 60.0  # Between trials nobody hurries.


class System(Protocol):
    """`settle`, `aim`, the strike, `relieve`, `repair`, in this order, again and again."""

    name: str
    journal: Journal
    schedulers: Schedulers
    patience: float  # A take-over that takes longer, in s, is none.

    def settle(self) -> None:
        """Wait until one scheduler runs and every node is ready to take over."""

    def phase(self) -> float:
        """How long to wait, in s, so that the blow falls at any phase of what is periodic."""

    def aim(self, blow: Blow) -> Strike:
        """Find what to hit before the clock starts."""

    def relieve(self) -> None:
        """Thaw what was frozen, put the cable back."""

    def repair(self) -> None:
        """Clear away what the blow left, start what is down."""

    def swift(self, blow: Blow) -> bool:
        """Whether the take-over is a matter of milliseconds, so that others must be quiet."""

    def close(self) -> None: ...


class Frozen:
    """Processes under SIGSTOP, held by descriptors, so that no reused pid is ever continued."""

    def __init__(self) -> None:
        self._held: list[int] = []

    def hold(self, pids: Iterable[int]) -> Strike:
        self._held = [pidfd_open(pid) for pid in pids]
        return lambda: self._send(signal.SIGSTOP)

    def thaw(self) -> None:
        self._send(signal.SIGCONT)
        for descriptor in self._held:
            os.close(descriptor)
        self._held = []

    def _send(self, number: signal.Signals) -> None:
        for descriptor in self._held:
            kill(descriptor, number)


def killed(pids: list[int]) -> Strike:
    """SIGKILL of several as one blow: none of them reacts to the end of another.

    The last of `pids` first, each gone before the next: what it held, a lock say, must not be free
    while those live that relied on it.
    """
    held: list[int] = []
    for pid in reversed(pids):
        with contextlib.suppress(ProcessLookupError):  # A passer-by.
            held.append(pidfd_open(pid))

    def strike() -> None:
        for number in (signal.SIGSTOP, signal.SIGKILL)[len(held) == 1 :]:
            for process in held:
                kill(process, number)
                if number is signal.SIGKILL:
                    select.select([process], [], [])
        for process in held:
            os.close(process)

    return strike
