"""How the supervisor starts and stops a scheduler through an external manager."""

import hashlib
import os
import signal

import pytest

from tests.supervisor.external_harness import ExternalSetup, times_run
from tests.supervisor.harness import FAR_MS
from tests.supervisor.other_manager import ask
from tests.support import needs
from tests.support.waiting import wait_until

# For tests in which the way to kill does not matter.
kill_first = pytest.mark.parametrize(
    "managed",
    ["kill", pytest.param("unit", marks=[needs.CGROUP.mark, pytest.mark.full])],
    indirect=True,
)


@pytest.mark.ci
def test_start_and_stop_each_run_once_with_the_term_and_nothing_is_killed(
    managed: ExternalSetup,
) -> None:
    ready = managed.configure_and_wait()
    running = managed.start_scheduler(term=71)
    if managed.manager.cgroup:
        assert running["pid"] in managed.manager.scheduler_pids()
    managed.had.order("stop", term=71, kill=False)
    stopped = managed.had.wait_for("ControlleeChanged", state="stopped", term=71)
    assert not managed.manager.scheduler_pids()
    assert hashlib.sha256(stopped["secret"].encode()).hexdigest() == ready["secret_hash"]
    assert not stopped["killed"]
    asked = managed.manager.commands_run()
    assert (asked.count("start 71"), asked.count("stop 71"), times_run(managed, "kill")) == (
        1,
        1,
        0,
    )
    managed.start_scheduler(term=135)


@pytest.mark.full
def test_a_kill_does_not_run_the_stop_command(managed: ExternalSetup) -> None:
    managed.configure_and_start()
    managed.had.order("stop", term=1, kill=True)
    managed.had.wait_for("ControlleeChanged", state="stopped", asked=True)
    assert not managed.manager.scheduler_pids()
    assert times_run(managed, "stop") == 0


@pytest.mark.full
@pytest.mark.parametrize("by_hand", [True, False])
def test_an_end_that_hadelect_did_not_order_is_reported_and_the_term_can_start_again(
    managed: ExternalSetup, by_hand: bool
) -> None:
    """Without a unit, KILL still runs, so that the manager does not restart the scheduler."""
    managed.configure_and_start()
    if by_hand:
        managed.manager.run_by_hand("stop")
    else:
        os.kill(managed.manager.scheduler_pids()[0], signal.SIGKILL)
    stopped = managed.had.wait_for("ControlleeChanged", state="stopped")
    assert (stopped["asked"], stopped["exec_failed"]) == (False, False)
    assert "hadelect did not stop it" in stopped["because"]
    assert times_run(managed, "kill") == (0 if managed.manager.cgroup else 1)
    managed.start_scheduler()


@pytest.mark.full
@kill_first
def test_a_restart_within_a_term_uses_stop_and_no_kill(managed: ExternalSetup) -> None:
    managed.configure_and_start()
    managed.had.order("end", term=1)
    stopped = managed.had.wait_for("ControlleeChanged", state="stopped")
    assert (stopped["asked"], managed.manager.scheduler_pids()) == (False, [])
    assert (times_run(managed, "stop"), times_run(managed, "kill")) == (1, 0)
    managed.start_scheduler()


@pytest.mark.full
@kill_first
def test_a_scheduler_that_is_started_on_a_standby_is_killed_and_logged(
    managed: ExternalSetup,
) -> None:
    managed.configure_and_wait()
    managed.manager.run_by_hand("start")
    wait_until(lambda: not managed.manager.scheduler_pids())
    managed.had.wait_for("output", line="NEGOTIATOR runs here although this member does not lead, "
                   "and hadelect did not start it: it was killed")  # fmt: skip
    managed.start_scheduler()


@pytest.mark.full
@kill_first
def test_a_scheduler_that_already_runs_is_killed_before_the_supervisor_is_ready(
    managed: ExternalSetup,
) -> None:
    managed.manager.run_by_hand("start")
    wait_until(managed.manager.scheduler_pids)
    managed.configure_and_wait()
    assert not managed.manager.scheduler_pids()
    managed.start_scheduler()


@pytest.mark.full
def test_the_supervisor_is_not_ready_while_an_earlier_scheduler_cannot_be_killed(
    with_kill: ExternalSetup,
) -> None:
    managed = with_kill
    managed.manager.run_by_hand("start")
    managed.manager.misbehave(kill="5")
    managed.had.wait_for("born")
    managed.configure()
    assert "cannot be killed" in managed.had.wait_for("OrphanStillRunning")["because"]
    assert managed.manager.scheduler_pids()
    managed.manager.misbehave()
    managed.had.wait_for("SupervisorReady")
    assert not managed.manager.scheduler_pids()


