"""What HAD records about a planned stop, and when a leader gives way because of its files."""

import pytest

from hadelect.core.effects import EndLeadership, EndRun, Run
from hadelect.core.events import Handover, MakeWay, Persisted, ReplicaChanged, Shutdown
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import replace
from hadelect.core.messages import Alive, Report
from hadelect.core.replication.versions import CLOSED, StateMark
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.scheduler.replication_news import SHORT_FETCH_MS
from hadelect.core.scheduler.start_gate import leader_update
from hadelect.core.vocabulary import ActionKind, Arbitration, Cause, Millis, Term
from tests.core.member import (
    CLEAN,
    HEARTBEAT,
    B,
    C,
    Member,
    ack,
    of_type,
    peer_state,
    rules_of,
    sent,
)
from tests.core.replicating_member import (
    DONE,
    RULES,
    answer_request,
    copy_of,
    elected,
    running_leader,
    standby,
    stop_of,
)

NO_VOTERS = replace(rules_of(arbitration=Arbitration.NONE), replicates=True)
CLOSED_MARK = StateMark(Term(65), CLOSED, "ab" * 8)
ON_OTHER_DISK = copy_of(5, ready=False, problem=ReportedFault(FaultName.OTHER_DISK, "another disk"))
FAR_BEHIND = copy_of(2, ready=False, lag_ms=Millis(200_000))


@pytest.mark.parametrize(
    ("order", "is_closed"),
    [
        (Shutdown("SIGTERM"), True),
        (Handover(1, B, "why"), True),
        (Handover(1, B, "why", force=True), False),
        (MakeWay(1, B, "its disk is full"), False),
        (Shutdown("the supervisor is gone", is_urgent=True), False),
    ],
)
def test_the_mark_is_closed_when_a_stop_on_purpose_has_ended_the_scheduler(order, is_closed):
    """A power cut before that end is an ordinary failover."""
    leader = running_leader(copy_of(5), said=copy_of(5))
    leader.feed(order)
    assert leader.state.leaving
    assert not leader.state.record.mark.is_closed
    told = [one.peer_state.mark.is_closed for one in sent(leader.feed(stop_of(leader)), Alive, B)]
    assert told == [True] * is_closed


def test_a_stop_between_the_mark_and_the_start_is_closed_and_flushed_like_any_other() -> None:
    """That mark may have replaced a closed one on the voters' disks."""
    leader, _ = elected(copy_of(5))
    answer_request(leader, DONE, "")
    leader.feed(Shutdown("SIGTERM"))
    runs = of_type(leader.feed(stop_of(leader)), Run)
    assert [run.action for run in runs] == [ActionKind.FLUSH_STATE]
    assert leader_update(RULES, leader.state).has_only_tried
    record = leader.state.record
    assert (record.mark.is_closed, record.planned_end) == (True, record.mark.term)


def test_a_mark_is_closed_without_a_flush_if_a_newer_version_has_ended_its_permit() -> None:
    leader, _ = elected(copy_of(5))
    answer_request(leader, DONE, "")
    leader.hear(B, Report(peer_state(replica=copy_of(9))))
    leader.feed(Shutdown("SIGTERM"))
    assert not of_type(leader.feed(stop_of(leader)), Run)
    record = leader.state.record
    assert (record.mark.is_closed, record.planned_end) == (True, record.mark.term)


def test_a_head_node_learns_of_a_planned_stop_from_a_voter() -> None:
    member = standby(copy_of(5))
    assert not leader_update(RULES, member.state).stopped_on_purpose
    member.hear(C, Report(peer_state(mark=CLOSED_MARK)))
    assert leader_update(RULES, member.state).stopped_on_purpose == 65


@pytest.mark.parametrize(("rules", "left_early"), [(NO_VOTERS, True), (RULES, False)])
def test_a_standby_records_that_it_leaves_early_if_no_voter_can_tell_it_more(rules, left_early):
    member = standby(copy_of(5), rules)
    member.feed(Shutdown("SIGTERM", is_urgent=True))
    assert member.state.record.left_early is left_early


def test_a_standby_leaves_early_also_if_its_leader_is_being_stopped() -> None:
    """That leader may still save, and may boot and lead again before the standby is back."""
    member = Member(NO_VOTERS)
    member.feed(ReplicaChanged(copy_of(5)))
    member.hear(B, Report(peer_state(is_ending=True)))
    member.feed(Shutdown("SIGTERM"))
    assert member.state.record.left_early


def test_the_last_head_node_does_not_leave_early() -> None:
    member = Member(NO_VOTERS)
    member.feed(Shutdown("SIGTERM"))
    assert not member.state.record.left_early


@pytest.mark.parametrize("heard", [{B: False}, {B: True, C: True}])
def test_one_that_left_early_waits_for_one_that_did_not_or_for_all(heard) -> None:
    member = Member(NO_VOTERS, replace(CLEAN, left_early=True))
    for name, left_early in heard.items():
        assert leader_update(NO_VOTERS, member.state).left_early
        member.hear(name, Report(peer_state(left_early=left_early, mark=CLOSED_MARK)))
    assert not leader_update(NO_VOTERS, member.state).left_early
    assert member.state.record.mark == CLOSED_MARK


def wait_for_permit(leader, **of_b) -> None:
    for _ in range(SHORT_FETCH_MS // HEARTBEAT + 2):
        if leader.state.leaving is None:
            leader.feed(Persisted(leader.state.record.serial))
            leader.wait(HEARTBEAT)
            ack(leader, B, **of_b)


@pytest.mark.parametrize(
    ("own", "of_b", "makes_way"),
    [
        (FAR_BEHIND, {"replica": copy_of(5)}, True),
        (replace(FAR_BEHIND, lag_ms=Millis(900)), {"replica": copy_of(5)}, False),
        (FAR_BEHIND, {"replica": copy_of(5), "drained": True}, False),
        (FAR_BEHIND, {"replica": copy_of(2)}, False),
    ],
)
def test_a_leader_that_is_far_behind_gives_way_to_the_newest_copy(own, of_b, makes_way) -> None:
    leader, _ = elected(own)
    wait_for_permit(leader, **of_b)
    leaving = leader.state.leaving
    assert (leaving and (leaving.successor, leaving.cause)) == (
        (B, Cause.UNFIT) if makes_way else None
    )


def test_a_disk_that_is_mounted_over_the_state_moves_the_scheduler() -> None:
    leader = running_leader(copy_of(5), said=copy_of(5))
    assert of_type(leader.feed(ReplicaChanged(ON_OTHER_DISK)), EndLeadership)
    assert leader.state.leaving.successor == B


def test_without_a_standby_that_disk_restarts_the_scheduler_with_a_new_permit() -> None:
    leader = running_leader(copy_of(5), said=copy_of(5))
    ack(leader, B, drained=True)
    assert of_type(leader.feed(ReplicaChanged(ON_OTHER_DISK)), EndRun)
    assert leader.state.leaving is None
