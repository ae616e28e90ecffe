"""Processes that die: whoever of a member is killed, never two schedulers, and soon one again."""

import signal

import pytest

from tests import needs
from tests.e2e.faults import HowLong, proves
from tests.e2e.host import Part
from tests.e2e.lab import CALM, Build, Pool
from tests.waiting import wait_until


@pytest.mark.ci
@proves("all_start")
@pytest.mark.both_modes
def test_cold_start(build: Build, mode: str) -> None:
    """Three members started together have one leader and one scheduler, and keep them."""
    lab = build(Pool(mode, more=(("HAD_LEASE_DURATION", CALM),)))
    lab.start()
    leader = lab.one()
    assert len(lab.controllees()) == 1
    assert len(lab.journal.runs()) == 1
    assert lab.ran().member == leader.name
    lab.never_two()


@pytest.mark.parametrize(
    "part",
    [
        pytest.param(Part.DAEMON, marks=[pytest.mark.ci, proves("daemon_killed")]),
        pytest.param(Part.SUPERVISOR, marks=proves("supervisor_killed")),
        pytest.param(Part.INIT, marks=proves("init_killed")),
    ],
    ids=lambda part: part.value,
)
@pytest.mark.both_modes
@pytest.mark.all_variants
def test_a_part_of_the_leader_is_killed(build: Build, mode: str, part: Part) -> None:
    """SIGKILL of any part of the leader takes its scheduler with it before another one starts; and
    that is soon: whoever waited for the lease would come later than this.
    """
    lab = build(Pool(mode))
    lab.start()
    leader = lab.calm()
    before, doomed = lab.ran(), leader.controllees()
    leader.kill(part)
    after = lab.moved(before)
    if part is Part.DAEMON:
        assert after.member != leader.name, "a leader whose daemon died gives way"
    lab.never_none_for(HowLong.AT_ONCE.leases * lab.lease)
    lab.one()
    assert not set(doomed) & set(lab.controllees())
    lab.never_two()


@pytest.mark.ci
@proves("controllee_killed")
def test_the_scheduler_is_killed(build: Build, mode: str) -> None:
    """A scheduler that ends by itself is started again where it was: no move without need."""
    lab = build(Pool(mode))
    lab.start()
    leader = lab.calm()
    before = lab.ran()
    leader.kill(Part.CONTROLLEE)
    again = lab.moved(before)
    assert (again.member, again.term) == (before.member, before.term)
    assert lab.one() is leader
    lab.never_two()


@proves("escaping_controllee")
@pytest.mark.parametrize(
    ("mode", "manner"),
    [("none", "changes_uid"), ("majority", "double_forks"), ("majority", "daemonises")],
    indirect=["mode"],
)
@pytest.mark.all_variants
def test_no_manner_outlives_its_supervisor(build: Build, mode: str, manner: str) -> None:
    """A scheduler that changes uid, double-forks or daemonises still dies with its supervisor."""
    lab = build(Pool(mode, manner=manner))
    lab.start()
    leader = lab.settled()
    before = lab.ran()
    leader.kill(Part.SUPERVISOR)
    lab.moved(before)
    new = lab.one()
    assert new is not leader
    assert not leader.controllees()
    lab.never_two()


@proves("supervisor_killed")
def test_a_daemon_without_its_supervisor_resigns_although_the_last_copy_is_slow(replicated, mode):
    pool = replicated(mode)
    lab, leader = pool.lab, pool.running()
    before, (one, other) = lab.ran(), lab.peers(leader)
    with pool.frozen(one), pool.frozen(other):
        leader.kill(Part.SUPERVISOR)
        resigned = f"{leader.name} resigned from term {before.term}"
        wait_until(lambda: resigned in one.tail() + other.tail(), lab.pool.takeover, leader.tail)
    lab.moved(before)
    lab.never_two()


