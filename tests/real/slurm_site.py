"""A Slurm site as users have it, and the manual's steps that bring it to hadelect.

It has accounting with enforced associations, a configless compute node with a slow Prolog, and a
firewall on each machine. Its users are not root.
"""

import contextlib
import itertools
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.real import firewall, full_queue, manual, packages, slurm_prefix
from tests.real.batch import BatchWithOrders, Queued
from tests.real.machines import Site, journals_shown, on_all
from tests.real.slurm import INIT, ONE_CONTROLLER, STATE, SlurmCluster
from tests.real.watch import repeated

NAMES = ("cm1", "cm2", "login", "node", "db")
USERS = ("alice", "bob")
SRUN_PORTS = "60001-63000"
LIMIT_SECONDS = 3  # Between two changes of a limit.

POOL_CONF = f"""
AccountingStorageType=accounting_storage/slurmdbd
AccountingStorageHost=db
AccountingStorageEnforce=associations,limits,qos
SlurmctldParameters=enable_configless
SrunPortRange={SRUN_PORTS}
Prolog=/usr/local/sbin/prolog
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
JobAcctGatherType=jobacct_gather/none
MpiDefault=none
SlurmdSpoolDir=/var/lib/slurm/slurmd
SlurmdParameters=config_overrides
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
NodeName=node CPUs=32
PartitionName=all Nodes=node Default=YES
"""
# A job's comment says how many seconds its Prolog takes.
PROLOG = '#!/bin/sh\nsleep "${SLURM_JOB_COMMENT:-3}"\n'
SLURMDBD_CONF = """
DbdHost=db
SlurmUser=slurm
PidFile=/run/slurmdbd/slurmdbd.pid
StorageType=accounting_storage/mysql
StorageUser=slurm
StoragePass=example
"""
# With MariaDB's default, slurmdbd exits when two of its transactions conflict.
MARIADB_CONF = "[mysqld]\ninnodb_snapshot_isolation=OFF\n"
DATABASE = """
cd /shared/accounting
DEBIAN_FRONTEND=noninteractive apt-get install -qq -o Dpkg::Options::=--force-unsafe-io ./*.deb
mariadb -e "create database slurm_acct_db; create user slurm@localhost identified by 'example';
            grant all on slurm_acct_db.* to slurm@localhost"
install -o slurm -m 600 /root/slurmdbd.conf /etc/slurm/
systemctl enable slurmdbd; systemctl restart slurmdbd
"""


# An `srun` fails if slurmctld ends during its request.
SRUN = "srun true || { touch /shared/failed-srun.$SLURM_JOB_ID; false; }"


