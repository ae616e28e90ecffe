"""slurmctld survives a short network outage, and a long outage loses no job."""

from collections.abc import Sequence

import pytest

from tests.real import slurm_site
from tests.real.judge import Judge
from tests.real.outages import OutageStories, Queue
from tests.real.slurm_site import AccountedCluster, as_user


class SlurmQueue(Queue):
    # A job that a cut-off slurmctld has tried to start stays RUNNING until its node registers.
    # Slurm asks each node to register about every half hour.
    last_jobs_seconds = 45 * 60

    def __init__(self, cluster: AccountedCluster) -> None:
        self.cluster, self.machines = cluster, cluster.machines
        self.witness, self.schedulers = cluster.login, cluster.controllers

    def submit(self, name: str, script: str, *, is_held: bool) -> str:
        command = self.cluster.plain(name, script, "--hold" * is_held)
        done = self.cluster.login.try_sh(as_user("alice", command))
        return "" if done.returncode else done.stdout.split()[-1]

    def cancel(self, job_id: str) -> bool:
        """`scancel` exits with 0 after some errors."""
        done = self.cluster.login.try_sh(as_user("alice", f"scancel {job_id}"))
        return not (done.returncode or done.stdout)

    def unfinished(self) -> set[str]:
        return set(self.cluster.login.sh("squeue -h -o %i").split())

    def harm(self) -> Sequence[str]:
        return self.cluster.login.sh("sinfo -h --list-reasons -t drain").splitlines()

    def repair(self) -> None:
        self.cluster.login.try_sh("scancel -u alice; scontrol update NodeName=node State=UNDRAIN")
        Judge(self.cluster).follow_advice_until_ok(may_lose=True)


class TestOutages(OutageStories):
    @pytest.fixture(scope="class")
    @classmethod
    def queue(cls, root, package, tmp_path_factory):
        with slurm_site.running(tmp_path_factory.mktemp("outages"), root, package) as cluster:
            yield SlurmQueue(cluster)
