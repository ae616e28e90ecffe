"""Faults of a Slurm pool, and commands of its administrator. Each function undoes its fault."""

import contextlib
import re
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.real import manual, slurm_site
from tests.real.faults import Faults, wait_for_degraded, wait_for_takeover
from tests.real.judge import Job, Judge, Outage
from tests.real.machines import Machine, on_all, power_cut, run
from tests.real.manual import wait_for_status_ok
from tests.real.slurm import STATE, SlurmCluster
from tests.real.slurm_report import LossReport
from tests.real.watch import repeated
from tests.support.waiting import wait_until

GHOST_AGE = 20  # A job of the judge needs at most this many seconds, including its Prolog.
NEW_KEY = "mv munge.key /root/; runuser -u munge -- mungekey; systemctl restart munge"
FILL_DISK_EXCEPT_MIB = (
    "fallocate -l $(($(df --output=avail -B1 /var | tail -1) - {} * 2**20)) $(mktemp /var/fillXXXX)"
)
OLD_KEY = "mv /root/munge.key .; systemctl restart munge"


class SlurmJudge(Judge):
    """After a loss, `lost` must agree with `sacct`, and its commands must free every stuck job."""

    def __init__(self, cluster: SlurmCluster) -> None:
        super().__init__(cluster, runs_jobs=True)
        self.report = LossReport(cluster)
        self._began, self._stuck_before = 0, set[str]()

    @contextlib.contextmanager
    def fault(self, outages: list[Outage], *, may_lose: bool) -> Iterator[None]:
        self._began, self._stuck_before = int(time.time()), self.report.stuck()
        with super().fault(outages, may_lose=may_lose):
            yield
        lost = self.report.check_against_sacct() if may_lose else {}
        self.report.mend(self._stuck_before, lost, self._obey)
        if may_lose and self._cancel_unlisted_ghosts():
            self.report.mend(self._stuck_before, lost, self._obey)
        harmed = self.report.started_again()
        self._excused.update(name for job, name in self._failed().items() if job in harmed)

    def _obey(self) -> None:
        self.type_advice()
        lines = [line for loss in self.report.losses() for line in loss["commands"]]
        if lines and all(line.startswith("# Do not undrain") for line in lines):
            self._cancel_unlisted_ghosts()

    def _cancel_unlisted_ghosts(self) -> bool:
        """Cancel the jobs whose end not even slurmdbd knows. Return whether there were any."""
        ghosts = self.cancel_ghosts()
        assert not ghosts or "Removing a finished job" in self.report.losses()[-1]["advice"]
        return bool(ghosts)

    def _failed(self) -> dict[str, str]:
        """Return the names of the jobs that Slurm has failed during this fault, by their ids."""
        since = f"-S now-{int(time.time()) - self._began} -E now"
        rows = self.cluster.login.sh(f"sacct -a -X -nP -s FAILED {since} -o JobID,JobName")
        return dict(row.split("|") for row in rows.splitlines())

    def excuse_failed_starts(self) -> None:
        """Call this after a fault under which slurmctld cannot start jobs.

        Slurm fails or holds those jobs, and tells their users.
        """
        self.wait_for_jobs(20)  # Give the last records time to reach slurmdbd.
        failed = self._failed()
        self._excused.update(failed.values())
        self.report.failed.update(failed)
        held = self.report.failed_launches() - self._stuck_before
        self._stuck_before |= held
        print(f"         the fault has failed {len(failed)} jobs, and left {len(held)} stuck")

    def cancel_ghosts(self) -> list[str]:
        """Follow the manual for jobs whose end slurmctld has missed. Return their names.

        Call this only after a loss or a fault of munge. No other fault may leave such jobs.
        """
        login, ghosts = self.cluster.login, []
        listed = login.sh("squeue -h -t running -u alice -O JobID:12,StartTime:22,Name:30")
        for number, start, name in map(str.split, listed.splitlines()):
            runs = f"squeue -h -t running -j {number} -o %S | grep {start}"
            is_old = f"[ $(date +%s) -gt $(date +%s -d '{start} {GHOST_AGE} seconds') ]"
            login.wait_for(f"! {runs} || {is_old}")
            steps = manual.documented("slurm.md", "sstat -j JOB.batch").replace("JOB", number)
            if login.try_sh(f"{runs} && ! {steps} -n | grep ^{number}").returncode == 0:
                self._excused.add(name)
                free = manual.documented("slurm.md", "scontrol update JobId=OTHER Dependency=")
                waiting = (
                    f"squeue -h -t pending -o '%i %E' | awk '/afterok:{number}\\(/ {{print $1}}'"
                )
                login.sh(f"for job in $({waiting}); do {free.replace('OTHER', '$job')}; done")
                login.sh(manual.documented("slurm.md", "scancel JOB").replace("JOB", number))
                ghosts.append(name)
        print(f"         {len(ghosts)} jobs stayed RUNNING")
        return ghosts


