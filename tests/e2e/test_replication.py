"""The scheduler's state is there, whole and newest, wherever it starts."""

import os
import shutil
from functools import partial

import pytest

from tests.e2e.administrator import typed
from tests.e2e.faults import proves
from tests.e2e.host import Host, Part
from tests.e2e.lab import PATIENCE, STARTS
from tests.e2e.replicas import PORT, Replicas, Replicated
from tests.waiting import wait_until

# Seconds of jobs that a crash may cost: the wait for a pause between jobs, a copy, a busy machine.
# test_growing_log.py has it exactly: no more than the lag that was shown.
LAG = 4.0
ENOUGH = 50  # Jobs: more than that.


@proves("state_moved", "state_restored")
def test_a_planned_move_loses_no_job(replicated: Replicated, mode: str) -> None:
    """Handed over, handed back, and stopped by SIGTERM: each scheduler finds all jobs of the one
    before it, and goes on with the next number. In the end an operator goes back to an old version.
    """
    pool = replicated(mode, REPLICATION_KEEP=1000)  # A slow run makes hundreds of versions.
    pool.start_all()
    pool.lab.calm(lease=5)
    leader = pool.current()
    for target in (pool.lab.peers(leader)[1], leader):
        pool.grown()
        answer = leader.cli("handover", "--to", target.name, "--reason", "maintenance")
        assert answer.returncode == 0, answer.stderr
        leader = pool.current()
        assert leader is target
        pool.lost_nothing()
    pool.grown()
    before = pool.lab.ran()
    assert leader.end() == 0, leader.tail()
    pool.lab.moved(before)
    pool.current(*pool.lab.peers(leader))
    pool.lost_nothing()
    assert not pool.saved(*pool.lab.peers(leader))
    goes_back(pool, *pool.lab.peers(leader))
    pool.lab.never_two()


def goes_back(pool: Replicas, *members: Host) -> None:
    """An operator wants what was there before the last jobs; while a scheduler runs he is told how
    to get it, and when none does he gets it, on a standby, too.
    """
    leader = pool.current(*members)
    with pool.quiet(*members) as (version, jobs):
        pass
    pool.grown()
    wanted = ("state", "restore", version, "--reason", "jobs were deleted by mistake")
    refused = leader.cli(*wanted)
    assert refused.returncode == 1
    assert "add --yes" in refused.stderr
    before = pool.lab.ran()
    standby = next(host for host in members if host is not leader)
    for host in (standby, leader):
        assert host.end() == 0
    assert leader.cli("state", "show", version).returncode == 0
    assert "brings those files back" in typed(standby, *wanted)
    pool.lab.start(*members)
    pool.lab.moved(before, pool.lab.pool.bound)
    # The scheduler may have been frozen between a job and its number in `last`.
    assert pool.found() in {jobs, jobs + 1}, "not what the version held"
    why = "jobs were deleted by mistake"
    wait_until(lambda: why in standby.cli("history").stdout, PATIENCE, lambda: "nobody knows why")
    pool.current(*members)
    assert [copy.concern for copy in pool.saved(*members)] == ["kept", "kept"]


@proves("state_leader_cut")
def test_the_leaders_machine_is_lost(replicated: Replicated, mode: str) -> None:
    """A power cut costs the jobs of the last moment, not more; what the lost machine took alone is
    saved when it is back.
    """
    pool = replicated(mode)
    pool.start_all()
    pool.lab.calm(lease=5)
    leader = pool.current()
    before, known = pool.lab.ran(), pool.grown(ENOUGH)
    pool.power_off(leader)
    pool.lab.moved(before)
    pool.lost_at_most(LAG, known)
    pool.start_all(leader)
    pool.current()
    pool.everywhere(pool.ledger.taken())
    pool.lab.never_two()


