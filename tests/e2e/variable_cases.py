"""For each variable, a case that changes the variable and checks the new value's effect.

The cases of one group run in this order, on one pool. If a case checks only what `reload` answers
about a variable, its docstring says so.
"""

import os
import signal
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path

from hadelect.config.schema import UsedBy
from hadelect.supervisor import fence
from tests.e2e.administrator import run_hadelect, wait_for_status_text
from tests.e2e.changing_pool import text_of
from tests.e2e.host import HTTP_PORT, PATIENCE, PORT, Part, socket_to
from tests.e2e.lab import LEASE_REMAINING, SCHEDULER
from tests.support import needs
from tests.support.certificates import certify
from tests.support.processes import command_of

CASES = defaultdict(dict)  # For each group, its cases with the names of their variables.
REPLICATION_HTTP = 9461


def case(group, *names):
    def add(story):
        CASES[group].setdefault(story, set()).update(" ".join(names).split())
        return story

    return add


def at_home(name):
    return lambda host: host.home / name


def arguments(pool, manner):
    return f"-I -S -E {SCHEDULER} {pool.lab.journal.path} {manner}"


def replication_metric(host, beginning):
    with socket_to(host, "127.0.0.1", REPLICATION_HTTP) as link, link.makefile() as answer:
        link.sendall(b"GET /metrics HTTP/1.0\r\n\r\n")
        return sum(float(line.split()[-1]) for line in answer if line.startswith(beginning))


def listens(host, address, port):
    try:
        socket_to(host, address, port).close()
    except OSError:
        return False
    return True


# --- The election ---


@case("election", "HAD_LEASE_DURATION HAD_LEASE_MARGIN HAD_CONNECTION_TIMEOUT")
def lease(pool):
    """HAD_LEASE_MARGIN and HAD_CONNECTION_TIMEOUT are checked only in the reload's answer."""
    pool.change(HAD_LEASE_DURATION=12, HAD_LEASE_MARGIN=2.5, HAD_CONNECTION_TIMEOUT=4)
    pool.wait_for_effect(lambda: pool.leader.metric(LEASE_REMAINING) > 8)


@case("election", "HAD_PRESET HAD_HEARTBEAT_INTERVAL")
def heartbeats(pool):
    def per_second():
        leader, began = pool.leader, time.monotonic()
        before = leader.metric("hadelect_messages_total", direction="out")
        time.sleep(1)
        sent = leader.metric("hadelect_messages_total", direction="out") - before
        return sent / (time.monotonic() - began)

    pool.change(HAD_PRESET="fastest")
    pool.wait_for_effect(lambda: per_second() > 12)
    pool.change(HAD_HEARTBEAT_INTERVAL=0.5)
    pool.wait_for_effect(lambda: per_second() < 6)


@case("election", "HAD_USE_PRIMARY HAD_PREEMPT_DELAY")
def primary(pool):
    first, second = pool.hosts
    pool.lab.make_leader(second)
    began = time.monotonic_ns()
    pool.change(HAD_USE_PRIMARY="true", HAD_PREEMPT_DELAY=15)
    pool.wait_for_effect(lambda: pool.leader is first, 30 + PATIENCE)
    assert pool.lab.newest_run().pid - began > 15e9
    assert pool.logs(f"the scheduler moves from {second} to the primary {first}")
    pool.undo("HAD_PREEMPT_DELAY")


@case("election", "HAD_LIST HAD_WITNESS_LIST HAD_USE_REPLICATION")
def members(pool):
    first, second = pool.hosts
    pool.replicates = False
    pool.replicas.stop(*pool.hosts)
    pool.change(HAD_USE_REPLICATION="false")
    assert not any(pool.replicas.copies(first).values())
    pool.wait_for_effect(lambda: pool.leader is first)
    pool.change(HAD_LIST=f"{second}, {first}")
    pool.wait_for_effect(lambda: pool.leader is second)
    pool.change(HAD_LIST=second.name, HAD_WITNESS_LIST=first.name)
    pool.wait_for_effect(lambda: any(row["witness"] for row in second.status()["members"]))


