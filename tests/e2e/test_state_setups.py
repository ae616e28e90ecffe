"""A set-up that cannot work is refused before it does harm, and the scheduler still runs."""

import subprocess

from tests.e2e.administrator import all_ok, not_ok, one_line, typed
from tests.e2e.faults import proves
from tests.e2e.host import Host, Part
from tests.e2e.replicas import Replicated, scripts_in, write_scripts


@proves("state_shared")
def test_a_shared_directory_is_left_alone(keyed: Replicated, mode: str) -> None:
    """All members have one STATE_FILE. The pool is not OK, but each scheduler starts on all jobs:
    the first, one after a failover, and one after a forced handover.
    """
    pool = keyed(mode)
    for host in pool.lab.hosts:
        pool.on_disk(host, pool.lab[0].home / "spool")
    state = pool.state(pool.lab[0])
    write_scripts(state, 10)
    inode = state.stat().st_ino
    pool.start_all()
    first = pool.lab.calm(lease=5)
    not_ok(first, "a directory of its own")
    before = pool.lab.ran()
    first.kill(Part.DAEMON)
    pool.lab.moved(before)
    pool.grown()
    pool.lost_nothing()
    second, before = pool.lab.settled(), pool.lab.ran()
    typed(second, "handover", "--force", "--reason", "maintenance")
    pool.lab.moved(before)
    pool.grown()
    pool.lost_nothing()
    assert (state.stat().st_ino, scripts_in(state)) == (inode, 10), "a version was installed"
    pool.lab.never_two()


def is_refused(host: Host) -> None:
    done = host.cli("check", "config")
    assert done.returncode != 0
    assert "is a mount point" in one_line(done.stdout + done.stderr)


@proves("state_mount_below", mode="majority")
def test_a_mount_below_the_state_is_not_emptied(keyed: Replicated) -> None:
    """The standby with the mount installs nothing and says why. The others go on, and it catches
    up when the mount is gone.
    """
    pool = keyed("majority")
    leader = pool.running(scripts=10)
    standby, other = pool.lab.peers(leader)
    before, disk = pool.lab.ran(), pool.lab.disk()
    (disk.path / "precious").write_text("not the scheduler's\n")
    pool.stop(standby)
    point = pool.state(standby) / "archive"
    point.mkdir()
    subprocess.run(["mount", "--bind", disk.path, point], check=True)
    try:
        is_refused(standby)
        pool.start(standby)
        not_ok(leader, standby.name, f"{point} is a mount point")
        write_scripts(pool.state(leader), 20)
        pool.have_scripts(20, other)
        assert scripts_in(pool.state(standby)) == 10
        assert (point / "precious").exists()
    finally:
        subprocess.run(["umount", "--lazy", point], check=False)
    pool.have_scripts(20)
    assert (disk.path / "precious").exists()
    all_ok(pool.lab.hosts)
    assert pool.lab.ran().pid == before.pid, "the scheduler was touched"
