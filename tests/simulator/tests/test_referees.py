"""Each referee fires when its promise is broken on purpose, by a broken core or a broken world."""

from collections.abc import Callable
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from hadelect.core import member
from hadelect.core.effects import EndLeadership, Persist, Record, Start
from hadelect.core.events import ControlleeChanged, Event, Tick
from hadelect.core.frozen import replace
from hadelect.core.messages import DeathProof
from hadelect.core.state import Decision, State
from hadelect.core.vocabulary import Arbitration, Millis, Name, Role, Rules, Term
from tests.simulator.days.faults import Faults
from tests.simulator.days.swarm import wait_for_agreement
from tests.simulator.referees.bounds import bound_ms
from tests.simulator.referees.election_referee import BrokenPromise
from tests.simulator.referees.exemptions import BAD_NETWORK_MS, Exemption
from tests.simulator.tests.sample_worlds import (
    SETTLE_MS,
    booted_world,
    deaf_leader_step,
    settled_world,
)
from tests.simulator.trace import Script
from tests.simulator.world.init import Init
from tests.simulator.world.world import Core, World, pool_of


def leader_tree(world: World) -> tuple[Name, Term]:
    name = world.leaders()[0]
    tree = world.machines[name].tree
    assert tree is not None
    return name, tree.term


def test_two_schedulers_in_mode_majority_are_a_violation() -> None:
    world = settled_world()
    other = world.machines[Name("cm3")]
    assert other.supervisor is not None
    with pytest.raises(BrokenPromise, match="two schedulers run: cm1 .*, cm3"):
        other.supervisor.init.start(Term(66), Millis(10**9))


def test_two_schedulers_in_mode_none_without_a_split_are_a_violation() -> None:
    world = settled_world(Arbitration.NONE)
    other = world.machines[Name("cm3")]
    assert other.supervisor is not None
    with pytest.raises(BrokenPromise, match="although they could talk"):
        other.supervisor.init.start(Term(66), Millis(10**9))


def test_an_overlap_that_outlasts_the_split_is_a_violation() -> None:
    world = settled_world(Arbitration.NONE, core=Core(step=deaf_leader_step))
    world.cut([(Name("cm1"), Name(n)) for n in ("cm2", "cm3")])
    world.cut([(Name(n), Name("cm1")) for n in ("cm2", "cm3")])
    world.run_for(8000)
    assert len(world.referees.running) == 2
    world.heal()
    with pytest.raises(BrokenPromise, match="although they could talk"):
        world.run_for(30_000)


def test_an_overlap_is_excused_only_while_the_frozen_leader_could_not_be_reached() -> None:
    """cm1's daemon is frozen whenever cm2 dials, and then dies. So cm2 never learns who leads."""
    world = World(pool_of(2, 0, Arbitration.NONE), 4, Faults())
    first, second = world.machines.values()
    first.power_on()
    world.run_for(SETTLE_MS)
    first.pause(("daemon", "supervisor"), 0)
    second.power_on()
    world.run_for(1800)
    first.resume()
    world.run_for(15)
    first.pause(("daemon", "supervisor"), 0)
    world.run_for(700)
    first.kill_daemon()
    world.run_for(1000)
    assert len(world.referees.running) == 2
    first.resume()
    world.run_for(SETTLE_MS)
    assert world.leaders() == ["cm2"]
    assert first.supervisor is not None
    with pytest.raises(BrokenPromise, match="although they could talk"):
        first.supervisor.init.start(Term(128), Millis(10**9))


@pytest.mark.parametrize("is_cut", [True, False])
def test_a_separation_lasts_while_one_end_is_frozen_but_a_freeze_begins_none(is_cut) -> None:
    """If the overlap is excused, the next check finds that the start had no election."""
    world = settled_world(Arbitration.NONE)
    leader, relay, other = world.machines.values()
    relay.pause(("daemon", "supervisor"), 0)
    world.cut([(leader.name, other.name), (other.name, leader.name)] * is_cut)
    leader.pause(("daemon",), 0)
    world.heal()
    world.run_for(10)
    with pytest.raises(BrokenPromise, match="which it never led" if is_cut else "could talk"):
        other.supervisor.init.start(Term(66), Millis(10**9))


