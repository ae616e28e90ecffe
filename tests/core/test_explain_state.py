"""What is explained of replicated state: one's own copy, what a start waits for, who is behind."""

from hadelect.core.events import ActionFinished, ControlleeChanged, Handover, ReplicaChanged
from hadelect.core.messages import Report
from hadelect.core.replication.versions import Replica
from hadelect.core.texts.explain import explain
from hadelect.core.texts.sentences import explained
from hadelect.core.vocabulary import ControlleeState, Millis, Outcome
from tests.core.member import A, B, D, Member, leader_of, peer_state, rules_of
from tests.core.test_start_gate import RULES, copy_of, elected, running, standby
from tests.unnamed_faults import unnamed


def lines(member: Member) -> list[str]:
    told = explain(member.rules, member.state, member.now)
    return [f"{'! ' if line.holds_back else ''}{explained(line)}" for line in told]


def test_a_standby_says_how_old_its_copy_is() -> None:
    """Its version and its lag; or that it has none."""
    member = standby(copy_of(5, lag_ms=Millis(2500)))
    assert "its copy of the state is 64.5, 2.5 s behind" in lines(member)
    member.feed(ReplicaChanged(Replica()))
    assert "it has no copy of the state yet" in lines(member)


def test_where_nothing_is_replicated_nothing_is_said() -> None:
    """One's own copy is no subject."""
    assert not any("state is" in line for line in lines(leader_of(rules_of(), B)))


def test_a_leader_says_what_its_start_waits_for() -> None:
    """Whose version; after a failure, why it failed."""
    member, _ = elected(copy_of(5), copy_of(6, ready=False))
    waits = (
        "! NEGOTIATOR does not start yet: waits for version 64.6 from cm2:51450; this head node"
        " has version 64.5"
    )
    assert waits in lines(member)
    assert member.state.gate.run is not None
    member.feed(ActionFinished(member.state.gate.run.id, Outcome.FAILED, "64.6 is out of reach"))
    assert "! NEGOTIATOR does not start yet: 64.6 is out of reach" in lines(member)


def test_a_leader_says_that_its_state_goes_nowhere() -> None:
    """It goes on; its scheduler runs."""
    member = running(copy_of(5))
    member.feed(ReplicaChanged(copy_of(5, problem=unnamed("no answer"))))
    assert "! its changes reach no standby: no answer" in lines(member)


def test_a_peer_that_is_behind_holds_a_planned_move_back() -> None:
    """By more than REPLICATION_MAX_LAG, or without any copy; a fresh one is not named."""
    late = copy_of(4, lag_ms=Millis(RULES.max_lag_ms + 1000))
    member = running(copy_of(5), said=copy_of(5))
    assert not any(line.startswith(f"! {B}'s copy") for line in lines(member))
    member.hear(B, Report(peer_state(replica=late)))
    behind = (RULES.max_lag_ms + 1000) / 1000
    assert f"! {B}'s copy of the state is 64.4, {behind:.1f} s behind" in lines(member)


def test_a_replication_daemon_that_cannot_be_talked_to_is_named() -> None:
    """On either side: nothing is handed over between the two."""
    for own, theirs in (((B, "no answer"), ()), ((), (A, "no answer"))):
        member = running(copy_of(5), said=copy_of(5, unreachable=(theirs,) if theirs else ()))
        member.feed(ReplicaChanged(copy_of(5, unreachable=(own,) if own else ())))
        assert f"! its replication daemon and {B}'s cannot connect: no answer" in lines(member)


def test_the_last_copy_of_a_leader_that_leaves() -> None:
    """Where it goes."""
    member = running(copy_of(5), said=copy_of(5))
    member.feed(Handover(1, B, "an upgrade"))
    member.feed(ControlleeChanged(member.state.term, ControlleeState.STOPPED, asked=True))
    assert f"! its last state is on its way to {B} before it resigns" in lines(member)


def test_a_witness_says_nothing_of_it() -> None:
    """It has none."""
    assert not any("state" in line for line in lines(Member(rules_of(D, witnesses=(D,)))))
