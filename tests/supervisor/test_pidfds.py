"""Without pidfd_open, as on RHEL 8, no living process is taken for dead."""

import contextlib
import errno
import os
import shlex
import signal
import subprocess
import sys
import threading
from pathlib import Path
from unittest.mock import Mock

import pytest

from hadelect.supervisor import pidfds
from hadelect.supervisor.fence import KillLoop, NamespaceFence
from hadelect.supervisor.pidfds import ProcDirectory, find_pidfd, open_pidfd, received_pidfd
from tests.supervisor.harness import BARE_PYTHON, SupervisorProcess
from tests.support import needs, old_kernel
from tests.support.processes import QUOTED_PYTHON, ROOT, write_script
from tests.support.waiting import wait_until


def failing(number):
    return Mock(side_effect=OSError(number, os.strerror(number)))


@pytest.fixture(autouse=True)
def without_pidfd_open(monkeypatch):
    monkeypatch.setattr(pidfds, "pidfd_open", failing(errno.ENOSYS))


@pytest.fixture
def child():
    with (
        subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process,
        contextlib.closing(open_pidfd(process.pid)) as pidfd,
    ):
        yield pidfd


# The grandchild runs the given code. Its parent reaps it only at the end of the test.
GRANDCHILD = """
import ctypes, os, sys, threading
if pid := os.fork():
    print(pid, flush=True)
    os.read(0, 1)
    os.kill(pid, 9)
    os.wait()
else:
    exec(sys.argv[1])
"""
# The system call exit ends only the calling thread.
ONLY_FIRST_THREAD_EXITS = """
threading.Thread(target=os.read, args=(0, 1)).start()
ctypes.CDLL(None).syscall({"x86_64": 60, "aarch64": 93}.get(os.uname().machine, 1), 0)
"""


@contextlib.contextmanager
def grandchild(code="os.read(0, 1)"):
    command = [*BARE_PYTHON, "-c", GRANDCHILD, code]
    with (
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent,
        contextlib.closing(open_pidfd(int(parent.stdout.readline()))) as pidfd,
    ):
        yield pidfd


def wait_for_zombie(pid):
    wait_until(lambda: "State:\tZ" in Path(f"/proc/{pid}/status").read_text())


@pytest.mark.parametrize("number", [errno.EPERM, errno.EMFILE, errno.ENOMEM, errno.ENODEV])
def test_only_enosys_chooses_the_fallback(monkeypatch, number):
    monkeypatch.setattr(pidfds, "pidfd_open", failing(number))
    with pytest.raises(OSError, match=os.strerror(number)):
        open_pidfd(os.getpid())


def test_the_end_of_a_child_is_seen_without_a_read_of_proc(monkeypatch, child):
    monkeypatch.setattr(ProcDirectory, "_read", Mock(side_effect=AssertionError))
    assert not child.has_ended()
    child.kill()
    wait_until(child.has_ended)
    assert os.waitpid(child.pid, 0)[1] == signal.SIGKILL, "the owner still gets the wait status"
    assert child.has_ended()


def test_a_stopped_child_has_not_ended(child):
    child.kill(signal.SIGSTOP)
    os.waitid(os.P_PID, child.pid, os.WSTOPPED | os.WNOWAIT)
    has_ended = child.has_ended()
    child.kill()
    assert not has_ended


def test_a_stranger_with_the_same_pid_is_neither_killed_nor_waited_for(child):
    child.kill()
    os.waitpid(child.pid, 0)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as stranger:
        stale = received_pidfd(stranger.pid, child.fd)
        stale.kill()
        assert stale.has_ended()
    assert stranger.returncode == 0


def test_a_received_directory_is_not_polled(child):
    """A directory is always readable."""
    assert not received_pidfd(child.pid, child.fd).has_ended()


def test_a_kill_does_not_wait_for_a_read_of_proc(monkeypatch):
    with grandchild() as init:
        with monkeypatch.context() as patch:
            patch.setattr(ProcDirectory, "_read", Mock(side_effect=AssertionError))
            KillLoop(Mock(), NamespaceFence(init), Mock(), Mock()).check()
        wait_until(init.has_ended)


def test_an_earlier_exit_is_told_from_our_kill():
    """Only a kill that hits a living scheduler may be reported as late."""
    with grandchild("os._exit(0)") as exited, grandchild() as living:
        wait_for_zombie(exited.pid)
        exited.kill()
        living.kill()
        wait_for_zombie(living.pid)
        assert (exited.had_exited(), living.had_exited()) == (True, False)


