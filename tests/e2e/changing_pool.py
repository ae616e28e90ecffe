"""Two head nodes whose variables are changed as the column "change" of variables.md says."""

import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from hadelect.config.schema import VARIABLES, Change, UsedBy
from tests.e2e.administrator import run_hadelect
from tests.e2e.host import PATIENCE, Host
from tests.e2e.lab import Lab
from tests.e2e.replicas import Replicas
from tests.support.waiting import wait_until

ROWS = {row.name.replace("<X>", "NEGOTIATOR"): row for row in VARIABLES}
OUTCOMES = {
    Change.LIVE: "applied",
    Change.NEXT_START: "needs a restart",
    Change.RESTART: "needs a restart",
    Change.MEMBERSHIP: "kept",
}


class ChangingPool:
    """Each variable's value is either the same on all hosts, or a function of the host."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.hosts, self.home = lab, lab.hosts, lab.journal.path.parent
        self.replicas = Replicas(lab)
        self.replicas.set_key(b"sixteen bytes at least")
        self.replicates = True
        self.values: dict[str, Any] = {"HAD_LEASE_DURATION": 8, "HAD_ADVERTISE": ""}
        self.changed: set[str] = set()

    def start(self) -> None:
        self.write()
        for host in self.hosts:
            self.replicas.state(host).mkdir()
        self.replicas.start_all()
        self.replicas.wait_for_current_copies()

    @property
    def leader(self) -> Host:
        return self.lab.wait_for_leader()

    @property
    def standby(self) -> Host:
        return self.lab.peers(self.leader)[0]

    # --- Changing ---

    def write(self, **values: Any) -> None:
        self.values |= values
        for host in self.hosts:
            own = {name: one(host) if callable(one) else one for name, one in self.values.items()}
            host.configure(self.lab.settings(host) | self.replicas.settings(host) | own)

    def reload(self, host: Host, code: int = 0) -> dict[str, Any]:
        done = host.cli("reload", "--format", "json")
        assert done.returncode == code, done.stdout + done.stderr
        return json.loads(done.stdout)

    def propose(self, **values: Any) -> Change:
        """Write and reload the variables, and assert that `reload` answers as their ROWS say.

        All variables must have the same kind of `Change`, which is returned.
        """
        (change,) = {ROWS[name].change for name in values}
        self.changed |= set(values)
        self.write(**values)
        for host in self.hosts:
            answer = self.reload(host, int(change is Change.NEVER))
            said = {item["name"]: item for item in answer["variables"]}
            for name in values:
                if change is Change.NEVER:
                    assert any(text.startswith(f"{name}: ") for text in answer["problems"]), answer
                    continue
                assert said[name]["outcome"] == OUTCOMES[change], answer
                if change is Change.RESTART and self.replicates:
                    remedy, used_by = said[name]["remedy"], ROWS[name].used_by
                    assert ("HAD" in remedy) == (UsedBy.HAD in used_by)
                    assert ("replication daemon" in remedy) == (UsedBy.REPLICATION in used_by)
        return change

    def change(self, **values: Any) -> None:
        """Reload the variables, and do only the further step that they need, such as a restart."""
        match self.propose(**values):
            case Change.LIVE:
                return
            case Change.NEXT_START:
                self.restart_scheduler()
            case Change.MEMBERSHIP:
                run_hadelect(self.leader, "member", "apply")
                return
            case Change.RESTART | Change.NEVER:
                (used_by,) = {ROWS[name].used_by for name in values}
                self.restart(used_by)
        for host in self.hosts:
            assert {item["outcome"] for item in self.reload(host)["variables"]} <= {"applied"}

    def undo(self, *names: str) -> None:
        """Leave these variables out from the next change on."""
        for name in names:
            del self.values[name]

    def restart(self, daemons: UsedBy, meanwhile: Callable[[], Any] = lambda: None) -> None:
        replication = self.replicates and UsedBy.REPLICATION in daemons
        if UsedBy.HAD in daemons:
            self.replicas.stop_hads()
        if replication:
            self.replicas.stop(*self.hosts)
        meanwhile()
        if replication:
            self.replicas.start()
            self.wait_for_effect(
                lambda: all(host.cli("state", "list").stdout for host in self.hosts)
            )
        if UsedBy.HAD in daemons:
            self.lab.start()
        (self.replicas.wait_for_current_copies if self.replicates else self.lab.wait_for_leader)()

    def restart_scheduler(self) -> None:
        before = self.lab.newest_run()
        run_hadelect(self.leader, "restart")
        self.lab.wait_for_run_after(before)

    # --- Effects ---

    def wait_for_effect(self, condition: Callable[[], Any], within: float = PATIENCE) -> None:
        wait_until(condition, within, lambda: "the new value has no effect")

    def program(self, name: str, then: str = "") -> Path:
        """Return a script that counts its runs for `runs`, and then runs the commands `then`."""
        path = self.home / name
        path.write_text(f"#!/bin/sh\necho >>{path}.runs\n{then}\n")
        path.chmod(0o755)
        return path

    def runs(self, name: str) -> int:
        return len(text_of(self.home / f"{name}.runs"))

    def logs(self, text: str) -> bool:
        return any(text in text_of(host.log) for host in self.hosts)

    def copy(self, content: bytes = b"a job") -> float:
        """Write a file into the state, and return after how many seconds the standby has it."""
        leader, standby, name = self.leader, self.standby, str(time.monotonic_ns())
        began, there = time.monotonic(), self.replicas.state(standby) / name
        (self.home / name).write_bytes(content)
        (self.home / name).rename(self.replicas.state(leader) / name)
        self.wait_for_effect(there.exists, 2 * PATIENCE)
        return time.monotonic() - began


def text_of(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except FileNotFoundError:
        return ""
