"""hadelect as one of the systems: the lab of the end-to-end stories, configured as shipped."""

import os
import signal
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import assert_never

from tests.bench.blows import Blow
from tests.bench.lives import Schedulers
from tests.bench.system import DICE, SETTLING, Frozen, Strike, killed
from tests.e2e import lan
from tests.e2e.host import Host, Part
from tests.e2e.lab import Lab, PoolSpec
from tests.support.processes import ROOT

AS_SHIPPED = (
    ("HAD_RESTART_LIMIT", 1000),  # The bench kills the scheduler very often.
    ("HAD_RESTART_WINDOW", 1),  # Each restart counts as the first, which has no delay.
)
SWIFT = frozenset(
    {Blow.DAEMON, Blow.SUPERVISOR, Blow.INIT, Blow.TERM, Blow.HANDOVER, Blow.INIT_FROZEN}
)


def shipped(mode: str, preset: str = "", hosts: int = 3) -> PoolSpec:
    """Return a pool with default timing, or a preset."""
    return PoolSpec(mode, hosts=hosts, preset=preset, more=AS_SHIPPED)


@contextmanager
def built(pool: PoolSpec, below: str | None = None) -> Iterator[Lab]:
    """Yield a lab in which nothing is started yet."""
    with (
        TemporaryDirectory(prefix="hadelect-bench-", dir=below) as home,
        closing(Lab(Path(home) / "lab", pool)) as lab,
    ):
        yield lab


@contextmanager
def running(pool: PoolSpec, started: int | None = None) -> Iterator[Lab]:
    """Start the first `started` hosts, or all hosts, and yield the lab once it has a leader."""
    with built(pool) as lab:
        lab.start(*lab.hosts[:started])
        lab.wait_for_leader(within=SETTLING)
        yield lab


class Hadelect:
    """A settled pool; every blow falls on its leader."""

    patience = 20.0

    def __init__(self, name: str, home: Path, pool: PoolSpec, code: Path = ROOT) -> None:
        """`code` is the directory with the package `hadelect` that the members run."""
        self.name = name
        self.lab = Lab(home, pool)
        self.journal = self.lab.journal
        self.schedulers = Schedulers([host.namespace for host in self.lab.hosts])
        self.schedulers.__enter__()
        self._leader: Host | None = None
        self._cut: Host | None = None
        self._frozen = Frozen()
        self._terminated = False
        for host in self.lab.hosts:
            host.environment["PYTHONPATH"] = str(code)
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
            case Blow.SUPERVISOR:
                return killed([leader.pid(Part.SUPERVISOR)])
            case Blow.INIT:
                return killed([leader.pid(Part.INIT)])
            case Blow.DAEMON_AND_SUPERVISOR:
                return killed([leader.pid(Part.DAEMON), leader.pid(Part.SUPERVISOR)])
            case Blow.NODE:
                return killed(list(lan.pids_in(leader.namespace)))
            case Blow.CUT:
                self._cut = leader
                return lambda: self.lab.net.cut(leader.number)
            case Blow.TERM:
                self._terminated = True
                pid = leader.pid(Part.SUPERVISOR)
                return lambda: os.kill(pid, signal.SIGTERM)
            case Blow.HANDOVER:
                target = DICE.choice(self.lab.peers(leader)).name
                order = ("handover", "--to", target, "--reason", "bench")
                return lambda: leader.cli(*order).check_returncode()
            case Blow.DAEMON_FROZEN:
                return self._frozen.hold([leader.pid(Part.DAEMON)])
            case Blow.SUPERVISOR_FROZEN:
                return self._frozen.hold([leader.pid(Part.SUPERVISOR)])
            case Blow.INIT_FROZEN:
                return self._frozen.hold([leader.pid(Part.INIT)])
        assert_never(blow)

    def relieve(self) -> None:
        self._frozen.thaw()
        if self._cut is not None:
            self.lab.net.mend(self._cut.number)
            self._cut = None

    def repair(self) -> None:
        leader = self._leader
        assert leader is not None
        assert leader.had is not None
        if self._terminated:
            self._terminated = False
            assert leader.had.wait(15) == 0, leader.tail()
        if not leader.up:
            leader.start()

    def swift(self, blow: Blow) -> bool:
        return blow in SWIFT or self.lab.spec.preset == "fastest"

    def close(self) -> None:
        self._frozen.thaw()
        self.schedulers.__exit__()
        self.lab.close()
