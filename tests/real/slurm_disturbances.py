"""What goes wrong around slurmctld, while a cluster without hadelect goes on serving its users.

Some disturbances would hide the harm of others. A standby that is not ready, for example, keeps
hadelect from a needless move. Such disturbances are in different rounds.
"""

import contextlib
import re
import shutil
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.real import firewall, packages
from tests.real.disturbances import HAS_HADELECT, Rounds, Users, Work, in_background, job
from tests.real.machines import Machine, on_all, run
from tests.real.slurm import LOG, STATE
from tests.real.slurm_faults import FILL_DISK_EXCEPT_MIB
from tests.real.slurm_site import AccountedCluster, as_user
from tests.real.watch import Schedulers, repeated

# MinJobAge keeps finished jobs for the judge. With fed_display, commands ask the whole federation.
# With the default BatchStartTimeout, Slurm itself requeues jobs in a slow Prolog when their node
# registers, as it does after `scontrol reconfigure`.
SETTINGS = "MinJobAge=1200\nFederationParameters=fed_display\nBatchStartTimeout=120\n"
SIBLING = "far"
# A node was changed, or a job was requeued.
HARM = re.compile(r".*(?:update_node|drain_nodes|state set to|set(?:ting)? DOWN|Requeuing).*")
LONG_PROLOG_SECONDS = 60


