"""The rules that the simulated world and the special days check by themselves can fail."""

from random import Random

import pytest

from hadelect.core import member
from hadelect.core.effects import Run
from hadelect.core.events import ActivationChanged, PeerRefused, Tick
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import ActionKind, Arbitration, Cause
from tests.simulator.days.mistakes import Clone, boot_after_deactivate
from tests.simulator.days.operator_day import OperatorDay
from tests.simulator.days.orderly_day import OrderlyDay
from tests.simulator.days.verdict_day import VerdictDay
from tests.simulator.referees.election_referee import BrokenPromise
from tests.simulator.tests.sample_replicas import CM1, CM2, settled_pool
from tests.simulator.tests.sample_worlds import booted_world, settled_world
from tests.simulator.world.world import Core

pytestmark = pytest.mark.ci


def ignoring(kind):
    """Return a core that takes each event of this kind for a mere tick."""

    def step(rules, state, event, now):
        return member.step(rules, state, Tick(now) if isinstance(event, kind) else event, now)

    return Core(step=step)


def test_two_hooks_at_once_are_a_violation():
    machine = settled_world().machines[CM1]
    hook = Run(1, ActionKind.POST_START, 64, Cause.RESTART)
    machine.supervisor.actions.run(machine.daemon, hook)
    with pytest.raises(BrokenPromise, match="runs .* beside"):
        machine.supervisor.actions.run(machine.daemon, replace(hook, id=2))


def test_a_start_without_its_hook_is_a_violation():
    actions = settled_world().machines[CM1].supervisor.actions
    actions.demand(demanded=True)
    with pytest.raises(BrokenPromise, match="without HAD_PRE_START"):
        actions.started()


def test_a_daemon_that_never_sleeps_is_a_violation():
    world = booted_world(core=Core(wake_at=lambda _, state: state.now))
    with pytest.raises(BrokenPromise, match="asks to be woken for ever"):
        world.run_for(1000)


def test_a_scheduler_that_outlives_its_authority_without_a_successor_is_a_violation():
    world = settled_world()
    world.referees.settled = False
    leader, *others = world.machines.values()
    for machine in others:
        machine.power_off()
    for process in (leader.tree, leader.daemon, leader.supervisor):
        process.sigstop()
    with pytest.raises(BrokenPromise, match="outlives its authority"):
        world.run_for(10_000)


def test_two_pieces_of_work_at_once_are_a_violation():
    pool = settled_pool()
    daemon = pool.daemon_of(CM1)
    work = pool.sides[CM1].work
    daemon.files.begin(work)
    with pytest.raises(BrokenPromise, match="works on two things at once"):
        daemon.files.begin(work)


def test_a_clean_stop_that_never_ends_is_a_violation(monkeypatch):
    pool = settled_pool()
    day = OrderlyDay(pool.world, Random(1))
    day._busy.add(CM2)
    monkeypatch.setattr("tests.simulator.days.orderly_day.STOP_TIMEOUT_MS", 0)
    monkeypatch.setattr(pool, "faults", replace(pool.faults, flush_ms=100))
    with pytest.raises(BrokenPromise, match="the stop of cm2 does not end"):
        day._finish(CM2)


def test_a_loss_beyond_the_lag_that_status_has_shown_is_a_violation():
    pool = settled_pool()
    world = pool.world
    world.machines[CM2].power_off()
    world.run_for(20_000)
    with pytest.raises(BrokenPromise, match="status showed a lag of 0 ms"):
        VerdictDay(world, Random(1))._judge_loss(CM2, pool.stores[CM1].live, world.now, 0)


def test_a_member_whose_dead_twin_still_counts_is_a_violation():
    world = settled_world()
    daemon = world.machines[CM1].daemon
    config = daemon.state.record.config
    config = replace(config, now=replace(config.now, machines=((CM2, "its twin"),)))
    daemon.state = replace(daemon.state, record=replace(daemon.state.record, config=config))
    with pytest.raises(BrokenPromise, match="cm2 runs alone under its name"):
        OperatorDay(world, Random(1)).check_twin_is_replaced()


def test_a_start_in_a_deactivated_pool_is_a_violation():
    world = settled_world(core=ignoring(ActivationChanged))
    with pytest.raises(BrokenPromise, match="a scheduler has started although only"):
        boot_after_deactivate(world, Random(1))


def test_a_clone_that_runs_a_scheduler_is_a_violation():
    world = settled_world(Arbitration.NONE, ignoring(PeerRefused))
    Clone(world.machines[CM2])
    with pytest.raises(BrokenPromise, match="a clone of cm2 runs a scheduler"):
        world.run_for(20_000)
