"""Pools in which another service manager runs the scheduler."""

import os
import signal
import sys
from collections.abc import Iterator

import pytest

from tests.e2e.external_managers import ExternalManagers
from tests.e2e.host import Part
from tests.e2e.lab import Build, PoolSpec
from tests.e2e.probe import PROBE, probe_status
from tests.e2e.time_limits import HowLong
from tests.support import needs
from tests.support.waiting import wait_until


@pytest.fixture(params=["kill", pytest.param("unit", marks=needs.CGROUP.mark)])
def guard(request: pytest.FixtureRequest) -> str:
    """How hadelect kills the scheduler: with NEGOTIATOR_KILL, or through its unit's cgroup."""
    return str(request.param)


@pytest.fixture
def outside(build: Build, mode: str, guard: str) -> Iterator[ExternalManagers]:
    """A running pool of three members.

    After the test, the fixture asserts that no overlap occurred.
    """
    made = ExternalManagers(build(PoolSpec(mode, preset="fast" if guard == "unit" else "")), guard)
    try:
        made.lab.start()
        made.lab.wait_for_leader()
        yield made
        made.lab.assert_no_overlap()
    finally:
        made.close()


def test_a_dead_scheduler_restarts_in_place_and_a_dead_daemon_or_supervisor_moves_it(
    outside: ExternalManagers,
) -> None:
    lab = outside.lab
    lab.switch_to_long_lease()
    first = lab.newest_run()
    outside.do(lab.host(first.member), "kill")
    again = lab.wait_for_run_after(first)
    assert (again.member, again.term) == (first.member, first.term)
    for part in (Part.DAEMON, Part.SUPERVISOR):
        leader, before = lab.wait_for_leader(), lab.newest_run()
        leader.kill(part)
        assert lab.wait_for_run_after(before).member != leader.name
    lab.wait_for_one_scheduler()


def test_a_planned_move_uses_the_stop_command_and_does_not_wait_for_the_lease(
    outside: ExternalManagers,
) -> None:
    lab = outside.lab
    leader, before = lab.switch_to_long_lease(), lab.newest_run()
    assert leader.cli("handover", "--reason", "upgrade").returncode == 0
    assert lab.wait_for_run_after(before).member != leader.name
    assert f"stop {before.term}" in outside.asked(leader)
    leader, before = lab.wait_for_leader(), lab.newest_run()
    assert leader.end() == 0
    assert lab.wait_for_run_after(before).member != leader.name
    assert f"stop {before.term}" in outside.asked(leader)
    lab.assert_gaps_below(HowLong.STOP.seconds)
    lab.wait_for_one_scheduler()


@pytest.mark.parametrize("guard", ["kill", "unit"], indirect=True)
def test_a_hung_scheduler_fails_its_probe_and_restarts_in_place(outside: ExternalManagers) -> None:
    lab = outside.lab
    leader, before = lab.switch_to_long_lease(), lab.newest_run()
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
    wait_until(
        lambda: probe_status(leader)["state"] == "passing", lab.spec.settle_timeout, leader.tail
    )
    assert lab.newest_run().pid == before.pid
    manager = outside.pid(leader)
    for pid in leader.controllees():
        if pid != manager:  # The manager's command line names the scheduler, too.
            os.kill(pid, signal.SIGSTOP)
    again = lab.wait_for_run_after(before)
    assert (again.member, again.term) == (before.member, before.term)
    said = "NEGOTIATOR hangs: 2 probes in a row failed"
    wait_until(lambda: said in leader.log.read_text(), lab.spec.settle_timeout, leader.tail)
    assert leader.metric("hadelect_controllee_restarts_total", cause="check") == 1
    lab.wait_for_one_scheduler()


def test_a_scheduler_that_is_started_by_hand_on_a_standby_is_killed(
    outside: ExternalManagers,
) -> None:
    lab = outside.lab
    leader, before = lab.switch_to_long_lease(), lab.newest_run()
    standby = lab.peers(leader)[0]
    outside.do(standby, "start")

    def is_killed() -> bool:
        return "although this member does not lead" in standby.log.read_text()

    wait_until(is_killed, lab.spec.settle_timeout, lambda: "nobody noticed")
    assert lab.wait_for_one_scheduler() is leader
    assert lab.wait_for_single_run().pid == before.pid
    lab.journal.clear()  # Two schedulers did run until the standby noticed.


@pytest.mark.parametrize("mode", ["majority"], indirect=True)
def test_a_cut_off_or_frozen_leader_kills_its_scheduler_before_the_next_starts(
    outside: ExternalManagers,
) -> None:
    lab = outside.lab
    leader, before = lab.wait_for_leader(), lab.newest_run()
    lab.net.cut(leader.number)
    lab.wait_for_run_after(before)
    wait_until(
        lambda: "(was LEADER)" in leader.log.read_text(), lab.spec.settle_timeout, leader.tail
    )
    assert "cause unfit" not in leader.cli("history").stdout
    lab.net.mend(leader.number)
    leader, before = lab.wait_for_leader(), lab.newest_run()
    leader.signal(signal.SIGSTOP, Part.DAEMON)
    lab.wait_for_run_after(before)
    leader.signal(signal.SIGCONT, Part.DAEMON)
    lab.wait_for_one_scheduler()
