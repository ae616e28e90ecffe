"""The scheduler's whole tree dies, whatever it has done, and whichever process of HAD is killed."""

import contextlib
import hashlib
import os
import signal
from pathlib import Path

import pytest

from hadelect.supervisor.linux import boottime_ms
from tests.supervisor.harness import TREES, SupervisorProcess
from tests.support import needs
from tests.support.seeds import few_first
from tests.support.waiting import wait_until

# Most tests try only one kind of tree in `make test`, because all kinds are killed in the same way.
every_tree = pytest.mark.parametrize("kind", TREES)
one_tree_first = pytest.mark.parametrize("kind", few_first(TREES, 1))


def start_whole_tree(had: SupervisorProcess, kind: str) -> str:
    """Start the scheduler, wait for all its processes, and return the hash of the term's secret."""
    ready = had.configure_and_wait(kind)
    had.order("start", term=1, for_ms=30_000)
    had.wait_for_scheduler(1)
    wait_until(lambda: len(had.scheduler_pids()) == TREES[kind])
    return str(ready["secret_hash"])


@every_tree
def test_the_tree_is_dead_before_the_notice_reveals_the_secret(
    had: SupervisorProcess, kind: str
) -> None:
    secret_hash = start_whole_tree(had, kind)
    had.kill(had.daemon)
    notice = had.wait_for_notice()
    assert not had.scheduler_pids()
    assert (notice.kind, notice.term, notice.leader) == ("released", 1, had.member)
    assert hashlib.sha256(notice.secret.encode()).hexdigest() == secret_hash
    had.wait_for("born")


@one_tree_first
def test_the_daemon_reports_a_lost_supervisor_only_after_the_tree_is_dead(
    had: SupervisorProcess, kind: str
) -> None:
    start_whole_tree(had, kind)
    had.kill(had.process.pid)
    stopped = had.wait_for("ControlleeChanged", state="stopped")
    assert not had.scheduler_pids()
    assert (stopped["asked"], stopped["secret"]) == (True, "")
    had.wait_for("lost")
    assert not had.notices()


@pytest.mark.full
@needs.NAMESPACE_FENCE.mark
@every_tree
def test_the_tree_dies_if_supervisor_and_daemon_are_killed_together(
    had: SupervisorProcess, kind: str
) -> None:
    start_whole_tree(had, kind)
    # Freeze the supervisor, so that it cannot react to the daemon's death.
    had.kill(had.process.pid, signal.SIGSTOP)
    had.kill(had.daemon)
    had.kill(had.process.pid)
    wait_until(lambda: not had.scheduler_pids())


@one_tree_first
def test_the_tree_dies_with_the_init_and_the_same_term_can_start_again(
    had: SupervisorProcess, kind: str
) -> None:
    start_whole_tree(had, kind)
    had.kill(had.init)
    stopped = had.wait_for("ControlleeChanged", state="stopped")
    assert not had.scheduler_pids()
    assert stopped["asked"] is False
    assert "signal 9" in stopped["because"]
    had.order("start", term=1, for_ms=30_000)
    had.wait_for_scheduler(1)
    assert not had.notices()


@one_tree_first
def test_the_tree_dies_at_its_deadline_and_not_before(had: SupervisorProcess, kind: str) -> None:
    start_whole_tree(had, kind)
    asked = boottime_ms()
    had.order("extend", term=1, for_ms=300)
    stopped = had.wait_for("ControlleeChanged", state="stopped")
    assert stopped["at"] >= asked + 300
    assert not had.scheduler_pids()
    assert "not renewed" in stopped["because"]  # The init or the daemon gives this reason.


@one_tree_first
def test_the_tree_of_a_frozen_init_is_killed_and_its_death_is_proved(
    had: SupervisorProcess, kind: str
) -> None:
    start_whole_tree(had, kind)
    had.kill(had.init, signal.SIGSTOP)
    had.order("extend", term=1, for_ms=30_000)
    had.order("patience", ms=300)
    stopped = had.wait_for_death_proof()
    assert not had.scheduler_pids()
    assert stopped["asked"]
    assert stopped["secret"]


@one_tree_first
def test_a_stop_reveals_the_secret_and_ends_the_term(had: SupervisorProcess, kind: str) -> None:
    secret_hash = start_whole_tree(had, kind)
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
def test_the_supervisor_keeps_the_mount_namespace_open_until_the_tree_is_dead(
    had: SupervisorProcess,
) -> None:
    """Otherwise the init's exit would wait until the kernel has removed all its mounts."""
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


@needs.REAL_TIME.mark
def test_only_supervisor_and_init_have_real_time_priority(had: SupervisorProcess) -> None:
    """The supervisor and the init must meet their deadlines on a busy machine."""
    if os.getpriority(os.PRIO_PROCESS, 0) != 0:
        needs.excuse("the nice value 0, because HAD keeps any other")
    controllee = had.configure_and_start()["pid"]
    prompt = os.SCHED_RR | os.SCHED_RESET_ON_FORK
    assert [os.sched_getscheduler(pid) for pid in (had.process.pid, had.init)] == [prompt] * 2
    threads = [int(task.name) for task in Path(f"/proc/{had.process.pid}/task").iterdir()]
    wait_until(lambda: {os.sched_getscheduler(thread) for thread in threads} == {prompt})
    assert [os.sched_getscheduler(pid) for pid in (had.daemon, controllee)] == [os.SCHED_OTHER] * 2
