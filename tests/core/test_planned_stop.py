"""What a leader waits for when the daemons around it are stopped."""

from hadelect.core import planned_stop
from hadelect.core.effects import EndLeadership
from hadelect.core.events import Shutdown
from hadelect.core.messages import Goodbye
from hadelect.core.vocabulary import Arbitration, Millis
from tests.core.member import A, B, C, ack, leader_of, of, reasons, rules_of


def test_only_a_leader_that_leaves_needs_a_replication_daemon() -> None:
    leader = leader_of(rules_of(), B)
    assert not planned_stop.needs_daemon(leader.state)
    leader.feed(Shutdown("SIGTERM"))
    assert planned_stop.needs_daemon(leader.state)


def test_the_last_copy_waits_only_for_a_head_node_that_may_be_restarting() -> None:
    """The witness C is there all the time, and does not count."""
    rules = rules_of(members=(A, B), witnesses=(C,))
    leader = leader_of(rules, B, C)
    assert planned_stop.patience_ms(rules, leader.state) == 10_000
    leader.hear(B, Goodbye("clean stop"))
    patiences = []
    for _ in range(12):
        leader.wait(1_000)
        ack(leader, C)
        patiences.append(planned_stop.patience_ms(rules, leader.state))
    assert (patiences[3], patiences[11]) == (6_000, 0)


def test_a_leader_whose_voters_were_stopped_stops_its_scheduler_in_order() -> None:
    """It does so early enough for the scheduler to save its state before the deadline."""
    leader = leader_of(rules_of(), B, C)
    for voter in (B, C):
        ack(leader, voter)
        leader.hear(voter, Goodbye("clean stop"))
    assert not of(leader.wait(500), EndLeadership)
    told = leader.wait(1_000)
    assert [stop.kill for stop in of(told, EndLeadership)] == [False]
    assert "so many members were stopped" in reasons(told)


def test_a_voter_that_is_back_at_once_saves_the_scheduler() -> None:
    leader = leader_of(rules_of(), B, C)
    for voter in (B, C):
        ack(leader, voter)
        leader.hear(voter, Goodbye("clean stop"))
    for _ in range(10):
        assert not of(leader.wait(500), EndLeadership)
        ack(leader, B)


def test_voters_that_are_only_silent_leave_the_scheduler_its_whole_lease() -> None:
    leader = leader_of(rules_of(), B, C)
    ack(leader, B)
    assert not of(leader.wait(Millis(2_400)), EndLeadership)


def test_in_mode_none_a_leader_needs_no_voter() -> None:
    rules = rules_of(arbitration=Arbitration.NONE)
    leader = leader_of(rules, B, C)
    for voter in (B, C):
        leader.hear(voter, Goodbye("clean stop"))
    assert not of(leader.wait(10_000), EndLeadership)
    assert not planned_stop.lacks_majority(rules, leader.state)
