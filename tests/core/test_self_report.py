"""In a member's report about itself, each fault has a stable name beside its text."""

from typing import Any

import pytest

from hadelect.core.events import ControlleeChanged, ReadinessChanged, ReplicaChanged, Restart
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import replace
from hadelect.core.messages import Controllee, PeerState, Report
from hadelect.core.queries.blockers import denial_to_anybody
from hadelect.core.replication.events import UNKNOWN_MS
from hadelect.core.replication.versions import Replica
from hadelect.core.reported_fault import ReportedFault, from_lists, labels_of
from hadelect.core.scheduler.lifecycle import RESTART_SECOND_MS
from hadelect.core.scheduler.start_gate import needs_consent
from hadelect.core.self_report import PROOF_MS, peer_state_of
from hadelect.core.state import Fitness
from hadelect.core.vocabulary import Arbitration, ControlleeState, Millis, Rules, VoteDenial
from tests.core.member import A, B, C, Member, peer_state, rules_of
from tests.core.replicating_member import (
    FAILED,
    RULES,
    answer_request,
    copy_of,
    elected,
    exit_of,
    permit_start,
    running_leader,
    standby,
)
from tests.support.faults import some_fault

WITNESS = rules_of(C, members=(A, B), witnesses=(C,))
LAST_WORDS = "exit code 1: fatal: Can not recover last_tres state"


def report(member: Member, **changes: Any) -> PeerState:
    return peer_state_of(member.rules, replace(member.state, **changes), member.now)


def faults(said: PeerState) -> dict[str, str]:
    return {fault.name: fault.text for fault in said.faults}


def test_a_label_carries_a_name_and_a_subject() -> None:
    named = (ReportedFault(FaultName.COOLDOWN, "one", B), ReportedFault(FaultName.COOLDOWN, "two"))
    assert labels_of(named) == [f"cooldown {B}", "cooldown"]
    assert from_lists(["one", "two"], labels_of(named)) == named
    assert from_lists(["without a label"], []) == (ReportedFault("", "without a label"),)


def test_a_healthy_standby_reports_no_fault() -> None:
    said = report(standby(copy_of(5)))
    assert (said.unfit.name, said.unready.name, said.faults) == ("", "", ())


@pytest.mark.parametrize(
    ("fitness", "name"),
    [
        (Fitness(leftover="why"), "stop_failed"),
        (Fitness(store="why"), "state_dir_fails"),
        (Fitness(foreign="why"), "foreign_scheduler"),
        (Fitness(program="why"), "restart_pending"),
        (Fitness(inactive="why"), "waits_for_cut_over"),
        (Fitness(inactive="why", is_deactivated=True), "deactivated"),
        (Fitness(state="why"), "start_refused"),
        (Fitness(controllee="why"), "scheduler_exits"),
        (Fitness(store="why", controllee="a lesser reason"), "state_dir_fails"),
    ],
)
def test_the_name_of_the_fault_belongs_to_the_reported_reason(fitness: Fitness, name: str) -> None:
    said = report(standby(copy_of(5)), fitness=fitness)
    assert said.unfit.text.startswith("why")
    assert said.unfit.name == name


def test_the_other_reasons_of_an_unfit_standby_have_names() -> None:
    member = standby()
    assert report(member).unfit.name == "replication_down"
    member.feed(ReplicaChanged(copy_of(5, problem=ReportedFault("of_a_later_release", "why"))))
    assert report(member).unfit.name == "of_a_later_release"
    stuck = Controllee(state=ControlleeState.STOP_FAILED)
    assert report(member, controllee=stuck).unfit.name == "stop_failed"
    assert report(member, secret_hash="").unfit.name == "member_starting"
    other_mode = replace(member.state.record, mode="none")
    assert report(member, record=other_mode).unfit.name == "mode_unconfirmed"


def test_being_a_witness_is_no_fault() -> None:
    said = report(Member(WITNESS))
    assert (said.fit, said.unfit.name, said.faults) == (False, "", ())


def test_a_witness_names_its_faults_although_it_is_never_fit() -> None:
    fitness = Fitness(store="no room", foreign="pid 7 runs", inactive="it is deactivated")
    assert faults(report(Member(WITNESS), fitness=fitness)) == {
        "gives_no_vote": f"{C} would give no vote if the leader failed: no room",
        "foreign_scheduler": f"on {C}: pid 7 runs",
        "deactivated": f"{C} gives no vote: it is deactivated",
    }


def test_why_a_standby_is_not_ready_has_a_name() -> None:
    member = standby(copy_of(5, hindrance="somebody writes"))
    assert report(member).unready.name == "copy_warning"
    assert report(member, fitness=Fitness(trouble="it hung")).unready.name == "cooldown"
    member.feed(ReadinessChanged("munge fails", name=FaultName.MUNGE_FAILS))
    assert report(member).unready.name == "munge_fails"


@pytest.mark.parametrize(
    ("mode", "names"), [(Arbitration.MAJORITY, ("gives_no_vote",)), (Arbitration.NONE, ())]
)
def test_a_standby_that_would_refuse_every_candidate_says_so_where_votes_count(
    mode: Arbitration, names: tuple[str, ...]
) -> None:
    member = Member(rules_of(arbitration=mode))
    assert denial_to_anybody(member.rules, member.state, member.now) is None
    dying = replace(member.state, controllee=Controllee(state=ControlleeState.STOPPING))
    assert denial_to_anybody(member.rules, dying, member.now) is VoteDenial.PROMISED
    assert labels_of(peer_state_of(member.rules, dying, member.now).faults) == list(names)


