"""Hooks, probes and fence commands as real processes, run by the real supervisor."""

import os
import signal
from pathlib import Path
from unittest.mock import Mock

import pytest

from hadelect.supervisor import commands, fence
from hadelect.supervisor.child_process import ChildReaper
from hadelect.supervisor.linux import EventLoop
from tests.processes import QUOTED_PYTHON
from tests.supervisor.harness import FAR_MS, Report, SupervisorProcess, is_alive
from tests.waiting import wait_until

HOOK = "HAD_PRE_START"
STUBBORN = 'trap "" TERM INT HUP; echo $$ >> {pids}; while :; do sleep 0.05; done'


def shell(script: str, limit: float = 30.0) -> dict[str, object]:
    return {HOOK: (["/bin/sh", "-c", script], limit)}


def run(had: SupervisorProcess, script: str, limit: float = 30.0, number: int = 1) -> None:
    had.configure(actions=shell(script, limit))
    had.order("run", id=number, action=HOOK, term=65, change=["a:1", "b:1"])


def ran(had: SupervisorProcess, script: str, limit: float = 30.0) -> Report:
    had.wait_for("born")
    run(had, script, limit)
    return had.wait_for("ActionFinished", id=1)


def pids_in(path: Path, count: int) -> list[int]:
    def read() -> list[int]:
        found = [int(line) for line in path.read_text().split()] if path.exists() else []
        return found if len(found) >= count else []

    return wait_until(read)


@pytest.mark.ci
def test_outcome(had: SupervisorProcess) -> None:
    """How a command ends is told; unknown is not failed."""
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
def test_no_such_program(had: SupervisorProcess) -> None:
    """What cannot be run is unknown, with the reason."""
    had.wait_for("born")
    had.configure(actions={HOOK: (["/nowhere/hook"], 30.0)})
    had.order("run", id=1, action=HOOK)
    told = had.wait_for("ActionFinished", id=1)
    assert (told["outcome"], told["because"]) == (
        "unknown",
        "cannot run /nowhere/hook: No such file or directory",
    )


@pytest.mark.ci
def test_environment(had: SupervisorProcess) -> None:
    """A hook is told why it runs, and nothing by which it could speak in our name."""
    had.wait_for("born")
    run(had, "env | grep -E '^(HADELECT|NOTIFY)'; ls /proc/self/fd | wc -l")  # 2 KB are kept.
    lines = set()
    while (said := had.wait_for("output", stream=HOOK))["line"] != "4":  # 0, 1, 2 and ls's own.
        lines.add(said["line"])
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
def test_time_limit(had: SupervisorProcess, tmp_path: Path) -> None:
    """At the limit nothing is left of it: not what ignores SIGTERM, not what daemonised."""
    pids = tmp_path / "pids"
    stubborn = STUBBORN.format(pids=pids)
    told = ran(had, f"setsid sh -c '{stubborn}' & (sh -c '{stubborn}' &) ; {stubborn}", 4.0)
    assert "not ended after 4 s" in told["because"]
    asleep = "this machine was frozen" in told["because"]  # It proves nothing.
    assert told["outcome"] == ("unknown" if asleep else "failed")
    assert not [pid for pid in pids_in(pids, 3) if is_alive(pid)]


@pytest.mark.ci
def test_what_is_left_in_the_background_is_left(had: SupervisorProcess, tmp_path: Path) -> None:
    """A command whose first process ended is over, whatever it started goes on."""
    pids = tmp_path / "pids"
    told = ran(had, f"sleep 60 & echo $! > {pids}")
    assert told["outcome"] == "done"
    (left,) = pids_in(pids, 1)
    assert is_alive(left)
    os.kill(left, signal.SIGKILL)


@pytest.mark.ci
def test_what_is_left_in_the_background_may_speak(had: SupervisorProcess, tmp_path: Path) -> None:
    """Nobody hears it, and it goes on."""
    spoke = tmp_path / "spoke"
    told = ran(had, f"(sleep 0.2; echo a word; echo another > {spoke}) & exit 0")
    assert told["outcome"] == "done"
    wait_until(spoke.exists)


@pytest.mark.ci
def test_flood(had: SupervisorProcess) -> None:
    """Any amount of output is read; the last words of it are told."""
    had.wait_for("born")
    run(had, "head -c 20000000 /dev/zero | tr '\\0' x; echo; echo the end")
    had.wait_for("output", line="the end")
    assert had.wait_for("ActionFinished")["outcome"] == "done"


@pytest.mark.ci
def test_output_that_is_no_text(had: SupervisorProcess) -> None:
    """Whatever a command prints, the daemon lives on and shows it."""
    had.wait_for("born")
    run(had, "printf 'a \\0 and \\377\\n'")
    had.wait_for("output", line="a \ufffd and \ufffd")
    assert had.wait_for("ActionFinished")["outcome"] == "done"


@pytest.mark.ci
def test_last_words(had: SupervisorProcess) -> None:
    """What a hook says comes to the log, under its name."""
    had.wait_for("born")
    run(had, "echo one; echo two >&2; exit 1")
    assert had.wait_for("output", stream=HOOK)["line"] == "one"
    assert had.wait_for("output", stream=HOOK)["line"] == "two"
    had.wait_for("ActionFinished", outcome="failed")


