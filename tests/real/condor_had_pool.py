"""An HTCondor pool as its own manual sets it up: several central managers with condor_had."""

import contextlib
import itertools
import time
from collections.abc import Callable, Iterator, Sequence

from tests.real import collectors, firewall, manual
from tests.real.collectors import CONFIG
from tests.real.get_htcondor import is_old, open_ports
from tests.real.machines import DOMAIN, Machine, Site, command_of, drop_silently, on_all
from tests.real.watch import LOOK_SECONDS, Schedulers, repeated
from tests.support.waiting import wait_until

NAMES = ("cm1", "cm2", "cm3", "submit")
USER = f"alice@{DOMAIN}"
# The startd waits twice for a silent collector, and the schedd up to twice, too (schedulers.md).
PAUSE = 75
GOAL = 3 + 10  # If the collector's address is covered, a job starts within the lease plus 10 s.
WATCH = 150  # A schedd's write to a dead collector may block only 100 s after the power cut.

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
HAD_ARGS = -f -p 51450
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
WORKER = f"""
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


class MainNegotiators(Schedulers):
    def pids_on(self, machine: Machine) -> list[int]:
        """Leave out a second negotiator of the site. During `execve`, a command line is empty."""
        commands = {pid: command_of(pid) for pid in super().pids_on(machine)}
        return [pid for pid, line in commands.items() if line and b"-local-name" not in line]


class CondorHadPool:
    """If the site has no machine `node`, the submit machine runs the jobs."""

    def __init__(self, site: Site) -> None:
        self.machines, named = site.machines, {one.name: one for one in site.machines}
        self.managers = [one for one in self.machines if one.name.startswith("cm")]
        self.submit, self.node = named["submit"], named.get("node", named["submit"])
        self.negotiators = MainNegotiators(self.managers, "condor_negotiator")
        # When a job has started, and where the negotiator ran then.
        self.starts: list[tuple[float, Machine | None]] = []
        self._written_by_jobs = site.shared / "starts"

    @contextlib.contextmanager
    def running(self, more: str = "") -> Iterator[None]:
        """Start the pool. `more` has further lines for every machine."""
        hosts = [one.full_name for one in self.managers]
        ours = f"COLLECTOR_HOST = {', '.join(hosts)}\n{more}"
        manager = CENTRAL_MANAGER + "".join(
            f"{name} = {', '.join(f'{host}:{port}' for host in hosts)}\n"
            for name, port in (("HAD_LIST", 51450), ("REPLICATION_LIST", 41450))
        )
        open_ports(self.machines)
        drop_silently(self.machines)
        firewall.allow_hadelect(self.managers, [])  # condor_had has the same ports.
        for machine in self.machines:
            machine.write(f"{CONFIG}/20-pool.config", EVERYWHERE)
            daemons = ", SCHEDD" * (machine is self.submit) + ", STARTD" * (machine is self.node)
            role = f"DAEMON_LIST = MASTER{daemons}{WORKER}" if daemons else manager
            machine.write(f"{CONFIG}/30-role.config", role)
            machine.sh(f"""
                umask 077; mkdir -p /etc/condor/passwords.d /etc/condor/tokens.d
                [ -e /shared/POOL ] || openssl rand -base64 48 > /shared/POOL
                cp /shared/POOL /etc/condor/passwords.d/
                condor_token_create -identity condor@cm1.{DOMAIN} > /etc/condor/tokens.d/condor""")
            machine.write(f"{CONFIG}/50-central-managers.config", ours)
            machine.sh("systemctl enable --now condor")
        self.submit.write("/tmp/job", JOB)
        on_all(list({self.submit, self.node}), "useradd -m alice")
        self.submit.sh("install -m 666 /dev/null /shared/starts")
        self.submit_steadily()
        with repeated(self._look, 5 * LOOK_SECONDS):
            yield

    def give_addresses(self) -> None:
        """Do the manual's steps from `init` up to the cut-over."""
        first, *rest = self.managers
        collectors.give_names(self.machines, self.managers)
        command = f"hadelect init --scheduler htcondor {collectors.option(self.managers)}"
        printed = manual.init(first, {one.full_name: one for one in rest}, command)
        collectors.add_addresses(printed)
        collectors.write_lines(self.machines, printed)
        for manager in self.managers:
            collectors.restart_htcondor(manager)
        self.submit.sh("condor_reconfig")
        if is_old(self.submit):
            self.submit.sh(manual.documented("htcondor.md", "condor_restart -schedd"))

    def only_negotiator(self) -> Machine:
        """condor_had may start two negotiators, and then end both, one after the other."""

        def is_settled() -> bool:
            before = self.negotiators.running()
            matching = [self.wait_for_start(seconds=300) for _ in range(2)]
            return before == self.negotiators.running() == matching[1:]

        wait_until(is_settled, 300, lambda: "several negotiators run")
        return self.negotiators.leader()

    def activate(self, witnesses: Sequence[Machine] = ()) -> None:
        last = self.only_negotiator()
        on_all([*witnesses, *self.negotiators.standbys()], "hadelect activate")
        self.negotiators.overlaps.clear()  # These were condor_had's.
        print(last.sh(manual.documented("htcondor.md", "hadelect activate --here")))

    def longest_gap(self, began: float, seconds: float) -> float:
        """Watch until `seconds` after `began`, and return the longest time without a start."""
        while time.monotonic() < began + seconds:
            self.wait_for_start()
        times = [began, *(at for at, _ in self.starts if at > began)]
        return max(later - earlier for earlier, later in itertools.pairwise(times))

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
        """Have the other machines advertise themselves until each collector knows them.

        A restarted collector refuses the first updates, and would stay empty for minutes. An old
        startd also avoids that collector for five minutes, unless it is restarted.
        """
        if is_old(self.submit) and not self._are_collectors_current():
            # The eviction of a job that is just starting may leave it "running" for ever.
            self.node.sh("condor_restart -peaceful -startd")
        for manager in self.managers:
            ask = f"condor_status -pool {manager.full_name} -any -af MyType"
            for machine in dict.fromkeys((self.node, self.submit)):
                kinds = ["Machine"] * (machine is self.node)
                kinds += ["Submitter", "Scheduler"] * (machine is self.submit)
                full = f"[ $({ask} | sort -u | grep -cxE '{'|'.join(kinds)}') = {len(kinds)} ]"
                machine.wait_for(f"{full} || {{ condor_reconfig; sleep 2; false; }}", 180)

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
