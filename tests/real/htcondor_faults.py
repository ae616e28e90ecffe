"""What can happen to two head nodes that run both the negotiator and a schedd.

Each function gets the schedd's leader and standby, and undoes its fault. One judge watches the
schedd, and another one watches the negotiator.
"""

import contextlib
import json
import re
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from hadelect.config.schema import LONG_LEASE
from tests.real import get_htcondor, manual
from tests.real.faults import Faults, wait_for_degraded, wait_for_takeover
from tests.real.get_htcondor import CONFIG, SCHEDD, Negotiator, Schedd, submit_dag
from tests.real.judge import Judge, Outage
from tests.real.machines import Machine, Site, on_all, power_cut
from tests.support.waiting import wait_until

REPLICATED = "--members cm1,cm2 --witness login --address 10.0.0.100/24"
FAULTS = Faults()
fault = FAULTS.fault
# A new schedd and a new negotiator may wait 20 s for each other.
# That can follow the 20 s until the first keepalive probe ends a command that was under way.
FAILOVER_SECONDS = max(LONG_LEASE, 20) + 27


class Dags:
    """Alice's DAGs. Each must succeed. After a loss, she may have to submit one again."""

    def __init__(self, schedd: Schedd) -> None:
        self._schedd, self.succeeded, self._aborted = schedd, 0, Counter[str]()
        self._running: dict[str, int] = {}
        self._may_abort: set[str] = set()

    def submit(self) -> None:
        name = f"dag{next(self._schedd.numbers)}"
        self._begin(name, submit_dag(name, {f"{name}-{node}": "sleep 2" for node in "ab"}))

    def _begin(self, name: str, command: str) -> None:
        self._running[name] = int(self._schedd.login.sh(self._schedd.alice(command)).split()[-1])
        self._schedd.given_ids.append(self._running[name])

    def after_loss(self) -> None:
        """Forget the DAGs that `lost` reports as void, and allow each other DAG to abort once."""
        told = self._schedd.login.sh(f"{SCHEDD} lost --format json 2>/dev/null")
        for loss in json.loads(told)["losses"]:
            void = range(loss["first_void_id"], loss["last_void_id"] + 1)
            self._running = {name: one for name, one in self._running.items() if one not in void}
        self._may_abort.update(self._running)

    def have_ended(self) -> bool:
        """Return whether all DAGs have succeeded. Fail if a DAG has failed without a loss.

        The exit code 3 is ignored, because it means that DAGMan will go on later.
        """
        home = self._schedd.login.site.shared / "alice"
        for name in list(self._running):
            log = home / f"{name}.dag.dagman.out"
            text = log.read_text() if log.exists() else ""
            codes = re.findall(r"EXITING WITH STATUS ([012])", text)[self._aborted[name] :]
            if not codes:
                continue
            if set(codes) != {"0"} and name in self._may_abort:
                self._may_abort.remove(name)
                self._aborted[name] += len(codes)
                self._begin(name, resubmit_command(name))
                continue
            assert set(codes) == {"0"}, text[-4000:]
            assert (home / f"{name}-b.out").read_text() == "data\n"
            del self._running[name]
            self.succeeded += 1
        return not self._running

    def assert_none_has_vanished(self) -> None:
        """DAGMan logs its exit before it leaves the queue, so ask the queue first."""
        before = set(self._running.values())
        queue = self._schedd.login.sh(self._schedd.alice("condor_q -af ClusterId")).split()
        self.have_ended()
        gone = before.intersection(self._running.values()).difference(map(int, queue))
        assert not gone, f"{gone} left the queue without an exit; {self._unfinished()}"

    def wait_for_start(self) -> None:
        """Wait until the DAGMan of the newest DAG has read HTCondor's configuration."""
        name = max(self._running, key=self._running.__getitem__)
        self._schedd.login.wait_for(f"grep 'STARTING UP' /shared/alice/{name}.dag.dagman.out")

    def wait_for_success(self) -> None:
        wait_until(self.have_ended, 180, self._unfinished)
        print(f"{self.succeeded} DAGs have succeeded; {self._aborted.total()} were submitted again")

    def _unfinished(self) -> str:
        ids = " ".join(map(str, self._running.values()))
        logs = " ".join(f"{name}.dag.dagman.log {name}.dag.dagman.out" for name in self._running)
        asked = self._schedd.alice(f"condor_q -dag -nobatch {ids}; tail -n 40 {logs}")
        told = self._schedd.login.sh(f"{asked}; {SCHEDD} lost", code=None)
        return f"these DAGs have not ended: {self._running}\n{told}"


