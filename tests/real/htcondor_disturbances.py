"""What goes wrong around a negotiator and a schedd, while HTCondor goes on serving its users.

Alice uses the schedd on the head node, and Bob uses login's own. Mallory has no token.
"""

import contextlib
import re
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.real import get_htcondor, manual
from tests.real.collectors import lines_without_addresses
from tests.real.disturbances import HAS_HADELECT, Rounds, Users, Work, in_background, job
from tests.real.get_htcondor import CONFIG, EVENTS, SCHEDD, Negotiator, Schedd, as_user
from tests.real.htcondor_faults import REPLICATED
from tests.real.machines import DOMAIN, Machine, Site, on_all
from tests.real.packages import CHECKOUT
from tests.real.watch import Schedulers

ROUNDS = Rounds()
# An error of the program or the shadow, an eviction, a removal, a hold, or a failed reconnection.
HARMFUL_EVENT = re.compile(
    r"^(?:00[2479]|012|024) \(.*\n.*|^005 \(.*\n(?!.*return value 0\)).*", re.MULTILINE
)
AD = "/etc/condor/ha-schedd.ad"
IDLE = """
import contextlib, socket, sys, time
while True:
    with contextlib.ExitStack() as opened:
        for host, port in [word.split(":") for word in sys.argv[1:]] * 50:
            with contextlib.suppress(OSError):
                opened.enter_context(socket.create_connection((host, port), 1))
        time.sleep(30)
"""


class CondorUsers(Users):
    def __init__(self, negotiator: Negotiator, schedd: Schedd) -> None:
        self.negotiator, self.schedd, self.login = negotiator, schedd, schedd.login
        self.machines, self.heads = schedd.machines, schedd.heads
        startd = Schedulers([self.login], "condor_startd")
        self.schedulers = [negotiator.controllers, schedd.controllers, startd]
        self.after_verdict = contextlib.ExitStack()
        self._accepted: list[Path] = []  # The output file of each job.

    @property
    def leader(self) -> Machine:
        assert self.negotiator.controllers.leader() is self.schedd.controllers.leader()
        return self.schedd.controllers.leader()

    @property
    def standby(self) -> Machine:
        return next(head for head in self.heads if head is not self.leader)

    def shell(self, user: str, script: str) -> str:
        return self.schedd.alice(script) if user == "alice" else as_user(user, script)

    def work(self) -> dict[Work, float]:
        return {self.job_of_alice: 12, self.job_of_bob: 12, self.dag: 45}

    def _submit(self, user: str, command: str, *names: str) -> Sequence[str]:
        if self.login.try_sh(
            self.shell(user, f"timeout 60 bash -c {shlex.quote(command)}")
        ).returncode:
            return []
        self._accepted += [self.login.site.shared / user / f"{name}.out" for name in names]
        return names

    def job_of_alice(self, name: str) -> Sequence[str]:
        return self._submit("alice", get_htcondor.submit(name, job(name), is_held=False), name)

    def job_of_bob(self, name: str) -> Sequence[str]:
        return self._submit("bob", get_htcondor.submit(name, job(name), is_held=False), name)

    def dag(self, name: str) -> Sequence[str]:
        scripts = {node: job(node) for node in (f"{name}-a", f"{name}-b")}
        return self._submit("alice", get_htcondor.submit_dag(name, scripts), *scripts)

    def begin(self) -> None:
        self.login.sh(f"rm -f /shared/*/{EVENTS}")
        self._accepted = []

    def unfinished(self) -> Sequence[str]:
        queues = (self.shell(user, "condor_q -af:j JobBatchName") for user in ("alice", "bob"))
        return [line for queue in queues for line in self.login.try_sh(queue).stdout.splitlines()]

    def harm(self) -> Sequence[str]:
        logs = self.login.site.shared.glob(f"*/{EVENTS}")
        found = [event for log in logs for event in HARMFUL_EVENT.findall(log.read_text())]
        found += [
            f"{output} has not come back"
            for output in self._accepted
            if not output.exists() or output.read_text() != "data\n"
        ]
        return found + self.login.try_sh("grep Drain /var/log/condor/StartLog").stdout.splitlines()


