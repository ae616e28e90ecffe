"""hadelect as a process: how tests start it and look at it.

Whole pools are in other places, one for each kind of test:

- members in one process, with real sockets: had/members.py
- members on hosts of their own, judged by the schedulers' journal: e2e/lab.py, also for the benches
- members on loopback: hadelect/demo/pool.py
- one supervisor with a stand-in for its daemon: supervisor/harness.py
- answers by hand, for the command line: cli/stand_in_members.py
"""

import contextlib
import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

ROOT = Path(__file__).parent.parent
QUOTED_PYTHON = shlex.quote(sys.executable)
# The kernel splits this line at a blank, so it names the Python outside the virtual environment.
SHEBANG = f"#!{Path(sys.executable).resolve()} -IS"


# --- Start ---


def command_line(*words: str | Path) -> list[str]:
    """The command line `hadelect WORDS`, of this checkout. It needs `our_environment`."""
    return [sys.executable, "-P", "-m", "hadelect.cli.main", *map(str, words)]


def our_environment(**more: str) -> dict[str, str]:
    """With this checkout on Python's path. What systemd gave to us is not for a member."""
    inherited = {name: text for name, text in os.environ.items() if name != "NOTIFY_SOCKET"}
    return {**inherited, "PYTHONPATH": str(ROOT), **more}


def typed(
    *words: str | Path, within: float = 60, **more: str
) -> "subprocess.CompletedProcess[str]":
    """`hadelect WORDS` in a process of its own, to its end. `more`: of its environment."""
    return completed(command_line(*words), within, **more)


def completed(
    command: list[str], within: float = 60, **more: str
) -> "subprocess.CompletedProcess[str]":
    """A command that ends by itself, with what it said; this checkout is what it imports."""
    return subprocess.run(
        command,
        env=our_environment(**more),
        capture_output=True,
        text=True,
        timeout=within,
        check=False,
    )


def configure(path: Path, settings: Mapping[str, object]) -> None:
    """Write a configuration file: one `NAME = value` a line."""
    path.write_text("".join(f"{name} = {value}\n" for name, value in settings.items()))


def script(path: Path, text: str) -> Path:
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return path


# --- Signals ---


def signal_each(pids: Iterable[int], number: signal.Signals) -> None:
    """To those of them that are still there."""
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


@contextlib.contextmanager
def frozen(*pids: int) -> Iterator[None]:
    """Stopped until the end of the block. Whoever is killed meanwhile stays dead."""
    signal_each(pids, signal.SIGSTOP)
    try:
        yield
    finally:
        signal_each(pids, signal.SIGCONT)


# --- Look ---


def stat(pid: int) -> list[str]:
    """The fields of /proc/PID/stat from the state on; empty if there is no such process."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except (FileNotFoundError, ProcessLookupError):
        return []


def is_alive(pid: int) -> bool:
    """Zombies are not, unless only the first of several threads has ended."""
    fields = stat(pid)
    return bool(fields) and (fields[0] not in "ZX" or int(fields[17]) > 1)


def started(pid: int) -> int:
    """In clock ticks since boot; 0 if there is no such process."""
    fields = stat(pid)
    return int(fields[19]) if fields else 0


def command_of(pid: int) -> list[str]:
    """Its command line; empty of a zombie, or if it has ended."""
    try:
        words = Path(f"/proc/{pid}/cmdline").read_text(errors="replace")
    except (FileNotFoundError, ProcessLookupError):
        return []
    return words.rstrip("\0").split("\0") if words else []


def children(pid: int) -> list[int]:
    """In the order of their birth."""
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def name_of(pid: int) -> str:
    return Path(f"/proc/{pid}/comm").read_text().strip()


def processes(file: str) -> Iterator[tuple[int, list[bytes]]]:
    """Host pids with the words of that file of theirs; any of them may end while we look."""
    for path in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):
            yield int(path.name), (path / file).read_bytes().split(b"\0")
