"""Replication daemons are stopped and started while the last writes are on their way."""

import pytest

from hadelect.core.frozen import replace
from hadelect.core.replication.effects import Fetch, Matter, Snapshot
from hadelect.core.replication.events import Flush, WorkFailure
from hadelect.core.replication.state import SILENT_MS
from hadelect.core.scheduler.planned_stop import RESTART_MS
from hadelect.core.vocabulary import Millis, Name
from tests.core.replication.policy_pool import (
    ADVERT_MS,
    CHECK_MS,
    FLUSH_MS,
    RETRIED_MS,
    STARTUP_MS,
    A,
    B,
    C,
    PolicyPool,
    logged,
)
from tests.core.replication.scenarios import FIRST, SECOND, pool_with_leader


def begin_flush(pool: PolicyPool, successor: Name | None, patience_ms: int) -> None:
    """Let A's scheduler write once more and end, and ask for the last copy."""
    pool.daemons[A].write(2, seen=False)
    pool.running.discard(A)
    pool.serial += 1
    pool.daemons[A].feed(Flush(pool.serial, FIRST, successor, Millis(patience_ms)))
    pool.run()


def pool_with_lone_leader() -> PolicyPool:
    """Return a pool in which A leads, and the other daemons have just been stopped."""
    pool = pool_with_leader()
    pool.wait(STARTUP_MS)
    pool.stop(B)
    pool.stop(C)
    return pool


@pytest.mark.parametrize("successor", [B, None])
def test_the_last_copy_waits_for_a_daemon_that_is_restarted(successor: Name | None) -> None:
    pool = pool_with_lone_leader()
    begin_flush(pool, successor, RESTART_MS)
    pool.wait(RESTART_MS - 2 * ADVERT_MS)
    pool.start(B)
    pool.wait(ADVERT_MS)
    assert (answer := pool.answer(A))
    assert answer.ok
    assert pool.live(B) == [1, 2]


def test_the_last_copy_does_not_wait_for_members_that_are_gone() -> None:
    """The last writes become a version all the same."""
    pool = pool_with_lone_leader()
    before = pool.daemons[A].state.version
    begin_flush(pool, None, 0)
    assert (answer := pool.answer(A))
    assert not answer.ok
    assert pool.daemons[A].state.version != before


def test_the_wait_begins_at_the_last_message_of_the_successors_daemon() -> None:
    pool = pool_with_leader()
    pool.stop(C)
    pool.daemons[B].fails[Fetch] = WorkFailure.PEER
    begin_flush(pool, B, RESTART_MS)
    pool.wait(RESTART_MS + 2 * ADVERT_MS)
    pool.stop(B)
    pool.wait(RESTART_MS - 2 * ADVERT_MS)
    assert pool.answer(A) is None
    pool.wait(3 * ADVERT_MS)
    assert pool.answer(A)


def test_the_wait_is_short_if_a_third_member_has_the_last_writes() -> None:
    pool = pool_with_leader()
    pool.stop(B)
    begin_flush(pool, B, RESTART_MS)
    pool.wait(SILENT_MS + CHECK_MS)
    assert pool.answer(A)
    assert pool.live(C) == [1, 2]


def test_after_a_restart_of_all_a_new_leader_waits_for_the_last_one() -> None:
    """A was stopped last, so only its own disk has the last writes. It is started last, too."""
    pool = pool_with_lone_leader()
    begin_flush(pool, None, 0)
    pool.end()
    pool.stop(A)
    pool.start(B, C)
    pool.wait(FLUSH_MS // 3)
    assert not pool.daemons[B].replica.ready
    assert pool.prepare(B, SECOND) is None
    assert "waits up to 20 s for cm1" in logged(pool.daemons[B], Matter.OPERATOR)[0]
    pool.wait(FLUSH_MS // 3)
    assert pool.answer(B) is None
    pool.start(A)
    pool.wait(STARTUP_MS)
    assert (answer := pool.answer(B))
    assert (answer.ok, answer.because, pool.live(B)) == (True, "", [1, 2])


def test_the_wait_for_the_last_leader_ends_before_a_start_would_need_consent() -> None:
    pool = pool_with_lone_leader()
    pool.wait(ADVERT_MS)
    begin_flush(pool, None, 0)
    pool.end()
    pool.stop(A)
    pool.start(B, C)
    daemon = pool.daemons[B]
    daemon.rules = replace(daemon.rules, max_lag_ms=Millis(20_000))
    assert pool.prepare(B, SECOND) is None
    pool.wait(daemon.rules.max_lag_ms - ADVERT_MS)
    assert (answer := pool.answer(B))
    assert answer.ok, answer.because


def test_a_low_limit_of_the_lag_makes_the_notes_more_frequent() -> None:
    """A restarted daemon adds the age of its last note to its lag."""
    pool = pool_with_leader()
    daemon = pool.daemons[B]
    daemon.rules = replace(daemon.rules, max_lag_ms=Millis(8_000))
    for _ in range(12):
        pool.wait(ADVERT_MS)
        assert pool.now - pool.disks[B].noted_at <= 4_000


def test_a_new_leader_waits_while_the_last_one_makes_a_version_of_its_last_writes() -> None:
    """A's daemon stopped before its scheduler. After the restart, its snapshots fail for 10 s."""
    pool = pool_with_lone_leader()
    pool.daemons[A].write(2, seen=False)
    pool.stop(A)
    pool.end()
    pool.start(A, B, C, work=False)
    pool.daemons[A].fails[Snapshot] = WorkFailure.UNSTABLE
    assert pool.prepare(B, SECOND) is None
    pool.wait(FLUSH_MS // 3)
    assert pool.answer(B) is None
    del pool.daemons[A].fails[Snapshot]
    pool.wait(RETRIED_MS)
    assert pool.answer(B)
    assert pool.live(B) == [1, 2]
