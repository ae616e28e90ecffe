"""The real policy of replication keeps its promises, and the referees find deliberate faults."""

import pytest

from hadelect.core.effects import Run
from hadelect.core.frozen import replace
from hadelect.core.replication import policy
from hadelect.core.replication.effects import ActionDone, Concern, Install, Save, Snapshot
from hadelect.core.replication.events import Event, Heard, LeaderUpdate
from hadelect.core.replication.state import Decision, ReplicationRules, State
from hadelect.core.replication.versions import BreakCause, Lineage, Version
from hadelect.core.vocabulary import (
    LONGEST_LEASE_MS,
    ActionKind,
    Arbitration,
    Cause,
    Millis,
    Name,
    Term,
)
from tests.simulator.days import accidents
from tests.simulator.days.replica_chaos import accept
from tests.simulator.days.replica_faults import ReplicaFaults
from tests.simulator.days.swarm import bad_day, wait_for_equal_copies
from tests.simulator.referees.election_referee import BrokenPromise
from tests.simulator.referees.exemptions import Exemption
from tests.simulator.tests.sample_replicas import CM1, CM2, CM3, SETTLE_MS, settled_pool
from tests.simulator.world.contents import NOTHING, Contents, digest_of
from tests.simulator.world.daemon import Daemon
from tests.simulator.world.replica_policy import REAL_POLICY, Policy
from tests.simulator.world.replica_store import Kept, Trouble
from tests.simulator.world.replication import ReplicatedPool
from tests.simulator.world.world import REPLICATING
from tests.support.seeds import few_first


@pytest.mark.ci
@pytest.mark.parametrize("seed", few_first(range(8), 2))
def test_no_day_with_replication_breaks_a_promise(seed: int) -> None:
    assert bad_day(seed, REPLICATING).counters["versions taken"]


@pytest.mark.full
def test_a_seed_with_replication_always_gives_the_same_day() -> None:
    assert bad_day(1, REPLICATING).digest() == bad_day(1, REPLICATING).digest()


def test_copies_follow_the_leader() -> None:
    pool = settled_pool()
    wait_for_equal_copies(pool.world)
    assert len({store.live for store in pool.stores.values()}) == 1
    assert pool.stores[CM3].live != NOTHING


def test_a_power_cut_of_the_leader_loses_at_most_the_last_write() -> None:
    pool = settled_pool()
    before = pool.stores[CM1].live
    pool.world.machines[CM1].power_off()
    pool.world.run_for(SETTLE_MS)
    (leader,) = pool.world.leaders()
    missing = pool.referees.contents.first_missing(pool.stores[leader].live, before)
    assert missing in {NOTHING, before}


@pytest.mark.parametrize("frozen_ms", [1_300, 2_100])
def test_no_first_start_on_the_report_of_a_frozen_daemon(frozen_ms: int) -> None:
    """HAD has not declared the frozen daemon dead yet, but the daemon's report is outdated."""
    pool = settled_pool()
    for name in (CM1, CM2, CM3):
        pool.daemon_of(name).sigstop()
    pool.world.run_for(frozen_ms)
    pool.world.machines[CM1].kill_daemon()
    pool.world.run_for(500)
    assert pool.world.leaders() == [CM2]
    assert pool.world.machines[CM2].tree is None


@pytest.mark.parametrize("mode", [Arbitration.NONE, Arbitration.MAJORITY])
@pytest.mark.parametrize("forgotten", [Term(256), Term(257), Term(258)])
def test_copies_catch_up_at_once_with_a_leadership_that_all_hads_have_forgotten(
    mode: Arbitration, forgotten: Term
) -> None:
    """The term was the leader's, the standby's, or that of a third head node."""
    pool = settled_pool(mode=mode)
    daemon = pool.daemon_of(CM2)
    present = daemon.state.had.update
    daemon.feed(LeaderUpdate(None, forgotten))
    daemon.feed(present)
    pool.world.run_for(SETTLE_MS)
    assert pool.world.leaders() == [CM1]
    for name in (CM2, CM3):
        assert pool.daemon_of(name).replica.ready
        assert pool.daemon_of(name).replica.lag_ms < 5_000
        assert pool.stores[name].held.version.term >= forgotten


