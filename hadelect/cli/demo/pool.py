"""The pool of `hadelect demo`: starts members as a user would, sends them signals, and stops them.

1. Every process that is started here is also stopped here, whatever happens. Members are found by
   their pids. Processes that they leave behind are found by the demo's own files in their command
   lines.
2. A signal is sent to a pid only if its process has just been identified, because an old pid may
   belong to another process.
"""

import json
import os
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from enum import Enum
from functools import cached_property
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Self

from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Exit, Failure
from hadelect.admin.client.targets import on_this_machine, pool_of
from hadelect.cli.demo import toy_scheduler
from hadelect.config.model import PoolView
from hadelect.reports.history.history_file import FILE, excerpt
from hadelect.startup.fence_check import try_fences
from hadelect.supervisor import previous_run
from hadelect.supervisor.fence import remove_cgroup
from hadelect.supervisor.interpreter import RUN_MODULE
from hadelect.system import proc
from hadelect.system.commands import run_command

HADELECT = (*RUN_MODULE, "hadelect.cli.main")
ANSWER_SECONDS = 60.0
EXIT_SECONDS = 10.0  # After a fatal signal, the demo waits this long for the supervisor to exit.
END_SECONDS = 8.0  # SIGKILL follows this long after SIGTERM. A normal stop takes milliseconds.
# If the path of the temporary directory is longer than this, /tmp is used instead. The path of a
# Unix socket has at most 107 bytes.
LONGEST_HOME = 50


class Blow(Enum):
    """A fault that the demo causes on the leader: a signal, and the process that gets it."""

    KILL_DAEMON = (signal.SIGKILL, "daemon")
    KILL_SUPERVISOR = (signal.SIGKILL, "supervisor")
    FREEZE_DAEMON = (signal.SIGSTOP, "daemon")
    TERMINATE = (signal.SIGTERM, "supervisor")

    def __str__(self) -> str:
        number, process = self.value
        return f"{number.name} to the {process}"


@dataclass
class Member:
    """One member of the demo's pool, with its `hadelect had` process once that is started."""

    name: str  # Its entry of HAD_LIST.
    label: str  # What the demo calls it, such as cm1. No resolver knows this name.
    config: Path
    directory: Path
    process: subprocess.Popen[bytes] | None = field(default=None, repr=False)

    def start(self) -> None:
        with (self.directory / "stderr").open("ab") as stderr:
            self.process = subprocess.Popen(
                [*HADELECT, "had", "--config", self.config],
                stdin=subprocess.DEVNULL,
                stdout=stderr,
                stderr=stderr,
                start_new_session=True,  # Ctrl-C must reach only the demo, not its members.
            )

    def is_up(self) -> bool:
        return self.process is not None and self.process.poll() is None

    @property
    def supervisor(self) -> int:
        assert self.process is not None
        return self.process.pid

    def daemon(self) -> int | None:
        """Return the pid of this member's daemon process, or None while no daemon runs."""
        return next(iter(processes_with("hadelect.daemon", self.config)), None)

    def hit(self, blow: Blow) -> None:
        number, process = blow.value
        pid = self.daemon() if process == "daemon" else self.supervisor
        if pid is not None:  # The daemon may have just exited by itself.
            _signal(pid, number)

    def recover(self, blow: Blow) -> None:
        """Bring the member back after the fault `blow`.

        A frozen daemon is continued. If the fault has ended the supervisor, the member is started
        again, as systemd or an administrator would do.
        """
        if pid := self.daemon():
            _signal(pid, signal.SIGCONT)
        if blow in {Blow.KILL_SUPERVISOR, Blow.TERMINATE}:
            assert self.process is not None
            self.process.wait(EXIT_SECONDS)
            self.start()

    @cached_property
    def view(self) -> PoolView:
        return pool_of(ConfigSource(str(self.config)))

    def ask_for_leader(self) -> str:
        """Run `hadelect leader`, and return what it prints."""
        done = run_command([*HADELECT, "leader", "--config", str(self.config)], ANSWER_SECONDS)
        return (done.stdout or done.stderr).strip()

    def metric(self, name: str) -> str:
        """Return the value of this metric in /metrics, or "" if the member does not answer."""
        if address := self.view.http_address:
            link = HTTPConnection(*on_this_machine(address), timeout=ANSWER_SECONDS)
            with closing(link), suppress(OSError, HTTPException):
                link.request("GET", "/metrics")
                for line in link.getresponse().read().decode().splitlines():
                    if line.startswith((f"{name} ", f"{name}{{")):
                        return line.split()[-1].removesuffix(".0")
        return ""

    def cause(self, term: int, role: str = "LEADER") -> str:
        """Return why this member took this role in `term`, or "" if its history does not say."""
        for entry in map(json.loads, excerpt(self.directory / FILE).lines):
            if (entry["term"], entry["role"]) == (term, role):
                return str(entry.get("cause") or "")
        return ""


