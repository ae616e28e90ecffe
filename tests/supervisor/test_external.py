"""A scheduler that another manager runs: what is asked of that manager and what it does."""

import hashlib
import os
import signal

import pytest

from tests import needs
from tests.supervisor.external_harness import Pair, count
from tests.supervisor.harness import FAR_MS
from tests.supervisor.other_manager import ask
from tests.waiting import wait_until

# What does not depend on the sure way to kill: the other one is for `make test-all`.
kill_first = pytest.mark.parametrize(
    "two",
    ["kill", pytest.param("unit", marks=[needs.CGROUP.mark, pytest.mark.full])],
    indirect=True,
)


@pytest.mark.ci
def test_start_and_graceful_stop(two: Pair) -> None:
    """START with the term, then STOP; nothing is killed, the secret is revealed once it is stopped,
    and the next term starts.
    """
    ready = two.ready()
    running = two.running(term=71)
    if two.outside.cgroup:
        assert running["pid"] in two.outside.services()
    two.had.order("stop", term=71, kill=False)
    stopped = two.had.expect("ControlleeChanged", state="stopped", term=71)
    assert not two.outside.services()
    assert hashlib.sha256(stopped["secret"].encode()).hexdigest() == ready["secret_hash"]
    assert not stopped["killed"]
    asked = two.outside.asked()
    assert (asked.count("start 71"), asked.count("stop 71"), count(two, "kill")) == (1, 1, 0)
    two.running(term=135)


@pytest.mark.full
def test_killed_by_command(two: Pair) -> None:
    """A stop that must not wait asks no STOP. If KILL takes longer than the daemon's patience, the
    daemon verifies it, too.
    """
    two.raised()
    two.had.order("stop", term=1, kill=True)
    two.had.expect("ControlleeChanged", state="stopped", asked=True)
    assert not two.outside.services()
    assert count(two, "stop") == 0


@pytest.mark.full
@pytest.mark.parametrize("by_hand", [True, False])
def test_ends_by_itself(two: Pair, by_hand: bool) -> None:
    """A crash, or an administrator who stops it by the other manager: an end by itself, and the
    same term starts it again. A manager that might do so, too, is told not to.
    """
    two.raised()
    if by_hand:
        two.outside.do("stop")
    else:
        os.kill(two.outside.services()[0], signal.SIGKILL)
    stopped = two.had.expect("ControlleeChanged", state="stopped")
    assert (stopped["asked"], stopped["exec_failed"]) == (False, False)
    assert "hadelect did not stop it" in stopped["because"]
    assert count(two, "kill") == (0 if two.outside.cgroup else 1)
    two.running()


@pytest.mark.full
@kill_first
def test_restarted_in_its_term(two: Pair) -> None:
    """STOP, and once nothing is left, START: the leadership goes on."""
    two.raised()
    two.had.order("end", term=1)
    stopped = two.had.expect("ControlleeChanged", state="stopped")
    assert (stopped["asked"], two.outside.services()) == (False, [])
    assert (count(two, "stop"), count(two, "kill")) == (1, 0)
    two.running()


@pytest.mark.full
@kill_first
def test_started_on_a_standby(two: Pair) -> None:
    """Whoever starts it where nobody leads: it is killed and said, and this member is as before."""
    two.ready()
    two.outside.do("start")
    wait_until(lambda: not two.outside.services())
    two.had.expect("output", line="NEGOTIATOR runs here although this member does not lead, "
                   "and hadelect did not start it: it was killed")  # fmt: skip
    two.running()


@pytest.mark.full
@kill_first
def test_running_at_the_start(two: Pair) -> None:
    """What an administrator started before is killed before this member takes part."""
    two.outside.do("start")
    wait_until(two.outside.services)
    two.ready()
    assert not two.outside.services()
    two.running()


