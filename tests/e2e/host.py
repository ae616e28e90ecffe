"""One host of the lab: a network namespace, a directory and at most one HAD.

The pids of the daemon, the init and the scheduler are looked up in /proc at each use.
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
from tests.support.processes import ROOT, command_of, configure, frozen, signal_each, started, stat

PORT = 51450  # HTCondor's customary HAD port.
HTTP_PORT = 9460
# The seconds that each wait allows for a busy machine.
PATIENCE = float(os.environ.get("HADELECT_PATIENCE", "30"))
ANSWER_TIMEOUT = 10.0  # Seconds within which a busy member answers.
STOP_TIMEOUT = 30.0  # Seconds within which a busy member stops.
CONSOLE_SCRIPT = "from hadelect.cli.main import main; main()"
IN_ANOTHER_BOOT = 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"'


class Part(Enum):
    """A process of a member that can fail by itself."""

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
        self.stderr: int | None = None  # With None, stderr goes to the log.
        self.environment: dict[str, str] = {}  # Further variables for each service.
        self._services: list[subprocess.Popen[bytes]] = []
        self._boot_id = home / "boot_id"
        home.mkdir(parents=True)

    def __repr__(self) -> str:
        return self.name

    # --- life ----------------------------------------------------------------------------------

    def configure(self, settings: Mapping[str, object]) -> None:
        configure(self.config, settings)

    def start(self, *arguments: str) -> None:
        """Start `hadelect had`, as systemd would."""
        assert self.had is None or self.had.poll() is not None, f"{self} runs already"
        self.had = self.service(*self._hadelect("had", "-p", str(self.port), *arguments))

    def start_replication(self, *wrapper: str) -> None:
        """Start `hadelect replication`, which writes to the same log as HAD."""
        assert self.replication is None or self.replication.poll() is not None
        self.replication = self.service(*wrapper, *self._hadelect("replication"))

    def service(self, *command: str) -> subprocess.Popen[bytes]:
        """Start a background process that writes to the host's log, and ends at power_off."""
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
        """Stop HAD with SIGTERM, and return its exit code."""
        assert self.had is not None
        self.had.terminate()
        return self.had.wait(within)

    def power_off(self) -> None:
        """Kill all processes of the host at the same moment."""
        signal_each(lan.pids_in(self.namespace), signal.SIGSTOP)
        lan.kill_all_in(self.namespace)
        # A service that has just started may not be in the namespace yet. The services are killed
        # last, because the kernel continues a stopped process group that loses its leader.
        for service in self._services:
            service.kill()
        self.reap()

    def new_boot(self) -> None:
        """Give another boot id to all processes that start from now on."""
        self._boot_id.write_text(f"{uuid.uuid4()}\n")

    def reap(self) -> None:
        """Wait until all services of this host have ended."""
        for service in self._services:
            service.wait(STOP_TIMEOUT)
        self._services.clear()

    def suspended(self) -> AbstractContextManager[None]:
        """Freeze all processes of the host, while its clock goes on.

        The oldest process wakes first, so that no process runs while its supervisor is frozen.
        """
        return frozen(*sorted(lan.pids_in(self.namespace), key=started))

    @property
    def up(self) -> bool:
        return self.had is not None and self.had.poll() is None

    # --- processes -----------------------------------------------------------------------------

    def pid(self, part: Part) -> int:
        """Return the pid of this part. Fail unless there is exactly one such process."""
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
        """Return the daemon's pid in a list, which is empty while no daemon runs."""
        return self._find(Part.DAEMON)

    def controllees(self) -> list[int]:
        """Return the pids of all stand-in schedulers on this host, whatever their parent is."""
        return [
            pid
            for pid in lan.pids_in(self.namespace)
            if any("scheduler.py" in word for word in command_of(pid))
        ]

    def kill(self, *parts: Part) -> None:
        """Kill these parts. Several parts are frozen first, so that none sees another one die."""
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
        lines = (
            f"  {pid} (parent {_parent(pid)}) {' '.join(command_of(pid))}"
            for pid in lan.pids_in(self.namespace)
        )
        return "\n".join(lines)

    # --- asking --------------------------------------------------------------------------------

    def command(self, *arguments: str) -> list[str]:
        """Return the command line that runs `hadelect ARGUMENTS` on this host."""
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
        """Return the status and the body of a GET on this host's HTTP port. May raise OSError."""
        with socket_to(self, "127.0.0.1", HTTP_PORT) as link:
            connection = http.client.HTTPConnection("127.0.0.1", HTTP_PORT)
            connection.sock = link
            connection.request("GET", path)
            answer = connection.getresponse()
            return answer.status, answer.read().decode()

    def status(self) -> dict[str, Any] | None:
        """Return this member's /status.json, or None if the member does not answer."""
        try:
            code, body = self.get("/status.json")
        except OSError, http.client.HTTPException:
            return None
        answer: dict[str, Any] | None = json.loads(body) if code == 200 else None
        return answer

    def metric(self, name: str, **labels: str) -> float:
        """Return the sum of the metric's samples with these labels, or 0 if there are none."""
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
    """Return the environment of a service, with this checkout on Python's path."""
    return {"PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8", "PYTHONPATH": str(ROOT), **more}


def socket_to(host: Host, address: str, port: int) -> socket.socket:
    """Open a TCP connection from this host. May raise OSError."""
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
    """Return the pid in the process's own PID namespace, or 0 if it has no such namespace."""
    try:
        status = Path(f"/proc/{pid}/status").read_text()
    except OSError:
        return 0
    found = re.search(r"^NSpid:\t\d+.*\t(\d+)$", status, re.MULTILINE)
    return int(found[1]) if found else 0
