"""Rare orders of events in which the simulator has found bugs of the replication."""

import pytest

from hadelect.core.events import ReplicaChanged
from hadelect.core.replication import events
from hadelect.core.replication.effects import Fetch, Install, Matter, OpenTerm, Snapshot
from hadelect.core.replication.events import Advert, WorkFailure
from hadelect.core.replication.saving import before_break
from hadelect.core.replication.state import SILENT_MS, Consent
from hadelect.core.replication.versions import BreakCause, Replica, Version
from hadelect.core.scheduler.start_gate import leader_update
from tests.core.replicating_member import RULES, running_leader
from tests.core.replication.policy_pool import (
    ADVERT_MS,
    HALF_CHECK_MS,
    LONGEST_RETRY_MS,
    MANY_RETRIES_MS,
    NOTED_MS,
    RETRIED_MS,
    STARTUP_MS,
    YOUNG_MS,
    A,
    B,
    C,
    Content,
    Disk,
    PolicyPool,
    logged,
    logged_warnings,
    term,
)
from tests.core.replication.scenarios import (
    FIRST,
    SECOND,
    THIRD,
    ask_for_permit,
    crash_leader,
    last_break_cause,
    paused_pool,
    pool_with_leader,
    pool_with_lost_state,
)


def started_with_empty_state() -> PolicyPool:
    """Return a pool in which B has started on an empty state, and cannot make a version."""
    pool = pool_with_lost_state()
    daemon = pool.daemons[B]
    daemon.fails |= {OpenTerm: WorkFailure.DISK, Snapshot: WorkFailure.DISK}
    daemon.feed(events.Accept(5, "begin anew (ann)", empty=True))
    assert ask_for_permit(pool, B, 2)[0]
    pool.start_scheduler(B, SECOND)
    return pool


def test_consent_to_an_empty_state_is_valid_for_one_leadership() -> None:
    pool = started_with_empty_state()
    pool.running.discard(B)
    pool.tell_leader(None)
    pool.run()
    ok, because = ask_for_permit(pool, B, 3)
    assert not ok
    assert "--accept-empty-state" in because


def test_a_restart_after_an_empty_start_needs_no_consent_and_restores_no_old_files() -> None:
    pool = started_with_empty_state()
    pool.running.discard(B)
    pool.daemons[B].fails.clear()
    pool.daemons[B].feed(events.Prepare(77, SECOND))
    pool.run()
    answer = pool.answer(B, 77)
    assert answer
    assert answer.ok
    assert answer.because.endswith("(gone), accepted: at the first start of this leadership")
    assert pool.disks[B].live is None


@pytest.mark.parametrize("what", ["loss", "empty"])
def test_consent_is_refused_while_the_scheduler_runs_and_kept_for_the_next_start(what: str) -> None:
    pool = pool_with_leader()
    daemon = pool.daemons[A]
    accept = events.Accept(5, "whatever comes", loss=what == "loss", empty=what == "empty")
    daemon.feed(accept)
    assert daemon.state.consent == Consent()
    daemon.write(2)
    pool.tell_leader(None)
    daemon.feed(accept)
    pool.run()
    assert [answer.ok for answer in daemon.answers] == [False, True]
    assert getattr(daemon.state.consent, what) == "whatever comes"


def test_files_deleted_under_a_scheduler_come_back_without_consent_to_an_empty_state() -> None:
    pool = pool_with_leader()
    daemon = pool.daemons[A]
    daemon.delete_files()
    pool.wait(LONGEST_RETRY_MS)
    way = "`hadelect state restore 64.2 --reason WHY` brings it back"
    assert daemon.replica.problem.text == f"the state is missing: gone; {way}"
    daemon.feed(events.Accept(5, "as it said", empty=True))
    assert daemon.answers[-1].text.endswith(f"the scheduler already runs here; {way}")
    pool.wait(LONGEST_RETRY_MS)
    assert pool.live(B) == pool.live(C) == [1]
    pool.pause(A, FIRST)
    pool.resume(A, FIRST)
    pool.wait(RETRIED_MS)
    assert pool.live(A) == pool.live(B) == [1]


