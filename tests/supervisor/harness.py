"""Runs a real supervisor with a stand-in for its daemon, and observes it from outside.

The supervisor starts the daemon and an init. The init starts the scheduler, whose processes are
called the tree. The supervisor reveals the secret of a term only when the tree is dead, so that
secret proves the death. If the daemon has died, the peers get the secret in a death notice.
"""

import contextlib
import ctypes
import json
import os
import select
import signal
import socket
import subprocess
import sys
import uuid
from pathlib import Path
from typing import Any, Self

import pytest

from hadelect.supervisor import death_notice, fence, packets, previous_run
from hadelect.supervisor.linux import memory_file, pidfd_open
from tests.support import needs
from tests.support.old_kernel import PIDFD_GETFD
from tests.support.processes import is_alive, our_environment, processes
from tests.support.waiting import PATIENCE_S, wait_until

HERE = Path(__file__).parent
BARE_PYTHON = (sys.executable, "-I", "-S", "-E")  # Starts twice as fast.
FAR_MS = 600_000  # A deadline that no test reaches.
NAMESPACE = pytest.param("namespace", marks=needs.NAMESPACE_FENCE.mark)
CGROUP = pytest.param("cgroup", marks=needs.CGROUP.mark)
# How many processes each of these kinds of controllee.py has.
TREES = {"forks": 5, "runs": 1, "daemonises": 1, "sets-uid": 2, "stops-itself": 2}

type Report = dict[str, Any]


def unread_packets(pid: int) -> list[bytes]:
    """Peek at the first unread packet in each socket of a process."""
    syscall = ctypes.CDLL(None, use_errno=True).syscall
    pidfd = pidfd_open(pid)
    found = []
    for path in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError, BlockingIOError):
            if path.readlink().name.startswith("socket:"):
                ours = syscall(PIDFD_GETFD, pidfd, int(path.name), 0)
                assert ours >= 0, os.strerror(ctypes.get_errno())
                with socket.socket(fileno=ours) as sock:
                    found.append(sock.recv(65536, socket.MSG_PEEK | socket.MSG_DONTWAIT))
    os.close(pidfd)
    return found


def remove_cgroup(state_dir: Path) -> None:
    """Remove the empty cgroup that a killed supervisor leaves behind."""
    try:
        cgroup = packets.text(previous_run.read(str(state_dir / previous_run.FILE)), "cgroup")
    except OSError, ValueError:
        return

    def is_removed() -> bool:
        fence.remove_cgroup(cgroup)
        return not Path(cgroup).exists()

    if cgroup:
        wait_until(is_removed)


