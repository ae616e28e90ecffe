"""A standby's report says what its daemon would answer to a request for a start."""

import pytest

from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import replace
from hadelect.core.replication import events
from hadelect.core.replication.effects import Fetch
from hadelect.core.replication.events import WorkFailure
from hadelect.core.replication.lag import growth_ms
from hadelect.core.replication.policy import lag_at
from hadelect.core.replication.state import SILENT_MS
from hadelect.core.replication.versions import StateMark
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.vocabulary import Millis
from tests.core.replication.policy_pool import (
    ADVERT_MS,
    ANSWER_MS,
    FEW_RETRIES_MS,
    YOUNG_MS,
    A,
    B,
    C,
    PolicyPool,
    term,
)
from tests.core.replication.scenarios import FIRST, SECOND, crash_leader, pool_with_leader


def is_refused(pool: PolicyPool) -> bool:
    """Let the leader die, and ask B for a start."""
    crash_leader(pool).prepare(B, SECOND)
    pool.wait(ANSWER_MS)
    answer = pool.answer(B)
    assert answer
    return not answer.ok


@pytest.mark.parametrize(("silent_ms", "refused"), [(0, False), (9_000, False), (12_000, True)])
def test_the_report_foretells_the_answer(silent_ms: int, refused: bool) -> None:
    pool = pool_with_leader()
    pool.daemons[B].rules = replace(pool.daemons[B].rules, max_lag_ms=Millis(10_000))
    pool.silenced.add(A)
    pool.wait(silent_ms)
    said = pool.daemons[B].replica
    assert (said.needs_consent, said.problem.name) == (refused, "copy_too_old" if refused else "")
    assert is_refused(pool) == refused


def test_a_standby_without_a_copy_needs_consent() -> None:
    """The standby reports this before the first start, because a later report would be too late."""
    pool = PolicyPool(A, B)
    pool.start()
    assert pool.daemons[B].replica.needs_consent
    pool.daemons[B].fails[Fetch] = WorkFailure.PEER
    pool.lead(A, FIRST)
    assert pool.daemons[B].replica.needs_consent
    pool.wait(FEW_RETRIES_MS)
    assert pool.daemons[B].replica.problem.name == "copy_not_updated"
    assert is_refused(pool)


def test_the_lag_stops_growing_although_the_dead_leaders_stream_is_still_open() -> None:
    """A power cut closes no connection."""
    pool = pool_with_leader()
    pool.wait(2 * ADVERT_MS)
    pool.silenced.add(A)
    missed_ms = 1_000
    pool.wait(missed_ms)
    for name in (B, C):
        pool.daemons[name].feed(events.LeaderUpdate(None, FIRST))
    pool.wait(SILENT_MS + YOUNG_MS)
    standby = pool.daemons[B]
    assert (
        SILENT_MS <= lag_at(standby.rules, standby.state, pool.now) <= growth_ms(Millis(missed_ms))
    )


def test_the_loser_of_a_split_does_not_call_its_copy_current() -> None:
    """The winner of the split raises its term first, so the state mark still has B's term."""
    pool = pool_with_leader()
    pool.cut(A, B)
    pool.cut(C, B)
    pool.daemons[B].feed(events.LeaderUpdate(B, SECOND, True, True, False, pool.now))
    pool.run()
    assert pool.daemons[B].replica.lag_ms == 0
    mark = StateMark(SECOND, 0, pool.daemons[B].replica.state_id)
    for highest in (SECOND, term(9, A)):
        pool.daemons[B].feed(events.LeaderUpdate(A, highest, mark=mark))
        assert pool.daemons[B].replica.lag_ms == events.UNKNOWN_MS


def test_problems_and_warnings_have_names() -> None:
    pool = pool_with_leader()
    leader = pool.daemons[A]
    alarms = tuple(ReportedFault("saved_copy_alarm", "look at it", copy) for copy in "ab")
    leader.feed(events.Warned(FaultName.SAVED_COPY_ALARM, alarms))
    leader.feed(events.Warned.about(FaultName.ROOM_SHORT, ("three",)))
    assert leader.replica.warnings == (*alarms, ReportedFault("room_short", "three"))
    leader.delete_files()
    pool.wait(ADVERT_MS)
    assert leader.replica.problem.name == "state_missing"
