"""Slurm under systemd, judged by answered `sbatch` calls and by the jobs that are left."""

import contextlib
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.real import manual
from tests.real.judge import Judge, assert_jobs_survive
from tests.real.machines import Machine, Site, on_all, power_cut
from tests.real.manual import DEPLOY, wait_for_status_ok
from tests.real.packages import CHECKOUT
from tests.real.slurm import INIT, NAMES, OLD_CONF, SAVE_SECONDS, SHARED_STATE, STATE, SlurmCluster

PROBE = f"{DEPLOY}/slurm/slurmctld-answers /tmp/answered"
PLUGINS = "/usr/lib/*/slurm-wlm"


def documented(command: str) -> str:
    return manual.documented("slurm.md", command)


@pytest.fixture(scope="module")
def cluster(
    root: Path, package: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[SlurmCluster]:
    site = Site(tmp_path_factory.mktemp("slurm"), root, NAMES)
    cluster = SlurmCluster(site)
    with site.running():
        cluster.start()
        manual.install(site.machines, package)
        yield cluster


def test_the_queue_survives_the_change_from_a_shared_state(cluster: SlurmCluster) -> None:
    """The state is copied only to cm2, although cm1 has the higher priority."""
    heads, login = cluster.heads, cluster.login
    cluster.fill()
    cluster.submit(30)
    login.sh("sbatch -J long -o /dev/null --wrap 'sleep 9999'")
    login.wait_for("squeue -h -t running | grep long")
    before = cluster.queue()
    on_all(heads, documented(f"install -d -o slurm -g slurm -m 700 {STATE}"))
    on_all(heads[::-1], documented("systemctl stop slurmctld"))
    heads[1].sh(documented(f"rsync -a --delete {SHARED_STATE}/ {STATE}/"))
    on_all(cluster.machines, f"sed 's/,cm3(/(/' {DEPLOY}/slurm/slurm.conf > /etc/slurm/slurm.conf")
    login.sh("systemctl restart slurmd")
    manual.init(heads[0], {"cm2": heads[1], "login": login}, documented(INIT))
    manual.activate([heads[1], heads[0], login])
    cluster.wait_for_answer()
    assert cluster.queue() == before
    cluster.assert_filled_jobs_wait()
    assert "long" in login.sh("squeue -h -t running")
    cluster.assert_job_can_run("job7")
    wait_for_status_ok(heads[0])
    assert "warning" not in login.sh("hadelect status")


def test_a_state_file_that_is_not_slurms_is_refused(cluster: SlurmCluster) -> None:
    printed = cluster.heads[0].sh("hadelect check config --set STATE_FILE=/var/lib/other", code=2)
    assert "StateSaveLocation" in printed


@contextlib.contextmanager
def judged_story(
    cluster: SlurmCluster, name: str, *, may_lose_seconds: float
) -> Iterator[tuple[Machine, Judge]]:
    """Yield the leader, and the judge that submits jobs meanwhile."""
    with assert_jobs_survive(cluster, name, may_lose_seconds=may_lose_seconds) as judge:
        yield cluster.controllers.leader(), judge
        judge.wait_until_served()
        for head in [head for head in cluster.heads if not head.init]:
            head.boot()


@pytest.fixture
def harmless(cluster: SlurmCluster, request: pytest.FixtureRequest) -> Iterator[None]:
    """The judge watches the whole story, and no job may be lost."""
    with assert_jobs_survive(cluster, request.node.name):
        yield


def test_a_drill_returns_to_the_leader_and_fails_no_sbatch(cluster: SlurmCluster) -> None:
    with judged_story(cluster, "drill", may_lose_seconds=0) as (leader, judge):
        print(cluster.login.sh("hadelect drill --yes"))
        assert cluster.controllers.leader() is leader
    assert not judge.errors


@pytest.mark.parametrize(
    ("fault", "repair"),
    [
        ("mv /usr/sbin/slurmctld /root/", "mv /root/slurmctld /usr/sbin/"),
        ("echo NoSuchOption=1 >> /etc/slurm/pool.conf", "sed -i '$d' /etc/slurm/pool.conf"),
        ("chown root: /var/lib/slurm; chmod 700 /var/lib/slurm", "chmod 755 /var/lib/slurm"),
        (f"mv {PLUGINS}/sched_backfill.so /root/", f"mv /root/sched_backfill.so {PLUGINS}/"),
    ],
    ids=["missing program", "broken configuration", "unreadable state", "missing plugin"],
)
def test_the_drill_finds_a_broken_standby(cluster: SlurmCluster, fault: str, repair: str) -> None:
    """Break the standby while the drill asks "Begin?", because a known fault prevents a drill."""
    (standby,) = cluster.controllers.standbys()
    answer = "timeout 120 sh -c 'until rm /root/go 2>/dev/null; do sleep 0.1; done; echo y'"
    drill = f"{answer} | script -qec 'hadelect drill >/root/drill 2>&1' /dev/null"
    with (
        judged_story(cluster, fault, may_lose_seconds=0) as (leader, _),
        ThreadPoolExecutor() as beside,
    ):
        ended = beside.submit(leader.try_sh, drill)
        leader.wait_for("grep -F 'Begin?' /root/drill")
        standby.sh(fault)
        leader.sh("touch /root/go")
        code, printed = ended.result().returncode, leader.sh("cat /root/drill; rm /root/drill")
        assert code == 2, printed
        print(printed)
        assert f"{standby}:51450 has failed" in printed
        assert cluster.controllers.leader() is leader
        standby.sh(f"{repair}; {re.findall('`(hadelect retry [^`]*)`', printed)[0]}")


@pytest.mark.usefixtures("harmless")
def test_certificates_are_renewed_without_a_move(cluster: SlurmCluster) -> None:
    """A standby is restarted, so that it must connect with its new certificate."""
    first, leader = cluster.heads[0], cluster.controllers.leader()
    pid = leader.sh("pgrep -ox slurmctld")
    first.sh("hadelect certs renew; mv /etc/hadelect/carry/* /shared/")
    for machine in cluster.machines[1:]:
        machine.sh(f"hadelect certs install /shared/{machine}.json")
    cluster.controllers.standbys()[0].sh(manual.restart())
    wait_for_status_ok(leader)
    assert leader.sh("pgrep -ox slurmctld") == pid


def test_a_handover_loses_no_job_and_fails_no_sbatch(cluster: SlurmCluster) -> None:
    with judged_story(cluster, "five handovers", may_lose_seconds=0) as (_, judge):
        for _ in range(5):
            leader = cluster.controllers.leader()
            leader.sh(documented("hadelect handover"))
            judge.wait_for_jobs()
            assert cluster.controllers.leader() is not leader
    assert not judge.errors


@pytest.mark.parametrize("command", ["hadelect restart", "systemctl restart hadelect-had"])
def test_a_planned_restart_fails_no_sbatch(cluster: SlurmCluster, command: str) -> None:
    with judged_story(cluster, f"three times {command}", may_lose_seconds=0) as (_, judge):
        for _ in range(3):
            cluster.controllers.leader().sh(command)
            judge.wait_for_jobs()
            wait_for_status_ok(cluster.heads[0])
    assert not judge.errors


def test_a_crashed_slurmctld_restarts_in_place_with_a_warning(cluster: SlurmCluster) -> None:
    with judged_story(cluster, "crash", may_lose_seconds=SAVE_SECONDS) as (leader, _):
        leader.sh("pkill -9 -x slurmctld")
    for _ in range(10):
        leader.sh("hadelect retry; pkill -9 -x slurmctld", code=None)
        cluster.wait_for_answer()
        assert cluster.controllers.leader() is leader
    warnings = leader.sh("journalctl -u hadelect-had -p warning -o cat")
    assert warnings.count("signal 9") == 11, warnings
    assert not re.search(r"^\d{4}-", warnings, re.MULTILINE)
    leader.sh("hadelect retry", code=None)


def test_slurmctld_has_the_limits_of_its_own_unit(cluster: SlurmCluster) -> None:
    leader = cluster.controllers.leader()
    unit = leader.sh("grep -E '^(Limit|TasksMax)' /usr/lib/systemd/system/slurmctld.service")
    assert set(unit.split()) <= set(leader.sh("systemctl cat hadelect-had").split())
    assert leader.open_files_limit("slurmctld") == min(65536, int(leader.sh("ulimit -Hn")))


def test_a_power_cut_of_the_leader_loses_only_the_last_jobs(cluster: SlurmCluster) -> None:
    with judged_story(cluster, "power off", may_lose_seconds=SAVE_SECONDS + 5) as (leader, _):
        leader.power_off()


def test_a_power_cut_of_both_head_nodes_leaves_no_empty_job_script(cluster: SlurmCluster) -> None:
    """The power cut empties the scripts that the leader had not synced."""
    with judged_story(cluster, "power cut of both", may_lose_seconds=SAVE_SECONDS + 5):
        power_cut(cluster.heads)
        for head in cluster.heads:
            head.boot()
    assert not on_all(cluster.heads, f"find {STATE} -name script -empty")[0]


@pytest.mark.parametrize(
    ("mistake", "repair"),
    [
        ("echo NoSuchOption=1 >> pool.conf", "sed -i '$d' pool.conf"),
        ("echo SlurmctldPort=7000 >> pool.conf", "sed -i '$d' pool.conf"),
        ("systemctl stop munge", "systemctl start munge"),
    ],
    ids=["unknown option", "other port", "no munge"],
)
@pytest.mark.usefixtures("harmless")
def test_the_probe_does_not_blame_slurmctld_for_a_broken_client(
    cluster: SlurmCluster, mistake: str, repair: str
) -> None:
    leader = cluster.controllers.leader()
    assert leader.try_sh(PROBE).returncode == 0
    leader.sh(f"cd /etc/slurm; {mistake}")
    assert "cannot be asked" in leader.sh(PROBE, code=3)
    leader.sh(f"cd /etc/slurm; {repair}")
    leader.wait_for(PROBE)


@pytest.mark.usefixtures("harmless")
def test_a_mistake_in_slurm_conf_causes_no_restart(cluster: SlurmCluster) -> None:
    leader = cluster.controllers.leader()
    pids = leader.sh("pgrep -ox slurmctld")
    quick = "SLURMCTLD_CHECK_INTERVAL = 1\nSLURMCTLD_CHECK_FAILURES = 1\n"
    leader.write("/etc/hadelect/config.d/quick.conf", quick)
    leader.sh("hadelect reload; echo NoSuchOption=1 >> /etc/slurm/pool.conf")
    leader.wait_for("hadelect status | grep 'gave no result'")
    leader.sh("! scontrol reconfigure; sed -i '$d' /etc/slurm/pool.conf")
    leader.sh("rm /etc/hadelect/config.d/quick.conf; hadelect reload")
    wait_for_status_ok(leader)
    assert leader.sh("pgrep -ox slurmctld") == pids


@pytest.mark.usefixtures("harmless")
def test_the_monitors_mail_arrives(cluster: SlurmCluster) -> None:
    """Exim delivers the mail only after the monitor has ended."""
    login, (standby,) = cluster.login, cluster.controllers.standbys()
    login.sh("systemctl stop hadelect-had")
    standby.sh("systemctl stop hadelect-had")  # Without a majority, the scheduler stops.
    login.wait_for("systemctl start hadelect-monitor; grep -r '^Subject: ' /var/mail")
    on_all([login, standby], "systemctl start hadelect-had")
    cluster.wait_for_answer()
    wait_for_status_ok(standby)


@pytest.mark.usefixtures("harmless")
def test_the_probe_finds_a_hung_slurmctld(cluster: SlurmCluster) -> None:
    """PROBE is for pools without HAD_SCHEDULER. The pause prevents a restart of slurmctld."""
    leader = cluster.controllers.leader()
    pids = leader.pids_of("slurmctld")
    leader.sh(f"hadelect pause --reason trial; {PROBE}; pkill -STOP -x slurmctld")
    leader.sh(PROBE, code=1)
    leader.sh("pkill -CONT -x slurmctld")
    leader.wait_for(PROBE)
    leader.sh("hadelect resume")
    assert leader.pids_of("slurmctld") == pids
    wait_for_status_ok(leader)


@pytest.mark.timeout(2400, method="signal")  # `quiet.alone` waits for HTCondor's stories.
def test_a_handover_with_a_long_queue_loses_no_job(cluster: SlurmCluster, quiet) -> None:
    """The times are printed. The goal is 0.5 s."""
    for first in range(0, 10_000, 1000):
        sbatch = "sbatch -Q --hold -o /dev/null -J many{} --wrap true"
        cluster.login.sh(f"seq {first} {first + 999} | xargs -P 4 -I {{}} {sbatch}")
    before, gaps = cluster.queue(), []
    assert len(before) >= 10_000
    with quiet.alone():
        for _ in range(5):
            leader = cluster.controllers.leader()
            cluster.wait_for_idle_replication()
            with cluster.controllers.gap_of_move(gaps):
                leader.sh("hadelect handover --reason trial")
            cluster.wait_for_answer()
            assert cluster.queue() == before
    print(f"10,000 jobs: no slurmctld for {', '.join(f'{gap:.2f}' for gap in gaps)} s")


def test_the_queue_survives_the_way_back_to_a_shared_state(cluster: SlurmCluster) -> None:
    before, leader = cluster.queue(), cluster.controllers.leader()
    disable = "systemctl disable --now hadelect-had hadelect-replication"
    for machine in (*cluster.controllers.standbys(), leader):
        machine.sh(manual.documented("uninstall.md", disable))
    leader.sh(f"rsync -a --delete {STATE}/ {SHARED_STATE}/")
    for machine in cluster.machines:
        machine.write("/etc/slurm/slurm.conf", OLD_CONF)
    on_all(cluster.heads, f"{manual.free_unit()}; systemctl enable --now slurmctld")
    cluster.wait_for_answer()
    assert cluster.queue() == before


def test_the_steps_of_init_set_up_a_pool_on_a_shared_state(cluster: SlurmCluster) -> None:
    before, heads, login = cluster.queue(), cluster.heads, cluster.login
    printed = manual.init(
        heads[0], {"cm2": heads[1], "login": login}, f"{INIT} --state-is shared --force"
    )
    steps = printed[heads[0]]
    lines = list(dict.fromkeys(step for step in steps if re.fullmatch(r"\w+=\S+", step)))
    kept = [line for line in OLD_CONF.splitlines() if not line.startswith("SlurmctldHost=")]
    for machine in cluster.machines:
        machine.write("/etc/slurm/slurm.conf", "\n".join([*lines, *kept, ""]))
    assert "--standby" in heads[1].sh("hadelect activate", code=1)
    heads[1].sh(documented("hadelect activate --standby"))
    manual.activate([heads[0], login])
    login.sh("systemctl restart slurmd")
    cluster.wait_for_answer()
    wait_for_status_ok(login)
    with assert_jobs_survive(cluster, "drill with a shared state"):
        print(login.sh("hadelect drill --yes"))
    assert before.items() <= cluster.queue().items()


def test_the_package_has_man_pages_and_shell_completion(cluster: SlurmCluster) -> None:
    login = cluster.login
    assert "--accept-loss" in login.sh("man hadelect")
    assert "HAD_LEASE_DURATION" in login.sh("man 5 hadelect.conf")
    assert "_HADELECT_COMPLETE" in login.sh("cat /usr/share/bash-completion/completions/hadelect")
    asked = "COMP_WORDS='hadelect hand' COMP_CWORD=1 _HADELECT_COMPLETE=bash_complete hadelect"
    assert "handover" in login.sh(asked)
    assert not login.sh("dpkg --verify hadelect")


def test_purging_stops_the_member_and_keeps_saved_copies(cluster: SlurmCluster) -> None:
    witness, saved = cluster.login, "/var/lib/hadelect/replication/aside"
    witness.sh(f"systemctl is-active hadelect-had; mkdir -p {saved}/7.42; touch {saved}/7.42/queue")
    witness.sh("cp -aH /usr/lib/hadelect/current /opt/clone")  # For the next story.
    assert saved in witness.sh(manual.documented("uninstall.md", "apt-get purge hadelect") + " -y")
    assert witness.sh("find /var/lib/hadelect ! -type d").split() == [f"{saved}/7.42/queue"]
    witness.sh("! pgrep -f 'hadelect[.]supervisor' && test ! -e /usr/lib/hadelect")


def test_the_printed_steps_move_a_member_from_git_to_the_package(
    cluster: SlurmCluster, package: Path
) -> None:
    """The installation itself must start and restart nothing."""
    witness, runs = cluster.login, "pgrep -af 'hadelect[.]supervisor'"
    command = '#!/bin/sh\nexec /opt/clone/bin/python -P -m hadelect.cli.main "$@"\n'
    witness.write("/usr/local/bin/hadelect", command)
    unit = (CHECKOUT / "deploy/systemd/hadelect-had.service").read_text()
    witness.write("/etc/systemd/system/hadelect-had.service", unit)
    witness.sh("chmod +x /usr/local/bin/hadelect; systemctl enable --now hadelect-had")
    before = witness.sh(runs)
    (printed,) = manual.install([witness], package)
    assert witness.sh(runs) == before
    witness.sh("systemctl is-active hadelect-replication", code=3)
    witness.sh("\n".join(re.findall("^    (rm .*|systemctl .*)", printed, re.MULTILINE)))
    assert "/usr/lib/hadelect/builds/" in witness.sh(runs)
    witness.sh("systemctl is-enabled hadelect-had")
