"""hadelect as one of the systems: the lab of the end-to-end stories, configured as shipped."""

import os
import signal
from pathlib import Path
from typing import assert_never

from tests.bench.lives import Schedulers
from tests.bench.system import DICE, SETTLING, Blow, Strike, killed
from tests.e2e.host import Host, Part
from tests.e2e.lab import Lab, PoolSpec

AS_SHIPPED = (
    ("HAD_RESTART_LIMIT", 1000),  # The bench kills the scheduler very often.
    ("HAD_RESTART_WINDOW", 1),  # Each restart counts as the first, which has no delay.
)


class Hadelect:
    """A settled pool; every blow falls on its leader."""

    def __init__(self, name: str, home: Path, preset: str) -> None:
        self.name = name
        self.lab = Lab(home, PoolSpec("majority", preset=preset, more=AS_SHIPPED))
        self.journal = self.lab.journal
        self.schedulers = Schedulers([host.namespace for host in self.lab.hosts])
        self.schedulers.__enter__()
        self._leader: Host | None = None
        self._cut: Host | None = None
        self._terminated = False
        self.lab.start()

    def settle(self) -> None:
        self._leader = self.lab.wait_for_leader(within=SETTLING)

    def phase(self) -> float:
        return DICE.uniform(0.1, 0.1 + (0.2 if self.lab.spec.preset else 0.5))

    def aim(self, blow: Blow) -> Strike:
        leader = self._leader
        assert leader is not None
        match blow:
            case Blow.DAEMON:
                return killed([leader.pid(Part.DAEMON)])
            case Blow.CUT:
                self._cut = leader
                return lambda: self.lab.net.cut(leader.number)
            case Blow.TERM:
                self._terminated = True
                pid = leader.pid(Part.SUPERVISOR)
                return lambda: os.kill(pid, signal.SIGTERM)
        assert_never(blow)

    def repair(self) -> None:
        if self._cut is not None:
            self.lab.net.mend(self._cut.number)
            self._cut = None
        leader = self._leader
        assert leader is not None
        assert leader.had is not None
        if self._terminated:
            self._terminated = False
            assert leader.had.wait(15) == 0, leader.tail()
        if not leader.up:
            leader.start()

    def close(self) -> None:
        self.schedulers.__exit__()
        self.lab.close()
