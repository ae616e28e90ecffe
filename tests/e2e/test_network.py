"""Links fail. Only mode none may then run two schedulers, one on each side of a partition."""

import time
from pathlib import Path

import pytest

from tests.e2e.host import Host
from tests.e2e.judge import assert_terms_rise
from tests.e2e.lab import Build, Lab, PoolSpec
from tests.support.waiting import wait_until


def assert_no_overlap_in_mode_majority(lab: Lab) -> None:
    """In mode none, each side of a partition may run a scheduler."""
    if lab.spec.mode == "majority":
        lab.assert_no_overlap()


def wait_for_no_scheduler_on(lab: Lab, host: Host) -> None:
    wait_until(
        lambda: not host.controllees(),
        lab.spec.settle_timeout,
        lambda: f"{host} still runs its scheduler",
    )


@pytest.mark.ci
@pytest.mark.both_modes
def test_a_cut_off_leader_is_replaced_and_one_scheduler_runs_after_the_repair(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    old = lab.switch_to_long_lease()
    before = lab.newest_run()
    lab.net.cut(old.number)
    after = lab.wait_for_run_after(before)
    assert after.member != old.name
    if mode == "majority":
        wait_for_no_scheduler_on(lab, old)
        new = lab.switch_to_long_lease(*lab.peers(old))
        lab.net.mend(old.number)
        assert lab.wait_for_one_scheduler() is new, "the old leader leads again"
    else:
        lab.wait_for_leader(*lab.peers(old))
        wait_until(
            old.controllees,
            lab.spec.settle_timeout,
            lambda: "the cut-off leader runs no scheduler",
        )
        lab.net.mend(old.number)
        lab.wait_for_one_scheduler()
    assert_no_overlap_in_mode_majority(lab)


@pytest.mark.both_modes
def test_a_cut_off_leader_is_replaced_without_overlap_at_default_timing(build: Build) -> None:
    lab = build(PoolSpec("majority", preset=""))
    lab.start()
    old = lab.wait_for_leader()
    before = lab.newest_run()
    lab.net.cut(old.number)
    assert lab.wait_for_run_after(before).member != old.name
    lab.net.mend(old.number)
    lab.wait_for_one_scheduler()
    lab.assert_no_overlap()


def test_a_cut_of_half_a_lease_does_not_move_the_scheduler(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease(lease=15)
    before = lab.newest_run()
    lab.net.cut(leader.number)
    time.sleep(lab.lease / 2)
    lab.net.mend(leader.number)
    assert lab.wait_for_one_scheduler() is leader
    assert lab.newest_run().pid == before.pid
    lab.assert_no_overlap()


@pytest.mark.both_modes
def test_the_leader_stays_while_a_standby_is_cut_off(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease(lease=5)
    before = lab.newest_run()
    alone = lab.peers(leader)[-1]
    lab.net.cut(alone.number)
    time.sleep(3 * lab.lease)
    majority = [host for host in lab.hosts if host is not alone]
    assert lab.wait_for_leader(*majority) is leader
    lab.net.mend(alone.number)
    if mode == "majority" or leader.number < alone.number:
        assert lab.wait_for_one_scheduler() is leader
        assert lab.wait_for_single_run().pid == before.pid
    else:  # Both members were leaders, and the one with the higher priority stays.
        assert lab.wait_for_one_scheduler() is alone
    assert_no_overlap_in_mode_majority(lab)


def test_after_a_split_the_leader_with_the_higher_priority_keeps_its_scheduler(
    build: Build,
) -> None:
    lab = build(PoolSpec("none"))
    lab.start()
    old = lab.switch_to_long_lease(lease=5)
    low = lab.peers(old)[-1]
    lab.net.cut(low.number)
    high = min(old, low, key=lambda host: host.number)

    def both() -> dict[str, int] | None:
        writing = {run.member: run.pid for run in lab.journal.running()}
        return writing if writing.keys() == {old.name, low.name} else None

    kept = wait_until(both, lab.spec.settle_timeout, lambda: f"{low} does not lead its side")[
        high.name
    ]
    lab.net.mend(low.number)
    assert lab.wait_for_one_scheduler() is high
    assert lab.wait_for_single_run().pid == kept


@pytest.mark.both_modes
def test_the_scheduler_stays_if_two_members_reach_only_the_third(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    lab.switch_to_long_lease(lease=5)
    before = lab.newest_run()
    lab.net.part(1, 3)
    time.sleep(3 * lab.lease)
    assert lab.wait_for_single_run().pid == before.pid
    lab.net.join(1, 3)
    lab.wait_for_one_scheduler()
    lab.assert_no_overlap()


@pytest.mark.both_modes
def test_members_that_reach_only_the_third_from_the_start_elect_one_leader(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    lab.net.part(1, 3)
    lab.start()
    lab.wait_for_single_run()
    time.sleep(2 * lab.spec.lease)
    lab.wait_for_single_run()
    lab.net.join(1, 3)
    lab.wait_for_one_scheduler()
    assert_no_overlap_in_mode_majority(lab)


@pytest.mark.both_modes
def test_the_scheduler_stays_if_the_leaders_packets_to_one_standby_are_lost(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease(lease=5)
    before, deaf = lab.newest_run(), lab.peers(leader)[0]
    lab.net.block(leader.number, deaf.number)
    time.sleep(3 * lab.lease)
    assert lab.wait_for_single_run().pid == before.pid
    lab.net.unblock(leader.number, deaf.number)
    lab.wait_for_one_scheduler()
    lab.assert_no_overlap()


@pytest.mark.ci
@pytest.mark.both_modes
def test_with_all_links_cut_no_member_leads_in_mode_majority_and_all_do_in_mode_none(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    lab.wait_for_leader()
    for host in lab.hosts:
        lab.net.cut(host.number)
    wanted = 0 if mode == "majority" else 3
    wait_until(
        lambda: len(lab.controllees()) == wanted,
        lab.spec.settle_timeout,
        lambda: f"{len(lab.controllees())} schedulers, not {wanted}",
    )
    for host in lab.hosts:
        lab.net.mend(host.number)
    lab.wait_for_one_scheduler()
    assert_no_overlap_in_mode_majority(lab)


@pytest.mark.both_modes
def test_a_returning_primary_leads_again_without_overlap(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode, more=(("HAD_USE_PRIMARY", "true"),)))
    lab.start()
    primary = lab[0]
    if lab.wait_for_leader() is not primary:  # The primary may have started last.
        wait_until(
            lambda: lab.newest_run().member == primary.name,
            lab.spec.settle_timeout,
            lambda: "not the primary",
        )
    before = lab.newest_run()
    primary.power_off()
    assert lab.wait_for_run_after(before).member != primary.name
    lab.switch_to_long_lease()
    primary.start()
    wait_until(
        lambda: [run.member for run in lab.journal.running()] == [primary.name],
        lab.spec.settle_timeout,
        lambda: "the primary does not return",
    )
    assert lab.wait_for_one_scheduler() is primary
    lab.assert_no_overlap()


def test_a_primary_returns_only_when_it_is_ready(build: Build, tmp_path: Path) -> None:
    """NEGOTIATOR_READY fails for a while after the primary's boot."""
    ready = tmp_path / "ready"
    ready.touch()
    asks = ("NEGOTIATOR_READY", f"/usr/bin/test -e {ready}")
    lab = build(PoolSpec("majority", more=(("HAD_USE_PRIMARY", "true"), asks)))
    lab.start()
    primary = lab[0]
    wait_until(lambda: lab.wait_for_leader() is primary, 60, lab.failure_report)
    before = lab.newest_run()
    ready.unlink()
    primary.power_off()
    other = lab.wait_for_run_after(before)
    primary.start()

    def waits() -> bool:
        return f"{primary.name} is not ready yet" in lab[1].cli("status").stdout

    wait_until(waits, lab.spec.settle_timeout, lab.failure_report)
    assert lab.newest_run().pid == other.pid
    ready.touch()
    wait_until(lambda: lab.newest_run().member == primary.name, 60, lab.failure_report)
    lab.assert_no_overlap()


def test_without_a_primary_a_returning_leader_stays_a_standby(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    first = lab.wait_for_leader()
    before = lab.newest_run()
    first.power_off()
    lab.wait_for_run_after(before)
    new = lab.switch_to_long_lease()
    first.start()
    assert lab.wait_for_one_scheduler() is new
    lab.assert_no_overlap()
    assert_terms_rise(lab.journal)
