"""`hadelect pause` and `disable`, with real processes: one member keeps the scheduler."""

import time

import pytest

from tests.e2e.administrator import run_hadelect
from tests.e2e.host import Part
from tests.e2e.lab import Build, PoolSpec
from tests.e2e.shared_steps import members_with_scheduler, wait_for_holder
from tests.e2e.time_limits import HowLong
from tests.support.waiting import wait_until


@pytest.mark.both_modes
def test_in_a_pause_the_scheduler_neither_restarts_by_itself_nor_moves(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.wait_for_leader()
    other = lab.peers(leader)[0]
    run_hadelect(other, "pause", "--reason", "a new slurm.conf")
    assert "a new slurm.conf" in run_hadelect(other, "status", code=1)
    assert leader.metric("hadelect_paused") == 1
    before = lab.newest_run()
    leader.kill(Part.CONTROLLEE)
    time.sleep(2 * lab.lease)
    assert lab.newest_run().pid == before.pid, "it was started again"
    run_hadelect(other, "restart", "--reason", "it shall read the file")
    assert lab.wait_for_run_after(before).member == leader.name
    assert "first run `hadelect resume`" in run_hadelect(other, "handover", code=1)
    leader.end()
    leader.start()
    wait_for_holder(lab, leader)
    run_hadelect(other, "resume")
    assert lab.wait_for_leader() is leader
    assert leader.metric("hadelect_paused") == 0
    before = lab.newest_run()
    leader.power_off()
    assert lab.wait_for_run_after(before).member != leader.name
    lab.assert_no_overlap()


def test_a_pause_cannot_be_ended_on_the_other_side_of_a_cut(build: Build) -> None:
    """The holder's scheduler runs on. Another one starts only after `resume --lost`."""
    lab = build(PoolSpec("majority"))
    lab.start()
    leader = lab.wait_for_leader()
    other = lab.peers(leader)[0]
    run_hadelect(leader, "pause", "--reason", "a new switch")
    before = lab.newest_run()
    lab.net.cut(leader.number)
    time.sleep(2 * lab.lease)
    assert "is gone for ever" in run_hadelect(other, "resume", code=1)
    assert [run.pid for run in lab.journal.running()] == [before.pid]
    lab.net.mend(leader.number)
    wait_for_holder(lab, leader)
    leader.power_off()

    def given_up() -> bool:
        return other.cli("resume", "--lost", leader.name).returncode == 0

    wait_until(given_up, 60, lab.failure_report)
    survivor = lab.wait_for_run_after(before)
    leader.start()
    assert lab.wait_for_leader().name == survivor.member
    lab.assert_no_overlap()


def test_after_disable_the_named_member_runs_the_scheduler_even_alone_after_a_restart(
    build: Build,
) -> None:
    lab = build(PoolSpec("majority"))
    lab.start()
    chosen = lab.peers(lab.wait_for_leader())[-1]
    run_hadelect(chosen, "disable", "--on", chosen.name, "--reason", "a quiet weekend")
    wait_for_holder(lab, chosen)
    for host in lab.peers(chosen):
        host.power_off()
    before = lab.newest_run()
    chosen.power_off()
    chosen.start()
    assert lab.wait_for_run_after(before).member == chosen.name
    for host in lab.peers(chosen):
        host.start()
    wait_for_holder(lab, chosen)
    run_hadelect(chosen, "enable")
    assert lab.wait_for_leader() is chosen
    lab.assert_no_overlap()


def test_a_pause_ends_by_itself(build: Build) -> None:
    lab = build(PoolSpec("majority"))
    lab.start()
    leader = lab.wait_for_leader()
    run_hadelect(leader, "pause", "--for", "2s", "--reason", "a short one")
    wait_until(lambda: (leader.status() or {"paused": 1})["paused"] is None, 30, lab.failure_report)
    assert lab.wait_for_leader() is leader
    lab.assert_gaps_below(HowLong.STOP.seconds)
    lab.assert_no_overlap()


def test_a_pause_runs_out_though_its_holder_is_cut_off(build: Build) -> None:
    lab = build(PoolSpec("majority"))
    lab.start()
    leader = lab.wait_for_leader()
    before = lab.newest_run()
    run_hadelect(leader, "pause", "--for", "10s", "--reason", "a new switch")
    lab.net.cut(leader.number)
    wait_until(
        lambda: set(members_with_scheduler(lab)) - {leader.name},
        HowLong.PAUSE.within(lab.spec),
        lab.failure_report,
    )
    successor = lab.wait_for_run_after(before)
    lab.net.mend(leader.number)
    assert lab.wait_for_leader().name == successor.member
    wait_until(
        lambda: leader.metric("hadelect_paused") == 0, lab.spec.settle_timeout, lab.failure_report
    )
    lab.assert_no_overlap()
