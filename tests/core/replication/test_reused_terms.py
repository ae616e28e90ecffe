"""Members that have lost their disks use old terms again. The state that loses is saved."""

import pytest

from hadelect.core.events import ReplicaChanged
from hadelect.core.replication.effects import Matter
from hadelect.core.replication.versions import Replica
from hadelect.core.scheduler.start_gate import leader_update
from tests.core.replicating_member import RULES, running_leader
from tests.core.replication.policy_pool import (
    ADVERT_MS,
    STARTUP_MS,
    A,
    B,
    C,
    Content,
    Disk,
    PolicyPool,
    logged,
)
from tests.core.replication.scenarios import (
    FIRST,
    SECOND,
    THIRD,
    crash_leader,
    pool_with_leader,
)


def lead_first_term_again(pool: PolicyPool, writes: int) -> Content | None:
    """Wipe A's disk, let A reuse the term FIRST as mode none allows, and return A's files."""
    for name in (B, C):
        pool.stop(name)
    pool.running.clear()
    pool.disks[A] = Disk()
    pool.places.clear()
    pool.start(A)
    pool.wait(STARTUP_MS)
    pool.lead_alone(A, FIRST)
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


def test_a_new_pool_with_a_lower_term_wins_over_an_old_member_that_returns() -> None:
    """A and B began with empty disks. Their writes are more recent, so C saves its old copy."""
    pool = PolicyPool()
    pool.start(C)
    pool.lead_alone(C, THIRD)
    pool.write(C, 1)
    pool.running.discard(C)
    pool.stop(C)
    pool.start(A, B)
    pool.lead_alone(A, FIRST)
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
