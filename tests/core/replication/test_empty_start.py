"""A start on an empty state needs consent, and the earlier state is saved."""

import pytest

from hadelect.core.replication import events
from hadelect.core.replication.effects import Fetch, Install, OpenTerm, Snapshot
from hadelect.core.replication.events import WorkFailure
from hadelect.core.replication.saving import before_break
from hadelect.core.replication.state import Consent
from hadelect.core.replication.versions import BreakCause
from tests.core.replication.policy_pool import (
    ADVERT_MS,
    LONGEST_RETRY_MS,
    MANY_RETRIES_MS,
    RETRIED_MS,
    STARTUP_MS,
    A,
    B,
    C,
    PolicyPool,
    term,
)
from tests.core.replication.scenarios import (
    FIRST,
    SECOND,
    ask_for_permit,
    crash_leader,
    last_break_cause,
    paused_pool,
    pool_with_leader,
    pool_with_lost_state,
)


def started_with_empty_state() -> PolicyPool:
    """Return a pool in which B has started on an empty state, and cannot make a version."""
    pool = pool_with_lost_state()
    daemon = pool.daemons[B]
    daemon.fails |= {OpenTerm: WorkFailure.DISK, Snapshot: WorkFailure.DISK}
    daemon.feed(events.Accept(5, "begin anew (ann)", empty=True))
    assert ask_for_permit(pool, B, 2)[0]
    pool.start_scheduler(B, SECOND)
    return pool


def test_consent_to_an_empty_state_is_valid_for_one_leadership() -> None:
    pool = started_with_empty_state()
    pool.running.discard(B)
    pool.tell_leader(None)
    pool.run()
    ok, because = ask_for_permit(pool, B, 3)
    assert not ok
    assert "--accept-empty-state" in because


def test_a_restart_after_an_empty_start_needs_no_consent_and_restores_no_old_files() -> None:
    pool = started_with_empty_state()
    pool.running.discard(B)
    pool.daemons[B].fails.clear()
    pool.daemons[B].feed(events.Prepare(77, SECOND))
    pool.run()
    answer = pool.answer(B, 77)
    assert answer
    assert answer.ok
    assert answer.because.endswith("(gone), accepted: at the first start of this leadership")
    assert pool.disks[B].live is None


@pytest.mark.parametrize("what", ["loss", "empty"])
def test_consent_is_refused_while_the_scheduler_runs_and_kept_for_the_next_start(what: str) -> None:
    pool = pool_with_leader()
    daemon = pool.daemons[A]
    accept = events.Accept(5, "whatever comes", loss=what == "loss", empty=what == "empty")
    daemon.feed(accept)
    assert daemon.state.consent == Consent()
    daemon.write(2)
    pool.tell_leader(None)
    daemon.feed(accept)
    pool.run()
    assert [answer.ok for answer in daemon.answers] == [False, True]
    assert getattr(daemon.state.consent, what) == "whatever comes"


def test_files_deleted_under_a_scheduler_come_back_without_consent_to_an_empty_state() -> None:
    pool = pool_with_leader()
    daemon = pool.daemons[A]
    daemon.delete_files()
    pool.wait(LONGEST_RETRY_MS)
    way = "`hadelect state restore 64.2 --reason WHY` brings it back"
    assert daemon.replica.problem.text == f"the state is missing: gone; {way}"
    daemon.feed(events.Accept(5, "as it said", empty=True))
    assert daemon.answers[-1].text.endswith(f"the scheduler already runs here; {way}")
    pool.wait(LONGEST_RETRY_MS)
    assert pool.live(B) == pool.live(C) == [1]
    pool.pause(A, FIRST)
    pool.resume(A, FIRST)
    pool.wait(RETRIED_MS)
    assert pool.live(A) == pool.live(B) == [1]


