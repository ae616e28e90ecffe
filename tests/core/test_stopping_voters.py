"""A voter that is being stopped asks its leader first."""

import pytest

from hadelect.core.effects import EndLeadership
from hadelect.core.events import Shutdown
from hadelect.core.frozen import replace
from hadelect.core.messages import AskState, Goodbye, Resign, StateReply
from hadelect.core.queries.stopping_voters import is_deserted, retains_voters
from hadelect.core.scheduler import planned_stop
from hadelect.core.vocabulary import Arbitration, Hold, Millis, Role, Term
from tests.core.member import (
    HEARTBEAT,
    LEASE,
    A,
    B,
    C,
    Member,
    ack,
    leader_of,
    log_text,
    of_type,
    peer_state,
    proof_of,
    rules_of,
    say_alive,
    sent,
    vote_request,
)

TERM = Term(65)


def stopping_standby(rules=None):
    member = Member(rules or rules_of())
    member.follow(B, TERM)
    return member, member.feed(Shutdown("SIGTERM"))


def reply(member, question, *, retains, sender=B):
    says = peer_state(Role.LEADER, term=TERM, leader=B, retains_voters=retains)
    return member.hear(sender, StateReply(question, says))


def ask(leader, name):
    """Let `name` ask whether it may leave, and return the effects."""
    says = peer_state(term=leader.state.term, leader=A, is_ending=True)
    return leader.hear(name, AskState(Millis(7), says))


def is_retained(effects) -> bool:
    (answer,) = sent(effects, StateReply)
    return answer.peer_state.retains_voters


def healthy_leader():
    leader = leader_of(rules_of(), B, C)
    ack(leader, B)
    ack(leader, C)
    return leader


def test_a_voter_leaves_as_soon_as_the_leader_releases_it() -> None:
    member, effects = stopping_standby()
    (question,) = sent(effects, AskState, B)
    assert question.peer_state.is_ending
    assert not sent(effects, Goodbye)
    assert sent(reply(member, question.round, retains=False), Goodbye, B)


def test_only_the_leaders_answer_to_this_stop_releases_a_voter() -> None:
    member, _ = stopping_standby()
    assert not sent(member.hear(B, say_alive(B, TERM)), Goodbye)
    assert not sent(reply(member, Millis(member.now - 1), retains=False), Goodbye)
    assert not sent(reply(member, member.now, retains=False, sender=C), Goodbye)


def test_a_lost_question_is_repeated() -> None:
    member, _ = stopping_standby()
    assert sent(member.wait(LEASE - 1), AskState, B)


def test_a_retained_voter_stays_for_many_leases_until_the_leader_resigns() -> None:
    member, _ = stopping_standby()
    assert "still needs its vote" in log_text(reply(member, member.now, retains=True))
    assert not log_text(reply(member, member.now, retains=True))
    for _ in range(10 * LEASE // HEARTBEAT):
        effects = member.hear(B, say_alive(B, TERM, retains_voters=True))
        assert not sent(effects + member.wait(HEARTBEAT), Goodbye)
    assert sent(member.hear(B, Resign(proof_of(B, TERM), None, "stopped")), Goodbye, C)


def test_a_voter_waits_only_one_lease_for_a_silent_leader() -> None:
    member, _ = stopping_standby()
    assert sent(member.wait(2 * LEASE), Goodbye, C)


def test_a_voter_does_not_wait_for_a_leader_that_has_left() -> None:
    member, _ = stopping_standby()
    assert sent(member.hear(B, Goodbye("clean stop")), Goodbye, C)


def test_a_voter_whose_time_is_up_leaves_cleanly() -> None:
    member, _ = stopping_standby()
    reply(member, member.now, retains=True)
    assert sent(member.feed(Shutdown("too late", is_urgent=True)), Goodbye, B)


def test_a_voter_does_not_wait_for_a_candidate() -> None:
    member = Member(rules_of())
    member.hear(B, vote_request(B, TERM))
    assert sent(member.feed(Shutdown("SIGTERM")), Goodbye)


def test_in_mode_none_nobody_is_asked() -> None:
    _, effects = stopping_standby(rules_of(arbitration=Arbitration.NONE))
    assert sent(effects, Goodbye, B)


def test_the_first_voter_may_leave_and_the_second_waits_for_a_clean_stop() -> None:
    leader = healthy_leader()
    first, second = ask(leader, B), ask(leader, C)
    assert (is_retained(first), is_retained(second)) == (False, True)
    assert not of_type(first, EndLeadership)
    assert [stop.kill for stop in of_type(second, EndLeadership)] == [False]
    assert planned_stop.lacks_majority(leader.rules, leader.state)


def test_a_voter_waits_for_one_that_has_just_booted_and_the_scheduler_runs_on() -> None:
    leader = healthy_leader()
    ack(leader, C, vote_embargoed=True)
    effects = ask(leader, B)
    assert is_retained(effects)
    assert not of_type(effects, EndLeadership)
    ack(leader, C)
    assert not is_retained(ask(leader, B))


def test_a_voter_that_is_dead_does_not_count_as_remaining() -> None:
    leader = healthy_leader()
    for _ in range(2 * LEASE // HEARTBEAT):
        leader.wait(HEARTBEAT)
        ack(leader, B)
    assert [stop.kill for stop in of_type(ask(leader, B), EndLeadership)] == [False]


@pytest.mark.parametrize("is_pause", [True, False])
def test_a_pause_or_disable_releases_every_voter(is_pause) -> None:
    leader = healthy_leader()
    ask(leader, B)
    ask(leader, C)
    held = replace(leader.rules, hold=Hold(A, is_pause=is_pause, because="work", since=0))
    assert not retains_voters(held, leader.state, leader.now)
    assert not is_deserted(held, leader.state)