@pytest.mark.full
@pytest.mark.parametrize(
    "manner, words",
    [
        ("4", "START ended with exit code 4"),
        ("hang", "START did not end within 8 s"),
        ("deaf", "START succeeded, but nothing runs after 8 s"),
    ],
)
def test_a_start_command_that_fails_hangs_or_does_nothing_is_reported(
    managed: ExternalSetup, manner: str, words: str
) -> None:
    managed.configure_and_wait(start_grace=8.0)
    managed.manager.misbehave(start=manner)
    managed.had.order("start", term=1, for_ms=30_000)
    stopped = managed.had.wait_for("ControlleeChanged", state="stopped")
    assert words in stopped["because"]
    assert (stopped["asked"], stopped["exec_failed"]) == (False, False)
    managed.manager.misbehave()
    managed.start_scheduler()


@pytest.mark.full
@kill_first
def test_a_missing_start_command_is_reported_as_a_failed_exec(managed: ExternalSetup) -> None:
    managed.configure_and_wait(start=["/no/such/program"])
    managed.had.order("start", term=1, for_ms=30_000)
    *before, stopped = managed.had.wait_for_reports_up_to("ControlleeChanged", state="stopped")
    assert stopped["exec_failed"]
    assert stopped["because"] == "START ended with exit code 127"
    logged = "".join(report["line"] for report in before if report["event"] == "output")
    assert "cannot run /no/such/program: No such file" in logged


@pytest.mark.full
@kill_first
def test_a_scheduler_that_appears_after_the_start_command_has_ended_is_awaited(
    managed: ExternalSetup,
) -> None:
    managed.configure_and_wait()
    managed.manager.misbehave(start="late")
    managed.start_scheduler()


@pytest.mark.full
@kill_first
def test_a_stop_during_a_hanging_start_ends_the_term_without_a_scheduler(
    managed: ExternalSetup,
) -> None:
    managed.configure_and_wait()
    managed.manager.misbehave(start="hang")
    managed.had.order("start", term=1, for_ms=30_000)
    wait_until(lambda: times_run(managed, "start"))
    managed.had.order("stop", term=1, kill=False)
    assert managed.had.wait_for("ControlleeChanged", state="stopped")["secret"]
    assert not managed.manager.scheduler_pids()
    managed.manager.misbehave()
    managed.start_scheduler(term=65)


@pytest.mark.full
@pytest.mark.parametrize("manner", ["hang", "deaf", "1"])
def test_the_scheduler_is_killed_if_the_stop_command_does_not_end_it_in_time(
    managed: ExternalSetup, manner: str
) -> None:
    managed.configure_and_start(stop_timeout=0.5)
    managed.manager.misbehave(stop=manner)
    managed.had.order("stop", term=1, kill=False)
    stopped = managed.had.wait_for("ControlleeChanged", state="stopped")
    assert stopped["secret"]
    assert "did not stop" in stopped["killed"]
    assert not managed.manager.scheduler_pids()


@pytest.mark.full
def test_extend_moves_the_deadline(with_kill: ExternalSetup) -> None:
    managed = with_kill
    managed.configure_and_start()
    managed.had.order("extend", term=1, for_ms=4_000)
    managed.had.extend_and_wait(1, for_ms=FAR_MS)
    managed.had.assert_no_report("ControlleeChanged", within=4.5)
    assert managed.manager.scheduler_pids()


@pytest.mark.full
def test_a_start_is_refused_while_a_foreign_scheduler_cannot_be_killed(
    with_kill: ExternalSetup,
) -> None:
    managed = with_kill
    managed.configure_and_wait()
    managed.manager.misbehave(kill="5")
    ask(managed.manager.directory, "start")
    assert "cannot be killed" in managed.had.wait_for("OrphanStillRunning")["because"]
    managed.had.order("start", term=1, for_ms=30_000)
    assert (
        "has not ended yet" in managed.had.wait_for("ControlleeChanged", state="stopped")["because"]
    )
    managed.manager.misbehave()
    managed.had.wait_for("SupervisorReady")
    assert not managed.manager.scheduler_pids()
    managed.start_scheduler()
