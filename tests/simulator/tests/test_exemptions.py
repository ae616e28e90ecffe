"""The referees of starts and of moves can fail, and each exemption covers only what it names.

Most tests here put a scheduler on a machine by hand, as a faulty product would. So they do not
depend on how the real product avoids the loss.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from hadelect.core.events import Drain, Shutdown
from hadelect.core.replication.effects import Concern
from hadelect.core.replication.versions import Lineage, Replica, Version
from hadelect.core.vocabulary import Arbitration, Millis, Name, Term
from tests.simulator.days import accidents, coverage
from tests.simulator.days.replica_chaos import accept
from tests.simulator.days.replica_faults import ReplicaFaults
from tests.simulator.days.swarm import wait_for_equal_copies
from tests.simulator.referees.election_referee import BrokenPromise
from tests.simulator.referees.evidence import NO_RECORD
from tests.simulator.referees.exemptions import Exemption
from tests.simulator.tests.sample_replicas import CM1, CM2, CM3, judge_start, settled_pool
from tests.simulator.world.contents import NOTHING, Content, digest_of
from tests.simulator.world.replica_store import Kept
from tests.simulator.world.replication import ReplicatedPool

W1 = Name("w1")
LOSES = "loses .* ms of writes of cm1, it said lag 0 ms"


@contextmanager
def assert_excused(pool: ReplicatedPool, exemption: Exemption) -> Iterator[None]:
    before = pool.world.counters[exemption.counter]
    yield
    assert pool.world.counters[exemption.counter] == before + 1


def isolate(pool: ReplicatedPool, name: Name) -> None:
    others = [other for other in pool.world.names if other != name]
    pool.world.cut([link for other in others for link in ((name, other), (other, name))])


def reinstall(pool: ReplicatedPool, *names: Name) -> None:
    """Give these machines empty disks, and boot them."""
    for name in names:
        machine = pool.world.machines[name]
        machine.power_off()
        machine.wipe()
        machine.power_on()


def freeze_replication(pool: ReplicatedPool, *names: Name) -> None:
    for name in names:
        pool.daemon_of(name).sigstop()


def test_no_referee_reads_the_state_of_a_daemon() -> None:
    here = Path(__file__).parents[1] / "referees"
    subjects = ("copies", "moves", "starts", "reports", "replication")
    files = [here / f"{subject}_referee.py" for subject in subjects]
    private = re.compile(r"\.state\b|\.provenance|\.note\b|\.found\(|\.role\b|\.leaders\(")
    for file in (*files, here / "history.py", here / "evidence.py"):
        assert not private.findall(file.read_text()), file


def test_the_report_counts_every_exemption() -> None:
    counters = settled_pool().world.counters
    counters[Exemption.NO_RECORD.counter] = 7
    report = "\n".join(coverage.table(counters))
    assert "7  NO_RECORD: No member in reach" in report
    assert all(exemption.value in report for exemption in Exemption)


# -- records ---------------------------------------------------------------------------------------


def test_a_member_that_never_had_a_copy_still_has_a_record_after_a_reboot() -> None:
    """cm2's HAD has followed the leader, so cm2 can know that a start without files is a loss."""
    pool = settled_pool(size=2, witnesses=1)
    freeze_replication(pool, CM2)
    pool.stores[CM2].wipe(files=True)
    for machine in pool.world.machines.values():
        machine.power_off()
    with pytest.raises(BrokenPromise, match=LOSES):
        judge_start(pool, CM2, NOTHING)


@pytest.mark.parametrize("mode", [Arbitration.NONE, Arbitration.MAJORITY])
def test_only_in_mode_none_a_heartbeat_from_before_the_start_is_no_record(mode) -> None:
    pool = settled_pool(mode=mode)
    freeze_replication(pool, CM2)
    pool.stores[CM2].wipe(files=True)
    for machine in pool.world.machines.values():
        machine.power_off()
    with pytest.raises(BrokenPromise, match=LOSES):
        judge_start(pool, CM2, NOTHING)
    pool.referees.history.present[CM1].began_at = pool.world.now + 1
    is_excused = mode is Arbitration.NONE
    with assert_excused(pool, Exemption.NO_RECORD) if is_excused else pytest.raises(BrokenPromise):
        judge_start(pool, CM2, NOTHING)


