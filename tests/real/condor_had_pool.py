"""An HTCondor pool as its own manual sets it up: three central managers with condor_had."""

import contextlib
import time
from collections.abc import Callable, Iterator

from tests.real import firewall
from tests.real.get_htcondor import is_old, open_ports
from tests.real.machines import DOMAIN, Machine, Site, drop_silently, on_all
from tests.real.packages import CHECKOUT
from tests.real.watch import LOOK_SECONDS, Schedulers, repeated
from tests.support.waiting import wait_until

NAMES = ("cm1", "cm2", "cm3", "submit")
CONFIG = "/etc/condor/config.d"
USER = f"alice@{DOMAIN}"
# The startd waits twice for a dead collector, and the schedd up to twice, too (schedulers.md).
PAUSE = 75

EVERYWHERE = f"""
CONDOR_HOST = cm1.{DOMAIN}
use security : get_htcondor_idtokens
UID_DOMAIN = {DOMAIN}
ENABLE_IPV6 = false
# A container may not do these.
ENABLE_KERNEL_TUNING = false
DISCARD_SESSION_KEYRING_ON_STARTUP = false
BASE_CGROUP =
"""
CENTRAL_MANAGER = """
HAD_LIST = $(CENTRAL_MANAGER1):51450, $(CENTRAL_MANAGER2):51450, $(CENTRAL_MANAGER3):51450
HAD_ARGS = -f -p 51450
REPLICATION_LIST = $(CENTRAL_MANAGER1):41450, $(CENTRAL_MANAGER2):41450, $(CENTRAL_MANAGER3):41450
REPLICATION_ARGS = -p 41450
HAD_CONTROLLEE = NEGOTIATOR
HAD_CONNECTION_TIMEOUT = 2
HAD_USE_REPLICATION = true
STATE_FILE = $(SPOOL)/Accountantnew.log
MASTER_NEGOTIATOR_CONTROLLER = HAD
MASTER_HAD_BACKOFF_CONSTANT = 360
DAEMON_LIST = MASTER, COLLECTOR, NEGOTIATOR, HAD, REPLICATION
# Not every 60 s, so that a gap can be seen.
NEGOTIATOR_INTERVAL = 3
NEGOTIATOR_CYCLE_DELAY = 2
"""
SUBMIT = f"""
DAEMON_LIST = MASTER, SCHEDD, STARTD
ALLOW_WRITE = *@{DOMAIN}, condor@$(TRUST_DOMAIN)
NUM_CPUS = 8
MEMORY = 8192
STARTD_DETECT_GPUS = false
RunBenchmarks = false
# A slot ends with its job, so no job starts for long without a negotiator.
CLAIM_WORKLIFE = 0
"""
JOB = """
executable = /bin/sh
arguments = "-c 'echo >> /shared/starts; sleep 1'"
transfer_executable = false
should_transfer_files = yes
request_memory = 32
request_disk = 1
queue
"""
STREAM = "while :; do condor_submit -terse /tmp/job; sleep 2; done"


