"""The lock of a scheduler on replicated state, as whoever would install another sees it."""

import fcntl
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hadelect.supervisor import state_lock
from hadelect.supervisor.linux import boot_id
from tests import needs
from tests.supervisor.external_harness import ExternalSetup
from tests.supervisor.harness import CGROUP, NAMESPACE, PATIENCE_S, SupervisorProcess, is_alive
from tests.waiting import wait_until

pytestmark = pytest.mark.ci


def lock_of(had: SupervisorProcess) -> Path:
    return had.state_dir / "state.lock"


def is_free(had: SupervisorProcess) -> bool:
    """As an installation asks: exclusively, without waiting."""
    with lock_of(had).open("rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True


@contextmanager
def installing(had: SupervisorProcess) -> Iterator[None]:
    """Another process that installs, for as long as the block lasts."""
    words = (
        "import fcntl, sys; f = open(sys.argv[1]); fcntl.flock(f, 2)"
        "; print('holds', flush=True); sys.stdin.read()"
    )
    holder = subprocess.Popen(
        [sys.executable, "-c", words, str(lock_of(had))],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    assert holder.stdout
    assert holder.stdin
    holder.stdout.readline()
    try:
        yield
    finally:
        holder.stdin.close()
        holder.wait()
        holder.stdout.close()


def test_held_while_it_runs(had: SupervisorProcess) -> None:
    """From the start until its end is verified; a warm init holds nothing, a scheduler has no
    descriptor of it.
    """
    had.configure_and_wait(replicates=True)
    assert is_free(had)
    had.order("start", term=1, for_ms=30_000)
    had.wait_for_scheduler(1)
    assert not is_free(had)
    for pid in had.scheduler_pids():
        links = [link.readlink().name for link in Path(f"/proc/{pid}/fd").iterdir()]
        assert "state.lock" not in links
    had.order("stop", term=1, kill=False)
    had.wait_for("ControlleeChanged", state="stopped", term=1)
    wait_until(lambda: is_free(had))
    assert not had.scheduler_pids()


def test_nothing_is_replicated(had: SupervisorProcess) -> None:
    """There is no lock."""
    had.configure_and_start()
    assert not lock_of(had).exists()


@pytest.mark.parametrize("fence", [NAMESPACE, CGROUP])
def test_supervisor_and_daemon_are_killed(had: SupervisorProcess, fence: str) -> None:
    """Who gets the lock finds nobody alive."""
    had.configure_and_start(replicates=True, fence=fence)
    had.kill(had.process.pid, signal.SIGSTOP)  # Neither sees the other's end.
    had.kill(had.daemon)
    had.kill(had.process.pid)
    wait_until(lambda: is_free(had))
    wait_until(lambda: not had.scheduler_pids())


@needs.CGROUP.mark
def test_a_frozen_init_keeps_it(had: SupervisorProcess) -> None:
    """Its tree lives on without supervisor and daemon: nothing is installed under it."""
    had.configure_and_start(replicates=True, fence="cgroup")
    for pid in (had.init, had.process.pid):  # Alone for a moment, a daemon would end the tree.
        had.kill(pid, signal.SIGSTOP)
    had.kill(had.daemon)
    wait_until(lambda: not is_alive(had.daemon))
    had.kill(had.process.pid)
    had.process.wait(PATIENCE_S)
    assert had.scheduler_pids()
    assert not is_free(had)
    had.kill(had.init, signal.SIGCONT)
    wait_until(lambda: is_free(had))
    assert not had.scheduler_pids()


@needs.NAMESPACE_FENCE.mark  # StuckFence does not look for the orphans of a killed init.
def test_an_end_that_is_not_verified_keeps_it(tmp_path: Path) -> None:
    """The init is dead; that nothing of its tree is left is not certain yet."""
    verified = tmp_path / "verified"
    with SupervisorProcess(tmp_path / "state", "--stuck", str(verified)) as had:
        had.configure_and_start(replicates=True)
        had.kill(had.init)
        wait_until(lambda: not is_alive(had.init))
        assert not is_free(had)
        verified.touch()
        wait_until(lambda: is_free(had))


def test_a_start_waits_for_a_switch(tmp_path: Path) -> None:
    """It is not refused for what takes milliseconds; its deadline is held meanwhile."""
    with SupervisorProcess(tmp_path / "state", "--patient") as had:
        had.configure_and_wait(replicates=True)
        with installing(had):
            had.order("start", term=1, for_ms=30_000)
            had.extend_and_wait(1, for_ms=31_000)
            assert not had.scheduler_pids()
        had.wait_for_scheduler(1)
        assert not is_free(had)


def test_a_start_does_not_wait_for_ever(had: SupervisorProcess) -> None:
    """It says whom to ask; the next one works."""
    had.configure_and_wait(replicates=True)
    with installing(had):
        had.order("start", term=1, for_ms=30_000)
        stopped = had.wait_for("ControlleeChanged", state="stopped", term=1)
        assert "the replication daemon" in stopped["because"]
        assert not had.scheduler_pids()
    had.order("start", term=1, for_ms=30_000)
    had.wait_for_scheduler(1)


def test_a_deadline_is_held_while_a_start_waits(had: SupervisorProcess) -> None:
    """Nothing runs after it, whoever lets go of the lock later."""
    had.configure_and_wait(replicates=True)
    with installing(had):
        had.order("start", term=1, for_ms=200)
        stopped = had.wait_for("ControlleeChanged", state="stopped", term=1)
        assert "the lease " in stopped["because"]
    assert not had.scheduler_pids()


@pytest.mark.parametrize("loss", ["a root", "all content", "a file's content, in a power cut"])
def test_the_state_is_gone_in_the_moment_of_the_start(
    had: SupervisorProcess, tmp_path: Path, loss: str
) -> None:
    """Nothing runs, and it is no fault of the program's; once the state is back, it starts."""
    state, log = tmp_path / "spool", tmp_path / "job_queue.log"
    (state / "jobs").mkdir(parents=True)
    (state / "jobs" / "17").write_bytes(b"held")
    log.write_bytes(b"105" if "cut" in loss else b"")
    had.configure_and_wait(replicates=True)
    path = state_lock.precheck_path(str(lock_of(had)))
    state_lock.write_precheck(path, [str(state), str(log)], [str(log)], content=True)
    gone = state / "jobs" / "17" if loss == "all content" else log
    gone.rename(tmp_path / "gone")
    if "cut" in loss:
        log.touch()
        Path(path).write_text(Path(path).read_text().replace(boot_id(), "another"))
    had.order("start", term=1, for_ms=30_000)
    stopped = had.wait_for("ControlleeChanged", state="stopped", term=1)
    assert "the state is " in stopped["because"]
    assert not stopped["exec_failed"]
    assert not had.scheduler_pids()
    (tmp_path / "gone").rename(gone)
    had.order("start", term=1, for_ms=30_000)
    had.wait_for_scheduler(1)


def test_what_is_expected_cannot_be_read(had: SupervisorProcess) -> None:
    """It says who writes it anew."""
    had.configure_and_wait(replicates=True)
    Path(state_lock.precheck_path(str(lock_of(had)))).write_bytes(b"{")
    had.order("start", term=1, for_ms=30_000)
    stopped = had.wait_for("ControlleeChanged", state="stopped", term=1)
    assert "restart the replication daemon" in stopped["because"]


@pytest.mark.full
def test_another_manager_starts_nothing_on_nothing(managed: ExternalSetup, tmp_path: Path) -> None:
    managed.configure_and_wait(replicates=True)
    path = state_lock.precheck_path(str(lock_of(managed.had)))
    state_lock.write_precheck(path, [str(tmp_path / "gone")], [], content=False)
    managed.had.order("start", term=1, for_ms=30_000)
    stopped = managed.had.wait_for("ControlleeChanged", state="stopped", term=1)
    assert "the state is gone" in stopped["because"]
    assert not managed.manager.scheduler_pids()


@pytest.mark.full
def test_what_another_manager_runs(managed: ExternalSetup) -> None:
    """The same, from before START until the end is verified."""
    managed.configure_and_wait(replicates=True)
    assert is_free(managed.had)
    managed.start_scheduler()
    assert not is_free(managed.had)
    managed.had.order("stop", term=1, kill=False)
    managed.had.wait_for("ControlleeChanged", state="stopped")
    wait_until(lambda: is_free(managed.had))
    assert not managed.manager.scheduler_pids()
