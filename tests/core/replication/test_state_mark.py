"""An elected member checks its copy against the voters' state mark, which also sets the lag."""

import pytest

from hadelect.core.frozen import replace
from hadelect.core.replication import events
from hadelect.core.replication.effects import Concern, Fetch, Save
from hadelect.core.replication.events import UNKNOWN_MS
from hadelect.core.replication.versions import (
    NO_MARK,
    UNREPLICATED,
    BreakCause,
    Lineage,
    Origin,
    StateMark,
    Version,
    is_state_id,
)
from hadelect.core.replication.work import after_planned_end
from hadelect.core.vocabulary import NO_TERM
from tests.core.replication.policy_pool import (
    ABANDONED_MS,
    ADVERT_MS,
    ANSWER_MS,
    NOTED_MS,
    STARTUP_MS,
    A,
    B,
    C,
    Disk,
    PolicyPool,
    term,
)
from tests.core.replication.scenarios import FIRST, SECOND, THIRD, lag

ID, OTHER_ID = "0123456789abcdef", "fedcba9876543210"
MARKED = StateMark(FIRST, 0, ID)
HOUR_MS = 3_600_000


def tell_mark(pool, leader, number, mark, **changes) -> None:
    """Let every HAD send `leader` and `mark` to its replication daemon."""
    for name, daemon in pool.daemons.items():
        leads = name == leader
        update = events.LeaderUpdate(leader, number, leads, leads, mark=mark, is_certain=True)
        daemon.feed(replace(update, **changes))
    pool.run()


def ask_with_mark(pool, name, number, mark, *, certain=True):
    """Let a winner ask for a permit, and return the answer."""
    tell_mark(pool, name, number, mark, started=False, is_certain=certain)
    pool.serial += 1
    pool.daemons[name].feed(events.Prepare(pool.serial, number, None, mark.term))
    pool.wait(ANSWER_MS)
    return pool.answer(name)


def marked_pool(*names) -> PolicyPool:
    """Return a pool of these daemons, in which A leads with the mark MARKED and has written 1."""
    pool = PolicyPool()
    pool.start(*(names or pool.names))
    if names:
        pool.daemons[A].feed(events.Accept(7, "the others are off", loss=True))
    assert ask_with_mark(pool, A, FIRST, NO_MARK).ok
    pool.running.add(A)
    tell_mark(pool, A, FIRST, MARKED)
    pool.write(A, 1)
    pool.wait(2 * ADVERT_MS)
    return pool


def test_every_copy_has_the_id_of_the_mark() -> None:
    pool = marked_pool()
    assert {daemon.replica.state_id for daemon in pool.daemons.values()} == {ID}


def test_a_ready_copy_gets_its_permit_in_the_same_step_and_after_the_report() -> None:
    pool = marked_pool()
    pool.reboot(A)
    tell_mark(pool, B, SECOND, MARKED, started=False)
    pool.daemons[B].feed(events.Prepare(7, SECOND, None, FIRST))
    assert pool.answer(B, 7).ok


@pytest.mark.parametrize("certain", [True, False])
@pytest.mark.parametrize("mark", [MARKED, StateMark(FIRST)])
def test_a_member_that_never_had_a_copy_does_not_start_by_itself(mark, certain) -> None:
    pool = marked_pool(A)
    pool.reboot(A)
    pool.start(B)
    refusal = ask_with_mark(pool, B, SECOND, mark, certain=certain)
    assert not refusal.ok
    assert (
        "cm1 has run a scheduler on the pool's state, and this head node has no copy"
        in refusal.because
    )
    assert "bring cm1 back" in refusal.because
    pool.daemons[B].feed(events.Accept(5, "cm1 has burnt (ann)", loss=True))
    assert ask_with_mark(pool, B, SECOND, mark, certain=certain).ok