@contextlib.contextmanager
def judged_pool(home: Path, root: Path, package: Path) -> Iterator[Judge]:
    """Set a pool up by the manual, and have the judge watch it."""
    with slurm_site.running(home, root, package) as cluster:
        judge = SlurmJudge(cluster)
        with judge.watching(), repeated(cluster.work_interactively, 5):
            judge.wait_for_jobs()
            yield judge
        print(f"`srun` has failed in {len(cluster.failed_sruns())} jobs")


FAULTS = Faults()
fault = FAULTS.fault


# --- Unplanned ends ---


@fault(may_lose=True)
def power_loss(judge, leader, standby):
    leader.power_off()
    wait_for_takeover(judge, standby)
    leader.boot()


@fault(may_lose=True, within=90)
def power_loss_of_both(judge, leader, standby):
    power_cut([leader, standby])
    leader.boot()
    standby.boot()


@fault(may_lose=True)
def cut_cable(judge, leader, standby):
    leader.cut()
    wait_for_takeover(judge, standby)
    leader.mend()


@fault(may_lose=True)
def crash(judge, leader, standby):
    leader.sh("pkill -KILL -x slurmctld")
    judge.wait_until_served()


@fault(may_lose=True)
def two_crashes_in_a_row(judge, leader, standby):
    """The second crash comes before slurmctld has saved the ids that it gave after the first."""
    leader.sh("pkill -KILL -f '[h]adelect.daemon'")
    standby.wait_for("pgrep -x slurmctld")
    judge.wait_until_served()
    standby.sh("pkill -KILL -x slurmctld")
    judge.wait_until_served()


@fault(may_lose=True)
def slurmdbd_forgets_the_controller_after_a_crash(judge, leader, standby):
    """The SQL imitates a rare race, in which slurmdbd notices the crash only after the restart."""
    crash(judge, leader, standby)
    forget = "update cluster_table set control_host = '', control_port = 0"
    judge.cluster.db.sh(f'mariadb slurm_acct_db -e "{forget}"')


# --- The process runs, and nobody is served ---


@fault(may_lose=True, within=60)
def stopped_by_a_signal(judge, leader, standby):
    leader.sh("pkill -STOP -x slurmctld")
    judge.wait_until_served()


@fault(may_lose=True, within=300)
def deadlock(judge, leader, standby):
    """A debugger takes the write locks of Slurm's association manager, and never returns them."""
    # Let slurmctld run long enough to have answered a query.
    leader.wait_for("test $(ps -o etimes= -p $(pgrep -ox slurmctld)) -gt 10")
    (pid,) = leader.pids_of("slurmctld")
    run("gdb", "--batch", "--pid", pid, "-ex", "call (void) assoc_mgr_lock({2, 2, 2, 2, 2, 2, 2})")
    wait_until(lambda: pid not in leader.pids_of("slurmctld"), 300, lambda: "it is not restarted")
    judge.wait_until_served()


