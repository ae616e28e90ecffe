"""`hadelect pause` and `disable`, with real processes: one member keeps the scheduler."""

import time

import pytest

from tests.e2e.administrator import typed
from tests.e2e.faults import HowLong, proves
from tests.e2e.host import Part
from tests.e2e.lab import Build, Pool
from tests.e2e.shared_steps import kept_by, running
from tests.waiting import wait_until


@proves("paused")
@pytest.mark.both_modes
def test_a_paused_scheduler_is_left_alone(build: Build, mode: str) -> None:
    """It is killed and stays away, an operator starts it, its HAD restarts, the pause ends."""
    lab = build(Pool(mode))
    lab.start()
    leader = lab.settled()
    other = lab.peers(leader)[0]
    typed(other, "pause", "--reason", "a new slurm.conf")
    assert "a new slurm.conf" in typed(other, "status", code=1)
    assert leader.metric("hadelect_paused") == 1
    before = lab.ran()
    leader.kill(Part.CONTROLLEE)
    time.sleep(2 * lab.lease)
    assert lab.ran().pid == before.pid, "it was started again"
    typed(other, "restart", "--reason", "it shall read the file")
    assert lab.moved(before).member == leader.name
    assert "first run `hadelect resume`" in typed(other, "handover", code=1)
    leader.end()
    leader.start()
    kept_by(lab, leader)
    typed(other, "resume")
    assert lab.settled() is leader
    assert leader.metric("hadelect_paused") == 0
    before = lab.ran()
    leader.power_off()
    assert lab.moved(before).member != leader.name
    lab.never_two()


@proves("paused", mode="majority")
def test_a_pause_cannot_be_ended_on_the_other_side_of_a_cut(build: Build) -> None:
    """The scheduler runs on, alone; nobody else starts one until its machine is dead."""
    lab = build(Pool("majority"))
    lab.start()
    leader = lab.settled()
    other = lab.peers(leader)[0]
    typed(leader, "pause", "--reason", "a new switch")
    before = lab.ran()
    lab.net.cut(leader.number)
    time.sleep(2 * lab.lease)
    assert "is gone for ever" in typed(other, "resume", code=1)
    assert [run.pid for run in lab.journal.running()] == [before.pid]
    lab.net.mend(leader.number)
    kept_by(lab, leader)
    leader.power_off()

    def given_up() -> bool:
        return other.cli("resume", "--lost", leader.name).returncode == 0

    wait_until(given_up, 60, lab.story)
    survivor = lab.moved(before)
    leader.start()
    assert lab.settled().name == survivor.member
    lab.never_two()


@proves("disabled", mode="majority")
def test_without_high_availability_one_member_runs_it(build: Build) -> None:
    """On the member that was named, after a reboot, too, while all others are off."""
    lab = build(Pool("majority"))
    lab.start()
    chosen = lab.peers(lab.settled())[-1]
    typed(chosen, "disable", "--on", chosen.name, "--reason", "a quiet weekend")
    kept_by(lab, chosen)
    for host in lab.peers(chosen):
        host.power_off()
    before = lab.ran()
    chosen.power_off()
    chosen.start()
    assert lab.moved(before).member == chosen.name
    for host in lab.peers(chosen):
        host.start()
    kept_by(lab, chosen)
    typed(chosen, "enable")
    assert lab.settled() is chosen
    lab.never_two()


@proves("paused", mode="majority")
def test_a_pause_ends_by_itself(build: Build) -> None:
    lab = build(Pool("majority"))
    lab.start()
    leader = lab.settled()
    typed(leader, "pause", "--for", "2s", "--reason", "a short one")
    wait_until(lambda: (leader.status() or {"paused": 1})["paused"] is None, 30, lab.story)
    assert lab.settled() is leader
    lab.never_none_for(HowLong.STOP.seconds)
    lab.never_two()


@proves("pause_runs_out", mode="majority")
def test_a_pause_runs_out_though_its_holder_is_cut_off(build: Build) -> None:
    """The holder's scheduler ends, the next one starts, and no operator is needed."""
    lab = build(Pool("majority"))
    lab.start()
    leader = lab.settled()
    before = lab.ran()
    typed(leader, "pause", "--for", "10s", "--reason", "a new switch")
    lab.net.cut(leader.number)
    wait_until(lambda: set(running(lab)) - {leader.name}, HowLong.PAUSE.within(lab.pool), lab.story)
    successor = lab.moved(before)
    lab.net.mend(leader.number)
    assert lab.settled().name == successor.member
    wait_until(lambda: leader.metric("hadelect_paused") == 0, lab.pool.bound, lab.story)
    lab.never_two()
