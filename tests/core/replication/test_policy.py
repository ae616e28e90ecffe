"""How versions reach the standbys, also after damage and when the leader changes."""

from errno import ENOSPC, EROFS

from hadelect.core.frozen import replace
from hadelect.core.replication import events, lineages
from hadelect.core.replication.effects import (
    Concern,
    Fetch,
    Install,
    Matter,
    Note,
    OpenTerm,
    Snapshot,
)
from hadelect.core.replication.events import Advert, WorkFailure
from hadelect.core.replication.versions import Lineage, TermEnd, Version
from hadelect.core.vocabulary import NO_TERM, Millis
from tests.core.replication.policy_pool import (
    ADVERT_MS,
    ANSWER_MS,
    FEW_RETRIES_MS,
    INTERVAL_MS,
    LONGEST_RETRY_MS,
    MANY_RETRIES_MS,
    RETRY_MS,
    A,
    B,
    C,
    Disk,
    PolicyPool,
    logged,
    logged_warnings,
    term,
)
from tests.core.replication.scenarios import (
    ALL,
    FIRST,
    SECOND,
    THIRD,
    crash_leader,
    pool_with_leader,
)


def fetching_pool() -> PolicyPool:
    """Return a pool in which the standbys have begun to fetch A's write 2."""
    pool = pool_with_leader()
    pool.daemons[A].write(2)
    pool.daemons[A].do_work()
    while pool.deliver():
        pass
    return pool


# --- copies ---


def test_everybody_gets_what_the_leader_wrote() -> None:
    pool = pool_with_leader()
    assert [pool.live(name) for name in ALL] == [[1]] * 3
    assert pool.version(C) == f"{FIRST}.2"  # Version 1 is the state at the start.
    pool.write(A, 2)
    assert [pool.live(name) for name in ALL] == [[1, 2]] * 3
    assert pool.version(C) == f"{FIRST}.3"


def test_a_leader_that_changes_nothing_takes_no_version() -> None:
    pool = pool_with_leader()
    before = pool.version(A)
    pool.wait(3 * INTERVAL_MS)
    assert pool.version(A) == pool.version(B) == before


def test_the_periodic_comparison_finds_a_write_that_inotify_missed() -> None:
    pool = pool_with_leader()
    pool.daemons[A].write(2, seen=False)
    pool.wait(INTERVAL_MS)
    assert [pool.live(name) for name in ALL] == [[1, 2]] * 3


def test_a_write_during_a_snapshot_is_in_the_next_one() -> None:
    pool = pool_with_leader()
    pool.daemons[A].write(2)
    pool.daemons[A].write(3, settled=False)
    pool.run()
    assert pool.daemons[A].state.live.dirty
    pool.daemons[A].settle()
    pool.run()
    assert pool.live(B) == [1, 2, 3]


def test_a_new_machine_gets_the_leaders_content_and_version() -> None:
    pool = pool_with_leader()
    pool.write(A, 2)
    pool.stop(C)
    pool.disks[C] = Disk()
    pool.start(C)
    assert (pool.live(C), pool.version(C)) == ([1, 2], pool.version(A))


def test_an_older_version_is_not_fetched_but_the_first_of_a_later_term_is() -> None:
    pool = pool_with_leader()
    older = pool.disks[A].held
    pool.write(A, 2)
    pool.begun.clear()
    for name in (A, C):
        pool.daemons[name].feed(events.Heard(B, Advert(lineage=older)))
    pool.run()
    assert not pool.begun
    pool.running.discard(A)
    pool.lead(B, SECOND)
    assert {pool.version(name) for name in ALL} == {f"{SECOND}.1"}


def test_a_returning_member_catches_up_without_a_leader() -> None:
    pool = pool_with_leader()
    pool.stop(C)
    pool.write(A, 2)
    crash_leader(pool)
    pool.start(C)
    assert pool.live(C) == [1, 2]
    assert pool.version(C) == pool.version(B)


def test_the_same_version_is_not_fetched_again() -> None:
    pool = pool_with_leader()
    pool.stop(C)
    pool.start(C)
    assert not [one for one in pool.begun if one[0] == C and isinstance(one[1], Fetch)][2:]