@pytest.mark.parametrize(("ms", "verdict"), [(10, "which it never led"), (500, "could talk")])
def test_a_frozen_relay_excuses_a_start_only_until_the_first_messages_arrive(ms, verdict) -> None:
    world = settled_world(Arbitration.NONE)
    leader, relay, other = world.machines.values()
    relay.pause(("daemon", "supervisor"), 0)
    world.cut([(leader.name, other.name), (other.name, leader.name)])
    world.heal()
    world.run_for(ms)
    with pytest.raises(BrokenPromise, match=verdict):
        other.supervisor.init.start(Term(66), Millis(10**9))


def overlap_after_a_split(faults: Faults) -> World:
    """Return a pool whose two deaf leaders have just been connected again."""
    world = settled_world(Arbitration.NONE, core=Core(step=deaf_leader_step))
    world.cut([pair for n in ("cm2", "cm3") for pair in (("cm1", n), (n, "cm1"))])
    world.run_for(8000)
    world.faults = faults
    world.heal()
    return world


def test_a_bad_network_excuses_an_overlap_only_for_a_while() -> None:
    world = overlap_after_a_split(Faults(reorder=True))
    world.run_for(BAD_NETWORK_MS)
    assert world.counters[Exemption.SPLIT_ON_BAD_NETWORK.counter] == 1
    with pytest.raises(BrokenPromise, match="although they could talk"):
        world.run_for(10_000)


def test_two_schedulers_on_one_machine_are_a_violation() -> None:
    world = settled_world(Arbitration.NONE)
    with pytest.raises(BrokenPromise, match="two schedulers run on cm1"):
        Init(world.machines["cm1"].supervisor).start(Term(64), Millis(10**9))


def test_a_start_after_its_deadline_is_a_violation() -> None:
    world = settled_world()
    tree = world.machines["cm1"].tree
    world.referees.running.clear()
    tree.latest_asked = 0
    with pytest.raises(BrokenPromise, match="after its deadline"):
        world.referees.tree_started(tree)


@pytest.mark.parametrize(
    ("words", "then", "exemption"),
    [
        ("", "run 3s", Exemption.HUNG_ON_OWN_STATE),
        ("shared", "run 1s", Exemption.HUNG_UNTOLD),
        ("shared", "run 3s;cut cm1", Exemption.HUNG_UNTOLD),
        ("shared", "run 3s", None),
    ],
)
def test_a_start_beside_a_hung_scheduler_is_a_violation_on_a_shared_state(words, then, exemption):
    script = Script()
    hangs = (f"pool 3 majority {words}", "run 5s", "unkillable cm1 60s", "kill cm1 init")
    for command in (*hangs, *then.split(";")):
        script.obey(command)
    world = script.world
    world.counters.clear()
    with nullcontext() if exemption else pytest.raises(BrokenPromise, match="tree of cm1 hangs"):
        world.referees.start_ordered(world.machines["cm2"].daemon)
    assert [one for one in Exemption if world.counters[one.counter]] == [exemption] * bool(
        exemption
    )


def test_two_leaders_of_one_term_are_a_violation() -> None:

    def step(rules: Rules, state: State, event: Event, now: Millis) -> Decision:
        if isinstance(event, Tick) and now > state.since + 3500 and state.role is Role.PASSIVE:
            return Decision(replace(state, now=now, role=Role.LEADER, term=Term(64)))
        return member.step(rules, state, event, now)

    world = booted_world(core=Core(step=step, wake_at=lambda _, state: Millis(state.now + 100)))
    for one in world.names:
        world.cut([(one, other) for other in world.names if other != one])
    with pytest.raises(BrokenPromise, match="term 64 is led by cm1 and cm"):
        world.run_for(8000)


@pytest.mark.parametrize("wiped", [2, 3])
def test_a_term_may_be_used_again_only_if_all_disks_have_lost_it(wiped: int) -> None:
    """A pool that has lost all disks may give its term offsets to other members."""
    world = settled_world()
    first, second, _ = machines = list(world.machines.values())
    led = first.daemon.state
    heir = SimpleNamespace(
        name=second.name, state=led, rules=SimpleNamespace(term_offset=lambda _: 0)
    )
    world.referees.settled = False
    for machine in machines:
        machine.power_off()
    for machine in machines[-wiped:]:
        machine.wipe()
    remembered = pytest.raises(BrokenPromise, match="is led by cm1 and cm2")
    with remembered if wiped < len(machines) else nullcontext():
        world.referees.role_changed(heir, led)


def test_leading_a_term_of_another_member_is_a_violation() -> None:
    """A term's remainder by TERM_STRIDE says which member may lead it."""
    world = settled_world()
    daemon = world.machines[Name("cm2")].daemon
    assert daemon is not None
    before = daemon.state
    daemon.state = replace(before, role=Role.LEADER, term=Term(128))
    with pytest.raises(BrokenPromise, match="not one of cm2's"):
        world.referees.role_changed(daemon, before)


