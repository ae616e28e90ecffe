"""Two Slurm head nodes get a witness by the manual's steps. Then the pool shrinks again."""

import re

import pytest

from tests.real import firewall, manual
from tests.real.machines import Site, on_all
from tests.real.manual import printed_commands
from tests.real.reinstall import allow_ssh
from tests.real.slurm import (
    INIT,
    NAMES,
    ONE_CONTROLLER,
    SHARED_STATE,
    STATE,
    SlurmCluster,
    edit_slurm_conf,
)
from tests.real.watch import LOOK_SECONDS, repeated

CONF = "/etc/hadelect/hadelect.conf"
NO_ARBITER = manual.documented("install.md", "--set HAD_ARBITRATION=none")
NEW_MODE = rf"""
sed -Ei '/^HAD_(ARBITRATION|LOCK_FILE|FENCE_COMMAND)\b/d' {CONF}
echo 'HAD_ARBITRATION = majority' >>{CONF}
"""


def documented(command):
    return manual.documented("two-machines.md", command)


@pytest.fixture(scope="module", params=["none", "lock"])
def mode(request):
    return request.param


@pytest.fixture(scope="module")
def cluster(mode, root, package, tmp_path_factory):
    site = Site(tmp_path_factory.mktemp(mode), root, NAMES)
    cluster, is_shared = SlurmCluster(site), mode == "lock"
    first, second = cluster.heads
    with site.running(), repeated(cluster.controllers.look, LOOK_SECONDS * 5):
        cluster.start(ONE_CONTROLLER.replace(STATE, SHARED_STATE if is_shared else STATE), 1)
        allow_ssh(site.machines)
        cluster.fill()
        cluster.submit(3)
        firewall.allow(cluster.heads, firewall.documented_ports("slurm.md", "which is 6817"))
        firewall.allow_hadelect(cluster.heads, [])
        manual.install(cluster.heads, package)
        init = INIT.replace("--witness login", "--state-is shared" if is_shared else NO_ARBITER)
        edit_slurm_conf(site.machines, manual.init(first, {"cm2": second}, init)[first])
        manual.activate(cluster.heads)
        cluster.login.sh("systemctl restart slurmd")
        manual.wait_for_status_ok(first)
        cluster.assert_filled_jobs_wait()
        first.sh(f"grep -x 'HAD_ARBITRATION = {mode}' {CONF}")
        yield cluster


def write_lines(machines, printed):
    print(printed)
    for line, name in re.findall(r"^  ((\w+) =.*)", printed, re.MULTILINE):
        on_all(machines, f"sed -i '/^{name} *=/d' {CONF}; echo '{line}' >>{CONF}")
    on_all(machines, "hadelect reload; sync")


def test_the_pool_survives_a_power_cut_after_a_witness_is_added(cluster, mode, package):
    first, second, login = cluster.machines
    before = cluster.queue()
    lock = first.sh(f"sed -n 's/^HAD_LOCK_FILE = //p' {CONF}").strip()
    manual.install([login], package)
    assert "cm1" in first.sh(documented("hadelect leader"))
    for head in (second, first):
        head.sh(documented("systemctl stop hadelect-had"))
    on_all(cluster.heads, documented(NEW_MODE))
    if mode == "lock":
        on_all(cluster.heads, documented(f"echo 'HAD_STATE_MOUNTS = /shared' >>{CONF}"))
    for head in (first, second):
        head.sh(documented("systemctl start hadelect-had"))
    first.sh(documented("hadelect leader --wait 60"))
    if mode == "lock":
        first.sh(documented("rm -r /shared/hadelect.lock.d").replace("/shared/hadelect.lock", lock))
    print(status := first.sh("hadelect status", code=1))
    assert "add a witness [needs_both_members]" in status
    cluster.wait_for_answer()
    pids = on_all(cluster.heads, "pgrep -ox slurmctld || true")

    carry = printed_commands(first.sh(documented("hadelect certs issue login --witness")))
    steps = printed_commands(first.sh("; ".join(carry)))
    login.sh(manual.command_starting_with(steps, "hadelect activate"))
    write_lines(cluster.heads, first.sh(documented("hadelect member add login:51450 --witness")))
    manual.wait_for_status_ok(first)
    for machine in cluster.machines:
        machine.wait_for("hadelect check pool")
    assert on_all(cluster.heads, "pgrep -ox slurmctld || true") == pids
    assert "no loss" in first.sh("hadelect lost")

    cluster.controllers.leader().power_off()
    cluster.wait_for_answer()
    assert cluster.queue() == before
    cluster.controllers.assert_no_overlap()


def test_the_dead_head_node_and_then_the_witness_are_removed(cluster):
    leader, (dead,) = cluster.controllers.leader(), cluster.controllers.standbys()
    pids, before = leader.pids_of("slurmctld"), cluster.queue()
    printed = leader.sh(f"hadelect member remove {dead}:51450")
    assert "warning: after this change, the scheduler stops if either" in printed
    write_lines([leader, cluster.login], printed)
    assert "remove the witness [needs_both_members]" in leader.sh("hadelect status", code=1)

    printed = leader.sh("hadelect member remove login:51450")
    cluster.login.sh(manual.documented("members.md", "systemctl disable --now hadelect-had"))
    write_lines([leader], printed)
    manual.wait_for_status_ok(leader)
    assert leader.pids_of("slurmctld") == pids
    leader.reboot()
    manual.wait_for_status_ok(leader)
    assert cluster.queue() == before
