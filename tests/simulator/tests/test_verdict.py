"""If `status` is OK and the leader is lost, a scheduler starts without consent (verdict_day.py)."""

from collections import Counter
from random import Random

import pytest

from hadelect.core.vocabulary import Name
from tests.simulator.days import coverage
from tests.simulator.days.faults import Faults
from tests.simulator.days.replica_faults import ReplicaFaults, replicated
from tests.simulator.days.swarm import bad_day
from tests.simulator.days.verdict_day import DAYS, TRIALS, VerdictDay, notice_ms, too_few_trials
from tests.simulator.world.replication import replicate
from tests.simulator.world.world import World, pool_of
from tests.support.seeds import few_first

PART = 5


@pytest.mark.ci
@pytest.mark.parametrize("first", few_first(range(60, 260, PART), 1))
def test_a_pool_whose_status_is_ok_survives_the_loss_of_its_leader(first: int) -> None:
    totals: Counter[str] = Counter()
    for seed in range(first, first + PART):
        coverage.add_day(totals, bad_day(seed, kind="verdict").counters)
    assert totals[TRIALS] > PART // 2


def test_a_standby_that_cannot_reach_the_witness_spoils_the_verdict() -> None:
    """Random days seldom cut only this link. Without the link, the standby cannot take over."""
    faults = ReplicaFaults()
    world = World(replicated(pool_of(2, 1), faults), 1, Faults())
    replicate(world, faults)
    for machine in world.machines.values():
        machine.power_on()
    day = VerdictDay(world, Random(1))
    day.settle()
    standby, witness = Name("cm2"), Name("w1")
    world.cut([(standby, witness), (witness, standby)])
    world.run_for(notice_ms(world.referees.slowest, world.faults))
    day.try_first_ok(1000)
    assert not day.is_over
    world.heal()
    day.try_first_ok(5000)
    assert day.is_over


def test_a_run_with_too_few_trials_fails() -> None:
    assert too_few_trials({DAYS: 10, TRIALS: 7}) == ["only 7 trials in 10 days"]
    assert too_few_trials({DAYS: 10, TRIALS: 8}) == too_few_trials({}) == []
    assert "only 0 trials near the limit of the lag in 100 days" in too_few_trials(
        {DAYS: 100, TRIALS: 100}
    )
