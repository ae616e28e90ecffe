"""Who is at fault if a member gets no answer from the scheduler."""

import pytest

from hadelect.core.events import ServiceChanged
from hadelect.core.messages import Report, ServiceReport
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.self_report import peer_state_of
from hadelect.core.vocabulary import Name, Outcome, Term
from hadelect.had.service.findings import CheckTiming, Comparison, Findings
from hadelect.had.service.verdict import (
    ConfirmedFindings,
    blames_leader,
    unserved_peers,
    verdict_on,
    who_is_answered,
)
from hadelect.net.wire import PEER_STATE
from hadelect.schedulers.service import Obstacle, QueryResult, Severity
from tests.core.member import A, B, C, Member, ack, leader_of, peer_state, rules_of, say_alive

WELL, UNSERVED = ServiceReport(), ServiceReport("authentication error", Term(64))
NO_ANSWER = ConfirmedFindings("authentication error")


def severity(member, confirmed):
    gravest = verdict_on(member.rules, member.state, confirmed).gravest
    return gravest and gravest.severity


def follower(me, leaders, others):
    member = Member(rules_of(me, members=(A, B), witnesses=(C,)))
    member.hear(A, say_alive(A, 64, service=leaders))
    member.hear(C if me == B else B, Report(peer_state(service=others)))
    return member


@pytest.mark.parametrize(
    ("leaders", "witnesses", "found"),
    [(WELL, WELL, Severity.UNABLE), (UNSERVED, WELL, None), (WELL, UNSERVED, None)],
    ids=["it is alone", "the leader gets none either", "the witness agrees"],
)
def test_a_standby_is_unable_only_if_it_alone_gets_no_answer(leaders, witnesses, found):
    standby = follower(B, leaders, witnesses)
    assert severity(standby, NO_ANSWER) is found
    (fault,) = verdict_on(standby.rules, standby.state, NO_ANSWER).faults
    is_alone = (leaders, witnesses) == (WELL, WELL)
    assert fault.name == ("no_answer_here" if is_alone else "users_not_served")


@pytest.mark.parametrize("name", ["accounting_hangs", "disk_full", "disk_read_only"])
def test_no_standby_is_ready_while_a_stop_of_the_leaders_scheduler_would_do_harm(name):
    standby, leader = follower(B, WELL, WELL), leader_of(rules_of(), B)
    leader.feed(ServiceChanged(ServiceReport(faults=(ReportedFault(name, "so it stays"),))))
    said = peer_state_of(leader.rules, leader.state, leader.now)
    heard = PEER_STATE.take(PEER_STATE.put(said))
    standby.hear(A, say_alive(A, 64, service=heard.service, faults=heard.faults))
    assert severity(standby, ConfirmedFindings()) is Severity.NOT_READY
    assert severity(follower(B, WELL, WELL), ConfirmedFindings()) is None


def test_a_witness_reports_its_enabled_unit_but_not_that_it_alone_gets_no_answer():
    witness = follower(C, WELL, WELL)
    assert not verdict_on(witness.rules, witness.state, NO_ANSWER).faults
    confirmed = ConfirmedFindings(
        obstacles=(Obstacle(Severity.NOT_READY, "its unit is enabled", "own"),)
    )
    assert verdict_on(witness.rules, witness.state, confirmed).faults == (
        Obstacle(Severity.NOT_READY, f"on {C}: its unit is enabled", "own"),
    )


@pytest.mark.parametrize(
    ("confirmed", "found"),
    [
        (ConfirmedFindings(serves_only_here=True), Severity.UNABLE),
        (ConfirmedFindings(), None),
        (NO_ANSWER, None),
        (
            ConfirmedFindings("x", (Obstacle(Severity.UNABLE, "no munge", "munge_fails"),)),
            Severity.UNABLE,
        ),
    ],
    ids=["two agree", "not for long", "the scheduler is slow", "its own check fails"],
)
def test_a_leader_is_unable_if_only_it_is_served_or_its_own_check_fails(confirmed, found):
    leader = leader_of(rules_of(), B, C)
    ack(leader, B, service=UNSERVED)
    ack(leader, C, service=UNSERVED)
    assert severity(leader, confirmed) is found


def test_a_finding_about_the_last_leader_does_not_count():
    leader = leader_of(rules_of(), B, C)
    ack(leader, B, service=UNSERVED)
    ack(leader, C, service=ServiceReport("of the last leader", Term(1)))
    assert unserved_peers(leader.rules, leader.state) == [B]


def test_a_witness_on_which_the_commands_have_never_worked_has_no_opinion():
    witness = follower(C, WELL, WELL)
    never = ConfirmedFindings("squeue: No such file or directory", was_served=False)
    assert not verdict_on(witness.rules, witness.state, never).unserved
    assert verdict_on(witness.rules, witness.state, NO_ANSWER).unserved == NO_ANSWER.unserved


