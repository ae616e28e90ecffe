"""The time that `hadelect replication` takes to copy a state, beside rsync and cp.

A copy ends when the standby has the live file, verified and on its disk. So rsync and cp are
followed by a sync. The daemons' memory and traffic are read only afterwards.
"""

import itertools
import mmap
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tests.bench.alives import Listener, lateness
from tests.bench.system import SETTLING
from tests.bench.system_hadelect import AS_SHIPPED, built
from tests.bench.table import Goal, Row, main_goal, row
from tests.e2e.host import Host, environment
from tests.e2e.lab import Lab, PoolSpec
from tests.e2e.replicas import PORT, replication_settings
from tests.support.waiting import wait_until

RSYNC_PORT = 41873
MIB = 1 << 20
SETTLE_MS = 50.0  # The default of REPLICATION_SETTLE, which is subtracted from the measured time.
HEARTBEAT_MS = 500.0
PATIENCE = 300.0
MEMORY = Goal(median=120, p99=120)
SMALLER = 16
SUBMISSIONS, LINES = 20, 1000  # New jobs and new log lines per second, in `_busy`.
JOB = b"#!/bin/sh\nsleep 60\n" * 40


@dataclass(frozen=True, slots=True)
class Amount:
    size: int = 1024  # MiB of the large file.
    appends: int = 10
    files: int = 100_000
    jobs: int = 10_000  # The jobs that are in the spool before `_busy` measures.
    busy: int = 20  # The seconds for which `_busy` submits jobs.
    full_speed: float = 30.0  # Seconds of copying during which Alives are judged.


@dataclass(slots=True)
class Found:
    size: int  # MiB of the large file.
    first: float = 0.0  # s
    travelled: float = 0.0  # s, the part of `first` after the first byte arrived
    appended: list[float] = field(default_factory=list)  # ms
    sent: list[float] = field(default_factory=list)  # MiB
    many: float = 0.0  # s
    late: list[float] = field(default_factory=list)  # ms
    memory: list[float] = field(default_factory=list)  # MB, with the large file
    small_memory: list[float] = field(default_factory=list)  # MB, with 1/SMALLER of that size
    busy: list[float] = field(default_factory=list)  # ms
    by_rsync: list[float] = field(default_factory=list)  # s: first copy, append, small files
    by_cp: list[float] = field(default_factory=list)  # s: first copy, small files


def measure(amount: Amount) -> list[Row]:
    found = Found(amount.size)
    with built(PoolSpec("majority", witnesses=1, preset="", more=AS_SHIPPED)) as lab:
        _replicate(lab, amount, found)
    return _rows(amount, found)


def against_rsync(what: str, factor: float, goal: Goal) -> Row:
    return main_goal(f"first copy of {what}, against rsync", "x", [factor], goal)


def _rows(amount: Amount, found: Found) -> list[Row]:
    large, small = f"replication: {amount.size} MiB", f"replication: {amount.files} small files"
    first, append, many = found.by_rsync
    return [
        against_rsync(f"{amount.size} MiB", found.first / first, Goal(median=1.3)),
        against_rsync(f"{amount.files:,} small files", found.many / many, Goal(median=4)),
        row(f"{large}, first copy -> live there", "s", [found.first]),
        row("  since its first byte came", "s", [found.travelled]),
        row("  rsync and sync", "s", [first]),
        row("  cp and sync, on one disk", "s", [found.by_cp[0]]),
        row(f"{large}, 1 MiB appended -> live there", "ms", found.appended),
        row("  sent", "MiB", found.sent, Goal(median=1.1)),
        row("  rsync and sync", "ms", [append * 1e3]),
        row(f"{small} -> live there", "s", [found.many]),
        row("  rsync and sync", "s", [many]),
        row("  cp and sync, on one disk", "s", [found.by_cp[1]]),
        row(f"replication: {amount.jobs} jobs, one of 20 more a second -> live", "ms", found.busy),
        row(
            "replication: Alives late while it copies at full speed", "ms", found.late, Goal(p99=50)
        ),
        row(
            f"replication: peak RSS, {amount.size // SMALLER} MiB", "MB", found.small_memory, MEMORY
        ),
        row(f"  {amount.size} MiB, the small files, full speed", "MB", found.memory, MEMORY),
    ]


