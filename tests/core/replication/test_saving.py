"""A state is saved before it is replaced by a version that does not continue it."""

import pytest

from hadelect.core.replication import events, policy, saving
from hadelect.core.replication.effects import LEFTOVER_MS, Concern, Fetch, Matter, Save, Snapshot
from hadelect.core.replication.events import WorkFailure
from hadelect.core.replication.orders import Outlook
from hadelect.core.replication.versions import BreakCause
from hadelect.core.reported_fault import texts_of
from hadelect.core.vocabulary import NO_TERM, Name
from tests.core.replication.policy_pool import (
    ABANDONED_MS,
    ADVERT_MS,
    FEW_RETRIES_MS,
    NOTED_MS,
    RETRIED_MS,
    STARTUP_MS,
    A,
    B,
    C,
    PolicyPool,
    logged,
    logged_warnings,
    term,
)
from tests.core.replication.scenarios import (
    AGAIN,
    ALARM,
    ALL,
    FIRST,
    KEPT,
    LEFTOVER,
    SECOND,
    all_have,
    last_break_cause,
    nothing_is_saved,
    paused_pool,
    pool_with_leader,
    stopped_pool,
)


def test_only_a_break_that_nobody_ordered_alarms() -> None:
    quiet = {one for one in BreakCause if saving.before_break(one).concern is not ALARM}
    ordered = {BreakCause.RESTORED, BreakCause.ADOPTED, BreakCause.EMPTY_START}
    assert quiet == {*ordered, BreakCause.UNWATCHED}


# --- Failovers ---


def failed_over(apart_ms: int, *, taken: bool) -> PolicyPool:
    """Return a pool in which B leads, and A is connected again.

    A made the write 2 when it had been cut off for `apart_ms`. With `taken`, that write became a
    version.
    """
    pool = pool_with_leader()
    pool.wait(LEFTOVER_MS + NOTED_MS)
    for name in (B, C):
        pool.cut(A, name)
    pool.wait(apart_ms)
    if not taken:
        pool.daemons[A].fails[Snapshot] = WorkFailure.DISK
    pool.write(A, 2)
    pool.end()
    pool.lead(B, SECOND)
    pool.write(B, 3)
    for name in (B, C):
        pool.connect(A, name)
    pool.wait(RETRIED_MS)
    assert all_have(pool, 1, 3)
    return pool


@pytest.mark.parametrize("taken", [True, False])
def test_the_last_seconds_before_a_failover_alarm_nobody(*, taken: bool) -> None:
    pool = failed_over(3_000, taken=taken)
    assert [pool.saved(name) for name in ALL] == [[([1, 2], LEFTOVER)], [], []]
    assert not [words for words in logged_warnings(pool.daemons[A]) if "saved" in words]


@pytest.mark.parametrize("taken", [True, False])
def test_writes_of_long_after_the_last_copy_alarm(*, taken: bool) -> None:
    pool = failed_over(35_000, taken=taken)
    assert pool.saved(A) == [([1, 2], ALARM)]
    assert "`hadelect status` says what to do" in logged(pool.daemons[A], Matter.CONFLICT)[0]


@pytest.mark.parametrize("rebooted", [True, False])
def test_a_leader_that_returns_long_after_its_crash_alarms_nobody(*, rebooted: bool) -> None:
    pool = pool_with_leader()
    pool.wait(LEFTOVER_MS + NOTED_MS)
    for name in (B, C):
        pool.cut(A, name)
    pool.write(A, 2)
    pool.daemons[A].write(3, settled=False)
    (pool.reboot if rebooted else pool.stop)(A)
    pool.end()
    pool.lead(B, SECOND)
    pool.write(B, 4)
    pool.wait(LEFTOVER_MS + NOTED_MS)
    pool.start(A)
    pool.tell_leader(B, SECOND)
    pool.run()
    assert all_have(pool, 1, 4)
    assert {concern for _, concern in pool.saved(A)} == {LEFTOVER}


