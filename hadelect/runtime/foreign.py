"""Finds schedulers that hadelect does not control: the scheduler's program, run here by hand or
by its own service, and condor_had at a peer's address.

1. Only processes of our own PID namespace count: those of a container are not ours to judge.
2. What hadelect has started is never foreign: it has our variables, or is below our supervisor, or
   is in a cgroup of ours. This includes other members on this machine, and leftovers.
3. A program that runs all kinds of things (a shell, Python, `sleep`) counts only with the same
   arguments. A script counts by its own path.
4. A process counts only if it belongs to root or to the scheduler's user, and if it may use this
   pool's configuration or state (schedulers/instance.py).
5. A witness looks, too. It may be the former head node, whose old service is still enabled.
"""

import asyncio
import contextlib
import functools
import os
import re
import shutil
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from hadelect.config.model import Config, ControlleeSpec
from hadelect.core.events import ForeignControllee
from hadelect.core.frozen import replace
from hadelect.core.state import State
from hadelect.core.vocabulary import Name
from hadelect.runtime.clock import boottime_ms
from hadelect.runtime.driver import Observer
from hadelect.runtime.threads import in_a_daemon_thread
from hadelect.schedulers.instance import PoolScheduler, Process
from hadelect.schedulers.table import program_of
from hadelect.supervisor.linux import start_time

GENERAL = re.compile(
    r"(python|perl|ruby|node|java|php|lua|tclsh)[\d.]*"
    r"|(ba|da|a|z|k|mk)?sh|busybox|coreutils|env|sleep|tail|cat|true|yes|sudo|timeout|nice|setpriv"
)


def find_foreign(spec: ControlleeSpec, state: Sequence[Path], supervisor: int) -> tuple[int, int]:
    """Return when the oldest foreign scheduler started (in ticks since boot), and its pid.

    The answer is (0, 0) if there is none. `state` is STATE_FILE, and `supervisor` is the pid of our
    own supervisor.
    """
    if not spec.argv or not spec.argv[0].startswith("/"):  # A witness may have any text there.
        return 0, 0
    program = Program(PoolScheduler(spec, state))
    found = [
        (start_time(int(name)), int(name))
        for name in os.listdir("/proc")
        if name.isdecimal() and program.is_foreign_in(name, supervisor)
    ]
    return min((one for one in found if one[0]), default=(0, 0))


class Program:
    """Recognises processes that run this pool's scheduler. It serves for one look at /proc."""

    def __init__(self, scheduler: PoolScheduler) -> None:
        self._scheduler = scheduler
        self._path = os.path.realpath(shutil.which(scheduler.argv[0]) or scheduler.argv[0])
        self._names = {scheduler.name, os.path.basename(self._path)}
        self._interpreter = interpreter_of(self._path)
        self._is_general = GENERAL.fullmatch(os.path.basename(self._path)) is not None

    def is_foreign_in(self, pid: str, supervisor: int) -> bool:
        """The owner is checked before any path is followed that the process names."""
        try:
            if not self._has_command(pid) or is_ours(pid, supervisor):
                return False
            owners = _owners(pid)
            if 0 not in owners and owners.isdisjoint(self._users):
                return False
            process = _process(pid)
        except OSError:  # It has ended, is a kernel thread, or we may not see it.
            return False
        if self._interpreter and not self._has_script(process):
            return False
        return self._scheduler.is_run_by(process)

    @functools.cached_property
    def _users(self) -> set[int]:
        return self._scheduler.users()

    def _has_command(self, pid: str) -> bool:
        """Of a script, this compares only the file's name. Raises OSError."""
        running = os.readlink(f"/proc/{pid}/exe").removesuffix(" (deleted)")
        if running != (self._interpreter or self._path):
            return False
        if self._interpreter:
            return bool(self._scripts_in(_words(pid, "cmdline")))
        return not self._is_general or _words(pid, "cmdline")[1:] == self._scheduler.argv[1:]

    def _scripts_in(self, argv: Sequence[str]) -> list[str]:
        """The kernel puts the interpreter, and perhaps one option, before the script."""
        return [word for word in argv[1:3] if os.path.basename(word) in self._names]

    def _has_script(self, process: Process) -> bool:
        """A shell keeps its script open, which still tells after the script has used `cd`."""
        named = (
            os.path.realpath(directory / word)
            for word in self._scripts_in(process.argv)
            for directory in process.directories
        )
        return Path(self._path) in process.open_files or self._path in named


def _owners(pid: str) -> set[int]:
    """Return its real and its effective user. HTCondor's daemons change only the second one."""
    line = _read(pid, "status").partition(b"\nUid:")[2]
    return set(map(int, line.split()[:2]))


