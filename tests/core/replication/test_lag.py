"""The lag of a copy: a start on that copy must never lose more than the lag says."""

from copy import deepcopy

import pytest

from hadelect.core.frozen import replace
from hadelect.core.replication import events
from hadelect.core.replication.effects import Announce, Fetch, Install, Note, OpenTerm, Snapshot
from hadelect.core.replication.events import UNKNOWN_MS, Advert, WorkFailure
from hadelect.core.replication.lag import FRESH_MS, PROOFS_KEPT, age_ms
from hadelect.core.replication.policy import lag_at
from hadelect.core.replication.records import Confirmation, LagRecord, Match, shifted
from hadelect.core.replication.versions import Replica, TermEnd, Version
from hadelect.core.vocabulary import Millis, Name
from tests.core.replication.policy_pool import (
    ABANDONED_MS,
    ADVERT_MS,
    CHECK_MS,
    COMPARED_MS,
    DEFAULTS,
    FLUSH_MS,
    HALF_CHECK_MS,
    INTERVAL_MS,
    LONGEST_RETRY_MS,
    NOTED_MS,
    PATIENCE_MS,
    RETRIED_MS,
    RETRY_MS,
    STARTUP_MS,
    TOO_LONG_MS,
    WARM_UP_MS,
    YOUNG_MS,
    A,
    B,
    C,
    Daemon,
    Disk,
    PolicyPool,
    term,
)
from tests.core.replication.scenarios import (
    FIRST,
    SECOND,
    THIRD,
    crash_leader,
    lag,
    pool_with_leader,
)


def age(pool: PolicyPool, name: Name) -> int:
    return age_ms(replace(pool.daemons[name].state, now=pool.now))


def test_equal_copies_of_an_idle_pool_have_no_lag() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS)
    for _ in range(60):
        pool.wait(CHECK_MS // 29)  # The samples cover all moments between two checks.
        assert lag(pool, A) == lag(pool, B) == pool.daemons[C].replica.lag_ms == 0


def test_the_lag_grows_while_the_leader_cannot_check_its_files() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS)
    pool.daemons[A].blind = True
    pool.wait(FRESH_MS)
    assert pool.daemons[B].replica.lag_ms == FRESH_MS
    blind_ms = 7_000
    pool.wait(blind_ms)
    assert lag(pool, B) == FRESH_MS + blind_ms


def test_the_lag_grows_from_a_write_that_no_version_has_yet() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS)
    pool.daemons[A].write(2, settled=False)
    writing_ms = 700
    pool.wait(writing_ms, settled=False)
    assert lag(pool, B) == writing_ms


def test_a_scrape_gets_the_lag_of_its_own_moment() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS)
    later = Millis(pool.now + 1_700)
    assert [lag_at(one.rules, one.state, later) for one in pool.daemons.values()] == [
        0,
        1_700,
        1_700,
    ]


def test_the_lag_grows_from_the_first_missing_write_while_snapshots_fail() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS)
    pool.daemons[A].fails[Snapshot] = WorkFailure.UNSTABLE
    pool.daemons[A].write(2)
    failing_ms = 7_000
    pool.wait(failing_ms)
    assert failing_ms <= lag(pool, B) <= failing_ms + CHECK_MS
    pool.daemons[A].fails.clear()
    pool.wait(LONGEST_RETRY_MS)
    assert lag(pool, B) <= 500


def test_a_write_during_a_snapshot_makes_the_lag_begin_with_that_snapshot() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS)
    pool.daemons[A].write(2)
    snapshot_ms, writing_ms = 200, 800
    pool.now = Millis(pool.now + snapshot_ms)
    pool.daemons[A].write(3, settled=False)
    pool.run()
    assert pool.live(B) == [1, 2, 3]  # A simulated snapshot reads the files at its end.
    pool.wait(writing_ms, settled=False)
    assert snapshot_ms + writing_ms <= lag(pool, B) <= snapshot_ms + writing_ms + CHECK_MS


def test_the_lag_stops_growing_when_nobody_leads() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    crash_leader(pool)
    before = lag(pool, B)
    leaderless_ms = 100_000
    pool.wait(leaderless_ms)
    assert lag(pool, B) == before <= 500


def test_had_gets_the_lag_every_second_and_at_once_when_the_leader_is_gone() -> None:
    """HAD lets the lag grow between two reports, but only while another member leads."""
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    for _ in range(5):
        pool.daemons[B].replica = Replica()
        pool.wait(DEFAULTS.slow_beat_ms)
        assert pool.daemons[B].replica.version
    unreported_ms = 170
    pool.now = Millis(pool.now + unreported_ms)
    crash_leader(pool)
    pool.run()
    assert unreported_ms < pool.daemons[B].replica.lag_ms == lag(pool, B)


def test_the_lag_grows_while_the_leaders_daemon_is_unreachable() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS)
    pool.cut(A, B)
    pool.stop(C)
    cut_off_ms = 60_000
    pool.wait(cut_off_ms)
    assert cut_off_ms <= lag(pool, B) <= cut_off_ms + CHECK_MS


def test_the_last_leader_has_no_lag_until_another_member_leads() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS)
    pool.running.discard(A)
    pool.tell_leader(None)
    pool.run()
    leaderless_ms = 50_000
    pool.wait(leaderless_ms)
    assert lag(pool, A) == 0
    pool.cut(A, B)
    pool.cut(A, C)
    pool.daemons[A].feed(events.LeaderUpdate(B, SECOND))
    newer = Version(SECOND, 5, "x")
    pool.connect(A, C)
    pool.silenced |= {C}
    pool.daemons[A].feed(events.Heard(C, Advert(known=newer)))
    b_leads_ms = 30_000
    pool.wait(b_leads_ms)
    assert b_leads_ms <= lag(pool, A) <= leaderless_ms + b_leads_ms + CHECK_MS


def test_in_a_split_brain_the_leader_with_the_lower_term_does_not_shorten_the_lag() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS)
    lineage = pool.disks[C].held
    high, low = Advert(lineage=lineage, leads=term(9)), Advert(lineage=lineage, leads=term(8))
    pool.silenced |= {A, B}
    pool.daemons[C].feed(events.Heard(A, replace(high, age_ms=Millis(900))))
    silent_ms = 5_000
    pool.now = Millis(pool.now + silent_ms)
    pool.daemons[C].feed(events.Heard(B, low))
    assert lag(pool, C) >= silent_ms


