"""Faults of a TORQUE pool, and commands of its administrator. Each function undoes its fault."""

import contextlib
import os
import re
import struct
import time
from collections.abc import Iterator
from pathlib import Path

from tests.real import manual
from tests.real.faults import Faults, wait_for_degraded, wait_for_takeover
from tests.real.judge import Judge
from tests.real.machines import Machine, Site, on_all, power_cut, run
from tests.real.manual import command_starting_with, wait_for_status_ok
from tests.real.slurm_faults import (
    FILL_DISK_EXCEPT_MIB,
    assert_handover_is_refused,
    assert_no_loss_is_reported,
)
from tests.real.torque import ADDRESS_NAME, HOME, NAMES, STATE, TorqueCluster, installation
from tests.support.waiting import wait_until

REPLICATED = (
    "hadelect init --scheduler torque --members head1,head2 --witness login --address 10.0.0.100/24"
)
LOCK = "hadelect init --scheduler torque --members head1,head2 --state-is shared"


def follow_the_steps(cluster: TorqueCluster, command: str) -> None:
    """Type what `init` prints, on the machines that it names."""
    (first, second), login = cluster.heads, cluster.login
    others = {"head2": second, **({"login": login} if "--witness" in command else {})}
    printed = manual.init(first, others, manual.documented("torque.md", command))[first]

    def step(machines: list[Machine], *beginnings: str) -> None:
        on_all(machines, "\n".join(command_starting_with(printed, one) for one in beginnings))

    if "--address" in command:
        step([first], "qmgr")
    first.sh(manual.documented("torque.md", "qmgr -c 'set server scheduler_iteration = 30'"))
    step([login], "sed", "pkill -HUP", "printf")
    name_servers, _ = [one for one in printed if one.startswith("echo")]
    on_all(cluster.heads, name_servers)
    manual.activate([first, *others.values()], "--here")
    login.sh(f"{name_servers}; {command_starting_with(printed, 'systemctl restart trqauthd')}")
    if "--witness" not in command:
        first.sh("hadelect certs issue login --client; mv /etc/hadelect/carry/login.json /shared/")
        login.sh("hadelect init --from /shared/login.json")
    on_all(cluster.machines, "sync")


@contextlib.contextmanager
def judged_pool(
    home: Path, root: Path, package: Path, command: str = REPLICATED
) -> Iterator[Judge]:
    """Move a cluster of one server to hadelect, and have the judge watch it.

    A job runs through that change, and another one waits.
    """
    installation()
    site = Site(home, root, NAMES)
    cluster = TorqueCluster(site)
    with site.running():
        cluster.start(shares_state=command == LOCK)
        manual.install(site.machines, package)
        held = cluster.submit("touch /shared/released", "-h")
        with cluster.assert_running_job_survives():
            follow_the_steps(cluster, command)
            wait_for_status_ok(cluster.heads[0])
        cluster.login.sh(f"runuser -u alice qrls {held}")
        cluster.login.wait_for("test -e /shared/released")
        judge = Judge(cluster, runs_jobs=True)
        with judge.watching():
            judge.wait_for_jobs()
            yield judge


FAULTS = Faults()
fault = FAULTS.fault


def wait_for_exit(head: Machine, pids: list[int]) -> None:
    wait_until(lambda: not {*pids} & {*head.pids_of("pbs_server")}, 75, lambda: "it does not end")


def advice_in(machine: Machine, beginning: str) -> str:
    return re.findall(f"`({beginning}[^`]*)`", machine.sh("hadelect status", code=1))[0]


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


@fault()
def crash(judge, leader, standby):
    """pbs_server saves each job before it answers, so nothing is lost."""
    leader.sh("pkill -KILL -x pbs_server")
    judge.wait_until_served()


@fault(may_lose=True)
def two_crashes_in_a_row(judge, leader, standby):
    leader.sh("pkill -KILL -f '[h]adelect.daemon'")
    wait_for_takeover(judge, standby)
    standby.sh("pkill -KILL -x pbs_server")
    judge.wait_until_served()