@proves("no_pid_namespaces")
@pytest.mark.parametrize("part", [Part.DAEMON, Part.SUPERVISOR], ids=lambda part: part.value)
@pytest.mark.parametrize("fence", ["subreaper", pytest.param("cgroup", marks=needs.CGROUP.mark)])
@pytest.mark.all_variants
def test_without_pid_namespaces(build: Build, fence: str, part: Part, mode: str) -> None:
    """Fenced by a cgroup, or a subreaper alone, a tree that double-forks dies with its member."""
    settings = (("HAD_FENCE_TREE", fence), ("HAD_ALLOW_UNFENCED", "true"))
    lab = build(Pool(mode, manner="double_forks", more=settings))
    lab.start()
    leader = lab.settled()
    before = lab.ran()
    leader.signal(signal.SIGKILL, part)
    assert lab.moved(before).member != leader.name
    lab.one()
    assert not leader.controllees()
    lab.never_two()


@proves("daemon_and_supervisor_killed")
def test_a_killed_member_comes_back_as_a_standby(build: Build, mode: str) -> None:
    """SIGKILL of both: the kernel kills the tree, nobody gives notice, a lease decides. Started
    again it joins quietly: the new leader keeps its scheduler.
    """
    lab = build(Pool(mode))
    lab.start()
    old = lab.settled()
    before = lab.ran()
    old.kill(Part.DAEMON, Part.SUPERVISOR)
    assert lab.moved(before).member != old.name
    new = lab.calm()
    after = lab.ran()
    assert not old.controllees()
    old.start()
    assert lab.one() is new
    assert lab.ran().pid == after.pid
    lab.never_two()


@proves("standby_killed")
def test_a_killed_standby_moves_nobody(build: Build, mode: str) -> None:
    """A standby that is killed and started again is no reason to touch the scheduler."""
    lab = build(Pool(mode))
    lab.start()
    leader = lab.calm()
    before = lab.ran()
    standby = lab.peers(leader)[0]
    standby.power_off()
    assert lab.one(leader, lab.peers(leader)[1]) is leader
    standby.start()
    assert lab.one() is leader
    assert lab.ran().pid == before.pid
    lab.never_two()


@pytest.mark.ci
@proves("all_machines_lost")
@pytest.mark.both_modes
def test_all_are_killed_and_restarted(build: Build, mode: str) -> None:
    """After the whole pool lost power it has one scheduler again, under a higher term."""
    lab = build(Pool(mode))
    lab.start()
    lab.settled()
    before = lab.ran()
    for host in lab.hosts:
        host.power_off()
    lab.start()
    lab.moved(before, within=lab.pool.bound + lab.pool.lease)
    lab.one()
    assert lab.ran().term > before.term
    lab.never_two()


@pytest.mark.ci
@proves("one_of_two_and_witness")
@pytest.mark.both_modes
def test_two_members_and_a_witness(build: Build, mode: str) -> None:
    """With one of two members lost, the other leads; the witness votes and never leads."""
    lab = build(Pool(mode, witnesses=1))
    lab.start()
    old = lab.calm()
    first, second, witness = lab.hosts
    assert old is not witness
    before = lab.ran()
    old.power_off()
    lab.moved(before)
    assert lab.one() is (second if old is first else first)
    assert not witness.controllees()
    lab.never_two()


@proves("majority_lost", mode="majority")
def test_two_of_three_are_enough_and_one_is_not(build: Build) -> None:
    """In mode majority one of three waits, two of three lead."""
    lab = build(Pool("majority"))
    lab.start(lab[2])
    wait_until(lab[2].status, lab.pool.bound, lab[2].tail)
    with pytest.raises(AssertionError, match="did not settle"):
        lab.settled(within=5 * lab.pool.lease)
    assert not lab.journal.runs()
    lab.start(lab[1])
    lab.one()
    lab.never_two()


@pytest.mark.ci
@proves("all_but_one_lost", mode="none")
def test_one_of_three_leads_in_mode_none(build: Build) -> None:
    """In mode none (HTCondor's semantics) the pool survives the loss of all but one."""
    lab = build(Pool("none"))
    lab.start(lab[2])
    assert lab.one() is lab[2]
    lab.never_two()


@proves("leaders_killed_in_a_row")
def test_a_leader_killed_twice_in_a_row(build: Build, mode: str) -> None:
    """Leader after leader is killed at once after it started; the last one standing by holds on."""
    lab = build(Pool(mode))
    lab.start()
    lab.settled()
    for _ in range(3):
        before = lab.ran()
        lab.host(before.member).signal(signal.SIGKILL, Part.DAEMON)
        lab.moved(before)
    lab.one()
    lab.never_two()
