"""The files of many jobs: their first copy, a backup and a restore, each beside a plain tool.

The backup differs from the present state in every file, and the scheduler writes a file when
it stops. Each plain tool is followed by a sync of its file system.
"""

import os
import subprocess
import time
from pathlib import Path

from tests.bench import pools
from tests.bench.pools import PATIENCE, Figures, rsync_daemon, seconds_with_sync, state_of
from tests.e2e.host import Host
from tests.e2e.journals import with_module
from tests.e2e.lab import Lab
from tests.replication.slurm_writer import SlurmWriter

FILE_BYTES = 500
JOB_STATE_BYTES = 1000  # For each job. Slurm writes this file anew when it stops.


def measure(jobs: int) -> Figures:
    name = f"{jobs:,} jobs"
    stop = "/bin/cp $(STATE_FILE)/../../job_state $(STATE_FILE)/job_state"
    # With many jobs, one periodic comparison follows the other, and the daemons never rest.
    with pools.replicating_lab(HAD_PRE_STOP=stop, REPLICATION_INTERVAL=86400) as lab:
        SlurmWriter(state_of(lab.hosts[0])).save()
        leader, standby = pools.start(lab, "job_state", *with_module("slurm"))
        (leader.home / "job_state").write_bytes(os.urandom(jobs * JOB_STATE_BYTES))
        state, backup, plain = state_of(leader), leader.home / "backup.tar", leader.home / "plain"

        ours = _new_jobs(leader, standby, jobs)
        with rsync_daemon(leader) as address:
            rsync = seconds_with_sync(
                standby, "rsync", "-a", f"{address}/state", standby.home / "plain"
            )
        yield from _beside(f"{name}: first copy", ours, "rsync", rsync)

        ours = _typed(leader, "state", "backup", str(backup))
        tar = seconds_with_sync(leader, "tar", "-cf", leader.home / "plain.tar", "-C", state, ".")
        yield from _beside(f"{name}: backup", ours, "tar", tar)

        cp = seconds_with_sync(leader, "cp", "-a", state, plain)
        _new_jobs(leader, standby, jobs)
        whole, gap = _restore(lab, leader, backup)
        subprocess.run(["diff", "-rq", plain, state], check=True)
        yield from _beside(f"{name}: no scheduler in a restore", gap, "cp -a", cp)
        yield from _beside(f"{name}: whole restore", whole, "cp -a", cp)
        _await_copy(leader, standby)


def _beside(what: str, ours: float, tool: str, theirs: float) -> Figures:
    yield f"{what}, against {tool}", ours / theirs
    yield what, ours


def _new_jobs(leader: Host, standby: Host, jobs: int) -> float:
    """Replace all jobs at once, and return the seconds until the standby has the new ones."""
    made, live = leader.home / "made", state_of(leader) / "jobs"
    for number in range(jobs):
        script = job_script(made, number)
        script.parent.mkdir(parents=True)
        for file in (script, script.with_name("environment")):
            file.write_bytes(os.urandom(FILE_BYTES))
    pools.sync(leader)
    began = time.monotonic()
    if live.exists():
        live.rename(leader.home / "replaced")
    made.rename(live)
    _await_copy(leader, standby)
    seconds = time.monotonic() - began
    pools.wait_until_idle((leader, standby))
    return seconds


def _await_copy(leader: Host, standby: Host) -> None:
    ours, theirs = (job_script(state_of(host) / "jobs", 0) for host in (leader, standby))
    pools.poll(lambda: theirs.exists() and theirs.read_bytes() == ours.read_bytes(), standby)


def job_script(state: Path, number: int) -> Path:
    return state / f"hash.{number % 10}" / f"job.{number}" / "script"


def _restore(lab: Lab, leader: Host, backup: Path) -> tuple[float, float]:
    """Return the seconds of the whole command, and those without a scheduler."""
    before = lab.newest_run().pid
    whole = _typed(leader, "state", "restore", str(backup), "--yes", "--reason", "bench")
    pools.poll(lambda: lab.newest_run().pid != before, leader)
    runs = {run.pid: run for run in lab.journal.runs()}  # newest_run() reads only the end.
    return whole, (runs[lab.newest_run().pid].first - runs[before].last) / 1e9


def _typed(host: Host, *words: str) -> float:
    began = time.monotonic()
    answer = host.cli(*words, within=PATIENCE)
    assert answer.returncode == 0, answer.stdout + answer.stderr
    return time.monotonic() - began
