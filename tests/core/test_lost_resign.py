"""Nobody waits for a lease that the old leader knows to be over."""

import pytest

from hadelect.core.frozen import replace
from hadelect.core.messages import Hello, PreVote, Report, Resign, VoteRequest
from hadelect.core.vocabulary import Role
from tests.core.member import (
    LEASE,
    ROUND,
    A,
    B,
    C,
    Member,
    leader_of,
    peer_state,
    proof_of,
    rules_of,
    sent,
    stop_event,
    vote_request,
)

HELLO = Hello(rules_of().identity, "1", "its life")


@pytest.fixture
def former():
    """A leader whose lease has run out. The end of its scheduler is not verified yet."""
    member = leader_of(rules_of(A), B, C)
    member.wait(LEASE)
    assert member.role() is Role.PASSIVE
    return member


def test_the_resign_is_repeated_on_a_new_connection_for_one_lease(former):
    (first,) = sent(former.feed(stop_event(64)), Resign, B)
    former.wait(LEASE - 1)
    assert sent(former.hear(B, HELLO), Resign) == [first]
    former.wait(1)
    assert not sent(former.hear(B, HELLO), Resign)


def test_the_resign_is_not_repeated_once_another_member_leads(former):
    former.feed(stop_event(64))
    former.follow(B, 65)
    assert not sent(former.hear(C, HELLO), Resign)


def test_the_successor_records_when_the_old_scheduler_ended():
    standby = Member(rules_of(B))
    standby.follow(A, 64)
    standby.hear(A, Resign(proof_of(A, 64), B, "an upgrade", planned=True, ended_ms=700))
    assert ("ended_ms", 700) in standby.state.candidacy.reason.fields


def test_no_wait_is_shortened_before_the_schedulers_end_is_verified(former):
    assert not sent(former.hear(B, HELLO), Resign)
    assert not sent(former.wait(2 * ROUND), PreVote)


def test_the_old_leader_stands_one_round_after_it_hears_a_majority(former):
    former.feed(stop_event(64))
    assert not sent(former.wait(2 * ROUND), PreVote)
    former.hear(B, Report(peer_state()))
    assert not sent(former.wait(ROUND - 1), PreVote)
    assert sent(former.wait(1), PreVote)


def test_the_old_leader_does_not_stand_against_a_candidate_that_has_its_vote(former):
    former.feed(stop_event(64))
    former.hear(B, vote_request(B, 65))
    assert not sent(former.wait(2 * ROUND), PreVote)


def test_a_standby_that_was_cut_off_lets_the_old_leader_with_its_newer_state_go_first():
    standby = Member(replace(rules_of(B), replicates=True))
    standby.follow(A, 64)
    standby.wait(LEASE - 1)
    effects = standby.hear(A, Resign(proof_of(A, 64), None, "its scheduler has ended"))
    assert not sent(effects, VoteRequest)
    assert standby.state.stand_at == standby.now + LEASE // 3
