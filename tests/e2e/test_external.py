"""Pools whose scheduler another manager runs, on each host its own: never two, and soon one."""

import os
import signal
import subprocess
import sys
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from hadelect.supervisor import fence
from tests import needs
from tests.e2e import lan
from tests.e2e.faults import HowLong, proves
from tests.e2e.host import Host, Part, environment
from tests.e2e.lab import SCHEDULER, STARTS, Lab, Pool
from tests.e2e.test_life import PROBE, check_of
from tests.processes import command_of
from tests.supervisor.harness import remove_cgroup
from tests.waiting import wait_until

Build = Callable[[Pool], Lab]
MANAGER = Path(__file__).parents[1] / "supervisor" / "other_manager.py"
PYTHON = [sys.executable, "-I", "-S", "-E"]
# KILL starts a Python: a busy machine does not do that within the margin of the fast preset.
TIMES = {"HAD_LEASE_DURATION": "3", "HAD_LEASE_MARGIN": "1.4"}


class Outside:
    """A lab whose hosts each have another manager beside their HAD."""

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
            (home / "socket").exists, STARTS, lambda: f"no manager on {host}:\n{host.tail()}"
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
        """As an administrator of that host would, by hand."""
        subprocess.run(
            [*host.inside(), *PYTHON, str(MANAGER), word, str(host.home / "manager")],
            env=environment(),
            check=True,
        )

    def pid(self, host: Host) -> int:
        """Of the manager."""
        words = [*PYTHON, str(MANAGER), "serve", str(host.home / "manager")]
        (found,) = (
            pid for pid in lan.inhabitants(host.namespace) if command_of(pid)[: len(words)] == words
        )
        return found

    def asked(self, host: Host) -> list[str]:
        return (host.home / "manager" / "asked").read_text().splitlines()


@pytest.fixture(params=["kill", pytest.param("unit", marks=needs.CGROUP.mark)])
def guard(request: pytest.FixtureRequest) -> str:
    """The sure way to kill: the KILL command, or, where there is a cgroup v2, the unit."""
    return str(request.param)


@pytest.fixture
def outside(build: Build, mode: str, guard: str) -> Iterator[Outside]:
    """Three members in this mode, all started and settled."""
    made = Outside(build(Pool(mode, preset="fast" if guard == "unit" else "")), guard)
    try:
        made.lab.start()
        made.lab.settled()
        yield made
        made.lab.never_two()
    finally:
        made.close()


@proves("external_dies")
def test_deaths(outside: Outside) -> None:
    """Its own death is a restart where it was; the daemon's, then the supervisor's, moves it."""
    lab = outside.lab
    lab.calm()
    first = lab.ran()
    outside.do(lab.host(first.member), "kill")
    again = lab.moved(first)
    assert (again.member, again.term) == (first.member, first.term)
    for part in (Part.DAEMON, Part.SUPERVISOR):
        leader, before = lab.settled(), lab.ran()
        leader.kill(part)
        assert lab.moved(before).member != leader.name
    lab.one()


@proves("external_moves")
def test_planned_moves(outside: Outside) -> None:
    """A handover and a SIGTERM stop it by STOP, and it starts elsewhere at once: never two, and
    nobody waits for a lease.
    """
    lab = outside.lab
    leader, before = lab.calm(), lab.ran()
    assert leader.cli("handover", "--reason", "upgrade").returncode == 0
    assert lab.moved(before).member != leader.name
    assert f"stop {before.term}" in outside.asked(leader)
    leader, before = lab.settled(), lab.ran()
    assert leader.end() == 0
    assert lab.moved(before).member != leader.name
    assert f"stop {before.term}" in outside.asked(leader)
    lab.never_none_for(HowLong.STOP.seconds)
    lab.one()


@proves("external_hangs")
@pytest.mark.parametrize("guard", ["kill", "unit"], indirect=True)
def test_a_probe(outside: Outside) -> None:
    """One that hangs under its own manager is ended by STOP and the sure way, and started again
    where it was; the probe came with a reload.
    """
    lab = outside.lab
    leader, before = lab.calm(), lab.ran()
    probe = leader.home / "probe.py"
    probe.write_text(PROBE)
    lines = {
        "CHECK": f"{sys.executable} -I -S {probe} {lab.journal.path}",
        "CHECK_INTERVAL": "0.3",
        "CHECK_FAILURES": "2",
        "STOP_TIMEOUT": "1",
        "START_GRACE": "10",
    }
    text = "".join(f"NEGOTIATOR_{name} = {value}\n" for name, value in lines.items())
    leader.config.write_text(f"{leader.config.read_text()}\n{text}")
    assert leader.cli("reload").returncode == 0
    wait_until(lambda: check_of(leader)["state"] == "passing", lab.pool.bound, leader.tail)
    assert lab.ran().pid == before.pid
    manager = outside.pid(leader)
    for pid in leader.controllees():
        if pid != manager:  # Its command line names the service.
            os.kill(pid, signal.SIGSTOP)
    again = lab.moved(before)
    assert (again.member, again.term) == (before.member, before.term)
    said = "NEGOTIATOR hangs: 2 probes in a row failed"
    wait_until(lambda: said in leader.log.read_text(), lab.pool.bound, leader.tail)
    assert leader.metric("hadelect_controllee_restarts_total", cause="check") == 1
    lab.one()


@proves("external_by_hand")
def test_started_by_hand_on_a_standby(outside: Outside) -> None:
    """An administrator's mistake: what was started beside the leader's is killed, the leader's is
    not touched.
    """
    lab = outside.lab
    leader, before = lab.calm(), lab.ran()
    standby = lab.peers(leader)[0]
    outside.do(standby, "start")

    def is_killed() -> bool:
        return "although this member does not lead" in standby.log.read_text()

    wait_until(is_killed, lab.pool.bound, lambda: "nobody noticed")
    assert lab.one() is leader
    assert lab.alone().pid == before.pid
    lab.journal.forget()  # Until it was noticed two did run: that is the mistake.


@proves("external_cut_off")
@pytest.mark.parametrize("mode", ["majority"], indirect=True)
def test_the_leader_is_cut_off(outside: Outside) -> None:
    """Cut off, the leader kills it before another member may start one; frozen, too."""
    lab = outside.lab
    leader, before = lab.settled(), lab.ran()
    lab.net.cut(leader.number)
    lab.moved(before)
    wait_until(lambda: "(was LEADER)" in leader.log.read_text(), lab.pool.bound, leader.tail)
    assert "cause unfit" not in leader.cli("history").stdout
    lab.net.mend(leader.number)
    leader, before = lab.settled(), lab.ran()
    leader.signal(signal.SIGSTOP, Part.DAEMON)
    lab.moved(before)
    leader.signal(signal.SIGCONT, Part.DAEMON)
    lab.one()
