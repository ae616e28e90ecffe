"""Only the writes of our own scheduler continue the state.

Any other change is a break, before which the members save the state. A crash image is what a power
cut leaves of the live files.
"""

import pytest

from hadelect.core.replication import events
from hadelect.core.replication.effects import (
    LEFTOVER_MS,
    Concern,
    Fetch,
    Install,
    Matter,
    Note,
    OpenTerm,
    Scan,
    Snapshot,
)
from hadelect.core.replication.events import Flush, LeaderUpdate, WorkFailure
from hadelect.core.replication.provenance import RECENT_MS
from hadelect.core.replication.records import Phase, Provenance
from hadelect.core.replication.state import Activity
from hadelect.core.replication.versions import BreakCause
from hadelect.core.reported_fault import labels_of
from hadelect.core.vocabulary import Millis, Name
from tests.core.replication.policy_pool import (
    ADVERT_MS,
    ANSWER_MS,
    CHECK_MS,
    COMPARED_MS,
    DEFAULTS,
    EMPTY,
    FEW_RETRIES_MS,
    FLUSH_MS,
    HALF_CHECK_MS,
    INTERVAL_MS,
    NOTED_MS,
    REBOOT_MS,
    RETRIED_MS,
    RETRY_MS,
    STARTUP_MS,
    YOUNG_MS,
    A,
    B,
    C,
    Disk,
    PolicyPool,
    logged,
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
    crash_leader,
    last_break_cause,
    nothing_is_saved,
    paused_pool,
    pool_with_leader,
    stopped_pool,
)


def stored_provenance(pool: PolicyPool, name: Name = A) -> Provenance:
    record = pool.disks[name].provenance
    assert record is not None
    return record[0]


def restart_daemon(pool: PolicyPool, name: Name = A) -> None:
    """Restart the daemon. HAD has not told the new one yet who leads."""
    pool.stop(name)
    pool.start(name)


# --- Normal operation ---


def test_the_record_follows_a_start_an_end_and_the_next_leader() -> None:
    pool = pool_with_leader()
    assert (stored_provenance(pool), stored_provenance(pool, B)) == (
        Provenance(FIRST, Phase.RUNNING),
        Provenance(),
    )
    pool.daemons[A].write(2, seen=False)
    pool.end()
    assert stored_provenance(pool) == Provenance(FIRST, Phase.ENDED)
    pool.lead(B, SECOND)
    assert (stored_provenance(pool), stored_provenance(pool, B)) == (
        Provenance(),
        Provenance(SECOND, Phase.RUNNING),
    )
    assert all_have(pool, 1, 2)
    assert nothing_is_saved(pool)


def test_the_writes_of_a_dying_scheduler_are_its_own() -> None:
    pool = pool_with_leader()
    pool.tell_leader(None)
    pool.run()
    pool.write(A, 2)
    assert stored_provenance(pool).phase is Phase.RUNNING
    pool.running.clear()
    pool.wait(ADVERT_MS)
    assert stored_provenance(pool).phase is Phase.ENDED
    assert all_have(pool, 1, 2)
    assert nothing_is_saved(pool)


def test_a_pause_takes_the_last_writes_and_saves_nothing() -> None:
    pool = pool_with_leader()
    pool.daemons[A].write(2, seen=False)
    pool.pause(A, FIRST)
    assert stored_provenance(pool).phase is Phase.ENDED
    assert all_have(pool, 1, 2)
    pool.wait(COMPARED_MS)
    pool.resume(A, FIRST)
    pool.write(A, 3)
    assert stored_provenance(pool).phase is Phase.RUNNING
    assert all_have(pool, 1, 2, 3)
    assert nothing_is_saved(pool)


@pytest.mark.parametrize("was_paused", [False, True])
def test_a_write_that_is_seen_before_had_reports_the_start_is_no_edit(*, was_paused: bool) -> None:
    pool = paused_pool() if was_paused else stopped_pool()
    pool.running.add(A)
    pool.write(A, 2)
    pool.start_scheduler(A, FIRST if was_paused else AGAIN)
    assert all_have(pool, 1, 2)
    assert nothing_is_saved(pool)


def test_the_end_of_a_paused_leadership_needs_no_work() -> None:
    pool = paused_pool()
    pool.begun.clear()
    pool.end()
    assert not pool.begun
    assert stored_provenance(pool) == Provenance(FIRST, Phase.ENDED)


