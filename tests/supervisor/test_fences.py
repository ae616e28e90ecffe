"""The fall-backs end the whole tree, too, as far as they promise; and which one is in force."""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from hadelect.supervisor import fence, previous_run
from hadelect.supervisor.linux import children_of, pidfd_open
from hadelect.supervisor.packets import text
from tests import needs
from tests.processes import QUOTED_PYTHON, ROOT
from tests.seeds import few_first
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
from tests.waiting import wait_until

fall_backs = pytest.mark.parametrize("kind", [CGROUP, "subreaper"])
every_tree = pytest.mark.parametrize("tree", TREES)
one_tree_first = pytest.mark.parametrize("tree", few_first(TREES, 1))  # See test_whole_tree.py.


def raised(had: SupervisorProcess, kind: str, tree: str) -> None:
    ready = had.configure_and_wait(tree, fence=kind, allow_unfenced=True)
    assert ready["fence"] == kind
    had.order("start", term=1, for_ms=30_000)
    had.wait_for_scheduler(1)
    wait_until(lambda: len(had.scheduler_pids()) == TREES[tree])


@pytest.mark.ci
@fall_backs
@every_tree
def test_daemon_killed(had: SupervisorProcess, kind: str, tree: str) -> None:
    """The tree is dead before the notice is sent."""
    raised(had, kind, tree)
    had.kill(had.daemon)
    assert had.wait_for_notice().term == 1
    assert not had.scheduler_pids()


@pytest.mark.ci
@fall_backs
@one_tree_first
def test_supervisor_killed(had: SupervisorProcess, kind: str, tree: str) -> None:
    """The init sees its supervisor's end and kills; the daemon, too, and says so."""
    raised(had, kind, tree)
    had.kill(had.process.pid)
    had.wait_for("ControlleeChanged", state="stopped", asked=True)
    assert not had.scheduler_pids()
    had.wait_for("lost")


@pytest.mark.full
@fall_backs
@one_tree_first
def test_init_killed(had: SupervisorProcess, kind: str, tree: str) -> None:
    """The supervisor kills what the init left."""
    raised(had, kind, tree)
    had.kill(had.init)
    had.wait_for("ControlleeChanged", state="stopped", asked=False)
    assert not had.scheduler_pids()


@pytest.mark.ci
@fall_backs
@one_tree_first
def test_deadline(had: SupervisorProcess, kind: str, tree: str) -> None:
    """The init kills at the deadline."""
    raised(had, kind, tree)
    had.order("extend", term=1, for_ms=200)
    ended = had.wait_for("ControlleeChanged", state="stopped")
    assert not had.scheduler_pids()
    assert "the lease " in ended["because"]


@pytest.mark.ci
@fall_backs
@one_tree_first
def test_frozen_init(had: SupervisorProcess, kind: str, tree: str) -> None:
    """The daemon kills around a frozen init."""
    raised(had, kind, tree)
    had.kill(had.init, signal.SIGSTOP)
    had.order("extend", term=1, for_ms=30_000)
    had.order("patience", ms=300)
    had.wait_for("ControlleeChanged", state="stopped", asked=True)
    assert not had.scheduler_pids()


@pytest.mark.full
@pytest.mark.parametrize("victim", ["daemon", "init"])
def test_the_first_thread_has_ended(had: SupervisorProcess, victim: str) -> None:
    """A process that /proc shows as a zombie runs as long as one of its threads does."""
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
@needs.PTRACE.mark
@pytest.mark.parametrize("kind", [NAMESPACE, CGROUP, "subreaper"])
def test_frozen_init_had_a_last_word(had: SupervisorProcess, kind: str) -> None:
    """An init that told of the scheduler's background process, and was frozen then, has not
    acknowledged the extend that came after it: the daemon kills all the same.
    """
    first = had.configure_and_start("daemonises-when-told", fence=kind, allow_unfenced=True)["pid"]
    had.kill(had.process.pid, signal.SIGSTOP)  # Keeps the init's word until we let it.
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
def test_stop(had: SupervisorProcess, kind: str, tree: str) -> None:
    """An asked stop ends all of it and gives nothing away before."""
    raised(had, kind, tree)
    had.order("stop", term=1, kill=True)
    assert had.wait_for_death_proof()["secret"]
    assert not had.scheduler_pids()


@pytest.mark.ci
@needs.CGROUP.mark
def test_cgroup_left_behind(tmp_path: Path) -> None:
    """A later life finds the cgroup of an earlier one and empties it."""
    with SupervisorProcess(tmp_path) as first:
        raised(first, "cgroup", "forks")
        for pid in (first.init, first.process.pid):  # Each would kill the tree by itself.
            first.kill(pid, signal.SIGSTOP)
        first.kill(first.daemon)
        first.kill(first.process.pid)
        first.process.wait(PATIENCE_S)  # With it ends its lock.
        assert first.scheduler_pids()
        with SupervisorProcess(tmp_path) as second:
            cgroup = Path(text(previous_run.read(str(tmp_path / previous_run.FILE)), "cgroup"))
            assert cgroup.is_dir()
            second.configure_and_wait()
            assert not first.scheduler_pids()
            assert not cgroup.exists()


@pytest.mark.full
@needs.CGROUP.mark
def test_cgroups_are_removed(had: SupervisorProcess) -> None:
    """Nothing of a cgroup fence stays behind on a clean end."""
    raised(had, "cgroup", "forks")
    cgroup = Path(text(previous_run.read(str(had.state_dir / previous_run.FILE)), "cgroup"))
    assert cgroup.is_dir()
    had.order("exit", code=0)
    assert had.process.wait(PATIENCE_S) == 0
    assert not cgroup.exists()