@pytest.mark.parametrize("witness", ["in reach", "cut off", "reinstalled"])
def test_the_record_of_a_witness_counts_while_it_exists_and_is_in_reach(witness: str) -> None:
    pool = settled_pool(size=2, witnesses=1)
    pool.world.machines[CM1].power_off()
    reinstall(pool, CM2)
    if witness == "cut off":
        isolate(pool, W1)
    elif witness == "reinstalled":
        reinstall(pool, W1)
    pool.world.run_for(3_000)
    if witness == "in reach":
        with pytest.raises(BrokenPromise, match=LOSES):
            judge_start(pool, CM2, NOTHING)
    else:
        with assert_excused(pool, Exemption.NO_RECORD):
            judge_start(pool, CM2, NOTHING)


@pytest.mark.parametrize("mode", [Arbitration.NONE, Arbitration.MAJORITY])
def test_a_pool_with_voters_must_find_a_record_unless_a_disk_was_lost(mode, monkeypatch) -> None:
    pool = settled_pool(mode=mode)
    monkeypatch.setattr(pool.referees.evidence, "known_until", lambda *_: NO_RECORD)
    if mode is Arbitration.MAJORITY:
        with pytest.raises(BrokenPromise, match="although no record was lost"):
            judge_start(pool, CM2, NOTHING)
        reinstall(pool, CM3)
    with assert_excused(pool, Exemption.NO_RECORD):
        judge_start(pool, CM2, NOTHING)


def test_an_excused_loss_does_not_excuse_the_next_one() -> None:
    pool = settled_pool()
    reinstall(pool, CM2)
    with assert_excused(pool, Exemption.NO_RECORD):
        judge_start(pool, CM2, NOTHING)
    with pytest.raises(BrokenPromise, match=LOSES):
        judge_start(pool, CM3, NOTHING)


def test_the_lock_has_a_record_until_an_older_lock_comes_back() -> None:
    pool = settled_pool(size=1, mode=Arbitration.LOCK)
    reinstall(pool, CM1)
    with pytest.raises(BrokenPromise, match=LOSES):
        judge_start(pool, CM1, NOTHING)
    pool.world.referees.lock_restored()
    with assert_excused(pool, Exemption.NO_RECORD):
        judge_start(pool, CM1, NOTHING)


# -- starts ----------------------------------------------------------------------------------------


def let_standbys_lag(pool: ReplicatedPool, length_ms: int = 4_000) -> Content:
    """Let the leader write on without versions, and return what the standbys have."""
    pool.stores[CM1].full = True
    pool.world.run_for(length_ms)
    return pool.stores[CM2].live


def test_a_loss_within_the_lag_needs_no_exemption_unless_it_is_above_the_limit() -> None:
    pool = settled_pool()
    copy, said = let_standbys_lag(pool), Replica(lag_ms=Millis(4_000))
    judge_start(pool, CM2, copy, said)
    assert not any(pool.world.counters[exemption.counter] for exemption in Exemption)
    pool.faults = SimpleNamespace(max_lag_ms=1_000)
    with pytest.raises(BrokenPromise, match="without consent"):
        judge_start(pool, CM2, copy, said)


def test_a_consent_covers_the_member_that_got_it() -> None:
    pool = settled_pool()
    copy = let_standbys_lag(pool)
    accept(pool.sides[CM2])
    with assert_excused(pool, Exemption.ACCEPTED_LOSS):
        judge_start(pool, CM2, copy)
    with pytest.raises(BrokenPromise, match=LOSES):
        judge_start(pool, CM3, copy)


