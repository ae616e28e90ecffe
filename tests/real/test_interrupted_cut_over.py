"""`activate` is interrupted and repeated, on a Slurm cluster with JOBS jobs and a busy user."""

import contextlib
import os
import re
import signal
import time
from pathlib import Path

import pytest

from tests.real import burst, busy
from tests.real.full_queue import JOBS

pytestmark = pytest.mark.timeout(3600, method="signal")


def is_amid_the_state(head):
    """Return whether the replication daemon has read about as many files as there are jobs."""
    with contextlib.suppress(OSError, ValueError):  # It does not run yet.
        counters = Path(f"/proc/{burst.pid_of_replication(head)}/io").read_text()
        return int(re.findall(r"syscr: (\d+)", counters)[0]) > JOBS
    return False


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=["SIGINT", "SIGKILL"])
@pytest.mark.parametrize("moment", ["before", "after"])
def test_no_job_is_lost_by_a_signal_around_the_stop(root, package, tmp_path, moment, number):
    with busy.slurm_without_hadelect(tmp_path, root, JOBS) as cluster:
        first, second = cluster.heads
        cluster.prepare_cut_over(package)
        old = set(first.pids_of("slurmctld"))

        def is_stopped():
            return old.isdisjoint(first.pids_of("slurmctld"))

        activate = busy.start(first, "hadelect activate")
        while not (is_stopped() or (moment == "before" and is_amid_the_state(first))):
            assert activate.poll() is None, activate.communicate()[0]
            time.sleep(0.02)
        os.killpg(activate.pid, number)
        busy.follow(activate)
        assert is_stopped() == (moment == "after"), "the old slurmctld must run during the copy"
        if (moment, number) != ("after", signal.SIGKILL):
            cluster.user.wait_for_jobs(10)  # The interrupted copy lacks these jobs.

        busy.type_command(first, "hadelect activate")
        cluster.tell_the_node()
        cluster.assert_no_job_is_lost()
        cluster.wait_until_settled()
        busy.type_command(first, "hadelect handover")
        assert cluster.controllers.leader() is second
        cluster.assert_no_job_is_lost()