def test_a_member_that_was_off_takes_the_lag_of_a_peer_with_the_same_version() -> None:
    """Only the peer knows whether somebody has led meanwhile."""
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS)
    pool.stop(C)
    pool.write(A, 2)
    down_ms = 10_250
    pool.wait(down_ms)
    crash_leader(pool)
    leaderless_ms = 20_000
    pool.wait(leaderless_ms)
    pool.start(C, connect=False)
    pool.connect(B, C)
    pool.daemons[C].fails[Fetch] = WorkFailure.PEER
    pool.run()
    assert lag(pool, C) >= down_ms  # C lacks the writes from the time when it was off.
    pool.daemons[C].fails.clear()
    pool.wait(4 * RETRY_MS)
    assert pool.live(C) == [1, 2]
    assert lag(pool, C) <= 600


def test_two_standbys_do_not_shorten_each_others_lag() -> None:
    """Both have lost the leader, and each advert between them takes 300 ms."""
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS)
    pool.silenced |= {A, B, C}
    travel_ms = 300
    for _ in range(20):
        pool.wait(ADVERT_MS - travel_ms)
        last = {name: pool.daemons[name].announced[-1].advert for name in (B, C)}
        ages = {
            name: replace(last[name], age_ms=Millis(age(pool, name)), sent_at=None) for name in last
        }
        pool.wait(travel_ms)
        pool.daemons[B].feed(events.Heard(C, ages[C]))
        pool.daemons[C].feed(events.Heard(B, ages[B]))
    assert lag(pool, B) == lag(pool, C) == 20 * ADVERT_MS


@pytest.mark.ci
def test_a_restarted_daemon_adds_its_downtime_to_the_stored_lag() -> None:
    """Another member may have led meanwhile."""
    pool = pool_with_leader()
    pool.daemons[B].fails[Fetch] = WorkFailure.PEER
    pool.write(A, 2)
    pool.wait(TOO_LONG_MS)
    pool.stop(B)
    pool.stop(C)
    crash_leader(pool)
    down_ms = 60_000
    pool.wait(down_ms)
    pool.start(B)
    assert not pool.daemons[B].replica.ready
    assert pool.daemons[B].replica.known == Version(FIRST, 3, "1,2")
    assert -1_000 <= lag(pool, B) - (TOO_LONG_MS + down_ms) <= 1_500


def test_a_member_that_was_down_for_long_gets_no_permit_alone() -> None:
    """The leader may have written for all that time."""
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    pool.stop(B)
    pool.stop(C)
    pool.running.discard(A)
    pool.stop(A)
    pool.wait(TOO_LONG_MS)
    pool.start(B)
    pool.wait(STARTUP_MS)
    assert not pool.daemons[B].replica.ready
    assert pool.prepare(B, SECOND)
    answer = pool.answer(B)
    assert answer
    assert not answer.ok


def test_no_copy_has_a_lag_after_a_long_outage_if_the_last_leader_returns() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    for name in (A, B, C):
        pool.stop(name)
    pool.running.discard(A)
    pool.wait(TOO_LONG_MS)
    pool.start(A, B, C)
    pool.tell_leader(None)
    pool.wait(ADVERT_MS)
    assert [lag(pool, name) for name in (A, B, C)] == [0, 0, 0]
    assert pool.daemons[B].replica.ready


@pytest.mark.ci
def test_an_election_after_a_long_time_without_a_leader_does_not_add_to_the_lag() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    crash_leader(pool)
    pool.wait(2 * DEFAULTS.max_lag_ms)
    answer = pool.prepare(B, SECOND)
    assert answer
    assert answer.ok
    assert pool.daemons[B].replica.lag_ms <= 500


def test_a_member_that_has_lost_its_note_takes_a_peers_lag_and_does_not_change_it() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    pool.silenced.add(A)
    silent_ms = 20_000
    pool.wait(silent_ms)
    crash_leader(pool)
    leaderless_ms = 50_000
    pool.wait(leaderless_ms)
    before = lag(pool, B)
    assert silent_ms <= before <= silent_ms + FRESH_MS
    pool.stop(C)
    pool.disks[C].note = Note(None, UNKNOWN_MS)
    pool.start(C)
    pool.wait(YOUNG_MS)
    assert lag(pool, B) == before
    assert before <= lag(pool, C) <= before + 100


def test_a_standby_that_was_cut_off_keeps_a_short_lag_if_a_peer_has_the_same_version() -> None:
    """The leader has led for another minute, but has written nothing."""
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    pool.cut(A, B)
    pool.cut(B, C)
    pool.daemons[B].feed(events.LeaderUpdate(None))
    cut_off_ms = 60_000
    pool.wait(cut_off_ms)
    assert lag(pool, B) <= 500
    crash_leader(pool)
    leaderless_ms = 5_000
    pool.wait(leaderless_ms)
    pool.connect(B, C)
    pool.run()
    assert pool.version(B) == pool.version(C)
    assert lag(pool, B) <= 500


def test_an_old_leader_is_not_current_once_another_has_led() -> None:
    """B could make no version, so its writes are lost when B stops."""
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    pool.running.discard(A)
    pool.tell_leader(None)
    pool.run()
    assert lag(pool, A) == 0
    pool.daemons[B].fails = {OpenTerm: WorkFailure.DISK, Snapshot: WorkFailure.DISK}
    pool.start_scheduler(B, SECOND)
    pool.write(B, 7)
    b_leads_ms = 30_000
    pool.wait(b_leads_ms)
    pool.running.discard(B)
    pool.stop(B)
    pool.tell_leader(None)
    pool.run()
    assert b_leads_ms <= lag(pool, A) <= b_leads_ms + 1_500
    pool.stop(A)
    pool.start(A)  # The lag is stored.
    assert lag(pool, A) >= b_leads_ms