@fault()
def crash_in_a_save(judge, leader, standby):
    """The files are as pbs_server leaves them between its unlink and its link."""
    cluster = judge.cluster
    job, array = cluster.submit("true", "-h"), cluster.submit("true", "-h -t 1-2")
    number, _, server = array.partition("[]")
    files = f"{job}.JB {number}{server}.TA {number}-2{server}.JB"
    leader.wait_for(f"cd {STATE}/jobs; ls {files}")
    interrupt = f"cd {STATE}/jobs; for file in {files}; do mv $file ${{file%.??}}.JC; done"
    leader.sh(f"pkill -STOP -x pbs_server; {interrupt}; pkill -KILL -x pbs_server")
    judge.wait_until_served()
    cluster.login.sh(f"qstat {job} '{array}' '{number}[2]{server}'")
    cluster.controllers.leader().sh(f"cd {STATE}/jobs; ls {files}")
    cluster.login.sh(f"runuser -u alice qdel {job} '{array}'")


# --- The process runs, and nobody is served ---


@fault(within=60)
def stopped_by_a_signal(judge, leader, standby):
    leader.sh("pkill -STOP -x pbs_server")
    judge.wait_until_served()


@fault(within=720)
def deadlock(judge, leader, standby):
    """Lock the mutex at the start of pbs_server's list of jobs for ever. `qstat -B` still works.

    pbs_server then looks merely overloaded, so hadelect leaves the restart to the administrator. No
    debugger is attached, because that would change where the sleeping threads wait.
    """
    # Let pbs_server run long enough to have answered a query.
    leader.wait_for("test $(ps -o etimes= -p $(pgrep -ox pbs_server)) -gt 20")
    pids = leader.pids_of("pbs_server")
    process = Path(f"/proc/{min(pids)}")
    offset = run("gdb", "--batch", "-ex", "output/x (long) &alljobs", process / "exe").split()[-1]
    start = (process / "maps").read_text().partition("-")[0]

    def is_locked() -> bool:
        with (process / "mem").open("r+b", buffering=0) as memory:
            os.pwrite(memory.fileno(), struct.pack("i", 2), int(start, 16) + int(offset, 16))
        return leader.try_sh("timeout 3 qstat 0@localhost").returncode == 124

    wait_until(is_locked, 30, lambda: "its jobs are not locked")
    leader.wait_for("hadelect status | grep '^degraded.*`hadelect restart`'", 660)
    assert min(pids) in leader.pids_of("pbs_server")
    leader.sh("hadelect restart")
    judge.wait_until_served()


@fault(within=60)
def sigterm(judge, leader, standby):
    """After SIGTERM, pbs_server refuses new jobs, but does not exit while a job runs."""
    pids = leader.pids_of("pbs_server")
    with judge.cluster.assert_running_job_survives(), assert_no_loss_is_reported(judge):
        leader.sh("pkill -TERM -x pbs_server")
        wait_for_exit(leader, pids)


@fault(within=60)
def trqauthd_stops(judge, leader, standby):
    """`qterm` needs trqauthd, too. So pbs_server is killed after PBS_SERVER_STOP_TIMEOUT."""
    with judge.cluster.assert_running_job_survives():
        leader.sh("systemctl stop trqauthd")
        wait_for_takeover(judge, standby)
        wait_for_degraded(judge, "trqauthd does not run")
        leader.sh(advice_in(standby, "systemctl restart"))


@fault()
def pbs_sched_stops(judge, leader, standby):
    leader.sh("systemctl stop pbs_sched")
    wait_for_takeover(judge, standby)
    wait_for_degraded(judge, "pbs_sched does not run")
    leader.sh(advice_in(standby, "systemctl restart"))


@fault()
def pbs_sched_exits(judge, leader, standby):
    """pbs_sched exits by itself if pbs_server stops during a cycle. That must move nothing."""
    leader.sh("pkill -KILL -x pbs_sched; sleep 20")
    assert leader.pids_of("pbs_sched")
    assert judge.cluster.controllers.leader() is leader


@fault(may_lose=True)
def no_node_reports(judge, leader, standby):
    """The node knows only one head node, as in a cluster of one server.

    A handover is refused. After a failover, `status` says why no job starts.
    """
    login, config = judge.cluster.login, f"{HOME}/mom_priv/config"
    login.sh(
        f"cp {config} /root/; echo '$pbsserver {leader}' > {config}; systemctl restart pbs_mom"
    )
    login.wait_for("pgrep -x pbs_mom && ss -ltn | grep :15003")
    assert_handover_is_refused(judge, leader, "refuses this head node")
    leader.sh("pkill -KILL -f '[h]adelect.daemon'")
    wait_for_takeover(judge, standby)
    wait_for_degraded(judge, "no node reports")
    login.sh(f"cp /root/config {config}; {advice_in(standby, 'pkill')}")


