"""The STATUS command gives wrong answers. If there is a unit, its cgroup decides instead."""

import os
import signal
from unittest.mock import Mock

import pytest

from hadelect.supervisor.external import ExternalFence
from tests.supervisor.external_harness import ExternalSetup, times_run
from tests.supervisor.other_manager import ask
from tests.support.waiting import wait_until

pytestmark = pytest.mark.full

# Running, stopped, unknown, no answer, and stopped every second time.
WRONG_ANSWERS = ["0", "3", "1", "hang", "flap"]
each_wrong_answer = pytest.mark.parametrize("lie", WRONG_ANSWERS)


@each_wrong_answer
def test_a_unit_runs_and_stops_whatever_status_says(with_unit: ExternalSetup, lie: str) -> None:
    managed = with_unit
    managed.configure_and_wait()
    managed.manager.misbehave(status=lie)
    managed.start_scheduler()
    managed.had.assert_no_report("ControlleeChanged", within=1.0)
    managed.had.order("stop", term=1, kill=False)
    assert managed.had.wait_for("ControlleeChanged", state="stopped")["secret"]
    assert not managed.manager.scheduler_pids()


@each_wrong_answer
def test_a_unit_dies_at_its_deadline_whatever_status_says(
    with_unit: ExternalSetup, lie: str
) -> None:
    managed = with_unit
    managed.configure_and_wait()
    managed.manager.misbehave(status=lie)
    managed.start_scheduler()
    managed.had.order("extend", term=1, for_ms=1000)
    assert "the lease " in managed.had.wait_for("ControlleeChanged", state="stopped")["because"]
    assert not managed.manager.scheduler_pids()


@each_wrong_answer
def test_the_end_of_a_unit_is_seen_whatever_status_says(with_unit: ExternalSetup, lie: str) -> None:
    managed = with_unit
    managed.configure_and_wait()
    managed.manager.misbehave(status=lie)
    managed.start_scheduler()
    os.kill(managed.manager.scheduler_pids()[0], signal.SIGKILL)
    managed.had.wait_for("ControlleeChanged", state="stopped", asked=False)
    managed.start_scheduler()


def test_a_status_that_contradicts_the_unit_or_is_unknown_is_logged(
    with_unit: ExternalSetup,
) -> None:
    managed = with_unit
    managed.configure_and_start()
    managed.manager.misbehave(status="3")
    lie = f"STATUS says stopped, but {managed.manager.cgroup} still has a process"
    managed.had.wait_for("output", stream="supervisor", line=lie)
    managed.manager.misbehave(status="1")
    unknown = "STATUS ended with exit code 1, so it is unknown whether the scheduler runs"
    managed.had.wait_for("output", stream="supervisor", line=unknown)
    assert managed.manager.scheduler_pids()


def test_status_running_for_an_empty_unit_matters_only_at_the_start_of_had(
    with_unit: ExternalSetup,
) -> None:
    managed = with_unit
    managed.manager.misbehave(status="0")
    managed.had.wait_for("born")
    managed.configure()
    # At HAD's start, an operator must resolve the contradiction.
    managed.had.wait_for("OrphanStillRunning")
    managed.manager.misbehave()
    managed.had.wait_for("SupervisorReady")
    managed.manager.misbehave(status="0")
    managed.had.assert_no_report("OrphanStillRunning", within=1.0)


def test_a_wrong_unit_fails_the_start_and_its_empty_cgroup_proves_no_death(
    with_unit: ExternalSetup,
) -> None:
    managed = with_unit
    managed.configure_and_wait(cgroup="/sys/fs/cgroup/no-such.service", start_grace=8.0)
    managed.manager.misbehave(stop="deaf")
    managed.had.order("start", term=1, for_ms=30_000)
    managed.had.wait_for("ControlleeChanged", state="stop_failed")
    assert managed.manager.scheduler_pids()
    managed.manager.misbehave()
    stopped = managed.had.wait_for("ControlleeChanged", state="stopped")
    assert "set NEGOTIATOR_UNIT to its unit" in stopped["because"]
    assert not managed.manager.scheduler_pids()


def test_without_a_unit_the_start_fails_if_status_always_says_stopped(
    with_kill: ExternalSetup,
) -> None:
    managed = with_kill
    managed.configure_and_wait(start_grace=8.0)
    managed.manager.misbehave(status="3")
    managed.had.order("start", term=1, for_ms=30_000)
    stopped = managed.had.wait_for("ControlleeChanged", state="stopped")
    assert "nothing runs after 8 s" in stopped["because"]
    assert not managed.manager.scheduler_pids()


