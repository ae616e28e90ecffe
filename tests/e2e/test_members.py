"""The members of a running pool change: the scheduler goes on, and all agree on one list."""

import random
import shutil
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from typing import Any

import grpc
import pytest

from hadelect.pb.control_pb2 import ChangeMembersRequest, CommandReply, StatusRequest
from hadelect.pb.control_pb2_grpc import ControlStub
from tests.e2e.host import Host
from tests.e2e.lab import Build, Lab, PoolSpec
from tests.e2e.replicas import Replicas, replication_settings
from tests.e2e.time_limits import HowLong
from tests.support.waiting import wait_until

ENOUGH = 20  # After this many jobs, a member that still gets copies would have some of them.


def configure_members(lab: Lab, host: Host, *members: Host, **more: object) -> None:
    names = ", ".join(member.name for member in members)
    host.configure({**lab.settings(host), "HAD_LIST": names, **more})


def member(host: Host, *words: str, code: int = 0) -> str:
    """Run `hadelect member WORDS`, assert its exit code, and return its output."""
    done = host.cli("member", *words, within=90)
    assert done.returncode == code, done.stdout + done.stderr + host.tail()
    return done.stdout + done.stderr


def wait_for_member_list_text(host: Host, words: str) -> None:
    """Repeat `member list` until it prints `words`, because a busy member may answer late."""
    wait_until(
        lambda: words in member(host, "list", code=1), 60, lambda: f"it does not say {words}"
    )


def agreed(host: Host) -> dict[str, Any]:
    """Return the agreed configuration, as this member knows it."""
    return (host.status() or {}).get("agreed") or {}


def wait_for_agreement(lab: Lab, *members: Host, expected: Sequence[Host] = ()) -> None:
    """Wait until the hosts agree on the list `expected`. The default is the hosts themselves."""
    wanted = {host.name for host in expected or members}

    def same() -> bool:
        known = [agreed(host) for host in members]
        if not all(known) or any(each["changing"] for each in known):
            return False
        numbers = {(each["term"], each["number"]) for each in known}
        return len(numbers) == 1 and all(set(each["now"]["members"]) == wanted for each in known)

    wait_until(
        same, lab.spec.settle_timeout, lambda: f"they know {[agreed(host) for host in members]}"
    )


def start_pool(
    build: Build, among: int, hosts: int, mode: str = "majority"
) -> tuple[Lab, list[Host]]:
    """Start the first `among` hosts as a pool with a long lease, and clear the journal."""
    lab = build(PoolSpec(mode, hosts=hosts))
    members = lab.hosts[:among]
    for host in members:
        configure_members(lab, host, *members)
    lab.start(*members)
    lab.switch_to_long_lease(*members)
    lab.journal.clear()
    return lab, members


def log_length(host: Host) -> int:
    return len(host.log.read_text().splitlines())


def scheduler_starts(lab: Lab) -> int:
    return len({run.pid for run in lab.journal.runs()})


def test_a_pool_grows_and_shrinks_under_its_scheduler(build: Build, mode: str) -> None:
    lab, members = start_pool(build, among=1, hosts=4, mode=mode)
    first = members[0]
    for new in lab.hosts[1:]:
        members.append(new)
        configure_members(lab, new, *members)
        new.start()
        wait_until(new.status, 60, new.tail)
        said = member(first, "add", new.name, "--reason", "more of them")
        assert f"write this on {first.name}" in said, "no advice to correct the file"
    wait_for_agreement(lab, *lab.hosts)
    gone = members.pop(1)
    member(members[-1], "remove", gone.name)
    wait_for_agreement(lab, *members)
    assert lab.wait_for_leader(*members) is first
    assert scheduler_starts(lab) == 1, lab.failure_report()
    lab.assert_no_overlap()