def resubmit_command(dag: str) -> str:
    """Return the manual's command for a DAG that has aborted. It prints the new id."""
    command = manual.documented("schedd.md", "condor_submit_dag my.dag").replace("my.", f"{dag}.")
    return f"{command} | grep -oP 'to cluster \\K\\d+'"


class CondorJudge(Judge):
    """The schedd's judge, which also has the negotiator's judge check every fault."""

    def __init__(self, schedd: Schedd, negotiator: Negotiator) -> None:
        super().__init__(schedd, runs_jobs=True)
        self.matches, self.dags = Judge(negotiator), Dags(schedd)
        schedd.judge = self
        self.without_match = 0.0  # The longest time between two matched jobs in the last fault.

    @contextlib.contextmanager
    def fault(self, outages: list[Outage], *, may_lose: bool) -> Iterator[None]:
        waits: list[Outage] = []
        self.dags.have_ended()
        self.dags.submit()
        with self.matches.fault(waits, may_lose=False):
            with super().fault(outages, may_lose=may_lose):
                yield
            if may_lose:
                self.dags.after_loss()
                self._follow_advice_until_matched()
        self.dags.assert_none_has_vanished()
        self.cluster.tidy_up()
        self.without_match = waits[0].unserved
        print(f"         {self.without_match:.1f} s between two matched jobs")

    def _follow_advice_until_matched(self) -> None:
        """Lost jobs may block the slots that Bob needs, which `status` says a minute later."""
        wanted = len(self.matches.jobs) + self.matches.cluster.jobs_after_fault

        def is_matched() -> bool:
            self.follow_advice_until_ok(may_lose=False)
            return len(self.matches.jobs) >= wanted

        wait_until(is_matched, 300, lambda: "Bob's jobs do not start")

    def negotiators(self) -> tuple[Machine, Machine]:
        """Return the negotiator's leader and standby."""
        controllers = self.matches.cluster.controllers
        return controllers.leader(), controllers.standbys()[0]


@contextlib.contextmanager
def judged_pool(home: Path, root: Path, package: Path) -> Iterator[CondorJudge]:
    site = Site(home, root, get_htcondor.NAMES)
    negotiator, schedd = Negotiator(site), Schedd(site)
    with site.running():
        get_htcondor.start(site.machines)
        manual.install(site.machines, package)
        negotiator.add_central_manager()
        schedd.set_up(REPLICATED)
        schedd.reuse_claims()
        judge = CondorJudge(schedd, negotiator)
        with judge.watching(), judge.matches.watching():
            judge.wait_for_jobs()
            judge.matches.wait_for_jobs(2)
            yield judge
            judge.dags.wait_for_success()


def signal_and_wait_for_exit(machine: Machine, program: str, signal: str) -> None:
    pids = set(machine.pids_of(program))
    machine.sh(f"pkill -{signal} -x {program[:15]}")
    wait_until(lambda: not pids & set(machine.pids_of(program)), 75, lambda: "it is not restarted")


def advised_difference(refusal: str, one: Machine, other: Machine) -> set[str]:
    """Return the lines in which the output of the advised command differs on these machines."""
    (command,) = re.findall("compare `([^`]*)`", " ".join(refusal.split()))
    return set(one.sh(command).splitlines()) ^ set(other.sh(command).splitlines())


def is_negotiator_ok(judge: CondorJudge) -> bool:
    """Return whether `status` is OK. It must not blame a collector's fault on the negotiator."""
    status = judge.matches.cluster.desk.try_sh("sleep 1; hadelect status")
    assert not re.search(r"\[(cooldown|users_not_served)\]", status.stdout), status.stdout
    return status.returncode == 0


def refill_without_cooldown(judge: CondorJudge, head: Machine) -> None:
    refill = "hadelect status | grep -oP '`\\K(condor_status|xargs) [^`]*' | sh"

    def is_full() -> bool:
        head.try_sh(refill)
        return is_negotiator_ok(judge)

    wait_until(is_full, 120, lambda: head.try_sh("hadelect status").stdout)


