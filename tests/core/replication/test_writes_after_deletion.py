"""If the state was deleted, what the scheduler writes while it stops does not become the state."""

from hadelect.core.events import Restart
from hadelect.core.replication.effects import Concern
from hadelect.core.replication.events import LeaderUpdate
from hadelect.core.scheduler.start_gate import leader_update
from tests.core.replicating_member import RULES, copy_of, running_leader
from tests.core.replication.policy_pool import ADVERT_MS, RETRIED_MS, A, B, PolicyPool
from tests.core.replication.scenarios import FIRST, SECOND, pool_with_leader


def stopped_after(*, deletion: bool) -> PolicyPool:
    """Return a pool in which HAD is stopping A's scheduler, which has written once more."""
    pool = pool_with_leader()
    if deletion:
        pool.daemons[A].delete_files()
    pool.wait(ADVERT_MS)
    since = pool.elected[FIRST]
    pool.daemons[A].feed(LeaderUpdate(A, FIRST, True, True, False, since, leaving=True))
    pool.write(A, 5)
    pool.wait(RETRIED_MS)
    return pool


def test_the_daemon_hears_of_the_stop_before_a_restart() -> None:
    member = running_leader(copy_of(5))
    member.feed(Restart(3, "an upgrade"))
    assert leader_update(RULES, member.state).leaving


def test_a_restart_uses_the_version_from_before_the_deletion() -> None:
    pool = stopped_after(deletion=True)
    pool.pause(A, FIRST)
    pool.resume(A, FIRST)
    assert pool.saved(A) == [([5], Concern.ALARM)]
    pool.write(A, 6)
    assert pool.live(A) == pool.live(B) == [1, 6]


def test_a_successor_starts_on_the_last_version_and_the_flush_says_so() -> None:
    pool = stopped_after(deletion=True)
    flushed = pool.flush(A, FIRST, B)
    assert flushed
    assert not flushed.ok
    pool.end()
    assert pool.daemons[A].announced[-1].advert.wrote == 0
    pool.lead(B, SECOND)
    pool.wait(RETRIED_MS)
    assert pool.live(A) == pool.live(B) == [1]
    assert pool.saved(A) == [([5], Concern.ALARM)]


def test_the_last_writes_into_a_whole_state_are_taken() -> None:
    assert stopped_after(deletion=False).live(B) == [1, 5]
