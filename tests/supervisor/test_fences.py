"""The fences `cgroup` and `subreaper` also end the whole tree, and the right fence is chosen."""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from hadelect.supervisor import fence, previous_run
from hadelect.supervisor.packets import text
from hadelect.supervisor.pidfds import open_pidfd
from hadelect.supervisor.processes import children_of
from tests.supervisor.harness import (
    CGROUP,
    FAR_MS,
    HERE,
    NAMESPACE,
    PATIENCE_S,
    TREES,
    SupervisorProcess,
    is_alive,
    unread_packets,
)
from tests.support import needs
from tests.support.processes import QUOTED_PYTHON, ROOT
from tests.support.seeds import few_first
from tests.support.waiting import wait_until

fall_backs = pytest.mark.parametrize("kind", [CGROUP, "subreaper"])
every_tree = pytest.mark.parametrize("tree", TREES)
one_tree_first = pytest.mark.parametrize("tree", few_first(TREES, 1))  # See test_whole_tree.py.


def start_whole_tree(had: SupervisorProcess, kind: str, tree: str) -> None:
    ready = had.configure_and_wait(tree, fence=kind, allow_unfenced=True)
    assert ready["fence"] == kind
    had.order("start", term=1, for_ms=30_000)
    had.wait_for_scheduler(1)
    wait_until(lambda: len(had.scheduler_pids()) == TREES[tree])


@pytest.mark.ci
@fall_backs
@every_tree
def test_the_tree_of_a_killed_daemon_is_dead_before_the_notice(
    had: SupervisorProcess, kind: str, tree: str
) -> None:
    start_whole_tree(had, kind, tree)
    had.kill(had.daemon)
    assert had.wait_for_notice().term == 1
    assert not had.scheduler_pids()


@pytest.mark.ci
@fall_backs
@one_tree_first
def test_the_tree_dies_if_the_supervisor_is_killed(
    had: SupervisorProcess, kind: str, tree: str
) -> None:
    start_whole_tree(had, kind, tree)
    had.kill(had.process.pid)
    had.wait_for("ControlleeChanged", state="stopped", asked=True)
    assert not had.scheduler_pids()
    had.wait_for("lost")


@pytest.mark.full
@fall_backs
@one_tree_first
def test_the_tree_dies_if_the_init_is_killed(had: SupervisorProcess, kind: str, tree: str) -> None:
    start_whole_tree(had, kind, tree)
    had.kill(had.init)
    had.wait_for("ControlleeChanged", state="stopped", asked=False)
    assert not had.scheduler_pids()


@pytest.mark.ci
@fall_backs
@one_tree_first
def test_the_tree_dies_at_its_deadline(had: SupervisorProcess, kind: str, tree: str) -> None:
    start_whole_tree(had, kind, tree)
    had.order("extend", term=1, for_ms=200)
    ended = had.wait_for("ControlleeChanged", state="stopped")
    assert not had.scheduler_pids()
    assert "the lease " in ended["because"]


@pytest.mark.ci
@fall_backs
@one_tree_first
def test_the_tree_is_killed_if_the_init_is_frozen(
    had: SupervisorProcess, kind: str, tree: str
) -> None:
    start_whole_tree(had, kind, tree)
    had.kill(had.init, signal.SIGSTOP)
    had.order("extend", term=1, for_ms=30_000)
    had.order("patience", ms=300)
    had.wait_for("ControlleeChanged", state="stopped", asked=True)
    assert not had.scheduler_pids()


@pytest.mark.full
@pytest.mark.parametrize("victim", ["daemon", "init"])
def test_a_process_whose_first_thread_has_ended_is_killed_too(
    had: SupervisorProcess, victim: str
) -> None:
    """/proc shows such a process as a zombie, although its other threads still run."""
    had.configure_and_wait(
        "goes-on-without-its-first-thread", fence="subreaper", allow_unfenced=True
    )
    had.order("start", term=1, for_ms=30_000)
    pid = had.wait_for_scheduler(1)["pid"]
    assert is_alive(pid)
    had.kill(had.daemon if victim == "daemon" else had.init)
    if victim == "daemon":
        had.wait_for_notice()
    else:
        had.wait_for("ControlleeChanged", state="stopped")
    try:
        assert not is_alive(pid)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