# --- Machines ---


def wait_for_leader_ad(collector: Machine, leader: Machine, seconds: float) -> None:
    """Wait until this collector has one active HAD for each of the two pools."""
    active = f"condor_status -pool {collector} -subsystem had -constraint HadIsActive -af Machine"
    collector.wait_for(
        f"{active} | xargs | grep -x '{leader.full_name} {leader.full_name}'", seconds
    )


def move_negotiator_to(judge: CondorJudge, leader: Machine) -> None:
    if judge.negotiators()[0] is not leader:
        leader.sh("hadelect handover")
        judge.matches.wait_for_jobs(2)


@fault(may_lose=True, within=FAILOVER_SECONDS)
def power_loss(judge, leader, standby):
    move_negotiator_to(judge, leader)
    leader.power_off()
    wait_for_takeover(judge, standby)
    wait_for_leader_ad(standby, standby, 10)
    judge.matches.wait_for_jobs(2)
    judge.type_advice()
    leader.boot()
    wait_for_leader_ad(leader, standby, 70)


@fault(may_lose=True, within=90)
def power_loss_of_both(judge, leader, standby):
    power_cut([leader, standby])
    leader.boot()
    standby.boot()
    # Follow the advice for the negotiator now, before the schedd's judge gives its verdict.
    judge.matches.follow_advice_until_ok(may_lose=False)


@fault(may_lose=True, within=FAILOVER_SECONDS)
def cut_cable(judge, leader, standby):
    """A submission waits for its answer at the cut, so only a keepalive probe can end it."""
    move_negotiator_to(judge, leader)
    leader.sh("pkill -STOP -x condor_schedd")
    judge.cluster.login.wait_for("ss -Htnp dst 10.0.0.100 | grep -E '^ESTAB +0 +0 .*condor_submit'")
    leader.cut()
    leader.sh("pkill -CONT -x condor_schedd")
    wait_for_takeover(judge, standby)
    wait_for_leader_ad(standby, standby, 10)
    judge.matches.wait_for_jobs(2)
    leader.mend()


@fault()
def reboot(judge, leader, standby):
    move_negotiator_to(judge, leader)
    leader.reboot()


# --- The schedd ---


@fault()
def schedd_crashes(judge, leader, standby):
    losses = judge.cluster.reported_losses()
    signal_and_wait_for_exit(leader, "condor_schedd", "KILL")
    judge.wait_until_served()
    assert judge.cluster.reported_losses() <= losses


@fault(within=60)
def schedd_is_stopped(judge, leader, standby):
    signal_and_wait_for_exit(leader, "condor_schedd", "STOP")


@fault()
def handover_of_the_schedd(judge, leader, standby):
    leader.sh(f"{SCHEDD} handover")


@fault()
def restart_of_the_schedd(judge, leader, standby):
    leader.sh(f"{SCHEDD} restart")


@fault()
def restart_after_a_mistake_in_the_configuration(judge, leader, standby):
    # A DAGMan that starts on a broken configuration leaves the queue, even without hadelect.
    judge.dags.wait_for_start()
    pid, typo = leader.sh("pgrep -ox condor_schedd"), f"{CONFIG}/98-typo.config"
    refusals = leader.sh(
        f"echo 'no setting' > {typo}; ! {SCHEDD} restart 2>&1; code=$?; rm {typo}; exit $code"
    )
    assert "restart --force" in refusals
    assert leader.sh("pgrep -ox condor_schedd") == pid


@fault()
def wrong_owner_of_the_journals(judge, leader, standby):
    for one, host, journal in (
        (judge, leader, "/var/lib/condor/ha-spool/job_queue.log"),
        (judge.matches, judge.negotiators()[0], "/var/spool/condor/Accountantnew.log"),
    ):
        host.sh(f"chown root: {journal}")
        refusal = host.sh(f"{one.cluster.hadelect} restart", code=1)
        wait_for_degraded(one, "is not accessible to condor")
        host.sh(re.findall("`(chown [^`]*)`", refusal)[0])