# --- The scheduler and its hooks ---

HOOKS = "HAD_PRE_START HAD_POST_START HAD_PRE_STOP HAD_POST_STOP HAD_ON_LEADER_CHANGE"


@case("scheduler", HOOKS, "HAD_HOOK_TIMEOUT")
def hooks(pool):
    programs = {name: pool.program(name) for name in HOOKS.split()}
    pool.program("HAD_POST_START", f"sleep 11; {pool.program('slept')}")
    pool.change(**programs, HAD_HOOK_TIMEOUT=60)
    run_hadelect(pool.leader, "handover")
    pool.wait_for_effect(lambda: all(map(pool.runs, [*programs, "slept"])))
    pool.undo(*programs)


@case("scheduler", "NEGOTIATOR NEGOTIATOR_ARGS NEGOTIATOR_ENVIRONMENT NEGOTIATOR_USER")
def program(pool):
    pool.change(
        NEGOTIATOR=pool.program("wrapper", f'exec {sys.executable} "$@"'),
        NEGOTIATOR_ARGS=arguments(pool, "stubborn"),
        NEGOTIATOR_ENVIRONMENT="COLOUR=green",
        NEGOTIATOR_USER="root",
    )
    pid = pool.leader.pid(Part.CONTROLLEE)
    assert pool.runs("wrapper")
    assert "stubborn" in command_of(pid)
    assert {"COLOUR=green", "USER=root"} <= set(text_of(Path(f"/proc/{pid}/environ")).split("\0"))


@case("scheduler", "NEGOTIATOR_STOP_TIMEOUT NEGOTIATOR_STOP_SIGNAL")
def stop(pool):
    pool.change(NEGOTIATOR_STOP_TIMEOUT=13)
    began = time.monotonic()
    pool.restart_scheduler()
    assert time.monotonic() - began > 13
    pool.change(NEGOTIATOR_STOP_SIGNAL="USR1", NEGOTIATOR_STOP_TIMEOUT=600)
    pool.restart_scheduler()


@case("scheduler", "NEGOTIATOR_CHECK NEGOTIATOR_CHECK_INTERVAL NEGOTIATOR_CHECK_TIMEOUT")
@case("scheduler", "NEGOTIATOR_CHECK_FAILURES NEGOTIATOR_START_GRACE")
def probe(pool):
    before = pool.lab.newest_run()
    slow = f'test "$(wc -l <{pool.home}/probe.runs)" -gt 6 || sleep 4'
    pool.change(
        NEGOTIATOR_CHECK=pool.program("probe", slow),
        NEGOTIATOR_CHECK_INTERVAL=1,
        NEGOTIATOR_CHECK_TIMEOUT=1,
        NEGOTIATOR_CHECK_FAILURES=6,
        NEGOTIATOR_START_GRACE=0,
    )
    pool.lab.wait_for_run_after(before, PATIENCE)
    assert pool.runs("probe") >= 6
    pool.undo("NEGOTIATOR_CHECK", "NEGOTIATOR_START_GRACE")


@case("scheduler", "HAD_RESTART_LIMIT HAD_RESTART_WINDOW HAD_UNFIT_COOLDOWN")
def restarts(pool):
    pool.change(HAD_RESTART_LIMIT=2, HAD_RESTART_WINDOW=1)
    for _ in range(2):
        time.sleep(1.5)
        before = pool.lab.newest_run()
        pool.leader.kill(Part.CONTROLLEE)
        assert pool.lab.wait_for_run_after(before).member == before.member
    pool.change(HAD_RESTART_LIMIT=1, HAD_UNFIT_COOLDOWN=2)
    leader, before = pool.leader, pool.lab.newest_run()
    leader.kill(Part.CONTROLLEE)
    assert pool.lab.wait_for_run_after(before).member != leader.name
    pool.lab.wait_for_leader()  # The former leader is fit again.


