"""A Slurm cluster with one controller goes to hadelect and back, with the commands in any order.

Slurm is under a prefix, with hand-written units. One job runs through all of it, and 10,000 wait.
Two slurmctld never run at once.
"""

import json
import re

import pytest

from tests.real import manual, slurm_prefix
from tests.real.machines import Site, on_all
from tests.real.manual import wait_for_status_ok
from tests.real.slurm import INIT, NAMES, ONE_CONTROLLER, STATE, SlurmCluster
from tests.real.watch import LOOK_SECONDS, repeated

FILES = "find /etc /var/lib/hadelect -xdev -printf '%p %T@\\n' 2>/dev/null | sort"
LOCAL, PACKAGED = "/etc/systemd/system", "/usr/lib/systemd/system"
SLEEPS = "[Service]\nExecStart=/bin/sleep infinity\n[Install]\nWantedBy=multi-user.target\n"
AROUND = {
    f"{LOCAL}/portal.service": f"[Unit]\nRequires=munge.service \\\n slurmctld.service\n{SLEEPS}",
    f"{PACKAGED}/rest.service": f"[Unit]\nPartOf=slurmctld.service\n{SLEEPS}",
    f"{LOCAL}/export@.service": f"[Unit]\nBindsTo=slurmctld.service\n{SLEEPS}",
    f"{LOCAL}/report.service": SLEEPS,  # This unit is not enabled, so systemd does not load it.
    f"{LOCAL}/report.service.d/needs.conf": "[Unit]\nRequisite=slurmctld.service\n",
    f"{LOCAL}/linked.service": SLEEPS,
    f"{LOCAL}/accounting.service": SLEEPS,
    "/etc/site-secrets": "SITE_TOKEN=secret\n",
    f"{LOCAL}/slurmctld.service.d/site.conf": """
[Unit]
Requires=accounting.service
[Service]
Environment=SITE_CLOUD=west "SITE_NAME=it's $HOME"
EnvironmentFile=/etc/site-secrets
LimitSTACK=16M
ProtectHome=yes
""",
}
DEPENDENTS = "portal rest export@a linked"
PIDS = f"systemctl show -P MainPID {DEPENDENTS}"


# SIGTERM acts like Ctrl-C. It comes when the scheduler is being stopped.
INTERRUPTED_DEACTIVATE = """
hadelect deactivate > /tmp/said 2>&1 &
until grep -q 'disable --now' /tmp/said; do kill -0 $!; sleep 0.05; done
kill $!; wait $!; cat /tmp/said
"""


@pytest.fixture(scope="module")
def cluster(root, package, tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("activate"), root, NAMES)
    cluster = SlurmCluster(site)
    with site.running():
        slurm_prefix.install(cluster.heads)
        cluster.start(ONE_CONTROLLER, controllers=1)
        manual.install(site.machines, package)
        for path, text in AROUND.items():
            cluster.heads[0].write(path, text)
        cluster.heads[0].sh(
            "systemctl add-requires linked.service slurmctld; systemctl restart slurmctld;"
            f" systemctl enable --now {DEPENDENTS}"
        )
        cluster.fill(10_000)
        cluster.submit(10)
        cluster.login.sh("sbatch -J long -o /dev/null --wrap 'echo >> /shared/long; sleep 9999'")
        cluster.login.wait_for("test -e /shared/long")
        manual.init(cluster.heads[0], {"cm2": cluster.heads[1], "login": cluster.login}, INIT)
        with repeated(cluster.controllers.look, LOOK_SECONDS * 5):
            yield cluster


@pytest.fixture(autouse=True)
def _assert_jobs_stay(cluster):
    before = cluster.queue()
    yield
    cluster.controllers.assert_no_overlap()
    cluster.wait_for_answer()
    assert before.items() <= cluster.queue().items()
    cluster.assert_filled_jobs_wait()
    assert "long" in cluster.login.sh("squeue -h -t running")
    assert cluster.login.sh("cat /shared/long") == "\n"