def test_a_last_leader_that_has_lost_its_store_has_a_lag_also_after_a_restart() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    pool.cut(A, B)
    pool.cut(A, C)
    pool.write(A, 2)
    cut_off_ms = 5_000
    pool.wait(cut_off_ms)
    crash_leader(pool)
    pool.disks[A] = Disk()
    pool.start(A)
    pool.wait(INTERVAL_MS)
    assert pool.live(A) == [1]
    pool.stop(A)
    pool.start(A, connect=False)
    assert lag(pool, A) >= cut_off_ms


def test_the_lag_is_unknown_after_an_own_leadership_whose_store_is_lost() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    pool.stop(A)
    pool.stop(C)
    pool.running.discard(A)
    pool.tell_leader(None)
    pool.start_scheduler(B, SECOND)
    pool.write(B, 2)
    pool.running.discard(B)
    pool.stop(B)
    pool.disks[B] = Disk()
    pool.start(A, B)
    pool.tell_leader(None)
    pool.wait(ADVERT_MS)
    assert (pool.live(B), lag(pool, B)) == ([1], 0)
    pool.daemons[B].feed(events.LeaderUpdate(None, SECOND))
    assert lag(pool, B) == UNKNOWN_MS


def test_a_daemon_that_was_frozen_includes_the_freeze_in_the_age_of_its_version() -> None:
    """The daemon learns of the start and of the write long after both have happened."""
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    pool.running.discard(A)
    pool.tell_leader(None)
    leaderless_ms = 10_000
    pool.wait(leaderless_ms)
    frozen_ms = 30_000
    pool.now = Millis(pool.now + frozen_ms)
    pool.daemons[A].fails = {OpenTerm: WorkFailure.DISK, Snapshot: WorkFailure.DISK}
    pool.daemons[A].feed(events.LeaderUpdate(A, term(3), leads=True, started=True))
    ages = [pool.daemons[A].announced[-1].advert.age_ms]
    pool.write(A, 2)
    pool.wait(ADVERT_MS)
    ages += [pool.daemons[A].announced[-1].advert.age_ms]
    assert min(ages) >= frozen_ms


def another_led_and_is_gone() -> PolicyPool:
    """Return a pool in which B has led after A without a version. All daemons are stopped."""
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    crash_leader(pool)
    pool.daemons[B].fails = {OpenTerm: WorkFailure.DISK, Snapshot: WorkFailure.DISK}
    pool.start_scheduler(B, SECOND)
    pool.write(B, 7)
    b_leads_ms = 30_000
    pool.wait(b_leads_ms)
    pool.running.discard(B)
    pool.stop(B)
    pool.tell_leader(None)
    pool.stop(C)
    return pool


def test_an_old_leader_that_has_missed_a_later_one_does_not_shorten_the_lag() -> None:
    pool = another_led_and_is_gone()
    pool.start(A, C)
    assert lag(pool, C) >= 30_000


def test_an_old_leaders_confirmation_is_void_once_a_later_leadership_is_known() -> None:
    """C has lost its stored lag, and believes A until C's HAD learns of the last leader."""
    pool = another_led_and_is_gone()
    pool.disks[C].note = Note(None, UNKNOWN_MS)
    pool.start(A, C)
    pool.tell_leader(None)
    pool.run()
    assert lag(pool, C) == 0
    pool.daemons[C].feed(events.LeaderUpdate(None, SECOND))
    assert lag(pool, C) == UNKNOWN_MS


def test_a_start_waits_for_a_later_leader_without_a_version_and_then_names_the_loss() -> None:
    pool = another_led_and_is_gone()
    pool.start(C)
    pool.wait(STARTUP_MS)
    assert not pool.daemons[C].replica.ready
    assert pool.prepare(C, THIRD) is None  # B may be about to come back.
    pool.wait(FLUSH_MS - STARTUP_MS + ADVERT_MS)
    answer = pool.answer(C)
    assert answer
    assert answer.ok
    assert (
        "cm2 has been the leader meanwhile, and its changes are not here: at most" in answer.because
    )


def test_a_leader_that_learns_late_of_its_end_has_the_lag_since_its_successors_start() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    pool.running.discard(A)
    pool.daemons[B].feed(events.LeaderUpdate(B, SECOND, leads=True, started=True))
    pool.daemons[C].feed(events.LeaderUpdate(B, SECOND))
    pool.cut(A, B)
    pool.daemons[A].fails[Fetch] = WorkFailure.PEER
    pool.run()
    b_leads_ms = 20_000
    pool.wait(b_leads_ms)
    pool.daemons[A].feed(events.LeaderUpdate(None, FIRST))
    pool.run()
    assert lag(pool, A) >= b_leads_ms


def test_an_old_leader_that_could_make_no_version_advertises_the_age_of_its_last_one() -> None:
    """A's disk was full, so only A's live files have the last writes."""
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    pool.daemons[A].fails = {Snapshot: WorkFailure.DISK}
    pool.write(A, 2)
    failing_ms = 20_000
    pool.wait(failing_ms)
    pool.running.discard(A)
    pool.tell_leader(None)
    leaderless_ms = 5_000
    pool.wait(leaderless_ms)
    assert lag(pool, A) == 0
    assert pool.daemons[A].announced[-1].advert.age_ms >= failing_ms + leaderless_ms


def test_a_daemon_started_beside_its_scheduler_advertises_the_stored_age_at_first() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    pool.stop(A)
    pool.daemons[B].feed(events.LeaderUpdate(A, FIRST))
    down_ms = 5_000
    pool.wait(down_ms)
    pool.disks[A].live = frozenset({1, 2})
    pool.daemons[A] = Daemon(pool, A, pool.disks[A])
    pool.daemons[A].feed(events.LeaderUpdate(A, FIRST, leads=True, started=True))
    pool.connect(A, B)
    assert pool.daemons[A].announced[-1].advert.age_ms >= down_ms


def test_delayed_adverts_do_not_shorten_the_lag() -> None:
    """After a stalled link or a freeze, many old adverts arrive at once."""
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    held: list[tuple[Name, Name, Advert]] = []
    for _ in range(20):
        pool.wait(DEFAULTS.beat_ms)
        sent = pool.daemons[A].announced[-1]
        held.append((A, B, sent.advert))
    pool.cut(A, B)
    pool.stop(C)
    pool.connect(A, B)
    pool.silenced.add(A)
    before = pool.now
    delay_ms = 30_000
    pool.wait(delay_ms)
    for sender, _, advert in held:
        pool.daemons[B].feed(events.Heard(sender, advert))
    assert lag(pool, B) >= (pool.now - before) * 0.99


