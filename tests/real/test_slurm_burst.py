"""Thousands of jobs are submitted in a loop. JOBS=100000 makes the measured burst longer."""

import contextlib
import json
import os
import time

import pytest

from tests.bench.kept import Part
from tests.real.burst import (
    Burst,
    measure,
    pool,
    script_on,
)
from tests.real.machines import Machine, on_all
from tests.real.manual import wait_for_status_ok
from tests.real.slurm import SAVE_SECONDS, SlurmCluster
from tests.support.waiting import wait_until

JOBS = int(os.environ.get("JOBS") or 20_000)
CUTS, JOBS_BEFORE_CUT = 5, 2000
FITTING_JOBS = 6000
LEAVE_INODES = """
mkdir /var/others; cd /var/others
seq $(($(df --output=iavail /var | tail -1) - {})) | xargs touch
"""


def waiting(cluster: SlurmCluster) -> set[int]:
    return set(map(int, cluster.login.sh("squeue -h -t pending -o %i").split()))


@pytest.mark.timeout(3600, method="signal")
def test_every_job_of_a_burst_reaches_the_standby(root, package, tmp_path, quiet):
    with pool(tmp_path, root, package, jobs=JOBS) as cluster, quiet.alone():
        accepted = measure(Part("burst"), cluster, JOBS)
        cluster.controllers.leader().sh("hadelect handover --reason trial")
        cluster.wait_for_answer()
        assert waiting(cluster) == set(accepted)


def stated_lag(machine: Machine, standby: Machine) -> float:
    rows = json.loads(machine.sh("hadelect status --format json 2>/dev/null || true"))["members"]
    return next(
        it["replica"]["lag_seconds"] for it in rows if it["member"].startswith(standby.name)
    )


def cut_power_in_a_burst(cluster: SlurmCluster, survivors: set[int]) -> None:
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    wait_until(lambda: stated_lag(cluster.login, standby) < 1, 300, lambda: "it does not catch up")
    burst = Burst(cluster.login, JOBS, with_short_jobs=True)
    try:
        wait_until(
            lambda: len(burst.accepted()) > JOBS_BEFORE_CUT, 300, lambda: "no job is accepted"
        )
        asked_at, lag = time.time(), stated_lag(cluster.login, standby)
        cut_at = time.time()
        leader.power_off()
        before = len(burst.accepted())
        wait_until(
            lambda: len(burst.accepted()) > before + 100, 120, lambda: "users are not served"
        )
    finally:
        accepted = burst.stop()
    queue = waiting(cluster)
    lost = [at for number, at in accepted.items() if number not in queue]
    oldest = min(lost, default=cut_at)
    print(f"lag {lag:.1f} s; {len(lost)} jobs lost, the oldest {cut_at - oldest:.1f} s old")
    assert oldest >= asked_at - lag - SAVE_SECONDS
    assert survivors <= queue
    survivors |= queue.intersection(accepted)
    without = [one for one in queue if not has_script(standby, one)]
    assert not waiting(cluster).intersection(without)
    assert not standby.sh("grep 'Script for .* lost' /var/log/slurm/slurmctld.log", code=None)
    leader.boot()
    wait_for_status_ok(cluster.login, 300)


def has_script(head: Machine, number: int) -> bool:
    with contextlib.suppress(FileNotFoundError):  # A short job may have been purged meanwhile.
        return b"\ntrue\n" in script_on(head, number).read_bytes()
    return False


def test_a_power_cut_in_a_burst_loses_only_the_lag_and_the_unsaved_jobs(root, package, tmp_path):
    """Short jobs run beside the burst, and are purged."""
    with pool(tmp_path, root, package, "MinJobAge=10\n", JOBS) as cluster:
        survivors = set[int]()
        for _ in range(CUTS):
            cut_power_in_a_burst(cluster, survivors)


def test_a_lack_of_inodes_for_the_second_copy_harms_no_job(root, package, tmp_path):
    with pool(tmp_path, root, package) as cluster:
        leader = cluster.controllers.leader()
        pids = leader.pids_of("slurmctld")
        on_all(cluster.heads, LEAVE_INODES.format(4 * FITTING_JOBS))
        accepted = Burst(cluster.login, FITTING_JOBS).wait()
        assert len(accepted) == FITTING_JOBS
        cluster.login.wait_for("hadelect status | grep 'inodes are short'")
        print(cluster.login.sh("hadelect status", code=1))
        assert (leader.pids_of("slurmctld"), waiting(cluster)) == (pids, set(accepted))
        on_all(cluster.heads, "rm -r /var/others")
        wait_for_status_ok(cluster.login)
        leader.power_off()
        cluster.wait_for_answer()
        assert waiting(cluster) == set(accepted)
