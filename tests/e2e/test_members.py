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
from tests.e2e.faults import HowLong, proves
from tests.e2e.host import Host
from tests.e2e.lab import Build, Lab, Pool
from tests.e2e.replicas import Replicas, replicating
from tests.waiting import wait_until

ENOUGH = 20  # Jobs: a copy would have had some of them.


def lists(lab: Lab, host: Host, *members: Host, **more: object) -> None:
    """Write a file with these members."""
    names = ", ".join(member.name for member in members)
    host.configure({**lab.settings(host), "HAD_LIST": names, **more})


def member(host: Host, *words: str, code: int = 0) -> str:
    """`hadelect member WORDS`, typed on this host: what it printed."""
    done = host.cli("member", *words, within=90)
    assert done.returncode == code, done.stdout + done.stderr + host.tail()
    return done.stdout + done.stderr


def says(host: Host, words: str) -> None:
    """Wait until `member list` says this of a file: a busy member may not answer at once."""
    wait_until(
        lambda: words in member(host, "list", code=1), 60, lambda: f"it does not say {words}"
    )


def agreed(host: Host) -> dict[str, Any]:
    """The agreed configuration, as this member knows it."""
    return (host.status() or {}).get("agreed") or {}


def agree_on(lab: Lab, *members: Host, expected: Sequence[Host] = ()) -> None:
    """Wait until these hosts know that they (or `expected`) are the members, and no change is under
    way.
    """
    wanted = {host.name for host in expected or members}

    def same() -> bool:
        known = [agreed(host) for host in members]
        if not all(known) or any(each["changing"] for each in known):
            return False
        numbers = {(each["term"], each["number"]) for each in known}
        return len(numbers) == 1 and all(set(each["now"]["members"]) == wanted for each in known)

    wait_until(same, lab.pool.bound, lambda: f"they know {[agreed(host) for host in members]}")


def begun(build: Build, among: int, hosts: int, mode: str = "majority") -> tuple[Lab, list[Host]]:
    """A pool of the first so many hosts, with a lease that no busy machine ends. Its journal begins
    now.
    """
    lab = build(Pool(mode, hosts=hosts))
    members = lab.hosts[:among]
    for host in members:
        lists(lab, host, *members)
    lab.start(*members)
    lab.calm(*members)
    lab.journal.forget()
    return lab, members


def lines(host: Host) -> int:
    return len(host.log.read_text().splitlines())


def lives(lab: Lab) -> int:
    return len({run.pid for run in lab.journal.runs()})


@proves("members_changed")
def test_a_pool_grows_and_shrinks_under_its_scheduler(build: Build, mode: str) -> None:
    """From one member to four and back to three, one at a time: the same scheduler all the time."""
    lab, members = begun(build, among=1, hosts=4, mode=mode)
    first = members[0]
    for new in lab.hosts[1:]:
        members.append(new)
        lists(lab, new, *members)
        new.start()
        wait_until(new.status, 60, new.tail)
        said = member(first, "add", new.name, "--reason", "more of them")
        assert f"write this on {first.name}" in said, "its file is to be corrected"
    agree_on(lab, *lab.hosts)
    gone = members.pop(1)
    member(members[-1], "remove", gone.name)
    agree_on(lab, *members)
    assert lab.settled(*members) is first
    assert lives(lab) == 1, lab.story()
    lab.never_two()


@proves("members_changed", mode="majority")
def test_a_leader_that_is_removed_hands_over_first(build: Build) -> None:
    """One planned move, and the member that is out runs nothing."""
    lab, _ = begun(build, among=3, hosts=3)
    leader = lab.settled()
    rest = lab.peers(leader)
    member(leader, "remove", leader.name, "--reason", "its machine is sold")
    agree_on(lab, *rest)
    assert lab.settled(*rest) in rest
    assert lives(lab) == 2, lab.story()
    lab.never_none_for(HowLong.STOP.seconds)
    assert not leader.controllees()
    assert "its machine is sold" in rest[0].cli("history").stdout
    told = leader.cli("status").stdout
    assert f"{leader.name} is not a member of this pool" in told
    assert "the pool survives no failures" in told, "its own vote counts no more"
    written = {host: lines(host) for host in lab.hosts}
    time.sleep(2)
    for host, before in written.items():
        assert lines(host) < before + 10, "it is told once that one runs on that is no member"
    lab.never_two()


