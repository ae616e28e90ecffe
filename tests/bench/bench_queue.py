"""What the length of a Slurm queue costs: one small change, a stream of jobs, a planned move."""

import itertools
import os
import statistics
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.bench.bench_replication import MEMORY, PATIENCE, job_script, peak_mb, state_of, submit
from tests.bench.lives import Schedulers
from tests.bench.system import SETTLING
from tests.bench.system_hadelect import AS_SHIPPED, built
from tests.bench.table import Goal, Row, main_goal, row
from tests.e2e.host import Host
from tests.e2e.lab import Lab, PoolSpec
from tests.e2e.replicas import replication_settings
from tests.support.waiting import wait_until

# The CPU time for one change, as a multiple of the time with FEW jobs.
GOALS = {10_000: Goal(median=1.3), 100_000: Goal(median=2)}
FEW = 1000  # The jobs in the short queue.
AT_ONCE = 2500  # The bench waits for the standby after each batch of this many jobs.
IN_MEMORY = {100_000: "/dev/shm"}  # A slow disk would need half an hour to create the files.
JUDGED = 10_000  # The stream and the moves are measured with this many jobs.
JOBS_A_SECOND = 9
JOB_STATE_BYTES = 1000  # For each job. Slurm writes this file anew when it stops.
STOP_SECONDS = 1  # The shortest time that slurmctld needs to stop.
FIRST_UID = 64_000  # No account has these uids.
IDLE_SHARE = 0.03  # Of a core.


@dataclass(frozen=True, slots=True)
class Amount:
    jobs: Sequence[int] = tuple(GOALS)
    changes: int = 20
    stream_seconds: int = 30
    moves: int = 5


def measure(amount: Amount) -> list[Row]:
    rows = list[Row]()
    for jobs in amount.jobs:
        pool = PoolSpec("majority", witnesses=1, preset="", more=AS_SHIPPED)
        with built(pool, IN_MEMORY.get(jobs)) as lab:
            _start(lab)
            rows += _rows(lab, jobs, amount)
    return rows


def _start(lab: Lab) -> None:
    for host in lab.hosts:
        state = state_of(host)
        state.mkdir(parents=True)
        stop = host.home / "stop"
        stop.write_text(
            f"#!/bin/sh\nsleep {STOP_SECONDS}\ncp {host.home}/job_state {state}/job_state.new\n"
            f"mv {state}/job_state.new {state}/job_state\n"
        )
        stop.chmod(0o755)
        settings = {**lab.settings(host), **replication_settings(lab.hosts[:2], state)}
        host.configure({**settings, "HAD_PRE_STOP": stop})
    for host in lab.hosts[:2]:
        host.start_replication(*with_own_watches(host))
    lab.start()


def with_own_watches(host: Host) -> tuple[str, ...]:
    """Return a command prefix that runs this host's daemon with a uid of its own.

    The kernel limits inotify watches for each uid, so the members would otherwise share one limit.
    """
    rights = "+chown,+dac_override,+fowner,+sys_ptrace"
    return (
        *("setpriv", f"--reuid={FIRST_UID + host.number}", "--securebits=+no_setuid_fixup"),
        *(f"--inh-caps={rights}", f"--ambient-caps={rights}"),
    )


def _rows(lab: Lab, jobs: int, amount: Amount) -> Iterator[Row]:
    numbers, name = itertools.count(), f"{jobs:,} jobs"
    few, costs = (_costs(lab, numbers, length, amount.changes) for length in (FEW, jobs))
    leader, standby = _heads(lab)
    yield row(f"{name}: the standby's CPU for one more", "ms", costs)
    what = f"{name}: the standby's CPU for one more, against {FEW:,} jobs"
    yield main_goal(what, "x", [statistics.median(costs) / statistics.median(few)], GOALS[jobs])
    yield main_goal(f"{name}: peak memory", "MB", [peak_mb(leader), peak_mb(standby)], MEMORY)
    if jobs == JUDGED:
        lags = _stream(leader, standby, numbers, amount.stream_seconds)
        yield main_goal(f"{name}: lag at {JOBS_A_SECOND} more a second", "ms", lags, Goal(p99=1000))
        gaps = [_move(lab, jobs) for _ in range(amount.moves)]
        yield main_goal(f"{name}: handover, time without a scheduler", "ms", gaps, Goal(median=500))


