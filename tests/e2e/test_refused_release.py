"""A member that has missed an upgrade runs a release that the others refuse."""

from pathlib import Path

import pytest

from tests.e2e.host import Host
from tests.e2e.lab import Build, PoolSpec
from tests.e2e.releases import REFUSED_RELEASE, ROOT, unpacked
from tests.e2e.shared_steps import wait_for_pool_warning

pytestmark = pytest.mark.full
ADVICE = "upgrade it to 0.8.0 first"


@pytest.fixture
def too_old(tmp_path: Path) -> Path:
    return unpacked(REFUSED_RELEASE, tmp_path / "refused")


def start_with(host: Host, release: Path) -> None:
    host.environment["PYTHONPATH"] = str(release)
    host.start()


@pytest.mark.parametrize("mode", ["majority", "none"])
@pytest.mark.all_variants
def test_a_member_that_returns_with_an_old_release_runs_no_second_scheduler(
    build: Build, too_old: Path, mode: str
) -> None:
    """In mode none, nothing can keep it from leading. So the leader makes way."""
    lab = build(PoolSpec(mode))
    for host in lab.hosts:
        start_with(host, too_old)
    leader = lab.switch_to_long_lease(lease=5)
    late, other = lab.peers(leader)
    assert late.end() == 0
    for host in (other, leader):
        assert host.end() == 0
    for host in (other, leader):
        start_with(host, ROOT)
    upgraded = lab.wait_for_leader(other, leader)
    before = lab.wait_for_single_run()
    start_with(late, too_old)
    wait_for_pool_warning(upgraded, late.name, ADVICE)
    if mode == "none":
        assert lab.wait_for_run_after(before, 30).member == late.name
        assert "kills its scheduler" not in upgraded.cli("history").stdout
    else:
        assert lab.wait_for_single_run().pid == before.pid
    assert upgraded.cli("status").returncode != 0
    lab.assert_no_overlap()


def test_in_mode_none_the_upgraded_members_start_nothing_beside_an_old_leader(
    build: Build, too_old: Path
) -> None:
    lab = build(PoolSpec("none"))
    for host in lab.hosts:
        start_with(host, too_old)
    leader = lab.switch_to_long_lease(lease=3)
    before, standbys = lab.newest_run(), lab.peers(leader)
    for host in standbys:
        assert host.end() == 0
    for host in standbys:
        start_with(host, ROOT)
    for host in standbys:
        wait_for_pool_warning(host, leader.name, ADVICE)
    assert lab.newest_run().pid == before.pid
    leader.power_off()
    assert lab.wait_for_run_after(before, 30).member != leader.name
    lab.assert_no_overlap()