@proves("members_changed", mode="majority")
def test_a_dead_member_is_replaced_under_another_name(build: Build) -> None:
    """In one change, and the new one's vote counts: it keeps the leader when another one dies."""
    lab, members = begun(build, among=3, hosts=4)
    leader, new = lab.settled(*members), lab.hosts[3]
    dead, other = [host for host in members if host is not leader]
    dead.power_off()
    now = [leader, other, new]
    lists(lab, new, *now)
    new.start()
    wait_until(new.status, 60, new.tail)
    member(other, "replace", dead.name, new.name, "--reason", "its board has burnt")
    agree_on(lab, *now)
    assert lab.settled(*now) is leader
    other.power_off()
    time.sleep(1.5 * lab.lease)
    assert lab.settled(leader, new) is leader
    assert lives(lab) == 1, lab.story()
    lab.never_two()


@proves("other_list", mode="majority")
def test_a_standby_that_is_reset_to_itself_finds_its_pool(build: Build) -> None:
    """--reset-membership with a file that names it alone: it listens before it leads."""
    lab, members = begun(build, among=3, hosts=3)
    leader = lab.settled()
    standby = lab.peers(leader)[-1]
    assert standby.end() == 0, standby.tail()
    lists(lab, standby, standby)
    done = standby.cli("had", "-p", str(standby.port), "--reset-membership")
    assert done.returncode == 0, done.stderr
    time.sleep(1.1 * lab.lease)  # Its promise to the leader runs out.
    standby.start()
    agree_on(lab, *members)
    assert lab.settled() is leader
    assert lives(lab) == 1, lab.story()
    lab.never_two()


@proves("members_changed", mode="majority")
def test_a_machine_that_was_started_as_a_witness_is_not_fit(build: Build) -> None:
    """It has no program, even if the pool takes it for a member."""
    lab, members = begun(build, among=2, hosts=3)
    leader, new = lab.settled(*members), lab.hosts[2]
    lists(lab, new, *members, HAD_WITNESS_LIST=new.name)
    new.start()
    wait_until(
        lambda: (reply := order(leader, *members, new)) and reply.ok, lab.pool.bound, lab.story
    )

    def refused() -> bool:
        answer = leader.cli("handover", "--to", new.name, "--dry-run")
        return "it was started as a witness" in answer.stdout + answer.stderr

    wait_until(refused, lab.pool.bound, lab.story)
    assert lives(lab) == 1, lab.story()


@proves("members_changed", mode="majority")
def test_a_backup_from_before_the_pool_grew(build: Build) -> None:
    """The first member's file still names it alone: it asks before it leads."""
    lab, (first,) = begun(build, among=1, hosts=3)
    members, state, backup = list(lab.hosts), first.home / "state", first.home / "backup"
    subprocess.run(["cp", "-a", state, backup], check=True)
    for new in members[1:]:
        lists(lab, new, *members)
        new.start()
        wait_until(new.status, 60, new.tail)
        member(first, "add", new.name)
    agree_on(lab, *members)
    first.power_off()
    leader = lab.settled(*members[1:])
    shutil.rmtree(state)
    shutil.move(backup, state)
    first.start()
    agree_on(lab, *members)
    assert lab.settled() is leader
    lab.never_two()


@proves("members_changed")
@pytest.mark.both_modes
def test_a_pool_that_grows_by_its_files_alone(build: Build, mode: str) -> None:
    """Its one member is off while new ones begin with the new list: it asks before it leads."""
    lab, (first,) = begun(build, among=1, hosts=3, mode=mode)
    first.end()
    lab.never_two()
    lab.journal.forget()  # The new ones cannot know its term, and begin below it.
    for host in lab.hosts:
        lists(lab, host, *lab.hosts)
    lab.start(*lab.hosts[1:])
    lab.settled(*lab.hosts[1:])
    first.start()
    assert lab.settled(first) is first
    out = f"{lab.hosts[2].name} is not a member of this pool"
    wait_until(lambda: out in lab.hosts[2].cli("status").stdout, lab.pool.bound, lab.story)
    lab.never_two()


@proves("members_changed", mode="none")
def test_two_sides_that_have_removed_each_other(build: Build) -> None:
    """Mode none: when the link is whole again, one scheduler is left."""
    lab, (one, other) = begun(build, among=2, hosts=2, mode="none")
    lab.net.cut(other.number)

    def both() -> bool:
        return {run.member for run in lab.journal.running()} == {one.name, other.name}

    wait_until(both, lab.pool.bound, lambda: "one side has no leader")
    member(one, "remove", other.name, "--reason", "it is gone")
    member(other, "remove", one.name, "--reason", "it is gone")
    lab.net.mend(other.number)
    wait_until(lambda: len(lab.journal.running()) == 1, 30, lab.story)


