"""The files of many jobs: their first copy, a backup and a restore, each beside a plain tool.

The backup differs from the present state in every file, and the scheduler writes a file when
it stops. Each plain tool is followed by a sync of its file system.
"""

import os
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from tests.bench import bench_burst
from tests.bench.bench_queue import IDLE_SHARE, JOB_STATE_BYTES, cpu_ms
from tests.bench.bench_replication import job_script, peak_mb, rsync_daemon, state_of
from tests.bench.table import Goal, Row, main_goal, row
from tests.e2e.host import Host
from tests.e2e.lab import Lab

PATIENCE = 3600.0
FILE_BYTES = 500
MEMORY = Goal(p99=200)


def measure(jobs: int) -> Iterator[Row]:
    name = f"{jobs:,} jobs"
    stop = "cp job_state spool/state/job_state"
    # With many jobs, one periodic comparison follows the other, and the daemons never rest.
    with bench_burst.pool(stop, REPLICATION_INTERVAL=86400) as (lab, _, heads):
        leader, standby = heads
        (leader.home / "job_state").write_bytes(os.urandom(jobs * JOB_STATE_BYTES))
        state, backup, plain = state_of(leader), leader.home / "backup.tar", leader.home / "plain"

        ours = _new_jobs(leader, standby, jobs)
        with rsync_daemon(leader) as address:
            rsync = _synced(standby, "rsync", "-a", f"{address}/state", standby.home / "plain")
        yield from _beside(f"{name}: first copy", ours, "rsync", rsync, 2)

        ours = _typed(leader, "state", "backup", str(backup))
        tar = _synced(leader, "tar", "-cf", leader.home / "plain.tar", "-C", state, ".")
        yield from _beside(f"{name}: backup", ours, "tar", tar, 3)
        yield row("  a command that does nothing", "s", [_typed(leader, "state", "list")])

        cp = _synced(leader, "cp", "-a", state, plain)
        _new_jobs(leader, standby, jobs)
        whole, gap = _restore(lab, leader, backup)
        subprocess.run(["diff", "-rq", plain, state], check=True)
        yield from _beside(f"{name}: no scheduler in a restore", gap, "cp -a", cp, 1)
        yield from _beside(f"{name}: whole restore", whole, "cp -a", cp, 3)
        _await_copy(leader, standby)
        _await_rest(heads)
        yield main_goal(f"{name}: peak memory for these", "MB", list(map(peak_mb, heads)), MEMORY)


def _beside(what: str, ours: float, tool: str, theirs: float, goal: float) -> Iterator[Row]:
    yield main_goal(f"{what}, against {tool}", "x", [ours / theirs], Goal(median=goal))
    yield row(what, "s", [ours])
    yield row(f"  {tool} and sync", "s", [theirs])


def _new_jobs(leader: Host, standby: Host, jobs: int) -> float:
    """Replace all jobs at once, and return the seconds until the standby has the new ones."""
    made, live = leader.home / "made", state_of(leader) / "jobs"
    for number in range(jobs):
        script = job_script(made, number)
        script.parent.mkdir(parents=True)
        for file in (script, script.with_name("environment")):
            file.write_bytes(os.urandom(FILE_BYTES))
    _sync(leader)
    began = time.monotonic()
    if live.exists():
        live.rename(leader.home / "replaced")
    made.rename(live)
    _await_copy(leader, standby)
    seconds = time.monotonic() - began
    _await_rest((leader, standby))
    return seconds


def _await_copy(leader: Host, standby: Host) -> None:
    ours, theirs = (job_script(state_of(host) / "jobs", 0) for host in (leader, standby))
    _await(lambda: theirs.exists() and theirs.read_bytes() == ours.read_bytes(), standby)


def _await_rest(heads: tuple[Host, Host]) -> None:
    def is_idle() -> bool:
        before = sum(map(cpu_ms, heads))
        time.sleep(1)
        return sum(map(cpu_ms, heads)) - before < 2 * IDLE_SHARE * 1000

    _await(lambda: is_idle() and is_idle(), heads[0])


def _await(is_done: Callable[[], bool], host: Host) -> None:
    """Poll at a fixed interval, because the pauses of wait_until would blur the measured time."""
    deadline = time.monotonic() + PATIENCE
    while not is_done():
        assert time.monotonic() < deadline, host.tail()
        time.sleep(0.05)


def _restore(lab: Lab, leader: Host, backup: Path) -> tuple[float, float]:
    """Return the seconds of the whole command, and those without a scheduler."""
    before = lab.newest_run().pid
    whole = _typed(leader, "state", "restore", str(backup), "--yes", "--reason", "bench")
    _await(lambda: lab.newest_run().pid != before, leader)
    runs = {run.pid: run for run in lab.journal.runs()}  # newest_run() reads only the end.
    return whole, (runs[lab.newest_run().pid].first - runs[before].last) / 1e9


def _typed(host: Host, *words: str) -> float:
    began = time.monotonic()
    answer = host.cli(*words, within=PATIENCE)
    assert answer.returncode == 0 or "list" in words, answer.stdout + answer.stderr
    return time.monotonic() - began


def _synced(host: Host, *words: str | Path) -> float:
    _sync(host)
    began = time.monotonic()
    subprocess.run([*host.inside(), *words], check=True)
    _sync(host)
    return time.monotonic() - began


def _sync(host: Host) -> None:
    subprocess.run(["sync", "-f", host.home], check=True)
