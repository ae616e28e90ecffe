"""What the supervisor does where a kernel lacks or refuses a feature."""

import signal
import subprocess
import sys

from hadelect.supervisor.fence import CgroupFence
from tests.support import needs


def test_the_processes_of_a_unit_are_killed_one_by_one(tmp_path):
    """Before Linux 5.14, a cgroup has no file cgroup.kill. A plain directory imitates that."""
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


# The kernel refuses SCHED_RR with the priority 0.
WITHOUT_REAL_TIME = """
import os
from hadelect.supervisor.linux import raise_priority
os.setpriority(os.PRIO_PROCESS, 0, 0)
os.sched_param = lambda _, lowest=os.sched_param(0): lowest
raise_priority()
print(os.nice(0), flush=True)
os.system("nice")
"""


@needs.PRIORITY.mark
def test_without_real_time_only_the_caller_gets_the_lowest_nice_value():
    assert subprocess.check_output([sys.executable, "-c", WITHOUT_REAL_TIME]) == b"-20\n0\n"
