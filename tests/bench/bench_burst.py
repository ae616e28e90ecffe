"""A burst of submissions to a state that is written as slurmctld writes it."""

import time
from collections import deque
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass

from tests.bench.bench_queue import cpu_ms, with_own_watches
from tests.bench.bench_replication import MEMORY, PATIENCE, peak_mb, state_of
from tests.bench.system import SETTLING
from tests.bench.system_hadelect import AS_SHIPPED, built
from tests.bench.table import Goal, Row, main_goal, row
from tests.e2e.host import Host
from tests.e2e.journals import with_module
from tests.e2e.lab import Lab, PoolSpec
from tests.e2e.replicas import replication_settings
from tests.replication.slurm_writer import SlurmWriter, directory_of
from tests.support.waiting import wait_until

SAVE_SECONDS = 5
SHARES = 4  # The burst has this many parts. The costs of the first and the last are compared.


@dataclass(frozen=True, slots=True)
class Amount:
    jobs: int = 20_000
    rate: int = 150  # Jobs a second.


def measure(amount: Amount) -> list[Row]:
    lags, costs, count = list[float](), list[list[float]](), amount.jobs // SHARES
    with pool() as (_, writer, heads):
        for _ in range(SHARES):
            before = list(map(cpu_ms, heads))
            lags += burst(writer, heads[1], count, amount.rate)
            costs.append(
                [(cpu_ms(one) - was) / count for one, was in zip(heads, before, strict=True)]
            )
        memory = list(map(peak_mb, heads))
    name = f"burst of {amount.jobs:,} jobs"
    leader, standby = zip(*costs, strict=True)
    growth = f"{name}: the leader's CPU for a late job, against an early one"
    return [
        main_goal(f"{name}: a job -> live there", "ms", lags, Goal(p99=1000)),
        main_goal(growth, "x", [leader[-1] / leader[0]], Goal(median=1.3)),
        row("  the leader's CPU for a job", "ms", leader),
        row("  the standby's CPU for a job", "ms", standby),
        row(f"{name}: peak memory", "MB", memory, MEMORY),
    ]


@contextmanager
def pool(stop: str = "", **more: object) -> Iterator[tuple[Lab, SlurmWriter, tuple[Host, Host]]]:
    """The shell command `stop` runs in the leader's directory when its scheduler is stopped."""
    with built(PoolSpec("majority", witnesses=1, preset="", more=AS_SHIPPED)) as lab:
        leader, standby, witness = lab.hosts
        for host in lab.hosts:
            state_of(host).mkdir(parents=True)
            settings = {**lab.settings(host), **replication_settings(lab.hosts[:2], state_of(host))}
            if stop:
                (host.home / "stop").write_text(f"cd {host.home} && {stop}\n")
                settings["HAD_PRE_STOP"] = f"/bin/sh {host.home}/stop"
            host.configure(settings | more)
        writer = SlurmWriter(state_of(leader))
        writer.save()
        leader.start_replication(*with_own_watches(leader), *with_module("slurm"))
        lab.start(leader, witness)
        lab.wait_for_leader(leader, witness, within=SETTLING)
        standby.start_replication(*with_own_watches(standby), *with_module("slurm"))
        lab.start(standby)
        wait_until((state_of(standby) / "job_state").exists, PATIENCE, standby.tail)
        yield lab, writer, (leader, standby)


def burst(writer: SlurmWriter, standby: Host, jobs: int, rate: int) -> list[float]:
    """Return for each job the milliseconds until the standby has its directory."""
    began, lags, waiting = time.monotonic(), list[float](), deque[tuple[int, float]]()
    with ThreadPoolExecutor(1) as saver:
        saved_at = began
        while len(lags) < jobs:
            now = time.monotonic()
            assert now - began < jobs / rate + PATIENCE, f"{len(waiting)} jobs never came"
            while len(lags) + len(waiting) < min((now - began) * rate, jobs):
                waiting.append((writer.submit(), time.monotonic()))
            if now - saved_at >= SAVE_SECONDS:
                saver.submit(writer.save)
                saved_at = now
            while waiting and directory_of(state_of(standby), waiting[0][0]).exists():
                lags.append((time.monotonic() - waiting.popleft()[1]) * 1e3)
            time.sleep(0.005)
    return lags