def test_the_lag_of_an_advert_is_its_age_without_the_idle_time() -> None:
    assert Advert(age_ms=Millis(9_000), idle_ms=Millis(7_500)).lag_ms == 1_500
    assert Advert(age_ms=Millis(9_000)).lag_ms == 9_000
    assert Advert(age_ms=UNKNOWN_MS, idle_ms=Millis(5)).lag_ms == UNKNOWN_MS


def test_the_lag_grows_on_a_daemon_that_was_started_alone() -> None:
    """An unreachable leader may still be writing."""
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    for name in (A, B, C):
        pool.stop(name)
    pool.start(B)
    before = lag(pool, B)
    alone_ms = 20_000
    pool.wait(alone_ms)
    assert lag(pool, B) >= before + alone_ms


def test_fifty_versions_cause_at_most_two_writes_of_the_note() -> None:
    pool = pool_with_leader()
    kept: list[Note] = []
    pool.daemons[B].note = kept.append  # type: ignore[assignment, method-assign]
    for number in range(10, 60):
        pool.write(A, number)
        pool.wait(DEFAULTS.slow_beat_ms // 50)
    assert len(kept) <= 2


def test_a_leader_advertises_twice_a_second_and_a_standby_once() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS)
    before = {name: len(pool.daemons[name].announced) for name in (A, B)}
    seconds = 10
    pool.wait(seconds * 1_000)
    told = {name: len(pool.daemons[name].announced) - before[name] for name in (A, B)}
    assert told == {A: 2 * 2 * seconds, B: 2 * seconds}  # Each has two peers.
    assert all(isinstance(one, Announce) for one in pool.daemons[A].announced)


def test_a_member_without_a_copy_has_an_unknown_lag_once_a_version_exists() -> None:
    pool = PolicyPool()
    pool.start()
    assert lag(pool, A) == 0
    pool.daemons[A].feed(events.Heard(B, Advert(known=Version(FIRST, 1, "x"))))
    assert lag(pool, A) == UNKNOWN_MS


def test_the_lag_includes_a_returning_leaders_old_writes_that_no_version_has() -> None:
    """The disks of A and B are full. A leads again on its own files."""
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS)
    for name in (A, B):
        pool.daemons[name].fails |= dict.fromkeys((OpenTerm, Snapshot, Install), WorkFailure.DISK)
    pool.write(A, 2)
    leadership_ms = 5_000
    for name, number in ((B, SECOND), (A, term(3))):
        pool.wait(leadership_ms)
        pool.running.clear()
        pool.tell_leader(None)
        pool.lead(name, number)
    assert (pool.live(A), pool.live(C)) == ([1, 2], [1])
    assert lag(pool, C) >= 2 * leadership_ms


def test_last_writes_that_were_deleted_while_the_daemon_was_down_stay_in_the_lag() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    pool.daemons[A].fails = {Snapshot: WorkFailure.DISK}
    pool.write(A, 2)
    failing_ms = 5_000
    pool.wait(failing_ms)
    crash_leader(pool)
    pool.disks[A].live = None
    pool.start(A, connect=False)
    assert pool.live(A) == [1]
    pool.stop(A)
    pool.start(A)
    pool.tell_leader(None)
    pool.run()
    assert min(lag(pool, A), lag(pool, B)) >= failing_ms


def test_deleted_last_writes_stay_in_the_lag_after_the_files_are_repaired() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    pool.daemons[A].fails = {Snapshot: WorkFailure.DISK}
    pool.write(A, 2)
    failing_ms = 5_000
    pool.wait(failing_ms)
    pool.running.discard(A)
    pool.tell_leader(None)
    pool.daemons[A].fails.clear()
    pool.daemons[A].delete_files()
    pool.wait(COMPARED_MS)
    assert pool.live(A) == [1]
    assert lag(pool, A) >= failing_ms


def test_the_lag_grows_on_a_cut_off_daemon_whose_had_is_gone() -> None:
    """The leader may still write behind the broken link."""
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    pool.cut(A, B)
    pool.cut(B, C)
    pool.daemons[B].feed(events.HadGone())
    cut_off_ms = 10_000
    pool.wait(cut_off_ms)
    assert lag(pool, B) >= cut_off_ms


def test_the_lag_grows_on_two_cut_off_standbys_that_lose_their_hads_in_turn() -> None:
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    pool.cut(A, B)
    pool.cut(A, C)
    pool.daemons[B].feed(events.HadGone())
    one_gone_ms = 2_000
    pool.wait(one_gone_ms)
    pool.daemons[C].feed(events.HadGone())
    both_gone_ms = 10_000
    pool.wait(both_gone_ms)
    assert min(lag(pool, B), lag(pool, C)) >= one_gone_ms + both_gone_ms


APART_MS = 20_000  # For this long, A leads behind a broken link.


def led_apart(pool: PolicyPool) -> None:
    """Let A write behind a broken link and stop.

    Then let B lead for a second without that write.
    """
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    pool.stop(C)
    pool.cut(A, B)
    pool.write(A, 2)
    pool.wait(APART_MS)
    pool.stop(A)
    pool.lead(B, SECOND)
    pool.write(B, 3)
    pool.wait(ADVERT_MS)


def test_the_lag_goes_back_to_the_fork_when_the_member_beyond_it_leads_again() -> None:
    """A has received no version from B, so A continues its own state."""
    pool = pool_with_leader()
    led_apart(pool)
    pool.running.discard(B)
    pool.tell_leader(None)
    pool.wait(ADVERT_MS)
    assert lag(pool, B) == 0
    pool.daemons[B].feed(events.LeaderUpdate(A, term(9, A)))
    assert lag(pool, B) >= APART_MS