class AccountedCluster(SlurmCluster, BatchWithOrders):
    """Of alice's jobs that run, a third are arrays, and a third depend on another job."""

    def __init__(self, site: Site) -> None:
        super().__init__(site, others=len(site.machines) - 3)
        self.node, self.db = site.machines[3:5]
        self.members = [*self.heads, self.login]
        self._kinds = itertools.cycle((self.plain, self.array, self.chain))

    # --- What users do. The last word that a submission prints is the id of its last job. ---

    def plain(self, name: str, script: str, options: str = "") -> str:
        return f"sbatch --parsable {options} -o /dev/null -J {name} --wrap {shlex.quote(script)}"

    def array(self, name: str, script: str) -> str:
        return self.plain(name, script, "--array=1-2")

    def chain(self, name: str, script: str, first: str = SRUN) -> str:
        second = self.plain(name, script, "--dependency=afterok:$first")
        return f"first=$({self.plain(f'{name}-first', first)}); {second}"

    def failed_sruns(self) -> list[Path]:
        """Return a file for each job whose `srun` has failed. Its suffix is the job's id."""
        return list(self.login.site.shared.glob("failed-srun.*"))

    def submission(self, name: str, script: str, *, is_held: bool) -> str:
        command = self.plain(name, script, "--hold") if is_held else next(self._kinds)(name, script)
        return as_user("alice", command)

    def long_job(self, name: str, *, runs: bool) -> str:
        return as_user("bob", self.plain(name, "sleep 600", "" if runs else "--begin=now+1day"))

    def order(self, verb: str, job_id: int) -> bool:
        """`scancel` exits with 0 after some errors."""
        command = {"cancel": "scancel", "hold": "scontrol hold"}[verb]
        done = self.login.try_sh(as_user("bob", f"{command} {job_id}"))
        return not (done.returncode or done.stdout)

    def unfinished(self) -> dict[str, Queued]:
        columns = "JobArrayID:|,ArrayJobID:|,Name:|,RestartCnt:|,PriorityLong:|,State:|,Reason:"
        listed, found = self.login.sh(f"squeue -hr -t pending,running -O '{columns}'"), {}
        for row in re.findall(r"^\d.*", listed, re.MULTILINE):
            key, number, name, restarts, priority, state, reason = row.split("|")
            is_held = priority == "0"
            stays = state != "RUNNING" and (is_held or "NeverSatisfied" in reason)
            found[key] = Queued(int(number), name, is_held, int(restarts) + (not stays))
        return found

    def work_interactively(self) -> subprocess.CompletedProcess[str]:
        """The time limit frees the allocation of an `srun` that a fault has ended."""
        return self.login.try_sh(as_user("bob", "timeout -k 5 60 srun --time=2 hostname"))

    def wait_for_working_node(self) -> None:
        super().wait_for_working_node()
        done = self.work_interactively()
        assert done.stdout.endswith("node\n"), done.stdout

    # --- What the administrator does ---

    def change_limit(self) -> int:
        """Do not wait for `sacctmgr`, because it hangs until slurmdbd has told slurmctld.

        Each limit is higher than the last one.
        """
        limit = 1000 + next(self.numbers)
        self.db.sh(f"systemd-run -q sacctmgr -i modify user bob set MaxJobs={limit}")
        return limit

    def changing_limits(self) -> contextlib.AbstractContextManager[None]:
        return repeated(self.change_limit, LIMIT_SECONDS)

    def wait_for_limit(self, limit: int) -> None:
        shown = "scontrol show assoc_mgr users=bob flags=assoc | grep -Po ' MaxJobs=\\K\\d+'"
        self.login.wait_for(f"[ $({shown}) -ge {limit} ]", 30)

    def start_accounted(self, settings: str = "", waiting: int = 0) -> None:
        """Begin with one controller. `settings` are further lines for slurm.conf."""
        settings += f"MaxJobCount={20_000 + waiting}\n"
        self._close_firewalls()
        self.login.sh("chmod 1777 /shared")
        for uid, user in enumerate(USERS, 2001):
            on_all(self.machines, f"useradd --uid {uid} --no-create-home {user}")
        for machine in (*self.members, self.db):
            machine.write("/etc/slurm/slurm.conf", ONE_CONTROLLER)
            machine.write("/etc/slurm/pool.conf", POOL_CONF + settings)
            machine.write("/etc/slurm/cgroup.conf", "CgroupPlugin=disabled\n")
        on_all(self.machines, "systemctl enable --now munge")
        self._start_accounting()
        self.heads[0].sh(f"install -d -o slurm -g slurm -m 700 {STATE}")
        self.heads[0].sh("systemctl enable --now slurmctld")
        self.wait_for_answer()
        self.node.write("/usr/local/sbin/prolog", PROLOG)
        self.node.sh("chmod +x /usr/local/sbin/prolog; systemctl enable slurmd")
        self._fetch_configuration_from("cm1")
        self.login.wait_for("sinfo -h | grep -w idle")

    def _close_firewalls(self) -> None:
        srun = firewall.documented_ports("slurm.md", f"such as {SRUN_PORTS}")
        firewall.allow(
            self.heads, firewall.documented_ports("slurm.md", "SlurmctldPort, which is 6817")
        )
        firewall.allow([self.login], srun)
        firewall.allow([self.node], firewall.documented_ports("slurm.md", "slurmd (6818)") + srun)
        firewall.allow([self.db], firewall.documented_ports("slurm.md", "slurmdbd (6819)"))

    def _start_accounting(self) -> None:
        site = self.db.site
        debs = packages.downloaded(site.root, "slurmdbd", "mariadb-server")
        shutil.copytree(debs, site.shared / "accounting")
        self.db.write("/root/slurmdbd.conf", SLURMDBD_CONF)
        self.db.write("/etc/mysql/conf.d/slurm.cnf", MARIADB_CONF)
        self.db.sh(DATABASE)
        self.db.wait_for("sacctmgr show cluster")
        self.db.sh(f"""
            sacctmgr -i add cluster pool; sacctmgr -i add account physics
            sacctmgr -i add user {",".join(USERS)} account=physics""")

    def _fetch_configuration_from(self, server: str) -> None:
        self.node.write("/etc/default/slurmd", f'SLURMD_OPTIONS="--conf-server {server}"\n')
        self.node.sh("systemctl restart slurmd")

    def move_to_hadelect(self, package: Path, waiting: int = 0) -> None:
        """Cut over with a full queue, whose jobs stay only if `waiting` gives their number."""
        (first, second), login = self.heads, self.login
        self.fill(waiting or full_queue.SOME_HUNDRED)
        manual.install(self.members, package)
        firewall.allow_hadelect(self.heads, [login])
        manual.init(first, {"cm2": second, "login": login}, manual.documented("slurm.md", INIT))
        ours = f"sed 's/,cm3(/(/' {manual.DEPLOY}/slurm/slurm.conf > /etc/slurm/slurm.conf"
        on_all(self.members, ours)
        manual.activate(self.members)
        self._fetch_configuration_from("10.0.0.100")
        self.wait_for_answer()
        manual.wait_for_status_ok(first, 120 + waiting // 25)
        self.assert_filled_jobs_wait()
        if not waiting:  # Some stories wait for all jobs.
            self.cancel_filled_jobs()

    def lengthen_timeouts(self) -> None:
        """Give a cluster without hadelect the timeouts that it would have with hadelect."""
        lines = manual.documented("slurm.md", "MessageTimeout=30\nUnkillableStepTimeout=150")
        on_all(self.members, f"echo '{lines}' >> /etc/slurm/slurm.conf")
        self.heads[0].sh("systemctl restart slurmctld")
        self._fetch_configuration_from("cm1")
        self.wait_for_answer()


def as_user(user: str, script: str) -> str:
    become = f"setpriv --reuid {user} --regid {user} --init-groups env USER={user}"
    return f"cd /shared; {become} bash -ec {shlex.quote(script)}"


@contextlib.contextmanager
def running(  # noqa: PLR0913 - Each one varies the site.
    home: Path,
    root: Path,
    package: Path | None,
    settings: str = "",
    more: Sequence[str] = (),
    *,
    under_prefix: bool = False,
    waiting: int = 0,
) -> Iterator[AccountedCluster]:
    """Without a package, the site keeps its one controller. `more` names further machines."""
    site = Site(home, root, (*NAMES, *more), gigabytes=2 + waiting // 4000)
    cluster = AccountedCluster(site)
    with site.running():
        with journals_shown(site.machines):
            if under_prefix:
                slurm_prefix.install(cluster.heads)
            cluster.start_accounted(settings, waiting)
            if package:
                cluster.move_to_hadelect(package, waiting)
            else:
                cluster.lengthen_timeouts()
            on_all(site.machines, "sync")
        yield cluster
