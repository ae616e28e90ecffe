"""The periodic comparison runs in the background, unless the policy needs its result."""

from hadelect.core.replication.effects import CompareInBackground, Scan, Snapshot, Work
from hadelect.core.replication.events import Changed, SharesFiles, WorkFailure
from hadelect.core.vocabulary import Name
from tests.core.replication.policy_pool import INTERVAL_MS, A, B, PolicyPool, term

FIRST = term(1, A)


def pool_of_two(*, in_background: bool = True) -> PolicyPool:
    pool = PolicyPool(A, B, compares_in_background=in_background)
    pool.start()
    pool.lead(A, FIRST)
    pool.write(A, 1)
    pool.begun.clear()
    return pool


def comparisons_as_work(pool: PolicyPool, name: Name) -> list[Work]:
    begun = [work for who, work in pool.begun if who == name]
    return [it for it in begun if isinstance(it, Scan) or (isinstance(it, Snapshot) and it.full)]


def test_leader_and_standby_compare_in_the_background() -> None:
    pool = pool_of_two()
    pool.wait(2 * INTERVAL_MS)
    assert pool.daemons[A].comparisons == [CompareInBackground(is_written=True)] * 2
    assert pool.daemons[B].comparisons == [CompareInBackground(is_written=False)] * 2
    assert not pool.begun


def test_without_the_option_the_comparison_is_ordinary_work() -> None:
    pool = pool_of_two(in_background=False)
    pool.wait(INTERVAL_MS)
    for name in (A, B):
        assert comparisons_as_work(pool, name)
        assert not pool.daemons[name].comparisons


def test_a_found_change_becomes_a_version_on_the_leader_and_is_repaired_on_a_standby() -> None:
    pool = pool_of_two()
    pool.wait(INTERVAL_MS)
    for name, number in ((B, 9), (A, 2)):
        pool.daemons[name].write(number, seen=False)
        pool.daemons[name].feed(Changed(settled=True))
        pool.run()
    assert pool.live(B) == [1, 2]
    assert [content for content, _ in pool.saved(B)] == [[1, 9]]


def test_the_last_version_of_a_planned_move_is_a_full_one() -> None:
    pool = pool_of_two()
    pool.wait(INTERVAL_MS)
    pool.daemons[A].write(2, seen=False)
    answer = pool.flush(A, FIRST, B)
    assert answer
    assert answer.ok
    assert pool.live(B) == [1, 2]


def test_after_a_failed_snapshot_all_files_are_read_at_once() -> None:
    pool = pool_of_two()
    pool.daemons[A].fails[Snapshot] = WorkFailure.DISK
    pool.write(A, 2)
    pool.wait(2 * INTERVAL_MS)
    assert comparisons_as_work(pool, A)
    assert not pool.daemons[A].comparisons


def test_a_leader_whose_scheduler_has_ended_does_not_compare_in_the_background() -> None:
    """A change is now an administrator's edit, which the policy must record as a break."""
    pool = pool_of_two()
    pool.pause(A, FIRST)
    pool.begun.clear()
    pool.wait(INTERVAL_MS)
    assert comparisons_as_work(pool, A)
    assert not pool.daemons[A].comparisons


def test_a_standby_leaves_shared_files_alone() -> None:
    pool = pool_of_two()
    pool.daemons[B].feed(SharesFiles((A,)))
    pool.wait(INTERVAL_MS)
    assert not pool.daemons[B].comparisons


def test_a_restart_after_a_crash_waits_for_no_comparison_of_all_files() -> None:
    pool = pool_of_two()
    pool.daemons[A].write(2, seen=False)
    pool.pause(A, FIRST)
    assert pool.ask_again(A, FIRST).ok
    assert {(type(it), it.last) for it in comparisons_as_work(pool, A)} == {
        (Snapshot, True),
        (Scan, True),
    }
    assert pool.live(B) == [1, 2]


def test_a_series_of_crashes_does_not_postpone_the_comparison() -> None:
    pool = pool_of_two()
    pool.wait(INTERVAL_MS)
    pool.daemons[A].comparisons.clear()
    for _ in range(3):
        pool.pause(A, FIRST)
        pool.resume(A, FIRST)
        pool.wait(INTERVAL_MS // 2)
    assert pool.daemons[A].comparisons


def test_a_daemon_that_has_missed_the_schedulers_end_compares_all_files() -> None:
    pool = pool_of_two()
    pool.daemons[A].write(2, seen=False)
    pool.stop(A)
    pool.end()
    pool.start(A)
    assert {it.last for it in comparisons_as_work(pool, A)} == {False}
