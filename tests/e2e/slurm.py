"""A real Slurm in the lab: three head nodes under hadelect, and one compute node.

The scripts of deploy/slurm run unchanged. The lab's own addresses and paths are in config.d.

Each command of a host gets a mount and a UTS namespace, with the host's own name, /etc/slurm,
/etc/hosts, /run, /var/lib and /var/log.
"""

import shutil
import struct
import subprocess
from collections.abc import Sequence
from pathlib import Path

from tests.e2e import lan
from tests.e2e.host import ROOT, Host, environment
from tests.e2e.lab import PATIENCE
from tests.e2e.lan import Lan
from tests.support import needs
from tests.support.certificates import certify
from tests.support.processes import is_alive, name_of
from tests.support.waiting import wait_until

DEPLOY = ROOT / "deploy" / "slurm"
CONF = Path(__file__).with_name("slurm-with-scripts.conf")
PROGRAMS = ("slurmctld", "slurmd", "sbatch", "munged")
DEBIAN = "slurmctld, slurmd, slurm-client, munge"
HEADS = ("cm1", "cm2", "cm3")
NODE = "n1"
SERVICE = "10.77.0.100"

MACHINE = """\
set -e
hostname {name}
mount --bind {home}/slurm /etc/slurm
mount --bind {home}/hosts /etc/hosts
mount -t tmpfs none /etc/systemd/system  # Debian's package has enabled slurmctld.service there.
mount --bind {home}/run /run
mount --bind {home}/lib /var/lib
mount --bind {home}/log /var/log
exec "$@"
"""
# The site's own part of slurm.conf. The node uses no cgroups.
POOL = f"""\
SlurmdSpoolDir=/var/lib/slurm/slurmd
SlurmdPidFile=/run/slurmd.pid
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
MailProg=/bin/true
NodeName={NODE} CPUs=1 State=UNKNOWN
PartitionName=main Nodes={NODE} Default=YES
"""
# What differs from CONF.
LAB = f"""\
HAD_SERVICE_ADDRESS = {SERVICE}/24
LIBEXEC = {DEPLOY}
HAD_DEBUG = D_FULLDEBUG
HAD_TLS_CERT = {{tls.cert}}
HAD_TLS_KEY = {{tls.key}}
HAD_TLS_CA = {{tls.ca}}
"""
HEADER = "PROTOCOL_VERSION"  # The first string in slurmctld's job_state.
_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
INSTALLED = needs.Need(
    f"Slurm (Debian: {DEBIAN})", lambda: all(shutil.which(name, path=_PATH) for name in PROGRAMS)
)


class SlurmHost(Host):
    """A computer with a name, a disk and munge."""

    def __init__(self, net: Lan, number: int, home: Path, name: str) -> None:
        super().__init__(net, number, home)
        self.hostname = name
        self.state = home / "lib" / "slurm" / "slurmctld"
        for directory in (
            "slurm",
            "config.d",
            "run/munge",
            "lib/munge",
            "lib/hadelect",
            "log/slurm",
        ):
            (home / directory).mkdir(parents=True)
        for directory in ("slurmctld", "slurmd"):
            (home / "lib" / "slurm" / directory).mkdir(parents=True)
        for path, user in (
            ("run/munge", "munge"),
            ("lib/munge", "munge"),
            (self.state, "slurm"),
            ("log/slurm", "slurm"),
        ):
            shutil.chown(home / path, user, user)
        shutil.copy(DEPLOY / "slurm.conf", home / "slurm" / "slurm.conf")
        (home / "slurm" / "pool.conf").write_text(POOL)
        (home / "hosts").write_text(_hosts(net))
        (home / "machine").write_text(MACHINE.format(name=name, home=home))

    def inside(self) -> list[str]:
        return [*super().inside(), "unshare", "--mount", "--uts", "sh", f"{self.home}/machine"]

    def run(self, *command: str, within: float = 60.0) -> str:
        """Run a command on this host, assert that it succeeds, and return its output."""
        done = self.attempt(*command, within=within)
        assert done.returncode == 0, f"{self.hostname}: {command}: {done.stdout}{done.stderr}"
        return done.stdout

    def attempt(self, *command: str, within: float = 60.0) -> subprocess.CompletedProcess[str]:
        """Run a command that may fail."""
        return subprocess.run(
            [*self.inside(), *command],
            capture_output=True,
            text=True,
            timeout=within,
            env=environment(),
            check=False,
        )

    def boot(self) -> None:
        """Start munge. `munged` goes into the background only when it is ready to answer."""
        munge = ("setpriv", "--reuid=munge", "--regid=munge", "--clear-groups", "munged")
        self.run(*munge, "--force", "--syslog")

    def controllees(self) -> list[int]:
        return [pid for pid in lan.pids_in(self.namespace) if _named(pid, "slurmctld")]


