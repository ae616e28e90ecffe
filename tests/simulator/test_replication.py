"""Replication beside the election: the real policy keeps its promises; each referee can fire."""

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
from tests.seeds import few_first
from tests.simulator import accidents
from tests.simulator.contents import NOTHING, Contents, digest_of
from tests.simulator.daemon import Daemon
from tests.simulator.exemptions import Exemption
from tests.simulator.referees import BrokenPromise
from tests.simulator.replica_chaos import accept
from tests.simulator.replica_faults import ReplicaFaults
from tests.simulator.replica_policy import REAL_POLICY, Policy
from tests.simulator.replica_store import Kept, Trouble
from tests.simulator.replication import ReplicatedPool
from tests.simulator.sample_replicas import CM1, CM2, CM3, SETTLE_MS, settled_pool
from tests.simulator.swarm import bad_day, wait_for_equal_copies
from tests.simulator.world import REPLICATING


@pytest.mark.ci
@pytest.mark.parametrize("seed", few_first(range(8), 2))
def test_a_day_with_replication(seed: int) -> None:
    """Nothing is overwritten, lost unsaid, or left different, whatever happens on this day."""
    assert bad_day(seed, REPLICATING).counters["versions taken"]


@pytest.mark.full
def test_a_day_with_replication_is_one_day() -> None:
    """The same seed lives the same day, to the last throw of the dice."""
    assert bad_day(1, REPLICATING).digest() == bad_day(1, REPLICATING).digest()


def test_copies_follow_the_leader() -> None:
    """What the scheduler writes is soon on every member."""
    pool = settled_pool()
    wait_for_equal_copies(pool.world)
    assert len({store.live for store in pool.stores.values()}) == 1
    assert pool.stores[CM3].live != NOTHING


def test_a_crash_loses_no_more_than_the_lag() -> None:
    """The next leader starts on what it has, and had said how old that may be."""
    pool = settled_pool()
    before = pool.stores[CM1].live
    pool.world.machines[CM1].power_off()
    pool.world.run_for(SETTLE_MS)
    (leader,) = pool.world.leaders()
    missing = pool.referees.contents.first_missing(pool.stores[leader].live, before)
    assert missing in {NOTHING, before}


@pytest.mark.parametrize("frozen_ms", [1_300, 2_100])
def test_no_first_start_on_the_report_of_a_frozen_daemon(frozen_ms: int) -> None:
    """Seed 415403: its HAD had not missed it yet, and the leader had written on."""
    pool = settled_pool()
    for name in (CM1, CM2, CM3):
        pool.daemon_of(name).sigstop()
    pool.world.run_for(frozen_ms)
    pool.world.machines[CM1].kill_daemon()
    pool.world.run_for(500)
    assert pool.world.leaders() == [CM2]
    assert pool.world.machines[CM2].tree is None


@pytest.mark.parametrize("mode", [Arbitration.NONE, Arbitration.MAJORITY])
def test_copies_catch_up_with_a_leadership_that_all_hads_have_forgotten(mode: Arbitration) -> None:
    """Seed 413787: they stayed "too old" for ever."""
    pool = settled_pool(size=2, mode=mode, faults=ReplicaFaults(max_lag_ms=5_000))
    daemon = pool.daemon_of(CM2)
    present = daemon.state.had.update
    daemon.feed(LeaderUpdate(None, Term(257)))
    daemon.feed(present)
    pool.world.run_for(2 * SETTLE_MS)
    assert daemon.replica.lag_ms < 5_000
    assert pool.stores[CM2].held.version.term > 257


def test_a_winner_whose_daemon_is_frozen_gives_way() -> None:
    pool = settled_pool()
    pool.daemon_of(CM2).sigstop()
    pool.world.run_for(1_300)
    pool.world.machines[CM1].kill_daemon()
    pool.world.run_for(4_000)
    (leader,) = pool.world.leaders()
    assert leader != CM2
    assert pool.world.machines[leader].tree is not None