def _costs(lab: Lab, numbers: Iterator[int], jobs: int, changes: int) -> list[float]:
    """Fill the queue to `jobs`, and return the standby's CPU time for each further job."""
    leader, standby = _heads(lab)
    for number in itertools.takewhile(jobs.__gt__, numbers):
        if number % AT_ONCE:
            submit(state_of(leader), number)
        else:  # No Slurm takes jobs as fast as this loop does.
            _submit_and_wait(leader, standby, number)
    _submit_and_wait(leader, standby, next(numbers))
    _wait_until_idle(lab)
    return [_cpu_of_change(leader, standby, next(numbers)) for _ in range(changes)]


def _heads(lab: Lab) -> tuple[Host, Host]:
    leader = lab.wait_for_leader(within=SETTLING)
    return leader, next(host for host in lab.hosts[:2] if host is not leader)


def cpu_ms(host: Host) -> float:
    """Return the processor time of the host's replication daemon."""
    assert host.replication is not None
    return cpu_ms_of(host.replication.pid)


def cpu_ms_of(pid: int) -> float:
    return time.clock_gettime_ns(~pid << 3 | 2) / 1e6


def _wait_until_idle(lab: Lab) -> None:
    """Wait until both daemons are idle after the comparison that follows a scheduler's start."""

    def is_idle() -> bool:
        before = sum(map(cpu_ms, lab.hosts[:2]))
        time.sleep(1)
        return sum(map(cpu_ms, lab.hosts[:2])) - before < 2 * IDLE_SHARE * 1000

    time.sleep(max(0.0, 11 - (time.monotonic_ns() - lab.newest_run().first) / 1e9))
    wait_until(is_idle, PATIENCE, lambda: "the daemons do not come to rest")


def _submit_and_wait(leader: Host, standby: Host, number: int) -> None:
    submit(state_of(leader), number)
    wait_until(job_script(state_of(standby), number).exists, PATIENCE, standby.tail)


def _cpu_of_change(leader: Host, standby: Host, number: int) -> float:
    before = cpu_ms(standby)
    _submit_and_wait(leader, standby, number)
    time.sleep(0.2)  # Let the standby update its second copy.
    return cpu_ms(standby) - before


def _stream(leader: Host, standby: Host, numbers: Iterator[int], seconds: int) -> list[float]:
    """Return for each job the milliseconds until the standby has it."""
    began, lags = time.monotonic(), list[float]()
    waiting: dict[Path, float] = {}
    while len(lags) < seconds * JOBS_A_SECOND:
        now = time.monotonic()
        assert now - began < seconds + PATIENCE, f"{len(waiting)} jobs never came"
        if len(lags) + len(waiting) < min(now - began, seconds) * JOBS_A_SECOND:
            submit(state_of(leader), number := next(numbers))
            waiting[job_script(state_of(standby), number)] = now
        lags += [(now - waiting.pop(path)) * 1e3 for path in list(waiting) if path.exists()]
        time.sleep(0.005)
    return lags


def _move(lab: Lab, jobs: int) -> float:
    """Hand over, and return the milliseconds without a scheduler."""
    leader, standby = _heads(lab)
    _wait_until_idle(lab)
    written = os.urandom(jobs * JOB_STATE_BYTES // 8) * 8
    (leader.home / "job_state").write_bytes(written)
    with Schedulers([host.namespace for host in lab.hosts]) as schedulers:
        before, asked = lab.newest_run(), time.monotonic_ns()
        leader.cli("handover", "--reason", "bench", within=60).check_returncode()
        heir = schedulers.wait_for_next(asked, PATIENCE)
    assert heir is not None
    assert (state_of(standby) / "job_state").read_bytes() == written
    ended = next(run.last for run in lab.journal.runs() if run.pid == before.pid)
    return (heir.began - ended) / 1e6