@pytest.mark.parametrize(("state_id", "starts"), [(UNREPLICATED, True), (ID, False), ("", False)])
def test_the_last_leader_may_start_on_files_that_were_never_replicated(state_id, starts) -> None:
    """Replication was just switched on. Only the id UNREPLICATED shows that A has the state."""
    pool = PolicyPool()
    pool.disks[A].put(frozenset({1}), pool.now)
    pool.start()
    assert not ask_with_mark(pool, B, SECOND, StateMark(FIRST, 0, state_id)).ok
    assert ask_with_mark(pool, A, term(3, A), StateMark(FIRST, 0, state_id)).ok is starts


def test_a_copy_of_another_state_needs_consent_however_young_it_is() -> None:
    pool = marked_pool()
    pool.reboot(A)
    refusal = ask_with_mark(pool, B, SECOND, StateMark(FIRST, 1, OTHER_ID))
    assert not refusal.ok
    assert "on a state that is unrelated to" in refusal.because
    assert lag(pool, C) == UNKNOWN_MS
    assert "is unrelated to the state" in pool.daemons[C].replica.problem.text


def flushed_pool() -> PolicyPool:
    """Return a pool in which A has handed its last writes over, and nobody leads."""
    pool = marked_pool()
    assert pool.flush(A, FIRST, B).ok
    tell_mark(pool, None, FIRST, MARKED)
    return pool


def test_a_restored_state_has_a_new_id_and_replaces_the_marked_one() -> None:
    pool = flushed_pool()
    assert pool.restore(B, pool.disks[B].held.version).ok
    pool.wait(ADVERT_MS)
    (state_id,) = {daemon.replica.state_id for daemon in pool.daemons.values()}
    assert is_state_id(state_id)
    assert state_id not in {"", ID}
    assert ask_with_mark(pool, C, THIRD, MARKED).ok


def test_a_copy_of_the_first_of_two_restores_is_another_state() -> None:
    pool = marked_pool()
    pool.running.clear()
    tell_mark(pool, A, FIRST, MARKED, stopped=True)
    assert pool.restore(A, pool.disks[A].held.version).ok
    tell_mark(pool, A, FIRST, StateMark(FIRST, 1, pool.daemons[A].replica.state_id), stopped=True)
    pool.wait(ADVERT_MS)
    assert lag(pool, B) < UNKNOWN_MS
    pool.reboot(A)
    assert not ask_with_mark(pool, B, SECOND, StateMark(FIRST, 2, OTHER_ID)).ok


def test_a_state_that_was_adopted_without_knowing_of_a_later_leader_needs_consent() -> None:
    """Consent is needed even though the adopted version has a higher term than the mark."""
    pool = PolicyPool()
    pool.disks[C].put(frozenset({9}), pool.now)
    pool.start(C)
    pool.wait(STARTUP_MS)
    assert pool.restore(C, None).ok
    assert not ask_with_mark(pool, C, THIRD, StateMark(term(0, B), 0, ID)).ok


@pytest.mark.parametrize(("certain", "starts"), [(True, True), (False, False)])
def test_the_last_version_of_a_planned_stop_stays_current_across_reboots(certain, starts) -> None:
    """The mark must have `is_certain`, because only the voters know that no scheduler ran since."""
    pool = flushed_pool()
    for name in (A, C):
        pool.reboot(name)
    pool.reboot(B, off_ms=HOUR_MS)
    pool.start(B)
    assert ask_with_mark(pool, B, SECOND, MARKED, certain=certain).ok is starts


def test_the_last_version_of_a_planned_stop_is_outdated_by_a_later_start() -> None:
    pool = flushed_pool()
    for name in (A, C):
        pool.reboot(name)
    pool.reboot(B, off_ms=HOUR_MS)
    pool.start(B)
    assert not ask_with_mark(pool, B, term(4, B), StateMark(THIRD, 0, ID)).ok


