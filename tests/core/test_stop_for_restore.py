"""For a restore, an operator stops the scheduler and starts it again with two orders."""

from hadelect.core.effects import Answer, Cancel, Effect, EndRun, Start
from hadelect.core.events import ReadinessChanged, Restart, Shutdown
from hadelect.core.queries.own_scheduler import is_idle
from hadelect.core.replication.versions import Replica
from hadelect.core.scheduler.start_gate import leader_update
from hadelect.core.self_report import peer_state_of
from hadelect.core.vocabulary import ActionKind, ControlleeState
from tests.core.member import B, Member, leader_of, of, rules_of
from tests.core.test_hold import PAUSE, holding, resume
from tests.core.test_hooks_and_probes import DONE, begins, ended, running_with, tree
from tests.core.test_start_gate import PREPARE, RULES, asked, copy_of, elected, running


def stop(member: Member) -> tuple[Effect, ...]:
    return member.feed(Restart(3, "a restore", stop_only=True))


def is_obeyed(effects: tuple[Effect, ...]) -> bool:
    return of(effects, Answer)[0].ok


def test_it_stays_stopped_without_a_pause_and_the_next_start_asks_the_daemon() -> None:
    member = running(copy_of(5))
    assert of(stop(member), EndRun)
    assert not of((*tree(member, ControlleeState.STOPPED), *member.wait(100)), Start)
    assert leader_update(RULES, member.state).stopped
    assert asked((*member.feed(Restart(4, "done")), *member.wait(1))).action is PREPARE


def test_a_stop_that_is_given_up_before_the_scheduler_has_ended_is_a_restart() -> None:
    member = running(copy_of(5))
    stop(member)
    assert is_obeyed(member.feed(Restart(4, "cancelled")))
    assert asked((*tree(member, ControlleeState.STOPPED), *member.wait(1))).action is PREPARE


def test_so_is_one_whose_pause_ends_before_the_scheduler_has() -> None:
    member = holding(PAUSE)
    stop(member)
    resume(member)
    assert of((*tree(member, ControlleeState.STOPPED), *member.wait(1)), Start)


def test_after_the_next_start_a_crash_is_answered_again() -> None:
    member = running_with(ActionKind.PRE_STOP)
    assert begins(stop(member)) == [ActionKind.PRE_STOP]
    assert of(ended(member, DONE), EndRun)
    tree(member, ControlleeState.STOPPED)
    member.feed(Restart(4, "done"))
    assert of(member.wait(10), Start)
    tree(member, ControlleeState.RUNNING, pid=8)
    assert of((*tree(member, ControlleeState.STOPPED), *member.wait(10)), Start)


def test_a_start_that_waits_for_its_backoff_is_called_off() -> None:
    member = running_with()
    tree(member, ControlleeState.STOPPED, because="exit 1")
    member.wait(10)
    tree(member, ControlleeState.RUNNING, pid=8)
    tree(member, ControlleeState.STOPPED, because="exit 1")
    assert is_obeyed(stop(member))
    assert not of(member.wait(400), Start)
    assert is_idle(member.state)


def test_a_start_that_waits_for_its_state_is_called_off() -> None:
    member, effects = elected(Replica())
    assert [cancel.id for cancel in of(stop(member), Cancel)] == [asked(effects).id]
    assert is_idle(member.state)


def test_nothing_is_stopped_while_it_starts_or_stops_or_runs_elsewhere() -> None:
    leaving, stopping = running_with(), running_with(ActionKind.PRE_STOP)
    leaving.feed(Shutdown("an upgrade"))
    stop(stopping)
    for member in (Member(rules_of()), leader_of(rules_of(), B), leaving, stopping):
        assert not is_obeyed(stop(member))


def test_a_leader_tells_its_peers_why_it_is_not_ready_only_while_it_runs_nothing() -> None:
    member = running(copy_of(5))
    member.feed(ReadinessChanged("a restore is not finished"))
    assert not peer_state_of(RULES, member.state, member.state.now).unready.text
    stop(member)
    tree(member, ControlleeState.STOPPED)
    told = peer_state_of(RULES, member.state, member.state.now)
    assert told.unready.text == "a restore is not finished"