def test_a_restart_must_find_all_that_its_scheduler_left() -> None:
    """The operator's consent is no excuse here, because the running leader has refused it."""
    pool = settled_pool()
    accept(pool.sides[CM1])
    older = pool.referees.contents.before(pool.stores[CM1].live)
    with pytest.raises(BrokenPromise, match="cm1 starts again on"):
        pool.referees.starts.judge(pool.referees.history.present[CM1], older)


def test_a_start_without_a_known_version_must_be_logged() -> None:
    pool = settled_pool()
    judge_start(pool, CM2, pool.stores[CM1].live, Replica(known=Version(Term(64), 999, "ff")))
    with pytest.raises(BrokenPromise, match=r"knows 64\.999, and tells nobody"):
        pool.world.run_for(2_000)


def test_a_start_must_fetch_a_newer_copy_within_reach() -> None:
    pool = settled_pool(size=2, witnesses=1)
    pool.stores[CM2].full = True
    pool.world.run_for(1_000)
    pool.quiet = True
    pool.world.run_for(3_000)
    with pytest.raises(BrokenPromise, match="cm1 within its reach has"):
        judge_start(pool, CM2, pool.stores[CM2].live, Replica(lag_ms=Millis(9_000)))


@pytest.mark.parametrize("mode", [Arbitration.NONE, Arbitration.MAJORITY])
def test_only_mode_none_excuses_the_writes_beyond_a_split(mode: Arbitration) -> None:
    pool = settled_pool(mode=mode)
    copy = pool.stores[CM2].live
    isolate(pool, CM1)
    pool.world.run_for(2_000)
    with pytest.raises(BrokenPromise, match=LOSES):
        judge_start(pool, CM2, pool.referees.contents.older(copy, 8))
    if mode is Arbitration.NONE:
        with assert_excused(pool, Exemption.BEYOND_A_SPLIT):
            judge_start(pool, CM2, copy)
    else:
        with pytest.raises(BrokenPromise, match=LOSES):
            judge_start(pool, CM2, copy)


def test_after_a_split_a_start_must_have_all_of_one_side() -> None:
    pool = settled_pool(mode=Arbitration.NONE)
    before = pool.stores[CM1].live
    isolate(pool, CM1)
    pool.world.run_for(12_000)
    pool.world.machines[CM1].power_off()
    pool.world.run_for(100)
    with assert_excused(pool, Exemption.TWO_HISTORIES):
        judge_start(pool, CM3, pool.stores[CM1].live)
    pool.world.machines[CM2].power_off()
    pool.referees.history.begun[0].is_succeeded = True
    with pytest.raises(BrokenPromise, match="loses .* of cm2"):
        judge_start(pool, CM3, before)


def test_a_leader_without_a_scheduler_is_continued_only_while_it_is_heard() -> None:
    pool = settled_pool(mode=Arbitration.NONE)
    history, copy = pool.referees.history, pool.stores[CM2].live
    stayed = history.leadership(CM3, Term(66))
    history.starts(stayed, copy, None)
    pool.world.run_for(4_000)
    stayed.heard_at = pool.world.now
    with assert_excused(pool, Exemption.LEADER_STAYED):
        judge_start(pool, CM2, copy)
    with pytest.raises(BrokenPromise, match=LOSES):
        judge_start(pool, CM2, pool.referees.contents.older(copy, 8))
    pool.world.run_for(2_000)
    with pytest.raises(BrokenPromise, match=LOSES):
        judge_start(pool, CM2, copy)


def test_a_later_leader_without_a_scheduler_excuses_no_loss():
    pool = settled_pool(mode=Arbitration.NONE)
    history, copy = pool.referees.history, pool.stores[CM2].live
    pool.world.run_for(4_000)
    pool.world.machines[CM1].power_off()
    pool.world.run_for(100)
    later = history.leadership(CM3, Term(66))
    history.starts(later, copy, None)
    later.heard_at = pool.world.now
    with pytest.raises(BrokenPromise, match=LOSES):
        judge_start(pool, CM2, copy)


