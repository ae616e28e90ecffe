"""A disk is nearly full, or an administrator deletes too much to make room."""

import os
import shutil

import pytest

from tests.e2e.administrator import (
    command_in,
    run_hadelect,
    wait_for_all_checks_ok,
    wait_for_degraded,
)
from tests.e2e.lab import START_TIMEOUT
from tests.e2e.replicas import Replicated, delete_content, scripts_in
from tests.support.waiting import wait_until


def test_a_nearly_full_disk_is_a_warning_until_there_is_room(keyed: Replicated) -> None:
    pool = keyed("majority")
    leader, _, small = pool.lab.hosts
    disk = pool.lab.disk()
    pool.put_state_on(small, disk.path)
    pool.start_and_wait(leader=leader)
    with (disk.path / "filler").open("wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(disk.path).free - (350 << 10))
    wait_for_degraded(leader, small.name, "room is short", str(disk.path))
    pool.wait_for_job_everywhere(pool.wait_for_more_jobs())
    disk.repair()
    wait_for_all_checks_ok(pool.lab.hosts)


def test_a_leader_without_room_to_save_keeps_its_scheduler(keyed: Replicated) -> None:
    """The deletion reaches no standby until an operator accepts that the leader saves no copy."""
    pool = keyed("majority")
    leader, standby, _ = pool.lab.hosts
    settings = {**pool.lab.settings(leader), **pool.settings(leader)}
    leader.configure({**settings, "HAD_STATE_DIR": pool.lab.disk().state})
    pool.start_and_wait(scripts=40, leader=leader)
    before = pool.lab.newest_run()
    with pool.frozen(leader):
        delete_content(pool.state(leader))
    text = wait_for_degraded(standby, leader.name, "cannot be saved", "--accept-unsaved")
    pool.wait_for_more_jobs()
    assert scripts_in(pool.state(standby)) == 40
    run_hadelect(leader, *command_in(text, "state accept"))
    pool.wait_for_scripts(0)
    assert 40 in [scripts_in(copy.files) for copy in pool.alarms(standby)]
    assert pool.lab.newest_run().pid == before.pid


@pytest.mark.parametrize("role", ["leader", "standby"])
def test_replication_goes_on_after_its_store_is_deleted(keyed: Replicated, role: str) -> None:
    pool = keyed("majority")
    leader = pool.start_and_wait(scripts=10)
    host = leader if role == "leader" else pool.lab.peers(leader)[0]
    before, store = pool.lab.newest_run(), host.home / "state/replication"
    shutil.rmtree(store.rename(host.home / "deleted"), ignore_errors=True)
    wait_until((store / "aside").exists, START_TIMEOUT, host.tail)
    pool.wait_for_job_everywhere(pool.wait_for_more_jobs())
    wait_for_all_checks_ok(pool.lab.hosts)
    assert pool.lab.newest_run().pid == before.pid