def paste(machines, printed):
    """Put the printed lines into slurm.conf, in place of those with the same names."""
    lines = re.findall(r" {4}(\w+=\S+)$", printed, re.MULTILINE)
    assert lines, printed
    for machine in machines:
        names = "|".join(line.partition("=")[0] for line in lines)
        kept = machine.sh(f"grep -Ev '^({names})=' /etc/slurm/slurm.conf")
        machine.write("/etc/slurm/slurm.conf", "\n".join([*lines, kept]))
    on_all(machines, "sync")


def tell_the_node(cluster, printed):
    paste([cluster.login], printed)
    cluster.login.sh("systemctl restart slurmd")


def commands_in(printed):
    return re.findall("^ {7}(.*)", printed, re.MULTILINE)


def type_steps(machine, command):
    """Run a command that must refuse, type the steps that it advises, and return its output."""
    printed = machine.sh(command, code=1)
    print(printed)
    machine.sh("\n".join(commands_in(printed)))
    return printed


def begin_sessions(cluster):
    """Return the ids of the jobs of one srun and one salloc."""
    work = "sh -c 'until [ -e /shared/end ]; do sleep 1; done'"
    cluster.login.sh("rm -f /shared/end")
    for program in ("srun", "salloc"):
        cluster.login.sh(f"systemd-run --quiet {program} -J session {work}")
    cluster.login.wait_for("squeue -h -n session -t running | wc -l | grep -x 2")
    return cluster.login.sh("squeue -h -n session -o %i").split()


def end_sessions(cluster):
    cluster.login.sh("touch /shared/end")
    cluster.login.wait_for("squeue -h -n session > /root/left && ! grep . /root/left")


def test_the_units_around_the_scheduler_are_named_before_anything_stops(cluster):
    first = cluster.heads[0]
    before, pids = first.sh(FILES), (first.pids_of("slurmctld"), first.sh(PIDS))
    by_init = first.sh(INIT)
    for printed in (
        by_init,
        *(first.sh(f"hadelect activate {how}", 1) for how in ("", "--dry-run")),
    ):
        for name in (*DEPENDENTS.split(), "report", "site.conf", "ProtectHome"):
            assert name in printed
        assert "=secret" not in printed
    assert first.sh(FILES) == before
    assert "\n".join(commands_in(type_steps(first, "hadelect activate"))) in "\n".join(
        commands_in(by_init)
    )
    assert ".service" not in first.sh(f"{INIT}; ! hadelect activate")
    assert (first.pids_of("slurmctld"), first.sh(PIDS)) == pids
    assert first.sh("systemctl show -P ProtectHome hadelect-had") == "no\n"
    assert "munge.service" in first.sh("systemctl show -P Requires portal")


def test_a_unit_may_want_the_schedulers_unit(cluster):
    """The reboot of this machine in a later story must not start a second slurmctld."""
    second = cluster.heads[1]
    second.write(f"{LOCAL}/portal.service", f"[Unit]\nWants=slurmctld.service\n{SLEEPS}")
    second.sh("systemctl enable portal")
    printed = second.sh("hadelect activate", code=1)
    assert "portal" not in printed
    assert "decide about" not in printed, "Slurm's own unit needs no decision"
    assert "/opt/slurm/2" not in second.sh("cat /etc/hadelect/hadelect.conf")
    second.sh("\n".join(re.findall("^ {4}([a-z].*)", printed, re.MULTILINE)))


def test_the_cut_over_is_refused_while_the_other_members_do_not_answer(cluster):
    first, pids = cluster.heads[0], cluster.heads[0].pids_of("slurmctld")
    paste(cluster.heads, first.sh("hadelect activate", code=1))
    printed = first.sh("hadelect activate", code=1)
    assert "cm2:51450 does not answer" in printed
    assert "login:51450 does not answer" in printed
    first.sh("echo MesageTimeout=30 >> /etc/slurm/slurm.conf")
    assert "key: MesageTimeout" in first.sh("hadelect activate --lost cm2", code=1)
    first.sh("sed -i /Mesage/d /etc/slurm/slurm.conf")
    assert "no majority" in first.sh("hadelect activate --lost cm2 --lost login", code=1)
    assert first.pids_of("slurmctld") == pids


