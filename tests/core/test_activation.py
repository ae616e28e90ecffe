"""A member that waits for the cut-over does not lead. One that is deactivated does not vote."""

from hadelect.core.events import ActivationChanged
from hadelect.core.messages import Report
from hadelect.core.reported_fault import texts_of
from hadelect.core.self_report import peer_state_of
from hadelect.core.vocabulary import Role, VoteDenial
from tests.core.member import (
    MANY_LEASES,
    MOMENT,
    A,
    B,
    C,
    Member,
    leader_of,
    log_text,
    peer_state,
    refusals,
    rules_of,
    vote_request,
)

WAITS, DEACTIVATED = ActivationChanged("it waits"), ActivationChanged("it is off", True)


def test_a_candidate_withdraws_and_is_a_candidate_again_when_it_is_activated():
    member = Member(rules_of())
    member.hear(B, Report(peer_state()))
    member.wait_for_role(Role.ELECTION)
    assert "it waits" in log_text(member.feed(WAITS))
    assert not log_text(member.feed(WAITS))
    for _ in range(MANY_LEASES // MOMENT):
        member.wait(MOMENT)
        assert member.role() is Role.PASSIVE
    assert "is activated" in log_text(member.feed(ActivationChanged("")))
    member.wait_for_role(Role.ELECTION)


def test_a_leader_keeps_its_place_until_it_is_stopped():
    leader = leader_of(rules_of(), B)
    leader.feed(DEACTIVATED)
    assert (leader.role(), leader.state.leaving) == (Role.LEADER, None)


def test_only_a_deactivated_voter_refuses():
    answers = []
    for event in (WAITS, DEACTIVATED):
        voter = Member(rules_of(B))
        voter.feed(event)
        answers.append(refusals(voter.hear(A, vote_request(A, 64))))
    assert answers == [[], [VoteDenial.DEACTIVATED]]


def test_a_deactivated_witness_degrades_the_pool():
    rules = rules_of(C, members=(A, B), witnesses=(C,))
    witness = Member(rules)
    witness.feed(DEACTIVATED)
    says = peer_state_of(rules, witness.state, witness.state.now)
    assert texts_of(says.faults) == [f"{C} gives no vote: it is off"]
