"""Which state a scheduler continues if files or versions change around its start."""

from hadelect.core.replication import events
from hadelect.core.replication.effects import Matter, OpenTerm, Snapshot
from hadelect.core.replication.events import Advert, WorkFailure
from hadelect.core.replication.versions import Version
from tests.core.replication.policy_pool import (
    ADVERT_MS,
    STARTUP_MS,
    YOUNG_MS,
    A,
    B,
    C,
    logged,
    logged_warnings,
    term,
)
from tests.core.replication.scenarios import (
    FIRST,
    SECOND,
    ask_for_permit,
    crash_leader,
    pool_with_leader,
)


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