@case("scheduler", "HAD_STATE_MOUNTS NEGOTIATOR_READY HAD_STATE_IS_SHARED")
def readiness(pool):
    """Checks only the answer of `reload` for HAD_STATE_IS_SHARED. test_own_disk.py has the rest."""
    pool.change(NEGOTIATOR_READY=pool.program("ready"), HAD_STATE_IS_SHARED="true")
    pool.wait_for_effect(lambda: pool.runs("ready"), 30 + PATIENCE)
    leader = pool.leader
    pool.change(HAD_STATE_MOUNTS=pool.home)
    assert str(pool.home) in run_hadelect(leader, "restart", code=1)


# --- Logs and mail ---


@case("logs", "HAD_COLLECTOR_ADDRESSES")
def collector_addresses(pool):
    listed = (f"{host.address}={pool.lab.net.address(100 + host.number)}" for host in pool.hosts)
    pool.change(HAD_COLLECTOR_ADDRESSES=", ".join(listed))
    wait_for_status_text(pool.leader, "lacks its collector's address")
    pool.change(HAD_COLLECTOR_ADDRESSES="")
    pool.wait_for_effect(lambda: not any(host.status()["warnings"] for host in pool.hosts))


@case("logs", "HAD_UPDATE_INTERVAL HAD_ADVERTISE")
def advertising(pool):
    pool.change(HAD_UPDATE_INTERVAL=1, HAD_ADVERTISE=pool.program("advertise"))
    pool.wait_for_effect(lambda: pool.runs("advertise") > 6)


@case("logs", "HAD_LOG MAX_HAD_LOG HAD_DEBUG HAD_LOG_FORMAT")
@case("logs", "REPLICATION_LOG MAX_REPLICATION_LOG REPLICATION_DEBUG")
def logs(pool):
    """HAD_DEBUG is checked only in the reload's answer."""
    pool.change(
        HAD_LOG=at_home("first"),
        REPLICATION_LOG=at_home("second"),
        HAD_DEBUG="D_FULLDEBUG",
        REPLICATION_DEBUG="D_FULLDEBUG",
        HAD_LOG_FORMAT="json",
    )
    pool.copy()
    files = [pool.leader.home / name for name in ("first", "second")]
    pool.wait_for_effect(lambda: all(text_of(file).startswith("{") for file in files))
    pool.wait_for_effect(lambda: '"debug"' in text_of(files[1]))
    pool.change(MAX_HAD_LOG=100, MAX_REPLICATION_LOG=100)
    pool.wait_for_effect(lambda: all(file.with_suffix(".old").exists() for file in files))


@case("logs", "HAD_MONITOR_MAIL_TO HAD_MONITOR_SENDMAIL")
def mail(pool):
    sendmail = pool.program("sendmail", f"cat >{pool.home}/mail")
    pool.change(HAD_MONITOR_MAIL_TO="ann", HAD_MONITOR_SENDMAIL=sendmail)
    run_hadelect(pool.leader, "monitor", "--test")
    assert "To: ann" in text_of(pool.home / "mail")


@case("logs", "HAD_FENCE_COMMAND HAD_MONITOR_COMMAND HAD_MONITOR_MISSING HAD_MONITOR_STATE")
def lost_leader(pool):
    pool.change(
        HAD_FENCE_COMMAND=pool.program("fence"),
        HAD_MONITOR_COMMAND=pool.program("pager", f"cat >>{pool.home}/paged"),
        HAD_MONITOR_MISSING=0,
        HAD_MONITOR_STATE=pool.home / "monitor.json",
    )
    leader, standby = pool.leader, pool.standby
    leader.power_off()
    pool.wait_for_effect(lambda: pool.runs("fence"))
    pool.wait_for_effect(
        lambda: standby.cli("monitor") and "is missing" in text_of(pool.home / "paged")
    )
    assert (pool.home / "monitor.json").exists()


# --- Replication ---