def test_a_member_without_its_record_gives_no_vote_until_it_has_heard_enough() -> None:
    member = Member(rules_of(), found=None)
    assert denial_to_anybody(member.rules, member.state, member.now) is VoteDenial.MUTE
    said = report(member, embargo_until=Millis(0))
    assert "it has no election.record" in faults(said)["gives_no_vote"]
    for peer in (B, C):
        member.hear(peer, Report(peer_state()))
    assert report(member, embargo_until=Millis(0)).faults == ()


def test_a_refused_start_is_told_with_its_reason() -> None:
    member, _ = elected(copy_of(5, ready=False))
    assert report(member).faults == ()
    answer_request(member, FAILED, "state 64.9 is out of reach")
    assert faults(report(member)) == {
        "start_refused": f"NEGOTIATOR does not start on {A}: state 64.9 is out of reach"
    }


def test_a_scheduler_that_has_exited_is_shown_with_its_last_output_until_it_runs() -> None:
    member = running_leader(copy_of(5))
    member.feed(replace(exit_of(member), because=LAST_WORDS))
    assert faults(report(member)) == {
        "scheduler_exits": f"NEGOTIATOR has failed on {A}: {LAST_WORDS}"
    }
    member.do_what_is_due()
    member.feed(ControlleeChanged(member.state.term, ControlleeState.RUNNING, pid=8))
    assert report(member).faults == ()
    member.feed(Restart(1, "an operator asks"))
    member.feed(replace(exit_of(member), asked=True))
    assert report(member).faults == ()


def test_a_scheduler_that_exits_again_must_run_for_a_while_before_the_fault_ends() -> None:
    member = running_leader(copy_of(5))
    for pid in (8, 9):
        member.feed(replace(exit_of(member), because=LAST_WORDS))
        member.wait(RESTART_SECOND_MS)
        member.feed(ControlleeChanged(member.state.term, ControlleeState.RUNNING, pid=pid))
    assert member.state.controllee.state is ControlleeState.RUNNING
    assert faults(report(member))["scheduler_exits"].endswith(LAST_WORDS)
    assert peer_state_of(member.rules, member.state, member.now + PROOF_MS).faults == ()


def test_a_program_that_cannot_be_started_is_shown_with_the_reason() -> None:
    member, _ = elected(copy_of(5))
    permit_start(member)
    member.hear(B, Report(peer_state(fit=False)))
    member.feed(replace(exit_of(member), exec_failed=True, because="no such file"))
    assert faults(report(member))["scheduler_exits"].endswith(": no such file")


def test_a_leader_that_cannot_serve_names_that_and_why_it_stays() -> None:
    member = running_leader(copy_of(5))
    member.hear(B, Report(peer_state(has_made_way=True)))
    fitness = Fitness(unready=some_fault("the address is taken"), is_unable=True, has_made_way=True)
    said = report(member, fitness=fitness)
    assert labels_of(said.faults) == ["leader_cannot_serve", f"cooldown {B}"]


def test_a_restore_is_no_outage_while_the_scheduler_still_serves() -> None:
    restore = ReportedFault(FaultName.RESTORE_UNFINISHED, "a restore of the state is under way")
    said = report(running_leader(copy_of(5)), fitness=Fitness(unready=restore, is_unable=True))
    assert said.faults == (restore,)


@pytest.mark.parametrize("rules", [RULES, WITNESS], ids=["head node", "witness"])
@pytest.mark.parametrize("answer", [False, None], ids=["this release", "an earlier one"])
@pytest.mark.parametrize(("lease_ms", "growth_ms"), [(1000, 4000), (10_000, 11_100)])
def test_a_copy_must_stay_within_the_limit_until_the_leader_is_missed(
    rules: Rules, answer: bool | None, lease_ms: int, growth_ms: int
) -> None:
    rules = replace(rules, lease_ms=Millis(lease_ms))
    state, last = Member(rules).state, rules.max_lag_ms - growth_ms
    copies = [copy_of(5, lag_ms=lag, needs_consent=answer) for lag in (last, last + 1)]
    assert [needs_consent(rules, state, copy) for copy in copies] == [False, True]


def test_in_mode_lock_the_leader_is_missed_a_third_of_a_lease_later() -> None:
    rules = replace(rules_of(arbitration=Arbitration.LOCK), replicates=True)
    state, last = Member(rules).state, rules.max_lag_ms - 5030
    copies = [copy_of(5, lag_ms=lag, needs_consent=False) for lag in (last, last + 1)]
    assert [needs_consent(rules, state, copy) for copy in copies] == [False, True]


def test_the_daemons_answer_decides_on_consent_where_the_lag_does_not() -> None:
    state = standby(copy_of(5)).state
    assert needs_consent(RULES, state, copy_of(5, needs_consent=True))
    assert not needs_consent(RULES, state, Replica(lag_ms=UNKNOWN_MS, needs_consent=False))
    assert needs_consent(RULES, state, Replica())


def test_a_missing_copy_matters_as_soon_as_a_new_pool_has_a_leader() -> None:
    none_yet = Replica(ready=True, needs_consent=True)
    assert not needs_consent(RULES, Member(RULES).state, none_yet)
    assert needs_consent(RULES, standby().state, none_yet)