@fault(within=60)
def munge_stops(judge, leader, standby):
    leader.sh("systemctl stop munge")
    wait_for_takeover(judge, standby)
    wait_for_degraded(judge, "munge does not work")
    leader.sh("systemctl start munge")
    judge.cancel_ghosts()
    judge.excuse_failed_starts()


@fault(within=75)
def leader_gets_another_key(judge, leader, standby):
    """The scheduler still answers the leader's queries, but not those of the other members."""
    leader.sh(f"cd /etc/munge; {NEW_KEY}")
    wait_for_takeover(judge, standby)
    leader.sh(f"cd /etc/munge; {OLD_KEY}")
    judge.cancel_ghosts()
    judge.excuse_failed_starts()


def fill_disk(judge: Judge, leader: Machine, standby: Machine, writer: str) -> None:
    """Fill the leader's disk repeatedly, because hadelect frees room by deleting saved copies."""
    leader.wait_for(f"{{ {writer}; }} 2>/dev/null; ! pgrep -x slurmctld", 75)
    wait_for_takeover(judge, standby)
    wait_for_degraded(judge, "[Mm]ake room")
    leader.sh("rm /var/fill*")


@fault()
def disk_fills_up(judge, leader, standby):
    """First `status` warns. Then the scheduler moves while its last save still fits."""
    leader.sh(FILL_DISK_EXCEPT_MIB.format(150))
    leader.wait_for("hadelect status | grep '^warning.*will soon be full'", 30)
    fill_disk(judge, leader, standby, FILL_DISK_EXCEPT_MIB.format(15))


@fault(may_lose=True, within=60)
def full_disk(judge, leader, standby):
    """The disk is full at once, so the last save does not fit."""
    fill_disk(
        judge, leader, standby, f"{FILL_DISK_EXCEPT_MIB.format(0)}; cat /dev/zero >> /var/fill"
    )


@fault(within=120)
def frozen_disk(judge, leader, standby):
    """Nothing is killed in 90 s, and nothing moves."""
    pids, disk = leader.pids_of("slurmctld"), leader.path("/var")
    run("fsfreeze", "--freeze", disk)
    try:
        thaw = time.monotonic() + 90
        wait_for_degraded(judge, "")
        time.sleep(max(0, thaw - time.monotonic()))
    finally:
        run("fsfreeze", "--unfreeze", disk)
    judge.wait_until_served()
    assert leader.pids_of("slurmctld") == pids


# --- The accounting ---


@contextlib.contextmanager
def locked_database(judge: Judge) -> Iterator[None]:
    """Lock the accounting database, as `mysqldump --lock-all-tables` does."""
    db, lock = judge.cluster.db, "flush tables with read lock; select sleep(900)"
    db.sh(f"systemd-run -q --collect --unit backup mariadb -e '{lock}'")
    db.wait_for("mariadb -e 'show processlist' | grep 'User sleep'")
    try:
        yield
    finally:
        db.sh("systemctl stop backup")


def wait_until_accounted(judge: Judge, jobs: Sequence[Job]) -> None:
    known = f"sacct -a -X -nP -o JobID -j {','.join(str(job.id) for job in jobs)}"
    judge.cluster.login.wait_for(f"[ $({known} | cut -d_ -f1 | sort -u | wc -l) = {len(jobs)} ]")


@fault()
def handover_during_a_backup_of_the_database(judge, leader, standby):
    first = len(judge.jobs)
    with locked_database(judge):
        for command in ("handover", f"drain {leader}", "restart"):
            assert "slurmdbd hangs" in leader.sh(f"hadelect {command}", code=1)
        wait_for_degraded(judge, "slurmdbd hangs")
        wait_for_degraded(judge, f"{standby}.*would wait for the accounting")
        assert judge.cluster.controllers.leader() is leader
    wait_until_accounted(judge, judge.jobs[first:])