@case("replication", "REPLICATION_HTTP_ADDRESS REPLICATION_KEY_FILE REPLICATION_ARGS")
def replication_daemon(pool):
    """REPLICATION_ARGS is checked only in the reload's answer."""
    before = pool.lab.newest_run()
    pool.change(REPLICATION_HTTP_ADDRESS=f":{REPLICATION_HTTP}", REPLICATION_ARGS="")
    leader, standby = pool.leader, pool.standby
    assert replication_metric(leader, "hadelect_replica_had_up")
    pool.propose(REPLICATION_KEY_FILE="")
    pool.replicas.stop(standby)
    pool.replicas.start(standby)
    pool.wait_for_effect(
        lambda: replication_metric(leader, 'hadelect_replica_refused_total{what="unw')
    )
    pool.restart(UsedBy.REPLICATION)
    assert pool.lab.newest_run().pid == before.pid


@case("replication", "REPLICATION_SNAPSHOT_COMMAND REPLICATION_SETTLE REPLICATION_KEEP")
def versions(pool):
    pool.change(
        REPLICATION_SNAPSHOT_COMMAND=pool.program("save"), REPLICATION_SETTLE=1, REPLICATION_KEEP=1
    )
    assert min(pool.copy() for _ in range(4)) > 0.9
    assert pool.runs("save")
    pool.wait_for_effect(lambda: len(pool.replicas.listed(pool.leader)["versions"]) <= 2)
    pool.undo("REPLICATION_SNAPSHOT_COMMAND", "REPLICATION_SETTLE")


@case("replication", "REPLICATION_INTERVAL")
def interval(pool):
    pool.change(REPLICATION_INTERVAL=1)
    leader, work = pool.leader, "hadelect_replica_work_total"
    before = replication_metric(leader, work)
    pool.wait_for_effect(lambda: replication_metric(leader, work) > before + 3)
    pool.undo("REPLICATION_INTERVAL")


@case("replication", "REPLICATION_COMPRESSION")
def compression(pool):
    pool.change(REPLICATION_COMPRESSION="zstd")
    sent = 'hadelect_replica_bytes_total{direction="out"'
    before = replication_metric(pool.leader, sent)
    pool.copy(b"".join(b"%1000d" % number for number in range(1000)))
    assert replication_metric(pool.leader, sent) - before < 500_000


@case("replication", "REPLICATION_LIST")
def replication_list(pool):
    first, second = pool.hosts
    listed = f"{first.address}:41450, {second.address}:41451"
    pool.write(REPLICATION_LIST=listed)
    pool.changed.add("REPLICATION_LIST")
    assert "applied: REPLICATION_LIST" in run_hadelect(first, "reload")
    assert "HAD and replication daemon" in run_hadelect(second, "reload")
    second.end()
    pool.replicas.stop(second)
    pool.replicas.start_all(second)
    pool.copy()
    assert listens(first, second.address, 41451)


@case("replication", "REPLICATION_RATE_LIMIT MAX_TRANSFER_LIFETIME")
@case("replication", "REPLICATION_MAX_LAG REPLICATION_FLUSH_TIMEOUT")
def slow_transfers(pool):
    pool.change(
        REPLICATION_RATE_LIMIT=100_000,
        MAX_TRANSFER_LIFETIME=2,
        REPLICATION_MAX_LAG=3,
        REPLICATION_FLUSH_TIMEOUT=2,
    )
    leader = pool.leader
    (pool.replicas.state(leader) / "large").write_bytes(os.urandom(20_000_000))
    pool.wait_for_effect(
        lambda: pool.logs("MAX_TRANSFER_LIFETIME (2 s)") or pool.logs("longer than MAX_TR")
    )
    wait_for_status_text(leader, "REPLICATION_MAX_LAG")
    pool.change(REPLICATION_MAX_LAG=300, REPLICATION_SNAPSHOT_COMMAND="/bin/sleep 5")
    leader.signal(signal.SIGTERM, Part.SUPERVISOR)
    pool.wait_for_effect(lambda: pool.logs("no progress in 2 s (REPLICATION_FLUSH_TIMEOUT)"))


# --- Restarts ---


