"""What a leader waits for when the daemons around it are stopped."""

import pytest

from hadelect.core.effects import EndLeadership
from hadelect.core.events import ControlleeChanged, Handover, Shutdown
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import replace
from hadelect.core.messages import Goodbye, Report
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.scheduler import planned_stop
from hadelect.core.vocabulary import Arbitration, ControlleeState, Millis
from tests.core.member import (
    LEASE,
    MANY_LEASES,
    MARGIN,
    A,
    B,
    C,
    ack,
    leader_of,
    log_text,
    of_type,
    peer_state,
    rules_of,
)
from tests.core.replicating_member import copy_of, elected, permit_start


def test_only_a_leader_that_leaves_needs_a_replication_daemon() -> None:
    leader = leader_of(rules_of(), B)
    assert not planned_stop.needs_daemon(leader.state)
    leader.feed(Shutdown("SIGTERM"))
    assert planned_stop.needs_daemon(leader.state)


def test_the_last_copy_waits_only_for_a_head_node_that_may_be_restarting() -> None:
    """The witness C is reachable all the time, but takes no copy."""
    rules = rules_of(members=(A, B), witnesses=(C,))
    leader = leader_of(rules, B, C)
    assert planned_stop.patience_ms(rules, leader.state) == 10_000
    leader.hear(B, Goodbye("clean stop"))
    patiences = []
    for _ in range(12):
        leader.wait(planned_stop.RESTART_MS // 10)
        ack(leader, C)
        patiences.append(planned_stop.patience_ms(rules, leader.state))
    assert (patiences[3], patiences[11]) == (6_000, 0)


def test_a_leader_whose_voters_were_stopped_stops_its_scheduler_in_order() -> None:
    """The stop begins at once, so that the scheduler can save its state before the deadline."""
    leader = leader_of(rules_of(), B, C)
    ack(leader, C)
    assert not of_type(leader.hear(B, Goodbye("clean stop")), EndLeadership)
    effects = leader.hear(C, Goodbye("clean stop"))
    assert [stop.kill for stop in of_type(effects, EndLeadership)] == [False]
    assert "so many members were stopped" in log_text(effects)


def test_voters_that_are_only_silent_leave_the_scheduler_its_whole_lease() -> None:
    leader = leader_of(rules_of(), B, C)
    ack(leader, B)
    assert not of_type(leader.wait(LEASE - MARGIN - 1), EndLeadership)


def test_in_mode_none_a_leader_needs_no_voter() -> None:
    rules = rules_of(arbitration=Arbitration.NONE)
    leader = leader_of(rules, B, C)
    for voter in (B, C):
        leader.hear(voter, Goodbye("clean stop"))
    assert not of_type(leader.wait(MANY_LEASES), EndLeadership)
    assert not planned_stop.lacks_majority(rules, leader.state)


BEHIND = copy_of(3, lag_ms=Millis(60_000))
STARTS = replace(BEHIND, problem=ReportedFault(FaultName.MEMBER_STARTING, "it starts"))
BROKEN = replace(BEHIND, problem=ReportedFault(FaultName.COPY_NOT_UPDATED, "its disk is full"))


def running_leader(of_b, of_c=None):
    leader, _ = elected(copy_of(5))
    permit_start(leader)
    leader.feed(ControlleeChanged(leader.state.term, ControlleeState.RUNNING, pid=7))
    for name, copy in ((B, of_b), (C, of_c)):
        is_fit = copy is not None and not copy.problem
        leader.hear(name, Report(peer_state(replica=copy, fit=is_fit)))
    return leader


@pytest.mark.parametrize(
    ("of_b", "of_c", "awaited"),
    [
        (BEHIND, None, B),
        (STARTS, None, B),
        (copy_of(5), BEHIND, None),
        (STARTS, copy_of(5), None),
        (BROKEN, None, None),
        (replace(BEHIND, unreachable=((A, "a firewall"),)), None, None),
    ],
)
def test_a_planned_stop_awaits_only_a_standby_that_can_catch_up(of_b, of_c, awaited) -> None:
    leader = running_leader(of_b, of_c)
    assert planned_stop.standby_to_await(leader.rules, leader.state) is None
    leader.feed(Shutdown("SIGTERM"))
    assert planned_stop.standby_to_await(leader.rules, leader.state) == awaited


def test_a_forced_handover_awaits_nobody() -> None:
    leader = running_leader(BEHIND)
    leader.feed(Handover(1, B, "why", force=True))
    assert leader.state.leaving is not None
    assert planned_stop.standby_to_await(leader.rules, leader.state) is None
