"""`make soak-real`: random faults and deeds on a real pool, for HADELECT_SOAK seconds."""

import importlib
import os
import secrets
import time
from random import Random

import pytest

from tests.real.machines import journals_shown

SECONDS = float(os.environ.get("HADELECT_SOAK", "3600"))
SCHEDULER = os.environ.get("HADELECT_SOAK_WITH") or "slurm"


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
            print(time.strftime("%X"), fault.name, flush=True)
            with judge.fault(outages, may_lose=fault.may_lose):
                fault.strike(judge, controllers.leader(), *controllers.standbys())
            print(f"         {outages[-1]}", flush=True)
            judge.cluster.node_works()
            judge.thin_out()
            time.sleep(dice.choice((0, 0, 3, 20)))
    lost = sum(len(outage.lost) for outage in outages)
    print(f"{len(outages)} faults, {len(judge.jobs)} jobs, {lost} lost")