@proves("members_changed", mode="none")
def test_a_member_is_removed_that_does_not_hear_the_leader(build: Build) -> None:
    """Mode none: the others tell it, before their silence makes it a second leader."""
    lab = build(Pool("none", hosts=3))
    lab.start()
    leader = lab.settled()
    gone = next(host for host in lab.hosts if host is not leader)
    lab.net.part(leader.number, gone.number)

    def unheard() -> bool:
        told = leader.status() or {"members": []}
        return any(
            peer["member"] == gone.name and not peer["reachable"] for peer in told["members"]
        )

    wait_until(unheard, lab.pool.bound, lambda: "the leader still hears it")
    member(leader, "remove", gone.name, "--reason", "its network is bad")
    wait_until(lambda: gone.name not in agreed(gone)["now"]["members"], lab.pool.bound, gone.tail)
    assert lives(lab) == 1, lab.story()


@proves("members_changed", mode="majority")
def test_two_members_get_a_witness(build: Build) -> None:
    """While the scheduler runs; from then on either member survives the other."""
    lab, members = begun(build, among=2, hosts=3)
    witness = lab.hosts[2]
    leader, before = lab.settled(*members), lab.ran()
    lists(lab, witness, *members, HAD_WITNESS_LIST=witness.name)
    witness.start()
    said = member(leader, "add", witness.name, "--witness")
    assert "failures that the pool survives: 1" in said
    assert lab.settled() is leader
    assert lab.ran().pid == before.pid
    leader.power_off()
    survivor = next(host for host in members if host is not leader)
    assert lab.moved(before).member == survivor.name
    assert not witness.controllees()
    lab.never_two()


@proves("members_changed", mode="majority")
def test_a_machine_that_is_off_is_added_by_force_only(build: Build) -> None:
    """It is named, and the list stays; --force takes it all the same."""
    lab, members = begun(build, among=3, hosts=4)
    off = lab.hosts[3]
    leader = lab.settled(*members)
    assert f"no answer from {off.name}" in member(leader, "add", off.name, code=1)
    agree_on(lab, *members)
    member(leader, "add", off.name, "--force")
    agree_on(lab, *members, expected=lab.hosts)
    assert lab.settled(*members) is leader
    assert lives(lab) == 1, lab.story()
    lab.never_two()


@proves("members_changed", mode="majority")
def test_copies_of_the_state_follow_the_members(replicated: Callable[..., Replicas]) -> None:
    """A new member gets them and takes over with all jobs, a removed one gets no more: no file of
    the others is corrected, and none of their daemons has to be restarted.
    """
    pool = replicated("majority")
    lab = pool.lab
    *old, new = lab.hosts
    for host in old:
        lists(lab, host, *old, **{**pool.settings(host), **replicating(old, pool.state(host))})
    pool.start_all(*old)
    lab.calm(*old)
    leader = pool.current(*old)
    pool.grown()
    lists(lab, new, *lab.hosts, **pool.settings(new))
    pool.start_all(new)
    member(leader, "add", new.name)
    assert pool.current() is leader
    pool.kill(old[1])
    pool.start(old[1])  # By its file, which does not name the new one, until its HAD has spoken.
    assert pool.current() is leader
    answer = new.cli("handover", "--to", new.name, "--reason", "it is the faster machine")
    assert answer.returncode == 0, answer.stderr
    assert pool.current() is new
    pool.lost_nothing()
    member(new, "remove", leader.name)
    wait_until(lambda: not pool.listed(leader)["peers"], lab.pool.bound, lambda: "it has peers")
    pool.grown()
    copied = pool.jobs(leader)
    pool.grown(ENOUGH)
    assert pool.jobs(leader) == copied, "a removed member gets copies"
    assert pool.current(*lab.peers(leader)) is new
    lab.never_two()


@proves("other_list", mode="majority")
def test_an_empty_disk_and_an_old_file_join_again(build: Build) -> None:
    """A new machine under its old name needs no command, although its file is older than the list;
    a member whose HAD_LIST is mistyped needs none either. Their `member list` says what to correct.
    """
    lab, members = begun(build, among=2, hosts=3)
    first, second, third = lab.hosts
    leader = lab.settled(*members)
    lists(lab, third, third, second, first, HAD_LEASE_DURATION=9)  # Another order.
    third.start()
    member(leader, "add", third.name)
    agree_on(lab, *lab.hosts)
    says(leader, "another order")
    # The leader needs the new member's vote while the wiped one is mute.
    wait_until(lambda: "not yet" not in member(leader, "list", code=1), 60, lab.story)
    standby = next(host for host in lab.hosts[:2] if host is not leader)
    standby.power_off()
    shutil.rmtree(standby.home / "state")
    standby.start()
    lab.settled()
    agree_on(lab, *lab.hosts)
    assert lives(lab) == 1, lab.story()
    lab.never_two()