def test_a_leader_that_is_removed_hands_over_first(build: Build) -> None:
    lab, _ = start_pool(build, among=3, hosts=3)
    leader = lab.wait_for_leader()
    rest = lab.peers(leader)
    member(leader, "remove", leader.name, "--reason", "its machine is sold")
    wait_for_agreement(lab, *rest)
    assert lab.wait_for_leader(*rest) in rest
    assert scheduler_starts(lab) == 2, lab.failure_report()
    lab.assert_gaps_below(HowLong.STOP.seconds)
    assert not leader.controllees()
    assert "its machine is sold" in rest[0].cli("history").stdout
    told = leader.cli("status").stdout
    assert f"{leader.name} is not a member of this pool" in told
    assert "the pool survives no failures" in told, "the removed vote still counts"
    written = {host: log_length(host) for host in lab.hosts}
    time.sleep(2)
    for host, before in written.items():
        assert log_length(host) < before + 10, "the removed member floods the log"
    lab.assert_no_overlap()


def test_a_dead_member_is_replaced_under_another_name(build: Build) -> None:
    """The new member's vote keeps the leader in place when a further member dies."""
    lab, members = start_pool(build, among=3, hosts=4)
    leader, new = lab.wait_for_leader(*members), lab.hosts[3]
    dead, other = [host for host in members if host is not leader]
    dead.power_off()
    now = [leader, other, new]
    configure_members(lab, new, *now)
    new.start()
    wait_until(new.status, 60, new.tail)
    member(other, "replace", dead.name, new.name, "--reason", "its board has burnt")
    wait_for_agreement(lab, *now)
    assert lab.wait_for_leader(*now) is leader
    other.power_off()
    time.sleep(1.5 * lab.lease)
    assert lab.wait_for_leader(leader, new) is leader
    assert scheduler_starts(lab) == 1, lab.failure_report()
    lab.assert_no_overlap()


def test_a_standby_that_is_reset_to_itself_finds_its_pool(build: Build) -> None:
    """The standby's list names only itself, but it listens for a leader before it would lead."""
    lab, members = start_pool(build, among=3, hosts=3)
    leader = lab.wait_for_leader()
    standby = lab.peers(leader)[-1]
    assert standby.end() == 0, standby.tail()
    configure_members(lab, standby, standby)
    done = standby.cli("had", "-p", str(standby.port), "--reset-membership")
    assert done.returncode == 0, done.stderr
    time.sleep(1.1 * lab.lease)  # The standby's promise to the leader runs out.
    standby.start()
    wait_for_agreement(lab, *members)
    assert lab.wait_for_leader() is leader
    assert scheduler_starts(lab) == 1, lab.failure_report()
    lab.assert_no_overlap()


def test_a_machine_that_was_started_as_a_witness_is_not_fit(build: Build) -> None:
    """The machine has no scheduler to run, even if the pool lists it as a head node."""
    lab, members = start_pool(build, among=2, hosts=3)
    leader, new = lab.wait_for_leader(*members), lab.hosts[2]
    configure_members(lab, new, *members, HAD_WITNESS_LIST=new.name)
    new.start()
    wait_until(
        lambda: (reply := request_members(leader, *members, new)) and reply.ok,
        lab.spec.settle_timeout,
        lab.failure_report,
    )

    def refused() -> bool:
        answer = leader.cli("handover", "--to", new.name, "--dry-run")
        return "it was started as a witness" in answer.stdout + answer.stderr

    wait_until(refused, lab.spec.settle_timeout, lab.failure_report)
    assert scheduler_starts(lab) == 1, lab.failure_report()


def test_a_member_restored_from_before_the_pool_grew_rejoins_as_a_standby(build: Build) -> None:
    """The member's hadelect.conf and its restored record both list no other member."""
    lab, (first,) = start_pool(build, among=1, hosts=3)
    members, state, backup = list(lab.hosts), first.home / "state", first.home / "backup"
    subprocess.run(["cp", "-a", state, backup], check=True)
    for new in members[1:]:
        configure_members(lab, new, *members)
        new.start()
        wait_until(new.status, 60, new.tail)
        member(first, "add", new.name)
    wait_for_agreement(lab, *members)
    first.power_off()
    leader = lab.wait_for_leader(*members[1:])
    shutil.rmtree(state)
    shutil.move(backup, state)
    first.start()
    wait_for_agreement(lab, *members)
    assert lab.wait_for_leader() is leader
    lab.assert_no_overlap()


