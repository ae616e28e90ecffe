"""One failover of hadelect or of keepalived, at a random moment of a settled system."""

import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from tests.bench.lives import gap, overlap
from tests.bench.system import SETTLING, Blow, System
from tests.bench.system_hadelect import Hadelect
from tests.bench.system_keepalived import Keepalived

HOLD = 1.0  # The seconds for which an overlap may last before the bench ends it.
CALM = 0.3  # The seconds after a takeover within which a second scheduler would show.
SYSTEMS: dict[str, Callable[[str, Path], System]] = {
    "hadelect majority": partial(Hadelect, preset=""),
    "keepalived 1 s": partial(Keepalived, period=1.0),
    "hadelect majority, fastest": partial(Hadelect, preset="fastest"),
    "keepalived 0.1 s": partial(Keepalived, period=0.1),
}


@dataclass(frozen=True, slots=True)
class Trial:
    wait_ms: float  # Until the next exec, from a fault or from the end of a planned stop.
    overlap_ms: float  # The longer of the overlaps that the kernel and the journal show.


def trial(system: System, blow: Blow) -> Trial:
    system.settle()
    system.journal.clear()
    system.schedulers.forget()
    time.sleep(system.phase())
    strike = system.aim(blow)
    struck = time.monotonic_ns()
    strike()
    heir = system.schedulers.wait_for_next(struck, SETTLING)
    assert heir is not None, f"{system.name}: no node has taken over"
    time.sleep(CALM)
    system.schedulers.wait_for_one(HOLD)
    system.repair()
    system.settle()
    lives = system.schedulers.since(struck)
    seen = max(overlap(lives, time.monotonic_ns()), system.journal.verdict().overlap_ns)
    waited = gap(lives, heir) if blow is Blow.TERM else heir.began - struck
    return Trial(waited / 1e6, seen / 1e6)