def test_every_member_saves_the_state_if_the_scheduler_writes_on_after_a_deletion() -> None:
    """Nobody can tell whether the deletion was intended."""
    pool = pool_with_leader()
    pool.daemons[A].delete_files()
    pool.wait(ADVERT_MS)
    pool.write(A, 5)
    pool.wait(LONGEST_RETRY_MS)
    assert pool.live(B) == [5]
    for disk in pool.disks.values():
        assert disk.saved_copies == [{1}]
        assert disk.saves == [before_break(BreakCause.VANISHED)]


def test_a_standby_in_its_backoff_fetches_the_state_of_an_empty_start_at_once() -> None:
    pool = crash_leader(pool_with_leader())
    for name in (B, C):
        pool.disks[name].torn = True
        pool.daemons[name].fails[Fetch] = WorkFailure.GONE
        pool.daemons[name].delete_files()
    pool.wait(MANY_RETRIES_MS)
    pool.daemons[B].feed(events.Accept(5, "begin anew (ann)", empty=True))
    assert ask_for_permit(pool, B, 2)[0]
    pool.start_scheduler(B, SECOND)
    pool.daemons[C].fails.clear()
    assert pool.daemons[C].state.job.again_at > pool.now
    pool.write(B, 7)
    assert pool.live(C) == [7]


def test_a_standby_saves_the_state_from_before_an_empty_start() -> None:
    pool = pool_with_lost_state()
    pool.daemons[B].feed(events.Accept(5, "begin anew (ann)", empty=True))
    assert ask_for_permit(pool, B, 2)[0]
    pool.start_scheduler(B, SECOND)
    pool.write(B, 7)
    pool.start(C)
    pool.daemons[C].feed(events.LeaderUpdate(B, SECOND))
    pool.wait(ADVERT_MS)
    assert pool.live(B) == pool.live(C) == [7]
    assert pool.disks[C].saved_copies == [frozenset({1})]


@pytest.mark.parametrize("then", ["restart", "end", "next leadership"])
def test_an_empty_start_is_remembered_until_it_has_a_version(then: str) -> None:
    """The disk is full at first. The late version must not claim to continue the earlier state."""
    pool = started_with_empty_state()
    pool.write(B, 7)
    pool.running.discard(B)
    if then == "restart":
        pool.daemons[B].feed(events.Prepare(77, SECOND))
    else:
        pool.tell_leader(None)
    pool.run()
    if then == "next leadership":
        pool.lead(B, term(3, B))
    pool.daemons[B].fails.clear()
    pool.wait(RETRIED_MS)
    pool.start(C)
    pool.wait(STARTUP_MS)
    assert pool.live(C) == [7]
    assert pool.disks[C].saved_copies == [frozenset({1})]


def test_a_restart_on_another_and_empty_disk_keeps_the_consent_to_an_empty_state() -> None:
    pool = paused_pool()
    pool.mount(A)
    pool.disks[A].put(None, pool.now)
    pool.start(A, work=False)
    pool.daemons[A].fails[Install] = WorkFailure.GONE
    pool.tell_leader(A, FIRST, stopped=True)
    pool.run()
    pool.daemons[A].feed(events.Accept(5, "begin anew (ann)", empty=True))
    assert pool.ask_again(A, FIRST).ok
    pool.start_scheduler(A, FIRST)
    pool.wait(RETRIED_MS)
    assert last_break_cause(pool) is BreakCause.EMPTY_START


def test_an_empty_start_is_forgotten_when_the_files_come_back() -> None:
    """The files equal the held version again, so the next version continues that version."""
    pool = started_with_empty_state()
    pool.running.discard(B)
    pool.tell_leader(None)
    pool.write(B, 1)
    pool.wait(RETRIED_MS)
    pool.daemons[B].fails.clear()
    pool.lead(B, term(3, B))
    pool.write(B, 7)
    pool.start(C)
    pool.wait(STARTUP_MS)
    assert (pool.live(C), pool.disks[C].saved_copies) == ([1, 7], [])