def test_last_writes_do_not_push_out_a_later_leaders_version_that_is_here() -> None:
    """The version's sender is gone, and a snapshot would overwrite the version on this disk."""
    pool = pool_with_leader()
    pool.daemons[A].fails.update({Snapshot: WorkFailure.DISK, Install: WorkFailure.DISK})
    pool.write(A, 2)
    pool.end()
    pool.lead(B, SECOND)
    pool.write(B, 3)
    for name in (B, C):
        pool.stop(name)
    pool.daemons[A].fails.clear()
    pool.wait(RETRIED_MS)
    assert (pool.live(A), pool.saved(A)) == ([1, 3], [([1, 2], LEFTOVER)])


def test_a_flush_that_is_asked_twice_saves_nothing() -> None:
    pool = pool_with_leader()
    pool.daemons[A].write(2, seen=False)
    for _ in range(2):
        pool.tell_leader(A, FIRST, stopped=True)
        assert (answer := pool.flush(A, FIRST, B))
        assert answer.ok
        pool.tell_leader(A, FIRST)
        assert stored_provenance(pool).phase is Phase.ENDED
    assert all_have(pool, 1, 2)
    assert nothing_is_saved(pool)


def test_a_leader_that_resigns_takes_its_last_writes_once() -> None:
    """HAD reports the scheduler's end just before it asks for the last writes."""
    pool = pool_with_leader()
    daemon = pool.daemons[A]
    daemon.write(2, seen=False)
    daemon.feed(LeaderUpdate(A, FIRST, leads=True, started=True, stopped=True, leaving=True))
    assert daemon.state.job.work is None
    daemon.feed(Flush(1, FIRST, B))
    assert daemon.state.job.work.last
    pool.run()
    assert all_have(pool, 1, 2)


def test_a_change_event_during_the_first_scan_leaves_an_untouched_standby_clean() -> None:
    pool = stopped_pool()
    pool.reboot(B, off_ms=REBOOT_MS)
    pool.start(B, work=False)
    daemon = pool.daemons[B]
    assert isinstance(daemon.work[0], Scan)
    pool.begun.clear()
    daemon.feed(events.Changed(settled=True))
    pool.run()
    assert daemon.state.clean
    assert [type(work) for _, work in pool.begun] == [Scan]


# --- A new run of the daemon ---


def test_a_new_daemon_beside_a_running_scheduler_goes_on() -> None:
    pool = pool_with_leader()
    pool.daemons[A].write(2, seen=False)
    restart_daemon(pool)
    pool.tell_leader(A, FIRST)
    pool.run()
    assert all_have(pool, 1, 2)
    assert nothing_is_saved(pool)


def test_a_new_daemon_in_a_pause_knows_that_the_scheduler_has_ended() -> None:
    pool = paused_pool()
    restart_daemon(pool)
    pool.tell_leader(A, FIRST, stopped=True)
    assert stored_provenance(pool) == Provenance(FIRST, Phase.ENDED)


def test_writes_before_an_end_that_no_daemon_saw_are_taken_and_the_version_is_kept() -> None:
    pool = crash_leader(pool_with_leader())
    pool.disks[A].put(frozenset({2}), pool.now)
    pool.start(A)
    assert all_have(pool, 2)
    assert last_break_cause(pool) is BreakCause.UNWATCHED
    assert [pool.saved(name) for name in ALL] == [[([1], KEPT)]] * 3


def test_an_end_that_no_daemon_saw_saves_nothing_if_nothing_changed() -> None:
    pool = crash_leader(pool_with_leader())
    pool.start(A)
    assert stored_provenance(pool) == Provenance(FIRST, Phase.ENDED)
    assert nothing_is_saved(pool)


def test_a_start_that_no_daemon_saw_keeps_the_version_before_it() -> None:
    pool = stopped_pool()
    pool.stop(A)
    pool.running.add(A)
    pool.disks[A].put(frozenset({2}), pool.now)
    pool.start(A)
    assert all_have(pool, 2)
    assert pool.saved(B) == [([1], KEPT)]


def test_a_record_from_before_the_last_installation_proves_nothing() -> None:
    pool = stopped_pool()
    old = pool.disks[A].provenance
    pool.lead(B, SECOND)
    pool.stop(A)
    pool.disks[A].provenance = old
    pool.start(A)
    assert stored_provenance(pool) == Provenance()


def test_last_writes_that_could_not_be_taken_at_once_are_a_quiet_break() -> None:
    pool = pool_with_leader()
    pool.daemons[A].fails[Snapshot] = WorkFailure.DISK
    pool.end()
    pool.daemons[A].replace_files(2)
    pool.daemons[A].fails.clear()
    pool.wait(2 * RETRY_MS)
    assert all_have(pool, 2)
    assert pool.saved(B) == [([1], KEPT)]


