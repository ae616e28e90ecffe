"""A successor warns while the last writes of a planned stop are only on the old leader's disk."""

from hadelect.core.replication import events
from hadelect.core.replication.effects import Concern
from hadelect.core.vocabulary import NO_TERM
from tests.core.replication.policy_pool import (
    ADVERT_MS,
    ANSWER_MS,
    STARTUP_MS,
    A,
    B,
    C,
    Disk,
    PolicyPool,
)
from tests.core.replication.scenarios import FIRST, SECOND, THIRD

WARNING = "cm1 could not hand over its last writes at a planned stop"


def stopped_as_planned(*, is_cut_off: bool) -> PolicyPool:
    pool = PolicyPool()
    pool.start()
    pool.lead(A, FIRST)
    pool.write(A, 1)
    pool.wait(2 * ADVERT_MS)
    for name in (B, C) if is_cut_off else ():
        pool.cut(A, name)
    pool.write(A, 2)
    pool.flush(A, FIRST, B)
    pool.end()
    pool.daemons[A].feed(events.LeaderUpdate(None, FIRST, planned_end=FIRST))
    pool.stop(A)
    return pool


def take_over(pool, name=B, number=SECOND, unflushed=FIRST) -> None:
    if not pool.prepare(name, number):
        pool.wait(ANSWER_MS)
    pool.running.add(name)
    pool.daemons[name].feed(events.LeaderUpdate(name, number, True, True, unflushed=unflushed))
    pool.start_scheduler(name, number)


def warns(pool, name=B) -> bool:
    return any(WARNING in one.text for one in pool.daemons[name].replica.warnings)


def test_the_warning_outlives_the_daemon_and_ends_when_the_old_leader_has_an_alarm() -> None:
    pool = stopped_as_planned(is_cut_off=True)
    take_over(pool)
    assert (pool.live(B), warns(pool)) == ([1], True)
    pool.stop(B)
    pool.start(B)
    pool.tell_leader(B, SECOND)
    pool.wait(STARTUP_MS + ADVERT_MS)
    assert warns(pool)
    pool.start(A)
    pool.tell_leader(B, SECOND)
    pool.wait(STARTUP_MS + ADVERT_MS)
    assert pool.saved(A) == [([1, 2], Concern.ALARM)]
    assert warns(pool), "nobody sees that alarm before the old leader's HAD runs"
    pool.daemons[A].feed(events.LeaderUpdate(B, SECOND, planned_end=FIRST))
    pool.wait(2 * ADVERT_MS)
    assert not warns(pool)


def test_the_warning_stays_if_the_old_leader_returns_with_an_empty_disk() -> None:
    pool = stopped_as_planned(is_cut_off=True)
    take_over(pool)
    pool.disks[A] = Disk()
    pool.start(A)
    pool.tell_leader(B, SECOND)
    pool.wait(STARTUP_MS + ADVERT_MS)
    assert (pool.live(A), pool.saved(A), warns(pool)) == ([1], [], True)


def test_an_operator_may_give_the_writes_up_and_has_not_consented_to_another_loss() -> None:
    pool = stopped_as_planned(is_cut_off=True)
    take_over(pool)
    daemon = pool.daemons[B]
    daemon.feed(events.Accept(7, "cm1 is scrap", loss=True))
    assert daemon.answers[-1].ok
    assert not warns(pool)
    assert not daemon.state.consent.loss


def test_without_a_leader_accepting_the_loss_also_permits_the_next_start() -> None:
    pool = stopped_as_planned(is_cut_off=True)
    take_over(pool)
    pool.end()
    pool.daemons[B].feed(events.Accept(7, "cm1 is scrap", loss=True))
    assert not warns(pool)
    assert pool.daemons[B].state.consent.loss


def test_nobody_warns_if_the_writes_have_arrived_after_the_leader_gave_up() -> None:
    pool = stopped_as_planned(is_cut_off=False)
    take_over(pool)
    assert (pool.live(B), warns(pool)) == ([1, 2], False)


def test_a_failover_does_not_warn() -> None:
    pool = stopped_as_planned(is_cut_off=True)
    take_over(pool, unflushed=NO_TERM)
    assert not warns(pool)


def test_only_the_first_successor_warns() -> None:
    pool = stopped_as_planned(is_cut_off=True)
    take_over(pool)
    pool.end()
    take_over(pool, C, THIRD)
    assert (warns(pool, B), warns(pool, C)) == (True, False)
