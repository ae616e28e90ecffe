"""A supervisor whose scheduler is run by an external manager, such as systemd."""

import os
import subprocess
import sys
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hadelect.supervisor import fence
from tests.supervisor.harness import FAR_MS, HERE, Report, SupervisorProcess, is_alive, processes
from tests.support import needs
from tests.support.waiting import wait_until

MANAGER = [sys.executable, "-I", "-S", "-E", str(HERE / "other_manager.py")]

GUARDS = [pytest.param("unit", marks=needs.CGROUP.mark), "kill"]


class ExternalManager:
    """Runs and controls other_manager.py."""

    def __init__(self, directory: Path, *, with_unit: bool) -> None:
        directory.mkdir(parents=True)
        self.directory = directory
        self.cgroup = fence.cgroup_path(f"unit-{uuid.uuid4().hex}") if with_unit else ""
        self._mark = f"{os.getpid()}.{uuid.uuid4().int % 10**9}"
        service = ["/bin/sleep", f"9{self._mark}"]
        self._daemon = subprocess.Popen(
            [*MANAGER, "serve", str(directory), self.cgroup or "-", *service]
        )
        wait_until((directory / "socket").exists)

    def close(self) -> None:
        self.run_by_hand("kill")
        self._daemon.kill()
        self._daemon.wait()
        for pid in self.scheduler_pids():
            os.kill(pid, 9)
        fence.remove_cgroup(self.cgroup)

    def run_by_hand(self, word: str) -> int:
        """End all misbehaviour, and run the command as an administrator would."""
        (self.directory / "manners").unlink(missing_ok=True)
        return subprocess.run([*MANAGER, word, str(self.directory)], check=False).returncode

    def misbehave(self, **manners: object) -> None:
        """Set how each command misbehaves (see other_manager.py). Without arguments, all work."""
        lines = "".join(f"{word} {manner}\n" for word, manner in manners.items())
        (self.directory / "new").write_text(lines)
        (self.directory / "new").rename(self.directory / "manners")

    def commands_run(self) -> list[str]:
        try:
            return (self.directory / "asked").read_text().splitlines()
        except FileNotFoundError:
            return []

    def scheduler_pids(self) -> list[int]:
        """Host pids of the living service, whoever started it."""
        service = [b"/bin/sleep", f"9{self._mark}".encode()]
        found = processes("cmdline")
        return [pid for pid, words in found if words[:2] == service and is_alive(pid)]

    def spec(self, *, kill: bool, **other: object) -> dict[str, object]:
        """Return the supervisor's settings for this manager, with or without a KILL command."""
        commands = {
            word: [*MANAGER, word, str(self.directory)] for word in ("start", "stop", "status")
        }
        return {
            **commands,
            "kill": [*MANAGER, "kill", str(self.directory)] if kill else [],
            "cgroup": self.cgroup,
            "kill_timeout": 20.0,  # Python starts slowly on a busy machine.
            "status_timeout": 20.0,
            "status_interval": 0.2,
            **other,
        }


class ExternalSetup:
    def __init__(self, had: SupervisorProcess, manager: ExternalManager, *, kill: bool) -> None:
        self.had, self.manager, self._kill = had, manager, kill

    def configure_and_wait(
        self, *, start_grace: float = 30.0, stop_timeout: float = 30.0, **other: object
    ) -> Report:
        self.had.wait_for("born")
        self.configure(start_grace=start_grace, stop_timeout=stop_timeout, **other)  # type: ignore[arg-type]
        return self.had.wait_for("SupervisorReady")

    def configure(
        self,
        *,
        start_grace: float = 30.0,
        stop_timeout: float = 30.0,
        replicates: bool = False,
        **other: object,
    ) -> None:
        external = self.manager.spec(kill=self._kill, **other)
        self.had.configure(
            replicates=replicates,
            controllee={
                "argv": [],
                "external": external,
                "start_grace": start_grace,
                "stop_timeout": stop_timeout,
            },
        )

    def start_scheduler(self, term: int = 1, for_ms: int = FAR_MS) -> Report:
        self.had.order("start", term=term, for_ms=for_ms)
        report = self.had.wait_for("ControlleeChanged", state="running", term=term)
        wait_until(lambda: len(self.manager.scheduler_pids()) == 1)  # The exec may be late.
        return report

    def configure_and_start(self, **other: object) -> Report:
        self.configure_and_wait(**other)  # type: ignore[arg-type]
        return self.start_scheduler()


@contextmanager
def external_setup(home: Path, guard: str) -> Iterator[ExternalSetup]:
    """`guard` says how the scheduler can be killed: "unit", "kill" or "both"."""
    manager = ExternalManager(home / "outside", with_unit=guard != "kill")
    try:
        with SupervisorProcess(home / "state") as had:
            yield ExternalSetup(had, manager, kill=guard != "unit")
            manager.misbehave()  # The clean-up needs commands that work.
    finally:
        manager.close()


def times_run(managed: ExternalSetup, word: str) -> int:
    return sum(line.startswith(f"{word} ") for line in managed.manager.commands_run())