def test_a_winner_whose_daemon_is_frozen_gives_way() -> None:
    pool = settled_pool()
    pool.daemon_of(CM2).sigstop()
    pool.world.run_for(1_300)
    pool.world.machines[CM1].kill_daemon()
    pool.world.run_for(4_000)
    (leader,) = pool.world.leaders()
    assert leader != CM2
    assert pool.world.machines[leader].tree is not None


def test_a_state_that_is_deleted_just_before_a_start_is_repaired_first() -> None:
    pool = settled_pool()
    world = pool.world
    before = pool.stores[CM2].live

    def delete(line: str) -> None:
        if "LEADER (was" in line:
            pool.sides[CM2].writer.empty()

    world.tell = delete
    world.machines[CM1].power_off()
    world.run_for(SETTLE_MS)
    assert world.leaders() == [CM2]
    assert any("the state is gone" in line for line in world.log)
    assert world.machines[CM2].tree
    assert pool.referees.contents.first_missing(pool.stores[CM2].live, before) == NOTHING


def test_store_and_referee_both_refuse_an_installation_under_a_running_scheduler() -> None:
    pool = settled_pool()
    store = pool.stores[CM1]
    assert store.held is not None
    with pytest.raises(Trouble, match="a scheduler runs"):
        store.install(Install(1, store.held))
    with pytest.raises(BrokenPromise, match="installed under a running scheduler"):
        pool.referees.replaced(pool.world.machines[CM1], store.live)


def test_replacing_unsaved_writes_is_a_violation() -> None:
    pool = settled_pool()
    store = pool.stores[CM3]
    stranger = pool.referees.contents.write(store.live, pool.world.now)
    with pytest.raises(BrokenPromise, match="is overwritten, and kept nowhere"):
        pool.referees.replaced(pool.world.machines[CM3], stranger)


def test_a_policy_that_does_not_save_a_changed_copy_is_caught() -> None:
    pool = settled_pool(policy_with_changed(Install, save_live=None))
    pool.sides[CM3].writer.write()
    with pytest.raises(BrokenPromise, match="cm3: content .* is overwritten, and kept nowhere"):
        pool.world.run_for(2_000)


def policy_with_changed(kind: type, **fields: object) -> Policy:
    """Return the real policy, with `fields` replaced in each effect of the type `kind`."""

    def step(rules: ReplicationRules, state: State, event: Event, now: Millis) -> Decision:
        decided = policy.step(rules, state, event, now)
        effects = [replace(it, **fields) if isinstance(it, kind) else it for it in decided.effects]
        return Decision(decided.state, tuple(effects))

    return replace(REAL_POLICY, step=step)


def test_a_standby_that_does_not_save_the_version_before_a_break_is_caught() -> None:
    pool = settled_pool(policy_with_changed(Install, save_held=None))
    accidents.strike(pool.sides[CM1], accidents.gutted)
    with pytest.raises(BrokenPromise, match="cm[23]: content .* is overwritten, and kept nowhere"):
        pool.world.run_for(2_000)


@pytest.mark.full
def test_saving_many_writes_as_a_leftover_is_a_violation() -> None:
    """A leftover has no alarm, and is deleted later."""
    pool = settled_pool(policy_with_changed(Install, save_held=Save("it lost", Concern.LEFTOVER)))
    pool.world.run_for(40_000)
    accidents.strike(pool.sides[CM1], accidents.gutted)
    with pytest.raises(BrokenPromise, match="ms of writes as the leftover of a failover"):
        pool.world.run_for(2_000)


def power_cut_of_all(pool: ReplicatedPool) -> None:
    pool.faults = replace(pool.faults, unsynced=1.0)
    for machine in pool.world.machines.values():
        machine.power_off()
    for machine in pool.world.machines.values():
        machine.power_on()
    pool.world.run_for(SETTLE_MS)


def test_a_version_of_the_last_seconds_wins_over_a_crash_image() -> None:
    pool = settled_pool()
    before = pool.stores[CM1].content
    power_cut_of_all(pool)
    assert pool.world.counters["crash images"] == 1
    assert all(pool.referees.contents.contains(it.live, before) for it in pool.stores.values())
    assert pool.stores[CM1].catalog.concerns == [Concern.LEFTOVER]


@pytest.mark.full
def test_a_crash_image_that_is_far_ahead_is_repaired() -> None:
    pool = settled_pool()
    pool.stores[CM1].full = True
    pool.world.run_for(40_000)
    pool.stores[CM1].full = False
    power_cut_of_all(pool)
    assert pool.world.counters["crash images repaired"] == 1
    assert all(store.catalog.concerns == [Concern.ALARM] for store in pool.stores.values())


