"""The daemon learns when the scheduler was killed, whoever has killed it."""

import signal

import pytest

from hadelect.supervisor.linux import boottime_ms
from tests.supervisor.harness import CGROUP, NAMESPACE, SupervisorProcess, is_alive
from tests.support.processes import frozen
from tests.support.waiting import wait_until


@pytest.mark.ci
@pytest.mark.parametrize("kind", [NAMESPACE, CGROUP, "subreaper"])
def test_the_time_of_the_first_kill_is_reported(had: SupervisorProcess, kind: str) -> None:
    """The init kills the scheduler while the daemon is frozen. The daemon's kill comes second."""
    init = had.configure_and_start(fence=kind, allow_unfenced=True)["init"]
    before = boottime_ms()
    had.extend_and_wait(1, 2000)
    with frozen(had.process.pid, had.daemon):
        wait_until(lambda: not is_alive(init))
        after = boottime_ms()
        had.kill(had.daemon, signal.SIGCONT)
        assert had.wait_for("ControlleeChanged", state="stopped")["killed_at"] == 0
    assert before + 2000 <= had.wait_for_death_proof()["killed_at"] <= after