class SlurmUsers(Users):
    def __init__(self, cluster: AccountedCluster) -> None:
        self.cluster, self.machines = cluster, cluster.machines
        self.schedulers = [cluster.controllers]
        self.desk = cluster.login  # The users type here.
        self.has_srun = True
        self.leader, (self.standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
        self._earlier_jobs: set[str] = set()
        self._earlier_lines: dict[Machine, int] = {}

    def work(self) -> dict[Work, float]:
        return {self.plain: 2, self.array: 10, self.chain: 10, self.srun: 5, self.long_prolog: 20}

    def plain(self, name: str) -> Sequence[str]:
        return self._accepted(self.cluster.plain(name, job(name)), name)

    def array(self, name: str) -> Sequence[str]:
        command = self.cluster.array(name, job(f"{name}.$SLURM_ARRAY_TASK_ID"))
        return self._accepted(command, f"{name}.1", f"{name}.2")

    def chain(self, name: str) -> Sequence[str]:
        first = f"{'srun' * self.has_srun} sh -c '{job(f'{name}-first')}'"
        return self._accepted(self.cluster.chain(name, job(name), first), f"{name}-first", name)

    def srun(self, name: str) -> Sequence[str]:
        if not self.has_srun:
            return self.plain(name)
        return self._accepted(f"timeout 280 srun -J {name} sh -c '{job(name)}'", name)

    def long_prolog(self, name: str) -> Sequence[str]:
        options = f"--comment={LONG_PROLOG_SECONDS}"
        return self._accepted(self.cluster.plain(name, job(name), options), name)

    def _accepted(self, command: str, *names: str) -> Sequence[str]:
        done = self.desk.try_sh(as_user("alice", command))
        if done.returncode:
            print(time.strftime("%X"), names[-1], done.stdout.strip())
        return () if done.returncode else names

    def process_identity(self, scheduler: Schedulers) -> object:
        """`scontrol reconfigure` makes a new process, but that inherits the listening socket."""
        listening = "ss -Hlte sport 6817 | grep -o 'ino:[0-9]*'"
        return {str(head): head.try_sh(listening).stdout for head in scheduler.running()}

    def begin(self) -> None:
        self._earlier_jobs |= {line.split()[0] for line in self._new_jobs("all")}
        self._earlier_lines = {head: len(self._log(head)) for head in self.cluster.heads}

    def unfinished(self) -> Sequence[str]:
        return self._new_jobs("pending,running,completing")

    def harm(self) -> Sequence[str]:
        jobs = self._new_jobs("all")
        found = [f"job {line}" for line in jobs if line.split()[2:4] != ["COMPLETED", "0"]]
        for head, earlier in self._earlier_lines.items():
            found += filter(HARM.fullmatch, self._log(head)[earlier:])
        return found + self.desk.sh("sinfo --local -h --list-reasons").splitlines()

    def _new_jobs(self, states: str) -> list[str]:
        fields = "JobID:12,Name:30,State:15,RestartCnt:4,Reason:40"
        lines = self.desk.sh(f"squeue --local -h -t {states} -O {fields}").splitlines()
        return [line for line in lines if line.split()[0] not in self._earlier_jobs]

    def _log(self, head: Machine) -> list[str]:
        return head.try_sh(f"cat {LOG} 2>/dev/null").stdout.splitlines()


ROUNDS = Rounds()
during = ROUNDS.during


# --- What an update, a backup and a careless user do ---


@during("neighbours")
def munge_is_restarted(users):
    """At each restart, some jobs are in their long Prolog."""
    with in_background(users.leader, "while sleep 70; do systemctl restart munge; done"):
        yield


@during("neighbours")
def system_services_are_reloaded(users):
    """The firewall's reload flushes all rules."""
    script = """while sleep 50; do
        systemctl daemon-reload; systemctl restart systemd-journald; systemctl reload nftables
    done"""
    with in_background(users.leader, script):
        yield


@during("neighbours")
def database_is_locked(users):
    """A backup with `mysqldump --lock-all-tables` takes the same lock."""
    script = "{ echo 'flush tables with read lock;'; sleep infinity; } | mariadb"
    with in_background(users.cluster.db, script):
        yield


@during("neighbours")
def leaders_disk_is_nearly_full(users):
    users.leader.sh(FILL_DISK_EXCEPT_MIB.format(200))
    try:
        yield
    finally:
        users.leader.sh("rm /var/fill*")


@during("neighbours")
def connections_stay_idle(users):
    """A user connects to each open port of the leader, and sends nothing."""
    ports = "6817 51450 41450 9460" if HAS_HADELECT else "6817"
    connect = f"exec {{fd}}<>/dev/tcp/{users.leader}/$port"
    script = (
        f"while (for port in {ports}; do for _ in {{1..20}}; do {connect}; done; done; sleep 60)"
    )
    with in_background(users.cluster.login, f"{script}; do :; done", "bob"):
        yield


@during("neighbours")
def a_users_process_is_called_slurmctld(users):
    """The user's process is frozen on the leader, and runs on the standby."""
    start = "cp /bin/sleep /tmp/slurmctld; /tmp/slurmctld infinity &"
    with (
        in_background(users.leader, f"{start} sleep 1; kill -STOP $!; sleep infinity", "bob"),
        in_background(users.standby, f"{start} wait", "bob"),
    ):
        yield


# --- slurmctld is slow ---


@during("slowness")
def reconfigure_waits_for_a_slow_client(users):
    """Slurm itself fails a job or an `srun` that starts during such a wait.

    So the administrator stops the partition for that time, and the users do without `srun`.
    """
    script = f"""while sleep 25; do
        scontrol update PartitionName=all State=DOWN; sleep 5
        (exec 3<>/dev/tcp/{users.leader}/6817; sleep 50) &
        sleep 2; scontrol reconfigure || true; wait
        scontrol update PartitionName=all State=UP; sleep 25
    done"""
    users.has_srun = False
    with in_background(users.leader, script):
        yield
    users.desk.wait_for("scontrol update PartitionName=all State=UP")
    users.has_srun = True


@during("slowness")
def slurmdbd_is_down(users):
    users.cluster.db.sh("systemctl stop slurmdbd")
    try:
        yield
    finally:
        users.cluster.db.sh("systemctl start slurmdbd")


@during("slowness")
def leaders_disk_pauses(users):
    """Snapshots of a virtual machine cause such pauses."""
    with repeated(lambda: _pause(users.leader, 10), 35):
        yield


@during("slowness")
def leader_is_busy(users):
    with in_background(users.leader, "while :; do :; done", "bob"):
        yield


@during("slowness")
def a_user_polls_the_queue(users):
    script = "while sleep 0.05; do squeue --local -t all >/dev/null 2>&1 || true; done"
    with in_background(users.cluster.login, script, "bob"):
        yield


@contextlib.contextmanager
def _frozen_disk(machine: Machine) -> Iterator[None]:
    run("fsfreeze", "--freeze", machine.path("/var"))
    try:
        yield
    finally:
        run("fsfreeze", "--unfreeze", machine.path("/var"))


def _pause(machine: Machine, seconds: float) -> None:
    with _frozen_disk(machine):
        time.sleep(seconds)


# --- Something else does not answer ---


@during("silence")
def sibling_of_the_federation_is_away(users):
    """A plain `squeue` waits for the sibling, and `sbatch` works."""
    far, db = users.machines[-1], users.cluster.db
    far.write("/etc/slurm/slurm.conf", SIBLING_CONF)
    firewall.allow([far], firewall.documented_ports("slurm.md", "SlurmctldPort, which is 6817"))
    db.wait_for("sacctmgr show cluster")
    db.sh(f"sacctmgr -i add cluster {SIBLING}")
    far.sh(f"install -d -o slurm {STATE}; systemctl start slurmctld")
    db.wait_for(f"sacctmgr -n show cluster {SIBLING} | grep {far.address}")
    db.sh(f"sacctmgr -i add federation both clusters=pool,{SIBLING}")
    users.desk.wait_for(f"scontrol show federation | grep 'Sibling: *{SIBLING}:{far.address}'")
    far.cut()
    try:
        yield
    finally:
        far.mend()


SIBLING_CONF = f"""
ClusterName={SIBLING}
SlurmctldHost={SIBLING}
SlurmUser=slurm
StateSaveLocation={STATE}
AccountingStorageType=accounting_storage/slurmdbd
AccountingStorageHost=db
NodeName=none NodeAddr=127.0.0.1 State=DOWN
PartitionName=none Nodes=none
"""


@during("silence")
def name_server_hangs(users):
    """The head nodes must look the service address up on a name server that does not answer.

    So Slurm's commands hang on the head nodes. The clients' names stay in /etc/hosts, because
    slurmctld itself would hang otherwise.
    """
    heads, order = users.cluster.heads, "sed -i 's/^hosts:.*/hosts: {}/' /etc/nsswitch.conf"
    server = f"nameserver {users.cluster.db.address}\noptions timeout:30 attempts:2"
    on_all(heads, f"echo '{server}' > /etc/resolv.conf; {order.format('files dns')}")
    on_all(heads, "sed -i 's/ slurm-head$/ forgotten/' /etc/hosts")
    try:
        yield
    finally:
        on_all(heads, "sed -i 's/ forgotten$/ slurm-head/' /etc/hosts")
        on_all(heads, f": > /etc/resolv.conf; {order.format('files')}")


@during("silence")
def standbys_disk_is_frozen(users):
    with _frozen_disk(users.standby):
        yield


# --- A disturbance that needs a site of its own ---


@contextlib.contextmanager
def standby_and_witness_get_a_newer_slurm(users: SlurmUsers) -> Iterator[None]:
    """The newer commands cannot talk to the older slurmctld, so users work on the compute node."""
    site = users.leader.site
    names = ("slurmctld", "slurmd", "slurm-client")
    debs = packages.downloaded(site.root, *names, sources_of=Path(f"{site.root}-newest"))
    shutil.copytree(debs, site.shared / "newer")
    upgrade = "cd /shared/newer; DEBIAN_FRONTEND=noninteractive apt-get install -qq ./*.deb"
    on_all([users.standby, users.cluster.login], upgrade)
    assert users.cluster.login.try_sh("squeue").returncode, "its commands are not newer"
    yield