@pytest.mark.parametrize("work", [Snapshot, Install])
def test_a_standby_warns_at_the_first_failure_if_its_files_are_in_no_version(work) -> None:
    """Somebody has copied a backup over the files, and the disk is full."""
    pool = pool_with_leader()
    pool.write(A, 2)
    name = A if work is Snapshot else B
    standby = pool.daemons[name]
    standby.fails[work] = WorkFailure.DISK
    if work is Snapshot:
        pool.end()
    standby.replace_files(1)
    pool.run()
    assert labels_of(standby.replica.warnings) == ["copy_not_updated"]
    assert standby.replica.hindrance
    standby.fails.clear()
    pool.wait_until(lambda: not standby.replica.warnings, within_ms=FEW_RETRIES_MS)


def test_an_upgrade_without_a_record_loses_nothing_and_saves_nothing() -> None:
    """With no stored provenance, the daemon goes by who made the held version.

    The scheduler writes during the upgrade.
    """
    pool = pool_with_leader()
    pool.daemons[A].write(2, seen=False)
    for name in (C, B, A):
        pool.stop(name)
        disk = pool.disks[name]
        note = disk.note
        disk.provenance, disk.note = None, Note(note.known, note.age_ms, note.highest_foreign)
        pool.start(name)
        pool.tell_leader(A, FIRST)
        pool.wait(ADVERT_MS)
    assert [stored_provenance(pool, name).phase for name in ALL] == [
        Phase.RUNNING,
        Phase.COPY,
        Phase.COPY,
    ]
    assert all_have(pool, 1, 2)
    assert nothing_is_saved(pool)
    assert [pool.daemons[name].replica.lag_ms for name in ALL] == [0, 0, 0]


def test_a_standby_without_a_record_makes_no_version_of_its_files() -> None:
    pool = stopped_pool()
    pool.stop(B)
    pool.disks[B].provenance, pool.disks[B].live = None, frozenset({9})
    pool.start(B)
    pool.wait(STARTUP_MS)
    assert (pool.live(A), pool.version(B)) == ([1], pool.version(A))


# --- An administrator's changes ---


@pytest.mark.parametrize("was_paused", [False, True])
def test_changes_on_the_last_leader_are_taken_as_one_break(*, was_paused: bool) -> None:
    pool = paused_pool() if was_paused else stopped_pool()
    pool.given_up.add(8)  # The administrator overwrites the write 8, so its loss is no fault.
    for number in (8, 9):
        pool.daemons[A].replace_files(number)
        pool.wait(COMPARED_MS)
        assert all_have(pool, number)
    assert last_break_cause(pool) is BreakCause.EDITED
    assert [pool.saved(name) for name in ALL] == [[([1], ALARM)]] * 3


def test_changes_in_a_pause_are_a_version_before_the_scheduler_starts_again() -> None:
    pool = paused_pool()
    pool.daemons[A].write(9, settled=False)
    pool.resume(A, FIRST)
    assert all_have(pool, 1, 9)
    assert pool.saved(B) == [([1], ALARM)]


def test_changes_in_a_pause_are_a_break_though_a_flush_takes_them() -> None:
    pool = paused_pool()
    pool.daemons[A].fails[Scan] = WorkFailure.DISK
    pool.daemons[A].replace_files(9)
    pool.run()
    pool.daemons[A].fails.clear()
    assert (answer := pool.flush(A, FIRST, B))
    assert answer.ok
    assert (pool.live(B), pool.saved(B)) == ([9], [([1], ALARM)])


def test_changes_on_a_standby_stay_until_somebody_leads_and_never_spread() -> None:
    pool = stopped_pool()
    pool.daemons[B].replace_files(9)
    pool.wait(COMPARED_MS)
    assert (pool.live(A), pool.live(B)) == ([1], [9])
    pool.lead(B, SECOND)
    assert all_have(pool, 1)
    assert [pool.saved(name) for name in ALL] == [[], [([9], ALARM)], []]


def test_changes_on_a_former_leader_are_not_taken_once_a_later_version_is_known() -> None:
    pool = stopped_pool()
    pool.stop(A)
    pool.lead(B, SECOND)
    pool.end()
    pool.disks[A].put(frozenset({9}), pool.now)
    pool.start(A, connect=False)
    pool.daemons[A].feed(events.Prepare(99, AGAIN, pool.daemons[B].state.version))
    pool.wait(ANSWER_MS)
    assert pool.version(A) == f"{FIRST}.2"
    assert (pool.live(A), pool.saved(A)) == ([1], [([9], ALARM)])


# --- Files that are gone ---


def test_files_that_replace_a_deleted_state_do_not_continue_it() -> None:
    """The next run of the daemon must not take the new files for its scheduler's last writes."""
    pool = stopped_pool()
    for name in (B, C):
        pool.stop(name)
    pool.daemons[A].fails[Install] = WorkFailure.GONE
    pool.daemons[A].delete_files()
    pool.run()
    assert stored_provenance(pool).phase is Phase.REPLACED
    pool.stop(A)
    pool.disks[A].live = frozenset({9})
    pool.start(A, B)
    assert pool.live(B) == [1]
    pool.lead(A, AGAIN)
    assert (pool.live(A), pool.saved(A)) == ([1], [([9], ALARM)])


