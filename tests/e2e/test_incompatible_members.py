"""Members whose mode, scheduler, list, name or certificate does not fit the pool."""

import json
import shutil
import time
from pathlib import Path

import pytest

from tests.e2e.host import Host, Part
from tests.e2e.judge import assert_no_overlap
from tests.e2e.lab import Build, Lab, PoolSpec
from tests.e2e.shared_steps import restart_with, start_pool_with_spare_host, wait_for_pool_warning
from tests.support.certificates import certify
from tests.support.waiting import wait_until

OTHER_CONTROLLEE: dict[str, object] = {
    "HAD_CONTROLLEE": "COLLECTOR",
    "COLLECTOR": "/bin/sleep",
    "COLLECTOR_ARGS": "60",
}
EACH_SETTING = pytest.mark.parametrize("setting", ["HAD_ARBITRATION", "HAD_CONTROLLEE"])
HELD_BACK = "no other head node can take over while"


def incompatible_settings(setting: str, mode: str) -> dict[str, object]:
    other = "none" if mode == "majority" else "majority"
    return OTHER_CONTROLLEE if setting == "HAD_CONTROLLEE" else {setting: other}


@EACH_SETTING
@pytest.mark.both_modes
def test_an_incompatible_member_takes_no_part_and_status_says_why(
    build: Build, mode: str, setting: str
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease(lease=5)
    before = lab.newest_run()
    misfit, other = lab.peers(leader)
    restart_with(lab, misfit, **incompatible_settings(setting, mode))
    for host in (leader, other):
        wait_for_pool_warning(host, misfit.name, setting)
    time.sleep(2 * lab.lease)
    assert lab.wait_for_single_run().pid == before.pid
    assert leader.cli("status").returncode == 1, "degraded"
    restart_with(lab, misfit)
    assert lab.wait_for_one_scheduler() is leader
    assert lab.newest_run().pid == before.pid
    lab.assert_no_overlap()


@EACH_SETTING
def test_in_mode_none_an_incompatible_member_blocks_a_failover_if_it_could_lead_alone(
    build: Build, setting: str
) -> None:
    """A member in mode majority cannot lead alone. A member with another scheduler can."""
    lab = build(PoolSpec("none"))
    lab.start()
    leader = lab.switch_to_long_lease(lease=5)
    before = lab.newest_run()
    misfit, other = lab.peers(leader)
    restart_with(lab, misfit, **incompatible_settings(setting, "none"))
    wait_for_pool_warning(other, misfit.name, setting)
    if setting == "HAD_CONTROLLEE":
        for host in lab.hosts:
            wait_for_pool_warning(host, HELD_BACK)
        assert f"{HELD_BACK} {misfit.name}" in leader.cli("explain").stdout
        assert (
            f"{misfit.name} is incompatible, and might become a second"
            in other.cli("explain").stdout
        )
        leader.power_off()
        time.sleep(4 * lab.lease)
        assert lab.newest_run().pid == before.pid
        restart_with(lab, misfit)
    else:
        leader.power_off()
    assert lab.wait_for_run_after(before, lab.spec.settle_timeout).member != leader.name
    lab.wait_for_single_run()
    lab.assert_no_overlap()


@pytest.mark.both_modes
def test_a_rolling_change_of_the_mode_causes_no_overlap(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.wait_for_leader()
    changed = incompatible_settings("HAD_ARBITRATION", mode)
    for host in (*reversed(lab.peers(leader)), leader):
        restart_with(lab, host, **changed)
        time.sleep(4 * lab.spec.lease)  # This is long enough for an election.
    lab.wait_for_one_scheduler()
    assert_no_overlap(lab.journal)


def test_a_member_with_an_edited_list_keeps_the_agreed_one_and_warns(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease()
    before = lab.newest_run()
    changed = lab.peers(leader)[0]
    restart_with(lab, changed, HAD_LIST=changed.name)
    wait_for_pool_warning(changed, "the pool agreed on", "`hadelect member apply`")
    assert lab.wait_for_one_scheduler() is leader
    assert lab.newest_run().pid == before.pid
    lab.assert_no_overlap()


def reset_membership(host: Host) -> None:
    done = host.cli("had", "-p", str(host.port), "--reset-membership")
    assert done.returncode == 0, done.stderr
    assert "the list of members in use is now" in done.stdout


def test_reset_membership_takes_the_new_list(build: Build) -> None:
    lab = build(PoolSpec("majority"))
    lab.start()
    lab.wait_for_leader()
    kept, dropped = lab.hosts[:2], lab.hosts[2]
    for host in lab.hosts:
        assert host.end() == 0, host.tail()
    for host in kept:
        host.configure({**lab.settings(host), "HAD_LIST": ", ".join(h.name for h in kept)})
        reset_membership(host)
    for host in kept:
        host.start()
    lab.wait_for_one_scheduler(*kept)
    answer = kept[0].cli("status", "--format", "json")
    members = [member["member"] for member in json.loads(answer.stdout)["members"]]
    assert dropped.name not in members
    lab.assert_no_overlap()


def test_a_had_that_the_pool_does_not_list_never_leads(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode, hosts=4))
    members, stranger = lab.hosts[:3], lab.hosts[3]
    listed = ", ".join(host.name for host in members)
    for host in members:
        host.configure({**lab.settings(host), "HAD_LIST": listed})
    lab.start(*members)
    leader = lab.switch_to_long_lease()
    before = lab.newest_run()
    stranger.configure({**lab.settings(stranger), "HAD_LEASE_DURATION": lab.spec.lease})
    stranger.start()
    wait_until(stranger.status, lab.spec.settle_timeout, stranger.tail)
    with pytest.raises(AssertionError, match="did not settle"):
        lab.wait_for_leader(stranger, within=4)
    assert lab.wait_for_one_scheduler(*members) is leader
    assert lab.newest_run().pid == before.pid
    assert not stranger.controllees()


def log_length(host: Host) -> int:
    return len(host.log.read_text().splitlines())


@pytest.mark.parametrize("place", [0, -1], ids=["leader", "last entry"])
@pytest.mark.both_modes
def test_a_second_had_with_a_members_name_is_refused(build: Build, mode: str, place: int) -> None:
    """In mode none, the second HAD may lead until it is stopped, like a member that is cut off."""
    lab, members, double = start_pool_with_spare_host(build, mode, lease=5)
    before = lab.newest_run()
    name = members[place].name
    double.start("--member", name)
    refusal = f"two HADs run under the name {name}"
    said = members[1].log
    wait_until(
        lambda: refusal in said.read_text(), lab.spec.settle_timeout, lambda: f"no word in {said}"
    )
    written = {host: log_length(host) for host in lab.hosts}
    seconds = 3 * lab.lease
    time.sleep(seconds)
    for host, before_that in written.items():
        assert log_length(host) - before_that < 10 * seconds, host.tail()
    asked = members[1]
    wait_until(
        lambda: refusal in str(asked.status()),
        lab.spec.settle_timeout,
        lambda: "status is silent on it",
    )
    if mode == "majority":
        assert not double.controllees()
        assert lab.newest_run().pid == before.pid
    double.power_off()
    lab.wait_for_one_scheduler(*members)
    if mode == "majority":
        assert lab.newest_run().pid == before.pid
        lab.assert_no_overlap()


def start_pool_with_twin_witness(build: Build) -> Lab:
    """Start two head nodes, a witness, and a twin: a fourth host under the witness's name."""
    lab = build(PoolSpec("majority", hosts=4))
    first, second, witness, twin = lab.hosts
    lists = {"HAD_LIST": f"{first.name}, {second.name}", "HAD_WITNESS_LIST": witness.name}
    for host in lab.hosts:
        host.configure({**lab.settings(host), **lists})
    lab.start(first, second, witness)
    lab.switch_to_long_lease(first, second, witness, lease=3)
    twin.start("--member", witness.name)
    chosen = "only the vote of machine"
    wait_until(lambda: chosen in first.tail() + second.tail(), lab.spec.settle_timeout, first.tail)
    assert first.cli("status").returncode == 1
    return lab


def test_a_split_between_twins_makes_no_second_majority(build: Build) -> None:
    """The standby reaches the real witness, and the old leader reaches only the twin."""
    lab = start_pool_with_twin_witness(build)
    first, second, witness, twin = lab.hosts
    leader = lab.wait_for_leader(first, second, witness)
    standby, before = second if leader is first else first, lab.newest_run()
    time.sleep(16)  # The twin has an empty disk, so it may vote only after LONGEST_LEASE_MS.
    for one, other in ((leader, standby), (leader, witness), (standby, twin)):
        lab.net.part(one.number, other.number)
    after = lab.wait_for_run_after(before)
    leader.kill(Part.DAEMON)
    time.sleep(4 * lab.lease)
    assert (after.member, lab.wait_for_single_run().pid) == (standby.name, after.pid)
    lab.assert_no_overlap()


def test_the_twins_vote_counts_once_the_real_witness_stays_off(build: Build) -> None:
    lab = start_pool_with_twin_witness(build)
    first, second, witness, _ = lab.hosts
    witness.power_off()
    wait_until(
        lambda: first.cli("status").returncode == 0, lab.spec.settle_timeout + 60, first.tail
    )
    leader, before = lab.wait_for_leader(first, second), lab.newest_run()
    leader.power_off()
    assert lab.wait_for_run_after(before).member != leader.name
    lab.assert_no_overlap()


def tls_of(host: Host, authority: Path) -> dict[str, object]:
    authority.mkdir(exist_ok=True)
    tls = certify(authority, f"IP:{host.address}")
    return {"HAD_TLS_CERT": tls.cert, "HAD_TLS_KEY": tls.key, "HAD_TLS_CA": tls.ca}


@pytest.mark.parametrize(
    ("pools", "newcomers"),
    [("ours", "theirs"), ("ours", ""), ("", "theirs")],
    ids=["another authority", "no TLS", "only it has TLS"],
)
def test_a_new_member_that_cannot_verify_the_pool_does_not_lead(
    build: Build, tmp_path: Path, pools: str, newcomers: str
) -> None:
    lab = build(PoolSpec("none"))
    first, second, newcomer = lab.hosts
    for host in lab.hosts:
        authority = newcomers if host is newcomer else pools
        tls = tls_of(host, tmp_path / authority) if authority else {}
        host.configure({**lab.settings(host), **tls, "HAD_ALLOW_INSECURE": str(not tls)})
    lab.start(first, second)
    leader = lab.switch_to_long_lease(first, second, lease=3)
    before = lab.newest_run()
    newcomer.start()
    advice = "hadelect init --force --from"
    wait_until(lambda: advice in str(newcomer.status()), lab.spec.settle_timeout, newcomer.tail)
    time.sleep(20)  # A member that hears nobody would have started a scheduler by now.
    assert lab.wait_for_single_run().pid == before.pid
    leader.power_off()
    assert lab.wait_for_run_after(before).member != newcomer.name
    assert not newcomer.controllees()


def test_a_second_had_with_the_name_of_a_cut_off_leader_causes_no_overlap(build: Build) -> None:
    lab, members, double = start_pool_with_spare_host(build, "majority", lease=1)
    double.start("--member", members[0].name)
    for _ in range(3):
        lab.net.cut(members[0].number)
        time.sleep(1.5 * lab.spec.lease)
        lab.net.mend(members[0].number)
        time.sleep(1.5 * lab.spec.lease)
    double.power_off()
    lab.wait_for_one_scheduler(*members)
    lab.assert_no_overlap()


def test_a_clone_of_the_leader_starts_no_scheduler_when_a_standby_loses_the_leader(
    build: Build,
) -> None:
    """That standby reaches the clone, but the third member reports that the leader is alive."""
    lab, members, double = start_pool_with_spare_host(build, "majority", lease=3)
    before = lab.newest_run()
    state = double.home / "state"
    state.mkdir(mode=0o700)
    shutil.copy(members[0].home / "state" / "election.record", state)
    double.start("--member", members[0].name)
    lab.net.part(members[0].number, members[1].number)
    time.sleep(8 * lab.lease)
    assert not double.controllees()
    double.power_off()
    lab.net.join(members[0].number, members[1].number)
    lab.wait_for_one_scheduler(*members)
    assert lab.newest_run().pid == before.pid
    lab.assert_no_overlap()