@fault()
def handover_while_slurmdbd_is_down(judge, leader, standby):
    first = len(judge.jobs)
    judge.cluster.db.sh("systemctl stop slurmdbd")
    leader.wait_for("hadelect status | grep '^warning.*accounting_waits'", 60)
    leader.sh("hadelect status; hadelect handover")
    judge.wait_until_served()
    judge.cluster.db.sh("systemctl start slurmdbd")
    wait_until_accounted(judge, judge.jobs[first:])


@fault(may_lose=True, within=120)
def power_loss_during_a_backup_of_the_database(judge, leader, standby):
    with locked_database(judge):
        leader.power_off()
        standby.wait_for("hadelect status | grep 'users are not served.*slurmdbd hangs'", 90)
    judge.wait_until_served()
    standby.wait_for("hadelect lost --since 2m | grep 'incomplete: slurmdbd took no records'")
    leader.boot()


@fault(may_lose=True, within=240)
def stop_during_a_backup_of_the_database(judge, leader, standby):
    """A stop of HAD moves the scheduler, although a handover would be refused."""
    with locked_database(judge):
        leader.sh("systemctl stop --no-block hadelect-had")
        standby.wait_for("pgrep -x slurmctld", 180)
    judge.wait_until_served()
    leader.sh("systemctl start hadelect-had")


# --- A standby that could not serve ---


def assert_handover_is_refused(judge: Judge, leader: Machine, reason: str) -> None:
    """The refusal must give `reason` at once, while `status` may need a minute to show it."""
    assert reason in leader.sh("hadelect handover", code=1)
    wait_for_degraded(judge, reason)
    assert judge.cluster.controllers.leader() is leader


@fault()
def standby_gets_another_key(judge, leader, standby):
    standby.sh(f"cd /etc/munge; {NEW_KEY}")
    assert_handover_is_refused(judge, leader, "authentication error")
    standby.sh(f"cd /etc/munge; {OLD_KEY}")


@fault()
def standby_misses_a_partition(judge, leader, standby):
    leader.sh("echo PartitionName=new Nodes=node >> /etc/slurm/pool.conf")
    assert_handover_is_refused(judge, leader, "its pool.conf differs")
    leader.sh("sed -i '$d' /etc/slurm/pool.conf; sync")


@fault()
def standby_misses_a_program(judge, leader, standby):
    heads, lines = [leader, standby], "PrologSlurmctld=/opt/pro\nEpilogSlurmctld=/opt/epi"
    on_all(heads, f"cp /bin/true /opt/pro; echo '{lines}' >> /etc/slurm/pool.conf")
    leader.sh("cp /bin/true /opt/epi")
    assert_handover_is_refused(judge, leader, "needs /opt/epi; copy")
    standby.sh("cp /bin/true /opt/epi")
    wait_for_status_ok(leader)
    on_all(heads, "sed -i /logSlurmctld/d /etc/slurm/pool.conf; rm /opt/pro /opt/epi; sync")


@fault()
def standby_would_be_a_backup(judge, leader, standby):
    standby.sh(f"sed -i.good '1i SlurmctldHost={leader}(10.0.0.100)' /etc/slurm/slurm.conf")
    assert_handover_is_refused(judge, leader, "would not be the primary")
    standby.sh("mv /etc/slurm/slurm.conf.good /etc/slurm/slurm.conf; sync")


@fault(may_lose=True, within=60)
def wrong_owner_of_the_state(judge, leader, standby):
    """`sbatch` fails, and slurmctld ends when it starts its next job. The queue must survive."""
    (pid,) = leader.pids_of("slurmctld")
    # Add a job that starts later, because the judge's jobs may all have started.
    waits = "sbatch --begin=now+5 -o /dev/null --wrap true"
    leader.sh(f"{waits}; chown root: {STATE}/hash.*")
    wait_until(lambda: pid not in leader.pids_of("slurmctld"), 75, lambda: "it does not end")
    judge.wait_until_served()
    judge.excuse_failed_starts()