def test_without_a_unit_a_false_stopped_is_taken_as_an_end_but_gives_no_second_scheduler(
    with_kill: ExternalSetup,
) -> None:
    managed = with_kill
    managed.configure_and_start()
    assert len(managed.manager.scheduler_pids()) == 1
    managed.manager.misbehave(status="3")
    managed.had.wait_for("ControlleeChanged", state="stopped", asked=False)
    managed.manager.misbehave()
    managed.start_scheduler()
    assert len(managed.manager.scheduler_pids()) == 1


def test_without_a_unit_a_stop_fails_as_long_as_status_says_running(
    with_kill: ExternalSetup,
) -> None:
    managed = with_kill
    managed.configure_and_start()
    managed.manager.misbehave(status="0")
    managed.had.order("stop", term=1, kill=True)
    managed.had.wait_for("ControlleeChanged", state="stop_failed")
    # A slow KILL command also gives `stop_failed`, so the scheduler may still run.
    wait_until(lambda: not managed.manager.scheduler_pids())
    managed.manager.misbehave()
    managed.had.wait_for("ControlleeChanged", state="stopped", asked=True)


@pytest.mark.parametrize("lie", ["hang", "1", "flap"])
def test_an_unknown_or_flapping_status_does_not_end_the_scheduler(
    with_kill: ExternalSetup, lie: str
) -> None:
    managed = with_kill
    managed.configure_and_start()
    (pid,) = managed.manager.scheduler_pids()
    managed.manager.misbehave(status=lie)
    managed.had.assert_no_report("ControlleeChanged", within=1.5)
    assert managed.manager.scheduler_pids() == [pid]


def test_a_failed_kill_with_an_unknown_status_is_a_failed_stop(with_kill: ExternalSetup) -> None:
    managed = with_kill
    managed.configure_and_start()
    managed.manager.misbehave(kill="5", status="1")
    managed.had.order("stop", term=1, kill=True)
    assert managed.had.wait_for("ControlleeChanged")["state"] == "stop_failed"
    assert managed.manager.scheduler_pids()
    managed.manager.misbehave()
    managed.had.wait_for("ControlleeChanged", state="stopped")
    assert not managed.manager.scheduler_pids()


def test_a_stop_waits_for_the_death_of_a_foreign_scheduler(with_kill: ExternalSetup) -> None:
    managed = with_kill
    managed.configure_and_start()
    managed.manager.run_by_hand("stop")
    managed.had.wait_for("ControlleeChanged", state="stopped", asked=False)
    managed.manager.misbehave(kill="late")
    before = times_run(managed, "kill")
    ask(managed.manager.directory, "start")
    wait_until(lambda: times_run(managed, "kill") > before)
    managed.had.order("stop", term=1, kill=False)
    managed.had.wait_for("ControlleeChanged", state="stopped", asked=True)
    assert not managed.manager.scheduler_pids()


def test_a_stop_fails_while_a_foreign_scheduler_cannot_be_killed(with_kill: ExternalSetup) -> None:
    managed = with_kill
    managed.configure_and_start()
    managed.manager.run_by_hand("stop")
    managed.had.wait_for("ControlleeChanged", state="stopped", asked=False)
    managed.manager.misbehave(kill="5", status="0")
    ask(managed.manager.directory, "start")
    managed.had.wait_for("OrphanStillRunning")
    managed.had.order("stop", term=1, kill=False)
    managed.had.wait_for("ControlleeChanged", state="stop_failed")
    managed.manager.misbehave()
    managed.had.wait_for("ControlleeChanged", state="stopped", asked=True)
    assert not managed.manager.scheduler_pids()


def test_a_unit_that_is_killed_while_it_starts_also_gets_the_stop_command() -> None:
    """An empty cgroup may only mean that ExecStartPre has ended, and the scheduler comes next."""
    external = Mock(cgroup="/nowhere", kill=[], stop=["stop"])
    external.has_processes.return_value = True  # The unit's ExecStartPre runs.
    guard = ExternalFence(external, None, Mock())
    assert not guard.is_gone()
    external.has_processes.return_value = False
    guard.kill()
    assert external.run.call_args.args[0] == ["stop"]
    assert not guard.is_gone()


def test_a_wrong_status_is_logged_once(with_unit: ExternalSetup) -> None:
    managed = with_unit
    managed.configure_and_start(status_interval=0.05)
    managed.manager.misbehave(status="3")
    before = len(managed.manager.commands_run())
    managed.had.wait_for("output", stream="supervisor")
    wait_until(lambda: len(managed.manager.commands_run()) > before + 5)
    managed.had.read_reports()
    assert not [report for report in managed.had.reports if report.get("stream") == "supervisor"]
