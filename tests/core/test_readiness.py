"""A member that is not ready is the last candidate, and leads only if no other member can."""

import pytest

from hadelect.core.effects import Answer, Record
from hadelect.core.events import Handover, Persisted, ReadinessChanged
from hadelect.core.frozen import replace
from hadelect.core.messages import AskHandover, PreVote, PreVoteReply, Report
from hadelect.core.queries.ranking import best_successor, seniors_ahead
from hadelect.core.self_report import peer_state_of
from hadelect.core.texts.explain import explain
from hadelect.core.texts.sentences import because
from hadelect.core.vocabulary import Millis, Role, VoteDenial
from tests.core.member import (
    LISTEN_MS,
    REPORT,
    ROUND,
    A,
    B,
    C,
    Member,
    leader_of,
    log_text,
    peer_state,
    rules_of,
    sent,
)
from tests.support.faults import some_fault

EMPTY = "its collector is empty"


def unready(me=A, **options):
    member = Member(replace(rules_of(me), **options))
    effects = member.feed(ReadinessChanged(EMPTY))
    assert f"not ready yet: {EMPTY}" in log_text(effects)
    assert not member.feed(ReadinessChanged(EMPTY)), "it is said once"
    return member


def test_ready_members_are_candidates_before_one_that_is_not_ready():
    member = unready()
    member.hear(B, Report(peer_state()))
    member.hear(C, Report(peer_state(unready=some_fault(EMPTY))))
    assert seniors_ahead(member.rules, member.state, None, member.now) == 1
    assert peer_state_of(member.rules, member.state, member.now).unready.text == EMPTY
    assert "ready to take over" in log_text(member.feed(ReadinessChanged("")))
    assert seniors_ahead(member.rules, member.state, None, member.now) == 0


def test_a_member_that_is_not_ready_does_not_object_to_a_ready_lower_priority():
    member = unready()
    member.hear(B, Report(peer_state()))
    member.wait(LISTEN_MS + ROUND)
    asked = PreVote(Millis(1), None, None, peer_state(Role.ELECTION))
    replies = sent(member.hear(B, asked), PreVoteReply, B)
    assert [reply.refusal for reply in replies] == [None]


@pytest.mark.parametrize(("because", "stands"), [("", False), (EMPTY, True)])
def test_a_new_pool_waits_for_its_first_entry_only_if_that_is_ready(because, stands):
    """B can object to C only once. If B then waited for A, the unready A would be elected."""
    member = Member(rules_of(B))
    member.wait(LISTEN_MS - 1)
    member.hear(A, Report(peer_state(vote_embargoed=True, unready=some_fault(because))))
    member.hear(C, Report(peer_state()))
    effects = member.hear(C, PreVote(Millis(1), None, None, peer_state(Role.ELECTION)))
    assert [reply.refusal for reply in sent(effects, PreVoteReply, C)] == [
        VoteDenial.HIGHER_PRIORITY
    ]
    assert (member.role() is Role.ELECTION) == stands


def test_a_leader_prefers_a_successor_that_is_ready():
    leader = leader_of(rules_of(), B, C)
    leader.hear(B, Report(peer_state(unready=some_fault(EMPTY))))
    assert best_successor(leader.rules, leader.state, leader.now) == C


def test_a_planned_move_goes_past_a_member_that_is_not_ready():
    leader = leader_of(rules_of(), B, C)
    leader.hear(B, Report(peer_state(unready=some_fault(EMPTY))))
    effects = leader.feed(Handover(1, None, "kernel", dry_run=True))
    assert f"would move from {A} to {C}" in [each.text for each in effects if type(each) is Answer]


def test_a_primary_asks_for_its_place_once_it_is_ready():
    member = unready(use_primary=True)
    member.follow(B, 65)
    assert not sent(member.wait(2 * REPORT), AskHandover)
    member.feed(ReadinessChanged(""))
    member.follow(B, 65)
    assert sent(member.wait(REPORT), AskHandover, B)


def test_explain_names_a_member_that_is_not_ready_on_itself_and_on_the_leader():
    member = unready(use_primary=True)
    member.follow(B, 65)
    said = [because(line) for line in explain(member.rules, member.state, member.now)]
    assert f"not ready yet: {EMPTY}; it leads only if no other head node can" in said
    assert f"it is the primary: once it is ready, it asks {B} to hand over" in said
    leader = leader_of(rules_of(), B, C)
    leader.hear(B, Report(peer_state(unready=some_fault(EMPTY))))
    said = [because(line) for line in explain(leader.rules, leader.state, leader.now)]
    assert f"{B} is not ready yet: {EMPTY}; other head nodes are preferred" in said


def test_a_member_that_is_not_ready_leads_if_it_is_alone():
    member = Member(rules_of(members=(A,)), Record(clean=True))
    member.feed(ReadinessChanged(EMPTY))
    member.do_what_is_due()
    member.feed(Persisted(member.state.record.serial))
    assert member.role() is Role.LEADER
    assert not peer_state_of(member.rules, member.state, member.now).unready.text