def test_two_votes_in_one_term_are_a_violation() -> None:
    world = settled_world()
    world.referees.persisted(Name("cm3"), Record(term=Term(640), vote=Name("cm1")))
    with pytest.raises(BrokenPromise, match="cm3 votes for cm1 and cm2 in term 640"):
        world.referees.persisted(Name("cm3"), Record(term=Term(640), vote=Name("cm2")))


def test_a_falling_fencing_token_is_a_violation() -> None:
    world = settled_world()
    name, term = leader_tree(world)
    tree = world.machines[name].tree
    assert tree is not None
    tree.term = Term(term - 1)
    with pytest.raises(BrokenPromise, match="fencing token"):
        world.referees.term_changed(tree)


def test_a_start_without_stored_votes_is_a_violation() -> None:

    def step(rules: Rules, state: State, event: Event, now: Millis) -> Decision:
        decided = member.step(rules, state, event, now)
        blank = tuple(
            replace(effect, record=replace(effect.record, vote=None))
            if isinstance(effect, Persist)
            else effect
            for effect in decided.effects
        )
        return Decision(decided.state, blank)

    world = booted_world(core=Core(step=step))
    with pytest.raises(BrokenPromise, match=r"with the votes of \[\] only"):
        world.run_for(SETTLE_MS)


def test_a_start_by_a_member_that_does_not_lead_is_a_violation() -> None:

    def step(rules: Rules, state: State, event: Event, now: Millis) -> Decision:
        decided = member.step(rules, state, event, now)
        if isinstance(event, Tick) and state.role is Role.PASSIVE and rules.me == "cm3":
            return Decision(decided.state, (*decided.effects, Start(Term(66), Millis(now + 9000))))
        return decided

    world = booted_world(core=Core(step=step))
    with pytest.raises(BrokenPromise, match="cm3 starts term 66, which it never led"):
        world.run_for(3000)


def test_a_scheduler_that_outlives_its_deadline_is_a_violation() -> None:
    world = settled_world()
    machine = world.machines[world.leaders()[0]]
    for process in (machine.tree, machine.daemon, machine.supervisor):
        assert process is not None
        process.sigstop()  # With all three frozen, nothing enforces the deadline.
    with pytest.raises(BrokenPromise, match="outlives its authority|two schedulers"):
        world.run_for(10_000)


def test_a_death_notice_for_a_running_scheduler_is_a_violation() -> None:
    world = settled_world()
    name, term = leader_tree(world)
    with pytest.raises(BrokenPromise, match="its tree lives"):
        world.referees.secret_revealed(DeathProof(term, name, "00"))


def forever_passive(rules: Rules, state: State) -> Millis:
    del rules
    return Millis(state.now + 1000)


def deaf(rules: Rules, state: State, event: Event, now: Millis) -> Decision:
    return Decision(replace(state, now=now))


def test_no_leader_after_healing_is_a_violation() -> None:
    world = booted_world(core=Core(step=deaf, wake_at=forever_passive))
    with pytest.raises(BrokenPromise, match="no agreement .* ms after healing: cm1 PRE"):
        wait_for_agreement(world)


def test_the_time_limit_grows_with_the_pool_and_the_lease() -> None:
    small, large = pool_of(3)[0], pool_of(9)[0]
    assert bound_ms(small, Faults()) < bound_ms(large, Faults())
    slow = replace(small, lease_ms=Millis(30_000))
    assert bound_ms(slow, Faults()) > bound_ms(small, Faults()) + 3 * 27_000


def resigns_of_its_own(rules: Rules, state: State, event: Event, now: Millis) -> Decision:
    decided = member.step(rules, state, event, now)
    if isinstance(event, Tick) and state.role is Role.LEADER and now > state.since + 20_000:
        stopped = EndLeadership(state.term, kill=True, because="a whim")
        return Decision(decided.state, (*decided.effects, stopped))
    return decided


def test_a_stop_of_the_scheduler_without_a_cause_is_a_violation() -> None:
    world = settled_world(core=Core(step=resigns_of_its_own))
    with pytest.raises(BrokenPromise, match="without a cause: the scheduler of cm1"):
        world.run_for(30_000)


