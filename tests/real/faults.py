"""What the lists of faults have in common. Each scheduler has its list in NAME_faults.py."""

from collections.abc import Callable
from dataclasses import dataclass

from tests.real.judge import Judge
from tests.real.machines import Machine


@dataclass(frozen=True)
class Fault:
    # Causes the fault. Its arguments are the judge, the leader and the standby.
    strike: Callable[[Judge, Machine, Machine], None]
    may_lose: bool
    within: float  # Users must be served again within this many seconds, even on a busy machine.

    @property
    def name(self) -> str:
        return self.strike.__name__


class Faults(list[Fault]):
    def fault(self, *, may_lose: bool = False, within: float = 30) -> Callable:
        """Return a decorator that adds its function to this list."""
        return lambda strike: self.append(Fault(strike, may_lose, within)) or strike


def wait_for_degraded(judge: Judge, reason: str) -> None:
    cluster = judge.cluster
    cluster.desk.wait_for(f"{cluster.hadelect} status | grep '^degraded.*{reason}'", 75)


def wait_for_takeover(judge: Judge, standby: Machine) -> None:
    standby.wait_for(f"pgrep -x {judge.cluster.controllers.program[:15]}", 75)
    judge.wait_until_served()