@contextlib.contextmanager
def users_of_a_pool(home: Path, root: Path, package: Path) -> Iterator[CondorUsers]:
    site = Site(home, root, get_htcondor.NAMES)
    negotiator, schedd = Negotiator(site), Schedd(site)
    with site.running():
        get_htcondor.start(site.machines)
        on_all(site.machines, "useradd --uid 2003 --create-home mallory")
        if HAS_HADELECT:
            manual.install(site.machines, package)
            negotiator.add_central_manager()
            schedd.set_up(REPLICATED)
        else:
            _without_hadelect(schedd)
        yield CondorUsers(negotiator, schedd)


def _without_hadelect(schedd: Schedd) -> None:
    """condor_master runs the negotiator and Alice's schedd on cm1. cm2 has a second collector."""
    first, second = schedd.heads
    get_htcondor.get_htcondor(second, "central_manager")
    second.write(f"{CONFIG}/99-plain.config", "DAEMON_LIST = MASTER, COLLECTOR\n")
    allowed = (CHECKOUT / "deploy/htcondor/60-hadelect-schedd.config").read_text()
    own = "DAEMON_LIST = $(DAEMON_LIST) SCHEDD\nSCHEDD_NAME = ha-schedd@\n"
    first.write(f"{CONFIG}/99-plain.config", allowed + own)
    collectors = f"COLLECTOR_HOST = {first.full_name}, {second.full_name}\n"
    collectors += lines_without_addresses()
    for machine in schedd.machines:
        machine.write(f"{CONFIG}/50-collectors.config", collectors)
        machine.sh("systemctl restart condor")
    first.wait_for("cp $(condor_config_val SCHEDD_DAEMON_AD_FILE) /shared/ad")
    on_all(schedd.machines, f"cp /shared/ad {AD}")
    schedd.give_access()
    for head in schedd.heads:
        schedd.login.wait_for(f"condor_status -pool {head.full_name} {get_htcondor.ALL_CORES}")


def wait_until_healthy(users: CondorUsers) -> None:
    """Wait until the standby is ready, so that nothing would prevent a needless move."""
    for head in users.heads:
        slots = f"condor_status -pool {head.full_name} {get_htcondor.ALL_CORES}"
        users.login.wait_for(f"{slots} || {{ condor_reconfig; sleep 3; false; }}")
    if HAS_HADELECT:
        users.login.wait_for(f"hadelect status && {SCHEDD} status", 240)


@contextlib.contextmanager
def dead_name_server(machines: Sequence[Machine], server: Machine) -> Iterator[None]:
    """Each look-up waits for a server whose firewall drops the question."""
    resolver = f"nameserver {server.address}\\nsearch {DOMAIN}\\noptions timeout:1 attempts:1\\n"
    first = "sed -i.before 's/^hosts:.*/hosts: dns files/' /etc/nsswitch.conf"
    on_all(machines, f"printf '{resolver}' > /etc/resolv.conf; {first}")
    try:
        yield
    finally:
        on_all(machines, ": > /etc/resolv.conf; mv /etc/nsswitch.conf.before /etc/nsswitch.conf")


@contextlib.contextmanager
def everywhere(machines: Sequence[Machine], script: str, user: str = "root") -> Iterator[None]:
    with contextlib.ExitStack() as running:
        for machine in machines:
            running.enter_context(in_background(machine, script, user))
        yield


# --- What users and administrators do ---


@ROUNDS.during("clients")
def idle_connections(users):
    targets = [f"{head.address}:9618" for head in users.heads] + ["10.0.0.100:9615"] * HAS_HADELECT
    with in_background(users.login, shlex.join(["python3", "-c", IDLE, *targets]), "mallory"):
        yield


