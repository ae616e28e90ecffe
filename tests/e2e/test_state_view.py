"""The scheduler sees other files at STATE_FILE than hadelect does, and nothing is lost."""

import subprocess
from pathlib import Path

from tests.e2e.administrator import one_line, run_hadelect, wait_for_degraded, wait_for_status_ok
from tests.e2e.replicas import Replicated


def test_sigterm_saves_what_went_to_a_replaced_file(keyed: Replicated) -> None:
    """Planned moves are refused. The saved copy has every job, and can be restored."""
    pool = keyed("majority")
    leader = pool.start_and_wait(scripts=10)
    subprocess.run(["sed", "-i", "s/x/y/", pool.state(leader) / "jobs"], check=True)
    wait_for_degraded(leader, "jobs was replaced", "hadelect restart")
    assert "jobs was replaced" in one_line(leader.cli("explain").stdout)
    for move in (("handover",), ("drain", leader.name)):
        done = leader.cli(*move, "--reason", "maintenance")
        assert done.returncode
        assert "jobs was replaced" in one_line(done.stderr)
    pool.stop_hads()
    taken = pool.ledger.last_job()
    (copy,) = pool.alarms(leader)
    assert int((copy.files / "jobs").read_text().split()[-1]) >= taken
    run_hadelect(leader, "state", "restore", copy.name, "--reason", "sed")
    pool.lab.start()
    pool.wait_for_more_jobs()
    assert pool.jobs_at_start() >= taken
    wait_for_status_ok(pool.lab.hosts)


def test_a_standby_with_a_bind_mount_is_passed_over(keyed: Replicated, tmp_path: Path) -> None:
    """A container has the mount. The pool is OK again when that container has ended."""
    pool = keyed("majority")
    leader = pool.start_and_wait(scripts=10)
    standby, other = pool.lab.peers(leader)
    (tmp_path / "jail").mkdir()
    mount = f"mount --bind {pool.state(standby)} {tmp_path}/jail && read _"
    with subprocess.Popen(["unshare", "--mount", "sh", "-c", mount], stdin=subprocess.PIPE):
        wait_for_degraded(leader, standby.name, "jail is a bind mount")
        assert "only if no other head node can" in one_line(standby.cli("explain").stdout)
        done = leader.cli("handover", "--to", standby.name)
        assert "jail is a bind mount" in one_line(done.stderr)
        run_hadelect(leader, "handover")
        assert pool.lab.wait_for_leader() is other
    wait_for_status_ok(pool.lab.hosts)
