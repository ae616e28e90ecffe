"""The last writes of a leadership are copied, and foreign files are not taken for them."""

from hadelect.core.replication import events
from hadelect.core.replication.effects import Install, Snapshot
from hadelect.core.replication.events import WorkFailure
from tests.core.replication.policy_pool import (
    ADVERT_MS,
    RETRIED_MS,
    A,
    B,
    term,
)
from tests.core.replication.scenarios import (
    FIRST,
    crash_leader,
    pool_with_leader,
)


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


def test_a_flush_may_name_the_earlier_term_of_the_same_leadership() -> None:
    pool = pool_with_leader()
    pool.tell_leader(A, term(3))
    pool.run()
    pool.daemons[A].write(2, seen=False)
    answer = pool.flush(A, FIRST, B)
    assert answer
    assert answer.ok
    assert pool.live(B) == [1, 2]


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
