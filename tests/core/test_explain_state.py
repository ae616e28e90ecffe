"""What `hadelect explain` says about the replicated state."""

from hadelect.core.events import ActionFinished, ControlleeChanged, Handover, ReplicaChanged
from hadelect.core.messages import Report
from hadelect.core.replication.versions import Replica
from hadelect.core.texts.explain import explain
from hadelect.core.texts.sentences import explained
from hadelect.core.vocabulary import ControlleeState, Millis, Outcome
from tests.core.member import A, B, D, Member, leader_of, peer_state, rules_of
from tests.core.replicating_member import RULES, copy_of, elected, running_leader, standby
from tests.support.faults import some_fault


def lines(member: Member) -> list[str]:
    explanation = explain(member.rules, member.state, member.now)
    return [f"{'! ' if line.holds_back else ''}{explained(line)}" for line in explanation]


def test_a_standby_says_how_old_its_copy_is() -> None:
    member = standby(copy_of(5, lag_ms=Millis(2500)))
    assert "its copy of the state is 64.5, 2.5 s behind" in lines(member)
    member.feed(ReplicaChanged(Replica()))
    assert "it has no copy of the state yet" in lines(member)


def test_without_replication_no_copy_is_mentioned() -> None:
    assert not any("state is" in line for line in lines(leader_of(rules_of(), B)))


def test_a_leader_says_what_its_start_waits_for() -> None:
    member, _ = elected(copy_of(5), copy_of(6, ready=False))
    waits = (
        "! NEGOTIATOR does not start yet: waits for version 64.6 from cm2:51450; this head node"
        " has version 64.5"
    )
    assert waits in lines(member)
    assert member.state.gate.run is not None
    member.feed(ActionFinished(member.state.gate.run.id, Outcome.FAILED, "64.6 is out of reach"))
    assert "! NEGOTIATOR does not start yet: 64.6 is out of reach" in lines(member)


def test_a_leader_says_that_its_changes_reach_no_standby() -> None:
    member = running_leader(copy_of(5))
    member.feed(ReplicaChanged(copy_of(5, problem=some_fault("no answer"))))
    assert "! its changes reach no standby: no answer" in lines(member)


def test_a_peers_copy_is_an_obstacle_only_above_the_limit_of_the_lag() -> None:
    late = copy_of(4, lag_ms=Millis(RULES.max_lag_ms + 1000))
    member = running_leader(copy_of(5), said=copy_of(5))
    assert not any(line.startswith(f"! {B}'s copy") for line in lines(member))
    member.hear(B, Report(peer_state(replica=late)))
    behind = (RULES.max_lag_ms + 1000) / 1000
    assert f"! {B}'s copy of the state is 64.4, {behind:.1f} s behind" in lines(member)


def test_a_broken_link_between_replication_daemons_is_named_whichever_side_reports_it() -> None:
    for own, theirs in (((B, "no answer"), ()), ((), (A, "no answer"))):
        member = running_leader(
            copy_of(5), said=copy_of(5, unreachable=(theirs,) if theirs else ())
        )
        member.feed(ReplicaChanged(copy_of(5, unreachable=(own,) if own else ())))
        assert f"! its replication daemon and {B}'s cannot connect: no answer" in lines(member)


def test_a_resigning_leader_says_where_its_last_copy_goes() -> None:
    member = running_leader(copy_of(5), said=copy_of(5))
    member.feed(Handover(1, B, "an upgrade"))
    member.feed(ControlleeChanged(member.state.term, ControlleeState.STOPPED, asked=True))
    assert f"! its last state is on its way to {B} before it resigns" in lines(member)


def test_a_witness_does_not_mention_the_state() -> None:
    assert not any("state" in line for line in lines(Member(rules_of(D, witnesses=(D,)))))
