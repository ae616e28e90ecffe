"""STATUS says what is not so: with a unit the cgroup is believed; else: what a lie can do."""

import os
import signal
from unittest.mock import Mock

import pytest

from hadelect.supervisor.external import ExternalFence
from tests.supervisor.external_harness import ExternalSetup, times_run
from tests.supervisor.other_manager import ask
from tests.waiting import wait_until

pytestmark = pytest.mark.full

LIES = ["0", "3", "1", "hang", "flap"]  # Runs, stopped, unknown, no answer, every second time.
every_lie = pytest.mark.parametrize("lie", LIES)


@every_lie
def test_unit_runs_and_stops(with_unit: ExternalSetup, lie: str) -> None:
    """Whatever STATUS says of a unit, it starts, runs on, and is stopped and proved dead."""
    managed = with_unit
    managed.configure_and_wait()
    managed.manager.misbehave(status=lie)
    managed.start_scheduler()
    with pytest.raises(AssertionError):
        managed.had.wait_for("ControlleeChanged", patience_s=1.0)
    managed.had.order("stop", term=1, kill=False)
    assert managed.had.wait_for("ControlleeChanged", state="stopped")["secret"]
    assert not managed.manager.scheduler_pids()


@every_lie
def test_unit_dies_at_its_deadline(with_unit: ExternalSetup, lie: str) -> None:
    """Whatever STATUS says of a unit, nobody extends: it is dead at its deadline."""
    managed = with_unit
    managed.configure_and_wait()
    managed.manager.misbehave(status=lie)
    managed.start_scheduler()
    managed.had.order("extend", term=1, for_ms=1000)
    assert "the lease " in managed.had.wait_for("ControlleeChanged", state="stopped")["because"]
    assert not managed.manager.scheduler_pids()


@every_lie
def test_unit_ends_by_itself(with_unit: ExternalSetup, lie: str) -> None:
    """Whatever STATUS says of a unit, its end is seen, and it is started again."""
    managed = with_unit
    managed.configure_and_wait()
    managed.manager.misbehave(status=lie)
    managed.start_scheduler()
    os.kill(managed.manager.scheduler_pids()[0], signal.SIGKILL)
    managed.had.wait_for("ControlleeChanged", state="stopped", asked=False)
    managed.start_scheduler()


def test_said_against_the_unit(with_unit: ExternalSetup) -> None:
    """A STATUS of "stopped" against a unit that has a process is told; so is an unknown one."""
    managed = with_unit
    managed.configure_and_start()
    managed.manager.misbehave(status="3")
    lie = f"STATUS says stopped, but {managed.manager.cgroup} still has a process"
    managed.had.wait_for("output", stream="supervisor", line=lie)
    managed.manager.misbehave(status="1")
    unknown = "STATUS ended with exit code 1, so it is unknown whether the scheduler runs"
    managed.had.wait_for("output", stream="supervisor", line=unknown)
    assert managed.manager.scheduler_pids()


def test_unit_runs_where_nobody_leads(with_unit: ExternalSetup) -> None:
    """A standby's STATUS that says "running" of an empty unit disturbs nobody."""
    managed = with_unit
    managed.manager.misbehave(status="0")
    managed.had.wait_for("born")
    managed.configure()
    managed.had.wait_for("OrphanStillRunning")  # At the start an operator must solve it.
    managed.manager.misbehave()
    managed.had.wait_for("SupervisorReady")
    managed.manager.misbehave(status="0")
    with pytest.raises(AssertionError):
        managed.had.wait_for("OrphanStillRunning", patience_s=1.0)


def test_another_unit(with_unit: ExternalSetup) -> None:
    """A unit that is not the one that START starts: the start has failed, with the remedy, and
    because STATUS says that it runs, an empty cgroup is no proof: stop_failed until it is stopped.
    """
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