@pytest.mark.parametrize("certain", [True, False])
def test_a_version_from_another_standby_shortens_the_lag_only_without_a_certain_mark(
    certain,
) -> None:
    pool = marked_pool()
    tell_mark(pool, A, FIRST, MARKED, is_certain=certain)
    pool.cut(A, C)
    pool.write(A, 2)
    cut_off_ms = 20_000
    pool.wait(cut_off_ms)
    assert pool.live(C) == [1, 2]
    assert (lag(pool, C) >= cut_off_ms) is certain


def test_our_own_mark_adds_no_lag_while_we_know_that_nothing_was_started() -> None:
    pool = marked_pool()
    pool.reboot(A)
    assert ask_with_mark(pool, B, SECOND, MARKED).ok
    before = lag(pool, B)
    tell_mark(pool, B, SECOND, StateMark(SECOND, 0, ID), started=False)
    tell_mark(pool, None, SECOND, StateMark(SECOND, 0, ID))
    leaderless_ms = 10_000
    pool.wait(leaderless_ms)
    assert lag(pool, B) == before


@pytest.mark.parametrize("is_taken", [True, False])
@pytest.mark.parametrize(("end", "concern"), [(FIRST, Concern.ALARM), (NO_TERM, Concern.LEFTOVER)])
def test_writes_that_a_planned_stop_left_behind_raise_an_alarm(end, concern, is_taken) -> None:
    pool = marked_pool()
    pool.wait(NOTED_MS)  # By now, A has stored which version the others have.
    for name in (B, C):
        pool.cut(A, name)
    pool.daemons[A].write(2, seen=is_taken)
    pool.running.discard(A)
    pool.daemons[A].feed(events.LeaderUpdate(None, FIRST, mark=MARKED, planned_end=end))
    pool.run(work=is_taken)
    pool.reboot(A)
    assert ask_with_mark(pool, B, SECOND, MARKED).ok
    pool.running.add(B)
    tell_mark(pool, B, SECOND, StateMark(SECOND, 0, ID))
    pool.start(A)
    pool.wait(STARTUP_MS + ADVERT_MS)
    assert pool.saved(A) == [([1, 2], concern)]


@pytest.mark.parametrize("is_taken", [True, False])
def test_unflushed_writes_raise_an_alarm_also_if_the_successor_has_written_unwatched(
    is_taken,
) -> None:
    pool = marked_pool()
    pool.wait(NOTED_MS)
    for name in (B, C):
        pool.cut(A, name)
    pool.daemons[A].write(2, seen=is_taken)
    pool.running.discard(A)
    pool.daemons[A].feed(events.LeaderUpdate(None, FIRST, mark=MARKED, planned_end=FIRST))
    pool.run(work=is_taken)
    pool.reboot(A)
    assert ask_with_mark(pool, B, SECOND, MARKED).ok
    pool.running.add(B)
    tell_mark(pool, B, SECOND, StateMark(SECOND, 0, ID))
    pool.daemons[B].write(3, seen=False)
    pool.stop(B)
    pool.running.discard(B)
    pool.start(B)
    tell_mark(pool, None, SECOND, StateMark(SECOND, 0, ID))
    pool.wait(STARTUP_MS + ADVERT_MS)
    assert pool.disks[B].held.last_break.cause is BreakCause.UNWATCHED
    pool.start(A)
    pool.wait(STARTUP_MS + ADVERT_MS)
    assert ([1, 2], Concern.ALARM) in pool.saved(A)


def test_unflushed_writes_raise_an_alarm_also_after_the_same_member_has_led_again() -> None:
    """In mode none, A leads again, and then yields to B, which has led beyond a split."""
    pool = marked_pool()
    pool.wait(NOTED_MS)
    for name in (B, C):
        pool.cut(A, name)
    pool.write(A, 2)
    again, last = term(2, A), term(3, B)
    daemon = pool.daemons[A]
    daemon.feed(events.LeaderUpdate(None, FIRST, mark=MARKED, planned_end=FIRST))
    daemon.feed(events.LeaderUpdate(A, again, True, True, mark=StateMark(again, 0, ID)))
    pool.run()
    assert pool.disks[A].held.version.term == again
    pool.running.discard(A)
    assert ask_with_mark(pool, B, last, MARKED).ok
    pool.running.add(B)
    tell_mark(pool, B, last, StateMark(last, 0, ID))
    pool.connect(A, B)
    pool.wait(STARTUP_MS + ADVERT_MS)
    assert pool.saved(A) == [([1, 2], Concern.ALARM)]


