"""An HTCondor pool as its own manual sets it up: three central managers with condor_had."""

import contextlib
import re
import time
from collections.abc import Iterator

from tests.real import firewall
from tests.real.get_htcondor import open_ports
from tests.real.machines import DOMAIN, Machine, Site, on_all
from tests.real.packages import CHECKOUT
from tests.real.watch import LOOK_SECONDS, Schedulers, repeated
from tests.support.waiting import wait_until

NAMES = ("cm1", "cm2", "cm3", "submit")
CONFIG = "/etc/condor/config.d"
USER = f"alice@{DOMAIN}"
WRITE_SECONDS = 20  # HTCondor gives up a write to a collector after this time.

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
NUM_CPUS = 3
MEMORY = 3072
use feature : StaticSlots
STARTD_DETECT_GPUS = false
RunBenchmarks = false
# Each job needs a match of its own.
CLAIM_WORKLIFE = 0
"""
JOBS = """
executable = /bin/sleep
arguments = 0
transfer_executable = false
should_transfer_files = yes
transfer_input_files = /tmp/jobs
request_memory = 32
request_disk = 1
queue 3000
"""


class CondorHadPool:
    def __init__(self, site: Site) -> None:
        *self.managers, self.submit = self.machines = site.machines
        self.negotiators = Schedulers(self.managers, "condor_negotiator")
        # When and where a negotiator logged matches.
        self.matches: list[tuple[float, Machine]] = []
        self._read = dict.fromkeys(self.managers, 0)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Start the pool. As in an existing pool, the tokens are older than our configuration."""
        ours = (CHECKOUT / "deploy/htcondor/50-central-managers.config").read_text()
        ours = ours.replace("example.org", DOMAIN)
        open_ports(self.machines)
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
        self.submit.write("/tmp/jobs", JOBS)
        self.submit.sh("useradd -m alice")
        self.submit.wait_for("runuser -l alice -c 'condor_submit -terse /tmp/jobs'")
        with repeated(self._look, LOOK_SECONDS):
            yield

    def _look(self) -> None:
        self.negotiators.look()
        for machine in [machine for machine in self.managers if machine.init]:
            log = machine.path("/var/log/condor/NegotiatorLog")
            with contextlib.suppress(OSError), log.open("rb") as file:
                # A rotation or a power cut may have shortened the log.
                is_shorter = log.stat().st_size < self._read[machine]
                file.seek(0, 2) if is_shorter else file.seek(self._read[machine])
                if b"Successfully matched" in file.read():
                    self.matches.append((time.monotonic(), machine))
                self._read[machine] = file.tell()

    def wait_for_match(self, *, besides: Machine | None = None, seconds: float = 60) -> Machine:
        """Return the machine whose negotiator makes the next match."""
        seen = len(self.matches)

        def found() -> Machine | None:
            return next((at for _, at in self.matches[seen:] if at is not besides), None)

        return wait_until(found, seconds, lambda: f"no match; runs: {self.negotiators.running()}")

    def startd_waited(self) -> int:
        """Return the seconds that the startd has waited for dead collectors (schedulers.md)."""
        logs = self.submit.sh("cat /var/log/condor/StartLog*")
        return WRITE_SECONDS * len(re.findall("timed out writing .* to collector", logs))

    def fill_collectors(self) -> None:
        """Have the submit machine advertise itself until each collector knows it.

        A restarted collector refuses the first updates, and would stay empty for minutes.
        """
        for manager in self.managers:
            ask = f"condor_status -pool {manager.full_name} -any -af MyType"
            full = f"[ $({ask} | grep -cxE 'Machine|Submitter|Scheduler') -ge 5 ]"
            self.submit.wait_for(f"{full} || {{ condor_reconfig; sleep 2; false; }}", 180)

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
