"""`status` raises no false alarm."""

import os
import time

import pytest

from tests.real.slurm_faults import judged_pool

SECONDS = float(os.environ.get("HADELECT_STEADY", "1800"))


@pytest.mark.timeout(SECONDS + 900, method="signal")
def test_a_healthy_pool_under_a_stream_of_jobs_stays_ok(root, package, tmp_path):
    with judged_pool(tmp_path, root, package) as judge:
        cluster, looks, end = judge.cluster, 0, time.monotonic() + SECONDS
        members = [*cluster.heads, cluster.login]
        while time.monotonic() < end:
            members[looks % len(members)].sh("hadelect status; code=$?; sleep 1; exit $code")
            looks += 1
            judge.cancel_old_jobs()
        assert not judge.check_promises()
    print(f"`status` was OK {looks} times, during {len(judge.jobs)} jobs")