def _replicate(lab: Lab, amount: Amount, found: Found) -> None:
    leader, standby, witness = lab.hosts
    for host in lab.hosts:
        (host.home / "spool").mkdir()
        host.configure(
            {**lab.settings(host), **replication_settings(lab.hosts[:2], state_of(host))}
        )
    _large(state_of(leader) / "first", amount.size // SMALLER)
    _large(leader.home / "spool" / "made" / "large", amount.size)
    os.sync()
    leader.start_replication()
    lab.start(leader, witness)
    lab.wait_for_leader(leader, witness, within=SETTLING)
    wait_until(lambda: _version(leader), PATIENCE, leader.tail)
    standby.start_replication()
    lab.start(standby)
    _wait_for_size(state_of(standby) / "first", amount.size // SMALLER * MIB)
    lab.wait_for_leader(within=SETTLING)
    found.small_memory += [peak_mb(host) for host in (leader, standby)]
    warmth = ReservedMemory(2 * amount.size)
    warmth.give()
    (leader.home / "spool" / "made" / "large").rename(state_of(leader) / "large")
    _first_copy(standby, Path("large"), found)
    for _ in range(amount.appends):
        _append(leader, standby, found)
    _many(leader, standby, amount, found)
    _copy_on(leader, standby, amount, found)
    found.memory += [peak_mb(host) for host in (leader, standby)]
    _busy(leader, standby, amount, found)
    with rsync_daemon(leader):
        _compare(leader, standby, found)


def state_of(host: Host) -> Path:
    return host.home / "spool" / "state"


def _version(host: Host) -> str:
    """Return the version of the host's copy, as its HAD reports it."""
    view = host.status()
    rows = view["members"] if view else []
    said = [found["replica"] for found in rows if found["member"] == host.name]
    return str(said[0]["version"] or "") if said and said[0] else ""


# --- what is copied -------------------------------------------------------------------------------


def _large(path: Path, size: int) -> None:
    path.parent.mkdir(exist_ok=True)
    with path.open("wb") as file:
        for _ in range(size):
            file.write(os.urandom(MIB))


class ReservedMemory:
    """Memory that is reserved for a copy of `size` MiB, and freed just before that copy begins.

    A virtual machine returns free memory to its host within seconds. Getting that memory back would
    take longer than the copy itself.
    """

    def __init__(self, size: int) -> None:
        self._held = mmap.mmap(-1, size * MIB * 5 // 4, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
        self._held.madvise(mmap.MADV_HUGEPAGE)
        for at in range(0, len(self._held), mmap.PAGESIZE):
            self._held[at] = 1

    def give(self) -> None:
        self._held.close()


def _first_copy(standby: Host, name: Path, found: Found) -> None:
    """Measure the time from now until the standby has the live file."""
    began = time.monotonic()
    second_copy, live = standby.home / "spool" / ".state.hadelect" / name, state_of(standby) / name
    wait_until(lambda: second_copy.exists() or live.exists(), PATIENCE, standby.tail)
    came = time.monotonic()
    _wait_for_size(live, found.size * MIB)
    ended = time.monotonic()
    found.first, found.travelled = ended - began, ended - came


def _wait_for_size(live: Path, size: int) -> None:
    """Poll at a fixed interval, because the pauses of wait_until would blur the measured time."""
    deadline = time.monotonic() + PATIENCE
    while not live.exists() or live.stat().st_size != size:
        assert time.monotonic() < deadline, f"{live} is not what it should be"
        time.sleep(0.001)


def _append(leader: Host, standby: Host, found: Found) -> None:
    time.sleep(2.0)  # Let the daemons finish their work on the previous append.
    path = state_of(leader) / "large"
    before = standby.metric("hadelect_replica_bytes_total", direction="in")
    with path.open("ab") as file:
        file.write(os.urandom(MIB))
    written = time.monotonic()
    _wait_for_size(state_of(standby) / "large", path.stat().st_size)
    found.appended.append((time.monotonic() - written) * 1e3 - SETTLE_MS)
    time.sleep(1.5)  # HAD gets the replication daemon's counters once a second.
    after = standby.metric("hadelect_replica_bytes_total", direction="in")
    found.sent.append((after - before) / MIB)


def _many(leader: Host, standby: Host, amount: Amount, found: Found) -> None:
    """Measure the copy of many small files that appear at once."""
    made = leader.home / "spool" / "many"
    for number in range(amount.files):
        if number % 1000 == 0:
            (made / str(number // 1000)).mkdir(parents=True)
        (made / str(number // 1000) / str(number)).write_bytes(b"job %d\n" % number)
    os.sync()
    made.rename(state_of(leader) / "small")
    began = time.monotonic()
    last = amount.files - 1
    _wait_for_size(
        state_of(standby) / "small" / str(last // 1000) / str(last), len(f"job {last}\n")
    )
    found.many = time.monotonic() - began


def _copy_on(leader: Host, standby: Host, amount: Amount, found: Found) -> None:
    """Measure how late the leader's Alives are while large files are copied without a pause."""
    size = max(1, amount.size // 4)
    with Listener(leader.namespace, leader.address, deaf_to_port=PORT) as listener:
        began, until_ = time.time_ns(), time.monotonic() + amount.full_speed
        for number in itertools.count():
            made = leader.home / "spool" / "made" / "again"
            _large(made, size + number % 2)
            made.rename(state_of(leader) / "again")
            _wait_for_size(state_of(standby) / "again", (size + number % 2) * MIB)
            if time.monotonic() >= until_:
                break
        ended = time.time_ns()
    during = [alive for alive in listener.heard if began <= alive.at <= ended]
    found.late += lateness(during, HEARTBEAT_MS)


def _busy(leader: Host, standby: Host, amount: Amount, found: Found) -> None:
    """Measure the lag of new jobs in a large spool, while a log grows beside them."""
    for number in range(amount.jobs):
        submit(state_of(leader), number)
    _wait_for_size(job_script(state_of(standby), amount.jobs - 1), len(JOB))
    due = time.monotonic()
    with (state_of(leader) / "log").open("ab", buffering=0) as log:
        waiting: dict[int, float] = {}
        for turn in itertools.count():
            if turn % (LINES // SUBMISSIONS) == 0 and turn < amount.busy * LINES:
                number = amount.jobs + turn * SUBMISSIONS // LINES
                submit(state_of(leader), number)
                waiting[number] = time.monotonic()
            log.write(b"%09d of the log\n" % turn)
            for number in [one for one in waiting if job_script(state_of(standby), one).exists()]:
                found.busy.append((time.monotonic() - waiting.pop(number)) * 1e3)
            if turn >= amount.busy * LINES and not waiting:
                return
            assert turn < PATIENCE * LINES, f"{len(waiting)} jobs never came there"
            due += 1 / LINES
            time.sleep(max(0.0, due - time.monotonic()))


def job_script(state: Path, number: int) -> Path:
    return state / f"hash.{number % 10}" / f"job.{number}" / "script"


def submit(state: Path, number: int) -> None:
    script = job_script(state, number)
    script.parent.mkdir(parents=True)
    (script.parent / "environment").write_bytes(JOB)
    script.write_bytes(JOB)


def peak_mb(host: Host) -> float:
    """Return the peak memory of the host's replication daemon."""
    assert host.replication is not None
    said = Path(f"/proc/{host.replication.pid}/status").read_text()
    peak = re.search(r"VmHWM:\s+(\d+)", said)
    assert peak is not None
    return int(peak[1]) / 1000


# --- other tools, for comparison ------------------------------------------------------------------


@contextmanager
def rsync_daemon(host: Host) -> Iterator[str]:
    """Run an rsync daemon on the host, and yield the URL of the host's spool."""
    settings = host.home / "rsyncd.conf"
    settings.write_text(
        f"use chroot = no\nuid = 0\ngid = 0\n[spool]\npath = {host.home / 'spool'}\n"
    )
    words = ("rsync", "--daemon", "--no-detach", f"--port={RSYNC_PORT}", f"--config={settings}")
    with subprocess.Popen(
        [*host.inside(), *words], stdin=subprocess.DEVNULL, env=environment()
    ) as daemon:
        try:
            wait_until(lambda: not _refused(host), 30.0, lambda: "no rsync daemon")
            yield f"rsync://{host.address}:{RSYNC_PORT}/spool"
        finally:
            daemon.terminate()


def _compare(leader: Host, standby: Host, found: Found) -> None:
    copy = standby.home / "copy"
    copy.mkdir()

    def rsync(name: str) -> None:
        source = f"rsync://{leader.address}:{RSYNC_PORT}/spool/state/{name}"
        words = ("rsync", "-a", "--contimeout=5", source, str(copy))
        subprocess.run([*standby.inside(), *words], env=environment(), check=True)
        os.sync()

    def cp(name: str) -> None:
        words = ("cp", "-a", str(state_of(leader) / name), str(copy / f"{name}.cp"))
        subprocess.run(words, check=True)
        os.sync()

    os.sync()
    ReservedMemory(found.size).give()
    found.by_rsync.append(_timed(lambda: rsync("large")))
    ReservedMemory(found.size).give()
    found.by_cp.append(_timed(lambda: cp("large")))
    with (state_of(leader) / "large").open("ab") as file:
        file.write(os.urandom(MIB))
    found.by_rsync.append(_timed(lambda: rsync("large")))
    found.by_rsync.append(_timed(lambda: rsync("small")))
    found.by_cp.append(_timed(lambda: cp("small")))


def _refused(host: Host) -> bool:
    words = ("rsync", f"rsync://{host.address}:{RSYNC_PORT}/")
    return subprocess.run([*host.inside(), *words], capture_output=True, check=False).returncode > 0


def _timed(work: Callable[[], None]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began