@case("restart", "HAD_ARGS HAD_FENCE_TREE HAD_ALLOW_UNFENCED HAD_HTTP_ADDRESS HAD_SERVICE_ADDRESS")
@case("restart", "MAX_HAD_HISTORY MAX_HAD_FLIGHT_RECORDER")
def had(pool):
    """For HAD_ARGS, HAD_ALLOW_UNFENCED and MAX_HAD_FLIGHT_RECORDER, only the reload is checked."""
    address = pool.lab.net.address(100)
    pool.change(
        HAD_ARGS=f"-p {PORT}",
        HAD_FENCE_TREE="subreaper",
        HAD_ALLOW_UNFENCED="true",
        HAD_HTTP_ADDRESS=f"127.0.0.1:{HTTP_PORT}",
        HAD_SERVICE_ADDRESS=f"{address}/24",
        MAX_HAD_HISTORY=1000,
        MAX_HAD_FLIGHT_RECORDER="1 MB",
    )
    leader = pool.leader
    wait_for_status_text(leader, "unfenced")
    assert not listens(leader, leader.address, HTTP_PORT)
    assert address in subprocess.check_output([*leader.inside(), "ip", "address"], text=True)
    assert (leader.home / "state/history.old").exists()


@case("restart", "HAD_FLIGHT_RECORDER")
def flight_recorder(pool):
    before = sorted(pool.home.glob("*/state/flight/*"))
    pool.change(HAD_FLIGHT_RECORDER="false")
    assert sorted(pool.home.glob("*/state/flight/*")) == before


@case("restart", "HAD_CONTROL_SOCKET HAD_STATE_DIR")
def own_files(pool):
    """`hadelect reload` would look for HAD at the new paths, so the case reloads with SIGHUP."""
    pool.write(HAD_CONTROL_SOCKET=at_home("c"), HAD_STATE_DIR=at_home("new"))
    pool.changed |= {"HAD_CONTROL_SOCKET", "HAD_STATE_DIR"}
    pool.leader.signal(signal.SIGHUP, Part.SUPERVISOR)
    pool.wait_for_effect(
        lambda: pool.logs("/new, needs a restart of this member's HAD and replication")
    )
    assert pool.logs("/c, needs a restart of this member's HAD;")

    def move():
        for host in pool.hosts:
            (host.home / "state").rename(host.home / "new")

    pool.restart(UsedBy.BOTH, move)
    assert not pool.reload(pool.leader)["variables"]
    pool.copy()


@case("restart", "HAD_MEMBER HAD_SCHEDULER")
def both_daemons(pool):
    """Only the reload's answers are checked, because HAD_SCHEDULER needs a real scheduler."""
    pool.change(HAD_MEMBER=lambda host: host.name)
    pool.propose(HAD_SCHEDULER="htcondor")
    pool.undo("HAD_SCHEDULER")


@case("restart", "NEGOTIATOR_START NEGOTIATOR_STOP NEGOTIATOR_STATUS NEGOTIATOR_STATUS_INTERVAL")
@case("restart", "NEGOTIATOR_STATUS_TIMEOUT NEGOTIATOR_KILL NEGOTIATOR_KILL_TIMEOUT")
def other_manager(pool):
    """The interval and the two timeouts are checked only in the reload's answer."""
    flag = f'{pool.home}/running-"$1"'
    commands = {
        "START": f"touch {flag}",
        "STOP": "",
        "STATUS": f"test -e {flag} || exit 3",
        "KILL": f"rm -f {flag}",
    }
    programs = {f"NEGOTIATOR_{name}": pool.program(name, text) for name, text in commands.items()}
    pool.write(NEGOTIATOR="", NEGOTIATOR_ARGS="", NEGOTIATOR_STOP_TIMEOUT=1)
    pool.propose(
        **{name: lambda host, p=path: f"{p} {host.number}" for name, path in programs.items()},
        NEGOTIATOR_STATUS_INTERVAL=1,
        NEGOTIATOR_STATUS_TIMEOUT=9,
        NEGOTIATOR_KILL_TIMEOUT=1,
    )
    pool.replicas.stop_hads()
    assert not any(map(pool.runs, commands))
    pool.lab.start()
    pool.wait_for_effect(lambda: pool.runs("START"))
    pool.wait_for_effect(lambda: pool.hosts[0].cli("restart") and all(map(pool.runs, commands)))


