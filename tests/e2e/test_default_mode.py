"""Pools whose files leave the mode out."""

import shutil
from pathlib import Path

import pytest

from tests.e2e.lab import Build, Lab, PoolSpec
from tests.e2e.releases import LAST_RELEASE, ROOT, unpacked
from tests.support.waiting import wait_until

WAITS = "must confirm it"  # From now on, the member neither leads nor votes.
LINE = "`HAD_ARBITRATION = none`"


@pytest.fixture
def old_pool(build: Build, tmp_path: Path) -> Lab:
    """Three head nodes, which the last release runs in mode none."""
    lab, released = build(PoolSpec("")), unpacked(LAST_RELEASE, tmp_path / "released")
    for host in lab.hosts:
        host.environment["PYTHONPATH"] = str(released)
    lab.start()
    lab.switch_to_long_lease()
    return lab


def test_an_upgraded_member_refuses_to_change_the_mode(old_pool: Lab) -> None:
    standby = old_pool.peers(old_pool.wait_for_leader())[0]
    assert standby.end() == 0
    standby.environment["PYTHONPATH"] = str(ROOT)
    refused = standby.cli("had")
    assert (refused.returncode, LINE in refused.stderr) == (78, True)


def test_reinstalled_members_form_no_second_pool_although_they_are_a_majority(old_pool: Lab):
    leader = old_pool.wait_for_leader()
    run, others = old_pool.newest_run(), old_pool.peers(leader)
    for host in others:
        assert host.end() == 0
        shutil.rmtree(host.home / "state")
        host.environment["PYTHONPATH"] = str(ROOT)
    old_pool.start(*others)
    for host in others:
        wait_until(lambda host=host: WAITS in host.cli("status").stdout, 60, host.tail)
    for host in others:
        assert host.end() == 0
        host.configure(old_pool.settings(host) | {"HAD_ARBITRATION": "none"})
    old_pool.start(*others)
    wait_until(
        lambda: leader.cli("status").returncode == 0, 60, lambda: leader.cli("status").stdout
    )
    assert old_pool.newest_run().pid == run.pid
    old_pool.assert_no_overlap()
