"""A burst of `sbatch`: the CPU time of the leader's replication daemon, beside slurmctld's.

A real slurmctld without compute nodes writes the leader's state. HAD runs only the test program.
"""

import shutil
import subprocess
import sys
from collections.abc import Iterator

from tests.bench import bench_burst
from tests.bench.bench_jobs import MEMORY, PATIENCE
from tests.bench.bench_queue import cpu_ms, cpu_ms_of
from tests.bench.bench_replication import job_script, peak_mb, state_of
from tests.bench.table import Goal, Row, main_goal, row
from tests.support.waiting import wait_until

USERS = 3
SBATCH = "sbatch -Q --hold -o /dev/null --wrap true"
SETTINGS = """
ClusterName=bench
SlurmctldHost=localhost(127.0.0.1)
AuthType=auth/none
CredType=cred/none
StateSaveLocation={state}
SlurmctldPidFile={home}/slurmctld.pid
SlurmctldLogFile={home}/slurmctld.log
MailProg=/bin/true
MaxJobCount=1000000
MessageTimeout=100
NodeName=node NodeAddr=127.0.0.1
PartitionName=all Nodes=node Default=YES
"""


def measure(jobs: int) -> Iterator[Row]:
    if not (shutil.which("slurmctld") and shutil.which("sbatch")):
        print("not measured: slurmctld or sbatch is not installed", file=sys.stderr)
        return
    with bench_burst.pool() as (_, _, (leader, standby)):
        settings = leader.home / "slurm.conf"
        settings.write_text(SETTINGS.format(state=state_of(leader), home=leader.home))
        slurm = "env", f"SLURM_CONF={settings}"
        pid = leader.service(*slurm, "slurmctld", "-D", "-c", "-i").pid
        wait_until((state_of(leader) / "clustername").exists, 60, leader.tail)
        before = cpu_ms(leader), cpu_ms_of(pid)
        burst = f"seq {jobs} | xargs -P {USERS} -I NUMBER {SBATCH}"
        subprocess.run([*leader.inside(), *slurm, "sh", "-c", burst], check=True)
        wait_until(job_script(state_of(standby), jobs).exists, PATIENCE, standby.tail)
        ours, theirs = cpu_ms(leader) - before[0], cpu_ms_of(pid) - before[1]
        memory = [peak_mb(leader), peak_mb(standby)]
    name = f"{jobs:,} times sbatch"
    what = f"{name}: the leader's CPU, against slurmctld's"
    yield main_goal(what, "x", [ours / theirs], Goal(median=0.5))
    yield row("  hadelect, for a job", "ms", [ours / jobs])
    yield row("  slurmctld, for a job", "ms", [theirs / jobs])
    yield main_goal(f"{name}: peak memory", "MB", memory, MEMORY)
