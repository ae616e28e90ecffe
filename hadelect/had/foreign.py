"""Finds foreign schedulers, which are schedulers that hadelect does not control.

Somebody may have started the scheduler's program on this machine, by hand or through its own
service. Or HTCondor's condor_had may run at a peer's address.

1. Only processes in HAD's own PID namespace are examined. The processes of a container are not
   hadelect's business.
2. A process that hadelect has started is never foreign. Such a process has hadelect's environment
   variables, descends from the supervisor, or is in one of hadelect's cgroups. This includes the
   schedulers of other members on this machine, and leftovers of an earlier run.
3. A general program, such as a shell, Python or `sleep`, is taken for the scheduler only if it has
   the same arguments. A script is recognised by its own path.
4. A process is foreign only if root or the scheduler's user has started it, and if it may use this
   pool's configuration or state (schedulers/instance.py).
5. A witness searches, too. It may be a former head node whose old service is still enabled.
"""

import asyncio
import contextlib
import functools
import os
import re
import shutil
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path

from hadelect.config.model import Config, ControlleeSpec
from hadelect.core.events import ForeignControllee
from hadelect.core.frozen import replace
from hadelect.core.state import State
from hadelect.core.vocabulary import Name
from hadelect.had.driver import Observer
from hadelect.schedulers.instance import PoolScheduler, SchedulerProcess
from hadelect.schedulers.owners import is_started_by
from hadelect.schedulers.table import program_of
from hadelect.supervisor.processes import start_time
from hadelect.system import proc
from hadelect.system.clock import boottime_ms
from hadelect.system.threads import in_a_daemon_thread

GENERAL = re.compile(
    r"(python|perl|ruby|node|java|php|lua|tclsh)[\d.]*"
    r"|(ba|da|a|z|k|mk)?sh|busybox|coreutils|env|sleep|tail|cat|true|yes|timeout|nice"
    r"|sudo|su|runuser|setpriv"
)


def find_foreign(
    spec: ControlleeSpec, state: Sequence[Path], supervisor: int, replaced: Collection[str] = ()
) -> tuple[int, int]:
    """Find the oldest foreign scheduler on this machine.

    Return its start time, in ticks since the boot, and its pid. Return (0, 0) if there is none.
    `state` holds the paths in STATE_FILE, and `supervisor` is the pid of this member's supervisor.
    `replaced` has the files to which the program's path led before a link was switched.
    """
    return min(_all_foreign(spec, state, supervisor, replaced), default=(0, 0))


def separate_schedulers(spec: ControlleeSpec, state: Sequence[Path]) -> list[int]:
    """Return the pids of all foreign schedulers, without the children that they have forked."""
    pids, roots = [pid for _, pid in sorted(_all_foreign(spec, state, 0, ()))], []
    for pid in pids:
        with contextlib.suppress(OSError):
            if not any(_is_below(proc.stat(pid).parent, other) for other in pids):
                roots.append(pid)
    return roots


def _all_foreign(
    spec: ControlleeSpec, state: Sequence[Path], supervisor: int, replaced: Collection[str]
) -> list[tuple[int, int]]:
    # A witness's configuration may have any text as the scheduler's command.
    if not spec.argv or not spec.argv[0].startswith("/"):
        return []
    program = ProcessMatcher(PoolScheduler(spec, state), replaced)
    found = [
        (start_time(pid), pid) for pid in proc.pids() if program.is_foreign_in(str(pid), supervisor)
    ]
    return [one for one in found if one[0]]


class ProcessMatcher:
    """Recognises the processes that run this pool's scheduler.

    It caches paths and users, so create a new one for each search of /proc.
    """

    def __init__(self, scheduler: PoolScheduler, replaced: Collection[str] = ()) -> None:
        self._scheduler, self._replaced = scheduler, replaced
        self._path = os.path.realpath(shutil.which(scheduler.argv[0]) or scheduler.argv[0])
        self._names = {scheduler.name, os.path.basename(self._path)}
        self._interpreter = interpreter_of(self._path)
        self._is_general = GENERAL.fullmatch(os.path.basename(self._path)) is not None

    def is_foreign_in(self, pid: str, supervisor: int) -> bool:
        """Return whether the process `pid` is a foreign scheduler.

        The owner of the process is checked before its memory is read or its paths are followed,
        because a user can make both hang.
        """
        try:
            if not self._has_executable(pid) or is_ours(pid, supervisor):
                return False
            place = Path("/proc", pid)
            if not (is_started_by(place, {0}) or is_started_by(place, self._users)):
                return False
            if not self._has_arguments(pid):
                return False
            process = _process(pid)
        except OSError:  # The process has exited, is a kernel thread, or is hidden from this user.
            return False
        if "HADELECT_MEMBER" in process.environ:
            return False
        is_other_script = self._interpreter and not self._has_script(process)
        return not is_other_script and self._scheduler.is_run_by(process)

    def is_command(self, argv: Sequence[str]) -> bool:
        """Return whether this command line would start the scheduler's program."""
        if not argv or os.path.realpath(shutil.which(argv[0]) or argv[0]) != self._path:
            return False
        return not self._is_general or tuple(argv[1:]) == self._scheduler.argv[1:]

    @functools.cached_property
    def _users(self) -> set[int]:
        return self._scheduler.users()

    def _has_executable(self, pid: str) -> bool:
        running = os.readlink(f"/proc/{pid}/exe").removesuffix(" (deleted)")
        return running == (self._interpreter or self._path) or running in self._replaced

    def _has_arguments(self, pid: str) -> bool:
        """Return whether the arguments of the process `pid` fit the scheduler. Raises OSError.

        If the scheduler is a script, they must name a file of the same name, in any directory. If
        it is a general program, such as Python or `sleep`, they must be the scheduler's arguments.
        """
        if self._interpreter:
            return bool(self._scripts_in(proc.words(pid, "cmdline")))
        return not self._is_general or proc.words(pid, "cmdline")[1:] == self._scheduler.argv[1:]

    def _scripts_in(self, argv: Sequence[str]) -> list[str]:
        """Return the words of a command line that could be the path of the scheduler's script.

        The kernel puts the interpreter, and perhaps one option, before the script.
        """
        return [word for word in argv[1:3] if os.path.basename(word) in self._names]

    def _has_script(self, process: SchedulerProcess) -> bool:
        """Return whether the process runs the scheduler's script, and not another one of that name.

        A shell keeps its script open, so this works even after the script has changed its
        directory.
        """
        named = (
            os.path.realpath(directory / word)
            for word in self._scripts_in(process.argv)
            for directory in process.directories
        )
        return Path(self._path) in process.open_files or self._path in named


