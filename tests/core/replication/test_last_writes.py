"""A start waits for the last writes of a scheduler that was stopped on purpose."""

import pytest

from hadelect.core.frozen import replace
from hadelect.core.replication import events
from hadelect.core.replication.effects import Concern
from tests.core.replication.policy_pool import ADVERT_MS, ANSWER_MS, FLUSH_MS, STARTUP_MS, A, B, C
from tests.core.replication.scenarios import FIRST, SECOND, THIRD, pool_with_leader


def ask(pool, name=B, number=SECOND, wait_ms=ANSWER_MS, **told):
    """Let `name` win, learn that FIRST was stopped on purpose, and ask for a permit."""
    told = told or {"stopped_on_purpose": FIRST}
    pool.daemons[name].feed(events.LeaderUpdate(name, number, leads=True, **told))
    pool.serial += 1
    pool.daemons[name].feed(events.Prepare(pool.serial, number))
    pool.wait(wait_ms)
    return pool.answer(name)


@pytest.fixture
def pool():
    """The standbys were stopped before A wrote 2. Then A was stopped, and B is back."""
    pool = pool_with_leader()
    pool.wait(ADVERT_MS)
    pool.stop(B)
    pool.stop(C)
    pool.write(A, 2)
    pool.flush(A, FIRST, None)
    pool.end()
    pool.stop(A)
    pool.start(B)
    pool.wait(STARTUP_MS)
    return pool


def test_the_next_leader_waits_for_the_last_one_and_then_starts_by_itself(pool) -> None:
    pool.wait(2 * FLUSH_MS)
    refusal = ask(pool)
    assert not refusal.ok
    assert "cm1 led last and was stopped cleanly" in refusal.because
    assert "bring cm1 back with both daemons, or accept the loss" in refusal.because
    pool.start(A)
    pool.wait(STARTUP_MS + ADVERT_MS)
    assert ask(pool).ok
    assert pool.live(B) == [1, 2]


def test_an_operator_can_go_on_without_the_last_leader(pool) -> None:
    pool.daemons[B].feed(events.Accept(1, "it is broken", loss=True))
    answer = ask(pool)
    assert answer.ok
    assert "accepted: it is broken" in answer.because


def test_a_negotiator_waits_only_for_the_flush_timeout(pool) -> None:
    pool.daemons[B].rules = replace(pool.daemons[B].rules, is_negotiator=True)
    assert ask(pool, wait_ms=FLUSH_MS).ok


def test_without_a_planned_stop_the_wait_ends_as_after_a_power_cut(pool) -> None:
    assert ask(pool, wait_ms=FLUSH_MS, left_early=False).ok


def test_the_last_leader_waits_for_nobody(pool) -> None:
    pool.stop(B)
    pool.start(A)
    assert ask(pool, A, THIRD - 2, 2 * STARTUP_MS, stopped_on_purpose=FIRST, planned_end=FIRST).ok


def test_a_successor_that_got_the_last_writes_needs_the_old_leader_no_more() -> None:
    pool = pool_with_leader()
    pool.daemons[A].write(2, seen=False)
    assert pool.flush(A, FIRST, B).ok
    pool.stop(A)
    assert ask(pool).ok
    assert pool.live(B) == [1, 2]


def test_one_that_left_early_asks_for_the_others_had() -> None:
    pool = pool_with_leader()
    pool.end()
    refusal = ask(pool, A, THIRD - 2, left_early=True)
    assert not refusal.ok
    assert "start HAD on the other head nodes" in refusal.because


@pytest.mark.parametrize("is_intact", [True, False])
def test_after_a_power_cut_the_leader_keeps_its_files_unless_they_are_damaged(is_intact) -> None:
    pool = pool_with_leader()
    pool.wait(ADVERT_MS)
    pool.daemons[A].write(2, seen=False)
    pool.disks[A].is_intact = is_intact
    pool.reboot(A, off_ms=60_000)
    pool.start(A)
    pool.wait(STARTUP_MS + ADVERT_MS)
    pool.lead(A, THIRD - 2)
    pool.wait(ADVERT_MS)
    assert pool.live(A) == pool.live(B) == ([1, 2] if is_intact else [1])
    assert Concern.ALARM not in [concern for name in (A, B) for _, concern in pool.saved(name)]