def test_what_a_scheduler_writes_after_its_files_vanished_is_a_break() -> None:
    pool = pool_with_leader()
    pool.daemons[A].delete_files()
    pool.run()
    pool.write(A, 2)
    pool.wait(ADVERT_MS)
    assert all_have(pool, 2)
    assert last_break_cause(pool) is BreakCause.VANISHED
    assert [pool.saved(name) for name in ALL] == [[([1], ALARM)]] * 3


@pytest.mark.parametrize("writes_first", [False, True])
@pytest.mark.parametrize("what", ["daemon", "HAD"])
def test_vanished_files_are_a_break_though_had_was_away(what: str, *, writes_first: bool) -> None:
    """The daemon finds the files missing while it does not know that the scheduler still runs."""
    pool = pool_with_leader()
    pool.daemons[A].delete_files()
    pool.run()
    if what == "daemon":
        restart_daemon(pool)
    else:
        pool.daemons[A].feed(events.HadGone())
    pool.wait(ADVERT_MS)
    if writes_first:
        pool.write(A, 2)
    pool.tell_leader(A, FIRST)
    pool.daemons[A].write(2)
    pool.wait(3 * ADVERT_MS)
    assert all_have(pool, 2)
    assert [pool.saved(name) for name in ALL] == [[([1], ALARM)]] * 3


def test_a_start_on_files_that_replaced_the_state_is_a_break() -> None:
    """HAD starts the scheduler because of a report from before the files were replaced."""
    pool = stopped_pool()
    pool.daemons[A].fails[Install] = WorkFailure.DISK
    pool.daemons[A].delete_files()
    pool.run()
    pool.write(A, 9)
    pool.start_scheduler(A, AGAIN)
    pool.wait(3 * ADVERT_MS)
    assert (pool.live(B), pool.saved(B)) == ([9], [([1], ALARM)])


def test_a_copy_that_is_found_missing_stays_a_copy() -> None:
    pool = pool_with_leader()
    pool.daemons[B].fails[Install] = WorkFailure.EMPTY
    pool.write(A, 2)
    assert pool.daemons[B].state.live.missing
    assert stored_provenance(pool, B) == Provenance()


def test_files_deleted_in_a_pause_come_back_before_the_start() -> None:
    pool = paused_pool()
    pool.daemons[A].delete_files()
    pool.run()
    pool.resume(A, FIRST)
    pool.write(A, 2)
    assert all_have(pool, 1, 2)
    assert nothing_is_saved(pool)


def test_a_start_ends_an_earlier_refusal() -> None:
    """The files came back, so HAD started without asking again."""
    pool = paused_pool()
    daemon = pool.daemons[A]
    daemon.fails[Install] = WorkFailure.DISK
    daemon.delete_files()
    assert (answer := pool.ask_again(A, FIRST))
    assert not answer.ok
    daemon.replace_files(1)
    pool.run()
    pool.resume(A, FIRST)
    assert daemon.state.activity is Activity.WRITING


def test_an_empty_start_raises_no_alarm_although_its_first_version_fails() -> None:
    pool = stopped_pool()
    daemon = pool.daemons[A]
    daemon.fails.update({Install: WorkFailure.DISK, Snapshot: WorkFailure.EMPTY})
    daemon.delete_files()
    daemon.feed(events.Accept(7, "we begin anew", empty=True))
    pool.lead(A, AGAIN)
    daemon.fails.clear()
    pool.wait(RETRIED_MS)
    assert (pool.live(B), pool.saved(B)) == ([], [([1], KEPT)])


# --- A power cut ---


# For how long the scheduler wrote after the last version. That decides which of the two wins.
SHORTLY_MS = 2_000  # Well below RECENT_MS: the version wins.
LONG_MS = RECENT_MS + 5_000  # The crash image wins.
TORN = frozenset({2})  # A crash image that has the last write, and has lost the write 1.


def power_cut_after(silent_ms: int, content: frozenset[int]) -> PolicyPool:
    """Return a pool in which A made no version for `silent_ms`, and a power cut left `content`."""
    pool = pool_with_leader()
    pool.wait(NOTED_MS)
    pool.daemons[A].fails[Snapshot] = WorkFailure.UNSTABLE
    pool.write(A, 2)
    pool.wait(silent_ms)
    pool.disks[A].put(content, pool.now)
    pool.reboot(A)
    return pool


