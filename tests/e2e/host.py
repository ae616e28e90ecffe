"""One host of the lab: a namespace, a directory and at most one HAD, known by its processes.

What a story kills, stops or asks is found in /proc at that moment; nothing is remembered.
"""

import http.client
import json
import os
import re
import signal
import socket
import subprocess
import sys
import uuid
from collections.abc import Mapping
from contextlib import AbstractContextManager
from enum import Enum
from pathlib import Path
from typing import Any, assert_never

from tests.e2e import lan
from tests.e2e.lan import Lan
from tests.processes import ROOT, command_of, configure, frozen, signal_each, started, stat

PORT = 51450  # HTCondor's customary HAD port.
HTTP_PORT = 9460
# What a busy machine may add to what a fault costs, in seconds.
PATIENCE = float(os.environ.get("HADELECT_PATIENCE", "30"))
ANSWER_TIMEOUT = 10.0  # Seconds within which a busy member answers.
STOP_TIMEOUT = 30.0  # Seconds within which it ends.
CONSOLE_SCRIPT = "from hadelect.cli.main import main; main()"
IN_ANOTHER_BOOT = 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"'


class Part(Enum):
    """What of a member can fail by itself."""

    DAEMON = "daemon"
    SUPERVISOR = "supervisor"
    INIT = "init"
    CONTROLLEE = "controllee"


