"""A standby asks the other head nodes before it lets itself be drained."""

from hadelect.core.effects import Answer, Record
from hadelect.core.events import Drain, Shutdown
from hadelect.core.frozen import replace
from hadelect.core.messages import AskState, Report, StateReply
from hadelect.core.self_report import peer_state_of
from hadelect.core.vocabulary import Hold, Millis, Role, Term
from tests.core.member import (
    HEARTBEAT,
    LEASE,
    A,
    B,
    C,
    Member,
    leader_of,
    of_type,
    peer_state,
    rules_of,
    sent,
)
from tests.core.pool_changes import config_of

DRAIN = Drain(1, drained=True, because="kernel")
LEADS = {"role": Role.LEADER, "term": Term(64), "leader": A}


def draining_standby(*others):
    """Return B after the order to drain. It follows A, and also reaches these others."""
    member = Member(rules_of(B))
    member.follow(A, 64)
    for name in others:
        member.hear(name, Report(peer_state()))
    effects = member.feed(DRAIN)
    assert not of_type(effects, Answer)
    assert [asked.peer_state.drained for asked in sent(effects, AskState, A)] == [True]
    return member


def reply(member, name, **says):
    return of_type(member.hear(name, StateReply(member.now, peer_state(**says))), Answer)


def test_a_standby_is_drained_if_the_leader_stays():
    member = draining_standby()
    assert reply(member, A, **LEADS)[0].ok
    assert member.state.record.drained


def test_a_drain_is_refused_if_the_leader_is_being_drained_too():
    member = draining_standby()
    (answer,) = reply(member, A, **LEADS, drained=True)
    assert not answer.ok
    assert f"no other head node could lead (drained, stopping or in trouble: {A})" in answer.text
    assert not peer_state_of(member.rules, member.state, member.now).drained


def test_a_third_head_that_could_lead_is_enough():
    member = draining_standby(C)
    assert not reply(member, A, **LEADS, drained=True), "it waits for all answers"
    assert reply(member, C)[0].ok


def test_an_answer_to_an_earlier_question_decides_nothing():
    member = draining_standby()
    assert not of_type(member.hear(A, StateReply(Millis(99), peer_state(**LEADS))), Answer)


def test_an_unanswered_drain_succeeds_after_a_lease_or_at_a_shutdown():
    """A member of an earlier release never answers AskState."""
    assert of_type(draining_standby().wait(LEASE), Answer)[0].ok
    assert of_type(draining_standby().feed(Shutdown("SIGTERM")), Answer)[0].ok


def test_a_second_order_meanwhile_is_refused():
    (answer,) = of_type(draining_standby().feed(Drain(2, drained=False, because="oops")), Answer)
    assert (answer.id, answer.ok) == (2, False)


def test_a_standby_reports_a_pending_drain_to_a_peer_that_asks():
    member = draining_standby()
    (answer,) = sent(member.hear(C, AskState(Millis(7), peer_state())), StateReply, C)
    assert (answer.round, answer.peer_state.drained) == (7, True)


def test_a_leader_that_only_others_hear_is_enough():
    member = Member(rules_of(B))
    member.follow(A, 64)
    follows = {"term": Term(64), "leader": A, "known_term": Term(64), "drained": True}
    for _ in range(20):
        member.wait(HEARTBEAT)
        member.hear(C, Report(peer_state(**follows)))
    member.feed(DRAIN)
    assert reply(member, C, **follows)[0].ok


def test_the_holder_of_a_pause_is_not_drained_before_it_leads():
    config = config_of(A, B, C)
    held = replace(config, now=replace(config.now, hold=Hold(B, True, "maintenance", 0, 0)))
    (answer,) = of_type(Member(rules_of(B), Record(config=held), ready=False).feed(DRAIN), Answer)
    assert not answer.ok
    assert "hadelect resume" in answer.text


def test_a_drain_is_refused_while_the_leader_is_being_stopped():
    leader = leader_of(rules_of(members=(A, B)), B)
    leader.feed(Shutdown("SIGTERM"))
    member = draining_standby()
    says = peer_state_of(leader.rules, leader.state, leader.now)
    assert not of_type(member.hear(A, StateReply(member.now, says)), Answer)[0].ok