def test_a_version_of_the_last_seconds_wins_over_what_a_power_cut_left() -> None:
    pool = power_cut_after(SHORTLY_MS, TORN)
    pool.start(A)
    pool.wait(STARTUP_MS)
    assert all_have(pool, 1)
    assert stored_provenance(pool) == Provenance(FIRST, Phase.ENDED)
    assert [pool.saved(name) for name in ALL] == [[([2], LEFTOVER)], [], []]


def test_the_loss_of_a_power_cut_is_not_forgotten_with_the_note() -> None:
    """The disk is too full to store the lag, and the daemon restarts before the repair."""
    pool = power_cut_after(SHORTLY_MS, TORN)
    note = pool.disks[A].note
    pool.start(A, connect=False)
    pool.stop(A)
    pool.disks[A].note = note
    pool.start(A)
    pool.wait(STARTUP_MS)
    assert all_have(pool, 1)
    assert pool.daemons[A].replica.lag_ms >= SHORTLY_MS


def test_the_loss_of_an_earlier_power_cut_does_not_stand_for_that_of_the_last_one() -> None:
    """The disk is too full to store the lag during the leadership between the two power cuts."""
    first_loss_ms = 100
    pool = power_cut_after(first_loss_ms, TORN)
    pool.start(A)
    pool.wait(CHECK_MS)
    note = pool.disks[A].note
    pool.daemons[A].fails |= {OpenTerm: WorkFailure.UNSTABLE, Snapshot: WorkFailure.UNSTABLE}
    pool.lead(A, AGAIN)
    pool.write(A, 3)
    last_loss_ms = 7_000
    pool.wait(last_loss_ms)
    pool.disks[A].put(frozenset({3}), pool.now)
    pool.reboot(A)
    pool.start(A, connect=False)
    pool.stop(A)
    pool.disks[A].note = note
    pool.start(A)
    pool.wait(STARTUP_MS)
    assert all_have(pool, 1)
    assert pool.daemons[A].replica.lag_ms >= last_loss_ms


def test_files_that_were_written_long_after_the_version_win_and_it_is_saved() -> None:
    pool = power_cut_after(LONG_MS, TORN)
    pool.start(A)
    assert all_have(pool, 2)
    assert last_break_cause(pool) is BreakCause.POWER_CUT
    assert stored_provenance(pool) == Provenance(FIRST, Phase.ENDED)
    assert [pool.saved(name) for name in ALL] == [[([1], ALARM)]] * 3


@pytest.mark.parametrize(("silent_ms", "wins"), [(SHORTLY_MS, 1), (LONG_MS, 2)])
@pytest.mark.parametrize("then", ["restart", "reboot"])
def test_the_verdict_on_a_crash_image_outlasts_the_run(
    then: str, silent_ms: int, wins: int
) -> None:
    pool = power_cut_after(silent_ms, TORN)
    pool.start(A, connect=False)
    assert pool.live(A) == [2]
    if then == "reboot":
        pool.reboot(A, off_ms=REBOOT_MS)
    restart_daemon(pool)
    pool.wait(STARTUP_MS)
    assert all_have(pool, wins)


@pytest.mark.parametrize(
    ("failure", "starts"), [(WorkFailure.DISK, False), (WorkFailure.NO_ROOM_TO_SAVE, True)]
)
def test_no_scheduler_starts_on_a_crash_image_before_its_repair(
    failure: WorkFailure, starts: bool
) -> None:
    """The crash image wins, so a snapshot first repairs it, and then saves the old version.

    After a disk error, the repair may be unfinished. If only the room to save is lacking, it is
    done.
    """
    pool = power_cut_after(LONG_MS, TORN)
    pool.start(A, work=False)  # The snapshot has not run yet.
    pool.daemons[A].fails[Snapshot] = failure
    pool.prepare(A, AGAIN)
    pool.wait(ANSWER_MS)
    assert pool.answer(A).ok is starts


def test_a_crash_image_that_somebody_has_changed_is_no_leftover() -> None:
    pool = power_cut_after(SHORTLY_MS, TORN)
    pool.start(A, work=False)
    pool.daemons[A].fails[Install] = WorkFailure.DISK
    pool.wait(2 * LEFTOVER_MS)
    pool.daemons[A].replace_files(7)
    pool.daemons[A].fails.clear()
    pool.wait(RETRIED_MS)
    assert pool.saved(A) == [([7], ALARM)]


def test_a_daemon_restart_before_the_first_scan_does_not_hide_the_power_cut() -> None:
    pool = power_cut_after(SHORTLY_MS, TORN)
    pool.start(A, work=False)
    restart_daemon(pool)
    pool.wait(STARTUP_MS)
    assert all_have(pool, 1)