def test_a_status_that_always_says_stopped(with_kill: ExternalSetup) -> None:
    """Without a unit nothing contradicts it: what START started counts as not started, and is
    killed.
    """
    managed = with_kill
    managed.configure_and_wait(start_grace=8.0)
    managed.manager.misbehave(status="3")
    managed.had.order("start", term=1, for_ms=30_000)
    stopped = managed.had.wait_for("ControlleeChanged", state="stopped")
    assert "nothing runs after 8 s" in stopped["because"]
    assert not managed.manager.scheduler_pids()


def test_a_status_that_begins_to_say_stopped(with_kill: ExternalSetup) -> None:
    """Said twice in a row of what runs: an end by itself. START finds it running: still one."""
    managed = with_kill
    managed.configure_and_start()
    (pid,) = managed.manager.scheduler_pids()
    managed.manager.misbehave(status="3")
    managed.had.wait_for("ControlleeChanged", state="stopped", asked=False)
    managed.manager.misbehave()
    managed.start_scheduler()
    assert len(managed.manager.scheduler_pids()) == 1
    assert pid


def test_a_status_that_always_says_running(with_kill: ExternalSetup) -> None:
    """Without a unit it is never proved dead: stop_failed, no secret, nobody starts beside it."""
    managed = with_kill
    managed.configure_and_start()
    managed.manager.misbehave(status="0")
    managed.had.order("stop", term=1, kill=True)
    managed.had.wait_for("ControlleeChanged", state="stop_failed")
    wait_until(lambda: not managed.manager.scheduler_pids())  # A slow KILL has failed already, too.
    managed.manager.misbehave()
    managed.had.wait_for("ControlleeChanged", state="stopped", asked=True)


@pytest.mark.parametrize("lie", ["hang", "1", "flap"])
def test_a_status_that_does_not_know(with_kill: ExternalSetup, lie: str) -> None:
    """Unknown is not stopped: it runs on. Nor does one "stopped" among others count."""
    managed = with_kill
    managed.configure_and_start()
    (pid,) = managed.manager.scheduler_pids()
    managed.manager.misbehave(status=lie)
    with pytest.raises(AssertionError):
        managed.had.wait_for("ControlleeChanged", patience_s=1.5)
    assert managed.manager.scheduler_pids() == [pid]


def test_a_kill_that_nobody_confirms(with_kill: ExternalSetup) -> None:
    """KILL fails and STATUS does not know: it is not reported as dead."""
    managed = with_kill
    managed.configure_and_start()
    managed.manager.misbehave(kill="5", status="1")
    managed.had.order("stop", term=1, kill=True)
    assert managed.had.wait_for("ControlleeChanged")["state"] == "stop_failed"
    assert managed.manager.scheduler_pids()
    managed.manager.misbehave()
    managed.had.wait_for("ControlleeChanged", state="stopped")
    assert not managed.manager.scheduler_pids()


def test_stopped_while_what_a_stranger_started_is_dying(with_kill: ExternalSetup) -> None:
    """The leadership is given up once that is dead, too, not beside it."""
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


def test_stopped_beside_a_strangers_that_cannot_be_killed(with_kill: ExternalSetup) -> None:
    """Whoever gives the leadership up is told at once that it does not end, and when it has."""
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


def test_what_is_seen_in_a_unit_may_be_its_preparation() -> None:
    """Killed while it starts, an empty cgroup proves nothing: its manager may go on. It is told."""
    external = Mock(cgroup="/nowhere", kill=[], stop=["stop"])
    external.has_processes.return_value = True  # ExecStartPre.
    guard = ExternalFence(external, None, Mock())
    assert not guard.is_gone()
    external.has_processes.return_value = False
    guard.kill()
    assert external.run.call_args.args[0] == ["stop"]
    assert not guard.is_gone()


def test_a_flood_of_words(with_unit: ExternalSetup) -> None:
    """A warning is said once, not at every STATUS."""
    managed = with_unit
    managed.configure_and_start(status_interval=0.05)
    managed.manager.misbehave(status="3")
    before = len(managed.manager.commands_run())
    managed.had.wait_for("output", stream="supervisor")
    wait_until(lambda: len(managed.manager.commands_run()) > before + 5)
    managed.had.read_reports()
    assert not [said for said in managed.had.reports if said.get("stream") == "supervisor"]