class SlurmHeadNode(SlurmHost):
    """A head node: munge, the replication daemon and HAD, which runs slurmctld."""

    def __init__(self, net: Lan, number: int, home: Path, name: str) -> None:
        super().__init__(net, number, home, name)
        self.name = f"{name}:{self.port}"  # Its entry of HAD_LIST.
        shutil.copy(CONF, self.config)
        tls = certify(home.parent, f"DNS:{name}")
        (home / "config.d" / "lab.conf").write_text(LAB.format(tls=tls))

    def boot(self) -> None:
        """Start the daemons, and wait until HAD answers, so that head nodes come up in order."""
        super().boot()
        self.start_replication()
        self.start()
        wait_until(self.status, 10 + PATIENCE, lambda: f"{self.name} does not answer")

    def scripts(self) -> int:
        """Return how many job scripts are in the state on this machine's own disk."""
        return len(list(self.state.glob("hash.*/job.*/script")))

    def next_job(self) -> int:
        """Return the next job id in the state on this machine's own disk."""
        return next_job(self.state / "job_state")


class SlurmLab:
    def __init__(self, home: Path) -> None:
        self.net = Lan(len(HEADS) + 1)
        named = zip(self.net.numbers, HEADS, strict=False)
        self.heads = [SlurmHeadNode(self.net, number, home / name, name) for number, name in named]
        self.node = SlurmHost(self.net, len(HEADS) + 1, home / NODE, NODE)

    def boot(self) -> None:
        for head in self.heads:
            head.boot()
        self.node.boot()
        self.node.service("slurmd", "-D", "-N", NODE)

    def close(self) -> None:
        self.net.close()
        for machine in (*self.heads, self.node):
            machine.reap()

    def cut(self, head: SlurmHeadNode) -> None:
        """Cut the head node's link, and power it off."""
        self.net.cut(head.number)
        head.power_off()

    def wait_for_leader(self, *among: SlurmHeadNode) -> SlurmHeadNode:
        """Wait until the head nodes agree on a leader whose slurmctld answers, and return it."""
        chosen = among or tuple(head for head in self.heads if head.up)
        named: dict[str, str | None] = {}

        def agreed() -> SlurmHeadNode | None:
            views = {head.hostname: head.status() for head in chosen}
            named.update({name: view["leader"] if view else None for name, view in views.items()})
            found = [head for head in chosen if {*named.values()} == {head.name}]
            answers = bool(found) and not found[0].attempt("scontrol", "ping").returncode
            return found[0] if answers else None

        return wait_until(agreed, 20 + PATIENCE, lambda: f"no slurmctld of one leader: {named}")

    def make_leader(self, head: SlurmHeadNode) -> None:
        """Hand over to this head node unless it leads. Any head node may win the first election."""
        leader = self.wait_for_leader()
        if leader is not head:
            way = ("--to", head.name, "--wait", "30", "--reason", "the story goes on there")
            moved = leader.cli("handover", *way, within=60)
            assert moved.returncode == 0, moved.stdout + moved.stderr
            assert self.wait_for_leader() is head

    def submit(self, jobs: int, *how: str) -> list[int]:
        """Submit jobs from the compute node, and return their ids."""
        loop = f'for i in $(seq {jobs}); do sbatch --parsable "$@"; done'
        return [int(job) for job in self.node.run("sh", "-ec", loop, "sh", *how).split()]

    def jobs(self) -> dict[int, str]:
        """Return the state of each job that slurmctld knows."""
        rows = self.node.run("squeue", "--noheader", "--states=all", "--format=%i %T").splitlines()
        return {int(job): state for job, state in (row.split() for row in rows)}

    def script(self, job: int) -> str:
        """Return the job's script, as slurmctld reads it from its state."""
        return self.node.run("scontrol", "write", "batch_script", str(job), "-")

    def wait_for_job_on(self, job: int, *among: SlurmHeadNode) -> None:
        """Wait until the file job_state on each of these head nodes includes this job."""

        def held() -> bool:
            return all(head.next_job() > job for head in among)

        wait_until(held, 12 + PATIENCE, lambda: f"{[head.next_job() for head in among]} <= {job}")

    def failure_report(self) -> str:
        machines: Sequence[SlurmHost] = (*self.heads, self.node)
        return "\n".join(f"--- {machine.hostname} ---\n{machine.tail(60)}" for machine in machines)


def next_job(job_state: Path) -> int:
    """Return the next job id in slurmctld's job_state, or 0 if that file is missing.

    slurmctld replaces the file with unlink and link, so it can be missing for a moment.
    """
    try:
        packed = job_state.read_bytes()
    except FileNotFoundError:
        return 0
    (length,) = struct.unpack_from(">I", packed)
    assert packed[4 : 4 + length] == f"{HEADER}\0".encode(), packed[:32]
    # Version of the protocol, time of writing, number of the next job.
    _, _, number = struct.unpack_from(">HQI", packed, 4 + length)
    return int(number)


def _hosts(net: Lan) -> str:
    names = zip(net.numbers, (*HEADS, NODE), strict=True)
    lines = [f"{net.address(number)} {name}" for number, name in names]
    return "\n".join(["127.0.0.1 localhost", f"{SERVICE} slurm-head", *lines, ""])


def _named(pid: int, name: str) -> bool:
    try:
        return name_of(pid) == name and is_alive(pid)
    except OSError:
        return False
