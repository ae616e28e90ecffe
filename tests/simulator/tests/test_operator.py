"""Days with a careless operator pass, and their referees find deliberate faults."""

from random import Random

import pytest

from hadelect.core import member
from hadelect.core.effects import Answer, EndRun
from hadelect.core.events import Drain, HoldPool
from hadelect.core.frozen import replace
from hadelect.core.state import Decision, Fitness
from hadelect.core.vocabulary import Rules
from tests.simulator.days.faults import Faults
from tests.simulator.days.operator_day import DONE, TYPED
from tests.simulator.days.swarm import bad_day
from tests.simulator.referees.circles_referee import trouble_on_leaders
from tests.simulator.referees.election_referee import BrokenPromise
from tests.simulator.world import terminal
from tests.simulator.world.twin import Twin
from tests.simulator.world.world import Core, World, pool_of
from tests.support.seeds import few_first


@pytest.mark.ci
@pytest.mark.parametrize("seed", few_first(range(100), 6))
def test_no_day_with_an_operator_breaks_a_promise(seed):
    bad_day(seed, kind="operator")


@pytest.mark.full
@pytest.mark.parametrize("seed", [3112, 5153])
def test_status_shows_a_pause_that_only_its_holder_keeps(seed):
    bad_day(seed, kind="operator")


@pytest.mark.full
@pytest.mark.release
def test_at_least_half_of_the_operators_commands_are_carried_out():
    days = [bad_day(seed, kind="operator").counters for seed in range(100, 160)]
    assert 2 * sum(day[DONE] for day in days) >= sum(day[TYPED] for day in days)


def run_some_days(core):
    for seed in range(20):
        bad_day(seed, core, kind="operator")


def test_a_refusal_that_ends_the_scheduler_is_found():
    def step(rules, state, event, now):
        if isinstance(event, HoldPool) and state.leading:
            ends = () if event.dry_run else (EndRun(state.term, "a bug"),)
            return Decision(replace(state, now=now), (Answer(event.id, False, "no"), *ends))
        return member.step(rules, state, event, now)

    with pytest.raises(BrokenPromise, match="was refused, and touched"):
        run_some_days(Core(step=step))


def test_a_dry_run_that_promises_too_much_is_found():
    def step(rules, state, event, now):
        if isinstance(event, HoldPool):
            return Decision(replace(state, now=now), (Answer(event.id, event.dry_run, "so"),))
        return member.step(rules, state, event, now)

    with pytest.raises(BrokenPromise, match="but its dry run was done"):
        run_some_days(Core(step=step))


def test_a_status_without_advice_is_found(monkeypatch):
    monkeypatch.setattr(terminal.Operator, "status", lambda *_: ["NO LEADER"])
    with pytest.raises(BrokenPromise, match="no way out"):
        run_some_days(Core())


def settled_pool(core, size=2):
    world = World(pool_of(size, 1, unfit_cooldown_ms=15_000), 1, Faults(), core)
    for machine in world.machines.values():
        machine.power_on()
    world.run_for(5000)
    return world


@pytest.mark.full
def test_two_drains_that_leave_no_scheduler_are_found():
    def step(rules, state, event, now):
        forced = replace(event, force=True) if isinstance(event, Drain) else event
        return member.step(rules, state, forced, now)

    with pytest.raises(BrokenPromise, match="at the same moment leave no scheduler"):
        run_some_days(Core(step=step))


def test_a_scheduler_that_moves_in_circles_is_found():
    def step(rules, state, event, now):
        return member.step(rules, replace(state, fitness=Fitness()), event, now)

    def live_some_rounds():
        for seed in range(10):
            trouble_on_leaders(settled_pool(Core(step=step)), Random(seed))

    with pytest.raises(BrokenPromise, match="moves in circles"):
        live_some_rounds()


def test_a_twin_that_votes_is_found(monkeypatch):
    monkeypatch.setattr(Rules, "counts_machine", lambda *_: True)
    world = settled_pool(Core())
    twin = Twin(world.machines["w1"])
    world.run_for(20_000)
    twin.split(world.leaders())
    with pytest.raises(BrokenPromise, match="two schedulers run"):
        world.run_for(30_000)
