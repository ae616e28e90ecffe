"""Hooks, probes and fence commands as real processes, run by the real supervisor."""

import os
import signal
from pathlib import Path
from unittest.mock import Mock

import pytest

from hadelect.supervisor import commands, fence
from hadelect.supervisor.child_process import ChildReaper
from hadelect.supervisor.linux import EventLoop
from tests.supervisor.harness import FAR_MS, Report, SupervisorProcess, is_alive
from tests.support.own_process import in_own_process
from tests.support.processes import QUOTED_PYTHON
from tests.support.waiting import wait_until

HOOK = "HAD_PRE_START"
STUBBORN = 'trap "" TERM INT HUP; echo $$ >> {pids}; while :; do sleep 0.05; done'


def shell(script: str, limit: float = 30.0) -> dict[str, object]:
    return {HOOK: (["/bin/sh", "-c", script], limit)}


def start_hook(had: SupervisorProcess, script: str, limit: float = 30.0, number: int = 1) -> None:
    had.configure(actions=shell(script, limit))
    had.order("run", id=number, action=HOOK, term=65, change=["a:1", "b:1"])


def run_hook(had: SupervisorProcess, script: str, limit: float = 30.0) -> Report:
    had.wait_for("born")
    start_hook(had, script, limit)
    return had.wait_for("ActionFinished", id=1)


def wait_for_pids(path: Path, count: int) -> list[int]:
    def read() -> list[int]:
        found = [int(line) for line in path.read_text().split()] if path.exists() else []
        return found if len(found) >= count else []

    return wait_until(read)


@pytest.mark.ci
def test_exit_code_0_is_done_1_is_failed_and_any_other_end_is_unknown(
    had: SupervisorProcess,
) -> None:
    had.wait_for("born")
    had.configure(actions=shell("[ $HADELECT_TERM != 9 ] || kill -9 $$; exit $HADELECT_TERM"))
    for term, outcome, because in (
        (0, "done", "exit code 0"),
        (1, "failed", "exit code 1"),
        (3, "unknown", "exit code 3"),
        (127, "unknown", "exit code 127"),
        (9, "unknown", "signal 9 (Killed)"),
    ):
        had.order("run", id=term, action=HOOK, term=term)
        told = had.wait_for("ActionFinished", id=term)
        assert (told["outcome"], told["because"]) == (outcome, because)


@pytest.mark.ci
def test_a_program_is_found_on_the_path_without_an_import(had: SupervisorProcess) -> None:
    """os.execvpe imports a module for its search, which the harness would report."""
    had.wait_for("born")
    had.configure(actions={HOOK: (["true"], 30.0)})
    had.order("run", id=1, action=HOOK)
    assert had.wait_for("ActionFinished", id=1)["outcome"] == "done"


@pytest.mark.ci
def test_a_missing_program_ends_as_unknown_with_the_reason(had: SupervisorProcess) -> None:
    had.wait_for("born")
    had.configure(actions={HOOK: (["/nowhere/hook"], 30.0)})
    had.order("run", id=1, action=HOOK)
    told = had.wait_for("ActionFinished", id=1)
    assert (told["outcome"], told["because"]) == (
        "unknown",
        "cannot run /nowhere/hook: No such file or directory",
    )


@pytest.mark.ci
def test_a_hook_gets_the_variables_of_the_move_but_no_socket_of_had(tmp_path: Path) -> None:
    systemd = {"NOTIFY_SOCKET": str(tmp_path / "notify")}
    with SupervisorProcess(tmp_path / "state", environment=systemd) as had:
        had.wait_for("born")
        # The hook prints only some variables, because the supervisor shortens long output.
        start_hook(had, "env | grep -E '^(HADELECT|NOTIFY)'; ls /proc/self/fd | wc -l")
        lines = set()
        # The open descriptors are 0, 1, 2 and the one that `ls` opens.
        while (line := had.wait_for("output", stream=HOOK)["line"]) != "4":
            lines.add(line)
    expected = {
        "HADELECT_TERM=65",
        f"HADELECT_MEMBER={had.member}",
        "HADELECT_CONTROLLEE=NEGOTIATOR",
        "HADELECT_CAUSE=cold_start",
        "HADELECT_OLD_LEADER=a:1",
        "HADELECT_NEW_LEADER=b:1",
        "HADELECT_PLANNED=0",
        f"HADELECT_HOOK={HOOK}",
    }
    assert expected <= lines
    assert not any(line.startswith(("NOTIFY_SOCKET", "HADELECT_SUPERVISOR_FD")) for line in lines)


