"""Users who submit jobs in a loop, as fast as slurmctld takes them."""

import bisect
import contextlib
import math
import re
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from tests.bench.kept import Part, percentile
from tests.real.machines import Machine, Site, journals_shown
from tests.real.manual import wait_for_status_ok
from tests.real.slurm import NAMES, POOL_CONF, STATE, SlurmCluster
from tests.real.watch import repeated
from tests.support.waiting import wait_until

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
WATCHES = Path("/proc/sys/fs/inotify/max_user_watches")


@contextlib.contextmanager
def pool(
    home: Path, root: Path, package: Path, settings: str = "", jobs: int = 0
) -> Iterator[SlurmCluster]:
    site = Site(home, root, NAMES, gigabytes=max(2, jobs // 12_500))
    cluster = SlurmCluster(site)
    with site.running(), journals_shown(site.machines):
        cluster.install(package, POOL_CONF.replace("Count=20000", "Count=200000") + settings)
        cluster.set_up()
        wait_for_status_ok(cluster.login)
        with repeated(cluster.controllers.look, 4 * LOOK_SECONDS):
            yield cluster
        cluster.controllers.assert_no_overlap()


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

    def lags(self, accepted: dict[int, float]) -> list[float]:
        return [
            self._times[bisect.bisect_right(self._ids, one)] - at for one, at in accepted.items()
        ]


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


def measure(part: Part, cluster: SlurmCluster, jobs: int) -> dict[int, float]:
    """Submit the pool's first jobs, wait until the standby has them all, and return their times."""
    assert int(WATCHES.read_text()) > 4.2 * jobs, f"both head nodes share the host's {WATCHES}"
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    pids = min(leader.pids_of("slurmctld")), *map(pid_of_replication, (leader, standby))
    arrivals, before = Arrivals(standby, 1), {pid: cpu_seconds(pid) for pid in pids}
    with arrivals.watching():
        accepted = Burst(cluster.login, jobs).wait()
        wait_until(lambda: arrivals.awaited > max(accepted), 120, lambda: str(arrivals.awaited))
    assert len(accepted) >= jobs
    slurmctld, sender, receiver = (cpu_seconds(pid) - before[pid] for pid in pids)
    part.add("jobs a second", len(accepted) / (max(accepted.values()) - min(accepted.values())))
    part.add("lag, p99", percentile(arrivals.lags(accepted), 0.99))
    part.add("leader's CPU", sender / slurmctld)
    part.add("standby's CPU", receiver / slurmctld)
    part.add("peak memory", max(map(peak_mb, pids[1:])))
    return accepted
