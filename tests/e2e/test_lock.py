"""Mode lock: two head nodes and a real NFS server, each on a machine of its own."""

import random
import signal
import time
from collections.abc import Callable, Iterator

import pytest

from tests.e2e import nfs
from tests.e2e.host import Host, Part
from tests.e2e.judge import assert_no_overlap
from tests.e2e.lab import Lab, PoolSpec
from tests.e2e.nfs import Nfs
from tests.e2e.random_faults import LENGTH, SEED, Day, cut, freeze_part, kill_part, one_fault, stop
from tests.support.waiting import wait_until


@pytest.fixture
def shared(build: Callable[[PoolSpec], Lab]) -> Iterator[tuple[Lab, Nfs]]:
    """Two running members and their NFS server.

    The fixture finally asserts that no overlap occurred.
    """
    nfs.INSTALLED.require()
    lab = build(PoolSpec("lock", hosts=2, servers=1, more=(("HAD_RESTART_LIMIT", 1000),)))
    server = Nfs(lab.servers[0])
    try:
        for host in lab.hosts:
            place = server.mount(host) / "had.lock"
            host.configure({**lab.settings(host), "HAD_LOCK_FILE": place})
        lab.start()
        lab.wait_for_leader()
        yield lab, server
        assert_no_overlap(lab.journal)
    finally:
        server.close()


def test_the_scheduler_stops_while_the_file_server_is_down_and_returns_with_it(
    shared: tuple[Lab, Nfs],
) -> None:
    lab, server = shared
    server.crash()
    wait_until(
        lambda: not lab.controllees(),
        lab.spec.settle_timeout,
        lambda: "a scheduler runs without the lock",
    )
    server.start()
    lab.wait_for_leader()


def test_a_leader_that_is_cut_from_the_server_gives_way(shared: tuple[Lab, Nfs]) -> None:
    lab, _ = shared
    leader = lab.wait_for_leader()
    other = lab.peers(leader)[0]
    lab.net.part(leader.number, lab.servers[0].number)
    wait_until(other.controllees, lab.spec.settle_timeout, lambda: "nobody takes over")
    assert not leader.controllees()
    lab.net.join(leader.number, lab.servers[0].number)
    assert lab.wait_for_leader() is other


def test_members_need_not_reach_each_other(shared: tuple[Lab, Nfs]) -> None:
    lab, _ = shared
    leader = lab.switch_to_long_lease()
    other = lab.peers(leader)[0]
    scheduler = lab.newest_run().pid
    lab.net.part(leader.number, other.number)

    def knows() -> bool:
        """Return whether the standby names the leader although it cannot reach that leader."""
        view = other.status()
        rows = {row["member"]: row["reachable"] for row in view["members"]} if view else {}
        return view is not None and view["leader"] == leader.name and not rows[leader.name]

    wait_until(knows, lab.lease + lab.spec.settle_timeout, lambda: str(other.status()))
    assert [run.pid for run in lab.journal.running()] == [scheduler]
    leader.power_off()
    wait_until(other.controllees, lab.lease + lab.spec.settle_timeout, lambda: "nobody takes over")


def test_a_short_hang_of_the_file_server_does_not_move_the_scheduler(
    shared: tuple[Lab, Nfs],
) -> None:
    lab, server = shared
    leader = lab.switch_to_long_lease()
    scheduler = lab.newest_run().pid
    renewals = lambda: leader.metric("hadelect_lease_remaining_seconds")  # noqa: E731
    server.stop()
    wait_until(
        lambda: renewals() < lab.lease * 0.7, lab.lease, lambda: "it is renewed all the same"
    )
    server.go_on()
    wait_until(lambda: renewals() > lab.lease * 0.8, lab.lease, lambda: "it is not renewed")
    assert [run.pid for run in lab.journal.running()] == [scheduler]


@pytest.mark.parametrize("part", [Part.DAEMON, Part.SUPERVISOR])
def test_the_standby_takes_over_from_a_crashed_leader(shared: tuple[Lab, Nfs], part: Part) -> None:
    lab, _ = shared
    leader: Host = lab.wait_for_leader()
    leader.signal(signal.SIGKILL, part)
    other = lab.peers(leader)[0]
    wait_until(other.controllees, lab.spec.settle_timeout, lambda: "nobody takes over")


@pytest.mark.timeout(LENGTH + 240)
@pytest.mark.release
def test_random_faults_of_members_and_file_server_cause_no_overlap(shared: tuple[Lab, Nfs]) -> None:
    lab, server = shared
    day = Day(lab, random.Random(SEED))

    def server_crashes(day: Day, _: Host) -> None:
        length = day.some_leases(3)
        day.note(f"the file server crashes; it is back after {length:.2f} s")
        server.crash()
        time.sleep(length)
        server.start()

    def server_hangs(day: Day, _: Host) -> None:
        length = day.some_leases(3)
        day.note(f"the file server hangs for {length:.2f} s")
        server.stop()
        time.sleep(length)
        server.go_on()

    def cut_from_server(day: Day, host: Host) -> None:
        length = day.some_leases(5)
        day.note(f"cut {host} from the file server for {length:.2f} s")
        lab.net.part(host.number, lab.servers[0].number)
        time.sleep(length)
        lab.net.join(host.number, lab.servers[0].number)

    def lose_power(day: Day, host: Host) -> None:
        day.note(f"power off {host}")
        host.power_off()
        server.mount(host)

    members = (kill_part, freeze_part, stop, cut, lose_power)
    end = time.monotonic() + LENGTH
    while time.monotonic() < end:
        one_fault(day, (*members, server_crashes, server_hangs, cut_from_server, cut_from_server))
    print("\n".join(day.told), f"\n{len(lab.journal.runs())} schedulers ran")
    lab.wait_for_leader(within=lab.spec.settle_timeout + 30)
