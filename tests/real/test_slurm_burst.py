"""Thousands of jobs are submitted in a loop. JOBS=100000 makes the measured burst longer."""

import contextlib
import json
import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.burst import Arrivals, Burst, cpu_seconds, peak_mb, pid_of_replication, script_on
from tests.real.machines import Machine, Site, journals_shown, on_all
from tests.real.manual import wait_for_status_ok
from tests.real.slurm import NAMES, POOL_CONF, SAVE_SECONDS, SlurmCluster
from tests.real.watch import LOOK_SECONDS, repeated
from tests.support.waiting import wait_until

JOBS = int(os.environ.get("JOBS") or 20_000)
SHARES = 4  # The burst has this many parts, and the CPU time per job is printed for each part.
CUTS, JOBS_BEFORE_CUT = 5, 2000
FITTING_JOBS = 6000
WATCHES = Path("/proc/sys/fs/inotify/max_user_watches")
LEAVE_INODES = """
mkdir /var/others; cd /var/others
seq $(($(df --output=iavail /var | tail -1) - {})) | xargs touch
"""


@contextlib.contextmanager
def pool(home: Path, root: Path, package: Path, settings: str = "") -> Iterator[SlurmCluster]:
    site = Site(home, root, NAMES, gigabytes=max(2, JOBS // 12_500))
    cluster = SlurmCluster(site)
    with site.running(), journals_shown(site.machines):
        cluster.install(package, POOL_CONF.replace("Count=20000", "Count=200000") + settings)
        cluster.set_up()
        wait_for_status_ok(cluster.login)
        with repeated(cluster.controllers.look, 10 * LOOK_SECONDS):
            yield cluster
        cluster.controllers.assert_no_overlap()


def waiting(cluster: SlurmCluster) -> set[int]:
    return set(map(int, cluster.login.sh("squeue -h -t pending -o %i").split()))


@pytest.mark.timeout(3600, method="signal")
def test_every_job_of_a_burst_reaches_the_standby(root, package, tmp_path, quiet):
    """The figures are printed for docs/reference/measurements.md."""
    assert int(WATCHES.read_text()) > 4.2 * JOBS, f"both head nodes share the host's {WATCHES}"
    with pool(tmp_path, root, package) as cluster, quiet.alone():
        leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
        pids = min(leader.pids_of("slurmctld")), *map(pid_of_replication, (leader, standby))
        arrivals, accepted, costs = Arrivals(standby, 1), {}, []
        with arrivals.watching():
            for _ in range(SHARES):
                before = list(map(cpu_seconds, pids))
                accepted |= Burst(cluster.login, JOBS // SHARES).wait()
                costs.append(
                    [cpu_seconds(pid) - was for pid, was in zip(pids, before, strict=True)]
                )
            wait_until(lambda: arrivals.awaited > max(accepted), 120, lambda: str(arrivals.awaited))
        seconds = max(accepted.values()) - min(accepted.values())
        print(f"{len(accepted)} jobs in {seconds:.0f} s; lag: {arrivals.lags(accepted)}")
        names = "slurmctld", "the leader's replication", "the standby's replication"
        for name, pid, used in zip(names, pids, zip(*costs, strict=True), strict=True):
            each = ", ".join(f"{1000 * one * SHARES / JOBS:.2f}" for one in used)
            print(f"{name}: {sum(used):.1f} s of CPU ({each} ms a job), {peak_mb(pid)} MB")
        assert len(accepted) >= JOBS
        leader.sh("hadelect handover --reason trial")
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
    with pool(tmp_path, root, package, "MinJobAge=10\n") as cluster:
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
