"""An HTCondor pool as `get_htcondor` leaves it, and the manual's steps that bring it to hadelect.

The pool has one central manager, cm1. The machine login is submit machine and execute node.
"""

import itertools
import re
import shlex
from collections.abc import Collection, Sequence

from tests.real import collectors, firewall, full_queue, manual
from tests.real.batch import Batch, BatchWithOrders, Queued
from tests.real.collectors import CONFIG
from tests.real.judge import Judge
from tests.real.machines import DOMAIN, Machine, Site, on_all
from tests.real.manual import command_starting_with
from tests.support.waiting import wait_until

NAMES = ("cm1", "cm2", "login")
HOST = f"cm1.{DOMAIN}"
INIT = f"hadelect init --scheduler htcondor --members {HOST},cm2.{DOMAIN} --witness login"
SCHEDD = "hadelect --pool-name schedd"
CHOOSE_SCHEDD = (
    "export _CONDOR_SCHEDD_DAEMON_AD_FILE=/etc/condor/ha-schedd.ad"
    " _CONDOR_TCP_KEEPALIVE_INTERVAL=20"
)
ALL_CORES = "-af Cpus | awk '{ cores += $1 } END { exit cores < 8 }'"  # Follows condor_status.
FORGET_STUCK = "condor_rm -forcex -constraint 'JobStatus == 3 && JobCurrentReconnectAttempt >= 3'"
EVENTS = "events.log"  # The event log of all jobs of a user, in that user's directory.

# hadelect needs none of these settings. The first three turn off what a container may not do.
CONTAINER = """
ENABLE_KERNEL_TUNING = false
DISCARD_SESSION_KEYRING_ON_STARTUP = false
BASE_CGROUP =
# Eight cores on any host, and each job needs a match of its own.
NUM_CPUS = 8
MEMORY = 8192
# With dynamic slots, an older startd would avoid each rebooted collector for five minutes.
if version < 24.5
use feature : StaticSlots
else
# A partitionable slot gets one match in a cycle, so bob has a second one that alice cannot take.
NUM_CPUS = 10
SLOT_TYPE_1 = cpus=8
SLOT_TYPE_2 = cpus=2
NUM_SLOTS_TYPE_1 = 1
NUM_SLOTS_TYPE_2 = 1
SLOT_TYPE_1_PARTITIONABLE = true
SLOT_TYPE_2_PARTITIONABLE = true
START = SlotID == 1 || Owner == "bob"
endif
STARTD_DETECT_GPUS = false
RunBenchmarks = false
CLAIM_WORKLIFE = 0
# Not every 60 s, so that a gap can be seen.
NEGOTIATOR_INTERVAL = 3
NEGOTIATOR_CYCLE_DELAY = 2
"""
TOKENS = f"""
rm -f {CONFIG}/00-htcondor-9.0.config
umask 077; mkdir -p /etc/condor/passwords.d /etc/condor/tokens.d
echo -n 'the password of the pool' | condor_store_cred add -c -i -
condor_token_create -identity condor@{HOST} > /etc/condor/tokens.d/condor@{HOST}
"""


def get_htcondor(machine: Machine, *roles: str) -> None:
    """Configure HTCondor as its installer `get_htcondor` does for a shared file system."""
    lines = [f"CONDOR_HOST = {HOST}", *(f"use role:get_htcondor_{role}" for role in roles)]
    lines += [f"UID_DOMAIN = {DOMAIN}", f"FILESYSTEM_DOMAIN = {DOMAIN}", "TRUST_UID_DOMAIN = TRUE"]
    machine.write(f"{CONFIG}/01-role.config", "\n".join(lines) + "\n")
    machine.write(f"{CONFIG}/20-container.config", CONTAINER)
    machine.sh(TOKENS)
    machine.sh("systemctl enable --now condor; sync")


def is_old(machine: Machine) -> bool:
    """Return whether the manual's steps for an HTCondor before 24.5 apply."""
    release = re.findall(r"\d+", machine.sh("condor_version"))[:2]
    return tuple(map(int, release)) < (24, 5)


