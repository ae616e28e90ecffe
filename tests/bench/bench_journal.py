"""What a line in an append-only journal costs, and how long it waits during a comparison.

This process writes the journal as condor_schedd does: it keeps the file open, and syncs each line.
The previous journal lies beside it.
"""

import os
import re
import shutil
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from hadelect.replication.files.manifest import BLOCK
from tests.bench.bench_queue import cpu_ms, with_own_watches
from tests.bench.bench_replication import PATIENCE, state_of
from tests.bench.system import SETTLING
from tests.bench.system_hadelect import AS_SHIPPED, built
from tests.bench.table import Goal, Row, main_goal, row
from tests.e2e.host import Host, socket_to
from tests.e2e.journals import JOURNAL, WITH_MODULE
from tests.e2e.lab import PoolSpec
from tests.e2e.replicas import replication_settings
from tests.support.waiting import wait_until

HTTP_PORT = 9470
MB = 1_000_000
SHORT, LONG = 2 * MB, 200 * MB
# A line costs more near the end of a block. So the lines of a measurement fill whole blocks.
LINE = b"103 1234.0 Environment ".ljust(BLOCK // 100 - 1, b"x") + b"\n"
LINES_A_SECOND = 10
WARM_UP_LINES = 12 * LINES_A_SECOND  # A store keeps all versions of the last 10 s.


@dataclass(frozen=True, slots=True)
class Amount:
    lines: int = 300  # A multiple of 100.
    files: int = 100_000
    interval: int = 30  # REPLICATION_INTERVAL while the files are compared.


@dataclass(frozen=True, slots=True)
class Cost:
    """The cost of one line. `cpu` and `read` have the leader's figure, and then the standby's."""

    cpu: Sequence[float]  # ms
    read: Sequence[float]  # kB
    delays: Sequence[float]  # ms


def measure(amount: Amount) -> list[Row]:
    return [*measure_lines(amount.lines), *_comparison_rows(amount)]


def measure_lines(lines: int) -> Iterator[Row]:
    short, long = (_cost(size, lines) for size in (SHORT, LONG))
    name, against = f"journal of {LONG // MB} MB", f"against {SHORT // MB} MB"
    for at, who in enumerate(("leader", "standby")):
        for what, unit, few, many in (
            ("CPU", "ms", short.cpu[at], long.cpu[at]),
            ("bytes read", "kB", short.read[at], long.read[at]),
        ):
            title = f"{name}: the {who}'s {what} for a line, {against}"
            yield main_goal(title, "x", [many / few], Goal(median=1.3))
            yield row(f"  at {SHORT // MB} MB", unit, [few])
            yield row(f"  at {LONG // MB} MB", unit, [many])
    title = f"{name}: one of {LINES_A_SECOND} lines a second -> live there"
    yield main_goal(title, "ms", long.delays, Goal(median=100))
    yield row(f"  at {SHORT // MB} MB", "ms", short.delays)


def _cost(size: int, lines: int) -> Cost:
    """Measure the cost of one line.

    For the CPU time and the bytes, each line waits until the previous line is copied. So every line
    makes its own version.
    """
    with _pool(size, files=0, interval=3600) as heads, _journal(heads[0]) as fd:
        _stream(fd, heads[1], _for_lines(WARM_UP_LINES))
        before = [(cpu_ms(host), _read_kb(host)) for host in heads]
        for _ in range(lines):
            [delay] = _stream(fd, heads[1], _for_lines(1))
            time.sleep(max(0.0, 1 / LINES_A_SECOND - delay / 1e3))
        both = list(zip(heads, before, strict=True))
        cpu = [(cpu_ms(host) - was[0]) / lines for host, was in both]
        read = [(_read_kb(host) - was[1]) / lines for host, was in both]
        return Cost(cpu, read, _stream(fd, heads[1], _for_lines(lines)))


def _comparison_rows(amount: Amount) -> Iterator[Row]:
    """Lines are written until each member has begun and ended one more comparison."""
    with _pool(LONG, amount.files, amount.interval) as heads, _journal(heads[0]) as fd:
        _stream(fd, heads[1], _for_lines(WARM_UP_LINES))
        before = [_comparisons(host) for host in heads]

        def goes_on(written: int) -> bool:
            if written % (5 * LINES_A_SECOND):
                return True
            return any(
                _comparisons(host) < was + 2 for host, was in zip(heads, before, strict=True)
            )

        delays = _stream(fd, heads[1], goes_on)
        seconds = [_metric(host, "seconds_sum") / _comparisons(host) for host in heads]
    title = f"{amount.files:,} files are compared: a journal's line -> live there"
    yield main_goal(title, "ms", delays, Goal(p99=1000))
    yield row("  one comparison takes", "s", seconds)


# --- The pool ---


@contextmanager
def _pool(size: int, files: int, interval: int) -> Iterator[tuple[Host, Host]]:
    """Yield the leader and the standby, when both have the whole state."""
    with built(PoolSpec("majority", witnesses=1, preset="", more=AS_SHIPPED)) as lab:
        leader, standby, witness = lab.hosts
        more = {"REPLICATION_INTERVAL": interval, "REPLICATION_HTTP_ADDRESS": f":{HTTP_PORT}"}
        for host in lab.hosts:
            state_of(host).mkdir(parents=True)
            settings = {**lab.settings(host), **replication_settings(lab.hosts[:2], state_of(host))}
            host.configure({**settings, **more})
        _fill(state_of(leader), size, files)
        leader.start_replication(*with_own_watches(leader), *WITH_MODULE)
        lab.start(leader, witness)
        lab.wait_for_leader(leader, witness, within=SETTLING + PATIENCE)
        standby.start_replication(*with_own_watches(standby), *WITH_MODULE)
        lab.start(standby)
        wait_until((state_of(standby) / JOURNAL).exists, 2 * PATIENCE, standby.tail)
        yield leader, standby


def _fill(state: Path, size: int, files: int) -> None:
    with (state / JOURNAL).open("wb") as file:
        for _ in range(size // MB):
            file.write(os.urandom(MB))
    shutil.copyfile(state / JOURNAL, state / f"{JOURNAL}.1")
    for number in range(files):
        if number % 1000 == 0:
            (state / str(number // 1000)).mkdir()
        (state / str(number // 1000) / str(number)).write_bytes(b"job %d\n" % number)


def _read_kb(host: Host) -> float:
    """Return the kB that the replication daemon has read, including its catalog and /proc."""
    assert host.replication is not None
    found = re.search(r"rchar: (\d+)", Path(f"/proc/{host.replication.pid}/io").read_text())
    assert found is not None
    return int(found[1]) / 1000


def _comparisons(host: Host) -> float:
    return _metric(host, "seconds_count")


def _metric(host: Host, name: str) -> float:
    with socket_to(host, host.address, HTTP_PORT) as link:
        link.sendall(b"GET /metrics HTTP/1.0\r\n\r\n")
        text = b"".join(iter(lambda: link.recv(1 << 16), b"")).decode()
    found = re.search(rf'hadelect_replica_work_{name}{{work="comparison"}} (\S+)', text)
    return float(found[1]) if found else 0.0


# --- The lines ---


@contextmanager
def _journal(leader: Host) -> Iterator[int]:
    with (state_of(leader) / JOURNAL).open("ab", buffering=0) as file:
        yield file.fileno()


def _for_lines(count: int) -> Callable[[int], bool]:
    return lambda written: written < count


def _stream(fd: int, standby: Host, goes_on: Callable[[int], bool]) -> list[float]:
    """Return for each line the milliseconds from its write until the standby has it live."""
    began, delays, waiting = time.monotonic(), list[float](), deque[tuple[int, float]]()
    written, is_writing = 0, True
    while is_writing or waiting:
        if is_writing and time.monotonic() >= began + written / LINES_A_SECOND:
            at = time.monotonic()
            os.write(fd, LINE)
            os.fsync(fd)
            waiting.append((os.fstat(fd).st_size, at))
            written += 1
            is_writing = goes_on(written)
        size, now = (state_of(standby) / JOURNAL).stat().st_size, time.monotonic()
        while waiting and waiting[0][0] <= size:
            delays.append((now - waiting.popleft()[1]) * 1e3)
        assert not waiting or now < waiting[0][1] + PATIENCE, standby.tail()
        time.sleep(0.002)
    return delays