@fault()
def address_is_no_manager(judge, leader, standby):
    leader.sh(f"qmgr -c 'set server managers -= root@{ADDRESS_NAME}' localhost")
    wait_for_degraded(judge, "refuses pbs_sched")
    leader.sh(advice_in(leader, "qmgr"))


@fault()
def disk_fills_up(judge, leader, standby):
    """First `status` warns. Then the scheduler moves while its last save still fits."""
    leader.sh(FILL_DISK_EXCEPT_MIB.format(150))
    leader.wait_for("hadelect status | grep '^warning.*will soon be full'", 30)
    leader.wait_for(
        f"{{ {FILL_DISK_EXCEPT_MIB.format(15)}; }} 2>/dev/null; ! pgrep -x pbs_server", 75
    )
    wait_for_takeover(judge, standby)
    wait_for_degraded(judge, "[Mm]ake room")
    leader.sh("rm /var/fill*")


@fault(within=120)
def frozen_disk(judge, leader, standby):
    """Nothing is killed in 90 s, and nothing moves."""
    pid, disk = min(leader.pids_of("pbs_server")), leader.path("/var")
    run("fsfreeze", "--freeze", disk)
    try:
        thaw = time.monotonic() + 90
        wait_for_degraded(judge, "")
        time.sleep(max(0, thaw - time.monotonic()))
    finally:
        run("fsfreeze", "--unfreeze", disk)
    judge.wait_until_served()
    assert pid in leader.pids_of("pbs_server")


# --- A standby that could not serve ---


@fault()
def standby_lacks_pbs_sched(judge, leader, standby):
    standby.sh("systemctl stop pbs_sched")
    assert_handover_is_refused(judge, leader, "pbs_sched does not run")
    standby.sh("systemctl start pbs_sched")


@fault()
def standby_has_an_old_server_name(judge, leader, standby):
    standby.sh(f"cp {HOME}/server_name /root/; echo {leader} > {HOME}/server_name")
    assert_handover_is_refused(judge, leader, "clients would not find")
    standby.sh(f"cp /root/server_name {HOME}/; sync")


@fault()
def own_unit_is_enabled(judge, leader, standby):
    standby.sh(f"{manual.free_unit('pbs_server')}; systemctl enable pbs_server")
    wait_for_degraded(judge, f"{standby}.*pbs_server.service is enabled")
    standby.sh("hadelect activate")


# --- What administrators do ---


@fault()
def handover(judge, leader, standby):
    with judge.cluster.assert_running_job_survives(), assert_no_loss_is_reported(judge):
        leader.sh("hadelect handover")


@fault()
def drain_and_reboot(judge, leader, standby):
    with assert_no_loss_is_reported(judge):
        leader.sh(f"hadelect drain {leader}")
        leader.reboot()


@fault()
def reboot(judge, leader, standby):
    with judge.cluster.assert_running_job_survives(), assert_no_loss_is_reported(judge):
        leader.reboot()


@fault()
def restarts(judge, leader, standby):
    """Each restart comes before pbs_server listens. That is no failure, so nothing moves."""
    with judge.cluster.assert_running_job_survives(), assert_no_loss_is_reported(judge):
        leader.sh("for _ in 1 2 3 4; do hadelect restart; done")
    assert judge.cluster.controllers.leader() is leader


@fault()
def restart_of_the_daemons(judge, leader, standby):
    with judge.cluster.assert_running_job_survives(), assert_no_loss_is_reported(judge):
        leader.sh(manual.restart())


@fault()
def qterm(judge, leader, standby):
    pids = leader.pids_of("pbs_server")
    with assert_no_loss_is_reported(judge):
        leader.sh("qterm -t quick localhost")
        wait_for_exit(leader, pids)


@fault()
def qterm_in_a_pause(judge, leader, standby):
    with assert_no_loss_is_reported(judge):
        leader.sh("hadelect pause --reason trial; qterm -t quick localhost")
        leader.wait_for("! pgrep -x pbs_server")
        leader.sh("sleep 2; hadelect resume")