def test_a_version_is_fetched_from_the_leader_rather_than_from_a_standby() -> None:
    pool = pool_with_leader()
    pool.running.discard(A)
    pool.lead(B, SECOND)
    pool.stop(C)
    pool.write(B, 2)
    pool.begun.clear()
    pool.start(C, connect=False)
    # C is busy while the adverts of A and B arrive.
    pool.daemons[C].feed(events.Changed(settled=True))
    pool.connect(A, C)
    pool.connect(B, C)
    while pool.deliver():
        pass
    pool.run()
    sources = [work.source for name, work in pool.begun if isinstance(work, Fetch)]
    assert sources == [B]


def test_a_failed_fetch_is_tried_at_another_member_and_repeated_later() -> None:
    pool = pool_with_leader()
    pool.daemons[C].fails[Fetch] = WorkFailure.PEER
    pool.write(A, 2)
    sources = [one[1].source for one in pool.begun if one[0] == C and isinstance(one[1], Fetch)]
    assert sources[-2:] == [A, B]
    assert logged(pool.daemons[C], Matter.FAILED)
    pool.daemons[C].fails.clear()
    pool.wait(2 * RETRY_MS)
    assert pool.live(C) == [1, 2]


def test_a_fetch_that_keeps_failing_is_reported_with_its_latest_reason() -> None:
    pool = pool_with_leader()
    pool.daemons[C].fails[Fetch] = WorkFailure.GONE
    pool.write(A, 2)
    assert not pool.daemons[C].replica.ready
    pool.wait(2 * LONGEST_RETRY_MS)
    problem = pool.daemons[C].replica.problem.text
    assert "the newest state cannot be fetched from" in problem
    assert problem.endswith(": it is gone")
    pool.daemons[C].fails[Fetch] = WorkFailure.PEER
    pool.wait(MANY_RETRIES_MS)
    assert pool.daemons[C].replica.problem.text.endswith(": it is peer")


def test_the_reason_of_a_failure_changes_only_with_its_errno() -> None:
    """Otherwise each attempt on a full disk would add a line to the log."""
    pool = fetching_pool()
    standby = pool.daemons[C]
    pool.cut(B, C)

    def reason_after(because: str, errno: int) -> str:
        pool.wait(2 * LONGEST_RETRY_MS, work=False)
        standby.feed(events.Failed(standby.work.pop().id, WorkFailure.DISK, because, errno=errno))
        return standby.state.peer(A).because

    assert reason_after("needs 12 bytes", ENOSPC) == "needs 12 bytes"
    assert reason_after("needs 4711 bytes", ENOSPC) == "needs 12 bytes"
    assert reason_after("mount it", EROFS) == "mount it"


def test_old_failures_do_not_make_the_next_failed_fetch_a_problem() -> None:
    pool = pool_with_leader()
    pool.daemons[C].fails[Fetch] = WorkFailure.PEER
    pool.write(A, 2)
    pool.wait(2 * LONGEST_RETRY_MS)
    pool.daemons[C].fails.clear()
    pool.wait(4 * LONGEST_RETRY_MS)
    assert pool.live(C) == [1, 2]
    pool.daemons[C].fails[Fetch] = WorkFailure.PEER
    pool.write(A, 3)
    replica = pool.daemons[C].replica
    assert (replica.ready, replica.problem.text) == (False, "")


def test_a_full_disk_is_logged_once_and_the_installation_is_repeated() -> None:
    pool = pool_with_leader()
    pool.daemons[C].fails[Install] = WorkFailure.DISK
    pool.write(A, 2)
    pool.wait(FEW_RETRIES_MS)
    problem = pool.daemons[C].replica.problem.text
    assert problem == "its copy of the state cannot be kept up to date: it is disk"
    assert len(logged(pool.daemons[C], Matter.FAILED)) == 1
    assert logged(pool.daemons[C], Matter.FAILED) == logged_warnings(pool.daemons[C])
    pool.daemons[C].fails.clear()
    pool.wait(2 * LONGEST_RETRY_MS)
    assert pool.live(C) == [1, 2]
    assert pool.daemons[C].replica.problem.text == ""