@pytest.mark.both_modes
def test_hosts_that_were_added_only_in_the_files_give_way_to_the_old_member(
    build: Build, mode: str
) -> None:
    """The only member is off while the new hosts start with the longer list."""
    lab, (first,) = start_pool(build, among=1, hosts=3, mode=mode)
    first.end()
    lab.assert_no_overlap()
    lab.journal.clear()  # The new hosts do not know the old member's term, and begin below it.
    for host in lab.hosts:
        configure_members(lab, host, *lab.hosts)
    lab.start(*lab.hosts[1:])
    lab.wait_for_leader(*lab.hosts[1:])
    first.start()
    assert lab.wait_for_leader(first) is first
    out = f"{lab.hosts[2].name} is not a member of this pool"
    wait_until(
        lambda: out in lab.hosts[2].cli("status").stdout,
        lab.spec.settle_timeout,
        lab.failure_report,
    )
    lab.assert_no_overlap()


def test_one_scheduler_is_left_after_two_sides_of_a_split_have_removed_each_other(
    build: Build,
) -> None:
    lab, (one, other) = start_pool(build, among=2, hosts=2, mode="none")
    lab.net.cut(other.number)

    def both() -> bool:
        return {run.member for run in lab.journal.running()} == {one.name, other.name}

    wait_until(both, lab.spec.settle_timeout, lambda: "one side has no leader")
    member(one, "remove", other.name, "--reason", "it is gone")
    member(other, "remove", one.name, "--reason", "it is gone")
    lab.net.mend(other.number)
    wait_until(lambda: len(lab.journal.running()) == 1, 30, lab.failure_report)


def test_a_removed_member_that_cannot_reach_the_leader_learns_it_from_the_others(
    build: Build,
) -> None:
    """In mode none, that member would otherwise become a second leader."""
    lab = build(PoolSpec("none", hosts=3))
    lab.start()
    leader = lab.wait_for_leader()
    gone = next(host for host in lab.hosts if host is not leader)
    lab.net.part(leader.number, gone.number)

    def unheard() -> bool:
        told = leader.status() or {"members": []}
        return any(
            peer["member"] == gone.name and not peer["reachable"] for peer in told["members"]
        )

    wait_until(unheard, lab.spec.settle_timeout, lambda: "the leader still hears it")
    member(leader, "remove", gone.name, "--reason", "its network is bad")
    wait_until(
        lambda: gone.name not in agreed(gone)["now"]["members"], lab.spec.settle_timeout, gone.tail
    )
    assert scheduler_starts(lab) == 1, lab.failure_report()


def test_a_witness_added_to_two_running_members_makes_a_failover_possible(build: Build) -> None:
    lab, members = start_pool(build, among=2, hosts=3)
    witness = lab.hosts[2]
    leader, before = lab.wait_for_leader(*members), lab.newest_run()
    configure_members(lab, witness, *members, HAD_WITNESS_LIST=witness.name)
    witness.start()
    wait_until(witness.status, 60, witness.tail)
    said = member(leader, "add", witness.name, "--witness")
    assert "failures that the pool survives: 1" in said
    assert lab.wait_for_leader() is leader
    assert lab.newest_run().pid == before.pid
    leader.power_off()
    survivor = next(host for host in members if host is not leader)
    assert lab.wait_for_run_after(before).member == survivor.name
    assert not witness.controllees()
    lab.assert_no_overlap()


