"""Before Linux 5.14, a cgroup has no file cgroup.kill. A plain directory imitates that."""

import signal
import subprocess

from hadelect.supervisor.fence import CgroupFence


def test_the_processes_of_a_unit_are_killed_one_by_one(tmp_path):
    (tmp_path / "below").mkdir()
    (tmp_path / "cgroup.events").write_text("populated 1\n")
    with (
        subprocess.Popen(["cat"], stdin=subprocess.PIPE) as first,
        subprocess.Popen(["cat"], stdin=subprocess.PIPE) as second,
    ):
        (tmp_path / "cgroup.procs").write_text(f"{first.pid}\n")
        (tmp_path / "below/cgroup.procs").write_text(f"{second.pid}\n")
        fence = CgroupFence(str(tmp_path))
        fence.kill()
        assert not fence.is_gone(), "only the kernel's word proves the kill"
    assert first.returncode == second.returncode == -signal.SIGKILL