@pytest.mark.parametrize("noted_ms", [0, 3_000, 6_000, 9_000])
@pytest.mark.parametrize(("has_caught_up", "concern"), [(True, LEFTOVER), (False, ALARM)])
def test_a_power_cut_just_after_a_catch_up_alarms_nobody(has_caught_up, concern, noted_ms) -> None:
    pool = pool_with_leader()
    pool.cut(A, C)
    pool.cut(B, C)
    pool.daemons[B].fails[Fetch] = WorkFailure.DISK
    pool.write(A, 2)
    pool.wait(LEFTOVER_MS + NOTED_MS + noted_ms)
    pool.daemons[B].fails.clear()
    for _ in range(RETRIED_MS // 100):
        if has_caught_up and pool.live(B) != [1, 2]:
            pool.wait(100)
    pool.cut(A, B)
    pool.write(A, 3)
    pool.reboot(A)
    pool.end()
    pool.lead(B, SECOND)
    pool.write(B, 4)
    pool.start(A)
    pool.tell_leader(B, SECOND)
    pool.wait(RETRIED_MS)
    assert pool.saved(A) == [([1, 2, 3], concern)]


def split_off(*names: Name) -> PolicyPool:
    """Return a pool in which A leads for these head nodes, and B has just begun for the others."""
    pool = pool_with_leader()
    pool.wait(NOTED_MS)
    for name in names:
        for other in set(ALL) - set(names):
            pool.cut(name, other)
    pool.write(A, 2)
    pool.lead(B, SECOND)
    pool.daemons[A].feed(events.LeaderUpdate(A, FIRST, True, True, since=pool.elected[FIRST]))
    pool.write(B, 3)
    return pool


def heal(pool: PolicyPool, *, is_certain: bool = False) -> None:
    pool.running.discard(A)
    pool.daemons[A].feed(events.LeaderUpdate(B, SECOND, is_certain=is_certain))
    for one, other in ((A, B), (B, C), (A, C)):
        pool.connect(one, other)
    pool.wait(RETRIED_MS)
    assert all_have(pool, 1, 3)


@pytest.mark.parametrize("rebooted", [True, False])
def test_the_losing_side_of_a_short_split_alarms(*, rebooted: bool) -> None:
    pool = split_off(A)
    pool.wait(1000)
    pool.write(A, 4)
    if rebooted:
        pool.running.discard(A)
        pool.reboot(A)
        pool.wait(2 * LEFTOVER_MS)
        pool.start(A)
    heal(pool)
    assert ([1, 2, 4], ALARM) in pool.saved(A)
    assert "two schedulers ran at once" in pool.disks[A].saves[-1].because


def test_the_loser_of_a_split_alarms_although_it_hears_only_a_standby_of_the_winner() -> None:
    pool = split_off(A)
    pool.wait(1000)
    pool.write(A, 4)
    pool.running.discard(A)
    pool.daemons[A].feed(events.LeaderUpdate(B, SECOND))
    pool.connect(A, C)
    pool.wait(RETRIED_MS)
    assert pool.saved(A) == [([1, 2, 4], ALARM)]


def test_a_standby_on_the_losing_side_of_a_split_alarms_too() -> None:
    pool = split_off(A, C)
    pool.wait(1000)
    pool.write(A, 4)
    heal(pool)
    assert pool.saved(C) == [([1, 2, 4], ALARM)]


@pytest.mark.parametrize(("is_certain", "concern"), [(False, ALARM), (True, LEFTOVER)])
def test_a_scheduler_that_was_idle_beside_the_winner_alarms_unless_the_voters_exclude_a_split(
    is_certain, concern
) -> None:
    pool = split_off(A)
    pool.wait(5000)
    heal(pool, is_certain=is_certain)
    assert pool.saved(A) == [([1, 2], concern)]


def test_a_member_that_was_away_during_a_break_saves_its_copy_too() -> None:
    pool = stopped_pool()
    pool.stop(C)
    pool.daemons[A].replace_files(9)
    pool.lead(A, AGAIN)
    pool.write(A, 10)
    pool.start(C)
    pool.tell_leader(A, AGAIN)
    pool.run()
    assert (pool.live(C), pool.saved(C)) == ([9, 10], [([1], ALARM)])
    pool.write(A, 11)
    assert len(pool.saved(C)) == 1


# --- The first start ---


def with_files_of_their_own() -> PolicyPool:
    pool = PolicyPool()
    for number, name in enumerate(ALL, 1):
        pool.disks[name].live = frozenset({number})
    pool.start()
    return pool


def test_with_consent_the_first_leaders_files_win_and_the_others_alarm() -> None:
    pool = with_files_of_their_own()
    pool.lead_alone(A, FIRST)
    assert all_have(pool, 1)
    assert [pool.saved(name) for name in ALL] == [[], [([2], ALARM)], [([3], ALARM)]]


def test_files_adopted_before_the_first_start_win_and_alarm_nobody() -> None:
    pool = with_files_of_their_own()
    assert pool.restore(B, None).ok
    pool.lead(A, FIRST)
    assert all_have(pool, 2)
    assert [pool.saved(name) for name in ALL] == [[([1], KEPT)], [], [([3], KEPT)]]


# --- Restore and adopt ---


@pytest.mark.parametrize("name", [A, C])
def test_adopted_files_are_the_state_and_the_answer_says_how_to_undo_it(name: Name) -> None:
    pool = stopped_pool()
    pool.mount(name, 9)
    pool.start(name)
    assert "`hadelect state restore copy-1 --reason WHY`" in pool.restore(name, None).text
    assert all_have(pool, 9)
    assert last_break_cause(pool, B) is BreakCause.ADOPTED
    assert [pool.saved(one) for one in ALL] == [[([1], KEPT)]] * 3
    assert pool.restore(name, "copy-1").ok
    assert all_have(pool, 1)
    assert pool.saved(B) == [([1], KEPT), ([9], KEPT)]


def test_a_restore_of_the_same_content_saves_nothing() -> None:
    pool = stopped_pool()
    assert "brings those files back" not in pool.restore(B, pool.daemons[B].state.version).text
    assert nothing_is_saved(pool)


def test_a_leader_restores_in_a_pause_and_goes_on_from_there() -> None:
    pool = paused_pool()
    pool.daemons[A].replace_files(9)
    pool.run()
    assert not pool.restore(B, "copy-1").ok
    assert pool.restore(A, "copy-1").ok
    pool.resume(A, FIRST)
    pool.write(A, 2)
    assert all_have(pool, 1, 2)
    assert pool.saved(B) == [([1], ALARM), ([9], KEPT)]


def test_a_winner_with_a_lower_term_starts_on_what_was_adopted() -> None:
    """The winner's writes reach the standbys only after HAD has raised the term."""
    pool = stopped_pool()
    pool.daemons[C].replace_files(9)
    assert pool.restore(C, None).ok
    assert pool.version(C) == f"{term(1, C)}.1"
    pool.lead(B, term(1, B))
    pool.write(B, 10)
    assert (pool.live(B), pool.live(A)) == ([9, 10], [9])
    pool.start_scheduler(B, SECOND)
    assert all_have(pool, 9, 10)


def test_an_adoption_replaces_what_its_member_had_not_received_without_alarm() -> None:
    pool = pool_with_leader()
    pool.daemons[C].fails[Fetch] = WorkFailure.PEER
    pool.write(A, 2)
    pool.wait(LEFTOVER_MS + 3 * ADVERT_MS)
    pool.write(A, 3)
    pool.end()
    pool.daemons[C].replace_files(9)
    assert pool.restore(C, None).ok
    assert pool.saved(A) == [([1, 2, 3], KEPT)]


@pytest.mark.parametrize(
    ("led_ms", "planned_end"), [(LEFTOVER_MS + 3 * ADVERT_MS, NO_TERM), (0, term(1, B))]
)
def test_an_adoption_that_replaces_a_later_leadership_alarms(led_ms, planned_end) -> None:
    """C adopts alone, and is switched off. B leads a lower term, for long or to a planned stop."""
    pool = stopped_pool()
    for name in (A, B):
        pool.cut(C, name)
    pool.daemons[C].replace_files(9)
    assert pool.restore(C, None).ok
    pool.stop(C)
    pool.lead(B, term(1, B))
    pool.wait(led_ms)
    pool.write(B, 2)
    pool.end()
    pool.daemons[B].feed(events.LeaderUpdate(None, term(1, B), planned_end=planned_end))
    pool.start(C)
    assert all_have(pool, 9)
    assert pool.saved(B) == [([1, 2], ALARM)]


@pytest.mark.parametrize(("led_ms", "planned_end"), [(LEFTOVER_MS, NO_TERM), (0, FIRST)])
def test_an_old_adoption_does_not_excuse_replacing_a_state_that_began_apart(
    led_ms, planned_end
) -> None:
    """A was reinstalled, and leads its first term alone, as mode none allows."""
    pool = PolicyPool()
    pool.disks[B].live = frozenset({9})
    pool.start(B, C)
    pool.wait(STARTUP_MS + ADVERT_MS)
    pool.pause(B, term(1, B))
    assert pool.restore(B, None).ok
    pool.end()
    for name, number in ((C, term(2, C)), (B, term(3, B))):
        pool.lead(name, number)
        pool.write(name, number)
        pool.end()
    pool.stop(B)
    pool.stop(C)
    pool.start(A)
    pool.wait(STARTUP_MS + ADVERT_MS)
    pool.lead_alone(A, FIRST)
    pool.wait(led_ms + 3 * ADVERT_MS)
    pool.write(A, 2)
    pool.end()
    pool.daemons[A].feed(events.LeaderUpdate(None, FIRST, planned_end=planned_end))
    pool.start(B, C)
    pool.wait(STARTUP_MS + ADVERT_MS)
    assert pool.saved(A) == [([2], ALARM)]


def test_a_version_from_before_a_raised_term_belongs_to_the_planned_stop() -> None:
    """A has raised its term, and has taken no version since."""
    pool = pool_with_leader()
    pool.wait(STARTUP_MS)
    for name in (B, C):
        pool.cut(A, name)
    pool.write(A, 2)
    pool.end()
    pool.daemons[A].feed(events.LeaderUpdate(None, FIRST, planned_end=term(2, A)))
    pool.lead(B, SECOND)
    pool.connect(A, B)
    pool.wait(RETRIED_MS)
    assert pool.saved(A) == [([1, 2], ALARM)]


# --- No room to save ---


def accept_unsaved(pool: PolicyPool, name: Name) -> None:
    pool.daemons[name].feed(events.Accept(7, "the disk is full", unsaved=True))
    assert pool.daemons[name].answers[-1].ok
    pool.run()


def test_without_room_to_save_a_copy_stays_until_an_operator_gives_it_up_once() -> None:
    pool = pool_with_leader()
    pool.disks[B].no_room_to_save = True
    for number in (8, 9):
        pool.daemons[B].replace_files(number)
        pool.wait(FEW_RETRIES_MS)
        assert pool.live(B) == [number]
        assert "--accept-unsaved" in pool.daemons[B].replica.problem.text
        accept_unsaved(pool, B)
        assert pool.live(B) == [1]


def test_without_room_to_save_a_leader_takes_no_break() -> None:
    pool = pool_with_leader()
    pool.disks[A].no_room_to_save = True
    pool.daemons[A].delete_files()
    pool.run()
    pool.write(A, 2)
    pool.wait(FEW_RETRIES_MS)
    assert pool.live(B) == [1]
    assert "--accept-unsaved" in pool.daemons[A].replica.problem.text
    accept_unsaved(pool, A)
    assert (pool.live(B), pool.saved(B)) == ([2], [([1], ALARM)])


def test_a_restore_plans_to_save_the_live_files_only_if_they_get_no_version() -> None:
    pool = pool_with_leader()
    leader = pool.daemons[A]
    leader.write(2)
    assert policy.outlook(leader.state) == Outlook(is_written=True, awaits_version=True)
    pool.run()
    assert policy.outlook(leader.state) == Outlook(is_written=True)
    leader.delete_files()
    pool.run()
    assert policy.outlook(leader.state) == Outlook(is_written=True, saves_files=True)


def test_without_room_to_save_an_adoption_is_refused_with_the_remedy() -> None:
    pool = stopped_pool()
    pool.disks[B].no_room_to_save = True
    pool.daemons[B].replace_files(9)
    answer = pool.restore(B, None)
    assert not answer.ok
    assert "--accept-unsaved" in answer.text
    accept_unsaved(pool, B)
    assert pool.restore(B, None).ok
    assert all_have(pool, 9)


def test_a_start_that_has_no_room_to_save_is_refused_with_the_remedy() -> None:
    pool = stopped_pool()
    pool.disks[B].no_room_to_save = True
    pool.daemons[B].replace_files(9)
    assert (answer := pool.prepare(B, SECOND))
    assert not answer.ok
    assert "--accept-unsaved" in answer.because
    accept_unsaved(pool, B)
    pool.lead(B, SECOND)
    assert all_have(pool, 1)


def test_a_warning_replaces_the_earlier_ones_of_its_topic_and_stops_no_start() -> None:
    pool = stopped_pool()
    daemon = pool.daemons[B]
    for topic, texts in (("saved", ("one",)), ("set-up", ("two",)), ("saved", ("three",))):
        daemon.feed(events.Warned.about(topic, texts))
    assert texts_of(daemon.replica.warnings) == ["two", "three"]
    assert daemon.replica.ready


def test_files_that_no_snapshot_has_read_do_not_stand_in_for_the_held_version() -> None:
    """The files were damaged under the scheduler while the disk was full."""
    pool = pool_with_leader()
    for name in (B, C):
        pool.cut(A, name)
    pool.write(A, 2)
    pool.daemons[A].fails[Snapshot] = WorkFailure.DISK
    pool.daemons[A].replace_files(7)
    pool.end()
    pool.lead(B, SECOND)
    pool.connect(A, B)
    pool.wait(RETRIED_MS)
    assert sorted(copy for copy, _ in pool.saved(A)) == [[1, 2], [7]]


def test_the_files_of_a_leader_that_crashed_after_a_long_split_are_saved_with_an_alarm() -> None:
    """A saves its last version, and also the files on its disk, which have one more write."""
    pool = pool_with_leader()
    for name in (B, C):
        pool.cut(A, name)
    pool.wait(2 * LEFTOVER_MS)
    pool.write(A, 2)
    pool.wait(NOTED_MS)
    pool.disks[A].put(frozenset({1, 2, 3}), pool.now)
    pool.reboot(A)
    pool.lead(B, SECOND)
    pool.start(A)
    pool.wait(STARTUP_MS)
    assert sorted(pool.saved(A)) == [([1, 2], ALARM), ([1, 2, 3], ALARM)]


def test_a_crash_image_that_a_restore_replaces_is_no_leftover() -> None:
    """A leftover is deleted early, but the crash image has the most writes of the old state."""
    pool = pool_with_leader()
    old = pool.disks[A].held.version
    pool.write(A, 2)
    pool.wait(NOTED_MS)
    pool.disks[A].put(frozenset({1, 2, 3}), pool.now)
    pool.reboot(A)
    pool.wait(ABANDONED_MS)
    assert pool.restore(B, old).ok
    pool.start(A)
    pool.wait(STARTUP_MS)
    assert sorted(pool.saved(A)) == [([1, 2], KEPT), ([1, 2, 3], KEPT)]


def test_the_advice_after_a_deletion_names_the_version_before_it() -> None:
    """The held version was made while `rm -rf` ran."""
    pool = pool_with_leader()
    leader, whole = pool.daemons[A], pool.disks[A].held.version
    pool.write(A, 2)
    leader.delete_files()
    leader.feed(events.Failed(leader.work.pop().id, events.WorkFailure.EMPTY, "gone", whole))
    pool.wait(FEW_RETRIES_MS)
    assert f"`hadelect state restore {whole} --reason WHY`" in leader.replica.problem.text


def test_live_files_from_before_a_raised_term_belong_to_the_planned_stop() -> None:
    """The daemon of A was down while its HAD raised the term."""
    pool = pool_with_leader()
    pool.wait(STARTUP_MS)
    for name in (B, C):
        pool.cut(A, name)
    pool.daemons[A].fails[Snapshot] = WorkFailure.UNSTABLE
    pool.write(A, 2)
    pool.end()
    pool.daemons[A].feed(events.LeaderUpdate(None, FIRST, planned_end=term(2, A)))
    pool.lead(B, SECOND)
    pool.connect(A, B)
    pool.wait(2 * RETRIED_MS)
    assert pool.saved(A) == [([1, 2], ALARM)]


def test_only_files_with_lost_writes_count_as_left_behind() -> None:
    kept = Save(because="trial", concern=Concern.KEPT)
    assert not kept.is_left_behind
    assert Save(because="trial", concern=Concern.LEFTOVER).is_left_behind
    assert Save(because="trial", concern=Concern.KEPT, parted_ms=LEFTOVER_MS).is_left_behind
