"""The pid that the scheduler writes into its pid file, as a tool on the host sees it."""

import ctypes
import errno
import os
import re
import shlex
import signal
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.supervisor.pids import ROOM, unused_range
from tests.supervisor.harness import FAR_MS, SupervisorProcess
from tests.support import needs
from tests.support.old_kernel import CLONE3, WRAPPER
from tests.support.processes import QUOTED_PYTHON, children, write_script
from tests.support.waiting import wait_until


def can_choose_pids() -> bool:
    ctypes.CDLL(None, use_errno=True).syscall(CLONE3, None, None)
    release = tuple(map(int, re.findall(r"\d+", os.uname().release)[:2]))
    return ctypes.get_errno() == errno.EINVAL and release >= (5, 5) and needs.NAMESPACES.is_met


CHOSEN_PIDS = needs.Need("root with CAP_SYS_ADMIN, and clone3 of Linux 5.5", can_choose_pids)
COUNTER = needs.Need(
    "a PID namespace, and the kernel's ns_last_pid",
    lambda: needs.NAMESPACE_FENCE.is_met and Path("/proc/sys/kernel/ns_last_pid").exists(),
)

# The program prints the number that it would write into its pid file.
PROGRAM = "/bin/sh -c 'echo up $$; exec sleep 600'"
AS_NOBODY = f"setpriv --reuid={needs.NOBODY} --regid={needs.NOBODY} --clear-groups"
# Like Squid, this program refuses to start while the pid in its file is alive.
GUARDED = """
if [ -e "$1" ] && kill -0 "$(cat "$1")"; then echo up refused; exit 1; fi
echo $$ > "$1"; echo up $$; exec sleep 600
"""


def script(text: str) -> dict[str, object]:
    return {"argv": ["/bin/sh", "-c", text]}


def start(had: SupervisorProcess, term: int = 1) -> tuple[int, str]:
    """Return the pid that HAD reports, and the word that the scheduler has printed after `up`."""
    had.order("start", term=term, for_ms=FAR_MS)
    reported = had.wait_for_scheduler(term)["pid"]
    return reported, had.wait_for("output", stream="stdout")["line"].removeprefix("up ")


def assert_names_nothing(pid: int) -> None:
    # The lowest pids belong to the kernel or to the boot's services, even if this one is unused.
    assert pid >= 300
    assert not Path(f"/proc/{pid}").exists()


@pytest.mark.ci
@CHOSEN_PIDS.mark
@pytest.mark.parametrize(
    "controllee",
    [
        pytest.param({"argv": shlex.split(PROGRAM)}, id="directly"),
        pytest.param(script(f"/bin/true; exec {PROGRAM}"), id="exec"),
        pytest.param(
            script(f"exec {AS_NOBODY} {PROGRAM}"), id="setpriv", marks=needs.program("setpriv").mark
        ),
        pytest.param({"argv": shlex.split(PROGRAM), "user": "nobody"}, id="user"),
    ],
)
def test_a_signal_to_the_written_pid_reaches_the_scheduler(
    had: SupervisorProcess, controllee: dict[str, object]
) -> None:
    assert had.configure_and_wait(controllee=controllee)["fence"] == "namespace"
    reported, written = start(had)
    assert int(written) == reported
    assert Path(f"/proc/{reported}/ns/pid").readlink() != Path("/proc/self/ns/pid").readlink()
    had.kill(int(written), signal.SIGUSR1)
    assert f"signal {signal.SIGUSR1.value}" in had.wait_for("ControlleeChanged")["because"]


@pytest.mark.ci
@CHOSEN_PIDS.mark
def test_the_pid_is_right_while_the_process_from_before_a_reload_still_exists(
    had: SupervisorProcess,
) -> None:
    had.configure_and_wait()
    (waiting,) = children(had.init)
    had.kill(waiting, signal.SIGSTOP)
    given = {"state_dir": str(had.state_dir), "member": had.member, "program": True}
    had.order("adjust", controllee={"argv": shlex.split(PROGRAM)}, **given)
    reported, written = start(had)
    assert int(written) == reported != waiting


@pytest.mark.ci
@COUNTER.mark
@pytest.mark.parametrize("text", [f"{PROGRAM}; exit", f"{PROGRAM} &"], ids=["child", "daemon"])
def test_the_pid_of_a_forked_process_names_nothing_on_the_host(
    had: SupervisorProcess, text: str
) -> None:
    had.configure_and_wait(controllee=script(text) | {"start_grace": 600.0})
    assert_names_nothing(int(start(had)[1]))


@pytest.mark.ci
@COUNTER.mark
@pytest.mark.parametrize("how", ["exec {}", "{}; exit"], ids=["exec", "child"])
def test_an_old_pid_file_blocks_no_restart(
    had: SupervisorProcess, tmp_path: Path, how: str
) -> None:
    program = shlex.join(map(str, (write_script(tmp_path / "run", GUARDED), tmp_path / "pid")))
    had.configure_and_wait(controllee=script(how.format(program)))
    had.kill(start(had)[0])
    had.wait_for("ControlleeChanged", state="stopped")
    assert start(had)[1] != "refused"


@pytest.mark.ci
@COUNTER.mark
def test_without_clone3_the_fence_is_the_same_and_the_pid_names_nothing(tmp_path: Path) -> None:
    filtered = f'exec {shlex.join(WRAPPER)} {QUOTED_PYTHON} "$@"'
    python = write_script(tmp_path / "python", filtered)
    with SupervisorProcess(tmp_path / "state", python=str(python)) as had:
        ready = had.configure_and_wait(controllee={"argv": shlex.split(PROGRAM)})
        assert ready["fence"] == "namespace"
        reported, written = start(had)
        wait_until(lambda: had.scheduler_pids() == [reported])
        assert_names_nothing(int(written))


@given(limit=st.sampled_from([32_768, 4_194_304]), share=st.floats(0, 1))
def test_the_host_reaches_the_range_late(limit: int, share: float) -> None:
    last = int(share * (limit - 1))
    first = unused_range(last, limit, lambda _: False)
    assert 300 <= first <= limit - ROOM
    assert limit // 2 - 2 * ROOM <= (first - last) % limit < limit - ROOM


def test_a_range_with_a_used_pid_is_passed_over() -> None:
    asked: list[int] = []

    def is_used(pid: int) -> bool:
        asked.append(pid)
        return len(asked) == ROOM  # The last pid of the first range.

    first = unused_range(1000, 4_194_304, is_used)
    assert asked[ROOM:] == list(range(first, first + ROOM))


@pytest.mark.parametrize("limit", [301, 32_768])
def test_a_host_without_unused_pids_still_gets_a_valid_one(limit: int) -> None:
    assert 300 <= unused_range(300, limit, lambda _: True) < limit