@case("restart", "NEGOTIATOR_UNIT")
def unit(pool):
    """Only the reload's answer is checked."""
    needs.CGROUP.require()
    pool.propose(NEGOTIATOR_UNIT=fence.cgroup_path("never-made"))


# --- All stopped ---


@case("stopped", "HAD_TLS_CERT HAD_TLS_KEY HAD_TLS_CA HAD_ALLOW_INSECURE")
def tls(pool):
    """HAD_ALLOW_INSECURE is checked only in the reload's answer."""

    def files(days):
        home = pool.home / f"tls{days}"
        home.mkdir()
        made = {host: certify(home, f"IP:{host.address}", days) for host in pool.hosts}
        return {
            "HAD_TLS_CERT": lambda host: made[host].cert,
            "HAD_TLS_KEY": lambda host: made[host].key,
            "HAD_TLS_CA": lambda host: made[host].ca,
        }

    pool.write(**files(40), REPLICATION_HTTP_ADDRESS=f":{REPLICATION_HTTP}")
    pool.reload(pool.leader, code=1)
    pool.restart(UsedBy.BOTH)
    ends = "hadelect_certificate_expiry_timestamp_seconds"
    before = pool.leader.metric(ends)
    pool.change(**files(80))
    assert replication_metric(pool.leader, ends) == pool.leader.metric(ends) > before
    pool.change(HAD_ALLOW_INSECURE="false")


@case("stopped", "HAD_ARBITRATION HAD_LOCK_FILE")
def lock(pool):
    pool.write(HAD_LOCK_FILE=pool.home / "old")
    pool.change(HAD_ARBITRATION="lock")
    pool.propose(HAD_LOCK_FILE=pool.home / "new")
    pool.restart(UsedBy.HAD, lambda: (pool.home / "old.d").rename(pool.home / "new.d"))
    assert not pool.reload(pool.leader)["variables"]


@case("stopped", "HAD_POOL HAD_CONTROLLEE")
def names(pool):
    pool.write(OTHER=sys.executable, OTHER_ARGS=arguments(pool, "plain"))
    pool.change(HAD_POOL="renamed", HAD_CONTROLLEE="OTHER")
    wait_for_status_text(pool.leader, "pool renamed", "OTHER running")
    pool.copy()


@case("stopped", "STATE_FILE")
def state_file(pool):
    """The reload, the check and the refused start name the same steps, and these steps work."""
    leader, steps = pool.leader, "Moving the state to another directory"
    pool.propose(STATE_FILE=at_home("spool/moved"))
    assert steps in run_hadelect(leader, "reload", code=1)
    assert steps in run_hadelect(leader, "check", "config", code=2)
    pool.replicas.stop_all()
    assert steps in run_hadelect(leader, "replication", code=78)
    for host in pool.hosts:
        pool.replicas.state(host).rename(host.home / "spool/moved")
        (host.home / "state/replication").rename(host.home / "state/replication.old")
        (host.home / "state/replication.note").unlink(missing_ok=True)
    assert steps not in leader.cli("check", "config").stdout
    pool.replicas.start(leader)
    pool.wait_for_effect(lambda: not leader.cli("state", "adopt", "--reason", "moved").returncode)
    pool.replicas.start(*pool.lab.peers(leader))
    pool.lab.start()
    accept = ("state", "accept", "--accept-loss", "--reason", "moved")
    pool.wait_for_effect(lambda: pool.lab.controllees() or not leader.cli(*accept).returncode)
    (pool.leader.home / "spool/moved/late").touch()
    pool.wait_for_effect((pool.standby.home / "spool/moved/late").exists)
