"""A pool on a network with packet loss and jitter, while every core is busy.

`HADELECT_SOAK=SECONDS` sets the length, and `HADELECT_SEED=N` sets the seed.
"""

import contextlib
import os
import time
from dataclasses import replace

import pytest

from tests.e2e.host import Host
from tests.e2e.lab import Build, PoolSpec
from tests.e2e.weather import BAD, LossyLan, all_cores_busy

LENGTH = float(os.environ.get("HADELECT_SOAK", "30"))
SEED = int(os.environ.get("HADELECT_SEED", "51450"))
LOOK = 0.25


def lowest_lease(leader: Host, length: float) -> float:
    """Watch the leader for `length` seconds, and return the least that was left of its lease."""
    lowest = float("inf")
    end = time.monotonic() + length
    while time.monotonic() < end:
        with contextlib.suppress(OSError):
            lowest = min(lowest, leader.metric("hadelect_lease_remaining_seconds"))
        time.sleep(LOOK)
    return lowest


@pytest.mark.timeout(LENGTH + 120)
def test_loss_jitter_and_busy_cores_cause_no_failover_at_default_timing(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode, preset="", weather=replace(BAD, seed=SEED)))
    lab.start()
    leader = lab.wait_for_leader(within=2 * lab.spec.settle_timeout)
    before = lab.newest_run()
    lab.journal.clear()  # Moves during the start do not count.
    with all_cores_busy():
        lowest = lowest_lease(leader, LENGTH)
    runs = lab.journal.runs()
    assert isinstance(lab.net, LossyLan)
    frames = lab.net.stop_relay()
    print(f"\n{mode}: {LENGTH:.0f} s, moves {len(runs) - 1}, lowest lease {lowest:.2f} s, {frames}")
    assert [run.pid for run in runs] == [before.pid], lab.failure_report()
    assert frames["lost"] > 0