def test_a_machine_that_is_off_is_added_by_force_only(build: Build) -> None:
    lab, members = start_pool(build, among=3, hosts=4)
    off = lab.hosts[3]
    leader = lab.wait_for_leader(*members)
    assert f"no answer from {off.name}" in member(leader, "add", off.name, code=1)
    wait_for_agreement(lab, *members)
    member(leader, "add", off.name, "--force")
    wait_for_agreement(lab, *members, expected=lab.hosts)
    assert lab.wait_for_leader(*members) is leader
    assert scheduler_starts(lab) == 1, lab.failure_report()
    lab.assert_no_overlap()


def test_an_added_member_gets_copies_and_a_removed_one_gets_no_more(
    replicated: Callable[..., Replicas],
) -> None:
    """The old members' hadelect.conf never lists the new member."""
    pool = replicated("majority")
    lab = pool.lab
    *old, new = lab.hosts
    for host in old:
        configure_members(
            lab,
            host,
            *old,
            **{**pool.settings(host), **replication_settings(old, pool.state(host))},
        )
    pool.start_all(*old)
    lab.switch_to_long_lease(*old)
    leader = pool.wait_for_current_copies(*old)
    pool.wait_for_more_jobs()
    configure_members(lab, new, *lab.hosts, **pool.settings(new))
    pool.start_all(new)
    wait_until(new.status, 60, new.tail)
    member(leader, "add", new.name)
    assert pool.wait_for_current_copies() is leader
    pool.kill(old[1])
    # This daemon's hadelect.conf lacks the new member, so it must learn the list from HAD.
    pool.start(old[1])
    assert pool.wait_for_current_copies() is leader
    answer = new.cli("handover", "--to", new.name, "--reason", "it is the faster machine")
    assert answer.returncode == 0, answer.stderr
    assert pool.wait_for_current_copies() is new
    pool.assert_lost_nothing()
    member(new, "remove", leader.name)
    wait_until(
        lambda: not pool.listed(leader)["peers"], lab.spec.settle_timeout, lambda: "it has peers"
    )
    pool.wait_for_more_jobs()
    copied = pool.jobs(leader)
    pool.wait_for_more_jobs(ENOUGH)
    assert pool.jobs(leader) == copied, "a removed member gets copies"
    assert pool.wait_for_current_copies(*lab.peers(leader)) is new
    lab.assert_no_overlap()


def test_a_member_with_an_empty_disk_and_an_outdated_file_rejoins_by_itself(build: Build) -> None:
    lab, members = start_pool(build, among=2, hosts=3)
    first, second, third = lab.hosts
    leader = lab.wait_for_leader(*members)
    # The new member's file lists the members in another order.
    configure_members(lab, third, third, second, first, HAD_LEASE_DURATION=9)
    third.start()
    wait_until(third.status, 60, third.tail)
    member(leader, "add", third.name)
    wait_for_agreement(lab, *lab.hosts)
    wait_for_member_list_text(leader, "another order")
    # The leader needs the new member's vote while the wiped one is mute.
    wait_until(lambda: "not yet" not in member(leader, "list", code=1), 60, lab.failure_report)
    standby = next(host for host in lab.hosts[:2] if host is not leader)
    standby.power_off()
    shutil.rmtree(standby.home / "state")
    standby.start()
    lab.wait_for_leader()
    wait_for_agreement(lab, *lab.hosts)
    assert scheduler_starts(lab) == 1, lab.failure_report()
    lab.assert_no_overlap()


def test_a_member_with_a_mistyped_list_takes_the_majoritys_list_at_the_first_start(
    build: Build,
) -> None:
    lab = build(PoolSpec("majority"))
    *right, mistaken = lab.hosts
    configure_members(lab, mistaken, mistaken, right[0])
    lab.start()
    leader = lab.switch_to_long_lease(*right)
    lab.journal.clear()
    wait_for_agreement(lab, *lab.hosts)
    assert lab.wait_for_leader() is leader
    wait_for_member_list_text(mistaken, f"lacks {right[1].name}")
    assert scheduler_starts(lab) == 1, lab.failure_report()
    lab.assert_no_overlap()