@pytest.mark.full
def test_majority_needs_a_fence(had: SupervisorProcess) -> None:
    """In majority a subreaper alone is refused with the remedy; mode none takes it."""
    had.wait_for("born")
    had.configure(fence="subreaper", arbitration="majority")
    assert "HAD_ALLOW_UNFENCED" in had.wait_for("error")["text"]
    assert had.process.wait(PATIENCE_S) == 78


@pytest.mark.ci
def test_none_takes_a_subreaper(had: SupervisorProcess) -> None:
    """In mode none the fall-back is taken, and told."""
    assert had.configure_and_wait(fence="subreaper", arbitration="none")["fence"] == "subreaper"


@pytest.mark.full
@pytest.mark.parametrize("asked", [True, False], ids=["stopped", "ends by itself"])
def test_a_subreaper_spares_what_is_not_the_controllees(tmp_path: Path, *, asked: bool) -> None:
    """Neither what a container's first script started before it became us, nor what a hook left in
    the background, nor what came to us while the tree ran, as from `docker exec`.
    """
    script = tmp_path / "entrypoint"
    left = [tmp_path / "companion", tmp_path / "of_the_hook", tmp_path / "stranger"]
    script.write_text(f'#!/bin/sh\nsleep 60 &\necho $! > {left[0]}\nexec {QUOTED_PYTHON} "$@"\n')
    script.chmod(0o755)
    stranger = f"env -u HADELECT_HOOK sleep 60 & echo $! > {left[2]}"
    hook = (["/bin/sh", "-c", f"sleep 60 & echo $! > {left[1]}; {stranger}"], 30.0)
    with SupervisorProcess(tmp_path / "state", "--patient", python=str(script)) as had:
        actions = {"HAD_PRE_START": hook}
        pid = had.configure_and_start(
            "forks", fence="subreaper", arbitration="none", actions=actions
        )["pid"]
        had.order("run", id=1, action="HAD_PRE_START", term=1)
        had.wait_for("ActionFinished", outcome="done")
        if asked:
            had.order("stop", term=1, kill=False)
        else:
            had.kill(had.process.pid, signal.SIGSTOP)  # It is not there at that moment.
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
from hadelect.supervisor.linux import pidfd_open
os.setgroups([])
os.setresgid(65534, 65534, 65534)
os.setresuid(65534, 65534, 65534)
try:
    open("/proc/1/stat")
except PermissionError:
    # Who is in the middle of its exec is hidden too, for an instant: it says when it is through.
    child = subprocess.Popen(["/bin/sh", "-c", "echo; read _"], stdin=-1, stdout=-1)
    child.stdout.readline()
    init = pidfd_open(child.pid)
    print(kill_below(), child.wait())
    # Not executed anything since the change of user: hidden for as long as it lives.
    if not (hidden := os.fork()):
        signal.pause()
    try:
        open(f"/proc/{{hidden}}/stat")
    except PermissionError:
        fence = SubreaperFence(child.pid, init, os.getpid())
        print(fence.is_gone(), kill_below() or os.kill(hidden, 15), os.waitpid(hidden, 0)[1])
        print(fence.is_gone(), kill_below())
"""


@needs.NAMESPACES.mark
def test_hidden_processes_hide_nothing_of_ours() -> None:
    """/proc mounted with hidepid=1: what is ours is known and killed, whether it is seen or not."""
    stage = 'mount -t proc -o hidepid=1 proc /proc && "$@"; exit $?'
    within = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "sh", "-c", stage, "sh"]
    done = subprocess.run(
        [*within, sys.executable, "-c", HIDDEN], capture_output=True, text=True, check=False
    )
    assert (done.stdout, done.stderr) == ("True -9\nFalse True 9\nTrue False\n", "")


@pytest.mark.ci
@needs.NAMESPACE_FENCE.mark
def test_both_are_killed(had: SupervisorProcess) -> None:
    """SIGKILL goes to the init and to the scheduler's first process, by a pidfd of each."""
    first = had.configure_and_start()["pid"]
    held = []
    for path in Path(f"/proc/{had.process.pid}/fdinfo").iterdir():
        with contextlib.suppress(FileNotFoundError):  # Closed meanwhile.
            held.append(path.read_text())
    for pid in (had.init, first):
        assert any(f"Pid:\t{pid}\n" in info for info in held)
    with subprocess.Popen(["sleep", "60"]) as init, subprocess.Popen(["sleep", "60"]) as besides:
        namespace = fence.NamespaceFence(pidfd_open(init.pid))
        namespace.first = pidfd_open(besides.pid)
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
        except (OSError, subprocess.CalledProcessError):
            continue
        return python
    return ""


@pytest.mark.ci
@needs.USER_NAMESPACES.mark
@pytest.mark.parametrize("victim", ["daemon", "supervisor"])
def test_not_root(tmp_path: Path, victim: str) -> None:
    """Who is not root gets a PID namespace all the same, by a user namespace, where the host allows
    it; a user of its own for the scheduler is refused with the remedy.
    """
    python = python_of_nobody()
    if not python:
        needs.excuse("a Python and a checkout that another user may read")
    with tempfile.TemporaryDirectory() as directory:  # tmp_path is root's alone.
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
