"""Defects of replicated state that are known and not remedied yet, reduced from bad days of the
simulator (`python -m tests.simulator --seed N`).

Each test says what should be. `strict` makes it fail once it is so: then it belongs to its subject.
"""

import pytest

from hadelect.core.replication.effects import Install
from hadelect.core.replication.events import Failure
from tests.core.replication.policies import A, B, C
from tests.core.replication.test_policy import leading


@pytest.mark.xfail(strict=True, reason="nothing on disk records that the state was missing")
def test_files_that_replace_a_deleted_state_do_not_continue_it() -> None:
    """Seed 93802: the last leader's files are deleted and cannot be rebuilt, and somebody writes
    new ones. Its next run takes them for the last writes of its controllee.
    """
    pool = leading()
    pool.running.discard(A)
    pool.tell(None)
    pool.run()
    for name in (B, C):
        pool.stop(name)
    pool.daemons[A].fails[Install] = Failure.GONE
    pool.daemons[A].lose_live()
    pool.run()
    pool.stop(A)
    pool.disks[A].live = frozenset({9})
    pool.start(A, B)
    assert frozenset({1}) in (pool.disks[B].live, *pool.disks[B].asides)