def open_ports(machines: Sequence[Machine]) -> None:
    firewall.allow(machines, firewall.documented_ports("htcondor.md", "HTCondor's port 9618"))


def start(machines: Sequence[Machine]) -> None:
    first, _, login = machines
    login.sh("chmod 1777 /shared")
    open_ports(machines)
    firewall.allow_hadelect(machines[:2], [login])
    for uid, user in enumerate(("alice", "bob"), 2001):
        on_all(machines, f"useradd --uid {uid} --home-dir /shared/{user} {user}")
        login.sh(f"install -d -o {user} -g {user} /shared/{user}")
        login.sh(as_user(user, "echo data > input"))
    get_htcondor(first, "central_manager")
    get_htcondor(login, "execute", "submit")
    login.wait_for(f"condor_status {ALL_CORES}")


def as_user(user: str, script: str) -> str:
    become = f"setpriv --reuid {user} --regid {user} --init-groups env HOME=/shared/{user}"
    return f"cd /shared/{user}; {become} bash -ec {shlex.quote(script)}"


def description(name: str, script: str, *more: str) -> str:
    """Return a submit file. Its job fails without its input file, and sends NAME.out back."""
    lines = (
        "executable = /bin/sh",
        f"arguments = \"-c 'cat input || exit 9; {script}'\"",
        *("should_transfer_files = yes", "transfer_input_files = input", f"output = {name}.out"),
        *("transfer_executable = false", "request_memory = 32", "request_disk = 1"),
        *(f"log = {EVENTS}", *more, "queue"),
    )
    return shlex.quote("\n".join(lines))


def submit(name: str, script: str, *, is_held: bool) -> str:
    """Return a command that prints the id of the new job."""
    text = description(name, script, f"batch_name = {name}", f"hold = {is_held}")
    return f"echo {text} | condor_submit -terse"


def submit_dag(name: str, scripts: dict[str, str]) -> str:
    """Return a command that submits these nodes, one after the other, and prints the DAG's id."""
    files = [f"echo {description(node, script)} > {node}.sub" for node, script in scripts.items()]
    lines = [f"JOB {node} {node}.sub" for node in scripts]
    lines += [f"PARENT {one} CHILD {other}" for one, other in itertools.pairwise(scripts)]
    files.append(f"printf '%s\\n' {shlex.join(lines)} > {name}.dag")
    return f"{'; '.join(files)}; condor_submit_dag {name}.dag | grep -oP 'to cluster \\K\\d+'"


class Negotiator(Batch):
    """Bob is served when a job of his has been matched and has run. He uses login's own schedd."""

    pause, jobs_after_fault = 1, 3

    def __init__(self, site: Site) -> None:
        super().__init__(site, "condor_negotiator")
        self.numbers = itertools.count(10**6)  # The job names must differ from the schedd's.

    def add_central_manager(self) -> None:
        """Add cm2 by the manual's steps, and assert that a running job survives them."""
        script = "echo >> /shared/first; until [ -e /shared/added ]; do sleep 1; done"
        job = self.login.sh(as_user("bob", submit("first", script, is_held=False))).split()[-1]
        self.login.wait_for("test -e /shared/first")
        self._follow_the_steps()
        self.login.sh("touch /shared/added")
        self.login.wait_for(f"condor_history {job} -af ExitCode | grep -x 0")
        assert self.login.sh("cat /shared/first") == "\n"

    def _follow_the_steps(self) -> None:
        (first, second), login = self.heads, self.login
        first.sh("tar cf /shared/etc.tar /etc/condor")
        second.sh("rm -r /etc/condor; tar xf /shared/etc.tar -C /; rm /shared/etc.tar")
        ours = f"cp {manual.DEPLOY}/htcondor/99-hadelect.config {CONFIG}/"
        second.sh(manual.documented("htcondor.md", f"{ours}\nsystemctl enable --now condor"))
        collectors.give_names(self.machines, self.heads)
        command = manual.documented("htcondor.md", f"{INIT} {collectors.option(self.heads)}")
        printed = manual.init(first, {second.full_name: second, "login": login}, command)
        collectors.add_addresses(printed)
        collectors.write_lines(self.machines, printed)
        for head in self.heads:
            collectors.restart_htcondor(head)
        login.sh("condor_reconfig")
        manual.activate(self.machines, "--here")
        Judge(self).follow_advice_until_ok(
            may_lose=False
        )  # The new collector may need the advice of `status`.

    def submission(self, name: str, script: str, *, is_held: bool) -> str:
        has_run = f"timeout 280 sh -c 'until [ -e /shared/ran-{name} ]; do sleep 0.2; done'"
        return as_user("bob", f"{submit(name, script, is_held=False)}; {has_run}")

    def known_jobs(self, held: Collection[str]) -> set[str]:
        return set()  # `submission` returns only when its job has run.

    def cancel(self, ids: Sequence[int]) -> None:
        """Do nothing, because no job of the judge stays in the queue."""

    def wait_for_working_node(self) -> None:
        """Do nothing, because each submission has waited for its job to run."""


