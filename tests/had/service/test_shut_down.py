"""A scheduler that is stopped by its own command. TORQUE's stand-in is one."""

import asyncio

import pytest

from hadelect.core.effects import Run
from hadelect.core.vocabulary import ActionKind, Cause, Term
from hadelect.had.service import actions
from tests.had.service.leader_actions import Leader
from tests.schedulers.torque_head_node import head_in
from tests.waiting import async_wait_until


@pytest.fixture
def head(tmp_path, monkeypatch):
    with head_in(tmp_path / "head", monkeypatch) as head:
        yield head


@pytest.fixture
async def leader(tmp_path, head):
    leader = Leader(tmp_path, head.service)
    await leader.serves()
    assert head.run("qsub").stdout == "100.head1\n"
    yield leader
    leader.actions.close()


async def ends_well(head):
    assert await asyncio.to_thread(head.daemons["pbs_server"].wait, 30) == 0


@pytest.mark.ci
async def test_a_planned_stop_ends_it_although_a_job_runs_and_loses_nothing(leader, head):
    await leader.hook(ActionKind.PRE_STOP)
    await ends_well(head)
    assert not await leader.has_skipped()
    assert leader.ledger.newest.next_id == 101


@pytest.mark.ci
async def test_the_attempts_go_on_after_the_hook_until_it_listens(leader, head, monkeypatch):
    monkeypatch.setattr(actions, "SHUT_DOWN_SECONDS", 0)
    head.kill("pbs_server")
    (head.home / "recovering").touch()
    head.start("pbs_server")
    await leader.hook(ActionKind.PRE_STOP)
    head.daemons["pbs_server"].terminate()
    (head.home / "recovering").unlink()
    await ends_well(head)
    assert not await leader.has_skipped()


@pytest.mark.ci
async def test_no_attempt_is_left_for_the_next_scheduler(leader, head, monkeypatch):
    monkeypatch.setattr(actions, "SHUT_DOWN_SECONDS", 0)
    head.kill("pbs_server")
    await leader.hook(ActionKind.PRE_STOP)
    attempts = leader.actions._shutting_down
    await leader.hook(ActionKind.POST_STOP)
    assert attempts.done()


@pytest.mark.ci
async def test_the_probe_ends_a_scheduler_that_waits_for_its_end(leader, head):
    head.daemons["pbs_server"].terminate()
    leader.actions.run(Run(99, ActionKind.CHECK, Term(64), Cause.BOOT))
    await async_wait_until(lambda: head.daemons["pbs_server"].poll() == 0)
    assert not await leader.has_skipped()


async def test_a_crash_makes_it_skip_ids(leader, head):
    head.kill("pbs_server")
    assert await leader.has_skipped()
