"""Starts commands without stopping other threads, and runs them with a time limit."""

import contextlib
import os
import select
import selectors
import signal
import subprocess
import threading
import time
from collections.abc import Sequence
from typing import Any

from hadelect.supervisor.memory import lower_oom_score, restore_oom_score

# How long the pipes are read after the command's exit. A child of the command may keep them open.
LINGER_SECONDS = 0.5
_POLL_SECONDS = 0.1
_LARGEST_PIPE = 1 << 20  # One read of this size empties a pipe.

_has_low_oom_score = threading.Event()


def protect_from_oom_killer() -> None:
    """Lower the OOM score of this process, but not of the commands that it starts."""
    lower_oom_score()
    _has_low_oom_score.set()


def start_process(argv: Sequence[str], **options: Any) -> subprocess.Popen[Any]:
    """Call Popen so that only the calling thread waits for a slow exec. Raises OSError."""
    if not options.get("start_new_session"):
        # Without either option, Popen uses posix_spawn, which keeps the interpreter lock.
        options.setdefault("process_group", os.getpgrp())
    options["env"] = dict(os.environ if options.get("env") is None else options["env"])
    options["env"].pop("NOTIFY_SOCKET", None)  # A command must not speak to systemd in our name.
    # The command must inherit the score, because a script may fork before we can change its score.
    restore_oom_score()
    try:
        process = subprocess.Popen(argv, **options)
    finally:
        if _has_low_oom_score.is_set():
            lower_oom_score()
    restore_oom_score(process.pid)  # Another thread may have lowered our score before the fork.
    return process


def run_command(
    argv: Sequence[str], seconds: float, given: bytes = b"", **options: Any
) -> subprocess.CompletedProcess[str]:
    """Run a command with the input `given`, and return its exit code and its output as text.

    After `seconds`, its whole process group is killed, and TimeoutExpired is raised. If the command
    exits in time, its children may go on. Raises OSError if the command cannot be started.
    `options` are those of Popen.
    """
    stdin = subprocess.PIPE if given else subprocess.DEVNULL
    options = {"stdin": stdin, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE} | options
    with start_process(argv, start_new_session=True, **options) as process:
        end = time.monotonic() + seconds
        try:
            output, errors = _exchange(process, given, end)
            code = process.wait(end - time.monotonic())
        except subprocess.TimeoutExpired:
            raise subprocess.TimeoutExpired(argv, seconds) from None
        finally:
            if process.returncode is None:  # The pid is not reaped, so it cannot have been reused.
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()
    texts = (one.decode(errors="replace") for one in (output, errors))
    return subprocess.CompletedProcess(argv, code, *texts)


def _exchange(process: subprocess.Popen[bytes], given: bytes, end: float) -> list[bytearray]:
    """Write `given` to stdin, and return stdout and stderr. Raises TimeoutExpired at `end`."""
    outputs, unsent = [bytearray(), bytearray()], memoryview(given)
    with selectors.PollSelector() as pipes:
        if process.stdin:
            pipes.register(process.stdin, selectors.EVENT_WRITE)
        for pipe, output in zip((process.stdout, process.stderr), outputs, strict=True):
            if pipe:
                pipes.register(pipe, selectors.EVENT_READ, output)
        while pipes.get_map():
            for key, _ in pipes.select(min(end - time.monotonic(), _POLL_SECONDS)):
                if process.stdin and key.fileobj is process.stdin:
                    if not (unsent := _send(key.fd, unsent)):
                        pipes.unregister(key.fd)
                        process.stdin.close()
                elif chunk := os.read(key.fd, _LARGEST_PIPE):
                    key.data.extend(chunk)
                else:
                    pipes.unregister(key.fd)
            if process.returncode is None and process.poll() is not None:
                end = time.monotonic() + LINGER_SECONDS  # The pipes are read at least once more.
            elif time.monotonic() >= end:
                if process.returncode is None:
                    raise subprocess.TimeoutExpired(process.args, 0)
                break
    return outputs


def _send(fd: int, unsent: memoryview) -> memoryview:
    """Write a part of `unsent` that is small enough not to block, and return the rest.

    If the command has closed its stdin, the rest is dropped.
    """
    try:
        return unsent[os.write(fd, unsent[: select.PIPE_BUF]) :]
    except BrokenPipeError:
        return unsent[:0]