@pytest.mark.full
def test_the_time_limit_kills_all_processes_of_a_hook(
    had: SupervisorProcess, tmp_path: Path
) -> None:
    pids = tmp_path / "pids"
    stubborn = STUBBORN.format(pids=pids)
    told = run_hook(had, f"setsid sh -c '{stubborn}' & (sh -c '{stubborn}' &) ; {stubborn}", 4.0)
    assert "not ended after 4 s" in told["because"]
    # If the machine was frozen, the timeout does not prove that the hook has failed.
    asleep = "this machine was frozen" in told["because"]
    assert told["outcome"] == ("unknown" if asleep else "failed")
    assert not [pid for pid in wait_for_pids(pids, 3) if is_alive(pid)]


@pytest.mark.ci
def test_a_background_process_survives_the_end_of_its_hook(
    had: SupervisorProcess, tmp_path: Path
) -> None:
    pids = tmp_path / "pids"
    told = run_hook(had, f"sleep 60 & echo $! > {pids}")
    assert told["outcome"] == "done"
    (left,) = wait_for_pids(pids, 1)
    assert is_alive(left)
    os.kill(left, signal.SIGKILL)


@pytest.mark.ci
def test_a_background_process_can_still_print_after_the_end_of_its_hook(
    had: SupervisorProcess, tmp_path: Path
) -> None:
    spoke = tmp_path / "spoke"
    told = run_hook(had, f"(sleep 0.2; echo a word; echo another > {spoke}) & exit 0")
    assert told["outcome"] == "done"
    wait_until(spoke.exists)


@pytest.mark.ci
def test_large_output_is_read_and_its_last_line_is_logged(had: SupervisorProcess) -> None:
    had.wait_for("born")
    start_hook(had, "head -c 20000000 /dev/zero | tr '\\0' x; echo; echo the end")
    had.wait_for("output", line="the end")
    assert had.wait_for("ActionFinished")["outcome"] == "done"


@pytest.mark.ci
def test_output_that_is_no_text_is_logged_with_replacement_characters(
    had: SupervisorProcess,
) -> None:
    had.wait_for("born")
    start_hook(had, "printf 'a \\0 and \\377\\n'")
    had.wait_for("output", line="a \ufffd and \ufffd")
    assert had.wait_for("ActionFinished")["outcome"] == "done"


@pytest.mark.ci
def test_stdout_and_stderr_are_logged_under_the_name_of_the_hook(had: SupervisorProcess) -> None:
    had.wait_for("born")
    start_hook(had, "echo one; echo two >&2; exit 1")
    assert had.wait_for("output", stream=HOOK)["line"] == "one"
    assert had.wait_for("output", stream=HOOK)["line"] == "two"
    had.wait_for("ActionFinished", outcome="failed")


@pytest.mark.ci
def test_a_cancelled_hook_is_killed_and_ends_as_unknown(
    had: SupervisorProcess, tmp_path: Path
) -> None:
    pids = tmp_path / "pids"
    had.wait_for("born")
    start_hook(had, STUBBORN.format(pids=pids))
    (pid,) = wait_for_pids(pids, 1)
    had.order("cancel", id=1)
    assert had.wait_for("ActionFinished")["outcome"] == "unknown"
    assert not is_alive(pid)


@pytest.mark.ci
def test_the_hook_of_a_killed_daemon_is_dead_before_the_death_notice(
    had: SupervisorProcess, tmp_path: Path
) -> None:
    pids = tmp_path / "pids"
    had.configure_and_start(term=65, actions=shell(f"({STUBBORN.format(pids=pids)}) & wait"))
    had.order("run", id=1, action=HOOK, term=65)
    (pid,) = wait_for_pids(pids, 1)
    had.kill(had.daemon)
    assert had.wait_for_notice().term == 65
    assert not is_alive(pid)
    assert not had.scheduler_pids()


@pytest.mark.ci
def test_a_hook_dies_with_the_supervisor(had: SupervisorProcess, tmp_path: Path) -> None:
    pids = tmp_path / "pids"
    had.wait_for("born")
    start_hook(had, f"({STUBBORN.format(pids=pids)}) & wait")
    (pid,) = wait_for_pids(pids, 1)
    had.kill(had.process.pid)
    wait_until(lambda: not is_alive(pid))


@pytest.mark.ci
def test_the_death_of_the_process_that_monitors_a_hook_is_reported(
    had: SupervisorProcess, tmp_path: Path
) -> None:
    pids = tmp_path / "pids"
    had.wait_for("born")
    start_hook(had, f"echo $PPID > {pids}; exec sleep 60")
    (attendant,) = wait_for_pids(pids, 1)
    os.kill(attendant, signal.SIGKILL)
    assert (
        had.wait_for("ActionFinished")["because"] == "the process that watched over it was killed"
    )


@pytest.mark.ci
def test_a_frozen_monitor_process_is_killed_with_its_hook(
    had: SupervisorProcess, tmp_path: Path
) -> None:
    pids = tmp_path / "pids"
    had.wait_for("born")
    start_hook(had, f"echo $PPID $$ > {pids}; kill -STOP $PPID; exec sleep 60", 4.0)
    assert had.wait_for("ActionFinished")["outcome"] == "unknown"
    attendant, pid = wait_for_pids(pids, 2)
    assert not is_alive(attendant)
    assert not is_alive(pid)