@pytest.mark.parametrize("content", [TORN, EMPTY], ids=["torn", "emptied"])
def test_after_a_power_cut_of_all_members_no_operator_is_needed(content: frozenset[int]) -> None:
    pool = power_cut_after(SHORTLY_MS, content)
    pool.reboot(B)
    pool.reboot(C)
    pool.now = Millis(pool.now + 12 * DEFAULTS.max_lag_ms)
    pool.start()
    pool.lead(A, AGAIN)
    assert all_have(pool, 1)
    assert all(concern is LEFTOVER for name in ALL for _, concern in pool.saved(name))


def test_files_that_vanished_long_after_the_version_are_no_crash_image() -> None:
    pool = power_cut_after(LONG_MS, EMPTY)
    pool.start(A)
    assert all_have(pool, 1)
    assert pool.daemons[A].replica.lag_ms >= LONG_MS


def test_files_that_are_gone_after_a_reboot_are_no_crash_image() -> None:
    """Without files, the daemon cannot tell how long the scheduler wrote after the last version."""
    pool = power_cut_after(SHORTLY_MS, EMPTY)
    pool.disks[A].live = None
    pool.start(A)
    assert pool.daemons[A].replica.lag_ms >= SHORTLY_MS


def test_a_power_cut_after_the_end_of_the_scheduler_leaves_a_crash_image() -> None:
    """The kernel had not synced the files yet. Their times are older than the stored provenance."""
    pool = stopped_pool()
    pool.disks[A].live = frozenset({2})
    pool.reboot(A, off_ms=REBOOT_MS)
    pool.start(A)
    pool.wait(STARTUP_MS)
    assert all_have(pool, 1)


def test_changes_after_a_shutdown_are_an_administrators() -> None:
    pool = stopped_pool()
    pool.reboot(A, off_ms=REBOOT_MS)
    pool.disks[A].put(frozenset({9}), pool.now)
    pool.start(A)
    assert all_have(pool, 9)
    assert last_break_cause(pool) is BreakCause.EDITED


def test_a_crash_image_is_started_on_if_the_version_cannot_be_had() -> None:
    pool = power_cut_after(SHORTLY_MS, TORN)
    pool.disks[A].torn = True
    pool.start(A, connect=False)
    pool.lead(A, AGAIN)
    pool.wait(ADVERT_MS)
    assert pool.live(A) == [2]
    assert last_break_cause(pool) is BreakCause.POWER_CUT
    assert "is not available" in logged(pool.daemons[A], Matter.LOSS)[0]


def test_a_leader_does_not_confirm_a_version_that_lacks_what_a_power_cut_left() -> None:
    """A led without a version, and its files cannot become one because B has a newer version."""
    pool = pool_with_leader()
    pool.cut(A, B)
    pool.cut(A, C)
    pool.end()
    pool.lead(B, SECOND)
    pool.end()
    pool.daemons[A].fails |= dict.fromkeys((OpenTerm, Snapshot), WorkFailure.DISK)
    pool.daemons[A].feed(events.Prepare(9, AGAIN, pool.disks[B].held.version))
    pool.wait(ANSWER_MS)
    pool.start_scheduler(A, AGAIN)
    pool.wait(LONG_MS)
    pool.write(A, 2)
    pool.reboot(A)
    pool.start(A, connect=False)
    pool.daemons[A].fails[Fetch] = WorkFailure.DISK
    pool.tell_leader(None)
    pool.connect(A, B)
    pool.wait(STARTUP_MS)
    assert pool.daemons[A].announced[-1].advert.wrote == 0


def test_a_crash_image_needs_consent_if_another_head_node_has_led_since() -> None:
    pool = power_cut_after(SHORTLY_MS, TORN)
    pool.disks[A].torn = True
    pool.lead(B, SECOND)
    pool.end()
    pool.start(A, connect=False)
    pool.prepare(A, AGAIN, known=pool.disks[B].held.version)
    pool.wait(FLUSH_MS + ANSWER_MS)
    assert not pool.answer(A).ok
    pool.daemons[A].feed(events.Accept(7, "nothing else is left", loss=True))
    pool.lead(A, AGAIN)
    assert "an unknown length of time" in logged(pool.daemons[A], Matter.LOSS)[0]


def test_files_that_no_snapshot_could_check_need_consent_if_another_has_led_since() -> None:
    pool = PolicyPool(A, B)
    pool.start()
    pool.lead(A, FIRST)
    pool.write(A, 1)
    pool.daemons[A].fails[Snapshot] = WorkFailure.DISK
    pool.write(A, 2)
    pool.end()
    pool.wait(ANSWER_MS)
    pool.cut(A, B)
    pool.lead(B, SECOND)
    pool.end()
    pool.daemons[A].replace_files(2)
    pool.prepare(A, AGAIN)
    pool.wait(ANSWER_MS)
    assert not pool.answer(A).ok
    assert "--accept-loss" in pool.answer(A).because


