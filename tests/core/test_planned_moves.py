"""No planned move goes to a member where it would do harm, and none goes in circles."""

import pytest

from hadelect.core.effects import Answer, Run
from hadelect.core.election.resign import handover_warning
from hadelect.core.events import (
    Drain,
    Handover,
    MakeWay,
    Persisted,
    ReadinessChanged,
    ReplicaChanged,
    Retry,
    Shutdown,
)
from hadelect.core.frozen import replace
from hadelect.core.messages import AskHandover, Report, Resign
from hadelect.core.queries.fitness import declines
from hadelect.core.queries.ranking import best_successor
from hadelect.core.self_report import peer_state_of
from hadelect.core.vocabulary import ActionKind, Arbitration, Millis, Outcome, Role
from tests.core.member import (
    HEARTBEAT,
    LEASE,
    A,
    B,
    C,
    D,
    Member,
    ack,
    exit_event,
    keep_leading,
    leader_of,
    log_text,
    of_type,
    peer_state,
    rules_of,
    sent,
    stop_event,
)
from tests.core.pool_changes import change_command, leader_with_config
from tests.core.replicating_member import (
    answer_request,
    copy_of,
    leader_in_handover,
    standby,
    stop_of,
)
from tests.support.faults import some_fault

NO_DEVICE = "it has no device for the address"
UNABLE = {"unready": some_fault(NO_DEVICE), "is_unable": True, "declines": True}
TWO_HEADS = rules_of(members=(A, B), witnesses=(C,))


def answer_to(member, command):
    return of_type(member.feed(command), Answer)[0]


def beside_an_unable_member():
    leader = leader_of(TWO_HEADS, B)
    ack(leader, B, **UNABLE)
    return leader


@pytest.mark.parametrize(
    "command",
    [Handover(1, B, "x"), Handover(1, None, "x", force=True), Drain(1, True, "x")],
    ids=["handover", "force", "drain"],
)
def test_a_move_to_an_unable_member_is_refused(command):
    leader = beside_an_unable_member()
    answer = answer_to(leader, command)
    assert not answer.ok
    assert NO_DEVICE in answer.text
    assert leader.state.leaving is None


@pytest.mark.parametrize(
    "command",
    [
        Handover(1, B, "x", even_if_not_ready=True),
        Handover(1, B, "x", force=True, even_if_not_ready=True),
        Shutdown("SIGTERM"),
    ],
    ids=["option", "both options", "SIGTERM"],
)
def test_even_if_not_ready_and_sigterm_move_to_an_unable_member(command):
    leader = beside_an_unable_member()
    leader.feed(command)
    assert [word.successor for word in sent(leader.feed(stop_event(64)), Resign, B)] == [B]


def test_a_member_that_is_only_not_ready_gets_a_warning():
    leader = leader_of(TWO_HEADS, B)
    assert not handover_warning(leader.rules, leader.state, None)
    ack(leader, B, unready=some_fault("its collector is empty"))
    assert "its collector is empty" in handover_warning(leader.rules, leader.state, None)
    assert answer_to(leader, Handover(1, B, "x", dry_run=True)).ok


def test_an_unable_member_comes_after_one_that_is_not_ready():
    leader = leader_of(rules_of(), B, C)
    ack(leader, B, **UNABLE)
    ack(leader, C, unready=some_fault("its collector is empty"))
    assert best_successor(leader.rules, leader.state, leader.now) == C


def test_no_move_begins_while_the_members_change():
    leader = leader_with_config(rules_of(), B, C)
    leader.feed(change_command(leader, A, C))
    assert "another command" in answer_to(leader, Handover(2, B, "x")).text


# --- The successor reports during the move that it cannot take over ---


@pytest.mark.parametrize("says", [UNABLE, {"drained": True}], ids=["unable", "drained"])
def test_another_successor_is_named_if_the_first_one_declines(says):
    leader = leader_of(rules_of(), B, C)
    leader.feed(Handover(1, B, "x"))
    assert f"does not wait for {B}" in log_text(ack(leader, B, **says))
    assert [word.successor for word in sent(leader.feed(stop_event(64)), Resign, C)] == [C]