@pytest.mark.full
@needs.DESCRIPTORS_OF_OTHERS.mark
@pytest.mark.parametrize("kind", [NAMESPACE, CGROUP, "subreaper"])
def test_an_older_message_of_a_frozen_init_does_not_acknowledge_an_extend(
    had: SupervisorProcess, kind: str
) -> None:
    first = had.configure_and_start("daemonises-when-told", fence=kind, allow_unfenced=True)["pid"]
    had.kill(had.process.pid, signal.SIGSTOP)  # So the init's message stays unread.
    had.kill(first, signal.SIGUSR1)
    wait_until(lambda: any(b"daemonised" in said for said in unread_packets(had.process.pid)))
    had.kill(had.init, signal.SIGSTOP)
    had.order("extend", term=1, for_ms=FAR_MS)
    had.order("ping")
    had.wait_for("pong")
    had.kill(had.process.pid, signal.SIGCONT)
    had.wait_for("ControlleeChanged", state="running", pid=had.scheduler_pids()[0])
    had.order("patience", ms=300)
    had.wait_for("ControlleeChanged", state="stopped", asked=True)
    assert not had.scheduler_pids()


@pytest.mark.ci
@fall_backs
@one_tree_first
def test_a_stop_ends_the_tree_before_the_secret_is_revealed(
    had: SupervisorProcess, kind: str, tree: str
) -> None:
    start_whole_tree(had, kind, tree)
    had.order("stop", term=1, kill=True)
    assert had.wait_for_death_proof()["secret"]
    assert not had.scheduler_pids()


def start_outside_the_cgroup(had: SupervisorProcess) -> None:
    """Move the scheduler's processes out of their cgroup, as pam_systemd does for `su`."""
    start_whole_tree(had, "cgroup", "forks")
    cgroup = Path(text(previous_run.read(str(had.state_dir / previous_run.FILE)), "cgroup"))
    for pid in had.scheduler_pids():
        fence.enter_cgroup(str(cgroup.parent), pid)


@pytest.mark.ci
@needs.CGROUP.mark
@pytest.mark.parametrize("victim", ["daemon", "init", "supervisor"])
def test_processes_that_have_left_the_cgroup_are_dead_before_the_end_is_reported(
    had: SupervisorProcess, victim: str
) -> None:
    start_outside_the_cgroup(had)
    try:
        had.kill({"daemon": had.daemon, "init": had.init, "supervisor": had.process.pid}[victim])
        if victim == "daemon":
            had.wait_for_notice()
        else:
            had.wait_for("ControlleeChanged", state="stopped")
        assert not had.scheduler_pids()
    finally:
        fence.kill_each(had.scheduler_pids())


@pytest.mark.ci
@needs.CGROUP.mark
def test_the_next_had_empties_and_removes_a_cgroup_that_was_left_behind(tmp_path: Path) -> None:
    with SupervisorProcess(tmp_path) as first:
        start_whole_tree(first, "cgroup", "forks")
        for pid in (first.init, first.process.pid):  # Each would kill the tree by itself.
            first.kill(pid, signal.SIGSTOP)
        first.kill(first.daemon)
        first.kill(first.process.pid)
        first.process.wait(PATIENCE_S)  # The supervisor's exit releases the lock.
        assert first.scheduler_pids()
        with SupervisorProcess(tmp_path) as second:
            cgroup = Path(text(previous_run.read(str(tmp_path / previous_run.FILE)), "cgroup"))
            assert cgroup.is_dir()
            second.configure_and_wait()
            assert not first.scheduler_pids()
            assert not cgroup.exists()


