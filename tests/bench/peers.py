"""The common part of the systems that hadelect is compared with, which are called peers.

They use the lab's network and scheduler. A subclass gives a command line and a configuration, and
says when a node is ready.
"""

import subprocess
import time
from abc import ABC, abstractmethod
from dataclasses import dataclass
from pathlib import Path

from tests.bench.lives import Life, Schedulers
from tests.bench.system import DICE, SETTLING, Blow, Strike, killed
from tests.e2e import lan
from tests.e2e.host import environment
from tests.e2e.judge import Journal
from tests.support.processes import is_alive
from tests.support.waiting import wait_until

NODES = 3


@dataclass(slots=True)
class Node:
    """One host of a peer."""

    number: int
    namespace: str
    home: Path
    daemon: subprocess.Popen[bytes] | None = None

    @property
    def name(self) -> str:
        return f"node{self.number}"

    @property
    def log(self) -> Path:
        return self.home / "log"

    def daemons(self, schedulers: list[Life]) -> list[int]:
        """Return all processes of the node but its schedulers."""
        kept = {life.pid for life in schedulers}
        return [pid for pid in lan.pids_in(self.namespace) if pid not in kept]


class Peers(ABC):
    """Three nodes of one peer system."""

    def __init__(self, name: str, home: Path, period: float) -> None:
        self.name = name
        self.period = period  # The seconds between two heartbeats or polls.
        home.mkdir(parents=True)
        self.home = home
        self.journal = Journal(home / "journal")
        self.net = lan.Lan(NODES)
        self.nodes = [Node(n, self.net.namespace(n), home / f"node{n}") for n in self.net.numbers]
        self.schedulers = Schedulers([node.namespace for node in self.nodes])
        self.schedulers.__enter__()
        self._struck: Node | None = None
        self._leaves_rest = False
        for node in self.nodes:
            node.home.mkdir()
            self.configure(node)
            self._start(node)

    @abstractmethod
    def configure(self, node: Node) -> None: ...

    @abstractmethod
    def command(self, node: Node) -> list[str]: ...

    @abstractmethod
    def ready(self, node: Node) -> bool:
        """Return whether the node leads or could take over."""

    def settle(self) -> None:
        def settled() -> bool:
            return len(self.schedulers.living()) == 1 and all(map(self.ready, self.nodes))

        wait_until(
            settled, SETTLING, lambda: f"{self.name} did not settle: {self.schedulers.living()}"
        )

    def phase(self) -> float:
        return DICE.uniform(0.1 + self.period, 0.1 + 2 * self.period)

    def aim(self, blow: Blow) -> Strike:
        (one,) = self.schedulers.living()
        node = next(node for node in self.nodes if node.namespace == one.namespace)
        self._struck = node
        daemons = node.daemons([one])
        self._leaves_rest = blow is not Blow.CUT
        if blow is Blow.DAEMON:
            return killed(daemons)
        if blow is Blow.CUT:
            return lambda: self.net.cut(node.number)
        return node.daemon.terminate

    def repair(self) -> None:
        node = self._struck
        assert node is not None
        self.net.mend(node.number)
        if self._leaves_rest:
            self._clear(node)
            self._start(node)

    def close(self) -> None:
        self.schedulers.__exit__()
        self.net.close()
        for node in self.nodes:
            if node.daemon is not None:
                node.daemon.wait(5)

    def _start(self, node: Node) -> None:
        self.clean(node)
        door = ["nsenter", f"--net={lan.NETNS / node.namespace}"]
        with node.log.open("ab") as log:
            node.daemon = subprocess.Popen(
                [*door, *self.command(node)],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment(HADELECT_MEMBER=node.name),
                start_new_session=True,
            )

    @abstractmethod
    def clean(self, node: Node) -> None:
        """Remove what says that the node is ready."""

    def _clear(self, node: Node) -> None:
        assert node.daemon is not None
        deadline = time.monotonic() + 5
        while self._ends_by_itself(node) and time.monotonic() < deadline:
            time.sleep(0.02)
        lan.kill_all_in(node.namespace)
        node.daemon.wait(5)

    def _ends_by_itself(self, node: Node) -> bool:
        """Return whether the node's daemon is still running."""
        assert node.daemon is not None
        return node.daemon.poll() is None and is_alive(node.daemon.pid)
