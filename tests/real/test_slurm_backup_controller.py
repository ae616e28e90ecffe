"""Slurm's own backup controller beside hadelect: the leader loses power under a stream of jobs.

The figures are printed for the README. The shared directory loses no write, like a file server.
"""

import itertools
import random
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.real.machines import Site, on_all
from tests.real.manual import wait_for_status_ok
from tests.real.slurm import NAMES, OLD_CONF, POOL_CONF, SlurmCluster
from tests.real.watch import repeated
from tests.support.waiting import wait_until

TRIALS = 3
PAUSE_SECONDS = 0.25  # The time between two submissions, even if the first has no answer yet.


def trial(cluster: SlurmCluster) -> tuple[float, int]:
    """Return the longest time between two accepted jobs, and how many of them were lost."""
    leader, accepted = cluster.controllers.leader(), dict[str, float]()

    def submit() -> None:
        name = f"job{next(cluster.numbers)}"
        if not cluster.login.try_sh(cluster.submission(name, "true", is_held=True)).returncode:
            accepted[name] = time.time()

    def wait_for_jobs(count: int) -> None:
        wanted = len(accepted) + count
        wait_until(lambda: len(accepted) >= wanted, 300, lambda: "users are not served")

    with ThreadPoolExecutor(1000) as users, repeated(lambda: users.submit(submit), PAUSE_SECONDS):
        wait_for_jobs(random.randrange(40, 60))  # So the cut comes at any time between two saves.
        leader.power_off()
        wait_for_jobs(10)
    lost = accepted.keys() - cluster.queue().keys()
    leader.boot()
    return max(b - a for a, b in itertools.pairwise(sorted(accepted.values()))), len(lost)


def print_trials(name: str, trials: list[tuple[float, int]]) -> None:
    each = "; ".join(f"{seconds:.1f} s unserved, {lost} jobs lost" for seconds, lost in trials)
    print(f"{name}: {each}")


@pytest.mark.parametrize("setting", ["", "SlurmctldTimeout=10"], ids=["default", "10 s"])
def test_slurms_backup_controller_accepts_jobs_after_a_power_cut(root, tmp_path, setting):
    site = Site(tmp_path, root, NAMES)
    cluster, trials = SlurmCluster(site), []
    with site.running():
        cluster.start(f"{OLD_CONF}{setting}\n")
        on_all(site.machines, "sync")
        for _ in range(TRIALS):
            cluster.login.wait_for("test $(scontrol ping | grep -c UP) = 2")
            trials.append(trial(cluster))
    print_trials(f"backup controller, {setting or 'default'}", trials)


def test_a_pool_with_hadelect_accepts_jobs_after_a_power_cut(root, package, tmp_path):
    site = Site(tmp_path, root, NAMES)
    cluster, trials = SlurmCluster(site), []
    with site.running():
        cluster.install(package, POOL_CONF)
        cluster.set_up()
        for _ in range(TRIALS):
            wait_for_status_ok(cluster.login)
            trials.append(trial(cluster))
    print_trials("hadelect", trials)