def _process(pid: str) -> Process:
    """Raises OSError."""
    pairs = (word.partition("=") for word in _words(pid, "environ"))
    environ = {name: value for name, _, value in pairs}
    # PWD is the directory of the shell in which it was typed. A daemon leaves that directory.
    directories = (os.readlink(f"/proc/{pid}/cwd"), environ.get("PWD", ""))
    files = []
    for number in os.listdir(f"/proc/{pid}/fd"):
        with contextlib.suppress(FileNotFoundError):
            files.append(Path(os.readlink(f"/proc/{pid}/fd/{number}")))
    return Process(
        _words(pid, "cmdline"), environ, tuple(map(Path, filter(None, directories))), tuple(files)
    )


def _words(pid: str, name: str) -> tuple[str, ...]:
    return tuple(map(os.fsdecode, _read(pid, name).split(b"\0")[:-1]))


def interpreter_of(path: str) -> str:
    """The program that runs this script; "" if it is none."""
    try:
        with open(path, "rb") as file:
            first = os.fsdecode(file.read(256).partition(b"\n")[0])
    except OSError:
        return ""
    if not first.startswith("#!"):
        return ""
    words = [word for word in first[2:].split() if not word.startswith("-")]
    if words and os.path.basename(words[0]) == "env":
        words = [shutil.which(word) or "" for word in words[1:2]]
    return os.path.realpath(words[0]) if words else ""


def is_ours(pid: str, supervisor: int) -> bool:
    """Whether hadelect has started it, here or in a container; also if it has just ended."""
    try:
        if os.readlink(f"/proc/{pid}/ns/pid") != os.readlink("/proc/self/ns/pid"):
            return True
        marked = b"\0HADELECT_MEMBER=" in b"\0" + _read(pid, "environ")
        return marked or b"/hadelect-" in _read(pid, "cgroup") or _is_below(int(pid), supervisor)
    except OSError:
        return True


def _is_below(pid: int, ancestor: int) -> bool:
    while pid > 1:
        if pid == ancestor:
            return True
        pid = int(_read(str(pid), "stat").rpartition(b")")[2].split()[1])
    return False


def _read(pid: str, name: str) -> bytes:
    with open(f"/proc/{pid}/{name}", "rb") as file:
        return file.read()


# --- Looking for it again and again ---
#
# 1. It counts if two looks have seen it: `slurmctld -V` is over by then.
# 2. The looks are in a thread that nobody waits for: /proc may hang.

LOOK_MS = 5_000
CONFIRM_MS = 1_000  # After something has changed.


class ForeignWatch:
    """Must be created inside a running loop."""

    def __init__(
        self, config: Callable[[], Config], hear: Callable[[ForeignControllee], None]
    ) -> None:
        """`hear` is called when such a process has appeared or ended."""
        self._config = config
        self._hear = hear
        self._seen = self._told = (0, 0)
        self._due = 0
        self._looks = False

    def look(self) -> None:
        """Call this every second or so: it looks when it is time."""
        if self._looks or boottime_ms() < self._due:
            return
        self._looks = True
        config, supervisor = self._config(), os.getppid()
        spec = scheduler_of(config)
        state = config.state_paths
        look = in_a_daemon_thread("foreign", lambda: find_foreign(spec, state, supervisor))
        look.add_done_callback(self._on_looked)

    def _on_looked(self, look: "asyncio.Future[tuple[int, int]]") -> None:
        self._looks = False
        if look.cancelled() or look.exception():  # No thread, or no descriptor: try again.
            self._due = boottime_ms() + LOOK_MS
            return
        seen, before = look.result(), self._seen
        self._seen = seen
        self._due = boottime_ms() + (LOOK_MS if seen == before else CONFIRM_MS)
        if seen == before != self._told:
            self._told = seen
            self._hear(ForeignControllee(self._in_words(seen[1]) if seen[1] else ""))

    def _in_words(self, pid: int) -> str:
        config = self._config()
        spec = scheduler_of(config)  # A reload may have removed the program since the look.
        name = PoolScheduler(spec, ()).name if spec.argv else spec.name
        return (
            f"{name} runs on {config.me.name} with pid {pid}, and hadelect did not start it:"
            f" {program_of(spec).remedy_if_foreign}"
        )


def scheduler_of(config: Config) -> ControlleeSpec:
    spec = config.controllee
    return replace(spec, argv=config.witnessed_argv) if config.witness else spec


# --- The scheduler's own failover at a member's address, such as condor_had ---
#
# It elects a leader of its own, whose scheduler may run beside ours: log and status must say so.


class RivalWarner(Observer):
    """Warns when this member begins to lead while such a rival runs at a peer's address."""

    def __init__(
        self, found: Callable[[], Mapping[Name, str]], warn: Callable[[str], None]
    ) -> None:
        """`found` returns the warning for each peer that has a rival."""
        self._found = found
        self._warn = warn

    def stepped(self, old: State, new: State) -> None:
        if old.leading is None and new.leading is not None:
            for name, warning in self._found().items():
                self._warn(f"this member leads beside {name}: {warning}")
