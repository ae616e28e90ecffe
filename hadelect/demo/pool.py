"""The pool of `hadelect demo`: starts members as a user would, sends them signals, and stops them.

1. Every process that is started here is also stopped here, whatever happens. Members are found by
   their pids. Processes that they leave behind are found by the demo's own files in their command
   lines.
2. A signal is sent to a pid only if its process has just been identified, because an old pid may
   belong to another process.
"""

import asyncio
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
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path
from typing import Self

from hadelect.cli.output import Exit, Failure
from hadelect.demo import toy_scheduler
from hadelect.demo.journal import Blow
from hadelect.history.history_file import FILE, excerpt
from hadelect.startup.fence_check import try_fences
from hadelect.system import proc

EXIT_SECONDS = 10.0  # After a fatal signal, the demo waits this long for the supervisor to exit.
END_SECONDS = 8.0  # SIGKILL follows this long after SIGTERM. A normal stop takes milliseconds.
# If the path of the temporary directory is longer than this, /tmp is used instead. The path of a
# Unix socket has at most 107 bytes.
LONGEST_HOME = 50


@dataclass
class Member:
    """One member of the demo's pool, with its `hadelect had` process once that is started."""

    name: str
    config: Path
    directory: Path
    process: subprocess.Popen[bytes] | None = field(default=None, repr=False)

    def start(self) -> None:
        with (self.directory / "stderr").open("ab") as stderr:
            self.process = subprocess.Popen(
                [sys.executable, "-P", "-m", "hadelect.cli.main", "had", "--config", self.config],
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

    async def recover(self, blow: Blow) -> None:
        """Bring the member back after the fault `blow`.

        A frozen daemon is continued. If the fault has ended the supervisor, the member is started
        again, as systemd or an administrator would do.
        """
        if pid := self.daemon():
            _signal(pid, signal.SIGCONT)
        if blow in {Blow.KILL_SUPERVISOR, Blow.TERMINATE}:
            assert self.process is not None
            await asyncio.to_thread(self.process.wait, EXIT_SECONDS)
            self.start()

    def cause(self, term: int) -> str:
        """Return why this member became the leader in `term`, or "" if its history does not say."""
        for entry in map(json.loads, excerpt(self.directory / FILE).lines):
            if (entry["term"], entry["role"]) == (term, "LEADER"):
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
        names = [f"127.0.0.1:{port}" for port in free_ports(count)]
        (self.directory / "pool.conf").write_text(
            "".join(f"{line}\n" for line in self._pool(names, arbitration, settings))
        )
        self.members = tuple(self._member(name, n) for n, name in enumerate(names, start=1))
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
                last = output[-1] if output else "it said nothing"
                self.keep = True
                raise Failure(
                    f"{member.name} ended with {member.process.returncode}: {last}"
                    f" (all of it: {self.directory})",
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
                self.keep = True
                _signal(member.supervisor, signal.SIGKILL)
                member.process.wait()
        leftovers = [processes_with("hadelect.daemon", member.config) for member in self.members]
        for pid in chain(processes_with(toy_scheduler.__file__, self.journal), *leftovers):
            _signal(pid, signal.SIGKILL)

    def _pool(self, names: list[str], arbitration: str, settings: tuple[str, ...]) -> list[str]:
        words = ("-I", "-S", toy_scheduler.__file__, self.journal)
        scheduler = " ".join(_quoted(word) for word in words)
        return [
            "# Made by `hadelect demo`; what all members share.",
            f"HAD_LIST = {', '.join(names)}",
            f"HAD_ARBITRATION = {arbitration}",
            f"HAD_LOCK_FILE = {self.directory / 'had.lock' if arbitration == 'lock' else ''}",
            "HAD_PRESET = fast",
            "HAD_HTTP_ADDRESS = off",
            "HAD_ADVERTISE =",
            f"HAD_ALLOW_UNFENCED = {not self.fenced}",
            f"NEGOTIATOR = {sys.executable}",
            f'NEGOTIATOR_ARGS = "{scheduler}"',
            *(setting.replace("=", " = ", 1) for setting in settings),
        ]

    def _member(self, name: str, number: int) -> Member:
        directory = self.directory / f"cm{number}"
        directory.mkdir()
        config = self.directory / f"cm{number}.conf"
        config.write_text(
            f"include : {self.directory / 'pool.conf'}\n"
            f"HAD_MEMBER = {name}\n"
            f"HAD_STATE_DIR = {directory}\n"
            f"HAD_LOG = {directory / 'log'}\n"
        )
        return Member(name, config, directory)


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
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # The process may exit while we read its command line.
            if wanted <= set(proc.words(process, "cmdline")):
                found.append(int(process.name))
    return found