class DemoPool:
    """A pool whose members all run on this machine's loopback address.

    Each member has its own HAD_STATE_DIR. The toy schedulers of all members write to one journal.
    """

    def __init__(self, count: int, arbitration: str, settings: tuple[str, ...]) -> None:
        self.fenced = try_fences("auto") == ""
        home = tempfile.gettempdir()
        if len(home) > LONGEST_HOME:
            home = "/tmp"  # noqa: S108 - mkdtemp makes a directory of our own in it.
        self.directory = Path(tempfile.mkdtemp(prefix="hadelect-demo-", dir=home))
        self.journal = self.directory / "journal"
        self.journal.touch()
        addresses = [f"127.0.0.1:{port}" for port in free_ports(2 * count)]
        names, http = addresses[:count], addresses[count:]
        (self.directory / "pool.conf").write_text(
            "".join(f"{line}\n" for line in self._pool(names, arbitration, settings))
        )
        self.members = tuple(self._member(names[n], f"cm{n + 1}", http[n]) for n in range(count))
        # If True, the directory is not deleted, so that a failure can be examined.
        self.keep = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.end()
        if not self.keep:
            shutil.rmtree(self.directory, ignore_errors=True)

    def member(self, name: str) -> Member:
        return next(member for member in self.members if member.name == name)

    def start(self) -> None:
        for member in self.members:
            member.start()

    def require_all_up(self) -> None:
        """Raise Failure if a member has exited."""
        for member in self.members:
            if not member.is_up():
                assert member.process is not None
                output = (member.directory / "stderr").read_text(errors="replace").splitlines()
                last = output[-1] if output else "it printed nothing"
                self.keep = True
                raise Failure(
                    f"{member.label} exited with code {member.process.returncode}: {last}"
                    f" (the logs are in {self.directory})",
                    Exit.REFUSED,
                )

    def end(self) -> None:
        """Stop all processes of the demo with SIGTERM, and kill those that remain."""
        up = [member for member in self.members if member.is_up()]
        daemons = [pid for member in up if (pid := member.daemon()) is not None]
        for pid in daemons + [member.supervisor for member in up]:
            _signal(pid, signal.SIGCONT)  # A frozen process cannot react to SIGTERM.
        for member in up:
            _signal(member.supervisor, signal.SIGTERM)
        deadline = time.monotonic() + END_SECONDS
        for member in up:
            assert member.process is not None
            try:
                member.process.wait(max(0.0, deadline - time.monotonic()))
            except subprocess.TimeoutExpired:
                _signal(member.supervisor, signal.SIGKILL)
                member.process.wait()
        deadline = time.monotonic() + END_SECONDS
        while (leftovers := self._processes()) and time.monotonic() < deadline:
            for pid in leftovers:
                _signal(pid, signal.SIGKILL)
            time.sleep(0.1)
        for member in self.members:  # A killed supervisor leaves its empty cgroup.
            with suppress(OSError, ValueError):
                tree = previous_run.read(str(member.directory / previous_run.FILE))
                remove_cgroup(str(tree["cgroup"]))

    def _processes(self) -> list[int]:
        found = processes_with(toy_scheduler.__file__, self.journal)
        for member in self.members:
            for program in ("hadelect.daemon", "hadelect.supervisor"):
                found += processes_with(program, member.config)
        return found

    def _pool(self, names: list[str], arbitration: str, settings: tuple[str, ...]) -> list[str]:
        words = ("-I", "-S", toy_scheduler.__file__, self.journal)
        scheduler = " ".join(_quoted(word) for word in words)
        return [
            "# Made by `hadelect demo`; what all members share.",
            f"HAD_LIST = {', '.join(names)}",
            f"HAD_ARBITRATION = {arbitration}",
            f"HAD_LOCK_FILE = {self.directory / 'had.lock' if arbitration == 'lock' else ''}",
            "HAD_PRESET = fast",
            "HAD_ADVERTISE =",
            f"HAD_ALLOW_UNFENCED = {not self.fenced}",
            f"NEGOTIATOR = {sys.executable}",
            f'NEGOTIATOR_ARGS = "{scheduler}"',
            *(setting.replace("=", " = ", 1) for setting in settings),
        ]

    def _member(self, name: str, label: str, http: str) -> Member:
        directory = self.directory / label
        directory.mkdir()
        config = self.directory / f"{label}.conf"
        config.write_text(
            f"HAD_HTTP_ADDRESS = {http}\n"
            f"include : {self.directory / 'pool.conf'}\n"
            f"HAD_MEMBER = {name}\n"
            f"HAD_STATE_DIR = {directory}\n"
            f"HAD_LOG = {directory / 'log'}\n"
        )
        return Member(name, label, config, directory)


def _quoted(word: str | Path) -> str:
    """Quote `word` as one argument for a variable such as NEGOTIATOR_ARGS, by HTCondor's rules."""
    return "'" + str(word).replace("'", "''").replace('"', '""') + "'"


def free_ports(count: int) -> list[int]:
    """Return `count` different ports of 127.0.0.1 that are free for both TCP and UDP.

    The ports are normally below the kernel's range for outgoing connections, because such a
    connection could otherwise take one of them.
    """
    given = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    ports: list[int] = []
    with ExitStack() as held:
        while len(ports) < count:
            port = 10_000 + secrets.randbelow(max(given, 30_000) - 10_000)
            with suppress(OSError):
                for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                    held.enter_context(socket.socket(type=kind)).bind(("127.0.0.1", port))
                ports.append(port)
    return ports


def _signal(pid: int, number: signal.Signals) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, number)


def processes_with(*words: str | Path) -> list[int]:
    """Return the pids of all processes that have each of these words as an argument."""
    wanted, found = set(map(str, words)), []
    for pid in proc.pids():
        with suppress(OSError):  # The process may exit while we read its command line.
            if wanted <= set(proc.words(pid, "cmdline")):
                found.append(pid)
    return found