def test_a_successor_that_falls_silent_has_not_declined():
    leader = leader_of(rules_of(), B, C)
    leader.feed(Handover(1, B, "x"))
    keep_leading(leader, 2 * LEASE, C)
    assert leader.state.leaving.successor == B


def test_without_another_successor_the_leader_is_a_candidate_again():
    leader = leader_of(TWO_HEADS, B)
    leader.feed(Handover(1, B, "x"))
    ack(leader, B, **UNABLE)
    effects = leader.feed(stop_event(64))
    assert [word.successor for word in sent(effects, Resign, B)] == [A]
    (answer,) = of_type(effects, Answer)
    assert (answer.ok, answer.unknown) == (False, True)
    assert NO_DEVICE in answer.text
    assert leader.role() is Role.ELECTION


@pytest.mark.parametrize(("force", "successor"), [(False, A), (True, B)])
def test_a_drain_is_taken_back_unless_it_was_forced(force, successor):
    leader = leader_of(TWO_HEADS, B)
    leader.feed(Drain(1, True, "kernel", force))
    ack(leader, B, **UNABLE)
    effects = leader.feed(stop_event(64))
    assert [word.successor for word in sent(effects, Resign, B)] == [successor]
    assert of_type(effects, Answer)[0].ok == leader.state.record.drained == force


def test_of_two_drains_that_of_the_leader_goes_on():
    leader = leader_of(TWO_HEADS, B)
    leader.feed(Drain(1, True, "kernel"))
    ack(leader, B, drained=True)
    assert of_type(leader.feed(stop_event(64)), Answer)[0].ok


def flushing():
    leader = leader_in_handover()
    assert of_type(leader.feed(stop_of(leader)), Run)[0].action is ActionKind.FLUSH_STATE
    return leader


def test_the_wait_for_the_last_copy_ends_at_once_if_nobody_can_take_it():
    leader = flushing()
    ack(leader, C, fit=False)
    ack(leader, B, **UNABLE, replica=copy_of(5, problem=some_fault("no room")))
    assert leader.role() is Role.ELECTION


def test_a_member_without_the_address_still_gets_the_last_copy():
    leader = flushing()
    ack(leader, C, fit=False)
    effects = ack(leader, B, **UNABLE, replica=copy_of(5))
    assert [run.action for run in of_type(effects, Run)] == [ActionKind.FLUSH_STATE]
    answer_request(leader, Outcome.DONE)
    assert leader.role() is Role.ELECTION


def test_a_move_is_not_turned_to_a_member_that_would_lose_the_last_changes():
    leader = flushing()
    ack(leader, C, replica=copy_of(5, unreachable=((A, "no route"),)))
    effects = ack(leader, B, **UNABLE, replica=copy_of(5, problem=some_fault("no room")))
    assert [word.successor for word in sent(effects, Resign, C)] == [A]


def test_the_primary_waits_for_the_end_of_an_operators_change():
    leader = leader_with_config(replace(rules_of(B), use_primary=True), A, C)
    ack(leader, A)
    leader.feed(change_command(leader, A, B, C, lease_ms=Millis(4000)))
    assert leader.state.leading.change
    leader.hear(A, AskHandover(leader.state.term, "the primary is back"))
    assert leader.state.leaving is None


def test_a_primary_that_declines_stops_the_scheduler_only_once():
    leader = leader_of(replace(rules_of(B), use_primary=True), C)
    asks = AskHandover(leader.state.term, "the primary is back")
    ack(leader, A, **UNABLE)
    leader.hear(A, asks)
    assert leader.state.leaving is None, "its last report counts"
    ack(leader, A)
    leader.hear(A, asks)
    ack(leader, A, **UNABLE)
    assert leader.state.leaving.called_off
    assert leader.state.primary.waits_until == leader.now + 360_000


