"""A busy Slurm cluster with a long queue goes to hadelect, has its faults, and goes back.

JOBS=2000 tries another length of the queue, whose figures are not kept.
"""

import itertools
import os
import time

import pytest

from tests.bench.kept import SCALE_PARTS, Part, percentile
from tests.real import burst, busy
from tests.real.machines import on_all
from tests.real.measure.failovers import release_of
from tests.real.measure.trials import load_noted
from tests.real.slurm import STATE
from tests.real.watch import repeated
from tests.support.waiting import wait_until

pytestmark = pytest.mark.timeout(7200, method="signal")
SIZES = [int(os.environ["JOBS"])] if os.environ.get("JOBS") else list(SCALE_PARTS)
STEADY_SECONDS = 60
STATUS_SECONDS = 2
LONGEST_SILENCE = 10
RSYNCD_CONF = f"use chroot = no\nuid = 0\ngid = 0\n[state]\npath = {STATE}\n"
VANISHED = 24  # The exit code of rsync if slurmctld has renamed a file meanwhile.


def time_rsync(part, step, cluster):
    """Bring a plain copy on the standby up to date, just after the standby has caught up."""
    leader, (standby,) = cluster.controllers.leader(), cluster.standby_heads()
    leader.write("/etc/rsyncd.conf", RSYNCD_CONF)
    leader.sh("systemctl start rsync")
    standby.wait_for(f"rsync rsync://{leader}")
    began = time.time()
    done = standby.try_sh(f"rsync -a rsync://{leader}/state /var/plain")
    standby.sh("sync -f /var")
    part.add(f"{step}: rsync", time.time() - began)
    assert done.returncode in {0, VANISHED}, done.stdout


def plain_restart(part, cluster):
    began = time.time()
    busy.type_command(cluster.heads[0], "systemctl restart slurmctld")
    part.add("plain restart: wait", cluster.user.longest_wait(began))


def cut_over(part, cluster):
    began = time.time()
    part.add("cut-over: silence", busy.type_command(cluster.heads[0], "hadelect activate"))
    part.add("cut-over: command", time.time() - began)
    part.add("cut-over: wait", cluster.user.longest_wait(began))
    cluster.tell_the_node()
    first_copy(part, cluster, began)


def first_copy(part, cluster, began):
    """A swing is a `status` that is not OK after one that was."""
    verdicts = []

    def ask():
        done = cluster.login.try_sh("hadelect status")
        if verdicts[-1:] != [not done.returncode]:
            print(time.strftime("%X"), done.stdout, flush=True)
        verdicts.append(not done.returncode)

    with repeated(ask, STATUS_SECONDS):
        cluster.wait_for_catch_up(cluster.heads[1])
        part.add("first copy: catch-up", time.time() - began)
        cluster.wait_until_settled()
    part.add("first copy: swings", list(itertools.pairwise(verdicts)).count((True, False)))
    time_rsync(part, "first copy", cluster)


def steady_state(part, cluster):
    leader, standby = cluster.heads

    def sent():
        return int(leader.sh("cat /sys/class/net/eth0/statistics/tx_bytes"))

    last = max(job.id for job in cluster.user.jobs)
    arrivals, before, began = burst.Arrivals(standby, last), sent(), time.time()
    with arrivals.watching():
        time.sleep(STEADY_SECONDS)
        part.add("traffic", (sent() - before) / 1000 / (time.time() - began))
        accepted = {job.id: job.at for job in cluster.user.jobs if job.id > last}
        wait_until(lambda: arrivals.awaited > max(accepted), 300, lambda: str(arrivals.awaited))
    part.add("lag, p99", percentile(arrivals.lags(accepted), 0.99))
    daemons = map(burst.pid_of_replication, cluster.heads)
    part.add("peak memory", max(map(burst.peak_mb, daemons)))


def handover(part, cluster):
    leader = cluster.controllers.leader()
    leader.sh(f"rsync -a {STATE}/ /var/plain || [ $? = {VANISHED} ]; sync -f /var")
    began = time.time()
    busy.type_command(leader, "hadelect handover")
    moved_at = time.time()
    cluster.wait_for_catch_up(leader)
    part.add("handover: catch-up", time.time() - moved_at)
    part.add("handover: wait", cluster.user.longest_wait(began))
    time_rsync(part, "handover", cluster)


def reboot(part, cluster):
    standby = cluster.heads[0]
    standby.reboot()
    cluster.wait_for_catch_up(standby)
    part.add("reboot: catch-up", time.time() - standby.booted_at)
    time_rsync(part, "reboot", cluster)


def power_cut(part, cluster):
    leader, began = cluster.controllers.leader(), time.time()
    leader.power_off()
    part.add("power cut: wait", cluster.user.longest_wait(began))
    part.add("power cut: lost", len(cluster.user.newly_lost()))
    leader.boot()
    cluster.wait_for_catch_up(leader)
    part.add("power cut: catch-up", time.time() - leader.booted_at)


@pytest.mark.parametrize("jobs", SIZES, ids=lambda jobs: f"{jobs // 1000}k")
def test_scale(root, package, tmp_path, jobs):
    with busy.slurm_without_hadelect(tmp_path, root, jobs) as cluster:
        part = Part(SCALE_PARTS.get(jobs, "scale"), program=release_of("Slurm", cluster.login))
        with load_noted(part):
            on_all(cluster.machines, "sync -f /etc")  # A real queue is older than a few seconds.
            plain_restart(part, cluster)
            cluster.prepare_cut_over(package)
            cut_over(part, cluster)
            cluster.assert_no_job_is_lost()
            on_all(cluster.machines, "sync -f /etc")
            steady_state(part, cluster)
            for step in (handover, reboot):
                step(part, cluster)
                cluster.wait_until_settled()
            cluster.assert_no_job_is_lost()
            power_cut(part, cluster)
        if jobs in SCALE_PARTS:
            part.keep()
        cluster.give_back()
        cluster.assert_no_job_is_lost()
    assert part.figures["cut-over: silence"][0] <= LONGEST_SILENCE