class SupervisorProcess:
    """A supervisor whose daemon takes orders from the test, and reports every event.

    `daemon` and `init` are pids, which `wait_for` updates from the reports. The scheduler's
    processes are found by the unique name `member` in their environment.

    Every test also fails if the supervisor or one of its forks has imported a module after the
    start, or has forked while it had threads.
    """

    def __init__(
        self,
        state_dir: Path,
        *arguments: str,
        environment: dict[str, str] | None = None,
        python: str = sys.executable,
        user: int | None = None,
        pass_fds: tuple[int, ...] = (),
    ) -> None:
        self.member = f"had-{uuid.uuid4().hex}:1"
        self.state_dir = state_dir
        self.inbox = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.inbox.bind(("127.0.0.1", 0))
        self.reports: list[Report] = []
        self._rest = b""
        self._breaches = memory_file("breaches", 1 << 16)
        self.process = subprocess.Popen(
            [python, "-P", str(HERE / "stand_in_supervisor.py"), *arguments],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            bufsize=0,
            pass_fds=(*pass_fds, self._breaches),
            env=our_environment(BREACHES_FD=str(self._breaches), **(environment or {})),
            user=user,
            group=user,
            extra_groups=[] if user else None,
        )
        self.daemon = 0
        self.init = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for pid in (self.process.pid, self.daemon):
            if pid and is_alive(pid):
                self.kill(pid)
        self.process.wait(PATIENCE_S)
        for pipe in (self.process.stdin, self.process.stdout, self.process.stderr):
            assert pipe
            pipe.close()
        self.inbox.close()
        if self.init and is_alive(self.init):
            self.kill(self.init, signal.SIGCONT)  # A frozen init would never exit.
        wait_until(lambda: not self.scheduler_pids())
        wait_until(lambda: not self.init or not is_alive(self.init))
        remove_cgroup(self.state_dir)
        breaches = os.pread(self._breaches, 1000, 0).rstrip(b"\0").decode()
        os.close(self._breaches)
        assert not breaches

    # --- orders and answers ---

    def order(self, do: str, **order: object) -> None:
        """Send an order to the stand-in daemon. If no process reads it any more, it is dropped."""
        assert self.process.stdin
        with contextlib.suppress(BrokenPipeError):
            self.process.stdin.write(json.dumps({"do": do, **order}).encode() + b"\n")

    def wait_for(self, event: str, patience_s: float = PATIENCE_S, **fields: object) -> Report:
        """Return the next report of this event with these fields, and discard earlier reports."""

        def find() -> Report | None:
            self.read_reports()
            for place, report in enumerate(self.reports):
                if report["event"] == event and fields.items() <= report.items():
                    del self.reports[: place + 1]
                    return report
            return None

        found = wait_until(find, patience_s, lambda: f"no {event} {fields} in {self.reports[-5:]}")
        if event == "born":
            self.daemon = found["pid"]
        if "init" in found:
            self.init = found["init"]
        return found

    def assert_no_report(self, event: str, within: float) -> None:
        with pytest.raises(AssertionError):
            self.wait_for(event, within)

    def wait_for_reports_up_to(self, event: str, **fields: object) -> list[Report]:
        """Like `wait_for`, but return the earlier reports, too."""

        def is_there() -> bool:
            self.read_reports()
            return any(({"event": event} | fields).items() <= one.items() for one in self.reports)

        wait_until(is_there)
        before = list(self.reports)
        return before[: before.index(self.wait_for(event, **fields)) + 1]

    def wait_for_death_proof(self) -> Report:
        """Return the `stopped` report that has the term's secret.

        If the supervisor is late, the daemon first reports the stop without the secret.
        """
        report = self.wait_for("ControlleeChanged", state="stopped")
        return report if report["secret"] else self.wait_for("ControlleeChanged", state="stopped")

    def read_reports(self) -> None:
        assert self.process.stdout
        fd = self.process.stdout.fileno()
        ready = select.poll()  # `select` takes no descriptor above 1023.
        ready.register(fd, select.POLLIN)
        while ready.poll(0):
            chunk = os.read(fd, 65536)
            if not chunk:
                return
            *lines, self._rest = (self._rest + chunk).split(b"\n")
            self.reports += [json.loads(line) for line in lines]

    def configure(self, kind: str = "runs", **given: object) -> None:
        """Unless the test names a fence, it gets the best one that this machine has."""
        if "fence" not in given:
            given.setdefault("allow_unfenced", not needs.NAMESPACE_FENCE.is_met)
        if kind == "sets-uid":
            needs.PTRACE.require()  # `scheduler_pids` must see the process of the other user.
        controllee = {"argv": [*BARE_PYTHON, str(HERE / "controllee.py"), kind]}
        extra = given.pop("controllee", {})
        assert isinstance(extra, dict)
        self.order(
            "configure",
            state_dir=str(self.state_dir),
            member=self.member,
            controllee=controllee | extra,
            **given,
        )
        self.order("peers", peers=[["127.0.0.1", self.inbox.getsockname()[1]]])

    def configure_and_wait(self, kind: str = "runs", **given: object) -> Report:
        """Wait for a new daemon, configure it, and wait until the supervisor is ready."""
        self.wait_for("born")
        self.configure(kind, **given)
        return self.wait_for("SupervisorReady")

    def configure_and_start(self, kind: str = "runs", term: int = 1, **given: object) -> Report:
        """Configure, start the scheduler with a distant deadline, and wait until it prints `up`."""
        self.configure_and_wait(kind, **given)
        self.order("start", term=term, for_ms=FAR_MS)
        return self.wait_for_scheduler(term)

    def extend_and_wait(self, term: int, for_ms: int) -> None:
        """Set the deadline, and wait until the supervisor and the init have acknowledged it."""
        self.order("extend", term=term, for_ms=for_ms)
        self.order("settle")

        def settled() -> list[Report]:
            self.read_reports()
            return [report for report in self.reports if report["event"] == "settled"]

        (report,) = wait_until(settled)
        self.reports.remove(report)

    def wait_for_scheduler(self, term: int) -> Report:
        running = self.wait_for("ControlleeChanged", state="running", term=term)

        def says_up() -> bool:
            self.read_reports()
            return any(report.get("line", "").startswith("up") for report in self.reports)

        wait_until(says_up)
        return running

    # --- processes and death notices ---

    def scheduler_pids(self) -> list[int]:
        """Host pids of all living processes of the scheduler."""
        mark = f"HADELECT_MEMBER={self.member}".encode()
        return [pid for pid, words in processes("environ") if mark in words and is_alive(pid)]

    def kill(self, pid: int, number: int = signal.SIGKILL) -> None:
        """Send a signal, unless the process has already ended."""
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)

    def notices(self) -> list[death_notice.Datagram]:
        """Return the death notices that have arrived since the last call."""
        found = []
        while is_readable(self.inbox, 0):
            found.append(death_notice.decode(self.inbox.recv(2048)))
        return found

    def wait_for_three_notices(self) -> list[int]:
        """Return the terms of the next three notices. Each notice is sent three times."""
        return [self.wait_for_notice().term for _ in range(3)]

    def wait_for_notice(self) -> death_notice.Datagram:
        assert is_readable(self.inbox, PATIENCE_S), "no notice"
        return death_notice.decode(self.inbox.recv(2048))


def is_readable(endpoint, seconds):
    """Use poll(), because select() fails for a descriptor above 1023."""
    waiting = select.poll()
    waiting.register(endpoint, select.POLLIN)
    return bool(waiting.poll(1000 * seconds))