@fault()
def standby_would_remove_jobs(judge, leader, standby):
    standby.write(f"{CONFIG}/70-old.config", "SYSTEM_PERIODIC_REMOVE = JobStatus == 5\n")
    refusal = leader.sh(f"{SCHEDD} handover", code=1)
    assert "SYSTEM_PERIODIC_* differs" in refusal
    assert "SYSTEM_PERIODIC_REMOVE = JobStatus == 5" in advised_difference(refusal, leader, standby)
    standby.sh(f"rm {CONFIG}/70-old.config; sync")


# --- The negotiator ---


@fault()
def negotiator_crashes(judge, leader, standby):
    signal_and_wait_for_exit(judge.negotiators()[0], "condor_negotiator", "KILL")


@fault()
def negotiator_is_stopped(judge, leader, standby):
    signal_and_wait_for_exit(judge.negotiators()[0], "condor_negotiator", "STOP")


@fault()
def handover_of_the_negotiator(judge, leader, standby):
    leader.sh("hadelect handover")


@fault()
def standby_lacks_a_group(judge, leader, standby):
    leader, _ = judge.negotiators()
    leader.write(f"{CONFIG}/70-groups.config", "GROUP_NAMES = physics\n")
    assert "GROUP_* differs" in leader.sh("hadelect handover", code=1)
    leader.sh(f"rm {CONFIG}/70-groups.config; sync")


@fault()
def htcondor_stops_on_the_leader(judge, leader, standby):
    leader, standby = judge.negotiators()
    leader.sh("systemctl stop condor")
    wait_for_takeover(judge.matches, standby)
    wait_for_degraded(judge.matches, f"collector on {leader}.* does not answer")
    leader.sh("systemctl start condor")
    refill_without_cooldown(judge, leader)


@fault()
def condor_restart_on_the_leader(judge, leader, standby):
    leader, _ = judge.negotiators()
    leader.sh("condor_restart")
    wait_until(lambda: not is_negotiator_ok(judge), 75, lambda: "the new collector is not noticed")
    # The negotiator moves only if it cannot match. In both cases, jobs must start without a refill.
    judge.matches.wait_until_served()
    refill_without_cooldown(judge, leader)


@fault(within=60)
def collector_is_off_and_the_negotiator_must_stay(judge, leader, standby):
    leader, standby = judge.negotiators()
    leader.sh(f"hadelect drain {standby}; condor_off -collector")
    wait_for_degraded(judge.matches, f"collector on {leader}.* does not answer")
    end = time.time() + 30  # After 25 s without an answer, `status` would report an outage.
    while time.time() < end:
        assert not is_negotiator_ok(judge)
    judge.matches.wait_for_jobs(2)
    leader.sh(f"condor_on -collector; hadelect undrain {standby}")


@fault()
def plain_condor_reconfig(judge, leader, standby):
    heads, file = [leader, standby], f"{CONFIG}/70-limit.config"
    daemons = {"-negotiator": judge.negotiators()[0], "-schedd -name ha-schedd@": leader}
    pids = "pgrep -ox condor_negotiat; pgrep -ox condor_schedd"
    before = [head.try_sh(f"set +e; {pids}").stdout for head in heads]
    for limit in (7, 8):
        on_all(heads, f"echo 'TRIAL_LIMIT = {limit}' > {file}; condor_reconfig")
        for daemon, head in daemons.items():
            head.wait_for(f"condor_config_val {daemon} TRIAL_LIMIT | grep -x {limit}", 40)
    on_all(heads, f"rm {file}; sync")
    assert [head.try_sh(f"set +e; {pids}").stdout for head in heads] == before


@fault()
def htcondor_is_restarted_on_the_standby(judge, leader, standby):
    judge.negotiators()[1].sh("systemctl restart condor")
    time.sleep(35)  # A standby that was ready looks at its collector twice a minute.


@fault()
def own_negotiator_is_configured(judge, leader, standby):
    heads = [leader, standby]
    on_all(heads, f"echo 'DAEMON_LIST = MASTER COLLECTOR NEGOTIATOR' > {CONFIG}/99-z.config")
    wait_for_degraded(judge.matches, "DAEMON_LIST contains NEGOTIATOR")
    on_all(heads, f"rm {CONFIG}/99-z.config; sync")