class Host:
    def __init__(self, net: Lan, number: int, home: Path, port: int = PORT) -> None:
        self.net, self.number, self.home, self.port = net, number, home, port
        self.address = net.address(number)
        self.name = f"{self.address}:{port}"
        self.namespace = net.namespace(number)
        self.config = home / "hadelect.conf"
        self.log = home / "had.log"
        self.had: subprocess.Popen[bytes] | None = None
        self.replication: subprocess.Popen[bytes] | None = None
        self.stderr: int | None = None  # None: the log, as systemd's journal.
        self.environment: dict[str, str] = {}  # Besides what every service starts with.
        self._services: list[subprocess.Popen[bytes]] = []
        self._boot_id = home / "boot_id"
        home.mkdir(parents=True)

    def __repr__(self) -> str:
        return self.name

    # --- life ----------------------------------------------------------------------------------

    def configure(self, settings: Mapping[str, object]) -> None:
        """Write the configuration file: one `NAME = value` a line."""
        configure(self.config, settings)

    def start(self, *arguments: str) -> None:
        """`hadelect had`, as an administrator's systemd would."""
        assert self.had is None or self.had.poll() is not None, f"{self} runs already"
        self.had = self.service(*self._hadelect("had", "-p", str(self.port), *arguments))

    def start_replication(self, *wrapper: str) -> None:
        """`hadelect replication`, beside it; its words go to the same log."""
        assert self.replication is None or self.replication.poll() is not None
        self.replication = self.service(*wrapper, *self._hadelect("replication"))

    def service(self, *command: str) -> subprocess.Popen[bytes]:
        """Start what systemd would; it writes to the host's log and lives until power_off."""
        with self.log.open("ab") as log:
            service = subprocess.Popen(
                [*self.inside(), *command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log if self.stderr is None else self.stderr,
                env=environment(**self.environment),
                start_new_session=True,
            )
        self._services.append(service)
        return service

    def end(self, within: float = STOP_TIMEOUT) -> int:
        """SIGTERM, and the exit code."""
        assert self.had is not None
        self.had.terminate()
        return self.had.wait(within)

    def power_off(self) -> None:
        """Every process of the host ends at the same moment, by SIGKILL."""
        signal_each(lan.pids_in(self.namespace), signal.SIGSTOP)
        lan.kill_all_in(self.namespace)
        # Just started, these may not have stepped into the namespace yet. Not before the others:
        # a stopped process group that loses its leader is continued by the kernel.
        for service in self._services:
            service.kill()
        self.reap()

    def new_boot(self) -> None:
        """After power_off: what is started from now on sees another boot id."""
        self._boot_id.write_text(f"{uuid.uuid4()}\n")

    def reap(self) -> None:
        """Take note that what was started here has ended."""
        for service in self._services:
            service.wait(STOP_TIMEOUT)
        self._services.clear()

    def suspended(self) -> AbstractContextManager[None]:
        """No process of the host runs, as in a machine that sleeps; but its clock goes on. Who is
        older wakes first: nobody runs while who watches over him still sleeps.
        """
        return frozen(*sorted(lan.pids_in(self.namespace), key=started))

    @property
    def up(self) -> bool:
        return self.had is not None and self.had.poll() is None

    # --- processes -----------------------------------------------------------------------------

    def pid(self, part: Part) -> int:
        """Host pid of one part of this member. Fails when there is none, or more than one."""
        found = self._find(part)
        assert len(found) == 1, f"{self}: {part.value}: {found or 'none'}\n{self.processes()}"
        return found[0]

    def _find(self, part: Part) -> list[int]:
        match part:
            case Part.SUPERVISOR:
                return [self.had.pid] if self.had is not None and self.up else []
            case Part.DAEMON:
                return [p for p in self._children() if "hadelect.daemon" in command_of(p)]
            case Part.INIT:
                return [p for p in self._children() if _inner_pid(p) == 1]
            case Part.CONTROLLEE:
                return self.controllees()
        assert_never(part)

    def daemons(self) -> list[int]:
        """Its daemon; there may be none at this moment."""
        return self._find(Part.DAEMON)

    def controllees(self) -> list[int]:
        """Host pids of all stand-in schedulers that live here, whoever their parent is."""
        return [
            pid
            for pid in lan.pids_in(self.namespace)
            if any("scheduler.py" in word for word in command_of(pid))
        ]

    def kill(self, *parts: Part) -> None:
        """SIGKILL parts of this member, found first; of several none sees another one die."""
        if len(parts) > 1:
            self.signal(signal.SIGSTOP, *parts)
        self.signal(signal.SIGKILL, *parts)

    def signal(self, number: signal.Signals, *parts: Part) -> None:
        for pid in [self.pid(part) for part in parts]:
            os.kill(pid, number)

    def _children(self) -> list[int]:
        supervisor = self.pid(Part.SUPERVISOR)
        return [pid for pid in lan.pids_in(self.namespace) if _parent(pid) == supervisor]

    def processes(self) -> str:
        """The host's processes, for the one who reads a failure."""
        lines = (
            f"  {pid} (parent {_parent(pid)}) {' '.join(command_of(pid))}"
            for pid in lan.pids_in(self.namespace)
        )
        return "\n".join(lines)

    # --- asking --------------------------------------------------------------------------------

    def command(self, *arguments: str) -> list[str]:
        """`hadelect ARGUMENTS` inside the namespace, with this host's configuration."""
        return [*self.inside(), *self._hadelect(*arguments)]

    def _hadelect(self, *arguments: str) -> list[str]:
        python = (sys.executable, "-P", "-c", CONSOLE_SCRIPT)
        return [*python, *arguments, "--config", str(self.config)]

    def inside(self) -> list[str]:
        enter = ["nsenter", f"--net={lan.NETNS / self.namespace}"]
        if not self._boot_id.exists():
            return enter
        return [*enter, "unshare", "--mount", "sh", "-c", IN_ANOTHER_BOOT, str(self._boot_id)]

    def cli(
        self, *arguments: str, within: float = ANSWER_TIMEOUT + PATIENCE
    ) -> subprocess.CompletedProcess[str]:
        """Run a command line as an administrator on this host would."""
        return subprocess.run(
            self.command(*arguments),
            capture_output=True,
            text=True,
            timeout=within,
            env=environment(),
            check=False,
        )

    def get(self, path: str) -> tuple[int, str]:
        """GET from this host's HTTP port: status and body. Raises OSError."""
        with socket_to(self, "127.0.0.1", HTTP_PORT) as link:
            connection = http.client.HTTPConnection("127.0.0.1", HTTP_PORT)
            connection.sock = link
            connection.request("GET", path)
            answer = connection.getresponse()
            return answer.status, answer.read().decode()

    def status(self) -> dict[str, Any] | None:
        """What this member says of the pool; None while it does not answer."""
        try:
            code, body = self.get("/status.json")
        except (OSError, http.client.HTTPException):
            return None
        answer: dict[str, Any] | None = json.loads(body) if code == 200 else None
        return answer

    def metric(self, name: str, **labels: str) -> float:
        """The sum of a metric's samples that carry these labels; 0 when there are none."""
        _, body = self.get("/metrics")
        wanted = [f'{key}="{value}"' for key, value in labels.items()]
        return sum(
            float(line.rsplit(" ", 1)[1])
            for line in body.splitlines()
            if line.split("{")[0].split(" ")[0] == name and all(w in line for w in wanted)
        )

    def tail(self, lines: int = 40) -> str:
        if not self.log.exists():
            return "  (no log)"
        text = self.log.read_text(errors="replace").splitlines()[-lines:]
        return "\n".join(f"  {line}" for line in text)


def environment(**more: str) -> dict[str, str]:
    """What a service starts with, and where this checkout lies."""
    return {"PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8", "PYTHONPATH": str(ROOT), **more}


def socket_to(host: Host, address: str, port: int) -> socket.socket:
    """A TCP connection made from within the host. Raises OSError."""
    link = lan.socket_in(host.namespace, socket.SOCK_STREAM)
    link.settimeout(ANSWER_TIMEOUT)
    try:
        link.connect((address, port))
    except OSError:
        link.close()
        raise
    return link


def _parent(pid: int) -> int:
    return int((stat(pid) or "00")[1])


def _inner_pid(pid: int) -> int:
    """Its pid in the innermost PID namespace; 0 when it lives in the outermost only."""
    try:
        status = Path(f"/proc/{pid}/status").read_text()
    except OSError:
        return 0
    found = re.search(r"^NSpid:\t\d+.*\t(\d+)$", status, re.MULTILINE)
    return int(found[1]) if found else 0