@pytest.mark.ci
def test_cancel(had: SupervisorProcess, tmp_path: Path) -> None:
    """What nobody wants any more is killed, and its end is told."""
    pids = tmp_path / "pids"
    had.wait_for("born")
    run(had, STUBBORN.format(pids=pids))
    (pid,) = pids_in(pids, 1)
    had.order("cancel", id=1)
    assert had.wait_for("ActionFinished")["outcome"] == "unknown"
    assert not is_alive(pid)


@pytest.mark.ci
def test_daemon_killed_during_a_hook(had: SupervisorProcess, tmp_path: Path) -> None:
    """The hook of a dead leader is dead before its death notice goes out, and before the next
    daemon may run one.
    """
    pids = tmp_path / "pids"
    had.configure_and_start(term=65, actions=shell(f"({STUBBORN.format(pids=pids)}) & wait"))
    had.order("run", id=1, action=HOOK, term=65)
    (pid,) = pids_in(pids, 1)
    had.kill(had.daemon)
    assert had.wait_for_notice().term == 65
    assert not is_alive(pid)
    assert not had.scheduler_pids()


@pytest.mark.ci
def test_supervisor_killed_during_a_hook(had: SupervisorProcess, tmp_path: Path) -> None:
    """Nothing of a hook outlives the supervisor."""
    pids = tmp_path / "pids"
    had.wait_for("born")
    run(had, f"({STUBBORN.format(pids=pids)}) & wait")
    (pid,) = pids_in(pids, 1)
    had.kill(had.process.pid)
    wait_until(lambda: not is_alive(pid))


@pytest.mark.ci
def test_attendant_killed(had: SupervisorProcess, tmp_path: Path) -> None:
    """Somebody kills our own process beside the hook: unknown, at once."""
    pids = tmp_path / "pids"
    had.wait_for("born")
    run(had, f"echo $PPID > {pids}; exec sleep 60")
    (attendant,) = pids_in(pids, 1)
    os.kill(attendant, signal.SIGKILL)
    assert (
        had.wait_for("ActionFinished")["because"] == "the process that watched over it was killed"
    )


@pytest.mark.ci
def test_attendant_frozen(had: SupervisorProcess, tmp_path: Path) -> None:
    """An attendant that does not keep the limit is killed by the supervisor, with all below it."""
    pids = tmp_path / "pids"
    had.wait_for("born")
    run(had, f"echo $PPID $$ > {pids}; kill -STOP $PPID; exec sleep 60", 4.0)
    assert had.wait_for("ActionFinished")["outcome"] == "unknown"
    attendant, pid = pids_in(pids, 2)
    assert not is_alive(attendant)
    assert not is_alive(pid)


@pytest.mark.ci
def test_at_most_eight_at_once(had: SupervisorProcess) -> None:
    """A ninth command is not run, and that is told."""
    had.wait_for("born")
    had.configure(actions=shell("sleep 60"))
    for number in range(1, 10):
        had.order("run", id=number, action=HOOK)
    told = had.wait_for("ActionFinished", id=9)
    assert (told["outcome"], told["because"]) == ("unknown", "8 commands run already")


@pytest.mark.ci
def test_deadline_during_a_hook(had: SupervisorProcess) -> None:
    """A hook that hangs holds up neither the deadline nor its report."""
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
def test_end_keeps_the_leadership(had: SupervisorProcess) -> None:
    """A tree that is ended because it hangs reveals no secret: its term may start again."""
    had.configure_and_start(term=1)
    had.order("end", term=1)
    stopped = had.wait_for("ControlleeChanged", state="stopped")
    assert (stopped["asked"], stopped["secret"]) == (False, "")
    had.order("start", term=1, for_ms=30_000)
    had.wait_for_scheduler(1)
    had.order("end", term=2)
    assert had.wait_for("output", stream="supervisor")["line"].startswith("end refused: ")


@pytest.mark.ci
def test_end_of_a_frozen_tree(had: SupervisorProcess) -> None:
    """SIGKILL follows when a hung tree ignores its stop signal."""
    had.configure_and_start("ignores-sigterm", term=1, controllee={"stop_timeout": 0.3})
    had.order("end", term=1)
    stopped = had.wait_for("ControlleeChanged", state="stopped")
    assert not stopped["asked"]
    assert not had.scheduler_pids()


@pytest.mark.ci
def test_who_had_to_be_killed_is_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    """The next attendant has the number of its descriptor: it is left alone."""
    monkeypatch.setattr(commands, "_SLACK_MS", 20)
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


def test_probes_that_cannot_be_killed(monkeypatch: pytest.MonkeyPatch) -> None:
    """A dead file server holds them in the kernel. The next ones fail, as they must for another
    member to take over, and hooks are still run.
    """
    monkeypatch.setattr(commands, "_SLACK_MS", 20)
    monkeypatch.setattr(fence, "STUCK_MS", 20)
    monkeypatch.setattr(commands, "SubreaperFence", Mock(return_value=Mock(is_gone=lambda: False)))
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
