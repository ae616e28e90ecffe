"""A copy that cannot be kept current is reported, and no scheduler starts on it unnoticed."""

import subprocess
import time
from pathlib import Path

import pytest

from tests.e2e.disks import Failure
from tests.e2e.host import Host
from tests.e2e.lab import PATIENCE
from tests.e2e.replicas import PORT, Replicas, Replicated
from tests.support.waiting import wait_until

MAX_LAG = 2.0


def test_no_scheduler_starts_without_consent_on_a_copy_older_than_the_max_lag(
    replicated: Replicated, mode: str
) -> None:
    pool = replicated(mode, REPLICATION_MAX_LAG=MAX_LAG)
    pool.start_all()
    pool.lab.switch_to_long_lease(lease=5)
    leader = pool.wait_for_current_copies()
    before, standbys = pool.lab.newest_run(), pool.lab.peers(leader)
    with pool.frozen(leader):
        known = pool.jobs(leader)
        time.sleep(MAX_LAG + 0.5)
        assert leader.cli("handover", "--to", standbys[0].name, "--reason", "x").returncode == 1
        pool.power_off(leader)
    wants = "--accept-loss"
    refusing = wait_until(
        lambda: next((host for host in standbys if wants in host.cli("explain").stdout), None),
        pool.lab.spec.settle_timeout,
        lambda: f"nobody says so: {[host.cli('explain').stdout for host in standbys]}",
    )
    assert pool.lab.newest_run().pid == before.pid, "it was started on old state"
    assert refusing.cli("status").returncode == 2
    answer = refusing.cli("state", "accept", wants, "--reason", "its disk burnt")
    assert answer.returncode == 0, answer.stderr
    pool.lab.wait_for_run_after(before)
    pool.assert_lost_at_most(3, known)
    assert "its disk burnt" in refusing.cli("history").stdout
    pool.start_all(leader)
    pool.wait_for_current_copies()
    assert pool.saved(leader), "the old leader's last jobs are not saved"
    pool.lab.assert_no_overlap()


def test_a_standby_with_a_full_or_read_only_disk_keeps_its_copy_and_later_catches_up(
    replicated: Replicated, mode: str
) -> None:
    pool = replicated(mode)
    disk = pool.lab.disk()
    leader, _, broken = pool.lab.hosts
    pool.put_state_on(broken, disk.path)
    pool.start_all()
    pool.lab.switch_to_long_lease()
    pool.wait_for_current_copies()
    pool.lab.make_leader(leader)
    assert pool.wait_for_current_copies() is leader
    before = pool.lab.newest_run()
    pool.wait_for_job_everywhere(pool.wait_for_more_jobs())
    disk.fail(Failure.FULL)
    (pool.state(leader) / "big").write_bytes(b"\1" * (1 << 20))
    assert_copy_is_stalled(pool, leader, broken, "make room")
    disk.repair()
    pool.wait_for_current_copies()
    assert (pool.state(broken) / "big").exists()
    remount(disk.path, "ro")
    assert_copy_is_stalled(pool, leader, broken, "mount it read-write")
    remount(disk.path, "rw")
    pool.wait_for_current_copies()
    pool.wait_for_job_everywhere(pool.wait_for_more_jobs())
    assert pool.lab.newest_run().pid == before.pid, "the scheduler was touched"
    pool.lab.assert_no_overlap()


def wait_for_peer_trouble(pool: Replicas, host: Host, other: Host, said: str) -> None:
    wait_until(
        lambda: said in pool.trouble(host, other),
        pool.lab.spec.settle_timeout,
        lambda: f"it does not say it: {pool.listed(host)['peers']}",
    )


def assert_copy_is_stalled(pool: Replicas, leader: Host, broken: Host, remedy: str) -> None:
    """Assert that the copy is undamaged, its problem is reported, and a handover is refused."""
    pool.wait_for_more_jobs()
    wait_until(
        lambda: remedy in pool.problem(broken),
        pool.lab.spec.settle_timeout + 10,
        lambda: f"it does not say it: {pool.copies(broken)}",
    )
    assert not pool.torn(broken)
    assert broken.metric("hadelect_replica_problem") == 1
    wait_until(
        lambda: leader.metric("hadelect_peer_replica_problem", peer=broken.name) == 1,
        PATIENCE,
        lambda: "its peers do not know",
    )
    for host, question in ((leader, ("status",)), (broken, ("state", "list"))):
        assert remedy in " ".join(host.cli(*question).stdout.split())
    refused = leader.cli("handover", "--to", broken.name, "--reason", "x")
    assert refused.returncode == 1, refused.stdout


