"""The init forks the scheduler's first process in advance, and orders its exec at the start."""

import os
import signal
import time
from contextlib import suppress
from pathlib import Path

import pytest

from hadelect.supervisor.init import PreforkedProgram
from hadelect.supervisor.linux import boottime_ms
from hadelect.supervisor.packets import Body
from hadelect.supervisor.processes import children_of
from hadelect.supervisor.spec import Spec
from tests.supervisor.harness import NAMESPACE, SupervisorProcess, is_alive
from tests.support import needs
from tests.support.own_process import in_own_process
from tests.support.processes import QUOTED_PYTHON, write_script
from tests.support.waiting import wait_until

fences = pytest.mark.parametrize("kind", [NAMESPACE, "subreaper"])


@pytest.fixture
def had(tmp_path):
    """A supervisor that sees no new mounts of other tests, at which its init would fork again."""
    unshare = "unshare --mount" if needs.NAMESPACES.is_met else ""
    python = write_script(tmp_path / "python", f'exec {unshare} {QUOTED_PYTHON} "$@"')
    with SupervisorProcess(tmp_path / "state", python=str(python)) as started:
        yield started


def preforked_pid(had: SupervisorProcess) -> int:
    """A mount point that another test deletes still causes a second process for a moment."""
    (pid,) = wait_until(lambda: len(found := children_of(had.init)[had.init]) == 1 and found)
    return pid


def spec(argv: list[str], state_dir: Path) -> Spec:
    body: Body = {
        "state_dir": str(state_dir),
        "pool": "pool",
        "member": "m:1",
        "controllee": "X",
        "argv": argv,
        "environment": [],
        "user": None,
        "stop_signal": 15,
        "stop_timeout_ms": 1000,
        "start_grace_ms": 1000,
        "fence": "auto",
        "state_lock": "",
        "may_be_unfenced": True,
    }
    return Spec(body)


@pytest.mark.ci
def test_the_preforked_process_becomes_the_scheduler(had: SupervisorProcess) -> None:
    had.configure_and_wait()
    warm = preforked_pid(had)
    assert not had.scheduler_pids()
    wait_until(lambda: Path(f"/proc/{warm}/comm").read_text() == "hadelect-warm\n")
    had.order("start", term=1, for_ms=30_000)
    assert had.wait_for_scheduler(1)["pid"] == warm
    assert had.scheduler_pids() == [warm]


@pytest.mark.ci
def test_a_killed_preforked_process_is_replaced_at_the_start(had: SupervisorProcess) -> None:
    had.configure_and_wait()
    warm = preforked_pid(had)
    had.kill(warm)
    wait_until(lambda: not is_alive(warm))
    had.order("start", term=1, for_ms=30_000)
    assert had.wait_for_scheduler(1)["pid"] != warm


@pytest.mark.ci
def test_a_stop_before_the_exec_reaches_the_scheduler(had: SupervisorProcess) -> None:
    """The preforked process is frozen, so the stop signal comes while it still ignores signals."""
    had.configure_and_wait(controllee={"stop_timeout": 600.0})
    warm = preforked_pid(had)
    wait_until(lambda: Path(f"/proc/{warm}/comm").read_text() == "hadelect-warm\n")
    had.kill(warm, signal.SIGSTOP)
    had.order("start", term=1, for_ms=600_000)
    had.order("stop", term=1, kill=False)
    had.wait_for("ControlleeChanged", state="stopped", asked=True)


@pytest.mark.ci
def test_signals_are_ignored_before_the_exec_but_not_after_it(had: SupervisorProcess) -> None:
    """A service manager may send its signals to the whole group."""
    had.configure_and_wait()
    warm = preforked_pid(had)
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        had.kill(warm, number)
    had.order("start", term=1, for_ms=30_000)
    assert had.wait_for_scheduler(1)["pid"] == warm
    had.kill(warm, signal.SIGTERM)
    assert "signal 15" in had.wait_for("ControlleeChanged", state="stopped")["because"]


@pytest.mark.full
@fences
@pytest.mark.parametrize("who", ["init", "supervisor", "daemon"])
def test_the_preforked_process_dies_if_init_supervisor_or_daemon_is_killed(
    had: SupervisorProcess, kind: str, who: str
) -> None:
    had.configure_and_wait(fence=kind, allow_unfenced=True)
    init, warm = had.init, preforked_pid(had)
    had.kill({"init": init, "supervisor": had.process.pid, "daemon": had.daemon}[who])
    wait_until(lambda: not is_alive(init) and not is_alive(warm))