def test_what_was_fetched_and_is_gone_is_fetched_again() -> None:
    pool = pool_with_leader()
    pool.daemons[C].fails[Install] = WorkFailure.GONE
    pool.write(A, 2)
    pool.daemons[C].fails.clear()
    pool.wait_until(lambda: pool.live(C) == [1, 2], within_ms=4 * RETRY_MS)


def test_nothing_is_installed_under_a_scheduler() -> None:
    """The lock on the state protects the scheduler even if HAD's message is late."""
    pool = pool_with_leader()
    pool.running.add(C)
    pool.write(A, 2)
    pool.wait(2 * LONGEST_RETRY_MS)
    assert pool.live(C) == [1]
    pool.running.discard(C)
    pool.wait(2 * RETRY_MS)  # A busy lock is tried again without a growing backoff.
    assert pool.live(C) == [1, 2]


def test_a_fetch_ends_when_leadership_begins() -> None:
    pool = fetching_pool()
    assert isinstance(pool.daemons[B].work[0], Fetch)
    pool.running.discard(A)
    pool.tell_leader(B, SECOND)
    assert pool.daemons[B].cancelled
    pool.run()
    assert pool.live(B) == [1]


def test_a_long_fetch_is_reported_until_it_ends() -> None:
    pool = fetching_pool()
    standby = pool.daemons[B]
    standby.feed(events.Progressed(40, 7))
    assert standby.state.sent.report.fetched_percent == 40
    assert not standby.state.sent.report.prepared_files
    pool.run()
    assert standby.state.sent.report.fetched_percent is None


# --- damaged copies ---


def test_a_damaged_copy_is_saved_and_repaired() -> None:
    pool = pool_with_leader()
    pool.daemons[C].write(9)
    pool.run()
    assert pool.live(C) == [1]
    assert pool.disks[C].saved_copies == [{1, 9}]
    assert logged(pool.daemons[C], Matter.CONFLICT)


def test_a_damaged_copy_that_cannot_be_rebuilt_locally_is_fetched_again() -> None:
    pool = pool_with_leader()
    pool.disks[C].torn = True
    pool.daemons[C].write(9)
    pool.wait(2 * RETRY_MS)
    assert pool.live(C) == [1]
    assert pool.disks[C].saved_copies == [{1, 9}]
    assert pool.daemons[C].replica.problem.text == ""


def test_a_missing_copy_comes_back() -> None:
    pool = pool_with_leader()
    pool.disks[C].live = None
    pool.wait(INTERVAL_MS)
    assert pool.live(C) == [1]


def test_endless_writes_to_a_copy_make_only_three_saved_copies_in_a_row() -> None:
    pool = pool_with_leader()
    for number in range(10, 20):
        pool.daemons[C].write(number)
        pool.run()
    assert len(pool.disks[C].saved_copies) == 3
    assert "somebody keeps writing to STATE_FILE" in pool.daemons[C].replica.hindrance
    assert not pool.daemons[C].replica.ready
    pool.wait(INTERVAL_MS + ADVERT_MS)  # Saved copies count towards the limit for one interval.
    assert pool.live(C) == [1]


def test_a_standby_with_many_saved_copies_still_leads_on_the_newest_state() -> None:
    """C has stopped repairing its files, but stays fit because it may be the last head node."""
    pool = pool_with_leader()
    for number in range(10, 20):
        pool.daemons[C].write(number)
        pool.run()
    pool.write(A, 2)
    pool.wait(ADVERT_MS)
    assert pool.daemons[C].replica.problem.text == ""
    pool.end()
    pool.stop(A)
    pool.stop(B)
    pool.lead(C, term(2, C))
    assert pool.live(C) == [1, 2]
    assert 19 in pool.disks[C].saved_copies[-1]


def test_a_copy_that_is_deleted_again_and_again_comes_back() -> None:
    """Repairs are limited only if they make a saved copy, and a deletion leaves nothing to save."""
    pool = pool_with_leader()
    for _ in range(5):
        pool.daemons[C].delete_files()
        pool.wait(ADVERT_MS)
        assert pool.live(C) == [1]
    assert pool.daemons[C].replica.ready