@pytest.mark.full
@needs.CGROUP.mark
def test_a_clean_exit_removes_the_cgroup(had: SupervisorProcess) -> None:
    start_whole_tree(had, "cgroup", "forks")
    cgroup = Path(text(previous_run.read(str(had.state_dir / previous_run.FILE)), "cgroup"))
    assert cgroup.is_dir()
    had.order("exit", code=0)
    assert had.process.wait(PATIENCE_S) == 0
    assert not cgroup.exists()


@pytest.mark.full
@pytest.mark.parametrize("mode", ["none", "majority"])
@pytest.mark.parametrize("fence", ["cgroup", "subreaper"])
def test_a_weak_fence_is_refused_with_the_remedy(had: SupervisorProcess, mode, fence) -> None:
    had.wait_for("born")
    had.configure(fence=fence, arbitration=mode)
    assert "HAD_ALLOW_UNFENCED" in had.wait_for("error")["text"]
    assert had.process.wait(PATIENCE_S) == 78


@pytest.mark.ci
def test_a_subreaper_is_accepted_with_consent(had: SupervisorProcess) -> None:
    assert had.configure_and_wait(fence="subreaper", allow_unfenced=True)["fence"] == "subreaper"


@pytest.mark.full
@pytest.mark.parametrize("asked", [True, False], ids=["stopped", "ends by itself"])
def test_a_subreaper_spares_processes_that_do_not_belong_to_the_scheduler(
    tmp_path: Path, *, asked: bool
) -> None:
    """Such processes come from a container's entry script, from a hook, or from `docker exec`."""
    script = tmp_path / "entrypoint"
    left = [tmp_path / "companion", tmp_path / "of_the_hook", tmp_path / "stranger"]
    script.write_text(f'#!/bin/sh\nsleep 60 &\necho $! > {left[0]}\nexec {QUOTED_PYTHON} "$@"\n')
    script.chmod(0o755)
    stranger = f"env -u HADELECT_HOOK sleep 60 & echo $! > {left[2]}"
    hook = (["/bin/sh", "-c", f"sleep 60 & echo $! > {left[1]}; {stranger}"], 30.0)
    with SupervisorProcess(tmp_path / "state", "--patient", python=str(script)) as had:
        actions = {"HAD_PRE_START": hook}
        pid = had.configure_and_start(
            "forks", fence="subreaper", allow_unfenced=True, actions=actions
        )["pid"]
        had.order("run", id=1, action="HAD_PRE_START", term=1)
        had.wait_for("ActionFinished", outcome="done")
        if asked:
            had.order("stop", term=1, kill=False)
        else:
            had.kill(had.process.pid, signal.SIGSTOP)  # So the init cleans up alone.
            os.kill(pid, signal.SIGKILL)
            wait_until(lambda: not children_of(had.init)[had.init])
            had.kill(had.process.pid, signal.SIGCONT)
        had.wait_for("ControlleeChanged", state="stopped")
        pids = [int(path.read_text()) for path in left]
        assert [pid for pid in pids if is_alive(pid)] == pids
        for pid in pids:
            os.kill(pid, signal.SIGKILL)


HIDDEN = f"""
import os, signal, subprocess, sys
sys.path.insert(0, {str(ROOT)!r})
from hadelect.supervisor.fence import SubreaperFence, kill_below
from hadelect.supervisor.pidfds import open_pidfd
os.setgroups([])
os.setresgid(65534, 65534, 65534)
os.setresuid(65534, 65534, 65534)
try:
    open("/proc/1/stat")
except PermissionError:
    # A process is also hidden during its exec, so the child prints a line afterwards.
    child = subprocess.Popen(["/bin/sh", "-c", "echo; read _"], stdin=-1, stdout=-1)
    child.stdout.readline()
    init = open_pidfd(child.pid)
    print(kill_below(), child.wait())
    # A child that makes no exec after the change of user stays hidden.
    if not (hidden := os.fork()):
        signal.pause()
    try:
        open(f"/proc/{{hidden}}/stat")
    except PermissionError:
        fence = SubreaperFence(init, os.getpid())
        print(fence.is_gone(), kill_below() or os.kill(hidden, 15), os.waitpid(hidden, 0)[1])
        print(fence.is_gone(), kill_below())
"""


