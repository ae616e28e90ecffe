"""A Slurm cluster as its own manual sets it up: two controllers on a shared directory."""

import re
import time
from collections.abc import Collection, Sequence
from pathlib import Path

from tests.real import full_queue, manual
from tests.real.batch import Batch
from tests.real.machines import Site, on_all
from tests.support.waiting import wait_until

NAMES = ("cm1", "cm2", "login")  # The last one is also the compute node and the witness.
STATE = "/var/lib/slurm/slurmctld"
LOG = "/var/log/slurm/slurmctld.log"
SHARED_STATE = "/shared/slurmctld"
GHOST_SECONDS = 120  # A ghost is a job that has ended, but that Slurm still shows as running.
SAVE_SECONDS = 6  # The time between two saves of a busy slurmctld.
INIT = "hadelect init --scheduler slurm --members cm1,cm2 --witness login --address 10.0.0.100/24"

NO_CGROUPS = "CgroupPlugin=disabled\n"
POOL_CONF = """
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
JobAcctGatherType=jobacct_gather/none
MpiDefault=none
MaxJobCount=20000
SlurmdSpoolDir=/var/lib/slurm/slurmd
SlurmdParameters=config_overrides
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
NodeName=login CPUs=4
PartitionName=all Nodes=login Default=YES
"""
OLD_CONF = f"""
ClusterName=pool
SlurmctldHost=cm1
SlurmctldHost=cm2
SlurmUser=slurm
StateSaveLocation={SHARED_STATE}
SlurmctldPidFile=/run/slurmctld/slurmctld.pid
SlurmctldLogFile=/var/log/slurm/slurmctld.log
ReturnToService=2
Include pool.conf
"""
ONE_CONTROLLER = OLD_CONF.replace("SlurmctldHost=cm2\n", "").replace(SHARED_STATE, STATE)