def _process(pid: str) -> SchedulerProcess:
    """Read a process's details from /proc. Raises OSError."""
    pairs = (word.partition("=") for word in proc.words(pid, "environ"))
    environ = {name: value for name, _, value in pairs}
    # PWD is the directory in which the command was typed. A daemon leaves that directory.
    directories = (os.readlink(f"/proc/{pid}/cwd"), environ.get("PWD", ""))
    files = []
    for number in os.listdir(f"/proc/{pid}/fd"):
        with contextlib.suppress(FileNotFoundError):
            files.append(Path(os.readlink(f"/proc/{pid}/fd/{number}")))
    return SchedulerProcess(
        proc.words(pid, "cmdline"),
        environ,
        tuple(map(Path, filter(None, directories))),
        tuple(files),
    )


def interpreter_of(path: str) -> str:
    """Return the path of the script's interpreter, or "" if the file is no script."""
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
    """Return whether the process descends from `supervisor` or is in a cgroup of hadelect.

    Also return True if the process is in another PID namespace, or has just exited.
    """
    try:
        if os.readlink(f"/proc/{pid}/ns/pid") != os.readlink("/proc/self/ns/pid"):
            return True
        return b"/hadelect-" in proc.read(pid, "cgroup") or _is_below(int(pid), supervisor)
    except OSError:
        return True


def _is_below(pid: int, ancestor: int) -> bool:
    while pid > 1:
        if pid == ancestor:
            return True
        pid = proc.stat(pid).parent
    return False


# --- The regular search ---
#
# 1. A process is reported only after two searches in a row have found it. A short command such as
#    `slurmctld -V` has exited by then.
# 2. The search runs in a thread that nobody waits for, because reading /proc may hang.

LOOK_MS = 5_000
CONFIRM_MS = 1_000  # Used instead of LOOK_MS after a search whose result differs from the last.


class ForeignWatch:
    """Searches regularly, and tells the core when a foreign scheduler appears or exits."""

    def __init__(
        self, config: Callable[[], Config], hear: Callable[[ForeignControllee], None]
    ) -> None:
        self._config = config
        self._hear = hear
        self._seen = self._told = (0, 0)
        self._due = 0
        self._looks = False
        self._program = ("", "")  # The program's configured path, and the file behind it.
        # The files that were behind that path earlier, as before an upgrade by a link.
        self.replaced = frozenset[str]()

    def look(self) -> None:
        """Begin a search in the background, if one is due. Call this about once a second."""
        if self._looks or boottime_ms() < self._due:
            return
        self._looks = True
        config, supervisor = self._config(), os.getppid()
        spec = scheduler_of(config)
        state = config.state_paths
        look = in_a_daemon_thread("foreign", lambda: self._search(spec, state, supervisor))
        look.add_done_callback(self._on_looked)

    def _search(self, spec: ControlleeSpec, state: Sequence[Path], pid: int) -> tuple[int, int]:
        path = "".join(spec.argv[:1])
        file, (old_path, old_file) = os.path.realpath(path), self._program
        self.replaced = (self.replaced | {old_file}) - {file} if path == old_path else frozenset()
        self._program = (path, file)
        return find_foreign(spec, state, pid, self.replaced)

    def _on_looked(self, look: asyncio.Future[tuple[int, int]]) -> None:
        self._looks = False
        # The search has failed, for example for lack of a thread or a descriptor.
        if look.cancelled() or look.exception():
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
        spec = scheduler_of(config)  # A reload may have removed the program since the search.
        name = PoolScheduler(spec, ()).name if spec.argv else spec.name
        return (
            f"{name} runs on {config.me.name} with pid {pid}, and hadelect did not start it:"
            f" {program_of(spec).remedy_if_foreign}"
        )


def scheduler_of(config: Config) -> ControlleeSpec:
    """Return the scheduler's settings with its command line, even on a witness, which runs none."""
    spec = config.controllee
    return replace(spec, argv=config.witnessed_argv) if config.witness else spec


# --- The scheduler's own failover at a member's address, such as condor_had ---
#
# Such a rival elects a leader of its own, whose scheduler may run beside this pool's scheduler. The
# log and the status must say so.


class RivalWarner(Observer):
    """Warns if this member becomes the leader while a peer runs another failover daemon."""

    def __init__(
        self, found: Callable[[], Mapping[Name, str]], warn: Callable[[str], None]
    ) -> None:
        """`found` returns a warning for each peer at whose port a rival answers."""
        self._found = found
        self._warn = warn

    def stepped(self, old: State, new: State) -> None:
        if old.leading is None and new.leading is not None:
            for name, warning in self._found().items():
                self._warn(f"this member leads beside {name}: {warning}")
