"""A cluster with a long queue and a submitting user, which goes to hadelect and back."""

import contextlib
import itertools
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from tests.real import manual
from tests.real.batch import Batch
from tests.real.burst import WATCHES, script_on
from tests.real.full_queue import JOBS, as_owner
from tests.real.machines import Machine, Site, journals_shown
from tests.real.slurm import INIT, NAMES, ONE_CONTROLLER, SlurmCluster, edit_slurm_conf
from tests.real.watch import Schedulers, repeated
from tests.support.waiting import wait_until

PATIENCE_SECONDS = max(1200, JOBS // 25)  # For one step, such as the first copy.
PAUSE_SECONDS = 0.5
FRESH_SECONDS = 5  # A standby has caught up if it has a job that is younger than this.


@dataclass(frozen=True)
class Job:
    name: str
    id: int
    asked_at: float
    at: float  # When the scheduler accepted it.


class User:
    """Submits two held jobs a second, and does not wait for earlier commands."""

    def __init__(self, cluster: Batch, command: Callable[[str], str]) -> None:
        """`command` returns the script that submits a job with this name, and prints its id."""
        self._cluster, self._command = cluster, command
        self.jobs: list[Job] = []
        self._excused: set[Job] = set()

    @contextlib.contextmanager
    def submitting(self) -> Iterator[None]:
        calls = []
        with (
            ThreadPoolExecutor(1000) as threads,
            repeated(lambda: calls.append(threads.submit(self._submit)), PAUSE_SECONDS),
        ):
            self.wait_for_jobs()
            yield
        for call in calls:
            call.result()
        assert len({job.id for job in self.jobs}) == len(self.jobs), "an id was given twice"

    def _submit(self) -> None:
        name, asked_at = f"job{next(self._cluster.numbers)}", time.time()
        done = self._cluster.login.try_sh(self._command(name))
        if not done.returncode:
            number = int(done.stdout.split()[-1].partition(".")[0])
            self.jobs.append(Job(name, number, asked_at, time.time()))

    def wait_for_jobs(self, count: int = 2) -> None:
        """Wait for accepted jobs whose submission begins after this call."""
        now = time.time()
        wait_until(
            lambda: sum(job.asked_at > now for job in self.jobs) >= count,
            PATIENCE_SECONDS,
            lambda: "the user is not served",
        )

    def longest_wait(self, since: float) -> float:
        """Wait until the user is served, and return the longest time without an accepted job."""
        self.wait_for_jobs()
        return longest_gap([since, *(job.at for job in self.jobs if job.at > since)])

    def newly_lost(self) -> set[Job]:
        """Return the accepted jobs that the scheduler lacks. Each job is returned only once."""
        self.wait_for_jobs()
        expected = set(self.jobs) - self._excused
        known = self._cluster.known_jobs({job.name for job in expected})
        lost = {job for job in expected if job.name not in known}
        self._excused |= lost
        return lost


def longest_gap(times: Sequence[float]) -> float:
    return max(after - before for before, after in itertools.pairwise(sorted(times)))


def start(machine: Machine, command: str) -> subprocess.Popen[str]:
    """Start the command in a process group of its own, as an interactive shell does."""
    print(f"{time.strftime('%X')} {machine}# {command}", flush=True)
    return subprocess.Popen(
        machine.command(f"exec env --default-signal=INT {command}"),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        process_group=0,
    )


def follow(process: subprocess.Popen[str]) -> float:
    """Print the output with time stamps until its end, and return the longest silence."""
    times = [time.time()]
    with process:
        for line in process.stdout or ():
            times.append(time.time())
            print(f"{time.strftime('%X')}   {line}", end="", flush=True)
    return longest_gap([*times, time.time()])


def type_command(machine: Machine, command: str) -> float:
    """Run a command that may take long, and must succeed. Return its longest silence."""
    process = start(machine, command)
    silence = follow(process)
    assert process.returncode == 0, f"{machine}# {command}"
    return silence


class BusyCluster(SlurmCluster):
    """Its methods are the steps of slurm.md and uninstall.md."""

    def __init__(self, site: Site) -> None:
        super().__init__(site, others=len(site.machines) - len(NAMES))
        self.controllers = Schedulers(site.machines, "slurmctld")
        self.members = [*self.heads, self.login]
        self.user = User(self, lambda name: as_owner(self.submission(name, "true", is_held=True)))
        self._conf_lines: list[str] = []

    def prepare_cut_over(self, package: Path) -> None:
        """Do all steps before `activate` on the first head node."""
        first, second, login = self.members
        manual.install(self.members, package)
        init = manual.documented("slurm.md", INIT)
        self._conf_lines = manual.init(first, {"cm2": second, "login": login}, init)[first]
        edit_slurm_conf(self.heads, self._conf_lines)
        for machine in (login, second):
            type_command(machine, "hadelect activate")

    def tell_the_node(self) -> None:
        edit_slurm_conf([self.login], self._conf_lines)
        self.login.sh("systemctl restart slurmd")

    def give_back(self) -> None:
        leader = self.controllers.leader()
        others = [one for one in self.members if one is not leader]
        edit_slurm_conf([leader, self.login], [f"SlurmctldHost={leader}"])
        type_command(leader, "hadelect deactivate")
        edit_slurm_conf(others, [f"SlurmctldHost={leader}"])
        self.login.sh("systemctl restart slurmd")
        for machine in others:
            type_command(machine, "hadelect deactivate")
        leader.sh("systemctl is-active slurmctld; ! systemctl is-active hadelect-had")

    def wait_for_catch_up(self, standby: Machine) -> None:
        """Wait until the standby has the files of a fresh job that is newer than this call."""
        began = time.time()

        def has_fresh_job() -> bool:
            oldest = max(began, time.time() - FRESH_SECONDS)
            fresh = [job for job in self.user.jobs if job.asked_at > oldest]
            return any(script_on(standby, job.id).exists() for job in fresh)

        wait_until(has_fresh_job, PATIENCE_SECONDS, lambda: f"{standby} does not catch up")

    def standby_heads(self) -> list[Machine]:
        return [one for one in self.controllers.standbys() if one in self.heads]

    def wait_until_settled(self) -> None:
        for standby in self.standby_heads():
            self.wait_for_catch_up(standby)
        manual.wait_for_status_ok(self.login, PATIENCE_SECONDS)

    def assert_no_job_is_lost(self) -> None:
        assert not self.user.newly_lost()
        self.assert_filled_jobs_wait()
        self.controllers.assert_no_overlap()


@contextlib.contextmanager
def slurm_without_hadelect(
    home: Path, root: Path, jobs: int, spares: Sequence[str] = ()
) -> Iterator[BusyCluster]:
    """Each disk has room for about ten copies of the state."""
    watches = 2.1 * jobs * (2 + len(spares))
    assert int(WATCHES.read_text()) > watches, f"all head nodes share the host's {WATCHES}"
    site = Site(home, root, (*NAMES, *spares), gigabytes=2 + jobs // 4000)
    site.command_seconds = PATIENCE_SECONDS
    cluster = BusyCluster(site)
    with site.running(), journals_shown(site.machines):
        cluster.start(ONE_CONTROLLER, controllers=1, most_jobs=jobs + 50_000)
        began = time.time()
        cluster.fill(jobs)
        print(f"{time.strftime('%X')} {jobs} jobs in {time.time() - began:.0f} s", flush=True)
        with repeated(cluster.controllers.look, 0.2), cluster.user.submitting():
            yield cluster