@pytest.mark.ci
@fences
def test_a_term_that_was_stopped_before_its_start_never_runs(
    had: SupervisorProcess, kind: str
) -> None:
    had.configure_and_wait(fence=kind, allow_unfenced=True)
    had.order("stop", term=1, kill=False)
    had.wait_for("ControlleeChanged", state="stopped", asked=True)
    had.order("start", term=1, for_ms=30_000)
    assert "refused" in had.wait_for("ControlleeChanged", state="stopped")["because"]
    assert not had.scheduler_pids()


@pytest.mark.ci
def test_an_init_that_wakes_after_the_deadline_starts_nothing(
    had: SupervisorProcess, tmp_path: Path
) -> None:
    ran = tmp_path / "ran"
    had.configure_and_wait(controllee={"argv": ["/usr/bin/touch", str(ran)]})
    init = had.init
    had.kill(init, signal.SIGSTOP)
    had.order("start", term=1, for_ms=5_000)  # All three processes are frozen before this deadline.
    had.order("raw", packet='{"do":"nonsense","term":1}')
    # The supervisor's complaint shows that it has passed the earlier start on to the init.
    had.wait_for("output", stream="supervisor")
    for pid in (had.daemon, had.process.pid):
        had.kill(pid, signal.SIGSTOP)
    time.sleep(5.1)
    had.kill(init, signal.SIGCONT)
    wait_until(lambda: not is_alive(init))
    supervisor = had.process.pid
    ours = {init, *children_of(supervisor)[supervisor]}
    had.kill(supervisor, signal.SIGCONT)
    wait_until(lambda: set(children_of(supervisor)[supervisor]) - ours)  # A new init exists.
    had.kill(had.daemon, signal.SIGCONT)
    stopped = had.wait_for("ControlleeChanged", state="stopped")
    assert "before the scheduler was started" in stopped["because"]
    assert not ran.exists()


@in_own_process
def test_the_preforked_process_refuses_an_order_after_the_deadline(tmp_path: Path) -> None:
    ran = tmp_path / "ran"
    out, err = (os.open(os.devnull, os.O_WRONLY) for _ in range(2))
    program = PreforkedProgram(spec(["/usr/bin/touch", str(ran)], tmp_path), out, err)
    program.prepare()
    pid, told = program.start(1, boottime_ms())
    _, status = os.waitpid(pid, 0)
    assert os.waitstatus_to_exitcode(status) == 127
    assert os.read(told, 16) == b""
    os.close(told)
    assert not ran.exists()


@in_own_process
def test_the_preforked_process_exits_if_the_init_ends_without_an_order(tmp_path: Path) -> None:
    ran = tmp_path / "ran"
    ends, out = os.pipe()
    init = os.fork()
    if init == 0:
        PreforkedProgram(spec(["/usr/bin/touch", str(ran)], tmp_path), out, out).prepare()
        os._exit(0)
    os.close(out)
    os.waitpid(init, 0)
    assert os.read(ends, 16) == b""  # EOF shows that all processes with this pipe have ended.
    os.close(ends)
    assert not ran.exists()


@pytest.mark.ci
def test_the_preforked_process_has_only_its_streams_and_two_pipes(had: SupervisorProcess) -> None:
    had.configure_and_wait()
    place = Path(f"/proc/{preforked_pid(had)}/fd")

    def held() -> list[str]:
        with suppress(FileNotFoundError):  # The process is still closing descriptors.
            return sorted(str(fd.readlink()).partition(":")[0] for fd in place.iterdir())
        return []

    wait_until(lambda: held() == ["/dev/null", *4 * ["pipe"]])


@pytest.mark.ci
def test_a_start_right_after_a_stop_gets_a_new_init(had: SupervisorProcess) -> None:
    """The supervisor delays the next init after a stop, but must create it at once for a start."""
    had.configure_and_wait()
    first = had.init
    for term in (1, 2):
        had.order("start", term=term, for_ms=30_000)
        had.wait_for_scheduler(term)
        had.order("stop", term=term, kill=True)
        had.wait_for("ControlleeChanged", state="stopped", asked=True)
    assert had.init != first