def test_a_restart_ignores_newer_versions_of_the_previous_leader() -> None:
    """The live files have this leader's writes, although its term has no version yet."""
    pool = pool_with_leader()
    pool.daemons[A].write(2, seen=False)
    crash_leader(pool)
    pool.daemons[B].fails = {OpenTerm: WorkFailure.DISK, Snapshot: WorkFailure.UNSTABLE}
    pool.start_scheduler(B, SECOND)
    pool.write(B, 7)
    pool.start(A)
    pool.daemons[A].feed(events.LeaderUpdate(B, SECOND))
    pool.run()
    assert pool.version(A) == f"{FIRST}.3"
    pool.running.discard(B)
    pool.daemons[B].feed(events.Prepare(77, SECOND, pool.daemons[A].state.known))
    pool.run()
    answer = pool.answer(B, 77)
    assert answer
    assert (answer.ok, answer.because) == (True, "")
    assert pool.live(B) == [1, 7]
    assert not [words for words in logged_warnings(pool.daemons[B]) if "lost" in words]


def test_what_was_deleted_under_a_leader_comes_back_at_its_restart() -> None:
    pool = pool_with_leader()
    pool.running.discard(A)
    pool.daemons[A].delete_files()
    pool.run()
    pool.daemons[A].feed(events.Prepare(77, FIRST))
    pool.run()
    answer = pool.answer(A, 77)
    assert answer
    assert answer.ok
    assert pool.live(A) == [1]


def test_a_write_after_the_snapshot_at_the_end_of_a_leadership_is_still_copied() -> None:
    pool = pool_with_leader()
    pool.daemons[A].write(2)
    pool.disks[A].live = frozenset({1, 2, 3})  # The daemon has not noticed the write 3 yet.
    pool.running.discard(A)
    assert isinstance(pool.daemons[A].work[0], Snapshot)
    pool.daemons[A].fails[Snapshot] = WorkFailure.DISK
    taken = pool.daemons[A].work.pop()
    pool.daemons[A].feed(events.LeaderUpdate(None))
    pool.daemons[A].feed(events.Snapped(taken.id, None))
    assert pool.daemons[A].state.live.dirty
    pool.daemons[A].fails.clear()
    pool.run()
    assert pool.live(B) == [1, 2, 3]


def test_a_copy_that_was_just_deleted_is_repaired_before_the_start() -> None:
    """The daemon has seen the deletion, but still waits for the writes to pause."""
    pool = pool_with_leader()
    pool.wait(STARTUP_MS)
    crash_leader(pool)
    pool.disks[B].live = None
    pool.daemons[B].feed(events.Changed(settled=False))
    assert ask_for_permit(pool, B, 2)[0]
    assert pool.live(B) == [1]


def test_the_last_writes_become_a_version_before_a_restart() -> None:
    pool = pool_with_leader()
    pool.daemons[A].write(2, settled=False)
    pool.running.discard(A)
    pool.daemons[A].feed(events.Prepare(77, FIRST))
    pool.run()
    assert pool.answer(A, 77)
    assert pool.live(B) == [1, 2]


def test_a_start_without_a_known_newer_version_is_logged_as_a_loss() -> None:
    pool = pool_with_leader()
    crash_leader(pool)
    late = Version(FIRST, 3, "1,2")
    pool.daemons[B].feed(events.Heard(C, Advert(lineage=pool.disks[C].held, known=late)))
    pool.start_scheduler(B, SECOND)
    words = (
        f"the scheduler was started on version {FIRST}.2 before the newer version {FIRST}.3 was"
        " known here, so the state lacks the changes of that version"
    )
    assert logged(pool.daemons[B], Matter.LOSS) == [words]


def test_a_scheduler_continues_a_restore_whose_result_arrives_after_its_start() -> None:
    pool = pool_with_leader()
    pool.write(A, 2)
    pool.running.discard(A)
    pool.tell_leader(None)
    pool.run()
    daemon = pool.daemons[A]
    daemon.feed(events.AskRestore(5, Version(FIRST, 2, "1"), "an operator asks"))
    (restore,) = daemon.work
    daemon.work.clear()
    outcome = daemon.outcome(restore)
    pool.start_scheduler(A, term(2))
    daemon.feed(outcome)
    pool.run()
    pool.write(A, 7)
    assert pool.live(B) == [1, 7]
    assert pool.version(B) == f"{term(2)}.2"


