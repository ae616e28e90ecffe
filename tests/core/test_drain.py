"""A standby asks the other head nodes before it lets itself be drained."""

from hadelect.core.effects import Answer, Record
from hadelect.core.events import Drain, Shutdown
from hadelect.core.frozen import replace
from hadelect.core.messages import AskState, Report, StateReply
from hadelect.core.self_report import peer_state_of
from hadelect.core.vocabulary import Hold, Millis, Role, Term
from tests.core.member import A, B, C, Member, leader_of, of, peer_state, rules_of, sent
from tests.core.test_pool_config import config_of

DRAIN = Drain(1, drained=True, because="kernel")
LEADS = {"role": Role.LEADER, "term": Term(64), "leader": A}


def asking(*others):
    """B follows A, hears these others, and has been told to drain."""
    member = Member(rules_of(B))
    member.follow(A, 64)
    for name in others:
        member.hear(name, Report(peer_state()))
    told = member.feed(DRAIN)
    assert not of(told, Answer)
    assert [asked.peer_state.drained for asked in sent(told, AskState, A)] == [True]
    return member


def reply(member, name, **says):
    return of(member.hear(name, StateReply(member.now, peer_state(**says))), Answer)


def test_it_is_drained_when_the_leader_stays():
    member = asking()
    assert reply(member, A, **LEADS)[0].ok
    assert member.state.record.drained


def test_it_refuses_when_the_leader_is_being_drained_too():
    member = asking()
    (answer,) = reply(member, A, **LEADS, drained=True)
    assert not answer.ok
    assert f"no other head node could lead (drained, stopping or in trouble: {A})" in answer.text
    assert not peer_state_of(member.rules, member.state, member.now).drained


def test_a_third_head_that_could_lead_is_enough():
    member = asking(C)
    assert not reply(member, A, **LEADS, drained=True), "it waits for all answers"
    assert reply(member, C)[0].ok


def test_an_answer_to_an_earlier_question_decides_nothing():
    member = asking()
    assert not of(member.hear(A, StateReply(Millis(99), peer_state(**LEADS))), Answer)


def test_a_member_of_an_earlier_release_never_answers():
    """The drain is decided after one lease, or when the member is stopped."""
    assert of(asking().wait(3000), Answer)[0].ok
    assert of(asking().feed(Shutdown("SIGTERM")), Answer)[0].ok


def test_a_second_order_meanwhile_is_refused():
    (answer,) = of(asking().feed(Drain(2, drained=False, because="oops")), Answer)
    assert (answer.id, answer.ok) == (2, False)


def test_the_question_is_answered_with_the_present_state():
    member = asking()
    (answer,) = sent(member.hear(C, AskState(Millis(7), peer_state())), StateReply, C)
    assert (answer.round, answer.peer_state.drained) == (7, True)


def test_a_leader_that_only_others_hear_is_enough():
    member = Member(rules_of(B))
    member.follow(A, 64)
    follows = {"term": Term(64), "leader": A, "known_term": Term(64), "drained": True}
    for _ in range(20):
        member.wait(500)
        member.hear(C, Report(peer_state(**follows)))
    member.feed(DRAIN)
    assert reply(member, C, **follows)[0].ok


def test_the_holder_of_a_pause_is_not_drained_before_it_leads():
    config = config_of(A, B, C)
    held = replace(config, now=replace(config.now, hold=Hold(B, True, "maintenance", 0, 0)))
    (answer,) = of(Member(rules_of(B), Record(config=held), ready=False).feed(DRAIN), Answer)
    assert not answer.ok
    assert "hadelect resume" in answer.text


def test_it_refuses_while_the_leader_is_being_stopped():
    leader = leader_of(rules_of(members=(A, B)), B)
    leader.feed(Shutdown("SIGTERM"))
    member = asking()
    says = peer_state_of(leader.rules, leader.state, leader.now)
    assert not of(member.hear(A, StateReply(member.now, says)), Answer)[0].ok