@pytest.mark.parametrize("then", ["lead", "restart", "lead restart", "restart lead"])
def test_a_fork_outlasts_our_next_leadership_and_a_restart(then: str) -> None:
    """No peer has received a version from B yet, so A still continues the older state."""
    pool = pool_with_leader()
    written_at = pool.now + WARM_UP_MS + HALF_CHECK_MS  # A's last write, which B lacks.
    led_apart(pool)
    for step in then.split():
        pool.running.discard(B)
        pool.tell_leader(None)
        if step == "lead":
            pool.lead(B, term(5, B))
        else:
            pool.wait(NOTED_MS)
            pool.stop(B)
            pool.start(B)
        pool.wait(ADVERT_MS)
    pool.running.discard(B)
    pool.tell_leader(None)
    # A restarted daemon that reaches no peer cannot know whether another member has led.
    assert (lag(pool, B) == 0) == then.endswith("lead")
    pool.daemons[B].feed(events.LeaderUpdate(A, term(9, A)))
    assert lag(pool, B) >= pool.now - written_at


def test_the_lag_does_not_go_back_to_the_fork_if_the_next_leader_has_our_lineage() -> None:
    pool = pool_with_leader()
    led_apart(pool)
    pool.start(C)
    pool.tell_leader(B, SECOND)
    pool.wait(ADVERT_MS)
    pool.running.discard(B)
    pool.tell_leader(None)
    pool.stop(C)
    pool.daemons[B].feed(events.LeaderUpdate(C, term(9, C)))
    assert lag(pool, B) < 2_000


def followed_a_fork(b_leads_ms: int) -> PolicyPool:
    """Let A write behind a broken link. 20 s later, B leads without that write, and C follows."""
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    for name in (B, C):
        pool.cut(A, name)
    pool.write(A, 2)
    pool.wait(APART_MS)
    crash_leader(pool)
    pool.lead(B, SECOND)
    pool.wait(b_leads_ms)
    return pool


def lag_once_a_leads_unheard(pool: PolicyPool, name: Name) -> int:
    pool.running.discard(B)
    pool.tell_leader(None)
    pool.run()
    for one, other in ((A, B), (A, C)):
        pool.cut(one, other)
    pool.daemons[name].feed(events.LeaderUpdate(A, term(9, A)))
    return lag(pool, name)


@pytest.mark.parametrize("name", [B, C])
def test_the_lag_includes_the_fork_if_the_new_leader_never_had_our_lineage(name: Name) -> None:
    """Member A leads again. It has a write that member B lacked while B was the leader."""
    b_leads_ms = 5_000
    assert lag_once_a_leads_unheard(followed_a_fork(b_leads_ms), name) >= APART_MS + b_leads_ms


@pytest.mark.parametrize("name", [B, C])
def test_the_lag_omits_the_fork_if_the_new_leader_was_seen_with_our_lineage(name: Name) -> None:
    pool = followed_a_fork(b_leads_ms=5_000)
    pool.start(A)
    pool.wait(RETRIED_MS)
    assert lag_once_a_leads_unheard(pool, name) < 2_000


@pytest.mark.parametrize("name", [B, C])
def test_the_lag_includes_a_fork_that_is_older_than_the_limit_of_the_lag(name: Name) -> None:
    """An operator may have allowed A to start on its old state."""
    b_leads_ms = DEFAULTS.max_lag_ms + 2 * ADVERT_MS
    assert lag_once_a_leads_unheard(followed_a_fork(b_leads_ms), name) >= APART_MS + b_leads_ms


@pytest.mark.parametrize("name", [B, C])
def test_a_restart_does_not_forget_which_member_never_had_our_lineage(name: Name) -> None:
    b_leads_ms = 15_000
    pool = followed_a_fork(b_leads_ms)
    pool.running.discard(B)
    pool.tell_leader(None)
    pool.wait(NOTED_MS)
    pool.stop(name)
    pool.start(name)
    assert lag_once_a_leads_unheard(pool, name) >= APART_MS + b_leads_ms


def forked_pool() -> PolicyPool:
    """Return a pool in which B has the writes 1 and 3, and A and C have the writes 1 and 2.

    A was the last leader.
    """
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    for one, other in ((A, B), (A, C), (B, C)):
        pool.cut(one, other)
    pool.write(A, 2)
    pool.running.discard(A)
    pool.start_scheduler(B, SECOND)
    pool.write(B, 3)
    b_leads_ms = 30_000
    pool.wait(b_leads_ms)
    pool.running.discard(B)
    pool.tell_leader(None)
    pool.run()
    pool.connect(A, C)
    pool.daemons[A].fails = {OpenTerm: WorkFailure.DISK}
    pool.start_scheduler(A, term(3))
    a_leads_ms = 20_000
    pool.wait(a_leads_ms)
    pool.running.discard(A)
    pool.tell_leader(None)
    pool.run()
    assert pool.live(C) == [1, 2]
    assert lag(pool, C) <= 500
    return pool


def test_an_installed_fork_brings_the_lag_of_its_sender() -> None:
    """B's version has the highest term, but lacks a write that all others had."""
    pool = forked_pool()
    pool.connect(B, C)
    pool.run()
    assert [pool.live(name) for name in (A, B, C)] == [[1, 3]] * 3
    assert min(lag(pool, name) for name in (A, B, C)) >= 50_000


def test_an_installed_fork_brings_the_lag_of_its_sender_although_that_is_gone() -> None:
    pool = forked_pool()
    pool.daemons[C].fails = {Install: WorkFailure.LOCKED}
    pool.connect(B, C)
    pool.run()
    pool.cut(B, C)
    pool.daemons[C].fails.clear()
    pool.wait(2 * RETRY_MS)
    assert pool.live(C) == [1, 3]
    assert 50_000 <= lag(pool, C) <= 52_000


def led_without_a_version() -> PolicyPool:
    """Return a pool in which B leads after A, and can make no version on its full disk."""
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    pool.running.discard(A)
    pool.tell_leader(None)
    pool.daemons[B].fails = {OpenTerm: WorkFailure.DISK, Snapshot: WorkFailure.DISK}
    pool.lead(B, SECOND)
    pool.write(B, 7)
    b_leads_ms = 30_000
    pool.wait(b_leads_ms)
    return pool


def test_an_earlier_leader_does_not_confirm_the_version_of_the_present_one() -> None:
    """B's daemon is restarted, and does not know at first that its member leads."""
    pool = led_without_a_version()
    pool.stop(B)
    pool.disks[B].provenance = None  # An earlier release stores no provenance.
    pool.start(B)
    pool.daemons[B].fails = {OpenTerm: WorkFailure.DISK, Snapshot: WorkFailure.DISK}
    pool.tell_leader(B, SECOND)
    pool.run()
    assert pool.daemons[B].announced[-1].advert.age_ms >= 30_000
    assert lag(pool, C) >= 30_000