def test_one_reload_changes_the_lease_of_all(build: Build) -> None:
    lab, members = start_pool(build, among=3, hosts=3)
    leader = lab.wait_for_leader()
    standby = lab.peers(leader)[0]
    for lease in (6, 14):
        configure_members(lab, standby, *members, HAD_LEASE_DURATION=lease)
        done = standby.cli("reload")
        assert done.returncode == 0, done.stderr

        def taken(wanted: float = lease) -> bool:
            return all(agreed(host)["now"]["lease_seconds"] == wanted for host in members)

        wait_until(taken, lab.spec.settle_timeout, lambda: f"{[agreed(host) for host in members]}")
    wait_for_member_list_text(leader, "HAD_LEASE_DURATION = 10")
    assert lab.wait_for_leader() is leader
    assert scheduler_starts(lab) == 1, lab.failure_report()
    lab.assert_no_overlap()


# --- Faults during a change ---


def request_members(asked: Host, *members: Host) -> CommandReply | None:
    """Send the request of `hadelect member` directly. Return None if there is no answer."""
    path = asked.home / "state" / "control.sock"
    with grpc.insecure_channel(f"unix:{path}", [("grpc.default_authority", "localhost")]) as link:
        stub = ControlStub(link)
        try:
            now = stub.Status(StatusRequest(), timeout=20).agreed
            request = ChangeMembersRequest(
                members=[host.name for host in members],
                seen_term=now.term,
                seen_number=now.number,
                reason="a change that is disturbed",
            )
            reply: CommandReply = stub.ChangeMembers(request, timeout=60)
        except grpc.RpcError:
            return None
        return reply


@pytest.mark.parametrize("seed", range(3))
def test_all_agree_on_one_list_after_a_member_is_killed_during_a_change(
    build: Build, seed: int
) -> None:
    dice = random.Random(seed)
    lab, three = start_pool(build, among=3, hosts=4)
    configure_members(lab, lab.hosts[3], *lab.hosts)
    lab.hosts[3].start()
    for _ in range(4):
        is_large = len(agreed(lab.wait_for_leader(*three))["now"]["members"]) == 4
        wanted = three if is_large else lab.hosts
        asked, victim = dice.sample(three, 2)
        change = threading.Thread(target=request_members, args=(asked, *wanted))
        change.start()
        time.sleep(dice.uniform(0, 0.1))
        victim.power_off()
        victim.start()
        change.join()
        now = agreed(lab.wait_for_leader(*three))["now"]["members"]
        wait_for_agreement(lab, *three, expected=[lab.host(name) for name in now])
    lab.assert_no_overlap()


def test_member_force_lets_the_survivor_lead_once_the_majority_is_silent(build: Build) -> None:
    """A lost member that returns waits until it is added again."""
    lab, _ = start_pool(build, among=3, hosts=3)
    leader = lab.wait_for_leader()
    survivor, other = lab.peers(leader)
    before = lab.newest_run()
    lost = [word for host in (leader, other) for word in ("--lost", host.name)]
    words = ("force", "--reason", "the rack has burnt", *lost)
    assert "leads: use `hadelect member remove`" in member(survivor, *words, code=1)
    leader.power_off()
    other.power_off()
    said = member(survivor, *words, code=1)
    assert "leads" in said or "a lost member may still lead" in said

    def forced() -> bool:
        return survivor.cli("member", *words).returncode == 0

    wait_until(
        forced, lab.spec.settle_timeout + HowLong.SILENCE.seconds, lambda: member(survivor, *words)
    )
    assert lab.wait_for_run_after(before, within=lab.spec.settle_timeout).member == survivor.name
    other.start()  # This member still stores the old list of three members.
    wait_until(lambda: len(agreed(other).get("now", {}).get("members", [])) == 1, 60, other.tail)
    member(survivor, "add", other.name)
    assert lab.wait_for_leader(survivor, other) is survivor
    assert scheduler_starts(lab) == 2, lab.failure_report()
    lab.assert_no_overlap()