@proves("other_list", mode="majority")
def test_a_mistyped_list_at_the_first_start(build: Build) -> None:
    """The others agree on their list, and the member whose file is wrong takes it."""
    lab = build(Pool("majority"))
    *right, mistaken = lab.hosts
    lists(lab, mistaken, mistaken, right[0])
    lab.start()
    leader = lab.calm(*right)
    lab.journal.forget()
    agree_on(lab, *lab.hosts)
    assert lab.settled() is leader
    says(mistaken, f"lacks {right[1].name}")
    assert lives(lab) == 1, lab.story()
    lab.never_two()


@proves("reloaded", mode="majority")
def test_one_reload_changes_the_lease_of_all(build: Build) -> None:
    """A file with another lease proposes it to the pool; nobody moves."""
    lab, members = begun(build, among=3, hosts=3)
    leader = lab.settled()
    standby = lab.peers(leader)[0]
    for lease in (6, 14):
        lists(lab, standby, *members, HAD_LEASE_DURATION=lease)
        done = standby.cli("reload")
        assert done.returncode == 0, done.stderr

        def taken(wanted: float = lease) -> bool:
            return all(agreed(host)["now"]["lease_seconds"] == wanted for host in members)

        wait_until(taken, lab.pool.bound, lambda: f"{[agreed(host) for host in members]}")
    says(leader, "HAD_LEASE_DURATION = 10")
    assert lab.settled() is leader
    assert lives(lab) == 1, lab.story()
    lab.never_two()


# --- Faults during a change ---


def order(asked: Host, *members: Host) -> CommandReply | None:
    """What `hadelect member` sends, without the start of a command; None = nobody answered."""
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


@proves("killed_in_a_change", mode="majority")
@pytest.mark.parametrize("seed", range(3))
def test_a_member_is_killed_in_the_middle_of_a_change(build: Build, seed: int) -> None:
    """Whoever it is, and whenever: all settle on one list, the old or the new one."""
    dice = random.Random(seed)
    lab, three = begun(build, among=3, hosts=4)
    lists(lab, lab.hosts[3], *lab.hosts)
    lab.hosts[3].start()
    for _ in range(4):
        is_large = len(agreed(lab.settled(*three))["now"]["members"]) == 4
        wanted = three if is_large else lab.hosts
        asked, victim = dice.sample(three, 2)
        change = threading.Thread(target=order, args=(asked, *wanted))
        change.start()
        time.sleep(dice.uniform(0, 0.1))
        victim.power_off()
        victim.start()
        change.join()
        now = agreed(lab.settled(*three))["now"]["members"]
        agree_on(lab, *three, expected=[lab.host(name) for name in now])
    lab.never_two()


@proves("majority_gone", mode="majority")
def test_one_goes_on_without_a_majority_that_is_gone(build: Build) -> None:
    """`member force` is refused while one of them was heard lately; then the survivor leads alone.
    A machine that returns all the same waits until it is added again.
    """
    lab, _ = begun(build, among=3, hosts=3)
    leader = lab.settled()
    survivor, other = lab.peers(leader)
    before = lab.ran()
    lost = [word for host in (leader, other) for word in ("--lost", host.name)]
    words = ("force", "--reason", "the rack has burnt", *lost)
    assert "leads: use `hadelect member remove`" in member(survivor, *words, code=1)
    leader.power_off()
    other.power_off()
    said = member(survivor, *words, code=1)
    assert "leads" in said or "a lost member may still lead" in said

    def forced() -> bool:
        return survivor.cli("member", *words).returncode == 0

    wait_until(forced, lab.pool.bound + HowLong.SILENCE.seconds, lambda: member(survivor, *words))
    assert lab.moved(before, within=lab.pool.bound).member == survivor.name
    other.start()  # Its disk has the old list.
    wait_until(lambda: len(agreed(other).get("now", {}).get("members", [])) == 1, 60, other.tail)
    member(survivor, "add", other.name)
    assert lab.settled(survivor, other) is survivor
    assert lives(lab) == 2, lab.story()
    lab.never_two()
