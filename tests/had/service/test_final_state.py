"""No job is lost if the next schedd starts with all writes of the killed schedd."""

import pytest

from hadelect.core.vocabulary import ActionKind, Term
from tests.had.service.leader_actions import LeaderActions
from tests.schedulers.condor_head_node import CondorHeadNode
from tests.schedulers.condor_job_log import START, submitted
from tests.support.configs import replicating

pytestmark = pytest.mark.ci
SUBMITTED = START + submitted(1)
REMOVED = f"{SUBMITTED}103 1.0 JobStatus 3\n"


def head_node(home, queue):
    home.mkdir(exist_ok=True)
    head = CondorHeadNode(home, "schedd", ("condor_schedd",))
    head.config = replicating(head.config)
    (home / "job_queue.log").write_text(queue)
    return LeaderActions(home, head.service)


@pytest.fixture
async def old(tmp_path):
    leader = head_node(tmp_path, REMOVED)
    await leader.start_scheduler()
    return leader


async def reports_loss(leader):
    await leader.start_scheduler()
    assert bool(leader.supervisor.prelude) == bool(leader.ledger.newest.lost_at)
    return bool(leader.ledger.newest.lost_at)


@pytest.mark.parametrize("term", [64, 128], ids=["a crash", "an outage"])
async def test_a_start_on_the_same_files_is_no_loss(old, term):
    await old.run_hook(ActionKind.POST_STOP)
    old.term = term
    assert not await reports_loss(old)


@pytest.mark.parametrize(
    ("queue", "is_told", "is_loss"),
    [
        (REMOVED, True, False),
        (REMOVED, False, True),
        (SUBMITTED, True, True),
        (REMOVED.replace("Status 3", "Status 5"), True, True),
    ],
    ids=["the whole queue", "a dead leader", "an older queue", "another queue"],
)
async def test_another_head_node_must_know_that_its_copy_is_whole(
    old, tmp_path, queue, is_told, is_loss
):
    await old.run_hook(ActionKind.POST_STOP)
    new = head_node(tmp_path / "new", queue)
    new.ledger.hear(old.ledger.newest)
    new.term, new.final_states = Term(65), [old.actions.final_state * is_told]
    assert await reports_loss(new) == is_loss


async def test_a_start_that_only_the_voters_know_of_is_a_loss(old):
    await old.run_hook(ActionKind.POST_STOP)
    old.term, old.last_start = Term(128), Term(65)
    assert await reports_loss(old)


async def test_a_final_state_that_is_noted_after_a_later_start_does_not_hide_a_loss(old):
    old.ledger.add(old.ledger.newest, Term(65))
    await old.run_hook(ActionKind.POST_STOP)
    old.term, old.last_start = Term(128), Term(65)
    assert await reports_loss(old)


async def test_a_restored_backup_skips_ids_although_it_has_the_same_queue(old):
    await old.run_hook(ActionKind.POST_STOP)
    old.ledger.add(old.ledger.newest)
    assert await reports_loss(old)


async def test_a_start_under_a_new_daemon_is_a_loss_even_on_the_same_files(old, tmp_path):
    booted = head_node(tmp_path, REMOVED)
    booted.ledger.hear(old.ledger.newest)
    await booted.run_hook(ActionKind.POST_STOP)
    assert await reports_loss(booted)
