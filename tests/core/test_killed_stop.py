"""A planned stop that ends in a kill is reported as a killed stop. No other kill is."""

import pytest

from hadelect.core.effects import Emit
from hadelect.core.events import KilledStopFound, Persisted, Restart, Shutdown
from hadelect.core.frozen import replace
from hadelect.core.messages import Alive, KilledStop, Report, Resign, Vote
from hadelect.core.self_report import peer_state_of
from hadelect.core.texts.explain import explain
from hadelect.core.texts.log_events import Kind
from hadelect.core.texts.sentences import explained, happening
from hadelect.core.vocabulary import MAX_TERM, ControlleeState, Term
from tests.core.leader_with_hooks import report_scheduler, running_with
from tests.core.member import (
    LEASE,
    SECRETS,
    A,
    B,
    C,
    Member,
    of_type,
    peer_state,
    proof_of,
    rules_of,
    sent,
)

STOP = KilledStop(B, Term(65), "T1", "SIGKILL", resigns=True)


def end_scheduler(member, killed="SIGKILL", *, asked=True):
    secret = SECRETS[A] if asked else ""
    facts = {"asked": asked, "secret": secret, "killed": killed, "since": "T1"}
    return report_scheduler(member, ControlleeState.STOPPED, **facts)


def kills_in(effects):
    return [one for one in of_type(effects, Emit) if one.event.kind is Kind.STOP_KILLED]


def test_the_peers_learn_of_a_killed_stop_before_the_leader_exits():
    leader = running_with()
    leader.feed(Shutdown("SIGTERM"))
    effects = end_scheduler(leader)
    (emit,) = kills_in(effects)
    assert emit.warning
    assert sent(effects, Alive)[0].peer_state.killed_stop == replace(STOP, member=A, term=Term(64))
    assert sent(effects, Resign)[0].because == f"{emit.because}; SIGTERM"


def test_a_restart_that_ends_in_a_kill_is_a_killed_stop():
    leader = running_with()
    leader.feed(Restart(1, "why"))
    assert kills_in(end_scheduler(leader, asked=False))
    assert not leader.state.killed_stop.resigns


@pytest.mark.parametrize("was_stopping", [True, False])
def test_a_kill_at_the_end_of_the_lease_is_a_killed_stop_only_during_a_stop(was_stopping):
    leader = running_with()
    if was_stopping:
        leader.feed(Restart(1, "why"))
    leader.stall(LEASE + 1)
    assert leader.state.leading is None
    assert len(kills_in(end_scheduler(leader))) == was_stopping
    assert not kills_in(end_scheduler(leader))


def test_an_orderly_stop_and_a_crash_are_no_killed_stops():
    leader = running_with()
    assert not kills_in(end_scheduler(leader, asked=False))
    leader.feed(Shutdown("SIGTERM"))
    assert not kills_in(end_scheduler(leader, killed=""))
    assert leader.state.killed_stop is None


def test_a_member_passes_on_the_newest_plausible_killed_stop():
    member, newest = Member(rules_of()), replace(STOP, at="T2")
    member.feed(KilledStopFound(STOP))
    assert "term 65" in happening(KilledStopFound(STOP))
    for stop in (newest, None, STOP, replace(STOP, term=MAX_TERM)):
        member.hear(C, Report(peer_state(killed_stop=stop)))
    assert peer_state_of(member.rules, member.state, member.now).killed_stop == newest


@pytest.mark.parametrize(
    ("stop", "is_named"),
    [
        (STOP, True),
        (replace(STOP, resigns=False), False),
        (replace(STOP, term=Term(1)), False),
        (replace(STOP, member=C), False),
    ],
)
def test_the_successor_explains_only_the_stop_that_it_follows(stop, is_named):
    member = Member(rules_of())
    member.follow(B, 65)
    member.hear(C, Report(peer_state(killed_stop=stop)))
    member.hear(B, Resign(proof_of(B, 65), A, "why", planned=True))
    candidacy = member.state.candidacy
    member.hear(C, Vote(candidacy.term, candidacy.since))
    member.feed(Persisted(member.state.record.serial))
    headline = explained(explain(member.rules, member.state, member.now)[0])
    assert "left as planned" in headline
    assert ("was killed" in headline) == is_named
