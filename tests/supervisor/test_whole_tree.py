"""Whatever the scheduler did to itself, and whoever of us is killed: its whole tree dies."""

import contextlib
import hashlib
import os
import signal
from pathlib import Path

import pytest

from hadelect.supervisor.linux import boottime_ms
from tests import needs
from tests.seeds import few_first
from tests.supervisor.harness import TREES, SupervisorProcess
from tests.waiting import wait_until

# `make test` tries every kind of tree where the supervisor kills it and where only the kernel is
# left to do so, and one kind in all other cases: who kills does not know what a tree did to itself.
every_tree = pytest.mark.parametrize("kind", TREES)
one_tree_first = pytest.mark.parametrize("kind", few_first(TREES, 1))


def raised(had: SupervisorProcess, kind: str) -> str:
    """Its tree is as large as it gets; the hash of its secret."""
    ready = had.configure_and_wait(kind)
    had.order("start", term=1, for_ms=30_000)
    had.wait_for_scheduler(1)
    wait_until(lambda: len(had.scheduler_pids()) == TREES[kind])
    return str(ready["secret_hash"])


@every_tree
def test_daemon_killed(had: SupervisorProcess, kind: str) -> None:
    """When the daemon is killed its tree is dead before the notice is sent, and the notice's secret
    is the one whose hash the daemon was given.
    """
    secret_hash = raised(had, kind)
    had.kill(had.daemon)
    told = had.wait_for_notice()
    assert not had.scheduler_pids()
    assert (told.kind, told.term, told.leader) == ("released", 1, had.member)
    assert hashlib.sha256(told.secret.encode()).hexdigest() == secret_hash
    had.wait_for("born")


@one_tree_first
def test_supervisor_killed(had: SupervisorProcess, kind: str) -> None:
    """When the supervisor is killed the daemon says STOPPED, and then that it is lost, only once
    nothing of the tree is left.
    """
    raised(had, kind)
    had.kill(had.process.pid)
    stopped = had.wait_for("ControlleeChanged", state="stopped")
    assert not had.scheduler_pids()
    assert (stopped["asked"], stopped["secret"]) == (True, "")
    had.wait_for("lost")
    assert not had.notices()


@pytest.mark.full
@needs.NAMESPACE_FENCE.mark
@every_tree
def test_supervisor_and_daemon_killed(had: SupervisorProcess, kind: str) -> None:
    """When both are killed the kernel kills the tree: nobody is left to do it."""
    raised(had, kind)
    had.kill(had.process.pid, signal.SIGSTOP)  # Neither sees the other's end.
    had.kill(had.daemon)
    had.kill(had.process.pid)
    wait_until(lambda: not had.scheduler_pids())


@one_tree_first
def test_init_killed(had: SupervisorProcess, kind: str) -> None:
    """When the init is killed the tree dies with it; that is an end by itself, and the same term
    may be started again.
    """
    raised(had, kind)
    had.kill(had.init)
    stopped = had.wait_for("ControlleeChanged", state="stopped")
    assert not had.scheduler_pids()
    assert stopped["asked"] is False
    assert "signal 9" in stopped["because"]
    had.order("start", term=1, for_ms=30_000)
    had.wait_for_scheduler(1)
    assert not had.notices()


@one_tree_first
def test_deadline(had: SupervisorProcess, kind: str) -> None:
    """When nobody extends it the tree is killed at its deadline, not before, and soon after."""
    raised(had, kind)
    asked = boottime_ms()
    had.order("extend", term=1, for_ms=300)
    stopped = had.wait_for("ControlleeChanged", state="stopped")
    assert stopped["at"] >= asked + 300
    assert not had.scheduler_pids()
    assert "not renewed" in stopped["because"]  # Says the init; on a busy machine the daemon.


@one_tree_first
def test_frozen_init(had: SupervisorProcess, kind: str) -> None:
    """A frozen init acknowledges nothing: the daemon kills it, and the supervisor, which is awake,
    adds the proof.
    """
    raised(had, kind)
    had.kill(had.init, signal.SIGSTOP)
    had.order("extend", term=1, for_ms=30_000)
    had.order("patience", ms=300)
    stopped = had.wait_for_death_proof()
    assert not had.scheduler_pids()
    assert stopped["asked"]
    assert stopped["secret"]


@one_tree_first
def test_stop(had: SupervisorProcess, kind: str) -> None:
    """An asked stop reveals the secret once nothing is left; its term never starts again, the next
    one does.
    """
    secret_hash = raised(had, kind)
    had.order("stop", term=1, kill=True)
    stopped = had.wait_for_death_proof()
    assert not had.scheduler_pids()
    assert stopped["asked"] is True
    assert hashlib.sha256(stopped["secret"].encode()).hexdigest() == secret_hash
    assert stopped["next_secret_hash"] not in ("", secret_hash)
    had.order("start", term=1, for_ms=30_000)
    refused = had.wait_for("ControlleeChanged")
    assert "has already ended" in refused["because"]
    had.order("start", term=2, for_ms=30_000)
    had.wait_for_scheduler(2)


@pytest.mark.full
@needs.NAMESPACE_FENCE.mark
def test_its_mounts_are_held(had: SupervisorProcess) -> None:
    """An init's end does not wait until the kernel has taken down its mounts: the supervisor has
    them, too, from before the start until the tree is buried.
    """
    had.configure_and_start()
    mounts = Path(f"/proc/{had.init}/ns/mnt").readlink()

    def held() -> list[Path]:
        found = []
        for fd in Path(f"/proc/{had.process.pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                found.append(fd.readlink())
        return [target for target in found if target.name.startswith("mnt:")]

    assert held() == [mounts]
    had.kill(had.daemon)
    had.wait_for_notice()
    wait_until(lambda: mounts not in held())


@needs.PRIORITY.mark
def test_who_kills_goes_first(had: SupervisorProcess) -> None:
    """Supervisor and init keep their deadlines on a busy machine; whatever else runs is as ever."""
    if os.getpriority(os.PRIO_PROCESS, 0) != 0:
        needs.excuse("the nice value 0, because HAD keeps any other")
    controllee = had.configure_and_start()["pid"]
    prompt = os.SCHED_RR | os.SCHED_RESET_ON_FORK
    assert [os.sched_getscheduler(pid) for pid in (had.process.pid, had.init)] == [prompt] * 2
    threads = [int(task.name) for task in Path(f"/proc/{had.process.pid}/task").iterdir()]
    wait_until(lambda: {os.sched_getscheduler(thread) for thread in threads} == {prompt})
    assert [os.sched_getscheduler(pid) for pid in (had.daemon, controllee)] == [os.SCHED_OTHER] * 2
