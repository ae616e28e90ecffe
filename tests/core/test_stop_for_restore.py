"""For a restore, an operator stops the scheduler and starts it again with two orders."""

from hadelect.core.effects import Answer, Cancel, Effect, EndRun, Start
from hadelect.core.events import ReadinessChanged, Restart, Shutdown
from hadelect.core.queries.own_scheduler import is_idle
from hadelect.core.replication.versions import Replica
from hadelect.core.scheduler.lifecycle import RESTART_SECOND_MS
from hadelect.core.scheduler.start_gate import leader_update
from hadelect.core.self_report import peer_state_of
from hadelect.core.vocabulary import ActionKind, ControlleeState
from tests.core.leader_with_hooks import (
    DONE,
    finish_hook,
    report_scheduler,
    running_with,
    started_actions,
)
from tests.core.member import MOMENT, B, Member, leader_of, of_type, rules_of
from tests.core.pool_changes import PAUSE, leader_with_hold, resume
from tests.core.replicating_member import PREPARE, RULES, copy_of, elected, only_run, running_leader


def stop(member: Member) -> tuple[Effect, ...]:
    return member.feed(Restart(3, "a restore", stop_only=True))


def is_obeyed(effects: tuple[Effect, ...]) -> bool:
    return of_type(effects, Answer)[0].ok


def test_the_scheduler_stays_stopped_without_a_pause_and_its_next_start_needs_a_permit() -> None:
    member = running_leader(copy_of(5))
    assert of_type(stop(member), EndRun)
    assert not of_type(
        (*report_scheduler(member, ControlleeState.STOPPED), *member.wait(MOMENT)), Start
    )
    assert leader_update(RULES, member.state).stopped
    assert only_run((*member.feed(Restart(4, "done")), *member.do_what_is_due())).action is PREPARE


def test_a_stop_that_is_given_up_before_the_scheduler_has_ended_is_a_restart() -> None:
    member = running_leader(copy_of(5))
    stop(member)
    assert is_obeyed(member.feed(Restart(4, "cancelled")))
    effects = (*report_scheduler(member, ControlleeState.STOPPED), *member.do_what_is_due())
    assert only_run(effects).action is PREPARE  # The first step of a start.


def test_a_stop_whose_pause_ends_before_the_scheduler_has_ended_is_a_restart() -> None:
    member = leader_with_hold(PAUSE)
    stop(member)
    resume(member)
    assert of_type(
        (*report_scheduler(member, ControlleeState.STOPPED), *member.do_what_is_due()), Start
    )


def test_after_the_next_start_a_crash_causes_a_restart_again() -> None:
    member = running_with(ActionKind.PRE_STOP)
    assert started_actions(stop(member)) == [ActionKind.PRE_STOP]
    assert of_type(finish_hook(member, DONE), EndRun)
    report_scheduler(member, ControlleeState.STOPPED)
    member.feed(Restart(4, "done"))
    assert of_type(member.do_what_is_due(), Start)
    report_scheduler(member, ControlleeState.RUNNING, pid=8)
    assert of_type(
        (*report_scheduler(member, ControlleeState.STOPPED), *member.do_what_is_due()), Start
    )


def test_a_start_that_waits_for_its_backoff_is_called_off() -> None:
    member = running_with()
    report_scheduler(member, ControlleeState.STOPPED, because="exit 1")
    member.do_what_is_due()
    report_scheduler(member, ControlleeState.RUNNING, pid=8)
    report_scheduler(member, ControlleeState.STOPPED, because="exit 1")
    assert is_obeyed(stop(member))
    assert not of_type(member.wait(2 * RESTART_SECOND_MS), Start)
    assert is_idle(member.state)


def test_a_start_that_waits_for_its_state_is_called_off() -> None:
    member, effects = elected(Replica())
    assert [cancel.id for cancel in of_type(stop(member), Cancel)] == [only_run(effects).id]
    assert is_idle(member.state)


def test_a_stop_is_refused_while_the_scheduler_starts_or_stops_or_runs_elsewhere() -> None:
    leaving, stopping = running_with(), running_with(ActionKind.PRE_STOP)
    leaving.feed(Shutdown("an upgrade"))
    stop(stopping)
    for member in (Member(rules_of()), leader_of(rules_of(), B), leaving, stopping):
        assert not is_obeyed(stop(member))


def test_a_leader_tells_its_peers_why_it_is_not_ready_only_while_it_runs_nothing() -> None:
    member = running_leader(copy_of(5))
    member.feed(ReadinessChanged("a restore is not finished"))
    assert not peer_state_of(RULES, member.state, member.state.now).unready.text
    stop(member)
    report_scheduler(member, ControlleeState.STOPPED)
    reported = peer_state_of(RULES, member.state, member.state.now)
    assert reported.unready.text == "a restore is not finished"