def test_a_copy_that_cannot_be_repaired_is_started_on_only_with_consent() -> None:
    pool = stopped_pool()
    pool.stop(A)
    pool.stop(C)
    pool.disks[B].torn = True
    pool.daemons[B].replace_files(9)
    pool.prepare(B, SECOND)
    pool.wait(ANSWER_MS)
    assert (answer := pool.answer(B))
    assert not answer.ok
    assert "`hadelect state adopt" in answer.because
    pool.daemons[B].feed(events.Accept(7, "nothing else is left", loss=True))
    pool.lead(B, SECOND)
    pool.start(A)
    pool.tell_leader(B, SECOND)
    pool.wait(STARTUP_MS + ADVERT_MS)
    assert (pool.live(A), pool.saved(A)) == ([9], [([1], ALARM)])


# --- Another directory ---


@pytest.mark.parametrize("name", [A, B])
def test_another_directory_is_not_the_state(name: Name) -> None:
    pool = stopped_pool()
    pool.mount(name, 9)
    pool.start(name)
    pool.lead(name, term(5, name))
    assert all_have(pool, 1)
    assert pool.saved(name) == [([9], ALARM)]
    assert "on another disk" in pool.disks[name].saves[0].because


def test_a_missing_disk_is_to_be_mounted_and_the_files_below_it_not_adopted() -> None:
    pool = stopped_pool()
    pool.stop(A)
    pool.stop(C)
    pool.disks[B].torn = True
    pool.mount(B, 9)
    pool.start(B)
    pool.prepare(B, SECOND)
    pool.wait(STARTUP_MS + 4 * ANSWER_MS)  # A new daemon first waits for its peers.
    assert pool.answer(B).because.endswith("; mount the disk of the state again")


def test_last_writes_that_another_directory_hides_count_as_missing() -> None:
    pool = pool_with_leader()
    pool.wait(HALF_CHECK_MS)
    pool.mount(A)
    pool.end()
    pool.start(A)
    assert all_have(pool, 1)
    assert pool.daemons[A].replica.lag_ms > 0


@pytest.mark.parametrize("had_speaks_first", [False, True])
def test_another_directory_under_a_running_scheduler_does_not_become_the_state(had_speaks_first):
    pool = pool_with_leader()
    pool.mount(A, 9)
    pool.start(A, work=not had_speaks_first)
    pool.tell_leader(A, FIRST)
    pool.wait(3 * ADVERT_MS)
    assert pool.daemons[A].replica.problem.name == "other_disk"
    assert pool.live(B) == [1]
    pool.pause(A, FIRST)
    pool.resume(A, FIRST)
    assert all_have(pool, 1)
    assert pool.saved(A) == [([9], ALARM)]


def test_had_hears_of_a_mount_before_the_daemon_restarts_for_it() -> None:
    pool = pool_with_leader()
    pool.daemons[A].fails[Snapshot] = WorkFailure.OTHER_DIRECTORY
    pool.write(A, 2)
    assert pool.daemons[A].replica.problem.name == "other_disk"


def test_a_flush_takes_nothing_from_another_directory() -> None:
    pool = paused_pool()
    pool.mount(A, 9)
    pool.start(A, work=False)
    pool.tell_leader(A, FIRST, stopped=True)
    assert (answer := pool.flush(A, FIRST, B))
    assert not answer.ok
    assert pool.live(B) == [1]


def test_a_flush_does_not_take_another_directory_for_the_last_writes() -> None:
    pool = pool_with_leader()
    pool.mount(A, 9)
    pool.running.clear()
    pool.start(A)
    pool.tell_leader(A, FIRST, stopped=True)
    pool.daemons[A].fails[Scan] = WorkFailure.DISK
    pool.write(A, 10)
    pool.flush(A, FIRST, B)
    pool.wait(FLUSH_MS)
    assert (answer := pool.answer(A))
    assert not answer.ok
    assert pool.live(B) == [1]


def test_a_flush_makes_no_version_of_files_that_our_scheduler_has_not_written() -> None:
    """The flush reaches a new daemon before HAD has named the leader."""
    pool = pool_with_leader()
    pool.stop(A)
    pool.disks[A].provenance = (Provenance(), pool.now, 0)
    pool.start(A, work=False)
    pool.begun.clear()
    assert (answer := pool.flush(A, FIRST, B))
    assert not answer.ok
    assert not [work for _, work in pool.begun if isinstance(work, OpenTerm | Snapshot)]


# --- Files that two members share ---