def restarts_on_a_standbys_death(rules: Rules, state: State, event: Event, now: Millis) -> Decision:
    decided = member.step(rules, state, event, now)
    peers = [peer for peer in state.peers if now - peer.heard_at > 2 * rules.lease_ms]
    if state.role is Role.LEADER and peers and not isinstance(event, ControlleeChanged):
        return Decision(
            decided.state,
            (*decided.effects, EndLeadership(state.term, kill=True, because="a peer is silent")),
        )
    return decided


def test_the_loss_of_a_spare_standby_does_not_excuse_a_stop() -> None:
    world = settled_world(core=Core(step=restarts_on_a_standbys_death))
    world.machines[Name("cm3")].power_off()
    with pytest.raises(BrokenPromise, match="without a cause"):
        world.run_for(20_000)


def test_the_loss_of_a_standby_is_a_cause_while_the_other_may_not_vote_yet() -> None:
    world = settled_world()
    wiped, other = (world.machines[Name(name)] for name in ("cm2", "cm3"))
    wiped.power_off()
    wiped.wipe()
    wiped.power_on()
    while wiped.daemon is None or wiped.daemon.state.leader != "cm1":
        world.run_for(10)
    assert not world.referees.causes.entries
    other.power_off()
    assert world.referees.causes.entries
    world.run_for(5000)
    assert world.counters["schedulers killed at their deadline"]


def test_a_disk_that_works_again_may_make_a_leader() -> None:
    """cm3 is cut off in mode none, and could not store its vote. Its start is no violation."""
    world = settled_world(Arbitration.NONE)
    alone = world.machines[Name("cm3")]
    alone.disk.full = True
    for other in ("cm1", "cm2"):
        world.cut([(Name(other), alone.name), (alone.name, Name(other))])
    world.run_for(bound_ms(alone.rules, world.faults) + 1000)
    assert world.leaders() == ["cm1"]
    world.referees.causes.entries.clear()
    alone.disk.recover()
    world.run_for(5000)
    assert world.leaders() == ["cm1", "cm3"]


@pytest.mark.parametrize(
    "happens",
    [
        lambda world: world.machines[Name("cm3")].power_off(),
        lambda world: world.machines[Name("cm3")].kill_daemon(),
        lambda world: world.machines[Name("cm1")].pause(("daemon",), 1000),
        lambda world: world.cut([(Name("cm1"), Name("cm3")), (Name("cm3"), Name("cm1"))]),
        lambda world: world.machines[Name("cm1")].disk.stall(world.now + 5000),
    ],
    ids=["standby lost", "standby crashes", "short pause", "one link cut", "slow disk"],
)
def test_a_harmless_fault_is_no_cause_and_does_not_move_the_leader(
    happens: Callable[[World], None],
) -> None:
    world = settled_world()
    happens(world)
    world.run_for(1000)
    world.machines[Name("cm1")].resume()
    assert not world.referees.causes.entries
    world.run_for(60_000)
    assert world.leaders() == ["cm1"]


def test_a_primary_that_waits_may_return_after_the_pool_has_settled() -> None:
    """The primary's wait remains a cause of a move, while all other causes are forgotten."""
    world = World(
        pool_of(3, use_primary=True, restart_limit=1, unfit_cooldown_ms=9000), 4, Faults()
    )
    primary = world.machines[Name("cm1")]
    for machine in world.machines.values():
        machine.power_on()
    for _ in range(2):
        world.run_for(SETTLE_MS)
        assert world.leaders() == ["cm1"]
        primary.kill_daemon()
    wait_for_agreement(world, calm_ms=0)
    assert world.leaders() == ["cm2"]
    assert world.referees.causes.recent() == ["the primary waits"]
    world.run_for(10_000)
    assert world.leaders() == ["cm1"]
    wait_for_agreement(world, calm_ms=0)
    assert not world.referees.causes.entries


def test_a_lost_disk_excuses_one_fall_of_the_fencing_token() -> None:
    """The token may fall below a term that the lost disk knew, but may not fall again."""
    world = settled_world()
    third = world.machines[Name("cm3")]
    third.power_off()
    third.wipe()
    world.run_for(1)
    world.referees.persisted(third.name, Record(term=Term(2), vote=third.name))
    world.referees.term_changed(SimpleNamespace(term=2))
    with pytest.raises(BrokenPromise, match="fencing token 1 after 2"):
        world.referees.term_changed(SimpleNamespace(term=1))
    with pytest.raises(BrokenPromise, match="cm3 votes for cm3 and cm2 in term 2"):
        world.referees.persisted(third.name, Record(term=Term(2), vote=Name("cm2")))
