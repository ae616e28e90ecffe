"""Stops of a scheduler that needs its own shutdown command, with a stand-in for TORQUE."""

import asyncio

import pytest

from hadelect.core.effects import Run
from hadelect.core.vocabulary import ActionKind, Cause, Term
from hadelect.had.service import actions
from tests.had.service.leader_actions import LeaderActions
from tests.schedulers.torque_head_node import head_in
from tests.support.waiting import async_wait_until


@pytest.fixture
def head(tmp_path, monkeypatch):
    with head_in(tmp_path / "head", monkeypatch) as head:
        yield head


@pytest.fixture
async def leader(tmp_path, head):
    leader = LeaderActions(tmp_path, head.service)
    await leader.start_scheduler()
    assert head.run("qsub").stdout == "100.head1\n"
    yield leader
    leader.actions.close()


async def wait_for_clean_exit(head):
    assert await asyncio.to_thread(head.daemons["pbs_server"].wait, 30) == 0


@pytest.mark.ci
async def test_a_planned_stop_ends_the_scheduler_despite_a_job_and_skips_no_ids(leader, head):
    await leader.run_hook(ActionKind.PRE_STOP)
    await wait_for_clean_exit(head)
    assert not await leader.next_start_skips_ids()
    assert leader.ledger.newest.next_id == 101


@pytest.mark.ci
async def test_the_shutdown_command_is_repeated_until_the_scheduler_listens(
    leader, head, monkeypatch
):
    monkeypatch.setattr(actions, "SHUT_DOWN_SECONDS", 0)
    head.kill("pbs_server")
    (head.home / "recovering").touch()
    head.start("pbs_server")
    await leader.run_hook(ActionKind.PRE_STOP)
    head.daemons["pbs_server"].terminate()
    (head.home / "recovering").unlink()
    await wait_for_clean_exit(head)
    assert not await leader.next_start_skips_ids()


@pytest.mark.ci
async def test_the_shutdown_attempts_end_before_the_next_scheduler_starts(
    leader, head, monkeypatch
):
    monkeypatch.setattr(actions, "SHUT_DOWN_SECONDS", 0)
    head.kill("pbs_server")
    await leader.run_hook(ActionKind.PRE_STOP)
    attempts = leader.actions._shutting_down
    await leader.run_hook(ActionKind.POST_STOP)
    assert attempts.done()


@pytest.mark.ci
async def test_the_probe_finishes_a_shutdown_that_sigterm_has_begun(leader, head):
    head.daemons["pbs_server"].terminate()
    leader.actions.run(Run(99, ActionKind.CHECK, Term(64), Cause.BOOT))
    await async_wait_until(lambda: head.daemons["pbs_server"].poll() == 0)
    assert not await leader.next_start_skips_ids()


async def test_ids_are_skipped_after_a_crash(leader, head):
    head.kill("pbs_server")
    assert await leader.next_start_skips_ids()
