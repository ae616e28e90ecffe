"""A pool is upgraded from each earlier release, one member at a time. To run it alone:

python -m pytest tests/e2e/test_upgrade.py
"""

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.e2e.administrator import typed
from tests.e2e.growing_log import Log, lag, whole
from tests.e2e.host import END, Host
from tests.e2e.lab import Lab, Pool
from tests.e2e.releases import LAST_RELEASE, RELEASED, RELEASES, ROOT, unpacked
from tests.waiting import wait_until

EACH_RELEASE = [
    pytest.param(one, marks=() if one == LAST_RELEASE else pytest.mark.release) for one in RELEASES
]
FRESH = 2.0  # Seconds that a copy may be behind while nothing is wrong.


class Site:
    """The pool, and what an administrator does to it."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.log = Log(lab)

    def start(self, host: Host) -> None:
        """As systemd does after a boot."""
        host.start_replication()
        host.start()

    def current(self) -> Host:
        """Wait until all follow one leader and every copy is fresh: the leader."""
        leader = self.lab.settled()
        backups = self.lab.peers(leader)

        def fresh() -> bool:
            return all(self.log.of(b).exists() and lag(b) < FRESH for b in backups)

        wait_until(fresh, self.lab.pool.bound, lambda: f"lag: {[lag(b) for b in backups]}")
        return leader

    def install(self, host: Host, release: Path) -> None:
        """The steps of docs/admin/upgrade.md."""
        assert host.end() == 0, host.tail()
        assert host.replication is not None
        host.replication.terminate()
        assert host.replication.wait(END) == 0, host.tail()
        host.environment["PYTHONPATH"] = str(release)
        self.start(host)
        self.current()

        def healthy() -> bool:
            return host.cli("status").returncode == 0

        wait_until(healthy, self.lab.pool.bound, lambda: host.cli("status").stdout)

    def is_quiet(self) -> None:
        """No member has saved a copy, and `status` is OK on each."""
        for host in self.lab.hosts:
            listed = host.cli("state", "list", "--format", "json")
            assert json.loads(listed.stdout)["asides"] == []
            typed(host, "status")


@pytest.mark.full
@pytest.mark.parametrize("release", EACH_RELEASE)
@pytest.mark.parametrize("way", ["upgraded", "taken back"])
@pytest.mark.all_variants
def test_a_replicating_pool_changes_its_release_one_member_at_a_time(
    build: Callable[[Pool], Lab], tmp_path: Path, way: str, release: str
) -> None:
    """From an earlier release to this one, or back, standbys first: the scheduler moves once, when
    the leader is stopped, and no line of its state is missing or given twice. What either release
    stored is read, and nothing looks like an accident: no copy is saved.
    """
    releases = [unpacked(release, tmp_path / "released"), ROOT]
    before, after = releases if way == "upgraded" else reversed(releases)
    site = Site(build(Pool("majority")))
    lab, log = site.lab, site.log
    for host in lab.hosts:
        host.environment["PYTHONPATH"] = str(before)
        site.start(host)
    leader = lab.calm()
    site.current()
    run = lab.ran()
    for standby in lab.peers(leader):
        site.install(standby, after)
        assert lab.ran().pid == run.pid, "another release on a standby moved the scheduler"
    site.install(leader, after)
    assert len({r.pid for r in lab.journal.runs() if r.pid >= run.pid}) == 2, lab.story()
    assert not log.lost()
    whole(log, site.current())
    lab.never_two()
    site.is_quiet()
    for host in lab.hosts:
        told = host.cli("history")
        assert "damaged" not in told.stderr
        assert told.stdout.count("PASSIVE (was PRE)") >= 2, told.stdout
        replayed = host.cli("replay", within=60)
        assert replayed.returncode == 0, replayed.stdout[-2000:] + replayed.stderr


@pytest.mark.release
@pytest.mark.parametrize("release", EACH_RELEASE)
@pytest.mark.timeout(900)
def test_a_second_upgrade_follows_a_way_back(
    build: Callable[[Pool], Lab], tmp_path: Path, release: str
) -> None:
    """The records on the disks are out of date then, for the earlier release has led since."""
    earlier = unpacked(release, tmp_path / "released")
    site = Site(build(Pool("majority")))
    for host in site.lab.hosts:
        site.start(host)
    site.lab.calm()
    for code in (earlier, ROOT):
        leader = site.current()
        for host in (*site.lab.peers(leader), leader):
            site.install(host, code)
    assert not site.log.lost()
    whole(site.log, site.current())
    site.is_quiet()
    site.lab.never_two()


@pytest.mark.full
@pytest.mark.parametrize("release", EACH_RELEASE)
def test_an_upgraded_leader_hands_over_to_an_earlier_release_in_either_order(
    build: Callable[[Pool], Lab], tmp_path: Path, release: str
) -> None:
    """Its replication daemon is stopped first, so its stand-in makes the last copy."""
    earlier = unpacked(release, tmp_path / "released")
    site = Site(build(Pool("majority")))
    for host in site.lab.hosts:
        host.environment["PYTHONPATH"] = str(earlier)
        site.start(host)
    upgraded = site.lab.peers(site.lab.calm())[0]
    site.install(upgraded, ROOT)
    site.lab.led_by(upgraded)
    site.current()
    assert upgraded.replication is not None
    upgraded.replication.terminate()
    assert upgraded.replication.wait(END) == 0
    site.install(upgraded, ROOT)
    assert not site.log.lost()
    whole(site.log, site.current())
    site.lab.never_two()
    for host in site.lab.hosts:
        wait_until(lambda host=host: host.cli("status").returncode == 0, END, host.tail)


def changes_to(lab: Lab, host: Host, release: Path) -> None:
    """Stop a member, install another release, start it."""
    assert host.end() == 0, host.tail()
    host.environment["PYTHONPATH"] = str(release)
    host.start()
    lab.settled()


def refuses_to_change(lab: Lab, asked: Host, old: list[Host]) -> None:
    """A change of members is refused while some cannot follow it: one that is old is named."""
    gone = next(host for host in lab.hosts if host is not asked)
    done = asked.cli("member", "remove", gone.name, within=90)
    assert done.returncode == 1, done.stdout
    assert any(host.name in done.stderr for host in old), done.stderr


@pytest.mark.full
def test_members_of_both_releases_elect_together(
    build: Callable[[Pool], Lab], tmp_path: Path
) -> None:
    """One member after the other is upgraded, and all go back before the members have changed: a
    leader that is lost meanwhile is followed by a member of either release. The list can be changed
    once the last one is upgraded.
    """
    released = unpacked(RELEASED, tmp_path / "released")
    lab = build(Pool("majority"))
    for host in lab.hosts:
        host.environment["PYTHONPATH"] = str(released)
    lab.start()
    lab.settled()
    for release in (ROOT, released, ROOT):
        for count, host in enumerate(lab.hosts, start=1):
            changes_to(lab, host, release)
            leader, before = lab.settled(), lab.ran()
            leader.power_off()
            assert lab.moved(before).member != leader.name
            leader.start()
            lab.settled()
            if release is ROOT and count < len(lab.hosts):
                refuses_to_change(lab, host, lab.hosts[count:])
    one = lab.settled()
    listed = one.cli("member", "list")
    assert listed.returncode == 0, listed.stdout + listed.stderr
    gone = lab.peers(one)[0]
    removed = one.cli("member", "remove", gone.name, within=90)
    assert removed.returncode == 0, removed.stderr
    lab.one(*[host for host in lab.hosts if host is not gone])
    lab.never_two()