@needs.NAMESPACES.mark
def test_children_are_killed_even_if_hidepid_hides_them() -> None:
    stage = 'mount -t proc -o hidepid=1 proc /proc && "$@"; exit $?'
    within = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "sh", "-c", stage, "sh"]
    done = subprocess.run(
        [*within, sys.executable, "-c", HIDDEN], capture_output=True, text=True, check=False
    )
    assert (done.stdout, done.stderr) == ("True -9\nFalse True 9\nTrue False\n", "")


@pytest.mark.ci
@needs.NAMESPACE_FENCE.mark
def test_the_namespace_fence_kills_both_the_init_and_the_first_process(
    had: SupervisorProcess,
) -> None:
    first = had.configure_and_start()["pid"]
    held = []
    for path in Path(f"/proc/{had.process.pid}/fdinfo").iterdir():
        with contextlib.suppress(FileNotFoundError):  # The descriptor may be closed by now.
            held.append(f"{path.read_text()}{(path.parents[1] / 'fd' / path.name).readlink()}\n")
    for pid in (had.init, first):
        assert any(f"Pid:\t{pid}\n" in info or f"/proc/{pid}\n" in info for info in held)
    with subprocess.Popen(["sleep", "60"]) as init, subprocess.Popen(["sleep", "60"]) as besides:
        namespace = fence.NamespaceFence(open_pidfd(init.pid))
        namespace.first = open_pidfd(besides.pid)
        namespace.kill()
        assert (init.wait(PATIENCE_S), besides.wait(PATIENCE_S)) == (-9, -9)


NOBODY = 65534


def python_of_nobody() -> str:
    """An interpreter that another user may run, with hadelect in reach; empty if there is none."""
    for python in (sys.executable, "/usr/bin/python3"):
        try:
            subprocess.run(
                [python, "-c", "import hadelect.had.supervision.client; import ctypes"],
                user=NOBODY,
                env={"PYTHONPATH": str(ROOT)},
                capture_output=True,
                check=True,
            )
        except OSError, subprocess.CalledProcessError:
            continue
        return python
    return ""


@pytest.mark.ci
@needs.USER_NAMESPACES.mark
@pytest.mark.parametrize("victim", ["daemon", "supervisor"])
def test_an_ordinary_user_gets_a_pid_namespace_but_cannot_choose_the_user_of_the_scheduler(
    tmp_path: Path, victim: str
) -> None:
    python = python_of_nobody()
    if not python:
        needs.excuse("a Python and a checkout that another user may read")
    with tempfile.TemporaryDirectory() as directory:  # Only root may enter tmp_path.
        os.chown(directory, NOBODY, NOBODY)
        with SupervisorProcess(Path(directory) / "state", python=python, user=NOBODY) as had:
            had.wait_for("born")
            had.configure(controllee={"user": "root"})
            assert "needs hadelect to run as root" in had.wait_for("error")["text"]
        with SupervisorProcess(Path(directory) / "state", python=python, user=NOBODY) as had:
            argv = [python, str(HERE / "controllee.py"), "forks"]
            had.wait_for("born")
            had.configure(controllee={"argv": argv}, allow_unfenced=True)
            assert had.wait_for("SupervisorReady")["fence"] == "namespace"
            had.order("start", term=1, for_ms=30_000)
            running = had.wait_for_scheduler(1)
            wait_until(lambda: len(had.scheduler_pids()) == TREES["forks"])
            assert running["pid"] in had.scheduler_pids()
            had.kill(had.daemon if victim == "daemon" else had.process.pid)
            if victim == "daemon":
                had.wait_for_notice()
            else:
                had.wait_for("ControlleeChanged", state="stopped")
            assert not had.scheduler_pids()