def lead_first_term_again(pool: PolicyPool, writes: int) -> Content | None:
    """Wipe A's disk, let A reuse the term FIRST as mode none allows, and return A's files."""
    for name in (B, C):
        pool.stop(name)
    pool.running.clear()
    pool.disks[A] = Disk()
    pool.places.clear()
    pool.start(A)
    pool.wait(STARTUP_MS)
    pool.lead(A, FIRST)
    for number in range(writes):
        pool.write(A, 9 + number)
    return pool.disks[A].live


@pytest.mark.parametrize("writes", [1, 2, 3])
def test_the_writes_of_a_reused_term_are_saved_when_a_later_term_replaces_them(writes: int) -> None:
    """The second use of the term has fewer versions than the first, as many, or more."""
    pool = pool_with_leader()
    pool.write(A, 2)
    crash_leader(pool)
    pool.lead(B, SECOND)
    pool.wait(ADVERT_MS)
    second = lead_first_term_again(pool, writes)
    pool.running.discard(A)
    pool.tell_leader(None)
    pool.start(B)
    pool.wait(ADVERT_MS)
    assert pool.live(A) == [1, 2]
    assert second in pool.disks[A].saved_copies


@pytest.mark.parametrize("writes", [0, 1, 2, 3])
def test_a_copy_from_the_first_use_of_a_reused_term_is_saved_and_replaced(writes: int) -> None:
    pool = pool_with_leader()
    pool.write(A, 2)
    pool.stop(A)
    second = lead_first_term_again(pool, writes)
    pool.places.clear()
    pool.start(B)
    pool.tell_leader(A, FIRST)
    pool.wait(ADVERT_MS)
    assert pool.disks[B].live == second
    assert frozenset({1, 2}) in pool.disks[B].saved_copies


def test_the_winner_of_a_split_brain_keeps_its_state_although_its_scheduler_has_ended() -> None:
    pool = pool_with_leader()
    for name in (B, C):
        pool.cut(A, name)
    pool.wait(SILENT_MS + ADVERT_MS)
    pool.lead(B, SECOND)
    pool.write(B, 3)
    pool.write(A, 2)
    pool.running.clear()
    pool.daemons[A].feed(events.Flush(88, FIRST))
    pool.run()
    for name in (B, C):
        pool.connect(A, name)
    pool.tell_leader(A, term(3))
    pool.run()
    answer = pool.answer(A, 88)
    assert answer
    assert answer.ok
    assert pool.live(B) == pool.live(C) == [1, 2]
    assert frozenset({1, 3}) in pool.disks[B].saved_copies


def test_a_flush_may_name_the_earlier_term_of_the_same_leadership() -> None:
    pool = pool_with_leader()
    pool.tell_leader(A, term(3))
    pool.run()
    pool.daemons[A].write(2, seen=False)
    answer = pool.flush(A, FIRST, B)
    assert answer
    assert answer.ok
    assert pool.live(B) == [1, 2]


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


def test_a_new_pool_with_a_lower_term_wins_over_an_old_member_that_returns() -> None:
    """A and B began with empty disks. Their writes are more recent, so C saves its old copy."""
    pool = PolicyPool()
    pool.start(C)
    pool.lead(C, THIRD)
    pool.write(C, 1)
    pool.running.discard(C)
    pool.stop(C)
    pool.start(A, B)
    pool.lead(A, FIRST)
    pool.write(A, 2)
    pool.start(C)
    had = running_leader(Replica(ready=True))
    had.feed(ReplicaChanged(pool.daemons[A].replica))
    pool.tell_leader(A, leader_update(RULES, had.state).term)
    pool.write(A, 3)
    pool.wait(ADVERT_MS)
    assert pool.live(B) == pool.live(C) == [2, 3]
    assert frozenset({1}) in pool.disks[C].saved_copies
    words = (
        "the scheduler was started on version 64.2 before the newer version 194.2 was known here,"
        " so the state lacks the changes of that version"
    )
    assert logged(pool.daemons[A], Matter.LOSS) == [words]


def test_a_flush_includes_the_writes_during_a_running_snapshot() -> None:
    pool = pool_with_leader()
    daemon = pool.daemons[A]
    daemon.write(2)
    taken = daemon.outcome(daemon.work.pop())
    daemon.write(3, seen=False)
    pool.running.discard(A)
    daemon.feed(events.Flush(77, FIRST, B))
    daemon.feed(taken)
    pool.run()
    answer = pool.answer(A, 77)
    assert answer
    assert answer.ok
    assert pool.live(B) == [1, 2, 3]


