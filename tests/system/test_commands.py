"""A command with a time limit leaves nothing that hangs, and no child makes its caller wait."""

import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from hadelect.system import commands
from hadelect.system.commands import run_command
from tests.support.processes import write_script
from tests.support.stalled_files import stalled
from tests.support.waiting import wait_until

NEVER = 3600  # No test lasts so many seconds.


def test_large_input_and_output_do_not_block_each_other():
    done = run_command(["sh", "-c", "cat; echo bad >&2; exit 3"], NEVER, b"a\xff" * 200_000)
    assert (done.returncode, len(done.stdout), done.stderr) == (3, 400_000, "bad\n")


def test_a_command_need_not_read_its_input():
    assert run_command(["true"], NEVER, b"a" * 2_000_000).returncode == 0


@pytest.mark.parametrize("redirect", ["", "exec >&- 2>&-;"])
def test_the_children_are_killed_at_the_limit(monkeypatch, redirect):
    reader, writer = os.pipe()
    exchange = commands._exchange

    def once_the_child_runs(*arguments):
        os.close(writer)
        assert alive.readline() == b"forked\n"
        return exchange(*arguments)

    monkeypatch.setattr(commands, "_exchange", once_the_child_runs)
    script = f"exec 3>&0; {redirect} sleep {NEVER} & echo forked >&3; wait"
    with os.fdopen(reader, "rb") as alive:
        with pytest.raises(subprocess.TimeoutExpired) as raised:
            run_command(["sh", "-c", script], 0, stdin=writer)
        assert raised.value.timeout == 0
        assert alive.read() == b""  # The pipe ends only when the child is dead.


def test_a_child_that_keeps_the_pipes_open_is_neither_awaited_nor_killed(tmp_path):
    os.mkfifo(tmp_path / "ask")
    os.mkfifo(tmp_path / "answer")
    done = run_command(
        ["sh", "-c", "(read a <ask; echo $a >answer) & echo ok"], NEVER, cwd=tmp_path
    )
    assert (done.returncode, done.stdout) == (0, "ok\n")
    (tmp_path / "ask").write_text("alive\n")
    assert (tmp_path / "answer").read_text() == "alive\n"


def test_other_threads_run_while_an_exec_waits(tmp_path):
    tool = write_script(tmp_path / "tool", "echo done")
    with ThreadPoolExecutor() as threads, stalled(tool) as exec_waits:
        run = threads.submit(run_command, [str(tool)], NEVER)
        wait_until(exec_waits)
    assert run.result().stdout == "done\n"


@pytest.mark.parametrize("close_fds", [True, False])
def test_other_threads_also_run_if_the_command_stays_in_our_session(tmp_path, close_fds):
    """With an old C library, Popen chooses posix_spawn only without close_fds."""
    tool = write_script(tmp_path / "tool", "exit 7")
    with ThreadPoolExecutor() as threads, stalled(tool) as exec_waits:
        start = threads.submit(commands.start_process, [str(tool)], close_fds=close_fds)
        wait_until(exec_waits)
    assert os.getpgid(start.result().pid) == (os.getpgrp() or start.result().pid)
    assert start.result().wait() == 7


@pytest.mark.parametrize("env", [None, os.environ], ids=["inherited", "given"])
def test_a_command_cannot_speak_to_systemd_in_our_name(monkeypatch, env):
    monkeypatch.setenv("NOTIFY_SOCKET", "/nowhere")
    monkeypatch.setenv("OTHER", "kept")
    assert (
        run_command(["sh", "-c", "echo $NOTIFY_SOCKET $OTHER"], NEVER, env=env).stdout == "kept\n"
    )
    assert "NOTIFY_SOCKET" in os.environ