def pool_with_shared_files() -> PolicyPool:
    """Return a pool in which A leads, and B has mounted the same files."""
    pool = pool_with_leader()
    pool.daemons[A].feed(events.SharesFiles((B,)))
    pool.daemons[B].feed(events.SharesFiles((A,)))
    return pool


def test_a_standby_never_touches_files_that_it_shares() -> None:
    pool = pool_with_shared_files()
    pool.begun.clear()
    pool.daemons[B].write(2)
    pool.write(A, 2)
    pool.wait(COMPARED_MS)
    assert B not in {name for name, _ in pool.begun}
    assert (pool.daemons[B].replica.lag_ms, pool.daemons[B].replica.ready) == (0, False)


def test_a_member_starts_on_the_files_that_it_shares_with_the_last_leader() -> None:
    pool = pool_with_shared_files()
    pool.daemons[B].write(2)
    pool.end()
    assert stored_provenance(pool) == Provenance()
    pool.lead(B, SECOND)
    assert (pool.live(B), pool.live(C)) == ([1, 2], [1, 2])
    assert pool.saved(C) == [([1], KEPT)]


def test_a_flush_needs_no_confirmation_of_a_successor_that_shares_the_files() -> None:
    """The third member still needs the last writes."""
    pool = pool_with_shared_files()
    pool.daemons[A].write(2, seen=False)
    assert (answer := pool.flush(A, FIRST, B))
    assert answer.ok
    assert pool.live(C) == [1, 2]


def test_a_version_of_files_that_became_a_copy_meanwhile_proves_nothing() -> None:
    pool = pool_with_shared_files()
    pool.daemons[A].write(2)
    pool.end()
    assert stored_provenance(pool) == Provenance()


def test_a_break_that_is_found_during_a_snapshot_stays_pending() -> None:
    pool = pool_with_leader()
    daemon = pool.daemons[A]
    daemon.write(2)
    daemon.feed(events.SharesFiles((B,)))
    pool.start_scheduler(A, AGAIN)
    assert stored_provenance(pool).gap is BreakCause.ADOPTED


@pytest.mark.parametrize("fails_on", [False, True])
def test_failed_snapshots_do_not_make_a_later_edit_pass_for_the_schedulers_writes(
    *, fails_on: bool
) -> None:
    """Snapshots failed because the scheduler wrote too fast. It ends before the next attempt."""
    pool = pool_with_leader()
    daemon = pool.daemons[A]
    daemon.fails[Snapshot] = WorkFailure.UNSTABLE
    pool.write(A, 2)
    pool.wait(RETRIED_MS + FEW_RETRIES_MS)  # The backoff has reached its limit.
    if not fails_on:
        daemon.fails.clear()
    pool.pause(A, FIRST)
    daemon.fails.clear()
    daemon.replace_files(7)
    pool.wait(RETRIED_MS)
    assert [copy for copy, _ in pool.saved(B)] == [[1] if fails_on else [1, 2]]


def test_an_edit_between_the_election_and_the_start_is_a_break() -> None:
    """HAD_PRE_START may take long."""
    pool = stopped_pool()
    pool.tell_leader(A, AGAIN, started=False)
    pool.daemons[A].replace_files(7)
    pool.run()
    pool.start_scheduler(A, AGAIN)
    pool.wait(DEFAULTS.soon_ms + ADVERT_MS)
    assert [pool.saved(name) for name in ALL] == [[([1], ALARM)]] * 3


@pytest.mark.parametrize("undone", [False, True])
def test_an_edit_on_the_next_leader_before_its_start_is_a_break(*, undone: bool) -> None:
    pool = stopped_pool()
    pool.tell_leader(B, term(3, B), started=False)
    for content in (7, 1) if undone else (7,):
        pool.daemons[B].replace_files(content)
        pool.run()
    pool.start_scheduler(B, term(3, B))
    pool.wait(DEFAULTS.soon_ms + ADVERT_MS)
    assert [pool.saved(name) for name in ALL] == [[] if undone else [([1], ALARM)]] * 3


def test_a_reinstalled_leader_that_reuses_its_term_does_not_continue_the_old_versions() -> None:
    """A starts without a state while it is alone, and takes no version until the split ends."""
    pool = pool_with_leader()
    pool.end()
    pool.stop(A)
    pool.disks[A] = Disk()
    pool.start(A, connect=False)
    pool.daemons[A].fails[Snapshot] = WorkFailure.UNSTABLE
    pool.wait(YOUNG_MS)
    pool.lead_alone(A, FIRST)
    pool.write(A, 2)
    pool.connect(A, B)
    pool.run()
    pool.daemons[A].fails.clear()
    pool.wait(INTERVAL_MS)
    assert pool.live(B) == [2]
    assert pool.saved(B) == [([1], Concern.ALARM)]