def test_the_state_is_deleted_in_the_moment_of_a_start() -> None:
    """Seed 800885: nobody can have noticed. Nothing starts on nothing; it comes back first."""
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


def test_nothing_is_installed_while_a_controllee_runs() -> None:
    """The lock prevents it, and a referee would see it."""
    pool = settled_pool()
    store = pool.stores[CM1]
    assert store.held is not None
    with pytest.raises(Trouble, match="a scheduler runs"):
        store.install(Install(1, store.held))
    with pytest.raises(BrokenPromise, match="installed under a running scheduler"):
        pool.referees.replaced(pool.world.machines[CM1], store.live)


def test_what_is_overwritten_and_kept_nowhere_is_seen() -> None:
    """Somebody wrote to a copy long ago, and the copy is replaced now."""
    pool = settled_pool()
    store = pool.stores[CM3]
    stranger = pool.referees.contents.write(store.live, pool.world.now)
    with pytest.raises(BrokenPromise, match="is overwritten, and kept nowhere"):
        pool.referees.replaced(pool.world.machines[CM3], stranger)


def test_a_policy_that_keeps_nothing_aside() -> None:
    """Somebody writes to a copy; the policy repairs it and forgets what was there."""
    pool = settled_pool(policy_with_changed(Install, save_live=None))
    pool.sides[CM3].writer.write()
    with pytest.raises(BrokenPromise, match="cm3: content .* is overwritten, and kept nowhere"):
        pool.world.run_for(2_000)


def policy_with_changed(kind: type, **fields: object) -> Policy:
    """The real policy, but its effects of that kind have these fields."""

    def step(rules: ReplicationRules, state: State, event: Event, now: Millis) -> Decision:
        decided = policy.step(rules, state, event, now)
        effects = [replace(it, **fields) if isinstance(it, kind) else it for it in decided.effects]
        return Decision(decided.state, tuple(effects))

    return replace(REAL_POLICY, step=step)


def test_a_standby_that_does_not_save_what_a_break_replaces() -> None:
    """The leader's files are gutted, and only the leader saves the version before."""
    pool = settled_pool(policy_with_changed(Install, save_held=None))
    accidents.strike(pool.sides[CM1], accidents.gutted)
    with pytest.raises(BrokenPromise, match="cm[23]: content .* is overwritten, and kept nowhere"):
        pool.world.run_for(2_000)


@pytest.mark.full
def test_a_long_line_that_is_saved_as_a_leftover() -> None:
    """Such a copy alarms nobody, and is deleted in time."""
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


def test_a_crash_image_that_becomes_a_version_is_seen() -> None:
    pool = settled_pool(policy_with_changed(Snapshot, gap=BreakCause.UNWATCHED))
    pool.stores[CM1].full = True
    pool.world.run_for(40_000)
    pool.stores[CM1].full = False
    with pytest.raises(BrokenPromise, match="cm1 takes a crash image"):
        power_cut_of_all(pool)


@pytest.mark.parametrize("mode", [Arbitration.NONE, Arbitration.MAJORITY])
def test_a_lag_that_is_too_short_is_seen(mode: Arbitration) -> None:
    """The leader cannot take versions, and its adverts say that all is there."""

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


def test_a_flush_that_is_confirmed_too_early() -> None:
    """The last write is nowhere else."""
    pool = settled_pool()
    pool.sides[CM1].writer.write()
    daemon = pool.daemon_of(CM1)
    assert daemon is not None
    run = Run(7, ActionKind.FLUSH_STATE, Term(64), Cause.HANDOVER, CM1, CM2)
    daemon.side.client.run(daemon_of_had(pool), run)
    with pytest.raises(BrokenPromise, match="says that its last state is at cm2"):
        pool.referees.action_done(daemon, ActionDone(7, ok=True))