def test_a_foreign_write_during_an_installation_is_saved_and_undone() -> None:
    pool = pool_with_leader()
    pool.daemons[C].after_switch = lambda: pool.daemons[C].write(7)
    pool.write(A, 2)
    assert pool.live(C) == [1, 2]
    assert {7} <= set().union(*pool.disks[C].saved_copies)


# --- the end of a leadership ---


def test_a_flush_brings_the_successor_even_a_write_that_inotify_missed() -> None:
    pool = pool_with_leader()
    pool.daemons[A].write(2, seen=False)
    answer = pool.flush(A, FIRST, B)
    assert answer
    assert answer.ok
    assert pool.live(B) == [1, 2]
    pool.lead(B, SECOND)
    pool.write(B, 3)
    assert [pool.live(name) for name in ALL] == [[1, 2, 3]] * 3
    assert not any(pool.disks[name].saved_copies for name in ALL)


def test_after_a_crash_the_successor_starts_and_the_old_leader_saves_its_last_writes() -> None:
    pool = pool_with_leader()
    pool.daemons[A].write(2, settled=False)
    crash_leader(pool)
    pool.lead(B, SECOND)
    pool.write(B, 3)
    assert pool.live(B) == pool.live(C) == [1, 3]
    pool.start(A)
    pool.tell_leader(B, SECOND)
    pool.wait(ADVERT_MS)
    assert pool.live(A) == [1, 3]
    assert pool.disks[A].saved_copies == [{1, 2}]


def test_a_cold_start_gets_the_last_writes_from_the_last_leader() -> None:
    pool = pool_with_leader()
    pool.daemons[A].write(2, settled=False)
    for name in ALL:
        pool.stop(name)
    pool.running.clear()
    pool.start(C)
    pool.start(B)
    pool.start(A)
    pool.lead(C, THIRD)
    assert pool.live(C) == [1, 2]
    assert [save.concern for save in pool.disks[A].saves] == [Concern.KEPT]


def test_the_snapshot_of_the_last_writes_is_repeated_until_there_is_room() -> None:
    pool = pool_with_leader()
    pool.daemons[A].fails[Snapshot] = WorkFailure.DISK
    pool.daemons[A].write(2)
    pool.running.discard(A)
    pool.tell_leader(None)
    pool.wait(MANY_RETRIES_MS)
    assert pool.live(A) == [1, 2]
    pool.daemons[A].fails.clear()
    pool.wait_until(lambda: pool.live(B) == [1, 2], within_ms=LONGEST_RETRY_MS)


def test_last_writes_without_a_snapshot_are_saved_when_another_member_leads() -> None:
    pool = pool_with_leader()
    pool.daemons[A].fails[Snapshot] = WorkFailure.UNSTABLE
    pool.daemons[A].write(2)
    pool.running.discard(A)
    pool.lead(B, SECOND)
    pool.write(B, 3)
    pool.wait(2 * LONGEST_RETRY_MS)
    assert pool.live(A) == [1, 3]
    assert pool.disks[A].saved_copies == [{1, 2}]


def test_the_last_writes_are_copied_when_the_leaders_had_is_gone() -> None:
    pool = pool_with_leader()
    pool.daemons[A].write(2, seen=False)
    pool.running.discard(A)
    pool.daemons[A].feed(events.HadGone())
    pool.run()
    assert pool.live(B) == [1, 2]
    pool.lead(A, term(2))
    pool.write(A, 3)
    assert [pool.live(name) for name in ALL] == [[1, 2, 3]] * 3


def test_a_new_term_of_the_same_leader_continues_the_lineage() -> None:
    pool = pool_with_leader()
    pool.tell_leader(A, term(5))
    pool.run()
    pool.write(A, 2)
    assert pool.version(C) == f"{term(5)}.2"
    held = pool.disks[C].held
    assert held
    assert held.ends == (TermEnd(FIRST, 2, pool.disks[A].number),)