def test_a_member_declines_for_a_full_disk_but_not_for_a_daemon_that_restarts():
    member = standby(copy_of(5, problem=some_fault("no room")))
    assert declines(member.rules, member.state)
    member.feed(ReplicaChanged(copy_of(5, problem=some_fault("it does not answer")), silent=True))
    assert not declines(member.rules, member.state)
    member.feed(ReadinessChanged(NO_DEVICE, is_unable=True))
    assert declines(member.rules, member.state)


# --- Trouble that shows only on a leader ---


def test_a_leader_that_makes_way_is_not_ready_until_its_cooldown_ends():
    leader = leader_of(TWO_HEADS, B)
    leader.feed(MakeWay(1, B, NO_DEVICE))
    assert not answer_to(leader, MakeWay(2, B, NO_DEVICE)).ok
    leader.feed(stop_event(64))
    says = peer_state_of(leader.rules, leader.state, leader.now)
    assert NO_DEVICE in says.unready.text
    assert (says.fit, says.has_made_way) == (True, True)
    leader.feed(Retry(3, "repaired"))
    says = peer_state_of(leader.rules, leader.state, leader.now)
    assert (says.unready.text, says.has_made_way) == ("", False)


@pytest.mark.parametrize(
    ("to", "says", "refusal"),
    [
        (D, {}, "could not lead"),
        (B, {"unready": some_fault("cooldown")}, "is not ready either"),
        (B, {"has_made_way": True}, "had trouble as leader, too"),
    ],
)
def test_a_move_that_would_not_help_is_not_made(to, says, refusal):
    leader = leader_of(TWO_HEADS, B)
    leader.state = replace(leader.state, fitness=replace(leader.state.fitness, has_made_way=True))
    ack(leader, B, **says)
    assert refusal in answer_to(leader, MakeWay(1, to, NO_DEVICE)).text


def test_a_leader_without_trouble_forgets_that_it_has_made_way():
    """While the trouble lasts, `status` says why the scheduler stays."""
    calm_ms = 2000  # It forgets after half a cooldown without trouble.
    leader = leader_of(replace(TWO_HEADS, unfit_cooldown_ms=Millis(2 * calm_ms)), B)
    leader.state = replace(leader.state, fitness=replace(leader.state.fitness, has_made_way=True))
    leader.feed(ReadinessChanged(NO_DEVICE, is_unable=True))
    keep_leading(leader, calm_ms * 3 // 2, B)
    ack(leader, B, has_made_way=True)
    trouble, advice = peer_state_of(leader.rules, leader.state, leader.now).faults
    assert NO_DEVICE in trouble.text
    assert f"`hadelect retry {B}`" in advice.text
    leader.feed(ReadinessChanged(""))
    keep_leading(leader, calm_ms // 2, B)
    assert leader.state.fitness.has_made_way
    keep_leading(leader, calm_ms, B)
    assert not leader.state.fitness.has_made_way


def test_a_member_in_its_cooldown_is_a_candidate_only_if_nobody_else_can_lead():
    member = leader_of(TWO_HEADS, B)
    member.feed(exit_event(64, exec_failed=True))
    member.feed(stop_event(64))
    for peer, role in ((B, Role.PASSIVE), (C, Role.ELECTION)):
        for _ in range(20):
            member.hear(peer, Report(peer_state(fit=peer == B)))
            member.wait(HEARTBEAT)
        assert member.role() is role


def test_a_primary_that_keeps_failing_waits():
    """The primary forgets its cooldown when it crashes, so its successor counts the failures."""
    member = Member(replace(rules_of(B, Arbitration.NONE, (A, B)), use_primary=True))
    for round_ in range(4):
        member.follow(A, 64 * (2 * round_ + 1))
        effects = ()
        while member.role() is not Role.LEADER:
            effects += member.wait_for_tick() + member.feed(Persisted(member.state.record.serial))
        ack(member, A)
        member.hear(A, AskHandover(member.state.term, "the primary is back"))
        assert (member.state.leaving is None) == (round_ == 3)
        member.feed(stop_event(member.state.term))
    assert f"the primary {A} has failed 3 times" in log_text(effects)
