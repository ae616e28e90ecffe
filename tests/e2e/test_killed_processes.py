"""Whichever process of a member is killed, one scheduler soon runs again, without overlap."""

import signal

import pytest

from tests.e2e.host import Part
from tests.e2e.lab import LONG_LEASE, Build, PoolSpec
from tests.e2e.time_limits import HowLong
from tests.support import needs
from tests.support.waiting import wait_until


@pytest.mark.ci
@pytest.mark.both_modes
def test_a_cold_start_starts_exactly_one_scheduler(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode, more=(("HAD_LEASE_DURATION", LONG_LEASE),)))
    lab.start()
    leader = lab.wait_for_one_scheduler()
    assert len(lab.controllees()) == 1
    assert len(lab.journal.runs()) == 1
    assert lab.newest_run().member == leader.name
    lab.assert_no_overlap()


@pytest.mark.parametrize(
    "part",
    [pytest.param(Part.DAEMON, marks=pytest.mark.ci), Part.SUPERVISOR, Part.INIT],
    ids=lambda part: part.value,
)
@pytest.mark.both_modes
@pytest.mark.all_variants
def test_a_killed_process_of_the_leader_gives_a_new_scheduler_within_the_lease(
    build: Build, mode: str, part: Part
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease()
    before, doomed = lab.newest_run(), leader.controllees()
    leader.kill(part)
    after = lab.wait_for_run_after(before)
    if part is Part.DAEMON:
        assert after.member != leader.name, "the member whose daemon died still leads"
    lab.assert_gaps_below(HowLong.AT_ONCE.leases * lab.lease)
    lab.wait_for_one_scheduler()
    assert not set(doomed) & set(lab.controllees())
    lab.assert_no_overlap()


@pytest.mark.ci
def test_a_killed_scheduler_restarts_on_the_same_leader(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease()
    before = lab.newest_run()
    leader.kill(Part.CONTROLLEE)
    again = lab.wait_for_run_after(before)
    assert (again.member, again.term) == (before.member, before.term)
    assert lab.wait_for_one_scheduler() is leader
    lab.assert_no_overlap()


@pytest.mark.parametrize(
    ("mode", "manner"),
    [("none", "changes_uid"), ("majority", "double_forks"), ("majority", "daemonises")],
    indirect=["mode"],
)
@pytest.mark.all_variants
def test_a_scheduler_that_changes_uid_or_forks_away_dies_with_its_supervisor(
    build: Build, mode: str, manner: str
) -> None:
    lab = build(PoolSpec(mode, manner=manner))
    lab.start()
    leader = lab.wait_for_leader()
    before = lab.newest_run()
    leader.kill(Part.SUPERVISOR)
    lab.wait_for_run_after(before)
    new = lab.wait_for_one_scheduler()
    assert new is not leader
    assert not leader.controllees()
    lab.assert_no_overlap()


def test_a_daemon_without_its_supervisor_resigns_although_the_last_copy_is_slow(replicated, mode):
    pool = replicated(mode)
    lab, leader = pool.lab, pool.start_and_wait()
    before, (one, other) = lab.newest_run(), lab.peers(leader)
    with pool.frozen(one), pool.frozen(other):
        leader.kill(Part.SUPERVISOR)
        resigned = f"{leader.name} resigned from term {before.term}"
        wait_until(
            lambda: resigned in one.tail() + other.tail(), lab.spec.takeover_timeout, leader.tail
        )
    lab.wait_for_run_after(before)
    lab.assert_no_overlap()


@pytest.mark.parametrize("part", [Part.DAEMON, Part.SUPERVISOR], ids=lambda part: part.value)
@pytest.mark.parametrize("fence", ["subreaper", pytest.param("cgroup", marks=needs.CGROUP.mark)])
@pytest.mark.all_variants
def test_a_forked_scheduler_dies_with_its_member_without_pid_namespaces(
    build: Build, fence: str, part: Part, mode: str
) -> None:
    settings = (("HAD_FENCE_TREE", fence), ("HAD_ALLOW_UNFENCED", "true"))
    lab = build(PoolSpec(mode, manner="double_forks", more=settings))
    lab.start()
    leader = lab.wait_for_leader()
    before = lab.newest_run()
    leader.signal(signal.SIGKILL, part)
    assert lab.wait_for_run_after(before).member != leader.name
    lab.wait_for_one_scheduler()
    assert not leader.controllees()
    lab.assert_no_overlap()


def test_a_killed_member_comes_back_as_a_standby(build: Build, mode: str) -> None:
    """With daemon and supervisor both killed, no death notice is sent, so the lease must end."""
    lab = build(PoolSpec(mode))
    lab.start()
    old = lab.wait_for_leader()
    before = lab.newest_run()
    old.kill(Part.DAEMON, Part.SUPERVISOR)
    assert lab.wait_for_run_after(before).member != old.name
    new = lab.switch_to_long_lease()
    after = lab.newest_run()
    assert not old.controllees()
    old.start()
    assert lab.wait_for_one_scheduler() is new
    assert lab.newest_run().pid == after.pid
    lab.assert_no_overlap()


def test_a_killed_standby_does_not_move_the_scheduler(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease()
    before = lab.newest_run()
    standby = lab.peers(leader)[0]
    standby.power_off()
    assert lab.wait_for_one_scheduler(leader, lab.peers(leader)[1]) is leader
    standby.start()
    assert lab.wait_for_one_scheduler() is leader
    assert lab.newest_run().pid == before.pid
    lab.assert_no_overlap()


@pytest.mark.ci
@pytest.mark.both_modes
def test_after_all_lose_power_one_scheduler_runs_in_a_higher_term(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    lab.wait_for_leader()
    before = lab.newest_run()
    for host in lab.hosts:
        host.power_off()
    lab.start()
    lab.wait_for_run_after(before, within=lab.spec.settle_timeout + lab.spec.lease)
    lab.wait_for_one_scheduler()
    assert lab.newest_run().term > before.term
    lab.assert_no_overlap()


@pytest.mark.ci
@pytest.mark.both_modes
def test_the_other_head_node_takes_over_and_the_witness_never_leads(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode, witnesses=1))
    lab.start()
    old = lab.switch_to_long_lease()
    first, second, witness = lab.hosts
    assert old is not witness
    before = lab.newest_run()
    old.power_off()
    lab.wait_for_run_after(before)
    assert lab.wait_for_one_scheduler() is (second if old is first else first)
    assert not witness.controllees()
    lab.assert_no_overlap()


def test_mode_majority_elects_a_leader_with_two_of_three_members_but_not_with_one(
    build: Build,
) -> None:
    lab = build(PoolSpec("majority"))
    lab.start(lab[2])
    wait_until(lab[2].status, lab.spec.settle_timeout, lab[2].tail)
    with pytest.raises(AssertionError, match="did not settle"):
        lab.wait_for_leader(within=5 * lab.spec.lease)
    assert not lab.journal.runs()
    lab.start(lab[1])
    lab.wait_for_one_scheduler()
    lab.assert_no_overlap()


@pytest.mark.ci
def test_one_of_three_leads_in_mode_none(build: Build) -> None:
    lab = build(PoolSpec("none"))
    lab.start(lab[2])
    assert lab.wait_for_one_scheduler() is lab[2]
    lab.assert_no_overlap()


def test_three_killed_leaders_in_a_row_cause_no_overlap(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    lab.wait_for_leader()
    for _ in range(3):
        before = lab.newest_run()
        lab.host(before.member).signal(signal.SIGKILL, Part.DAEMON)
        lab.wait_for_run_after(before)
    lab.wait_for_one_scheduler()
    lab.assert_no_overlap()