class SlurmCluster(Batch):
    question = "timeout 5 squeue --me -h -t running"

    def __init__(self, site: Site, others: int = 0) -> None:
        super().__init__(site, "slurmctld", others)
        self._released: set[str] = set()
        self._filled: set[str] = set()

    def submission(self, name: str, script: str, *, is_held: bool) -> str:
        return f"sbatch --parsable {'--hold' * is_held} -o /dev/null -J {name} --wrap '{script}'"

    def known_jobs(self, held: Collection[str]) -> set[str]:
        rows = map(str.split, self.login.sh("squeue -h -t all -o '%j %T'").splitlines())
        return {name for name, state in rows if not (name in held and state == "FAILED")}

    def cancel(self, ids: Sequence[int]) -> None:
        self.login.try_sh(f"scancel --quiet {' '.join(map(str, ids))}")

    def wait_for_working_node(self) -> None:
        ghosts = "squeue -h -t running -o '%j %M' | grep '^judged' | grep -v ' 0:[0-2].$'"
        self.login.wait_for(f"! {{ {ghosts} || sinfo -h -R | grep .; }}", GHOST_SECONDS)

    def start(
        self,
        conf: str = OLD_CONF,
        controllers: int = 2,
        cgroup_conf: str = NO_CGROUPS,
        most_jobs: int = 20_000,
    ) -> None:
        for machine in self.machines:
            machine.write("/etc/slurm/pool.conf", POOL_CONF.replace("=20000", f"={most_jobs}"))
            machine.write("/etc/slurm/cgroup.conf", cgroup_conf)
            machine.write("/etc/slurm/slurm.conf", conf)
        self.login.sh(f"chmod 755 /shared; install -d -o slurm -g slurm -m 700 {SHARED_STATE}")
        if STATE in conf:
            self.heads[0].sh(f"install -d -o slurm -g slurm -m 700 {STATE}")
        on_all(self.heads, "systemctl enable --now munge")
        on_all(self.heads[:controllers], "systemctl enable --now slurmctld")
        self.login.sh("systemctl enable --now munge slurmd")
        self.wait_for_answer()

    def install(self, package: Path, pool_conf: str = POOL_CONF) -> None:
        manual.install(self.machines, package)
        for machine in self.machines:
            machine.write("/etc/slurm/pool.conf", pool_conf)
            machine.write("/etc/slurm/cgroup.conf", NO_CGROUPS)
        on_all(self.machines, "systemctl enable --now munge; systemctl mask slurmctld")

    def set_up(self, state: str = STATE) -> None:
        """Make a new cluster under hadelect, by the steps of `init`."""
        heads, login, is_shared = self.heads, self.login, state == SHARED_STATE
        edit = f"sed 's/,cm3(/(/; s,{STATE},{state},' {manual.DEPLOY}/slurm/slurm.conf"
        on_all(self.machines, f"{edit} > /etc/slurm/slurm.conf")
        login.sh("chmod 755 /shared")
        on_all(heads, f"install -d -o slurm -g slurm -m 700 {state}")
        manual.init(
            heads[0], {"cm2": heads[1], "login": login}, INIT + " --state-is shared" * is_shared
        )
        on_all(self.machines, "systemctl daemon-reload")
        on_all(
            heads,
            f"systemctl enable --now {'' if is_shared else 'hadelect-replication'} hadelect-had",
        )
        login.sh("systemctl enable --now hadelect-had slurmd")
        self.wait_for_answer()
        on_all(self.machines, "sync")

    def wait_for_answer(self) -> None:
        self.login.wait_for("timeout 5 squeue")

    def submit(self, count: int) -> None:
        for _ in range(count):
            name = f"job{next(self.numbers)}"
            self.login.sh(f"sbatch --hold -o /dev/null -J {name} --wrap 'touch /shared/ran-{name}'")

    def fill(self, jobs: int = full_queue.SOME_HUNDRED) -> None:
        full_queue.fill_slurm(self.login, jobs)
        self._filled = self._held_filled_jobs()
        assert len(self._filled) == jobs

    def _held_filled_jobs(self) -> set[str]:
        ask = f"squeue -h -t pending -u {full_queue.OWNER} -n {full_queue.NAME} -o '%i %r'"
        return set(re.findall(r"(\d+) JobHeldUser", self.login.sh(ask)))

    def assert_filled_jobs_wait(self) -> None:
        """Also assert that the leader has the files of every waiting job."""
        assert self._held_filled_jobs() == self._filled
        waiting = set(self.login.sh("squeue -h -t pending -O ArrayJobID").split())
        state = "$(sed -n s/^StateSaveLocation=//p /etc/slurm/slurm.conf)"
        # One search for each directory, because a long queue is not in the page cache.
        search = 'find "$one" -type f -size +0 > "/run/found.${one##*.}" &'
        script = f"for one in {state}/hash.*; do {search} done; wait; cat /run/found.*"
        files = self.controllers.leader().sh(f"{script}; rm /run/found.*", code=None)
        for name in ("script", "environment"):
            assert not waiting - set(re.findall(rf"/job\.(\d+)/{name}\n", files))

    def cancel_filled_jobs(self) -> None:
        self.login.sh(f"scancel --name {full_queue.NAME}")
        self._filled = set()

    def queue(self) -> dict[str, int]:
        """Return the ids of the held jobs, by name.

        Released jobs are left out, because they wait again if slurmctld dies before its next save.
        The jobs of `fill` have the same name, so their ids are added to it.
        """
        rows = map(str.split, self.login.sh("squeue -h -t pending -o '%j %i'").splitlines())
        return {
            name + number * (number in self._filled): int(number)
            for name, number in rows
            if name not in self._released
        }

    def wait_for_idle_replication(self) -> None:
        """Wait until the replication daemons have been nearly idle for a while."""
        unit = "systemctl show -P CPUUsageNSec hadelect-replication"

        def used() -> float:
            return sum(map(int, on_all(self.heads, unit))) / 1e9

        def rest() -> bool:
            before = used()
            time.sleep(12)
            return used() - before < 1.5

        wait_until(rest, 240, lambda: "the replication daemons do not come to rest")

    def assert_job_can_run(self, name: str) -> None:
        """Release a held job, and wait until it has run, which proves that its script is intact."""
        self.login.sh(f"scontrol release {self.queue()[name]}")
        self._released.add(name)
        self.login.wait_for(f"test -e /shared/ran-{name}")


def edit_slurm_conf(machines, printed):
    """Put the lines that `init` has printed in the place of the old ones."""
    lines = dict(line.split("=") for line in printed if re.fullmatch(r"\w+=\S+", line))
    added = " ".join(f"'{name}={value}'" for name, value in lines.items())
    script = f"sed -Ei '/^({'|'.join(lines)})=/d' slurm.conf; printf '%s\\n' {added} >> slurm.conf"
    on_all(machines, f"cd /etc/slurm; {script}")
