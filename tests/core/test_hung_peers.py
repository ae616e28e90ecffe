"""No scheduler starts on a shared state while a reachable peer cannot kill its own."""

import pytest

from hadelect.core.effects import Answer, Run, Start
from hadelect.core.events import (
    ActionFinished,
    ControlleeChanged,
    Handover,
    MachineAnswered,
    OrphanStillRunning,
    Restart,
    Shutdown,
)
from hadelect.core.frozen import replace
from hadelect.core.messages import Controllee, DeathProof, Goodbye, Report, Resign
from hadelect.core.scheduler.hung_peers import may_hang_unheard, why_no_start
from hadelect.core.self_report import peer_state_of
from hadelect.core.texts.explain import explain
from hadelect.core.texts.sentences import Topic
from hadelect.core.vocabulary import ActionKind, ControlleeState, Outcome, Role, Term
from tests.core.member import (
    HEARTBEAT,
    LEASE,
    A,
    B,
    C,
    Member,
    exit_event,
    keep_leading,
    leader_of,
    log_text,
    of_type,
    peer_state,
    rules_of,
    say_alive,
    sent,
    stop_event,
)

SHARED = replace(rules_of(), shares_state=True)
HANGS = Report(peer_state(fit=False, controllee=Controllee(state=ControlleeState.STOP_FAILED)))


def running_leader(rules=SHARED):
    member = leader_of(rules, B, C)
    member.feed(ControlleeChanged(Term(64), ControlleeState.RUNNING, pid=7))
    member.hear(C, HANGS)
    return member


def restart_of(member):
    return member.feed(exit_event(64)) + member.do_what_is_due()


def waiting_leader():
    member = running_leader()
    assert not of_type(restart_of(member), Start)
    return member


def test_a_state_that_is_not_known_to_be_shared_makes_no_start_wait():
    assert of_type(restart_of(running_leader(rules_of())), Start)


def test_the_start_waits_until_the_peer_reports_the_end():
    member = waiting_leader()
    assert not of_type(member.hear(C, Report(peer_state(Role.PRE))), Start)
    effects = member.hear(C, Report(peer_state()))
    assert of_type(effects, Start)
    assert f"{C} reports that its scheduler has ended" in log_text(effects)


def test_the_start_waits_until_the_peer_has_been_silent_for_a_lease():
    member = waiting_leader()
    assert not of_type(keep_leading(member, LEASE - HEARTBEAT, B), Start)
    assert of_type(keep_leading(member, 2 * HEARTBEAT, B), Start)


def test_the_start_waits_while_the_machine_of_a_stopped_had_answers():
    member = waiting_leader()
    effects = member.hear(C, Goodbye("clean stop"))
    for _ in range(4):
        effects += (*keep_leading(member, LEASE // 2, B), *member.feed(MachineAnswered(C)))
    assert not of_type(effects, Start)
    assert of_type(keep_leading(member, LEASE + HEARTBEAT, B), Start)


def test_a_head_node_that_was_silent_since_our_start_may_hang():
    member = Member(replace(SHARED, me=C))
    member.wait(2 * LEASE)
    member.follow(B, 129)
    assert list(may_hang_unheard(member.rules, member.state, member.now)) == [A]


def test_a_report_during_the_hook_holds_the_start_back():
    member = leader_of(replace(SHARED, actions=(ActionKind.PRE_START,)), B, C)
    member.hear(C, HANGS)
    done = ActionFinished(member.state.hooks.running.id, Outcome.DONE)
    assert not of_type(member.feed(done), Start)
    (again,) = of_type(member.hear(C, Report(peer_state())), Run)
    assert again.action is ActionKind.PRE_START


def test_status_and_explain_name_the_ways_out():
    member = waiting_leader()
    (fault,) = peer_state_of(SHARED, member.state, member.now).faults
    assert f"switch {C} off" in fault.text
    assert "handover --force" in fault.text
    assert Topic.STATE_AWAITED in [line.topic for line in explain(SHARED, member.state, member.now)]


def test_a_leader_that_resigns_forgets_its_waiting_start():
    member = waiting_leader()
    member.feed(Shutdown("SIGTERM"))
    assert not of_type(member.hear(C, Report(peer_state())), Start)


@pytest.mark.parametrize("order", [Handover(1, B, "why"), Restart(1, "why")])
def test_no_order_stops_a_scheduler_that_could_not_start_again(order):
    (answer,) = of_type(running_leader().feed(order), Answer)
    assert not answer.ok
    assert "cannot be killed" in answer.text


@pytest.mark.parametrize("dry_run", [False, True])
def test_a_forced_handover_starts_the_waiting_scheduler_here(dry_run):
    effects = waiting_leader().feed(Handover(1, None, "it is unplugged", True, dry_run))
    assert of_type(effects, Answer)[0].ok
    assert bool(of_type(effects, Start)) is not dry_run


def test_a_forced_handover_tells_all_members_not_to_wait():
    member = running_leader()
    member.feed(Handover(1, B, "it is unplugged", force=True))
    assert sent(member.feed(stop_event(64)), Resign, B)[0].is_forced


def test_the_word_of_the_operator_covers_only_the_present_hang():
    member = Member(replace(SHARED, me=B))
    member.follow(A, 64)
    member.hear(A, Resign(DeathProof(Term(64), A, ""), None, "why", True, is_forced=True))
    member.hear(A, HANGS)
    assert not why_no_start(member.rules, member.state)
    member.hear(A, Report(peer_state()))
    member.hear(A, HANGS)
    assert why_no_start(member.rules, member.state)


@pytest.mark.parametrize("has_survived", [False, True])
def test_a_restarted_member_reports_only_a_process_that_has_survived(has_survived):
    member = Member(SHARED, ready=False)
    member.feed(OrphanStillRunning("why", has_survived))
    (report,) = sent(member.do_what_is_due(), Report, B)
    assert (report.peer_state.controllee.state is ControlleeState.STOP_FAILED) is has_survived


@pytest.mark.parametrize(
    ("shares_state", "has_left", "named"),
    [(True, False, [A]), (True, True, []), (False, False, [])],
)
def test_a_leader_that_fell_silent_on_a_shared_state_may_hang(shares_state, has_left, named):
    member = Member(replace(rules_of(C), shares_state=shares_state))
    member.hear(A, say_alive(A, 64, controllee=Controllee(state=ControlleeState.RUNNING)))
    if has_left:
        member.hear(A, Goodbye("clean stop"))
    member.wait(2 * LEASE)
    assert not list(may_hang_unheard(member.rules, member.state, member.now))
    member.follow(B, 129)
    assert list(may_hang_unheard(member.rules, member.state, member.now)) == named