def test_a_copy_that_raises_an_alarm_anyway_keeps_its_reason_after_a_planned_stop() -> None:
    changed = Save("somebody changed these files", Concern.ALARM)
    assert after_planned_end(changed, is_meant=False) == changed


def test_the_last_writes_get_no_alarm_if_an_operator_has_replaced_the_state() -> None:
    replaced = Save("this version has changes that the pool's version 130.1 lacks", Concern.KEPT)
    assert after_planned_end(replaced, is_meant=True) == replaced


def test_a_leader_that_has_lost_its_disk_does_not_shorten_the_lag_of_the_others() -> None:
    """B led on older files during a split. B's new disk does not show what B wrote then."""
    pool = marked_pool()
    for name in (A, C):
        pool.cut(B, name)
    cut_off_ms = 40_000
    pool.wait(cut_off_ms)
    pool.end()
    pool.lead(B, SECOND)
    pool.write(B, 2)
    pool.daemons[C].fails[Fetch] = events.WorkFailure.PEER
    pool.connect(B, C)
    pool.run()
    pool.reboot(B)
    before = lag(pool, C)
    pool.disks[B] = Disk()
    pool.start(B)
    pool.wait(STARTUP_MS)
    assert pool.live(B) == [1]
    assert lag(pool, C) >= before >= cut_off_ms


@pytest.mark.parametrize("state_id", ["", UNREPLICATED])
def test_a_mark_without_an_id_matches_every_copy(state_id) -> None:
    """An earlier release puts no state id into the mark. A failover must still need no consent."""
    pool = marked_pool()
    pool.reboot(A)
    assert ask_with_mark(pool, B, SECOND, StateMark(FIRST, 0, state_id)).ok


def test_a_restore_in_a_term_that_nobody_has_led_yet_is_not_final() -> None:
    """B may still be elected in the restored version's term, and its scheduler would then write."""
    pool = marked_pool()
    pool.running.discard(A)
    tell_mark(pool, None, FIRST, MARKED)
    pool.wait(ABANDONED_MS)
    assert pool.daemons[A].announced[-1].advert.is_final
    assert pool.restore(B, pool.disks[B].held.version).ok
    pool.wait(2 * ADVERT_MS)
    advert = pool.daemons[B].announced[-1].advert
    assert advert.wrote > FIRST
    assert not advert.is_final


def test_an_adoption_between_the_election_and_the_start_is_not_final() -> None:
    """The voters have stored the mark already, but the scheduler of this term has yet to write."""
    pool = marked_pool()
    pool.running.discard(A)
    tell_mark(pool, B, SECOND, MARKED, started=False)
    assert pool.restore(B, None).ok
    assert pool.disks[B].held.version.term == SECOND
    mark = StateMark(SECOND, 0, pool.disks[B].held.origin.state_id)
    tell_mark(pool, B, SECOND, mark, started=False)
    pool.wait(ABANDONED_MS)
    pool.running.add(B)
    tell_mark(pool, B, SECOND, mark)
    pool.cut(B, C)
    pool.write(B, 2)
    cut_off_ms = 10_000
    pool.wait(cut_off_ms)
    assert lag(pool, C) >= cut_off_ms


def test_a_lineage_that_an_earlier_release_passes_on_without_its_origin_is_recognised() -> None:
    pool = marked_pool()
    held = pool.disks[B].held
    assert held.origin == Origin(ID)
    bare = Lineage(Version(*held.version.place, held.version.digest), held.ends, held.store)
    pool.daemons[B].feed(events.Heard(C, events.Advert(bare)))
    assert pool.daemons[B].state.peer(C).advert.lineage == held
