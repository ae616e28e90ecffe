"""`make soak-real`: random faults and deeds on a real pool, for HADELECT_SOAK seconds."""

import importlib
import os
import secrets
import time
from random import Random

import pytest

from tests.real.faults import takes_over
from tests.real.machines import journals_shown

SECONDS = float(os.environ.get("HADELECT_SOAK", "3600"))
SCHEDULER = os.environ.get("HADELECT_SOAK_WITH") or "slurm"
TESTED = 1 / 3  # After this share of the faults, the verdict of `status` is put to the test.


def cut_power_once_ok(judge, *, may_lose):
    """At the first moment at which `status` is OK, a failover must need nobody's consent."""
    controllers = judge.cluster.controllers
    judge.recovers(may_lose=may_lose, pause=0)
    leader, (standby,) = controllers.leader(), controllers.standbys()
    leader.power_off()
    takes_over(judge, standby)
    leader.boot()


@pytest.mark.timeout(SECONDS + 1200, method="signal")
def test_soak(root, package, tmp_path):
    """The seed chooses the faults and the pauses between them."""
    seed = int(os.environ.get("HADELECT_SEED") or secrets.randbelow(10**6))
    dice, outages = Random(seed), []
    stories = importlib.import_module(f"tests.real.{SCHEDULER}_faults")
    print(f"repeat this with `make soak-real WITH={SCHEDULER} SEED={seed}`")
    with (
        stories.judged_pool(tmp_path, root, package) as judge,
        journals_shown(judge.cluster.machines),
    ):
        controllers, end = judge.cluster.controllers, time.monotonic() + SECONDS
        while time.monotonic() < end:
            fault = dice.choice(stories.FAULTS)
            is_tested = dice.random() < TESTED
            print(time.strftime("%X"), fault.name, "and a power cut" * is_tested, flush=True)
            with judge.fault(outages, may_lose=fault.may_lose or is_tested):
                fault.strike(judge, controllers.leader(), *controllers.standbys())
                if is_tested:
                    cut_power_once_ok(judge, may_lose=fault.may_lose)
            print(f"         {outages[-1]}", flush=True)
            judge.cluster.node_works()
            judge.thin_out()
            time.sleep(dice.choice((0, 0, 3, 20)))
    lost = sum(len(outage.lost) for outage in outages)
    print(f"{len(outages)} faults, {len(judge.jobs)} jobs, {lost} lost")