@pytest.mark.full
def test_cannot_be_removed_at_the_start(with_kill: Pair) -> None:
    """What cannot be killed keeps the member out, and it says what it hears."""
    two = with_kill
    two.outside.do("start")
    two.outside.manners(kill="5")
    two.had.expect("born")
    two.configure()
    assert "cannot be killed" in two.had.expect("OrphanStillRunning")["because"]
    assert two.outside.services()
    two.outside.manners()
    two.had.expect("SupervisorReady")
    assert not two.outside.services()


@pytest.mark.full
@pytest.mark.parametrize(
    "manner, words",
    [
        ("4", "START ended with exit code 4"),
        ("hang", "START did not end within 8 s"),
        ("deaf", "START succeeded, but nothing runs after 8 s"),
    ],
)
def test_start_fails(two: Pair, manner: str, words: str) -> None:
    """A START that fails, hangs or does nothing is an end with its reason; the next may work."""
    two.ready(start_grace=8.0)
    two.outside.manners(start=manner)
    two.had.order("start", term=1, for_ms=30_000)
    stopped = two.had.expect("ControlleeChanged", state="stopped")
    assert words in stopped["because"]
    assert (stopped["asked"], stopped["exec_failed"]) == (False, False)
    two.outside.manners()
    two.running()


@pytest.mark.full
@kill_first
def test_start_cannot_be_run(two: Pair) -> None:
    """A START that is no program counts as an exec that failed, with the reason."""
    two.ready(start=["/no/such/program"])
    two.had.order("start", term=1, for_ms=30_000)
    stopped = two.had.expect("ControlleeChanged", state="stopped")
    assert stopped["exec_failed"]
    assert "cannot run /no/such/program: No such file" in stopped["because"]


@pytest.mark.full
@kill_first
def test_slow_start(two: Pair) -> None:
    """A manager that starts it later than it says is waited for."""
    two.ready()
    two.outside.manners(start="late")
    two.running()


@pytest.mark.full
@kill_first
def test_stopped_while_it_starts(two: Pair) -> None:
    """A stop in the middle of a start that is still to come: the secret comes after both, and
    nothing comes to life afterwards without being killed.
    """
    two.ready()
    two.outside.manners(start="hang")
    two.had.order("start", term=1, for_ms=30_000)
    wait_until(lambda: count(two, "start"))
    two.had.order("stop", term=1, kill=False)
    assert two.had.expect("ControlleeChanged", state="stopped")["secret"]
    assert not two.outside.services()
    two.outside.manners()
    two.running(term=65)


@pytest.mark.full
@pytest.mark.parametrize("manner", ["hang", "deaf", "1"])
def test_stop_does_not_work(two: Pair, manner: str) -> None:
    """A STOP that hangs, fails or does nothing: the sure way after the stop timeout."""
    two.raised(stop_timeout=0.5)
    two.outside.manners(stop=manner)
    two.had.order("stop", term=1, kill=False)
    stopped = two.had.expect("ControlleeChanged", state="stopped")
    assert stopped["secret"]
    assert "did not stop" in stopped["killed"]
    assert not two.outside.services()


@pytest.mark.full
def test_extend(with_kill: Pair) -> None:
    """Its deadline is moved by the daemon's word, as for a program of ours."""
    two = with_kill
    two.raised()
    two.had.order("extend", term=1, for_ms=4_000)
    two.had.extended(1, for_ms=FAR_MS)
    with pytest.raises(AssertionError):
        two.had.expect("ControlleeChanged", patience_s=4.5)
    assert two.outside.services()


@pytest.mark.full
def test_cannot_be_removed_from_a_standby(with_kill: Pair) -> None:
    """What somebody started where nobody leads, and what KILL does not kill: the member is unfit
    and says why, until it is gone.
    """
    two = with_kill
    two.ready()
    two.outside.manners(kill="5")
    ask(two.outside.directory, "start")
    assert "cannot be killed" in two.had.expect("OrphanStillRunning")["because"]
    two.had.order("start", term=1, for_ms=30_000)
    assert "has not ended yet" in two.had.expect("ControlleeChanged", state="stopped")["because"]
    two.outside.manners()
    two.had.expect("SupervisorReady")
    assert not two.outside.services()
    two.running()