@proves("state_split")
@pytest.mark.both_modes
def test_a_cut_leader_takes_jobs_alone(replicated: Replicated, mode: str) -> None:
    """The side that leads in the end goes on with its jobs, on all members; what the other side
    took meanwhile is saved where it was taken, and listed. An operator can restore or forget it.
    """
    pool = replicated(mode)
    pool.start_all()
    pool.lab.calm(lease=5)
    old = pool.current()
    before, known = pool.lab.ran(), pool.grown(ENOUGH)
    old.net.cut(old.number)
    pool.lab.moved(before)
    pool.lost_at_most(LAG, known)
    pool.grown()
    if mode == "majority":  # With as many jobs, both sides have the same files: nothing to save.
        pool.grown(max(pool.jobs(old) - pool.ledger.taken(), 0) + 20)
    old.net.mend(old.number)
    leader = pool.current()
    assert mode == "none" or leader is not old
    pool.everywhere(pool.ledger.taken())
    kept = [copy for copy in pool.saved(*pool.lab.peers(leader)) if (copy.files / "jobs").exists()]
    assert kept, f"no jobs were saved: {pool.saved()}"
    copy = kept[0]
    host, jobs = copy.host, len((copy.files / "jobs").read_text().split())
    for name in ("hadelect_replica_conflicts_total", "hadelect_replica_asides"):
        wait_until(partial(host.metric, name), PATIENCE, lambda: "it is not counted")
    assert copy.name in typed(host, "history")
    if mode == "none":
        before = pool.lab.ran()
        pool.stop_hads()
        typed(host, "state", "restore", copy.name, "--reason", "these jobs matter more")
        pool.lab.start()
        pool.lab.moved(before, pool.lab.pool.bound)
        assert pool.found() == jobs
    typed(host, "state", "forget", copy.name, "--reason", "looked at")
    assert copy not in pool.saved(host)
    if mode == "majority":
        pool.lab.never_two()


@proves("replication_daemon_killed")
def test_either_daemon_may_die_alone(replicated: Replicated, mode: str) -> None:
    """The replication daemon of the leader killed, frozen and started again, then that of a
    standby, then the HAD of a standby: the scheduler stays where it is, and copies are fresh again.
    """
    pool = replicated(mode)
    pool.start_all()
    pool.lab.calm()
    leader = pool.current()
    before, standby = pool.lab.ran(), pool.lab.peers(leader)[0]
    pool.kill(leader)
    wait_until(
        lambda: pool.problem(leader), PATIENCE + 3, lambda: "nobody says that it does not answer"
    )
    assert leader.metric("hadelect_replica_problem") == 1
    check = standby.cli("check", "pool")
    assert check.returncode == 1
    assert f"the replication daemon {leader.address}:{PORT} does not answer here" in check.stdout
    pool.start(leader)
    assert pool.current() is leader
    with pool.frozen(leader):
        wait_until(lambda: pool.problem(leader), PATIENCE + 3, lambda: "nobody says that it hangs")
    pool.kill(standby)
    pool.start(standby)
    standby.kill(Part.DAEMON)
    assert pool.current() is leader
    assert pool.lab.ran().pid == before.pid, "the scheduler was touched"
    pool.grown()
    answer = leader.cli("handover", "--to", standby.name, "--reason", "it all works")
    assert answer.returncode == 0, answer.stderr
    pool.current()
    pool.lost_nothing()
    pool.lab.never_two()


@proves("replication_daemon_killed", mode="majority")
def test_a_scheduler_is_restarted_without_the_replication_daemon(replicated: Replicated) -> None:
    pool = replicated("majority")
    leader = pool.running()
    pool.kill(leader)
    wait_until(lambda: pool.problem(leader), PATIENCE + 3, leader.tail)
    pool.grown()
    before = pool.lab.ran()
    leader.kill(Part.CONTROLLEE)
    assert pool.lab.moved(before).member == leader.name
    pool.lost_nothing()


@proves("replication_daemon_killed")
@pytest.mark.parametrize("ends", ["its HAD is killed", "a power cut"])
def test_a_winner_whose_daemon_has_just_frozen_gives_way(replicated, mode, ends) -> None:
    pool = replicated(mode)
    leader = pool.running(scripts=10)
    winner = pool.lab.peers(leader)[0]
    before, known = pool.lab.ran(), pool.grown()
    pool.everywhere(known)
    with pool.frozen(winner):
        wait_until(lambda: not pool.copies(winner)[winner.name]["ready"], STARTS, winner.tail)
        if ends == "a power cut":
            pool.power_cut(leader)
        else:
            leader.kill(Part.DAEMON)
        assert pool.lab.moved(before, pool.lab.pool.bound + STARTS).member != winner.name
    pool.lost_at_most(2, known)
    pool.lab.never_two()


@proves("state_cold_start")
@pytest.mark.both_modes
def test_a_copy_that_comes_during_the_hook_is_started_on(replicated: Replicated, mode: str) -> None:
    """Two members have lost all, and the one that has the state comes up late."""
    pool = replicated(mode)
    has_state = pool.running(scripts=10)
    others, before = pool.lab.peers(has_state), pool.lab.ran()
    pool.stop_all()
    began, may_end = has_state.home / "began", has_state.home / "may_end"
    hook = has_state.home / "hook"
    hook.write_text(f"#!/bin/sh\ntouch {began}\nuntil [ -e {may_end} ]; do sleep 0.05; done\n")
    hook.chmod(0o755)
    pool.lose_all(*others)
    for host in others:
        shutil.rmtree(host.home / "state")
        host.configure({**pool.lab.settings(host), **pool.settings(host), "HAD_PRE_START": hook})
    pool.start_all(*others)
    wait_until(began.exists, 60, others[0].tail)
    pool.start(has_state)

    def all_know() -> bool:
        return all(copy and copy["known"] for copy in pool.copies(others[0]).values())

    wait_until(all_know, pool.lab.pool.bound, others[0].tail)
    may_end.touch()
    pool.lab.moved(before, pool.lab.pool.bound)
    pool.lost_nothing()
    pool.have_scripts(10)


