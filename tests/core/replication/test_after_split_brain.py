"""After a split brain, the winner keeps its state, and the loser saves its own and follows."""

from hadelect.core.replication import events
from hadelect.core.replication.effects import Snapshot
from hadelect.core.replication.state import SILENT_MS
from tests.core.replication.policy_pool import (
    ABANDONED_MS,
    ADVERT_MS,
    PATIENCE_MS,
    YOUNG_MS,
    A,
    B,
    C,
    PolicyPool,
    term,
)
from tests.core.replication.scenarios import (
    FIRST,
    SECOND,
    lag,
    pool_with_leader,
)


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


def test_the_lag_runs_on_if_the_lost_leader_turns_up_with_writes_that_are_in_no_version():
    pool = PolicyPool(A, B)
    pool.start()
    pool.lead(A, FIRST)
    pool.cut(A, B)
    pool.daemons[B].feed(events.LeaderUpdate(None, FIRST))
    pool.wait(ABANDONED_MS)
    pool.write(A, 1)
    pool.daemons[A].fails[Snapshot] = events.WorkFailure.DISK
    pool.write(A, 2)
    pool.wait(3 * ADVERT_MS)
    pool.running.clear()
    pool.tell_leader(B, SECOND, started=False)
    pool.connect(A, B)
    pool.run()
    pool.prepare(B, SECOND)
    pool.wait(PATIENCE_MS)
    assert pool.live(B) == [1]
    assert lag(pool, B) >= 3 * ADVERT_MS


def test_the_lag_runs_on_if_the_lost_leader_turns_up_without_any_newer_version():
    pool = PolicyPool(A, B)
    pool.start()
    pool.lead(A, FIRST)
    pool.cut(A, B)
    pool.daemons[B].feed(events.LeaderUpdate(None, FIRST))
    pool.daemons[A].fails[Snapshot] = events.WorkFailure.DISK
    pool.write(A, 1)
    pool.wait(3 * ADVERT_MS)
    pool.running.clear()
    pool.tell_leader(B, SECOND, started=False)
    pool.connect(A, B)
    pool.run()
    assert lag(pool, B) >= 3 * ADVERT_MS
