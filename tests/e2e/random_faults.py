"""Random faults for real members.

`HADELECT_BAD_DAY=SECONDS` sets the length of a story, and `HADELECT_SEED=N` sets its seed.
"""

import contextlib
import os
import random
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from tests.e2e.host import Host, Part
from tests.e2e.lab import Lab
from tests.support.processes import frozen

type Fault = Callable[["Day", Host], None]
LENGTH = float(os.environ.get("HADELECT_BAD_DAY", "25"))
SEED = int(os.environ.get("HADELECT_SEED", "51450"))


@dataclass(slots=True)
class Day:
    """One story of random faults: its lab, its random numbers, and a log of what was done."""

    lab: Lab
    dice: random.Random
    told: list[str] = field(default_factory=list)

    def some_leases(self, most: float) -> float:
        return self.dice.uniform(0.05, most) * self.lab.spec.lease

    def note(self, what: str) -> None:
        self.told.append(f"  {time.monotonic_ns() / 1e6:.1f}  {what}")


def kill_part(day: Day, host: Host) -> None:
    part = day.dice.choice([Part.DAEMON, Part.SUPERVISOR, Part.INIT, Part.CONTROLLEE])
    day.note(f"SIGKILL {part.value} of {host}")
    host.kill(part)


def freeze_part(day: Day, host: Host) -> None:
    part = day.dice.choice([Part.DAEMON, Part.SUPERVISOR, Part.INIT])
    pid, length = host.pid(part), day.some_leases(3)
    day.note(f"freeze {part.value} of {host} for {length:.2f} s")
    with frozen(pid):  # hadelect may replace the frozen process meanwhile.
        time.sleep(length)


def power_off(day: Day, host: Host) -> None:
    day.note(f"power off {host}")
    host.power_off()


def stop(day: Day, host: Host) -> None:
    day.note(f"SIGTERM {host}")
    host.end()


def cut(day: Day, host: Host) -> None:
    length = day.some_leases(3)
    day.note(f"cut {host} for {length:.2f} s")
    day.lab.net.cut(host.number)
    time.sleep(length)
    day.lab.net.mend(host.number)


def one_way(day: Day, host: Host) -> None:
    peer, length = day.dice.choice(day.lab.peers(host)), day.some_leases(3)
    day.note(f"lose {host} -> {peer} for {length:.2f} s")
    day.lab.net.block(host.number, peer.number)
    time.sleep(length)
    day.lab.net.unblock(host.number, peer.number)


def one_fault(day: Day, faults: tuple[Fault, ...]) -> None:
    """Cause a fault on one member, usually the leader. Later, start all members that are down."""
    leader = day.lab.host(day.lab.newest_run().member)
    host = leader if day.dice.random() < 0.7 else day.dice.choice(day.lab.hosts)
    # The chosen process may not exist at this moment.
    with contextlib.suppress(AssertionError, ProcessLookupError):
        day.dice.choice(faults)(day, host)
    time.sleep(day.some_leases(1.5))
    for down in [h for h in day.lab.hosts if not h.up]:
        day.note(f"start {down}")
        down.start()