@fault(within=60)
def state_is_read_only_for_slurm(judge, leader, standby):
    """`squeue` works, and `sbatch` fails. A move would not help."""
    leader.sh(f"chmod u-w {STATE}/hash.*")
    wait_for_degraded(judge, f"on {leader}.*cannot save its state")
    assert judge.cluster.controllers.leader() is leader
    advice = re.findall("`(chown [^`]*)`", leader.sh("hadelect status", code=1))[0]
    # These commands complain if slurmctld renames a file meanwhile, but go on with the others.
    complaints = leader.sh(f"set +e; {advice}", code=None).splitlines()
    assert all(line.endswith("No such file or directory") for line in complaints), complaints


@fault()
def own_unit_is_enabled(judge, leader, standby):
    for head in (standby, leader):
        head.sh(f"{manual.free_unit()}; systemctl enable slurmctld")
        wait_for_degraded(judge, f"{head}.*slurmctld.service is enabled")
        head.sh("hadelect activate")


# --- What administrators do ---


@fault()
def handover(judge, leader, standby):
    leader.sh("hadelect handover")


@fault()
def drain_and_reboot(judge, leader, standby):
    leader.sh(f"hadelect drain {leader}")
    leader.reboot()


@fault()
def restart(judge, leader, standby):
    leader.sh("hadelect restart")


@fault()
def restart_after_a_mistake_in_slurm_conf(judge, leader, standby):
    pid = leader.sh("pgrep -ox slurmctld")
    for line in (
        "NoSuchOption=1",
        "AccountingStoreJobComment=YES",
        "Include /etc/slurm/missing.conf",
    ):
        leader.sh(f"echo {line} >> /etc/slurm/slurm.conf")
        refusal = leader.sh("hadelect restart", code=1)
        leader.sh("sed -i '$d' /etc/slurm/slurm.conf")
        assert "slurmctld cannot start with /etc/slurm/slurm.conf" in refusal
    assert leader.sh("pgrep -ox slurmctld") == pid
    leader.sh("hadelect restart")


@fault()
def restart_of_the_daemons(judge, leader, standby):
    leader.sh(manual.restart())


@fault()
def short_restart_of_munge(judge, leader, standby):
    """Nothing moves. A job that ends meanwhile may stay RUNNING, as without hadelect."""
    pids = leader.pids_of("slurmctld")
    leader.sh("systemctl stop munge; sleep 3; systemctl start munge; sleep 15")
    judge.cancel_ghosts()
    judge.excuse_failed_starts()
    judge.cluster.wait_for_working_node()
    assert leader.pids_of("slurmctld") == pids


@fault()
def reconfigure(judge, leader, standby):
    leader.sh("scontrol reconfigure")


@contextlib.contextmanager
def assert_no_loss_is_reported(judge: Judge) -> Iterator[None]:
    since = time.strftime("%FT%TZ", time.gmtime(time.time() + 1))
    time.sleep(1)
    yield
    judge.wait_until_served()
    assert "no loss" in judge.cluster.login.sh(f"hadelect lost --since {since}")


@fault()
def shutdown(judge, leader, standby):
    (pid,) = leader.pids_of("slurmctld")
    with assert_no_loss_is_reported(judge):
        leader.sh("scontrol shutdown slurmctld")
        wait_until(lambda: pid not in leader.pids_of("slurmctld"), 75, lambda: "it does not end")


@fault()
def shutdown_in_a_pause(judge, leader, standby):
    with assert_no_loss_is_reported(judge):
        leader.sh("hadelect pause --reason trial; scontrol shutdown slurmctld")
        leader.wait_for("! pgrep -x slurmctld")
        leader.sh("sleep 2; hadelect resume")
