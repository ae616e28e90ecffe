"""What the election does with the findings of a scheduler's module."""

import pytest

from hadelect.core.effects import Answer, EndRun
from hadelect.core.events import (
    ControlleeChanged,
    Handover,
    MakeWay,
    ReplicaChanged,
    SchedulerStuck,
    ServiceChanged,
    ServiceLogged,
)
from hadelect.core.messages import Alive, JobIds, Report, ServiceReport
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.self_report import peer_state_of
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.texts.sentences import happening
from hadelect.core.vocabulary import ControlleeState, Term
from tests.core.member import B, C, Member, leader_of, log_text, of_type, peer_state, rules_of, sent
from tests.core.replicating_member import copy_of, running_leader
from tests.support.faults import some_fault

STUCK = SchedulerStuck(Term(64), "it is stopped by a signal")


def running():
    leader = leader_of(rules_of(), B)
    leader.feed(ControlleeChanged(Term(64), ControlleeState.RUNNING, pid=7))
    return leader


def test_a_leader_tells_new_job_ids_at_once():
    leader, report = running(), ServiceReport(ids=JobIds(1, 10_000))
    assert [
        alive.peer_state.service for alive in sent(leader.feed(ServiceChanged(report)), Alive, B)
    ] == [report]
    assert not sent(leader.feed(ServiceChanged(ServiceReport("no munge", ids=report.ids))), Alive)


def test_the_faults_of_the_service_are_in_the_members_report():
    member = Member(rules_of())
    member.feed(
        ServiceChanged(
            ServiceReport(faults=(ReportedFault("users_not_served", "users are not served"),))
        )
    )
    said = peer_state_of(member.rules, member.state, member.now)
    assert said.faults == (ReportedFault("users_not_served", "users are not served"),)


def test_the_module_writes_into_the_history():
    event = ServiceLogged(logged(Kind.SERVES, scheduler="SLURMCTLD"))
    assert log_text(running().feed(event)) == "SLURMCTLD answers its users"


def test_a_stuck_scheduler_is_ended_once():
    leader = running()
    assert not of_type(leader.feed(SchedulerStuck(Term(1), "of an earlier term")), EndRun)
    assert [end.because for end in of_type(leader.feed(STUCK), EndRun)] == [
        f"NEGOTIATOR hangs: {STUCK.because}"
    ]
    assert not of_type(leader.feed(STUCK), EndRun)


def test_a_stuck_scheduler_is_not_restarted_during_a_planned_stop():
    leader = running()
    leader.feed(Handover(1, B, "kernel"))
    assert not of_type(leader.feed(STUCK), EndRun)


@pytest.mark.parametrize("cannot_save", [False, True])
def test_only_a_full_disk_moves_without_the_last_changes(cannot_save):
    leader = running_leader(copy_of(5), said=copy_of(5))
    leader.feed(ReplicaChanged(copy_of(5, problem=some_fault("No space left on device"))))
    refusals = of_type(leader.feed(MakeWay(1, B, "users are not served", cannot_save)), Answer)
    assert (leader.state.leaving is not None, not refusals) == (cannot_save, cannot_save)


@pytest.mark.parametrize(
    ("lag_ms", "unsaved_ms", "moves"),
    [(5000, 0, True), (5001, 0, False), (295_000, 0, False), (40_000, 35_000, True)],
)
def test_hadelect_moves_by_itself_only_to_a_copy_as_recent_as_after_a_crash(
    lag_ms, unsaved_ms, moves
):
    """An operator may still order the move."""
    leader = running_leader(copy_of(5), said=copy_of(4, lag_ms=lag_ms))
    assert of_type(leader.feed(Handover(1, B, "x", dry_run=True)), Answer)[0].ok
    refusals = of_type(leader.feed(MakeWay(2, B, "the disk is full", True, unsaved_ms)), Answer)
    assert (leader.state.leaving is not None, not refusals) == (moves, moves)


@pytest.mark.parametrize("shows_on_standby", [False, True])
@pytest.mark.parametrize(("lag_ms", "successor"), [(100, C), (41_000, None)])
def test_an_automatic_move_does_not_turn_to_an_old_copy_if_the_successor_drops_out(
    lag_ms, successor, shows_on_standby
):
    leader = running_leader(copy_of(5), said=copy_of(5))
    leader.feed(MakeWay(1, B, "munge fails", shows_on_standby=shows_on_standby))
    leader.hear(C, Report(peer_state(replica=copy_of(4, lag_ms=lag_ms))))
    leader.hear(B, Report(peer_state(replica=copy_of(5), drained=True)))
    assert leader.state.leaving.successor == successor


def test_each_event_of_the_service_has_a_sentence():
    events = (STUCK, ServiceChanged(ServiceReport("no munge")), ServiceLogged(logged(Kind.STARTS)))
    assert [happening(event).rpartition(": ")[2] for event in events] == [
        STUCK.because,
        "no munge",
        "HAD starts",
    ]