def remount(path: Path, how: str) -> None:
    """Repeat the remount, which fails while a process is writing."""

    def done() -> bool:
        command = ["mount", "-o", f"remount,{how}", str(path)]
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    wait_until(done, 10, lambda: f"{path} cannot be remounted {how}")


def test_a_standby_with_another_key_gets_no_copy_until_the_key_is_corrected(
    replicated: Replicated, mode: str
) -> None:
    pool = replicated(mode)
    right, wrong = b"sixteen bytes at least", b"something else, as long"
    pool.set_key(right)
    stranger = pool.lab.hosts[2]
    pool.key(stranger).write_bytes(wrong)
    # The third host starts later, so that it cannot win the first election.
    pool.start_without_the_others(*pool.lab.hosts[:2])
    pool.wait_for_current_copies(*pool.lab.hosts[:2], within=pool.lab.spec.settle_timeout + 5)
    pool.start_all(stranger)
    leader = pool.lab.switch_to_long_lease(*pool.lab.hosts[:2])
    before = pool.lab.newest_run()
    said = "has another key; make REPLICATION_KEY_FILE the same"
    for host, other in ((leader, stranger), (stranger, leader)):
        wait_for_peer_trouble(pool, host, other, said)
    assert pool.jobs(stranger) == -1
    pool.key(stranger).write_bytes(right)
    pool.kill(stranger)
    pool.start(stranger)
    pool.wait_for_current_copies()
    pool.wait_for_job_everywhere(pool.wait_for_more_jobs())
    assert pool.lab.newest_run().pid == before.pid, "the scheduler was touched"


@pytest.mark.full
def test_a_planned_move_needs_the_successors_daemon(replicated: Replicated, mode: str) -> None:
    """A handover to another standby still works, and SIGTERM is never refused."""
    pool = replicated(mode)
    pool.start_all()
    pool.lab.switch_to_long_lease(lease=5)
    leader = pool.wait_for_current_copies()
    apart, third = pool.lab.peers(leader)
    assert leader.cli("status").returncode == 0
    apart.net.close_port(apart.number, PORT)
    wait_until(
        lambda: pool.trouble(leader, apart), pool.lab.spec.settle_timeout, lambda: "still connected"
    )
    before = pool.lab.newest_run()
    pool.wait_for_more_jobs()
    refused = leader.cli("handover", "--to", apart.name, "--reason", "maintenance")
    assert refused.returncode == 1, (
        f"{pool.jobs_at_start()} of {pool.ledger.last_job()} jobs are left"
    )
    assert "replication daemon" in refused.stderr
    assert pool.lab.newest_run().pid == before.pid, "the scheduler was touched"
    for host in pool.lab.hosts:
        wait_for_disconnection_warning(host, leader, apart)
    answer = leader.cli("handover", "--reason", "maintenance")
    assert answer.returncode == 0, answer.stderr
    assert pool.wait_for_current_copies(leader, third) is third
    pool.assert_lost_nothing()
    before = pool.lab.newest_run()
    pool.kill(leader)
    wait_until(
        lambda: pool.trouble(third, leader), pool.lab.spec.settle_timeout, lambda: "still connected"
    )
    assert third.cli("drain", third.name).returncode == 1
    assert third.end() == 0
    assert "may be lost" in third.log.read_text()
    pool.start(leader)
    pool.lab.wait_for_run_after(before, pool.lab.spec.settle_timeout)
    pool.assert_lost_nothing()
    pool.lab.assert_no_overlap()


def wait_for_disconnection_warning(host: Host, one: Host, other: Host) -> None:
    """Wait until `host` reports that the replication daemons of the two cannot talk."""
    # The message names the two members in the order of HAD_LIST.
    one, other = sorted((one, other), key=lambda member: member.number)

    def said() -> bool:
        answers = [host.cli("status"), host.cli("check", "pool")]
        words = [" ".join(answer.stdout.split()) for answer in answers]
        pair = f"replication daemons of {one.name} and {other.name} cannot talk"
        return all(pair in text for text in words) and {a.returncode for a in answers} == {1}

    wait_until(said, PATIENCE, lambda: host.cli("status").stdout + host.cli("check", "pool").stdout)