def split_with_lost_had() -> PolicyPool:
    """Return a healed split in which A and B have led. A's HAD and scheduler are gone."""
    pool = pool_with_leader()
    pool.cut(A, B)
    pool.cut(A, C)
    pool.write(A, 2)
    pool.running.add(B)
    pool.daemons[B].feed(events.LeaderUpdate(B, SECOND, leads=True, started=True))
    pool.write(B, 3)
    pool.daemons[A].feed(events.HadGone())
    pool.running.discard(A)
    pool.connect(A, B)
    pool.wait(2 * ADVERT_MS)  # A's daemon still waits for its HAD.
    return pool


def test_a_leader_whose_had_returns_soon_keeps_its_own_state() -> None:
    pool = split_with_lost_had()
    pool.daemons[A].feed(events.LeaderUpdate(A, term(4), leads=True, started=True))
    pool.daemons[A].feed(events.Prepare(1, term(4)))
    pool.wait(ADVERT_MS)
    assert pool.answer(A, 1)
    assert pool.live(A) == [1, 2]


def test_a_leader_whose_had_stays_away_saves_its_state_and_follows() -> None:
    pool = split_with_lost_had()
    pool.wait(YOUNG_MS)
    assert pool.live(A) == [1, 3]
    assert frozenset({1, 2}) in pool.disks[A].saved_copies


def test_foreign_files_in_place_of_a_deleted_state_are_not_taken_for_the_last_writes() -> None:
    pool = pool_with_leader()
    crash_leader(pool)
    pool.disks[A].live = None
    pool.start(A, connect=False)
    pool.daemons[A].fails = dict.fromkeys((Install, Snapshot), WorkFailure.DISK)
    pool.daemons[A].delete_files()
    pool.run()
    pool.daemons[A].write(9)
    pool.wait(ADVERT_MS)
    pool.daemons[A].fails.clear()
    pool.connect(A, B)
    pool.wait(RETRIED_MS)
    pool.lead(A, term(2))
    assert pool.live(A) == pool.live(B) == [1]
    assert frozenset({9}) in pool.disks[A].saved_copies


def test_a_leader_whose_daemon_is_restarted_keeps_its_own_state() -> None:
    """A offers a newer version before B's HAD has told B's new daemon that B leads."""
    pool = pool_with_leader()
    pool.daemons[A].write(2, seen=False)
    crash_leader(pool)
    pool.daemons[B].fails = {OpenTerm: WorkFailure.DISK, Snapshot: WorkFailure.DISK}
    pool.start_scheduler(B, SECOND)
    pool.write(B, 7)
    pool.running.discard(B)
    pool.stop(B)
    pool.start(A)
    pool.wait(YOUNG_MS)
    assert pool.version(A) == f"{FIRST}.3"
    pool.start(B)
    pool.wait(ADVERT_MS)
    pool.daemons[B].feed(events.LeaderUpdate(B, SECOND, leads=True, started=True))
    pool.daemons[B].feed(events.Prepare(1, SECOND))
    pool.run()
    answer = pool.answer(B, 1)
    assert answer
    assert answer.ok
    assert pool.live(B) == [1, 7]


def test_a_member_that_loses_many_split_brains_still_follows() -> None:
    """The limit on saved copies applies only to foreign writes, and not to lost split brains."""
    pool = pool_with_leader()
    for number in range(2, 6):
        for name in (A, B):
            pool.cut(name, C)
        pool.running.add(C)
        pool.daemons[C].feed(events.LeaderUpdate(C, term(2 * number, C), leads=True, started=True))
        pool.write(C, 90 + number)
        pool.running = {A}
        pool.daemons[C].feed(events.LeaderUpdate(None))
        pool.run()
        pool.tell_leader(A, term(2 * number + 1))
        pool.write(A, number)
        for name in (A, B):
            pool.connect(name, C)
        pool.wait(ADVERT_MS)
        assert pool.live(C) == pool.live(A)
    assert len(pool.disks[C].saved_copies) == 4