def test_an_unrepaired_crash_image_as_a_version_is_a_violation() -> None:
    pool = settled_pool(policy_with_changed(Snapshot, gap=BreakCause.UNWATCHED))
    pool.stores[CM1].full = True
    pool.world.run_for(40_000)
    pool.stores[CM1].full = False
    with pytest.raises(BrokenPromise, match="cm1 takes a crash image"):
        power_cut_of_all(pool)


@pytest.mark.parametrize("mode", [Arbitration.NONE, Arbitration.MAJORITY])
def test_a_reported_lag_that_is_too_short_is_a_violation(mode: Arbitration) -> None:
    """The leader cannot take versions, but its adverts claim that its version is current."""

    def boasts(rules: ReplicationRules, state: State, event: Event, now: Millis) -> Decision:
        if isinstance(event, Heard):
            event = Heard(event.sender, replace(event.advert, age_ms=Millis(0)))
        return policy.step(rules, state, event, now)

    pool = settled_pool(replace(REAL_POLICY, step=boasts), mode=mode)
    pool.stores[CM1].full = True
    pool.world.run_for(10_000)
    pool.world.machines[CM1].power_off()
    with pytest.raises(BrokenPromise, match="ms of writes of cm1, it said lag"):
        pool.world.run_for(SETTLE_MS)


@pytest.mark.full
@pytest.mark.parametrize("mode", [Arbitration.NONE, Arbitration.MAJORITY])
def test_ordinary_failovers_ask_and_alarm_nobody(mode: Arbitration) -> None:
    """Each member loses power as leader, and stays off for longer than REPLICATION_MAX_LAG."""
    pool = settled_pool(faults=ReplicaFaults(max_lag_ms=Millis(10_000), unsynced=1.0), mode=mode)
    world = pool.world
    for _ in range(4):
        (leader,) = world.leaders()
        world.machines[leader].power_off()
        world.run_for(SETTLE_MS + 40_000)
        assert any(machine.tree for machine in world.machines.values())
        world.machines[leader].power_on()
        world.run_for(SETTLE_MS)
    assert not world.counters["replication: refused"]
    assert {it for store in pool.stores.values() for it in store.catalog.concerns} == {
        Concern.LEFTOVER
    }


def daemon_of_had(pool: ReplicatedPool, name: Name = CM1) -> Daemon:
    daemon = pool.world.machines[name].daemon
    assert daemon is not None
    return daemon


def test_a_flush_that_is_confirmed_too_early_is_a_violation() -> None:
    pool = settled_pool()
    pool.sides[CM1].writer.write()
    daemon = pool.daemon_of(CM1)
    assert daemon is not None
    run = Run(7, ActionKind.FLUSH_STATE, Term(64), Cause.HANDOVER, CM1, CM2)
    daemon.side.client.run(daemon_of_had(pool), run)
    with pytest.raises(BrokenPromise, match="says that its last state is at cm2"):
        pool.referees.action_done(daemon, ActionDone(7, ok=True))


def test_a_foreign_write_is_dated_to_the_first_start_on_it() -> None:
    """Until that start, the write was no part of the pool's state."""
    contents = Contents()
    strange, other = contents.write(NOTHING, 1_000), contents.write(NOTHING, 2_000)
    contents.strange |= {strange, other}
    for now in (5_000, 9_000):
        contents.adopt(strange, now)
    assert (contents.written_at(strange), contents.written_at(other)) == (5_000, 2_000)


def test_one_version_number_with_two_digests_is_a_violation() -> None:
    pool = settled_pool()
    version = Version(Term(64), 1, digest_of(12345))
    with pytest.raises(BrokenPromise, match=r"takes 64\.1 with another content"):
        pool.referees.taken(CM2, Kept(Lineage(version), 12345))


def never_installs(rules: ReplicationRules, state: State, event: Event, now: Millis) -> Decision:
    decided = policy.step(rules, state, event, now)
    kept = tuple(effect for effect in decided.effects if not isinstance(effect, Install))
    return Decision(decided.state, kept)


@pytest.mark.full
def test_copies_that_never_become_equal_are_a_violation() -> None:
    pool = settled_pool(replace(REAL_POLICY, step=never_installs))
    with pytest.raises(BrokenPromise, match="not the same everywhere"):
        wait_for_equal_copies(pool.world)


