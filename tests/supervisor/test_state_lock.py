"""state.lock keeps the replication daemon from installing a copy while the scheduler runs."""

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
from tests.supervisor.external_harness import ExternalSetup
from tests.supervisor.harness import CGROUP, NAMESPACE, PATIENCE_S, SupervisorProcess, is_alive
from tests.support import needs
from tests.support.waiting import wait_until

pytestmark = pytest.mark.ci


def lock_of(had: SupervisorProcess) -> Path:
    return had.state_dir / "state.lock"


def is_free(had: SupervisorProcess) -> bool:
    """Return whether an exclusive lock, which an installation needs, can be taken at once."""
    with lock_of(had).open("rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True


@contextmanager
def installing(had: SupervisorProcess) -> Iterator[None]:
    """Hold the lock in another process, as the installation of a copy does."""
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


def test_the_lock_is_held_while_the_scheduler_runs_and_is_not_inherited(
    had: SupervisorProcess,
) -> None:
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


def test_there_is_no_lock_without_replication(had: SupervisorProcess) -> None:
    had.configure_and_start()
    assert not lock_of(had).exists()


@pytest.mark.parametrize("fence", [NAMESPACE, CGROUP])
def test_the_lock_is_freed_and_the_scheduler_dies_if_supervisor_and_daemon_are_killed(
    had: SupervisorProcess, fence: str
) -> None:
    had.configure_and_start(replicates=True, fence=fence, allow_unfenced=True)
    # Freeze the supervisor, so that it cannot react to the daemon's death.
    had.kill(had.process.pid, signal.SIGSTOP)
    had.kill(had.daemon)
    had.kill(had.process.pid)
    wait_until(lambda: is_free(had))
    wait_until(lambda: not had.scheduler_pids())


@needs.CGROUP.mark
def test_a_frozen_init_holds_the_lock_as_long_as_its_scheduler_lives(
    had: SupervisorProcess,
) -> None:
    had.configure_and_start(replicates=True, fence="cgroup", allow_unfenced=True)
    for pid in (had.init, had.process.pid):  # Otherwise they would kill the tree.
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
def test_the_lock_is_held_until_the_death_of_the_scheduler_is_verified(tmp_path: Path) -> None:
    verified = tmp_path / "verified"
    with SupervisorProcess(tmp_path / "state", "--stuck", str(verified)) as had:
        had.configure_and_start(replicates=True)
        had.kill(had.init)
        wait_until(lambda: not is_alive(had.init))
        assert not is_free(had)
        verified.touch()
        wait_until(lambda: is_free(had))


def test_a_start_waits_for_an_installation(tmp_path: Path) -> None:
    with SupervisorProcess(tmp_path / "state", "--patient") as had:
        had.configure_and_wait(replicates=True)
        with installing(had):
            had.order("start", term=1, for_ms=30_000)
            had.extend_and_wait(1, for_ms=31_000)
            assert not had.scheduler_pids()
        had.wait_for_scheduler(1)
        assert not is_free(had)


def test_a_start_fails_if_an_installation_takes_too_long(had: SupervisorProcess) -> None:
    had.configure_and_wait(replicates=True)
    with installing(had):
        had.order("start", term=1, for_ms=30_000)
        stopped = had.wait_for("ControlleeChanged", state="stopped", term=1)
        assert "the replication daemon" in stopped["because"]
        assert not had.scheduler_pids()
    had.order("start", term=1, for_ms=30_000)
    had.wait_for_scheduler(1)


def test_the_deadline_applies_while_a_start_waits_for_the_lock(had: SupervisorProcess) -> None:
    had.configure_and_wait(replicates=True)
    with installing(had):
        had.order("start", term=1, for_ms=200)
        stopped = had.wait_for("ControlleeChanged", state="stopped", term=1)
        assert "the lease " in stopped["because"]
    assert not had.scheduler_pids()


@pytest.mark.parametrize("loss", ["a root", "all content", "a file's content, in a power cut"])
def test_a_start_is_refused_while_the_state_is_gone(
    had: SupervisorProcess, tmp_path: Path, loss: str
) -> None:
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


def test_a_damaged_file_about_the_expected_state_refuses_the_start_with_the_remedy(
    had: SupervisorProcess,
) -> None:
    had.configure_and_wait(replicates=True)
    Path(state_lock.precheck_path(str(lock_of(had)))).write_bytes(b"{")
    had.order("start", term=1, for_ms=30_000)
    stopped = had.wait_for("ControlleeChanged", state="stopped", term=1)
    assert "restart the replication daemon" in stopped["because"]


@pytest.mark.full
def test_an_external_manager_is_not_started_while_the_state_is_gone(
    managed: ExternalSetup, tmp_path: Path
) -> None:
    managed.configure_and_wait(replicates=True)
    path = state_lock.precheck_path(str(lock_of(managed.had)))
    state_lock.write_precheck(path, [str(tmp_path / "gone")], [], content=False)
    managed.had.order("start", term=1, for_ms=30_000)
    stopped = managed.had.wait_for("ControlleeChanged", state="stopped", term=1)
    assert "the state is gone" in stopped["because"]
    assert not managed.manager.scheduler_pids()


@pytest.mark.full
def test_the_lock_is_also_held_for_an_external_manager(managed: ExternalSetup) -> None:
    managed.configure_and_wait(replicates=True)
    assert is_free(managed.had)
    managed.start_scheduler()
    assert not is_free(managed.had)
    managed.had.order("stop", term=1, kill=False)
    managed.had.wait_for("ControlleeChanged", state="stopped")
    wait_until(lambda: is_free(managed.had))
    assert not managed.manager.scheduler_pids()
