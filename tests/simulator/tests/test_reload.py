"""Timings are reloaded while the pool runs, and the referees notice an unsafe change."""

import pytest

from hadelect.core import member
from hadelect.core.events import Event, Handover
from hadelect.core.frozen import replace
from hadelect.core.state import Decision, State
from hadelect.core.vocabulary import Arbitration, Millis, Rules
from tests.simulator.days.faults import Faults
from tests.simulator.days.random_settings import TIMINGS, timed
from tests.simulator.days.swarm import has_agreement
from tests.simulator.referees.election_referee import BrokenPromise
from tests.simulator.world.world import REAL_CORE, Core, World, pool_of
from tests.support.seeds import few_first

LONG = (2000, 10_000, 1667)
SHORT = (200, 1000, 250)
# The delay keeps messages under way at every reload.
SLOW = Faults(delay_ms=(20, 20), one_way_streams=True)


def pool(core: Core, timing: tuple[int, int, int], mode: Arbitration, members: int = 3) -> World:
    rules = tuple(timed(each, timing) for each in pool_of(members, 0, mode))
    world = World(rules, 4, SLOW, core)
    for machine in world.machines.values():
        machine.power_on()
    world.run_for(15_000)
    assert has_agreement(world)
    world.referees.causes.entries.clear()
    world.referees.settle()
    return world


def reload(world: World, name: str, timing: tuple[int, int, int]) -> None:
    machine = next(m for m in world.machines.values() if m.name == name)
    machine.reload(timed(machine.rules, timing), "another timing")


def cut_off_and_reloaded(core: Core, old: tuple[int, int, int], new: tuple[int, int, int]) -> None:
    """Cut the leader off and reload it, while the acknowledgement of a heartbeat is under way."""
    world = pool(core, old, Arbitration.MAJORITY)
    leader = world.leaders()[0]
    daemon = world.machines[leader].daemon
    assert daemon is not None
    assert daemon.state.leading is not None
    due = world.machines[leader].clock.when(daemon.state.leading.alive_due)
    world.run_until(due + 21)
    world.cut((leader, name) for name in world.names if name != leader)
    reload(world, leader, new)
    world.run_for(30_000)


def short_promises(rules: Rules, state: State, event: Event, now: Millis) -> Decision:
    """Step with a bug: a voter forgets how long its earlier promise lasts."""
    held = state.promise
    lost = state if held is None else replace(state, promise=replace(held, until=Millis(0)))
    return member.step(rules, lost, event, now)


@pytest.mark.parametrize("old, new", [(SHORT, LONG), (LONG, SHORT)])
def test_a_reload_of_a_cut_off_leader_never_gives_two_schedulers(
    old: tuple[int, int, int], new: tuple[int, int, int]
) -> None:
    """An ack is valid only for the lease that it promised. The referees detect an overlap."""
    cut_off_and_reloaded(REAL_CORE, old, new)


def test_two_schedulers_run_only_if_a_voter_forgets_its_longer_promise() -> None:

    def shorten(core: Core) -> None:
        world = pool(core, LONG, Arbitration.MAJORITY)
        leader = world.leaders()[0]
        for name in world.names:
            reload(world, name, SHORT)
        world.run_for(200)  # The members agree on the new lease.
        world.cut((leader, name) for name in world.names if name != leader)
        world.run_for(30_000)

    shorten(REAL_CORE)
    with pytest.raises(BrokenPromise, match="two schedulers"):
        shorten(Core(step=short_promises))


def test_a_late_ack_from_an_earlier_leadership_does_not_extend_the_lease() -> None:
    """The ack promises a long lease, but the voter has been released from that promise since."""
    world = pool(REAL_CORE, SHORT, Arbitration.MAJORITY)
    leader, other, voter = world.names
    world.network.longer[voter, leader] = 4000
    for timing in (LONG, SHORT):
        reload(world, leader, timing)
        world.run_for(50)
    for number, (old, new) in enumerate([(leader, other), (other, leader)]):
        world.machines[old].command(Handover(number, new, "an upgrade"))
        world.run_for(1000)
        assert world.leaders() == [new]
    world.run_for(1850)
    world.cut([(leader, other), (other, leader), (leader, voter), (voter, leader)])
    reload(world, leader, LONG)
    world.run_for(15_000)
    assert len(world.referees.running) == 1


@pytest.mark.ci
@pytest.mark.parametrize("mode", list(Arbitration))
@pytest.mark.parametrize("new", sorted(set(TIMINGS)))
@pytest.mark.parametrize("old", few_first([LONG, SHORT, (500, 3000, 500)], 1))
def test_a_rolling_change_of_the_timing_does_not_move_the_scheduler(
    old: tuple[int, int, int], new: tuple[int, int, int], mode: Arbitration
) -> None:
    for order in (1, -1):
        world = pool(REAL_CORE, old, mode)
        trees = [machine.tree for machine in world.machines.values()]
        for name in world.names[::order]:
            reload(world, name, new)
            world.run_for(5_000)
        world.run_for(30_000)
        assert [machine.tree for machine in world.machines.values()] == trees
        assert has_agreement(world)


@pytest.mark.full
@pytest.mark.parametrize("mode", list(Arbitration))
def test_a_storm_of_reloads_does_not_move_the_scheduler(mode: Arbitration) -> None:
    world = pool(REAL_CORE, (500, 3000, 500), mode)
    trees = [machine.tree for machine in world.machines.values()]
    for turn in range(15_000 // 7):
        reload(world, world.names[turn % 3], TIMINGS[turn % len(TIMINGS)])
        world.run_for(7)
    assert [machine.tree for machine in world.machines.values()] == trees


def test_a_pause_that_a_shorter_lease_makes_too_long_is_a_cause() -> None:
    """The supervisor is frozen for 2 s: harmless with a lease of 10 s, not with one of 1 s."""
    world = pool(REAL_CORE, LONG, Arbitration.NONE, members=1)
    world.machines["cm1"].pause(("supervisor",), 2000)
    assert not world.referees.causes.entries
    reload(world, "cm1", SHORT)
    world.run_for(2000)
    assert world.counters["inits killed by the daemon"] == 1