def test_the_end_untold_exemption_needs_a_silent_replication_daemon() -> None:
    pool = settled_pool(size=2, mode=Arbitration.NONE)
    world = pool.world
    world.machines[CM2].command(Drain(1, True, "maintenance"))
    isolate(pool, CM1)
    copy = let_standbys_lag(pool)
    world.machines[CM1].command(Drain(2, True, "maintenance", force=True))
    while world.leaders():
        world.run_for(500)
    world.heal()
    world.run_for(5_000)
    with pytest.raises(BrokenPromise, match=LOSES):
        judge_start(pool, CM2, copy)
    freeze_replication(pool, CM1)
    with assert_excused(pool, Exemption.END_UNTOLD):
        judge_start(pool, CM2, copy)


@pytest.mark.parametrize("term", [1, 65])
def test_only_a_lower_version_may_be_passed_over_and_only_within_the_lag(term: int) -> None:
    pool = settled_pool(mode=Arbitration.NONE)
    pool.quiet = True
    pool.world.run_for(3_000)
    copy, said = pool.referees.contents.before(pool.stores[CM1].live), Replica(lag_ms=Millis(9_000))
    pool.stores[CM2].catalog.held = Kept(Lineage(Version(Term(term), 1, digest_of(copy))), copy)
    with pytest.raises(BrokenPromise, match=LOSES):
        judge_start(pool, CM2, copy)
    ignored = pytest.raises(BrokenPromise, match="within its reach has")
    with ignored if term == 1 else assert_excused(pool, Exemption.OLDER_BRANCH):
        judge_start(pool, CM2, copy, said)


def test_after_a_power_cut_the_lag_must_last_until_the_last_write_and_that_must_be_saved() -> None:
    pool = settled_pool()
    store, machine = pool.stores[CM1], pool.world.machines[CM1]
    copy, said = let_standbys_lag(pool), Replica(lag_ms=Millis(4_000))
    pool.quiet = True
    pool.world.run_for(4_000)
    machine.power_off()
    machine.power_on()
    with pytest.raises(BrokenPromise, match="it said lag 4000 ms"):
        judge_start(pool, CM1, copy, said)
    store.catalog.asides.append(store.live)
    with assert_excused(pool, Exemption.IDLE_BEFORE_POWER_CUT):
        judge_start(pool, CM1, copy, said)
    with pytest.raises(BrokenPromise, match=LOSES):
        judge_start(pool, CM1, copy)
    with pytest.raises(BrokenPromise, match="it said lag 4000 ms"):
        judge_start(pool, CM2, copy, said)


def test_a_restore_excuses_only_the_start_on_the_restored_files() -> None:
    pool = settled_pool()
    contents = pool.referees.contents
    chosen = contents.older(pool.stores[CM2].live, 10)
    pool.referees.history.restored(CM2, chosen)
    with assert_excused(pool, Exemption.RESTORED):
        judge_start(pool, CM3, chosen)
    with pytest.raises(BrokenPromise, match=LOSES):
        judge_start(pool, CM3, contents.before(chosen))


def test_changed_files_are_the_state_only_on_the_last_leader() -> None:
    """A start on a standby's changed files is excused only until the daemon can notice them."""
    pool = settled_pool()
    pool.quiet = True
    freeze_replication(pool, CM1, CM2)
    pool.world.machines[CM1].power_off()
    for name in (CM1, CM2):
        accidents.strike(pool.sides[name], accidents.gutted)
    with assert_excused(pool, Exemption.JUST_CHANGED):
        judge_start(pool, CM2, pool.stores[CM2].live)
    pool.world.run_for(1_000)
    with assert_excused(pool, Exemption.EDITED):
        judge_start(pool, CM1, pool.stores[CM1].live)
    with pytest.raises(BrokenPromise, match=LOSES):
        judge_start(pool, CM2, pool.stores[CM2].live)


def test_an_accident_excuses_only_the_writes_that_no_version_has() -> None:
    pool = settled_pool()
    copy = let_standbys_lag(pool)
    pool.world.machines[CM1].power_off()
    with assert_excused(pool, Exemption.DESTROYED):
        accidents.strike(pool.sides[CM1], accidents.emptied)
    judge_start(pool, CM2, copy)
    with pytest.raises(BrokenPromise, match=LOSES):
        judge_start(pool, CM2, pool.referees.contents.before(copy))


