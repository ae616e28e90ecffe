"""A scheduler that another manager runs: what is asked of that manager and what it does."""

import hashlib
import os
import signal

import pytest

from tests import needs
from tests.supervisor.external_harness import ExternalSetup, times_run
from tests.supervisor.harness import FAR_MS
from tests.supervisor.other_manager import ask
from tests.waiting import wait_until

# What does not depend on the sure way to kill: the other one is for `make test-all`.
kill_first = pytest.mark.parametrize(
    "managed",
    ["kill", pytest.param("unit", marks=[needs.CGROUP.mark, pytest.mark.full])],
    indirect=True,
)


@pytest.mark.ci
def test_start_and_graceful_stop(managed: ExternalSetup) -> None:
    """START with the term, then STOP; nothing is killed, the secret is revealed once it is stopped,
    and the next term starts.
    """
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
def test_killed_by_command(managed: ExternalSetup) -> None:
    """A stop that must not wait asks no STOP. If KILL takes longer than the daemon's patience, the
    daemon verifies it, too.
    """
    managed.configure_and_start()
    managed.had.order("stop", term=1, kill=True)
    managed.had.wait_for("ControlleeChanged", state="stopped", asked=True)
    assert not managed.manager.scheduler_pids()
    assert times_run(managed, "stop") == 0


@pytest.mark.full
@pytest.mark.parametrize("by_hand", [True, False])
def test_ends_by_itself(managed: ExternalSetup, by_hand: bool) -> None:
    """A crash, or an administrator who stops it by the other manager: an end by itself, and the
    same term starts it again. A manager that might do so, too, is told not to.
    """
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
def test_restarted_in_its_term(managed: ExternalSetup) -> None:
    """STOP, and once nothing is left, START: the leadership goes on."""
    managed.configure_and_start()
    managed.had.order("end", term=1)
    stopped = managed.had.wait_for("ControlleeChanged", state="stopped")
    assert (stopped["asked"], managed.manager.scheduler_pids()) == (False, [])
    assert (times_run(managed, "stop"), times_run(managed, "kill")) == (1, 0)
    managed.start_scheduler()


@pytest.mark.full
@kill_first
def test_started_on_a_standby(managed: ExternalSetup) -> None:
    """Whoever starts it where nobody leads: it is killed and said, and this member is as before."""
    managed.configure_and_wait()
    managed.manager.run_by_hand("start")
    wait_until(lambda: not managed.manager.scheduler_pids())
    managed.had.wait_for("output", line="NEGOTIATOR runs here although this member does not lead, "
                   "and hadelect did not start it: it was killed")  # fmt: skip
    managed.start_scheduler()


@pytest.mark.full
@kill_first
def test_running_at_the_start(managed: ExternalSetup) -> None:
    """What an administrator started before is killed before this member takes part."""
    managed.manager.run_by_hand("start")
    wait_until(managed.manager.scheduler_pids)
    managed.configure_and_wait()
    assert not managed.manager.scheduler_pids()
    managed.start_scheduler()


@pytest.mark.full
def test_cannot_be_removed_at_the_start(with_kill: ExternalSetup) -> None:
    """What cannot be killed keeps the member out, and it says what it hears."""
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
def test_start_fails(managed: ExternalSetup, manner: str, words: str) -> None:
    """A START that fails, hangs or does nothing is an end with its reason; the next may work."""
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
def test_start_cannot_be_run(managed: ExternalSetup) -> None:
    """A START that is no program counts as an exec that failed, with the reason."""
    managed.configure_and_wait(start=["/no/such/program"])
    managed.had.order("start", term=1, for_ms=30_000)
    stopped = managed.had.wait_for("ControlleeChanged", state="stopped")
    assert stopped["exec_failed"]
    assert "cannot run /no/such/program: No such file" in stopped["because"]


@pytest.mark.full
@kill_first
def test_slow_start(managed: ExternalSetup) -> None:
    """A manager that starts it later than it says is waited for."""
    managed.configure_and_wait()
    managed.manager.misbehave(start="late")
    managed.start_scheduler()


@pytest.mark.full
@kill_first
def test_stopped_while_it_starts(managed: ExternalSetup) -> None:
    """A stop in the middle of a start that is still to come: the secret comes after both, and
    nothing comes to life afterwards without being killed.
    """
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
def test_stop_does_not_work(managed: ExternalSetup, manner: str) -> None:
    """A STOP that hangs, fails or does nothing: the sure way after the stop timeout."""
    managed.configure_and_start(stop_timeout=0.5)
    managed.manager.misbehave(stop=manner)
    managed.had.order("stop", term=1, kill=False)
    stopped = managed.had.wait_for("ControlleeChanged", state="stopped")
    assert stopped["secret"]
    assert "did not stop" in stopped["killed"]
    assert not managed.manager.scheduler_pids()


@pytest.mark.full
def test_extend(with_kill: ExternalSetup) -> None:
    """Its deadline is moved by the daemon's word, as for a program of ours."""
    managed = with_kill
    managed.configure_and_start()
    managed.had.order("extend", term=1, for_ms=4_000)
    managed.had.extend_and_wait(1, for_ms=FAR_MS)
    with pytest.raises(AssertionError):
        managed.had.wait_for("ControlleeChanged", patience_s=4.5)
    assert managed.manager.scheduler_pids()


@pytest.mark.full
def test_cannot_be_removed_from_a_standby(with_kill: ExternalSetup) -> None:
    """What somebody started where nobody leads, and what KILL does not kill: the member is unfit
    and says why, until it is gone.
    """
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
