"""A member whose scheduler may not use the replicated state takes no part in a planned move."""

from hadelect.core.events import Drain, Handover, ReplicaChanged, Shutdown
from hadelect.core.frozen import replace
from hadelect.core.messages import AskHandover, Report
from hadelect.core.queries.ranking import seniors_ahead
from hadelect.core.replication.events import Warned
from hadelect.core.reported_fault import texts_of
from hadelect.core.scheduler.start_gate import successor
from hadelect.core.self_report import peer_state_of
from hadelect.core.texts.explain import explain
from hadelect.core.texts.sentences import because
from hadelect.core.vocabulary import ControlleeState
from tests.core.member import REPORT, B, C, Member, peer_state, sent
from tests.core.replicating_member import RULES, copy_of, refusal, running_leader, standby
from tests.core.replication.scenarios import stopped_pool
from tests.support.faults import some_fault

WHY = "/jail is a bind mount"
HINDERED = copy_of(5, warnings=(some_fault(WHY),), hindrance=WHY)
PRIMARY = replace(RULES, use_primary=True)
MOVES = (Handover(1, B, "upgrade"), Handover(1, None, "upgrade"), Drain(1, True, "upgrade"))


def explained(member: Member) -> str:
    return "\n".join(because(line) for line in explain(member.rules, member.state, member.now))


def test_the_first_text_of_a_warning_that_hinders_is_reported() -> None:
    """The warning hinders a planned move even while it is not shown. The copy stays ready."""
    daemon, *_ = stopped_pool().daemons.values()
    daemon.feed(Warned.about("saved", ("a copy",)))
    assert daemon.replica.hindrance == ""
    daemon.feed(Warned.about("view", (WHY, "more"), hinders=True, shown=False))
    assert daemon.replica.hindrance == WHY
    assert texts_of(daemon.replica.warnings) == ["a copy"]
    daemon.feed(Warned.about("view", (WHY, "more"), hinders=True))
    assert daemon.replica.hindrance == WHY
    assert texts_of(daemon.replica.warnings) == ["a copy", WHY, "more"]
    assert daemon.replica.ready
    daemon.feed(Warned.about("view", (), hinders=True))
    assert daemon.replica.hindrance == ""
    assert texts_of(daemon.replica.warnings) == ["a copy"]


def test_a_move_from_a_hindered_leader_needs_force() -> None:
    member = running_leader(HINDERED, said=copy_of(5))
    for move in MOVES:
        assert f"could not be handed over: {WHY}; --force" in refusal(member, move)
    member.feed(Handover(1, B, "upgrade", force=True))
    assert member.state.leaving is not None


def test_a_move_to_a_hindered_standby_needs_force() -> None:
    member = running_leader(copy_of(5), said=HINDERED)
    for move in MOVES:
        assert f"{B} may not start on the state: {WHY}; --force" in refusal(member, move)
    member.feed(Handover(1, B, "upgrade", force=True))
    assert member.state.leaving is not None


def test_sigterm_is_not_refused() -> None:
    member = running_leader(HINDERED, said=HINDERED)
    member.feed(Shutdown("SIGTERM"))
    assert member.state.leaving is not None
    assert member.state.leaving.successor == B


def test_a_move_goes_past_a_hindered_standby() -> None:
    hindered, member = standby(HINDERED), running_leader(copy_of(5))
    says = peer_state_of(hindered.rules, hindered.state, hindered.now).unready.text
    member.hear(B, Report(peer_state(replica=HINDERED, unready=some_fault(says))))
    member.hear(C, Report(peer_state(replica=copy_of(5))))
    assert successor(member.rules, member.state) == C


def test_a_hindered_member_is_the_last_candidate_and_says_so() -> None:
    member = standby(copy_of(5))
    member.hear(C, Report(peer_state(replica=copy_of(5))))
    assert seniors_ahead(member.rules, member.state, B, member.now) == 0
    member.feed(ReplicaChanged(HINDERED))
    assert seniors_ahead(member.rules, member.state, B, member.now) == 1
    assert "a warning about its state; it leads only if no other head node can" in explained(member)


def test_a_hindered_member_leads_if_nobody_else_can() -> None:
    assert running_leader(HINDERED).state.controllee.state is ControlleeState.RUNNING


def test_a_hindered_primary_does_not_ask_for_its_place() -> None:
    member = standby(HINDERED, PRIMARY)
    assert not sent(member.wait(2 * REPORT), AskHandover)
    assert "once it is ready" in explained(member)
    member.feed(ReplicaChanged(copy_of(5)))
    member.follow(B, 65)
    assert sent(member.wait(REPORT), AskHandover, B)


def test_a_hindered_primary_is_told_the_real_blocker() -> None:
    """This primary would not take the scheduler back, so the refusal must not advise a drain."""
    member = running_leader(HINDERED, said=copy_of(5), rules=PRIMARY)
    assert WHY in refusal(member, Handover(1, B, "upgrade"))


def test_a_hindered_leader_explains_why_it_stays() -> None:
    assert f"a planned move needs --force: {WHY}" in explained(
        running_leader(HINDERED, said=copy_of(5))
    )
