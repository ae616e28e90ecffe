"""Start hadelect as a process, send signals to processes, and inspect them in /proc."""

import contextlib
import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

ROOT = Path(__file__).parents[2]
QUOTED_PYTHON = shlex.quote(sys.executable)
# The path of the virtual environment may contain a blank, which a shebang line does not allow.
SHEBANG = f"#!{Path(sys.executable).resolve()} -IS"


# --- Start ---


def command_line(*words: str | Path) -> list[str]:
    """Return the command line `hadelect WORDS` of this checkout. It needs `our_environment`."""
    return [sys.executable, "-P", "-m", "hadelect.cli.main", *map(str, words)]


def our_environment(**more: str) -> dict[str, str]:
    """Return our environment with this checkout on Python's path, and without systemd's socket."""
    inherited = {name: text for name, text in os.environ.items() if name != "NOTIFY_SOCKET"}
    return {**inherited, "PYTHONPATH": str(ROOT), **more}


def run_hadelect(
    *words: str | Path, within: float = 60, **more: str
) -> subprocess.CompletedProcess[str]:
    """Run `hadelect WORDS` in a process of its own. `more` adds environment variables."""
    return run_captured(command_line(*words), within, **more)


def run_captured(
    command: list[str], within: float = 60, **more: str
) -> subprocess.CompletedProcess[str]:
    """Run a command with `our_environment`, and capture its output."""
    return subprocess.run(
        command,
        env=our_environment(**more),
        capture_output=True,
        text=True,
        timeout=within,
        check=False,
    )


def configure(path: Path, settings: Mapping[str, object]) -> None:
    path.write_text("".join(f"{name} = {value}\n" for name, value in settings.items()))


def write_script(path: Path, text: str) -> Path:
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return path


# --- Signals ---


def signal_each(pids: Iterable[int], number: signal.Signals) -> None:
    """Send the signal, and ignore the processes that have ended."""
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


@contextlib.contextmanager
def frozen(*pids: int) -> Iterator[None]:
    """Stop these processes with SIGSTOP until the end of the block."""
    signal_each(pids, signal.SIGSTOP)
    try:
        yield
    finally:
        signal_each(pids, signal.SIGCONT)


# --- Inspection ---


def stat(pid: int) -> list[str]:
    """The fields of /proc/PID/stat from the state on; empty if there is no such process."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except FileNotFoundError, ProcessLookupError:
        return []


def is_alive(pid: int) -> bool:
    """A zombie counts as dead, unless it has other threads that still run."""
    fields = stat(pid)
    return bool(fields) and (fields[0] not in "ZX" or int(fields[17]) > 1)


def started(pid: int) -> int:
    """Return the start time in clock ticks since boot, or 0 if there is no such process."""
    fields = stat(pid)
    return int(fields[19]) if fields else 0


def command_of(pid: int) -> list[str]:
    """Return the command line, which is empty if the process has ended."""
    try:
        words = Path(f"/proc/{pid}/cmdline").read_text(errors="replace")
    except FileNotFoundError, ProcessLookupError:
        return []
    return words.rstrip("\0").split("\0") if words else []


def children(pid: int) -> list[int]:
    """Return the pids of the children, oldest first."""
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def name_of(pid: int) -> str:
    return Path(f"/proc/{pid}/comm").read_text().strip()


def processes(file: str) -> Iterator[tuple[int, list[bytes]]]:
    """Yield each pid with the NUL-separated words of its /proc/PID/FILE."""
    for path in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):
            yield int(path.name), (path / file).read_bytes().split(b"\0")