def test_members_that_are_activated_first_start_no_scheduler(cluster):
    """These members have a majority, but their state is empty."""
    (first, second), login = cluster.heads, cluster.login
    for machine in (second, login):
        before = machine.sh(FILES)
        assert "would run: systemctl enable" in machine.sh("hadelect activate --dry-run")
        assert machine.sh(FILES) == before
        print(machine.sh("hadelect activate"))
    second.reboot()
    login.wait_for("hadelect status | grep 'cm2:51450 is not fit: it waits for the cut-over'")
    second.wait_for("! hadelect status | grep 'no vote'")
    print(login.sh("sleep 8; hadelect status", code=2))
    assert "cannot begin here" in second.sh("hadelect activate --here", code=1)
    assert "is not lost" in first.sh("hadelect activate --lost cm2", code=1)
    assert cluster.controllers.running() == [first]


def test_a_cut_over_that_fails_puts_the_old_scheduler_back(cluster):
    first = cluster.heads[0]
    first.write("/etc/hadelect/config.d/veto.conf", "HAD_PRE_START = /bin/false\n")
    printed = first.sh("hadelect activate --wait 40", code=1)
    print(printed)
    assert "the old scheduler runs again" in printed
    first.sh("rm /etc/hadelect/config.d/veto.conf; systemctl is-enabled slurmctld")
    first.sh("systemctl is-active slurmctld; ! systemctl is-enabled hadelect-had")
    cluster.wait_for_answer()
    cluster.submit(3)  # The next cut-over must copy these jobs, and not reuse the earlier copy.


def test_the_cut_over_warns_of_sessions_and_keeps_the_old_units_settings(cluster):
    (first, second), login = cluster.heads, cluster.login
    jobs, pids = begin_sessions(cluster), first.sh(PIDS)
    for command in (INIT, "hadelect activate --dry-run", "hadelect activate"):
        printed = first.sh(command)
        print(printed)
        assert set(re.findall(r"job (\d+) \(srun or salloc of root on login", printed)) == {*jobs}
    assert printed.index("warning: users' sessions") < printed.index("+ systemctl stop")
    assert first.sh(PIDS) == pids
    variables = first.sh("tr '\\0' '\\n' < /proc/$(pgrep -ox slurmctld)/environ").splitlines()
    assert {"SITE_CLOUD=west", "SITE_NAME=it's $HOME", "SITE_TOKEN=secret"} <= {*variables}
    first.sh("grep 'stack size *16777216' /proc/$(pgrep -ox slurmctld)/limits")
    cluster.wait_for_answer()  # The node's old slurm.conf works while the old controller leads.
    tell_the_node(cluster, printed)
    wait_for_status_ok(first)
    for machine in cluster.machines:
        assert not json.loads(machine.sh("hadelect activate --format json 2>/dev/null"))["changed"]
    assert "salloc -J session" in login.sh(
        manual.command_starting_with(commands_in(printed), "ps ")
    )
    end_sessions(cluster)
    login.sh("hadelect drill --yes; hadelect handover")
    assert cluster.controllers.leader() is second


def test_a_restart_from_habit_is_refused_on_every_member(cluster):
    leader = cluster.controllers.leader()
    pids = leader.pids_of("slurmctld")
    for machine in cluster.machines:
        assert "refused" in machine.sh("! systemctl restart slurmctld")
        assert "hadelect restart" in machine.sh("systemctl status slurmctld", code=3)
    assert (cluster.controllers.running(), leader.pids_of("slurmctld")) == ([leader], pids)


def test_the_units_around_the_scheduler_start_after_a_reboot(cluster):
    first = cluster.heads[0]
    first.reboot()
    first.sh("systemctl start report")
    for unit in (*DEPENDENTS.split(), "report", "accounting"):
        first.wait_for(f"systemctl is-active {unit}")
    wait_for_status_ok(first)
    assert "warning" not in first.sh("hadelect activate")