def test_the_loss_of_a_scheduler_in_state_d_is_measured_up_to_its_sigkill() -> None:
    pool = settled_pool()
    machine, store = pool.world.machines[CM1], pool.stores[CM1]
    store.full = True
    pool.world.run_for(2_000)
    machine.stuck_until = pool.world.now + 60_000
    machine.kill_supervisor()
    pool.world.run_for(SETTLE_MS)
    assert machine.tree is not None
    assert 0 < pool.world.counters["loss at a start, worst ms"] <= 2_500


def test_a_standby_does_not_start_if_the_witness_heard_the_leader_for_much_longer() -> None:
    pool = settled_pool(size=2, witnesses=1, faults=ReplicaFaults(max_lag_ms=Millis(10_000)))
    world = pool.world
    others = [name for name in world.names if name != CM2]
    world.network.cut([link for name in others for link in ((CM2, name), (name, CM2))])
    world.run_for(60_000)
    world.machines[CM1].power_off()
    world.run_for(10_000)
    world.network.heal()
    world.run_for(SETTLE_MS)
    assert world.machines[CM2].tree is None
    assert "its lag is unknown or above" in world.log[-1]


def test_a_former_leader_needs_consent_if_the_witness_knows_of_a_later_leader() -> None:
    pool = settled_pool(size=2, witnesses=1, faults=ReplicaFaults(max_lag_ms=Millis(10_000)))
    world = pool.world
    world.machines[CM1].power_off()
    world.run_for(30_000)
    assert world.leaders() == [CM2]
    world.machines[CM2].power_off()
    world.machines[CM1].power_on()
    world.run_for(30_000)
    assert world.machines[CM1].tree is None
    accept(pool.sides[CM1])
    world.run_for(5_000)
    assert world.machines[CM1].tree is not None


@pytest.mark.ci
def test_a_failed_exec_leaves_the_state_unlocked() -> None:
    pool = settled_pool()
    machine = pool.world.machines[CM1]
    machine.exec_failures = 100
    assert machine.tree is not None
    machine.tree.exits("it exited")
    pool.world.run_for(SETTLE_MS)
    assert CM1 not in pool.world.leaders()
    assert not pool.stores[CM1].locked


@pytest.mark.ci
def test_the_lag_covers_the_writes_during_a_slow_snapshot() -> None:
    """The referee of starts compares this large loss with the reported lag."""
    pool = settled_pool(faults=ReplicaFaults(write_ms=(100, 100), snapshot_ms=(2_500, 2_500)))
    pool.world.run_for(37_000)
    pool.world.machines[CM1].power_off()
    pool.world.run_for(SETTLE_MS)
    assert pool.world.counters["loss at a start, worst ms"] > 5_000


def test_writes_that_are_deleted_before_any_version_has_them_are_excused() -> None:
    pool = settled_pool()
    pool.faults = replace(pool.faults, start_ms=(1_500, 1_500))
    side = pool.sides[CM1]
    side.kill()
    pool.world.run_for(1_000)
    assert side.machine.tree is not None
    side.machine.exec_failures = 100
    side.machine.tree.exits("it exited")
    accidents.strike(side, accidents.emptied)
    pool.world.run_for(SETTLE_MS)
    assert pool.world.leaders() == [CM2]
    assert pool.world.counters[Exemption.DESTROYED.counter] == 1


@pytest.mark.full
def test_a_returning_member_saves_its_state_if_the_wiped_others_reused_its_term() -> None:
    pool = settled_pool(faults=ReplicaFaults(is_negotiator=True))  # Any other would wait.
    world, machines = pool.world, pool.world.machines
    for name in (CM1, CM2):  # After these two failovers, cm1 leads again in a later term.
        machines[name].power_off()
        world.run_for(SETTLE_MS)
        machines[name].power_on()
        world.run_for(SETTLE_MS)
    assert world.leaders() == [CM1]
    for machine in machines.values():
        machine.power_off()
    for name in (CM1, CM2):
        machines[name].wipe()
        pool.stores[name].live = NOTHING
        machines[name].power_on()
    world.run_for(SETTLE_MS + LONGEST_LEASE_MS)
    machines[CM3].power_on()
    world.run_for(SETTLE_MS)
    assert pool.stores[CM3].catalog.asides
