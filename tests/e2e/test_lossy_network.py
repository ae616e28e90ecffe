"""Bad weather for long: frames lost and late, every core busy, and nobody moves.

`HADELECT_SOAK=SECONDS` makes it longer (`make soak`: an hour), `HADELECT_SEED` picks other dice.
"""

import contextlib
import os
import time
from dataclasses import replace

import pytest

from tests.e2e.faults import proves
from tests.e2e.host import Host
from tests.e2e.lab import Build, PoolSpec
from tests.e2e.weather import BAD, LossyLan, all_cores_busy

LENGTH = float(os.environ.get("HADELECT_SOAK", "30"))
SEED = int(os.environ.get("HADELECT_SEED", "51450"))
LOOK = 0.25


def lowest_lease(leader: Host, length: float) -> float:
    """Look at the leader's authority for a while: the least that was left of it."""
    lowest = float("inf")
    end = time.monotonic() + length
    while time.monotonic() < end:
        with contextlib.suppress(OSError):
            lowest = min(lowest, leader.metric("hadelect_lease_remaining_seconds"))
        time.sleep(LOOK)
    return lowest


@proves("bad_weather")
@pytest.mark.timeout(LENGTH + 120)
def test_bad_weather_moves_nobody(build: Build, mode: str) -> None:
    """5 % loss, up to 50 ms of jitter and every core busy, at default timing: nobody moves."""
    lab = build(PoolSpec(mode, preset="", weather=replace(BAD, seed=SEED)))
    lab.start()
    leader = lab.wait_for_leader(within=2 * lab.spec.settle_timeout)
    before = lab.newest_run()
    lab.journal.clear()  # What happened while they met is not the story.
    with all_cores_busy():
        lowest = lowest_lease(leader, LENGTH)
    runs = lab.journal.runs()
    assert isinstance(lab.net, LossyLan)
    frames = lab.net.stop_relay()
    print(f"\n{mode}: {LENGTH:.0f} s, moves {len(runs) - 1}, lowest lease {lowest:.2f} s, {frames}")
    assert [run.pid for run in runs] == [before.pid], lab.failure_report()
    assert frames["lost"] > 0
