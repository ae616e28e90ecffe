"""A Slurm cluster with one controller goes to hadelect and back, with the commands in any order.

One job runs through all of it, and others wait. Two slurmctld never run at once.
"""

import json
import re

import pytest

from tests.real import manual
from tests.real.machines import Site, on_all
from tests.real.manual import all_ok
from tests.real.slurm import NAMES, ONE_CONTROLLER, Cluster
from tests.real.slurm_faults import INIT
from tests.real.watch import LOOK_SECONDS, repeated

FILES = "find /etc /var/lib/hadelect -xdev -printf '%p %T@\\n' 2>/dev/null | sort"


@pytest.fixture(scope="module")
def cluster(root, package, tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("activate"), root, NAMES)
    cluster = Cluster(site)
    with site.running():
        cluster.start(ONE_CONTROLLER, controllers=1)
        manual.install(site.machines, package)
        cluster.submit(10)
        cluster.login.sh("sbatch -J long -o /dev/null --wrap 'echo >> /shared/long; sleep 9999'")
        cluster.login.wait_for("test -e /shared/long")
        manual.init(cluster.heads[0], {"cm2": cluster.heads[1], "login": cluster.login}, INIT)
        with repeated(cluster.controllers.look, LOOK_SECONDS * 5):
            yield cluster


@pytest.fixture(autouse=True)
def _jobs_stay(cluster):
    before = cluster.queue()
    yield
    cluster.controllers.never_two()
    cluster.answers()
    assert before.items() <= cluster.queue().items()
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


def test_the_cut_over_comes_too_early(cluster):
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


def test_the_others_wait_and_start_nothing(cluster):
    """Together they have a majority, and an empty state."""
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
    cluster.answers()
    cluster.submit(3)  # The next cut-over must take these, and not the copy of the first one.


def test_the_cut_over(cluster):
    (first, second), login = cluster.heads, cluster.login
    print(first.sh("hadelect activate --dry-run"))
    printed = first.sh("hadelect activate")
    print(printed)
    cluster.answers()  # The node's old slurm.conf works while the old controller leads.
    tell_the_node(cluster, printed)
    all_ok(first)
    for machine in cluster.machines:
        assert not json.loads(machine.sh("hadelect activate --format json"))["changed"]
    login.sh("hadelect drill --yes; hadelect handover")
    assert cluster.controllers.leader() is second


def test_the_way_back_begins_on_the_leader(cluster):
    (first, second), login = cluster.heads, cluster.login
    for machine in (first, login):
        assert "belongs to cm2:51450" in machine.sh("hadelect deactivate", code=1)
    cluster.submit(3)
    paste([second], second.sh("hadelect deactivate", code=1))
    printed = second.sh("hadelect deactivate")
    print(printed)
    tell_the_node(cluster, printed)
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
    tell_the_node(cluster, second.sh("hadelect activate --here"))
    all_ok(second)
    second.sh("hadelect handover")
    assert cluster.queue() == before


def test_a_head_node_that_has_missed_the_way_back_does_not_lead(cluster):
    """The witness still runs, and would give it a majority."""
    (first, second), login = cluster.heads, cluster.login
    all_ok(first)
    second.power_off()
    assert "--lost cm2:51450" in first.sh("hadelect deactivate", code=1)
    paste([first], first.sh("hadelect deactivate --lost cm2", code=1))
    tell_the_node(cluster, first.sh("hadelect deactivate --lost cm2"))
    second.boot()
    second.wait_for("hadelect explain | grep 'is deactivated'")
    second.sh("hadelect deactivate")
    login.sh("hadelect deactivate")
    assert cluster.controllers.running() == [first]
