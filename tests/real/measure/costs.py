"""What hadelect costs beside a real slurmctld, and the benches that the manual shows."""

import contextlib
import itertools
import re
import time
from pathlib import Path

import pytest

from tests.bench import (
    bench_failover,
    bench_jobs,
    bench_journal,
    bench_large_file,
    system_keepalived,
)
from tests.bench.kept import Part
from tests.bench.system import Blow
from tests.real import burst
from tests.real.machines import run
from tests.real.measure.failovers import release_of
from tests.real.measure.trials import TRIALS, load_noted
from tests.support.processes import command_of

pytestmark = pytest.mark.timeout(7200, method="signal")
IDLE_SECONDS = 60
BURST_JOBS, STORED_JOBS = 20_000, 10_000


def own_processes(machine):
    lists = (machine.cgroup / "payload/system.slice").glob("hadelect-*.service/**/cgroup.procs")
    pids = [int(pid) for path in lists for pid in path.read_text().split()]
    return [pid for pid in pids if "hadelect" in " ".join(command_of(pid))]


def pss_mb(pid):
    return int(re.findall(r"Pss:\s+(\d+)", Path(f"/proc/{pid}/smaps_rollup").read_text())[0]) / 1000


def measure_idle(part, cluster):
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    for _, command in itertools.product(TRIALS, ("leader", "status")):
        times = leader.sh(f"TIMEFORMAT='%U %S'; time hadelect {command} &>/dev/null")
        part.add(f"CPU of {command}", sum(map(float, times.split())))
    roles = {"leader": leader, "standby": standby, "witness": cluster.login}
    pids = {role: own_processes(machine) for role, machine in roles.items()}
    before = {role: sum(map(burst.cpu_seconds, pids[role])) for role in roles}
    time.sleep(IDLE_SECONDS)
    for role in roles:
        assert pids[role], f"hadelect has no process on the {role}"
        used = sum(map(burst.cpu_seconds, pids[role])) - before[role]
        part.add(f"idle {role}: CPU", 100 * used / IDLE_SECONDS)
        part.add(f"idle {role}: memory", sum(map(pss_mb, pids[role])))


def test_burst(root, package, tmp_path):
    with burst.pool(tmp_path, root, package, jobs=BURST_JOBS) as cluster:
        part = Part("burst", program=release_of("Slurm", cluster.login))
        with load_noted(part):
            measure_idle(part, cluster)
            burst.measure(part, cluster, BURST_JOBS)
    part.keep()


def test_copies():
    """The benches assert that each copy is complete."""
    part = Part("copies", program=f"rsync {run('rsync', '--version').split()[2]}")
    benches = (
        bench_large_file.measure(1024),
        bench_jobs.measure(STORED_JOBS),
        bench_journal.measure(),
    )
    with load_noted(part):
        for figure, value in itertools.chain(*benches):
            part.add(figure, value)
    part.keep()


def test_keepalived(tmp_path_factory):
    part = Part("keepalived", program=f"keepalived {system_keepalived.release()}")
    for name, build in bench_failover.SYSTEMS.items():
        home = tmp_path_factory.mktemp("peer")
        with load_noted(part), contextlib.closing(build(name, home / "lab")) as system:
            for _, blow in itertools.product(TRIALS, Blow):
                trial = bench_failover.trial(system, blow)
                assert not (trial.overlap_ms and name.startswith("hadelect"))
                part.add(f"{name}: {blow.value}", trial.wait_ms)
                part.add(f"{name}: {blow.value}: overlap", trial.overlap_ms)
    part.keep()