def test_the_loser_of_a_split_brain_saves_its_state_and_takes_the_winners() -> None:
    pool = pool_with_leader()
    pool.cut(A, B)
    pool.cut(A, C)
    pool.daemons[B].feed(events.Prepare(90, SECOND))
    pool.wait(ANSWER_MS)
    pool.running.add(B)
    for name in (B, C):
        pool.daemons[name].feed(events.LeaderUpdate(B, SECOND, leads=name == B, started=name == B))
    pool.run()
    pool.write(A, 2)
    pool.write(B, 3)
    assert (pool.live(A), pool.live(C)) == ([1, 2], [1, 3])
    pool.connect(A, B)
    pool.connect(A, C)
    pool.run()
    assert pool.live(A) == [1, 2]  # Its scheduler still runs.
    pool.running.discard(A)
    pool.tell_leader(B, SECOND)
    pool.wait(2 * ADVERT_MS)
    assert pool.live(A) == [1, 3]
    assert pool.disks[A].saved_copies == [{1, 2}]


def test_a_leader_whose_copy_is_from_a_later_term_makes_no_version_and_says_so() -> None:
    pool = pool_with_leader()
    pool.running.discard(A)
    pool.tell_leader(C, term(0, C))
    pool.run()
    pool.write(C, 2)
    assert pool.version(C) == f"{FIRST}.2"
    assert "is from a later term" in pool.daemons[C].replica.problem.text
    answer = pool.flush(C, term(0, C), B)
    assert answer
    assert not answer.ok
    pool.lead(B, SECOND)
    pool.wait(ADVERT_MS)
    assert {1, 2} in pool.disks[C].saved_copies


def test_a_leader_that_loses_its_store_uses_no_version_number_twice() -> None:
    pool = pool_with_leader()
    disk = pool.disks[A]
    pool.stop(A)
    disk.held, disk.received, disk.provenance = None, None, None
    disk.kept.clear()
    pool.start(A)
    pool.tell_leader(A, FIRST)
    pool.run()
    pool.write(A, 2)
    pool.wait(ADVERT_MS)
    assert pool.live(B) == [1, 2]
    assert pool.version(B) == f"{FIRST}.4"


def test_a_version_number_that_only_the_note_has_is_not_used_twice() -> None:
    pool = pool_with_leader()
    disk = pool.disks[A]
    crash_leader(pool)
    for name in (B, C):
        pool.stop(name)
    disk.held, disk.provenance = None, None
    disk.kept.clear()
    disk.note = Note(Version(FIRST, 2, "1"), Millis(0))
    pool.running.add(A)
    pool.start(A)
    pool.tell_leader(A, FIRST)
    pool.run()
    assert pool.version(A) == f"{FIRST}.3"


def test_a_snapshot_opens_the_term_if_open_term_fails() -> None:
    pool = pool_with_leader()
    pool.running.discard(A)
    pool.daemons[B].fails[OpenTerm] = WorkFailure.GONE
    pool.tell_leader(B, SECOND)
    pool.run()
    pool.running.add(B)
    pool.write(B, 2)
    pool.wait_until(lambda: pool.live(C) == [1, 2], within_ms=4 * RETRY_MS)


def test_two_contents_under_one_number_are_logged_once_and_the_leaders_wins() -> None:
    pool = pool_with_leader()
    lineage = pool.disks[A].held
    assert lineage
    other = replace(lineage, version=replace(lineage.version, digest="x"))
    words = Advert(lineage=other, known=other.version, leads=FIRST)
    pool.daemons[C].feed(events.Heard(A, words))
    pool.daemons[C].feed(events.Heard(A, words))
    assert len(logged(pool.daemons[C], Matter.CONFLICT)) == 1
    assert pool.daemons[C].state.live.dirty
    pool.daemons[B].feed(events.Heard(C, replace(words, leads=NO_TERM)))
    assert not pool.daemons[B].state.live.dirty


def test_a_version_that_is_only_known_gives_its_number_but_is_no_ancestor() -> None:
    daemon = pool_with_leader().daemons[B]
    held = daemon.state.held
    assert held is not None
    known = Version(SECOND, 33, "f" * 64)
    onto = lineages.lineage_to_continue(
        daemon.rules, replace(daemon.state, known=known, peers=()), known.term
    )
    assert onto == Lineage(known, (*held.ends, held.end), held.store)
