"""Service managers that run the scheduler in the place of hadelect's supervisor."""

import subprocess
import sys
import uuid
from pathlib import Path

from hadelect.supervisor import fence
from tests.e2e import lan
from tests.e2e.host import Host, environment
from tests.e2e.lab import SCHEDULER, START_TIMEOUT, Lab
from tests.supervisor.harness import remove_cgroup
from tests.support.processes import command_of
from tests.support.waiting import wait_until

MANAGER = Path(__file__).parents[1] / "supervisor" / "other_manager.py"
PYTHON = [sys.executable, "-I", "-S", "-E"]
# NEGOTIATOR_KILL starts Python. On a busy machine, that takes longer than the fast preset's margin.
TIMES = {"HAD_LEASE_DURATION": "3", "HAD_LEASE_MARGIN": "1.4"}


class ExternalManagers:
    """A lab in which each host runs a stand-in service manager beside its HAD."""

    def __init__(self, lab: Lab, guard: str) -> None:
        self.lab = lab
        self._cgroups: list[str] = []
        self._guard = guard
        for host in lab.hosts:
            self._add(host)

    def _add(self, host: Host) -> None:
        home = host.home / "manager"
        home.mkdir()
        cgroup = ""
        if self._guard == "unit":
            cgroup = fence.cgroup_path(f"unit-{uuid.uuid4().hex}")
            self._cgroups.append(cgroup)
        service = [*PYTHON, str(SCHEDULER), str(self.lab.journal.path), "plain"]
        host.service(*PYTHON, str(MANAGER), "serve", str(home), cgroup or "-", *service)
        wait_until(
            (home / "socket").exists, START_TIMEOUT, lambda: f"no manager on {host}:\n{host.tail()}"
        )
        words = {
            name: " ".join([*PYTHON, str(MANAGER), word, str(home)])
            for name, word in (("START", "start"), ("STOP", "stop"), ("STATUS", "status"))
        }
        if cgroup:
            words["UNIT"] = cgroup
        else:
            words["KILL"] = " ".join([*PYTHON, str(MANAGER), "kill", str(home)])
        settings = {
            name: value
            for name, value in self.lab.settings(host).items()
            if not name.startswith("NEGOTIATOR")
        }
        commands = {f"NEGOTIATOR_{name}": value for name, value in words.items()}
        host.configure({**settings, **({} if cgroup else TIMES), **commands})

    def close(self) -> None:
        self.lab.close()
        for cgroup in self._cgroups:
            fence.remove_cgroup(cgroup)
        for host in self.lab.hosts:
            remove_cgroup(host.home / "state")

    def do(self, host: Host, word: str) -> None:
        """Give the host's manager a command, as an administrator would by hand."""
        subprocess.run(
            [*host.inside(), *PYTHON, str(MANAGER), word, str(host.home / "manager")],
            env=environment(),
            check=True,
        )

    def pid(self, host: Host) -> int:
        """Return the pid of the host's manager."""
        words = [*PYTHON, str(MANAGER), "serve", str(host.home / "manager")]
        (found,) = (
            pid for pid in lan.pids_in(host.namespace) if command_of(pid)[: len(words)] == words
        )
        return found

    def asked(self, host: Host) -> list[str]:
        return (host.home / "manager" / "asked").read_text().splitlines()