def test_a_member_that_has_missed_the_last_leadership_does_not_shorten_the_lag() -> None:
    """A was cut off, B is gone, and C was restarted."""
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    for name in (B, C):
        pool.cut(A, name)
    pool.running.discard(A)
    pool.daemons[A].feed(events.LeaderUpdate(None, FIRST))
    pool.daemons[B].fails = {Snapshot: WorkFailure.DISK}
    pool.running.add(B)
    pool.daemons[B].feed(events.LeaderUpdate(B, SECOND, leads=True, started=True))
    pool.daemons[C].feed(events.LeaderUpdate(B, SECOND))
    pool.write(B, 7)
    b_leads_ms = 30_000
    pool.wait(b_leads_ms)
    pool.stop(B)
    pool.stop(C)
    pool.start(C)
    pool.wait(ADVERT_MS)
    assert pool.live(A) == pool.live(C) == [1]
    assert min(lag(pool, A), lag(pool, C)) >= b_leads_ms


def test_a_leaders_daemon_without_its_had_confirms_no_copy() -> None:
    """The scheduler may still be writing."""
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    pool.daemons[A].feed(events.HadGone())
    pool.run()
    frozen_ms = 30_000
    pool.now = Millis(pool.now + frozen_ms)
    pool.daemons[A].feed(events.Tick())
    pool.run()
    assert lag(pool, B) >= frozen_ms
    pool.stop(C)
    pool.disks[C].note = Note(None, UNKNOWN_MS)
    pool.start(C)
    assert lag(pool, C) >= frozen_ms


def test_another_list_of_members_does_not_change_who_wrote_what() -> None:
    """Without A, the positions in the list change, and B's last term would belong to C."""
    pool = pool_with_leader()
    pool.running.discard(A)
    pool.tell_leader(None)
    pool.lead(B, SECOND)
    pool.write(B, 2)
    pool.running.discard(B)
    for name in (A, B, C):
        pool.stop(name)
    pool.wait(TOO_LONG_MS)
    pool.names = (B, C)
    pool.start(C)
    pool.daemons[C].feed(events.LeaderUpdate(None, SECOND))
    assert lag(pool, C) >= TOO_LONG_MS
    pool.start(B)
    for name in (B, C):
        pool.daemons[name].feed(events.LeaderUpdate(None, SECOND))
    pool.run()
    assert lag(pool, B) == lag(pool, C) == 0


@pytest.mark.parametrize("had_is_lost", [False, True])
def test_a_leadership_that_started_nothing_makes_no_copy_too_old(*, had_is_lost: bool) -> None:
    """A is elected but starts nothing. A's daemon knows this only if it stays connected to HAD."""
    pool = PolicyPool()
    pool.start()
    for daemon in pool.daemons.values():
        daemon.rules = replace(daemon.rules, max_lag_ms=Millis(2_000))
    pool.lead(C, term(1, C))
    pool.write(C, 1)
    pool.cut(A, C)
    pool.cut(B, C)
    pool.write(C, 2)
    pool.wait(pool.daemons[A].rules.max_lag_ms)
    pool.running.discard(C)
    pool.tell_leader(None, term(1, C))
    leaderless_ms = 4_500
    pool.wait(leaderless_ms)
    pool.connect(B, C)
    pool.run()
    pool.prepare(A, term(2))
    pool.wait(PATIENCE_MS + ADVERT_MS)
    if had_is_lost:
        pool.daemons[A].feed(events.HadGone())
    pool.tell_leader(None, term(2))
    pool.connect(A, C)
    pool.wait(LONGEST_RETRY_MS)
    assert [pool.live(name) for name in (A, B, C)] == [[1, 2]] * 3
    assert bool(pool.daemons[A].replica.problem.text) == had_is_lost


def test_a_new_term_does_not_confirm_writes_that_nobody_has_checked() -> None:
    pool = pool_with_leader()
    pool.daemons[A].blind = True
    pool.daemons[A].write(2, seen=False)
    blind_ms = 5_000
    pool.wait(blind_ms)
    pool.start_scheduler(A, term(4))
    assert pool.live(B) == [1]
    assert lag(pool, B) >= blind_ms


def test_a_stored_lag_about_another_lineage_is_not_used() -> None:
    """The daemon ended after it had installed a version, and before it stored the new lag."""
    pool = pool_with_leader()
    pool.wait(NOTED_MS)
    pool.stop(B)
    disk = pool.disks[B]
    disk.note = replace(disk.note, lag_of=TermEnd(FIRST, 99))
    pool.start(B, connect=False)
    assert lag(pool, B) == UNKNOWN_MS


def test_the_last_leader_has_no_lag_after_a_restart_only_when_it_reaches_its_peers() -> None:
    """Another member may have led while its daemon was down."""
    pool = pool_with_leader()
    pool.end()
    pool.stop(A)
    down_ms = 5_000
    pool.wait(down_ms)
    pool.start(A, connect=False)
    assert lag(pool, A) >= down_ms
    for name in (B, C):
        pool.connect(A, name)
    pool.run()
    assert lag(pool, A) == 0


def test_a_restore_makes_every_copy_current() -> None:
    pool = pool_with_leader()
    pool.daemons[A].write(2, seen=False)
    pool.wait(HALF_CHECK_MS)
    crash_leader(pool).wait(ABANDONED_MS)
    assert lag(pool, C) > 0
    assert pool.restore(B, None).ok
    pool.wait(2 * ADVERT_MS)
    assert lag(pool, B) == lag(pool, C) == 0


def test_a_record_on_another_clock_has_the_same_ages_and_unknown_stays_unknown() -> None:
    record = LagRecord(Confirmation(Millis(7), FIRST), matches=(Match(B, copied_until=Millis(5)),))
    moved = LagRecord(Confirmation(Millis(10), FIRST), matches=(Match(B, copied_until=Millis(8)),))
    assert shifted(record, 3) == moved
    assert record.match(C) == Match(C)