@ROUNDS.during("clients")
def programs_with_the_names_of_the_daemons(users):
    script = """
        cd; echo 'while sleep 5; do :; done' > loop; cp /bin/bash condor_schedd
        cp /bin/bash condor_negotiator; cp /bin/bash condor_collector
        ./condor_collector -c 'kill -STOP $$' &
        ./condor_negotiator loop -f &
        _CONDOR_SPOOL=/var/lib/condor/ha-spool ./condor_schedd loop -f -p 9615"""
    with everywhere(users.machines, script, "mallory"):
        yield


@ROUNDS.during("clients")
def program_with_the_schedds_port_number(users):
    with everywhere(users.heads, "cd; python3 -m http.server -b 127.0.0.1 9615", "mallory"):
        yield


@ROUNDS.during("clients")
def refused_ads(users):
    ad = 'MyType = "Machine"\nName = "slot1@mine"\nMyAddress = "<10.0.0.3:9618>"'
    script = f"while sleep 5; do echo '{ad}' | condor_advertise UPDATE_STARTD_AD || true; done"
    with in_background(users.login, script, "mallory"):
        yield


@ROUNDS.during("clients")
def condor_reconfig(users):
    daemons = ("", "-negotiator", "-schedd -name ha-schedd@")
    each = "; ".join(f"condor_reconfig {daemon} || true; sleep 10" for daemon in daemons)
    with in_background(users.leader, f"while true; do {each}; done"):
        yield


# --- The leader's machine ---


@ROUNDS.during("machine")
def name_server_of_the_leader_hangs(users):
    with dead_name_server([users.leader], users.standby):
        yield


@ROUNDS.during("machine")
def busy_processors(users):
    loop = "while :; do :; done"
    with in_background(
        users.leader, f"for _ in $(seq $(nproc)); do {loop} & done; wait", "mallory"
    ):
        yield


@ROUNDS.during("machine")
def busy_disk(users):
    write = "dd if=/dev/zero of=/var/tmp/big bs=1M count=100 conv=fsync status=none"
    with in_background(users.leader, f"while sleep 2; do {write}; done", "mallory"):
        yield


@ROUNDS.during("machine")
def many_queries(users):
    ask = "{ condor_q -long; condor_status -long; condor_userprio; } > /dev/null || true"
    script = f"for _ in 1 2 3 4; do while sleep 1; do {ask}; done & done; wait"
    with in_background(users.login, users.shell("alice", script)):
        yield


# --- The other members ---


@ROUNDS.during("others")
def name_server_of_the_others_hangs(users):
    with dead_name_server([users.standby, users.login], users.leader):
        yield


@ROUNDS.during("others")
def collector_of_the_standby_is_restarted(users):
    """`condor_restart -collector` would go to the first collector of COLLECTOR_HOST."""
    restart = "pkill -TERM -x condor_collecto -u condor,root"  # condor_master starts it again.
    with in_background(users.standby, f"while sleep 100; do {restart}; done"):
        yield


# --- What the daemons wait for ---


@ROUNDS.during("waits")
def collector_of_the_leader_is_down(users):
    """This is the schedd's leader. The negotiator would leave a head node without a collector."""
    leader = users.schedd.controllers.leader()
    leader.sh("condor_off -collector")
    users.after_verdict.callback(leader.sh, "condor_on -collector")
    leader.wait_for("! pgrep -x condor_collecto -u condor,root")
    yield


@ROUNDS.during("waits")
def slow_submission(users):
    """Keep one `condor_submit` from finishing. The schedd answers nobody during a submission."""
    script = """
        printf '%s\\n' executable=/bin/true hold=true 'queue 19000' > slow.sub
        trap 'kill -KILL $!' EXIT; condor_submit slow.sub & sleep 0.5
        while kill -STOP $!; do sleep 10; kill -CONT $!; sleep 0.02; done"""
    with in_background(users.login, users.shell("alice", script)):
        yield
