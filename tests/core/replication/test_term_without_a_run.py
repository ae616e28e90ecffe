"""A term in which the program was never executed has no version, and nothing of it is missed."""

import pytest

from hadelect.core.replication.events import LeaderUpdate
from tests.core.replication.policy_pool import ANSWER_MS, TOO_LONG_MS, A, B, PolicyPool, term
from tests.core.replication.scenarios import FIRST, SECOND, ask_for_permit


def split_in_which_b_only_tries():
    """Return a pool in which A has written 1 and 2, and B has 1 and the higher term."""
    pool = PolicyPool(A, B)
    pool.start()
    pool.lead(A, FIRST)
    pool.write(A, 1)
    pool.cut(A, B)
    pool.daemons[B].feed(LeaderUpdate(B, SECOND, leads=True, started=True, has_only_tried=True))
    pool.write(A, 2)
    return pool


def test_the_term_is_opened_once_the_program_was_executed():
    pool = split_in_which_b_only_tries()
    assert pool.disks[B].held.version.term == FIRST
    pool.daemons[B].feed(LeaderUpdate(B, SECOND, leads=True, started=True))
    pool.run()
    assert pool.disks[B].held.version.term == SECOND


@pytest.mark.parametrize("next_leader", [A, B])
def test_the_next_leader_has_the_real_writes_and_reports_no_loss(next_leader):
    pool = split_in_which_b_only_tries()
    pool.end()
    pool.connect(A, B)
    pool.run()
    assert pool.live(A) == pool.live(B) == [1, 2]
    assert ask_for_permit(pool, next_leader, 3) == (True, "")


def test_the_lag_still_counts_the_newer_version_of_a_lower_term():
    pool = split_in_which_b_only_tries()
    pool.wait(TOO_LONG_MS)
    pool.end()
    assert pool.prepare(B, term(3, B), known=pool.disks[A].held.version) is None
    pool.wait(ANSWER_MS)
    assert not pool.answer(B).ok
    assert "--accept-loss" in pool.answer(B).because