@proves("state_cold_start")
@pytest.mark.both_modes
def test_a_cold_start_finds_the_newest_copy(replicated: Replicated, mode: str) -> None:
    """All machines are lost when only the last in HAD_LIST has the newest jobs, and one has lost
    its files: whoever leads then starts on all of them.
    """
    pool = replicated(mode)
    pool.start_all()
    first, second, last = pool.lab.hosts
    pool.lab.calm(lease=5)
    pool.current()
    pool.lab.led_by(last)
    assert pool.current() is last
    for behind in (first, second):
        pool.kill(behind)
    pool.grown(4)
    before = pool.lab.ran()
    pool.power_off()
    pool.lose_live(second)
    pool.start_all()
    pool.lab.moved(before, pool.lab.pool.bound)
    pool.lost_nothing()
    pool.current()
    pool.everywhere(pool.ledger.taken())
    pool.lab.never_two()


@proves("state_deleted")
def test_state_that_is_deleted_under_its_scheduler_comes_back(
    replicated: Replicated, mode: str
) -> None:
    """Every member names a way; a restart is enough, too. Consent to start on nothing is refused
    there: it would make nothing the newest state everywhere.
    """
    pool = replicated(mode)
    pool.start_all()
    pool.lab.calm(lease=5)
    leader = pool.current()
    before, known = pool.lab.ran(), pool.grown()
    pool.everywhere(known)
    pool.lose_live(leader)
    way = "`hadelect state restore "

    def named() -> bool:
        return all(way in str((host.status() or {}).get("warnings")) for host in pool.lab.hosts)

    wait_until(
        named, pool.lab.pool.bound, lambda: f"not every member names the way: {leader.status()}"
    )
    refused = leader.cli("state", "accept", "--accept-empty-state", "--reason", "is it this?")
    assert refused.returncode == 1
    assert way in refused.stderr
    answer = leader.cli("restart")
    assert answer.returncode == 0, answer.stderr
    pool.lab.moved(before)
    pool.lost_at_most(0, known)
    pool.current()
    pool.everywhere(pool.grown())
    pool.lab.never_two()


@proves("state_gone")
def test_state_that_is_gone_everywhere_starts_nothing(replicated: Replicated, mode: str) -> None:
    """Where jobs were known and nobody has them, no scheduler starts on nothing, until an operator
    consents and says why.
    """
    pool = replicated(mode)
    pool.start_all()
    pool.lab.calm(lease=5)
    pool.current()
    pool.everywhere(pool.grown())
    before = pool.lab.ran()
    with pool.quiet():
        pool.power_off()
    pool.lose_all(*pool.lab.hosts)
    pool.start_all()
    host = pool.lab.hosts[1]
    wants = "--accept-empty-state"
    wait_until(
        lambda: wants in pool.problem(host), pool.lab.pool.bound, lambda: f"{pool.copies(host)}"
    )
    assert pool.lab.ran().pid == before.pid, "it was started on nothing"
    assert wants in host.cli("explain").stdout
    assert host.cli("status").returncode == 2
    answer = host.cli("state", "accept", wants, "--reason", "the array burnt")
    assert answer.returncode == 0, answer.stderr
    pool.lab.moved(before)
    pool.current()
    assert pool.ledger.began()[-1].number == 0
    wait_until(lambda: "the array burnt" in host.log.read_text(), PATIENCE, host.tail)
    pool.everywhere(pool.grown())
    pool.lab.never_two()


@proves("standby_damaged")
def test_status_shows_how_far_a_long_copy_is(replicated: Replicated, mode: str) -> None:
    """On the leader, too."""
    pool = replicated(mode, REPLICATION_RATE_LIMIT="1 MB")
    leader = pool.running()
    (pool.state(leader) / "large").write_bytes(os.urandom(64 << 20))

    def percent() -> int | None:
        return pool.copies(leader)[pool.lab.peers(leader)[0].name]["fetched_percent"]

    assert wait_until(percent, pool.lab.pool.bound, leader.tail) < 100
    assert ", copying " in leader.cli("status").stdout