@pytest.mark.parametrize(("leaders", "found"), [(WELL, Severity.NOT_READY), (UNSERVED, None)])
def test_a_standby_that_has_proved_nothing_is_ready_only_if_the_leader_is_no_better(leaders, found):
    assert severity(follower(B, leaders, WELL), ConfirmedFindings(has_fitted=False)) is found


def test_an_enabled_unit_on_the_leader_degrades_the_pool():
    leader = leader_of(rules_of(), B, C)
    confirmed = ConfirmedFindings(
        obstacles=(Obstacle(Severity.NOT_READY, "its unit is enabled", "own"),)
    )
    assert verdict_on(leader.rules, leader.state, confirmed).faults == (
        Obstacle(Severity.NOT_READY, f"on {A}: its unit is enabled", "own"),
    )


def test_a_head_node_without_had_scheduler_is_named_in_a_warning():
    leader = leader_of(rules_of(), B, C)
    ack(leader, B, service=WELL)
    (warning,) = verdict_on(leader.rules, leader.state, ConfirmedFindings()).warnings
    assert warning.text.startswith(f"{C} runs without HAD_SCHEDULER")


@pytest.mark.parametrize(
    ("third", "is_blamed"),
    [(ServiceReport(is_served=True), False), (WELL, True)],
    ids=["served", "no tools"],
)
def test_the_leader_is_not_blamed_if_another_member_gets_answers(third, is_blamed):
    witness = Name("login")
    leader = leader_of(rules_of(witnesses=(witness,)), B, C)
    for name, service in ((B, UNSERVED), (C, UNSERVED), (witness, third)):
        ack(leader, name, service=service)
    assert blames_leader(leader.rules, leader.state) is is_blamed


@pytest.mark.parametrize(
    ("leaders", "is_unable", "witnesses", "found"),
    [
        (WELL, True, UNSERVED, Severity.NOT_READY),
        (UNSERVED, False, UNSERVED, Severity.NOT_READY),
        (UNSERVED, True, ServiceReport(is_served=True), Severity.NOT_READY),
        (UNSERVED, True, UNSERVED, None),
    ],
    ids=["two have new commands", "all have new commands", "one is served", "the leader is broken"],
)
def test_a_newer_release_is_ready_only_if_nobody_is_served(leaders, is_unable, witnesses, found):
    standby = follower(B, leaders, witnesses)
    standby.hear(A, say_alive(A, 64, service=leaders, is_unable=is_unable))
    assert severity(standby, ConfirmedFindings("authentication error", conversion="newer")) is found


def test_the_failed_queries_of_a_newer_release_do_not_prevent_a_handover():
    newer = ConfirmedFindings("authentication error", conversion="newer")
    standby = follower(B, WELL, WELL)
    assert severity(standby, newer) is Severity.NOT_READY
    assert not verdict_on(standby.rules, standby.state, newer).faults


SERVED = ServiceReport(is_served=True)
WORKS, ALONE = (Outcome.DONE, SERVED, SERVED), (Outcome.FAILED, SERVED, None)
BROKEN = (Outcome.FAILED, SERVED, SERVED)
# For each minute: the result of the witness's queries, the leader's report and the standby's.
MINUTES = {
    "a firewall": ([WORKS, ALONE], ["users_not_served"]),
    "the port is opened": ([WORKS, ALONE, (Outcome.DONE, SERVED, None)], []),
    "the standby boots": ([WORKS, ALONE, (Outcome.FAILED, SERVED, WELL)], ["users_not_served"]),
    "another error": ([WORKS, (Outcome.UNKNOWN, SERVED, None)], ["no_answer_here"]),
    "its commands never worked": ([ALONE], []),
    "its commands broke before": ([WORKS, BROKEN, ALONE], []),
    "its commands were repaired": ([WORKS, BROKEN, WORKS, ALONE], ["users_not_served"]),
    "the leader reports it": ([WORKS, (Outcome.FAILED, UNSERVED, None)], []),
    "the standby reports it": ([WORKS, (Outcome.FAILED, SERVED, UNSERVED)], []),
}


@pytest.mark.parametrize(("minutes", "names"), MINUTES.values(), ids=MINUTES)
def test_a_witness_reports_missing_answers_only_if_its_commands_worked_and_no_peer_reports_them(
    minutes, names
):
    findings = Findings(CheckTiming())
    findings.begin_run(0, runs=True)
    for minute, (outcome, leaders, standbys) in enumerate(minutes):
        witness = follower(C, leaders, standbys)
        answered = who_is_answered(witness.rules, witness.state)
        for now in range(60 * minute, 60 * minute + 60, 5):
            findings.note(now, QueryResult(outcome))
            confirmed = findings.confirmed(now, (), Comparison(), others=False, answered=answered)
    verdict = verdict_on(witness.rules, witness.state, confirmed)
    assert ([one.name for one in verdict.faults], verdict.gravest) == (names, None)


def test_a_drill_may_return_to_a_head_node_that_gets_no_answer():
    home = ConfirmedFindings("timed out", awaits_return=True)
    assert severity(follower(B, SERVED, WELL), home) is None