def test_every_member_saves_the_state_if_the_scheduler_writes_on_after_a_deletion() -> None:
    """Nobody can tell whether the deletion was intended."""
    pool = pool_with_leader()
    pool.daemons[A].delete_files()
    pool.wait(ADVERT_MS)
    pool.write(A, 5)
    pool.wait(LONGEST_RETRY_MS)
    assert pool.live(B) == [5]
    for disk in pool.disks.values():
        assert disk.saved_copies == [{1}]
        assert disk.saves == [before_break(BreakCause.VANISHED)]


def test_a_standby_in_its_backoff_fetches_the_state_of_an_empty_start_at_once() -> None:
    pool = crash_leader(pool_with_leader())
    for name in (B, C):
        pool.disks[name].torn = True
        pool.daemons[name].fails[Fetch] = WorkFailure.GONE
        pool.daemons[name].delete_files()
    pool.wait(MANY_RETRIES_MS)
    pool.daemons[B].feed(events.Accept(5, "begin anew (ann)", empty=True))
    assert ask_for_permit(pool, B, 2)[0]
    pool.start_scheduler(B, SECOND)
    pool.daemons[C].fails.clear()
    assert pool.daemons[C].state.job.again_at > pool.now
    pool.write(B, 7)
    assert pool.live(C) == [7]


def test_a_standby_saves_the_state_from_before_an_empty_start() -> None:
    pool = pool_with_lost_state()
    pool.daemons[B].feed(events.Accept(5, "begin anew (ann)", empty=True))
    assert ask_for_permit(pool, B, 2)[0]
    pool.start_scheduler(B, SECOND)
    pool.write(B, 7)
    pool.start(C)
    pool.daemons[C].feed(events.LeaderUpdate(B, SECOND))
    pool.wait(ADVERT_MS)
    assert pool.live(B) == pool.live(C) == [7]
    assert pool.disks[C].saved_copies == [frozenset({1})]


@pytest.mark.parametrize("then", ["restart", "end", "next leadership"])
def test_an_empty_start_is_remembered_until_it_has_a_version(then: str) -> None:
    """The disk is full at first. The late version must not claim to continue the earlier state."""
    pool = started_with_empty_state()
    pool.write(B, 7)
    pool.running.discard(B)
    if then == "restart":
        pool.daemons[B].feed(events.Prepare(77, SECOND))
    else:
        pool.tell_leader(None)
    pool.run()
    if then == "next leadership":
        pool.lead(B, term(3, B))
    pool.daemons[B].fails.clear()
    pool.wait(RETRIED_MS)
    pool.start(C)
    pool.wait(STARTUP_MS)
    assert pool.live(C) == [7]
    assert pool.disks[C].saved_copies == [frozenset({1})]


def test_a_restart_on_another_and_empty_disk_keeps_the_consent_to_an_empty_state() -> None:
    pool = paused_pool()
    pool.mount(A)
    pool.disks[A].put(None, pool.now)
    pool.start(A, work=False)
    pool.daemons[A].fails[Install] = WorkFailure.GONE
    pool.tell_leader(A, FIRST, stopped=True)
    pool.run()
    pool.daemons[A].feed(events.Accept(5, "begin anew (ann)", empty=True))
    assert pool.ask_again(A, FIRST).ok
    pool.start_scheduler(A, FIRST)
    pool.wait(RETRIED_MS)
    assert last_break_cause(pool) is BreakCause.EMPTY_START


def test_an_empty_start_is_forgotten_when_the_files_come_back() -> None:
    """The files equal the held version again, so the next version continues that version."""
    pool = started_with_empty_state()
    pool.running.discard(B)
    pool.tell_leader(None)
    pool.write(B, 1)
    pool.wait(RETRIED_MS)
    pool.daemons[B].fails.clear()
    pool.lead(B, term(3, B))
    pool.write(B, 7)
    pool.start(C)
    pool.wait(STARTUP_MS)
    assert (pool.live(C), pool.disks[C].saved_copies) == ([1, 7], [])