@pytest.mark.ci
def test_a_ninth_command_at_the_same_time_is_refused(had: SupervisorProcess) -> None:
    had.wait_for("born")
    had.configure(actions=shell("sleep 60"))
    for number in range(1, 10):
        had.order("run", id=number, action=HOOK)
    told = had.wait_for("ActionFinished", id=9)
    assert (told["outcome"], told["because"]) == ("unknown", "8 commands run already")


@pytest.mark.ci
def test_a_hanging_hook_does_not_prevent_the_kill_at_the_deadline(had: SupervisorProcess) -> None:
    had.configure_and_wait(actions=shell(f"exec {QUOTED_PYTHON} -c 'while True: pass'"))
    had.order("run", id=1, action=HOOK)
    had.order("start", term=1, for_ms=FAR_MS)
    had.wait_for("ControlleeChanged", state="running")
    had.order("extend", term=1, for_ms=1_000)
    assert "the lease " in had.wait_for("ControlleeChanged", state="stopped")["because"]
    had.order("cancel", id=1)
    had.wait_for("ActionFinished")
    assert not had.scheduler_pids()


@pytest.mark.ci
def test_the_order_end_reveals_no_secret_and_the_term_can_start_again(
    had: SupervisorProcess,
) -> None:
    had.configure_and_start(term=1)
    had.order("end", term=1)
    stopped = had.wait_for("ControlleeChanged", state="stopped")
    assert (stopped["asked"], stopped["secret"]) == (False, "")
    had.order("start", term=1, for_ms=30_000)
    had.wait_for_scheduler(1)
    had.order("end", term=2)
    assert had.wait_for("output", stream="supervisor")["line"].startswith("end refused: ")


@pytest.mark.ci
def test_the_order_end_kills_a_scheduler_that_ignores_sigterm(had: SupervisorProcess) -> None:
    had.configure_and_start("ignores-sigterm", term=1, controllee={"stop_timeout": 0.3})
    had.order("end", term=1)
    stopped = had.wait_for("ControlleeChanged", state="stopped")
    assert not stopped["asked"]
    assert not had.scheduler_pids()


@pytest.mark.ci
@in_own_process
def test_the_kill_of_a_monitor_process_does_not_affect_the_next_command() -> None:
    """The next monitor process gets a descriptor with the same number."""
    commands._SLACK_MS = 20
    loop = EventLoop()
    ours = commands.CommandRunner(loop, Mock(), ChildReaper())
    told: list[dict[str, object]] = []

    def order(number: int, seconds: str, limit_ms: int) -> None:
        body = {"name": HOOK, "argv": ["/bin/sleep", seconds], "environment": [], "user": None}
        ours.handle(Mock(do="run", body={"id": number, "limit_ms": limit_ms, **body}))

    def answer(said: dict[str, object], _: object) -> None:
        told.append(said)
        if said["id"] == 1:
            order(2, "0.4", 10_000)

    ours.on_daemon_started(answer)
    order(1, "60", 20)
    os.kill(ours._running[0].pid, signal.SIGSTOP)
    while ours._running:
        loop.run_once()
    assert (told[1]["end"], told[1]["number"]) == ("exit", 0)


@in_own_process
def test_unkillable_probes_fail_the_next_probes_but_block_no_hook() -> None:
    """A dead file server makes probes unkillable.

    The next probes must fail, so that another member takes over.
    """
    commands._SLACK_MS = 20
    fence.STUCK_MS = 20
    commands.SubreaperFence = Mock(return_value=Mock(is_gone=lambda: False))
    loop = EventLoop()
    ours = commands.CommandRunner(loop, Mock(), ChildReaper())
    told: list[dict[str, object]] = []
    ours.on_daemon_started(lambda said, _: told.append(said))

    def run(name: str, seconds: str, limit_ms: int) -> object:
        body = {"name": name, "argv": ["/bin/sleep", seconds], "environment": [], "user": None}
        number = len(told)
        ours.handle(Mock(do="run", body={"id": number, "limit_ms": limit_ms, **body}))
        if len(told) == number and name != HOOK:
            os.kill(ours._running[-1].pid, signal.SIGSTOP)
        while len(told) == number:
            loop.run_once()
        return told[-1]["end"]

    try:
        assert [run("NEGOTIATOR_CHECK", "60", 20) for _ in range(12)] == ["limit"] * 12
        assert "repair what they wait for" in str(told[-1]["because"])
        assert run(HOOK, "0", 10_000) == "exit"
    finally:
        for running in ours._running:
            os.kill(running.pid, signal.SIGKILL)
            running.channel.close()
