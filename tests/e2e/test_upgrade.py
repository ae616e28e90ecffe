"""A pool is upgraded from the last release, one member at a time. To run it alone:

python -m pytest tests/e2e/test_upgrade.py
"""

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.e2e.growing_log import Log, assert_log_is_complete, lag
from tests.e2e.host import STOP_TIMEOUT, Host
from tests.e2e.lab import Lab, PoolSpec
from tests.e2e.releases import LAST_RELEASE, ROOT, unpacked
from tests.support.waiting import wait_until

FRESH = 2.0  # Seconds that a copy may be behind while nothing is wrong.


class UpgradablePool:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.log = Log(lab)

    def start(self, host: Host) -> None:
        host.start_replication()
        host.start()

    def wait_for_current_copies(self) -> Host:
        """Wait until all follow one leader and every copy is fresh. Return the leader."""
        leader = self.lab.wait_for_leader()
        backups = self.lab.peers(leader)

        def fresh() -> bool:
            return all(self.log.of(b).exists() and lag(b) < FRESH for b in backups)

        wait_until(fresh, self.lab.spec.settle_timeout, lambda: f"lag: {[lag(b) for b in backups]}")
        return leader

    def install(self, host: Host, release: Path) -> None:
        """Follow the steps of docs/admin/upgrade.md."""
        assert host.end() == 0, host.tail()
        assert host.replication is not None
        host.replication.terminate()
        assert host.replication.wait(STOP_TIMEOUT) == 0, host.tail()
        host.environment["PYTHONPATH"] = str(release)
        self.start(host)
        self.wait_for_current_copies()
        self.wait_for_status_ok(host)

    def wait_for_status_ok(self, host: Host) -> None:
        def healthy() -> bool:
            return host.cli("status").returncode == 0

        wait_until(healthy, self.lab.spec.settle_timeout, lambda: host.cli("status").stdout)

    def assert_no_alarm(self) -> None:
        """No member has saved a copy, and `status` is OK on each."""
        for host in self.lab.hosts:
            self.wait_for_status_ok(host)  # A member learns of another's restart a heartbeat later.
            listed = host.cli("state", "list", "--format", "json")
            assert json.loads(listed.stdout)["asides"] == []


@pytest.mark.full
@pytest.mark.parametrize("way", ["upgraded", "taken back"])
@pytest.mark.all_variants
def test_a_replicating_pool_changes_its_release_one_member_at_a_time(
    build: Callable[[PoolSpec], Lab], tmp_path: Path, way: str
) -> None:
    """The scheduler moves once, no line of its state is lost, and no copy is saved."""
    releases = [unpacked(LAST_RELEASE, tmp_path / "released"), ROOT]
    before, after = releases if way == "upgraded" else reversed(releases)
    site = UpgradablePool(build(PoolSpec("majority")))
    lab, log = site.lab, site.log
    for host in lab.hosts:
        host.environment["PYTHONPATH"] = str(before)
        site.start(host)
    leader = lab.switch_to_long_lease()
    site.wait_for_current_copies()
    run = lab.newest_run()
    for standby in lab.peers(leader):
        site.install(standby, after)
        assert lab.newest_run().pid == run.pid, "another release on a standby moved the scheduler"
    site.install(leader, after)
    assert len({r.pid for r in lab.journal.runs() if r.pid >= run.pid}) == 2, lab.failure_report()
    assert not log.lost()
    assert_log_is_complete(log, site.wait_for_current_copies())
    lab.assert_no_overlap()
    site.assert_no_alarm()
    for host in lab.hosts:
        told = host.cli("history")
        assert "damaged" not in told.stderr
        assert told.stdout.count("PASSIVE (was PRE)") >= 2, told.stdout
        replayed = host.cli("replay", within=60)
        assert replayed.returncode == 0, replayed.stdout[-2000:] + replayed.stderr


@pytest.mark.release
@pytest.mark.timeout(900)
def test_an_upgrade_after_a_downgrade_loses_nothing_and_raises_no_alarm(
    build: Callable[[PoolSpec], Lab], tmp_path: Path
) -> None:
    """The new release's records are out of date, because the earlier release has led since."""
    earlier = unpacked(LAST_RELEASE, tmp_path / "released")
    site = UpgradablePool(build(PoolSpec("majority")))
    for host in site.lab.hosts:
        site.start(host)
    site.lab.switch_to_long_lease()
    for code in (earlier, ROOT):
        leader = site.wait_for_current_copies()
        for host in (*site.lab.peers(leader), leader):
            site.install(host, code)
    assert not site.log.lost()
    assert_log_is_complete(site.log, site.wait_for_current_copies())
    site.assert_no_alarm()
    site.lab.assert_no_overlap()


@pytest.mark.full
def test_an_upgraded_leader_hands_over_to_the_last_release_in_either_order(
    build: Callable[[PoolSpec], Lab], tmp_path: Path
) -> None:
    """The leader's replication daemon stops before HAD, so a temporary one makes the last copy."""
    earlier = unpacked(LAST_RELEASE, tmp_path / "released")
    site = UpgradablePool(build(PoolSpec("majority")))
    for host in site.lab.hosts:
        host.environment["PYTHONPATH"] = str(earlier)
        site.start(host)
    upgraded = site.lab.peers(site.lab.switch_to_long_lease())[0]
    site.install(upgraded, ROOT)
    site.lab.make_leader(upgraded)
    site.wait_for_current_copies()
    assert upgraded.replication is not None
    upgraded.replication.terminate()
    assert upgraded.replication.wait(STOP_TIMEOUT) == 0
    site.install(upgraded, ROOT)
    assert not site.log.lost()
    assert_log_is_complete(site.log, site.wait_for_current_copies())
    site.lab.assert_no_overlap()
    for host in site.lab.hosts:
        wait_until(lambda host=host: host.cli("status").returncode == 0, STOP_TIMEOUT, host.tail)
