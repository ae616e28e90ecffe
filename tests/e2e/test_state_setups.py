"""A set-up that cannot work is refused before it does harm, and the scheduler still runs."""

import subprocess

from tests.e2e.administrator import (
    one_line,
    run_hadelect,
    wait_for_all_checks_ok,
    wait_for_degraded,
)
from tests.e2e.host import Host, Part
from tests.e2e.replicas import Replicated, scripts_in, write_scripts


def test_a_shared_directory_is_left_alone(keyed: Replicated, mode: str) -> None:
    """All members have the same STATE_FILE.

    The pool is not OK, but each scheduler finds all jobs.
    """
    pool = keyed(mode)
    for host in pool.lab.hosts:
        pool.put_state_on(host, pool.lab[0].home / "spool")
    state = pool.state(pool.lab[0])
    write_scripts(state, 10)
    inode = state.stat().st_ino
    pool.start_all()
    first = pool.lab.switch_to_long_lease(lease=5)
    wait_for_degraded(first, "a directory of its own")
    before = pool.lab.newest_run()
    first.kill(Part.DAEMON)
    pool.lab.wait_for_run_after(before)
    pool.wait_for_more_jobs()
    pool.assert_lost_nothing()
    second, before = pool.lab.wait_for_leader(), pool.lab.newest_run()
    run_hadelect(second, "handover", "--force", "--reason", "maintenance")
    pool.lab.wait_for_run_after(before)
    pool.wait_for_more_jobs()
    pool.assert_lost_nothing()
    assert (state.stat().st_ino, scripts_in(state)) == (inode, 10), "a version was installed"
    pool.lab.assert_no_overlap()


def assert_mount_point_is_refused(host: Host) -> None:
    done = host.cli("check", "config")
    assert done.returncode != 0
    assert "is a mount point" in one_line(done.stdout + done.stderr)


def test_a_mount_below_the_state_is_not_emptied(keyed: Replicated) -> None:
    """The standby installs no version and says why. It catches up when the mount is gone."""
    pool = keyed("majority")
    leader = pool.start_and_wait(scripts=10)
    standby, other = pool.lab.peers(leader)
    before, disk = pool.lab.newest_run(), pool.lab.disk()
    (disk.path / "precious").write_text("not the scheduler's\n")
    pool.stop(standby)
    point = pool.state(standby) / "archive"
    point.mkdir()
    subprocess.run(["mount", "--bind", disk.path, point], check=True)
    try:
        assert_mount_point_is_refused(standby)
        pool.start(standby)
        wait_for_degraded(leader, standby.name, f"{point} is a mount point")
        write_scripts(pool.state(leader), 20)
        pool.wait_for_scripts(20, other)
        assert scripts_in(pool.state(standby)) == 10
        assert (point / "precious").exists()
    finally:
        subprocess.run(["umount", "--lazy", point], check=False)
    pool.wait_for_scripts(20)
    assert (disk.path / "precious").exists()
    wait_for_all_checks_ok(pool.lab.hosts)
    assert pool.lab.newest_run().pid == before.pid, "the scheduler was touched"
