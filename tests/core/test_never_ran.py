"""A leader that cannot execute its scheduler has written nothing, and replaces no newer state."""

import pytest

from hadelect.core.effects import ChangeTerm, EndLeadership, Run, Start
from hadelect.core.events import ControlleeChanged, Restart
from hadelect.core.frozen import replace
from hadelect.core.messages import Report
from hadelect.core.scheduler.start_gate import leader_update
from hadelect.core.vocabulary import Arbitration, ControlleeState, Role
from tests.core.member import B, C, of_type, peer_state, rules_of
from tests.core.replicating_member import (
    DONE,
    FLUSH,
    answer_request,
    copy_of,
    elected,
    exit_of,
    only_run,
    permit_start,
    stop_of,
    store_record,
)

MODE_NONE = replace(rules_of(arbitration=Arbitration.NONE), replicates=True)
NEWS = peer_state(replica=copy_of(9))


def fail_to_execute(member):
    return member.feed(replace(exit_of(member), exec_failed=True))


def leader_that_starts():
    member, _ = elected(copy_of(5), rules=MODE_NONE)
    assert of_type(permit_start(member), Start)
    return member


def leader_in_backoff():
    """Return a leader that waits for its second attempt, because nobody else could lead."""
    member = leader_that_starts()
    for peer in (B, C):
        member.hear(peer, Report(peer_state(fit=False)))
    fail_to_execute(member)
    assert member.state.restart_at is not None
    return member


def leader_that_asks_again():
    member = leader_in_backoff()
    member.wait(member.state.restart_at - member.now)
    assert member.state.gate.run is not None
    return member


def leader_that_starts_again():
    member = leader_that_asks_again()
    assert of_type(answer_request(member, DONE, ""), Start)
    return member


def assert_makes_way(member, effects):
    effects += store_record(member)
    assert of_type(effects, EndLeadership)
    assert not leader_update(member.rules, member.state).started
    effects += member.feed(stop_of(member))
    assert not of_type(effects, (Run, Start, ChangeTerm))
    assert member.state.role is Role.PASSIVE


@pytest.mark.parametrize("leader", [leader_in_backoff, leader_that_asks_again])
def test_it_makes_way_at_once_between_two_attempts(leader):
    member = leader()
    assert_makes_way(member, member.hear(B, Report(NEWS)))


@pytest.mark.parametrize("leader", [leader_that_starts, leader_that_starts_again])
def test_it_makes_way_when_an_attempt_fails_just_after_the_news(leader):
    member = leader()
    effects = member.hear(B, Report(NEWS)) + store_record(member)
    assert not of_type(effects, EndLeadership)
    assert_makes_way(member, effects + fail_to_execute(member))


def test_it_does_not_make_way_while_an_operator_restores_the_state():
    member = leader_in_backoff()
    member.feed(Restart(1, "a restore", stop_only=True))
    effects = member.hear(B, Report(NEWS)) + store_record(member)
    assert not of_type(effects, (EndLeadership, ChangeTerm))
    assert_makes_way(member, member.feed(Restart(2, "a restore")) + member.do_what_is_due())


@pytest.mark.parametrize("leader", [leader_that_starts, leader_that_starts_again])
def test_its_daemon_learns_when_the_program_was_executed(leader):
    member = leader()
    assert leader_update(member.rules, member.state).has_only_tried
    member.feed(ControlleeChanged(member.state.term, ControlleeState.RUNNING, pid=7))
    assert not leader_update(member.rules, member.state).has_only_tried


def test_a_scheduler_that_has_run_before_gets_its_last_writes_copied():
    member = leader_that_starts_again()
    member.feed(ControlleeChanged(member.state.term, ControlleeState.RUNNING, pid=7))
    member.feed(exit_of(member))
    member.wait_until(lambda: member.state.gate.run, within_ms=60_000)
    assert of_type(answer_request(member, DONE, ""), Start)
    member.hear(B, Report(replace(NEWS, fit=True)))
    assert of_type(fail_to_execute(member), EndLeadership)
    assert only_run(member.feed(stop_of(member))).action is FLUSH