def test_a_process_lives_on_after_its_first_thread():
    with grandchild(ONLY_FIRST_THREAD_EXITS) as process:
        wait_for_zombie(process.pid)
        with contextlib.closing(find_pidfd(process.pid)) as found:
            assert not found.has_ended()
            found.kill()
            wait_until(found.has_ended)


def test_a_name_cannot_pass_for_a_state():
    with grandchild(r"ctypes.CDLL(None).prctl(15, b'\nState:\tZ'); os.read(0, 1)") as process:
        wait_until(lambda: "State" in Path(f"/proc/{process.pid}/comm").read_text())
        with contextlib.closing(find_pidfd(process.pid)) as found:
            assert not found.has_ended()


@pytest.mark.parametrize("number", [errno.ENOENT, errno.EPERM, errno.EMFILE])
def test_an_error_proves_no_death(monkeypatch, number):
    with grandchild() as process, contextlib.closing(find_pidfd(process.pid)) as found:
        monkeypatch.setattr(ProcDirectory, "_read", failing(number))
        monkeypatch.setattr(pidfds, "pidfd_send_signal", failing(number))
        assert not found.has_ended()
        with pytest.raises(OSError, match=os.strerror(number)):
            find_pidfd(process.pid)


def test_neither_a_thread_nor_a_reaped_process_is_found(child):
    child.kill()
    os.waitpid(child.pid, 0)
    found = [find_pidfd(child.pid)]
    thread = threading.Thread(target=lambda: found.append(find_pidfd(threading.get_native_id())))
    thread.start()
    thread.join()
    assert found == [None, None]


def test_a_kernel_whose_pidfds_are_always_readable_is_refused(monkeypatch):
    assert pidfds.lacks() == ""
    monkeypatch.setattr(pidfds, "pidfd_open", lambda pid: os.open(f"/proc/{pid}", os.O_RDONLY))
    assert "reports that a living process has ended" in pidfds.lacks()


# The init's last descendant is a zombie whose parent is outside of the namespace. So the init
# cannot end, although it has closed its descriptors.
LATE_NAMESPACE = """
import os, signal
os.unshare(os.CLONE_NEWPID)
init = os.fork() or signal.pause()
other = os.fork() or signal.pause()
print(init, flush=True)
os.close(1)
os.read(0, 1)
os.kill(init, 9)
os.waitpid(other, 0)
os.waitpid(init, 0)
"""


@needs.NAMESPACES.mark
def test_an_init_has_not_ended_when_its_pipe_closes():
    command = [*BARE_PYTHON, "-c", LATE_NAMESPACE]
    with (
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent,
        contextlib.closing(open_pidfd(int(parent.stdout.readline()))) as init,
    ):
        init.kill()
        assert parent.stdout.read() == b""
        assert not init.has_ended()
        parent.stdin.close()
        wait_until(init.has_ended)


AS_NOBODY = f"""
import os, sys
sys.path.insert(0, {str(ROOT)!r})
from hadelect.supervisor import pidfds
os.setgroups([])
os.setgid({needs.NOBODY})
os.setuid({needs.NOBODY})
print(pidfds.lacks())
pidfds.find_pidfd(1)
"""


@pytest.mark.ci
@needs.NAMESPACES.mark
@pytest.mark.parametrize(
    "mount",
    ["true", *(f"mount -t proc -o hidepid={level} proc /proc" for level in (1, 2))],
    ids=["of another namespace", "hidepid=1", "hidepid=2"],
)
def test_a_proc_that_misleads_is_refused(mount):
    within = ["unshare", "--mount", "--pid", "--fork", "sh", "-c", f'{mount} && "$@"; exit', "sh"]
    command = [*within, *old_kernel.WRAPPER, sys.executable, "-c", AS_NOBODY]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "has no pidfd_open, so hadelect must see all processes" in done.stdout
    assert "/proc does not show the process 1" in done.stderr


BLOCK_SIGCHLD = (
    "import os, signal, sys; signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD]);"
    " os.execv(sys.argv[1], sys.argv[1:])"
)


@pytest.mark.ci
def test_a_killed_daemon_is_replaced_even_if_sigchld_was_blocked(tmp_path):
    wrappers = shlex.join([*old_kernel.WRAPPER, *BARE_PYTHON, "-c", BLOCK_SIGCHLD])
    python = write_script(tmp_path / "python", f'exec {wrappers} {QUOTED_PYTHON} "$@"')
    with SupervisorProcess(tmp_path / "state", python=str(python)) as had:
        had.configure_and_start("forks")
        first = had.daemon
        had.kill(first)
        assert had.wait_for("born")["pid"] != first
        wait_until(lambda: not had.scheduler_pids())