def test_what_a_stranger_wrote_counts_from_the_start_on_it() -> None:
    """Seed 11000853: until a leader took it as it was, the pool's state was without it."""
    contents = Contents()
    strange, other = contents.write(NOTHING, 1_000), contents.write(NOTHING, 2_000)
    contents.strange |= {strange, other}
    for now in (5_000, 9_000):
        contents.adopt(strange, now)
    assert (contents.written_at(strange), contents.written_at(other)) == (5_000, 2_000)


def test_one_place_with_two_digests() -> None:
    pool = settled_pool()
    version = Version(Term(64), 1, digest_of(12345))
    with pytest.raises(BrokenPromise, match=r"takes 64\.1 with another content"):
        pool.referees.taken(CM2, Kept(Lineage(version), 12345))


def never_installs(rules: ReplicationRules, state: State, event: Event, now: Millis) -> Decision:
    """Never installs anything."""
    decided = policy.step(rules, state, event, now)
    kept = tuple(effect for effect in decided.effects if not isinstance(effect, Install))
    return Decision(decided.state, kept)


@pytest.mark.full
def test_copies_that_never_follow_are_seen() -> None:
    """After healing, all copies are the leader's within the bound."""
    pool = settled_pool(replace(REAL_POLICY, step=never_installs))
    with pytest.raises(BrokenPromise, match="not the same everywhere"):
        wait_for_equal_copies(pool.world)


def test_who_hangs_in_the_kernel_writes_no_more() -> None:
    """Seed 696: the lag is judged by what was written until its SIGKILL, not until it is gone."""
    pool = settled_pool()
    machine, store = pool.world.machines[CM1], pool.stores[CM1]
    store.full = True
    pool.world.run_for(2_000)
    machine.stuck_until = pool.world.now + 60_000
    machine.kill_supervisor()
    pool.world.run_for(SETTLE_MS)
    assert machine.tree is not None
    assert 0 < pool.world.counters["loss at a start, worst ms"] <= 2_500


def test_a_leader_that_only_a_witness_heard() -> None:
    """It led on for a minute while the other member was cut off, and is gone when that is back."""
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


def test_a_witness_knows_who_led_while_we_were_away() -> None:
    """Two members and a witness: the first was away for longer than REPLICATION_MAX_LAG, the second
    led and is lost. The first one's state is not taken for the newest, though it wrote it.
    """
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
def test_an_exec_that_fails_locks_nothing() -> None:
    """Seed 97: its init is gone; what its member should install is installed."""
    pool = settled_pool()
    machine = pool.world.machines[CM1]
    machine.exec_failures = 100
    assert machine.tree is not None
    machine.tree.exits("it exited")
    pool.world.run_for(SETTLE_MS)
    assert CM1 not in pool.world.leaders()
    assert not pool.stores[CM1].locked


@pytest.mark.ci
def test_a_slow_snapshot_under_a_steady_writer_makes_nothing_younger() -> None:
    """What is written from its beginning on is counted, though the next one is long not due."""
    pool = settled_pool(faults=ReplicaFaults(write_ms=(100, 100), snapshot_ms=(2_500, 2_500)))
    pool.world.run_for(37_000)
    pool.world.machines[CM1].power_off()
    pool.world.run_for(SETTLE_MS)
    assert pool.world.counters["loss at a start, worst ms"] > 5_000


def test_what_is_deleted_before_a_version_has_it_is_no_members_loss() -> None:
    """Seed 5451: the leader's scheduler is dead, its replication daemon not yet there again."""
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
def test_what_the_third_brings_back_is_no_ancestor() -> None:
    """Two lose their disks while it is away, and the leader gets a term that it had before: what
    the third has of that term is kept aside there, not continued.
    """
    pool = settled_pool()
    world, machines = pool.world, pool.world.machines
    for name in (CM1, CM2):  # Then cm1 leads again, in a second term of its own.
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