def test_a_later_leadership_is_stored_at_once() -> None:
    """After a restart, the old leader's daemon must not believe that its scheduler wrote last."""
    pool = pool_with_leader()
    pool.end()
    for number in (SECOND, THIRD):
        pool.daemons[A].feed(events.LeaderUpdate(None, number))
        assert pool.disks[A].note.highest_foreign == number


def test_an_old_leader_that_names_a_later_term_of_ours_does_not_have_everything() -> None:
    """HAD has not told B's daemon of the term SECOND, but B's scheduler may have run in it."""
    pool = pool_with_leader()
    pool.silenced.update((A, C))
    silent_ms = 20_000
    pool.wait(silent_ms)
    lineage, since = pool.disks[A].held, Millis(silent_ms)
    advert = Advert(lineage, sure=True, age_ms=since, highest_foreign=SECOND, wrote=FIRST)
    pool.daemons[B].feed(events.Heard(A, advert))
    assert lag(pool, B) >= since


def test_a_copy_from_before_a_break_confirms_nothing_after_it() -> None:
    """A's files are replaced, and then B leads on the earlier state, of which A has nothing."""
    pool = pool_with_leader()
    pool.wait(WARM_UP_MS + HALF_CHECK_MS)
    pool.stop(C)
    pool.cut(A, B)
    pool.daemons[A].delete_files()
    pool.run()
    pool.write(A, 5)
    pool.wait(2 * ADVERT_MS)
    pool.running.discard(A)
    pool.tell_leader(None)
    pool.daemons[B].fails = dict.fromkeys((Fetch, OpenTerm), WorkFailure.DISK)
    pool.start_scheduler(B, SECOND)
    pool.connect(A, B)
    pool.wait(ADVERT_MS)
    assert (pool.live(A), pool.live(B)) == ([5], [1])
    assert lag(pool, A) == UNKNOWN_MS


def test_the_lag_includes_the_writes_of_a_crash_image_that_cannot_be_replaced() -> None:
    """The last leader comes back from a power cut with a full disk."""
    pool = pool_with_leader()
    pool.daemons[A].fails = {Snapshot: WorkFailure.DISK}
    pool.write(A, 2)
    failing_ms = 4_000
    pool.wait(failing_ms)
    pool.reboot(A)
    pool.start(A, work=False)
    pool.daemons[A].fails = dict.fromkeys((Snapshot, Install), WorkFailure.DISK)
    pool.wait(YOUNG_MS)
    assert (pool.live(A), pool.live(B)) == ([1, 2], [1])
    assert lag(pool, B) >= failing_ms


def leads_beyond_a_split() -> PolicyPool:
    """Return a pool in which A has led for 20 s without reaching B. Now nobody leads."""
    pool = pool_with_leader()
    pool.stop(C)
    pool.cut(A, B)
    pool.wait(APART_MS)
    pool.end()
    assert lag(pool, A) == 0
    return pool


@pytest.mark.parametrize("source", ["advert", "HAD"])
def test_a_version_proves_that_its_term_was_led(source: str) -> None:
    pool, version = leads_beyond_a_split(), Version(SECOND, 1, "other")
    daemon = pool.daemons[A]
    if source == "HAD":
        daemon.feed(events.Prepare(9, term(9), version))
    else:
        daemon.feed(events.PeerUp(C))
        daemon.feed(events.Heard(C, Advert(known=version)))
    assert lag(pool, A) >= 20_000


def test_the_lag_is_unknown_if_a_removed_member_has_led_beyond_a_split() -> None:
    pool = leads_beyond_a_split()
    daemon = pool.daemons[A]
    daemon.rules = replace(daemon.rules, members=(A, C), term_offsets=(0, 2))
    daemon.feed(events.Reloaded())
    daemon.feed(events.LeaderUpdate(None, SECOND))
    assert lag(pool, A) == UNKNOWN_MS


def test_a_broken_stream_does_not_end_a_leadership_that_our_had_never_knew() -> None:
    """A's HAD was frozen while B took over, and is cut off when it wakes up."""
    pool = pool_with_leader()
    pool.stop(C)
    pool.running = {B}
    pool.daemons[B].feed(events.LeaderUpdate(B, SECOND, leads=True, started=True, since=pool.now))
    pool.wait(2 * ADVERT_MS)
    pool.daemons[A].feed(events.LeaderUpdate(None, FIRST))
    pool.cut(A, B)
    cut_off_ms = 10_000
    pool.wait(cut_off_ms)
    assert lag(pool, A) >= cut_off_ms


def test_another_leaders_confirmation_is_not_about_our_break() -> None:
    """B confirms the version before the break, and makes no version itself."""
    pool = pool_with_leader()
    pool.stop(C)
    pool.end()
    pool.daemons[B].fails = dict.fromkeys((Fetch, OpenTerm, Snapshot), WorkFailure.DISK)
    pool.start_scheduler(B, SECOND)
    pool.wait(2 * ADVERT_MS)
    pool.end()
    pool.daemons[A].replace_files(7)
    pool.wait(ABANDONED_MS)
    assert pool.version(A) == f"{FIRST}.3"
    assert lag(pool, A) == UNKNOWN_MS


def test_a_slow_fetch_of_one_among_many_versions_shortens_the_lag() -> None:
    pool = pool_with_leader()
    leader, standby = pool.daemons[A], pool.daemons[B]
    pool.wait(WARM_UP_MS)
    pool.stop(C)
    pool.cut(A, B)
    pool.write(A, 2)
    cut_off_ms = 60_000
    pool.wait(cut_off_ms)
    pool.connect(A, B)
    pool.run(work=False)
    write_gap_ms = 100
    for number in range(3, 3 + 2 * PROOFS_KEPT):
        leader.write(number)
        leader.do_work()
        pool.wait(write_gap_ms, work=False)
    standby.do_work()
    standby.do_work()
    assert pool.live(B) == [1, 2]
    assert lag(pool, B) < 10_000


def test_the_age_of_the_first_copy_is_stored_at_once() -> None:
    pool = PolicyPool()
    pool.start()
    pool.lead(A, FIRST)
    pool.write(A, 1)
    pool.stop(B)
    pool.start(B, connect=False)
    assert lag(pool, B) < FRESH_MS


