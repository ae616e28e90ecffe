"""Which ends of slurmctld make its next start skip job ids. Its tools are stand-ins."""

import math
import os

import pytest

from hadelect.core.effects import Cancel, Run
from hadelect.core.events import ActionFinished
from hadelect.core.vocabulary import ActionKind, Cause, Outcome, Term
from hadelect.had.service import actions
from hadelect.state_dir.ledger import Ledger
from tests.had.service.leader_actions import LeaderActions
from tests.support.waiting import async_wait_until


@pytest.fixture
async def leader(tmp_path):
    leader = LeaderActions(tmp_path)
    leader.state.save(100)
    os.utime(leader.state.path / "job_state", (1, 1))
    await leader.start_scheduler()
    yield leader
    leader.actions.close()


@pytest.mark.parametrize("saved", [(), ("job_state",)])
async def test_ids_are_skipped_after_a_planned_stop_unless_the_jobs_were_saved(leader, saved):
    await leader.run_hook(ActionKind.PRE_STOP)
    leader.save_files(*saved)
    assert await leader.next_start_skips_ids() == (not saved)


@pytest.mark.parametrize(
    ("is_clean", "saved", "skips"),
    [
        (True, ("job_state", "part_state"), False),
        (True, ("job_state",), True),
        (False, ("job_state", "part_state"), True),
    ],
    ids=["a shutdown", "a shutdown that could not save", "a crash just after a save"],
)
async def test_ids_are_skipped_after_an_unordered_end_unless_it_was_clean_and_saved_everything(
    leader, is_clean, saved, skips
):
    leader.supervisor.has_exited_cleanly = is_clean
    leader.save_files(*saved)
    assert await leader.next_start_skips_ids() == skips


async def test_a_failed_repair_does_not_prevent_the_start_and_is_tried_again(leader):
    jobs = leader.state.path / "job_state"
    jobs.unlink()
    jobs.mkdir()
    assert not await leader.next_start_skips_ids()
    assert "it may give some twice" in leader.actions.unrepaired
    jobs.rmdir()
    await leader.run_hook(ActionKind.PRE_STOP)
    leader.save_files("job_state")
    assert await leader.next_start_skips_ids()
    assert not leader.actions.unrepaired


async def test_a_failed_start_tells_the_next_leader_that_nothing_is_lost(leader, monkeypatch):
    monkeypatch.setattr(actions, "FAILED_START_SECONDS", math.inf)
    await leader.run_hook(ActionKind.PRE_STOP)
    leader.save_files("job_state")
    await leader.run_hook(ActionKind.POST_STOP)
    await leader.run_hook(ActionKind.PRE_START)
    assert not leader.ledger.newest.is_closed
    await leader.run_hook(ActionKind.POST_STOP)
    assert leader.ledger.newest.is_closed
    assert not await leader.next_start_skips_ids()


async def test_ids_are_skipped_after_a_long_run_that_never_answered_us(leader, monkeypatch):
    """The scheduler may have answered other clients."""
    monkeypatch.setattr(actions, "FAILED_START_SECONDS", 0)
    await leader.run_hook(ActionKind.PRE_START)
    assert await leader.next_start_skips_ids()


async def test_a_loss_is_recorded_although_the_repair_has_failed(leader):
    jobs = leader.state.path / "job_state"
    jobs.unlink()
    jobs.mkdir()
    await leader.next_start_skips_ids()
    assert "job ids may be given again" in leader.ledger.notes(leader.ledger.newest.lost_at)[0]


@pytest.mark.parametrize("is_planned", [True, False])
async def test_with_an_unknown_format_only_a_crash_is_a_loss(leader, is_planned):
    if is_planned:
        await leader.run_hook(ActionKind.PRE_STOP)
    (leader.state.path / "job_state").write_bytes(b"a format of the future")
    os.utime(leader.state.path / "job_state", (2**32, 2**32))
    assert not await leader.next_start_skips_ids()
    assert bool(leader.ledger.newest.lost_at) is not is_planned


async def test_a_start_that_is_cancelled_during_the_copy_records_no_loss(leader):
    run, known = Run(9, ActionKind.PRE_START, Term(64), Cause.SILENCE), leader.ledger.newest
    leader.actions.run(run)
    leader.actions.takes(done := ActionFinished(run.id, Outcome.DONE))
    leader.actions.cancel(Cancel(run.id))
    await async_wait_until(lambda: done in leader.heard)
    assert leader.ledger.newest == known


async def test_a_returning_leader_does_not_replace_the_newest_loss(leader, tmp_path):
    cut_off = Ledger(tmp_path, pytest.fail)
    cut_off.hear(leader.ledger.newest)
    for _ in range(5):
        cut_off.add(cut_off.newest)
    leader.term = Term(65)
    assert await leader.next_start_skips_ids()
    loss = leader.ledger.newest
    leader.ledger.hear(cut_off.newest)
    cut_off.hear(loss)
    assert leader.ledger.newest == cut_off.newest == loss
