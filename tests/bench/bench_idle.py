"""What a member costs while nothing happens, and how soon a started one takes part."""

import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.bench import bare
from tests.bench.system_hadelect import running, shipped
from tests.bench.table import Goal, Row, main_goal, row
from tests.e2e import lan
from tests.e2e.host import Host
from tests.support.waiting import wait_until

CPU_GOAL, MEMORY_GOAL = Goal(median=1.2), Goal(median=1.5)


@dataclass(frozen=True, slots=True)
class Usage:
    """The resources of all processes of one member, without its scheduler."""

    cpu_seconds: float
    pss_mb: float
    rss_mb: float
    alone_mb: float  # The upper limit of the PSS if no other member shared the pages.
    packets: int  # In and out.


def usage(host: Host) -> Usage:
    schedulers = set(host.controllees())
    pids = [pid for pid in lan.pids_in(host.namespace) if pid not in schedulers]
    return Usage(
        cpu_seconds=sum(map(_cpu, pids)),
        pss_mb=sum(_memory(pid, "Pss") for pid in pids),
        rss_mb=sum(_memory(pid, "Rss") for pid in pids),
        alone_mb=_alone(pids),
        packets=_packets(pids[0]),
    )


def _cpu(pid: int) -> float:
    """Return the seconds of processor time that the process has used."""
    return time.clock_gettime(~pid << 3 | 2)


def _memory(pid: int, *fields: str) -> float:
    """Fields of smaps_rollup, added up, in MB."""
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    values = {
        name: rest.split()[0] for name, _, rest in (line.partition(":") for line in lines[1:])
    }
    return sum(int(values[field]) for field in fields) / 1024


def _alone(pids: list[int]) -> float:
    """Return the RSS of the largest process, plus the private memory of the other processes."""
    *rest, largest = sorted(pids, key=lambda pid: _memory(pid, "Rss"))
    own = sum(_memory(pid, "Private_Clean", "Private_Dirty") for pid in rest)
    return _memory(largest, "Rss") + own


def _packets(pid: int) -> int:
    for line in Path(f"/proc/{pid}/net/dev").read_text().splitlines():
        name, _, counts = line.partition(":")
        if name.strip() == "eth0":
            received, sent = counts.split()[1], counts.split()[9]
            return int(received) + int(sent)
    return 0


@dataclass(frozen=True, slots=True)
class IdleCost:
    """What one member cost over some seconds in which nothing happened."""

    cpu: float  # Per cent of one core.
    packets: float  # Per second, in and out.
    after: Usage


def idle_costs(hosts: Sequence[Host], seconds: float) -> list[IdleCost]:
    """Measure all hosts during the same seconds."""
    before = [usage(host) for host in hosts]
    time.sleep(seconds)
    return [
        IdleCost(
            cpu=100 * (now.cpu_seconds - then.cpu_seconds) / seconds,
            packets=(now.packets - then.packets) / seconds,
            after=now,
        )
        for then, now in zip(before, map(usage, hosts), strict=True)
    ]


def idle(mode: str, seconds: float) -> list[Row]:
    """CPU, memory and packets of every member, and of a bare gRPC process in the same seconds."""
    with running(shipped(mode)) as lab, bare.running() as pid:
        leader = lab.wait_for_leader()
        time.sleep(5)
        before = _cpu(pid)
        found = dict(zip(lab.hosts, idle_costs(lab.hosts, seconds), strict=True))
        bare_cpu, bare_mb = 100 * (_cpu(pid) - before) / seconds, _memory(pid, "Rss")
    cpu, memory = found[leader].cpu / bare_cpu, found[leader].after.alone_mb / bare_mb
    rows = [
        main_goal(f"idle leader's CPU, {mode}, against bare gRPC", "x", [cpu], CPU_GOAL),
        main_goal(f"idle leader's memory, {mode}, against bare gRPC", "x", [memory], MEMORY_GOAL),
        row("bare gRPC: CPU of one core", "%", [bare_cpu]),
        row("bare gRPC: RSS", "MB", [bare_mb]),
    ]
    for role, hosts in ((f"leader, {mode}", [leader]), (f"standby, {mode}", lab.peers(leader))):
        costs = [found[host] for host in hosts]
        rows += [
            row(f"idle {role}: CPU of one core", "%", [c.cpu for c in costs]),
            row(f"idle {role}: PSS", "MB", [c.after.pss_mb for c in costs]),
            row("  if no page were shared", "MB", [c.after.alone_mb for c in costs]),
            row("  RSS of its processes, added up", "MB", [c.after.rss_mb for c in costs]),
            row(f"idle {role}: packets in and out", "1/s", [c.packets for c in costs]),
        ]
    return rows


def start(trials: int) -> list[Row]:
    """Measure the time from the start of a standby until its /ready answers 200."""
    took: list[float] = []
    with running(shipped("majority")) as lab:
        leader = lab.wait_for_leader()
        standby = lab.peers(leader)[0]
        for _ in range(trials):
            standby.end()
            began = time.monotonic()
            standby.start()
            wait_until(lambda: _ready(standby), 30, lambda: "never ready")
            took.append((time.monotonic() - began) * 1000)
            lab.wait_for_leader(within=60)
    return [row("start -> /ready", "ms", took)]


def _ready(host: Host) -> bool:
    try:
        return host.get("/ready")[0] == 200
    except OSError:
        return False
