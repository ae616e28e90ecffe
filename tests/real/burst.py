"""Users who submit jobs in a loop, as fast as slurmctld takes them."""

import bisect
import contextlib
import math
import re
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from tests.bench.table import percentile
from tests.real.machines import Machine
from tests.real.slurm import STATE
from tests.real.watch import repeated

LOOPS = 3
LOOP = """
for _ in $(seq {count}); do
    [ -e /shared/enough ] && break
    id=$(sbatch --parsable --hold -o /dev/null --wrap true) && echo $EPOCHREALTIME $id
done >> /shared/accepted &
"""
SHORT_JOBS = (
    "until [ -e /shared/enough ]; do sbatch -Q -o /dev/null --wrap true || true; sleep 0.2; done &"
)
LOOK_SECONDS = 0.05


class Burst:
    """Submits held jobs, and records the time and the id of each job that `sbatch` confirms."""

    def __init__(self, login: Machine, jobs: int, *, with_short_jobs: bool = False) -> None:
        self._ledger, self._enough = login.site.shared / "accepted", login.site.shared / "enough"
        self._ledger.write_text("")
        self._enough.unlink(missing_ok=True)
        loops = LOOP.format(count=math.ceil(jobs / LOOPS)) * LOOPS + SHORT_JOBS * with_short_jobs
        self._users = subprocess.Popen(login.command(f"{loops}\nwait"))

    def accepted(self) -> dict[int, float]:
        """Return the time of each job by its id. No id may be given twice."""
        rows = [line.split() for line in self._ledger.read_text().split("\n")[:-1]]
        times = {int(number): float(at) for at, number in rows}
        assert len(times) == len(rows), "an id was given twice"
        return times

    def wait(self) -> dict[int, float]:
        self._users.wait()
        return self.accepted()

    def stop(self) -> dict[int, float]:
        self._enough.touch()
        return self.wait()


def script_on(head: Machine, number: int) -> Path:
    return head.path(f"{STATE}/hash.{number % 10}/job.{number}/script")


class Arrivals:
    """Watches the standby's files for jobs with consecutive ids."""

    def __init__(self, standby: Machine, first: int) -> None:
        self._standby, self.awaited = standby, first
        self._ids, self._times = list[int](), list[float]()

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        with repeated(self._look, LOOK_SECONDS):
            yield

    def _look(self) -> None:
        while script_on(self._standby, self.awaited).exists():
            self.awaited += 1
        self._ids.append(self.awaited)
        self._times.append(time.time())

    def lags(self, accepted: dict[int, float]) -> str:
        came = [
            self._times[bisect.bisect_right(self._ids, one)] - at for one, at in accepted.items()
        ]
        median, p99, worst = (percentile(came, share) for share in (0.5, 0.99, 1))
        return f"{median:.2f} s (median), {p99:.2f} s (p99), {worst:.2f} s at worst"


def pid_of_replication(head: Machine) -> int:
    (pid,) = (
        (head.cgroup / "payload/system.slice/hadelect-replication.service/cgroup.procs")
        .read_text()
        .split()
    )
    return int(pid)


def cpu_seconds(pid: int) -> float:
    return time.clock_gettime(~pid << 3 | 2)


def peak_mb(pid: int) -> int:
    return int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) // 1000