def test_deactivate_begins_on_the_leader_and_restores_slurms_own_unit(cluster):
    (first, second), login = cluster.heads, cluster.login
    for machine in (first, login):
        assert "cm2:51450 is the leader" in machine.sh("hadelect deactivate", code=1)
    cluster.submit(3)
    second.write(f"{LOCAL}/portal.service.d/had.conf", "[Unit]\nRequires=hadelect-had.service\n")
    second.sh("systemctl daemon-reload")
    assert "portal.service" in type_steps(second, "hadelect deactivate")
    jobs, refusal = begin_sessions(cluster), second.sh("hadelect deactivate", code=1)
    assert all(f"job {job} (" in refusal for job in jobs)
    paste([second], refusal)
    printed = second.sh(INTERRUPTED_DEACTIVATE)
    print(printed)
    second.sh(manual.command_starting_with(commands_in(printed), "ip address add"))
    tell_the_node(cluster, printed)
    end_sessions(cluster)
    second.sh(manual.command_starting_with(commands_in(printed), "ip address del"))
    second.sh("systemctl is-active portal")
    second.sh("systemctl is-active slurmctld")
    first.reboot()
    login.wait_for("hadelect status | grep 'cm1:51450 is not fit: it is deactivated'")
    print(login.sh("hadelect status", code=2))
    for machine in cluster.machines:
        print(machine.sh("hadelect deactivate; ! pgrep -f 'hadelect[.](supervisor|replication)'"))
    assert cluster.controllers.running() == [second]


def test_a_second_cut_over_takes_the_newer_state(cluster):
    (first, second), login = cluster.heads, cluster.login
    cluster.submit(3)
    before = cluster.queue()
    on_all([first, login], "hadelect activate")
    paste([second], second.sh("hadelect activate", code=1))
    assert "several machines have a state" in second.sh("hadelect activate", code=1)
    begin_sessions(cluster)
    with_primary = "hadelect activate --here --set HAD_USE_PRIMARY=true"
    assert "moves to cm1:51450 after the cut-over" in second.sh(with_primary, code=1)
    end_sessions(cluster)
    tell_the_node(cluster, second.sh("hadelect activate --here"))
    wait_for_status_ok(second)
    second.sh("hadelect handover")
    assert cluster.queue() == before


def test_without_a_leader_deactivate_does_not_start_on_a_standbys_changed_files(cluster):
    first, second = cluster.heads
    wait_for_status_ok(first)
    first.sh("hadelect drain cm2 && hadelect drain cm1 --force")
    second.sh(f"cp -p {STATE}/job_state /root && echo mistake > {STATE}/job_state")
    second.wait_for("hadelect deactivate --dry-run 2>&1 | grep 'run this command on cm1'")
    assert "run this command on cm1" in second.sh("hadelect deactivate", code=1)
    assert not cluster.controllers.running()
    second.sh(f"cp -p /root/job_state {STATE}")
    first.sh("hadelect undrain cm1")
    assert cluster.controllers.leader() is first
    first.sh("hadelect undrain cm2")


def test_a_head_node_that_has_missed_the_way_back_does_not_lead(cluster):
    """cm2 is off during `deactivate`. The witness still runs, and could give cm2 a majority."""
    (first, second), login = cluster.heads, cluster.login
    wait_for_status_ok(first)
    second.power_off()
    assert "--lost cm2:51450" in first.sh("hadelect deactivate", code=1)
    paste([first], first.sh("hadelect deactivate --lost cm2", code=1))
    tell_the_node(cluster, first.sh("hadelect deactivate --lost cm2"))
    second.boot()
    second.wait_for("hadelect explain | grep 'is deactivated'")
    second.sh("hadelect deactivate")
    login.sh("hadelect deactivate")
    assert cluster.controllers.running() == [first]
