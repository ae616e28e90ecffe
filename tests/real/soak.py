"""`make soak-real`: random faults and commands on a real pool, for HADELECT_SOAK seconds."""

import importlib
import os
import secrets
import time
from random import Random

import pytest

from hadelect.config.schema import LONG_LEASE, SHORT_OUTAGE
from tests.real.faults import wait_for_takeover
from tests.real.machines import journals_shown
from tests.real.outages import outage, process_identity

SECONDS = float(os.environ.get("HADELECT_SOAK", "3600"))
SCHEDULER = os.environ.get("HADELECT_SOAK_WITH") or "slurm"
TESTED = 1 / 3  # This share of the faults is followed by a power cut as soon as `status` is OK.
OUTAGE_EVERY = 3  # One in this many faults follows a short network outage.


def short_outage(judge, dice):
    """All links fail, or only the leader's. That must restart nothing, and lose nothing."""
    controllers, cost = judge.cluster.controllers, []
    machines = dice.choice((judge.cluster.machines, [controllers.leader()]))
    seconds, before = dice.randint(2, SHORT_OUTAGE), process_identity(controllers)
    print(time.strftime("%X"), f"an outage of {seconds} s for", *machines, flush=True)
    with judge.fault(cost, may_lose=False):
        outage(machines, seconds, dice.randrange(2))
        time.sleep(LONG_LEASE + 1 - seconds)
    print(f"         {cost[0]}", flush=True)
    assert process_identity(controllers) == before, "the scheduler was restarted or moved"
    assert not cost[0].lost


def cut_power_once_ok(judge, *, may_lose):
    """At the first moment at which `status` is OK, a failover must need nobody's consent."""
    controllers = judge.cluster.controllers
    judge.follow_advice_until_ok(may_lose=may_lose, pause=0)
    leader, (standby,) = controllers.leader(), controllers.standbys()
    leader.power_off()
    wait_for_takeover(judge, standby)
    leader.boot()


@pytest.mark.timeout(SECONDS + 1200, method="signal")
def test_the_promises_hold_under_random_faults(root, package, tmp_path):
    """The seed chooses the faults and the pauses between them."""
    seed = int(os.environ.get("HADELECT_SEED") or secrets.randbelow(10**6))
    dice, outages, short_outages = Random(seed), [], 0
    stories = importlib.import_module(f"tests.real.{SCHEDULER}_faults")
    print(f"repeat this with `make soak-real WITH={SCHEDULER} SEED={seed}`")
    with (
        stories.judged_pool(tmp_path, root, package) as judge,
        journals_shown(judge.cluster.machines),
    ):
        controllers, end = judge.cluster.controllers, time.monotonic() + SECONDS
        while time.monotonic() < end:
            if len(outages) % OUTAGE_EVERY == 0:
                short_outage(judge, dice)
                short_outages += 1
            fault = dice.choice(stories.FAULTS)
            is_tested = dice.random() < TESTED
            print(time.strftime("%X"), fault.name, "and a power cut" * is_tested, flush=True)
            with judge.fault(outages, may_lose=fault.may_lose or is_tested):
                fault.strike(judge, controllers.leader(), *controllers.standbys())
                if is_tested:
                    cut_power_once_ok(judge, may_lose=fault.may_lose)
            print(f"         {outages[-1]}", flush=True)
            judge.cluster.wait_for_working_node()
            judge.cancel_old_jobs()
            time.sleep(dice.choice((0, 0, 3, 20)))
    lost = sum(len(outage.lost) for outage in outages)
    orders = judge.orders.counts
    print(
        f"{len(outages)} faults, {short_outages} short outages, {len(judge.jobs)} jobs,"
        f" {lost} lost; {orders['cancel']} cancellations, {orders['hold']} holds,"
        f" {orders['undone']} undone"
    )