class CondorHadPool:
    def __init__(self, site: Site) -> None:
        *self.managers, self.submit = self.machines = site.machines
        self.negotiators = Schedulers(self.managers, "condor_negotiator")
        # When a job has started, and where the negotiator ran then.
        self.starts: list[tuple[float, Machine | None]] = []
        self._written_by_jobs = site.shared / "starts"

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Start the pool. As in an existing pool, the tokens are older than our configuration."""
        ours = (CHECKOUT / "deploy/htcondor/50-central-managers.config").read_text()
        ours = ours.replace("example.org", DOMAIN)
        open_ports(self.machines)
        drop_silently(self.machines)
        firewall.allow_hadelect(self.managers, [])  # condor_had has the same ports.
        for machine in self.machines:
            machine.write(f"{CONFIG}/20-pool.config", EVERYWHERE)
            role = SUBMIT if machine is self.submit else CENTRAL_MANAGER
            machine.write(f"{CONFIG}/30-role.config", role)
            machine.sh(f"""
                umask 077; mkdir -p /etc/condor/passwords.d /etc/condor/tokens.d
                [ -e /shared/POOL ] || openssl rand -base64 48 > /shared/POOL
                cp /shared/POOL /etc/condor/passwords.d/
                condor_token_create -identity condor@cm1.{DOMAIN} > /etc/condor/tokens.d/condor""")
            machine.write(f"{CONFIG}/50-central-managers.config", ours)
            machine.sh("systemctl enable --now condor")
        self.submit.write("/tmp/job", JOB)
        self.submit.sh("useradd -m alice; install -m 666 /dev/null /shared/starts")
        self.submit_steadily()
        with repeated(self._look, 5 * LOOK_SECONDS):
            yield

    def submit_steadily(self) -> None:
        as_alice = "--uid alice --working-directory /home/alice"
        self.submit.sh(f"systemd-run --unit stream {as_alice} sh -c '{STREAM}'")

    def empty_the_queue(self) -> None:
        self.submit.sh("systemctl stop stream")
        self.submit.wait_for("condor_q -allusers -totals | grep 'all users: 0 jobs'")

    def _look(self) -> None:
        self.negotiators.look()
        if new := self._written_by_jobs.stat().st_size - len(self.starts):
            where = next(iter(self.negotiators.running()), None)
            self.starts += [(time.monotonic(), where)] * new

    def wait_for_start(self, *, besides: Machine | None = None, seconds: float = 120) -> Machine:
        """Wait until the next job starts, and return the negotiator's machine."""
        seen = len(self.starts)

        def found() -> Machine | None:
            return next((at for _, at in self.starts[seen:] if at not in {None, besides}), None)

        running = self.negotiators.running
        return wait_until(found, seconds, lambda: f"no job starts; negotiators: {running()}")

    def seconds_until_replaced(self, leader: Machine, kill: Callable[[], None]) -> float:
        began, seen = time.monotonic(), []

        def look() -> None:
            seen.extend(time.monotonic() for one in self.negotiators.running() if one is not leader)

        with repeated(look, LOOK_SECONDS):
            kill()
            wait_until(lambda: seen, 300, lambda: "no other negotiator runs")
        return seen[0] - began

    def fill_collectors(self) -> None:
        """Have the submit machine advertise itself until each collector knows it.

        A restarted collector refuses the first updates, and would stay empty for minutes. An old
        startd also avoids that collector for five minutes, unless it is restarted.
        """
        if is_old(self.submit) and not self._are_collectors_current():
            self.submit.sh("condor_restart -startd")
        for manager in self.managers:
            ask = f"condor_status -pool {manager.full_name} -any -af MyType"
            full = f"[ $({ask} | sort -u | grep -cxE 'Machine|Submitter|Scheduler') = 3 ]"
            self.submit.wait_for(f"{full} || {{ condor_reconfig; sleep 2; false; }}", 180)

    def _are_collectors_current(self) -> bool:
        """An ad that has just arrived may be old, so compare the numbers of the updates."""

        def update_in(manager: Machine) -> list[int]:
            columns = "-constraint PartitionableSlot -af DaemonStartTime UpdateSequenceNumber"
            told = self.submit.try_sh(f"condor_status -pool {manager.full_name} {columns}")
            return [] if told.returncode else list(map(int, told.stdout.split()))

        newest = max(map(update_in, self.managers))
        return bool(newest) and all(update_in(one) >= newest for one in self.managers)

    def configure(self, line: str) -> None:
        """Append the line to hadelect.conf on all members, and reload them."""
        conf = "/etc/hadelect/hadelect.conf"
        on_all(self.managers, f"echo '{line}' >> {conf}; sync {conf}; hadelect reload")

    def _userprio(self, options: str) -> str:
        leader = self.negotiators.leader()
        return leader.sh(f"condor_userprio -pool {leader.full_name} {options}")

    def set_factor(self, factor: int) -> None:
        self._userprio(f"-setfactor {USER} {factor}")

    def factor(self) -> float:
        rows = map(str.split, self._userprio("-allusers -priority -flat").splitlines())
        return next(float(row[3]) for row in rows if row[:1] == [USER])