def test_a_disk_that_is_mounted_over_the_state_is_never_excused_as_an_edit() -> None:
    pool = settled_pool()
    store, history = pool.stores[CM1], pool.referees.history
    store.swap()
    pool.sides[CM1].writer.write()  # So the other disk has files of its own.
    store.swap()
    accidents.strike(pool.sides[CM1], accidents.swapped)
    (last,), held = history.latest_first(), store.content
    assert not history.replacement(store.live, last)
    assert not history.lacks_only_fragment(held, last)
    store.catalog.asides.append(store.live)
    store.catalog.concerns.append(Concern.ALARM)
    assert history.lacks_only_fragment(held, last)


# -- copies ----------------------------------------------------------------------------------------


def test_only_a_member_that_lost_its_disk_may_use_a_number_again() -> None:
    pool = settled_pool()
    reinstall(pool, CM2)
    first, second = (Kept(Lineage(Version(Term(64), 2, digest_of(it))), it) for it in (77, 78))
    with assert_excused(pool, Exemption.NUMBER_FORGOTTEN):
        pool.referees.taken(CM2, first)
    with pytest.raises(BrokenPromise, match=r"cm3 takes 64\.2 with another content"):
        pool.referees.taken(CM3, second)


def test_an_operator_allows_one_replacement_without_a_saved_copy() -> None:
    pool = settled_pool()
    pool.stores[CM3].no_room_to_save = True
    accept(pool.sides[CM3])
    machine, stranger = pool.world.machines[CM3], pool.referees.contents.write(NOTHING, 0)
    with assert_excused(pool, Exemption.ACCEPTED_UNSAVED):
        pool.referees.replaced(machine, stranger)
    pool.world.run_for(1)
    with pytest.raises(BrokenPromise, match="is overwritten, and kept nowhere"):
        pool.referees.replaced(machine, stranger)


# -- moves -----------------------------------------------------------------------------------------


def test_a_flush_must_not_rely_on_a_lost_disk() -> None:
    pool = settled_pool()
    wait_for_equal_copies(pool.world)
    pool.quiet = True
    pool.world.machines[CM2].power_off()
    pool.world.machines[CM2].wipe()
    with pytest.raises(BrokenPromise, match="says that its last state is at cm2"):
        pool.referees.moves.flushed(CM1, CM2)


def test_a_member_that_confirmed_a_flush_must_start_with_the_last_write() -> None:
    pool = settled_pool()
    wait_for_equal_copies(pool.world)
    pool.referees.moves.flushed(CM1, CM2)
    with pytest.raises(BrokenPromise, match="which was flushed"):
        judge_start(pool, CM2, pool.referees.contents.before(pool.stores[CM2].live))


@pytest.mark.full
@pytest.mark.parametrize("fate", ["alarm", "leftover", "restored", "disk lost"])
def test_one_write_that_a_planned_stop_left_behind_needs_an_alarm(fate: str) -> None:
    pool = settled_pool(faults=ReplicaFaults(is_negotiator=True))  # Any other would wait.
    world, store = pool.world, pool.stores[CM1]
    freeze_replication(pool, CM1)
    pool.sides[CM1].writer.write()
    world.machines[CM1].command(Shutdown("an upgrade"))
    while not world.machines[CM2].tree:
        world.run_for(100)
    store.catalog.asides.append(store.live)
    store.catalog.concerns.append(Concern.ALARM if fate == "alarm" else Concern.LEFTOVER)
    store.live = store.content
    if fate == "restored":
        pool.referees.history.restored(CM1, store.live)
    elif fate == "disk lost":
        reinstall(pool, CM1)
    if fate == "leftover":
        with pytest.raises(BrokenPromise, match="cm1 stopped as planned, and its last writes"):
            pool.referees.moves.check_owed()
    else:
        pool.referees.moves.check_owed()