class Schedd(BatchWithOrders):
    """Alice uses the schedd that hadelect runs."""

    hadelect, pause = SCHEDD, 0.5

    def __init__(self, site: Site) -> None:
        super().__init__(site, "condor_schedd")
        self.question = self.alice("timeout 10 condor_q -totals")
        self.judge: Judge | None = None  # The judge that knows which jobs were cancelled.
        self._filled = 0

    def init(self, options: str) -> list[str]:
        """Do the steps before `activate`, and return the commands that `init` has printed."""
        (first, second), login = self.heads, self.login
        command = manual.documented("schedd.md", f"{SCHEDD} init --scheduler schedd {options}")
        witness = {"login": login} if "--witness" in options else {}
        self._open_ports(first.sh(f"{command} --dry-run"), list(witness.values()))
        return manual.init(first, {"cm2": second, **witness}, command)[first]

    def set_up(self, options: str) -> None:
        first, steps = self.heads[0], self.init(options)
        manual.activate([*self.heads, *[self.login] * ("--witness" in options)], "--here", SCHEDD)
        assert command_starting_with(steps, "export") == manual.documented(
            "schedd.md", CHOOSE_SCHEDD
        )
        on_all(self.machines, f"{command_starting_with(steps, 'printf')}; sync")
        self.give_access()
        first.wait_for(f"{SCHEDD} status")

    def _open_ports(self, printed: str, witnesses: Sequence[Machine]) -> None:
        """Open the ports that `init` has printed. The schedd's ports must also be in schedd.md."""
        (had,) = re.findall(r"(\d+) \(TCP and UDP\) for HAD", printed)
        firewall.allow([*self.heads, *witnesses], [f"tcp dport {had}", f"udp dport {had}"])
        (own,) = re.findall(r"port (\d+) for TCP and UDP", printed)
        (shadows,) = re.findall(r"TCP ports (\d+ to \d+)", printed)
        ports = [f"tcp dport {port}" for port in re.findall(r"(\d+) for replication", printed)]
        ports += [
            *firewall.documented_ports("schedd.md", f"| {own} | TCP and UDP |"),
            f"udp dport {own}",
        ]
        firewall.allow(
            self.heads, ports + firewall.documented_ports("schedd.md", f"| {shadows} | TCP |")
        )

    def reuse_claims(self) -> None:
        """Return to HTCondor's default, with which a schedd keeps its claims between its jobs."""
        self.login.sh(f"sed -i /^CLAIM_WORKLIFE/d {CONFIG}/20-*; condor_reconfig")

    def give_access(self) -> None:
        first, login = self.heads[0], self.login
        token = first.sh(
            manual.documented("schedd.md", f"condor_token_create -identity alice@{DOMAIN}")
        )
        store = f"umask 077; mkdir -p .condor/tokens.d; echo {token.strip()} > .condor/tokens.d/ha"
        login.sh(as_user("alice", store))

    def fill(self, jobs: int) -> None:
        """Submit held jobs, in clusters that stay below HTCondor's MAX_JOBS_PER_SUBMISSION."""
        text = description("filled", "true", f"batch_name = {full_queue.NAME}", "hold = true")
        for done in range(0, jobs, full_queue.JOBS_AT_ONCE):
            count = min(full_queue.JOBS_AT_ONCE, jobs - done)
            self.login.sh(self.alice(f"echo {text} {count} | condor_submit -terse"))
        self._filled += jobs

    def assert_filled_jobs_wait(self) -> None:
        held = self.login.sh(self.alice("condor_q -constraint 'JobStatus == 5' -af JobBatchName"))
        assert held.split().count(full_queue.NAME) == self._filled

    def reported_losses(self) -> set[str]:
        return set(re.findall(r"job ids \d+ to \d+", self.login.sh(f"{SCHEDD} lost")))

    def alice(self, script: str) -> str:
        return as_user("alice", f"{CHOOSE_SCHEDD}; {script}")

    def submission(self, name: str, script: str, *, is_held: bool) -> str:
        return self.alice(submit(name, script, is_held=is_held))

    def known_jobs(self, held: Collection[str]) -> set[str]:
        return set(self.login.sh(self.alice("condor_q -af JobBatchName")).split())

    def cancel(self, ids: Sequence[int]) -> None:
        self.login.try_sh(self.alice(f"condor_rm {' '.join(map(str, ids))}"))

    def forget_stuck_jobs(self) -> None:
        self.login.try_sh(self.alice(manual.documented("schedd.md", FORGET_STUCK)))

    def long_job(self, name: str, *, runs: bool) -> str:
        text = description("long", "sleep 600", f"batch_name = {name}", f"requirements = {runs}")
        return self.alice(f"echo {text} | condor_submit -terse")

    def order(self, verb: str, job_id: int) -> bool:
        command = {"cancel": "condor_rm", "hold": "condor_hold"}[verb]
        return self.login.try_sh(self.alice(f"{command} {job_id}.0")).returncode == 0

    def unfinished(self) -> dict[str, Queued]:
        """A shadow that only reconnects does not count in NumShadowStarts."""
        will_start = "JobStatus == 1 || (JobStatus == 2 && ShadowBday =?= undefined)"
        columns = f"ClusterId JobBatchName JobStatus '(NumShadowStarts ?: 0) + int({will_start})'"
        query = f"condor_q -constraint '!member(JobStatus, {{3, 4}})' -af:j {columns}"
        rows = map(str.split, self.login.sh(self.alice(query)).splitlines())
        return {
            key: Queued(int(number), name, status == "5", int(starts))
            for key, number, name, status, starts in rows
        }

    def decided(self, line: str) -> str:
        return line.removeprefix("# Only if the execute nodes of the stuck jobs are up: ")

    def tidy_up(self) -> None:
        """Alice releases the stuck jobs that she still needs, and removes her forgotten long jobs.

        A job is forgotten if its `condor_submit` was interrupted before it printed the id.
        """
        is_stuck = 'JobStatus == 5 && regexp("^Stuck", HoldReason)'
        is_forgotten = 'regexp("^long[0-9]", JobBatchName) && JobStatus == 2 && time() - QDate > 60'
        query = f"condor_q -constraint '({is_stuck}) || ({is_forgotten})' -af:j JobBatchName"
        for job, name in map(str.split, self.login.sh(self.alice(query)).splitlines()):
            is_over = re.match(r"long\d", name) or (self.login.site.shared / f"ran-{name}").exists()
            self.login.try_sh(self.alice(f"condor_{'rm' if is_over else 'release'} {job}"))

    def wait_for_working_node(self) -> None:
        """Follow the advice of `status` until no job and no slot is stuck."""
        is_long = "JobStatus == 2 && time() - EnteredCurrentStatus > 60"
        running = self.alice(f"condor_q -constraint '{is_long}' -af JobBatchName")
        is_held = 'RemoteScheddName == "ha-schedd@" && time() - EnteredCurrentActivity > 60'
        slots = f"condor_status -constraint '{is_held}' -af Name State Activity JobId"

        def stuck() -> str:
            (self.judge or Judge(self)).follow_advice_until_ok(may_lose=False)
            self.tidy_up()
            return self.login.sh(f"{slots}; ({running}) | grep ^judged || true; sleep 1")

        wait_until(lambda: not stuck(), 120, lambda: f"nobody has named {stuck()}")