def test_a_standby_that_was_cut_off_does_not_end_the_lag_of_one_that_was_rebooted() -> None:
    pool = pool_with_leader()
    pool.cut(A, C)
    pool.cut(B, C)
    pool.daemons[C].feed(events.LeaderUpdate(None))
    cut_off_ms = 30_000
    pool.wait(cut_off_ms)
    pool.stop(B)
    pool.wait(ADVERT_MS)
    pool.write(A, 2)
    down_ms = 20_000
    pool.wait(down_ms)
    crash_leader(pool).start(B)
    assert lag(pool, B) >= down_ms


def test_the_lag_does_not_end_before_the_leader_was_last_heard_here() -> None:
    pool = pool_with_leader()
    pool.daemons[A].blind = True
    pool.cut(A, C)
    pool.cut(B, C)
    pool.daemons[C].feed(events.LeaderUpdate(None))
    cut_off_ms = 20_000
    pool.wait(cut_off_ms)
    pool.daemons[B].feed(events.HadGone())
    crash_leader(pool).connect(B, C)
    pool.wait(YOUNG_MS)
    assert lag(pool, B) == cut_off_ms


@pytest.mark.parametrize(("after_ms", "expected_ms"), [(1_000, 0), (20_000, 20_000)])
def test_a_version_that_turns_up_late_lengthens_the_lag(after_ms: int, expected_ms: int) -> None:
    pool = crash_leader(pool_with_leader())
    pool.wait(after_ms)
    pool.prepare(B, SECOND, Version(FIRST, 9, "unseen"))
    assert lag(pool, B) == expected_ms


def test_the_lag_runs_until_the_new_leader_has_last_heard_the_old_one() -> None:
    pool = crash_leader(pool_with_leader())
    pool.wait(20_000)
    pool.tell_leader(B, SECOND, started=False)
    asked = events.Prepare(1, SECOND, rival_at=Millis(pool.now - 5_000))
    for _ in range(2):  # A request that is repeated adds nothing.
        pool.daemons[B].feed(asked)
        assert lag(pool, B) == 15_000
        pool.wait(5_000)


def test_the_lag_of_files_deleted_while_the_daemon_was_down_outlasts_a_restart() -> None:
    pool = pool_with_leader()
    pool.wait(NOTED_MS + HALF_CHECK_MS)  # A write may have come after the last check.
    crash_leader(pool)
    pool.disks[A].live = None
    for _ in range(2):
        pool.start(A, connect=False)
        alone_ms = 1_000
        pool.wait(alone_ms)
        assert pool.live(A) == [1]
        assert pool.daemons[A].replica.lag_ms > alone_ms
        pool.stop(A)


def test_a_missed_leadership_adds_the_whole_time_since_the_last_contact_to_the_lag() -> None:
    """B cannot know for how long the missed leader has written."""
    pool = pool_with_leader()
    for name in (A, C):
        pool.cut(B, name)
    daemon = pool.daemons[B]
    daemon.feed(events.LeaderUpdate(None, FIRST))
    cut_off_ms = 8_000
    pool.wait(cut_off_ms)
    assert daemon.replica.lag_ms < 1_000
    daemon.feed(events.LeaderUpdate(None, term(3)))
    assert daemon.replica.lag_ms >= cut_off_ms


def test_the_lag_grows_if_a_restarted_had_names_no_leader_and_the_links_are_cut() -> None:
    """The leader may still write behind the broken link."""
    pool = pool_with_leader()
    daemon = pool.daemons[B]
    daemon.feed(events.HadGone())
    daemon.feed(events.LeaderUpdate(None, FIRST))
    for name in (A, C):
        pool.cut(B, name)
    cut_off_ms = 8_000
    pool.wait(cut_off_ms)
    assert daemon.replica.lag_ms > cut_off_ms - 2_000


# --- A head node whose disk is a copy of another head node's disk ---


def with_clone(of: Name, *, is_writing: bool) -> PolicyPool:
    """Return a pool in which C has booted from a copy of `of`'s disk, and is not connected yet."""
    pool = pool_with_leader()
    pool.stop(C)
    if is_writing:
        pool.daemons[A].write(2, settled=False)
    pool.disks[C] = deepcopy(pool.disks[of])
    pool.start(C, connect=False)
    pool.tell_leader(A, FIRST)
    return pool


@pytest.mark.parametrize("of", [A, B])
@pytest.mark.parametrize("is_writing", [False, True])
def test_a_clone_becomes_a_standby(of: Name, is_writing: bool) -> None:
    pool = with_clone(of, is_writing=is_writing)
    pool.connect(A, C)
    pool.wait(STARTUP_MS)
    assert (lag(pool, C), pool.daemons[C].replica.ready) == (0, True)
    assert pool.disks[C].held == pool.disks[A].held


def test_a_clone_of_the_leader_takes_no_version_in_the_leaders_term() -> None:
    pool = with_clone(A, is_writing=True)
    pool.wait(STARTUP_MS, settled=False)
    assert pool.version(C) == pool.version(A)


def test_a_clone_of_the_leader_does_not_shorten_the_lag_of_a_standby() -> None:
    pool = with_clone(A, is_writing=False)
    pool.connect(B, C)
    pool.cut(A, B)
    pool.write(A, 2)
    cut_off_ms = 8_000
    pool.wait(cut_off_ms)
    assert lag(pool, B) == cut_off_ms


def test_a_start_that_is_taken_back_does_not_shorten_the_lag() -> None:
    """B's program cannot be executed, and B makes way for a newer version."""
    pool = pool_with_leader()
    pool.daemons[B].fails[Fetch] = WorkFailure.PEER
    pool.write(A, 2)
    pool.wait(10_000)
    crash_leader(pool).stop(C)
    pool.wait(ABANDONED_MS)
    before = pool.daemons[B].replica.lag_ms
    pool.daemons[B].fails |= dict.fromkeys((OpenTerm, Snapshot), WorkFailure.DISK)
    pool.lead(B, SECOND)
    pool.running.discard(B)
    pool.tell_leader(B, SECOND, started=False)
    pool.end()
    pool.wait(ADVERT_MS)
    assert pool.daemons[B].replica.lag_ms >= before >= 10_000
